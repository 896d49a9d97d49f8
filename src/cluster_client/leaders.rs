//! Sends a request about many partitions to their leaders, and follows leaders that move.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::{Cluster, ClusterError, ClusterResult, Metadata, Route, topic_name};
use crate::common::TopicPartition;
use crate::protocol::messages::TopicName;
use crate::protocol::{ErrorCode, Request};
use crate::stable_sort::CollectByInsert;

pub(crate) type ByPartition<T> = BTreeMap<TopicPartition, ClusterResult<T>>;

impl Cluster {
    /// Each leader gets the request that `build` makes of its partitions, and `read` splits its response.
    /// Each of `partitions` has an entry in the result. One that does not exist fails at once.
    pub(crate) async fn call_leaders<R: Request, T>(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
        build: impl Fn(i16, &[TopicPartition]) -> R,
        read: impl Fn(R::Response) -> ByPartition<T>,
    ) -> ClusterResult<ByPartition<T>> {
        self.call_leaders_repeating(ErrorCode::is_retriable, partitions, build, read)
            .await
    }

    /// Like [`Self::call_leaders`], for a request that does harm if it takes effect twice. Once it was sent,
    /// it is sent again only after the errors that `may_repeat` accepts.
    pub(crate) async fn call_leaders_repeating<R: Request, T>(
        &self,
        may_repeat: fn(ErrorCode) -> bool,
        partitions: impl IntoIterator<Item = TopicPartition>,
        build: impl Fn(i16, &[TopicPartition]) -> R,
        read: impl Fn(R::Response) -> ByPartition<T>,
    ) -> ClusterResult<ByPartition<T>> {
        // `open` holds the partitions without a final answer. Each attempt looks up their leaders anew.
        let mut open: BTreeSet<TopicPartition> = partitions.into_iter().collect_by_insert();
        let (mut results, mut retry) = (BTreeMap::new(), self.retry());
        if open.is_empty() {
            return Ok(results);
        }
        let last_failure = loop {
            let mut topics: Vec<&str> = open.iter().map(|partition| &*partition.topic).collect();
            topics.dedup();
            let metadata = match self.metadata(Some(&topics)).await {
                Ok(metadata) => metadata,
                Err(error) if results.is_empty() => return Err(error),
                Err(error) => break error,
            };
            let by_leader = by_leader(&metadata, &open, &mut results);
            let (mut failed, mut failure) = (None, ClusterError::from(ErrorCode::LeaderNotAvailable));
            let build = &build;
            // Each gives whether the request was sent, and the response. `i16::MAX` allows any version.
            let requests = by_leader.iter().map(|(leader, led)| async move {
                let peer = match self.connect(Route::Node(*leader)).await {
                    Ok(peer) => peer,
                    Err(error) => return (false, Err(error)),
                };
                (
                    true,
                    self.exchange(peer, i16::MAX, |version| build(version, led)).await,
                )
            });
            for (led, (was_sent, response)) in by_leader.values().zip(join_all(requests).await) {
                let repeats = if was_sent {
                    may_repeat
                } else {
                    ErrorCode::is_retriable
                };
                let mut answers = response.map(&read);
                for partition in led {
                    let answer = match &mut answers {
                        Ok(answers) => answers
                            .remove(partition)
                            .unwrap_or_else(|| Err(ClusterError::left_out(partition))),
                        Err(error) => Err(error.clone()),
                    };
                    match answer {
                        Err(error) if repeats(error.code()) => (failed, failure) = (Some(partition), error),
                        answer => drop(results.insert(partition.clone(), answer)),
                    }
                }
            }
            open.retain(|partition| !results.contains_key(partition));
            if open.is_empty() {
                return Ok(results);
            }
            if let Err(timeout) = retry.pause_for(failed.or(open.first()), &failure).await {
                break timeout;
            }
        };
        results.extend(
            open.into_iter()
                .map(|partition| (partition, Err(last_failure.clone()))),
        );
        Ok(results)
    }
}

/// Leaves out the partitions that have no leader now. Those that can have none get their error in `results`.
fn by_leader<T>(
    metadata: &Metadata,
    open: &BTreeSet<TopicPartition>,
    results: &mut ByPartition<T>,
) -> BTreeMap<i32, Vec<TopicPartition>> {
    let mut by_leader = BTreeMap::<i32, Vec<TopicPartition>>::new();
    for partition in open {
        match metadata.partition(partition).map(|found| found.leader) {
            Ok(Some(leader)) => by_leader.entry(leader).or_default().push(partition.clone()),
            Ok(None) => {}
            Err(error) if error.code() == ErrorCode::LeaderNotAvailable => {}
            Err(error) => drop(results.insert(partition.clone(), Err(not_found(partition, error)))),
        }
    }
    by_leader
}

/// Words a failed look-up of a leader as Kafka's admin client does.
fn not_found(partition: &TopicPartition, error: ClusterError) -> ClusterError {
    let cause = match error.code() {
        ErrorCode::TopicAuthorizationFailed => "topic authorization failure".to_owned(),
        ErrorCode::InvalidTopicException => format!("invalid topic `{}`", partition.topic),
        _ => return error,
    };
    let message = format!("Failed to fetch metadata for partition {partition} due to {cause}");
    ClusterError::api(error.code(), message)
}

/// Groups the entries of partitions by their topic, as requests list them.
pub(crate) fn by_topic<'a, T>(
    entries: impl IntoIterator<Item = (&'a TopicPartition, T)>,
) -> impl Iterator<Item = (TopicName, Vec<T>)> {
    let mut topics = BTreeMap::<&str, Vec<T>>::new();
    for (partition, entry) in entries {
        topics.entry(&partition.topic).or_default().push(entry);
    }
    topics
        .into_iter()
        .map(|(name, entries)| (topic_name(name), entries))
}
