//! Describes and changes the configs of topics, brokers, loggers, groups and subscriptions to metrics.
//!
//! A call has one closure that builds the request, and one that reads the response.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{BoxFuture, join_all};

use crate::{Cluster, ClusterError, ClusterResult, Route, check, text};
use kavka_concepts::{ConfigResource, ConfigResourceType, move_condition};
use kavka_protocol::Request;
use kavka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kavka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kavka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kavka_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, ListConfigResourcesRequest, ListConfigResourcesResponse,
};

/// This keeps a response at about a megabyte.
const RESOURCES_PER_REQUEST: usize = 500;

// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

// The throttles of replication: three rates of a broker, and two lists of a topic.
pub const LEADER_RATE: &str = "leader.replication.throttled.rate";
pub const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
pub const LOG_DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
pub const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
pub const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

pub type ConfigEntry = DescribeConfigsResourceResult;
pub type ByResource<T> = BTreeMap<ConfigResource, ClusterResult<T>>;

/// What one node has answered, and the error that ended the requests to it, if any.
struct NodeAnswers<T> {
    answers: ByResource<T>,
    failure: Option<ClusterError>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    Set(String, String),
    Delete(String),
    /// A controller of kavka refuses the whole request with INVALID_UPDATE_VERSION unless the config has
    /// this value.
    IfItIs(Option<String>, Box<Self>),
}

impl ConfigChange {
    fn encode(&self) -> AlterableConfig {
        let (operation, name, value) = match self {
            Self::Set(name, value) => (SET, name, Some(value)),
            Self::Delete(name) => (DELETE, name, None),
            Self::IfItIs(value, change) => {
                let condition = move_condition::value_is(value.as_deref());
                return change.encode().with_unknown_tagged_fields(condition);
            }
        };
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(operation)
            .with_value(value.map(|value| text(value)))
    }
}

impl Cluster {
    /// The names of the resources of one type, in the order of the response. Groups and subscriptions to
    /// metrics are listed if they have configs. Before Kafka 4.1, only subscriptions can be listed.
    pub async fn list_config_resources(&self, kind: ConfigResourceType) -> ClusterResult<Vec<String>> {
        // Only `request` learns the version that the node speaks, so it leaves this note for `read`.
        let lacks_kind = AtomicBool::new(false);
        let request = |version| {
            // Version 0 has no field for the type. It always lists the subscriptions.
            let is_unlistable = version == 0 && kind != ConfigResourceType::ClientMetrics;
            lacks_kind.store(is_unlistable, Ordering::Relaxed);
            let kinds = if version == 0 { Vec::new() } else { vec![kind.id()] };
            ListConfigResourcesRequest::default().with_resource_types(kinds)
        };
        let read = |response: ListConfigResourcesResponse| {
            if lacks_kind.load(Ordering::Relaxed) {
                return Err(ClusterError::Unsupported {
                    api: "ListConfigResources",
                });
            }
            check(response.error_code, None)?;
            let resources = response.config_resources.iter();
            Ok(resources
                .map(|resource| resource.resource_name.to_string())
                .collect())
        };
        self.call(Route::Any, request, read).await
    }

    /// Describes the configs that `keys` names, or all.
    pub async fn describe_configs(
        &self,
        resources: &[ConfigResource],
        keys: Option<&[&str]>,
    ) -> ClusterResult<ByResource<Vec<ConfigEntry>>> {
        self.ask_configs(resources, keys, false).await
    }

    pub async fn describe_configs_with_synonyms(
        &self,
        resources: &[ConfigResource],
    ) -> ClusterResult<ByResource<Vec<ConfigEntry>>> {
        self.ask_configs(resources, None, true).await
    }

