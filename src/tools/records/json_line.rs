//! A record as a line of JSON, and back. Pure.
//!
//! A line that nobody has changed gives the same bytes again. Encoding cannot promise that, because
//! Avro, Protobuf and JSON each have several spellings of one value. So beside `data`, a key or a value may
//! keep its bytes in `base64`, with a `checksum` of `data`. The bytes count for as long as that is right.

use std::io::{self, Write};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::json_text::{self, tokens};
use super::{Catalog, Decoded, Decoder, Draft, EncodeError, Encoding, Form, Format, Part, hex};
use crate::cluster_client::consumer::ConsumerRecord;
use crate::registry::SchemaId;

/// `is_deserialized` is true if one of Kafka's deserializers has replaced bytes of the record by its text.
pub(crate) fn write(
    record: &ConsumerRecord<'_>,
    decoder: &mut Decoder,
    is_deserialized: bool,
    out: &mut Vec<u8>,
) -> io::Result<()> {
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
    if let Some(doubt) = record.doubt {
        write!(out, ",\"transaction\":\"{}\"", doubt.name())?;
    }
    if is_deserialized {
        write!(out, ",\"deserialized\":true")?;
    }
    write!(out, ",\"headers\":[")?;
    for (index, (key, value)) in record.fields.headers().enumerate() {
        write!(out, "{}{{\"key\":", if index > 0 { "," } else { "" })?;
        write_bytes(Some(key), out)?;
        write!(out, ",\"value\":")?;
        write_bytes(value, out)?;
        out.push(b'}');
    }
    out.push(b']');
    for part in Part::BOTH {
        write!(out, ",\"{}\":", part.name())?;
        match decoder.decode(record, part) {
            Some(decoded) => write_decoded(&decoded, out)?,
            None => write_bytes(None, out)?,
        }
    }
    writeln!(out, "}}")
}

/// Bytes that are not UTF-8 become an object, so that nobody takes their Base64 for their text.
fn write_bytes(bytes: Option<&[u8]>, out: &mut Vec<u8>) -> io::Result<()> {
    match bytes.map(|bytes| str::from_utf8(bytes).map_err(|_| bytes)) {
        None => write!(out, "null"),
        Some(Ok(text)) => Ok(serde_json::to_writer(out, text)?),
        Some(Err(bytes)) => write!(out, "{{\"base64\":\"{}\"}}", BASE64_STANDARD.encode(bytes)),
    }
}

fn write_decoded(decoded: &Decoded<'_>, out: &mut Vec<u8>) -> io::Result<()> {
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let json = decoded.any_json().map(json_text::on_one_line);
    let (format, data, view) = match decoded.form {
        Form::Bytes if decoded.format == Format::Hex => {
            (Some("hex".into()), Some(quoted(&hex(decoded.bytes))), None)
        }
        Form::Bytes if json.is_some() => (Some("json".into()), json, None),
        Form::Bytes if decoded.problem.is_none() => return write_bytes(Some(decoded.bytes), out),
        Form::Number => (Some(decoded.format.name().into()), json, None),
        Form::Schema(kind) => (Some(kind.name().to_lowercase()), json, None),
        Form::Bytes | Form::Internal | Form::RawProtobuf | Form::UncheckedJson => (None, None, json),
    };
    let is_exact = |(format, data): (&String, &String)| {
        let bytes = Format::named(format).and_then(|format| format.encode(&text_of(format, data)).ok());
        decoded.schema.is_none() && bytes.as_deref() == Some(decoded.bytes)
    };
    let needs_bytes = !format.as_ref().zip(data.as_ref()).is_some_and(is_exact);
    let checksum = data.as_deref().filter(|_| needs_bytes).map(checksum_of);
    let schema = decoded.schema.map(|id| match id {
        SchemaId::Number(id) => id.to_string(),
        SchemaId::Guid(guid) => quoted(&guid.to_string()),
    });
    let members = [
        ("format", format.as_deref().map(quoted)),
        ("schema", schema),
        ("message", decoded.message.map(quoted)),
        ("data", data),
        ("view", view),
        ("error", decoded.problem.as_deref().map(quoted)),
        (
            "base64",
            needs_bytes.then(|| quoted(&BASE64_STANDARD.encode(decoded.bytes))),
        ),
        ("checksum", checksum.as_deref().map(quoted)),
    ];
    let present = members
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    for (index, (name, value)) in present.enumerate() {
        write!(out, "{}\"{name}\":{value}", if index == 0 { '{' } else { ',' })?;
    }
    write!(out, "}}")
}

/// The blanks between the tokens do not count, because jq changes them.
fn checksum_of(data: &str) -> String {
    let tokens = Vec::from_iter(tokens(data).map(|token| token.text));
    format!(
        "{:016x}",
        twox_hash::XxHash3_64::oneshot(tokens.join(" ").as_bytes())
    )
}

