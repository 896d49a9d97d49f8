//! What an append waits for, and what goes on meanwhile.

use std::io;
use std::sync::Arc;
use std::thread;

use super::PlannedAppend;
use crate::log_manager_test::{TestClock, batch, config_with, open_manager, roll_as_kafka};
use crate::lost_data_test::{NOW, TestNode};
use crate::{AppendOrigin, LogError, LogStanding, UnifiedLog};
use kavka_concepts::TopicPartition;
use kavka_io::sim_disk::{SimDisk, SimOperation};
use kavka_io::stalling_disk::{StallingCall, StallingDisk};
use kavka_record::{BatchBuilder, BatchOptions};

/// A batch with this timestamp rolls the segment.
const MUCH_LATER: i64 = NOW + 30 * 86_400_000;

fn plan_at(timestamp: i64) -> PlannedAppend {
    PlannedAppend::of(&batch(1, 10, timestamp))
}

fn append_at(log: &UnifiedLog, timestamp: i64, epoch: i32) -> Result<(), LogError> {
    log.append_as_leader(&batch(1, 10, timestamp), epoch, AppendOrigin::Client, timestamp)?;
    log.update_high_watermark(log.log_end_offset());
    Ok(())
}

fn node_with_ten_records(is_flushed: bool) -> TestNode {
    let node = TestNode::start(Arc::default(), 100);
    (0..10).for_each(|_| node.append(&node.log, 0).unwrap());
    if is_flushed {
        node.log.flush().unwrap();
    }
    node
}

#[test]
fn prepared_roll_makes_no_sync() {
    for is_flushed in [false, true] {
        let node = node_with_ten_records(is_flushed);
        assert!(!node.log.append_may_wait(&plan_at(NOW)));
        assert!(node.log.append_may_wait(&plan_at(MUCH_LATER)));
        node.log.prepare_append(&plan_at(MUCH_LATER));
        let syncs = node.disk.syncs();
        append_at(&node.log, MUCH_LATER, 0).unwrap();
        assert_eq!((node.log.number_of_segments(), node.disk.syncs()), (2, syncs));
    }
}

#[test]
fn first_append_after_a_start_waits_only_if_its_segment_is_cold() {
    let node = node_with_ten_records(true).restart();
    node.disk.set_slowness(Default::default(), 100);
    assert!(node.log.append_may_wait(&plan_at(NOW)));
    node.log.prepare_append(&plan_at(NOW));
    assert!(!node.log.append_may_wait(&plan_at(NOW)));
}

#[test]
fn retry_may_wait_if_it_has_to_search_the_log() {
    let batches = [0, 1, 2].map(|base_sequence| {
        let mut builder = BatchBuilder::new(BatchOptions {
            producer_id: 7,
            producer_epoch: 0,
            base_sequence,
            ..BatchOptions::default()
        });
        builder.append(NOW, None, Some(b"value"), &[]);
        builder.build().unwrap()
    });
    let node = node_with_ten_records(true);
    for batch in &batches[..2] {
        node.log
            .append_as_leader(batch, 0, AppendOrigin::Client, NOW)
            .unwrap();
    }
    roll_as_kafka(&node.disk, &node.log);
    let node = node.restart();
    node.log.prepare_append(&plan_at(NOW));
    let may_wait = batches.map(|it| node.log.append_may_wait(&PlannedAppend::of(&it)));
    assert_eq!(may_wait, [true, false, false]);
}

