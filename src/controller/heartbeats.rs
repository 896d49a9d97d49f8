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

use std::collections::BTreeMap;

pub type BrokerIdAndEpoch = (i32, i64);

/// How long a new active controller waits for a live broker before it lets another process take its place.
const RECONNECT_GRACE_MS: i64 = 250;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SessionConnection {
    Open,
    Closed,
    /// The broker has sent no heartbeat since this controller became active.
    NotSeen,
}

#[derive(Debug, Clone, Copy)]
struct BrokerSession {
    last_contact_ms: i64,
    connection: SessionConnection,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerControlState {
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
pub struct HeartbeatReport {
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
pub struct Heartbeats {
    session_timeout_ms: i64,
    brokers: BTreeMap<i32, BrokerHeartbeatState>,
    /// The epoch is part of the key, so that an old process cannot keep a newer one's session alive.
    sessions: BTreeMap<BrokerIdAndEpoch, BrokerSession>,
    /// A new controller that can reach nobody must not fence everybody. It gives up early on only one broker
    /// that it has not seen, which covers the death of a node with both roles.
    has_ended_unseen_session: bool,
}

impl Heartbeats {
    pub fn new(session_timeout_ms: i64) -> Self {
        Self {
            session_timeout_ms,
            brokers: BTreeMap::new(),
            sessions: BTreeMap::new(),
            has_ended_unseen_session: false,
        }
    }

    pub fn register(&mut self, broker_id: i32, fenced: bool) {
        let metadata_offset = match self.brokers.get(&broker_id) {
            Some(broker) if broker.fenced != fenced => broker.metadata_offset,
            Some(_) | None => -1,
        };
        self.touch(broker_id, fenced, metadata_offset);
    }

    pub fn remove(&mut self, broker_id: i32) {
        self.brokers.remove(&broker_id);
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

    pub fn update_contact_time(&mut self, broker_id: i32, broker_epoch: i64, now_ms: i64) {
        self.set_session((broker_id, broker_epoch), now_ms, SessionConnection::Open);
    }

    /// Gives a whole session to a broker that was unfenced under the previous controller.
    pub fn inherit_session(&mut self, broker: BrokerIdAndEpoch, now_ms: i64) {
        self.set_session(broker, now_ms, SessionConnection::NotSeen);
    }

    fn set_session(&mut self, broker: BrokerIdAndEpoch, last_contact_ms: i64, connection: SessionConnection) {
        let session = BrokerSession {
            last_contact_ms,
            connection,
        };
        self.sessions.insert(broker, session);
    }

    /// Does nothing if a later heartbeat has come over another connection.
    pub fn note_closed_connection(&mut self, broker: BrokerIdAndEpoch, last_heartbeat_ms: i64) {
        if let Some(session) = self.sessions.get_mut(&broker)
            && session.last_contact_ms <= last_heartbeat_ms
        {
            session.connection = SessionConnection::Closed;
        }
    }

    /// The brokers without an open connection, which may be fenced early (see `liveness.rs`).
    pub fn disconnected(&self) -> impl Iterator<Item = BrokerIdAndEpoch> {
        self.sessions
            .iter()
            .filter(|(_, session)| match session.connection {
                SessionConnection::Open => false,
                SessionConnection::Closed => true,
                SessionConnection::NotSeen => !self.has_ended_unseen_session,
            })
            .map(|(broker, _)| *broker)
    }

    /// True if the broker is connected, or has not had the time to connect to this controller yet.
    pub fn may_be_connected(&self, broker: BrokerIdAndEpoch, now_ms: i64) -> bool {
        self.sessions
            .get(&broker)
            .is_some_and(|session| match session.connection {
                SessionConnection::Open => true,
                SessionConnection::Closed => false,
                SessionConnection::NotSeen => now_ms < session.last_contact_ms + RECONNECT_GRACE_MS,
            })
    }

    pub fn has_valid_session(&self, broker_id: i32, broker_epoch: i64, now_ms: i64) -> bool {
        let session = self.sessions.get(&(broker_id, broker_epoch));
        session.is_some_and(|session| now_ms <= session.last_contact_ms + self.session_timeout_ms)
    }

    pub fn first_expired(&self, now_ms: i64) -> Option<BrokerIdAndEpoch> {
        let mut brokers = self.sessions.keys().copied();
        brokers.find(|(id, epoch)| !self.has_valid_session(*id, *epoch, now_ms))
    }

    pub fn end_session(&mut self, broker: BrokerIdAndEpoch) {
        let ended = self.sessions.remove(&broker);
        self.has_ended_unseen_session |=
            ended.is_some_and(|session| session.connection == SessionConnection::NotSeen);
    }

    /// The lowest offset that any active broker has read up to.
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
        let next = match current {
            BrokerControlState::Fenced if report.want_shut_down => BrokerControlState::ShutdownNow,
            BrokerControlState::Fenced
                if !report.want_fence && report.current_metadata_offset >= register_broker_record_offset =>
            {
                BrokerControlState::Unfenced
            }
            BrokerControlState::Fenced => BrokerControlState::Fenced,
            BrokerControlState::Unfenced => match (report.want_fence, report.want_shut_down) {
                (true, true) => BrokerControlState::ShutdownNow,
                (true, false) => BrokerControlState::Fenced,
                (false, true) if has_leaderships => BrokerControlState::ControlledShutdown,
                (false, true) => BrokerControlState::ShutdownNow,
                (false, false) => BrokerControlState::Unfenced,
            },
            BrokerControlState::ControlledShutdown => {
                let reached = broker
                    .controlled_shutdown_offset
                    .is_some_and(|offset| offset <= self.lowest_active_offset());
                if !has_leaderships && reached {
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
