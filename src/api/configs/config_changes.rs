//! The path that AlterConfigs and IncrementalAlterConfigs share (Kafka's `ConfigAdminManager`).
//!
//! Each node changes its own loggers. A broker checks changes of its own configs and of the cluster's
//! defaults against its configuration, and forwards them with all other resources to the controller, which
//! stores them. An AlterConfigs request comes here as an incremental one whose operations are all SET.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::alter_configs;
use crate::api::pipeline::forwarding;
use crate::api::{ApiError, Broker, ListenerScope, RequestContext};
use crate::config::dynamic_config::{self, ListChange};
use crate::controller::settings::configs::{
    AlterOperation, ConfigAlteration, RequestRoute, ResourceAlteration, ResourceChanges,
};
use crate::metadata::{ConfigResource, ConfigResourceType};
use crate::protocol::messages::IncrementalAlterConfigsRequest;
use crate::protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use crate::protocol::{ErrorCode, StrBytes};
use crate::security::acl::{AclOperation, CLUSTER_NAME, ResourceType};
use crate::security::sasl;
use crate::telemetry;

#[derive(Debug)]
pub(super) struct ConfigChanges {
    pub resources: Vec<AlterConfigsResource>,
    pub validate_only: bool,
    pub is_incremental: bool,
}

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
    let processed = match context.scope() {
        ListenerScope::Broker => on_broker(context, &asked),
        ListenerScope::Controller => on_controller(context, &asked),
    };
    let unanswered = asked
        .resources
        .iter()
        .zip(&processed)
        .filter(|(_, result)| result.is_none());
    let rest = ConfigChanges {
        resources: unanswered.map(|(resource, _)| resource.clone()).collect(),
        ..asked
    };
    let stored = match context.scope() {
        _ if rest.resources.is_empty() => Vec::new(),
        ListenerScope::Broker => forward(context, rest).await?,
        ListenerScope::Controller => store(context, rest).await?,
    };
    // Apache Kafka's controller answers the resources in any order.
    let mut stored: HashMap<_, _> = stored
        .into_iter()
        .map(|response| ((response.resource_type, response.resource_name.clone()), response))
        .collect();
    let responses = asked
        .resources
        .iter()
        .zip(processed)
        .map(|(resource, result)| match result {
            Some(result) => resource_response(resource, result),
            None => stored
                .remove(&(resource.resource_type, resource.resource_name.clone()))
                .unwrap_or_else(|| resource_response(resource, Err(ErrorCode::UnknownServerError.into()))),
        });
    Ok(responses.collect())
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
        // As in Kafka, one unknown operation makes all resources fail. `alter` gives each resource without a
        // response UNKNOWN_SERVER_ERROR.
        return Ok(Vec::new());
    };
    // The timeout of 0 has no effect, because the deadline is removed.
    let asker = context.for_controller(0).without_deadline();
    let route = match context.is_forwarded {
        true => RequestRoute::Forwarded,
        false => RequestRoute::Direct,
    };
    let results = context
        .controller()?
        .alter_configs_by(route, &asker, alterations, changes.validate_only)
        .await?;
    context.broker.wait_until_published().await;
    let results = changes.resources.iter().zip(results);
    Ok(results
        .map(|(resource, result)| resource_response(resource, result))
        .collect())
}

