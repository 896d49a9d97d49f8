//! Applies the dynamic configs of this node from the metadata log (Kafka's `DynamicConfigPublisher`).
//!
//! Changed sizes of thread pools have no effect, because kavka sizes its pools by the number of processors.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::broker_listeners::BrokerListeners;
use super::log_tasks::log_cleaner_config;
use kavka_concepts::ConfigResource;
use kavka_concepts::activity::changes::is_config_of_moves;
use kavka_config::{CurrentConfig, KafkaConfig};
use kavka_coordinator::group::GroupCoordinatorService;
use kavka_log::LogManager;
use kavka_metadata::{MetadataDelta, MetadataImage, MetadataPublisher, notes, retention_of_brokers};
use kavka_network::ConnectionLimits;
use kavka_replica::ReplicaManager;
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::{error, info};

pub(super) struct DynamicConfigPublisher {
    pub current: Arc<CurrentConfig>,
    pub replica_manager: Arc<ReplicaManager>,
    pub log_manager: Arc<LogManager>,
    pub connection_limits: ConnectionLimits,
    pub runtime: Handle,
    /// The task that repeats the failed look-ups of the present limits.
    pub look_ups: Mutex<JoinSet<()>>,
    pub group_coordinator: Arc<GroupCoordinatorService>,
    /// It is `None` on a node without the broker role.
    pub listeners: Option<Arc<BrokerListeners>>,
}

/// Returns the stored defaults of the cluster, and the stored configs of this node.
pub(super) fn stored_configs(image: &MetadataImage, node_id: i32) -> [&BTreeMap<String, String>; 2] {
    static NOTHING: BTreeMap<String, String> = BTreeMap::new();
    [ConfigResource::broker_default(), ConfigResource::broker(node_id)]
        .map(|resource| image.configs.get(&resource).map_or(&NOTHING, |stored| &**stored))
}

/// True if some configs differ, and those are only throttles and the journal of self-healing.
fn are_only_moves_adjusted(before: &MetadataImage, now: &MetadataImage, node_id: i32) -> bool {
    let [before, now] = [before, now].map(|image| stored_configs(image, node_id));
    let differing = before.into_iter().zip(now).flat_map(|(before, now)| {
        let keys = before.keys().chain(now.keys());
        keys.filter(move |key| before.get(*key) != now.get(*key))
    });
    let mut differing = differing.peekable();
    differing.peek().is_some() && differing.all(|key| is_config_of_moves(key))
}

impl DynamicConfigPublisher {
    fn update_connection_limits(&self, now: &KafkaConfig) {
        let mut look_ups = JoinSet::new();
        if let Err(error) = self.connection_limits.update(now) {
            let (limits, cause) = (self.connection_limits.clone(), Cause::new());
            cause.log(|| error!(%error, "one host's limit of connections is not in force"));
            let until_found = async move {
                limits.look_up_hosts_until_found().await;
                cause.end();
            };
            look_ups.spawn_on(until_found, &self.runtime);
        }
        *self.look_ups.lock() = look_ups;
    }

    fn apply(&self, before: &KafkaConfig, now: &KafkaConfig, image: &MetadataImage) {
        if before.log_config != now.log_config {
            self.replica_manager.update_log_configs(image);
        }
        self.update_connection_limits(now);
        if let Err(error) = self.log_manager.update_cleaner(log_cleaner_config(now)) {
            error!(%error, "more threads of the log cleaner could not be started");
        }
        self.log_manager
            .set_producer_id_expiration_ms(now.producer_id_expiration_ms);
        self.log_manager
            .set_recovery_threads(now.num_recovery_threads_per_data_dir);
        self.log_manager.set_durable_acks(now.kavka_durable_acks_enable);
        self.log_manager.set_cordoned_log_dirs(now.cordoned_log_dirs());
        if let Ok(interval_ms) = now.get("group.streams.assignment.interval.ms") {
            self.group_coordinator
                .set_streams_assignment_interval_ms(interval_ms);
        }
        self.replica_manager.set_check_lists(&now.schema_checks);
        self.replica_manager.fetchers().resize(now.num_replica_fetchers);
        self.replica_manager
            .set_transaction_verification(now.transaction_partition_verification_enable);
        self.group_coordinator
            .set_assignment_interval_ms(now.group_consumer_assignment_interval_ms);
        self.group_coordinator
            .set_share_assignment_interval_ms(now.group_share_assignment_interval_ms);
    }
}

impl MetadataPublisher for DynamicConfigPublisher {
    fn name(&self) -> &'static str {
        "DynamicConfigPublisher"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        let registry_topics = notes::registry_topics(self.current.file(), image);
        if self.log_manager.set_registry_topics(&registry_topics) {
            self.replica_manager.update_log_configs(image);
        }
        let own_resource = ConfigResource::broker(self.current.file().node_id);
        let default_resource = ConfigResource::broker_default();
        let changed = delta.changed_configs();
        let inherited_in = |image: &MetadataImage| {
            retention_of_brokers::inherited_ms(self.current.file(), image).map(|(ms, _)| ms)
        };
        let inherits_anew = !changed.is_empty() && inherited_in(image) != inherited_in(delta.previous());
        if !changed.contains(&own_resource) && !changed.contains(&default_resource) && !inherits_anew {
            return;
        }
        let [cluster_default, own] = stored_configs(image, self.current.file().node_id);
        let before = self.current.load();
        let (now, left_out) = self.current.update(inherited_in(image), cluster_default, own);
        // Moves are adjusted every few seconds, and nothing below has a use for their configs.
        if !inherits_anew && are_only_moves_adjusted(delta.previous(), image, now.node_id) {
            return;
        }
        static LEFT_OUT: Cause = Cause::new();
        LEFT_OUT.end();
        if !left_out.is_empty() {
            let configs = Vec::from_iter(left_out.iter().map(ToString::to_string)).join("; ");
            LEFT_OUT.log(|| error!("a stored configuration is not in force: {configs}"));
        }
        self.apply(&before, &now, image);
        // This comes after the limits, so that a new listener has them from its first connection.
        if let Some(listeners) = &self.listeners {
            listeners.update(now.clone(), own);
        }
        info!("the node's configs were changed by the metadata log");
    }
}

#[cfg(test)]
#[path = "dynamic_config_test.rs"]
mod dynamic_config_test;
