//! AlterPartition: a leader changes the ISR of its partitions, or reports that it has recovered (KIP-497).
//!
//! Pure. A change is a compare-and-set on the leader epoch and the partition epoch. Leaders act on the exact
//! error code, so the order of the checks is Kafka's.

use super::elections::{BrokerChange, PendingChanges};
use crate::state::{ControllerResult, ControllerState};
use kavka_metadata::TopicImage;
use kavka_metadata::partition::{LeaderRecoveryState, PartitionRegistration, directory_id};
use kavka_protocol::messages::alter_partition_request::PartitionData as Proposal;
use kavka_protocol::messages::alter_partition_response::{PartitionData, TopicData};
use kavka_protocol::messages::{AlterPartitionRequest, AlterPartitionResponse, BrokerId};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::{ApiError, ErrorCode};

/// The leader does not know the member's broker epoch, so it is not checked.
const UNKNOWN_BROKER_EPOCH: i64 = -1;

impl ControllerState {
    pub fn alter_partition(
        &self,
        request: &AlterPartitionRequest,
    ) -> Result<ControllerResult<AlterPartitionResponse>, ApiError> {
        let leader = self
            .check_broker_epoch(request.broker_id.0, request.broker_epoch)?
            .id;
        let mut records = Vec::new();
        // A request may name a partition twice. The second change must then see the first.
        let mut changed = PendingChanges::default();
        let mut response = AlterPartitionResponse::default();
        for requested in &request.topics {
            let topic = self.image().topics.by_id(requested.topic_id);
            let mut results = TopicData::default().with_topic_id(requested.topic_id);
            for proposal in &requested.partitions {
                let altered = match topic {
                    Some(topic) => self.alter_isr(leader, topic, proposal, &mut changed, &mut records),
                    None => Err(ErrorCode::UnknownTopicId),
                };
                let result = match altered {
                    Ok(result) => result,
                    // This code means that a recovery state has an unknown value. Kafka then fails the whole
                    // request.
                    Err(code @ ErrorCode::UnknownServerError) => return Err(code.into()),
                    Err(code) => PartitionData::default().with_error_code(code.code()),
                };
                results
                    .partitions
                    .push(result.with_partition_index(proposal.partition_index));
            }
            response.topics.push(results);
        }
        Ok(ControllerResult::of(records, response))
    }

    fn alter_isr(
        &self,
        leader: i32,
        topic: &TopicImage,
        proposal: &Proposal,
        changed: &mut PendingChanges,
        records: &mut Vec<VersionedRecord>,
    ) -> Result<PartitionData, ErrorCode> {
        let index = proposal.partition_index;
        let unknown = ErrorCode::UnknownTopicOrPartition;
        let partition = changed.current(topic, index).ok_or(unknown)?;
        let (isr, recovery_state) = self.check_proposal(leader, partition, proposal)?;
        // This gives no record if the partition stays as it is.
        let built = self.change_partition((topic, index, partition), BrokerChange::None, |builder| {
            builder
                .election(self.allowed_election(topic))
                .proposed_by_leader()
                .target_isr(isr)
                .target_leader_recovery_state(recovery_state)
        });
        if let Some((record, version)) = built {
            changed.apply(topic, &record);
            records.push((record.into(), version));
        }
        let partition = changed.current(topic, index).ok_or(unknown)?;
        // The new ISR completed a reassignment that removes the leader.
        if partition.has_leader() && partition.leader != leader {
            return Err(ErrorCode::NewLeaderElected);
        }
        Ok(PartitionData::default()
            .with_leader_id(BrokerId(partition.leader))
            .with_leader_epoch(partition.leader_epoch)
            .with_isr(partition.isr.iter().copied().map(BrokerId).collect())
            .with_leader_recovery_state(partition.leader_recovery_state.value())
            .with_partition_epoch(partition.partition_epoch))
    }

    /// Returns the proposed ISR and recovery state if the leader may set them.
    fn check_proposal(
        &self,
        leader: i32,
        partition: &PartitionRegistration,
        proposal: &Proposal,
    ) -> Result<(Vec<i32>, LeaderRecoveryState), ErrorCode> {
        // A leader that knows newer epochs has heard from a newer controller.
        if proposal.leader_epoch > partition.leader_epoch
            || proposal.partition_epoch > partition.partition_epoch
        {
            return Err(ErrorCode::NotController);
        }
        if proposal.leader_epoch < partition.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if leader != partition.leader {
            return Err(ErrorCode::InvalidRequest);
        }
        if proposal.partition_epoch < partition.partition_epoch {
            return Err(ErrorCode::InvalidUpdateVersion);
        }
        // Each request version fills only one of the two lists.
        let without_epochs = proposal.new_isr.iter().map(|id| (id.0, UNKNOWN_BROKER_EPOCH));
        let with_epochs = proposal
            .new_isr_with_epochs
            .iter()
            .map(|member| (member.broker_id.0, member.broker_epoch));
        let mut members = without_epochs.chain(with_epochs);
        let isr: Vec<i32> = members.clone().map(|(id, _)| id).collect();
        // The counts differ if the ISR repeats a broker, or names one that is no replica.
        let distinct_replicas = partition.replicas.iter().filter(|id| isr.contains(id)).count();
        if distinct_replicas != isr.len() || !isr.contains(&leader) {
            return Err(ErrorCode::InvalidRequest);
        }
        let recovery_state = LeaderRecoveryState::from_value(proposal.leader_recovery_state)
            .ok_or(ErrorCode::UnknownServerError)?;
        // A recovering leader must be alone in the ISR, and a recovered one cannot go back (KIP-704).
        if recovery_state == LeaderRecoveryState::Recovering
            && (isr.len() > 1 || partition.leader_recovery_state == LeaderRecoveryState::Recovered)
        {
            return Err(ErrorCode::InvalidRequest);
        }
        // Unlike Kafka, a replica whose directory is lost may not join: it may be about to truncate its log.
        let joins_while_lost =
            |id: &i32| !partition.isr.contains(id) && partition.directory_of(*id) == Some(directory_id::LOST);
        if !members.all(|(id, epoch)| self.may_be_in_isr(id, epoch)) || isr.iter().any(joins_while_lost) {
            return Err(ErrorCode::IneligibleReplica);
        }
        Ok((isr, recovery_state))
    }

    /// The broker must be neither fenced nor shutting down, and must still have the broker epoch under which
    /// the leader saw it catch up. Otherwise it has restarted since, and may have lost records (KIP-903).
    fn may_be_in_isr(&self, broker_id: i32, seen_epoch: i64) -> bool {
        let Some(broker) = self.image().cluster.broker(broker_id) else {
            return false;
        };
        broker.is_active() && (seen_epoch == UNKNOWN_BROKER_EPOCH || seen_epoch == broker.epoch)
    }
}

#[cfg(test)]
#[path = "alter_partition_test.rs"]
mod alter_partition_test;
