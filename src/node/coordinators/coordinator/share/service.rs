//! The async entry to the share coordinator: finds a key's partition and runs an operation on its shard. It
//! also prunes the logs: it deletes the records before the oldest snapshot that is still needed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;
use uuid::Uuid;

use super::metrics::ShareCoordinatorMetrics;
use super::shard::ShareShard;
use super::{ShareCoordinatorConfig, SharePartitionKey, StateAnswer, StateOperation};
use crate::runtime::driver::AppendConfig;
use crate::runtime::{
    CoordinatorRuntime, Outcome, PartitionLog, RuntimeConfig, TopicChanges, coordinator_error,
};
use crate::topic_partitions::CoordinatorPartitions;
use kavka_concepts::TopicPartition;
use kavka_io::clock::Clock;
use kavka_io::threads;
use kavka_metadata::{LocalReplicaChanges, MetadataCache, MetadataDelta, MetadataImage, MetadataPublisher};
use kavka_metrics::Page;
use kavka_protocol::internal_topics::SHARE_GROUP_STATE_TOPIC;
use kavka_protocol::{ApiError, ErrorCode};
use kavka_telemetry::{debug, warn};

pub struct ShareCoordinatorService {
    node_id: i32,
    partitions: CoordinatorPartitions,
    runtime: Arc<CoordinatorRuntime<ShareShard>>,
    log: Arc<dyn PartitionLog>,
    clock: Arc<dyn Clock>,
    executor: Handle,
    metrics: ShareCoordinatorMetrics,
}

/// What a shard has made of an operation. A refusal travels in `result`, and not as an error of the write, so
/// that the caller gets a refusal only when the state behind it is committed.
struct DecidedOperation {
    has_written: bool,
    result: Result<StateAnswer, ApiError>,
}

impl ShareCoordinatorService {
    /// Register the service as a metadata publisher after the replica manager.
    pub fn new(
        node_id: i32,
        config: ShareCoordinatorConfig,
        log: Arc<dyn PartitionLog>,
        clock: Arc<dyn Clock>,
        metadata: MetadataCache,
        executor: Handle,
    ) -> Arc<Self> {
        let runtime_config = RuntimeConfig {
            topic: SHARE_GROUP_STATE_TOPIC.into(),
            append: AppendConfig {
                compression: config.compression,
                base_sequence: 0,
                write_timeout_ms: config.write_timeout_ms,
            },
            load_buffer_bytes: config.load_buffer_bytes,
            loads_at_once: 4,
        };
        let runtime = CoordinatorRuntime::new(
            runtime_config,
            log.clone(),
            clock.clone(),
            metadata.clone(),
            executor.clone(),
            move |_partition, _leader_epoch| ShareShard::new(config),
        );
        let service = Arc::new(Self {
            node_id,
            partitions: CoordinatorPartitions::new(SHARE_GROUP_STATE_TOPIC, config.partitions, metadata),
            runtime: Arc::new(runtime),
            log,
            clock,
            executor,
            metrics: ShareCoordinatorMetrics::default(),
        });
        service.start_pruning(Duration::from_millis(config.prune_interval_ms.into()));
        service
    }

    /// The task ends when the service is dropped.
    fn start_pruning(self: &Arc<Self>, interval: Duration) {
        let weak = Arc::downgrade(self);
        self.runtime.repeat_in_each_partition(interval, move |partition| {
            let service = weak.upgrade()?;
            Some(async move { service.prune(partition).await })
        });
    }

    /// The partition of `__share_group_state` whose leader coordinates a key of FindCoordinator.
    pub fn partition_for(&self, key: &str) -> i32 {
        self.partitions.partition_for(key)
    }

    /// Returns when all that the operation has written or seen is committed.
    pub async fn execute(
        &self,
        key: SharePartitionKey,
        operation: StateOperation,
    ) -> Result<StateAnswer, ApiError> {
        self.execute_in(self.partition_for(&key.to_string()), key, operation)
            .await
    }

