//! A share session with one leader: it fetches, waits until the records are confirmed, and acknowledges them.
//!
//! Acknowledgements travel in requests of their own, so a fetch can be cancelled without losing any. The
//! leader releases whatever is not acknowledged when the session closes.

use std::collections::BTreeSet;
use std::time::Duration;

use uuid::Uuid;

use super::delivery::{AcknowledgedRun, Delivery};
use super::{ShareConsumer, ShareState};
use crate::consumer::fetcher::send_to_broker;
use crate::consumer::group::LEAVE_TIMEOUT;
use crate::consumer::records::Fetched;
use crate::consumer::watched::Pace;
use crate::consumer::{about_topic, is_transient};
use crate::{ClusterError, ClusterResult, check, text};
use kavka_client::Peer;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kavka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kavka_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse};

const OPENING_EPOCH: i32 = 0;
const CLOSING_EPOCH: i32 = -1;
/// The epoch that follows `i32::MAX`.
const WRAPPED_EPOCH: i32 = 1;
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
    /// Backs off between failures that follow each other closely.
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
        let mut acknowledged = Ok(());
        loop {
            let fetched = tokio::select! {
                biased;
                () = consumer.state.until(|state| state.is_stopping) => break,
                fetched = self.fetch_and_wait_for_confirmation() => fetched,
            };
            acknowledged = acknowledged.and(self.acknowledge(self.epoch).await);
            if let Err(error) = fetched {
                self.recover(error).await;
            }
            let has_work = |state: &ShareState| {
                let is_leader = state.led_partitions().any(|partition| partition.leader == leader);
                is_leader && state.records_left != Some(0) && state.failure.is_none()
            };
            consumer
                .state
                .until(|state| state.is_stopping || has_work(state))
                .await;
        }
        acknowledged.and(self.close().await)
    }

    async fn fetch_and_wait_for_confirmation(&mut self) -> ClusterResult<()> {
        let (consumer, leader) = (self.consumer, self.leader);
        // With a limit on the records, one session fetches at a time, so that together they do not exceed the
        // limit. This session keeps its turn until its records are confirmed.
        let is_limited = consumer.state.get(|state| state.records_left.is_some());
        let _turn = match is_limited {
            true => consumer.fetch_turn.acquire().await.ok(),
            false => None,
        };
        let fetched = self.fetch().await;
        let is_confirmed = |state: &ShareState| {
            let mut ours = state
                .deliveries
                .iter()
                .filter(|delivery| delivery.leader == leader);
            ours.all(|delivery| delivery.is_confirmed)
        };
        consumer.state.until(is_confirmed).await;
        fetched
    }

    /// Sends the last acknowledgements, in a request that closes the session.
    async fn close(&mut self) -> ClusterResult<()> {
        // Without partitions, the leader has no session to close.
        if self.partitions.is_empty() {
            return Ok(());
        }
        if self.peer.is_some() {
            return self.acknowledge(CLOSING_EPOCH).await;
        }
        // The stop has cancelled a fetch, which closed the connection. The leader would notice that only when
        // the fetch ends, so it is told on a new connection.
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.acknowledge(CLOSING_EPOCH)).await;
        Ok(())
    }

    /// After a transient error, asks for new metadata and pauses. Any other error fails the consumer.
    async fn recover(&mut self, error: ClusterError) {
        // UNKNOWN_SERVER_ERROR is retried only if a broker sent it. Errors of this client have that code too,
        // but time does not heal them.
        let is_brokers_fault =
            matches!(&error, ClusterError::Api(sent) if sent.code == ErrorCode::UnknownServerError);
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
        let Some(request) = self.consumer.state.get(|state| self.begin_fetch(state)) else {
            return Ok(());
        };
        let (cluster, wait_ms) = (&self.consumer.cluster, request.max_wait_ms);
        let response = send_to_broker(cluster, self.leader, &mut self.peer, wait_ms, |_| request).await;
        let response = response.and_then(|response| {
            check(response.error_code, response.error_message.as_ref()).map(|()| response)
        });
        self.advance_epoch(response.is_ok());
        let response = response?;
        self.consumer.state.update(|state| self.receive(state, response))
    }

    /// Returns the next request, and notes its partitions as the session's. `None` means nothing to fetch.
    fn begin_fetch(&mut self, state: &ShareState) -> Option<ShareFetchRequest> {
        let wanted: BTreeSet<(Uuid, i32)> = state
            .led_partitions()
            .filter(|partition| partition.leader == self.leader)
            .map(|partition| (partition.topic_id, partition.index))
            .collect();
        let request = self.fetch_request(state, &wanted)?;
        self.partitions = wanted;
        Some(request)
    }

    fn fetch_request(&self, state: &ShareState, wanted: &BTreeSet<(Uuid, i32)>) -> Option<ShareFetchRequest> {
        let settings = &self.consumer.settings;
        let left = state
            .records_left
            .map_or(i32::MAX, |left| left.try_into().unwrap_or(i32::MAX));
        let max_records = settings.max_poll_records.min(left);
        if max_records <= 0 {
            return None;
        }
        // The consumer reads one topic, so any partition gives its id.
        let &(topic_id, _) = wanted.first()?;
        let partitions = wanted
            .iter()
            .map(|(_, partition_index)| FetchPartition::default().with_partition_index(*partition_index));
        let forgotten = self.partitions.difference(wanted).map(|(topic_id, index)| {
            ForgottenTopic::default()
                .with_topic_id(*topic_id)
                .with_partitions(vec![*index])
        });
        let is_limited = state.records_left.is_some();
        let takes_turns = is_limited
            && state
                .led_partitions()
                .any(|partition| partition.leader != self.leader);
        Some(
            ShareFetchRequest::default()
                .with_group_id(Some(self.consumer.group.group_id()))
                .with_member_id(Some(text(&self.consumer.member_id)))
                .with_share_session_epoch(self.epoch)
                .with_max_wait_ms(match takes_turns {
                    true => settings.fetch_max_wait_ms.min(TURN_WAIT_MS),
                    false => settings.fetch_max_wait_ms,
                })
                .with_min_bytes(settings.fetch_min_bytes)
                .with_max_bytes(settings.fetch_max_bytes)
                .with_max_records(max_records)
                .with_batch_size(max_records)
                // 1 (`record_limit`) makes `max_records` strict. With 0 the leader acquires whole batches.
                .with_share_acquire_mode(settings.limits_acquired_records.unwrap_or(is_limited).into())
                .with_topics(vec![
                    FetchTopic::default()
                        .with_topic_id(topic_id)
                        .with_partitions(partitions.collect()),
                ])
                .with_forgotten_topics_data(forgotten.collect()),
        )
    }

    /// Moves the session's epoch on. After a failure of a whole request, the next fetch opens a new session.
    fn advance_epoch(&mut self, has_succeeded: bool) {
        if has_succeeded {
            self.epoch = self.epoch.checked_add(1).unwrap_or(WRAPPED_EPOCH);
        } else {
            self.epoch = OPENING_EPOCH;
            self.partitions.clear();
        }
    }

    /// The records of the other partitions are delivered even if one has failed.
    fn receive(&self, state: &mut ShareState, response: ShareFetchResponse) -> ClusterResult<()> {
        let mut result = Ok(());
        for answer in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            result = result.and(check(answer.error_code, answer.error_message.as_ref()));
            if !answer.acquired_records.is_empty() {
                let partition = TopicPartition::new(self.consumer.topic.as_str(), answer.partition_index);
                let bytes = answer.records.unwrap_or_default();
                let checks_crcs = self.consumer.settings.checks_crcs;
                let all_offsets = 0..i64::MAX;
                let fetched = Fetched::new(partition, all_offsets, bytes, checks_crcs)?;
                state
                    .deliveries
                    .push(Delivery::new(self.leader, fetched, answer.acquired_records));
            }
        }
        result
    }

    /// Removes this leader's deliveries from the state, and returns the entries for what is confirmed of
    /// them.
    fn take_acknowledgements(&self) -> Vec<AcknowledgePartition> {
        let deliveries: Vec<Delivery> = self.consumer.state.update(|state| {
            state
                .deliveries
                .extract_if(.., |delivery| delivery.leader == self.leader)
                .collect()
        });
        let acknowledgements = deliveries.into_iter().map(Delivery::into_acknowledgements);
        acknowledgements
            .filter(|(_, runs)| !runs.is_empty())
            .map(request_entry_of)
            .collect()
    }

    /// Acknowledges what is confirmed. With `CLOSING_EPOCH` it sends a request even if nothing is confirmed.
    /// After a failure the group delivers the records again.
    async fn acknowledge(&mut self, epoch: i32) -> ClusterResult<()> {
        let partitions = self.take_acknowledgements();
        let mut topics = Vec::new();
        // The consumer reads one topic, so any partition of the session gives its id.
        if !partitions.is_empty()
            && let Some(&(topic_id, _)) = self.partitions.first()
        {
            topics.push(
                AcknowledgeTopic::default()
                    .with_topic_id(topic_id)
                    .with_partitions(partitions),
            );
        }
        let acknowledges_nothing = topics.is_empty();
        if acknowledges_nothing && epoch != CLOSING_EPOCH {
            return Ok(());
        }
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(self.consumer.group.group_id()))
            .with_member_id(Some(text(&self.consumer.member_id)))
            .with_share_session_epoch(epoch)
            .with_topics(topics);
        let (cluster, wait_ms) = (&self.consumer.cluster, 0);
        let response = send_to_broker(cluster, self.leader, &mut self.peer, wait_ms, |_| request).await;
        let response = response.and_then(|response| {
            check(response.error_code, response.error_message.as_ref()).map(|()| response)
        });
        self.advance_epoch(response.is_ok());
        // The request only closed the session, so its failure loses no acknowledgement.
        if acknowledges_nothing {
            return Ok(());
        }
        let mut answers = response?.responses.into_iter().flat_map(|topic| topic.partitions);
        answers.try_for_each(|answer| check(answer.error_code, answer.error_message.as_ref()))
    }
}

fn request_entry_of((partition_index, runs): (i32, Vec<AcknowledgedRun>)) -> AcknowledgePartition {
    let batches = runs.into_iter().map(|(first_offset, last_offset, kind)| {
        AcknowledgementBatch::default()
            .with_first_offset(first_offset)
            .with_last_offset(last_offset)
            .with_acknowledge_types(vec![kind as i8])
    });
    AcknowledgePartition::default()
        .with_partition_index(partition_index)
        .with_acknowledgement_batches(batches.collect())
}
