//! A share session with one leader: it fetches, waits until the records are confirmed, and acknowledges them.
//!
//! The tool that uses the consumer *confirms* records when they have reached their destination, such as
//! stdout. A *delivery* holds the records that one response has acquired of one partition.
//!
//! Acknowledgements travel in requests of their own, so a fetch can be cancelled without losing any. The
//! leader releases whatever is not acknowledged when the session closes.

use std::collections::BTreeSet;
use std::time::Duration;

use uuid::Uuid;

use super::delivery::{AcknowledgedRun, Delivery};
use super::{ShareConsumer, ShareState};
use crate::client::Peer;
use crate::cluster_client::consumer::fetcher::send_to_broker;
use crate::cluster_client::consumer::group::LEAVE_TIMEOUT;
use crate::cluster_client::consumer::records::Fetched;
use crate::cluster_client::consumer::watched::Pace;
use crate::cluster_client::consumer::{about_topic, is_transient};
use crate::cluster_client::{ClusterError, ClusterResult, check, text};
use crate::common::TopicPartition;
use crate::protocol::ErrorCode;
use crate::protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use crate::protocol::messages::share_fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use crate::protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse};
use crate::stable_sort::CollectByInsert;

const OPENING_EPOCH: i32 = 0;
const CLOSING_EPOCH: i32 = -1;
/// With a limit on the records, the sessions fetch in turns. A fetch then waits only this long, so that a
/// leader without records does not hold up the others.
const TURN_WAIT_MS: i32 = 50;

pub(super) struct Session<'a> {
    consumer: &'a ShareConsumer,
    leader: i32,
    /// The connection. A request takes it out while it runs, so it is `None` after a failed or cancelled one.
    peer: Option<Peer>,
    epoch: i32,
    /// The topic id and the index of each partition that the leader has in the session.
    partitions: BTreeSet<(Uuid, i32)>,
    pace: Pace,
}

impl<'a> Session<'a> {
    pub(super) fn new(consumer: &'a ShareConsumer, leader: i32) -> Self {
        Self {
            consumer,
            leader,
            peer: None,
            epoch: OPENING_EPOCH,
            partitions: BTreeSet::new(),
            pace: Pace::new(),
        }
    }

