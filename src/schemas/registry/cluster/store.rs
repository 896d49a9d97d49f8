//! Follows the topic of the schemas, and publishes the state whenever it has reached the topic's end.
//!
//! No state is published before that. A partial one would answer 404 for schemas that exist, and that makes a
//! consumer fail.
//!
//! For the same reason, an instance reads to the topic's present end before it says that something is
//! missing. A kavka leader names that end only after its followers have confirmed that it still leads. With
//! `min.insync.replicas=1` it needs all its in-sync followers for that, so a silent one delays the answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::writer::PRODUCER_ID;
use crate::error::{Code, RegistryResult};
use crate::state::State;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::admin::topics::NewTopic;
use kavka_cluster_client::consumer::{Slice, SliceRequest};
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult};
use kavka_concepts::ConfigResource;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_record::Batches;
use kavka_telemetry::{info, warn};

const FETCH_BYTES: usize = 1024 * 1024;
const INFLATED_BYTES_MAX: usize = 64 * 1024 * 1024;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The pause after a failure, before the whole topic is read again.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
// The timestamps by which ListOffsets asks for the two ends of a log.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

#[derive(Debug, Clone)]
pub(crate) struct TopicSettings {
    pub(crate) name: String,
    pub(crate) replication_factor: i16,
    /// If true, a cluster with fewer brokers gets a topic with fewer replicas. Otherwise the registry waits.
    pub(crate) may_have_fewer_replicas: bool,
    pub(crate) may_be_created: bool,
}

pub(crate) struct Store {
    pub(super) cluster: Cluster,
    pub(super) partition: TopicPartition,
    settings: TopicSettings,
    state: watch::Sender<Option<Arc<State>>>,
    /// Why the topic cannot be read just now.
    trouble: Mutex<Option<String>>,
    /// Only the holder of this permit asks the broker for the topic's end. See `present_end`.
    asking: Semaphore,
    /// How many such questions have been sent.
    questions: AtomicU64,
    last_end: Mutex<NumberedEnd>,
}

/// The topic's end offset, with the number of the question that it answers.
#[derive(Clone, Copy, Default)]
struct NumberedEnd {
    question: u64,
    offset: i64,
}

/// The newest leader that any broker has named. A former leader is never read from again, because it may lack
/// records that were acknowledged since.
#[derive(Default)]
struct KnownLeader {
    topic_id: Uuid,
    epoch: i32,
    /// The broker's id, or `None` when it must be looked up again.
    id: Option<i32>,
}

