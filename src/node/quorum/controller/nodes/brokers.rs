//! Registers, fences, unfences and unregisters brokers.
//!
//! Pure. The order of the checks and their messages are Kafka's.
//!
//! A decision returns records, each with its version, and effects on the brokers' sessions, which are not in
//! the metadata log. The effects are applied once raft has accepted the records.

use std::collections::{BTreeSet, HashMap, HashSet};

use kavka_io::clock::MonotonicMs;
use uuid::Uuid;

use super::heartbeats::{BrokerControlState, BrokerIdAndEpoch, HeartbeatReport};
use crate::partitions::elections::{BrokerChange, registration_change};
use crate::runtime::context::ControllerContext;
use crate::state::{ControllerEffect, ControllerResult, ControllerState, Inputs};
use kavka_concepts::ConfigResource;
use kavka_concepts::feature_table::VersionRange;
use kavka_concepts::ids::uuid_text;
use kavka_concepts::metadata_version::{KRAFT_VERSION, MetadataVersion};
use kavka_metadata::partition::directory_id;
use kavka_metadata::{BrokerRegistration, notes, retired};
use kavka_protocol::messages::broker_registration_request::Feature;
use kavka_protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use kavka_protocol::private_tags::FILE_SUMMARY_TAG;
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::register_broker_record::{BrokerEndpoint, BrokerFeature};
use kavka_protocol::records::metadata::{RegisterBrokerRecord, UnregisterBrokerRecord};
use kavka_protocol::{ApiError, ErrorCode};

