//! For tests: a quorum of one node, with its real thread.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use crate::files::storage::{BootstrapCheckpoint, BootstrapVoter, write_bootstrap_checkpoint};
use crate::machine::rpc::{FetchContent, MetadataFetch, RaftRequest, RaftResponse};
use crate::*;
use kavka_client::Connector;
use kavka_concepts::clocks::NodeClock;
use kavka_config::LogConfig;
use kavka_io::clock::{Clock, SystemClock};
use kavka_io::disk::Disk;
use kavka_io::sim_disk::SimDisk;
use kavka_log::{LogManager, LogManagerConfig, UnifiedLog};
use kavka_protocol::ErrorCode;
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::{FeatureLevelRecord, MetadataRecord, NoOpRecord};

pub(crate) const DIRECTORY: Uuid = Uuid::from_u128(0xd1);
/// What no test should ever need.
pub const PATIENCE: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub enum Event {
    Commit(Vec<CommittedBatch>),
    Snapshot(OffsetAndEpoch, Vec<CommittedBatch>),
    Leader(LeaderAndEpoch),
    Fatal(RaftError),
    Shutdown,
}

pub(crate) struct TestListener {
    pub(crate) events: Sender<Event>,
    /// Each commit waits for a word, where there is one to wait for.
    pub(crate) gate: Option<Receiver<()>>,
}

impl RaftListener for TestListener {
    fn handle_commit(&mut self, batches: Vec<CommittedBatch>) {
        let _ = self.events.send(Event::Commit(batches));
        if let Some(gate) = &self.gate {
            let _ = gate.recv();
        }
    }

    fn handle_load_snapshot(&mut self, snapshot: SnapshotContents) {
        let id = snapshot.snapshot_id;
        let _ = self
            .events
            .send(Event::Snapshot(id, snapshot.map(Result::unwrap).collect()));
    }

    fn handle_leader_change(&mut self, leader: LeaderAndEpoch) {
        let _ = self.events.send(Event::Leader(leader));
    }

    fn handle_fatal_error(&mut self, error: &RaftError) {
        let _ = self.events.send(Event::Fatal(error.clone()));
    }

    fn begin_shutdown(&mut self) {
        let _ = self.events.send(Event::Shutdown);
    }
}

pub fn listen(client: &RaftClient) -> Receiver<Event> {
    let (events, receiver) = channel();
    client.register(Box::new(TestListener { events, gate: None }));
    receiver
}

pub(crate) fn next(events: &Receiver<Event>) -> Event {
    events.recv_timeout(PATIENCE).expect("an event")
}

/// The epoch that this node leads, and the batches and the snapshot that were handed over before.
pub struct Led {
    pub epoch: i32,
    pub snapshot: Option<(OffsetAndEpoch, Vec<CommittedBatch>)>,
    pub batches: Vec<CommittedBatch>,
}

pub fn until_leader(events: &Receiver<Event>) -> Led {
    let mut led = Led {
        epoch: 0,
        snapshot: None,
        batches: Vec::new(),
    };
    loop {
        match next(events) {
            Event::Commit(batches) => led.batches.extend(batches),
            Event::Snapshot(id, batches) => led.snapshot = Some((id, batches)),
            Event::Leader(leader) if leader.leader_id == Some(1) => {
                led.epoch = leader.epoch;
                return led;
            }
            Event::Leader(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// Batches up to the one that ends at `last_offset`.
pub fn until_committed(events: &Receiver<Event>, last_offset: i64) -> Vec<CommittedBatch> {
    let mut all: Vec<CommittedBatch> = Vec::new();
    while all.last().is_none_or(|batch| batch.last_offset < last_offset) {
        match next(events) {
            Event::Commit(batches) => all.extend(batches),
            other => panic!("{other:?}"),
        }
    }
    all
}

pub(crate) fn endpoint(port: u16) -> RaftEndpoint {
    RaftEndpoint {
        name: "CONTROLLER".into(),
        host: "127.0.0.1".into(),
        port,
    }
}

pub fn config() -> RaftConfig {
    RaftConfig {
        listeners: vec![endpoint(9093)],
        ..RaftConfig::new(1, DIRECTORY, "cluster")
    }
}

pub fn feature(level: i16) -> VersionedRecord {
    let mut record = FeatureLevelRecord::default();
    record.name = "metadata.version".into();
    record.feature_level = level;
    (MetadataRecord::FeatureLevel(record), 0)
}

pub fn no_op() -> VersionedRecord {
    (MetadataRecord::NoOp(NoOpRecord::default()), 0)
}

pub fn open(disk: &Arc<dyn Disk>, log_dir: &Path, config: RaftConfig) -> Result<RaftClient, RaftError> {
    open_by(Arc::new(SystemClock::new()), disk, log_dir, config)
}

/// The runtime never runs, so no request leaves the node.
pub(crate) fn start(
    config: RaftConfig,
    log: Arc<UnifiedLog>,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
) -> Result<RaftClient, RaftError> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let clock = NodeClock::new(clock, config.node_id, 0);
    RaftClient::start(
        config,
        log,
        disk,
        clock,
        &Connector::new("test", PATIENCE),
        runtime.handle(),
    )
}

pub fn describe(client: &RaftClient) -> ErrorCode {
    block_on(client.handle(RaftRequest::DescribeQuorum)).error()
}

/// Returns the high watermark and the batches.
pub async fn fetch_records(client: &RaftClient, fetch: MetadataFetch) -> (i64, Bytes) {
    let RaftResponse::Fetch(answer) = client.handle(RaftRequest::Fetch(fetch)).await else {
        panic!("the fetch failed")
    };
    assert_eq!(answer.error, ErrorCode::None);
    let FetchContent::Records(batches) = answer.content else {
        panic!("{answer:?}")
    };
    (answer.high_watermark, batches)
}

pub(crate) fn open_by(
    clock: Arc<dyn Clock>,
    disk: &Arc<dyn Disk>,
    log_dir: &Path,
    config: RaftConfig,
) -> Result<RaftClient, RaftError> {
    let manager = LogManager::open(
        LogManagerConfig::new(vec![log_dir.to_owned()]),
        Arc::clone(disk),
        Arc::clone(&clock),
    )
    .map_err(|error| RaftError::Log(error.to_string()))?;
    let log = open_metadata_log(&manager, disk, log_dir, LogConfig::default(), &config)?;
    start(config, log, Arc::clone(disk), clock)
}

/// Formats `/data` for a dynamic quorum of this node alone.
pub(crate) fn formatted(disk: &Arc<dyn Disk>, log_dir: &Path) {
    disk.create_dir_all(log_dir).unwrap();
    disk.sync_dir(log_dir.parent().unwrap()).unwrap();
    let checkpoint = BootstrapCheckpoint {
        kraft_version: 1,
        voters: Some(vec![BootstrapVoter {
            voter_id: 1,
            voter_directory_id: DIRECTORY,
            endpoints: vec![endpoint(9093)],
        }]),
        records: vec![feature(33)],
    };
    write_bootstrap_checkpoint(disk, log_dir, &checkpoint, 1).unwrap();
}

pub fn simulated() -> (SimDisk, Arc<dyn Disk>, PathBuf) {
    let sim = SimDisk::new();
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    let log_dir = PathBuf::from("/data");
    formatted(&disk, &log_dir);
    (sim, disk, log_dir)
}

pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
        .block_on(future)
}
