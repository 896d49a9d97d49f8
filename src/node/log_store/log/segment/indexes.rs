//! Maintains a segment's offset index and time index: adds entries, syncs them and rebuilds them.
//!
//! The two indexes only speed up searches. If one is missing, unreadable or contradicts the batches, both
//! are ignored until they are rebuilt, and searches walk the `.log` file. A full disk costs index entries,
//! never records.
//!
//! | from | event | to |
//! | --- | --- | --- |
//! | Synced | an entry is added or removed | Unsynced |
//! | Unsynced, Rebuilding | `flush_indexes` | Synced |
//! | any | an index is unreadable or wrong | Unusable |
//! | any | `start_rebuild` | Rebuilding |
//!
//! Below the recovery point, a start rebuilds indexes only if a file is missing. So a rebuild first removes
//! the offset index, writes the new one as `.rebuilt`, and gives it its name last. If a crash interrupts
//! that, the next start finds no offset index and rebuilds again.

use std::io;

use super::batch_scanner::PlacedBatch;
use super::time_index::TimestampOffset;
use super::{FileTail, LogSegment, PREALLOCATE_FROM};
use crate::dirs::partition_files::REBUILT_SUFFIX;
use kavka_io::disk::{is_inaccessible, is_no_space};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum IndexState {
    #[default]
    Synced,
    Unsynced,
    Unusable,
    /// The entries so far are right, but the name of the offset index still ends in `.rebuilt`.
    Rebuilding,
}

impl LogSegment {
    /// Changes the state only if it is `from`, and returns whether it was.
    fn change_index_state(&self, from: IndexState, to: IndexState) -> bool {
        let mut state = self.state.lock();
        let applies = state.indexes == from;
        if applies {
            state.indexes = to;
        }
        applies
    }

    pub(crate) fn mark_indexes_unsynced(&self) {
        self.change_index_state(IndexState::Synced, IndexState::Unsynced);
    }

    pub(crate) fn mark_indexes_unusable(&self) {
        self.state.lock().indexes = IndexState::Unusable;
    }

    pub(crate) fn has_unsynced_indexes(&self) -> bool {
        self.state.lock().indexes != IndexState::Synced
    }

    pub(crate) fn has_unusable_indexes(&self) -> bool {
        self.state.lock().indexes == IndexState::Unusable
    }

    /// True if the segment is empty but its index files are not. A crash can undo an unsynced truncation.
    pub(crate) fn has_stale_indexes(&self) -> io::Result<bool> {
        Ok(self.size() == 0
            && (self.offset_index.file().handle().file_len()? > 0
                || self.time_index.file().handle().file_len()? > 0))
    }

