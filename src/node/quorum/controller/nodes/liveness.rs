//! Gathers the evidence that a broker is dead, long before its session expires.
//!
//! One fault at the controller must not look like many deaths, so all of this must hold:
//!
//! 1. The broker is disconnected: the connection of its last heartbeat has closed, or it has sent no
//!    heartbeat since this controller became active.
//! 2. None of its listeners accepts a connection at the address where it once did. Advertised addresses need
//!    not be reachable from controllers, so every controller, also a standby, tries them when the broker is
//!    unfenced. If none is reachable, only the session timeout applies.
//! 3. Another node (a bystander), if there is one, accepts a connection before and after that probe.
//!
//! No bystander is needed if a new process wants to register with the broker's id, and all the old listeners
//! refuse connections.
//!
//! A broker that is found dead may still be alive, and it leaves the ISR earlier than in Apache Kafka. That
//! is safe only if the controller compares the replicas' logs when none is known to be complete. So the
//! broker and all voters must be signed. `early_fencing.rs` decides what follows from the evidence.
//!
//! The bystanders are the other unfenced brokers that this controller has reached before, or the other voters
//! if there is no such broker. A controller registers its signature only from `metadata.version` 3.7-IV0 on,
//! so below that level only a quorum of one voter acts on the evidence.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kavka_io::clock::MonotonicMs;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::heartbeats::BrokerIdAndEpoch;
use crate::runtime::context::ControllerContext;
use crate::runtime::service::{ControllerService, ControllerStatus};
use crate::runtime::worker::ControllerEvent;
use crate::state::ControllerResult;
use kavka_client::{Address, Connector, Probe};
use kavka_config::KafkaConfig;
use kavka_io::backoff::Backoff;
use kavka_metadata::lifecycle::incarnation;
use kavka_metadata::{BrokerRegistration, MetadataImage};
use kavka_protocol::messages::BrokerRegistrationRequest;
use kavka_raft::VoterSet;

/// After this many rounds of probes, the controller gives up on the listeners that have not accepted, as soon
/// as another listener of the broker has.
const LEARNING_ROUNDS: usize = 8;
/// The pauses between the rounds that learn addresses grow from 50 ms to a minute.
const LEARNING_BACKOFF: Backoff = Backoff::new(50, 60_000);
/// The pauses between the probes of a disconnected broker grow from 2 ms to 250 ms.
const SUSPECT_BACKOFF: Backoff = Backoff::new(2, 250);
const BYSTANDERS_MAX: usize = 3;
/// A registration waits this long for the fencing of the old process. After that, the broker asks again.
const FENCING_PATIENCE: Duration = Duration::from_millis(500);

/// A connection that carries heartbeats owns this value. Dropping it tells the controller that it closed.
#[derive(Debug)]
pub struct HeartbeatConnection {
    /// The sender and the time of the last heartbeat. A broker that registers again keeps its connection.
    pub(crate) last_heartbeat: Mutex<(BrokerIdAndEpoch, MonotonicMs)>,
    pub(crate) events: mpsc::Sender<ControllerEvent>,
}

impl Drop for HeartbeatConnection {
    fn drop(&mut self) {
        let (broker, last_heartbeat_ms) = *self.last_heartbeat.get_mut();
        // If the queue is full, the session timeout still applies.
        let _ = self.events.try_send(ControllerEvent::BrokerDisconnected {
            broker,
            last_heartbeat_ms,
        });
    }
}

/// What the probes of all listeners of a broker have shown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ListenerFinding {
    /// One has accepted or could not be probed, or there was no address to probe.
    MayBeAlive,
    /// All have refused, so the machine is up and the process is gone.
    AllRefuse,
    /// None has accepted, and at least one has not answered at all.
    Unreachable,
}

pub(crate) struct Liveness {
    config: Arc<KafkaConfig>,
    connector: Connector,
    voters: Box<dyn Fn() -> VoterSet + Send + Sync>,
    /// The numeric addresses at which each registered broker has accepted a connection. An empty list means
    /// that none did in `LEARNING_ROUNDS` rounds, so a refusal says nothing. Without an entry, nothing is
    /// known yet.
    reached: Mutex<BTreeMap<BrokerIdAndEpoch, Vec<Address>>>,
    /// True once this node is stopping. It then closes connections itself, so a closed one is no evidence.
    is_stopping: AtomicBool,
}

/// The advertised addresses to probe. Those on `localhost` are left out if the broker has others. They are
/// meant for clients that come through a published port, and from here they would lead to this node instead.
pub(super) fn listeners_of(broker: &BrokerRegistration) -> Vec<Address> {
    let all = broker
        .listeners
        .iter()
        .map(|listener| Address::new(&*listener.host, listener.port));
    let (local, others): (Vec<_>, Vec<_>) = all.partition(|Address { host, .. }| {
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    });
    if others.is_empty() { local } else { others }
}

