//! Takes the leaderships from the brokers in maintenance, and gives them back at its end. Pure.
//! The broker that `slow_disks` has named counts as one of them.
//!
//! Each clean election avoids these brokers by itself (`partition_change.rs`). An unclean one does not,
//! because there the best log counts. The periodic rounds of this file move the leaderships that no other
//! event would move.
//!
//! A note remembers that a broker has been in maintenance, until it leads again wherever it is the preferred
//! leader. So it gets its leaderships back even if it catches up long after the end, or under another
//! controller.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::slow_disks::SlowDisks;
use crate::partitions::partition_change::Election;
use crate::state::ControllerState;
use kavka_concepts::ConfigResource;
use kavka_concepts::maintenance::{MAINTENANCE_BROKERS, brokers_in};
use kavka_io::clock::MonotonicMs;
use kavka_metadata::{Avoidance, notes};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::MetadataRecord;
use kavka_protocol::{ApiError, ErrorCode};

/// The broker's id follows.
const AWAITS_LEADERSHIPS: &str = "kavka.awaits.leaderships.";
/// Some clusters switch the automatic rebalancing off by giving it a huge interval.
const REPEAT_PAUSE_SECONDS_MAX: i64 = 300;

/// A topic id, a partition index, and the id and the epoch of the broker that is elected.
type Handover = (Uuid, i32, i32, i64);

/// What the rounds have lately done. A replica that cannot work gives its leadership up by itself, and each
/// time costs an outage. So it is elected again no more often than the automatic rebalancing would do that.
#[derive(Default)]
pub(crate) struct MaintenanceRounds {
    pub slow_disks: SlowDisks,
    avoided: BTreeMap<i32, Avoidance>,
    recent: BTreeSet<Handover>,
    forgotten_ms: Option<MonotonicMs>,
}

impl MaintenanceRounds {
    /// The records of the next round, which are at most `limit`.
    pub fn next(
        &mut self,
        state: &ControllerState,
        now_ms: MonotonicMs,
        limit: usize,
    ) -> Vec<VersionedRecord> {
        if let Some(note) = self.slow_disks.next(state, now_ms) {
            return vec![note];
        }
        let avoided = state.image().configs.avoided_leaders();
        let interval_seconds = state.static_config().leader_imbalance_check_interval_seconds;
        let pause_ms = interval_seconds.min(REPEAT_PAUSE_SECONDS_MAX) * 1000;
        if avoided != self.avoided || self.forgotten_ms.is_none_or(|it| now_ms - it >= pause_ms) {
            (self.avoided, self.forgotten_ms) = (avoided, Some(now_ms));
            self.recent.clear();
        }
        // A broker may be dead although it is not fenced yet, and then the present leader serves better.
        let is_wise = |record: &VersionedRecord| {
            handover_in(state, record).is_some_and(|handover @ (_, _, id, epoch)| {
                let is_connected = state
                    .heartbeats
                    .as_ref()
                    .is_some_and(|it| it.is_connected((id, epoch)));
                is_connected && !self.recent.contains(&handover)
            })
        };
        let elections = state.maintenance_elections().filter(is_wise);
        let records = state.maintenance_bookkeeping(None).into_iter().chain(elections);
        records.take(limit).collect()
    }

    /// Takes the records of a round once they are written.
    pub fn remember(&mut self, state: &ControllerState, records: &[VersionedRecord]) {
        self.recent
            .extend(records.iter().filter_map(|record| handover_in(state, record)));
    }
}

fn handover_in(state: &ControllerState, (record, _): &VersionedRecord) -> Option<Handover> {
    let MetadataRecord::PartitionChange(change) = record else {
        return None;
    };
    let epoch = state.image().cluster.broker_epoch(change.leader)?;
    Some((change.topic_id, change.partition_id, change.leader, epoch))
}

/// Each list has one spelling, so that SUBTRACT finds its entry. An empty list is not stored.
fn stored_form(ids: &BTreeSet<i32>) -> Option<String> {
    (!ids.is_empty()).then(|| Vec::from_iter(ids.iter().map(i32::to_string)).join(","))
}