    fn ask_configs<'a>(
        &'a self,
        resources: &'a [ConfigResource],
        keys: Option<&'a [&'a str]>,
        with_synonyms: bool,
    ) -> BoxFuture<'a, ClusterResult<ByResource<Vec<ConfigEntry>>>> {
        Box::pin(async move {
            let encode = |resource: &&ConfigResource| {
                DescribeConfigsResource::default()
                    .with_resource_type(resource.resource_type.id())
                    .with_resource_name(text(&resource.name))
                    .with_configuration_keys(keys.map(|keys| keys.iter().map(|key| text(key)).collect()))
            };
            let read = |response: DescribeConfigsResponse| {
                let results = response.results.into_iter().map(|answer| {
                    let result =
                        check(answer.error_code, answer.error_message.as_ref()).map(|()| answer.configs);
                    (resource_of(answer.resource_type, &answer.resource_name), result)
                });
                results.collect()
            };
            let build = |some: &[&ConfigResource]| {
                DescribeConfigsRequest::default()
                    .with_resources(some.iter().map(encode).collect())
                    .with_include_synonyms(with_synonyms)
            };
            // The configs of a broker and its loggers are always described by that broker.
            let asks_its_node = |_: &ConfigResource| true;
            self.call_nodes(by_node(resources, asks_its_node), build, read)
                .await
        })
    }

    /// Describes all configs of one resource, with their synonyms.
    pub async fn configs_of(&self, resource: &ConfigResource) -> ClusterResult<Vec<ConfigEntry>> {
        let resources = std::slice::from_ref(resource);
        only(self.describe_configs_with_synonyms(resources).await?)
    }

    /// The changes of each resource are made together or not at all.
    pub async fn alter_configs(
        &self,
        changes: &BTreeMap<ConfigResource, Vec<ConfigChange>>,
    ) -> ClusterResult<ByResource<()>> {
        self.send_changes(changes, false).await
    }

    /// Fails as the change would, but changes nothing.
    pub async fn validate_config(
        &self,
        resource: &ConfigResource,
        change: ConfigChange,
    ) -> ClusterResult<()> {
        let changes = [(resource.clone(), vec![change])].into();
        only(self.send_changes(&changes, true).await?)
    }

    fn send_changes<'a>(
        &'a self,
        changes: &'a BTreeMap<ConfigResource, Vec<ConfigChange>>,
        validate_only: bool,
    ) -> BoxFuture<'a, ClusterResult<ByResource<()>>> {
        Box::pin(async move {
            let encode = |resource: &&ConfigResource| {
                AlterConfigsResource::default()
                    .with_resource_type(resource.resource_type.id())
                    .with_resource_name(text(&resource.name))
                    .with_configs(changes[*resource].iter().map(ConfigChange::encode).collect())
            };
            let read = |response: IncrementalAlterConfigsResponse| {
                let results = response.responses.iter().map(|answer| {
                    let result = check(answer.error_code, answer.error_message.as_ref());
                    (resource_of(answer.resource_type, &answer.resource_name), result)
                });
                results.collect()
            };
            // A change of a broker's configs goes to that broker, which checks it before it forwards it. A
            // client that talks to controllers sends it to the active one instead. Loggers always change on
            // their own node.
            let asks_its_node = |resource: &ConfigResource| {
                !self.settings().uses_controllers
                    || resource.resource_type == ConfigResourceType::BrokerLogger
            };
            let build = |some: &[&ConfigResource]| {
                IncrementalAlterConfigsRequest::default()
                    .with_resources(some.iter().map(encode).collect())
                    .with_validate_only(validate_only)
            };
            self.call_nodes(by_node(changes.keys(), asks_its_node), build, read)
                .await
        })
    }

    pub async fn alter_configs_of(
        &self,
        resource: &ConfigResource,
        changes: Vec<ConfigChange>,
    ) -> ClusterResult<()> {
        only(self.alter_configs(&[(resource.clone(), changes)].into()).await?)
    }

    /// Adds an entry to a cluster-wide list, or removes it. The controller keeps the other entries as they
    /// are then, so that two callers do not overwrite each other.
    pub async fn alter_cluster_list(&self, name: &str, entry: &str, is_added: bool) -> ClusterResult<()> {
        let change = AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(if is_added { APPEND } else { SUBTRACT })
            .with_value(Some(text(entry)));
        let resource = AlterConfigsResource::default()
            .with_resource_type(ConfigResourceType::Broker.id())
            .with_configs(vec![change]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let read = |response: IncrementalAlterConfigsResponse| {
            let answer = response.responses.first();
            let answer = answer.ok_or_else(|| ClusterError::left_out("the resource"))?;
            check(answer.error_code, answer.error_message.as_ref())
        };
        self.call(Route::Any, |_| request.clone(), read).await
    }

    /// Asks the nodes side by side. The resources under the key `None` go to any node.
    ///
    /// Each resource has an entry in the result, which holds the error of its node if that has failed. The
    /// call as a whole fails only if no response came at all.
    async fn call_nodes<R: Request, T>(
        &self,
        by_node: BTreeMap<Option<i32>, Vec<&ConfigResource>>,
        build: impl Fn(&[&ConfigResource]) -> R,
        read: impl Fn(R::Response) -> ByResource<T>,
    ) -> ClusterResult<ByResource<T>> {
        let mut calls = Vec::new();
        for (node, resources) in &by_node {
            let route = node.map_or(Route::Any, Route::Node);
            calls.push(self.ask_in_chunks(route, resources, &build, &read));
        }
        let outcomes = join_all(calls).await;
        let has_no_answers = outcomes.iter().all(|outcome| outcome.answers.is_empty());
        let failure_of_first = outcomes.first().and_then(|outcome| outcome.failure.as_ref());
        if has_no_answers && let Some(error) = failure_of_first {
            return Err(error.clone());
        }
        let mut results = ByResource::new();
        for (resources, mut outcome) in by_node.values().zip(outcomes) {
            for &resource in resources {
                // A resource may be listed twice, but its answer can be taken only once.
                if !results.contains_key(resource) {
                    results.insert(resource.clone(), outcome.take(resource));
                }
            }
        }
        Ok(results)
    }

    /// Asks one node, with as many requests as the resources need. It stops at the first that fails.
    async fn ask_in_chunks<R: Request, T>(
        &self,
        route: Route<'_>,
        resources: &[&ConfigResource],
        build: &impl Fn(&[&ConfigResource]) -> R,
        read: &impl Fn(R::Response) -> ByResource<T>,
    ) -> NodeAnswers<T> {
        let read = |response| unless_misrouted(read(response));
        let (mut answers, mut failure) = (ByResource::new(), None);
        for chunk in resources.chunks(RESOURCES_PER_REQUEST) {
            match self.call(route, |_| build(chunk), &read).await {
                Ok(more) => answers.extend(more),
                Err(error) => {
                    failure = Some(error);
                    break;
                }
            }
        }
        NodeAnswers { answers, failure }
    }
}

