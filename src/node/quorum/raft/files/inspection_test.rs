use std::collections::BTreeMap;

use super::*;
use crate::files::metadata_log::MetadataLog;
use crate::files::snapshot::SnapshotWriter;
use crate::machine::rpc::{FetchContent, MetadataFetch, RaftRequest, RaftResponse, SnapshotFetch};
use crate::test_support::*;
use crate::{CommittedBatch, RaftClient, ReplicaKey};
use kavka_io::clock::SystemClock;
use kavka_io::sim_disk::{SimDisk, SimOperation};
use kavka_log::LogManagerConfig;
use kavka_protocol::ErrorCode;

const SEGMENT: &str = "00000000000000000000.log";
const OLDER: OffsetAndEpoch = OffsetAndEpoch::new(4, 1);
const LATEST: OffsetAndEpoch = OffsetAndEpoch::new(5, 1);

/// A sole voter that has committed the levels 1 to 3 at the offsets 3 to 5. Its snapshots list the levels.
struct SoleVoter {
    sim: SimDisk,
    disk: Arc<dyn Disk>,
    log_dir: PathBuf,
}

impl SoleVoter {
    fn running() -> (Self, RaftClient) {
        let (sim, disk, log_dir) = simulated();
        let client = open(&disk, &log_dir, config()).unwrap();
        let events = listen(&client);
        until_leader(&events);
        for level in 1..=3 {
            until_committed(&events, client.append(1, vec![feature(level)]).unwrap());
        }
        for id in [OLDER, LATEST] {
            let mut levels = (1..=id.offset as i16 - 3).map(feature);
            assert!(client.create_snapshot(id, 0, &mut levels).unwrap());
        }
        (Self { sim, disk, log_dir }, client)
    }

    /// Its log ends with the only batch of epoch 2.
    fn stopped() -> Self {
        let (node, client) = Self::running();
        client.shutdown();
        drop(client);
        assert_eq!(node.start().unwrap(), 2);
        node
    }

    /// Returns the epoch, after checking that all metadata is there.
    fn start(&self) -> Result<i32, RaftError> {
        let client = open(&self.disk, &self.log_dir, config())?;
        let led = until_leader(&listen(&client));
        client.shutdown();
        let in_snapshot = led.snapshot.into_iter().flat_map(|(_, batches)| batches);
        let batches: Vec<CommittedBatch> = in_snapshot.chain(led.batches).collect();
        let records: Vec<_> = batches.into_iter().flat_map(|batch| batch.records).collect();
        assert_eq!(records, [1, 2, 3].map(|level| feature(level).0));
        Ok(led.epoch)
    }

    fn open_log(&self) -> (Arc<UnifiedLog>, MetadataLog) {
        let (disk, settings) = (&self.disk, LogManagerConfig::new(vec![self.log_dir.clone()]));
        let manager = LogManager::open(settings, disk.clone(), Arc::new(SystemClock::new())).unwrap();
        let log = open_metadata_log(&manager, disk, &self.log_dir, LogConfig::default(), &config()).unwrap();
        (log.clone(), MetadataLog::open(log, disk.clone()).unwrap())
    }

    fn write_empty_snapshot(&self, id: OffsetAndEpoch) {
        let writer = SnapshotWriter::create(self.disk.clone(), &self.dir(), id, 0, 0, None, 0);
        writer.unwrap().freeze(0).unwrap();
    }

    fn dir(&self) -> PathBuf {
        metadata_partition_dir(&self.log_dir)
    }

    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = self.disk.list(&self.dir()).unwrap().into_iter();
        let paths = paths.map(|(name, _)| self.dir().join(name));
        paths
            .map(|path| (path.clone(), self.disk.read(&path).unwrap()))
            .collect()
    }

    fn restore(&self, files: &BTreeMap<PathBuf, Vec<u8>>) {
        self.disk.remove_dir_all(&self.dir()).unwrap();
        self.disk.create_dir_all(&self.dir()).unwrap();
        for (path, content) in files {
            self.disk.write_atomically(path, content).unwrap();
        }
    }

    fn position_of(&self, offset: i64) -> usize {
        let content = self.disk.read(&self.dir().join(SEGMENT)).unwrap();
        let headers = kavka_record::Batches::new(&content).map(|batch| batch.unwrap().0);
        let before = headers.take_while(|header| header.base_offset < offset);
        before.map(|header| header.size_in_bytes()).sum()
    }
}

