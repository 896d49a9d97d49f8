//! The appends of a leader that `flush.messages` has yet to sync. No consumer may see their records, even if
//! all followers have them. The threads that sync bound their number.
//!
//! `role` is the partition's lock that appends share, and that a change of leadership takes exclusively. A
//! write and its sync can run on different threads, so `role` is free in between. Whoever takes it
//! exclusively syncs first. Otherwise a former leader could report unsynced records as replicated, or a
//! position from before a truncation could become the high watermark.

use std::sync::Arc;

use parking_lot::{Mutex, RwLockWriteGuard};

use super::Partition;
use crate::log::{LogError, LogOffsetMetadata, UnifiedLog};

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
        let lower = |one, other| std::cmp::min_by_key(one, other, |it: &LogOffsetMetadata| it.message_offset);
        let appends = self.0.lock();
        appends.log_ends.iter().map(|(_, end)| *end).fold(log_end, lower)
    }
}

/// An append that is written. The high watermark stays below it until [`Partition::sync`] gets this. If that
/// never happens, as after a panic, it stays there until the next `lock_role`.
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
        synced.inspect(|()| self.raise_and_announce_high_watermark())
    }

    /// True if a write may have to wait for a sync: that of `lock_role`, or that of the future log
    /// (`mirror`), which gets each append too while the replica moves to another log directory.
    pub(crate) fn may_sync_in_write(&self) -> bool {
        self.role.try_read().is_none() || self.mirror.try_lock().is_none_or(|mirror| mirror.is_some())
    }

    /// Takes `role` exclusively, with no append left half done.
    pub(super) fn lock_role(&self) -> RwLockWriteGuard<'_, ()> {
        let role = self.role.write();
        if !std::mem::take(&mut self.unsynced.0.lock().log_ends).is_empty() {
            // After a failure the directory is offline, and each append gets the error from its own sync.
            if self.log().flush_if_due().is_ok() {
                self.raise_and_announce_high_watermark();
            }
        }
        role
    }
}
