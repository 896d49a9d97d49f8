//! A controller's state with brokers, for tests that need no raft.
//!
//! [`Fixture::run`] makes a decision, and writes and commits its records at once. The number beside a record
//! is its version.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use kavka_io::clock::MonotonicMs;
use uuid::Uuid;

use super::runtime::context::ControllerContext;
#[cfg(test)]
use super::settings::configs::{
    AlterOperation, ConfigAlteration, RequestRoute, ResourceAlteration, ResourceChanges,
};
use super::state::{ControllerResult, ControllerState, ControllerStateConfig, Inputs};
#[cfg(test)]
use kavka_concepts::ConfigResource;
use kavka_config::KafkaConfig;
use kavka_metadata::partition::PartitionRegistration;
use kavka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
#[cfg(test)]
use kavka_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use kavka_protocol::messages::broker_registration_request::Feature;
#[cfg(test)]
use kavka_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use kavka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kavka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionRequest, BrokerHeartbeatRequest,
    BrokerHeartbeatResponse, BrokerId, BrokerRegistrationRequest, CreateTopicsRequest, CreateTopicsResponse,
    TopicName,
};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::FeatureLevelRecord;
#[cfg(test)]
use kavka_protocol::records::metadata::MetadataRecord;
use kavka_protocol::{ApiError, StrBytes};

pub const CLUSTER_ID: &str = "test-cluster";

const OLDEST_METADATA_VERSION: i16 = 7;
const NEWEST_METADATA_VERSION: i16 = 33;

pub struct Fixture {
    pub state: ControllerState,
    pub now_ms: MonotonicMs,
    pub random: fastrand::Rng,
    pub kraft_version: i16,
    pub context: ControllerContext,
}

pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn feature_level(name: &str, feature_level: i16) -> VersionedRecord {
    let record = FeatureLevelRecord {
        name: text(name),
        feature_level,
        ..FeatureLevelRecord::default()
    };
    (record.into(), 0)
}

/// The id of a test broker's only directory. The 1000 keeps it above the reserved ids.
pub fn directory_of(broker_id: i32) -> Uuid {
    Uuid::from_u128(1000 + broker_id.unsigned_abs() as u128)
}

/// The registration of an Apache Kafka broker that claims no clean shutdown.
pub fn registration(broker_id: i32, incarnation: u128) -> BrokerRegistrationRequest {
    let mut request = BrokerRegistrationRequest::default();
    request.broker_id = BrokerId(broker_id);
    request.cluster_id = text(CLUSTER_ID);
    request.incarnation_id = Uuid::from_u128(incarnation);
    request.log_dirs = vec![directory_of(broker_id)];
    request.previous_broker_epoch = -1;
    for (name, min, max) in [
        (
            "metadata.version",
            OLDEST_METADATA_VERSION,
            NEWEST_METADATA_VERSION,
        ),
        ("kraft.version", 0, 1),
        ("eligible.leader.replicas.version", 0, 1),
    ] {
        let mut feature = Feature::default();
        feature.name = text(name);
        feature.min_supported_version = min;
        feature.max_supported_version = max;
        request.features.push(feature);
    }
    request
}

impl ControllerState {
    /// Applies a batch as if raft had accepted it, but does not commit it.
    pub(crate) fn replay_written(
        &mut self,
        base_offset: i64,
        records: &[VersionedRecord],
    ) -> Result<(), kavka_metadata::ReplayError> {
        let prepared = self.prepare(base_offset, records)?;
        self.advance(prepared);
        Ok(())
    }
}

impl Fixture {
    /// An active controller on an empty log, features finalized as `kavka format` does.
    pub fn new(config: &[(&str, &str)]) -> Self {
        Self::with_features(
            config,
            vec![
                feature_level("metadata.version", NEWEST_METADATA_VERSION),
                feature_level("eligible.leader.replicas.version", 1),
            ],
        )
    }

