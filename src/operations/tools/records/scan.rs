//! Reads partitions to their ends, one after the other, and lists the matches.
//!
//! It holds one fetch and the beginnings of the next few partitions, and hands its lines on in small pieces.
//! What it cannot read does not end it, but is noted in `Tally`, so that nobody is told that a record does
//! not exist when it may.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::{Decoder, Layout, Query, Undecided};
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::consumer::{ConsumerRecord, Slice, SliceRequest};
use kavka_cluster_client::{CALLS_AT_ONCE, Cluster, ClusterError, ClusterResult, Topic};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};
use kavka_record::RecordError;
use kavka_shell::ToolResult;
use kavka_shell::units::counted;

/// The most that one batch may inflate to. Producers begin a new batch after about a megabyte.
pub const INFLATED_BATCH_MAX: usize = 16 << 20;
const FETCH_BYTES: usize = 1 << 20;
/// The beginnings of several partitions are fetched at once, so that small ones take no round trip each.
const BEGINNING_BYTES: usize = 256 << 10;
/// A silent leader holds up the partitions before its own for no longer.
const BEGINNING_PATIENCE: Duration = Duration::from_secs(2);
const PIECE_BYTES: usize = 64 << 10;
const NAMED_GAPS_MAX: usize = 10;

/// A sink takes the next lines of the listing, and may block.
type Sink = Box<dyn FnMut(Vec<u8>) -> io::Result<()> + Send>;

#[derive(Debug, Clone, Copy)]
pub enum ScanStart {
    Offset(i64),
    Time(i64),
}

pub struct Scan {
    pub cluster: Cluster,
    pub topic: Topic,
    pub partitions: Vec<TopicPartition>,
    pub start: ScanStart,
    pub isolation_level: IsolationLevel,
    pub query: Query,
    pub decoder: Decoder,
    pub layout: Layout,
    pub matches_max: u64,
}

#[derive(Debug, Default)]
pub struct Tally {
    /// How many offsets the scan covers in all partitions.
    pub(crate) offsets: i64,
    pub(crate) offsets_read: i64,
    pub(crate) matches: u64,
    /// A warning that no record has had a field that the query names, which is then probably mistyped.
    pub(crate) unseen_field: Option<String>,
    /// A sentence about each of the first gaps.
    named_gaps: Vec<String>,
    gap_count: usize,
    undecided: Undecided,
}

impl Tally {
    fn add_gap(&mut self, sentence: String) {
        self.gap_count += 1;
        if self.gap_count <= NAMED_GAPS_MAX {
            self.named_gaps.push(sentence);
        }
    }

    /// Sentences about all that was not searched.
    pub fn gaps(&self) -> Vec<String> {
        let mut sentences = self.named_gaps.clone();
        let more = self.gap_count - self.named_gaps.len();
        if more > 0 {
            sentences.push(format!("There are {more} more such gaps."));
        }
        if let Some(reason) = &self.undecided.reason {
            let records = counted(self.undecided.count as usize, "record");
            sentences.push(format!("{records} could not be decoded, and may match. {reason}"));
        }
        sentences
    }
}

/// Picks the matches out of each fetch and writes them. It runs on a blocking thread, because the sink and
/// the look-up of a schema may block.
struct Sifter {
    query: Query,
    decoder: Decoder,
    layout: Layout,
    matches_max: u64,
    sink: Sink,
    /// The lines that the sink has not got yet.
    piece: Vec<u8>,
    tally: Tally,
}

impl Scan {
    /// `watch` sees the progress after each fetch, and ends the scan if it fails.
    pub async fn run(self, sink: Sink, watch: &mut dyn FnMut(&Tally) -> io::Result<()>) -> ToolResult<Tally> {
        let mut tally = Tally::default();
        let ranges = self.ranges(&mut tally).await?;
        let mut fetcher = Fetcher {
            cluster: self.cluster,
            topic: self.topic,
            isolation_level: self.isolation_level,
        };
        let mut sifter = Box::new(Sifter {
            query: self.query,
            decoder: self.decoder,
            layout: self.layout,
            matches_max: self.matches_max,
            sink,
            piece: self.layout.opening().into(),
            tally,
        });
        let mut beginnings = VecDeque::new();
        for (index, (partition, range)) in ranges.iter().enumerate() {
            if beginnings.is_empty() && sifter.tally.matches < sifter.matches_max {
                let next = ranges[index..].iter().take(CALLS_AT_ONCE);
                let attempts = next.map(|(partition, range)| fetcher.beginning(partition, range));
                beginnings = join_all(attempts).await.into();
            }
            let (mut beginning, mut remaining) = (beginnings.pop_front().unwrap_or_default(), range.clone());
            while !remaining.is_empty() && sifter.tally.matches < sifter.matches_max {
                let fetched = match beginning.remove(&remaining.start) {
                    Some(slice) => Ok(FetchOutcome::Records(slice)),
                    None => fetcher.fetch(partition, remaining.start).await,
                };
                let (partition, wanted) = (partition.clone(), remaining.clone());
                // The sifter moves to the blocking thread, and comes back with the result.
                let sift = move || (sifter.sift(partition, wanted, fetched), sifter);
                let (reached, returned) = tokio::task::spawn_blocking(sift).await.map_err(io::Error::from)?;
                sifter = returned;
                let reached = reached?.min(remaining.end);
                sifter.tally.offsets_read += reached - remaining.start;
                remaining.start = reached;
                watch(&sifter.tally)?;
            }
        }
        sifter.tally.unseen_field = sifter.query.unseen_field();
        let finish = move || sifter.flush().map(|()| sifter.tally);
        Ok(tokio::task::spawn_blocking(finish)
            .await
            .map_err(io::Error::from)??)
    }

