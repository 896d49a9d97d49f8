//! Drives raft, the controller and the metadata loader of one process. Each has a task and a queue of its
//! own, so that each can fall behind the others.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Notify, oneshot};
use uuid::Uuid;

use super::process::Process;
use super::world::{World, sleep_ms, within_ms};
use crate::controller::ControllerServiceConfig;
use crate::controller::state::{ControllerResult, ControllerState, Inputs};
use crate::controller::test_support::{CLUSTER_ID, directory_of, feature_level};
use crate::controller::worker::{ControllerEvent, ControllerOperation, ControllerWorker};
use crate::log::{LogManager, LogManagerConfig};
use crate::metadata::loader::{LoaderEvent, LoaderWorker};
use crate::metadata::{MetadataCache, MetadataLoaderConfig};
use crate::protocol::{ApiError, ErrorCode};
use crate::raft::rpc::OutgoingRequest;
use crate::raft::{
    CommittedBatch, Endpoint, LeaderAndEpoch, RaftClient, RaftConfig, RaftDriver, RaftError, RaftListener,
    SnapshotContents, metadata_log_config,
};

pub const REQUEST_TIMEOUT_MS: i64 = 800;

pub struct SimControlPlane {
    pub raft: RaftClient,
    pub cache: MetadataCache,
    pub controller: Option<RefCell<ControllerWorker>>,
    pub loader: RefCell<LoaderWorker>,
    pub loader_stalls_until_ms: Cell<i64>,
    driver: RefCell<RaftDriver>,
    raft_has_work: Notify,
    _logs: LogManager,
}

impl SimControlPlane {
    pub fn open(world: &World, id: i32, own_broker_incarnation: Option<Uuid>) -> Self {
        let (machine, clock) = (&world.machines[&id], &world.clock);
        let disk = Arc::new(machine.metadata_disk.clone());
        let logs = LogManager::open(
            LogManagerConfig::new(vec!["/meta".into()]),
            disk.clone(),
            clock.clone(),
        )
        .unwrap();
        let mut log_config = metadata_log_config(&machine.config);
        log_config.segment_ms = 1000;
        let log = logs.open_metadata_log("/meta".as_ref(), log_config).unwrap();
        let (raft, driver) = RaftDriver::open(raft_config(world, id), log, disk, clock.clone()).unwrap();
        let controller = world.voters.contains(&id).then(|| {
            let config = ControllerServiceConfig {
                config: machine.config.clone(),
                cluster_id: CLUSTER_ID.to_owned(),
                // Without eligible leader replicas, the cluster has the metadata.version of Kafka 3.9.
                bootstrap_records: vec![
                    feature_level("metadata.version", if world.has_elr { 33 } else { 21 }),
                    feature_level("eligible.leader.replicas.version", world.has_elr.into()),
                ],
                own_broker_incarnation,
                own_registration: None,
                on_fatal: Box::new(|reason| panic!("{reason}")),
            };
            ControllerWorker::new(config, Arc::new(raft.clone()), clock.clone(), world.new_seed())
        });
        let config = MetadataLoaderConfig {
            max_bytes_between_snapshots: 1000,
            max_snapshot_interval_ms: 0,
            faults_are_fatal: true,
            on_fatal: Box::new(|reason| panic!("{reason}")),
        };
        let cache = MetadataCache::default();
        Self {
            loader: LoaderWorker::new(config, Arc::new(raft.clone()), clock.clone(), cache.clone()).into(),
            controller: controller.map(RefCell::new),
            raft,
            cache,
            loader_stalls_until_ms: Cell::new(0),
            driver: driver.into(),
            raft_has_work: Notify::new(),
            _logs: logs,
        }
    }
}

/// The port of an endpoint is the node id. Little of the log is kept, so nodes often need a snapshot.
fn raft_config(world: &World, id: i32) -> RaftConfig {
    let endpoint = |id: i32| Endpoint::new("CONTROLLER", "node", id as u16);
    let is_controller = world.voters.contains(&id);
    RaftConfig {
        is_controller,
        listeners: Vec::from_iter(is_controller.then(|| endpoint(id))),
        static_voters: world.voters.iter().map(|id| (*id, endpoint(*id))).collect(),
        request_timeout_ms: REQUEST_TIMEOUT_MS,
        retry_backoff_ms: 50,
        election_timeout_ms: 300,
        election_backoff_max_ms: 300,
        fetch_timeout_ms: 1200,
        metadata_max_retention_bytes: 1,
        retention_check_interval_ms: 1000,
        seed: world.new_seed(),
        ..RaftConfig::new(id, directory_of(id), CLUSTER_ID)
    }
}

impl Process {
    pub fn start_control_plane(self: &Rc<Self>) {
        self.spawn(Self::run_raft);
        self.spawn(Self::run_loader);
        if self.control.controller.is_some() {
            self.spawn(Self::run_controller);
        }
    }

    async fn run_raft(self: Rc<Self>) {
        loop {
            let mut send = |request| self.spawn(async move |process| process.send_raft(request).await);
            let Some(deadline_ms) = self.control.driver.borrow_mut().turn(&mut send).unwrap() else {
                return;
            };
            within_ms(
                (deadline_ms - self.world.now_ms()).max(1),
                self.control.raft_has_work.notified(),
            )
            .await;
        }
    }

