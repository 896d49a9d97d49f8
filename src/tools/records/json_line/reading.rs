//! Reads a record from a line of JSON. Pure.
//!
//! A line that could give another record than its user means is refused.

use std::collections::{HashMap, HashSet};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::{checksum_of, key_checksum_of};
use crate::registry::SchemaId;
use crate::tools::records::json_text::tokens;
use crate::tools::records::{Catalog, Draft, EncodeError, Encoding, Format, Part};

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
    key_checksum: Option<u32>,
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
    format: Option<&'a RawValue>,
    schema: Option<&'a RawValue>,
    message: Option<&'a RawValue>,
    #[serde(default, borrow, deserialize_with = "present")]
    data: Option<&'a RawValue>,
    view: Option<&'a RawValue>,
    error: Option<IgnoredAny>,
    base64: Option<String>,
    checksum: Option<String>,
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
    let key = draft.parts[Part::Key as usize].as_deref();
    let has_same_key = line
        .key_checksum
        .is_none_or(|checksum| checksum == key_checksum_of(key));
    Ok(LineRecord {
        draft,
        source: line.topic.zip(line.partition).filter(|_| has_same_key),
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
    let field: LineField<'_> = serde_json::from_str(json).map_err(|error| LineError::Members(name, error))?;
    let members = [
        field.format,
        field.schema,
        field.message,
        field.data.or(field.view),
    ]
    .map(|json| json.map(RawValue::get));
    let is_unchanged = match &field.checksum {
        Some(checksum) => *checksum == checksum_of(members),
        None => members[3].is_none(),
    };
    if let Some(base64) = field.base64.filter(|_| is_unchanged) {
        let bytes = BASE64_STANDARD
            .decode(base64)
            .map_err(|_| LineError::Base64(name))?;
        return Ok(Content::Bytes(Some(bytes)));
    }
    check_rounding(members[3].unwrap_or_default(), &field.large_numbers)?;
    if field.view.is_some() || field.error.is_some() {
        return Err(LineError::ViewChanged(name));
    }
    let [format, schema, message, _] = members.map(|json| json.map(|json| json.trim_matches('"')));
    let content = members[3].and_then(|data| match schema {
        Some(id) => {
            let encoding = Encoding::Schema(SchemaId::parse(id)?, message.map(str::to_owned));
            Some(Content::Text(data.to_owned(), encoding))
        }
        None => {
            let format = Format::named(format?)?;
            // Only in the format JSON do the quotes of a string belong to it.
            let text = serde_json::from_str(data).ok().filter(|_| format != Format::Json);
            Some(Content::Text(
                text.unwrap_or_else(|| data.to_owned()),
                Encoding::Plain(format),
            ))
        }
    });
    content.ok_or(LineError::Field(name))
}

/// Fails if `data` has lost one of its large numbers, and has another that is the same as a double.
fn check_rounding(data: &str, large_numbers: &[String]) -> Result<(), LineError> {
    let double_of = |text: &str| text.parse().ok().map(f64::to_bits);
    let words: HashSet<&str> = tokens(data).map(|token| token.text).collect();
    let lost = large_numbers
        .iter()
        .filter(|number| !words.contains(number.as_str()));
    let lost: HashMap<u64, &String> = lost
        .filter_map(|number| Some((double_of(number)?, number)))
        .collect();
    match words
        .into_iter()
        .find_map(|word| Some((lost.get(&double_of(word)?)?, word)))
    {
        Some((number, rounded)) => Err(LineError::Rounded((*number).clone(), rounded.to_owned())),
        None => Ok(()),
    }
}
