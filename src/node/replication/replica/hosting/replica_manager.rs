//! The entry points by which requests and coordinators reach the partitions that this broker hosts.
//!
//! `reconcile` fills their table from the metadata. The table is never locked during file work.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

use crate::context::ReplicationContext;
use crate::hosting::hosted_partitions::{HostedPartition, HostedPartitions, partitions_of};
use crate::hosting::reconcile_queues::ReconcileQueues;
use crate::log_dirs::alter_log_dirs::Moves;
use crate::log_dirs::directory_assignments::DirectoryAssignments;
use crate::log_dirs::disk_gate::DiskGate;
use crate::partition::EarlyBatches;
use crate::sessions::fetch_session_cache::FetchSessionCache;
use crate::{
    ACKS_ALL, OffsetResult, OffsetSpec, Partition, PartitionKey, PartitionListener, ReplicaError,
    ReplicationConfig, TopicIdPartition,
};
use kavka_activity::schema_link::SchemaLink;
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_config::topic_guards::schema_checks::CheckLists;
use kavka_io::clock::Clock;
use kavka_io::threads;
use kavka_log::{
    AppendOrigin, FetchIsolation, LogError, LogManager, ProducerStateSummary, TransactionCheck,
    VerificationGuard, VerificationRequest,
};
use kavka_metadata::MetadataCache;
use kavka_record::effort::{Allowance, Effort};
use kavka_telemetry::error;

/// How long a shutdown waits for a log that is being created or deleted.
const SHUTDOWN_PATIENCE: Duration = Duration::from_secs(30);

/// Builds a topic's log config from its overrides and the broker's defaults.
pub type TopicLogConfig = Arc<dyn Fn(&BTreeMap<String, String>) -> LogConfig + Send + Sync>;

#[derive(Debug, Clone)]
pub struct ReplicaManagerConfig {
    pub node_id: i32,
    pub replica_lag_time_max_ms: i64,
    pub replication: ReplicationConfig,
    pub max_incremental_fetch_session_cache_slots: usize,
    /// The number of worker threads of the runtime that serves requests.
    pub data_workers: usize,
    /// The initial value. `set_transaction_verification` changes it.
    pub transaction_partition_verification_enable: bool,
    /// The `directory.id` of each log directory.
    pub directory_ids: BTreeMap<PathBuf, Uuid>,
    /// `num.replica.alter.log.dirs.threads`.
    pub alter_log_dirs_threads: usize,
}

pub struct ReplicaManager {
    pub(crate) config: ReplicaManagerConfig,
    pub(crate) clock: Arc<dyn Clock>,
    log_manager: Arc<LogManager>,
    pub(crate) metadata: MetadataCache,
    /// At the start, the metadata log is searched for proof that a log on disk was removed from this broker.
    pub(crate) metadata_log: std::sync::OnceLock<kavka_raft::RaftClient>,
    pub(crate) directories: Arc<DirectoryAssignments>,
    /// The moves of logs between this broker's log directories.
    pub(crate) moves: Moves,
    pub(crate) weak: Weak<Self>,
    pub(crate) context: Arc<ReplicationContext>,
    pub(crate) topic_log_config: TopicLogConfig,
    hosted: HostedPartitions,
    /// The batches that were refused because their partition was not hosted yet. A producer's later batches
    /// must not overtake them. The lock is held while a partition enters `hosted`, so that no refusal gets
    /// lost in between.
    pub(crate) early_batches: Mutex<EarlyBatches>,
    pub(crate) reconcile_queues: ReconcileQueues,
    /// Counts the changes of log configs and is held during one, so that a log being created misses none.
    pub(super) config_changes: Mutex<u64>,
    /// Some log could not be created because its disk was full.
    pub(super) is_waiting_for_space: AtomicBool,
    pub(crate) shutdown_requested: Notify,
    verifies_transactions: AtomicBool,
    /// It is `None` if no topic is checked.
    pub(crate) check_lists: ArcSwapOption<CheckLists>,
    pub schema_link: Arc<SchemaLink>,
    fetch_sessions: FetchSessionCache,
    pub(crate) gate: DiskGate,
    /// `None` until the first metadata image has been applied.
    pub(crate) started: watch::Sender<Option<Result<(), LogError>>>,
}