/// The text that `data` stands for. Only in the format JSON do the quotes of a string belong to it.
fn text_of(format: Format, data: &str) -> String {
    let content = serde_json::from_str(data).ok().filter(|_| format != Format::Json);
    content.unwrap_or_else(|| data.to_owned())
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum LineError {
    #[error("It is not a record as `--output json` prints it: {0}.")]
    Shape(#[from] serde_json::Error),
    #[error(
        "Its {0} must be null, a string, or an object with `base64` or with `format` and `data`, such as \
         {{\"format\": \"json\", \"data\": {{\"id\": 7}}}}."
    )]
    Field(&'static str),
    #[error("The Base64 of its {0} is damaged.")]
    Base64(&'static str),
    #[error("Its {0} cannot be encoded. {1}")]
    Encode(&'static str, EncodeError),
    #[error("A deserializer has replaced its bytes. Print it with --key-format or --value-format instead.")]
    Deserialized,
    #[error("It says that the export has left out records: {0}")]
    Incomplete(String),
    #[error("Its transaction was not committed. To send it all the same, remove its key `transaction`.")]
    NotCommitted,
}

/// An unknown key is refused, so that a typo does not send a record that lacks a part.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    topic: Option<String>,
    partition: Option<usize>,
    #[serde(default, deserialize_with = "present")]
    timestamp: Option<Option<i64>>,
    #[serde(default, borrow)]
    headers: Vec<LineHeader<'a>>,
    key: Option<&'a RawValue>,
    #[serde(default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    #[serde(default)]
    deserialized: bool,
    incomplete: Option<String>,
    #[serde(default, rename = "offset")]
    _offset: IgnoredAny,
    #[serde(default, rename = "timestamp_type")]
    _timestamp_type: IgnoredAny,
    #[serde(default, rename = "leader_epoch")]
    _leader_epoch: IgnoredAny,
    #[serde(default, rename = "delivery_count")]
    _delivery_count: IgnoredAny,
    transaction: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LineHeader<'a> {
    #[serde(borrow)]
    key: &'a RawValue,
    value: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LineField<'a> {
    format: Option<String>,
    schema: Option<&'a RawValue>,
    message: Option<String>,
    #[serde(default, borrow, deserialize_with = "present")]
    data: Option<&'a RawValue>,
    base64: Option<String>,
    checksum: Option<String>,
    #[serde(default, rename = "view")]
    _view: IgnoredAny,
    #[serde(default, rename = "error")]
    _error: IgnoredAny,
}

/// Tells a `null` from a key that is absent.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

#[derive(Debug)]
pub(crate) struct LineRecord {
    pub(crate) draft: Draft,
    /// The topic and the partition from which it was read.
    pub(crate) source: Option<(String, usize)>,
    pub(crate) timestamp_ms: Option<i64>,
}

enum Content {
    Bytes(Option<Vec<u8>>),
    Text(String, Encoding),
}

pub(crate) fn read(line: &str, catalog: &mut Catalog) -> Result<LineRecord, LineError> {
    let line: Line<'_> = serde_json::from_str(line)?;
    match (line.incomplete, line.deserialized, line.value) {
        (Some(gaps), ..) => return Err(LineError::Incomplete(gaps)),
        (_, true, _) => return Err(LineError::Deserialized),
        (.., None) => return Err(LineError::Field("value")),
        _ if line.transaction.is_some() => return Err(LineError::NotCommitted),
        _ => {}
    }
    let mut draft = Draft::default();
    let header_bytes = |field| match content_of("header", field)? {
        Content::Bytes(bytes) => Ok(bytes),
        Content::Text(text, Encoding::Plain(format)) => format
            .encode(&text)
            .map(Some)
            .map_err(|error| LineError::Encode("header", error)),
        Content::Text(..) => Err(LineError::Field("header")),
    };
    for header in line.headers {
        let name = header_bytes(Some(header.key))?.ok_or(LineError::Field("header"))?;
        draft.headers.push((name, header_bytes(header.value)?));
    }
    for (part, field) in [(Part::Key, line.key), (Part::Value, line.value)] {
        match content_of(part.name(), field)? {
            Content::Bytes(bytes) => draft.parts[part as usize] = bytes,
            Content::Text(text, encoding) => draft
                .encode(part, &text, &encoding, catalog)
                .map_err(|error| LineError::Encode(part.name(), error))?,
        }
    }
    Ok(LineRecord {
        draft,
        source: line.topic.zip(line.partition),
        // A record without a time is printed with null, and has -1.
        timestamp_ms: line.timestamp.map(|time| time.unwrap_or(-1).max(-1)),
    })
}

fn content_of(name: &'static str, field: Option<&RawValue>) -> Result<Content, LineError> {
    let json = field.map_or("null", RawValue::get);
    if !json.starts_with('{') {
        let text: Option<String> = serde_json::from_str(json).map_err(|_| LineError::Field(name))?;
        return Ok(Content::Bytes(text.map(String::into_bytes)));
    }
    let field: LineField<'_> = serde_json::from_str(json).map_err(|_| LineError::Field(name))?;
    let data = field.data.map(RawValue::get);
    if let Some(base64) = field
        .base64
        .filter(|_| data.is_none_or(|data| Some(checksum_of(data)) == field.checksum))
    {
        let bytes = BASE64_STANDARD
            .decode(base64)
            .map_err(|_| LineError::Base64(name))?;
        return Ok(Content::Bytes(Some(bytes)));
    }
    let content = data.and_then(|data| match field.schema {
        Some(schema) => {
            let id = SchemaId::parse(schema.get().trim_matches('"'))?;
            Some(Content::Text(
                data.to_owned(),
                Encoding::Schema(id, field.message),
            ))
        }
        None => {
            let format = Format::named(&field.format?)?;
            Some(Content::Text(text_of(format, data), Encoding::Plain(format)))
        }
    });
    content.ok_or(LineError::Field(name))
}
