//! Lists and describes topics.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::arguments;
use kavka_cluster_client::admin::configs::ConfigEntry;
use kavka_cluster_client::admin::reassignments::Reassignment;
use kavka_cluster_client::admin::topics::{PARTITIONS_PER_RESPONSE, PartitionDescription, TopicDescription};
use kavka_cluster_client::{Cluster, Metadata};
use kavka_concepts::ids::uuid_text;
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_config::describe::ConfigSource;
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::is_internal;
use kavka_shell::java_style::joined;
use kavka_shell::{Call, Flags, ToolResult, fail};

type Filter = fn(&ShownPartition<'_>) -> bool;
type Reassignments = BTreeMap<TopicPartition, Reassignment>;

/// With any of these flags, only the partitions that pass one of their filters are shown.
pub(super) const FILTERS: [(&str, Filter); 4] = [
    ("under-replicated-partitions", |partition| {
        partition.in_sync() < partition.replication_factor()
    }),
    ("under-min-isr-partitions", |partition| {
        partition.leader.is_none() || partition.in_sync() < partition.min_in_sync
    }),
    ("at-min-isr-partitions", |partition| {
        partition.in_sync() == partition.min_in_sync
    }),
    ("unavailable-partitions", |partition| partition.leader.is_none()),
];

pub(super) async fn list(call: &Call, cluster: &Cluster) -> ToolResult {
    let metadata = cluster.metadata(None).await?;
    let names = chosen(call, &metadata)?;
    if call.out.is_json() {
        let entry = |name: &str| {
            let topic = metadata.topic(name).ok();
            json!({
                "name": name,
                "topic_id": topic.map(|topic| uuid_text(topic.id)),
                "is_internal": is_internal(name),
                "partition_count": topic.map(|topic| topic.partitions.len()),
            })
        };
        call.out
            .json(&json!({ "topics": Vec::from_iter(names.into_iter().map(entry)) }));
    } else {
        call.out.line(&names.join("\n"));
    }
    Ok(())
}

/// The sorted names that `--topic` and `--exclude-internal` choose.
fn chosen<'a>(call: &Call, metadata: &'a Metadata) -> ToolResult<Vec<&'a str>> {
    let names = metadata.topics.keys().map(String::as_str);
    let names = names.filter(|name| !is_excluded(call, name)).collect();
    match call.flags.text("topic")? {
        Some(pattern) => arguments::matching(pattern, names),
        None => Ok(names),
    }
}

fn is_excluded(call: &Call, name: &str) -> bool {
    is_internal(name) && call.flags.has("exclude-internal")
}

/// Like [`chosen`], but without `--if-exists` a pattern must match something.
pub(super) fn existing<'a>(call: &Call, metadata: &'a Metadata) -> ToolResult<Vec<&'a str>> {
    let names = chosen(call, metadata)?;
    require_match(call, &names)?;
    Ok(names)
}

pub(super) fn require_match(call: &Call, names: &[&str]) -> ToolResult {
    let pattern = call.flags.text("topic")?.unwrap_or_default();
    if names.is_empty() && !pattern.is_empty() && !call.flags.has("if-exists") {
        fail!("Topic '{pattern}' does not exist as expected");
    }
    Ok(())
}

pub(super) async fn describe(call: &Call, cluster: &Cluster) -> ToolResult {
    let (topics, running) = descriptions(call, cluster).await?;
    let resources = Vec::from_iter(topics.iter().map(|(name, _)| ConfigResource::topic(name)));
    let mut configs = cluster.describe_configs(&resources, None).await?;
    // A user who may not see the reassignments, or a cluster that cannot list them, still gets the topics.
    let reassignments = match cluster.list_reassignments().await {
        Err(error) if error.code() == ErrorCode::ClusterAuthorizationFailed => Reassignments::new(),
        Err(error) if error.code() == ErrorCode::UnsupportedVersion => Reassignments::new(),
        listed => listed?,
    };
    let mut documents = Vec::new();
    for ((name, topic), resource) in topics.iter().zip(&resources) {
        let configs = configs.remove(resource).transpose()?.unwrap_or_default();
        let shown = ShownTopic::new(name, topic, configs, &running, &reassignments);
        match shown.filtered(&call.flags) {
            Some(shown) if call.out.is_json() => documents.push(shown.json()),
            Some(shown) => call.out.print(&shown.text()),
            None => {}
        }
    }
    if call.out.is_json() {
        documents.sort_by(|one, other| one["name"].as_str().cmp(&other["name"].as_str()));
        call.out.json(&json!({ "topics": documents }));
    }
    Ok(())
}

