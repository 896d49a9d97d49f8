//! Makes the response to a Produce from the layout of its request and the results of the append.
//!
//! `ResponseLayout::response` builds the generated `ProduceResponse`. For speed, `encode_success` writes the
//! bytes of a response without errors by hand instead. A test compares the two for every version.
//!
//! Nothing here may keep a slice of the request. A response waits for the replicas after its request has left
//! the limits on memory, and one slice would keep all the records alive.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::BufMut;
use smallvec::SmallVec;
use uuid::Uuid;

use super::current_leader::CurrentLeaders;
use super::produce_copies::is_copy;
use super::produce_request::FIRST_VERSION_WITH_TOPIC_IDS;
use super::produce_transaction::Refusals;
use crate::reply::ResponseHead;
use crate::{EncodeError, ErrorResponse, RequestContext, ResponseFrame};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::CopyAnswer;
use kavka_protocol::by_hand::MessageWriter;
use kavka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, NodeEndpoint, PartitionProduceResponse, ProduceResponse, TopicProduceResponse,
};
use kavka_protocol::messages::{BrokerId, ProduceRequest, TopicName};
use kavka_protocol::{ApiError, ApiKey, ErrorCode, StrBytes};
use kavka_replica::TopicIdPartition;
use kavka_replica::error_map::replica_error;
use kavka_replica::waiting::delayed_produce::{AppendResult, SentBatches};

const FIRST_VERSION_WITH_LOG_START: i16 = 5;
/// This version adds an error message and the errors of single records (KIP-467).
const FIRST_VERSION_WITH_ERROR_DETAILS: i16 = 8;
/// This version adds the current leader and its endpoint (KIP-951).
const FIRST_VERSION_WITH_LEADER: i16 = 10;

/// What becomes of one partition of the request.
pub(super) enum PartitionOutcome {
    /// The index, error code and message of a partition that was refused before the append.
    Refused(i32, ErrorCode, Option<String>),
    /// The index of a partition whose batch goes to the append, where it may still fail. The append returns
    /// one result for each such partition, in the same order.
    Appended(i32),
}

pub(super) struct AnsweredTopic {
    /// `None` if the request names the topic by its id.
    pub name: Option<Arc<str>>,
    pub topic_id: Uuid,
    pub outcomes: SmallVec<PartitionOutcome, 1>,
}

impl AnsweredTopic {
    pub(super) fn new(name: Option<Arc<str>>, topic_id: Uuid) -> Self {
        Self {
            name,
            topic_id,
            outcomes: SmallVec::new(),
        }
    }

    pub(super) fn name_or_empty(&self) -> &str {
        self.name.as_deref().unwrap_or("")
    }
}

/// The request's topics and partitions in order, without the records. The response follows this layout.
#[derive(Default)]
pub(super) struct ResponseLayout {
    topics: SmallVec<AnsweredTopic, 1>,
}

impl ResponseLayout {
    /// A topic without partitions is left out.
    pub(super) fn push(&mut self, topic: AnsweredTopic) {
        if !topic.outcomes.is_empty() {
            self.topics.push(topic);
        }
    }

    /// Turns the outcome of each partition in `refusals` into `Refused`, and removes its batch from
    /// `batches`. That list has one batch for each `Appended` outcome, in the same order.
    pub(super) fn refuse(&mut self, batches: &mut SentBatches, refusals: Refusals) {
        if refusals.is_empty() {
            return;
        }
        let outcomes = self.topics.iter_mut().flat_map(|topic| &mut topic.outcomes);
        let appended = outcomes.filter(|outcome| matches!(outcome, PartitionOutcome::Appended(_)));
        let refusals: HashMap<&TopicPartition, (ErrorCode, &Option<String>)> = refusals
            .iter()
            .map(|(partition, error, message)| (partition, (*error, message)))
            .collect();
        let mut kept = SentBatches::with_capacity(batches.len());
        for (outcome, (id, records)) in appended.zip(std::mem::take(batches)) {
            let partition = &id.topic_partition;
            match refusals.get(partition) {
                Some((error, message)) => {
                    *outcome = PartitionOutcome::Refused(partition.partition, *error, (*message).clone());
                }
                None => kept.push((id, records)),
            }
        }
        *batches = kept;
    }

    pub(super) fn refused(&self) -> impl Iterator<Item = (i32, &ErrorCode)> {
        self.topics
            .iter()
            .flat_map(|topic| &topic.outcomes)
            .filter_map(|outcome| match outcome {
                PartitionOutcome::Refused(index, error, _) => Some((*index, error)),
                PartitionOutcome::Appended(_) => None,
            })
    }

    /// Encodes the response by hand. Returns `None` unless every partition has succeeded.
    pub(super) fn encode_success(
        &self,
        head: &ResponseHead,
        results: &[(TopicIdPartition, AppendResult)],
    ) -> Option<Result<ResponseFrame, EncodeError>> {
        let (version, mut results) = (head.api_version, results.iter());
        let estimated_bytes = 32 + results.len() * 64;
        let mut out = MessageWriter::new(estimated_bytes, ApiKey::Produce.is_flexible(version));
        head.begin(&mut out);
        out.length(self.topics.len());
        for topic in &self.topics {
            match version >= FIRST_VERSION_WITH_TOPIC_IDS {
                true => out.bytes.put_slice(topic.topic_id.as_bytes()),
                false => out.string(topic.name_or_empty()),
            }
            out.length(topic.outcomes.len());
            for outcome in &topic.outcomes {
                let PartitionOutcome::Appended(index) = outcome else {
                    return None;
                };
                let (_, result) = results.next()?;
                if result.error.is_some() {
                    return None;
                }
                write_success(&mut out, version, *index, result);
            }
            out.no_tags();
        }
        out.bytes.put_i32(0); // throttle time
        out.no_tags();
        let sized = head.set_size(&mut out.bytes);
        Some(sized.map(|()| ResponseFrame::from_bytes(out.finish())))
    }

