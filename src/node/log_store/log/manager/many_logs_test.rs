//! The work for one log does not grow with the number of the others, and no saving of work misleads a start.

use std::cell::Cell;
use std::sync::OnceLock;

use super::*;
use crate::checkpoint::{
    CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, LOG_START_OFFSET_CHECKPOINT, PartitionOffsets,
    RECOVERY_POINT_CHECKPOINT,
};
use crate::log_manager_test::{TestClock, config_with, open_manager};
use crate::{AppendOrigin, LogCleanerConfig, LogStanding};
use kavka_io::sim_disk::{SimDisk, SimOperation};
use kavka_record::{BatchBuilder, BatchOptions};

const NOW: i64 = 1_700_000_000_000;
const LOGS: i32 = 200;

fn name(partition: i32) -> TopicPartition {
    TopicPartition::new("t", partition)
}

fn config() -> LogConfig {
    static CONFIG: OnceLock<LogConfig> = OnceLock::new();
    let compacted = || config_with(&[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")]);
    CONFIG.get_or_init(compacted).clone()
}

fn start(disk: &Arc<SimDisk>) -> LogManager {
    let manager = open_manager(disk.clone(), TestClock::at(NOW), &[PathBuf::from("/d")]);
    manager
        .load_logs(&|_| config(), &|_| LogStanding::Assigned)
        .unwrap();
    manager
}

fn append(log: &UnifiedLog, count: usize) {
    for _ in 0..count {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(NOW, Some(&b"key"[..]), Some(&b"value"[..]), &[]);
        let batch = builder.build().unwrap();
        log.append_as_leader(&batch, 0, AppendOrigin::Client, NOW)
            .unwrap();
    }
    log.update_high_watermark(log.log_end_offset());
}

/// Each log has two durable records, and the checkpoints know that.
fn many_logs() -> (Arc<SimDisk>, LogManager) {
    let disk = Arc::new(SimDisk::new());
    let manager = start(&disk);
    for partition in 0..LOGS {
        let log = manager
            .get_or_create(&name(partition), None, config(), None)
            .unwrap();
        append(&log, 2);
        log.flush().unwrap();
    }
    manager.dirs[0].write_checkpoints(&manager.logs).unwrap();
    (disk, manager)
}

fn on_disk(manager: &LogManager, checkpoint: &str) -> PartitionOffsets {
    manager.dirs[0].dir.read_checkpoint(checkpoint).unwrap()
}

/// The number of times that a checkpoint is written while `step` runs for each partition.
fn rewrites(manager: &LogManager, checkpoint: &str, step: impl Fn(i32)) -> usize {
    let is_rewritten = |partition: &i32| {
        let before = on_disk(manager, checkpoint);
        step(*partition);
        on_disk(manager, checkpoint) != before
    };
    (0..LOGS / 2).filter(is_rewritten).count()
}

#[test]
fn series_of_deletions_shares_one_sync_and_survives_a_power_loss() {
    let (disk, manager) = many_logs();
    let syncs = disk.syncs();
    for partition in 0..20 {
        manager.async_delete(&name(partition)).unwrap();
    }
    manager.finish_deletions().unwrap();
    assert_eq!(disk.syncs() - syncs, 1);
    drop(manager);
    disk.lose_power(1);
    assert_eq!(start(&disk).all_logs().len(), LOGS as usize - 20);
}

#[test]
fn power_loss_during_a_series_of_deletions_brings_back_only_whole_logs() {
    type NextStep = fn(&LogManager);
    let next_steps: [NextStep; 2] = [
        |manager| _ = manager.run_deletion(MonotonicMs::at(NOW + 60_000)),
        |manager| _ = manager.get_or_create(&name(LOGS), None, config(), None).unwrap(),
    ];
    for next_step in next_steps {
        let (disk, manager) = many_logs();
        for partition in 0..20 {
            manager.async_delete(&name(partition)).unwrap();
        }
        next_step(&manager);
        drop(manager);
        disk.lose_power(2);
        let manager = start(&disk);
        assert!((0..20).all(|partition| manager.get(&name(partition)).is_none()));
    }
}

#[test]
fn deletions_and_creations_one_by_one_share_rewrites_of_the_checkpoints() {
    let (_disk, manager) = many_logs();
    let count = rewrites(&manager, RECOVERY_POINT_CHECKPOINT, |partition| {
        manager.async_delete(&name(partition)).unwrap();
        manager.finish_deletions().unwrap();
        manager
            .get_or_create(&name(LOGS + partition), None, config(), None)
            .unwrap();
    });
    assert!(count <= 4, "{count}");
    manager.async_delete(&name(LOGS - 1)).unwrap();
    manager
        .checkpoint_dir(&manager.dirs[0], HIGH_WATERMARK_CHECKPOINT)
        .unwrap();
    assert!(
        on_disk(&manager, RECOVERY_POINT_CHECKPOINT)
            .keys()
            .eq(manager.logs.load().keys())
    );
}

#[test]
fn name_that_returns_inherits_no_offsets_even_after_a_crash() {
    for crashes in [false, true] {
        let (disk, mut manager) = many_logs();
        manager.async_delete(&name(7)).unwrap();
        manager.finish_deletions().unwrap();
        if crashes {
            drop(manager);
            disk.crash_process();
            manager = start(&disk);
        }
        assert_eq!(on_disk(&manager, RECOVERY_POINT_CHECKPOINT)[&name(7)], 2);
        manager.get_or_create(&name(7), None, config(), None).unwrap();
        for checkpoint in [RECOVERY_POINT_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT] {
            assert_eq!(on_disk(&manager, checkpoint).get(&name(7)), None);
        }
    }
}

#[test]
fn unchanged_checkpoint_is_not_written_but_a_dead_disk_is_noticed() {
    let (disk, manager) = many_logs();
    disk.fail_from(SimOperation::Rename, 0, io::ErrorKind::Other);
    manager.checkpoint_high_watermarks().unwrap();
    disk.heal();
    append(&manager.get(&name(7)).unwrap(), 1);
    manager.checkpoint_high_watermarks().unwrap();
    assert_eq!(on_disk(&manager, HIGH_WATERMARK_CHECKPOINT)[&name(7)], 3);

    disk.fail_from(SimOperation::AnyChange, 0, io::ErrorKind::Other);
    assert!(manager.checkpoint_high_watermarks().is_err());
    assert!(manager.live_log_dirs().is_empty());
}

#[test]
fn truncation_rewrites_only_the_checkpoints_that_overstate_its_log() {
    let (_disk, manager) = many_logs();
    for log in manager.all_logs() {
        append(&log, 2);
        log.flush().unwrap();
    }
    let truncate = |partition, offset| {
        manager
            .get(&name(partition))
            .unwrap()
            .truncate_to(offset)
            .unwrap()
    };
    assert_eq!(
        rewrites(&manager, RECOVERY_POINT_CHECKPOINT, |partition| _ =
            truncate(partition, 3)),
        0
    );

    let log = manager.get(&name(7)).unwrap();
    log.maybe_increment_log_start_offset(2).unwrap();
    manager.checkpoint_log_start_offsets().unwrap();
    truncate(7, 1);
    for checkpoint in [
        RECOVERY_POINT_CHECKPOINT,
        HIGH_WATERMARK_CHECKPOINT,
        LOG_START_OFFSET_CHECKPOINT,
    ] {
        assert_eq!(on_disk(&manager, checkpoint)[&name(7)], 1, "{checkpoint}");
    }
}

#[test]
fn round_of_cleanings_examines_all_logs_once_and_shares_rewrites_of_the_checkpoint() {
    let (_disk, manager) = many_logs();
    let (logs, cleaner) = (manager.all_logs(), &manager.cleaner.manager);
    logs.iter().for_each(|log| log.roll().unwrap());
    let examined = Cell::new(0);
    let clean_next = |_| {
        let counted = logs.iter().inspect(|_| examined.set(examined.get() + 1));
        let target = cleaner
            .grab_filthiest(counted, NOW, MonotonicMs::at(NOW))
            .unwrap();
        cleaner.done(&target.log, Some(2)).unwrap();
    };
    (0..LOGS / 2).for_each(clean_next);
    let count = rewrites(&manager, CLEANER_CHECKPOINT, clean_next);
    assert!(count <= 6, "{count}");
    assert_eq!(examined.get(), LOGS);

    assert_eq!(manager.clean_all(&LogCleanerConfig::default()), 0);
    assert_eq!(on_disk(&manager, CLEANER_CHECKPOINT).len(), LOGS as usize);
    logs[7].truncate_to(1).unwrap();
    assert_eq!(on_disk(&manager, CLEANER_CHECKPOINT)[&name(7)], 1);
}

#[test]
fn cleaning_that_can_leave_a_gap_between_segments_is_checkpointed_at_once() {
    let (_disk, manager) = many_logs();
    let (logs, cleaner) = (manager.all_logs(), &manager.cleaner.manager);
    logs.iter().for_each(|log| cleaner.done(log, Some(2)).unwrap());
    manager.dirs[0].dir.flush_cleaner_checkpoint().unwrap();
    let log = &logs[7];
    log.roll().unwrap();
    append(log, 2);
    log.roll().unwrap();
    cleaner.done(log, Some(4)).unwrap();
    assert_eq!(on_disk(&manager, CLEANER_CHECKPOINT)[log.topic_partition()], 4);
}

#[test]
fn logs_are_found_by_topic_and_counted_by_directory() {
    let disk = Arc::new(SimDisk::new());
    let open = || {
        let manager = open_manager(disk.clone(), TestClock::at(NOW), &["/a", "/b"].map(PathBuf::from));
        manager
            .load_logs(&|_| config(), &|_| LogStanding::Assigned)
            .unwrap();
        manager
    };
    let counts =
        |manager: &LogManager| [0, 1].map(|index| manager.dirs[index].log_count.load(Ordering::Relaxed));
    let manager = open();
    for (topic, partition) in [("s", 0), ("t", 0), ("t", 1), ("t-1", 0), ("tt", 0)] {
        manager
            .get_or_create(&TopicPartition::new(topic, partition), None, config(), None)
            .unwrap();
    }
    assert_eq!(counts(&manager), [3, 2]);
    let current = manager.get(&name(0)).unwrap();
    manager.create_future(&current, Path::new("/a")).unwrap();
    assert_eq!(manager.logs_of("t").len(), 3);
    manager.replace_current_with_future(&name(0)).unwrap();
    manager.async_delete(&name(1)).unwrap();
    assert_eq!(counts(&manager), [3, 1]);
    manager.shutdown(1).unwrap();
    assert_eq!(counts(&open()), [3, 1]);
}

#[test]
fn announced_truncations_share_one_rewrite_of_the_recovery_points() {
    let (_disk, manager) = many_logs();
    let logs = manager.all_logs();
    let expected = manager.expect_truncations(logs.iter().map(|log| (log.clone(), 1)));
    let count = rewrites(&manager, RECOVERY_POINT_CHECKPOINT, |partition| {
        logs[partition as usize].truncate_to(1).unwrap();
    });
    assert_eq!(count, 1);
    logs[7].truncate_to(0).unwrap();
    assert_eq!(on_disk(&manager, RECOVERY_POINT_CHECKPOINT)[&name(7)], 0);

    drop(expected);
    manager.checkpoint_recovery_points().unwrap();
    assert_eq!(on_disk(&manager, RECOVERY_POINT_CHECKPOINT)[&name(LOGS - 1)], 2);
}
