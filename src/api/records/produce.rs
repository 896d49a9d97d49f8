//! Produce (key 0), versions 3-13.
//!
//! | version | what changed |
//! | --- | --- |
//! | 3 | transactional id; batches of magic 2 only, exactly one a partition |
//! | 5 | log start offset |
//! | 7 | ZStandard (KIP-110) |
//! | 8 | record errors and a message (KIP-467) |
//! | 9 | compact forms |
//! | 10 | current leader and its end point (KIP-951) |
//! | 11 | TRANSACTION_ABORTABLE (KIP-890) |
//! | 12 | a transactional batch adds its partition to the transaction (KIP-890) |
//! | 13 | topic ids (KIP-516) |
//!
//! Two stages: once the records are appended their order is fixed, and the connection's next request may
//! start while this one waits for replicas, within the limits of `network/pending.rs`. With acks=0 there is
//! no response, so an error closes the connection to make the client refresh its metadata.
//!
//! The first transactional batch for a partition is appended once its transaction coordinator has said that
//! it may (`produce_transaction`).

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::current_leader::CurrentLeaders;
use super::produce_transaction::{self, Refusals};
use crate::api::error_map::replica_error;
use crate::api::{ApiError, ErrorResponse, Reply, RequestContext};
use crate::log::TopicPartition;
use crate::metadata::{MetadataImage, TopicImage};
use crate::protocol::messages::produce_request::{ProduceRequest, TopicProduceData};
use crate::protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, NodeEndpoint, PartitionProduceResponse, ProduceResponse, TopicProduceResponse,
};
use crate::protocol::messages::{BrokerId, TopicName};
use crate::protocol::{ErrorCode, StrBytes};
use crate::replica::{AppendResult, Appended, TopicIdPartition};
use crate::security::acl::{AclOperation, ResourceType};

/// `AdminUtils.ADMIN_CLIENT_ID`: the one client that may write to internal topics.
const ADMIN_CLIENT_ID: &str = "__admin_client";
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;

pub async fn handle(
    context: &RequestContext,
    request: ProduceRequest,
) -> Result<Reply<ProduceResponse>, ApiError> {
    let acks = request.acks;
    let may_use = |id: &str| context.is_authorized(AclOperation::Write, ResourceType::TransactionalId, id);
    if let Err(error) = check_transactional(&request, may_use) {
        return if acks == 0 {
            Ok(Reply::CloseConnection)
        } else {
            Err(error)
        };
    }
    let timeout_ms = request.timeout_ms.max(0) as u64;
    let internal_topics_allowed = context.client_id_or_empty() == ADMIN_CLIENT_ID;
    let transactional_id = request.transactional_id.as_ref().map(|id| id.0.clone());
    let (mut layout, mut entries) = split_request(context, request, &context.broker.metadata.image());
    // A guard proves to a partition's log that the coordinator has verified the transaction.
    let guards = match produce_transaction::verify(context, transactional_id, &entries).await {
        Ok((guards, refusals)) => {
            layout.refuse(&mut entries, refusals);
            guards
        }
        Err(_) if acks == 0 => return Ok(Reply::CloseConnection),
        Err(error) => return Err(error),
    };
    let replica_manager = &context.broker.replica_manager;
    let appended = replica_manager
        .append_records(timeout_ms, acks, internal_topics_allowed, entries, &guards)
        .await;
    if acks == 0 {
        return Ok(reply_to_acks_zero(context, &layout, appended));
    }
    let version = context.api_version;
    let leaders = CurrentLeaders::new(context);
    if appended.is_complete() {
        return Ok(Reply::Value(layout.response(
            version,
            appended.into_results(),
            leaders,
        )));
    }
    Ok(Reply::TwoStage(Box::pin(async move {
        layout.response(version, appended.completed().await, leaders)
    })))
}

fn reply_to_acks_zero(
    context: &RequestContext,
    layout: &ResponseLayout,
    appended: Appended,
) -> Reply<ProduceResponse> {
    let results = appended.into_results();
    let refused = layout.refused().map(|(_, error)| *error);
    let failed = results
        .iter()
        .filter_map(|(_, result)| result.error.as_ref())
        .map(replica_error);
    match refused.chain(failed).next() {
        None => Reply::Nothing,
        Some(error) => {
            tracing::info!(
                client_id = context.client_id_or_empty(), correlation_id = context.correlation_id, %error,
                "closing connection due to error during produce request with acks=0"
            );
            Reply::CloseConnection
        }
    }
}

