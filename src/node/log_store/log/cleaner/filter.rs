//! Decides which batches and records a cleaning keeps, and rebuilds a batch that loses records. Pure.
//!
//! The rules are Kafka's:
//! - The latest record of each key stays.
//! - A tombstone stays until its batch's delete horizon, which its first cleaning sets (KIP-534).
//! - A marker stays until its transaction is empty and its delete horizon has passed.
//! - The last committed batch of each active producer and the last batch of the cleaned range stay, even
//!   without records.
//! - Offsets never change, and a batch that loses nothing keeps its bytes.
//!
//! Unlike in Kafka, a compressed message set of magic 0 or 1 that loses records becomes a batch of magic 2.
//!
//! A batch is streamed twice, first to choose its records and then to copy them, so it is never in memory
//! uncompressed. If compressing it again would make it far larger than it is stored, the oversized batch
//! stays whole, with its outdated values. All tombstones after it stay too, or those values would come back.

use std::collections::HashMap;

use bytes::Bytes;

use super::offset_map::{KeyHash, OffsetMap};
use super::transactions::CleanedTransactions;
use kavka_record::reader::RecordReader;
use kavka_record::writer::{BatchWriter, Written};
use kavka_record::{BatchHeader, BatchOptions, RecordError, TimestampType, check_crc, empty_batch};

/// A rebuilt batch may have twice its old size and this much more. Otherwise it is oversized. Only a
/// producer that compresses with a far larger window than the cleaner can cause that.
const GROWTH_MAX: usize = 16 << 20;

/// Names the batch that keeps an active producer known after the cleaning: the one with its last sequence or,
/// if there is none, the marker with its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastRecord {
    pub last_data_offset: Option<i64>,
    pub producer_epoch: i16,
}

/// What becomes of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Retained {
    Nothing,
    Unchanged,
    Rewritten(Bytes),
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FilterStats {
    pub messages_read: u64,
    pub messages_retained: u64,
    /// The number of records without a key. A compacted log should have none.
    pub invalid_messages: u64,
    /// The number of oversized batches so far. Once there is one, the cleaning keeps all later tombstones.
    pub oversized_batches: u64,
}

/// The settings of one cleaning.
#[derive(Debug)]
pub(crate) struct BatchFilter<'a> {
    /// The latest offset of each key in the dirty part of the log.
    pub map: &'a OffsetMap,
    /// A delete horizon up to this time has passed.
    pub expiry_ms: i64,
    /// The delete horizon for a batch that has none yet.
    pub new_horizon_ms: i64,
    /// Tombstones of magic 0 and 1 have no horizon: they stay while their segment is young.
    pub retain_legacy_deletes: bool,
    pub last_records: &'a HashMap<i64, LastRecord>,
    /// The end of the cleaned range. The last batch before it stays, so that readers reach this offset.
    pub upper_bound_offset: i64,
}

/// Says whether a batch stays when it has lost all its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BatchRetention {
    /// The batch is removed with all its records.
    Delete,
    /// The batch is removed if none of its records stays.
    DeleteEmpty,
    /// The batch stays, even without records.
    RetainEmpty,
}

/// The records of one batch that stay.
#[derive(Debug, Default)]
struct Selection {
    /// One bit for each record.
    stays: Vec<u64>,
    records: usize,
    retained: usize,
    /// The offset of the first record, whether or not it stays.
    batch_offset: Option<i64>,
    /// The offset of the first record that stays.
    first_offset: Option<i64>,
    /// True if a record that stays is a tombstone.
    has_tombstone: bool,
    /// The size of all records without compression.
    inflated_size: usize,
}

impl Selection {
    fn push(&mut self, offset: i64, stays: bool, has_value: bool) {
        self.stays.resize(self.records / 64 + 1, 0);
        self.batch_offset.get_or_insert(offset);
        if stays {
            self.stays[self.records / 64] |= 1 << (self.records % 64);
            self.retained += 1;
            self.first_offset.get_or_insert(offset);
            self.has_tombstone |= !has_value;
        }
        self.records += 1;
    }

