//! The settings of the share coordinator.

use kavka_config::KafkaConfig;
use kavka_record::compression::Compression;

#[derive(Debug, Clone, Copy)]
pub struct ShareCoordinatorConfig {
    pub(super) partitions: i32,
    pub(super) compression: Compression,
    pub(super) load_buffer_bytes: usize,
    pub(super) write_timeout_ms: i64,
    /// After this many updates of a share partition, the next write is a snapshot.
    pub(super) updates_per_snapshot: u32,
    /// A share partition whose snapshot is this old gets a new one, so that the log can be pruned.
    pub(super) cold_snapshot_interval_ms: u32,
    pub(super) prune_interval_ms: u32,
}

impl ShareCoordinatorConfig {
    pub fn new(config: &KafkaConfig) -> Self {
        Self {
            partitions: config.share_coordinator_state_topic_num_partitions,
            compression: match config.share_coordinator_state_topic_compression_codec {
                1 => Compression::Gzip,
                2 => Compression::Snappy,
                3 => Compression::Lz4,
                4 => Compression::Zstd,
                _ => Compression::None,
            },
            load_buffer_bytes: usize::try_from(config.share_coordinator_load_buffer_size).unwrap_or(0),
            write_timeout_ms: config.share_coordinator_write_timeout_ms.into(),
            updates_per_snapshot: config
                .share_coordinator_snapshot_update_records_per_snapshot
                .unsigned_abs(),
            cold_snapshot_interval_ms: config
                .share_coordinator_cold_partition_snapshot_interval_ms
                .unsigned_abs(),
            prune_interval_ms: config
                .share_coordinator_state_topic_prune_interval_ms
                .unsigned_abs(),
        }
    }
}
