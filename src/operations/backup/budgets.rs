//! Bounds what one process asks of the store at once. Whoever asks first is served first, so no topic
//! starves.
//!
//! A future that is not polled keeps its share. So a stream of reads must be finished or dropped before its
//! consumer reads anything else.

use tokio::sync::{Semaphore, SemaphorePermit};

/// At 50 ms each, these are about as many reads in a second as S3 takes for one prefix.
pub(crate) const REQUESTS_AT_ONCE: usize = 256;
/// Records are in memory up to three times on their way from an object into a request.
const RECORD_BYTES: usize = 40 << 20;
/// More uploads at once would share a slow link until all of them time out.
const UPLOAD_BYTES: usize = 16 << 20;
/// A large object has more time, and a fast link needs several of them at once. So it counts only this much.
pub(super) const UPLOAD_SHARE_MAX: usize = UPLOAD_BYTES / 8;

pub(super) type Share<'a> = Option<SemaphorePermit<'a>>;

pub(super) struct Budget {
    free: Semaphore,
    total: usize,
}

pub struct Budgets {
    pub(super) requests: Budget,
    pub(super) record_bytes: Budget,
    pub(super) upload_bytes: Budget,
}

impl Budget {
    pub fn new(total: usize) -> Self {
        Self {
            free: Semaphore::new(total),
            total,
        }
    }

    /// Whoever needs more than the whole budget gets all of it.
    pub async fn take(&self, amount: usize) -> Share<'_> {
        self.free.acquire_many(amount.min(self.total) as u32).await.ok()
    }
}

impl Default for Budgets {
    fn default() -> Self {
        Self::within(None)
    }
}

impl Budgets {
    /// Each request has a socket, and some systems give a process only 256 `descriptors`.
    pub(super) fn within(descriptors: Option<u64>) -> Self {
        let requests = descriptors
            .map_or(u64::MAX, |all| all / 2)
            .clamp(1, REQUESTS_AT_ONCE as u64);
        Self {
            requests: Budget::new(requests as usize),
            record_bytes: Budget::new(RECORD_BYTES),
            upload_bytes: Budget::new(UPLOAD_BYTES),
        }
    }
}
