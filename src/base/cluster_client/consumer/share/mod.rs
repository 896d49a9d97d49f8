//! A member of a share group that reads one topic (KIP-932).
//!
//! ```text
//! session    fetches from one leader, and acknowledges there
//! delivery   the acquired records of one partition, and their acknowledgements
//! ```
//!
//! The application reads records, and gives a verdict on each: taken, rejected, or left for the next read. A
//! delivery `is_read` when it has been read to its end.
//!
//! Three loops run side by side: for metadata, for heartbeats and for the sessions. They share a
//! `ShareState` in a `Watched`, whose methods `until` and `found` wait until the state meets a condition. A
//! `Pace` slows down a loop whose rounds follow each other closely.

mod delivery;
mod session;

use std::collections::BTreeSet;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

pub use delivery::Acknowledgement;
use delivery::Delivery;
use session::Session;

use super::group::{LEAVE_EPOCH, LEAVE_TIMEOUT, eager_interval, must_rejoin, new_member_id};
use super::reader::next_metadata;
use super::settings::{GroupSettings, milliseconds};
use super::watched::{Pace, Watched};
use super::{ConsumerRecord, ConsumerSettings, RecordSource, Subscription, Verdict, about_group};
use crate::{Cluster, ClusterError, ClusterResult, Topic, check, text, topic_name};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

/// A heartbeat with this epoch asks to join.
const JOIN_EPOCH: i32 = 0;
/// The user is told this if the topic exists, but the member stays without partitions. A share group assigns
/// a partition only once its state is stored.
const NO_PARTITIONS: &str = "the group has not assigned any partition, as when the topic __share_group_state \
    cannot be created or has no leader. `kavka status` says more.";

#[derive(Debug)]
pub struct ShareConsumer {
    cluster: Cluster,
    settings: ConsumerSettings,
    group: GroupSettings,
    topic: String,
    member_id: String,
    /// How a record is acknowledged if the application takes it.
    when_taken: Acknowledgement,
    state: Watched<ShareState>,
    /// With a limit on the records, one session fetches at a time, so that together they do not exceed it.
    fetch_turn: Semaphore,
}

#[derive(Debug, Default)]
struct ShareState {
    topic: Option<Topic>,
    needs_metadata: bool,
    /// The topic id and the index of each assigned partition.
    assigned: BTreeSet<(Uuid, i32)>,
    /// A heartbeat may have been sent, so the member must leave the group at the end.
    has_joined: bool,
    /// Each leader has the partitions of at most one response here.
    deliveries: Vec<Delivery>,
    /// How many more records may be acquired, if there is a limit.
    records_left: Option<u64>,
    failure: Option<ClusterError>,
    is_stopping: bool,
}

/// An assigned partition that has a leader.
struct LedPartition {
    leader: i32,
    topic_id: Uuid,
    index: i32,
}

/// What `run_sessions` waits for.
enum SessionNews {
    LeaderWithoutSession(i32),
    Stopping,
}

impl ShareState {
    fn led_partitions(&self) -> impl Iterator<Item = LedPartition> {
        self.assigned.iter().filter_map(|&(topic_id, index)| {
            let topic = self.topic.as_ref().filter(|topic| topic.id == topic_id)?;
            let partition = topic.partitions.get(usize::try_from(index).ok()?)?;
            Some(LedPartition {
                leader: partition.leader?,
                topic_id,
                index,
            })
        })
    }

    fn session_news(&self, leaders_with_session: &BTreeSet<i32>) -> Option<SessionNews> {
        if self.is_stopping {
            return Some(SessionNews::Stopping);
        }
        let mut leaders = self.led_partitions().map(|partition| partition.leader);
        let leader = leaders.find(|leader| !leaders_with_session.contains(leader))?;
        Some(SessionNews::LeaderWithoutSession(leader))
    }

    /// A response without an assignment leaves the present one in place.
    fn take_assignment(&mut self, response: &ShareGroupHeartbeatResponse) {
        let Some(assignment) = &response.assignment else {
            return;
        };
        self.assigned.clear();
        for topic in &assignment.topic_partitions {
            for index in &topic.partitions {
                self.assigned.insert((topic.topic_id, *index));
            }
        }
        self.needs_metadata |= self.lacks_leaders();
    }

    fn lacks_leaders(&self) -> bool {
        self.topic.is_none() || self.led_partitions().count() < self.assigned.len()
    }
}

impl ShareConsumer {
    /// The consumer acquires at most `record_limit` records, because a further record would never be shown
    /// and yet use up one of its delivery attempts. The limit is ignored if `share.acquire.mode` is set to
    /// `batch_optimized`.
    pub fn new(
        cluster: Cluster,
        settings: ConsumerSettings,
        topic: &str,
        when_taken: Acknowledgement,
        record_limit: Option<u64>,
    ) -> ClusterResult<Self> {
        let is_batch_optimized = settings.limits_acquired_records == Some(false);
        let state = ShareState {
            needs_metadata: true,
            records_left: if is_batch_optimized { None } else { record_limit },
            ..ShareState::default()
        };
        Ok(Self {
            cluster,
            group: settings.group.clone().ok_or(ErrorCode::InvalidGroupId)?,
            settings,
            topic: topic.to_owned(),
            member_id: new_member_id(),
            when_taken,
            state: Watched::new(state),
            fetch_turn: Semaphore::new(1),
        })
    }

