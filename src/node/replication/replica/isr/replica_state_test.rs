//! Epoch checks, ISR sizes and high watermark rules.

use super::*;
use kavka_metadata::BrokerRegistration;
use kavka_protocol::records::metadata::RegisterBrokerRecord;

fn registration(replicas: &[i32], isr: &[i32], epoch: i32) -> Arc<PartitionRegistration> {
    Arc::new(PartitionRegistration {
        replicas: replicas.to_vec(),
        isr: isr.to_vec(),
        leader: replicas[0],
        leader_epoch: epoch,
        partition_epoch: epoch,
        ..Default::default()
    })
}

/// A leader whose epoch 5 began at offset 5. Followers may lag for 500 ms.
fn state(replicas: &[i32], isr: &[i32]) -> PartitionState {
    let mut state = PartitionState::new(500);
    state.lead(&registration(replicas, isr, 5), 5, MonotonicMs::at(0));
    state
}

fn cluster() -> ClusterImage {
    let broker = |broker_id| {
        (
            broker_id,
            Arc::new(BrokerRegistration::from_record(&RegisterBrokerRecord {
                broker_id,
                fenced: false,
                ..Default::default()
            })),
        )
    };
    ClusterImage {
        brokers: Arc::new([1, 2, 3].map(broker).into()),
        ..Default::default()
    }
}

fn at(offset: i64) -> LogOffsetMetadata {
    LogOffsetMetadata::offset_only(offset)
}

/// The high watermark at time 0, with the followers at these offsets.
fn candidate(state: &PartitionState, min_isr: i32, end: i64, followers: &[(i32, i64)]) -> Option<i64> {
    let mut state = state.clone();
    for (id, offset) in followers {
        state.follower_mut(*id).unwrap().log_end = at(*offset);
    }
    state
        .decide_high_watermark(at(end), min_isr, &cluster(), MonotonicMs::at(0))
        .map(|decided| decided.message_offset)
}

#[test]
fn leader_epoch_older_is_fenced_newer_is_unknown_none_or_equal_passes() {
    let state = state(&[1], &[1]);
    assert!(state.check_leader_epoch(None).is_ok());
    assert!(state.check_leader_epoch(Some(5)).is_ok());
    let older = state.check_leader_epoch(Some(4));
    assert!(matches!(
        older,
        Err(ReplicaError::FencedLeaderEpoch {
            requested: 4,
            current: 5
        })
    ));
    let newer = state.check_leader_epoch(Some(6));
    assert!(matches!(
        newer,
        Err(ReplicaError::UnknownLeaderEpoch {
            requested: 6,
            current: 5
        })
    ));
}

#[test]
fn effective_min_isr_is_bounded_by_the_replicas() {
    assert_eq!(state(&[1], &[1]).effective_min_isr(2), 1);
    assert_eq!(state(&[1, 2, 3], &[1]).effective_min_isr(2), 2);
}

#[test]
fn high_watermark_of_a_single_replica_is_its_log_end() {
    assert_eq!(candidate(&state(&[1], &[1]), 1, 42, &[]), Some(42));
    // As Kafka: more than there are replicas cannot be asked for.
    assert_eq!(candidate(&state(&[1], &[1]), 2, 42, &[]), Some(42));
}

#[test]
fn high_watermark_waits_for_the_slowest_of_the_isr_only() {
    let followers = [(2, 30), (3, 10)];
    assert_eq!(
        candidate(&state(&[1, 2, 3], &[1, 2, 3]), 1, 42, &followers),
        Some(10)
    );
    assert_eq!(
        candidate(&state(&[1, 2, 3], &[1, 2]), 1, 42, &followers),
        Some(30)
    );
    assert_eq!(candidate(&state(&[1, 2, 3], &[1]), 1, 42, &followers), Some(42));
}

#[test]
fn high_watermark_stalls_under_min_isr() {
    assert_eq!(
        candidate(&state(&[1, 2, 3], &[1]), 2, 42, &[(2, 42), (3, 42)]),
        None
    );
}

#[test]
fn high_watermark_waits_for_a_replica_that_is_about_to_join() {
    let mut state = state(&[1, 2], &[1]);
    state
        .follower_mut(2)
        .unwrap()
        .record_fetch(at(30), 30, MonotonicMs::at(0));
    assert_eq!(candidate(&state, 1, 42, &[]), Some(30));
}

