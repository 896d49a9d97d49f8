//! Creates, lists, describes, grows and deletes topics.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use uuid::Uuid;

use crate::{
    Cluster, ClusterError, ClusterResult, Partition, Route, Topic, broker_ids, check, completed, text,
    topic_name,
};
use kavka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kavka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kavka_protocol::messages::delete_topics_request::DeleteTopicState;
use kavka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kavka_protocol::messages::describe_topic_partitions_response::{
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kavka_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteTopicsRequest, DeleteTopicsResponse, DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse, MetadataRequest, MetadataResponse,
};
use kavka_protocol::{ErrorCode, StrBytes};

/// By default a broker describes no more partitions in one response.
pub const PARTITIONS_PER_RESPONSE: i32 = 2000;
/// From this version on, DeleteTopics lists entries that hold a name or an id.
const FIRST_DELETE_VERSION_WITH_IDS: i16 = 6;
/// In CreateTopics, these leave the choice to the cluster.
const DEFAULT_PARTITION_COUNT: i32 = -1;
const DEFAULT_REPLICATION_FACTOR: i16 = -1;

pub type ByTopic<T> = BTreeMap<String, ClusterResult<T>>;

/// The cluster's defaults apply to what is left out.
#[derive(Debug, Clone, Default)]
pub struct NewTopic {
    pub name: String,
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
    /// The replicas of each partition, in place of the two numbers.
    pub assignment: Vec<Vec<i32>>,
    pub configs: BTreeMap<String, String>,
}

#[derive(Debug, Clone)]
pub struct NewPartitions {
    /// The number of partitions afterwards.
    pub count: i32,
    /// The replicas of the added partitions.
    pub assignment: Option<Vec<Vec<i32>>>,
}

#[derive(Debug, Clone)]
pub struct TopicDescription {
    pub id: Uuid,
    pub is_internal: bool,
    /// In the order of their indexes.
    pub partitions: Vec<PartitionDescription>,
}

#[derive(Debug, Clone)]
pub struct PartitionDescription {
    pub state: Partition,
    /// The eligible leader replicas. They are `None` if the description comes from a Metadata response.
    pub elr: Option<Vec<i32>>,
    pub last_known_elr: Option<Vec<i32>>,
}

impl From<Topic> for TopicDescription {
    fn from(topic: Topic) -> Self {
        let describe = |state| PartitionDescription {
            state,
            elr: None,
            last_known_elr: None,
        };
        Self {
            id: topic.id,
            is_internal: topic.is_internal,
            partitions: topic.partitions.into_iter().map(describe).collect(),
        }
    }
}

impl Cluster {
    /// The names of all topics, in the order of the response.
    pub async fn list_topics(&self) -> ClusterResult<Vec<String>> {
        let request = |_| MetadataRequest::default().with_topics(None);
        let read = |response: MetadataResponse| {
            check(response.error_code, None)?;
            let names = response.topics.iter().filter_map(|topic| topic.name.as_ref());
            Ok(names.map(|name| name.to_string()).collect())
        };
        self.call(Route::Any, request, read).await
    }

    pub fn create_topic<'a>(&'a self, topic: &'a NewTopic) -> BoxFuture<'a, ClusterResult<()>> {
        Box::pin(async move {
            if topic.name.is_empty() {
                let message = "The given topic name '' cannot be represented in a request.";
                return Err(ClusterError::api(ErrorCode::InvalidTopicException, message));
            }
            let assignments = (0..).zip(&topic.assignment).map(|(index, replicas)| {
                CreatableReplicaAssignment::default()
                    .with_partition_index(index)
                    .with_broker_ids(brokers(replicas))
            });
            let configs = topic.configs.iter().map(|(name, value)| {
                CreatableTopicConfig::default()
                    .with_name(text(name))
                    .with_value(Some(text(value)))
            });
            let creatable = CreatableTopic::default()
                .with_name(topic_name(&topic.name))
                .with_num_partitions(topic.partitions.unwrap_or(DEFAULT_PARTITION_COUNT))
                .with_replication_factor(topic.replication_factor.unwrap_or(DEFAULT_REPLICATION_FACTOR))
                .with_assignments(assignments.collect())
                .with_configs(configs.collect());
            let request = |_| {
                CreateTopicsRequest::default()
                    .with_topics(vec![creatable.clone()])
                    .with_timeout_ms(self.timeout_ms())
            };
            let read = |response: CreateTopicsResponse| {
                let missing = || ClusterError::left_out(&topic.name);
                let result = response.topics.first().ok_or_else(missing)?;
                check(result.error_code, result.error_message.as_ref())
            };
            self.call(Route::Any, request, read).await
        })
    }

