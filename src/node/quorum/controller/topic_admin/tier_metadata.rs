//! Keeps `__remote_log_metadata` from being destroyed by accident, while a topic may need it. Pure.

use std::collections::BTreeMap;

use crate::state::ControllerState;
use kavka_concepts::ConfigResourceType;
use kavka_config::LogConfig;
use kavka_config::describe::{ConfigSource, DescribedConfig};
use kavka_config::tiering::is_tiered;
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use kavka_protocol::{ApiError, ErrorCode};

const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

/// The brokers' default for unclean elections does not apply to `__remote_log_metadata`. This takes it out of
/// the described configs of that topic, and leaves those of any other topic as they are.
pub fn hide_ignored_default(topic: &str, configs: &mut [DescribedConfig]) {
    let is_ignored = |config: &&mut DescribedConfig| config.name == "unclean.leader.election.enable";
    if topic == REMOTE_LOG_METADATA_TOPIC
        && let Some(config) = configs.iter_mut().find(is_ignored)
    {
        let applying = [ConfigSource::TopicConfig, ConfigSource::DefaultConfig];
        config
            .synonyms
            .retain(|synonym| applying.contains(&synonym.source));
        if config.source != ConfigSource::TopicConfig {
            config.value = Some("false".to_owned());
            config.source = ConfigSource::DefaultConfig;
        }
    }
}

/// Says why the topic `name` may have remote segments, or returns `None` if it has none.
fn reason_to_keep_metadata(name: &str, overrides: &BTreeMap<String, String>) -> Option<String> {
    if is_tiered(overrides) {
        return Some(format!(
            "{name} is tiered, because remote segments cannot be read without it"
        ));
    }
    // With this config, tiering may have been switched off. Only brokers know when the segments are gone.
    let delete_on_disable = overrides.get(DELETE_ON_DISABLE)?;
    if !delete_on_disable.trim().eq_ignore_ascii_case("true") {
        return None;
    }
    Some(format!(
        "{name} has {DELETE_ON_DISABLE}=true, because its replicas may still need remote segments. \
         Remove that config when the topic's objects are gone"
    ))
}

impl ControllerState {
    /// Fails if `topic` is `__remote_log_metadata` and another topic may have remote segments. `harm`
    /// completes the sentence "The topic cannot ...".
    fn refuse_harm(&self, topic: &str, code: ErrorCode, harm: &str) -> Result<(), ApiError> {
        if topic != REMOTE_LOG_METADATA_TOPIC {
            return Ok(());
        }
        for (resource, overrides) in self.image().configs.iter() {
            let is_other_topic =
                resource.resource_type == ConfigResourceType::Topic && *resource.name != *topic;
            if is_other_topic && let Some(reason) = reason_to_keep_metadata(&resource.name, overrides) {
                let message = format!("The topic {topic} cannot {harm} while {reason}.");
                return Err(ApiError::new(code, message));
            }
        }
        Ok(())
    }

    /// Fails if the topic must not be deleted.
    pub(super) fn check_topic_may_be_deleted(&self, topic: &str) -> Result<(), ApiError> {
        self.refuse_harm(topic, ErrorCode::PolicyViolation, "be deleted")
    }

    /// Refuses a change from the overrides `existing` to `altered` by which the topic would lose records. If
    /// either set is invalid, nothing is checked.
    pub(crate) fn check_configs_keep_metadata(
        &self,
        topic: &str,
        existing: &BTreeMap<String, String>,
        altered: &BTreeMap<String, String>,
    ) -> Result<(), ApiError> {
        let in_force = |overrides| LogConfig::from_overrides(self.effective_config(), overrides);
        let (Ok(before), Ok(after)) = (in_force(existing), in_force(altered)) else {
            return Ok(());
        };
        // A negative retention has no limit.
        let is_shorter = |before: i64, after: i64| after >= 0 && (before < 0 || after < before);
        if after.is_compacted() && !before.is_compacted() {
            self.refuse_harm(topic, ErrorCode::InvalidConfig, "be compacted")?;
        }
        if is_shorter(before.retention_ms, after.retention_ms)
            || is_shorter(before.retention_bytes, after.retention_bytes)
        {
            self.refuse_harm(topic, ErrorCode::InvalidConfig, "get a shorter retention")?;
        }
        Ok(())
    }
}
