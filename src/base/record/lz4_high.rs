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

/// `length` bytes that also occur `distance` bytes earlier.
#[derive(Clone, Copy)]
struct Lz4Match {
    length: usize,
    distance: usize,
}

/// Chains the positions whose first four bytes have the same hash, newest first.
struct MatchFinder<'a> {
    input: &'a [u8],
    /// For each hash, the last position that has it.
    newest: Vec<u16>,
    /// For each position so far, the one before it with the same hash.
    previous: Vec<u16>,
    /// How many earlier positions are tried for each match.
    attempts: usize,
}

impl MatchFinder<'_> {
    /// Adds the positions up to `position` to the chains. At least four bytes must lie at `position`.
    fn extend_chains(&mut self, position: usize) {
        for next in self.previous.len()..=position {
            let bytes = &self.input[next..next + 4];
            let word = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
            // This is Knuth's multiplicative hash.
            let hash = (word.wrapping_mul(2_654_435_761) >> (32 - HASH_BITS)) as usize;
            self.previous.push(self.newest[hash]);
            self.newest[hash] = next as u16;
        }
    }

    /// Extends the chains up to `position`, and searches its chain for the longest match.
    fn longest_at(&mut self, position: usize) -> Option<Lz4Match> {
        let input = self.input;
        if position + NO_MATCH_TAIL > input.len() {
            return None;
        }
        self.extend_chains(position);
        let wanted = &input[position..input.len() - LAST_LITERALS];
        let (mut longest, mut distance) = (0, 0);
        // `source` walks back along the chain, to ever earlier positions with the same hash.
        let mut source = position;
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
        (longest >= MATCH_MIN).then_some(Lz4Match {
            length: longest,
            distance,
        })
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
        while let Some(next) = finder.longest_at(position + 1)
            && next.length > found.length
        {
            (found, position) = (next, position + 1);
        }
        let Lz4Match { length, distance } = found;
        // The format stores by how much a match is longer than the shortest one.
        let stored_length = length - MATCH_MIN;
        start_sequence(block, &input[written..position], stored_length);
        block.extend((distance as u16).to_le_bytes());
        write_rest_of_length(block, stored_length);
        position += length;
        written = position;
    }
    // The last sequence has no match.
    start_sequence(block, &input[written..], 0);
    block.len()
}

/// Writes a sequence up to its match: a byte that holds both of its lengths, each up to 15, and the literals.
fn start_sequence(block: &mut Vec<u8>, literals: &[u8], stored_length: usize) {
    block.push(((literals.len().min(15) << 4) | stored_length.min(15)) as u8);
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