    async fn send_raft(&self, outgoing: OutgoingRequest) {
        let (id, route) = (outgoing.id, (self.id, outgoing.to.port.into()));
        let serve = async move |server: Rc<Self>| {
            server.control.raft_has_work.notify_one();
            server.control.raft.submit(outgoing.request).await.ok()
        };
        let result = self.world.call(route, REQUEST_TIMEOUT_MS, serve).await;
        self.control.raft.answered(id, result);
        self.control.raft_has_work.notify_one();
    }

    fn listen_to_raft(&self) -> UnboundedReceiver<LoaderEvent> {
        let (sender, events) = unbounded_channel();
        self.control.raft.register(Box::new(QueueingListener(sender)));
        self.control.raft_has_work.notify_one();
        events
    }

    async fn run_loader(self: Rc<Self>) {
        let mut events = self.listen_to_raft();
        let mut deadline_ms = None;
        loop {
            let wait_ms = deadline_ms.map_or(60_000, |at_ms| at_ms - self.world.now_ms());
            let event = within_ms(wait_ms, events.recv())
                .await
                .flatten()
                .unwrap_or(LoaderEvent::Tick);
            sleep_ms(self.control.loader_stalls_until_ms.get() - self.world.now_ms()).await;
            if let LoaderEvent::Snapshot(snapshot) = &event {
                self.world.note(format!(
                    "node {} loads snapshot {}",
                    self.id, snapshot.snapshot_id
                ));
            }
            let mut loader = self.control.loader.borrow_mut();
            deadline_ms = loader.turn(event);
            if let Some(write) = loader.take_due_snapshot() {
                write();
            }
            self.world.observe_metadata(&self.control.cache.image());
            self.on_metadata_published();
        }
    }

    async fn run_controller(self: Rc<Self>) {
        let mut events = self.listen_to_raft();
        let mut deadline_ms = None;
        loop {
            let wait_ms = deadline_ms.map_or(60_000, |at_ms| at_ms - self.world.now_ms());
            let event = match within_ms(wait_ms, events.recv()).await.flatten() {
                Some(LoaderEvent::Commit(batches)) => ControllerEvent::Commit(batches),
                Some(LoaderEvent::Snapshot(snapshot)) => ControllerEvent::Snapshot(snapshot),
                Some(LoaderEvent::LeaderChange(leader)) => {
                    if leader.is_leader(self.id) {
                        self.world
                            .note(format!("node {} is the active controller", self.id));
                    }
                    ControllerEvent::LeaderChange(leader)
                }
                _ => ControllerEvent::Tick,
            };
            // Requests can overtake the event meanwhile.
            sleep_ms(self.world.roll(0..5)).await;
            deadline_ms = self.turn_controller(event);
            let disconnected = self
                .control
                .controller
                .as_ref()
                .unwrap()
                .borrow()
                .state()
                .disconnected_brokers();
            for broker in disconnected {
                if self.world.process(broker.0).is_none() || self.world.is_cut(self.id, broker.0) {
                    self.turn_controller(ControllerEvent::BrokerUnreachable(broker));
                }
            }
        }
    }

    pub fn turn_controller(&self, event: ControllerEvent) -> Option<i64> {
        let mut controller = self.control.controller.as_ref()?.borrow_mut();
        let deadline_ms = controller.turn(event);
        self.control.raft_has_work.notify_one();
        self.world.observe_metadata(controller.state().committed_image());
        deadline_ms
    }

    /// Sends a request to the node that this process takes for the active controller. `heartbeat` names the
    /// session that the request extends.
    pub async fn ask_controller<T: Send + 'static>(
        &self,
        heartbeat: Option<(i32, i64)>,
        decide: impl FnOnce(&ControllerState, &mut Inputs<'_>) -> Result<ControllerResult<T>, ApiError>
        + Send
        + 'static,
    ) -> Result<T, ApiError> {
        let active = self
            .control
            .raft
            .leader_and_epoch()
            .leader_id
            .ok_or(ErrorCode::NotController)?;
        let serve = async move |server: Rc<Self>| {
            if let Some(broker) = heartbeat {
                server
                    .control
                    .controller
                    .as_ref()?
                    .borrow_mut()
                    .note_heartbeat(broker, server.world.now_ms());
            }
            let (respond, response) = oneshot::channel();
            let operation = ControllerOperation::new(None, decide, |result| drop(respond.send(result)));
            server.turn_controller(ControllerEvent::Request(operation));
            response.await.ok()
        };
        let response = self
            .world
            .call((self.id, active), REQUEST_TIMEOUT_MS, serve)
            .await;
        response.unwrap_or(Err(ErrorCode::NetworkException.into()))
    }
}

struct QueueingListener(UnboundedSender<LoaderEvent>);

impl RaftListener for QueueingListener {
    fn handle_commit(&mut self, batches: Vec<CommittedBatch>) {
        let _ = self.0.send(LoaderEvent::Commit(batches));
    }

    fn handle_load_snapshot(&mut self, snapshot: SnapshotContents) {
        let _ = self.0.send(LoaderEvent::Snapshot(snapshot));
    }

    fn handle_leader_change(&mut self, leader: LeaderAndEpoch) {
        let _ = self.0.send(LoaderEvent::LeaderChange(leader));
    }

    fn handle_fatal_error(&mut self, error: &RaftError) {
        panic!("{error}");
    }
}
