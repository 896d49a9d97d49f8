//! Puts the records that a leader acknowledges with `acks=all` on stable storage, at little cost.
//!
//! Such an append raises the log's *required end*, and the high watermark waits until the durable end has
//! reached that. All records below the durable end survive a power loss, whoever has appended them, because a
//! record is worth nothing behind a hole. `lanes` raises it in one of two ways:
//!
//! - Few bytes are copied to the `journal` of the log directory, where one sync serves all logs.
//! - Many bytes are synced in their segment, so that they are written only once. So are the first bytes of a
//!   segment, because the journal only completes files whose names are durable.
//!
//! A journal entry says which bytes lie at a position of a segment, and `replay` writes them there again. It
//! names its log by the journal mark, an empty file with a random name in the log's folder. Whatever
//! changes bytes of a segment removes the mark first, and that voids all entries of the log. A new folder has
//! no mark. Apache Kafka removes it at its start, because it is named like a deleted file. So each entry
//! whose mark exists is true, and neither its age nor its order matters.

mod entries;
mod journal;
pub(crate) mod lanes;
pub(crate) mod replay;

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::checkpoint::PARTITION_METADATA;
use crate::dirs::partition_files::{DELETED_SUFFIX, FileKind, file_name};
use crate::error::unless_disk_full;
use crate::manager::in_parallel;
use crate::segment::{LogSegment, floor_segment};
use crate::{LogError, LogOffsetMetadata, UnifiedLog};
use kavka_io::switches::{Rule, is_off};
use kavka_io::threads;

/// From here on, writing the bytes twice costs a cloud volume more than a sync of their own does.
const JOURNALED_BYTES_MAX: u64 = 128 * 1024;

/// The numbers in the names of marks. No log has such offsets, and kavka's other files have `i64::MAX`.
const MARKS: Range<i64> = 1 << 62..i64::MAX;

fn mark_name(mark: i64) -> String {
    file_name(mark, FileKind::ProducerSnapshot) + DELETED_SUFFIX
}

fn mark_in(name: &str) -> Option<i64> {
    let mark = name.split_once('.')?.0.parse().ok()?;
    (MARKS.contains(&mark) && mark_name(mark) == name).then_some(mark)
}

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

pub trait DurableEndListener: Send + Sync {
    /// Unless it `may_wait`, this returns false instead of waiting for a lock, and is then called again.
    fn on_durable_end_raised(&self, may_wait: bool) -> bool;
}

#[derive(Debug)]
pub(super) struct Durability {
    required_end: AtomicI64,
    /// The offset of `State::end`, so that most readers need no lock.
    end_offset: AtomicI64,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    end: LogOffsetMetadata,
    mark: Option<Mark>,
    /// True while a lane has the log in its queue, or works on it.
    is_in_lane: bool,
    /// True while the journal's lane works on it.
    is_being_journaled: bool,
    /// The end stays where it is until this commit epoch is stored.
    unstored_epoch: Option<i32>,
    listener: Option<Weak<dyn DurableEndListener>>,
}

/// A journal mark whose name is durable.
#[derive(Debug, Clone, Copy)]
struct Mark {
    number: i64,
    /// No entry under this mark is about an earlier segment.
    first_base_offset: i64,
}

/// The bytes that follow the durable end in its segment.
struct Unjournaled {
    mark: i64,
    segment: Arc<LogSegment>,
    bytes: Range<u64>,
    end: LogOffsetMetadata,
}

impl Durability {
    pub(super) fn new(recovery_point: i64) -> Self {
        Self {
            required_end: AtomicI64::new(0),
            end_offset: AtomicI64::new(recovery_point),
            state: Mutex::new(State {
                end: LogOffsetMetadata::offset_only(recovery_point),
                mark: None,
                is_in_lane: false,
                is_being_journaled: false,
                unstored_epoch: None,
                listener: None,
            }),
        }
    }

    fn raise(&self, state: &mut State, end: LogOffsetMetadata) {
        // Of two ends with one offset, that in the later segment serves the next append.
        let rank = |it: LogOffsetMetadata| (it.message_offset, it.segment_base_offset);
        if rank(end) > rank(state.end) && state.unstored_epoch.is_none() {
            state.end = end;
            self.end_offset.store(end.message_offset, Ordering::SeqCst);
        }
    }

    fn lower(&self, state: &mut State, offset: i64) {
        state.end = LogOffsetMetadata::offset_only(offset.min(state.end.message_offset));
        self.end_offset.store(state.end.message_offset, Ordering::SeqCst);
    }

    fn is_behind(&self) -> bool {
        self.end_offset.load(Ordering::SeqCst) < self.required_end.load(Ordering::SeqCst)
    }
}

impl UnifiedLog {
    pub fn set_durable_end_listener(&self, listener: Weak<dyn DurableEndListener>) {
        self.durability.state.lock().listener = Some(listener);
    }