/// Returns the chosen topics in the order of Kafka's tool, and the ids of the running brokers.
async fn descriptions(
    call: &Call,
    cluster: &Cluster,
) -> ToolResult<(Vec<(String, TopicDescription)>, BTreeSet<i32>)> {
    let id = call
        .flags
        .text("topic-id")?
        .map(arguments::topic_id)
        .transpose()?;
    let metadata = cluster.metadata(None).await?;
    let running = metadata.brokers.iter().map(|broker| broker.id).collect();
    // The id of all zeros names no topic, so it counts as if `--topic-id` were not given.
    if let Some(id) = id.filter(|id| !id.is_nil()) {
        let mut topics = metadata.known_topics();
        let found = topics.find(|(name, topic)| topic.id == id && !is_excluded(call, name));
        if found.is_none() && !call.flags.has("if-exists") {
            fail!("TopicId '{}' does not exist as expected", uuid_text(id));
        }
        let found = found.map(|(name, topic)| (name.to_owned(), topic.clone().into()));
        return Ok((Vec::from_iter(found), running));
    }
    let names = existing(call, &metadata)?;
    let limit = call.flags.number("partition-size-limit-per-response")?;
    let described = cluster.describe_topics(&names, limit.unwrap_or(PARTITIONS_PER_RESPONSE));
    let mut described = Vec::from_iter(described.await?);
    arguments::sort_as_admin_client(&mut described);
    let topics = described.into_iter().map(|(name, topic)| Ok((name, topic?)));
    Ok((topics.collect::<ToolResult<_>>()?, running))
}

/// True for a config that is not Kafka's default, also if it comes from the broker.
fn is_override(config: &ConfigEntry) -> bool {
    config.config_source != ConfigSource::DefaultConfig as i8
}

struct ShownTopic<'a> {
    name: &'a str,
    topic: &'a TopicDescription,
    replication_factor: usize,
    configs: Vec<ConfigEntry>,
    has_heading: bool,
    partitions: Vec<ShownPartition<'a>>,
}

pub(super) struct ShownPartition<'a> {
    described: &'a PartitionDescription,
    /// Only a running broker counts.
    leader: Option<i32>,
    min_in_sync: usize,
    reassignment: Option<&'a Reassignment>,
}

impl<'a> ShownTopic<'a> {
    fn new(
        name: &'a str,
        topic: &'a TopicDescription,
        configs: Vec<ConfigEntry>,
        running: &BTreeSet<i32>,
        reassignments: &'a Reassignments,
    ) -> Self {
        let min_in_sync = configs
            .iter()
            .find(|config| config.name.as_str() == "min.insync.replicas");
        let min_in_sync = min_in_sync
            .and_then(|config| config.value.as_ref()?.parse().ok())
            .unwrap_or(1);
        let show = |described: &'a PartitionDescription| ShownPartition {
            described,
            leader: described.state.leader.filter(|id| running.contains(id)),
            min_in_sync,
            reassignment: reassignments.get(&TopicPartition::new(name, described.state.index)),
        };
        let partitions = Vec::from_iter(topic.partitions.iter().map(show));
        Self {
            name,
            topic,
            replication_factor: partitions.first().map_or(0, ShownPartition::replication_factor),
            configs,
            has_heading: true,
            partitions,
        }
    }

    /// `--topics-with-overrides` keeps only the heading, and a filter only the partitions that pass it.
    /// Returns `None` if nothing of the topic is to be shown.
    fn filtered(mut self, flags: &Flags) -> Option<Self> {
        if flags.has("topics-with-overrides") {
            self.partitions.clear();
            return self.configs.iter().any(is_override).then_some(self);
        }
        let filters = Vec::from_iter(FILTERS.into_iter().filter(|(flag, _)| flags.has(flag)));
        if filters.is_empty() {
            return Some(self);
        }
        self.has_heading = false;
        self.partitions
            .retain(|partition| filters.iter().any(|(_, passes)| passes(partition)));
        (!self.partitions.is_empty()).then_some(self)
    }

    fn text(&self) -> String {
        let mut text = String::new();
        if self.has_heading {
            text += &format!("Topic: {}", self.name);
            if !self.topic.id.is_nil() {
                text += &format!("\tTopicId: {}", uuid_text(self.topic.id));
            }
            let mut configs = Vec::from_iter(&self.configs);
            // The order in a Java map depends on its size, so the defaults are dropped only after the sort.
            sort_as_java_hash_map(&mut configs, |config| config.name.as_str());
            configs.retain(|config| is_override(config));
            let config =
                |entry: &ConfigEntry| format!("{}={}", entry.name, entry.value.as_deref().unwrap_or("null"));
            text += &format!(
                "\tPartitionCount: {}\tReplicationFactor: {}\tConfigs: {}\n",
                self.topic.partitions.len(),
                self.replication_factor,
                joined(configs.into_iter().map(config), ",")
            );
        }
        text.extend(self.partitions.iter().map(|partition| partition.text(self.name)));
        text
    }

    fn json(&self) -> Value {
        let configs = self
            .configs
            .iter()
            .filter(|config| is_override(config))
            .map(|config| (config.name.as_str(), config.value.as_deref()));
        json!({
            "name": self.name,
            "topic_id": uuid_text(self.topic.id),
            "is_internal": self.topic.is_internal,
            "partition_count": self.topic.partitions.len(),
            "replication_factor": self.replication_factor,
            "configs": BTreeMap::from_iter(configs),
            "partitions": Vec::from_iter(self.partitions.iter().map(ShownPartition::json)),
        })
    }
}

