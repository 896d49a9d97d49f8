//! Makes one value of what the parts of a cluster have answered, and judges it. Pure.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::set_json;
use crate::cluster_client::admin::lag::GroupLag;
use crate::cluster_client::admin::log_dirs::LogDir;
use crate::cluster_client::admin::quorum::Quorum;
use crate::cluster_client::admin::reassignments::Reassignment;
use crate::cluster_client::admin::registrations::Registrations;
use crate::cluster_client::admin::replica_sets::{ReplicaSet, VOTER_PATIENCE};
use crate::cluster_client::{ClusterError, ClusterResult, Metadata, Node};
use crate::common::TopicPartition;
use crate::protocol::internal_topics::GROUP_METADATA_TOPIC;
use crate::stable_sort::StableSort;

pub(crate) struct Answers {
    pub(crate) brokers: Vec<Node>,
    pub(crate) registrations: ClusterResult<Registrations>,
    pub(crate) log_dirs: BTreeMap<i32, ClusterResult<Vec<LogDir>>>,
    pub(crate) quorum: ClusterResult<Quorum>,
    pub(crate) metadata: ClusterResult<Metadata>,
    pub(crate) reassignments: ClusterResult<BTreeMap<TopicPartition, Reassignment>>,
    pub(crate) min_isrs: ClusterResult<BTreeMap<String, usize>>,
    /// The topics that brokers store, but that this user may not describe.
    pub(crate) hidden_topics: ClusterResult<Vec<String>>,
    pub(crate) lags: ClusterResult<Vec<GroupLag>>,
    pub(crate) coordinator_failures: BTreeMap<i32, ClusterError>,
}

/// A part that is `None` could not be read.
#[derive(Debug, Default)]
pub(crate) struct Overview {
    pub(crate) cluster_id: Option<String>,
    pub(crate) brokers: BTreeMap<i32, Broker>,
    pub(crate) voters: Option<Vec<Voter>>,
    pub(crate) partitions: Option<Partitions>,
    pub(crate) groups: Option<Vec<GroupLag>>,
    /// What could not be read, and why.
    pub(crate) unread: Vec<(Part, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Brokers,
    Quorum,
    Partitions,
    Groups,
}

#[derive(Debug, Default)]
pub(crate) struct Broker {
    pub(crate) node: Option<Node>,
    pub(crate) state: BrokerState,
    pub(crate) replicas: usize,
    pub(crate) leaders: usize,
    pub(crate) log_dirs: Option<Vec<LogDir>>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum BrokerState {
    Running,
    /// It is not fenced, but has not answered.
    Silent,
    Fenced,
    /// Partitions have replicas on it, but the cluster does not list it.
    #[default]
    Missing,
}

#[derive(Debug)]
pub(crate) struct Voter {
    pub(crate) id: i32,
    pub(crate) is_leader: bool,
    pub(crate) lag: Option<i64>,
    /// By the leader's clock. It is `None` if the voter has never fetched from this leader.
    pub(crate) last_fetch_ms_ago: Option<i64>,
}

#[derive(Debug, Default)]
pub(crate) struct Partitions {
    pub(crate) topics: usize,
    pub(crate) total: usize,
    /// The worst come first.
    pub(crate) in_trouble: Vec<(Trouble, ReplicaSet)>,
}

/// A partition is listed with the first of these that it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trouble {
    Offline,
    UnderMinIsr,
    UnderReplicated,
    Reassigning,
}

impl Overview {
    pub(crate) fn of(answers: Answers) -> Self {
        let mut it = Self::default();
        it.add_brokers(answers.brokers, answers.registrations, answers.log_dirs);
        let voters = answers.quorum.and_then(|quorum| voters_of(&quorum));
        let what = match &voters {
            Err(ClusterError::TimedOut(_)) => "the quorum, which may have no leader",
            _ => "the quorum",
        };
        it.voters = it.ok_or_note(Part::Quorum, what, voters);
        let moves = it.ok_or_note(Part::Partitions, "the reassignments", answers.reassignments);
        let min_isrs = it
            .ok_or_note(Part::Partitions, "the min ISR", answers.min_isrs)
            .unwrap_or_default();
        let hidden = it
            .ok_or_note(Part::Partitions, "all topics", answers.hidden_topics)
            .unwrap_or_default();
        if !hidden.is_empty() {
            let text = format!(
                "Cannot read {} topic(s), which this user may not describe.",
                hidden.len()
            );
            it.unread.push((Part::Partitions, text));
        }
        if let Some(metadata) = it.ok_or_note(Part::Partitions, "the topics", answers.metadata) {
            let min_isr = |topic: &str| min_isrs.get(topic).copied().unwrap_or(0);
            it.add_partitions(
                &metadata,
                ReplicaSet::of_partitions(&metadata, &moves.unwrap_or_default(), min_isr),
            );
        }
        it.groups = it.ok_or_note(Part::Groups, "the ends of partitions", answers.lags);
        let without_end = it
            .groups
            .iter()
            .flatten()
            .filter(|group| group.partitions_without_end > 0);
        if let count @ 1.. = without_end.count() {
            let text = format!("Cannot read the ends of some partitions, so {count} group(s) may lag more.");
            it.unread.push((Part::Groups, text));
        }
        for (id, error) in answers.coordinator_failures {
            it.ok_or_note::<()>(Part::Groups, &format!("the groups of broker {id}"), Err(error));
        }
        it
    }

