//! For tests: a replica manager of node 1 over a disk in memory, fed with metadata records as a loader would.
#![allow(clippy::unwrap_used, clippy::new_without_default)]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use uuid::Uuid;

#[cfg(test)]
use crate::FetchPartition;
use crate::{FetchParams, ReplicaManager, ReplicaManagerConfig, TopicIdPartition, TopicLogConfig};
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_io::sim_disk::SimDisk;
use kavka_io::stalling_disk::StallingDisk;
use kavka_log::{FetchIsolation, LogManager, LogManagerConfig};
use kavka_metadata::partition::NO_LEADER_CHANGE;
use kavka_metadata::{MetadataCache, MetadataDelta, MetadataImage, MetadataProvenance, MetadataPublisher};
use kavka_protocol::StrBytes;
use kavka_protocol::records::metadata::{
    ConfigRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord,
    RemoveTopicRecord, TopicRecord,
};
use kavka_record::control_record::{ControlRecordType, EndTransactionMarker, control_batch};
use kavka_record::{BatchBuilder, BatchOptions};

pub const NODE: i32 = 1;

#[derive(Debug, Default)]
pub struct TestClock {
    monotonic_ms: AtomicI64,
    /// The sum of the wall clock's jumps.
    jumped_ms: AtomicI64,
}

impl TestClock {
    pub fn advance(&self, ms: i64) {
        self.monotonic_ms.fetch_add(ms, Ordering::SeqCst);
    }

    /// Moves only the wall clock. As on a node, nothing expires by that.
    #[cfg(test)]
    pub(crate) fn jump(&self, ms: i64) {
        self.jumped_ms.fetch_add(ms, Ordering::SeqCst);
    }
}

impl Clock for TestClock {
    fn now_ms(&self) -> i64 {
        1_700_000_000_000 + self.monotonic_ms().since_start() + self.jumped_ms.load(Ordering::SeqCst)
    }
    fn expiry_ms(&self) -> i64 {
        self.now_ms() - self.jumped_ms.load(Ordering::SeqCst).max(0)
    }
    fn monotonic_ms(&self) -> MonotonicMs {
        MonotonicMs::at(self.monotonic_ms.load(Ordering::SeqCst))
    }
}

pub struct Fixture {
    pub manager: Arc<ReplicaManager>,
    pub clock: Arc<TestClock>,
    pub disk: Arc<SimDisk>,
    /// The logs reach `disk` through this, so a test can make their I/O hang.
    pub stalls: StallingDisk,
    pub metadata: MetadataCache,
}

/// A topic id. Its base and that of `directory_id` keep the two apart, and above Kafka's reserved ids.
pub fn id(number: u128) -> Uuid {
    Uuid::from_u128(0x4b41_0000 + number)
}

pub fn directory_id(number: u128) -> Uuid {
    Uuid::from_u128(0xd1d0_0000 + number)
}

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn topic_partition(topic: &str) -> TopicPartition {
    TopicPartition::new(topic, 0)
}

/// Runs a future that has nothing to wait for, such as work on a disk that does not stall.
pub fn at_once<T>(future: impl std::future::Future<Output = T>) -> T {
    let mut future = std::pin::pin!(future);
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    match future.as_mut().poll(&mut context) {
        std::task::Poll::Ready(value) => value,
        std::task::Poll::Pending => panic!("it waits"),
    }
}

impl Fixture {
    pub fn new() -> Self {
        Self::on(Arc::new(SimDisk::new()), Arc::default())
    }

    /// A node that starts on a disk that has been used before.
    pub fn on(disk: Arc<SimDisk>, clock: Arc<TestClock>) -> Self {
        Self::on_dirs(disk, clock, &["/data"])
    }

    /// With these log directories; their ids are `directory_id(0)` and so on.
    pub(crate) fn on_dirs(disk: Arc<SimDisk>, clock: Arc<TestClock>, dirs: &[&str]) -> Self {
        Self::of_node(NODE, disk, clock, dirs)
    }

