//! Reads batches as they lie in a log, from Kafka 2.1 or later. Aborted records and markers come too.
//!
//! ```text
//! session        fetches many partitions of one leader, again and again
//! pace           limits what all sessions fetch
//! records        walks over the records of one partition
//! confirmation   checks the metadata of one broker against that of others
//! vanished       tells a deleted topic from a hidden one
//! witnesses      chooses the brokers that those two ask
//! trust          tells a running process whether it may believe one broker
//! ```
//!
//! A *witness* is a broker whose metadata is compared with that of the broker which the client asks. An
//! *agreement* begins with a confirmation, and ends when the client hears of another list of brokers. It is
//! *in doubt* once a later confirmation has failed.

pub mod confirmation;
pub(crate) mod pace;
pub mod records;
pub mod session;
pub mod trust;
pub mod vanished;
pub mod witnesses;
#[cfg(test)]
mod witnesses_test;

use std::collections::BTreeMap;
use std::ops::Range;

use uuid::Uuid;

use crate::outcomes::{Level, Message};
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::{
    ByPartition, Cluster, ClusterError, ClusterResult, Metadata, Route, Topic, by_topic, check,
};
use kavka_concepts::TopicPartition;
use kavka_concepts::ids::uuid_text;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::MetadataRequest;
use kavka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kavka_protocol::messages::{BrokerId, OffsetForLeaderEpochRequest};
use kavka_protocol::special_timestamps::EARLIEST;
use kavka_protocol::special_timestamps::LATEST;

pub type Offsets = BTreeMap<TopicPartition, i64>;

/// A partition under one leader. A request to it fails once that has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    pub name: TopicPartition,
    /// An old broker gives the nil id, and the epoch -1.
    pub topic_id: Uuid,
    pub leader: i32,
    pub epoch: i32,
}

impl Place {
    pub fn of(metadata: &Metadata, name: &TopicPartition) -> ClusterResult<Self> {
        let partition = metadata.partition(name).map_err(|error| about(name, &error))?;
        let leaderless =
            || ClusterError::api(ErrorCode::LeaderNotAvailable, format!("{name} has no leader."));
        Ok(Self {
            name: name.clone(),
            topic_id: metadata.topic(&name.topic)?.id,
            leader: partition.leader.ok_or_else(leaderless)?,
            epoch: partition.leader_epoch,
        })
    }
}

pub fn about(subject: impl std::fmt::Display, error: &ClusterError) -> ClusterError {
    ClusterError::api(error.code(), format!("{subject}: {error}"))
}

pub fn silence(name: &TopicPartition, offset: i64) -> ClusterError {
    ClusterError::Unanswered(format!(
        "{name} does not serve offset {offset} yet. Its storage may be slow. If instead compaction has removed \
         the last records of that log, write one more to it, or give --accept-gaps {}.",
        name.topic
    ))
}

pub fn accepted_gap(name: &TopicPartition, offsets: Range<i64>) -> Message {
    let (first, last) = (offsets.start, offsets.end - 1);
    Level::Warning.of(format!(
        "The offsets {first} to {last} of {name} are left out, as --accept-gaps allows."
    ))
}

/// The id as the state holds it.
pub fn id_of(topic: &Topic) -> Option<String> {
    (!topic.id.is_nil()).then(|| uuid_text(topic.id))
}

/// False only if ids prove that this is another topic.
pub fn may_be(topic: &Topic, id: &Option<String>) -> bool {
    id.is_none() || topic.id.is_nil() || id_of(topic) == *id
}

/// False if the topic that was `listed` has since been deleted, recreated or hidden.
pub fn is_still_shown(later: &Metadata, name: &str, listed: &Topic) -> bool {
    later.topic(name).is_ok_and(|it| may_be(it, &id_of(listed)))
}

/// `named` must have been asked for this very topic. Only then does Kafka say if it is merely hidden.
pub fn is_deleted(named: &Metadata, name: &str, id: &Option<String>) -> bool {
    match named.topic(name) {
        Ok(found) => !may_be(found, id),
        // The user may have chosen a name that no topic can have.
        Err(error) => matches!(
            error.code(),
            ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException
        ),
    }
}

pub fn partitions_of(name: &str, topic: &Topic) -> Vec<TopicPartition> {
    let name = std::sync::Arc::<str>::from(name);
    topic
        .partitions
        .iter()
        .map(|it| TopicPartition::new(name.clone(), it.index))
        .collect()
}

/// The answer for one partition, with its name in an error.
pub fn answer_for<T: Clone>(answers: &ByPartition<T>, name: &TopicPartition) -> ClusterResult<T> {
    let answer = answers.get(name).ok_or_else(|| ClusterError::left_out(name))?;
    answer.clone().map_err(|error| about(name, &error))
}

