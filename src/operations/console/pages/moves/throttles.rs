//! The rate to which the copy of a new replica is limited.
//!
//! A broker's rate holds only for the replicas that their topic lists, and all of those share it. Both the
//! leader and the new replica can be throttled.

use maud::{Html, html};

use crate::pages::confirmation;
use crate::view::text;
use crate::visit::Visit;
use kavka_cluster_client::Metadata;
use kavka_cluster_client::admin::configs::{
    ByResource, ConfigEntry, FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS,
};
use kavka_concepts::{ConfigResource, TopicPartition};

#[derive(Default)]
pub(super) struct Throttles {
    configs: ByResource<Vec<ConfigEntry>>,
    metadata: Metadata,
}

/// The rate of a replica that has no throttle, which is also Kafka's default.
const UNLIMITED: u64 = i64::MAX.cast_unsigned();

impl Throttles {
    /// What cannot be read is shown as unknown.
    pub(super) async fn read(visit: &Visit, partitions: &[&TopicPartition], brokers: &[i32]) -> Self {
        let topics = confirmation::topics_of(partitions.iter().copied());
        let mut resources = Vec::from_iter(topics.iter().map(|topic| ConfigResource::topic(topic)));
        resources.extend(brokers.iter().map(|id| ConfigResource::broker(*id)));
        let keys = [LEADER_RATE, FOLLOWER_RATE, LEADER_REPLICAS, FOLLOWER_REPLICAS];
        let cluster = visit.cluster_with_short_timeouts();
        let (configs, metadata) = tokio::join!(
            cluster.describe_configs(&resources, Some(&keys)),
            cluster.metadata(Some(&topics))
        );
        Self {
            configs: configs.unwrap_or_default(),
            metadata: metadata.unwrap_or_default(),
        }
    }

    /// The value is empty if the config is not set, and `None` if it is not known.
    fn value(&self, resource: &ConfigResource, key: &str) -> Option<&str> {
        let entries = self.configs.get(resource)?.as_ref().ok()?;
        match entries.iter().find(|entry| entry.name.as_str() == key) {
            Some(entry) => entry.value.as_ref().map(|value| value.as_str()),
            None => Some(""),
        }
    }

    fn rate_at(&self, partition: &TopicPartition, broker: i32, [list, rate]: [&str; 2]) -> Option<u64> {
        let own = format!("{}:{broker}", partition.partition);
        let list = self.value(&ConfigResource::topic(&partition.topic), list)?;
        if !list.split(',').any(|entry| ["*", &own].contains(&entry.trim())) {
            return Some(UNLIMITED);
        }
        match self.value(&ConfigResource::broker(broker), rate)? {
            "" => Some(UNLIMITED),
            rate => rate.trim().parse().ok(),
        }
    }

    fn rate(&self, partition: &TopicPartition, new_replica: i32) -> Option<u64> {
        let leader = self.metadata.partition(partition).ok()?.leader?;
        let sending = self.rate_at(partition, leader, [LEADER_REPLICAS, LEADER_RATE])?;
        let receiving = self.rate_at(partition, new_replica, [FOLLOWER_REPLICAS, FOLLOWER_RATE])?;
        Some(sending.min(receiving))
    }

    pub(super) fn shown(&self, partition: &TopicPartition, new_replica: i32) -> Html {
        html! {
            @match self.rate(partition, new_replica) {
                None => "throttle unknown",
                Some(UNLIMITED) => "no throttle",
                Some(rate) => { "throttled to " (text::bytes(rate)) "/s" },
            }
        }
    }
}