impl Store {
    pub(crate) fn new(cluster: Cluster, settings: TopicSettings) -> Self {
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

    pub(crate) async fn follow(&self) -> ! {
        let mut leader = KnownLeader::default();
        loop {
            if let Err(error) = self.read_from_the_start(&mut leader).await {
                self.note_trouble(&error);
                sleep(RESTART_PAUSE).await;
            }
        }
    }

    fn note_trouble(&self, error: &ClusterError) {
        let text = format!(
            "The schema registry cannot read the topic {}: {error}",
            self.settings.name
        );
        let former = self.trouble.lock().replace(text.clone());
        if former.as_ref() != Some(&text) {
            warn!("{text}");
        }
    }

    /// Builds a state from the whole topic, and keeps it up to date. Returns when the state has to be built
    /// anew. The published one is served meanwhile.
    async fn read_from_the_start(&self, leader: &mut KnownLeader) -> ClusterResult<()> {
        let topic_id = self.find_or_create_topic().await?;
        if leader.topic_id != topic_id {
            *leader = KnownLeader {
                topic_id,
                ..KnownLeader::default()
            };
        }
        let request_timeout = self.cluster.settings().request_timeout;
        let tombstone_retention = self.check_topic().await?;
        // A reader that is cut off for longer than tombstones are kept would miss deletions. So it starts
        // anew well before that. The lower bound keeps an ordinary wait for records from counting as absence.
        let absence_max = (tombstone_retention / 2).max(2 * request_timeout);
        let mut state = State::new(topic_id, self.offset_at(EARLIEST).await?);
        let end_at_start = self.offset_at(LATEST).await?;
        let mut has_published = false;
        // When the last successful fetch began, and when the last one that brought records did.
        let (mut last_fetch, mut last_record) = (Instant::now(), Instant::now());
        loop {
            let began = Instant::now();
            let (position_before, epoch_before) = (state.position, leader.epoch);
            // Before the first publication a fetch must not wait, or an empty topic would delay the start.
            let wait = if has_published {
                request_timeout / 2
            } else {
                Duration::ZERO
            };
            let fetched = self.fetch(&state, leader, wait).await;
            // After a change of the leader, the last empty answers prove nothing. They may have come from a
            // broker that had lost the lead, while the topic went on elsewhere.
            let last_contact = if leader.epoch == epoch_before {
                last_fetch
            } else {
                last_record
            };
            let is_topic_replaced = leader.topic_id != topic_id;
            if is_topic_replaced || last_contact.elapsed() > absence_max {
                return Ok(());
            }
            let slice = match fetched {
                Ok(slice) => slice,
                Err(error) if error.code() == ErrorCode::OffsetOutOfRange => return Err(error),
                Err(error) => {
                    // A short failure, as during a change of the leader, is not reported.
                    if last_fetch.elapsed() > 2 * request_timeout {
                        self.note_trouble(&error);
                    }
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            let end = slice.last_stable_offset.max(end_at_start);
            self.apply(slice, &mut state)?;
            *self.trouble.lock() = None;
            last_fetch = began;
            let has_advanced = state.position > position_before;
            if has_advanced {
                last_record = began;
            }
            if state.position >= end {
                if !has_published || self.differs_from_published(&state) {
                    self.publish(&state, !has_published);
                }
                has_published = true;
            } else if !has_advanced {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    fn differs_from_published(&self, state: &State) -> bool {
        let published = self.state.borrow();
        published
            .as_ref()
            .is_some_and(|published| published.position != state.position)
    }

    fn publish(&self, state: &State, is_first: bool) {
        let former = self.state.send_replace(Some(Arc::new(state.clone())));
        let topic = &self.settings.name;
        if is_first {
            info!(
                "The schema registry has read {} records of the topic {topic}.",
                state.changes
            );
        }
        if state.skipped > former.map_or(0, |former| former.skipped) {
            warn!(
                "The schema registry skips {} records of {topic} that it does not understand.",
                state.skipped
            );
        }
    }

    /// Fetches from the state's position. If `leader` has no id, the leader is looked up first, which may
    /// change its `topic_id` and `epoch`. After a failure it has no id, so the next call looks it up.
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
        // A broker that has nothing new may have lost the lead without knowing it. So its id is kept only if
        // it has sent records.
        if !slice.bytes.is_empty() {
            leader.id = Some(id);
        }
        Ok(slice)
    }

    async fn find_leader(&self, known: &mut KnownLeader) -> ClusterResult<i32> {
        let metadata = self.cluster.metadata(Some(&[&self.settings.name])).await?;
        let topic_id = metadata.topic(&self.settings.name)?.id;
        let partition = metadata.partition(&self.partition)?;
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
        // All instances of kavka write as one idempotent producer, and the next write needs its next sequence
        // number. That number is taken from the batch headers and not from the records, because the records
        // may be a copy from another topic.
        for (header, _) in Batches::of_bytes(&bytes).flatten() {
            if header.producer_id == PRODUCER_ID && header.base_offset < reading.reached {
                let last_sequence = header.base_sequence.wrapping_add(header.last_offset_delta);
                // Sequence numbers begin at 0 again after the largest `i32`.
                state.next_sequence = last_sequence.wrapping_add(1) & i32::MAX;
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
            let may_create = self.settings.may_be_created && self.state.borrow().is_none();
            if error.code() != ErrorCode::UnknownTopicOrPartition || !may_create {
                return Err(error);
            }
            let new_topic = self.new_topic(metadata.brokers.len());
            if let Err(refusal) = self.cluster.create_topic(&new_topic).await
                && refusal.code() != ErrorCode::TopicAlreadyExists
            {
                return Err(refusal);
            }
            // The topic exists now, but the metadata may not show it at once.
            retry.pause(&error).await?;
        }
    }

    fn new_topic(&self, brokers: usize) -> NewTopic {
        let TopicSettings {
            name,
            replication_factor: wanted,
            may_have_fewer_replicas,
            ..
        } = self.settings.clone();
        let possible = i16::try_from(brokers).unwrap_or(i16::MAX);
        let replicas = if may_have_fewer_replicas {
            wanted.min(possible)
        } else {
            wanted
        };
        if replicas < wanted {
            warn!("The topic {name} gets only {replicas} replica(s), because no more brokers run.");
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

    /// Fails unless the topic is compacted. Returns how long it keeps tombstones.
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

    pub(crate) async fn cluster_id(&self) -> RegistryResult<String> {
        Ok(self.in_time(self.cluster.registrations()).await?.cluster_id)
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
    pub(crate) async fn loaded(&self) -> RegistryResult<Arc<State>> {
        if let Some(state) = self.state.borrow().clone() {
            return Ok(state);
        }
        self.in_time(async { Ok(self.state_where(|_| true).await) }).await
    }

    /// A state that has all that was acknowledged before this call.
    pub(crate) async fn caught_up(&self) -> RegistryResult<Arc<State>> {
        self.in_time(async {
            let end = self.present_end().await?;
            Ok(self.state_where(|state| state.position >= end).await)
        })
        .await
    }

    /// Asks the broker for the topic's end. Concurrent callers share one answer, provided that its question
    /// was sent after they came: an older answer could miss a write that was acknowledged in between.
    async fn present_end(&self) -> ClusterResult<i64> {
        let asked_before = self.questions.load(Ordering::Relaxed);
        let _permit = self.asking.acquire().await;
        let last_end = *self.last_end.lock();
        if last_end.question > asked_before {
            return Ok(last_end.offset);
        }
        let question = self.questions.fetch_add(1, Ordering::Relaxed) + 1;
        let offset = self.offset_at(LATEST).await?;
        *self.last_end.lock() = NumberedEnd { question, offset };
        Ok(offset)
    }

    /// Limits `work` to the time of one call. If it fails, the error names the reader's trouble, if any.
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
