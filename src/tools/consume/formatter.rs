//! Turns a record into the text of one of Kafka's formatters, or into a line of JSON. Pure.

use std::io::Write;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::deserializer::{Charset, Deserializer};
use crate::cluster_client::Properties;
use crate::cluster_client::consumer::ConsumerRecord;
use crate::record::TimestampType;
use crate::tools::record_json::{self, DecodeError, FieldReader, Json, name_transaction_status};

pub(super) const DEFAULT_CLASS: &str = "org.apache.kafka.tools.consumer.DefaultMessageFormatter";

/// Where the formatters are, and where they were before Kafka 4.0.
const PACKAGES: [&str; 5] = [
    "org.apache.kafka.tools.consumer.group.share.",
    "org.apache.kafka.tools.consumer.",
    "kafka.tools.",
    "kafka.coordinator.group.GroupMetadataManager$",
    "kafka.coordinator.transaction.TransactionLog$",
];

/// In the order in which they are printed, with the properties that turn them on.
const COLUMNS: [(&str, Column); 8] = [
    ("print.timestamp", Column::Timestamp),
    ("print.partition", Column::Partition),
    ("print.offset", Column::Offset),
    ("print.delivery", Column::Delivery),
    ("print.epoch", Column::Epoch),
    ("print.headers", Column::Headers),
    ("print.key", Column::Key),
    ("print.value", Column::Value),
];

const TEXT_KEYS: [&str; 4] = [
    "key.separator",
    "line.separator",
    "headers.separator",
    "null.literal",
];
pub(super) const DESERIALIZER_KEYS: [&str; 3] =
    ["key.deserializer", "value.deserializer", "headers.deserializer"];

/// The properties of the default formatter, except those of its deserializers.
pub(super) fn keys() -> Vec<&'static str> {
    COLUMNS.iter().map(|(key, _)| *key).chain(TEXT_KEYS).collect()
}

type FormatResult = Result<(), Box<dyn std::error::Error>>;

#[derive(Debug)]
pub(super) enum Formatter {
    Columns(Columns),
    Json(Deserializers),
    /// The name of a coordinator in Kafka's schemas, and the types of its records to print. `None` means all.
    Coordinator(&'static str, Option<&'static [i16]>),
    NoOp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Column {
    Timestamp,
    Partition,
    Offset,
    Delivery,
    Epoch,
    Headers,
    Key,
    Value,
}

#[derive(Debug)]
pub(super) struct Columns {
    columns: Vec<Column>,
    key_separator: String,
    line_separator: String,
    headers_separator: String,
    null_literal: String,
    deserializers: Deserializers,
}

#[derive(Debug)]
pub(super) struct Deserializers {
    key: Deserializer,
    value: Deserializer,
    headers: Deserializer,
}

impl Formatter {
    pub(super) fn new(class: &str, properties: &Properties, is_json: bool) -> Result<Self, String> {
        let name = PACKAGES.iter().find_map(|package| class.strip_prefix(package));
        let group = |types| Self::Coordinator("group-coordinator", Some(types));
        let formatter = match name.and_then(|name| name.strip_suffix("MessageFormatter")) {
            // The second one also logs each record, at a level that Kafka's tools do not show.
            Some("Default" | "Logging") => {
                let deserializers = Deserializers::new(properties)?;
                return Ok(match is_json {
                    true => Self::Json(deserializers),
                    false => Self::Columns(Columns::new(properties, deserializers)),
                });
            }
            Some("NoOp") => Self::NoOp,
            // The numbers are the types of the records, with which their keys in `__consumer_offsets` begin.
            Some("Offsets") => group(&[0, 1]),
            Some("GroupMetadata") => group(&[2]),
            Some("ShareGroup") => group(&[10, 11, 12, 13, 14, 15]),
            Some("TransactionLog") => Self::Coordinator("transaction-coordinator", None),
            Some("ShareGroupState") => Self::Coordinator("share-coordinator", None),
            _ => {
                return Err(format!(
                    "The formatter {class} is not built in, and kavka cannot load Java classes."
                ));
            }
        };
        match is_json {
            true => Err(format!(
                "--output json cannot be used with the formatter {class}."
            )),
            false => Ok(formatter),
        }
    }

