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

/// The offset has a plus sign and as many leading zeros as its digits add up to, so that a changed digit
/// shows. Version 1 of the file has no room for another kind of checksum, and its readers skip these.
fn text_of(offset: i64) -> String {
    let sum_of_digits = offset
        .to_string()
        .chars()
        .filter_map(|it| it.to_digit(10))
        .sum::<u32>();
    format!(
        "{TEXT_BEFORE_OFFSET}+{}{offset}\n",
        "0".repeat(sum_of_digits as usize)
    )
}

/// Earlier releases wrote only the offset.
fn offset_in(text: &str) -> Option<i64> {
    let offset = offset_after(TEXT_BEFORE_OFFSET, text)?;
    (text == text_of(offset) || text == format!("{TEXT_BEFORE_OFFSET}{offset}\n")).then_some(offset)
}

impl PartitionFiles {
    /// A damaged mark counts as none.
    pub(crate) fn read_gap_mark(&self) -> Result<Option<i64>, LogError> {
        let text = self.log_dir.read_text(&self.path(&gap_mark_name()))?;
        Ok(text.and_then(|text| offset_in(&text)))
    }

    /// The mark is durable when this returns.
    pub(crate) fn write_gap_mark(&self, offset: i64) -> Result<(), LogError> {
        self.log_dir
            .write_text(&self.path(&gap_mark_name()), &text_of(offset))
    }

    pub(crate) fn remove_gap_mark(&self) -> Result<(), LogError> {
        self.remove(&self.path(&gap_mark_name()))?;
        self.sync_folder()
    }
}

#[cfg(test)]
mod gap_mark_test {
    use super::*;

    #[test]
    fn no_flipped_bit_is_believed_and_the_release_before_reads_the_offset() {
        for offset in [0, 1, 10, 909, 123_456, i64::MAX] {
            let text = text_of(offset);
            assert_eq!(offset_in(&text), Some(offset));
            assert_eq!(offset_after(TEXT_BEFORE_OFFSET, &text), Some(offset));
            for bit in 0..8 * text.len() {
                let mut bytes = text.clone().into_bytes();
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(offset_in(&String::from_utf8_lossy(&bytes)), None);
            }
        }
        assert_eq!(offset_in(&format!("{TEXT_BEFORE_OFFSET}17\n")), Some(17));
    }
}
