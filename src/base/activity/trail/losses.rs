//! Counts the events that were not written, and keeps a warning standing for `kavka status`.

use std::sync::Arc;

use parking_lot::Mutex;

use kavka_io::clock::{Clock, MonotonicMs};
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::warn;

const WARNING_INTERVAL_MS: i64 = 60_000;
/// The warning stands for this long after it was last logged.
const NOTICE_MS: i64 = 3_600_000;

pub(super) struct Losses {
    clock: Arc<dyn Clock>,
    cause: Cause,
    state: Mutex<LossCount>,
}

#[derive(Default)]
struct LossCount {
    events: u64,
    unlogged_reason: Option<String>,
    logged_ms: MonotonicMs,
}

impl Losses {
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            clock,
            cause: Cause::new(),
            state: Mutex::default(),
        })
    }

    pub fn count(&self) -> u64 {
        self.state.lock().events
    }

    /// `reason` follows the word "because".
    pub fn add(&self, events: u64, reason: String) {
        let mut state = self.state.lock();
        state.events += events;
        state.unlogged_reason = Some(reason);
        drop(state);
        self.update_warning();
    }

    pub fn update_warning(&self) {
        let (mut state, now_ms) = (self.state.lock(), self.clock.monotonic_ms());
        let silence_ms = now_ms - state.logged_ms;
        if self.cause.stands() && silence_ms < WARNING_INTERVAL_MS {
            return;
        }
        if let Some(reason) = state.unlogged_reason.take() {
            state.logged_ms = now_ms;
            let count = state.events;
            self.cause.log(|| {
                warn!("The audit trail has lost events, at least {count} since the start, because {reason}.");
            });
        } else if silence_ms >= NOTICE_MS {
            self.cause.end();
        }
    }
}
