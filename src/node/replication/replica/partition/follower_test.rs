//! Followers end up with their leader's log, whatever happened before.

use super::*;
use crate::test_brokers::{BROKER_EPOCH, Brokers};
use crate::test_support::*;
use crate::{DivergingEpoch, OffsetSpec};
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_io::sim_disk::SimOperation;
use kavka_log::FetchIsolation;
use kavka_protocol::records::metadata::{ConfigRecord, PartitionChangeRecord, RegisterBrokerRecord};
use kavka_record::effort::Allowance;
use kavka_record::{BatchBuilder, BatchOptions};

fn append(brokers: &Brokers, leader_epoch: i32, fetch_offset: i64, records: Bytes) -> LogUpdate {
    let change = LogChange::Append {
        records,
        high_watermark: 0,
        log_start_offset: 0,
    };
    LogUpdate {
        partition: brokers.partition(1).id().clone(),
        leader_epoch,
        fetch_offset: Some(fetch_offset),
        last_fetched_epoch: None,
        change,
    }
}

fn batch_at(base_offset: i64, partition_leader_epoch: i32) -> Bytes {
    batch_of(
        BatchOptions {
            base_offset,
            partition_leader_epoch,
            ..Default::default()
        },
        b"value",
    )
}

#[test]
fn followers_copy_the_records_and_the_high_watermark() {
    let brokers = Brokers::with_isr(&[1, 2, 3]);
    let mut appended = brokers.node(1).append("t", -1, batch(b"one"));
    for id in [2, 3] {
        assert!(!appended.is_complete());
        brokers.catch_up(id);
        assert_eq!(brokers.bytes(id), brokers.bytes(1));
        appended.settle();
    }
    assert!(appended.is_complete());
    assert_eq!(brokers.log(3).high_watermark(), 1);
}

#[test]
fn logs_are_equal_after_many_leaders_that_each_left_a_tail() {
    for seed in 0..60 {
        let mut random = fastrand::Rng::with_seed(seed);
        let brokers = Brokers::with_isr(&[1, 2, 3]);
        for round in 0..8 {
            let leader = random.i32(1..=3);
            brokers.elect(leader);
            for step in 0..random.u8(0..5) {
                match random.u8(0..3) {
                    0 => brokers.catch_up(random.i32(1..=3)),
                    _ => drop(brokers.node(leader).append("t", 1, batch(&[round, step]))),
                }
            }
        }
        (1..=3).for_each(|id| brokers.catch_up(id));
        assert_eq!(
            [brokers.bytes(2), brokers.bytes(3)],
            [brokers.bytes(1), brokers.bytes(1)],
            "seed {seed}"
        );
    }
}

#[test]
fn tail_is_dropped_when_the_leader_has_compacted_the_divergence_away() {
    let brokers = Brokers::with_isr(&[1, 2, 3]);
    brokers.node(1).fill("t", b"shared");
    brokers.catch_up(2);
    brokers.node(1).fill("t", b"tail");
    brokers.elect(2);
    // Epoch 1 began at offset 1, and only its record at offset 5 has survived.
    brokers.log(2).append_as_follower(&batch_at(5, 1), 1).unwrap();
    for id in [1, 3] {
        brokers.catch_up(id);
        assert_eq!(brokers.bytes(id), brokers.bytes(2));
    }
}

#[test]
fn new_epoch_does_not_truncate_to_the_high_watermark() {
    let brokers = Brokers::with_isr(&[1, 2, 3]);
    brokers.node(1).fill("t", b"one");
    brokers.catch_up(2);
    // Only the follower hears of the election, so it could not fetch the record again.
    brokers.node(2).publish(&[change(id(0), Some(3), None)]);
    brokers.catch_up(2);
    assert_eq!(
        (brokers.log(2).high_watermark(), brokers.log(2).log_end_offset()),
        (0, 1)
    );
}

#[test]
fn late_response_and_batches_of_the_wrong_epoch_are_not_appended() {
    let brokers = Brokers::with_isr(&[1, 2, 3]);
    brokers.elect(3);
    let end_after = |epoch, offset, records| {
        let _ = brokers
            .partition(2)
            .apply_update(&append(&brokers, epoch, offset, records));
        brokers.log(2).log_end_offset()
    };
    assert_eq!(end_after(0, 0, batch_at(0, 0)), 0, "the request had an old epoch");
    assert_eq!(
        end_after(1, 4, batch_at(4, 1)),
        0,
        "the request had another offset"
    );
    assert_eq!(
        end_after(1, 0, [batch_at(0, 1), batch_at(1, 2)].concat().into()),
        1,
        "the second batch is too new"
    );
    assert_eq!(end_after(1, 1, batch_at(1, 0)), 1, "the batch is too old");
}

