//! Asks the leaders of partitions for offsets.

use futures_util::future::BoxFuture;

use crate::{ByPartition, Cluster, ClusterResult, by_topic, check};
use kavka_concepts::TopicPartition;
use kavka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kavka_protocol::messages::{BrokerId, ListOffsetsRequest, ListOffsetsResponse};

const CONSUMER_REPLICA_ID: i32 = -1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IsolationLevel {
    ReadUncommitted = 0,
    ReadCommitted = 1,
}

impl Cluster {
    /// The offset of the first record at or after `timestamp`, or -1 if there is none. `timestamp` may also
    /// be a special one, such as `EARLIEST` or `LATEST`.
    pub async fn list_offsets(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
        timestamp: i64,
        isolation_level: IsolationLevel,
    ) -> ClusterResult<ByPartition<i64>> {
        self.ask_for_offsets(partitions.into_iter().collect(), timestamp, isolation_level)
            .await
    }

    fn ask_for_offsets(
        &self,
        partitions: Vec<TopicPartition>,
        timestamp: i64,
        isolation_level: IsolationLevel,
    ) -> BoxFuture<'_, ClusterResult<ByPartition<i64>>> {
        Box::pin(async move {
            let build = |_, partitions: &[TopicPartition]| {
                let wanted = ListOffsetsPartition::default().with_timestamp(timestamp);
                let entries = partitions.iter().map(|partition| {
                    (
                        partition,
                        wanted.clone().with_partition_index(partition.partition),
                    )
                });
                let topics = by_topic(entries).map(|(name, entries)| {
                    ListOffsetsTopic::default()
                        .with_name(name)
                        .with_partitions(entries)
                });
                ListOffsetsRequest::default()
                    .with_replica_id(BrokerId(CONSUMER_REPLICA_ID))
                    .with_isolation_level(isolation_level as i8)
                    .with_topics(topics.collect())
                    .with_timeout_ms(self.timeout_ms())
            };
            let read = |response: ListOffsetsResponse| {
                let mut offsets = ByPartition::new();
                for topic in &response.topics {
                    for answer in &topic.partitions {
                        let partition = TopicPartition::new(topic.name.as_str(), answer.partition_index);
                        offsets.insert(partition, check(answer.error_code, None).map(|()| answer.offset));
                    }
                }
                offsets
            };
            self.call_leaders(partitions, build, read).await
        })
    }
}
