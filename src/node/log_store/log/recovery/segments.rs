//! Opens a folder's segments, and compares them with the inventory (`dirs/inventory.rs`).
//!
//! | a listed segment | the start |
//! | --- | --- |
//! | is missing or shorter, and others follow | keeps its listed size, and reports what it lacks as damaged |
//! | is missing or shorter at the log's end | ends the log earlier, unless it is the only copy |
//! | has its size, but another transaction index or a shorter time index | has the indexes rebuilt |
//! | is longer | believes its files, because it has grown since |

use std::io;
use std::sync::Arc;

use super::listing::{SegmentFiles, list_segment_files};
use super::{LogLoader, NO_END_OFFSET};
use crate::LogError;
use crate::dirs::partition_files::FileKind;
use crate::error::unless_disk_full;
use crate::segment::LogSegment;
use crate::segment::damage::{DamagedRange, Scanned};
use kavka_io::disk::is_inaccessible;
use kavka_telemetry::warn;

impl LogLoader {
    /// Fills `segments` and `snapshots`, and marks the indexes that need a rebuild as unusable.
    pub(super) fn open_segments(&mut self, had_clean_shutdown: bool) -> Result<(), LogError> {
        let noted_start = match had_clean_shutdown {
            true => None,
            false => self.files.read_start_note(&self.topic_partition)?,
        };
        self.checkpointed.log_start_offset = self.checkpointed.log_start_offset.max(noted_start.unwrap_or(0));
        let mut found = list_segment_files(&self.files, noted_start.is_some())?;
        self.close_shortened_only_copy(&mut found)?;
        self.add_missing_segments(&mut found);
        // The walk goes backwards, so that each segment's end is known: it is the base offset of the next
        // one. The end of the last segment is known only if a clean shutdown has left a recovery point.
        let recovery_point = self.checkpointed.recovery_point;
        let mut end_offset = match had_clean_shutdown && recovery_point > 0 {
            true => recovery_point,
            false => NO_END_OFFSET,
        };
        for &(base_offset, kind) in found.iter().rev() {
            let path = self.files.path_of(base_offset, kind);
            if kind == FileKind::ProducerSnapshot {
                self.snapshots.insert(base_offset);
            } else if !found.contains(&(base_offset, FileKind::Log)) {
                warn!("removing {}, which has no log file", path.display());
                self.files.remove(&path)?;
            } else if kind == FileKind::Log {
                let opened = self.open_segment(&found, base_offset, end_offset);
                let segment = opened.map_err(|error| self.files.log_dir.fail(&path, "opening", error))?;
                self.segments.push(segment);
                end_offset = base_offset;
            }
        }
        self.segments.reverse();
        Ok(())
    }

    /// Starts a new segment behind an only copy that has lost its last flushed records. No replica can bring
    /// them back, and consumers would skip new records that took their offsets.
    fn close_shortened_only_copy(&self, found: &mut SegmentFiles) -> Result<(), LogError> {
        let checkpointed = self.checkpointed;
        let last = self
            .inventory
            .as_ref()
            .and_then(|inventory| inventory.segments.last());
        let Some(last) = last.filter(|_| checkpointed.is_only_copy) else {
            return Ok(());
        };
        let (base_offset, end_offset) = (last.offsets.start, last.offsets.end);
        let is_followed = found
            .iter()
            .any(|&(base, kind)| kind == FileKind::Log && base > base_offset);
        let is_short = || match self
            .files
            .disk()
            .file_len(&self.files.path_of(base_offset, FileKind::Log))
        {
            Ok(length) => length < last.size,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        if is_followed || end_offset <= checkpointed.log_start_offset || !is_short() {
            return Ok(());
        }
        let end_offset = end_offset
            .max(checkpointed.recovery_point)
            .max(checkpointed.high_watermark);
        if unless_disk_full(self.files.create_segment(end_offset, &self.config).map(drop))? {
            self.files.sync_folder()?;
            found.extend(
                [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex].map(|kind| (end_offset, kind)),
            );
        }
        Ok(())
    }

    /// Adds the listed segments between the log start and the last segment, whether their files exist or not.
    fn add_missing_segments(&self, found: &mut SegmentFiles) {
        let Some(&(last_base, _)) = found.iter().rfind(|(_, kind)| *kind == FileKind::Log) else {
            return;
        };
        for listed in self.inventory.iter().flat_map(|inventory| &inventory.segments) {
            if listed.offsets.end > self.checkpointed.log_start_offset && listed.offsets.start < last_base {
                found.insert((listed.offsets.start, FileKind::Log));
            }
        }
    }

    /// The later segments are in `segments` already.
    fn open_segment(
        &mut self,
        found: &SegmentFiles,
        base_offset: i64,
        end_offset: i64,
    ) -> io::Result<Arc<LogSegment>> {
        let has = |kind| found.contains(&(base_offset, kind));
        let listed = self.inventory.as_ref().and_then(|it| it.segment_at(base_offset));
        let is_last = self.segments.is_empty();
        let size_min = listed.filter(|_| !is_last).map_or(0, |listed| listed.size);
        let has_txn_index = has(FileKind::TransactionIndex);
        let (segment, is_short) =
            LogSegment::open(&self.files, base_offset, &self.config, has_txn_index, size_min)?;
        segment.txn_index.load(end_offset)?;
        if let Some(listed) = listed.filter(|listed| listed.size == segment.size()) {
            segment.txn_index.expect_checksum(listed.txn_checksum);
            segment
                .time_index
                .file()
                .expect_entries(listed.time_index_entries);
            if is_last {
                self.listed_end = Some(listed.offsets.end);
            }
        }
        let are_indexes_usable = has(FileKind::OffsetIndex)
            && has(FileKind::TimeIndex)
            && !segment.txn_index.was_found_damaged()
            && !segment.has_stale_indexes()?;
        if !are_indexes_usable {
            segment.mark_indexes_unusable();
        }
        if is_short {
            report_missing_bytes(&segment, end_offset)?;
            // A recovery could not open the file, and must begin behind it.
            self.checkpointed.recovery_point = self.checkpointed.recovery_point.max(end_offset);
        }
        Ok(segment)
    }
}

fn report_missing_bytes(segment: &LogSegment, end_offset: i64) -> io::Result<()> {
    let mut scanner = match segment.check_from(0, end_offset) {
        Err(error) if is_inaccessible(&error) => {
            warn!("cannot open {}: {error}", segment.path().display());
            let (bytes, offsets) = (0..segment.size(), segment.base_offset()..end_offset);
            segment.report_damage(DamagedRange { bytes, offsets });
            return Ok(());
        }
        scanner => scanner?,
    };
    while let Some(scanned) = scanner.scan()? {
        if let Scanned::Damaged(range) = scanned {
            segment.report_damage(range);
        }
    }
    Ok(())
}
