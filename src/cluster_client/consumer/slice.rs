//! One fetch of one partition, for a reader that bounds its own work. It uses no group.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use super::ConsumerRecord;
use super::records::Fetched;
use crate::cluster_client::admin::offsets::IsolationLevel;
use crate::cluster_client::{Cluster, ClusterResult, Route, check};
use crate::common::TopicPartition;
use crate::protocol::messages::FetchRequest;
use crate::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use crate::record::{BatchHeader, RecordError};

#[derive(Debug, Clone)]
pub(crate) struct SliceRequest {
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: Uuid,
    pub(crate) leader: i32,
    pub(crate) offset: i64,
    /// A broker sends the first batch whole, even if it is larger.
    pub(crate) bytes_max: usize,
    pub(crate) isolation_level: IsolationLevel,
}

/// Whole batches of one partition. None of them has been inflated.
#[derive(Debug, Default)]
pub(crate) struct Slice {
    pub(crate) bytes: Bytes,
    /// The first offset and the producer id of each aborted transaction.
    pub(crate) aborted: Vec<(i64, i64)>,
    pub(crate) last_stable_offset: i64,
    /// True if the records that are not committed are marked. Otherwise they are hidden.
    pub(crate) marks_doubts: bool,
}

/// What the reading of a slice has come to.
#[derive(Debug, Default)]
pub(crate) struct SliceReading {
    /// All wanted offsets before this one have been dealt with.
    pub(crate) reached: i64,
    /// The offset after the last whole batch, wanted or not.
    pub(crate) slice_end: i64,
    pub(crate) inflated_bytes: usize,
    /// The batches that are damaged or inflate too far.
    pub(crate) unread: Vec<(Range<i64>, RecordError)>,
}

impl Cluster {
    /// Makes one attempt. A broker that throttles the client answers with an empty slice.
    ///
    /// A broker names the aborted transactions only to a reader of committed records, but sends it their
    /// records too. So this reads as one, up to the last stable offset.
    pub(crate) async fn fetch_slice(&self, wanted: &SliceRequest) -> ClusterResult<Slice> {
        let committed = SliceRequest {
            isolation_level: IsolationLevel::ReadCommitted,
            ..wanted.clone()
        };
        let mut slice = self.await_slice(&committed, -1, Duration::ZERO).await?;
        let marks_doubts = wanted.isolation_level == IsolationLevel::ReadUncommitted;
        if marks_doubts && slice.bytes.is_empty() && wanted.offset >= slice.last_stable_offset {
            slice = self.await_slice(wanted, -1, Duration::ZERO).await?;
            // The open transaction has ended in between, and may have been aborted.
            if wanted.offset < slice.last_stable_offset {
                slice = self.await_slice(&committed, -1, Duration::ZERO).await?;
            }
        }
        Ok(Slice {
            marks_doubts,
            ..slice
        })
    }

    /// One fetch as it is asked for. The broker waits for records, and must lead in `leader_epoch` unless
    /// that is -1.
    pub(crate) async fn await_slice(
        &self,
        wanted: &SliceRequest,
        leader_epoch: i32,
        wait: Duration,
    ) -> ClusterResult<Slice> {
        let bytes_max = i32::try_from(wanted.bytes_max).unwrap_or(i32::MAX);
        let partition = FetchPartition::default()
            .with_partition(wanted.partition.partition)
            .with_fetch_offset(wanted.offset)
            .with_current_leader_epoch(leader_epoch)
            .with_partition_max_bytes(bytes_max);
        let topic = FetchTopic::default()
            .with_topic_id(wanted.topic_id)
            .with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_max_bytes(bytes_max)
            .with_min_bytes(1)
            .with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX))
            .with_isolation_level(wanted.isolation_level as i8)
            .with_topics(vec![topic]);
        let response = self
            .send_once(i16::MAX, Route::Node(wanted.leader), |_| request)
            .await?;
        check(response.error_code, None)?;
        let Some(answer) = response.responses.into_iter().flat_map(|it| it.partitions).next() else {
            return Ok(Slice::default());
        };
        check(answer.error_code, None)?;
        let hides_aborted = wanted.isolation_level == IsolationLevel::ReadCommitted;
        let aborted = answer
            .aborted_transactions
            .iter()
            .flatten()
            .filter(|_| hides_aborted);
        Ok(Slice {
            aborted: aborted.map(|it| (it.first_offset, it.producer_id.0)).collect(),
            last_stable_offset: answer.last_stable_offset,
            marks_doubts: false,
            bytes: answer.records.unwrap_or_default(),
        })
    }
}

impl Slice {
    /// Where the first batch begins, which may be before the offset that was asked for.
    pub(crate) fn base_offset(&self) -> Option<i64> {
        BatchHeader::parse(&self.bytes)
            .ok()
            .filter(|it| it.magic >= 2)
            .map(|it| it.base_offset)
    }

    /// Shows the wanted records to `visit`. No batch inflates beyond `inflated_max`, and no further one is
    /// opened once all together have reached that size.
    pub(crate) fn read(
        self,
        partition: TopicPartition,
        wanted: Range<i64>,
        inflated_max: usize,
        mut visit: impl FnMut(&ConsumerRecord<'_>),
    ) -> ClusterResult<SliceReading> {
        // The last argument has the checksums verified.
        let mut fetched = Fetched::new(partition, wanted.clone(), self.bytes, true)?;
        fetched.inflated_size_max = inflated_max;
        fetched.marks_with = self.marks_doubts.then_some(self.last_stable_offset);
        fetched.hide_aborted(self.aborted.into_iter());
        let mut reading = SliceReading {
            reached: wanted.start,
            slice_end: fetched.next_fetch.offset,
            ..SliceReading::default()
        };
        while fetched.inflated_bytes < inflated_max {
            let Some((offsets, result)) = fetched.read_next_batch(&mut visit) else {
                // Compaction may have left nothing between the last batch that was read and the next one.
                reading.reached = reading.slice_end.min(wanted.end);
                break;
            };
            reading.reached = offsets.end;
            reading.unread.extend(result.err().map(|error| (offsets, error)));
        }
        reading.inflated_bytes = fetched.inflated_bytes;
        Ok(reading)
    }
}
