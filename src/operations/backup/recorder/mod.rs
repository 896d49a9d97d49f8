//! The *recorder* is the process of `kavka backup run`. It is a set of jobs that take turns on one thread.
//!
//! ```text
//! topics       follows the cluster's topics, leaders and configs
//! intake       puts the batches that are fetched into the ledger
//! completion   reads the positions, and publishes them when all that was written before is fetched
//! barriers     reads the log ends for which the positions wait
//! writing      uploads objects and checkpoints, and is the only job that adds to the store
//! losses       notes what the cluster has lost, and what a restore has brought back
//! survival     finds that the cluster was emptied, and keeps the old one's records, ACLs and schemas
//! verdict      says what the backup lacks
//! report       tells the cluster and Prometheus how old the backup is
//! ledger       what all those share: which topics there are, and the records that wait (pure)
//! generation   the states of one topic in the ledger (pure)
//! ```
//!
//! This file starts the jobs. It also has the small ones, which find the registry and let checkpoints expire.
//!
//! - A checkpoint refers to the ACLs, the schemas and a catalog. The catalog has a manifest for each topic,
//!   which describes one generation: a copy of the topic from its log starts on.
//! - A *single backup* is one with `--once`. A topic is chosen if the flags select it.
//! - The *ledger* has the manifests as they are now. A *draft* has fetched records that are not uploaded yet.
//! - The *survey* is the job that looks at the cluster's topics.
//! - A position is a group's committed offset. A reading has all positions at one time, and its barrier has
//!   the log ends just after that. Once all partitions have passed the barrier, the time of the reading
//!   becomes the *complete time*. A generation's first copy lasts until that first happens with it, which
//!   sets `first_bytes` in its manifest.
//! - A *young topic* had no records when the stored positions were read, so they cannot be ahead of it.
//! - An *ending* is the catalog's note of a generation whose records the cluster has lost. It marks a
//!   *last copy* if the cluster has lost all the others too.
//! - An agreement is a time in which the brokers are known to form one cluster. Configs, ACLs and positions
//!   that were read outside one may come from a broker that is cut off.

mod barriers;
mod completion;
mod generation;
mod intake;
mod ledger;
mod losses;
mod report;
mod survival;
mod topics;
mod verdict;
mod writing;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, select_all};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::Backup;
use super::format::{self, Checkpoint, LABEL_KEY, Label};
use super::keeping::Keeping;
use kavka_buckets::StoreError;
use kavka_cluster_client::Cluster;
use kavka_cluster_client::mirror_state::{RestorePhase, State};
use kavka_copying::completeness::OnLoss;
use kavka_copying::following::Following;
use kavka_copying::jobs::Jobs;
use kavka_copying::reading::may_be;
use kavka_copying::reading::trust::{Agreement, Trust};
use kavka_copying::reading::witnesses::confirmed_cluster_id;
use kavka_copying::schemas::finding::{SEARCH_SECONDS, Search};
use kavka_copying::selection::{Patterns, Selection};
use kavka_copying::{At, CopyError, CopyResult, refuse};
use kavka_protocol::ErrorCode;
use kavka_registry::client::RegistryClient;
use ledger::Ledger;
pub(super) use report::forget;
use writing::Writer;

/// A single backup gives up after so long without progress.
const PATIENCE_SECONDS: u32 = 120;
const SURVEYING: &str = "looking for topics";
const COMPLETING: &str = "becoming complete";
const READING_GROUPS: &str = "reading all groups";
const CHOOSING: &str = "choosing topics";
const EXPIRING: &str = "deleting what has expired";

