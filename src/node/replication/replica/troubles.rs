//! The troubles of this broker's partitions: stalled disks, leaders out of reach, slow followers, open
//! transactions, moves, and deleted internal topics. No file is touched.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::isr::handover::STALL_MS_MIN;
use super::{Partition, ReplicaManager};
use kavka_concepts::copy_append::PRODUCER_ID_SHIFT;
use kavka_concepts::node_report::{Delays, TroubleKind};
use kavka_concepts::trouble_list::TroubleList;
use kavka_log::label_of;
use kavka_metadata::MetadataDelta;

/// How long a look at a log's transactions waits for a write to end.
const LOG_PATIENCE: Duration = Duration::from_millis(20);
/// Once the look at all logs has taken this long, none is waited for any more. Their disk may have stalled.
const ALL_LOGS_PATIENCE_MS: i64 = 100;

impl ReplicaManager {
    pub(super) fn note_stalled_dirs(&self, stalled: &BTreeSet<Arc<Path>>) {
        self.log_manager().set_stalled_log_dirs(stalled);
        // A write counts as stalled only when it has hung for this long, so its start is dated back.
        let hung_ms = self.context.session_timeout_ms().max(STALL_MS_MIN);
        let mut known = self.context.stalled_dirs.lock();
        known.retain(|dir, _| stalled.contains(dir));
        for dir in stalled {
            known
                .entry(dir.clone())
                .or_insert(self.context.now_ms() - hung_ms);
        }
    }

    /// Such a topic soon comes back empty, and then nothing else shows the loss.
    pub(super) fn note_deleted_internal_topics(&self, delta: &MetadataDelta) {
        for topic in delta.topics_delta().deleted_topics() {
            self.log_manager().note_deleted_topic(&topic.name);
        }
    }

    pub fn delays(&self) -> Delays {
        self.context.slowness.lock().delays()
    }

    pub fn is_throttle_reached(&self) -> bool {
        let throttles = [&self.context.leader_throttle, &self.context.follower_throttle];
        let now_ms = self.context.now_ms();
        throttles.iter().any(|it| it.lock().is_reached(now_ms))
    }

    /// A leader can have several fetchers, and is added once.
    fn add_leaders_out_of_reach(&self, list: &mut TroubleList) {
        let mut leaders = BTreeMap::new();
        for handle in self.fetchers().all() {
            if let Some(since_ms) = handle.fetcher.lock().out_of_reach_since_ms(list.monotonic_ms) {
                leaders.insert(handle.leader_id, since_ms);
            }
        }
        for (broker, since_ms) in leaders {
            list.add(Some(since_ms), TroubleKind::LeaderOutOfReach { broker });
        }
    }

    pub fn add_troubles(&self, list: &mut TroubleList) {
        self.log_manager().add_deleted_internal_topics(list);
        for (dir, since_ms) in &*self.context.stalled_dirs.lock() {
            list.add(Some(*since_ms), TroubleKind::DiskStalled { path: label_of(dir) });
        }
        self.add_leaders_out_of_reach(list);
        for (broker, late_percent) in self.context.slowness.lock().slow_followers() {
            list.add(None, TroubleKind::SlowFollower { broker, late_percent });
        }
        let deadline_ms = self.context.now_ms() + ALL_LOGS_PATIENCE_MS;
        for partition in self
            .online_partitions()
            .iter()
            .filter(|partition| partition.is_leader())
        {
            add_moves(list, partition);
            let patience = match self.context.now_ms() < deadline_ms {
                true => LOG_PATIENCE,
                false => Duration::ZERO,
            };
            add_open_transaction(list, partition, patience);
        }
        if let Some(tiering) = self.context.tiering.get() {
            tiering.add_troubles(list, self);
        }
    }
}

/// Adds nothing if no transaction is open, or if a write keeps the log busy for longer than `patience`.
fn add_open_transaction(list: &mut TroubleList, partition: &Partition, patience: Duration) {
    if let Some(producer) = partition.log().oldest_open_transaction(patience).flatten()
        && let Some(first_offset) = producer.current_txn_first_offset()
        // A copied transaction has no coordinator here, and is ended by its mirror.
        && !(producer.producer_id >= PRODUCER_ID_SHIFT && partition.log().is_marked())
    {
        let kind = TroubleKind::OpenTransaction {
            partition: partition.topic_partition().into(),
            producer_id: producer.producer_id,
            first_offset,
        };
        let since_ms = Some(producer.last_timestamp).filter(|timestamp| *timestamp > 0);
        list.add_by_wall_clock(since_ms, kind);
    }
}

/// Lists the replicas that a reassignment adds, and that are not in sync yet.
fn add_moves(list: &mut TroubleList, partition: &Partition) {
    let end_offset = partition.log().log_end_offset();
    let state = partition.state();
    let added = state.registration().adding_replicas.iter();
    let behind = added.filter(|id| !state.isr().contains(id));
    for follower in behind.filter_map(|id| state.follower(*id)) {
        // This offset is negative until the follower has fetched.
        let fetch_offset = follower.log_end.message_offset;
        let kind = TroubleKind::Move {
            partition: partition.topic_partition().into(),
            broker: follower.replica_id,
            records_behind: (fetch_offset >= 0).then(|| (end_offset - fetch_offset).max(0)),
        };
        list.add(Some(follower.known_since_ms), kind);
    }
}
