//! Finishes decided transactions: writes a marker to each of their partitions, retrying until all have one,
//! and then tells the shard that the transaction is complete.
//!
//! Each transaction has a task, which ends with the shard that started it and keeps that shard's coordinator
//! epoch. A task that outlived its shard could end the producer's next transaction, because another
//! coordinator may have finished this one meanwhile.
//!
//! A transaction whose partition has no leader stays prepared until the partition has one or its topic is
//! deleted. Apache Kafka can complete it without that marker, which leaves a hanging transaction.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use super::PartitionErrors;
use super::shard::{MarkerSink, TransactionMarkers, TransactionShard};
use super::transaction_state::TransactionVersion;
use crate::futures::{join_all, without_panic};
use crate::runtime::{CoordinatorRuntime, ProducerIdAndEpoch, TransactionEnd};
use kavka_concepts::TopicPartition;
use kavka_metadata::MetadataCache;
use kavka_protocol::{ErrorCode, StrBytes};
use kavka_telemetry::{debug, info};

const RETRY_BACKOFF: Duration = Duration::from_millis(100);

pub type BoxedFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

pub trait MarkerWriter: Send + Sync + 'static {
    /// Writes a marker to partitions of the broker `leader`. Returns when each is replicated or refused.
    fn write(
        &self,
        leader: i32,
        end: TransactionEnd,
        partitions: Vec<TopicPartition>,
    ) -> BoxedFuture<'_, PartitionErrors>;
}

/// A transaction whose markers are being written.
pub(super) struct EndingTransaction {
    /// It turns true when the completion is in the shard's queue, and closes when the task ends.
    pub is_completing: watch::Receiver<bool>,
    pub markers_began: Instant,
    pub decided_ms: i64,
    pub unmarked: Arc<UnmarkedPartitions>,
}

/// The partitions of a transaction that still lack their marker.
type UnmarkedPartitions = Mutex<BTreeSet<TopicPartition>>;

/// The key is the transactional id.
pub(super) type EndingTransactions = Mutex<HashMap<StrBytes, EndingTransaction>>;

pub(super) struct MarkerSender {
    pub writer: Arc<dyn MarkerWriter>,
    pub metadata: MetadataCache,
    pub executor: Handle,
    pub runtime: Weak<CoordinatorRuntime<TransactionShard>>,
    pub ending: Arc<EndingTransactions>,
}

/// Starts the tasks of one shard, and ends them when it is dropped.
pub(super) struct ShardMarkerSink {
    pub sender: Arc<MarkerSender>,
    pub partition: i32,
    pub coordinator_epoch: i32,
    /// Nothing is ever sent. The tasks see the channel close when the shard drops this.
    pub alive: watch::Sender<()>,
}

impl MarkerSink for ShardMarkerSink {
    fn send(&self, markers: TransactionMarkers) {
        let (sender, partition, epoch) = (self.sender.clone(), self.partition, self.coordinator_epoch);
        let mut shard_alive = self.alive.subscribe();
        // The task owns `running`, so the channel closes when the task ends.
        let (running, is_completing) = watch::channel(false);
        let unmarked = Arc::new(Mutex::new(markers.partitions.clone()));
        let transaction = EndingTransaction {
            is_completing,
            markers_began: Instant::now(),
            decided_ms: markers.decided_ms,
            unmarked: unmarked.clone(),
        };
        sender
            .ending
            .lock()
            .insert(markers.transactional_id.clone(), transaction);
        self.sender.executor.spawn(async move {
            tokio::select! {
                biased;
                _ = shard_alive.changed() => {}
                () = sender.finish(partition, epoch, &markers, &unmarked, &running) => {}
            }
            // The task removes only its own entry. The producer's next transaction may have replaced that.
            let mut ending = sender.ending.lock();
            let entry = ending.get(&markers.transactional_id);
            if entry.is_some_and(|entry| entry.is_completing.same_channel(&running.subscribe())) {
                ending.remove(&markers.transactional_id);
            }
        });
    }
}