    pub(super) fn response(
        self,
        version: i16,
        results: Vec<(TopicIdPartition, AppendResult)>,
        mut leaders: CurrentLeaders,
    ) -> ProduceResponse {
        let mut results = results.into_iter();
        let mut response = ProduceResponse::default();
        for answered in self.topics {
            let mut topic = TopicProduceResponse::default();
            topic.name = copied_name(answered.name_or_empty());
            topic.topic_id = answered.topic_id;
            for outcome in answered.outcomes {
                let partition = match outcome {
                    PartitionOutcome::Refused(index, error, message) => {
                        refused(version, index, error, message.as_deref())
                    }
                    PartitionOutcome::Appended(index) => match results.next() {
                        Some((id, result)) => appended(version, &id, result, &mut leaders),
                        // This cannot happen: the append returns one result for each entry.
                        None => refused(version, index, ErrorCode::UnknownServerError, None),
                    },
                };
                topic.partition_responses.push(partition);
            }
            response.responses.push(topic);
        }
        if version >= FIRST_VERSION_WITH_LEADER {
            response.node_endpoints = node_endpoints(leaders);
        }
        response
    }
}

fn copied_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

fn write_success(out: &mut MessageWriter, version: i16, index: i32, result: &AppendResult) {
    out.bytes.put_i32(index);
    out.bytes.put_i16(ErrorCode::None.code());
    out.bytes.put_i64(result.base_offset);
    out.bytes.put_i64(result.log_append_time_ms);
    if version >= FIRST_VERSION_WITH_LOG_START {
        out.bytes.put_i64(result.log_start_offset);
    }
    if version >= FIRST_VERSION_WITH_ERROR_DETAILS {
        // There are no errors of single records, and no message.
        out.length(0);
        out.null_string();
    }
    out.no_tags();
}

fn refused(version: i16, index: i32, error: ErrorCode, message: Option<&str>) -> PartitionProduceResponse {
    let mut partition = PartitionProduceResponse::default();
    partition.index = index;
    partition.error_code = error.code();
    partition.base_offset = -1;
    partition.log_append_time_ms = -1;
    partition.log_start_offset = -1;
    if version >= FIRST_VERSION_WITH_ERROR_DETAILS {
        partition.error_message = message.map(|message| StrBytes::from_string(message.to_owned()));
    }
    partition
}

fn appended(
    version: i16,
    id: &TopicIdPartition,
    result: AppendResult,
    leaders: &mut CurrentLeaders,
) -> PartitionProduceResponse {
    let error = result.error.as_ref().map_or(ErrorCode::None, replica_error);
    let mut partition = PartitionProduceResponse::default();
    partition.index = id.topic_partition.partition;
    partition.error_code = error.code();
    partition.base_offset = result.base_offset;
    partition.log_append_time_ms = result.log_append_time_ms;
    partition.log_start_offset = result.log_start_offset;
    if version >= FIRST_VERSION_WITH_ERROR_DETAILS {
        partition.error_message = result.error_message.map(StrBytes::from_string);
        let to_response = |error: kavka_replica::waiting::delayed_produce::RefusedRecord| {
            let mut record = BatchIndexAndErrorMessage::default();
            record.batch_index = error.batch_index;
            record.batch_index_error_message = error.message.map(StrBytes::from_string);
            record
        };
        partition.record_errors = result.record_errors.into_iter().map(to_response).collect();
    }
    if version >= FIRST_VERSION_WITH_LEADER && error == ErrorCode::NotLeaderOrFollower {
        // The lookup also keeps the leader's endpoint, for `node_endpoints`.
        let (leader_id, leader_epoch) = leaders.of(id);
        partition.current_leader.leader_id = BrokerId(leader_id);
        partition.current_leader.leader_epoch = leader_epoch;
    }
    partition
}

fn node_endpoints(leaders: CurrentLeaders) -> Vec<NodeEndpoint> {
    let to_response = |endpoint: super::current_leader::LeaderEndpoint| {
        let mut node = NodeEndpoint::default();
        node.node_id = BrokerId(endpoint.node_id);
        node.host = endpoint.host;
        node.port = endpoint.port;
        node.rack = endpoint.rack;
        node
    };
    leaders.into_endpoints().into_iter().map(to_response).collect()
}

impl ErrorResponse<ProduceRequest> for ProduceResponse {
    fn error_response(context: &RequestContext, request: &ProduceRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        for requested in &request.topic_data {
            let mut topic = TopicProduceResponse::default();
            topic.name = copied_name(&requested.name);
            topic.topic_id = requested.topic_id;
            for requested in &requested.partition_data {
                let message = error.message.as_deref();
                let mut partition = refused(context.api_version, requested.index, error.code, message);
                // Without the tag, a mirror would take this broker for one that knows no copies.
                if is_copy(requested) {
                    partition.unknown_tagged_fields = CopyAnswer::default().to_tags();
                }
                topic.partition_responses.push(partition);
            }
            response.responses.push(topic);
        }
        response
    }
}

#[cfg(test)]
#[path = "produce_response_test.rs"]
mod produce_response_test;
