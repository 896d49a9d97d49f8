//! Checks the batches of one append against their producer's epoch, sequence and transaction (Kafka's
//! ProducerAppendInfo). The producer state takes over the result only after the write has succeeded. Pure.

use bytes::Bytes;

use super::verification::Verification;
use super::{BatchMetadata, CompletedTxn, ProducerStateEntry, TxnMetadata};
use crate::{AppendOrigin, LogError, LogOffsetMetadata};
use kavka_concepts::TopicPartition;
use kavka_record::control_record::{ControlRecordType, EndTransactionMarker, end_transaction_marker_of};
use kavka_record::{BatchHeader, NO_PRODUCER_EPOCH, NO_SEQUENCE};

/// The first offset of a producer's transaction while it has none.
const NO_OPEN_TRANSACTION: i64 = -1;

/// A COMMIT or ABORT marker and its timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarkerRecord {
    pub marker: EndTransactionMarker,
    pub timestamp: i64,
    /// This is 2 for the transactions of KIP-890, whose markers carry the next epoch, and otherwise 0.
    pub transaction_version: i16,
}

impl MarkerRecord {
    /// Returns `None` for a data batch, and for a control batch that the cleaner has emptied.
    pub fn of(
        header: &BatchHeader,
        batch: &Bytes,
        transaction_version: i16,
    ) -> Result<Option<Self>, LogError> {
        if !header.is_control() {
            return Ok(None);
        }
        let marker = end_transaction_marker_of(batch).map_err(|error| LogError::InvalidRecord {
            reason: error.to_string(),
        })?;
        Ok(marker.map(|marker| Self {
            marker,
            timestamp: header.max_timestamp,
            transaction_version,
        }))
    }
}

/// The changes that one append makes to one producer.
#[derive(Debug, Clone)]
pub struct ProducerAppendInfo {
    pub(super) topic_partition: TopicPartition,
    /// The producer before this append.
    pub(super) current: ProducerStateEntry,
    /// The producer after the batches so far. Of its batches, it holds only those of this append.
    pub(super) updated: ProducerStateEntry,
    pub(super) origin: AppendOrigin,
    /// The transactions that this append opens.
    pub(super) started: Vec<TxnMetadata>,
    /// Set if the broker has asked the coordinator whether this producer may open a transaction here
    /// (KIP-890).
    pub(super) verification: Option<Verification>,
    pub(super) ends_verification: bool,
}

impl ProducerAppendInfo {
    pub fn producer_id(&self) -> i64 {
        self.current.producer_id
    }

    /// Checks a batch and adds it to the changes. Returns the transaction that its `marker` ends.
    pub fn append(
        &mut self,
        batch: &BatchHeader,
        marker: Option<&MarkerRecord>,
        first_offset: LogOffsetMetadata,
    ) -> Result<Option<CompletedTxn>, LogError> {
        // A marker of version 2 carries the epoch of the next transaction, whose verification may have begun.
        let is_of_next =
            |it: Verification| it.supports_epoch_bump && it.producer_epoch == batch.producer_epoch;
        let spares_verification = marker.is_some_and(|marker| marker.transaction_version >= 2)
            && self.verification.is_some_and(is_of_next);
        self.ends_verification |= batch.is_transactional() && !spares_verification;
        if batch.is_control() {
            return match marker {
                Some(marker) => self.append_end_txn_marker(marker, batch.producer_epoch, batch.base_offset),
                None => Ok(None),
            };
        }
        self.append_data_batch(batch, first_offset)?;
        Ok(None)
    }

    fn append_data_batch(
        &mut self,
        batch: &BatchHeader,
        first_offset: LogOffsetMetadata,
    ) -> Result<(), LogError> {
        let offset = first_offset.message_offset;
        // Only a marker has a transaction version. With 0, a batch may keep the current epoch.
        let transaction_version = 0;
        self.check_producer_epoch(batch.producer_epoch, offset, transaction_version)?;
        if self.origin == AppendOrigin::Client {
            self.check_sequence(batch.producer_epoch, batch.base_sequence, offset)?;
        }
        let last_offset = batch.last_offset();
        self.updated.add_batch(
            batch.producer_epoch,
            BatchMetadata {
                last_sequence: batch.last_sequence(),
                last_offset,
                offset_delta: (last_offset - offset) as i32,
                timestamp: batch.max_timestamp,
            },
        );
        match (self.updated.current_txn_first_offset(), batch.is_transactional()) {
            (Some(_), false) => Err(LogError::InvalidTxnState {
                reason: format!(
                    "Expected transactional write from producer {} at offset {offset} in partition {}",
                    self.producer_id(),
                    self.topic_partition
                ),
            }),
            (None, true) => {
                self.updated.txn_first_offset = offset;
                self.started.push(TxnMetadata {
                    producer_id: self.producer_id(),
                    first_offset,
                    last_offset: None,
                });
                Ok(())
            }
            (Some(_), true) | (None, false) => Ok(()),
        }
    }

