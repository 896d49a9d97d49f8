//! AlterConfigs and IncrementalAlterConfigs for topics, nodes, groups and client metrics subscriptions.
//!
//! Pure. Each resource succeeds or fails on its own, and the changes of one request form one batch. A
//! broker that forwards a request has already checked the changes of its own configs (see `RequestRoute`).
//! In a pair such as `(record, 0)`, the number is the record's version.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;

use super::protection::ProtectionCheck;
use super::topic_rules::RuleCheck;
use crate::state::{ControllerResult, ControllerState, check_batch_size};
use crate::topic_admin::default_minimum::is_automatic;
use kavka_concepts::activity::changes::is_config_of_moves;
use kavka_concepts::maintenance::MAINTENANCE_BROKERS;
use kavka_concepts::move_condition::{self, value_is};
use kavka_concepts::self_healing::{JOURNAL, SELF_HEALING, revision_of};
use kavka_concepts::{ConfigResource, ConfigResourceType, topic_name};
use kavka_config::client_metrics_config::{ClientMetricsError, validate_client_metrics_config};
use kavka_config::group_config::validate_group_config;
use kavka_config::topic_guards::check_spelling;
use kavka_config::topic_guards::protected_topics::PROTECTED_TOPICS;
use kavka_config::topic_guards::schema_checks::{CHECK_PREFIX, check_list_key};
use kavka_config::topic_guards::topic_rules::{RULE_PREFIX, check_rule};
use kavka_config::value::split_at_commas;
use kavka_config::{ConfigDefinition, ConfigError, ConfigType};
use kavka_config::{ConfigKey, validate_topic_config};
use kavka_metadata::TopicImage;
use kavka_metadata::notes::MIN_INSYNC_REPLICAS;
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::{ClearElrRecord, ConfigRecord, MetadataRecord};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
/// The length is counted in UTF-16 units, as in Java.
const VALUE_LENGTH_MAX: usize = 32_767;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlterOperation {
    Set,
    Delete,
    Append,
    Subtract,
}

