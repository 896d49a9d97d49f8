//! Decides what a leader copies, expires and deletes. Pure.
//!
//! Nothing is deleted for its age or size directly. Retention raises the log start offset, and each tier
//! then deletes what lies below it. So retention works while the store is down, and no offset counts twice.
//!
//! `readable_until` says how far the remote segments reach without a hole, and `covered_until` does the same
//! without the retired ones.

use std::sync::Arc;

use uuid::Uuid;

use super::catalog::RemoteLog;
use super::segment::epoch_at;
use super::{RemoteSegment, SegmentState};
use kavka_config::tiering::TierPolicy;
use kavka_io::switches::{Rule, is_off};
use kavka_log::leader_epoch_cache::EpochEntry;
use kavka_log::{LocalSegment, LogOutline, Retention, is_misdated};

/// A tiered partition as one of its replicas sees it. The catalog must have been read to its end.
#[derive(Debug, Clone, Copy)]
pub struct Situation<'a> {
    pub log: &'a LogOutline,
    pub remote: &'a RemoteLog,
    pub now_ms: i64,
}

/// The leader that deletes.
#[derive(Debug, Clone, Copy)]
pub struct Deleter<'a> {
    pub broker_id: i32,
    pub leader_epoch: i32,
    /// The copies that have taken too long. Another broker's copy is not deleted sooner, because objects that
    /// arrive after the deletion would stay in the store.
    pub overdue: &'a [Uuid],
}

impl Deleter<'_> {
    /// True for an unfinished copy that this leader no longer waits for: its own, or one that is overdue.
    fn has_given_up(self, segment: &RemoteSegment) -> bool {
        segment.state == SegmentState::CopyStarted
            && (segment.broker_id == self.broker_id || self.overdue.contains(&segment.id))
    }
}

