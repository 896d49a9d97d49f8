//! Turns a key or a value into JSON. Pure.
//!
//! Decoding never fails as a whole. Bytes that cannot be decoded come back as they are, with the reason.

use std::borrow::Cow;

use uuid::Uuid;

use super::{Catalog, Format, Part, internal, json_text, readable};
use crate::cluster_client::consumer::ConsumerRecord;
use crate::record::RawRecord;
use crate::registry::SchemaId;
use crate::registry::formats::{SchemaType, decode_raw_protobuf};

/// A few bytes can decode to a megabyte of nulls, and a batch can hold a million such records. So each
/// record earns an amount of JSON by its size, and only this much can be saved up.
const CREDIT_MAX: i64 = 64 << 20;
const CREDIT_FOR_A_RECORD: i64 = 4 << 10;
const CREDIT_FOR_A_BYTE: i64 = 64;

/// What the JSON of a key or a value was made by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// There is no such JSON. The bytes may be text or JSON themselves.
    Bytes,
    Number,
    Schema(SchemaType),
    Internal,
    RawProtobuf,
    /// JSON behind the id of a schema that could not be had.
    UncheckedJson,
}

#[derive(Debug)]
pub(crate) struct Decoded<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) format: Format,
    pub(crate) form: Form,
    pub(crate) json: Option<&'a str>,
    pub(crate) schema: Option<SchemaId>,
    /// The name of Protobuf's message.
    pub(crate) message: Option<&'a str>,
    /// Why the bytes were not decoded, or only without their schema.
    pub(crate) problem: Option<Cow<'a, str>>,
}

impl<'a> Decoded<'a> {
    /// Bytes that stay as they are.
    pub(crate) fn plain(bytes: &'a [u8], format: Format) -> Self {
        Self {
            bytes,
            format,
            form: Form::Bytes,
            json: None,
            schema: None,
            message: None,
            problem: None,
        }
    }

    pub(super) fn is_binary(&self) -> bool {
        self.json.is_none() && readable(self.bytes).is_none()
    }

    /// The JSON, which may also be the bytes themselves if they are an object or an array.
    pub(crate) fn any_json(&self) -> Option<&str> {
        let is_wanted = |text: &&str| match self.format {
            Format::Auto => text.trim_start().starts_with(['{', '[']),
            format => format == Format::Json,
        };
        let own = || str::from_utf8(self.bytes).ok().filter(is_wanted);
        self.json
            .or_else(|| own().filter(|text| json_text::check(text).is_ok()))
    }
}

pub(crate) struct Decoder {
    pub(crate) formats: [Format; 2],
    pub(crate) catalog: Catalog,
    json: String,
    credit: i64,
}

impl Decoder {
    pub(crate) fn new(formats: [Format; 2], catalog: Catalog) -> Self {
        Self {
            formats,
            catalog,
            json: String::new(),
            credit: CREDIT_MAX,
        }
    }

    /// Returns `None` for a null.
    pub(crate) fn decode<'a>(&'a mut self, record: &ConsumerRecord<'a>, part: Part) -> Option<Decoded<'a>> {
        let (bytes, format) = (part.of(&record.fields)?, self.formats[part as usize]);
        let earned = CREDIT_FOR_A_RECORD + CREDIT_FOR_A_BYTE * bytes.len() as i64;
        self.credit = CREDIT_MAX.min(self.credit + earned - self.json.len() as i64);
        self.json.clear();
        let mut decoded = Decoded::plain(bytes, format);
        let (out, topic) = (&mut self.json, &*record.partition.topic);
        let outcome: Result<Form, Cow<'_, str>> = match format {
            Format::Text | Format::Hex => Ok(Form::Bytes),
            _ if self.credit < 0 => Err("These records decode to far more than their size.".into()),
            Format::Auto | Format::Json if internal::is_decoded(topic) => {
                let written = internal::write(topic, part, &record.fields, out);
                written
                    .map(|()| Form::Internal)
                    .map_err(|error| format!("Kafka's schema does not fit: {error}.").into())
            }
            Format::Auto | Format::Json => match framed(&record.fields, part, bytes) {
                Some((id, body)) => Ok(by_schema(&mut self.catalog, id, part, &body, out, &mut decoded)),
                None => Ok(Form::Bytes),
            },
            Format::Protobuf => {
                let prefixed = prefixed(bytes);
                decoded.schema = prefixed.map(|(id, _)| id);
                let written =
                    decode_raw_protobuf(prefixed.map_or(bytes, |(_, body)| body), prefixed.is_some(), out);
                written
                    .map(|()| Form::RawProtobuf)
                    .map_err(|error| error.to_string().into())
            }
            _ => match format.write_number(bytes, out) {
                Some(()) => Ok(Form::Number),
                None => Err(format!(
                    "The length {} does not fit the format {}.",
                    bytes.len(),
                    format.name()
                )
                .into()),
            },
        };
        match outcome {
            Ok(form) => decoded.form = form,
            Err(problem) => decoded.problem = Some(problem),
        }
        decoded.json = (decoded.form != Form::Bytes).then_some(self.json.as_str());
        Some(decoded)
    }
}

/// Without the schema, it shows what `body` tells by itself.
fn by_schema<'a>(
    catalog: &'a mut Catalog,
    id: SchemaId,
    part: Part,
    body: &[u8],
    out: &mut String,
    decoded: &mut Decoded<'a>,
) -> Form {
    decoded.schema = Some(id);
    match catalog
        .get(id, part)
        .map(|schema| (schema.kind(), schema.decode(body, out)))
    {
        Ok((kind, Ok(message))) => {
            decoded.message = message;
            return Form::Schema(kind);
        }
        Ok((_, Err(error))) => {
            decoded.problem = Some(error.to_string().into());
            return Form::Bytes;
        }
        Err(reason) => decoded.problem = Some(reason.into()),
    }
    let text = str::from_utf8(body).ok();
    match text.filter(|text| text.starts_with(['{', '[']) && json_text::check(text).is_ok()) {
        Some(json) => {
            out.push_str(&json_text::on_one_line(json));
            Form::UncheckedJson
        }
        None if decode_raw_protobuf(body, true, out).is_ok() => Form::RawProtobuf,
        None => Form::Bytes,
    }
}

/// The schema that a header or a prefix names, and what follows its id. With a header, Protobuf's indexes
/// are in the header too.
fn framed<'a>(record: &RawRecord<'a>, part: Part, bytes: &'a [u8]) -> Option<(SchemaId, Cow<'a, [u8]>)> {
    let header = record
        .headers()
        .filter(|(name, _)| *name == part.schema_header())
        .last();
    if let Some((_, Some([1, rest @ ..]))) = header
        && let Some((guid, indexes)) = rest.split_first_chunk()
    {
        let body = match indexes {
            [] => bytes.into(),
            _ => [indexes, bytes].concat().into(),
        };
        return Some((SchemaId::Guid(Uuid::from_bytes(*guid)), body));
    }
    prefixed(bytes).map(|(id, body)| (id, body.into()))
}

/// Ids begin at 1, so a small number of eight bytes is not taken for a prefix.
fn prefixed(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    let (id, body) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    let id = i32::from_be_bytes(*id);
    (id > 0).then_some((SchemaId::Number(id.unsigned_abs()), body))
}
