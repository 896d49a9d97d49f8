//! Moves replicas between brokers, and leaderships between replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;

use crate::{
    ByPartition, Cluster, ClusterError, ClusterResult, Route, broker_ids, by_topic, check, completed,
};
use kavka_concepts::{TopicPartition, move_condition};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kavka_protocol::messages::elect_leaders_request::TopicPartitions;
use kavka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId, ElectLeadersRequest,
    ElectLeadersResponse, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reassignment {
    /// The target, followed by the replicas that are being removed.
    pub replicas: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
}

/// A controller of kavka refuses a partition with INVALID_UPDATE_VERSION unless these hold.
#[derive(Debug, Default)]
pub struct MoveConditions {
    /// The replicas that partitions must have, or be moving to.
    pub replicas: BTreeMap<TopicPartition, Vec<i32>>,
    /// The revision that the journal of self-healing must have.
    pub revision: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionType {
    Preferred = 0,
    Unclean = 1,
}

impl Cluster {
    pub fn list_reassignments(&self) -> BoxFuture<'_, ClusterResult<BTreeMap<TopicPartition, Reassignment>>> {
        Box::pin(async move {
            let request = |_| {
                ListPartitionReassignmentsRequest::default()
                    .with_timeout_ms(self.timeout_ms())
                    .with_topics(None)
            };
            let read = |response: ListPartitionReassignmentsResponse| {
                check(response.error_code, response.error_message.as_ref())?;
                let mut reassignments = BTreeMap::new();
                for topic in &response.topics {
                    for ongoing in &topic.partitions {
                        let reassignment = Reassignment {
                            replicas: broker_ids(&ongoing.replicas),
                            adding: broker_ids(&ongoing.adding_replicas),
                            removing: broker_ids(&ongoing.removing_replicas),
                        };
                        reassignments.insert(
                            TopicPartition::new(topic.name.as_str(), ongoing.partition_index),
                            reassignment,
                        );
                    }
                }
                Ok(reassignments)
            };
            self.call(Route::Any, request, read).await
        })
    }

    /// A target of `None` cancels the partition's reassignment.
    pub async fn reassign(
        &self,
        targets: &BTreeMap<TopicPartition, Option<Vec<i32>>>,
    ) -> ClusterResult<ByPartition<()>> {
        self.reassign_if(targets, true, &MoveConditions::default()).await
    }

    pub fn reassign_if<'a>(
        &'a self,
        targets: &'a BTreeMap<TopicPartition, Option<Vec<i32>>>,
        allows_replication_factor_change: bool,
        conditions: &'a MoveConditions,
    ) -> BoxFuture<'a, ClusterResult<ByPartition<()>>> {
        Box::pin(async move {
            // Version 0 cannot forbid a change of the replication factor. If the caller forbids it, nothing
            // may move then. Only `request` learns the version, so it sends an empty request and sets this
            // flag, which makes `read` fail.
            let is_broker_too_old = AtomicBool::new(false);
            let request = |version| {
                let is_too_old = version == 0 && !allows_replication_factor_change;
                is_broker_too_old.store(is_too_old, Ordering::Relaxed);
                if is_too_old {
                    return AlterPartitionReassignmentsRequest::default();
                }
                let entries = targets.iter().map(|(partition, target)| {
                    let replicas = target
                        .as_ref()
                        .map(|ids| ids.iter().copied().map(BrokerId).collect());
                    let mut entry =
                        ReassignablePartition::default().with_partition_index(partition.partition);
                    if let Some(expected) = conditions.replicas.get(partition) {
                        entry.unknown_tagged_fields = move_condition::replicas_are(expected);
                    }
                    (partition, entry.with_replicas(replicas))
                });
                let topics = by_topic(entries).map(|(name, entries)| {
                    ReassignableTopic::default()
                        .with_name(name)
                        .with_partitions(entries)
                });
                let condition = conditions.revision.map(move_condition::revision_is);
                AlterPartitionReassignmentsRequest::default()
                    .with_unknown_tagged_fields(condition.unwrap_or_default())
                    .with_timeout_ms(self.timeout_ms())
                    .with_allow_replication_factor_change(allows_replication_factor_change)
                    .with_topics(topics.collect())
            };
            let read = |response: AlterPartitionReassignmentsResponse| {
                if is_broker_too_old.load(Ordering::Relaxed) {
                    let message = "The broker does not support the AllowReplicationFactorChange option for the \
                    AlterPartitionReassignments API. Consider re-sending the request without the option or \
                    updating the server version";
                    return Err(ClusterError::api(ErrorCode::UnsupportedVersion, message));
                }
                check(response.error_code, response.error_message.as_ref())?;
                let mut results = ByPartition::new();
                for topic in &response.responses {
                    for answer in &topic.partitions {
                        let partition = TopicPartition::new(topic.name.as_str(), answer.partition_index);
                        results.insert(partition, check(answer.error_code, answer.error_message.as_ref()));
                    }
                }
                // A partition that the response does not mention gets an error.
                Ok(completed(results, targets.keys().cloned()))
            };
            self.call(Route::Any, request, read).await
        })
    }

    /// Without `partitions`, it elects wherever that is needed, and the result lists only those partitions.
    pub async fn elect_leaders(
        &self,
        election_type: ElectionType,
        partitions: Option<&[TopicPartition]>,
    ) -> ClusterResult<ByPartition<()>> {
        let results = self.elect_leaders_in_order(election_type, partitions).await?;
        Ok(results.into_iter().collect())
    }

    /// Like [`Self::elect_leaders`], with the results in the order of the response.
    pub async fn elect_leaders_in_order(
        &self,
        election_type: ElectionType,
        partitions: Option<&[TopicPartition]>,
    ) -> ClusterResult<Vec<(TopicPartition, ClusterResult<()>)>> {
        let request = |_| {
            ElectLeadersRequest::default()
                .with_election_type(election_type as i8)
                .with_topic_partitions(partitions.map(topics_to_elect))
                .with_timeout_ms(self.timeout_ms())
        };
        let read = |response: ElectLeadersResponse| {
            check(response.error_code, None)?;
            let mut results = Vec::new();
            for topic in &response.replica_election_results {
                for answer in &topic.partition_result {
                    // Failing the whole attempt makes the call retry.
                    if answer.error_code == ErrorCode::NotController.code() {
                        return Err(ClusterError::from(ErrorCode::NotController));
                    }
                    let partition = TopicPartition::new(topic.topic.as_str(), answer.partition_id);
                    results.push((partition, check(answer.error_code, answer.error_message.as_ref())));
                }
            }
            if let Some(asked) = partitions {
                add_errors_for_left_out(&mut results, asked);
            }
            Ok(results)
        };
        self.call(Route::Any, request, read).await
    }
}

fn topics_to_elect(partitions: &[TopicPartition]) -> Vec<TopicPartitions> {
    let indexes = partitions
        .iter()
        .map(|partition| (partition, partition.partition));
    let topics = by_topic(indexes).map(|(name, indexes)| {
        TopicPartitions::default()
            .with_topic(name)
            .with_partitions(indexes)
    });
    topics.collect()
}

fn add_errors_for_left_out(results: &mut Vec<(TopicPartition, ClusterResult<()>)>, asked: &[TopicPartition]) {
    let mut left_out: BTreeSet<&TopicPartition> = asked.iter().collect();
    for (partition, _) in results.iter() {
        left_out.remove(partition);
    }
    for partition in left_out {
        results.push((partition.clone(), Err(ClusterError::left_out(partition))));
    }
}
