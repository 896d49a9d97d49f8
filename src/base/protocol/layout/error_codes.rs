//! Finds the error codes in an encoded response. Pure, and it does not allocate.
//!
//! It walks along the response by its layout, which lists its fields with their types and versions. A step
//! returns `None` if the response is cut off or malformed, and that ends the walk.

use super::{Field, Kind, within};
use crate::ApiKey;

/// A part of a response: its bytes, and its length. Records that stay in a file have a length but no bytes.
pub(super) type Part<'a> = (&'a [u8], usize);

/// Calls `found` with each error code of a response, NONE too. `parts` begins with the size prefix.
pub fn visit_error_codes<'a>(
    key: ApiKey,
    version: i16,
    parts: impl Iterator<Item = Part<'a>>,
    found: impl FnMut(i16),
) {
    walk_response(key, version, parts, found);
}

pub(super) trait Visitor<'a> {
    fn error_code(&mut self, code: i16);

    fn text_or_id(&mut self, _field: &str, _bytes: &'a [u8]) {}

    fn begin_struct(&mut self) {}

    fn end_struct(&mut self) {}
}

impl<Found: FnMut(i16)> Visitor<'_> for Found {
    fn error_code(&mut self, code: i16) {
        self(code);
    }
}

pub(super) fn walk_response<'a>(
    key: ApiKey,
    version: i16,
    parts: impl Iterator<Item = Part<'a>>,
    found: impl Visitor<'a>,
) {
    let Some(layout) = super::response(key.code()) else {
        return;
    };
    // Only ApiVersions is answered if its version is unknown, and then in version 0.
    let version = if within(layout.versions, version) {
        version
    } else {
        0
    };
    let mut walk = ErrorWalk {
        parts,
        part_bytes: &[],
        part_length: 0,
        version,
        is_flexible: version >= layout.first_flexible_version,
        found,
    };
    // The size and the correlation id take 8 bytes. A flexible header adds one for its empty tagged fields.
    let header_bytes = 8 + usize::from(key.response_header_version(version) >= 1);
    let _ = walk.skip(header_bytes).and_then(|()| walk.fields(layout.fields));
}

struct ErrorWalk<'a, Parts, Found> {
    parts: Parts,
    /// What is left of the part that is being read.
    part_bytes: &'a [u8],
    part_length: usize,
    version: i16,
    is_flexible: bool,
    found: Found,
}

impl<'a, Parts: Iterator<Item = Part<'a>>, Found: Visitor<'a>> ErrorWalk<'a, Parts, Found> {
    fn next_part(&mut self) -> Option<()> {
        (self.part_bytes, self.part_length) = self.parts.next()?;
        Some(())
    }

    fn skip(&mut self, mut count: usize) -> Option<()> {
        while count > self.part_length {
            count -= self.part_length;
            self.next_part()?;
        }
        self.part_bytes = self.part_bytes.get(count..).unwrap_or_default();
        self.part_length -= count;
        Some(())
    }

    fn byte(&mut self) -> Option<u8> {
        while self.part_length == 0 {
            self.next_part()?;
        }
        let (byte, rest) = self.part_bytes.split_first()?;
        self.part_bytes = rest;
        self.part_length -= 1;
        Some(*byte)
    }

    fn short(&mut self) -> Option<i16> {
        Some(i16::from_be_bytes([self.byte()?, self.byte()?]))
    }

    fn unsigned_varint(&mut self) -> Option<usize> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let byte = self.byte()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// Reads the length of a string, of bytes or of an array. Null counts as empty.
    fn length(&mut self, kind: Kind) -> Option<usize> {
        if self.is_flexible {
            // A compact length is stored plus one, and 0 stands for null.
            return Some(self.unsigned_varint()?.saturating_sub(1));
        }
        let length = match kind {
            Kind::String => i32::from(self.short()?),
            _ => i32::from_be_bytes([self.byte()?, self.byte()?, self.byte()?, self.byte()?]),
        };
        Some(usize::try_from(length).unwrap_or(0))
    }

