//! Tests of `barrier.rs`.

use super::*;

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

fn barrier(ends: &[i64], epoch: i32) -> Barrier {
    let ends = (0..)
        .zip(ends)
        .map(|(index, &offset)| (orders(index), LogEnd { offset, epoch }));
    Barrier { ends: ends.collect() }
}

#[test]
fn barrier_needs_the_records_their_markers_and_the_epoch() {
    for (copied_end, decided_end, matched_epoch, expected) in [
        (10, 10, Some(3), None),
        (20, 10, Some(4), None),
        (9, 9, Some(3), Some(Wait::Lag)),
        (10, 10, Some(2), Some(Wait::Lag)),
        (10, 10, None, Some(Wait::Unmatched)),
        (20, 9, Some(3), Some(Wait::OpenTransaction { first_offset: 9 })),
    ] {
        let reached = Reached {
            copied_end,
            decided_end,
            matched_epoch,
            obstacle: None,
        };
        let holdup = barrier(&[10], 3).holdup(|_| Some(reached.clone()));
        assert_eq!(holdup.map(|it| it.wait), expected, "{reached:?}");
    }
}

#[test]
fn holdup_names_the_gravest_cause_among_the_awaited() {
    let holdup = barrier(&[1, 2, 4, 8], 0).holdup(|name| {
        let obstacle = (name.partition == 1).then(|| "Offline.".to_owned());
        (name.partition < 3).then(|| Reached {
            obstacle,
            ..Reached::default()
        })
    });
    assert_eq!(
        holdup,
        Some(Holdup {
            name: orders(1),
            wait: Wait::Obstacle("Offline.".to_owned()),
            offsets_left: 7
        })
    );
}

#[test]
fn barrier_only_falls_and_no_position_lies_beyond_it() {
    let (mut first, mut positions) = (barrier(&[10, 10], 1), billing(&[8, 8, 8]));
    first.lower_to(&barrier(&[5, 20, 30], 2));
    assert_eq!(first.ends, barrier(&[5, 10], 2).ends);
    first.limit(&mut positions);
    assert_eq!(positions, billing(&[5, 8]));
}

#[test]
fn barrier_forgets_only_partitions_that_no_copy_will_have() {
    let mut first = barrier(&[10, 10], 1);
    let ends = [(orders(0), LogEnd::UNREACHABLE)].into();
    first.forget_vanished(&Barrier { ends });
    assert_eq!(first.ends.len(), 2);
    first.forget_vanished(&barrier(&[3], 0));
    assert_eq!(first.ends.len(), 1);
    first.forget_vanished(&Barrier::default());
    assert!(first.ends.is_empty());
}

#[test]
fn resumed_topic_is_not_awaited_by_its_first_partition_alone() {
    let mut first = Barrier {
        ends: [(orders(0), LogEnd::UNREACHABLE)].into(),
    };
    first.lower_to(&barrier(&[3, 900], 0));
    assert!(first.is_unreachable("orders"));
}

#[test]
fn delay_is_explained_with_its_cures() {
    let cause = |wait| {
        Holdup {
            name: orders(0),
            wait,
            offsets_left: 1,
        }
        .cause()
    };
    assert_eq!(cause(Wait::Lag), None);
    let silence = crate::reading::silence(&orders(0), 7).to_string();
    let text = cause(Wait::Obstacle(silence)).unwrap();
    assert!(text.contains("--accept-gaps orders") && text.contains("topics.exclude"));
}
