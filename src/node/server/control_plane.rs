//! Starts raft, the metadata loader and, on a node of that role, the controller.

use std::sync::Arc;

use tokio::sync::watch;
use uuid::Uuid;

use super::storage::Storage;
use super::{NodeEnvironment, ServerError, clock_watch, cluster_checks, millis, registration};
use kavka_client::ControllerChannel;
use kavka_config::KafkaConfig;
use kavka_config::listeners::Endpoint;
use kavka_controller::{ControllerService, ControllerServiceConfig};
use kavka_log::meta_properties::LogDirIdentities;
use kavka_metadata::lifecycle::incarnation;
use kavka_metadata::{MetadataCache, MetadataLoader, MetadataLoaderConfig, retired};
use kavka_raft::{RaftClient, RaftConfig, ReplicaKey};
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::warn;

const VOTERS_WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(5);

pub(super) struct ControlPlane {
    pub raft: RaftClient,
    pub loader: MetadataLoader,
    pub controller: Option<ControllerService>,
    pub channel: ControllerChannel,
}

impl ControlPlane {
    pub(super) fn start(
        node: &NodeEnvironment,
        storage: &Storage,
        advertised: &[Endpoint],
    ) -> Result<Self, ServerError> {
        let NodeEnvironment {
            config,
            disk,
            clock,
            control,
            ..
        } = node;
        let connector = &node.security.to_controllers;
        let Storage { identities, logs, .. } = storage;
        let cluster_id = identities.cluster_id.clone();
        let settings = RaftConfig {
            listeners: advertised.iter().map(registration::raft_endpoint).collect(),
            // Tests shorten the delay before old metadata is deleted. So the check runs once per delay, but
            // at most once a second and at least once a minute.
            retention_check_interval_ms: config.internal_metadata_delete_delay_millis.clamp(1000, 60_000),
            // `join_unless_retired` switches it on.
            auto_join: false,
            ..RaftConfig::from_config(config, identities.metadata_directory_id, cluster_id.clone())
        };
        let log_config = kavka_raft::metadata_log_config(config);
        let log = kavka_raft::open_metadata_log(logs, disk, &config.metadata_log_dir, log_config, &settings)?;
        let raft = RaftClient::start(settings, log, disk.clone(), clock.clone(), connector, control)?;
        let channel = ControllerChannel::new(config.node_id, connector.clone(), raft.active_controller());
        let loader = start_loader(node, &raft)?;
        raft.register(loader.listener());
        let (metadata, published) = (loader.cache().clone(), loader.published_offset());
        control.spawn(clock_watch::run(clock.clone(), raft.clone(), metadata, published));
        let mut controller = None;
        if config.is_controller() {
            controller = Some(start_controller(node, cluster_id, advertised, &raft)?);
            let own = ReplicaKey::new(config.node_id, identities.metadata_directory_id);
            warn_of_unexpected_voters(node, own, &raft, &loader);
        }
        let plane = Self {
            raft,
            loader,
            controller,
            channel,
        };
        plane.join_unless_retired(node, identities);
        Ok(plane)
    }

    /// A controller asks for its registration and its vote only while it knows that it is not retired. It
    /// would otherwise displace a later node with its id, in the registrations and in the voters.
    fn join_unless_retired(&self, node: &NodeEnvironment, identities: &LogDirIdentities) {
        let Some(controller) = self.controller.clone() else {
            return;
        };
        let (raft, metadata, fatal) = (self.raft.clone(), self.loader.cache().clone(), node.fatal.clone());
        let (channel, directories) = (self.channel.with_own_connection(), directories_of(identities));
        let mut published = self.loader.published_offset();
        let joins = node.config.controller_quorum_auto_join_enable;
        node.control.spawn(async move {
            let refusal = || refusal_of_retired(&raft, &metadata, &directories);
            if !first_image(published.clone()).await {
                return;
            }
            if let Some(refusal) = refusal() {
                return fatal.end(&refusal);
            }
            while published.wait_for(|_| refusal().is_none()).await.is_ok() {
                raft.set_auto_join(joins);
                let is_retired = async { published.wait_for(|_| refusal().is_some()).await.is_ok() };
                tokio::select! {
                    biased;
                    true = is_retired => raft.set_auto_join(false),
                    () = controller.clone().keep_registered(&channel) => return,
                }
            }
        });
    }

    /// The controller would refuse the broker too, but its response has no room for the reason.
    pub(super) fn check_not_retired(&self, identities: &LogDirIdentities) -> Result<(), ServerError> {
        let refusal = refusal_of_retired(&self.raft, self.loader.cache(), &directories_of(identities));
        refusal.map_or(Ok(()), |refusal| Err(ServerError::Fatal(refusal)))
    }

    /// The broker needs the metadata before it registers, because it must claim each finalized feature level.
    /// The wait fails after a timeout without progress, except with `kavka.quorum.auto.found.enable`: the
    /// controller that is to create the quorum may then still be waiting for the others.
    pub(super) async fn wait_for_first_image(&self, config: &KafkaConfig) -> Result<(), ServerError> {
        let timeout = millis(config.initial_broker_registration_timeout_ms);
        let progress = || (self.raft.log_end_offset(), self.raft.snapshot_download());
        let mut last_progress = progress();
        while tokio::time::timeout(timeout, first_image(self.loader.published_offset()))
            .await
            .is_err()
        {
            // A broker that is still copying a long metadata log or a large snapshot has found the quorum.
            let new_progress = progress();
            if new_progress != last_progress {
                last_progress = new_progress;
                continue;
            }
            let reason = cluster_checks::no_quorum(config);
            if !config.auto_founds_quorum() {
                return Err(ServerError::Fatal(reason));
            }
            warn!(
                "{reason}. The node keeps waiting, because the first of these founds a quorum only while \
                 all others run"
            );
        }
        Ok(())
    }

