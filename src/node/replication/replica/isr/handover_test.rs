//! When a replica withdraws, repairs its log and returns.

use super::*;

const HEALTHY: ReplicaHealth = ReplicaHealth {
    has_leader: true,
    is_leader: false,
    is_withdrawn: false,
    is_in_isr: true,
    is_relied_on: true,
    other_isr_members: 2,
    min_isr: 2,
    is_disk_full: false,
    is_stalled: false,
    is_unreachable: false,
    has_live_successor: true,
    is_damaged: false,
};
const FULL: ReplicaHealth = ReplicaHealth {
    is_disk_full: true,
    ..HEALTHY
};
const DAMAGED: ReplicaHealth = ReplicaHealth {
    is_damaged: true,
    ..HEALTHY
};

fn withdrawn(health: ReplicaHealth) -> ReplicaHealth {
    ReplicaHealth {
        is_withdrawn: true,
        is_in_isr: false,
        is_relied_on: false,
        ..health
    }
}

fn after_withdrawal(health: ReplicaHealth) -> Handover {
    let mut handover = Handover::default();
    handover.on_append_without_space();
    assert!(matches!(
        handover.check(MonotonicMs::at(0), &health),
        Some(HandoverAction::Withdraw { .. })
    ));
    handover
}

#[test]
fn replica_that_the_partition_needs_stays() {
    for health in [
        ReplicaHealth {
            other_isr_members: 0,
            ..FULL
        },
        ReplicaHealth {
            other_isr_members: 0,
            min_isr: 1,
            is_leader: true,
            is_stalled: true,
            is_unreachable: true,
            ..DAMAGED
        },
        ReplicaHealth {
            other_isr_members: 1,
            ..DAMAGED
        },
    ] {
        let mut handover = Handover::default();
        handover.on_append_without_space();
        assert_eq!(handover.check(MonotonicMs::at(0), &health), None, "{health:?}");
    }
}

#[test]
fn leader_bears_any_trouble_until_its_successor_shows_life() {
    for trouble in [
        FULL,
        DAMAGED,
        ReplicaHealth {
            other_isr_members: 1,
            ..DAMAGED
        },
        ReplicaHealth {
            is_stalled: true,
            ..HEALTHY
        },
        ReplicaHealth {
            is_unreachable: true,
            ..HEALTHY
        },
    ] {
        let leader = |has_live_successor| ReplicaHealth {
            is_leader: true,
            has_live_successor,
            ..trouble
        };
        let mut handover = Handover::default();
        handover.on_append_without_space();
        for now_ms in [0, REPAIR_BACKOFF_MS] {
            assert_eq!(
                handover.check(MonotonicMs::at(now_ms), &leader(false)),
                Some(HandoverAction::AskSuccessor)
            );
        }
        let action = handover.check(MonotonicMs::at(REPAIR_BACKOFF_MS), &leader(true));
        assert!(
            matches!(action, Some(HandoverAction::Withdraw { .. })),
            "{trouble:?}"
        );
    }
}

#[test]
fn full_replica_returns_when_it_has_space_or_the_partition_has_no_leader() {
    assert_eq!(
        Handover::default().check(MonotonicMs::at(0), &FULL),
        None,
        "nothing was refused"
    );
    for health in [
        HEALTHY,
        ReplicaHealth {
            has_leader: false,
            ..FULL
        },
    ] {
        let mut handover = after_withdrawal(FULL);
        assert_eq!(handover.check(MonotonicMs::at(1), &withdrawn(FULL)), None);
        assert_eq!(
            handover.check(MonotonicMs::at(2), &withdrawn(health)),
            Some(HandoverAction::Return)
        );
        assert_eq!(handover.check(MonotonicMs::at(3), &HEALTHY), None);
    }
}

#[test]
fn damaged_replica_is_repaired_only_while_nobody_relies_on_it() {
    let mut handover = after_withdrawal(DAMAGED);
    assert_eq!(handover.check(MonotonicMs::at(1), &DAMAGED), None);
    assert!(!handover.is_repairing(), "it is still in the ISR");
    for now_ms in [2, 4] {
        assert_eq!(
            handover.check(MonotonicMs::at(now_ms), &withdrawn(DAMAGED)),
            Some(HandoverAction::StartRepair)
        );
        assert!(handover.is_repairing());
        let taken_back = ReplicaHealth {
            is_withdrawn: true,
            ..DAMAGED
        };
        assert!(matches!(
            handover.check(MonotonicMs::at(now_ms + 1), &taken_back),
            Some(HandoverAction::Withdraw { .. })
        ));
        assert!(!handover.is_repairing());
    }
    handover.check(MonotonicMs::at(6), &withdrawn(DAMAGED));
    handover.on_repair_progress(MonotonicMs::at(PROGRESS_TIMEOUT_MS));
    assert_eq!(
        handover.check(MonotonicMs::at(PROGRESS_TIMEOUT_MS + 6), &withdrawn(DAMAGED)),
        None
    );
    handover.on_repaired();
    assert_eq!(
        handover.check(MonotonicMs::at(PROGRESS_TIMEOUT_MS + 7), &withdrawn(HEALTHY)),
        Some(HandoverAction::Return)
    );
}

