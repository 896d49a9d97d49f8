//! The broker's fetch sessions: the shards of `fetch_session`, each behind its own lock.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard, RwLock};

use crate::replica::FetchParams;
use crate::replica::fetch_session::{
    FetchSessionShard, INVALID_SESSION_ID, SHARDS, SessionResponse, shard_of,
};
use crate::replica::idle_partitions::IdlePartitions;

pub struct FetchSessionCache {
    shards: Vec<Mutex<FetchSessionShard>>,
    next_shard: AtomicUsize,
    /// By session id, for followers only. The entries of closed sessions go when the next one is added.
    idle_partitions: RwLock<HashMap<i32, Arc<IdlePartitions>>>,
}

impl FetchSessionCache {
    pub fn new(slots: usize) -> Self {
        Self {
            shards: (0..SHARDS)
                .map(|number| Mutex::new(FetchSessionShard::new(number, slots)))
                .collect(),
            next_shard: AtomicUsize::new(0),
            idle_partitions: RwLock::default(),
        }
    }

    pub fn shard_of(&self, session_id: i32) -> MutexGuard<'_, FetchSessionShard> {
        self.shards[shard_of(session_id)].lock()
    }

    /// Returns the new session's id, or `INVALID_SESSION_ID` if the shard whose turn it is has no room.
    pub fn maybe_create(
        &self,
        params: &FetchParams,
        uses_topic_ids: bool,
        answers: &[SessionResponse],
        now_ms: i64,
    ) -> i32 {
        let shard = &self.shards[self.next_shard.fetch_add(1, Ordering::Relaxed) % self.shards.len()];
        let (is_follower, mut random) = (params.is_from_follower(), || fastrand::u32(..));
        let session_id = shard
            .lock()
            .maybe_create(is_follower, uses_topic_ids, answers, &mut random, now_ms);
        if is_follower && session_id != INVALID_SESSION_ID {
            let mut idle_partitions = self.idle_partitions.write();
            idle_partitions.retain(|id, _| self.shard_of(*id).contains(*id));
            idle_partitions.insert(
                session_id,
                Arc::new(IdlePartitions::new(session_id, params.replica_id)),
            );
        }
        session_id
    }

    pub fn idle_partitions(&self, session_id: i32) -> Option<Arc<IdlePartitions>> {
        self.idle_partitions.read().get(&session_id).cloned()
    }
}