    pub(super) fn write(&self, record: &ConsumerRecord<'_>, out: &mut Vec<u8>) -> FormatResult {
        match self {
            Self::Columns(columns) => columns.write(record, out),
            Self::Json(deserializers) => {
                let start = out.len();
                write_json(deserializers, record, out).inspect_err(|_| out.truncate(start))
            }
            Self::Coordinator(module, types) => {
                let json = coordinator_json(module, *types, record)?;
                Ok(json
                    .iter()
                    .try_for_each(|json| out.write_all(json.text().as_bytes()))?)
            }
            Self::NoOp => Ok(()),
        }
    }
}

impl Deserializers {
    fn new(properties: &Properties) -> Result<Self, String> {
        Ok(Self {
            key: Deserializer::of_field(properties, "key")?,
            value: Deserializer::of_field(properties, "value")?,
            headers: Deserializer::of_field(properties, "headers")?,
        })
    }
}

impl Columns {
    fn new(properties: &Properties, deserializers: Deserializers) -> Self {
        let is_printed = |(key, column): &(&str, Column)| match properties.text(key) {
            Some(value) => value.eq_ignore_ascii_case("true"),
            None => *column == Column::Value,
        };
        let text =
            |key: &str, default: &str| properties.0.get(key).map_or(default, String::as_str).to_owned();
        Self {
            columns: COLUMNS
                .into_iter()
                .filter(is_printed)
                .map(|(_, column)| column)
                .collect(),
            key_separator: text("key.separator", "\t"),
            line_separator: text("line.separator", "\n"),
            headers_separator: text("headers.separator", ","),
            null_literal: text("null.literal", "null"),
            deserializers,
        }
    }

    fn write(&self, record: &ConsumerRecord<'_>, out: &mut Vec<u8>) -> FormatResult {
        for (index, column) in self.columns.iter().enumerate() {
            match column {
                Column::Value => self.write_field(self.deserializers.value, record.fields.value, out)?,
                Column::Key => self.write_field(self.deserializers.key, record.fields.key, out)?,
                Column::Headers => self.write_headers(record, out)?,
                Column::Timestamp => match record.timestamp_type {
                    TimestampType::NoTimestampType => write!(out, "NO_TIMESTAMP")?,
                    kind => write!(out, "{kind}:{}", record.timestamp)?,
                },
                Column::Partition => write!(out, "Partition:{}", record.partition.partition)?,
                Column::Offset => write!(out, "Offset:{}", record.offset)?,
                Column::Delivery => match record.delivery_count {
                    Some(count) => write!(out, "Delivery:{count}")?,
                    None => write!(out, "Delivery:NOT_PRESENT")?,
                },
                // Kafka's tools never hand the epoch to their formatter.
                Column::Epoch => write!(out, "Epoch:NOT_PRESENT")?,
            }
            let is_last = index + 1 == self.columns.len();
            let separator = if is_last {
                &self.line_separator
            } else {
                &self.key_separator
            };
            out.extend_from_slice(separator.as_bytes());
        }
        Ok(())
    }

    /// As in Java, the deserializer also gets the literal that stands for null.
    fn write_field(
        &self,
        deserializer: Deserializer,
        field: Option<&[u8]>,
        out: &mut Vec<u8>,
    ) -> FormatResult {
        Ok(deserializer.write(field.unwrap_or(self.null_literal.as_bytes()), out)?)
    }

