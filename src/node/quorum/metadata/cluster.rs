//! The registered brokers and controllers. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use super::image::ReplayError;
use super::partition::directory_id;
use kavka_concepts::feature_table::VersionRange;
use kavka_concepts::metadata_version::MetadataVersion;
use kavka_protocol::StrBytes;
use kavka_protocol::records::metadata::register_broker_record::{BrokerEndpoint, BrokerFeature};
use kavka_protocol::records::metadata::register_controller_record::{ControllerEndpoint, ControllerFeature};
use kavka_protocol::records::metadata::{
    BrokerRegistrationChangeRecord, RegisterBrokerRecord, RegisterControllerRecord,
};

/// One advertised listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name, as `PLAINTEXT` or `EXTERNAL`.
    pub name: Arc<str>,
    pub host: Arc<str>,
    pub port: u16,
    pub security_protocol: i16,
}

/// The records of brokers and of controllers list listeners and features alike, but in types of their own.
/// For one pair of those types, this defines a module that converts the lists to and from the image's form.
macro_rules! record_lists {
    ($module:ident, $endpoint:ident, $feature:ident) => {
        mod $module {
            use super::*;

            pub(super) fn read_listeners(endpoints: &[$endpoint]) -> Vec<Endpoint> {
                let read = |endpoint: &$endpoint| Endpoint {
                    name: Arc::from(endpoint.name.as_str()),
                    host: Arc::from(endpoint.host.as_str()),
                    port: endpoint.port,
                    security_protocol: endpoint.security_protocol,
                };
                endpoints.iter().map(read).collect()
            }

            pub(super) fn write_listeners(listeners: &[Endpoint]) -> Vec<$endpoint> {
                let write = |endpoint: &Endpoint| $endpoint {
                    name: StrBytes::from_string(endpoint.name.to_string()),
                    host: StrBytes::from_string(endpoint.host.to_string()),
                    port: endpoint.port,
                    security_protocol: endpoint.security_protocol,
                    ..Default::default()
                };
                listeners.iter().map(write).collect()
            }

            pub(super) fn read_features(features: &[$feature]) -> BTreeMap<String, VersionRange> {
                let read = |feature: &$feature| {
                    let (min, max) = (feature.min_supported_version, feature.max_supported_version);
                    (feature.name.to_string(), VersionRange { min, max })
                };
                features.iter().map(read).collect()
            }

            pub(super) fn write_features(features: &BTreeMap<String, VersionRange>) -> Vec<$feature> {
                let write = |(name, range): (&String, &VersionRange)| $feature {
                    name: StrBytes::from_string(name.clone()),
                    min_supported_version: range.min,
                    max_supported_version: range.max,
                    ..Default::default()
                };
                features.iter().map(write).collect()
            }
        }
    };
}

record_lists!(broker_lists, BrokerEndpoint, BrokerFeature);
record_lists!(controller_lists, ControllerEndpoint, ControllerFeature);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerRegistration {
    pub id: i32,
    pub epoch: i64,
    pub incarnation_id: Uuid,
    pub listeners: Vec<Endpoint>,
    pub supported_features: BTreeMap<String, VersionRange>,
    pub rack: Option<Arc<str>>,
    pub fenced: bool,
    pub in_controlled_shutdown: bool,
    pub is_migrating_zk_broker: bool,
    /// Online log directories, sorted by the signed value of their halves as Java's `Uuid.compareTo` does.
    pub directories: Vec<Uuid>,
    pub cordoned_directories: Option<Vec<Uuid>>,
}

