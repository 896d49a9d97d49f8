//! Weighs a node's wall clock against its monotonic clock and the clocks of the other nodes. Pure.
//!
//! An `origin_ms` is what a clock showed when this node's monotonic clock, the uptime, was 0. It
//! stays the same while time passes, so what a node has once said stays usable.

use std::collections::{BTreeMap, BTreeSet};

use crate::node_report::ClockDoubt;

/// A smaller jump or difference is not worth a correction.
pub(super) const TOLERANCE_MS: i64 = 5000;
/// Clocks agree if they are at most this far apart, because a machine without NTP drifts by minutes.
pub const OUTVOTED_BEYOND_MS: i64 = 15 * 60_000;
/// The clock of an absent node counts for this long, and so does an agreement that is not renewed.
const MEMORY_MS: i64 = 24 * 3_600_000;
/// A node fetches before it has registered, and one that is removed must not count for long.
const MEMORY_OF_STRANGERS_MS: i64 = 60_000;
const VOTES_MAX: usize = 4096;
/// A start that waits longer for the other clocks is reported.
const USUAL_WAIT_MS: i64 = 30_000;
/// A peer's larger number is nonsense, and could overflow.
const TIME_MAX_MS: i64 = 1 << 60;

/// What a node tells another.
#[derive(Debug, Clone, Copy)]
pub(super) struct Statement {
    steady_ms: i64,
    /// The earliest and the latest time of the sender's agreement, and its age.
    agreement: Option<[i64; 3]>,
}

impl Statement {
    pub fn encode(&self) -> Vec<u8> {
        let numbers = [self.steady_ms].into_iter();
        let numbers = numbers.chain(self.agreement.into_iter().flatten());
        numbers.flat_map(i64::to_be_bytes).collect()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let number = |index: usize| {
            let number = i64::from_be_bytes(*bytes.get(index * size_of::<i64>()..)?.first_chunk()?);
            (0..TIME_MAX_MS).contains(&number).then_some(number)
        };
        let agreement = || Some([number(1)?, number(2)?, number(3)?]);
        Some(Self {
            steady_ms: number(0)?,
            agreement: agreement(),
        })
    }
}

#[derive(Debug, Clone, Copy)]
struct Vote {
    /// It is `None` for a node that says nothing of its clock, which does not count among the nodes.
    origin_ms: Option<i64>,
    heard_ms: i64,
}

#[derive(Debug, Clone, Copy)]
struct Agreement {
    earliest_origin_ms: i64,
    latest_origin_ms: i64,
    /// The uptime at which its oldest vote was given.
    heard_ms: i64,
}

impl Agreement {
    /// How far this origin lies beyond those of the agreement. It is negative below them.
    fn excess_ms(&self, origin_ms: i64) -> i64 {
        origin_ms - origin_ms.min(self.latest_origin_ms).max(self.earliest_origin_ms)
    }
}

/// The wall clock has been on one side of the steady time since `since_ms`, and always by `least_ms` or more.
#[derive(Debug, Clone, Copy)]
struct Jump {
    since_ms: i64,
    least_ms: i64,
}

#[derive(Debug)]
pub(super) struct ClockEvidence {
    node_id: i32,
    patience_ms: i64,
    /// The uptime of the last observation.
    now_ms: i64,
    wall_origin_ms: i64,
    steady_origin_ms: i64,
    jump: Option<Jump>,
    nodes: Option<BTreeSet<i32>>,
    votes: BTreeMap<i32, Vote>,
    agreement: Option<Agreement>,
    /// A clock can be wrong from the start, so nothing expires until the others had their say.
    waiting_since_ms: Option<i64>,
}

impl ClockEvidence {
    pub fn new(node_id: i32, patience_ms: i64, uptime_ms: i64, wall_ms: i64) -> Self {
        Self {
            node_id,
            patience_ms,
            now_ms: uptime_ms,
            wall_origin_ms: wall_ms - uptime_ms,
            steady_origin_ms: wall_ms - uptime_ms,
            jump: None,
            nodes: None,
            votes: BTreeMap::new(),
            agreement: None,
            waiting_since_ms: Some(uptime_ms),
        }
    }

