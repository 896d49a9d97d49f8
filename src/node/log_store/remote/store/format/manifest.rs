//! A remote segment's manifest: the JSON object that says how its records are cut into chunks, where each
//! index lies in its indexes object, and with which key both are encrypted. Pure.
//!
//! The format is that of Aiven's plug-in for tiered storage. The plug-in fails on a field that it does not
//! know, so kavka writes exactly its fields, in its order.

use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::chunks::{ChunkIndex, decode_ends, encode_sizes};
use super::cipher::WrappedKey;
use crate::RemoteSegment;
use crate::store::damaged;
use kavka_buckets::StoreResult;
use kavka_concepts::ids::uuid_text;

/// The most bytes of an indexes object.
const INDEXES_BYTES_MAX: u64 = 256 << 20;

/// The parts of the indexes object, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Offsets,
    Times,
    ProducerSnapshot,
    LeaderEpochs,
    Transactions,
}

/// The name of each [`Part`] in the JSON.
const PART_NAMES: [&str; 5] = [
    "offset",
    "timestamp",
    "producerSnapshot",
    "leaderEpoch",
    "transaction",
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) chunks: ChunkIndex,
    /// The stored bytes of each [`Part`]. A missing transaction index is empty.
    pub(crate) parts: [Range<u64>; 5],
    pub(crate) key: Option<WrappedKey>,
}

impl Manifest {
    pub(crate) fn parse(bytes: &[u8], segment: &RemoteSegment) -> StoreResult<Self> {
        let json = serde_json::from_slice::<Value>(bytes).ok();
        let manifest = json
            .as_ref()
            .and_then(|json| Self::of_json(json, segment.size_bytes));
        manifest.ok_or_else(|| damaged("the manifest is invalid, or not that of this segment"))
    }

    fn of_json(json: &Value, file_bytes: u64) -> Option<Self> {
        let base64 = |value: &Value| STANDARD.decode(value.as_str()?).ok();
        let key = match &json["encryption"] {
            Value::Null => None,
            encryption => Some(WrappedKey {
                data_key: encryption["dataKey"].as_str()?.to_owned(),
                aad: base64(&encryption["aad"])?,
            }),
        };
        let index = &json["chunkIndex"];
        let mut chunks = ChunkIndex {
            chunk_bytes: index["originalChunkSize"].as_u64().filter(|size| *size > 0)?,
            file_bytes: index["originalFileSize"]
                .as_u64()
                .filter(|size| *size == file_bytes)?,
            is_compressed: json["compression"].as_bool()?,
            is_encrypted: key.is_some(),
            ends: Vec::new(),
        };
        // Only compressed chunks need their sizes listed. Those of other chunks are computed.
        if chunks.is_compressed && file_bytes > 0 {
            chunks.ends = decode_ends(&base64(&index["transformedChunks"])?, chunks.count())?;
        }
        let parts = parts_of(&json["segmentIndexes"])?;
        let is_known_format =
            json["version"] == "1" && (index["type"] == "variable" || index["type"] == "fixed");
        let has_possible_sizes =
            chunks.is_possible() && parts.iter().all(|part| part.end <= INDEXES_BYTES_MAX);
        (is_known_format && has_possible_sizes).then_some(Self { chunks, parts, key })
    }

    pub(crate) fn to_json(&self, segment: &RemoteSegment) -> StoreResult<String> {
        let places = self
            .parts
            .iter()
            .zip(PART_NAMES)
            .map(|(part, name)| match part.end - part.start {
                0 if name == "transaction" => format!(r#""{name}":null"#),
                size => format!(r#""{name}":{{"position":{},"size":{size}}}"#, part.start),
            });
        let encryption = self.key.as_ref().map_or_else(String::new, |key| {
            let (data_key, aad) = (Value::from(&*key.data_key), STANDARD.encode(&key.aad));
            format!(r#""encryption":{{"dataKey":{data_key},"aad":"{aad}"}},"#)
        });
        Ok(format!(
            r#"{{"version":"1","chunkIndex":{},"segmentIndexes":{{{}}},"compression":{},{encryption}"remoteLogSegmentMetadata":{}}}"#,
            chunks_json(&self.chunks)?,
            places.collect::<Vec<_>>().join(","),
            self.chunks.is_compressed,
            segment_json(segment),
        ))
    }
}

fn parts_of(segment_indexes: &Value) -> Option<[Range<u64>; 5]> {
    let mut parts = [const { 0..0 }; 5];
    for (part, name) in parts.iter_mut().zip(PART_NAMES) {
        let place = segment_indexes.get(name)?;
        // Only the transaction index may be null.
        if place.is_null() && name == "transaction" {
            continue;
        }
        let position = place["position"].as_u64()?;
        *part = position..position.checked_add(place["size"].as_u64()?)?;
    }
    Some(parts)
}

/// In the plug-in's words, a chunk is "original" in the segment's file, and "transformed" once it is
/// compressed or encrypted for the store.
fn chunks_json(chunks: &ChunkIndex) -> StoreResult<String> {
    let original = format!(
        r#""originalChunkSize":{},"originalFileSize":{}"#,
        chunks.chunk_bytes, chunks.file_bytes
    );
    if chunks.is_compressed {
        let sizes = STANDARD.encode(encode_sizes(chunks)?);
        return Ok(format!(
            r#"{{"type":"variable",{original},"transformedChunks":"{sizes}"}}"#
        ));
    }
    let size = chunks.chunk_bytes + chunks.overhead();
    let last = chunks
        .count()
        .checked_sub(1)
        .map_or(0, |last| chunks.stored_size(last));
    Ok(format!(
        r#"{{"type":"fixed",{original},"transformedChunkSize":{size},"finalTransformedChunkSize":{last}}}"#
    ))
}

/// `endOffset` is inclusive.
fn segment_json(segment: &RemoteSegment) -> String {
    let topic = Value::from(&*segment.partition.topic);
    let partition = segment.partition.partition;
    let partition = format!(
        r#"{{"topicId":"{}","topicPartition":{{"topic":{topic},"partition":{partition}}}}}"#,
        uuid_text(segment.topic_id)
    );
    let epochs = segment
        .epochs
        .iter()
        .map(|entry| format!(r#""{}":{}"#, entry.epoch, entry.start_offset));
    let fields = [
        format!(
            r#""remoteLogSegmentId":{{"topicIdPartition":{partition},"id":"{}"}}"#,
            uuid_text(segment.id)
        ),
        format!(r#""startOffset":{}"#, segment.offsets.start),
        format!(r#""endOffset":{}"#, segment.offsets.end.saturating_sub(1)),
        format!(r#""maxTimestampMs":{}"#, segment.max_timestamp_ms),
        format!(r#""brokerId":{}"#, segment.broker_id),
        format!(r#""eventTimestampMs":{}"#, segment.began_ms),
        format!(
            r#""segmentLeaderEpochs":{{{}}}"#,
            epochs.collect::<Vec<_>>().join(",")
        ),
        format!(r#""txnIdxEmpty":{}"#, !segment.may_have_aborts),
    ];
    format!("{{{}}}", fields.join(","))
}
