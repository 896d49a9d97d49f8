//! The *copier* is the process of `kavka mirror run`. It is a set of jobs that run side by side.
//!
//! ```text
//! topics        begins, grows and stops topics, and copies their configs
//! new_topics    claims and creates the copy of a topic
//! hidden_topics finds the topics that the source hides
//! routes        follows the leaders of both sides
//! appends       writes what `copying/following/` has fetched
//! admission     prepares a partition for its appends
//! positions     publishes the positions of groups, and lets the log starts rise
//! barriers      reads the log ends for which the positions wait
//! source_ends   stores where the source's compacted logs end
//! report        tells the state and the user how far the copy is
//! ```

mod admission;
mod appends;
mod barriers;
mod hidden_topics;
mod new_topics;
mod positions;
mod report;
mod routes;
mod source_ends;
mod topics;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{LocalBoxFuture, select_all};
use tokio::time::{sleep, timeout};

use crate::Mirror;
use crate::acls::{AclGate, COPYING_ACLS};
use crate::positions::COPYING_POSITIONS;
use crate::schemas::COPYING_SCHEMAS;
use hidden_topics::ShownTopics;
use kavka_cluster_client::mirror_state::{
    Change, KEEPING_THE_COPY_COMPLETE, MirrorEntry, Phase, REACHING_THE_SOURCE, State, TopicEntry,
};
use kavka_copying::completeness::{Judgement, OnLoss, Part};
use kavka_copying::configs::Retention;
use kavka_copying::following::Following;
use kavka_copying::jobs::Jobs;
use kavka_copying::outcomes::Level;
use kavka_copying::positions::TopicIds;
use kavka_copying::reading::Place;
use kavka_copying::reading::trust::Trust;
use kavka_copying::reading::witnesses::look_for_new_brokers;
use kavka_copying::{At, CopyError, CopyResult};
pub(crate) use routes::places;

struct Copier<'a> {
    mirror: &'a Mirror,
    trust: Trust<'a>,
    /// A topic is copied only once its configs have been read by this process.
    retentions: RefCell<BTreeMap<String, Retention>>,
    following: Following<Place>,
    acl_gate: AclGate,
    needs_routes: Cell<bool>,
    positions_ms: Cell<Option<i64>>,
    expected_copies: Cell<usize>,
    jobs: Jobs<'a>,
    /// What the jobs have last found the copy to lack.
    findings: RefCell<BTreeMap<Part, Judgement>>,
    left_out: RefCell<BTreeMap<String, String>>,
    /// The source's topics that are copies of the destination's own.
    foreign_topics: RefCell<BTreeSet<String>>,
    /// One that vanishes stays here until it is known to be deleted or hidden.
    shown_topics: RefCell<ShownTopics>,
}

