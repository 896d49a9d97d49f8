//! Tests of the order of a retirement's steps, and of what speaks against them.

use super::Objection::{LastBroker, LastCopies, LastVoter, NoMajority, StopEndsQuorum, WeakerQuorum};
use super::Step::{AwaitStop, CancelMoves, ClearConfigs, Drain, GiveUp, LeaveQuorum, Unregister};
use super::*;
use crate::planner::{self, Wishes};
use crate::test_support::{GIB, broker, partition};

const ALL: Consent = Consent {
    to_loss: true,
    to_weaker_quorum: true,
    to_fewer_racks: true,
};

/// Node 1 runs with both roles among four brokers and `voters` voters, and has one replica.
fn running(voters: i32, others_down: &[i32]) -> Facts {
    Facts {
        node: 1,
        is_running: true,
        vote: Some(Vote {
            is_static: false,
            others: (2..=voters).collect(),
            others_down: others_down.to_vec(),
        }),
        partitions: vec![HeldPartition {
            name: TopicPartition::new("t", 0),
            has_leader: true,
            replicas: vec![1, 2, 3],
            in_sync: vec![1, 2, 3],
            offline_replicas: Vec::new(),
            damaged: Vec::new(),
            unreadable_until: None,
            is_to_cancel: false,
        }],
        unfenced: [1, 2, 3, 4].into(),
        registered: [1, 2, 3, 4].into(),
        ..Facts::default()
    }
}

fn dead(voters: i32, others_down: &[i32]) -> Facts {
    Facts {
        is_running: false,
        unfenced: [2, 3, 4].into(),
        ..running(voters, others_down)
    }
}

fn first_objections(facts: &Facts, consent: Consent) -> Vec<Objection> {
    objections(facts, &BTreeSet::new(), consent)
}

#[test]
fn voter_leaves_when_the_quorum_loses_least() {
    let first_steps = |facts: &Facts| steps(facts, &BTreeSet::new());
    let mut facts = running(4, &[]);
    assert_eq!(
        first_steps(&facts),
        [Drain, LeaveQuorum, ClearConfigs, AwaitStop, Unregister]
    );
    let after_stop = [Drain, ClearConfigs, AwaitStop, LeaveQuorum, Unregister];
    assert_eq!(steps(&facts, &[LeaveQuorum].into()), after_stop);
    facts.controller_clears_configs = true;
    assert_eq!(first_steps(&facts), [Drain, LeaveQuorum, AwaitStop, Unregister]);
    assert_eq!(first_steps(&dead(4, &[])), [LeaveQuorum, Drain, Unregister]);
}

#[test]
fn replica_that_arrives_late_is_drained_too() {
    let taken = [Drain, LeaveQuorum, ClearConfigs, Unregister].into();
    let mut facts = Facts {
        vote: None,
        ..running(4, &[])
    };
    assert_eq!(steps(&facts, &taken)[0], Drain);
    facts.partitions.clear();
    assert_eq!(steps(&facts, &taken), [AwaitStop, Unregister]);
    let gone = Facts::default();
    assert!(!gone.is_known() && steps(&gone, &taken).is_empty());
}

#[test]
fn quorum_is_judged_by_the_voters_that_are_up() {
    for (facts, expected) in [
        (running(1, &[]), Some(LastVoter)),
        (running(2, &[]), None),
        (running(3, &[]), Some(WeakerQuorum)),
        (running(3, &[2]), Some(NoMajority)),
        (running(4, &[]), None),
        (running(4, &[2]), None),
        (running(5, &[]), Some(WeakerQuorum)),
        (running(5, &[2]), Some(WeakerQuorum)),
        (dead(3, &[]), None),
        (dead(5, &[2]), None),
    ] {
        let found = first_objections(&facts, Consent::default());
        assert_eq!(found, Vec::from_iter(expected.clone()), "{facts:?}");
        let lasting = expected.filter(|it| *it != WeakerQuorum);
        assert_eq!(first_objections(&facts, ALL), Vec::from_iter(lasting));
    }
}

#[test]
fn voter_that_rejoins_is_not_stopped_if_the_majority_needs_it() {
    for facts in [running(2, &[]), running(4, &[2])] {
        assert_eq!(objections(&facts, &[LeaveQuorum].into(), ALL), [StopEndsQuorum]);
    }
}

#[test]
fn last_copy_needs_consent() {
    let after = |edit: fn(&mut HeldPartition)| {
        let mut facts = dead(4, &[]);
        edit(&mut facts.partitions[0]);
        assert_eq!(first_objections(&facts, ALL), []);
        first_objections(&facts, Consent::default())
    };
    assert_eq!(after(|it| it.has_leader = false), [LastCopies]);
    assert_eq!(after(|it| it.damaged = vec![2, 3]), [LastCopies]);
    assert_eq!(
        after(|it| (it.damaged, it.in_sync) = (vec![2], vec![2])),
        [LastCopies]
    );
    assert_eq!(after(|it| it.damaged = vec![2]), []);
    assert_eq!(after(|it| (it.damaged, it.in_sync) = (vec![1], vec![1])), []);
    let blind = Facts {
        may_hold_hidden_topics: true,
        ..dead(4, &[])
    };
    assert_eq!(first_objections(&blind, Consent::default()), [LastCopies]);
}

