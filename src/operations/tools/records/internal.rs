//! The keys and values of Kafka's internal topics as JSON. Pure.

use super::Part;
use crate::record_json::{self, DecodeError, FieldReader, Json};
use kavka_protocol::internal_topics::{
    GROUP_METADATA_TOPIC, REMOTE_LOG_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
};
use kavka_record::RawRecord;

/// Each topic with the module of its records in Kafka's schemas.
const MODULES: [(&str, &str); 4] = [
    (GROUP_METADATA_TOPIC, "group-coordinator"),
    (TRANSACTION_STATE_TOPIC, "transaction-coordinator"),
    (SHARE_GROUP_STATE_TOPIC, "share-coordinator"),
    (REMOTE_LOG_METADATA_TOPIC, "storage"),
];

pub(super) fn is_decoded(topic: &str) -> bool {
    MODULES.iter().any(|(name, _)| *name == topic)
}

/// The name of the record's type comes first, as the field `@type`.
pub(super) fn write(
    topic: &str,
    part: Part,
    record: &RawRecord<'_>,
    out: &mut String,
) -> Result<(), DecodeError> {
    let module = MODULES
        .iter()
        .find(|(name, _)| *name == topic)
        .map_or("", |(_, module)| module);
    let reader_of = |part: Part| FieldReader {
        rest: part.of(record).unwrap_or_default(),
    };
    let mut reader = reader_of(part);
    let (kind, record_type, version) = match (topic, part) {
        (REMOTE_LOG_METADATA_TOPIC, Part::Key) => {
            Json::Text(String::from_utf8_lossy(reader.rest).into()).write(out);
            return Ok(());
        }
        (REMOTE_LOG_METADATA_TOPIC, Part::Value) => {
            let _frame_version = reader.unsigned_varint()?;
            let record_type = reader.unsigned_varint()? as i16;
            let version = reader.unsigned_varint()? as i16;
            ("metadata", record_type, version)
        }
        // A coordinator's key begins with the record's type, and is always read as version 0. Its value
        // begins with a version, and has the type of the key.
        (_, Part::Key) => ("coordinator-key", reader.i16()?, 0),
        (_, Part::Value) => ("coordinator-value", reader_of(Part::Key).i16()?, reader.i16()?),
    };
    let schema = record_json::by_key(kind, module, record_type).ok_or_else(|| DecodeError::Version {
        name: format!("record type {record_type}"),
        version,
    })?;
    let mut json = record_json::decode_prefix(schema, version, &mut reader)?;
    // These two leave a record alone unless it is the state of a transaction or the metadata of a group.
    record_json::name_transaction_status(&mut json);
    record_json::decode_members(&mut json);
    if let Json::Object(fields) = &mut json {
        let name = schema.name.trim_end_matches("Key").trim_end_matches("Value");
        fields.insert(0, ("@type".to_owned(), Json::Text(name.to_owned())));
    }
    json.write(out);
    Ok(())
}
