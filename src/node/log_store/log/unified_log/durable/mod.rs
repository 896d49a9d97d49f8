//! Puts the records that a leader acknowledges with `acks=all` on stable storage, at little cost.
//!
//! Such an append raises the log's *required end*, and the high watermark waits until the durable end has
//! reached that. So does an append that `flush.messages` wants flushed. All records below the durable end
//! survive a power loss, whoever has appended them, because a record is worth nothing behind a hole. `state`
//! has the rules, and the end rises in one of two ways:
//!
//! - Few bytes are copied to the `journal` of the log directory, where one sync serves all logs.
//! - Many bytes are synced in their segment by one of the `lanes`, so that they are written only once. So are
//!   the first bytes after a roll, because the journal only completes files whose names are durable.
//!
//! A journal entry says which bytes lie at a position of a segment, and `replay` writes them there again. It
//! names its log by the journal mark, an empty file with a random name in the log's folder. Whatever
//! changes bytes of a segment removes the mark first, and that voids all entries of the log. A new folder has
//! no mark. Apache Kafka removes it at its start, because it is named like a deleted file. So each entry
//! whose mark exists is true, and neither its age nor its order matters.

mod entries;
pub(crate) mod journal;
pub(crate) mod lanes;
mod marks;
mod pace;
pub(crate) mod release;
pub(crate) mod replay;
mod ring;
mod state;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use self::lanes::Lane;
use self::state::{DurableState, Entry, Generation};
use crate::checkpoint::PARTITION_METADATA;
use crate::error::unless_disk_full;
use crate::manager::in_parallel;
use crate::segment::{LogSegment, floor_segment};
use crate::{LogError, LogOffsetMetadata, UnifiedLog};
use kavka_io::switches::{Rule, is_off};
use kavka_io::threads;

/// Waits until the uncommitted records of these logs are durable. An error takes its directory offline.
pub(crate) fn make_durable<'a>(logs: impl Iterator<Item = &'a Arc<UnifiedLog>>) {
    let logs = Vec::from_iter(logs.filter(|log| {
        let safe_end = log.high_watermark().max(log.durable_end_offset());
        log.files.context.has_durable_acks() && safe_end < log.log_end_offset()
    }));
    let _ = in_parallel(&logs, lanes::SYNCING_THREADS_MAX, |log| {
        log.sync_to_log_end().or(Ok(()))
    });
}

/// What an append waits for before the high watermark may pass it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promise {
    /// The caller sees to `flush.messages`, as a follower does.
    Nothing,
    /// A leader's append with `acks=0` or `acks=1` waits if `flush.messages` says so.
    FlushMessages,
    /// With `acks=all` it also waits until it is durable, unless durable acknowledgements are off.
    Durable,
}

pub trait DurableEndListener: Send + Sync {
    /// The durable end may have risen, or never will. Unless it `may_wait`, this returns false instead of
    /// waiting for a lock, and is then called again.
    fn on_durable_end_raised(&self, may_wait: bool) -> bool;
}

#[derive(Debug)]
pub(super) struct Durability {
    state: Mutex<DurableState>,
    /// A copy from the state, so that most readers need no lock.
    is_behind: AtomicBool,
    listener: Mutex<Option<Weak<dyn DurableEndListener>>>,
    /// True while some thread is about to call the listener.
    is_announcement_due: AtomicBool,
}

impl Durability {
    pub(super) fn new(recovery_point: i64) -> Self {
        Self {
            state: Mutex::new(DurableState::new(recovery_point)),
            is_behind: AtomicBool::new(false),
            listener: Mutex::new(None),
            is_announcement_due: AtomicBool::new(false),
        }
    }
}

impl UnifiedLog {
    /// Each change goes through this, so that no log is behind without a lane or an entry.
    fn change_durable_state<T>(&self, change: impl FnOnce(&mut DurableState) -> T) -> T {
        let mut state = self.durability.state.lock();
        let result = change(&mut state);
        let enters_lane = state.enter_lane_if_needed();
        state.assert_invariants();
        self.durability
            .is_behind
            .store(state.is_behind(), Ordering::SeqCst);
        drop(state);
        if enters_lane {
            self.log_dir().add_to_lane(Lane::Sync, [Weak::clone(&self.weak)]);
        }
        result
    }

    pub fn set_durable_end_listener(&self, listener: Weak<dyn DurableEndListener>) {
        *self.durability.listener.lock() = Some(listener);
    }

    pub(crate) fn durable_end_offset(&self) -> i64 {
        self.durability.state.lock().end().message_offset
    }

    /// The log end, unless a record below it has yet to become durable. No high watermark may pass this.
    pub fn committable_end(&self) -> LogOffsetMetadata {
        // An append sets the flag first, so this order sees it for each record below `log_end`.
        let log_end = self.log_end.load();
        match self.durability.is_behind.load(Ordering::SeqCst) {
            true => self.durability.state.lock().end(),
            false => log_end,
        }
    }