    pub(crate) fn durable_end_offset(&self) -> i64 {
        self.durability.end_offset.load(Ordering::SeqCst)
    }

    /// The log end, unless a record below it has yet to become durable. No high watermark may pass this.
    pub fn committable_end(&self) -> LogOffsetMetadata {
        // An append raises the required end first, so this order sees it for each record below `log_end`.
        let log_end = self.log_end.load();
        match self.durability.is_behind() {
            true => self.durability.state.lock().end,
            false => log_end,
        }
    }

    /// Has the records below `offset` made durable. Returns true if they are, or if the setting is off.
    pub fn require_durable(&self, offset: i64) -> bool {
        if !self.files.context.has_durable_acks() || self.durable_end_offset() >= offset {
            return true;
        }
        self.durability.required_end.fetch_max(offset, Ordering::SeqCst);
        self.enter_lane();
        false
    }

    /// The last record counts as durable only once `epoch` is stored as the commit epoch
    /// (`dirs/commit_epoch.rs`). A call of `require_durable` must follow.
    pub fn require_commit_epoch(&self, epoch: i32) {
        if self.files.context.has_durable_acks() && self.commit_epoch() < epoch {
            let (mut state, last_offset) = (self.durability.state.lock(), self.log_end_offset() - 1);
            self.durability
                .lower(&mut state, self.high_watermark().min(last_offset));
            state.unstored_epoch = Some(epoch);
            self.durability
                .required_end
                .fetch_max(last_offset + 1, Ordering::SeqCst);
        }
    }

    /// 0 if the log has none.
    pub fn commit_epoch(&self) -> i32 {
        let unstored = self.durability.state.lock().unstored_epoch;
        self.files.commit_epoch().max(unstored.unwrap_or(0))
    }

    /// On a full disk the log does without it.
    pub fn store_commit_epoch(&self, epoch: i32) -> Result<(), LogError> {
        // The deletion of a log removes its folder only after a close, which waits for this lock.
        let _flushing = self.flushing.lock();
        if !self.is_closed() {
            unless_disk_full(self.files.store_commit_epoch(epoch))?;
        }
        self.durability
            .state
            .lock()
            .unstored_epoch
            .take_if(|it| *it <= epoch);
        Ok(())
    }

    /// Comes before the new log end is shown to anybody, and `enter_lane` after that.
    pub(super) fn require_durable_append(&self, end_offset: i64) {
        // Only a simulation switches the rule off.
        if is_off(Rule::JournalAllBefore) && !self.durability.is_behind() {
            let log_end = self.log_end.load();
            self.durability.raise(&mut self.durability.state.lock(), log_end);
        }
        self.durability.required_end.store(end_offset, Ordering::SeqCst);
    }

    pub fn enter_lane(&self) {
        if !self.durability.is_behind() {
            return;
        }
        let mut state = self.durability.state.lock();
        if !std::mem::replace(&mut state.is_in_lane, true) {
            let fits_journal = self.unjournaled(&state).is_some();
            drop(state);
            self.log_dir().lanes.add(self, fits_journal);
        }
    }

    /// Records that have arrived meanwhile send the log into a lane again.
    fn leave_lane(&self, may_wait: bool) {
        let mut state = self.durability.state.lock();
        (state.is_in_lane, state.is_being_journaled) = (false, false);
        let listener = state.listener.as_ref().and_then(Weak::upgrade);
        drop(state);
        if listener.is_none_or(|listener| listener.on_durable_end_raised(may_wait)) {
            self.enter_lane();
        } else if !std::mem::replace(&mut self.durability.state.lock().is_in_lane, true) {
            let fits_journal = false;
            self.log_dir().lanes.add(self, fits_journal);
        }
    }

    /// While the log needs a lane, this changes as long as the disk works. A queue can be long, and so can
    /// the sync of a large segment, so there a log goes by the progress of the others.
    pub(super) fn progress_of_lanes(&self) -> Option<i64> {
        let state = self
            .durability
            .is_behind()
            .then(|| self.durability.state.lock())?;
        state.is_in_lane.then(|| match state.is_being_journaled {
            true => state.end.message_offset,
            false => -self.log_dir().lanes.progress(),
        })
    }

    /// `None` if the segments have to be synced instead.
    fn unjournaled(&self, state: &State) -> Option<Unjournaled> {
        let (mark, log_end, segments) = (state.mark?.number, self.log_end.load(), self.segments.load());
        let index = floor_segment(&segments, state.end.message_offset)?;
        let segment = &segments[index];
        if segment.base_offset() != state.end.segment_base_offset {
            return None;
        }
        let (end, end_position) = match segments.get(index + 1) {
            Some(next) => (LogOffsetMetadata::offset_only(next.base_offset()), segment.size()),
            None => (log_end, u64::try_from(log_end.relative_position_in_segment).ok()?),
        };
        let bytes = u64::try_from(state.end.relative_position_in_segment).ok()?..end_position;
        (1..=JOURNALED_BYTES_MAX)
            .contains(&bytes.end.checked_sub(bytes.start)?)
            .then(|| Unjournaled {
                mark,
                segment: Arc::clone(segment),
                bytes,
                end,
            })
    }