/// What becomes of one partition of the request.
enum PartitionOutcome {
    Refused(i32, ErrorCode, Option<String>),
    /// Its result is the next one in the results of the append.
    Appended(i32),
}

/// The request's topics and partitions in order, without the records. The response follows this layout.
struct ResponseLayout {
    topics: Vec<(TopicName, Uuid, Vec<PartitionOutcome>)>,
}

/// Checks each partition, and returns the layout of the response and the batches to append.
fn split_request(
    context: &RequestContext,
    request: ProduceRequest,
    image: &MetadataImage,
) -> (ResponseLayout, Vec<(TopicIdPartition, Bytes)>) {
    let version = context.api_version;
    // The usual request has one partition, so it need not fill the two collections that find repeated ones.
    let is_single = matches!(request.topic_data.as_slice(), [topic] if topic.partition_data.len() == 1);
    let mut entries: Vec<(TopicIdPartition, Bytes)> = Vec::new();
    let mut entry_indexes: HashMap<(Uuid, i32), usize> = HashMap::new();
    let mut refused: HashSet<(TopicName, Uuid, i32)> = HashSet::new();
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for topic in request.topic_data {
        // `error` is for the partitions that are not found below.
        let (known, error) = match writable_topic(context, image, &topic) {
            Ok(known) => (Some(known), ErrorCode::UnknownTopicOrPartition),
            Err(error) => (None, error),
        };
        let mut outcomes = Vec::with_capacity(topic.partition_data.len());
        for partition in topic.partition_data {
            let index = partition.index;
            let Some(known) = known.filter(|topic| topic.partitions.contains_key(&index)) else {
                // This broker may be about to learn of the partition. The producer's next batch must then not
                // overtake this refused one.
                if error != ErrorCode::TopicAuthorizationFailed
                    && let Some(records) = &partition.records
                {
                    let id = TopicIdPartition::new(topic.topic_id, topic.name.as_str(), index);
                    context.broker.replica_manager.remember_early_batch(&id, records);
                }
                // An unknown partition that is named twice is answered once.
                if is_single || refused.insert((topic.name.clone(), topic.topic_id, index)) {
                    outcomes.push(PartitionOutcome::Refused(index, error, None));
                }
                continue;
            };
            match check_records(version, partition.records) {
                Ok(records) => {
                    // If a partition is named twice, Kafka appends the last records and answers once.
                    if !is_single {
                        match entry_indexes.entry((known.id, index)) {
                            Entry::Occupied(first) => {
                                entries[*first.get()].1 = records;
                                continue;
                            }
                            Entry::Vacant(entry) => entry.insert(entries.len()),
                        };
                    }
                    outcomes.push(PartitionOutcome::Appended(index));
                    let name: Arc<str> = known.name.clone();
                    entries.push((TopicIdPartition::new(known.id, name, index), records));
                }
                Err((error, message)) => outcomes.push(PartitionOutcome::Refused(index, error, message)),
            }
        }
        topics.push((topic.name, topic.topic_id, outcomes));
    }
    (ResponseLayout { topics }, entries)
}

fn writable_topic<'a>(
    context: &RequestContext,
    image: &'a MetadataImage,
    topic: &TopicProduceData,
) -> Result<&'a Arc<TopicImage>, ErrorCode> {
    let (known, name) = if context.api_version >= FIRST_VERSION_WITH_TOPIC_IDS {
        let known = image
            .topics
            .by_id(topic.topic_id)
            .ok_or(ErrorCode::UnknownTopicId)?;
        (Some(known), &*known.name)
    } else {
        (image.topics.by_name(&topic.name), topic.name.as_str())
    };
    if !context.is_authorized(AclOperation::Write, ResourceType::Topic, name) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    known.ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Why the bytes are not a batch of any format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum MalformedBatch {
    #[error("Record size {0} is less than the minimum record overhead (14)")]
    Length(i32),
    #[error("Invalid magic found in record: {0}")]
    Magic(i8),
}

impl MalformedBatch {
    fn into_error(self) -> ApiError {
        ApiError::new(ErrorCode::CorruptMessage, self.to_string())
    }
}

