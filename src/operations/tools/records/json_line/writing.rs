//! Writes a record as a line of JSON. Pure. "The reader" is `reading.rs`, which turns such a line into a
//! record again, after a user may have edited it.

use std::io::{self, Write};

use base64::prelude::{BASE64_STANDARD, Engine};

use super::{checksum_of, key_checksum_of};
use crate::records::json_text::{on_one_line, tokens};
use crate::records::{Decoded, Decoder, Form, Format, Part, hex};
use kavka_cluster_client::consumer::ConsumerRecord;
use kavka_record::framing::SchemaId;

/// A program that keeps numbers as doubles rounds a whole number beyond this.
const EXACT_MAX: u128 = 1 << 53;
/// A key or a value repeats at most this many of its numbers in `large_numbers`.
const LARGE_NUMBERS_MAX: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordBytes {
    Original,
    /// One of Kafka's deserializers has replaced some by its text, so the line cannot be produced again.
    Deserialized,
}

pub(crate) fn write(
    record: &ConsumerRecord<'_>,
    decoder: &mut Decoder,
    bytes: RecordBytes,
    out: &mut Vec<u8>,
) -> io::Result<()> {
    let null_if_negative = |number: i64| serde_json::Value::from(Some(number).filter(|number| *number >= 0));
    write!(out, "{{\"topic\":")?;
    serde_json::to_writer(&mut *out, &*record.partition.topic)?;
    write!(
        out,
        ",\"partition\":{},\"offset\":{}",
        record.partition.partition, record.offset
    )?;
    write!(out, ",\"timestamp\":{}", null_if_negative(record.timestamp))?;
    write!(out, ",\"timestamp_type\":\"{}\"", record.timestamp_type)?;
    write!(
        out,
        ",\"leader_epoch\":{}",
        null_if_negative(record.leader_epoch.into())
    )?;
    if let Some(count) = record.delivery_count {
        write!(out, ",\"delivery_count\":{count}")?;
    }
    if let Some(doubt) = record.doubt {
        write!(out, ",\"transaction\":\"{}\"", doubt.name())?;
    }
    if bytes == RecordBytes::Deserialized {
        write!(out, ",\"deserialized\":true")?;
    }
    write_headers(record, out)?;
    for part in Part::BOTH {
        write!(out, ",\"{}\":", part.name())?;
        match decoder.decode(record, part) {
            Some(decoded) => write_decoded(&decoded, out)?,
            None => write_bytes(None, out)?,
        }
    }
    // `key_checksum` tells the reader whether the key was edited. A consumer that prints both key and value
    // as text omits it, so that its lines keep the shape that scripts know.
    let decodes = decoder.formats != [Format::Text; 2];
    if decodes {
        write!(out, ",\"key_checksum\":{}", key_checksum_of(record.fields.key))?;
    }
    writeln!(out, "}}")
}

fn write_headers(record: &ConsumerRecord<'_>, out: &mut Vec<u8>) -> io::Result<()> {
    write!(out, ",\"headers\":[")?;
    for (index, (key, value)) in record.fields.headers().enumerate() {
        write!(out, "{}{{\"key\":", if index > 0 { "," } else { "" })?;
        write_bytes(Some(key), out)?;
        write!(out, ",\"value\":")?;
        write_bytes(value, out)?;
        out.push(b'}');
    }
    write!(out, "]")
}

/// Bytes that are not UTF-8 become an object, so that nobody takes their Base64 for their text.
fn write_bytes(bytes: Option<&[u8]>, out: &mut Vec<u8>) -> io::Result<()> {
    match bytes.map(|bytes| str::from_utf8(bytes).map_err(|_| bytes)) {
        None => write!(out, "null"),
        Some(Ok(text)) => Ok(serde_json::to_writer(out, text)?),
        Some(Err(bytes)) => write!(out, "{{\"base64\":\"{}\"}}", BASE64_STANDARD.encode(bytes)),
    }
}

/// Writes an object with both the decoded form and the original bytes. By the `checksum`, the reader can tell
/// whether somebody has edited the decoded form. Bytes with nothing to decode are written plainly.
fn write_decoded(decoded: &Decoded<'_>, out: &mut Vec<u8>) -> io::Result<()> {
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let json = decoded.any_json().map(on_one_line);
    // A `format` names the way to encode `json` again. The forms in the last arm have no such way.
    let (format, json) = match decoded.form {
        Form::Bytes if decoded.format == Format::Hex => {
            (Some("hex".into()), Some(quoted(&hex(decoded.bytes))))
        }
        Form::Bytes if json.is_some() => (Some("json".into()), json),
        Form::Bytes if decoded.problem.is_none() => return write_bytes(Some(decoded.bytes), out),
        Form::Number => (Some(decoded.format.name().into()), json),
        Form::Schema(kind) => (Some(kind.name().to_lowercase()), json),
        Form::Bytes | Form::View(_) | Form::Internal | Form::RawProtobuf | Form::UncheckedJson => {
            (None, json)
        }
    };
    let (format, message) = (format.as_deref().map(quoted), decoded.message.map(quoted));
    let schema = decoded.schema.map(|id| match id {
        SchemaId::Number(id) => id.to_string(),
        SchemaId::Guid(guid) => quoted(&guid.to_string()),
    });
    let checksum = checksum_of([&format, &schema, &message, &json].map(Option::as_deref));
    let large_numbers = json.as_deref().and_then(large_numbers_of);
    // Without a format, the JSON cannot be encoded again, so it is only a view.
    let name_of_json = if format.is_some() { "data" } else { "view" };
    let members = [
        ("format", format),
        ("schema", schema),
        ("message", message),
        (name_of_json, json),
        ("error", decoded.problem.as_deref().map(quoted)),
        ("base64", Some(quoted(&BASE64_STANDARD.encode(decoded.bytes)))),
        ("checksum", Some(quoted(&checksum))),
        ("large_numbers", large_numbers),
    ];
    write_object(members, out)
}

/// Each member is a name with its JSON. Those without JSON are left out, but at least one must have it.
fn write_object<const N: usize>(members: [(&str, Option<String>); N], out: &mut Vec<u8>) -> io::Result<()> {
    let present = members
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    for (index, (name, value)) in present.enumerate() {
        write!(out, "{}\"{name}\":{value}", if index == 0 { '{' } else { ',' })?;
    }
    write!(out, "}}")
}

/// The whole numbers of `json` beyond `EXACT_MAX`, as an array of strings. jq leaves strings alone, so the
/// reader notices if it has rounded one of the numbers.
fn large_numbers_of(json: &str) -> Option<String> {
    let is_large = |text: &&str| {
        text.parse::<i128>()
            .is_ok_and(|number| number.unsigned_abs() > EXACT_MAX)
    };
    let large = Vec::from_iter(
        tokens(json)
            .map(|token| token.text)
            .filter(is_large)
            .take(LARGE_NUMBERS_MAX),
    );
    (!large.is_empty()).then(|| serde_json::Value::from(large).to_string())
}
