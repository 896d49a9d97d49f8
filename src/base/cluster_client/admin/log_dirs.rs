//! Describes the log directories of a broker, and moves replicas between them.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;

use crate::{ByPartition, Cluster, ClusterError, ClusterResult, Route, by_topic, check, completed, text};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kavka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kavka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use kavka_protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
};

#[derive(Debug, Clone)]
pub struct LogDir {
    pub path: String,
    /// Set if the directory is offline.
    pub error: Option<ClusterError>,
    /// The sizes of its file system, if the broker knows them.
    pub total_bytes: Option<u64>,
    pub usable_bytes: Option<u64>,
    pub is_cordoned: bool,
    pub replicas: Vec<StoredReplica>,
}

#[derive(Debug, Clone)]
pub struct StoredReplica {
    pub partition: TopicPartition,
    pub size_bytes: i64,
    pub offset_lag: i64,
    /// True while it is a copy that will replace the replica in another directory.
    pub is_future: bool,
}

/// The paths of the log directories that hold one replica.
#[derive(Debug, Clone, Default)]
pub struct ReplicaLocation {
    pub current: Option<String>,
    /// The directory to which it is being moved.
    pub future: Option<String>,
}

impl LogDir {
    /// How much of its file system is used, from 0 to 1.
    pub fn used_share(&self) -> Option<f64> {
        let total = self.total_bytes.filter(|total| *total > 0)?;
        let usable = self.usable_bytes?;
        Some(total.saturating_sub(usable) as f64 / total as f64)
    }

    fn of(result: &DescribeLogDirsResult) -> Self {
        let mut replicas = Vec::new();
        for topic in &result.topics {
            let name = std::sync::Arc::<str>::from(topic.name.as_str());
            replicas.extend(topic.partitions.iter().map(|stored| StoredReplica {
                partition: TopicPartition::new(name.clone(), stored.partition_index),
                size_bytes: stored.partition_size,
                offset_lag: stored.offset_lag,
                is_future: stored.is_future_key,
            }));
        }
        Self {
            path: result.log_dir.to_string(),
            error: check(result.error_code, None).err(),
            // A size that the broker does not know is negative.
            total_bytes: result.total_bytes.try_into().ok(),
            usable_bytes: result.usable_bytes.try_into().ok(),
            is_cordoned: result.is_cordoned,
            replicas,
        }
    }
}

impl Cluster {
    /// Directories and replicas are in the order of the response.
    pub async fn describe_log_dirs(&self, broker: i32) -> ClusterResult<Vec<LogDir>> {
        self.ask_for_log_dirs(broker, None).await
    }

    /// Like [`Self::describe_log_dirs`], but it lists only the replicas of these partitions.
    pub async fn describe_log_dirs_with(
        &self,
        broker: i32,
        partitions: &[&TopicPartition],
    ) -> ClusterResult<Vec<LogDir>> {
        let indexes = partitions
            .iter()
            .map(|&partition| (partition, partition.partition));
        let topics = by_topic(indexes).map(|(name, indexes)| {
            DescribableLogDirTopic::default()
                .with_topic(name)
                .with_partitions(indexes)
        });
        self.ask_for_log_dirs(broker, Some(topics.collect())).await
    }

    /// Says where a broker keeps these partitions. Only those in its online directories have an entry.
    pub async fn locate_replicas(
        &self,
        broker: i32,
        partitions: &[&TopicPartition],
    ) -> ClusterResult<BTreeMap<TopicPartition, ReplicaLocation>> {
        let mut locations = BTreeMap::<_, ReplicaLocation>::new();
        for log_dir in self.describe_log_dirs_with(broker, partitions).await? {
            for replica in log_dir.replicas {
                let location = locations.entry(replica.partition).or_default();
                match replica.is_future {
                    true => location.future = Some(log_dir.path.clone()),
                    false => location.current = Some(log_dir.path.clone()),
                }
            }
        }
        Ok(locations)
    }

    fn ask_for_log_dirs(
        &self,
        broker: i32,
        topics: Option<Vec<DescribableLogDirTopic>>,
    ) -> BoxFuture<'_, ClusterResult<Vec<LogDir>>> {
        Box::pin(async move {
            let request = |_| DescribeLogDirsRequest::default().with_topics(topics.clone());
            let read = |response: DescribeLogDirsResponse| {
                check(response.error_code, None)?;
                // Older versions have no error code, and refuse with an empty list.
                if response.results.is_empty() {
                    return Err(ErrorCode::ClusterAuthorizationFailed.into());
                }
                Ok(response.results.iter().map(LogDir::of).collect())
            };
            self.call(Route::Node(broker), request, read).await
        })
    }

    /// Tells a broker in which of its directories each of these partitions belongs.
    pub async fn move_to_log_dirs(
        &self,
        broker: i32,
        targets: &BTreeMap<TopicPartition, String>,
    ) -> ClusterResult<ByPartition<()>> {
        let mut by_path = BTreeMap::<&str, Vec<&TopicPartition>>::new();
        for (partition, path) in targets {
            by_path.entry(path).or_default().push(partition);
        }
        let request = |_| {
            let dirs = by_path
                .iter()
                .map(|(path, partitions)| target_dir(path, partitions));
            AlterReplicaLogDirsRequest::default().with_dirs(dirs.collect())
        };
        let read = |response: AlterReplicaLogDirsResponse| {
            let mut results = ByPartition::new();
            for topic in &response.results {
                for answer in &topic.partitions {
                    let partition = TopicPartition::new(topic.topic_name.as_str(), answer.partition_index);
                    results.insert(partition, check(answer.error_code, None));
                }
            }
            // A partition that the response does not mention gets an error.
            Ok(completed(results, targets.keys().cloned()))
        };
        self.call(Route::Node(broker), request, read).await
    }
}

fn target_dir(path: &str, partitions: &[&TopicPartition]) -> AlterReplicaLogDir {
    let indexes = partitions
        .iter()
        .map(|&partition| (partition, partition.partition));
    let topics = by_topic(indexes).map(|(name, indexes)| {
        AlterReplicaLogDirTopic::default()
            .with_name(name)
            .with_partitions(indexes)
    });
    AlterReplicaLogDir::default()
        .with_path(text(path))
        .with_topics(topics.collect())
}
