//! The administrator, who creates and grows topics, changes configs, moves replicas and deletes old records.
//!
//! The number that `send_to` and `send` get before a request is the highest version to send.
//! `invariants.metadata` is the committed metadata, which the simulation knows without asking.

use super::super::invariants::registration;
use super::super::setup::{Setup, TIERED_RETENTION_BYTES, pick, shuffled};
use super::client::{Client, NO_RESPONSE, pause, text, topic_of};
use super::producers::PLAIN;
use crate::isolation::{note, now_ms};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_controller::test_support::{broker_ids, create_request, reassignment, topic, with_config};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kavka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kavka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kavka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kavka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kavka_protocol::messages::{
    AlterReplicaLogDirsRequest, CreatePartitionsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    IncrementalAlterConfigsRequest, TopicName,
};

/// As the value of a config, this removes it.
pub const UNSET: &str = "(unset)";
const DELETE_OPERATION: i8 = 1;
const NO_ERROR: i16 = 0;
const COMPACTED_SEGMENT_BYTES: i32 = 1000;

#[derive(Debug, Clone, Copy)]
pub struct Topic {
    pub name: &'static str,
    pub partitions: i32,
    pub is_compacted: bool,
}

impl Topic {
    pub fn partition(&self, index: i32) -> TopicPartition {
        TopicPartition::new(self.name, index)
    }

    fn creatable(&self, setup: &Setup, place: impl Fn() -> Vec<i32>) -> CreatableTopic {
        let assignment = |index| {
            CreatableReplicaAssignment::default()
                .with_partition_index(index)
                .with_broker_ids(broker_ids(&place()[..setup.replicas]))
        };
        let policy = if self.is_compacted { "compact" } else { "delete" };
        let segment_bytes = if self.is_compacted {
            COMPACTED_SEGMENT_BYTES
        } else {
            setup.segment_bytes
        };
        let mut configs = vec![
            ("cleanup.policy", policy.to_owned()),
            // This is short, so that a replica that is away for seconds misses tombstones and markers.
            ("delete.retention.ms", "500".to_owned()),
            ("index.interval.bytes", "300".to_owned()),
            ("internal.segment.bytes", segment_bytes.to_string()),
            ("min.insync.replicas", setup.min_isr.to_string()),
            (
                "unclean.leader.election.enable",
                setup.has_unclean_elections.to_string(),
            ),
        ];
        if let Some(tiers) = setup.tiers
            && !self.is_compacted
        {
            let has_retention = tiers.has_retention && self.name == PLAIN.name;
            let retention = if has_retention {
                TIERED_RETENTION_BYTES as i64
            } else {
                -1
            };
            configs.extend([
                ("remote.storage.enable", "true".to_owned()),
                ("local.retention.bytes", tiers.local_retention_bytes.to_string()),
                ("retention.bytes", retention.to_string()),
            ]);
        } else if !self.is_compacted {
            // The cluster's defaults may get a retention.
            configs.extend(["retention.ms", "retention.bytes"].map(|key| (key, "-1".to_owned())));
        }
        // With explicit assignments, the number of partitions and the replication factor must be -1.
        let topic = topic(self.name, -1, -1).with_assignments((0..self.partitions).map(assignment).collect());
        let add = |topic, (key, value): (&str, String)| with_config(topic, key, Some(&value));
        configs.into_iter().fold(topic, add)
    }
}

impl Client {
    fn topic_exists(&self, topic: Topic) -> bool {
        self.invariants
            .borrow()
            .metadata
            .topics
            .by_name(topic.name)
            .is_some()
    }

    /// Retries until the topic exists. For each partition, `place` returns all brokers in some order, and the
    /// first ones get its replicas.
    pub async fn create_topic(&mut self, topic: Topic, place: impl Fn() -> Vec<i32>) {
        while !self.topic_exists(topic) {
            let request = create_request(vec![topic.creatable(&self.setup, &place)]).with_timeout_ms(500);
            match self.send_to(pick(&self.setup.brokers), 7, request).await {
                Ok(response) if response.topics[0].error_code == 0 => {}
                response => {
                    note(format_args!("{} is not created: {response:?}", topic.name));
                    pause(100..200).await;
                }
            }
        }
    }

