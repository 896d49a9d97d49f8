//! Takes records, and feeds the queues of their partitions with time, metadata and responses.
//!
//! There is no task in the background. The producer works only while one of its calls is awaited, so a caller
//! that waits for something else awaits [`Producer::turn`] beside it. Each call may be cancelled.
//!
//! What has to wait, such as a connection or a request for metadata, is a future in `jobs`. A job sends its
//! result as an `Event` through a channel, whose sender is `reports` and whose receiver is `events`. The
//! method `work` drives the jobs and handles the events. Each record ends in an `Outcome`, which says whether
//! the record was stored. The files `dispatch.rs` and `transactions.rs` have further methods of `Producer`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::mpsc;
use uuid::Uuid;

use super::batch::Identity;
use super::link::Shipment;
use super::partitioner::Partitioner;
use super::queue::{Outcome, Queue};
use super::transactions::Transaction;
use super::{NewRecord, ProducerSettings};
use crate::delays::SLOW;
use crate::{Cluster, ClusterError, ClusterResult, Metadata};
use kavka_client::Address;
use kavka_io::backoff::Backoff;
use kavka_io::clock::{Clock, MonotonicMs, SystemClock};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::ProduceResponse;
use kavka_record::RECORD_BATCH_OVERHEAD;

const EVENTS_MAX: usize = 64;
/// The pauses grow from 2 to 250 ms. The first are short, because a kavka cluster creates a topic or elects a
/// leader in milliseconds.
const REFRESH_BACKOFF: Backoff = Backoff::new(2, 250);
/// After a request for metadata was refused, as for a forbidden topic or a wrong login, `send` fails with
/// that error for this long. Otherwise each record would ask the broker again.
const REFUSAL_MS: i64 = 1000;
/// If no metadata was wanted for this long after a pause, the pauses begin short again.
const QUIET_MS: i64 = 1000;
/// A producer with nothing due sleeps for an hour at a time.
const PAUSE_MS_MAX: i64 = 3_600_000;
/// A deadline or a due time that does not come.
const NEVER: MonotonicMs = MonotonicMs::MAX;
/// The values of `lingers`, which says whether a batch that can still grow waits for `linger.ms`.
const WITH_LINGER: bool = true;
const WITHOUT_LINGER: bool = false;

/// The result of a job. Each `i32` is the id of a broker.
#[derive(Debug)]
pub(super) enum Event {
    Metadata(ClusterResult<Metadata>),
    /// The producer id and its epoch.
    Identity(ClusterResult<Identity>),
    /// The partitions that the coordinator has added.
    AddedToTransaction(ClusterResult<Vec<usize>>),
    Connected(i32),
    /// With `acks=0` there is no response, and the request has merely been written.
    Response(i32, Option<ProduceResponse>),
    /// The broker has answered a later request on the connection, so it has taken all that was written with
    /// `acks=0` before.
    Confirmed(i32),
    Disconnected(i32, ClusterError),
}

/// What the producer knows of its connection to one broker.
#[derive(Debug)]
pub(super) struct Broker {
    /// Takes the requests for the job that runs the connection. Dropping it lets that job finish.
    pub(super) shipments: Option<mpsc::Sender<Shipment>>,
    pub(super) is_connected: bool,
    /// True if the latest attempt to connect ended with an error that is not retriable.
    pub(super) has_refused: bool,
    /// True from a write with `acks=0` until `Event::Confirmed`, or until the connection ends.
    pub(super) has_unconfirmed: bool,
    /// The partitions of each request in flight.
    pub(super) in_flight: VecDeque<Vec<usize>>,
    pub(super) reconnect_ms: MonotonicMs,
    pub(super) backoff: Backoff,
    /// The next request begins with this partition, so that `max.request.size` starves none.
    pub(super) first_partition: usize,
}

/// The state of the requests for the topic's metadata.
#[derive(Debug)]
struct Refresh {
    is_running: bool,
    is_wanted: bool,
    ended_ms: MonotonicMs,
    not_before_ms: MonotonicMs,
    backoff: Backoff,
    failure: Option<ClusterError>,
}

pub struct Producer {
    pub(super) cluster: Cluster,
    pub(super) settings: ProducerSettings,
    pub(super) topic: String,
    pub(super) topic_id: Uuid,
    pub(super) addresses: BTreeMap<i32, Address>,
    pub(super) brokers: BTreeMap<i32, Broker>,
    /// There are more queues than partitions after the topic was replaced by a smaller one.
    pub(super) queues: Vec<Queue>,
    partition_count: usize,
    partitioner: Partitioner,
    buffered_bytes: usize,
    refresh: Refresh,
    pub(super) transaction: Option<Transaction>,
    pub(super) is_asking_coordinator: bool,
    /// The error that has ended the producer.
    pub(super) failure: Option<ClusterError>,
    outcomes: Vec<Outcome>,
    pub(super) possible_loss: Option<ClusterError>,
    clock: SystemClock,
    pub(super) jobs: FuturesUnordered<LocalBoxFuture<'static, ()>>,
    pub(super) reports: mpsc::Sender<Event>,
    events: mpsc::Receiver<Event>,
}

