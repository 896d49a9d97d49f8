//! Checks with the transaction coordinator that a producer may write to partitions of this node (KIP-890).
//!
//! 1. Take a verification guard from each partition on which the transaction is not open yet.
//! 2. Ask the coordinator, here or on another broker, to verify or add those partitions.
//! 3. Hand the guards to the append. A marker removes the producer's guard, so the log refuses a write
//!    whose transaction ended after step 2.
//!
//! Kafka's verification guard is a number that the log holds for the producer until its next marker. Version
//! 2 means `transaction.version` 2, which is also what `supports_epoch_bump` asks about.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::broker_requests::{PartitionsEntry, VerificationEntry};
use super::service::{Transaction, TransactionCoordinatorService};
use super::transaction_state::TransactionVersion;
use super::{PartitionErrors, TRANSACTION_STATE_TOPIC, same_error};
use crate::broker_channel::{BrokerChannel, BrokerDirectory};
use kavka_concepts::TopicPartition;
use kavka_config::KafkaConfig;
use kavka_io::backoff::Backoff;
use kavka_log::{LogError, VerificationRequest};
use kavka_metadata::partition::NO_LEADER;
use kavka_protocol::ErrorCode;
use kavka_replica::waiting::delayed_produce::VerificationGuards;
use kavka_replica::{ReplicaError, ReplicaManager};

/// What the client's request version supports (Kafka's `TransactionSupportedOperation`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SupportedOperation {
    /// The client adds partitions itself, and gets INVALID_TXN_STATE for one that it did not add.
    DefaultError,
    /// The client adds partitions itself, and understands TRANSACTION_ABORTABLE.
    GenericError,
    /// The write itself adds the partition (`transaction.version` 2).
    AddPartition,
}

impl SupportedOperation {
    pub fn supports_epoch_bump(self) -> bool {
        self == Self::AddPartition
    }
}

#[derive(Debug, Default)]
pub struct VerifiedPartitions {
    pub guards: VerificationGuards,
    /// The partitions that the producer may not write to.
    pub errors: HashMap<TopicPartition, ErrorCode>,
}

pub struct TransactionVerifier {
    replica_manager: Arc<ReplicaManager>,
    coordinator: Arc<TransactionCoordinatorService>,
    remote: BrokerChannel<VerificationEntry>,
    /// The longest pause between two tries.
    retry_backoff: Duration,
    /// How long a verification is retried.
    retry_max: Duration,
}

/// The first retry is immediate. The pause before the next ones starts at this value and doubles.
const FIRST_BACKOFF_MS: i64 = 1;

impl TransactionVerifier {
    pub fn new(
        replica_manager: Arc<ReplicaManager>,
        coordinator: Arc<TransactionCoordinatorService>,
        brokers: BrokerDirectory,
        config: &KafkaConfig,
    ) -> Self {
        let millis = |value: i32| Duration::from_millis(u64::try_from(value).unwrap_or(0));
        let retry_max = config.add_partitions_to_txn_retry_backoff_max_ms;
        Self {
            replica_manager,
            coordinator,
            remote: BrokerChannel::new(brokers),
            retry_backoff: millis(config.add_partitions_to_txn_retry_backoff_ms),
            retry_max: millis(retry_max.min(config.request_timeout_ms)),
        }
    }

    /// Each partition comes with the first sequence number to be written, or -1. A partition that gets
    /// neither a guard nor an error is left to the append.
    pub async fn verify(
        &self,
        transaction: Transaction,
        operation: SupportedOperation,
        partitions: &[(TopicPartition, i32)],
    ) -> VerifiedPartitions {
        // Verification can be switched off, but not in version 2, where this call also adds the partitions.
        if !self.replica_manager.verifies_transactions() && !operation.supports_epoch_bump() {
            return VerifiedPartitions::default();
        }
        let deadline = Instant::now() + self.retry_max;
        let pause_ms_max = FIRST_BACKOFF_MS.max(self.retry_backoff.as_millis() as i64);
        let (mut backoff, mut pause) = (Backoff::new(FIRST_BACKOFF_MS, pause_ms_max), Duration::ZERO);
        loop {
            let requests = guard_requests(&transaction, operation, partitions);
            let verified = self.take_guards(&requests).await;
            // No partition is left to ask about.
            if verified.guards.is_empty() {
                return verified;
            }
            let asked = verified.guards.keys().cloned().collect();
            let mut answers = self.ask_coordinator(transaction.clone(), operation, asked).await;
            // The rest of the loop is for version 2, in which a write may arrive while the producer's
            // previous transaction is still ending.
            if !operation.supports_epoch_bump() {
                return apply_answers(verified, answers, operation);
            }
            self.refuse_if_guards_were_lost(&requests, &verified.guards, &mut answers)
                .await;
            let must_retry = answers
                .iter()
                .any(|(_, error)| *error == ErrorCode::ConcurrentTransactions);
            // The coordinator may have waited long for the markers, which have then taken the guards.
            let is_first_try = pause.is_zero();
            if !must_retry || !is_first_try && Instant::now() >= deadline {
                return apply_answers(verified, answers, operation);
            }
            if !is_first_try {
                tokio::time::sleep(pause).await;
            }
            pause = backoff.next_delay();
        }
    }

