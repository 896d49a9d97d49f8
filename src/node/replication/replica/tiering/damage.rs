//! Lets the store stand in for the damaged ranges of local segments, on a leader and on a follower.
//!
//! Only the pieces of the log's own history count. Where the store lacks the records or has lost them too,
//! the answer of the disk stands. While that is not known, a reader has to try again, so that it neither
//! skips records nor gives up on them.

use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Poll, Waker};

use super::{Job, RemoteFetch, Tiering};
use crate::partition::ReadLimits;
use crate::{PartitionKey, ReplicaManager};
use kavka_io::switches::{Rule, is_off};
use kavka_log::{FetchIsolation, UnifiedLog};
use kavka_remote::catalog::RemoteLog;

const ONE_BATCH: ReadLimits = ReadLimits {
    max_bytes: 1,
    min_one_batch: true,
};

/// How far the pieces reach into `offsets` without a hole.
fn stored_end(remote: &RemoteLog, log: &UnifiedLog, offsets: Range<i64>) -> i64 {
    let (mut end, epochs) = (offsets.start, log.epoch_entries());
    for piece in remote.pieces(offsets, &epochs) {
        if piece.offsets.start > end {
            break;
        }
        end = piece.offsets.end;
    }
    end
}

impl ReplicaManager {
    /// Whether fetches of all these damaged offsets are served from the store, or `None` if that is not known
    /// yet. It answers from memory.
    pub fn is_damage_in_store(&self, log: &UnifiedLog, offsets: Range<i64>) -> Option<bool> {
        match self.context.tiering.get() {
            Some(tiering) if tiering.serves_damage_of(log) => {
                let key = self.get_partition(log.topic_partition()).ok()?.id().key();
                tiering.has_whole((key, log), offsets)
            }
            _ => Some(false),
        }
    }
}

impl Tiering {
    fn serves_damage_of(&self, log: &UnifiedLog) -> bool {
        // Only tests switch a rule off.
        !is_off(Rule::ServeDamageFromStore) && log.tier_policy().is_some() && self.has_catalog()
    }

    /// The log's damaged offsets for which the store is asked.
    pub(super) fn damage_to_serve(&self, log: &UnifiedLog) -> Vec<Range<i64>> {
        let (damage, start) = (log.damaged_ranges(), log.log_start_offset());
        if damage.is_empty() || !self.serves_damage_of(log) {
            return Vec::new();
        }
        let within_log = damage
            .iter()
            .map(|range| range.offsets.start.max(start)..range.offsets.end);
        within_log.filter(|offsets| !offsets.is_empty()).collect()
    }

    /// Returns `None` until the catalog is known.
    fn has_whole(&self, (key, log): (PartitionKey, &UnifiedLog), offsets: Range<i64>) -> Option<bool> {
        let remote = self.catalogs.log(key)?;
        Some(stored_end(&remote, log, offsets.clone()) >= offsets.end && !self.has_loss(key, &offsets))
    }

    /// While the catalog is not known, this is true, and the search of the store then fails.
    pub(crate) fn may_have_whole(&self, part: (PartitionKey, &UnifiedLog), offsets: Range<i64>) -> bool {
        let within_log = offsets.start.max(part.1.log_start_offset())..offsets.end;
        self.serves_damage_of(part.1) && self.has_whole(part, within_log) != Some(false)
    }

    /// Reads at `offset` in place of the disk, which has failed there, or has `damage` there or further on.
    /// Returns `None` if the store cannot help.
    pub(crate) fn fetch_damaged(
        &self,
        (key, log): (PartitionKey, &UnifiedLog),
        mut offset: i64,
        damage: Option<Range<i64>>,
        isolation: FetchIsolation,
        limits: ReadLimits,
        waker: &Waker,
    ) -> Option<RemoteFetch> {
        if !self.serves_damage_of(log) {
            return None;
        }
        let Some(remote) = self.catalogs.log(key) else {
            return Some(RemoteFetch::Failed);
        };
        let epochs = log.epoch_entries();
        if let Some(damage) = damage {
            let first_stored = remote
                .pieces(offset.max(damage.start)..damage.end, &epochs)
                .next()?;
            // Of a gap, only what the store lacks too is skipped.
            if damage.contains(&offset) {
                offset = first_stored.offsets.start;
            }
        }
        remote.piece_at(offset, &epochs)?;
        match self.fetch((key, log), offset, isolation, limits, waker) {
            RemoteFetch::Lost => None,
            fetched => Some(fetched),
        }
    }

    /// The offset up to which a search by time must ask the store, after the disk was searched at `local`.
    /// That is `local.start`, unless the store has damaged records there. It is then asked for all that it
    /// has, because it knows the largest timestamps only of whole segments. Returns `None` while there is
    /// damage and the catalog is not known.
    pub(super) fn end_of_search(
        &self,
        (key, log): (PartitionKey, &UnifiedLog),
        local: Range<i64>,
    ) -> Option<i64> {
        for offsets in self.damage_to_serve(log) {
            if offsets.start < local.end && self.has_whole((key, log), offsets)? {
                let remote = self.catalogs.log(key)?;
                return Some(stored_end(&remote, log, local.start..log.high_watermark()));
            }
        }
        Some(local.start)
    }
}

/// Reads the first batch of each damaged range from the store. So the broker learns of an object that is lost
/// or back even if no fetch comes, as on a follower.
pub(super) async fn probe(job: Job, log: Arc<UnifiedLog>) {
    let _slot = job.take_slot().await;
    let (tiering, part, isolation) = (&job.tiering, (job.key, &*log), FetchIsolation::LogEnd);
    for offsets in tiering.damage_to_serve(&log) {
        poll_fn(|context| {
            match tiering.fetch_damaged(part, offsets.start, None, isolation, ONE_BATCH, context.waker()) {
                Some(RemoteFetch::Downloading) => Poll::Pending,
                _ => Poll::Ready(()),
            }
        })
        .await;
    }
}
