//! AlterPartitionReassignments and ListPartitionReassignments: moving replicas between brokers (KIP-455).
//!
//! Pure. While a partition moves, it has both its old and its new replicas. The move ends once the
//! last new replica is in the ISR, and a replica that stays is the leader (see `partition_change.rs`).

use super::elect_leaders::name_in_message;
use super::elections::{BrokerChange, PartitionRef, PendingChanges};
use super::partition_change::Election;
use crate::settings::topic_rules::RuleCheck;
use crate::state::{ControllerResult, ControllerState, MAX_RECORDS_PER_BATCH, batch_too_large};
use crate::topic_admin::topics::text;
use kavka_concepts::move_condition::{self, replicas_are, revision_is};
use kavka_config::topic_guards::topic_rules::Measure;
use kavka_metadata::TopicImage;
use kavka_metadata::notes;
use kavka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kavka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kavka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kavka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::PartitionChangeRecord;
use kavka_protocol::{ApiError, ErrorCode};

/// The record and its version, or `None` if the partition is already as requested.
type Reassigned = Result<Option<(PartitionChangeRecord, i16)>, ApiError>;

impl ControllerState {
    pub fn alter_partition_reassignments(
        &self,
        request: &AlterPartitionReassignmentsRequest,
    ) -> ControllerResult<AlterPartitionReassignmentsResponse> {
        let may_change_factor = request.allow_replication_factor_change;
        let revision = || revision_is(self.healing_revision());
        let is_current = move_condition::holds(&request.unknown_tagged_fields, revision);
        let mut records = Vec::new();
        // A request may name a partition twice, so each change must see those before it.
        let mut changed = PendingChanges::default();
        let rules = RuleCheck::new(self.static_config(), self.image());
        let mut topics = Vec::new();
        for topic in &request.topics {
            let name = topic.name.as_str();
            let mut partitions = Vec::new();
            for requested in &topic.partitions {
                let result = match is_current {
                    true => self.start_or_cancel_move(
                        name,
                        requested,
                        may_change_factor,
                        &rules,
                        &mut changed,
                        &mut records,
                    ),
                    false => Err(out_of_date()),
                };
                partitions.push(partition_response(requested.partition_index, result.err()));
            }
            let response = ReassignableTopicResponse::default().with_name(topic.name.clone());
            topics.push(response.with_partitions(partitions));
        }
        let response = AlterPartitionReassignmentsResponse::default()
            .with_error_message(None)
            .with_allow_replication_factor_change(may_change_factor)
            .with_responses(topics);
        ControllerResult::atomic(records, response)
    }

    /// Adds the change of one partition to `changed` and `records`. A null list of replicas cancels the move.
    fn start_or_cancel_move(
        &self,
        name: &str,
        requested: &ReassignablePartition,
        may_change_factor: bool,
        rules: &RuleCheck<'_>,
        changed: &mut PendingChanges,
        records: &mut Vec<VersionedRecord>,
    ) -> Result<(), ApiError> {
        let index = requested.partition_index;
        let unknown = |message: String| Err(ApiError::new(ErrorCode::UnknownTopicOrPartition, message));
        let Some(topic) = self.image().topics.by_name(name) else {
            return unknown(format!("Unable to find a topic named {}.", name_in_message(name)));
        };
        let Some(partition) = changed.current(topic, index) else {
            return unknown(format!("Unable to find partition {name}:{index}."));
        };
        let present = || replicas_are(&without(&partition.replicas, &partition.removing_replicas));
        if !move_condition::holds(&requested.unknown_tagged_fields, present) {
            return Err(out_of_date());
        }
        let built = match &requested.replicas {
            Some(target) => self.reassign((topic, index, partition), target, may_change_factor, rules)?,
            None => self.cancel_reassignment((topic, index, partition))?,
        };
        if let Some((record, version)) = built {
            if records.len() == MAX_RECORDS_PER_BATCH {
                return Err(batch_too_large());
            }
            changed.apply(topic, &record);
            records.push((record.into(), version));
        }
        Ok(())
    }

    fn reassign(
        &self,
        (topic, index, partition): PartitionRef<'_>,
        target: &[BrokerId],
        may_change_factor: bool,
        rules: &RuleCheck<'_>,
    ) -> Reassigned {
        let target: Vec<i32> = target.iter().map(|id| id.0).collect();
        self.check_manual_assignment(&target, None)?;
        // During a move, the replication factor is that of the move's target.
        let factor = without(&partition.replicas, &partition.removing_replicas).len();
        if !may_change_factor && factor != target.len() {
            let message = format!(
                "The replication factor is changed from {factor} to {}",
                target.len()
            );
            return Err(ApiError::new(ErrorCode::InvalidReplicationFactor, message));
        }
        // A move may also be undone by one that returns to the old number of replicas.
        let fewest = factor.min(without(&partition.replicas, &partition.adding_replicas).len());
        rules.check_change(
            &topic.name,
            Measure::Replicas(fewest),
            Measure::Replicas(target.len()),
        )?;
        let mut removing = without(&partition.replicas, &target);
        let mut adding = without(&target, &partition.replicas);
        if adding.is_empty() {
            // The target adds no broker, but an earlier move may still be in progress, and its new replicas
            // must still catch up. A new replica that this target removes is not waited for. Kafka does wait
            // for such a replica, and then never finishes the move.
            adding = without(&partition.adding_replicas, &removing);
        }
        removing.sort_unstable();
        adding.sort_unstable();
        let replicas = [target, removing.clone()].concat();
        Ok(
            self.change_partition((topic, index, partition), BrokerChange::None, |builder| {
                builder.target_assignment(replicas, adding, removing)
            }),
        )
    }

