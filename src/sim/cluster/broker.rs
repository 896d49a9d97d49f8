//! Drives the broker of one process: its life cycle, its fetchers, and its requests to the controller.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use super::control_plane::REQUEST_TIMEOUT_MS;
use super::faults;
use super::process::Process;
use super::world::{ClusterBug, TOPIC, World, sleep_ms};
use crate::controller::ControllerContext;
use crate::controller::test_support::{CLUSTER_ID, directory_of, registration};
use crate::controller::worker::ControllerEvent;
use crate::log::{LogManager, LogManagerConfig, TopicPartition};
use crate::metadata::broker_lifecycle::{Action, BrokerLifecycle};
use crate::metadata::loader::LoaderEvent;
use crate::metadata::{BrokerLifecycleConfig, BrokerState, MetadataCache};
use crate::protocol::messages::fetch_response::FetchableTopicResponse;
use crate::protocol::messages::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, FetchRequest, FetchResponse,
};
use crate::protocol::{ApiError, ErrorCode};
use crate::replica::fetcher::{FetcherAction, FetcherHandle};
use crate::replica::test_brokers::{partition_data, serve_list_offsets};
use crate::replica::test_support::{at_once, follower};
use crate::replica::{
    DirectoryAssigner, FetchPartition, Partition, ReplicaManager, ReplicaManagerConfig, TopicIdPartition,
};

/// Idle tasks look for work this often.
const POLL_MS: i64 = 40;

pub struct SimBroker {
    pub replicas: Arc<ReplicaManager>,
    pub lifecycle: RefCell<BrokerLifecycle>,
}

impl SimBroker {
    pub fn open(world: &World, id: i32, incarnation_id: Uuid, cache: &MetadataCache) -> Self {
        let (machine, clock) = (&world.machines[&id], &world.clock);
        let config = machine.config.clone();
        let mut logs = LogManagerConfig::new(vec!["/data".into()]);
        logs.recovery_threads_per_data_dir = 1;
        let logs = LogManager::open(logs, Arc::new(machine.data_disk.clone()), clock.clone()).unwrap();
        let previous_broker_epoch = match world.bug {
            Some(ClusterBug::CrashCountsAsCleanShutdown) => {
                world.metadata.borrow().cluster.broker_epoch(id).unwrap_or(-1)
            }
            _ => logs.previous_broker_epoch(),
        };
        let lifecycle = BrokerLifecycleConfig {
            broker_id: id,
            cluster_id: CLUSTER_ID.to_owned(),
            incarnation_id,
            listeners: Vec::new(),
            features: registration(id, 0).features,
            rack: None,
            log_dirs: vec![directory_of(id)],
            previous_broker_epoch,
            heartbeat_interval_ms: config.broker_heartbeat_interval_ms.into(),
            session_timeout_ms: config.broker_session_timeout_ms.into(),
            initial_registration_timeout_ms: config.initial_broker_registration_timeout_ms.into(),
        };
        let replicas = ReplicaManagerConfig {
            node_id: id,
            replica_lag_time_max_ms: config.replica_lag_time_max_ms,
            replication: (&*config).into(),
            max_incremental_fetch_session_cache_slots: 0,
            data_workers: 64,
            transaction_partition_verification_enable: true,
            directory_ids: [("/data".into(), directory_of(id))].into(),
            alter_log_dirs_threads: 1,
        };
        Self {
            replicas: ReplicaManager::new(
                replicas,
                Arc::new(logs),
                cache.clone(),
                Arc::new(move |_| config.log_config.clone()),
                clock.clone(),
            ),
            lifecycle: BrokerLifecycle::new(lifecycle, world.now_ms()).into(),
        }
    }

    pub fn epoch(&self) -> i64 {
        self.lifecycle.borrow().broker_epoch()
    }

    pub fn state(&self) -> BrokerState {
        self.lifecycle.borrow().state()
    }
}

impl Process {
    fn own_broker(&self) -> &SimBroker {
        self.broker.as_ref().unwrap()
    }

    /// A broker serves requests once it has been unfenced for the first time.
    pub fn serving_replicas(&self) -> Option<&ReplicaManager> {
        let broker = self.broker.as_ref()?;
        (broker.state() >= BrokerState::Running).then_some(&*broker.replicas)
    }

    pub fn replica(&self, index: i32) -> Option<Arc<Partition>> {
        self.broker
            .as_ref()?
            .replicas
            .get_partition(&TopicPartition::new(TOPIC, index))
            .ok()
    }

