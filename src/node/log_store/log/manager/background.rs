//! Schedules the work that no request waits for: retention, the expiry of producers, flushes, checkpoints and
//! the removal of files.
//!
//! Each log directory has its own thread, so a stalled disk delays no other. The thread sleeps until a task
//! is due or a log has queued work in `dirs/deferred.rs`: a rolled segment to flush, an index to rebuild or
//! files to remove. Tests can take the steps of `run_due` one at a time, at a time of their choice.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::{ManagedDir, in_parallel};
use crate::checkpoint::{HIGH_WATERMARK_CHECKPOINT, LOG_START_OFFSET_CHECKPOINT, RECOVERY_POINT_CHECKPOINT};
use crate::dirs::LogDir;
use crate::unified_log::durable::release::tending_interval_ms;
use crate::{LogError, LogManager, UnifiedLog};
use kavka_io::clock::MonotonicMs;
use kavka_io::threads::{self, Worker};
use kavka_telemetry::warn;

/// How often the tasks run, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackgroundIntervals {
    /// `log.initial.task.delay.ms`
    pub initial_delay_ms: i64,
    /// `log.retention.check.interval.ms`
    pub retention_check_ms: i64,
    /// `producer.id.expiration.check.interval.ms`
    pub producer_check_ms: i64,
    /// `log.flush.scheduler.interval.ms`
    pub flush_check_ms: i64,
    /// `log.flush.offset.checkpoint.interval.ms`
    pub recovery_point_checkpoint_ms: i64,
    /// `log.flush.start.offset.checkpoint.interval.ms`
    pub log_start_offset_checkpoint_ms: i64,
    /// `replica.high.watermark.checkpoint.interval.ms`
    pub high_watermark_checkpoint_ms: i64,
}

impl Default for BackgroundIntervals {
    fn default() -> Self {
        Self {
            initial_delay_ms: 30_000,
            retention_check_ms: 300_000,
            producer_check_ms: 600_000,
            flush_check_ms: i64::MAX,
            recovery_point_checkpoint_ms: 60_000,
            log_start_offset_checkpoint_ms: 60_000,
            high_watermark_checkpoint_ms: 5_000,
        }
    }
}

/// The thread also measures the free space, so it takes a turn even if nothing is due.
const SLEEP_MS_MAX: i64 = 60_000;

/// This replaces an interval that is not positive, and for a shorter `flush.ms`, so that no thread spins.
const SHORT_INTERVAL_MS: i64 = 100;

