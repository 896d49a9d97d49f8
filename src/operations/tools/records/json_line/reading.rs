//! Reads a record from a line of JSON. Pure.
//!
//! The line has the form that `--output json` prints, and the user may have edited it. A short one is
//! `{"key": "a", "value": {"format": "json", "data": {"id": 7}}}`. A line is refused if it could give another
//! record than its user means.

use std::collections::{HashMap, HashSet};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::{checksum_of, key_checksum_of};
use crate::records::json_text::tokens;
use crate::records::{Catalog, Draft, EncodeError, Encoding, Format, Part};
use kavka_record::NO_TIMESTAMP;
use kavka_record::framing::SchemaId;
use kavka_registry::SchemaChoice;
use kavka_shell::time::{self, LIKELY_MILLISECONDS};

#[derive(Debug, thiserror::Error)]
pub(crate) enum LineError {
    #[error("It is not a record as `--output json` prints it, all on one line as with `jq -c`: {0}.")]
    Shape(#[from] serde_json::Error),
    #[error(
        "Its {0} must be null, a string, or an object with `base64` or with `format` and `data`, such as \
         {{\"format\": \"json\", \"data\": {{\"id\": 7}}}}."
    )]
    Field(&'static str),
    #[error(
        "Its {0} does not have the keys that `--output json` prints. The fields belong into `data`: {1}."
    )]
    Members(&'static str, serde_json::Error),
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
    #[error("Its {0} was changed, but was not decoded with a schema or a format that can be written.")]
    ViewChanged(&'static str),
    #[error(
        "Its number {0} seems to have been rounded to {1}, as by jq before version 1.7. If you have meant that, \
         remove `large_numbers`."
    )]
    Rounded(String, String),
}

/// What is well-formed in a line, but hardly meant. Each message follows words such as "Line 7 of stdin".
#[derive(Debug, thiserror::Error)]
pub(crate) enum Oddity {
    #[error(
        "has the timestamp {}, which is {}: it counts milliseconds, not seconds or microseconds. Such times are \
         sent as they are, and retention soon removes a record with an old one.",
        .0,
        time::iso(*.0)
    )]
    UnlikelyTime(i64),
    #[error(
        "has `partition` without `topic`. Here and in later such lines it is ignored. It counts only if `topic` \
         names the topic to which the line is sent."
    )]
    LonePartition,
}

/// An unknown key is refused, so that a typo does not send a record that lacks a part.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    topic: Option<String>,
    partition: Option<usize>,
    /// `None` if the key is absent, and `Some(None)` if it is null.
    #[serde(default, deserialize_with = "present")]
    timestamp: Option<Option<i64>>,
    #[serde(default, borrow)]
    headers: Vec<LineHeader<'a>>,
    key: Option<&'a RawValue>,
    /// `None` only if the key is absent, which is refused. A tombstone needs an explicit null.
    #[serde(default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    #[serde(default)]
    deserialized: bool,
    /// A line with this key is no record. It says which records the export has left out.
    incomplete: Option<String>,
    #[serde(default, rename = "offset")]
    _offset: IgnoredAny,
    #[serde(default, rename = "timestamp_type")]
    _timestamp_type: IgnoredAny,
    #[serde(default, rename = "leader_epoch")]
    _leader_epoch: IgnoredAny,
    #[serde(default, rename = "delivery_count")]
    _delivery_count: IgnoredAny,
    /// This is printed only for a record whose transaction is not known to be committed.
    transaction: Option<String>,
    /// The checksum of the original key. It shows whether the key was edited.
    key_checksum: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LineHeader<'a> {
    #[serde(borrow)]
    key: &'a RawValue,
    value: Option<&'a RawValue>,
}

/// A key, a value or a part of a header that is written as an object. `base64` has its original bytes, and
/// `checksum` shows whether the decoded form beside them has been edited since.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LineField<'a> {
    format: Option<&'a RawValue>,
    schema: Option<&'a RawValue>,
    message: Option<&'a RawValue>,
    #[serde(default, borrow, deserialize_with = "present")]
    data: Option<&'a RawValue>,
    /// In place of `data`, for decoded JSON that cannot be encoded again.
    view: Option<&'a RawValue>,
    /// The problem that decoding has met.
    error: Option<IgnoredAny>,
    base64: Option<String>,
    checksum: Option<String>,
    /// The whole numbers of `data` that a double may round, as they were printed.
    #[serde(default)]
    large_numbers: Vec<String>,
}

/// Tells a `null` from a key that is absent.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

#[derive(Debug)]
pub(crate) struct LineRecord {
    pub(crate) draft: Draft,
    /// The topic and the partition from which it was read, unless it is known to have another key now.
    pub(crate) source: Option<(String, usize)>,
    pub(crate) timestamp_ms: Option<i64>,
    pub(crate) oddities: [Option<Oddity>; 2],
}

/// What a field stands for: bytes that are sent as they are, or a text that has yet to be encoded.
enum Content {
    Bytes(Option<Vec<u8>>),
    Text(String, Encoding),
}

