//! Decides which offsets are read next, and which records make a page. Pure.
//!
//! A log can only be fetched forwards, so a search for older records goes back one window of offsets at a
//! time: it fetches the last few offsets that are left, and then those before them.
//!
//! The caller drives a search in rounds of fetches. It makes those that `next_fetches` returns at the same
//! time, and gives each answer to `absorb` or each error to `fail`. The page is complete when `next_fetches`
//! returns none.
//!
//! A page holds all matches between the offset at which a lane began and the one at which it stands.
//! Timestamps only decide how the lanes are merged. So a page that begins where another ended neither skips
//! nor repeats a record, whatever the timestamps are.
//!
//! A record's timestamp may not fit its offset, as when it was sent again with its original time. It is then
//! sorted by the times of its neighbours. If a lane has the times 10, 900 and 12, the second record counts as
//! 12 in a search for newer ones. Otherwise the third would wait until all other lanes have reached 900.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use super::row::{Cut, Row};
use kavka_cluster_client::consumer::{ConsumerRecord, Slice, SliceReading};
use kavka_concepts::TopicPartition;
use kavka_tools::records::{Decoder, INFLATED_BATCH_MAX, Query, Undecided, unread_batch};

const FETCH_BYTES_MAX: usize = 1 << 20;
const FETCH_BYTES_MIN: usize = 16 << 10;
/// Each fetch of a lane asks for this many times the bytes of the one before.
const FETCH_GROWTH: usize = 4;
/// The first windows of all lanes together hold this many offsets. That is more than a page needs, because
/// a record with an unfitting time can be sorted by its neighbours only if they are in the same window.
const FIRST_WINDOWS: usize = 250;
/// A lane fails after this many fetches that have brought nothing.
const EMPTY_FETCHES_MAX: usize = 3;
/// This many unreadable batches are described to the user. The rest are only counted.
const NAMED_BATCHES_MAX: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Older,
    Newer,
}

impl Direction {
    /// Turns a time or an offset into a number that grows as the search goes on. `!` reverses the
    /// order as a minus would, but cannot overflow.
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
    /// The number of offsets in its next window.
    window: i64,
    fetch_bytes: usize,
    empty_fetches: usize,
}

impl Lane {
    /// True if it has offsets left, and can still add to the page.
    fn is_open(&self) -> bool {
        !self.left.is_empty() && !self.is_outrun && self.failure.is_none()
    }

    /// Moves the lane past the offsets that a fetch of `size` bytes has brought from `start` on, and sets its
    /// next window. Returns false if the lane stays where it is, because the fetch was empty or fell short of
    /// the window's end. The caller must then drop the matches, since their offsets are still left to read.
    fn advance(
        &mut self,
        direction: Direction,
        fetch: LaneFetch,
        start: i64,
        size: usize,
        reading: &SliceReading,
    ) -> bool {
        // `reached` is the offset up to which the wanted records were read.
        if reading.reached <= fetch.offset {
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
                let half = (self.left.end - fetch.offset) / 2;
                self.window = half.min(reading.reached - fetch.offset).max(1);
                return false;
            }
            Direction::Older => {
                self.window = self.next_window(start, size, reading);
                self.left.end = start;
            }
        }
        true
    }

    /// Estimates how many offsets one fetch can bring and inflate, if the records stay as large as those of
    /// the window that was just read from `start` on. A window that does not fit is fetched in vain, so the
    /// next one has only 80 % of the estimate, and is at most eight times as long as the one just read.
    fn next_window(&self, start: i64, size: usize, reading: &SliceReading) -> i64 {
        let read_offsets = (self.left.end - start) as f64;
        let fetched_offsets = (reading.slice_end - start) as f64;
        let fit_in_fetch = fetched_offsets * self.fetch_bytes as f64 / size.max(1) as f64;
        let fit_inflated = read_offsets * INFLATED_BATCH_MAX as f64 / reading.inflated_bytes.max(1) as f64;
        let aim = 0.8 * fit_in_fetch.min(fit_inflated);
        (aim.min(8.0 * read_offsets) as i64).max(1)
    }
}

/// A fetch that the search asks for.
#[derive(Debug, Clone, Copy)]
pub(super) struct LaneFetch {
    /// An index into `Search::lanes`.
    pub(super) lane: usize,
    pub(super) offset: i64,
    pub(super) bytes_max: usize,
}

/// Where a match stands on the page. The rows are sorted by these fields, in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PlaceOnPage {
    time_rank: i64,
    lane: usize,
    offset_rank: i64,
}

