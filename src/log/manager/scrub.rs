//! The threads of the scrub, one for each log directory. The scrub reads closed segments again to find damage
//! early, and `unified_log/scrub.rs` does the checking.
//!
//! Together they stay below `kavka.log.scrub.io.max.bytes.per.second`, and they read each closed segment once
//! in `kavka.log.scrub.interval.ms`.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::cleaner::Cleaner;
use crate::cleaner::throttle::{IoThrottle, Pace};
use crate::dirs::LogDir;
use crate::{LogManager, ScrubStats, UnifiedLog};
use kavka_io::threads::Worker;
use kavka_telemetry::info;

/// An idle thread looks for due segments at least this often.
const PAUSE_MS_MAX: u64 = 600_000;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LogScrubConfig {
    /// `kavka.log.scrub.io.max.bytes.per.second`
    pub bytes_per_second: f64,
    /// `kavka.log.scrub.interval.ms`
    pub interval_ms: i64,
    /// `log.initial.task.delay.ms`
    pub initial_delay_ms: u64,
}

struct ScrubThread {
    manager: Weak<LogManager>,
    cleaner: Arc<Cleaner>,
    dir: Arc<LogDir>,
    throttle: Arc<IoThrottle>,
    interval_ms: i64,
    first_pause: Option<Duration>,
}

impl Worker for ScrubThread {
    fn turn(&mut self) -> Option<Duration> {
        let is_stopping = !self.cleaner.wait(Duration::ZERO);
        if is_stopping {
            return None;
        }
        if let Some(pause) = self.first_pause.take() {
            return Some(pause);
        }
        let manager = self.manager.upgrade()?;
        let (cleaner, clock) = (&self.cleaner, &manager.context.clock);
        // This sleeps as long as the throttle asks, and returns false once the cleaner is stopped.
        let pace = |bytes| cleaner.wait(self.throttle.charge(bytes, clock.monotonic_ms()));
        let stats = scrub_logs(manager.logs_in(&self.dir), self.interval_ms, &pace);
        if stats.segments > 0 {
            info!(
                stats.segments,
                stats.bytes, stats.damaged, "the scrub finished a round"
            );
        }
        Some(Duration::from_millis(
            self.interval_ms.unsigned_abs().clamp(1, PAUSE_MS_MAX),
        ))
    }

    fn wait(&mut self, timeout: Duration) -> bool {
        !self.cleaner.wait(timeout)
    }
}

impl LogManager {
    /// Starts the threads. They stop with the cleaner's, at `shutdown`.
    pub fn start_scrub(self: &Arc<Self>, config: LogScrubConfig) -> io::Result<()> {
        let throttle = Arc::new(IoThrottle::new(config.bytes_per_second));
        for dir in &self.dirs {
            let thread = ScrubThread {
                manager: Arc::downgrade(self),
                cleaner: Arc::clone(&self.cleaner),
                dir: Arc::clone(&dir.dir),
                throttle: Arc::clone(&throttle),
                interval_ms: config.interval_ms,
                first_pause: Some(Duration::from_millis(config.initial_delay_ms)),
            };
            self.cleaner.spawn("log-scrub", thread)?;
        }
        Ok(())
    }

    /// Runs one round over all directories on the calling thread. `pace` gets the number of bytes just read.
    /// It may sleep, and returns false to stop the round.
    pub fn scrub(&self, interval_ms: i64, pace: &dyn Fn(u64) -> bool) -> ScrubStats {
        scrub_logs(self.all_logs().into_iter(), interval_ms, pace)
    }

    /// The number of damaged ranges in all logs.
    pub fn damaged_range_count(&self) -> usize {
        self.all_logs().iter().map(|log| log.damaged_ranges().len()).sum()
    }
}

fn scrub_logs(logs: impl Iterator<Item = Arc<UnifiedLog>>, interval_ms: i64, pace: Pace<'_>) -> ScrubStats {
    let mut stats = ScrubStats::default();
    for log in logs.filter(|log| !log.is_closed() && log.log_dir().is_online()) {
        let may_go_on = log.scrub(interval_ms, pace, &mut stats);
        if !may_go_on {
            break;
        }
    }
    stats
}

#[cfg(test)]
#[path = "scrub_test.rs"]
mod scrub_test;
