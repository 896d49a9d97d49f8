//! The task that coordinates one partition: it loads the shard from the log and then runs its operations.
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
//! An active task works in *turns*. A turn applies new metadata, runs the operations that have arrived and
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
use crate::coordinator::futures::without_panic;
use crate::io::clock::Clock;
use crate::io::threads;
use crate::log::TopicPartition;
use crate::metadata::{MetadataCache, MetadataImage};
use crate::protocol::ErrorCode;
use crate::replica::{PartitionListener, Pass};

/// The task runs at most this many operations before it appends their records.
const OPERATIONS_PER_TURN: usize = 256;
/// The pause before an unreadable log is tried again. A full disk may have room by then.
pub(super) const LOAD_RETRY: Duration = Duration::from_secs(1);
/// After each load that panics the pause doubles up to this limit, because every try reads the whole log.
const LOAD_RETRY_MAX: Duration = Duration::from_secs(60);
/// How often the task checks whether the replica has applied the election.
const LEADERSHIP_POLL: Duration = Duration::from_millis(10);
/// How often a loaded coordinator logs that it still waits for its followers.
const REPLICATION_WARNING: Duration = Duration::from_secs(60);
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
    /// Set during a turn. The task reads the high watermark afterwards, so its own appends need not wake it.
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

/// Logs one line for all partitions that were elected together, when the last of their tasks drops it.
pub(super) struct LoadSummary {
    topic: Arc<str>,
    started_ms: i64,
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
            tracing::info!(topic = %self.topic, partitions, records, ms, "loaded a coordinator");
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

impl<S: CoordinatorShard> PartitionTask<S> {
    pub async fn run(mut self) {
        let mut last_logged = String::new();
        let mut panic_pause = LOAD_RETRY;
        while !self.control.is_stopped.load(SeqCst) {
            let leader_epoch = self.control.leader_epoch();
            let term = Arc::new(CoordinatorTerm {
                control: self.control.clone(),
                ..Default::default()
            });
            let ended = without_panic(self.load_and_serve(leader_epoch, &term)).await;
            let listener: Arc<dyn PartitionListener> = term;
            self.environment.log.remove_listener(&self.partition, &listener);
            if self.control.check_active().is_ok() {
                last_logged.clear();
                panic_pause = LOAD_RETRY;
            }
            // The term is over or has not begun, the load has failed, or (`None`) the task has panicked.
            let (state, pause) = match ended {
                Some(Ok(()) | Err(LoadError::Stopped | LoadError::Log(ErrorCode::NotLeaderOrFollower))) => {
                    (TaskState::Loading, Some(LEADERSHIP_POLL))
                }
                Some(Err(error)) => {
                    // A disk that stays full is logged once, not every second.
                    if last_logged != error.to_string() {
                        last_logged = error.to_string();
                        tracing::error!(partition = %self.partition, %error, "the coordinator cannot be loaded");
                    }
                    (TaskState::Failed, retry_after(&error))
                }
                None => {
                    let pause = panic_pause;
                    panic_pause = (2 * pause).min(LOAD_RETRY_MAX);
                    tracing::error!(
                        partition = %self.partition,
                        "the coordinator panicked, which is a bug in kavka; it is loaded again in {pause:?}"
                    );
                    (TaskState::Failed, Some(pause))
                }
            };
            // A partition that has failed must not hold back the summary of the others.
            self.summary.take_if(|_| state == TaskState::Failed);
            *self.control.state.lock() = state;
            self.wait_to_load_again(pause, leader_epoch).await;
        }
    }

    /// Waits for the end of the pause (`None` never ends), for the next election, or to be stopped.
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
        let replica_epoch = log.leader_epoch(&self.partition);
        if replica_epoch.map_err(|error| LoadError::Log(error_code(&error)))? < leader_epoch || !is_listening
        {
            return Err(LoadError::Log(ErrorCode::NotLeaderOrFollower));
        }
        let (mut shard, loaded) = self.load(leader_epoch, term.clone()).await?;
        if let Some(summary) = self.summary.take() {
            summary.partitions.fetch_add(1, SeqCst);
            summary.records.fetch_add(loaded.records, SeqCst);
        }
        // A new leader's high watermark lags. The records above it may have been acknowledged by the previous
        // coordinator, or may yet be lost, so neither showing them nor hiding them would be right.
        term.high_watermark.fetch_max(loaded.high_watermark, SeqCst);
        while term.high_watermark.load(SeqCst) < loaded.end_offset && !term.is_over() {
            let woken = tokio::time::timeout(REPLICATION_WARNING, self.control.wake.notified());
            if woken.await.is_err() {
                tracing::warn!(
                    partition = %self.partition,
                    "the coordinator cannot serve until min.insync.replicas replicas have all of its log"
                );
            }
        }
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
        let high_watermark = || term.high_watermark.load(SeqCst);
        let mut arrived = Vec::new();
        while !term.is_over() {
            let turn = |report_progress: &dyn Fn()| {
                // The term may have ended while the task waited in `run_behind_disk_gate`.
                if term.is_over() {
                    return false;
                }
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
                // This appends the records and delivers the results. It fails if shard and log disagree.
                driver.settle(&high_watermark).is_ok()
            };
            term.is_task_awake.store(true, SeqCst);
            let may_go_on = self.run_behind_disk_gate(turn).await;
            term.is_task_awake.store(false, SeqCst);
            if !may_go_on {
                return;
            }
            if !driver.is_behind(high_watermark()) {
                self.wait_for_work(driver.next_deadline_ms(), &mut arrived).await;
            }
        }
    }

    /// A turn appends, so it may hang on a disk. The disk gate lets it run on this worker while the disk
    /// makes progress, and otherwise has the worker hand its other tasks away. The turn reports progress
    /// between operations, or the gate would take a long turn for a stalled disk. A single long operation
    /// still looks like one.
    async fn run_behind_disk_gate<T>(&self, turn: impl FnOnce(&dyn Fn()) -> T) -> T {
        let Some((gate, log_dir)) = self.environment.log.gate(&self.partition) else {
            return turn(&|| {});
        };
        // An append rarely waits for the disk (`false`), so the gate may let the turn run on this worker.
        match &gate.pass(&log_dir, false).await {
            Some(Pass::Pooled(_permit)) => threads::block_in_place(|| turn(&|| {})),
            Some(Pass::Inline(inside)) => turn(&|| inside.report_progress()),
            None => turn(&|| {}),
        }
    }

    async fn wait_for_work(&mut self, deadline_ms: Option<i64>, arrived: &mut Vec<ShardEvent<S>>) {
        let wait = deadline_ms.map_or(IDLE_WAIT, |deadline_ms| {
            Duration::from_millis((deadline_ms - self.environment.clock.monotonic_ms()).max(0) as u64)
        });
        tokio::select! {
            biased;
            Some(event) = self.events.recv() => {
                arrived.push(event);
                // The other connections of this worker get to queue their operations: one append serves all.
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

/// Returns `None` for a damaged log, which would fail the same way again. Only the next election retries it.
pub(super) fn retry_after(error: &LoadError) -> Option<Duration> {
    matches!(error, LoadError::Log(code) if *code != ErrorCode::UnknownServerError).then_some(LOAD_RETRY)
}