impl ShownPartition<'_> {
    fn in_sync(&self) -> usize {
        self.described.state.isr.len()
    }

    /// Replicas that a reassignment is still adding do not count.
    fn replication_factor(&self) -> usize {
        let replicas = &self.described.state.replicas;
        // The reassignments were listed after the topic was described. One that has begun in between counts
        // only if `replicas` has a broker that it adds or removes.
        let is_shown = |reassignment: &&Reassignment| {
            reassignment
                .adding
                .iter()
                .chain(&reassignment.removing)
                .any(|id| replicas.contains(id))
        };
        match self.reassignment.filter(is_shown) {
            Some(reassignment) => reassignment
                .replicas
                .len()
                .saturating_sub(reassignment.adding.len()),
            None => replicas.len(),
        }
    }

    fn text(&self, topic: &str) -> String {
        let ids = |ids: &Vec<i32>| joined(ids, ",");
        let ids_if_known = |known: Option<&Vec<i32>>| known.map_or("N/A".to_owned(), ids);
        let moving = self.reassignment.map(|reassignment| {
            format!(
                "\tAdding Replicas: {}\tRemoving Replicas: {}",
                ids(&reassignment.adding),
                ids(&reassignment.removing)
            )
        });
        let state = &self.described.state;
        format!(
            "\tTopic: {topic}\tPartition: {}\tLeader: {}\tReplicas: {}\tIsr: {}{}\
             \tElr: {}\tLastKnownElr: {}\n",
            state.index,
            self.leader.map_or("none".to_owned(), |id| id.to_string()),
            ids(&state.replicas),
            ids(&state.isr),
            moving.unwrap_or_default(),
            ids_if_known(self.described.elr.as_ref()),
            ids_if_known(self.described.last_known_elr.as_ref()),
        )
    }

    fn json(&self) -> Value {
        let state = &self.described.state;
        json!({
            "partition": state.index,
            "leader": self.leader,
            "leader_epoch": state.leader_epoch,
            "replicas": state.replicas,
            "isr": state.isr,
            "offline_replicas": state.offline_replicas,
            "adding_replicas": self.reassignment.map(|moving| &moving.adding),
            "removing_replicas": self.reassignment.map(|moving| &moving.removing),
            "elr": self.described.elr,
            "last_known_elr": self.described.last_known_elr,
        })
    }
}

#[cfg(test)]
mod show_test {
    use super::*;
    use kavka_cluster_client::Partition;

    fn passed(leader: Option<i32>, isr: &[i32], reassignment: Option<&Reassignment>) -> Vec<&'static str> {
        let described = PartitionDescription {
            state: Partition {
                index: 0,
                leader,
                leader_epoch: 0,
                replicas: vec![1, 2, 3],
                isr: isr.to_vec(),
                offline_replicas: Vec::new(),
            },
            elr: None,
            last_known_elr: None,
        };
        let shown = ShownPartition {
            described: &described,
            leader,
            min_in_sync: 2,
            reassignment,
        };
        let passed = FILTERS.into_iter().filter(|(_, passes)| passes(&shown));
        passed
            .map(|(flag, _)| flag.trim_end_matches("-partitions"))
            .collect()
    }

    #[test]
    fn filters_find_partitions_in_trouble() {
        assert!(passed(Some(1), &[1, 2, 3], None).is_empty());
        assert_eq!(passed(Some(1), &[1, 2], None), ["under-replicated", "at-min-isr"]);
        assert_eq!(
            passed(None, &[], None),
            ["under-replicated", "under-min-isr", "unavailable"]
        );
    }

    #[test]
    fn a_replica_that_is_being_added_is_not_missing() {
        let growing = Reassignment {
            replicas: vec![1, 2, 3],
            adding: vec![3],
            removing: Vec::new(),
        };
        assert_eq!(passed(Some(1), &[1, 2], Some(&growing)), ["at-min-isr"]);
    }
}
