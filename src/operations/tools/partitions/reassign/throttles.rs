//! Sets and clears the configs that limit the rate at which replicas are copied.

use std::collections::{BTreeMap, BTreeSet};

use super::plan::{Assignment, Plan};
use super::plural;
use crate::partitions::as_java_set;
use kavka_cluster_client::admin::configs::{
    ConfigChange, FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS, LOG_DIR_RATE,
};
use kavka_cluster_client::admin::reassignments::Reassignment;
use kavka_cluster_client::{Cluster, ClusterResult};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_shell::java_style::{distinct, joined};
use kavka_shell::{Call, ToolResult, say};

/// The replicas that send and receive copies, each as `PARTITION:BROKER`, as in a topic's configs.
#[derive(Debug, Default)]
struct ThrottledReplicas {
    sources: BTreeSet<String>,
    destinations: BTreeSet<String>,
}

/// What a throttle between brokers applies to.
#[derive(Debug, Default)]
pub(super) struct Throttled<'a> {
    topics: BTreeMap<&'a str, ThrottledReplicas>,
    brokers: BTreeSet<i32>,
}

impl<'a> Throttled<'a> {
    /// `current` and `proposed` are the replicas of the plan's partitions now and afterwards. A topic's lists
    /// of throttled replicas are replaced as a whole, so they must also name the moves that are under way.
    pub(super) fn of(
        under_way: &'a BTreeMap<TopicPartition, Reassignment>,
        current: &'a Assignment,
        proposed: &Assignment,
    ) -> Self {
        let mut throttled = Self::default();
        for (partition, moving) in under_way {
            let replicas = moving.replicas.iter().copied();
            let sources: Vec<i32> = replicas.filter(|id| !moving.adding.contains(id)).collect();
            // If the plan names this partition too, its brokers replace those of the move.
            let targets = proposed.get(partition).unwrap_or(&moving.adding);
            throttled.add(partition, &sources, targets);
        }
        for (partition, sources) in current {
            if !under_way.contains_key(partition) {
                throttled.add(partition, sources, proposed.get(partition).unwrap_or(sources));
            }
        }
        throttled
    }

    fn add(&mut self, partition: &'a TopicPartition, sources: &[i32], targets: &[i32]) {
        let name = |broker: &i32| format!("{}:{broker}", partition.partition);
        let replicas = self.topics.entry(&partition.topic).or_default();
        replicas.sources.extend(sources.iter().map(name));
        replicas
            .destinations
            .extend(targets.iter().filter(|id| !sources.contains(id)).map(name));
        self.brokers.extend(sources.iter().chain(targets));
    }

    pub(super) async fn limit_to(&self, cluster: &Cluster, rate: i64) -> ClusterResult<()> {
        let topics = self.topics.iter().map(|(name, throttled)| {
            let lists = [
                (LEADER_REPLICAS, &throttled.sources),
                (FOLLOWER_REPLICAS, &throttled.destinations),
            ];
            let changes = lists.map(|(key, replicas)| set(key, joined(replicas, ",")));
            (ConfigResource::topic(name), changes.to_vec())
        });
        alter(cluster, topics).await?;
        let changes = [set(LEADER_RATE, rate), set(FOLLOWER_RATE, rate)];
        alter(
            cluster,
            self.brokers
                .iter()
                .map(|id| (ConfigResource::broker(*id), changes.to_vec())),
        )
        .await
    }
}

pub(super) async fn limit_log_dir_moves(cluster: &Cluster, plan: &Plan, rate: i64) -> ClusterResult<()> {
    let brokers = plan
        .log_dirs
        .keys()
        .map(|replica| ConfigResource::broker(replica.broker));
    alter(
        cluster,
        brokers.map(|broker| (broker, vec![set(LOG_DIR_RATE, rate)])),
    )
    .await
}

/// Clears the throttles of all brokers, and of the plan's topics.
pub(super) async fn clear(call: &Call, cluster: &Cluster, plan: &Plan) -> ToolResult {
    let deletions = |keys: &[&str]| {
        keys.iter()
            .map(|key| ConfigChange::Delete((*key).to_owned()))
            .collect()
    };
    let running = cluster.nodes().await?;
    let brokers = distinct(running.iter().map(|node| node.id).chain(plan.brokers()).collect());
    announce_brokers(call, brokers.clone());
    let rates = [LEADER_RATE, FOLLOWER_RATE, LOG_DIR_RATE];
    let clear_rates = |ids: Vec<i32>| {
        let changes = ids
            .into_iter()
            .map(|id| (ConfigResource::broker(id), deletions(&rates)));
        alter(cluster, changes)
    };
    let (present, absent) = (brokers.into_iter()).partition(|id| running.iter().any(|node| node.id == *id));
    clear_rates(present).await?;

    let topics = distinct(Vec::from_iter(
        plan.entries.iter().map(|(partition, _)| &*partition.topic),
    ));
    announce_topics(call, topics.clone());
    let lists = [LEADER_REPLICAS, FOLLOWER_REPLICAS];
    let result = alter(
        cluster,
        topics
            .iter()
            .map(|name| (ConfigResource::topic(name), deletions(&lists))),
    )
    .await;
    // The tool ends only when the brokers know of the changes.
    cluster.settle().await;
    result?;
    // This fails unless those brokers return, and must not leave the topics throttled.
    Ok(clear_rates(absent).await?)
}

/// The brokers here and the topics below are printed in the order of Java's hash sets, as by Kafka's tool.
fn announce_brokers(call: &Call, brokers: Vec<i32>) {
    let (ending, ids) = (plural(brokers.len()), joined(as_java_set(brokers), ","));
    say!(call, "Clearing broker-level throttles on broker{ending} {ids}");
}

fn announce_topics(call: &Call, mut topics: Vec<&str>) {
    sort_as_java_hash_map(&mut topics, |name| name);
    let (ending, names) = (plural(topics.len()), topics.join(","));
    say!(call, "Clearing topic-level throttles on topic{ending} {names}");
}

fn set(key: &str, value: impl ToString) -> ConfigChange {
    ConfigChange::Set(key.to_owned(), value.to_string())
}

async fn alter(
    cluster: &Cluster,
    changes: impl Iterator<Item = (ConfigResource, Vec<ConfigChange>)>,
) -> ClusterResult<()> {
    cluster
        .alter_configs(&changes.collect())
        .await?
        .into_values()
        .collect()
}

#[cfg(test)]
mod throttles_test {
    use super::*;

    #[test]
    fn moves_under_way_stay_throttled_and_their_new_replicas_are_no_sources() {
        let partition = |index| TopicPartition::new("t", index);
        let moving = Reassignment {
            replicas: vec![2, 1],
            adding: vec![2],
            removing: vec![1],
        };
        let under_way = [(partition(0), moving.clone()), (partition(1), moving)].into();
        let current = [(partition(1), vec![2, 1]), (partition(10), vec![4])].into();
        let proposed = [(partition(1), vec![3]), (partition(10), vec![4, 5])].into();
        let throttled = Throttled::of(&under_way, &current, &proposed);
        assert_eq!(joined(&throttled.topics["t"].sources, ","), "0:1,10:4,1:1");
        assert_eq!(joined(&throttled.topics["t"].destinations, ","), "0:2,10:5,1:3");
        assert_eq!(joined(&throttled.brokers, ","), "1,2,3,4,5");
    }
}
