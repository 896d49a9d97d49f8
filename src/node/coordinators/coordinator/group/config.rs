//! The settings of the group coordinator.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use super::assignor::Assignor;
use super::share::ShareGroupConfig;
use super::streams::config::StreamsConfig;
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_config::KafkaConfig;
use kavka_config::group_config::built_in_assignor;
use kavka_metadata::MetadataImage;
use kavka_record::compression::Compression;

const YEAR_MS: i64 = 365 * 86_400_000;

/// `group.consumer.migration.policy`: the directions in which a group with members may change its protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MigrationPolicy {
    pub upgrade: bool,
    pub downgrade: bool,
}

impl MigrationPolicy {
    pub fn named(name: &str) -> Self {
        let name = name.to_lowercase();
        Self {
            upgrade: name == "bidirectional" || name == "upgrade",
            downgrade: name == "bidirectional" || name == "downgrade",
        }
    }

    pub fn is_disabled(self) -> bool {
        !self.upgrade && !self.downgrade
    }
}

/// A broker setting that a group can override within a minimum and a maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BoundedSetting {
    pub(crate) value_ms: i32,
    pub(crate) min_ms: i32,
    pub max_ms: i32,
}

impl BoundedSetting {
    /// `own` is the group's own config. It is brought within the bounds, and ignored if it is no number.
    pub(crate) fn with_override(self, own: Option<&String>) -> i64 {
        let own = own.and_then(|text| text.trim().parse::<i32>().ok());
        let own = own.map(|value| value.min(self.max_ms).max(self.min_ms));
        i64::from(own.unwrap_or(self.value_ms))
    }
}

/// A [`BoundedSetting`] whose value can change at run time. Clones share the value.
#[derive(Debug, Clone)]
pub(crate) struct DynamicSetting {
    at_start: BoundedSetting,
    value_ms: Arc<AtomicI32>,
}

impl DynamicSetting {
    pub fn new(at_start: BoundedSetting) -> Self {
        Self {
            value_ms: Arc::new(AtomicI32::new(at_start.value_ms)),
            at_start,
        }
    }

    pub fn set(&self, value_ms: i32) {
        self.value_ms.store(value_ms, Ordering::Relaxed);
    }

    pub fn now(&self) -> BoundedSetting {
        BoundedSetting {
            value_ms: self.value_ms.load(Ordering::Relaxed),
            ..self.at_start
        }
    }
}

#[derive(Debug, Clone)]
pub struct GroupConfig {
    pub(crate) group_min_session_timeout_ms: i32,
    pub(crate) group_max_session_timeout_ms: i32,
    pub group_initial_rebalance_delay_ms: i32,
    pub(crate) group_max_size: usize,
    pub(crate) consumer_group_max_size: usize,
    pub(crate) consumer_group_session_timeout: BoundedSetting,
    pub(crate) consumer_group_heartbeat_interval: BoundedSetting,
    pub(crate) consumer_group_assignment_interval: DynamicSetting,
    pub(crate) consumer_group_regex_refresh_interval_ms: i64,
    /// The first one is the default.
    pub(crate) consumer_group_assignors: Vec<Assignor>,
    pub(crate) consumer_group_migration_policy: MigrationPolicy,
    /// True if `group.coordinator.rebalance.protocols` contains `consumer`.
    pub serves_consumer_protocol: bool,
    pub share: ShareGroupConfig,
    pub(crate) offset_metadata_max_bytes: usize,
    pub(crate) offsets_retention_ms: i64,
    /// How long an offset stays that its partition has not passed. A retention that was set holds for all.
    pub(crate) offsets_retention_max_ms: i64,
    pub(crate) offsets_retention_check_interval_ms: i64,
    /// The time that any operation, not only an offset commit, may take to be committed.
    pub(crate) offsets_commit_timeout_ms: i32,
    pub(crate) offsets_load_buffer_size: usize,
    pub offsets_topic_num_partitions: i32,
    pub(crate) offsets_topic_compression: Compression,
    pub streams: StreamsConfig,
}

/// The settings that one group can override with its own configs.
#[derive(Debug, Clone, Copy)]
pub struct GroupSettings {
    pub session_timeout_ms: i64,
    pub heartbeat_interval_ms: i64,
    /// The least time between two target assignments (KIP-1263).
    pub assignment_interval_ms: i64,
}

/// Returns a function that looks up a key among the configs that are set for one group.
pub(crate) fn configs_of_group<'a>(
    group_id: &str,
    image: &'a MetadataImage,
) -> impl Fn(&str) -> Option<&'a String> + use<'a> {
    let own = image
        .configs
        .get(&ConfigResource::new(ConfigResourceType::Group, group_id));
    move |key| own.and_then(|configs| configs.get(key))
}

