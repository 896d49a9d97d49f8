//! Writes the response to Metadata straight from the image. Pure.
//!
//! Each client asks again and again, and a response may list all partitions of the cluster. Structs with
//! three lists for each partition would take many times as long.

use bytes::BufMut;
use uuid::Uuid;

use super::cluster_view::{BrokerNode, ClusterView};
use crate::request_error::EncodeError;
use crate::{ResponseFrame, ResponseHead};
use kavka_metadata::TopicImage;
use kavka_metadata::partition::PartitionRegistration;
use kavka_protocol::ErrorCode;
use kavka_protocol::by_hand::MessageWriter;
use kavka_protocol::internal_topics::is_internal;

pub(super) const NO_ID: i32 = -1;
/// The authorized operations, if the client has not asked for them.
pub(super) const NO_OPERATIONS: i32 = i32::MIN;
const FIRST_FLEXIBLE_VERSION: i16 = 9;
/// An estimate of the room for a broker, for a topic without its partitions, and for a partition.
const ENTRY_BYTES: usize = 48;

#[derive(Debug)]
pub(super) struct ListedTopic<'a> {
    pub error: ErrorCode,
    pub name: Option<&'a str>,
    pub id: Uuid,
    pub is_internal: bool,
    pub operations: i32,
    pub image: Option<&'a TopicImage>,
}

impl<'a> ListedTopic<'a> {
    pub fn existing(image: &'a TopicImage) -> Self {
        Self {
            id: image.id,
            image: Some(image),
            ..Self::by_name(&image.name, ErrorCode::None)
        }
    }

    pub fn by_name(name: &'a str, error: ErrorCode) -> Self {
        Self {
            name: Some(name),
            is_internal: is_internal(name),
            ..Self::by_id(Uuid::nil(), error)
        }
    }

    pub fn by_id(id: Uuid, error: ErrorCode) -> Self {
        Self {
            error,
            name: None,
            id,
            is_internal: false,
            operations: NO_OPERATIONS,
            image: None,
        }
    }

    fn partition_count(&self) -> usize {
        self.image.map_or(0, |it| it.partitions.len())
    }
}

pub(super) struct MetadataBody<'a> {
    pub view: ClusterView<'a>,
    pub brokers: Vec<BrokerNode<'a>>,
    pub cluster_id: &'a str,
    pub controller_id: i32,
    pub topics: Vec<ListedTopic<'a>>,
    pub cluster_operations: i32,
}

impl MetadataBody<'_> {
    pub fn encode(&self, head: &ResponseHead) -> Result<ResponseFrame, EncodeError> {
        let version = head.api_version;
        let partitions: usize = self.topics.iter().map(ListedTopic::partition_count).sum();
        let entries = 1 + self.brokers.len() + self.topics.len() + partitions;
        let mut encoder = Encoder {
            out: MessageWriter::new(entries * ENTRY_BYTES, version >= FIRST_FLEXIBLE_VERSION),
            version,
            view: self.view,
            nodes: self.view.nodes().collect(),
            has_error: false,
        };
        head.begin(&mut encoder.out);
        encoder.body(self);
        head.set_size(&mut encoder.out.bytes)?;
        let codes = self.topics.len() + partitions + usize::from(version >= 13);
        Ok(ResponseFrame {
            successes: (!encoder.has_error).then_some(codes as u64),
            ..ResponseFrame::from_bytes(encoder.out.finish())
        })
    }
}

struct Encoder<'a> {
    out: MessageWriter,
    version: i16,
    view: ClusterView<'a>,
    /// The brokers that have the client's listener, sorted by id.
    nodes: Vec<BrokerNode<'a>>,
    has_error: bool,
}