    fn contains(&self, index: usize) -> bool {
        self.stays[index / 64] & (1 << (index % 64)) != 0
    }
}

impl BatchFilter<'_> {
    pub fn filter(
        &self,
        header: &BatchHeader,
        batch: &Bytes,
        transactions: &mut CleanedTransactions,
        stats: &mut FilterStats,
    ) -> Result<Retained, RecordError> {
        check_crc(batch)?;
        let (is_aborted_data, ends_empty_transaction) = if header.is_control() {
            (false, transactions.on_control_batch(header, batch)?)
        } else {
            (transactions.on_data_batch(header), false)
        };
        // Aborted data goes at once. A marker goes only after its delete horizon.
        let discard_records = is_aborted_data || (ends_empty_transaction && self.is_past_horizon(header));
        let retention = self.retention_of(header, discard_records);
        if retention == BatchRetention::Delete {
            return Ok(Retained::Nothing);
        }
        let selection = self.select_records(header, batch, discard_records, stats)?;
        let retained = self.apply_selection(header, batch, &selection, ends_empty_transaction, stats)?;
        if retained == Retained::Nothing && retention == BatchRetention::RetainEmpty {
            let options = options_of(header, header.base_offset);
            let empty = empty_batch(options, header.last_offset(), header.max_timestamp)?;
            return Ok(Retained::Rewritten(empty));
        }
        Ok(retained)
    }

    fn is_past_horizon(&self, header: &BatchHeader) -> bool {
        header
            .delete_horizon_ms()
            .is_some_and(|horizon| horizon <= self.expiry_ms)
    }

    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        if !header.has_producer_id() {
            return false;
        }
        let Some(last) = self.last_records.get(&header.producer_id) else {
            return false;
        };
        match last.last_data_offset {
            Some(offset) => header.last_offset() == offset,
            None => header.is_control() && header.producer_epoch == last.producer_epoch,
        }
    }

    fn retention_of(&self, header: &BatchHeader, discard_records: bool) -> BatchRetention {
        if self.is_last_of_producer(header) || header.next_offset() == self.upper_bound_offset {
            BatchRetention::RetainEmpty
        } else if discard_records {
            BatchRetention::Delete
        } else {
            BatchRetention::DeleteEmpty
        }
    }

    /// Reads the batch and chooses the records that stay.
    fn select_records(
        &self,
        header: &BatchHeader,
        batch: &Bytes,
        discard_records: bool,
        stats: &mut FilterStats,
    ) -> Result<Selection, RecordError> {
        let keeps_tombstones = if stats.oversized_batches > 0 {
            // An earlier, oversized batch may still hold older values of their keys.
            true
        } else if is_legacy(header) {
            self.retain_legacy_deletes
        } else {
            !self.is_past_horizon(header)
        };
        let mut selection = Selection::default();
        let mut reader = RecordReader::new(batch)?;
        while let Some(record) = reader.next_record()? {
            let offset = record.offset;
            let (key, has_value) = self.map.read(record)?;
            let is_beyond_map = offset > self.map.latest_offset();
            let stays = if discard_records {
                false
            } else if header.is_control() || is_beyond_map {
                true
            } else if let Some(key) = key {
                self.is_latest_of_key(key, offset) && (has_value || keeps_tombstones)
            } else {
                stats.invalid_messages += 1;
                false
            };
            selection.push(offset, stays, has_value);
        }
        selection.inflated_size = reader.inflated_size();
        stats.messages_read += selection.records as u64;
        Ok(selection)
    }

    fn is_latest_of_key(&self, key: KeyHash, offset: i64) -> bool {
        self.map.offset_of(key).is_none_or(|latest| offset >= latest)
    }

    /// Rebuilds the batch if it loses records or needs a delete horizon, unless it is oversized.
    fn apply_selection(
        &self,
        header: &BatchHeader,
        batch: &Bytes,
        selection: &Selection,
        ends_empty_transaction: bool,
        stats: &mut FilterStats,
    ) -> Result<Retained, RecordError> {
        let (Some(first_offset), Some(batch_offset)) = (selection.first_offset, selection.batch_offset)
        else {
            return Ok(Retained::Nothing);
        };
        let size_max = 2 * batch.len() + GROWTH_MAX;
        let may_be_oversized = selection.inflated_size > size_max;
        if may_be_oversized && !fits_when_rebuilt(header, batch, batch_offset, size_max) {
            stats.oversized_batches += 1;
            stats.messages_retained += selection.records as u64;
            return Ok(Retained::Unchanged);
        }
        stats.messages_retained += selection.retained as u64;
        let has_expiring_record = selection.has_tombstone || ends_empty_transaction;
        let needs_horizon = has_expiring_record && !is_legacy(header) && header.delete_horizon_ms().is_none();
        if selection.retained == selection.records && !needs_horizon {
            return Ok(Retained::Unchanged);
        }
        let mut options = options_for_rebuild(header, first_offset);
        if needs_horizon {
            options.delete_horizon_ms = Some(self.new_horizon_ms);
        }
        // All records together fit into `size_max`, and a part of them can take only a little more room. So
        // only a bug reaches this limit.
        let limit = 4 * size_max;
        let writer = BatchWriter::new(options, limit);
        match rebuild(header, batch, writer, |index| selection.contains(index))? {
            Written::Batch(rebuilt) => Ok(Retained::Rewritten(rebuilt)),
            Written::TooLarge(_) => Err(RecordError::InflatedTooLarge { limit }),
        }
    }
}

