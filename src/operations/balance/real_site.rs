//! Connects the executor of moves to a real cluster, the state file, the terminal and signals.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::Instant;

use super::executor::journal::{Configs, Journal, Key, Owner};
use super::executor::progress::Progress;
use super::executor::{Failures, Refusals, Site, Stop};
use super::layout::Layout;
use super::state_file::StateFile;
use super::survey;
use kavka_cluster_client::admin::configs::{ConfigChange, ConfigEntry};
use kavka_cluster_client::admin::reassignments::ElectionType;
use kavka_cluster_client::{ByPartition, Cluster, ClusterError, ClusterResult};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_io::signals::{StopSignal, StopSignals};
use kavka_protocol::ErrorCode;
use kavka_shell::{Call, ToolResult};

const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Between its bounds, a pause is the time that the run has taken divided by this.
const PAUSES_IN_ELAPSED: u32 = 50;
/// How often the progress is printed if stderr is no terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
/// The program `timeout` and a closing terminal send their signal twice. Within this time, it counts once.
const REPEAT_WINDOW: Duration = Duration::from_secs(2);
const STALLS_SHOWN_MAX: usize = 5;
/// The sources of a config that a topic (1) or a broker (2) sets for itself at run time.
const DYNAMIC_SOURCES: [i8; 2] = [1, 2];

pub(super) struct RealSite<'a> {
    call: &'a Call,
    cluster: &'a Cluster,
    file: &'a StateFile,
    began: Instant,
    stop: watch::Receiver<Option<Stop>>,
    has_told_of_stop: Cell<bool>,
    /// How long the last look took.
    look_time: Cell<Duration>,
    /// When the progress was last printed, if stderr is no terminal.
    last_line: Cell<Option<Instant>>,
    /// True while a terminal shows the line of progress, which has no line end.
    has_open_line: Cell<bool>,
}

impl<'a> RealSite<'a> {
    /// From now on, a signal no longer ends the process before its throttles are removed.
    pub(super) fn new(call: &'a Call, cluster: &'a Cluster, file: &'a StateFile) -> ToolResult<Self> {
        let (sender, stop) = watch::channel(None);
        tokio::spawn(obey(StopSignals::listen_in_tool()?, sender));
        Ok(Self {
            call,
            cluster,
            file,
            began: Instant::now(),
            stop,
            has_told_of_stop: Cell::new(false),
            look_time: Cell::default(),
            last_line: Cell::default(),
            has_open_line: Cell::new(false),
        })
    }

    /// Removes the line of progress from a terminal, so that other text can follow.
    pub(super) fn clear_line(&self) {
        if self.has_open_line.get() {
            self.has_open_line.set(false);
            // This returns to the start of the line and erases it.
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }

    /// Calls `ask` for the owners of `keys`, and leaves deleted topics out of the result. Each broker is
    /// asked by itself, so that one that does not answer fails alone.
    async fn ask_owners<'k, T, F>(
        keys: impl Iterator<Item = &'k Key>,
        ask: impl Fn(Vec<ConfigResource>) -> F,
    ) -> BTreeMap<&'k Owner, ClusterResult<T>>
    where
        F: Future<Output = ClusterResult<BTreeMap<ConfigResource, ClusterResult<T>>>>,
    {
        let owners = Vec::from_iter(BTreeSet::from_iter(keys.map(|(owner, _)| owner)));
        // The topics are sorted next to each other and form one group. Each broker is a group of its own.
        let are_both_topics =
            |one: &&Owner, other: &&Owner| matches!((one, other), (Owner::Topic(_), Owner::Topic(_)));
        let groups: Vec<_> = owners.chunk_by(are_both_topics).collect();
        let mut requests = Vec::new();
        for group in &groups {
            requests.push(ask(group.iter().map(|owner| resource(owner)).collect()));
        }
        let answers = join_all(requests).await;
        let mut results = BTreeMap::new();
        for (group, mut answer) in groups.into_iter().zip(answers) {
            for owner in group {
                let result = match &mut answer {
                    Ok(answer) => answer
                        .remove(&resource(owner))
                        .unwrap_or_else(|| Err(ClusterError::left_out(title(owner)))),
                    Err(error) => Err(error.clone()),
                };
                let is_deleted =
                    matches!(&result, Err(error) if error.code() == ErrorCode::UnknownTopicOrPartition);
                if !is_deleted {
                    results.insert(*owner, result);
                }
            }
        }
        results
    }

