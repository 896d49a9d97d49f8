//! CreateTopics, DeleteTopics and CreatePartitions.
//!
//! Pure. The order of the checks and their messages are Kafka's. The number beside a record is its version.
//! `charge_partitions` counts against the client's quota of mutations, and fails if that is used up.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::default_replication::chosen_minimum;
use super::topic_notes::{self, TopicNote};
use super::{default_minimum, tier_metadata};
use crate::runtime::context::ControllerContext;
use crate::settings::protection::protected_topics;
use crate::settings::topic_rules::RuleCheck;
use crate::state::{ControllerResult, ControllerState, Inputs, check_batch_size};
use kavka_concepts::placement::{self, UsableBroker};
use kavka_concepts::{ConfigResource, ConfigResourceType, ControllerRandom, topic_name};
use kavka_config::KafkaConfig;
use kavka_config::describe::{self, DescribedConfig};
use kavka_config::topic_guards::topic_rules::Measure;
use kavka_config::validate_topic_config;
use kavka_metadata::TopicImage;
use kavka_metadata::notes::{self, MIN_INSYNC_REPLICAS, REPLICATION_FACTOR};
use kavka_metadata::partition::{LeaderRecoveryState, PartitionRegistration, directory_id};
use kavka_protocol::messages::TopicName;
use kavka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kavka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kavka_protocol::messages::create_topics_request::CreatableTopic;
use kavka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use kavka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kavka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse,
};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::{ClearElrRecord, ConfigRecord, RemoveTopicRecord, TopicRecord};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_raft::CLUSTER_METADATA_TOPIC_NAME;

const MAX_PARTITIONS_PER_REQUEST: i64 = 10_000;

/// A request asks for the default number of partitions, or the default replication factor, with this value.
const USE_DEFAULT: i32 = -1;

/// Older versions of DeleteTopics do not know the error TOPIC_DELETION_DISABLED.
const FIRST_VERSION_WITH_DELETION_DISABLED: i16 = 3;

pub(crate) fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

pub(crate) fn with_default_message(code: ErrorCode) -> ApiError {
    ApiError::new(code, code.message())
}

fn invalid_request(message: &str) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

fn excessive(what: &str) -> ApiError {
    ApiError::new(
        ErrorCode::PolicyViolation,
        format!("Excessively large number of {what} per request."),
    )
}

impl ControllerState {
    pub fn create_topics(
        &self,
        inputs: &mut Inputs<'_>,
        context: &ControllerContext,
        request: &CreateTopicsRequest,
    ) -> Result<ControllerResult<CreateTopicsResponse>, ApiError> {
        let names = Deduplicated::of(request.topics.iter().map(|topic| topic.name.as_str()));
        let creatable: Vec<&CreatableTopic> = request
            .topics
            .iter()
            .filter(|topic| names.once.contains(topic.name.as_str()))
            .filter(|topic| topic.name.as_str() != CLUSTER_METADATA_TOPIC_NAME)
            .collect();
        self.check_total_partitions(&creatable)?;

        let (mut records, mut minimums) = (Vec::new(), Vec::new());
        let mut response = CreateTopicsResponse::default();
        let rules = RuleCheck::new(self.static_config(), self.image());
        for topic in creatable {
            let result = match self.create_topic(inputs, context, &rules, topic, &mut records, &mut minimums)
            {
                Ok(result) => result,
                Err(error) => topic_error(topic.name.clone(), &error),
            };
            response.topics.push(result);
        }
        for name in names.more_than_once {
            let error = invalid_request("Duplicate topic name.");
            response.topics.push(topic_error(TopicName(text(name)), &error));
        }
        if names.once.contains(CLUSTER_METADATA_TOPIC_NAME) {
            let error = ApiError::new(
                ErrorCode::InvalidRequest,
                format!("Creation of internal topic {CLUSTER_METADATA_TOPIC_NAME} is prohibited."),
            );
            let name = TopicName(text(CLUSTER_METADATA_TOPIC_NAME));
            response.topics.push(topic_error(name, &error));
        }
        // Kafka does not write the default minimums, so they must not make a request too large.
        check_batch_size(&records)?;
        records.append(&mut minimums);
        let outcome = ControllerResult::atomic(records, response);
        Ok(if request.validate_only {
            outcome.without_records()
        } else {
            outcome
        })
    }