impl ControllerState {
    /// Checks a new value of the list, and returns what is to be stored.
    pub(crate) fn checked_maintenance_list(&self, list: &str) -> Result<Option<String>, ApiError> {
        let mut ids = BTreeSet::new();
        for entry in list.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            let id = entry
                .parse()
                .ok()
                .filter(|id| self.image().cluster.broker(*id).is_some());
            ids.insert(id.ok_or_else(|| {
                let entry = String::from_iter(entry.chars().take(40));
                let message =
                    format!("{MAINTENANCE_BROKERS} takes the ids of registered brokers, not {entry}.");
                ApiError::new(ErrorCode::InvalidConfig, message)
            })?);
        }
        Ok(stored_form(&ids))
    }

    /// The notes are written with the list, because a maintenance may end before the next round.
    pub(crate) fn note_maintenance(&self, list: &str) -> impl Iterator<Item = VersionedRecord> {
        brokers_in(list)
            .into_iter()
            .filter_map(|id| self.change_of_note(id, true))
    }

    fn change_of_note(&self, id: i32, awaits: bool) -> Option<VersionedRecord> {
        notes::change(
            self.image(),
            &format!("{AWAITS_LEADERSHIPS}{id}"),
            awaits.then_some("true"),
        )
    }

    fn awaiting_leaderships(&self) -> BTreeSet<i32> {
        let from_first = notes::all(self.image()).range(AWAITS_LEADERSHIPS.to_owned()..);
        let ids = from_first.map_while(|(key, _)| key.strip_prefix(AWAITS_LEADERSHIPS)?.parse().ok());
        ids.collect()
    }

    /// Brings the list and the notes up to date. The same decision unregisters the broker `leaving`. Other
    /// entries can be wrong because Apache Kafka stores the list unchecked.
    pub(super) fn maintenance_bookkeeping(&self, leaving: Option<i32>) -> Vec<VersionedRecord> {
        let (image, resource) = (self.image(), ConfigResource::broker_default());
        let stays = |id: &i32| Some(*id) != leaving && image.cluster.broker(*id).is_some();
        let mut in_maintenance = image.configs.in_maintenance().clone();
        in_maintenance.retain(stays);
        let (mut records, list) = (Vec::new(), stored_form(&in_maintenance));
        if image
            .configs
            .get(&resource)
            .and_then(|it| it.get(MAINTENANCE_BROKERS))
            != list.as_ref()
        {
            records.push(notes::config_record(
                &resource,
                MAINTENANCE_BROKERS,
                list.as_deref(),
            ));
        }
        let lacks_leaderships = |id: &i32| {
            let mut lacking = self.partitions_where(|it| it.replicas.first() == Some(id) && it.leader != *id);
            lacking.next().is_some()
        };
        let mut avoided = in_maintenance;
        avoided.extend(image.configs.slow_broker().filter(stays));
        for id in avoided.union(&self.awaiting_leaderships()) {
            let awaits = avoided.contains(id) || stays(id) && lacks_leaderships(id);
            records.extend(self.change_of_note(*id, awaits));
        }
        records
    }

    fn maintenance_elections(&self) -> impl Iterator<Item = VersionedRecord> {
        let (image, mut returning) = (self.image(), self.awaiting_leaderships());
        let leaving = image.configs.avoided_leaders();
        returning.retain(|id| !leaving.contains_key(id));
        // Nearly all rounds have nothing to do, and must not scan the partitions.
        let has_work = !returning.is_empty() || leaving.keys().any(|id| image.topics.has_leaderships(*id));
        let partitions = has_work.then(|| image.topics.partitions()).into_iter().flatten();
        partitions.filter_map(move |found @ (_, _, partition)| {
            let preferred = partition.replicas.first()?;
            let returns = returning.contains(preferred) && partition.isr.contains(preferred);
            if returns && partition.leader != *preferred {
                self.elect(found, Election::Preferred)
            } else if leaving.contains_key(&partition.leader) && partition.isr.len() > 1 {
                self.elect(found, Election::Handover)
            } else {
                None
            }
        })
    }
}

#[cfg(test)]
#[path = "maintenance_test.rs"]
mod maintenance_test;
