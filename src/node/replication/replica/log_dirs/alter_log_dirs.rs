//! Moves replicas between this broker's log directories while they are in use (KIP-113, KIP-858).
//!
//! ```text
//! catch up --> let appends write to both logs --> tell the controller --> lock the partition, swap the logs
//! ```
//!
//! A partition has at most one move. If it is cancelled after the controller was told, the controller is told
//! the old directory again. A move that fails is retried, and after a restart it continues from its `-future`
//! folder.
//!
//! Up to `num.replica.alter.log.dirs.threads` threads exist while there are moves. Each stays with one move
//! while that gains on its log, because moves that share the rate may never catch up, and free no space.
//! Together they stay below `replica.alter.log.dirs.io.max.bytes.per.second`. A new rate ends the pauses of
//! the old one. An offline directory is noticed only after a pause.
//!
//! An assignment tells the controller a replica's directory. Once a log is mirrored, its appends write to the
//! future log too.

use std::collections::{HashMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use kavka_io::clock::{AtomicMonotonicMs, MonotonicMs};
use parking_lot::{Condvar, Mutex};
use uuid::Uuid;

use kavka_concepts::TopicPartition;
use kavka_io::threads::{self, Worker};
use kavka_log::{LogError, LogManager, Retention, UnifiedLog};

use crate::hosting::hosted_partitions::HostedPartition;
use crate::partition::is_sync_step_done;
use crate::{Partition, ReplicaError, ReplicaManager};
use kavka_telemetry::{error, info, warn};

/// The default of `replica.fetch.backoff.ms`.
const RETRY: Duration = Duration::from_secs(1);
/// How often a move checks whether it can swap, or try again.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A pause is cut into pieces of this length, so that a shutdown, a cancellation or a new rate ends it.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The end of a move copies at most this many chunks regardless of the rate.
const LAST_CHUNKS_MAX: u32 = 4;
/// After this many steps that have not brought a move closer to its end, the others have their turn.
const STEPS_WITHOUT_GAIN_MAX: u32 = 16;

/// How long a shutdown waits for the steps in progress.
const STOP_MAX: Duration = Duration::from_secs(30);

const RATE_CONFIG: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// Why a replica cannot be moved.
#[derive(Debug, thiserror::Error)]
pub enum AlterLogDirError {
    #[error("The topic name is too long.")]
    TopicNameTooLong,
    #[error("Log dir {} is not found in the config.", dir.display())]
    LogDirNotFound { dir: PathBuf },
    #[error("Log directory {} is offline", dir.display())]
    LogDirOffline { dir: PathBuf },
    /// If the replica is assigned to this broker later, it is created in the requested directory.
    #[error("{topic_partition} is not on this node")]
    ReplicaNotAvailable { topic_partition: TopicPartition },
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Log(#[from] LogError),
}

// The values of `Move::assignment`: how far the controller has been told of the target directory.
const NOT_ASSIGNED: u8 = 0;
const ASSIGNING: u8 = 1;
const ASSIGNED: u8 = 2;
/// Another assignment of the replica has replaced the move's before the controller accepted it, so the move
/// must send its own again. That happens when a replica reports that it cannot work, or can again
/// (`isr/handover`).
const REPLACED: u8 = 3;

struct Move {
    topic_partition: TopicPartition,
    from: PathBuf,
    assignment: AtomicU8,
    /// The target directory, from the moment at which the controller may know of it.
    announced_target: OnceLock<Uuid>,
    /// True from the end of the wait for the controller, or from a failed swap, until its next step.
    is_urgent: AtomicBool,
    has_caught_up: AtomicBool,
    is_cancelled: AtomicBool,
    has_failed: AtomicBool,
    /// The monotonic time before which a move that has failed is not tried again.
    retry_ms: AtomicMonotonicMs,
    progress: Mutex<Progress>,
}

/// What a move has achieved in its present turn.
#[derive(Default)]
struct Progress {
    least_lag: Option<i64>,
    steps_without_gain: u32,
}

impl Progress {
    /// Notes a step after which the copy is `lag` offsets behind.
    fn keeps_turn(&mut self, lag: i64) -> bool {
        self.steps_without_gain += 1;
        if self.least_lag.is_none_or(|least| lag < least) {
            (self.least_lag, self.steps_without_gain) = (Some(lag), 0);
        } else if self.steps_without_gain == STEPS_WITHOUT_GAIN_MAX {
            self.least_lag = None;
            return false;
        }
        true
    }
}

/// Lives as long as the move's assignment waits for the controller. If it is dropped without `accept`, the
/// assignment counts as `REPLACED`.
struct PendingAssignment(Arc<Move>);

impl PendingAssignment {
    fn accept(self) {
        self.0.assignment.store(ASSIGNED, Ordering::Release);
    }
}

impl Drop for PendingAssignment {
    fn drop(&mut self) {
        let assignment = &self.0.assignment;
        let _ = assignment.compare_exchange(ASSIGNING, REPLACED, Ordering::AcqRel, Ordering::Acquire);
        self.0.is_urgent.store(true, Ordering::Release);
    }
}

#[derive(Default)]
struct MoveQueue {
    moves: HashMap<TopicPartition, Arc<Move>>,
    queue: VecDeque<Arc<Move>>,
    threads: usize,
    /// The number of threads that are in the middle of a step.
    steps: usize,
    is_stopping: bool,
    /// The monotonic time at which the bytes copied so far would have passed at the allowed rate.
    throttled_until_ms: f64,
    /// The rate by which `throttled_until_ms` was computed.
    bytes_per_second: Option<u64>,
}

/// The moves in progress and the threads that work on them.
#[derive(Default)]
pub(crate) struct Moves {
    state: Mutex<MoveQueue>,
    step_ended: Condvar,
}

impl Moves {
    /// Waits until the threads have finished their current step. No log changes its directory afterwards.
    pub fn stop(&self) {
        let mut state = self.state.lock();
        state.is_stopping = true;
        self.step_ended
            .wait_while_for(&mut state, |state| state.steps > 0, STOP_MAX);
    }

    fn is_stopping(&self) -> bool {
        self.state.lock().is_stopping
    }
}

enum MoveStep {
    /// After this pause the other moves have their turn.
    Again(Duration),
    /// After this pause the same move goes on.
    Continue(Duration),
    Done,
}

impl ReplicaManager {
    /// Starts to move the replica to `log_dir`, an absolute path. A move to another directory is cancelled.
    pub fn alter_replica_log_dir(
        &self,
        topic_partition: &TopicPartition,
        log_dir: &Path,
    ) -> Result<(), AlterLogDirError> {
        let logs = self.log_manager();
        if !LogManager::can_be_moved(topic_partition) {
            return Err(AlterLogDirError::TopicNameTooLong);
        }
        let Some(wanted) = logs.find_log_dir(log_dir) else {
            let dir = log_dir.to_path_buf();
            return Err(AlterLogDirError::LogDirNotFound { dir });
        };
        if !logs.is_log_dir_online(wanted) {
            let dir = wanted.clone();
            return Err(AlterLogDirError::LogDirOffline { dir });
        }
        let partition = match self.get_partition(topic_partition) {
            Ok(partition) => partition,
            Err(error @ ReplicaError::KafkaStorage { .. }) => return Err(error.into()),
            Err(error) => {
                // The request fails, but a replica that comes to this broker later is created in `wanted`.
                logs.set_preferred_log_dir(topic_partition, wanted);
                return Err(match error {
                    ReplicaError::NotLeaderOrFollower { .. } => AlterLogDirError::ReplicaNotAvailable {
                        topic_partition: topic_partition.clone(),
                    },
                    other => other.into(),
                });
            }
        };
        // Any earlier move ends unless its copy is in the wanted directory. That includes a move which has
        // just lost its copy, but is still listed.
        if logs
            .future(topic_partition)
            .is_none_or(|future| *future.parent_dir() != **wanted)
        {
            self.cancel_move(topic_partition, Some(&partition));
            logs.delete_future(topic_partition)?;
        }
        let current = partition.log();
        if *current.parent_dir() == **wanted {
            return Ok(());
        }
        logs.create_future(&current, wanted)?;
        self.start_move(&partition);
        Ok(())
    }

    /// At the start this continues unfinished moves, and deletes the copies of partitions that are gone.
    pub(crate) fn resume_moves(&self) {
        for future in self.log_manager().all_futures() {
            let topic_partition = future.topic_partition();
            match self.get_partition(topic_partition) {
                // The log was lost with its disk, and a new log was made in the copy's directory. The copy
                // may hold the last records of the lost log, so it is kept.
                Ok(partition) if partition.log().parent_dir() == future.parent_dir() => {
                    if let Err(error) = self.log_manager().keep_future_as_stray(topic_partition) {
                        warn!(partition = %topic_partition, %error, "could not set the copy of a lost log aside");
                    }
                }
                Ok(partition) => self.resume_move(&partition, &future),
                // The directory of the partition's log is offline, so the copy is left as it is.
                Err(ReplicaError::KafkaStorage { .. }) => {}
                Err(_) => self.delete_copy(topic_partition),
            }
        }
    }

    fn resume_move(&self, partition: &Arc<Partition>, future: &Arc<UnifiedLog>) {
        let (logs, topic_partition) = (self.log_manager(), future.topic_partition());
        // Once the metadata names the copy's directory, each append must reach the copy too.
        let prepared = match self.directories.is_assigned(&self.metadata.load(), future) {
            true => partition.start_mirror(logs, future),
            false => logs.reset_future_if_compacted(&partition.log(), future),
        };
        match prepared {
            Ok(()) => {
                info!(partition = %topic_partition, to = %future.parent_dir().display(), "the move to another log directory continues");
                self.start_move(partition);
            }
            Err(error) => {
                error!(partition = %topic_partition, %error, "could not restart the copy, so the move is cancelled");
                self.delete_copy(topic_partition);
            }
        }
    }

    pub(crate) fn delete_copy(&self, topic_partition: &TopicPartition) {
        if let Err(error) = self.log_manager().delete_future(topic_partition) {
            warn!(partition = %topic_partition, %error, "could not delete the copy of a cancelled move");
        }
    }

    fn start_move(&self, partition: &Arc<Partition>) {
        let topic_partition = partition.topic_partition().clone();
        let mut state = self.moves.state.lock();
        if state.moves.contains_key(&topic_partition) {
            return;
        }
        let started = Arc::new(Move {
            topic_partition: topic_partition.clone(),
            from: partition.log().parent_dir().to_path_buf(),
            assignment: AtomicU8::new(NOT_ASSIGNED),
            announced_target: OnceLock::new(),
            is_urgent: AtomicBool::new(false),
            has_caught_up: AtomicBool::new(false),
            is_cancelled: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            retry_ms: AtomicMonotonicMs::new(MonotonicMs::MIN),
            progress: Mutex::default(),
        });
        state.moves.insert(topic_partition, Arc::clone(&started));
        state.queue.push_back(started);
        if state.threads < self.config.alter_log_dirs_threads.max(1) {
            let mover = Mover {
                manager: self.weak.clone(),
                pause: None,
            };
            match threads::spawn_worker("alter-log-dirs", mover) {
                Ok(_) => state.threads += 1,
                Err(error) => error!(%error, "could not start a thread to move replicas"),
            }
        }
    }

    /// Ends a move without a swap. `partition` is `None` if it is being deleted.
    pub(crate) fn cancel_move(&self, topic_partition: &TopicPartition, partition: Option<&Partition>) {
        let Some(cancelled) = self.moves.state.lock().moves.remove(topic_partition) else {
            return;
        };
        cancelled.is_cancelled.store(true, Ordering::Release);
        let was_told = cancelled.assignment.load(Ordering::Acquire) != NOT_ASSIGNED;
        let Some(partition) = partition else {
            return;
        };
        // A swap that has already begun cannot be cancelled, so its result counts.
        let stays_in = self.directories.id_of(&partition.log_dir_after_swap());
        if was_told
            && let Some(topic_id) = partition.topic_id()
            && let Some(directory) = stays_in
        {
            self.directories
                .assign(topic_id, topic_partition.partition, directory, None);
        }
    }

    /// Tells the controller the replica's directory. If a move has announced its target, this repeats that
    /// target, because the move will not do so again. The lock keeps the two assignments in order.
    pub(crate) fn announce_directory(&self, partition: &Partition) {
        let (state, name) = (self.moves.state.lock(), partition.topic_partition());
        let moving = state.moves.get(name);
        let target = moving.and_then(|moving| moving.announced_target.get().copied());
        if let Some(directory) = target.or_else(|| self.directories.id_of(&partition.log().parent_dir())) {
            self.directories
                .assign(partition.id().topic_id, name.partition, directory, None);
        }
    }

    /// Forgets the move, unless a newer move of the partition has taken its place.
    fn finish_move(&self, done: &Arc<Move>) {
        let mut state = self.moves.state.lock();
        if state
            .moves
            .get(&done.topic_partition)
            .is_some_and(|known| Arc::ptr_eq(known, done))
        {
            state.moves.remove(&done.topic_partition);
        }
    }

    fn step(&self, moving: &Arc<Move>) -> MoveStep {
        let topic_partition = &moving.topic_partition;
        let logs = self.log_manager();
        if moving.is_cancelled.load(Ordering::Acquire) {
            return MoveStep::Done;
        }
        let Ok(partition) = self.get_partition(topic_partition) else {
            self.report_failed_source(moving);
            return MoveStep::Done;
        };
        let Some(future) = logs.future(topic_partition) else {
            // The copy is gone, so the controller is told that the replica stays where it is.
            self.finish_move(moving);
            self.announce_directory(&partition);
            return MoveStep::Done;
        };
        if !logs.is_log_dir_online(&future.parent_dir()) {
            warn!(partition = %topic_partition, "the move is cancelled because its target directory is offline");
            self.cancel_move(topic_partition, Some(&partition));
            let _ = logs.delete_future(topic_partition);
            return MoveStep::Done;
        }
        if self.clock.monotonic_ms() < moving.retry_ms.load(Ordering::Relaxed) {
            return MoveStep::Again(POLL_INTERVAL);
        }
        let is_mirrored = partition.is_mirrored_to(&future);
        let outcome = match is_mirrored {
            true => self.swap_when_assigned(moving, &partition, &future),
            false => self.catch_up(moving, &partition, &future),
        };
        match outcome {
            Ok(step) => step,
            Err(_) if moving.is_cancelled.load(Ordering::Acquire) => MoveStep::Done,
            // The copy would keep its disk full. In a swap, the full disk may be the one that the move frees.
            Err(error) if error.is_no_space() && !is_mirrored => {
                warn!(partition = %topic_partition, "the move is cancelled because its target directory is full");
                self.cancel_move(topic_partition, Some(&partition));
                self.delete_copy(topic_partition);
                MoveStep::Done
            }
            Err(error) => {
                let had_failed = moving.has_failed.swap(true, Ordering::AcqRel);
                if !had_failed {
                    error!(partition = %topic_partition, %error, "could not be moved to another log directory; it is tried again");
                }
                let retry_ms = self.clock.monotonic_ms() + RETRY.as_millis() as i64;
                moving.retry_ms.store(retry_ms, Ordering::Relaxed);
                moving.is_urgent.fetch_or(is_mirrored, Ordering::AcqRel);
                MoveStep::Again(Duration::ZERO)
            }
        }
    }

    /// Copies one chunk. Under load the copy is never complete, so it has caught up once it reaches the end
    /// that the log had when this step began. The next step then copies the rest and lets appends write to
    /// both logs, unless too much was written during the pause.
    fn catch_up(
        &self,
        moving: &Move,
        partition: &Partition,
        future: &Arc<UnifiedLog>,
    ) -> Result<MoveStep, LogError> {
        let had_caught_up = moving.has_caught_up.swap(false, Ordering::AcqRel);
        let end_offset = partition.log().log_end_offset();
        let (mut copied, mut has_caught_up) = (0, false);
        for _ in 0..if had_caught_up { LAST_CHUNKS_MAX } else { 1 } {
            let bytes = partition.copy_to_future(future)?;
            copied += bytes;
            if is_sync_step_done(future, bytes) {
                future.flush()?;
            }
            has_caught_up = bytes == 0 || future.log_end_offset() >= end_offset;
            if has_caught_up {
                break;
            }
        }
        self.trim_copy(future)?;
        if had_caught_up && has_caught_up {
            partition.start_mirror(self.log_manager(), future)?;
            return Ok(MoveStep::Continue(Duration::ZERO));
        }
        let pause = match copied {
            0 => Duration::ZERO,
            _ => self.charge_to_move_rate(copied),
        };
        let lag = end_offset - future.log_end_offset();
        moving.has_caught_up.store(has_caught_up, Ordering::Release);
        match has_caught_up || moving.progress.lock().keeps_turn(lag) {
            true => Ok(MoveStep::Continue(pause)),
            false => Ok(MoveStep::Again(pause)),
        }
    }

    /// The copy follows the log start offset, and must not fill its disk with what lies below that.
    fn trim_copy(&self, future: &UnifiedLog) -> Result<usize, LogError> {
        future.delete_expired(Retention::UNLIMITED, self.clock.expiry_ms())
    }

    /// Say that a replica moves from A to B. The controller has been told B, and then A fails before the
    /// swap. The controller sees the replica on a healthy disk, and would leave it the leader. So this
    /// assigns it to A again. A partition's only replica stays assigned to B, where the next start adopts the
    /// copy.
    fn report_failed_source(&self, moving: &Move) {
        let (image, index) = (self.metadata.load(), moving.topic_partition.partition);
        let was_told = moving.assignment.load(Ordering::Acquire) != NOT_ASSIGNED;
        let version = image.features.metadata_version_or_minimum();
        if !was_told || !version.is_directory_assignment_supported() {
            return;
        }
        if let Some(HostedPartition::Offline(topic_id)) = self.hosted_partition(&moving.topic_partition)
            && let Some(registration) = image.topics.partition(topic_id, index)
            && registration.replicas.len() > 1
            && let Some(directory) = self.directories.id_of(&moving.from)
        {
            self.directories.assign(topic_id, index, directory, None);
        }
    }

    /// One step of a move whose appends write to both logs: it tells the controller, waits for it, or swaps.
    fn swap_when_assigned(
        &self,
        moving: &Arc<Move>,
        partition: &Partition,
        future: &UnifiedLog,
    ) -> Result<MoveStep, LogError> {
        let target = future.parent_dir();
        let records_directories = self
            .metadata
            .load()
            .features
            .metadata_version_or_minimum()
            .is_directory_assignment_supported();
        match moving.assignment.load(Ordering::Acquire) {
            NOT_ASSIGNED | REPLACED => {
                // After a power loss too, the copy must have what the current log has.
                future.flush()?;
                moving.assignment.store(ASSIGNING, Ordering::Release);
                if records_directories
                    && let Some(topic_id) = partition.topic_id()
                    && let Some(directory) = self.directories.id_of(&target)
                {
                    return Ok(self.announce_move_target(moving, topic_id, directory));
                }
                // The controller cannot be told, so there is nothing to wait for.
                moving.assignment.store(ASSIGNED, Ordering::Release);
                Ok(MoveStep::Continue(Duration::ZERO))
            }
            ASSIGNING => {
                self.trim_copy(future)?;
                Ok(MoveStep::Again(POLL_INTERVAL))
            }
            _ => {
                // The state is `ASSIGNED`.
                let is_swapped = partition.replace_with_future(self.log_manager(), || {
                    !moving.is_cancelled.load(Ordering::Acquire)
                })?;
                if !is_swapped {
                    return Ok(MoveStep::Again(POLL_INTERVAL));
                }
                info!(partition = %moving.topic_partition, from = %moving.from.display(), to = %target.display(), "moved");
                // An assignment that waits for a higher metadata.version must not name the old directory.
                if moving.announced_target.get().is_none() {
                    self.announce_directory(partition);
                }
                Ok(MoveStep::Done)
            }
        }
    }

    fn announce_move_target(&self, moving: &Arc<Move>, topic_id: Uuid, directory: Uuid) -> MoveStep {
        info!(partition = %moving.topic_partition, "the copy is complete, and the move waits for the controller");
        // The lock keeps this assignment in order with those of `announce_directory`.
        let _moves = self.moves.state.lock();
        if moving.is_cancelled.load(Ordering::Acquire) {
            return MoveStep::Done;
        }
        moving.announced_target.get_or_init(|| directory);
        let (index, pending) = (
            moving.topic_partition.partition,
            PendingAssignment(Arc::clone(moving)),
        );
        let on_accepted = move || pending.accept();
        self.directories
            .assign(topic_id, index, directory, Some(Box::new(on_accepted)));
        MoveStep::Continue(Duration::ZERO)
    }

    /// Counts copied bytes, and returns the pause that keeps the moves below their rate, an hour at most.
    fn charge_to_move_rate(&self, bytes: usize) -> Duration {
        let now_ms = self.clock.monotonic_ms().since_start() as f64;
        let mut state = self.moves.state.lock();
        let rate = self.rate_of_moves();
        if state.bytes_per_second != rate {
            state.bytes_per_second = rate;
            state.throttled_until_ms = now_ms;
        }
        let Some(bytes_per_second) = rate else {
            return Duration::ZERO;
        };
        let duration_ms = bytes as f64 / bytes_per_second as f64 * 1000.0;
        state.throttled_until_ms = state.throttled_until_ms.max(now_ms) + duration_ms;
        let pause_seconds = (state.throttled_until_ms - now_ms) / 1000.0;
        Duration::from_secs_f64(pause_seconds.clamp(0.0, 3600.0))
    }

    fn rate_of_moves(&self) -> Option<u64> {
        self.context.dynamic_rate(RATE_CONFIG).map(|rate| rate.max(1))
    }

    pub(crate) fn moving_replicas(&self) -> usize {
        self.moves.state.lock().moves.len()
    }
}

/// A thread that works on the moves until none is left.
struct Mover {
    manager: Weak<ReplicaManager>,
    pause: Option<Pause>,
}

/// The time after a step, in which its move is not in the queue.
struct Pause {
    moving: Arc<Move>,
    left: Duration,
    /// The rate that was in force before the step.
    rate: Option<u64>,
    keeps_turn: bool,
}

impl Pause {
    fn goes_on(&self, manager: &ReplicaManager) -> bool {
        !self.left.is_zero()
            && !manager.moves.is_stopping()
            && !self.moving.is_cancelled.load(Ordering::Acquire)
            && manager.rate_of_moves() == self.rate
    }
}

impl Moves {
    /// Queues the move whose pause has `ended`, and takes the next. With `None` the calling thread must end.
    fn begin_step(&self, ended: Option<Pause>) -> Option<Arc<Move>> {
        let mut state = self.state.lock();
        match ended {
            Some(pause) if pause.keeps_turn => state.queue.push_front(pause.moving),
            Some(pause) => state.queue.push_back(pause.moving),
            None => {}
        }
        let next = match state.is_stopping {
            true => None,
            false => state.queue.pop_front(),
        };
        match next {
            Some(_) => state.steps += 1,
            None => state.threads -= 1,
        }
        next
    }

    /// Takes a move whose wait for the controller has ended. A swap frees the old disk and ends the double
    /// writes, so it waits neither for another move's copy nor for its pause.
    fn begin_urgent_step(&self, now_ms: MonotonicMs) -> Option<Arc<Move>> {
        let mut state = self.state.lock();
        if state.is_stopping {
            return None;
        }
        let urgent = (state.queue.iter()).position(|moving| {
            moving.retry_ms.load(Ordering::Relaxed) <= now_ms
                && moving.is_urgent.swap(false, Ordering::AcqRel)
        })?;
        state.steps += 1;
        state.queue.remove(urgent)
    }

    fn end_step(&self) {
        self.state.lock().steps -= 1;
        self.step_ended.notify_all();
    }
}

impl Worker for Mover {
    /// Returns how long the thread sleeps before the next call, or `None` to end it.
    fn turn(&mut self) -> Option<Duration> {
        let manager = self.manager.upgrade()?;
        if let Some(urgent) = manager.moves.begin_urgent_step(manager.clock.monotonic_ms()) {
            match manager.step(&urgent) {
                MoveStep::Done => manager.finish_move(&urgent),
                MoveStep::Again(_) | MoveStep::Continue(_) => {
                    manager.moves.state.lock().queue.push_back(urgent)
                }
            }
            manager.moves.end_step();
            return Some(Duration::ZERO);
        }
        if let Some(pause) = self.pause.as_mut().filter(|pause| pause.goes_on(&manager)) {
            let piece = pause.left.min(PAUSE_MAX);
            pause.left -= piece;
            return Some(piece);
        }
        let moving = manager.moves.begin_step(self.pause.take())?;
        let rate = manager.rate_of_moves();
        let step = manager.step(&moving);
        match step {
            MoveStep::Done => manager.finish_move(&moving),
            MoveStep::Again(left) | MoveStep::Continue(left) => {
                self.pause = Some(Pause {
                    moving,
                    left,
                    rate,
                    keeps_turn: matches!(step, MoveStep::Continue(_)),
                });
            }
        }
        manager.moves.end_step();
        Some(Duration::ZERO)
    }

    /// Nothing wakes this thread, so it never reports that work has arrived.
    fn wait(&mut self, timeout: Duration) -> bool {
        std::thread::sleep(timeout);
        false
    }
}

#[cfg(test)]
#[path = "alter_log_dirs_test.rs"]
mod alter_log_dirs_test;
