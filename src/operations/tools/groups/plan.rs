//! The planner of all resets: it chooses the new offset of a partition. Pure.

use std::collections::BTreeMap;

use kavka_concepts::TopicPartition;

pub type Offsets = Vec<(TopicPartition, i64)>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    Earliest,
    Latest,
    Offset(i64),
    /// The first record at or after this time in milliseconds.
    Time(i64),
    Shift(i64),
    Current,
    /// The offsets that a file lists for each group.
    File(BTreeMap<String, Offsets>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRange {
    pub start: i64,
    pub end: i64,
    /// The first record at or after the time of [`Target::Time`].
    pub at_time: Option<i64>,
}

/// The new offset of one partition, and how it was chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub offset: i64,
    /// The number that the user asked for, which may lie outside the log.
    pub asked: Option<i64>,
    /// True if no record is as new as the time, so that the end of the log was taken.
    pub has_no_record: bool,
}

impl Target {
    pub fn time_ms(&self) -> Option<i64> {
        match self {
            Self::Time(time_ms) => Some(*time_ms),
            _ => None,
        }
    }

    /// `base` is the offset in the file for [`Self::File`], and otherwise the group's present offset. There
    /// is no step if the target needs a base and has none.
    pub fn step(&self, base: Option<i64>, log: LogRange) -> Option<Step> {
        let at = |offset| Step {
            offset,
            asked: None,
            has_no_record: false,
        };
        // This is the offset in the log that is nearest to `asked`. `clamp` could panic, because the start
        // was read apart from the end and may have passed it since.
        let near = |asked: i64| Step {
            asked: Some(asked),
            ..at(asked.max(log.start).min(log.end))
        };
        Some(match self {
            Self::Earliest => at(log.start),
            Self::Latest => at(log.end),
            Self::Offset(offset) => near(*offset),
            Self::Time(_) => Step {
                has_no_record: log.at_time.is_none(),
                ..at(log.at_time.unwrap_or(log.end))
            },
            Self::Shift(distance) => near(base?.saturating_add(*distance)),
            Self::Current => at(base.unwrap_or(log.end)),
            Self::File(_) => near(base?),
        })
    }
}

#[cfg(test)]
mod plan_test {
    use proptest::prelude::*;

    use super::*;

    const LOG: LogRange = LogRange {
        start: 10,
        end: 20,
        at_time: None,
    };

    #[test]
    fn each_target_has_its_offset() {
        for (target, base, expected) in [
            (Target::Earliest, Some(15), Some(10)),
            (Target::Latest, Some(15), Some(20)),
            (Target::Offset(3), None, Some(10)),
            (Target::Time(0), Some(15), Some(20)),
            (Target::Shift(-2), Some(15), Some(13)),
            (Target::Shift(i64::MAX), Some(15), Some(20)),
            (Target::Shift(1), None, None),
            (Target::Current, Some(3), Some(3)),
            (Target::Current, None, Some(20)),
            (Target::File(BTreeMap::new()), Some(99), Some(20)),
            (Target::File(BTreeMap::new()), None, None),
        ] {
            assert_eq!(
                target.step(base, LOG).map(|step| step.offset),
                expected,
                "{target:?}"
            );
        }
    }

    proptest! {
        #[test]
        fn a_shift_stays_in_the_log_and_goes_its_way(base in 10..=20_i64, distance: i64) {
            let offset = Target::Shift(distance).step(Some(base), LOG).unwrap().offset;
            prop_assert!((10..=20).contains(&offset));
            prop_assert!((offset - base).signum() * distance.signum() >= 0);
        }
    }
}