pub(super) struct Search {
    direction: Direction,
    pub(super) query: Query,
    decoder: Decoder,
    rows_max: usize,
    /// The most that the fetches of one round may ask for together.
    pub(super) round_bytes_max: usize,
    pub(super) lanes: Vec<Lane>,
    page: BTreeMap<PlaceOnPage, Row>,
    /// True once a match has been found for the next page.
    has_further_match: bool,
    offsets_at_first: i64,
    pub(super) fetched_bytes: usize,
    pub(super) inflated_bytes: usize,
    /// A sentence about each of the first batches that could not be read.
    pub(super) unread_batches: Vec<String>,
    pub(super) unread_batch_count: usize,
    /// The records that could not be decoded, and so may or may not match.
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
        let lanes_to_read = ranges
            .iter()
            .filter(|(_, range)| !range.is_empty())
            .count()
            .max(1);
        // The first fetches are small, and the lanes share them out. `absorb` lets them grow. With the `+ 2`,
        // no window is empty, however many lanes there are.
        let window = (FIRST_WINDOWS / lanes_to_read + 2) as i64;
        let fetch_bytes = (FETCH_BYTES_MAX / FETCH_GROWTH / lanes_to_read).max(FETCH_BYTES_MIN);
        let lane = |(partition, left)| Lane {
            partition,
            left,
            failure: None,
            is_outrun: false,
            match_rank: i64::MIN,
            seen_rank: i64::MIN,
            window,
            fetch_bytes,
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
            has_further_match: false,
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
            .map(|lane| (lane.left.end - lane.left.start).max(0))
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

    /// True if the lane has passed the time of the last row of a full page. The search goes on until it has a
    /// match for the next page too, so that no link leads to an empty one.
    fn is_beyond_page(&self, lane: &Lane) -> bool {
        let last_row = self.page.last_key_value();
        self.has_further_match && last_row.is_some_and(|(place, _)| lane.seen_rank >= place.time_rank)
    }

    /// The fetches of the next round, for the lanes that are furthest behind in time. A complete page needs
    /// none.
    pub(super) fn next_fetches(&self, count_max: usize) -> Vec<LaneFetch> {
        let lanes = self.lanes.iter().enumerate();
        let mut open = Vec::from_iter(lanes.filter(|(_, lane)| lane.is_open() && !self.is_beyond_page(lane)));
        open.sort_by_key(|(_, lane)| lane.seen_rank);
        let mut fetches = Vec::new();
        let mut round_bytes = 0_usize;
        for (index, lane) in open.into_iter().take(count_max) {
            round_bytes += lane.fetch_bytes;
            // The first fetch is made whatever its size, so that the search always advances.
            if !fetches.is_empty() && round_bytes > self.round_bytes_max {
                break;
            }
            let offset = match self.direction {
                Direction::Newer => lane.left.start,
                Direction::Older => lane.left.end.saturating_sub(lane.window).max(lane.left.start),
            };
            fetches.push(LaneFetch {
                lane: index,
                offset,
                bytes_max: lane.fetch_bytes,
            });
        }
        fetches
    }

    pub(super) fn fail(&mut self, fetch: LaneFetch, reason: String) {
        if let Some(lane) = self.lanes.get_mut(fetch.lane) {
            lane.failure = Some(reason);
        }
    }

    /// Reads the batches that a fetch has brought, moves its lane past them, and offers their matches.
    pub(super) fn absorb(&mut self, fetch: LaneFetch, slice: Slice) {
        let (direction, size) = (self.direction, slice.bytes.len());
        self.fetched_bytes = self.fetched_bytes.saturating_add(size);
        let Some(lane) = self.lanes.get_mut(fetch.lane).filter(|lane| !lane.is_outrun) else {
            return;
        };
        // The first batch may begin before the fetched offset. It is inflated as a whole anyway, so its
        // earlier records are read too, as far as the lane has them left.
        let batch_start = slice.base_offset().unwrap_or(fetch.offset);
        let start = batch_start.min(fetch.offset).max(lane.left.start);
        // `advance` moves the lane past all that was read, even past matches that the page has no room for.
        // So one match more than a page holds is kept. `offer` is sure to push that match out, which sets the
        // lane back to where the next page must begin.
        let mut sifted = Sifted::new(direction, self.rows_max + 1);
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
            Err(error) => return self.fail(fetch, error.to_string()),
        };
        self.inflated_bytes = self.inflated_bytes.saturating_add(reading.inflated_bytes);
        lane.fetch_bytes = (lane.fetch_bytes * FETCH_GROWTH)
            .min(FETCH_BYTES_MAX)
            .min(self.round_bytes_max);
        let has_advanced = lane.advance(direction, fetch, start, size, &reading);
        if !has_advanced {
            return;
        }
        lane.seen_rank = sifted.seen_rank.unwrap_or(lane.seen_rank);
        sifted.lower_outlying_ranks();
        self.undecided.count += sifted.undecided.count;
        self.undecided.reason = self.undecided.reason.take().or(sifted.undecided.reason);
        self.note_unread_batches(fetch.lane, &reading);
        for (rank, row) in sifted.matches {
            self.offer(fetch.lane, rank, row);
        }
    }