    fn check_total_partitions(&self, topics: &[&CreatableTopic]) -> Result<(), ApiError> {
        let mut total: i64 = 0;
        for topic in topics {
            total += if !topic.assignments.is_empty() {
                topic.assignments.len() as i64
            } else if topic.num_partitions == USE_DEFAULT {
                i64::from(self.static_config().num_partitions)
            } else {
                i64::from(topic.num_partitions.max(0))
            };
            if total > MAX_PARTITIONS_PER_REQUEST {
                return Err(excessive("partitions"));
            }
        }
        Ok(())
    }

    /// Adds the topic's records to `records`, and its default minimum and note to `minimums`. After an error,
    /// it has added none.
    fn create_topic(
        &self,
        inputs: &mut Inputs<'_>,
        context: &ControllerContext,
        rules: &RuleCheck<'_>,
        topic: &CreatableTopic,
        records: &mut Vec<VersionedRecord>,
        minimums: &mut Vec<VersionedRecord>,
    ) -> Result<CreatableTopicResult, ApiError> {
        self.check_new_topic_name(topic.name.as_str())?;
        let configs = creation_configs(self.effective_config(), topic)?;
        let own_minimum = configs
            .get(MIN_INSYNC_REPLICAS)
            .and_then(|it| it.trim().parse().ok());
        let of_cluster = chosen_minimum(self.image(), self.static_config());
        let partitions = if topic.assignments.is_empty() {
            self.place_partitions(inputs, topic, own_minimum.or(of_cluster))?
        } else {
            self.assigned_partitions(topic)?
        };
        rules.check_creation(topic.name.as_str(), &partitions, &configs)?;
        let topic_id = new_topic_id(inputs.random);
        let note = match of_cluster {
            _ if self.is_left_with_two_replicas(topic, &partitions) => Some(TopicNote::TwoReplicas),
            None => default_minimum::note_of_new_topic(&partitions, own_minimum.is_some()),
            Some(_) => None,
        };
        let is_automatic = note == Some(TopicNote::MinimumIsAutomatic);
        let described = self.effective_topic_configs(topic.name.as_str(), configs.clone(), is_automatic)?;
        context.charge_partitions(partitions.len())?;
        if is_automatic {
            let (resource, value) = (
                ConfigResource::topic(topic.name.as_str()),
                default_minimum::DEFAULT,
            );
            minimums.push(notes::config_record(&resource, MIN_INSYNC_REPLICAS, Some(value)));
        }
        minimums.extend(topic_notes::change(self.image(), topic_id, note));
        let record = TopicRecord {
            name: topic.name.0.clone(),
            topic_id,
            ..TopicRecord::default()
        };
        records.push((record.into(), 0));
        self.push_config_records(topic, &configs, records);
        self.push_new_partition_records(topic_id, 0, &partitions, records);
        let replication_factor = partitions.first().map_or(0, |partition| partition.replicas.len());
        let mut result = CreatableTopicResult::default();
        result.name = topic.name.clone();
        result.topic_id = topic_id;
        result.error_message = None;
        result.num_partitions = partitions.len() as i32;
        result.replication_factor = replication_factor as i16;
        result.configs = Some(described);
        Ok(result)
    }

    fn is_left_with_two_replicas(
        &self,
        topic: &CreatableTopic,
        partitions: &[PartitionRegistration],
    ) -> bool {
        topic.assignments.is_empty()
            && i32::from(topic.replication_factor) == USE_DEFAULT
            && self.static_config().original(REPLICATION_FACTOR).is_none()
            && partitions.iter().all(|it| it.replicas.len() == 2)
            && self.wanted_factor() > 2
    }

    fn check_new_topic_name(&self, name: &str) -> Result<(), ApiError> {
        // Kafka runs all three checks and reports the last that fails, so they are in reverse order here.
        if self.image().topics.id_of(name).is_some() {
            return Err(ApiError::new(
                ErrorCode::TopicAlreadyExists,
                format!("Topic '{name}' already exists."),
            ));
        }
        if let Some(existing) = self.colliding_names().find(name) {
            return Err(ApiError::new(
                ErrorCode::InvalidTopicException,
                format!("Topic '{name}' collides with existing topic: {existing}"),
            ));
        }
        topic_name::validate(name).map_err(|message| ApiError::new(ErrorCode::InvalidTopicException, message))
    }

