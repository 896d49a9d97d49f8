//! Keeps one fetch in flight for each leader, and puts what arrives into the consumer's queue.
//!
//! The next fetch leaves as soon as a response has arrived, unless the queue is full. A leader that hangs
//! delays only its own partitions.
//!
//! `Progress` is the state that the parts of the consumer share, with a `Followed` for each partition.
//! Reading stops at a partition's `end`, which is `i64::MAX` if the caller has set none.
//!
//! The fetcher leaves look-ups to other parts of the consumer. It clears a partition's `leader` to have new
//! metadata fetched, and calls `doubt_end` to have the leader asked whether the log now ends before `end`.
//!
//! A broker names the aborted transactions only in a `read_committed` fetch. So a consumer that marks doubts
//! drops an answer with records of ended transactions, and fetches that partition once more with that level.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::Instant;
use uuid::Uuid;

use super::progress::{Followed, Next, Progress};
use super::records::{Fetched, Position};
use super::settings::milliseconds;
use super::{Consumer, ConsumerSettings, OffsetReset, about_topic, is_transient, unless_transient};
use crate::admin::offsets::IsolationLevel;
use crate::{Cluster, ClusterError, ClusterResult, Route, check, text};
use kavka_client::Peer;
use kavka_concepts::TopicPartition;
use kavka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kavka_protocol::messages::fetch_response::PartitionData;
use kavka_protocol::messages::{FetchRequest, FetchResponse};
use kavka_protocol::{ErrorCode, Request};

/// No fetch begins while this much waits to be read. Each leader can add one response to it.
const QUEUED_BYTES_MAX: usize = 16 << 20;
/// The consumer fails after this many UNKNOWN_LEADER_EPOCH in a row. Each is followed by a pause and a
/// request for metadata, so a leader has about 15 seconds to learn of a new epoch.
const UNKNOWN_EPOCH_COUNT_MAX: u32 = 20;

/// One partition of a fetch, as it stood when the fetch was planned.
#[derive(Debug, Clone)]
struct Wanted {
    partition: TopicPartition,
    topic_id: Uuid,
    leader_epoch: i32,
    position: Position,
    /// The lower this is, the longer ago the partition last got records.
    last_served: u64,
    /// No more records are wanted. The fetch only asks whether the position is still in the leader's log.
    is_at_end: bool,
    /// The fetch is `read_committed`, whatever the settings say. All partitions of a fetch agree in this.
    needs_outcomes: bool,
}

/// What is left to do in `Progress` after an answer has been applied to its `Followed`.
enum Outcome {
    Nothing,
    Records(Box<Fetched>),
    Truncated(Position),
}

struct FinishedFetch {
    broker: i32,
    /// The connection, unless it has broken.
    peer: Option<Peer>,
    /// An error means that the consumer cannot go on.
    result: ClusterResult<()>,
}

impl Consumer {
    pub(super) async fn keep_fetching(&self) -> ClusterResult<()> {
        // By broker id: the connections that are not in use, and the brokers with a fetch in flight.
        let (mut idle, mut busy) = (HashMap::<i32, Peer>::new(), BTreeSet::new());
        let mut fetches = FuturesUnordered::new();
        loop {
            tokio::select! {
                // `found` waits until `plan` returns something to fetch.
                planned = self.progress.found(|progress| plan(progress, &busy)) => {
                    for (broker, wanted) in planned {
                        busy.insert(broker);
                        fetches.push(self.fetch(broker, idle.remove(&broker), wanted));
                    }
                }
                Some(FinishedFetch { broker, peer, result }) = fetches.next() => {
                    busy.remove(&broker);
                    if let Some(peer) = peer {
                        idle.insert(broker, peer);
                    }
                    result?;
                }
            }
        }
    }

    /// Sends one fetch, and applies its response to the progress.
    async fn fetch(&self, broker: i32, mut peer: Option<Peer>, wanted: Vec<Wanted>) -> FinishedFetch {
        let request = request(&self.settings, &wanted);
        let wait_ms = self.settings.fetch_max_wait_ms;
        let began = Instant::now();
        let response = send_to_broker(&self.cluster, broker, &mut peer, wait_ms, |_| request).await;
        // A failure that is retried never reaches the caller. `note_delay` lets a tool say why it waits.
        if let Some((partition, error)) = first_failure(&wanted, &response)
            && is_retried(&error)
        {
            let cause = format!("{partition}: {}", error.lasting_cause());
            self.cluster.note_delay(began.elapsed(), &cause);
        }
        let result = self
            .progress
            .update(|progress| receive(progress, wanted, response));
        FinishedFetch { broker, peer, result }
    }
}

