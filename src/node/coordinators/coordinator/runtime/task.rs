//! The task that coordinates one partition. It loads the shard from the log and then runs its operations.
//!
//! | state | lasts | operations get |
//! | --- | --- | --- |
//! | Loading | until the replica leads, its log is replayed and committed | COORDINATOR_LOAD_IN_PROGRESS |
//! | Active | until the replica stops leading, or shard and log disagree | served |
//! | Failed | from a failed load or a panic until a load succeeds | NOT_COORDINATOR |
//!
//! The task ends only when the runtime stops it. It retries a failed load by itself, whereas Apache Kafka
//! leaves such a partition without a coordinator until the next election.
//!
//! An active task works in turns. A turn applies new metadata, runs the operations that have arrived and
//! the timers that are due, and then appends all their records.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, mpsc};

use super::RuntimeConfig;
use super::driver::{ShardDriver, ShardEvent};
use super::loader::{LoadError, LoadResult, load};
use super::log::{PartitionLog, error_code};
use super::shard::{CoordinatorShard, TopicChanges};
use crate::futures::without_panic;
use kavka_concepts::TopicPartition;
use kavka_io::backoff::Backoff;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_io::threads;
use kavka_metadata::{MetadataCache, MetadataImage};
use kavka_protocol::ErrorCode;
use kavka_replica::PartitionListener;
use kavka_replica::log_dirs::disk_gate::Pass;
use kavka_telemetry::{error, info, warn};

/// The task runs at most this many operations before it appends their records.
const OPERATIONS_PER_TURN: usize = 256;
/// The pause before an unreadable log is tried again. A full disk may have room by then.
pub(super) const LOAD_RETRY: Duration = Duration::from_secs(1);
/// The pause grows with each load that panics, because every try reads the whole log.
const PANIC_BACKOFF: Backoff = Backoff::new(1000, 60_000);
/// How often the task checks whether the replica has applied the election.
const LEADERSHIP_POLL: Duration = Duration::from_millis(10);
/// How often a loaded coordinator logs that it still waits for its followers.
const REPLICATION_WARNING: Duration = Duration::from_secs(60);
/// How long an active task sleeps if it has no deadline and nothing wakes it.
const IDLE_WAIT: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum TaskState {
    #[default]
    Loading,
    Active,
    Failed,
}

/// The runtime's means to steer a task and to see its state.
#[derive(Default)]
pub(super) struct TaskControl {
    leader_epoch: AtomicI32,
    state: Mutex<TaskState>,
    is_stopped: AtomicBool,
    /// Metadata that the shard has not seen yet. Updates are merged here and not queued: a queue could be
    /// full, and a heartbeat must never be answered from older topics than its client has seen.
    metadata: Mutex<Option<(Arc<MetadataImage>, TopicChanges)>>,
    wake: Notify,
}

impl TaskControl {
    pub fn new(leader_epoch: i32) -> Self {
        Self {
            leader_epoch: leader_epoch.into(),
            ..Self::default()
        }
    }

    pub fn leader_epoch(&self) -> i32 {
        self.leader_epoch.load(SeqCst)
    }

    pub fn raise_leader_epoch(&self, leader_epoch: i32) {
        self.leader_epoch.fetch_max(leader_epoch, SeqCst);
        self.wake.notify_one();
    }

    pub fn post_metadata(&self, image: &Arc<MetadataImage>, changes: &TopicChanges) {
        let mut slot = self.metadata.lock();
        let mut merged = slot.take().map(|(_, earlier)| earlier).unwrap_or_default();
        merged.merge(changes.clone());
        *slot = Some((image.clone(), merged));
        self.wake.notify_one();
    }

    pub fn stop(&self) {
        self.is_stopped.store(true, SeqCst);
        self.wake.notify_one();
    }

    /// The name of the state in Kafka's metrics.
    pub fn state_name(&self) -> &'static str {
        match *self.state.lock() {
            TaskState::Loading => "loading",
            TaskState::Active => "active",
            TaskState::Failed => "failed",
        }
    }

    pub fn check_active(&self) -> Result<(), ErrorCode> {
        match *self.state.lock() {
            TaskState::Active => Ok(()),
            TaskState::Loading => Err(ErrorCode::CoordinatorLoadInProgress),
            TaskState::Failed => Err(ErrorCode::NotCoordinator),
        }
    }
}

