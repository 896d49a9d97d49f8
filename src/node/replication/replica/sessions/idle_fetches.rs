//! Lets the requests of a follower's session count as fetches of the partitions that they do not read. Pure.
//!
//! Each request of a session asks for all its partitions, at the offsets that were last named. While the
//! follower has every record of a partition, reading it would only note the time, which keeps the follower in
//! the ISR. So the session notes that time once, and an idle partition looks it up when it needs it.
//!
//! A request must not count for a partition that it names or forgets, or that has changed since it became
//! idle. Nor may it count if it comes from another broker or broker epoch. So the session drops the
//! partition's guard before it notes such a request's time. With requests at the times 10 and 20 and an
//! append between them, the last one that counts is that at 10.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use kavka_io::clock::{AtomicMonotonicMs, MonotonicMs};

const NOT_ENDED: MonotonicMs = MonotonicMs::MAX;

/// When the newest request of a session arrived, on the monotonic clock.
#[derive(Debug)]
pub(crate) struct LastRequestTime(AtomicMonotonicMs);

impl Default for LastRequestTime {
    fn default() -> Self {
        Self(AtomicMonotonicMs::new(MonotonicMs::MIN))
    }
}

impl LastRequestTime {
    pub fn advance(&self, now_ms: MonotonicMs) {
        self.0.fetch_max(now_ms, Ordering::AcqRel);
    }

    fn ms(&self) -> MonotonicMs {
        self.0.load(Ordering::Acquire)
    }
}

/// The requests that a session has got while one of its partitions was idle.
#[derive(Debug)]
pub(crate) struct IdleFetches {
    session: Arc<LastRequestTime>,
    ended_ms: AtomicMonotonicMs,
}

impl IdleFetches {
    /// The session's requests count until the guard is dropped.
    pub fn begin(session: &Arc<LastRequestTime>) -> (Arc<Self>, IdleFetchesGuard) {
        let fetches = Arc::new(Self {
            session: session.clone(),
            ended_ms: AtomicMonotonicMs::new(NOT_ENDED),
        });
        (fetches.clone(), IdleFetchesGuard(fetches))
    }

    /// The time of the last request that counts.
    pub fn last_ms(&self) -> MonotonicMs {
        // Whoever sees the time of a later request must also see the end, so the time is loaded first.
        let session_ms = self.session.ms();
        session_ms.min(self.ended_ms.load(Ordering::Acquire))
    }

    pub fn has_ended(&self) -> bool {
        self.ended_ms.load(Ordering::Acquire) != NOT_ENDED
    }
}

#[derive(Debug)]
pub(crate) struct IdleFetchesGuard(Arc<IdleFetches>);

impl Drop for IdleFetchesGuard {
    fn drop(&mut self) {
        self.0.ended_ms.store(self.0.session.ms(), Ordering::Release);
    }
}