    /// The offsets to read. Records that arrive later are not part of the scan. The count of the offsets, and
    /// the gaps that are known already, go into `tally`.
    async fn ranges(&self, tally: &mut Tally) -> ClusterResult<Vec<(TopicPartition, Range<i64>)>> {
        let at = |time, level| self.cluster.list_offsets(self.partitions.clone(), time, level);
        let (time, offset_min) = match self.start {
            ScanStart::Offset(offset) => (EARLIEST, offset),
            ScanStart::Time(time) => (time, 0),
        };
        // A `read_committed` scan ends at the last stable offset. If the log ends later, an open transaction
        // holds records back. The log ends are read first, so that a record that arrives between the two
        // requests does not look as if it were held back.
        let log_ends = match self.isolation_level {
            IsolationLevel::ReadCommitted => at(LATEST, IsolationLevel::ReadUncommitted).await?,
            IsolationLevel::ReadUncommitted => Default::default(),
        };
        let (starts, ends) =
            tokio::try_join!(at(time, self.isolation_level), at(LATEST, self.isolation_level))?;
        let mut ranges = Vec::new();
        for partition in &self.partitions {
            // This error stands in for a partition that an answer lacks.
            let left_out = Err(ClusterError::left_out(partition));
            match [&starts, &ends].map(|offsets| offsets.get(partition).unwrap_or(&left_out)) {
                [Ok(start), Ok(end)] => {
                    if matches!(log_ends.get(partition), Some(Ok(log_end)) if log_end > end) {
                        let index = partition.partition;
                        tally.add_gap(format!(
                            "An open transaction holds back partition {index} from offset {end} on."
                        ));
                    }
                    // The start is negative if no record is that new.
                    let start = if *start < 0 {
                        *end
                    } else {
                        offset_min.max(*start).min(*end)
                    };
                    tally.offsets = tally.offsets.saturating_add(end - start);
                    ranges.push((partition.clone(), start..*end));
                }
                [Err(error), _] | [_, Err(error)] if is_refusal(error) => return Err(error.clone()),
                [Err(error), _] | [_, Err(error)] => {
                    tally.add_gap(format!("Partition {} was not read: {error}", partition.partition));
                }
            }
        }
        ranges.retain(|(_, range)| !range.is_empty());
        Ok(ranges)
    }
}

/// True for an error that every other partition would get too. Such an error ends the scan.
fn is_refusal(error: &ClusterError) -> bool {
    matches!(error, ClusterError::Login(..) | ClusterError::Tls(_))
        || error.code() == ErrorCode::TopicAuthorizationFailed
}

struct Fetcher {
    cluster: Cluster,
    /// A retry refreshes only the partitions. The id stays, so a later topic of the same name is not read.
    topic: Topic,
    isolation_level: IsolationLevel,
}

enum FetchOutcome {
    Records(Slice),
    /// Retention has overtaken the scan, and the log now begins here.
    Deleted(i64),
}

impl Fetcher {
    /// The first slice of a range by its offset. A fetch ends before an open transaction, so the slice that
    /// begins there comes too. Each gets one attempt, and `fetch` deals with what is missing.
    async fn beginning(&self, partition: &TopicPartition, range: &Range<i64>) -> BTreeMap<i64, Slice> {
        let attempt = async |offset: i64| {
            let fetch = self.fetch_once(partition, offset, BEGINNING_BYTES);
            let slice = timeout(BEGINNING_PATIENCE, fetch).await.ok()?.ok()?;
            (!slice.bytes.is_empty()).then_some(slice)
        };
        let mut slices = BTreeMap::new();
        if let Some(first) = attempt(range.start).await {
            let open_from = first.last_stable_offset;
            slices.insert(range.start, first);
            if range.start < open_from && open_from < range.end {
                slices.extend(attempt(open_from).await.map(|slice| (open_from, slice)));
            }
        }
        slices
    }