    /// Returns the value of `answer`, or notes in `unread` why there is none.
    fn ok_or_note<T>(&mut self, part: Part, what: &str, answer: ClusterResult<T>) -> Option<T> {
        answer
            .map_err(|error| self.unread.push((part, format!("Cannot read {what}: {error}"))))
            .ok()
    }

    fn add_brokers(
        &mut self,
        unfenced: Vec<Node>,
        registrations: ClusterResult<Registrations>,
        mut log_dirs: BTreeMap<i32, ClusterResult<Vec<LogDir>>>,
    ) {
        let registrations = self.ok_or_note(Part::Brokers, "the fenced brokers", registrations);
        self.cluster_id = registrations.as_ref().map(|it| it.cluster_id.clone());
        let registered = registrations
            .into_iter()
            .flat_map(|it| it.nodes)
            .map(|it| (it.node, it.is_fenced));
        let nodes = unfenced.into_iter().map(|node| (node, false)).chain(registered);
        // A registration comes later, so it replaces the entry of the same broker and says if it is fenced.
        for (id, (node, is_fenced)) in BTreeMap::from_iter(nodes.map(|it| (it.0.id, it))) {
            let answer = log_dirs.remove(&id);
            let state = match answer {
                _ if is_fenced => BrokerState::Fenced,
                Some(Err(ClusterError::Unanswered(_))) => BrokerState::Silent,
                _ => BrokerState::Running,
            };
            let log_dirs = answer
                .and_then(|it| self.ok_or_note(Part::Brokers, &format!("the disks of broker {id}"), it));
            self.brokers.insert(
                id,
                Broker {
                    node: Some(node),
                    state,
                    log_dirs,
                    ..Broker::default()
                },
            );
        }
    }

    fn add_partitions(&mut self, metadata: &Metadata, sets: Vec<ReplicaSet>) {
        for partition in metadata.known_topics().flat_map(|(_, topic)| &topic.partitions) {
            for id in &partition.replicas {
                let broker = self.brokers.entry(*id).or_default();
                broker.replicas += 1;
                broker.leaders += usize::from(partition.leader == Some(*id));
            }
        }
        for (name, topic) in &metadata.topics {
            self.ok_or_note(Part::Partitions, name, topic.as_ref().map_err(Clone::clone));
        }
        let of_groups = metadata
            .topic(GROUP_METADATA_TOPIC)
            .into_iter()
            .flat_map(|topic| &topic.partitions);
        if let count @ 1.. = of_groups.filter(|partition| partition.leader.is_none()).count() {
            let text =
                format!("Cannot read the groups in {count} offline partition(s) of {GROUP_METADATA_TOPIC}.");
            self.unread.push((Part::Groups, text));
        }
        let total = sets.len();
        // A partition whose leader does not answer counts as offline, although the metadata names that
        // leader: without a quorum, nobody takes a partition from a broker that has died.
        let is_silent = |id| {
            self.brokers
                .get(&id)
                .is_some_and(|it| it.state == BrokerState::Silent)
        };
        let trouble = |set: &ReplicaSet| match set.leader.is_some_and(is_silent) {
            true => Some(Trouble::Offline),
            false => Trouble::of(set),
        };
        let mut in_trouble: Vec<_> = sets
            .into_iter()
            .filter_map(|set| Some((trouble(&set)?, set)))
            .collect();
        in_trouble.stable_sort_by_key(|(trouble, _)| *trouble);
        self.partitions = Some(Partitions {
            topics: metadata.topics.len(),
            total,
            in_trouble,
        });
    }

    /// Reassignments, cordons and lag are part of normal work.
    pub(crate) fn has_trouble(&self) -> bool {
        let mut partitions = self.partitions.iter().flat_map(|it| &it.in_trouble);
        let mut log_dirs = self
            .brokers
            .values()
            .flat_map(|broker| broker.log_dirs.iter().flatten());
        self.brokers
            .values()
            .any(|broker| broker.state != BrokerState::Running)
            || log_dirs.any(|directory| directory.error.is_some())
            || self.voters.iter().flatten().any(Voter::is_silent)
            || partitions.any(|(trouble, _)| *trouble != Trouble::Reassigning)
    }

