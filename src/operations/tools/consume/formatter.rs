//! Turns a record into the text of one of Kafka's formatters, or into a line of JSON. Pure.

use std::io::Write;

use super::deserializer::{Charset, Deserializer};
use crate::record_json::{self, DecodeError, FieldReader, Json, name_transaction_status};
use crate::records::json_line::{self, RecordBytes};
use crate::records::{Decoder, Draft, Format, Part, plain_text, readable};
use kavka_cluster_client::Properties;
use kavka_cluster_client::consumer::ConsumerRecord;
use kavka_cluster_client::producer::Headers;
use kavka_record::TimestampType;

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
            // `Logging` differs only in that it logs each record, at a level that Kafka's tools do not show.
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

    /// True if the formatter prints this part, the key or the value, as it is. Then one of kavka's own
    /// formats, such as Avro, can take over.
    pub(super) fn leaves_alone(&self, part: Part) -> bool {
        match self {
            Self::Columns(Columns { deserializers, .. }) | Self::Json(deserializers) => {
                deserializers.of(part) == Deserializer::ByteArray
            }
            _ => false,
        }
    }

    pub(super) fn write(
        &self,
        record: &ConsumerRecord<'_>,
        decoder: &mut Decoder,
        out: &mut Vec<u8>,
    ) -> FormatResult {
        match self {
            Self::Columns(columns) => columns.write(record, decoder, out),
            Self::Json(deserializers) => {
                let start = out.len();
                let result = write_json(deserializers, record, decoder, out);
                if result.is_err() {
                    // Half a line would not be valid JSON.
                    out.truncate(start);
                }
                result
            }
            Self::Coordinator(coordinator, types) => {
                if let Some(json) = coordinator_json(coordinator, *types, record)? {
                    out.write_all(json.text().as_bytes())?;
                }
                Ok(())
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

    fn of(&self, part: Part) -> Deserializer {
        match part {
            Part::Key => self.key,
            Part::Value => self.value,
        }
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

    fn write(&self, record: &ConsumerRecord<'_>, decoder: &mut Decoder, out: &mut Vec<u8>) -> FormatResult {
        for (index, column) in self.columns.iter().enumerate() {
            match column {
                Column::Value => self.write_part(Part::Value, record, decoder, out)?,
                Column::Key => self.write_part(Part::Key, record, decoder, out)?,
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

    fn write_part(
        &self,
        part: Part,
        record: &ConsumerRecord<'_>,
        decoder: &mut Decoder,
        out: &mut Vec<u8>,
    ) -> FormatResult {
        // The decoder applies kavka's own formats. Plain text is left to Kafka's deserializer.
        match decoder.decode(record, part) {
            Some(decoded) if decoded.format != Format::Text => {
                Ok(out.write_all(plain_text(&decoded, readable).as_bytes())?)
            }
            _ => self.write_field(self.deserializers.of(part), part.of(&record.fields), out),
        }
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

/// Writes the record as a line of JSON, after each deserializer has replaced its bytes by their text. The
/// line says `"deserialized":true` if that has changed any bytes.
fn write_json(
    deserializers: &Deserializers,
    record: &ConsumerRecord<'_>,
    decoder: &mut Decoder,
    out: &mut Vec<u8>,
) -> FormatResult {
    let Deserializers { key, value, headers } = *deserializers;
    // `ByteArray` changes no bytes, so the record need not be copied.
    if [key, value, headers] == [Deserializer::ByteArray; 3] {
        return Ok(json_line::write(record, decoder, RecordBytes::Original, out)?);
    }
    // A `Draft` is an owned copy of the key, the value and the headers.
    let original = Draft::of(&record.fields);
    let mut texts = original.clone();
    let [key_bytes, value_bytes] = &mut texts.parts;
    replace_by_text(key, key_bytes)?;
    replace_by_text(value, value_bytes)?;
    for (_, header_bytes) in &mut texts.headers {
        replace_by_text(headers, header_bytes)?;
    }
    let bytes = match texts == original {
        true => RecordBytes::Original,
        false => RecordBytes::Deserialized,
    };
    let mut header_buffer = Headers::default();
    let fields = texts.record(record.timestamp, &mut header_buffer).raw();
    let record = ConsumerRecord { fields, ..*record };
    Ok(json_line::write(&record, decoder, bytes, out)?)
}

fn replace_by_text(deserializer: Deserializer, field: &mut Option<Vec<u8>>) -> Result<(), String> {
    let Some(buffer) = field else { return Ok(()) };
    let bytes = std::mem::take(buffer);
    deserializer.write(&bytes, buffer)
}

/// `None` for a record of another or an unknown type.
fn coordinator_json(
    coordinator: &str,
    types: Option<&[i16]>,
    record: &ConsumerRecord<'_>,
) -> Result<Option<Json>, DecodeError> {
    let Some(rest) = record.fields.key else {
        return Ok(None);
    };
    let mut key_reader = FieldReader { rest };
    let record_type = key_reader.i16()?;
    if types.is_some_and(|types| !types.contains(&record_type)) {
        return Ok(None);
    }
    let schema = |kind| record_json::by_key(kind, coordinator, record_type);
    let (Some(key_schema), Some(value_schema)) = (schema("coordinator-key"), schema("coordinator-value"))
    else {
        return Ok(None);
    };
    let object =
        |fields: [(&str, Json); 2]| Json::Object(fields.map(|(name, json)| (name.to_owned(), json)).into());
    let key_version = 0;
    let key = record_json::decode_prefix(key_schema, key_version, &mut key_reader)?;
    let key = object([("type", Json::Number(record_type.into())), ("data", key)]);
    let mut value = Json::Null;
    if let Some(rest) = record.fields.value {
        let mut reader = FieldReader { rest };
        let version = reader.i16()?;
        let mut data = record_json::decode_prefix(value_schema, version, &mut reader)?;
        // This changes only the state of a transaction, whose status it turns from a number into a name.
        name_transaction_status(&mut data);
        value = object([("version", Json::Number(version.into())), ("data", data)]);
    }
    Ok(Some(object([("key", key), ("value", value)])))
}
