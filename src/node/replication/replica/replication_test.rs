//! A replica that cannot work hands over, and returns when it can.

use std::time::Duration;

use crate::hosting::reconcile_queues::QueueId;
use crate::test_brokers::{BROKER_EPOCH, Brokers};
use crate::test_support::*;
use kavka_io::stalling_disk::StallingCall;
use kavka_metadata::lifecycle::log_report::{LogReport, START_OF_A_DAMAGED_LOG};
use kavka_protocol::records::metadata::{PartitionChangeRecord, RegisterBrokerRecord};

const ALL: &[i32] = &[1, 2, 3];

fn wait_for(condition: impl Fn() -> bool) {
    while !condition() {
        std::thread::yield_now();
    }
}

fn has_proposal(brokers: &Brokers) -> bool {
    let manager = &brokers.node(1).manager;
    manager.next_alter_partition_request(BROKER_EPOCH).is_some()
}

#[test]
fn leader_that_no_follower_reaches_hands_over_instead_of_shrinking_below_the_minimum() {
    let brokers = Brokers::that_can_withdraw(ALL, "2");
    brokers.node(1).fill("t", b"unreplicated");
    brokers.clock.advance(31_000);
    assert!(brokers.wants_to_withdraw(1) && !has_proposal(&brokers));
    brokers.decide(2, &[2, 3], &[], &[1]);
    assert!(!brokers.wants_to_withdraw(1), "it can follow");
}

#[test]
fn leader_blames_silent_followers_if_its_successor_shows_no_life_or_they_are_apache_kafka() {
    for are_apache_kafka in [true, false] {
        let brokers = Brokers::that_can_withdraw(ALL, "2");
        brokers.node(1).fill("t", b"unreplicated");
        brokers.clock.advance(31_000);
        let apache_kafka = |broker_id| RegisterBrokerRecord {
            broker_id,
            broker_epoch: BROKER_EPOCH,
            fenced: false,
            ..Default::default()
        };
        if are_apache_kafka {
            brokers.publish(&[2, 3].map(|id| apache_kafka(id).into()));
        }
        assert!(!brokers.wants_to_withdraw_if(1, |id| are_apache_kafka || id == 3) && has_proposal(&brokers));
    }
}

#[test]
fn leader_blames_its_followers_if_one_reaches_it_or_it_can_go_on_alone() {
    for (min_isr, fetching) in [("1", None), ("3", Some(2))] {
        let brokers = Brokers::that_can_withdraw(ALL, min_isr);
        brokers.node(1).fill("t", b"unreplicated");
        brokers.clock.advance(31_000);
        fetching.into_iter().for_each(|id| brokers.catch_up(id));
        assert!(!brokers.wants_to_withdraw(1) && has_proposal(&brokers));
    }
}

#[test]
fn leader_whose_write_hangs_for_a_session_hands_over_and_returns_when_it_ends() {
    let brokers = Brokers::that_can_withdraw(&[1, 2], "2");
    let node = brokers.node(1);
    node.fill("t", b"before");
    node.stalls.stall("/data".as_ref(), StallingCall::Write);
    std::thread::scope(|scope| {
        scope.spawn(|| node.fill("t", b"stalled"));
        wait_for(|| node.stalls.hanging() > 0);
        let wishes = [0, 8_000, 2_000, 1_000].map(|ms| {
            brokers.clock.advance(ms);
            brokers.wants_to_withdraw(1)
        });
        node.stalls.release();
        assert_eq!(wishes, [false, false, true, true]);
    });
    brokers.decide(2, &[2], &[1], &[1]);
    assert!(!brokers.wants_to_withdraw(1));
}

fn flip_bit_of_second_batch(brokers: &Brokers, id: i32) {
    let path = "/data/t-0/00000000000000000000.log".as_ref();
    let size = batch(b"value").len() as u64;
    brokers.node(id).disk.flip_bit(path, 8 * (2 * size - 3)).unwrap();
}

