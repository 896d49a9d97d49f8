//! Adds up what the brokers know of applications and topics. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Coverage, GroupTie};
use crate::{Metadata, Topic};
use kavka_concepts::OwnTopic;
use kavka_concepts::activity::clients::{Application, ApplicationId, NodeClients, TopicUse, Traffic};

#[derive(Debug, Default)]
pub struct Usage {
    /// The one that was seen last comes first.
    pub applications: Vec<Application>,
    /// In the order of their names. It also counts the applications that a full table has dropped.
    topics: Vec<TopicUse>,
    /// By topic, and then by group.
    pub(super) groups: BTreeMap<String, BTreeMap<String, GroupTie>>,
    /// The topics that it covers, or none if it covers all.
    pub(super) asked_topics: Vec<String>,
    pub coverage: Coverage,
    /// The time by the brokers' clocks, which also give all other times.
    pub now_ms: i64,
    /// `topics` is complete from this time on.
    last_start_ms: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Writes,
    Reads,
}

impl Direction {
    pub fn of(self, topic: &TopicUse) -> Option<Traffic> {
        match self {
            Self::Writes => topic.written,
            Self::Reads => topic.read,
        }
    }

    pub fn sum(self, topics: &[TopicUse]) -> Traffic {
        topics
            .iter()
            .filter_map(|it| self.of(it))
            .fold(Traffic::default(), added)
    }

    pub fn names(self, topics: &[TopicUse]) -> Vec<&str> {
        Vec::from_iter(
            topics
                .iter()
                .filter(|it| self.of(it).is_some())
                .map(|it| &*it.topic),
        )
    }
}

impl Usage {
    pub fn of(brokers: impl IntoIterator<Item = NodeClients>, coverage: Coverage) -> Self {
        let mut usage = Self {
            coverage,
            ..Self::default()
        };
        let mut applications = BTreeMap::<ApplicationId, Application>::new();
        for broker in brokers {
            usage.coverage.complete_since_ms = usage.coverage.complete_since_ms.max(broker.complete_since_ms);
            usage.last_start_ms = usage.last_start_ms.max(broker.started_ms);
            usage.now_ms = usage.now_ms.max(broker.now_ms);
            usage.topics.extend(broker.topics);
            for part in broker.applications {
                let Some(whole) = applications.get_mut(&part.id) else {
                    applications.insert(part.id.clone(), part);
                    continue;
                };
                whole.is_node |= part.is_node;
                whole.connections = whole.connections.saturating_add(part.connections);
                whole.first_seen_ms = whole.first_seen_ms.min(part.first_seen_ms);
                whole.requests = added(whole.requests, part.requests);
                whole.topics.extend(part.topics);
                whole.groups.extend(part.groups);
            }
        }
        add_up(&mut usage.topics);
        for mut application in applications.into_values() {
            add_up(&mut application.topics);
            application.groups.sort();
            application.groups.dedup();
            application.is_node &= application.topics.is_empty() && application.groups.is_empty();
            usage.applications.push(application);
        }
        usage.applications.sort_by_key(|it| Reverse(it.requests.last_ms));
        usage
    }

    /// Who has written or read the topic, and when for the last time. The latest comes first.
    pub fn users_of(&self, topic: &str, direction: Direction) -> Vec<(&ApplicationId, i64)> {
        let mut users = Vec::from_iter(self.applications.iter().filter_map(|application| {
            Some((
                &application.id,
                direction.of(find(&application.topics, topic)?)?.last_ms,
            ))
        }));
        users.sort_by_key(|(_, last_ms)| Reverse(*last_ms));
        users
    }

    /// True if no use of a topic since this time can have been missed.
    pub fn covers_topics_since(&self, since_ms: i64) -> bool {
        self.coverage.missing.is_empty() && self.last_start_ms <= since_ms
    }

    /// The topics that no member of a group holds and that no client was seen to write or read since
    /// `since_ms`, and how far back that is known. The groups must have been added.
    pub fn idle_topics(
        &self,
        metadata: &Metadata,
        registry_topics: &[String],
        since_ms: i64,
    ) -> (Vec<TopicUse>, Coverage) {
        let complete_since_ms = self.last_start_ms.max(since_ms);
        // Nothing can be said of a topic whose leader has not answered.
        let is_covered = |topic: &Topic| {
            topic
                .partitions
                .iter()
                .all(|it| it.leader.is_some_and(|id| self.coverage.nodes.contains(&id)))
        };
        let idle = metadata
            .known_topics()
            // The cluster needs its own topics even if no client touches them.
            .filter(|(name, topic)| OwnTopic::of(name, registry_topics).is_none() && is_covered(topic))
            .filter(|(name, _)| self.groups_of(name).all(|(_, tie)| *tie != GroupTie::Member))
            .map(|(name, _)| match find(&self.topics, name) {
                Some(used) => used.clone(),
                None => TopicUse {
                    topic: name.to_owned(),
                    ..TopicUse::default()
                },
            })
            .filter(|it| {
                it.written
                    .iter()
                    .chain(&it.read)
                    .all(|traffic| traffic.last_ms < since_ms)
            });
        let coverage = Coverage {
            complete_since_ms,
            ..self.coverage.clone()
        };
        (idle.collect(), coverage)
    }

    /// The last use of the topic, if that was by an application that a full table has dropped.
    pub fn last_unnamed_use(&self, topic: &str, direction: Direction) -> Option<i64> {
        let last_ms = direction.of(find(&self.topics, topic)?)?.last_ms;
        self.users_of(topic, direction)
            .iter()
            .all(|(_, named_ms)| *named_ms < last_ms)
            .then_some(last_ms)
    }
}

/// The library with its version. It is empty if the client has not named them.
pub fn library_of(id: &ApplicationId) -> String {
    format!("{} {}", id.library, id.version).trim().to_owned()
}

/// Names an application within a sentence. The caller must escape the text.
pub fn one_line(id: &ApplicationId) -> String {
    format!(
        "{} on {} with the client id \"{}\"",
        id.user, id.host, id.client_id
    )
}

fn find<'a>(topics: &'a [TopicUse], name: &str) -> Option<&'a TopicUse> {
    topics.get(topics.binary_search_by(|it| it.topic.as_str().cmp(name)).ok()?)
}

fn added(one: Traffic, other: Traffic) -> Traffic {
    Traffic {
        total: one.total.saturating_add(other.total),
        per_second: one.per_second + other.per_second,
        last_ms: one.last_ms.max(other.last_ms),
    }
}

/// Leaves one entry for each topic, in the order of the names.
fn add_up(topics: &mut Vec<TopicUse>) {
    topics.sort_by(|one, other| one.topic.cmp(&other.topic));
    topics.dedup_by(|part, whole| {
        let is_same = part.topic == whole.topic;
        if is_same {
            whole.written = whole.written.into_iter().chain(part.written).reduce(added);
            whole.read = whole.read.into_iter().chain(part.read).reduce(added);
            if let Some(unfit) = &part.unfit {
                whole.unfit.get_or_insert_default().add(unfit);
            }
        }
        is_same
    });
}
