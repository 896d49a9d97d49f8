//! The settings and services that all partitions of a broker share.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::fetcher::{FetcherConfig, FetcherPool};
use crate::isr::alter_partition::AlterPartitionQueue;
use crate::isr::check_list::CheckList;
use crate::isr::replica_state::IsrProposal;
use crate::isr::slowness::Slowness;
use crate::isr::successors::Successors;
use crate::metrics::ReplicaCounters;
use crate::throttle::{REPLICATION_CREDIT_MS, ReplicationThrottle};
use crate::tiering::Tiering;
use crate::{PartitionKey, ReplicaError, ReplicaManagerConfig, WaitMeter};
use kavka_concepts::copy_append::MARK_KEY;
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_config::KafkaConfig;
use kavka_config::support::RACK_AWARE_SELECTOR;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_log::LogManager;
use kavka_metadata::MetadataCache;
use kavka_metadata::lifecycle::log_report_board::LogReportBoard;

const DEFAULT_SESSION_TIMEOUT_MS: i64 = 9_000;

#[derive(Debug, Clone)]
pub struct ReplicationConfig {
    pub(crate) fetcher: FetcherConfig,
    /// `num.replica.fetchers` at the start.
    pub(crate) fetchers_per_leader: i32,
    /// Consumers are sent to a follower in their rack (`replica.selector.class`).
    pub(crate) has_follower_reads: bool,
    pub(crate) throttle_window_ms: i64,
}

impl From<&KafkaConfig> for ReplicationConfig {
    fn from(config: &KafkaConfig) -> Self {
        let selector = config.replica_selector_class.as_deref().unwrap_or_default();
        Self {
            fetcher: FetcherConfig {
                wait_max_ms: config.replica_fetch_wait_max_ms,
                min_bytes: config.replica_fetch_min_bytes,
                partition_max_bytes: config.replica_fetch_max_bytes,
                response_max_bytes: config.replica_fetch_response_max_bytes,
                backoff_ms: config.replica_fetch_backoff_ms.into(),
            },
            fetchers_per_leader: config.num_replica_fetchers,
            has_follower_reads: selector == RACK_AWARE_SELECTOR,
            throttle_window_ms: (i64::from(config.replication_quota_window_size_seconds) * 1_000)
                .saturating_mul(config.replication_quota_window_num.into()),
        }
    }
}

/// Kafka's defaults.
#[cfg(any(test, feature = "testing"))]
impl Default for ReplicationConfig {
    fn default() -> Self {
        Self {
            fetcher: FetcherConfig {
                wait_max_ms: 500,
                min_bytes: 1,
                partition_max_bytes: 1 << 20,
                response_max_bytes: 10 << 20,
                backoff_ms: 1_000,
            },
            fetchers_per_leader: 1,
            has_follower_reads: false,
            throttle_window_ms: 11_000,
        }
    }
}

pub(crate) struct ReplicationContext {
    pub node_id: i32,
    pub lag_time_max_ms: i64,
    pub config: ReplicationConfig,
    pub metadata: MetadataCache,
    pub logs: Arc<LogManager>,
    pub clock: Arc<dyn Clock>,
    /// `broker.session.timeout.ms` of this node. The controller may have another.
    pub session_timeout_ms: AtomicI64,
    pub successors: Successors,
    pub fetchers: FetcherPool,
    /// The changes of ISRs that wait to be sent to the controller.
    pub proposals: Mutex<AlterPartitionQueue>,
    pub proposal_submitted: Notify,
    /// Makes the periodic check of the partitions run early.
    pub check_requested: Notify,
    /// The partitions in which something has happened, so that the next periodic check looks at them.
    pub check_list: CheckList,
    /// The directories in which the last check has found a write that hangs, and since when it does.
    pub stalled_dirs: Mutex<BTreeMap<Arc<Path>, MonotonicMs>>,
    pub slowness: Mutex<Slowness>,
    pub wait_meter: Arc<WaitMeter>,
    pub leader_throttle: Mutex<ReplicationThrottle>,
    pub follower_throttle: Mutex<ReplicationThrottle>,
    /// What heartbeats tell the controller about the logs of partitions that have no leader.
    pub log_reports: Arc<LogReportBoard>,
    pub counters: ReplicaCounters,
    /// The number of tickets for copy appends that this process has made.
    pub tickets_given: AtomicU64,
    pub(crate) tiering: OnceLock<Arc<Tiering>>,
}

