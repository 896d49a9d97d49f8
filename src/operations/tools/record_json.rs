//! Prints records as JSON, like Kafka's `JsonConverter` classes. It reads the schemas, so no record type
//! needs code of its own.
//!
//! Fields keep the schema's order. A field that the version lacks, or a tagged field that is absent, is left
//! out.

use std::sync::OnceLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use kavka_concepts::ids::uuid_text;
use kavka_config::value::java_double;
use kavka_protocol::RECORDS_SCHEMA;
use kavka_protocol::schema::{self, MessageSchema, SchemaField, Struct, Type, Versions};

/// A JSON value; objects keep their order.
#[derive(Debug, Clone, PartialEq)]
pub enum Json {
    Null,
    Bool(bool),
    Number(i64),
    Double(f64),
    Text(String),
    Bytes(Vec<u8>),
    Array(Vec<Json>),
    Object(Vec<(String, Json)>),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("unexpected end")]
    Short,
    #[error("non-nullable field {0} was serialized as null")]
    Null(String),
    #[error("a length of {0}")]
    Length(i64),
    #[error("text that is not UTF-8")]
    Utf8,
    #[error("Unknown version {version} of {name}")]
    Version { name: String, version: i16 },
    #[error("{0} bytes too many")]
    Trailing(usize),
}

impl Json {
    pub fn get_mut(&mut self, name: &str) -> Option<&mut Json> {
        match self {
            Json::Object(fields) => fields
                .iter_mut()
                .find(|(field, _)| field == name)
                .map(|(_, value)| value),
            _ => None,
        }
    }

    pub fn write(&self, out: &mut String) {
        match self {
            Json::Null => out.push_str("null"),
            Json::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Json::Number(value) => out.push_str(&value.to_string()),
            Json::Double(value) => out.push_str(&java_double(*value)),
            Json::Text(text) => write_text(text, out),
            Json::Bytes(bytes) => write_text(&STANDARD.encode(bytes), out),
            Json::Array(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    if index > 0 {
                        out.push(',');
                    }
                    item.write(out);
                }
                out.push(']');
            }
            Json::Object(fields) => {
                out.push('{');
                for (index, (name, value)) in fields.iter().enumerate() {
                    if index > 0 {
                        out.push(',');
                    }
                    write_text(name, out);
                    out.push(':');
                    value.write(out);
                }
                out.push('}');
            }
        }
    }

    pub fn text(&self) -> String {
        let mut out = String::new();
        self.write(&mut out);
        out
    }
}

/// Jackson's escapes: the short ones, and upper-case hexadecimal for other control characters.
fn write_text(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            control if control < ' ' => out.push_str(&format!("\\u{:04X}", u32::from(control))),
            other => out.push(other),
        }
    }
    out.push('"');
}

fn messages() -> &'static [MessageSchema] {
    static MESSAGES: OnceLock<Vec<MessageSchema>> = OnceLock::new();
    MESSAGES.get_or_init(|| schema::parse(RECORDS_SCHEMA))
}

pub fn by_name(name: &str) -> Option<&'static MessageSchema> {
    messages().iter().find(|message| message.name == name)
}

/// Finds a schema by its kind (`metadata`, `coordinator-key`, `coordinator-value`), module and key.
pub fn by_key(kind: &str, module: &str, key: i16) -> Option<&'static MessageSchema> {
    messages()
        .iter()
        .find(|message| message.kind == kind && message.module == module && message.key == Some(key))
}

/// `FeatureLevelRecord` as `FEATURE_LEVEL_RECORD`.
pub fn screaming_snake(name: &str) -> String {
    let mut out = String::with_capacity(name.len() + 4);
    for (index, character) in name.chars().enumerate() {
        if index > 0 && character.is_ascii_uppercase() {
            out.push('_');
        }
        out.push(character.to_ascii_uppercase());
    }
    out
}

/// Decodes a whole message body of `version`; all bytes must be used.
pub fn decode(message: &MessageSchema, version: i16, bytes: &[u8]) -> Result<Json, DecodeError> {
    let mut reader = FieldReader { rest: bytes };
    let json = decode_prefix(message, version, &mut reader)?;
    if reader.rest.is_empty() {
        Ok(json)
    } else {
        Err(DecodeError::Trailing(reader.rest.len()))
    }
}