    fn push_config_records(
        &self,
        topic: &CreatableTopic,
        configs: &BTreeMap<String, String>,
        records: &mut Vec<VersionedRecord>,
    ) {
        for (name, value) in configs {
            let record = ConfigRecord {
                resource_type: ConfigResourceType::Topic.id(),
                resource_name: topic.name.0.clone(),
                name: text(name.as_str()),
                value: Some(text(value.as_str())),
                ..ConfigRecord::default()
            };
            records.push((record.into(), 0));
        }
        // Kafka clears the eligible leader replicas whenever `min.insync.replicas` is set, even for a new
        // topic, which has none.
        if self.image().features.is_elr_enabled() && configs.contains_key(MIN_INSYNC_REPLICAS) {
            let record = ClearElrRecord {
                topic_name: topic.name.0.clone(),
                ..ClearElrRecord::default()
            };
            records.push((record.into(), 0));
        }
    }

    fn push_new_partition_records(
        &self,
        topic_id: Uuid,
        first_index: i32,
        partitions: &[PartitionRegistration],
        records: &mut Vec<VersionedRecord>,
    ) {
        let metadata_version = self.metadata_version();
        let elr_enabled = self.image().features.is_elr_enabled();
        for (index, partition) in (first_index..).zip(partitions) {
            let (record, version) = partition.to_record(topic_id, index, metadata_version, elr_enabled);
            records.push((record.into(), version));
        }
    }

    fn effective_topic_configs(
        &self,
        topic: &str,
        mut overrides: BTreeMap<String, String>,
        has_default_minimum: bool,
    ) -> Result<Vec<CreatableTopicConfigs>, ApiError> {
        if has_default_minimum {
            overrides.insert(
                MIN_INSYNC_REPLICAS.to_owned(),
                default_minimum::DEFAULT.to_owned(),
            );
        }
        let mut described = describe::topic_configs(self.effective_config(), &overrides)
            .map_err(|error| ApiError::new(ErrorCode::InvalidConfig, error.to_string()))?;
        if has_default_minimum {
            default_minimum::show_default(&mut described, &[]);
        }
        tier_metadata::hide_ignored_default(topic, &mut described);
        described.sort_by(|left, right| left.name.cmp(&right.name));
        let shape = |entry: DescribedConfig| {
            let mut out = CreatableTopicConfigs::default();
            out.name = text(entry.name);
            out.value = if entry.is_sensitive {
                None
            } else {
                entry.value.map(text)
            };
            out.read_only = entry.read_only;
            out.config_source = entry.source as i8;
            out.is_sensitive = entry.is_sensitive;
            out
        };
        Ok(described.into_iter().map(shape).collect())
    }

    fn assigned_partitions(&self, topic: &CreatableTopic) -> Result<Vec<PartitionRegistration>, ApiError> {
        for (value, name) in [
            (i32::from(topic.replication_factor), "replication factor"),
            (topic.num_partitions, "numPartitions"),
        ] {
            if value != USE_DEFAULT {
                return Err(ApiError::new(
                    ErrorCode::InvalidRequest,
                    format!("A manual partition assignment was specified, but {name} was not set to -1."),
                ));
            }
        }
        let invalid = |message: String| ApiError::new(ErrorCode::InvalidReplicaAssignment, message);
        let mut partitions: BTreeMap<i32, PartitionRegistration> = BTreeMap::new();
        let mut replication_factor = None;
        for assignment in &topic.assignments {
            let partition_index = assignment.partition_index;
            if partitions.contains_key(&partition_index) {
                return Err(invalid(format!(
                    "Found multiple manual partition assignments for partition {partition_index}"
                )));
            }
            let replicas: Vec<i32> = assignment.broker_ids.iter().map(|id| id.0).collect();
            self.check_manual_assignment(&replicas, replication_factor)?;
            replication_factor = Some(replicas.len());
            let registration = self.new_partition(replicas);
            let registration = registration.ok_or_else(|| all_fenced_in_assignment(partition_index))?;
            partitions.insert(partition_index, registration);
        }
        let is_numbered_from_zero = partitions.keys().copied().eq(0..partitions.len() as i32);
        if !is_numbered_from_zero {
            return Err(invalid(
                "partitions should be a consecutive 0-based integer sequence".to_owned(),
            ));
        }
        Ok(partitions.into_values().collect())
    }

