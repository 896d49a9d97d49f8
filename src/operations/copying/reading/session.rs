//! Fetches from one leader in a fetch session, so that idle partitions cost neither side anything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use super::{Place, about};
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult, Route, check, topic_name};
use kavka_concepts::TopicPartition;
use kavka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kavka_protocol::messages::{FetchRequest, FetchResponse};

const LAST_VERSION_WITH_NAMES: i16 = 12;
/// A request with this epoch lists all partitions, closes the session that it names, and opens another.
const OPENING_EPOCH: i32 = 0;
const NO_SESSION_EPOCH: i32 = -1;
/// Before Kafka 3.1, a session is a hash table by topic name and partition, in which names such as `load-10`
/// and `load-11` collide. With thousands of those, the broker needs minutes for a fetch in a session.
const NAMES_IN_A_SESSION_MAX: usize = 1000;

#[derive(Debug, Clone)]
pub struct Fetched {
    /// The last batch may be torn.
    pub batches: Bytes,
    pub log_start: i64,
    pub(crate) high_watermark: i64,
}

#[derive(Default)]
pub struct Response {
    /// The partitions with news.
    pub partitions: Vec<(TopicPartition, ClusterResult<Fetched>)>,
    pub(crate) throttle: Duration,
    /// False if a throttle may have kept news back.
    pub(crate) has_all_news: bool,
}

#[derive(Default)]
pub(crate) struct Session {
    id: i32,
    epoch: i32,
    wanted: BTreeMap<TopicPartition, (Place, i64)>,
    /// The partitions whose offset the leader does not know yet.
    moved: BTreeSet<TopicPartition>,
    names: BTreeMap<Uuid, Arc<str>>,
    /// True if the last request has named its topics, so that it could not tell one that was made anew.
    goes_by_name: bool,
    partition_bytes_max: Option<i32>,
    /// The size of the batches in the last response.
    pub(super) last_bytes: usize,
}

impl Response {
    pub fn bytes(&self) -> usize {
        self.partitions
            .iter()
            .flat_map(|(_, it)| it)
            .map(|it| it.batches.len())
            .sum()
    }
}

impl Session {
    /// True if the next fetch fails after a restart of the leader, and for a topic that was made anew.
    pub(crate) fn notices_other_log(&self) -> bool {
        self.epoch > OPENING_EPOCH && !self.goes_by_name
    }

    /// All places must have one leader.
    pub(crate) fn want(&mut self, place: &Place, offset: i64) {
        if self
            .wanted
            .insert(place.name.clone(), (place.clone(), offset))
            .is_none()
        {
            self.epoch = OPENING_EPOCH;
        }
        self.moved.insert(place.name.clone());
    }

    pub fn forget(&mut self, name: &TopicPartition) {
        self.wanted.remove(name);
        self.epoch = OPENING_EPOCH;
    }

    /// Makes one attempt. The first batch comes whole even if it is above `bytes_max`.
    pub async fn fetch(
        &mut self,
        cluster: &Cluster,
        bytes_max: i32,
        wait: Duration,
    ) -> ClusterResult<Response> {
        let Some(leader) = self.wanted.values().next().map(|(place, _)| place.leader) else {
            return Ok(Response::default());
        };
        let mut listed = Vec::from_iter(std::mem::take(&mut self.moved));
        if self.epoch <= OPENING_EPOCH {
            self.names = self
                .wanted
                .values()
                .map(|(place, _)| (place.topic_id, place.name.topic.clone()))
                .collect();
            listed = self.wanted.keys().cloned().collect();
            // A leader that grants no session serves in this order, so each partition must come first at
            // times.
            listed.rotate_left(fastrand::usize(..self.wanted.len()));
        }
        let max_version = match self.names.contains_key(&Uuid::nil()) {
            true => LAST_VERSION_WITH_NAMES,
            false => i16::MAX,
        };
        let epoch = std::mem::replace(&mut self.epoch, OPENING_EPOCH);
        let build = |version| {
            self.goes_by_name = version <= LAST_VERSION_WITH_NAMES;
            FetchRequest::default()
                .with_session_id(self.id)
                .with_session_epoch(self.epoch_to_send(epoch))
                .with_min_bytes(1)
                .with_max_bytes(bytes_max)
                .with_max_wait_ms(wait.as_millis() as i32)
                .with_topics(self.topics(&listed, self.partition_bytes_max.unwrap_or(bytes_max)))
        };
        let response = Box::pin(cluster.send_once(max_version, Route::Node(leader), build)).await?;
        // The loss of the session is an error too, because the leader may have restarted with another log.
        check(response.error_code, None)?;
        self.id = response.session_id;
        if self.id != 0 {
            self.epoch = epoch.checked_add(1).unwrap_or(1);
        }
        Ok(self.read(response))
    }

