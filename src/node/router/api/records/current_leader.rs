//! Tells a client the new leader along with an error (KIP-951), from Produce 10 and Fetch 16 on.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::RequestContext;
use crate::context::ListenerView;
use kavka_metadata::partition::NO_LEADER;
use kavka_protocol::StrBytes;
use kavka_replica::TopicIdPartition;

/// A broker as one listener's clients reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderEndpoint {
    pub node_id: i32,
    pub host: StrBytes,
    pub port: i32,
    pub rack: Option<StrBytes>,
}

/// Looks up the leaders for one response in the newest metadata, and collects their endpoints.
pub struct CurrentLeaders {
    pub(super) view: Arc<ListenerView>,
    endpoints: BTreeMap<i32, LeaderEndpoint>,
}

impl CurrentLeaders {
    pub fn new(context: &RequestContext) -> Self {
        Self {
            view: context.listener_view().clone(),
            endpoints: BTreeMap::new(),
        }
    }

    /// Returns the leader's id and epoch, or -1 for both if the partition is unknown. It also keeps the
    /// endpoint of a live leader for `into_endpoints`.
    pub fn of(&mut self, partition: &TopicIdPartition) -> (i32, i32) {
        let (topic, index) = (
            &partition.topic_partition.topic,
            partition.topic_partition.partition,
        );
        let image = self.view.metadata.for_clients();
        let Some(registration) = image
            .topics
            .by_name(topic)
            .and_then(|topic| topic.partitions.get(&index))
        else {
            return (NO_LEADER, -1);
        };
        let (leader, leader_epoch) = (registration.leader, registration.leader_epoch);
        if let Some(broker) = image.cluster.alive_broker(leader)
            && let Some(endpoint) = broker.listener(&self.view.listener_name)
        {
            self.endpoints.insert(
                leader,
                LeaderEndpoint {
                    node_id: leader,
                    host: StrBytes::from_string(endpoint.host.to_string()),
                    port: i32::from(endpoint.port),
                    rack: broker
                        .rack
                        .as_ref()
                        .map(|rack| StrBytes::from_string(rack.to_string())),
                },
            );
        }
        (leader, leader_epoch)
    }

    pub(crate) fn into_endpoints(self) -> Vec<LeaderEndpoint> {
        self.endpoints.into_values().collect()
    }
}

#[cfg(test)]
impl CurrentLeaders {
    pub(super) fn of_no_cluster() -> Self {
        let view = ListenerView {
            refusals: crate::Refusals::new(Arc::new(kavka_io::clock::SystemClock::new())),
            sender: Default::default(),
            metadata: Default::default(),
            listener_name: "".into(),
        };
        Self {
            view: Arc::new(view),
            endpoints: BTreeMap::new(),
        }
    }
}
