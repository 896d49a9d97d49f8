//! Decodes a record's key and value as the decoders of `kafka-dump-log.sh` do.

#[path = "dump_log_remote.rs"]
mod remote;

use kavka_record::Record;

use kavka_tools::record_json::{self, DecodeError, FieldReader, Json, name_transaction_status};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum RecordDecoder {
    #[default]
    Text,
    /// For the key and for the value.
    Fields(FieldDecoder, FieldDecoder),
    Offsets,
    TransactionLog,
    ClusterMetadata,
    ShareGroupState,
    RemoteLogMetadata,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum FieldDecoder {
    #[default]
    String,
    Integer,
    Long,
}

impl FieldDecoder {
    pub fn of_class(class: &str) -> Option<Self> {
        let name = class.strip_prefix("org.apache.kafka.tools.api.");
        match name.or(class.strip_prefix("kafka.serializer."))? {
            "StringDecoder" => Some(Self::String),
            "IntegerDecoder" => Some(Self::Integer),
            "LongDecoder" => Some(Self::Long),
            _ => None,
        }
    }

    fn print(self, bytes: &[u8]) -> String {
        let number = match self {
            Self::String => return String::from_utf8_lossy(bytes).into_owned(),
            Self::Integer => bytes.first_chunk().map(|first| i32::from_be_bytes(*first).into()),
            Self::Long => bytes.first_chunk().map(|first| i64::from_be_bytes(*first)),
        };
        number.map_or_else(
            || "(too short for the number)".to_owned(),
            |number| number.to_string(),
        )
    }
}

/// What is printed after `key: ` and ` payload: `.
pub(super) struct DecodedRecord {
    pub key: Option<String>,
    pub payload: Option<String>,
}

impl DecodedRecord {
    /// The message stands where the key would.
    fn failure(message: String) -> Self {
        Self {
            key: Some(message),
            payload: None,
        }
    }
}

impl RecordDecoder {
    pub fn print(self, record: &Record) -> DecodedRecord {
        match self {
            RecordDecoder::Text => Self::Fields(FieldDecoder::String, FieldDecoder::String).print(record),
            RecordDecoder::Fields(key, value) => DecodedRecord {
                key: record.key.as_deref().map(|bytes| key.print(bytes)),
                payload: record.value.as_deref().map(|bytes| value.print(bytes)),
            },
            RecordDecoder::ClusterMetadata => DecodedRecord {
                key: None,
                payload: Some(cluster_metadata(record)),
            },
            RecordDecoder::RemoteLogMetadata => DecodedRecord {
                key: None,
                payload: Some(remote::print(record)),
            },
            RecordDecoder::Offsets => coordinator(record, "group-coordinator", "offset topic"),
            RecordDecoder::TransactionLog => {
                coordinator(record, "transaction-coordinator", "transaction log")
            }
            RecordDecoder::ShareGroupState => {
                coordinator(record, "share-coordinator", "share group state topic")
            }
        }
    }
}

/// The name and JSON of a raft control record, or `None` if this kind has no JSON form.
pub(super) fn quorum_control(name: &'static str, record: &Record) -> Option<String> {
    let (schema, printed) = match name {
        "LEADER_CHANGE" => ("LeaderChangeMessage", "LeaderChange:"),
        "SNAPSHOT_HEADER" => ("SnapshotHeaderRecord", "SnapshotHeader"),
        "SNAPSHOT_FOOTER" => ("SnapshotFooterRecord", "SnapshotFooter"),
        "KRAFT_VERSION" => ("KRaftVersionRecord", "KRaftVersion"),
        "KRAFT_VOTERS" => ("VotersRecord", "KRaftVoters"),
        _ => return None,
    };
    // The version is the message's own first field.
    let value = record.value.as_deref()?;
    let version = FieldReader { rest: value }.i16().ok()?;
    let json = record_json::decode(record_json::by_name(schema)?, version, value);
    Some(match json {
        Ok(json) => format!("{printed} {}", json.text()),
        Err(error) => format!("{printed} {error}"),
    })
}

fn cluster_metadata(record: &Record) -> String {
    let decoded = || -> Result<String, DecodeError> {
        let mut reader = FieldReader {
            rest: record.value.as_deref().unwrap_or_default(),
        };
        let _frame_version = reader.unsigned_varint()?;
        let (key, version) = (reader.unsigned_varint()? as i16, reader.unsigned_varint()? as i16);
        let (kind, module) = ("metadata", "metadata");
        let message = record_json::by_key(kind, module, key).ok_or(DecodeError::Version {
            name: format!("metadata record {key}"),
            version,
        })?;
        let data = record_json::decode(message, version, reader.rest)?;
        let fields = vec![
            (
                "type".to_owned(),
                Json::Text(record_json::screaming_snake(&message.name)),
            ),
            ("version".to_owned(), Json::Number(i64::from(version))),
            ("data".to_owned(), data),
        ];
        Ok(Json::Object(fields).text())
    };
    decoded().unwrap_or_else(|error| format!("Error at {}, skipping. {error}", record.offset))
}

/// `module` selects the schemas of one coordinator, and `topic` is what an error message calls its topic.
fn coordinator(record: &Record, module: &str, topic: &str) -> DecodedRecord {
    let Some(key) = record.key.as_deref() else {
        return DecodedRecord::failure(format!(
            "Failed to decode message at offset {} using {topic} decoder (message had a missing key)",
            record.offset
        ));
    };
    let decoded = || -> Result<DecodedRecord, DecodeError> {
        let mut reader = FieldReader { rest: key };
        let record_type = reader.i16()?;
        let schema = record_json::by_key("coordinator-key", module, record_type);
        // Kafka's tool does not know this record of kavka.
        let Some(schema) = schema.filter(|it| it.name != "SubscriptionNoteKey") else {
            return Ok(DecodedRecord::failure(format!(
                "Unknown record type {record_type} at offset {}, skipping.",
                record.offset
            )));
        };
        // A key carries no version, so it is read as version 0.
        let key = versioned("type", record_type, record_json::decode(schema, 0, reader.rest)?);
        let payload = match record.value.as_deref() {
            Some(value) => coordinator_value(module, record_type, value)?,
            None => "<DELETE>".to_owned(),
        };
        Ok(DecodedRecord {
            key: Some(key),
            payload: Some(payload),
        })
    };
    decoded().unwrap_or_else(|error| {
        DecodedRecord::failure(format!("Error at offset {}, skipping. {error}", record.offset))
    })
}

fn coordinator_value(module: &str, record_type: i16, value: &[u8]) -> Result<String, DecodeError> {
    let mut reader = FieldReader { rest: value };
    let version = reader.i16()?;
    let schema =
        record_json::by_key("coordinator-value", module, record_type).ok_or(DecodeError::Version {
            name: format!("record type {record_type}"),
            version,
        })?;
    let mut json = record_json::decode(schema, version, reader.rest)?;
    match schema.name.as_str() {
        "GroupMetadataValue" => record_json::decode_members(&mut json),
        "TransactionLogValue" => name_transaction_status(&mut json),
        _ => {}
    }
    Ok(versioned("version", version, json))
}

/// Gives `{name: number, "data": data}`. Kafka prints the number as a JSON string.
fn versioned(name: &str, number: i16, data: Json) -> String {
    Json::Object(vec![
        (name.to_owned(), Json::Text(number.to_string())),
        ("data".to_owned(), data),
    ])
    .text()
}
