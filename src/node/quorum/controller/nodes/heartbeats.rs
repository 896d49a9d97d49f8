//! Tracks the sessions of brokers, their progress in the metadata log, and their controlled shutdowns.
//!
//! Pure. None of this is in the log: each new active controller rebuilds it from the registrations.
//!
//! | state | heartbeat | next state |
//! | --- | --- | --- |
//! | fenced | has caught up and does not want to be fenced | unfenced |
//! | unfenced | wants to be fenced | fenced |
//! | unfenced | wants to shut down and leads partitions | controlled shutdown |
//! | fenced, unfenced | wants to shut down and leads nothing | shut down now |
//! | controlled shutdown | any, once all active brokers have seen the new leaders | shut down now |
//!
//! Unlike in Apache Kafka, a broker that is found dead can be fenced before its session expires. The
//! controller does so only once each of its silent peers has shown life, is fenced, or is known to have died
//! later. Otherwise a peer that has died even earlier could be elected in the dead broker's place. For
//! example, if follower B dies unnoticed and leader A is then found dead, fencing A at once would make B the
//! leader.

use std::collections::{BTreeMap, BTreeSet};

use kavka_io::clock::MonotonicMs;

pub(crate) type BrokerIdAndEpoch = (i32, i64);

/// How long a new active controller waits for a live broker before it lets another process take its place.
const RECONNECT_GRACE_MS: i64 = 250;
/// The metadata offset of a broker that has not reported one since it registered.
const UNKNOWN_OFFSET: i64 = -1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SessionConnection {
    Open,
    Closed,
    /// The broker has sent no heartbeat since this controller became active.
    NotSeen,
}

#[derive(Debug, Clone)]
struct BrokerSession {
    last_contact_ms: MonotonicMs,
    connection: SessionConnection,
    /// Set if the broker was found dead. Its next heartbeat clears it.
    death: Option<Death>,
}