    fn cancel_reassignment(&self, (topic, index, partition): PartitionRef<'_>) -> Reassigned {
        if !partition.is_reassigning() {
            return Err(ErrorCode::NoReassignmentInProgress.into());
        }
        let invalid = |message: &str| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
        let election = self.allowed_election(topic);
        let replicas = without(&partition.replicas, &partition.adding_replicas);
        let mut isr = without(&partition.isr, &partition.adding_replicas);
        // A new replica may have led, and have the only durable copy of a record. Then the new ones go as in
        // any other move. They stay among the added ones, so that this waits for no old replica, and a second
        // cancellation changes nothing. Once a new one has left the ISR, its successor syncs at once.
        let added = &partition.adding_replicas;
        let may_have_led = |id: &i32| {
            partition.isr.contains(id) || partition.removing_replicas.contains(id) || !partition.has_leader()
        };
        let confirms_removals = |id: &i32| notes::has_summary(self.image(), *id);
        if added.iter().any(may_have_led) && !isr.is_empty() && isr.iter().all(confirms_removals) {
            let replicas = [&replicas[..], added].concat();
            return Ok(
                self.change_partition((topic, index, partition), BrokerChange::None, |builder| {
                    builder.target_assignment(replicas, added.clone(), added.clone())
                }),
            );
        }
        if isr.is_empty() {
            let Some(first) = replicas.first() else {
                return invalid("Invalid replica assignment: addingReplicas contains all replicas.");
            };
            if election != Election::Unclean {
                return invalid(&format!(
                    "Unable to revert partition assignment for {}:{index} because it would require an \
                     unclean leader election.",
                    topic.name
                ));
            }
            // No old replica is in sync, so the first one is declared to be. That can lose records.
            isr.push(*first);
        }
        Ok(
            self.change_partition((topic, index, partition), BrokerChange::None, |builder| {
                builder
                    .election(election)
                    .target_isr(isr)
                    .target_assignment(replicas, Vec::new(), Vec::new())
            }),
        )
    }

    /// Unknown topics and partitions are left out without an error.
    pub fn list_partition_reassignments(
        &self,
        request: &ListPartitionReassignmentsRequest,
    ) -> ControllerResult<ListPartitionReassignmentsResponse> {
        let topics = &self.image().topics;
        let ongoing = match &request.topics {
            None => topics
                .iter()
                .filter_map(|topic| ongoing_reassignments(topic, topic.partitions.keys()))
                .collect(),
            Some(requested) => requested
                .iter()
                .filter_map(|topic| {
                    ongoing_reassignments(
                        topics.by_name(topic.name.as_str())?,
                        topic.partition_indexes.iter(),
                    )
                })
                .collect(),
        };
        let response = ListPartitionReassignmentsResponse::default().with_error_message(None);
        ControllerResult::of(Vec::new(), response.with_topics(ongoing))
    }
}

fn out_of_date() -> ApiError {
    let message = "The cluster has changed since this move was planned.";
    ApiError::new(ErrorCode::InvalidUpdateVersion, message)
}

fn partition_response(index: i32, error: Option<ApiError>) -> ReassignablePartitionResponse {
    ReassignablePartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(error.as_ref().map_or(0, |error| error.code.code()))
        .with_error_message(error.and_then(|error| error.message).map(text))
}

fn ongoing_reassignments<'a>(
    topic: &TopicImage,
    indexes: impl Iterator<Item = &'a i32>,
) -> Option<OngoingTopicReassignment> {
    let broker_ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
    let partitions: Vec<_> = indexes
        .filter_map(|index| topic.partitions.get_key_value(index))
        .filter(|(_, partition)| partition.is_reassigning())
        .map(|(index, partition)| {
            OngoingPartitionReassignment::default()
                .with_partition_index(*index)
                .with_replicas(broker_ids(&partition.replicas))
                .with_adding_replicas(broker_ids(&partition.adding_replicas))
                .with_removing_replicas(broker_ids(&partition.removing_replicas))
        })
        .collect();
    if partitions.is_empty() {
        return None;
    }
    let ongoing = OngoingTopicReassignment::default().with_name(TopicName(text(&*topic.name)));
    Some(ongoing.with_partitions(partitions))
}

fn without(ids: &[i32], excluded: &[i32]) -> Vec<i32> {
    ids.iter().copied().filter(|id| !excluded.contains(id)).collect()
}

#[cfg(test)]
#[path = "reassignments_test.rs"]
mod reassignments_test;