impl ReplicaManager {
    pub fn new(
        config: ReplicaManagerConfig,
        log_manager: Arc<LogManager>,
        metadata: MetadataCache,
        topic_log_config: TopicLogConfig,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        let fetch_sessions = FetchSessionCache::new(config.max_incremental_fetch_session_cache_slots);
        let directories = DirectoryAssignments::new(config.node_id, config.directory_ids.clone());
        let verifies_transactions = AtomicBool::new(config.transaction_partition_verification_enable);
        let gate = DiskGate::new(log_manager.log_dirs(), config.data_workers, clock.clone());
        Arc::new_cyclic(|weak| Self {
            context: Arc::new(ReplicationContext::new(
                &config,
                log_manager.clone(),
                metadata.clone(),
                clock.clone(),
            )),
            gate,
            check_lists: ArcSwapOption::empty(),
            schema_link: SchemaLink::new(clock.clone()),
            directories,
            moves: Moves::default(),
            weak: weak.clone(),
            config,
            clock,
            log_manager,
            metadata,
            metadata_log: Default::default(),
            topic_log_config,
            hosted: HostedPartitions::default(),
            early_batches: Mutex::default(),
            reconcile_queues: ReconcileQueues::default(),
            config_changes: Mutex::default(),
            shutdown_requested: Notify::new(),
            is_waiting_for_space: AtomicBool::new(false),
            verifies_transactions,
            fetch_sessions,
            started: watch::Sender::new(None),
        })
    }

    /// Waits until the logs of the first metadata image are loaded and have their roles. After an error the
    /// node cannot start.
    pub async fn wait_until_started(&self) -> Result<(), LogError> {
        let mut started = self.started.subscribe();
        match started.wait_for(Option::is_some).await {
            Ok(outcome) => outcome.clone().unwrap_or(Ok(())),
            // The sender lives as long as `self`.
            Err(_) => Ok(()),
        }
    }

    /// True once the logs are loaded, which follows this process's own registration.
    pub fn has_started(&self) -> bool {
        matches!(*self.started.borrow(), Some(Ok(())))
    }

    pub(crate) fn fetch_sessions(&self) -> &FetchSessionCache {
        &self.fetch_sessions
    }

    /// The queue that reports the replicas' log directories to the controller. The server runs it.
    pub fn directory_assignments(&self) -> &Arc<DirectoryAssignments> {
        &self.directories
    }

    /// The current value of `transaction.partition.verification.enable`.
    pub fn verifies_transactions(&self) -> bool {
        self.verifies_transactions.load(Ordering::Relaxed)
    }

    pub fn set_transaction_verification(&self, is_enabled: bool) {
        self.verifies_transactions.store(is_enabled, Ordering::Relaxed);
    }

    pub fn set_session_timeout_ms(&self, timeout_ms: i32) {
        self.context
            .session_timeout_ms
            .store(timeout_ms.into(), Ordering::Relaxed);
    }

    pub fn log_manager(&self) -> &Arc<LogManager> {
        &self.log_manager
    }

    /// A partition that is hosted here, whatever its role.
    pub fn get_partition(&self, topic_partition: &TopicPartition) -> Result<Arc<Partition>, ReplicaError> {
        match self.hosted_partition(topic_partition) {
            Some(HostedPartition::Online(partition)) if partition.is_deleted() => {
                Err(self.context.not_hosted(topic_partition))
            }
            Some(HostedPartition::Online(partition)) => Ok(partition),
            // The partition is offline, or waits for space on its disk.
            Some(_) => Err(ReplicaError::KafkaStorage {
                partition: topic_partition.to_string(),
            }),
            None => Err(self.context.not_hosted(topic_partition)),
        }
    }

    /// Like `get_partition`, but returns `mismatch` if the hosted partition has another topic id. A nil id
    /// matches every topic.
    pub fn partition_of_topic(
        &self,
        id: &TopicIdPartition,
        mismatch: ReplicaError,
    ) -> Result<Arc<Partition>, ReplicaError> {
        let partition = self.get_partition(&id.topic_partition)?;
        let has_other_id = partition.topic_id().is_some_and(|known| known != id.topic_id);
        if has_other_id && !id.topic_id.is_nil() {
            return Err(mismatch);
        }
        Ok(partition)
    }

    pub(crate) fn partition_by_key(&self, (topic_id, index): PartitionKey) -> Option<Arc<Partition>> {
        let id = TopicIdPartition::new(topic_id, self.metadata.load().topics.name_of(topic_id)?, index);
        self.partition_of_topic(&id, ReplicaError::UnknownTopicId).ok()
    }

    /// The partitions that are online, in no particular order.
    pub(crate) fn online_partitions(&self) -> Vec<Arc<Partition>> {
        self.hosted
            .all()
            .values()
            .filter_map(HostedPartition::online)
            .collect()
    }

    pub(super) fn online_partitions_of(&self, topic: &str) -> Vec<Arc<Partition>> {
        partitions_of(&self.hosted.all(), topic)
            .filter_map(HostedPartition::online)
            .collect()
    }

    pub(crate) fn offline_partition_count(&self) -> usize {
        let is_offline = |hosted: &&HostedPartition| !matches!(hosted, HostedPartition::Online(_));
        self.hosted.all().values().filter(is_offline).count()
    }

