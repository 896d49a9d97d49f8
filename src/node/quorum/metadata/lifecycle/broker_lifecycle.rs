//! Decides when a broker registers, what its heartbeats say and what their responses mean (KIP-631). Pure.
//!
//! ```text
//! STARTING --is_caught_up--> RECOVERY --!is_fenced--> RUNNING
//! RECOVERY --register_as_unclean--> STARTING
//! RUNNING --begin_controlled_shutdown--> PENDING_CONTROLLED_SHUTDOWN --should_shut_down--> SHUTTING_DOWN
//! any other --begin_controlled_shutdown--> SHUTTING_DOWN
//! ```
//!
//! All times are monotonic. At most one request is in flight.

use kavka_io::backoff::Backoff;
use kavka_io::clock::MonotonicMs;
use uuid::Uuid;

use super::incarnation;
use crate::MetadataImage;
use crate::cluster::sorted_directories;
use kavka_protocol::messages::broker_registration_request::{Feature, Listener};
use kavka_protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerId, BrokerRegistrationRequest,
};
use kavka_protocol::private_tags::FILE_SUMMARY_TAG;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// The numbers are those of Kafka's `BrokerState` metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum BrokerState {
    NotRunning = 0,
    Starting = 1,
    Recovery = 2,
    Running = 3,
    PendingControlledShutdown = 6,
    ShuttingDown = 7,
}

/// The broker asks this often whether it has caught up with the metadata.
const STARTING_INTERVAL_MS: i64 = 10;
/// The broker asks this often whether its controlled shutdown is complete.
const SHUTDOWN_INTERVAL_MS: i64 = 50;
const FAILURE_BACKOFF_MIN_MS: i64 = 100;
const NO_BROKER_EPOCH: i64 = -1;

#[derive(Debug, Clone)]
pub struct BrokerLifecycleConfig {
    pub broker_id: i32,
    pub cluster_id: String,
    /// Each start of the process draws a new id.
    pub incarnation_id: Uuid,
    /// Advertised listeners without those of the controller.
    pub listeners: Vec<Listener>,
    pub features: Vec<Feature>,
    pub rack: Option<String>,
    /// `directory.id` of all online log dirs.
    pub log_dirs: Vec<Uuid>,
    /// The epoch of the last clean shutdown, or -1 if there was none.
    pub previous_broker_epoch: i64,
    pub heartbeat_interval_ms: i64,
    pub session_timeout_ms: i64,
    pub initial_registration_timeout_ms: i64,
    /// What `notes::summarize` makes of the broker's file.
    pub file_summary: bytes::Bytes,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    Register(Box<BrokerRegistrationRequest>),
    Heartbeat(Box<BrokerHeartbeatRequest>),
    /// Nothing is due before this time, unless an event comes first.
    WaitUntil(MonotonicMs),
    WaitForAnswer,
    /// The first registration took too long: the node ends.
    GiveUp,
    Stop,
}

#[derive(Debug)]
pub(crate) struct BrokerLifecycle {
    config: BrokerLifecycleConfig,
    state: BrokerState,
    broker_epoch: i64,
    is_registered: bool,
    ready_to_unfence: bool,
    offline_log_dirs: Vec<Uuid>,
    cordoned_log_dirs: Vec<Uuid>,
    in_flight: bool,
    /// When the next request is due.
    next_ms: MonotonicMs,
    /// Something changed while a request was in flight, so a heartbeat follows its response at once.
    next_is_immediate: bool,
    failures: u32,
    give_up_ms: MonotonicMs,
    last_response_ms: MonotonicMs,
    /// The controller waits to hear how far this broker has read the metadata.
    is_offset_awaited: bool,
    /// These count the offline directories in the last heartbeat sent and in the last one answered.
    sent_offline_dirs: usize,
    reported_offline_dirs: usize,
    /// The registration lacks the log directories, so it is sent again under the same incarnation id.
    must_register_again: bool,
    /// A heartbeat follows each such registration, so that the session lasts even if all of them are refused.
    is_heartbeat_owed: bool,
    /// `next_action` starts over as a new incarnation, as soon as no request is in flight.
    must_register_as_unclean: bool,
    /// The controller has taken all leaderships from this broker, and lets it stop.
    pub(super) is_shutdown_granted: bool,
}