impl MarkerSender {
    async fn finish(
        &self,
        partition: i32,
        coordinator_epoch: i32,
        markers: &TransactionMarkers,
        unmarked: &UnmarkedPartitions,
        is_completing: &watch::Sender<bool>,
    ) {
        let producer = ProducerIdAndEpoch {
            producer_id: markers.producer_id,
            producer_epoch: markers.producer_epoch,
        };
        let end = TransactionEnd {
            producer,
            coordinator_epoch,
            committed: markers.commit,
            transaction_version: markers.transaction_version.level(),
        };
        let transactional_id = &markers.transactional_id;
        let partitions = markers.partitions.iter().cloned().collect();
        if let Err(error) = self.write_markers(end, partitions, unmarked).await {
            info!(%transactional_id, %error, "a newer coordinator or producer has fenced a marker");
            return;
        }
        self.complete(partition, producer, markers, is_completing).await;
    }

    /// Has the shard write CompleteCommit or CompleteAbort, and retries until that is committed.
    async fn complete(
        &self,
        partition: i32,
        producer: ProducerIdAndEpoch,
        markers: &TransactionMarkers,
        is_completing: &watch::Sender<bool>,
    ) {
        let transactional_id = &markers.transactional_id;
        while let Some(runtime) = self.runtime.upgrade() {
            let (id, decided_ms) = (transactional_id.clone(), markers.decided_ms);
            let version = TransactionVersion::finalized_in(&self.metadata.load());
            let queued = runtime.begin_write(partition, move |shard, context| {
                shard.complete(context, &id, producer, decided_ms, version)
            });
            let written = async {
                let queued = queued.await?;
                // The first record of the next transaction follows in the same log, so one sync serves both.
                is_completing.send_replace(true);
                queued.response().await
            };
            match written.await.map_err(|error| error.code) {
                // INVALID_PRODUCER_ID_MAPPING means that the transactional id is gone.
                Ok(()) | Err(ErrorCode::InvalidProducerIdMapping) => return,
                Err(error) => debug!(%transactional_id, %error, "cannot complete a transaction yet"),
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Retries until every partition has the marker. Fails only if the marker is fenced. Each try looks
    /// the leaders up again. The future is boxed because the function calls itself.
    fn write_markers<'a>(
        &'a self,
        end: TransactionEnd,
        mut remaining: Vec<TopicPartition>,
        unmarked: &'a UnmarkedPartitions,
    ) -> BoxedFuture<'a, Result<(), ErrorCode>> {
        Box::pin(async move {
            loop {
                let mut by_leader = self.by_leader(remaining, unmarked);
                if by_leader.len() > 1 {
                    // Each leader's partitions get a loop of their own, so that none waits for the slowest.
                    let writes = by_leader
                        .into_values()
                        .map(|partitions| self.write_markers(end, partitions, unmarked))
                        .collect();
                    return join_all(writes).await.into_iter().collect();
                }
                let Some((leader, partitions)) = by_leader.pop_first() else {
                    return Ok(());
                };
                let write = async { self.writer.write(leader, end, partitions.clone()).await };
                remaining = match without_panic(write).await {
                    Some(results) => partitions_to_retry(results, unmarked)?,
                    // The write has panicked, so all partitions are tried again.
                    None => partitions,
                };
                if remaining.is_empty() {
                    return Ok(());
                }
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        })
    }

    /// Leaves out the partitions of deleted topics, which need no marker. Partitions without a leader are
    /// listed under `NO_LEADER`, so that they stay among those to retry.
    fn by_leader(
        &self,
        partitions: Vec<TopicPartition>,
        unmarked: &UnmarkedPartitions,
    ) -> BTreeMap<i32, Vec<TopicPartition>> {
        let image = self.metadata.load();
        let mut by_leader: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for partition in partitions {
            if let Some(leader) = image.topics.leader_of(&partition.topic, partition.partition) {
                by_leader.entry(leader).or_default().push(partition);
            } else {
                unmarked.lock().remove(&partition);
            }
        }
        by_leader
    }
}

fn partitions_to_retry(
    results: PartitionErrors,
    unmarked: &UnmarkedPartitions,
) -> Result<Vec<TopicPartition>, ErrorCode> {
    let mut retry = Vec::new();
    for (partition, error) in results {
        match error {
            // A log in a format without transactions has no records of this one, so it needs no marker.
            ErrorCode::None | ErrorCode::UnsupportedForMessageFormat => {
                unmarked.lock().remove(&partition);
            }
            ErrorCode::InvalidProducerEpoch | ErrorCode::TransactionCoordinatorFenced => return Err(error),
            _ => {
                debug!(%partition, %error, "a marker was not written and will be sent again");
                retry.push(partition);
            }
        }
    }
    Ok(retry)
}