    pub fn with_features(config: &[(&str, &str)], features: Vec<VersionedRecord>) -> Self {
        let state = ControllerState::new(ControllerStateConfig {
            config: Arc::new(KafkaConfig::development_with(config).unwrap()),
            cluster_id: CLUSTER_ID.to_owned(),
            own_broker_incarnation: None,
        });
        let mut fixture = Self {
            state,
            now_ms: MonotonicMs::START,
            random: fastrand::Rng::with_seed(42),
            kraft_version: 1,
            context: ControllerContext::internal(),
        };
        fixture.write(&features);
        fixture.state.activate(MonotonicMs::START);
        fixture
    }

    /// With brokers 1 to `count` registered and unfenced.
    pub fn with_brokers(count: i32) -> Self {
        let mut fixture = Self::new(&[]);
        for id in 1..=count {
            let incarnation = id.unsigned_abs() as u128;
            fixture.register(&registration(id, incarnation)).unwrap();
            fixture.unfence(id);
        }
        fixture
    }

    pub fn next_offset(&self) -> i64 {
        self.state.latest_offset() + 1
    }

    pub fn write(&mut self, records: &[VersionedRecord]) {
        if !records.is_empty() {
            let base_offset = self.next_offset();
            self.state.replay_written(base_offset, records).unwrap();
        }
        self.state.commit(self.state.latest_offset());
    }

    /// Decides, writes and commits. Returns the records and the response.
    pub fn run<T>(
        &mut self,
        decide: impl FnOnce(
            &ControllerState,
            &mut Inputs<'_>,
            &ControllerContext,
        ) -> Result<ControllerResult<T>, ApiError>,
    ) -> Result<(Vec<VersionedRecord>, T), ApiError> {
        let kraft_version = std::cell::Cell::new(self.kraft_version);
        let mut inputs = Inputs {
            upgrade_kraft_version: &|level, validate_only| {
                if !validate_only {
                    kraft_version.set(level);
                }
                Ok(())
            },
            now_ms: self.now_ms,
            next_write_offset: self.state.latest_offset() + 1,
            kraft_version: self.kraft_version,
            random: &mut self.random,
        };
        let outcome = decide(&self.state, &mut inputs, &self.context)?;
        self.kraft_version = kraft_version.get();
        self.write(&outcome.records);
        let end_offset = self.state.latest_offset();
        self.state.apply_effects(outcome.effects, end_offset);
        Ok((outcome.records, outcome.response))
    }

    /// Returns the broker epoch.
    pub fn register(&mut self, request: &BrokerRegistrationRequest) -> Result<i64, ApiError> {
        self.register_with_records(request).map(|(_, epoch)| epoch)
    }

    pub(crate) fn register_with_records(
        &mut self,
        request: &BrokerRegistrationRequest,
    ) -> Result<(Vec<VersionedRecord>, i64), ApiError> {
        let (records, response) =
            self.run(|state, inputs, context| state.register_broker(inputs, context, request))?;
        Ok((records, response.broker_epoch))
    }

    pub fn heartbeat(
        &mut self,
        request: BrokerHeartbeatRequest,
    ) -> Result<(Vec<VersionedRecord>, BrokerHeartbeatResponse), ApiError> {
        self.state
            .note_heartbeat(self.now_ms, request.broker_id.0, request.broker_epoch);
        self.run(|state, _, _| state.broker_heartbeat(&request))
    }

    /// A heartbeat of a broker that has read everything and knows its epoch.
    pub fn heartbeat_request(&self, broker_id: i32) -> BrokerHeartbeatRequest {
        BrokerHeartbeatRequest::default()
            .with_broker_id(BrokerId(broker_id))
            .with_broker_epoch(self.state.image().cluster.broker_epoch(broker_id).unwrap())
            .with_current_metadata_offset(self.state.latest_offset())
    }

    pub(crate) fn unfence(&mut self, broker_id: i32) -> Vec<VersionedRecord> {
        let (records, response) = self.heartbeat(self.heartbeat_request(broker_id)).unwrap();
        assert!(!response.is_fenced);
        records
    }

    /// Fences as an ended session does.
    #[cfg(test)]
    pub(crate) fn fence(&mut self, broker_id: i32) -> Vec<VersionedRecord> {
        let epoch = self.state.image().cluster.broker_epoch(broker_id).unwrap();
        let (records, ()) = self
            .run(|state, _, _| Ok(state.fence_stale_broker(broker_id, epoch)))
            .unwrap();
        records
    }