#[test]
fn pending_expansion_counts_until_metadata_of_a_newer_partition_epoch() {
    let mut state = state(&[1, 2], &[1]);
    state.follower_mut(2).unwrap().log_end = at(30);
    assert!(state.propose_expansion(2, 30, &cluster()).is_some());
    assert_eq!((state.isr(), state.maximal_isr_size()), (&[1][..], 2));
    for (epoch, high_watermark) in [(5, 30), (6, 42)] {
        state.lead(&registration(&[1, 2], &[1], epoch), 42, MonotonicMs::at(0));
        assert_eq!(candidate(&state, 1, 42, &[]), Some(high_watermark));
    }
}

#[test]
fn follower_joins_only_with_the_epoch_start_and_a_high_watermark_that_the_log_lacks_yet() {
    let mut state = state(&[1, 2], &[1]);
    state.follower_mut(2).unwrap().log_end = at(4);
    assert!(state.propose_expansion(2, 0, &cluster()).is_none());
    state.decide_high_watermark(at(42), 1, &cluster(), MonotonicMs::at(0));
    state.follower_mut(2).unwrap().log_end = at(30);
    assert!(state.propose_expansion(2, 30, &cluster()).is_none());
}

#[test]
fn pending_shrink_still_waits_for_the_removed_one() {
    let mut state = state(&[1, 2], &[1, 2]);
    assert!(state.propose_shrink(42, MonotonicMs::at(501)).is_some());
    assert_eq!(candidate(&state, 1, 42, &[(2, 30)]), Some(30));
    assert!(state.propose_shrink(42, MonotonicMs::at(502)).is_none());
}

#[test]
fn follower_is_caught_up_now_at_the_end_and_at_its_last_fetch_where_it_reached_the_end_of_then() {
    let mut follower = FollowerProgress::new(2, MonotonicMs::at(0));

    assert!(!follower.is_caught_up(100, MonotonicMs::at(2_000), 500));

    follower.record_fetch(at(50), 100, MonotonicMs::at(2_000));
    assert_eq!(follower.last_caught_up_ms, None);
    // It reached 100, which was all at 2,000; by now there are 120.
    follower.record_fetch(at(100), 120, MonotonicMs::at(3_000));
    assert_eq!(follower.last_caught_up_ms, Some(MonotonicMs::at(2_000)));
    follower.record_fetch(at(120), 120, MonotonicMs::at(4_000));
    assert_eq!(follower.last_caught_up_ms, Some(MonotonicMs::at(4_000)));
    assert!(follower.is_caught_up(200, MonotonicMs::at(4_500), 500));
    assert!(!follower.is_caught_up(200, MonotonicMs::at(4_501), 500));
    assert!(follower.is_caught_up(120, MonotonicMs::at(99_999), 500));
}

#[test]
fn new_epoch_counts_isr_members_as_caught_up_and_others_as_never() {
    for (epoch, offset) in [(6, 10), (7, -1)] {
        let mut state = state(&[1, 2, 3], &[1, 2, 3]);
        state.follower_mut(2).unwrap().log_end = at(10);
        state.lead(
            &registration(&[1, 2, 3], &[1, 2], epoch),
            50,
            MonotonicMs::at(1_000),
        );
        assert_eq!(
            [2, 3].map(|id| state.follower(id).unwrap().last_caught_up_ms),
            [Some(MonotonicMs::at(1_000)), None]
        );
        assert_eq!(
            state.follower(2).unwrap().log_end,
            at(offset),
            "a skipped epoch voids the offset"
        );
    }
}

#[test]
fn high_watermark_does_not_wait_for_a_follower_that_returns_far_behind() {
    let mut state = state(&[1, 2], &[1, 2]);
    state
        .follower_mut(2)
        .unwrap()
        .record_fetch(at(5), 5, MonotonicMs::at(0));
    let shrunk = PartitionRegistration {
        isr: vec![1],
        partition_epoch: 6,
        ..state.registration().clone()
    };
    state.lead(&Arc::new(shrunk), 5, MonotonicMs::at(0));
    state
        .follower_mut(2)
        .unwrap()
        .record_fetch(at(5), 42, MonotonicMs::at(0));
    assert_eq!(candidate(&state, 1, 42, &[]), Some(42));
}