/// A broker was found dead (`liveness.rs`). Its session still runs, and keeps other processes from its id.
#[derive(Debug, Clone)]
pub(crate) struct Death {
    /// Its machine is up and refuses connections, so the process is gone and not just out of reach.
    pub has_refused: bool,
    /// The brokers that have to show life before this one is fenced.
    pub silent_peers: BTreeSet<i32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BrokerControlState {
    Fenced,
    Unfenced,
    ControlledShutdown,
    ShutdownNow,
}

impl BrokerControlState {
    pub fn is_fenced(self) -> bool {
        matches!(self, Self::Fenced | Self::ShutdownNow)
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct HeartbeatReport {
    pub current_metadata_offset: i64,
    pub want_fence: bool,
    pub want_shut_down: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct BrokerHeartbeatState {
    fenced: bool,
    metadata_offset: i64,
    /// The end of the metadata log when the broker entered controlled shutdown.
    controlled_shutdown_offset: Option<i64>,
}

#[derive(Debug, Clone)]
pub(crate) struct Heartbeats {
    session_timeout_ms: i64,
    brokers: BTreeMap<i32, BrokerHeartbeatState>,
    /// The epoch is part of the key, so that an old process cannot keep a newer one's session alive.
    sessions: BTreeMap<BrokerIdAndEpoch, BrokerSession>,
    /// Unlike a session, this outlasts the fencing of its broker.
    last_contacts_ms: BTreeMap<i32, MonotonicMs>,
}

impl Heartbeats {
    pub fn new(session_timeout_ms: i64) -> Self {
        Self {
            session_timeout_ms,
            brokers: BTreeMap::new(),
            sessions: BTreeMap::new(),
            last_contacts_ms: BTreeMap::new(),
        }
    }

    /// Starts to track a broker, but gives it no session. Its metadata offset is unknown until its next
    /// heartbeat. Only a broker that is tracked already, and whose fencing changes, keeps its offset.
    pub fn register(&mut self, broker_id: i32, fenced: bool) {
        let metadata_offset = match self.brokers.get(&broker_id) {
            Some(broker) if broker.fenced != fenced => broker.metadata_offset,
            Some(_) | None => UNKNOWN_OFFSET,
        };
        self.touch(broker_id, fenced, metadata_offset);
    }

    /// Forgets a broker. Of its sessions, only those that were found dead end here. The others expire.
    pub fn remove(&mut self, broker_id: i32) {
        self.brokers.remove(&broker_id);
        self.last_contacts_ms.remove(&broker_id);
        self.sessions.retain(|(id, _), session| {
            let ends = *id == broker_id && session.death.is_some();
            !ends
        });
    }

    /// Records the result of a heartbeat.
    pub fn touch(&mut self, broker_id: i32, fenced: bool, metadata_offset: i64) {
        let broker = self.brokers.entry(broker_id).or_insert(BrokerHeartbeatState {
            fenced,
            metadata_offset,
            controlled_shutdown_offset: None,
        });
        broker.fenced = fenced;
        broker.metadata_offset = metadata_offset;
        if fenced {
            // A fenced broker leaves controlled shutdown; its next heartbeat lets it go at once.
            broker.controlled_shutdown_offset = None;
        }
    }

    pub fn fence(&mut self, broker_id: i32) {
        if let Some(broker) = self.brokers.get_mut(&broker_id) {
            broker.fenced = true;
            broker.controlled_shutdown_offset = None;
        }
    }

    pub fn maybe_set_controlled_shutdown_offset(&mut self, broker_id: i32, offset: i64) {
        if let Some(broker) = self.brokers.get_mut(&broker_id)
            && !broker.fenced
        {
            broker.controlled_shutdown_offset.get_or_insert(offset);
        }
    }

    pub fn is_shutting_down(&self, broker_id: i32) -> bool {
        self.brokers
            .get(&broker_id)
            .is_some_and(|broker| broker.controlled_shutdown_offset.is_some())
    }

    pub fn update_contact_time(&mut self, broker_id: i32, broker_epoch: i64, now_ms: MonotonicMs) {
        self.set_session((broker_id, broker_epoch), now_ms, SessionConnection::Open);
        self.note_life(broker_id);
        if self.brokers.contains_key(&broker_id) {
            self.last_contacts_ms.insert(broker_id, now_ms);
        }
    }

    pub(crate) fn last_contact_ms(&self, broker_id: i32) -> Option<MonotonicMs> {
        self.last_contacts_ms.get(&broker_id).copied()
    }

    /// Counts a fetch of the metadata log as a sign of life, but only while the broker's latest session is
    /// connected. A fetch has no broker epoch, so otherwise it might come from the broker's next process.
    pub(crate) fn note_fetch(&mut self, broker_id: i32) {
        let mut sessions = self.sessions.range((broker_id, i64::MIN)..=(broker_id, i64::MAX));
        let latest = sessions.next_back();
        if latest.is_some_and(|(_, session)| session.connection == SessionConnection::Open) {
            self.note_life(broker_id);
        }
    }

    /// No dead broker has to wait for this one any longer.
    fn note_life(&mut self, broker_id: i32) {
        for death in self
            .sessions
            .values_mut()
            .filter_map(|session| session.death.as_mut())
        {
            death.silent_peers.remove(&broker_id);
        }
    }

    /// Stores the death in the broker's session, unless the broker is connected. Returns true if the death is
    /// new and has silent peers to wait for.
    pub(crate) fn note_death(&mut self, broker: BrokerIdAndEpoch, death: Death) -> bool {
        let Some(session) = self.sessions.get_mut(&broker) else {
            return false;
        };
        if session.connection == SessionConnection::Open {
            return false;
        }
        if let Some(known) = &mut session.death {
            known.has_refused |= death.has_refused;
            return false;
        }
        let has_silent_peers = !death.silent_peers.is_empty();
        session.death = Some(death);
        has_silent_peers
    }

    /// The brokers that were found dead, in the order of their last contacts.
    pub(crate) fn dead(&self) -> impl Iterator<Item = (BrokerIdAndEpoch, &Death)> {
        let mut dead = Vec::new();
        for (broker, session) in &self.sessions {
            if let Some(death) = &session.death {
                dead.push((session.last_contact_ms, *broker, death));
            }
        }
        dead.sort_by_key(|(last_contact_ms, ..)| *last_contact_ms);
        dead.into_iter().map(|(_, broker, death)| (broker, death))
    }

    /// Gives a whole session to a broker that was unfenced under the previous controller.
    pub fn inherit_session(&mut self, broker: BrokerIdAndEpoch, now_ms: MonotonicMs) {
        self.set_session(broker, now_ms, SessionConnection::NotSeen);
    }

    fn set_session(
        &mut self,
        broker: BrokerIdAndEpoch,
        last_contact_ms: MonotonicMs,
        connection: SessionConnection,
    ) {
        let session = BrokerSession {
            last_contact_ms,
            connection,
            death: None,
        };
        self.sessions.insert(broker, session);
    }

    /// Does nothing if a later heartbeat has come over another connection.
    pub fn note_closed_connection(&mut self, broker: BrokerIdAndEpoch, last_heartbeat_ms: MonotonicMs) {
        if let Some(session) = self.sessions.get_mut(&broker)
            && session.last_contact_ms <= last_heartbeat_ms
        {
            session.connection = SessionConnection::Closed;
        }
    }

    /// The brokers without an open connection that have not been found dead (see `liveness.rs`).
    pub fn disconnected(&self) -> impl Iterator<Item = BrokerIdAndEpoch> {
        self.sessions
            .iter()
            .filter(|(_, session)| session.connection != SessionConnection::Open && session.death.is_none())
            .map(|(broker, _)| *broker)
    }

    pub(super) fn is_connected(&self, broker: BrokerIdAndEpoch) -> bool {
        let session = self.sessions.get(&broker);
        session.is_some_and(|session| session.connection == SessionConnection::Open)
    }

    /// True if the broker is connected, or has not had the time to connect to this controller yet.
    pub fn may_be_connected(&self, broker: BrokerIdAndEpoch, now_ms: MonotonicMs) -> bool {
        self.sessions
            .get(&broker)
            .is_some_and(|session| match session.connection {
                SessionConnection::Open => true,
                SessionConnection::Closed => false,
                SessionConnection::NotSeen => now_ms < session.last_contact_ms + RECONNECT_GRACE_MS,
            })
    }

    pub fn has_valid_session(&self, broker_id: i32, broker_epoch: i64, now_ms: MonotonicMs) -> bool {
        let session = self.sessions.get(&(broker_id, broker_epoch));
        session.is_some_and(|session| now_ms <= session.last_contact_ms + self.session_timeout_ms)
    }

    /// The session that has expired first, so that brokers are fenced in the order of their deaths. A broker
    /// that was found dead but is still unfenced is passed over: it waits for a silent peer, which must be
    /// fenced first even if its last heartbeat happened to be the later one.
    pub fn first_expired(&self, now_ms: MonotonicMs) -> Option<BrokerIdAndEpoch> {
        let is_unfenced = |id: i32| self.brokers.get(&id).is_some_and(|broker| !broker.fenced);
        let sessions = self.sessions.iter().filter(|((id, _), session)| {
            let waits_for_peers = session.death.is_some() && is_unfenced(*id);
            !waits_for_peers
        });
        let (&(id, epoch), _) = sessions.min_by_key(|(_, session)| session.last_contact_ms)?;
        let has_expired = !self.has_valid_session(id, epoch, now_ms);
        has_expired.then_some((id, epoch))
    }

    pub fn end_session(&mut self, broker: BrokerIdAndEpoch) {
        self.sessions.remove(&broker);
    }

    /// The lowest metadata offset among the active brokers, which are neither fenced nor shutting down.
    fn lowest_active_offset(&self) -> i64 {
        self.brokers
            .values()
            .filter(|broker| !broker.fenced && broker.controlled_shutdown_offset.is_none())
            .map(|broker| broker.metadata_offset)
            .min()
            .unwrap_or(i64::MAX)
    }

    fn current_state(broker: &BrokerHeartbeatState) -> BrokerControlState {
        if broker.controlled_shutdown_offset.is_some() {
            BrokerControlState::ControlledShutdown
        } else if broker.fenced {
            BrokerControlState::Fenced
        } else {
            BrokerControlState::Unfenced
        }
    }

    /// Returns the current and the next state, or `None` if the broker is unknown.
    pub fn next_state(
        &self,
        broker_id: i32,
        report: HeartbeatReport,
        register_broker_record_offset: i64,
        has_leaderships: bool,
    ) -> Option<(BrokerControlState, BrokerControlState)> {
        let broker = self.brokers.get(&broker_id)?;
        let current = Self::current_state(broker);
        let has_caught_up = report.current_metadata_offset >= register_broker_record_offset;
        let next = match current {
            BrokerControlState::Fenced if report.want_shut_down => BrokerControlState::ShutdownNow,
            BrokerControlState::Fenced if has_caught_up && !report.want_fence => BrokerControlState::Unfenced,
            BrokerControlState::Fenced => BrokerControlState::Fenced,
            BrokerControlState::Unfenced => match (report.want_fence, report.want_shut_down) {
                (true, true) => BrokerControlState::ShutdownNow,
                (true, false) => BrokerControlState::Fenced,
                (false, true) if has_leaderships => BrokerControlState::ControlledShutdown,
                (false, true) => BrokerControlState::ShutdownNow,
                (false, false) => BrokerControlState::Unfenced,
            },
            BrokerControlState::ControlledShutdown => {
                // True once all active brokers have read the records that moved this broker's leaderships.
                let is_known_to_all = broker
                    .controlled_shutdown_offset
                    .is_some_and(|offset| offset <= self.lowest_active_offset());
                if !has_leaderships && is_known_to_all {
                    BrokerControlState::ShutdownNow
                } else {
                    BrokerControlState::ControlledShutdown
                }
            }
            BrokerControlState::ShutdownNow => BrokerControlState::ShutdownNow,
        };
        Some((current, next))
    }
}

#[cfg(test)]
#[path = "heartbeats_test.rs"]
mod heartbeats_test;
