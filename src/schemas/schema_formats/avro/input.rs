//! Reads the plain values of Avro's binary encoding. Pure.

use super::super::data::{DataError, Fallible, cut_off, unzigzag, varint};

/// The bytes that have yet to be read.
#[derive(Clone, Copy)]
pub(super) struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    #[inline]
    pub fn long(&mut self) -> Fallible<i64> {
        varint(&mut self.0).map(unzigzag).ok_or_else(cut_off)
    }

    #[inline]
    pub fn integer(&mut self, bits: u32) -> Fallible<i64> {
        match self.long()? {
            number if bits == 64 || i32::try_from(number).is_ok() => Ok(number),
            _ => Err(DataError::new("has a number that is no int")),
        }
    }

    /// Without a size, the length comes first.
    #[inline]
    pub fn take(&mut self, size: Option<usize>) -> Fallible<&'a [u8]> {
        let size = match size {
            Some(size) => size,
            None => usize::try_from(self.long()?).map_err(|_| cut_off())?,
        };
        self.0.split_off(..size).ok_or_else(cut_off)
    }

    #[inline]
    pub fn array<const N: usize>(&mut self) -> Fallible<[u8; N]> {
        self.take(Some(N))?.try_into().map_err(|_| cut_off())
    }

    /// Reads an index, and returns the item at it.
    #[inline]
    pub fn choose<'t, T>(&mut self, among: &'t [T], what: &str) -> Fallible<&'t T> {
        let index = self.long()?;
        let chosen = usize::try_from(index).ok().and_then(|index| among.get(index));
        chosen.ok_or_else(|| DataError::new(format!("has the {what} {index}, which the schema lacks")))
    }

    #[inline]
    pub fn boolean(&mut self) -> Fallible<bool> {
        match self.array()? {
            [byte @ 0..=1] => Ok(byte == 1),
            [byte] => Err(DataError::new(format!(
                "has the byte {byte}, which is no boolean"
            ))),
        }
    }

    /// An array or a map is a series of blocks, each a count and so many items. A count of 0 ends it.
    #[inline]
    pub fn block(&mut self) -> Fallible<u64> {
        let count = self.long()?;
        if count < 0 {
            // A negated count is followed by the block's size in bytes, which is not needed here.
            self.long()?;
        }
        Ok(count.unsigned_abs())
    }

    pub fn end(self) -> Fallible {
        match self.0.len() {
            0 => Ok(()),
            1 => Err(DataError::new("has 1 byte more than its schema describes")),
            left => Err(DataError::new(format!(
                "has {left} bytes more than its schema describes"
            ))),
        }
    }
}
