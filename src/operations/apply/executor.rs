//! Takes the steps of a plan, stage by stage, with few round trips.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use tokio::time::{Instant, sleep};

use crate::description::Topic;
use crate::plan::{Change, Edits, Plan, Stage, report};
use kavka_cluster_client::admin::configs::ConfigChange;
use kavka_cluster_client::admin::scram::NewCredential;
use kavka_cluster_client::admin::topics::{ByTopic, NewPartitions};
use kavka_cluster_client::{
    Cluster, ClusterError, ClusterResult, Route, check, overlapped, text, topic_name,
};
use kavka_concepts::ConfigResource;
use kavka_copying::CopyError;
use kavka_copying::acls::order::change_in_order;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kavka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};

/// A controller refuses a request that makes more than 10,000 records.
const RECORDS_PER_REQUEST: usize = 2500;
/// A topic that leaves its partitions to the cluster is taken to get so many.
const ASSUMED_PARTITIONS: i32 = 50;
const THROTTLE_PAUSE: Duration = Duration::from_secs(1);
/// A run ends if the quota of mutations lets nothing pass for so long.
const THROTTLE_PATIENCE: Duration = Duration::from_secs(600);

/// Each user's password, with its iterations.
pub(crate) type Passwords = BTreeMap<String, (String, i32)>;

/// Returns the failures of the first stage that has any. The later stages rely on that one, so they are left.
pub(crate) async fn execute(cluster: &Cluster, plan: &Plan, passwords: &Passwords) -> Vec<String> {
    for changes in plan.stages.values() {
        let mut failures = Vec::from_iter(change_acls(cluster, changes).await.err());
        let mut refused = change_topics(cluster, changes, false).await;
        refused.extend(change_singly(cluster, changes, passwords).await);
        for (change, error) in refused {
            failures.push(format!(
                "{}: {error}",
                report::lines(std::slice::from_ref(change)).join(", ")
            ));
        }
        if !failures.is_empty() {
            return failures;
        }
        // A broker checks the next stage against its own metadata.
        cluster.settle().await;
    }
    Vec::new()
}

/// Asks the cluster whether it would create the new topics, and returns why not. New defaults could change
/// its answer, and so could new permissions.
pub(crate) async fn refused_topics(cluster: &Cluster, plan: &Plan) -> BTreeMap<String, String> {
    let sets_defaults = [Stage::MilderDefaults, Stage::StricterDefaults]
        .iter()
        .any(|it| plan.stages.contains_key(it));
    let Some(changes) = plan.stages.get(&Stage::NewTopics).filter(|_| !sets_defaults) else {
        return BTreeMap::new();
    };
    let lasting = [
        ErrorCode::PolicyViolation,
        ErrorCode::InvalidConfig,
        ErrorCode::InvalidReplicationFactor,
    ];
    let refusals = change_topics(cluster, changes, true).await.into_iter();
    refusals
        .filter(|(_, error)| lasting.contains(&error.code()))
        .filter_map(|(change, error)| Some((topic_and_records(change)?.0.to_owned(), error.to_string())))
        .collect()
}

async fn change_acls(cluster: &Cluster, changes: &[Change]) -> Result<(), String> {
    let (mut added, mut removed) = (Vec::new(), Vec::new());
    for change in changes {
        match change {
            Change::AddAcl(acl) => added.push(acl.clone()),
            Change::RemoveAcl(acl) => removed.push(acl.clone()),
            _ => {}
        }
    }
    let outcome = change_in_order(cluster, &added, &removed).await;
    outcome
        .and_then(|uncreated| uncreated.check())
        .map_err(|error| match error {
            CopyError::Destination(error) => format!("the ACLs: {error}"),
            error => error.to_string(),
        })
}

/// Makes the changes that need a request each, side by side.
async fn change_singly<'a>(
    cluster: &Cluster,
    changes: &'a [Change],
    passwords: &Passwords,
) -> Vec<(&'a Change, ClusterError)> {
    let send = async |change: &'a Change| {
        let result = match change {
            Change::Defaults(edits) => {
                cluster
                    .alter_configs_of(&ConfigResource::broker_default(), config_changes(edits))
                    .await
            }
            Change::Quota(entity, edits) => {
                let rates = edits
                    .iter()
                    .map(|(key, (_, new))| (key.as_str(), new.as_ref().and_then(|it| it.parse().ok())));
                cluster.alter_quotas(entity, &Vec::from_iter(rates)).await
            }
            Change::SetPassword(user, mechanism) => {
                let (password, iterations) = passwords
                    .get(user)
                    .map_or(("", 0), |(text, count)| (text.as_str(), *count));
                let credential = NewCredential {
                    mechanism: *mechanism,
                    iterations,
                    password,
                };
                cluster.alter_scram_user(user, &[credential], &[]).await
            }
            Change::RemovePassword(user, mechanism) => {
                cluster.alter_scram_user(user, &[], &[*mechanism]).await
            }
            _ => Ok(()),
        };
        result.err().map(|error| (change, error))
    };
    let outcomes: Vec<_> = overlapped(changes.iter().map(send)).collect().await;
    outcomes.into_iter().flatten().collect()
}