    /// `minimum` is the topic's `min.insync.replicas`, if somebody has chosen it.
    fn place_partitions(
        &self,
        inputs: &mut Inputs<'_>,
        topic: &CreatableTopic,
        minimum: Option<usize>,
    ) -> Result<Vec<PartitionRegistration>, ApiError> {
        let is_valid = |asked: i32| asked > 0 || asked == USE_DEFAULT;
        if !is_valid(i32::from(topic.replication_factor)) {
            return Err(ApiError::new(
                ErrorCode::InvalidReplicationFactor,
                "Replication factor must be larger than 0, or -1 to use the default value.",
            ));
        }
        if !is_valid(topic.num_partitions) {
            return Err(ApiError::new(
                ErrorCode::InvalidPartitions,
                "Number of partitions was set to an invalid non-positive value.",
            ));
        }
        let or_default = |asked: i32, default: i32| if asked == USE_DEFAULT { default } else { asked };
        let config = self.static_config();
        let count = or_default(topic.num_partitions, config.num_partitions);
        let (brokers, replication_factor) = match i32::from(topic.replication_factor) {
            USE_DEFAULT if config.original(REPLICATION_FACTOR).is_none() => {
                self.default_placement(inputs.now_ms, minimum)
            }
            asked => (
                self.usable_brokers(),
                or_default(asked, config.default_replication_factor) as i16,
            ),
        };
        let cannot = |message: String| {
            ApiError::new(
                ErrorCode::InvalidReplicationFactor,
                format!("Unable to replicate the partition {replication_factor} time(s): {message}"),
            )
        };
        let placed = self
            .place(
                brokers,
                usize::try_from(count).unwrap_or(0),
                replication_factor,
                inputs.random,
            )
            .map_err(cannot)?;
        placed
            .into_iter()
            .map(|replicas| {
                let all_fenced =
                    || cannot("All brokers are currently fenced or in controlled shutdown.".into());
                self.new_partition(replicas).ok_or_else(all_fenced)
            })
            .collect()
    }

    /// A broker in maintenance gets its share of the replicas, so that the load is even afterwards. But it
    /// gets no sole replica if another can take that, because it would have to lead.
    fn place(
        &self,
        mut brokers: Vec<UsableBroker>,
        partitions: usize,
        replication_factor: i16,
        random: &mut dyn ControllerRandom,
    ) -> Result<Vec<Vec<i32>>, String> {
        let avoided = self.image().configs.avoided_leaders();
        let is_in_service = |broker: &UsableBroker| !avoided.contains_key(&broker.id);
        if replication_factor == 1 && brokers.iter().any(|it| !it.fenced && is_in_service(it)) {
            brokers.retain(is_in_service);
        }
        placement::place(&brokers, partitions, replication_factor, random)
    }

    /// Every active replica starts in sync, and the first one leads, if possible one that is not in
    /// maintenance. Returns `None` if none is active.
    fn new_partition(&self, replicas: Vec<i32>) -> Option<PartitionRegistration> {
        let cluster = &self.image().cluster;
        let isr: Vec<i32> = replicas
            .iter()
            .copied()
            .filter(|id| cluster.is_active(*id))
            .collect();
        let avoided = self.image().configs.avoided_leaders();
        let leader = *isr.iter().min_by_key(|id| avoided.get(*id))?;
        Some(PartitionRegistration {
            directories: replicas.iter().map(|id| self.default_directory(*id)).collect(),
            replicas,
            isr,
            leader,
            leader_recovery_state: LeaderRecoveryState::Recovered,
            leader_epoch: 0,
            partition_epoch: 0,
            ..PartitionRegistration::default()
        })
    }

    /// The directory of a new replica. It is known in advance only if the broker has just one.
    pub(crate) fn default_directory(&self, broker_id: i32) -> Uuid {
        let Some(broker) = self.image().cluster.broker(broker_id) else {
            return directory_id::UNASSIGNED;
        };
        match broker.directories.as_slice() {
            // The broker's registration names no directories.
            [] => directory_id::MIGRATING,
            [only] => *only,
            _ => directory_id::UNASSIGNED,
        }
    }

    fn usable_brokers(&self) -> Vec<UsableBroker> {
        let is_leaving = |id: i32| {
            self.heartbeats
                .as_ref()
                .is_some_and(|heartbeats| heartbeats.is_shutting_down(id))
        };
        let brokers = self.image().cluster.brokers.values();
        brokers
            .filter(|broker| !is_leaving(broker.id) && broker.has_uncordoned_directories())
            .map(|broker| UsableBroker {
                id: broker.id,
                rack: broker.rack.clone(),
                fenced: broker.fenced,
            })
            .collect()
    }

