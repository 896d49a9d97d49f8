//! Sends a request about many partitions to their leaders, and follows leaders that move.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::{Cluster, ClusterError, ClusterResult, Route, topic_name};
use crate::log::TopicPartition;
use crate::protocol::messages::TopicName;
use crate::protocol::{ErrorCode, Request};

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
        let mut open: BTreeSet<TopicPartition> = partitions.into_iter().collect();
        let (mut results, mut retry) = (BTreeMap::new(), self.retry());
        while !open.is_empty() {
            let mut topics: Vec<&str> = open.iter().map(|partition| &*partition.topic).collect();
            topics.dedup();
            let metadata = self.metadata(Some(&topics)).await?;
            let mut by_leader = BTreeMap::<i32, Vec<TopicPartition>>::new();
            let mut failure = ClusterError::from(ErrorCode::LeaderNotAvailable);
            for partition in &open {
                match metadata.partition(partition).map(|found| found.leader) {
                    Ok(Some(leader)) => by_leader.entry(leader).or_default().push(partition.clone()),
                    Ok(None) => {}
                    Err(error) if error.code() == ErrorCode::LeaderNotAvailable => {}
                    Err(error) => drop(results.insert(partition.clone(), Err(not_found(partition, error)))),
                }
            }
            let build = &build;
            let requests = by_leader.iter().map(|(leader, led)| {
                self.send_once(i16::MAX, Route::Node(*leader), move |version| build(version, led))
            });
            for (led, response) in by_leader.values().zip(join_all(requests).await) {
                let mut answers = response.map(&read);
                for partition in led {
                    let answer = match &mut answers {
                        Ok(answers) => answers
                            .remove(partition)
                            .unwrap_or_else(|| Err(left_out(partition))),
                        Err(error) => Err(error.clone()),
                    };
                    match answer {
                        Err(error) if error.code().is_retriable() => failure = error,
                        answer => drop(results.insert(partition.clone(), answer)),
                    }
                }
            }
            open.retain(|partition| !results.contains_key(partition));
            if !open.is_empty()
                && let Err(timeout) = retry.pause(&failure).await
            {
                results.extend(
                    open.into_iter()
                        .map(|partition| (partition, Err(timeout.clone()))),
                );
                break;
            }
        }
        Ok(results)
    }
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

fn left_out(partition: &TopicPartition) -> ClusterError {
    ClusterError::Invalid(format!("The response says nothing about {partition}."))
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
