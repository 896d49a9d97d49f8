//! Finds the time of the record at an offset, within bounds on time and bytes. It needs the right to read.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use tokio::time::{Instant, timeout_at};

use super::lag::Position;
use super::offsets::IsolationLevel;
use crate::{ByPartition, Cluster, ClusterError, ClusterResult, Metadata, Route, check};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::FetchRequest;
use kavka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kavka_protocol::messages::fetch_response::AbortedTransaction;
use kavka_record::{BatchHeader, RecordError, records_of_bounded};

const ANY_VERSION: i16 = i16::MAX;
const TIME_MAX: Duration = Duration::from_millis(600);
const FETCHED_BYTES_MAX: usize = 16 << 20;
const INFLATED_BYTES_MAX: usize = 8 << 20;
const FETCHES_IN_FLIGHT: usize = 4;
/// A producer's clock may be this far ahead. A later timestamp says nothing about a record's age.
const AHEAD_MS_MAX: i64 = 60_000;

type BatchWithAborts = (Bytes, Vec<AbortedTransaction>);

/// The searches of all partitions share one budget.
struct SearchBudget {
    deadline: Instant,
    bytes_left: Cell<usize>,
}

impl SearchBudget {
    /// A search that may take longer than `TIME_MAX` may fetch that much more.
    fn of(time_max: Duration) -> Self {
        Self {
            deadline: Instant::now() + time_max,
            bytes_left: Cell::new((FETCHED_BYTES_MAX as f64 * time_max.div_duration_f64(TIME_MAX)) as usize),
        }
    }

    fn is_used_up(&self) -> bool {
        self.bytes_left.get() == 0 || Instant::now() >= self.deadline
    }
}

/// What one batch tells about the first record from an offset on.
#[derive(Debug, PartialEq, Eq)]
enum Finding {
    Time(i64),
    /// The batch is a marker or aborted, or compaction has taken its records. The next batch begins here.
    Next(i64),
}

/// How the search of one range has ended.
enum SearchEnd {
    Time(i64),
    NoRecord,
    BudgetUsedUp,
}

impl Cluster {
    /// The timestamp of the first record in each range, or `None` if all are markers or aborted. A
    /// partition is left out if `TIME_MAX` or `FETCHED_BYTES_MAX` is used up before its search ends.
    pub async fn first_record_times(
        &self,
        metadata: &Metadata,
        ranges: &BTreeMap<TopicPartition, Range<i64>>,
    ) -> ByPartition<Option<i64>> {
        let budget = &SearchBudget::of(TIME_MAX);
        let search = |(partition, range): (&TopicPartition, &Range<i64>)| {
            let (partition, range) = (partition.clone(), range.clone());
            async move {
                let time = match self.first_record_time(metadata, &partition, range, budget).await {
                    Ok(SearchEnd::Time(time_ms)) => Ok(Some(time_ms)),
                    Ok(SearchEnd::NoRecord) => Ok(None),
                    Ok(SearchEnd::BudgetUsedUp) => return None,
                    Err(error) => Err(error),
                };
                Some((partition, time))
            }
        };
        let searches = stream::iter(ranges)
            .map(search)
            .buffer_unordered(FETCHES_IN_FLIGHT);
        searches.collect::<Vec<_>>().await.into_iter().flatten().collect()
    }

    /// The age in milliseconds of the first unread record at each position, or 0 if none is left. It is
    /// `None` if the budget was used up by the positions before it.
    pub async fn unread_ages(
        &self,
        metadata: &Metadata,
        positions: &[&Position],
        now_ms: i64,
        time_max: Duration,
    ) -> Vec<Option<ClusterResult<i64>>> {
        let budget = &SearchBudget::of(time_max);
        let places = Vec::from_iter(positions.iter().map(|it| (&it.partition, it.unread())));
        let mut seen = HashSet::new();
        let searches = places
            .iter()
            .filter(|place| seen.insert(*place))
            .map(|place| async move {
                let search = self.first_record_time(metadata, place.0, place.1.clone(), budget);
                (place, search.await)
            });
        let ends: HashMap<_, _> = stream::iter(searches)
            .buffer_unordered(FETCHES_IN_FLIGHT)
            .collect()
            .await;
        let ages = positions
            .iter()
            .zip(&places)
            .map(|(position, place)| match ends.get(place)? {
                Ok(SearchEnd::Time(time_ms)) => Some(age_at(position, *time_ms, now_ms)),
                Ok(SearchEnd::NoRecord) => Some(Ok(0)),
                Ok(SearchEnd::BudgetUsedUp) => None,
                Err(error) => Some(Err(error.clone())),
            });
        ages.collect()
    }

