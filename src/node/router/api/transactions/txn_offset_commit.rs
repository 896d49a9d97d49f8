//! TxnOffsetCommit (key 28), versions 0-6: stores a group's positions as part of a transaction.
//!
//! - Version 2 adds the leader epoch, 3 the member and its generation (KIP-447), and 4 TRANSACTION_ABORTABLE.
//! - Version 5 itself adds the group's partition to the transaction (KIP-890), and 6 names topics by id.

use crate::groups::committed_topics::{CommitResults, CommitTopic};
use crate::topics::cut_off;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::TopicPartition;
use kavka_coordinator::runtime::{QueuedWrite, coordinator_error};
use kavka_coordinator::transaction::{SupportedOperation, Transaction};
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;
use kavka_protocol::messages::txn_offset_commit_response::TxnOffsetCommitResponseTopic;
use kavka_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_record::NO_SEQUENCE;
use kavka_security::acl::{AclOperation, ResourceType};

const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 6;
/// An older producer gets ILLEGAL_GENERATION in place of STALE_MEMBER_EPOCH or GROUP_ID_NOT_FOUND.
const FIRST_VERSION_WITH_MEMBER_EPOCHS: i16 = 6;

pub async fn handle(
    context: &RequestContext,
    mut request: TxnOffsetCommitRequest,
) -> Result<Reply<TxnOffsetCommitResponse>, ApiError> {
    context.authorize(
        AclOperation::Write,
        ResourceType::TransactionalId,
        &request.transactional_id,
    )?;
    context.authorize_use_of_group(&request.group_id)?;
    let mut answer = CommitResults::new(context.api_version >= FIRST_VERSION_WITH_TOPIC_IDS);
    let topics = std::mem::take(&mut request.topics);
    // Partitions that are unknown or denied get their errors in `answer`. Only the others stay in the
    // request.
    request.topics = answer.take_valid(context, topics);
    if request.topics.is_empty() {
        return Ok(Reply::Value(response(answer)));
    }
    let asked = request.topics.clone();
    // A broker that has lost touch with the controller sends the producer to look for another coordinator.
    let queued = (commit(context, request).await).map_err(|error| cut_off::redirect(context, error));
    let api_version = context.api_version;
    Ok(Reply::TwoStage(Box::pin(async move {
        let committed = async { queued?.committed().await }.await;
        answer.finish(&asked, committed.map(|committed| committed.topics));
        adapt_for_old_producers(api_version, response(answer))
    })))
}

fn response(answer: CommitResults<TxnOffsetCommitResponseTopic>) -> TxnOffsetCommitResponse {
    TxnOffsetCommitResponse::default().with_topics(answer.topics)
}

/// Verifies the group's partition with the transaction coordinator, and then queues the commit.
async fn commit(
    context: &RequestContext,
    request: TxnOffsetCommitRequest,
) -> Result<QueuedWrite<TxnOffsetCommitResponse>, ErrorCode> {
    let broker = &context.broker;
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let partition = broker.group_coordinator.partition_for(&request.group_id);
    let partition = TopicPartition::new(GROUP_METADATA_TOPIC, partition);
    let (producer_id, epoch) = (request.producer_id.0, request.producer_epoch);
    let transaction = Transaction::new(&request.transactional_id, producer_id, epoch);

    let mut verified = broker
        .transaction_verifier
        .verify(
            transaction,
            supported_operation(context.api_version),
            &[(partition.clone(), NO_SEQUENCE)],
        )
        .await;
    if let Some(error) = verified.errors.remove(&partition) {
        return Err(coordinator_error(error));
    }
    // The guard proves to the log that the transaction was verified.
    let guard = verified.guards.remove(&partition);
    let knows_member_epochs = context.api_version >= FIRST_VERSION_WITH_MEMBER_EPOCHS;
    broker
        .group_coordinator
        .commit_transactional_offsets(request, guard, knows_member_epochs)
        .await
}

/// Tells the verifier what the producer supports: from version 4 the error TRANSACTION_ABORTABLE, and from 5
/// also that the broker adds the partition to the transaction.
fn supported_operation(api_version: i16) -> SupportedOperation {
    match api_version {
        ..=3 => SupportedOperation::DefaultError,
        4 => SupportedOperation::GenericError,
        _ => SupportedOperation::AddPartition,
    }
}

/// Producers before Kafka 2.0 can crash on COORDINATOR_LOAD_IN_PROGRESS.
fn adapt_for_old_producers(
    api_version: i16,
    mut response: TxnOffsetCommitResponse,
) -> TxnOffsetCommitResponse {
    if api_version < 2 {
        let topics = response.topics.iter_mut();
        for partition in topics.flat_map(|topic| &mut topic.partitions) {
            if partition.error_code == ErrorCode::CoordinatorLoadInProgress.code() {
                partition.error_code = ErrorCode::CoordinatorNotAvailable.code();
            }
        }
    }
    response
}

impl ErrorResponse<TxnOffsetCommitRequest> for TxnOffsetCommitResponse {
    fn error_response(_: &RequestContext, request: &TxnOffsetCommitRequest, error: &ApiError) -> Self {
        let topics = request.topics.iter();
        Self::default().with_topics(topics.map(|topic| topic.failed(error.code)).collect())
    }
}
