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

/// Takes the next element off `input`. Returns `None` if none is left, or only a part of one.
fn next_element<'a>(input: &mut &'a [u8]) -> Option<Element<'a>> {
    let mut take = |count: usize| {
        let (taken, rest) = (*input).split_at_checked(count)?;
        *input = rest;
        Some(taken)
    };
    let number = |bytes: &[u8]| {
        bytes
            .iter()
            .rev()
            .fold(0, |sum, byte| sum << 8 | usize::from(*byte))
    };
    // The tag's low two bits give the kind: 0 is a literal, and 1, 2 and 3 are copies with 1, 2 and 4 bytes
    // of distance. The other six bits hold the length minus 1. For a literal, 60 to 63 mean that this number
    // follows in 1 to 4 bytes. Kind 1 splits them into three high bits of the distance and the length minus
    // 4.
    let tag = number(take(1)?);
    let (distance, length) = match (tag & 3, tag >> 2) {
        (0, short @ ..60) => return take(short + 1).map(Element::Literal),
        (0, long) => {
            let length = number(take(long - 59)?).checked_add(1)?;
            return take(length).map(Element::Literal);
        }
        (1, rest) => ((rest >> 3) << 8 | number(take(1)?), 4 + (rest & 7)),
        (2, rest) => (number(take(2)?), rest + 1),
        (_, rest) => (number(take(4)?), rest + 1),
    };
    Some(Element::Copy { distance, length })
}

pub(super) struct LargeSnappyBlock<'a> {
    input: &'a [u8],
    /// The rest of a literal that did not fit into the last chunk.
    literal: &'a [u8],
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
        // The surplus makes it rare that the kept bytes have to move.
        if self.output.len() > self.reach + self.reach / 4 + CHUNK_SIZE {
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
                Some(Element::Copy { distance, length }) => {
                    // A copy that is longer than its distance repeats its own output.
                    let (from, end) = (self.output.len() - distance, self.output.len() + length);
                    while self.output.len() < end {
                        let step = (self.output.len() - from).min(end - self.output.len());
                        self.output.extend_from_within(from..from + step);
                    }
                }
            }
        }
        !self.chunk().is_empty()
    }
}

#[cfg(test)]
#[path = "large_snappy_test.rs"]
mod large_snappy_test;
