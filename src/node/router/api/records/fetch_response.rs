//! Encodes a Fetch response (key 1, versions 4-18) by hand. The generated encoder would copy the records into
//! its buffer. This one leaves them in their segment files, from which they are sent.
//!
//! The response is a sequence of header bytes and file ranges. All header bytes share one buffer, so the
//! number of allocations does not grow with the partitions. A test compares every version with the generated
//! encoder, and `fetch.rs` lists what the versions changed.

use bytes::BufMut;
use smallvec::SmallVec;
use uuid::Uuid;

use super::current_leader::LeaderEndpoint;
use crate::reply::ResponseHead;
use crate::{EncodeError, ResponseFrame, ResponsePart};
use kavka_io::disk::FileSlice;
use kavka_protocol::ErrorCode;
use kavka_protocol::by_hand::MessageWriter;
use kavka_replica::FetchPartitionData;

const DIVERGING_EPOCH_TAG: usize = 0;
const CURRENT_LEADER_TAG: usize = 1;
const NODE_ENDPOINTS_TAG: usize = 0;
/// The default id and epoch of a partition's current leader.
const UNKNOWN_LEADER: (i32, i32) = (-1, -1);

/// One partition of the response.
#[derive(Debug, Clone)]
pub struct PartitionAnswer<'a> {
    /// Empty for an unknown topic id. It is not sent from version 13 on.
    pub topic: &'a str,
    pub topic_id: Uuid,
    pub partition: i32,
    pub error: ErrorCode,
    /// The leader's id and epoch, if the error says that this broker does not lead.
    pub current_leader: Option<(i32, i32)>,
    pub data: &'a FetchPartitionData,
}

impl PartitionAnswer<'_> {
    fn is_of_same_topic(&self, other: &Self) -> bool {
        if self.topic_id.is_nil() && other.topic_id.is_nil() {
            self.topic == other.topic
        } else {
            self.topic_id == other.topic_id
        }
    }
}

/// The whole response. Consecutive partitions of one topic share a topic entry.
#[derive(Debug, Clone)]
pub struct FetchAnswerBody<'a> {
    pub error: ErrorCode,
    pub session_id: i32,
    pub partitions: &'a [PartitionAnswer<'a>],
    pub node_endpoints: &'a [LeaderEndpoint],
}

impl FetchAnswerBody<'_> {
    pub fn encode(&self, version: i16) -> Vec<ResponsePart> {
        let mut encoder = FetchEncoder::new(version, self.partitions.len());
        encoder.body(self);
        encoder.into_parts()
    }

    /// Like `encode`, with the size prefix and the header in the same buffer.
    pub(super) fn encode_frame(&self, head: &ResponseHead) -> Result<ResponseFrame, EncodeError> {
        let mut encoder = FetchEncoder::new(head.api_version, self.partitions.len());
        head.begin(&mut encoder.out);
        encoder.body(self);
        let file_bytes = self
            .partitions
            .iter()
            .map(|partition| partition.data.records_size())
            .sum();
        head.set_size_with_files(&mut encoder.out.bytes, file_bytes)?;
        Ok(ResponseFrame::from_parts(encoder.into_parts()))
    }
}

struct FetchEncoder<'a> {
    version: i16,
    out: MessageWriter,
    /// The records of each partition, and how many bytes of `out` come before them.
    records: SmallVec<(usize, &'a [FileSlice]), 4>,
}

impl<'a> FetchEncoder<'a> {
    fn new(version: i16, partitions: usize) -> Self {
        let estimated_bytes = 64 + partitions * 96;
        let is_flexible = version >= 12;
        Self {
            version,
            out: MessageWriter::new(estimated_bytes, is_flexible),
            records: SmallVec::new(),
        }
    }

    fn body(&mut self, body: &FetchAnswerBody<'a>) {
        self.out.bytes.put_i32(0); // throttle time
        if self.version >= 7 {
            self.out.bytes.put_i16(body.error.code());
            self.out.bytes.put_i32(body.session_id);
        }
        let topics = || body.partitions.chunk_by(|one, other| one.is_of_same_topic(other));
        self.out.length(topics().count());
        for partitions in topics() {
            self.topic(partitions);
        }
        self.top_level_tags(body.node_endpoints);
    }

