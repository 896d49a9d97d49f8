//! AddPartitionsToTxn (key 24), versions 0-5: adds partitions to a transaction, or verifies that they are in
//! it.
//!
//! - Clients send versions 0 to 3. Version 2 adds PRODUCER_FENCED.
//! - Brokers send versions 4 and 5, which carry many transactions and can ask only to verify (KIP-890).
//!
//! If one partition of a transaction is denied or does not exist, none is added and the others get
//! OPERATION_NOT_ATTEMPTED.

use std::collections::{BTreeSet, HashMap};

use indexmap::{IndexMap, IndexSet};

use crate::topics::cut_off;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::TopicPartition;
use kavka_coordinator::futures::join_all;
use kavka_coordinator::transaction::{Transaction, TransactionVersion};
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kavka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kavka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, TopicName};
use kavka_protocol::{ApiError, internal_topics};
use kavka_protocol::{ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

const FIRST_BROKER_VERSION: i16 = 4;

pub async fn handle(
    context: &RequestContext,
    request: AddPartitionsToTxnRequest,
) -> Result<Reply<AddPartitionsToTxnResponse>, ApiError> {
    let is_client = context.api_version < FIRST_BROKER_VERSION;
    match is_client {
        true => context.authorize(
            AclOperation::Write,
            ResourceType::TransactionalId,
            &request.v3_and_below_transactional_id,
        )?,
        false => context.authorize_cluster(AclOperation::ClusterAction)?,
    }
    let mut response = AddPartitionsToTxnResponse::default();
    let transactions = transactions_of(context.api_version, request);
    // The transactions of one request wait for replication together.
    let additions = transactions
        .iter()
        .map(|transaction| add(context, is_client, transaction))
        .collect();
    let added = join_all(additions).await;
    for (transaction, topics) in transactions.into_iter().zip(added) {
        let topics = topics?;
        if is_client {
            response.results_by_topic_v3_and_below = topics;
        } else {
            let result = AddPartitionsToTxnResult::default()
                .with_transactional_id(transaction.transactional_id)
                .with_topic_results(topics);
            response.results_by_transaction.push(result);
        }
    }
    Ok(Reply::Value(response))
}

/// Converts a client's request into the form that brokers send.
fn transactions_of(
    api_version: i16,
    request: AddPartitionsToTxnRequest,
) -> Vec<AddPartitionsToTxnTransaction> {
    if api_version >= FIRST_BROKER_VERSION {
        return request.transactions;
    }
    vec![
        AddPartitionsToTxnTransaction::default()
            .with_transactional_id(request.v3_and_below_transactional_id)
            .with_producer_id(request.v3_and_below_producer_id)
            .with_producer_epoch(request.v3_and_below_producer_epoch)
            .with_topics(request.v3_and_below_topics),
    ]
}

async fn add(
    context: &RequestContext,
    is_client: bool,
    requested: &AddPartitionsToTxnTransaction,
) -> Result<Vec<AddPartitionsToTxnTopicResult>, ApiError> {
    let image = context.broker.metadata.image();
    let refusal = |topic: &str, partition: i32| refusal(context, &image, topic, partition);
    let any_refused = requested.topics.iter().any(|topic| {
        let mut partitions = topic.partitions.iter();
        partitions.any(|partition| refusal(&topic.name, *partition).is_some())
    });
    if any_refused {
        return Ok(results(&requested.topics, |topic, partition| {
            refusal(topic, partition).unwrap_or(ErrorCode::OperationNotAttempted)
        }));
    }
    // A request may repeat a partition millions of times, and `collect` would hold all copies at once.
    let mut partitions = BTreeSet::new();
    partitions.extend(partitions_of(&requested.topics));
    let (producer_id, epoch) = (requested.producer_id.0, requested.producer_epoch);
    let transaction = Transaction::new(&requested.transactional_id, producer_id, epoch);
    let coordinator = &context.broker.transaction_coordinator;
    if requested.verify_only {
        let verified = coordinator.verify_partitions(transaction, partitions).await;
        return Ok(verification_results(&requested.topics, verified));
    }
    // A producer of transaction version 2 never sends this request. The partition's leader sends it on the
    // producer's behalf, and that is the only case in which a broker adds partitions.
    let client_version = match is_client {
        true => TransactionVersion::V0,
        false => TransactionVersion::V2,
    };
    let error = match coordinator
        .add_partitions(transaction, partitions, client_version)
        .await
    {
        Ok(()) => ErrorCode::None,
        Err(ErrorCode::ProducerFenced) if context.api_version < 2 => ErrorCode::InvalidProducerEpoch,
        // At `transaction.version` 0 a broker cannot add partitions, and Kafka fails the whole request.
        Err(ErrorCode::UnsupportedVersion) => return Err(ErrorCode::UnsupportedVersion.into()),
        // A broker that is cut off from the controller makes the producer look for its coordinator again.
        Err(error) if is_client => cut_off::redirect(context, error),
        Err(error) => error,
    };
    Ok(results(&requested.topics, |_, _| error))
}

fn verification_results(
    topics: &[AddPartitionsToTxnTopic],
    verified: Result<Vec<(TopicPartition, ErrorCode)>, ErrorCode>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let verified: HashMap<TopicPartition, ErrorCode> = match verified {
        Ok(verified) => verified.into_iter().collect(),
        Err(error) => return results(topics, |_, _| error),
    };
    results(topics, |topic, index| {
        let found = verified.get(&TopicPartition::new(topic, index));
        found.copied().unwrap_or(ErrorCode::UnknownServerError)
    })
}

/// Returns the error of a partition that is denied or does not exist.
fn refusal(
    context: &RequestContext,
    image: &MetadataImage,
    topic: &str,
    partition: i32,
) -> Option<ErrorCode> {
    // No client is authorized to add an internal topic.
    let may_write = || {
        !internal_topics::is_internal(topic)
            && context.is_authorized(AclOperation::Write, ResourceType::Topic, topic)
    };
    if context.api_version < FIRST_BROKER_VERSION && !may_write() {
        return Some(ErrorCode::TopicAuthorizationFailed);
    }
    let known = image.topics.by_name(topic);
    let exists = known.is_some_and(|known| known.partitions.contains_key(&partition));
    (!exists).then_some(ErrorCode::UnknownTopicOrPartition)
}

fn partitions_of(topics: &[AddPartitionsToTxnTopic]) -> impl Iterator<Item = TopicPartition> {
    topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| TopicPartition::new(topic.name.as_str(), *partition))
    })
}