    fn fields(&mut self, fields: &[Field]) -> Option<()> {
        self.found.begin_struct();
        for field in fields {
            if field.tag.is_none() && within(field.versions, self.version) {
                self.field(field)?;
            }
        }
        if self.is_flexible {
            let tagged_count = self.unsigned_varint()?;
            for _ in 0..tagged_count {
                let (_tag, length) = (self.unsigned_varint()?, self.unsigned_varint()?);
                self.skip(length)?;
            }
        }
        self.found.end_struct();
        Some(())
    }

    fn field(&mut self, field: &Field) -> Option<()> {
        match field.kind {
            Kind::Int16 if field.name.ends_with("ErrorCode") => {
                let code = self.short()?;
                self.found.error_code(code);
            }
            Kind::String | Kind::Uuid => {
                let length = match field.kind {
                    Kind::Uuid => 16,
                    kind => self.length(kind)?,
                };
                let bytes = self.part_bytes.get(..length).unwrap_or_default();
                self.found.text_or_id(field.name, bytes);
                self.skip(length)?;
            }
            Kind::Struct(fields) if within(field.nullable, self.version) => {
                // A nullable struct has a byte before it, which is negative for null.
                let is_present = self.byte()?.cast_signed() >= 0;
                if is_present {
                    self.fields(fields)?;
                }
            }
            kind => self.value(kind)?,
        }
        Some(())
    }

    fn value(&mut self, kind: Kind) -> Option<()> {
        let length = match kind {
            Kind::Bool | Kind::Int8 => 1,
            Kind::Int16 => 2,
            Kind::Int32 => 4,
            Kind::Int64 | Kind::Float64 => 8,
            Kind::Uuid => 16,
            Kind::String | Kind::Bytes | Kind::Records => self.length(kind)?,
            Kind::Array(Kind::Int32) => self.length(kind)?.checked_mul(4)?,
            Kind::Array(element) => return (0..self.length(kind)?).try_for_each(|_| self.value(*element)),
            Kind::Struct(fields) => return self.fields(fields),
        };
        self.skip(length)
    }
}

#[cfg(test)]
mod error_codes_test {
    use proptest::prelude::*;

    use super::*;
    use crate::Encodable;
    use crate::messages::fetch_response::{FetchResponse, FetchableTopicResponse, PartitionData};

    fn codes(key: ApiKey, version: i16, parts: &[Part<'_>]) -> Vec<i16> {
        let mut codes = Vec::new();
        visit_error_codes(key, version, parts.iter().copied(), |code| codes.push(code));
        codes
    }

    #[test]
    fn codes_are_found_behind_records_that_stay_in_a_file() {
        let records = bytes::Bytes::from_static(b"records");
        let partitions = vec![
            PartitionData::default().with_records(Some(records)),
            PartitionData::default().with_error_code(6),
        ];
        let topic = FetchableTopicResponse::default().with_partitions(partitions);
        let response = FetchResponse::default().with_responses(vec![topic]);
        for (version, header_bytes) in [(11, 8), (16, 9)] {
            let mut frame = bytes::BytesMut::zeroed(header_bytes);
            response.encode(&mut frame, version).unwrap();
            let start = frame.windows(7).position(|seven| seven == b"records").unwrap();
            let (before, after) = (&frame[..start], &frame[start + 7..]);
            let parts = [(before, before.len()), (&[][..], 7), (after, after.len())];
            // The first code is that of the whole response.
            assert_eq!(codes(ApiKey::Fetch, version, &parts), [0, 0, 6]);
        }
    }

    proptest! {
        #[test]
        fn any_bytes_end_the_walk(key in 0_i16..95, version in 0_i16..20, bytes in any::<Vec<u8>>()) {
            if let Some(key) = ApiKey::from_code(key) {
                prop_assert!(codes(key, version, &[(&bytes, bytes.len())]).len() <= bytes.len() / 2);
            }
        }
    }
}
