//! One fetch of one partition, for a reader that bounds its own work. It uses no group.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use uuid::Uuid;

use super::ConsumerRecord;
use super::records::Fetched;
use crate::admin::offsets::IsolationLevel;
use crate::{Cluster, ClusterResult, Route, check};
use kavka_concepts::TopicPartition;
use kavka_protocol::messages::FetchRequest;
use kavka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kavka_record::{BatchHeader, NO_PARTITION_LEADER_EPOCH, RecordError};

#[derive(Debug, Clone)]
pub struct SliceRequest {
    pub partition: TopicPartition,
    pub topic_id: Uuid,
    pub leader: i32,
    pub offset: i64,
    /// A broker sends the first batch whole, even if it is larger.
    pub bytes_max: usize,
    pub isolation_level: IsolationLevel,
}

/// Whole batches of one partition. None of them has been inflated, that is, decompressed.
#[derive(Debug, Default)]
pub struct Slice {
    pub bytes: Bytes,
    /// The first offset and the producer id of each aborted transaction.
    pub aborted: Vec<(i64, i64)>,
    pub last_stable_offset: i64,
    /// True if `read` shows the records of aborted and of open transactions, each marked with its
    /// `TransactionDoubt`. Otherwise it hides them.
    pub marks_doubts: bool,
}

/// What the reading of a slice has come to.
#[derive(Debug, Default)]
pub struct SliceReading {
    /// All wanted offsets before this one have been dealt with.
    pub reached: i64,
    /// The offset after the last whole batch, wanted or not.
    pub slice_end: i64,
    pub inflated_bytes: usize,
    /// The batches that are damaged or inflate too far.
    pub unread: Vec<(Range<i64>, RecordError)>,
}

impl Cluster {
    /// Makes one attempt. A broker that throttles the client answers with an empty slice.
    ///
    /// A broker names the aborted transactions only in a `read_committed` fetch, and sends their records too.
    /// So this fetches with `read_committed` even for a `read_uncommitted` reader, which can then mark them.
    /// Only from the last stable offset on, where such a fetch brings nothing, it uses the reader's level.
    pub async fn fetch_slice(&self, wanted: &SliceRequest) -> ClusterResult<Slice> {
        let committed = SliceRequest {
            isolation_level: IsolationLevel::ReadCommitted,
            ..wanted.clone()
        };
        let (any_epoch, no_wait) = (NO_PARTITION_LEADER_EPOCH, Duration::ZERO);
        let mut slice = self.await_slice(&committed, any_epoch, no_wait).await?;
        let marks_doubts = wanted.isolation_level == IsolationLevel::ReadUncommitted;
        let is_beyond_stable = slice.bytes.is_empty() && wanted.offset >= slice.last_stable_offset;
        if marks_doubts && is_beyond_stable {
            slice = self.await_slice(wanted, any_epoch, no_wait).await?;
            // If the open transaction has ended between the two fetches, it may have been aborted.
            if wanted.offset < slice.last_stable_offset {
                slice = self.await_slice(&committed, any_epoch, no_wait).await?;
            }
        }
        Ok(Slice {
            marks_doubts,
            ..slice
        })
    }

    /// One fetch as it is asked for. The broker waits for records, and must lead in `leader_epoch` unless
    /// that is `NO_PARTITION_LEADER_EPOCH`.
    pub fn await_slice<'a>(
        &'a self,
        wanted: &'a SliceRequest,
        leader_epoch: i32,
        wait: Duration,
    ) -> BoxFuture<'a, ClusterResult<Slice>> {
        Box::pin(async move {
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
            let mut aborted = Vec::new();
            if wanted.isolation_level == IsolationLevel::ReadCommitted {
                let transactions = answer.aborted_transactions.iter().flatten();
                aborted.extend(transactions.map(|each| (each.first_offset, each.producer_id.0)));
            }
            Ok(Slice {
                aborted,
                last_stable_offset: answer.last_stable_offset,
                marks_doubts: false,
                bytes: answer.records.unwrap_or_default(),
            })
        })
    }
}

impl Slice {
    /// Where the first batch begins, which may be before the offset that was asked for. Only a batch with
    /// magic 2 or more says so in its header.
    pub fn base_offset(&self) -> Option<i64> {
        BatchHeader::parse(&self.bytes)
            .ok()
            .filter(|it| it.magic >= 2)
            .map(|it| it.base_offset)
    }

    /// Shows the wanted records to `visit`. No batch inflates beyond `inflated_max`, and no further one is
    /// opened once all together have reached that size.
    pub fn read(
        self,
        partition: TopicPartition,
        wanted: Range<i64>,
        inflated_max: usize,
        mut visit: impl FnMut(&ConsumerRecord<'_>),
    ) -> ClusterResult<SliceReading> {
        let checks_crcs = true;
        let mut fetched = Fetched::new(partition, wanted.clone(), self.bytes, checks_crcs)?;
        fetched.inflated_size_max = inflated_max;
        if self.marks_doubts {
            // With this offset set, the records that `hide_aborted` names are shown with a mark, and not
            // hidden.
            fetched.marks_with = Some(self.last_stable_offset);
        }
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
            if let Err(error) = result {
                reading.unread.push((offsets, error));
            }
        }
        reading.inflated_bytes = fetched.inflated_bytes;
        Ok(reading)
    }
}
