//! Appends batches to a log, as a leader or as a follower.
//!
//! The batches are validated first, without a lock. An append then holds the `writer` lock through these
//! steps:
//! 1. A leader assigns the offsets.
//! 2. It rolls the active segment if that is full.
//! 3. It checks the producers' sequences and transactions.
//! 4. It writes the batches with one call.
//! 5. It notes new leader epochs, publishes the new log end and updates the producer state.
//!
//! If the disk is full, the partial write is cut off and the append can be retried. Any other I/O error takes
//! the log directory offline.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use super::WriterState;
use super::durable::Promise;
use super::preparation::PlannedAppend;
use super::roll::RollSnapshot;
use crate::producer_state::files::complete_transaction;
use crate::producer_state::{BatchMetadata, CompletedTxn, MarkerRecord, ProducerAppendInfo};
use crate::segment::trusted::Stretch;
use crate::segment::{LogSegment, fits_in_segment};
use crate::validator::{Inspector, ValidatedRecords, ValidationError};
use crate::{
    AppendOrigin, LogAppendInfo, LogError, TransactionCheck, UnifiedLog, VerificationGuard,
    VerificationRequest, validator,
};
use kavka_io::threads;
use kavka_record::effort::Allowance;
use kavka_record::{
    BatchHeader, Batches, NO_PARTITION_LEADER_EPOCH, NO_TIMESTAMP, RecordError, crc_is_valid,
};

/// The broker sets the first 16 bytes of a batch, which the checksum does not cover: the base offset, the
/// length and the leader epoch.
const PREFIX_BYTES: usize = 16;

/// How long appends may be acknowledged after another program has removed the active segment's file.
const FILE_CHECK_INTERVAL_MS: u64 = 1_000;

/// A batch's header as it will be stored, and its bytes, whose first 16 may still be the producer's.
type AppendedBatch = (BatchHeader, Bytes);

/// A leader's batch after its validation. It has no offsets and no leader epoch yet.
#[derive(Debug)]
pub struct ValidatedAppend {
    /// The bytes as they came.
    pub records: Bytes,
    pub origin: AppendOrigin,
    pub promise: Promise,
    is_inspected: bool,
    outcome: Result<ValidatedRecords, ValidationError>,
}

impl ValidatedAppend {
    /// The number of records that were compressed anew, with the topic's codec.
    pub fn converted_records(&self) -> usize {
        match &self.outcome {
            Ok(batch) if batch.rewritten => batch.header.records_count.unsigned_abs() as usize,
            _ => 0,
        }
    }

    pub fn plan(&self) -> PlannedAppend {
        match &self.outcome {
            Ok(batch) => PlannedAppend::NOTHING.with(&batch.header),
            Err(_) => PlannedAppend::NOTHING,
        }
    }
}

/// The changes to the producer state that take effect once the write has succeeded.
#[derive(Default)]
struct ProducerChanges {
    updated: BTreeMap<i64, ProducerAppendInfo>,
    completed: Vec<CompletedTxn>,
    duplicate: Option<BatchMetadata>,
}

impl UnifiedLog {
    /// Takes the three steps of a leader's append on the caller's thread. A partition takes them one by one,
    /// so that it can choose the thread for each.
    #[cfg(any(test, feature = "testing"))]
    pub fn append_as_leader(
        &self,
        records: &Bytes,
        leader_epoch: i32,
        origin: AppendOrigin,
        now_ms: i64,
    ) -> Result<LogAppendInfo, LogError> {
        let batch = self.validate(records.clone(), origin, now_ms, &Allowance::unlimited(), None);
        let info = self.append_validated(batch, leader_epoch, now_ms, &TransactionCheck::default())?;
        self.flush_if_due()?;
        Ok(info)
    }

    /// The part of an append that can be long work, which `allowance` limits. It takes no lock and changes
    /// nothing. The offsets count from 0 until `append_validated` assigns them.
    pub fn validate(
        &self,
        records: Bytes,
        origin: AppendOrigin,
        now_ms: i64,
        allowance: &Allowance,
        inspector: Option<&mut dyn Inspector>,
    ) -> ValidatedAppend {
        let config = &self.settings.current.load().validator;
        ValidatedAppend {
            is_inspected: inspector.is_some(),
            outcome: validator::validate(&records, 0, config, now_ms, origin, allowance, inspector),
            records,
            origin,
            promise: Promise::Nothing,
        }
    }

