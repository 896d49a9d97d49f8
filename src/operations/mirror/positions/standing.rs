//! Decides whether a group still follows the source or has moved to the destination, which positions a copier
//! commits for the group, and which a promotion deletes. Pure.
//!
//! A group is judged as a whole. One that has moved commits nothing on a quiet partition, so its position
//! there still looks like the mirror's.

use std::collections::BTreeSet;

use kavka_cluster_client::mirror_state::Position;
use kavka_concepts::TopicPartition;
use kavka_copying::positions::GroupPositions;
use kavka_copying::positions::plan::Found;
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

    /// Treats the positions that are `is_outdated` as the mirror's. Call this before `with_members`, because
    /// it can overwrite `Running` with `Mirrored`.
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

    pub fn found(&self, name: &TopicPartition) -> Found {
        match self.found.get(name) {
            None => Found::Nothing,
            Some((own, _)) if self.foreign.contains(name) => Found::Own(*own),
            Some((offset, metadata)) => Found::Copied(*offset, metadata.clone()),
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

    /// What a copier commits. A group that `follows` gets all of `wanted`, even unchanged positions, so that
    /// they do not expire. Any other group gets only the positions that it lacks.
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