    fn show(&self, progress: &Progress) {
        self.clear_line();
        let out = &self.call.out;
        for stall in progress.stalls.iter().take(STALLS_SHOWN_MAX) {
            out.note(stall);
        }
        let more = progress.stalls.len().saturating_sub(STALLS_SHOWN_MAX);
        if more > 0 {
            // This continues the lines above, each of which says that a move "has come no closer".
            out.note(&format!("So have {more} more."));
        }
        if self.stop() == Some(Stop::AfterRunningMoves) && !self.has_told_of_stop.get() {
            self.has_told_of_stop.set(true);
            out.note("No more moves start. Press Ctrl-C again to leave the running ones to themselves, unthrottled.");
        }
        if io::stderr().is_terminal() {
            let _ = write!(io::stderr(), "{progress}");
            self.has_open_line.set(true);
        } else if self
            .last_line
            .get()
            .is_none_or(|then| then.elapsed() >= LINE_INTERVAL)
        {
            out.note(&progress.to_string());
            self.last_line.set(Some(Instant::now()));
        }
    }
}

impl Site for RealSite<'_> {
    async fn look(&self) -> ToolResult<Layout> {
        let began = Instant::now();
        let layout = survey::look(self.cluster).await;
        self.look_time.set(began.elapsed());
        layout
    }

    async fn live_brokers(&self) -> ToolResult<BTreeSet<i32>> {
        self.cluster.settle().await;
        Ok(self.cluster.nodes().await?.iter().map(|node| node.id).collect())
    }

    async fn in_sync(&self, partitions: &[TopicPartition]) -> ToolResult<BTreeMap<TopicPartition, Vec<i32>>> {
        let mut topics: Vec<&str> = partitions.iter().map(|it| &*it.topic).collect();
        topics.dedup();
        self.cluster.settle().await;
        let metadata = self.cluster.metadata(Some(&topics)).await?;
        let in_sync = |name: &TopicPartition| {
            let partition = metadata.partition(name).ok().filter(|it| it.leader.is_some())?;
            let online = partition
                .isr
                .iter()
                .filter(|id| !partition.offline_replicas.contains(id));
            Some((name.clone(), online.copied().collect()))
        };
        Ok(partitions.iter().filter_map(in_sync).collect())
    }

    async fn read_configs(&self, keys: &[Key]) -> (Configs, Failures) {
        let describe = |resources: Vec<ConfigResource>| async move {
            self.cluster.describe_configs(&resources, None).await
        };
        let described = Self::ask_owners(keys.iter(), describe).await;
        let (mut configs, mut failures) = (Configs::new(), Failures::new());
        for key @ (owner, name) in keys {
            let value = match described.get(owner) {
                Some(Ok(entries)) => own_value(entries, name),
                Some(Err(error)) => Err(error.to_string()),
                None => continue,
            };
            match value {
                Ok(value) => {
                    configs.insert(key.clone(), value);
                }
                Err(cause) => {
                    let failure = format!("Cannot read {name} of {}: {cause}", title(owner));
                    failures.insert(owner.clone(), failure);
                }
            }
        }
        (configs, failures)
    }

    async fn write_configs(&self, configs: &Configs) -> Failures {
        let mut changes = BTreeMap::<ConfigResource, Vec<ConfigChange>>::new();
        for ((owner, name), value) in configs {
            changes.entry(resource(owner)).or_default().push(match value {
                Some(value) => ConfigChange::Set(name.clone(), value.clone()),
                None => ConfigChange::Delete(name.clone()),
            });
        }
        let alter = |resources: Vec<ConfigResource>| {
            let mut selected = BTreeMap::new();
            for resource in resources {
                if let Some(changes) = changes.get(&resource) {
                    selected.insert(resource, changes.clone());
                }
            }
            async move { self.cluster.alter_configs(&selected).await }
        };
        let results = Self::ask_owners(configs.keys(), alter).await;
        self.cluster.settle().await;
        let mut failures = Failures::new();
        for (owner, result) in results {
            if let Err(error) = result {
                let failure = format!("Cannot change the throttle of {}: {error}", title(owner));
                failures.insert(owner.clone(), failure);
            }
        }
        failures
    }

    async fn reassign(&self, targets: &BTreeMap<TopicPartition, Option<Vec<i32>>>) -> ToolResult<Refusals> {
        // A target of `None` reverts a reassignment. Only that may change the replication factor.
        let is_revert = targets.values().all(Option::is_none);
        let results = match self.cluster.reassign_with(targets, is_revert).await {
            // A cluster before Kafka 4.1 cannot forbid the change. Then only the schedule checks the factor.
            Err(error) if error.code() == ErrorCode::UnsupportedVersion => {
                self.cluster.reassign(targets).await?
            }
            results => results?,
        };
        Ok(refusals(results, ErrorCode::NoReassignmentInProgress))
    }

    async fn choose_log_dirs(
        &self,
        broker: i32,
        paths: &BTreeMap<TopicPartition, String>,
    ) -> ToolResult<Refusals> {
        let results = self.cluster.move_to_log_dirs(broker, paths).await?;
        // A broker that has no replica yet answers so, and remembers the directory for it.
        Ok(refusals(results, ErrorCode::ReplicaNotAvailable))
    }

    async fn elect(&self, partitions: &[TopicPartition]) -> ToolResult<usize> {
        let results = self
            .cluster
            .elect_leaders(ElectionType::Preferred, Some(partitions))
            .await?;
        let elected = results.values().filter(|it| it.is_ok()).count();
        for (name, reason) in refusals(results, ErrorCode::ElectionNotNeeded) {
            self.call.out.note(&format!("{name} keeps its leader: {reason}"));
        }
        self.cluster.settle().await;
        Ok(elected)
    }

    fn save(&self, journal: &Journal) -> ToolResult {
        self.file.write(journal)
    }

    async fn pause(&self, progress: &Progress) {
        self.show(progress);
        // Long work needs fewer looks, and each look at a large cluster is work for its brokers.
        let pause = (self.elapsed() / PAUSES_IN_ELAPSED)
            .clamp(PAUSE_MIN, PAUSE_MAX)
            .max(self.look_time.get());
        // A new signal ends the pause early.
        let mut stop = self.stop.clone();
        stop.mark_unchanged();
        let _ = tokio::time::timeout(pause, stop.changed()).await;
    }

    fn stop(&self) -> Option<Stop> {
        *self.stop.borrow()
    }

    fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }
}