/// From this request version on a broker says whether it was shut down cleanly.
const FIRST_VERSION_WITH_PREVIOUS_BROKER_EPOCH: i16 = 3;
/// Stands for the epoch of a broker that has no registration. It differs from -1, which a broker sends as its
/// previous epoch after an unclean shutdown, so that the two do not match.
const EPOCH_OF_UNREGISTERED: i64 = -2;
/// The first versions of BrokerRegistrationChangeRecord that have these fields.
const CHANGE_VERSION_WITH_LOG_DIRS: i16 = 2;
const CHANGE_VERSION_WITH_CORDONED_LOG_DIRS: i16 = 3;
/// Unlike in Kafka, these end with a broker's registration. No request could delete them afterwards, and a
/// later node with that id would start cordoned or throttled.
const CONFIGS_OF_MOVES: [&str; 4] = [
    "cordoned.log.dirs",
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

impl ControllerState {
    /// Registers a broker, or amends the registration of the same incarnation.
    pub fn register_broker(
        &self,
        inputs: &Inputs<'_>,
        context: &ControllerContext,
        request: &BrokerRegistrationRequest,
    ) -> Result<ControllerResult<BrokerRegistrationResponse>, ApiError> {
        let broker_id = request.broker_id.0;
        let existing = self.image().cluster.broker(broker_id);
        self.check_registration(inputs, request, existing.map(|broker| &**broker))?;
        let metadata_version = self.metadata_version();
        let mut records = Vec::new();
        let mut record = register_broker_record(request, metadata_version);
        let same_incarnation = existing.filter(|broker| broker.incarnation_id == request.incarnation_id);
        if let Some(existing) = same_incarnation {
            record.fenced = existing.fenced;
            record.in_controlled_shutdown = existing.in_controlled_shutdown;
            record.broker_epoch = existing.epoch;
        } else {
            // After a clean shutdown the broker has lost no records, so it may stay an eligible leader (ELR).
            let stored_epoch = existing.map_or(EPOCH_OF_UNREGISTERED, |broker| broker.epoch);
            let is_clean_shutdown = context.api_version >= FIRST_VERSION_WITH_PREVIOUS_BROKER_EPOCH
                && stored_epoch == request.previous_broker_epoch;
            if is_clean_shutdown {
                self.remove_from_isrs(broker_id, &mut records);
            } else {
                self.remove_from_isrs_and_elrs(broker_id, &mut records);
            }
            record.broker_epoch = inputs.next_write_offset;
        }
        let mut response = BrokerRegistrationResponse::default();
        response.broker_epoch = record.broker_epoch;
        let effect = ControllerEffect::Register {
            broker_id,
            fenced: record.fenced,
            is_new_incarnation: same_incarnation.is_none(),
        };
        records.push((record.into(), metadata_version.register_broker_record_version()));
        Ok(ControllerResult::of(records, response).with_effects(vec![effect]))
    }

    fn check_registration(
        &self,
        inputs: &Inputs<'_>,
        request: &BrokerRegistrationRequest,
        existing: Option<&BrokerRegistration>,
    ) -> Result<(), ApiError> {
        if request.cluster_id.as_str() != self.config.cluster_id {
            return Err(ApiError::new(
                ErrorCode::InconsistentClusterId,
                format!(
                    "Expected cluster ID {}, but got cluster ID {}",
                    self.config.cluster_id, request.cluster_id
                ),
            ));
        }
        if retired::keeps_out(self.image(), request.broker_id.0, &request.log_dirs) {
            let refusal = retired::refusal(request.broker_id.0);
            return Err(ApiError::new(ErrorCode::InvalidRegistration, refusal));
        }
        self.check_no_other_incarnation(inputs, request, existing)?;
        if request.is_migrating_zk_broker {
            return Err(ApiError::new(
                ErrorCode::BrokerIdNotRegistered,
                "Controller does not support registering ZK brokers.",
            ));
        }
        if self.metadata_version().is_directory_assignment_supported() {
            self.check_directories(request.broker_id.0, &request.log_dirs)?;
        }
        self.check_features(inputs.kraft_version, request)
    }

    /// Refuses a new incarnation while the session of the registered one still runs, unless
    /// `may_replace_early` allows it, as when the old process is known to be gone.
    fn check_no_other_incarnation(
        &self,
        inputs: &Inputs<'_>,
        request: &BrokerRegistrationRequest,
        existing: Option<&BrokerRegistration>,
    ) -> Result<(), ApiError> {
        let Some(old) = existing else {
            return Ok(());
        };
        let is_other_incarnation = old.incarnation_id != request.incarnation_id;
        if is_other_incarnation
            && self.holds_session(old, inputs.now_ms)
            && !self.may_replace_early(inputs.now_ms, old, request)
        {
            return Err(ApiError::new(
                ErrorCode::DuplicateBrokerRegistration,
                "Another broker is registered with that broker id. If the broker was recently restarted this \
                 should self-resolve once the heartbeat manager expires the broker's session.",
            ));
        }
        Ok(())
    }

    /// True until the broker's session times out. A broker that probes have found dead holds its session
    /// until it is fenced, which may be later. The fencing waits until the brokers that share an ISR or an
    /// ELR with the dead one have shown that they are alive.
    fn holds_session(&self, broker: &BrokerRegistration, now_ms: MonotonicMs) -> bool {
        if let Some(heartbeats) = &self.heartbeats
            && heartbeats.has_valid_session(broker.id, broker.epoch, now_ms)
        {
            return true;
        }
        let dead = self.unfenced_dead();
        dead.iter().any(|((id, _epoch), _death)| *id == broker.id)
    }

    fn check_directories(&self, broker_id: i32, directories: &[Uuid]) -> Result<(), ApiError> {
        let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidRegistration, message));
        if directories.is_empty() {
            return invalid("No directories specified in request".to_owned());
        }
        if directories.iter().any(|id| directory_id::is_reserved(*id)) {
            return invalid("Reserved directory ID in request".to_owned());
        }
        if directories.iter().collect::<BTreeSet<_>>().len() != directories.len() {
            return invalid("Duplicate directory ID in request".to_owned());
        }
        let mut owners: HashMap<Uuid, &BrokerRegistration> = HashMap::new();
        let brokers = self.image().cluster.brokers.values();
        for broker in brokers.filter(|broker| broker.id != broker_id) {
            for directory in &broker.directories {
                owners.entry(*directory).or_insert(broker);
            }
        }
        for directory in directories {
            if let Some(owner) = owners.get(directory) {
                return invalid(format!(
                    "Broker {} is already registered with directory {}",
                    owner.id,
                    uuid_text(*directory)
                ));
            }
        }
        Ok(())
    }

    /// The broker must support every finalized level. For a feature that it omits, it supports level 0 only.
    fn check_features(
        &self,
        kraft_version: i16,
        request: &BrokerRegistrationRequest,
    ) -> Result<(), ApiError> {
        let features = &self.image().features;
        // The level of `kraft.version` comes from raft, and those of the other features from the image.
        let finalized = |name: &str| match name {
            KRAFT_VERSION => kraft_version,
            name => features.level(name),
        };
        for feature in &request.features {
            let range = VersionRange {
                min: feature.min_supported_version,
                max: feature.max_supported_version,
            };
            check_range(feature.name.as_str(), range, finalized(feature.name.as_str()))?;
        }
        let is_named = |name: &str| {
            request
                .features
                .iter()
                .any(|feature| feature.name.as_str() == name)
        };
        if !is_named(MetadataVersion::FEATURE_NAME) {
            return Err(ApiError::new(
                ErrorCode::InvalidRegistration,
                "Request features do not contain 'metadata.version'",
            ));
        }
        let names = features
            .finalized
            .keys()
            .map(String::as_str)
            .chain([KRAFT_VERSION]);
        for name in names.filter(|name| !is_named(name)) {
            if finalized(name) != 0 {
                check_range(name, VersionRange { min: 0, max: 0 }, finalized(name))?;
            }
        }
        Ok(())
    }

    /// Decides the broker's next state. The session is extended separately, by [`Self::note_heartbeat`].
    pub fn broker_heartbeat(
        &self,
        request: &BrokerHeartbeatRequest,
    ) -> Result<ControllerResult<BrokerHeartbeatResponse>, ApiError> {
        let broker_id = request.broker_id.0;
        let broker_epoch = request.broker_epoch;
        let Some(register_offset) = self.register_broker_record_offset(broker_id) else {
            return Err(ApiError::new(
                ErrorCode::StaleBrokerEpoch,
                format!("Receive a heartbeat from broker {broker_id} before registration"),
            ));
        };
        let broker = self.check_broker_epoch(broker_id, broker_epoch)?;
        let report = HeartbeatReport {
            current_metadata_offset: request.current_metadata_offset,
            want_fence: request.want_fence,
            want_shut_down: request.want_shut_down,
        };
        let has_leaderships = self.image().topics.has_leaderships(broker_id);
        // Only the active controller tracks heartbeats.
        let states = self.heartbeats.as_ref().and_then(|heartbeats| {
            heartbeats.next_state(broker_id, report, register_offset, has_leaderships)
        });
        let Some((current, next)) = states else {
            return Err(ErrorCode::NotController.into());
        };
        let mut records = Vec::new();
        if current != next {
            match next {
                BrokerControlState::Fenced | BrokerControlState::ShutdownNow => {
                    self.fence_broker(broker, &mut records);
                }
                BrokerControlState::Unfenced => self.unfence_broker(broker, &mut records),
                BrokerControlState::ControlledShutdown => {
                    self.begin_controlled_shutdown(broker, &mut records);
                }
            }
        }
        self.change_directories(broker, request, &mut records);
        let summary = request
            .unknown_tagged_fields
            .get(&FILE_SUMMARY_TAG)
            .map(|it| &it[..]);
        // A sole broker has no other to agree with.
        let is_needed = self.image().cluster.brokers.len() > 1 || summary.is_some_and(notes::has_safeguard);
        if is_needed || notes::has_summary(self.image(), broker_id) {
            records.extend(notes::change_of_summary(self.image(), broker_id, summary));
        }
        let mut effects = vec![ControllerEffect::Touch {
            broker_id,
            fenced: next.is_fenced(),
            metadata_offset: request.current_metadata_offset,
        }];
        if next == BrokerControlState::ControlledShutdown {
            effects.push(ControllerEffect::ControlledShutdown { broker_id });
        }
        let response = BrokerHeartbeatResponse::default()
            .with_is_caught_up(request.current_metadata_offset >= register_offset)
            .with_is_fenced(next.is_fenced())
            .with_should_shut_down(next == BrokerControlState::ShutdownNow);
        Ok(ControllerResult::of(records, response).with_effects(effects))
    }

    /// Adds the records for the directories that a heartbeat reports as failed or as cordoned.
    fn change_directories(
        &self,
        broker: &BrokerRegistration,
        request: &BrokerHeartbeatRequest,
        records: &mut Vec<VersionedRecord>,
    ) {
        let version = self.metadata_version();
        if version.is_directory_assignment_supported() {
            self.remove_failed_directories(broker, &request.offline_log_dirs, records);
        }
        if let Some(cordoned) = &request.cordoned_log_dirs
            && version.is_cordoned_log_dirs_supported()
        {
            let new: BTreeSet<&Uuid> = cordoned.iter().collect();
            let known = broker.cordoned_directories.as_ref();
            let is_known = known.is_some_and(|known| known.iter().collect::<BTreeSet<_>>() == new);
            if !is_known {
                let mut record = registration_change(broker);
                record.cordoned_log_dirs = Some(cordoned.clone());
                records.push((record.into(), CHANGE_VERSION_WITH_CORDONED_LOG_DIRS));
            }
        }
    }

    /// Takes the replicas in failed directories out of their ISRs, and unregisters those directories.
    fn remove_failed_directories(
        &self,
        broker: &BrokerRegistration,
        offline: &[Uuid],
        records: &mut Vec<VersionedRecord>,
    ) {
        let offline: HashSet<Uuid> = offline.iter().copied().collect();
        let (failed, remaining): (Vec<Uuid>, Vec<Uuid>) =
            broker.directories.iter().partition(|id| offline.contains(id));
        if failed.is_empty() {
            return;
        }
        let partitions = self.partitions_where(|partition| {
            partition
                .directory_of(broker.id)
                .is_some_and(|id| failed.contains(&id))
        });
        self.leader_and_isr_updates(BrokerChange::Leaves(broker.id), partitions, records);
        // The record lists the directories that remain, and an empty list means "no change". If all have
        // failed it could not remove them, and would only be written again for each heartbeat.
        if !remaining.is_empty() {
            let mut record = registration_change(broker);
            record.log_dirs = remaining;
            records.push((record.into(), CHANGE_VERSION_WITH_LOG_DIRS));
        }
    }

    /// Extends the session, even if the request later fails or times out.
    pub(crate) fn note_heartbeat(&mut self, now_ms: MonotonicMs, broker_id: i32, broker_epoch: i64) {
        if let Some(heartbeats) = &mut self.heartbeats {
            heartbeats.update_contact_time(broker_id, broker_epoch, now_ms);
        }
    }

    /// One broker whose session has expired.
    pub(crate) fn expired_broker(&self, now_ms: MonotonicMs) -> Option<BrokerIdAndEpoch> {
        self.heartbeats.as_ref()?.first_expired(now_ms)
    }

    /// The brokers that have a session but no connection to this controller. A standby knows none.
    pub(crate) fn disconnected_brokers(&self) -> Vec<BrokerIdAndEpoch> {
        self.heartbeats
            .iter()
            .flat_map(|heartbeats| heartbeats.disconnected())
            .collect()
    }

    /// Ends a session, and fences the broker if it is unfenced and still has that epoch.
    pub(crate) fn fence_stale_broker(&self, broker_id: i32, broker_epoch: i64) -> ControllerResult<()> {
        let mut records = Vec::new();
        let mut effects = vec![ControllerEffect::EndSession((broker_id, broker_epoch))];
        if let Some(broker) = self.image().cluster.alive_broker(broker_id)
            && broker.epoch == broker_epoch
        {
            self.fence_broker(broker, &mut records);
            effects.push(ControllerEffect::Fence { broker_id });
        }
        ControllerResult::of(records, ()).with_effects(effects)
    }

    /// Removes a registration. The broker stays in the replica lists until its partitions are reassigned.
    pub fn unregister_broker(&self, broker_id: i32) -> Result<ControllerResult<()>, ApiError> {
        let Some(broker_epoch) = self.image().cluster.broker_epoch(broker_id) else {
            let message = format!("Broker ID {broker_id} is not currently registered");
            return Err(ApiError::new(ErrorCode::BrokerIdNotRegistered, message));
        };
        let mut records = Vec::new();
        self.remove_from_isrs_and_elrs(broker_id, &mut records);
        let record = UnregisterBrokerRecord {
            broker_id,
            broker_epoch,
            ..UnregisterBrokerRecord::default()
        };
        records.push((record.into(), 0));
        let resource = ConfigResource::broker(broker_id);
        let stored = self
            .image()
            .configs
            .get(&resource)
            .into_iter()
            .flat_map(|it| it.keys());
        let outdated = stored.filter(|key| CONFIGS_OF_MOVES.contains(&key.as_str()));
        records.extend(outdated.map(|key| notes::config_record(&resource, key, None)));
        records.extend(self.maintenance_bookkeeping(Some(broker_id)));
        Ok(ControllerResult::of(records, ()).with_effects(vec![ControllerEffect::Remove { broker_id }]))
    }
}

