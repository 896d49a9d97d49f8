use super::*;

/// Returns the bytes, and the most that was held at once.
fn inflate(block: &[u8]) -> Option<(Vec<u8>, usize)> {
    let size = snap::raw::decompress_len(block).ok()?;
    let mut block = LargeSnappyBlock::new(block, size).ok()?;
    let (mut inflated, mut held) = (Vec::new(), 0);
    while block.next_chunk() {
        inflated.extend_from_slice(block.chunk());
        held = held.max(block.held_bytes());
    }
    Some((inflated, held))
}

fn sample(random: &mut fastrand::Rng, size: usize) -> Vec<u8> {
    let mut bytes = vec![0];
    while bytes.len() < size {
        let (length, from) = (random.usize(1..400), random.usize(..bytes.len()));
        match random.u8(..3) {
            0 => bytes.extend((0..length).map(|_| random.u8(..))),
            1 => bytes.extend(std::iter::repeat_n(random.u8(..), length)),
            _ => bytes.extend_from_within(from..bytes.len().min(from + length)),
        }
    }
    bytes
}

#[test]
fn block_of_megabytes_is_inflated_in_a_few_chunks_of_memory() {
    let bytes = sample(&mut fastrand::Rng::with_seed(1), 2 << 20);
    let (inflated, held) = inflate(&snap::raw::Encoder::new().compress_vec(&bytes).unwrap()).unwrap();
    assert!(inflated == bytes);
    assert!(held < 5 * CHUNK_SIZE, "{held}");
}

#[test]
fn copy_may_reach_back_over_many_chunks() {
    let literal = sample(&mut fastrand::Rng::with_seed(2), 1 << 19)[..1 << 19].to_vec();
    // The size is 2^19 + 64. One literal is followed by a copy of its first 64 bytes.
    let head = [0xc0, 0x80, 0x20, 62 << 2, 0xff, 0xff, 0x07];
    let block = [&head[..], &literal[..], &[0xff, 0, 0, 8, 0][..]].concat();
    assert!(inflate(&block).unwrap().0 == [&literal[..], &literal[..64]].concat());
}

#[test]
fn damaged_blocks_are_judged_as_the_library_judges_them() {
    let mut random = fastrand::Rng::with_seed(3);
    for _ in 0..3000 {
        let bytes = sample(&mut random, 600);
        let mut block = snap::raw::Encoder::new().compress_vec(&bytes).unwrap();
        // The first two bytes are the size, which the caller checks.
        let at = random.usize(2..block.len());
        match random.u8(..4) {
            0 => block.truncate(at),
            _ => block[at] = random.u8(..),
        }
        let expected = snap::raw::Decoder::new().decompress_vec(&block).ok();
        assert_eq!(inflate(&block).map(|(inflated, _)| inflated), expected);
    }
}
