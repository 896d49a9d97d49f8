//! What a consumer reads: its topics, and where their partitions begin and end. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use regex::bytes::Regex;

use super::{ConsumerSettings, OffsetReset, about_topic, is_transient};
use crate::cluster_client::{ClusterError, ClusterResult, Metadata, Topic};
use crate::common::TopicPartition;
use crate::protocol::ErrorCode;

#[derive(Debug, Clone)]
pub(crate) enum Subscription {
    Topic(String),
    /// The expression must match a whole name.
    Pattern(Regex),
    /// These are read without a group.
    Partitions(BTreeSet<TopicPartition>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Offset(i64),
    Reset(OffsetReset),
}

/// What a consumer reads.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) subscription: Subscription,
    /// Other partitions begin at the group's offset, or by `auto.offset.reset`.
    pub(crate) starts: BTreeMap<TopicPartition, Start>,
    /// If there are ends, nothing is read from them on, and nothing of other partitions.
    pub(crate) ends: Option<BTreeMap<TopicPartition, i64>>,
}

impl Plan {
    pub(crate) fn new(subscription: Subscription) -> Self {
        Self {
            subscription,
            starts: BTreeMap::new(),
            ends: None,
        }
    }
}

impl Subscription {
    /// The topics to ask about, or `None` for all.
    pub(super) fn names(&self) -> Option<Vec<&str>> {
        match self {
            Self::Topic(name) => Some(vec![name]),
            Self::Pattern(_) => None,
            Self::Partitions(partitions) => {
                let mut names: Vec<&str> = partitions.iter().map(|it| &*it.topic).collect();
                names.dedup();
                Some(names)
            }
        }
    }

    /// Picks our topics from the answer to a request for [`Self::names`].
    pub(super) fn select(
        &self,
        metadata: Metadata,
        settings: &ConsumerSettings,
    ) -> ClusterResult<BTreeMap<Arc<str>, Topic>> {
        let mut topics = BTreeMap::new();
        for (name, topic) in metadata.topics {
            match (self, topic) {
                (Self::Pattern(pattern), _) if !pattern.is_match(name.as_bytes()) => {}
                (Self::Pattern(_), Ok(topic)) if topic.is_internal && settings.excludes_internal_topics => {}
                (_, Ok(topic)) => drop(topics.insert(name.into(), topic)),
                (_, Err(error)) if is_transient(&error) => {}
                (_, Err(error)) => return Err(about_topic(error, &name)),
            }
        }
        Ok(topics)
    }

    /// Names a topic or a partition of ours that cannot be read, according to `metadata`.
    pub(super) fn obstacle(&self, metadata: &Metadata) -> Option<String> {
        metadata
            .topics
            .iter()
            .find_map(|(name, topic)| match (self, topic) {
                (Self::Pattern(pattern), _) if !pattern.is_match(name.as_bytes()) => None,
                (_, Err(error)) => Some(about_topic(error.clone(), name).lasting_cause()),
                (_, Ok(topic)) => {
                    let leaderless = topic
                        .partitions
                        .iter()
                        .filter(|partition| partition.leader.is_none());
                    let mut partitions =
                        leaderless.map(|partition| TopicPartition::new(name.as_str(), partition.index));
                    let ours = partitions.find(|partition| match self {
                        Self::Partitions(chosen) => chosen.contains(partition),
                        _ => true,
                    })?;
                    let cause = ClusterError::from(ErrorCode::LeaderNotAvailable).lasting_cause();
                    Some(format!("{ours}: {cause}"))
                }
            })
    }

    pub(super) fn partitions(&self, topics: &BTreeMap<Arc<str>, Topic>) -> Vec<TopicPartition> {
        if let Self::Partitions(partitions) = self {
            return partitions.iter().cloned().collect();
        }
        let all = topics.iter().flat_map(|(name, topic)| {
            topic
                .partitions
                .iter()
                .map(|it| TopicPartition::new(name.clone(), it.index))
        });
        all.collect()
    }
}