    pub(crate) fn json(&self) -> Value {
        let brokers = self
            .brokers
            .iter()
            .map(|(id, broker)| broker.json(*id, self.partitions.is_some()));
        let quorum = self.voters.as_ref().map(|voters| {
            let leader = voters.iter().find(|voter| voter.is_leader).map(|voter| voter.id);
            let voters = voters.iter().map(|it| {
                json!({
                    "id": it.id, "lag": it.lag, "last_fetch_ms_ago": it.last_fetch_ms_ago,
                    "is_silent": it.is_silent(),
                })
            });
            json!({ "leader_id": leader, "voters": Value::from_iter(voters) })
        });
        let partitions = self.partitions.as_ref().map(|it| {
            let in_trouble = it.in_trouble.iter().map(|(trouble, set)| {
                let mut document = set_json(set);
                // A min ISR of 0 was not read, and becomes null.
                document["required"] = json!(Some(set.required).filter(|required| *required > 0));
                document["trouble"] = json!(trouble.name().to_lowercase().replace([' ', '-'], "_"));
                document["is_reassigning"] = json!(set.is_reassigning);
                document
            });
            json!({ "topics": it.topics, "total": it.total, "in_trouble": Value::from_iter(in_trouble) })
        });
        let groups = self.groups.as_ref().map(|groups| {
            Value::from_iter(groups.iter().map(|it| {
                json!({
                    "group_id": it.group_id, "state": it.state, "lag": it.lag, "partitions": it.partitions,
                    "partitions_without_end": it.partitions_without_end,
                })
            }))
        });
        let unread = self
            .unread
            .iter()
            .map(|(part, text)| json!({ "part": format!("{part:?}").to_lowercase(), "message": text }));
        json!({
            "cluster_id": self.cluster_id, "has_trouble": self.has_trouble(),
            "brokers": Value::from_iter(brokers),
            "quorum": quorum, "partitions": partitions, "groups": groups, "unread": Value::from_iter(unread),
        })
    }
}

impl Broker {
    pub(crate) fn state_name(&self) -> String {
        format!("{:?}", self.state).to_lowercase()
    }

    pub(crate) fn bytes(&self) -> Option<u64> {
        Some(
            self.log_dirs
                .as_ref()?
                .iter()
                .map(stored_bytes)
                .fold(0, u64::saturating_add),
        )
    }

    fn json(&self, id: i32, has_counts: bool) -> Value {
        let log_dirs = self.log_dirs.as_ref().map(|log_dirs| {
            Value::from_iter(log_dirs.iter().map(|it| {
                json!({
                    "path": it.path, "bytes": stored_bytes(it), "total_bytes": it.total_bytes,
                    "usable_bytes": it.usable_bytes, "is_cordoned": it.is_cordoned,
                    "is_offline": it.error.is_some(),
                })
            }))
        });
        let node = self.node.as_ref();
        json!({
            "id": id, "address": node.map(|it| it.address.to_string()),
            "rack": node.and_then(|it| it.rack.as_ref()),
            "state": self.state_name(), "replicas": has_counts.then_some(self.replicas),
            "leaders": has_counts.then_some(self.leaders), "bytes": self.bytes(), "log_dirs": log_dirs,
        })
    }
}

pub(crate) fn stored_bytes(directory: &LogDir) -> u64 {
    let sizes = directory
        .replicas
        .iter()
        .map(|it| it.size_bytes.max(0).cast_unsigned());
    sizes.fold(0, u64::saturating_add)
}

impl Voter {
    pub(crate) fn is_silent(&self) -> bool {
        self.last_fetch_ms_ago
            .is_none_or(|ms| u128::from(ms.unsigned_abs()) > VOTER_PATIENCE.as_millis())
    }
}

fn voters_of(quorum: &Quorum) -> ClusterResult<Vec<Voter>> {
    let leader = quorum.leader()?;
    let behind = |of_leader: i64, own: i64| (own >= 0).then(|| of_leader.saturating_sub(own).max(0));
    let voters = quorum.partition.current_voters.iter().map(|it| Voter {
        id: it.replica_id.0,
        is_leader: it.replica_id == leader.replica_id,
        lag: behind(leader.log_end_offset, it.log_end_offset),
        last_fetch_ms_ago: behind(leader.last_fetch_timestamp, it.last_fetch_timestamp),
    });
    let mut voters: Vec<_> = voters.collect();
    voters.stable_sort_by_key(|voter| voter.id);
    Ok(voters)
}

impl Trouble {
    fn of(set: &ReplicaSet) -> Option<Self> {
        match set.in_sync.len() {
            _ if set.leader.is_none() => Some(Self::Offline),
            // A broker never asks for more replicas in sync than the partition has.
            count if count < set.required.min(set.members.len()) => Some(Self::UnderMinIsr),
            count if count < set.members.len() => Some(Self::UnderReplicated),
            _ => set.is_reassigning.then_some(Self::Reassigning),
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::UnderMinIsr => "under min ISR",
            Self::UnderReplicated => "under-replicated",
            Self::Reassigning => "reassigning",
        }
    }
}