    /// Gives the batch its offsets and the leader epoch and appends it, or returns why it was refused.
    pub fn append_validated(
        &self,
        ValidatedAppend {
            records,
            origin,
            promise,
            is_inspected,
            mut outcome,
        }: ValidatedAppend,
        leader_epoch: i32,
        now_ms: i64,
        check: &TransactionCheck,
    ) -> Result<LogAppendInfo, LogError> {
        if records.is_empty() {
            return Ok(self.nothing_appended());
        }
        // The validation may have been long ago, and the times in the log must not go back.
        if let Ok(validated) = &mut outcome {
            validated.raise_log_append_time(now_ms);
        }
        let mut writer = self.lock_to_grow()?;
        if self.is_marked() {
            return self.turn_away(&writer, &records, origin);
        }
        if is_inspected && let Some(info) = self.stored_despite(&outcome, &writer, &records, leader_epoch) {
            return Ok(info);
        }
        self.log_dir().check_space(&*self.files.context.clock)?;
        let (first_offset, mut validated) = (self.log_end_offset(), outcome?);
        validated.assign_first_offset(first_offset);
        validated.header.partition_leader_epoch = leader_epoch;
        let header = validated.header;
        let mut info = LogAppendInfo {
            first_offset,
            last_offset: header.last_offset(),
            last_leader_epoch: leader_epoch,
            max_timestamp: validated.max_timestamp,
            log_append_time: validated.log_append_time_ms,
            log_start_offset: self.log_start_offset(),
            valid_bytes: header.size_in_bytes(),
            duplicate: false,
            log_end_offset: first_offset,
        };
        // The new prefix is written in the place of the producer's, so the batch need not be copied.
        let prefix = header.prefix();
        let batches = [(header, validated.records)];
        let [(_, bytes)] = &batches;
        let parts = [&prefix[..], &bytes[PREFIX_BYTES..header.size_in_bytes()]];
        // The retry of a batch may ask for other acks than its first copy did.
        let promise = match promise {
            Promise::FlushMessages if header.has_producer_id() => Promise::Durable,
            promise => promise,
        };
        let rules = (origin, check, promise);
        self.append(&mut writer, &batches, &parts, rules, now_ms, &mut info)?;
        Ok(info)
    }

    /// An inspector may refuse the retry of a batch that was stored before its check began. A producer that
    /// believed that could give the sequence numbers to its next batch, which would pass for a duplicate.
    fn stored_despite(
        &self,
        outcome: &Result<ValidatedRecords, ValidationError>,
        writer: &WriterState,
        records: &[u8],
        leader_epoch: i32,
    ) -> Option<LogAppendInfo> {
        use ValidationError::{InvalidRecord, RegistryUnavailable, SchemaAwaited};
        let Err(InvalidRecord { .. } | RegistryUnavailable(_) | SchemaAwaited) = outcome else {
            return None;
        };
        let batch = BatchHeader::parse(records).ok()?;
        let original = writer
            .producer_state
            .entry(batch.producer_id)?
            .find_duplicate(&batch)?;
        Some(LogAppendInfo {
            first_offset: original.first_offset(),
            last_offset: original.last_offset,
            last_leader_epoch: leader_epoch,
            log_append_time: original.timestamp,
            duplicate: true,
            ..self.nothing_appended()
        })
    }

    /// Appends the leader's batches unchanged. It stops at a batch whose epoch is above `leader_epoch`,
    /// because that one comes from a newer leader than this replica knows.
    pub fn append_as_follower(&self, records: &Bytes, leader_epoch: i32) -> Result<LogAppendInfo, LogError> {
        self.append_with_offsets(records, AppendOrigin::Replication, Some(leader_epoch))
    }

    /// Appends the Raft leader's batches. Their offsets and epochs are set, and they must leave no gap.
    pub fn append_prepared(&self, records: &Bytes) -> Result<LogAppendInfo, LogError> {
        self.append_with_offsets(records, AppendOrigin::RaftLeader, None)
    }

