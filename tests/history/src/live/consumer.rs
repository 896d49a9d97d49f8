//! Wraps librdkafka's consumer and records its polls. It avoids two faults of the client that would look like
//! faults of the broker. Both occur in 2.12.1 and 2.16.0, with Apache Kafka too.
//!
//! Consumers start at numeric offsets only. librdkafka may look a logical offset (beginning, end) up a second
//! time 500 ms later and silently seek there, because a stale ListOffsets answer starts a retry timer that
//! the right answer does not stop (librdkafka's issue 2256).
//!
//! Group members never reset their offsets; they quit instead. If the assignment changes while the broker
//! answers UNSTABLE_OFFSET_COMMIT, `rd_kafka_assignment_apply_offsets` treats the partition as having no
//! committed offset.

use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rdkafka::consumer::{
    BaseConsumer, CommitMode, Consumer, ConsumerContext, ConsumerGroupMetadata, Rebalance,
};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::{ClientConfig, ClientContext, Message, Offset, TopicPartitionList};

use super::Workload;
use crate::history::{Body, ClientId, Isolation, Key, Member, Outcome, Poll, Read};

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Counts rebalances and keeps the group metadata.
#[derive(Default)]
pub struct GroupContext {
    rebalances: AtomicU64,
    /// This is taken at the assignment. Taken later, from a member that was evicted, it would fence nothing.
    metadata: Mutex<Option<Arc<ConsumerGroupMetadata>>>,
}

impl ClientContext for GroupContext {}

impl ConsumerContext for GroupContext {
    fn post_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        self.rebalances.fetch_add(1, Ordering::SeqCst);
        let metadata = match rebalance {
            Rebalance::Assign(_) => consumer.group_metadata().map(Arc::new),
            Rebalance::Revoke(_) | Rebalance::Error(_) => None,
        };
        *self.metadata.lock().unwrap_or_else(PoisonError::into_inner) = metadata;
    }
}

/// Limits the wait for a consumer to close.
///
/// librdkafka 2.12.1 never answers an `rd_kafka_assign` that arrives after the group has terminated, so the
/// last rebalance can hang for ever.
struct Closing {
    consumer: Option<BaseConsumer<GroupContext>>,
    group: String,
    workload: Arc<Workload>,
}

impl Deref for Closing {
    type Target = BaseConsumer<GroupContext>;

    fn deref(&self) -> &Self::Target {
        self.consumer.as_ref().expect("it is there until it is dropped")
    }
}

impl Drop for Closing {
    fn drop(&mut self) {
        let Some(consumer) = self.consumer.take() else {
            return;
        };
        let (closed, is_closed) = mpsc::channel();
        let stage = Arc::new(Mutex::new("stopping its fetches and leaving its group"));
        let reached_stage = stage.clone();
        let close = move || {
            // A drop does this too, but would not show which stage hangs. Only the first waits for brokers.
            if consumer.close_queue().is_ok() {
                while !consumer.closed() {
                    consumer.poll(Duration::from_millis(100));
                }
            }
            *reached_stage.lock().unwrap_or_else(PoisonError::into_inner) = "ending librdkafka's threads";
            drop(consumer);
            // The receiver may have given up.
            let _ = closed.send(());
        };
        let closing = thread::Builder::new().name("closing".into()).spawn(close);
        if closing.is_ok() && is_closed.recv_timeout(CLOSE_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            self.workload.unclosed_consumers.fetch_add(1, Ordering::Relaxed);
            let stage = *stage.lock().unwrap_or_else(PoisonError::into_inner);
            eprintln!("a consumer of the group {} hangs in {stage}", self.group);
        }
    }
}

pub struct Reader {
    pub client: ClientId,
    isolation: Isolation,
    consumer: Closing,
    workload: Arc<Workload>,
    has_lost_position: AtomicBool,
}

/// A partition's end was reached.
pub struct EndOfPartition;

impl Reader {
    /// Creates a consumer for manual assignment.
    pub fn new(workload: &Arc<Workload>, isolation: Isolation, group: &str) -> Result<Reader> {
        // A reset happens only if records were lost, and the checker then sees the consumer go back.
        Self::with(workload, isolation, group, false, "earliest")
    }

    /// Creates a member of a group.
    pub fn member(
        workload: &Arc<Workload>,
        isolation: Isolation,
        group: &str,
        commits: bool,
    ) -> Result<Reader> {
        Self::with(workload, isolation, group, commits, "error")
    }

