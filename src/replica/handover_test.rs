//! When a replica withdraws, truncates and returns.

use super::*;

const HEALTHY: ReplicaHealth = ReplicaHealth {
    has_leader: true,
    is_withdrawn: false,
    is_in_isr: true,
    is_relied_on: true,
    other_isr_members: 2,
    min_isr: 2,
    is_disk_full: false,
    repair_offset: None,
    high_watermark: 100,
    log_end_offset: 100,
};
const FULL: ReplicaHealth = ReplicaHealth {
    is_disk_full: true,
    ..HEALTHY
};
const DAMAGED: ReplicaHealth = ReplicaHealth {
    repair_offset: Some(40),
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
        handover.check(0, &health),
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
            ..DAMAGED
        },
        ReplicaHealth {
            other_isr_members: 1,
            ..DAMAGED
        },
    ] {
        let mut handover = Handover::default();
        handover.on_append_without_space();
        assert_eq!(handover.check(0, &health), None, "{health:?}");
    }
}

#[test]
fn full_replica_returns_when_it_has_space_or_the_partition_has_no_leader() {
    assert_eq!(Handover::default().check(0, &FULL), None, "nothing was refused");
    for health in [
        HEALTHY,
        ReplicaHealth {
            has_leader: false,
            ..FULL
        },
    ] {
        let mut handover = after_withdrawal(FULL);
        assert_eq!(handover.check(1, &withdrawn(FULL)), None);
        assert_eq!(
            handover.check(2, &withdrawn(health)),
            Some(HandoverAction::Return)
        );
        assert_eq!(handover.check(3, &HEALTHY), None);
    }
}

#[test]
fn damaged_replica_truncates_after_the_verification_and_returns_when_it_has_caught_up() {
    let mut handover = after_withdrawal(DAMAGED);
    assert_eq!(handover.check(1, &DAMAGED), None);
    assert_eq!(handover.on_verified(1, 100), None, "it is still in the ISR");
    handover.check(2, &withdrawn(DAMAGED));
    assert_eq!(handover.verification_offset(), Some(40));
    assert_eq!(handover.on_verified(3, 99), None);
    assert_eq!(handover.on_verified(4, 100), Some(40));
    assert_eq!(
        handover.check(
            5,
            &withdrawn(ReplicaHealth {
                log_end_offset: 99,
                ..HEALTHY
            })
        ),
        None
    );
    assert_eq!(
        handover.check(6, &withdrawn(HEALTHY)),
        Some(HandoverAction::Return)
    );
}

#[test]
fn repair_is_put_off_when_the_leader_cannot_deliver_the_range() {
    let mut handover = after_withdrawal(DAMAGED);
    handover.check(0, &withdrawn(DAMAGED));
    assert_eq!(
        handover.check(VERIFY_TIMEOUT_MS, &withdrawn(DAMAGED)),
        Some(HandoverAction::Return)
    );
    for _ in 0..2 {
        assert_eq!(handover.check(REPAIR_BACKOFF_MS, &DAMAGED), None);
    }
    assert!(handover.check(2 * REPAIR_BACKOFF_MS, &DAMAGED).is_some());
}

#[test]
fn replica_fetches_again_if_its_withdrawal_never_shows_in_the_metadata() {
    let mut handover = after_withdrawal(DAMAGED);
    assert!(!handover.may_fetch(0));
    assert_eq!(
        handover.check(VERIFY_TIMEOUT_MS, &DAMAGED),
        Some(HandoverAction::Return)
    );
    assert!(handover.may_fetch(VERIFY_TIMEOUT_MS));
}

const TRUNCATED: ReplicaHealth = ReplicaHealth {
    is_withdrawn: true,
    log_end_offset: 40,
    ..HEALTHY
};

fn after_truncation() -> Handover {
    let mut handover = after_withdrawal(DAMAGED);
    handover.check(0, &withdrawn(DAMAGED));
    assert_eq!(handover.on_verified(0, 100), Some(40));
    handover
}

#[test]
fn truncated_replica_that_finds_itself_in_the_isr_withdraws_again() {
    let action = after_truncation().check(REFETCH_TIMEOUT_MS, &TRUNCATED);
    assert!(matches!(action, Some(HandoverAction::Withdraw { .. })));
}

#[test]
fn truncated_replica_returns_although_the_new_leader_has_a_shorter_log() {
    let action = after_truncation().check(REFETCH_TIMEOUT_MS, &withdrawn(TRUNCATED));
    assert_eq!(action, Some(HandoverAction::Return));
}
