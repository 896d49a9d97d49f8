//! Compaction: the threads that clean compacted logs, each one log at a time (Kafka's LogCleaner).
//!
//! `manager` picks the next log, and `pass` cleans it. `offset_map`, `transactions` and `filter` decide which
//! records stay. `unified_log/replace.rs` swaps the new segments in.
//!
//! No request waits for these threads. They share one throttle and one memory budget, and an idle thread
//! holds no buffer. The scrub starts its threads here too.

pub(super) mod filter;
pub(super) mod manager;
pub(super) mod offset_map;
pub(super) mod pass;
mod table_memory;
pub(super) mod throttle;
pub(super) mod transactions;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kavka_io::clock::MonotonicMs;
use parking_lot::{Condvar, Mutex};

use self::manager::LogCleanerManager;
use self::offset_map::OffsetMap;
use self::pass::{CleanError, CleanerPass, LogToClean, PassSettings, PassStats};
use self::throttle::IoThrottle;
use super::LogManager;
use kavka_concepts::TopicPartition;
use kavka_io::threads::{self, Thread, Worker};
use kavka_telemetry::{debug, info, warn};

/// How long the cleaning of a log directory pauses after it has found the disk full.
const NO_SPACE_BACKOFF_MS: i64 = 60_000;

/// With `log.cleaner.backoff.ms` at 0, an idle thread would spin.
const BACKOFF_MS_MIN: u64 = 10;

/// The smallest read, however small `log.cleaner.io.buffer.size` is.
const READ_BYTES_MIN: usize = 4 * 1024;

/// The node's `log.cleaner.*` settings.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LogCleanerConfig {
    pub threads: usize,
    /// Each thread gets an equal share of this and of `io_buffer_size`.
    pub dedupe_buffer_size: usize,
    /// How full the map of a thread may become (`log.cleaner.io.buffer.load.factor`).
    pub load_factor: f64,
    pub io_buffer_size: usize,
    pub io_max_bytes_per_second: f64,
    pub backoff_ms: u64,
}

impl Default for LogCleanerConfig {
    fn default() -> Self {
        Self {
            threads: 1,
            dedupe_buffer_size: 134_217_728,
            load_factor: 0.9,
            io_buffer_size: 524_288,
            io_max_bytes_per_second: f64::MAX,
            backoff_ms: 15_000,
        }
    }
}

impl LogCleanerConfig {
    fn pass_settings(&self) -> PassSettings {
        let threads = self.threads.max(1);
        // Kafka accepts any number. The map would then exceed its buffer, or take one key in each cleaning.
        let load_factor = match self.load_factor > 0.0 && self.load_factor <= 1.0 {
            true => self.load_factor,
            false => Self::default().load_factor,
        };
        PassSettings {
            keys_max: OffsetMap::capacity_of(self.dedupe_buffer_size / threads, load_factor).max(1),
            load_factor,
            // Kafka uses the other half for writing.
            read_bytes: (self.io_buffer_size / threads / 2).max(READ_BYTES_MIN),
        }
    }
}

/// The state that the cleaner's threads share.
#[derive(Debug, Default)]
pub(crate) struct Cleaner {
    pub manager: LogCleanerManager,
    threads: Mutex<Vec<Thread>>,
    is_stopping: Mutex<bool>,
    /// It is notified at the stop, and when `changes` rises.
    has_news: Condvar,
    /// Counts the changes of `settings`. It rises under the lock of `is_stopping`.
    changes: AtomicU64,
    last_stats: Mutex<PassStats>,
    /// This is `None` until the threads are started.
    settings: Mutex<Option<CleanerSettings>>,
    /// A change that has come before the threads were started. This is locked after `settings`.
    early_change: Mutex<Option<LogCleanerConfig>>,
    /// The monotonic time of the last regular check.
    checked_ms: Mutex<Option<MonotonicMs>>,
    /// The indexes of the cleaning threads that have not ended. This is locked after `settings`.
    live_indexes: Mutex<BTreeSet<usize>>,
}

#[derive(Debug, Clone)]
struct CleanerSettings {
    config: LogCleanerConfig,
    throttle: Arc<IoThrottle>,
}

