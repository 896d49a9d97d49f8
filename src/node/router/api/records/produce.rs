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
//! A transaction's first batch for a partition is appended only after the transaction coordinator has
//! allowed the write (`produce_transaction`).

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::current_leader::CurrentLeaders;
use super::produce_request::{FIRST_VERSION_WITH_TOPIC_IDS, ProduceFields, SentTopic};
use super::produce_response::{AnsweredTopic, PartitionOutcome, ResponseLayout};
use super::{produce_copies, produce_transaction};
use crate::pipeline::dispatch;
use crate::reply::{ResponseHead, SMALL_REQUEST_BYTES_MAX};
use crate::row::Handling;
use crate::{Answer, EncodeError, Reply, RequestContext, RequestError, ResponseFrame};
use kavka_activity::clients::Access;
use kavka_metadata::{MetadataImage, TopicImage};
use kavka_protocol::messages::{ProduceRequest, ProduceResponse};
use kavka_protocol::{ApiError, ApiKey, ErrorCode};
use kavka_record::compression::Compression;
use kavka_record::{
    ATTRIBUTES_OFFSET, COMPRESSION_CODEC_MASK, LENGTH_OFFSET, LOG_OVERHEAD, MAGIC_OFFSET, TRANSACTIONAL_MASK,
    legacy,
};
use kavka_replica::TopicIdPartition;
use kavka_replica::error_map::replica_error;
use kavka_replica::waiting::delayed_produce::{Appended, SentBatches, VerificationGuards};
use kavka_security::acl::{AclOperation, ResourceType};
use kavka_telemetry::info;

/// `AdminUtils.ADMIN_CLIENT_ID`: the one client that may write to internal topics.
const ADMIN_CLIENT_ID: &str = "__admin_client";
/// The highest id of a codec.
const ZSTD: i16 = Compression::Zstd as i16;
const FIRST_VERSION_WITH_ZSTD: i16 = 7;

pub async fn handle(
    context: &RequestContext,
    request: ProduceRequest,
) -> Result<Reply<ProduceResponse>, ApiError> {
    if request
        .topic_data
        .iter()
        .any(|topic| topic.partition_data.iter().any(produce_copies::is_copy))
    {
        return Box::pin(produce_copies::handle(context, request)).await;
    }
    let mut owed = match append(context, request.into()).await? {
        FirstStage::Owed(owed) => owed,
        FirstStage::Nothing => return Ok(Reply::Nothing),
        FirstStage::CloseConnection => return Ok(Reply::CloseConnection),
    };
    if owed.appended.is_complete() {
        return Ok(Reply::Value(owed.response()));
    }
    Ok(Reply::TwoStage(Box::pin(async move {
        owed.appended.complete().await;
        owed.response()
    })))
}

/// Like `handle`, but faster: it reads the body with a hand-written parser instead of decoding a
/// `ProduceRequest`. The router tries this first. If the parser does not cover the request, the body comes
/// back as `Err`, and the router passes it to `handle`.
pub(crate) fn answer_by_hand(context: &RequestContext, body: Bytes) -> Result<Handling<'_>, Bytes> {
    let Some(fields) = ProduceFields::read(context.api_version, &body) else {
        return Err(body);
    };
    Ok(Box::pin(async move {
        let appended = match context.check_authorizer_is_ready() {
            Ok(()) => append(context, fields).await,
            Err(error) => Err(error),
        };
        match appended {
            Ok(FirstStage::Owed(owed)) if owed.appended.is_complete() => Ok(Answer::Ready(owed.frame()?)),
            Ok(FirstStage::Owed(mut owed)) => {
                if body.len() <= SMALL_REQUEST_BYTES_MAX
                    && let [(partition, _)] = owed.appended.results()
                {
                    let _ = context.only_partition.set(partition.key());
                }
                Ok(Answer::Later(Box::pin(async move {
                    owed.appended.complete().await;
                    owed.frame()
                })))
            }
            Ok(FirstStage::Nothing) => Ok(Answer::Nothing),
            Ok(FirstStage::CloseConnection) => Err(RequestError::Unanswered(context.api_key.name())),
            Err(error) => dispatch::fail::<ProduceRequest, ProduceResponse>(context, body, error),
        }
    }))
}

