//! Starts and stops the parts of a node in the right order.
//!
//! ```text
//! start   log directories -> ports -> raft, loader, controller -> controller listeners
//!         -> broker registers -> its ports listen -> logs are loaded -> replication -> unfenced
//!         -> broker listeners are served
//! stop    controlled shutdown -> listeners -> coordinators, partitions -> loader -> raft -> logs are flushed
//! ```

use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::broker_listeners::BrokerListeners;
use super::control_plane::{ControlPlane, first_image};
use super::dynamic_config::DynamicConfigPublisher;
use super::listeners::NodeListeners;
use super::log_tasks::LogTasks;
use super::monitoring::{self, Monitoring};
use super::publishers::cordons::CordonPublisher;
use super::publishers::healing_orders::HealingPublisher;
use super::publishers::peer_names::PeerNames;
use super::publishers::quota_publisher::QuotaPublisher;
use super::security::RevocationPublisher;
use super::setting_warnings::SettingWarnings;
use super::storage::{self, Storage};
use super::{
    NodeEnvironment, Observation, ServerError, claims, cluster_checks, cluster_safeguards, millis,
    registration, services, tiered_topics,
};
use kavka_api::{Broker, InProcessController, Router};
use kavka_client::LocalController;
use kavka_config::authorizer_config;
use kavka_metadata::hearsay::HearsayInquiry;
use kavka_metadata::lifecycle::broker_lifecycle_manager::BrokerLifecycleManager;
use kavka_metadata::lifecycle::heartbeat_channel::HeartbeatChannel;
use kavka_metadata::lifecycle::incarnation;
use kavka_metadata::{MetadataCache, MetadataPublisher};
use kavka_network::{InFlightLimits, NetworkConfig, SocketServer};
use kavka_replica::ClusterLinks;
use kavka_telemetry::{info, warn};

/// At shutdown, connections get this long to finish their current request.
const CONNECTIONS_GRACE: Duration = Duration::from_secs(5);
const HEARTBEAT_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// With a long interval, the retry of a lost heartbeat must still arrive within the session.
const HEARTBEAT_TIMEOUT_MAX: Duration = Duration::from_millis(4500);
const NO_BROKER_EPOCH: i64 = -1;

pub(super) struct Node {
    environment: NodeEnvironment,
    storage: Storage,
    listeners: NodeListeners,
    plane: ControlPlane,
    broker: Arc<Broker>,
    sockets: SocketServer,
    broker_listeners: Arc<BrokerListeners>,
    /// Only keeps the controller of this process alive. The channels to the controller refer to it weakly,
    /// because it holds the services that hold those channels.
    _local_controller: Option<Arc<dyn LocalController>>,
    lifecycle: Option<BrokerLifecycleManager>,
    /// Dropping it ends the task.
    hearsay: JoinSet<()>,
    log_tasks: Option<LogTasks>,
    metrics: Option<Monitoring>,
    began: Instant,
}

impl Node {
    /// Opens the directories, binds the ports and starts the control plane. Nothing is served yet.
    pub(super) fn build(mut environment: NodeEnvironment) -> Result<Self, ServerError> {
        // kavka begins the incarnation id with fixed bytes. They tell controllers that this broker can report
        // what its logs hold, so that the best log is elected after a fail-over.
        environment.broker_incarnation = incarnation::signed(environment.broker_incarnation);
        let began = Instant::now();
        let config = &*environment.config;
        // Remote storage comes first, so that its settings are checked before anything runs.
        let store = tiered_topics::store(&environment)?;
        let storage = Storage::open(&environment)?;
        let listeners = NodeListeners::bind(config, &environment.security)?;
        let changes_file = storage.changes_file(&environment);
        let plane = ControlPlane::start(&environment, &storage, &listeners.advertised_controller)?;
        environment.security.sasl.load_credentials(config, &plane);
        let broker = services::build(&environment, &storage, &plane, changes_file)?;
        if let Some(store) = store {
            services::enable_tiering(&environment, &plane, &broker, store);
        }
        storage.handle_failures(&environment, &broker.replica_manager);
        let router = Arc::new(Router::new(broker.clone(), environment.bulk.clone()));
        let mut local_controller = None;
        if let Some(service) = plane.controller.clone() {
            let local = InProcessController::new(router.clone(), service, config.controller_listener_name());
            let local: Arc<dyn LocalController> = Arc::new(local);
            plane.channel.set_local_controller(Arc::downgrade(&local));
            local_controller = Some(local);
        }
        let network = NetworkConfig {
            open_connections_max: environment.descriptors.connections,
            ..config.into()
        };
        let in_flight = InFlightLimits::of(config);
        let sockets = SocketServer::new(network, in_flight, router, environment.clock.machine().clone())?;
        Ok(Self {
            broker_listeners: Arc::new(BrokerListeners::new(&environment, sockets.served_listeners())),
            sockets,
            environment,
            storage,
            listeners,
            plane,
            broker,
            _local_controller: local_controller,
            lifecycle: None,
            hearsay: JoinSet::new(),
            log_tasks: None,
            metrics: None,
            began,
        })
    }