/// Logs that were created together also roll and expire together. A directory then syncs several at once.
const SYNCING_THREADS_MAX: usize = 8;
const LOGS_A_THREAD_MIN: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LogTask {
    Retention,
    ProducerExpiration,
    Flush,
    Journal,
    Checkpoint(&'static str),
}

struct ScheduledTask {
    task: LogTask,
    interval_ms: i64,
    /// The time of the next run, on the monotonic clock.
    next_ms: MonotonicMs,
}

struct TaskSchedule {
    tasks: [ScheduledTask; 7],
}

impl TaskSchedule {
    fn new(intervals: &BackgroundIntervals, now_ms: MonotonicMs) -> Self {
        let (delay_ms, producer_check_ms) = (intervals.initial_delay_ms, intervals.producer_check_ms);
        let first_run_in = |wait_ms: i64, task: LogTask, interval_ms: i64| ScheduledTask {
            task,
            interval_ms,
            next_ms: now_ms.saturating_add(wait_ms),
        };
        let after_delay_and_interval = |task: LogTask, interval_ms: i64| ScheduledTask {
            task,
            interval_ms,
            next_ms: now_ms.saturating_add(delay_ms).saturating_add(interval_ms),
        };
        let high_watermark_ms = intervals.high_watermark_checkpoint_ms;
        Self {
            tasks: [
                // As in Kafka, the first retention check comes right after the initial delay.
                first_run_in(delay_ms, LogTask::Retention, intervals.retention_check_ms),
                first_run_in(producer_check_ms, LogTask::ProducerExpiration, producer_check_ms),
                after_delay_and_interval(LogTask::Flush, intervals.flush_check_ms),
                after_delay_and_interval(
                    LogTask::Checkpoint(RECOVERY_POINT_CHECKPOINT),
                    intervals.recovery_point_checkpoint_ms,
                ),
                after_delay_and_interval(
                    LogTask::Checkpoint(LOG_START_OFFSET_CHECKPOINT),
                    intervals.log_start_offset_checkpoint_ms,
                ),
                first_run_in(tending_interval_ms(), LogTask::Journal, tending_interval_ms()),
                // This first run comes after one interval, or after the initial delay if that is shorter.
                first_run_in(
                    high_watermark_ms.min(delay_ms),
                    LogTask::Checkpoint(HIGH_WATERMARK_CHECKPOINT),
                    high_watermark_ms,
                ),
            ],
        }
    }

    /// Returns the tasks that are due, and schedules their next runs.
    fn take_due(&mut self, now_ms: MonotonicMs) -> Vec<LogTask> {
        let mut due = Vec::new();
        for scheduled in &mut self.tasks {
            if scheduled.next_ms <= now_ms {
                due.push(scheduled.task);
                scheduled.next_ms = now_ms.saturating_add(match scheduled.interval_ms {
                    ..=0 => SHORT_INTERVAL_MS,
                    interval_ms => interval_ms,
                });
            }
        }
        due
    }

    /// Brings the next check of flushes forward for this log, unless `log.flush.scheduler.interval.ms` is
    /// set.
    fn plan_flush_of(&mut self, log: &UnifiedLog) {
        let is_unset = |it: &&mut ScheduledTask| it.task == LogTask::Flush && it.interval_ms == i64::MAX;
        if let Some(flush) = self.tasks.iter_mut().find(is_unset) {
            let now_ms = log.files().monotonic_ms();
            let wait_ms = log.ms_until_flush_check(now_ms).max(SHORT_INTERVAL_MS);
            flush.next_ms = flush.next_ms.min(now_ms.saturating_add(wait_ms));
        }
    }

    fn next_ms(&self) -> MonotonicMs {
        let times = self.tasks.iter().map(|scheduled| scheduled.next_ms);
        times.min().unwrap_or(MonotonicMs::MAX)
    }
}

/// The body of a directory's thread. Its references are weak, so that dropping the manager unlocks the
/// directory.
struct DirWorker {
    manager: Weak<LogManager>,
    managed: Weak<ManagedDir>,
    dir: Arc<LogDir>,
    schedule: TaskSchedule,
}

impl Worker for DirWorker {
    /// Does what is due, and returns how long the thread may sleep. `None` ends the thread.
    fn turn(&mut self) -> Option<Duration> {
        if self.dir.deferred.is_stopping() {
            return None;
        }
        let (manager, managed) = (self.manager.upgrade()?, self.managed.upgrade()?);
        let next_deletion_ms = manager.run_due(&managed, &mut self.schedule);
        let due_ms = self
            .schedule
            .next_ms()
            .min(next_deletion_ms.unwrap_or(MonotonicMs::MAX));
        let sleep_ms = (due_ms - manager.context.clock.monotonic_ms()).clamp(1, SLEEP_MS_MAX);
        Some(Duration::from_millis(sleep_ms.unsigned_abs()))
    }

    fn wait(&mut self, timeout: Duration) -> bool {
        self.dir.deferred.wait(timeout)
    }
}

impl LogManager {
    /// Starts the threads; `shutdown` ends them.
    pub fn start_background(self: &Arc<Self>, intervals: BackgroundIntervals) -> io::Result<()> {
        self.logs.load().values().for_each(|log| log.announce_flush_ms());
        for dir in self.all_dirs() {
            let worker = DirWorker {
                manager: Arc::downgrade(self),
                managed: Arc::downgrade(&dir),
                dir: Arc::clone(&dir.dir),
                schedule: TaskSchedule::new(&intervals, self.context.clock.monotonic_ms()),
            };
            let thread = threads::spawn_worker("log-background", worker)?;
            self.background.lock().push(thread);
        }
        Ok(())
    }

    /// Does the queued work and the tasks that are due. Returns the time of the next removal of files.
    fn run_due(&self, dir: &ManagedDir, schedule: &mut TaskSchedule) -> Option<MonotonicMs> {
        maintain_logs(&dir.dir, |log| schedule.plan_flush_of(log));
        let clock = &self.context.clock;
        for task in schedule.take_due(clock.monotonic_ms()) {
            match task {
                LogTask::Retention => self.apply_retention_in(dir, || clock.expiry_ms()),
                LogTask::ProducerExpiration => self.expire_producers_in(dir, clock.expiry_ms()),
                LogTask::Flush => {
                    self.flush_in(dir, || clock.monotonic_ms(), |log| schedule.plan_flush_of(log))
                }
                LogTask::Journal => dir.dir.tend_journal(clock.monotonic_ms()),
                LogTask::Checkpoint(name) => {
                    // An error is dropped. The directory has already logged that it is full or offline.
                    _ = self.checkpoint_dir(dir, name);
                    self.store_known_damage(dir);
                }
            }
        }
        let next_deletion_ms = dir.dir.run_deletions(clock.monotonic_ms());
        self.store_deleted_topics(dir);
        self.measure_space(dir);
        next_deletion_ms
    }

    pub(super) fn logs_in(&self, dir: &Arc<LogDir>) -> impl Iterator<Item = Arc<UnifiedLog>> + use<> {
        let logs = self.logs.load();
        let here = logs.values().filter(|log| Arc::ptr_eq(log.log_dir(), dir));
        here.cloned().collect::<Vec<_>>().into_iter()
    }

    fn apply_retention_in(&self, dir: &ManagedDir, now_ms: impl Fn() -> i64 + Sync) {
        let logs = Vec::from_iter(self.logs_in(&dir.dir));
        side_by_side(&dir.dir, &logs, |log| self.apply_retention(log, now_ms()));
    }

    fn expire_producers_in(&self, dir: &ManagedDir, now_ms: i64) {
        for log in self.logs_in(&dir.dir) {
            log.remove_expired_producers(now_ms);
        }
    }

    /// Flushes the logs whose `flush.ms` has passed.
    fn flush_in(
        &self,
        dir: &ManagedDir,
        now_ms: impl Fn() -> MonotonicMs,
        mut plan_flush: impl FnMut(&UnifiedLog),
    ) {
        for log in self.logs_in(&dir.dir) {
            if log.is_flush_due(now_ms()) {
                warn_on_error(&log, "a flush", log.flush());
            }
            plan_flush(&log);
        }
    }

    fn apply_retention(&self, log: &UnifiedLog, now_ms: i64) {
        let start_before = log.log_start_offset();
        // The roll of an expired active segment needs a little space.
        let deleted = log.log_dir().with_reserve(|| log.delete_old_segments(now_ms));
        warn_on_error(
            log,
            "retention",
            deleted.and_then(|_| log.expire_up_to_high_watermark(now_ms)),
        );
        // During a cleaning the expired files stay, so only the checkpoint keeps a crash from serving them.
        if log.log_start_offset() > start_before.max(log.segments()[0].base_offset())
            && let Some(dir) = self.dirs.iter().find(|dir| dir.holds(log))
        {
            _ = self.checkpoint_dir(dir, LOG_START_OFFSET_CHECKPOINT);
        }
        // A segment is idle if nothing was appended to it since the previous retention check.
        let is_idle = log.active_segment().check_idle();
        if is_idle {
            log.release_preallocated_space();
        }
    }
}

/// Each of these takes steps of `run_due` in all directories.
#[cfg(any(test, feature = "testing"))]
impl LogManager {
    pub fn run_retention(&self, now_ms: i64) {
        for dir in self.all_dirs() {
            self.apply_retention_in(&dir, || now_ms);
            self.expire_producers_in(&dir, now_ms);
        }
    }

    #[cfg(test)]
    pub(crate) fn run_flush(&self, now_ms: MonotonicMs) {
        for dir in self.all_dirs() {
            self.flush_in(&dir, || now_ms, |_| {});
        }
    }

    #[cfg(test)]
    pub(crate) fn run_roll_flushes(&self) {
        for dir in self.all_dirs() {
            maintain_logs(&dir.dir, |_| {});
        }
    }

    /// Returns the time of the next removal of files.
    pub fn run_deletion(&self, now_ms: MonotonicMs) -> Option<MonotonicMs> {
        let dirs = self.all_dirs().into_iter();
        dirs.filter_map(|dir| dir.dir.run_deletions(now_ms)).min()
    }
}

/// Does the work that logs have queued in `deferred`, apart from the removal of files.
fn maintain_logs(dir: &LogDir, mut plan_flush: impl FnMut(&UnifiedLog)) {
    let logs = Vec::from_iter(dir.deferred.take_logs().iter().filter_map(Weak::upgrade));
    side_by_side(dir, &logs, |log| {
        warn_on_error(log, "a roll", log.roll_if_damaged());
        warn_on_error(log, "a flush", log.flush_rolled_segments());
        warn_on_error(log, "an index rebuild", log.rebuild_unusable_indexes());
        warn_on_error(log, "an index rebuild", log.rebuild_transaction_indexes());
        warn_on_error(log, "the inventory", log.update_inventory());
    });
    logs.iter().for_each(|log| plan_flush(log));
}

/// For work that syncs. A shutdown ends it early, because that syncs all logs together.
fn side_by_side(dir: &LogDir, logs: &[Arc<UnifiedLog>], work: impl Fn(&UnifiedLog) + Sync) {
    let _ = in_parallel(
        logs,
        SYNCING_THREADS_MAX.min(logs.len() / LOGS_A_THREAD_MIN),
        |log| {
            if !dir.deferred.is_stopping() {
                work(log);
            }
            Ok(())
        },
    );
}

/// Errors are expected once the directory is offline or the log is closed, and then get no warning.
fn warn_on_error(log: &UnifiedLog, task: &str, result: Result<(), LogError>) {
    if let Err(error) = result
        && log.log_dir().is_online()
        && !log.is_closed()
    {
        warn!("{}: {task} failed: {error}", log.topic_partition());
    }
}

#[cfg(test)]
#[path = "background_test.rs"]
mod background_test;
