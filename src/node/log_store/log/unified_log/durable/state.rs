//! The rules by which a log's durable end rises and falls. Pure.
//!
//! ```text
//!            end                 journaled_end         required_end        log end
//!  -- durable -|-- in the journal, --|-- needs a lane --|-- nobody waits --|
//!                 not yet synced
//! ```
//!
//! Entries and syncs take time, and the log may change meanwhile. So each carries the generation in which it
//! has begun, and counts only if that is still the present one.

use crate::LogOffsetMetadata;

/// From here on, writing the bytes twice costs a cloud volume more than a sync of their own does.
pub(super) const JOURNALED_BYTES_MAX: i64 = 128 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::unified_log) struct Generation(u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Mark {
    number: i64,
    /// No entry under this mark is about an earlier segment.
    first_base_offset: i64,
    /// True if the names of the mark, its segment and its folder are durable.
    is_durable: bool,
}

/// Bytes of one segment on their way through the journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    generation: Generation,
    pub mark: i64,
    pub from: LogOffsetMetadata,
    pub to: LogOffsetMetadata,
    /// A log that has this entry and ends before this offset has lost durable records. It is below `to` if an
    /// earlier entry is not synced yet, because a power loss may take that one and spare this.
    pub proven_offset: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DurableState {
    end: LogOffsetMetadata,
    /// Where the next entry must begin. Without a position, only a sync of the segments can go on.
    journaled_end: LogOffsetMetadata,
    required_end: i64,
    /// `flush.messages` wants the records below this in their segments, so the journal will not do.
    flush_end: i64,
    /// The end stays where it is until this commit epoch is stored.
    unstored_epoch: Option<i32>,
    mark: Option<Mark>,
    generation: Generation,
    /// True while a lane has the log in its queue, or works on it.
    is_in_lane: bool,
}

/// Of two ends with one offset, that in the later segment serves the next append.
fn rank(end: LogOffsetMetadata) -> (i64, i64) {
    (end.message_offset, end.segment_base_offset)
}

impl DurableState {
    pub fn new(recovery_point: i64) -> Self {
        let end = LogOffsetMetadata::offset_only(recovery_point);
        Self {
            end,
            journaled_end: end,
            required_end: 0,
            flush_end: 0,
            unstored_epoch: None,
            mark: None,
            generation: Generation(0),
            is_in_lane: false,
        }
    }

    pub fn end(&self) -> LogOffsetMetadata {
        self.end
    }

    pub fn generation(&self) -> Generation {
        self.generation
    }

    pub fn unstored_epoch(&self) -> Option<i32> {
        self.unstored_epoch
    }

    pub fn durable_mark(&self) -> Option<i64> {
        self.mark.filter(|mark| mark.is_durable).map(|mark| mark.number)
    }

    /// True if the high watermark has to stop at the durable end.
    pub fn is_behind(&self) -> bool {
        self.end.message_offset < self.required_end
    }

    pub fn has_entries_in_flight(&self) -> bool {
        self.end.message_offset < self.journaled_end.message_offset
    }

    pub fn is_flush_due(&self) -> bool {
        self.end.message_offset < self.flush_end
    }

    /// True if the record before `offset` waits for the flush of `flush.messages`.
    pub fn awaits_flush(&self, offset: i64) -> bool {
        self.end.message_offset < offset && offset <= self.flush_end
    }

    pub fn needs_lane(&self) -> bool {
        self.journaled_end.message_offset < self.required_end
    }

    pub fn require(&mut self, offset: i64) {
        self.required_end = self.required_end.max(offset);
    }

    pub fn require_flush(&mut self, offset: i64) {
        self.flush_end = offset;
        self.require(offset);
    }

    /// The last record counts as durable only once `epoch` is stored, even if it was durable before.
    pub fn require_commit_epoch(&mut self, epoch: i32, high_watermark: i64, log_end_offset: i64) {
        self.lower(high_watermark.min(log_end_offset - 1));
        self.unstored_epoch = Some(epoch);
        self.require(log_end_offset);
    }

    pub fn on_epoch_stored(&mut self, epoch: i32) {
        self.unstored_epoch.take_if(|unstored| *unstored <= epoch);
    }

    /// Returns true if the caller has to put the log into a lane's queue.
    pub fn enter_lane_if_needed(&mut self) -> bool {
        self.needs_lane() && self.enter_lane()
    }

    /// Returns false if the log is in a lane already.
    pub fn enter_lane(&mut self) -> bool {
        !std::mem::replace(&mut self.is_in_lane, true)
    }

    pub fn leave_lane(&mut self) {
        assert!(self.is_in_lane, "a log leaves a lane that it has not entered");
        self.is_in_lane = false;
    }

    /// The entry for the bytes from `journaled_end` up to `to`, unless their segment has to be synced.
    pub fn next_entry(&self, to: LogOffsetMetadata) -> Option<Entry> {
        let (from, mark) = (self.journaled_end, self.mark.filter(|mark| mark.is_durable)?);
        let fits = !from.is_offset_only()
            && from.segment_base_offset == to.segment_base_offset
            && from.segment_base_offset >= mark.first_base_offset
            && from.relative_position_in_segment < to.relative_position_in_segment
            && to.relative_position_in_segment - self.end.relative_position_in_segment <= JOURNALED_BYTES_MAX;
        (fits && !self.is_flush_due() && self.unstored_epoch.is_none()).then_some(Entry {
            generation: self.generation,
            mark: mark.number,
            from,
            to,
            proven_offset: if from == self.end { to } else { self.end }.message_offset,
        })
    }

    /// True if nothing has overtaken `entry` since `next_entry` has returned it.
    pub fn is_next(&self, entry: &Entry) -> bool {
        let next = self.next_entry(entry.to);
        next.is_some_and(|next| (next.generation, next.from) == (entry.generation, entry.from))
    }

    pub fn on_entry_added(&mut self, entry: &Entry) {
        self.journaled_end = entry.to;
    }

    /// An entry raises the end only if it adjoins it, because a record is worth nothing behind a hole.
    pub fn on_entry_ended(&mut self, entry: &Entry, is_synced: bool) {
        if entry.generation != self.generation || rank(entry.to) <= rank(self.end) {
            return;
        }
        match is_synced && entry.from.message_offset <= self.end.message_offset {
            true => self.raise(entry.to),
            false => self.journaled_end = LogOffsetMetadata::offset_only(self.end.message_offset),
        }
    }

    /// The segments are synced up to `end`, with their names.
    pub fn on_synced(&mut self, generation: Generation, end: LogOffsetMetadata) {
        if generation == self.generation {
            self.raise(end);
        }
    }

    /// Returns the number of the mark whose file has to be made, if no mark is durable.
    pub fn begin_mark(&mut self, new_number: impl FnOnce() -> i64, active_base_offset: i64) -> Option<i64> {
        let mark = self.mark.get_or_insert_with(|| Mark {
            number: new_number(),
            first_base_offset: active_base_offset,
            is_durable: false,
        });
        (!mark.is_durable).then_some(mark.number)
    }

    pub fn on_mark_synced(&mut self, generation: Generation) {
        if let Some(mark) = self.mark.as_mut().filter(|_| generation == self.generation) {
            mark.is_durable = true;
        }
    }

    /// Bytes are about to change in the segment at `base_offset`, or before it. If this returns a mark, the
    /// caller must first sync the segments, and then remove that mark.
    pub fn take_mark(&mut self, base_offset: i64) -> Option<i64> {
        let mark = self.mark.take_if(|mark| mark.first_base_offset <= base_offset)?;
        self.generation.0 += 1;
        self.journaled_end = self.end;
        Some(mark.number)
    }

    /// Returns a mark as `take_mark` does.
    pub fn on_truncation(&mut self, offset: i64) -> Option<i64> {
        (self.required_end, self.flush_end, self.unstored_epoch) = (0, 0, None);
        self.lower(offset);
        self.take_mark(i64::MAX)
    }

    /// Another program has removed the journal or the mark, so only the flushed records are safe. The mark
    /// keeps its number, because a truncation must still remove it if it was only out of sight.
    pub fn on_entries_lost(&mut self, recovery_point: i64) {
        self.require(self.journaled_end.message_offset);
        self.lower(recovery_point);
        if let Some(mark) = &mut self.mark {
            mark.is_durable = false;
        }
    }

    fn raise(&mut self, end: LogOffsetMetadata) {
        if rank(end) > rank(self.end) && self.unstored_epoch.is_none() {
            self.end = end;
            if end.is_offset_only() || rank(end) > rank(self.journaled_end) {
                self.journaled_end = end;
            }
        }
    }

    fn lower(&mut self, offset: i64) {
        self.end = LogOffsetMetadata::offset_only(offset.min(self.end.message_offset));
        self.journaled_end = self.end;
        self.generation.0 += 1;
    }

    /// Holds after each step, once `enter_lane_if_needed` has followed it.
    pub fn assert_invariants(&self) {
        let are_in_order = self.end.message_offset <= self.journaled_end.message_offset
            && self.flush_end <= self.required_end;
        let is_in_one_segment = !self.has_entries_in_flight()
            || self.end.segment_base_offset == self.journaled_end.segment_base_offset;
        let is_attended = self.is_in_lane || !self.needs_lane();
        assert!(are_in_order && is_in_one_segment && is_attended, "{self:?}");
    }
}

#[cfg(test)]
#[path = "state_test.rs"]
mod state_test;