impl BrokerLifecycle {
    pub fn new(config: BrokerLifecycleConfig, now_ms: MonotonicMs) -> Self {
        Self {
            give_up_ms: now_ms + config.initial_registration_timeout_ms,
            config,
            state: BrokerState::Starting,
            broker_epoch: NO_BROKER_EPOCH,
            is_registered: false,
            ready_to_unfence: false,
            offline_log_dirs: Vec::new(),
            cordoned_log_dirs: Vec::new(),
            in_flight: false,
            next_ms: now_ms,
            next_is_immediate: false,
            failures: 0,
            last_response_ms: now_ms,
            is_offset_awaited: false,
            sent_offline_dirs: 0,
            reported_offline_dirs: 0,
            must_register_again: false,
            is_heartbeat_owed: false,
            must_register_as_unclean: false,
            is_shutdown_granted: false,
        }
    }

    pub fn state(&self) -> BrokerState {
        self.state
    }

    /// Returns -1 until the broker is registered.
    pub fn broker_epoch(&self) -> i64 {
        self.broker_epoch
    }

    /// True if each newly published metadata offset should be reported at once.
    pub fn is_waiting_for_metadata(&self) -> bool {
        self.is_registered && (self.state == BrokerState::Starting || self.is_offset_awaited)
    }

    /// Returns how many failed log directories the controller has heard of.
    pub fn reported_offline_dirs(&self) -> usize {
        self.reported_offline_dirs
    }

    /// Returns what to do now. A request that is returned counts as sent.
    pub fn next_action(&mut self, now_ms: MonotonicMs, published_offset: i64) -> Action {
        // When a whole cluster is stopped, the last nodes have no quorum to hand their partitions to. Apache
        // Kafka then waits five minutes and is usually killed, which costs it the clean shutdown.
        // Here the broker stops waiting when the controller has been silent for half a session.
        let silence_ms = now_ms - self.last_response_ms;
        if self.state == BrokerState::PendingControlledShutdown
            && silence_ms >= self.config.session_timeout_ms / 2
        {
            self.state = BrokerState::ShuttingDown;
        }
        if self.state == BrokerState::ShuttingDown {
            return Action::Stop;
        }
        if !self.is_registered && self.give_up_ms <= now_ms {
            return Action::GiveUp;
        }
        if self.in_flight {
            return Action::WaitForAnswer;
        }
        if self.must_register_as_unclean {
            self.start_over_as_unclean(now_ms);
        }
        if self.next_ms > now_ms {
            return Action::WaitUntil(self.next_ms);
        }
        self.in_flight = true;
        if !self.is_registered {
            return Action::Register(Box::new(self.registration()));
        }
        if self.must_register_again && !self.is_heartbeat_owed {
            self.must_register_again = false;
            self.is_heartbeat_owed = true;
            return Action::Register(Box::new(self.registration()));
        }
        self.is_heartbeat_owed = false;
        self.sent_offline_dirs = self.offline_log_dirs.len();
        Action::Heartbeat(Box::new(self.heartbeat(published_offset)))
    }

    /// Resets everything, under a new incarnation id. Only the state of the log directories stays.
    fn start_over_as_unclean(&mut self, now_ms: MonotonicMs) {
        let mut config = self.config.clone();
        config.incarnation_id = incarnation::successor(config.incarnation_id);
        config.previous_broker_epoch = NO_BROKER_EPOCH;
        *self = Self {
            offline_log_dirs: std::mem::take(&mut self.offline_log_dirs),
            cordoned_log_dirs: std::mem::take(&mut self.cordoned_log_dirs),
            ..Self::new(config, now_ms)
        };
    }