#[test]
fn leader_finds_the_batch_that_a_follower_refuses_and_repairs_it_outside_the_elr() {
    let brokers = Brokers::that_can_withdraw(&[1, 2], "2");
    for _ in 0..3 {
        brokers.node(1).fill("t", b"value");
    }
    brokers.catch_up(2);
    flip_bit_of_second_batch(&brokers, 1);
    let work_for_a_while = |id| {
        for _ in 0..5 {
            brokers.catch_up(id);
            brokers.clock.advance(1_000);
            brokers.wants_to_withdraw(id);
            assert!(id == 3 || brokers.log(id).log_end_offset() == 3);
        }
    };
    work_for_a_while(3);
    assert_eq!(brokers.log(1).first_damaged_offset(), Some(1));
    assert!(brokers.wants_to_withdraw(1));

    brokers.decide(2, &[2], &[1], &[1]);
    work_for_a_while(1);
    assert_eq!(brokers.log(1).first_damaged_offset(), Some(1));
    assert!(!brokers.wants_to_withdraw(1), "the ISR needs it");

    work_for_a_while(3);
    brokers.decide(2, ALL, &[], &[]);
    work_for_a_while(1);
    assert!(brokers.wants_to_withdraw(1));
    brokers.decide(2, &[2, 3], &[], &[1]);
    work_for_a_while(1);
    assert_eq!(brokers.stored(1, "t-0"), brokers.stored(2, "t-0"));
    assert!(!brokers.wants_to_withdraw(1));
}

#[test]
fn damaged_log_is_reported_so_that_it_loses_a_tie() {
    let brokers = Brokers::that_can_withdraw(&[1, 2], "2");
    for _ in 0..3 {
        brokers.node(1).fill("t", b"value");
    }
    brokers.catch_up(2);
    flip_bit_of_second_batch(&brokers, 1);
    for _ in 0..5 {
        brokers.catch_up(3);
        brokers.clock.advance(1_000);
    }
    brokers.publish(&[change(id(0), Some(-1), None)]);
    let reported = [1, 2].map(|id| {
        let page = brokers.node(id).manager.log_reports().next_page().unwrap();
        let report = LogReport::decode_all(page.field).unwrap().remove(0);
        (report.log_start_offset, report.log_end_offset)
    });
    assert_eq!(reported, [(START_OF_A_DAMAGED_LOG, 3), (0, 3)]);
}

#[test]
fn damaged_replica_keeps_its_log_if_the_leader_cannot_deliver_it() {
    let brokers = Brokers::that_can_withdraw(ALL, "1");
    for _ in 0..3 {
        brokers.node(1).fill("t", b"value");
    }
    (2..=3).for_each(|id| brokers.catch_up(id));
    (1..=2).for_each(|id| flip_bit_of_second_batch(&brokers, id));
    brokers.log(2).roll().unwrap();
    brokers.node(2).manager.log_manager().scrub(0, &|_| true);
    let before = brokers.stored(2, "t-0");
    assert!(brokers.wants_to_withdraw(2));
    brokers.decide(1, &[1, 3], &[], &[2]);
    while brokers.wants_to_withdraw(2) {
        brokers.catch_up(2);
        brokers.clock.advance(10_000);
    }
    assert_eq!(brokers.stored(2, "t-0"), before);
}