    #[cfg(any(test, feature = "testing"))]
    pub(super) fn services(&self) -> Arc<Broker> {
        self.broker.clone()
    }

    /// Only connections that are accepted after this call are measured.
    pub(super) fn observation(&self, measures_requests: bool) -> Observation {
        Observation {
            broker: self.broker.clone(),
            requests: measures_requests.then(|| self.sockets.request_metrics()),
            limits: self.sockets.connection_limits(),
            advertised: self.listeners.advertised_broker.clone(),
            inter_broker_listener_name: self.environment.config.inter_broker_listener_name.clone(),
            to_brokers: self.environment.security.to_brokers.clone(),
        }
    }

    /// Starts the node, and runs it until `stop` is ready or a part of it fails. `started` is called once the
    /// node serves. The output of `stop` is the timeout for the controlled shutdown.
    pub(super) async fn run_until(
        mut self,
        started: impl FnOnce(MetadataCache),
        stop: impl Future<Output = Duration>,
    ) -> Result<(), ServerError> {
        let (fatal, metadata) = (self.environment.fatal.clone(), self.broker.metadata.clone());
        // After a successful start the pattern `Err` does not match, so only the other two branches go on.
        let error = tokio::select! {
            Err(error) = async { self.start().await.map(|()| started(metadata)) } => error,
            reason = fatal.reason() => ServerError::Fatal(reason),
            handover_timeout = stop => return self.stop(handover_timeout).await,
        };
        // `error` may be only a consequence of a failed log directory, because raft, the controller or the
        // start can notice that first. So the failure of the directory is reported instead, if there is one.
        let cause = storage::fatal_failure(&self.environment.config, &self.storage.logs);
        self.stop_after_failure().await;
        Err(cause.map_or(error, ServerError::Fatal))
    }

    /// A signal may cancel the start at any point, and [`Self::stop`] then stops what has been started.
    pub(super) async fn start(&mut self) -> Result<(), ServerError> {
        let control = &self.environment.control.clone();
        self.sockets.connection_limits().update(&self.broker.config)?;
        self.metrics = Monitoring::start(&self.environment, self.listeners.metrics.take(), || {
            let listeners = self.broker_listeners.clone();
            monitoring::registry(&self.environment, self.broker.clone(), &self.sockets, listeners)
        })?;
        self.start_controller_listeners().await?;
        let advertised = if self.broker.config.is_broker() {
            self.start_broker().await?;
            &self.listeners.advertised_broker
        } else {
            self.plane.loader.install_publishers(vec![
                self.dynamic_config(),
                self.tls_publisher(),
                self.quotas(),
                Arc::new(RevocationPublisher(self.broker.clients.clone())),
                SettingWarnings::start(&self.broker, control),
                Arc::new(PeerNames(self.environment.config.clone())),
            ]);
            control.spawn(cluster_safeguards::end_without_authorizer(
                self.environment.config.clone(),
                self.plane.channel.clone(),
                (self.broker.metadata.clone(), self.plane.loader.published_offset()),
                self.environment.fatal.clone(),
            ));
            &self.listeners.advertised_controller
        };
        let (config, replicas) = (self.broker.current_config.load(), &self.broker.replica_manager);
        self.log_tasks = Some(LogTasks::start(&config, &self.storage.logs, replicas, control));
        self.environment.progress.mark_started();
        info!(
            node_id = self.broker.node_id,
            cluster_id = self.broker.cluster_id,
            listeners = %registration::text_of(advertised),
            milliseconds = self.began.elapsed().as_millis() as u64,
            "kavka started"
        );
        // Testcontainers and many scripts wait for these lines of Apache Kafka, and then connect at once.
        if self.broker.config.is_broker() {
            info!("The broker has been unfenced. Transitioning from RECOVERY to RUNNING.");
        }
        info!("Kafka Server started");
        Ok(())
    }