/// Runs only the parser of `answer_by_hand`, for fuzzers.
pub(crate) fn read_by_hand(version: i16, body: &Bytes) {
    ProduceFields::read(version, body);
}

/// How the first stage, the append, ends.
#[expect(
    clippy::large_enum_variant,
    reason = "a box would cost the usual request an allocation"
)]
enum FirstStage {
    Owed(OwedResponse),
    /// A request with acks=0 has succeeded, and gets no response.
    Nothing,
    /// A request with acks=0 has failed.
    CloseConnection,
}

/// The records are appended. The response is due once `appended` is complete.
struct OwedResponse {
    head: ResponseHead,
    layout: ResponseLayout,
    appended: Appended,
    leaders: CurrentLeaders,
}

impl OwedResponse {
    fn new(context: &RequestContext, layout: ResponseLayout, appended: Appended) -> Self {
        Self {
            head: ResponseHead::of(context),
            layout,
            appended,
            leaders: CurrentLeaders::new(context),
        }
    }

    fn response(self) -> ProduceResponse {
        self.layout
            .response(self.head.api_version, self.appended.into_results(), self.leaders)
    }

    fn frame(self) -> Result<ResponseFrame, EncodeError> {
        let head = self.head;
        if let Some(encoded) = self.layout.encode_success(&head, self.appended.results()) {
            return encoded;
        }
        // Some partition has an error, which only the generated encoder can write.
        let view = self.leaders.view.clone();
        let frame = head.encode(&self.response())?;
        view.count_errors(ApiKey::Produce, head.api_version, &[], &frame);
        Ok(frame)
    }
}

/// Runs the first stage: checks the request, has its transaction verified, and appends the batches.
async fn append(context: &RequestContext, mut fields: ProduceFields) -> Result<FirstStage, ApiError> {
    let acks = fields.acks;
    let fail_request = |error| {
        if acks == 0 {
            Ok(FirstStage::CloseConnection)
        } else {
            Err(error)
        }
    };
    let may_use = |id: &str| context.is_authorized(AclOperation::Write, ResourceType::TransactionalId, id);
    if let Err(error) = check_transactional(&fields, may_use) {
        return fail_request(error);
    }
    let (mut layout, mut batches) = split_request(context, &mut fields, &context.broker.metadata.load());
    // A guard proves to a partition's log that the coordinator has verified the transaction.
    let mut guards = VerificationGuards::new();
    if batches.iter().any(|(_, batch)| is_transactional(batch)) {
        let verifying = produce_transaction::verify(context, fields.transactional_id.take(), &batches);
        // Without the box, this future would enlarge that of every produce, transactional or not.
        let (new_guards, refusals) = match Box::pin(verifying).await {
            Ok(verified) => verified,
            Err(error) => return fail_request(error),
        };
        guards = new_guards;
        layout.refuse(&mut batches, refusals);
    }
    let timeout_ms = fields.timeout_ms.max(0) as u64;
    let internal_topics_allowed = context.client_id_or_empty() == ADMIN_CLIENT_ID;
    let replica_manager = &context.broker.replica_manager;
    let is_of_node = || context.has_cluster_permission(AclOperation::ClusterAction);
    let appended = replica_manager
        .append_records(
            timeout_ms,
            acks,
            internal_topics_allowed,
            batches,
            &guards,
            is_of_node,
        )
        .await;
    for (partition, result) in appended.results() {
        if let Some(unfit) = &result.unfit {
            context.count_unfit(&partition.topic_partition.topic, unfit, result.base_offset >= 0);
        }
    }
    if acks == 0 {
        return Ok(end_without_response(context, layout, appended));
    }
    Ok(FirstStage::Owed(OwedResponse::new(context, layout, appended)))
}

