//! Describes and changes the configs of topics, brokers, loggers, groups and subscriptions to metrics.

use std::collections::BTreeSet;

use indexmap::IndexSet;
use serde_json::{Value, json};

use super::changes::Changes;
use super::entity::{Entity, EntityType};
use super::mark;
use kavka_cluster_client::admin::configs::{ConfigChange, ConfigEntry};
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult};
use kavka_concepts::{ConfigResource, ConfigResourceType, topic_name};
use kavka_config::ConfigDefinition;
use kavka_config::describe::ConfigSource;
use kavka_config::java::java_order::{DEFAULT_CAPACITY, sort_as_java_hash_map, sort_by_hash};
use kavka_protocol::ErrorCode;
use kavka_shell::java_style::joined;
use kavka_shell::{Call, Manner, ToolError, ToolResult, fail, say};

/// The names in Java's admin client, by their numbers in DescribeConfigs.
const SOURCES: [&str; 9] = [
    "UNKNOWN",
    "DYNAMIC_TOPIC_CONFIG",
    "DYNAMIC_BROKER_CONFIG",
    "DYNAMIC_DEFAULT_BROKER_CONFIG",
    "STATIC_BROKER_CONFIG",
    "DEFAULT_CONFIG",
    "DYNAMIC_BROKER_LOGGER_CONFIG",
    "DYNAMIC_CLIENT_METRICS_CONFIG",
    "DYNAMIC_GROUP_CONFIG",
];

pub(super) async fn alter(
    call: &Call,
    cluster: &Cluster,
    kind: ConfigResourceType,
    entity: &Entity<'_>,
    changes: Changes,
) -> ToolResult {
    let resource = ConfigResource::new(kind, entity.given_name().unwrap_or_default());
    // A tool that talks to the controllers can change the configs of a broker that is down, but not its
    // loggers.
    if kind == ConfigResourceType::BrokerLogger || !cluster.settings().uses_controllers {
        require_running(call, cluster, entity).await?;
    }
    if kind == ConfigResourceType::BrokerLogger {
        require_known_loggers(cluster, &resource, &changes).await?;
    }
    // A cluster stores any key for its brokers, since a plugin might read it.
    for key in changes.added.keys() {
        let definitions = [
            ConfigDefinition::broker(),
            ConfigDefinition::broker_dynamic_only(),
        ];
        let is_known =
            key.starts_with("listener.name.") || definitions.iter().any(|it| it.get(key).is_some());
        if kind == ConfigResourceType::Broker && !is_known {
            call.out.warn(&format!(
                "kavka knows no broker config {key}. If it is misspelled, it has no effect."
            ));
        }
    }
    let deleted = changes.deleted.into_iter().map(ConfigChange::Delete);
    let added = changes
        .added
        .into_iter()
        .map(|(key, value)| ConfigChange::Set(key, value));
    let changes = Vec::from_iter(deleted.chain(added));
    if let Some(warning) = mark::warning(cluster, &resource, &changes).await {
        call.out.warn(&warning);
    }
    Ok(cluster.alter_configs_of(&resource, changes).await?)
}

async fn require_known_loggers(cluster: &Cluster, node: &ConfigResource, changes: &Changes) -> ToolResult {
    let loggers = cluster.configs_of(node).await?;
    let loggers: BTreeSet<&str> = loggers.iter().map(|logger| logger.name.as_str()).collect();
    let unknown = Vec::from_iter(changes.keys().filter(|key| !loggers.contains(key)));
    if unknown.is_empty() {
        return Ok(());
    }
    let known = Vec::from_iter(loggers);
    let nearest = unknown
        .iter()
        .map(|name| kavka_telemetry::nearest_logger(name, &known));
    let nearest = Vec::from_iter(nearest).join(",");
    fail!(
        "Invalid broker logger(s): {}\nThe nearest that exist: {nearest}",
        unknown.join(",")
    )
}

