//! Removes expired offsets and groups. Pure.
//!
//! An `ExpiryRound` goes over all groups and offsets in the order of their keys. One operation takes a slice
//! of `EXPIRY_SLICE` entries, so that requests are served in between.
//!
//! Each kind of group says when the retention of an offset starts: `GroupKind::retention_start_ms`.
//!
//! Unless the retention was set, an offset outlasts it while the group could still continue there. Even an
//! offset at the log end counts, because records may come at any time. A round notes the partitions of such
//! offsets, the service asks their leaders, and the next round removes the offsets below the log start.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::{OffsetAndMetadata, OffsetKey};
use crate::group::records::GroupRecord;
use crate::group::shard::groups::Group;
use crate::group::shard::timers::GroupTimer;
use crate::group::shard::{GroupOutcome, GroupShard};
use crate::runtime::TimerEvent;
use crate::runtime::shard::EXPIRY_SLICE;
use kavka_concepts::TopicPartition;
use kavka_protocol::StrBytes;
use kavka_telemetry::info;

/// A provisional offset expires after this time, unless its group has begun to commit.
const PROVISIONAL_MS: i64 = 3_600_000;

/// A topic id and an index.
type PartitionId = (Uuid, i32);

#[derive(Debug, Default)]
pub(crate) struct ExpiryRound {
    /// Where the next slice begins, or `None` between rounds.
    next: Option<OffsetKey>,
    /// How many tombstones the round has made so far.
    tombstones: usize,
    /// The partitions whose log start offsets decide whether an offset expires.
    wanted: BTreeSet<PartitionId>,
    /// The answers since the last round.
    pub log_starts: BTreeMap<PartitionId, i64>,
}

impl GroupShard {
    /// The outcome is `splittable`, so its tombstones may be written in several batches. Its `pending` is
    /// called with the result of that write.
    pub(crate) fn expire_next_slice(&mut self, now_ms: i64) -> GroupOutcome<()> {
        let from = self.expiry.next.take();
        let mut wanted = std::mem::take(&mut self.expiry.wanted);
        let (records, next) = self.expired_from(from, now_ms, &mut wanted);
        self.expiry.wanted = wanted;
        self.expiry.tombstones += records.len();
        // If the slice is not committed, the round goes on after the usual interval.
        let interval = GroupTimer::Expiration.after(self.config.offsets_retention_check_interval_ms);
        let mut outcome = GroupOutcome::splittable(records).with_effects([interval]);
        if next.is_some() {
            self.expiry.next = next;
            // Once this slice is committed, the timer is brought forward and the next slice follows at once.
            outcome.pending = Some(Box::new(|_, _, result| match result {
                Ok(()) => GroupOutcome::of(()).with_effects([GroupTimer::Expiration.after(0)]),
                Err(_) => GroupOutcome::of(()),
            }));
            return outcome;
        }
        // The round is complete.
        self.forget_unused_topic_names();
        self.expiry.log_starts.clear();
        let tombstones = std::mem::take(&mut self.expiry.tombstones);
        if tombstones > 0 {
            info!(tombstones, "expired offsets and groups");
        }
        outcome
    }

    pub(crate) fn take_wanted_log_starts(&mut self) -> Vec<(PartitionId, TopicPartition)> {
        let named = std::mem::take(&mut self.expiry.wanted)
            .into_iter()
            .filter_map(|(id, index)| {
                Some((
                    (id, index),
                    TopicPartition::new(self.image.topics.name_of(id)?, index),
                ))
            });
        named.collect()
    }

    /// Returns tombstones for the expired offsets of one slice and for each unused group that has no offset
    /// left, and the beginning of the next slice.
    pub(crate) fn expired_from(
        &self,
        from: Option<OffsetKey>,
        now_ms: i64,
        wanted: &mut BTreeSet<PartitionId>,
    ) -> (Vec<GroupRecord>, Option<OffsetKey>) {
        let from = from.unwrap_or_else(|| OffsetKey::first_of(&StrBytes::new()));
        let (mut records, mut examined) = (Vec::new(), 0);
        for (group_id, group) in self.groups.range::<StrBytes, _>(&from.group..) {
            let mut keys = OffsetKey::range_of(group_id);
            if examined >= EXPIRY_SLICE {
                return (records, Some(keys.start));
            }
            examined += 1;
            // A pending offset, or a committed one that stays, keeps the group from expiring.
            let mut keeps_an_offset = self.offsets.has_open_transaction(group_id);
            if *group_id == from.group {
                // The previous slice ended within this group. Any offset before `from` was kept by that slice
                // or has been committed since.
                let first = self.offsets.of_group(group_id).next();
                keeps_an_offset |= first.is_some_and(|(key, _)| *key < from);
                keys.start = from.clone();
            }
            let has_committed = LazyCell::new(|| self.offsets.has_committed(group_id));
            for (key, offset) in self.offsets.committed.range(keys) {
                if examined >= EXPIRY_SLICE {
                    return (records, Some(key.clone()));
                }
                examined += 1;
                let has_served = offset.is_provisional
                    && now_ms.saturating_sub(offset.commit_timestamp_ms) >= PROVISIONAL_MS
                    && !*has_committed;
                let is_expired = has_served || self.is_expired(group, key, offset, now_ms, wanted);
                match is_expired && !self.offsets.is_in_open_transaction(key) {
                    true => records.push(GroupRecord::offset_tombstone(key)),
                    false => keeps_an_offset = true,
                }
            }
            if !keeps_an_offset && group.is_unused() && !self.awaits_topic(group_id, now_ms) {
                records.extend(self.note_tombstones(group_id));
                records.extend(group.tombstones());
            } else {
                records.extend(self.expired_notes(group_id, group, now_ms));
            }
        }
        (records, None)
    }

    fn is_expired(
        &self,
        group: &Group,
        key: &OffsetKey,
        offset: &OffsetAndMetadata,
        now_ms: i64,
        wanted: &mut BTreeSet<PartitionId>,
    ) -> bool {
        let Some(start_ms) = group.retention_start_ms(offset.commit_timestamp_ms) else {
            return false;
        };
        let is_past = |retention_ms| {
            now_ms
                >= offset
                    .expire_timestamp_ms
                    .unwrap_or(start_ms.saturating_add(retention_ms))
        };
        if !is_past(self.config.offsets_retention_ms) || group.is_subscribed_to(&key.topic) {
            return false;
        }
        match self.image.topics.id_of(&key.topic) {
            Some(id) if offset.is_of(id) && !is_past(self.config.offsets_retention_max_ms) => {
                wanted.insert((id, key.partition));
                let log_start = self.expiry.log_starts.get(&(id, key.partition));
                log_start.is_some_and(|start| offset.committed_offset < *start)
            }
            _ => true,
        }
    }
}

#[cfg(test)]
#[path = "expiry_test.rs"]
mod expiry_test;
