//! Compares the listeners that the running brokers advertise. Pure.
//!
//! A tool cannot do that, because it is told only of the listener by which it comes.

use std::collections::BTreeMap;

use kavka_client::{Address, is_loopback};
use kavka_concepts::node_report::TroubleKind;
use kavka_concepts::trouble_list::TroubleList;
use kavka_metadata::MetadataImage;

pub(super) fn add_listener_troubles(
    list: &mut TroubleList,
    image: &MetadataImage,
    inter_broker_listener: &str,
) {
    let running = || image.cluster.brokers.values().filter(|broker| !broker.fenced);
    // Brokers on different machines may all have a listener at localhost, for their own probes.
    let are_apart = running()
        .filter_map(|broker| broker.listener(inter_broker_listener))
        .any(|endpoint| !is_loopback(&endpoint.host));
    let mut listeners = BTreeMap::<&str, BTreeMap<(&str, u16), Vec<i32>>>::new();
    for broker in running() {
        for endpoint in &broker.listeners {
            let addresses = listeners.entry(&endpoint.name).or_default();
            let brokers = addresses.entry((&endpoint.host, endpoint.port)).or_default();
            brokers.push(broker.id);
        }
    }
    for (name, addresses) in listeners {
        let lacking = running().filter(|broker| broker.listener(name).is_none());
        let brokers = Vec::from_iter(lacking.map(|broker| broker.id));
        if !brokers.is_empty() {
            let listener = name.to_owned();
            list.add(None, TroubleKind::ListenerMissing { listener, brokers });
        }
        for ((host, port), brokers) in addresses {
            if brokers.len() > 1 && !(are_apart && is_loopback(host)) {
                let (listener, address) = (name.to_owned(), Address::new(host, port).to_string());
                list.add(
                    None,
                    TroubleKind::SharedAddress {
                        listener,
                        address,
                        brokers,
                    },
                );
            }
        }
    }
}
