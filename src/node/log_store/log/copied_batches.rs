//! Checks the batches of a copy append, as far as that needs no log. Pure.
//!
//! Like a follower, it reads the records only of control batches.

use bytes::Bytes;

use crate::LogError;
use crate::segment::fits_in_segment;
use kavka_concepts::copy_append::{CopyAppend, PRODUCER_ID_SHIFT};
use kavka_record::control_record::end_transaction_marker_of;
use kavka_record::{BatchHeader, Batches, crc_is_valid};

/// No real log gets here, and it leaves room for all that is ever added to an offset.
const OFFSET_MAX: i64 = 1 << 62;
/// Each run costs a segment and several syncs, while the log is locked.
const RUNS_MAX: usize = 256;

#[derive(Debug)]
pub struct CopiedBatches {
    /// The offsets of each run fit into one segment. No run is empty.
    pub(crate) runs: Vec<Vec<(BatchHeader, Bytes)>>,
}

impl CopiedBatches {
    pub fn check(append: &CopyAppend) -> Result<Self, LogError> {
        let mut runs = Vec::<Vec<(BatchHeader, Bytes)>>::new();
        let mut end = append.expected_end;
        for batch in Batches::of_bytes(&append.batches) {
            let (header, bytes) = batch.map_err(|error| LogError::InvalidRecord {
                reason: format!("The copied batches are malformed: {error}"),
            })?;
            let saying = |fault| format!("The copied batch at offset {} {fault}.", header.base_offset);
            let invalid = |fault| LogError::InvalidRecord {
                reason: saying(fault),
            };
            if !crc_is_valid(&bytes) {
                return Err(LogError::CorruptRecord {
                    reason: saying("has a wrong checksum"),
                });
            }
            check_batch(&header, &bytes).map_err(invalid)?;
            let is_full = runs.len() == RUNS_MAX;
            match runs.last_mut() {
                None if header.base_offset != end => {
                    return Err(invalid("does not begin at the expected end"));
                }
                Some(_) if header.base_offset < end => return Err(invalid("overlaps the one before it")),
                Some(run) if fits_in_segment(run[0].0.base_offset, header.last_offset()) => {
                    run.push((header, bytes));
                }
                _ if is_full => return Err(invalid("follows too many wide gaps for one append")),
                _ => runs.push(vec![(header, bytes)]),
            }
            end = header.next_offset();
        }
        Ok(Self { runs })
    }

    pub fn headers(&self) -> impl Iterator<Item = &BatchHeader> {
        self.runs.iter().flatten().map(|(header, _)| header)
    }
}

fn check_batch(header: &BatchHeader, bytes: &Bytes) -> Result<(), &'static str> {
    let is_marker = || {
        header.records_count == 1
            && header.has_producer_id()
            && matches!(end_transaction_marker_of(bytes), Ok(Some(_)))
    };
    if header.magic < 2 {
        Err("has an old message format")
    } else if !(0..OFFSET_MAX).contains(&header.base_offset) || header.last_offset_delta < 0 {
        Err("has impossible offsets")
    } else if !(0..=i64::from(header.last_offset_delta) + 1).contains(&header.records_count.into()) {
        Err("has an impossible number of records")
    } else if header.compression().is_err() || (header.is_control() && header.is_compressed()) {
        Err("has a wrong codec")
    } else if (0..PRODUCER_ID_SHIFT).contains(&header.producer_id) {
        Err("has a producer id that this cluster may give out")
    } else if header.is_control() && header.records_count > 0 && !is_marker() {
        Err("has a control record other than COMMIT and ABORT")
    } else {
        Ok(())
    }
}
