//! Chooses leaders when a broker is fenced, unfenced, shuts down or restarts, and in the periodic elections.
//!
//! Pure. The affected partitions are found by a scan of the image. These events are rare, and a scan is
//! cheaper than indexes that every controller would have to update with every record.
//!
//! If no replica of a partition is known to have all committed records, the brokers report what their logs
//! hold, and the best log wins (`log_reports.rs`). An unclean election usually waits for these reports.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::partition_change::{Election, PartitionChangeBuilder, PartitionChangeContext};
use crate::state::ControllerState;
use kavka_metadata::partition::PartitionRegistration;
use kavka_metadata::{BrokerRegistration, TopicImage, notes};
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::{
    BrokerRegistrationChangeRecord, MetadataRecord, PartitionChangeRecord,
};

/// Values of the fields of a BrokerRegistrationChangeRecord, in which 0 changes nothing.
const FENCE: i8 = 1;
const UNFENCE: i8 = -1;
const ENTER_CONTROLLED_SHUTDOWN: i8 = 1;

/// A topic, the index of one of its partitions, and that partition's state.
pub(super) type PartitionRef<'a> = (&'a TopicImage, i32, &'a PartitionRegistration);

/// What happens to a broker in the same decision, which the image does not show yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BrokerChange {
    None,
    /// No broker changes, but the election is forced: an unclean one does not wait for further reports of
    /// logs, and goes by those that have arrived. This is for ElectLeaders and the periodic elections.
    NoneAndForced,
    /// The broker may lead again.
    Returns(i32),
    /// The broker leaves the ISR, but may stay an eligible leader replica (ELR).
    Leaves(i32),
    /// The broker may have lost records, so it is not an eligible leader either.
    LeavesUncleanly(i32),
}

/// The partitions that a decision has already changed. A second change must build on the first.
/// The key is the topic id and the partition index.
#[derive(Default)]
pub(super) struct PendingChanges(BTreeMap<(Uuid, i32), PartitionRegistration>);

impl PendingChanges {
    fn get(&self, topic: &TopicImage, index: i32) -> Option<&PartitionRegistration> {
        self.0.get(&(topic.id, index))
    }

    /// The partition with its pending changes, if it has any, and otherwise as the image has it.
    pub fn current<'a>(&'a self, topic: &'a TopicImage, index: i32) -> Option<&'a PartitionRegistration> {
        self.get(topic, index)
            .or_else(|| topic.partitions.get(&index).map(|partition| &**partition))
    }

    pub fn apply(&mut self, topic: &TopicImage, record: &PartitionChangeRecord) {
        // A record that cannot be merged fails the whole decision when its batch is prepared.
        if let Some(current) = self.current(topic, record.partition_id)
            && let Ok(merged) = current.merge(record)
        {
            self.0.insert((topic.id, record.partition_id), merged);
        }
    }
}

/// A record for this registration that changes nothing yet. The caller sets the fields that it changes.
pub(crate) fn registration_change(broker: &BrokerRegistration) -> BrokerRegistrationChangeRecord {
    BrokerRegistrationChangeRecord {
        broker_id: broker.id,
        broker_epoch: broker.epoch,
        ..BrokerRegistrationChangeRecord::default()
    }
}

impl ControllerState {
    /// The smaller of `min.insync.replicas` and the replication factor.
    fn effective_min_isr(&self, topic: &TopicImage) -> usize {
        let overrides = self.image().configs.topic_overrides(&topic.name);
        let configured = overrides
            .get("min.insync.replicas")
            .and_then(|value| value.trim().parse().ok())
            .unwrap_or(self.effective_config().min_insync_replicas);
        let first = topic.partitions.values().next();
        let replication_factor = first.map_or(1, |partition| partition.replicas.len());
        usize::try_from(configured).unwrap_or(0).min(replication_factor)
    }

    /// The kind of election that the topic's `unclean.leader.election.enable` allows.
    pub(super) fn allowed_election(&self, topic: &TopicImage) -> Election {
        let overrides = self.image().configs.topic_overrides(&topic.name);
        let is_unclean = match overrides.get("unclean.leader.election.enable") {
            Some(value) => value.trim().eq_ignore_ascii_case("true"),
            // Other topics would lose their remote records, whatever elections they allow themselves.
            None if *topic.name == *REMOTE_LOG_METADATA_TOPIC => false,
            None => self.effective_config().unclean_leader_election_enable,
        };
        if is_unclean {
            Election::Unclean
        } else {
            Election::Online
        }
    }

    /// Builds the record for the change that `edit` describes, and the record's version. It is `None` if
    /// nothing changes.
    pub(crate) fn change_partition(
        &self,
        (topic, index, partition): PartitionRef<'_>,
        change: BrokerChange,
        edit: impl FnOnce(PartitionChangeBuilder<'_>) -> PartitionChangeBuilder<'_>,
    ) -> Option<(PartitionChangeRecord, i16)> {
        let is_acceptable_leader = |id: i32| {
            let (Some(broker), Some(directory)) =
                (self.image().cluster.broker(id), partition.directory_of(id))
            else {
                return false;
            };
            let is_leaving =
                change == BrokerChange::Leaves(id) || change == BrokerChange::LeavesUncleanly(id);
            let will_be_active = broker.is_active() || change == BrokerChange::Returns(id);
            !is_leaving && will_be_active && broker.may_serve_from(directory)
        };
        let context = PartitionChangeContext {
            is_acceptable_leader: &is_acceptable_leader,
            default_directory: &|id| self.default_directory(id),
            confirms_removals: &|id| notes::has_summary(self.image(), id),
            avoided_leaders: self.image().configs.avoided_leaders(),
            metadata_version: self.metadata_version(),
            min_isr: self.effective_min_isr(topic),
            elr_enabled: self.image().features.is_elr_enabled(),
        };
        let is_forced = change == BrokerChange::NoneAndForced;
        // The brokers' reports of their logs decide if no replica is known to have all committed records.
        let verdict = self.log_verdict((topic, index, partition), &is_acceptable_leader, is_forced);
        let builder = PartitionChangeBuilder::new(partition, topic.id, index, context).log_verdict(verdict);
        edit(builder).build()
    }

    pub(crate) fn partitions_where(
        &self,
        is_wanted: impl Fn(&PartitionRegistration) -> bool,
    ) -> impl Iterator<Item = PartitionRef<'_>> {
        self.image()
            .topics
            .partitions()
            .filter(move |(_, _, partition)| is_wanted(partition))
    }

