//! DescribeConfigs (key 32), versions 1-4: lists the configs of topics, nodes, loggers, groups and client
//! metrics subscriptions.
//!
//! Version 1 adds sources and synonyms (KIP-226), and 3 adds types and documentation (KIP-569).

use std::collections::{BTreeMap, HashSet};

use crate::pipeline::repeats::Repeats;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::{ConfigResource, ConfigResourceType, topic_name};
use kavka_config::describe::{self, ConfigSource, ConfigSynonym, DescribedConfig};
use kavka_config::{ConfigError, KafkaConfig, client_metrics_config, documentation};
use kavka_controller::topic_admin::{default_minimum, tier_metadata};
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kavka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kavka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::AclOperation;

/// The handler yields after this many resources, which take a few milliseconds.
const RESOURCES_AT_ONCE: usize = 32;
/// The config type of loggers and of unknown keys.
const UNKNOWN_CONFIG_TYPE: i8 = 0;

pub async fn handle(
    context: &RequestContext,
    request: DescribeConfigsRequest,
) -> Result<Reply<DescribeConfigsResponse>, ApiError> {
    check_types(&request.resources)?;
    let image = context.broker.metadata.image();
    let config = context.broker.current_config.load();
    let mut response = DescribeConfigsResponse::default();
    let mut repeats = Repeats::new();
    let mut seen: HashSet<(i8, StrBytes)> = HashSet::new();
    for (number, resource) in (1usize..).zip(request.resources) {
        if number.is_multiple_of(RESOURCES_AT_ONCE) {
            tokio::task::yield_now().await;
        }
        let is_repeat = !seen.insert((resource.resource_type, resource.resource_name.clone()));
        let configs = context
            .authorize_configs(
                AclOperation::DescribeConfigs,
                resource.resource_type,
                &resource.resource_name,
            )
            .and_then(|()| describe(&image, &config, &resource));
        let mut described = result(resource, configs, request.include_synonyms);
        if request.include_documentation {
            add_documentation(&mut described);
        }
        // A request that names the same resources too often fails, because its response would be huge.
        if is_repeat {
            repeats.add(described.configs.len().max(1))?;
        }
        response.results.push(described);
    }
    Ok(Reply::Value(response))
}

fn add_documentation(described: &mut DescribeConfigsResult) {
    for entry in &mut described.configs {
        if entry.config_type != UNKNOWN_CONFIG_TYPE {
            entry.documentation = documentation::of(&entry.name).map(StrBytes::from_static_str);
        }
    }
}

/// As in Kafka, one unknown resource type fails the whole request.
fn check_types(resources: &[DescribeConfigsResource]) -> Result<(), ApiError> {
    let is_unknown = |resource: &DescribeConfigsResource| {
        ConfigResourceType::from_id(resource.resource_type) == ConfigResourceType::Unknown
    };
    if resources.iter().any(is_unknown) {
        let code = ErrorCode::InvalidRequest;
        return Err(ApiError::new(code, code.message()));
    }
    Ok(())
}

fn describe(
    image: &MetadataImage,
    config: &KafkaConfig,
    resource: &DescribeConfigsResource,
) -> Result<Vec<DescribedConfig>, ApiError> {
    let name = resource.resource_name.as_str();
    let invalid = |message: String| ApiError::new(ErrorCode::InvalidRequest, message);
    match ConfigResourceType::from_id(resource.resource_type) {
        ConfigResourceType::Topic => {
            topic_name::validate(name)
                .map_err(|message| ApiError::new(ErrorCode::InvalidTopicException, message))?;
            if image.topics.by_name(name).is_none() {
                return Err(ErrorCode::UnknownTopicOrPartition.into());
            }
            // `result` drops the unwanted keys of any resource. For topics they are not even built, because a
            // tool may ask for one key of each topic of the cluster.
            let keys = resource.configuration_keys.as_deref().unwrap_or_default();
            let is_wanted = |name: &str| keys.is_empty() || keys.iter().any(|key| key.as_str() == name);
            let overrides = image.configs.topic_overrides(name);
            let mut configs =
                describe::some_topic_configs(config, &overrides, is_wanted).map_err(invalid_config)?;
            tier_metadata::hide_ignored_default(name, &mut configs);
            default_minimum::describe(image, config, name, &mut configs);
            Ok(configs)
        }
        ConfigResourceType::Broker if name.is_empty() => Ok(describe::default_broker_configs(config)),
        ConfigResourceType::Broker => {
            if broker_id(name)? != config.node_id {
                return Err(invalid(format!(
                    "Unexpected broker id, expected {} or empty string, but received {name}",
                    config.node_id
                )));
            }
            describe::broker_configs(config).map_err(invalid_config)
        }
        ConfigResourceType::BrokerLogger if name.is_empty() => {
            Err(invalid("Broker id must not be empty".to_owned()))
        }
        ConfigResourceType::BrokerLogger => {
            if broker_id(name)? != config.node_id {
                return Err(invalid(format!(
                    "Unexpected broker id, expected {} but received {name}",
                    config.node_id
                )));
            }
            Ok(loggers())
        }
        ConfigResourceType::ClientMetrics if name.is_empty() => Err(invalid(
            "Client metrics subscription name must not be empty".to_owned(),
        )),
        ConfigResourceType::ClientMetrics => Ok(client_metrics(&overrides(image, resource))),
        ConfigResourceType::Group if name.is_empty() => {
            Err(invalid("Group name must not be empty".to_owned()))
        }
        ConfigResourceType::Group => Ok(describe::group_configs(config, &overrides(image, resource))),
        ConfigResourceType::Unknown => Err(invalid(ErrorCode::InvalidRequest.message().to_owned())),
    }
}