impl CleanerSettings {
    fn new(config: LogCleanerConfig) -> Self {
        Self {
            config,
            throttle: Arc::new(IoThrottle::new(config.io_max_bytes_per_second)),
        }
    }
}

impl Cleaner {
    /// Sleeps for `duration`. Returns false as soon as the cleaner is stopped.
    pub fn wait(&self, duration: Duration) -> bool {
        self.wait_unless(duration, || false)
    }

    /// Like `wait`, but it also returns false as soon as `is_over` holds after a change of the settings.
    fn wait_unless(&self, duration: Duration, is_over: impl Fn() -> bool) -> bool {
        let mut is_stopping = self.is_stopping.lock();
        let goes_on = |is_stopping: &mut bool| !*is_stopping && !is_over();
        if !duration.is_zero() {
            self.has_news.wait_while_for(&mut is_stopping, goes_on, duration);
        }
        goes_on(&mut is_stopping)
    }

    fn announce_change(&self) {
        let _is_stopping = self.is_stopping.lock();
        self.changes.fetch_add(1, Ordering::AcqRel);
        self.has_news.notify_all();
    }

    /// True if the threads or their buffers are no longer those of `config`.
    fn is_resized(&self, config: &LogCleanerConfig) -> bool {
        let sizes = |it: &LogCleanerConfig| (it.threads, it.io_buffer_size, it.pass_settings().keys_max);
        self.settings
            .lock()
            .as_ref()
            .is_some_and(|now| sizes(&now.config) != sizes(config))
    }

    /// Returns the settings for the thread with this index. If that thread has to end, this removes it from
    /// `live_indexes` and returns `None`. Both happen under the lock of the settings, so a later rise of
    /// `log.cleaner.threads` either keeps the thread going, or finds its index free and starts a new one.
    fn settings_or_retire(&self, index: usize) -> Option<CleanerSettings> {
        let settings = self.settings.lock();
        if let Some(current) = &*settings
            && index < current.config.threads
        {
            return Some(current.clone());
        }
        self.live_indexes.lock().remove(&index);
        None
    }

    /// Starts a thread for which `stop` waits.
    pub fn spawn(&self, name: &str, worker: impl Worker) -> io::Result<()> {
        let thread = threads::spawn_worker(name, worker)?;
        self.threads.lock().push(thread);
        Ok(())
    }

    /// Aborts the running cleanings and waits for the threads.
    pub fn stop(&self) {
        *self.is_stopping.lock() = true;
        self.has_news.notify_all();
        for thread in std::mem::take(&mut *self.threads.lock()) {
            thread.join();
        }
    }
}

/// The body of a thread of the cleaner.
struct CleanerThread {
    manager: Weak<LogManager>,
    cleaner: Arc<Cleaner>,
    index: usize,
    /// The cleaner's `changes` at the last turn.
    seen_changes: u64,
    /// The monotonic time at which the present back-off began.
    idle_since_ms: Option<MonotonicMs>,
}

impl Worker for CleanerThread {
    /// Cleans at most one log.
    fn turn(&mut self) -> Option<Duration> {
        if *self.cleaner.is_stopping.lock() {
            return None;
        }
        let changes = self.cleaner.changes.load(Ordering::Acquire);
        let has_changed = std::mem::replace(&mut self.seen_changes, changes) != changes;
        let CleanerSettings { config, throttle } = self.cleaner.settings_or_retire(self.index)?;
        let (manager, backoff_ms) = (self.manager.upgrade()?, config.backoff_ms.max(BACKOFF_MS_MIN));
        let clock = &manager.context.clock;
        // A change only sets the length of the back-off anew, because that is the time to undo a typo.
        if has_changed && let Some(since_ms) = self.idle_since_ms {
            let left_ms = backoff_ms.saturating_sub((clock.monotonic_ms() - since_ms).unsigned_abs());
            return Some(Duration::from_millis(left_ms));
        }
        manager.confirm_compaction_if_due(backoff_ms);
        let is_resized = || self.cleaner.is_resized(&config);
        let can_go_on = manager.clean_filthiest(&config, &throttle, &is_resized) || is_resized();
        self.idle_since_ms = (!can_go_on).then(|| clock.monotonic_ms());
        Some(Duration::from_millis(if can_go_on { 0 } else { backoff_ms }))
    }

