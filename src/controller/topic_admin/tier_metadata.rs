//! Keeps `__remote_log_metadata` from being destroyed by accident, while a topic may need it. Pure.

use std::collections::BTreeMap;

use crate::config::tiering::is_tiered;
use crate::config::topic_config::LogConfig;
use crate::controller::state::ControllerState;
use crate::metadata::ConfigResourceType;
use crate::protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use crate::protocol::{ApiError, ErrorCode};

const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

impl ControllerState {
    /// Fails if `topic` is `__remote_log_metadata` and another topic may have remote segments. `harm`
    /// completes the sentence "The topic cannot ...".
    fn refuse_harm(&self, topic: &str, code: ErrorCode, harm: &str) -> Result<(), ApiError> {
        if topic != REMOTE_LOG_METADATA_TOPIC {
            return Ok(());
        }
        let mut configs = self.image().configs.iter();
        let reason = configs.find_map(|(resource, overrides)| {
            let name = &resource.name;
            if resource.resource_type != ConfigResourceType::Topic || **name == *topic {
                return None;
            }
            if is_tiered(overrides) {
                return Some(format!("{name} is tiered, because remote segments cannot be read without it"));
            }
            // Tiering was switched off. Only brokers know when its segments are gone.
            let is_true = |text: &String| text.trim().eq_ignore_ascii_case("true");
            overrides.get(DELETE_ON_DISABLE).is_some_and(is_true).then(|| {
                format!(
                    "{name} has {DELETE_ON_DISABLE}=true, because its replicas may still need remote segments. \
                     Remove that config when the topic's objects are gone"
                )
            })
        });
        reason.map_or(Ok(()), |reason| {
            Err(ApiError::new(
                code,
                format!("The topic {topic} cannot {harm} while {reason}."),
            ))
        })
    }

    /// Fails if the topic must not be deleted.
    pub(super) fn check_topic_may_be_deleted(&self, topic: &str) -> Result<(), ApiError> {
        self.refuse_harm(topic, ErrorCode::PolicyViolation, "be deleted")
    }

    /// Refuses a change from the overrides `existing` to `altered` by which the topic would lose records. If
    /// either set is invalid, nothing is checked.
    pub(in crate::controller) fn check_configs_keep_metadata(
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
