//! Tests the pure rules on positions.

use super::*;
use kavka_cluster_client::mirror_state::{Phase, Position, State, TopicEntry};
use kavka_concepts::TopicPartition;
use kavka_copying::positions::{Barrier, Group, GroupPositions, LogEnd, Positions, TopicIds};

fn orders(index: i32) -> TopicPartition {
    TopicPartition::new("orders", index)
}

/// The offsets of the partitions of `orders`, with -1 for none.
fn offsets(all: &[i64]) -> GroupPositions {
    let known = (0..).zip(all).filter(|(_, offset)| **offset >= 0);
    known
        .map(|(index, offset)| (orders(index), (*offset, String::new())))
        .collect()
}

fn billing(all: &[i64]) -> Positions {
    let group = Group {
        id: "billing".to_owned(),
        is_share_group: false,
    };
    [(group, offsets(all))].into()
}

/// A group for which the mirror has committed 40 and then 50 in each partition.
fn here(found: &[i64]) -> GroupHere {
    let stored = Position {
        offset: Some(50),
        previous: Some(40),
        ..Position::default()
    };
    GroupHere::new(offsets(found), |_| Some(&stored))
}

fn barrier(ends: &[i64], epoch: i32) -> Barrier {
    let ends = (0..)
        .zip(ends)
        .map(|(index, &offset)| (orders(index), LogEnd { offset, epoch }));
    Barrier { ends: ends.collect() }
}

#[test]
fn copier_only_fills_the_gaps_of_a_group_that_has_moved() {
    let (wanted, gap) = (offsets(&[70, 70, 70]), offsets(&[-1, -1, 70]));
    assert_eq!(here(&[50, 40]).to_publish(&wanted), wanted);
    assert_eq!(here(&[60, 50]).to_publish(&wanted), gap);
    assert_eq!(here(&[50, 50]).with_members().to_publish(&wanted), gap);
    assert_eq!(here(&[70, 50]).to_publish(&wanted), wanted);
}

#[test]
fn floor_never_passes_the_source_or_replaces_a_foreign_offset() {
    let floors = floors(&billing(&[90, 20]), |_| Some(45));
    assert_eq!(floors, billing(&[45, 20]));
    let mut waiting = billing(&[10, 30]);
    lift(&mut waiting, &floors);
    assert_eq!(waiting, billing(&[45, 30]));
    assert_eq!(
        here(&[-1, 40, 50, 7]).to_lift(&offsets(&[45; 4])),
        offsets(&[45, 45])
    );
    assert_eq!(here(&[40]).with_members().to_lift(&offsets(&[45])), offsets(&[]));
}

#[test]
fn absent_or_moved_group_loses_no_offset() {
    let rest = offsets(&[50]);
    assert_eq!(here(&[50, 50, 60]).leftovers(&rest), [orders(1)]);
    assert!(here(&[50, 50]).loses_leftovers(&rest));
    assert!(!here(&[50, 50]).loses_leftovers(&offsets(&[])));
    assert!(!here(&[60, 50]).loses_leftovers(&rest));
    assert!(!here(&[50, 50]).with_members().loses_leftovers(&rest));
}

#[test]
fn log_start_waits_only_for_a_while() {
    // Each step has the second, the source's start, the copy's end, and the start that is then overdue.
    let plain = [
        (0, 1, 9, None),
        (5, 2, 9, None),
        (10, 3, 9, Some(1)),
        (20, 4, 9, Some(3)),
    ];
    let purged = [
        (0, 1, 9, None),
        (599, 2, 20, None),
        (900, 2, 20, None),
        (905, 2, 21, Some(1)),
    ];
    for (topic, steps) in [("orders", plain), ("app-count-repartition", purged)] {
        let (mut held, name) = (HeldStarts::default(), TopicPartition::new(topic, 0));
        for (second, offset, copied_end, expected) in steps {
            let risen = RisenStart {
                topic_id: String::new(),
                offset,
                copied_end,
            };
            let overdue = held.overdue(&[(name.clone(), risen)].into(), second);
            assert_eq!(
                overdue.get(&name).map(|it| it.offset),
                expected,
                "{topic} at {second}"
            );
        }
    }
}

#[test]
fn position_that_is_absent_deleted_or_taken_back_could_skip_records() {
    let name = TopicPartition::new("a", 0);
    let own = Position {
        offset: Some(90),
        ..Position::default()
    };
    for (found, at_source, could_skip) in [
        (None, 60, true),
        (Some(10), 60, true),
        (Some(10), 10, false),
        (Some(50), 60, false),
        (Some(90), 60, true),
        (Some(91), 60, false),
    ] {
        let found = GroupPositions::from_iter(found.map(|offset| (name.clone(), (offset, String::new()))));
        let here = GroupHere::new(found.clone(), |_| Some(&own));
        assert_eq!(
            here.risk_of_skipping(&name, at_source, 50).is_some(),
            could_skip,
            "{found:?}"
        );
    }
}

#[test]
fn topic_is_uncovered_until_its_present_copy_has_passed_a_barrier() {
    let entry = TopicEntry {
        mirror: "old".into(),
        source_id: None,
        id: Some("first".into()),
        max_message_bytes: String::new(),
        reversals: 0,
        phase: Phase::Copying,
        loss: None,
        had_caught_up: false,
    };
    let state = State {
        topics: [("orders".into(), entry)].into(),
        ..State::default()
    };
    let (none, passed) = ([].into(), [("orders".to_owned(), "second".to_owned())].into());
    let is_covered = |outputs: &Outputs<'_>| {
        [None, Some("first"), Some("second")].map(|id| outputs.uncovered(|_| id.map(String::from)).is_empty())
    };
    let mut outputs = Outputs::of(&state, "old");
    assert_eq!(is_covered(&outputs), [false, true, false], "as 0.2.0 has left it");
    outputs.note_passed(&barrier(&[5], 0), &none, &TopicIds::new(), |_| true);
    assert_eq!(is_covered(&outputs), [false, true, false], "not awaited");
    outputs.note_passed(&barrier(&[5], 0), &none, &passed, |_| true);
    assert_eq!(is_covered(&outputs), [false, false, true], "copied anew");
    outputs.note_passed(&Barrier::default(), &none, &passed, |_| false);
    assert_eq!(is_covered(&outputs), [false; 3], "excluded for a while");
    outputs.note_passed(&barrier(&[0], 0), &none, &passed, |_| true);
    assert_eq!(is_covered(&outputs), [true; 3], "empty");
    outputs.note_uncovered("orders");
    outputs.note_passed(&Barrier::default(), &none, &TopicIds::new(), |_| true);
    assert_eq!(is_covered(&outputs), [false; 3], "noted after the barrier");
    outputs.note_passed(&Barrier::default(), &outputs.names(), &TopicIds::new(), |_| true);
    assert_eq!(is_covered(&outputs), [true; 3], "deleted at the source");
}
