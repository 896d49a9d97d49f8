//! Follows the topic of the schemas, and publishes the state whenever it has reached the topic's end.
//!
//! No state is published before that, because a wrong 404 makes a consumer fail.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::writer::PRODUCER_ID;
use crate::cluster_client::admin::offsets::IsolationLevel;
use crate::cluster_client::admin::topics::NewTopic;
use crate::cluster_client::consumer::{Slice, SliceRequest};
use crate::cluster_client::{Cluster, ClusterError, ClusterResult};
use crate::common::ConfigResource;
use crate::common::TopicPartition;
use crate::protocol::ErrorCode;
use crate::record::Batches;
use crate::registry::error::{Code, RegistryResult};
use crate::registry::state::State;

const FETCH_BYTES: usize = 1024 * 1024;
const INFLATED_BYTES_MAX: usize = 64 * 1024 * 1024;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
// The timestamps by which ListOffsets asks for the two ends of a log.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

#[derive(Debug, Clone)]
pub(crate) struct TopicSettings {
    pub(crate) name: String,
    pub(crate) replication_factor: i16,
    /// If true, a cluster with fewer brokers gets a topic with fewer replicas. Otherwise the registry waits.
    pub(crate) may_have_fewer_replicas: bool,
}

pub(in crate::registry) struct Store {
    pub(super) cluster: Cluster,
    pub(super) partition: TopicPartition,
    settings: TopicSettings,
    state: watch::Sender<Option<Arc<State>>>,
    /// Why the topic cannot be read just now.
    trouble: Mutex<Option<String>>,
    /// One question for the topic's end serves all who were waiting when it was sent. The questions are
    /// numbered, and the last answer is kept with its number.
    asking: Semaphore,
    questions: AtomicU64,
    last_end: Mutex<(u64, i64)>,
}

/// The newest leader that any broker has named. A former one may lack records that were acknowledged since.
#[derive(Default)]
struct KnownLeader {
    topic_id: Uuid,
    epoch: i32,
    /// It is `None` when it must be looked up again.
    id: Option<i32>,
}

impl Store {
    pub(in crate::registry) fn new(cluster: Cluster, settings: TopicSettings) -> Self {
        Self {
            cluster,
            partition: TopicPartition::new(settings.name.as_str(), 0),
            settings,
            state: watch::Sender::new(None),
            trouble: Mutex::default(),
            asking: Semaphore::new(1),
            questions: AtomicU64::new(0),
            last_end: Mutex::default(),
        }
    }

    pub(in crate::registry) async fn follow(&self) -> Infallible {
        let mut leader = KnownLeader::default();
        loop {
            if let Err(error) = self.read_from_the_start(&mut leader).await {
                self.note_trouble(&error);
                sleep(10 * RETRY_PAUSE).await;
            }
        }
    }

    fn note_trouble(&self, error: &ClusterError) {
        let text = format!(
            "The schema registry cannot read the topic {}: {error}",
            self.settings.name
        );
        if self.trouble.lock().replace(text.clone()).as_ref() != Some(&text) {
            tracing::warn!("{text}");
        }
    }

