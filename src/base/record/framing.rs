//! How a key or a value names its schema, in the wire format of Confluent's serializers.

use std::borrow::Cow;
use std::fmt;

use uuid::Uuid;

use crate::RawRecord;

/// The first byte of a prefix or a header that names a schema by its number.
pub const NUMBER_MAGIC: u8 = 0;
/// The same for a GUID.
pub const GUID_MAGIC: u8 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub const BOTH: [Self; 2] = [Self::Key, Self::Value];

    pub fn name(self) -> &'static str {
        ["key", "value"][self as usize]
    }

    pub fn of<'a>(self, record: &RawRecord<'a>) -> Option<&'a [u8]> {
        [record.key, record.value][self as usize]
    }

    /// The subject that Confluent's serializers take by default.
    pub fn subject(self, topic: &str) -> String {
        [topic, "-", self.name()].concat()
    }

    /// Confluent's serializers can name the schema in this header, in place of a prefix.
    pub fn schema_header(self) -> &'static [u8] {
        ["__key_schema_id", "__value_schema_id"][self as usize].as_bytes()
    }
}

/// Each context counts its own numbers. A GUID means the same schema in all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    Number(u32),
    Guid(Uuid),
}

impl SchemaId {
    pub fn parse(text: &str) -> Option<Self> {
        let guid = || Uuid::try_parse(text).ok().map(Self::Guid);
        text.parse().ok().map(Self::Number).or_else(guid)
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => id.fmt(formatter),
            Self::Guid(guid) => guid.fmt(formatter),
        }
    }
}

/// The schema that a header or a prefix names, and what follows its id. A header has the id and
/// any message indexes of Protobuf. Those are put before the bytes, where they also stand after a prefix.
/// They say which of the schema's messages the bytes are.
#[inline]
pub fn framed<'a>(record: &RawRecord<'a>, part: Part, bytes: &'a [u8]) -> Option<(SchemaId, Cow<'a, [u8]>)> {
    let header = record
        .headers()
        .filter(|(name, _)| *name == part.schema_header())
        .last();
    match header.and_then(|(_, value)| split_id(value?)) {
        Some((id, [])) => Some((id, bytes.into())),
        Some((id, indexes)) => Some((id, [indexes, bytes].concat().into())),
        None => split_id(bytes).map(|(id, body)| (id, body.into())),
    }
}

/// Takes a magic byte, and a number of four bytes or a GUID. Numbers begin at 1, so a small Long, whose first
/// five bytes are zero, is not taken for one.
#[inline]
pub fn split_id(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes {
        [NUMBER_MAGIC, rest @ ..] => {
            let (id, rest) = rest.split_first_chunk()?;
            let id = i32::from_be_bytes(*id);
            (id > 0).then_some((SchemaId::Number(id.unsigned_abs()), rest))
        }
        [GUID_MAGIC, rest @ ..] => {
            let (guid, rest) = rest.split_first_chunk()?;
            Some((SchemaId::Guid(Uuid::from_bytes(*guid)), rest))
        }
        _ => None,
    }
}
