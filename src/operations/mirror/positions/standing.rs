//! Decides what a group is at the destination, and which of its positions are committed, kept or deleted.
//! Pure.
//!
//! A group is judged as a whole. One that has moved commits nothing on a quiet partition, so its position
//! there still looks like the mirror's.

use std::collections::BTreeSet;
use std::ops::Range;

use kavka_cluster_client::mirror_state::Position;
use kavka_concepts::TopicPartition;
use kavka_copying::completeness::Kind;
use kavka_copying::positions::GroupPositions;
use kavka_io::switches::{Rule, is_off};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// All its positions at the destination are the mirror's.
    Mirrored,
    /// Somebody else has committed one of its positions there.
    Moved,
    /// It has members there, so its coordinator takes no commit from the mirror.
    Running,
}

/// One group as the destination has it.
pub(crate) struct GroupHere {
    standing: Standing,
    found: GroupPositions,
    /// The partitions on which somebody else has committed.
    foreign: BTreeSet<TopicPartition>,
}

/// What a promotion does with the positions that a group should have.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Settlement {
    pub commits: GroupPositions,
    /// The group's own offsets, where it has read further at the destination.
    pub kept: Vec<(TopicPartition, i64)>,
}

/// What a promotion has tried to commit for a group on one partition.
pub(crate) struct Outcome<'a> {
    pub wanted: i64,
    /// The group's last copied position. It is beyond `wanted` while a topic is uncovered.
    pub last: &'a (i64, String),
    pub log: Range<i64>,
    pub has_failed: bool,
}

fn within(log: &Range<i64>, offset: i64) -> i64 {
    offset.max(log.start).min(log.end)
}

impl Outcome<'_> {
    /// Notes what the next promotion must do. `precedes_reversal` is true of an offset that the log had
    /// reached before it was copied back.
    pub fn note(&self, stored: &mut Position, precedes_reversal: impl Fn(i64) -> bool) {
        let (offset, metadata) = self.last;
        let (target, is_withheld) = (within(&self.log, self.wanted), self.wanted < *offset);
        let is_beyond_target = match stored.offset.max(stored.previous) {
            Some(committed) => committed > target,
            // A group that a reversal could not read still has its offset from before.
            None => target < self.log.end && precedes_reversal(target + 1),
        };
        stored.is_ahead = self.has_failed && is_beyond_target;
        stored.owed = (self.has_failed || is_withheld).then(|| (self.log.end.min(*offset), metadata.clone()));
        if !self.has_failed && (is_withheld || stored.previous > Some(target)) {
            // If the group reads up to that offset again, it is the group's own.
            stored.previous = None;
        }
    }
}

fn chosen(from: &GroupPositions, is_chosen: impl Fn(&TopicPartition, i64) -> bool) -> GroupPositions {
    let chosen = from.iter().filter(|(name, it)| is_chosen(name, it.0));
    chosen.map(|(name, it)| (name.clone(), it.clone())).collect()
}

