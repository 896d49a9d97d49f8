//! Truncation at either end of a log while readers, the cleaner and crashes interfere.

use std::{io, thread};

use bytes::Bytes;
use kavka_io::clock::MonotonicMs;

use super::log_manager_test::config_with;
use super::lost_data_test::{NOW, TestNode, file};
use crate::cleaner::manager::first_dirty_offset_of;
use crate::{FetchIsolation, LogCleanerConfig, LogError};
use kavka_io::sim_disk::SimOperation;
use kavka_record::control_record::{ControlRecordType, EndTransactionMarker, control_batch};
use kavka_record::{BatchBuilder, BatchOptions, records_of};

#[test]
fn slice_that_was_made_before_a_truncation_is_refused() {
    let node = TestNode::with_three_segments();
    let read = || node.log.read(25, 1, FetchIsolation::LogEnd, true).unwrap();
    let before = read();
    node.log.truncate_to(30).unwrap();
    assert!(node.log.truncate_to(-1).is_err());
    assert!(before.slices[0].guard.check().is_ok());
    node.log.truncate_to(25).unwrap();
    node.append(&node.log, 3).unwrap();
    assert!(before.slices[0].guard.check().is_err());
    assert!(read().slices[0].guard.check().is_ok());
}

#[test]
fn reads_flushes_and_the_scrub_are_not_misled_by_concurrent_truncations() {
    let node = TestNode::with_three_segments();
    let log = &node.log;
    thread::scope(|scope| {
        let follower = scope.spawn(|| {
            let mut random = fastrand::Rng::with_seed(1);
            for epoch in 3..200 {
                log.truncate_to(random.i64(1..30)).unwrap();
                while log.log_end_offset() < 30 {
                    node.append(log, epoch).unwrap();
                    if random.u8(..8) == 0 {
                        log.roll().unwrap();
                    }
                }
                node.manager.run_deletion(MonotonicMs::MAX);
            }
        });
        for offset in (0..30).cycle().take_while(|_| !follower.is_finished()) {
            match log.read_bytes(offset, 1, FetchIsolation::TxnCommitted, true) {
                Err(LogError::OffsetOutOfRange { .. }) => {}
                Ok(bytes) if bytes.is_empty() => {}
                read => assert_eq!(
                    records_of(&read.unwrap())
                        .unwrap()
                        .next()
                        .unwrap()
                        .unwrap()
                        .offset,
                    offset
                ),
            }
            let found = log.offset_for_timestamp(NOW + offset).unwrap();
            assert!(found.is_none_or(|found| found.offset == offset));
            log.flush().unwrap();
            node.manager.scrub(0, &|_| true);
            assert_eq!(log.first_damaged_offset(), None);
            log.check_invariants();
        }
    });
    assert!(node.restart().refused_offsets().is_empty());
}

#[test]
fn crash_at_any_step_of_a_truncation_leaves_no_hole() {
    for change in 0..40 {
        let node = TestNode::with_three_segments().restart();
        node.disk
            .fail_from(SimOperation::AnyChange, change, io::ErrorKind::Other);
        let is_done = node.log.truncate_to(5).is_ok();
        node.disk.heal();
        let node = node.kill();
        assert!(node.refused_offsets().is_empty(), "after {change} changes");
        assert!(!is_done || node.log.log_end_offset() == 5);
    }
}

#[test]
fn truncation_lowers_the_checkpoints_of_the_cleaner_and_the_log_start_at_once() {
    let node = TestNode::with_three_segments();
    node.manager.cleaner.manager.done(&node.log, Some(20)).unwrap();
    node.log.maybe_increment_log_start_offset(15).unwrap();
    let node = node.restart();
    node.log.truncate_to(12).unwrap();
    (0..10).for_each(|_| node.append(&node.log, 3).unwrap());
    let node = node.kill();
    assert_eq!(node.log.log_start_offset(), 12);
    assert_eq!(first_dirty_offset_of(&node.log).unwrap(), 12);
}

#[test]
fn log_is_compacted_again_after_a_truncation_has_removed_its_damage() {
    let node = TestNode::with_three_segments();
    node.log
        .update_config(config_with(&[("cleanup.policy", "compact")]));
    node.disk.flip_bit(&file(10, "log"), 800).unwrap();
    node.manager.clean_all(&LogCleanerConfig::default());
    assert_eq!(node.manager.uncleanable_partitions().len(), 1);
    node.log
        .truncate_to(node.log.first_damaged_offset().unwrap())
        .unwrap();
    assert_eq!(node.manager.clean_all(&LogCleanerConfig::default()), 1);
    assert!(node.manager.uncleanable_partitions().is_empty());
}

#[test]
fn cleaner_deletes_segments_below_the_log_start_and_compacts_the_rest() {
    for policy in ["compact,delete", "compact"] {
        let node = TestNode::with_three_segments();
        node.log.roll().unwrap();
        node.log.update_config(config_with(&[("cleanup.policy", policy)]));
        node.log.maybe_increment_log_start_offset(20).unwrap();
        assert_eq!(node.manager.clean_all(&LogCleanerConfig::default()), 1);
        assert_eq!(node.log.segment_base_offsets(), [20, 30]);
    }
}

#[test]
fn cleaner_applies_retention_by_size_and_by_time() {
    for limit in [("retention.bytes", "1"), ("retention.ms", "100")] {
        let node = TestNode::with_three_segments();
        node.log
            .update_config(config_with(&[("cleanup.policy", "compact,delete"), limit]));
        node.clock.advance(120);
        node.manager.clean_all(&LogCleanerConfig::default());
        assert_eq!(node.log.segment_base_offsets(), [20], "{limit:?}");
    }
}

fn producer_options(base_offset: i64, is_transactional: bool) -> BatchOptions {
    BatchOptions {
        base_offset,
        partition_leader_epoch: 2,
        producer_id: 7,
        producer_epoch: 0,
        is_transactional,
        ..BatchOptions::default()
    }
}

fn producer_batch(base_offset: i64, is_transactional: bool) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions {
        base_sequence: 0,
        ..producer_options(base_offset, is_transactional)
    });
    builder.append(NOW, None, Some(b"value"), &[]);
    builder.build().unwrap()
}

#[test]
fn truncation_restores_the_transactions_of_producers_that_have_expired() {
    // The transaction has its record at offset 30 and its marker at 31.
    for (has_snapshot_within, end_offset, last_stable_offset) in [(false, 31, 30), (true, 32, 32)] {
        let node = TestNode::with_three_segments();
        let log = &node.log;
        log.append_as_follower(&producer_batch(30, true), 2).unwrap();
        if has_snapshot_within {
            log.roll().unwrap();
        }
        let abort = EndTransactionMarker {
            control_type: ControlRecordType::Abort,
            coordinator_epoch: 0,
        };
        let options = producer_options(31, true);
        let marker = control_batch(options, abort.control_type, &abort.value(), NOW);
        log.append_as_follower(&marker.unwrap(), 2).unwrap();
        node.append(log, 2).unwrap();
        log.remove_expired_producers(2 * NOW);
        assert!(log.active_producers().is_empty());
        log.truncate_to(end_offset).unwrap();
        assert_eq!(log.last_stable_offset(), last_stable_offset);
    }
}

#[test]
fn failed_append_after_a_gap_leaves_the_log_end_in_the_active_segment() {
    let node = TestNode::with_three_segments();
    node.log.append_as_follower(&producer_batch(30, true), 2).unwrap();
    let outside_transaction = producer_batch(1 << 32, false);
    assert!(node.log.append_as_follower(&outside_transaction, 2).is_err());
    node.log.check_invariants();
}