    fn check_producer_epoch(
        &self,
        producer_epoch: i16,
        offset: i64,
        transaction_version: i16,
    ) -> Result<(), LogError> {
        let current = self.updated.producer_epoch;
        // A marker of KIP-890 carries the next epoch, which tells it from a late marker of an older
        // transaction.
        let needs_higher_epoch = transaction_version >= 2;
        let is_valid = if producer_epoch == current {
            // Such a marker may have the current epoch if it is a retry, whose transaction has ended already,
            // or if there is no higher epoch.
            let has_ended = self.updated.current_txn_first_offset().is_none();
            !needs_higher_epoch || has_ended || producer_epoch == i16::MAX
        } else {
            producer_epoch > current
        };
        // A follower accepts whatever its leader has accepted.
        if is_valid || self.origin == AppendOrigin::Replication {
            return Ok(());
        }
        Err(LogError::InvalidProducerEpoch {
            reason: format!(
                "Epoch of producer {} at offset {offset} in {} is {producer_epoch}, which is {} the last seen epoch \
                 {current} (TV{transaction_version})",
                self.producer_id(),
                self.topic_partition,
                if needs_higher_epoch {
                    "not greater than"
                } else {
                    "smaller than"
                },
            ),
        })
    }

    fn check_sequence(&self, producer_epoch: i16, first_sequence: i32, offset: i64) -> Result<(), LogError> {
        self.check_verified_sequence(first_sequence, offset)?;
        let updated_epoch = self.updated.producer_epoch;
        if producer_epoch != updated_epoch {
            // A known producer must begin a new epoch with sequence 0.
            if first_sequence != 0 && updated_epoch != NO_PRODUCER_EPOCH {
                return Err(LogError::OutOfOrderSequence {
                    reason: format!(
                        "Invalid sequence number for new epoch of producer {} at offset {offset} in partition {}: \
                         {producer_epoch} (request epoch), {first_sequence} (seq. number), {updated_epoch} (current \
                         producer epoch)",
                        self.producer_id(),
                        self.topic_partition
                    ),
                });
            }
            return Ok(());
        }
        // The batch follows the last one of this append, or else the last one in the log with this epoch.
        let current_last_sequence = if !self.updated.is_empty() {
            self.updated.last_sequence()
        } else if producer_epoch == self.current.producer_epoch {
            self.current.last_sequence()
        } else {
            NO_SEQUENCE
        };
        // An unknown producer may have expired, so it can go on with any sequence.
        if self.current.producer_epoch == NO_PRODUCER_EPOCH
            || in_sequence(current_last_sequence, first_sequence)
        {
            return Ok(());
        }
        Err(LogError::OutOfOrderSequence {
            reason: format!(
                "Out of order sequence number for producer {} at offset {offset} in partition {}: {first_sequence} \
                 (incoming seq. number), {current_last_sequence} (current end sequence number)",
                self.producer_id(),
                self.topic_partition
            ),
        })
    }

    /// Several batches of a producer may have waited for the same answer of the coordinator. Only the one
    /// with the lowest sequence may open the transaction. With transaction version 2 (`supports_epoch_bump`),
    /// a producer without remembered batches must also begin with sequence 0.
    fn check_verified_sequence(&self, first_sequence: i32, offset: i64) -> Result<(), LogError> {
        let Some(verification) = &self.verification else {
            return Ok(());
        };
        let refused = |reason: String| Err(LogError::OutOfOrderSequence { reason });
        let (producer_id, partition) = (self.producer_id(), &self.topic_partition);
        if verification.supports_epoch_bump && first_sequence != 0 && self.current.is_empty() {
            return refused(format!(
                "Invalid sequence number for producer {producer_id} at offset {offset} in partition {partition}: \
                 {first_sequence} (incoming seq. number). Expected sequence 0 for transactions v2 idempotent producer with \
                 no existing state."
            ));
        }
        if first_sequence > verification.lowest_sequence {
            return refused(format!(
                "Out of order sequence number for producer {producer_id} at offset {offset} in partition {partition}: \
                 {first_sequence} (incoming seq. number), {} (earliest seen sequence)",
                verification.lowest_sequence
            ));
        }
        Ok(())
    }

    fn append_end_txn_marker(
        &mut self,
        record: &MarkerRecord,
        producer_epoch: i16,
        offset: i64,
    ) -> Result<Option<CompletedTxn>, LogError> {
        self.check_producer_epoch(producer_epoch, offset, record.transaction_version)?;
        let coordinator_epoch = record.marker.coordinator_epoch;
        if self.updated.coordinator_epoch > coordinator_epoch && self.origin != AppendOrigin::Replication {
            return Err(LogError::TransactionCoordinatorFenced {
                reason: format!(
                    "Invalid coordinator epoch for producerId {} at offset {offset} in partition {}: \
                     {coordinator_epoch} (zombie), {} (current)",
                    self.producer_id(),
                    self.topic_partition,
                    self.updated.coordinator_epoch
                ),
            });
        }
        // A marker for a transaction without records in this log completes nothing.
        let completed = self
            .updated
            .current_txn_first_offset()
            .map(|first_offset| CompletedTxn {
                producer_id: self.producer_id(),
                first_offset,
                last_offset: offset,
                is_aborted: record.marker.control_type == ControlRecordType::Abort,
            });
        self.updated.maybe_update_producer_epoch(producer_epoch);
        self.updated.coordinator_epoch = coordinator_epoch;
        self.updated.txn_first_offset = NO_OPEN_TRANSACTION;
        self.updated.last_timestamp = record.timestamp;
        Ok(completed)
    }
}

/// Sequences wrap around from `i32::MAX` to 0.
fn in_sequence(last_sequence: i32, next_sequence: i32) -> bool {
    i64::from(next_sequence) == i64::from(last_sequence) + 1
        || (next_sequence == 0 && last_sequence == i32::MAX)
}