#[test]
fn follower_below_the_log_start_begins_there_even_within_a_batch() {
    let brokers = Brokers::with_isr(&[1]);
    brokers.node(1).fill("t", b"deleted");
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for value in [b"1", b"2", b"3"] {
        builder.append(1_699_999_999_000, None, Some(value), &[]);
    }
    brokers.node(1).append("t", 1, builder.build().unwrap());
    brokers.partition(1).delete_records_on_leader(2).unwrap();
    for id in [2, 3] {
        brokers.catch_up(id);
        assert_eq!(brokers.bytes(id), brokers.bytes(1));
    }
    assert_eq!(brokers.partition(1).low_watermark().unwrap(), 2);
}

#[test]
fn tail_is_dropped_when_the_leader_has_deleted_the_divergence() {
    let brokers = Brokers::with_isr(&[1]);
    let stale = batch_at(0, 0);
    brokers.log(2).append_as_follower(&stale, 0).unwrap();
    brokers.elect(1);
    brokers.node(1).fill("t", b"deleted");
    brokers.node(1).fill("t", b"kept");
    brokers.partition(1).delete_records_on_leader(1).unwrap();
    brokers.catch_up(2);
    assert_eq!(brokers.bytes(2), brokers.bytes(1));
    // A crash can take the log start offset back, so the stale record must be gone from the disk.
    assert_eq!(brokers.log(2).size_in_bytes() as usize, brokers.bytes(2).len());
}

#[test]
fn new_leader_does_not_report_an_end_below_the_one_that_consumers_saw() {
    let brokers = Brokers::with_isr(&[1, 2, 3]);
    let latest = |id, isolation| {
        brokers
            .partition(id)
            .list_offset(
                OffsetSpec::Latest,
                Some(isolation),
                None,
                true,
                &Allowance::unlimited(),
            )
            .map(|found| found.unwrap().offset)
    };
    brokers.node(1).fill("t", b"one");
    brokers.catch_up(2);
    brokers.catch_up(3);
    assert_eq!(latest(1, FetchIsolation::HighWatermark).unwrap(), 1);
    brokers.elect(2);
    for isolation in [FetchIsolation::HighWatermark, FetchIsolation::TxnCommitted] {
        assert!(matches!(
            latest(2, isolation),
            Err(ReplicaError::OffsetNotAvailable { .. })
        ));
    }
    brokers.catch_up(1);
    brokers.catch_up(3);
    assert_eq!(latest(2, FetchIsolation::TxnCommitted).unwrap(), 1);
}

#[test]
fn throttles_hold_back_only_replicas_outside_the_isr() {
    for side in ["leader", "follower"] {
        let brokers = Brokers::with_isr(&[1, 2]);
        let name = text(&format!("{side}.replication.throttled.rate"));
        let rate = ConfigRecord {
            resource_type: 4,
            name,
            value: Some(text("500000")),
            ..Default::default()
        };
        let replicas = topic_config(
            "t",
            &format!("{side}.replication.throttled.replicas"),
            "0:1,0:2,0:3",
        );
        brokers.publish(&[rate.into(), replicas]);
        for _ in 0..3 {
            brokers.node(1).fill("t", &vec![0; 900_000]);
        }
        brokers.catch_up(2);
        brokers.clock.advance(20_000);
        for expected in 1..=3 {
            brokers.catch_up(3);
            assert_eq!(
                [2, 3].map(|id| brokers.log(id).log_end_offset()),
                [3, expected],
                "{side}"
            );
            // A full response takes so long, with the part of the next batch that the leader sends too.
            brokers.clock.advance(2_100);
        }
    }
}

#[test]
fn leader_throttle_spares_a_follower_for_which_the_high_watermark_waits() {
    let brokers = Brokers::with_isr(&[1]);
    let rate = ConfigRecord {
        resource_type: 4,
        name: text("leader.replication.throttled.rate"),
        value: Some(text("1000")),
        ..Default::default()
    };
    let replicas = topic_config("t", "leader.replication.throttled.replicas", "*");
    brokers.publish(&[rate.into(), replicas]);
    brokers.node(1).fill("t", &vec![0; 900_000]);
    // The first fetch reaches the end of the log, and uses up the rate.
    brokers.take_steps(3, 3);
    assert_eq!(brokers.log(3).log_end_offset(), 1);
    brokers.node(1).fill("t", b"committed before the next fetch");
    brokers.catch_up(3);
    brokers.node(1).fill("t", b"waits for the follower");
    brokers.catch_up(3);
    assert_eq!(brokers.log(1).high_watermark(), 3);
}

