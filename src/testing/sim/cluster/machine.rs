//! A machine with its disk and its clock, and the node that may run on it.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;

use super::bucket::SimBucket;
use super::process::{Process, WALL_CLOCK_START_MS};
use super::registry::serve_schemas;
use super::self_healing::run_healer;
use super::self_healing::sized_disk::SizedDisk;
use crate::isolation::{note, now_ms};
use kavka_api::Broker;
use kavka_config::KafkaConfig;
use kavka_io::disk::Disk;
use kavka_io::sim_disk::{SimDisk, SimOperation};
use kavka_io::sim_network::{HostId, SimNetwork};
use kavka_io::threads::allowing_syncs;
use kavka_server::ServerError;

pub const NEVER: i64 = i64::MAX;

pub struct Machine {
    pub host: HostId,
    pub config: Arc<KafkaConfig>,
    pub disk: SimDisk,
    pub wall_offset_ms: Arc<AtomicI64>,
    pub node: Option<RunningNode>,
    /// If no node runs, one is started at this time.
    pub starts_at_ms: i64,
    /// No node starts before this time, whatever other faults say.
    pub away_until_ms: i64,
    /// Only a broker that runs a healer has this view of its disk.
    pub sized_disk: Option<SizedDisk>,
    pub looks_up_schemas: bool,
    /// When its last node ended.
    pub ended_ms: i64,
    /// When a fault that had filled its disk last ended.
    pub was_full_ms: Option<i64>,
    /// When a small log directory last got ample room again.
    pub was_small_ms: Option<i64>,
    /// True if the node has a reason to end with an error, such as a full disk.
    pub may_fail: bool,
    /// It still has the disk with which it was retired.
    pub is_retired: bool,
    /// The errors with which its nodes have ended.
    pub failures: Vec<String>,
    /// The log directories that fail, each with true if it can still be read. They fail only while the node
    /// runs, so that the invariants can still read them.
    pub broken_dirs: BTreeMap<PathBuf, bool>,
    /// How long a sync of its disk takes, and the share of reads that miss the page cache.
    pub slowness: (Duration, u8),
}

pub struct RunningNode {
    pub process: Process,
    pub paused_until_ms: i64,
    /// When the node was told to stop.
    pub stopping_since_ms: Option<i64>,
    link: Rc<NodeLink>,
}

/// What the simulation shares with the main task of a node.
#[derive(Default)]
struct NodeLink {
    services: OnceCell<Arc<Broker>>,
    stop: Notify,
    exit: RefCell<Option<Result<(), ServerError>>>,
}

impl RunningNode {
    pub fn services(&self) -> Option<&Arc<Broker>> {
        self.link.services.get()
    }

    /// This is SIGTERM.
    pub fn stop(&mut self) {
        self.stopping_since_ms.get_or_insert(now_ms());
        self.link.stop.notify_one();
    }

    pub fn take_exit(&self) -> Option<Result<(), ServerError>> {
        self.link.exit.take()
    }
}

impl Machine {
    pub fn new(host: HostId, config: KafkaConfig) -> Self {
        Self {
            host,
            config: Arc::new(config),
            disk: SimDisk::new(),
            wall_offset_ms: Arc::default(),
            node: None,
            starts_at_ms: 0,
            away_until_ms: 0,
            sized_disk: None,
            looks_up_schemas: false,
            ended_ms: 0,
            was_full_ms: None,
            was_small_ms: None,
            may_fail: false,
            is_retired: false,
            failures: Vec::new(),
            broken_dirs: BTreeMap::new(),
            slowness: Default::default(),
        }
    }

    pub fn start(&mut self, network: &SimNetwork, bucket: &SimBucket) {
        note(format_args!("node {} starts", self.host));
        network.power_on(self.host);
        let (process, link) = (Process::new(self.host, network), Rc::new(NodeLink::default()));
        let (config, shared) = (self.config.clone(), link.clone());
        let disk: Arc<dyn Disk> = match &self.sized_disk {
            Some(sized) => Arc::new(sized.clone()),
            None => Arc::new(self.disk.clone()),
        };
        let (clock, bucket) = (
            process.clock(self.wall_offset_ms.clone()),
            Arc::new(bucket.clone()),
        );
        let healer = self.sized_disk.is_some().then(|| (self.host, clock.clone()));
        let schema_reader = self.looks_up_schemas.then_some(self.host);
        process.spawn(async move {
            let on_built = |services: Arc<Broker>| {
                // A healer sends nothing until its broker is unfenced and elected.
                if let Some((host, clock)) = healer {
                    tokio::task::spawn_local(run_healer(host, services.clone(), clock));
                }
                if let Some(host) = schema_reader {
                    tokio::task::spawn_local(serve_schemas(host, services.clone()));
                }
                drop(shared.services.set(services));
            };
            let stop = shared.stop.notified();
            let mut life = pin!(kavka_server::run_simulated(
                config, disk, clock, bucket, on_built, stop
            ));
            // The main task starts and stops the node, and no partition waits for it meanwhile.
            let exit = poll_fn(|context| allowing_syncs(true, || life.as_mut().poll(context))).await;
            shared.exit.replace(Some(exit));
        });
        self.node = Some(RunningNode {
            process,
            paused_until_ms: 0,
            stopping_since_ms: None,
            link,
        });
    }

    /// Runs the node if packets have arrived or its clock lags behind, unless it is paused. Returns true if
    /// it ran.
    pub fn run(&mut self, network: &SimNetwork, has_packets: bool) -> bool {
        match &mut self.node {
            Some(node) if node.paused_until_ms > now_ms() => node.process.skip_turn(),
            Some(node) if has_packets || node.process.is_behind() => {
                let offset_ms = self.wall_offset_ms.load(Ordering::Relaxed);
                self.disk.set_now_ms(WALL_CLOCK_START_MS + now_ms() + offset_ms);
                self.disk.set_broken(self.broken_dirs.clone());
                self.disk.set_slowness(self.slowness.0, self.slowness.1);
                allowing_syncs(false, || node.process.run());
                self.disk.set_broken(BTreeMap::new());
                return true;
            }
            _ => {}
        }
        if has_packets {
            // The node is paused or gone, but its machine still receives.
            network.deliver(self.host);
        }
        false
    }

    /// Ends the node as a kill would. `remains` are the references that the invariants hold into the node.
    /// They are dropped with it, while the disk refuses all changes.
    pub fn end_process<T>(&mut self, remains: T) {
        if let Some(RunningNode { process, link, .. }) = self.node.take() {
            self.ended_ms = now_ms();
            // The destructors of a killed process must not get anything onto the disk.
            for operation in [SimOperation::AnyChange, SimOperation::Open] {
                self.disk.fail_from(operation, 0, std::io::ErrorKind::Other);
            }
            process.end((link, remains));
            // The disk then works again. It keeps all writes, and releases the locks of the process.
            self.disk.rewind();
            self.disk.heal();
            self.disk.crash_process();
        }
    }
}

/// A machine for a client that faults can strike, such as an instance of the schema registry.
#[derive(Default)]
pub struct Guest {
    pub process: Option<Process>,
    pub paused_until_ms: i64,
}

impl Guest {
    /// Like [`Machine::run`].
    pub fn run(&mut self, host: HostId, network: &SimNetwork, has_packets: bool) {
        match &mut self.process {
            Some(process) if self.paused_until_ms > now_ms() => process.skip_turn(),
            Some(process) if has_packets || process.is_behind() => return process.run(),
            _ => {}
        }
        if has_packets {
            network.deliver(host);
        }
    }
}