/// `timestamp` is `EARLIEST` or `LATEST`.
pub async fn some_offsets(
    cluster: &Cluster,
    names: &[TopicPartition],
    timestamp: i64,
) -> ClusterResult<ByPartition<i64>> {
    let mut answers =
        Box::pin(cluster.list_offsets(names.to_vec(), timestamp, IsolationLevel::ReadUncommitted)).await?;
    // Any copy would seem to have reached an end that the broker does not know.
    for unknown in answers
        .values_mut()
        .filter(|it| timestamp == LATEST && matches!(it, Ok(..0)))
    {
        *unknown = Err(ErrorCode::OffsetNotAvailable.into());
    }
    Ok(answers)
}

/// Like [`some_offsets`], but the error of one partition fails the call.
pub async fn offsets(cluster: &Cluster, names: &[TopicPartition], timestamp: i64) -> ClusterResult<Offsets> {
    let answers = some_offsets(cluster, names, timestamp).await?;
    names
        .iter()
        .map(|name| Ok((name.clone(), answer_for(&answers, name)?)))
        .collect()
}

/// Whether each log begins with a record from before `at_ms`, to judge by its timestamp.
pub async fn old_beginnings(
    cluster: &Cluster,
    names: &[TopicPartition],
    at_ms: i64,
) -> ClusterResult<ByPartition<bool>> {
    // In this order, a first record that arrives between the two answers does not seem old.
    let first = some_offsets(cluster, names, 0).await?;
    let later = some_offsets(cluster, names, at_ms.max(0)).await?;
    let judge = |name: &TopicPartition| {
        (
            name.clone(),
            is_old(answer_for(&first, name), answer_for(&later, name)),
        )
    };
    Ok(names.iter().map(judge).collect())
}

/// It takes the offsets of a log's first record and of its first since some time. Each is -1 without one.
fn is_old(first: ClusterResult<i64>, later: ClusterResult<i64>) -> ClusterResult<bool> {
    let first = first?;
    Ok(first >= 0 && later? != first)
}

/// Asks the one leader of these places where an epoch ends. An answer holds the highest epoch up to that one
/// which the log has, and its end. Both are -1 if the leader does not know.
pub(crate) async fn epoch_ends(
    cluster: &Cluster,
    wanted: &[(&Place, i32)],
) -> ClusterResult<ByPartition<(i32, i64)>> {
    let mut ends = ByPartition::new();
    let Some((first, _)) = wanted.first() else {
        return Ok(ends);
    };
    let entries = wanted.iter().map(|(place, epoch)| {
        let entry = OffsetForLeaderPartition::default().with_partition(place.name.partition);
        (
            &place.name,
            entry
                .with_current_leader_epoch(place.epoch)
                .with_leader_epoch(*epoch),
        )
    });
    let topics = by_topic(entries).map(|(name, entries)| {
        OffsetForLeaderTopic::default()
            .with_topic(name)
            .with_partitions(entries)
    });
    let request = OffsetForLeaderEpochRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(topics.collect());
    for topic in cluster
        .send_once(i16::MAX, Route::Node(first.leader), |_| request)
        .await?
        .topics
    {
        for answer in &topic.partitions {
            let end = check(answer.error_code, None).map(|()| (answer.leader_epoch, answer.end_offset));
            ends.insert(TopicPartition::new(topic.topic.as_str(), answer.partition), end);
        }
    }
    Ok(ends)
}

/// The start and the end of each log.
pub async fn spans(cluster: &Cluster, names: &[TopicPartition]) -> ClusterResult<ByPartition<Range<i64>>> {
    let starts = some_offsets(cluster, names, EARLIEST).await?;
    let ends = some_offsets(cluster, names, LATEST).await?;
    let span = |name| Ok(answer_for(&starts, name)?..answer_for(&ends, name)?);
    Ok(names.iter().map(|name| (name.clone(), span(name))).collect())
}

pub async fn cluster_id(cluster: &Cluster) -> ClusterResult<String> {
    let request = |_| MetadataRequest::default().with_topics(Some(Vec::new()));
    Ok(cluster
        .call(Route::Any, request, Ok)
        .await?
        .cluster_id
        .unwrap_or_default()
        .to_string())
}

#[cfg(test)]
mod reading_test {
    use super::*;

    #[test]
    fn only_a_log_that_answers_is_old_or_young() {
        let silent = || Err(ErrorCode::LeaderNotAvailable.into());
        for (first, later, expected) in [
            (Ok(0), Ok(5), Some(true)),
            (Ok(3), Ok(-1), Some(true)),
            (Ok(0), Ok(0), Some(false)),
            (Ok(-1), Ok(0), Some(false)),
            (Ok(0), silent(), None),
            (silent(), silent(), None),
        ] {
            assert_eq!(is_old(first, later).ok(), expected);
        }
    }
}
