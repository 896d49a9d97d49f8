//! The partitions for which a share group has state at the share coordinators. Pure.
//!
//! ```text
//! no state --> initializing --> initialized --> deleting --> no state
//! ```
//!
//! Every partition that may have state is in one of the lists, so that deleting the group leaves none behind.
//! While its offset is being altered, a partition is both initialized and initializing.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use kavka_protocol::StrBytes;

#[derive(Debug, Clone, PartialEq, Default)]
pub struct StateTopic {
    pub name: StrBytes,
    pub partitions: BTreeSet<i32>,
}

pub type StateTopics = BTreeMap<Uuid, StateTopic>;

#[derive(Debug, Clone, PartialEq, Default)]
pub struct StatePartitions {
    pub(crate) initializing: StateTopics,
    pub initialized: StateTopics,
    /// The names of topics that lose the state of all their partitions.
    pub(crate) deleting: BTreeMap<Uuid, StrBytes>,
}

fn add(topics: &mut StateTopics, topic_id: Uuid, name: &StrBytes, partition: i32) {
    let topic = topics.entry(topic_id).or_default();
    topic.name = name.clone();
    topic.partitions.insert(partition);
}

impl StatePartitions {
    pub fn is_empty(&self) -> bool {
        self.initializing.is_empty() && self.initialized.is_empty() && self.deleting.is_empty()
    }

    /// The topics of all three lists, with their names.
    pub fn topics(&self) -> BTreeMap<Uuid, StrBytes> {
        let listed = self.initializing.iter().chain(&self.initialized);
        let mut topics = self.deleting.clone();
        topics.extend(listed.map(|(topic_id, topic)| (*topic_id, topic.name.clone())));
        topics
    }

    pub(crate) fn initialized_count(&self, topic_id: Uuid) -> usize {
        self.initialized
            .get(&topic_id)
            .map_or(0, |topic| topic.partitions.len())
    }

    /// An initialization replaces whatever state an unfinished deletion has left.
    pub(crate) fn begin_initializing(&mut self, topic_id: Uuid, name: &StrBytes, partition: i32) {
        self.deleting.remove(&topic_id);
        add(&mut self.initializing, topic_id, name, partition);
    }

    /// Does nothing unless the partition is still initializing.
    pub(crate) fn end_initializing(&mut self, topic_id: Uuid, partition: i32) {
        let Some(topic) = self.initializing.get_mut(&topic_id) else {
            return;
        };
        if topic.partitions.remove(&partition) {
            add(&mut self.initialized, topic_id, &topic.name, partition);
        }
        if topic.partitions.is_empty() {
            self.initializing.remove(&topic_id);
        }
    }

    pub(crate) fn begin_deleting(&mut self, topic_id: Uuid, name: StrBytes) {
        self.forget(topic_id);
        self.deleting.insert(topic_id, name);
    }

    pub fn forget(&mut self, topic_id: Uuid) {
        self.initializing.remove(&topic_id);
        self.initialized.remove(&topic_id);
        self.deleting.remove(&topic_id);
    }
}
