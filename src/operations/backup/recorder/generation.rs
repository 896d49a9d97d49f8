//! The present generation of one topic, and the `Course` that it takes. Pure.
//!
//! ```text
//! state           event                                                  next state
//! AwaitsConfigs   this process reads the topic's configs                 Copying
//! Copying         the source has records before a partition's start      LacksBeginning
//! any but Ended   a `Cause` is found                                     Ended
//! Ended           the topic is deleted or no longer chosen               Ended, now as `Gone`
//! Ended           a checkpoint takes its manifest                        a new generation, unless `Gone`
//! ```
//!
//! In any of these states, a generation is in its first copy until the backup has been complete with it.
//!
//! A gap in a compacted log may hide a tombstone or a marker that the backup needs. The source keeps those
//! for `delete.retention.ms`. So a gap is harmless if the partition was current within half of that time:
//! it had all that its source had, or its copy began then. Any other gap ends the generation.

use crate::format::{Manifest, Partition, generation_folder};
use crate::runs::Draft;
use kavka_copying::configs::Retention;
use kavka_copying::outcomes::Outcome;
use kavka_copying::reading::Place;
use kavka_io::switches::{Rule, is_off};

#[derive(Default)]
pub(super) struct Topic {
    /// It tells the generations of this process apart. One that was resumed has 0.
    pub generation: u64,
    pub course: Course,
    /// The writer has its pieces.
    pub manifest: Manifest,
    pub cursors: Vec<Cursor>,
    /// Where the source has each partition, or why that is not known.
    pub places: Vec<Result<Place, String>>,
    /// True while the source does not let the user describe it.
    pub is_hidden: bool,
    /// True until it is complete, if the copy before it was too slow. A third would do no better.
    may_be_slow: bool,
    pub draft: Draft,
}

#[derive(Default)]
pub(super) enum Course {
    /// It is not fetched, because its gaps could not be judged.
    #[default]
    AwaitsConfigs,
    Copying(Retention),
    /// It is still fetched until all its partitions are matched, but the backup cannot be complete with it.
    LacksBeginning(Retention),
    /// It is no longer fetched, and gets one more checkpoint. The next generation inherits the retention.
    Ended {
        cause: Cause,
        reason: String,
        retention: Option<Retention>,
    },
}

/// Why a generation ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The topic was deleted, or is no longer chosen.
    Gone,
    /// The source has lost records that the backup has.
    Diverged,
    /// The copy of a compacted topic has grown too much, or has met a gap that may hide a tombstone.
    Compacted,
    /// It has met such a gap because its first copy took too long.
    TooSlow,
    /// The source has records again that it had deleted, as after its disk was put back.
    Undeleted,
}

/// What this process knows of a partition beyond its manifest.
#[derive(Clone, Default)]
pub(super) struct Cursor {
    /// Its end in the last checkpoint. The log start must not pass records that no checkpoint has had.
    pub stored_end: i64,
    /// The source's end when this process first fetched it.
    first_source_end: Option<i64>,
    /// The leader from which it was last admitted.
    last_leader: Option<i32>,
    /// No tombstone or marker that it still needs began to expire before this.
    current_ms: Option<i64>,
    /// True once it has caught up with a confirmed leader. Until then `current_ms` holds only for
    /// `last_leader`, because each replica cleans by itself.
    was_current: bool,
}

impl Course {
    /// It is `None` until this process has read the topic's configs.
    pub fn retention(&self) -> Option<Retention> {
        match self {
            Self::AwaitsConfigs => None,
            Self::Copying(retention) | Self::LacksBeginning(retention) => Some(*retention),
            Self::Ended { retention, .. } => *retention,
        }
    }

    pub fn has_configs(&self) -> bool {
        self.retention().is_some()
    }

    pub fn lacks_beginning(&self) -> bool {
        matches!(self, Self::LacksBeginning(_))
    }

    pub fn end(&self) -> Option<(Cause, &str)> {
        match self {
            Self::Ended { cause, reason, .. } => Some((*cause, reason)),
            _ => None,
        }
    }

    pub fn has_ended(&self) -> bool {
        self.end().is_some()
    }

    pub fn on_configs(&mut self, retention: Retention) {
        match self {
            Self::AwaitsConfigs | Self::Copying(_) => *self = Self::Copying(retention),
            Self::LacksBeginning(old) => *old = retention,
            Self::Ended { .. } => {}
        }
    }

    pub fn on_earlier_records(&mut self) {
        if let Self::Copying(retention) = *self {
            *self = Self::LacksBeginning(retention);
        }
    }

    /// Returns false if an earlier cause stands. A topic that is gone must get no further generation.
    pub fn on_end(&mut self, cause: Cause, reason: String) -> bool {
        let applies = !self.has_ended() || cause == Cause::Gone;
        if applies {
            let retention = self.retention();
            *self = Self::Ended {
                cause,
                reason,
                retention,
            };
        }
        applies
    }
}

impl Cursor {
    /// The partition is fetched from `leader` from now on.
    pub fn on_admitted(&mut self, partition: &Partition, leader: i32, now_ms: i64) {
        let has_other_leader = self.last_leader.replace(leader) != Some(leader);
        if !partition.has_caught_up && partition.start == partition.end {
            self.current_ms = Some(now_ms);
        } else if !(partition.has_caught_up && self.was_current) && has_other_leader {
            self.current_ms = None;
        }
    }
}

