//! The executor's door to a real cluster, the state file, the terminal and signals.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::Instant;

use super::executor::journal::{Configs, Journal, Key, Owner};
use super::executor::progress::Progress;
use super::executor::{Refusals, Site, Stop};
use super::layout::Layout;
use super::state_file::StateFile;
use super::survey;
use crate::cli::tools::shell::{Call, ToolResult};
use crate::cluster_client::admin::configs::ConfigChange;
use crate::cluster_client::admin::reassignments::ElectionType;
use crate::cluster_client::{ByPartition, Cluster};
use crate::log::TopicPartition;
use crate::metadata::ConfigResource;
use crate::protocol::ErrorCode;

const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(2);
const LINE_INTERVAL: Duration = Duration::from_secs(10);
const STALLS_SHOWN_MAX: usize = 5;
/// The sources of a config that a topic or a broker sets for itself at run time.
const DYNAMIC_SOURCES: [i8; 2] = [1, 2];

pub(super) struct RealSite<'a> {
    call: &'a Call,
    cluster: &'a Cluster,
    file: &'a StateFile,
    began: Instant,
    stop: watch::Receiver<Option<Stop>>,
    has_told_of_stop: Cell<bool>,
    look_time: Cell<Duration>,
    last_line: Cell<Option<Instant>>,
    has_open_line: Cell<bool>,
}

impl<'a> RealSite<'a> {
    /// From now on, a signal no longer ends the process before its throttles are removed.
    pub(super) fn new(call: &'a Call, cluster: &'a Cluster, file: &'a StateFile) -> ToolResult<Self> {
        let (sender, stop) = watch::channel(None);
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::spawn(async move {
            loop {
                let is_interrupt = tokio::select! {
                    _ = interrupt.recv() => true,
                    _ = terminate.recv() => false,
                };
                let earlier = *sender.borrow();
                sender.send_replace(Some(match earlier {
                    None if is_interrupt => Stop::AfterRunningMoves,
                    None | Some(Stop::AfterRunningMoves) => Stop::Now,
                    // The cluster may not answer, and the journal is always fit for a kill.
                    Some(Stop::Now) => {
                        crate::cli::print_error("\nThrottles may be left. Run this again to remove them.");
                        std::process::exit(1)
                    }
                }));
            }
        });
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
        if self.has_open_line.take() {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }

    fn show(&self, progress: &Progress) {
        self.clear_line();
        let out = &self.call.out;
        progress
            .stalls
            .iter()
            .take(STALLS_SHOWN_MAX)
            .for_each(|stall| out.note(stall));
        if let more @ 1.. = progress.stalls.len().saturating_sub(STALLS_SHOWN_MAX) {
            out.note(&format!("So have {more} more."));
        }
        if self.stop() == Some(Stop::AfterRunningMoves) && !self.has_told_of_stop.replace(true) {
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

    async fn read_configs(&self, keys: &[Key]) -> ToolResult<Configs> {
        let mut resources: Vec<ConfigResource> = keys.iter().map(|(owner, _)| resource(owner)).collect();
        resources.dedup();
        let described = self.cluster.describe_configs(&resources, None, false).await?;
        let mut configs = Configs::new();
        for key @ (owner, name) in keys {
            let entries = match described.get(&resource(owner)) {
                Some(Ok(entries)) => entries,
                Some(Err(error)) if error.code() == ErrorCode::UnknownTopicOrPartition => continue,
                Some(Err(error)) => fail!("Cannot read {name} of {}: {error}", title(&resource(owner))),
                None => fail!("The cluster says nothing about {}.", title(&resource(owner))),
            };
            let own = entries
                .iter()
                .find(|it| it.name.as_str() == name && DYNAMIC_SOURCES.contains(&it.config_source));
            if own.is_some_and(|it| it.value.is_none()) {
                fail!(
                    "The cluster hides {name} of {}, so it could not be restored.",
                    title(&resource(owner))
                );
            }
            configs.insert(
                key.clone(),
                own.and_then(|it| it.value.as_ref()).map(ToString::to_string),
            );
        }
        Ok(configs)
    }

    async fn write_configs(&self, configs: &Configs) -> ToolResult {
        let mut changes = BTreeMap::<ConfigResource, Vec<ConfigChange>>::new();
        for ((owner, name), value) in configs {
            changes.entry(resource(owner)).or_default().push(match value {
                Some(value) => ConfigChange::Set(name.clone(), value.clone()),
                None => ConfigChange::Delete(name.clone()),
            });
        }
        for (resource, result) in self.cluster.alter_configs(&changes).await? {
            if let Some(error) = result
                .err()
                .filter(|it| it.code() != ErrorCode::UnknownTopicOrPartition)
            {
                fail!("Cannot change the throttle of {}: {error}", title(&resource));
            }
        }
        self.cluster.settle().await;
        Ok(())
    }

    async fn reassign(&self, targets: &BTreeMap<TopicPartition, Option<Vec<i32>>>) -> ToolResult<Refusals> {
        // Kafka 3.9 cannot be asked to keep the replication factor. The schedule has checked it.
        let results = self.cluster.reassign(targets, true).await?;
        Ok(refusals(results, ErrorCode::NoReassignmentInProgress))
    }

    async fn choose_log_dirs(
        &self,
        broker: i32,
        paths: &BTreeMap<TopicPartition, String>,
    ) -> ToolResult<Refusals> {
        let results = self.cluster.move_to_log_dirs(broker, paths).await?;
        Ok(refusals(results, ErrorCode::ReplicaNotAvailable))
    }

    async fn elect(&self, partitions: &[TopicPartition]) -> ToolResult {
        let results = self
            .cluster
            .elect_leaders(ElectionType::Preferred, Some(partitions))
            .await?;
        for (name, reason) in refusals(results, ErrorCode::ElectionNotNeeded) {
            self.call.out.note(&format!("{name} keeps its leader: {reason}"));
        }
        self.cluster.settle().await;
        Ok(())
    }

    fn save(&self, journal: &Journal) -> ToolResult {
        self.file.write(journal)
    }

    async fn pause(&self, progress: &Progress) {
        self.show(progress);
        // Long work needs fewer looks, and each look at a large cluster is work for its brokers.
        let pause = (self.elapsed() / 50)
            .clamp(PAUSE_MIN, PAUSE_MAX)
            .max(self.look_time.get());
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

fn resource(owner: &Owner) -> ConfigResource {
    match owner {
        Owner::Broker(id) => ConfigResource::broker(*id),
        Owner::Topic(name) => ConfigResource::topic(name),
    }
}

fn title(resource: &ConfigResource) -> String {
    format!(
        "{} {}",
        format!("{:?}", resource.resource_type).to_lowercase(),
        resource.name
    )
}

fn refusals(results: ByPartition<()>, harmless: ErrorCode) -> Refusals {
    let errors = results
        .into_iter()
        .filter_map(|(name, result)| Some((name, result.err()?)));
    let errors =
        errors.filter(|(_, error)| ![harmless, ErrorCode::UnknownTopicOrPartition].contains(&error.code()));
    errors.map(|(name, error)| (name, error.to_string())).collect()
}