    fn topic(&mut self, partitions: &[PartitionAnswer<'a>]) {
        let Some(first) = partitions.first() else { return };
        if self.version >= 13 {
            self.out.bytes.put_slice(first.topic_id.as_bytes());
        } else {
            self.out.string(first.topic);
        }
        self.out.length(partitions.len());
        for partition in partitions {
            self.partition(partition);
        }
        self.out.no_tags();
    }

    fn partition(&mut self, answer: &PartitionAnswer<'a>) {
        let data = answer.data;
        self.out.bytes.put_i32(answer.partition);
        self.out.bytes.put_i16(answer.error.code());
        self.out.bytes.put_i64(data.high_watermark);
        self.out.bytes.put_i64(data.last_stable_offset);
        if self.version >= 5 {
            self.out.bytes.put_i64(data.log_start_offset);
        }
        self.aborted_transactions(data);
        if self.version >= 11 {
            self.out.bytes.put_i32(data.preferred_read_replica);
        }
        self.records(data);
        self.partition_tags(answer);
    }

    fn aborted_transactions(&mut self, data: &FetchPartitionData) {
        let Some(transactions) = &data.aborted_transactions else {
            return self.out.null_array();
        };
        self.out.length(transactions.len());
        for transaction in transactions {
            self.out.bytes.put_i64(transaction.producer_id);
            self.out.bytes.put_i64(transaction.first_offset);
            self.out.no_tags();
        }
    }

    /// Writes only the length of the records, and notes where `into_parts` must insert them. As in Kafka, a
    /// partition without records has the length 0, never null.
    fn records(&mut self, data: &'a FetchPartitionData) {
        self.out.length(data.records_size());
        if data.records.iter().any(|slice| slice.length > 0) {
            self.records.push((self.out.bytes.len(), &data.records));
        }
    }

    fn partition_tags(&mut self, answer: &PartitionAnswer<'_>) {
        if !self.out.is_flexible {
            return;
        }
        let diverging_epoch = answer.data.diverging_epoch;
        // A tagged field that holds its defaults is not sent.
        let current_leader = answer.current_leader.filter(|leader| *leader != UNKNOWN_LEADER);
        let tags = usize::from(diverging_epoch.is_some()) + usize::from(current_leader.is_some());
        self.out.unsigned_varint(tags);
        // Each tag is followed by the size of its struct: two numbers, and one byte for its own empty tags.
        if let Some(diverging) = diverging_epoch {
            self.out.unsigned_varint(DIVERGING_EPOCH_TAG);
            self.out.unsigned_varint(4 + 8 + 1);
            self.out.bytes.put_i32(diverging.epoch);
            self.out.bytes.put_i64(diverging.end_offset);
            self.out.no_tags();
        }
        if let Some((leader_id, leader_epoch)) = current_leader {
            self.out.unsigned_varint(CURRENT_LEADER_TAG);
            self.out.unsigned_varint(4 + 4 + 1);
            self.out.bytes.put_i32(leader_id);
            self.out.bytes.put_i32(leader_epoch);
            self.out.no_tags();
        }
    }

    fn top_level_tags(&mut self, node_endpoints: &[LeaderEndpoint]) {
        if !self.out.is_flexible {
            return;
        }
        if self.version < 16 || node_endpoints.is_empty() {
            return self.out.no_tags();
        }
        // The field's size comes first, so it is encoded separately.
        let mut endpoints = MessageWriter::new(0, self.out.is_flexible);
        endpoints.length(node_endpoints.len());
        for endpoint in node_endpoints {
            endpoints.bytes.put_i32(endpoint.node_id);
            endpoints.string(&endpoint.host);
            endpoints.bytes.put_i32(endpoint.port);
            match &endpoint.rack {
                Some(rack) => endpoints.string(rack),
                None => endpoints.null_string(),
            }
            endpoints.no_tags();
        }
        self.out.unsigned_varint(1); // number of tagged fields
        self.out.unsigned_varint(NODE_ENDPOINTS_TAG);
        self.out.unsigned_varint(endpoints.bytes.len());
        self.out.bytes.put_slice(&endpoints.bytes);
    }

    /// Cuts the buffer wherever records belong, and puts their file ranges between the pieces.
    fn into_parts(self) -> Vec<ResponsePart> {
        let mut rest = self.out.finish();
        // The position in the whole buffer at which `rest` begins.
        let mut rest_start = 0;
        let mut parts = Vec::with_capacity(2 * self.records.len() + 1);
        for (position, slices) in self.records {
            parts.push(ResponsePart::Bytes(rest.split_to(position - rest_start)));
            parts.extend(slices.iter().cloned().map(ResponsePart::File));
            rest_start = position;
        }
        if !rest.is_empty() {
            parts.push(ResponsePart::Bytes(rest));
        }
        parts
    }
}

#[cfg(test)]
#[path = "fetch_response_test.rs"]
mod fetch_response_test;
