//! Encodes a ShareFetch response by hand, so that its records stay in their files. Versions 1 and 2 have the
//! same fields.

use bytes::{BufMut, BytesMut};
use uuid::Uuid;

use super::acknowledgements::Acknowledged;
use crate::ResponsePart;
use crate::records::current_leader::LeaderEndpoint;
use kavka_protocol::ErrorCode;
use kavka_share::{Delivery, RecordsPart};

/// A guess at the bytes of one partition without its records, and at those of the top-level fields.
const ESTIMATED_BYTES: usize = 64;

pub(super) struct PartitionAnswer {
    pub error: ErrorCode,
    /// The records that the fetch has acquired.
    pub delivery: Option<Delivery>,
    /// The outcome of the acknowledgements that came with the fetch.
    pub acknowledged: Acknowledged,
}

impl PartitionAnswer {
    pub(super) fn of(fetched: Result<Option<Delivery>, ErrorCode>) -> Self {
        Self {
            error: fetched.as_ref().err().copied().unwrap_or(ErrorCode::None),
            delivery: fetched.ok().flatten(),
            acknowledged: ErrorCode::None.into(),
        }
    }
}

pub(super) struct ListedPartition<'a> {
    pub topic_id: Uuid,
    pub index: i32,
    pub answer: &'a PartitionAnswer,
    pub leader_id: i32,
    pub leader_epoch: i32,
}

pub(super) struct ShareFetchBody<'a> {
    pub lock_duration_ms: i32,
    /// They are sorted by topic.
    pub partitions: Vec<ListedPartition<'a>>,
    pub node_endpoints: Vec<LeaderEndpoint>,
}

impl ShareFetchBody<'_> {
    pub(super) fn encode(&self) -> Vec<ResponsePart> {
        let mut out = ShareFetchEncoder {
            buffer: BytesMut::with_capacity(ESTIMATED_BYTES + ESTIMATED_BYTES * self.partitions.len()),
            parts: Vec::new(),
        };
        // The throttle time is filled in later.
        out.buffer.put_i32(0);
        out.buffer.put_i16(ErrorCode::None.code());
        out.string(None); // error message
        out.buffer.put_i32(self.lock_duration_ms);
        let topics = || {
            self.partitions
                .chunk_by(|one, other| one.topic_id == other.topic_id)
        };
        out.length(topics().count());
        for partitions in topics() {
            out.buffer.put_slice(partitions[0].topic_id.as_bytes());
            out.length(partitions.len());
            for listed in partitions {
                out.partition(listed);
            }
            out.no_tags();
        }
        out.length(self.node_endpoints.len());
        for endpoint in &self.node_endpoints {
            out.buffer.put_i32(endpoint.node_id);
            out.string(Some(&endpoint.host));
            out.buffer.put_i32(endpoint.port);
            out.string(endpoint.rack.as_deref());
            out.no_tags();
        }
        out.no_tags();
        out.parts.push(ResponsePart::Bytes(out.buffer.freeze()));
        out.parts
    }
}

struct ShareFetchEncoder {
    /// The bytes that follow the last of the finished `parts`.
    buffer: BytesMut,
    parts: Vec<ResponsePart>,
}

impl ShareFetchEncoder {
    fn partition(&mut self, listed: &ListedPartition<'_>) {
        let answer = listed.answer;
        self.buffer.put_i32(listed.index);
        self.buffer.put_i16(answer.error.code());
        self.string(None); // error message
        self.buffer.put_i16(answer.acknowledged.code.code());
        self.string(answer.acknowledged.message.as_deref());
        // The current leader is a struct, with tagged fields of its own.
        self.buffer.put_i32(listed.leader_id);
        self.buffer.put_i32(listed.leader_epoch);
        self.no_tags();
        let delivery = answer.delivery.as_ref();
        self.length(delivery.map_or(0, |delivery| delivery.bytes));
        for part in delivery.iter().flat_map(|delivery| &delivery.records) {
            match part {
                RecordsPart::Excerpt(bytes) => self.buffer.put_slice(bytes),
                RecordsPart::File(slice) => {
                    self.parts.push(ResponsePart::Bytes(self.buffer.split().freeze()));
                    self.parts.push(ResponsePart::File(slice.clone()));
                }
            }
        }
        let acquired = delivery.map_or(&[][..], |delivery| &delivery.acquired);
        self.length(acquired.len());
        for range in acquired {
            self.buffer.put_i64(range.offsets.start);
            self.buffer.put_i64(range.offsets.end - 1); // last offset, inclusive
            self.buffer.put_i16(range.delivery_count);
            self.no_tags();
        }
        self.no_tags();
    }

    fn string(&mut self, text: Option<&str>) {
        match text {
            Some(text) => {
                self.length(text.len());
                self.buffer.put_slice(text.as_bytes());
            }
            None => self.buffer.put_u8(0),
        }
    }

    /// The length of a compact array, string or byte sequence is sent as one more, in groups of seven bits.
    fn length(&mut self, length: usize) {
        let mut rest = length + 1;
        while rest >= 0x80 {
            self.buffer.put_u8(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.buffer.put_u8(rest as u8);
    }

    fn no_tags(&mut self) {
        self.buffer.put_u8(0);
    }
}