impl AlterOperation {
    pub fn from_id(id: i8) -> Option<Self> {
        Some(match id {
            0 => Self::Set,
            1 => Self::Delete,
            2 => Self::Append,
            3 => Self::Subtract,
            _ => return None,
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Set => "SET",
            Self::Delete => "DELETE",
            Self::Append => "APPEND",
            Self::Subtract => "SUBTRACT",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigAlteration {
    pub name: String,
    pub operation: AlterOperation,
    pub value: Option<String>,
    /// These may hold a condition.
    pub tagged_fields: BTreeMap<i32, Bytes>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceAlteration {
    pub resource: ConfigResource,
    pub changes: ResourceChanges,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResourceChanges {
    /// Only the named keys change.
    Incremental(Vec<ConfigAlteration>),
    /// These settings replace all that the resource has.
    Complete(BTreeMap<String, Option<String>>),
}

/// How a request has reached the controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestRoute {
    /// A broker has checked the changes of its own configs.
    Forwarded,
    /// No broker has checked the request.
    Direct,
}

struct Change {
    name: String,
    /// `None` deletes the key.
    value: Option<String>,
}

impl ControllerState {
    /// The results are in the order of `alterations`.
    pub(crate) fn alter_configs(
        &self,
        route: RequestRoute,
        alterations: &[ResourceAlteration],
        validate_only: bool,
    ) -> Result<ControllerResult<Vec<Result<(), ApiError>>>, ApiError> {
        self.refuse_outdated(alterations)?;
        let (mut records, mut topic_notes) = (Vec::new(), Vec::new());
        let mut answers = Vec::with_capacity(alterations.len());
        let is_forwarded = route == RequestRoute::Forwarded;
        let mut protection = ProtectionCheck::new(self.static_config(), self.image(), is_forwarded);
        let mut rules = RuleCheck::new(self.static_config(), self.image());
        for alteration in alterations {
            let changes = self.alter_resource(route, alteration).and_then(|changes| {
                rules.admit(alteration, || protection.admit(alteration))?;
                Ok(changes)
            });
            match changes {
                Ok(changes) => {
                    for change in changes {
                        if change.name == MIN_INSYNC_REPLICAS
                            && let Some(topic) = self.topic_of(&alteration.resource)
                        {
                            let [config, note] = self.change_own_minimum(topic, change.value.as_deref());
                            records.extend(config);
                            topic_notes.extend(note);
                            continue;
                        }
                        if change.name == MIN_INSYNC_REPLICAS && self.chooses_for_cluster(alteration, &change)
                        {
                            records.extend(self.note_choice(change.value.as_deref()));
                        }
                        if change.name == MAINTENANCE_BROKERS
                            && alteration.resource == ConfigResource::broker_default()
                        {
                            records
                                .extend(self.note_maintenance(change.value.as_deref().unwrap_or_default()));
                        }
                        records.push((config_record(&alteration.resource, change).into(), 0));
                    }
                    answers.push(Ok(()));
                }
                Err(error) => answers.push(Err(error)),
            }
        }
        records.extend(self.clear_elr(&records));
        // A ClearElr record also makes a leaderless partition forget its last leader. The election still
        // needs to know that leader, so further records set the last leader again.
        records.extend(self.restore_last_leaders(&records));
        // Kafka does not write the notes, so they must not make a request too large.
        check_batch_size(&records)?;
        records.append(&mut topic_notes);
        let outcome = ControllerResult::atomic(records, answers);
        Ok(match validate_only {
            true => outcome.without_records(),
            false => outcome,
        })
    }

    fn topic_of(&self, resource: &ConfigResource) -> Option<&TopicImage> {
        let topic = self.image().topics.by_name(&resource.name)?;
        (resource.resource_type == ConfigResourceType::Topic).then_some(topic)
    }

    /// A client that replaces all defaults of the cluster must repeat the stored minimum, which is no choice.
    fn chooses_for_cluster(&self, alteration: &ResourceAlteration, change: &Change) -> bool {
        alteration.resource == ConfigResource::broker_default()
            && (matches!(alteration.changes, ResourceChanges::Incremental(_))
                || self.settings_of(&alteration.resource).get(&change.name) != change.value.as_ref())
    }

    pub(crate) fn healing_revision(&self) -> u64 {
        let stored = self.image().configs.get(&ConfigResource::broker_default());
        revision_of(stored.and_then(|it| it.get(JOURNAL)).map(String::as_str))
    }

    /// Self-healing writes the next revision of its journal with each change of configs, and names the values
    /// that it has read. So the whole request fails if it was delayed, if it comes from a broker that another
    /// has replaced as the healer, or if it would undo what a person has just set.
    fn refuse_outdated(&self, alterations: &[ResourceAlteration]) -> Result<(), ApiError> {
        for ResourceAlteration { resource, changes } in alterations {
            let ResourceChanges::Incremental(changes) = changes else {
                continue;
            };
            // With a condition on any other config, a client could guess at a password.
            let of_moves = changes.iter().filter(|it| is_config_of_moves(&it.name));
            for ConfigAlteration {
                name,
                value,
                tagged_fields,
                ..
            } in of_moves
            {
                let present = self.image().configs.get(resource).and_then(|it| it.get(name));
                let skips_revision = name == JOURNAL
                    && value.as_deref().is_some_and(|it| !it.is_empty())
                    && revision_of(value.as_deref()).checked_sub(1) != Some(self.healing_revision());
                let holds = move_condition::holds(tagged_fields, || value_is(present.map(String::as_str)));
                // A broker forwards a request again if the response was lost.
                if (skips_revision || !holds) && present != value.as_ref() {
                    let message = format!("{name} has changed since it was read.");
                    return Err(ApiError::new(ErrorCode::InvalidUpdateVersion, message));
                }
            }
        }
        Ok(())
    }

    fn settings_of(&self, resource: &ConfigResource) -> BTreeMap<String, String> {
        let settings = self.image().configs.get(resource);
        settings.map(|settings| (**settings).clone()).unwrap_or_default()
    }

    /// Returns the checked changes that must be written for one resource.
    fn alter_resource(
        &self,
        route: RequestRoute,
        alteration: &ResourceAlteration,
    ) -> Result<Vec<Change>, ApiError> {
        let resource = &alteration.resource;
        let mut existing = self.settings_of(resource);
        if self
            .topic_of(resource)
            .is_some_and(|topic| is_automatic(self.image(), topic))
        {
            existing.remove(MIN_INSYNC_REPLICAS);
        }
        let mut changes = changes_of(&existing, alteration)?;
        self.check_changes(route, resource, &existing, &changes)?;
        if *resource == ConfigResource::broker_default() {
            for change in changes.iter_mut().filter(|it| it.name == MAINTENANCE_BROKERS) {
                change.value = self.checked_maintenance_list(change.value.as_deref().unwrap_or_default())?;
            }
        }
        Ok(changes)
    }

    fn check_changes(
        &self,
        route: RequestRoute,
        resource: &ConfigResource,
        existing: &BTreeMap<String, String>,
        changes: &[Change],
    ) -> Result<(), ApiError> {
        let mut altered = existing.clone();
        for change in changes {
            self.check_node_key(resource, change)?;
            if route == RequestRoute::Direct && resource.resource_type == ConfigResourceType::Broker {
                refuse_new_cordons(existing, change)?;
            }
            match &change.value {
                None => {
                    altered.remove(&change.name);
                }
                Some(value) if value.encode_utf16().count() > VALUE_LENGTH_MAX => {
                    return Err(invalid_config(
                        "The configuration value cannot be added because it exceeds the maximum value size of 32767 bytes.",
                    ));
                }
                Some(value) => {
                    altered.insert(change.name.clone(), value.clone());
                }
            }
        }
        self.check_resource(resource, existing, &altered)
    }

    /// Refuses changes of a node's configs that the finalized features do not allow.
    fn check_node_key(&self, resource: &ConfigResource, change: &Change) -> Result<(), ApiError> {
        if resource.resource_type != ConfigResourceType::Broker {
            return Ok(());
        }
        let is_for_cluster = change.name.starts_with(SELF_HEALING) || change.name == MAINTENANCE_BROKERS;
        if is_for_cluster && !resource.name.is_empty() && change.value.is_some() {
            return Err(only_for_cluster(&change.name));
        }
        if change.name == MIN_INSYNC_REPLICAS && self.image().features.is_elr_enabled() {
            let is_single_broker = !resource.name.is_empty();
            if is_single_broker {
                return Err(invalid_config(
                    "Broker-level min.insync.replicas cannot be altered while ELR is enabled.",
                ));
            }
            if change.value.is_none() {
                return Err(invalid_config(
                    "Cluster-level min.insync.replicas cannot be removed while ELR is enabled.",
                ));
            }
        }
        if change.name == CORDONED_LOG_DIRS && !self.metadata_version().is_cordoned_log_dirs_supported() {
            return Err(invalid_config(
                "The cordoned.log.dirs configuration value cannot be set because it requires metadata.version >= 4.3-IV0",
            ));
        }
        Ok(())
    }

    fn check_resource(
        &self,
        resource: &ConfigResource,
        existing: &BTreeMap<String, String>,
        altered: &BTreeMap<String, String>,
    ) -> Result<(), ApiError> {
        let name = &*resource.name;
        let config = self.effective_config();
        let invalid = |error: ConfigError| invalid_config(error.to_string());
        match resource.resource_type {
            ConfigResourceType::Topic => {
                if name.is_empty() {
                    return Err(invalid_request("Default topic resources are not allowed."));
                }
                topic_name::validate(name)
                    .map_err(|message| ApiError::new(ErrorCode::InvalidTopicException, message))?;
                validate_topic_config(config, existing, altered).map_err(invalid)?;
                if self.image().topics.by_name(name).is_none() {
                    return Err(ApiError::new(
                        ErrorCode::UnknownTopicOrPartition,
                        format!("The topic '{name}' does not exist."),
                    ));
                }
                // The internal topic of tiered storage must not lose records that other topics need.
                self.check_configs_keep_metadata(name, existing, altered)
            }
            ConfigResourceType::Broker => {
                self.check_node(name)?;
                check_new_safeguards(name, existing, altered)
            }
            ConfigResourceType::ClientMetrics => {
                validate_client_metrics_config(name, altered).map_err(|error| match error {
                    ClientMetricsError::InvalidRequest(message) => invalid_request(message),
                    ClientMetricsError::InvalidConfig(error) => invalid(error),
                })
            }
            ConfigResourceType::Group if name.is_empty() => {
                Err(invalid_request("Default group resources are not allowed."))
            }
            ConfigResourceType::Group => validate_group_config(config, altered).map_err(invalid),
            ConfigResourceType::BrokerLogger => Err(invalid_request("Unknown resource type BROKER_LOGGER")),
            ConfigResourceType::Unknown => Err(invalid_request("Unknown resource type UNKNOWN")),
        }
    }

    /// The name must be the id of a known node, or empty for the defaults of the cluster.
    fn check_node(&self, name: &str) -> Result<(), ApiError> {
        if name.is_empty() {
            return Ok(());
        }
        let id: i32 = name
            .parse()
            .map_err(|_| invalid_request("Unable to parse broker name as a base 10 number."))?;
        if id < 0 {
            return Err(invalid_request("Invalid negative broker ID."));
        }
        let cluster = &self.image().cluster;
        let mut voters = self.static_config().controller_quorum_voters.iter();
        let is_known = cluster.brokers.contains_key(&id)
            || cluster.controllers.contains_key(&id)
            || voters.any(|voter| voter.id == id);
        match is_known {
            true => Ok(()),
            false => Err(ApiError::new(
                ErrorCode::BrokerIdNotRegistered,
                format!("No node with id {id} found."),
            )),
        }
    }

    /// Returns a ClearElr record for each change of `min.insync.replicas` in `records`, because such a change
    /// invalidates the eligible leader replicas (KIP-966).
    pub(crate) fn clear_elr(&self, records: &[VersionedRecord]) -> Vec<VersionedRecord> {
        if !self.image().features.is_elr_enabled() {
            return Vec::new();
        }
        let clear = |(record, _): &VersionedRecord| match record {
            MetadataRecord::Config(record) if *record.name == *MIN_INSYNC_REPLICAS => {
                let is_topic = record.resource_type == ConfigResourceType::Topic.id();
                // An empty name clears the ELRs of all topics.
                let topic_name = match is_topic {
                    true => record.resource_name.clone(),
                    false => StrBytes::new(),
                };
                let clear = ClearElrRecord {
                    topic_name,
                    ..ClearElrRecord::default()
                };
                Some((clear.into(), 0))
            }
            _ => None,
        };
        records.iter().filter_map(clear).collect()
    }
}

/// Only a broker knows its directories, so a request that bypasses it may not cordon any. It may still lift
/// cordons, for example those of a broker that does not run.
fn refuse_new_cordons(existing: &BTreeMap<String, String>, change: &Change) -> Result<(), ApiError> {
    let asked = change.value.as_deref().unwrap_or_default();
    if change.name != CORDONED_LOG_DIRS || asked.trim().is_empty() {
        return Ok(());
    }
    let stored = existing.get(CORDONED_LOG_DIRS);
    let cordoned: HashSet<&str> = stored
        .iter()
        .flat_map(|text| text.split(','))
        .map(str::trim)
        .collect();
    match asked.split(',').all(|dir| cordoned.contains(dir.trim())) {
        true => Ok(()),
        false => Err(invalid_config(
            "When updating cordoned.log.dirs via controllers,  the new value must be a subset of the current configuration value.",
        )),
    }
}

/// A value that Apache Kafka has stored unchecked must not block other changes.
fn check_new_safeguards(
    node: &str,
    existing: &BTreeMap<String, String>,
    altered: &BTreeMap<String, String>,
) -> Result<(), ApiError> {
    for (key, text) in altered
        .iter()
        .filter(|(key, text)| existing.get(*key) != Some(text))
    {
        let checked = match key.as_str() {
            PROTECTED_TOPICS => Ok(()),
            _ if key.starts_with(CHECK_PREFIX) => check_list_key(key),
            _ if key.starts_with(RULE_PREFIX) => check_rule(key, text),
            _ => continue,
        };
        if !node.is_empty() {
            return Err(only_for_cluster(key));
        }
        let stored = existing.get(key).map_or("", String::as_str);
        let checked = checked.and_then(|()| check_spelling(key, text, stored));
        checked.map_err(|error| invalid_config(error.to_string()))?;
    }
    Ok(())
}

fn changes_of(
    existing: &BTreeMap<String, String>,
    alteration: &ResourceAlteration,
) -> Result<Vec<Change>, ApiError> {
    let resource = &alteration.resource;
    // A node's configs are written even if unchanged, so that it reloads the files that they name.
    let must_be_written = |change: &Change| {
        existing.get(&change.name) != change.value.as_ref()
            || resource.resource_type == ConfigResourceType::Broker
    };
    let mut changes = Vec::new();
    match &alteration.changes {
        ResourceChanges::Incremental(operations) => {
            for asked in operations {
                changes.push(Change {
                    name: asked.name.clone(),
                    value: altered_value(resource.resource_type, existing.get(&asked.name), asked)?,
                });
            }
            changes.retain(must_be_written);
        }
        ResourceChanges::Complete(asked) => {
            for (name, value) in asked {
                let (name, value) = (name.clone(), value.clone());
                changes.push(Change { name, value });
            }
            changes.retain(must_be_written);
            // The keys that the request leaves out are deleted.
            for name in existing.keys().filter(|name| !asked.contains_key(*name)) {
                let (name, value) = (name.clone(), None);
                changes.push(Change { name, value });
            }
        }
    }
    Ok(changes)
}

/// What would become of a resource's `configs`, whether or not that is valid.
pub(super) fn configs_after(
    mut configs: BTreeMap<String, String>,
    alteration: &ResourceAlteration,
) -> Result<BTreeMap<String, String>, ApiError> {
    for Change { name, value } in changes_of(&configs, alteration)? {
        match value {
            Some(value) => configs.insert(name, value),
            None => configs.remove(&name),
        };
    }
    Ok(configs)
}

fn invalid_config(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, message.into())
}

fn only_for_cluster(key: &str) -> ApiError {
    invalid_config(format!(
        "{key} can be set only for the whole cluster, with --entity-default."
    ))
}

fn invalid_request(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message.into())
}

fn config_record(resource: &ConfigResource, change: Change) -> ConfigRecord {
    ConfigRecord {
        resource_type: resource.resource_type.id(),
        resource_name: StrBytes::from_string(resource.name.to_string()),
        name: StrBytes::from_string(change.name),
        value: change.value.map(StrBytes::from_string),
        ..ConfigRecord::default()
    }
}

/// Kafka allows list operations only on the keys of topics and nodes.
fn list_key(resource_type: ConfigResourceType, name: &str) -> Option<&'static ConfigKey> {
    let definition = match resource_type {
        ConfigResourceType::Topic => ConfigDefinition::topic(),
        ConfigResourceType::Broker => ConfigDefinition::broker(),
        ConfigResourceType::BrokerLogger
        | ConfigResourceType::ClientMetrics
        | ConfigResourceType::Group
        | ConfigResourceType::Unknown => return None,
    };
    let key = definition.get(name)?;
    (key.config_type == ConfigType::List).then_some(key)
}

/// The key's value after the operation.
fn altered_value(
    resource_type: ConfigResourceType,
    current: Option<&String>,
    asked: &ConfigAlteration,
) -> Result<Option<String>, ApiError> {
    let is_append = match asked.operation {
        AlterOperation::Set => return Ok(asked.value.clone()),
        AlterOperation::Delete => return Ok(None),
        AlterOperation::Append => true,
        AlterOperation::Subtract => false,
    };
    let Some(key) = list_key(resource_type, &asked.name) else {
        return Err(invalid_config(format!(
            "Can't {} to key {} because its type is not LIST.",
            asked.operation.name(),
            asked.name
        )));
    };
    let current = current.map(String::as_str).or(key.default).unwrap_or_default();
    let mut entries: Vec<&str> = current.split(',').filter(|entry| !entry.is_empty()).collect();
    let asked = split_at_commas(asked.value.as_deref().unwrap_or_default()).collect();
    if is_append {
        append_missing(&mut entries, asked);
    } else {
        subtract(&mut entries, asked);
    }
    Ok(Some(entries.join(",")))
}

fn append_missing<'a>(entries: &mut Vec<&'a str>, asked: Vec<&'a str>) {
    let mut known: HashSet<&str> = entries.iter().copied().collect();
    for entry in asked {
        let is_new = known.insert(entry);
        if is_new {
            entries.push(entry);
        }
    }
}

/// Each of `asked` removes only one occurrence, the first: `a,b,a` minus `a` is `b,a`.
fn subtract<'a>(entries: &mut Vec<&'a str>, asked: Vec<&'a str>) {
    let mut to_remove: HashMap<&str, usize> = HashMap::new();
    for entry in asked {
        *to_remove.entry(entry).or_default() += 1;
    }
    for entry in std::mem::take(entries) {
        match to_remove.get_mut(entry) {
            Some(left) if *left > 0 => *left -= 1,
            _ => entries.push(entry),
        }
    }
}

#[cfg(test)]
#[path = "configs_test.rs"]
mod configs_test;