impl Liveness {
    fn may_fence_early(&self, image: &MetadataImage) -> bool {
        let compares_logs = |id| {
            let registered = image.cluster.controllers.get(&id);
            id == self.config.node_id
                || registered.is_some_and(|voter| incarnation::is_signed(voter.incarnation_id))
        };
        self.config.kavka_fast_failover_enable
            && !self.is_stopping.load(Ordering::Acquire)
            && (self.voters)().ids().all(compares_logs)
    }

    pub(crate) fn addresses_of(&self, broker: BrokerIdAndEpoch) -> Vec<Address> {
        self.reached.lock().get(&broker).cloned().unwrap_or_default()
    }

    /// Probes the broker's listeners while it is alive, and notes in `reached` those that accept.
    async fn learn_addresses(&self, broker: &BrokerRegistration) {
        let key = (broker.id, broker.epoch);
        let mut unreached = listeners_of(broker);
        // An Apache Kafka broker opens its ports only after it has been unfenced, so one round is too few.
        let mut backoff = LEARNING_BACKOFF;
        for round in 1.. {
            for listener in std::mem::take(&mut unreached) {
                match self.connector.probe(&listener).await {
                    Probe::Accepted(address) => self.note_reached(key, address),
                    Probe::Refused | Probe::Silent | Probe::Unknown => unreached.push(listener),
                }
            }
            if round >= LEARNING_ROUNDS {
                let mut reached = self.reached.lock();
                // A broker that is out of reach gets its empty list here, and is still probed further.
                let known = reached.entry(key).or_default();
                if !known.is_empty() {
                    return;
                }
            }
            if unreached.is_empty() {
                return;
            }
            sleep(backoff.next_delay()).await;
        }
    }

    fn note_reached(&self, broker: BrokerIdAndEpoch, address: Address) {
        let mut reached = self.reached.lock();
        let known = reached.entry(broker).or_default();
        known.retain(|other| *other != address);
        known.push(address);
    }

    /// The addresses of the nodes that are probed to see whether this node's network works. Other brokers are
    /// preferred to voters, because only they show that the way to the brokers is open.
    pub(crate) fn bystanders(&self, suspect: i32, status: &ControllerStatus) -> Vec<Address> {
        let brokers = status.image.cluster.brokers.values();
        let others = brokers.filter(|broker| !broker.fenced && broker.id != suspect);
        let mut others: Vec<_> = others.map(|broker| (broker.id, broker.epoch)).collect();
        // Connected brokers come first, because `false` sorts before `true`.
        others.sort_by_key(|key| status.disconnected_brokers.contains(key));
        let of_brokers = others
            .into_iter()
            .filter_map(|key| self.addresses_of(key).into_iter().next());
        let of_brokers: Vec<_> = of_brokers.take(BYSTANDERS_MAX).collect();
        if !of_brokers.is_empty() {
            return of_brokers;
        }
        let voters = (self.voters)();
        let others = voters
            .ids()
            .filter(|id| ![suspect, self.config.node_id].contains(id));
        let endpoints = others.filter_map(|id| voters.endpoints(id).first());
        endpoints
            .map(|endpoint| Address::new(&*endpoint.host, endpoint.port))
            .collect()
    }

    fn probe_all(&self, addresses: Vec<Address>) -> JoinSet<Probe> {
        let probes = addresses.into_iter().map(|address| {
            let connector = self.connector.clone();
            async move { connector.probe(&address).await }
        });
        probes.collect()
    }

    /// True if a bystander accepts a connection, or if there is no bystander to ask.
    async fn does_network_work(&self, bystanders: &[Address]) -> bool {
        let mut probes = self.probe_all(bystanders.to_vec());
        while let Some(probe) = probes.join_next().await {
            if matches!(probe, Ok(Probe::Accepted(_))) {
                return true;
            }
        }
        bystanders.is_empty()
    }

    async fn probe_listeners(&self, addresses: Vec<Address>) -> ListenerFinding {
        if addresses.is_empty() {
            return ListenerFinding::MayBeAlive;
        }
        let mut finding = ListenerFinding::AllRefuse;
        let mut probes = self.probe_all(addresses);
        while let Some(probe) = probes.join_next().await {
            match probe {
                Ok(Probe::Refused) => {}
                Ok(Probe::Silent) => finding = ListenerFinding::Unreachable,
                Ok(Probe::Accepted(_) | Probe::Unknown) | Err(_) => return ListenerFinding::MayBeAlive,
            }
        }
        finding
    }

    /// Checks the conditions 2 and 3 at the top of this file. Returns `None` if the broker may be alive, and
    /// `Some(has_refused)` if it is dead. `has_refused` is true if all its listeners have refused, and false
    /// if one has not answered at all.
    pub(crate) async fn find_dead(&self, broker: BrokerIdAndEpoch, bystanders: &[Address]) -> Option<bool> {
        let addresses = self.addresses_of(broker);
        if addresses.is_empty() || !self.does_network_work(bystanders).await {
            return None;
        }
        let finding = self.probe_listeners(addresses).await;
        if finding == ListenerFinding::MayBeAlive || !self.does_network_work(bystanders).await {
            return None;
        }
        Some(finding == ListenerFinding::AllRefuse)
    }
}

