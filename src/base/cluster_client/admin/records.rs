//! Deletes the oldest records of partitions.

use std::collections::BTreeMap;

use crate::{ByPartition, Cluster, ClusterResult, by_topic, check};
use kavka_concepts::TopicPartition;
use kavka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kavka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};

impl Cluster {
    /// Deletes the records before each offset, where -1 stands for the high watermark. Returns the offsets at
    /// which the partitions now begin.
    pub async fn delete_records(
        &self,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> ClusterResult<ByPartition<i64>> {
        let build = |_, partitions: &[TopicPartition]| {
            let entries = partitions.iter().filter_map(|partition| {
                let entry = DeleteRecordsPartition::default().with_partition_index(partition.partition);
                Some((partition, entry.with_offset(*offsets.get(partition)?)))
            });
            let topics = by_topic(entries).map(|(name, entries)| {
                DeleteRecordsTopic::default()
                    .with_name(name)
                    .with_partitions(entries)
            });
            DeleteRecordsRequest::default()
                .with_topics(topics.collect())
                .with_timeout_ms(self.timeout_ms())
        };
        let read = |response: DeleteRecordsResponse| {
            let mut low_watermarks = ByPartition::new();
            for topic in &response.topics {
                for answer in &topic.partitions {
                    let partition = TopicPartition::new(topic.name.as_str(), answer.partition_index);
                    low_watermarks.insert(
                        partition,
                        check(answer.error_code, None).map(|()| answer.low_watermark),
                    );
                }
            }
            low_watermarks
        };
        self.call_leaders(offsets.keys().cloned(), build, read).await
    }
}
