//! Runs the controller's state over raft, one event a turn. It has no thread: the service's task or a
//! simulation calls [`ControllerWorker::turn`].
//!
//! ```text
//! standby --this node leads--> active     writes the activation records and its registration, starts timers
//! active  --another epoch----> standby    answers NOT_CONTROLLER to all that wait, drops uncommitted state
//! ```
//!
//! The state that a decision reads includes records that are not committed yet. So the response waits until
//! all of them are committed, even if the decision wrote none itself.
//!
//! A record to write is paired with its version, as in `(NoOpRecord, 0)`.

use std::collections::VecDeque;
use std::sync::Arc;

use super::metrics::ControllerCounters;
use super::service::{ControllerLog, ControllerServiceConfig};
use crate::nodes::heartbeats::BrokerIdAndEpoch;
use crate::nodes::maintenance::MaintenanceRounds;
use crate::partitions::waiting_partitions::WaitWarnings;
use crate::state::{
    ControllerEffect, ControllerResult, ControllerState, ControllerStateConfig, Inputs, MAX_RECORDS_PER_BATCH,
};
use crate::topic_admin::default_minimum;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_io::recent_syncs::RecentSyncs;
use kavka_metadata::lifecycle::log_report::LogReport;
use kavka_metadata::{MetadataDelta, MetadataProvenance};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::NoOpRecord;
use kavka_protocol::{ApiError, ErrorCode};
use kavka_raft::{CommittedBatch, LeaderAndEpoch, RaftError, SnapshotContents};
use kavka_telemetry::{error, info, warn};

/// Periodic elections come in rounds of this size, so that brokers are not flooded with leader changes.
const ELECTIONS_PER_ROUND_MAX: usize = 1000;
const ELECTION_ROUND_PAUSE_MS: i64 = 10;
const MAINTENANCE_INTERVAL_MS: i64 = 500;
const WAIT_CHECK_INTERVAL_MS: i64 = 5_000;
/// The interval of a periodic task that is switched off.
const NEVER_MS: i64 = i64::MAX;

pub(crate) enum ControllerEvent {
    Commit(Vec<CommittedBatch>),
    Snapshot(SnapshotContents),
    LeaderChange(LeaderAndEpoch),
    Fatal(String),
    Request(ControllerOperation),
    /// The connection that carried the broker's heartbeat of that time has closed.
    BrokerDisconnected {
        broker: BrokerIdAndEpoch,
        last_heartbeat_ms: MonotonicMs,
    },
    /// The deadline that the last turn returned has come.
    Tick,
}

