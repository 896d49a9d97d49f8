use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::log_manager_test::{TestClock, batch, open_manager};
use crate::{AppendOrigin, FetchIsolation, LogManager, LogStanding};
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_io::disk::{Disk, OpenMode};
use kavka_io::sim_disk::SimDisk;
use kavka_record::control_record::{ControlRecordType, EndTransactionMarker, control_batch};
use kavka_record::{BatchBuilder, BatchOptions};

fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn open(disk: &SimDisk) -> LogManager {
    open_manager(Arc::new(disk.clone()), TestClock::at(0), &[PathBuf::from("/d")])
}

fn start(disk: &SimDisk) -> LogManager {
    let manager = open(disk);
    manager
        .load_logs(&|_| LogConfig::default(), &|_| LogStanding::Assigned)
        .unwrap();
    manager
}

fn is_intact(manager: &LogManager) -> bool {
    manager.get(&partition()).unwrap().is_directory_intact()
}

/// The directory has five records, is marked as intact, and was shut down in the broker epoch 7.
fn stopped_disk() -> SimDisk {
    let disk = SimDisk::new();
    let manager = start(&disk);
    let log = manager
        .get_or_create(&partition(), None, LogConfig::default(), None)
        .unwrap();
    log.append_as_leader(&batch(5, 10, 0), 0, AppendOrigin::Client, 0)
        .unwrap();
    assert!(!is_intact(&manager));
    manager.mark_intact();
    manager.shutdown(7).unwrap();
    disk
}

#[test]
fn directory_stays_intact_through_a_crash_but_not_through_a_power_loss_or_an_error() {
    let disk = stopped_disk();
    drop(start(&disk));
    disk.crash_process();
    let manager = start(&disk);
    assert!(is_intact(&manager));
    manager.fail_log_dir(Path::new("/d"));
    drop(manager);
    assert!(!is_intact(&start(&disk)));

    let disk = stopped_disk();
    disk.lose_power(1);
    assert!(!is_intact(&start(&disk)));
}

#[test]
fn log_that_is_too_short_takes_both_claims_back_until_the_controller_knows() {
    let disk = stopped_disk();
    let segment = disk.open(Path::new("/d/t-0/00000000000000000000.log"), OpenMode::ReadWrite);
    segment.unwrap().set_len(0).unwrap();
    let manager = start(&disk);
    assert!(manager.has_unreported_loss() && !is_intact(&manager));
    // This shutdown writes checkpoints that fit the short log.
    manager.shutdown(8).unwrap();
    let manager = start(&disk);
    assert_eq!(manager.previous_broker_epoch(), -1);
    assert!(!is_intact(&manager));
}

#[test]
fn clean_shutdown_vouches_across_a_reboot_only_for_an_intact_directory() {
    let is_whole = |manager: &LogManager| manager.get(&partition()).unwrap().was_closed_whole();
    let disk = stopped_disk();
    disk.lose_power(1);
    let manager = start(&disk);
    assert!(is_whole(&manager));
    manager.mark_intact();
    drop(manager);

    disk.lose_power(1);
    let manager = start(&disk);
    assert!(!is_whole(&manager));
    manager.shutdown(8).unwrap();
    assert!(!is_whole(&start(&disk)));

    let disk = stopped_disk();
    let segment = disk.open(Path::new("/d/t-0/00000000000000000000.log"), OpenMode::ReadWrite);
    segment.unwrap().set_len(0).unwrap();
    assert!(!is_whole(&start(&disk)));
}

#[test]
fn shutdown_before_the_logs_are_loaded_is_as_clean_as_the_one_before() {
    let disk = stopped_disk();
    open(&disk).shutdown(-1).unwrap();
    let manager = open(&disk);
    assert_eq!(manager.previous_broker_epoch(), 7);
    let interrupt = |_: &str| {
        manager.stop_loading();
        LogConfig::default()
    };
    disk.create_dir_all(Path::new("/d/u-0")).unwrap();
    disk.create_dir_all(Path::new("/d/v-0")).unwrap();
    assert!(manager.load_logs(&interrupt, &|_| LogStanding::Assigned).is_err());
    manager.shutdown(8).unwrap();
    assert_eq!(start(&disk).previous_broker_epoch(), 8);

    // That start was not shut down.
    open(&disk).shutdown(9).unwrap();
    assert_eq!(open(&disk).previous_broker_epoch(), -1);
}

/// Three segments with three unflushed batches of two records each, in a directory that is marked as intact.
/// Returns the size of a batch too.
fn crashed_disk() -> (SimDisk, u64) {
    let (disk, records) = (SimDisk::new(), batch(2, 10, 0));
    let manager = start(&disk);
    let log = manager
        .get_or_create(&partition(), None, LogConfig::default(), None)
        .unwrap();
    manager.mark_intact();
    for index in 0..9 {
        if index > 0 && index % 3 == 0 {
            log.roll().unwrap();
        }
        log.append_as_leader(&records, 0, AppendOrigin::Client, 0)
            .unwrap();
    }
    drop((log, manager));
    disk.crash_process();
    (disk, records.len() as u64)
}

