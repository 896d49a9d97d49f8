//! DescribeTransactions (key 65), version 0: returns the state of transactional ids (KIP-664).
//!
//! If kavka's tools ask, each state also says by which version of transactions its client has acted.

use std::collections::HashSet;

use crate::pipeline::repeats::Repeats;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_coordinator::transaction::{TransactionMetadata, by_topic};
use kavka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kavka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ProducerId, TopicName, TransactionalId,
};
use kavka_protocol::private_tags::CLIENT_VERSION_TAG;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: DescribeTransactionsRequest,
) -> Result<Reply<DescribeTransactionsResponse>, ApiError> {
    let mut response = DescribeTransactionsResponse::default();
    let mut repeats = Repeats::new();
    let mut seen: HashSet<StrBytes> = HashSet::new();
    let has_client_version = request.unknown_tagged_fields.contains_key(&CLIENT_VERSION_TAG);
    for transactional_id in request.transactional_ids {
        let coordinator = &context.broker.transaction_coordinator;
        let is_first = seen.insert(transactional_id.0.clone());
        let authorized = context.authorize(
            AclOperation::Describe,
            ResourceType::TransactionalId,
            &transactional_id,
        );
        let found = match authorized {
            Ok(()) => coordinator.describe(transactional_id.0.clone()).await,
            Err(error) => Err(error.code),
        };
        let mut described = match found {
            Ok(metadata) => describe(&metadata, has_client_version),
            Err(error) => refused(transactional_id, error),
        };
        described.topics.retain(|topic| {
            context.is_authorized_quietly(AclOperation::Describe, ResourceType::Topic, &topic.topic)
        });
        // A request may name one id many times. It fails if the repeats would make the response too large.
        if !is_first {
            // Each topic counts as one entry of the response, and so does each of its partitions.
            let topics = described.topics.iter();
            repeats.add(topics.map(|topic| 1 + topic.partitions.len()).sum())?;
        }
        response.transaction_states.push(described);
    }
    Ok(Reply::Value(response))
}

fn describe(metadata: &TransactionMetadata, has_client_version: bool) -> TransactionState {
    let topics = by_topic(&metadata.partitions).map(|(name, partitions)| {
        TopicData::default()
            .with_topic(TopicName(name))
            .with_partitions(partitions)
    });
    let level = || Vec::from(metadata.client_version.level().to_be_bytes());
    let client_version = has_client_version.then(|| (CLIENT_VERSION_TAG, level().into()));
    TransactionState::default()
        .with_unknown_tagged_fields(client_version.into_iter().collect())
        .with_transactional_id(TransactionalId(metadata.transactional_id.clone()))
        .with_transaction_state(StrBytes::from_static_str(metadata.state.name()))
        .with_transaction_timeout_ms(metadata.timeout_ms)
        .with_transaction_start_time_ms(metadata.start_timestamp_ms)
        .with_producer_id(ProducerId(metadata.producer_id))
        .with_producer_epoch(metadata.producer_epoch)
        .with_topics(topics.collect())
}

fn refused(transactional_id: TransactionalId, error: ErrorCode) -> TransactionState {
    TransactionState::default()
        .with_transactional_id(transactional_id)
        .with_error_code(error.code())
}

impl ErrorResponse<DescribeTransactionsRequest> for DescribeTransactionsResponse {
    fn error_response(_: &RequestContext, request: &DescribeTransactionsRequest, error: &ApiError) -> Self {
        let ids = request.transactional_ids.iter();
        Self::default().with_transaction_states(ids.map(|id| refused(id.clone(), error.code)).collect())
    }
}
