//! Decides which offsets are read next, and which records make a page. Pure.
//!
//! Each partition is a lane that is read from one end. A page holds all matches between the offset at which
//! a lane began and the one at which it stands. Timestamps only choose among the lanes, so pages that begin
//! where others ended neither skip nor repeat a record, whatever the timestamps are.
//!
//! A record may have a time that does not fit its place, as when it was sent again with its original one.
//! It is then sorted by the times of its neighbours. By its own, it would hold up the rest of its lane for
//! thousands of pages.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use super::row::{Cut, Row};
use crate::cluster_client::consumer::{ConsumerRecord, Slice, SliceReading};
use crate::common::TopicPartition;
use crate::stable_sort::StableSort;
use crate::tools::records::{Decoder, INFLATED_BATCH_MAX, Query, Undecided, unread_batch};

const FETCH_BYTES_MAX: usize = 1 << 20;
const FETCH_BYTES_MIN: usize = 16 << 10;
/// The first windows of all lanes together hold this many offsets. That is more than a page needs, because
/// a record with an unfitting time can be sorted by its neighbours only if they are in the same window.
const FIRST_WINDOWS: usize = 250;
const EMPTY_FETCHES_MAX: usize = 3;
const NAMED_BATCHES_MAX: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Older,
    Newer,
}

impl Direction {
    /// Turns a time or an offset into a number that grows as the search goes on. `!` reverses the order as a
    /// minus would, but cannot overflow.
    fn rank(self, value: i64) -> i64 {
        if self == Self::Newer { value } else { !value }
    }
}

#[derive(Debug)]
pub(super) struct Lane {
    pub(super) partition: TopicPartition,
    /// The offsets that no page has dealt with.
    pub(super) left: Range<i64>,
    pub(super) failure: Option<String>,
    /// True once the page has no room for its next match.
    is_outrun: bool,
    /// The highest rank of time among its matches so far. A match is sorted into the page by this and not by
    /// its own time, so those of one lane keep the order of their offsets.
    match_rank: i64,
    /// The rank of the time of the last record that it has moved past, whether that matched or not.
    seen_rank: i64,
    /// A log can only be fetched forwards, so older records are read in windows of this many offsets.
    window: i64,
    fetch_bytes: usize,
    empty_fetches: usize,
}

impl Lane {
    /// Moves the lane past the offsets that a fetch of `size` bytes has brought from `start` on, and plans
    /// the next fetch. Returns false if the lane stays where it is, in which case the matches must be
    /// dropped.
    fn advance(
        &mut self,
        direction: Direction,
        step: Step,
        start: i64,
        size: usize,
        reading: &SliceReading,
    ) -> bool {
        if reading.reached <= step.offset {
            self.empty_fetches += 1;
            if self.empty_fetches >= EMPTY_FETCHES_MAX {
                self.failure = Some("Its leader sends no records. A quota may hold them back.".to_owned());
            }
            return false;
        }
        match direction {
            Direction::Newer => self.left.start = reading.reached,
            // The fetch did not reach the newest records of the window, which must come first. So the lane
            // tries again with a smaller window.
            Direction::Older if reading.reached < self.left.end => {
                let half = (self.left.end - step.offset) / 2;
                self.window = half.min(reading.reached - step.offset).max(1);
                return false;
            }
            // The next window is somewhat shorter than what a fetch holds if the records stay as dense.
            Direction::Older => {
                let length = (self.left.end - start) as f64;
                let by_fetch =
                    (reading.slice_end - start) as f64 * self.fetch_bytes as f64 / size.max(1) as f64;
                let by_inflation = length * INFLATED_BATCH_MAX as f64 / reading.inflated_bytes.max(1) as f64;
                // It aims at 80 % of the tighter bound, and grows at most eightfold in one step.
                self.window = ((0.8 * by_fetch.min(by_inflation)).min(8.0 * length) as i64).max(1);
                self.left.end = start;
            }
        }
        true
    }
}

/// A fetch that the search asks for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) lane: usize,
    pub(super) offset: i64,
    pub(super) bytes_max: usize,
}

