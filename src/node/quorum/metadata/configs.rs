//! The dynamic configs of each resource. A resource without settings has no entry. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::notes;
use kavka_collections::shared_map::SharedMap;
use kavka_concepts::maintenance::{MAINTENANCE_BROKERS, brokers_in};
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_protocol::records::metadata::ConfigRecord;

/// Why a broker should not lead. Where one of two such brokers must, it is that with the lesser reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Avoidance {
    SlowDisk,
    Maintenance,
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct ConfigsImage {
    by_resource: SharedMap<ConfigResource, Arc<BTreeMap<String, String>>>,
    /// It is kept parsed, because consumers' fetches look at it.
    in_maintenance: BTreeSet<i32>,
}

impl ConfigsImage {
    pub fn get(&self, resource: &ConfigResource) -> Option<&Arc<BTreeMap<String, String>>> {
        self.by_resource.get(resource)
    }

    /// The topic's overrides; empty if it has none.
    pub fn topic_overrides(&self, topic: &str) -> Arc<BTreeMap<String, String>> {
        self.by_resource
            .get(&ConfigResource::topic(topic))
            .cloned()
            .unwrap_or_default()
    }

    pub fn in_maintenance(&self) -> &BTreeSet<i32> {
        &self.in_maintenance
    }

    pub fn slow_broker(&self) -> Option<i32> {
        self.get(&notes::resource())?
            .get(notes::SLOW_BROKER)?
            .parse()
            .ok()
    }

    /// The brokers that lead only where no other can.
    pub fn avoided_leaders(&self) -> BTreeMap<i32, Avoidance> {
        let slow = self.slow_broker().map(|id| (id, Avoidance::SlowDisk));
        let in_maintenance = self.in_maintenance.iter();
        BTreeMap::from_iter(
            slow.into_iter()
                .chain(in_maintenance.map(|id| (*id, Avoidance::Maintenance))),
        )
    }

    pub fn iter(&self) -> impl Iterator<Item = (&ConfigResource, &Arc<BTreeMap<String, String>>)> {
        self.by_resource.iter()
    }

    /// The subscriptions to client metrics by name. The configs of topics and groups are not visited.
    pub fn client_metrics(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<BTreeMap<String, String>>)> {
        let kind = ConfigResourceType::ClientMetrics;
        self.by_resource
            .range(ConfigResource::new(kind, "")..)
            .take_while(move |(resource, _)| resource.resource_type == kind)
            .map(|(resource, settings)| (&resource.name, settings))
    }
}

impl ConfigsImage {
    pub(super) fn replay_config(&mut self, record: &ConfigRecord) -> ConfigResource {
        let resource = ConfigResource::new(
            ConfigResourceType::from_id(record.resource_type),
            record.resource_name.as_str(),
        );
        if *record.name == *MAINTENANCE_BROKERS && resource == ConfigResource::broker_default() {
            self.in_maintenance = brokers_in(record.value.as_deref().unwrap_or(""));
        }
        let mut settings = self.by_resource.get(&resource).cloned().unwrap_or_default();
        match &record.value {
            Some(value) => {
                Arc::make_mut(&mut settings).insert(record.name.to_string(), value.to_string());
            }
            None => {
                Arc::make_mut(&mut settings).remove(record.name.as_str());
            }
        }
        if settings.is_empty() {
            self.by_resource.remove(&resource);
        } else {
            self.by_resource.insert(resource.clone(), settings);
        }
        resource
    }

    /// Returns true if the resource had settings.
    pub(super) fn remove(&mut self, resource: &ConfigResource) -> bool {
        self.by_resource.remove(resource).is_some()
    }
}
