//! The handle through which requests reach the controller, and the task that feeds its worker.
//!
//! The task takes raft's events first, then timers, then requests, one in each turn.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use uuid::Uuid;

use super::context::ControllerContext;
use super::metrics::{ControllerCounters, EventTimes};
use super::worker::{ControllerEvent, ControllerOperation, ControllerWorker};
use crate::nodes::heartbeats::BrokerIdAndEpoch;
use crate::nodes::liveness::{HeartbeatConnection, Liveness};
use crate::settings::configs::{RequestRoute, ResourceAlteration};
use crate::state::{ControllerResult, ControllerState, Inputs};
use kavka_concepts::trouble_list::TroubleList;
use kavka_config::KafkaConfig;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_io::recent_syncs::RecentSyncs;
use kavka_metadata::MetadataImage;
use kavka_metadata::lifecycle::log_report::LogReport;
use kavka_protocol::messages::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse, BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest,
    BrokerRegistrationResponse, ControllerRegistrationRequest, ControllerRegistrationResponse,
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use kavka_protocol::private_tags::{LOG_REPORTS_TAG, RECENT_SYNCS_TAG};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::{ApiError, ErrorCode};
use kavka_raft::{CommittedBatch, LeaderAndEpoch, RaftClient, RaftError, RaftListener, SnapshotContents};
use kavka_telemetry::{info, warn};

/// Callers wait while the queue is full.
const REQUESTS_MAX: usize = 1024;
/// Raft never fills this queue, because it watches [`RaftListener::backlog`].
const RAFT_EVENTS_MAX: usize = 1024;
/// Limits each collection of `Contacts`, because the ids in heartbeats and fetches are not checked yet when
/// their arrival is noted.
const CONTACTS_MAX: usize = 10_000;

/// The part of raft that the controller uses.
pub trait ControllerLog: Send + Sync + 'static {
    /// Appends one atomic batch and returns the offset of its last record, without waiting for the disk.
    fn append(&self, epoch: i32, records: Vec<VersionedRecord>) -> Result<i64, RaftError>;
    fn log_end_offset(&self) -> i64;
    fn kraft_version(&self) -> i16;
    fn upgrade_kraft_version(&self, epoch: i32, level: i16, validate_only: bool) -> Result<(), ApiError>;
    fn resign(&self, epoch: i32);
}

impl ControllerLog for RaftClient {
    fn append(&self, epoch: i32, records: Vec<VersionedRecord>) -> Result<i64, RaftError> {
        RaftClient::append(self, epoch, records)
    }

    fn log_end_offset(&self) -> i64 {
        RaftClient::log_end_offset(self)
    }

    fn kraft_version(&self) -> i16 {
        RaftClient::kraft_version(self)
    }

    fn upgrade_kraft_version(&self, epoch: i32, level: i16, validate_only: bool) -> Result<(), ApiError> {
        RaftClient::upgrade_kraft_version(self, epoch, level, validate_only)
    }

    fn resign(&self, epoch: i32) {
        RaftClient::resign(self, epoch);
    }
}

pub struct ControllerServiceConfig {
    pub config: Arc<KafkaConfig>,
    pub cluster_id: String,
    /// The records of the bootstrap checkpoint, which are written if the log is empty.
    pub bootstrap_records: Vec<VersionedRecord>,
    /// The incarnation of the broker in this process, if there is one.
    pub own_broker_incarnation: Option<Uuid>,
    pub own_registration: Option<ControllerRegistrationRequest>,
    /// This is called at most once, with the reason, and must stop the node.
    pub on_fatal: Box<dyn Fn(&str) + Send + Sync>,
}

/// A handle to this node's controller. A call returns when its records are committed, or fails with
/// NOT_CONTROLLER if this node is not the active controller.
#[derive(Clone)]
pub struct ControllerService {
    pub(crate) requests: mpsc::Sender<ControllerEvent>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) status: watch::Receiver<ControllerStatus>,
    pub(crate) own_registration: Option<Arc<ControllerRegistrationRequest>>,
    /// Probes the listeners of brokers, to find dead ones before their sessions expire.
    pub(crate) liveness: Arc<OnceLock<Arc<Liveness>>>,
    contacts: Arc<Mutex<Contacts>>,
    pub(super) event_times: Arc<EventTimes>,
    active_epoch: watch::Receiver<Option<i32>>,
}

