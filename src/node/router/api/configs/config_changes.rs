//! The path that AlterConfigs and IncrementalAlterConfigs share (Kafka's `ConfigAdminManager`).
//!
//! Each node changes its own loggers. A broker checks changes of its own configs and of the cluster's
//! defaults against its configuration, and forwards them with all other resources to the controller, which
//! stores them. An AlterConfigs request comes here as an incremental one whose operations are all SET.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::alter_configs;
use crate::pipeline::forwarding;
use crate::pipeline::repeats::duplicates;
use crate::{Broker, ListenerScope, RequestContext};
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_config::dynamic_config::{self, ListChange};
use kavka_controller::settings::configs::{
    AlterOperation, ConfigAlteration, RequestRoute, ResourceAlteration, ResourceChanges,
};
use kavka_controller::settings::protection::ProtectionCheck;
use kavka_protocol::messages::IncrementalAlterConfigsRequest;
use kavka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kavka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};
use kavka_security::sasl;

#[derive(Debug)]
pub(super) struct ConfigChanges {
    pub resources: Vec<AlterConfigsResource>,
    pub validate_only: bool,
    pub is_incremental: bool,
}

/// What this node has done with a resource in which it found no error.
enum LocalOutcome {
    /// The change is complete. Only changes of loggers end so.
    Done,
    /// The controller still has to check the change and store it.
    ToBeStored,
}

/// One result for each resource of a request, in its order.
type LocalResults = Vec<Result<LocalOutcome, ApiError>>;

fn resource_of(asked: &AlterConfigsResource) -> ConfigResource {
    ConfigResource::new(
        ConfigResourceType::from_id(asked.resource_type),
        &asked.resource_name,
    )
}

pub(super) fn resource_response(
    resource: &AlterConfigsResource,
    result: Result<(), ApiError>,
) -> AlterConfigsResourceResponse {
    let error = result.err();
    AlterConfigsResourceResponse::default()
        .with_error_code(error.as_ref().map_or(0, |error| error.code.code()))
        .with_error_message(error.and_then(|error| error.message).map(StrBytes::from_string))
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name.clone())
}

fn invalid_request(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message.into())
}

fn invalid_config(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, message.into())
}

/// Makes the changes and returns one response for each resource, in the order of the request.
pub(super) async fn alter(
    context: &RequestContext,
    asked: ConfigChanges,
) -> Result<Vec<AlterConfigsResourceResponse>, ApiError> {
    // First this node answers what it can. The rest goes to the controller, and then both are merged.
    let local_results = match context.scope() {
        ListenerScope::Broker => on_broker(context, &asked),
        ListenerScope::Controller => on_controller(context, &asked),
    };
    let mut rest = ConfigChanges {
        resources: Vec::new(),
        ..asked
    };
    for (resource, result) in asked.resources.iter().zip(&local_results) {
        if matches!(result, Ok(LocalOutcome::ToBeStored)) {
            rest.resources.push(resource.clone());
        }
    }
    let mut from_controller = Vec::new();
    if !rest.resources.is_empty() {
        from_controller = match context.scope() {
            ListenerScope::Broker => forward(context, rest).await?,
            ListenerScope::Controller => store(context, rest).await?,
        };
    }
    Ok(merge(&asked.resources, local_results, from_controller))
}

/// A resource that was to be stored, but has no response from the controller, gets UNKNOWN_SERVER_ERROR.
fn merge(
    resources: &[AlterConfigsResource],
    local_results: LocalResults,
    from_controller: Vec<AlterConfigsResourceResponse>,
) -> Vec<AlterConfigsResourceResponse> {
    // Apache Kafka's controller answers the resources in any order.
    let mut by_resource: HashMap<_, _> = from_controller
        .into_iter()
        .map(|response| ((response.resource_type, response.resource_name.clone()), response))
        .collect();
    let mut responses = Vec::with_capacity(resources.len());
    for (resource, result) in resources.iter().zip(local_results) {
        let response = match result {
            Err(error) => resource_response(resource, Err(error)),
            Ok(LocalOutcome::Done) => resource_response(resource, Ok(())),
            Ok(LocalOutcome::ToBeStored) => by_resource
                .remove(&(resource.resource_type, resource.resource_name.clone()))
                .unwrap_or_else(|| resource_response(resource, Err(ErrorCode::UnknownServerError.into()))),
        };
        responses.push(response);
    }
    responses
}