    fn epoch_to_send(&self, epoch: i32) -> i32 {
        let is_too_wide = self.goes_by_name && self.wanted.len() > NAMES_IN_A_SESSION_MAX;
        match epoch {
            OPENING_EPOCH if is_too_wide => NO_SESSION_EPOCH,
            epoch => epoch,
        }
    }

    fn topics(&self, listed: &[TopicPartition], bytes_max: i32) -> Vec<FetchTopic> {
        let topics = listed.chunk_by(|one, next| one.topic == next.topic).map(|names| {
            let mut topic = FetchTopic::default();
            for (place, offset) in names.iter().filter_map(|name| self.wanted.get(name)) {
                match self.goes_by_name {
                    true => topic.topic = topic_name(&place.name.topic),
                    false => topic.topic_id = place.topic_id,
                }
                let partition = FetchPartition::default()
                    .with_partition(place.name.partition)
                    .with_current_leader_epoch(place.epoch);
                topic.partitions.push(
                    partition
                        .with_fetch_offset(*offset)
                        .with_partition_max_bytes(bytes_max),
                );
            }
            topic
        });
        topics.collect()
    }

    fn read(&self, response: FetchResponse) -> Response {
        let mut partitions = Vec::new();
        for topic in response.responses {
            let known = self.names.get(&topic.topic_id).filter(|_| !self.goes_by_name);
            let name = known.cloned().unwrap_or_else(|| topic.topic.as_str().into());
            for answer in topic.partitions {
                let partition = TopicPartition::new(name.clone(), answer.partition_index);
                let checked = check(answer.error_code, None).map_err(|error| about(&partition, &error));
                let fetched = checked.map(|()| Fetched {
                    batches: answer.records.unwrap_or_default(),
                    log_start: answer.log_start_offset,
                    high_watermark: answer.high_watermark,
                });
                partitions.push((partition, fetched));
            }
        }
        Response {
            partitions,
            has_all_news: response.throttle_time_ms <= 0,
            throttle: Duration::from_millis(response.throttle_time_ms.max(0) as u64),
        }
    }
}

/// Makes one attempt at the one leader of these places, without a session.
pub async fn fetch_together<'p>(
    cluster: &Cluster,
    wanted: impl IntoIterator<Item = (&'p Place, i64)>,
    bytes_max: i32,
    partition_bytes_max: i32,
    wait: Duration,
) -> ClusterResult<Response> {
    let mut session = Session::default();
    wanted
        .into_iter()
        .for_each(|(place, offset)| session.want(place, offset));
    (session.epoch, session.partition_bytes_max) = (NO_SESSION_EPOCH, Some(partition_bytes_max));
    let response = session.fetch(cluster, bytes_max, wait).await?;
    if !response.throttle.is_zero() {
        tokio::time::sleep(response.throttle).await;
    }
    Ok(response)
}

/// Fetches one partition without a session. An empty answer is not the work of a throttle.
pub async fn fetch_alone(
    cluster: &Cluster,
    place: &Place,
    offset: i64,
    bytes_max: i32,
    wait: Duration,
) -> ClusterResult<Fetched> {
    let mut retry = cluster.retry();
    loop {
        let mut response = fetch_together(cluster, [(place, offset)], bytes_max, bytes_max, wait).await?;
        match response
            .partitions
            .pop()
            .map(|(_, fetched)| fetched)
            .transpose()?
        {
            Some(fetched) if response.throttle.is_zero() || !fetched.batches.is_empty() => {
                return Ok(fetched);
            }
            _ => {
                retry
                    .pause(&ClusterError::Unanswered(format!(
                        "the fetches of {} are throttled",
                        place.name
                    )))
                    .await?
            }
        }
    }
}

#[cfg(test)]
mod session_test {
    use super::*;

    #[test]
    fn old_broker_is_asked_for_no_wide_session() {
        for (goes_by_name, partitions, expected) in [(true, 1000, 0), (true, 1001, -1), (false, 1001, 0)] {
            let mut session = Session::default();
            session.goes_by_name = goes_by_name;
            for index in 0..partitions {
                let place = Place {
                    name: TopicPartition::new("wide", index),
                    topic_id: Uuid::nil(),
                    leader: 1,
                    epoch: 0,
                };
                session.want(&place, 0);
            }
            assert_eq!(session.epoch_to_send(session.epoch), expected);
        }
    }
}