impl Producer {
    /// Nothing connects before the first record.
    pub fn new(cluster: Cluster, topic: &str, settings: ProducerSettings) -> Self {
        let (reports, events) = mpsc::channel(EVENTS_MAX);
        Self {
            cluster,
            settings,
            topic: topic.to_owned(),
            topic_id: Uuid::nil(),
            addresses: BTreeMap::new(),
            brokers: BTreeMap::new(),
            queues: Vec::new(),
            partition_count: 0,
            partitioner: Partitioner::default(),
            buffered_bytes: 0,
            refresh: Refresh {
                is_running: false,
                is_wanted: false,
                ended_ms: MonotonicMs::START,
                not_before_ms: MonotonicMs::START,
                backoff: REFRESH_BACKOFF,
                failure: None,
            },
            transaction: None,
            is_asking_coordinator: false,
            failure: None,
            outcomes: Vec::new(),
            possible_loss: None,
            clock: SystemClock::new(),
            jobs: FuturesUnordered::new(),
            reports,
            events,
        }
    }

    /// Queues the record and returns its partition. It waits up to `max.block.ms` for the topic and for
    /// memory. A record that is queued gets an [outcome](Self::outcomes).
    pub async fn send(&mut self, record: &NewRecord<'_>) -> ClusterResult<usize> {
        self.send_to(record, None).await
    }

    /// Like [`Self::send`]. The partitioner chooses only if no partition is `wanted`.
    pub async fn send_to(&mut self, record: &NewRecord<'_>, wanted: Option<usize>) -> ClusterResult<usize> {
        let record = &record.sized();
        let size = RECORD_BATCH_OVERHEAD + record.size;
        let fits = self.has_room_for(size) && size <= self.settings.max_request_size;
        if !fits || self.failure.is_some() {
            // The slow path, which waits or returns the error.
            Box::pin(self.make_room_for(size)).await?;
        }
        let queues = &mut self.queues[..self.partition_count];
        let random = |bound| fastrand::usize(..bound);
        let partition = match wanted {
            Some(index) if index < queues.len() => index,
            Some(index) => {
                let message = format!("The topic has no partition {index}.");
                return Err(ClusterError::api(ErrorCode::UnknownTopicOrPartition, message));
            }
            None => self.partitioner.choose(record, queues, &self.settings, random),
        };
        self.buffered_bytes += queues[partition].append(record, &self.settings, || self.clock.monotonic_ms());
        Ok(partition)
    }

    /// Sends what is due, and returns when something has happened.
    pub async fn turn(&mut self) {
        self.work(WITH_LINGER, NEVER).await;
    }

    /// Does what can be done without waiting. A caller that never runs out of records calls it now and then.
    pub async fn poll(&mut self) {
        tokio::select! {
            biased;
            () = self.turn() => {}
            () = tokio::task::yield_now() => {}
        }
    }

    /// Returns when each record has its outcome.
    pub async fn flush(&mut self) {
        while self.flush_a_step().await {}
    }

    /// Like [`Self::turn`], but no batch lingers. Returns false, at once, if each record has its outcome.
    pub async fn flush_a_step(&mut self) -> bool {
        let has_work = self.buffered_bytes > 0;
        if has_work {
            self.work(WITHOUT_LINGER, NEVER).await;
        }
        has_work
    }

    /// Flushes, and with `acks=0` also waits until the brokers have read what was written.
    pub async fn close(&mut self) {
        self.flush().await;
        // Without its sender, the job of each connection confirms what it has written, and ends.
        for broker in self.brokers.values_mut() {
            broker.shipments = None;
        }
        while self.brokers.values().any(|broker| broker.has_unconfirmed) {
            tokio::select! {
                Some(()) = self.jobs.next() => {}
                Some(event) = self.events.recv() => self.handle(event, self.clock.monotonic_ms()),
            }
        }
    }

    /// Why records may be lost although their outcome was good. That happens only with `acks=0`.
    pub fn take_possible_loss(&mut self) -> Option<ClusterError> {
        self.possible_loss.take()
    }

    /// The caller must take these after each call that it has awaited.
    pub fn outcomes(&mut self) -> impl Iterator<Item = Outcome> {
        self.outcomes.drain(..)
    }

    /// True once the topic's partitions are known.
    pub fn knows_topic(&self) -> bool {
        self.partition_count > 0
    }