    pub(super) async fn execute_in(
        &self,
        partition: i32,
        key: SharePartitionKey,
        operation: StateOperation,
    ) -> Result<StateAnswer, ApiError> {
        let action = action_of(&operation);
        let write_started = matches!(operation, StateOperation::Write(_)).then(Instant::now);
        let is_summary = operation == StateOperation::ReadSummary;
        let decided = self.runtime.write(partition, move |shard, context| {
            let (records, result) = match shard.decide(context.now_ms, &key, &operation) {
                Ok((Some(record), answer)) => (vec![record], Ok(answer)),
                Ok((None, answer)) => (Vec::new(), Ok(answer)),
                Err(refusal) => (Vec::new(), Err(refusal)),
            };
            let has_written = !records.is_empty();
            Ok(Outcome::with_records(
                records,
                DecidedOperation { has_written, result },
            ))
        });
        let decided = decided.await;
        if let Some(started) = write_started {
            self.metrics
                .record_write(self.clock.monotonic_ms(), started.elapsed());
        }
        let unable = |code: ErrorCode| {
            ApiError::new(
                coordinator_error(code),
                format!("Unable to {action}: {}", code.message()),
            )
        };
        let DecidedOperation { has_written, result } = decided.map_err(|error| unable(error.code))?;
        // A deposed coordinator's state would let a partition's leader deliver acknowledged records again.
        // A committed write shows that this node is still the coordinator. Without one, the followers must
        // confirm that. Only a summary, from which no records are delivered, may be out of date.
        if !has_written && !is_summary {
            self.runtime.confirm_leadership(partition).await.map_err(unable)?;
        }
        result
    }

    /// Raises the start of a partition's log to the oldest snapshot that is needed.
    async fn prune(&self, partition: i32) {
        // A write without records is answered when the snapshots that it has seen are committed.
        let needed = self.runtime.write(partition, |shard, context| {
            Ok(Outcome::of(shard.first_needed_offset(context)))
        });
        // At offset 0 there is nothing to delete, and after an error the next round tries again.
        let Ok(offset @ 1..) = needed.await else {
            return;
        };
        let (log, name) = (
            self.log.clone(),
            TopicPartition::new(SHARE_GROUP_STATE_TOPIC, partition),
        );
        // This replaces files, which can block, so it must not run on a tokio worker.
        match threads::spawn_blocking(move || log.delete_records_before(&name, offset)).await {
            Ok(Ok(())) => self.metrics.record_pruning(partition, offset),
            Ok(Err(error)) => {
                warn!(partition, %error, "{SHARE_GROUP_STATE_TOPIC} could not be pruned")
            }
            // The node is shutting down.
            Err(_) => {}
        }
    }

    /// Deletes the share state of these topics. If that fails, as for a shard that is still loading, the
    /// shard's own timer finds the state later and deletes it.
    fn on_topics_deleted(&self, topic_ids: BTreeSet<Uuid>) {
        let topic_ids = Arc::new(topic_ids);
        for partition in self.runtime.partition_ids() {
            let (runtime, topic_ids) = (self.runtime.clone(), topic_ids.clone());
            self.executor.spawn(async move {
                let deleted = runtime.write(partition, move |shard, _| Ok(shard.delete_topics(&topic_ids)));
                if let Err(error) = deleted.await {
                    debug!(partition, %error, "the share state of deleted topics is removed later");
                }
            });
        }
    }

    pub fn collect_metrics(&self, page: &mut Page) {
        self.metrics
            .collect(page, self.clock.monotonic_ms(), &self.runtime.partition_states());
    }

    pub fn shutdown(&self) {
        self.runtime.shutdown();
    }
}

/// The words of Kafka's error messages.
fn action_of(operation: &StateOperation) -> &'static str {
    match operation {
        StateOperation::Initialize { .. } => "initialize share group state",
        StateOperation::Read { .. } => "read share group state",
        StateOperation::Write(_) => "write share group state",
        StateOperation::Delete => "delete share group state",
        StateOperation::ReadSummary => "read share group state summary",
    }
}

impl MetadataPublisher for ShareCoordinatorService {
    fn name(&self) -> &'static str {
        "ShareCoordinator"
    }

    fn on_hearsay(&self, outdated: &LocalReplicaChanges) {
        self.runtime.on_local_changes(outdated);
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        let topics = delta.topics_delta();
        self.runtime.on_local_changes(&topics.local_changes(self.node_id));
        let deleted: BTreeSet<Uuid> = topics.deleted_topics().map(|topic| topic.id).collect();
        // The shards only look topics up in the image, so they need no list of the changes.
        if !deleted.is_empty() || topics.changed_topics().next().is_some() {
            self.runtime.on_metadata_update(image, &TopicChanges::default());
        }
        if !deleted.is_empty() {
            self.on_topics_deleted(deleted);
        }
    }
}

#[cfg(test)]
#[path = "service_test.rs"]
mod service_test;