pub(super) struct Search {
    direction: Direction,
    pub(super) query: Query,
    decoder: Decoder,
    rows_max: usize,
    /// The most that the fetches of one round may ask for together.
    pub(super) round_bytes_max: usize,
    pub(super) lanes: Vec<Lane>,
    /// The matches by the rank of their time, their lane, and the rank of their offset.
    page: BTreeMap<(i64, usize, i64), Row>,
    offsets_at_first: i64,
    pub(super) fetched_bytes: usize,
    pub(super) inflated_bytes: usize,
    /// A sentence about each of the first batches that could not be read.
    pub(super) unread_batches: Vec<String>,
    pub(super) unread_batch_count: usize,
    pub(super) undecided: Undecided,
}

impl Search {
    pub(super) fn new(
        ranges: Vec<(TopicPartition, Range<i64>)>,
        direction: Direction,
        query: Query,
        decoder: Decoder,
        rows_max: usize,
    ) -> Self {
        let count = ranges
            .iter()
            .filter(|(_, range)| !range.is_empty())
            .count()
            .max(1);
        let lane = |(partition, left)| Lane {
            partition,
            left,
            failure: None,
            is_outrun: false,
            match_rank: i64::MIN,
            seen_rank: i64::MIN,
            window: (FIRST_WINDOWS / count + 2) as i64,
            fetch_bytes: (FETCH_BYTES_MAX / 4 / count).max(FETCH_BYTES_MIN),
            empty_fetches: 0,
        };
        let mut search = Self {
            direction,
            query,
            decoder,
            rows_max,
            round_bytes_max: usize::MAX,
            lanes: ranges.into_iter().map(lane).collect(),
            page: BTreeMap::new(),
            offsets_at_first: 0,
            fetched_bytes: 0,
            inflated_bytes: 0,
            unread_batches: Vec::new(),
            unread_batch_count: 0,
            undecided: Undecided::default(),
        };
        search.offsets_at_first = search.offsets_left();
        search
    }

    pub(super) fn offsets_left(&self) -> i64 {
        self.lanes
            .iter()
            .map(|it| (it.left.end - it.left.start).max(0))
            .fold(0, i64::saturating_add)
    }

    pub(super) fn offsets_passed(&self) -> i64 {
        self.offsets_at_first - self.offsets_left()
    }

    pub(super) fn is_full(&self) -> bool {
        self.page.len() >= self.rows_max
    }

    /// The matches, in the direction of the search.
    pub(super) fn rows(&self) -> impl DoubleEndedIterator<Item = &Row> {
        self.page.values()
    }

    /// The offset at which the next page of this lane begins.
    pub(super) fn position(&self, lane: &Lane) -> i64 {
        if self.direction == Direction::Newer {
            lane.left.start
        } else {
            lane.left.end
        }
    }

    /// The next fetches, for the lanes that are furthest behind in time. A complete page needs none.
    pub(super) fn steps(&self, count_max: usize) -> Vec<Step> {
        let last_rank = self
            .page
            .last_key_value()
            .filter(|_| self.is_full())
            .map(|(key, _)| key.0);
        let mut open = Vec::from_iter(self.lanes.iter().enumerate().filter(|(_, lane)| {
            // The page is full, and this lane has passed the time of its last row.
            let is_beyond = last_rank.is_some_and(|rank| lane.seen_rank >= rank);
            !(lane.left.is_empty() || lane.is_outrun || is_beyond || lane.failure.is_some())
        }));
        open.stable_sort_by_key(|(_, lane)| lane.seen_rank);
        let step = |(index, lane): (usize, &Lane)| Step {
            lane: index,
            offset: match self.direction {
                Direction::Newer => lane.left.start,
                Direction::Older => lane.left.end.saturating_sub(lane.window).max(lane.left.start),
            },
            bytes_max: lane.fetch_bytes,
        };
        let mut round_bytes = 0;
        let fits = |step: &Step| {
            round_bytes += step.bytes_max;
            round_bytes == step.bytes_max || round_bytes <= self.round_bytes_max
        };
        open.into_iter()
            .take(count_max)
            .map(step)
            .take_while(fits)
            .collect()
    }

    pub(super) fn fail(&mut self, step: Step, reason: String) {
        if let Some(lane) = self.lanes.get_mut(step.lane) {
            lane.failure = Some(reason);
        }
    }

