//! What a client knows about the nodes of its cluster, and its idle connections to them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;

use super::{CoordinatorKind, Node};
use kavka_client::{Address, Peer, Pipeline};

/// A connection is made only if all others to its node are busy, so a client has no more than it has once
/// needed at a time. With a low limit, a mirror of many brokers would close and open some all the time.
const IDLE_PEERS_OF_A_NODE_MAX: usize = 64;
/// `close_spare_connections` leaves this many for each node.
const IDLE_PEERS_AFTER_BURST_MAX: usize = 2;
/// When this many coordinators are cached, all are forgotten, which bounds the memory of the cache.
const COORDINATORS_MAX: usize = 100_000;
const FORMER_NODES_MAX: usize = 16;
/// The address of a node that is gone may pass to a stranger, to whom the client must not keep logging in.
const FORMER_NODE_MEMORY: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct Nodes {
    addresses: BTreeMap<i32, Address>,
    /// The latest list of nodes. Unlike `addresses`, it keeps those that have failed.
    pub(super) listed: Vec<Node>,
    /// The nodes that only earlier lists had, the latest one first, and when each was last known to exist.
    former: Vec<(Node, Instant)>,
    /// See `Cluster::keep_to_listed_nodes`.
    keeps_to_listed: bool,
    /// Known only to a client that was given `bootstrap.controllers`.
    pub(super) active_controller: Option<i32>,
    /// A client stays with one node while it answers, so that it does not see metadata go back in time.
    pub(super) preferred: Option<Address>,
    /// The nodes whose metadata listed no brokers, the latest one last. They are asked after all others.
    demoted: Vec<Address>,
    pub(super) has_had_contact: bool,
    coordinators: HashMap<(CoordinatorKind, String), Node>,
    idle: HashMap<Address, Vec<Peer>>,
    /// These are idle too.
    pub(super) pipelines: HashMap<Address, Pipeline>,
}

impl Nodes {
    pub(super) fn replace(&mut self, nodes: &[Node]) {
        self.addresses = nodes.iter().map(|node| (node.id, node.address.clone())).collect();
        self.demoted.clear();
        let earlier = std::mem::replace(&mut self.listed, nodes.to_vec());
        self.former
            .splice(..0, earlier.into_iter().map(|node| (node, Instant::now())));
        self.former
            .retain(|(node, _)| !self.addresses.contains_key(&node.id));
        self.former.truncate(FORMER_NODES_MAX);
    }

    pub(super) fn known_addresses(&self, bootstrap: &[Address]) -> Vec<Address> {
        let recent = self
            .former
            .iter()
            .filter(|(_, seen)| seen.elapsed() < FORMER_NODE_MEMORY);
        let nodes = self.listed.iter().chain(recent.map(|(node, _)| node));
        distinct(nodes.map(|node| &node.address).chain(bootstrap))
    }

    pub(super) fn keep_known(&mut self, address: &Address) {
        for (_, seen) in self
            .former
            .iter_mut()
            .filter(|(node, _)| node.address == *address)
        {
            *seen = Instant::now();
        }
    }

    pub(super) fn keep_to_listed(&mut self) {
        self.keeps_to_listed = true;
        let is_unlisted = |address: &mut Address| self.listed.iter().all(|node| node.address != *address);
        if self.preferred.take_if(is_unlisted).is_some() {
            self.coordinators.clear();
        }
    }

    pub(super) fn address_of(&self, id: i32) -> Option<Address> {
        self.addresses.get(&id).cloned()
    }

    /// The addresses to ask about the cluster, the most promising first.
    pub(super) fn candidates(&self, bootstrap: &[Address]) -> Vec<Address> {
        let reserve = match self.keeps_to_listed {
            true => Vec::from_iter(self.listed.iter().map(|node| &node.address)),
            false => Vec::from_iter(bootstrap),
        };
        let mut candidates = distinct(
            self.preferred
                .iter()
                .chain(self.addresses.values())
                .chain(reserve),
        );
        // `None` sorts first, so the demoted nodes move to the end.
        candidates.sort_by_key(|address| self.demoted.iter().position(|each| each == address));
        candidates
    }