    fn wait(&mut self, timeout: Duration) -> bool {
        let has_changed = || self.cleaner.changes.load(Ordering::Acquire) != self.seen_changes;
        !self.cleaner.wait_unless(timeout, has_changed)
    }
}

impl LogManager {
    /// Starts `log.cleaner.threads` threads; `shutdown` ends them.
    pub fn start_cleaner(self: &Arc<Self>, config: LogCleanerConfig) -> io::Result<()> {
        let mut settings = self.cleaner.settings.lock();
        let config = self.cleaner.early_change.lock().take().unwrap_or(config);
        *settings = Some(CleanerSettings::new(config));
        drop(settings);
        self.start_cleaner_threads(0..config.threads)
    }

    /// Applies new settings at once. As in Kafka, a cleaning in progress begins anew if the threads or the
    /// buffers change. If the cleaner is not started yet, it will start with these settings.
    pub fn update_cleaner(self: &Arc<Self>, config: LogCleanerConfig) -> io::Result<()> {
        let old_threads = {
            let mut settings = self.cleaner.settings.lock();
            match &mut *settings {
                Some(settings) if settings.config != config => {
                    let old_threads = settings.config.threads;
                    // A cleaning in progress shares the throttle, and so follows the new rate.
                    settings.throttle.set_rate(config.io_max_bytes_per_second);
                    settings.config = config;
                    old_threads
                }
                Some(_) => return Ok(()),
                None => {
                    *self.cleaner.early_change.lock() = Some(config);
                    return Ok(());
                }
            }
        };
        self.cleaner.announce_change();
        // Threads beyond the new number end by themselves.
        self.start_cleaner_threads(old_threads..config.threads)
    }

    fn start_cleaner_threads(self: &Arc<Self>, indexes: Range<usize>) -> io::Result<()> {
        for index in indexes {
            let is_vacant = self.cleaner.live_indexes.lock().insert(index);
            if !is_vacant {
                // The number of threads was lowered and has risen again before the thread of this index could
                // end. That thread goes on.
                continue;
            }
            let thread = CleanerThread {
                manager: Arc::downgrade(self),
                cleaner: Arc::clone(&self.cleaner),
                index,
                seen_changes: 0,
                idle_since_ms: None,
            };
            if let Err(error) = self.cleaner.spawn(&format!("log-cleaner-{index}"), thread) {
                self.cleaner.live_indexes.lock().remove(&index);
                return Err(error);
            }
        }
        Ok(())
    }

    /// The cleaner's regular check. It comes at most once in a back-off, however often the threads look at
    /// the logs, because until then a mistyped policy can be undone.
    fn confirm_compaction_if_due(&self, backoff_ms: u64) {
        let mut checked_ms = self.cleaner.checked_ms.lock();
        let now_ms = self.context.clock.monotonic_ms();
        if checked_ms.is_none_or(|checked_ms| (now_ms - checked_ms).unsigned_abs() >= backoff_ms) {
            *checked_ms = Some(now_ms);
            self.logs.load().values().for_each(|log| log.confirm_compaction());
        }
    }

    /// Cleans all dirty logs on the calling thread, and returns the number of cleanings. Changed settings
    /// apply at once.
    #[cfg(any(test, feature = "testing"))]
    pub fn clean_all(&self, config: &LogCleanerConfig) -> usize {
        for log in self.logs.load().values().filter(|log| log.may_be_compacted()) {
            log.confirm_retention();
            log.confirm_compaction();
        }
        let throttle = IoThrottle::new(config.io_max_bytes_per_second);
        let mut count = 0;
        while self.clean_filthiest(config, &throttle, &|| false) {
            count += 1;
        }
        count
    }

    /// The partitions that are skipped because their cleaning failed.
    pub(crate) fn uncleanable_partitions(&self) -> Vec<TopicPartition> {
        self.cleaner.manager.uncleanable()
    }

    /// Bytes read and written by the last cleaning.
    pub(crate) fn last_cleaning(&self) -> (u64, u64) {
        let stats = *self.cleaner.last_stats.lock();
        (stats.bytes_read, stats.bytes_written)
    }