/// The topic of a change, and how many records the controller writes for it.
fn topic_and_records(change: &Change) -> Option<(&str, usize)> {
    let count = |partitions: i32| partitions.unsigned_abs() as usize;
    match change {
        Change::CreateTopic(name, topic) => Some((
            name,
            1 + count(topic.partitions.unwrap_or(ASSUMED_PARTITIONS)) + topic.configs.len(),
        )),
        Change::Configure(name, edits) => Some((name, edits.len())),
        Change::Grow(name, old, new) => Some((name, count(new - old))),
        Change::DeleteTopic(name) => Some((name, 1)),
        _ => None,
    }
}

/// Sends one batch after the other, since the controller takes them in turn anyway. Only creations can be
/// validated.
async fn change_topics<'a>(
    cluster: &Cluster,
    changes: &'a [Change],
    only_validates: bool,
) -> Vec<(&'a Change, ClusterError)> {
    let mut pending = Vec::from_iter(changes.iter().filter_map(|it| Some((it, topic_and_records(it)?))));
    let (mut failures, mut last_progress) = (Vec::new(), Instant::now());
    while let Some(&(first, _)) = pending.first() {
        let mut records = 0;
        let fits = |&(change, (_, count)): &(&Change, (&str, usize))| {
            let fits = records == 0 || records + count <= RECORDS_PER_REQUEST;
            let is_taken = fits && std::mem::discriminant(change) == std::mem::discriminant(first);
            records += if is_taken { count } else { 0 };
            is_taken
        };
        let batch: Vec<_>;
        (batch, pending) = pending.into_iter().partition(fits);
        let mut results = match send_batch(
            cluster,
            &Vec::from_iter(batch.iter().map(|it| it.0)),
            only_validates,
        )
        .await
        {
            Ok(results) => results,
            Err(error) => {
                failures.push((first, error));
                break;
            }
        };
        let mut is_throttled = false;
        for item @ (change, (name, _)) in batch {
            let result = results
                .remove(name)
                .unwrap_or_else(|| Err(ClusterError::left_out(name)));
            match (result.as_ref().err().map(ClusterError::code), change) {
                (Some(ErrorCode::ThrottlingQuotaExceeded), _)
                    if !only_validates && last_progress.elapsed() < THROTTLE_PATIENCE =>
                {
                    is_throttled = true;
                    pending.push(item);
                }
                // An attempt whose answer was lost may have done this. The final survey shows if it did.
                (None, _)
                | (Some(ErrorCode::TopicAlreadyExists), Change::CreateTopic(..))
                | (Some(ErrorCode::UnknownTopicOrPartition), Change::DeleteTopic(_)) => {
                    last_progress = Instant::now();
                }
                _ => failures.extend(result.err().map(|error| (change, error))),
            }
        }
        if is_throttled {
            cluster.note_delay(
                last_progress.elapsed(),
                "The user's controller_mutation_rate is used up.",
            );
            sleep(THROTTLE_PAUSE).await;
        }
    }
    failures
}

/// The changes are all of one kind.
async fn send_batch(
    cluster: &Cluster,
    batch: &[&Change],
    only_validates: bool,
) -> ClusterResult<ByTopic<()>> {
    let (mut created, mut deleted) = (Vec::new(), Vec::new());
    let (mut configured, mut grown) = (BTreeMap::new(), BTreeMap::new());
    for change in batch {
        match change {
            Change::CreateTopic(name, topic) => created.push(creatable(name, topic)),
            Change::DeleteTopic(name) => deleted.push(name.as_str()),
            Change::Configure(name, edits) => {
                _ = configured.insert(ConfigResource::topic(name), config_changes(edits))
            }
            Change::Grow(name, _, count) => {
                _ = grown.insert(
                    name.as_str(),
                    NewPartitions {
                        count: *count,
                        assignment: None,
                    },
                )
            }
            _ => {}
        }
    }
    if !created.is_empty() {
        create_topics(cluster, created, only_validates).await
    } else if !deleted.is_empty() {
        cluster.delete_topics(&deleted).await
    } else if !grown.is_empty() {
        cluster.create_partitions(&grown).await
    } else {
        let results = cluster.alter_configs(&configured).await?.into_iter();
        Ok(results
            .map(|(resource, result)| (resource.name.to_string(), result))
            .collect())
    }
}

fn config_changes(edits: &Edits) -> Vec<ConfigChange> {
    Vec::from_iter(edits.iter().map(|(key, (_, new))| match new {
        Some(value) => ConfigChange::Set(key.clone(), value.clone()),
        None => ConfigChange::Delete(key.clone()),
    }))
}

fn creatable(name: &str, topic: &Topic) -> CreatableTopic {
    let configs = topic.configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    });
    CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(topic.partitions.unwrap_or(-1))
        .with_replication_factor(topic.replication_factor.unwrap_or(-1))
        .with_configs(configs.collect())
}

async fn create_topics(
    cluster: &Cluster,
    topics: Vec<CreatableTopic>,
    only_validates: bool,
) -> ClusterResult<ByTopic<()>> {
    let timeout_ms = cluster
        .settings()
        .request_timeout
        .as_millis()
        .try_into()
        .unwrap_or(i32::MAX);
    let request = CreateTopicsRequest::default()
        .with_topics(topics)
        .with_validate_only(only_validates)
        .with_timeout_ms(timeout_ms);
    let read = |response: CreateTopicsResponse| {
        let mut results = ByTopic::new();
        for topic in &response.topics {
            match check(topic.error_code, topic.error_message.as_ref()) {
                Err(error) if error.is_misrouted() => return Err(error),
                result => results.insert(topic.name.to_string(), result),
            };
        }
        Ok(results)
    };
    cluster.call(Route::Any, |_| request.clone(), read).await
}
