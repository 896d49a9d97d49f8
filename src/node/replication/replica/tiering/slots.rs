//! Limits how many jobs of one kind work at a time. The limit can change while they work.

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

pub(super) struct Slots {
    free: Semaphore,
    counts: Mutex<SlotCounts>,
}

#[derive(Default)]
struct SlotCounts {
    wanted: usize,
    /// The free slots and the taken ones. After a lower limit, a surplus one goes when it is next taken.
    existing: usize,
}

impl Default for Slots {
    fn default() -> Self {
        Self {
            free: Semaphore::new(0),
            counts: Mutex::default(),
        }
    }
}

impl Slots {
    pub fn resize(&self, wanted: usize) {
        let mut counts = self.counts.lock();
        self.free.add_permits(wanted.saturating_sub(counts.existing));
        (counts.wanted, counts.existing) = (wanted, counts.existing.max(wanted));
    }

    pub async fn take(&self) -> Option<SemaphorePermit<'_>> {
        loop {
            let slot = self.free.acquire().await.ok()?;
            let mut counts = self.counts.lock();
            if counts.existing <= counts.wanted {
                return Some(slot);
            }
            counts.existing -= 1;
            slot.forget();
        }
    }
}

#[cfg(test)]
mod slots_test {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn lower_limit_holds_as_soon_as_enough_jobs_have_ended() {
        let slots = Slots::default();
        let take = || slots.take().now_or_never();
        slots.resize(2);
        let (first, second) = (take().unwrap(), take().unwrap());
        slots.resize(1);
        drop(first);
        assert!(take().is_none());
        drop(second);
        assert!(take().is_some());
    }
}
