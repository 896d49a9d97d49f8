//! Tells the controller which log directories `cordoned.log.dirs` names, by their ids (KIP-1066).

use std::path::PathBuf;
use std::sync::Arc;

use uuid::Uuid;

use crate::dynamic_config::stored_configs;
use kavka_config::{CurrentConfig, KafkaConfig, dynamic_config};
use kavka_metadata::lifecycle::broker_lifecycle_manager::BrokerLifecycleManager;
use kavka_metadata::{MetadataDelta, MetadataImage, MetadataPublisher};

/// This publisher must be installed after the publisher that updates `current`.
pub(crate) struct CordonPublisher {
    pub current: Arc<CurrentConfig>,
    pub directory_ids: Vec<(PathBuf, Uuid)>,
    pub lifecycle: BrokerLifecycleManager,
}

impl CordonPublisher {
    /// The first heartbeats leave before any publisher runs. Without this report they would name no cordoned
    /// directory, and so lift a cordon that is in force.
    pub(crate) fn report_before_publishing(&self, image: &MetadataImage) {
        let file = self.current.file();
        let [cluster_default, own] = stored_configs(image, file.node_id);
        self.report(&dynamic_config::effective(file, cluster_default, own).config);
    }

    fn report(&self, config: &KafkaConfig) {
        let cordoned = config.cordoned_log_dirs();
        let named = self
            .directory_ids
            .iter()
            .filter(|(dir, _)| cordoned.contains(dir));
        self.lifecycle
            .set_cordoned_log_dirs(named.map(|(_, id)| *id).collect());
    }
}

impl MetadataPublisher for CordonPublisher {
    fn name(&self) -> &'static str {
        "CordonPublisher"
    }

    fn on_metadata_update(&self, _: &MetadataDelta, _: &Arc<MetadataImage>) {
        // This reports after every update, whatever the delta holds, because the first delta does not mention
        // a cordon that was lifted since `report_before_publishing`.
        self.report(&self.current.load());
    }
}
