//! One simulated node: a disk that outlives crashes, and the process that runs raft on it.
//!
//! The replicated state is one number, a digest of all committed batches. Snapshots hold that number.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use uuid::Uuid;

use super::quorum::Call;
use crate::clock::DriftingClock;
use kavka_config::LogConfig;
use kavka_io::disk::Disk;
use kavka_io::sim_disk::SimDisk;
use kavka_log::{LogManager, LogManagerConfig, UnifiedLog};
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::ProducerIdsRecord;
use kavka_raft::files::storage::{BootstrapCheckpoint, metadata_partition_dir, write_bootstrap_checkpoint};
use kavka_raft::machine::rpc::RaftResponse;
use kavka_raft::{
    CommittedBatch, LeaderAndEpoch, MetadataRecord, OffsetAndEpoch, RaftClient, RaftConfig, RaftDriver,
    RaftEndpoint, RaftError, RaftListener, ReplicaKey, SnapshotContents, open_metadata_log,
};

const LOG_DIR: &str = "/data";

/// The port is the node's id.
pub fn endpoint(id: i32) -> RaftEndpoint {
    RaftEndpoint::new("CONTROLLER", "simulated", id as u16)
}

/// The 1000 keeps it above the reserved ids.
pub fn directory_id(id: i32) -> Uuid {
    Uuid::from_u128(1000 + id as u128)
}

/// Any record with a number in it would do. The 0 is the record's version.
pub fn record_of(value: i64) -> VersionedRecord {
    let mut record = ProducerIdsRecord::default();
    record.next_producer_id = value;
    (record.into(), 0)
}

fn value_of(record: &MetadataRecord) -> i64 {
    match record {
        MetadataRecord::ProducerIds(record) => record.next_producer_id,
        other => panic!("nobody has appended {other:?}"),
    }
}

/// The replicated state after a committed batch or a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppliedState {
    pub end: OffsetAndEpoch,
    pub digest: i64,
}

const EMPTY_STATE: AppliedState = AppliedState {
    end: OffsetAndEpoch::new(0, 0),
    digest: 0,
};

struct DigestListener {
    state: AppliedState,
    unchecked: Arc<Mutex<Vec<AppliedState>>>,
}

impl DigestListener {
    fn apply(&mut self, end: OffsetAndEpoch, digest: i64) {
        assert!(
            end.offset > self.state.end.offset,
            "a listener was set back to {end}"
        );
        self.state = AppliedState { end, digest };
        self.unchecked.lock().push(self.state);
    }
}

impl RaftListener for DigestListener {
    fn handle_commit(&mut self, batches: Vec<CommittedBatch>) {
        for batch in batches {
            assert_eq!(
                batch.base_offset, self.state.end.offset,
                "a listener got a batch out of order"
            );
            let values: Vec<_> = batch.records.iter().map(value_of).collect();
            let mut hasher = DefaultHasher::new();
            (self.state.digest, batch.epoch, values).hash(&mut hasher);
            self.apply(
                OffsetAndEpoch::new(batch.last_offset + 1, batch.epoch),
                hasher.finish() as i64,
            );
        }
    }

    fn handle_load_snapshot(&mut self, mut snapshot: SnapshotContents) {
        let batch = snapshot.next().unwrap().unwrap();
        self.apply(snapshot.snapshot_id, value_of(&batch.records[0]));
    }

    fn handle_leader_change(&mut self, _: LeaderAndEpoch) {}

    fn handle_fatal_error(&mut self, _: &RaftError) {}
}

