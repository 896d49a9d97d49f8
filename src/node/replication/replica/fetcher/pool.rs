//! Assigns each followed partition to one of the `num.replica.fetchers` fetchers of its leader.
//!
//! A fetcher is created on first use and then stays. Without partitions it holds no connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{FetcherConfig, ReplicaFetcher};
use crate::{PartitionKey, TopicIdPartition};
use kavka_metrics::Meter;
use kavka_metrics::RecentRate;

/// A fetcher that is shared between the task that drives it and the partitions that change their role.
pub struct FetcherHandle {
    pub leader_id: i32,
    /// Its number among the fetchers of this leader.
    pub index: u32,
    pub(crate) fetcher: Mutex<ReplicaFetcher>,
    pub(super) partition_added: Notify,
    /// The fetches that were answered.
    pub(crate) fetches: Meter,
    pub(crate) fetch_rate: RecentRate,
}

struct FetcherAssignment {
    fetchers_per_leader: u32,
    fetchers: Vec<Arc<FetcherHandle>>,
    by_partition: BTreeMap<PartitionKey, Arc<FetcherHandle>>,
}

pub struct FetcherPool {
    node_id: i32,
    config: FetcherConfig,
    assignment: Mutex<FetcherAssignment>,
    pub(super) fetcher_created: Notify,
}

impl FetcherPool {
    pub(crate) fn new(node_id: i32, config: FetcherConfig, fetchers_per_leader: i32) -> Self {
        let assignment = FetcherAssignment {
            fetchers_per_leader: fetchers_per_leader.max(1).unsigned_abs(),
            fetchers: Vec::new(),
            by_partition: BTreeMap::new(),
        };
        Self {
            node_id,
            config,
            assignment: Mutex::new(assignment),
            fetcher_created: Notify::new(),
        }
    }

    /// All fetchers in the order of their creation.
    pub fn all(&self) -> Vec<Arc<FetcherHandle>> {
        self.assignment.lock().fetchers.clone()
    }

    pub(crate) fn add(&self, id: TopicIdPartition, leader_id: i32, leader_epoch: i32) {
        let mut assignment = self.assignment.lock();
        assignment.remove(id.key());
        self.assign(&mut assignment, id, leader_id, leader_epoch);
    }

    pub(crate) fn remove(&self, key: PartitionKey) {
        self.assignment.lock().remove(key);
    }

    /// Removes a followed partition and adds it again, so that its fetcher asks the log where to go on.
    pub(crate) fn restart(&self, key: PartitionKey) {
        self.reassign(&mut self.assignment.lock(), key);
    }

    /// Applies a new value of `num.replica.fetchers`.
    pub fn resize(&self, fetchers_per_leader: i32) {
        let mut assignment = self.assignment.lock();
        let count = fetchers_per_leader.max(1).unsigned_abs();
        if assignment.fetchers_per_leader == count {
            return;
        }
        assignment.fetchers_per_leader = count;
        for key in Vec::from_iter(assignment.by_partition.keys().copied()) {
            self.reassign(&mut assignment, key);
        }
    }

    fn reassign(&self, assignment: &mut FetcherAssignment, key: PartitionKey) {
        if let Some((id, leader_id, leader_epoch)) = assignment.remove(key) {
            self.assign(assignment, id, leader_id, leader_epoch);
        }
    }

    /// Chooses the leader's fetcher with the fewest partitions. Kafka hashes the partition number instead,
    /// which puts all of a leader's partitions on one fetcher when there are as many fetchers as brokers.
    fn assign(
        &self,
        assignment: &mut FetcherAssignment,
        id: TopicIdPartition,
        leader_id: i32,
        leader_epoch: i32,
    ) {
        let count = assignment.fetchers_per_leader;
        let candidates = assignment
            .fetchers
            .iter()
            .filter(|handle| handle.leader_id == leader_id && handle.index < count);
        // Until the leader has all its fetchers, each partition gets a new one.
        let existing = candidates.clone().count() as u32;
        let handle = match candidates.min_by_key(|handle| handle.fetcher.lock().partition_count()) {
            Some(handle) if existing == count => handle.clone(),
            _ => {
                let fetcher = Mutex::new(ReplicaFetcher::new(self.node_id, self.config));
                let handle = Arc::new(FetcherHandle {
                    leader_id,
                    index: existing,
                    fetcher,
                    partition_added: Notify::new(),
                    fetches: Meter::default(),
                    fetch_rate: RecentRate::default(),
                });
                assignment.fetchers.push(handle.clone());
                self.fetcher_created.notify_one();
                handle
            }
        };
        assignment.by_partition.insert(id.key(), handle.clone());
        handle.fetcher.lock().add(id, leader_epoch);
        handle.partition_added.notify_one();
    }
}

impl FetcherAssignment {
    /// Returns the partition with its leader and leader epoch.
    fn remove(&mut self, key: PartitionKey) -> Option<(TopicIdPartition, i32, i32)> {
        let handle = self.by_partition.remove(&key)?;
        let (id, leader_epoch) = handle.fetcher.lock().remove(key)?;
        Some((id, handle.leader_id, leader_epoch))
    }
}
