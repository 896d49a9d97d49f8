//! Turns a key or a value into JSON. Pure.
//!
//! Decoding never fails as a whole. Bytes that cannot be decoded come back as they are, with the reason.

use std::borrow::Cow;

use super::{Catalog, Format, Part, internal, json_text, readable};
use kavka_cluster_client::consumer::ConsumerRecord;
use kavka_record::framing::{SchemaId, framed, split_id};
use kavka_registry::FoundSchema;
use kavka_schema_formats::{Reading, SchemaType, decode_raw_protobuf};

/// A few bytes can decode to a megabyte of nulls, and a batch can hold a million such records. So a decoder
/// has a credit, in bytes of JSON. Each key or value adds to it by its size, up to this much, and the JSON
/// that is written is taken off. While the credit is negative, sparse Protobuf values leave out their
/// defaults, which earns it back.
const CREDIT_MAX: i64 = 64 << 20;
/// Below this, nothing is decoded.
const CREDIT_MIN: i64 = -(16 << 20);
const CREDIT_FOR_A_RECORD: i64 = 4 << 10;
const CREDIT_FOR_A_BYTE: i64 = 64;

/// What the JSON of a key or a value was made by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// There is no such JSON. The bytes may be text or JSON themselves.
    Bytes,
    Number,
    Schema(SchemaType),
    /// By a schema too, but encoding the JSON would not give what its writer reads.
    View(SchemaType),
    Internal,
    RawProtobuf,
    /// JSON behind the id of a schema that could not be had.
    UncheckedJson,
}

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
    /// The Protobuf schema, if the JSON may lack some of its defaults.
    pub(super) lacks_defaults_of: Option<&'a FoundSchema>,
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
            lacks_defaults_of: None,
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
    /// Its subject. The buffer is kept, so that a record allocates nothing.
    subject: String,
    credit: i64,
}

impl Decoder {
    pub fn new(formats: [Format; 2], catalog: Catalog) -> Self {
        Self {
            formats,
            catalog,
            json: String::new(),
            subject: String::new(),
            credit: CREDIT_MAX,
        }
    }

    /// Returns `None` for a null.
    pub fn decode<'a>(&'a mut self, record: &ConsumerRecord<'a>, part: Part) -> Option<Decoded<'a>> {
        self.decode_with(record, part, None)
    }

    /// `only_defaults` is that of [`Reading`].
    pub(super) fn decode_with<'a>(
        &'a mut self,
        record: &ConsumerRecord<'a>,
        part: Part,
        only_defaults: Option<&[String]>,
    ) -> Option<Decoded<'a>> {
        let (bytes, format) = (part.of(&record.fields)?, self.formats[part as usize]);
        let earned = CREDIT_FOR_A_RECORD + CREDIT_FOR_A_BYTE * bytes.len() as i64;
        let spent_last_time = self.json.len() as i64;
        self.credit = CREDIT_MAX.min(self.credit + earned - spent_last_time);
        self.json.clear();
        let mut decoded = Decoded::plain(bytes, format);
        if matches!(format, Format::Text | Format::Hex) {
            return Some(decoded);
        }
        if self.credit < CREDIT_MIN {
            decoded.problem = Some("These records decode to far more than their size.".into());
            return Some(decoded);
        }
        // A search compares a key as a whole, so that keeps its defaults.
        let must_save = self.credit < 0 && part == Part::Value;
        let only_defaults = only_defaults.or(must_save.then_some(&[]));
        // The JSON begins here. What lies before it is from attempts that have failed, and costs credit too.
        let mut start = 0;
        let (out, topic) = (&mut self.json, &*record.partition.topic);
        let outcome: Result<Form, String> = match format {
            Format::Auto | Format::Json if internal::is_decoded(topic) => {
                match internal::write(topic, part, &record.fields, out) {
                    Ok(()) => Ok(Form::Internal),
                    Err(error) => Err(format!("Kafka's schema does not fit: {error}.")),
                }
            }
            Format::Auto | Format::Json => match framed(&record.fields, part, bytes) {
                Some((id, body)) => {
                    self.subject.clear();
                    self.subject.extend([topic, "-", part.name()]);
                    // Much binary data begins with a 1. Only the registry can tell that a GUID follows.
                    let is_guess = matches!(id, SchemaId::Guid(_)) && body.len() < bytes.len();
                    let Some(found) = self.catalog.find(id, &self.subject, part, is_guess) else {
                        return Some(decoded);
                    };
                    decoded.schema = Some(id);
                    match found {
                        Ok(found) => by_schema(found, &body, only_defaults, out).map(|written| {
                            (decoded.message, start) = (written.message, written.start);
                            decoded.lacks_defaults_of = written.may_lack_defaults.then_some(found);
                            written.form
                        }),
                        Err(reason) => {
                            decoded.problem = Some(reason.into());
                            Ok(without_schema(&body, out))
                        }
                    }
                }
                None => Ok(Form::Bytes),
            },
            Format::Protobuf => as_raw_protobuf(out, &mut decoded),
            number_format => as_number(bytes, number_format, out),
        };
        match outcome {
            Ok(form) => decoded.form = form,
            Err(problem) => decoded.problem = Some(problem.into()),
        }
        decoded.json = self.json.get(start..).filter(|_| decoded.form != Form::Bytes);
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
    let (schema, body) = match split_id(decoded.bytes) {
        Some((id, body)) => (Some(id), body),
        None => (None, decoded.bytes),
    };
    decoded.schema = schema;
    let has_indexes = schema.is_some();
    decode_raw_protobuf(body, has_indexes, out).map_err(|error| error.to_string())?;
    Ok(Form::RawProtobuf)
}