    /// Refuses to start if metadata.version is too old, or if the cluster has finalized a feature level that
    /// kavka does not implement ("unserved").
    pub(super) fn check_features(&self, config: &KafkaConfig) -> Result<(), ServerError> {
        let features = &self.loader.cache().load().features;
        let version = features.metadata_version_or_minimum();
        version
            .check_minimum()
            .map_err(|error| ServerError::Unsupported(error.to_string()))?;
        if config.kavka_unserved_features_allowed {
            return Ok(());
        }
        match cluster_checks::unserved_features(&features.finalized) {
            // The only controller must start, or nobody could switch the features off.
            Some(advice) if config.is_controller() && self.raft.voters().ids().eq([config.node_id]) => {
                warn!("{advice}")
            }
            Some(advice) => return Err(ServerError::Unsupported(advice)),
            None => {}
        }
        Ok(())
    }

    /// Waits until all publishers, such as the replica manager, have seen this broker unfenced in this epoch.
    pub(super) async fn wait_until_unfencing_is_published(&self, config: &KafkaConfig, broker_epoch: i64) {
        let mut published = self.loader.published_offset();
        // The cache may be ahead of the publishers, so the published offset must have reached its image.
        let is_published = |offset: &i64| {
            let image = self.loader.cache().load();
            *offset >= image.offset()
                && image.cluster.is_active(config.node_id)
                && image.cluster.broker_epoch(config.node_id) == Some(broker_epoch)
        };
        let _ = published.wait_for(is_published).await;
    }
}

/// Waits until the loader has published an image. Returns false if it ends before that.
pub(super) async fn first_image(mut published_offset: watch::Receiver<i64>) -> bool {
    published_offset.wait_for(|offset| *offset >= 0).await.is_ok()
}

fn directories_of(identities: &LogDirIdentities) -> Vec<Uuid> {
    identities.directory_ids.iter().map(|(_, id)| *id).collect()
}

/// The quorum counts on a voter whose retirement was interrupted before its removal.
fn refusal_of_retired(raft: &RaftClient, metadata: &MetadataCache, directories: &[Uuid]) -> Option<String> {
    let id = raft.node_id();
    (retired::keeps_out(&metadata.load(), id, directories) && !raft.is_voter()).then(|| retired::refusal(id))
}

/// Starts the controller, with the task that watches the brokers.
fn start_controller(
    node: &NodeEnvironment,
    cluster_id: String,
    advertised: &[Endpoint],
    raft: &RaftClient,
) -> Result<ControllerService, ServerError> {
    let (config, control) = (&node.config, &node.control);
    let bootstrap_records =
        kavka_raft::files::storage::read_bootstrap_records(&*node.disk, &config.metadata_log_dir)?;
    // A fixed prefix in the id tells other nodes that this process can compare the logs of replicas.
    let incarnation = incarnation::signed(Uuid::from_u128(fastrand::u128(..)));
    let settings = ControllerServiceConfig {
        config: config.clone(),
        cluster_id,
        bootstrap_records: bootstrap_records.unwrap_or_default(),
        own_broker_incarnation: config.is_broker().then_some(node.broker_incarnation),
        own_registration: Some(registration::of_controller(
            config.node_id,
            incarnation,
            advertised,
        )),
        on_fatal: node.fatal.callback(),
    };
    let service = ControllerService::start(settings, raft.clone(), node.clock.clone(), control);
    let (quorum, connector) = (raft.clone(), node.security.to_controllers.clone());
    let voters = move || quorum.voters();
    control.spawn(service.clone().watch_brokers(config.clone(), connector, voters));
    Ok(service)
}

/// Warns if the node knows no voters, has no vote, or is unexpectedly the only voter.
fn warn_of_unexpected_voters(
    node: &NodeEnvironment,
    own: ReplicaKey,
    raft: &RaftClient,
    loader: &MetadataLoader,
) {
    let (config, raft, published) = (node.config.clone(), raft.clone(), loader.published_offset());
    node.control.spawn(async move {
        let _ = tokio::time::timeout(VOTERS_WAIT_MAX, first_image(published.clone())).await;
        let no_voters = Cause::new();
        // A controller that is about to join a quorum knows no voters either, but it has no log yet.
        if raft.voters().is_empty() && raft.log_end_offset() > 0 {
            let advice = cluster_checks::NO_VOTERS;
            no_voters.log(|| warn!("This controller knows no voters, and has found no leader. {advice}"));
        }
        if first_image(published).await
            && let Some(warning) = cluster_checks::voter_warning(&config, &own, &raft.voters())
        {
            warn!("{warning}");
        }
    });
}

fn start_loader(node: &NodeEnvironment, raft: &RaftClient) -> Result<MetadataLoader, ServerError> {
    let max_bytes = node.config.metadata_log_max_record_bytes_between_snapshots;
    let settings = MetadataLoaderConfig {
        max_bytes_between_snapshots: usize::try_from(max_bytes).unwrap_or(usize::MAX),
        max_snapshot_interval_ms: node.config.metadata_log_max_snapshot_interval_ms,
        faults_are_fatal: node.config.is_controller(),
        on_fatal: node.fatal.callback(),
    };
    let cache = MetadataCache::default();
    MetadataLoader::start(settings, Arc::new(raft.clone()), node.clock.clone(), cache)
        .map_err(ServerError::system("start the metadata loader"))
}
