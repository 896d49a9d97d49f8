//! Everything that outlives a process: the machines with their disks, the clock, the dice and the history.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::invariants::Invariants;
use super::network::LinkFaults;
use super::process::Process;
use crate::config::KafkaConfig;
use crate::io::clock::Clock;
use crate::io::sim_disk::SimDisk;
use crate::metadata::{MetadataImage, PartitionRegistration};
use crate::sim::seeds::failure_of;

pub const TOPIC: &str = "t";
pub const PARTITIONS: Range<i32> = 0..3;
pub const BROKERS: [i32; 4] = [1, 2, 3, 4];

/// Timeouts are short, so that many of them expire in a run.
const SETTINGS: &[(&str, &str)] = &[
    ("broker.heartbeat.interval.ms", "400"),
    ("broker.session.timeout.ms", "1500"),
    ("leader.imbalance.check.interval.seconds", "3"),
    ("unclean.leader.election.interval.ms", "2000"),
    ("min.insync.replicas", "2"),
    ("replica.lag.time.max.ms", "600"),
    ("replica.fetch.wait.max.ms", "250"),
    ("replica.fetch.backoff.ms", "200"),
    ("replica.fetch.max.bytes", "500"),
];

/// Mistakes that a test plants in the brokers to show that the invariants catch them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterBug {
    /// A leader returns to its old ISR when AlterPartition gets no response.
    LostResponseCountsAsRefusal,
    /// A broker always claims that its previous process shut down cleanly.
    CrashCountsAsCleanShutdown,
}

/// Brokers do not sync their logs, so what Kafka's protocol promises depends on how they crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CrashModel {
    /// Any number of processes are killed, but no broker loses power. Nothing committed may be lost.
    Kills,
    /// A broker loses power only after the previous crash is repaired. Nothing committed may be lost.
    OnePowerLoss,
    /// Anything happens, and unclean elections are on. Records may be lost, but the replicas must converge.
    Unclean,
}

pub struct SimMachine {
    pub config: Arc<KafkaConfig>,
    pub metadata_disk: SimDisk,
    pub data_disk: SimDisk,
}

pub struct World {
    pub bug: Option<ClusterBug>,
    pub crash_model: CrashModel,
    pub has_elr: bool,
    pub voters: Vec<i32>,
    pub clock: Arc<dyn Clock>,
    pub machines: BTreeMap<i32, SimMachine>,
    pub processes: RefCell<BTreeMap<i32, Rc<Process>>>,
    pub links: RefCell<LinkFaults>,
    pub invariants: RefCell<Invariants>,
    /// The newest metadata that any node knows to be committed.
    pub metadata: RefCell<Arc<MetadataImage>>,
    pub history: RefCell<Vec<String>>,
    pub violation: RefCell<Option<String>>,
    pub ended: Notify,
    random: RefCell<fastrand::Rng>,
}

impl World {
    pub fn new(seed: u64, bug: Option<ClusterBug>) -> Self {
        use CrashModel::{Kills, OnePowerLoss, Unclean};
        let mut random = fastrand::Rng::with_seed(seed);
        let crash_model = match bug {
            Some(_) => OnePowerLoss,
            None => random.choice([Kills, OnePowerLoss, Unclean]).unwrap(),
        };
        let has_elr = crash_model == OnePowerLoss || random.bool();
        let voters = random.choice([vec![1, 2, 3], vec![4, 5, 6], vec![5]]).unwrap();
        let machine = |id: &i32| {
            let mut config = KafkaConfig::development_with(SETTINGS).unwrap();
            config.node_id = *id;
            config.log_config.segment_bytes = 3000;
            (
                *id,
                SimMachine {
                    config: Arc::new(config),
                    metadata_disk: SimDisk::new(),
                    data_disk: SimDisk::new(),
                },
            )
        };
        Self {
            history: RefCell::new(vec![format!("{crash_model:?}, ELR {has_elr}, voters {voters:?}")]),
            machines: BROKERS.iter().chain(&voters).map(machine).collect(),
            bug,
            crash_model,
            has_elr,
            voters,
            clock: Arc::new(PausedClock(tokio::runtime::Handle::current(), Instant::now())),
            processes: RefCell::default(),
            links: RefCell::default(),
            invariants: RefCell::default(),
            metadata: RefCell::default(),
            violation: RefCell::default(),
            ended: Notify::new(),
            random: RefCell::new(random),
        }
    }

    pub fn now_ms(&self) -> i64 {
        self.clock.monotonic_ms()
    }

    pub fn roll(&self, range: Range<i64>) -> i64 {
        self.random.borrow_mut().i64(range)
    }

    pub fn new_seed(&self) -> u64 {
        self.random.borrow_mut().u64(..)
    }

    pub fn shuffled(&self, ids: impl IntoIterator<Item = i32>) -> Vec<i32> {
        let mut ids = Vec::from_iter(ids);
        self.random.borrow_mut().shuffle(&mut ids);
        ids
    }

    pub fn note(&self, event: impl std::fmt::Display) {
        self.history
            .borrow_mut()
            .push(format!("{:>6} ms  {event}", self.now_ms()));
    }

    pub fn process(&self, id: i32) -> Option<Rc<Process>> {
        self.processes.borrow().get(&id).cloned()
    }

    pub fn partition(&self, index: i32) -> Option<Arc<PartitionRegistration>> {
        self.metadata
            .borrow()
            .topics
            .by_name(TOPIC)?
            .partitions
            .get(&index)
            .cloned()
    }

    /// A panic in the task is a violation and ends the run.
    pub fn spawn(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
        let (world, mut task) = (self.clone(), Box::pin(task));
        tokio::task::spawn_local(std::future::poll_fn(move |context| {
            let mut poll = Poll::Ready(());
            if let Some(message) = failure_of(|| poll = task.as_mut().poll(context)) {
                world
                    .violation
                    .borrow_mut()
                    .get_or_insert(format!("at {} ms: {message}", world.now_ms()));
                world.ended.notify_one();
            }
            poll
        }))
    }
}

pub async fn sleep_ms(ms: i64) {
    tokio::time::sleep(Duration::from_millis(ms.max(0).unsigned_abs())).await;
}

/// Returns `None` if `ms` pass first.
pub async fn within_ms<T>(ms: i64, future: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(Duration::from_millis(ms.max(0).unsigned_abs()), future)
        .await
        .ok()
}

struct PausedClock(tokio::runtime::Handle, Instant);

impl Clock for PausedClock {
    fn now_ms(&self) -> i64 {
        1_700_000_000_000 + self.monotonic_ms()
    }

    fn monotonic_ms(&self) -> i64 {
        // Logs are loaded on threads of their own, which would otherwise see the real time.
        let _runtime = self.0.enter();
        self.1.elapsed().as_millis() as i64
    }
}
