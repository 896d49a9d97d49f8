//! What all logs of a node share: the disk, the clock, the open files and a few settings.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::LogDir;
use super::open_file_cache::OpenFileCache;
use crate::unified_log::settings::SettingsByPartition;
use crate::{LogError, LogManagerConfig, RecoveryProgress};
use kavka_concepts::copy_append::MARK;
use kavka_concepts::{OwnTopic, TopicPartition};
use kavka_config::LogConfig;
use kavka_config::tiering::TierPolicy;
use kavka_io::clock::Clock;
use kavka_io::disk::Disk;
use kavka_protocol::internal_topics::{REMOTE_LOG_METADATA_TOPIC, is_internal};

/// How many different configurations are remembered for sharing.
const RECENT_CONFIGS_MAX: usize = 32;

/// Which of a directory's checkpoint files a log wants written.
pub(crate) enum Checkpoints<'a> {
    TooHighFor(&'a TopicPartition),
    RecoveryPoints,
}

/// Writes a directory's checkpoint files. Only the log manager can, because it knows the other logs there.
pub(crate) type Checkpointer = Box<dyn Fn(&LogDir, Checkpoints<'_>) -> Result<(), LogError> + Send + Sync>;

/// Says how the topic of this name is tiered now, if it is.
pub type TierPolicies = Box<dyn Fn(&str) -> Option<TierPolicy> + Send + Sync>;

/// Says whether the topic of this name has a `max.message.bytes` of its own.
pub(crate) type OwnLimits = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// Replaces the settings that would endanger one of the cluster's own topics.
pub fn overrule_config(topic: Option<OwnTopic>, config: &mut LogConfig) {
    if topic == Some(OwnTopic::RemoteSegments) {
        // A local segment is deleted once a record of this topic says that the segment is copied. Each
        // record is flushed, so that a power loss cannot take it back.
        config.flush_messages = 1;
        // The records have no keys, so compaction would drop them all. A controller of Apache Kafka
        // lets users set that policy all the same.
        config.cleanup_policy.retain(|policy| policy != "compact");
    }
    if topic.is_some_and(OwnTopic::is_keyed) {
        (config.retention_ms, config.retention_bytes) = (-1, -1);
    }
    // Without retention, only compaction keeps these two from filling the disk.
    let is_busy = matches!(topic, Some(OwnTopic::Groups | OwnTopic::Transactions));
    if is_busy && config.is_deleting() && !config.is_compacted() {
        config.cleanup_policy.push("compact".to_owned());
    }
}

pub struct LogContext {
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<dyn Clock>,
    pub cache: Arc<OpenFileCache>,
    pub(crate) boot_id: Option<String>,
    pub producer_id_expiration_ms: AtomicI32,
    /// `kavka.durable.acks.enable`
    pub(crate) has_durable_acks: AtomicBool,
    /// Whether any of `log.dirs` was full at the last check.
    pub is_any_log_dir_full: AtomicBool,
    /// It is set before the logs are loaded, if the node has tiered storage.
    pub(crate) tier_policies: OnceLock<TierPolicies>,
    pub(crate) own_limits: OnceLock<OwnLimits>,
    pub(crate) registry_topics: Mutex<Vec<String>>,
    pub recovery: Arc<RecoveryProgress>,
    pub(crate) settings: SettingsByPartition,
    checkpointer: Checkpointer,
    recent_configs: Mutex<VecDeque<Arc<LogConfig>>>,
    random_state: AtomicU64,
}

impl fmt::Debug for LogContext {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("LogContext").finish_non_exhaustive()
    }
}

impl LogContext {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        config: &LogManagerConfig,
        checkpointer: Checkpointer,
    ) -> Arc<Self> {
        Arc::new(Self {
            cache: OpenFileCache::new(Arc::clone(&disk), config.max_open_files),
            random_state: AtomicU64::new(clock.now_ms() as u64),
            boot_id: disk.boot_id(),
            disk,
            clock,
            producer_id_expiration_ms: AtomicI32::new(config.producer_id_expiration_ms),
            has_durable_acks: AtomicBool::new(false),
            is_any_log_dir_full: AtomicBool::new(false),
            tier_policies: OnceLock::new(),
            own_limits: OnceLock::new(),
            registry_topics: Mutex::default(),
            recovery: Arc::default(),
            settings: SettingsByPartition::default(),
            checkpointer,
            recent_configs: Mutex::default(),
        })
    }

    /// Returns the configuration that the partition's log is to use. Logs with equal configurations share one
    /// copy, because most nodes have only a few different ones.
    pub(crate) fn share_config(&self, partition: &TopicPartition, mut config: LogConfig) -> Arc<LogConfig> {
        overrule_config(self.own_topic(&partition.topic), &mut config);
        // The most recently used configuration comes first, and the least recently used one is dropped.
        let mut recent = self.recent_configs.lock();
        let known = recent.iter().position(|known| **known == config);
        let shared = known.and_then(|index| recent.remove(index));
        let shared = shared.unwrap_or_else(|| Arc::new(config));
        recent.truncate(RECENT_CONFIGS_MAX - 1);
        recent.push_front(Arc::clone(&shared));
        shared
    }

    pub(crate) fn own_topic(&self, topic: &str) -> Option<OwnTopic> {
        OwnTopic::of(topic, self.registry_topics.lock().iter())
    }

    /// A default of the broker marks no topic, and the topics that brokers write cannot be marked.
    pub fn is_marked(&self, partition: &TopicPartition, config: &LogConfig) -> bool {
        let topic = &*partition.topic;
        config.max_message_bytes == MARK
            && !is_internal(topic)
            && topic != REMOTE_LOG_METADATA_TOPIC
            && self.own_limits.get().is_some_and(|has_own| has_own(topic))
    }

    pub(crate) fn has_durable_acks(&self) -> bool {
        self.has_durable_acks.load(Ordering::Relaxed)
    }

    pub fn has_tiers(&self) -> bool {
        self.tier_policies.get().is_some()
    }

    pub fn tier_policy(&self, topic: &str) -> Option<TierPolicy> {
        self.tier_policies.get()?(topic)
    }

    /// A log calls this after its offsets went down. With the old, higher recovery point, the next start
    /// would take newly appended records for durable.
    pub(crate) fn rewrite_checkpoints(
        &self,
        log_dir: &LogDir,
        partition: &TopicPartition,
    ) -> Result<(), LogError> {
        (self.checkpointer)(log_dir, Checkpoints::TooHighFor(partition))
    }

    pub(crate) fn checkpoint_recovery_points(&self, log_dir: &LogDir) -> Result<(), LogError> {
        (self.checkpointer)(log_dir, Checkpoints::RecoveryPoints)
    }

    /// A number for `segment.jitter.ms` and folder names. The clock seeds it, so tests are repeatable.
    pub fn random(&self) -> u64 {
        // This is 2^64 divided by the golden ratio, which spreads the seeds evenly.
        const STEP: u64 = 0x9E37_79B9_7F4A_7C15;
        fastrand::Rng::with_seed(self.random_state.fetch_add(STEP, Ordering::Relaxed)).u64(..)
    }
}
