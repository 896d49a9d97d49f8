//! AddOffsetsToTxn (key 25), versions 0-4: adds a group's partition of `__consumer_offsets` to a transaction.
//!
//! Version 2 adds PRODUCER_FENCED, and 4 adds TRANSACTION_ABORTABLE (KIP-890).

use std::collections::BTreeSet;

use crate::topics::cut_off;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::TopicPartition;
use kavka_coordinator::transaction::{Transaction, TransactionVersion};
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;
use kavka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: AddOffsetsToTxnRequest,
) -> Result<Reply<AddOffsetsToTxnResponse>, ApiError> {
    context.authorize(
        AclOperation::Write,
        ResourceType::TransactionalId,
        &request.transactional_id,
    )?;
    context.authorize(AclOperation::Read, ResourceType::Group, &request.group_id)?;
    let broker = &context.broker;
    let partition = broker.group_coordinator.partition_for(&request.group_id);
    let (producer_id, epoch) = (request.producer_id.0, request.producer_epoch);
    let transaction = Transaction::new(&request.transactional_id, producer_id, epoch);
    let partitions = BTreeSet::from([TopicPartition::new(GROUP_METADATA_TOPIC, partition)]);
    // Clients of transaction version 2 never send this request.
    let client_version = TransactionVersion::V0;
    let added = broker
        .transaction_coordinator
        .add_partitions(transaction, partitions, client_version)
        .await;
    match added {
        Ok(()) => Ok(Reply::Value(AddOffsetsToTxnResponse::default())),
        Err(ErrorCode::ProducerFenced) if context.api_version < 2 => {
            Err(ErrorCode::InvalidProducerEpoch.into())
        }
        // If this broker has lost the controller, an error such as CONCURRENT_TRANSACTIONS would keep the
        // producer retrying here. It becomes COORDINATOR_NOT_AVAILABLE, so that the producer looks again.
        Err(error) => Err(cut_off::redirect(context, error).into()),
    }
}

impl ErrorResponse<AddOffsetsToTxnRequest> for AddOffsetsToTxnResponse {
    fn error_response(_: &RequestContext, _: &AddOffsetsToTxnRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
