//! Compares the checksum with that of an independent library.

use super::*;

/// The vector code treats the unaligned start and the rest after its last block apart.
#[test]
fn checksum_equals_that_of_another_library_at_any_length_and_alignment() {
    let mut bytes = vec![0; 2 << 20];
    fastrand::Rng::with_seed(1).fill(&mut bytes);
    for start in 0..64 {
        for length in (0..1500).chain([16_384, 65_537, (1 << 20) + 7 * start]) {
            let batch = &bytes[start..start + ATTRIBUTES_OFFSET + length];
            let expected = crc32c::crc32c(&batch[ATTRIBUTES_OFFSET..]);
            assert_eq!(batch_crc(batch), expected, "{length} bytes from {start}");
        }
    }
}
