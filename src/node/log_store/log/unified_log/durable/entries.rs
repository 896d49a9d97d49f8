//! The format of the journal's entries. Pure.
//!
//! ```text
//!  bytes   4      4        4       8     8            8         8              length
//!          magic  CRC-32C  length  mark  base offset  position  proven offset  bytes of the segment
//! ```
//!
//! The numbers are big-endian, and the checksum covers all that follows it. The magic ends with the version
//! of the format. Between the entries lie zeros and the remains of older ones.

use std::ops::Range;

use bytes::{Buf, BufMut};

const MAGIC: [u8; 4] = *b"\xF7KJ\x01";
const CHECKSUM: Range<usize> = 4..8;
const HEADER_BYTES: usize = 44;
pub(super) const ENTRY_BYTES_MAX: usize = HEADER_BYTES + super::state::JOURNALED_BYTES_MAX as usize;

/// Says where the bytes of an entry belong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub mark: i64,
    /// That of the segment.
    pub base_offset: i64,
    pub position: u64,
    /// If this entry is whole, the log reaches this offset unless it has lost durable records.
    pub proven_offset: i64,
}

/// What precedes `parts` in their entry.
pub(super) fn header(place: Place, parts: &[&[u8]]) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    let mut rest = &mut header[..];
    rest.put_slice(&MAGIC);
    rest.put_u32(0);
    rest.put_u32(parts.iter().map(|part| part.len() as u32).sum());
    rest.put_i64(place.mark);
    rest.put_i64(place.base_offset);
    rest.put_u64(place.position);
    rest.put_i64(place.proven_offset);
    let of_header = crc32c::crc32c(&header[CHECKSUM.end..]);
    let checksum = parts
        .iter()
        .fold(of_header, |sum, part| crc32c::crc32c_append(sum, part));
    header[CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
    header
}

/// The whole entries in `bytes` whose mark `is_known`. Asking that first keeps records that look like headers
/// from costing a checksum each.
pub(super) fn all_in(
    mut bytes: &[u8],
    is_known: impl Fn(i64) -> bool,
) -> impl Iterator<Item = (Place, &[u8])> {
    std::iter::from_fn(move || {
        loop {
            bytes = &bytes[memchr::memmem::find(bytes, &MAGIC)?..];
            let found = parse(bytes, &is_known);
            bytes = &bytes[found.map_or(1, |(_, content)| HEADER_BYTES + content.len())..];
            if found.is_some() {
                return found;
            }
        }
    })
}

fn parse(bytes: &[u8], is_known: impl Fn(i64) -> bool) -> Option<(Place, &[u8])> {
    let mut header = bytes.get(MAGIC.len()..HEADER_BYTES)?;
    let (checksum, length) = (header.get_u32(), header.get_u32() as usize);
    let place = Place {
        mark: header.get_i64(),
        base_offset: header.get_i64(),
        position: header.get_u64(),
        proven_offset: header.get_i64(),
    };
    let entry = bytes.get(..HEADER_BYTES.checked_add(length)?)?;
    (is_known(place.mark) && crc32c::crc32c(&entry[CHECKSUM.end..]) == checksum)
        .then(|| (place, &entry[HEADER_BYTES..]))
}

#[cfg(test)]
mod entries_test {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn changed_byte_costs_only_its_entry_whatever_lies_between_the_entries(
            contents in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..80), 1..6),
            between in prop::collection::vec(prop::sample::select(MAGIC.to_vec()), 0..60),
            hit in any::<prop::sample::Index>(),
            change in 1..=u8::MAX,
        ) {
            let (mut journal, mut written) = (Vec::new(), Vec::new());
            for (mark, content) in (0..).zip(&contents) {
                let place = Place { mark, base_offset: 7, position: 100, proven_offset: 9 };
                let start = journal.len();
                journal.extend(header(place, &[&content[..1], &content[1..]]));
                journal.extend(content);
                written.push((start..journal.len(), (place, &content[..])));
                journal.extend(&between);
            }
            let hit = hit.index(journal.len());
            journal[hit] ^= change;
            written.retain(|(bytes, (place, _))| !bytes.contains(&hit) && place.mark != 3);
            let expected = Vec::from_iter(written.into_iter().map(|(_, entry)| entry));
            prop_assert_eq!(Vec::from_iter(all_in(&journal, |mark| mark != 3)), expected);
        }
    }
}
