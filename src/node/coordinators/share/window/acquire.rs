//! Decides which records a fetch acquires. Pure.
//!
//! A fetch asks where to read, reads the headers of batches there without holding the window, and offers
//! them. Another fetch may have taken the records by then, so it asks again until it has enough.
//!
//! Two limits of the group apply: how often a record is delivered, and how far beyond the window's start new
//! records are delivered (`limit`).

use std::ops::Range;

use kavka_io::clock::MonotonicMs;

use super::runs::{Lock, RecordState, Status};
use super::{Holder, Rules, Window, length_of};

/// The offsets of a batch in the log.
#[derive(Debug, Clone)]
pub(crate) struct BatchSpan {
    pub offsets: Range<i64>,
    /// False for a marker, for a batch without records, and for an aborted batch under read_committed.
    pub is_deliverable: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcquiredRange {
    pub offsets: Range<i64>,
    pub delivery_count: i16,
}

/// What one fetch may take of one partition, and what it has taken.
#[derive(Debug)]
pub(crate) struct Acquisition {
    holder: Holder,
    records_left: i64,
    /// True if `records_left` must not be exceeded. If it is false, the last batch is taken whole.
    is_exact: bool,
    /// Once an acquired range has this many records, the next batch begins a new range.
    batch_size: i64,
    /// The delivery count of the records, if they have failed so often that they go out by themselves.
    failing_count: Option<i16>,
    /// Nothing below this offset is taken any more, so the ranges ascend.
    cursor: i64,
    /// The response already has records of another partition.
    pub follows_other_records: bool,
    pub ranges: Vec<AcquiredRange>,
}

impl Acquisition {
    pub(crate) fn new(holder: Holder, max_records: i64, batch_size: i64, is_exact: bool) -> Self {
        Self {
            holder,
            records_left: max_records,
            is_exact,
            batch_size: if is_exact || batch_size <= 0 {
                i64::MAX
            } else {
                batch_size
            },
            failing_count: None,
            cursor: 0,
            follows_other_records: false,
            ranges: Vec::new(),
        }
    }

    pub(crate) fn records_left(&self) -> i64 {
        self.records_left
    }

    /// Decides whether records with this status may join the acquisition, which `is_first` says is empty.
    ///
    /// A record that keeps failing may take others with it. So after half of the allowed deliveries, the
    /// portion of records that go out with it is halved each time, and the last delivery is the only record
    /// of its response. With a limit of 5 and a first portion of 100, the fourth delivery has at most 50
    /// records, and the fifth has a single record. Admitting such a record narrows the acquisition to that
    /// portion and that delivery count.
    fn admit_and_narrow(&mut self, status: &Status, rules: &Rules, is_first: bool) -> bool {
        let (count, limit) = (status.delivery_count, rules.delivery_count_limit);
        if let Some(failing_count) = self.failing_count {
            return failing_count == count;
        }
        // Half of the limit, rounded up.
        let failing_from = (limit + 1) / 2;
        if count < failing_from {
            return true;
        }
        // A failing record must begin an acquisition, and at its last delivery the whole response.
        let is_last_delivery = count >= limit - 1;
        if !is_first || (is_last_delivery && self.follows_other_records) {
            return false;
        }
        // The cap keeps the shift within an `i64`.
        let halvings = (count - failing_from + 1).min(62);
        let portion = if is_last_delivery {
            1
        } else {
            status.first_portion >> halvings
        };
        self.records_left = self.records_left.min(portion.max(1));
        (self.failing_count, self.is_exact) = (Some(count), true);
        true
    }

    /// Adds `range` to `ranges`. Neighbours with the same delivery count form one range, which ends only
    /// between batches, once it has `batch_size` records.
    fn append(&self, ranges: &mut Vec<AcquiredRange>, range: AcquiredRange, is_within_batch: bool) {
        if let Some(last) = ranges.last_mut() {
            let continues_last =
                last.offsets.end == range.offsets.start && last.delivery_count == range.delivery_count;
            if continues_last && (is_within_batch || length_of(&last.offsets) < self.batch_size) {
                last.offsets.end = range.offsets.end;
                return;
            }
        }
        ranges.push(range);
    }
}

impl Window {
    /// The next offsets that can be acquired, if the log has them.
    pub(crate) fn next_available(&self, rules: &Rules) -> Option<Range<i64>> {
        self.available_from(0, rules)
    }

    /// Where the fetch should read next.
    pub(crate) fn wanted_by(&self, acquisition: &Acquisition, rules: &Rules) -> Option<Range<i64>> {
        if acquisition.records_left <= 0 {
            return None;
        }
        self.available_from(acquisition.cursor, rules)
    }

    /// The first available offsets from `cursor` on. They lie in a run, or else beyond the window's end.
    fn available_from(&self, cursor: i64, rules: &Rules) -> Option<Range<i64>> {
        let (end, limit) = (self.runs.end(), self.limit(rules));
        let runs = self.runs.overlapping(cursor..end);
        let available = runs.filter(|run| run.status.is_available()).map(|run| {
            let first = run.first.max(cursor);
            // The limit holds only for first deliveries. A last run of new records goes on past the window's
            // end.
            match run.status.delivery_count {
                0 if run.end == end => first..limit,
                0 => first..run.end.min(limit),
                _ => first..run.end,
            }
        });
        let beyond_end = std::iter::once(end.max(cursor)..limit);
        available.chain(beyond_end).find(|offsets| !offsets.is_empty())
    }