    pub fn create_partitions<'a>(
        &'a self,
        topics: &'a BTreeMap<&'a str, NewPartitions>,
    ) -> BoxFuture<'a, ClusterResult<ByTopic<()>>> {
        Box::pin(async move {
            let encode = |(name, new): (&&str, &NewPartitions)| {
                let assign =
                    |ids: &Vec<i32>| CreatePartitionsAssignment::default().with_broker_ids(brokers(ids));
                CreatePartitionsTopic::default()
                    .with_name(topic_name(name))
                    .with_count(new.count)
                    .with_assignments(
                        new.assignment
                            .as_ref()
                            .map(|added| added.iter().map(assign).collect()),
                    )
            };
            let request = |_| {
                CreatePartitionsRequest::default()
                    .with_topics(topics.iter().map(encode).collect())
                    .with_timeout_ms(self.timeout_ms())
            };
            let read = |response: CreatePartitionsResponse| {
                let results = response.results.iter();
                by_name(
                    topics.keys(),
                    results.map(|result| {
                        (
                            result.name.as_str(),
                            result.error_code,
                            result.error_message.as_ref(),
                        )
                    }),
                )
            };
            self.call(Route::Any, request, read).await
        })
    }

    pub async fn delete_topics(&self, names: &[&str]) -> ClusterResult<ByTopic<()>> {
        let request = |version| {
            let names = names.iter().map(|name| topic_name(name));
            let request = DeleteTopicsRequest::default().with_timeout_ms(self.timeout_ms());
            if version < FIRST_DELETE_VERSION_WITH_IDS {
                return request.with_topic_names(names.collect());
            }
            let topics = names.map(|name| DeleteTopicState::default().with_name(Some(name)));
            request.with_topics(topics.collect())
        };
        let read = |response: DeleteTopicsResponse| {
            let results = response.responses.iter();
            by_name(
                names.iter(),
                results.filter_map(|result| {
                    Some((
                        result.name.as_ref()?.as_str(),
                        result.error_code,
                        result.error_message.as_ref(),
                    ))
                }),
            )
        };
        self.call(Route::Any, request, read).await
    }

    /// Unlike a name, an id cannot come to mean a newer topic.
    pub async fn delete_topic_by_id(&self, id: Uuid) -> ClusterResult<()> {
        let request = |_| {
            DeleteTopicsRequest::default()
                .with_topics(vec![
                    DeleteTopicState::default().with_name(None).with_topic_id(id),
                ])
                .with_timeout_ms(self.timeout_ms())
        };
        let read = |response: DeleteTopicsResponse| {
            let result = response
                .responses
                .first()
                .ok_or_else(|| ClusterError::left_out(id))?;
            check(result.error_code, result.error_message.as_ref())
        };
        self.call(Route::Any, request, read).await
    }

    pub async fn describe_topics(
        &self,
        names: &[&str],
        partitions_per_response: i32,
    ) -> ClusterResult<ByTopic<TopicDescription>> {
        // A cluster without DescribeTopicPartitions is asked by Metadata.
        match self.describe_in_pages(names, partitions_per_response).await {
            Err(error) if error.code() == ErrorCode::UnsupportedVersion => {
                let topics = self.metadata(Some(names)).await?.topics.into_iter();
                Ok(topics
                    .map(|(name, topic)| (name, topic.map(TopicDescription::from)))
                    .collect())
            }
            described => described,
        }
    }

    /// A response holds at most `limit` partitions. If there are more, its cursor names the topic and the
    /// partition at which the next request must begin.
    async fn describe_in_pages(
        &self,
        names: &[&str],
        limit: i32,
    ) -> ClusterResult<ByTopic<TopicDescription>> {
        let mut names = names.to_vec();
        names.sort_unstable();
        names.dedup();
        // Each topic has at least one partition, so a response cannot hold more than `limit` topics.
        let names_per_request = limit.clamp(1, PARTITIONS_PER_RESPONSE).unsigned_abs() as usize;
        let mut described = ByTopic::new();
        let mut unfinished = names.as_slice();
        let mut cursor: Option<Cursor> = None;
        while !unfinished.is_empty() {
            let (asked, later) = unfinished.split_at(unfinished.len().min(names_per_request));
            let response = self.describe_page(asked, limit, cursor.as_ref()).await?;
            for topic in &response.topics {
                add_page(&mut described, topic);
            }
            let Some(next) = response.next_cursor else {
                (unfinished, cursor) = (later, None);
                continue;
            };
            // The names are sorted, so the topics before the cursor's are complete.
            let finished_count = asked.partition_point(|name| *name < next.topic_name.as_str());
            let first_asked_index = cursor.map_or(0, |cursor| cursor.partition_index);
            let has_advanced = finished_count > 0 || next.partition_index > first_asked_index;
            if !has_advanced {
                let message = "The cursor of DescribeTopicPartitions does not advance.";
                return Err(ClusterError::Invalid(message.to_owned()));
            }
            unfinished = &unfinished[finished_count..];
            let at_topic = Cursor::default().with_topic_name(next.topic_name);
            cursor = Some(at_topic.with_partition_index(next.partition_index));
        }
        for topic in described.values_mut().flatten() {
            topic.partitions.sort_by_key(|partition| partition.state.index);
        }
        Ok(described)
    }

    async fn describe_page(
        &self,
        names: &[&str],
        limit: i32,
        cursor: Option<&Cursor>,
    ) -> ClusterResult<DescribeTopicPartitionsResponse> {
        let topic = |name: &&str| TopicRequest::default().with_name(topic_name(name));
        let request = |_| {
            DescribeTopicPartitionsRequest::default()
                .with_topics(names.iter().map(topic).collect())
                .with_response_partition_limit(limit)
                .with_cursor(cursor.cloned())
        };
        self.call(Route::Any, request, Ok).await
    }
}