    /// Takes a reading of both clocks. All other methods act at the time of the last one.
    pub fn observe(&mut self, uptime_ms: i64, wall_ms: i64) {
        (self.now_ms, self.wall_origin_ms) = (uptime_ms, wall_ms - uptime_ms);
        self.agreement.take_if(|it| uptime_ms - it.heard_ms > MEMORY_MS);
        self.waiting_since_ms
            .take_if(|since_ms| uptime_ms - *since_ms >= self.patience_ms);

        let jumped_ms = self.wall_origin_ms - self.steady_origin_ms;
        let is_confirmed = |it: Agreement| it.excess_ms(self.wall_origin_ms).abs() <= TOLERANCE_MS;
        if jumped_ms.abs() <= TOLERANCE_MS || self.agreement.is_some_and(is_confirmed) {
            (self.steady_origin_ms, self.jump) = (self.wall_origin_ms, None);
            return;
        }
        // A further jump does not begin the wait anew, or a laptop that often sleeps would never catch up.
        self.jump
            .take_if(|jump| jump.least_ms.signum() != jumped_ms.signum());
        let jump = self.jump.get_or_insert(Jump {
            since_ms: uptime_ms,
            least_ms: jumped_ms,
        });
        if jumped_ms.abs() < jump.least_ms.abs() {
            jump.least_ms = jumped_ms;
        }
        if uptime_ms - jump.since_ms >= self.patience_ms {
            self.steady_origin_ms += jump.least_ms;
            self.jump = None;
        }
    }

    pub fn set_nodes(&mut self, nodes: Option<BTreeSet<i32>>) {
        self.nodes = nodes;
        self.count_votes();
    }

    pub fn stop_waiting(&mut self) {
        self.waiting_since_ms = None;
    }

    pub fn statement(&self) -> Statement {
        let now_ms = self.now_ms;
        let time_ms = |origin_ms: i64| (origin_ms + now_ms).max(0);
        let of_agreement = |it: Agreement| {
            let age_ms = now_ms - it.heard_ms;
            [
                time_ms(it.earliest_origin_ms),
                time_ms(it.latest_origin_ms),
                age_ms,
            ]
        };
        Statement {
            steady_ms: time_ms(self.steady_origin_ms),
            agreement: self.agreement.map(of_agreement),
        }
    }

    pub fn hear_fetch(&mut self, sender: i32, statement: Option<Statement>) {
        let has_room = self.votes.len() < VOTES_MAX || self.votes.contains_key(&sender);
        if sender < 0 || sender == self.node_id || !has_room {
            return;
        }
        let heard_ms = self.now_ms;
        let origin_ms = statement.map(|it| it.steady_ms - heard_ms);
        self.votes.insert(sender, Vote { origin_ms, heard_ms });
        // A new leader may learn of the last agreement only from a follower.
        if let Some(statement) = &statement {
            self.take_agreement(statement);
        }
        self.count_votes();
    }

    /// A follower counts no votes, because it hears too few to find the closest majority.
    pub fn hear_leader(&mut self, statement: Option<Statement>) {
        match statement {
            Some(statement) => self.take_agreement(&statement),
            // A leader that says nothing passes no votes on, so there is nothing to wait for.
            None => self.stop_waiting(),
        }
    }

    /// A statement that was delayed makes its times look earlier, which deletes nothing.
    fn take_agreement(&mut self, statement: &Statement) {
        let heard_ms = self.now_ms;
        if let Some([earliest_ms, latest_ms, age_ms]) = statement.agreement {
            let told = Agreement {
                earliest_origin_ms: earliest_ms - heard_ms,
                latest_origin_ms: latest_ms - heard_ms,
                heard_ms: heard_ms - age_ms,
            };
            // The margin keeps two nodes from renewing an old agreement by passing it to and fro.
            self.agree_if_newer(told, TOLERANCE_MS);
        }
    }

