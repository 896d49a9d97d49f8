//! The recent changes that one node has recorded, and how those of several nodes become one list. Pure.
//!
//! Clients choose these names and values, so they may hold any character.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use crate::self_healing::JOURNAL;
use kavka_protocol::ApiKey;

/// A broker tries to forward a request for a minute, and the clocks of two nodes differ.
const FORWARDING_MS_MAX: i64 = 120_000;

/// Stands for the value of a key that a change removes.
pub const DELETED: &str = "(deleted)";

pub const THROTTLED_RATES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];
const THROTTLED_REPLICAS: [&str; 2] = [
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];

/// True for the configs that `kavka balance` and self-healing rewrite every few seconds, for hours.
pub fn is_config_of_moves(key: &str) -> bool {
    key == JOURNAL || THROTTLED_RATES.contains(&key) || THROTTLED_REPLICAS.contains(&key)
}

/// Each field that is set narrows the answer.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangesQuestion {
    pub since_ms: Option<i64>,
    /// Such as `User:alice`.
    pub user: Option<String>,
    pub topic: Option<String>,
    pub group: Option<String>,
}

impl ChangesQuestion {
    pub fn matches(&self, change: &Change) -> bool {
        let deed = &change.deed;
        let names = |kind, name: &String| deed.kind == kind && deed.name == *name;
        let names_topic = |topic| names(ResourceKind::Topic, topic) || deed.topic.as_ref() == Some(topic);
        self.since_ms.is_none_or(|since_ms| change.last_ms >= since_ms)
            && self.user.as_ref().is_none_or(|user| *user == change.actor.user)
            && self.topic.as_ref().is_none_or(names_topic)
            && self
                .group
                .as_ref()
                .is_none_or(|group| names(ResourceKind::Group, group))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeChanges {
    /// Each change after this time is listed. Earlier ones may be listed too.
    pub complete_since_ms: i64,
    /// How many events since the node's start are missing in its log or its audit file.
    pub lost_events: u64,
    /// The oldest comes first.
    pub changes: Vec<Change>,
}

/// What one request has done, or tried to do, to one resource.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    /// The node that has recorded it. The times are by its clock.
    pub node_id: i32,
    pub first_ms: i64,
    pub last_ms: i64,
    /// It is above 1 if repeats were summed up. Each key then has its last value.
    pub times: u64,
    pub actor: Actor,
    pub deed: Deed,
    pub outcome: ChangeOutcome,
    /// Such as `TOPIC_AUTHORIZATION_FAILED`. It is never a message, which could quote a secret.
    pub error: Option<String>,
    /// The id of the client's connection, which only the recording process knows.
    #[serde(skip)]
    pub connection: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Actor {
    /// Such as `User:alice`.
    pub user: String,
    /// The IP address.
    pub host: String,
    pub client_id: String,
    pub listener: String,
    /// True if another node has passed the request on. If that one is kavka, it has recorded it too.
    pub is_forwarded: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Deed {
    /// Such as `DeleteTopics`.
    pub request: String,
    /// A verb and its object, such as `delete topic` or `set offsets`.
    pub action: String,
    pub kind: ResourceKind,
    /// It is empty for the cluster and for a default.
    pub name: String,
    /// The topic whose offsets a group has changed, or whose ACLs decide about a subject.
    pub topic: Option<String>,
    /// Each is a key and its value. A value that may be a secret reads `(hidden)`.
    pub values: Vec<(String, String)>,
    /// What the configs or quotas among `values` were before, where the node has known that.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub before: Vec<(String, String)>,
    /// The configs that have gone because a replacement did not name them, with their former values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dropped: Vec<(String, String)>,
}

impl Deed {
    /// True if it changes nothing but the throttle of some moves, or the journal of self-healing. A `*`
    /// throttles all replicas, which no move needs.
    pub fn only_adjusts_moves(&self) -> bool {
        let adjusts = |(key, value): &(String, String)| is_config_of_moves(key) && !value.contains('*');
        self.request == ApiKey::IncrementalAlterConfigs.name() && self.values.iter().all(adjusts)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceKind {
    Topic,
    Group,
    TransactionalId,
    User,
    Quota,
    Node,
    Feature,
    Subject,
    Cluster,
    #[default]
    #[serde(other)]
    Other,
}

impl ResourceKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Group => "group",
            Self::TransactionalId => "transactional_id",
            Self::User => "user",
            Self::Quota => "quota",
            Self::Node => "node",
            Self::Feature => "feature",
            Self::Subject => "subject",
            Self::Cluster => "cluster",
            Self::Other => "other",
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeOutcome {
    Done,
    /// The user lacks a permission.
    Denied,
    Failed,
    /// The request has timed out or was cut off, so it may have taken effect.
    #[default]
    #[serde(other)]
    Unknown,
}

impl ChangeOutcome {
    pub fn name(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Denied => "denied",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// Makes one list of the changes of all nodes, with the oldest first. The controller's record of a forwarded
/// change is left out if a broker has recorded the same, with the same answer.
pub fn merge(changes: Vec<Change>) -> Vec<Change> {
    let key = |change: &Change| {
        let Actor {
            user,
            host,
            client_id,
            ..
        } = change.actor.clone();
        // A schema registry does not tell the elected writer whose request it forwards.
        let host = (change.deed.kind != ResourceKind::Subject).then_some(host);
        // A broker passes the closing of connections on under its own name.
        let who = (change.deed.request != ApiKey::DescribeCluster.name()).then_some((user, host, client_id));
        // Two nodes may know different former values.
        let mut deed = change.deed.clone();
        (deed.before, deed.dropped) = Default::default();
        // The controller has one sum for what has come through several brokers, with the last values.
        if deed.only_adjusts_moves() {
            deed.values.clear();
        }
        // Only the broker knows that an error is that of a second attempt, so its outcome counts.
        (who, deed, change.error.clone().ok_or(change.outcome))
    };
    let (mut forwarded, mut merged): (Vec<_>, Vec<_>) =
        changes.into_iter().partition(|it| it.actor.is_forwarded);
    merged.sort_by_key(|change| change.last_ms);
    forwarded.sort_by_key(|change| change.last_ms);
    // Two nodes may sum up the same repeats differently, so each of a broker's times cancels one.
    let mut unmatched = HashMap::<_, Vec<_>>::new();
    for change in &merged {
        unmatched
            .entry(key(change))
            .or_default()
            .push((change, change.times));
    }
    for copy in &mut forwarded {
        for (original, times) in unmatched.get_mut(&key(copy)).into_iter().flatten() {
            let gap_ms =
                (original.first_ms.max(copy.first_ms)).saturating_sub(original.last_ms.min(copy.last_ms));
            if original.node_id != copy.node_id && gap_ms <= FORWARDING_MS_MAX {
                let matched = copy.times.min(*times);
                copy.times -= matched;
                *times -= matched;
            }
        }
    }
    merged.extend(forwarded.into_iter().filter(|copy| copy.times > 0));
    merged.sort_by_key(|change| change.last_ms);
    merged
}

#[cfg(test)]
mod changes_test {
    use super::*;

    #[test]
    fn controllers_record_stays_only_if_it_tells_more_than_the_brokers() {
        use ChangeOutcome::*;
        const CONTROLLER: i32 = 9;
        let merged = |changes: &[(i32, i64, u64, ChangeOutcome)]| {
            let changes = changes.iter().map(|&(node_id, at_ms, times, outcome)| {
                let mut change = Change {
                    node_id,
                    first_ms: at_ms,
                    last_ms: at_ms,
                    times,
                    outcome,
                    ..Change::default()
                };
                change.actor.is_forwarded = node_id == CONTROLLER;
                change
            });
            Vec::from_iter(merge(changes.collect()).iter().map(|it| (it.node_id, it.times)))
        };
        assert_eq!(
            merged(&[(9, 0, 2, Done), (2, 6, 1, Done), (1, 5, 1, Done)]),
            [(1, 1), (2, 1)]
        );
        // The other two came through Apache Kafka.
        assert_eq!(merged(&[(9, 0, 3, Done), (1, 5, 1, Done)]), [(9, 2), (1, 1)]);
        assert_eq!(merged(&[(9, 0, 1, Done), (1, 5, 1, Unknown)]), [(9, 1), (1, 1)]);
        assert_eq!(
            merged(&[(9, 0, 1, Done), (1, 600_000, 1, Done)]),
            [(9, 1), (1, 1)]
        );
    }
}
