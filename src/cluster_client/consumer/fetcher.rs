//! Keeps one fetch in flight for each leader, and puts what arrives into the consumer's queue.
//!
//! The next fetch leaves as soon as a response has arrived, unless the queue is full. A leader that hangs
//! delays only its own partitions.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures_util::stream::{FuturesUnordered, StreamExt};
use uuid::Uuid;

use super::progress::{Followed, Next, Progress};
use super::records::{Fetched, Position};
use super::settings::milliseconds;
use super::{Consumer, ConsumerSettings, OffsetReset, about_topic, is_transient, unless_transient};
use crate::client::Peer;
use crate::cluster_client::admin::offsets::IsolationLevel;
use crate::cluster_client::{Cluster, ClusterError, ClusterResult, Route, check, text};
use crate::log::TopicPartition;
use crate::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use crate::protocol::messages::fetch_response::PartitionData;
use crate::protocol::messages::{FetchRequest, FetchResponse};
use crate::protocol::{ErrorCode, Request};

/// No fetch begins while this much waits to be read. Each leader can add one response to it.
const QUEUED_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Clone)]
struct Wanted {
    partition: TopicPartition,
    topic_id: Uuid,
    leader_epoch: i32,
    position: Position,
    last_served: u64,
}

impl Consumer {
    pub(super) async fn keep_fetching(&self) -> ClusterResult<()> {
        let (mut idle, mut busy) = (HashMap::<i32, Peer>::new(), BTreeSet::new());
        let mut fetches = FuturesUnordered::new();
        loop {
            tokio::select! {
                planned = self.progress.found(|progress| plan(progress, &busy)) => {
                    for (broker, wanted) in planned {
                        busy.insert(broker);
                        fetches.push(self.fetch(broker, idle.remove(&broker), wanted));
                    }
                }
                Some((broker, peer, result)) = fetches.next() => {
                    busy.remove(&broker);
                    idle.extend(peer.map(|peer| (broker, peer)));
                    result?;
                }
            }
        }
    }

    async fn fetch(
        &self,
        broker: i32,
        mut peer: Option<Peer>,
        wanted: Vec<Wanted>,
    ) -> (i32, Option<Peer>, ClusterResult<()>) {
        let request = request(&self.settings, &wanted);
        let wait_ms = self.settings.fetch_max_wait_ms;
        let response = send_to_broker(&self.cluster, broker, &mut peer, wait_ms, |_| request).await;
        let result = self
            .progress
            .update(|progress| receive(progress, wanted, response));
        (broker, peer, result)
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
        if !busy.contains(&broker) && !followed.is_revoked && position.offset < followed.end {
            planned.entry(broker).or_default().push(Wanted {
                partition: partition.clone(),
                topic_id: followed.topic_id,
                // A committed offset can tell of a newer leader than our metadata does.
                leader_epoch: followed.leader_epoch.max(position.leader_epoch),
                position,
                last_served: followed.last_served,
            });
        }
    }
    for wanted in planned.values_mut() {
        wanted.sort_by_key(|it| it.last_served);
    }
    (!planned.is_empty()).then_some(planned)
}

fn request(settings: &ConsumerSettings, wanted: &[Wanted]) -> FetchRequest {
    let partition = |it: &Wanted| {
        FetchPartition::default()
            .with_partition(it.partition.partition)
            .with_current_leader_epoch(it.leader_epoch)
            .with_fetch_offset(it.position.offset)
            .with_last_fetched_epoch(it.position.leader_epoch)
            .with_partition_max_bytes(settings.partition_max_bytes)
    };
    let topics = wanted.chunk_by(|a, b| a.topic_id == b.topic_id).map(|run| {
        FetchTopic::default()
            .with_topic_id(run[0].topic_id)
            .with_partitions(run.iter().map(partition).collect())
    });
    FetchRequest::default()
        .with_max_wait_ms(settings.fetch_max_wait_ms)
        .with_min_bytes(settings.fetch_min_bytes)
        .with_max_bytes(settings.fetch_max_bytes)
        .with_isolation_level(settings.isolation_level as i8)
        .with_rack_id(text(settings.rack.as_deref().unwrap_or_default()))
        .with_topics(topics.collect())
}

