//! Decides which log is cleaned next, and records how far each one is clean (Kafka's LogCleanerManager).
//!
//! A log whose cleaning failed is skipped as uncleanable until it is truncated or deleted, or the node
//! restarts.
//!
//! One look at all logs yields a queue of the dirty ones, so that a round over many logs does not examine all
//! of them for each cleaning.
//!
//! Invariants: one thread at a time cleans a log. A cleaning stops before the last stable offset, the active
//! segment, and any segment younger than `min.compaction.lag.ms`.
//!
//! Retention goes on during a cleaning, but deletes the files only when the cleaning has ended. It deletes
//! them earlier if the disk is full, if all segments of the cleaning have expired, or if the retention is
//! changed. After a start or such a change, a log with expired segments is not cleaned before the next check
//! of retention has deleted them.

use std::collections::{HashMap, HashSet};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Weak};

use kavka_io::clock::MonotonicMs;
use parking_lot::{Condvar, Mutex};

use super::pass::LogToClean;
use crate::error::unless_disk_full;
use crate::segment::floor_segment;
use crate::{LogError, UnifiedLog};
use kavka_concepts::TopicPartition;
use kavka_telemetry::warn;

/// The cleaner rolls no younger segment, unless `max.compaction.lag.ms` is shorter. Otherwise a producer with
/// old timestamps would have its whole log cleaned again and again.
const ROLL_INTERVAL_MS: i64 = 60_000;

/// An older queue is dropped, so that a log that fills quickly does not wait for a long round to end.
const QUEUE_AGE_MS_MAX: i64 = 15_000;

#[derive(Debug, Default)]
struct CleaningState {
    /// The logs that needed a cleaning at `queued_ms`, the next one last.
    queue: Vec<Weak<UnifiedLog>>,
    queued_ms: MonotonicMs,
    /// When each log of the queue was first queued after its last cleaning.
    waiting_since: HashMap<TopicPartition, MonotonicMs>,
    /// Every second queue begins with the log that has waited longest, so that busy logs starve no other.
    begins_with_oldest: bool,
    /// The logs that are being cleaned. The value, here and in `uncleanable`, is how often the log had been
    /// truncated when it was entered, so that a later truncation shows.
    in_progress: HashMap<TopicPartition, u64>,
    uncleanable: HashMap<TopicPartition, u64>,
    /// Logs that are being moved to another log directory.
    paused: HashSet<TopicPartition>,
    /// The log directories that a cleaning has found full, each with the end of its pause.
    paused_dirs: HashMap<Arc<Path>, MonotonicMs>,
    max_dirty_percent: i32,
    last_run_ms: Option<MonotonicMs>,
}

impl CleaningState {
    /// The most urgent of the `dirty` logs comes first.
    fn set_queue(&mut self, dirty: &mut [LogToClean], now_ms: MonotonicMs) {
        let before = std::mem::take(&mut self.waiting_since);
        let since = |it: &LogToClean| before.get(it.log.topic_partition()).copied().unwrap_or(now_ms);
        self.begins_with_oldest = !self.begins_with_oldest;
        if self.begins_with_oldest
            && let Some(oldest) = (0..dirty.len()).min_by_key(|index| since(&dirty[*index]))
        {
            dirty[..=oldest].rotate_right(1);
        }
        self.waiting_since = dirty
            .iter()
            .map(|it| (it.log.topic_partition().clone(), since(it)))
            .collect();
        self.queue = dirty.iter().rev().map(|it| Arc::downgrade(&it.log)).collect();
        self.queued_ms = now_ms;
    }

    /// A truncation may have removed the damage that made the log's cleaning fail.
    fn forget_failure_if_truncated(&mut self, log: &UnifiedLog) {
        let partition = log.topic_partition();
        if self.uncleanable.get(partition) != Some(&log.truncations()) {
            self.uncleanable.remove(partition);
        }
    }

    /// True if a cleaning of the log may begin.
    fn is_available(&self, log: &UnifiedLog) -> bool {
        let partition = log.topic_partition();
        !(self.in_progress.contains_key(partition)
            || self.uncleanable.contains_key(partition)
            || self.paused.contains(partition)
            || self.paused_dirs.contains_key(log.parent_path()))
    }
}

