//! Writes and reads the objects that hold records. Pure.
//!
//! Such an object is a row of runs. Each has a partition's index and a length, and then whole batches as the
//! source has sent them.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};

use super::format::Span;
use kavka_copying::batches::{Copies, check_batch};
use kavka_copying::matching::LastBatch;
use kavka_record::{Batches, RecordError};

const HEADER_BYTES: usize = 8;

/// What one fetch has brought to one partition.
pub struct Run {
    pub batches: Bytes,
    pub end: i64,
    pub last_batch: Option<LastBatch>,
    /// True if the source lacks some records here.
    pub has_gap: bool,
}

/// An object that is not uploaded yet.
#[derive(Default)]
pub(crate) struct Draft {
    pub bytes: Vec<u8>,
    pub spans: BTreeMap<usize, Span>,
}

impl Run {
    pub(crate) fn of_gap(end: i64) -> Self {
        Self {
            batches: Bytes::new(),
            end,
            last_batch: None,
            has_gap: true,
        }
    }

    /// Takes the batches that were fetched at `offset`. It ends before one that could not be restored, and
    /// fails if that is the first.
    pub fn of(fetched: &Bytes, offset: i64) -> Result<Self, RecordError> {
        let (mut run, mut length) = (
            Self {
                has_gap: false,
                ..Self::of_gap(offset)
            },
            0,
        );
        for batch in Batches::of_bytes(fetched) {
            let checked = batch.and_then(|(header, batch)| {
                match header.magic < 2 || header.base_offset < run.end {
                    true => Copies::at(run.end).add(header, batch)?,
                    false => check_batch(&header, &batch)?,
                }
                Ok(header)
            });
            let header = match checked {
                Ok(header) => header,
                Err(error) if run.end == offset && !matches!(error, RecordError::Torn { .. }) => {
                    return Err(error);
                }
                Err(_) => break,
            };
            length += header.size_in_bytes();
            if header.next_offset() > run.end {
                // The header of an old message does not say how many records it has.
                run.has_gap |= header.magic < 2
                    || header.base_offset > run.end
                    || header.records_count <= header.last_offset_delta;
                run.end = header.next_offset();
                run.last_batch = Some(LastBatch {
                    epoch: header.partition_leader_epoch,
                    crc: header.crc,
                    timestamp: header.max_timestamp,
                });
            }
        }
        run.batches = fetched.slice(..length);
        Ok(run)
    }

    pub fn size(&self) -> usize {
        HEADER_BYTES + self.batches.len()
    }
}

impl Draft {
    /// Returns by how much its memory has grown. Doubling would waste up to half of that memory.
    pub fn make_room(&mut self, run: &Run, object_bytes: usize) -> usize {
        let (needed, before) = (self.bytes.len() + run.size(), self.bytes.capacity());
        if needed > before {
            // A busy topic will fill the object, and each further step would copy it again.
            let wanted = if needed > object_bytes / 4 {
                object_bytes
            } else {
                before + before / 8
            };
            self.bytes.reserve_exact(wanted.max(needed) - self.bytes.len());
        }
        self.bytes.capacity() - before
    }

    /// It copies the batches, because a slice would keep the whole response in memory.
    pub fn push(&mut self, partition: usize, start: i64, run: &Run) {
        self.bytes.put_u32(partition as u32);
        self.bytes.put_u32(run.batches.len() as u32);
        self.bytes.extend_from_slice(&run.batches);
        let span = self.spans.entry(partition).or_insert(Span {
            partition,
            start,
            end: start,
            bytes: 0,
        });
        (span.end, span.bytes) = (run.end, span.bytes + run.batches.len() as u64);
    }
}

/// Makes the appends that bring each partition from the start of its span to the end. They are in the order
/// of `wanted`, which is sorted.
pub(crate) fn copies_of(mut object: Bytes, wanted: &[Span]) -> Result<Vec<Copies>, RecordError> {
    let malformed = || RecordError::InvalidBatch("it does not agree with its spans");
    let mut room = object.len();
    let mut all = Vec::from_iter(wanted.iter().map(|span| {
        let (mut copies, bytes) = (Copies::at(span.start), room.min(span.bytes as usize));
        copies.bytes.reserve(bytes);
        room -= bytes;
        copies
    }));
    let mut lengths = vec![0; wanted.len()];
    while object.len() >= HEADER_BYTES {
        let (partition, length) = (object.get_u32() as usize, object.get_u32() as usize);
        if length > object.len() {
            return Err(malformed());
        }
        let batches = object.split_to(length);
        if let Ok(index) = wanted.binary_search_by_key(&partition, |span| span.partition) {
            lengths[index] += length as u64;
            for batch in Batches::of_bytes(&batches) {
                batch.and_then(|(header, batch)| all[index].add(header, batch))?;
            }
        }
    }
    for ((span, copies), length) in wanted.iter().zip(&mut all).zip(lengths) {
        if copies.offsets.end > span.end || length != span.bytes {
            return Err(malformed());
        } else if copies.offsets.end < span.end {
            copies.fill(span.end - 1)?;
        }
    }
    object.is_empty().then_some(all).ok_or_else(malformed)
}
