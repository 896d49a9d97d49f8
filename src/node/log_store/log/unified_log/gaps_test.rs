//! A start ends a compacted log at a hole, and never at a gap. No recovery point is checkpointed here, so
//! each start checks all segments.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::log_manager_test::{TestClock, batch, config_with, open_manager};
use crate::lost_data_test::{NOW, TestNode, file};
use crate::{LogCleanerConfig, LogStanding};
use kavka_config::LogConfig;
use kavka_io::disk::{Disk, OpenMode};
use kavka_io::sim_disk::{SimDisk, SimOperation};

/// A segment holds ten records, so a cleaning merges none.
fn compacted() -> LogConfig {
    config_with(&[("cleanup.policy", "compact"), ("internal.segment.bytes", "3000")])
}

/// Kills the node, and starts it with a compacted topic.
fn restart(node: TestNode) -> TestNode {
    let (disk, partition) = (node.disk.clone(), node.log.topic_partition().clone());
    drop(node);
    disk.heal();
    let clock = TestClock::at(NOW);
    let manager = open_manager(disk.clone(), clock.clone(), &["/d".into()]);
    manager
        .load_logs(&|_| compacted(), &|_| LogStanding::Assigned)
        .unwrap();
    TestNode {
        log: manager.get(&partition).unwrap(),
        disk,
        clock,
        manager,
    }
}

fn append_segment(node: &TestNode) {
    node.log.roll().unwrap();
    (0..10).for_each(|_| node.append(&node.log, 2).unwrap());
}

fn lose_second_half(node: &TestNode, base_offset: i64) {
    let segment = node
        .disk
        .open(&file(base_offset, "log"), OpenMode::ReadWrite)
        .unwrap();
    segment.set_len(segment.len().unwrap() / 2).unwrap();
}

/// The log end, and the first offset that counts as damaged.
fn outcome(node: &TestNode) -> (i64, Option<i64>) {
    (node.log.log_end_offset(), node.log.first_damaged_offset())
}

fn copy_from_leader(node: &TestNode, base_offset: i64) {
    let mut bytes = batch(1, 10, NOW).to_vec();
    bytes[..8].copy_from_slice(&base_offset.to_be_bytes());
    node.log.append_as_follower(&bytes.into(), 0).unwrap();
}

#[test]
fn log_ends_at_a_hole_behind_its_cleaned_segments() {
    let mut node = restart(TestNode::with_three_segments());
    node.log.update_high_watermark(30);
    assert_eq!(node.manager.clean_all(&LogCleanerConfig::default()), 1);
    append_segment(&node);
    lose_second_half(&node, 20);
    for _ in 0..2 {
        node = restart(node);
        assert_eq!(outcome(&node), (25, None));
    }
}

#[test]
fn log_ends_at_a_hole_from_before_its_topic_was_compacted() {
    let node = TestNode::with_three_segments();
    lose_second_half(&node, 0);
    assert_eq!(outcome(&restart(node)), (5, None));
}

#[test]
fn cleaning_that_ends_at_any_step_leaves_no_hole() {
    for (step, loses_power) in (0..).flat_map(|step| [(step, false), (step, true)]) {
        let node = TestNode::with_three_segments();
        append_segment(&node);
        node.log.flush().unwrap();
        node.log.update_config(compacted());
        node.disk
            .fail_from(SimOperation::AnyChange, step, io::ErrorKind::Other);
        node.manager.clean_all(&LogCleanerConfig::default());
        if node.manager.is_log_dir_online(Path::new("/d")) {
            return assert_eq!(node.log.files().read_gap_mark().unwrap(), Some(20));
        }
        if loses_power {
            node.disk.lose_power(step);
        }
        assert_eq!(outcome(&restart(node)), (40, None), "step {step}");
    }
}

#[test]
fn gaps_of_a_follower_are_no_holes() {
    const FAR: i64 = 1 << 32;
    let node = TestNode::start(Arc::default(), 100);
    [0, 7]
        .into_iter()
        .for_each(|offset| copy_from_leader(&node, offset));
    node.log.truncate_to(5).unwrap();
    node.log.roll().unwrap();
    copy_from_leader(&node, 9);
    let node = restart(node);
    assert_eq!(outcome(&node), (10, None));
    copy_from_leader(&node, FAR);
    assert_eq!(outcome(&restart(node)), (FAR + 1, None));
}

#[test]
fn hole_is_found_where_truncated_segments_had_a_gap() {
    let node = TestNode::start(Arc::default(), 100);
    [0, 1 << 32]
        .into_iter()
        .for_each(|offset| copy_from_leader(&node, offset));
    node.log.truncate_to(0).unwrap();
    (0..2).for_each(|_| append_segment(&node));
    lose_second_half(&node, 0);
    assert_eq!(outcome(&restart(node)), (5, None));
}

#[test]
fn gaps_that_another_program_has_left_stay_below_a_new_mark() {
    let node = TestNode::with_three_segments();
    node.log.files().remove_gap_mark().unwrap();
    lose_second_half(&node, 10);
    let node = restart(node);
    assert_eq!(outcome(&node), (30, Some(15)));
    append_segment(&node);
    lose_second_half(&node, 20);
    assert_eq!(outcome(&restart(node)), (25, None));
}

#[test]
fn retention_rolls_without_a_mark_on_a_full_disk() {
    let node = TestNode::start(Arc::new(SimDisk::new()), 100);
    append_segment(&node);
    node.log.update_config(config_with(&[("retention.ms", "1")]));
    // The indexes get their space first.
    node.log.active_segment().seal().unwrap();
    node.disk.set_capacity(Some(node.disk.used() + 30));
    assert_eq!(node.log.delete_old_segments(NOW + 100).unwrap(), 1);
    assert_eq!(node.log.files().read_gap_mark().unwrap(), None);
}