async fn forward(
    context: &RequestContext,
    changes: ConfigChanges,
) -> Result<Vec<AlterConfigsResourceResponse>, ApiError> {
    if !changes.is_incremental {
        return alter_configs::forward(context, changes).await;
    }
    let request = IncrementalAlterConfigsRequest::default()
        .with_resources(changes.resources)
        .with_validate_only(changes.validate_only);
    Ok(forwarding::forward(context, &request, context.api_version)
        .await?
        .responses)
}

async fn store(
    context: &RequestContext,
    changes: ConfigChanges,
) -> Result<Vec<AlterConfigsResourceResponse>, ApiError> {
    let alterations = changes
        .resources
        .iter()
        .map(|resource| alteration(resource, changes.is_incremental));
    let Some(alterations) = alterations.collect::<Option<Vec<_>>>() else {
        // As in Kafka, one unknown operation makes all resources fail. `merge` gives each resource without a
        // response UNKNOWN_SERVER_ERROR.
        return Ok(Vec::new());
    };
    let asker = context.for_controller_untimed();
    let route = match context.is_forwarded {
        true => RequestRoute::Forwarded,
        false => RequestRoute::Direct,
    };
    let results = context
        .controller()?
        .alter_configs(route, &asker, alterations, changes.validate_only)
        .await?;
    context.broker.wait_until_published().await;
    let results = changes.resources.iter().zip(results);
    Ok(results
        .map(|(resource, result)| resource_response(resource, result))
        .collect())
}

/// Returns `None` if the resource has an unknown operation.
fn alteration(asked: &AlterConfigsResource, is_incremental: bool) -> Option<ResourceAlteration> {
    let text = |value: &Option<StrBytes>| value.as_ref().map(ToString::to_string);
    let changes = match is_incremental {
        true => {
            let changes = asked.configs.iter().map(|config| {
                Some(ConfigAlteration {
                    name: config.name.to_string(),
                    operation: AlterOperation::from_id(config.config_operation)?,
                    value: text(&config.value),
                    tagged_fields: config.unknown_tagged_fields.clone(),
                })
            });
            ResourceChanges::Incremental(changes.collect::<Option<_>>()?)
        }
        false => {
            let settings = asked.configs.iter();
            ResourceChanges::Complete(
                settings
                    .map(|config| (config.name.to_string(), text(&config.value)))
                    .collect(),
            )
        }
    };
    Some(ResourceAlteration {
        resource: resource_of(asked),
        changes,
    })
}

fn on_controller(context: &RequestContext, asked: &ConfigChanges) -> LocalResults {
    let mut seen = HashSet::new();
    let mut results = Vec::with_capacity(asked.resources.len());
    for resource in &asked.resources {
        let is_repeat = !seen.insert((resource.resource_type, &resource.resource_name));
        results.push(resource_on_controller(context, asked, resource, is_repeat));
    }
    results
}

/// Makes a change of loggers at once, and only checks any other change.
fn resource_on_controller(
    context: &RequestContext,
    asked: &ConfigChanges,
    resource: &AlterConfigsResource,
    is_repeat: bool,
) -> Result<LocalOutcome, ApiError> {
    let (type_id, name) = (resource.resource_type, &resource.resource_name);
    let resource_type = ConfigResourceType::from_id(type_id);
    if resource_type == ConfigResourceType::BrokerLogger && asked.is_incremental {
        // On a controller, Kafka asks for another permission than on a broker.
        context.authorize_configs(AclOperation::ClusterAction, type_id, name)?;
        alter_loggers(&context.broker, resource, asked.validate_only)?;
        return Ok(LocalOutcome::Done);
    }
    if resource_type == ConfigResourceType::Unknown {
        let message = format!("Unknown resource type {type_id}.");
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
    }
    if is_repeat {
        return Err(invalid_request("Duplicate resource."));
    }
    // Loggers can be changed only by IncrementalAlterConfigs.
    if resource_type == ConfigResourceType::BrokerLogger {
        return Err(invalid_request("Unexpected resource type BROKER_LOGGER."));
    }
    context.authorize_configs(AclOperation::AlterConfigs, type_id, name)?;
    Ok(LocalOutcome::ToBeStored)
}