#[derive(Debug, Default)]
pub(crate) struct LogCleanerManager {
    state: Mutex<CleaningState>,
    cleaning_ended: Condvar,
}

impl LogCleanerManager {
    /// Picks a log that exceeds `max.compaction.lag.ms` or else `min.cleanable.dirty.ratio`, as a rule the
    /// one with the largest share of dirty bytes. The caller cleans it and then calls `done`.
    pub fn grab_filthiest<'a>(
        &self,
        logs: impl Iterator<Item = &'a Arc<UnifiedLog>>,
        now_ms: i64,
        monotonic_ms: MonotonicMs,
    ) -> Option<LogToClean> {
        let mut state = self.state.lock();
        state.last_run_ms = Some(monotonic_ms);
        state.paused_dirs.retain(|_, until_ms| monotonic_ms < *until_ms);
        drop(state);
        if let Some(target) = self.grab_queued(now_ms, monotonic_ms) {
            return Some(target);
        }
        self.fill_queue(logs, now_ms, monotonic_ms);
        self.grab_queued(now_ms, monotonic_ms)
    }

    fn fill_queue<'a>(
        &self,
        logs: impl Iterator<Item = &'a Arc<UnifiedLog>>,
        now_ms: i64,
        monotonic_ms: MonotonicMs,
    ) {
        let (mut dirty, mut max_ratio) = (Vec::new(), 0.0);
        for log in logs {
            let Some(candidate) = self.prepare_candidate(log, now_ms) else {
                continue;
            };
            max_ratio = candidate.cleanable_ratio().max(max_ratio);
            if candidate.is_wanted() {
                dirty.push(candidate);
            }
        }
        dirty.sort_by(|one, other| {
            let by_deadline = other.needs_compaction_now.cmp(&one.needs_compaction_now);
            by_deadline.then(other.cleanable_ratio().total_cmp(&one.cleanable_ratio()))
        });
        let mut state = self.state.lock();
        state.max_dirty_percent = (100.0 * max_ratio) as i32;
        state.set_queue(&mut dirty, monotonic_ms);
    }

    /// Returns `None` if the queue is empty or too old.
    fn pop_queue(&self, now_ms: MonotonicMs) -> Option<Weak<UnifiedLog>> {
        let mut state = self.state.lock();
        if now_ms - state.queued_ms > QUEUE_AGE_MS_MAX {
            return None;
        }
        state.queue.pop()
    }

    /// A queued log is examined again, because anything may have happened to it since.
    fn grab_queued(&self, now_ms: i64, monotonic_ms: MonotonicMs) -> Option<LogToClean> {
        loop {
            let Some(log) = self.pop_queue(monotonic_ms)?.upgrade() else {
                continue;
            };
            let candidate = self.prepare_candidate(&log, now_ms);
            let Some(target) = candidate.filter(LogToClean::is_wanted) else {
                continue;
            };
            let mut state = self.state.lock();
            state.forget_failure_if_truncated(&target.log);
            // Another thread may have taken the log meanwhile.
            if state.is_available(&target.log) {
                let partition = target.log.topic_partition().clone();
                target.log.set_cleaning_end(target.first_uncleanable_offset);
                state.waiting_since.remove(&partition);
                state.in_progress.insert(partition, target.truncations);
                return Some(target);
            }
        }
    }

    /// Applies retention to a log that may be cleaned, and examines it. Returns `None` for any other log, if
    /// there are no bytes to clean, if a change waits for the regular check, or after an error.
    fn prepare_candidate(&self, log: &Arc<UnifiedLog>, now_ms: i64) -> Option<LogToClean> {
        if !log.may_be_compacted() || !log.log_dir().is_online() || log.is_closed() {
            return None;
        }
        let mut state = self.state.lock();
        state.forget_failure_if_truncated(log);
        if !state.is_available(log) {
            return None;
        }
        drop(state);
        match prepare(log, now_ms) {
            Ok(candidate) => candidate.filter(|it| it.cleanable_bytes > 0 && log.is_compaction_confirmed()),
            Err(error) => {
                self.on_failure(log, &error);
                None
            }
        }
    }

    /// The largest share of dirty bytes in percent at the last look at all logs, and the last pick's time.
    pub fn last_run(&self) -> (i32, Option<MonotonicMs>) {
        let state = self.state.lock();
        (state.max_dirty_percent, state.last_run_ms)
    }

    /// Ends a cleaning. `cleaned_to` is `None` if it did not finish.
    pub fn done(&self, log: &UnifiedLog, cleaned_to: Option<i64>) -> Result<(), LogError> {
        let truncations = self.state.lock().in_progress.get(log.topic_partition()).copied();
        let truncations = truncations.unwrap_or(log.truncations());
        let result = match cleaned_to {
            Some(offset) => checkpoint_cleaned(log, offset, truncations),
            None => Ok(()),
        };
        log.set_cleaning_end(0);
        self.state.lock().in_progress.remove(log.topic_partition());
        self.cleaning_ended.notify_all();
        result
    }

    /// Prevents cleanings until `resume`. A running one polls `is_paused` and aborts, and this call waits for
    /// that.
    pub fn pause(&self, topic_partition: &TopicPartition) {
        let mut state = self.state.lock();
        state.paused.insert(topic_partition.clone());
        while state.in_progress.contains_key(topic_partition) {
            self.cleaning_ended.wait(&mut state);
        }
    }

    pub fn pause_dir_of(&self, log: &UnifiedLog, until_ms: MonotonicMs) {
        self.state.lock().paused_dirs.insert(log.parent_dir(), until_ms);
    }

    pub fn is_paused(&self, topic_partition: &TopicPartition) -> bool {
        self.state.lock().paused.contains(topic_partition)
    }

    pub fn resume(&self, topic_partition: &TopicPartition) {
        self.state.lock().paused.remove(topic_partition);
    }

    /// A full disk or a closed log is no sign of damage, so neither makes the log uncleanable.
    fn on_failure(&self, log: &UnifiedLog, error: &LogError) {
        if !matches!(error, LogError::NoSpace { .. } | LogError::Closed { .. }) {
            self.mark_uncleanable(log, &error.to_string());
        }
    }

    /// Does nothing for a log that is offline or deleted, because a new log may take its name.
    pub fn mark_uncleanable(&self, log: &UnifiedLog, reason: &str) {
        let (partition, mut state) = (log.topic_partition(), self.state.lock());
        if log.log_dir().is_online() && !log.is_closed() {
            state.uncleanable.insert(partition.clone(), log.truncations());
            warn!("{partition} is no longer compacted, because its cleaning failed: {reason}");
        }
    }

    pub fn uncleanable(&self) -> Vec<TopicPartition> {
        self.state.lock().uncleanable.keys().cloned().collect()
    }

    pub fn is_uncleanable(&self, topic_partition: &TopicPartition) -> bool {
        self.state.lock().uncleanable.contains_key(topic_partition)
    }

    /// Forgets a deleted partition.
    pub fn forget(&self, topic_partition: &TopicPartition) {
        let mut state = self.state.lock();
        state.uncleanable.remove(topic_partition);
        state.paused.remove(topic_partition);
    }
}