#[test]
fn repair_is_put_off_when_the_leader_cannot_deliver_the_range() {
    let mut handover = after_withdrawal(DAMAGED);
    handover.check(MonotonicMs::at(0), &withdrawn(DAMAGED));
    assert_eq!(
        handover.check(MonotonicMs::at(PROGRESS_TIMEOUT_MS), &withdrawn(DAMAGED)),
        Some(HandoverAction::Return)
    );
    for _ in 0..2 {
        assert_eq!(handover.check(MonotonicMs::at(REPAIR_BACKOFF_MS), &DAMAGED), None);
    }
    assert!(
        handover
            .check(MonotonicMs::at(2 * REPAIR_BACKOFF_MS), &DAMAGED)
            .is_some()
    );
}

#[test]
fn replica_fetches_again_if_its_withdrawal_never_shows_in_the_metadata() {
    let mut handover = after_withdrawal(DAMAGED);
    assert!(!handover.may_fetch(MonotonicMs::at(0)));
    assert_eq!(
        handover.check(MonotonicMs::at(PROGRESS_TIMEOUT_MS), &DAMAGED),
        Some(HandoverAction::Return)
    );
    assert!(handover.may_fetch(MonotonicMs::at(PROGRESS_TIMEOUT_MS)));
}

#[test]
fn replica_returns_from_any_trouble_when_the_partition_has_no_leader() {
    let leader = ReplicaHealth {
        is_leader: true,
        ..HEALTHY
    };
    for health in [
        DAMAGED,
        ReplicaHealth {
            is_stalled: true,
            ..leader
        },
        ReplicaHealth {
            is_unreachable: true,
            ..leader
        },
    ] {
        let mut handover = after_withdrawal(health);
        handover.check(MonotonicMs::at(1), &withdrawn(health));
        let leaderless = ReplicaHealth {
            has_leader: false,
            is_leader: false,
            ..withdrawn(health)
        };
        assert_eq!(
            handover.check(MonotonicMs::at(2), &leaderless),
            Some(HandoverAction::Return)
        );
    }
}

#[test]
fn damaged_leader_that_is_elected_again_hands_over_ever_more_rarely() {
    let follower = ReplicaHealth {
        other_isr_members: 1,
        ..DAMAGED
    };
    let (mut handover, mut seconds) = (Handover::default(), Vec::new());
    for second in 0..100 {
        let leader = ReplicaHealth {
            is_leader: true,
            ..follower
        };
        if handover.check(MonotonicMs::at(1_000 * second), &leader).is_some() {
            seconds.push(second);
            assert_eq!(
                handover.check(MonotonicMs::at(1_000 * second), &follower),
                Some(HandoverAction::Return)
            );
        }
    }
    assert_eq!(seconds, [0, 10, 30, 70]);
}

#[test]
fn silent_followers_must_show_life_after_a_session() {
    use SilentFollowers::{AreAwaited, AreToBlame, MustShowLife};
    for (silence_ms, session_ms, expected) in [
        (1_000, 9_000, AreToBlame),
        (6_000, 9_000, AreAwaited),
        (11_000, 9_000, MustShowLife),
        (6_000, 600_000, AreToBlame),
    ] {
        assert_eq!(
            SilentFollowers::after(Some(silence_ms), 5_000, session_ms),
            expected
        );
    }
}

#[test]
fn repair_that_found_the_disk_full_is_tried_again_soon_and_ever_more_rarely() {
    let is_tried = |failures: usize, now_ms: i64| {
        let mut handover = Handover::default();
        (0..failures).for_each(|_| handover.on_repair_without_space(MonotonicMs::at(0)));
        handover.check(MonotonicMs::at(now_ms), &DAMAGED).is_some()
    };
    assert!(!is_tried(1, 9_999) && is_tried(1, 10_000));
    assert!(!is_tried(2, 19_999) && is_tried(2, 20_000));
    assert!(!is_tried(30, REPAIR_BACKOFF_MS - 1) && is_tried(30, REPAIR_BACKOFF_MS));
}
