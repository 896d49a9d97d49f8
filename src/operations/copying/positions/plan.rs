//! Decides which offsets a promotion or a restore commits, in a first run and in every later one. Pure.
//!
//! A group's goal on a partition is its last position. While a topic that may hold its output lacks records,
//! the goal is an earlier position. The target is the goal, moved into the log if it lies outside. Each run
//! computes both anew, and compares the target with what the group has:
//!
//! | the group has | what happens |
//! | --- | --- |
//! | nothing | The target is committed. |
//! | kavka's offset | Likewise. But a started group keeps a higher one from which it was allowed to start. |
//! | its own offset, on a sealed log | It stays if it lies between the target and the log's end. |
//! | its own offset, on an open log | It stays. |
//! | an offset that cannot be read | The run reports the group, and whether it may be ahead. |
//!
//! An own offset that stays is reported once if it may have skipped records. When a group has had its last
//! position, that belongs to the destination's users, who may change or delete it. A run looks at it again
//! only if the goal has changed.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;

use super::{Failures, Group, GroupPositions, Positions};
use crate::CopyError;
use crate::outcomes::Outcome;
use crate::sentences::some_of;
use kavka_cluster_client::ClusterError;
use kavka_concepts::TopicPartition;

/// What a run knows of one group on one partition.
#[derive(Debug, Clone)]
pub struct Facts {
    /// The group's last position whose output was copied, with its metadata.
    pub last: (i64, String),
    /// Where it was before the records that another topic lacks, if one does.
    pub earlier: Option<(i64, String)>,
    pub progress: Progress,
    pub log: Range<i64>,
    pub found: Found,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// No producer can write to the log yet.
    Sealed,
    /// The log is open. The group was to begin at this goal, but no run has seen it there.
    Due(i64),
    /// A run with this goal has seen that the group had it, or had started.
    Settled(i64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    Nothing,
    /// The group has a position that kavka has committed.
    Copied(i64, String),
    Own(i64),
    /// The group or its log cannot be read. What kavka may have committed is not beyond `at_most`.
    Unknown {
        at_most: Option<i64>,
        cause: Unreached,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unreached {
    Unreadable(ClusterError),
    Failed(CopyError),
}

/// What it means that a group has not got its targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Risk {
    /// It has earlier offsets, and processes records again.
    Behind,
    /// It may have no offset within the log, and by default would then begin at the log's end. An offset
    /// that kavka has stored proves nothing, because it is stored before it is committed.
    Unplaced,
    /// It must be set back unless it has started, and nobody knows whether it has.
    Unchecked,
    /// It would start as if all were well, and skip records whose output is missing.
    Ahead,
}

#[derive(Debug, Clone, Default)]
pub struct GroupFacts {
    pub partitions: BTreeMap<TopicPartition, Facts>,
    /// True if it has members, or an offset of its own on any topic.
    pub has_started: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Commit,
    /// The group has its target already.
    Confirm,
    /// The group keeps an offset of its own, or the one from which it has started.
    Keep,
    Fail(Risk),
}

/// The partitions on which a run has something to do, with what it knows of them.
#[derive(Default)]
pub struct Plan(pub BTreeMap<Group, BTreeMap<TopicPartition, (Step, Facts)>>);

impl Facts {
    /// The goal is the target before it is fitted into the log, whose start moves with retention.
    pub fn goal(&self) -> &(i64, String) {
        let earlier = self.earlier.as_ref().filter(|it| it.0 < self.last.0);
        earlier.unwrap_or(&self.last)
    }

    pub fn is_set_back(&self) -> bool {
        self.goal().0 < self.last.0
    }

    /// Below the log start, a consumer would jump to the end.
    pub fn target(&self) -> i64 {
        self.within_log(self.goal().0)
    }

    fn within_log(&self, offset: i64) -> i64 {
        offset.max(self.log.start).min(self.log.end)
    }

    /// Only a run that `sets_back` lowers a settled position. This does not depend on `log` or `found`, so a
    /// survey need not read what it leaves out.
    pub fn needs_attention(&self, sets_back: bool) -> bool {
        match self.progress {
            Progress::Sealed | Progress::Due(_) => true,
            Progress::Settled(goal) => match self.goal().0.cmp(&goal) {
                Ordering::Less => sets_back,
                // The log start may have passed a group that was set back.
                Ordering::Equal => self.is_set_back(),
                Ordering::Greater => true,
            },
        }
    }

    pub fn offset(&self) -> Option<i64> {
        match self.found {
            Found::Copied(offset, _) | Found::Own(offset) => Some(offset),
            Found::Nothing | Found::Unknown { .. } => None,
        }
    }

    /// The group was allowed to start from any offset up to this. A later lack does not take that back.
    fn allowed(&self) -> i64 {
        match self.progress {
            Progress::Sealed => self.target(),
            Progress::Due(goal) => self.target().max(self.within_log(goal)),
            Progress::Settled(_) => self.log.end,
        }
    }

    fn step(&self, has_started: bool) -> Step {
        let (target, allowed) = (self.target(), self.allowed());
        match &self.found {
            Found::Copied(offset, text) if *offset == target && (has_started || *text == self.goal().1) => {
                Step::Confirm
            }
            Found::Copied(offset, _) if has_started && (target..=allowed).contains(offset) => Step::Keep,
            Found::Own(own) if self.progress != Progress::Sealed || (target..=self.log.end).contains(own) => {
                Step::Keep
            }
            Found::Nothing | Found::Copied(..) | Found::Own(_) => Step::Commit,
            Found::Unknown { at_most, .. } if *at_most > Some(allowed) => Step::Fail(Risk::Ahead),
            Found::Unknown { at_most, .. } if *at_most > Some(target) => Step::Fail(Risk::Unchecked),
            Found::Unknown { .. } => Step::Fail(Risk::Unplaced),
        }
    }
}

impl Plan {
    /// `survey` has the partitions that need attention.
    pub fn new(survey: BTreeMap<Group, GroupFacts>) -> Self {
        let groups = survey.into_iter().map(|(group, it)| {
            let decide = |(name, facts): (_, Facts)| (name, (facts.step(it.has_started), facts));
            (group, it.partitions.into_iter().map(decide).collect())
        });
        Self(groups.collect())
    }

    pub fn commits(&self) -> Positions {
        let groups = self.0.iter().map(|(group, steps)| {
            let commits = steps.iter().filter(|(_, (step, _))| *step == Step::Commit);
            let commits = commits.map(|(name, (_, it))| (name.clone(), (it.target(), it.goal().1.clone())));
            (group.clone(), GroupPositions::from_iter(commits))
        });
        groups.filter(|(_, commits)| !commits.is_empty()).collect()
    }

    /// Names the groups that get the offsets which an earlier run has left out, if there are any.
    pub fn late_commits(&self) -> Option<Outcome> {
        let is_late = |(step, it): &(Step, Facts)| match it.progress {
            Progress::Sealed => false,
            Progress::Due(_) => *step == Step::Commit,
            Progress::Settled(goal) => *step == Step::Commit && it.goal().0 > goal,
        };
        let late = self.0.iter().filter(|(_, steps)| steps.values().any(is_late));
        let groups = some_of(late.map(|(group, _)| group.id.clone()));
        (!groups.is_empty()).then_some(Outcome::LateOffsets { groups })
    }

    /// The own offsets beyond the target of groups that never had it. Such a group may skip records.
    pub fn own_offsets(&self) -> impl Iterator<Item = (&Group, &TopicPartition, i64, &Facts)> {
        self.0.iter().flat_map(|(group, steps)| {
            steps.iter().filter_map(move |(name, (step, facts))| {
                let is_new = *step == Step::Keep && !matches!(facts.progress, Progress::Settled(_));
                match facts.found {
                    Found::Own(own) if is_new && own > facts.allowed() => Some((group, name, own, facts)),
                    _ => None,
                }
            })
        })
    }

    /// The groups that lack their targets, once the commits have had these `failures`.
    pub fn unset_groups(&self, failures: &Failures) -> Vec<Unset> {
        let groups = self.0.iter().filter_map(|(group, steps)| {
            let failed = steps.iter().filter_map(|(name, (step, facts))| {
                let (risk, cause) = match (step, &facts.found) {
                    (Step::Fail(risk), Found::Unknown { cause, .. }) => (*risk, cause.clone()),
                    (Step::Commit, _) => {
                        let risk = match facts.offset() {
                            Some(offset) if offset > facts.target() => Risk::Ahead,
                            Some(offset) if offset >= facts.log.start => Risk::Behind,
                            _ => Risk::Unplaced,
                        };
                        (risk, Unreached::Failed(failures.get(group)?.clone()))
                    }
                    _ => return None,
                };
                Some(((name.clone(), facts.target()), (risk, cause)))
            });
            let (targets, causes): (_, Vec<_>) = failed.unzip();
            let (risk, cause) = causes.into_iter().max_by_key(|it| it.0)?;
            Some(Unset {
                group: group.clone(),
                targets,
                risk,
                cause,
            })
        });
        groups.collect()
    }
}

/// A group that has not got its targets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unset {
    pub group: Group,
    pub targets: Vec<(TopicPartition, i64)>,
    pub risk: Risk,
    pub cause: Unreached,
}
