//! Builds the services that request handlers use. They stay idle until the loader publishes metadata to them.
//!
//! `node.data` is the tokio runtime of the data threads, which serve the broker's listeners.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::control_plane::ControlPlane;
use super::storage::Storage;
use super::{NodeEnvironment, ServerError};
use kavka_activity::clients::ClientTable;
use kavka_activity::trail::{AuditSettings, AuditTrail, ChangesFile};
use kavka_api::topics::auto_topic_creation;
use kavka_api::{Broker, Refusals};
use kavka_client_metrics::ClientMetrics;
use kavka_config::{CurrentConfig, LogConfig};
use kavka_coordinator::group::{GroupConfig, GroupCoordinatorService};
use kavka_coordinator::leader_offsets::LeaderOffsets;
use kavka_coordinator::runtime::ReplicaLog;
use kavka_coordinator::share::{ShareCoordinatorConfig, ShareCoordinatorService, SharePersister};
use kavka_coordinator::transaction::{
    BrokerDirectory, LocalMarkerWriter, MarkerRouter, TransactionConfig, TransactionCoordinatorParts,
    TransactionCoordinatorService, TransactionVerifier,
};
use kavka_metadata::MetadataCache;
use kavka_protocol::internal_topics::SHARE_GROUP_STATE_TOPIC;
use kavka_quota::ClientQuotas;
use kavka_remote::store::SegmentStore;
use kavka_replica::broker_producer::BrokerProducer;
use kavka_replica::tiering::TieringParts;
use kavka_replica::{ControllerProducerIdAllocator, ProducerIdManager, ReplicaManager, ReplicaManagerConfig};
use kavka_security::acl::Authorizer;
use kavka_share::{SharePartitionParts, SharePartitionService};
use kavka_telemetry::{error, warn};

pub(super) fn build(
    node: &NodeEnvironment,
    storage: &Storage,
    plane: &ControlPlane,
    changes_file: ChangesFile,
) -> Result<Arc<Broker>, ServerError> {
    let settings = AuditSettings::of(&node.config, &storage.identities.cluster_id, changes_file)?;
    let audit = AuditTrail::start(settings, node.clock.clone(), &node.bulk);
    let audit = audit.map_err(ServerError::system("start the threads of the audit trail"))?;
    let broker = Arc::new(build_broker(node, storage, plane, audit));
    // The broker owns the persister, so a strong reference in this callback would be a cycle.
    let weak = Arc::downgrade(&broker);
    broker.share_persister.create_topic_with(move || {
        if let Some(broker) = weak.upgrade() {
            auto_topic_creation::create_as_broker(&broker, SHARE_GROUP_STATE_TOPIC);
        }
    });
    Ok(broker)
}

fn build_broker(
    node: &NodeEnvironment,
    storage: &Storage,
    plane: &ControlPlane,
    audit: Arc<AuditTrail>,
) -> Broker {
    let (config, clock, cache) = (&node.config, &node.clock, plane.loader.cache().clone());
    let current_config = Arc::new(CurrentConfig::new(config.clone()));
    let replicas = build_replica_manager(node, storage, plane, current_config.clone());
    let coordinator_log = Arc::new(ReplicaLog::new(replicas.clone()));
    let (group_coordinator, share_coordinator) = build_group_coordinators(node, &coordinator_log, &cache);
    let producer_ids = ProducerIdManager::new(producer_id_allocator(node, plane), clock.clone());
    let markers = marker_writer(node, &replicas, &group_coordinator);
    let cluster_id = &storage.identities.cluster_id;
    let to_brokers = node.security.to_brokers.in_cluster(cluster_id);
    let brokers = BrokerDirectory::new(config, cache.clone(), to_brokers.clone());
    let transactions = TransactionCoordinatorService::new(TransactionCoordinatorParts {
        node_id: config.node_id,
        config: TransactionConfig::new(config),
        log: coordinator_log,
        clock: clock.clone(),
        metadata: cache.clone(),
        producer_ids: producer_ids.clone(),
        marker_writer: Arc::new(MarkerRouter::new(markers.clone(), brokers.clone())),
        executor: node.data.clone(),
    });
    // A new coordinator asks the former one whether it has resigned, before it lets transactions begin.
    transactions.reach_predecessors_through(brokers.clone());
    group_coordinator.reach_leaders_through(&replicas, &brokers);
    let share_persister = SharePersister::new(share_coordinator.clone(), brokers.clone());
    let share_partitions = SharePartitionService::new(SharePartitionParts {
        config: current_config.clone(),
        metadata: cache.clone(),
        clock: clock.clone(),
        replicas: replicas.clone(),
        persister: share_persister.clone(),
        producer: BrokerProducer::new(config, cache.clone(), to_brokers),
        controller: plane.channel.with_own_connection(),
        executor: node.data.clone(),
    });
    Broker {
        node_id: config.node_id,
        cluster_id: cluster_id.clone(),
        config: config.clone(),
        current_config,
        tls: node.security.tls.clone(),
        clock: clock.machine().clone(),
        node_clock: clock.clone(),
        client_metrics: ClientMetrics::new(cache.clone(), clock.clone(), config.telemetry_max_bytes),
        clients: client_table(node, cache.clone()),
        audit,
        to_controllers: node.security.to_controllers.clone(),
        metadata: cache,
        authorizer: Authorizer::from_config(config).map(Arc::new),
        denial_log: Default::default(),
        raft: plane.raft.clone(),
        controller: plane.controller.clone(),
        controller_channel: plane.channel.with_own_connection(),
        replica_manager: replicas.clone(),
        published_offset: plane.loader.published_offset(),
        auto_topic_creation: Default::default(),
        refusals: Refusals::new(clock.clone()),
        listener_use: Default::default(),
        healing_link: Arc::default(),
        rehearse: super::rehearsal::of(node),
        group_coordinator,
        share_persister,
        share_partitions,
        share_coordinator,
        latest_offsets: LeaderOffsets::latest(replicas.clone(), brokers.clone()),
        producer_ids,
        quotas: Arc::new(ClientQuotas::new(config, clock.clone())),
        transaction_verifier: TransactionVerifier::new(replicas, transactions.clone(), brokers, config),
        transaction_coordinator: transactions,
        markers,
    }
}

