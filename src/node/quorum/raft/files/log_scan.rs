//! Reads the segment files of the metadata log, and finds out how far they are sound. It changes nothing.
//!
//! No CRC covers a batch's offset or epoch. But this log has no gaps, and its epoch rises with each
//! LeaderChange record and nowhere else. So the batches of an epoch vouch for each other.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use super::control::ControlRecord;
use super::records;
use crate::RaftError;
use crate::error::is_damage;
use kavka_io::disk::{Disk, DiskFile, OpenMode};
use kavka_log::{BatchScanner, HEADER_READ_BYTES, ScanError};
use kavka_record::{BatchHeader, crc_is_valid};

pub(super) const READ_BYTES: usize = 64 * 1024;

pub(super) struct SegmentFile {
    pub base_offset: i64,
    pub path: PathBuf,
}

/// Where a batch begins. `segment` is an index into the list of segments.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct LogPlace {
    pub segment: usize,
    pub position: u64,
    pub offset: i64,
}

/// The batches of one epoch.
#[derive(Debug, Clone, Copy)]
pub(super) struct EpochRun {
    pub epoch: i32,
    pub start: LogPlace,
    /// True if it has only one batch, for whose epoch no other vouches.
    pub is_lone: bool,
    /// False if the epoch has begun before the scan.
    pub has_leader_change: bool,
}

#[derive(Debug, Default)]
pub(super) struct LogScan {
    /// Where the sound batches end.
    pub end: LogPlace,
    /// What is wrong there, unless the files end there too.
    pub flaw: Option<String>,
    pub runs: Vec<EpochRun>,
    pub control_records: Vec<(i64, ControlRecord)>,
}

impl LogScan {
    pub fn run(disk: &dyn Disk, segments: &[SegmentFile], start: LogPlace) -> Result<Self, RaftError> {
        let mut scan = Self {
            end: start,
            ..Self::default()
        };
        for (index, segment) in segments.iter().enumerate().skip(start.segment) {
            if index > start.segment {
                (scan.end.segment, scan.end.position) = (index, 0);
                if segment.base_offset != scan.end.offset {
                    scan.flaw = Some(format!(
                        "the segment before it ends at offset {}",
                        scan.end.offset
                    ));
                    break;
                }
            }
            match scan.read_segment(disk, segment) {
                Ok(()) => {}
                Err(ScanError::Io(error)) if !is_damage(&error) => {
                    return Err(RaftError::io("reading", &segment.path, error));
                }
                Err(error) => scan.flaw = Some(format!("at offset {}: {error}", scan.end.offset)),
            }
            if scan.flaw.is_some() {
                break;
            }
        }
        Ok(scan)
    }

    fn read_segment(&mut self, disk: &dyn Disk, segment: &SegmentFile) -> Result<(), ScanError> {
        let file = disk.open(&segment.path, OpenMode::Read)?;
        // The recovery reads from the device too, and must find no damage that the cache has hidden here.
        file.drop_cache_from(0)?;
        let mut scanner = BatchScanner::new(Arc::clone(&file), self.end.position..file.len()?, READ_BYTES);
        while self.flaw.is_none()
            && let Some((placed, batch)) = scanner.next_batch()?
        {
            if let Err(reason) = self.add(placed.header, &batch) {
                self.flaw = Some(reason);
            }
        }
        Ok(())
    }

    fn add(&mut self, header: BatchHeader, batch: &Bytes) -> Result<(), String> {
        let (offset, epoch) = (self.end.offset, header.partition_leader_epoch);
        if !crc_is_valid(batch) {
            return Err(format!("the batch at offset {offset} fails its CRC"));
        }
        if header.base_offset != offset || header.next_offset() <= offset {
            return Err(format!(
                "the batch at offset {offset} claims offset {}",
                header.base_offset
            ));
        }
        let control = records::control_records(batch)?;
        let begins_epoch = matches!(control.first(), Some((_, ControlRecord::LeaderChange { .. })));
        // Snapshots and other logs have sound batches from offset 0 on too.
        if offset == 0 && !begins_epoch {
            return Err("it begins with the batch of another file".to_owned());
        }
        match self.runs.last_mut() {
            Some(run) if !begins_epoch && epoch == run.epoch => run.is_lone = false,
            Some(run) if !begins_epoch || epoch <= run.epoch => {
                let EpochRun { start, is_lone, .. } = *run;
                let reason = format!("the epoch {epoch} at offset {offset} cannot follow {}", run.epoch);
                if is_lone {
                    self.end_before(start);
                }
                return Err(reason);
            }
            _ => self.runs.push(EpochRun {
                epoch,
                start: self.end,
                is_lone: true,
                has_leader_change: begins_epoch,
            }),
        }
        self.control_records.extend(control);
        self.end.position += batch.len() as u64;
        self.end.offset = header.next_offset();
        Ok(())
    }

    pub fn end_before(&mut self, place: LogPlace) {
        self.end = place;
        self.runs.retain(|run| run.start.offset < place.offset);
        self.control_records.retain(|(offset, _)| *offset < place.offset);
    }
}

/// Finds a sound batch that begins within `offsets`, behind the damage at `flaw`. A batch right there does
/// not count, because its damage may be that it claims such an offset. Only one segment is searched.
pub(super) fn find_batch(
    disk: &dyn Disk,
    segments: &[SegmentFile],
    offsets: Range<i64>,
    flaw: LogPlace,
) -> io::Result<Option<LogPlace>> {
    let Some(segment) = segments.iter().rposition(|it| it.base_offset <= offsets.start) else {
        return Ok(None);
    };
    let file = disk.open(&segments[segment].path, OpenMode::Read)?;
    let length = file.len()?;
    let is_wanted =
        |position| (segment, position) != (flaw.segment, flaw.position) && is_batch(&file, position, length);
    let mut block = [0; HEADER_READ_BYTES + size_of::<i64>() - 1];
    for block_start in (0..length).step_by(HEADER_READ_BYTES) {
        let read = file.read_at(&mut block, block_start).unwrap_or(0);
        let numbers = (0..read).map_while(|start| block[start..read].first_chunk().copied());
        let places = (block_start..).zip(numbers.map(i64::from_be_bytes));
        let mut matches = places.filter(|(_, offset)| offsets.contains(offset));
        if let Some((position, offset)) = matches.find(|(position, _)| is_wanted(*position)) {
            return Ok(Some(LogPlace {
                segment,
                position,
                offset,
            }));
        }
    }
    Ok(None)
}

fn is_batch(file: &Arc<dyn DiskFile>, position: u64, length: u64) -> bool {
    let mut scanner = BatchScanner::new(Arc::clone(file), position..length, HEADER_READ_BYTES);
    matches!(scanner.next_batch(), Ok(Some((_, batch))) if crc_is_valid(&batch))
}
