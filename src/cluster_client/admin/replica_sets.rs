//! Shows partitions and the quorum alike as sets of replicas, and says whether a set can do without a node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::log_dirs::LogDir;
use super::reassignments::Reassignment;
use crate::cluster_client::{Cluster, ClusterError, ClusterResult, Metadata};
use crate::common::{ConfigResource, TopicPartition};
use crate::protocol::ErrorCode;
use crate::stable_sort::CollectByInsert;

pub(crate) const MIN_ISR: &str = "min.insync.replicas";
/// A voter that has not fetched for this long counts as gone. One that is alive fetches about twice a second.
pub(crate) const VOTER_PATIENCE: Duration = Duration::from_secs(3);
const VOTER_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The replicas of a partition, or the voters of the quorum.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReplicaSet {
    /// The quorum has none.
    pub(crate) partition: Option<TopicPartition>,
    pub(crate) leader: Option<i32>,
    /// This leaves out the replicas that a reassignment is still filling.
    pub(crate) members: Vec<i32>,
    pub(crate) in_sync: Vec<i32>,
    pub(crate) offline: Vec<i32>,
    /// Writes need this many replicas in sync.
    pub(crate) required: usize,
    pub(crate) is_reassigning: bool,
}

impl ReplicaSet {
    /// One set for each partition. `min_isr` gives the `min.insync.replicas` of a topic.
    pub(crate) fn of_partitions(
        metadata: &Metadata,
        reassignments: &BTreeMap<TopicPartition, Reassignment>,
        min_isr: impl Fn(&str) -> usize,
    ) -> Vec<Self> {
        let mut sets = Vec::new();
        for (name, topic) in metadata.known_topics() {
            let (required, name) = (min_isr(name), std::sync::Arc::<str>::from(name));
            for it in &topic.partitions {
                let partition = TopicPartition::new(name.clone(), it.index);
                let reassignment = reassignments.get(&partition);
                let mut members = it.replicas.clone();
                members.retain(|id| reassignment.is_none_or(|moving| !moving.adding.contains(id)));
                sets.push(Self {
                    partition: Some(partition),
                    leader: it.leader,
                    members,
                    in_sync: it.isr.clone(),
                    offline: it.offline_replicas.clone(),
                    required,
                    is_reassigning: reassignment.is_some(),
                });
            }
        }
        sets
    }

    pub(crate) fn name(&self) -> String {
        self.partition
            .as_ref()
            .map_or("the controller quorum".to_owned(), ToString::to_string)
    }

    /// True if too few replicas would be in sync without this node.
    pub(crate) fn needs(&self, node: i32) -> bool {
        self.in_sync.contains(&node) && self.in_sync.len() <= self.required
    }

    /// False if the set needs each of its members even when all are in sync.
    pub(crate) fn has_spare(&self) -> bool {
        self.members.len() > self.required
    }
}

impl Cluster {
    /// The `min.insync.replicas` of these topics. Those that no longer exist are left out.
    pub(crate) async fn min_isrs(
        &self,
        topics: impl Iterator<Item = &str>,
    ) -> ClusterResult<BTreeMap<String, usize>> {
        let resources: Vec<_> = topics.map(ConfigResource::topic).collect();
        let mut values = BTreeMap::new();
        for (topic, configs) in self.describe_configs(&resources, Some(&[MIN_ISR]), false).await? {
            let configs = match configs {
                Err(error) if error.code() == ErrorCode::UnknownTopicOrPartition => continue,
                Err(error) => {
                    return Err(ClusterError::api(
                        error.code(),
                        format!("{MIN_ISR} of {}: {error}", topic.name),
                    ));
                }
                Ok(configs) => configs,
            };
            let entry = configs.iter().find(|entry| entry.name.as_str() == MIN_ISR);
            let value = entry.and_then(|entry| entry.value.as_ref()?.parse().ok());
            let missing =
                || ClusterError::Invalid(format!("The response lacks {MIN_ISR} of {}.", topic.name));
            values.insert(topic.name.to_string(), value.ok_or_else(missing)?);
        }
        Ok(values)
    }

    /// The topics in `log_dirs` that this client may not describe. A list of all topics leaves them out
    /// without a word, but a broker lists all its replicas.
    pub(crate) async fn hidden_topics(
        &self,
        metadata: &Metadata,
        log_dirs: impl Iterator<Item = &LogDir>,
    ) -> ClusterResult<Vec<String>> {
        let stored = log_dirs
            .flat_map(|directory| &directory.replicas)
            .map(|it| &*it.partition.topic);
        let unlisted: BTreeSet<&str> = stored
            .filter(|topic| !metadata.topics.contains_key(*topic))
            .collect_by_insert();
        if unlisted.is_empty() {
            return Ok(Vec::new());
        }
        // A topic may also be unlisted because it has just been created or deleted, so these are asked for by
        // name.
        let mut topics = self.metadata(Some(&Vec::from_iter(unlisted))).await?.topics;
        topics.retain(|_, topic| {
            topic
                .as_ref()
                .is_err_and(|error| error.code() == ErrorCode::TopicAuthorizationFailed)
        });
        Ok(topics.into_keys().collect())
    }

    /// The quorum as it concerns the controller `node`. A voter that has just stopped still looks up to date,
    /// so each must fetch again to count as in sync.
    pub(crate) async fn watch_voters(&self, node: i32) -> ClusterResult<ReplicaSet> {
        let (first, started) = (self.describe_quorum().await?.partition, Instant::now());
        // This is the latest fetch before the watch began, by the leader's clock.
        let began_ms = first
            .current_voters
            .iter()
            .map(|voter| voter.last_fetch_timestamp)
            .max();
        let mut committed = first.high_watermark;
        loop {
            tokio::time::sleep(VOTER_POLL_INTERVAL).await;
            let quorum = self.describe_quorum().await?.partition;
            // A new leader has no high watermark at first, and nobody counts as in sync until it has.
            if committed < 0 {
                committed = quorum.high_watermark;
            }
            let ids: Vec<i32> = quorum
                .current_voters
                .iter()
                .map(|voter| voter.replica_id.0)
                .collect();
            let (mut voters, required, members) = match ids.contains(&node) {
                true => (quorum.current_voters, ids.len() / 2 + 1, ids),
                // The quorum does not need a controller without a vote, but that one has to catch up too.
                false => (quorum.observers, 0, vec![node]),
            };
            voters.retain(|voter| {
                let has_fetched_again = Some(voter.last_fetch_timestamp) > began_ms;
                let has_caught_up = (0..=voter.log_end_offset).contains(&committed);
                members.contains(&voter.replica_id.0) && has_fetched_again && has_caught_up
            });
            if voters.len() == members.len() || started.elapsed() >= VOTER_PATIENCE {
                return Ok(ReplicaSet {
                    leader: Some(quorum.leader_id.0),
                    required,
                    members,
                    in_sync: voters.iter().map(|voter| voter.replica_id.0).collect(),
                    ..ReplicaSet::default()
                });
            }
        }
    }
}