impl Topic {
    /// `generation` is a random number.
    pub fn new(name: &str, id: Option<String>, generation: u64, begun_ms: i64) -> Self {
        let manifest = Manifest {
            topic: name.to_owned(),
            id,
            folder: generation_folder(generation),
            begun_ms,
            ..Manifest::default()
        };
        Self {
            generation,
            manifest,
            ..Self::default()
        }
    }

    pub fn resumed(manifest: Manifest, complete_ms: Option<i64>) -> Self {
        let current_ms = complete_ms.max(Some(manifest.begun_ms));
        let cursor = |it: &Partition| {
            let was_current = it.has_caught_up && manifest.first_bytes.is_some();
            Cursor {
                current_ms: current_ms.filter(|_| was_current),
                was_current,
                stored_end: it.end,
                ..Cursor::default()
            }
        };
        Self {
            cursors: manifest.partitions.iter().map(cursor).collect(),
            manifest,
            ..Self::default()
        }
    }

    /// Returns true if any partition has moved.
    pub fn set_places(&mut self, places: Vec<Result<Place, String>>) -> bool {
        let count = places.len().max(self.cursors.len());
        self.manifest.partitions.resize(count, Partition::default());
        self.cursors.resize(count, Cursor::default());
        std::mem::replace(&mut self.places, places) != self.places
    }

    pub fn tombstones_ms(&self) -> Option<i64> {
        self.course.retention()?.tombstones_ms
    }

    /// Returns the first end that this process has seen.
    pub fn note_source_end(&mut self, index: usize, end: i64) -> i64 {
        let partition = &mut self.manifest.partitions[index];
        partition.needed_end = partition.needed_end.min(end);
        *self.cursors[index].first_source_end.get_or_insert(end)
    }

    /// Notes that the partition has all that its source had at some time, which may be unknown.
    pub fn note_current(&mut self, index: usize, at_ms: Option<i64>) {
        let partition = &mut self.manifest.partitions[index];
        partition.has_caught_up |= partition.end >= partition.needed_end;
        let cursor = &mut self.cursors[index];
        cursor.current_ms = at_ms.or(cursor.current_ms);
        cursor.was_current |= at_ms.is_some() && partition.has_caught_up;
    }

    /// The backup is complete with this generation, which ends its first copy.
    pub fn note_complete(&mut self) {
        self.manifest.first_bytes.get_or_insert(self.manifest.bytes);
        self.may_be_slow = false;
    }

    /// Says why the generation cannot pass a gap.
    pub fn judge_gap(&mut self, index: usize, now_ms: i64) -> Option<(Cause, String)> {
        let retention_ms = self.tombstones_ms().filter(|_| !is_off(Rule::StopAtLateGap))?;
        let name = &self.manifest.topic;
        let cause = match self.cursors[index].current_ms {
            Some(ms) if now_ms.saturating_sub(ms) < retention_ms / 2 => return None,
            Some(_) if self.may_be_slow => {
                self.manifest.warning = Some(format!(
                    "The copy of {name} took more than half of its delete.retention.ms={retention_ms}, so deleted keys or aborted records may come back."
                ));
                return None;
            }
            Some(_) if self.manifest.first_bytes.is_none() => Cause::TooSlow,
            _ => Cause::Compacted,
        };
        Some((
            cause,
            Outcome::CompactedBeforeBackup { topic: name.clone() }.to_string(),
        ))
    }

    /// The next generation of the same topic.
    pub fn renewed(&self, cause: Cause, generation: u64, now_ms: i64) -> Self {
        let old = &self.manifest;
        let mut new = Self::new(&old.topic, old.id.clone(), generation, now_ms);
        (new.manifest.replicas, new.manifest.configs, new.manifest.groups) =
            (old.replicas, old.configs.clone(), old.groups.clone());
        new.course = self
            .course
            .retention()
            .map_or(Course::AwaitsConfigs, Course::Copying);
        new.may_be_slow = cause == Cause::TooSlow;
        new.manifest.min_isr = old.min_isr;
        new.cursors.resize(self.cursors.len(), Cursor::default());
        new.set_places(self.places.clone());
        if matches!(cause, Cause::Diverged | Cause::Undeleted) {
            // Other records may now have the offsets that the groups had passed.
            let positions = new
                .manifest
                .groups
                .values_mut()
                .flat_map(|it| it.positions.values_mut());
            positions.for_each(|position| *position = Default::default());
        }
        new
    }
}

#[cfg(test)]
mod generation_test {
    use super::*;

    #[test]
    fn first_cause_stands_unless_the_topic_is_gone() {
        let mut course = Course::AwaitsConfigs;
        assert!(course.on_end(Cause::Diverged, "first".to_owned()));
        assert!(!course.on_end(Cause::Compacted, "second".to_owned()));
        assert_eq!(course.end(), Some((Cause::Diverged, "first")));
        assert!(course.on_end(Cause::Gone, "third".to_owned()));
        assert_eq!(course.end(), Some((Cause::Gone, "third")));
    }

    #[test]
    fn only_a_new_generation_makes_up_for_a_lacking_beginning() {
        let mut topic = Topic::default();
        let retention = Retention::of(&topic.manifest.configs);
        topic.course.on_configs(retention);
        topic.course.on_earlier_records();
        topic.course.on_configs(retention);
        assert!(topic.course.lacks_beginning());
        topic.course.on_end(Cause::Undeleted, String::new());
        topic.course.on_configs(retention);
        assert!(topic.course.has_ended());
        let next = topic.renewed(Cause::Undeleted, 1, 0);
        assert!(matches!(next.course, Course::Copying(_)));
    }
}
