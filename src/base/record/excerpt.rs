//! Makes a new batch with only some of the records of a large one, for a reader that is to get only those.
//!
//! An excerpt keeps the header's offsets, timestamps and producer, and is not compressed. To a client it
//! looks like the batch after compaction.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use crate::batch_builder::finish_batch;
use crate::decompress::InflatedReader;
use crate::effort::{Allowance, EffortMeter};
use crate::record::parse_record;
use crate::record_batch::COMPRESSION_CODEC_MASK;
use crate::{BatchHeader, RECORD_BATCH_OVERHEAD, crc_is_valid};

/// A batch whose records are decompressed and indexed, so that excerpts can be cut from it.
#[derive(Debug)]
pub struct InflatedBatch {
    header: BatchHeader,
    records: Bytes,
    index: Vec<RecordPlace>,
}

#[derive(Debug)]
struct RecordPlace {
    offset_delta: i32,
    /// Where the record starts in `InflatedBatch::records`.
    position: u32,
}

impl InflatedBatch {
    /// Returns `None` if the batch is not of magic 2, inflates beyond `size_max`, or takes more work or
    /// memory than `allowance` grants. A damaged batch gives `None` too, since an excerpt gets a new checksum
    /// that would hide the damage.
    pub fn new(batch: Bytes, size_max: usize, allowance: &Allowance) -> Option<Self> {
        let header = BatchHeader::parse(&batch).ok()?;
        if header.magic != 2 || !crc_is_valid(&batch) {
            return None;
        }
        let mut records = batch.slice(RECORD_BATCH_OVERHEAD..header.size_in_bytes());
        if header.is_compressed() {
            records = inflate_at_most(&header, &records, size_max, allowance)?;
        }
        let (mut index, mut position) = (Vec::new(), 0);
        while position < records.len() {
            let (record, size) = parse_record(&records[position..]).ok()?;
            index.push(RecordPlace {
                offset_delta: record.offset_delta,
                position: u32::try_from(position).ok()?,
            });
            position += size;
        }
        let is_sound = index.len() == header.records_count as usize
            && index.is_sorted_by_key(|place| place.offset_delta);
        is_sound.then_some(Self {
            header,
            records,
            index,
        })
    }

    pub fn size_in_memory(&self) -> usize {
        self.records.len() + self.index.capacity() * size_of::<RecordPlace>()
    }

    /// The ranges must ascend. Returns `None` if they hold no record, or more than `size_max` bytes.
    pub fn excerpt(&self, offsets: impl Iterator<Item = Range<i64>>, size_max: usize) -> Option<Bytes> {
        // The number of the first record at or after `offset`.
        let index_of = |offset: i64| {
            let delta = offset.saturating_sub(self.header.base_offset);
            self.index
                .partition_point(|place| i64::from(place.offset_delta) < delta)
        };
        let position_of = |index: usize| match self.index.get(index) {
            Some(place) => place.position as usize,
            None => self.records.len(),
        };
        // `finish_batch` writes the header over these zeros, with the new length and checksum.
        let (mut batch, mut count) = (BytesMut::zeroed(RECORD_BATCH_OVERHEAD), 0);
        for range in offsets {
            let (first, end) = (index_of(range.start), index_of(range.end));
            let records = self.records.get(position_of(first)..position_of(end))?;
            if batch.len() + records.len() > size_max {
                return None;
            }
            batch.extend_from_slice(records);
            count += end - first;
        }
        if count == 0 {
            return None;
        }
        let header = BatchHeader {
            attributes: self.header.attributes & !COMPRESSION_CODEC_MASK,
            records_count: i32::try_from(count).ok()?,
            ..self.header
        };
        finish_batch(header, batch).ok()
    }
}

fn inflate_at_most(
    header: &BatchHeader,
    payload: &[u8],
    size_max: usize,
    allowance: &Allowance,
) -> Option<Bytes> {
    let compression = header.compression().ok()?;
    let meter = EffortMeter::for_reading(allowance, compression);
    let mut reader = InflatedReader::new(compression, payload, header.magic, Some(meter)).ok()?;
    let mut inflated = BytesMut::new();
    reader.read_into(&mut inflated, size_max).ok()?;
    if !reader.is_at_end().ok()? {
        return None;
    }
    drop(reader);
    // The copy has no spare capacity, which `size_in_memory` would not count.
    Some(Bytes::copy_from_slice(&inflated))
}

#[cfg(test)]
mod excerpt_test {
    use super::*;
    use crate::compression::Compression;
    use crate::{BatchBuilder, BatchOptions, Record, records_of};

    /// The offsets are 100, 102, 104 and so on.
    fn batch(compression: Compression) -> Bytes {
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: 100,
            compression,
            ..BatchOptions::default()
        });
        for index in 0..500 {
            let value = format!("value {index}");
            let headers = [(&b"h"[..], Some(value.as_bytes()))];
            builder.append_with_offset(
                100 + 2 * index,
                7000 - index,
                None,
                Some(value.as_bytes()),
                &headers,
            );
        }
        builder.build().unwrap()
    }

    fn records(batch: &Bytes) -> Vec<Record> {
        records_of(batch).unwrap().map(Result::unwrap).collect()
    }

    #[test]
    fn excerpt_holds_the_same_records_under_a_valid_checksum() {
        for compression in (0..=4).map(|id| Compression::from_id(id).unwrap()) {
            let whole = batch(compression);
            let inflated = InflatedBatch::new(whole.clone(), 1 << 20, &Allowance::unlimited()).unwrap();
            let wanted = [90..103, 301..310, 1098..2000];
            let excerpt = inflated.excerpt(wanted.iter().cloned(), 1000).unwrap();
            let mut expected = records(&whole);
            expected.retain(|record| wanted.iter().any(|offsets| offsets.contains(&record.offset)));
            assert!(crc_is_valid(&excerpt));
            assert_eq!((expected.len(), records(&excerpt)), (7, expected));
            assert_eq!(inflated.excerpt(wanted.iter().cloned(), 100), None);
            assert_eq!(inflated.excerpt(std::iter::once(101..102), 1000), None);
        }
    }

    #[test]
    fn batch_that_is_damaged_or_inflates_too_far_is_not_opened() {
        let mut damaged = batch(Compression::None).to_vec();
        damaged[500] ^= 1;
        assert!(InflatedBatch::new(damaged.into(), 1 << 20, &Allowance::unlimited()).is_none());
        assert!(InflatedBatch::new(batch(Compression::Zstd), 5000, &Allowance::unlimited()).is_none());
    }
}
