//! Compresses an LZ4 block more tightly and more slowly than `lz4_flex`, which has no levels. Pure.
//!
//! A block is a series of sequences: literal bytes, then a match that repeats earlier bytes. The level says
//! how many earlier positions are tried for each match.

const MATCH_MIN: usize = 4;
/// The format demands that a block ends with 5 literals, and that no match starts in its last 12 bytes.
const LAST_LITERALS: usize = 5;
const NO_MATCH_TAIL: usize = 12;
const HASH_BITS: u32 = 15;
/// Higher levels search no further, which bounds the time that repetitive data can take.
const LEVEL_MAX: i32 = 10;
const NO_POSITION: u16 = u16::MAX;

/// Chains the positions whose first four bytes have the same hash, newest first.
struct MatchFinder<'a> {
    input: &'a [u8],
    /// For each hash, the last position that has it.
    newest: Vec<u16>,
    /// For each position so far, the one before it with the same hash.
    previous: Vec<u16>,
    attempts: usize,
}

impl MatchFinder<'_> {
    /// Returns the length of the longest match at `position`, and the distance back to its source.
    fn longest_at(&mut self, position: usize) -> Option<(usize, usize)> {
        let input = self.input;
        if position + NO_MATCH_TAIL > input.len() {
            return None;
        }
        // The chains are first extended up to `position`. The factor is that of Knuth's multiplicative hash.
        for next in self.previous.len()..=position {
            let word = u32::from_le_bytes(*input[next..].first_chunk()?);
            let hash = (word.wrapping_mul(2_654_435_761) >> (32 - HASH_BITS)) as usize;
            self.previous.push(self.newest[hash]);
            self.newest[hash] = next as u16;
        }
        let wanted = &input[position..input.len() - LAST_LITERALS];
        let (mut longest, mut distance, mut source) = (0, 0, position);
        for _ in 0..self.attempts {
            if self.previous[source] == NO_POSITION || longest == wanted.len() {
                break;
            }
            source = usize::from(self.previous[source]);
            // A longer match must agree in this byte, which rules out most candidates.
            if input[source + longest] == wanted[longest] {
                let pairs = wanted.iter().zip(&input[source..]);
                let length = pairs.take_while(|(a, b)| a == b).count();
                if length > longest {
                    (longest, distance) = (length, position - source);
                }
            }
        }
        (longest >= MATCH_MIN).then_some((longest, distance))
    }
}

/// Replaces the content of `block` by the compressed `input`, which has at most 64 KiB. Returns its size.
pub(super) fn compress_block(input: &[u8], level: i32, block: &mut Vec<u8>) -> usize {
    assert!(input.len() <= 1 << 16, "positions must fit into a u16");
    let mut finder = MatchFinder {
        input,
        newest: vec![NO_POSITION; 1 << HASH_BITS],
        previous: Vec::with_capacity(input.len()),
        attempts: 1 << level.clamp(1, LEVEL_MAX),
    };
    block.clear();
    let (mut written, mut position) = (0, 0);
    while position < input.len() {
        let Some(mut found) = finder.longest_at(position) else {
            position += 1;
            continue;
        };
        // One more literal pays off if a longer match follows it.
        while let Some(longer) = finder.longest_at(position + 1).filter(|next| next.0 > found.0) {
            (found, position) = (longer, position + 1);
        }
        let (length, distance) = found;
        write_literals(block, &input[written..position], length - MATCH_MIN);
        block.extend((distance as u16).to_le_bytes());
        write_rest_of_length(block, length - MATCH_MIN);
        position += length;
        written = position;
    }
    write_literals(block, &input[written..], 0);
    block.len()
}

/// A sequence starts with a byte that holds both of its lengths, each up to 15.
fn write_literals(block: &mut Vec<u8>, literals: &[u8], match_length: usize) {
    block.push(((literals.len().min(15) << 4) | match_length.min(15)) as u8);
    write_rest_of_length(block, literals.len());
    block.extend_from_slice(literals);
}

/// A length of 15 or more goes on in further bytes that are added up. The first one below 255 is the last.
fn write_rest_of_length(block: &mut Vec<u8>, length: usize) {
    if let Some(rest) = length.checked_sub(15) {
        block.resize(block.len() + rest / 255, 255);
        block.push((rest % 255) as u8);
    }
}