    /// Takes a [`VerificationGuard`] before the coordinator is asked whether the producer may open a
    /// transaction here. Returns `None` if the transaction is open already.
    pub fn start_verification(
        &self,
        request: &VerificationRequest,
        now_ms: i64,
    ) -> Result<Option<VerificationGuard>, LogError> {
        let mut writer = self.lock_open()?;
        writer.producer_state.start_verification(request, now_ms)
    }

    /// Makes the guards of `old` valid here, when this log takes its place. Nobody may append meanwhile.
    pub(crate) fn take_verifications_of(&self, old: &UnifiedLog) {
        let verifications = std::mem::take(old.writer.lock().producer_state.verifications_mut());
        *self.writer.lock().producer_state.verifications_mut() = verifications;
    }

    pub(super) fn nothing_appended(&self) -> LogAppendInfo {
        LogAppendInfo {
            first_offset: -1,
            last_offset: -1,
            last_leader_epoch: NO_PARTITION_LEADER_EPOCH,
            max_timestamp: NO_TIMESTAMP,
            log_append_time: NO_TIMESTAMP,
            log_start_offset: self.log_start_offset(),
            valid_bytes: 0,
            duplicate: false,
            log_end_offset: self.log_end_offset(),
        }
    }

    /// Appends batches that have their offsets already, up to the first whose epoch is above `epoch_limit`.
    fn append_with_offsets(
        &self,
        records: &Bytes,
        origin: AppendOrigin,
        epoch_limit: Option<i32>,
    ) -> Result<LogAppendInfo, LogError> {
        let (batches, mut info) = self.check_batches(records, epoch_limit)?;
        let Some((first, _)) = batches.first() else {
            return Ok(info);
        };
        let mut writer = self.lock_to_grow()?;
        // The metadata log may use the last free space, because nothing can be deleted without it.
        if origin != AppendOrigin::RaftLeader {
            self.log_dir().check_space(&*self.files.context.clock)?;
        }
        let expected = self.log_end_offset();
        let first_offset = first.base_offset;
        // A follower accepts a gap, because its leader may have compacted the log.
        let is_forbidden_gap = first_offset > expected && origin == AppendOrigin::RaftLeader;
        if first_offset < expected || is_forbidden_gap {
            return Err(LogError::UnexpectedAppendOffset {
                topic_partition: self.topic_partition.clone(),
                first_offset,
                expected,
            });
        }
        self.drop_empty_epoch_above(&mut writer, first.partition_leader_epoch, expected)?;
        let parts = [&records[..info.valid_bytes]];
        let now_ms = self.files.context.clock.now_ms();
        let check = TransactionCheck::default();
        let rules = (origin, &check, Promise::Nothing);
        self.append(&mut writer, &batches, &parts, rules, now_ms, &mut info)?;
        drop(writer);
        self.flush_if_due()?;
        Ok(info)
    }

    /// Say that this replica became the leader of epoch 6 at offset 100 and appended nothing. Its next leader
    /// now sends batches of `epoch` 5 from offset 100 on. The empty epoch 6 must go first, or epoch 5 would
    /// seem to start only at 100.
    fn drop_empty_epoch_above(
        &self,
        writer: &mut WriterState,
        epoch: i32,
        log_end_offset: i64,
    ) -> Result<(), LogError> {
        if self.has_epoch_above(writer, epoch) {
            let is_in_file = writer.epoch_file.dropped_epoch > Some(epoch);
            // The closure returns whether the file must be written.
            self.change_epochs(writer, |epochs| {
                let was_in_memory = epochs.truncate_from_end(log_end_offset);
                was_in_memory || is_in_file
            })?;
        }
        Ok(())
    }

