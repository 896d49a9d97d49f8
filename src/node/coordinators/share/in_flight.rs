//! Lists the records that a group has in flight in the partitions that this broker leads.

use std::collections::HashMap;

use super::service::SharePartitionService;
use super::window::{Holder, RecordState};
use kavka_concepts::in_flight::{FlightState, InFlight, RANGES_MAX, RangeInFlight, member_digest};
use kavka_protocol::StrBytes;

impl SharePartitionService {
    /// Counts all records in flight, but lists only the first `RANGES_MAX` ranges. The topics that
    /// `is_visible` refuses are left out.
    pub fn in_flight(&self, group_id: &StrBytes, is_visible: impl Fn(&str) -> bool) -> InFlight {
        let table = self.table.lock();
        let partitions = Vec::from_iter(table.partitions_of(group_id).cloned());
        let members = Vec::from_iter(table.sessions.members_of(group_id));
        drop(table);
        // A lock names its member by a `Holder`. The answer shows a digest of the member's id instead.
        let digests: HashMap<Holder, u64> = members
            .iter()
            .map(|(holder, id)| (*holder, member_digest(id)))
            .collect();
        let (mut answer, now_ms) = (InFlight::default(), self.parts.clock.monotonic_ms());
        for shared in partitions {
            let id = shared.partition.topic_partition();
            if !is_visible(&id.topic) {
                continue;
            }
            let mut state = shared.state.lock();
            let Some(window) = state.open_window() else {
                continue;
            };
            // A run is a range of neighbouring records with the same status.
            for run in window.in_flight() {
                let records = run.end.abs_diff(run.first);
                answer.records = answer.records.saturating_add(records);
                if answer.ranges.len() == RANGES_MAX {
                    continue;
                }
                answer.ranges.push(RangeInFlight {
                    topic: id.topic.to_string(),
                    partition: id.partition,
                    first_offset: run.first,
                    records,
                    delivery_count: run.status.delivery_count,
                    state: match run.status.state {
                        RecordState::Acquired(lock) => FlightState::Acquired {
                            member: digests.get(&lock.holder).copied(),
                            lock_ms_left: lock.deadline_ms.saturating_sub(now_ms).max(0),
                        },
                        RecordState::Archiving(_) => FlightState::Archiving,
                        _ => FlightState::Available,
                    },
                });
            }
        }
        answer
    }
}