#[test]
fn new_replica_has_a_fetcher_of_its_own_until_it_is_in_sync() {
    let brokers = Brokers::with_isr(&[1, 2]);
    let counts = || {
        let fetchers = brokers.node(3).manager.fetchers().all();
        Vec::from_iter(fetchers.iter().map(|it| it.fetcher.lock().partition_count()))
    };
    let adding = PartitionChangeRecord {
        topic_id: id(0),
        partition_id: 0,
        leader: kavka_metadata::partition::NO_LEADER_CHANGE,
        adding_replicas: Some(vec![3]),
        ..Default::default()
    };
    brokers.publish(&[adding.into()]);
    assert_eq!(counts(), [0, 1]);
    brokers.node(1).fill("t", b"one");
    brokers.catch_up(3);
    brokers.publish(&[change(id(0), None, Some(&[1, 2, 3]))]);
    assert_eq!(counts(), [1, 0]);
    brokers.node(1).fill("t", b"two");
    brokers.catch_up(3);
    assert_eq!(brokers.bytes(3), brokers.bytes(1));
}

#[test]
fn tail_is_dropped_under_a_leader_that_once_led_without_appending() {
    let brokers = Brokers::with_isr(&[1, 2, 3]);
    brokers.node(1).fill("t", b"shared");
    brokers.catch_up(2);
    brokers.node(1).fill("t", b"tail");
    brokers.elect(2);
    brokers.node(2).fill("t", b"first of epoch 1");
    brokers.catch_up(3);
    brokers.node(2).fill("t", b"second of epoch 1");
    // Broker 3 leads in epoch 2, and gets the rest of epoch 1 only afterwards.
    brokers.elect(3);
    brokers.elect(2);
    brokers.catch_up(3);
    brokers.elect(3);
    brokers.catch_up(1);
    assert_eq!(brokers.bytes(1), brokers.bytes(3));
    assert_eq!(brokers.log(3).leader_epochs(), [(0, 0), (1, 1), (4, 3)]);
}

#[test]
fn epoch_keeps_its_start_when_it_goes_on_after_an_empty_epoch_and_a_gap() {
    let brokers = Brokers::with_isr(&[1, 2, 3]);
    brokers.log(2).append_as_follower(&batch_at(0, 0), 0).unwrap();
    brokers.elect(2);
    brokers.elect(1);
    brokers.log(2).append_as_follower(&batch_at(5, 0), 2).unwrap();
    assert_eq!(brokers.log(2).leader_epochs(), [(0, 0)]);
}

#[test]
fn late_truncation_spares_the_records_that_have_replaced_the_tail() {
    let brokers = Brokers::with_isr(&[1, 2, 3]);
    brokers.node(1).fill("t", b"shared");
    brokers.catch_up(2);
    brokers.node(1).fill("t", b"tail");
    brokers.elect(2);
    brokers.node(2).fill("t", b"replacement");
    brokers.catch_up(1);
    let (epoch, end_offset) = (0, 1);
    let late = LogUpdate {
        last_fetched_epoch: Some(0),
        change: LogChange::Diverged(DivergingEpoch { epoch, end_offset }),
        ..append(&brokers, 1, 2, Bytes::new())
    };
    brokers.partition(1).apply_update(&late).unwrap();
    assert_eq!(brokers.bytes(1), brokers.bytes(2));
}

/// The high watermark does not wait for a fenced broker.
fn with_third_broker_fenced() -> Brokers {
    let brokers = Brokers::with_isr(&[1, 2]);
    let fenced = RegisterBrokerRecord {
        broker_id: 3,
        broker_epoch: BROKER_EPOCH,
        fenced: true,
        ..Default::default()
    };
    brokers.publish(&[fenced.into()]);
    brokers
}

/// Brokers 1 and 2 have four committed records in three segments, and broker 3 has the first `copied` ones.
fn with_stale_replica(copied: u8) -> Brokers {
    let brokers = with_third_broker_fenced();
    for number in 0..4 {
        brokers.node(1).fill("t", &[number]);
        brokers.catch_up(2);
        if number < copied {
            brokers.catch_up(3);
        }
        if number == 1 || number == 2 {
            brokers.log(2).roll().unwrap();
        }
    }
    brokers
}