    /// Cleans the log that needs it most. Returns true if the next one can follow at once: this one is clean
    /// now, or will be skipped as uncleanable.
    fn clean_filthiest(
        &self,
        config: &LogCleanerConfig,
        throttle: &IoThrottle,
        must_end: &dyn Fn() -> bool,
    ) -> bool {
        let cleaner = &self.cleaner;
        if *cleaner.is_stopping.lock() {
            return false;
        }
        let logs = self.logs.load_full();
        let expiry_ms = self.context.clock.expiry_ms();
        let monotonic_ms = self.context.clock.monotonic_ms();
        let Some(target) = cleaner
            .manager
            .grab_filthiest(logs.values(), expiry_ms, monotonic_ms)
        else {
            // Nothing is dirty, so there is time to write the checkpoints. Errors are ignored, because a
            // directory logs by itself that it is full or offline.
            for managed in &self.dirs {
                let _ = managed.dir.flush_cleaner_checkpoint();
            }
            return false;
        };
        let cleaned_to = self.clean(&target, config, throttle, must_end);
        if let Err(error) = cleaner.manager.done(&target.log, cleaned_to) {
            warn!("{}: {error}", target.log.topic_partition());
        }
        cleaned_to.is_some() || cleaner.manager.is_uncleanable(target.log.topic_partition())
    }

    /// Returns the offset up to which the log is now clean, or `None` if the cleaning did not finish.
    fn clean(
        &self,
        target: &LogToClean,
        config: &LogCleanerConfig,
        throttle: &IoThrottle,
        must_end: &dyn Fn() -> bool,
    ) -> Option<i64> {
        let clock = &self.context.clock;
        // The throttle waits in short sleeps, and the cleaning is aborted once one of them returns false.
        // A move to another log directory pauses the partition.
        let sleep = |piece: Duration| {
            let is_paused = self.cleaner.manager.is_paused(target.log.topic_partition());
            !is_paused && !target.is_outdated() && !must_end() && self.cleaner.wait(piece)
        };
        let pace = |bytes: u64| throttle.pace(bytes, &**clock, sleep);
        let began_ms = clock.monotonic_ms();
        let mut pass = CleanerPass::new(target, config.pass_settings(), clock.expiry_ms(), &pace);
        let result = catch_unwind(AssertUnwindSafe(|| pass.run()));
        let topic_partition = target.log.topic_partition();
        match result {
            Ok(Ok(end_offset)) => {
                log_result(target, end_offset, &pass.stats, clock.monotonic_ms() - began_ms);
                *self.cleaner.last_stats.lock() = pass.stats;
                return Some(end_offset);
            }
            Ok(Err(CleanError::Aborted)) => {
                debug!("{topic_partition}: the cleaning was aborted")
            }
            Ok(Err(CleanError::NoSpace(error))) => {
                warn!("{topic_partition}: compaction pauses for a minute: {error}");
                let until_ms = clock.monotonic_ms().saturating_add(NO_SPACE_BACKOFF_MS);
                self.cleaner.manager.pause_dir_of(&target.log, until_ms);
            }
            Ok(Err(CleanError::Failed(error))) => {
                self.cleaner
                    .manager
                    .mark_uncleanable(&target.log, &error.to_string());
            }
            Err(_) => self.cleaner.manager.mark_uncleanable(&target.log, "it panicked"),
        }
        None
    }
}

fn log_result(target: &LogToClean, end_offset: i64, stats: &PassStats, took_ms: i64) {
    let filter = &stats.filter;
    info!(
        "{}: cleaned offsets {} to {end_offset}: {} of {} bytes and {} of {} records left, in {took_ms} ms",
        target.log.topic_partition(),
        target.first_dirty_offset,
        stats.bytes_written,
        stats.bytes_read,
        filter.messages_retained,
        filter.messages_read,
    );
    if filter.oversized_batches > 0 {
        warn!(
            "{}: {} batches stay as they are, because compressing them again would make them far larger. The \
             tombstones after them stay too",
            target.log.topic_partition(),
            filter.oversized_batches
        );
    }
    if filter.invalid_messages > 0 {
        warn!(
            "{}: {} records without a key were found and removed",
            target.log.topic_partition(),
            filter.invalid_messages
        );
    }
}

#[cfg(test)]
mod cleaner_test;
#[cfg(test)]
mod model_test;
#[cfg(test)]
mod settings_test;
