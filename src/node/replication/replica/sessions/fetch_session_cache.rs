//! The broker's fetch sessions: the shards of `fetch_session`, each behind its own lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kavka_io::clock::MonotonicMs;
use parking_lot::{Mutex, MutexGuard};

use crate::FetchParams;
use crate::sessions::fetch_session::{
    FetchSessionShard, INVALID_SESSION_ID, SHARDS, SessionResponse, shard_of,
};
use crate::sessions::idle_partitions::IdlePartitions;

pub(crate) struct FetchSessionCache {
    shards: Vec<Mutex<FetchSessionShard>>,
    next_shard: AtomicUsize,
}

impl FetchSessionCache {
    pub fn new(slots: usize) -> Self {
        Self {
            shards: (0..SHARDS)
                .map(|number| Mutex::new(FetchSessionShard::new(number, slots)))
                .collect(),
            next_shard: AtomicUsize::new(0),
        }
    }

    pub fn shard_of(&self, session_id: i32) -> MutexGuard<'_, FetchSessionShard> {
        self.shards[shard_of(session_id)].lock()
    }

    /// Opens a session with the partitions that a full fetch has got `answers` for. Returns its id, or
    /// `INVALID_SESSION_ID` if the shard whose turn it is has no room.
    pub fn maybe_create(
        &self,
        params: &FetchParams,
        uses_topic_ids: bool,
        answers: &[SessionResponse],
        now_ms: MonotonicMs,
    ) -> i32 {
        let index = self.next_shard.fetch_add(1, Ordering::Relaxed) % self.shards.len();
        let mut shard = self.shards[index].lock();
        let (is_follower, mut random) = (params.is_from_follower(), || fastrand::u32(..));
        let session_id = shard.maybe_create(is_follower, uses_topic_ids, answers, &mut random, now_ms);
        if session_id != INVALID_SESSION_ID {
            shard.set_idle_partitions(session_id, Arc::new(IdlePartitions::new(session_id, params)));
        }
        session_id
    }

    /// The numbers of sessions, of their partitions, and of evictions so far.
    pub(crate) fn counts(&self) -> (usize, usize, u64) {
        let (mut sessions, mut partitions, mut evictions) = (0, 0, 0);
        for shard in &self.shards {
            let (shard_sessions, shard_partitions, shard_evictions) = shard.lock().counts();
            sessions += shard_sessions;
            partitions += shard_partitions;
            evictions += shard_evictions;
        }
        (sessions, partitions, evictions)
    }
}
