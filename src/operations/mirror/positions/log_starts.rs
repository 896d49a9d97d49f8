//! Decides when a mirrored log follows the start of its source, and what that means for groups. Pure.
//!
//! Kafka Streams deletes the records of a repartition topic that it has processed. After a forced promotion
//! it must find those again whose output was not copied. So a start normally rises with the next safe
//! positions. But a copy has no retention of its own, and would fill the disk if it waited without a limit.

use std::collections::BTreeMap;

use kavka_concepts::TopicPartition;
use kavka_config::topic_guards::is_purged_by_streams;
use kavka_copying::positions::{Positions, offset_in};

const HOLD_SECONDS: u64 = 10;
const REPARTITION_HOLD_SECONDS: u64 = 600;

pub(crate) type Starts = BTreeMap<TopicPartition, RisenStart>;

/// A log start of the source that the copy may not have yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RisenStart {
    /// The id at the destination, since the topic may be copied anew while its start waits.
    pub topic_id: String,
    pub offset: i64,
    pub copied_end: i64,
}

/// The oldest start that waits in each partition, and the second in which it was first seen.
#[derive(Default)]
pub(crate) struct HeldStarts(BTreeMap<TopicPartition, (RisenStart, u64)>);

impl HeldStarts {
    /// Takes note of all starts that wait, and returns those that have waited long enough.
    pub fn overdue(&mut self, risen: &Starts, now_seconds: u64) -> Starts {
        let (mut before, mut overdue) = (std::mem::take(&mut self.0), Starts::new());
        for (name, latest) in risen {
            let fresh = (latest.clone(), now_seconds);
            let known = before
                .remove(name)
                .filter(|(it, _)| it.topic_id == latest.topic_id && it.offset <= latest.offset);
            let (held, since) = known.unwrap_or_else(|| fresh.clone());
            let waited = now_seconds.saturating_sub(since);
            let is_overdue = match is_purged_by_streams(&name.topic) {
                // A copy whose source is lost does not grow, so it keeps what it has until its promotion.
                true => waited >= REPARTITION_HOLD_SECONDS && latest.copied_end > held.copied_end,
                false => waited >= HOLD_SECONDS,
            };
            if is_overdue {
                overdue.insert(name.clone(), held);
                self.0.insert(name.clone(), fresh);
            } else {
                let held = RisenStart {
                    copied_end: latest.copied_end,
                    ..held
                };
                self.0.insert(name.clone(), (held, since));
            }
        }
        overdue
    }
}

/// `start` gives the log start that the copy of a partition has, or is about to get.
pub(crate) fn floors(at_source: &Positions, start: impl Fn(&TopicPartition) -> Option<i64>) -> Positions {
    let groups = at_source.iter().map(|(group, positions)| {
        let floors = positions
            .iter()
            .filter_map(|(name, it)| Some((name.clone(), (start(name)?.min(it.0), String::new()))));
        (group.clone(), floors.collect())
    });
    groups.collect()
}

/// Positions that have waited long may lie below the log's start by the time that they are published.
pub(crate) fn lift(positions: &mut Positions, floors: &Positions) {
    for (group, positions) in positions {
        for (name, (offset, _)) in positions {
            *offset = offset_in(floors, group, name).unwrap_or(0).max(*offset);
        }
    }
}
