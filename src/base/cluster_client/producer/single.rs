//! Produces one record or one batch in one request, for a caller that wants its offset. It never creates a
//! topic.

use bytes::Bytes;
use uuid::Uuid;

use super::NewRecord;
use crate::{ByPartition, Cluster, ClusterError, ClusterResult, check, topic_name};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kavka_protocol::messages::produce_response::PartitionProduceResponse;
use kavka_protocol::messages::{ProduceRequest, ProduceResponse};
use kavka_record::{BatchBuilder, BatchOptions};

const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
const ACKS_ALL: i16 = -1;

impl Cluster {
    /// Returns the record's offset once all in-sync replicas have it. The request has no sequence, so it is
    /// never sent twice. After a retriable error the record may be stored all the same.
    pub async fn produce_one(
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
        let never_repeat: fn(ErrorCode) -> bool = |_| false;
        self.produce_batch(partition, topic_id, batch, never_repeat).await
    }

    /// Once the batch was sent, it is sent again only after the errors that `may_repeat` accepts.
    pub async fn produce_batch(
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
                .with_acks(ACKS_ALL)
                .with_timeout_ms(self.timeout_ms())
                .with_topic_data(vec![topic])
        };
        let read = |response: ProduceResponse| {
            let answers = response.responses.iter().flat_map(|it| &it.partition_responses);
            ByPartition::from_iter(answers.map(|answer| {
                let answered = TopicPartition::new(partition.topic.clone(), answer.index);
                (answered, base_offset_of(answer))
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

/// An error has the message about the first refused record, or else that about the partition.
fn base_offset_of(answer: &PartitionProduceResponse) -> ClusterResult<i64> {
    let record_error = answer.record_errors.first();
    let record_message = record_error.and_then(|error| error.batch_index_error_message.as_ref());
    check(
        answer.error_code,
        record_message.or(answer.error_message.as_ref()),
    )?;
    Ok(answer.base_offset)
}
