//! Checks untrusted bytes against a message's layout without allocating: lengths and counts must fit the
//! body, and nulls must be allowed. The router calls [`check_request`] before a generated decoder sees a
//! body.
//!
//! Kafka repairs strings that are not UTF-8, and [`Layout::replace_invalid_text`] does the same.

mod error_codes;
mod failures;
mod text;

pub use error_codes::visit_error_codes;
pub use failures::{Failure, Named, visit_failures};
pub use text::request_text;

use super::java_text;
use super::wire::{LengthWidth, WireError, not_in_version};

#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Bool,
    Int8,
    Int16,
    Int32,
    Int64,
    Float64,
    Uuid,
    String,
    Bytes,
    Records,
    Struct(&'static [Field]),
    Array(&'static Kind),
}

/// The version ranges are inclusive. A range is empty if its start is above its end.
#[derive(Debug)]
pub struct Field {
    pub name: &'static str,
    pub kind: Kind,
    pub versions: (i16, i16),
    pub nullable: (i16, i16),
    pub tag: Option<u32>,
}

#[derive(Debug, Clone, Copy)]
pub struct Layout {
    pub name: &'static str,
    pub versions: (i16, i16),
    pub first_flexible_version: i16,
    pub fields: &'static [Field],
}

// The generated layouts, with the functions `request` and `response`, which find one by its API key.
include!(concat!(env!("OUT_DIR"), "/layouts.rs"));

pub fn check_request(api_key: i16, version: i16, body: &[u8]) -> Result<Checked, WireError> {
    match request(api_key) {
        Some(layout) => layout.check(version, body),
        None => Err(WireError::UnsupportedVersion {
            message: "an unknown request",
            version,
        }),
    }
}

/// Copies a request's body, replacing invalid UTF-8 in its strings with U+FFFD.
pub fn replace_invalid_text(api_key: i16, version: i16, body: &[u8]) -> Result<Vec<u8>, WireError> {
    match request(api_key) {
        Some(layout) => layout.replace_invalid_text(version, body),
        None => Err(WireError::UnsupportedVersion {
            message: "an unknown request",
            version,
        }),
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Checked {
    /// The number of elements in all arrays, which decides how much memory decoding takes.
    pub elements: usize,
    /// The number of bytes after the message. Kafka ignores them.
    pub trailing: usize,
    /// The number of strings that are not UTF-8, which the decoders would refuse.
    pub invalid_strings: usize,
}

impl Layout {
    pub fn check(&self, version: i16, body: &[u8]) -> Result<Checked, WireError> {
        self.walk(version, body, None).map(|walk| walk.checked)
    }

    /// Repairs the strings of a checked `body`. It fails if one grows beyond 32,767 bytes; Kafka reads such a
    /// string, but cannot repeat it in its answer.
    pub fn replace_invalid_text(&self, version: i16, body: &[u8]) -> Result<Vec<u8>, WireError> {
        let copy = RepairedBody {
            // A repaired string grows, because U+FFFD takes three bytes.
            out: Vec::with_capacity(body.len() + body.len() / 8),
            copied: 0,
        };
        let mut walk = self.walk(version, body, Some(copy))?;
        walk.copy_to(body.len());
        Ok(walk.copy.map(|copy| copy.out).unwrap_or_default())
    }

    /// Returns where an untagged field of the top level begins, if this version has it. `body` may end after
    /// that field.
    pub fn position_of(&self, name: &str, version: i16, body: &[u8]) -> Option<usize> {
        let fields = self.fields.iter();
        let fields = fields.filter(|field| field.tag.is_none() && within(field.versions, version));
        let mut walk = self.begin_walk(version, body, None);
        for field in fields {
            let position = walk.position();
            walk.value(field.kind, within(field.nullable, version)).ok()?;
            if field.name == name {
                return Some(position);
            }
        }
        None
    }

    /// Returns an untagged string of the top level, unless it is null or empty.
    pub fn text_of<'a>(&self, name: &str, version: i16, body: &'a [u8]) -> Option<&'a [u8]> {
        self.fields.iter().find(|field| field.name == name)?;
        let mut walk = self.begin_walk(version, &body[self.position_of(name, version, body)?..], None);
        let is_nullable = true;
        let length = walk.length(LengthWidth::Int16, is_nullable).ok()??;
        walk.take(length).ok().filter(|text| !text.is_empty())
    }

    fn walk<'a>(
        &self,
        version: i16,
        body: &'a [u8],
        copy: Option<RepairedBody>,
    ) -> Result<LayoutWalk<'a>, WireError> {
        if !within(self.versions, version) {
            return Err(WireError::UnsupportedVersion {
                message: self.name,
                version,
            });
        }
        let mut walk = self.begin_walk(version, body, copy);
        walk.fields(self.fields)?;
        walk.checked.trailing = walk.left.len();
        Ok(walk)
    }

    fn begin_walk<'a>(&self, version: i16, body: &'a [u8], copy: Option<RepairedBody>) -> LayoutWalk<'a> {
        LayoutWalk {
            body,
            left: body,
            version,
            flexible: version >= self.first_flexible_version,
            checked: Checked::default(),
            copy,
        }
    }
}

