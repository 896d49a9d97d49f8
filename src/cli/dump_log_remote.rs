//! Prints a record of `__remote_log_metadata` as the `toString` of Kafka's classes does.

use std::collections::BTreeMap;

use kavka_record::Record;
use kavka_tools::record_json::{self, FieldReader, Json};

const SEGMENT_STATES: &[&str] = &[
    "COPY_SEGMENT_STARTED",
    "COPY_SEGMENT_FINISHED",
    "DELETE_SEGMENT_STARTED",
    "DELETE_SEGMENT_FINISHED",
];
const PARTITION_STATES: &[&str] = &[
    "DELETE_PARTITION_MARKED",
    "DELETE_PARTITION_STARTED",
    "DELETE_PARTITION_FINISHED",
];

/// The class of each type of record, and the fields that it prints. A record's API key is its index here.
const TYPES: [(&str, &str); 4] = [
    (
        "RemoteLogSegmentMetadata",
        "remoteLogSegmentId startOffset endOffset brokerId maxTimestampMs eventTimestampMs segmentLeaderEpochs \
         segmentSizeInBytes customMetadata state txnIdxEmpty",
    ),
    (
        "RemoteLogSegmentMetadataUpdate",
        "remoteLogSegmentId customMetadata state eventTimestampMs brokerId",
    ),
    (
        "RemotePartitionDeleteMetadata",
        "topicPartition state eventTimestampMs brokerId",
    ),
    (
        "RemoteLogSegmentMetadataSnapshot",
        "segmentId startOffset endOffset maxTimestampMs segmentLeaderEpochs segmentSizeInBytes customMetadata state \
         txnIdxEmpty",
    ),
];

pub(super) fn print(record: &Record) -> String {
    let printed = print_value(record.value.as_deref().unwrap_or_default());
    printed.unwrap_or_else(|error| format!("Error at offset {}, skipping. {error}", record.offset))
}

fn print_value(value: &[u8]) -> Result<String, String> {
    let mut reader = FieldReader { rest: value };
    let mut varint = || reader.unsigned_varint().map_err(|error| error.to_string());
    let (_frame_version, key, version) = (varint()?, varint()?, varint()?);
    let unknown = || format!("Unknown metadata id {key}");
    let (class, names) = TYPES.get(key as usize).ok_or_else(unknown)?;
    let schema = record_json::by_key("metadata", "storage", key as i16).ok_or_else(unknown)?;
    let data = record_json::decode(schema, version as i16, reader.rest).map_err(|error| error.to_string())?;
    let fields: Vec<_> = names
        .split(' ')
        .map(|name| format!("{name}={}", print_field(&data, name)))
        .collect();
    Ok(format!("{class}{{{}}}", fields.join(", ")))
}

fn field<'a>(json: &'a Json, name: &str) -> &'a Json {
    match json {
        Json::Object(fields) => fields
            .iter()
            .find(|(key, _)| key == name)
            .map_or(&Json::Null, |(_, value)| value),
        _ => &Json::Null,
    }
}

/// A field as text, without the quotes of JSON.
fn plain(json: &Json, name: &str) -> String {
    match field(json, name) {
        Json::Text(text) => text.clone(),
        other => other.text(),
    }
}

fn number(json: &Json, name: &str) -> Option<i64> {
    match field(json, name) {
        Json::Number(number) => Some(*number),
        _ => None,
    }
}

fn partition_of(json: &Json) -> String {
    let partition = field(json, "topicIdPartition");
    format!(
        "{}:{}-{}",
        plain(partition, "id"),
        plain(partition, "name"),
        plain(partition, "partition")
    )
}

/// The record has the state of either a segment or a partition, as an index into the list of their names.
fn state_of(data: &Json) -> Option<&'static str> {
    let name_in = |states: &[&'static str], field_name: &str| {
        let index = usize::try_from(number(data, field_name)?).ok()?;
        states.get(index).copied()
    };
    name_in(SEGMENT_STATES, "remoteLogSegmentState")
        .or(name_in(PARTITION_STATES, "remotePartitionDeleteState"))
}

/// `name` is the one that the Java class prints. For some fields, the record's schema has another.
fn print_field(data: &Json, name: &str) -> String {
    match (name, field(data, name)) {
        ("remoteLogSegmentId", id) => format!(
            "RemoteLogSegmentId{{topicIdPartition={}, id={}}}",
            partition_of(id),
            plain(id, "id")
        ),
        ("topicPartition", _) => partition_of(data),
        ("segmentLeaderEpochs", Json::Array(entries)) => {
            let by_epoch: BTreeMap<_, _> = entries
                .iter()
                .filter_map(|entry| Some((number(entry, "leaderEpoch")?, number(entry, "offset")?)))
                .collect();
            let entries: Vec<_> = by_epoch
                .iter()
                .map(|(epoch, offset)| format!("{epoch}={offset}"))
                .collect();
            format!("{{{}}}", entries.join(", "))
        }
        ("customMetadata", Json::Bytes(bytes)) => {
            format!("Optional[CustomMetadata{{{} bytes}}]", bytes.len())
        }
        ("customMetadata", _) => "Optional.empty".to_owned(),
        ("state", _) => state_of(data).unwrap_or("null").to_owned(),
        ("txnIdxEmpty", _) => (*field(data, "txnIndexEmpty") == Json::Bool(true)).to_string(),
        _ => plain(data, name),
    }
}

#[cfg(test)]
mod dump_log_remote_test {
    use super::*;
    use kavka_record::{Batches, records_of};

    /// The expected lines are the payloads that Apache Kafka 4.4 has printed.
    #[test]
    fn golden_records_are_printed_as_kafka_prints_them() {
        let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/tiered");
        let log = std::fs::read(format!(
            "{golden}/data/__remote_log_metadata-4/00000000000000000000.log"
        ))
        .unwrap();
        let log = log.into();
        let records = Batches::of_bytes(&log).flat_map(|batch| records_of(&batch.unwrap().1).unwrap());
        let printed: String = records.map(|record| print(&record.unwrap()) + "\n").collect();
        assert_eq!(
            printed,
            std::fs::read_to_string(format!("{golden}/expected/remote-log-metadata-4.txt")).unwrap()
        );
    }
}