    /// Fails if the producer can send no more, because it got no producer id or its transaction has failed.
    pub fn check(&self) -> ClusterResult<()> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn has_room_for(&self, size: usize) -> bool {
        self.knows_topic() && self.buffered_bytes + size <= self.settings.buffer_memory
    }

    /// Like [`Self::wait_for_room`], but an error also ends a transactional producer, whose transaction would
    /// lack the record.
    async fn make_room_for(&mut self, size: usize) -> ClusterResult<()> {
        let result = self.wait_for_room(size).await;
        if self.transaction.is_some()
            && let Err(error) = &result
        {
            self.fail(error.clone());
        }
        result
    }

    /// Waits for the topic's metadata, refuses a record that can never fit, and then waits for memory.
    async fn wait_for_room(&mut self, size: usize) -> ClusterResult<()> {
        let max_block_ms = self.settings.max_block_ms;
        let deadline_ms = self.clock.monotonic_ms() + max_block_ms;
        self.wait_for_topic(deadline_ms).await?;
        self.check_size(size)?;
        while !self.has_room_for(size) {
            if self.clock.monotonic_ms() >= deadline_ms {
                let message = format!("buffer.memory has been full for max.block.ms ({max_block_ms})");
                return Err(ClusterError::TimedOut(message));
            }
            self.work(WITHOUT_LINGER, deadline_ms).await;
        }
        self.check()
    }

    async fn wait_for_topic(&mut self, deadline_ms: MonotonicMs) -> ClusterResult<()> {
        while !self.knows_topic() {
            let (now_ms, failure) = (self.clock.monotonic_ms(), self.refresh.failure.as_ref());
            if let Some(refusal) = failure.filter(|error| !error.code().is_retriable())
                && now_ms < self.refresh.not_before_ms
            {
                return Err(refusal.clone());
            }
            self.refresh.is_wanted = true;
            if now_ms >= deadline_ms {
                let cause = failure.map_or("No broker has answered.".to_owned(), ToString::to_string);
                let (topic, max_block_ms) = (&self.topic, self.settings.max_block_ms);
                let message =
                    format!("Topic {topic} not present in metadata after {max_block_ms} ms. {cause}");
                return Err(ClusterError::api(ErrorCode::RequestTimedOut, message));
            }
            self.work(WITH_LINGER, deadline_ms).await;
        }
        Ok(())
    }

    fn check_size(&self, size: usize) -> ClusterResult<()> {
        for (key, limit) in [
            ("max.request.size", self.settings.max_request_size),
            ("buffer.memory", self.settings.buffer_memory),
        ] {
            if size > limit {
                let message = format!(
                    "The message is {size} bytes when serialized which is larger than {limit}, which is the \
                     value of the {key} configuration."
                );
                return Err(ClusterError::api(ErrorCode::MessageTooLarge, message));
            }
        }
        Ok(())
    }

    /// One round: sends what is due, waits for an event or until `deadline_ms`, and collects the outcomes.
    async fn work(&mut self, lingers: bool, deadline_ms: MonotonicMs) {
        let now_ms = self.clock.monotonic_ms();
        self.ask_coordinator();
        let next_dispatch_ms = self.dispatch(now_ms, lingers);
        let next_refresh_ms = self.refresh_metadata(now_ms);
        let wake_ms = next_dispatch_ms.min(next_refresh_ms).min(deadline_ms);
        let pause_ms = (wake_ms - now_ms).clamp(0, PAUSE_MS_MAX);
        let first_event = tokio::select! {
            biased;
            Some(()) = self.jobs.next() => None,
            event = self.events.recv() => event,
            () = tokio::time::sleep(Duration::from_millis(pause_ms.unsigned_abs())) => None,
        };
        let now_ms = self.clock.monotonic_ms();
        if let Some(event) = first_event {
            self.handle(event, now_ms);
        }
        while let Ok(event) = self.events.try_recv() {
            self.handle(event, now_ms);
        }
        self.collect_outcomes(now_ms);
        self.note_delay(now_ms);
    }

    /// Each queue finishes or retries its answered and expired batches. A failure ends a transactional
    /// producer.
    fn collect_outcomes(&mut self, now_ms: MonotonicMs) {
        let first_new = self.outcomes.len();
        for queue in &mut self.queues {
            queue.settle(&self.settings, now_ms, &mut self.outcomes);
        }
        self.buffered_bytes = self.queues.iter().map(Queue::bytes).sum();
        let failure = self.outcomes[first_new..]
            .iter()
            .find_map(|outcome| outcome.result.clone().err());
        if self.transaction.is_some()
            && let Some(error) = failure
        {
            self.fail(error);
        }
    }

