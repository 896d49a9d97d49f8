//! A member of a share group that reads one topic (KIP-932).
//!
//! ```text
//! session    fetches from one leader, and acknowledges there
//! delivery   the acquired records of one partition, and their acknowledgements
//! ```
//!
//! The application *reads* records, and gives a verdict on each: it takes it, rejects it, or leaves it for
//! the next read. It then *confirms* that they have reached their destination, and only after that are they
//! acknowledged. A delivery `is_read` when it has been read to its end.

mod delivery;
mod session;

use std::collections::BTreeSet;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

pub(crate) use delivery::Acknowledgement;
use delivery::Delivery;
use session::Session;

use super::group::{LEAVE_EPOCH, LEAVE_TIMEOUT, eager_interval, must_rejoin, new_member_id};
use super::reader::next_metadata;
use super::settings::{GroupSettings, milliseconds};
use super::watched::{Pace, Watched};
use super::{ConsumerRecord, ConsumerSettings, RecordSource, Subscription, Verdict, about_group};
use crate::cluster_client::{Cluster, ClusterError, ClusterResult, Topic, check, text, topic_name};
use crate::protocol::ErrorCode;
use crate::protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

/// A share group gives each member some partitions of its topic, but only those whose state is stored.
const NO_PARTITIONS: &str = "the group has not assigned any partition, as when the topic __share_group_state \
    cannot be created or has no leader. `kavka status` says more.";

#[derive(Debug)]
pub(crate) struct ShareConsumer {
    cluster: Cluster,
    settings: ConsumerSettings,
    group: GroupSettings,
    topic: String,
    member_id: String,
    /// How a record is acknowledged if the application takes it.
    when_taken: Acknowledgement,
    state: Watched<ShareState>,
    /// If only some records are wanted, the leaders take turns, so that together they acquire no more.
    fetch_turn: Semaphore,
}

#[derive(Debug, Default)]
struct ShareState {
    topic: Option<Topic>,
    needs_metadata: bool,
    assigned: BTreeSet<(Uuid, i32)>,
    has_joined: bool,
    /// Each leader has the partitions of at most one response here.
    deliveries: Vec<Delivery>,
    /// How many more records may be acquired, if there is a limit.
    records_left: Option<u64>,
    failure: Option<ClusterError>,
    is_stopping: bool,
}

impl ShareState {
    /// The leader, the topic id and the index of each assigned partition that has a leader.
    fn led_partitions(&self) -> impl Iterator<Item = (i32, Uuid, i32)> {
        self.assigned.iter().filter_map(|(topic_id, index)| {
            let topic = self.topic.as_ref().filter(|topic| topic.id == *topic_id)?;
            Some((
                topic.partitions.get(usize::try_from(*index).ok()?)?.leader?,
                *topic_id,
                *index,
            ))
        })
    }

    fn lacks_leaders(&self) -> bool {
        self.topic.is_none() || self.led_partitions().count() < self.assigned.len()
    }
}

impl ShareConsumer {
    /// With `record_limit` it acquires no more records than that. A further record would use up one of the
    /// deliveries that the group allows it, although it is never shown.
    pub(crate) fn new(
        cluster: Cluster,
        settings: ConsumerSettings,
        topic: &str,
        when_taken: Acknowledgement,
        record_limit: Option<u64>,
    ) -> ClusterResult<Self> {
        let state = ShareState {
            needs_metadata: true,
            records_left: record_limit.filter(|_| settings.limits_acquired_records != Some(false)),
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
            let needed = self.state.until(|it| it.needs_metadata);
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
        let (mut epoch, mut pace, mut joined) = (0, Pace::new(), Instant::now());
        let mut unassigned_since = None;
        loop {
            let response = match self.send_heartbeat(epoch).await {
                Ok(response) => response,
                Err(error) => {
                    if must_rejoin(error)? {
                        epoch = 0;
                    }
                    pace.next_round().await;
                    continue;
                }
            };
            if std::mem::replace(&mut epoch, response.member_epoch) == 0 {
                joined = Instant::now();
            }
            let has_no_partitions = self.state.update(|state| {
                if let Some(assignment) = &response.assignment {
                    let topics = assignment.topic_partitions.iter();
                    let partitions =
                        topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index)));
                    state.assigned = partitions.collect();
                    state.needs_metadata |= state.lacks_leaders();
                }
                state.assigned.is_empty()
            });
            match has_no_partitions && self.state.get(|state| state.topic.is_some()) {
                true => {
                    let waited = unassigned_since.get_or_insert_with(Instant::now).elapsed();
                    self.cluster.note_delay(waited, NO_PARTITIONS);
                }
                false => unassigned_since = None,
            }
            let interval = milliseconds(response.heartbeat_interval_ms);
            // A member that has just joined asks more often until it has partitions.
            let eager = eager_interval(joined, interval).filter(|_| has_no_partitions);
            tokio::time::sleep(eager.unwrap_or(interval)).await;
        }
    }

    async fn send_heartbeat(&self, epoch: i32) -> ClusterResult<ShareGroupHeartbeatResponse> {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(self.group.group_id())
            .with_member_id(text(&self.member_id))
            .with_member_epoch(epoch)
            .with_rack_id(self.settings.rack.as_deref().map(text))
            .with_subscribed_topic_names(Some(vec![topic_name(&self.topic)]));
        let read =
            |it: ShareGroupHeartbeatResponse| check(it.error_code, it.error_message.as_ref()).map(|()| it);
        self.cluster
            .call(self.group.route(), |_| request.clone(), read)
            .await
    }

    /// Begins a session with each new leader, and ends when all have closed after a stop.
    async fn run_sessions(&self) -> ClusterResult<()> {
        let (mut leaders, mut sessions) = (BTreeSet::new(), FuturesUnordered::new());
        let mut result = Ok(());
        loop {
            // This yields a leader that has no session yet, or `None` after a stop.
            let news = self.state.found(|state| match state.is_stopping {
                true => Some(None),
                false => state
                    .led_partitions()
                    .map(|it| it.0)
                    .find(|it| !leaders.contains(it))
                    .map(Some),
            });
            let leader = tokio::select! {
                leader = news => leader,
                Some(closed) = sessions.next() => {
                    result = result.and(closed);
                    continue;
                }
            };
            let Some(leader) = leader else { break };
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

    async fn ready(&self) -> ClusterResult<bool> {
        let outcome = |state: &ShareState| match &state.failure {
            Some(failure) => Some(Err(failure.clone())),
            None => state.deliveries.iter().any(|it| !it.is_read).then_some(Ok(true)),
        };
        self.state.found(outcome).await
    }

    fn read(&self, mut visit: impl FnMut(&ConsumerRecord<'_>) -> Verdict) {
        self.state.update(|state| {
            let mut count = |record: &ConsumerRecord<'_>| {
                let verdict = visit(record);
                if let Some(left) = state.records_left.as_mut().filter(|_| verdict != Verdict::Leave) {
                    *left = left.saturating_sub(1);
                }
                verdict
            };
            for delivery in state.deliveries.iter_mut().filter(|it| !it.is_read) {
                if let Err(error) = delivery.read(self.when_taken, &mut count) {
                    state.failure.get_or_insert(error);
                }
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