#[test]
fn loss_is_accepted_only_for_the_retired_node() {
    let mut facts = dead(4, &[]);
    facts.partitions[0].has_leader = false;
    assert_eq!(steps(&facts, &BTreeSet::new()), [LeaveQuorum, Unregister, GiveUp]);
    facts.unfenced.remove(&2);
    assert_eq!(facts.awaited(&facts.partitions[0]), [2]);
    facts.registered.remove(&2);
    assert!(facts.awaited(&facts.partitions[0]).is_empty());
    facts.partitions[0].offline_replicas = vec![1, 2, 3];
    assert_eq!(facts.awaited(&facts.partitions[0]), [3]);
}

#[test]
fn damage_that_no_new_replica_can_pass_is_refused_despite_consent() {
    let found = |mut facts: Facts, damaged: &[i32], in_sync: &[i32]| {
        let partition = &mut facts.partitions[0];
        (partition.damaged, partition.in_sync) = (damaged.to_vec(), in_sync.to_vec());
        partition.unreadable_until = Some(7);
        first_objections(&facts, ALL)
    };
    let unreadable = [Objection::Unreadable(TopicPartition::new("t", 0), 7)];
    assert_eq!(found(dead(4, &[]), &[2, 3], &[2, 3]), unreadable);
    assert_eq!(found(dead(4, &[]), &[2], &[2, 3]), []);
    assert_eq!(found(running(4, &[]), &[2, 3], &[1, 2]), []);
}

#[test]
fn move_to_a_dead_node_is_cancelled_if_an_old_replica_is_in_sync() {
    let mut moving = partition("t", 0, GIB, &[2, 1, 3]);
    (moving.adding, moving.removing) = (vec![2, 1], moving.replicas.split_off(2));
    moving.isr = vec![2];
    assert!(!may_cancel(&moving, 1));
    moving.isr = vec![2, 3];
    assert!(may_cancel(&moving, 1) && !may_cancel(&moving, 3));

    let mut facts = dead(4, &[]);
    facts.partitions[0].is_to_cancel = true;
    assert_eq!(
        steps(&facts, &BTreeSet::new()),
        [LeaveQuorum, CancelMoves, Unregister]
    );
    let mut layout = Layout::new(Vec::new(), vec![moving]);
    assume_cancelled(&mut layout, &facts);
    assert!(!layout.partitions[0].is_moving());
    assert_eq!(layout.partitions[0].brokers(), [3]);
}

#[test]
fn drain_that_cannot_end_is_refused() {
    let objection = |disks: &[u64]| {
        let brokers = (1..).zip(disks).map(|(id, bytes)| broker(id, None, &[*bytes]));
        let layout = Layout::new(brokers.collect(), vec![partition("t", 0, 2 * GIB, &[1, 2])]);
        let mut wishes = Wishes::default();
        wishes.drain.brokers.insert(1);
        objection_to_drain(&layout, &planner::plan(&layout, &wishes), 1)
    };
    assert!(matches!(
        objection(&[9 * GIB; 2]),
        Some(Objection::TooFewBrokers(_))
    ));
    assert!(matches!(
        objection(&[9 * GIB, 9 * GIB, GIB]),
        Some(Objection::NoRoom(_))
    ));
    assert_eq!(objection(&[9 * GIB; 3]), None);
    let alone = Facts {
        unfenced: [1].into(),
        ..running(4, &[])
    };
    assert_eq!(first_objections(&alone, ALL), [LastBroker]);
}

#[test]
fn losing_a_rack_needs_consent() {
    let objection = |first: i32, racks: [i32; 4], replicas: &[i32], consent| {
        let brokers = Vec::from_iter(
            (1..)
                .zip(racks)
                .filter(|(id, _)| *id >= first)
                .map(|(id, rack)| broker(id, Some(rack), &[9 * GIB])),
        );
        let mut wishes = Wishes::default();
        wishes.drain.brokers.insert(1);
        let layout = Layout::new(brokers, vec![partition("t", 0, GIB, replicas)]);
        objection_to_racks(&layout, &planner::plan(&layout, &wishes), consent)
    };
    // The brokers below the first are down.
    let (up, dead, none, alone) = (1, 2, Consent::default(), [1, 2, 3, 3]);
    let expected = Objection::FewerRacks(1, TopicPartition::new("t", 0));
    assert_eq!(objection(up, alone, &[1, 2, 3], none), Some(expected));
    assert_eq!(objection(up, alone, &[1, 2, 3], ALL), None);
    assert_eq!(objection(dead, alone, &[1, 2, 3], none), None);
    assert_eq!(objection(up, alone, &[1, 2], none), None);
    assert_eq!(objection(up, [1, 2, 3, 1], &[1, 2, 3], none), None);
}
