//! The requests by which an executor reads and changes the cluster, in a tool and in self-healing alike.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::executor::journal::{Configs, Key, Owner};
use super::executor::{Failure, Failures, Refusals, Retarget};
use kavka_cluster_client::admin::configs::{ConfigChange, ConfigEntry};
use kavka_cluster_client::admin::reassignments::MoveConditions;
use kavka_cluster_client::{ByPartition, Cluster, ClusterError, ClusterResult};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_protocol::ErrorCode;
use kavka_shell::ToolResult;

pub(super) async fn in_sync(
    cluster: &Cluster,
    partitions: &[TopicPartition],
) -> ToolResult<BTreeMap<TopicPartition, Vec<i32>>> {
    let mut topics: Vec<&str> = partitions.iter().map(|it| &*it.topic).collect();
    topics.dedup();
    cluster.settle().await;
    let metadata = cluster.metadata(Some(&topics)).await?;
    let in_sync = |name: &TopicPartition| {
        let partition = metadata.partition(name).ok().filter(|it| it.leader.is_some())?;
        let online = partition
            .isr
            .iter()
            .filter(|id| !partition.offline_replicas.contains(id));
        Some((name.clone(), online.copied().collect()))
    };
    Ok(partitions.iter().filter_map(in_sync).collect())
}

pub(super) async fn read_configs(cluster: &Cluster, keys: &[Key]) -> (Configs, Failures) {
    let describe =
        |resources: Vec<ConfigResource>| async move { cluster.describe_configs(&resources, None).await };
    let described = ask_owners(keys.iter(), describe).await;
    let (mut configs, mut failures) = (Configs::new(), Failures::new());
    for key @ (owner, name) in keys {
        let value = match described.get(owner) {
            Some(entries) => entries
                .as_ref()
                .map_err(Clone::clone)
                .and_then(|it| own_value(owner, it, name)),
            None => continue,
        };
        match value {
            Ok(value) => {
                configs.insert(key.clone(), value);
            }
            Err(error) => {
                let sentence = format!("Cannot read {name} of {}: {error}", title(owner));
                failures.insert(owner.clone(), failure(sentence, &error));
            }
        }
    }
    (configs, failures)
}

/// A config that is among `expected` is changed only if it has that value.
pub(super) async fn write_configs(cluster: &Cluster, configs: &Configs, expected: &Configs) -> Failures {
    let mut changes = BTreeMap::<ConfigResource, Vec<ConfigChange>>::new();
    for (key @ (owner, name), value) in configs {
        let mut change = match value {
            Some(value) => ConfigChange::Set(name.clone(), value.clone()),
            None => ConfigChange::Delete(name.clone()),
        };
        if let Some(value) = expected.get(key) {
            change = ConfigChange::IfItIs(value.clone(), Box::new(change));
        }
        changes.entry(resource(owner)).or_default().push(change);
    }
    let alter = |resources: Vec<ConfigResource>| {
        let mut selected = BTreeMap::new();
        for resource in resources {
            if let Some(changes) = changes.get(&resource) {
                selected.insert(resource, changes.clone());
            }
        }
        async move { cluster.alter_configs(&selected).await }
    };
    let mut failures = Failures::new();
    for (owner, result) in ask_owners(configs.keys(), alter).await {
        if let Err(error) = result {
            let sentence = format!("Cannot change the configs of {}: {error}", title(owner));
            failures.insert(owner.clone(), failure(sentence, &error));
        }
    }
    failures
}

/// `revision` is the one that the journal of self-healing must have.
pub(super) async fn reassign(
    cluster: &Cluster,
    retargets: &BTreeMap<TopicPartition, Retarget>,
    revision: Option<u64>,
) -> ToolResult<Refusals> {
    let (mut targets, mut replicas) = (BTreeMap::new(), BTreeMap::new());
    for (name, Retarget { from, to }) in retargets {
        targets.insert(name.clone(), to.clone());
        replicas.insert(name.clone(), from.clone());
    }
    let conditions = MoveConditions { replicas, revision };
    // Only a revert may change the replication factor.
    let is_revert = targets.values().all(Option::is_none);
    let results = match cluster.reassign_if(&targets, is_revert, &conditions).await {
        // A cluster before Kafka 4.1 cannot forbid the change. Then only the schedule checks the factor.
        Err(error) if error.code() == ErrorCode::UnsupportedVersion => cluster.reassign(&targets).await?,
        results => results?,
    };
    // The next plan takes up a partition that has changed meanwhile.
    let harmless = [
        ErrorCode::NoReassignmentInProgress,
        ErrorCode::InvalidUpdateVersion,
    ];
    Ok(refusals(results, &harmless))
}

