//! The start note, by which a killed broker remembers a log start offset that no checkpoint has yet.
//!
//! The note is a file in the partition's folder. It is never synced, because purges are frequent. So it holds
//! the id of the machine's boot, and counts only after a crash that the page cache has survived. Every other
//! start removes it and goes by the checkpoint.
//!
//! Apache Kafka can lower a log's start without knowing of the note. So it is named like the gap mark
//! (`gap_mark.rs`), and Kafka removes it when it starts.

use super::partition_files::{CLEANED_SUFFIX, FileKind, PartitionFiles, file_name, offset_after};
use crate::LogError;
use crate::checkpoint::{add_checksum, strip_checksum};
use kavka_concepts::TopicPartition;

/// The offset and the kind in the file's name, `09223372036854775807.timeindex.cleaned`. It is no index.
pub(crate) const START_NOTE: (i64, FileKind) = (i64::MAX, FileKind::TimeIndex);

pub(crate) fn start_note_name() -> String {
    let (offset, kind) = START_NOTE;
    file_name(offset, kind) + CLEANED_SUFFIX
}

impl PartitionFiles {
    /// A note that is damaged, or of another boot, counts as none. That of 0.3.0 has no line with a checksum.
    pub(crate) fn read_start_note(&self, partition: &TopicPartition) -> Result<Option<i64>, LogError> {
        let Some(before) = self.text_before_noted_start() else {
            return Ok(None);
        };
        let text = self.log_dir.read_text(&self.path(&start_note_name()))?;
        Ok(text.and_then(|text| offset_after(&before, strip_checksum(partition, &text).unwrap_or(&text))))
    }

    pub(crate) fn write_start_note(&self, partition: &TopicPartition, offset: i64) -> Result<(), LogError> {
        let Some(before) = self.text_before_noted_start() else {
            return Ok(());
        };
        let text = add_checksum(partition, &format!("{before}{offset}\n"));
        self.replace(&self.path(&start_note_name()), text.as_bytes())
    }

    pub(crate) fn remove_start_note(&self) -> Result<(), LogError> {
        self.remove(&self.path(&start_note_name()))
    }

    fn text_before_noted_start(&self) -> Option<String> {
        let boot_id = self.context.boot_id.as_deref()?.trim();
        Some(format!(
            "during the boot {boot_id}, kavka has raised the log start offset to "
        ))
    }
}
