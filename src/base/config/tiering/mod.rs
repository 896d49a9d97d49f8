//! Whether a node has tiered storage, and how a topic is tiered.

pub(crate) mod checks;

use std::collections::BTreeMap;

use super::KafkaConfig;
use super::topic_config::topic_value;

pub(crate) const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";
pub const STORAGE_URL: &str = "kavka.remote.storage.url";
pub(crate) const TOPIC_ENABLE: &str = "remote.storage.enable";
const UNLIMITED: i64 = -1;
/// A local retention of this value is that of the whole log.
const SAME_AS_WHOLE: i64 = -2;

pub fn is_enabled(config: &KafkaConfig) -> bool {
    let has_url = config
        .original(STORAGE_URL)
        .is_some_and(|url| !url.trim().is_empty());
    has_url || config.get(SYSTEM_ENABLE).unwrap_or(false)
}

pub fn is_tiered(overrides: &BTreeMap<String, String>) -> bool {
    overrides
        .get(TOPIC_ENABLE)
        .is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

/// The configs of a tiered topic. A negative limit is never reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TierPolicy {
    pub local_retention_ms: i64,
    pub local_retention_bytes: i64,
    /// By how much time, and by how many bytes, the copying to remote storage may stay behind the log's end.
    pub copy_lag_ms: i64,
    pub copy_lag_bytes: i64,
    /// While this is set, nothing is copied to remote storage, and the local retention does not apply.
    pub is_copy_disabled: bool,
}

impl TierPolicy {
    /// Returns `None` unless the topic is tiered. A retention that cannot be read counts as unlimited, so
    /// that it deletes nothing.
    pub fn of(config: &KafkaConfig, overrides: &BTreeMap<String, String>) -> Option<Self> {
        if !is_tiered(overrides) {
            return None;
        }
        let number = |name| topic_value::<i64>(config, overrides, name).unwrap_or(UNLIMITED);
        let local = |name, name_of_whole| match number(name) {
            SAME_AS_WHOLE => number(name_of_whole),
            retention => retention,
        };
        let local_retention_ms = local("local.retention.ms", "retention.ms");
        let local_retention_bytes = local("local.retention.bytes", "retention.bytes");
        // A lag of -1 stands for the local retention.
        let lag = |name, local_retention| match number(name) {
            ..0 => local_retention,
            lag => lag,
        };
        Some(Self {
            local_retention_ms,
            local_retention_bytes,
            copy_lag_ms: lag("remote.copy.lag.ms", local_retention_ms),
            copy_lag_bytes: lag("remote.copy.lag.bytes", local_retention_bytes),
            is_copy_disabled: topic_value(config, overrides, "remote.log.copy.disable").unwrap_or(false),
        })
    }
}