#[test]
fn sole_voter_starts_with_all_metadata_unless_records_after_its_snapshot_are_damaged() {
    let node = SoleVoter::stopped();
    let (sound, needed_from) = (node.files(), node.position_of(LATEST.offset));
    for (path, content) in &sound {
        // Each fault comes with whether it would harm those records, if this file holds them.
        let mut faults = vec![(None, true), (Some(vec![0; content.len().min(4096)]), true)];
        let step = if path.ends_with(SEGMENT) { 1 } else { 7 };
        for position in (0..content.len().min(700)).step_by(step) {
            let mut flipped = content.clone();
            flipped[position] ^= 1 << (position % 3);
            faults.push((Some(flipped), position >= needed_from));
        }
        let cuts = (0..content.len().min(700))
            .step_by(41)
            .chain([needed_from.min(content.len())]);
        faults.extend(cuts.map(|length| (Some(content[..length].to_vec()), true)));
        for (index, (damaged, is_needed)) in faults.into_iter().enumerate() {
            let mut files = sound.clone();
            files.remove(path);
            files.extend(damaged.map(|damaged| (path.clone(), damaged)));
            node.restore(&files);
            let (result, case) = (node.start(), format!("fault {index} in {}", path.display()));
            if path.ends_with(SEGMENT) && is_needed {
                let message = result.expect_err(&case).to_string();
                assert!(
                    message.contains("__cluster_metadata-0") && message.contains("quorum.md"),
                    "{message}"
                );
                assert_eq!(node.files(), files, "{case}");
            } else {
                assert_eq!(result.expect(&case), 3, "{case}");
            }
        }
    }
}

#[test]
fn sole_voter_keeps_a_damaged_log_that_apache_kafka_has_written_but_gets_over_its_torn_end() {
    let node = SoleVoter::stopped();
    let mut files = node.files();
    files.retain(|path, _| !path.to_str().unwrap().contains("/kavka-"));
    let state = files.get_mut(&node.dir().join("quorum-state")).unwrap();
    state.truncate(state.iter().rposition(|byte| *byte == b',').unwrap());
    state.push(b'}');
    for (offset, starts) in [(LATEST.offset, false), (LATEST.offset + 1, true)] {
        node.restore(&files);
        let bit = 8 * (node.position_of(offset) as u64 + 70);
        node.sim.flip_bit(&node.dir().join(SEGMENT), bit).unwrap();
        let damaged = node.files();
        let started = open(&node.disk, &node.log_dir, config()).map(|client| client.shutdown());
        assert_eq!(started.is_ok(), starts, "{offset}");
        assert!(starts || node.files() == damaged);
    }
}

#[test]
fn sole_voter_starts_although_any_other_file_than_the_log_cannot_be_read() {
    let node = SoleVoter::stopped();
    let sound = node.files();
    for path in sound.keys() {
        node.restore(&sound);
        node.sim.make_unreadable(path, 0..1).unwrap();
        assert_eq!(
            node.start().is_err(),
            path.ends_with(SEGMENT),
            "{}",
            path.display()
        );
    }
}

#[test]
fn sound_batches_in_the_wrong_place_are_not_taken_for_the_log() {
    let node = SoleVoter::stopped();
    let (sound, path) = (node.files(), node.dir().join(SEGMENT));
    let last_of_snapshot = node.position_of(LATEST.offset - 1);
    node.sim
        .flip_bit(&path, 8 * (last_of_snapshot as u64 + 7))
        .unwrap();
    assert_eq!(node.start().unwrap(), 3);

    let snapshot = &sound[&snapshot_path(&node.dir(), LATEST)];
    node.disk.write_atomically(&path, snapshot).unwrap();
    let segments = [SegmentFile { base_offset: 0, path }];
    let scan = LogScan::run(&*node.disk, &segments, LogPlace::default()).unwrap();
    assert_eq!(scan.end.offset, 0);
}

#[test]
fn repair_survives_a_power_loss_at_any_change() {
    let node = SoleVoter::stopped();
    node.sim.flip_bit(&node.dir().join(SEGMENT), 8 * 70).unwrap();
    let damaged = node.files();
    for changes in 0..30 {
        node.restore(&damaged);
        node.disk.sync_dir(&node.log_dir).unwrap();
        node.sim
            .fail_from(SimOperation::AnyChange, changes, io::ErrorKind::Other);
        let config = config();
        let _ = Inspection::of(&node.disk, &node.log_dir, node.dir(), &config).and_then(|it| it.repair());
        node.sim.heal();
        node.sim.lose_power(changes);
        assert_eq!(node.start().unwrap(), 3, "{changes} changes");
    }
}