#[test]
fn elections_and_removals_take_effect_while_a_log_is_being_created() {
    let brokers = Brokers::with_isr(ALL);
    let node = brokers.node(2);
    node.publish(&topic("moved", id(1), &[2], &[2]));
    let moved = node.manager.get_partition(&topic_partition("moved")).unwrap();
    node.manager.reconcile_queues.use_threads();
    node.stalls.stall("/data/new-0".as_ref(), StallingCall::Write);
    // The creation keeps making progress, as that of thousands of logs does.
    let (done, is_done) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            node.publish(&topic("new", id(2), &[2], &[2]));
            wait_for(|| {
                node.stalls.hanging() > 0 || node.manager.get_partition(&topic_partition("new")).is_ok()
            });
            node.publish(&[change(id(0), Some(2), None), removed(id(1))]);
            let _ = done.send((node.fill("t", b"value") > 0, moved.is_leader()));
        });
        let outcome = (0..2_000).find_map(|_| {
            let queues = &node.manager.reconcile_queues;
            queues.report_progress(&QueueId::CreationAndDeletion);
            is_done.recv_timeout(Duration::from_millis(10)).ok()
        });
        node.stalls.release();
        assert_eq!(outcome, Some((true, false)));
    });
    node.manager.reconcile_queues.wait(Duration::from_secs(20));
    node.fill("new", b"value");
    assert!(
        node.manager
            .log_manager()
            .get(&topic_partition("moved"))
            .is_none()
    );
}

#[test]
fn replica_that_is_assigned_again_before_its_log_is_deleted_follows_again() {
    let brokers = Brokers::with_isr(&[1, 2]);
    let node = brokers.node(3);
    node.manager.reconcile_queues.use_threads();
    node.stalls.stall("/data/new-0".as_ref(), StallingCall::Write);
    node.publish(&topic("new", id(1), &[3], &[3]));
    wait_for(|| node.stalls.hanging() > 0);
    for replicas in [&[1, 2], ALL] {
        let change = PartitionChangeRecord {
            topic_id: id(0),
            partition_id: 0,
            replicas: Some(replicas.to_vec()),
            ..Default::default()
        };
        brokers.publish(&[change.into()]);
    }
    node.stalls.release();
    node.manager.reconcile_queues.wait(Duration::from_secs(20));
    brokers.node(1).fill("t", b"value");
    brokers.catch_up(3);
    assert_eq!(brokers.log(3).log_end_offset(), 1);
}

/// Broker 1 leads 200 more topics, whose follower 2 has fetched once. Checks have run until all is at rest.
fn with_many_idle_partitions() -> Brokers {
    let brokers = Brokers::that_can_withdraw(&[1], "1");
    let topics = (1..=200).flat_map(|number| topic(&format!("idle{number}"), id(number), &[1, 2], &[1, 2]));
    let (node, fetch) = (brokers.node(1), |number| fetch_from(&format!("idle{number}"), 0));
    node.publish(&Vec::from_iter(topics));
    at_once(
        node.manager
            .fetch_messages(&follower(2, 0), &Vec::from_iter((1..=200).map(fetch))),
    );
    assert_eq!(node.manager.check_partitions(), 201);
    brokers
}

#[tokio::test]
async fn check_looks_at_idle_partitions_in_turns_and_at_a_lagging_follower_every_time() {
    let brokers = with_many_idle_partitions();
    let node = brokers.node(1);
    assert_eq!([(); 4].map(|()| node.manager.check_partitions()), [64, 64, 9, 64]);
    // Its turn is the last of the round.
    node.fill("idle1", b"unreplicated");
    assert_eq!(node.manager.check_partitions(), 65);
    brokers.clock.advance(31_000);
    assert_eq!(node.manager.check_partitions(), 65);
    assert!(has_proposal(&brokers));
}

#[tokio::test]
async fn write_that_hangs_is_found_out_of_turn_and_all_partitions_of_its_directory_withdraw() {
    let brokers = with_many_idle_partitions();
    let node = brokers.node(1);
    node.stalls.stall("/data".as_ref(), StallingCall::Write);
    let counts = std::thread::scope(|scope| {
        scope.spawn(|| node.fill("idle1", b"stalled"));
        wait_for(|| node.stalls.hanging() > 0);
        let counts = [0, 10_000].map(|ms| {
            brokers.clock.advance(ms);
            node.manager.check_partitions()
        });
        node.stalls.release();
        counts
    });
    assert_eq!(counts, [65, 201]);
    let is_leaving = |number| {
        node.manager
            .directories
            .pending_directory(id(number), 0)
            .is_some()
    };
    assert!((1..=200).all(is_leaving));
}
