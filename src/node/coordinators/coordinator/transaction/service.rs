//! The async entry to the transaction coordinator: finds an id's partition and runs an operation on its
//! shard. It also aborts the transactions that exceed their timeout.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::broker_requests::{PartitionsEntry, VerificationEntry};
use super::marker_sender::{EndingTransactions, MarkerSender, MarkerWriter, ShardMarkerSink};
use super::shard::{Attempt, TransactionOutcome, TransactionShard, TransactionShardConfig};
use super::succession::{QUESTION_TIMEOUT, Succession};
use super::transaction_state::{TransactionMetadata, TransactionVersion};
use super::{TRANSACTION_STATE_TOPIC, TransactionConfig};
use crate::broker_channel::{BrokerChannel, BrokerDirectory};
use crate::runtime::driver::AppendConfig;
use crate::runtime::{
    CoordinatorRuntime, OperationContext, PartitionLog, ProducerIdAndEpoch, RuntimeConfig, coordinator_error,
};
use crate::topic_partitions::CoordinatorPartitions;
use kavka_concepts::TopicPartition;
use kavka_io::clock::Clock;
use kavka_metadata::{LocalReplicaChanges, MetadataCache, MetadataDelta, MetadataImage, MetadataPublisher};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_record::NO_SEQUENCE;
use kavka_record::compression::Compression;
use kavka_replica::ProducerIdManager;
use kavka_telemetry::info;

/// A request that waits holds up its connection, so none waits for markers that seem stuck.
const MARKERS_AWAITED_BY_PRODUCER: Duration = Duration::from_secs(1);
/// A leader's request also holds up the transactions of other producers.
const MARKERS_AWAITED_BY_LEADER: Duration = Duration::from_millis(50);
/// Kafka's default. It is used only until the topic exists, when no broker coordinates anything.
const DEFAULT_PARTITIONS: i32 = 50;
/// At most this many partitions of `__transaction_state` are loaded at the same time.
const LOADS_AT_ONCE: usize = 4;

/// What an operation on a shard returns: a refusal, or its records with an `Attempt`. That is either the
/// response, or says that the operation must run again with a new producer id.
type Attempted<T> = Result<TransactionOutcome<Attempt<T>>, ApiError>;

pub struct TransactionCoordinatorService {
    node_id: i32,
    config: TransactionConfig,
    metadata: MetadataCache,
    partitions: CoordinatorPartitions,
    clock: Arc<dyn Clock>,
    producer_ids: Arc<ProducerIdManager>,
    runtime: Arc<CoordinatorRuntime<TransactionShard>>,
    /// The transactions whose markers are being written.
    ending: Arc<EndingTransactions>,
    /// For each partition that this node has just taken over, its predecessor: the former coordinator,
    /// which may not know yet that it was replaced.
    succession: Mutex<Succession>,
    /// The channel on which predecessors are asked. Without it, only the time limit applies.
    predecessors: OnceLock<BrokerChannel<VerificationEntry>>,
}

/// Identifies the transaction that a request is about.
#[derive(Debug, Clone)]
pub struct Transaction {
    pub transactional_id: StrBytes,
    pub producer: ProducerIdAndEpoch,
}

impl Transaction {
    pub fn new(transactional_id: &StrBytes, producer_id: i64, producer_epoch: i16) -> Self {
        Self {
            transactional_id: transactional_id.clone(),
            producer: ProducerIdAndEpoch::new(producer_id, producer_epoch),
        }
    }
}

pub struct TransactionCoordinatorParts {
    pub node_id: i32,
    pub config: TransactionConfig,
    pub log: Arc<dyn PartitionLog>,
    pub clock: Arc<dyn Clock>,
    pub metadata: MetadataCache,
    pub producer_ids: Arc<ProducerIdManager>,
    pub marker_writer: Arc<dyn MarkerWriter>,
    /// The tokio runtime that may do file work on logs, because the coordinator's tasks append.
    pub executor: Handle,
}

impl TransactionCoordinatorService {
    /// The caller must register the service as a metadata publisher, after the replica manager.
    pub fn new(parts: TransactionCoordinatorParts) -> Arc<Self> {
        let partitions = CoordinatorPartitions::new(
            TRANSACTION_STATE_TOPIC,
            DEFAULT_PARTITIONS,
            parts.metadata.clone(),
        );
        let ending = Arc::<EndingTransactions>::default();
        let runtime = new_runtime(&parts, &ending);
        let service = Arc::new(Self {
            node_id: parts.node_id,
            config: parts.config,
            metadata: parts.metadata,
            partitions,
            clock: parts.clock,
            producer_ids: parts.producer_ids,
            runtime,
            ending,
            succession: Mutex::default(),
            predecessors: OnceLock::new(),
        });
        service.start_timeout_checks();
        service
    }