    fn note_unread_batches(&mut self, lane_index: usize, reading: &SliceReading) {
        let Some(lane) = self.lanes.get(lane_index) else {
            return;
        };
        self.unread_batch_count += reading.unread.len();
        let room = NAMED_BATCHES_MAX.saturating_sub(self.unread_batches.len());
        for (offsets, error) in reading.unread.iter().take(room) {
            self.unread_batches
                .push(unread_batch(&lane.partition, offsets, error));
        }
    }

    /// Puts a match on the page, and pushes the last row out if that overfills it.
    fn offer(&mut self, lane_index: usize, time_rank: i64, row: Row) {
        let Some(lane) = self.lanes.get_mut(lane_index).filter(|lane| !lane.is_outrun) else {
            return;
        };
        lane.match_rank = lane.match_rank.max(time_rank);
        let place = PlaceOnPage {
            time_rank: lane.match_rank,
            lane: lane_index,
            offset_rank: self.direction.rank(row.offset),
        };
        self.page.insert(place, row);
        if self.page.len() > self.rows_max {
            self.push_out_last_row();
        }
    }

    /// Gives the row's offset back to its lane, so that the next page begins with it.
    fn push_out_last_row(&mut self) {
        if let Some((place, row)) = self.page.pop_last()
            && let Some(lane) = self.lanes.get_mut(place.lane)
        {
            self.has_further_match = true;
            lane.is_outrun = true;
            match self.direction {
                Direction::Newer => lane.left.start = row.offset,
                // The end of a range is exclusive.
                Direction::Older => lane.left.end = row.offset + 1,
            }
        }
    }
}

/// What one fetch holds for the search.
struct Sifted {
    direction: Direction,
    matches_max: usize,
    /// Each has the rank of its time. They are in the direction of the search.
    matches: VecDeque<(i64, Row)>,
    /// The highest timestamp among the records so far.
    latest_ms: i64,
    /// The rank of the time of the record that lies furthest in the direction of the search.
    seen_rank: Option<i64>,
    undecided: Undecided,
}

impl Sifted {
    fn new(direction: Direction, matches_max: usize) -> Self {
        Self {
            direction,
            matches_max,
            matches: VecDeque::new(),
            latest_ms: i64::MIN,
            seen_rank: None,
            undecided: Undecided::default(),
        }
    }

    /// Takes the next record. Records come in the order of their offsets, even in a search for older ones.
    /// In such a search the first record is the furthest, and each match goes in front of the earlier ones.
    fn see(&mut self, record: &ConsumerRecord<'_>, query: &Query, decoder: &mut Decoder) {
        let is_forwards = self.direction == Direction::Newer;
        if is_forwards || self.seen_rank.is_none() {
            self.seen_rank = Some(self.direction.rank(record.timestamp));
        }
        self.latest_ms = self.latest_ms.max(record.timestamp);
        // Going forwards, the first matches are the wanted ones. Going backwards, the last ones are, so each
        // record must be judged, and `truncate` below drops the earliest match.
        if is_forwards && self.matches.len() == self.matches_max {
            return;
        }
        // `note` counts the record if it could not be decoded.
        let is_match = self.undecided.note(query.judge(record, decoder));
        if !is_match {
            return;
        }
        let row = Row::of(record, Cut::FOR_A_LIST, query, decoder);
        if is_forwards {
            self.matches
                .push_back((self.direction.rank(record.timestamp), row));
        } else {
            // A record that is older than one before it in the log counts as being of that one's time.
            self.matches
                .push_front((self.direction.rank(self.latest_ms), row));
        }
        self.matches.truncate(self.matches_max);
    }

    /// Lowers each rank to the lowest that follows it, so that 10, 900, 12 become 10, 12, 12.
    fn lower_outlying_ranks(&mut self) {
        let mut lowest = i64::MAX;
        for (rank, _) in self.matches.iter_mut().rev() {
            lowest = lowest.min(*rank);
            *rank = lowest;
        }
    }
}

#[cfg(test)]
#[path = "search_test.rs"]
mod search_test;
