//! Collects committed batches into deltas, one delta for each commit.
//!
//! Pure. A metadata transaction (KIP-868) is published whole when it ends, or not at all. The records before
//! it are published when it begins, so that an abort has an image to return to.

use std::sync::Arc;

use super::delta::MetadataDelta;
use super::image::{MetadataImage, MetadataProvenance, ReplayError};
use kavka_protocol::records::metadata::MetadataRecord;
use kavka_raft::CommittedBatch;

#[derive(Debug)]
pub(crate) struct Publication {
    pub delta: MetadataDelta,
    pub image: Arc<MetadataImage>,
    pub size_in_bytes: usize,
}

/// A record that could not be applied.
#[derive(Debug)]
pub(crate) struct LoadFault {
    pub offset: i64,
    pub error: ReplayError,
}

#[derive(Debug)]
pub(crate) struct BatchLoader {
    image: Arc<MetadataImage>,
    delta: MetadataDelta,
    is_in_transaction: bool,
    has_seen_record: bool,
    /// The position of the last record that was loaded.
    last: MetadataProvenance,
    size_in_bytes: usize,
    /// The number of batches since the last publication.
    batches: usize,
}

impl BatchLoader {
    pub fn new(image: Arc<MetadataImage>) -> Self {
        Self {
            delta: MetadataDelta::new(image.clone()),
            is_in_transaction: false,
            has_seen_record: !image.is_empty(),
            last: image.provenance,
            image,
            size_in_bytes: 0,
            batches: 0,
        }
    }

    /// The image of the last `Publication`, even if the caller has not passed that on yet. Before the first
    /// one, this is the image that the loader began with.
    pub fn image(&self) -> &Arc<MetadataImage> {
        &self.image
    }

    /// True once the log has had real content, not only control records.
    pub fn has_seen_record(&self) -> bool {
        self.has_seen_record
    }

    /// Adds one batch to the delta, which `flush` publishes later. If a transaction begins in the batch, the
    /// records before it are published at once, into `ready`. A record that cannot be applied is noted in
    /// `faults`, and the loading goes on.
    pub fn load_batch(
        &mut self,
        batch: &CommittedBatch,
        ready: &mut Vec<Publication>,
        faults: &mut Vec<LoadFault>,
    ) {
        self.last.last_contained_log_time_ms = batch.append_timestamp;
        self.last.last_contained_epoch = batch.epoch;
        for (offset, record) in (batch.base_offset..).zip(&batch.records) {
            let begins = !self.is_in_transaction && matches!(record, MetadataRecord::BeginTransaction(_));
            // Records before the transaction may wait in this batch or in earlier ones.
            let has_unpublished = offset > batch.base_offset || self.batches > 0;
            if begins && has_unpublished {
                // The image then ends in the middle of this batch, unless the transaction is its first
                // record.
                self.last.is_offset_batch_aligned = offset == batch.base_offset;
                ready.push(self.publish());
            }
            if let Err(error) = self.replay(record) {
                faults.push(LoadFault { offset, error });
            }
            self.last.last_contained_offset = offset;
        }
        self.last.last_contained_offset = batch.last_offset;
        self.size_in_bytes += batch.size_in_bytes;
        self.batches += 1;
    }

    /// Returns what has been collected, unless a transaction is open.
    pub fn flush(&mut self) -> Option<Publication> {
        self.last.is_offset_batch_aligned = true;
        if self.is_in_transaction {
            return None;
        }
        Some(self.publish())
    }

    /// Continues from a snapshot's image.
    pub fn reset(&mut self, image: Arc<MetadataImage>) {
        *self = Self::new(image);
    }

    fn publish(&mut self) -> Publication {
        let image = Arc::new(self.delta.apply(self.last));
        let delta = std::mem::replace(&mut self.delta, MetadataDelta::new(image.clone()));
        self.image = image.clone();
        self.has_seen_record = !image.is_empty();
        self.batches = 0;
        Publication {
            delta,
            image,
            size_in_bytes: std::mem::take(&mut self.size_in_bytes),
        }
    }

    fn replay(&mut self, record: &MetadataRecord) -> Result<(), ReplayError> {
        use MetadataRecord::{AbortTransaction, BeginTransaction, EndTransaction};
        let misplaced = |what| Err(ReplayError::Transaction(what));
        match (record, self.is_in_transaction) {
            (BeginTransaction(_), true) => return misplaced("begin inside of another transaction"),
            (EndTransaction(_), false) => return misplaced("end without a begin"),
            (AbortTransaction(_), false) => return misplaced("abort without a begin"),
            (BeginTransaction(_), false) => self.is_in_transaction = true,
            (EndTransaction(_), true) => self.is_in_transaction = false,
            (AbortTransaction(_), true) => {
                self.is_in_transaction = false;
                // The records before the transaction are already in `self.image`.
                self.delta = MetadataDelta::new(self.image.clone());
            }
            _ => {
                self.has_seen_record = true;
                self.delta.replay(record)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "batch_loader_test.rs"]
mod batch_loader_test;
