//! Copy appends on a simulated disk. `tests/it/mirror/copy_append.rs` has those of a whole cluster.

use std::io;
use std::sync::Arc;

use super::*;
use crate::LogCleanerConfig;
use crate::log_manager_test::{batch, config_with};
use crate::lost_data_test::{NOW, TestNode};
use kavka_concepts::copy_append::PRODUCER_ID_SHIFT;
use kavka_io::sim_disk::SimOperation;
use kavka_record::checksum::batch_crc;
use kavka_record::control_record::{ControlRecordType, control_batch};
use kavka_record::effort::Allowance;
use kavka_record::{BatchBuilder, BatchOptions, empty_batch};
use kavka_test_support::seeds::run_seeds;

const FAR: i64 = 10_000_000_000_000;

fn mark(node: TestNode) -> TestNode {
    node.manager.set_own_limits(|_| true);
    node.log.update_config(config_with(&[
        ("max.message.bytes", "27"),
        ("cleanup.policy", "compact"),
        ("internal.segment.bytes", "200"),
    ]));
    node
}

fn marked() -> TestNode {
    mark(TestNode::start(Arc::default(), 100))
}

fn at(base_offset: i64) -> BatchOptions {
    BatchOptions {
        base_offset,
        ..BatchOptions::default()
    }
}

fn in_transaction(base_offset: i64, producer_epoch: i16) -> BatchOptions {
    BatchOptions {
        producer_id: PRODUCER_ID_SHIFT,
        producer_epoch,
        base_sequence: 0,
        is_transactional: true,
        ..at(base_offset)
    }
}

fn record(options: BatchOptions) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    builder.append(NOW, Some(b"key"), Some(b"value"), &[]);
    builder.build().unwrap()
}

fn control(offset: i64, kind: ControlRecordType) -> Bytes {
    control_batch(in_transaction(offset, 1), kind, &[0; 6], NOW).unwrap()
}

fn copy(node: &TestNode, log_start: i64, batches: &[Bytes]) -> Result<CopyAnswer, CopyAppendError> {
    let append = CopyAppend {
        expected_end: node.log.log_end_offset(),
        log_start,
        batches: batches.concat().into(),
        ..CopyAppend::default()
    };
    node.log
        .append_copy(&append, CopiedBatches::check(&append)?, 3, NO_TICKET)
}

/// What compaction leaves, with falling producer epochs and more bytes than a segment has.
fn odd_batches() -> [Bytes; 6] {
    let emptied = BatchOptions {
        is_control: true,
        ..in_transaction(9, 0)
    };
    [
        empty_batch(at(0), 2, -1).unwrap(),
        record(in_transaction(5, 7)),
        control(6, ControlRecordType::Abort),
        empty_batch(emptied, 9, NOW).unwrap(),
        record(at(5_000_000_000)),
        record(in_transaction(FAR, 0)),
    ]
}

#[test]
fn wide_gaps_begin_segments_which_are_cleaned_and_go_below_the_log_start() {
    let node = marked();
    let answer = copy(&node, FAR, &odd_batches()).unwrap();
    assert_eq!(
        (
            answer.log_start,
            answer.decided_end,
            answer.log_end,
            answer.last_epoch
        ),
        (0, FAR, FAR + 1, 3)
    );
    assert_eq!(node.log.segment_base_offsets(), [0, 5_000_000_000, FAR]);
    let node = mark(node.restart());
    node.manager.scrub(0, &|_| true);
    node.log.update_high_watermark(FAR + 1);
    assert_eq!(node.manager.clean_all(&LogCleanerConfig::default()), 1);
    assert_eq!(node.log.first_damaged_offset(), None);
    assert_eq!(copy(&node, FAR, &[]).unwrap().log_start, FAR);
    node.manager.run_retention(NOW);
    assert_eq!(node.log.segment_base_offsets(), [FAR]);
}