pub(super) async fn choose_log_dirs(
    cluster: &Cluster,
    broker: i32,
    paths: &BTreeMap<TopicPartition, String>,
) -> ToolResult<Refusals> {
    let results = cluster.move_to_log_dirs(broker, paths).await?;
    // A broker that has no replica yet answers so, and remembers the directory for it.
    Ok(refusals(results, &[ErrorCode::ReplicaNotAvailable]))
}

/// Calls `ask` for the owners of `keys`, and leaves deleted topics out of the result. Each broker is
/// asked by itself, so that one that does not answer fails alone.
async fn ask_owners<'k, T, F>(
    keys: impl Iterator<Item = &'k Key>,
    ask: impl Fn(Vec<ConfigResource>) -> F,
) -> BTreeMap<&'k Owner, ClusterResult<T>>
where
    F: Future<Output = ClusterResult<BTreeMap<ConfigResource, ClusterResult<T>>>>,
{
    let owners = BTreeSet::from_iter(keys.map(|(owner, _)| owner));
    // Each broker is a group of its own, and all other owners form one.
    let (brokers, others): (Vec<&Owner>, Vec<&Owner>) =
        owners.into_iter().partition(|it| matches!(it, Owner::Broker(_)));
    let groups: Vec<_> = brokers
        .chunks(1)
        .chain([&others[..]])
        .filter(|it| !it.is_empty())
        .collect();
    let mut requests = Vec::new();
    for group in &groups {
        requests.push(ask(group.iter().map(|owner| resource(owner)).collect()));
    }
    let answers = join_all(requests).await;
    let mut results = BTreeMap::new();
    for (group, mut answer) in groups.into_iter().zip(answers) {
        for owner in group {
            let result = match &mut answer {
                Ok(answer) => answer
                    .remove(&resource(owner))
                    .unwrap_or_else(|| Err(ClusterError::left_out(title(owner)))),
                Err(error) => Err(error.clone()),
            };
            let is_deleted =
                matches!(&result, Err(error) if error.code() == ErrorCode::UnknownTopicOrPartition);
            if !is_deleted {
                results.insert(*owner, result);
            }
        }
    }
    results
}

fn resource(owner: &Owner) -> ConfigResource {
    match owner {
        Owner::Cluster => ConfigResource::broker_default(),
        Owner::Broker(id) => ConfigResource::broker(*id),
        Owner::Topic(name) => ConfigResource::topic(name),
    }
}

fn title(owner: &Owner) -> String {
    match owner {
        Owner::Cluster => "the cluster".to_owned(),
        Owner::Broker(id) => format!("broker {id}"),
        Owner::Topic(name) => format!("topic {name}"),
    }
}

fn failure(sentence: String, error: &ClusterError) -> Failure {
    let denials = [
        ErrorCode::ClusterAuthorizationFailed,
        ErrorCode::TopicAuthorizationFailed,
    ];
    let is_denied = denials.contains(&error.code());
    Failure { sentence, is_denied }
}

/// The value that the owner itself sets for this config, or `None` if it only inherits one.
fn own_value(owner: &Owner, entries: &[ConfigEntry], name: &str) -> ClusterResult<Option<String>> {
    // These are Kafka's numbers for the sources of dynamic configs.
    let source = match owner {
        Owner::Topic(_) => 1,
        Owner::Broker(_) => 2,
        Owner::Cluster => 3,
    };
    let is_own = |it: &&ConfigEntry| it.name.as_str() == name && it.config_source == source;
    match entries.iter().find(is_own).map(|it| &it.value) {
        None => Ok(None),
        Some(Some(value)) => Ok(Some(value.to_string())),
        Some(None) => Err(ClusterError::Invalid(
            "The cluster hides it, so it could not be restored.".to_owned(),
        )),
    }
}

/// Leaves out the errors that are `harmless` for this request, and the partitions that were deleted.
pub(super) fn refusals(results: ByPartition<()>, harmless: &[ErrorCode]) -> Refusals {
    let errors = results
        .into_iter()
        .filter_map(|(name, result)| Some((name, result.err()?)));
    let counts = |code| code != ErrorCode::UnknownTopicOrPartition && !harmless.contains(&code);
    let errors = errors.filter(|(_, error)| counts(error.code()));
    errors.map(|(name, error)| (name, error.to_string())).collect()
}
