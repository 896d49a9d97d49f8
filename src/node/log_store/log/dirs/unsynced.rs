//! Tracks whether a directory has entries that are not durable yet.
//!
//! Invariant: `sync` returns only when all earlier changes are durable, even if another thread syncs them.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Unsynced {
    changes: AtomicU64,
    /// The number of changes that are durable.
    synced: AtomicU64,
    syncing: Mutex<()>,
}

impl Unsynced {
    pub fn mark(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    pub fn is_marked(&self) -> bool {
        self.synced.load(Ordering::Acquire) < self.changes.load(Ordering::Acquire)
    }

    /// Calls `sync` if there are unsynced changes. A change that is marked meanwhile needs another call.
    pub fn sync<E>(&self, sync: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        if !self.is_marked() {
            return Ok(());
        }
        let _one_at_a_time = self.syncing.lock();
        if !self.is_marked() {
            return Ok(());
        }
        let changes = self.changes.load(Ordering::Acquire);
        sync()?;
        self.synced.fetch_max(changes, Ordering::AcqRel);
        Ok(())
    }
}

#[cfg(test)]
#[path = "unsynced_test.rs"]
mod unsynced_test;
