//! The settings of a partition, of which a node has only one copy.
//!
//! The current log, a future log and a replacement all read that copy, so none of them can miss a change.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::published::Published;
use super::retention::Retention;
use crate::UnifiedLog;
use crate::dirs::context::LogContext;
use crate::validator::ValidatorConfig;
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_record::compression::Compression;
use kavka_record::{NO_PARTITION_LEADER_EPOCH, TimestampType};

/// The topic's configuration, and the part of it that the validator needs.
#[derive(Debug)]
pub(super) struct Settings {
    config: Arc<LogConfig>,
    pub validator: ValidatorConfig,
}

impl Settings {
    fn new(topic_partition: &TopicPartition, config: Arc<LogConfig>) -> Self {
        let compression = match config.compression_type.as_str() {
            "producer" => None,
            "uncompressed" => Some(Compression::None),
            name => Compression::from_name(name),
        };
        let compression_level = match compression {
            Some(Compression::Gzip) => Some(config.compression_gzip_level),
            Some(Compression::Lz4) => Some(config.compression_lz4_level),
            Some(Compression::Zstd) => Some(config.compression_zstd_level),
            Some(Compression::None | Compression::Snappy) | None => None,
        };
        let validator = ValidatorConfig {
            topic_partition: topic_partition.clone(),
            compression,
            compression_level,
            compacted: config.is_compacted(),
            timestamp_type: if config.message_timestamp_type == "LogAppendTime" {
                TimestampType::LogAppendTime
            } else {
                TimestampType::CreateTime
            },
            timestamp_before_max_ms: config.message_timestamp_before_max_ms,
            timestamp_after_max_ms: config.message_timestamp_after_max_ms,
            max_message_bytes: config.max_message_bytes,
            max_decompressed_message_bytes: config.max_decompressed_message_bytes,
            partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
        };
        Self { config, validator }
    }
}

#[derive(Debug)]
pub(super) struct PartitionSettings {
    pub current: ArcSwap<Settings>,
    /// The retention at the last regular check. A start may bring a typo too, so it is unlimited at first.
    pub confirmed_retention: Published<Retention>,
    /// False from a change that lets compaction remove more, until the cleaner's next regular check.
    is_compaction_confirmed: AtomicBool,
    /// See `marked`.
    pub is_marked: AtomicBool,
}

/// The settings of each partition that has an open log.
#[derive(Debug, Default)]
pub(crate) struct SettingsByPartition(Mutex<BTreeMap<TopicPartition, Weak<PartitionSettings>>>);

impl SettingsByPartition {
    /// Keeps the next topic of this name from sharing its settings with the logs of a deleted one.
    pub fn forget(&self, partition: &TopicPartition) {
        self.0.lock().remove(partition);
    }
}

impl PartitionSettings {
    /// `config` counts only if the partition has no other open log.
    pub fn of(context: &LogContext, partition: &TopicPartition, config: LogConfig) -> Arc<Self> {
        let mut all = context.settings.0.lock();
        if let Some(shared) = all.get(partition).and_then(Weak::upgrade) {
            return shared;
        }
        let config = context.share_config(partition, config);
        let settings = Arc::new(Self {
            is_marked: AtomicBool::new(context.is_marked(partition, &config)),
            confirmed_retention: Published::new(Retention::UNLIMITED),
            is_compaction_confirmed: AtomicBool::new(true),
            current: ArcSwap::from_pointee(Settings::new(partition, config)),
        });
        all.insert(partition.clone(), Arc::downgrade(&settings));
        settings
    }
}

impl UnifiedLog {
    pub fn config(&self) -> Arc<LogConfig> {
        Arc::clone(&self.settings.current.load().config)
    }

    /// Like `config`, but cheaper: it does not clone an `Arc` that all logs with equal configs share.
    pub(crate) fn setting<T>(&self, read: impl FnOnce(&LogConfig) -> T) -> T {
        read(&self.settings.current.load().config)
    }

    pub fn min_insync_replicas(&self) -> i32 {
        self.setting(|config| config.min_insync_replicas)
    }

    /// True if `flush.messages` is set, so that an append may have to wait for a sync.
    pub fn syncs_appends(&self) -> bool {
        self.setting(|config| config.flush_messages < i64::MAX)
    }

    pub(crate) fn confirm_compaction(&self) {
        self.settings
            .is_compaction_confirmed
            .store(true, Ordering::Release);
    }

    /// Ask this after reading the settings, because it turns false before they change.
    pub(crate) fn is_compaction_confirmed(&self) -> bool {
        self.settings.is_compaction_confirmed.load(Ordering::Acquire)
    }

    /// Changes the settings of all logs of the partition.
    pub fn update_config(&self, config: LogConfig) {
        let old = self.config();
        if (config.is_compacted() && !old.is_compacted())
            || config.min_compaction_lag_ms < old.min_compaction_lag_ms
            || config.delete_retention_ms < old.delete_retention_ms
        {
            self.settings
                .is_compaction_confirmed
                .store(false, Ordering::Release);
        }
        let config = self.files.context.share_config(&self.topic_partition, config);
        let is_marked = self.files.context.is_marked(&self.topic_partition, &config);
        self.settings
            .current
            .store(Arc::new(Settings::new(&self.topic_partition, config)));
        // This comes last, so that producers can write as soon as copies are refused.
        self.settings.is_marked.store(is_marked, Ordering::Release);
        self.announce_flush_ms();
    }
}
