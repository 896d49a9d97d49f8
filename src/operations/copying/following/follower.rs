//! The stages through which one partition goes while it is copied. Pure.
//!
//! ```text
//! Unrouted → Waiting    it has its leaders; a new route leads here from any stage
//! Waiting  → Matching   an attempt begins
//! Matching → Fetching   the source has the copy's last record
//! Matching → Waiting    after any error, and so does Fetching
//! ```
//!
//! So each error leads to a new match. The source may have got another history meanwhile, even under the same
//! leader epoch, as when its disk is put back to an older state.

use std::rc::Rc;

use crate::reading::Place;
use crate::reading::session::Fetched;
use crate::{CopyError, CopyResult, refuse};
use kavka_concepts::TopicPartition;

/// A gap that the user accepts is passed after so many probes in a row have found nothing.
const PROBES_OF_A_GAP: u32 = 3;

/// From this size on, it is worth waiting before refused batches are fetched again.
const COSTLY_BYTES: usize = 1 << 20;
const BACK_OFF_ROUNDS_MAX: u32 = 32;

/// The leader at the source, and the one at the destination if that is a cluster.
pub(crate) type TrackId = (i32, Option<i32>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route<T> {
    pub source: Place,
    pub copy: T,
    pub track: TrackId,
}

/// Each attempt has an allocation of its own, which tells it from earlier attempts on the same route.
pub type Attempt<T> = Rc<Route<T>>;

/// The offsets that a copy has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Copied {
    pub start: i64,
    pub end: i64,
    /// As far as the sink knows, it has the marker of each transaction that begins below this offset.
    pub decided_end: i64,
}

/// Whether a copy has all that its source had at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    Reached { seen_ms: i64 },
    Pending { since_ms: i64 },
}

#[derive(Debug)]
enum Stage<T> {
    Unrouted,
    Waiting(Route<T>),
    Matching(Attempt<T>),
    Fetching(Attempt<T>, Fetching),
}

#[derive(Debug)]
struct Fetching {
    offset: i64,
    /// True if the last answer in this attempt has named the source's end.
    knows_end: bool,
    flow: Flow,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flow {
    Moving,
    /// It was behind at the last look, and has got nothing since. It may just be waiting for its turn.
    Stalled,
    /// So many probes have got this high watermark, but no batch.
    Silent {
        end: i64,
        probes: u32,
    },
}

#[derive(Debug)]
pub struct Follower<T> {
    copy_id: String,
    stage: Stage<T>,
    obstacle: Option<CopyError>,
    copied: Copied,
    source_start: i64,
    source_end: Option<i64>,
    allowed_start: i64,
    /// An end of the source that the copy has not reached, and when it was seen.
    goal: Option<(i64, i64)>,
    /// True if the last attempt has ended because its first response came long after its match.
    repeats_match: bool,
    /// How many rounds of attempts it had to sit out after the last refusal, and how many of them are left.
    back_off_rounds: u32,
    rounds_left: u32,
}

impl<T> Route<T> {
    pub fn name(&self) -> &TopicPartition {
        &self.source.name
    }
}

impl<T: Clone + PartialEq> Follower<T> {
    pub(super) fn new(copy_id: &str) -> Self {
        Self {
            copy_id: copy_id.to_owned(),
            stage: Stage::Unrouted,
            obstacle: None,
            copied: Copied::default(),
            source_start: 0,
            source_end: None,
            allowed_start: 0,
            goal: None,
            repeats_match: false,
            back_off_rounds: 0,
            rounds_left: 0,
        }
    }

    /// The topic's id at the destination, or the folder of its generation in a backup.
    pub fn copy_id(&self) -> &str {
        &self.copy_id
    }

    pub fn obstacle(&self) -> Option<&CopyError> {
        self.obstacle.as_ref()
    }

    pub fn copied(&self) -> Copied {
        self.copied
    }

    pub fn source_start(&self) -> i64 {
        self.source_start
    }

    /// The source's end, if its last answer in this attempt has named one.
    pub fn current_source_end(&self) -> Option<i64> {
        self.source_end
            .filter(|_| matches!(&self.stage, Stage::Fetching(_, it) if it.knows_end))
    }

    pub fn lag(&self) -> Option<i64> {
        Some(self.source_end?.saturating_sub(self.copied.end).max(0))
    }

    /// While it is fetched, the source's leader epoch under which the copy was found to be a prefix.
    pub fn matched_epoch(&self) -> Option<i32> {
        match &self.stage {
            Stage::Fetching(attempt, _) => Some(attempt.source.epoch),
            _ => None,
        }
    }

    /// The log start up to which the copy may delete.
    pub fn allowed_start(&self) -> i64 {
        self.allowed_start
    }

    pub fn allow_start(&mut self, offset: i64) {
        self.allowed_start = self.allowed_start.max(offset);
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.stage, Stage::Waiting(_))
    }

    pub(super) fn is_in(&self, attempt: &Attempt<T>) -> bool {
        matches!(&self.stage, Stage::Matching(own) | Stage::Fetching(own, _) if Rc::ptr_eq(own, attempt))
    }

    fn route(&self) -> Option<&Route<T>> {
        match &self.stage {
            Stage::Unrouted => None,
            Stage::Waiting(route) => Some(route),
            Stage::Matching(attempt) | Stage::Fetching(attempt, _) => Some(attempt),
        }
    }

    fn fetching(&mut self) -> &mut Fetching {
        match &mut self.stage {
            Stage::Fetching(_, fetching) => fetching,
            _ => unreachable!("a partition is fetched only after its attempt has matched"),
        }
    }

    pub(super) fn fetch_offset(&mut self) -> i64 {
        self.fetching().offset
    }