    fn with(
        workload: &Arc<Workload>,
        isolation: Isolation,
        group: &str,
        commits: bool,
        reset: &str,
    ) -> Result<Reader> {
        let real = match (isolation, workload.sabotage) {
            (Isolation::ReadCommitted, false) => "read_committed",
            (Isolation::ReadUncommitted, _) | (Isolation::ReadCommitted, true) => "read_uncommitted",
        };
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", &workload.bootstrap)
            .set("group.id", format!("{}-{group}", workload.prefix))
            .set("isolation.level", real)
            .set("auto.offset.reset", reset)
            .set("enable.auto.commit", if commits { "true" } else { "false" })
            .set("auto.commit.interval.ms", "500")
            // Otherwise records that the client discards when it closes would count as read. See `store`.
            .set("enable.auto.offset.store", "false")
            .set("session.timeout.ms", workload.session_timeout_ms())
            .set("heartbeat.interval.ms", "500")
            .set("enable.partition.eof", "true")
            .set(
                "fetch.wait.max.ms",
                workload.poll_timeout(100).as_millis().to_string(),
            )
            .set("reconnect.backoff.ms", "20")
            .set("reconnect.backoff.max.ms", "200")
            .set("retry.backoff.ms", "20");
        Ok(Reader {
            client: workload.recorder.client(),
            isolation,
            consumer: Closing {
                consumer: Some(
                    config
                        .create_with_context(GroupContext::default())
                        .context("a consumer")?,
                ),
                group: group.to_owned(),
                workload: workload.clone(),
            },
            workload: workload.clone(),
            has_lost_position: AtomicBool::new(false),
        })
    }

    /// True if the member has no valid offset. Its successor asks the group again.
    pub fn has_lost_position(&self) -> bool {
        self.has_lost_position.load(Ordering::Relaxed)
    }

    pub fn subscribe(&self, topics: &[u16]) -> Result<()> {
        let names: Vec<String> = topics.iter().map(|topic| self.workload.topic(*topic)).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        Ok(self.consumer.subscribe(&names)?)
    }

    pub fn assign(&self, places: &[(Key, i64)]) -> Result<()> {
        self.consumer.assign(&self.workload.offsets(places)?)?;
        self.repositioned();
        Ok(())
    }

    /// Starts `distance` offsets before the end of each partition.
    pub fn assign_near_ends(&self, keys: &[Key], distance: i64) -> Result<()> {
        let place = |key: &Key| Ok((*key, (self.end(*key)? - distance).max(0)));
        let places: Result<Vec<_>> = keys.iter().map(place).collect();
        self.assign(&places?)
    }

    /// Commits the beginnings for the group, which must have no member yet.
    pub fn commit_beginnings(&self, keys: &[Key]) -> Result<()> {
        let places: Vec<(Key, i64)> = keys.iter().map(|key| (*key, 0)).collect();
        let offsets = self.workload.offsets(&places)?;
        Ok(self.consumer.commit(&offsets, CommitMode::Sync)?)
    }

    /// Allows the client to commit these reads, which must be in the history already.
    pub fn store(&self, reads: &[Read]) {
        for Read { key, offset, .. } in reads {
            let topic = self.workload.topic(key.topic);
            // This fails if another member owns the partition by now. That member reads the record again.
            let _ = self
                .consumer
                .store_offset(&topic, i32::from(key.partition), *offset);
        }
    }

    /// Returns the committed offsets. It succeeds only when no transaction has offsets pending.
    pub fn committed(&self, keys: &[Key]) -> Result<Vec<(Key, Option<i64>)>> {
        let mut asked = TopicPartitionList::new();
        for key in keys {
            asked.add_partition(&self.workload.topic(key.topic), i32::from(key.partition));
        }
        let told = self.consumer.committed_offsets(asked, CALL_TIMEOUT)?;
        let elements = told.elements();
        let offsets = elements.iter().map(|element| {
            element.error()?;
            let key = self.workload.key(element.topic(), element.partition());
            let offset = match element.offset() {
                Offset::Offset(offset) => Some(offset),
                _ => None,
            };
            Ok((key.context("a topic of another run")?, offset))
        });
        offsets.collect()
    }