fn client_table(node: &NodeEnvironment, cache: MetadataCache) -> Arc<ClientTable> {
    let topic_exists = move |topic: &str| cache.load().topics.by_name(topic).is_some();
    let bytes_max = node.config.kavka_activity_max_bytes.unsigned_abs() as usize;
    ClientTable::new(node.clock.machine().clone(), bytes_max, topic_exists)
}

fn marker_writer(
    node: &NodeEnvironment,
    replicas: &Arc<ReplicaManager>,
    groups: &Arc<GroupCoordinatorService>,
) -> Arc<LocalMarkerWriter> {
    let timeout_ms = u64::try_from(node.config.request_timeout_ms).unwrap_or(0);
    Arc::new(LocalMarkerWriter::new(
        replicas.clone(),
        groups.clone(),
        node.clock.clone(),
        timeout_ms,
    ))
}

fn build_group_coordinators(
    node: &NodeEnvironment,
    log: &Arc<ReplicaLog>,
    cache: &MetadataCache,
) -> (Arc<GroupCoordinatorService>, Arc<ShareCoordinatorService>) {
    let NodeEnvironment {
        config, clock, data, ..
    } = node;
    let groups = GroupCoordinatorService::new(
        config.node_id,
        GroupConfig::new(config),
        log.clone(),
        clock.clone(),
        cache.clone(),
        data.clone(),
    );
    let share_state = ShareCoordinatorService::new(
        config.node_id,
        ShareCoordinatorConfig::new(config),
        log.clone(),
        clock.clone(),
        cache.clone(),
        data.clone(),
    );
    (groups, share_state)
}

pub(super) fn enable_tiering(
    node: &NodeEnvironment,
    plane: &ControlPlane,
    broker: &Broker,
    store: SegmentStore,
) {
    let to_brokers = node.security.to_brokers.in_cluster(&broker.cluster_id);
    broker.replica_manager.enable_tiering(TieringParts {
        node_id: broker.node_id,
        config: broker.current_config.clone(),
        metadata: broker.metadata.clone(),
        clock: node.clock.clone(),
        store,
        producer: BrokerProducer::new(&node.config, broker.metadata.clone(), to_brokers),
        producer_ids: producer_id_allocator(node, plane),
    });
}

fn producer_id_allocator(node: &NodeEnvironment, plane: &ControlPlane) -> Arc<ControllerProducerIdAllocator> {
    Arc::new(ControllerProducerIdAllocator {
        controller: plane.channel.with_own_connection(),
        metadata: plane.loader.cache().clone(),
        node_id: node.config.node_id,
    })
}

fn build_replica_manager(
    node: &NodeEnvironment,
    storage: &Storage,
    plane: &ControlPlane,
    current: Arc<CurrentConfig>,
) -> Arc<ReplicaManager> {
    let config = &node.config;
    let settings = ReplicaManagerConfig {
        node_id: config.node_id,
        replica_lag_time_max_ms: config.replica_lag_time_max_ms,
        replication: (&**config).into(),
        directory_ids: storage.identities.directory_ids.iter().cloned().collect(),
        alter_log_dirs_threads: config
            .num_replica_alter_log_dirs_threads
            .and_then(|threads| usize::try_from(threads).ok())
            .unwrap_or(config.log_dirs.len()),
        max_incremental_fetch_session_cache_slots: usize::try_from(
            config.max_incremental_fetch_session_cache_slots,
        )
        .unwrap_or(0),
        data_workers: super::data_threads(),
        transaction_partition_verification_enable: config.transaction_partition_verification_enable,
    };
    let replica_manager = ReplicaManager::new(
        settings,
        storage.logs.clone(),
        plane.loader.cache().clone(),
        Arc::new(move |overrides| log_config_of_topic(&current, overrides)),
        node.clock.clone(),
    );
    // At the start, the metadata log shows which logs on disk were deleted or moved away in the meantime.
    replica_manager.read_removals_from(plane.raft.clone());
    replica_manager.set_session_timeout_ms(config.broker_session_timeout_ms);
    replica_manager.set_check_lists(&config.schema_checks);
    replica_manager
}

/// Applies a topic's configs to the broker's current defaults.
fn log_config_of_topic(current: &CurrentConfig, overrides: &BTreeMap<String, String>) -> LogConfig {
    for error in LogConfig::invalid_overrides(overrides) {
        warn!(%error, "a topic has an invalid config; its other configs are in force");
    }
    LogConfig::from_overrides(&current.load(), overrides).unwrap_or_else(|error| {
        error!(%error, "the configs of a topic are invalid, so the defaults are used");
        current.load().log_config.clone()
    })
}
