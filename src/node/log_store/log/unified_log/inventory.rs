//! Keeps the inventory true (`dirs/inventory.rs`) while the log grows, shrinks and is cleaned.
//!
//! Appends leave it true, because it describes only flushed records. Whatever removes or replaces those
//! discards it first. The directory's background thread then writes a new one, and so does a close.

use parking_lot::MutexGuard;

use super::WriterState;
use crate::dirs::inventory::{Inventory, ListedSegment};
use crate::error::unless_disk_full;
use crate::{LogError, UnifiedLog};
use kavka_protocol::internal_topics::CLUSTER_METADATA_TOPIC;

impl UnifiedLog {
    /// The metadata log needs no inventory, because each start checks all of it.
    fn needs_inventory(&self) -> bool {
        self.log_end_offset() > 0 && &*self.topic_partition.topic != CLUSTER_METADATA_TOPIC
    }

    pub(crate) fn update_inventory_soon(&self) {
        if self.needs_inventory() {
            self.log_dir().deferred.maintain_soon(&self.weak);
        }
    }

    /// Must come before flushed segments or their epochs change, and before the log start offset goes down.
    pub(super) fn discard_inventory(&self) -> Result<(), LogError> {
        let mut stored = self.inventory.lock();
        if stored.take().is_some() {
            self.files.remove_inventory()?;
        }
        self.update_inventory_soon();
        Ok(())
    }

    pub(crate) fn update_inventory(&self) -> Result<(), LogError> {
        if !self.needs_inventory() || self.log_dir().is_full() {
            return Ok(());
        }
        // Flushes should not wait for retention or the cleaner, so this waits for those first.
        drop(self.removal.lock());
        // These locks keep the folder's name and its segments as they are.
        let _locks = (self.flushing.lock(), self.removal.lock());
        self.write_inventory(self.lock_open()?)
    }

    /// The caller holds `removal`. Appends go on during the write. A full disk is no error.
    pub(super) fn write_inventory(&self, writer: MutexGuard<'_, WriterState>) -> Result<(), LogError> {
        if !self.needs_inventory() {
            return Ok(());
        }
        let (mut stored, mut inventory) = (self.inventory.lock(), self.take_inventory());
        let segments = self.segments();
        drop(writer);
        // This may ask the disk. An active segment's count can be too high by now, but then it has grown too.
        let filled = segments.iter().filter(|segment| segment.size() > 0);
        for (listed, segment) in inventory.segments.iter_mut().zip(filled) {
            listed.time_index_entries = segment.time_index.file().count_without_reading();
        }
        let text = inventory.format();
        let checksum = Some(crc32c::crc32c(text.as_bytes()));
        if *stored != checksum && unless_disk_full(self.files.write_inventory(&self.topic_partition, &text))?
        {
            *stored = checksum;
        }
        Ok(())
    }

    /// The caller holds `writer`.
    fn take_inventory(&self) -> Inventory {
        let (segments, recovery_point) = (self.segments(), self.recovery_point());
        let next_bases = segments.iter().skip(1).map(|next| next.base_offset());
        let listed = segments
            .iter()
            .zip(next_bases.chain([self.log_end_offset()]))
            .filter(|(segment, end)| segment.size() > 0 && *end <= recovery_point)
            .map(|(segment, end)| ListedSegment {
                offsets: segment.base_offset()..end,
                size: segment.size(),
                time_index_entries: 0,
                txn_checksum: segment.txn_index.checksum(),
            });
        let mut epochs = self.epoch_entries();
        epochs.retain(|entry| entry.start_offset < recovery_point);
        Inventory {
            topic_id: self.topic_id(),
            log_start_offset: self.log_start_offset(),
            recovery_point,
            epochs,
            segments: listed.collect(),
        }
    }
}