/// JSON that a schema has appended to a buffer.
struct Written<'a> {
    start: usize,
    may_lack_defaults: bool,
    form: Form,
    message: Option<&'a str>,
}

/// If `body` cannot be decoded in the usual way, this tries what else real writers make. The error is that of
/// the usual way.
fn by_schema<'a>(
    FoundSchema { schema, .. }: &'a FoundSchema,
    body: &[u8],
    only_defaults: Option<&[String]>,
    out: &mut String,
) -> Result<Written<'a>, String> {
    let (editable, view) = (Form::Schema(schema.kind()), Form::View(schema.kind()));
    let mut attempt = |body: &[u8], only_defaults, form| {
        let (start, is_view) = (out.len(), form == view);
        let message = schema.decode_with(
            body,
            Reading {
                only_defaults,
                is_view,
            },
            out,
        );
        let may_lack_defaults = only_defaults.is_some() && schema.kind() == SchemaType::Protobuf;
        message.map(|message| Written {
            start,
            may_lack_defaults,
            form,
            message,
        })
    };
    attempt(body, only_defaults, editable).or_else(|error| {
        // The defaults alone may exceed the bounds of a record.
        let few_defaults = only_defaults.or(Some(&[]));
        let written = match schema.kind() {
            SchemaType::Avro => None,
            SchemaType::Json => str::from_utf8(body)
                .ok()
                .and_then(|text| attempt(json_text::with_quoted_nan(text).as_bytes(), None, view).ok()),
            SchemaType::Protobuf => [
                (few_defaults, editable),
                (only_defaults, view),
                (few_defaults, view),
            ]
            .into_iter()
            .find_map(|(defaults, form)| attempt(body, defaults, form).ok()),
        };
        written.ok_or_else(|| error.to_string())
    })
}

/// For a `body` whose schema could not be had. JSON and Protobuf's raw fields can be read without it.
fn without_schema(body: &[u8], out: &mut String) -> Form {
    if let Ok(text) = str::from_utf8(body)
        && text.starts_with(['{', '['])
        && let text = json_text::with_quoted_nan(text)
        && json_text::check(&text).is_ok()
    {
        out.push_str(&json_text::on_one_line(&text));
        return Form::UncheckedJson;
    }
    let has_indexes = true;
    match decode_raw_protobuf(body, has_indexes, out) {
        Ok(()) => Form::RawProtobuf,
        Err(_) => Form::Bytes,
    }
}
