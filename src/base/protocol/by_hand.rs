//! Reads and writes the fields of a message by hand, for Produce, Fetch and Metadata. Their generated types
//! would cost each request several allocations and a second pass over its bytes.
//!
//! A reader accepts only the usual forms, and returns `None` for all else, such as an unknown tag or a string
//! that is not UTF-8. The caller then turns to the generated code, which alone decides what is malformed.
//! So in the `Option<Option<_>>` of a nullable field, `None` rejects the message, and `Some(None)` is null.

use std::cell::Cell;

use bytes::{BufMut, Bytes, BytesMut};
use uuid::Uuid;

/// A message with more array elements is left to the generated code, where the limit for requests applies.
const ELEMENTS_MAX: usize = 100_000;
/// Messages of up to this size are cut from one buffer of their thread.
const SMALL_MESSAGE_MAX: usize = 1024;

thread_local! {
    /// The unused rest of the buffer from which this thread cuts small messages. Once all those messages are
    /// dropped, `reserve` wins back the whole buffer without an allocation.
    static SMALL_MESSAGES: Cell<Option<BytesMut>> = const { Cell::new(None) };
}

pub struct MessageReader<'a> {
    left: &'a [u8],
    /// The version has compact lengths and tagged fields (KIP-482).
    is_flexible: bool,
    /// The elements of all arrays so far.
    elements: usize,
}

impl<'a> MessageReader<'a> {
    pub fn new(bytes: &'a [u8], is_flexible: bool) -> Self {
        Self {
            left: bytes,
            is_flexible,
            elements: 0,
        }
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.left.split_off(..length)
    }

    fn fixed<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, left) = self.left.split_first_chunk()?;
        self.left = left;
        Some(*bytes)
    }

    pub fn i8(&mut self) -> Option<i8> {
        self.fixed().map(i8::from_be_bytes)
    }

    pub fn i16(&mut self) -> Option<i16> {
        self.fixed().map(i16::from_be_bytes)
    }

    pub fn i32(&mut self) -> Option<i32> {
        self.fixed().map(i32::from_be_bytes)
    }

    pub fn i64(&mut self) -> Option<i64> {
        self.fixed().map(i64::from_be_bytes)
    }

    pub fn uuid(&mut self) -> Option<Uuid> {
        self.fixed().map(Uuid::from_bytes)
    }

    /// Reads at most four bytes, so that the value cannot overflow.
    fn unsigned_varint(&mut self) -> Option<usize> {
        let mut value = 0;
        for shift in [0, 7, 14, 21] {
            let [byte] = self.fixed()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// The length of an array or of bytes. The inner `None` is null.
    pub fn nullable_length(&mut self) -> Option<Option<usize>> {
        match self.is_flexible {
            // A compact length is stored plus one, so that 0 can stand for null.
            true => Some(self.unsigned_varint()?.checked_sub(1)),
            false => length_or_null(self.i32()?),
        }
    }

    /// The number of elements of an array. Each takes at least one of the bytes that are left.
    pub fn count(&mut self) -> Option<usize> {
        let count = self.nullable_length()??;
        self.elements += count;
        (count <= self.left.len() && self.elements <= ELEMENTS_MAX).then_some(count)
    }

    pub fn nullable_bytes(&mut self) -> Option<Option<&'a [u8]>> {
        match self.nullable_length()? {
            Some(length) => self.take(length).map(Some),
            None => Some(None),
        }
    }

    pub fn nullable_string(&mut self) -> Option<Option<&'a str>> {
        let length = match self.is_flexible {
            true => self.nullable_length()?,
            false => length_or_null(self.i16()?.into())?,
        };
        match length {
            // Kafka applies the limit of the int16 length to compact strings too.
            Some(length) if length > i16::MAX as usize => None,
            Some(length) => str::from_utf8(self.take(length)?).ok().map(Some),
            None => Some(None),
        }
    }

    pub fn string(&mut self) -> Option<&'a str> {
        self.nullable_string()?
    }

    /// Reads the end of a struct that has no tagged fields.
    pub fn no_tags(&mut self) -> Option<()> {
        if !self.is_flexible {
            return Some(());
        }
        let [tag_count] = self.fixed()?;
        (tag_count == 0).then_some(())
    }

    /// Reads the end of a struct. `read` gets each tag with its value, and must read all of that value.
    pub fn tags(&mut self, mut read: impl FnMut(usize, &mut Self) -> Option<()>) -> Option<()> {
        if !self.is_flexible {
            return Some(());
        }
        for _ in 0..self.unsigned_varint()? {
            let (tag, size) = (self.unsigned_varint()?, self.unsigned_varint()?);
            let mut value = Self::new(self.take(size)?, self.is_flexible);
            read(tag, &mut value)?;
            if !value.left.is_empty() {
                return None;
            }
        }
        Some(())
    }
}

fn length_or_null(length: i32) -> Option<Option<usize>> {
    match length {
        -1 => Some(None),
        length => usize::try_from(length).ok().map(Some),
    }
}

/// Writes the fields whose form depends on the version. The caller puts numbers into `bytes` itself.
pub struct MessageWriter {
    pub bytes: BytesMut,
    pub is_flexible: bool,
}

impl MessageWriter {
    /// The message may grow beyond `room`.
    pub fn new(room: usize, is_flexible: bool) -> Self {
        let mut bytes = if room <= SMALL_MESSAGE_MAX {
            let rest = SMALL_MESSAGES.take();
            rest.unwrap_or_else(|| BytesMut::with_capacity(SMALL_MESSAGE_MAX))
        } else {
            BytesMut::with_capacity(room)
        };
        bytes.reserve(room);
        Self { bytes, is_flexible }
    }

    pub fn finish(mut self) -> Bytes {
        let message = self.bytes.split().freeze();
        // The thread keeps the rest of the buffer for its next message, unless the buffer has grown large.
        let buffer_size = message.len() + self.bytes.capacity();
        if buffer_size <= 2 * SMALL_MESSAGE_MAX {
            SMALL_MESSAGES.set(Some(self.bytes));
        }
        message
    }

    /// The length of an array or of bytes. It must fit an int32, as every length within a frame does.
    pub fn length(&mut self, length: usize) {
        match self.is_flexible {
            true => self.unsigned_varint(length + 1),
            false => self.bytes.put_i32(length as i32),
        }
    }

    pub fn null_array(&mut self) {
        match self.is_flexible {
            true => self.bytes.put_u8(0),
            false => self.bytes.put_i32(-1),
        }
    }

    /// The length of `text` must fit an int16. That is true of every string that was read from a request.
    pub fn string(&mut self, text: &str) {
        match self.is_flexible {
            true => self.unsigned_varint(text.len() + 1),
            false => self.bytes.put_i16(text.len() as i16),
        }
        self.bytes.put_slice(text.as_bytes());
    }

    pub fn null_string(&mut self) {
        match self.is_flexible {
            true => self.bytes.put_u8(0),
            false => self.bytes.put_i16(-1),
        }
    }

    pub fn no_tags(&mut self) {
        if self.is_flexible {
            self.bytes.put_u8(0);
        }
    }

    pub fn unsigned_varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.bytes.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.put_u8(value as u8);
    }
}
