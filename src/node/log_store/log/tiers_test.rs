//! What the log of a tiered topic keeps, and gives up, across crashes.

use std::sync::Arc;

use super::log_manager_test::config_with;
use super::lost_data_test::{NOW, TestNode, file};
use crate::{AppendOrigin, LogCleanerConfig};
use kavka_concepts::TopicPartition;
use kavka_config::tiering::TierPolicy;
use kavka_io::disk::Disk;
use kavka_io::sim_disk::SimDisk;
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use kavka_record::{BatchBuilder, BatchOptions};

const NOTHING_LOCAL: TierPolicy = TierPolicy {
    local_retention_ms: -1,
    local_retention_bytes: 0,
    copy_lag_ms: 0,
    copy_lag_bytes: -1,
    is_copy_disabled: false,
};

fn start(disk: Arc<SimDisk>) -> TestNode {
    TestNode::start_with(disk, 100, Some(NOTHING_LOCAL))
}

/// The log of `TestNode::with_three_segments` after a kill, which leaves the recovery point at 0.
fn after_kill() -> TestNode {
    let TestNode { disk, .. } = TestNode::with_three_segments();
    let node = start(disk);
    node.log.update_high_watermark(30);
    node
}

fn tier_until(node: &TestNode, offset: i64) {
    node.log.begin_tiering(|| 1);
    let outline = node.log.outline().unwrap();
    node.log.set_tiered_end(offset, &outline).unwrap();
    node.log.delete_old_segments(NOW).unwrap();
}

#[test]
fn copied_segments_leave_the_disk_of_a_log_that_is_idle_since_a_crash() {
    let node = after_kill();
    tier_until(&node, 20);
    assert_eq!(
        (node.log.log_start_offset(), node.log.local_log_start_offset()),
        (0, 20)
    );
}

#[test]
fn epochs_of_remote_records_survive_a_power_loss_after_a_truncation() {
    for seed in 0..20 {
        let node = after_kill();
        node.log.flush().unwrap();
        tier_until(&node, 20);
        node.append(&node.log, 3).unwrap();
        // This kill takes the recovery point back to its checkpoint, below the first local segment.
        let TestNode { disk, .. } = { node };
        let node = start(disk);
        node.log.truncate_to(25).unwrap();
        let TestNode { disk, .. } = { node };
        disk.lose_power(seed);
        let log = start(disk).log;
        assert_eq!(
            [0, 10].map(|offset| log.epoch_for_offset(offset)),
            [Some(0), Some(1)]
        );
    }
}

#[test]
fn open_transaction_of_remote_records_survives_a_power_loss() {
    for seed in 0..20 {
        let node = start(Arc::default());
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: 7,
            producer_epoch: 0,
            base_sequence: 0,
            is_transactional: true,
            ..BatchOptions::default()
        });
        batch.append(NOW, None, Some(b"value"), &[]);
        let batch = batch.build().unwrap();
        node.log
            .append_as_leader(&batch, 0, AppendOrigin::Client, NOW)
            .unwrap();
        // No later flush visits a segment that was durable before its roll.
        node.log.flush().unwrap();
        node.log.roll().unwrap();
        node.append(&node.log, 0).unwrap();
        if seed % 2 == 0 {
            node.disk.replace(&file(1, "snapshot"), b"torn").unwrap();
        }
        tier_until(&node, 1);
        assert_eq!(node.log.local_log_start_offset(), 1);
        node.log.log_dir().sync_if_dirty().unwrap();
        let TestNode { disk, .. } = { node };
        disk.lose_power(seed);
        assert_eq!(start(disk).log.last_stable_offset(), 0, "seed {seed}");
    }
}

#[test]
fn tiered_log_is_not_compacted() {
    for (policy, cleaned) in [(None, 1), (Some(NOTHING_LOCAL), 0)] {
        let TestNode { disk, .. } = TestNode::with_three_segments();
        let node = TestNode::start_with(disk, 100, policy);
        node.log.update_high_watermark(30);
        node.log
            .update_config(config_with(&[("cleanup.policy", "compact")]));
        assert_eq!(node.manager.clean_all(&LogCleanerConfig::default()), cleaned);
    }
}

#[test]
fn what_was_learned_before_tiering_ended_deletes_nothing_afterwards() {
    let node = after_kill();
    node.log.begin_tiering(|| 1);
    let outline = node.log.outline().unwrap();
    node.log.end_tiering().unwrap();
    node.log.begin_tiering(|| 2);
    node.log.set_tiered_end(20, &outline).unwrap();
    assert_eq!(node.log.delete_old_segments(NOW).unwrap(), 0);
}

#[test]
fn retention_spares_the_metadata_that_is_needed() {
    let name = TopicPartition::new(REMOTE_LOG_METADATA_TOPIC, 0);
    let node = TestNode::start_with(Arc::default(), 100, None);
    let config = config_with(&[("retention.bytes", "0"), ("cleanup.policy", "compact,delete")]);
    let log = node.manager.get_or_create(&name, None, config, None).unwrap();
    assert!(!log.config().is_compacted());
    for _ in 0..3 {
        node.append(&log, 0).unwrap();
        log.roll().unwrap();
    }
    log.update_high_watermark(3);
    assert_eq!(log.delete_old_segments(NOW).unwrap(), 0);
    log.set_needed_from(2);
    assert_eq!(log.delete_old_segments(NOW).unwrap(), 2);
}