#[test]
fn diverged_log_does_not_continue_a_downloaded_snapshot_after_a_power_loss() {
    let (node, downloaded) = (SoleVoter::stopped(), OffsetAndEpoch::new(6, 9));
    let files = node.files();
    for changes in 0..30 {
        node.restore(&files);
        let (log, metadata_log) = node.open_log();
        // By this file, retention has moved the log's start to the older snapshot.
        let epoch_file = node.dir().join(LEADER_EPOCH_CHECKPOINT);
        node.disk
            .write_atomically(&epoch_file, b"0\n2\n1 4\n2 6\n")
            .unwrap();
        node.write_empty_snapshot(downloaded);
        metadata_log.note_snapshot(downloaded).unwrap();
        for open in [OffsetFile::synced, OffsetFile::committed] {
            open(&node.disk, &node.dir())
                .unwrap()
                .limit_to(downloaded.offset)
                .unwrap();
        }
        node.sim
            .fail_from(SimOperation::AnyChange, changes, io::ErrorKind::Other);
        let _ = metadata_log.restart_at_snapshot(downloaded);
        drop((log, metadata_log));
        node.sim.heal();
        node.sim.lose_power(changes);
        assert_eq!(node.open_log().0.log_end_offset(), 6, "{changes} changes");
    }
}

#[test]
fn records_that_retention_has_dropped_do_not_return_when_the_epoch_file_is_lost() {
    let (node, snapshot) = (SoleVoter::stopped(), OffsetAndEpoch::new(6, 1));
    node.write_empty_snapshot(snapshot);
    let mut files = node.files();
    let mut segment = files[&node.dir().join(SEGMENT)][node.position_of(5)..].to_vec();
    // Nothing vouches for the epoch of this batch.
    segment[15] ^= 1;
    files.retain(|path, _| *path == snapshot_path(&node.dir(), snapshot) || path.ends_with("quorum-state"));
    files.insert(node.dir().join("00000000000000000005.log"), segment);
    node.restore(&files);
    let (log, _) = node.open_log();
    assert_eq!(log.log_start_offset()..log.log_end_offset(), 6..7);
}

#[test]
fn leader_serves_a_snapshot_for_damaged_records_and_the_log_for_a_damaged_snapshot() {
    let (node, client) = SoleVoter::running();
    let replica = ReplicaKey::new(7, uuid::Uuid::nil());
    let fetch = |fetch_offset| {
        let fetch = MetadataFetch {
            cluster_id: None,
            replica,
            max_wait_ms: 0,
            max_bytes: 1000,
            current_leader_epoch: 1,
            fetch_offset,
            last_fetched_epoch: 1,
            high_watermark: -1,
        };
        match block_on(client.handle(RaftRequest::Fetch(fetch))) {
            RaftResponse::Fetch(answer) => answer.content,
            other => panic!("{other:?}"),
        }
    };
    // These are the last bytes of a batch's offset and epoch, and a byte of its record.
    for byte in [7, 15, 65] {
        for (offset, expected) in [(3, FetchContent::Snapshot(LATEST)), (5, FetchContent::Nothing)] {
            let bit = 8 * (node.position_of(offset) + byte) as u64;
            node.sim.flip_bit(&node.dir().join(SEGMENT), bit).unwrap();
            assert_eq!(fetch(offset), expected, "byte {byte}");
            node.sim.flip_bit(&node.dir().join(SEGMENT), bit).unwrap();
        }
    }
    node.sim
        .flip_bit(&snapshot_path(&node.dir(), LATEST), 8 * 70)
        .unwrap();
    let answer = block_on(client.handle(RaftRequest::FetchSnapshot(SnapshotFetch {
        cluster_id: None,
        replica,
        max_bytes: 1000,
        current_leader_epoch: 1,
        snapshot_id: LATEST,
        position: 0,
    })));
    assert_eq!(answer.error(), ErrorCode::SnapshotNotFound);
    assert_eq!(fetch(0), FetchContent::Snapshot(OLDER));
    client.shutdown();
}