    async fn keep_metadata_current(&self) -> ClusterResult<()> {
        let (subscription, mut pace) = (Subscription::Topic(self.topic.clone()), Pace::new());
        loop {
            let needed = self.state.until(|state| state.needs_metadata);
            let next = next_metadata(&self.cluster, &self.settings, &subscription, needed, &mut pace);
            if let Some(metadata) = next.await? {
                let topic = subscription
                    .select(metadata, &self.settings)?
                    .into_values()
                    .next();
                self.state.update(|state| {
                    state.topic = topic;
                    state.needs_metadata = state.lacks_leaders();
                });
            }
        }
    }

    async fn send_heartbeats(&self) -> ClusterResult<()> {
        self.cluster.make_first_contact().await?;
        self.state.update(|state| state.has_joined = true);
        let (mut epoch, mut pace, mut joined) = (JOIN_EPOCH, Pace::new(), Instant::now());
        let mut unassigned_since = None;
        loop {
            let response = match self.send_heartbeat(epoch).await {
                Ok(response) => response,
                Err(error) => {
                    // An error that neither a retry nor a new join can cure ends the loop here.
                    if must_rejoin(error)? {
                        epoch = JOIN_EPOCH;
                    }
                    pace.next_round().await;
                    continue;
                }
            };
            if epoch == JOIN_EPOCH {
                joined = Instant::now();
            }
            epoch = response.member_epoch;
            let has_no_partitions = self.state.update(|state| {
                state.take_assignment(&response);
                state.assigned.is_empty()
            });
            if has_no_partitions && self.state.get(|state| state.topic.is_some()) {
                let since = *unassigned_since.get_or_insert_with(Instant::now);
                self.cluster.note_delay(since.elapsed(), NO_PARTITIONS);
            } else {
                unassigned_since = None;
            }
            let interval = milliseconds(response.heartbeat_interval_ms);
            // A member that has just joined asks more often until it has partitions.
            let pause = match has_no_partitions {
                true => eager_interval(joined, interval).unwrap_or(interval),
                false => interval,
            };
            tokio::time::sleep(pause).await;
        }
    }

    async fn send_heartbeat(&self, epoch: i32) -> ClusterResult<ShareGroupHeartbeatResponse> {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(self.group.group_id())
            .with_member_id(text(&self.member_id))
            .with_member_epoch(epoch)
            .with_rack_id(self.settings.rack.as_deref().map(text))
            .with_subscribed_topic_names(Some(vec![topic_name(&self.topic)]));
        let read = |response: ShareGroupHeartbeatResponse| {
            check(response.error_code, response.error_message.as_ref()).map(|()| response)
        };
        self.cluster
            .call(self.group.route(), |_| request.clone(), read)
            .await
    }

    /// Begins a session with each new leader, and ends when all have closed after a stop.
    async fn run_sessions(&self) -> ClusterResult<()> {
        let (mut leaders, mut sessions) = (BTreeSet::new(), FuturesUnordered::new());
        let mut result = Ok(());
        loop {
            let next_news = self.state.found(|state| state.session_news(&leaders));
            let news = tokio::select! {
                news = next_news => news,
                Some(closed) = sessions.next() => {
                    result = result.and(closed);
                    continue;
                }
            };
            let leader = match news {
                SessionNews::LeaderWithoutSession(leader) => leader,
                SessionNews::Stopping => break,
            };
            leaders.insert(leader);
            sessions.push(Session::new(self, leader).run());
        }
        while let Some(closed) = sessions.next().await {
            result = result.and(closed);
        }
        result
    }

    /// Keeps the first failure, which `ready` then returns.
    fn fail(&self, error: ClusterError) {
        let error = about_group(error, &self.group.id);
        self.state.update(|state| {
            state.failure.get_or_insert(error);
        });
    }
}

impl RecordSource for ShareConsumer {
    async fn run(&self) -> ClusterResult<()> {
        // This never ends, so that the sessions can still acknowledge and close after its failure.
        let membership = async {
            if let Err(error) = tokio::try_join!(self.keep_metadata_current(), self.send_heartbeats()) {
                self.fail(error);
            }
            std::future::pending().await
        };
        let closed = tokio::select! {
            never = membership => never,
            closed = self.run_sessions() => closed,
        };
        if self.state.get(|state| state.has_joined) {
            let _ = timeout(LEAVE_TIMEOUT, self.send_heartbeat(LEAVE_EPOCH)).await;
        }
        closed
    }

    fn stop(&self) {
        self.state.update(|state| state.is_stopping = true);
    }

    /// Never returns false, because a share consumer has no end offsets to reach.
    async fn ready(&self) -> ClusterResult<bool> {
        let outcome = |state: &ShareState| match &state.failure {
            Some(failure) => Some(Err(failure.clone())),
            None => state
                .deliveries
                .iter()
                .any(|delivery| !delivery.is_read)
                .then_some(Ok(true)),
        };
        self.state.found(outcome).await
    }

    fn read(&self, mut visit: impl FnMut(&ConsumerRecord<'_>) -> Verdict) {
        self.state.update(|state| {
            let mut visit_and_count = |record: &ConsumerRecord<'_>| {
                let verdict = visit(record);
                if verdict != Verdict::Leave
                    && let Some(left) = &mut state.records_left
                {
                    *left = left.saturating_sub(1);
                }
                verdict
            };
            for delivery in state.deliveries.iter_mut().filter(|delivery| !delivery.is_read) {
                if let Err(error) = delivery.read(self.when_taken, &mut visit_and_count) {
                    state.failure.get_or_insert(error);
                }
                // `visit` has left a record, or the delivery has failed.
                if !delivery.is_read {
                    break;
                }
            }
        });
    }

    fn confirm(&self) {
        self.state
            .update(|state| state.deliveries.iter_mut().for_each(Delivery::confirm));
    }
}
