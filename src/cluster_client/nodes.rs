//! What a client knows about the nodes of its cluster, and its idle connections to them.

use std::collections::{BTreeMap, HashMap};

use super::{CoordinatorKind, Node};
use crate::client::{Address, Peer};

const IDLE_PEERS_OF_A_NODE_MAX: usize = 8;
const COORDINATORS_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(super) struct Nodes {
    addresses: BTreeMap<i32, Address>,
    /// Only a client of the controllers knows it.
    pub(super) active_controller: Option<i32>,
    /// A client stays with one node while it answers, so that it does not see metadata go back in time.
    pub(super) preferred: Option<Address>,
    pub(super) has_had_contact: bool,
    coordinators: HashMap<(CoordinatorKind, String), Node>,
    idle: HashMap<Address, Vec<Peer>>,
}

impl Nodes {
    pub(super) fn replace(&mut self, nodes: &[Node]) {
        self.addresses = nodes.iter().map(|node| (node.id, node.address.clone())).collect();
    }

    pub(super) fn address_of(&self, id: i32) -> Option<Address> {
        self.addresses.get(&id).cloned()
    }

    /// The addresses to ask about the cluster, the most promising first.
    pub(super) fn candidates(&self, bootstrap: &[Address]) -> Vec<Address> {
        let mut candidates = Vec::new();
        for address in self
            .preferred
            .iter()
            .chain(self.addresses.values())
            .chain(bootstrap)
        {
            if !candidates.contains(address) {
                candidates.push(address.clone());
            }
        }
        candidates
    }

    /// Makes the next request to this node begin with a look at the cluster, since the node may have moved.
    pub(super) fn forget(&mut self, address: &Address) {
        self.addresses.retain(|_, each| each != address);
        self.preferred.take_if(|each| each == address);
        self.coordinators.retain(|_, node| node.address != *address);
        self.idle.remove(address);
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

    pub(super) fn keep_idle(&mut self, peer: Peer) {
        let idle = self.idle.entry(peer.address().clone()).or_default();
        if idle.len() < IDLE_PEERS_OF_A_NODE_MAX {
            idle.push(peer);
        }
    }
}