    pub fn of_node(node_id: i32, disk: Arc<SimDisk>, clock: Arc<TestClock>, dirs: &[&str]) -> Self {
        let stalls = StallingDisk::new(disk.clone());
        let dirs: Vec<PathBuf> = dirs.iter().map(PathBuf::from).collect();
        let config = LogManagerConfig::new(dirs.clone());
        let log_manager =
            Arc::new(LogManager::open(config, Arc::new(stalls.clone()), clock.clone()).unwrap());
        let config = ReplicaManagerConfig {
            node_id,
            replica_lag_time_max_ms: 30_000,
            replication: Default::default(),
            max_incremental_fetch_session_cache_slots: 1_000,
            directory_ids: dirs
                .into_iter()
                .zip((0..).map(directory_id))
                .collect::<BTreeMap<_, _>>(),
            alter_log_dirs_threads: 1,
            data_workers: 64,
            transaction_partition_verification_enable: true,
        };
        let metadata = MetadataCache::default();
        let manager = ReplicaManager::new(
            config,
            log_manager,
            metadata.clone(),
            topic_log_config(),
            clock.clone(),
        );
        Self {
            manager,
            clock,
            disk,
            stalls,
            metadata,
        }
    }

    /// Shuts the node down cleanly, in broker epoch 1, and returns what `Fixture::on` needs to start it
    /// again.
    #[cfg(test)]
    pub(crate) fn stopped(self) -> (Arc<SimDisk>, Arc<TestClock>) {
        self.manager.shutdown();
        self.manager.log_manager().shutdown(1).unwrap();
        (self.disk, self.clock)
    }

    pub fn publish(&self, records: &[MetadataRecord]) {
        publish_to(&self.manager, records);
    }

    /// Appends to partition 0, with a timeout of a second. Like a client, it may not write to internal
    /// topics.
    pub fn append(
        &self,
        topic: &str,
        acks: i16,
        records: Bytes,
    ) -> crate::waiting::delayed_produce::Appended {
        let partition = TopicIdPartition::new(Uuid::nil(), topic, 0);
        let (entries, guards) = (vec![(partition, records)], Default::default());
        let append = self
            .manager
            .append_records(1_000, acks, false, entries.into(), &guards, || false);
        if tokio::runtime::Handle::try_current().is_ok() {
            return at_once(append);
        }
        // An append that may wait for the disk needs the blocking pool.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build();
        runtime.unwrap().block_on(append)
    }

    /// Appends with acks=1 and gives the size of what was appended.
    pub fn fill(&self, topic: &str, value: &[u8]) -> usize {
        let batch = batch(value);
        let size = batch.len();
        let results = self.append(topic, 1, batch).into_results();
        assert!(results[0].1.error.is_none(), "{:?}", results[0].1);
        size
    }
}

/// Applies only those overrides of a topic that the tests use.
fn topic_log_config() -> TopicLogConfig {
    Arc::new(|overrides| {
        let mut config = LogConfig::kafka_defaults().unwrap();
        if let Some(value) = overrides.get("min.insync.replicas") {
            config.min_insync_replicas = value.parse().unwrap();
        }
        if let Some(value) = overrides.get("retention.ms") {
            config.retention_ms = value.parse().unwrap();
        }
        if let Some(value) = overrides.get("flush.messages") {
            config.flush_messages = value.parse().unwrap();
        }
        if let Some(value) = overrides.get("cleanup.policy") {
            config.cleanup_policy = vec![value.clone()];
        }
        let list = |name: &str| {
            overrides
                .get(name)
                .into_iter()
                .flat_map(|value| value.split(','))
                .map(String::from)
                .collect()
        };
        config.leader_replication_throttled_replicas = list("leader.replication.throttled.replicas");
        config.follower_replication_throttled_replicas = list("follower.replication.throttled.replicas");
        config
    })
}

pub(crate) fn publish_to(manager: &ReplicaManager, records: &[MetadataRecord]) {
    let mut delta = MetadataDelta::new(manager.metadata.image());
    for record in records {
        delta.replay(record).unwrap();
    }
    let image: Arc<MetadataImage> = Arc::new(delta.apply(MetadataProvenance::default()));
    manager.metadata.store(image.clone());
    manager.on_metadata_update(&delta, &image);
}