impl Situation<'_> {
    /// Remote storage has all local records below this offset, and the next copy begins here.
    pub fn tiered_end(&self) -> i64 {
        let (mut start, epochs) = (self.log.local_log_start_offset(), &self.log.epochs);
        // Retired segments do count below the leader's first local offset, because nobody copies those
        // records anew or deletes them.
        if self.log.leader_local_start > start {
            start = self
                .remote
                .readable_until(start, epochs)
                .min(self.log.leader_local_start);
        }
        // Only tests switch a rule off.
        if is_off(Rule::RetireSegments) {
            return self.remote.readable_until(start, epochs);
        }
        self.remote.covered_until(start, epochs)
    }

    /// True if only retired segments hold the next records that could leave the disk.
    pub fn is_held_back_by_retired(&self) -> bool {
        let tiered_end = self.tiered_end();
        self.remote.readable_until(tiered_end, &self.log.epochs) > tiered_end
    }

    /// The newest remote segment, if it reaches beyond the end of this log, its last epoch is not older than
    /// that of the log's last record, and the store has all records that are on disk. For example, a power
    /// loss has cut the only replica at offset 40, and offsets 0 to 59 were copied before.
    pub fn continuation(&self) -> Option<&Arc<RemoteSegment>> {
        let (start, end) = (
            self.log.local_log_start_offset(),
            self.log.segments.last()?.offsets.end,
        );
        let newest = self
            .remote
            .finished()
            .max_by_key(|segment| (segment.last_epoch(), segment.offsets.end))?;
        let pieces = self.remote.pieces(start..end, &self.log.epochs);
        let stored: i64 = pieces.map(|piece| piece.offsets.end - piece.offsets.start).sum();
        let epoch_of_last_record = epoch_at(&self.log.epochs, end - 1);
        let is_not_older = epoch_of_last_record.is_none_or(|epoch| newest.last_epoch() >= epoch);
        let goes_on = newest.offsets.end > end && is_not_older;
        (goes_on && stored >= end - start).then_some(newest)
    }

    /// The offset of the next copy, if a segment is due.
    pub fn next_copy(&self, policy: &TierPolicy) -> Option<i64> {
        let offset = self.tiered_end();
        let (_, closed) = self.log.segments.split_last()?;
        let index = closed
            .iter()
            .position(|segment| segment.offsets.contains(&offset))?;
        let (segment, later) = self.log.segments[index..].split_first()?;
        let bytes_after: u64 = later.iter().map(|segment| segment.size_bytes).sum();
        let age_ms = self.now_ms.saturating_sub(segment.largest_timestamp_ms);
        // Either lag makes the segment due, and a negative one is never reached. As in Kafka, a timestamp in
        // the future counts as old.
        let is_old = policy.copy_lag_ms >= 0 && (age_ms < 0 || age_ms >= policy.copy_lag_ms);
        let is_far_behind = u64::try_from(policy.copy_lag_bytes).is_ok_and(|lag| bytes_after >= lag);
        let is_due = is_old || is_far_behind;
        let is_stable = segment.offsets.end <= self.log.last_stable_offset;
        assert!(
            offset >= self.log.log_start_offset,
            "a copy begins within the log"
        );
        (is_due && is_stable && !policy.is_copy_disabled).then_some(offset)
    }

    /// The closed segments that wait for their copy.
    pub fn uncopied(&self) -> impl Iterator<Item = &LocalSegment> {
        let (tiered_end, closed) = (self.tiered_end(), self.log.segments.len().saturating_sub(1));
        self.log.segments[..closed]
            .iter()
            .filter(move |segment| segment.offsets.end > tiered_end)
    }

    /// The epochs of remote records that the log lacks, because its epoch file was lost.
    pub fn lost_epochs(&self) -> Vec<EpochEntry> {
        let mut lost = Vec::new();
        // This walks backwards. Each round takes the epochs of a segment that holds the offset just below the
        // first known epoch. Of several, the one with the newest epoch that is not above the known one wins.
        let mut first = self.log.epochs.first().copied();
        while let Some(known) = first
            && known.start_offset > self.log.log_start_offset
        {
            let offset = known.start_offset - 1;
            let holders = self.remote.holding(offset);
            let epochs = holders.filter_map(|segment| Some((segment.epoch_at(offset)?, segment)));
            let earlier = epochs.filter(|(epoch, _)| *epoch <= known.epoch);
            let Some((_, segment)) = earlier.max_by_key(|(epoch, _)| *epoch) else {
                break;
            };
            let entries = segment.epochs.iter().filter(|entry| entry.start_offset <= offset);
            lost.extend(entries.rev());
            first = lost.last().copied();
        }
        lost.reverse();
        lost
    }

    /// The log start offset that retention and earlier leaders call for. The caller must first have restored
    /// the `lost_epochs`.
    pub fn log_start_offset(&self, retention: Retention) -> i64 {
        let (start, local_start) = (self.log.log_start_offset, self.log.local_log_start_offset());
        // After a crash, the start can be back below the first record that any tier still has. A gap in the
        // catalog does not prove that records are gone, because the catalog may have lost entries. So the
        // start rises over that gap only as far as a deletion has reached, or to the log's first epoch.
        let first = self.remote.pieces(start..local_start, &self.log.epochs).next();
        let first_kept = first.map_or(local_start, |piece| piece.offsets.start);
        let first_epoch_start = self.log.epochs.first().map_or(0, |first| first.start_offset);
        let surely_gone_until = first_epoch_start.max(self.remote.deleted_until);
        // For example, the start is 0, the first remote piece begins at 100, and a deletion has reached 60.
        // The start then rises to 60.
        let start = start.max(first_kept.min(surely_gone_until));
        self.retained_from(start, retention)
    }

    /// The first offset from `start` on that the retention keeps.
    pub fn retained_from(&self, mut start: i64, retention: Retention) -> i64 {
        let offsets = self.log.log_start_offset..self.log.local_log_start_offset();
        // Each remote piece is described like a local segment, so that one loop can judge both tiers.
        let remote = self
            .remote
            .pieces(offsets, &self.log.epochs)
            .map(|piece| LocalSegment {
                size_bytes: piece.size_bytes(),
                largest_timestamp_ms: match piece.segment.max_timestamp_ms {
                    largest if is_misdated(largest, retention.ms) => piece.segment.began_ms,
                    largest => largest,
                },
                // The catalog has no time of the last append, but the upload began after that.
                last_append_ms: piece.segment.began_ms,
                offsets: piece.offsets,
            });
        let all = Vec::from_iter(remote.chain(self.log.segments.iter().cloned()));
        let mut bytes_after: u64 = all.iter().map(|stretch| stretch.size_bytes).sum();
        for stretch in all.iter().filter(|stretch| !stretch.offsets.is_empty()) {
            bytes_after -= stretch.size_bytes;
            let age_ms = self.now_ms.saturating_sub(stretch.largest_timestamp_ms);
            let is_spared = retention.spares(stretch.last_append_ms, self.now_ms);
            let is_too_old = retention.ms >= 0 && age_ms > retention.ms && !is_spared;
            let is_beyond_size = u64::try_from(retention.bytes).is_ok_and(|limit| bytes_after >= limit);
            let is_expired = stretch.offsets.end <= start || is_beyond_size || is_too_old;
            if !is_expired || stretch.offsets.end > self.log.high_watermark {
                break;
            }
            start = start.max(stretch.offsets.end);
        }
        start
    }

    /// True if an abandoned copy reaches into the active segment, because its broker had rolled at another
    /// offset. That copy is garbage only once its records are copied anew, and without a roll an idle
    /// partition would put that off for ever.
    pub fn needs_roll(&self, deleter: Deleter<'_>, policy: &TierPolicy) -> bool {
        let active_start = self
            .log
            .segments
            .last()
            .map_or(i64::MAX, |active| active.offsets.start);
        let copied_or_closed = active_start.max(self.tiered_end());
        let waits_for_roll = |segment: &Arc<RemoteSegment>| {
            let end = segment.offsets.end;
            deleter.has_given_up(segment) && end > copied_or_closed && end <= self.log.high_watermark
        };
        !policy.is_copy_disabled && self.remote.segments().any(waits_for_roll)
    }

    /// The segments that nobody needs, the oldest first.
    pub fn garbage(&self, deleter: Deleter<'_>) -> Vec<Arc<RemoteSegment>> {
        let start = self.log.log_start_offset;
        let is_copied_anew = |segment: &RemoteSegment| {
            let first = segment.offsets.start.max(start);
            self.remote.covered_until(first, &self.log.epochs) >= segment.offsets.end
        };
        // Records that only retired segments hold are never copied anew. So for an unfinished copy that is
        // retired itself, it is enough that other retired segments hold its records.
        let is_retired_twin = |segment: &RemoteSegment| {
            let first = segment.offsets.start.max(start);
            self.remote.is_retired(segment)
                && self.remote.readable_until(first, &self.log.epochs) >= segment.offsets.end
        };
        let is_garbage = |segment: &&Arc<RemoteSegment>| match segment.state {
            SegmentState::DeleteStarted | SegmentState::DeleteFinished => true,
            // A later epoch means that this leader is deposed. It must not judge its successor's copies.
            _ if segment.last_epoch() > deleter.leader_epoch => false,
            SegmentState::CopyFinished => {
                segment.offsets.end <= start || (self.remote.is_retired(segment) && is_copied_anew(segment))
            }
            // The copy may still finish, and a replica may then delete its local segment at once. So other
            // segments must hold its records before it is deleted.
            SegmentState::CopyStarted => {
                deleter.has_given_up(segment) && (is_copied_anew(segment) || is_retired_twin(segment))
            }
        };
        self.remote.segments().filter(is_garbage).cloned().collect()
    }
}

#[cfg(test)]
#[path = "planner_test.rs"]
mod planner_test;