pub(super) async fn describe(
    call: &Call,
    cluster: &Cluster,
    kind: ConfigResourceType,
    entity: &Entity<'_>,
) -> ToolResult {
    let (entity_type, shows_all) = (entity.first_type, call.flags.has("all"));
    let names = chosen_names(call, cluster, kind, entity).await?;
    let resources = Vec::from_iter(names.iter().map(|name| ConfigResource::new(kind, name)));
    let mut described = cluster.describe_configs_with_synonyms(&resources).await;
    let mut documents = Vec::new();
    for resource in &resources {
        // Kafka's tool prints the heading even if the request has failed, so the error is returned only
        // after it.
        if !call.out.is_json() {
            call.out.line(&heading(entity_type, &resource.name, shows_all));
        }
        let described = described.as_mut().map_err(|error| error.clone())?;
        let mut configs = described.remove(resource).transpose()?.unwrap_or_default();
        if !shows_all {
            configs.retain(|config| config.config_source == own_source(resource) as i8);
        }
        configs.sort_by(|one, other| one.name.cmp(&other.name));
        if call.out.is_json() {
            documents.push(json!({
                "entity_type": entity_type.name,
                "entity_name": Some(&*resource.name).filter(|name| !name.is_empty()),
                "configs": Vec::from_iter(configs.iter().map(config_json)),
            }));
        } else {
            configs
                .iter()
                .for_each(|config| say!(call, "  {}", config_line(config)));
        }
    }
    if call.out.is_json() {
        documents.sort_by(|one, other| one["entity_name"].as_str().cmp(&other["entity_name"].as_str()));
        call.out.json(&json!({ "entities": documents }));
    }
    Ok(())
}

/// The names of the resources to describe: the given one, or else all of the kind. Without `--all`, a name
/// that does not exist is reported and left out.
async fn chosen_names(
    call: &Call,
    cluster: &Cluster,
    kind: ConfigResourceType,
    entity: &Entity<'_>,
) -> ToolResult<Vec<String>> {
    let Some(&name) = entity.names.first() else {
        let listing = list(cluster, kind).await?;
        if let Some(refusal) = listing.refusal {
            call.out.problem_on_stderr(&format!(
                "Groups that have only configs may be missing: {refusal}"
            ));
        }
        return Ok(listing.names);
    };
    if kind == ConfigResourceType::Topic {
        topic_name::validate(name).map_err(ToolError::Failed)?;
    }
    if call.flags.has("all") {
        require_running(call, cluster, entity).await?;
        return Ok(vec![name.to_owned()]);
    }
    let listing = list(cluster, kind).await?;
    // After a refusal the listing may be incomplete, so it cannot prove that the name does not exist.
    if listing.refusal.is_none() && !listing.names.iter().any(|each| each == name) {
        let singular = entity.first_type.singular();
        call.out.problem(&format!(
            "The {singular} '{name}' doesn't exist and doesn't have dynamic config."
        ));
        return Ok(Vec::new());
    }
    Ok(vec![name.to_owned()])
}

/// Fails at once for a node that is not running, but only under the name `kavka configs`, where a person has
/// likely mistyped the id. A script that calls `kafka-configs.sh` may rely on the wait for a node that is
/// starting.
async fn require_running(call: &Call, cluster: &Cluster, entity: &Entity<'_>) -> ToolResult {
    if !entity.first_type.is_node() || call.manner != Manner::Kavka {
        return Ok(());
    }
    let Some(id) = entity.given_name().and_then(|name| name.parse::<i32>().ok()) else {
        return Ok(());
    };
    let running: BTreeSet<i32> = cluster.nodes().await?.iter().map(|node| node.id).collect();
    if !running.contains(&id) {
        fail!(
            "Node {id} is not among the running nodes, which are {}.",
            joined(running, ", ")
        );
    }
    Ok(())
}

struct Listing {
    names: Vec<String>,
    /// Why groups that have only configs may be missing.
    refusal: Option<ClusterError>,
}