    /// Checks the replicas of one partition. If `replication_factor` is given, they must be that many.
    pub(crate) fn check_manual_assignment(
        &self,
        replicas: &[i32],
        replication_factor: Option<usize>,
    ) -> Result<(), ApiError> {
        let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
        if replicas.is_empty() {
            return invalid("The manual partition assignment includes an empty replica list.".to_owned());
        }
        let mut sorted = replicas.to_vec();
        sorted.sort_unstable();
        let mut previous = None;
        for id in sorted {
            match self.image().cluster.broker(id) {
                None => {
                    return invalid(format!(
                        "The manual partition assignment includes broker {id}, but no such broker is registered."
                    ));
                }
                Some(broker) if !broker.has_uncordoned_directories() => {
                    return invalid(format!(
                        "The manual partition assignment includes broker {id}, but all its log directories \
                         are cordoned."
                    ));
                }
                Some(_) if previous == Some(id) => {
                    return invalid(format!(
                        "The manual partition assignment includes the broker {id} more than once."
                    ));
                }
                Some(_) => previous = Some(id),
            }
        }
        match replication_factor {
            Some(factor) if factor != replicas.len() => invalid(format!(
                "The manual partition assignment includes a partition with {} replica(s), but this is not \
                 consistent with previous partitions, which have {factor} replica(s).",
                replicas.len()
            )),
            Some(_) | None => Ok(()),
        }
    }

    pub fn delete_topics(
        &self,
        context: &ControllerContext,
        request: &DeleteTopicsRequest,
    ) -> Result<ControllerResult<DeleteTopicsResponse>, ApiError> {
        if !self.static_config().delete_topic_enable {
            return Err(if context.api_version < FIRST_VERSION_WITH_DELETION_DISABLED {
                ApiError::new(ErrorCode::InvalidRequest, "Topic deletion is disabled.")
            } else {
                ErrorCode::TopicDeletionDisabled.into()
            });
        }
        if let Some(broker_id) = notes::broker_that_bans_deletions(self.image()) {
            return Err(deletion_ban(context.api_version, broker_id));
        }
        let mut responses = Vec::new();
        let to_remove = self.topics_to_delete(request, &mut responses);
        let mut records = Vec::new();
        for (topic_id, name) in to_remove {
            if let Err(error) = self.check_and_charge_deletion(context, topic_id) {
                responses.push(deletion_result(Some(name), topic_id, Some(&error)));
                continue;
            }
            let record = RemoveTopicRecord {
                topic_id,
                ..RemoveTopicRecord::default()
            };
            records.push((record.into(), 0));
            responses.push(deletion_result(Some(name), topic_id, None));
        }
        check_batch_size(&records)?;
        let mut response = DeleteTopicsResponse::default();
        response.responses = responses;
        Ok(ControllerResult::atomic(records, response))
    }

    fn check_and_charge_deletion(&self, context: &ControllerContext, topic_id: Uuid) -> Result<(), ApiError> {
        let mut partition_count = 0;
        if let Some(topic) = self.image().topics.by_id(topic_id) {
            let protected = protected_topics(self.static_config(), self.image());
            if protected.contains(&topic.name) {
                let message = protected.refusal(&topic.name, "be deleted");
                return Err(ApiError::new(ErrorCode::PolicyViolation, message));
            }
            // The topic with the metadata of tiered storage must stay while another topic needs it.
            self.check_topic_may_be_deleted(&topic.name)?;
            partition_count = topic.partitions.len();
        }
        context.charge_partitions(partition_count)
    }