/// Adds the partitions of one topic in one response. A topic that has had an error keeps it.
fn add_page(described: &mut ByTopic<TopicDescription>, page: &DescribeTopicPartitionsResponseTopic) {
    let Some(name) = page.name.as_ref().map(|name| name.to_string()) else {
        return;
    };
    if let Err(error) = check(page.error_code, None) {
        described.insert(name, Err(error));
        return;
    }
    let empty = TopicDescription {
        id: page.topic_id,
        is_internal: page.is_internal,
        partitions: Vec::new(),
    };
    if let Ok(topic) = described.entry(name).or_insert(Ok(empty)) {
        topic.partitions.extend(page.partitions.iter().map(partition_of));
    }
}

fn partition_of(partition: &DescribeTopicPartitionsResponsePartition) -> PartitionDescription {
    PartitionDescription {
        state: Partition {
            index: partition.partition_index,
            leader: Some(partition.leader_id.0).filter(|id| *id >= 0),
            leader_epoch: partition.leader_epoch,
            replicas: broker_ids(&partition.replica_nodes),
            isr: broker_ids(&partition.isr_nodes),
            offline_replicas: broker_ids(&partition.offline_replicas),
        },
        elr: partition.eligible_leader_replicas.as_deref().map(broker_ids),
        last_known_elr: partition.last_known_elr.as_deref().map(broker_ids),
    }
}

fn brokers(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

/// Gives each of `asked` its result, or an error if it has none. `results` holds the name, the error code and
/// the message of each topic. A routing error of one topic fails the whole call, which is then repeated.
fn by_name<'a>(
    asked: impl Iterator<Item = impl ToString>,
    results: impl Iterator<Item = (&'a str, i16, Option<&'a StrBytes>)>,
) -> ClusterResult<ByTopic<()>> {
    let mut checked = ByTopic::new();
    for (name, error_code, message) in results {
        match check(error_code, message) {
            Err(error) if error.is_misrouted() => return Err(error),
            result => {
                checked.insert(name.to_owned(), result);
            }
        }
    }
    Ok(completed(checked, asked.map(|name| name.to_string())))
}