/// One unbroken leadership of the local replica. Every load has its own, because an offset means nothing
/// after a break: the log may have been truncated and refilled with another leader's records.
#[derive(Default)]
struct CoordinatorTerm {
    control: Arc<TaskControl>,
    high_watermark: AtomicI64,
    is_lost: AtomicBool,
    /// True during a turn. The task reads the high watermark after each turn, so a change during the turn
    /// need not wake it.
    is_task_awake: AtomicBool,
}

impl CoordinatorTerm {
    fn is_over(&self) -> bool {
        self.is_lost.load(SeqCst) || self.control.is_stopped.load(SeqCst)
    }
}

impl PartitionListener for CoordinatorTerm {
    fn on_high_watermark_updated(&self, _: &TopicPartition, high_watermark: i64) {
        if !self.is_over() {
            self.high_watermark.fetch_max(high_watermark, SeqCst);
        }
        if !self.is_task_awake.load(SeqCst) {
            self.control.wake.notify_one();
        }
    }

    fn on_become_follower(&self, _: &TopicPartition) {
        self.is_lost.store(true, SeqCst);
        self.control.wake.notify_one();
    }

    fn on_failed(&self, partition: &TopicPartition) {
        self.on_become_follower(partition);
    }

    fn on_deleted(&self, partition: &TopicPartition) {
        self.on_become_follower(partition);
    }
}

/// The tasks of partitions that were elected together share one summary. When the last of them drops it, it
/// logs one line for all their loads.
pub(super) struct LoadSummary {
    topic: Arc<str>,
    started_ms: MonotonicMs,
    clock: Arc<dyn Clock>,
    partitions: AtomicU64,
    records: AtomicU64,
}

impl LoadSummary {
    pub fn new(topic: Arc<str>, clock: Arc<dyn Clock>) -> Self {
        Self {
            topic,
            started_ms: clock.monotonic_ms(),
            clock,
            partitions: 0.into(),
            records: 0.into(),
        }
    }
}

impl Drop for LoadSummary {
    fn drop(&mut self) {
        let (partitions, records) = (*self.partitions.get_mut(), *self.records.get_mut());
        let ms = self.clock.monotonic_ms() - self.started_ms;
        if partitions > 0 {
            info!(topic = %self.topic, partitions, records, ms, "loaded a coordinator");
        }
    }
}

/// The parts that all tasks of a runtime share.
pub(super) struct TaskEnvironment<S> {
    pub config: RuntimeConfig,
    pub log: Arc<dyn PartitionLog>,
    pub clock: Arc<dyn Clock>,
    pub metadata: MetadataCache,
    /// Makes an empty shard. It gets the partition and its leader epoch.
    pub new_shard: Box<dyn Fn(i32, i32) -> S + Send + Sync>,
    /// Limits the loads that run at once. Loads that hang on a disk therefore hold up the others.
    pub loads: Semaphore,
}

pub(super) struct PartitionTask<S: CoordinatorShard> {
    pub environment: Arc<TaskEnvironment<S>>,
    pub partition: TopicPartition,
    pub control: Arc<TaskControl>,
    pub events: mpsc::Receiver<ShardEvent<S>>,
    /// Held until the first load has succeeded or failed.
    pub summary: Option<Arc<LoadSummary>>,
}

/// What a task remembers of its failures since it was last active.
struct FailureSeries {
    last_logged: String,
    panic_backoff: Backoff,
}

impl FailureSeries {
    fn new() -> Self {
        Self {
            last_logged: String::new(),
            panic_backoff: PANIC_BACKOFF,
        }
    }

    /// A disk that stays full is logged once, not every second.
    fn log_unless_repeated(&mut self, partition: &TopicPartition, error: &LoadError) {
        if self.last_logged != error.to_string() {
            self.last_logged = error.to_string();
            error!(%partition, %error, "the coordinator cannot be loaded");
        }
    }

    /// Logs the panic, and returns the pause before the next load.
    fn on_panic(&mut self, partition: &TopicPartition) -> Duration {
        let pause = self.panic_backoff.next_delay();
        error!(
            %partition,
            "the coordinator panicked, which is a bug in kavka; it is loaded again in {pause:?}"
        );
        pause
    }
}

