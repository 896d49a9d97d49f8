//! The settings of the members of share groups. Those of records and their locks belong to partition leaders.

use std::time::Duration;

use crate::group::config::{BoundedSetting, DynamicSetting, GroupSettings, configs_of_group};
use kavka_config::KafkaConfig;
use kavka_metadata::MetadataImage;

#[derive(Debug, Clone)]
pub struct ShareGroupConfig {
    pub max_size: usize,
    pub session_timeout: BoundedSetting,
    pub(crate) heartbeat_interval: BoundedSetting,
    pub(crate) assignment_interval: DynamicSetting,
    /// An operation on the group's state at the share coordinator is given up after this time. If it was the
    /// initialization of partitions, a later heartbeat repeats it.
    pub(crate) state_timeout: Duration,
}

impl ShareGroupConfig {
    pub fn new(config: &KafkaConfig) -> Self {
        Self {
            max_size: usize::try_from(config.group_share_max_size).unwrap_or(0),
            session_timeout: BoundedSetting {
                value_ms: config.group_share_session_timeout_ms,
                min_ms: config.group_share_min_session_timeout_ms,
                max_ms: config.group_share_max_session_timeout_ms,
            },
            heartbeat_interval: BoundedSetting {
                value_ms: config.group_share_heartbeat_interval_ms,
                min_ms: config.group_share_min_heartbeat_interval_ms,
                max_ms: config.group_share_max_heartbeat_interval_ms,
            },
            assignment_interval: DynamicSetting::new(BoundedSetting {
                value_ms: config.group_share_assignment_interval_ms,
                min_ms: config.group_share_min_assignment_interval_ms,
                max_ms: config.group_share_max_assignment_interval_ms,
            }),
            state_timeout: Duration::from_millis(
                config
                    .group_share_initialize_retry_interval_ms
                    .max(config.offsets_commit_timeout_ms)
                    .unsigned_abs()
                    .into(),
            ),
        }
    }

    /// A group's own configs override the node's values, within the node's limits.
    pub fn of_group(&self, group_id: &str, image: &MetadataImage) -> GroupSettings {
        let own = configs_of_group(group_id, image);
        let get = |setting: BoundedSetting, key: &str| setting.with_override(own(key));
        GroupSettings {
            session_timeout_ms: get(self.session_timeout, "share.session.timeout.ms"),
            heartbeat_interval_ms: get(self.heartbeat_interval, "share.heartbeat.interval.ms"),
            assignment_interval_ms: get(self.assignment_interval.now(), "share.assignment.interval.ms"),
        }
    }
}

#[cfg(test)]
mod config_test {
    use super::*;

    #[test]
    fn short_retry_interval_leaves_a_change_the_time_of_a_commit() {
        let config = KafkaConfig::development_with(&[("group.share.initialize.retry.interval.ms", "1")]);
        assert_eq!(
            ShareGroupConfig::new(&config.unwrap()).state_timeout,
            Duration::from_secs(5)
        );
    }
}