pub fn batch(value: &[u8]) -> Bytes {
    batch_of(BatchOptions::default(), value)
}

/// A batch of one record, whose timestamp lies a second before the start of a `TestClock`.
pub fn batch_of(options: BatchOptions, value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    builder.append(1_699_999_999_000, None, Some(value), &[]);
    builder.build().unwrap()
}

/// A topic of one partition, led by the first replica.
pub fn topic(name: &str, topic_id: Uuid, replicas: &[i32], isr: &[i32]) -> Vec<MetadataRecord> {
    let topic = TopicRecord {
        name: text(name),
        topic_id,
        ..Default::default()
    };
    let partition = PartitionRecord {
        partition_id: 0,
        topic_id,
        replicas: replicas.to_vec(),
        isr: isr.to_vec(),
        leader: replicas[0],
        leader_epoch: 0,
        partition_epoch: 0,
        ..Default::default()
    };
    vec![topic.into(), partition.into()]
}

pub fn change(topic_id: Uuid, leader: Option<i32>, isr: Option<&[i32]>) -> MetadataRecord {
    PartitionChangeRecord {
        partition_id: 0,
        topic_id,
        leader: leader.unwrap_or(NO_LEADER_CHANGE),
        isr: isr.map(<[i32]>::to_vec),
        ..Default::default()
    }
    .into()
}

pub fn removed(topic_id: Uuid) -> MetadataRecord {
    RemoveTopicRecord {
        topic_id,
        ..Default::default()
    }
    .into()
}

pub fn topic_config(topic: &str, name: &str, value: &str) -> MetadataRecord {
    ConfigRecord {
        // 2 stands for a topic.
        resource_type: 2,
        resource_name: text(topic),
        name: text(name),
        value: Some(text(value)),
        ..Default::default()
    }
    .into()
}

/// A broker that is neither fenced nor leaving. Its `signed` incarnation id marks it as a kavka broker.
pub fn broker(broker_id: i32, broker_epoch: i64) -> MetadataRecord {
    RegisterBrokerRecord {
        broker_id,
        broker_epoch,
        incarnation_id: kavka_metadata::lifecycle::incarnation::signed(Uuid::nil()),
        fenced: false,
        ..Default::default()
    }
    .into()
}

pub fn consumer(max_wait_ms: u64, min_bytes: usize) -> FetchParams {
    FetchParams {
        replica_id: FetchParams::ORDINARY_CONSUMER_ID,
        replica_epoch: -1,
        max_wait_ms,
        min_bytes,
        max_bytes: 1_000_000,
        isolation: FetchIsolation::HighWatermark,
        allow_follower: false,
        may_be_withheld: false,
        hides_fillers: false,
        rack: None,
    }
}

pub fn follower(replica_id: i32, max_wait_ms: u64) -> FetchParams {
    FetchParams {
        replica_id,
        isolation: FetchIsolation::LogEnd,
        ..consumer(max_wait_ms, 1)
    }
}

#[cfg(test)]
pub(crate) fn fetch_from(topic: &str, fetch_offset: i64) -> (TopicIdPartition, FetchPartition) {
    let request = FetchPartition {
        fetch_offset,
        log_start_offset: -1,
        max_bytes: 1_000_000,
        current_leader_epoch: None,
        last_fetched_epoch: None,
    };
    (TopicIdPartition::new(Uuid::nil(), topic, 0), request)
}

/// A batch of one record with a key. Without a value it is a tombstone.
pub fn keyed(key: &str, value: Option<&[u8]>) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_699_999_999_000, Some(key.as_bytes()), value, &[]);
    builder.build().unwrap()
}

/// The marker that ends a transaction of the producer's first epoch.
pub fn marker_batch(producer_id: i64, control_type: ControlRecordType) -> Bytes {
    let marker = EndTransactionMarker {
        control_type,
        coordinator_epoch: 0,
    };
    let options = BatchOptions {
        producer_id,
        producer_epoch: 0,
        is_transactional: true,
        ..Default::default()
    };
    control_batch(options, control_type, &marker.value(), 1_700_000_000_000).unwrap()
}
