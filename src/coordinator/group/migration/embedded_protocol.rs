//! The subscriptions and assignments that consumers embed as bytes in JoinGroup and SyncGroup. Pure.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};

use crate::coordinator::group::assignor::TopicPartitions;
use crate::coordinator::group::owned;
use crate::metadata::MetadataImage;
use crate::protocol::records::consumer_protocol::consumer_protocol_assignment::TopicPartition;
use crate::protocol::records::consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use crate::protocol::{Decodable, Encodable, StrBytes};

const HIGHEST_VERSION: i16 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MalformedProtocol;

/// A newer version is read as the highest known one, because versions only append fields.
pub fn version(bytes: &Bytes) -> Result<i16, MalformedProtocol> {
    match bytes.first_chunk().copied().map(i16::from_be_bytes) {
        Some(version @ 0..) => Ok(version.min(HIGHEST_VERSION)),
        _ => Err(MalformedProtocol),
    }
}

fn decode<T: Decodable>(bytes: &Bytes, version_max: i16) -> Result<T, MalformedProtocol> {
    let version = version(bytes)?.min(version_max);
    T::decode(&mut bytes.slice(2..), version).map_err(|_| MalformedProtocol)
}

pub fn subscription(bytes: &Bytes) -> Result<ConsumerProtocolSubscription, MalformedProtocol> {
    decode(bytes, HIGHEST_VERSION)
}

pub fn assignment(bytes: &Bytes) -> Result<ConsumerProtocolAssignment, MalformedProtocol> {
    decode(bytes, HIGHEST_VERSION)
}

/// Topics that do not exist any more are left out.
pub fn serialize_assignment(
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
pub fn owned_partitions(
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

/// Reads only the fields of version 0, with which every version of a subscription begins.
pub fn subscribed_topics(bytes: &Bytes) -> Result<Vec<StrBytes>, MalformedProtocol> {
    let subscription: ConsumerProtocolSubscription = decode(bytes, 0)?;
    Ok(subscription.topics.iter().map(owned).collect())
}