/// The first Ctrl-C stops after the running moves. A second one, SIGTERM or SIGHUP stops now, which still
/// removes the throttles. A signal after that ends the process, since the cluster may not be answering. The
/// journal lets the next run go on from any point.
async fn obey(mut signals: StopSignals, stop: watch::Sender<Option<Stop>>) {
    if signals.next().await == StopSignal::Interrupt {
        stop.send_replace(Some(Stop::AfterRunningMoves));
        signals.received().await;
    }
    stop.send_replace(Some(Stop::Now));
    let stopped = Instant::now();
    loop {
        if signals.next().await == StopSignal::Interrupt || stopped.elapsed() > REPEAT_WINDOW {
            kavka_io::print_error("\nThrottles may be left. Run this again to remove them.");
            std::process::exit(1)
        }
    }
}

fn resource(owner: &Owner) -> ConfigResource {
    match owner {
        Owner::Broker(id) => ConfigResource::broker(*id),
        Owner::Topic(name) => ConfigResource::topic(name),
    }
}

fn title(owner: &Owner) -> String {
    match owner {
        Owner::Broker(id) => format!("broker {id}"),
        Owner::Topic(name) => format!("topic {name}"),
    }
}

/// The value that the owner itself sets for this config, or `None` if it only inherits one.
fn own_value(entries: &[ConfigEntry], name: &str) -> Result<Option<String>, String> {
    let is_own = |it: &&ConfigEntry| it.name.as_str() == name && DYNAMIC_SOURCES.contains(&it.config_source);
    match entries.iter().find(is_own).map(|it| &it.value) {
        None => Ok(None),
        Some(Some(value)) => Ok(Some(value.to_string())),
        Some(None) => Err("The cluster hides it, so it could not be restored.".to_owned()),
    }
}

/// Leaves out the error that is `harmless` for this request, and the partitions that were deleted.
fn refusals(results: ByPartition<()>, harmless: ErrorCode) -> Refusals {
    let errors = results
        .into_iter()
        .filter_map(|(name, result)| Some((name, result.err()?)));
    let errors =
        errors.filter(|(_, error)| ![harmless, ErrorCode::UnknownTopicOrPartition].contains(&error.code()));
    errors.map(|(name, error)| (name, error.to_string())).collect()
}