pub struct RaftProcess {
    pub client: RaftClient,
    pub driver: RaftDriver,
    pub log: Arc<UnifiedLog>,
    /// The listener's latest state. The quorum copies it from `unchecked` after each turn of the driver.
    pub applied: AppliedState,
    /// The states that the listener has reached since the invariants were last checked.
    pub unchecked: Arc<Mutex<Vec<AppliedState>>>,
    /// The requests of other nodes that this one has not answered yet.
    pub open_calls: Vec<(Call, oneshot::Receiver<RaftResponse>)>,
    /// When the driver runs next, or `i64::MAX` if that is not scheduled.
    pub next_turn_ms: i64,
    pub paused_until_ms: i64,
    _manager: LogManager,
}

pub struct SimReplica {
    pub config: RaftConfig,
    pub disk: SimDisk,
    pub clock: Arc<DriftingClock>,
    pub process: Option<RaftProcess>,
    /// Counts the starts. An answer to an earlier process is lost with its connection.
    pub incarnation: u32,
    /// A machine without power does not even refuse connections.
    pub has_power: bool,
    /// True if the disk is set to fail. Only then may raft report an error.
    pub is_disk_doomed: bool,
    /// True if its disk has ever been damaged or emptied.
    pub was_damaged: bool,
}

impl SimReplica {
    pub fn formatted(config: RaftConfig, checkpoint: &BootstrapCheckpoint, clock: DriftingClock) -> Self {
        let disk = SimDisk::new();
        disk.create_dir_all(Path::new(LOG_DIR)).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        if config.is_controller {
            let disk: Arc<dyn Disk> = Arc::new(disk.clone());
            write_bootstrap_checkpoint(&disk, Path::new(LOG_DIR), checkpoint, 0).unwrap();
        }
        Self {
            config,
            disk,
            clock: Arc::new(clock),
            process: None,
            incarnation: 0,
            has_power: true,
            is_disk_doomed: false,
            was_damaged: false,
        }
    }

    pub fn metadata_dir() -> PathBuf {
        metadata_partition_dir(Path::new(LOG_DIR))
    }

    pub fn is_on_probation(&self) -> bool {
        self.disk.exists(&Self::metadata_dir().join("kavka-probation"))
    }

    pub fn key(&self) -> ReplicaKey {
        ReplicaKey::new(self.config.node_id, self.config.directory_id)
    }

    pub fn start(&mut self, seed: u64) {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let manager_config = LogManagerConfig::new(vec![LOG_DIR.into()]);
        let manager = LogManager::open(manager_config, disk.clone(), self.clock.clone()).unwrap();
        // Segments are rolled by time, so that truncation and retention meet several of them. An index of 240
        // bytes holds 30 offsets or 20 timestamps.
        let log_config = LogConfig {
            segment_ms: 2000,
            segment_index_bytes: 240,
            retention_ms: -1,
            ..LogConfig::default()
        };
        let log = open_metadata_log(&manager, &disk, Path::new(LOG_DIR), log_config, &self.config).unwrap();
        let config = RaftConfig {
            seed,
            ..self.config.clone()
        };
        let (client, driver) = RaftDriver::open(config, log.clone(), disk, self.clock.clone()).unwrap();
        let unchecked = Arc::default();
        client.register(Box::new(DigestListener {
            state: EMPTY_STATE,
            unchecked: Arc::clone(&unchecked),
        }));
        self.incarnation += 1;
        self.has_power = true;
        self.process = Some(RaftProcess {
            client,
            driver,
            log,
            applied: EMPTY_STATE,
            unchecked,
            open_calls: Vec::new(),
            next_turn_ms: i64::MAX,
            paused_until_ms: 0,
            _manager: manager,
        });
    }

    pub fn take_snapshot(&self) {
        let Some(process) = &self.process else { return };
        if process.applied == EMPTY_STATE {
            return;
        }
        let AppliedState { end, digest } = process.applied;
        let last_timestamp_ms = 0;
        let mut records = std::iter::once(record_of(digest));
        let result = process
            .client
            .create_snapshot(end, last_timestamp_ms, &mut records);
        if let Err(error) = &result {
            assert!(error.is_no_space() || self.is_disk_doomed, "{result:?}");
        }
    }
}