    /// A listener that `early.start.listeners` leaves out opens when the ACLs are loaded.
    async fn start_controller_listeners(&mut self) -> Result<(), ServerError> {
        let NodeEnvironment { config, control, .. } = &self.environment;
        let (early, late): (Vec<_>, Vec<_>) = take(&mut self.listeners.controller)
            .into_iter()
            .partition(|bound| authorizer_config::starts_early(config, &bound.endpoint().listener_name));
        self.sockets.start(early, control)?;
        if !late.is_empty() {
            info!("controller listeners that are not in early.start.listeners wait for the ACLs");
            first_image(self.plane.loader.published_offset()).await;
            self.sockets.start(late, control)?;
        }
        Ok(())
    }

    /// Checks the cluster's metadata, registers and catches up, loads the logs, starts to replicate, and asks
    /// to be unfenced. Only then does the broker serve clients.
    async fn start_broker(&mut self) -> Result<(), ServerError> {
        let (broker, plane, config) = (&self.broker, &self.plane, &self.environment.config);
        plane.wait_for_first_image(config).await?;
        plane.check_not_retired(&self.storage.identities)?;
        plane.check_features(config)?;
        cluster_safeguards::check_stored_classes(config, &broker.metadata.load())?;
        cluster_safeguards::check_authorizer(config, &plane.channel).await?;
        cluster_safeguards::check_stored_acls(config, &broker.metadata.load())?;
        tiered_topics::check(config, &broker.metadata.load(), &*self.environment.disk)?;
        let logs = &self.storage.logs;
        // The registration carries this epoch, which is negative unless the last shutdown was clean.
        let claims_clean_shutdown = logs.previous_broker_epoch() >= 0;
        let lifecycle = self.register();
        self.lifecycle = Some(lifecycle.clone());
        self.environment.progress.follow_broker(&lifecycle, logs);
        let cordons = Arc::new(CordonPublisher {
            current: broker.current_config.clone(),
            directory_ids: self.storage.identities.directory_ids.clone(),
            lifecycle: lifecycle.clone(),
        });
        cordons.report_before_publishing(&broker.metadata.load());
        if !lifecycle.caught_up().await {
            return Err(self.refused("register"));
        }
        // Until now the ports refused connections. That told the controller that this broker's previous
        // process is gone, so that the old registration could give way to the new one.
        self.listeners.listen_as_broker(config)?;
        self.start_directory_reports(&lifecycle);
        // The replica manager is one of the publishers, and loads the logs with the first image.
        self.install_broker_publishers(cordons, &lifecycle);
        broker.replica_manager.wait_until_started().await?;
        // Elections trust the claim of a clean shutdown, so the broker takes it back if records turn out to
        // be missing. It does that by registering again, which the controller may refuse.
        if !claims::report_missing_records(logs, &lifecycle, claims_clean_shutdown).await {
            return Err(self.refused("register"));
        }
        // A marker in each log directory tells the next start that the directory has lost no records. This
        // task writes it as soon as that is certain.
        self.environment.control.spawn(claims::mark_intact_when_true(
            config.node_id,
            (logs.clone(), Arc::downgrade(&broker.replica_manager)),
            broker.metadata.clone(),
            plane.loader.published_offset(),
        ));
        self.prepare_broker_listeners()?;
        self.start_replication(lifecycle.clone());
        self.unfence_and_serve(&lifecycle).await?;
        self.start_hearsay();
        Ok(())
    }

    /// From now on, the broker finds out by itself if it is replaced while its metadata stands still.
    fn start_hearsay(&mut self) {
        let (broker, node) = (&self.broker, &self.environment);
        let inquiry = HearsayInquiry {
            node_id: broker.node_id,
            cluster_id: broker.cluster_id.clone(),
            listener_name: node.config.inter_broker_listener_name.clone(),
            connector: node.security.to_brokers.in_cluster(&broker.cluster_id),
            raft: broker.raft.clone(),
            cache: broker.metadata.clone(),
            publishers: vec![
                broker.share_coordinator.clone(),
                broker.group_coordinator.clone(),
                broker.transaction_coordinator.clone(),
                broker.replica_manager.clone(),
            ],
        };
        self.hearsay.spawn_on(inquiry.run(), &node.control);
    }

    fn refused(&self, what: &str) -> ServerError {
        ServerError::Fatal(format!(
            "the controller did not {what} node.id={}; see the warnings above",
            self.environment.config.node_id
        ))
    }

    /// From now on, the controller is told of failed log directories, and of the directory of each replica.
    fn start_directory_reports(&self, lifecycle: &BrokerLifecycleManager) {
        self.storage.report_failures(&self.environment, lifecycle.clone());
        let assignments = self.broker.replica_manager.directory_assignments().clone();
        let reports = assignments.run(
            Arc::new(self.plane.channel.with_own_connection()),
            self.broker.metadata.clone(),
        );
        self.environment.control.spawn(reports);
    }

