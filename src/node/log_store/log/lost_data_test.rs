//! Files that vanish or cannot be opened while the node runs, and writes that the device loses.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::dirs::gap_mark::gap_mark_name;
use super::log_manager_test::{TestClock, batch, config_with};
use crate::{
    AppendOrigin, FetchIsolation, LogCleanerConfig, LogError, LogManager, LogManagerConfig, LogStanding,
    UnifiedLog,
};
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_config::tiering::TierPolicy;
use kavka_io::clock::Clock;
use kavka_io::disk::{Disk, OpenMode};
use kavka_io::sim_disk::SimDisk;
use kavka_record::{BatchBuilder, BatchHeader, BatchOptions};

pub(super) const NOW: i64 = 1_700_000_000_000;

/// A log directory with the log `t-0`, in which record n has the timestamp `NOW + n`.
pub(super) struct TestNode {
    pub disk: Arc<SimDisk>,
    pub clock: Arc<TestClock>,
    pub manager: LogManager,
    pub log: Arc<UnifiedLog>,
}

impl TestNode {
    pub fn start(disk: Arc<SimDisk>, max_open_files: usize) -> Self {
        Self::start_with(disk, max_open_files, None)
    }

    pub fn start_with(disk: Arc<SimDisk>, max_open_files: usize, tiers: Option<TierPolicy>) -> Self {
        let clock = TestClock::at(NOW);
        let config = LogManagerConfig {
            max_open_files,
            ..LogManagerConfig::new(vec!["/d".into()])
        };
        let manager = LogManager::open(config, disk.clone(), clock.clone()).unwrap();
        if tiers.is_some() {
            manager.set_tier_policies(Box::new(move |_| tiers));
        }
        let config = config_with(&[("index.interval.bytes", "300")]);
        manager
            .load_logs(&|_| config.clone(), &|_| LogStanding::Assigned)
            .unwrap();
        let log = manager
            .get_or_create(&TopicPartition::new("t", 0), None, config, None)
            .unwrap();
        Self {
            disk,
            clock,
            manager,
            log,
        }
    }

    /// Segments at 0, 10 and 20 with the leader epochs 0, 1 and 2. The log ends at 30, and nothing is
    /// flushed.
    pub fn with_three_segments() -> Self {
        let node = Self::start(Arc::default(), 100);
        for epoch in 0..3 {
            node.log.roll().unwrap();
            (0..10).for_each(|_| node.append(&node.log, epoch).unwrap());
        }
        node
    }

    pub fn append(&self, log: &UnifiedLog, epoch: i32) -> Result<(), LogError> {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(NOW + log.log_end_offset(), Some(b"key"), Some(&[b'v'; 200]), &[]);
        log.append_as_leader(
            &builder.build().unwrap(),
            epoch,
            AppendOrigin::Client,
            self.clock.now_ms(),
        )?;
        log.update_high_watermark(log.log_end_offset());
        Ok(())
    }

    pub fn restart(self) -> Self {
        self.manager.shutdown(1).unwrap();
        self.kill()
    }

    pub fn kill(self) -> Self {
        drop((self.manager, self.log));
        Self::start(self.disk, 100)
    }

    fn other_log(&self, partition: i32) -> Arc<UnifiedLog> {
        let partition = TopicPartition::new("other", partition);
        self.manager
            .get_or_create(&partition, None, LogConfig::default(), None)
            .unwrap()
    }

    fn is_online(&self) -> bool {
        self.manager.is_log_dir_online(Path::new("/d"))
    }

    /// The offsets that are refused as damaged. All others must be served.
    pub fn refused_offsets(&self) -> Vec<i64> {
        let is_refused = |offset: &i64| match self.log.read_bytes(*offset, 1, FetchIsolation::LogEnd, true) {
            Err(LogError::CorruptRecord { .. }) => true,
            read => {
                assert_eq!(BatchHeader::parse(&read.unwrap()).unwrap().base_offset, *offset);
                false
            }
        };
        (self.log.log_start_offset()..self.log.log_end_offset())
            .filter(is_refused)
            .collect()
    }
}

pub(super) fn file(base_offset: i64, extension: &str) -> PathBuf {
    format!("/d/t-0/{base_offset:020}.{extension}").into()
}

type Loss = fn(&SimDisk, &Path) -> io::Result<()>;
const LOSSES: [Loss; 2] = [SimDisk::remove_file, SimDisk::deny_access];

#[test]
fn appends_stop_within_a_second_after_their_files_are_removed() {
    for (removed, is_metadata) in [
        ("/d", false),
        ("/d/t-0", false),
        ("/d/__cluster_metadata-0", true),
    ] {
        let node = TestNode::with_three_segments();
        let metadata = node
            .manager
            .open_metadata_log(Path::new("/d"), LogConfig::default());
        let log = if is_metadata {
            metadata.unwrap()
        } else {
            node.log.clone()
        };
        node.append(&log, 2).unwrap();
        node.disk.remove_dir_all(Path::new(removed)).unwrap();
        node.disk.create_dir_all(Path::new(removed)).unwrap();
        node.clock.advance(1_000);
        let error = node.append(&log, 2).unwrap_err();
        assert!(error.to_string().contains("removed or replaced"), "{error}");
        assert!(!node.is_online());
    }
}

