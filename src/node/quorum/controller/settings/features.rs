//! UpdateFeatures: raises and lowers finalized feature levels.
//!
//! Pure. A request applies all of its updates or none. Every registered broker and controller must support
//! the new level. `kraft.version` is stored in raft's control records, not in the image.

use std::collections::{BTreeMap, HashMap};

use crate::state::{ControllerResult, ControllerState, Inputs};
use kavka_concepts::feature_table::{Feature, SUPPORTED_FEATURES, VersionRange};
use kavka_concepts::metadata_version::{ELIGIBLE_LEADER_REPLICAS_VERSION, KRAFT_VERSION, MetadataVersion};
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_metadata::{image_records, notes};
use kavka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kavka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::NoOpRecord;
use kavka_protocol::{ErrorCode, StrBytes};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UpgradeType {
    Unknown,
    Upgrade,
    SafeDowngrade,
    UnsafeDowngrade,
}

impl UpgradeType {
    fn from_code(code: i8) -> Self {
        match code {
            1 => Self::Upgrade,
            2 => Self::SafeDowngrade,
            3 => Self::UnsafeDowngrade,
            _ => Self::Unknown,
        }
    }
}

#[derive(Clone, Copy)]
struct RequestedLevel<'a> {
    feature: &'a str,
    level: i16,
    upgrade_type: UpgradeType,
}

/// Only the first refusal is reported, so the updates are put into the order in which Kafka checks them. If a
/// feature is named twice, the last update wins.
fn requested_levels(request: &UpdateFeaturesRequest) -> Vec<RequestedLevel<'_>> {
    let mut by_name: HashMap<&str, RequestedLevel<'_>> = HashMap::new();
    for update in &request.feature_updates {
        let requested = RequestedLevel {
            feature: update.feature.as_str(),
            level: update.max_version_level,
            upgrade_type: UpgradeType::from_code(update.upgrade_type),
        };
        by_name.insert(requested.feature, requested);
    }
    let mut updates: Vec<RequestedLevel<'_>> = by_name.into_values().collect();
    sort_as_java_hash_map(&mut updates, |update| update.feature);
    updates
}

/// The range of a feature that a node's registration omits.
const DISABLED: VersionRange = VersionRange { min: 0, max: 0 };

/// From this request version on, the response has no result for each feature.
const FIRST_VERSION_WITHOUT_RESULTS: i16 = 2;

const NO_OP_RECORD_VERSION: i16 = 0;

impl ControllerState {
    pub fn update_features(
        &self,
        inputs: &Inputs<'_>,
        api_version: i16,
        request: &UpdateFeaturesRequest,
    ) -> ControllerResult<UpdateFeaturesResponse> {
        let updates = requested_levels(request);
        let proposed: BTreeMap<&str, i16> = updates
            .iter()
            .map(|update| (update.feature, update.level))
            .collect();
        let mut records = Vec::new();
        for update in updates {
            match self.update_feature(
                inputs,
                update.feature,
                update.level,
                update.upgrade_type,
                &proposed,
            ) {
                Ok(decided) => records.extend(decided),
                Err(message) => return ControllerResult::atomic(Vec::new(), refusal(&message)),
            }
        }
        // Raft writes the new `kraft.version` at once, so it is asked only when all other checks have passed.
        if let Some(&level) = proposed.get(KRAFT_VERSION)
            && level > inputs.kraft_version
        {
            let upgraded = (inputs.upgrade_kraft_version)(level, request.validate_only);
            if let Err(error) = upgraded {
                let response = refusal(error.message_or_default()).with_error_code(error.code.code());
                return ControllerResult::atomic(Vec::new(), response);
            }
        }
        let response = success_response(api_version, request);
        if request.validate_only {
            return ControllerResult::atomic(Vec::new(), response);
        }
        let elr_level = proposed.get(ELIGIBLE_LEADER_REPLICAS_VERSION);
        if elr_level.is_some_and(|level| *level > 0) {
            // The config records go before the feature levels.
            records.splice(0..0, self.unify_min_insync_replicas());
        }
        ControllerResult::atomic(records, response)
    }

