//! The leader's record of each replica's progress, from which it computes the high watermark. Pure.
//!
//! The high watermark is the largest offset that a majority of the voters has on disk. It counts only once it
//! lies above the start of the epoch: a later leader could still overwrite a record of an older epoch that a
//! majority holds.
//!
//! The leader counts itself with what it has synced. Kafka's leader counts what it has written, so as a sole
//! voter it acknowledges records that a power loss can take.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use kavka_io::clock::MonotonicMs;

use super::node::Now;
use super::rpc::ReplicaStatus;
use super::voters::{ReplicaKey, VoterSet};

/// An observer that has not fetched for so long is forgotten.
const OBSERVER_SESSION_TIMEOUT_MS: i64 = 300_000;
/// Further observers are served, but not tracked.
const OBSERVERS_MAX: usize = 10_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaderState {
    pub epoch_start_offset: i64,
    /// What the voters of a static quorum have reported of themselves. An upgrade of `kraft.version` writes
    /// this set to the log.
    pub reported_voters: Arc<VoterSet>,
    /// When the voters last changed. That counts as a fetch of a majority, so new voters have time to fetch.
    voters_changed_ms: MonotonicMs,
    pub high_watermark: Option<i64>,
    local: ReplicaKey,
    flushed_end_offset: Option<i64>,
    log_end_offset: i64,
    voters: BTreeMap<i32, ReplicaProgress>,
    observers: BTreeMap<ReplicaKey, ReplicaProgress>,
}

/// The timestamps are wall-clock times, as DescribeQuorum shows them. -1 means never. They follow a clock
/// that is set back. In Kafka they only rise, which keeps a wrong time for the rest of the epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ReplicaProgress {
    key: ReplicaKey,
    end_offset: Option<i64>,
    /// The monotonic time of the last Fetch or FetchSnapshot.
    contact_ms: Option<MonotonicMs>,
    last_fetch_timestamp: i64,
    /// Where the leader's log ended at the replica's last fetch, or -1 before the first one.
    last_fetch_leader_log_end_offset: i64,
    last_caught_up_timestamp: i64,
}

impl ReplicaProgress {
    fn new(key: ReplicaKey) -> Self {
        Self {
            key,
            end_offset: None,
            contact_ms: None,
            last_fetch_timestamp: -1,
            last_fetch_leader_log_end_offset: -1,
            last_caught_up_timestamp: -1,
        }
    }

    /// A replica is caught up now if it has reached the leader's log end. If it has only reached the end that
    /// the log had at its previous fetch, it counts as caught up at the time of that fetch.
    fn fetched(&mut self, now: Now, fetch_offset: i64, leader_log_end_offset: i64) {
        if fetch_offset >= leader_log_end_offset {
            self.last_caught_up_timestamp = now.wall_ms;
        } else if self.last_fetch_leader_log_end_offset > 0
            && fetch_offset >= self.last_fetch_leader_log_end_offset
        {
            self.last_caught_up_timestamp = self.last_fetch_timestamp;
        }
        self.last_fetch_leader_log_end_offset = leader_log_end_offset;
        self.last_fetch_timestamp = now.wall_ms;
        self.contact_ms = Some(now.monotonic_ms);
        self.end_offset = Some(fetch_offset);
    }

    fn has_session(&self, now_ms: MonotonicMs) -> bool {
        self.contact_ms
            .is_some_and(|contact_ms| now_ms - contact_ms < OBSERVER_SESSION_TIMEOUT_MS)
    }

    fn status(&self) -> ReplicaStatus {
        ReplicaStatus {
            replica_id: self.key.id,
            replica_directory_id: self.key.directory_id_or_nil(),
            log_end_offset: self.end_offset.unwrap_or(-1),
            last_fetch_timestamp: self.last_fetch_timestamp,
            last_caught_up_timestamp: self.last_caught_up_timestamp,
        }
    }
}

