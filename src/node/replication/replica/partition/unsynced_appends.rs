//! The appends of a leader that `flush.messages` has yet to sync. No consumer may see their records, even if
//! all followers have them. The number of these appends is bounded by the number of threads that sync.
//!
//! `role` is the partition's lock that appends share, and that a change of leadership takes exclusively. A
//! write and its sync can run on different threads, so `role` is free in between. Whoever takes `role`
//! exclusively must therefore sync first. Otherwise a former leader could report unsynced records as
//! replicated, or a position from before a truncation could become the high watermark.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLockWriteGuard};

use super::Partition;
use kavka_log::{LogError, LogOffsetMetadata, UnifiedLog};

/// Without a move, each append holds the lock `mirror` for far less than this.
const MIRROR_PATIENCE: Duration = Duration::from_millis(1);

/// Tells one append from the others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct AppendNumber(u64);

#[derive(Default)]
struct Appends {
    next_number: u64,
    /// For each append, the end of the log before it.
    log_ends: Vec<(AppendNumber, LogOffsetMetadata)>,
}

#[derive(Default)]
pub(super) struct UnsyncedAppends(Mutex<Appends>);

impl UnsyncedAppends {
    /// This must come before the append, so that whoever sees its records finds it here.
    pub(super) fn add(&self, log_end: LogOffsetMetadata) -> AppendNumber {
        let mut appends = self.0.lock();
        let number = AppendNumber(appends.next_number);
        appends.next_number += 1;
        appends.log_ends.push((number, log_end));
        number
    }

    pub(super) fn remove(&self, number: AppendNumber) {
        self.0.lock().log_ends.retain(|(other, _)| *other != number);
    }

    /// The part of the log up to `log_end` that no append holds back.
    pub(super) fn limit(&self, log_end: LogOffsetMetadata) -> LogOffsetMetadata {
        let mut lowest = log_end;
        for (_, end) in &self.0.lock().log_ends {
            if end.message_offset < lowest.message_offset {
                lowest = *end;
            }
        }
        lowest
    }
}

/// An append that is written but not synced. It holds the high watermark back until it is passed to
/// [`Partition::sync`]. If that never happens, as after a panic, the next `lock_role` ends the hold.
#[must_use]
pub(crate) struct DueSync {
    pub(super) log: Arc<UnifiedLog>,
    pub(super) number: AppendNumber,
}

impl Partition {
    /// The second half of an append, which waits for the disk.
    pub(crate) fn sync(&self, due: DueSync) -> Result<(), LogError> {
        let _role = self.role.read();
        // The periodic check of health looks only at listed partitions, and must find this sync if it hangs.
        self.list_for_check();
        let synced = due.log.flush_if_due();
        self.unsynced.remove(due.number);
        synced?;
        self.raise_and_announce_high_watermark();
        Ok(())
    }

    /// True if a write may have to wait for a sync. That is so while `lock_role`, which syncs, holds `role`.
    /// It is also so while the replica moves to another log directory: the future log (`mirror`) then gets
    /// each append too, and may sync it.
    pub(super) fn may_sync_in_write(&self) -> bool {
        let may_have_mirror = || {
            self.mirror
                .try_lock_for(MIRROR_PATIENCE)
                .is_none_or(|mirror| mirror.is_some())
        };
        self.role.try_read().is_none() || may_have_mirror()
    }

    /// Takes `role` exclusively, with no append left half done.
    pub(super) fn lock_role(&self) -> RwLockWriteGuard<'_, ()> {
        let role = self.role.write();
        let unsynced = std::mem::take(&mut self.unsynced.0.lock().log_ends);
        if !unsynced.is_empty() {
            // After a failure the directory is offline, and each append gets the error from its own sync.
            if self.log().flush_if_due().is_ok() {
                self.raise_and_announce_high_watermark();
            }
        }
        role
    }
}