pub struct Recording {
    pub source: Cluster,
    /// Without this, the backup looks for the cluster's registry.
    pub registry: Option<RegistryClient>,
    pub selection: Selection,
    /// In these compacted topics, offsets at a log's end that the source does not serve count as a gap.
    pub accepted_gaps: Patterns,
    /// It ends when it has all that the cluster had at its start.
    pub is_single: bool,
    /// The time between two checkpoints.
    pub interval: Duration,
    pub keep: Option<Duration>,
    /// Times expire although the cluster has vanished, the clock has jumped or a restore needs them.
    pub forces_expiry: bool,
    pub on_loss: OnLoss,
    /// From this age on, `kavka status` and the alerts name the backup.
    pub max_age: Duration,
    pub bytes_per_second: Option<u64>,
    pub metrics_listener: Option<String>,
    /// Only a single fetch can make an object larger than this.
    pub object_bytes: usize,
    /// The memory for records that are not uploaded yet. With less, many topics get more and smaller objects.
    pub draft_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lifecycle {
    Running,
    /// It was asked to stop, and ends after one more checkpoint.
    Stopping,
    /// Another cluster answers at the source's address. It fails after one more checkpoint.
    SourceReplaced,
}

struct Recorder<'a> {
    backup: &'a Backup,
    settings: &'a Recording,
    /// The client for a call about many partitions or groups, which must not wait long for one of them.
    brief: Cluster,
    cluster_id: String,
    /// It is an error if the cluster has a registry that cannot be used.
    registry: RefCell<CopyResult<Option<RegistryClient>>>,
    trust: Trust<'a>,
    /// The agreement in which all configs were last read. It is `None` while they are due again.
    configs_agreement: Cell<Option<Agreement>>,
    jobs: Jobs<'a>,
    following: Following<u64>,
    reporter: report::Reporter,
    ledger: RefCell<Ledger>,
    newest: RefCell<Option<Checkpoint>>,
    /// What the newest checkpoint lacks, and why times do not expire.
    notes: RefCell<Vec<String>>,
    keeping: Keeping,
    /// The next checkpoint lets those below this number expire.
    oldest: Cell<u64>,
    uploaded_bytes: Cell<u64>,
    needs_survey: Cell<bool>,
    lifecycle: Cell<Lifecycle>,
    /// True once this process has raised the complete time.
    has_completed: Cell<bool>,
    /// The patience of a single backup counts from here. A wait that is not its fault moves this forward.
    last_progress: Cell<Instant>,
    /// The finding that groups may be hidden, if that is so.
    hidden_groups: RefCell<Vec<String>>,
    /// The chosen topics whose names the backup knows, and that the user may not describe.
    hidden_topics: RefCell<BTreeSet<String>>,
    has_drafts: Notify,
    has_room: Notify,
}

impl Backup {
    /// Once it has begun, a continuous backup outlasts any outage. After `stop` it writes a last checkpoint.
    pub fn run<'a>(
        &'a self,
        settings: &'a Recording,
        stop: LocalBoxFuture<'a, ()>,
    ) -> LocalBoxFuture<'a, CopyResult> {
        Box::pin(async move {
            let source = &settings.source;
            let brief = source.with_timeouts(self.seconds(10), source.settings().request_timeout);
            let cluster_id = Box::pin(confirmed_cluster_id(source)).await?;
            let recorder = Recorder {
                backup: self,
                settings,
                brief: brief.clone(),
                cluster_id: cluster_id.clone(),
                registry: RefCell::new(Ok(settings.registry.clone())),
                trust: Trust::new(brief.clone(), cluster_id, &settings.selection, self.second),
                configs_agreement: Cell::new(None),
                jobs: Jobs::new("backup", self.second, &self.print),
                following: Following::new(brief, self.clock.clone(), self.second, settings.bytes_per_second),
                ledger: RefCell::new(Ledger::new(settings.object_bytes, settings.draft_bytes)),
                reporter: Default::default(),
                newest: RefCell::default(),
                notes: RefCell::default(),
                keeping: Keeping::new(settings.keep, settings.max_age, settings.interval),
                oldest: Cell::new(1),
                uploaded_bytes: Cell::new(0),
                needs_survey: Cell::new(true),
                lifecycle: Cell::new(Lifecycle::Running),
                has_completed: Cell::new(false),
                last_progress: Cell::new(Instant::now()),
                hidden_groups: RefCell::default(),
                hidden_topics: RefCell::default(),
                has_drafts: Notify::new(),
                has_room: Notify::new(),
            };
            let stopped = async {
                stop.await;
                if !recorder.is_stopping() {
                    recorder.lifecycle.set(Lifecycle::Stopping);
                }
                // A slow link may need long for the last drafts, so it waits while uploads finish.
                let mut seen = None;
                while seen.replace(recorder.uploaded_bytes.get()) != seen {
                    sleep(self.seconds(20)).await;
                }
                refuse!("The backup has ended without a last checkpoint.")
            };
            tokio::select! {
                biased;
                error = recorder.serve_metrics() => Err(error),
                result = stopped => result,
                result = recorder.run() => result,
            }
        })
    }
}