/// The signs of life since the last turn. They bypass the queue, so that a busy controller fences no live
/// broker.
#[derive(Default)]
struct Contacts {
    heartbeat_times: BTreeMap<BrokerIdAndEpoch, MonotonicMs>,
    metadata_fetchers: BTreeSet<i32>,
}

/// The state after the last turn. Receivers wake only if nodes, features or `disconnected_brokers` change.
#[derive(Clone, Default)]
pub(crate) struct ControllerStatus {
    /// The committed image.
    pub image: Arc<MetadataImage>,
    /// The brokers that have a session, but no connection to this controller.
    pub disconnected_brokers: Vec<BrokerIdAndEpoch>,
    /// True while a broker was found dead, because its connection and its listeners are gone, but is not
    /// fenced yet. Its fencing waits until other brokers show by a heartbeat or a fetch that they live.
    pub awaits_life: bool,
    pub latest_offset: i64,
    pub committed_offset: i64,
    pub counters: ControllerCounters,
}

struct ControllerTask {
    worker: ControllerWorker,
    clock: Arc<dyn Clock>,
    contacts: Arc<Mutex<Contacts>>,
    event_times: Arc<EventTimes>,
    status: watch::Sender<ControllerStatus>,
    active_epoch: watch::Sender<Option<i32>>,
}

/// With `None`, this never returns.
async fn sleep_for(wait_ms: Option<i64>) {
    match wait_ms {
        // A sleep of zero is not ready at once, and a stream of requests would starve it.
        Some(0) => {}
        Some(wait_ms) => tokio::time::sleep(Duration::from_millis(wait_ms.unsigned_abs())).await,
        None => std::future::pending().await,
    }
}

impl ControllerTask {
    /// Runs until raft shuts down.
    async fn run(
        mut self,
        mut raft_events: mpsc::Receiver<ControllerEvent>,
        mut requests: mpsc::Receiver<ControllerEvent>,
    ) {
        let mut deadline_ms: Option<MonotonicMs> = None;
        loop {
            let wait_ms = deadline_ms.map(|at_ms| (at_ms - self.clock.monotonic_ms()).max(0));
            let event = tokio::select! {
                biased;
                event = raft_events.recv() => event,
                () = sleep_for(wait_ms) => Some(ControllerEvent::Tick),
                Some(event) = requests.recv() => Some(event),
            };
            let Some(event) = event else { break };
            let began = Instant::now();
            self.hand_contacts_to_worker();
            deadline_ms = match catch_unwind(AssertUnwindSafe(|| self.worker.turn(event))) {
                Ok(deadline_ms) => deadline_ms,
                // Raft would lead on without a controller, and no other node could take over.
                Err(_) => return self.worker.stop_node("the controller panicked"),
            };
            self.publish();
            self.event_times.processing.record(began.elapsed());
        }
        // Raft has shut down. An unknown leader makes the worker a standby, which fails the waiting requests.
        self.worker
            .turn(ControllerEvent::LeaderChange(LeaderAndEpoch::UNKNOWN));
        self.publish();
    }

    fn hand_contacts_to_worker(&mut self) {
        let contacts = std::mem::take(&mut *self.contacts.lock());
        for (broker, at_ms) in contacts.heartbeat_times {
            self.worker.note_heartbeat(broker, at_ms);
        }
        for broker_id in contacts.metadata_fetchers {
            self.worker.note_fetch(broker_id);
        }
    }

    fn publish(&self) {
        let state = self.worker.state();
        let next = ControllerStatus {
            image: state.committed_image().clone(),
            disconnected_brokers: state.disconnected_brokers(),
            awaits_life: !state.unfenced_dead().is_empty(),
            latest_offset: state.latest_offset(),
            committed_offset: state.committed_offset(),
            counters: self.worker.counters,
        };
        self.status.send_if_modified(|status| {
            let previous = std::mem::replace(status, next);
            previous.image.cluster != status.image.cluster
                || previous.image.features != status.image.features
                || previous.disconnected_brokers != status.disconnected_brokers
        });
        let epoch = self.worker.active_epoch();
        self.active_epoch
            .send_if_modified(|active| std::mem::replace(active, epoch) != epoch);
    }
}