/// Records that the log is clean up to `offset`, unless the log was deleted, or truncated since its count was
/// `truncations`. A deletion or truncation changes the log first and the checkpoint afterwards. So the check
/// here, which runs under the checkpoint's lock, cannot miss one that has already changed the checkpoint.
pub(crate) fn checkpoint_cleaned(log: &UnifiedLog, offset: i64, truncations: u64) -> Result<(), LogError> {
    let dir = log.log_dir();
    dir.change_cleaned_to(log.topic_partition(), |_| {
        let is_unchanged = !log.is_closed() && log.truncations() == truncations;
        is_unchanged.then_some(offset)
    })?;
    // A cleaning that has reached beyond the first segment can leave a gap between two segments. After
    // a restart, only the checkpoint's file shows that such a gap is no loss, so the file is written at once.
    let may_leave_gap = log
        .segments()
        .get(1)
        .is_some_and(|second| second.base_offset() < offset);
    if may_leave_gap {
        dir.write_cleaner_checkpoint()?;
    }
    Ok(())
}

/// The checkpointed offset if it lies within the log, and otherwise the log start offset.
pub(crate) fn first_dirty_offset_of(log: &UnifiedLog) -> Result<i64, LogError> {
    let offsets = log.log_start_offset()..=log.log_end_offset();
    let checkpointed = log.log_dir().cleaned_to(log.topic_partition())?;
    Ok(checkpointed
        .filter(|offset| offsets.contains(offset))
        .unwrap_or(*offsets.start()))
}