    pub(super) fn partitions_waiting_for_space(&self) -> Vec<TopicPartition> {
        let all = self.hosted.all();
        let waiting = all
            .iter()
            .filter(|(_, hosted)| matches!(hosted, HostedPartition::WaitingForSpace(_)));
        waiting.map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn hosted_partition(&self, name: &TopicPartition) -> Option<HostedPartition> {
        self.hosted.get(name)
    }

    pub(super) fn insert_hosted(&self, name: &TopicPartition, partition: HostedPartition) {
        self.hosted.change(|table| table.insert(name.clone(), partition));
    }

    pub(super) fn remove_hosted(&self, name: &TopicPartition) -> Option<HostedPartition> {
        self.hosted.change(|table| {
            let removed = table.remove(name)?;
            if partitions_of(table, &name.topic).next().is_none() {
                self.context.counters.forget_topic(&name.topic);
            }
            Some(removed)
        })
    }

    /// Answers ListOffsets for one partition. A search by time may go on in the remote store. If the gate
    /// returns `None` because of a shutdown, the error is `RequestTimedOut`.
    pub fn find_offset<'a>(
        &'a self,
        topic_partition: &'a TopicPartition,
        spec: OffsetSpec,
        isolation: Option<FetchIsolation>,
        current_leader_epoch: Option<i32>,
        only_from_leader: bool,
    ) -> BoxFuture<'a, Result<Option<OffsetResult>, ReplicaError>> {
        Box::pin(async move {
            let partition = self.get_partition(topic_partition)?;
            let log_dir = partition.log().parent_dir();
            let (epoch, needs_leader) = (current_leader_epoch, only_from_leader);
            let is_by_time = matches!(spec, OffsetSpec::Timestamp(_) | OffsetSpec::MaxTimestamp);
            if !is_by_time {
                let work = move || {
                    partition.list_offset(spec, isolation, epoch, needs_leader, &Allowance::unlimited())
                };
                let found = self.gate.run_quick(&log_dir, work).await;
                return found.unwrap_or(Err(ReplicaError::RequestTimedOut));
            }
            let searched = partition.clone();
            // An `Effort` limits the work and the memory of the search, which returns `None` if it needs
            // more.
            let search = move |effort: Effort| {
                effort.attempt(|allowance| {
                    searched.list_offset(spec, isolation, epoch, needs_leader, allowance)
                })
            };
            // A brief effort comes first. Even that runs on the pool, because it reads old parts of the log.
            let brief = search.clone();
            let work = move || brief(Effort::Brief);
            let found_briefly = self.gate.run_blocking(&log_dir, work).await;
            let found = match found_briefly.ok_or(ReplicaError::RequestTimedOut)? {
                Some(found) => Some(found),
                // The brief effort was too little, so the search is repeated with larger ones.
                None => self.gate.run_long(&log_dir, search).await,
            };
            let local = found.unwrap_or(Err(ReplicaError::RequestTimedOut))?;
            Box::pin(partition.search_remote(spec, isolation, local)).await
        })
    }

    /// [`Self::find_offset`] below the high watermark of a partition that this broker leads.
    pub async fn find_offset_as_leader(
        &self,
        name: &TopicPartition,
        spec: OffsetSpec,
        leader_epoch: Option<i32>,
    ) -> Result<Option<OffsetResult>, ReplicaError> {
        let isolation = Some(FetchIsolation::HighWatermark);
        self.find_offset(name, spec, isolation, leader_epoch, true).await
    }

    /// This runs on the pool, because an append that hangs on its disk holds the producers' lock.
    pub async fn active_producers(
        &self,
        topic_partition: &TopicPartition,
    ) -> Result<Vec<ProducerStateSummary>, ReplicaError> {
        let log = self.get_partition(topic_partition)?.log();
        let log_dir = log.parent_dir();
        let producers = self
            .gate
            .run_blocking(&log_dir, move || log.active_producers())
            .await;
        producers.ok_or(ReplicaError::RequestTimedOut)
    }

    /// The largest epoch up to `leader_epoch` and its end offset, or `None` if the log does not know it.
    pub fn last_offset_for_leader_epoch(
        &self,
        topic_partition: &TopicPartition,
        current_leader_epoch: Option<i32>,
        leader_epoch: i32,
    ) -> Result<Option<(i32, i64)>, ReplicaError> {
        self.get_partition(topic_partition)?
            .last_offset_for_leader_epoch(current_leader_epoch, leader_epoch)
    }

    /// Writes `replication-offset-checkpoint` in every log directory.
    pub(crate) fn checkpoint_high_watermarks(&self) {
        if let Err(error) = self.log_manager.checkpoint_high_watermarks() {
            error!(%error, "could not write the high watermark checkpoints");
        }
    }

    /// Takes the partitions of a failed log directory offline. This runs on a new thread, because the log
    /// reports the failure in the middle of an append, while that partition is locked.
    pub fn on_log_dir_failure(self: &Arc<Self>, log_dir: &Path) {
        let (manager, log_dir) = (self.clone(), log_dir.to_path_buf());
        let work = move || manager.take_offline(&log_dir);
        if let Err(error) = threads::spawn("log-dir-failure", work) {
            error!(%error, "could not start a thread to take a failed log directory offline");
        }
    }

    fn take_offline(&self, log_dir: &Path) {
        let mut failed = self.online_partitions();
        failed.retain(|partition| *partition.log().parent_dir() == *log_dir);
        self.mark_offline(&failed);
    }

    /// The table changes first, because stopping a partition can wait for the failed disk.
    pub(super) fn mark_offline(&self, partitions: &[Arc<Partition>]) {
        for partition in partitions {
            let TopicIdPartition {
                topic_id,
                topic_partition: name,
            } = partition.id();
            self.hosted.change(|table| {
                if let Some(hosted) = table.get_mut(name)
                    && hosted.topic_id() == *topic_id
                {
                    *hosted = HostedPartition::Offline(*topic_id);
                }
            });
            // This makes the fetch sessions that skip the partition as idle read it again, and get the error.
            partition.waiters.on_minor_change();
        }
        for partition in partitions {
            partition.on_offline();
        }
    }

    /// Stops replication and moves, wakes waiting requests and saves the high watermarks. It has to come
    /// before the log manager's shutdown.
    pub fn shutdown(&self) {
        self.shutdown_requested.notify_one();
        self.reconcile_queues.close();
        self.reconcile_queues.wait(SHUTDOWN_PATIENCE);
        self.moves.stop();
        for partition in self.online_partitions() {
            partition.waiters.on_state_change();
        }
        self.checkpoint_high_watermarks();
    }
}