    /// Has the records below `offset` made durable. Returns true if they are, or if the setting is off.
    pub fn require_durable(&self, offset: i64) -> bool {
        !self.files.context.has_durable_acks()
            || self.change_durable_state(|state| {
                state.require(offset.min(self.log_end_offset()));
                state.end().message_offset >= offset
            })
    }

    /// The last record counts as durable only once `epoch` is stored as the commit epoch
    /// (`dirs/commit_epoch.rs`).
    pub fn require_commit_epoch(&self, epoch: i32) {
        if self.files.context.has_durable_acks() && self.commit_epoch() < epoch {
            let (high_watermark, end_offset) = (self.high_watermark(), self.log_end_offset());
            self.change_durable_state(|state| state.require_commit_epoch(epoch, high_watermark, end_offset));
        }
    }

    /// 0 if the log has none.
    pub fn commit_epoch(&self) -> i32 {
        let unstored = self.durability.state.lock().unstored_epoch();
        self.files.commit_epoch().max(unstored.unwrap_or(0))
    }

    /// On a full disk the log does without it.
    pub fn store_commit_epoch(&self, epoch: i32) -> Result<(), LogError> {
        // The deletion of a log removes its folder only after a close, which waits for this lock.
        let _flushing = self.flushing.lock();
        if !self.is_closed() {
            unless_disk_full(self.files.store_commit_epoch(epoch))?;
        }
        self.change_durable_state(|state| state.on_epoch_stored(epoch));
        Ok(())
    }

    /// Whether the flush that `flush.messages` requires for the record before `offset` is done, if any is.
    pub fn is_flushed_as_required(&self, offset: i64) -> Result<bool, LogError> {
        if !self.durability.state.lock().awaits_flush(offset) {
            return Ok(true);
        }
        match self.log_dir().failure() {
            Some(error) => Err(error.clone()),
            None if self.is_closed() => Err(self.closed()),
            None => Ok(false),
        }
    }

    /// Waits for the flush of `flush.messages` that a lane has yet to make. Returns false if there is none.
    pub fn finish_required_flush(&self) -> bool {
        let is_due = self.durability.state.lock().is_flush_due();
        if is_due {
            // After an error the log is closed or its directory is offline, and the end stays where it is.
            let _ = threads::allowing_syncs(true, || self.flush());
        }
        is_due
    }

    /// Shows the new log end. `parts` are the bytes that were just written behind the old one.
    pub(super) fn publish_append(
        &self,
        end_offset: i64,
        active: &LogSegment,
        parts: &[&[u8]],
        promise: Promise,
    ) {
        let (from, to) = (self.log_end.load(), active.offset_at(end_offset, active.size()));
        let needs_flush = promise != Promise::Nothing && self.has_enough_to_flush(end_offset);
        if !needs_flush && (promise != Promise::Durable || !self.files.context.has_durable_acks()) {
            return self.log_end.store(to);
        }
        self.change_durable_state(|state| {
            // Only a simulation switches the rule off.
            if is_off(Rule::JournalAllBefore) && !state.is_behind() {
                state.on_synced(state.generation(), from);
            }
            match needs_flush {
                true => state.require_flush(end_offset),
                false => state.require(end_offset),
            }
            // `committable_end` takes no lock, so the flag must be set before the new log end shows.
            self.durability.is_behind.store(true, Ordering::SeqCst);
            self.log_end.store(to);
            if let Some(entry) = state.next_entry(to).filter(|entry| entry.from == from) {
                self.add_entry(state, &entry, parts);
            }
        });
    }

    fn add_entry(&self, state: &mut DurableState, entry: &Entry, parts: &[&[u8]]) -> bool {
        let is_added = self.log_dir().journal.add(self, entry, parts);
        if is_added {
            state.on_entry_added(entry);
        }
        is_added
    }

    /// While the log is behind, this changes as long as the disk works. A queue can be long, and so can the
    /// sync of a large segment, so there a log goes by the progress of the others.
    pub(super) fn progress_to_required_end(&self) -> Option<i64> {
        let state = self.durability.state.lock();
        state.is_behind().then(|| match state.has_entries_in_flight() {
            true => state.end().message_offset,
            false => -self.log_dir().progress_of_syncs(),
        })
    }

    /// Makes the log's names durable in the background, so that its first records as a leader can go to the
    /// journal. Otherwise each would need syncs of its own.
    pub fn prepare_for_journal(&self) {
        if self.files.context.has_durable_acks() {
            self.log_dir()
                .add_to_lane(Lane::Prepare, [Weak::clone(&self.weak)]);
        }
    }

    fn begin_preparation(&self) -> bool {
        let created = self
            .lock_open()
            .and_then(|writer| match self.log_dir().is_full() {
                true => Ok(false),
                false => self.create_mark(&writer),
            });
        created.unwrap_or(false)
    }

    fn finish_preparation(&self) {
        if self.change_durable_state(|state| state.durable_mark().is_none() && state.enter_lane()) {
            self.leave_lane(self.sync_to_log_end());
        }
    }