    /// Returns the id and name of each topic to delete. Each invalid entry gets an error in `responses`.
    fn topics_to_delete(
        &self,
        request: &DeleteTopicsRequest,
        responses: &mut Vec<DeletableTopicResult>,
    ) -> BTreeMap<Uuid, String> {
        let (names, ids) = requested_deletions(request, responses);
        let mut to_remove = BTreeMap::new();
        for id in ids.once {
            match self.image().topics.by_id(id) {
                Some(topic) => {
                    to_remove.insert(id, topic.name.to_string());
                }
                None => {
                    let error = with_default_message(ErrorCode::UnknownTopicId);
                    responses.push(deletion_result(None, id, Some(&error)));
                }
            }
        }
        // A topic that is named both by its id and by its name is not deleted.
        let mut repeated_ids: BTreeSet<Uuid> = ids.more_than_once;
        for name in names.once {
            let Some(id) = self.image().topics.id_of(name) else {
                let error = with_default_message(ErrorCode::UnknownTopicOrPartition);
                responses.push(deletion_result(Some(name.to_owned()), Uuid::nil(), Some(&error)));
                continue;
            };
            if repeated_ids.contains(&id) || to_remove.contains_key(&id) {
                repeated_ids.insert(id);
                to_remove.remove(&id);
                let error =
                    invalid_request("The provided topic name maps to an ID that was already supplied.");
                responses.push(deletion_result(Some(name.to_owned()), id, Some(&error)));
            } else {
                to_remove.insert(id, name.to_owned());
            }
        }
        to_remove
    }

    pub fn create_partitions(
        &self,
        inputs: &mut Inputs<'_>,
        context: &ControllerContext,
        request: &CreatePartitionsRequest,
    ) -> Result<ControllerResult<CreatePartitionsResponse>, ApiError> {
        let names = Deduplicated::of(request.topics.iter().map(|topic| topic.name.as_str()));
        let topics: Vec<&CreatePartitionsTopic> = request
            .topics
            .iter()
            .filter(|topic| names.once.contains(topic.name.as_str()))
            .collect();
        self.check_total_additional_partitions(&topics)?;
        let mut records = Vec::new();
        let mut results = Vec::new();
        for name in names.more_than_once {
            let error = invalid_request("Duplicate topic name.");
            results.push(growth_result(TopicName(text(name)), Some(&error)));
        }
        let rules = RuleCheck::new(self.static_config(), self.image());
        for topic in topics {
            let error = self
                .add_partitions(inputs.random, context, &rules, topic, &mut records)
                .err();
            results.push(growth_result(topic.name.clone(), error.as_ref()));
        }
        check_batch_size(&records)?;
        let mut response = CreatePartitionsResponse::default();
        response.results = results;
        let outcome = ControllerResult::atomic(records, response);
        Ok(if request.validate_only {
            outcome.without_records()
        } else {
            outcome
        })
    }

    fn check_total_additional_partitions(&self, topics: &[&CreatePartitionsTopic]) -> Result<(), ApiError> {
        let mut total: i64 = 0;
        for topic in topics {
            if let Some(existing) = self.image().topics.by_name(topic.name.as_str())
                && topic.count >= 0
            {
                total += (i64::from(topic.count) - existing.partitions.len() as i64).max(0);
            }
            if total > MAX_PARTITIONS_PER_REQUEST {
                return Err(excessive("additional partitions"));
            }
        }
        Ok(())
    }

    /// Adds the records of the new partitions to `records`. After an error, it has added none.
    fn add_partitions(
        &self,
        random: &mut dyn ControllerRandom,
        context: &ControllerContext,
        rules: &RuleCheck<'_>,
        request: &CreatePartitionsTopic,
        records: &mut Vec<VersionedRecord>,
    ) -> Result<(), ApiError> {
        let Some(topic) = self.image().topics.by_name(request.name.as_str()) else {
            return Err(ErrorCode::UnknownTopicOrPartition.into());
        };
        self.check_topic_may_grow(&topic.name)?;
        let existing = topic.partitions.len();
        let additional = checked_additional_count(topic, request)?;
        let [before, after] = [existing, existing + additional].map(Measure::Partitions);
        rules.check_change(&topic.name, before, after)?;
        context.charge_partitions(additional)?;
        let Some(first) = topic.partitions.values().next() else {
            return Err(ErrorCode::UnknownServerError.into());
        };
        // The new partitions get as many replicas as the first one. If that one is being reassigned, its list
        // also has the replicas that are being removed, and those do not count.
        let staying = first
            .replicas
            .iter()
            .filter(|id| !first.removing_replicas.contains(id));
        let replication_factor = staying.count();
        let new = match &request.assignments {
            Some(assignments) => {
                let replicas = assignments
                    .iter()
                    .map(|assignment| assignment.broker_ids.iter().map(|id| id.0).collect());
                self.added_by_assignment(existing, replicas, replication_factor)?
            }
            None => self.added_by_placement(random, additional, replication_factor as i16)?,
        };
        self.push_new_partition_records(topic.id, existing as i32, &new, records);
        Ok(())
    }

