//! The inventory, by which a start knows what a partition's folder must hold.
//!
//! Kafka's formats have no checksum for a transaction index or the leader epochs, and nothing says which
//! segments exist. This file says so for the flushed part of the log. `unified_log/inventory.rs` keeps it
//! true, and `recovery/` compares the folder with it.
//!
//! It is never synced, because an older inventory is still true, and a torn one fails its checksum. A start
//! without one believes the other files. Apache Kafka changes a log without knowing of it. So it is named
//! like the gap mark (`gap_mark.rs`), and Kafka removes it when it starts.

use std::ops::Range;

use uuid::Uuid;

use super::partition_files::{CLEANED_SUFFIX, FileKind, PartitionFiles, file_name};
use crate::LogError;
use crate::checkpoint::{add_checksum, strip_checksum};
use crate::leader_epoch_cache::EpochEntry;
use kavka_concepts::TopicPartition;
use kavka_io::disk::OpenMode;

/// The offset and the kind in the file's name, `09223372036854775807.txnindex.cleaned`. It is no index.
pub(crate) const INVENTORY: (i64, FileKind) = (i64::MAX, FileKind::TransactionIndex);
const FIRST_LINE: &str = "kavka inventory, version 1";

pub(crate) fn inventory_name() -> String {
    let (offset, kind) = INVENTORY;
    file_name(offset, kind) + CLEANED_SUFFIX
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListedSegment {
    pub offsets: Range<i64>,
    pub size: u64,
    pub time_index_entries: usize,
    /// It is `None` if the transaction index was known to be damaged.
    pub txn_checksum: Option<u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Inventory {
    pub topic_id: Option<Uuid>,
    pub log_start_offset: i64,
    pub recovery_point: i64,
    /// The epochs that begin below the recovery point.
    pub epochs: Vec<EpochEntry>,
    /// The segments below the recovery point that are not empty, in order. The last may have grown since.
    pub segments: Vec<ListedSegment>,
}

impl Inventory {
    pub fn format(&self) -> String {
        let (start, end) = (self.log_start_offset, self.recovery_point);
        let mut lines = vec![format!("{FIRST_LINE}\noffsets {start} {end}\n")];
        lines.extend(self.topic_id.map(|id| format!("topic {id}\n")));
        for EpochEntry { epoch, start_offset } in &self.epochs {
            lines.push(format!("epoch {epoch} {start_offset}\n"));
        }
        for segment in &self.segments {
            let Range { start, end } = segment.offsets;
            let (size, times) = (segment.size, segment.time_index_entries);
            let checksum = segment.txn_checksum.map_or(-1, i64::from);
            lines.push(format!("segment {start} {end} {size} {times} {checksum}\n"));
        }
        lines.concat()
    }

    fn parse(text: &str) -> Option<Self> {
        let mut inventory = Self::default();
        for line in text.strip_prefix(FIRST_LINE)?.strip_prefix('\n')?.lines() {
            match *Vec::from_iter(line.split(' ')) {
                ["offsets", start, end] => {
                    inventory.log_start_offset = start.parse().ok()?;
                    inventory.recovery_point = end.parse().ok()?;
                }
                ["topic", id] => inventory.topic_id = Some(id.parse().ok()?),
                ["epoch", epoch, start_offset] => inventory.epochs.push(EpochEntry {
                    epoch: epoch.parse().ok()?,
                    start_offset: start_offset.parse().ok()?,
                }),
                ["segment", start, end, size, times, checksum] => inventory.segments.push(ListedSegment {
                    offsets: start.parse().ok()?..end.parse().ok()?,
                    size: size.parse().ok()?,
                    time_index_entries: times.parse().ok()?,
                    txn_checksum: checksum.parse().ok(),
                }),
                _ => return None,
            }
        }
        Some(inventory)
    }

    pub fn segment_at(&self, base_offset: i64) -> Option<&ListedSegment> {
        let found = self
            .segments
            .binary_search_by_key(&base_offset, |segment| segment.offsets.start);
        self.segments.get(found.ok()?)
    }
}

impl PartitionFiles {
    /// An inventory that is damaged, or of another version or partition, is removed.
    pub(crate) fn read_inventory(&self, partition: &TopicPartition) -> Result<Option<Inventory>, LogError> {
        let Some(text) = self.log_dir.read_text(&self.path(&inventory_name()))? else {
            return Ok(None);
        };
        let inventory = strip_checksum(partition, &text).and_then(Inventory::parse);
        if inventory.is_none() {
            self.remove_inventory()?;
        }
        Ok(inventory)
    }

    /// `text` is what [`Inventory::format`] has returned. The file is overwritten in place, because ext4
    /// writes out a file that a rename puts over another, which would slow a shutdown with many logs.
    pub(crate) fn write_inventory(&self, partition: &TopicPartition, text: &str) -> Result<(), LogError> {
        let (path, text) = (self.path(&inventory_name()), add_checksum(partition, text));
        let written = self.disk().open(&path, OpenMode::Create).and_then(|file| {
            file.write_all_at(text.as_bytes(), 0)?;
            file.set_len(text.len() as u64)
        });
        written.map_err(|error| self.log_dir.write_failed(&path, "writing", error))
    }

    /// The removal is durable when this returns.
    pub(crate) fn remove_inventory(&self) -> Result<(), LogError> {
        self.remove(&self.path(&inventory_name()))?;
        self.sync_folder()
    }
}
