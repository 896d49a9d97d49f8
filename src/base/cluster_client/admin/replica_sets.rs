//! Shows partitions and the quorum alike as sets of replicas, and says whether a set can do without a node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::log_dirs::LogDir;
use super::reassignments::Reassignment;
use crate::{Cluster, ClusterError, ClusterResult, Metadata};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState};

pub const MIN_ISR: &str = "min.insync.replicas";
/// A voter that has not fetched for this long counts as gone. One that is alive fetches about twice a second.
pub const VOTER_PATIENCE: Duration = Duration::from_secs(3);
const VOTER_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The replicas of a partition, or the voters of the quorum.
#[derive(Debug, Clone, Default)]
pub struct ReplicaSet {
    /// `None` for the quorum.
    pub partition: Option<TopicPartition>,
    pub leader: Option<i32>,
    /// This leaves out the replicas that a reassignment is still filling.
    pub members: Vec<i32>,
    pub in_sync: Vec<i32>,
    pub offline: Vec<i32>,
    /// Writes need this many replicas in sync.
    pub required: usize,
    pub is_reassigning: bool,
}

impl ReplicaSet {
    /// One set for each partition. `min_isr` gives the `min.insync.replicas` of a topic.
    pub fn of_partitions(
        metadata: &Metadata,
        reassignments: &BTreeMap<TopicPartition, Reassignment>,
        min_isr: impl Fn(&str) -> usize,
    ) -> Vec<Self> {
        let mut sets = Vec::new();
        for (name, topic) in metadata.known_topics() {
            let (required, name) = (min_isr(name), std::sync::Arc::<str>::from(name));
            for state in &topic.partitions {
                let partition = TopicPartition::new(name.clone(), state.index);
                let reassignment = reassignments.get(&partition);
                let mut members = state.replicas.clone();
                if let Some(reassignment) = reassignment {
                    members.retain(|id| !reassignment.adding.contains(id));
                }
                sets.push(Self {
                    partition: Some(partition),
                    leader: state.leader,
                    members,
                    in_sync: state.isr.clone(),
                    offline: state.offline_replicas.clone(),
                    required,
                    is_reassigning: reassignment.is_some(),
                });
            }
        }
        sets
    }

    /// The quorum as it concerns the controller `node`. `is_in_sync` judges each member.
    fn of_quorum(quorum: PartitionData, node: i32, is_in_sync: impl Fn(&ReplicaState) -> bool) -> Self {
        let voters: Vec<i32> = quorum
            .current_voters
            .iter()
            .map(|voter| voter.replica_id.0)
            .collect();
        let (members, required, mut replicas) = if voters.contains(&node) {
            let majority = voters.len() / 2 + 1;
            (voters, majority, quorum.current_voters)
        } else {
            // A controller without a vote forms a set of its own. The quorum does not need it, but the caller
            // still learns whether it has caught up.
            (vec![node], 0, quorum.observers)
        };
        replicas.retain(|replica| members.contains(&replica.replica_id.0) && is_in_sync(replica));
        Self {
            leader: Some(quorum.leader_id.0),
            required,
            members,
            in_sync: replicas.iter().map(|replica| replica.replica_id.0).collect(),
            ..Self::default()
        }
    }

    pub fn name(&self) -> String {
        self.partition
            .as_ref()
            .map_or("the controller quorum".to_owned(), ToString::to_string)
    }

    /// True if too few replicas would be in sync without this node.
    pub fn needs(&self, node: i32) -> bool {
        self.in_sync.contains(&node) && self.in_sync.len() <= self.required
    }

    /// False if the set needs each of its members even when all are in sync.
    pub fn has_spare(&self) -> bool {
        self.members.len() > self.required
    }
}

impl Cluster {
    /// The `min.insync.replicas` of these topics. Those that no longer exist are left out.
    pub async fn min_isrs(
        &self,
        topics: impl Iterator<Item = &str>,
    ) -> ClusterResult<BTreeMap<String, usize>> {
        let resources: Vec<_> = topics.map(ConfigResource::topic).collect();
        let mut values = BTreeMap::new();
        for (topic, configs) in self.describe_configs(&resources, Some(&[MIN_ISR])).await? {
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

    /// The topics in `log_dirs` that this client may not describe. Metadata for all topics silently leaves
    /// them out, but a broker's log directories show all its replicas.
    pub async fn hidden_topics(
        &self,
        metadata: &Metadata,
        log_dirs: impl Iterator<Item = &LogDir>,
    ) -> ClusterResult<Vec<String>> {
        let stored = log_dirs
            .flat_map(|directory| &directory.replicas)
            .map(|replica| &*replica.partition.topic);
        let unlisted: BTreeSet<&str> = stored
            .filter(|topic| !metadata.topics.contains_key(*topic))
            .collect();
        // A topic may also be unlisted because it has just been created or deleted.
        self.hidden_among(&Vec::from_iter(unlisted)).await
    }

    /// Those of `names` that this client may not describe. Kafka does not say whether such a topic exists.
    pub async fn hidden_among(&self, names: &[&str]) -> ClusterResult<Vec<String>> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let mut topics = self.metadata(Some(names)).await?.topics;
        topics.retain(|_, topic| {
            topic
                .as_ref()
                .is_err_and(|error| error.code() == ErrorCode::TopicAuthorizationFailed)
        });
        Ok(topics.into_keys().collect())
    }

    /// The quorum as it concerns the controller `node`. A voter that has just stopped still looks up to date,
    /// so each must fetch again to count as in sync. This polls until all have, or for `VOTER_PATIENCE`.
    pub async fn watch_voters(&self, node: i32) -> ClusterResult<ReplicaSet> {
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
            let is_in_sync = |replica: &ReplicaState| {
                let has_fetched_again = began_ms.is_none_or(|began| replica.last_fetch_timestamp > began);
                let has_caught_up = committed >= 0 && replica.log_end_offset >= committed;
                has_fetched_again && has_caught_up
            };
            let set = ReplicaSet::of_quorum(quorum, node, is_in_sync);
            if set.in_sync.len() == set.members.len() || started.elapsed() >= VOTER_PATIENCE {
                return Ok(set);
            }
        }
    }
}