impl ControllerService {
    /// Returns the task that keeps one watcher for each unfenced broker on another node. It ends with the
    /// controller. Without it, sessions end only by their timeout.
    pub fn watch_brokers(
        mut self,
        config: Arc<KafkaConfig>,
        connector: Connector,
        voters: impl Fn() -> VoterSet + Send + Sync + 'static,
    ) -> impl Future<Output = ()> {
        let liveness = Arc::clone(self.liveness.get_or_init(|| {
            Arc::new(Liveness {
                config,
                connector,
                voters: Box::new(voters),
                reached: Mutex::default(),
                is_stopping: AtomicBool::new(false),
            })
        }));
        // This makes the loop begin with the present status.
        self.status.mark_changed();
        async move {
            let mut tasks = JoinSet::new();
            let mut watchers: BTreeMap<BrokerIdAndEpoch, AbortHandle> = BTreeMap::new();
            while self.status.changed().await.is_ok() {
                let cluster = self.status.borrow_and_update().image.cluster.clone();
                // A broker that is still unfenced keeps its watcher. Those left in `previous` are stopped.
                let mut previous = std::mem::take(&mut watchers);
                let brokers = cluster.brokers.values();
                let watched = brokers.filter(|broker| !broker.fenced && broker.id != liveness.config.node_id);
                for broker in watched {
                    let key = (broker.id, broker.epoch);
                    let watcher = match previous.remove(&key) {
                        Some(running) => running,
                        None => tasks.spawn(self.clone().watch_broker(liveness.clone(), broker.clone())),
                    };
                    watchers.insert(key, watcher);
                }
                previous.values().for_each(AbortHandle::abort);
                // The tasks that have ended are freed, and so are the addresses of past registrations.
                while tasks.try_join_next().is_some() {}
                let mut reached = liveness.reached.lock();
                reached.retain(|(id, epoch), _| cluster.broker_epoch(*id) == Some(*epoch));
            }
        }
    }

    /// Must be called before this node closes its connections, which would look like deaths.
    pub fn stop_watching_brokers(&self) {
        if let Some(liveness) = self.liveness.get() {
            liveness.is_stopping.store(true, Ordering::Release);
        }
    }

    /// Learns the addresses of one broker, and probes them for as long as it is disconnected.
    async fn watch_broker(mut self, liveness: Arc<Liveness>, broker: Arc<BrokerRegistration>) {
        let key = (broker.id, broker.epoch);
        let is_suspect =
            |status: &ControllerStatus| broker.is_signed() && status.disconnected_brokers.contains(&key);
        let watching = async {
            while self.status.wait_for(is_suspect).await.is_ok() {
                // A dying process closes its sockets one by one, so the first attempt may still succeed.
                let mut backoff = SUSPECT_BACKOFF;
                loop {
                    let status = self.current_status();
                    if !is_suspect(&status) {
                        break;
                    }
                    let bystanders = liveness.bystanders(broker.id, &status);
                    if liveness.may_fence_early(&status.image)
                        && let Some(has_refused) = liveness.find_dead(key, &bystanders).await
                    {
                        self.tell(move |worker| worker.note_death(key, has_refused)).await;
                    }
                    sleep(backoff.next_delay()).await;
                }
            }
        };
        tokio::join!(biased; liveness.learn_addresses(&broker), watching);
    }

    fn current_status(&self) -> ControllerStatus {
        self.status.borrow().clone()
    }

    /// Tries to end the session that keeps a restarted broker from registering. Returns true if it may have.
    pub(crate) async fn end_session_for(&self, request: &BrokerRegistrationRequest) -> bool {
        let Some(liveness) = self.liveness.get() else {
            return false;
        };
        if !liveness.may_fence_early(&self.current_status().image) {
            return false;
        }
        let (request, context) = (request.clone(), ControllerContext::internal());
        // This runs in the controller's task, but writes no record. It only looks up the old registration,
        // and whether the new process is the one that this controller runs in.
        let found = self.submit(&context, move |state, inputs| {
            let is_own = state.is_own_broker(request.broker_id.0, request.incarnation_id);
            let old = state.restarted_broker(inputs.now_ms, &request);
            Ok(ControllerResult::of(
                Vec::new(),
                old.map(|old| (old.clone(), is_own)),
            ))
        });
        let Ok(Some((old, is_own))) = found.await else {
            return false;
        };
        let key = (old.id, old.epoch);
        // After a restart of the whole cluster, no controller has ever reached the old process. Its
        // advertised addresses are probed then.
        let reached = liveness.reached.lock().get(&key).cloned();
        let addresses = reached.unwrap_or_else(|| listeners_of(&old));
        // Every old address must refuse. The former process of this very node needs no probe.
        if !is_own && liveness.probe_listeners(addresses).await != ListenerFinding::AllRefuse {
            return false;
        }
        self.tell(move |worker| worker.note_death(key, true)).await;
        let mut status = self.status.clone();
        let fenced = status.wait_for(|status| status.image.cluster.alive_broker(old.id).is_none());
        timeout(FENCING_PATIENCE, fenced).await.is_ok()
    }
}