    fn added_by_assignment(
        &self,
        first_partition: usize,
        assignments: impl Iterator<Item = Vec<i32>>,
        replication_factor: usize,
    ) -> Result<Vec<PartitionRegistration>, ApiError> {
        let mut partitions = Vec::new();
        for (index, replicas) in (first_partition as i32..).zip(assignments) {
            self.check_manual_assignment(&replicas, Some(replication_factor))?;
            let registration = self.new_partition(replicas);
            partitions.push(registration.ok_or_else(|| all_fenced_in_assignment(index))?);
        }
        Ok(partitions)
    }

    fn added_by_placement(
        &self,
        random: &mut dyn ControllerRandom,
        additional: usize,
        replication_factor: i16,
    ) -> Result<Vec<PartitionRegistration>, ApiError> {
        let cannot = |message: String| ApiError::new(ErrorCode::InvalidReplicationFactor, message);
        let placed = self.place(self.usable_brokers(), additional, replication_factor, random);
        let all_fenced = || {
            cannot(format!(
                "Unable to replicate the partition {replication_factor} time(s): All brokers are currently \
                 fenced or in controlled shutdown."
            ))
        };
        placed
            .map_err(cannot)?
            .into_iter()
            .map(|replicas| self.new_partition(replicas).ok_or_else(all_fenced))
            .collect()
    }
}

/// Separates the unique items of a request from duplicates. Kafka refuses every mention of a duplicate.
struct Deduplicated<T> {
    once: BTreeSet<T>,
    more_than_once: BTreeSet<T>,
}

impl<T: Ord> Deduplicated<T> {
    fn of(items: impl Iterator<Item = T>) -> Self {
        let mut once = BTreeSet::new();
        let mut more_than_once = BTreeSet::new();
        for item in items {
            if more_than_once.contains(&item) {
                continue;
            }
            if once.remove(&item) {
                more_than_once.insert(item);
            } else {
                once.insert(item);
            }
        }
        Self { once, more_than_once }
    }
}

/// Returns the names and the ids in the request. Adds an error to `responses` for each malformed entry and
/// for each duplicate.
fn requested_deletions<'a>(
    request: &'a DeleteTopicsRequest,
    responses: &mut Vec<DeletableTopicResult>,
) -> (Deduplicated<&'a str>, Deduplicated<Uuid>) {
    // Older versions of the request fill `topic_names`, and newer ones `topics`.
    let mut names: Vec<&str> = request.topic_names.iter().map(|name| name.as_str()).collect();
    let mut ids = Vec::new();
    for topic in &request.topics {
        match &topic.name {
            None if topic.topic_id.is_nil() => {
                let error = invalid_request("Neither topic name nor id were specified.");
                responses.push(deletion_result(None, Uuid::nil(), Some(&error)));
            }
            None => ids.push(topic.topic_id),
            Some(name) if topic.topic_id.is_nil() => names.push(name.as_str()),
            Some(name) => {
                let error = invalid_request("You may not specify both topic name and topic id.");
                responses.push(deletion_result(
                    Some(name.to_string()),
                    topic.topic_id,
                    Some(&error),
                ));
            }
        }
    }
    let names = Deduplicated::of(names.into_iter());
    let ids = Deduplicated::of(ids.into_iter());
    for name in &names.more_than_once {
        let error = invalid_request("Duplicate topic name.");
        responses.push(deletion_result(
            Some((*name).to_owned()),
            Uuid::nil(),
            Some(&error),
        ));
    }
    for id in &ids.more_than_once {
        responses.push(deletion_result(
            None,
            *id,
            Some(&invalid_request("Duplicate topic id.")),
        ));
    }
    (names, ids)
}

/// Returns how many partitions the request adds to the topic, or why it must not add them.
fn checked_additional_count(topic: &TopicImage, request: &CreatePartitionsTopic) -> Result<usize, ApiError> {
    let invalid = |message: String| ApiError::new(ErrorCode::InvalidPartitions, message);
    let existing = topic.partitions.len();
    let wanted = usize::try_from(request.count).unwrap_or(0);
    // A negative count is not the same as 0, although `wanted` is 0 for both.
    if request.count >= 0 && wanted == existing {
        return Err(invalid(format!("Topic already has {existing} partition(s).")));
    }
    if wanted < existing {
        return Err(invalid(format!(
            "The topic {} currently has {existing} partition(s); {} would not be an increase.",
            topic.name, request.count
        )));
    }
    let additional = wanted - existing;
    if let Some(assignments) = &request.assignments
        && assignments.len() != additional
    {
        return Err(ApiError::new(
            ErrorCode::InvalidReplicaAssignment,
            format!(
                "Attempted to add {additional} additional partition(s), but only {} assignment(s) were \
                 specified.",
                assignments.len()
            ),
        ));
    }
    Ok(additional)
}