    fn on_journaled(&self, journaled: &Unjournaled) {
        let mut state = self.durability.state.lock();
        if state.mark.is_some_and(|mark| mark.number == journaled.mark) {
            self.durability.raise(&mut state, journaled.end);
        }
    }

    /// `end` was the log end, or the base of a segment, when the log had seen so many `truncations`.
    pub(super) fn on_synced(&self, end: LogOffsetMetadata, truncations: u64) {
        let mut state = self.durability.state.lock();
        if self.truncations() == truncations {
            self.durability.raise(&mut state, end);
        }
    }

    /// Raises the durable end to the log end without the journal, and gives the log a mark if it has none.
    fn sync_to_log_end(&self) -> Result<(), LogError> {
        let mut writer = self.lock_open()?;
        let (truncations, end) = (self.truncations(), self.log_end.load());
        // Apache Kafka does not start if a power loss has left this file empty.
        if writer.is_topic_id_unsynced {
            self.sync_unlocked(&mut writer, PARTITION_METADATA)?;
            writer.is_topic_id_unsynced = false;
        }
        drop(writer);
        let unstored_epoch = self.durability.state.lock().unstored_epoch;
        let mut new_mark = None;
        if self.durability.state.lock().mark.is_none() {
            let number = self.random_mark();
            // Without a mark, a log on a full disk goes on syncing its segments.
            new_mark = unless_disk_full(self.create_mark(number))?.then_some(number);
        }
        self.sync_records_from(self.durable_end_offset())?;
        unstored_epoch.map_or(Ok(()), |epoch| self.store_commit_epoch(epoch))?;
        self.sync_names()?;
        let mut state = self.durability.state.lock();
        if self.truncations() == truncations {
            self.durability.raise(&mut state, end);
            state.mark = state.mark.or(new_mark.map(|number| Mark {
                number,
                first_base_offset: end.segment_base_offset,
            }));
        }
        Ok(())
    }

    /// A client that could guess a mark could hide an entry for another topic in its records.
    fn random_mark(&self) -> i64 {
        let random = match threads::is_simulated() {
            true => self.files.context.random(),
            false => RandomState::new().hash_one(()),
        };
        MARKS.start + (random >> 3) as i64
    }

    fn mark_path(&self, number: i64) -> PathBuf {
        self.files.path(&mark_name(number))
    }

    fn create_mark(&self, number: i64) -> Result<(), LogError> {
        match self.files.create_empty(&mark_name(number)) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.is_closed() => Err(self.closed()),
            Err(error) => Err(self
                .log_dir()
                .write_failed(&self.mark_path(number), "creating", error)),
        }
    }

    fn sync_records_from(&self, offset: i64) -> Result<(), LogError> {
        let segments = self.segments();
        let first = floor_segment(&segments, offset).unwrap_or(0);
        (segments[first..].iter()).try_for_each(|segment| self.sync_records(segment))
    }

    /// Afterwards the log needs none of the entries that it has in the journal now.
    fn sync_journaled(&self) -> Result<(), LogError> {
        self.sync_records_from(self.recovery_point())
    }

    /// Durably voids the log's entries, before bytes change in the segment at `base_offset` or before it.
    pub(super) fn leave_journal(&self, base_offset: i64) -> Result<(), LogError> {
        let is_affected = |mark: &mut Mark| mark.first_base_offset <= base_offset;
        let Some(mark) = self.durability.state.lock().mark.take_if(is_affected) else {
            return Ok(());
        };
        self.sync_journaled()?;
        // Only a simulation switches the rule off.
        if !is_off(Rule::VoidJournal) {
            self.files.remove(&self.mark_path(mark.number))?;
        }
        self.files.sync_folder()
    }

    /// The truncation to `offset` has been counted, so no sync that is under way raises the end again.
    pub(super) fn lower_durable_end(&self, offset: i64) -> Result<(), LogError> {
        self.leave_journal(i64::MAX)?;
        let mut state = self.durability.state.lock();
        self.durability.required_end.store(0, Ordering::SeqCst);
        self.durability.lower(&mut state, offset);
        state.unstored_epoch = None;
        Ok(())
    }

    /// The segments of this closed log are synced, and the journal is about to be removed.
    pub(super) fn remove_mark(&self) -> Result<(), LogError> {
        let mark = self.durability.state.lock().mark.take();
        mark.map_or(Ok(()), |mark| self.files.remove(&self.mark_path(mark.number)))
    }
}

#[cfg(test)]
mod durable_test;