impl ReplicationContext {
    pub fn new(
        config: &ReplicaManagerConfig,
        logs: Arc<LogManager>,
        metadata: MetadataCache,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let cache = metadata.clone();
        logs.set_own_limits(move |topic| cache.load().configs.topic_overrides(topic).contains_key(MARK_KEY));
        let replication = &config.replication;
        let window_ms = replication.throttle_window_ms;
        let throttle = || Mutex::new(ReplicationThrottle::new(window_ms, REPLICATION_CREDIT_MS));
        Self {
            node_id: config.node_id,
            lag_time_max_ms: config.replica_lag_time_max_ms,
            config: replication.clone(),
            metadata,
            logs,
            clock,
            session_timeout_ms: AtomicI64::new(DEFAULT_SESSION_TIMEOUT_MS),
            successors: Successors::default(),
            fetchers: FetcherPool::new(
                config.node_id,
                replication.fetcher,
                replication.fetchers_per_leader,
            ),
            proposals: Mutex::default(),
            proposal_submitted: Notify::new(),
            check_requested: Notify::new(),
            check_list: CheckList::default(),
            stalled_dirs: Mutex::default(),
            slowness: Mutex::default(),
            wait_meter: Arc::default(),
            leader_throttle: throttle(),
            follower_throttle: throttle(),
            log_reports: Arc::default(),
            counters: ReplicaCounters::default(),
            tickets_given: AtomicU64::new(0),
            tiering: OnceLock::new(),
        }
    }

    /// Monotonic time: a jump of the wall clock must not shrink every ISR.
    pub fn now_ms(&self) -> MonotonicMs {
        self.clock.monotonic_ms()
    }

    pub fn session_timeout_ms(&self) -> i64 {
        self.session_timeout_ms.load(Ordering::Relaxed)
    }

    /// The caller has locked the partition's state, so that an older proposal cannot replace a newer one.
    pub fn submit_proposal(&self, key: PartitionKey, proposal: IsrProposal) {
        self.proposals.lock().submit(key, proposal);
        self.proposal_submitted.notify_one();
    }

    /// The error for a partition that has no replica on this broker.
    pub fn not_hosted(&self, topic_partition: &TopicPartition) -> ReplicaError {
        let image = self.metadata.load();
        let topic = image.topics.by_name(&topic_partition.topic);
        let partition = topic_partition.to_string();
        if topic.is_some_and(|topic| topic.partitions.contains_key(&topic_partition.partition)) {
            ReplicaError::NotLeaderOrFollower { partition }
        } else {
            ReplicaError::UnknownTopicOrPartition { partition }
        }
    }

    /// A limit in bytes per second that exists only as a dynamic config, of this broker or of all brokers.
    pub fn dynamic_rate(&self, name: &str) -> Option<u64> {
        let image = self.metadata.load();
        [
            ConfigResource::broker(self.node_id),
            ConfigResource::broker_default(),
        ]
        .iter()
        .find_map(|resource| image.configs.get(resource)?.get(name))
        .and_then(|value| value.trim().parse().ok())
        // Kafka's default of `i64::MAX` means no limit.
        .filter(|rate| *rate < i64::MAX as u64)
    }

    pub fn update_throttle_rates(&self) {
        self.leader_throttle
            .lock()
            .set_rate(self.dynamic_rate("leader.replication.throttled.rate"));
        self.follower_throttle
            .lock()
            .set_rate(self.dynamic_rate("follower.replication.throttled.rate"));
    }
}