    fn registration(&self) -> BrokerRegistrationRequest {
        let mut request = BrokerRegistrationRequest::default();
        request.broker_id = BrokerId(self.config.broker_id);
        request.cluster_id = StrBytes::from_string(self.config.cluster_id.clone());
        request.incarnation_id = self.config.incarnation_id;
        request.listeners = self.config.listeners.clone();
        request.features = self.config.features.clone();
        request.rack = self.config.rack.clone().map(StrBytes::from_string);
        request.log_dirs = sorted_directories(&self.config.log_dirs);
        request.previous_broker_epoch = self.config.previous_broker_epoch;
        request
    }

    fn heartbeat(&self, published_offset: i64) -> BrokerHeartbeatRequest {
        BrokerHeartbeatRequest::default()
            .with_broker_id(BrokerId(self.config.broker_id))
            .with_broker_epoch(self.broker_epoch)
            .with_current_metadata_offset(published_offset)
            .with_want_fence(!self.ready_to_unfence)
            .with_want_shut_down(self.state == BrokerState::PendingControlledShutdown)
            .with_offline_log_dirs(self.offline_log_dirs.clone())
            .with_cordoned_log_dirs(Some(self.cordoned_log_dirs.clone()))
            .with_unknown_tagged_fields([(FILE_SUMMARY_TAG, self.config.file_summary.clone())].into())
    }

    /// A good answer is the broker epoch.
    pub fn on_registration_answer(&mut self, now_ms: MonotonicMs, answer: Result<i64, ApiError>) {
        self.in_flight = false;
        match answer {
            Ok(broker_epoch) => {
                self.failures = 0;
                self.broker_epoch = broker_epoch;
                self.is_registered = true;
                self.schedule(now_ms, 0);
            }
            Err(_) => {
                // A broker that is registered has tried to add its log directories. No new image may follow.
                self.must_register_again = self.is_registered;
                self.schedule_after_failure(now_ms);
            }
        }
    }

    pub fn on_heartbeat_answer(
        &mut self,
        now_ms: MonotonicMs,
        answer: Result<BrokerHeartbeatResponse, ApiError>,
    ) {
        self.in_flight = false;
        // Until the first heartbeat, a late registration of the previous process can replace this one's. The
        // controller then refuses this epoch, and the broker has to register again.
        let is_replaced = matches!(&answer, Err(error) if error.code == ErrorCode::StaleBrokerEpoch);
        if is_replaced && self.state == BrokerState::Starting {
            self.is_registered = false;
        }
        let Ok(answer) = answer else {
            return self.schedule_after_failure(now_ms);
        };
        self.failures = 0;
        self.last_response_ms = now_ms;
        self.reported_offline_dirs = self.sent_offline_dirs;
        let interval_ms = self.config.heartbeat_interval_ms;
        match self.state {
            BrokerState::Starting => {
                if answer.is_caught_up {
                    self.state = BrokerState::Recovery;
                }
                self.schedule(now_ms, STARTING_INTERVAL_MS);
            }
            BrokerState::Recovery => {
                if !answer.is_fenced {
                    self.state = BrokerState::Running;
                }
                self.schedule(now_ms, interval_ms);
            }
            BrokerState::PendingControlledShutdown if answer.should_shut_down => {
                self.is_shutdown_granted = true;
                self.state = BrokerState::ShuttingDown;
            }
            BrokerState::PendingControlledShutdown => {
                self.schedule(now_ms, SHUTDOWN_INTERVAL_MS);
            }
            BrokerState::Running | BrokerState::NotRunning | BrokerState::ShuttingDown => {
                self.schedule(now_ms, interval_ms);
            }
        }
    }

    /// Makes the broker start over as a new incarnation that claims no clean shutdown. That is needed if its
    /// logs turn out to lack records after it has claimed one. The broker must still be fenced.
    pub(super) fn register_as_unclean(&mut self) {
        self.must_register_as_unclean = true;
    }