impl<S: CoordinatorShard> PartitionTask<S> {
    pub async fn run(mut self) {
        let mut failures = FailureSeries::new();
        while !self.control.is_stopped.load(SeqCst) {
            let leader_epoch = self.control.leader_epoch();
            let term = Arc::new(CoordinatorTerm {
                control: self.control.clone(),
                ..Default::default()
            });
            let ended = without_panic(self.load_and_serve(leader_epoch, &term)).await;
            let listener: Arc<dyn PartitionListener> = term;
            self.environment.log.remove_listener(&self.partition, &listener);
            let was_active = self.control.check_active().is_ok();
            if was_active {
                failures = FailureSeries::new();
            }
            let (state, pause) = match ended {
                // Nothing is broken: the replica does not lead yet or any more, or the shard is out of date.
                Some(Ok(()) | Err(LoadError::Stopped | LoadError::Log(ErrorCode::NotLeaderOrFollower))) => {
                    (TaskState::Loading, Some(LEADERSHIP_POLL))
                }
                Some(Err(error)) => {
                    failures.log_unless_repeated(&self.partition, &error);
                    (TaskState::Failed, retry_after(&error))
                }
                // `without_panic` has caught a panic.
                None => (TaskState::Failed, Some(failures.on_panic(&self.partition))),
            };
            if state == TaskState::Failed {
                // A partition that has failed must not hold back the summary of the others.
                self.summary = None;
            }
            *self.control.state.lock() = state;
            self.wait_to_load_again(pause, leader_epoch).await;
        }
    }

    /// Waits for the next election, to be stopped, or for the end of the pause if there is one. The state
    /// becomes Loading in the first two cases. A retry after the pause leaves a Failed partition Failed.
    async fn wait_to_load_again(&mut self, pause: Option<Duration>, leader_epoch: i32) {
        let mut sleep = pin!(tokio::time::sleep(pause.unwrap_or_default()));
        while !self.control.is_stopped.load(SeqCst) && self.control.leader_epoch() == leader_epoch {
            tokio::select! {
                () = &mut sleep, if pause.is_some() => return,
                () = self.control.wake.notified() => {}
                // Dropping a queued operation answers it with NOT_COORDINATOR.
                Some(_) = self.events.recv() => {}
            }
        }
        *self.control.state.lock() = TaskState::Loading;
    }

    async fn load_and_serve(
        &mut self,
        leader_epoch: i32,
        term: &Arc<CoordinatorTerm>,
    ) -> Result<(), LoadError> {
        let log = self.environment.log.clone();
        // The listener comes first, so that no change after the check or during the load is missed.
        let is_listening = log.add_listener(&self.partition, term.clone());
        let replica_epoch = log
            .leader_epoch(&self.partition)
            .map_err(|error| LoadError::Log(error_code(&error)))?;
        if replica_epoch < leader_epoch || !is_listening {
            return Err(LoadError::Log(ErrorCode::NotLeaderOrFollower));
        }
        let (mut shard, loaded) = self.load(leader_epoch, term.clone()).await?;
        if let Some(summary) = self.summary.take() {
            summary.partitions.fetch_add(1, SeqCst);
            summary.records.fetch_add(loaded.records, SeqCst);
        }
        term.high_watermark.fetch_max(loaded.high_watermark, SeqCst);
        self.wait_until_committed(term, loaded.end_offset).await;
        if term.is_over() {
            return Ok(());
        }
        shard.commit(loaded.end_offset);
        let mut driver = ShardDriver::new(
            self.partition.clone(),
            leader_epoch,
            self.environment.config.append.clone(),
            log,
            self.environment.clock.clone(),
            shard,
            loaded.end_offset,
        );
        driver.start(&self.environment.metadata.image());
        *self.control.state.lock() = TaskState::Active;
        self.serve(&mut driver, term).await;
        driver.unload();
        Ok(())
    }

    /// Waits until the high watermark reaches `end_offset`, or the term is over. A new leader's high
    /// watermark lags. The records above it may have been acknowledged by the previous coordinator, or may
    /// yet be lost, so neither showing them nor hiding them would be right.
    async fn wait_until_committed(&self, term: &CoordinatorTerm, end_offset: i64) {
        while term.high_watermark.load(SeqCst) < end_offset && !term.is_over() {
            let woken = tokio::time::timeout(REPLICATION_WARNING, self.control.wake.notified());
            if woken.await.is_err() {
                warn!(
                    partition = %self.partition,
                    "the coordinator cannot serve until min.insync.replicas replicas have all of its log"
                );
            }
        }
    }