fn results(
    topics: &[AddPartitionsToTxnTopic],
    error_of: impl Fn(&str, i32) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    // A repeated partition is answered once, and a topic without partitions is left out.
    let mut partitions: IndexMap<&TopicName, IndexSet<i32>> = IndexMap::new();
    for topic in topics.iter().filter(|topic| !topic.partitions.is_empty()) {
        partitions
            .entry(&topic.name)
            .or_default()
            .extend(&topic.partitions);
    }
    let result = |(topic, partitions): (&TopicName, IndexSet<i32>)| {
        let partitions = partitions.into_iter().map(|partition| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(partition)
                .with_partition_error_code(error_of(topic, partition).code())
        });
        AddPartitionsToTxnTopicResult::default()
            .with_name(TopicName(StrBytes::from_string(topic.to_string())))
            .with_results_by_partition(partitions.collect())
    };
    partitions.into_iter().map(result).collect()
}

impl ErrorResponse<AddPartitionsToTxnRequest> for AddPartitionsToTxnResponse {
    fn error_response(
        context: &RequestContext,
        request: &AddPartitionsToTxnRequest,
        error: &ApiError,
    ) -> Self {
        let response = Self::default();
        if context.api_version < FIRST_BROKER_VERSION {
            let topics = results(&request.v3_and_below_topics, |_, _| error.code);
            return response.with_results_by_topic_v3_and_below(topics);
        }
        response.with_error_code(error.code.code())
    }
}