    /// Records that this consumer reads for `group` from now on.
    pub fn joins(&self, group: &str) {
        let recorder = &self.workload.recorder;
        let member = Member {
            consumer: self.client,
            group: group.to_owned(),
            isolation: self.isolation,
        };
        recorder.record(self.client, recorder.now(), Outcome::Ok, Body::Member(member));
    }

    pub fn repositioned(&self) {
        let recorder = &self.workload.recorder;
        recorder.record(
            self.client,
            recorder.now(),
            Outcome::Ok,
            Body::Repositioned(self.client),
        );
    }

    fn rebalances(&self) -> u64 {
        self.consumer.context().rebalances.load(Ordering::SeqCst)
    }

    /// Returns the metadata for a transactional offset commit, unless the assignment is lost.
    pub fn group_metadata(&self) -> Option<Arc<ConsumerGroupMetadata>> {
        let metadata = &self.consumer.context().metadata;
        let metadata = metadata.lock().unwrap_or_else(PoisonError::into_inner);
        metadata.clone().filter(|_| !self.consumer.assignment_lost())
    }

    /// Reads up to `limit` records. Each rebalance begins a new `Poll`.
    pub fn poll(&self, limit: usize, timeout: Duration) -> Vec<Poll> {
        let deadline = Instant::now() + timeout;
        let mut polls = vec![self.empty_poll()];
        let mut taken = 0;
        while taken < limit {
            let before = self.rebalances();
            let left = deadline.saturating_duration_since(Instant::now());
            let read = self.next(left);
            if self.rebalances() != before {
                self.close(&mut polls);
                self.repositioned();
                polls.push(self.empty_poll());
            }
            if let (Some(Ok(read)), Some(poll)) = (&read, polls.last_mut()) {
                poll.reads.push(*read);
                taken += 1;
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        self.close(&mut polls);
        polls
    }

    fn empty_poll(&self) -> Poll {
        Poll {
            consumer: self.client,
            isolation: self.isolation,
            completed: 0,
            reads: Vec::new(),
        }
    }

    fn close(&self, polls: &mut [Poll]) {
        if let Some(poll) = polls.last_mut() {
            poll.completed = self.workload.recorder.now();
        }
    }

    /// Returns `None` after a timeout or a transient error.
    pub fn next(&self, timeout: Duration) -> Option<Result<Read, EndOfPartition>> {
        let message = match self.consumer.poll(timeout)? {
            Ok(message) => message,
            Err(KafkaError::PartitionEOF(_)) => return Some(Err(EndOfPartition)),
            Err(KafkaError::MessageConsumption(RDKafkaErrorCode::AutoOffsetReset)) => {
                self.has_lost_position.store(true, Ordering::Relaxed);
                return None;
            }
            Err(_) => return None,
        };
        // A damaged payload or a foreign topic becomes a value that nobody sent, so the checker reports it.
        let payload = message.payload().unwrap_or_default();
        let value = self.workload.value_of(payload).unwrap_or(0);
        let strange = Key {
            topic: u16::MAX,
            partition: 0,
        };
        let key = self.workload.key(message.topic(), message.partition());
        Some(Ok(Read {
            key: key.unwrap_or(strange),
            offset: message.offset(),
            value,
        }))
    }

    /// The end of a partition for this reader: the last stable offset, or the high watermark.
    pub fn end(&self, key: Key) -> Result<i64> {
        let topic = self.workload.topic(key.topic);
        let partition = i32::from(key.partition);
        let (_, end) = self.consumer.fetch_watermarks(&topic, partition, CALL_TIMEOUT)?;
        Ok(end)
    }

    /// Seeks to the committed offsets, as a consumer must after an aborted transaction.
    pub fn rewind(&self) -> Result<()> {
        let assignment = self.consumer.assignment()?;
        if assignment.count() == 0 {
            return Ok(());
        }
        let committed = self.consumer.committed_offsets(assignment, CALL_TIMEOUT)?;
        let mut moved = TopicPartitionList::new();
        for element in committed.elements() {
            element.error()?;
            let offset = match element.offset() {
                Offset::Offset(offset) => Offset::Offset(offset),
                _ => Offset::Offset(0),
            };
            moved.add_partition_offset(element.topic(), element.partition(), offset)?;
        }
        let moved = self.consumer.seek_partitions(moved, CALL_TIMEOUT)?;
        for element in moved.elements() {
            element.error()?;
        }
        self.repositioned();
        Ok(())
    }
}