    /// Returns the records of one update, or the reason to refuse it. `proposed` has the levels of the whole
    /// request, because one feature may depend on another.
    fn update_feature(
        &self,
        inputs: &Inputs<'_>,
        name: &str,
        level: i16,
        upgrade_type: UpgradeType,
        proposed: &BTreeMap<&str, i16>,
    ) -> Result<Vec<VersionedRecord>, String> {
        let invalid = |reason: &str| {
            Err(format!(
                "Invalid update version {level} for feature {name}. {reason}"
            ))
        };
        if upgrade_type == UpgradeType::Unknown {
            return invalid("The controller does not support the given upgrade type.");
        }
        let current = match name {
            KRAFT_VERSION => inputs.kraft_version,
            MetadataVersion::FEATURE_NAME => self.metadata_version().level(),
            name => self.image().features.level(name),
        };
        if level < 0 {
            return invalid("A feature version cannot be less than 0.");
        }
        if let Some(reason) = self.reason_not_supported(name, level) {
            return invalid(&reason);
        }
        if level < current && upgrade_type == UpgradeType::Upgrade {
            return invalid(
                "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe \
                 downgrade.",
            );
        }
        if level > current && upgrade_type != UpgradeType::Upgrade {
            return invalid("Can't downgrade to a newer version.");
        }
        if name == KRAFT_VERSION {
            return update_kraft_version(current, level, upgrade_type);
        }
        if name == MetadataVersion::FEATURE_NAME {
            check_metadata_downgrade(current, level, upgrade_type)?;
        } else if Feature::find(name).is_none() && !self.image().features.finalized.contains_key(name) {
            // A feature that kavka does not know has passed the checks above only with level 0. That is
            // accepted if the feature is finalized, so that it can be switched off.
            return invalid(&format!("Feature {name} not found."));
        }
        if name == ELIGIBLE_LEADER_REPLICAS_VERSION && level > 0 {
            let metadata_version = match proposed.get(MetadataVersion::FEATURE_NAME) {
                Some(proposed_level) => MetadataVersion(*proposed_level),
                None => self.metadata_version(),
            };
            if !metadata_version.is_elr_supported() {
                return invalid(&format!(
                    "{name} could not be set to {level} because it depends on metadata.version level {}",
                    MetadataVersion::ELR_MINIMUM.level()
                ));
            }
        }
        Ok(vec![image_records::feature_level_record(name, level)])
    }

    /// Returns `None` if this controller, all brokers and all other controllers support the level.
    fn reason_not_supported(&self, name: &str, level: i16) -> Option<String> {
        let own_id = self.node_id();
        let own = SUPPORTED_FEATURES.iter().find(|(known, _)| *known == name);
        let own = own.map_or(DISABLED, |(_, range)| *range);
        if let Some(reason) = reason_out_of_range(&format!("Local controller {own_id}"), own, level) {
            return Some(reason);
        }
        let range_in =
            |features: &BTreeMap<String, VersionRange>| features.get(name).copied().unwrap_or(DISABLED);
        let cluster = &self.image().cluster;
        for broker in cluster.brokers.values() {
            let range = range_in(&broker.supported_features);
            if let Some(reason) = reason_out_of_range(&format!("Broker {}", broker.id), range, level) {
                return Some(reason);
            }
        }
        // At an older metadata.version no controller registers, so what the others support cannot be known.
        if !self.metadata_version().is_controller_registration_supported() {
            return None;
        }
        for controller in cluster.controllers.values().filter(|other| other.id != own_id) {
            let range = range_in(&controller.supported_features);
            if let Some(reason) = reason_out_of_range(&format!("Controller {}", controller.id), range, level)
            {
                return Some(reason);
            }
        }
        let mut voters = self
            .static_config()
            .controller_quorum_voters
            .iter()
            .map(|voter| voter.id);
        let missing = voters.find(|id| *id != own_id && !cluster.controllers.contains_key(id))?;
        Some(format!(
            "controller {missing} has not registered, and may not support this feature"
        ))
    }