fn is_legacy(header: &BatchHeader) -> bool {
    header.magic < 2
}

/// Tries the rebuild with all records, not with the selected ones, so that every cleaning comes to the same
/// result. Otherwise one cleaning could leave old values in an oversized batch, and a later one could find
/// that the batch fits and drop the tombstones of those values. The values would stay, because a cleaning
/// looks only for the keys that were written since the last one.
fn fits_when_rebuilt(header: &BatchHeader, batch: &Bytes, batch_offset: i64, size_max: usize) -> bool {
    let writer = BatchWriter::new(options_for_rebuild(header, batch_offset), size_max);
    matches!(rebuild(header, batch, writer, |_| true), Ok(Written::Batch(_)))
}

/// A batch of magic 2 keeps its base offset. A legacy one begins at the first record that is copied.
fn options_for_rebuild(header: &BatchHeader, first_offset: i64) -> BatchOptions {
    let base_offset = if is_legacy(header) {
        first_offset
    } else {
        header.base_offset
    };
    options_of(header, base_offset)
}

/// Copies the records whose index `stays`.
fn rebuild(
    header: &BatchHeader,
    batch: &Bytes,
    mut writer: BatchWriter,
    stays: impl Fn(usize) -> bool,
) -> Result<Written, RecordError> {
    let (mut reader, mut index) = (RecordReader::new(batch)?, 0);
    while !writer.is_abandoned()
        && let Some(record) = reader.next_record()?
    {
        if stays(index) {
            writer.copy(record.offset, record)?;
        }
        index += 1;
    }
    // The producer's last sequence is derived from the last offset, so that offset must not change.
    writer.override_last_offset(header.last_offset());
    writer.finish()
}

/// The fields of the header that a rebuilt batch takes over.
fn options_of(header: &BatchHeader, base_offset: i64) -> BatchOptions {
    let timestamp_type = match header.timestamp_type() {
        TimestampType::NoTimestampType => TimestampType::CreateTime,
        known => known,
    };
    BatchOptions {
        base_offset,
        partition_leader_epoch: header.partition_leader_epoch,
        compression: header.compression().unwrap_or_default(),
        compression_level: None,
        timestamp_type,
        log_append_time_ms: header.max_timestamp,
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        is_transactional: header.is_transactional(),
        is_control: header.is_control(),
        delete_horizon_ms: header.delete_horizon_ms(),
    }
}

#[cfg(test)]
#[path = "filter_test.rs"]
mod filter_test;
