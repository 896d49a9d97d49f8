//! Checks with the transaction coordinator that a producer may write to partitions of this node (KIP-890).
//!
//! 1. Take a verification guard from each partition on which the transaction is not open yet.
//! 2. Ask the coordinator, here or on another broker, to verify or add those partitions.
//! 3. Hand the guards to the append. A marker removes the producer's guard, so the log refuses a write
//!    whose transaction ended after step 2.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::broker_channel::{BrokerChannel, BrokerDirectory};
use super::broker_requests::VerificationEntry;
use super::service::{Transaction, TransactionCoordinatorService};
use super::transaction_state::TransactionVersion;
use super::{PartitionErrors, TRANSACTION_STATE_TOPIC, leader_of, same_error};
use crate::config::KafkaConfig;
use crate::log::{LogError, TopicPartition, VerificationRequest};
use crate::metadata::NO_LEADER;
use crate::protocol::ErrorCode;
use crate::replica::{ReplicaError, ReplicaManager, VerificationGuards};

/// What a client's version of a request lets the broker do (`TransactionSupportedOperation`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SupportedOperation {
    /// Partitions must have been added; the client takes INVALID_TXN_STATE for one that was not.
    DefaultError,
    /// The same, and the client takes TRANSACTION_ABORTABLE.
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
pub struct Verified {
    pub guards: VerificationGuards,
    /// Partitions that may not be written to, by the word of their transaction coordinator or their own.
    pub errors: HashMap<TopicPartition, ErrorCode>,
}

pub struct TransactionVerifier {
    replica_manager: Arc<ReplicaManager>,
    coordinator: Arc<TransactionCoordinatorService>,
    remote: BrokerChannel<VerificationEntry>,
    /// `add.partitions.to.txn.retry.backoff.ms`, and for how long.
    retry_backoff: Duration,
    retry_max: Duration,
}

/// After the first time, which comes at once.
const FIRST_BACKOFF: Duration = Duration::from_millis(1);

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

    /// `partitions` are led here, each with the first sequence that is to be written (-1: none).
    pub async fn verify(
        &self,
        transaction: Transaction,
        operation: SupportedOperation,
        partitions: &[(TopicPartition, i32)],
    ) -> Verified {
        if !self.replica_manager.verifies_transactions() && !operation.supports_epoch_bump() {
            return Verified::default();
        }
        let deadline = Instant::now() + self.retry_max;
        let mut backoff = Duration::ZERO;
        loop {
            let requests = requests(&transaction, operation, partitions);
            let begun = self.begin(&requests).await;
            if begun.guards.is_empty() {
                return begun;
            }
            let asked = begun.guards.keys().cloned().collect();
            let mut answers = self.ask(transaction.clone(), operation, asked).await;
            if !operation.supports_epoch_bump() {
                return sorted_out(begun, answers, operation);
            }
            let is_accepted = answers.iter().all(|(_, error)| *error == ErrorCode::None);
            if is_accepted && self.has_lost_guards(&requests, &begun.guards).await {
                // The append would fail with INVALID_TXN_STATE, which is fatal to the producer.
                for (_, error) in &mut answers {
                    *error = ErrorCode::ConcurrentTransactions;
                }
            }
            let must_retry = answers
                .iter()
                .any(|(_, error)| *error == ErrorCode::ConcurrentTransactions);
            if !must_retry || Instant::now() >= deadline {
                return sorted_out(begun, answers, operation);
            }
            self.wait_for_end(&transaction, &mut backoff).await;
        }
    }

    /// The markers of a transaction are mostly written in no time: who asks meanwhile goes on when they are.
    async fn wait_for_end(&self, transaction: &Transaction, backoff: &mut Duration) {
        let ended = self.coordinator.ended(&transaction.transactional_id);
        match ended {
            // It has ended, or is given up, or takes long: the coordinator is asked again.
            Some(mut ended) => drop(tokio::time::timeout(self.retry_backoff, ended.changed()).await),
            // It has ended since, or this is not its coordinator any more.
            None => return self.pause(backoff).await,
        }
        self.lengthen(backoff);
    }

    /// Not at all the first time.
    async fn pause(&self, backoff: &mut Duration) {
        if !backoff.is_zero() {
            tokio::time::sleep(*backoff).await;
        }
        self.lengthen(backoff);
    }

    fn lengthen(&self, backoff: &mut Duration) {
        *backoff = (*backoff * 2).clamp(FIRST_BACKOFF, self.retry_backoff.max(FIRST_BACKOFF));
    }

    /// Guards, and the partitions that know a later epoch of the producer.
    async fn begin(&self, requests: &[(TopicPartition, VerificationRequest)]) -> Verified {
        let mut begun = Verified::default();
        for (partition, request) in requests {
            let started = self.replica_manager.start_verification(partition, *request);
            match started.await {
                Ok(Some(guard)) => {
                    begun.guards.insert(partition.clone(), guard);
                }
                Err(ReplicaError::Log(LogError::InvalidProducerEpoch { .. })) => {
                    let error = ErrorCode::InvalidProducerEpoch;
                    begun.errors.insert(partition.clone(), error);
                }
                // If this node became the leader before the append, the missing guard would be fatal.
                Err(ReplicaError::NotLeaderOrFollower { .. }) => {
                    begun
                        .errors
                        .insert(partition.clone(), ErrorCode::NotLeaderOrFollower);
                }
                // Open; or it cannot be begun: then the append fails, too, and says why.
                Ok(None) | Err(_) => {}
            }
        }
        begun
    }

    /// With version 2 a producer goes on at once after a transaction's end. Then the marker of that end may come after the guard was taken and
    /// before the coordinator is ready for the next transaction: the guard is gone, and another is needed.
    async fn has_lost_guards(
        &self,
        requests: &[(TopicPartition, VerificationRequest)],
        guards: &VerificationGuards,
    ) -> bool {
        let now = self.begin(requests).await.guards;
        now.iter()
            .any(|(partition, guard)| guards.get(partition) != Some(guard))
    }

    async fn ask(
        &self,
        transaction: Transaction,
        operation: SupportedOperation,
        partitions: Vec<TopicPartition>,
    ) -> PartitionErrors {
        let verify_only = !operation.supports_epoch_bump();
        let brokers = &self.remote.brokers;
        let state_partition = self.coordinator.partition_for(&transaction.transactional_id);
        let leader = leader_of(&brokers.metadata.load(), TRANSACTION_STATE_TOPIC, state_partition);
        let Some(leader) = leader.filter(|leader| *leader != NO_LEADER) else {
            return same_error(&partitions, ErrorCode::CoordinatorNotAvailable);
        };
        if leader != brokers.node_id {
            let entry = VerificationEntry {
                transaction,
                verify_only,
                partitions,
            };
            return self.remote.send(leader, entry).await;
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

fn requests(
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

fn sorted_out(
    mut verified: Verified,
    answers: Vec<(TopicPartition, ErrorCode)>,
    operation: SupportedOperation,
) -> Verified {
    for (partition, error) in answers {
        if error != ErrorCode::None {
            verified.guards.remove(&partition);
            verified.errors.insert(partition, told(error, operation));
        }
    }
    verified
}

/// What becomes of a coordinator's answer on its way to a client.
fn told(error: ErrorCode, operation: SupportedOperation) -> ErrorCode {
    match error {
        // Producers expect this one here.
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        // And older ones do not know this one.
        ErrorCode::TransactionAbortable if operation == SupportedOperation::DefaultError => {
            ErrorCode::InvalidTxnState
        }
        error => error,
    }
}