    pub fn on_metadata_published(&self) {
        if let Some(broker) = &self.broker {
            broker
                .lifecycle
                .borrow_mut()
                .on_image(self.world.now_ms(), &self.control.cache.load());
            self.world.check_replicas(self);
        }
    }

    pub fn close_heartbeat_connection(&self) {
        let Some(broker) = self.broker.as_ref().map(|broker| (self.id, broker.epoch())) else {
            return;
        };
        let last_heartbeat_ms = self.world.now_ms();
        for controller in self.world.voters.iter().filter_map(|id| self.world.process(*id)) {
            controller.spawn(async move |controller| {
                controller.turn_controller(ControllerEvent::BrokerDisconnected {
                    broker,
                    last_heartbeat_ms,
                });
            });
        }
    }

    pub async fn run_lifecycle(self: Rc<Self>) {
        let (broker, now_ms) = (self.own_broker(), || self.world.now_ms());
        let published = self.control.loader.borrow().published_offset();
        loop {
            let was_starting = broker.state() == BrokerState::Starting;
            let action = broker
                .lifecycle
                .borrow_mut()
                .next_action(now_ms(), *published.borrow());
            match action {
                Action::Register(request) => {
                    let context = ControllerContext::internal();
                    let response = self
                        .ask_controller(None, move |state, inputs| {
                            state.register_broker(inputs, &context, &request)
                        })
                        .await;
                    broker
                        .lifecycle
                        .borrow_mut()
                        .on_registration_answer(now_ms(), response.map(|response| response.broker_epoch));
                }
                Action::Heartbeat(request) => {
                    let session = Some((self.id, request.broker_epoch));
                    let response = self
                        .ask_controller(session, move |state, _| state.broker_heartbeat(&request))
                        .await;
                    broker
                        .lifecycle
                        .borrow_mut()
                        .on_heartbeat_answer(now_ms(), response);
                }
                Action::WaitUntil(_) | Action::WaitForAnswer => sleep_ms(POLL_MS).await,
                Action::GiveUp => panic!("broker {} cannot register", self.id),
                Action::Stop => return,
            }
            if was_starting && broker.state() == BrokerState::Recovery {
                self.control
                    .loader
                    .borrow_mut()
                    .turn(LoaderEvent::Install(vec![broker.replicas.clone()]));
                at_once(broker.replicas.wait_until_started()).unwrap();
                self.world.check_replicas(&self);
                self.spawn(Self::run_maintenance);
                self.spawn(Self::run_isr_proposals);
                self.spawn(Self::run_directory_assignments);
                broker.lifecycle.borrow_mut().set_ready_to_unfence(now_ms());
            }
        }
    }

    async fn run_maintenance(self: Rc<Self>) {
        let replicas = &self.own_broker().replicas;
        let (logs, mut fetchers) = (replicas.log_manager(), 0);
        loop {
            for handle in replicas.fetchers().all().into_iter().skip(fetchers) {
                self.spawn(async move |process| process.run_fetcher(&handle).await);
                fetchers += 1;
            }
            logs.check_room();
            replicas.retry_log_creation();
            replicas.check_partitions();
            // A checkpoint fails on a full disk, and is then written later.
            match self.world.roll(0..40) {
                0 | 1 => replicas.checkpoint_high_watermarks(),
                2 | 3 => logs.run_roll_flushes(),
                4 => drop(logs.checkpoint_recovery_points()),
                5 => drop(logs.checkpoint_log_start_offsets()),
                6 => logs.run_retention(self.world.clock.now_ms()),
                _ => {}
            }
            sleep_ms(150).await;
        }
    }

    async fn run_isr_proposals(self: Rc<Self>) {
        let (broker, world) = (self.own_broker(), &self.world);
        loop {
            let Some(request) = broker.replicas.next_alter_partition_request(broker.epoch()) else {
                sleep_ms(POLL_MS).await;
                continue;
            };
            let is_response_lost = faults::disturb_isr_change(&self, &request);
            let mut response = self
                .ask_controller(None, move |state, _| state.alter_partition(&request))
                .await
                .ok();
            if is_response_lost {
                response = response.filter(|_| world.bug == Some(ClusterBug::LostResponseCountsAsRefusal));
                let topics = response.iter_mut().flat_map(|response| &mut response.topics);
                for partition in topics.flat_map(|topic| &mut topic.partitions) {
                    partition.error_code = ErrorCode::OperationNotAttempted.code();
                }
            }
            for partition in broker.replicas.on_alter_partition_response(response.as_ref()) {
                partition.update_high_watermark();
            }
            world.check_replicas(&self);
        }
    }

