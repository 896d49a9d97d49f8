//! The fields that the Produce handler needs of a request, and two ways to get them.
//!
//! `ProduceFields::read` is a fast, hand-written parser for the requests that clients usually send. Any other
//! request is decoded into the generated `ProduceRequest` and converted. A test compares the two for every
//! version.

use bytes::Bytes;
use smallvec::SmallVec;
use uuid::Uuid;

use kavka_protocol::by_hand::MessageReader;
use kavka_protocol::messages::ProduceRequest;
use kavka_protocol::{ApiKey, StrBytes};

pub(super) const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;

/// The records and the strings are slices of the request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ProduceFields {
    pub transactional_id: Option<StrBytes>,
    pub acks: i16,
    pub timeout_ms: i32,
    pub topics: SmallVec<SentTopic, 1>,
}

/// A request names a topic either by name or by id, and the other field is empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SentTopic {
    pub name: StrBytes,
    pub topic_id: Uuid,
    /// The index and the records of each partition.
    pub partitions: SmallVec<(i32, Option<Bytes>), 1>,
}

impl From<ProduceRequest> for ProduceFields {
    fn from(request: ProduceRequest) -> Self {
        let topics = request.topic_data.into_iter().map(|topic| SentTopic {
            name: topic.name.0,
            topic_id: topic.topic_id,
            partitions: topic
                .partition_data
                .into_iter()
                .map(|partition| (partition.index, partition.records))
                .collect(),
        });
        Self {
            transactional_id: request.transactional_id.map(|id| id.0),
            acks: request.acks,
            timeout_ms: request.timeout_ms,
            topics: topics.collect(),
        }
    }
}

impl ProduceFields {
    /// Returns `None` for a body that is malformed or unusual, such as one with a tagged field.
    pub(super) fn read(version: i16, body: &Bytes) -> Option<Self> {
        let reader = &mut MessageReader::new(body, ApiKey::Produce.is_flexible(version));
        let slice_of_body = |text: &str| StrBytes::from_utf8(body.slice_ref(text.as_bytes())).ok();
        let mut fields = Self {
            transactional_id: reader.nullable_string()?.and_then(slice_of_body),
            acks: reader.i16()?,
            timeout_ms: reader.i32()?,
            topics: SmallVec::new(),
        };
        for _ in 0..reader.count()? {
            let mut topic = SentTopic::default();
            match version >= FIRST_VERSION_WITH_TOPIC_IDS {
                true => topic.topic_id = reader.uuid()?,
                false => topic.name = slice_of_body(reader.string()?)?,
            }
            for _ in 0..reader.count()? {
                let (index, records) = (reader.i32()?, reader.nullable_bytes()?);
                topic
                    .partitions
                    .push((index, records.map(|records| body.slice_ref(records))));
                reader.no_tags()?;
            }
            reader.no_tags()?;
            fields.topics.push(topic);
        }
        reader.no_tags()?;
        Some(fields)
    }
}

#[cfg(test)]
#[path = "produce_request_test.rs"]
mod produce_request_test;