    async fn take_guards(&self, requests: &[(TopicPartition, VerificationRequest)]) -> VerifiedPartitions {
        let mut verified = VerifiedPartitions::default();
        for (partition, request) in requests {
            let started = self.replica_manager.start_verification(partition, *request);
            match started.await {
                Ok(Some(guard)) => {
                    verified.guards.insert(partition.clone(), guard);
                }
                Err(ReplicaError::Log(LogError::InvalidProducerEpoch { .. })) => {
                    let error = ErrorCode::InvalidProducerEpoch;
                    verified.errors.insert(partition.clone(), error);
                }
                // This error is not left to the append: this node could become the leader before it, and the
                // append would then fail fatally for lack of a guard.
                Err(ReplicaError::NotLeaderOrFollower { .. }) => {
                    verified
                        .errors
                        .insert(partition.clone(), ErrorCode::NotLeaderOrFollower);
                }
                // The transaction is already open, or the append will fail with the same error.
                Ok(None) | Err(_) => {}
            }
        }
        verified
    }

    /// In version 2 a producer starts its next transaction before the markers of the last one are written.
    /// Such a marker can remove a guard that was just taken. The append would then fail with
    /// INVALID_TXN_STATE, which is fatal to the producer. So the guards are taken again, and if one has
    /// changed, the answers become CONCURRENT_TRANSACTIONS, which is retried.
    async fn refuse_if_guards_were_lost(
        &self,
        requests: &[(TopicPartition, VerificationRequest)],
        guards: &VerificationGuards,
        answers: &mut [(TopicPartition, ErrorCode)],
    ) {
        let is_refused_already = answers.iter().any(|(_, error)| *error != ErrorCode::None);
        if is_refused_already {
            return;
        }
        let current = self.take_guards(requests).await.guards;
        let has_changed = current
            .iter()
            .any(|(partition, guard)| guards.get(partition) != Some(guard));
        if has_changed {
            for (_, error) in answers {
                *error = ErrorCode::ConcurrentTransactions;
            }
        }
    }

    async fn ask_coordinator(
        &self,
        transaction: Transaction,
        operation: SupportedOperation,
        partitions: Vec<TopicPartition>,
    ) -> PartitionErrors {
        let verify_only = !operation.supports_epoch_bump();
        let brokers = &self.remote.brokers;
        let state_partition = self.coordinator.partition_for(&transaction.transactional_id);
        let leader = brokers
            .metadata
            .load()
            .topics
            .leader_of(TRANSACTION_STATE_TOPIC, state_partition);
        let Some(leader) = leader.filter(|leader| *leader != NO_LEADER) else {
            return same_error(&partitions, ErrorCode::CoordinatorNotAvailable);
        };
        if leader != brokers.node_id {
            let entry = VerificationEntry {
                transaction,
                state_partition,
                verify_only,
                partitions,
            };
            return entry.send_to(&self.remote, leader).await;
        }
        let asked = partitions.iter().cloned().collect();
        if verify_only {
            let verified = self.coordinator.verify_partitions(transaction, asked).await;
            return verified.unwrap_or_else(|error| same_error(&partitions, error));
        }
        let added = self
            .coordinator
            .add_partitions(transaction, asked, TransactionVersion::V2);
        same_error(&partitions, added.await.err().unwrap_or(ErrorCode::None))
    }
}

fn guard_requests(
    transaction: &Transaction,
    operation: SupportedOperation,
    partitions: &[(TopicPartition, i32)],
) -> Vec<(TopicPartition, VerificationRequest)> {
    let request = |(partition, base_sequence): &(TopicPartition, i32)| {
        let request = VerificationRequest {
            producer_id: transaction.producer.producer_id,
            producer_epoch: transaction.producer.producer_epoch,
            base_sequence: *base_sequence,
            supports_epoch_bump: operation.supports_epoch_bump(),
        };
        (partition.clone(), request)
    };
    partitions.iter().map(request).collect()
}

fn apply_answers(
    mut verified: VerifiedPartitions,
    answers: Vec<(TopicPartition, ErrorCode)>,
    operation: SupportedOperation,
) -> VerifiedPartitions {
    for (partition, error) in answers {
        if error != ErrorCode::None {
            verified.guards.remove(&partition);
            verified.errors.insert(partition, client_error(error, operation));
        }
    }
    verified
}

/// Replaces the coordinator's errors that a producer does not expect from a partition leader.
fn client_error(error: ErrorCode, operation: SupportedOperation) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::TransactionAbortable if operation == SupportedOperation::DefaultError => {
            ErrorCode::InvalidTxnState
        }
        error => error,
    }
}