/// The names of all resources of a kind, in the order of Java's hash maps. That order decides the order of
/// the request for the configs, and how far the tool gets before a failure.
async fn list(cluster: &Cluster, kind: ConfigResourceType) -> ClusterResult<Listing> {
    let in_hash_order = |mut names: Vec<String>| {
        sort_as_java_hash_map(&mut names, |name| name);
        names
    };
    let mut refusal = None;
    let names = match kind {
        ConfigResourceType::Topic => in_hash_order(cluster.list_topics().await?),
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => {
            let mut nodes = cluster.nodes().await?;
            sort_by_hash(&mut nodes, DEFAULT_CAPACITY, |node| node.id.cast_unsigned());
            // The empty name at the end stands for the defaults of all brokers.
            nodes
                .iter()
                .map(|node| node.id.to_string())
                .chain([String::new()])
                .collect()
        }
        ConfigResourceType::Group => {
            let groups = cluster
                .list_groups()
                .await?
                .into_iter()
                .map(|group| group.group_id);
            let mut names: IndexSet<String> = in_hash_order(groups.collect()).into_iter().collect();
            // A group can have configs without existing. Those groups are added, unless the broker refuses.
            let refusals = [
                ErrorCode::UnsupportedVersion,
                ErrorCode::ClusterAuthorizationFailed,
            ];
            match cluster.list_config_resources(kind).await {
                Err(error) if refusals.contains(&error.code()) => refusal = Some(error),
                configured => names.extend(configured?),
            }
            names.into_iter().collect()
        }
        ConfigResourceType::ClientMetrics | ConfigResourceType::Unknown => {
            cluster.list_config_resources(kind).await?
        }
    };
    Ok(Listing { names, refusal })
}

/// The source of the configs that were set for the resource itself.
fn own_source(resource: &ConfigResource) -> ConfigSource {
    match resource.resource_type {
        ConfigResourceType::Topic => ConfigSource::TopicConfig,
        ConfigResourceType::Broker if resource.name.is_empty() => ConfigSource::DynamicDefaultBrokerConfig,
        ConfigResourceType::Broker => ConfigSource::DynamicBrokerConfig,
        ConfigResourceType::BrokerLogger => ConfigSource::DynamicBrokerLoggerConfig,
        ConfigResourceType::ClientMetrics => ConfigSource::ClientMetricsConfig,
        ConfigResourceType::Group => ConfigSource::GroupConfig,
        ConfigResourceType::Unknown => ConfigSource::Unknown,
    }
}

fn heading(entity_type: EntityType, name: &str, shows_all: bool) -> String {
    let which = if shows_all { "All" } else { "Dynamic" };
    match name {
        "" => format!("Default configs for {} in the cluster are:", entity_type.name),
        _ => format!("{which} configs for {} {name} are:", entity_type.singular()),
    }
}

fn source_name(source: i8) -> &'static str {
    let known = usize::try_from(source).ok().and_then(|index| SOURCES.get(index));
    known.unwrap_or(&SOURCES[0])
}

fn config_line(config: &ConfigEntry) -> String {
    let synonyms = config.synonyms.iter().map(|synonym| {
        let value = synonym.value.as_deref().unwrap_or("null");
        format!("{}:{}={value}", source_name(synonym.source), synonym.name)
    });
    format!(
        "{}={} sensitive={} synonyms={{{}}}",
        config.name,
        config.value.as_deref().unwrap_or("null"),
        config.is_sensitive,
        joined(synonyms, ", ")
    )
}

fn config_json(config: &ConfigEntry) -> Value {
    let synonyms = config.synonyms.iter().map(|synonym| {
        json!({
            "name": synonym.name.as_str(), "value": synonym.value.as_deref(),
            "source": source_name(synonym.source),
        })
    });
    json!({
        "name": config.name.as_str(),
        "value": config.value.as_deref(),
        "source": source_name(config.config_source),
        "is_sensitive": config.is_sensitive,
        "is_read_only": config.read_only,
        "synonyms": Vec::from_iter(synonyms),
    })
}