    pub fn partition_count(&self, topic: Topic) -> i32 {
        let invariants = self.invariants.borrow();
        invariants
            .metadata
            .topics
            .by_name(topic.name)
            .unwrap()
            .partitions
            .len() as i32
    }

    /// Makes one attempt.
    pub async fn add_partition(&mut self, topic: Topic) {
        let (brokers, index) = (shuffled(&self.setup.brokers), self.partition_count(topic));
        note(format_args!("{} is added", topic.partition(index)));
        let replicas = CreatePartitionsAssignment::default()
            .with_broker_ids(broker_ids(&brokers[..self.setup.replicas]));
        let grown = CreatePartitionsTopic::default()
            .with_name(TopicName(text(topic.name)))
            .with_count(index + 1)
            .with_assignments(Some(vec![replicas]));
        let request = CreatePartitionsRequest::default().with_topics(vec![grown]);
        let _ = self
            .send_to(pick(&brokers), 3, request.with_timeout_ms(500))
            .await;
    }

    pub async fn delete_topics(&mut self, topics: Vec<Topic>) {
        for topic in topics {
            while self.topic_exists(topic) {
                let request =
                    DeleteTopicsRequest::default().with_topic_names(vec![topic_of(&topic.partition(0))]);
                let _ = self
                    .send_to(pick(&self.setup.brokers), 5, request.with_timeout_ms(500))
                    .await;
                pause(20..100).await;
            }
        }
    }

