//! Inflates a snappy block that is too large to hold, chunk by chunk.
//!
//! Some producers make one block of a whole batch. It is a series of literals and of copies of earlier bytes.
//! A first walk checks them and finds how far back the copies reach, which is 64 KiB with the usual encoders.
//! Only so much of the output is kept.

/// A block whose copies reach further back than this is refused.
const REACH_MAX: usize = 96 << 20;
const CHUNK_SIZE: usize = 64 * 1024;

enum Element<'a> {
    Literal(&'a [u8]),
    Copy { distance: usize, length: usize },
}

fn little_endian(bytes: &[u8]) -> usize {
    bytes
        .iter()
        .rev()
        .fold(0, |sum, byte| sum << 8 | usize::from(*byte))
}

/// Takes the next element off `input`. Returns `None` if none is left, or only a part of one.
fn next_element<'a>(input: &mut &'a [u8]) -> Option<Element<'a>> {
    let mut take = |count: usize| {
        let (taken, rest) = (*input).split_at_checked(count)?;
        *input = rest;
        Some(taken)
    };
    // An element starts with a tag byte, whose low two bits give its kind.
    let tag = little_endian(take(1)?);
    let (kind, high_bits) = (tag & 3, tag >> 2);
    let (distance, length) = match kind {
        // A short literal. The high bits are its length minus 1.
        0 if high_bits < 60 => return take(high_bits + 1).map(Element::Literal),
        // A long literal. The high bits 60 to 63 mean that its length minus 1 follows in 1 to 4 bytes.
        0 => {
            let length = little_endian(take(high_bits - 59)?).checked_add(1)?;
            return take(length).map(Element::Literal);
        }
        // A short copy. The high bits are the top three bits of the distance, and then three bits of the
        // length minus 4. The low byte of the distance follows.
        1 => (
            (high_bits >> 3) << 8 | little_endian(take(1)?),
            4 + (high_bits & 7),
        ),
        // Copies whose distance follows in 2 or 4 bytes. The high bits are the length minus 1.
        2 => (little_endian(take(2)?), high_bits + 1),
        _ => (little_endian(take(4)?), high_bits + 1),
    };
    Some(Element::Copy { distance, length })
}

pub(super) struct LargeSnappyBlock<'a> {
    input: &'a [u8],
    /// The rest of a literal that did not fit into the last chunk.
    literal: &'a [u8],
    /// The largest distance of any copy in the block.
    reach: usize,
    /// The bytes that copies can still refer to, followed by the current chunk.
    output: Vec<u8>,
    chunk_start: usize,
}

impl<'a> LargeSnappyBlock<'a> {
    /// `size` is the inflated size that the block declares in its first bytes.
    pub(super) fn new(block: &'a [u8], size: usize) -> Result<Self, &'static str> {
        // That size is a varint, whose last byte is the first one below 0x80.
        let prefix = block.iter().take_while(|byte| **byte >= 0x80).count() + 1;
        let input = block.get(prefix..).unwrap_or_default();
        let (mut rest, mut inflated, mut reach) = (input, 0, 0);
        while !rest.is_empty() {
            match next_element(&mut rest).ok_or("the block is cut off")? {
                Element::Literal(bytes) => inflated += bytes.len(),
                Element::Copy { distance, length } if (1..=inflated).contains(&distance) => {
                    reach = reach.max(distance);
                    inflated += length;
                }
                Element::Copy { .. } => return Err("a copy begins outside of the block"),
            }
        }
        if inflated != size {
            return Err("the block does not have the size that it declares");
        }
        if reach > REACH_MAX {
            return Err("a copy reaches more than 96 MiB back");
        }
        Ok(Self {
            input,
            literal: &[],
            reach,
            output: Vec::new(),
            chunk_start: 0,
        })
    }

    pub(super) fn chunk(&self) -> &[u8] {
        &self.output[self.chunk_start..]
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.output.len()
    }

    /// Returns false at the end of the block.
    pub(super) fn next_chunk(&mut self) -> bool {
        // Only the last `reach` bytes are still needed. Dropping the others moves these, so that is done only
        // once a surplus has built up.
        let surplus_max = self.reach / 4 + CHUNK_SIZE;
        if self.output.len() > self.reach + surplus_max {
            self.output.drain(..self.output.len() - self.reach);
        }
        self.chunk_start = self.output.len();
        while self.chunk().len() < CHUNK_SIZE {
            if !self.literal.is_empty() {
                let (now, later) = self.literal.split_at(self.literal.len().min(CHUNK_SIZE));
                self.output.extend_from_slice(now);
                self.literal = later;
                continue;
            }
            match next_element(&mut self.input) {
                None => break,
                Some(Element::Literal(bytes)) => self.literal = bytes,
                Some(Element::Copy { distance, length }) => self.append_copy(distance, length),
            }
        }
        !self.chunk().is_empty()
    }

    /// A copy that is longer than its distance repeats its own output: after `ab`, a copy of distance 2 and
    /// length 5 appends `ababa`. Each step therefore copies only the bytes that exist already.
    fn append_copy(&mut self, distance: usize, length: usize) {
        let (from, end) = (self.output.len() - distance, self.output.len() + length);
        while self.output.len() < end {
            let step = (self.output.len() - from).min(end - self.output.len());
            self.output.extend_from_within(from..from + step);
        }
    }
}

#[cfg(test)]
#[path = "large_snappy_test.rs"]
mod large_snappy_test;
