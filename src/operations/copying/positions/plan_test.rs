//! Tests each cell of the rule's table. The simulation's `sequences` try whole runs.

use super::plan::*;
use super::{Failures, Group};
use crate::CopyError;
use kavka_concepts::TopicPartition;

fn billing() -> Group {
    Group {
        id: "billing".to_owned(),
        is_share_group: false,
    }
}

fn facts(last: i64, progress: Progress, found: Found) -> Facts {
    Facts {
        last: (last, String::new()),
        earlier: None,
        progress,
        log: 5..100,
        found,
    }
}

fn lacking(facts: Facts) -> Facts {
    let earlier = Some((0, String::new()));
    Facts { earlier, ..facts }
}

fn copied(offset: i64) -> Found {
    Found::Copied(offset, String::new())
}

fn unknown(at_most: Option<i64>) -> Found {
    let cause = Unreached::Failed(CopyError::Refused("No.".into()));
    Found::Unknown { at_most, cause }
}

fn plan(has_started: bool, all: impl IntoIterator<Item = Facts>) -> Plan {
    let names = (0..).map(|index| TopicPartition::new("orders", index));
    let facts = GroupFacts {
        partitions: names.zip(all).collect(),
        has_started,
    };
    Plan::new([(billing(), facts)].into())
}

/// Each has the index of its partition.
fn commits(plan: &Plan) -> Vec<(i32, i64)> {
    let all = plan.commits().into_values().flatten();
    all.map(|(name, (offset, _))| (name.partition, offset)).collect()
}

fn own_offsets(plan: &Plan) -> Vec<i64> {
    plan.own_offsets().map(|(_, _, own, _)| own).collect()
}

#[test]
fn sealed_log_keeps_only_what_the_group_has_read_further_itself() {
    let own = Found::Own;
    let found = [
        own(60),
        copied(50),
        own(30),
        own(101),
        own(45),
        Found::Nothing,
        Found::Nothing,
    ];
    let all = [45, 45, 45, 45, 45, 0, 200].into_iter().zip(found);
    let plan = plan(
        true,
        all.map(|(last, found)| facts(last, Progress::Sealed, found)),
    );
    assert_eq!(own_offsets(&plan), [60]);
    assert_eq!(commits(&plan), [(1, 45), (2, 45), (3, 45), (5, 5), (6, 100)]);
    assert_eq!(plan.late_commits(), None);
}

#[test]
fn open_log_keeps_each_offset_of_the_group_itself() {
    let found = [Found::Own(60), copied(50), Found::Own(30), Found::Nothing];
    let due = plan(true, found.map(|it| facts(45, Progress::Due(45), it)));
    assert_eq!(own_offsets(&due), [60]);
    assert_eq!(commits(&due), [(1, 45), (3, 45)]);
    let settled = plan(true, [facts(45, Progress::Settled(0), Found::Own(60))]);
    assert_eq!((own_offsets(&settled), commits(&settled)), (vec![], vec![]));
}

#[test]
fn later_lack_spares_only_a_group_that_was_allowed_to_start_and_has() {
    let progress = [Progress::Settled(50), Progress::Due(50), Progress::Due(0)];
    let all = || progress.map(|it| lacking(facts(50, it, copied(50))));
    assert_eq!(commits(&plan(true, all())), [(2, 5)]);
    assert_eq!(commits(&plan(false, all())), [(0, 5), (1, 5), (2, 5)]);
}

#[test]
fn last_position_that_is_settled_is_looked_at_only_if_its_goal_has_changed() {
    let [placed, set_back] = [50, 0].map(|goal| facts(50, Progress::Settled(goal), Found::Nothing));
    let attention = |facts: Facts| [false, true].map(|sets_back| facts.needs_attention(sets_back));
    assert_eq!(attention(placed.clone()), [false, false]);
    assert_eq!(attention(lacking(placed)), [false, true]);
    assert_eq!(attention(lacking(set_back.clone())), [true, true]);
    assert_eq!(attention(set_back), [true, true]);
}

#[test]
fn group_that_cannot_be_set_is_ahead_only_beyond_its_target() {
    let failures = Failures::from([(billing(), CopyError::Refused("No.".into()))]);
    let risk = |facts| Some(plan(false, [facts]).unset_groups(&failures).pop()?.risk);
    let sealed = |found| facts(50, Progress::Sealed, found);
    assert_eq!(risk(sealed(copied(50))), None);
    for (facts, expected) in [
        (sealed(copied(5)), Risk::Behind),
        // The log starts at 5.
        (sealed(copied(4)), Risk::Unplaced),
        (sealed(Found::Nothing), Risk::Unplaced),
        (sealed(copied(60)), Risk::Ahead),
        (sealed(unknown(None)), Risk::Unplaced),
        (sealed(unknown(Some(50))), Risk::Unplaced),
        (sealed(unknown(Some(60))), Risk::Ahead),
        (facts(100, Progress::Sealed, unknown(Some(110))), Risk::Ahead),
        // The log start is as far back as a group can go.
        (lacking(sealed(unknown(Some(5)))), Risk::Unplaced),
        (lacking(sealed(unknown(Some(30)))), Risk::Ahead),
        (
            lacking(facts(50, Progress::Due(0), unknown(Some(50)))),
            Risk::Ahead,
        ),
        (
            lacking(facts(50, Progress::Due(50), unknown(Some(50)))),
            Risk::Unchecked,
        ),
        (
            lacking(facts(50, Progress::Settled(50), unknown(Some(50)))),
            Risk::Unchecked,
        ),
    ] {
        assert_eq!(risk(facts.clone()), Some(expected), "{facts:?}");
    }
}

#[test]
fn group_that_was_set_back_follows_the_log_start() {
    let at = |offset| lacking(facts(50, Progress::Settled(0), copied(offset)));
    assert_eq!(commits(&plan(false, [at(2), at(5)])), [(0, 5)]);
}