    /// Sets these configs in one request. An attempt without a response may take effect much later.
    pub async fn alter_configs(
        &mut self,
        resource: &ConfigResource,
        configs: &[(impl AsRef<str>, &str)],
    ) -> Result<(), ErrorCode> {
        let configs = Vec::from_iter(configs.iter().map(|(key, value)| (key.as_ref(), *value)));
        note(format_args!("the configs of {:?} get {configs:?}", resource.name));
        if let Some(healer) = &mut self.invariants.borrow_mut().healer {
            healer.expect_configs(resource, &configs);
        }
        let config = |(key, value): &(&str, &str)| {
            let config = AlterableConfig::default().with_name(text(key));
            match *value {
                UNSET => config.with_config_operation(DELETE_OPERATION).with_value(None),
                value => config.with_value(Some(text(value))),
            }
        };
        // A broker checks its own configs before it forwards them.
        let broker = resource
            .name
            .parse()
            .unwrap_or_else(|_| pick(&self.setup.brokers));
        let resource = AlterConfigsResource::default()
            .with_resource_type(resource.resource_type.id())
            .with_resource_name(text(&resource.name))
            .with_configs(configs.iter().map(config).collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let response = self.send_to(broker, 1, request).await?;
        match ErrorCode::from_code(response.responses[0].error_code) {
            ErrorCode::None => Ok(()),
            error => {
                note(format_args!(
                    "the configs are refused: {:?}",
                    response.responses[0].error_message
                ));
                Err(error)
            }
        }
    }

    /// Retries until the committed metadata has these configs.
    pub async fn alter_configs_until_set(
        &mut self,
        resource: &ConfigResource,
        configs: &[(impl AsRef<str>, &str)],
    ) {
        let are_set = |client: &Self| {
            let found = client.invariants.borrow().metadata.configs.get(resource).cloned();
            let found = found.unwrap_or_default();
            let mut configs = configs.iter();
            configs.all(|(key, value)| found.get(key.as_ref()).map_or(UNSET, String::as_str) == *value)
        };
        while !are_set(self) {
            let result = self.alter_configs(resource, configs).await;
            assert_ne!(result, Err(ErrorCode::InvalidConfig));
            pause(20..100).await;
        }
    }

    /// Starts or cancels a move. It makes one attempt, and returns true if it has started one.
    pub async fn reassign(&mut self, partition: TopicPartition) -> bool {
        let brokers = shuffled(&self.setup.brokers);
        // One call in four has no target, which cancels a move.
        let target = (fastrand::u8(..4) > 0).then_some(&brokers[..self.setup.replicas]);
        self.reassign_to(&partition, target).await && target.is_some()
    }

    /// Makes one attempt, and returns true if it was accepted. `None` cancels a move.
    pub async fn reassign_to(&mut self, partition: &TopicPartition, target: Option<&[i32]>) -> bool {
        note(format_args!("{partition} is reassigned to {target:?}"));
        if let Some(healer) = &mut self.invariants.borrow_mut().healer {
            healer.expect_move(partition, target);
        }
        let request = reassignment(&partition.topic, partition.partition, target);
        let response = self.send_to(pick(&self.setup.brokers), 0, request).await;
        response
            .is_ok_and(|it| it.error_code == NO_ERROR && it.responses[0].partitions[0].error_code == NO_ERROR)
    }

    /// Starts a move that only removes the leader. Before that, the partition gets a replica to spare.
    /// Returns true if the move was accepted.
    pub async fn remove_leader(&mut self, partition: TopicPartition) -> bool {
        let (invariants, brokers) = (self.invariants.clone(), self.setup.brokers.clone());
        let present = || registration(&invariants.borrow().metadata, &partition).cloned();
        let Some(mut target) = present().map(|it| it.replicas.to_vec()) else {
            return false;
        };
        if target.len() <= self.setup.replicas {
            target.extend(shuffled(&brokers).into_iter().find(|id| !target.contains(id)));
            self.reassign_to(&partition, Some(&target)).await;
            pause(50..400).await;
        }
        let leader = present().map(|it| it.leader);
        target.retain(|id| Some(*id) != leader);
        target.len() >= self.setup.replicas && self.reassign_to(&partition, Some(&target)).await
    }

    /// Makes one attempt, and returns true if a move was accepted. A broker that has no such replicas yet
    /// will create them in that directory.
    pub async fn move_to_dir(&mut self, id: i32, topic: &str, partitions: Vec<i32>, dir: &str) -> bool {
        note(format_args!(
            "node {id} is told to move {partitions:?} of {topic} to {dir}"
        ));
        if let Some(healer) = &mut self.invariants.borrow_mut().healer {
            healer.emptied.insert(id);
            healer.last_cause_ms = now_ms();
        }
        let topic = AlterReplicaLogDirTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partitions(partitions);
        let dir = AlterReplicaLogDir::default()
            .with_path(text(dir))
            .with_topics(vec![topic]);
        let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]);
        let results = self.send_to(id, 2, request).await.map(|it| it.results);
        let mut partitions = results.into_iter().flatten().flat_map(|it| it.partitions);
        partitions.any(|it| it.error_code == NO_ERROR)
    }

    /// Deletes all records but the last few, so that followers fall out of range. It makes one attempt.
    /// After `NO_RESPONSE`, the request may still be on its way.
    pub async fn delete_records(&mut self, partition: TopicPartition) -> ErrorCode {
        // The invariants are told first that records below this offset may vanish.
        let offset = {
            let mut invariants = self.invariants.borrow_mut();
            let seen = invariants.partition(&partition);
            let offset = (seen.committed.end_offset - pick(&[0, 3, 10])).max(0);
            seen.deleted_below = seen.deleted_below.max(offset);
            offset
        };
        note(format_args!("{partition} is deleted below {offset}"));
        let below = DeleteRecordsPartition::default()
            .with_partition_index(partition.partition)
            .with_offset(offset);
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_of(&partition))
            .with_partitions(vec![below]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
        // Any response will do, whatever error it has.
        let response = self
            .send(&partition, 2, request.with_timeout_ms(500), |_| NO_ERROR)
            .await;
        response.map_or(NO_RESPONSE, |it| {
            ErrorCode::from_code(it.topics[0].partitions[0].error_code)
        })
    }
}