    fn write_headers(&self, record: &ConsumerRecord<'_>, out: &mut Vec<u8>) -> FormatResult {
        if record.fields.header_count == 0 {
            write!(out, "NO_HEADERS")?;
        }
        for (index, (key, value)) in record.fields.headers().enumerate() {
            if index > 0 {
                out.extend_from_slice(self.headers_separator.as_bytes());
            }
            Deserializer::String(Charset::Utf8).write(key, out)?;
            out.push(b':');
            self.write_field(self.deserializers.headers, value, out)?;
        }
        Ok(())
    }
}

fn write_json(deserializers: &Deserializers, record: &ConsumerRecord<'_>, out: &mut Vec<u8>) -> FormatResult {
    let optional = |number: i64| serde_json::Value::from(Some(number).filter(|number| *number >= 0));
    write!(out, "{{\"topic\":")?;
    serde_json::to_writer(&mut *out, &*record.partition.topic)?;
    write!(
        out,
        ",\"partition\":{},\"offset\":{}",
        record.partition.partition, record.offset
    )?;
    write!(out, ",\"timestamp\":{}", optional(record.timestamp))?;
    write!(out, ",\"timestamp_type\":\"{}\"", record.timestamp_type)?;
    write!(out, ",\"leader_epoch\":{}", optional(record.leader_epoch.into()))?;
    if let Some(count) = record.delivery_count {
        write!(out, ",\"delivery_count\":{count}")?;
    }
    write!(out, ",\"headers\":[")?;
    for (index, (key, value)) in record.fields.headers().enumerate() {
        write!(out, "{}{{\"key\":", if index > 0 { "," } else { "" })?;
        write_json_field(Deserializer::ByteArray, Some(key), out)?;
        write!(out, ",\"value\":")?;
        write_json_field(deserializers.headers, value, out)?;
        out.push(b'}');
    }
    write!(out, "],\"key\":")?;
    write_json_field(deserializers.key, record.fields.key, out)?;
    write!(out, ",\"value\":")?;
    write_json_field(deserializers.value, record.fields.value, out)?;
    Ok(writeln!(out, "}}")?)
}

/// Bytes that are not UTF-8 become an object, so that nobody takes their Base64 for their text.
fn write_json_field(deserializer: Deserializer, field: Option<&[u8]>, out: &mut Vec<u8>) -> FormatResult {
    let Some(mut bytes) = field else {
        return Ok(write!(out, "null")?);
    };
    let mut deserialized = Vec::new();
    if deserializer != Deserializer::ByteArray {
        deserializer.write(bytes, &mut deserialized)?;
        bytes = &deserialized;
    }
    match std::str::from_utf8(bytes) {
        Ok(text) => serde_json::to_writer(out, text)?,
        Err(_) => write!(out, "{{\"base64\":\"{}\"}}", STANDARD.encode(bytes))?,
    }
    Ok(())
}

/// `None` for a record of another or an unknown type.
fn coordinator_json(
    module: &str,
    types: Option<&[i16]>,
    record: &ConsumerRecord<'_>,
) -> Result<Option<Json>, DecodeError> {
    let Some(rest) = record.fields.key else {
        return Ok(None);
    };
    let mut key = FieldReader { rest };
    let record_type = key.i16()?;
    let schema = |kind| record_json::by_key(kind, module, record_type);
    let schemas = schema("coordinator-key").zip(schema("coordinator-value"));
    let Some((key_schema, value_schema)) =
        schemas.filter(|_| types.is_none_or(|it| it.contains(&record_type)))
    else {
        return Ok(None);
    };
    let object =
        |fields: [(&str, Json); 2]| Json::Object(fields.map(|(name, it)| (name.to_owned(), it)).into());
    let key = record_json::decode_prefix(key_schema, 0, &mut key)?;
    let key = object([("type", Json::Number(record_type.into())), ("data", key)]);
    let mut value = Json::Null;
    if let Some(rest) = record.fields.value {
        let mut reader = FieldReader { rest };
        let version = reader.i16()?;
        let mut data = record_json::decode_prefix(value_schema, version, &mut reader)?;
        name_transaction_status(&mut data);
        value = object([("version", Json::Number(version.into())), ("data", data)]);
    }
    Ok(Some(object([("key", key), ("value", value)])))
}