/// Decodes a message body at the front of the bytes.
pub(crate) fn decode_prefix(
    message: &MessageSchema,
    version: i16,
    reader: &mut FieldReader<'_>,
) -> Result<Json, DecodeError> {
    if !includes(message.versions, version) {
        return Err(DecodeError::Version {
            name: message.name.clone(),
            version,
        });
    }
    let is_flexible = includes(message.flexible, version);
    let top_level = &message.structs[0];
    read_struct(message, top_level, version, is_flexible, reader)
}

fn includes(versions: Versions, version: i16) -> bool {
    (versions.min..=versions.max).contains(&version)
}

pub struct FieldReader<'a> {
    pub rest: &'a [u8],
}

impl<'a> FieldReader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], DecodeError> {
        let (front, rest) = self.rest.split_at_checked(count).ok_or(DecodeError::Short)?;
        self.rest = rest;
        Ok(front)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        self.take(N)?.try_into().map_err(|_| DecodeError::Short)
    }

    pub fn i16(&mut self) -> Result<i16, DecodeError> {
        Ok(i16::from_be_bytes(self.array()?))
    }

    pub fn unsigned_varint(&mut self) -> Result<u32, DecodeError> {
        let mut value = 0u32;
        // 32 bits take at most five bytes of seven bits each.
        for shift in (0..35).step_by(7) {
            let byte = self.array::<1>()?[0];
            value |= u32::from(byte & 0x7f).wrapping_shl(shift);
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(DecodeError::Length(i64::from(value)))
    }

    /// The length of a string; `None` is null.
    fn string_length(&mut self, is_flexible: bool) -> Result<Option<usize>, DecodeError> {
        if is_flexible {
            return self.compact_length();
        }
        let length = self.i16()?;
        self.checked_length(i64::from(length))
    }

    /// The length of bytes or of an array; `None` is null.
    fn length(&mut self, is_flexible: bool) -> Result<Option<usize>, DecodeError> {
        if is_flexible {
            return self.compact_length();
        }
        let length = i32::from_be_bytes(self.array()?);
        self.checked_length(i64::from(length))
    }

    /// A flexible version stores the length plus one, so that 0 can stand for null.
    fn compact_length(&mut self) -> Result<Option<usize>, DecodeError> {
        let length = i64::from(self.unsigned_varint()?) - 1;
        self.checked_length(length)
    }

    fn checked_length(&self, length: i64) -> Result<Option<usize>, DecodeError> {
        match length {
            -1 => Ok(None),
            length if length < -1 || length > self.rest.len() as i64 => Err(DecodeError::Length(length)),
            length => Ok(Some(length as usize)),
        }
    }
}

fn read_struct(
    message: &MessageSchema,
    definition: &Struct,
    version: i16,
    is_flexible: bool,
    reader: &mut FieldReader<'_>,
) -> Result<Json, DecodeError> {
    let mut values: Vec<Option<Json>> = vec![None; definition.fields.len()];
    let exists = |field: &SchemaField| includes(field.versions, version);
    for (index, field) in definition.fields.iter().enumerate() {
        if field.tag.is_none() && exists(field) {
            values[index] = Some(read_field(message, field, version, is_flexible, reader)?);
        }
    }
    if is_flexible {
        let tagged_count = reader.unsigned_varint()?;
        for _ in 0..tagged_count {
            let tag = reader.unsigned_varint()?;
            let size = reader.unsigned_varint()? as usize;
            let mut tagged = FieldReader {
                rest: reader.take(size)?,
            };
            let known = definition
                .fields
                .iter()
                .position(|field| field.tag == Some(tag) && exists(field));
            if let Some(index) = known {
                let field = &definition.fields[index];
                values[index] = Some(read_field(message, field, version, is_flexible, &mut tagged)?);
            }
        }
    }
    let named = definition.fields.iter().zip(values);
    let fields = named.filter_map(|(field, value)| Some((small_first_letter(&field.name), value?)));
    Ok(Json::Object(fields.collect()))
}

fn read_field(
    message: &MessageSchema,
    field: &SchemaField,
    version: i16,
    is_flexible: bool,
    reader: &mut FieldReader<'_>,
) -> Result<Json, DecodeError> {
    let is_nullable = includes(field.nullable, version);
    if is_nullable && matches!(field.kind, Type::Struct(_)) {
        // Null is a byte of -1, but in a tagged field a varint of 0.
        let is_null = match field.tag {
            Some(_) => reader.unsigned_varint()? == 0,
            None => reader.array::<1>()?[0] as i8 == -1,
        };
        if is_null {
            return Ok(Json::Null);
        }
    }
    match read_value(message, &field.kind, version, is_flexible, reader)? {
        Json::Null if !is_nullable => Err(DecodeError::Null(small_first_letter(&field.name))),
        value => Ok(value),
    }
}