/// Returns the topic's validated settings. If a key is named twice, the last value wins.
fn creation_configs(
    config: &KafkaConfig,
    topic: &CreatableTopic,
) -> Result<BTreeMap<String, String>, ApiError> {
    let invalid = |message: String| ApiError::new(ErrorCode::InvalidConfig, message);
    let nulls: Vec<&str> = topic
        .configs
        .iter()
        .filter(|config| config.value.is_none())
        .map(|config| config.name.as_str())
        .collect();
    if !nulls.is_empty() {
        let message = format!("Null value not supported for topic configs: {}", nulls.join(","));
        return Err(invalid(message));
    }
    let configs: BTreeMap<String, String> = topic
        .configs
        .iter()
        .filter_map(|config| Some((config.name.to_string(), config.value.as_ref()?.to_string())))
        .collect();
    // Java counts the length in UTF-16 units.
    let is_too_long = |value: &String| value.encode_utf16().count() > i16::MAX as usize;
    if configs.values().any(is_too_long) {
        return Err(invalid(
            "The configuration value cannot be added because it exceeds the maximum value size of 32767 bytes."
                .to_owned(),
        ));
    }
    let no_previous_configs = BTreeMap::new();
    validate_topic_config(config, &no_previous_configs, &configs)
        .map_err(|error| invalid(error.to_string()))?;
    Ok(configs)
}

/// Returns a random id that is not reserved and does not start with `-`, which tools would take for an
/// option.
pub(crate) fn new_topic_id(random: &mut dyn ControllerRandom) -> Uuid {
    loop {
        let id = uuid::Builder::from_random_bytes(random.next_u128().to_be_bytes()).into_uuid();
        // An id is printed in URL-safe base64. Its top six bits give the first character, and 62 gives `-`.
        let starts_with_dash = id.as_bytes()[0] >> 2 == 62;
        if !directory_id::is_reserved(id) && !starts_with_dash {
            return id;
        }
    }
}

fn all_fenced_in_assignment(partition: i32) -> ApiError {
    ApiError::new(
        ErrorCode::InvalidReplicaAssignment,
        format!(
            "All brokers specified in the manual partition assignment for partition {partition} are fenced \
             or in controlled shutdown."
        ),
    )
}

fn topic_error(name: TopicName, error: &ApiError) -> CreatableTopicResult {
    let mut result = CreatableTopicResult::default();
    result.name = name;
    result.error_code = error.code.code();
    result.error_message = error.message.clone().map(text);
    result
}

/// The answer to DeleteTopics while the file of this broker forbids deletions.
pub fn deletion_ban(api_version: i16, broker_id: i32) -> ApiError {
    let code = match api_version < FIRST_VERSION_WITH_DELETION_DISABLED {
        true => ErrorCode::InvalidRequest,
        false => ErrorCode::TopicDeletionDisabled,
    };
    let message =
        format!("Topic deletion is disabled, because broker {broker_id} has delete.topic.enable=false.");
    ApiError::new(code, message)
}

fn deletion_result(name: Option<String>, topic_id: Uuid, error: Option<&ApiError>) -> DeletableTopicResult {
    let mut result = DeletableTopicResult::default();
    result.name = name.map(|name| TopicName(text(name)));
    result.topic_id = topic_id;
    result.error_code = error.map_or(0, |error| error.code.code());
    result.error_message = error.and_then(|error| error.message.clone()).map(text);
    result
}

fn growth_result(name: TopicName, error: Option<&ApiError>) -> CreatePartitionsTopicResult {
    let mut result = CreatePartitionsTopicResult::default();
    result.name = name;
    result.error_code = error.map_or(0, |error| error.code.code());
    result.error_message = error.and_then(|error| error.message.clone()).map(text);
    result
}

#[cfg(test)]
#[path = "topics_test.rs"]
mod topics_test;
