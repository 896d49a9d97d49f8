//! Reads the settings of a share group from its configs and the broker's defaults. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::window::Rules;
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_config::KafkaConfig;
use kavka_config::value::duration_seconds;
use kavka_log::FetchIsolation;
use kavka_metadata::MetadataImage;
use kavka_replica::OffsetSpec;

const SHARE_VERSION: &str = "share.version";
const FIRST_LEVEL_WITH_DEAD_LETTERS: i16 = 2;

/// A number that a group may set, with the broker's default and bounds for it.
#[derive(Debug, Clone, Copy)]
struct Bounded {
    key: &'static str,
    default: i32,
    min: i32,
    max: i32,
}

impl Bounded {
    /// `key` is the group's, such as `share.x`. The broker's are `group.share.x` and `group.share.min.x`.
    fn new(config: &KafkaConfig, key: &'static str) -> Self {
        let name = key.trim_start_matches("share.");
        let of_broker = |side: &str| {
            config
                .get(&format!("group.share.{side}{name}"))
                .unwrap_or_default()
        };
        Self {
            key,
            default: of_broker(""),
            min: of_broker("min."),
            max: of_broker("max."),
        }
    }

    /// The group's value, or the default. The value is clamped, because the broker that has accepted it may
    /// have had wider bounds.
    fn of(&self, configs: &GroupConfigs) -> i32 {
        let own = configs.get(self.key).and_then(|text| text.parse::<i32>().ok());
        own.map_or(self.default, |own| own.min(self.max).max(self.min))
    }
}

#[derive(Debug, Clone)]
struct GroupConfigs(Option<Arc<BTreeMap<String, String>>>);

impl GroupConfigs {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.as_ref()?.get(key).map(|text| text.trim())
    }

    fn is(&self, key: &str, value: &str) -> bool {
        self.get(key).is_some_and(|text| text.eq_ignore_ascii_case(value))
    }

    fn dead_letter_topic(&self) -> Option<&str> {
        let name = self.get("errors.deadletterqueue.topic.name");
        name.filter(|name| !name.is_empty())
    }
}

#[derive(Debug)]
pub(super) struct BrokerSettings {
    pub sessions_max: usize,
    lock_duration_ms: Bounded,
    delivery_count_limit: Bounded,
    record_locks_max: Bounded,
}

impl BrokerSettings {
    pub(super) fn new(config: &KafkaConfig) -> Self {
        let sessions_max: i32 = config.get("group.share.max.share.sessions").unwrap_or_default();
        Self {
            sessions_max: usize::try_from(sessions_max).unwrap_or(0),
            lock_duration_ms: Bounded::new(config, "share.record.lock.duration.ms"),
            delivery_count_limit: Bounded::new(config, "share.delivery.count.limit"),
            record_locks_max: Bounded::new(config, "share.partition.max.record.locks"),
        }
    }

    pub(super) fn of_group(&self, image: &MetadataImage, group_id: &str) -> GroupSettings {
        let resource = ConfigResource::new(ConfigResourceType::Group, group_id);
        let configs = GroupConfigs(image.configs.get(&resource).cloned());
        let rules = Rules {
            lock_duration_ms: self.lock_duration_ms.of(&configs),
            // The cast loses nothing, because the broker's bounds are at most 25.
            delivery_count_limit: self.delivery_count_limit.of(&configs) as i16,
            record_locks_max: self.record_locks_max.of(&configs).into(),
            allows_renewal: !configs.is("share.renew.acknowledge.enable", "false"),
            has_dead_letters: configs.dead_letter_topic().is_some()
                && image.features.level(SHARE_VERSION) >= FIRST_LEVEL_WITH_DEAD_LETTERS,
        };
        let isolation = match configs.is("share.isolation.level", "read_committed") {
            true => FetchIsolation::TxnCommitted,
            false => FetchIsolation::HighWatermark,
        };
        GroupSettings {
            rules,
            isolation,
            configs,
        }
    }
}

#[derive(Debug, Clone)]
pub struct GroupSettings {
    pub rules: Rules,
    pub(super) isolation: FetchIsolation,
    configs: GroupConfigs,
}

impl GroupSettings {
    /// Where a partition starts that has no stored start.
    pub(super) fn auto_offset_reset(&self, now_ms: i64) -> OffsetSpec {
        let strategy = self.configs.get("share.auto.offset.reset").unwrap_or_default();
        match strategy.strip_prefix("by_duration:").and_then(duration_seconds) {
            Some(seconds) => OffsetSpec::Timestamp(now_ms.saturating_sub((seconds * 1000.0) as i64).max(0)),
            None if strategy == "earliest" => OffsetSpec::Earliest,
            None => OffsetSpec::Latest,
        }
    }

    /// Letters that are due go there even after a downgrade of `share.version`, when no new ones arise.
    pub(super) fn dead_letter_topic(&self) -> Option<&str> {
        self.configs.dead_letter_topic()
    }

    /// Unlike in Kafka this is the default, because the letter is to outlive the record.
    pub(super) fn copies_records_to_letters(&self) -> bool {
        !self
            .configs
            .is("errors.deadletterqueue.copy.record.enable", "false")
    }
}
