//! The shared part of OffsetCommit and TxnOffsetCommit: answers the partitions that are denied or do not
//! exist, and merges in the coordinator's results for the others.
//!
//! The two requests have different generated types with the same fields, which `commit_topic!` bridges.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use uuid::Uuid;

use crate::RequestContext;
use kavka_metadata::{MetadataImage, TopicImage};
use kavka_protocol::messages::TopicName;
use kavka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kavka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kavka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kavka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kavka_protocol::{ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

/// A topic of a request.
pub(crate) trait CommitTopic: Clone {
    type Response: ResponseTopic;

    fn topic_id(&self) -> Uuid;
    fn name(&self) -> &TopicName;
    fn has_partitions(&self) -> bool;
    fn set_topic(&mut self, topic_id: Uuid, name: TopicName);
    /// Removes the partitions that do not exist, and returns them as a topic of their own.
    fn split_unknown(&mut self, exists: impl Fn(i32) -> bool) -> Self;
    /// Returns a response topic in which every partition has this error.
    fn failed(&self, error: ErrorCode) -> Self::Response;
}

pub(crate) trait ResponseTopic {
    fn topic_id(&self) -> Uuid;
    fn name(&self) -> &TopicName;
    fn append(&mut self, other: Self);
}

macro_rules! commit_topic {
    ($asked:ty => $answered:ty, $answered_partition:ty) => {
        impl CommitTopic for $asked {
            type Response = $answered;

            fn topic_id(&self) -> Uuid {
                self.topic_id
            }

            fn name(&self) -> &TopicName {
                &self.name
            }

            fn has_partitions(&self) -> bool {
                !self.partitions.is_empty()
            }

            fn set_topic(&mut self, topic_id: Uuid, name: TopicName) {
                self.topic_id = topic_id;
                self.name = name;
            }

            fn split_unknown(&mut self, exists: impl Fn(i32) -> bool) -> Self {
                let mut unknown = <$asked>::default();
                unknown.set_topic(self.topic_id, self.name.clone());
                (self.partitions, unknown.partitions) = std::mem::take(&mut self.partitions)
                    .into_iter()
                    .partition(|partition| exists(partition.partition_index));
                unknown
            }

            fn failed(&self, error: ErrorCode) -> $answered {
                let partitions = self.partitions.iter().map(|partition| {
                    let mut answered = <$answered_partition>::default();
                    answered.partition_index = partition.partition_index;
                    answered.error_code = error.code();
                    answered
                });
                let mut answered = <$answered>::default();
                answered.name = self.name.clone();
                answered.topic_id = self.topic_id;
                answered.partitions = partitions.collect();
                answered
            }
        }

        impl ResponseTopic for $answered {
            fn topic_id(&self) -> Uuid {
                self.topic_id
            }

            fn name(&self) -> &TopicName {
                &self.name
            }

            fn append(&mut self, other: Self) {
                self.partitions.extend(other.partitions);
            }
        }
    };
}

commit_topic!(OffsetCommitRequestTopic => OffsetCommitResponseTopic, OffsetCommitResponsePartition);
commit_topic!(TxnOffsetCommitRequestTopic => TxnOffsetCommitResponseTopic, TxnOffsetCommitResponsePartition);

/// Collects the topics of the response.
pub(crate) struct CommitResults<T> {
    /// True if this version of the request names its topics by id, and not by name.
    by_id: bool,
    pub topics: Vec<T>,
    /// The index of each topic in `topics`, by id or by name.
    indexes: HashMap<(Uuid, StrBytes), usize>,
}

impl<T: ResponseTopic> CommitResults<T> {
    pub fn new(by_id: bool) -> Self {
        Self {
            by_id,
            topics: Vec::new(),
            indexes: HashMap::new(),
        }
    }

    /// Adds the topic, or appends its partitions if the response has that topic already.
    fn merge(&mut self, topic: T) {
        // The half of the key that this version does not use stays empty.
        let key = match self.by_id {
            true => (topic.topic_id(), StrBytes::default()),
            false => (Uuid::nil(), topic.name().0.clone()),
        };
        match self.indexes.entry(key) {
            Entry::Occupied(place) => self.topics[*place.get()].append(topic),
            Entry::Vacant(place) => {
                place.insert(self.topics.len());
                self.topics.push(topic);
            }
        }
    }

    /// Returns the partitions that exist, with topic names and ids filled in. Records errors for the others.
    pub fn take_valid<A: CommitTopic<Response = T>>(
        &mut self,
        context: &RequestContext,
        asked: Vec<A>,
    ) -> Vec<A> {
        let image = context.broker.metadata.image();
        let mut valid = Vec::new();
        for mut topic in asked {
            let known = match self.readable_topic(context, &image, &topic) {
                Ok(known) => known,
                Err(error) => {
                    self.merge(topic.failed(error));
                    continue;
                }
            };
            topic.set_topic(known.id, TopicName(StrBytes::from_string(known.name.to_string())));
            let unknown = topic.split_unknown(|partition| known.partitions.contains_key(&partition));
            if unknown.has_partitions() {
                self.merge(unknown.failed(ErrorCode::UnknownTopicOrPartition));
            }
            if topic.has_partitions() {
                valid.push(topic);
            }
        }
        valid
    }

    /// Finds the topic in the metadata, and checks that the client may read it. A name is authorized first,
    /// so that the error does not show whether the topic exists.
    fn readable_topic<'a>(
        &self,
        context: &RequestContext,
        image: &'a MetadataImage,
        topic: &impl CommitTopic,
    ) -> Result<&'a Arc<TopicImage>, ErrorCode> {
        let authorize =
            |name: &str| match context.is_authorized(AclOperation::Read, ResourceType::Topic, name) {
                true => Ok(()),
                false => Err(ErrorCode::TopicAuthorizationFailed),
            };
        if self.by_id {
            let known = image
                .topics
                .by_id(topic.topic_id())
                .ok_or(ErrorCode::UnknownTopicId)?;
            authorize(&known.name)?;
            Ok(known)
        } else {
            authorize(topic.name().as_str())?;
            image
                .topics
                .by_name(topic.name())
                .ok_or(ErrorCode::UnknownTopicOrPartition)
        }
    }

    /// Adds the coordinator's results, or its error for all of `asked`.
    pub fn finish<A: CommitTopic<Response = T>>(
        &mut self,
        asked: &[A],
        committed: Result<Vec<T>, ErrorCode>,
    ) {
        let topics =
            committed.unwrap_or_else(|error| asked.iter().map(|topic| topic.failed(error)).collect());
        // As in Kafka, the results are passed on unchanged if `take_valid` has recorded no error. A topic
        // that the request names twice is then not merged.
        if self.topics.is_empty() {
            self.topics = topics;
        } else {
            for topic in topics {
                self.merge(topic);
            }
        }
    }
}

#[cfg(test)]
#[path = "committed_topics_test.rs"]
mod committed_topics_test;
