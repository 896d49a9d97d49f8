//! The table of the partitions that this broker hosts.
//!
//! Each partition of each request is looked up here, so a reader takes no lock and writes to nothing that
//! other threads use. A change replaces the table by a copy that shares most of it.

use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::Partition;
use kavka_collections::shared_map::SharedMap;
use kavka_concepts::TopicPartition;

#[derive(Clone)]
pub(crate) enum HostedPartition {
    Online(Arc<Partition>),
    /// The log of the topic with this id is in an offline log directory.
    Offline(Uuid),
    /// The disk was too full to create the log of the topic with this id.
    WaitingForSpace(Uuid),
}

impl HostedPartition {
    pub fn topic_id(&self) -> Uuid {
        match self {
            Self::Online(partition) => partition.id().topic_id,
            Self::Offline(topic_id) | Self::WaitingForSpace(topic_id) => *topic_id,
        }
    }

    pub fn online(&self) -> Option<Arc<Partition>> {
        match self {
            Self::Online(partition) => Some(partition.clone()),
            Self::Offline(_) | Self::WaitingForSpace(_) => None,
        }
    }
}

type Table = SharedMap<TopicPartition, HostedPartition>;

#[derive(Default)]
pub(super) struct HostedPartitions {
    table: ArcSwap<Table>,
    changing: Mutex<()>,
}

impl HostedPartitions {
    pub(super) fn get(&self, name: &TopicPartition) -> Option<HostedPartition> {
        self.table.load().get(name).cloned()
    }

    pub(super) fn all(&self) -> Arc<Table> {
        self.table.load_full()
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Table) -> T) -> T {
        let _changing = self.changing.lock();
        let mut table = Table::clone(&self.table.load());
        let result = change(&mut table);
        self.table.store(Arc::new(table));
        result
    }
}

pub(super) fn partitions_of<'a>(table: &'a Table, topic: &str) -> impl Iterator<Item = &'a HostedPartition> {
    let [first, last] = [i32::MIN, i32::MAX].map(|index| TopicPartition::new(topic, index));
    table.range(first..=last).map(|(_, hosted)| hosted)
}