    #[cfg(test)]
    pub(crate) fn want_shut_down(
        &mut self,
        broker_id: i32,
    ) -> (Vec<VersionedRecord>, BrokerHeartbeatResponse) {
        let request = self.heartbeat_request(broker_id).with_want_shut_down(true);
        self.heartbeat(request).unwrap()
    }

    pub fn create(
        &mut self,
        request: &CreateTopicsRequest,
    ) -> Result<(Vec<VersionedRecord>, CreateTopicsResponse), ApiError> {
        self.run(|state, inputs, context| state.create_topics(inputs, context, request))
    }

    pub fn create_topic(&mut self, name: &str, partitions: i32, replication_factor: i16) -> Uuid {
        let request = create_request(vec![topic(name, partitions, replication_factor)]);
        let (_, response) = self.create(&request).unwrap();
        assert_eq!(
            response.topics[0].error_code, 0,
            "{:?}",
            response.topics[0].error_message
        );
        response.topics[0].topic_id
    }

    pub fn partition(&self, topic: &str, partition: i32) -> PartitionRegistration {
        let topic = self.state.image().topics.by_name(topic).unwrap();
        (*topic.partitions[&partition]).clone()
    }
}

pub fn topic(name: &str, num_partitions: i32, replication_factor: i16) -> CreatableTopic {
    let mut topic = CreatableTopic::default();
    topic.name = TopicName(text(name));
    topic.num_partitions = num_partitions;
    topic.replication_factor = replication_factor;
    topic
}

pub fn with_config(mut topic: CreatableTopic, name: &str, value: Option<&str>) -> CreatableTopic {
    let mut config = CreatableTopicConfig::default();
    config.name = text(name);
    config.value = value.map(text);
    topic.configs.push(config);
    topic
}

pub fn create_request(topics: Vec<CreatableTopic>) -> CreateTopicsRequest {
    let mut request = CreateTopicsRequest::default();
    request.topics = topics;
    request
}

/// Records by name and version.
pub fn names(records: &[VersionedRecord]) -> Vec<(&'static str, i16)> {
    records
        .iter()
        .map(|(record, version)| (record.name(), *version))
        .collect()
}

#[cfg(test)]
pub(crate) fn partition_changes(
    records: &[VersionedRecord],
) -> Vec<&kavka_protocol::records::metadata::PartitionChangeRecord> {
    records
        .iter()
        .filter_map(|(record, _)| match record {
            MetadataRecord::PartitionChange(record) => Some(record),
            _ => None,
        })
        .collect()
}

/// A topic with one partition on these replicas. With a manual assignment, both counts must be -1.
#[cfg(test)]
pub(crate) fn assigned_topic(name: &str, replicas: &[i32]) -> CreatableTopic {
    let assignment = CreatableReplicaAssignment::default().with_broker_ids(broker_ids(replicas));
    topic(name, -1, -1).with_assignments(vec![assignment])
}

pub fn broker_ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

/// A `target` of `None` cancels the move.
pub fn reassignment(name: &str, index: i32, target: Option<&[i32]>) -> AlterPartitionReassignmentsRequest {
    let partition = ReassignablePartition::default()
        .with_partition_index(index)
        .with_replicas(target.map(broker_ids));
    let topic = ReassignableTopic::default()
        .with_name(TopicName(text(name)))
        .with_partitions(vec![partition]);
    AlterPartitionReassignmentsRequest::default().with_topics(vec![topic])
}

impl Fixture {
    /// Brokers 1 to 5, and the topic `t` with one partition on 1, 2 and 3 and `min.insync.replicas=2`.
    #[cfg(test)]
    pub(crate) fn with_replicated_topic() -> Self {
        let mut fixture = Self::with_brokers(5);
        let topic = with_config(assigned_topic("t", &[1, 2, 3]), "min.insync.replicas", Some("2"));
        fixture.create(&create_request(vec![topic])).unwrap();
        fixture
    }

