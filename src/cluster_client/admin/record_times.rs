//! Finds the time of the record at an offset, within bounds on time and bytes. It needs the right to read.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use tokio::time::{Instant, timeout_at};

use crate::cluster_client::{ByPartition, Cluster, ClusterError, ClusterResult, Metadata, Route, check};
use crate::common::TopicPartition;
use crate::protocol::ErrorCode;
use crate::protocol::messages::FetchRequest;
use crate::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use crate::record::{BatchHeader, RecordError, records_of_bounded};

const TIME_MAX: Duration = Duration::from_millis(600);
const FETCHED_BYTES_MAX: usize = 16 << 20;
const INFLATED_BYTES_MAX: usize = 8 << 20;
const FETCHES_IN_FLIGHT: usize = 4;

#[derive(Debug, PartialEq, Eq)]
enum Finding {
    Time(i64),
    /// The batch is a transaction's marker, or compaction has taken its records. The next begins here.
    Next(i64),
}

impl Cluster {
    /// The timestamp of the first record in each range, or `None` if it holds only markers. A partition is
    /// left out if `TIME_MAX` or `FETCHED_BYTES_MAX` is used up before its search ends.
    pub(crate) async fn first_record_times(
        &self,
        metadata: &Metadata,
        ranges: &BTreeMap<TopicPartition, Range<i64>>,
    ) -> ByPartition<Option<i64>> {
        let (deadline, fetched_bytes) = (Instant::now() + TIME_MAX, &Cell::new(0));
        let search = |(partition, range): (&TopicPartition, &Range<i64>)| {
            let (partition, mut range) = (partition.clone(), range.clone());
            async move {
                while !range.is_empty() {
                    if fetched_bytes.get() >= FETCHED_BYTES_MAX || Instant::now() >= deadline {
                        return None;
                    }
                    let fetch = self.fetch_batch(metadata, &partition, range.start);
                    let finding = timeout_at(deadline, fetch).await.ok()?.and_then(|bytes| {
                        fetched_bytes.set(fetched_bytes.get() + bytes.len());
                        look_into(&bytes, range.start)
                            .map_err(|error| ClusterError::Invalid(error.to_string()))
                    });
                    match finding {
                        Ok(Finding::Time(time_ms)) => return Some((partition, Ok(Some(time_ms)))),
                        Ok(Finding::Next(offset)) => range.start = offset.max(range.start + 1),
                        Err(error) => return Some((partition, Err(error))),
                    }
                }
                Some((partition, Ok(None)))
            }
        };
        let searches = stream::iter(ranges)
            .map(search)
            .buffer_unordered(FETCHES_IN_FLIGHT);
        searches.collect::<Vec<_>>().await.into_iter().flatten().collect()
    }

    /// Fetches only the batch at `offset`, by asking for one byte. A broker sends the first batch of a
    /// response whole, whatever the limit, so each partition needs a fetch of its own.
    async fn fetch_batch(
        &self,
        metadata: &Metadata,
        partition: &TopicPartition,
        offset: i64,
    ) -> ClusterResult<Bytes> {
        let leader = metadata
            .partition(partition)?
            .leader
            .ok_or(ErrorCode::LeaderNotAvailable)?;
        let wanted = FetchPartition::default()
            .with_partition(partition.partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(1);
        let topic = FetchTopic::default()
            .with_topic_id(metadata.topic(&partition.topic)?.id)
            .with_partitions(vec![wanted]);
        let request = FetchRequest::default().with_max_bytes(1).with_topics(vec![topic]);
        // `i16::MAX` sets no limit on the version of the request.
        let response = self.send_once(i16::MAX, Route::Node(leader), |_| request).await?;
        check(response.error_code, None)?;
        let answer = response.responses.into_iter().flat_map(|it| it.partitions).next();
        let answer = answer.ok_or_else(|| ClusterError::left_out(partition))?;
        check(answer.error_code, None)?;
        let records = answer.records.filter(|bytes| !bytes.is_empty());
        records.ok_or_else(|| ClusterError::left_out(partition))
    }
}

fn look_into(bytes: &Bytes, offset: i64) -> Result<Finding, RecordError> {
    let header = BatchHeader::parse(bytes)?;
    if !header.is_control() {
        let batch = bytes.slice(..header.size_in_bytes().min(bytes.len()));
        for record in records_of_bounded(&batch, INFLATED_BYTES_MAX)? {
            let record = record?;
            if record.offset >= offset {
                return Ok(Finding::Time(record.timestamp));
            }
        }
    }
    Ok(Finding::Next(header.next_offset()))
}

#[cfg(test)]
mod record_times_test {
    use super::*;
    use crate::record::{BatchBuilder, BatchOptions};

    #[test]
    fn the_time_is_that_of_the_first_record_from_the_offset_on() {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for (offset, time_ms) in [(0, 100), (2, 300), (3, 200)] {
            builder.append_with_offset(offset, time_ms, None, None, &[]);
        }
        let batch = builder.build().unwrap();
        assert_eq!(
            [0, 1, 3, 4].map(|offset| look_into(&batch, offset).unwrap()),
            [
                Finding::Time(100),
                Finding::Time(300),
                Finding::Time(200),
                Finding::Next(4)
            ]
        );
    }
}