    /// Retries until the client's timeout, to follow a change of the leader or to wait out a quota.
    async fn fetch(&mut self, partition: &TopicPartition, offset: i64) -> ClusterResult<FetchOutcome> {
        let mut retry = self.cluster.retry();
        loop {
            let error = match self.fetch_once(partition, offset, FETCH_BYTES).await {
                Ok(slice) if !slice.bytes.is_empty() => return Ok(FetchOutcome::Records(slice)),
                Ok(_) => ClusterError::TimedOut(
                    "its leader sends no records, perhaps because of a quota".to_owned(),
                ),
                Err(error) if error.code() == ErrorCode::OffsetOutOfRange => {
                    let starts = self
                        .cluster
                        .list_offsets([partition.clone()], EARLIEST, self.isolation_level)
                        .await?;
                    let start = starts.into_values().flatten().find(|start| *start > offset);
                    return start.map(FetchOutcome::Deleted).ok_or(error);
                }
                Err(error) if error.is_misrouted() || error.code().is_retriable() => error,
                Err(error) => return Err(error),
            };
            retry.pause(&error).await?;
            let metadata = self.cluster.metadata(Some(&[&partition.topic])).await?;
            self.topic
                .partitions
                .clone_from(&metadata.topic(&partition.topic)?.partitions);
        }
    }

    async fn fetch_once(
        &self,
        partition: &TopicPartition,
        offset: i64,
        bytes_max: usize,
    ) -> ClusterResult<Slice> {
        let known = usize::try_from(partition.partition)
            .ok()
            .and_then(|index| self.topic.partitions.get(index));
        let request = SliceRequest {
            partition: partition.clone(),
            topic_id: self.topic.id,
            leader: known
                .and_then(|known| known.leader)
                .ok_or(ErrorCode::LeaderNotAvailable)?,
            offset,
            bytes_max,
            isolation_level: self.isolation_level,
        };
        self.cluster.fetch_slice(&request).await
    }
}

impl Sifter {
    /// Lists the matches of one fetch, notes its gaps, and returns the offset at which to go on. If the fetch
    /// has failed or brings no progress, all of `wanted` becomes a gap, which ends the scan of the partition.
    fn sift(
        &mut self,
        partition: TopicPartition,
        wanted: Range<i64>,
        fetched: ClusterResult<FetchOutcome>,
    ) -> ToolResult<i64> {
        // The callback of `read` cannot fail, so the first error of the sink is kept here.
        let mut written = Ok(());
        let reading = match fetched {
            Ok(FetchOutcome::Deleted(start)) => {
                let index = partition.partition;
                self.tally.add_gap(format!("In partition {index}, the records before offset {start} were deleted before they were read."));
                return Ok(start);
            }
            Ok(FetchOutcome::Records(slice)) => {
                slice.read(partition.clone(), wanted.clone(), INFLATED_BATCH_MAX, |record| {
                    if written.is_ok() && self.tally.matches < self.matches_max {
                        written = self.offer(record);
                    }
                })
            }
            Err(error) => Err(error),
        };
        written?;
        self.flush()?;
        let reason = match reading {
            Ok(reading) if reading.reached > wanted.start => {
                for (offsets, error) in &reading.unread {
                    self.tally.add_gap(unread_batch(&partition, offsets, error));
                }
                return Ok(reading.reached);
            }
            Ok(_) => "Its leader sends no whole batch.".to_owned(),
            Err(error) if is_refusal(&error) => return Err(error.into()),
            Err(error) => error.to_string(),
        };
        let (index, start) = (partition.partition, wanted.start);
        self.tally.add_gap(format!(
            "Partition {index} was not read from offset {start} on: {reason}"
        ));
        Ok(wanted.end)
    }

    fn offer(&mut self, record: &ConsumerRecord<'_>) -> io::Result<()> {
        let finding = self.query.judge(record, &mut self.decoder);
        // `note` counts a record that could not be decoded, and may therefore match.
        let is_match = self.tally.undecided.note(finding);
        if is_match {
            self.tally.matches += 1;
            self.layout
                .write(record, &mut self.decoder, &self.query, &mut self.piece)?;
        }
        if self.piece.len() >= PIECE_BYTES {
            self.flush()
        } else {
            Ok(())
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self.piece.is_empty() {
            true => Ok(()),
            false => (self.sink)(std::mem::take(&mut self.piece)),
        }
    }
}

pub fn unread_batch(partition: &TopicPartition, offsets: &Range<i64>, error: &RecordError) -> String {
    let reason = match error {
        RecordError::InflatedTooLarge { limit } => {
            format!(
                "inflates to more than {} MiB, which only a consumer reads",
                limit >> 20
            )
        }
        _ => format!("is invalid: {error}"),
    };
    let (first, last, index) = (offsets.start, offsets.end - 1, partition.partition);
    format!("The batch with the offsets {first} to {last} of partition {index} {reason}.")
}