#[test]
fn committed_records_that_a_new_leader_lacks_are_set_aside_durably() {
    for (copied, is_restarted) in [(0, false), (1, false), (3, false), (1, true)] {
        let mut brokers = with_stale_replica(copied);
        let (all, kept) = (brokers.stored(2, "t-0"), brokers.stored(3, "t-0").len());
        if is_restarted {
            brokers.restart(2, None);
            assert_eq!(brokers.log(2).high_watermark(), 0, "no checkpoint was written");
        }
        brokers.publish(&[change(id(0), Some(3), Some(&[3]))]);
        brokers.catch_up(2);
        assert_eq!(brokers.stored(2, "t-0"), all[..kept]);
        brokers.restart(2, Some(copied.into()));
        brokers
            .node(2)
            .manager
            .log_manager()
            .run_deletion(MonotonicMs::MAX);
        assert_eq!(brokers.stored(2, "-stray"), all[kept..], "{copied}");
    }
}

#[test]
fn log_that_lies_wholly_beyond_the_end_of_the_leader_is_set_aside() {
    let brokers = with_stale_replica(0);
    brokers.partition(1).delete_records_on_leader(2).unwrap();
    brokers.catch_up(2);
    brokers.log(2).delete_old_segments(0).unwrap();
    let all = brokers.stored(2, "t-0");
    brokers.publish(&[change(id(0), Some(3), Some(&[3]))]);
    brokers.catch_up(2);
    assert_eq!(brokers.log(2).log_end_offset(), 0);
    assert_eq!(brokers.stored(2, "-stray"), all);
}

#[test]
fn follower_without_space_to_set_records_aside_keeps_them() {
    let brokers = with_stale_replica(1);
    let disk = &brokers.node(2).disk;
    disk.set_capacity(Some(disk.used()));
    brokers.publish(&[change(id(0), Some(3), Some(&[3]))]);
    brokers.catch_up(2);
    assert_eq!(brokers.log(2).log_end_offset(), 4);
    disk.set_capacity(None);
    brokers.clock.advance(1_000);
    brokers.catch_up(2);
    assert_eq!(brokers.log(2).log_end_offset(), 1);
}

#[test]
fn tail_that_was_never_committed_is_not_set_aside() {
    let brokers = Brokers::with_isr(&[1, 2, 3]);
    brokers.node(1).fill("t", b"tail");
    brokers.elect(2);
    brokers.catch_up(1);
    assert_eq!(brokers.log(1).log_end_offset(), 0);
    assert!(brokers.stored(1, "-stray").is_empty());
}

const MONTH_MS: i64 = 30 * 86_400_000;

#[test]
fn follower_whose_clock_jumps_deletes_only_what_its_leader_has_deleted() {
    let brokers = Brokers::with_isr(&[1, 2]);
    let options = BatchOptions {
        producer_id: 7,
        producer_epoch: 0,
        base_sequence: 0,
        ..Default::default()
    };
    brokers.node(1).append("t", 1, batch_of(options, b"order"));
    brokers.catch_up(2);
    let run_retention = |id| {
        let logs = brokers.node(id).manager.log_manager();
        logs.run_retention(brokers.clock.expiry_ms());
    };
    brokers.clock.jump(MONTH_MS);
    // Even a jump that is believed deletes no records of a follower.
    brokers
        .log(2)
        .delete_old_segments(brokers.clock.now_ms())
        .unwrap();
    run_retention(2);
    assert_eq!(brokers.bytes(2), brokers.bytes(1));
    assert!(brokers.log(2).knows_producer(7));

    brokers.clock.jump(-MONTH_MS);
    brokers.clock.advance(MONTH_MS);
    run_retention(1);
    brokers.catch_up(2);
    run_retention(2);
    assert_eq!(brokers.log(2).size_in_bytes(), 0);
    assert!(!brokers.log(2).knows_producer(7));
}

/// Appends to broker 1, and closes the segment on both members of the ISR.
fn append_segment(brokers: &Brokers, records: Bytes) {
    brokers.node(1).append("t", 1, records);
    brokers.catch_up(2);
    (1..=2).for_each(|id| brokers.log(id).roll().unwrap());
}

fn clean(brokers: &Brokers, id: i32) {
    let log = brokers.log(id);
    let mut config = (*log.config()).clone();
    config.min_cleanable_dirty_ratio = 0.0;
    log.update_config(config);
    let logs = brokers.node(id).manager.log_manager();
    logs.clean_all(&Default::default());
}

fn holds(brokers: &Brokers, id: i32, text: &str) -> bool {
    String::from_utf8_lossy(&brokers.stored(id, "t-0")).contains(text)
}

fn compacted() -> Brokers {
    let brokers = with_third_broker_fenced();
    brokers.publish(&[topic_config("t", "cleanup.policy", "compact")]);
    brokers
}