/// What the coordinators use.
impl ReplicaManager {
    pub fn gate(&self) -> &DiskGate {
        &self.gate
    }

    /// Appends one batch as the leader of `leader_epoch` and returns the offset after it. The batch is
    /// committed when a `PartitionListener` sees the high watermark reach that offset.
    pub fn append_coordinator_batch(
        &self,
        topic_partition: &TopicPartition,
        leader_epoch: i32,
        batch: Bytes,
        check: TransactionCheck,
    ) -> Result<i64, ReplicaError> {
        let partition = self.get_partition(topic_partition)?;
        let (origin, now_ms) = (AppendOrigin::Coordinator, self.clock.now_ms());
        let check = TransactionCheck {
            must_be_verified: self.verifies_transactions(),
            ..check
        };
        let epoch = Some(leader_epoch);
        let info = partition.append_as_leader(&batch, origin, ACKS_ALL, epoch, now_ms, &check)?;
        Ok(info.last_offset + 1)
    }

    /// Returns the guard that a batch needs to open a transaction on the partition, or `None` if the
    /// transaction is already open. It must be taken before the transaction coordinator is asked.
    pub async fn start_verification(
        &self,
        topic_partition: &TopicPartition,
        request: VerificationRequest,
    ) -> Result<Option<VerificationGuard>, ReplicaError> {
        let partition = self.get_partition(topic_partition)?;
        let log_dir = partition.log().parent_dir();
        let now_ms = self.clock.now_ms();
        let work = move || partition.start_verification(&request, now_ms);
        let started = self.gate.run_quick(&log_dir, work).await;
        started.unwrap_or(Err(ReplicaError::RequestTimedOut))
    }

    /// Copies about `max_bytes` from `start_offset` on, and at least one batch, to load a coordinator. The
    /// result is empty at the end of the log.
    pub fn read_coordinator_batches(
        &self,
        topic_partition: &TopicPartition,
        start_offset: i64,
        max_bytes: usize,
    ) -> Result<Bytes, ReplicaError> {
        self.get_partition(topic_partition)?
            .read_for_coordinator(start_offset, max_bytes)
    }

    /// Returns false if the partition is offline or not hosted here.
    pub fn add_partition_listener(
        &self,
        topic_partition: &TopicPartition,
        listener: Arc<dyn PartitionListener>,
    ) -> bool {
        match self.get_partition(topic_partition) {
            Ok(partition) => {
                partition.add_listener(listener);
                true
            }
            Err(_) => false,
        }
    }

    pub fn remove_partition_listener(
        &self,
        topic_partition: &TopicPartition,
        listener: &Arc<dyn PartitionListener>,
    ) {
        if let Ok(partition) = self.get_partition(topic_partition) {
            partition.remove_listener(listener);
        }
    }
}

#[cfg(test)]
#[path = "replica_manager_test.rs"]
mod replica_manager_test;