    /// Runs `work` on the indexes. Returns `None` if they are unusable or turn out to be.
    pub(super) fn with_indexes<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<Option<T>> {
        if self.has_unusable_indexes() {
            return Ok(None);
        }
        match work() {
            // With `InvalidInput` an index says that it is unreadable, or refuses an entry out of order.
            Err(error) if is_inaccessible(&error) || error.kind() == io::ErrorKind::InvalidInput => {
                self.mark_indexes_unusable();
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// The sizes of the offset index and the time index in bytes.
    pub(crate) fn index_sizes(&self) -> io::Result<(usize, usize)> {
        let sizes = || Ok((self.offset_index.file().size()?, self.time_index.file().size()?));
        Ok(self.with_indexes(sizes)?.unwrap_or_default())
    }

    /// As in Kafka, the batch gets index entries if more than `index.interval.bytes` lie between the last
    /// indexed batch and this one. The caller carries `max`, the segment's largest timestamp so far, from
    /// batch to batch, and this method raises it if the batch has a larger one.
    pub(crate) fn index_batch(&self, batch: &PlacedBatch, max: &mut TimestampOffset) -> io::Result<()> {
        max.raise_to(&batch.header);
        let mut distance = self.state.lock().bytes_since_index_entry;
        if distance > self.index_interval_bytes {
            self.mark_indexes_unsynced();
            let added = self.with_indexes(|| {
                self.offset_index
                    .append(batch.header.last_offset(), batch.position as u32)?;
                self.time_index.maybe_append(max.timestamp, max.offset)
            });
            match added {
                Ok(_) => distance = 0,
                // The distance stays above the interval, so the next batch tries again.
                Err(error) if is_no_space(&error) => {}
                Err(error) => return Err(error),
            }
        }
        self.state.lock().bytes_since_index_entry = distance + batch.header.size_in_bytes();
        Ok(())
    }

    /// Gives the time index its last entry, the segment's largest timestamp, and writes both indexes. On a
    /// full disk this fails, and the entries wait in memory for `flush_indexes`.
    pub(crate) fn seal_indexes(&self) -> io::Result<()> {
        let max = self.max_timestamp()?;
        self.with_indexes(|| {
            if self.size() > 0 {
                self.mark_indexes_unsynced();
                self.time_index.append_last(max)?;
            }
            self.offset_index.file().trim_to_valid_size()?;
            self.time_index.file().trim_to_valid_size()
        })?;
        Ok(())
    }

    /// Empties both indexes and the transaction index for a recovery. If the `.log` file is large enough for
    /// preallocation, this also sets its tail to `Unknown`, so that any space behind its end is released
    /// later.
    ///
    /// `is_durable` says that the segment lies below the recovery point, where the next start would not
    /// repeat an interrupted recovery.
    pub(crate) fn start_recovery(&self, is_durable: bool) -> io::Result<()> {
        if self.size() >= PREALLOCATE_FROM {
            // A killed process may have left disk space preallocated behind the end of a file of this size.
            self.state.lock().tail = FileTail::Unknown;
        }
        if is_durable {
            self.start_rebuild()?;
        } else {
            let had_offsets = self.offset_index.file().reset()?;
            let had_times = self.time_index.file().reset()?;
            // Even indexes that were empty already may need a sync: if an earlier recovery has emptied them
            // without one, a power loss brings their old entries back. The sync is skipped only for a segment
            // without batches, where `has_stale_indexes` finds such entries at the next start. That check
            // ignores the transaction index, so a segment that has one is synced too.
            let has_content = self.size() > 0 || self.txn_index.is_present();
            let needs_sync = had_offsets || had_times || has_content;
            self.state.lock().indexes = match needs_sync {
                true => IndexState::Unsynced,
                false => IndexState::Synced,
            };
        }
        self.txn_index.reset()
    }

    /// Empties the offset index and the time index. The caller passes each batch to `index_batch`, and then
    /// calls `flush_indexes`.
    pub(crate) fn start_rebuild(&self) -> io::Result<()> {
        self.remove_offset_index()?;
        self.offset_index.file().handle().set_suffix(REBUILT_SUFFIX);
        self.offset_index.file().create()?;
        self.time_index.file().handle().remove()?;
        self.time_index.file().create()?;
        let mut state = self.state.lock();
        state.indexes = IndexState::Rebuilding;
        state.bytes_since_index_entry = 0;
        Ok(())
    }

    fn remove_offset_index(&self) -> io::Result<()> {
        self.offset_index.file().handle().remove()?;
        self.log.sync_folder()
    }

    /// Writes the entries that wait in memory. If the indexes are unusable, it removes the offset index
    /// instead, so that the next start rebuilds them.
    pub(crate) fn write_pending_entries(&self) -> io::Result<()> {
        self.handles()
            .try_for_each(|handle| handle.check_no_sync_failed())?;
        self.txn_index.write_pending()?;
        let written = self.with_indexes(|| {
            self.offset_index.file().write_pending()?;
            self.time_index.file().write_pending()
        })?;
        match written {
            Some(()) => Ok(()),
            None => self.remove_offset_index(),
        }
    }

    /// Makes all three indexes durable.
    pub(crate) fn flush_indexes(&self) -> io::Result<()> {
        self.write_pending_entries()?;
        // The state becomes `Synced` before the sync, so that an entry that is added meanwhile makes it
        // `Unsynced` again.
        let was_unsynced = self.change_index_state(IndexState::Unsynced, IndexState::Synced);
        // `has_unsynced_indexes` is true in every state but `Synced`. So it also covers `Rebuilding` and
        // `Unusable`, which the line above leaves as they are. With `Unusable`, only the transaction index is
        // synced.
        let needs_sync = was_unsynced || self.has_unsynced_indexes();
        if !needs_sync {
            return Ok(());
        }
        let synced = self.with_indexes(|| {
            self.offset_index.file().sync()?;
            self.time_index.file().sync()
        });
        synced
            .and_then(|_| self.txn_index.sync())
            .map_err(hide_no_space)?;
        if self.state.lock().indexes == IndexState::Rebuilding {
            self.offset_index.file().handle().remove_suffix(REBUILT_SUFFIX)?;
            self.change_index_state(IndexState::Rebuilding, IndexState::Synced);
        }
        Ok(())
    }
}

/// A sync that finds no space may have lost pages for good, so it must not be retried. Callers do retry after
/// a full disk, so the error gets another kind.
fn hide_no_space(error: io::Error) -> io::Error {
    if is_no_space(&error) {
        io::Error::other(error)
    } else {
        error
    }
}