impl ControllerService {
    /// Starts the task on `runtime` and registers with raft.
    pub fn start(
        config: ControllerServiceConfig,
        raft: RaftClient,
        clock: Arc<dyn Clock>,
        runtime: &tokio::runtime::Handle,
    ) -> Self {
        let (service, listener, task) = Self::build(config, Arc::new(raft.clone()), clock);
        runtime.spawn(task);
        raft.register(listener);
        service
    }

    /// Returns the service, the listener to register with raft, and the task to spawn.
    pub fn build(
        config: ControllerServiceConfig,
        log: Arc<dyn ControllerLog>,
        clock: Arc<dyn Clock>,
    ) -> (
        Self,
        Box<dyn RaftListener>,
        impl Future<Output = ()> + Send + 'static,
    ) {
        let (requests, request_queue) = mpsc::channel(REQUESTS_MAX);
        let (events, event_queue) = mpsc::channel(RAFT_EVENTS_MAX);
        let (active_sender, active_epoch) = watch::channel(None);
        let (status_sender, status) = watch::channel(ControllerStatus::default());
        let service = Self {
            requests,
            clock: clock.clone(),
            status,
            own_registration: config.own_registration.clone().map(Arc::new),
            liveness: Arc::default(),
            contacts: Arc::default(),
            event_times: Arc::default(),
            active_epoch,
        };
        let task = ControllerTask {
            worker: ControllerWorker::new(config, log, clock.clone(), fastrand::u64(..)),
            clock,
            contacts: service.contacts.clone(),
            event_times: service.event_times.clone(),
            status: status_sender,
            active_epoch: active_sender,
        };
        let task = task.run(event_queue, request_queue);
        let listener = ControllerListener { events: Some(events) };
        (service, Box::new(listener), task)
    }

    pub fn is_active(&self) -> bool {
        self.active_epoch.borrow().is_some()
    }

    /// The epoch in which this node is the active controller, if it is.
    pub fn active_epoch(&self) -> watch::Receiver<Option<i32>> {
        self.active_epoch.clone()
    }

    /// Hands a decision to the task and waits for its commit.
    pub async fn submit<T, Decide>(&self, context: &ControllerContext, decide: Decide) -> Result<T, ApiError>
    where
        T: Send + 'static,
        Decide: FnOnce(&ControllerState, &mut Inputs<'_>) -> Result<ControllerResult<T>, ApiError>
            + Send
            + 'static,
    {
        let (reply, answer) = oneshot::channel::<Result<T, ApiError>>();
        let (event_times, queued) = (self.event_times.clone(), Instant::now());
        // A decision only reads the state, so a panic in it fails only its own request. If the panic stopped
        // the node, the client's retries would stop one controller after the other.
        let decide = move |state: &ControllerState, inputs: &mut Inputs<'_>| {
            event_times.in_queue.record(queued.elapsed());
            catch_unwind(AssertUnwindSafe(move || decide(state, inputs)))
                .unwrap_or_else(|_| Err(ErrorCode::UnknownServerError.into()))
        };
        let operation = ControllerOperation::new(context.deadline_ms, decide, |result| {
            // Nobody listens if the caller's connection has closed.
            let _ = reply.send(result);
        });
        let not_controller = || ApiError::from(ErrorCode::NotController);
        self.requests
            .send(ControllerEvent::Request(operation))
            .await
            .map_err(|_| not_controller())?;
        answer.await.unwrap_or_else(|_| Err(not_controller()))
    }

    /// Lets the task act on something that is not in the metadata log. This does not wait for it.
    pub(crate) async fn tell(&self, news: impl FnOnce(&mut ControllerWorker) + Send + 'static) {
        let operation = ControllerOperation::news(news);
        let _ = self.requests.send(ControllerEvent::Request(operation)).await;
    }