    /// Tells the user about the first partition whose records have been failing for a while.
    fn note_delay(&self, now_ms: MonotonicMs) {
        let slow_since_ms = now_ms - SLOW.as_millis() as i64;
        let mut queues = self.queues.iter().enumerate();
        let stuck = queues.find_map(|(index, queue)| Some((index, queue.obstacle_since(slow_since_ms)?)));
        if let Some((index, error)) = stuck {
            let cause = format!("{}-{index}: {}", self.topic, error.lasting_cause());
            self.cluster.note_delay(SLOW, &cause);
        }
    }

    fn handle(&mut self, event: Event, now_ms: MonotonicMs) {
        match event {
            Event::Metadata(result) => self.on_metadata(result, now_ms),
            Event::Identity(result) => self.on_identity(result),
            Event::AddedToTransaction(result) => self.on_added(result),
            Event::Connected(broker) => self.on_connected(broker),
            Event::Response(broker, response) => self.on_response(broker, response, now_ms),
            Event::Confirmed(broker) => self.on_confirmed(broker),
            Event::Disconnected(broker, error) => self.on_disconnected(broker, &error, now_ms),
        }
    }

    fn on_metadata(&mut self, result: ClusterResult<Metadata>, now_ms: MonotonicMs) {
        let failure = match result {
            Ok(metadata) => self.apply_metadata(&metadata).err(),
            Err(error) => Some(error),
        };
        if let Some(error) = &failure
            && error.code().is_retriable()
        {
            let cause = format!("{}: {}", self.topic, error.lasting_cause());
            // The user is told only once the same cause has kept coming for `SLOW`.
            self.cluster.note_delay(Duration::ZERO, &cause);
        }
        let pause_ms = match &failure {
            Some(error) if !error.code().is_retriable() => REFUSAL_MS,
            _ => self.refresh.backoff.next_delay_ms(),
        };
        self.refresh = Refresh {
            is_running: false,
            is_wanted: false,
            ended_ms: now_ms,
            not_before_ms: now_ms + pause_ms,
            failure,
            ..self.refresh
        };
    }

    /// Ends the producer, and gives up what it holds.
    pub(super) fn fail(&mut self, error: ClusterError) {
        for queue in &mut self.queues {
            queue.abandon(&error, &mut self.outcomes);
        }
        self.buffered_bytes = 0;
        self.failure.get_or_insert(error);
    }

    pub(super) fn start(&mut self, job: impl Future<Output = Event> + 'static) {
        let reports = self.reports.clone();
        self.jobs.push(Box::pin(async move {
            let _ = reports.send(job.await).await;
        }));
    }

    pub(super) fn distrust_metadata(&mut self) {
        self.refresh.is_wanted = true;
    }

    /// Starts a request for metadata if one is due. Returns the time at which it has more to do.
    fn refresh_metadata(&mut self, now_ms: MonotonicMs) -> MonotonicMs {
        let refresh = &mut self.refresh;
        if refresh.is_running {
            return NEVER;
        }
        let due_ms = if refresh.is_wanted {
            refresh.not_before_ms
        } else if self.partition_count > 0 {
            let outdated_ms = refresh.ended_ms + self.settings.metadata_max_age_ms;
            refresh.not_before_ms.max(outdated_ms)
        } else {
            // The topic is unknown, and no record waits for it.
            return NEVER;
        };
        if now_ms < due_ms {
            return due_ms;
        }
        if now_ms > refresh.not_before_ms + QUIET_MS {
            refresh.backoff.reset();
        }
        refresh.is_running = true;
        let (cluster, topic) = (self.cluster.clone(), self.topic.clone());
        self.start(async move { Event::Metadata(cluster.metadata_creating(&[&topic]).await) });
        NEVER
    }

    fn apply_metadata(&mut self, metadata: &Metadata) -> ClusterResult<()> {
        let brokers = metadata.brokers.iter();
        self.addresses = brokers.map(|node| (node.id, node.address.clone())).collect();
        let topic = metadata.topic(&self.topic)?;
        if topic.partitions.is_empty() {
            return Err(ErrorCode::LeaderNotAvailable.into());
        }
        if self.topic_id != topic.id {
            // The topic is seen for the first time, or was deleted and created again.
            self.topic_id = topic.id;
            self.queues.iter_mut().for_each(Queue::forget_leader);
            self.partition_count = 0;
        }
        // A topic never loses partitions, so a smaller count comes from a broker that lags.
        self.partition_count = self.partition_count.max(topic.partitions.len());
        for partition in self.queues.len()..self.partition_count {
            let mut queue = Queue::new(partition, &self.settings);
            queue.set_identity(self.transaction.as_ref().map(|it| it.identity));
            self.queues.push(queue);
        }
        for (queue, partition) in self.queues.iter_mut().zip(&topic.partitions) {
            queue.set_leader(partition.leader, partition.leader_epoch);
        }
        Ok(())
    }
}