    /// Fails if a listener's TLS or SASL cannot work with the dynamic configs.
    fn prepare_broker_listeners(&mut self) -> Result<(), ServerError> {
        // Dynamic configs may have removed a listener of `server.properties`. That listener is dropped before
        // the check of TLS, because its key stores may be gone.
        self.broker_listeners.drop_replaced(&mut self.listeners.broker);
        let (current, started) = (self.broker.current_config.load(), self.broker.tls.check_started());
        started.map_err(|error| cluster_safeguards::explain_stores(&current, error))?;
        let security = &self.environment.security;
        security
            .sasl
            .consider_stored_settings(&self.environment.config, &current, &security.to_brokers)?;
        Ok(())
    }

    async fn unfence_and_serve(&mut self, lifecycle: &BrokerLifecycleManager) -> Result<(), ServerError> {
        let (broker, plane, config) = (&self.broker, &self.plane, &self.environment.config);
        // With these reports, the controller can choose the best log for a partition without a leader.
        lifecycle.report_logs(broker.replica_manager.log_reports()).await;
        let logs = Arc::downgrade(broker.replica_manager.log_manager());
        let recent_syncs = move || logs.upgrade().map(|logs| logs.recent_syncs()).unwrap_or_default();
        lifecycle.report_syncs(recent_syncs).await;
        lifecycle.set_ready_to_unfence().await;
        if !lifecycle.unfenced().await {
            return Err(self.refused("unfence"));
        }
        // The unfencing elects leaders. Until the broker has seen that, its partitions are followers, which
        // would answer with the high watermark of the last checkpoint.
        plane
            .wait_until_unfencing_is_published(config, lifecycle.broker_epoch())
            .await;
        let voters = plane.raft.voters();
        for warning in cluster_checks::replication_factor_warnings(config, &broker.metadata.load(), &voters) {
            warn!("{warning}");
        }
        self.broker_listeners.start(take(&mut self.listeners.broker))
    }

    fn install_broker_publishers(&self, cordons: Arc<CordonPublisher>, lifecycle: &BrokerLifecycleManager) {
        let (broker, config) = (&self.broker, &self.environment.config);
        // The configuration comes first, because the other publishers act by it.
        self.plane.loader.install_publishers(vec![
            self.dynamic_config(),
            self.tls_publisher(),
            self.quotas(),
            Arc::new(RevocationPublisher(broker.clients.clone())),
            SettingWarnings::start(broker, &self.environment.control),
            cordons,
            Arc::new(HealingPublisher {
                current: broker.current_config.clone(),
                link: broker.healing_link.clone(),
            }),
            Arc::new(PeerNames(config.clone())),
            tiered_topics::guard(config, &self.environment.fatal),
            broker.replica_manager.clone(),
            broker.share_coordinator.clone(),
            broker.share_partitions.clone(),
            broker.group_coordinator.clone(),
            broker.transaction_coordinator.clone(),
            Arc::new(lifecycle.clone()),
            Arc::new(claims::ReplacementGuard {
                node_id: config.node_id,
                incarnation: self.environment.broker_incarnation,
                lifecycle: lifecycle.clone(),
                fatal: self.environment.fatal.clone(),
            }),
        ]);
    }

    fn register(&self) -> BrokerLifecycleManager {
        let node = &self.environment;
        let settings = registration::of_broker(
            &node.config,
            &self.storage.identities,
            node.broker_incarnation,
            &self.listeners.advertised_broker,
            &self.broker.metadata.load(),
            self.storage.logs.previous_broker_epoch(),
        );
        let channel = Arc::new(HeartbeatChannel {
            channel: self.plane.channel.with_own_connection(),
            // Only the interval has to suit the controller's session timeout, which this node does not know.
            request_timeout: (2 * millis(node.config.broker_heartbeat_interval_ms))
                .clamp(HEARTBEAT_TIMEOUT_MIN, HEARTBEAT_TIMEOUT_MAX),
        });
        let published = self.plane.loader.published_offset();
        BrokerLifecycleManager::start(settings, channel, published, node.clock.clone(), &node.control)
    }

