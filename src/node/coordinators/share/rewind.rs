//! Reads a share partition's stored state, and first rewinds it if the log has lost records.
//!
//! After a power loss or an unclean election, new records get offsets that the group has finished, and the
//! group would skip them. So the state that earlier leaders have stored must not reach beyond the offset at
//! which this leader's epoch began. For example, a group has finished 100 records, and the new epoch begins
//! at 40. The group's start then goes back to 40, however far the log has grown since.
//!
//! The stored leader epoch tells whether the state is from earlier leaders. But an administrator's reset of
//! the group's offsets stores the epoch 0, and may name any offset. So state with that epoch is compared only
//! with the log's end, unless this broker can rule a reset out.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::log_reader::error_code;
use super::service::SharePartitionService;
use super::share_partition::SharePartition;
use kavka_coordinator::share::{StateAnswer, StateBatch, StateOperation, StateUpdate, StoredState};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_telemetry::warn;

const TIMEOUT: Duration = Duration::from_secs(20);

/// The offset after the last one that the state speaks of.
fn end_of(stored: &StoredState) -> i64 {
    let ends = stored
        .batches
        .iter()
        .map(|batch| batch.last_offset.saturating_add(1));
    ends.fold(stored.start_offset, i64::max)
}

pub(super) struct StateReader<'a> {
    pub service: &'a SharePartitionService,
    /// The share partition whose state is read. This broker leads it.
    pub source: &'a SharePartition,
}

impl StateReader<'_> {
    /// Returns the state after any rewind. The share coordinator stores the epoch of a read, and from then on
    /// refuses the leaders of lower epochs.
    pub(super) async fn read(&self) -> Result<StoredState, ApiError> {
        let epoch = self.source.leader_epoch;
        // There has been no earlier leader.
        if epoch == 0 {
            return self.read_as(epoch).await;
        }
        // First, the state of an earlier leader must not reach into the present epoch. This is checked before
        // any read in the present epoch, because that read replaces the stored epoch.
        if let Some((earlier_epoch, stored)) = self.read_of_earlier_leader().await?
            && end_of(&stored) > self.end_of_epoch(epoch - 1)?
        {
            // Say that the state is from epoch 2, which ends at offset 40 in this log. The records from 40 on
            // were written in later epochs, so the state cannot be about them, and goes back to 40.
            self.rewind(&stored, self.end_of_epoch(earlier_epoch)?).await?;
        }
        // Second, whoever has stored it, the state must not reach beyond the end of the log.
        let stored = self.read_as(epoch).await?;
        if end_of(&stored) <= self.source.leader_offsets()?.log_end_offset {
            return Ok(stored);
        }
        self.rewind(&stored, self.end_of_epoch(epoch - 1)?).await?;
        self.read_as(epoch).await
    }

    /// Returns the epoch of the leader that has stored the state, and the state. Returns `None` if there is
    /// no state, or if the state may have changed in the present epoch.
    async fn read_of_earlier_leader(&self) -> Result<Option<(i32, StoredState)>, ApiError> {
        let summary = self.execute(StateOperation::ReadSummary).await?;
        // The group has no start here yet, so there is nothing to take back.
        if summary.start_offset < 0 {
            return Ok(None);
        }
        let epoch = match summary.leader_epoch {
            epoch if (1..self.source.leader_epoch).contains(&epoch) => epoch,
            // No reset was made in the present epoch, so the state is older than that epoch.
            0 if self.rules_out_a_reset() => self.source.leader_epoch - 1,
            _ => return Ok(None),
        };
        // This read is fenced if the stored epoch has risen meanwhile.
        match self.read_as(epoch).await {
            Err(error) if error.code == ErrorCode::FencedLeaderEpoch => Ok(None),
            read => Ok(Some((epoch, read?))),
        }
    }

    /// True if no reset can have been made in the present leader epoch: this broker is the only one, so it
    /// would have served the reset, and it has served none.
    fn rules_out_a_reset(&self) -> bool {
        self.service.parts.metadata.load().cluster.brokers.len() == 1
            && !self.service.has_served_reset.load(Ordering::Acquire)
    }

    fn end_of_epoch(&self, epoch: i32) -> Result<i64, ErrorCode> {
        let (partition, present_epoch) = (&self.source.partition, Some(self.source.leader_epoch));
        match partition.last_offset_for_leader_epoch(present_epoch, epoch) {
            Ok(Some((_, end_offset))) => Ok(end_offset),
            Ok(None) => Ok(self.source.leader_offsets()?.log_end_offset),
            Err(error) => Err(error_code(&error)),
        }
    }

    /// Makes the stored state forget all offsets from `end_offset` on. Only `Initialize` can do that, and it
    /// also drops the batches below that offset, so these are written again. If that write fails, their
    /// records are delivered once more.
    async fn rewind(&self, stored: &StoredState, end_offset: i64) -> Result<(), ApiError> {
        warn!(
            group = &*self.source.key.group_id, partition = %self.source.partition.topic_partition(),
            from = end_of(stored), to = end_offset,
            "a share group goes back, because the log has lost records and uses their offsets again"
        );
        let (state_epoch, start_offset) = (stored.state_epoch, stored.start_offset.min(end_offset));
        self.execute(StateOperation::Initialize {
            state_epoch,
            start_offset,
        })
        .await?;
        let kept = stored
            .batches
            .iter()
            .filter(|batch| batch.first_offset < end_offset);
        let batches = Vec::from_iter(kept.map(|batch| StateBatch {
            last_offset: batch.last_offset.min(end_offset - 1),
            ..*batch
        }));
        if !batches.is_empty() {
            self.execute(StateOperation::Write(StateUpdate {
                state_epoch,
                leader_epoch: self.source.leader_epoch,
                start_offset,
                // The count is unknown until the window's next write.
                delivery_complete_count: -1,
                batches,
            }))
            .await?;
        }
        Ok(())
    }

    async fn read_as(&self, leader_epoch: i32) -> Result<StoredState, ApiError> {
        let persister = &self.service.parts.persister;
        persister.read_state(&self.source.key, leader_epoch).await
    }

    async fn execute(&self, operation: StateOperation) -> Result<StateAnswer, ApiError> {
        let (persister, deadline) = (&self.service.parts.persister, Instant::now() + TIMEOUT);
        persister.execute(&self.source.key, operation, deadline).await
    }
}