    /// Checks the checksums and the order of batches that already have their offsets. It leaves out an
    /// incomplete last batch, which a fetch response may end with.
    fn check_batches(
        &self,
        records: &Bytes,
        epoch_limit: Option<i32>,
    ) -> Result<(SmallVec<AppendedBatch, 1>, LogAppendInfo), LogError> {
        let mut info = self.nothing_appended();
        let mut batches = SmallVec::<AppendedBatch, 1>::new();
        for batch in Batches::of_bytes(records) {
            let (header, bytes) = match batch {
                Ok(batch) => batch,
                Err(RecordError::Torn { .. }) => break,
                Err(error) => {
                    return Err(LogError::CorruptRecord {
                        reason: format!("{error} in append to {}", self.topic_partition),
                    });
                }
            };
            let epoch = header.partition_leader_epoch;
            if epoch_limit.is_some_and(|limit| epoch != NO_PARTITION_LEADER_EPOCH && epoch > limit) {
                break;
            }
            if !crc_is_valid(&bytes) {
                return Err(LogError::CorruptRecord {
                    reason: format!(
                        "Record is corrupt (stored crc = {}) in topic partition {}.",
                        header.crc, self.topic_partition
                    ),
                });
            }
            // No checksum covers a base offset, so this is how the leader's damage to one shows.
            if !batches.is_empty() && header.base_offset <= info.last_offset {
                return Err(LogError::CorruptRecord {
                    reason: format!(
                        "A batch at offset {} follows offset {} in append to {}",
                        header.base_offset, info.last_offset, self.topic_partition
                    ),
                });
            }
            if batches.is_empty() {
                info.first_offset = header.base_offset;
            }
            info.last_offset = header.last_offset();
            info.last_leader_epoch = epoch;
            info.max_timestamp = info.max_timestamp.max(header.max_timestamp);
            info.valid_bytes += header.size_in_bytes();
            batches.push((header, bytes));
        }
        Ok((batches, info))
    }

    /// Steps 2 to 5 of the list above. `parts` are the bytes of `batches` as they are to be stored.
    /// This sets the new log end in `info`. For a duplicate, it writes no batch and makes `info` describe the
    /// first copy.
    pub(super) fn append(
        &self,
        writer: &mut WriterState,
        batches: &[AppendedBatch],
        parts: &[&[u8]],
        (origin, check, promise): (AppendOrigin, &TransactionCheck, Promise),
        now_ms: i64,
        info: &mut LogAppendInfo,
    ) -> Result<(), LogError> {
        // After a truncation, checkpoint files may still describe the removed records.
        self.rewrite_stale_files(writer)?;
        let segment_size = self.setting(|config| config.segment_size().max(0) as usize);
        // A follower must take whatever its leader has, even after `segment.bytes` was lowered.
        if info.valid_bytes > segment_size && origin != AppendOrigin::Replication {
            return Err(LogError::RecordBatchTooLarge {
                topic_partition: self.topic_partition.clone(),
                size: info.valid_bytes,
                max: segment_size,
            });
        }
        let segment = self.roll_if_full(writer, info, now_ms)?;

        // A producer's retry of a batch that the log has already gets the offsets of the first copy.
        let changes = self.check_producers(writer, batches, origin, check, &segment)?;
        if let Some(duplicate) = changes.duplicate {
            info.duplicate = true;
            info.first_offset = duplicate.first_offset();
            info.last_offset = duplicate.last_offset;
            info.log_append_time = duplicate.timestamp;
            return Ok(());
        }

        segment.preallocate(info.valid_bytes as u64, || self.log_dir().has_plenty_of_space());
        let position = segment.size();
        let written = segment.append(batches, parts);
        written.map_err(self.files.write_failed("appending to", &segment))?;
        let fresh = Stretch {
            bytes: position..segment.size(),
            offsets: info.first_offset..info.last_offset + 1,
        };
        segment.trust(fresh, self.files.context.clock.monotonic_ms());
        // Epochs are assigned only after the write. A follower names its last epoch when it fetches or votes,
        // so a failed write must not leave it with an epoch whose records it lacks. The message formats below
        // magic 2 have no epochs.
        for (header, _) in batches.iter().filter(|(header, _)| header.magic >= 2) {
            let known = self.latest_epoch();
            if known != Some(header.partition_leader_epoch) {
                self.assign_epoch(writer, header.partition_leader_epoch, header.base_offset)?;
            }
        }
        info.log_end_offset = info.last_offset + 1;
        self.publish_append(info.log_end_offset, &segment, parts, promise);
        self.apply_producers(writer, &changes, info.log_end_offset, &segment)
    }

