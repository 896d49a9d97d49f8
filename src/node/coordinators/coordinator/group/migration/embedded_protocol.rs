//! Converts between the bytes that consumers embed in JoinGroup and SyncGroup, and topic ids. Pure.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};

use crate::group::assignor::TopicPartitions;
use kavka_concepts::embedded_protocol::MalformedProtocol;
use kavka_metadata::MetadataImage;
use kavka_protocol::records::consumer_protocol::consumer_protocol_assignment::TopicPartition;
use kavka_protocol::records::consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use kavka_protocol::{Encodable, StrBytes};

/// Topics that do not exist any more are left out.
pub(crate) fn serialize_assignment(
    partitions: &TopicPartitions,
    version: i16,
    image: &MetadataImage,
) -> Result<Bytes, MalformedProtocol> {
    let topics = partitions.iter().filter_map(|(topic_id, partitions)| {
        let name = image.topics.name_of(*topic_id)?;
        Some(TopicPartition {
            topic: StrBytes::from_string(name.to_string()),
            partitions: partitions.iter().copied().collect(),
        })
    });
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: topics.collect(),
        user_data: None,
    };
    let mut bytes = BytesMut::new();
    bytes.put_i16(version);
    assignment
        .encode(&mut bytes, version)
        .map_err(|_| MalformedProtocol)?;
    Ok(bytes.freeze())
}

/// The partitions of an assignment, by topic id.
pub fn assigned_partitions(
    assignment: &ConsumerProtocolAssignment,
    image: &MetadataImage,
) -> TopicPartitions {
    let topics = assignment.assigned_partitions.iter();
    by_topic_id(topics.map(|topic| (&topic.topic, &topic.partitions)), image)
}

/// The partitions that a member reports as its own.
pub(crate) fn owned_partitions(
    subscription: &ConsumerProtocolSubscription,
    image: &MetadataImage,
) -> TopicPartitions {
    let topics = subscription.owned_partitions.iter();
    by_topic_id(topics.map(|topic| (&topic.topic, &topic.partitions)), image)
}

fn by_topic_id<'a>(
    topics: impl Iterator<Item = (&'a StrBytes, &'a Vec<i32>)>,
    image: &MetadataImage,
) -> TopicPartitions {
    let topics = topics.filter_map(|(topic, partitions)| {
        let partitions: BTreeSet<i32> = partitions.iter().copied().collect();
        Some((image.topics.id_of(topic)?, partitions))
    });
    topics.collect()
}
