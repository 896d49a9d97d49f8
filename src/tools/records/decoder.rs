//! Turns a key or a value into JSON. Pure.
//!
//! Decoding never fails as a whole. Bytes that cannot be decoded come back as they are, with the reason.

use std::borrow::Cow;

use uuid::Uuid;

use super::{Catalog, Format, Part, internal, json_text, readable};
use kavka_cluster_client::consumer::ConsumerRecord;
use kavka_record::RawRecord;
use kavka_registry::SchemaId;
use kavka_schema_formats::{SchemaType, decode_raw_protobuf};

/// A few bytes can decode to a megabyte of nulls, and a batch can hold a million such records. So a decoder
/// has a credit, in bytes of JSON. Each key or value adds to it by its size, up to this much, and the JSON
/// that is written is taken off. While the credit is negative, nothing is decoded.
const CREDIT_MAX: i64 = 64 << 20;
const CREDIT_FOR_A_RECORD: i64 = 4 << 10;
const CREDIT_FOR_A_BYTE: i64 = 64;

/// What the JSON of a key or a value was made by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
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
pub struct Decoded<'a> {
    pub bytes: &'a [u8],
    pub format: Format,
    pub form: Form,
    pub json: Option<&'a str>,
    pub schema: Option<SchemaId>,
    /// The name of Protobuf's message.
    pub message: Option<&'a str>,
    /// Why the bytes were not decoded, or only without their schema.
    pub problem: Option<Cow<'a, str>>,
}

impl<'a> Decoded<'a> {
    /// Bytes that stay as they are.
    pub fn plain(bytes: &'a [u8], format: Format) -> Self {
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

    /// The decoded JSON, or else the bytes themselves if they are JSON. In the format `Auto`, they count only
    /// if they are an object or an array.
    pub fn any_json(&self) -> Option<&str> {
        let is_wanted = |text: &&str| match self.format {
            Format::Auto => text.trim_start().starts_with(['{', '[']),
            format => format == Format::Json,
        };
        let own = || str::from_utf8(self.bytes).ok().filter(is_wanted);
        self.json
            .or_else(|| own().filter(|text| json_text::check(text).is_ok()))
    }
}

pub struct Decoder {
    pub formats: [Format; 2],
    /// The schemas by their ids, from the registry.
    pub(crate) catalog: Catalog,
    /// The JSON of the key or value that was decoded last.
    json: String,
    credit: i64,
}

impl Decoder {
    pub fn new(formats: [Format; 2], catalog: Catalog) -> Self {
        Self {
            formats,
            catalog,
            json: String::new(),
            credit: CREDIT_MAX,
        }
    }

    /// Returns `None` for a null.
    pub fn decode<'a>(&'a mut self, record: &ConsumerRecord<'a>, part: Part) -> Option<Decoded<'a>> {
        let (bytes, format) = (part.of(&record.fields)?, self.formats[part as usize]);
        let earned = CREDIT_FOR_A_RECORD + CREDIT_FOR_A_BYTE * bytes.len() as i64;
        let spent_last_time = self.json.len() as i64;
        self.credit = CREDIT_MAX.min(self.credit + earned - spent_last_time);
        self.json.clear();
        let mut decoded = Decoded::plain(bytes, format);
        if matches!(format, Format::Text | Format::Hex) {
            return Some(decoded);
        }
        if self.credit < 0 {
            decoded.problem = Some("These records decode to far more than their size.".into());
            return Some(decoded);
        }
        let (out, topic) = (&mut self.json, &*record.partition.topic);
        let outcome: Result<Form, String> = match format {
            Format::Auto | Format::Json if internal::is_decoded(topic) => {
                match internal::write(topic, part, &record.fields, out) {
                    Ok(()) => Ok(Form::Internal),
                    Err(error) => Err(format!("Kafka's schema does not fit: {error}.")),
                }
            }
            Format::Auto | Format::Json => match framed(&record.fields, part, bytes) {
                Some((id, body)) => Ok(by_schema(&mut self.catalog, id, part, &body, out, &mut decoded)),
                None => Ok(Form::Bytes),
            },
            Format::Protobuf => as_raw_protobuf(out, &mut decoded),
            number_format => as_number(bytes, number_format, out),
        };
        match outcome {
            Ok(form) => decoded.form = form,
            Err(problem) => decoded.problem = Some(problem.into()),
        }
        decoded.json = (decoded.form != Form::Bytes).then_some(self.json.as_str());
        Some(decoded)
    }
}

fn as_number(bytes: &[u8], format: Format, out: &mut String) -> Result<Form, String> {
    match format.write_number(bytes, out) {
        Some(()) => Ok(Form::Number),
        None => Err(format!(
            "The length {} does not fit the format {}.",
            bytes.len(),
            format.name()
        )),
    }
}

/// If the bytes name a schema all the same, its id is noted in `decoded`, but not looked up.
fn as_raw_protobuf(out: &mut String, decoded: &mut Decoded<'_>) -> Result<Form, String> {
    let (schema, body) = match prefixed(decoded.bytes) {
        Some((id, body)) => (Some(id), body),
        None => (None, decoded.bytes),
    };
    decoded.schema = schema;
    let has_indexes = schema.is_some();
    decode_raw_protobuf(body, has_indexes, out).map_err(|error| error.to_string())?;
    Ok(Form::RawProtobuf)
}

/// Writes the JSON to `out`, and notes the schema, the message and any problem in `decoded`.
fn by_schema<'a>(
    catalog: &'a mut Catalog,
    id: SchemaId,
    part: Part,
    body: &[u8],
    out: &mut String,
    decoded: &mut Decoded<'a>,
) -> Form {
    decoded.schema = Some(id);
    let schema = match catalog.get(id, part) {
        Ok(schema) => schema,
        Err(reason) => {
            decoded.problem = Some(reason.into());
            return without_schema(body, out);
        }
    };
    match schema.decode(body, out) {
        Ok(message) => {
            decoded.message = message;
            Form::Schema(schema.kind())
        }
        Err(error) => {
            decoded.problem = Some(error.to_string().into());
            Form::Bytes
        }
    }
}

/// For a `body` whose schema could not be had. JSON and Protobuf's raw fields can be read without it.
fn without_schema(body: &[u8], out: &mut String) -> Form {
    if let Ok(text) = str::from_utf8(body)
        && text.starts_with(['{', '['])
        && json_text::check(text).is_ok()
    {
        out.push_str(&json_text::on_one_line(text));
        return Form::UncheckedJson;
    }
    let has_indexes = true;
    match decode_raw_protobuf(body, has_indexes, out) {
        Ok(()) => Form::RawProtobuf,
        Err(_) => Form::Bytes,
    }
}

/// The schema that a header or a prefix names, and what follows its id. A header has the byte 1, a GUID and
/// any message indexes of Protobuf. Those are put before the bytes, where they also stand after a prefix.
/// They say which of the schema's messages the bytes are.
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

/// A prefix is a zero byte and an id of four bytes. Ids begin at 1, so a small Long, whose first five bytes
/// are zero, is not taken for a prefix.
fn prefixed(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    let (id, body) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    let id = i32::from_be_bytes(*id);
    (id > 0).then_some((SchemaId::Number(id.unsigned_abs()), body))
}