    /// Returns the segment that takes the append. Now and then it first checks that the active segment's file
    /// and the journal mark are still there.
    fn roll_if_full(
        &self,
        writer: &mut WriterState,
        info: &LogAppendInfo,
        now_ms: i64,
    ) -> Result<Arc<LogSegment>, LogError> {
        let mut segment = self.active_segment();
        if now_ms.abs_diff(writer.file_checked_ms) >= FILE_CHECK_INTERVAL_MS {
            segment
                .check_still_in_place()
                .map_err(self.files.failed("appending to", &segment))?;
            self.check_mark();
            writer.file_checked_ms = now_ms;
        }
        let should_roll =
            self.setting(|config| segment.should_roll(config, info, &*self.files.context.clock));
        if should_roll.map_err(self.files.failed("reading", &segment))? {
            // Compaction may have left a gap before a follower's batch. The new segment begins before that
            // gap, because a gap between two segments looks like lost records to a recovery. Only if its
            // offsets would then span more than 31 bits does it begin behind the gap.
            let base_offset = match fits_in_segment(self.log_end_offset(), info.last_offset) {
                true => self.log_end_offset(),
                false => info.first_offset,
            };
            self.roll_at(writer, base_offset, RollSnapshot::Required)?;
            segment = self.active_segment();
            // The log end moves past any gap now, before the write. Otherwise a failed write could
            // leave the log end below the new segment, and another leader could send offsets below its base.
            writer.producer_state.update_map_end_offset(info.first_offset);
            self.publish_log_end(info.first_offset, &segment);
        }
        Ok(segment)
    }

    /// Checks the batches against the producer state without changing it.
    fn check_producers(
        &self,
        writer: &WriterState,
        batches: &[AppendedBatch],
        origin: AppendOrigin,
        check: &TransactionCheck,
        segment: &LogSegment,
    ) -> Result<ProducerChanges, LogError> {
        let mut changes = ProducerChanges::default();
        let mut position = segment.size();
        for (header, bytes) in batches {
            if header.has_producer_id() {
                let state = &writer.producer_state;
                if origin == AppendOrigin::Client
                    && let Some(entry) = state.entry(header.producer_id)
                    && let Some(duplicate) = self.find_duplicate(entry, header)
                {
                    return Ok(ProducerChanges {
                        duplicate: Some(duplicate),
                        ..ProducerChanges::default()
                    });
                }
                state.check_verified(header, check)?;
                let first_offset = segment.offset_at(header.base_offset, position);
                let marker = MarkerRecord::of(header, bytes, check.marker_version)?;
                let completed = changes
                    .updated
                    .entry(header.producer_id)
                    .or_insert_with(|| state.prepare_update(header.producer_id, origin))
                    .append(header, marker.as_ref(), first_offset)?;
                changes.completed.extend(completed);
            }
            position += header.size_in_bytes() as u64;
        }
        Ok(changes)
    }

    fn apply_producers(
        &self,
        writer: &mut WriterState,
        changes: &ProducerChanges,
        log_end_offset: i64,
        segment: &LogSegment,
    ) -> Result<(), LogError> {
        for update in changes.updated.values() {
            writer.producer_state.update(update);
        }
        for completed in &changes.completed {
            complete_transaction(&mut writer.producer_state, completed, segment)
                .map_err(self.files.failed("indexing", segment))?;
        }
        writer.producer_state.update_map_end_offset(log_end_offset);
        self.publish_first_unstable(writer);
        Ok(())
    }

    /// True if `flush.messages` records before `end_offset` are unflushed.
    pub(super) fn has_enough_to_flush(&self, end_offset: i64) -> bool {
        end_offset - self.recovery_point() >= self.setting(|config| config.flush_messages)
    }

    fn flush_if_due(&self) -> Result<(), LogError> {
        match self.has_enough_to_flush(self.log_end_offset()) {
            true => threads::allowing_syncs(true, || self.flush()),
            false => Ok(()),
        }
    }
}
