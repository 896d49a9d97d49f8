//! Connects the executor of moves to a real cluster, the state file, the terminal and signals.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::executor::journal::{Configs, Journal, Key, Owner};
use super::executor::progress::Progress;
use super::executor::{AttendedSite, Failures, Refusals, Reports, Retarget, Site, Stop};
use super::layout::Layout;
use super::state_file::StateFile;
use super::{requests, survey};
use kavka_cluster_client::Cluster;
use kavka_cluster_client::admin::reassignments::ElectionType;
use kavka_concepts::TopicPartition;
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
    fn rate_owners(&self, layout: &Layout) -> Vec<Owner> {
        layout.live_brokers().into_iter().map(Owner::Broker).collect()
    }

    async fn in_sync(&self, partitions: &[TopicPartition]) -> ToolResult<BTreeMap<TopicPartition, Vec<i32>>> {
        requests::in_sync(self.cluster, partitions).await
    }

    async fn read_configs(&self, keys: &[Key]) -> (Configs, Failures) {
        requests::read_configs(self.cluster, keys).await
    }

    async fn write_configs(&self, configs: &Configs) -> Failures {
        let failures = requests::write_configs(self.cluster, configs, &Configs::new()).await;
        self.cluster.settle().await;
        failures
    }

    async fn reassign(&self, targets: &BTreeMap<TopicPartition, Retarget>) -> ToolResult<Refusals> {
        requests::reassign(self.cluster, targets, None).await
    }

    async fn choose_log_dirs(
        &self,
        broker: i32,
        paths: &BTreeMap<TopicPartition, String>,
    ) -> ToolResult<Refusals> {
        requests::choose_log_dirs(self.cluster, broker, paths).await
    }

    fn save(&self, journal: &Journal) -> ToolResult {
        self.file.write(journal)
    }
}

impl AttendedSite for RealSite<'_> {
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

    async fn reports(&self) -> Reports {
        survey::reports(self.cluster).await
    }

    fn note(&self, text: &str) {
        self.clear_line();
        self.call.out.note(text);
    }

    async fn elect(&self, partitions: &[TopicPartition]) -> ToolResult<usize> {
        let results = self
            .cluster
            .elect_leaders(ElectionType::Preferred, Some(partitions))
            .await?;
        let elected = results.values().filter(|it| it.is_ok()).count();
        for (name, reason) in requests::refusals(results, &[ErrorCode::ElectionNotNeeded]) {
            self.call.out.note(&format!("{name} keeps its leader: {reason}"));
        }
        self.cluster.settle().await;
        Ok(elected)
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