    /// Eligible leader replicas need one `min.insync.replicas` for the whole cluster. Returns the records
    /// that set it as the cluster's default, if there is none, and remove it from single brokers.
    fn unify_min_insync_replicas(&self) -> Vec<VersionedRecord> {
        const KEY: &str = "min.insync.replicas";
        let configs = &self.image().configs;
        let whole_cluster = ConfigResource::broker_default();
        let mut records = Vec::new();
        if !configs
            .get(&whole_cluster)
            .is_some_and(|settings| settings.contains_key(KEY))
        {
            records.extend(self.store_own_minimum());
        }
        let of_brokers = configs.iter().filter(|(resource, settings)| {
            resource.resource_type == ConfigResourceType::Broker
                && !resource.name.is_empty()
                && settings.contains_key(KEY)
        });
        records.extend(of_brokers.map(|(resource, _)| notes::config_record(resource, KEY, None)));
        records
    }
}

fn success_response(api_version: i16, request: &UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let mut response = UpdateFeaturesResponse::default();
    response.error_message = None;
    if api_version < FIRST_VERSION_WITHOUT_RESULTS {
        // The message of a result without an error is the name of the error code NONE.
        let results = request.feature_updates.iter().map(|update| {
            UpdatableFeatureResult::default()
                .with_feature(update.feature.clone())
                .with_error_message(Some(StrBytes::from_static_str("NONE")))
        });
        response.results = results.collect();
    }
    response
}

fn refusal(message: &str) -> UpdateFeaturesResponse {
    let text =
        format!("The update failed for all features since the following feature had an error: {message}");
    let mut response = UpdateFeaturesResponse::default();
    response.error_code = ErrorCode::InvalidUpdateVersion.code();
    response.error_message = Some(StrBytes::from_string(text));
    response
}

fn reason_out_of_range(who: &str, range: VersionRange, level: i16) -> Option<String> {
    if range.min <= level && level <= range.max {
        None
    } else if range.max == 0 {
        Some(format!("{who} does not support this feature."))
    } else if range.min == range.max {
        Some(format!("{who} only supports versions {}", range.min))
    } else {
        Some(format!(
            "{who} only supports versions {}-{}",
            range.min, range.max
        ))
    }
}

fn check_metadata_downgrade(current: i16, level: i16, upgrade_type: UpgradeType) -> Result<(), String> {
    if level >= current || !MetadataVersion::has_changed_metadata_between(level, current) {
        return Ok(());
    }
    let reason = match upgrade_type {
        UpgradeType::UnsafeDowngrade => "Unsafe metadata downgrade is not supported in this version.",
        _ => "Refusing to perform the requested downgrade because it might delete metadata information.",
    };
    Err(format!(
        "Unsupported metadata.version downgrade from {current} to {level}. {reason}"
    ))
}

fn update_kraft_version(
    current: i16,
    level: i16,
    upgrade_type: UpgradeType,
) -> Result<Vec<VersionedRecord>, String> {
    if upgrade_type == UpgradeType::Upgrade {
        // Raft writes the level itself. As in Kafka, a NoOp record follows it, so that the response waits
        // until both are committed.
        return Ok(vec![(NoOpRecord::default().into(), NO_OP_RECORD_VERSION)]);
    }
    if level == current {
        return Ok(Vec::new());
    }
    Err(format!(
        "Invalid update version {level} for feature {KRAFT_VERSION}. Can't downgrade the version of this feature."
    ))
}

#[cfg(test)]
#[path = "features_test.rs"]
mod features_test;