impl LeaderState {
    pub fn new(local: ReplicaKey, epoch_start_offset: i64, voters: &VoterSet, now_ms: MonotonicMs) -> Self {
        let mut state = Self {
            epoch_start_offset,
            reported_voters: Arc::default(),
            voters_changed_ms: now_ms,
            high_watermark: None,
            local,
            flushed_end_offset: None,
            log_end_offset: epoch_start_offset,
            voters: BTreeMap::new(),
            observers: BTreeMap::new(),
        };
        state.update_voters(voters, now_ms);
        state
    }

    pub fn note_contact(&mut self, replica: ReplicaKey, now_ms: MonotonicMs) {
        if let Some(voter) = self.voters.get_mut(&replica.id)
            && voter.key.matches(&replica)
        {
            voter.contact_ms = Some(now_ms);
        }
    }

    pub fn contact_ms(&self, voter_id: i32) -> Option<MonotonicMs> {
        self.voters.get(&voter_id)?.contact_ms
    }

    /// The latest time since which a majority of the voters has fetched. It is `MAX` for a sole voter.
    pub fn majority_contact_ms(&self) -> MonotonicMs {
        // The leader is always in contact with itself.
        let own_contact_ms = Some(MonotonicMs::MAX);
        let contact_ms = self.reached_by_majority(own_contact_ms, |voter| voter.contact_ms);
        contact_ms.unwrap_or(MonotonicMs::MIN).max(self.voters_changed_ms)
    }

    /// The largest value that a majority of the voters has reached. The leader counts only if it is a voter.
    /// `own` is its value, and `value` gives that of another voter.
    fn reached_by_majority<T: Copy + Ord>(
        &self,
        own: Option<T>,
        value: fn(&ReplicaProgress) -> Option<T>,
    ) -> Option<T> {
        let of_voter = |voter: &ReplicaProgress| {
            if voter.key.matches(&self.local) {
                own
            } else {
                value(voter)
            }
        };
        let mut values: Vec<_> = self.voters.values().map(of_voter).collect();
        // The largest value comes first and `None` last. So the values up to the middle one are a majority.
        values.sort_unstable_by_key(|value| Reverse(*value));
        *values.get(values.len() / 2)?
    }

    /// The other voters, longest log first.
    pub fn successors(&self) -> Vec<ReplicaKey> {
        let mut others: Vec<_> = self
            .voters
            .values()
            .filter(|voter| voter.key.id != self.local.id)
            .collect();
        others.sort_by_key(|voter| Reverse(voter.end_offset));
        others.iter().map(|voter| voter.key).collect()
    }

    /// True if the observer has been caught up at some time and still fetches. Only then may it become a
    /// voter.
    pub fn has_observer_caught_up(&self, key: ReplicaKey, now_ms: MonotonicMs) -> bool {
        self.observers
            .get(&key)
            .is_some_and(|observer| observer.last_caught_up_timestamp >= 0 && observer.has_session(now_ms))
    }

    pub fn observer_count(&self) -> usize {
        self.observers.len()
    }

    /// A replica keeps its progress when it becomes a voter or an observer.
    pub fn update_voters(&mut self, voters: &VoterSet, now_ms: MonotonicMs) {
        self.voters_changed_ms = now_ms;
        let mut old_voters = std::mem::take(&mut self.voters);
        for node in voters.nodes() {
            let mut progress = self.take_progress(node.key, old_voters.remove(&node.key.id));
            progress.key = node.key;
            self.voters.insert(node.key.id, progress);
        }
        for removed in old_voters.into_values() {
            self.observers.insert(removed.key, removed);
        }
    }

    /// Returns the progress that the replica `key` has made as a voter or as an observer, or else a new one.
    /// `old_voter` is the progress of the previous voter with the same id.
    fn take_progress(&mut self, key: ReplicaKey, old_voter: Option<ReplicaProgress>) -> ReplicaProgress {
        if let Some(old_voter) = old_voter {
            if old_voter.key.matches(&key) {
                return old_voter;
            }
            // The voter has a new disk, so the progress of the old disk is that of an observer.
            self.observers.insert(old_voter.key, old_voter);
        }
        let as_observer = self.observers.remove(&key);
        as_observer.unwrap_or_else(|| ReplicaProgress::new(key))
    }