impl<T> NodeAnswers<T> {
    fn take(&mut self, resource: &ConfigResource) -> ClusterResult<T> {
        if let Some(answer) = self.answers.remove(resource) {
            return answer;
        }
        let left_out = || ClusterError::left_out(format_args!("the resource '{}'", resource.name));
        Err(self.failure.clone().unwrap_or_else(left_out))
    }
}

fn resource_of(resource_type: i8, name: &str) -> ConfigResource {
    ConfigResource::new(ConfigResourceType::from_id(resource_type), name)
}

/// Groups the resources by the node to ask. A broker or its loggers is listed under its id if `asks_its_node`
/// accepts it. All else can go to any node, and is listed under `None`.
fn by_node<'a>(
    resources: impl IntoIterator<Item = &'a ConfigResource>,
    asks_its_node: impl Fn(&ConfigResource) -> bool,
) -> BTreeMap<Option<i32>, Vec<&'a ConfigResource>> {
    let mut by_node = BTreeMap::<_, Vec<_>>::new();
    for resource in resources {
        let is_node = matches!(
            resource.resource_type,
            ConfigResourceType::Broker | ConfigResourceType::BrokerLogger
        );
        // The name of such a resource is the broker's id, or empty for the defaults of all brokers.
        let node = if is_node && asks_its_node(resource) {
            resource.name.parse().ok()
        } else {
            None
        };
        by_node.entry(node).or_default().push(resource);
    }
    by_node
}

/// Turns a routing error of one resource into an error of the whole call, which is then repeated.
fn unless_misrouted<T>(results: ByResource<T>) -> ClusterResult<ByResource<T>> {
    for result in results.values() {
        if let Err(error) = result
            && error.is_misrouted()
        {
            return Err(error.clone());
        }
    }
    Ok(results)
}

/// The result of a call that was about one resource.
fn only<T>(results: ByResource<T>) -> ClusterResult<T> {
    let missing = || ClusterError::left_out("the resource");
    results.into_values().next().ok_or_else(missing)?
}