impl GroupHere {
    pub fn new<'a>(found: GroupPositions, stored: impl Fn(&TopicPartition) -> Option<&'a Position>) -> Self {
        let mut foreign = BTreeSet::new();
        for (name, (offset, _)) in &found {
            if !stored(name).is_some_and(|it| [it.offset, it.previous].contains(&Some(*offset))) {
                foreign.insert(name.clone());
            }
        }
        let standing = if foreign.is_empty() {
            Standing::Mirrored
        } else {
            Standing::Moved
        };
        Self {
            standing,
            found,
            foreign,
        }
    }

    /// Treats the positions that are `is_outdated` as the mirror's.
    pub fn adopting(mut self, is_outdated: impl Fn(&TopicPartition, i64) -> bool) -> Self {
        self.foreign.retain(|name| !is_outdated(name, self.found[name].0));
        if self.foreign.is_empty() {
            self.standing = Standing::Mirrored;
        }
        self
    }

    pub fn with_members(self) -> Self {
        Self {
            standing: Standing::Running,
            ..self
        }
    }

    pub fn is_mirrored(&self) -> bool {
        self.standing == Standing::Mirrored
    }

    /// Nothing shows whether a group without members has moved, or has only had a trial read.
    pub fn kind_of_own_offset(&self) -> Kind {
        match self.standing {
            Standing::Running => Kind::Excluded,
            Standing::Mirrored | Standing::Moved => Kind::Missing,
        }
    }

    pub fn offset(&self, name: &TopicPartition) -> Option<i64> {
        Some(self.found.get(name)?.0)
    }

    /// A group without members follows the source again once its own offsets are those of the source.
    pub fn follows(&self, wanted: &GroupPositions) -> bool {
        let agrees = |name| self.offset(name) == wanted.get(name).map(|it| it.0);
        self.standing != Standing::Running && self.foreign.iter().all(agrees)
    }

    /// Says why the group could skip records if it moved now. `start` is the log start of the copy.
    pub fn risk_of_skipping(
        &self,
        name: &TopicPartition,
        at_source: i64,
        start: i64,
    ) -> Option<&'static str> {
        match self.offset(name) {
            None => Some("no committed offset"),
            Some(found) if found < start && start <= at_source => {
                Some("a committed offset before the log start")
            }
            Some(found) if found > at_source.max(start) && !self.foreign.contains(name) => {
                Some("a committed offset that the source has since taken back")
            }
            Some(_) => None,
        }
    }

    /// What a copier commits. An equal position is committed again, so that it does not expire.
    pub fn to_publish(&self, wanted: &GroupPositions) -> GroupPositions {
        let follows = self.follows(wanted);
        chosen(wanted, |name, _| follows || self.offset(name).is_none())
    }

    /// Which of its floors a copier commits.
    pub fn to_lift(&self, floors: &GroupPositions) -> GroupPositions {
        chosen(floors, |name, floor| match self.offset(name) {
            Some(found) => {
                found < floor && self.standing != Standing::Running && !self.foreign.contains(name)
            }
            None => true,
        })
    }

    /// `log` gives the offsets of a sealed log.
    pub fn settle(
        &self,
        wanted: &GroupPositions,
        log: impl Fn(&TopicPartition) -> Option<Range<i64>>,
    ) -> Settlement {
        let mut settlement = Settlement::default();
        for (name, (offset, metadata)) in wanted {
            let Some(log) = log(name) else { continue };
            let offset = within(&log, *offset);
            match self.found.get(name) {
                Some((found, _)) if self.foreign.contains(name) && offset < *found && *found <= log.end => {
                    settlement.kept.push((name.clone(), *found));
                }
                Some((found, text))
                    if *found == offset && (text == metadata || self.standing != Standing::Mirrored) => {}
                _ => drop(
                    settlement
                        .commits
                        .insert(name.clone(), (offset, metadata.clone())),
                ),
            }
        }
        settlement
    }

    /// Like `settle`, for logs that are open. An offset that somebody else has committed stays in any case.
    pub fn settle_late(
        &self,
        wanted: &GroupPositions,
        log: impl Fn(&TopicPartition) -> Option<Range<i64>>,
    ) -> Settlement {
        let mut settlement = self.settle(wanted, log);
        settlement.commits.retain(|name, _| !self.is_foreign(name));
        settlement
    }

    pub fn is_foreign(&self, name: &TopicPartition) -> bool {
        self.foreign.contains(name)
    }

    /// The mirror's commits for which the source has no position any more.
    pub fn leftovers(&self, at_source: &GroupPositions) -> Vec<TopicPartition> {
        let is_left = |name: &&TopicPartition| !at_source.contains_key(name) && !self.foreign.contains(name);
        self.found.keys().filter(is_left).cloned().collect()
    }

    /// Only a group that still lives at the source, and only there, loses its leftovers. Say that `billing`
    /// reads `orders` and `refunds`. If its offsets on `refunds` are deleted at the source, it is meant to
    /// begin anew there. If the whole group is gone, it may just as well have moved, expired or been hidden.
    pub fn loses_leftovers(&self, at_source: &GroupPositions) -> bool {
        (self.standing == Standing::Mirrored && !at_source.is_empty()) || is_off(Rule::KeepMovedGroup)
    }
}
