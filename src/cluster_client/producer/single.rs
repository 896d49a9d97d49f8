//! Produces one record or one batch in one request, for a caller that wants its offset. It never creates a
//! topic.

use bytes::Bytes;
use uuid::Uuid;

use super::NewRecord;
use crate::cluster_client::{ByPartition, Cluster, ClusterError, ClusterResult, check, topic_name};
use crate::common::TopicPartition;
use crate::protocol::ErrorCode;
use crate::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use crate::protocol::messages::{ProduceRequest, ProduceResponse};
use crate::record::{BatchBuilder, BatchOptions};

const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;

impl Cluster {
    /// Returns the record's offset once all in-sync replicas have it. The request has no sequence, so it is
    /// never sent twice. After a retriable error the record may be stored all the same.
    pub(crate) async fn produce_one(
        &self,
        partition: &TopicPartition,
        topic_id: Uuid,
        record: &NewRecord<'_>,
    ) -> ClusterResult<i64> {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append_raw(0, record.timestamp_ms, &record.raw());
        let batch = builder
            .build()
            .map_err(|error| ClusterError::Invalid(error.to_string()))?;
        self.produce_batch(partition, topic_id, batch, |_| false).await
    }

    /// Once the batch was sent, it is sent again only after the errors that `may_repeat` accepts.
    pub(crate) async fn produce_batch(
        &self,
        partition: &TopicPartition,
        topic_id: Uuid,
        batch: Bytes,
        may_repeat: fn(ErrorCode) -> bool,
    ) -> ClusterResult<i64> {
        let build = |version, _: &[TopicPartition]| {
            let data = PartitionProduceData::default()
                .with_index(partition.partition)
                .with_records(Some(batch.clone()));
            let topic = TopicProduceData::default().with_partition_data(vec![data]);
            let topic = match version {
                FIRST_VERSION_WITH_TOPIC_IDS.. => topic.with_topic_id(topic_id),
                _ => topic.with_name(topic_name(&partition.topic)),
            };
            ProduceRequest::default()
                .with_acks(-1)
                .with_timeout_ms(self.timeout_ms())
                .with_topic_data(vec![topic])
        };
        let read = |response: ProduceResponse| {
            let answers = response.responses.iter().flat_map(|it| &it.partition_responses);
            ByPartition::from_iter(answers.map(|it| {
                let reason = it
                    .record_errors
                    .first()
                    .and_then(|it| it.batch_index_error_message.as_ref());
                let result = check(it.error_code, reason.or(it.error_message.as_ref()));
                (
                    TopicPartition::new(partition.topic.clone(), it.index),
                    result.map(|()| it.base_offset),
                )
            }))
        };
        let mut results = self
            .call_leaders_repeating(may_repeat, [partition.clone()], build, read)
            .await?;
        results
            .remove(partition)
            .ok_or_else(|| ClusterError::left_out(partition))?
    }
}
