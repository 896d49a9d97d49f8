//! Keeps the records that a truncation removes, because they may be the last copy of acknowledged ones.
//!
//! They go to a new `-stray` folder beside the log, which Apache Kafka tolerates and nothing ever deletes. It
//! holds `partition.metadata` and plain segment files. Whole segments are moved, so only the rest of the
//! segment that is cut needs space. Each record is durable there before it leaves the log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use uuid::Uuid;

use crate::checkpoint::{PARTITION_METADATA, format_partition_metadata};
use crate::dirs::partition_files::{FileKind, file_name};
use crate::segment::{LogSegment, floor_segment};
use crate::{Folder, LogError, UnifiedLog};
use kavka_io::disk::OpenMode;

const COPY_BYTES: u64 = 1024 * 1024;

impl UnifiedLog {
    /// Like `truncate_to`, and returns the folder with the removed records. Nobody may append meanwhile. On a
    /// full disk the log stays as it is.
    pub fn truncate_and_set_aside(&self, offset: i64) -> Result<PathBuf, LogError> {
        // A concurrent flush would miss the file of a segment that has moved, and blame the disk.
        let _locks = (self.flushing.lock(), self.removal.lock());
        self.log_dir().check_space(&*self.files.context.clock)?;
        let segments = self.segments();
        let tail = self.tail_from(&segments, offset)?;
        let context = &self.files.context;
        let unique = Uuid::from_u64_pair(context.random(), context.random());
        let folder = self
            .parent_dir()
            .join(Folder::stray_name(&self.topic_partition, unique));
        if let Err(error) = self.create_stray_folder(&folder, tail) {
            // The log still has everything that was copied.
            let _ = self.files.disk().remove_dir_all(&folder);
            return Err(self
                .log_dir()
                .write_failed(&folder, "setting records aside in", error));
        }
        // Given a folder, the truncation calls `move_aside` for each segment that it removes as a whole.
        self.truncate(offset, Some(&folder))?;
        Ok(folder)
    }

    /// The segment that a truncation to `offset` cuts, and the position of the cut. Returns `None` if no
    /// bytes are cut off, or if the segment's file is lost.
    fn tail_from<'a>(
        &self,
        segments: &'a [Arc<LogSegment>],
        offset: i64,
    ) -> Result<Option<(&'a LogSegment, u64)>, LogError> {
        let Some(index) = floor_segment(segments, offset) else {
            return Ok(None);
        };
        let segment = &*segments[index];
        if self.unless_lost(segment, segment.file())?.is_none() {
            return Ok(None);
        }
        let cut = segment.find_cut(offset);
        let (_, position) = cut.map_err(|error| self.read_error(segment, error))?;
        Ok((position < segment.size()).then_some((segment, position)))
    }

    /// `tail` is a segment and the position from which it is copied.
    fn create_stray_folder(&self, folder: &Path, tail: Option<(&LogSegment, u64)>) -> io::Result<()> {
        let disk = self.files.disk();
        disk.create_dir_all(folder)?;
        if let Some(topic_id) = self.topic_id() {
            let text = format_partition_metadata(topic_id);
            disk.write_atomically(&folder.join(PARTITION_METADATA), text.as_bytes())?;
        }
        if let Some((segment, start)) = tail {
            let copy = disk.open(&path_in(folder, segment), OpenMode::CreateTruncate)?;
            let (file, end) = (segment.file()?, segment.size());
            let mut buffer = vec![0; COPY_BYTES.min(end - start) as usize];
            for position in (start..end).step_by(COPY_BYTES as usize) {
                let piece = &mut buffer[..COPY_BYTES.min(end - position) as usize];
                let length = file.read_at(piece, position)?;
                copy.write_all_at(&piece[..length], position - start)?;
            }
            copy.sync_data()?;
        }
        disk.sync_dir(folder)?;
        disk.sync_dir(&self.parent_dir())
    }

    /// Moves the file with the segment's records. Its indexes stay behind, to be deleted.
    pub(super) fn move_aside(&self, segment: &Arc<LogSegment>, folder: &Path) -> Result<(), LogError> {
        if segment.size() == 0 || self.unless_lost(segment, segment.file())?.is_none() {
            return Ok(());
        }
        let failed = self.files.failed("setting aside", segment);
        segment.flush_log().map_err(&failed)?;
        self.files.rename(&segment.path(), &path_in(folder, segment))?;
        self.files.disk().sync_dir(folder).map_err(&failed)
    }
}

fn path_in(folder: &Path, segment: &LogSegment) -> PathBuf {
    folder.join(file_name(segment.base_offset(), FileKind::Log))
}