impl Mirror {
    /// Copies until another process takes over. Once it has begun, it outlasts any outage of the clusters.
    pub fn run(&self) -> LocalBoxFuture<'_, CopyResult<!>> {
        Box::pin(async move {
            let source_id = self.take_over().await?;
            let trust = Trust::new(
                self.source.clone(),
                source_id,
                &self.settings.selection,
                self.settings.second,
            );
            trust.try_first_agreement().await;
            self.warn_of_own_retention();
            let (positions_ms, expected_copies) = self
                .state()
                .reports
                .get(&self.settings.name)
                .map_or((None, 0), |it| (it.checkpoint_ms, it.expected_copies));
            let copier = Copier {
                mirror: self,
                trust,
                retentions: RefCell::default(),
                acl_gate: AclGate::default(),
                needs_routes: Cell::new(true),
                following: Following::new(
                    self.brief(&self.source),
                    self.clock.clone(),
                    self.settings.second,
                    self.settings.bytes_per_second,
                ),
                positions_ms: Cell::new(positions_ms),
                expected_copies: Cell::new(expected_copies),
                jobs: Jobs::new("mirror", self.settings.second, &self.print),
                findings: RefCell::default(),
                left_out: RefCell::new(self.reported_left_out()),
                foreign_topics: RefCell::default(),
                shown_topics: RefCell::default(),
            };
            Err(copier.run().await)
        })
    }

    /// Tells the state that the copier has ended, unless that would hold up the end of the process. Otherwise
    /// its last report counts for another minute.
    pub(crate) async fn report_end(&self) {
        let name = &self.settings.name;
        let end = |state: &State| {
            // A forced promotion quotes the lag with the report's time, so neither may be made up here.
            let last = state.reports.get(name).cloned();
            Ok(Vec::from_iter(last.map(|mut report| {
                report.has_ended = true;
                Change::put(name, &report)
            })))
        };
        // Until this process has taken over, the report may be that of another one.
        if self.store.demands_owner() {
            let _ = timeout(self.seconds(3), self.store.update(&end)).await;
        }
    }

    /// A mirror that has run before has the right address, so a source that does not answer may come back.
    async fn await_source(&self) -> CopyResult<String> {
        loop {
            let error = match self.check_clusters().await {
                Err(error @ CopyError::Source(_)) => error,
                checked => return checked,
            };
            self.store.refresh().await?;
            if !self.state().mirrors.contains_key(&self.settings.name) {
                return Err(error);
            }
            self.say(format!("The mirror waits for its source. {error}"));
            let report = |state: &State| {
                let mut report = state
                    .reports
                    .get(&self.settings.name)
                    .cloned()
                    .unwrap_or_default();
                (report.at_ms, report.has_ended) = (self.clock.now_ms(), false);
                // A forced promotion must still learn of a loss.
                report.failures.retain(|job, _| {
                    job.as_str() == KEEPING_THE_COPY_COMPLETE && self.settings.on_loss == OnLoss::Fail
                });
                report
                    .failures
                    .insert(REACHING_THE_SOURCE.to_owned(), error.to_string());
                Ok(vec![Change::put(&self.settings.name, &report)])
            };
            self.store.update(&report).await?;
            if let Err(error) = self.switch_all_retention_off().await {
                self.remark(
                    Level::Warning.of(format!("The retention of the copies may still be on. {error}")),
                );
            }
            sleep(self.seconds(10)).await;
        }
    }

    /// Returns the source's cluster id.
    async fn take_over(&self) -> CopyResult<String> {
        let source_cluster_id = self.await_source().await?;
        self.store
            .create_if_absent(self.settings.replication_factor)
            .await?;
        let (name, is_reversed) = (&self.settings.name, self.settings.is_reversed);
        let owner = fastrand::u64(..1 << 53);
        let claim = |state: &State| {
            self.check_source_id(state, &source_cluster_id)?;
            let former = state.mirrors.get(name);
            // Only the first start confirms a failover, because a supervisor may restart it during a drill.
            let first_ms = is_reversed.then(|| self.clock.now_ms());
            let entry = MirrorEntry {
                owner,
                source_cluster_id: source_cluster_id.clone(),
                is_reversed,
                safe_ms: former.and_then(|it| it.safe_ms),
                confirmed_ms: former.and_then(|it| it.confirmed_ms).or(first_ms),
            };
            Ok(vec![Change::put(name, &entry)])
        };
        self.store.update(&claim).await?;
        self.store.demand_owner(name, owner);
        self.say(format!("The mirror {name} has started."));
        Ok(source_cluster_id)
    }

    /// The topics that this mirror copies now.
    pub(crate) fn copied_topics(&self, state: &State) -> TopicIds {
        let topics = state
            .topics_of(&self.settings.name)
            .filter(|(_, it)| it.phase == Phase::Copying);
        topics
            .filter_map(|(name, it)| Some((name.clone(), it.id.clone()?)))
            .collect()
    }

    /// Makes each change whose topic is still as the caller has seen it. `None` stands for no entry.
    pub(crate) async fn replace_topics(
        &self,
        changes: &[(String, Option<TopicEntry>, TopicEntry)],
    ) -> CopyResult {
        let replace = |state: &State| {
            let current = changes
                .iter()
                .filter(|(name, old, _)| state.topics.get(name) == old.as_ref())
                // A restore marks its topics too.
                .filter(|(name, old, new)| {
                    old.as_ref().is_none_or(|it| it.id.is_some())
                        || new.id.is_none()
                        || state.restores.get(name).is_none_or(|it| it.id != new.id)
                });
            Ok(current.map(|(name, _, new)| Change::put(name, new)).collect())
        };
        self.store.update(&replace).await
    }
}

impl Copier<'_> {
    async fn run(&self) -> CopyError {
        let (mirror, jobs) = (self.mirror, &self.jobs);
        let (mut topics, mut positions, mut report) = Default::default();
        let (mut acls, mut schemas, mut source_ends) = Default::default();
        let jobs = [
            jobs.repeat(report::LOOKING_FOR_TOPICS, 10, async move || {
                self.follow_topics(&mut topics).await
            }),
            jobs.repeat("looking for hidden topics", 5, async || {
                self.look_for_hidden_topics().await
            }),
            jobs.repeat(COPYING_POSITIONS, 1, async move || {
                self.follow_positions(&mut positions).await
            }),
            jobs.repeat("watching the source's compaction", 1, async move || {
                self.note_source_ends(&mut source_ends).await
            }),
            // This job does its own waiting, so that it can begin as soon as there is a new topic.
            jobs.repeat(COPYING_ACLS, 0, async move || {
                let note = |findings| self.note_findings(Part::Acls, findings);
                mirror
                    .follow_acls(&mut acls, &self.trust, &self.acl_gate, &self.needs_routes, &note)
                    .await
            }),
            jobs.repeat(COPYING_SCHEMAS, 5, async move || {
                let note = |findings| self.note_findings(Part::Schemas, findings);
                mirror.follow_schemas(&mut schemas, &note).await
            }),
            jobs.repeat(report::COMPARING, report::COMPARISON_SECONDS, async || {
                self.compare_logs().await
            }),
            jobs.repeat("writing the state", 5, async move || {
                self.report(&mut report).await
            }),
            jobs.repeat(REACHING_THE_SOURCE, 5, async || {
                let reached = mirror.brief(&mirror.source).nodes().await.map(drop).at_source();
                if reached.is_err() {
                    look_for_new_brokers(&mirror.source).await;
                }
                reached
            }),
            Box::pin(self.keep_routing()),
            Box::pin(async { match self.trust.keep_renewing().await {} }),
            Box::pin(async { match self.following.run(self).await {} }),
        ];
        select_all(jobs).await.0
    }

    /// Makes an update succeed only on the latest state, even if it has nothing else to write.
    fn proof_of_ownership(&self, state: &State) -> Option<Change> {
        let name = &self.mirror.settings.name;
        Some(Change::put(name, state.mirrors.get(name)?))
    }

    fn tombstones_ms(&self, topic: &str) -> Option<i64> {
        self.retentions.borrow().get(topic)?.tombstones_ms
    }
}