fn alteration(asked: &AlterConfigsResource, is_incremental: bool) -> Option<ResourceAlteration> {
    let text = |value: &Option<StrBytes>| value.as_ref().map(ToString::to_string);
    let changes = match is_incremental {
        true => {
            let changes = asked.configs.iter().map(|config| {
                Some(ConfigAlteration {
                    name: config.name.to_string(),
                    operation: AlterOperation::from_id(config.config_operation)?,
                    value: text(&config.value),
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

/// For each resource of a request: its result, or `None` if it is still to be forwarded or stored.
type Processed = Vec<Option<Result<(), ApiError>>>;

fn on_controller(context: &RequestContext, asked: &ConfigChanges) -> Processed {
    let mut seen = HashSet::new();
    let unsupported = |resource: &AlterConfigsResource| {
        let message = format!("Unknown resource type {}.", resource.resource_type);
        ApiError::new(ErrorCode::UnsupportedVersion, message)
    };
    let authorize = |operation, resource: &AlterConfigsResource| {
        context.authorize_configs(operation, resource.resource_type, &resource.resource_name)
    };
    let process = |resource: &AlterConfigsResource| match ConfigResourceType::from_id(resource.resource_type)
    {
        ConfigResourceType::BrokerLogger if asked.is_incremental => {
            // On a controller, Kafka asks for another permission than on a broker.
            let allowed = authorize(AclOperation::ClusterAction, resource);
            Some(allowed.and_then(|()| alter_loggers(&context.broker, resource, asked.validate_only)))
        }
        ConfigResourceType::Unknown => Some(Err(unsupported(resource))),
        _ if !seen.insert((resource.resource_type, resource.resource_name.clone())) => {
            Some(Err(invalid_request("Duplicate resource.")))
        }
        ConfigResourceType::BrokerLogger => {
            Some(Err(invalid_request("Unexpected resource type BROKER_LOGGER.")))
        }
        _ => authorize(AclOperation::AlterConfigs, resource).err().map(Err),
    };
    asked.resources.iter().map(process).collect()
}

fn on_broker(context: &RequestContext, asked: &ConfigChanges) -> Processed {
    let mut times: HashMap<(i8, &StrBytes), usize> = HashMap::new();
    for resource in &asked.resources {
        *times
            .entry((resource.resource_type, &resource.resource_name))
            .or_default() += 1;
    }
    let process = |resource: &AlterConfigsResource| {
        if times[&(resource.resource_type, &resource.resource_name)] > 1 {
            return Some(Err(invalid_request("Each resource must appear at most once.")));
        }
        match preprocess(context, asked, resource) {
            Ok(true) => Some(Ok(())),
            Ok(false) => None,
            Err(error) => Some(Err(error)),
        }
    };
    asked.resources.iter().map(process).collect()
}

/// Returns true if the resource is finished and need not be forwarded.
fn preprocess(
    context: &RequestContext,
    asked: &ConfigChanges,
    resource: &AlterConfigsResource,
) -> Result<bool, ApiError> {
    check_configs(resource)?;
    let broker = &context.broker;
    match ConfigResourceType::from_id(resource.resource_type) {
        ConfigResourceType::BrokerLogger if asked.is_incremental => {
            context.authorize(AclOperation::AlterConfigs, ResourceType::Cluster, CLUSTER_NAME)?;
            alter_loggers(broker, resource, asked.validate_only)?;
            Ok(true)
        }
        ConfigResourceType::Broker => {
            context.authorize(AclOperation::AlterConfigs, ResourceType::Cluster, CLUSTER_NAME)?;
            if !resource.resource_name.is_empty() {
                check_own_id(broker, &resource.resource_name)?;
            }
            check_node_change(broker, asked.is_incremental, resource)?;
            Ok(false)
        }
        ConfigResourceType::Topic | ConfigResourceType::ClientMetrics | ConfigResourceType::Group => {
            Ok(false)
        }
        ConfigResourceType::BrokerLogger | ConfigResourceType::Unknown => Err(invalid_request(format!(
            "Unknown resource type {}",
            resource.resource_type
        ))),
    }
}

fn check_configs(resource: &AlterConfigsResource) -> Result<(), ApiError> {
    let mut names = HashSet::new();
    if !resource.configs.iter().all(|config| names.insert(&config.name)) {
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
    let mut proposed = match is_incremental {
        true => {
            let image = broker.metadata.image();
            let stored = image.configs.get(&resource_of(asked));
            stored.map_or_else(BTreeMap::new, |stored| {
                dynamic_config::usable(stored, for_one_broker)
            })
        }
        false => BTreeMap::new(),
    };
    for config in &asked.configs {
        let name = config.name.to_string();
        let value = config.value.as_deref().unwrap_or_default();
        let Some(operation) = AlterOperation::from_id(config.config_operation) else {
            let id = config.config_operation;
            return Err(invalid_request(format!("Unknown operations type {id}")));
        };
        let change = match operation {
            AlterOperation::Set => {
                proposed.insert(name, value.to_owned());
                continue;
            }
            AlterOperation::Delete => {
                proposed.remove(&name);
                continue;
            }
            AlterOperation::Append => ListChange::Append,
            AlterOperation::Subtract => ListChange::Subtract,
        };
        let changed = dynamic_config::changed_list(proposed.get(&name), &name, change, value);
        proposed.insert(name, changed.map_err(|error| invalid_config(error.to_string()))?);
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
        telemetry::change(&changes);
    }
    Ok(())
}

/// Returns the requested level, or `None` if the logger is to follow the root logger.
fn logger_change(asked: &AlterableConfig) -> Result<Option<&str>, ApiError> {
    let name = &*asked.name;
    let exists = || match telemetry::is_logger(name) {
        true => Ok(()),
        false => {
            let loggers = telemetry::levels().all();
            let known = Vec::from_iter(loggers.iter().map(|(logger, _)| logger.as_str()));
            let nearest = telemetry::nearest_logger(name, &known);
            Err(invalid_config(format!(
                "Logger {name} does not exist! The nearest one is {nearest}."
            )))
        }
    };
    match AlterOperation::from_id(asked.config_operation) {
        Some(AlterOperation::Set) => {
            exists()?;
            let level = asked.value.as_deref().unwrap_or_default();
            match telemetry::LEVELS.contains(&level) {
                true => Ok(Some(level)),
                false => Err(invalid_config(format!(
                    "Cannot set the log level of {name} to {level} as it is not a supported log level. Valid log levels are \
                     {}",
                    telemetry::LEVELS.join(", ")
                ))),
            }
        }
        Some(AlterOperation::Delete) => {
            exists()?;
            match name == telemetry::ROOT {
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