fn read_value(
    message: &MessageSchema,
    kind: &Type,
    version: i16,
    is_flexible: bool,
    reader: &mut FieldReader<'_>,
) -> Result<Json, DecodeError> {
    match kind {
        Type::Primitive(name) => read_primitive(name, is_flexible, reader),
        Type::Struct(name) => match message.structs.iter().find(|definition| definition.name == *name) {
            Some(definition) => read_struct(message, definition, version, is_flexible, reader),
            None => Ok(Json::Null),
        },
        Type::Array(element) => {
            let Some(length) = reader.length(is_flexible)? else {
                return Ok(Json::Null);
            };
            (0..length)
                .map(|_| read_value(message, element, version, is_flexible, reader))
                .collect::<Result<_, _>>()
                .map(Json::Array)
        }
    }
}

fn read_primitive(name: &str, is_flexible: bool, reader: &mut FieldReader<'_>) -> Result<Json, DecodeError> {
    Ok(match name {
        "bool" => Json::Bool(reader.array::<1>()?[0] != 0),
        "int8" => Json::Number(i64::from(i8::from_be_bytes(reader.array()?))),
        "int16" => Json::Number(i64::from(reader.i16()?)),
        "uint16" => Json::Number(i64::from(u16::from_be_bytes(reader.array()?))),
        "int32" => Json::Number(i64::from(i32::from_be_bytes(reader.array()?))),
        "uint32" => Json::Number(i64::from(u32::from_be_bytes(reader.array()?))),
        "int64" => Json::Number(i64::from_be_bytes(reader.array()?)),
        "float64" => Json::Double(f64::from_be_bytes(reader.array()?)),
        "uuid" => Json::Text(uuid_text(uuid::Uuid::from_bytes(reader.array()?))),
        "string" => match reader.string_length(is_flexible)? {
            Some(length) => {
                let text = std::str::from_utf8(reader.take(length)?).map_err(|_| DecodeError::Utf8)?;
                Json::Text(text.to_owned())
            }
            None => Json::Null,
        },
        // "bytes" and "records"
        _ => match reader.length(is_flexible)? {
            Some(length) => Json::Bytes(reader.take(length)?.to_vec()),
            None => Json::Null,
        },
    })
}

fn small_first_letter(name: &str) -> String {
    let mut characters = name.chars();
    characters.next().map_or_else(String::new, |first| {
        first.to_ascii_lowercase().to_string() + characters.as_str()
    })
}

/// Replaces the number in the field `transactionStatus`, if there is one, with the name of that state.
pub fn name_transaction_status(json: &mut Json) {
    const NAMES: &[&str] = &[
        "Empty",
        "Ongoing",
        "PrepareCommit",
        "PrepareAbort",
        "CompleteCommit",
        "CompleteAbort",
        "Dead",
        "PrepareEpochFence",
    ];
    if let Some(status) = json.get_mut("transactionStatus")
        && let Json::Number(number) = *status
        && let Some(name) = usize::try_from(number).ok().and_then(|number| NAMES.get(number))
    {
        *status = Json::Text((*name).to_owned());
    }
}

/// Decodes a message that begins with its version.
fn decode_versioned(schema_name: &str, bytes: &[u8]) -> Option<Json> {
    let mut reader = FieldReader { rest: bytes };
    let version = reader.i16().ok()?;
    decode_prefix(by_name(schema_name)?, version, &mut reader).ok()
}

/// Decodes the subscriptions and assignments of a group's members. Those that do not decode stay bytes.
pub fn decode_members(json: &mut Json) {
    if json.get_mut("protocolType") != Some(&mut Json::Text("consumer".to_owned())) {
        return;
    }
    let Some(Json::Array(members)) = json.get_mut("members") else {
        return;
    };
    for member in members {
        for (field, schema) in [
            ("subscription", "ConsumerProtocolSubscription"),
            ("assignment", "ConsumerProtocolAssignment"),
        ] {
            if let Some(value) = member.get_mut(field)
                && let Json::Bytes(bytes) = &*value
                && let Some(decoded) = decode_versioned(schema, bytes)
            {
                *value = decoded;
            }
        }
    }
}
