//! Tells whether an append would wait for the disk, and does that waiting beforehand.
//!
//! An append usually needs only the page cache, so it runs on a thread that all partitions share. One that
//! rolls may have to sync, the first one after a start reads the active segment, and a retry may search older
//! batches. Its caller moves such an append to a thread that may wait, and prepares it there. The preparation
//! does not hold the `writer` lock while it waits, because the fetches of followers need that lock, and they
//! serve many partitions.
//!
//! Nothing depends on a preparation. The append does by itself whatever is still missing.

use std::io;
use std::time::Duration;

use crate::{LogAppendInfo, UnifiedLog};
use kavka_io::no_wait;
use kavka_record::{BatchHeader, Batches, NO_TIMESTAMP};

/// A holder of the `writer` lock that takes longer than this is probably waiting for the disk.
const LOCK_PATIENCE: Duration = Duration::from_millis(2);

/// What the headers of an append's batches say about it.
#[derive(Debug, Clone, Copy)]
pub struct PlannedAppend {
    bytes: usize,
    offset_count: i64,
    max_timestamp: i64,
    first: Option<BatchHeader>,
    has_gap: bool,
}

impl PlannedAppend {
    pub(super) const NOTHING: Self = Self {
        bytes: 0,
        offset_count: 0,
        max_timestamp: NO_TIMESTAMP,
        first: None,
        has_gap: false,
    };

    /// The batches need not be valid.
    pub fn of(records: &[u8]) -> Self {
        let headers = Batches::new(records).map_while(Result::ok);
        headers.fold(Self::NOTHING, |plan, (header, _)| plan.with(&header))
    }

    pub(super) fn with(self, header: &BatchHeader) -> Self {
        let first = self.first.unwrap_or(*header);
        let follows = header.base_offset == first.base_offset.saturating_add(self.offset_count);
        Self {
            bytes: self.bytes + header.size_in_bytes(),
            offset_count: self.offset_count + i64::from(header.last_offset_delta) + 1,
            max_timestamp: self.max_timestamp.max(header.max_timestamp),
            first: Some(first),
            has_gap: self.has_gap || !follows || header.records_count <= header.last_offset_delta,
        }
    }
}

impl UnifiedLog {
    /// For a leader's append, which gives the batches their offsets.
    pub fn append_may_wait(&self, plan: &PlannedAppend) -> bool {
        self.may_wait(plan, i32::MAX)
    }

    /// For the append of a mirror's batches, which keep their offsets. A gap can force a roll.
    pub fn copy_may_wait(&self, plan: &PlannedAppend) -> bool {
        self.leaves_gap(plan) || self.append_may_wait(plan)
    }

    /// For a follower's append, whose batches also keep their leader epochs.
    pub fn replication_may_wait(&self, plan: &PlannedAppend) -> bool {
        self.leaves_gap(plan)
            || plan
                .first
                .is_some_and(|it| self.may_wait(plan, it.partition_leader_epoch))
    }

    fn leaves_gap(&self, plan: &PlannedAppend) -> bool {
        let begins_elsewhere = |first: BatchHeader| first.base_offset != self.log_end_offset();
        plan.has_gap || plan.first.is_some_and(begins_elsewhere)
    }

    fn may_wait(&self, plan: &PlannedAppend, leader_epoch: i32) -> bool {
        let Some(first) = &plan.first else {
            return false;
        };
        let Some(writer) = self.writer.try_lock_for(LOCK_PATIENCE) else {
            return true;
        };
        let producer = writer.producer_state.entry(first.producer_id);
        writer.is_truncating
            || producer.is_some_and(|it| it.forgotten_below(first).is_some())
            || writer.are_checkpoints_stale
            || writer.epoch_file.is_stale
            || self.has_epoch_above(&writer, leader_epoch)
            || !matches!(no_wait::attempt(|| self.is_roll_due(plan)), Some(Ok(false)))
    }

    /// Reads and syncs what the append will need. It leaves errors to the append, which meets them too.
    pub fn prepare_append(&self, plan: &PlannedAppend) {
        let Some(first) = &plan.first else { return };
        let forgotten_below = self.forgotten_below(first);
        let is_roll_due = {
            let _locks = (self.preparing.lock(), self.reading.read());
            if let Some(end_offset) = forgotten_below {
                // This brings the headers into the page cache.
                self.search_backwards(first, end_offset);
            }
            matches!(self.is_roll_due(plan), Ok(true))
        };
        if is_roll_due {
            let _ = self.prepare_roll();
        }
    }

    /// This also opens and reads all that an append without a roll needs. No truncation may run meanwhile.
    fn is_roll_due(&self, plan: &PlannedAppend) -> io::Result<bool> {
        let active = self.active_segment();
        active.file()?;
        active.max_timestamp()?;
        let append = LogAppendInfo {
            last_offset: self.log_end_offset().saturating_add(plan.offset_count - 1),
            max_timestamp: plan.max_timestamp,
            valid_bytes: plan.bytes,
            ..self.nothing_appended()
        };
        self.setting(|config| active.should_roll(config, &append, &*self.files.context.clock))
    }
}

#[cfg(test)]
#[path = "preparation_test.rs"]
mod preparation_test;