/// Sends a response that was already decided, or the error that kept its records from being committed.
type Respond = Box<dyn FnOnce(Result<(), ApiError>) + Send>;
/// A request that waits for its decision. The worker calls the closure in one of two ways:
///
/// - With the state, to decide. The closure returns the records, and the `Respond` to call later. If the
///   decision fails, the closure responds with the error at once and returns `None`.
/// - With an error, to [`refuse`] the request. The closure responds with that error and returns `None`.
type Decide = Box<
    dyn FnOnce(Result<(&ControllerState, &mut Inputs<'_>), ApiError>) -> Option<ControllerResult<Respond>>
        + Send,
>;

/// A request of any type.
pub(crate) struct ControllerOperation(Work);

enum Work {
    Request {
        deadline_ms: Option<MonotonicMs>,
        decide: Decide,
    },
    /// This node has learned something that is not in the metadata log. Nobody waits for a response.
    News(Box<dyn FnOnce(&mut ControllerWorker) + Send>),
}

impl ControllerOperation {
    pub(super) fn news(tell: impl FnOnce(&mut ControllerWorker) + Send + 'static) -> Self {
        Self(Work::News(Box::new(tell)))
    }

    pub fn new<T: Send + 'static>(
        deadline_ms: Option<MonotonicMs>,
        decide: impl FnOnce(&ControllerState, &mut Inputs<'_>) -> Result<ControllerResult<T>, ApiError>
        + Send
        + 'static,
        respond: impl FnOnce(Result<T, ApiError>) + Send + 'static,
    ) -> Self {
        let decide: Decide = Box::new(move |state_and_inputs| {
            let decided = state_and_inputs.and_then(|(state, inputs)| decide(state, inputs));
            let outcome = match decided {
                Ok(outcome) => outcome,
                Err(error) => {
                    respond(Err(error));
                    return None;
                }
            };
            // The response is held back in a `Respond`, which also hides its type from the worker.
            Some(outcome.map(|response| -> Respond {
                Box::new(move |committed| respond(committed.map(|()| response)))
            }))
        });
        Self(Work::Request { deadline_ms, decide })
    }
}

/// Answers a request with an error, without making its decision.
fn refuse(decide: Decide, error: ApiError) {
    decide(Err(error));
}

/// What the active controller does without being asked.
#[derive(Debug, Clone, Copy)]
enum PeriodicTask {
    WriteNoOp,
    FenceExpiredBrokers,
    UncleanElections,
    PreferredElections,
    /// Takes leaderships from the brokers in maintenance, and gives them back afterwards.
    Maintenance,
    RemoveExpiredTokens,
    /// Gives topics the default `min.insync.replicas` where it is due, and takes it where it has ended.
    SetDueMinimums,
    /// Warns of the partitions that stay without a leader because they wait for a replica. Before that, it
    /// forgets the outdated reports about the replicas' logs.
    WarnOfWaits,
}

#[derive(Debug, Clone, Copy)]
enum FencingReason {
    SessionExpired,
    FoundDead,
}

pub(crate) struct ControllerWorker {
    state: ControllerState,
    config: ControllerServiceConfig,
    log: Arc<dyn ControllerLog>,
    clock: Arc<dyn Clock>,
    random: fastrand::Rng,
    /// The epoch in which this node is the active controller.
    epoch: Option<i32>,
    leader: LeaderAndEpoch,
    /// Responses with the offset that must be committed first, in ascending order.
    deferred: VecDeque<(i64, Respond)>,
    /// Each task with the monotonic time at which it is due. A standby has none.
    timers: Vec<(MonotonicMs, PeriodicTask)>,
    pub(super) counters: ControllerCounters,
    wait_warnings: WaitWarnings,
    maintenance: MaintenanceRounds,
    has_failed: bool,
}

impl ControllerWorker {
    pub fn new(
        config: ControllerServiceConfig,
        log: Arc<dyn ControllerLog>,
        clock: Arc<dyn Clock>,
        seed: u64,
    ) -> Self {
        Self {
            state: ControllerState::new(ControllerStateConfig {
                config: config.config.clone(),
                cluster_id: config.cluster_id.clone(),
                own_broker_incarnation: config.own_broker_incarnation,
            }),
            config,
            log,
            clock,
            random: fastrand::Rng::with_seed(seed),
            epoch: None,
            leader: LeaderAndEpoch::UNKNOWN,
            deferred: VecDeque::new(),
            timers: Vec::new(),
            counters: ControllerCounters::default(),
            wait_warnings: WaitWarnings::default(),
            maintenance: MaintenanceRounds::default(),
            has_failed: false,
        }
    }

    pub fn state(&self) -> &ControllerState {
        &self.state
    }

    pub fn active_epoch(&self) -> Option<i32> {
        self.epoch
    }

    /// Extends a broker's session. The caller calls this for each heartbeat that arrives, and also submits
    /// the heartbeat as a request.
    pub fn note_heartbeat(&mut self, (broker_id, broker_epoch): BrokerIdAndEpoch, at_ms: MonotonicMs) {
        self.state.note_heartbeat(at_ms, broker_id, broker_epoch);
    }

    pub(crate) fn note_recent_syncs(&mut self, broker_id: i32, syncs: RecentSyncs) {
        let now_ms = self.clock.monotonic_ms();
        self.maintenance.slow_disks.on_heartbeat(broker_id, syncs, now_ms);
    }

    /// Counts a fetch of the metadata log as a sign of life.
    pub(crate) fn note_fetch(&mut self, broker_id: i32) {
        if let Some(heartbeats) = &mut self.state.heartbeats {
            heartbeats.note_fetch(broker_id);
        }
    }

    /// Notes that a broker was found dead. `has_refused` means that its machine refuses connections, so the
    /// process is gone and not just out of reach.
    pub(crate) fn note_death(&mut self, broker: BrokerIdAndEpoch, has_refused: bool) {
        let awaits_peers = self.state.note_death(broker, has_refused);
        if awaits_peers {
            // The dead broker is fenced only when the brokers that share an ISR or an ELR with it have shown
            // that they live. A new record answers their waiting fetches of the metadata log, and a live
            // broker then shows itself by its next fetch.
            let _ = self.write(ControllerResult::of(vec![(NoOpRecord::default().into(), 0)], ()));
        }
    }

    /// Takes what a heartbeat reports about the logs of partitions without a leader, and elects where it can.
    pub(crate) fn take_log_reports(&mut self, sender: BrokerIdAndEpoch, reports: Vec<LogReport>) {
        let now_ms = self.clock.monotonic_ms();
        let records = self.state.take_log_reports(now_ms, sender, reports);
        if !records.is_empty() {
            let partitions = records.len();
            info!(partitions, "controller: electing the replicas with the best logs");
        }
        // If the append is refused, the next heartbeat repeats the reports.
        let _ = self.write(ControllerResult::of(records, ()));
    }

    /// Handles one event and returns the monotonic time at which a [`ControllerEvent::Tick`] is due.
    pub fn turn(&mut self, event: ControllerEvent) -> Option<MonotonicMs> {
        match event {
            // The state lacks what could not be loaded, and the node takes a moment to end.
            ControllerEvent::Commit(_) if self.has_failed => {}
            ControllerEvent::Commit(batches) => self.handle_commit(&batches),
            ControllerEvent::Snapshot(snapshot) => self.load_snapshot(snapshot),
            ControllerEvent::LeaderChange(leader) => self.change_leader(leader),
            ControllerEvent::Fatal(reason) => self.fail(&reason),
            ControllerEvent::Request(ControllerOperation(work)) => match work {
                Work::Request { deadline_ms, decide } => self.handle_request(deadline_ms, decide),
                Work::News(tell) => tell(self),
            },
            ControllerEvent::BrokerDisconnected {
                broker,
                last_heartbeat_ms,
            } => {
                if let Some(heartbeats) = &mut self.state.heartbeats {
                    heartbeats.note_closed_connection(broker, last_heartbeat_ms);
                }
            }
            ControllerEvent::Tick => self.run_due_task(),
        }
        self.fence_dead_brokers();
        self.timers.iter().map(|(due_ms, _)| *due_ms).min()
    }

    /// Fences the dead brokers that wait for no other broker any more. Any event may have ended such a wait.
    fn fence_dead_brokers(&mut self) {
        while let Some(broker) = self.state.next_dead_broker() {
            let is_written = self.fence(broker, FencingReason::FoundDead);
            if !is_written {
                break;
            }
        }
    }

    fn fail(&mut self, reason: &str) {
        self.resign();
        self.stop_node(reason);
    }

    /// Does not touch the state, so it is safe after a panic.
    pub(super) fn stop_node(&mut self, reason: &str) {
        if !self.has_failed {
            self.has_failed = true;
            error!("controller: {reason}");
            (self.config.on_fatal)(reason);
        }
    }

    fn resign(&mut self) {
        if let Some(epoch) = self.epoch {
            self.deactivate();
            self.log.resign(epoch);
        }
    }

    fn handle_commit(&mut self, batches: &[CommittedBatch]) {
        // The active controller has applied its own batches already, and only sends their responses. Batches
        // of a later epoch are foreign, and are replayed. On a standby all batches are foreign.
        let own_count = match self.epoch {
            Some(epoch) => batches.partition_point(|batch| batch.epoch <= epoch),
            None => 0,
        };
        let (own, foreign) = batches.split_at(own_count);
        for batch in own {
            let offset = batch.last_offset;
            // A batch without metadata records is one of raft's own, which the state does not know yet.
            if !batch.records.is_empty() && offset > self.state.latest_offset() {
                return self.fail(&format!(
                    "the active controller did not write committed offset {offset}"
                ));
            }
            self.state.commit(offset);
            self.respond_up_to(offset);
        }
        if let Some(first) = foreign.first() {
            // A batch of a later epoch may take the place of records that this node wrote but never
            // committed. Deactivating drops those records first.
            self.deactivate();
            if let Err(error) = self.state.replay_committed(foreign) {
                let offset = first.base_offset;
                self.fail(&format!(
                    "the batches from offset {offset} cannot be applied: {error}"
                ));
            }
        }
        if let Some(last) = batches.last() {
            self.counters.last_record_timestamp = last.append_timestamp;
        }
    }

    fn respond_up_to(&mut self, committed_offset: i64) {
        let count = self
            .deferred
            .partition_point(|(awaited, _)| *awaited <= committed_offset);
        for (_, respond) in self.deferred.drain(..count) {
            respond(Ok(()));
        }
    }

    fn load_snapshot(&mut self, snapshot: SnapshotContents) {
        self.resign();
        let id = snapshot.snapshot_id;
        let provenance = MetadataProvenance::of_snapshot(&snapshot);
        let mut delta = MetadataDelta::new(Arc::default()).without_partition_changes();
        for batch in snapshot {
            let replayed = match batch {
                Ok(batch) => batch.records.iter().try_for_each(|record| delta.replay(record)),
                Err(error) => return self.fail(&format!("snapshot {id} cannot be read: {error}")),
            };
            if let Err(error) = replayed {
                return self.fail(&format!("snapshot {id} cannot be applied: {error}"));
            }
        }
        self.counters.last_record_timestamp = provenance.last_contained_log_time_ms;
        self.state.load_snapshot(delta.apply(provenance));
    }

    fn change_leader(&mut self, leader: LeaderAndEpoch) {
        if self.leader == leader {
            return;
        }
        self.leader = leader;
        if leader.leader_id.is_some() {
            self.counters.new_active_controllers += 1;
        }
        self.deactivate();
        if leader.is_leader(self.state.node_id()) && !self.has_failed {
            self.activate(leader.epoch);
        }
    }

    fn activate(&mut self, epoch: i32) {
        use PeriodicTask::{
            FenceExpiredBrokers, Maintenance, PreferredElections, RemoveExpiredTokens, SetDueMinimums,
            UncleanElections, WarnOfWaits, WriteNoOp,
        };
        info!(epoch, "controller: this node is the active controller");
        let now_ms = self.clock.monotonic_ms();
        assert!(
            !self.state.has_uncommitted_records() && self.deferred.is_empty(),
            "records or responses of an earlier leadership are left"
        );
        self.state.activate(now_ms);
        self.epoch = Some(epoch);
        self.timers = [
            WriteNoOp,
            FenceExpiredBrokers,
            UncleanElections,
            PreferredElections,
            RemoveExpiredTokens,
            WarnOfWaits,
            SetDueMinimums,
            Maintenance,
        ]
        .map(|task| (now_ms.saturating_add(self.interval_ms(task)), task))
        .to_vec();
        let activation = match self.state.activation_records(&self.config.bootstrap_records) {
            Ok(activation) => activation,
            Err(error) => return self.fail(&error.to_string()),
        };
        match self.write(activation) {
            Ok(()) => self.register_self(),
            Err(error) if error.code == ErrorCode::NotController => self.resign(),
            Err(_) => self.fail("the bootstrap records cannot be written to the metadata log"),
        }
    }

    /// The active controller writes its own registration. A standby sends a request (`registration.rs`).
    fn register_self(&mut self) {
        if let Some(registration) = &self.config.own_registration
            && crate::nodes::controllers::needs_registration(self.state.image(), registration)
            && let Ok(outcome) = self.state.register_controller(registration)
        {
            // If the append is refused, it is tried again after the next request.
            let (outcome, _response) = outcome.split();
            let _ = self.write(outcome);
        }
    }

    fn deactivate(&mut self) {
        if self.epoch.take().is_none() {
            return;
        }
        info!("controller: this node is not the active controller any more");
        self.state.deactivate();
        self.timers.clear();
        self.maintenance = MaintenanceRounds::default();
        for (_, respond) in std::mem::take(&mut self.deferred) {
            respond(Err(self.not_controller()));
        }
    }

    fn not_controller(&self) -> ApiError {
        let message = match self.leader.leader_id {
            Some(id) if id != self.state.node_id() => {
                format!("The active controller appears to be node {id}.")
            }
            Some(_) | None => "No controller appears to be active.".to_owned(),
        };
        ApiError::new(ErrorCode::NotController, message)
    }

    fn handle_request(&mut self, deadline_ms: Option<MonotonicMs>, decide: Decide) {
        let now_ms = self.clock.monotonic_ms();
        if deadline_ms.is_some_and(|deadline_ms| deadline_ms < now_ms) {
            self.counters.operations_timed_out += 1;
            return refuse(decide, ErrorCode::RequestTimedOut.into());
        }
        self.counters.operations_started += 1;
        let Some(epoch) = self.epoch else {
            return refuse(decide, self.not_controller());
        };
        let mut inputs = Inputs {
            now_ms,
            next_write_offset: self.next_write_offset(),
            kraft_version: self.log.kraft_version(),
            upgrade_kraft_version: &|level, validate_only| {
                self.log.upgrade_kraft_version(epoch, level, validate_only)
            },
            random: &mut self.random,
        };
        let Some(outcome) = decide(Ok((&self.state, &mut inputs))) else {
            return;
        };
        let (outcome, respond) = outcome.split();
        let may_end_defaults = default_minimum::may_be_ended_by(self.state.image(), &outcome.records);
        match self.write(outcome) {
            Ok(()) if self.state.has_uncommitted_records() => {
                self.deferred.push_back((self.state.latest_offset(), respond))
            }
            Ok(()) => respond(Ok(())),
            Err(error) => respond(Err(error)),
        }
        // The request may have raised metadata.version to a level with controller registrations.
        self.register_self();
        if may_end_defaults {
            self.set_due_minimums();
        }
    }

    /// If an append is refused, the next regular round goes on.
    fn set_due_minimums(&mut self) {
        loop {
            let records = self.state.due_minimums();
            if records.is_empty() || self.write(ControllerResult::atomic(records, ())).is_err() {
                return;
            }
        }
    }

    /// The log can be ahead of the state, because raft also writes control records of its own. The state
    /// learns of those only when they are committed.
    fn next_write_offset(&self) -> i64 {
        self.log.log_end_offset().max(self.state.latest_offset() + 1)
    }

    /// Appends the records of a decision and applies its effects on the brokers' sessions. After an error,
    /// this node may no longer be the active controller.
    fn write(&mut self, outcome: ControllerResult<()>) -> Result<(), ApiError> {
        let batch_size = if outcome.is_atomic {
            // No limit: all records go into one batch.
            usize::MAX
        } else {
            MAX_RECORDS_PER_BATCH
        };
        for batch in outcome.records.chunks(batch_size) {
            self.append_batch(batch)?;
        }
        self.state
            .apply_effects(outcome.effects, self.state.latest_offset());
        Ok(())
    }

    fn append_batch(&mut self, records: &[VersionedRecord]) -> Result<(), ApiError> {
        let epoch = self.epoch.ok_or_else(|| self.not_controller())?;
        // The next state is computed before the append, because a committed record that cannot be applied
        // would stop every controller. It is adopted once raft has accepted the batch.
        let prepare = |state: &ControllerState, base_offset| {
            state.prepare(base_offset, records).map_err(|error| {
                error!("controller: dropping records that cannot be applied: {error}");
                ApiError::from(ErrorCode::UnknownServerError)
            })
        };
        let expected_offset = self.next_write_offset();
        let mut prepared = prepare(&self.state, expected_offset)?;
        let last_offset = match self.log.append(epoch, records.to_vec()) {
            Ok(last_offset) => last_offset,
            Err(error) => return Err(self.handle_append_error(&error)),
        };
        let base_offset = last_offset + 1 - records.len() as i64;
        assert!(
            base_offset > self.state.latest_offset(),
            "offset {base_offset} of the metadata log is used twice"
        );
        if base_offset != expected_offset {
            // A control record of raft came in between, so the state is computed again with the real offsets.
            // That cannot fail, because whether records apply does not depend on their offsets.
            prepared = prepare(&self.state, base_offset)?;
        }
        self.counters.count_elections(&self.state, records);
        self.state.advance(prepared);
        Ok(())
    }

    fn handle_append_error(&mut self, error: &RaftError) -> ApiError {
        if matches!(error, RaftError::NotLeader { .. } | RaftError::ShutDown) {
            self.deactivate();
            return self.not_controller();
        }
        error!("controller: cannot append to the metadata log: {error}");
        match error {
            // No other controller could write the batch either. Kafka gives the same answer, but resigns.
            RaftError::RecordBatchTooLarge { .. } => ErrorCode::UnknownServerError.into(),
            // The disk is full or slow. This node stays active, and NOT_CONTROLLER makes the client retry.
            RaftError::BufferFull { .. } => self.not_controller(),
            _ => {
                self.resign();
                self.not_controller()
            }
        }
    }

    fn interval_ms(&self, task: PeriodicTask) -> i64 {
        let config = &self.config.config;
        match task {
            PeriodicTask::WriteNoOp if config.metadata_max_idle_interval_ms == 0 => NEVER_MS,
            PeriodicTask::WriteNoOp => config.metadata_max_idle_interval_ms.into(),
            // A broker is then fenced at most an eighth of the session timeout late.
            PeriodicTask::FenceExpiredBrokers => i64::from(config.broker_session_timeout_ms / 8).max(1),
            PeriodicTask::UncleanElections => config.unclean_leader_election_interval_ms,
            PeriodicTask::PreferredElections if !config.auto_leader_rebalance_enable => NEVER_MS,
            PeriodicTask::PreferredElections => config
                .leader_imbalance_check_interval_seconds
                .saturating_mul(1000),
            PeriodicTask::Maintenance => MAINTENANCE_INTERVAL_MS,
            PeriodicTask::RemoveExpiredTokens => config.delegation_token_expiry_check_interval_ms,
            PeriodicTask::WarnOfWaits | PeriodicTask::SetDueMinimums => WAIT_CHECK_INTERVAL_MS,
        }
    }

    /// Runs one task only, so that heartbeats that arrive meanwhile are noted before the next one.
    fn run_due_task(&mut self) {
        let now_ms = self.clock.monotonic_ms();
        self.timers.sort_by_key(|(due_ms, _)| *due_ms);
        let task = match self.timers.first() {
            Some(&(due_ms, task)) if due_ms <= now_ms => task,
            _ => return,
        };
        let delay_ms = self.run_task(task, now_ms);
        // The first timer is this task's. There is none if the task's write has ended the leadership.
        if let Some((due_ms, _)) = self.timers.first_mut() {
            *due_ms = self.clock.monotonic_ms().saturating_add(delay_ms);
        }
    }

    /// Returns the delay until the task's next run.
    fn run_task(&mut self, task: PeriodicTask, now_ms: MonotonicMs) -> i64 {
        let interval_ms = self.interval_ms(task);
        let records: Vec<VersionedRecord> = match task {
            PeriodicTask::WriteNoOp if self.state.has_uncommitted_records() => return interval_ms,
            PeriodicTask::WriteNoOp => vec![(NoOpRecord::default().into(), 0)],
            PeriodicTask::FenceExpiredBrokers => {
                let Some(broker) = self.state.expired_broker(now_ms) else {
                    return interval_ms;
                };
                let is_written = self.fence(broker, FencingReason::SessionExpired);
                // Further sessions may have expired, so the task runs again at once.
                return if is_written { 0 } else { interval_ms };
            }
            PeriodicTask::UncleanElections => self
                .state
                .unclean_elections()
                .take(ELECTIONS_PER_ROUND_MAX)
                .collect(),
            PeriodicTask::PreferredElections => self
                .state
                .preferred_elections()
                .take(ELECTIONS_PER_ROUND_MAX)
                .collect(),
            PeriodicTask::Maintenance => self
                .maintenance
                .next(&self.state, now_ms, ELECTIONS_PER_ROUND_MAX),
            PeriodicTask::RemoveExpiredTokens => self
                .state
                .expired_token_removals(self.clock.expiry_ms())
                .collect(),
            PeriodicTask::SetDueMinimums => {
                self.set_due_minimums();
                return interval_ms;
            }
            PeriodicTask::WarnOfWaits => {
                self.state.forget_outdated_log_reports();
                if let Some(warning) = self.wait_warnings.next(now_ms, &self.state) {
                    warn!("controller: {warning}");
                }
                return interval_ms;
            }
        };
        // After a full round, more elections may be due. The other tasks have no rounds, but if their
        // number happens to be the same, the early next run does no harm.
        let is_full_round = records.len() == ELECTIONS_PER_ROUND_MAX;
        let handovers = matches!(task, PeriodicTask::Maintenance).then(|| records.clone());
        let was_slow = self.state.image().configs.slow_broker();
        if self.write(ControllerResult::of(records, ())).is_err() {
            return interval_ms;
        }
        match (was_slow, self.state.image().configs.slow_broker()) {
            (None, Some(id)) => {
                info!("controller: broker {id} gives up its leaderships, because its disk is slow")
            }
            (Some(id), None) => info!("controller: broker {id}, whose disk was slow, may lead again"),
            _ => {}
        }
        self.maintenance
            .remember(&self.state, &handovers.unwrap_or_default());
        if is_full_round {
            ELECTION_ROUND_PAUSE_MS
        } else {
            interval_ms
        }
    }

    /// Returns false if the append was refused; the session then stays for the next check.
    fn fence(&mut self, (broker_id, broker_epoch): BrokerIdAndEpoch, reason: FencingReason) -> bool {
        let mut outcome = self.state.fence_stale_broker(broker_id, broker_epoch);
        let reason = match reason {
            FencingReason::SessionExpired => "its session has expired",
            FencingReason::FoundDead => {
                // The session is left to expire, which keeps a copy of the broker from taking its id at once.
                outcome
                    .effects
                    .retain(|effect| !matches!(effect, ControllerEffect::EndSession(_)));
                "it has no connection to the controller and its listeners are gone"
            }
        };
        if !outcome.records.is_empty() {
            info!(
                broker_id,
                broker_epoch, "controller: fencing a broker because {reason}"
            );
        }
        self.write(outcome).is_ok()
    }
}
