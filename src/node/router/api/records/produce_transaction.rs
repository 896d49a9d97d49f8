//! The part of Produce that asks the transaction coordinator whether transactional batches may be appended.

use std::collections::HashSet;

use bytes::Bytes;

use crate::RequestContext;
use kavka_concepts::TopicPartition;
use kavka_coordinator::runtime::ProducerIdAndEpoch;
use kavka_coordinator::transaction::{SupportedOperation, Transaction};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_record::BatchHeader;
use kavka_replica::TopicIdPartition;
use kavka_replica::waiting::delayed_produce::VerificationGuards;

/// The partitions that must not be appended to, each with its error code and message.
pub(super) type Refusals = Vec<(TopicPartition, ErrorCode, Option<String>)>;

/// Verifies all transactional batches of a request, which must come from one producer. Returns the guards and
/// the refused partitions. With a guard, the append proves to a partition's log that the coordinator was
/// asked after the producer's last transaction marker.
pub(crate) async fn verify(
    context: &RequestContext,
    transactional_id: Option<StrBytes>,
    entries: &[(TopicIdPartition, Bytes)],
) -> Result<(VerificationGuards, Refusals), ApiError> {
    let (producer, partitions) = transactional_batches(entries)?;
    let (Some(producer), Some(transactional_id)) = (producer, transactional_id) else {
        // There is nothing to verify, so there are no guards and no refusals.
        return Ok(Default::default());
    };
    let transaction = Transaction {
        transactional_id,
        producer,
    };
    let operation = supported_operation(context.api_version);
    let verifier = &context.broker.transaction_verifier;
    let verified = verifier.verify(transaction, operation, &partitions).await;
    let refused = verified.errors.into_iter().map(|(partition, error)| {
        let (error, message) = error_for_producer(error, operation);
        (partition, error, message)
    });
    let refusals: Refusals = refused.collect();
    remember_early_batches(context, entries, &refusals);
    Ok((verified.guards, refusals))
}

/// Notes the batches that were refused because this broker does not lead yet, so that the producer's next
/// batch cannot overtake them. Batches that the coordinator has refused need no such note, because the
/// `transaction_verifier` has kept their sequence numbers.
fn remember_early_batches(
    context: &RequestContext,
    entries: &[(TopicIdPartition, Bytes)],
    refusals: &Refusals,
) {
    let not_led: HashSet<&TopicPartition> = refusals
        .iter()
        .filter(|(_, error, _)| *error == ErrorCode::NotLeaderOrFollower)
        .map(|(partition, ..)| partition)
        .collect();
    for (id, records) in entries {
        if not_led.contains(&id.topic_partition) {
            context.broker.replica_manager.remember_early_batch(id, records);
        }
    }
}

/// The partition and the base sequence of each transactional batch.
type FirstSequences = Vec<(TopicPartition, i32)>;

/// The producer of the transactional batches, and where they go.
fn transactional_batches(
    entries: &[(TopicIdPartition, Bytes)],
) -> Result<(Option<ProducerIdAndEpoch>, FirstSequences), ApiError> {
    let mut producer = None;
    let mut partitions = Vec::new();
    for (id, records) in entries {
        // The append refuses an unreadable batch.
        let Ok(batch) = BatchHeader::parse(records) else {
            continue;
        };
        if !batch.is_transactional() || !batch.has_producer_id() {
            continue;
        }
        let of_batch = ProducerIdAndEpoch {
            producer_id: batch.producer_id,
            producer_epoch: batch.producer_epoch,
        };
        if producer.is_some_and(|producer| producer != of_batch) {
            return Err(ApiError::new(
                ErrorCode::InvalidProducerIdMapping,
                "Transactional records contained more than one producer ID",
            ));
        }
        producer = Some(of_batch);
        partitions.push((id.topic_partition.clone(), batch.base_sequence));
    }
    Ok((producer, partitions))
}

/// From version 11 a producer knows TRANSACTION_ABORTABLE, and from 12 its batch adds the partition to the
/// transaction (KIP-890).
fn supported_operation(api_version: i16) -> SupportedOperation {
    match api_version {
        ..=10 => SupportedOperation::DefaultError,
        11 => SupportedOperation::GenericError,
        _ => SupportedOperation::AddPartition,
    }
}

/// Translates the coordinator's error for the producer. A temporary one becomes an error that every client
/// retries without looking for another leader.
fn error_for_producer(error: ErrorCode, operation: SupportedOperation) -> (ErrorCode, Option<String>) {
    match error {
        ErrorCode::InvalidTxnState => {
            let message = "Partition was not added to the transaction";
            (error, Some(message.to_owned()))
        }
        ErrorCode::NetworkException
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => not_verified(error),
        // From version 12 on (`supports_epoch_bump`), the verifier has already retried this error until its
        // deadline, and the producer gets it unchanged.
        ErrorCode::ConcurrentTransactions if !operation.supports_epoch_bump() => not_verified(error),
        error => (error, None),
    }
}

fn not_verified(error: ErrorCode) -> (ErrorCode, Option<String>) {
    let message = format!(
        "Unable to verify the partition has been added to the transaction. Underlying error: {}",
        error.name()
    );
    (ErrorCode::NotEnoughReplicas, Some(message))
}

#[cfg(test)]
#[path = "produce_transaction_test.rs"]
mod produce_transaction_test;
