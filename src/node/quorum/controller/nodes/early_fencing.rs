//! Decides when a dead broker is fenced before its session times out, and when another process may take its
//! id. Pure.
//!
//! `liveness.rs` finds a broker dead when its connection is gone and none of its listeners accepts a new one.
//!
//! Sessions that time out end in the order of the deaths, so the broker that lived longest stays in the ISR
//! longest. Early fencing must keep that order. A follower whose machine has lost power is silent and still
//! unfenced; if its leader were fenced before it, it would be elected and waited for. So each peer of a dead
//! broker must first show life, or be found dead too.
//!
//! A new process with a log directory of the old one does not prove a restart, because a cloned disk has the
//! same directory id. Only refused connections show that the old process is gone. That is why a starting
//! broker refuses connections until it is registered.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::heartbeats::{BrokerIdAndEpoch, Death};
use crate::state::ControllerState;
use kavka_io::clock::MonotonicMs;
use kavka_metadata::BrokerRegistration;
use kavka_metadata::lifecycle::incarnation;
use kavka_protocol::messages::BrokerRegistrationRequest;

impl ControllerState {
    /// True if the incarnation is that of the broker in this process.
    pub(super) fn is_own_broker(&self, broker_id: i32, incarnation: uuid::Uuid) -> bool {
        let own = self.config.own_broker_incarnation;
        broker_id == self.node_id() && own.is_some_and(|own| incarnation::is_same_process(own, incarnation))
    }

    /// The unfenced brokers in other processes that share an ISR or an ELR with this one.
    fn peers_of(&self, broker_id: i32) -> BTreeSet<i32> {
        let shared = self.partitions_where(|partition| {
            partition.isr.contains(&broker_id) || partition.elr.contains(&broker_id)
        });
        let mut peers = BTreeSet::new();
        peers.extend(shared.flat_map(|(_, _, partition)| partition.isr.iter().chain(&partition.elr)));
        peers.retain(|id: &i32| {
            let peer = self.image().cluster.alive_broker(*id);
            *id != broker_id && peer.is_some_and(|peer| !self.is_own_broker(*id, peer.incarnation_id))
        });
        peers
    }

    /// Notes that a broker was found dead, with `has_refused` if its machine refused connections. Returns
    /// true if the death is news, and the fencing of the broker now waits for peers to show life. Nothing
    /// changes if the broker is connected.
    pub(crate) fn note_death(&mut self, broker: BrokerIdAndEpoch, has_refused: bool) -> bool {
        let (broker_id, _) = broker;
        let death = Death {
            has_refused,
            silent_peers: self.peers_of(broker_id),
        };
        let is_unfenced = self.is_unfenced(broker);
        let Some(heartbeats) = &mut self.heartbeats else {
            return false;
        };
        let waits_for_peers = heartbeats.note_death(broker, death);
        waits_for_peers && is_unfenced
    }

    fn is_unfenced(&self, (id, epoch): BrokerIdAndEpoch) -> bool {
        let broker = self.image().cluster.alive_broker(id);
        broker.is_some_and(|broker| broker.epoch == epoch)
    }

    /// The brokers that were found dead and are not fenced yet, in the order of their last contacts.
    pub(crate) fn unfenced_dead(&self) -> Vec<(BrokerIdAndEpoch, &Death)> {
        let dead = self.heartbeats.iter().flat_map(|heartbeats| heartbeats.dead());
        dead.filter(|(broker, _)| self.is_unfenced(*broker)).collect()
    }

    /// The dead broker that may be fenced now: each of its silent peers is fenced already, or is dead too and
    /// was heard from later. If brokers 1 and 2 share an ISR and 1 fell silent first, then 1 goes before 2.
    pub(crate) fn next_dead_broker(&self) -> Option<BrokerIdAndEpoch> {
        let dead = self.unfenced_dead();
        for (place, (broker, death)) in dead.iter().enumerate() {
            let is_fenced = |peer: i32| self.image().cluster.alive_broker(peer).is_none();
            let has_died_later = |peer: i32| dead[place..].iter().any(|((id, _), _)| *id == peer);
            if death
                .silent_peers
                .iter()
                .all(|&peer| is_fenced(peer) || has_died_later(peer))
            {
                return Some(*broker);
            }
        }
        None
    }

    /// The registration that the request could replace early, if its process turns out to be gone.
    ///
    /// A known directory id suggests a restart, but proves nothing: a cloned disk has the same one.
    pub(super) fn restarted_broker(
        &self,
        now_ms: MonotonicMs,
        request: &BrokerRegistrationRequest,
    ) -> Option<&Arc<BrokerRegistration>> {
        let old = self.image().cluster.broker(request.broker_id.0)?;
        let heartbeats = self.heartbeats.as_ref()?;
        // The new process is a kavka ("signed" only means a fixed prefix in its incarnation id), it has a
        // directory of the old one, and the old one is not connected.
        let looks_like_restart = incarnation::is_signed(request.incarnation_id)
            && request.log_dirs.iter().any(|id| old.has_online_directory(*id))
            && !heartbeats.may_be_connected((old.id, old.epoch), now_ms);
        (looks_like_restart || self.is_own_broker(old.id, request.incarnation_id)).then_some(old)
    }

    /// True if the request may replace `old` although the session of that registration still runs.
    pub(super) fn may_replace_early(
        &self,
        now_ms: MonotonicMs,
        old: &BrokerRegistration,
        request: &BrokerRegistrationRequest,
    ) -> bool {
        if old.fenced {
            self.may_replace_fenced(now_ms, old, request)
        } else {
            self.may_replace_unfenced(old, request)
        }
    }

    /// Only the broker in this controller's own process may do this. That process is running, so its
    /// predecessor on this node is dead. And without peers there is no order of fencing to keep.
    fn may_replace_unfenced(&self, old: &BrokerRegistration, request: &BrokerRegistrationRequest) -> bool {
        if !self.is_own_broker(old.id, request.incarnation_id) {
            return false;
        }
        // If the old process is still connected, this node is a clone of it and not its successor.
        if let Some(heartbeats) = &self.heartbeats
            && heartbeats.is_connected((old.id, old.epoch))
        {
            return false;
        }
        self.peers_of(old.id).is_empty()
    }

    /// A fenced registration gives way if its process has shut down cleanly, if its ports refuse connections
    /// and the request looks like its restart, or if the same process registers again.
    fn may_replace_fenced(
        &self,
        now_ms: MonotonicMs,
        old: &BrokerRegistration,
        request: &BrokerRegistrationRequest,
    ) -> bool {
        let mut dead = self.heartbeats.iter().flat_map(|heartbeats| heartbeats.dead());
        let has_refused = dead.any(|(broker, death)| broker == (old.id, old.epoch) && death.has_refused);
        // A process writes its epoch into `.kafka_cleanshutdown` as its last act. A successor that can name
        // that epoch thus shows that the old process has ended. Switching fast failover off forbids early
        // registration, even after a clean shutdown.
        let has_shut_down =
            request.previous_broker_epoch == old.epoch && self.static_config().kavka_fast_failover_enable;
        has_shut_down
            || (has_refused && self.restarted_broker(now_ms, request).is_some())
            || incarnation::is_same_process(old.incarnation_id, request.incarnation_id)
    }
}

#[cfg(test)]
#[path = "early_fencing_test.rs"]
mod early_fencing_test;
