//! Runs real clients against real brokers and records what the clients saw. `checker` judges it.
//!
//! ```text
//! node, cluster/, external   the three kinds of `Target`
//! process                    one kavka process
//! recorder                   the clock, the ids and the operations of all clients
//! admin, producer, consumer  wrappers of librdkafka's clients
//! writers                    workers that send in transactions or as idempotent producers
//! processors                 members of a group that consume, transform and produce
//! readers                    workers that only read, and the final reads
//! ```
//!
//! Clients die, too: they are dropped with their transactions open.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use fastrand::Rng;
use rdkafka::{Offset, TopicPartitionList};

use crate::history::{History, Key, Value};

mod admin;
mod cluster;
mod consumer;
mod external;
mod node;
mod process;
mod processors;
mod producer;
mod readers;
mod recorder;
mod writers;

pub use cluster::{Cluster, Layout, enter_private_namespaces};
pub use external::ExternalBrokers;
pub use node::SingleNode;
pub use recorder::Recorder;

/// The number of partitions of each topic.
pub const PARTITIONS: u16 = 4;
/// Transactions and plain sends write to `INPUT` and `MIXED`. The processors consume `INPUT`.
const INPUT: u16 = 0;
const MIXED: u16 = 1;
/// Only the processors write to this topic.
const OUTPUT: u16 = 2;

#[derive(Debug, Clone)]
pub struct Settings {
    pub duration: Duration,
    pub kill_every: Duration,
    /// A cluster gets none of the lasting faults, and no kills between its accidents.
    pub has_only_accidents: bool,
    /// Unless this is 0, a cluster gets so many real power cuts and no other fault, however long that takes.
    pub power_cuts: u32,
    /// A cluster acknowledges records that are not on a disk, so the judge must find losses after power cuts.
    pub lacks_durable_acks: bool,
    pub seed: u64,
    /// Workers rest this many times longer between their operations.
    pub slowdown: u64,
    /// `max.in.flight` of the idempotent producers.
    pub in_flight: u8,
    /// Readers of committed records read uncommitted ones: the judge must notice.
    pub sabotage: bool,
}

/// The brokers under test.
pub trait Target {
    fn bootstrap(&self) -> String;

    /// Injects faults while the workers run. It returns, with all faults ended, when they should stop.
    fn run_under_load(&mut self, recorder: &Recorder, settings: &Settings) -> Result<()>;

    /// Checks what clients cannot see, after the last client is gone.
    fn check_at_rest(&mut self) -> Result<()> {
        Ok(())
    }
}

/// What all workers share.
pub struct Workload {
    recorder: Recorder,
    bootstrap: String,
    /// Topics, groups and transactional ids begin with this, so that runs on one cluster stay apart.
    prefix: String,
    sabotage: bool,
    has_power_cuts: bool,
    slowdown: u64,
    in_flight: u8,
    unclosed_consumers: AtomicUsize,
}

impl Workload {
    /// Sleeps between two operations of a worker. This sets the rate of the load.
    fn rest(&self, rng: &mut Rng, longest_ms: u64) {
        writers::pause(rng, longest_ms * self.slowdown);
    }

    /// Stretches the time that a consumer waits for records, because idle polling costs processor time too.
    fn poll_timeout(&self, ms: u64) -> Duration {
        let slowdown = if self.recorder.is_stopping() {
            1
        } else {
            self.slowdown
        };
        Duration::from_millis((ms * slowdown).min(500))
    }

    /// A restarted coordinator waits this long for a member that left during a rebalance, so this is shorter
    /// than the time between two faults.
    fn session_timeout_ms(&self) -> &'static str {
        if self.has_power_cuts { "1500" } else { "6000" }
    }

    /// A payload is the value and up to 299 bytes that are derived from it. Amid power cuts a few payloads are
    /// over 128 KiB, because a node syncs those in their segment instead of its journal.
    fn payload_of(&self, value: Value) -> Vec<u8> {
        let mut payload = value.to_be_bytes().to_vec();
        let tail = usize::try_from(value % 300).unwrap_or(0);
        payload.extend((0..tail).map(|place| value.to_be_bytes()[7 - place % 4]));
        match self.has_power_cuts && value.is_multiple_of(101) {
            true => payload.repeat((140 << 10) / payload.len()),
            false => payload,
        }
    }

    /// Returns `None` if the payload is damaged.
    fn value_of(&self, payload: &[u8]) -> Option<Value> {
        let value = Value::from_be_bytes(*payload.first_chunk()?);
        (self.payload_of(value) == payload).then_some(value)
    }

    fn topic(&self, topic: u16) -> String {
        format!("{}-{topic}", self.prefix)
    }

    fn key(&self, topic: &str, partition: i32) -> Option<Key> {
        let number = topic.strip_prefix(&self.prefix)?.strip_prefix('-')?;
        Some(Key {
            topic: number.parse().ok()?,
            partition: u16::try_from(partition).ok()?,
        })
    }

    fn offsets(&self, places: &[(Key, i64)]) -> Result<TopicPartitionList> {
        let mut list = TopicPartitionList::new();
        for (key, offset) in places {
            let partition = i32::from(key.partition);
            list.add_partition_offset(&self.topic(key.topic), partition, Offset::Offset(*offset))?;
        }
        Ok(list)
    }
}