/// Sends a request that may wait at the broker, on a connection that the caller keeps.
pub(super) async fn send_to_broker<R: Request>(
    cluster: &Cluster,
    broker: i32,
    kept: &mut Option<Peer>,
    wait_ms: i32,
    build: impl FnOnce(i16) -> R,
) -> ClusterResult<R::Response> {
    let mut peer = match kept.take() {
        Some(peer) => peer,
        None => cluster.connect(Route::Node(broker)).await?,
    };
    let timeout = cluster.settings().request_timeout + milliseconds(wait_ms);
    let response = peer.send(timeout, build).await?;
    *kept = Some(peer);
    Ok(response)
}

/// What to ask of each broker that is not busy, if there is anything.
fn plan(progress: &Progress, busy: &BTreeSet<i32>) -> Option<BTreeMap<i32, Vec<Wanted>>> {
    if progress.queued_bytes >= QUEUED_BYTES_MAX || progress.is_stopping || progress.failure.is_some() {
        return None;
    }
    let mut planned = BTreeMap::<i32, Vec<Wanted>>::new();
    for (partition, followed) in &progress.partitions {
        let (Next::At(position), Some(leader)) = (followed.next, followed.leader) else {
            continue;
        };
        let broker = followed.read_replica.unwrap_or(leader);
        let is_at_end = position.offset >= followed.end;
        // A partition that has reached its `end` is fetched only while its position `is_unchecked`: the
        // leader has not yet said whether that was truncated away.
        let needs_fetch = !is_at_end || followed.is_unchecked;
        if !busy.contains(&broker) && !followed.is_revoked && needs_fetch {
            planned.entry(broker).or_default().push(Wanted {
                partition: partition.clone(),
                topic_id: followed.topic_id,
                // A committed offset can tell of a newer leader than our metadata does.
                leader_epoch: followed.leader_epoch.max(position.leader_epoch),
                position,
                last_served: followed.last_served,
                is_at_end,
                needs_outcomes: followed.needs_outcomes,
            });
        }
    }
    for wanted in planned.values_mut() {
        if wanted.iter().any(|each| each.needs_outcomes) {
            wanted.retain(|each| each.needs_outcomes);
        }
        // A response is limited in size, so the partitions that have waited longest for records come first.
        wanted.sort_by_key(|each| each.last_served);
    }
    (!planned.is_empty()).then_some(planned)
}

fn request(settings: &ConsumerSettings, wanted: &[Wanted]) -> FetchRequest {
    let partition = |asked: &Wanted| {
        FetchPartition::default()
            .with_partition(asked.partition.partition)
            .with_current_leader_epoch(asked.leader_epoch)
            .with_fetch_offset(asked.position.offset)
            .with_last_fetched_epoch(asked.position.leader_epoch)
            .with_partition_max_bytes(settings.partition_max_bytes)
    };
    // The request must keep the order of `wanted`, so only neighbours share the entry of their topic.
    let topics = wanted.chunk_by(|a, b| a.topic_id == b.topic_id).map(|run| {
        FetchTopic::default()
            .with_topic_id(run[0].topic_id)
            .with_partitions(run.iter().map(partition).collect())
    });
    // A partition at its end needs only a check of its position, which must not wait for records.
    let may_wait = !wanted.iter().any(|each| each.is_at_end);
    let isolation_level = match wanted.iter().any(|each| each.needs_outcomes) {
        true => IsolationLevel::ReadCommitted,
        false => settings.isolation_level,
    };
    FetchRequest::default()
        .with_max_wait_ms(if may_wait { settings.fetch_max_wait_ms } else { 0 })
        .with_min_bytes(settings.fetch_min_bytes)
        .with_max_bytes(settings.fetch_max_bytes)
        .with_isolation_level(isolation_level as i8)
        .with_rack_id(text(settings.rack.as_deref().unwrap_or_default()))
        .with_topics(topics.collect())
}

