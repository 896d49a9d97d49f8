//! The brokers, topics and partitions of a cluster, as one broker has described them. Pure.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{ClusterError, ClusterResult, check};
use kavka_client::Address;
use kavka_concepts::TopicPartition;
use kavka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use kavka_protocol::messages::{BrokerId, MetadataResponse, TopicName};
use kavka_protocol::{ErrorCode, StrBytes};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    pub id: i32,
    pub address: Address,
    pub rack: Option<String>,
}

#[derive(Debug, Clone, Default)]
pub struct Metadata {
    /// The brokers that are not fenced, in the order of the response.
    pub brokers: Vec<Node>,
    pub topics: BTreeMap<String, ClusterResult<Topic>>,
}

#[derive(Debug, Clone)]
pub struct Topic {
    pub id: Uuid,
    pub is_internal: bool,
    /// In the order of their indexes.
    pub partitions: Vec<Partition>,
}

#[derive(Debug, Clone)]
pub struct Partition {
    pub index: i32,
    pub leader: Option<i32>,
    /// It is -1 from a broker before Kafka 2.4.
    pub leader_epoch: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    pub offline_replicas: Vec<i32>,
}

impl Node {
    pub(crate) fn new(id: BrokerId, host: &str, port: i32, rack: Option<&StrBytes>) -> ClusterResult<Self> {
        let invalid = |_| ClusterError::Invalid(format!("Node {} advertises the port {port}.", id.0));
        Ok(Self {
            id: id.0,
            address: Address::new(host, u16::try_from(port).map_err(invalid)?),
            rack: rack.map(ToString::to_string),
        })
    }
}

impl Metadata {
    pub(super) fn of(response: MetadataResponse) -> ClusterResult<Self> {
        check(response.error_code, None)?;
        let brokers = response.brokers.iter();
        let brokers = brokers.map(|it| Node::new(it.node_id, &it.host, it.port, it.rack.as_ref()));
        let named = |topic: MetadataResponseTopic| Some((topic.name.as_ref()?.to_string(), Topic::of(topic)));
        Ok(Self {
            brokers: brokers.collect::<Result<_, _>>()?,
            topics: response.topics.into_iter().filter_map(named).collect(),
        })
    }

    pub fn topic(&self, name: &str) -> ClusterResult<&Topic> {
        match self.topics.get(name) {
            Some(topic) => topic.as_ref().map_err(Clone::clone),
            None => Err(ErrorCode::UnknownTopicOrPartition.into()),
        }
    }

    pub fn partition(&self, partition: &TopicPartition) -> ClusterResult<&Partition> {
        let partitions = &self.topic(&partition.topic)?.partitions;
        let position = partitions.binary_search_by_key(&partition.partition, |each| each.index);
        Ok(&partitions[position.map_err(|_| ErrorCode::UnknownTopicOrPartition)?])
    }

    /// The topics without an error, by name.
    pub fn known_topics(&self) -> impl Iterator<Item = (&str, &Topic)> {
        let topics = self.topics.iter();
        topics.filter_map(|(name, topic)| Some((name.as_str(), topic.as_ref().ok()?)))
    }
}

impl Topic {
    fn of(topic: MetadataResponseTopic) -> ClusterResult<Self> {
        check(topic.error_code, None)?;
        let mut partitions: Vec<Partition> = topic.partitions.iter().map(Partition::of).collect();
        partitions.sort_by_key(|partition| partition.index);
        Ok(Self {
            id: topic.topic_id,
            is_internal: topic.is_internal,
            partitions,
        })
    }
}

impl Partition {
    fn of(partition: &MetadataResponsePartition) -> Self {
        Self {
            index: partition.partition_index,
            leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
            leader_epoch: partition.leader_epoch,
            replicas: broker_ids(&partition.replica_nodes),
            isr: broker_ids(&partition.isr_nodes),
            offline_replicas: broker_ids(&partition.offline_replicas),
        }
    }
}

pub(crate) fn broker_ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

/// A string as requests hold it.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}
