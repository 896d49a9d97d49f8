//! For tests: random messages of any layout and version, whole and damaged.
#![allow(clippy::unwrap_used)]

use bytes::{BufMut, Bytes, BytesMut};

use super::layout::{Field, Kind, Layout, within};

/// Returns 30 copies of a message, each with one to three faults: an inserted byte, a cut, or one or four
/// overwritten bytes. Most of the new bytes look like a small length, a tag or -1, so that many copies are
/// still well formed.
pub fn damaged(message: &Bytes, seed: u64) -> impl Iterator<Item = Bytes> {
    let mut random = fastrand::Rng::with_seed(seed);
    (0..30).map(move |_| {
        let mut bytes = message.to_vec();
        for _ in 0..random.usize(1..4) {
            let (at, any) = (random.usize(..bytes.len()), random.u8(..));
            let byte = random.choice([0, 1, 2, 0x80, 0xff, any]).unwrap();
            match random.u8(..8) {
                0 => bytes.insert(at, byte),
                1 => bytes.truncate(at + 1),
                2 => bytes.iter_mut().skip(at).take(4).for_each(|old| *old = byte),
                _ => bytes[at] = byte,
            }
        }
        bytes.into()
    })
}

/// Writes random values into a layout.
pub struct Random {
    random: fastrand::Rng,
    version: i16,
    flexible: bool,
    out: BytesMut,
}

impl Random {
    pub fn message(layout: &Layout, version: i16, seed: u64) -> Bytes {
        let mut random = Random {
            random: fastrand::Rng::with_seed(seed),
            version,
            flexible: version >= layout.first_flexible_version,
            out: BytesMut::new(),
        };
        random.fields(layout.fields);
        random.out.freeze()
    }

    fn varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.out.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.out.put_u8(value as u8);
    }

    /// Writes the length of a string, of bytes or of an array. `None` stands for null.
    fn length(&mut self, kind: Kind, length: Option<usize>) {
        let length = length.map_or(-1, |length| length as i32);
        if self.flexible {
            // A compact length is stored plus one.
            self.varint((length + 1) as u32);
        } else if matches!(kind, Kind::String) {
            self.out.put_i16(length as i16);
        } else {
            self.out.put_i32(length);
        }
    }

    fn fields(&mut self, fields: &'static [Field]) {
        let version = self.version;
        let present = || fields.iter().filter(move |field| within(field.versions, version));
        for field in present().filter(|field| field.tag.is_none()) {
            self.value_or_null(field.kind, within(field.nullable, version));
        }
        if !self.flexible {
            return;
        }
        let mut tagged: Vec<&Field> = present().filter(|field| field.tag.is_some()).collect();
        tagged.sort_by_key(|field| field.tag);
        tagged.retain(|_| self.random.bool());
        self.varint(tagged.len() as u32);
        for field in tagged {
            // The value is written apart, because its size must come before it.
            let before = std::mem::take(&mut self.out);
            self.tagged_value(field);
            let value = std::mem::replace(&mut self.out, before);
            self.varint(field.tag.unwrap());
            self.varint(value.len() as u32);
            self.out.extend_from_slice(&value);
        }
    }

    /// Avoids the field's default. An encoder leaves a default out, so it would not write the same bytes.
    fn tagged_value(&mut self, field: &Field) {
        match field.kind {
            Kind::Array(element) => {
                self.length(field.kind, Some(1));
                self.value(*element);
            }
            Kind::Struct(fields) => {
                if within(field.nullable, self.version) {
                    self.out.put_i8(1);
                }
                self.fields(fields);
            }
            Kind::Bool => self.out.put_u8(1),
            Kind::String => {
                self.length(field.kind, Some(1));
                self.out.put_u8(b'x');
            }
            kind => self.value(kind),
        }
    }

    fn value_or_null(&mut self, kind: Kind, nullable: bool) {
        if nullable && self.random.u8(..4) == 0 {
            match kind {
                Kind::Struct(_) => self.out.put_i8(-1),
                _ => self.length(kind, None),
            }
            return;
        }
        // A nullable struct has a byte before it, which says whether it is present.
        if nullable && matches!(kind, Kind::Struct(_)) {
            self.out.put_i8(1);
        }
        self.value(kind);
    }

    /// The lower bounds keep integers and ids away from small defaults, which `tagged_value` must avoid.
    fn value(&mut self, kind: Kind) {
        match kind {
            Kind::Bool => self.out.put_u8(u8::from(self.random.bool())),
            Kind::Int8 => self.out.put_i8(self.random.i8(2..)),
            Kind::Int16 => self.out.put_i16(self.random.i16(2..)),
            Kind::Int32 => self.out.put_i32(self.random.i32(3..)),
            Kind::Int64 => self.out.put_i64(self.random.i64(3..)),
            Kind::Float64 => self.out.put_f64(self.random.f64()),
            Kind::Uuid => self.out.put_u128(self.random.u128(1..)),
            Kind::String => {
                let length = self.random.usize(..4);
                self.length(kind, Some(length));
                self.out.put_slice(&b"abcd"[..length]);
            }
            Kind::Bytes | Kind::Records => {
                let length = self.random.usize(..4);
                self.length(kind, Some(length));
                self.out.put_slice(&[0, 0xff, 7, 9][..length]);
            }
            Kind::Struct(fields) => self.fields(fields),
            Kind::Array(element) => {
                let count = self.random.usize(..3);
                self.length(kind, Some(count));
                (0..count).for_each(|_| self.value(*element));
            }
        }
    }
}