impl From<MalformedBatch> for Refusal {
    fn from(_: MalformedBatch) -> Self {
        (ErrorCode::CorruptMessage, None)
    }
}

type Refusal = (ErrorCode, Option<String>);

/// `ProduceRequest.validateRecords`: there must be exactly one batch, with magic 2 and a codec that the
/// version allows. An incomplete batch after it is trimmed, as in Kafka.
fn check_records(version: i16, records: Option<Bytes>) -> Result<Bytes, Refusal> {
    const INVALID_RECORD: Refusal = (ErrorCode::InvalidRecord, None);
    let records = records.unwrap_or_default();
    let Some((size, magic)) = first_batch(&records)? else {
        return Err(INVALID_RECORD);
    };
    if magic != 2 {
        return Err(INVALID_RECORD);
    }
    if version < 7 {
        match attributes(&records) & CODEC_MASK {
            ..ZSTD => {}
            ZSTD => return Err((ErrorCode::UnsupportedCompressionType, None)),
            // Kafka has no specific error for an unknown codec.
            _ => return Err((ErrorCode::UnknownServerError, None)),
        }
    }
    if first_batch(&records[size..])?.is_some() {
        return Err(INVALID_RECORD);
    }
    Ok(records.slice(..size))
}

const CODEC_MASK: i16 = 0x07;
const ZSTD: i16 = 4;
const ATTRIBUTES_OFFSET: usize = 21;

/// The size and magic of the first batch, or `None` if it is incomplete (`ByteBufferLogInputStream`).
fn first_batch(records: &[u8]) -> Result<Option<(usize, u8)>, MalformedBatch> {
    const SIZE_OFFSET: usize = 8;
    const LOG_OVERHEAD: usize = 12;
    const RECORD_OVERHEAD_V0: i32 = 14;
    const MAGIC_OFFSET: usize = 16;
    let Some(&[a, b, c, d]) = records.get(SIZE_OFFSET..LOG_OVERHEAD) else {
        return Ok(None);
    };
    let length = i32::from_be_bytes([a, b, c, d]);
    if length < RECORD_OVERHEAD_V0 {
        return Err(MalformedBatch::Length(length));
    }
    let Some(magic) = records.get(MAGIC_OFFSET) else {
        return Ok(None);
    };
    if *magic > 2 {
        return Err(MalformedBatch::Magic(*magic as i8));
    }
    let size = LOG_OVERHEAD + length as usize;
    Ok((size <= records.len()).then_some((size, *magic)))
}

/// `first_batch` has checked that the batch is long enough.
fn attributes(batch: &[u8]) -> i16 {
    match batch.get(ATTRIBUTES_OFFSET..ATTRIBUTES_OFFSET + 2) {
        Some(&[high, low]) => i16::from_be_bytes([high, low]),
        _ => 0,
    }
}

fn is_transactional(batch: &[u8]) -> bool {
    const TRANSACTIONAL: i16 = 0x10;
    attributes(batch) & TRANSACTIONAL != 0
}

/// Transactional records need a transactional id that the client may use. Kafka checks this first, on the
/// first batch of every partition, so one unreadable batch fails the whole request.
fn check_transactional(request: &ProduceRequest, may_use: impl Fn(&str) -> bool) -> Result<(), ApiError> {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    for records in partitions.filter_map(|partition| partition.records.as_ref()) {
        let first = first_batch(records).map_err(MalformedBatch::into_error)?;
        let has_magic_2 = matches!(first, Some((_, 2)));
        if has_magic_2 && is_transactional(records) {
            return match &request.transactional_id {
                Some(id) if may_use(id) => Ok(()),
                _ => Err(ErrorCode::TransactionalIdAuthorizationFailed.into()),
            };
        }
    }
    Ok(())
}

impl ResponseLayout {
    /// Removes the refused partitions from `entries`, which has one item for each
    /// `PartitionOutcome::Appended`, in the same order.
    fn refuse(&mut self, entries: &mut Vec<(TopicIdPartition, Bytes)>, refusals: Refusals) {
        if refusals.is_empty() {
            return;
        }
        let outcomes = self.topics.iter_mut().flat_map(|(_, _, outcomes)| outcomes);
        let appended = outcomes.filter(|outcome| matches!(outcome, PartitionOutcome::Appended(_)));
        let refusals: HashMap<&TopicPartition, (ErrorCode, &Option<String>)> = refusals
            .iter()
            .map(|(partition, error, message)| (partition, (*error, message)))
            .collect();
        let mut kept = Vec::with_capacity(entries.len());
        for (outcome, entry) in appended.zip(std::mem::take(entries)) {
            let partition = &entry.0.topic_partition;
            match refusals.get(partition) {
                Some((error, message)) => {
                    *outcome = PartitionOutcome::Refused(partition.partition, *error, (*message).clone());
                }
                None => kept.push(entry),
            }
        }
        *entries = kept;
    }