#[test]
fn prepared_roll_survives_a_power_loss_at_any_step() {
    for (is_flushed, appends_between) in [(false, 0), (false, 3), (true, 0), (true, 3)] {
        for (step, seed) in (0..).flat_map(|step| (0..8).map(move |seed| (step, seed))) {
            let node = node_with_ten_records(is_flushed);
            node.disk
                .fail_from(SimOperation::AnyChange, step, io::ErrorKind::Other);
            node.log.prepare_append(&plan_at(MUCH_LATER));
            (0..appends_between).for_each(|_| _ = node.append(&node.log, 0));
            let is_done = append_at(&node.log, MUCH_LATER, 0).is_ok();
            let _ = node.manager.checkpoint_recovery_points();
            node.disk.lose_power(step * 8 + seed);
            let node = node.kill();
            let (end, case) = (
                node.log.log_end_offset(),
                format!("{is_flushed} {appends_between} {step} {seed}"),
            );
            assert!(end >= if is_flushed { 10 } else { 0 }, "{case}");
            assert_eq!(
                (node.log.log_start_offset(), node.refused_offsets()),
                (0, vec![]),
                "{case}"
            );
            if end >= 10 {
                let first = &node.log.segments()[0];
                assert!(first.largest_timestamp().unwrap() >= NOW + 9, "{case}");
            }
            if is_done && seed == 7 {
                break;
            }
        }
    }
}

/// Runs `work` until it hangs in a sync. An append and a rise of the high watermark must then go through.
fn assert_appends_pass(work: fn(&UnifiedLog), stalled_file: &str) {
    let disk = StallingDisk::new(Arc::new(SimDisk::new()));
    let manager = open_manager(Arc::new(disk.clone()), TestClock::at(NOW), &["/d".into()]);
    manager
        .load_logs(&|_| config_with(&[]), &|_| LogStanding::Assigned)
        .unwrap();
    let (partition, topic_id) = (TopicPartition::new("t", 0), Some(uuid::Uuid::max()));
    let log = manager
        .get_or_create(&partition, topic_id, config_with(&[]), None)
        .unwrap();
    append_at(&log, NOW, 1).unwrap();
    disk.stall(&log.dir().join(stalled_file), StallingCall::Sync);
    thread::scope(|scope| {
        let working = scope.spawn(|| work(&log));
        while disk.hanging() == 0 && !working.is_finished() {
            thread::yield_now();
        }
        let (was_hanging, may_wait) = (disk.hanging() > 0, log.append_may_wait(&plan_at(NOW)));
        if !may_wait {
            append_at(&log, NOW, 2).unwrap();
        }
        disk.release();
        assert!(was_hanging && !may_wait, "{stalled_file}");
    });
    log.flush().unwrap();
    assert_eq!(
        (log.recovery_point(), log.leader_epochs()),
        (2, vec![(1, 0), (2, 1)])
    );
    let stored = log
        .log_dir()
        .read_text(&log.dir().join("leader-epoch-checkpoint"));
    assert_eq!(stored.unwrap().unwrap(), "0\n2\n1 0\n2 1\n");
}

#[test]
fn appends_pass_the_syncs_of_a_flush_and_of_a_first_roll() {
    for file in ["leader-epoch-checkpoint.new", "partition.metadata"] {
        assert_appends_pass(|log| log.flush().unwrap(), file);
    }
    assert_appends_pass(|log| log.prepare_append(&plan_at(MUCH_LATER)), "");
}

#[test]
fn rising_log_start_makes_no_sync_and_survives_kills() {
    for is_flushed in [false, true] {
        let mut node = node_with_ten_records(is_flushed);
        let syncs = node.disk.syncs();
        node.log.maybe_increment_log_start_offset(4).unwrap();
        assert_eq!(node.disk.syncs(), syncs);
        for _ in 0..2 {
            node = node.kill();
            assert_eq!(
                (node.log.log_start_offset(), node.log.leader_epochs()),
                (4, vec![(0, 4)])
            );
        }
    }
}

#[test]
fn start_that_a_truncation_or_a_power_loss_has_lowered_stays_low() {
    for loses_power in [false, true] {
        let mut node = node_with_ten_records(true);
        node.log.maybe_increment_log_start_offset(4).unwrap();
        if loses_power {
            node.disk.write_back();
            node.disk.lose_power(0);
            node = node.kill();
        } else {
            node.log.truncate_fully_and_start_at(0, None).unwrap();
            (0..10).for_each(|_| node.append(&node.log, 1).unwrap());
        }
        assert_eq!(node.kill().log.log_start_offset(), 0);
    }
}