/// `topic` is where the record will be sent.
pub(crate) fn read(line: &str, topic: &str, catalog: &mut Catalog) -> Result<LineRecord, LineError> {
    // Files that were joined have byte-order marks before later lines too.
    let line: Line<'_> = serde_json::from_str(line.trim_start_matches('\u{feff}'))?;
    if let Some(gaps) = line.incomplete {
        return Err(LineError::Incomplete(gaps));
    }
    if line.deserialized {
        return Err(LineError::Deserialized);
    }
    if line.value.is_none() {
        return Err(LineError::Field("value"));
    }
    if line.transaction.is_some() {
        return Err(LineError::NotCommitted);
    }
    let mut draft = Draft::default();
    for header in line.headers {
        let name = header_bytes(Some(header.key))?.ok_or(LineError::Field("header"))?;
        draft.headers.push((name, header_bytes(header.value)?));
    }
    for (part, field) in [(Part::Key, line.key), (Part::Value, line.value)] {
        match content_of(part.name(), field)? {
            Content::Bytes(bytes) => draft.parts[part as usize] = bytes,
            Content::Text(text, mut encoding) => {
                // The id is that of the topic from which the line was read.
                if let Encoding::Schema(choice) = &mut encoding {
                    choice.subject = line.topic.as_deref().map(|source| part.subject(source));
                }
                let encoded = draft.encode(topic, part, &text, &encoding, catalog);
                encoded.map_err(|error| LineError::Encode(part.name(), error))?;
            }
        }
    }
    let key = draft.parts[Part::Key as usize].as_deref();
    let has_same_key = line
        .key_checksum
        .is_none_or(|checksum| checksum == key_checksum_of(key));
    let is_unlikely = |time: &i64| *time >= 0 && !LIKELY_MILLISECONDS.contains(time);
    let oddities = [
        line.timestamp
            .flatten()
            .filter(is_unlikely)
            .map(Oddity::UnlikelyTime),
        (line.partition.is_some() && line.topic.is_none()).then_some(Oddity::LonePartition),
    ];
    let source = match (line.topic, line.partition) {
        (Some(topic), Some(partition)) if has_same_key => Some((topic, partition)),
        _ => None,
    };
    Ok(LineRecord {
        draft,
        source,
        oddities,
        // A record without a timestamp is printed with null. A negative number means the same.
        timestamp_ms: line
            .timestamp
            .map(|time| time.unwrap_or(NO_TIMESTAMP).max(NO_TIMESTAMP)),
    })
}

/// The name or the value of a header. It may have a format, but no schema.
fn header_bytes(field: Option<&RawValue>) -> Result<Option<Vec<u8>>, LineError> {
    match content_of("header", field)? {
        Content::Bytes(bytes) => Ok(bytes),
        Content::Text(text, Encoding::Plain(format)) => format
            .encode(&text)
            .map(Some)
            .map_err(|error| LineError::Encode("header", error)),
        Content::Text(..) => Err(LineError::Field("header")),
    }
}

/// A string stands for its own bytes. An object stands for the bytes in its `base64`, unless its decoded form
/// was edited. Its `data` is then encoded anew.
fn content_of(name: &'static str, field: Option<&RawValue>) -> Result<Content, LineError> {
    let json = field.map_or("null", RawValue::get);
    if !json.starts_with('{') {
        let text: Option<String> = serde_json::from_str(json).map_err(|_| LineError::Field(name))?;
        return Ok(Content::Bytes(text.map(String::into_bytes)));
    }
    let field: LineField<'_> = serde_json::from_str(json).map_err(|error| LineError::Members(name, error))?;
    let [format, schema, message, data] = [
        field.format,
        field.schema,
        field.message,
        field.data.or(field.view),
    ]
    .map(|json| json.map(RawValue::get));
    let is_unchanged = match &field.checksum {
        Some(checksum) => *checksum == checksum_of([format, schema, message, data]),
        // Without a checksum, nothing shows that `data` still matches `base64`.
        None => data.is_none(),
    };
    if is_unchanged && let Some(base64) = field.base64 {
        let bytes = BASE64_STANDARD
            .decode(base64)
            .map_err(|_| LineError::Base64(name))?;
        return Ok(Content::Bytes(Some(bytes)));
    }
    check_rounding(data.unwrap_or_default(), &field.large_numbers)?;
    if field.view.is_some() || field.error.is_some() {
        return Err(LineError::ViewChanged(name));
    }
    let content = data.and_then(|data| text_to_encode(data, format, schema, message));
    content.ok_or(LineError::Field(name))
}

/// Each parameter is the JSON of the `LineField` member of that name. Returns `None` if neither a valid
/// schema nor a valid format is named.
fn text_to_encode(
    data: &str,
    format: Option<&str>,
    schema: Option<&str>,
    message: Option<&str>,
) -> Option<Content> {
    if let Some(schema) = schema {
        let id = SchemaId::parse(schema.trim_matches('"'))?;
        let message = message.map(|name| name.trim_matches('"').to_owned());
        let choice = SchemaChoice {
            id,
            subject: None,
            message,
        };
        return Some(Content::Text(data.to_owned(), Encoding::Schema(choice)));
    }
    let format = Format::named(format?.trim_matches('"'))?;
    // Only in the format JSON do the quotes of a string belong to it.
    let text = match serde_json::from_str::<String>(data) {
        Ok(unquoted) if format != Format::Json => unquoted,
        _ => data.to_owned(),
    };
    Some(Content::Text(text, Encoding::Plain(format)))
}

/// Fails if `data` has lost one of its large numbers, and has another that is the same as a double. For
/// example, 9007199254740993 is gone and 9007199254740992 is there.
fn check_rounding(data: &str, large_numbers: &[String]) -> Result<(), LineError> {
    let double_of = |text: &str| text.parse().ok().map(f64::to_bits);
    let words: HashSet<&str> = tokens(data).map(|token| token.text).collect();
    let lost = large_numbers
        .iter()
        .filter(|number| !words.contains(number.as_str()));
    let lost: HashMap<u64, &String> = lost
        .filter_map(|number| Some((double_of(number)?, number)))
        .collect();
    for word in words {
        if let Some(double) = double_of(word)
            && let Some(number) = lost.get(&double)
        {
            return Err(LineError::Rounded((*number).clone(), word.to_owned()));
        }
    }
    Ok(())
}
