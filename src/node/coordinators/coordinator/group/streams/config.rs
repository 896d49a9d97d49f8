//! The `group.streams.*` settings, and what one group makes of them with its own configs. Pure.

use std::collections::BTreeMap;

use crate::group::config::{BoundedSetting, DynamicSetting, GroupSettings, configs_of_group};
use kavka_config::KafkaConfig;
use kavka_config::value::split_list;
use kavka_metadata::MetadataImage;
use kavka_protocol::StrBytes;

/// The node's settings. A group's own value is kept within the limits of a `BoundedSetting`. The node's value
/// of a `DynamicSetting` can also change while it runs.
#[derive(Debug, Clone)]
pub struct StreamsConfig {
    /// True if `group.coordinator.rebalance.protocols` contains `streams`.
    pub is_served: bool,
    pub max_size: usize,
    pub session_timeout: BoundedSetting,
    pub(crate) heartbeat_interval: BoundedSetting,
    pub(crate) assignment_interval: DynamicSetting,
    pub(crate) initial_rebalance_delay: BoundedSetting,
    pub(crate) task_offset_interval: BoundedSetting,
    pub(crate) standby_replicas: i32,
    pub(crate) standby_replicas_max: i32,
    pub(crate) acceptable_recovery_lag: i64,
    pub(crate) rack_aware_tags: Vec<String>,
    /// True if the plug-in for topology descriptions is named. A node starts only with the built-in one.
    pub(crate) stores_descriptions: bool,
}

/// The settings in force for one group.
#[derive(Debug, Clone)]
pub struct StreamsSettings {
    pub common: GroupSettings,
    pub(crate) initial_rebalance_delay_ms: i64,
    pub(crate) task_offset_interval_ms: i64,
    pub(crate) standby_replicas: i32,
    pub(crate) acceptable_recovery_lag: i64,
    pub(crate) rack_aware_tags: Vec<String>,
}

/// The settings that a target assignment was computed with, as the log has them.
pub(crate) type AssignmentConfigs = BTreeMap<StrBytes, StrBytes>;

impl StreamsConfig {
    pub fn new(config: &KafkaConfig) -> Self {
        let int = |name: &str| config.get::<i32>(&format!("group.streams.{name}")).ok();
        // Some settings have no key for their `min.` or `max.`, and so no limit on that side.
        let bounded = |name: &str| BoundedSetting {
            value_ms: int(name).unwrap_or(0),
            min_ms: int(&format!("min.{name}")).unwrap_or(0),
            max_ms: int(&format!("max.{name}")).unwrap_or(i32::MAX),
        };
        let mut protocols = config.group_coordinator_rebalance_protocols.iter();
        let plugin = config.original("group.streams.topology.description.plugin.class");
        Self {
            is_served: protocols.any(|protocol| protocol.eq_ignore_ascii_case("streams")),
            max_size: usize::try_from(int("max.size").unwrap_or(0)).unwrap_or(0),
            session_timeout: bounded("session.timeout.ms"),
            heartbeat_interval: bounded("heartbeat.interval.ms"),
            assignment_interval: DynamicSetting::new(bounded("assignment.interval.ms")),
            initial_rebalance_delay: bounded("initial.rebalance.delay.ms"),
            task_offset_interval: bounded("task.offset.interval.ms"),
            standby_replicas: int("num.standby.replicas").unwrap_or(0),
            standby_replicas_max: int("max.standby.replicas").unwrap_or(0),
            acceptable_recovery_lag: config.get("group.streams.acceptable.recovery.lag").unwrap_or(0),
            rack_aware_tags: config
                .get("group.streams.rack.aware.assignment.tags")
                .unwrap_or_default(),
            stores_descriptions: plugin.is_some_and(|class| !class.trim().is_empty()),
        }
    }

    pub fn of_group(&self, group_id: &str, image: &MetadataImage) -> StreamsSettings {
        let own = configs_of_group(group_id, image);
        let get = |setting: BoundedSetting, key: &str| setting.with_override(own(key));
        let standby_replicas = own("streams.num.standby.replicas").and_then(|text| text.trim().parse().ok());
        let lag = own("streams.acceptable.recovery.lag").and_then(|text| text.trim().parse().ok());
        let tags = own("streams.rack.aware.assignment.tags").map(|text| split_list(text));
        StreamsSettings {
            common: GroupSettings {
                session_timeout_ms: get(self.session_timeout, "streams.session.timeout.ms"),
                heartbeat_interval_ms: get(self.heartbeat_interval, "streams.heartbeat.interval.ms"),
                assignment_interval_ms: get(self.assignment_interval.now(), "streams.assignment.interval.ms"),
            },
            initial_rebalance_delay_ms: get(
                self.initial_rebalance_delay,
                "streams.initial.rebalance.delay.ms",
            ),
            task_offset_interval_ms: get(self.task_offset_interval, "streams.task.offset.interval.ms"),
            standby_replicas: standby_replicas
                .unwrap_or(self.standby_replicas)
                .min(self.standby_replicas_max),
            acceptable_recovery_lag: lag.unwrap_or(self.acceptable_recovery_lag),
            rack_aware_tags: tags.unwrap_or_else(|| self.rack_aware_tags.clone()),
        }
    }
}

impl StreamsSettings {
    /// A group is reassigned when these differ from the stored ones. So they must be spelt as in Kafka, or
    /// the group would be reassigned whenever its coordinator moves between Kafka and kavka.
    pub(crate) fn assignment_configs(&self) -> AssignmentConfigs {
        let mut configs = AssignmentConfigs::new();
        configs.insert(
            "num.standby.replicas".into(),
            self.standby_replicas.to_string().into(),
        );
        if !self.rack_aware_tags.is_empty() {
            configs.insert(
                "rack.aware.assignment.tags".into(),
                self.rack_aware_tags.join(",").into(),
            );
        }
        configs
    }
}