#[test]
fn follower_whose_clock_jumps_keeps_its_tombstones() {
    let brokers = compacted();
    append_segment(&brokers, keyed("doomed", None));
    clean(&brokers, 2);
    append_segment(&brokers, keyed("other", Some(b"value")));
    brokers.clock.jump(MONTH_MS);
    clean(&brokers, 2);
    assert!(holds(&brokers, 2, "doomed"));
}

/// Broker 3 has three records and was away while the leader deleted one of them and dropped the tombstone.
fn after_missed_compaction() -> Brokers {
    let brokers = compacted();
    for key in ["first", "doomed", "third"] {
        append_segment(&brokers, keyed(key, Some(&[0; 600_000])));
    }
    brokers.catch_up(3);
    brokers.log(3).flush().unwrap();
    append_segment(&brokers, keyed("doomed", None));
    for key in ["fifth", "sixth"] {
        append_segment(&brokers, keyed(key, Some(b"value")));
        clean(&brokers, 1);
        brokers.clock.advance(MONTH_MS);
    }
    assert!(holds(&brokers, 3, "doomed") && !holds(&brokers, 1, "doomed"));
    brokers
}

#[test]
fn replica_that_missed_a_tombstone_fetches_the_log_anew_and_is_never_shorter_than_before() {
    let brokers = after_missed_compaction();
    for _ in 0..30 {
        brokers.take_steps(3, 1);
        assert!(brokers.log(3).log_end_offset() >= 3);
    }
    assert!(brokers.stored(3, "t-0") == brokers.stored(1, "t-0"));
    assert!(brokers.stored(3, "-stray").is_empty());
}

#[test]
fn missed_tombstone_is_noticed_after_the_cleanup_policy_has_changed() {
    let brokers = after_missed_compaction();
    brokers.log(3).roll().unwrap();
    clean(&brokers, 3);
    brokers.publish(&[topic_config("t", "cleanup.policy", "delete")]);
    brokers.catch_up(3);
    assert!(brokers.stored(3, "t-0") == brokers.stored(1, "t-0"));
}

#[test]
fn old_log_does_not_pass_over_the_gap_when_a_new_epoch_discards_its_replacement() {
    for steps in 0..12 {
        let brokers = after_missed_compaction();
        brokers.take_steps(3, steps);
        brokers.elect(1);
        brokers.catch_up(3);
        assert!(brokers.stored(3, "t-0") == brokers.stored(1, "t-0"), "{steps}");
    }
}

#[test]
fn crash_while_a_log_is_fetched_anew_leaves_the_old_one_or_the_new_one() {
    for changes in 0.. {
        let mut brokers = after_missed_compaction();
        let disk = &brokers.node(3).disk;
        disk.fail_from(SimOperation::AnyChange, changes, std::io::ErrorKind::Other);
        brokers.catch_up(3);
        let has_finished = brokers.log(3).log_end_offset() == 6;
        brokers.restart(3, (changes % 2 == 0).then_some(changes));
        assert!(brokers.log(3).log_end_offset() >= 3, "{changes}");
        brokers.catch_up(3);
        assert!(brokers.stored(3, "t-0") == brokers.stored(1, "t-0"), "{changes}");
        if has_finished {
            break;
        }
    }
}

#[test]
fn new_start_of_the_log_forgets_the_fruitless_joins() {
    let brokers = Brokers::with_isr(&[1, 2, 3]);
    let partition = brokers.partition(2);
    partition.fruitless_joins.store(3, Ordering::Relaxed);
    let mut update = append(&brokers, 0, 0, Bytes::new());
    update.change = LogChange::OutOfRange {
        leader_start: 5,
        leader_end: 9,
    };
    partition.apply_update(&update).unwrap();
    assert_eq!(brokers.log(2).log_end_offset(), 5);
    assert_eq!(partition.fruitless_joins.load(Ordering::Relaxed), 0);
}

#[test]
fn batch_with_a_later_epoch_than_the_leaders_is_cut_off() {
    let brokers = Brokers::with_isr(&[1, 2, 3]);
    let (partition, log) = (brokers.partition(2), brokers.log(2));
    let (epoch, flipped) = (partition.leader_epoch(), partition.leader_epoch() + 4);
    log.append_as_follower(&batch_at(0, epoch), flipped).unwrap();
    log.append_as_follower(&batch_at(1, flipped), flipped).unwrap();
    let mut update = append(&brokers, epoch, 2, Bytes::new());
    update.last_fetched_epoch = Some(flipped);
    update.change = LogChange::OutOfRange {
        leader_start: 0,
        leader_end: 9,
    };
    partition.apply_update(&update).unwrap();
    assert_eq!(log.log_end_offset(), 1);
}