#[test]
fn append_that_ends_at_any_step_leaves_a_prefix_and_no_damage() {
    let offsets = [0, 5_000_000_000, FAR];
    let batches = offsets.map(|offset| record(at(offset)));
    for kind in [io::ErrorKind::Other, io::ErrorKind::StorageFull] {
        for step in 0.. {
            let node = marked();
            node.disk.fail_from(SimOperation::AnyChange, step, kind);
            let is_done = copy(&node, 0, &batches).is_ok();
            if node.log.log_dir().is_online() {
                node.log.check_invariants();
            }
            node.disk.lose_power(step);
            node.disk.heal();
            let node = node.kill();
            let kept = offsets
                .iter()
                .filter(|offset| **offset < node.log.log_end_offset());
            assert_eq!(
                node.log.size_in_bytes() as usize,
                kept.count() * batches[0].len(),
                "step {step}"
            );
            assert_eq!(node.log.first_damaged_offset(), None, "step {step}");
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn batch_that_was_validated_before_the_mark_is_refused() {
    let node = TestNode::start(Arc::default(), 100);
    let validated = node.log.validate(
        batch(1, 10, NOW),
        AppendOrigin::Client,
        NOW,
        &Allowance::unlimited(),
        None,
    );
    let node = mark(node);
    let appended = node
        .log
        .append_validated(validated, 0, NOW, &TransactionCheck::default());
    assert!(matches!(appended, Err(LogError::RecordTooLarge { .. })));
    assert_eq!(node.log.log_end_offset(), 0);
}

#[test]
fn batches_that_can_never_be_taken_are_refused_with_the_reason() {
    let (node, first) = (marked(), record(in_transaction(0, 0)));
    let far_apart = Vec::from_iter((1..300).map(|index| record(at(index << 32))));
    for (second, words) in [
        (first.clone(), "overlaps"),
        (first.slice(..65), "malformed"),
        (record(at(i64::MAX - 9)), "impossible offsets"),
        (
            record(BatchOptions {
                producer_id: 7,
                ..in_transaction(1, 0)
            }),
            "producer id",
        ),
        (
            record(BatchOptions {
                is_transactional: false,
                ..in_transaction(1, 0)
            }),
            "transactional write",
        ),
        (control(1, ControlRecordType::LeaderChange), "COMMIT and ABORT"),
        (far_apart.concat().into(), "wide gaps"),
    ] {
        let error = copy(&node, 0, &[first.clone(), second]).unwrap_err();
        assert!(
            matches!(error, CopyAppendError::Log(LogError::InvalidRecord { .. })),
            "{error}"
        );
        assert!(error.to_string().contains(words), "{error}");
        assert_eq!(node.log.log_end_offset(), 0);
    }
}

/// The twin of `tests/fuzz/copy_append.rs`.
#[test]
fn whatever_is_taken_of_mutated_appends_outlives_a_restart() {
    run_seeds(500, |seed| {
        let (node, mut random) = (marked(), fastrand::Rng::with_seed(seed));
        let mut batches = odd_batches().map(Vec::from);
        for _ in 0..random.usize(1..3) {
            let batch = &mut batches[random.usize(..6)];
            let position = random.usize(..batch.len());
            batch[position] = [0, 0x7f, 0x80, 0xff, random.u8(..)][random.usize(..5)];
            let crc = batch_crc(batch);
            batch[17..21].copy_from_slice(&crc.to_be_bytes());
        }
        let mut tags = CopyAppend::default().to_tags();
        let field = Bytes::from_iter((0..random.usize(..50)).map(|_| random.u8(..)));
        tags.values_mut().for_each(|value| *value = field.clone());
        assert_eq!(CopyAppend::in_tags(&tags).is_ok(), field.len() == 40);

        let _ = copy(&node, random.i64(..), &batches.map(Bytes::from));
        node.log.check_invariants();
        node.log.remove_expired_producers(NOW);
        let (end, node) = (node.log.log_end_offset(), node.kill());
        assert_eq!(
            (node.log.log_end_offset(), node.log.first_damaged_offset()),
            (end, None)
        );
    });
}