    /// Replication runs on the `data` runtime. Its periodic checks run on `control`, which does no file work,
    /// so that they can notice a stalled disk.
    fn start_replication(&self, lifecycle: BrokerLifecycleManager) {
        let node = &self.environment;
        // The size applies only if it is set, because Kafka's small default would slow distant replicas.
        let configured = u32::try_from(node.config.replica_socket_receive_buffer_bytes);
        let is_set = node
            .config
            .original("replica.socket.receive.buffer.bytes")
            .is_some();
        let receive_buffer_bytes = match configured {
            Ok(bytes) if is_set && bytes > 0 => Some(bytes),
            _ => None,
        };
        let connector = node.security.to_brokers.in_cluster(&self.broker.cluster_id);
        // Kafka gives a fetch `request.timeout.ms`, and the other key limits only the time to connect.
        let timeout_ms = (node.config.request_timeout_ms).max(node.config.replica_socket_timeout_ms);
        let links = ClusterLinks {
            connector: connector.with_receive_buffer(receive_buffer_bytes),
            controller: self.plane.channel.with_own_connection(),
            listener_name: node.config.inter_broker_listener_name.clone(),
            socket_timeout: millis(timeout_ms) + millis(node.config.replica_fetch_wait_max_ms),
            broker_epoch: Box::new(move || lifecycle.broker_epoch()),
        };
        let (replicas, fatal) = (self.broker.replica_manager.clone(), node.fatal.clone());
        let replication = node.data.spawn(replicas.replicate(links, node.control.clone()));
        node.control.spawn(async move {
            if let Err(error) = replication.await
                && error.is_panic()
            {
                fatal.end(&format!("replication has stopped: {error}"));
            }
        });
    }

    fn dynamic_config(&self) -> Arc<DynamicConfigPublisher> {
        Arc::new(DynamicConfigPublisher {
            current: self.broker.current_config.clone(),
            replica_manager: self.broker.replica_manager.clone(),
            log_manager: self.storage.logs.clone(),
            connection_limits: self.sockets.connection_limits(),
            runtime: self.environment.control.clone(),
            look_ups: Default::default(),
            group_coordinator: self.broker.group_coordinator.clone(),
            listeners: self
                .broker
                .config
                .is_broker()
                .then(|| self.broker_listeners.clone()),
        })
    }

    fn quotas(&self) -> Arc<QuotaPublisher> {
        Arc::new(QuotaPublisher {
            quotas: self.broker.quotas.clone(),
            connection_limits: self.sockets.connection_limits(),
        })
    }

    fn tls_publisher(&self) -> Arc<dyn MetadataPublisher> {
        self.environment
            .security
            .tls_publisher(self.broker.current_config.clone())
    }

    /// Shuts down cleanly, so that the next start has nothing to recover.
    pub(super) async fn stop(self, handover_timeout: Duration) -> Result<(), ServerError> {
        info!("shutting down");
        let began = Instant::now();
        self.storage.logs.stop_loading();
        if let Some(lifecycle) = &self.lifecycle {
            if self.broker.config.controlled_shutdown_enable && !handover_timeout.is_zero() {
                let handover = tokio::time::timeout(handover_timeout, lifecycle.controlled_shutdown());
                if handover.await.is_err() {
                    warn!("the controlled shutdown timed out, so the broker stops without it");
                }
            }
            lifecycle.shutdown().await;
            // The new leaders may lack this broker's last records. The broker waits until its logs are
            // truncated to match theirs, while it still knows that those records are not committed.
            if lifecycle.is_shutdown_granted() {
                self.broker.replica_manager.await_matched_logs().await;
            }
        }
        if let Some(controller) = &self.plane.controller {
            // Otherwise the connections that close below would look like the deaths of brokers.
            controller.stop_watching_brokers();
        }
        drop((self.metrics, self.hearsay, self.log_tasks, self.listeners));
        self.broker.share_partitions.close_all();
        self.sockets.shutdown(CONNECTIONS_GRACE).await;
        self.broker.audit.finish().await;
        self.broker.transaction_coordinator.shutdown();
        self.broker.group_coordinator.shutdown();
        self.broker.share_coordinator.shutdown();
        self.broker.replica_manager.shutdown();
        // The loader and raft write to the logs, so they must end before the logs are closed.
        self.plane.loader.shutdown();
        self.plane.loader.wait_until_ended();
        self.plane.raft.stop().await;
        self.broker.audit.note_clean_stop().await;
        let broker_epoch = self
            .lifecycle
            .map_or(NO_BROKER_EPOCH, |lifecycle| lifecycle.broker_epoch());
        self.storage.logs.shutdown(broker_epoch)?;
        info!(milliseconds = began.elapsed().as_millis() as u64, "shut down");
        Ok(())
    }

    /// Stops without marking the logs as clean, so that the next start recovers them.
    pub(super) async fn stop_after_failure(self) {
        self.sockets.shutdown(CONNECTIONS_GRACE).await;
        self.broker.audit.finish().await;
        if let Some(lifecycle) = &self.lifecycle {
            lifecycle.shutdown().await;
        }
        self.plane.loader.shutdown();
        self.plane.raft.stop().await;
    }
}
