//! Keeps a follower's idle partitions out of its fetches, so that a fetch costs only as much as the busy
//! ones.
//!
//! A follower's session can hold thousands of partitions, and one busy partition makes it fetch thousands of
//! times a second. So a partition that has had no news for a while is *parked*: the session skips it, and a
//! watch on the partition brings it back with its next event. A few times a second all partitions are read,
//! because only a read records that the follower is still caught up.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::replica::fetch_session::{SessionPartition, SessionResponse};
use crate::replica::purgatory::WatchGuard;
use crate::replica::{FetchPartition, PartitionKey, ReplicaManager};

const FULL_READ_INTERVAL_MS: i64 = 250;

/// The parked partitions that have had an event.
#[derive(Debug, Default)]
pub(super) struct ChangedPartitions {
    keys: Mutex<Vec<PartitionKey>>,
    notify: Notify,
}

impl ChangedPartitions {
    pub fn push(&self, key: PartitionKey) {
        self.keys.lock().push(key);
        self.notify.notify_one();
    }
}

#[derive(Debug, Default)]
struct ParkedPartitions {
    watches: HashMap<PartitionKey, WatchGuard>,
    next_full_read_ms: i64,
}

/// The parked partitions of one follower's fetch session.
#[derive(Debug)]
pub struct IdlePartitions {
    session_id: i32,
    replica_id: i32,
    parked: Mutex<ParkedPartitions>,
    changed: Arc<ChangedPartitions>,
}

impl IdlePartitions {
    pub(super) fn new(session_id: i32, replica_id: i32) -> Self {
        Self {
            session_id,
            replica_id,
            parked: Mutex::default(),
            changed: Arc::default(),
        }
    }

    /// Waits until a parked partition has had an event.
    pub async fn changed(&self) {
        while self.changed.keys.lock().is_empty() {
            self.changed.notify.notified().await;
        }
    }

    /// Returns the parked partitions that have to be read again. They are no longer parked afterwards.
    pub fn unpark(&self, manager: &ReplicaManager) -> Vec<(SessionPartition, FetchPartition)> {
        let (mut parked, now_ms) = (self.parked.lock(), manager.context.now_ms());
        let mut keys = std::mem::take(&mut *self.changed.keys.lock());
        if now_ms >= parked.next_full_read_ms {
            parked.next_full_read_ms =
                now_ms + FULL_READ_INTERVAL_MS.min(manager.context.lag_time_max_ms / 4);
            keys = parked.watches.keys().copied().collect();
        }
        keys.retain(|key| parked.watches.remove(key).is_some());
        manager
            .fetch_sessions()
            .shard_of(self.session_id)
            .unpark(self.session_id, &keys)
    }

    /// Parks those of the `quiet` partitions in which the follower has every record and the newest offsets.
    pub fn park(&self, manager: &ReplicaManager, quiet: &[SessionResponse]) {
        let mut parked = self.parked.lock();
        for SessionResponse {
            partition,
            request,
            data,
        } in quiet
        {
            let key = (partition.topic_id, partition.partition);
            let Some(partition) = manager.partition_by_key(key) else {
                continue;
            };
            // The watch comes before the check, so that an append in between is not missed.
            let watch = partition.waiters.watch_idle(&self.changed, key);
            if data.high_watermark == request.fetch_offset
                && data.log_start_offset == partition.log().log_start_offset()
                && partition.is_idle_for(self.replica_id, request)
            {
                parked.watches.insert(key, watch);
                manager
                    .fetch_sessions()
                    .shard_of(self.session_id)
                    .park(self.session_id, key);
            }
        }
    }
}

#[cfg(test)]
#[path = "idle_partitions_test.rs"]
mod idle_partitions_test;