impl GroupConfig {
    /// The settings of a consumer group.
    pub fn of_group(&self, group_id: &str, image: &MetadataImage) -> GroupSettings {
        let own = configs_of_group(group_id, image);
        let get = |setting: BoundedSetting, key: &str| setting.with_override(own(key));
        GroupSettings {
            session_timeout_ms: get(self.consumer_group_session_timeout, "consumer.session.timeout.ms"),
            heartbeat_interval_ms: get(
                self.consumer_group_heartbeat_interval,
                "consumer.heartbeat.interval.ms",
            ),
            assignment_interval_ms: get(
                self.consumer_group_assignment_interval.now(),
                "consumer.assignment.interval.ms",
            ),
        }
    }

    pub(crate) fn default_assignor(&self) -> Assignor {
        let first = self.consumer_group_assignors.first();
        first.copied().unwrap_or(Assignor::Uniform)
    }

    pub fn new(config: &KafkaConfig) -> Self {
        let size = |value: i32| usize::try_from(value).unwrap_or(0);
        let offsets_retention_ms = i64::from(config.offsets_retention_minutes) * 60 * 1000;
        Self {
            group_min_session_timeout_ms: config.group_min_session_timeout_ms,
            group_max_session_timeout_ms: config.group_max_session_timeout_ms,
            group_initial_rebalance_delay_ms: config.group_initial_rebalance_delay_ms,
            group_max_size: size(config.group_max_size),
            consumer_group_max_size: size(config.group_consumer_max_size),
            consumer_group_session_timeout: BoundedSetting {
                value_ms: config.group_consumer_session_timeout_ms,
                min_ms: config.group_consumer_min_session_timeout_ms,
                max_ms: config.group_consumer_max_session_timeout_ms,
            },
            consumer_group_heartbeat_interval: BoundedSetting {
                value_ms: config.group_consumer_heartbeat_interval_ms,
                min_ms: config.group_consumer_min_heartbeat_interval_ms,
                max_ms: config.group_consumer_max_heartbeat_interval_ms,
            },
            consumer_group_assignment_interval: DynamicSetting::new(BoundedSetting {
                value_ms: config.group_consumer_assignment_interval_ms,
                min_ms: config.group_consumer_min_assignment_interval_ms,
                max_ms: config.group_consumer_max_assignment_interval_ms,
            }),
            consumer_group_regex_refresh_interval_ms: i64::from(
                config.group_consumer_regex_refresh_interval_ms,
            ),
            consumer_group_assignors: assignors(&config.group_consumer_assignors),
            consumer_group_migration_policy: MigrationPolicy::named(&config.group_consumer_migration_policy),
            serves_consumer_protocol: config
                .group_coordinator_rebalance_protocols
                .iter()
                .any(|protocol| protocol.eq_ignore_ascii_case("consumer")),
            share: ShareGroupConfig::new(config),
            offset_metadata_max_bytes: size(config.offset_metadata_max_bytes),
            offsets_retention_ms,
            offsets_retention_max_ms: match config.original("offsets.retention.minutes") {
                Some(_) => offsets_retention_ms,
                None => YEAR_MS,
            },
            offsets_retention_check_interval_ms: config.offsets_retention_check_interval_ms,
            offsets_commit_timeout_ms: config.offsets_commit_timeout_ms,
            offsets_load_buffer_size: size(config.offsets_load_buffer_size),
            offsets_topic_num_partitions: config.offsets_topic_num_partitions,
            offsets_topic_compression: match config.offsets_topic_compression_codec {
                1 => Compression::Gzip,
                2 => Compression::Snappy,
                3 => Compression::Lz4,
                4 => Compression::Zstd,
                _ => Compression::None,
            },
            streams: StreamsConfig::new(config),
        }
    }
}

/// Skips custom Java classes, which kavka cannot load.
fn assignors(names: &[String]) -> Vec<Assignor> {
    let known: Vec<Assignor> = names
        .iter()
        .filter_map(|name| Assignor::from_name(built_in_assignor(name)?))
        .collect();
    match known.is_empty() {
        true => vec![Assignor::Uniform],
        false => known,
    }
}

#[cfg(test)]
mod assignor_names_test {
    use super::*;

    #[test]
    fn class_of_a_built_in_assignor_stands_for_it() {
        let names = [
            "a.B",
            "org.apache.kafka.coordinator.group.assignor.RangeAssignor",
            "uniform",
        ];
        assert_eq!(
            assignors(&names.map(str::to_owned)),
            [Assignor::Range, Assignor::Uniform]
        );
    }
}