    /// Adds the leaderless partitions whose election waits for missing replicas. Unlike a request, this waits
    /// for no commit.
    pub async fn add_troubles(&self, list: &mut TroubleList) {
        let (sender, receiver) = oneshot::channel();
        self.tell(move |worker| {
            let _ = sender.send(worker.state().waits());
        })
        .await;
        for (since_ms, kind) in receiver.await.unwrap_or_default() {
            list.add(since_ms, kind);
        }
    }

    /// Must be called when a fetch of the metadata log arrives, because it shows that its sender lives.
    pub fn note_metadata_fetch(&self, replica_id: i32) {
        {
            let fetchers = &mut self.contacts.lock().metadata_fetchers;
            if fetchers.len() < CONTACTS_MAX {
                fetchers.insert(replica_id);
            }
        }
        // A dead broker's fencing may wait for just this sign, so the task is woken at once.
        if self.status.borrow().awaits_life {
            let _ = self.requests.try_send(ControllerEvent::Tick);
        }
    }

    pub async fn create_topics(
        &self,
        context: &ControllerContext,
        request: CreateTopicsRequest,
    ) -> Result<CreateTopicsResponse, ApiError> {
        let caller = context.clone();
        self.submit(context, move |state, inputs| {
            state.create_topics(inputs, &caller, &request)
        })
        .await
    }

    pub async fn delete_topics(
        &self,
        context: &ControllerContext,
        request: DeleteTopicsRequest,
    ) -> Result<DeleteTopicsResponse, ApiError> {
        let caller = context.clone();
        self.submit(context, move |state, _| state.delete_topics(&caller, &request))
            .await
    }

    pub async fn create_partitions(
        &self,
        context: &ControllerContext,
        request: CreatePartitionsRequest,
    ) -> Result<CreatePartitionsResponse, ApiError> {
        let caller = context.clone();
        self.submit(context, move |state, inputs| {
            state.create_partitions(inputs, &caller, &request)
        })
        .await
    }

    pub async fn register_broker(
        &self,
        context: &ControllerContext,
        request: BrokerRegistrationRequest,
    ) -> Result<BrokerRegistrationResponse, ApiError> {
        let response = self.try_to_register_broker(context, request.clone()).await;
        // A restarted broker is refused while its old session lasts. If the old process is provably gone,
        // that session is ended early and the registration is tried again.
        let is_duplicate = |error: &ApiError| error.code == ErrorCode::DuplicateBrokerRegistration;
        if !response.as_ref().is_err_and(is_duplicate) {
            return response;
        }
        let is_session_ended = self.end_session_for(&request).await;
        if !is_session_ended {
            return response;
        }
        self.try_to_register_broker(context, request).await
    }

    async fn try_to_register_broker(
        &self,
        context: &ControllerContext,
        request: BrokerRegistrationRequest,
    ) -> Result<BrokerRegistrationResponse, ApiError> {
        let caller = context.clone();
        self.submit(context, move |state, inputs| {
            let outcome = state.register_broker(inputs, &caller, &request)?;
            info!(
                broker_id = request.broker_id.0,
                broker_epoch = outcome.response.broker_epoch,
                records = outcome.records.len(),
                "controller: registering a broker"
            );
            Ok(outcome)
        })
        .await
    }

    /// `connection` belongs to the connection that carried the request, and must be dropped when that closes.
    pub async fn broker_heartbeat(
        &self,
        context: &ControllerContext,
        request: BrokerHeartbeatRequest,
        connection: &OnceLock<HeartbeatConnection>,
    ) -> Result<BrokerHeartbeatResponse, ApiError> {
        let now_ms = self.clock.monotonic_ms();
        let broker_id = request.broker_id.0;
        let broker = (broker_id, request.broker_epoch);
        // If the connection closes, the broker may have died. So the connection remembers its last heartbeat,
        // and tells the task of it when it is dropped.
        let connection = connection.get_or_init(|| HeartbeatConnection {
            last_heartbeat: Mutex::default(),
            events: self.requests.clone(),
        });
        *connection.last_heartbeat.lock() = (broker, now_ms);
        {
            let times = &mut self.contacts.lock().heartbeat_times;
            if times.len() < CONTACTS_MAX {
                times.insert(broker, now_ms);
            }
        }
        // A kavka broker adds reports on its logs of partitions without a leader, for their elections.
        let reports = request.unknown_tagged_fields.get(&LOG_REPORTS_TAG).cloned();
        let syncs = request
            .unknown_tagged_fields
            .get(&RECENT_SYNCS_TAG)
            .and_then(|field| field.first().copied());
        let response = self
            .submit(context, move |state, _| state.broker_heartbeat(&request))
            .await?;
        if let Some(syncs) = syncs.map(RecentSyncs) {
            (self.tell(move |worker| worker.note_recent_syncs(broker_id, syncs))).await;
        }
        // Only the reports of an unfenced broker count. So they follow the heartbeat, which may unfence it.
        match reports.map(LogReport::decode_all) {
            Some(Ok(reports)) => {
                self.tell(move |worker| worker.take_log_reports(broker, reports))
                    .await
            }
            Some(Err(error)) => warn!("controller: broker {broker_id} is not understood: {error}"),
            None => {}
        }
        Ok(response)
    }

