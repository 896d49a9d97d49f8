//! Where the replicas of a cluster are at one moment, and how large. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::differences::Differences;
use kavka_concepts::TopicPartition;

/// A disk that is fuller than this gives replicas away.
pub(super) const FULL_PERCENT: u64 = 85;
/// Moves fill a disk only this far, so that the next writes do not make it full.
pub(super) const FILL_PERCENT: u64 = 80;
/// The hard limit. A drain that finds no other room fills a disk this far. So may any move for a short time,
/// while the replica that makes room for it has not left yet.
pub(super) const BRIM_PERCENT: u64 = 95;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layout {
    /// By id. Each broker that a partition names is among them.
    pub brokers: Vec<Broker>,
    /// By name.
    pub(crate) partitions: Vec<PartitionLayout>,
    /// These brokers get no leaderships, because they are in maintenance or have a slow disk.
    pub(super) avoided_leaders: Vec<i32>,
    /// These brokers get no replicas from others either.
    pub(super) in_maintenance: BTreeSet<i32>,
    pub(super) topic_ids: BTreeMap<Arc<str>, u128>,
    /// For each topic, how long each live broker would keep its records. It is empty if all brokers agree.
    /// A topic whose retention is unknown has an entry without brokers.
    pub(super) retentions: BTreeMap<Arc<str>, BTreeMap<i32, Retention>>,
    pub(super) differences: Differences,
}

/// What a broker keeps of a topic. `u64::MAX` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Retention {
    pub(super) ms: u64,
    pub(super) bytes: u64,
    pub(super) is_compacted: bool,
    /// The topic is tiered, and the broker has no tiered storage. It would exit if it got a replica.
    pub(super) lacks_tiers: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Broker {
    pub id: i32,
    pub(super) is_live: bool,
    pub rack: Option<String>,
    pub(super) disks: Vec<Disk>,
}