    fn refused(&self) -> impl Iterator<Item = (i32, &ErrorCode)> {
        self.topics
            .iter()
            .flat_map(|(_, _, outcomes)| outcomes)
            .filter_map(|outcome| match outcome {
                PartitionOutcome::Refused(index, error, _) => Some((*index, error)),
                PartitionOutcome::Appended(_) => None,
            })
    }

    fn response(
        self,
        version: i16,
        results: Vec<(TopicIdPartition, AppendResult)>,
        mut leaders: CurrentLeaders,
    ) -> ProduceResponse {
        let mut results = results.into_iter();
        let mut response = ProduceResponse::default();
        // A topic without partitions is left out.
        for (name, topic_id, outcomes) in self
            .topics
            .into_iter()
            .filter(|(_, _, outcomes)| !outcomes.is_empty())
        {
            let mut topic = TopicProduceResponse::default();
            topic.name = name;
            topic.topic_id = topic_id;
            for outcome in outcomes {
                topic.partition_responses.push(match outcome {
                    PartitionOutcome::Refused(index, error, message) => {
                        refused(version, index, error, message.as_deref())
                    }
                    PartitionOutcome::Appended(index) => match results.next() {
                        Some((id, result)) => appended(version, &id, result, &mut leaders),
                        // This cannot happen: the append returns one result for each entry.
                        None => refused(version, index, ErrorCode::UnknownServerError, None),
                    },
                });
            }
            response.responses.push(topic);
        }
        if version >= 10 {
            response.node_endpoints = node_endpoints(leaders);
        }
        response
    }
}

fn refused(version: i16, index: i32, error: ErrorCode, message: Option<&str>) -> PartitionProduceResponse {
    let mut partition = PartitionProduceResponse::default();
    partition.index = index;
    partition.error_code = error.code();
    partition.base_offset = -1;
    partition.log_append_time_ms = -1;
    partition.log_start_offset = -1;
    if version >= 8 {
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
    if version >= 8 {
        partition.error_message = result.error_message.map(StrBytes::from_string);
        let of_wire = |error: crate::replica::RefusedRecord| {
            let mut record = BatchIndexAndErrorMessage::default();
            record.batch_index = error.batch_index;
            record.batch_index_error_message = error.message.map(StrBytes::from_string);
            record
        };
        partition.record_errors = result.record_errors.into_iter().map(of_wire).collect();
    }
    if version >= 10 && error == ErrorCode::NotLeaderOrFollower {
        let (leader_id, leader_epoch) = leaders.of(id);
        partition.current_leader.leader_id = BrokerId(leader_id);
        partition.current_leader.leader_epoch = leader_epoch;
    }
    partition
}

fn node_endpoints(leaders: CurrentLeaders) -> Vec<NodeEndpoint> {
    let of_wire = |endpoint: super::current_leader::LeaderEndpoint| {
        let mut node = NodeEndpoint::default();
        node.node_id = BrokerId(endpoint.node_id);
        node.host = endpoint.host;
        node.port = endpoint.port;
        node.rack = endpoint.rack;
        node
    };
    leaders.into_endpoints().into_iter().map(of_wire).collect()
}

impl ErrorResponse<ProduceRequest> for ProduceResponse {
    fn error_response(context: &RequestContext, request: &ProduceRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        for requested in &request.topic_data {
            let mut topic = TopicProduceResponse::default();
            topic.name = requested.name.clone();
            topic.topic_id = requested.topic_id;
            for requested in &requested.partition_data {
                let message = error.message.as_deref();
                topic.partition_responses.push(refused(
                    context.api_version,
                    requested.index,
                    error.code,
                    message,
                ));
            }
            response.responses.push(topic);
        }
        response
    }
}

#[cfg(test)]
#[path = "produce_test.rs"]
mod produce_test;
