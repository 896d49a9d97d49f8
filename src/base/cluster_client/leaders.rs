//! Sends a request about many partitions to their leaders, and follows leaders that move.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::{Cluster, ClusterError, ClusterResult, Metadata, Route, topic_name};
use kavka_concepts::TopicPartition;
use kavka_protocol::messages::TopicName;
use kavka_protocol::{ErrorCode, Request};

pub type ByPartition<T> = BTreeMap<TopicPartition, ClusterResult<T>>;

struct LeaderReply<Response> {
    /// False if there was no connection, so that the request cannot have taken effect.
    was_sent: bool,
    response: ClusterResult<Response>,
}

/// Why some partitions need another attempt.
struct RetryReason<'a> {
    partition: Option<&'a TopicPartition>,
    error: ClusterError,
}

impl Cluster {
    /// Each leader gets the request that `build` makes of its partitions, and `read` splits its response.
    /// Each of `partitions` has an entry in the result. One that does not exist fails at once.
    /// The first argument of `build` is the request's version.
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
        let mut open: BTreeSet<TopicPartition> = partitions.into_iter().collect();
        let (mut results, mut retry) = (BTreeMap::new(), self.retry());
        if open.is_empty() {
            return Ok(results);
        }
        let last_failure = loop {
            let mut topics: Vec<&str> = open.iter().map(|partition| &*partition.topic).collect();
            topics.dedup();
            let metadata = match self.metadata(Some(&topics)).await {
                Ok(metadata) => metadata,
                // The whole call fails only if no answer would be lost by that.
                Err(error) if results.is_empty() => return Err(error),
                Err(error) => break error,
            };
            let by_leader = group_by_leader(&metadata, &open, &mut results);
            let requests = by_leader
                .iter()
                .map(|(leader, led)| self.send_to_leader(*leader, led, &build));
            let replies = join_all(requests).await;
            let reason = store_final_answers(&by_leader, replies, may_repeat, &read, &mut results);
            open.retain(|partition| !results.contains_key(partition));
            if open.is_empty() {
                return Ok(results);
            }
            let failed_partition = reason.partition.or(open.first());
            if let Err(timeout) = retry.pause_for(failed_partition, &reason.error).await {
                break timeout;
            }
        };
        results.extend(
            open.into_iter()
                .map(|partition| (partition, Err(last_failure.clone()))),
        );
        Ok(results)
    }

    async fn send_to_leader<R: Request>(
        &self,
        leader: i32,
        led: &[TopicPartition],
        build: &impl Fn(i16, &[TopicPartition]) -> R,
    ) -> LeaderReply<R::Response> {
        let peer = match self.connect(Route::Node(leader)).await {
            Ok(peer) => peer,
            Err(error) => {
                return LeaderReply {
                    was_sent: false,
                    response: Err(error),
                };
            }
        };
        let max_version = i16::MAX;
        let response = self
            .exchange(peer, max_version, |version| build(version, led))
            .await;
        LeaderReply {
            was_sent: true,
            response,
        }
    }
}

/// Puts each answer into `results`, except for the errors after which the request is repeated. Returns the
/// last of those errors. `replies` has the order of `by_leader`.
fn store_final_answers<'a, Response, T>(
    by_leader: &'a BTreeMap<i32, Vec<TopicPartition>>,
    replies: Vec<LeaderReply<Response>>,
    may_repeat: fn(ErrorCode) -> bool,
    read: &impl Fn(Response) -> ByPartition<T>,
    results: &mut ByPartition<T>,
) -> RetryReason<'a> {
    // Unless a request fails, the partitions that stay open are those without a leader.
    let mut reason = RetryReason {
        partition: None,
        error: ClusterError::from(ErrorCode::LeaderNotAvailable),
    };
    for (led, reply) in by_leader.values().zip(replies) {
        let repeats = if reply.was_sent {
            may_repeat
        } else {
            ErrorCode::is_retriable
        };
        let mut answers = reply.response.map(read);
        for partition in led {
            match take_answer(&mut answers, partition) {
                Err(error) if repeats(error.code()) => {
                    reason.partition = Some(partition);
                    reason.error = error;
                }
                answer => {
                    results.insert(partition.clone(), answer);
                }
            }
        }
    }
    reason
}

/// If the whole request has failed, its error is the answer for each partition.
fn take_answer<T>(
    answers: &mut ClusterResult<ByPartition<T>>,
    partition: &TopicPartition,
) -> ClusterResult<T> {
    match answers {
        Ok(answers) => answers
            .remove(partition)
            .unwrap_or_else(|| Err(ClusterError::left_out(partition))),
        Err(error) => Err(error.clone()),
    }
}

/// Leaves out the partitions that have no leader now. A partition whose look-up has failed for another
/// reason, such as an unknown topic, gets its error in `results`.
fn group_by_leader<T>(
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
            Err(error) => {
                results.insert(partition.clone(), Err(not_found(partition, error)));
            }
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
pub fn by_topic<'a, T>(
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