    /// Without a new agreement the old one stays, as when one of the two right clocks of three is away.
    fn count_votes(&mut self) {
        let (Some(nodes), now_ms) = (&self.nodes, self.now_ms) else {
            return;
        };
        self.votes.retain(|id, vote| match nodes.contains(id) {
            true => now_ms - vote.heard_ms <= MEMORY_MS,
            false => now_ms - vote.heard_ms <= MEMORY_OF_STRANGERS_MS,
        });
        let others = self.votes.values();
        let others = others.filter_map(|vote| Some((vote.origin_ms?, vote.heard_ms)));
        let mut clocks = Vec::from_iter(others.chain([(self.steady_origin_ms, now_ms)]));
        let is_unheard = |id: &&i32| **id != self.node_id && !self.votes.contains_key(id);
        let node_count = clocks.len() + nodes.iter().filter(is_unheard).count();
        // One clock alone makes no agreement, or it would outvote the next node that joins.
        if node_count == 1 {
            return self.stop_waiting();
        }
        clocks.sort_unstable();
        let majorities = clocks.windows(node_count / 2 + 1).map(|majority| Agreement {
            earliest_origin_ms: majority[0].0,
            latest_origin_ms: majority[majority.len() - 1].0,
            heard_ms: majority.iter().fold(now_ms, |oldest, clock| oldest.min(clock.1)),
        });
        let spread_ms = |it: &Agreement| it.latest_origin_ms - it.earliest_origin_ms;
        let closest = majorities.min_by_key(|it| (spread_ms(it) / TOLERANCE_MS, now_ms - it.heard_ms));
        if let Some(closest) = closest.filter(|it| spread_ms(it) <= OUTVOTED_BEYOND_MS) {
            self.agree_if_newer(closest, 0);
        }
    }

    fn agree_if_newer(&mut self, new: Agreement, margin_ms: i64) {
        let is_older = |old: Agreement| old.heard_ms + margin_ms <= new.heard_ms;
        if self.agreement.is_none_or(is_older) {
            self.agreement = Some(new);
            self.stop_waiting();
        }
    }

    /// The node stamps with this time, or with its wall clock if that is later.
    pub fn stamp_origin_ms(&self) -> i64 {
        let agreed = self.agreement.map_or(i64::MIN, |it| it.earliest_origin_ms);
        self.steady_origin_ms.max(agreed)
    }

    /// Things expire by this time, or by the wall clock if that is earlier. With `None`, nothing does.
    pub fn expiry_origin_ms(&self) -> Option<i64> {
        let earliest_ms = self.steady_origin_ms.min(self.agreed_origin_ms());
        self.waiting_since_ms.is_none().then_some(earliest_ms)
    }

    /// The latest time that the majority would not contradict.
    pub fn agreed_origin_ms(&self) -> i64 {
        self.agreement
            .map_or(i64::MAX, |it| it.latest_origin_ms + TOLERANCE_MS)
    }

    pub fn doubt(&self) -> Option<ClockDoubt> {
        let excess_ms = self.agreement.map(|it| it.excess_ms(self.steady_origin_ms));
        if let Some(ahead_ms) = excess_ms.filter(|ms| ms.abs() > OUTVOTED_BEYOND_MS) {
            return Some(ClockDoubt::Outvoted { ahead_ms });
        }
        let left_ms = |since_ms: i64| since_ms + self.patience_ms - self.now_ms;
        if let Some(since_ms) = self
            .waiting_since_ms
            .filter(|ms| self.now_ms - ms >= USUAL_WAIT_MS)
        {
            let left_ms = left_ms(since_ms);
            return Some(ClockDoubt::Unconfirmed { left_ms });
        }
        self.jump.map(|jump| ClockDoubt::Jumped {
            ahead_ms: self.wall_origin_ms - self.steady_origin_ms,
            left_ms: left_ms(jump.since_ms),
        })
    }
}
