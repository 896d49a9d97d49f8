//! Tells whether a group keeps starting anew, as when its only consumer crashes and is restarted. Pure.

use std::collections::{BTreeSet, VecDeque};

use kavka_protocol::StrBytes;

/// The longest time from one start to the next. Kubernetes waits up to five minutes before a restart.
pub(super) const ROUND_MS_MAX: i64 = 600_000;
const STARTS_MIN: usize = 3;
/// A restart may be this much later than the one before suggests.
const DELAY_MS_MAX: i64 = 30_000;

/// A series of starts. A start is a rebalance that gives members to an empty group.
#[derive(Debug, Default)]
pub(in crate::group) struct Restarts {
    pub first_ms: i64,
    /// The last `STARTS_MIN` starts, the oldest first.
    latest_ms: VecDeque<i64>,
    /// What the last members subscribed to, of the topics with offsets. An empty group does not know that.
    pub topics: BTreeSet<StrBytes>,
}

impl Restarts {
    pub(super) fn note_start(&mut self, now_ms: i64) {
        let last_ms = self.latest_ms.back();
        if last_ms.is_none_or(|last_ms| !(0..ROUND_MS_MAX).contains(&(now_ms - last_ms))) {
            *self = Self {
                first_ms: now_ms,
                ..Self::default()
            };
        } else if self.latest_ms.len() == STARTS_MIN {
            self.latest_ms.pop_front();
        }
        self.latest_ms.push_back(now_ms);
    }

    /// The time since which two whole runs have ended. It is `None` once the next start is overdue, even for
    /// a back-off that doubles.
    pub fn retried_since_ms(&self, now_ms: i64) -> Option<i64> {
        let last_ms = *self.latest_ms.get(STARTS_MIN - 1)?;
        let round_ms = last_ms - self.latest_ms[STARTS_MIN - 2];
        (now_ms - last_ms < ROUND_MS_MAX.min(2 * round_ms + DELAY_MS_MAX)).then_some(self.latest_ms[0])
    }
}