    /// From this offset on, a record is delivered for the first time only to finish a batch that is begun.
    fn limit(&self, rules: &Rules) -> i64 {
        self.runs.start().saturating_add(rules.record_locks_max)
    }

    /// Locks the records of `batches` that the acquisition may take, and adds them to its `ranges`. `batches`
    /// are what the log holds from the offset `from` on, in order and with none left out.
    pub(crate) fn acquire(
        &mut self,
        acquisition: &mut Acquisition,
        (from, batches): (i64, &[BatchSpan]),
        rules: &Rules,
        now_ms: MonotonicMs,
    ) {
        let Some(last) = batches.last() else { return };
        self.runs.extend_to(last.offsets.end);
        self.archive_offsets_without_records(from, batches);
        let ranges = self.choose(acquisition, batches, rules);
        let lock = Lock {
            holder: acquisition.holder,
            deadline_ms: now_ms.saturating_add(rules.lock_duration_ms.into()),
        };
        let changes = ranges.iter().map(|range| (range.offsets.clone(), range));
        self.runs.change(changes, |status, range| {
            assert!(status.is_available(), "{range:?} is acquired, but is {status:?}");
            if status.delivery_count == 0 {
                status.first_portion = length_of(&range.offsets);
            }
            status.state = RecordState::Acquired(lock);
            status.delivery_count = range.delivery_count;
        });
        acquisition.cursor = last.offsets.end;
        acquisition.ranges.extend(ranges);
    }

    /// Archives the gaps between the batches, and the batches that are not deliverable. The share coordinator
    /// need not store this, because the next leader finds the same in its log.
    fn archive_offsets_without_records(&mut self, from: i64, batches: &[BatchSpan]) {
        let mut previous_end = from;
        let empty = batches.iter().map(|batch| {
            let gap_start = previous_end;
            previous_end = batch.offsets.end;
            match batch.is_deliverable {
                true => (gap_start..batch.offsets.start, ()),
                false => (gap_start..batch.offsets.end, ()),
            }
        });
        self.runs.change(empty, |status, ()| {
            if status.is_available() {
                status.state = RecordState::Archived;
            }
        });
    }

    /// Picks the available offsets of `batches` in order, and deducts them from what the acquisition has
    /// left. The first run that finds no room or is not admitted ends the acquisition: nothing is left then.
    fn choose(
        &self,
        acquisition: &mut Acquisition,
        batches: &[BatchSpan],
        rules: &Rules,
    ) -> Vec<AcquiredRange> {
        let limit = self.limit(rules);
        let mut ranges: Vec<AcquiredRange> = Vec::new();
        for batch in batches.iter().filter(|batch| batch.is_deliverable) {
            let runs = self.runs.overlapping(batch.offsets.clone());
            let mut has_begun = false;
            for run in runs.filter(|run| run.status.is_available()) {
                let mut offsets = run.first.max(batch.offsets.start)..run.end.min(batch.offsets.end);
                let is_new = run.status.delivery_count == 0;
                // Unless the count must be exact, a batch that is begun is finished, even beyond the limits.
                let is_rounded_up = has_begun && !acquisition.is_exact;
                if is_new && offsets.start >= limit && !is_rounded_up {
                    continue;
                }
                let is_first = ranges.is_empty() && acquisition.ranges.is_empty();
                let has_room = acquisition.records_left > 0 || is_rounded_up;
                let is_admitted = has_room && acquisition.admit_and_narrow(&run.status, rules, is_first);
                if !is_admitted {
                    acquisition.records_left = 0;
                    return ranges;
                }
                // An exact acquisition stops within the batch: at its count, and for new records at `limit`.
                if acquisition.is_exact {
                    let end = offsets.start.saturating_add(acquisition.records_left);
                    offsets.end = offsets.end.min(end);
                    if is_new {
                        offsets.end = offsets.end.min(limit);
                    }
                }
                acquisition.records_left -= length_of(&offsets);
                let delivery_count = run.status.delivery_count.saturating_add(1);
                acquisition.append(
                    &mut ranges,
                    AcquiredRange {
                        offsets,
                        delivery_count,
                    },
                    has_begun,
                );
                has_begun = true;
            }
        }
        ranges
    }

    /// Undoes an acquisition whose records were not sent, so that it does not count as a delivery.
    pub(crate) fn take_back(&mut self, holder: Holder, ranges: &[AcquiredRange]) {
        let changes = ranges
            .iter()
            .map(|range| (range.offsets.clone(), range.delivery_count));
        self.runs.change(changes, |status, count| {
            if status.lock().is_some_and(|lock| lock.holder == holder) && status.delivery_count == *count {
                status.state = RecordState::Available;
                status.delivery_count -= 1;
            }
        });
    }
}