/// A log directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Disk {
    pub(super) path: String,
    pub(super) is_offline: bool,
    pub(super) is_cordoned: bool,
    pub(super) total_bytes: Option<u64>,
    /// The replicas and future copies that its broker reports, whether or not the metadata has them.
    pub(super) replica_count: usize,
    pub(super) replica_bytes: u64,
    /// What else fills its file system.
    pub(super) other_bytes: u64,
    /// True if no other log directory seems to be on its file system.
    pub(super) is_alone: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PartitionLayout {
    pub(super) name: TopicPartition,
    /// The size of its largest replica.
    pub(super) bytes: u64,
    pub(super) leader: Option<i32>,
    pub(super) isr: Vec<i32>,
    /// During a reassignment, these are its target.
    pub(super) replicas: Vec<Replica>,
    pub(super) adding: Vec<i32>,
    pub(super) removing: Vec<Replica>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Replica {
    pub(super) broker: i32,
    /// A position in the broker's disks. An offline replica has none, nor has one that is being created.
    pub(super) disk: Option<usize>,
    pub(super) bytes: u64,
    /// True if its broker is down or its disk has failed.
    pub(super) is_offline: bool,
    /// The disk and the size of a copy that will replace it on the same broker.
    pub(super) future: Option<(usize, u64)>,
}

/// What is to be emptied.
#[derive(Debug, Clone, Default)]
pub struct Drain {
    pub(super) brokers: BTreeSet<i32>,
    /// If there are any, only these directories of the brokers.
    pub(super) paths: BTreeSet<String>,
    /// These brokers stay, but lose the replicas of their failed disks.
    pub(super) failed: BTreeSet<i32>,
}

impl Layout {
    /// A broker that is named only by a partition is down.
    pub(super) fn new(mut brokers: Vec<Broker>, mut partitions: Vec<PartitionLayout>) -> Self {
        let mut ids: BTreeSet<i32> = brokers.iter().map(|broker| broker.id).collect();
        for replica in partitions.iter().flat_map(PartitionLayout::all_replicas) {
            let is_missing = ids.insert(replica.broker);
            if is_missing {
                brokers.push(Broker {
                    id: replica.broker,
                    ..Broker::default()
                });
            }
        }
        brokers.sort_by_key(|broker| broker.id);
        partitions.sort_by(|a, b| a.name.cmp(&b.name));
        Self {
            brokers,
            partitions,
            ..Self::default()
        }
    }

    pub(super) fn broker(&self, id: i32) -> Option<&Broker> {
        let position = self.brokers.binary_search_by_key(&id, |broker| broker.id);
        self.brokers.get(position.ok()?)
    }

    pub(super) fn is_live(&self, id: i32) -> bool {
        self.broker(id).is_some_and(|broker| broker.is_live)
    }

    pub(super) fn live_brokers(&self) -> BTreeSet<i32> {
        self.brokers
            .iter()
            .filter(|it| it.is_live)
            .map(|it| it.id)
            .collect()
    }

    pub(super) fn partition(&self, name: &TopicPartition) -> Option<&PartitionLayout> {
        let position = self.partitions.binary_search_by(|each| each.name.cmp(name));
        self.partitions.get(position.ok()?)
    }

    pub(super) fn disk_of(&self, replica: &Replica) -> Option<&Disk> {
        self.broker(replica.broker)?.disks.get(replica.disk?)
    }

    /// True unless the partition's move lacks a leader to copy from, or a broker to copy to.
    pub(super) fn can_end(&self, partition: &PartitionLayout) -> bool {
        partition.leader.is_some() && partition.adding.iter().all(|id| self.is_live(*id))
    }

    /// True if the broker would delete records that a replica of the partition keeps, or if that is unknown.
    pub(super) fn would_keep_less(&self, broker: i32, partition: &PartitionLayout) -> bool {
        let Some(retentions) = self.retentions.get(&partition.name.topic) else {
            return false;
        };
        let mut present = partition
            .all_replicas()
            .filter_map(|it| retentions.get(&it.broker));
        retentions.get(&broker).is_none_or(|new| {
            present.any(|old| {
                new.ms < old.ms || new.bytes < old.bytes || (new.is_compacted && !old.is_compacted)
            }) || new.lacks_tiers
        })
    }

    /// Says why the broker cannot store the partition, or why it would behave differently there.
    pub(super) fn objection(&self, broker: i32, partition: &PartitionLayout) -> Option<String> {
        let topic = &partition.name.topic;
        if !self.would_keep_less(broker, partition) {
            return self.differences.of(broker, topic).map(str::to_owned);
        }
        Some(match self.retentions.get(topic)?.get(&broker) {
            None => {
                format!("The retention of {topic} is unknown. A move needs DescribeConfigs on the topic.")
            }
            Some(it) if it.lacks_tiers => {
                format!("Broker {broker} lacks the tiered storage that {topic} needs.")
            }
            Some(_) => format!(
                "Broker {broker} would keep the records of {topic} for less time. Give the topic a retention and a \
                 cleanup.policy of its own, or the brokers the same ones."
            ),
        })
    }

    /// A replica that has left a disk stays there for `file.delete.delay.ms`, and looks like other files
    /// meanwhile. So this caps each disk's `other_bytes` at its `earlier` value, or else a disk that was just
    /// relieved would seem full again.
    pub(super) fn overlook_leftovers(&mut self, earlier: &Self) {
        for broker in &mut self.brokers {
            let Some(old_broker) = earlier.broker(broker.id) else {
                continue;
            };
            for old in &old_broker.disks {
                // The earlier figure holds only for a disk that still has the same size.
                if let Some(disk) = broker.disks.iter_mut().find(|disk| disk.path == old.path)
                    && disk.total_bytes == old.total_bytes
                {
                    disk.other_bytes = disk.other_bytes.min(old.other_bytes);
                }
            }
        }
    }

    /// The partitions whose preferred leader could lead, but does not.
    pub fn due_elections(&self, drain: &Drain) -> Vec<TopicPartition> {
        let is_due = |partition: &&PartitionLayout| {
            let (Some(preferred), Some(leader)) = (partition.replicas.first(), partition.leader) else {
                return false;
            };
            let can_lead = partition.isr.contains(&preferred.broker)
                && !preferred.is_offline
                && !self.avoided_leaders.contains(&preferred.broker);
            leader != preferred.broker && can_lead && !drain.covers(self, preferred)
        };
        let due = self.partitions.iter().filter(is_due).filter(|it| !it.is_moving());
        due.map(|partition| partition.name.clone()).collect()
    }
}

impl Broker {
    pub(super) fn is_open(&self) -> bool {
        self.disks.iter().any(Disk::is_open)
    }

    pub(super) fn replica_count(&self) -> usize {
        self.disks.iter().map(|disk| disk.replica_count).sum()
    }
}

impl Disk {
    /// Whether it may receive replicas.
    pub(super) fn is_open(&self) -> bool {
        !self.is_offline && !self.is_cordoned
    }

    /// True if it shares its file system with other log directories, and other files take over half of that.
    pub(super) fn is_shared(&self) -> bool {
        !self.is_alone && self.total_bytes.is_some_and(|total| self.other_bytes > total / 2)
    }

    /// The bytes of replicas that fill the disk to `percent`. On a shared disk, the other files alone may
    /// exceed `percent` of the whole. So there `percent` applies to the space that those files leave.
    pub(super) fn limit(&self, percent: u64) -> u64 {
        match self.total_bytes {
            None => u64::MAX,
            Some(total) if self.is_shared() => total.saturating_sub(self.other_bytes) / 100 * percent,
            Some(total) => (total / 100 * percent).saturating_sub(self.other_bytes),
        }
    }

    /// How full the disk would be with these bytes of replicas, if its size is known.
    pub(super) fn percent_with(&self, replica_bytes: u64) -> Option<u64> {
        let used = self.other_bytes.saturating_add(replica_bytes);
        used.saturating_mul(100).checked_div(self.total_bytes?)
    }
}

impl PartitionLayout {
    pub(super) fn brokers(&self) -> Vec<i32> {
        self.replicas.iter().map(|replica| replica.broker).collect()
    }

    pub(super) fn all_replicas(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().chain(&self.removing)
    }

    pub(super) fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    pub(super) fn is_moving(&self) -> bool {
        self.is_reassigning() || self.replicas.iter().any(|replica| replica.future.is_some())
    }
}

impl Drain {
    pub(super) fn is_active(&self) -> bool {
        !self.brokers.is_empty() || !self.failed.is_empty()
    }

    pub(super) fn covers_disk(&self, broker: i32, disk: &Disk) -> bool {
        self.brokers.contains(&broker) && (self.paths.is_empty() || self.paths.contains(&disk.path))
    }

    /// True if the replica lies on a broker or disk that is to be emptied.
    pub(super) fn covers(&self, layout: &Layout, replica: &Replica) -> bool {
        if !self.brokers.contains(&replica.broker) {
            return replica.is_offline && self.failed.contains(&replica.broker);
        }
        if self.paths.is_empty() {
            return true;
        }
        if let Some(disk) = layout.disk_of(replica) {
            return self.paths.contains(&disk.path);
        }
        // A broker does not say which of its failed disks had a replica. So an offline replica counts if any
        // of the drained disks has failed.
        let mut disks = layout.broker(replica.broker).into_iter().flat_map(|it| &it.disks);
        replica.is_offline && disks.any(|disk| disk.is_offline && self.paths.contains(&disk.path))
    }
}