impl BrokerRegistration {
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    pub fn listener(&self, name: &str) -> Option<&Endpoint> {
        self.listeners.iter().find(|endpoint| &*endpoint.name == name)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControllerRegistration {
    pub id: i32,
    pub incarnation_id: Uuid,
    pub zk_migration_ready: bool,
    pub listeners: Vec<Endpoint>,
    pub supported_features: BTreeMap<String, VersionRange>,
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct ClusterImage {
    pub brokers: Arc<BTreeMap<i32, Arc<BrokerRegistration>>>,
    pub controllers: Arc<BTreeMap<i32, Arc<ControllerRegistration>>>,
}

impl ClusterImage {
    pub fn broker(&self, id: i32) -> Option<&Arc<BrokerRegistration>> {
        self.brokers.get(&id)
    }

    /// The broker's registration if it is unfenced (it may be shutting down).
    pub fn alive_broker(&self, id: i32) -> Option<&Arc<BrokerRegistration>> {
        self.brokers.get(&id).filter(|broker| !broker.fenced)
    }

    pub fn is_active(&self, id: i32) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.is_active())
    }

    pub fn broker_epoch(&self, id: i32) -> Option<i64> {
        self.brokers.get(&id).map(|broker| broker.epoch)
    }
}

impl BrokerRegistration {
    /// True if the broker is a kavka that reports the state of its logs, which it shows by a signature within
    /// its incarnation id. The controller compares such reports when no replica of a partition is known to
    /// have all committed records.
    pub fn is_signed(&self) -> bool {
        super::lifecycle::incarnation::is_signed(self.incarnation_id)
    }

    /// Whether a log directory may take new replicas (KIP-1066).
    pub fn has_uncordoned_directories(&self) -> bool {
        let Some(cordoned) = &self.cordoned_directories else {
            return true;
        };
        // Registrations before KIP-858 list no directories.
        self.directories.is_empty()
            || self
                .directories
                .iter()
                .any(|directory| !cordoned.contains(directory))
    }

    pub fn has_online_directory(&self, directory: Uuid) -> bool {
        self.directories.contains(&directory)
    }

    /// True if a replica in this directory is online. One that is not assigned yet counts as online.
    pub fn may_serve_from(&self, directory: Uuid) -> bool {
        match directory {
            directory_id::LOST => false,
            directory_id::UNASSIGNED | directory_id::MIGRATING => true,
            // Registrations before KIP-858 list no directories.
            directory => self.directories.is_empty() || self.has_online_directory(directory),
        }
    }

    pub fn from_record(record: &RegisterBrokerRecord) -> Self {
        Self {
            id: record.broker_id,
            epoch: record.broker_epoch,
            incarnation_id: record.incarnation_id,
            listeners: broker_lists::read_listeners(&record.end_points),
            supported_features: broker_lists::read_features(&record.features),
            rack: record.rack.as_ref().map(|rack| Arc::from(rack.as_str())),
            fenced: record.fenced,
            in_controlled_shutdown: record.in_controlled_shutdown,
            is_migrating_zk_broker: record.is_migrating_zk_broker,
            directories: sorted_directories(&record.log_dirs),
            cordoned_directories: record.cordoned_log_dirs.as_deref().map(sorted_directories),
        }
    }

    /// The RegisterBroker record of this registration, and its version.
    pub fn to_record(&self, metadata_version: MetadataVersion) -> (RegisterBrokerRecord, i16) {
        let record = RegisterBrokerRecord {
            broker_id: self.id,
            is_migrating_zk_broker: self.is_migrating_zk_broker,
            incarnation_id: self.incarnation_id,
            broker_epoch: self.epoch,
            end_points: broker_lists::write_listeners(&self.listeners),
            features: broker_lists::write_features(&self.supported_features),
            rack: self
                .rack
                .as_ref()
                .map(|rack| StrBytes::from_string(rack.to_string())),
            fenced: self.fenced,
            in_controlled_shutdown: self.in_controlled_shutdown,
            log_dirs: if metadata_version.is_directory_assignment_supported() {
                self.directories.clone()
            } else {
                Vec::new()
            },
            cordoned_log_dirs: if metadata_version.is_cordoned_log_dirs_supported() {
                self.cordoned_directories.clone()
            } else {
                None
            },
            ..RegisterBrokerRecord::default()
        };
        (record, metadata_version.register_broker_record_version())
    }
}

/// Sorts as Java does, which compares both halves of an id as signed numbers.
pub(crate) fn sorted_directories(directories: &[Uuid]) -> Vec<Uuid> {
    let mut sorted = directories.to_vec();
    sorted.sort_by_key(|id| {
        let (most, least) = id.as_u64_pair();
        (most.cast_signed(), least.cast_signed())
    });
    sorted
}

impl ControllerRegistration {
    pub fn from_record(record: &RegisterControllerRecord) -> Self {
        Self {
            id: record.controller_id,
            incarnation_id: record.incarnation_id,
            zk_migration_ready: record.zk_migration_ready,
            listeners: controller_lists::read_listeners(&record.end_points),
            supported_features: controller_lists::read_features(&record.features),
        }
    }