    /// Returns true if the route is new.
    pub(super) fn on_route(&mut self, route: CopyResult<Route<T>>) -> bool {
        let is_new = route.as_ref().is_ok_and(|it| Some(it) != self.route());
        match route {
            Ok(route) if is_new => self.stage = Stage::Waiting(route),
            Ok(_) => {}
            Err(error) => (self.stage, self.obstacle) = (Stage::Unrouted, Some(error)),
        }
        is_new
    }

    pub(super) fn begin_attempt(&mut self) -> Option<Attempt<T>> {
        let Stage::Waiting(route) = &self.stage else {
            return None;
        };
        if self.rounds_left > 0 {
            self.rounds_left -= 1;
            return None;
        }
        let attempt = Rc::new(route.clone());
        self.stage = Stage::Matching(attempt.clone());
        Some(attempt)
    }

    /// The obstacle stays until something is copied, since the same error may well come again.
    pub(super) fn on_matched(&mut self, copied: Copied, offset: i64) {
        let Stage::Matching(attempt) = &self.stage else {
            unreachable!("an attempt is matched once")
        };
        let fetching = Fetching {
            offset,
            knows_end: false,
            flow: Flow::Moving,
        };
        (self.stage, self.copied) = (Stage::Fetching(attempt.clone(), fetching), copied);
    }

    /// The sink has refused so many bytes, and the next fetch would bring them again.
    pub(super) fn on_refusal(&mut self, bytes: usize) {
        if bytes >= COSTLY_BYTES {
            self.back_off_rounds = (2 * self.back_off_rounds).clamp(2, BACK_OFF_ROUNDS_MAX);
            self.rounds_left = self.back_off_rounds;
        }
    }

    /// Returns true if the match must be repeated. A slow source is always late, so that happens only once.
    pub(super) fn on_first_response(&mut self, is_late: bool) -> bool {
        self.repeats_match = is_late && !self.repeats_match;
        self.repeats_match
    }

    pub(super) fn on_failure(&mut self, error: CopyError) {
        self.stage = self.route().cloned().map_or(Stage::Unrouted, Stage::Waiting);
        self.obstacle = Some(error);
    }

    /// A busy broker that reads from an object store may answer with -1 for both ends of the log.
    pub(super) fn on_fetched(&mut self, name: &TopicPartition, fetched: &Fetched) -> CopyResult {
        let (fetching, knows_end) = (self.fetching(), fetched.high_watermark >= 0);
        let offset = fetching.offset;
        if fetched.log_start > offset {
            refuse!("The source has deleted offset {offset} of {name}.");
        }
        fetching.knows_end = knows_end;
        if knows_end {
            let is_silent = matches!(fetching.flow, Flow::Silent { .. }) && offset < fetched.high_watermark;
            self.obstacle
                .take_if(|_| fetched.batches.is_empty() && !is_silent);
            (self.source_start, self.source_end) = (fetched.log_start, Some(fetched.high_watermark));
        }
        Ok(())
    }

    pub(super) fn on_taken(&mut self, next_offset: i64) {
        let fetching = self.fetching();
        assert!(
            next_offset > fetching.offset,
            "a copy never goes back within an attempt"
        );
        (fetching.offset, fetching.flow) = (next_offset, Flow::Moving);
        self.back_off_rounds = 0;
    }

    pub fn on_copied(&mut self, copied: Copied) {
        self.obstacle.take_if(|_| copied.end > self.copied.end);
        self.copied = copied;
    }

    /// Returns the offset to probe, if the partition is behind and has got nothing since the last call.
    pub(super) fn look_for_stall(&mut self) -> Option<i64> {
        let (end, fetching) = (self.current_source_end(), self.fetching());
        fetching.flow = match fetching.flow {
            _ if end.is_some_and(|end| end <= fetching.offset) => Flow::Moving,
            Flow::Moving => Flow::Stalled,
            Flow::Stalled | Flow::Silent { .. } => return Some(fetching.offset),
        };
        None
    }

    /// Notes a probe that has got no batch. That proves nothing: an old broker's compaction can remove the
    /// last batches of a log, but a slow object store looks the same. Returns the end of what may be such a
    /// gap, once the silence has lasted. A log that grows has batches at its end, so the count begins anew.
    pub(super) fn on_silence(&mut self, end: i64, obstacle: CopyError) -> Option<i64> {
        let fetching = self.fetching();
        if (0..=fetching.offset).contains(&end) {
            return None;
        }
        let probes = match fetching.flow {
            Flow::Silent { end: known, probes } if known == end => probes.saturating_add(1),
            _ => 1,
        };
        fetching.flow = Flow::Silent { end, probes };
        self.obstacle = Some(obstacle);
        (end >= 0 && probes >= PROBES_OF_A_GAP).then_some(end)
    }

    /// Once the copy has reached its goal, the source's end as of `at_ms` becomes the next.
    pub fn advance_goal(&mut self, at_ms: i64) -> Goal {
        let (goal, seen_ms) = *self.goal.get_or_insert((self.source_end.unwrap_or(0), at_ms));
        match self.current_source_end() {
            // A source that has lost records may never reach its old end again.
            Some(end) if self.obstacle.is_none() && self.copied.end >= goal.min(end) => {
                self.goal = (self.copied.end < end).then_some((end, at_ms));
                Goal::Reached { seen_ms }
            }
            _ => Goal::Pending { since_ms: seen_ms },
        }
    }

    /// A copy that passes over deleted offsets has not reached the goals among them.
    pub fn forget_goal(&mut self) {
        self.goal = None;
    }
}

#[cfg(test)]
#[path = "follower_test.rs"]
mod follower_test;
