//! Shows the cluster as a client of one listener sees it (Kafka's `KRaftMetadataCache`). A broker that lacks
//! this listener counts as offline.

use kavka_metadata::partition::PartitionRegistration;
use kavka_metadata::{BrokerRegistration, Endpoint, MetadataImage};
use kavka_protocol::StrBytes;
use kavka_protocol::messages::BrokerId;

#[derive(Clone, Copy)]
pub(crate) struct ClusterView<'a> {
    pub image: &'a MetadataImage,
    pub listener: &'a str,
}

/// A broker and its endpoint on the listener.
pub(crate) struct BrokerNode<'a> {
    pub broker: &'a BrokerRegistration,
    pub endpoint: &'a Endpoint,
}

impl BrokerNode<'_> {
    /// False if the broker is fenced, or if its replica is in a directory that has failed.
    pub fn serves(&self, partition: &PartitionRegistration) -> bool {
        let directory = partition.directory_of(self.broker.id);
        !self.broker.fenced && directory.is_none_or(|it| self.broker.may_serve_from(it))
    }

    pub fn id(&self) -> BrokerId {
        BrokerId(self.broker.id)
    }

    pub fn host(&self) -> StrBytes {
        StrBytes::from_string(self.endpoint.host.to_string())
    }

    pub fn port(&self) -> i32 {
        i32::from(self.endpoint.port)
    }

    pub fn rack(&self) -> Option<StrBytes> {
        self.broker
            .rack
            .as_ref()
            .map(|rack| StrBytes::from_string(rack.to_string()))
    }
}

impl<'a> ClusterView<'a> {
    /// Returns the broker, fenced or not, if it has the listener.
    pub fn node(self, id: i32) -> Option<BrokerNode<'a>> {
        let broker: &BrokerRegistration = self.image.cluster.broker(id)?;
        let endpoint = broker.listener(self.listener)?;
        Some(BrokerNode { broker, endpoint })
    }

    pub fn alive_node(self, id: i32) -> Option<BrokerNode<'a>> {
        self.node(id).filter(|node| !node.broker.fenced)
    }

    /// Returns the brokers that have the listener, sorted by id.
    pub fn nodes(self) -> impl Iterator<Item = BrokerNode<'a>> {
        let ids = self.image.cluster.brokers.keys();
        ids.filter_map(move |id| self.node(*id))
    }

    pub fn alive_nodes(self) -> impl Iterator<Item = BrokerNode<'a>> {
        self.nodes().filter(|node| !node.broker.fenced)
    }

    /// Clients are told that a random live broker is the controller, because each one forwards (KIP-590).
    /// Unlike the other methods, this one does not check that the broker has the listener.
    pub fn random_alive_broker_id(self) -> Option<i32> {
        let alive: Vec<i32> = self
            .image
            .cluster
            .brokers
            .values()
            .filter(|broker| !broker.fenced)
            .map(|broker| broker.id)
            .collect();
        match alive.len() {
            0 => None,
            count => Some(alive[fastrand::usize(..count)]),
        }
    }

    pub fn offline_replicas(self, partition: &PartitionRegistration) -> Vec<BrokerId> {
        partition
            .replicas
            .iter()
            .filter(|id| !self.node(**id).is_some_and(|node| node.serves(partition)))
            .map(|id| BrokerId(*id))
            .collect()
    }
}

pub fn broker_ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}