fn check_range(name: &str, range: VersionRange, finalized: i16) -> Result<(), ApiError> {
    if range.contains(finalized) {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::UnsupportedVersion,
        format!(
            "Unable to register because the broker does not support finalized version {finalized} of {name}. The \
             broker wants a version between {} and {}, inclusive.",
            range.min, range.max
        ),
    ))
}

fn register_broker_record(
    request: &BrokerRegistrationRequest,
    metadata_version: MetadataVersion,
) -> RegisterBrokerRecord {
    let feature = |feature: &Feature| BrokerFeature {
        name: feature.name.clone(),
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
        ..BrokerFeature::default()
    };
    let listeners = request.listeners.iter().map(|listener| BrokerEndpoint {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
        security_protocol: listener.security_protocol,
        ..BrokerEndpoint::default()
    });
    RegisterBrokerRecord {
        broker_id: request.broker_id.0,
        is_migrating_zk_broker: request.is_migrating_zk_broker,
        incarnation_id: request.incarnation_id,
        end_points: listeners.collect(),
        features: request.features.iter().map(feature).collect(),
        rack: request.rack.clone(),
        log_dirs: if metadata_version.is_directory_assignment_supported() {
            request.log_dirs.clone()
        } else {
            Vec::new()
        },
        ..RegisterBrokerRecord::default()
    }
}

#[cfg(test)]
#[path = "brokers_test.rs"]
mod brokers_test;