    /// Runs until the consumer stops. The error is that of the first acknowledgement that has failed.
    pub(super) async fn run(mut self) -> ClusterResult<()> {
        let (consumer, leader) = (self.consumer, self.leader);
        let is_confirmed = |state: &ShareState| {
            state
                .deliveries
                .iter()
                .all(|it| it.leader != leader || it.is_confirmed)
        };
        let mut acknowledged = Ok(());
        loop {
            let round = async {
                let _turn = match consumer.state.get(|state| state.records_left.is_some()) {
                    true => consumer.fetch_turn.acquire().await.ok(),
                    false => None,
                };
                let fetched = self.fetch().await;
                consumer.state.until(is_confirmed).await;
                fetched
            };
            let fetched = tokio::select! {
                biased;
                () = consumer.state.until(|state| state.is_stopping) => break,
                fetched = round => fetched,
            };
            acknowledged = acknowledged.and(self.acknowledge(self.epoch).await);
            if let Err(error) = fetched {
                self.recover(error).await;
            }
            let has_work = |state: &ShareState| {
                let is_leader = state.led_partitions().any(|it| it.0 == leader);
                is_leader && state.records_left != Some(0) && state.failure.is_none()
            };
            consumer
                .state
                .until(|state| state.is_stopping || has_work(state))
                .await;
        }
        // The consumer has stopped. Without partitions, the leader has no session to close.
        if self.partitions.is_empty() {
            return acknowledged;
        }
        if self.peer.is_some() {
            return acknowledged.and(self.acknowledge(CLOSING_EPOCH).await);
        }
        // A fetch was cancelled. The leader would notice the closed connection only when that fetch ends.
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.acknowledge(CLOSING_EPOCH)).await;
        acknowledged
    }

    /// After a transient error, asks for new metadata and pauses. Any other error fails the consumer.
    async fn recover(&mut self, error: ClusterError) {
        // UNKNOWN_SERVER_ERROR is retried only if a broker sent it. Errors of this client have that code too,
        // but time does not heal them.
        let is_brokers_fault =
            matches!(&error, ClusterError::Api(it) if it.code == ErrorCode::UnknownServerError);
        if !is_transient(&error) && !is_brokers_fault {
            return self.consumer.fail(about_topic(error, &self.consumer.topic));
        }
        let cause = format!(
            "{} at broker {}: {}",
            self.consumer.topic,
            self.leader,
            error.lasting_cause()
        );
        self.consumer.cluster.note_delay(Duration::ZERO, &cause);
        self.consumer.state.update(|state| state.needs_metadata = true);
        self.pace.next_round().await;
    }

    async fn fetch(&mut self) -> ClusterResult<()> {
        let Some(request) = self.consumer.state.get(|state| self.next_request(state)) else {
            return Ok(());
        };
        let (cluster, wait_ms) = (&self.consumer.cluster, request.max_wait_ms);
        let response = send_to_broker(cluster, self.leader, &mut self.peer, wait_ms, |_| request).await;
        let response = response.and_then(|it| check(it.error_code, it.error_message.as_ref()).map(|()| it));
        let response = self.advance_epoch(response)?;
        self.consumer.state.update(|state| self.receive(state, response))
    }

    /// Returns `None` if there is nothing to fetch. Otherwise it notes the request's partitions as the
    /// session's.
    fn next_request(&mut self, state: &ShareState) -> Option<ShareFetchRequest> {
        let settings = &self.consumer.settings;
        let led = state.led_partitions().filter(|it| it.0 == self.leader);
        let wanted: BTreeSet<(Uuid, i32)> = led
            .map(|(_, topic_id, index)| (topic_id, index))
            .collect_by_insert();
        let left = state
            .records_left
            .map_or(i32::MAX, |left| left.try_into().unwrap_or(i32::MAX));
        let max_records = settings.max_poll_records.min(left);
        // The consumer reads one topic, so any partition gives its id.
        let topic_id = wanted.first().filter(|_| max_records > 0)?.0;
        let partitions = wanted.iter().map(|(_, partition_index)| FetchPartition {
            partition_index: *partition_index,
            ..Default::default()
        });
        let forgotten = self
            .partitions
            .difference(&wanted)
            .map(|(topic_id, index)| ForgottenTopic {
                topic_id: *topic_id,
                partitions: vec![*index],
                ..Default::default()
            });
        let is_limited = state.records_left.is_some();
        let request = ShareFetchRequest {
            group_id: Some(self.consumer.group.group_id()),
            member_id: Some(text(&self.consumer.member_id)),
            share_session_epoch: self.epoch,
            max_wait_ms: match is_limited && state.led_partitions().any(|it| it.0 != self.leader) {
                true => settings.fetch_max_wait_ms.min(TURN_WAIT_MS),
                false => settings.fetch_max_wait_ms,
            },
            min_bytes: settings.fetch_min_bytes,
            max_bytes: settings.fetch_max_bytes,
            max_records,
            batch_size: max_records,
            // 1 (`record_limit`) makes `max_records` strict. With 0 the leader acquires whole batches.
            share_acquire_mode: settings.limits_acquired_records.unwrap_or(is_limited).into(),
            topics: vec![FetchTopic {
                topic_id,
                partitions: partitions.collect(),
                ..Default::default()
            }],
            forgotten_topics_data: forgotten.collect(),
            ..Default::default()
        };
        self.partitions = wanted;
        Some(request)
    }

    /// Moves the session's epoch on. After a failure of a whole request, the next fetch opens a new session.
    fn advance_epoch<T>(&mut self, response: ClusterResult<T>) -> ClusterResult<T> {
        match response {
            Ok(_) => self.epoch = self.epoch.checked_add(1).unwrap_or(1),
            Err(_) => (self.epoch, self.partitions) = (OPENING_EPOCH, BTreeSet::new()),
        }
        response
    }

    /// The records of the other partitions are delivered even if one has failed.
    fn receive(&self, state: &mut ShareState, response: ShareFetchResponse) -> ClusterResult<()> {
        let mut result = Ok(());
        for answer in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            result = result.and(check(answer.error_code, answer.error_message.as_ref()));
            if !answer.acquired_records.is_empty() {
                let partition = TopicPartition::new(self.consumer.topic.as_str(), answer.partition_index);
                let (bytes, checks_crcs) = (answer.records, self.consumer.settings.checks_crcs);
                let fetched = Fetched::new(partition, 0..i64::MAX, bytes, checks_crcs)?;
                state
                    .deliveries
                    .push(Delivery::new(self.leader, fetched, answer.acquired_records));
            }
        }
        result
    }

    /// Takes this leader's deliveries, and acknowledges what is confirmed of them. With `CLOSING_EPOCH` it
    /// sends a request even if nothing is. After a failure the group delivers the records again.
    async fn acknowledge(&mut self, epoch: i32) -> ClusterResult<()> {
        let deliveries: Vec<Delivery> = self.consumer.state.update(|state| {
            state
                .deliveries
                .extract_if(.., |delivery| delivery.leader == self.leader)
                .collect()
        });
        let acknowledgements = deliveries.into_iter().map(Delivery::into_acknowledgements);
        let partitions: Vec<_> = acknowledgements
            .filter(|(_, runs)| !runs.is_empty())
            .map(request_entry_of)
            .collect();
        let topic = self
            .partitions
            .first()
            .filter(|_| !partitions.is_empty())
            .map(|it| AcknowledgeTopic {
                topic_id: it.0,
                partitions,
                ..Default::default()
            });
        if topic.is_none() && epoch != CLOSING_EPOCH {
            return Ok(());
        }
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.consumer.group.group_id()),
            member_id: Some(text(&self.consumer.member_id)),
            share_session_epoch: epoch,
            topics: topic.into_iter().collect(),
            ..Default::default()
        };
        let is_empty = request.topics.is_empty();
        let response = send_to_broker(&self.consumer.cluster, self.leader, &mut self.peer, 0, |_| {
            request
        })
        .await;
        let response = response.and_then(|it| check(it.error_code, it.error_message.as_ref()).map(|()| it));
        match self.advance_epoch(response) {
            // The request only closed the session, so its failure loses no acknowledgement.
            _ if is_empty => Ok(()),
            response => {
                let mut answers = response?.responses.into_iter().flat_map(|topic| topic.partitions);
                answers.try_for_each(|it| check(it.error_code, it.error_message.as_ref()))
            }
        }
    }
}

fn request_entry_of((partition_index, runs): (i32, Vec<AcknowledgedRun>)) -> AcknowledgePartition {
    let batches = runs
        .into_iter()
        .map(|(first_offset, last_offset, kind)| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: vec![kind as i8],
            ..Default::default()
        });
    AcknowledgePartition {
        partition_index,
        acknowledgement_batches: batches.collect(),
        ..Default::default()
    }
}