/// Applies retention to a log, examines it, and corrects a checkpoint that lies outside of it. Kafka's
/// cleaner also applies retention in each round: segments below the log start would otherwise count as clean
/// bytes.
fn prepare(log: &Arc<UnifiedLog>, now_ms: i64) -> Result<Option<LogToClean>, LogError> {
    // Expired segments that are merged with younger ones would stay readable for as long as those.
    let must_wait = log.awaits_retention(now_ms)?;
    let checkpointed = log.log_dir().cleaned_to(log.topic_partition())?;
    log.delete_expired(log.retention(), now_ms)?;
    roll_if_overdue(log, now_ms)?;
    let target = examine_for_cleaning(log, now_ms)?;
    if checkpointed.is_some_and(|offset| offset != target.first_dirty_offset) {
        checkpoint_cleaned(log, target.first_dirty_offset, target.truncations)?;
    }
    Ok((!must_wait).then_some(target))
}

/// The timestamps that are older than `max.compaction.lag.ms`. The range begins at 1, because a lower value
/// means that a batch has no timestamp.
fn overdue_timestamps(max_lag_ms: i64, now_ms: i64) -> Range<i64> {
    1..now_ms.saturating_sub(max_lag_ms)
}

/// Closes an active segment whose first batch is overdue, because no append may come to do that.
fn roll_if_overdue(log: &UnifiedLog, now_ms: i64) -> Result<(), LogError> {
    let (active, lag_ms) = (
        log.active_segment(),
        log.setting(|config| config.max_compaction_lag_ms),
    );
    let overdue = overdue_timestamps(lag_ms, now_ms);
    if overdue.is_empty() || log.files().monotonic_ms() - active.created_ms() < lag_ms.min(ROLL_INTERVAL_MS) {
        return Ok(());
    }
    let first = active.first_batch_timestamp();
    let first = first.map_err(|error| log.read_error(&active, error.into()))?;
    if first.is_some_and(|timestamp| overdue.contains(&timestamp)) {
        unless_disk_full(log.roll())?;
    }
    Ok(())
}

/// Works out which part of the log a cleaning would cover now. It changes nothing.
pub(crate) fn examine_for_cleaning(log: &Arc<UnifiedLog>, now_ms: i64) -> Result<LogToClean, LogError> {
    let (truncations, segments) = log.settled_segments();
    let (config, first_dirty_offset) = (log.config(), first_dirty_offset_of(log)?);
    let index_of = |offset| floor_segment(&segments, offset).unwrap_or(0);
    // Segments are cleaned whole, so these are indexes of segments.
    let first_dirty = index_of(first_dirty_offset);
    let mut first_uncleanable = index_of(log.last_stable_offset()).max(first_dirty);
    let min_lag_ms = config.min_compaction_lag_ms;
    let overdue = overdue_timestamps(config.max_compaction_lag_ms, now_ms);
    let mut needs_compaction_now = false;
    let without_active = &segments[..segments.len() - 1];
    for (index, segment) in without_active.iter().enumerate().skip(first_dirty) {
        let failed = |error: io::Error| log.read_error(segment, error.into());
        let is_young =
            min_lag_ms > 0 && segment.newest_record_ms(min_lag_ms).map_err(failed)? > now_ms - min_lag_ms;
        if is_young {
            first_uncleanable = first_uncleanable.min(index);
        }
        if !overdue.is_empty() {
            let first = segment.first_batch_timestamp().map_err(failed)?;
            needs_compaction_now |= first.is_some_and(|timestamp| overdue.contains(&timestamp));
        }
    }
    let clean_count = segments.partition_point(|segment| segment.base_offset() < first_dirty_offset);
    let size_of = |range: Range<usize>| segments[range].iter().map(|segment| segment.size()).sum();
    Ok(LogToClean {
        clean_bytes: size_of(0..clean_count),
        cleanable_bytes: size_of(first_dirty..first_uncleanable),
        first_uncleanable_offset: segments[first_uncleanable].base_offset(),
        needs_compaction_now,
        log: Arc::clone(log),
        config,
        segments,
        truncations,
        first_dirty_offset,
    })
}

#[cfg(test)]
#[path = "manager_test.rs"]
mod manager_test;
