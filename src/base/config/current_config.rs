//! The configuration in force: the node's file, overridden by the dynamic configs of the metadata log.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;

use super::KafkaConfig;
use super::dynamic_config::{self, LeftOut};

/// Components that follow dynamic changes share this. The others keep the configuration of the start.
#[derive(Debug)]
pub struct CurrentConfig {
    file: Arc<KafkaConfig>,
    current: ArcSwap<KafkaConfig>,
}

impl CurrentConfig {
    pub fn new(file: Arc<KafkaConfig>) -> Self {
        Self {
            current: ArcSwap::new(file.clone()),
            file,
        }
    }

    /// What the node was started with.
    pub fn file(&self) -> &Arc<KafkaConfig> {
        &self.file
    }

    pub fn load(&self) -> Arc<KafkaConfig> {
        self.current.load_full()
    }

    /// Applies the stored dynamic configs. Returns the new configuration and the keys that it had to leave
    /// out. `inherited_retention_ms` counts as a line of the file.
    pub fn update(
        &self,
        inherited_retention_ms: Option<i64>,
        cluster_default: &BTreeMap<String, String>,
        own: &BTreeMap<String, String>,
    ) -> (Arc<KafkaConfig>, Vec<LeftOut>) {
        let completed = inherited_retention_ms
            .and_then(|ms| self.file.with_line("log.retention.ms", ms.to_string()).ok());
        let file = completed.as_ref().unwrap_or(&self.file);
        let effective = dynamic_config::effective(file, cluster_default, own);
        let changed = Arc::new(effective.config);
        self.current.store(changed.clone());
        (changed, effective.left_out)
    }
}