impl Recorder<'_> {
    async fn run(&self) -> CopyResult {
        self.check_label().await?;
        // The records of a cluster in trouble are worth copying even without its schemas.
        if let Err(outage) = self.find_registry().await {
            *self.registry.borrow_mut() = Err(outage);
        }
        self.trust.try_first_agreement().await;
        let mut writer = Box::pin(Writer::resume(self)).await?;
        self.backup
            .say(format!("The backup to {} has started.", self.backup.url));
        let (mut survey, mut positions, mut last_expiry) = Default::default();
        let mut jobs = vec![
            self.jobs
                .repeat(SURVEYING, 1, async move || self.survey(&mut survey).await),
            self.jobs
                .repeat(COMPLETING, 5, async move || self.complete(&mut positions).await),
            Box::pin(self.keep_routing()),
            Box::pin(async { match self.trust.keep_renewing().await {} }),
            Box::pin(async { match self.following.run(self).await {} }),
            Box::pin(self.keep_reporting()),
            Box::pin(self.tell_of_groups()),
            Box::pin(self.keep_finding_registry()),
        ];
        match self.settings.is_single {
            true => self.jobs.note(EXPIRING, Box::pin(self.choose_oldest()).await),
            false => jobs.push(
                self.jobs
                    .repeat(EXPIRING, 60, async move || self.expire(&mut last_expiry).await),
            ),
        }
        let mut result = tokio::select! {
            biased;
            result = Box::pin(writer.run()) => result,
            (error, ..) = select_all(jobs) => Err(error),
        };
        if result.is_ok() && self.settings.is_single && self.settings.keep.is_some() {
            result = Box::pin(self.backup.delete_expired())
                .await
                .or_else(|error| refuse!("The backup is taken, but it has failed in {EXPIRING}. {error}"));
        }
        Box::pin(self.report_end(&result)).await;
        result
    }

    /// It fails only in an outage, which changes nothing of what is known.
    async fn find_registry(&self) -> CopyResult {
        if self.settings.registry.is_some() || self.settings.selection.excludes_schemas() {
            return Ok(());
        }
        let search = Search {
            cluster: &self.brief,
            side: CopyError::Source,
            setting: "--schema-registry",
            second: self.backup.second,
        };
        match Box::pin(search.run()).await {
            Err(error @ CopyError::Source(_)) => return Err(error),
            found => *self.registry.borrow_mut() = found.map(|it| it.map(|it| it.client)),
        }
        Ok(())
    }

    async fn keep_finding_registry(&self) -> CopyError {
        loop {
            sleep(self.backup.seconds(SEARCH_SECONDS)).await;
            let _ = self.find_registry().await;
        }
    }

    fn lacks_registry(&self) -> bool {
        matches!(*self.registry.borrow(), Ok(None))
    }

    /// It tries once, and like the other jobs it never ends.
    async fn tell_of_groups(&self) -> CopyError {
        let groups = self.brief.list_groups().await.unwrap_or_default();
        let ids = groups.iter().map(|it| it.group_id.as_str());
        let (chosen, others): (Vec<_>, Vec<_>) = ids.partition(|id| self.settings.selection.has_group(id));
        self.backup.tell_of_choice("groups", &chosen, &others);
        std::future::pending().await
    }

    /// Fails unless the store takes writes, can fence a second process, and has no other cluster's backup.
    async fn check_label(&self) -> CopyResult {
        let (backup, cluster_id) = (self.backup, self.cluster_id.clone());
        let label = format::wrap(&Label { cluster_id })?.into();
        let found = match backup.read_wrapped::<Label>(LABEL_KEY).await {
            Err(CopyError::Store(StoreError::Missing(_))) => {
                backup.create_new(LABEL_KEY, &label).await?;
                backup.read_wrapped(LABEL_KEY).await?
            }
            found => found?,
        };
        if found.cluster_id != self.cluster_id {
            refuse!(
                "{} has a backup of the cluster {}, but this is {}. Give each cluster a place of its own.",
                backup.url,
                found.cluster_id,
                self.cluster_id
            );
        }
        if backup.create_new(LABEL_KEY, &label).await? {
            refuse!(
                "The store ignores the condition that an object must be new, so a second process could damage the backup."
            );
        }
        Ok(())
    }

    /// A restore of the oldest time that is kept needs the checkpoint before that time.
    async fn choose_oldest(&self) -> CopyResult {
        let Some(mut newest) = self.newest.borrow().clone() else {
            return Ok(());
        };
        if self.settings.forces_expiry {
            (newest.holds_last_copy, newest.clock_jump) = (false, None);
        }
        let Some(mut since_ms) = self.keeping.since_ms(&newest, self.now_ms()) else {
            return Ok(());
        };
        if !self.settings.forces_expiry
            && let Some((at_ms, name)) = self.oldest_restore().await?.filter(|it| it.0 < since_ms)
        {
            self.backup.remark(format!(
                "Note: No more checkpoints expire until {name} is restored or deleted."
            ));
            since_ms = at_ms;
        }
        let mut numbers = self.backup.checkpoint_numbers().await?;
        numbers.retain(|number| (self.oldest.get()..=newest.number).contains(number));
        if let Some(oldest) = self.backup.search(&numbers, since_ms).await? {
            self.oldest.set(oldest.number);
        }
        Ok(())
    }

    /// The time and a topic of the oldest unfinished restore into the source, if the user may see that.
    async fn oldest_restore(&self) -> CopyResult<Option<(i64, String)>> {
        let mut restores = match State::read(&self.brief).await {
            Err(error) if error.code() == ErrorCode::TopicAuthorizationFailed => return Ok(None),
            state => state.at_source()?.restores,
        };
        restores.retain(|_, it| it.phase == RestorePhase::Copying && it.backup == self.backup.url);
        let names = Vec::from_iter(restores.keys().map(String::as_str));
        let here = self.brief.metadata(Some(&names)).await.at_source()?;
        restores.retain(|name, it| here.topic(name).is_ok_and(|found| may_be(found, &it.id)));
        Ok(restores.into_iter().map(|(name, it)| (it.at_ms, name)).min())
    }

    /// It lists the whole store, so it does its work only thirty times within `keep`.
    async fn expire(&self, last: &mut Option<Instant>) -> CopyResult {
        if self
            .settings
            .keep
            .is_none_or(|keep| last.is_some_and(|last| last.elapsed() < keep / 30))
        {
            return Ok(());
        }
        self.choose_oldest().await?;
        while self
            .newest
            .borrow()
            .as_ref()
            .is_none_or(|it| it.oldest < self.oldest.get())
        {
            sleep(self.backup.second).await;
        }
        self.backup.delete_expired().await?;
        *last = Some(Instant::now());
        Ok(())
    }

    fn is_stopping(&self) -> bool {
        self.lifecycle.get() != Lifecycle::Running
    }

    fn now_ms(&self) -> i64 {
        self.backup.clock.now_ms()
    }

    /// The jobs look at what they wait for so often.
    async fn pause(&self) {
        sleep(self.backup.second / 10).await;
    }

    /// The last checkpoint must not wait long for a cluster that is lost.
    async fn unless_stopping<T>(&self, read: LocalBoxFuture<'_, CopyResult<T>>) -> CopyResult<T> {
        let stopped = async {
            while !self.is_stopping() {
                self.pause().await;
            }
            sleep(self.backup.seconds(3)).await;
        };
        tokio::select! {
            biased;
            () = stopped => Err(CopyError::Refused(verdict::STOPPED.into())),
            result = read => result,
        }
    }

    fn has_lost_patience(&self) -> bool {
        self.settings.is_single && self.last_progress.get().elapsed() > self.backup.seconds(PATIENCE_SECONDS)
    }
}