    /// Goes through `range` batch by batch.
    async fn first_record_time(
        &self,
        metadata: &Metadata,
        partition: &TopicPartition,
        mut range: Range<i64>,
        budget: &SearchBudget,
    ) -> ClusterResult<SearchEnd> {
        while !range.is_empty() {
            if budget.is_used_up() {
                return Ok(SearchEnd::BudgetUsedUp);
            }
            let fetch = self.fetch_batch_with_aborts(metadata, partition, range.start);
            let Ok(fetched) = timeout_at(budget.deadline, fetch).await else {
                return Ok(SearchEnd::BudgetUsedUp);
            };
            let (bytes, aborted) = fetched?;
            budget
                .bytes_left
                .set(budget.bytes_left.get().saturating_sub(bytes.len()));
            match look_into(&bytes, &aborted, range.start) {
                Ok(Finding::Time(time_ms)) => return Ok(SearchEnd::Time(time_ms)),
                // The search moves on by at least one offset, whatever the batch says.
                Ok(Finding::Next(offset)) => range.start = offset.max(range.start + 1),
                Err(error) => return Err(ClusterError::Invalid(error.to_string())),
            }
        }
        Ok(SearchEnd::NoRecord)
    }

    /// Only a fetch of committed records names the aborted transactions, but it stops at an open one.
    async fn fetch_batch_with_aborts(
        &self,
        metadata: &Metadata,
        partition: &TopicPartition,
        offset: i64,
    ) -> ClusterResult<BatchWithAborts> {
        match self
            .fetch_at(metadata, partition, offset, IsolationLevel::ReadCommitted)
            .await?
        {
            Some(fetched) => Ok(fetched),
            None => Ok((self.fetch_batch(metadata, partition, offset).await?, Vec::new())),
        }
    }

    pub(super) async fn fetch_batch(
        &self,
        metadata: &Metadata,
        partition: &TopicPartition,
        offset: i64,
    ) -> ClusterResult<Bytes> {
        let fetch = self.fetch_at(metadata, partition, offset, IsolationLevel::ReadUncommitted);
        let (bytes, _) = fetch.await?.ok_or_else(|| ClusterError::left_out(partition))?;
        Ok(bytes)
    }

    /// Fetches only the batch at `offset`, by asking for one byte. A broker sends the first batch of a
    /// response whole, whatever the limit, so each partition needs a fetch of its own.
    async fn fetch_at(
        &self,
        metadata: &Metadata,
        partition: &TopicPartition,
        offset: i64,
        isolation_level: IsolationLevel,
    ) -> ClusterResult<Option<BatchWithAborts>> {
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
        let request = FetchRequest::default()
            .with_isolation_level(isolation_level as i8)
            .with_max_bytes(1)
            .with_topics(vec![topic]);
        let response = self
            .send_once(ANY_VERSION, Route::Node(leader), |_| request)
            .await?;
        check(response.error_code, None)?;
        let answer = response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next();
        let answer = answer.ok_or_else(|| ClusterError::left_out(partition))?;
        check(answer.error_code, None)?;
        let records = answer.records.filter(|bytes| !bytes.is_empty());
        Ok(records.map(|bytes| (bytes, answer.aborted_transactions.unwrap_or_default())))
    }
}

/// A record from the future counts as new, except where that could hide a standstill.
fn age_at(position: &Position, time_ms: i64, now_ms: i64) -> ClusterResult<i64> {
    let is_ahead = time_ms > now_ms.saturating_add(AHEAD_MS_MAX);
    if time_ms < 0 || (is_ahead && position.unchanged_since_ms.is_some()) {
        let cause = "A record has no timestamp, or one in the future.";
        return Err(ClusterError::Invalid(cause.to_owned()));
    }
    Ok(now_ms.saturating_sub(time_ms).max(0))
}

fn look_into(bytes: &Bytes, aborted: &[AbortedTransaction], offset: i64) -> Result<Finding, RecordError> {
    let header = BatchHeader::parse(bytes)?;
    let covers = |it: &AbortedTransaction| {
        it.producer_id.0 == header.producer_id && it.first_offset <= header.base_offset
    };
    let is_aborted = header.is_transactional() && aborted.iter().any(covers);
    if !header.is_control() && !is_aborted {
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
    use kavka_record::{BatchBuilder, BatchOptions};

    #[test]
    fn the_time_is_that_of_the_first_record_from_the_offset_on() {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for (offset, time_ms) in [(0, 100), (2, 300), (3, 200)] {
            builder.append_with_offset(offset, time_ms, None, None, &[]);
        }
        let batch = builder.build().unwrap();
        assert_eq!(
            [0, 1, 3, 4].map(|offset| look_into(&batch, &[], offset).unwrap()),
            [
                Finding::Time(100),
                Finding::Time(300),
                Finding::Time(200),
                Finding::Next(4)
            ]
        );
    }
}