    /// Makes the preferred node the last of the candidates, after its metadata has listed no brokers.
    pub(super) fn demote_preferred(&mut self) {
        if let Some(address) = self.preferred.take() {
            self.demoted.retain(|each| *each != address);
            self.demoted.push(address);
        }
    }

    /// The coordinators go too, because they are the word of the node that was preferred so far.
    pub(super) fn prefer(&mut self, address: Address) {
        self.preferred = Some(address);
        self.coordinators.clear();
    }

    /// Makes the next request to this node begin with a look at the cluster, since the node may have moved.
    pub(super) fn forget(&mut self, address: &Address) {
        self.addresses.retain(|_, each| each != address);
        self.preferred.take_if(|each| each == address);
        self.coordinators.retain(|_, node| node.address != *address);
        self.idle.remove(address);
        self.pipelines.remove(address);
    }

    pub(super) fn coordinator(&self, kind: CoordinatorKind, key: &str) -> Option<Node> {
        self.coordinators.get(&(kind, key.to_owned())).cloned()
    }

    pub(super) fn set_coordinator(&mut self, kind: CoordinatorKind, key: &str, node: Option<Node>) {
        if self.coordinators.len() >= COORDINATORS_MAX {
            self.coordinators.clear();
        }
        match node {
            Some(node) => self.coordinators.insert((kind, key.to_owned()), node),
            None => self.coordinators.remove(&(kind, key.to_owned())),
        };
    }

    pub(super) fn take_idle(&mut self, address: &Address) -> Option<Peer> {
        self.idle.get_mut(address)?.pop()
    }

    pub(super) fn has_idle(&self, address: &Address) -> bool {
        self.idle.get(address).is_some_and(|idle| !idle.is_empty())
    }

    pub(super) fn keep_idle(&mut self, peer: Peer) {
        let idle = self.idle.entry(peer.address().clone()).or_default();
        if idle.len() < IDLE_PEERS_OF_A_NODE_MAX {
            idle.push(peer);
        }
    }

    /// For a client that lives on after a burst of calls.
    pub(super) fn close_spare_connections(&mut self) {
        self.idle
            .values_mut()
            .for_each(|idle| idle.truncate(IDLE_PEERS_AFTER_BURST_MAX));
    }
}

fn distinct<'a>(addresses: impl Iterator<Item = &'a Address>) -> Vec<Address> {
    let mut seen = HashSet::new();
    addresses.filter(|each| seen.insert(*each)).cloned().collect()
}

#[cfg(test)]
mod nodes_test {
    use super::*;
    use crate::test_support::fake_node;
    use crate::{ClientSettings, Cluster, Properties, text};
    use kavka_protocol::messages::MetadataResponse;
    use kavka_protocol::messages::metadata_response::MetadataResponseBroker;

    #[tokio::test(start_paused = true)]
    async fn former_node_is_forgotten_unless_it_shows_life() {
        let address = |id| Address::new("host", id as u16);
        let all = [1, 2, 3].map(|id| Node {
            id,
            address: address(id),
            rack: None,
        });
        let mut nodes = Nodes::default();
        nodes.replace(&all);
        nodes.replace(&all[..1]);
        for known in [&[1, 2, 3][..], &[1, 3]] {
            tokio::time::sleep(FORMER_NODE_MEMORY / 2).await;
            nodes.keep_known(&address(3));
            assert_eq!(
                nodes.known_addresses(&[]),
                Vec::from_iter(known.iter().copied().map(address))
            );
        }
    }

    #[tokio::test]
    async fn a_node_that_knows_no_brokers_gives_way_to_the_next_address() {
        let ignorant = fake_node(|_| Some(MetadataResponse::default())).await;
        let healthy = fake_node(|_| {
            let broker = MetadataResponseBroker::default()
                .with_host(text("127.0.0.1"))
                .with_port(1);
            Some(MetadataResponse::default().with_brokers(vec![broker]))
        });
        let mut properties = Properties::default();
        properties.set("bootstrap.servers", format!("{ignorant},{}", healthy.await));
        properties.set("default.api.timeout.ms", 10_000);
        let cluster = Cluster::new(ClientSettings::new(&properties).unwrap());
        assert_eq!(cluster.make_first_contact().await, Ok(()));
    }
}