/// Ends a request with acks=0. The first error of any partition closes the connection.
fn end_without_response(context: &RequestContext, layout: ResponseLayout, appended: Appended) -> FirstStage {
    let refused = layout.refused().map(|(_, error)| *error);
    let failed = appended
        .results()
        .iter()
        .filter_map(|(_, result)| result.error.as_ref())
        .map(replica_error);
    let first_error = refused.chain(failed).next();
    match first_error {
        None => FirstStage::Nothing,
        Some(error) => {
            info!(
                client_id = context.client_id_or_empty(), correlation_id = context.correlation_id, %error,
                "closing connection due to error during produce request with acks=0"
            );
            // Nobody gets this response, but making it counts its errors.
            drop(OwedResponse::new(context, layout, appended).frame());
            FirstStage::CloseConnection
        }
    }
}

/// Checks each partition, and returns the layout of the response and the batches to append. It takes the
/// partitions out of `fields`.
fn split_request(
    context: &RequestContext,
    fields: &mut ProduceFields,
    image: &MetadataImage,
) -> (ResponseLayout, SentBatches) {
    let mut layout = ResponseLayout::default();
    let mut collector = BatchCollector {
        context,
        has_one_partition: matches!(&fields.topics[..], [topic] if topic.partitions.len() == 1),
        batches: SentBatches::new(),
        batch_positions: HashMap::new(),
        refused: HashSet::new(),
    };
    for topic in &mut fields.topics {
        let writable = writable_topic(context, image, topic);
        if let Ok(known) = writable {
            let batches = topic
                .partitions
                .iter()
                .filter_map(|(_, records)| records.as_ref());
            context.count_bytes(Access::Write, &known.name, batches.map(Bytes::len).sum());
        }
        let name = (context.api_version < FIRST_VERSION_WITH_TOPIC_IDS)
            .then(|| writable.map_or_else(|_| topic.name.as_str().into(), |known| known.name.clone()));
        let mut answered = AnsweredTopic::new(name, topic.topic_id);
        for (index, records) in topic.partitions.drain(..) {
            match writable {
                Ok(known) if known.partitions.contains_key(&index) => {
                    collector.add(&mut answered, known, index, records);
                }
                Ok(_) => collector.refuse(&mut answered, index, records, ErrorCode::UnknownTopicOrPartition),
                Err(error) => collector.refuse(&mut answered, index, records, error),
            }
        }
        layout.push(answered);
    }
    (layout, collector.batches)
}

/// Collects the batches to append, and notes the outcome of each partition in its topic of the response.
struct BatchCollector<'a> {
    context: &'a RequestContext,
    /// The usual request has one partition. It cannot name that twice, so the two collections that find
    /// repeated partitions stay empty and allocate nothing.
    has_one_partition: bool,
    batches: SentBatches,
    /// The position in `batches` for each topic id and partition index.
    batch_positions: HashMap<(Uuid, i32), usize>,
    /// The topic name, topic id and index of each partition that `refuse` has answered.
    refused: HashSet<(Option<Arc<str>>, Uuid, i32)>,
}

impl BatchCollector<'_> {
    /// Takes the records for a partition that exists and that the client may write to.
    fn add(&mut self, answered: &mut AnsweredTopic, topic: &TopicImage, index: i32, records: Option<Bytes>) {
        let records = match check_records(self.context.api_version, records) {
            Ok(records) => records,
            Err((error, message)) => {
                answered
                    .outcomes
                    .push(PartitionOutcome::Refused(index, error, message));
                return;
            }
        };
        if !self.has_one_partition {
            match self.batch_positions.entry((topic.id, index)) {
                // If a partition is named twice, Kafka appends the last records and answers once.
                Entry::Occupied(position) => {
                    let (_, earlier_records) = &mut self.batches[*position.get()];
                    *earlier_records = records;
                    return;
                }
                Entry::Vacant(position) => {
                    position.insert(self.batches.len());
                }
            }
        }
        answered.outcomes.push(PartitionOutcome::Appended(index));
        let name: Arc<str> = topic.name.clone();
        self.batches
            .push((TopicIdPartition::new(topic.id, name, index), records));
    }

    /// Refuses a partition that is unknown or denied. If the request names it twice, it is answered once.
    fn refuse(&mut self, answered: &mut AnsweredTopic, index: i32, records: Option<Bytes>, error: ErrorCode) {
        // This broker may be about to learn of an unknown partition. It remembers the refused batch, so that
        // the producer's next batch cannot overtake the refused one once the partition is known.
        if error != ErrorCode::TopicAuthorizationFailed
            && let Some(records) = &records
        {
            let id = TopicIdPartition::new(answered.topic_id, answered.name_or_empty(), index);
            self.context
                .broker
                .replica_manager
                .remember_early_batch(&id, records);
        }
        let is_first = self.has_one_partition
            || self
                .refused
                .insert((answered.name.clone(), answered.topic_id, index));
        if is_first {
            answered
                .outcomes
                .push(PartitionOutcome::Refused(index, error, None));
        }
    }
}

