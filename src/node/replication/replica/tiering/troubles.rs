//! Remembers which copies wait and which objects are lost, and reports the troubles of tiered storage.
//!
//! All times are from the monotonic clock.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use kavka_io::clock::MonotonicMs;
use parking_lot::Mutex;

use super::{JobKind, Tiering};
use crate::{PartitionKey, ReplicaManager};
use kavka_concepts::failed_creation::FailedCreation;
use kavka_concepts::node_report::{StoreRequest, TROUBLES_OF_A_KIND_MAX, TroubleKind};
use kavka_concepts::trouble_list::TroubleList;
use kavka_config::tiering::TierPolicy;
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use kavka_remote::planner::Situation;

/// A failed read is reported for this long, unless another read follows.
const READ_MEMORY: Duration = Duration::from_secs(120);
const MARKS_MAX: usize = 64;

/// The closed segments of one partition that wait for their copy.
#[derive(Debug, Default)]
struct Backlog {
    bytes: u64,
    /// A mark is an end offset and a time, and the oldest comes first. With `(10, 1000)` and `(20, 2000)`,
    /// the uncopied records below 10 have waited since 1000, and those from 10 to 19 since 2000.
    marks: VecDeque<(i64, MonotonicMs)>,
}

impl Backlog {
    fn update(&mut self, waiting: Range<i64>, now_ms: MonotonicMs) {
        self.marks.retain(|(end, _)| *end > waiting.start);
        if self.marks.back().is_none_or(|(end, _)| *end < waiting.end) {
            let mut since_ms = now_ms;
            // With too many marks, the new one replaces the last and keeps its time.
            if self.marks.len() >= MARKS_MAX
                && let Some((_, last_since_ms)) = self.marks.pop_back()
            {
                since_ms = last_since_ms;
            }
            self.marks.push_back((waiting.end, since_ms));
        }
    }
}

/// Records that a read has found to be missing or damaged in the store.
#[derive(Debug)]
struct Loss {
    first_offset: i64,
    /// Only a read of one of these offsets disproves the loss, because a damaged object may be readable
    /// before and behind them.
    failed: Range<i64>,
    cause: String,
    since_ms: MonotonicMs,
}

#[derive(Debug, Default)]
pub(super) struct TierTroubles {
    backlogs: Mutex<BTreeMap<PartitionKey, Backlog>>,
    /// The key is the partition and the offset after the lost records.
    losses: Mutex<BTreeMap<(PartitionKey, i64), Loss>>,
    /// Why `__remote_log_metadata` could not be created, while it is needed.
    pub(super) failed_creation: Mutex<Option<FailedCreation>>,
}

impl Tiering {
    /// Notes the partition's uncopied segments as its backlog. There is none while no copy is due, as when
    /// the policy or an open transaction holds the next segment back, because the store is then not to blame.
    pub(super) fn note_backlog(&self, key: PartitionKey, situation: &Situation<'_>, policy: &TierPolicy) {
        let Some(offset) = situation.next_copy(policy) else {
            return self.forget_backlog(key);
        };
        let (mut bytes, mut end) = (0, offset);
        for segment in situation.uncopied() {
            bytes += segment.size_bytes;
            end = segment.offsets.end;
        }
        let mut backlogs = self.troubles.backlogs.lock();
        let backlog = backlogs.entry(key).or_default();
        backlog.bytes = bytes;
        backlog.update(offset..end, self.parts.clock.monotonic_ms());
    }

    pub(super) fn forget_backlog(&self, key: PartitionKey) {
        self.troubles.backlogs.lock().remove(&key);
    }

    /// A read has shown that the store lacks the records at `offsets`.
    pub(super) fn note_loss(
        &self,
        key: PartitionKey,
        offsets: Range<i64>,
        failed: Range<i64>,
        cause: String,
    ) {
        let mut losses = self.troubles.losses.lock();
        if losses.len() < TROUBLES_OF_A_KIND_MAX {
            losses.entry((key, offsets.end)).or_insert(Loss {
                first_offset: offsets.start,
                failed,
                cause,
                since_ms: self.parts.clock.monotonic_ms(),
            });
        }
    }

    /// The records at `offsets` have been read, which may disprove a loss.
    pub(super) fn note_read(&self, key: PartitionKey, offsets: Range<i64>) {
        let mut losses = self.troubles.losses.lock();
        // Only the first loss that ends above the read's start counts. End offsets are exclusive.
        let lowest_end = offsets.start.saturating_add(1);
        if let Some((&(lost_key, end), loss)) = losses.range((key, lowest_end)..).next()
            && lost_key == key
            && loss.failed.start < offsets.end
            && offsets.start < loss.failed.end
        {
            losses.remove(&(key, end));
        }
    }

