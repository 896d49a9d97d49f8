//! The log of a marked topic (`concepts/copy_append.rs`): it takes copy appends, and no others of a leader.
//!
//! Both kinds of append look at the mark under the `writer` lock. So once one of them has seen it change, no
//! append of the kind that it shuts out is still under way.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::WriterState;
use super::durable::Promise;
use super::roll::RollSnapshot;
use crate::{AppendOrigin, CopiedBatches, LogAppendInfo, LogError, TransactionCheck, UnifiedLog};
use kavka_concepts::copy_append::{CopyAnswer, CopyAppend, MARK, NO_TICKET, OpenTransaction, TAKE_TICKET};
use kavka_record::{BatchHeader, MAGIC_OFFSET, NO_PARTITION_LEADER_EPOCH};

/// Smaller batches are cheaper to copy into one buffer than to write as two parts each.
const SMALL_BATCH_BYTES: usize = 8 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum CopyAppendError {
    #[error("The topic takes no copies, because it is not marked as a mirror.")]
    NotMarked,
    #[error("The ticket has ended, because the leader has changed or has given out another.")]
    StaleTicket,
    #[error("The log ends at offset {0}, which is not the expected end.")]
    OtherEnd(i64),
    #[error(transparent)]
    Log(#[from] LogError),
}

impl UnifiedLog {
    pub fn is_marked(&self) -> bool {
        self.settings.is_marked.load(Ordering::Acquire)
    }

    /// Stands in for a leader's ordinary append. A marker would take an offset of the source, so one that
    /// ends nothing counts as written already.
    #[cold]
    pub(super) fn turn_away(
        &self,
        writer: &WriterState,
        records: &Bytes,
        origin: AppendOrigin,
    ) -> Result<LogAppendInfo, LogError> {
        let topic_partition = self.topic_partition.clone();
        let is_marker = |header: &BatchHeader| origin == AppendOrigin::Coordinator && header.is_control();
        match BatchHeader::parse(records).ok().filter(is_marker) {
            None => Err(LogError::RecordTooLarge {
                topic_partition,
                size: records.len(),
                max: MARK as usize,
            }),
            Some(marker) if writer.producer_state.has_ongoing_transaction(marker.producer_id) => {
                let reason = format!("No transaction can be ended in {topic_partition} while it is a mirror");
                Err(LogError::InvalidTxnState { reason })
            }
            // An earlier attempt may have been written before the mark was set, and must be replicated.
            Some(_) => Ok(LogAppendInfo {
                last_offset: self.log_end_offset() - 1,
                duplicate: true,
                ..self.nothing_appended()
            }),
        }
    }

    /// `ticket` is the one in force. After a `CopyAppendError::Log`, the first batches may have been written.
    pub fn append_copy(
        &self,
        append: &CopyAppend,
        batches: CopiedBatches,
        leader_epoch: i32,
        ticket: u64,
    ) -> Result<CopyAnswer, CopyAppendError> {
        let mut writer = self.lock_to_grow()?;
        let mut open_transactions = Vec::new();
        if !self.is_marked() {
            return Err(CopyAppendError::NotMarked);
        } else if append.expected_end == TAKE_TICKET {
            let open = writer.producer_state.open_transactions();
            open_transactions.extend(open.map(|entry| OpenTransaction {
                producer_id: entry.producer_id,
                producer_epoch: entry.producer_epoch,
                coordinator_epoch: entry.coordinator_epoch,
            }));
        } else if ![NO_TICKET, ticket].contains(&append.ticket) {
            return Err(CopyAppendError::StaleTicket);
        } else if append.expected_end != self.log_end_offset() {
            return Err(CopyAppendError::OtherEnd(self.log_end_offset()));
        } else {
            // This comes first, because on a full disk it is what frees space.
            self.increment_log_start_offset(&mut writer, append.log_start.min(self.high_watermark()))?;
            for mut run in batches.runs {
                self.append_run(&mut writer, &mut run, leader_epoch)?;
            }
        }
        let (log_end, oldest) = (
            self.log_end_offset(),
            writer.producer_state.oldest_open_transaction(),
        );
        Ok(CopyAnswer {
            ticket,
            leader_epoch,
            last_epoch: self
                .epoch_for_offset(log_end - 1)
                .unwrap_or(NO_PARTITION_LEADER_EPOCH),
            log_start: self.log_start_offset(),
            log_end,
            decided_end: oldest
                .and_then(|entry| entry.current_txn_first_offset())
                .unwrap_or(log_end),
            open_transactions,
        })
    }

    fn append_run(
        &self,
        writer: &mut WriterState,
        run: &mut [(BatchHeader, Bytes)],
        leader_epoch: i32,
    ) -> Result<(), LogError> {
        self.log_dir().check_space(&*self.files.context.clock)?;
        let mut info = self.nothing_appended();
        info.first_offset = run[0].0.base_offset;
        for (header, bytes) in run.iter_mut() {
            header.partition_leader_epoch = leader_epoch;
            info.last_offset = header.last_offset();
            info.max_timestamp = info.max_timestamp.max(header.max_timestamp);
            info.valid_bytes += bytes.len();
        }
        let prefixes = Vec::from_iter(run.iter().map(|(header, _)| header.prefix()));
        let pairs = prefixes.iter().zip(run.iter());
        let joined;
        let mut parts =
            Vec::from_iter(pairs.flat_map(|(prefix, (_, bytes))| [&prefix[..], &bytes[MAGIC_OFFSET..]]));
        if info.valid_bytes / run.len() < SMALL_BATCH_BYTES {
            joined = parts.concat();
            parts = vec![&joined[..]];
        }
        // `append` would roll too, but would show the end of the gap as the log end before it writes. A
        // follower that fetched just then would count as having reached it.
        if info.first_offset > self.log_end_offset() {
            self.roll_at(writer, info.first_offset, RollSnapshot::Required)?;
        }
        let checks = (
            AppendOrigin::Replication,
            &TransactionCheck::default(),
            Promise::Durable,
        );
        let appended = self.append(writer, run, &parts, checks, self.files.now_ms(), &mut info);
        // A failed write must not leave the log end below the active segment.
        if info.first_offset > self.log_end_offset() {
            writer.producer_state.update_map_end_offset(info.first_offset);
            self.publish_log_end(info.first_offset, &self.active_segment());
        }
        appended.map_err(|error| match error {
            LogError::InvalidTxnState { reason } => LogError::InvalidRecord { reason },
            error => error,
        })
    }
}

#[cfg(test)]
#[path = "marked_test.rs"]
mod marked_test;