    /// Returns when the state has to be built anew. The published one is served meanwhile.
    async fn read_from_the_start(&self, leader: &mut KnownLeader) -> ClusterResult<()> {
        let topic_id = self.find_or_create_topic().await?;
        if leader.topic_id != topic_id {
            *leader = KnownLeader {
                topic_id,
                ..KnownLeader::default()
            };
        }
        let request_timeout = self.cluster.settings().request_timeout;
        // A reader that is away for longer than tombstones are kept would miss deletions.
        let absence_max = (self.check_topic().await? / 2).max(2 * request_timeout);
        let mut state = State::new(topic_id, self.offset_at(EARLIEST).await?);
        let mut unpublished_below = Some(self.offset_at(LATEST).await?);
        let (mut last_fetch, mut last_record) = (Instant::now(), Instant::now());
        loop {
            let (began, position, epoch) = (Instant::now(), state.position, leader.epoch);
            let wait = if unpublished_below.is_some() {
                Duration::ZERO
            } else {
                request_timeout / 2
            };
            let fetched = self.fetch(&state, leader, wait).await;
            // The empty answers of a former leader may have hidden that this reader was cut off.
            let last_contact = if leader.epoch == epoch {
                last_fetch
            } else {
                last_record
            };
            if leader.topic_id != topic_id || last_contact.elapsed() > absence_max {
                return Ok(());
            }
            let slice = match fetched {
                Ok(slice) => slice,
                Err(error) if error.code() == ErrorCode::OffsetOutOfRange => return Err(error),
                Err(error) => {
                    // A change of the leader is no trouble.
                    if last_fetch.elapsed() > 2 * request_timeout {
                        self.note_trouble(&error);
                    }
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            let end = slice.last_stable_offset;
            self.apply(slice, &mut state)?;
            (last_fetch, *self.trouble.lock()) = (began, None);
            if state.position > position {
                last_record = began;
            }
            if state.position >= end.max(unpublished_below.unwrap_or(0)) {
                let is_first = unpublished_below.take().is_some();
                if is_first
                    || self
                        .state
                        .borrow()
                        .as_ref()
                        .is_some_and(|it| it.position != state.position)
                {
                    self.publish(&state, is_first);
                }
            } else if state.position == position {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    fn publish(&self, state: &State, is_first: bool) {
        let (topic, former) = (
            &self.settings.name,
            self.state.send_replace(Some(Arc::new(state.clone()))),
        );
        if is_first {
            tracing::info!(
                "The schema registry has read {} records of the topic {topic}.",
                state.changes
            );
        }
        if state.skipped > former.map_or(0, |former| former.skipped) {
            tracing::warn!(
                "The schema registry skips {} records of {topic} that it does not understand.",
                state.skipped
            );
        }
    }

    async fn fetch(&self, state: &State, leader: &mut KnownLeader, wait: Duration) -> ClusterResult<Slice> {
        let id = match leader.id.take() {
            Some(id) => id,
            None => self.find_leader(leader).await?,
        };
        let request = SliceRequest {
            partition: self.partition.clone(),
            topic_id: state.topic_id,
            leader: id,
            offset: state.position,
            bytes_max: FETCH_BYTES,
            isolation_level: IsolationLevel::ReadCommitted,
        };
        let slice = self.cluster.await_slice(&request, leader.epoch, wait).await?;
        // A broker that has nothing new may have lost the lead without knowing it.
        leader.id = (!slice.bytes.is_empty()).then_some(id);
        Ok(slice)
    }

    async fn find_leader(&self, known: &mut KnownLeader) -> ClusterResult<i32> {
        let metadata = self.cluster.metadata(Some(&[&self.settings.name])).await?;
        let (topic_id, partition) = (
            metadata.topic(&self.settings.name)?.id,
            metadata.partition(&self.partition)?,
        );
        if topic_id == known.topic_id && partition.leader_epoch < known.epoch {
            return Err(ErrorCode::FencedLeaderEpoch.into());
        }
        (known.topic_id, known.epoch) = (topic_id, partition.leader_epoch);
        partition
            .leader
            .ok_or_else(|| ErrorCode::LeaderNotAvailable.into())
    }

    /// A damaged batch is an error, because its ids would be given again if it were skipped.
    fn apply(&self, slice: Slice, state: &mut State) -> ClusterResult<()> {
        let (wanted, bytes) = (state.position..i64::MAX, slice.bytes.clone());
        let reading = slice.read(self.partition.clone(), wanted, INFLATED_BYTES_MAX, |record| {
            state.apply(record.fields.key.unwrap_or_default(), record.fields.value);
        })?;
        if let Some((offsets, error)) = reading.unread.first() {
            return Err(ClusterError::Invalid(format!(
                "the batch at offset {} is damaged: {error}",
                offsets.start
            )));
        }
        // A copy of the topic has the markers too, so only the header tells that a batch is kavka's own.
        for (header, _) in Batches::of_bytes(&bytes).flatten() {
            if header.producer_id == PRODUCER_ID && header.base_offset < reading.reached {
                // Sequence numbers begin at 0 again after the largest `i32`.
                state.next_sequence = header
                    .base_sequence
                    .wrapping_add(header.last_offset_delta)
                    .wrapping_add(1)
                    & i32::MAX;
            }
        }
        state.position = state.position.max(reading.reached);
        Ok(())
    }

    /// A topic that vanishes later is not made anew, because the ids would then begin at 1 again.
    async fn find_or_create_topic(&self) -> ClusterResult<Uuid> {
        let (name, mut retry) = (&self.settings.name, self.cluster.retry());
        loop {
            let metadata = self.cluster.metadata(Some(&[name])).await?;
            let error = match metadata.topic(name) {
                Ok(topic) if topic.partitions.len() == 1 => return Ok(topic.id),
                Ok(_) => {
                    return Err(ClusterError::Invalid(
                        "it must have exactly one partition".to_owned(),
                    ));
                }
                Err(error) => error,
            };
            if error.code() != ErrorCode::UnknownTopicOrPartition || self.state.borrow().is_some() {
                return Err(error);
            }
            match self
                .cluster
                .create_topic(&self.new_topic(metadata.brokers.len()))
                .await
            {
                Err(error) if error.code() != ErrorCode::TopicAlreadyExists => return Err(error),
                _ => retry.pause(&error).await?,
            }
        }
    }

    fn new_topic(&self, brokers: usize) -> NewTopic {
        let TopicSettings {
            name,
            replication_factor: wanted,
            may_have_fewer_replicas,
        } = self.settings.clone();
        let possible = i16::try_from(brokers).unwrap_or(i16::MAX);
        let replicas = if may_have_fewer_replicas {
            wanted.min(possible)
        } else {
            wanted
        };
        if replicas < wanted {
            tracing::warn!("The topic {name} gets only {replicas} replica(s), because no more brokers run.");
        }
        // Schemas are written seldom, and without one a whole topic is unreadable. So each write is synced.
        let configs = [
            ("cleanup.policy", "compact"),
            ("flush.messages", "1"),
            ("unclean.leader.election.enable", "false"),
        ];
        NewTopic {
            name,
            partitions: Some(1),
            replication_factor: Some(replicas),
            assignment: Vec::new(),
            configs: configs
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
        }
    }

    /// Returns how long the topic keeps tombstones.
    async fn check_topic(&self) -> ClusterResult<Duration> {
        let configs = self
            .cluster
            .configs_of(&ConfigResource::topic(&self.settings.name))
            .await?;
        let value = |key: &str| {
            configs
                .iter()
                .find(|entry| entry.name.as_str() == key)?
                .value
                .as_deref()
        };
        if value("cleanup.policy").map(str::trim) != Some("compact") {
            let reason = "its cleanup.policy must be compact and nothing else, or it will lose schemas";
            return Err(ClusterError::Invalid(reason.to_owned()));
        }
        let retention_ms = value("delete.retention.ms").and_then(|text| text.parse().ok());
        Ok(Duration::from_millis(retention_ms.unwrap_or(0)))
    }

    async fn offset_at(&self, timestamp: i64) -> ClusterResult<i64> {
        let partitions = [self.partition.clone()];
        let mut offsets = self
            .cluster
            .list_offsets(partitions, timestamp, IsolationLevel::ReadCommitted)
            .await?;
        offsets
            .remove(&self.partition)
            .unwrap_or_else(|| Err(ClusterError::left_out(&self.partition)))
    }

    /// Waits for a state for which `is_wanted` holds, however long that takes.
    pub(super) async fn state_where(&self, is_wanted: impl Fn(&State) -> bool) -> Arc<State> {
        let mut states = self.state.subscribe();
        loop {
            if let Some(state) = states
                .borrow_and_update()
                .clone()
                .filter(|state| is_wanted(state))
            {
                return state;
            }
            // This cannot fail, because the sender is a part of `self`.
            let _ = states.changed().await;
        }
    }

    /// The newest state that is known. A request that comes during the start waits for it.
    pub(in crate::registry) async fn loaded(&self) -> RegistryResult<Arc<State>> {
        if let Some(state) = self.state.borrow().clone() {
            return Ok(state);
        }
        self.in_time(async { Ok(self.state_where(|_| true).await) }).await
    }

    /// A state that has all that was acknowledged before this call.
    pub(in crate::registry) async fn caught_up(&self) -> RegistryResult<Arc<State>> {
        self.in_time(async {
            let end = self.present_end().await?;
            Ok(self.state_where(|state| state.position >= end).await)
        })
        .await
    }

    async fn present_end(&self) -> ClusterResult<i64> {
        let asked_before = self.questions.load(Ordering::Relaxed);
        let _turn = self.asking.acquire().await;
        let (number, end) = *self.last_end.lock();
        if number > asked_before {
            return Ok(end);
        }
        let number = self.questions.fetch_add(1, Ordering::Relaxed) + 1;
        let end = self.offset_at(LATEST).await?;
        *self.last_end.lock() = (number, end);
        Ok(end)
    }

    async fn in_time<T>(&self, work: impl Future<Output = ClusterResult<T>>) -> RegistryResult<T> {
        let reason = match timeout(self.cluster.settings().call_timeout, work).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it has not reached the end in time".to_owned(),
        };
        let usual = || {
            format!(
                "The schema registry cannot read the topic {}: {reason}",
                self.settings.name
            )
        };
        Err(Code::Store.because(self.trouble.lock().clone().unwrap_or_else(usual)))
    }
}
