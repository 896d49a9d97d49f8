//! A log directory that is online may still be full or stalled.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::log_manager_test::{TestClock, batch, open_manager};
use crate::{AppendOrigin, LogError, LogManager, LogStanding, UnifiedLog};
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::{Shortage, TroubleKind};
use kavka_concepts::trouble_list::TroubleList;
use kavka_config::LogConfig;
use kavka_io::clock::MonotonicMs;
use kavka_io::disk::Disk;
use kavka_io::sim_disk::{SimDisk, SimOperation};

const NOW: i64 = 1_700_000_000_000;

/// A manager of /a and /b, on a disk with many free bytes.
fn open() -> (Arc<SimDisk>, LogManager) {
    let disk = Arc::new(SimDisk::new());
    disk.set_capacity(Some(1 << 30));
    let manager = open_manager(disk.clone(), TestClock::at(NOW), &["/a", "/b"].map(PathBuf::from));
    manager
        .load_logs(&|_| LogConfig::default(), &|_| LogStanding::Assigned)
        .unwrap();
    (disk, manager)
}

fn create(manager: &LogManager, partition: i32) -> Arc<UnifiedLog> {
    let (name, id) = (TopicPartition::new("t", partition), uuid::Uuid::from_u128(7));
    manager
        .get_or_create(&name, Some(id), LogConfig::default(), None)
        .unwrap()
}

fn append(log: &UnifiedLog) -> Result<(), LogError> {
    log.append_as_leader(&batch(1, 10, NOW), 0, AppendOrigin::Client, NOW)?;
    log.update_high_watermark(log.log_end_offset());
    Ok(())
}

/// What the full directories lack, after a check of their space.
fn shortages(manager: &LogManager) -> Vec<Shortage> {
    manager.check_room();
    let mut list = TroubleList::new(&*manager.context.clock);
    manager.add_full_dirs(&mut list, &|_| true);
    let troubles = list.into_report(1).troubles.into_iter();
    Vec::from_iter(troubles.filter_map(|trouble| match trouble.kind {
        TroubleKind::DiskFull { shortage, .. } => Some(shortage),
        _ => None,
    }))
}

#[test]
fn directory_without_inodes_is_full_until_retention_has_freed_some() {
    // With a few inodes left, a roll gets some of its files, and gives them back.
    for left in 0..3 {
        let (disk, manager) = open();
        let log = create(&manager, 0);
        for _ in 0..10 {
            log.roll().unwrap();
            append(&log).unwrap();
        }
        disk.leave_inodes(left);
        assert!(log.roll().unwrap_err().is_no_space());
        for _ in 0..3 {
            assert_eq!(shortages(&manager), [Shortage::Inodes]);
            assert!(append(&log).unwrap_err().is_no_space());
        }
        assert!(log.maybe_increment_log_start_offset(9).unwrap());
        assert_eq!(log.delete_old_segments(NOW).unwrap(), 9);
        manager.run_deletion(MonotonicMs::MAX);
        assert!(shortages(&manager).is_empty());
        log.roll().unwrap();
        append(&log).unwrap();
    }
}

#[test]
fn directory_that_refuses_its_free_bytes_is_full_until_it_takes_them() {
    for kind in [ErrorKind::QuotaExceeded, ErrorKind::StorageFull] {
        let (disk, manager) = open();
        let log = create(&manager, 0);
        append(&log).unwrap();
        let names = disk.list(Path::new("/a")).unwrap();
        disk.fail_from(SimOperation::Write, 0, kind);
        for _ in 0..3 {
            assert!(append(&log).unwrap_err().is_no_space());
            assert_eq!(shortages(&manager), [Shortage::Quota]);
        }
        disk.heal();
        assert!(shortages(&manager).is_empty());
        assert_eq!(disk.list(Path::new("/a")).unwrap(), names);
        append(&log).unwrap();
    }
}

fn is_in(log: &UnifiedLog, dir: &str) -> bool {
    *log.parent_dir() == *Path::new(dir)
}

#[test]
fn new_and_moved_logs_avoid_a_full_directory() {
    let (_disk, manager) = open();
    let full = &manager.dirs[0].dir;
    full.set_min_free_bytes(u64::MAX);
    manager.check_room();
    manager.set_preferred_log_dir(&TopicPartition::new("t", 1), Path::new("/a"));
    for partition in 0..3 {
        assert!(is_in(&create(&manager, partition), "/b"), "{partition}");
    }
    let moved = manager.create_future(&create(&manager, 0), Path::new("/a"));
    assert!(moved.is_err_and(|error| error.is_no_space()));

    full.set_min_free_bytes(0);
    manager.check_room();
    assert!(is_in(&create(&manager, 3), "/a"));
}

#[test]
fn log_that_finds_its_directory_full_is_created_in_another() {
    let (disk, manager) = open();
    disk.fail_nth(SimOperation::Write, 0, ErrorKind::StorageFull);
    assert!(is_in(&create(&manager, 0), "/b"));
    assert!(!disk.exists(Path::new("/a/t-0")));
}

#[test]
fn new_and_moved_logs_avoid_a_stalled_directory() {
    let (_disk, manager) = open();
    manager.set_stalled_log_dirs(&BTreeSet::from([Arc::from(Path::new("/a"))]));
    manager.set_preferred_log_dir(&TopicPartition::new("t", 1), Path::new("/a"));
    for partition in 0..3 {
        assert!(is_in(&create(&manager, partition), "/b"), "{partition}");
    }
    assert!(
        manager
            .create_future(&create(&manager, 0), Path::new("/a"))
            .is_err()
    );

    manager.set_stalled_log_dirs(&BTreeSet::new());
    assert!(is_in(&create(&manager, 3), "/a"));
}