    /// The broker asks to stay fenced until it has loaded its logs and calls this.
    pub fn set_ready_to_unfence(&mut self, now_ms: MonotonicMs) {
        self.ready_to_unfence = true;
        self.send_heartbeat_now(now_ms);
    }

    /// This broker has acted on more of the metadata log.
    pub fn on_published(&mut self, now_ms: MonotonicMs) {
        if self.is_waiting_for_metadata() {
            self.send_heartbeat_now(now_ms);
        }
    }

    /// Looks at the registrations in the metadata that this broker has just acted on.
    pub fn on_image(&mut self, now_ms: MonotonicMs, image: &MetadataImage) {
        let Some(own) = image
            .cluster
            .broker(self.config.broker_id)
            .filter(|own| own.epoch == self.broker_epoch)
        else {
            return;
        };
        // Another broker's controlled shutdown ends only when this one has reported a metadata offset that
        // includes the new leaders.
        let is_any_leaving = image
            .cluster
            .brokers
            .values()
            .any(|broker| broker.in_controlled_shutdown && !broker.fenced);
        // The controller also unfences this broker only when it has reported a recent enough offset.
        self.is_offset_awaited = is_any_leaving || (own.fenced && self.ready_to_unfence);
        // A registration from before metadata.version 3.7-IV2 lacks the log directories (KIP-858).
        self.must_register_again = own.directories.is_empty()
            && image
                .features
                .metadata_version_or_minimum()
                .is_directory_assignment_supported();
        if self.is_offset_awaited {
            self.send_heartbeat_now(now_ms);
        }
    }

    /// The connection to the controller has closed, which the controller may take for a crash of this broker.
    /// So the next request is due at once.
    pub fn on_channel_interrupted(&mut self, now_ms: MonotonicMs) {
        self.failures = 0;
        self.next_ms = now_ms;
    }

    pub fn add_offline_log_dir(&mut self, now_ms: MonotonicMs, directory: Uuid) {
        if !self.offline_log_dirs.contains(&directory) {
            self.offline_log_dirs.push(directory);
            self.send_heartbeat_now(now_ms);
        }
    }

    /// The controller hears of a change at once, so that it places no further replicas here (KIP-1066).
    pub(super) fn set_cordoned_log_dirs(&mut self, now_ms: MonotonicMs, directories: &[Uuid]) {
        if self.cordoned_log_dirs != directories {
            self.cordoned_log_dirs = directories.to_vec();
            self.send_heartbeat_now(now_ms);
        }
    }

    pub fn begin_controlled_shutdown(&mut self, now_ms: MonotonicMs) {
        match self.state {
            BrokerState::Running => {
                self.state = BrokerState::PendingControlledShutdown;
                self.last_response_ms = now_ms;
                self.send_heartbeat_now(now_ms);
            }
            BrokerState::PendingControlledShutdown | BrokerState::ShuttingDown => {}
            BrokerState::NotRunning | BrokerState::Starting | BrokerState::Recovery => {
                self.state = BrokerState::ShuttingDown;
            }
        }
    }

    pub fn begin_shutdown(&mut self) {
        self.state = BrokerState::ShuttingDown;
    }

    pub(super) fn send_heartbeat_now(&mut self, now_ms: MonotonicMs) {
        if self.in_flight {
            self.next_is_immediate = true;
        } else if self.is_registered {
            self.next_ms = now_ms;
        }
    }

    fn schedule(&mut self, now_ms: MonotonicMs, wait_ms: i64) {
        self.next_ms = if self.next_is_immediate {
            now_ms
        } else {
            now_ms + wait_ms
        };
        self.next_is_immediate = false;
    }

    fn schedule_after_failure(&mut self, now_ms: MonotonicMs) {
        let backoff = Backoff::new(FAILURE_BACKOFF_MIN_MS, self.config.heartbeat_interval_ms);
        self.next_ms = now_ms + backoff.delay_ms(self.failures);
        self.failures += 1;
        self.next_is_immediate = false;
    }
}

#[cfg(test)]
#[path = "broker_lifecycle_test.rs"]
mod broker_lifecycle_test;
