//! Assigns each followed partition to one of the `num.replica.fetchers` fetchers of its leader.
//!
//! A replica that a reassignment adds has fetchers of another [`Duty`] until it is in sync. Otherwise the
//! producers of the other partitions would wait while its large responses are sent and appended.
//!
//! A fetcher is created on first use and then stays. Without partitions it holds no connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{FetcherConfig, ReplicaFetcher};
use crate::{PartitionKey, TopicIdPartition};
use kavka_metadata::partition::PartitionRegistration;
use kavka_metrics::Meter;
use kavka_metrics::RecentRate;

/// A leader's throttle holds a fetch back for all of its wait, and then lets as much more pass at once.
const FILLING_WAIT_MS_MAX: i32 = 25;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Duty {
    Following,
    FillingNewReplicas,
}

impl Duty {
    pub fn of(node_id: i32, registration: &PartitionRegistration) -> Self {
        match registration.adding_replicas.contains(&node_id) && !registration.isr.contains(&node_id) {
            true => Self::FillingNewReplicas,
            false => Self::Following,
        }
    }
}

/// A fetcher that is shared between the task that drives it and the partitions that change their role.
pub struct FetcherHandle {
    pub leader_id: i32,
    /// Its number among the fetchers of this leader.
    pub index: u32,
    duty: Duty,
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

    pub(crate) fn add(&self, id: TopicIdPartition, leader_id: i32, leader_epoch: i32, duty: Duty) {
        let mut assignment = self.assignment.lock();
        assignment.remove(id.key());
        self.assign(&mut assignment, id, leader_id, leader_epoch, duty);
    }

    /// Does nothing if the partition is not followed, or has a fetcher of that duty.
    pub(crate) fn change_duty(&self, key: PartitionKey, duty: Duty) {
        let mut assignment = self.assignment.lock();
        let is_due = assignment
            .by_partition
            .get(&key)
            .is_some_and(|it| it.duty != duty);
        if is_due && let Some((id, handle, leader_epoch)) = assignment.remove(key) {
            self.assign(&mut assignment, id, handle.leader_id, leader_epoch, duty);
        }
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
        if let Some((id, handle, leader_epoch)) = assignment.remove(key) {
            self.assign(assignment, id, handle.leader_id, leader_epoch, handle.duty);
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
        duty: Duty,
    ) {
        let count = assignment.fetchers_per_leader;
        let of_leader = assignment.fetchers.iter().filter(|it| it.leader_id == leader_id);
        let index = of_leader.clone().count() as u32;
        let candidates = of_leader.filter(|it| it.duty == duty).take(count as usize);
        // Until the leader has all its fetchers, each partition gets a new one.
        let existing = candidates.clone().count() as u32;
        let handle = match candidates.min_by_key(|handle| handle.fetcher.lock().partition_count()) {
            Some(handle) if existing == count => handle.clone(),
            _ => {
                let mut config = self.config;
                if duty == Duty::FillingNewReplicas {
                    config.wait_max_ms = config.wait_max_ms.min(FILLING_WAIT_MS_MAX);
                }
                let fetcher = Mutex::new(ReplicaFetcher::new(self.node_id, config));
                let handle = Arc::new(FetcherHandle {
                    leader_id,
                    index,
                    duty,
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
    /// Returns the partition with its fetcher and leader epoch.
    fn remove(&mut self, key: PartitionKey) -> Option<(TopicIdPartition, Arc<FetcherHandle>, i32)> {
        let handle = self.by_partition.remove(&key)?;
        let (id, leader_epoch) = handle.fetcher.lock().remove(key)?;
        Some((id, handle, leader_epoch))
    }
}