    /// The task ends when the service is dropped.
    fn start_timeout_checks(self: &Arc<Self>) {
        let interval = Duration::from_millis(self.config.abort_timed_out_interval_ms);
        let weak = Arc::downgrade(self);
        self.runtime.repeat_in_each_partition(interval, move |partition| {
            let service = weak.upgrade()?;
            Some(async move { service.abort_timed_out_in(partition).await })
        });
    }

    pub fn reach_predecessors_through(&self, brokers: BrokerDirectory) {
        self.predecessors.get_or_init(|| BrokerChannel::new(brokers));
    }

    /// The partition of `__transaction_state` whose leader coordinates this id.
    pub fn partition_for(&self, transactional_id: &str) -> i32 {
        self.partitions.partition_for(transactional_id)
    }

    /// The finalized `transaction.version`.
    pub fn transaction_version(&self) -> TransactionVersion {
        TransactionVersion::finalized_in(&self.metadata.load())
    }

    /// Runs an operation. Its last argument is a new producer id, which is `None` at first. If the operation
    /// says that it needs one, an id is generated and the operation runs again.
    async fn write_with_producer_id<T: Send + 'static>(
        &self,
        partition: i32,
        operation: impl Fn(&TransactionShard, &OperationContext, Option<i64>) -> Attempted<T>
        + Clone
        + Send
        + 'static,
    ) -> Result<T, ErrorCode> {
        let mut new_id = None;
        loop {
            let operation = operation.clone();
            let attempt = self
                .runtime
                .write(partition, move |shard, context| operation(shard, context, new_id));
            if let Attempt::Ready(response) = attempt.await.map_err(|error| coordinator_error(error.code))? {
                return Ok(response);
            }
            let generated = self.producer_ids.generate().await;
            new_id = Some(generated.ok_or(ErrorCode::CoordinatorLoadInProgress)?);
        }
    }

    pub async fn init_producer_id(
        &self,
        transactional_id: StrBytes,
        timeout_ms: i32,
        expected: Option<ProducerIdAndEpoch>,
    ) -> Result<ProducerIdAndEpoch, ErrorCode> {
        let partition = self.checked_partition(&transactional_id)?;
        if timeout_ms <= 0 || timeout_ms > self.config.max_timeout_ms {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }

        let version = self.transaction_version();
        let written = self.write_with_producer_id(partition, move |shard, context, new_id| {
            shard.init_producer_id(context, &transactional_id, timeout_ms, expected, new_id, version)
        });
        // The response is itself a `Result`: after it has aborted an open transaction, the shard responds
        // with CONCURRENT_TRANSACTIONS.
        let result = written.await.and_then(|response| response);
        self.confirm_leadership_if_fatal(partition, result).await
    }

    pub async fn add_partitions(
        &self,
        transaction: Transaction,
        partitions: BTreeSet<TopicPartition>,
        client_version: TransactionVersion,
    ) -> Result<(), ErrorCode> {
        let partition = self.checked_partition(&transaction.transactional_id)?;
        if client_version == TransactionVersion::V2
            && self
                .must_wait_for_predecessor(partition, &transaction, &partitions)
                .await
        {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let patience = match client_version.supports_epoch_bump() {
            true => MARKERS_AWAITED_BY_LEADER,
            false => MARKERS_AWAITED_BY_PRODUCER,
        };
        self.await_markers(&transaction.transactional_id, patience).await;
        let version = self.transaction_version();
        let added = self.runtime.write(partition, move |shard, context| {
            let (id, producer) = (&transaction.transactional_id, transaction.producer);
            shard.add_partitions(context, id, producer, &partitions, client_version, version)
        });
        let added = added.await.map_err(|error| coordinator_error(error.code));
        self.confirm_leadership_if_fatal(partition, added).await
    }

    /// In transaction version 2, brokers add the partitions. So a transaction could begin here while its
    /// producer still talks to the predecessor, which would answer its EndTxn with a fatal error. Therefore
    /// no partition is added before the predecessor has resigned.
    ///
    /// This function sends the predecessor an AddPartitionsToTxn that only verifies, and so changes nothing.
    /// The predecessor has resigned if it answers NOT_COORDINATOR.
    async fn must_wait_for_predecessor(
        &self,
        partition: i32,
        transaction: &Transaction,
        partitions: &BTreeSet<TopicPartition>,
    ) -> bool {
        let now_ms = self.clock.monotonic_ms();
        let Some(predecessor) = self.succession.lock().pending(partition, now_ms) else {
            return false;
        };
        let Some(channel) = self.predecessors.get() else {
            return true;
        };
        let question = VerificationEntry {
            transaction: transaction.clone(),
            state_partition: partition,
            verify_only: true,
            partitions: partitions.iter().cloned().collect(),
        };
        let asked = question.send_to(channel, predecessor.broker_id);
        let answers = tokio::time::timeout(QUESTION_TIMEOUT, asked)
            .await
            .unwrap_or_default();
        // The errors that matter here concern the whole question, so all partitions have the same.
        let answer = answers.first().map(|(_, answer)| *answer);
        self.succession
            .lock()
            .on_answer(partition, predecessor, answer, now_ms)
    }

    /// A refusal writes nothing, so a coordinator that has been replaced could give it from outdated state.
    /// Before an error that `is_fatal` is returned, the partition's followers must therefore confirm that
    /// this node still leads. If they do not, the result is NOT_COORDINATOR.
    async fn confirm_leadership_if_fatal<T>(
        &self,
        partition: i32,
        result: Result<T, ErrorCode>,
    ) -> Result<T, ErrorCode> {
        if result.as_ref().is_err_and(|error| is_fatal(*error)) {
            self.runtime.confirm_leadership(partition).await?;
        }
        result
    }

    /// Checks whether each partition is in the transaction. An `Err` applies to all of them.
    pub async fn verify_partitions(
        &self,
        transaction: Transaction,
        partitions: BTreeSet<TopicPartition>,
    ) -> Result<Vec<(TopicPartition, ErrorCode)>, ErrorCode> {
        let partition = self.checked_partition(&transaction.transactional_id)?;
        // This writes no records. But it may see uncommitted state, and `write` answers only once that state
        // is committed.
        let verified = self.runtime.write(partition, move |shard, _| {
            shard.verify_partitions(&transaction.transactional_id, transaction.producer, &partitions)
        });
        let verified = verified.await.map_err(|error| coordinator_error(error.code));
        let verified = self.confirm_leadership_if_fatal(partition, verified).await?;
        // A fatal error for a single partition needs the same confirmation.
        if verified.iter().any(|(_, error)| is_fatal(*error)) {
            self.runtime.confirm_leadership(partition).await?;
        }
        Ok(verified)
    }

    /// Answers once the decision is committed; the markers follow.
    pub async fn end_transaction(
        &self,
        transaction: Transaction,
        commit: bool,
        client_version: TransactionVersion,
    ) -> Result<ProducerIdAndEpoch, ErrorCode> {
        let partition = self.checked_partition(&transaction.transactional_id)?;
        // Without a new epoch for each transaction, a stale request that waited could end the next one.
        if client_version.supports_epoch_bump() {
            (self.await_markers(&transaction.transactional_id, MARKERS_AWAITED_BY_PRODUCER)).await;
        }
        let version = self.transaction_version();
        let written = self.write_with_producer_id(partition, move |shard, context, new_id| {
            let (id, producer) = (&transaction.transactional_id, transaction.producer);
            shard.end(context, id, producer, commit, client_version, new_id, version)
        });
        self.confirm_leadership_if_fatal(partition, written.await).await
    }

    /// A producer begins its next transaction while the markers of its last one are written. Apache Kafka
    /// answers CONCURRENT_TRANSACTIONS then, and the pause before the retry is longer than the markers take.
    async fn await_markers(&self, transactional_id: &StrBytes, patience: Duration) {
        let ending = (self.ending.lock().get(transactional_id))
            .map(|it| (it.is_completing.clone(), it.markers_began + patience));
        if let Some((mut is_completing, deadline)) = ending {
            let _ = tokio::time::timeout_at(deadline, is_completing.wait_for(|it| *it)).await;
        }
    }

    fn checked_partition(&self, transactional_id: &str) -> Result<i32, ErrorCode> {
        match transactional_id.is_empty() {
            true => Err(ErrorCode::InvalidRequest),
            false => Ok(self.partition_for(transactional_id)),
        }
    }

    /// A decided transaction lists only the partitions that still lack their marker.
    pub async fn describe(&self, transactional_id: StrBytes) -> Result<Arc<TransactionMetadata>, ErrorCode> {
        let partition = self.checked_partition(&transactional_id)?;
        let ending = self.ending.clone();
        let found = self.runtime.read(partition, move |shard, committed| {
            let mut found = shard.get_at(&transactional_id, committed)?.clone();
            if let Some(ending) = ending.lock().get(&transactional_id)
                && found.state.is_prepared()
                && found.last_update_timestamp_ms == ending.decided_ms
            {
                Arc::make_mut(&mut found).partitions = ending.unmarked.lock().clone();
            }
            Some(found)
        });
        let found = found.await.map_err(|error| coordinator_error(error.code))?;
        found.ok_or(ErrorCode::TransactionalIdNotFound)
    }

    /// Lists the matching transactional ids that this node coordinates.
    pub async fn list(
        &self,
        filter: impl Fn(&TransactionMetadata) -> bool + Clone + Send + 'static,
    ) -> Result<Vec<Arc<TransactionMetadata>>, ErrorCode> {
        let list = move |shard: &TransactionShard, committed| shard.list(committed, filter);
        self.runtime.read_all(list).await
    }

    pub fn active_partitions(&self) -> Vec<i32> {
        self.runtime.active_partition_ids()
    }

    async fn abort_timed_out_in(&self, partition: i32) {
        let now_ms = self.clock.monotonic_ms();
        let late = self
            .runtime
            .read(partition, move |shard, _committed| shard.timed_out(now_ms));
        let Ok(late) = late.await else {
            return;
        };
        for (transactional_id, producer) in late {
            let (id, version) = (transactional_id.clone(), self.transaction_version());
            let aborted = self.write_with_producer_id(partition, move |shard, context, new_id| {
                shard.abort_timed_out(context, &id, producer, new_id, version)
            });
            if let Err(error) = aborted.await {
                info!(%transactional_id, %error, "a timed-out transaction could not be aborted");
            }
        }
    }

    pub fn shutdown(&self) {
        self.runtime.shutdown();
    }
}

