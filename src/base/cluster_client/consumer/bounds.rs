//! Finds where the logs of a subscription end, and where their last records or those of a time begin.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::{
    Consumer, ConsumerSettings, OffsetReset, Plan, RecordSource, Start, Subscription, Verdict, about_topic,
};
use crate::{Cluster, ClusterError, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};

type Offsets = BTreeMap<TopicPartition, i64>;

impl Cluster {
    /// With `read_committed`, a log ends at its first open transaction. A named topic must exist.
    pub async fn log_ends(
        &self,
        subscription: &Subscription,
        settings: &ConsumerSettings,
    ) -> ClusterResult<Offsets> {
        let names = subscription.names();
        let metadata = self.metadata(names.as_deref()).await?;
        for name in names.into_iter().flatten() {
            metadata.topic(name).map_err(|error| about_topic(error, name))?;
        }
        let partitions = subscription.partitions(&subscription.select(metadata, settings)?);
        self.offsets_of_all(partitions, LATEST, settings).await
    }

    /// For each partition, the offset of its first record at or after a time, or else its end.
    pub async fn time_starts(
        &self,
        ends: &Offsets,
        time_ms: i64,
        settings: &ConsumerSettings,
    ) -> ClusterResult<Offsets> {
        let mut starts = self
            .offsets_of_all(ends.keys().cloned().collect(), time_ms, settings)
            .await?;
        // Both maps have the same partitions. A negative offset means that no record is new enough.
        for (start, end) in starts.values_mut().zip(ends.values()) {
            *start = if *start < 0 { *end } else { (*start).min(*end) };
        }
        Ok(starts)
    }

    /// For each partition, the offset from which a consumer sees its last `count` records before `ends`.
    ///
    /// Markers, aborted records and compaction take offsets too, so the records must be counted. Each round
    /// reads a window of offsets that ends where the previous one began, and is twice as long. `patience`
    /// limits each wait for a broker, not their sum.
    pub async fn tail_starts(
        &self,
        ends: &Offsets,
        count: usize,
        settings: &ConsumerSettings,
        patience: Duration,
    ) -> ClusterResult<Offsets> {
        let log_starts = self.offsets_of_all(ends.keys().cloned().collect(), EARLIEST, settings);
        let log_starts = within(patience, log_starts).await?;
        let mut starts = ends.clone();
        // `starts` moves back from the ends, and `missing` counts the records that are still to be found.
        let mut missing: BTreeMap<TopicPartition, usize> =
            ends.keys().map(|partition| (partition.clone(), count)).collect();
        let mut length = i64::try_from(count).unwrap_or(i64::MAX);
        loop {
            let mut windows = windows_before(&starts, length, &log_starts, &missing);
            if windows.is_empty() {
                return Ok(starts);
            }
            self.scan(&mut windows, settings, patience).await?;
            for (partition, window) in windows {
                missing.insert(partition.clone(), window.count - window.last_offsets.len());
                starts.insert(partition, window.tail_start());
            }
            length = length.saturating_mul(2);
        }
    }

    /// Reads the windows with a consumer of its own, and notes the offsets of their last records.
    async fn scan(
        &self,
        windows: &mut BTreeMap<TopicPartition, Window>,
        settings: &ConsumerSettings,
        patience: Duration,
    ) -> ClusterResult<()> {
        let plan = Plan {
            subscription: Subscription::Partitions(windows.keys().cloned().collect()),
            starts: windows
                .iter()
                .map(|(partition, window)| (partition.clone(), Start::Offset(window.start)))
                .collect(),
            ends: Some(
                windows
                    .iter()
                    .map(|(partition, window)| (partition.clone(), window.end))
                    .collect(),
            ),
        };
        let mut settings = settings.clone();
        settings.group = None;
        settings.creates_topics = false;
        // Retention may delete the beginning of a window. The scan then goes on at the start of the log.
        settings.offset_reset = OffsetReset::Earliest;
        let consumer = Consumer::new(self.clone(), settings, plan);
        let counting = async {
            // `ready` returns false at the end of all windows. `Take` only moves on to the next record.
            while within(patience, consumer.ready()).await? {
                consumer.read(|record| {
                    if let Some(window) = windows.get_mut(record.partition) {
                        window.note(record.offset);
                    }
                    Verdict::Take
                });
            }
            Ok(())
        };
        // The consumer fetches for as long as the counting lasts. Without a group, it has no commit to
        // report.
        let (counted, _last_commit) = consumer.drive(counting).await;
        counted
    }

    async fn offsets_of_all(
        &self,
        partitions: Vec<TopicPartition>,
        timestamp: i64,
        settings: &ConsumerSettings,
    ) -> ClusterResult<Offsets> {
        let offsets = self
            .list_offsets(partitions, timestamp, settings.isolation_level)
            .await?;
        let checked = offsets.into_iter().map(|(partition, offset)| match offset {
            Ok(offset) => Ok((partition, offset)),
            Err(error) if error.code() == ErrorCode::UnknownTopicOrPartition => Err(ClusterError::api(
                error.code(),
                format!("The partition {partition} does not exist."),
            )),
            Err(error) => Err(about_topic(error, &partition.topic)),
        });
        checked.collect()
    }
}

/// The `length` offsets before each of `starts`, for the partitions that lack records and have earlier
/// offsets. All three maps have the same partitions.
fn windows_before(
    starts: &Offsets,
    length: i64,
    log_starts: &Offsets,
    missing: &BTreeMap<TopicPartition, usize>,
) -> BTreeMap<TopicPartition, Window> {
    let mut windows = BTreeMap::new();
    for ((partition, &end), &log_start) in starts.iter().zip(log_starts.values()) {
        let count = missing.get(partition).copied().unwrap_or(0);
        if count > 0 && end > log_start {
            let start = end.saturating_sub(length).max(log_start);
            windows.insert(partition.clone(), Window::new(start, end, count));
        }
    }
    windows
}

async fn within<T>(patience: Duration, work: impl Future<Output = ClusterResult<T>>) -> ClusterResult<T> {
    let silent = |_| ClusterError::TimedOut("a leader has not sent the last records of its log".to_owned());
    tokio::time::timeout(patience, work).await.map_err(silent)?
}

/// A range of offsets, and the offsets of the last `count` records in it.
struct Window {
    start: i64,
    end: i64,
    count: usize,
    last_offsets: VecDeque<i64>,
}

impl Window {
    fn new(start: i64, end: i64, count: usize) -> Self {
        Self {
            start,
            end,
            count,
            last_offsets: VecDeque::new(),
        }
    }

    fn is_full(&self) -> bool {
        self.last_offsets.len() == self.count
    }

    /// The offset of the earliest of the `count` records. If the window has fewer, all of it is needed.
    fn tail_start(&self) -> i64 {
        match self.last_offsets.front() {
            Some(first) if self.is_full() => *first,
            _ => self.start,
        }
    }

    fn note(&mut self, offset: i64) {
        if self.is_full() {
            self.last_offsets.pop_front();
        }
        self.last_offsets.push_back(offset);
    }
}