pub(super) fn within((min, max): (i16, i16), version: i16) -> bool {
    min <= version && version <= max
}

/// One pass over a body. It always checks, and with `copy` it also writes a body with repaired strings.
struct LayoutWalk<'a> {
    body: &'a [u8],
    /// The bytes that are not read yet. Within a tagged value, they end where that value ends.
    left: &'a [u8],
    version: i16,
    flexible: bool,
    checked: Checked,
    copy: Option<RepairedBody>,
}

/// The copy of the body in which strings are repaired.
#[derive(Default)]
struct RepairedBody {
    out: Vec<u8>,
    /// The position in the original body up to which it has been copied.
    copied: usize,
}

fn put_unsigned_varint(out: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

impl<'a> LayoutWalk<'a> {
    fn take(&mut self, needed: usize) -> Result<&'a [u8], WireError> {
        match self.left.split_at_checked(needed) {
            Some((taken, left)) => {
                self.left = left;
                Ok(taken)
            }
            None => Err(WireError::Truncated {
                needed,
                left: self.left.len(),
            }),
        }
    }

    fn skip(&mut self, length: usize) -> Result<(), WireError> {
        self.take(length)?;
        Ok(())
    }

    /// The position in the whole body. It is found by address, because within a tagged value `left` ends
    /// before the body does.
    fn position(&self) -> usize {
        self.left.as_ptr() as usize - self.body.as_ptr() as usize
    }

    /// Copies the bytes before `position` that are not copied yet. Without a copy, it does nothing.
    fn copy_to(&mut self, position: usize) {
        if let Some(copy) = &mut self.copy {
            copy.out.extend_from_slice(&self.body[copy.copied..position]);
            copy.copied = position;
        }
    }

    /// Copies a repaired `text` in place of the string that was just read, whose length is at `length_at`.
    fn copy_replaced(&mut self, length_at: usize, text: &[u8]) -> Result<(), WireError> {
        self.copy_to(length_at);
        let (flexible, position) = (self.flexible, self.position());
        let Some(copy) = &mut self.copy else { return Ok(()) };
        let text = java_text::decode(text);
        let length = i16::try_from(text.len()).map_err(|_| WireError::TooLong(text.len()))?;
        match flexible {
            // A compact length is stored plus one, so that 0 can stand for null.
            true => put_unsigned_varint(&mut copy.out, text.len() + 1),
            false => copy.out.extend(length.to_be_bytes()),
        }
        copy.out.extend(text.as_bytes());
        copy.copied = position;
        Ok(())
    }

    /// Starts an empty output for a tagged value, and returns the output so far, which `end_tagged` needs. A
    /// repaired string changes the value's size, so the size at `length_at` can only be written afterwards.
    fn begin_tagged(&mut self, length_at: usize) -> Option<Vec<u8>> {
        self.copy_to(length_at);
        let copied = self.position();
        let copy = self.copy.as_mut()?;
        copy.copied = copied;
        Some(std::mem::take(&mut copy.out))
    }

    /// Appends the value's new size and the value to `outer`, which becomes the output again. `self.left`
    /// must be the bytes after the value.
    fn end_tagged(&mut self, outer: Option<Vec<u8>>) {
        self.copy_to(self.position());
        if let (Some(copy), Some(outer)) = (&mut self.copy, outer) {
            let value = std::mem::replace(&mut copy.out, outer);
            put_unsigned_varint(&mut copy.out, value.len());
            copy.out.extend(value);
        }
    }

    fn unsigned_varint(&mut self) -> Result<u32, WireError> {
        let mut value = 0u32;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.take(1)?[0];
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(WireError::LongVarint)
    }

    /// Reads a length or a count, and returns `None` for null. A flexible version stores it plus one, as a
    /// varint. Other versions use `width`.
    fn length(&mut self, width: LengthWidth, nullable: bool) -> Result<Option<usize>, WireError> {
        let length = if self.flexible {
            i64::from(self.unsigned_varint()?) - 1
        } else if matches!(width, LengthWidth::Int16) {
            let bytes = self.take(2)?;
            i64::from(i16::from_be_bytes([bytes[0], bytes[1]]))
        } else {
            let bytes = self.take(4)?;
            i64::from(i32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
        };
        match length {
            -1 if nullable => Ok(None),
            -1 => Err(WireError::UnexpectedNull),
            0.. if length <= i64::from(i32::MAX) => Ok(Some(length as usize)),
            _ => Err(WireError::BadLength(length)),
        }
    }

    /// Reads the length of bytes or the count of an array. Null counts as empty.
    fn long_length(&mut self, nullable: bool) -> Result<usize, WireError> {
        Ok(self.length(LengthWidth::Int32, nullable)?.unwrap_or(0))
    }

    fn fields(&mut self, fields: &'static [Field]) -> Result<(), WireError> {
        for field in fields {
            if field.tag.is_none() && within(field.versions, self.version) {
                self.value(field.kind, within(field.nullable, self.version))?;
            }
        }
        if self.flexible {
            self.tagged(fields)
        } else {
            Ok(())
        }
    }

    /// Walks the tagged fields that end a struct: their count, then the tag, size and value of each. Unknown
    /// tags are skipped.
    fn tagged(&mut self, fields: &'static [Field]) -> Result<(), WireError> {
        for _ in 0..self.unsigned_varint()? {
            let tag = self.unsigned_varint()?;
            let length_at = self.position();
            let length = self.unsigned_varint()? as usize;
            let value = self.take(length)?;
            let Some(field) = fields.iter().find(|field| field.tag == Some(tag)) else {
                continue;
            };
            // Kafka and the decoder also refuse the tag of another version.
            if !within(field.versions, self.version) {
                return Err(not_in_version(field.name, self.version));
            }
            self.tagged_value(field, length_at, value)?;
        }
        Ok(())
    }

    /// Walks the `value` of a known tagged field, which was just taken and whose size is at `length_at`.
    fn tagged_value(&mut self, field: &Field, length_at: usize, value: &'a [u8]) -> Result<(), WireError> {
        // The walk is confined to the value, so that nothing in it can reach beyond the declared size.
        let after = std::mem::replace(&mut self.left, value);
        let outer = self.begin_tagged(length_at);
        let nullable = within(field.nullable, self.version);
        match field.kind {
            // In a tagged field, a varint comes before a nullable struct, and 0 means null.
            Kind::Struct(fields) if nullable => {
                let null_marker = self.unsigned_varint()?;
                if null_marker != 0 {
                    self.fields(fields)?;
                }
            }
            kind => self.value(kind, nullable)?,
        }
        // The walk goes on after the value, which must have been read to its end.
        let unread = std::mem::replace(&mut self.left, after);
        if !unread.is_empty() {
            return Err(WireError::Trailing { left: unread.len() });
        }
        self.end_tagged(outer);
        Ok(())
    }

    fn value(&mut self, kind: Kind, nullable: bool) -> Result<(), WireError> {
        match kind {
            Kind::Bool | Kind::Int8 => self.skip(1),
            Kind::Int16 => self.skip(2),
            Kind::Int32 => self.skip(4),
            Kind::Int64 | Kind::Float64 => self.skip(8),
            Kind::Uuid => self.skip(16),
            Kind::String => self.string(nullable),
            Kind::Bytes | Kind::Records => {
                let length = self.long_length(nullable)?;
                self.skip(length)
            }
            Kind::Struct(fields) if nullable => {
                // A signed byte comes before a nullable struct. Kafka reads a struct unless the byte is
                // negative, but the decoder only after a 1. After any other byte it would read the struct as
                // the following fields, whose lengths would then be unchecked.
                match self.take(1)?[0] as i8 {
                    ..=-1 => Ok(()),
                    1 => self.fields(fields),
                    marker => Err(WireError::BadNullMarker(marker)),
                }
            }
            Kind::Struct(fields) => self.fields(fields),
            Kind::Array(element) => self.array(*element, nullable),
        }
    }

    /// Walks a string, for which null counts as empty. One that is not UTF-8 is counted, and repaired in the
    /// copy.
    fn string(&mut self, nullable: bool) -> Result<(), WireError> {
        let length_at = self.position();
        let length = self.length(LengthWidth::Int16, nullable)?.unwrap_or(0);
        // Kafka applies the limit of the int16 length to compact strings too.
        if length > i16::MAX as usize {
            return Err(WireError::BadLength(length as i64));
        }
        let text = self.take(length)?;
        if std::str::from_utf8(text).is_err() {
            self.checked.invalid_strings += 1;
            self.copy_replaced(length_at, text)?;
        }
        Ok(())
    }

    fn array(&mut self, element: Kind, nullable: bool) -> Result<(), WireError> {
        let count = self.long_length(nullable)?;
        // Each element takes at least one byte.
        if count > self.left.len() {
            return Err(WireError::ImpossibleCount {
                count,
                left: self.left.len(),
            });
        }
        self.checked.elements += count;
        let is_element_nullable = false;
        (0..count).try_for_each(|_| self.value(element, is_element_nullable))
    }
}
