//! Asks once about the logs of all partitions that a command touches, however many groups read them.
//!
//! Nothing here waits for a partition that has no leader.

use std::collections::BTreeSet;

use futures_util::future::{OptionFuture, join3};

use super::plan::LogRange;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::{ByPartition, Cluster, ClusterError, ClusterResult, Metadata};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};

pub struct Logs {
    pub metadata: Metadata,
    starts: ByPartition<i64>,
    ends: ByPartition<i64>,
    /// The offset of the first record at or after [`Wanted::time_ms`]. It is negative if there is none.
    at_time: ByPartition<i64>,
}

/// What to ask for besides the ends of the logs.
#[derive(Debug, Clone, Copy)]
pub struct Wanted {
    pub starts: bool,
    pub time_ms: Option<i64>,
    pub isolation_level: IsolationLevel,
}

impl Wanted {
    pub(crate) const ENDS: Self = Self {
        starts: false,
        time_ms: None,
        isolation_level: IsolationLevel::ReadUncommitted,
    };
    pub const RANGES: Self = Self {
        starts: true,
        ..Self::ENDS
    };
}

impl Logs {
    pub async fn read(
        cluster: &Cluster,
        partitions: impl IntoIterator<Item = &TopicPartition>,
        wanted: Wanted,
    ) -> ClusterResult<Self> {
        let mut partitions: BTreeSet<&TopicPartition> = partitions.into_iter().collect();
        let mut topics: Vec<&str> = partitions.iter().map(|partition| &*partition.topic).collect();
        topics.dedup();
        let metadata = cluster.metadata(Some(&topics)).await?;
        partitions.retain(|it| metadata.partition(it).is_ok_and(|found| found.leader.is_some()));
        let ask =
            |time| cluster.list_offsets(partitions.iter().copied().cloned(), time, wanted.isolation_level);
        let starts = OptionFuture::from(wanted.starts.then(|| ask(EARLIEST)));
        let at_time = OptionFuture::from(wanted.time_ms.map(ask));
        let (starts, ends, at_time) = join3(starts, ask(LATEST), at_time).await;
        Ok(Self {
            starts: starts.transpose()?.unwrap_or_default(),
            ends: ends?,
            at_time: at_time.transpose()?.unwrap_or_default(),
            metadata,
        })
    }

    /// `None` for a partition without a leader, and an error for one that does not exist.
    pub(crate) fn end(&self, partition: &TopicPartition) -> ClusterResult<Option<i64>> {
        self.metadata.partition(partition)?;
        self.ends.get(partition).cloned().transpose()
    }

    /// This needs logs that were read with [`Wanted::starts`].
    pub fn range(&self, partition: &TopicPartition) -> ClusterResult<LogRange> {
        let offset = |offsets: &ByPartition<i64>| offsets.get(partition).cloned().transpose();
        let (Some(start), Some(end)) = (offset(&self.starts)?, offset(&self.ends)?) else {
            return Err(self.why_unknown(partition));
        };
        let at_time = offset(&self.at_time)?.filter(|offset| *offset >= 0);
        Ok(LogRange { start, end, at_time })
    }

    fn why_unknown(&self, partition: &TopicPartition) -> ClusterError {
        let topic = &partition.topic;
        let cause = match (self.metadata.topic(topic), self.metadata.partition(partition)) {
            (Err(error), _) if error.code() != ErrorCode::UnknownTopicOrPartition => return error,
            (Err(_), _) => format!("metadata for topic `{topic}` could not be found"),
            (Ok(_), Err(_)) => "the topic has no such partition".to_owned(),
            (Ok(_), Ok(_)) => {
                return ClusterError::api(
                    ErrorCode::LeaderNotAvailable,
                    format!("{partition} has no leader"),
                );
            }
        };
        let message = format!("Failed to fetch metadata for partition {partition} because {cause}");
        ClusterError::api(ErrorCode::UnknownTopicOrPartition, message)
    }
}

/// All partitions of a topic.
pub fn partitions_of(metadata: &Metadata, topic: &str) -> ClusterResult<Vec<TopicPartition>> {
    let name = std::sync::Arc::<str>::from(topic);
    let partitions = metadata.topic(topic)?.partitions.iter();
    Ok(partitions
        .map(|it| TopicPartition::new(name.clone(), it.index))
        .collect())
}

pub(crate) async fn metadata_of(cluster: &Cluster, topics: &[String]) -> ClusterResult<Metadata> {
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    cluster.metadata(Some(&topics)).await
}