    pub async fn allocate_producer_ids(
        &self,
        context: &ControllerContext,
        request: AllocateProducerIdsRequest,
    ) -> Result<AllocateProducerIdsResponse, ApiError> {
        self.submit(context, move |state, _| state.allocate_producer_ids(&request))
            .await
    }

    pub async fn assign_replicas_to_dirs(
        &self,
        context: &ControllerContext,
        request: AssignReplicasToDirsRequest,
    ) -> Result<AssignReplicasToDirsResponse, ApiError> {
        self.submit(context, move |state, _| state.assign_replicas_to_dirs(&request))
            .await
    }

    pub async fn register_controller(
        &self,
        context: &ControllerContext,
        request: ControllerRegistrationRequest,
    ) -> Result<ControllerRegistrationResponse, ApiError> {
        self.submit(context, move |state, _| state.register_controller(&request))
            .await
    }

    pub async fn update_features(
        &self,
        context: &ControllerContext,
        request: UpdateFeaturesRequest,
    ) -> Result<UpdateFeaturesResponse, ApiError> {
        let api_version = context.api_version;
        self.submit(context, move |state, inputs| {
            Ok(state.update_features(inputs, api_version, &request))
        })
        .await
    }

    /// `route` says whether a broker has checked and forwarded the request. The results are in the order of
    /// `alterations`.
    pub async fn alter_configs(
        &self,
        route: RequestRoute,
        context: &ControllerContext,
        alterations: Vec<ResourceAlteration>,
        validate_only: bool,
    ) -> Result<Vec<Result<(), ApiError>>, ApiError> {
        self.submit(context, move |state, _| {
            state.alter_configs(route, &alterations, validate_only)
        })
        .await
    }
}

/// Passes raft's events on to the task.
struct ControllerListener {
    /// `None` once raft shuts down. Dropping the sender ends the task.
    events: Option<mpsc::Sender<ControllerEvent>>,
}

impl ControllerListener {
    fn hand_over(&self, event: ControllerEvent) {
        let Some(events) = &self.events else { return };
        match events.try_send(event) {
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => {}
            // Raft's look at `backlog` should prevent this. If not, raft's own thread blocks here.
            Err(mpsc::error::TrySendError::Full(event)) => {
                let _ = events.blocking_send(event);
            }
        }
    }
}

impl RaftListener for ControllerListener {
    fn backlog(&self) -> usize {
        self.events
            .as_ref()
            .map_or(0, |events| RAFT_EVENTS_MAX - events.capacity())
    }

    fn handle_commit(&mut self, batches: Vec<CommittedBatch>) {
        self.hand_over(ControllerEvent::Commit(batches));
    }

    fn handle_load_snapshot(&mut self, snapshot: SnapshotContents) {
        self.hand_over(ControllerEvent::Snapshot(snapshot));
    }

    fn handle_leader_change(&mut self, leader: LeaderAndEpoch) {
        self.hand_over(ControllerEvent::LeaderChange(leader));
    }

    fn handle_fatal_error(&mut self, error: &RaftError) {
        self.hand_over(ControllerEvent::Fatal(error.to_string()));
    }

    fn begin_shutdown(&mut self) {
        self.events = None;
    }
}

#[cfg(test)]
#[path = "service_test.rs"]
mod service_test;