    pub fn to_record(&self) -> RegisterControllerRecord {
        RegisterControllerRecord {
            controller_id: self.id,
            incarnation_id: self.incarnation_id,
            zk_migration_ready: self.zk_migration_ready,
            end_points: controller_lists::write_listeners(&self.listeners),
            features: controller_lists::write_features(&self.supported_features),
            ..RegisterControllerRecord::default()
        }
    }
}

/// A field that is `None` stays unchanged.
#[derive(Debug, Default)]
pub(crate) struct RegistrationChange {
    pub fenced: Option<bool>,
    pub in_controlled_shutdown: Option<bool>,
    pub directories: Option<Vec<Uuid>>,
    pub cordoned_directories: Option<Vec<Uuid>>,
}

impl RegistrationChange {
    pub fn from_record(record: &BrokerRegistrationChangeRecord) -> Result<Self, ReplayError> {
        // In the record, 0 and an empty list of directories mean "no change".
        let fenced = match record.fenced {
            0 => None,
            1 => Some(true),
            -1 => Some(false),
            value => {
                return Err(ReplayError::UnknownValue {
                    what: "fenced",
                    value: i64::from(value),
                });
            }
        };
        let in_controlled_shutdown = match record.in_controlled_shutdown {
            0 => None,
            1 => Some(true),
            value => {
                return Err(ReplayError::UnknownValue {
                    what: "inControlledShutdown",
                    value: i64::from(value),
                });
            }
        };
        Ok(Self {
            fenced,
            in_controlled_shutdown,
            directories: (!record.log_dirs.is_empty()).then(|| sorted_directories(&record.log_dirs)),
            cordoned_directories: record.cordoned_log_dirs.as_deref().map(sorted_directories),
        })
    }
}

impl ClusterImage {
    pub(super) fn put_broker(&mut self, registration: BrokerRegistration) {
        Arc::make_mut(&mut self.brokers).insert(registration.id, Arc::new(registration));
    }

    fn checked_broker(&self, id: i32, epoch: i64) -> Result<&Arc<BrokerRegistration>, ReplayError> {
        let registration = self.brokers.get(&id).ok_or(ReplayError::UnknownBroker(id))?;
        if registration.epoch != epoch {
            return Err(ReplayError::WrongBrokerEpoch {
                broker_id: id,
                registered: registration.epoch,
                in_record: epoch,
            });
        }
        Ok(registration)
    }

    pub(super) fn remove_broker(&mut self, id: i32, epoch: i64) -> Result<(), ReplayError> {
        self.checked_broker(id, epoch)?;
        Arc::make_mut(&mut self.brokers).remove(&id);
        Ok(())
    }

    pub(super) fn change_broker(
        &mut self,
        id: i32,
        epoch: i64,
        change: RegistrationChange,
    ) -> Result<(), ReplayError> {
        let mut registration = (**self.checked_broker(id, epoch)?).clone();
        if let Some(fenced) = change.fenced {
            registration.fenced = fenced;
        }
        if let Some(in_controlled_shutdown) = change.in_controlled_shutdown {
            registration.in_controlled_shutdown = in_controlled_shutdown;
        }
        if let Some(directories) = change.directories {
            registration.directories = directories;
        }
        if change.cordoned_directories.is_some() {
            registration.cordoned_directories = change.cordoned_directories;
        }
        self.put_broker(registration);
        Ok(())
    }

    pub(super) fn put_controller(&mut self, registration: ControllerRegistration) {
        Arc::make_mut(&mut self.controllers).insert(registration.id, Arc::new(registration));
    }

    pub(super) fn remove_controller(&mut self, id: i32) -> Result<(), ReplayError> {
        match Arc::make_mut(&mut self.controllers).remove(&id) {
            Some(_) => Ok(()),
            None => Err(ReplayError::UnknownController(id)),
        }
    }
}