    async fn run_directory_assignments(self: Rc<Self>) {
        let (sender, mut requests) = mpsc::unbounded_channel();
        self.spawn(async move |process| {
            let assignments = process.own_broker().replicas.directory_assignments().clone();
            assignments
                .run(Arc::new(QueueingAssigner(sender)), process.control.cache.clone())
                .await;
        });
        while let Some((request, respond)) = requests.recv().await {
            let _ = respond.send(
                self.ask_controller(None, move |state, _| state.assign_replicas_to_dirs(&request))
                    .await,
            );
        }
    }

    async fn run_fetcher(&self, handle: &FetcherHandle) {
        let (world, route) = (&self.world, (self.id, handle.leader_id));
        loop {
            let action = handle
                .fetcher
                .lock()
                .next_action(world.now_ms(), self.own_broker().epoch(), false);
            let result = match action {
                FetcherAction::UpdateLogs(updates) => {
                    // The partition's role can change between a response and its append.
                    sleep_ms(world.roll(0..3)).await;
                    for update in updates {
                        let replica = self.replica(update.partition.topic_partition.partition);
                        let position = replica.and_then(|replica| replica.apply_update(&update).ok()?);
                        handle
                            .fetcher
                            .lock()
                            .on_log_updated(world.now_ms(), &update, position);
                    }
                    world.check_replicas(self);
                    continue;
                }
                FetcherAction::Fetch(request) => {
                    let serve = async move |leader: Rc<Self>| leader.serve_fetch(&request).await;
                    let response = world.call(route, REQUEST_TIMEOUT_MS, serve).await;
                    response.map(|response| {
                        drop(handle.fetcher.lock().on_fetch_response(world.now_ms(), response))
                    })
                }
                FetcherAction::ListOffsets(request) => {
                    let serve = async move |leader: Rc<Self>| {
                        Some(serve_list_offsets(leader.serving_replicas()?, &request))
                    };
                    let response = world.call(route, REQUEST_TIMEOUT_MS, serve).await;
                    response.map(|response| {
                        handle
                            .fetcher
                            .lock()
                            .on_list_offsets_response(world.now_ms(), &response)
                    })
                }
                FetcherAction::Wait { .. } => {
                    sleep_ms(POLL_MS).await;
                    continue;
                }
            };
            if result.is_err() {
                handle.fetcher.lock().on_request_failed(world.now_ms());
            }
        }
    }

    async fn serve_fetch(&self, request: &FetchRequest) -> Option<FetchResponse> {
        let mut params = follower(request.replica_state.replica_id.0, request.max_wait_ms as u64);
        params.replica_epoch = request.replica_state.replica_epoch;
        let topic = &request.topics[0];
        let wanted = Vec::from_iter(topic.partitions.iter().map(|partition| {
            let fetch = FetchPartition {
                fetch_offset: partition.fetch_offset,
                log_start_offset: partition.log_start_offset,
                max_bytes: partition.partition_max_bytes,
                current_leader_epoch: Some(partition.current_leader_epoch),
                last_fetched_epoch: Some(partition.last_fetched_epoch).filter(|epoch| *epoch >= 0),
            };
            (
                TopicIdPartition::new(topic.topic_id, TOPIC, partition.partition),
                fetch,
            )
        }));
        let read = self.serving_replicas()?.fetch_messages(&params, &wanted).await;
        self.world.check_replicas(self);
        let partitions = read
            .iter()
            .map(|(id, data)| partition_data(data).with_partition_index(id.topic_partition.partition));
        let topic = FetchableTopicResponse::default()
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect());
        Some(FetchResponse::default().with_responses(vec![topic]))
    }
}

type AssignmentResult = Result<AssignReplicasToDirsResponse, ApiError>;

/// An assigner must be `Send` and a process is not, so a queue stands between them.
struct QueueingAssigner(
    mpsc::UnboundedSender<(AssignReplicasToDirsRequest, oneshot::Sender<AssignmentResult>)>,
);

impl DirectoryAssigner for QueueingAssigner {
    fn assign(
        &self,
        request: AssignReplicasToDirsRequest,
    ) -> Pin<Box<dyn Future<Output = AssignmentResult> + Send>> {
        let (respond, response) = oneshot::channel();
        self.0.send((request, respond)).unwrap();
        Box::pin(async { response.await.unwrap() })
    }
}
