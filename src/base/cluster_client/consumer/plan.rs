//! What a consumer reads: its topics, and where their partitions begin and end. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use regex::bytes::Regex;

use super::{ConsumerSettings, OffsetReset, about_topic, is_transient};
use crate::{ClusterError, ClusterResult, Metadata, Topic};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;

#[derive(Debug, Clone)]
pub enum Subscription {
    Topic(String),
    /// The expression must match a whole name.
    Pattern(Regex),
    /// These are read without a group.
    Partitions(BTreeSet<TopicPartition>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    Offset(i64),
    Reset(OffsetReset),
}

/// What a consumer reads.
#[derive(Debug, Clone)]
pub struct Plan {
    pub subscription: Subscription,
    /// A partition without an entry here begins at the group's offset, or by `auto.offset.reset`.
    pub starts: BTreeMap<TopicPartition, Start>,
    /// The offsets before which reading stops. If this is set, a partition without an entry is not read.
    pub ends: Option<BTreeMap<TopicPartition, i64>>,
}

impl Plan {
    pub fn new(subscription: Subscription) -> Self {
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
                let mut names: Vec<&str> = partitions.iter().map(|partition| &*partition.topic).collect();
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
            if !self.covers_topic(&name) {
                continue;
            }
            let hides_internal = matches!(self, Self::Pattern(_)) && settings.excludes_internal_topics;
            match topic {
                Ok(topic) if topic.is_internal && hides_internal => {}
                Ok(topic) => {
                    topics.insert(name.into(), topic);
                }
                Err(error) if is_transient(&error) => {}
                Err(error) => return Err(about_topic(error, &name)),
            }
        }
        Ok(topics)
    }

    /// Tells the user why a topic or a partition of ours cannot be read, if `metadata` shows such a one.
    pub(super) fn obstacle(&self, metadata: &Metadata) -> Option<String> {
        for (name, topic) in &metadata.topics {
            if !self.covers_topic(name) {
                continue;
            }
            let topic = match topic {
                Ok(topic) => topic,
                Err(error) => return Some(about_topic(error.clone(), name).lasting_cause()),
            };
            for leaderless in topic.partitions.iter().filter(|state| state.leader.is_none()) {
                let partition = TopicPartition::new(name.as_str(), leaderless.index);
                if self.covers_partition(&partition) {
                    let cause = ClusterError::from(ErrorCode::LeaderNotAvailable).lasting_cause();
                    return Some(format!("{partition}: {cause}"));
                }
            }
        }
        None
    }

    /// For a topic in the answer to [`Self::names`]. Only a pattern asks for more topics than it reads.
    fn covers_topic(&self, name: &str) -> bool {
        match self {
            Self::Pattern(pattern) => pattern.is_match(name.as_bytes()),
            Self::Topic(_) | Self::Partitions(_) => true,
        }
    }

    /// For a partition of one of our topics.
    fn covers_partition(&self, partition: &TopicPartition) -> bool {
        match self {
            Self::Partitions(chosen) => chosen.contains(partition),
            Self::Topic(_) | Self::Pattern(_) => true,
        }
    }

    pub(super) fn partitions(&self, topics: &BTreeMap<Arc<str>, Topic>) -> Vec<TopicPartition> {
        if let Self::Partitions(partitions) = self {
            return partitions.iter().cloned().collect();
        }
        let all = topics.iter().flat_map(|(name, topic)| {
            topic
                .partitions
                .iter()
                .map(|state| TopicPartition::new(name.clone(), state.index))
        });
        all.collect()
    }
}