#[test]
fn appends_stop_after_the_active_segment_is_replaced_by_an_older_copy() {
    let node = TestNode::with_three_segments();
    let copy = node.disk.read(&file(20, "log")).unwrap();
    node.append(&node.log, 2).unwrap();
    node.disk.replace(&file(20, "log"), &copy).unwrap();
    node.clock.advance(1_000);
    assert!(node.append(&node.log, 2).is_err());
}

#[test]
fn lost_index_is_rebuilt_while_all_records_are_served() {
    for lose in LOSSES {
        for path in [file(10, "index"), file(10, "timeindex"), file(20, "index")] {
            let node = TestNode::with_three_segments().restart();
            let expected = node.disk.read(&path).unwrap();
            lose(&node.disk, &path).unwrap();
            assert!(node.refused_offsets().is_empty());
            assert_eq!(
                node.log.offset_for_timestamp(NOW + 15).unwrap().unwrap().offset,
                15
            );
            node.manager.run_roll_flushes();
            node.disk.open(&path, OpenMode::Read).unwrap();
            assert_eq!(node.disk.read(&path).unwrap(), expected, "{path:?}");
            node.append(&node.log, 2).unwrap();
        }
    }
}

#[test]
fn lost_segment_costs_only_its_own_records_and_a_truncation_clears_it() {
    for lose in LOSSES {
        let node = TestNode::with_three_segments().restart();
        lose(&node.disk, &file(10, "log")).unwrap();
        assert_eq!(node.refused_offsets(), Vec::from_iter(10..20));
        assert_eq!(
            node.log.offset_for_timestamp(NOW + 25).unwrap().unwrap().offset,
            25
        );
        node.append(&node.other_log(0), 0).unwrap();

        assert_eq!(node.log.first_damaged_offset(), Some(10));
        node.log.truncate_to(10).unwrap();
        assert_eq!(node.log.first_damaged_offset(), None);
        node.append(&node.log, 1).unwrap();
        let node = node.restart();
        assert_eq!((node.log.log_end_offset(), node.refused_offsets()), (11, vec![]));
    }
}

#[test]
fn retention_cleaner_and_shutdown_survive_a_lost_segment() {
    let node = TestNode::with_three_segments().restart();
    for extension in ["log", "index", "timeindex"] {
        node.disk.remove_file(&file(0, extension)).unwrap();
    }
    node.log.update_config(config_with(&[
        ("cleanup.policy", "compact,delete"),
        ("retention.ms", "100"),
    ]));
    node.manager.clean_all(&LogCleanerConfig::default());
    node.manager.run_roll_flushes();
    assert_eq!(node.log.delete_old_segments(NOW + 100).unwrap(), 0);
    assert_eq!(node.log.delete_old_segments(NOW + 120).unwrap(), 2);
    assert_eq!(node.log.first_damaged_offset(), None);
    assert!(node.restart().refused_offsets().is_empty());
}

#[test]
fn node_restarts_with_an_old_segment_of_another_user() {
    let mut node = TestNode::with_three_segments();
    for extension in ["log", "index", "timeindex"] {
        node.disk.deny_access(&file(0, extension)).unwrap();
    }
    for _ in 0..2 {
        node = node.restart();
        assert_eq!(node.refused_offsets(), Vec::from_iter(0..10));
    }
}

#[test]
fn leader_epochs_survive_the_loss_of_their_file_and_of_an_old_index() {
    for path in ["/d/t-0/leader-epoch-checkpoint".into(), file(0, "index")] {
        let node = TestNode::with_three_segments();
        node.log.maybe_increment_log_start_offset(5).unwrap();
        node.manager.shutdown(1).unwrap();
        node.disk.remove_file(&path).unwrap();
        assert_eq!(node.kill().log.leader_epochs(), [(0, 5), (1, 10), (2, 20)]);
    }
}

#[test]
fn shutdown_after_a_lost_write_is_not_clean() {
    // Few logs are synced one by one, and many with the whole file system.
    for others in [0, 20] {
        let node = TestNode::with_three_segments();
        (0..others).for_each(|partition| node.append(&node.other_log(partition), 0).unwrap());
        node.disk.fail_write_back(&file(20, "log")).unwrap();
        assert!(node.manager.shutdown(1).is_err());
        assert!(!node.disk.exists(Path::new("/d/.kafka_cleanshutdown")));
    }
}

#[test]
fn recovery_does_not_believe_cached_pages_that_were_never_written() {
    let node = TestNode::with_three_segments().restart();
    node.append(&node.log, 2).unwrap();
    node.disk.fail_write_back(&file(20, "log")).unwrap();
    assert!(node.log.flush().is_err());
    assert_eq!(node.kill().log.log_end_offset(), 30);
}