/// Makes the runtime, which loads a shard for each partition that this node leads and runs its operations.
fn new_runtime(
    parts: &TransactionCoordinatorParts,
    ending: &Arc<EndingTransactions>,
) -> Arc<CoordinatorRuntime<TransactionShard>> {
    let shard_config = Arc::new(TransactionShardConfig {
        transactional_id_expiration_ms: parts.config.transactional_id_expiration_ms,
        expiration_check_interval_ms: parts.config.remove_expired_interval_ms,
    });
    let runtime_config = RuntimeConfig {
        topic: TRANSACTION_STATE_TOPIC.into(),
        append: AppendConfig {
            compression: Compression::None,
            base_sequence: NO_SEQUENCE,
            write_timeout_ms: parts.config.write_timeout_ms,
        },
        load_buffer_bytes: parts.config.load_buffer_bytes,
        loads_at_once: LOADS_AT_ONCE,
    };
    // The runtime owns the shards, they own the marker sender, and that needs a weak reference back.
    Arc::new_cyclic(|runtime| {
        let sender = Arc::new(MarkerSender {
            writer: parts.marker_writer.clone(),
            metadata: parts.metadata.clone(),
            executor: parts.executor.clone(),
            runtime: runtime.clone(),
            ending: ending.clone(),
        });
        let new_shard = move |partition, coordinator_epoch| {
            let sink = ShardMarkerSink {
                sender: sender.clone(),
                partition,
                coordinator_epoch,
                // The tasks that write markers see this channel close when the shard is dropped.
                alive: watch::Sender::new(()),
            };
            TransactionShard::new(shard_config.clone(), Arc::new(sink))
        };
        CoordinatorRuntime::new(
            runtime_config,
            parts.log.clone(),
            parts.clock.clone(),
            parts.metadata.clone(),
            parts.executor.clone(),
            new_shard,
        )
    })
}

/// True for the errors after which a producer gives up its transaction, or stops altogether.
fn is_fatal(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::InvalidTxnState
            | ErrorCode::TransactionAbortable
            | ErrorCode::ProducerFenced
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::InvalidProducerIdMapping
    )
}

impl MetadataPublisher for TransactionCoordinatorService {
    fn name(&self) -> &'static str {
        "TransactionCoordinator"
    }

    fn on_hearsay(&self, outdated: &LocalReplicaChanges) {
        self.runtime.on_local_changes(outdated);
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        let changes = delta.topics_delta().local_changes(self.node_id);
        self.succession.lock().on_elected(
            &changes.elected_leaders,
            delta.previous(),
            image,
            self.clock.monotonic_ms(),
        );
        self.runtime.on_local_changes(&changes);
    }
}

#[cfg(test)]
#[path = "service_test.rs"]
mod service_test;
