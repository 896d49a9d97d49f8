//! The gap mark, by which a start tells a hole that a power loss has left from a gap that compaction made.
//!
//! The mark is a file in the partition's folder that holds one offset. Each segment that begins above this
//! offset was written right behind the one before it, so a gap there is a hole. The segments that end at or
//! below it are durable, so a gap there is no loss.
//!
//! ```text
//!  [ 0 .. 7 ]  gap  [ 10 .. 19 ][ 20 .. 24 ]  hole  [ 30 .. 33 ]
//!                   ^ the mark
//! ```
//!
//! Apache Kafka makes gaps without raising the mark, so the mark must not survive a run of Kafka. Its name
//! therefore ends in `.cleaned`, like the remains of an interrupted cleaning, which Kafka removes when it
//! starts. Kafka also removes each `.swap` file at or above the offset in such a name. To spare those files,
//! the name has the highest possible offset, whatever offset the file holds.

use super::partition_files::{CLEANED_SUFFIX, FileKind, PartitionFiles, file_name, offset_after};
use crate::LogError;

/// The offset and the kind in the file's name, `09223372036854775807.snapshot.cleaned`. It is no snapshot.
pub(crate) const GAP_MARK: (i64, FileKind) = (i64::MAX, FileKind::ProducerSnapshot);
const TEXT_BEFORE_OFFSET: &str = "kavka has left no gap between segments above offset ";

pub(crate) fn gap_mark_name() -> String {
    let (offset, kind) = GAP_MARK;
    file_name(offset, kind) + CLEANED_SUFFIX
}

impl PartitionFiles {
    /// A damaged mark counts as none.
    pub(crate) fn read_gap_mark(&self) -> Result<Option<i64>, LogError> {
        let text = self.log_dir.read_text(&self.path(&gap_mark_name()))?;
        Ok(text.and_then(|text| offset_after(TEXT_BEFORE_OFFSET, &text)))
    }

    /// The mark is durable when this returns.
    pub(crate) fn write_gap_mark(&self, offset: i64) -> Result<(), LogError> {
        let text = format!("{TEXT_BEFORE_OFFSET}{offset}\n");
        self.log_dir.write_text(&self.path(&gap_mark_name()), &text)
    }

    pub(crate) fn remove_gap_mark(&self) -> Result<(), LogError> {
        self.remove(&self.path(&gap_mark_name()))?;
        self.sync_folder()
    }
}