fn on_broker(context: &RequestContext, asked: &ConfigChanges) -> LocalResults {
    let keys = asked
        .resources
        .iter()
        .map(|resource| (resource.resource_type, &resource.resource_name));
    let repeated = duplicates(keys);
    let mut results = Vec::with_capacity(asked.resources.len());
    for resource in &asked.resources {
        if repeated.contains(&(resource.resource_type, &resource.resource_name)) {
            results.push(Err(invalid_request("Each resource must appear at most once.")));
        } else {
            results.push(resource_on_broker(context, asked, resource));
        }
    }
    refuse_harm_to_protected(context, asked, &mut results);
    results
}

/// The controller checks this too, but only a broker knows the defaults in its own file.
fn refuse_harm_to_protected(context: &RequestContext, asked: &ConfigChanges, results: &mut LocalResults) {
    let image = context.broker.metadata.image();
    let mut protection = ProtectionCheck::new(&context.broker.config, &image, context.is_forwarded);
    for (resource, result) in asked.resources.iter().zip(results) {
        if matches!(result, Ok(LocalOutcome::ToBeStored))
            && let Some(alteration) = alteration(resource, asked.is_incremental)
            && let Err(refusal) = protection.admit(&alteration)
        {
            // The refusal quotes configs, so a denial comes first.
            let (type_id, name) = (resource.resource_type, &resource.resource_name);
            *result = context
                .authorize_configs(AclOperation::AlterConfigs, type_id, name)
                .and(Err(refusal));
        }
    }
}

/// Makes a change of loggers at once, and only checks any other change.
fn resource_on_broker(
    context: &RequestContext,
    asked: &ConfigChanges,
    resource: &AlterConfigsResource,
) -> Result<LocalOutcome, ApiError> {
    check_configs(resource)?;
    let broker = &context.broker;
    match ConfigResourceType::from_id(resource.resource_type) {
        ConfigResourceType::BrokerLogger if asked.is_incremental => {
            context.authorize(AclOperation::AlterConfigs, ResourceType::Cluster, CLUSTER_NAME)?;
            alter_loggers(broker, resource, asked.validate_only)?;
            Ok(LocalOutcome::Done)
        }
        ConfigResourceType::Broker => {
            context.authorize(AclOperation::AlterConfigs, ResourceType::Cluster, CLUSTER_NAME)?;
            // An empty name stands for the defaults of all brokers.
            if !resource.resource_name.is_empty() {
                check_own_id(broker, &resource.resource_name)?;
            }
            check_node_change(broker, asked.is_incremental, resource)?;
            Ok(LocalOutcome::ToBeStored)
        }
        // The controller authorizes these.
        ConfigResourceType::Topic | ConfigResourceType::ClientMetrics | ConfigResourceType::Group => {
            Ok(LocalOutcome::ToBeStored)
        }
        ConfigResourceType::BrokerLogger | ConfigResourceType::Unknown => Err(invalid_request(format!(
            "Unknown resource type {}",
            resource.resource_type
        ))),
    }
}

fn check_configs(resource: &AlterConfigsResource) -> Result<(), ApiError> {
    let names: HashSet<&StrBytes> = resource.configs.iter().map(|config| &config.name).collect();
    if names.len() < resource.configs.len() {
        return Err(invalid_request("Error due to duplicate config keys"));
    }
    let needs_value = |config: &&AlterableConfig| {
        AlterOperation::from_id(config.config_operation) != Some(AlterOperation::Delete)
    };
    let nulls: Vec<&str> = resource
        .configs
        .iter()
        .filter(needs_value)
        .filter(|config| config.value.is_none())
        .map(|config| &*config.name)
        .collect();
    match nulls.is_empty() {
        true => Ok(()),
        false => Err(invalid_request(format!(
            "Null value not supported for : {}",
            nulls.join(", ")
        ))),
    }
}

fn check_own_id(broker: &Broker, name: &str) -> Result<(), ApiError> {
    let id: i32 = name
        .parse()
        .map_err(|_| invalid_request(format!("Node id must be an integer, but it is: {name}")))?;
    match id == broker.node_id {
        true => Ok(()),
        false => Err(invalid_request(format!(
            "Unexpected broker id, expected {}, but received {name}",
            broker.node_id
        ))),
    }
}