    /// True if a read has shown that the store cannot give all records at `offsets`.
    pub(super) fn has_loss(&self, key: PartitionKey, offsets: &Range<i64>) -> bool {
        let losses = self.troubles.losses.lock();
        let mut later = losses.range((key, offsets.start.saturating_add(1))..=(key, i64::MAX));
        later.any(|(_, loss)| loss.failed.start < offsets.end)
    }

    /// Forgets the troubles of partitions that this broker no longer leads. It also forgets a loss if all its
    /// records are below the log start offset or in the local log, because nobody reads those from the store.
    /// But any replica keeps a loss of records that are damaged on its disk.
    pub(super) fn forget_past_troubles(&self, manager: &ReplicaManager) {
        let led_log = |key| {
            let partition = manager.partition_by_key(key)?;
            partition.is_leader().then(|| partition.log())
        };
        self.troubles
            .backlogs
            .lock()
            .retain(|key, _| led_log(*key).is_some());
        self.troubles.losses.lock().retain(|(key, end), loss| {
            manager.partition_by_key(*key).is_some_and(|partition| {
                let log = partition.log();
                let first_offset = loss.first_offset.max(log.log_start_offset());
                let is_off_disk = first_offset < log.local_log_start_offset().min(*end);
                let is_lost = |range: &Range<i64>| range.start.max(first_offset) < range.end.min(*end);
                (partition.is_leader() && is_off_disk) || self.damage_to_serve(&log).iter().any(is_lost)
            })
        });
    }

    pub(crate) fn add_troubles(&self, list: &mut TroubleList, manager: &ReplicaManager) {
        self.forget_past_troubles(manager);
        self.add_store_failures(list);
        for (key, backlog) in &*self.troubles.backlogs.lock() {
            if let Some(partition) = manager.partition_by_key(*key) {
                let kind = TroubleKind::StoreLags {
                    partition: partition.topic_partition().into(),
                    bytes: backlog.bytes,
                };
                list.add(backlog.marks.front().map(|(_, since_ms)| *since_ms), kind);
            }
        }
        for ((key, end_offset), loss) in &*self.troubles.losses.lock() {
            if let Some(partition) = manager.partition_by_key(*key) {
                let kind = TroubleKind::LostObject {
                    partition: partition.topic_partition().into(),
                    first_offset: loss.first_offset.max(partition.log().log_start_offset()),
                    end_offset: *end_offset,
                    cause: loss.cause.clone(),
                };
                list.add(Some(loss.since_ms), kind);
            }
        }
        if let Some(failure) = &*self.troubles.failed_creation.lock()
            && !self.has_catalog()
        {
            let brokers = self.parts.metadata.load().cluster.brokers.len();
            failure.add_to(list, REMOTE_LOG_METADATA_TOPIC, brokers);
        }
    }

    /// Reports the last failure of each kind of request, unless it is too old for that kind. That of a copy
    /// is never too old while a copy waits, nor that of a deletion while a deletion runs.
    fn add_store_failures(&self, list: &mut TroubleList) {
        let copy_memory = match self.troubles.backlogs.lock().is_empty() {
            true => Duration::ZERO,
            false => Duration::MAX,
        };
        // A deletion that is still due is under way, or is tried again after one interval. So without a job,
        // a failure that is older than two intervals no longer matters.
        let is_deleting = self.jobs.lock().iter().any(|(_, kind)| *kind == JobKind::Delete);
        let delete_memory = match is_deleting {
            true => Duration::MAX,
            false => 2 * self.interval() + Duration::from_secs(1),
        };
        for (request, memory) in [
            (StoreRequest::Copy, copy_memory),
            (StoreRequest::Read, READ_MEMORY),
            (StoreRequest::Delete, delete_memory),
        ] {
            if let Some(failure) = self.parts.store.failures().latest(request, memory) {
                let since_ms = list.monotonic_ms - failure.first.elapsed().as_millis() as i64;
                let cause = failure.cause;
                list.add(Some(since_ms), TroubleKind::StoreFails { request, cause });
            }
        }
    }
}

#[cfg(test)]
mod troubles_test {
    use super::*;

    #[test]
    fn backlog_is_as_old_as_its_oldest_segment() {
        let mut backlog = Backlog::default();
        backlog.update(0..10, MonotonicMs::at(1000));
        backlog.update(0..20, MonotonicMs::at(2000));
        assert_eq!(backlog.marks.front(), Some(&(10, MonotonicMs::at(1000))));
        backlog.update(10..20, MonotonicMs::at(3000));
        assert_eq!(backlog.marks, [(20, MonotonicMs::at(2000))]);
        (21..1000).for_each(|end| backlog.update(10..end, MonotonicMs::at(4000)));
        assert_eq!(backlog.marks.len(), MARKS_MAX);
        assert_eq!(backlog.marks.back(), Some(&(999, MonotonicMs::at(4000))));
    }
}