fn receive(
    progress: &mut Progress,
    wanted: Vec<Wanted>,
    response: ClusterResult<FetchResponse>,
) -> ClusterResult<()> {
    let response = response.and_then(|it| check(it.error_code, None).map(|()| it));
    let mut answers = HashMap::new();
    for topic in unless_transient(response)?
        .into_iter()
        .flat_map(|it| it.responses)
    {
        let id = topic.topic_id;
        answers.extend(
            topic
                .partitions
                .into_iter()
                .map(|it| ((id, it.partition_index), it)),
        );
    }
    for it in wanted {
        // A rebalance, or the response of a new leader, may have overtaken this response.
        let is_current = |followed: &&mut Followed| {
            followed.next == Next::At(it.position) && followed.topic_id == it.topic_id && !followed.is_revoked
        };
        let Some(followed) = progress.partitions.get_mut(&it.partition).filter(is_current) else {
            continue;
        };
        let fetched = match answers.remove(&(it.topic_id, it.partition.partition)) {
            Some(answer) => apply(followed, &it, answer, &progress.settings)?,
            None => {
                followed.leader = None;
                None
            }
        };
        progress.needs_metadata |= followed.leader.is_none();
        progress.needs_positions |= !matches!(followed.next, Next::At(_));
        if let Some(fetched) = fetched {
            progress.served_count += 1;
            followed.last_served = progress.served_count;
            progress.queued_bytes += fetched.size;
            progress.queue.push_back(fetched);
        }
    }
    Ok(())
}

fn apply(
    followed: &mut Followed,
    wanted: &Wanted,
    answer: PartitionData,
    settings: &ConsumerSettings,
) -> ClusterResult<Option<Fetched>> {
    let (partition, offset) = (&wanted.partition, wanted.position.offset);
    let may_reset = settings.offset_reset != OffsetReset::None;
    let out_of_range = |message| Err(ClusterError::api(ErrorCode::OffsetOutOfRange, message));
    match check(answer.error_code, None) {
        Ok(()) if answer.diverging_epoch.end_offset >= 0 => {
            let shared_end = answer.diverging_epoch.end_offset;
            if shared_end < offset && !may_reset {
                return out_of_range(format!(
                    "{partition} was truncated from {offset} to {shared_end}."
                ));
            }
            followed.next = Next::At(Position {
                offset: shared_end.min(offset),
                leader_epoch: answer.diverging_epoch.epoch,
            });
            if followed.end != i64::MAX {
                followed.end = followed.end.min(shared_end);
            }
        }
        Ok(()) if answer.preferred_read_replica.0 >= 0 => {
            followed.read_replica = Some(answer.preferred_read_replica.0);
        }
        Ok(()) => {
            let bytes = answer.records.unwrap_or_default();
            let mut fetched = Fetched::new(
                partition.clone(),
                offset..followed.end,
                bytes,
                settings.checks_crcs,
            )?;
            if settings.isolation_level == IsolationLevel::ReadCommitted {
                let aborted = answer.aborted_transactions.iter().flatten();
                fetched.hide_aborted(aborted.map(|it| (it.first_offset, it.producer_id.0)));
            }
            if fetched.next_fetch.offset > offset {
                followed.next = Next::At(fetched.next_fetch);
                return Ok(Some(fetched));
            }
        }
        // Only the leader's word counts.
        Err(_) if followed.read_replica.is_some() => followed.leader = None,
        Err(error) => match error.code() {
            ErrorCode::OffsetOutOfRange if may_reset => followed.next = Next::Reset(settings.offset_reset),
            ErrorCode::OffsetOutOfRange => {
                return out_of_range(format!("The offset {offset} is out of range for {partition}."));
            }
            code @ ErrorCode::CorruptMessage => {
                return Err(ClusterError::api(
                    code,
                    format!("{partition} is corrupt at offset {offset}."),
                ));
            }
            code if is_transient(&error) || code == ErrorCode::UnknownServerError => followed.leader = None,
            _ => return Err(about_topic(error, &partition.topic)),
        },
    }
    Ok(None)
}

#[cfg(test)]
#[path = "fetcher_test.rs"]
mod fetcher_test;