    /// Reads what the fetch of `step` has brought.
    pub(super) fn absorb(&mut self, step: Step, slice: Slice) {
        let (direction, size) = (self.direction, slice.bytes.len());
        self.fetched_bytes = self.fetched_bytes.saturating_add(size);
        let Some(lane) = self.lanes.get_mut(step.lane).filter(|lane| !lane.is_outrun) else {
            return;
        };
        // The first batch is inflated as a whole, so a window may as well begin with it.
        let start = slice
            .base_offset()
            .unwrap_or(step.offset)
            .min(step.offset)
            .max(lane.left.start);
        let mut sifted = Sifted {
            direction,
            // One match more than a page holds is sure to be pushed out, which marks where the next page
            // begins.
            room: self.rows_max + 1,
            matches: VecDeque::new(),
            latest_ms: i64::MIN,
            seen_rank: None,
            undecided: Undecided::default(),
        };
        let reading = slice.read(
            lane.partition.clone(),
            start..lane.left.end,
            INFLATED_BATCH_MAX,
            |record| {
                sifted.see(record, &self.query, &mut self.decoder);
            },
        );
        let reading = match reading {
            Ok(reading) => reading,
            Err(error) => return self.fail(step, error.to_string()),
        };
        self.inflated_bytes = self.inflated_bytes.saturating_add(reading.inflated_bytes);
        lane.fetch_bytes = (lane.fetch_bytes * 4)
            .min(FETCH_BYTES_MAX)
            .min(self.round_bytes_max);
        if !lane.advance(direction, step, start, size, &reading) {
            return;
        }
        lane.seen_rank = sifted.seen_rank.unwrap_or(lane.seen_rank);
        self.undecided.count += sifted.undecided.count;
        self.undecided.reason = self.undecided.reason.take().or(sifted.undecided.reason);
        self.unread_batch_count += reading.unread.len();
        let unread = reading
            .unread
            .iter()
            .take(NAMED_BATCHES_MAX.saturating_sub(self.unread_batches.len()));
        self.unread_batches
            .extend(unread.map(|(offsets, error)| unread_batch(&lane.partition, offsets, error)));
        // No match is sorted behind one that the search has found after it.
        let mut nearest = i64::MAX;
        for (rank, _) in sifted.matches.iter_mut().rev() {
            nearest = nearest.min(*rank);
            *rank = nearest;
        }
        for (rank, row) in sifted.matches {
            self.offer(step.lane, rank, row);
        }
    }

    /// Puts a match on the page. If that overfills it, the last row goes, and its lane ends before that row.
    fn offer(&mut self, index: usize, rank: i64, row: Row) {
        let Some(lane) = self.lanes.get_mut(index).filter(|lane| !lane.is_outrun) else {
            return;
        };
        lane.match_rank = lane.match_rank.max(rank);
        self.page
            .insert((lane.match_rank, index, self.direction.rank(row.offset)), row);
        if self.page.len() > self.rows_max
            && let Some(((_, index, _), row)) = self.page.pop_last()
            && let Some(lane) = self.lanes.get_mut(index)
        {
            lane.is_outrun = true;
            match self.direction {
                Direction::Newer => lane.left.start = row.offset,
                Direction::Older => lane.left.end = row.offset + 1,
            }
        }
    }
}

/// What one fetch holds for the search.
struct Sifted {
    direction: Direction,
    room: usize,
    /// Each has the rank of its time, and the nearest comes first.
    matches: VecDeque<(i64, Row)>,
    latest_ms: i64,
    seen_rank: Option<i64>,
    undecided: Undecided,
}

impl Sifted {
    /// Records arrive oldest first. So a search for older ones gets furthest with the first, and its nearest
    /// matches come last and push earlier ones out.
    fn see(&mut self, record: &ConsumerRecord<'_>, query: &Query, decoder: &mut Decoder) {
        let goes_on = self.direction == Direction::Newer;
        if goes_on || self.seen_rank.is_none() {
            self.seen_rank = Some(self.direction.rank(record.timestamp));
        }
        self.latest_ms = self.latest_ms.max(record.timestamp);
        if goes_on && self.matches.len() == self.room {
            return;
        }
        if self.undecided.note(query.judge(record, decoder)) {
            let row = Row::of(record, Cut::FOR_A_LIST, query, decoder);
            match goes_on {
                true => self.matches.push_back((record.timestamp, row)),
                false => self
                    .matches
                    .push_front((self.direction.rank(self.latest_ms), row)),
            }
            self.matches.truncate(self.room);
        }
    }
}

#[cfg(test)]
#[path = "search_test.rs"]
mod search_test;