/// The first partition for which a fetch has failed, with its error. A failure of the whole fetch is put down
/// to the first partition that was wanted.
fn first_failure<'a>(
    wanted: &'a [Wanted],
    response: &ClusterResult<FetchResponse>,
) -> Option<(&'a TopicPartition, ClusterError)> {
    let first = &wanted.first()?.partition;
    let response = match response {
        Ok(response) => response,
        Err(error) => return Some((first, error.clone())),
    };
    if let Err(error) = check(response.error_code, None) {
        return Some((first, error));
    }
    response.responses.iter().find_map(|topic| {
        let answer = topic.partitions.iter().find(|answer| answer.error_code != 0)?;
        let key = (topic.topic_id, answer.partition_index);
        let failed = wanted
            .iter()
            .find(|each| (each.topic_id, each.partition.partition) == key)?;
        Some((&failed.partition, check(answer.error_code, None).err()?))
    })
}

fn is_retried(error: &ClusterError) -> bool {
    is_transient(error) || error.code() == ErrorCode::UnknownServerError
}

fn receive(
    progress: &mut Progress,
    wanted: Vec<Wanted>,
    response: ClusterResult<FetchResponse>,
) -> ClusterResult<()> {
    let mut answers = answers_by_partition(response)?;
    let mut has_seen_bytes = false;
    for asked in wanted {
        let answer = answers.remove(&(asked.topic_id, asked.partition.partition));
        let records = answer.as_ref().and_then(|answer| answer.records.as_ref());
        let has_bytes = records.is_some_and(|bytes| !bytes.is_empty());
        // A broker exceeds the limits of a fetch only for the first batch of its response. So the first
        // partition with bytes must bring a whole batch, while a later one may be cut off.
        let owes_batch = has_bytes && !has_seen_bytes;
        has_seen_bytes |= has_bytes;
        receive_partition(progress, &asked, answer, owes_batch)?;
    }
    Ok(())
}

/// The answers by topic id and partition index. There are none if the whole fetch has failed for now.
fn answers_by_partition(
    response: ClusterResult<FetchResponse>,
) -> ClusterResult<HashMap<(Uuid, i32), PartitionData>> {
    let response = response.and_then(|response| check(response.error_code, None).map(|()| response));
    let mut answers = HashMap::new();
    if let Some(response) = unless_transient(response)? {
        for topic in response.responses {
            for answer in topic.partitions {
                answers.insert((topic.topic_id, answer.partition_index), answer);
            }
        }
    }
    Ok(answers)
}

fn receive_partition(
    progress: &mut Progress,
    wanted: &Wanted,
    answer: Option<PartitionData>,
    owes_batch: bool,
) -> ClusterResult<()> {
    let Some(followed) = progress.partitions.get_mut(&wanted.partition) else {
        return Ok(());
    };
    // A rebalance, or the response of a new leader, may have overtaken this response.
    let is_as_planned = followed.next == Next::At(wanted.position) && followed.topic_id == wanted.topic_id;
    if !is_as_planned || followed.is_revoked {
        return Ok(());
    }
    followed.needs_outcomes = false;
    let outcome = match answer {
        Some(answer) => apply(followed, wanted, answer, owes_batch, &progress.settings)?,
        None => {
            followed.leader = None;
            Outcome::Nothing
        }
    };
    progress.needs_metadata |= followed.leader.is_none();
    progress.needs_positions |= followed.needs_look_up();
    match outcome {
        Outcome::Nothing => {}
        Outcome::Records(fetched) => {
            progress.served_count += 1;
            followed.last_served = progress.served_count;
            progress.enqueue(*fetched);
        }
        Outcome::Truncated(position) => progress.seek(&wanted.partition, position)?,
    }
    Ok(())
}

/// Updates a partition by the broker's answer.
fn apply(
    followed: &mut Followed,
    wanted: &Wanted,
    answer: PartitionData,
    owes_batch: bool,
    settings: &ConsumerSettings,
) -> ClusterResult<Outcome> {
    let (partition, offset) = (&wanted.partition, wanted.position.offset);
    let checked = check(answer.error_code, None);
    // If what we have read diverges from the broker's log, `shared_end` is where they part.
    let shared_end = answer.diverging_epoch.end_offset;
    let has_diverged = shared_end >= 0;
    // An error or a divergence that a follower reports is not trusted. New metadata leads back to the leader.
    if followed.read_replica.is_some() && (checked.is_err() || has_diverged) {
        followed.leader = None;
        return Ok(Outcome::Nothing);
    }
    if let Err(error) = checked {
        recover(followed, wanted, error, settings)?;
        return Ok(Outcome::Nothing);
    }
    followed.is_unchecked = false;
    followed.unknown_epoch_count = 0;
    if has_diverged {
        if shared_end < offset && settings.offset_reset == OffsetReset::None {
            let message = format!("{partition} was truncated from {offset} to {shared_end}.");
            return Err(ClusterError::api(ErrorCode::OffsetOutOfRange, message));
        }
        followed.doubt_end();
        return Ok(Outcome::Truncated(Position {
            offset: shared_end.min(offset),
            leader_epoch: answer.diverging_epoch.epoch,
        }));
    }
    if answer.preferred_read_replica.0 >= 0 {
        followed.read_replica = Some(answer.preferred_read_replica.0);
        return Ok(Outcome::Nothing);
    }
    if offset >= followed.end {
        return Ok(Outcome::Nothing);
    }
    take_records(followed, wanted, answer, owes_batch, settings)
}

