//! Batches the leaders' ISR proposals into AlterPartition requests and interprets the responses. Pure.
//!
//! One request is in flight at a time. The error code decides what becomes of a proposal:
//!
//! | error | meaning | consequence |
//! | --- | --- | --- |
//! | none | applied | the leader adopts the new ISR |
//! | INELIGIBLE_REPLICA, OPERATION_NOT_ATTEMPTED | not applied | the leader returns to the committed ISR |
//! | an outdated epoch or partition | an earlier attempt may be applied | it waits for metadata |
//! | any other, or no response | unknown | it is sent again |

use std::collections::BTreeMap;

use crate::PartitionKey;
use crate::isr::replica_state::{IsrDecision, IsrProposal};
use kavka_io::clock::MonotonicMs;
use kavka_metadata::partition::LeaderRecoveryState;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use kavka_protocol::messages::{AlterPartitionRequest, AlterPartitionResponse, BrokerId};

/// The pause after a failure. It also follows a refusal, or each fetch would repeat the refused proposal.
const RETRY_BACKOFF_MS: i64 = 50;
/// This stays well below the 10,000 records that a controller writes at most for one request.
const PROPOSALS_PER_REQUEST_MAX: usize = 5_000;

/// The proposals that the controller has not decided yet (Kafka's `AlterPartitionManager`).
#[derive(Debug, Default)]
pub(crate) struct AlterPartitionQueue {
    unsent: BTreeMap<PartitionKey, IsrProposal>,
    in_flight: BTreeMap<PartitionKey, IsrProposal>,
    not_before_ms: MonotonicMs,
    failures: u64,
}

impl AlterPartitionQueue {
    pub fn submit(&mut self, key: PartitionKey, proposal: IsrProposal) {
        self.unsent.insert(key, proposal);
    }

    /// The number of proposals that the controller has answered with an error.
    pub fn failures(&self) -> u64 {
        self.failures
    }

    /// The time from which `next_request` returns a request.
    pub fn due_ms(&self) -> Option<MonotonicMs> {
        (self.in_flight.is_empty() && !self.unsent.is_empty()).then_some(self.not_before_ms)
    }

    /// A request of the newest version. It is in flight until `on_response` is called.
    pub fn next_request(
        &mut self,
        now_ms: MonotonicMs,
        broker_id: i32,
        broker_epoch: i64,
    ) -> Option<AlterPartitionRequest> {
        if now_ms < self.due_ms()? {
            return None;
        }
        // Nothing is in flight here, or no request would be due.
        while self.in_flight.len() < PROPOSALS_PER_REQUEST_MAX
            && let Some((key, proposal)) = self.unsent.pop_first()
        {
            self.in_flight.insert(key, proposal);
        }
        Some(self.request_in_flight(broker_id, broker_epoch))
    }

    fn request_in_flight(&self, broker_id: i32, broker_epoch: i64) -> AlterPartitionRequest {
        // The leader does not fetch from itself, so a proposal lacks its own broker epoch.
        let member = |&(id, epoch): &(i32, i64)| {
            let epoch = if id == broker_id { broker_epoch } else { epoch };
            BrokerState::default()
                .with_broker_id(BrokerId(id))
                .with_broker_epoch(epoch)
        };
        let mut request = AlterPartitionRequest::default();
        request.broker_id = BrokerId(broker_id);
        request.broker_epoch = broker_epoch;
        for (&(topic_id, index), proposal) in &self.in_flight {
            let mut partition = PartitionData::default();
            partition.partition_index = index;
            partition.leader_epoch = proposal.leader_epoch;
            partition.partition_epoch = proposal.partition_epoch;
            partition.new_isr_with_epochs = proposal.members.iter().map(member).collect();
            // After an unclean election the leader has nothing to recover, as in Kafka. Its first proposal
            // says so, and only then does the controller let the ISR grow (KIP-704).
            partition.leader_recovery_state = LeaderRecoveryState::Recovered.value();
            match request.topics.last_mut() {
                Some(topic) if topic.topic_id == topic_id => topic.partitions.push(partition),
                _ => request.topics.push(
                    TopicData::default()
                        .with_topic_id(topic_id)
                        .with_partitions(vec![partition]),
                ),
            }
        }
        request
    }

    /// Returns the proposals that are decided. `response` is `None` if the request failed or timed out.
    pub fn on_response(
        &mut self,
        now_ms: MonotonicMs,
        response: Option<&AlterPartitionResponse>,
    ) -> Vec<(PartitionKey, IsrProposal, IsrDecision)> {
        let mut decided = Vec::new();
        let topics = match response {
            Some(response) if response.error_code == ErrorCode::None.code() => response.topics.as_slice(),
            _ => &[],
        };
        for topic in topics {
            for partition in &topic.partitions {
                let key = (topic.topic_id, partition.partition_index);
                let Some(proposal) = self.in_flight.remove(&key) else {
                    continue;
                };
                let error = ErrorCode::from_code(partition.error_code);
                self.failures += u64::from(error.is_error());
                let is_current = partition.leader_epoch == proposal.leader_epoch
                    && partition.partition_epoch >= proposal.partition_epoch;
                match error {
                    ErrorCode::None if is_current => {
                        let isr = partition.isr.iter().map(|id| id.0).collect();
                        let partition_epoch = partition.partition_epoch;
                        decided.push((key, proposal, IsrDecision::Accepted { isr, partition_epoch }));
                    }
                    ErrorCode::IneligibleReplica | ErrorCode::OperationNotAttempted => {
                        self.not_before_ms = now_ms + RETRY_BACKOFF_MS;
                        decided.push((key, proposal, IsrDecision::Refused));
                    }
                    // The proposal is outdated, as it also is after a success whose epochs do not fit it. An
                    // earlier attempt may have been applied, so the proposal stays pending at its partition
                    // until newer metadata ends it.
                    ErrorCode::None
                    | ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::UnknownTopicId
                    | ErrorCode::FencedLeaderEpoch
                    | ErrorCode::InvalidUpdateVersion
                    | ErrorCode::InvalidRequest
                    | ErrorCode::NewLeaderElected => {}
                    _ => self.retry(now_ms, key, proposal),
                }
            }
        }
        // The proposals that are still in flight have got no answer.
        for (key, proposal) in std::mem::take(&mut self.in_flight) {
            self.retry(now_ms, key, proposal);
        }
        decided
    }

    /// A newer proposal for the same partition takes precedence.
    fn retry(&mut self, now_ms: MonotonicMs, key: PartitionKey, proposal: IsrProposal) {
        self.unsent.entry(key).or_insert(proposal);
        self.not_before_ms = now_ms + RETRY_BACKOFF_MS;
    }
}

/// Before version 3 the members of the ISR have no broker epochs.
pub fn for_version(mut request: AlterPartitionRequest, version: i16) -> AlterPartitionRequest {
    if version < 3 {
        for partition in request.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.new_isr = partition
                .new_isr_with_epochs
                .drain(..)
                .map(|member| member.broker_id)
                .collect();
        }
    }
    request
}

#[cfg(test)]
#[path = "alter_partition_test.rs"]
mod alter_partition_test;