fn invalid_config(error: ConfigError) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, error.to_string())
}

fn broker_id(name: &str) -> Result<i32, ApiError> {
    name.parse().map_err(|_| {
        ApiError::new(
            ErrorCode::InvalidRequest,
            format!("Broker id must be an integer, but it is: {name}"),
        )
    })
}

fn overrides(image: &MetadataImage, resource: &DescribeConfigsResource) -> BTreeMap<String, String> {
    let resource_type = ConfigResourceType::from_id(resource.resource_type);
    image
        .configs
        .get(&ConfigResource::new(resource_type, &resource.resource_name))
        .map_or_else(BTreeMap::new, |configs| (**configs).clone())
}

fn loggers() -> Vec<DescribedConfig> {
    let levels = kavka_telemetry::levels().all().into_iter();
    let described = levels.map(|(name, level)| DescribedConfig {
        name,
        value: Some(level),
        read_only: false,
        source: ConfigSource::DynamicBrokerLoggerConfig,
        is_sensitive: false,
        synonyms: Vec::new(),
        config_type: None,
    });
    described.collect()
}

fn client_metrics(overrides: &BTreeMap<String, String>) -> Vec<DescribedConfig> {
    let described = client_metrics_config::KEYS.iter().map(|key| {
        let overridden = overrides.get(key.name).cloned();
        let source = match overridden {
            Some(_) => ConfigSource::ClientMetricsConfig,
            None => ConfigSource::DefaultConfig,
        };
        let synonym = |value: &String| ConfigSynonym {
            name: key.name.to_owned(),
            value: Some(value.clone()),
            source,
        };
        DescribedConfig {
            name: key.name.to_owned(),
            source,
            read_only: false,
            is_sensitive: false,
            synonyms: overridden.iter().map(synonym).collect(),
            value: overridden.or(key.default.map(str::to_owned)),
            config_type: Some(key.config_type),
        }
    });
    described.collect()
}

fn result(
    resource: DescribeConfigsResource,
    described: Result<Vec<DescribedConfig>, ApiError>,
    with_synonyms: bool,
) -> DescribeConfigsResult {
    let mut result = DescribeConfigsResult::default();
    result.error_message = Some(StrBytes::new());
    match described {
        Ok(configs) => {
            // A request without keys asks for all.
            let keys: HashSet<StrBytes> = resource
                .configuration_keys
                .unwrap_or_default()
                .into_iter()
                .collect();
            let is_wanted = |name: &str| keys.is_empty() || keys.contains(name.as_bytes());
            result.configs = configs
                .into_iter()
                .filter(|config| is_wanted(&config.name))
                .map(|config| entry(config, with_synonyms))
                .collect();
        }
        Err(error) => {
            result.error_code = error.code.code();
            result.error_message = Some(StrBytes::from_string(error.message.unwrap_or_default()));
        }
    }
    result.resource_type = resource.resource_type;
    result.resource_name = resource.resource_name;
    result
}

fn entry(config: DescribedConfig, with_synonyms: bool) -> DescribeConfigsResourceResult {
    let mut entry = DescribeConfigsResourceResult::default();
    entry.name = StrBytes::from_string(config.name);
    entry.value = config.value.map(StrBytes::from_string);
    entry.read_only = config.read_only;
    entry.config_source = config.source as i8;
    entry.is_sensitive = config.is_sensitive;
    entry.config_type = config
        .config_type
        .map_or(UNKNOWN_CONFIG_TYPE, |config_type| config_type as i8);
    // Kafka gives loggers an empty documentation, even if none was requested.
    entry.documentation = (config.source == ConfigSource::DynamicBrokerLoggerConfig).then(StrBytes::new);
    if with_synonyms {
        entry.synonyms = config.synonyms.into_iter().map(synonym).collect();
    }
    entry
}

fn synonym(synonym: ConfigSynonym) -> DescribeConfigsSynonym {
    let mut entry = DescribeConfigsSynonym::default();
    entry.name = StrBytes::from_string(synonym.name);
    entry.value = synonym.value.map(StrBytes::from_string);
    entry.source = synonym.source as i8;
    entry
}

impl ErrorResponse<DescribeConfigsRequest> for DescribeConfigsResponse {
    fn error_response(_: &RequestContext, request: &DescribeConfigsRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.results = request
            .resources
            .iter()
            .map(|resource| result(resource.clone(), Err(error.clone()), request.include_synonyms))
            .collect();
        response
    }
}

#[cfg(test)]
#[path = "describe_configs_test.rs"]
mod describe_configs_test;
