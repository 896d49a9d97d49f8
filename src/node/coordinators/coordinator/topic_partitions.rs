//! The number of partitions over which a coordinator's keys are spread.
//!
//! A key must not move while the node runs, so the first count that is seen stays in force. Our controller
//! adds no partitions to these topics, but Apache Kafka's does. They take effect at the next start, and
//! existing state is then not found.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use super::partition_for::partition_for;
use kavka_metadata::{MetadataCache, MetadataImage};
use kavka_telemetry::error;

pub(crate) struct CoordinatorPartitions {
    topic: &'static str,
    /// Is used until the topic exists.
    configured: i32,
    metadata: MetadataCache,
    count: OnceLock<i32>,
    is_change_logged: AtomicBool,
}

impl CoordinatorPartitions {
    pub fn new(topic: &'static str, configured: i32, metadata: MetadataCache) -> Self {
        Self {
            topic,
            configured,
            metadata,
            count: OnceLock::new(),
            is_change_logged: AtomicBool::new(false),
        }
    }

    pub fn partition_for(&self, key: &str) -> i32 {
        partition_for(key, self.count_in(&self.metadata.load()))
    }

    fn count_in(&self, image: &MetadataImage) -> i32 {
        let Some(topic) = image.topics.by_name(self.topic) else {
            return self.count.get().copied().unwrap_or(self.configured);
        };
        let now = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let count = *self.count.get_or_init(|| now);
        if count != now && !self.is_change_logged.swap(true, Ordering::Relaxed) {
            error!(
                topic = self.topic,
                "the number of partitions has changed from {count} to {now}: coordinators use {count} until \
                 this node restarts, and will then not find the state that they have stored"
            );
        }
        count
    }
}

#[cfg(test)]
#[path = "topic_partitions_test.rs"]
mod topic_partitions_test;