fn segment_path(base_offset: u64) -> PathBuf {
    PathBuf::from(format!("/d/t-0/{base_offset:020}.log"))
}

#[test]
fn intact_directory_keeps_the_unflushed_records_behind_damage_in_a_closed_segment() {
    for damaged in 1..6 {
        let (disk, size) = crashed_disk();
        let byte = damaged % 3 * size + size - 2;
        disk.flip_bit(&segment_path(damaged / 3 * 6), 8 * byte).unwrap();
        let manager = start(&disk);
        let log = manager.get(&partition()).unwrap();
        let read = |offset: u64| log.read_bytes(offset as i64, 1, FetchIsolation::LogEnd, true);
        assert_eq!(log.log_end_offset(), 18, "batch {damaged}");
        assert!(read(2 * damaged).is_err() && !read(2 * damaged + 2).unwrap().is_empty());
        assert!(is_intact(&manager));
    }
}

#[test]
fn directory_stays_intact_only_if_a_start_cuts_no_more_than_an_unfinished_batch() {
    let start_after = |change: &dyn Fn(&SimDisk, u64)| {
        let (disk, size) = crashed_disk();
        change(&disk, size);
        drop(start(&disk));
        disk.crash_process();
        let manager = start(&disk);
        let log = manager.get(&partition()).unwrap();
        (log.log_end_offset(), is_intact(&manager))
    };
    let path = segment_path(12);
    let cut_at = |disk: &SimDisk, length| {
        let file = disk.open(&path, OpenMode::ReadWrite).unwrap();
        file.set_len(length).unwrap();
    };
    assert_eq!(start_after(&|disk, size| cut_at(disk, 3 * size - 1)), (16, true));
    assert_eq!(start_after(&|disk, size| cut_at(disk, 2 * size + 5)), (16, true));
    let flip = |disk: &SimDisk, byte: u64| disk.flip_bit(&path, 8 * byte).unwrap();
    assert_eq!(start_after(&|disk, size| flip(disk, 3 * size - 2)), (16, false));
    assert_eq!(start_after(&|disk, size| flip(disk, size - 2)), (12, false));
    // With such a length a batch seems to reach beyond the file.
    assert_eq!(start_after(&|disk, size| flip(disk, size + 9)), (14, false));
    assert_eq!(start_after(&|disk, size| flip(disk, 2 * size + 9)), (16, false));
    let remove_segment = |disk: &SimDisk, _| disk.remove_file(&segment_path(6)).unwrap();
    assert_eq!(start_after(&remove_segment), (6, false));
    // No file says yet that the first epoch begins with this batch.
    let damage_first_batch = |disk: &SimDisk, size| disk.flip_bit(&segment_path(0), 8 * (size - 2)).unwrap();
    assert_eq!(start_after(&damage_first_batch), (0, false));
}

#[test]
fn transaction_stays_aborted_if_its_marker_is_damaged() {
    let disk = SimDisk::new();
    let manager = start(&disk);
    let log = manager
        .get_or_create(&partition(), None, LogConfig::default(), None)
        .unwrap();
    manager.mark_intact();
    let options = |base_sequence| BatchOptions {
        producer_id: 7,
        producer_epoch: 0,
        base_sequence,
        is_transactional: true,
        ..BatchOptions::default()
    };
    let mut records = BatchBuilder::new(options(0));
    records.append(0, None, Some(b"aborted"), &[]);
    let marker = EndTransactionMarker {
        control_type: ControlRecordType::Abort,
        coordinator_epoch: 0,
    };
    let abort = control_batch(options(-1), marker.control_type, &marker.value(), 0).unwrap();
    let append = |bytes, origin| log.append_as_leader(&bytes, 0, origin, 0).unwrap();
    append(records.build().unwrap(), AppendOrigin::Client);
    append(abort, AppendOrigin::Coordinator);
    log.roll().unwrap();
    append(batch(1, 10, 0), AppendOrigin::Client);
    drop((log, manager));
    disk.crash_process();
    let size = disk.read(&segment_path(0)).unwrap().len() as u64;
    disk.flip_bit(&segment_path(0), 8 * (size - 2)).unwrap();

    let manager = start(&disk);
    let log = manager.get(&partition()).unwrap();
    log.update_high_watermark(3);
    assert_eq!(log.last_stable_offset(), 3);
    let read = log.read(0, 1, FetchIsolation::TxnCommitted, true).unwrap();
    assert_eq!(read.aborted_transactions.unwrap().len(), 1);
}