    /// The work of a lane for a log that is behind.
    fn catch_up(&self) {
        let is_done = !self.durability.state.lock().needs_lane() || self.journal_from_segment().is_some();
        self.leave_lane(if is_done { Ok(()) } else { self.sync_to_log_end() });
    }

    /// After an error the log is closed or its directory is offline, so it never needs a lane again.
    fn leave_lane(&self, result: Result<(), LogError>) {
        self.log_dir().note_progress();
        if result.is_ok() {
            self.change_durable_state(DurableState::leave_lane);
        }
        let may_wait = true;
        self.call_listener(may_wait);
    }

    /// Returns false if another thread is about to call the listener anyway.
    fn begin_announcement(&self) -> bool {
        !self.durability.is_announcement_due.swap(true, Ordering::SeqCst)
    }

    /// Returns false if the listener would have had to wait.
    fn announce(&self, may_wait: bool) -> bool {
        self.durability.is_announcement_due.store(false, Ordering::SeqCst);
        self.call_listener(may_wait)
    }

    fn call_listener(&self, may_wait: bool) -> bool {
        let listener = self.durability.listener.lock().as_ref().and_then(Weak::upgrade);
        listener.is_none_or(|listener| listener.on_durable_end_raised(may_wait))
    }

    /// Journals the bytes that no append has, such as those with `acks=1` and those of a former leader.
    fn journal_from_segment(&self) -> Option<()> {
        let state = self.durability.state.lock();
        let entry = state.next_entry(self.log_end.load())?;
        drop(state);
        let segments = self.segments();
        let segment = (segments.iter()).rfind(|it| it.base_offset() == entry.from.segment_base_offset)?;
        let position = entry.from.relative_position_in_segment;
        let mut bytes = vec![0; (entry.to.relative_position_in_segment - position) as usize];
        // A truncation may have cut the segment meanwhile. Any other error is left to the segment's sync.
        let count = segment.file().ok()?.read_at(&mut bytes, position as u64).ok()?;
        let add =
            |state: &mut DurableState| state.is_next(&entry) && self.add_entry(state, &entry, &[&bytes]);
        (count == bytes.len() && self.change_durable_state(add)).then_some(())
    }

    /// Is read together with the log end, under the `writer` lock, and passed to `on_synced`.
    pub(super) fn durable_generation(&self) -> Generation {
        self.durability.state.lock().generation()
    }

    /// `end` was the log end, or the base of a segment, in that generation.
    pub(super) fn on_synced(&self, generation: Generation, end: LogOffsetMetadata) {
        self.change_durable_state(|state| state.on_synced(generation, end));
    }

    /// Raises the durable end to the log end without the journal, and gives the log a mark if it has none.
    fn sync_to_log_end(&self) -> Result<(), LogError> {
        let mut writer = self.lock_open()?;
        let (begun, end) = (self.durability.state.lock().clone(), self.log_end.load());
        let has_new_mark = !begun.is_flush_due() && self.create_mark(&writer)?;
        // Apache Kafka does not start if a power loss has left this file empty.
        if writer.is_topic_id_unsynced {
            self.sync_unlocked(&mut writer, PARTITION_METADATA)?;
            writer.is_topic_id_unsynced = false;
        }
        drop(writer);
        if begun.is_flush_due() {
            self.flush()?;
        } else if begun.end().message_offset < end.message_offset {
            let (synced, time) = threads::timed(|| self.sync_records_from(begun.end().message_offset));
            self.log_dir().note_sync_time(time);
            synced?;
        }
        (begun.unstored_epoch()).map_or(Ok(()), |epoch| self.store_commit_epoch(epoch))?;
        self.sync_names()?;
        self.change_durable_state(|state| {
            state.on_synced(begun.generation(), end);
            if has_new_mark {
                state.on_mark_synced(begun.generation());
            }
        });
        Ok(())
    }

    fn sync_records_from(&self, offset: i64) -> Result<(), LogError> {
        let segments = self.segments();
        let first = floor_segment(&segments, offset).unwrap_or(0);
        (segments[first..].iter()).try_for_each(|segment| self.sync_records(segment))
    }

    /// Afterwards the log needs none of the entries that it has in the journal now.
    pub(crate) fn sync_journaled(&self) -> Result<(), LogError> {
        self.sync_records_from(self.recovery_point())
    }

    fn on_entries_lost(&self) {
        self.change_durable_state(|state| state.on_entries_lost(self.recovery_point()));
    }

    /// Comes before a truncation to `offset` changes any file.
    pub(super) fn lower_durable_end(&self, offset: i64) -> Result<(), LogError> {
        let mark = self.change_durable_state(|state| state.on_truncation(offset));
        if mark.is_some() {
            // This waits for the `writer` lock, and so for the end of the truncation.
            self.prepare_for_journal();
        }
        self.void(mark)
    }
}

#[cfg(test)]
mod durable_test;