impl Encoder<'_> {
    fn body(&mut self, body: &MetadataBody<'_>) {
        if self.version >= 3 {
            // The throttle time is filled in later.
            self.out.bytes.put_i32(0);
        }
        self.out.length(body.brokers.len());
        body.brokers.iter().for_each(|node| self.broker(node));
        if self.version >= 2 {
            self.out.string(body.cluster_id);
        }
        if self.version >= 1 {
            self.out.bytes.put_i32(body.controller_id);
        }
        self.out.length(body.topics.len());
        body.topics.iter().for_each(|topic| self.topic(topic));
        if (8..=10).contains(&self.version) {
            self.out.bytes.put_i32(body.cluster_operations);
        }
        if self.version >= 13 {
            self.error(ErrorCode::None);
        }
        self.out.no_tags();
    }

    fn broker(&mut self, node: &BrokerNode<'_>) {
        self.out.bytes.put_i32(node.broker.id);
        self.out.string(&node.endpoint.host);
        self.out.bytes.put_i32(node.port());
        if self.version >= 1 {
            self.nullable_string(node.broker.rack.as_deref());
        }
        self.out.no_tags();
    }

    fn topic(&mut self, topic: &ListedTopic<'_>) {
        self.error(topic.error);
        self.nullable_string(topic.name);
        if self.version >= 10 {
            self.out.bytes.put_slice(topic.id.as_bytes());
        }
        if self.version >= 1 {
            self.out.bytes.put_u8(topic.is_internal.into());
        }
        self.out.length(topic.partition_count());
        for (index, partition) in topic.image.iter().flat_map(|it| &it.partitions) {
            self.partition(*index, partition);
        }
        if self.version >= 8 {
            self.out.bytes.put_i32(topic.operations);
        }
        self.out.no_tags();
    }

    fn partition(&mut self, index: i32, partition: &PartitionRegistration) {
        let node = |id: i32| {
            let position = self.nodes.binary_search_by_key(&id, |it| it.broker.id);
            Some(&self.nodes[position.ok()?])
        };
        // Version 0 lists only live replicas.
        let is_alive = |id: &i32| node(*id).is_some_and(|it| !it.broker.fenced);
        let alive = |ids: &[i32]| Vec::from_iter(ids.iter().copied().filter(is_alive));
        let of_version_0 = (self.version == 0).then(|| [alive(&partition.replicas), alive(&partition.isr)]);
        let [replicas, isr] = of_version_0
            .as_ref()
            .map_or([&partition.replicas, &partition.isr], |it| it.each_ref());
        let is_offline = |id: &i32| !node(*id).is_some_and(|it| it.serves(partition));
        let offline = Vec::from_iter(partition.replicas.iter().copied().filter(is_offline));
        let hides_replicas = replicas.len() < partition.replicas.len() || isr.len() < partition.isr.len();
        // There is no node if there is no leader, or if the leader lacks this listener.
        let (error, leader) = match node(partition.leader) {
            Some(_) if hides_replicas => (ErrorCode::ReplicaNotAvailable, partition.leader),
            Some(_) => (ErrorCode::None, partition.leader),
            None if self.view.image.cluster.broker(partition.leader).is_some() && self.version >= 6 => {
                (ErrorCode::ListenerNotFound, NO_ID)
            }
            None => (ErrorCode::LeaderNotAvailable, NO_ID),
        };
        self.error(error);
        self.out.bytes.put_i32(index);
        self.out.bytes.put_i32(leader);
        if self.version >= 7 {
            self.out.bytes.put_i32(partition.leader_epoch);
        }
        self.ids(replicas);
        self.ids(isr);
        if self.version >= 5 {
            self.ids(&offline);
        }
        self.out.no_tags();
    }

    fn error(&mut self, error: ErrorCode) {
        self.has_error |= error.is_error();
        self.out.bytes.put_i16(error.code());
    }

    fn ids(&mut self, ids: &[i32]) {
        self.out.length(ids.len());
        ids.iter().for_each(|id| self.out.bytes.put_i32(*id));
    }

    fn nullable_string(&mut self, text: Option<&str>) {
        match text {
            Some(text) => self.out.string(text),
            None => self.out.null_string(),
        }
    }
}