/// Moves the next fetch behind the whole batches of the answer. With `owes_batch`, an answer without a new
/// whole batch is an error.
fn take_records(
    followed: &mut Followed,
    wanted: &Wanted,
    answer: PartitionData,
    owes_batch: bool,
    settings: &ConsumerSettings,
) -> ClusterResult<Outcome> {
    let (partition, offset) = (&wanted.partition, wanted.position.offset);
    let hides_aborted = settings.isolation_level == IsolationLevel::ReadCommitted;
    let log_end = if hides_aborted {
        answer.last_stable_offset
    } else {
        answer.high_watermark
    };
    if log_end < followed.end {
        followed.doubt_end();
    }
    let bytes = answer.records.unwrap_or_default();
    let mut fetched = Fetched::new(
        partition.clone(),
        offset..followed.end,
        bytes,
        settings.checks_crcs,
    )?;
    if settings.marks_doubts {
        if !wanted.needs_outcomes && fetched.has_transaction_before(answer.last_stable_offset) {
            followed.needs_outcomes = true;
            return Ok(Outcome::Nothing);
        }
        fetched.marks_with = Some(answer.last_stable_offset);
    }
    if hides_aborted || wanted.needs_outcomes {
        let aborted = answer.aborted_transactions.iter().flatten();
        fetched
            .hide_aborted(aborted.map(|transaction| (transaction.first_offset, transaction.producer_id.0)));
    }
    if fetched.next_fetch.offset > offset {
        followed.next = Next::At(fetched.next_fetch);
        return Ok(Outcome::Records(Box::new(fetched)));
    }
    if !owes_batch {
        return Ok(Outcome::Nothing);
    }
    Err(fetched.damage().unwrap_or_else(|| {
        let message = format!("A fetch of {partition} at offset {offset} has brought only earlier offsets.");
        ClusterError::api(ErrorCode::InvalidRecord, message)
    }))
}

/// Prepares the next attempt after an error of the leader, if one makes sense.
fn recover(
    followed: &mut Followed,
    wanted: &Wanted,
    error: ClusterError,
    settings: &ConsumerSettings,
) -> ClusterResult<()> {
    let (partition, Position { offset, leader_epoch }) = (&wanted.partition, wanted.position);
    let fail = |message: String| Err(ClusterError::api(error.code(), message));
    match error.code() {
        ErrorCode::OffsetOutOfRange if settings.offset_reset == OffsetReset::None => {
            return fail(format!("The offset {offset} is out of range for {partition}."));
        }
        ErrorCode::OffsetOutOfRange => followed.next = Next::Reset(settings.offset_reset),
        ErrorCode::CorruptMessage => return fail(format!("{partition} is corrupt at offset {offset}.")),
        // The position has a newer epoch than our metadata, and the leader does not know that epoch either.
        ErrorCode::UnknownLeaderEpoch if leader_epoch > followed.leader_epoch => {
            followed.leader = None;
            followed.unknown_epoch_count += 1;
            if followed.unknown_epoch_count >= UNKNOWN_EPOCH_COUNT_MAX {
                return fail(format!(
                    "The committed offset {offset} of {partition} has the leader epoch {leader_epoch}, but \
                     the leader has {}. If the topic was created again, reset the group's offsets.",
                    followed.leader_epoch
                ));
            }
        }
        _ if is_retried(&error) => followed.leader = None,
        _ => return Err(about_topic(error, &partition.topic)),
    }
    Ok(())
}

#[cfg(test)]
#[path = "fetcher_test.rs"]
mod fetcher_test;
