//! EndTxn (key 26), versions 0-5: commits or aborts a transaction.
//!
//! - Version 2 adds PRODUCER_FENCED, and 4 adds TRANSACTION_ABORTABLE.
//! - Version 5 raises the producer epoch at every end and returns it (KIP-890).
//!
//! The response is sent once the decision is committed. The markers are written afterwards.

use crate::topics::cut_off;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_coordinator::transaction::{Transaction, TransactionVersion};
use kavka_protocol::messages::{EndTxnRequest, EndTxnResponse, ProducerId};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AclOperation, ResourceType};

const FIRST_VERSION_RAISING_EPOCH: i16 = 5;

pub async fn handle(
    context: &RequestContext,
    request: EndTxnRequest,
) -> Result<Reply<EndTxnResponse>, ApiError> {
    context.authorize(
        AclOperation::Write,
        ResourceType::TransactionalId,
        &request.transactional_id,
    )?;
    let raises_epoch = context.api_version >= FIRST_VERSION_RAISING_EPOCH;
    let client_version = match raises_epoch {
        true => TransactionVersion::V2,
        false => TransactionVersion::V0,
    };
    let (producer_id, epoch) = (request.producer_id.0, request.producer_epoch);
    let transaction = Transaction::new(&request.transactional_id, producer_id, epoch);
    let ended = context
        .broker
        .transaction_coordinator
        .end_transaction(transaction, request.committed, client_version)
        .await;
    match ended {
        Ok(producer) if raises_epoch => Ok(Reply::Value(
            EndTxnResponse::default()
                .with_producer_id(ProducerId(producer.producer_id))
                .with_producer_epoch(producer.producer_epoch),
        )),
        Ok(_) => Ok(Reply::Value(EndTxnResponse::default())),
        Err(ErrorCode::ProducerFenced) if context.api_version < 2 => {
            Err(ErrorCode::InvalidProducerEpoch.into())
        }
        // A broker that has lost contact with the controller turns "try here again" into
        // COORDINATOR_NOT_AVAILABLE, because the coordinator may have moved.
        Err(error) => Err(cut_off::redirect(context, error).into()),
    }
}

impl ErrorResponse<EndTxnRequest> for EndTxnResponse {
    fn error_response(_: &RequestContext, _: &EndTxnRequest, error: &ApiError) -> Self {
        Self::default()
            .with_error_code(error.code.code())
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1)
    }
}
