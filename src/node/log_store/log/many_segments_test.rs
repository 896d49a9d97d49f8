//! Retention, truncation and the cleaner on logs with more segments than one step removes.

use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use super::log_manager_test::{TestClock, batch, config_with, open_manager};
use super::lost_data_test::{NOW, TestNode, file};
use super::unified_log::SEGMENTS_A_STEP;
use super::{AppendOrigin, FetchIsolation, LogCleanerConfig, LogError, UnifiedLog};
use crate::LogStanding;
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_io::sim_disk::{SimDisk, SimOperation};
use kavka_io::stalling_disk::{StallingCall, StallingDisk};

const SEGMENTS: i64 = SEGMENTS_A_STEP as i64 + 10;

fn append(log: &UnifiedLog) -> Result<i64, LogError> {
    let appended = log.append_as_leader(&batch(1, 10, NOW), 0, AppendOrigin::Client, NOW)?;
    Ok(appended.first_offset)
}

/// Runs `removal` on a log with one record in each segment, and `meanwhile` while the rename of the segment
/// at `base_offset` hangs. Returns `None` if `meanwhile` waits for it.
fn during_rename<T: Send>(
    base_offset: i64,
    removal: impl FnOnce(&UnifiedLog) + Send,
    meanwhile: impl FnOnce(&Arc<UnifiedLog>) -> T + Send,
) -> (Option<T>, Arc<UnifiedLog>) {
    let disk = StallingDisk::new(Arc::new(SimDisk::new()));
    let manager = open_manager(Arc::new(disk.clone()), TestClock::at(NOW), &[PathBuf::from("/d")]);
    manager
        .load_logs(&|_| LogConfig::default(), &|_| LogStanding::Assigned)
        .unwrap();
    let log = manager.get_or_create(&TopicPartition::new("t", 0), None, LogConfig::default(), None);
    let log = log.unwrap();
    for _ in 0..SEGMENTS {
        log.roll().unwrap();
        append(&log).unwrap();
    }
    log.update_high_watermark(SEGMENTS);
    disk.stall(&file(base_offset, "log"), StallingCall::Rename);
    let (sender, receiver) = mpsc::channel();
    let result = thread::scope(|scope| {
        let removing = scope.spawn(|| removal(&log));
        while disk.hanging() == 0 && !removing.is_finished() {
            thread::yield_now();
        }
        assert!(!removing.is_finished());
        scope.spawn(|| sender.send(meanwhile(&log)).is_ok());
        let result = receiver.recv_timeout(Duration::from_secs(20)).ok();
        disk.release();
        result
    });
    log.check_invariants();
    (result, log)
}

#[test]
fn appends_go_on_while_retention_renames_files_and_are_not_deleted() {
    let retention =
        |log: &UnifiedLog| assert_eq!(log.delete_old_segments(i64::MAX).unwrap(), SEGMENTS as usize - 1);
    let (seen, log) = during_rename(3, retention, |log| (append(log).unwrap(), log.log_start_offset()));
    assert_eq!(seen, Some((SEGMENTS, SEGMENTS_A_STEP as i64)));
    assert_eq!(log.segment_base_offsets(), [SEGMENTS - 1]);
}

#[test]
fn reads_go_on_while_a_truncation_renames_files() {
    let read = |log: &Arc<UnifiedLog>| {
        log.update_high_watermark(SEGMENTS);
        [0, SEGMENTS - 1].map(|offset| log.read_bytes(offset, 1, FetchIsolation::LogEnd, true).is_ok())
    };
    let (seen, log) = during_rename(9, |log| assert!(log.truncate_to(2).unwrap()), read);
    assert_eq!((seen, append(&log).unwrap()), (Some([true; 2]), 2));
    let (seen, log) = during_rename(9, |log| log.truncate_fully_and_start_at(5, None).unwrap(), read);
    assert_eq!((seen, append(&log).unwrap()), (Some([true; 2]), 5));
    assert_eq!(log.segment_base_offsets(), [5]);
}

#[test]
fn append_during_a_truncation_comes_after_it() {
    let start = |log: &Arc<UnifiedLog>| {
        let log = log.clone();
        let appending = thread::spawn(move || append(&log).unwrap());
        // This gives a wrong append the time to happen. A right one cannot depend on it.
        thread::sleep(Duration::from_millis(50));
        appending
    };
    let (appending, log) = during_rename(9, |log| assert!(log.truncate_to(2).unwrap()), start);
    assert_eq!(appending.unwrap().join().unwrap(), 2);
    assert_eq!(log.log_end_offset(), 3);
}

fn node_with_many_segments() -> TestNode {
    let node = TestNode::start(Arc::default(), 100);
    for _ in 0..SEGMENTS {
        node.log.roll().unwrap();
        node.append(&node.log, 0).unwrap();
    }
    node
}

#[test]
fn crash_during_a_long_truncation_or_retention_leaves_no_hole() {
    for change in [0, 1, 2, 3, 4, 5, 6, 150, 321, 322, 330, 1000] {
        for truncates in [true, false] {
            let node = node_with_many_segments().restart();
            node.log.update_high_watermark(SEGMENTS - 1);
            node.disk
                .fail_from(SimOperation::AnyChange, change, io::ErrorKind::Other);
            let is_done = match truncates {
                true => node.log.truncate_to(2).is_ok(),
                false => node.log.delete_old_segments(i64::MAX).is_ok(),
            };
            node.disk.heal();
            let node = node.kill();
            assert!(node.refused_offsets().is_empty(), "after {change} changes");
            let (start, end) = (node.log.log_start_offset(), node.log.log_end_offset());
            match truncates {
                true => assert!(start == 0 && end >= 2 && (!is_done || end == 2)),
                false => assert!(end == SEGMENTS && (!is_done || start == SEGMENTS - 1)),
            }
            assert!(node.manager.is_log_dir_online(Path::new("/d")));
        }
    }
}

#[test]
fn cleaner_swaps_a_bounded_number_of_segments_at_once() {
    let node = node_with_many_segments();
    node.log
        .update_config(config_with(&[("cleanup.policy", "compact")]));
    assert_eq!(node.manager.clean_all(&LogCleanerConfig::default()), 1);
    assert_eq!(
        node.log.segment_base_offsets(),
        [0, SEGMENTS_A_STEP as i64, SEGMENTS - 1]
    );
}