    /// The request of a leader that knows all current epochs.
    #[cfg(test)]
    pub(crate) fn isr_request(&self, name: &str, index: i32, isr: &[i32]) -> AlterPartitionRequest {
        let (image, partition) = (self.state.image(), self.partition(name, index));
        let epoch_of = |id| image.cluster.broker_epoch(id).unwrap_or(-1);
        let member = |id: &i32| {
            BrokerState::default()
                .with_broker_id(BrokerId(*id))
                .with_broker_epoch(epoch_of(*id))
        };
        let proposal = PartitionData::default()
            .with_partition_index(index)
            .with_leader_epoch(partition.leader_epoch)
            .with_partition_epoch(partition.partition_epoch)
            .with_new_isr_with_epochs(isr.iter().map(member).collect());
        let topic = TopicData::default().with_topic_id(image.topics.id_of(name).unwrap());
        AlterPartitionRequest::default()
            .with_broker_id(BrokerId(partition.leader))
            .with_broker_epoch(epoch_of(partition.leader))
            .with_topics(vec![topic.with_partitions(vec![proposal])])
    }

    /// Returns the error code of the request, or else that of its last partition.
    pub fn alter_partition(&mut self, request: &AlterPartitionRequest) -> i16 {
        match self.run(|state, _, _| state.alter_partition(request)) {
            Ok((_, response)) => response.topics[0].partitions.last().unwrap().error_code,
            Err(error) => error.code.code(),
        }
    }

    /// Asks for this ISR for partition 0 of the topic `t`, and returns the error code.
    #[cfg(test)]
    pub(crate) fn set_isr(&mut self, isr: &[i32]) -> i16 {
        self.alter_partition(&self.isr_request("t", 0, isr))
    }
}

/// The registration of a kavka broker, which is signed. Each process of a broker needs another `start`.
#[cfg(test)]
pub(crate) fn kavka_registration(broker_id: i32, start: u128) -> BrokerRegistrationRequest {
    // Signing clears the lowest bit, so `start` is shifted past it.
    let incarnation = kavka_metadata::lifecycle::incarnation::signed(Uuid::from_u128(start << 1));
    registration(broker_id, incarnation.as_u128())
}

impl Fixture {
    /// Registers a new process that claims no clean shutdown, and unfences it.
    #[cfg(test)]
    pub(crate) fn start_kavka_broker(&mut self, broker_id: i32) {
        let start = self.next_offset().unsigned_abs().into();
        self.register(&kavka_registration(broker_id, start)).unwrap();
        self.unfence(broker_id);
    }

    /// The broker's id and its current epoch.
    #[cfg(test)]
    pub(crate) fn key_of(&self, broker_id: i32) -> (i32, i64) {
        (
            broker_id,
            self.state.image().cluster.broker_epoch(broker_id).unwrap(),
        )
    }
}

#[cfg(test)]
pub(crate) fn alteration(
    resource: ConfigResource,
    changes: &[(&str, AlterOperation, &str)],
) -> ResourceAlteration {
    let changes = changes.iter().map(|(name, operation, value)| ConfigAlteration {
        tagged_fields: Default::default(),
        name: name.to_string(),
        operation: *operation,
        value: Some(value.to_string()),
    });
    let changes = ResourceChanges::Incremental(changes.collect());
    ResourceAlteration { resource, changes }
}

#[cfg(test)]
impl Fixture {
    pub(crate) fn change_maintenance(
        &mut self,
        operation: AlterOperation,
        ids: &str,
    ) -> Result<Vec<VersionedRecord>, ApiError> {
        let key = kavka_concepts::maintenance::MAINTENANCE_BROKERS;
        self.alter(alteration(
            ConfigResource::broker_default(),
            &[(key, operation, ids)],
        ))
    }

    pub(crate) fn alter(&mut self, alteration: ResourceAlteration) -> Result<Vec<VersionedRecord>, ApiError> {
        let alterations = [alteration];
        let (records, mut answers) =
            self.run(|state, _, _| state.alter_configs(RequestRoute::Direct, &alterations, false))?;
        answers.remove(0).map(|()| records)
    }
}

impl super::ControllerService {
    pub fn committed_image(&self) -> std::sync::Arc<kavka_metadata::MetadataImage> {
        self.status.borrow().image.clone()
    }
}
