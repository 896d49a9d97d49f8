//! Looks up the names of other nodes as soon as they are known.
//!
//! A fail-over makes a node connect to others that it has never needed before. That must work even if the
//! name server has failed too. So `look_up_ahead` resolves each name in the background, and remembers the
//! addresses for later connections.

use std::collections::BTreeSet;
use std::sync::Arc;

use kavka_client::look_up_ahead;
use kavka_config::KafkaConfig;
use kavka_metadata::{MetadataDelta, MetadataImage, MetadataPublisher};

pub(crate) struct PeerNames(pub Arc<KafkaConfig>);

impl MetadataPublisher for PeerNames {
    fn name(&self) -> &'static str {
        "PeerNames"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        changed_hosts(&self.0, delta, image)
            .into_iter()
            .for_each(look_up_ahead);
    }
}

/// The hosts of the listeners that this node may connect to, on the nodes that have registered or changed.
fn changed_hosts<'a>(
    config: &'a KafkaConfig,
    delta: &MetadataDelta,
    image: &'a MetadataImage,
) -> BTreeSet<&'a str> {
    let controllers = delta.changed_controllers().iter();
    let controllers = controllers
        .filter(|id| **id != config.node_id)
        .filter_map(|id| image.cluster.controllers.get(id))
        .flat_map(|controller| &controller.listeners)
        .filter(|listener| *listener.name == *config.controller_listener_name());
    let mut hosts: BTreeSet<&str> = controllers.map(|listener| &*listener.host).collect();
    if config.is_broker() {
        for id in delta.changed_brokers().iter().filter(|id| **id != config.node_id) {
            if let Some(broker) = image.cluster.broker(*id)
                && let Some(listener) = broker.listener(&config.inter_broker_listener_name)
            {
                hosts.insert(&*listener.host);
            }
        }
    }
    // The static voters are in the configuration, so they are looked up with the first image.
    if delta.previous().is_empty() {
        hosts.extend(config.controller_quorum_voters.iter().map(|voter| &*voter.host));
    }
    hosts
}

#[cfg(test)]
mod peer_names_test {
    use super::*;
    use kavka_protocol::records::metadata::register_broker_record::BrokerEndpoint;
    use kavka_protocol::records::metadata::{MetadataRecord, RegisterBrokerRecord};

    #[test]
    fn voters_and_the_inner_listeners_of_other_brokers_are_looked_up() {
        let voters = ("controller.quorum.voters", "1@localhost:9093,7@voter:9093");
        let config =
            KafkaConfig::development_with(&[voters, ("controller.quorum.bootstrap.servers", "")]).unwrap();
        let mut delta = MetadataDelta::new(Arc::default());
        for id in [1, 2] {
            let endpoint = |name: &'static str| {
                let mut endpoint = BrokerEndpoint::default();
                (endpoint.name, endpoint.host) = (name.into(), format!("{name}-{id}").into());
                endpoint
            };
            let mut record = RegisterBrokerRecord::default();
            (record.broker_id, record.end_points) = (id, ["OUTSIDE", "PLAINTEXT"].map(endpoint).into());
            delta.replay(&MetadataRecord::RegisterBroker(record)).unwrap();
        }
        let hosts = changed_hosts(&config, &delta, delta.next());
        assert_eq!(hosts, ["PLAINTEXT-2", "localhost", "voter"].into());
    }
}