    async fn load(
        &self,
        leader_epoch: i32,
        term: Arc<CoordinatorTerm>,
    ) -> Result<(S, LoadResult), LoadError> {
        let _permit = self.environment.loads.acquire().await;
        let (environment, partition) = (self.environment.clone(), self.partition.clone());
        let loading = threads::spawn_blocking(move || {
            let mut shard = (environment.new_shard)(partition.partition, leader_epoch);
            let (log, buffer_bytes) = (&*environment.log, environment.config.load_buffer_bytes);
            let loaded = load(&mut shard, log, &partition, buffer_bytes, &|| term.is_over())?;
            Ok((shard, loaded))
        });
        loading
            .await
            .unwrap_or_else(|error| match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The executor is shutting down.
                Err(_) => Err(LoadError::Stopped),
            })
    }

    /// Runs turns until the term is over or the shard disagrees with the log.
    async fn serve(&mut self, driver: &mut ShardDriver<S>, term: &CoordinatorTerm) {
        let mut arrived = Vec::new();
        while !term.is_over() {
            let turn = |report_progress: &dyn Fn()| run_turn(driver, term, &mut arrived, report_progress);
            term.is_task_awake.store(true, SeqCst);
            let may_go_on = self.run_behind_disk_gate(turn).await;
            term.is_task_awake.store(false, SeqCst);
            if !may_go_on {
                return;
            }
            // If the high watermark has risen during the turn, the next turn follows at once to apply it.
            if !driver.is_behind(term.high_watermark.load(SeqCst)) {
                self.wait_for_work(driver.next_deadline_ms(), &mut arrived).await;
            }
        }
    }

    /// A turn appends, so it may hang on a disk and block this tokio worker. While the log directory makes
    /// progress, the turn runs inline. Otherwise it runs in `block_in_place`, which moves the worker's other
    /// tasks to another thread.
    ///
    /// `turn` gets a callback to report progress between operations, so that the gate does not take a long
    /// turn for a stalled disk. A single long operation still looks like one.
    async fn run_behind_disk_gate<T>(&self, turn: impl FnOnce(&dyn Fn()) -> T) -> T {
        let Some((gate, log_dir)) = self.environment.log.gate(&self.partition) else {
            return turn(&|| {});
        };
        // An append rarely waits for the disk, so the gate may let the turn run inline.
        let waits_for_disk = false;
        match &gate.pass(&log_dir, waits_for_disk).await {
            Some(Pass::Pooled(_permit)) => threads::block_in_place(|| turn(&|| {})),
            // A coordinator may wait for the rolls of its own partition.
            Some(Pass::Inline(inside)) => {
                threads::allowing_syncs(true, || turn(&|| inside.report_progress()))
            }
            // The gate does not guard this directory.
            None => turn(&|| {}),
        }
    }

    /// Waits for an operation, a wake-up or the deadline. Adds the next turn's operations to `arrived`.
    async fn wait_for_work(&mut self, deadline_ms: Option<MonotonicMs>, arrived: &mut Vec<ShardEvent<S>>) {
        let wait = deadline_ms.map_or(IDLE_WAIT, |deadline_ms| {
            Duration::from_millis((deadline_ms - self.environment.clock.monotonic_ms()).max(0) as u64)
        });
        tokio::select! {
            biased;
            Some(event) = self.events.recv() => {
                arrived.push(event);
                // This lets other connections queue their operations too, so that one append serves them all.
                tokio::task::yield_now().await;
                while arrived.len() < OPERATIONS_PER_TURN
                    && let Ok(event) = self.events.try_recv()
                {
                    arrived.push(event);
                }
            }
            () = self.control.wake.notified() => {}
            () = tokio::time::sleep(wait) => {}
        }
    }
}

/// Returns false if the task must stop serving, because the term is over or the shard disagrees with the log.
fn run_turn<S: CoordinatorShard>(
    driver: &mut ShardDriver<S>,
    term: &CoordinatorTerm,
    arrived: &mut Vec<ShardEvent<S>>,
    report_progress: &dyn Fn(),
) -> bool {
    // The term may have ended while the task waited for the disk gate.
    if term.is_over() {
        return false;
    }
    let high_watermark = || term.high_watermark.load(SeqCst);
    let metadata = term.control.metadata.lock().take();
    if let Some((image, changes)) = metadata {
        driver.on_metadata_update(&image, &changes);
    }
    driver.set_leader_epoch(term.control.leader_epoch());
    driver.on_high_watermark(high_watermark());
    for event in arrived.drain(..) {
        driver.handle(event);
        report_progress();
    }
    driver.on_time();
    report_progress();
    // This appends the records and delivers the results.
    driver.settle(&high_watermark).is_ok()
}

/// Returns `None` for a damaged log, which would fail the same way again. Only the next election retries it.
pub(super) fn retry_after(error: &LoadError) -> Option<Duration> {
    match error {
        // The log reports its own damage with this code.
        LoadError::Log(ErrorCode::UnknownServerError) => None,
        LoadError::Log(_) => Some(LOAD_RETRY),
        _ => None,
    }
}