/// Checks that this broker's configuration would be valid after the change.
fn check_node_change(
    broker: &Broker,
    is_incremental: bool,
    asked: &AlterConfigsResource,
) -> Result<(), ApiError> {
    let for_one_broker = !asked.resource_name.is_empty();
    // An incremental request changes the stored configs, whereas AlterConfigs replaces them all.
    let mut proposed = BTreeMap::new();
    if is_incremental && let Some(stored) = broker.metadata.image().configs.get(&resource_of(asked)) {
        proposed = dynamic_config::usable(stored, for_one_broker);
    }
    for config in &asked.configs {
        apply_operation(&mut proposed, config)?;
    }
    let current = broker.current_config.load();
    dynamic_config::validate_change(&current, &proposed, for_one_broker)
        .and_then(|changed| {
            broker.tls.validate(&changed)?;
            let set_keys: Vec<&str> = asked.configs.iter().map(|config| &*config.name).collect();
            sasl::validate_request(&current, &changed, &set_keys)
        })
        .map_err(|error| invalid_request(dynamic_config::message_of(&error)))
}

fn apply_operation(configs: &mut BTreeMap<String, String>, config: &AlterableConfig) -> Result<(), ApiError> {
    let name = config.name.to_string();
    let value = config.value.as_deref().unwrap_or_default();
    let Some(operation) = AlterOperation::from_id(config.config_operation) else {
        let id = config.config_operation;
        return Err(invalid_request(format!("Unknown operations type {id}")));
    };
    let changed_list = |change: ListChange| {
        dynamic_config::changed_list(configs.get(&name), &name, change, value)
            .map_err(|error| invalid_config(error.to_string()))
    };
    let new_value = match operation {
        AlterOperation::Set => value.to_owned(),
        AlterOperation::Append => changed_list(ListChange::Append)?,
        AlterOperation::Subtract => changed_list(ListChange::Subtract)?,
        AlterOperation::Delete => {
            configs.remove(&name);
            return Ok(());
        }
    };
    configs.insert(name, new_value);
    Ok(())
}

/// Changes the log levels of this node. They are not stored, so a restart resets them.
fn alter_loggers(broker: &Broker, asked: &AlterConfigsResource, validate_only: bool) -> Result<(), ApiError> {
    let name = &*asked.resource_name;
    let id: i32 = name
        .parse()
        .map_err(|_| invalid_request(format!("Node id must be an integer, but it is: {name}")))?;
    if id != broker.node_id {
        return Err(invalid_request(format!(
            "Unexpected node id. Expected {}, but received {id}",
            broker.node_id
        )));
    }
    let mut changes = Vec::with_capacity(asked.configs.len());
    for config in &asked.configs {
        changes.push((&*config.name, logger_change(config)?));
    }
    if !validate_only {
        kavka_telemetry::change(&changes);
    }
    Ok(())
}

/// Returns the requested level, or `None` if the logger is to follow the root logger.
fn logger_change(asked: &AlterableConfig) -> Result<Option<&str>, ApiError> {
    let name = &*asked.name;
    match AlterOperation::from_id(asked.config_operation) {
        Some(AlterOperation::Set) => {
            check_logger_exists(name)?;
            let level = asked.value.as_deref().unwrap_or_default();
            match kavka_telemetry::LEVELS.contains(&level) {
                true => Ok(Some(level)),
                false => Err(invalid_config(format!(
                    "Cannot set the log level of {name} to {level} as it is not a supported log level. Valid log levels are \
                     {}",
                    kavka_telemetry::LEVELS.join(", ")
                ))),
            }
        }
        Some(AlterOperation::Delete) => {
            check_logger_exists(name)?;
            match name == kavka_telemetry::ROOT {
                true => Err(invalid_request(
                    "Removing the log level of the root logger is not allowed",
                )),
                false => Ok(None),
            }
        }
        Some(operation) => Err(invalid_request(format!(
            "{} operation is not allowed for the BROKER_LOGGER resource",
            operation.name()
        ))),
        None => Err(invalid_request(format!(
            "Unknown operation type {} is not allowed for the BROKER_LOGGER resource",
            asked.config_operation
        ))),
    }
}

fn check_logger_exists(name: &str) -> Result<(), ApiError> {
    if kavka_telemetry::is_logger(name) {
        return Ok(());
    }
    let loggers = kavka_telemetry::levels().all();
    let known = Vec::from_iter(loggers.iter().map(|(logger, _)| logger.as_str()));
    let nearest = kavka_telemetry::nearest_logger(name, &known);
    Err(invalid_config(format!(
        "Logger {name} does not exist! The nearest one is {nearest}."
    )))
}