fn keys_of(topics: &[u16]) -> Vec<Key> {
    let all = topics.iter().flat_map(|topic| {
        (0..PARTITIONS).map(|partition| Key {
            topic: *topic,
            partition,
        })
    });
    all.collect()
}

pub struct Run {
    pub history: History,
    pub unclosed_consumers: usize,
}

pub fn run(target: &mut dyn Target, settings: &Settings) -> Result<Run> {
    let workload = Arc::new(Workload {
        recorder: Recorder::new(),
        bootstrap: target.bootstrap(),
        slowdown: settings.slowdown,
        in_flight: settings.in_flight,
        prefix: format!("history-{:x}", settings.seed),
        sabotage: settings.sabotage,
        has_power_cuts: settings.power_cuts > 0,
        unclosed_consumers: AtomicUsize::new(0),
    });
    let topics = readers::ALL.map(|topic| workload.topic(topic));
    retry(Duration::from_secs(60), || {
        admin::create_topics(&workload.bootstrap, &topics)
    })?;
    writers::write_first_records(&workload)?;
    readers::begin_group(&workload, processors::GROUP, &[INPUT])?;
    for group in readers::GROUPS {
        readers::begin_group(&workload, group, &readers::ALL)?;
    }
    let workers = start_workers(&workload, settings.seed);
    workload.recorder.event("the load begins");
    target.run_under_load(&workload.recorder, settings)?;
    workload.recorder.event("the load ends");
    workload.recorder.stop();
    // librdkafka was seen to deadlock on one of its own mutexes in a poll. The history is judged all the same.
    let deadline = Instant::now() + Duration::from_secs(60);
    for worker in workers {
        while !worker.is_finished() && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(20));
        }
        if !worker.is_finished() {
            workload
                .recorder
                .event("a client that does not end is left behind");
        } else if worker.join().is_err() {
            bail!("a worker panicked");
        }
    }
    readers::read_to_the_end(&workload)?;
    readers::ask_for_offsets(&workload)?;
    Ok(Run {
        history: workload.recorder.history(),
        unclosed_consumers: workload.unclosed_consumers.load(Ordering::Relaxed),
    })
}

fn start_workers(workload: &Arc<Workload>, seed: u64) -> Vec<thread::JoinHandle<()>> {
    type Worker = fn(&Arc<Workload>, &str, Rng);
    // Two of them share an id: each fences the other off when it starts.
    let mut workers: Vec<(Worker, &str)> = ["one", "two", "shared", "shared", "contended", "contended"]
        .map(|id| (writers::transactional as Worker, id))
        .into();
    workers.extend(["sender", "other-sender"].map(|name| (writers::idempotent as Worker, name)));
    workers.extend(["p1", "p2", "p3"].map(|id| (processors::process as Worker, id)));
    workers.extend(["committed", "uncommitted"].map(|name| (readers::assigned as Worker, name)));
    let groups = ["committed", "committed", "uncommitted"];
    workers.extend(groups.map(|name| (readers::subscribed as Worker, name)));
    let numbered = workers.into_iter().zip(1..);
    numbered
        .map(|((worker, name), number)| {
            let workload = workload.clone();
            let rng = Rng::with_seed(seed.wrapping_mul(1000).wrapping_add(number));
            thread::spawn(move || worker(&workload, name, rng))
        })
        .collect()
}

/// Waits until some client is in the middle of a commit. A kill then falls somewhere between the request, the
/// decision and the markers.
fn await_commit(recorder: &Recorder, rng: &mut Rng) {
    let (before, deadline) = (recorder.commits(), Instant::now() + Duration::from_secs(1));
    while recorder.commits() == before && Instant::now() < deadline {
        thread::sleep(Duration::from_micros(100));
    }
    thread::sleep(Duration::from_micros(rng.u64(0..10_000)));
}

/// Repeats `attempt` until it succeeds. After `timeout` it returns the last error.
fn retry<T>(timeout: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => thread::sleep(Duration::from_millis(200)),
            result => return result,
        }
    }
}