#[test]
fn lost_write_is_reported_although_the_file_was_closed_for_lack_of_descriptors() {
    let node = TestNode::start(Arc::default(), 4);
    node.append(&node.log, 0).unwrap();
    node.disk.fail_write_back(&file(0, "log")).unwrap();
    (0..20).for_each(|partition| node.append(&node.other_log(partition), 0).unwrap());
    assert!(node.log.flush().is_err());
    assert_eq!(node.log.recovery_point(), 0);
}

#[test]
fn files_without_unsynced_writes_are_closed_first() {
    let node = TestNode::start(Arc::default(), 12);
    let syncs = node.disk.syncs();
    for partition in 0..8 {
        node.other_log(partition)
            .append_as_leader(&batch(1, 10, NOW), 0, AppendOrigin::Client, NOW)
            .unwrap();
    }
    assert_eq!(node.disk.syncs(), syncs);
}

#[test]
fn power_loss_leaves_a_prefix_of_the_log() {
    for seed in 0..100 {
        let node = TestNode::with_three_segments();
        node.disk.sync_dir(Path::new("/d")).unwrap();
        node.disk.lose_power(seed);
        let node = node.kill();
        assert_eq!(node.log.log_start_offset(), 0, "seed {seed}");
        assert!(node.refused_offsets().is_empty(), "seed {seed}");
    }
}

#[test]
fn hole_in_a_log_that_another_program_has_compacted_is_reported_and_skipped() {
    let node = TestNode::with_three_segments();
    node.log.files().remove_gap_mark().unwrap();
    let first = node.disk.read(&file(0, "log")).unwrap();
    node.disk
        .replace(&file(0, "log"), &first[first.len() / 2..])
        .unwrap();
    let segment = node.disk.open(&file(10, "log"), OpenMode::ReadWrite).unwrap();
    segment.set_len(segment.len().unwrap() / 2).unwrap();
    let node = node.kill();
    assert_eq!(node.log.first_damaged_offset(), Some(15));
    let next = node.log.read_bytes(15, 1, FetchIsolation::LogEnd, true).unwrap();
    assert_eq!(BatchHeader::parse(&next).unwrap().base_offset, 20);
    node.log.truncate_to(15).unwrap();
    assert_eq!(node.log.first_damaged_offset(), None);
}

#[test]
fn truncation_into_a_reported_gap_ends_the_log_before_it() {
    for offset in 5..10 {
        let node = assert_gap_is_only_reported(clean_as_another_program);
        node.log.truncate_to(offset).unwrap();
        assert_eq!(
            (node.log.log_end_offset(), node.log.first_damaged_offset()),
            (5, None)
        );
    }
}

#[test]
fn follower_that_rolls_at_a_gap_keeps_its_records_after_a_kill() {
    let node = TestNode::start(Arc::default(), 100);
    node.log
        .update_config(config_with(&[("internal.segment.bytes", "900")]));
    for base_offset in [0_i64, 5, 6] {
        let mut bytes = batch(1, 500, NOW).to_vec();
        bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
        node.log.append_as_follower(&bytes.into(), 0).unwrap();
    }
    assert_eq!(node.log.number_of_segments(), 3);
    let node = node.kill();
    assert_eq!(
        (node.log.log_end_offset(), node.log.first_damaged_offset()),
        (7, None)
    );
}

fn clean_as_another_program(disk: &SimDisk) -> io::Result<()> {
    disk.remove_file(&Path::new("/d/t-0").join(gap_mark_name()))?;
    disk.replace(Path::new("/d/cleaner-offset-checkpoint"), b"0\n1\nt 0 7\n")
}

/// Kills a node that lacks the offsets 5 to 9, and expects it to keep all later records.
fn assert_gap_is_only_reported(change_checkpoints: impl FnOnce(&SimDisk) -> io::Result<()>) -> TestNode {
    let node = TestNode::with_three_segments();
    let segment = node.disk.open(&file(0, "log"), OpenMode::ReadWrite).unwrap();
    segment.set_len(segment.len().unwrap() / 2).unwrap();
    change_checkpoints(&node.disk).unwrap();
    let node = node.kill();
    assert_eq!(
        (node.log.log_end_offset(), node.log.first_damaged_offset()),
        (30, Some(5))
    );
    node
}

#[test]
fn gap_that_begins_below_a_checkpoint_does_not_end_the_log() {
    let path = Path::new("/d/recovery-point-offset-checkpoint");
    assert_gap_is_only_reported(|disk| disk.replace(path, b"0\n1\nt 0 7\n"));
    assert_gap_is_only_reported(clean_as_another_program);
}

#[test]
fn gap_does_not_end_a_log_whose_recovery_point_is_lost() {
    let path = Path::new("/d/recovery-point-offset-checkpoint");
    assert_gap_is_only_reported(|disk| disk.remove_file(path));
    assert_gap_is_only_reported(|disk| disk.replace(path, b"damaged"));
}