pub(super) fn writable_topic<'a>(
    context: &RequestContext,
    image: &'a MetadataImage,
    topic: &SentTopic,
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

/// The error code and the message for one partition.
type Refusal = (ErrorCode, Option<String>);

impl From<MalformedBatch> for Refusal {
    fn from(_: MalformedBatch) -> Self {
        (ErrorCode::CorruptMessage, None)
    }
}

/// `ProduceRequest.validateRecords`: there must be exactly one batch, with magic 2 and a codec that the
/// version allows. An incomplete batch after it is trimmed, as in Kafka.
fn check_records(version: i16, records: Option<Bytes>) -> Result<Bytes, Refusal> {
    const INVALID_RECORD: Refusal = (ErrorCode::InvalidRecord, None);
    let mut records = records.unwrap_or_default();
    let Some((size, magic)) = first_batch(&records)? else {
        return Err(INVALID_RECORD);
    };
    if magic != 2 {
        return Err(INVALID_RECORD);
    }
    // Later versions allow every codec, so the codec is read here only to keep zstd from the older ones.
    if version < FIRST_VERSION_WITH_ZSTD {
        match attributes(&records) & COMPRESSION_CODEC_MASK {
            ..ZSTD => {}
            ZSTD => return Err((ErrorCode::UnsupportedCompressionType, None)),
            // Kafka has no specific error for an unknown codec.
            _ => return Err((ErrorCode::UnknownServerError, None)),
        }
    }
    let has_second_batch = first_batch(&records[size..])?.is_some();
    if has_second_batch {
        return Err(INVALID_RECORD);
    }
    records.truncate(size);
    Ok(records)
}

/// The size and magic of the first batch, or `None` if it is incomplete (`ByteBufferLogInputStream`).
fn first_batch(records: &[u8]) -> Result<Option<(usize, u8)>, MalformedBatch> {
    let Some(&[a, b, c, d]) = records.get(LENGTH_OFFSET..LOG_OVERHEAD) else {
        return Ok(None);
    };
    let length = i32::from_be_bytes([a, b, c, d]);
    if length < legacy::RECORD_OVERHEAD_V0 as i32 {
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

/// Call this only after `first_batch` has accepted the batch, which is then long enough.
fn attributes(batch: &[u8]) -> i16 {
    match batch.get(ATTRIBUTES_OFFSET..ATTRIBUTES_OFFSET + 2) {
        Some(&[high, low]) => i16::from_be_bytes([high, low]),
        _ => 0,
    }
}

fn is_transactional(batch: &[u8]) -> bool {
    attributes(batch) & TRANSACTIONAL_MASK != 0
}

/// Transactional records need a transactional id that the client may use. As in Kafka, this is checked before
/// anything else, on the first batch of each partition. So a malformed batch that is met here fails the whole
/// request, and not only its partition.
fn check_transactional(fields: &ProduceFields, may_use: impl Fn(&str) -> bool) -> Result<(), ApiError> {
    let partitions = fields.topics.iter().flat_map(|topic| &topic.partitions);
    for records in partitions.filter_map(|(_, records)| records.as_ref()) {
        let first = first_batch(records).map_err(MalformedBatch::into_error)?;
        let has_magic_2 = matches!(first, Some((_, 2)));
        if has_magic_2 && is_transactional(records) {
            return match &fields.transactional_id {
                Some(id) if may_use(id) => Ok(()),
                _ => Err(ErrorCode::TransactionalIdAuthorizationFailed.into()),
            };
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "produce_test.rs"]
mod produce_test;