    pub fn appended(&mut self, log_end_offset: i64) {
        assert!(
            log_end_offset >= self.log_end_offset,
            "a leader's log never shrinks"
        );
        self.log_end_offset = log_end_offset;
    }

    /// Returns whether the high watermark moved.
    pub fn flushed(&mut self, end_offset: i64) -> bool {
        assert!(end_offset <= self.log_end_offset, "more flushed than written");
        self.flushed_end_offset = self.flushed_end_offset.max(Some(end_offset));
        self.maybe_update_high_watermark()
    }

    /// Records a fetch that continues the leader's log. Returns whether the high watermark moved.
    pub fn replica_fetched(&mut self, replica: ReplicaKey, now: Now, fetch_offset: i64) -> bool {
        let log_end_offset = self.log_end_offset;
        match self.voters.get_mut(&replica.id) {
            Some(voter) if voter.key.matches(&replica) => {
                voter.fetched(now, fetch_offset, log_end_offset);
                self.maybe_update_high_watermark()
            }
            _ => {
                self.observer_fetched(replica, now, fetch_offset);
                false
            }
        }
    }

    fn observer_fetched(&mut self, replica: ReplicaKey, now: Now, fetch_offset: i64) {
        if !self.observers.contains_key(&replica) {
            self.forget_silent_observers(now.monotonic_ms);
            if self.observers.len() >= OBSERVERS_MAX {
                return;
            }
        }
        self.observers
            .entry(replica)
            .or_insert_with(|| ReplicaProgress::new(replica))
            .fetched(now, fetch_offset, self.log_end_offset);
    }

    fn maybe_update_high_watermark(&mut self) -> bool {
        match self.reached_by_majority(self.flushed_end_offset, |voter| voter.end_offset) {
            Some(end) if end > self.epoch_start_offset && Some(end) > self.high_watermark => {
                assert!(end <= self.log_end_offset, "more committed than written");
                #[cfg(any(test, feature = "testing"))]
                {
                    let has_synced = |voter: &&ReplicaProgress| match voter.key.matches(&self.local) {
                        true => self.flushed_end_offset >= Some(end),
                        false => voter.end_offset >= Some(end),
                    };
                    let synced = self.voters.values().filter(has_synced).count();
                    assert!(2 * synced > self.voters.len(), "committed without a majority");
                }
                self.high_watermark = Some(end);
                true
            }
            _ => false,
        }
    }

    fn local_status(&self, wall_ms: i64, key: ReplicaKey) -> ReplicaStatus {
        ReplicaStatus {
            replica_id: key.id,
            replica_directory_id: key.directory_id_or_nil(),
            log_end_offset: self.log_end_offset,
            last_fetch_timestamp: wall_ms,
            last_caught_up_timestamp: wall_ms,
        }
    }

    pub fn voter_statuses(&self, wall_ms: i64) -> Vec<ReplicaStatus> {
        self.voters
            .values()
            .map(|voter| {
                if voter.key.matches(&self.local) {
                    self.local_status(wall_ms, voter.key)
                } else {
                    voter.status()
                }
            })
            .collect()
    }

    /// A leader that was removed from the voters is an observer too. It never fetches, but is kept.
    fn forget_silent_observers(&mut self, now_ms: MonotonicMs) {
        let local = self.local;
        self.observers
            .retain(|key, state| *key == local || state.has_session(now_ms));
    }

    /// Forgets the silent observers, and describes the others.
    pub fn observer_statuses(&mut self, now: Now) -> Vec<ReplicaStatus> {
        self.forget_silent_observers(now.monotonic_ms);
        let local = self.local;
        self.observers
            .values()
            .map(|observer| {
                if observer.key == local {
                    self.local_status(now.wall_ms, local)
                } else {
                    observer.status()
                }
            })
            .collect()
    }
}