    fn changes_in(&self, records: &[VersionedRecord]) -> PendingChanges {
        let mut changed = PendingChanges::default();
        for (record, _) in records {
            if let MetadataRecord::PartitionChange(record) = record
                && let Some(topic) = self.image().topics.by_id(record.topic_id)
            {
                changed.apply(topic, record);
            }
        }
        changed
    }

    /// Appends what `change` does to `partitions`, on top of the changes that are already in `records`.
    pub(crate) fn leader_and_isr_updates<'a>(
        &self,
        change: BrokerChange,
        partitions: impl IntoIterator<Item = PartitionRef<'a>>,
        records: &mut Vec<VersionedRecord>,
    ) {
        let changed = self.changes_in(records);
        // These are the broker that leaves the ISR, and the one that must not be in the ELR either.
        let (leaving, unclean) = match change {
            BrokerChange::None | BrokerChange::NoneAndForced | BrokerChange::Returns(_) => (None, None),
            BrokerChange::Leaves(id) => (Some(id), None),
            BrokerChange::LeavesUncleanly(id) => (Some(id), Some(id)),
        };
        for (topic, index, partition) in partitions {
            let partition = changed.get(topic, index).unwrap_or(partition);
            let isr = partition.isr.iter().copied().filter(|id| Some(*id) != leaving);
            let built = self.change_partition((topic, index, partition), change, |builder| {
                builder
                    .election(self.allowed_election(topic))
                    .unclean_shutdown_replicas(unclean.into_iter().collect())
                    .target_isr(isr.collect())
            });
            records.extend(built.map(|(record, version)| (record.into(), version)));
        }
    }

    pub(crate) fn fence_broker(&self, broker: &BrokerRegistration, records: &mut Vec<VersionedRecord>) {
        self.remove_from_isrs(broker.id, records);
        let mut record = registration_change(broker);
        record.fenced = FENCE;
        records.push((record.into(), 0));
    }

    pub(crate) fn unfence_broker(&self, broker: &BrokerRegistration, records: &mut Vec<VersionedRecord>) {
        let mut record = registration_change(broker);
        record.fenced = UNFENCE;
        records.push((record.into(), 0));
        let leaderless = self.partitions_where(|partition| !partition.has_leader());
        self.leader_and_isr_updates(BrokerChange::Returns(broker.id), leaderless, records);
    }

    pub(crate) fn begin_controlled_shutdown(
        &self,
        broker: &BrokerRegistration,
        records: &mut Vec<VersionedRecord>,
    ) {
        if !broker.in_controlled_shutdown {
            let mut record = registration_change(broker);
            record.in_controlled_shutdown = ENTER_CONTROLLED_SHUTDOWN;
            // Version 1 of the record is the first with this field.
            records.push((record.into(), 1));
        }
        self.remove_from_isrs(broker.id, records);
    }

    pub(crate) fn remove_from_isrs(&self, id: i32, records: &mut Vec<VersionedRecord>) {
        let partitions = self.partitions_where(|partition| partition.isr.contains(&id));
        self.leader_and_isr_updates(BrokerChange::Leaves(id), partitions, records);
    }

    pub(crate) fn remove_from_isrs_and_elrs(&self, id: i32, records: &mut Vec<VersionedRecord>) {
        let partitions =
            self.partitions_where(|partition| partition.isr.contains(&id) || partition.elr.contains(&id));
        self.leader_and_isr_updates(BrokerChange::LeavesUncleanly(id), partitions, records);
    }

    pub(crate) fn elect(&self, partition: PartitionRef<'_>, election: Election) -> Option<VersionedRecord> {
        let built = self.change_partition(partition, BrokerChange::NoneAndForced, |builder| {
            builder.election(election)
        });
        built.map(|(record, version)| (record.into(), version))
    }

    /// Elects the best live replica for the leaderless partitions whose topics allow that.
    pub(crate) fn unclean_elections(&self) -> impl Iterator<Item = VersionedRecord> {
        self.partitions_where(|partition| !partition.has_leader())
            .filter(|(topic, ..)| self.allowed_election(topic) == Election::Unclean)
            .filter_map(|partition| self.elect(partition, Election::Unclean))
    }

    /// Gives partitions back to their preferred replicas, where those are in sync.
    pub(crate) fn preferred_elections(&self) -> impl Iterator<Item = VersionedRecord> {
        self.partitions_where(|partition| !partition.has_preferred_leader())
            .filter_map(|partition| self.elect(partition, Election::Preferred))
    }
}

#[cfg(test)]
#[path = "elections_test.rs"]
mod elections_test;
