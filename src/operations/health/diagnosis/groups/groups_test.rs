//! Tests the verdicts on groups, which on real nodes would take minutes to stage.

use super::*;
use crate::diagnosis::diagnosis_test::diagnosis_of;
use crate::diagnosis::{Circumstances, PATIENCE_MS};
use crate::groups::{Backlog, Progress};
use crate::overview::Overview;
use kavka_client::Address;
use kavka_cluster_client::admin::group_members::GroupDescription;
use kavka_cluster_client::admin::lag::Commit;
use kavka_cluster_client::{Node, Partition, Topic};
use kavka_concepts::node_report::EarlierOffset;

const NOW_MS: i64 = 1_000_000_000;
const END: i64 = 1_000_000;

/// One partition of `orders`. The rates are records in a second.
#[derive(Clone, Copy)]
struct Flow {
    written: i64,
    read: i64,
    behind_seconds: i64,
    /// Since the last commit. The one before it is 40 seconds older.
    idle_seconds: i64,
}

fn flow(written: i64, read: i64, behind_seconds: i64, idle_seconds: i64) -> Flow {
    Flow {
        written,
        read,
        behind_seconds,
        idle_seconds,
    }
}

fn orders(index: i32) -> TopicPartition {
    TopicPartition::new("orders", index)
}

fn member(client_id: &str, topics: &str) -> GroupMember {
    GroupMember {
        client_id: client_id.to_owned(),
        subscription: topics.split(' ').map(str::to_owned).collect(),
        assignment: [orders(0)].into(),
        ..GroupMember::default()
    }
}

fn group_of(members: Vec<GroupMember>) -> GroupLag {
    let description = GroupDescription {
        state: "Stable".to_owned(),
        coordinator: Node {
            id: 1,
            address: Address::new("host", 1),
            rack: None,
        },
        protocol_type: "consumer".to_owned(),
        assignor: String::new(),
        group_epoch: None,
        assignment_epoch: None,
        members,
    };
    GroupLag {
        group_id: "billing".to_owned(),
        state: "Stable".to_owned(),
        description: Some(description),
        ..GroupLag::default()
    }
}

fn overview_with_partitions(count: i32) -> Overview {
    let partition = |index| Partition {
        index,
        leader: Some(1),
        leader_epoch: 0,
        replicas: vec![1],
        isr: vec![1],
        offline_replicas: Vec::new(),
    };
    let partitions = (0..count).map(partition).collect();
    let topic = Topic {
        id: Default::default(),
        is_internal: false,
        partitions,
    };
    let mut overview = Overview::default();
    overview.metadata.topics.insert("orders".to_owned(), Ok(topic));
    overview.backlogs.now_ms = NOW_MS;
    overview
}

/// Each slice has the partitions of one member.
fn reading(members: &[&[Flow]]) -> Overview {
    let mut overview = overview_with_partitions(members.concat().len() as i32);
    let (mut indexes, mut all, mut positions) = (0.., Vec::new(), Vec::new());
    let backlogs = &mut overview.backlogs;
    for flows in members {
        let mut holder = GroupMember::default();
        for (flow, partition) in flows.iter().zip(indexes.by_ref().map(orders)) {
            let mut position = Position::new(&partition, END - flow.written * flow.behind_seconds, &(0..END));
            let last_ms = NOW_MS - flow.idle_seconds * 1000;
            position.unchanged_since_ms = Some(last_ms);
            position.earlier = Some(EarlierOffset {
                offset: position.committed - flow.read * 40,
                since_ms: last_ms - 40_000,
            });
            for (offsets, seconds) in [(&mut backlogs.minute_ago, 60), (&mut backlogs.moments_ago, 15)] {
                offsets
                    .0
                    .insert(partition.clone(), Ok(END - flow.written * seconds));
            }
            backlogs
                .by_group
                .entry("billing".to_owned())
                .or_default()
                .push(Backlog {
                    age_ms: Some(flow.behind_seconds * 1000),
                    newest_age_ms: Some(0),
                    ..Backlog::new(&position, NOW_MS)
                });
            holder.assignment.insert(partition);
            positions.push(position);
        }
        all.push(holder);
    }
    overview.groups = Some(vec![GroupLag {
        lag: 1,
        positions,
        ..group_of(all)
    }]);
    overview
}

fn kinds_of(overview: &Overview) -> Vec<Kind> {
    let circumstances = &Circumstances {
        connection: Vec::new(),
        patience_ms: PATIENCE_MS,
    };
    let mut kinds = Vec::from_iter(
        findings(&Case {
            overview,
            circumstances,
        })
        .iter()
        .map(|it| it.kind),
    );
    kinds.sort_unstable();
    kinds
}

#[test]
fn group_is_too_slow_only_if_it_reads_on_and_loses_ground() {
    let (sound, slow) = (flow(100, 100, 3, 3), flow(100, 50, 30, 3));
    type Members<'a> = &'a [&'a [Flow]];
    let cases: [(&str, Members<'_>, &[Kind]); 10] = [
        ("slow", &[&[slow, slow]], &[Kind::GroupTooSlow]),
        ("one slow member", &[&[sound; 9], &[slow]], &[Kind::GroupTooSlow]),
        (
            "slow, with rare commits",
            &[&[flow(100, 50, 80, 45)]],
            &[Kind::GroupTooSlow],
        ),
        ("busy", &[&[sound, sound]], &[]),
        ("rare commits", &[&[flow(100, 80, 30, 29)]], &[]),
        ("catching up", &[&[flow(100, 150, 3600, 3)]], &[]),
        (
            "catching up in turns",
            &[&[flow(100, 400, 3, 3), flow(100, 10, 200, 3)]],
            &[],
        ),
        ("just stopped", &[&[flow(100, 80, 35, 33)]], &[]),
        ("one partition paused", &[&[sound, flow(100, 20, 40, 40)]], &[]),
        (
            "standing",
            &[&[flow(100, 0, 400, 400)]],
            &[Kind::GroupStandsStill],
        ),
    ];
    for (name, members, expected) in cases {
        assert_eq!(kinds_of(&reading(members)), expected, "{name}");
    }
}

#[test]
fn burst_that_is_over_makes_no_group_too_slow() {
    let mut overview = reading(&[&[flow(100, 50, 30, 3)]]);
    overview.backlogs.moments_ago.0.insert(orders(0), Ok(-1));
    assert_eq!(kinds_of(&overview), []);
}

#[test]
fn hot_partition_is_named_once_a_group_falls_behind_in_it() {
    let kinds_with = |hot, cold| kinds_of(&reading(&[&[hot], &[cold; 5]]));
    let (cold, late) = (flow(10, 10, 3, 3), flow(10, 10, 3600, 3));
    assert_eq!(kinds_with(flow(100, 100, 3, 3), cold), []);
    assert_eq!(
        kinds_with(flow(100, 50, 30, 3), cold),
        [Kind::HotPartition, Kind::GroupTooSlow]
    );
    assert_eq!(kinds_with(flow(100, 100, 3600, 3), cold), [Kind::HotPartition]);
    assert_eq!(kinds_with(flow(100, 100, 3600, 3), late), [Kind::HotPartition]);
    assert_eq!(kinds_with(flow(100, 0, 3600, 100), late), []);
    assert_eq!(kinds_with(flow(100, 0, 3600, 100), cold), [Kind::StuckPartition]);
}

#[test]
fn old_timestamps_alone_make_no_partition_hot() {
    let mut overview = reading(&[&[flow(100, 100, 3, 3)], &[flow(10, 10, 3, 3); 5]]);
    for backlog in overview.backlogs.by_group.values_mut().flatten() {
        (backlog.age_ms, backlog.newest_age_ms) = (Some(3_603_000), Some(3_600_000));
    }
    assert_eq!(kinds_of(&overview), []);
}

/// Each member is a host, a client id and a topic.
fn seems_shared(members: &str) -> bool {
    let members = members.split(", ").map(|it| {
        let words = Vec::from_iter(it.split(' '));
        let host = words[0].to_owned();
        GroupMember {
            host,
            ..member(words[1], words[2])
        }
    });
    let mut group = group_of(members.collect());
    group.rebalanced_ms = Some(0);
    let mut overview = overview_with_partitions(1);
    overview.groups = Some(vec![group]);
    kinds_of(&overview) == [Kind::GroupIdShared]
}

#[test]
fn instances_and_listeners_of_one_application_are_not_two_applications() {
    for one in [
        "a zeus t, b hera t",
        "a consumer-billing-1 t, a consumer-billing-2 u",
        "a orders-0 t, a refunds-0 u, b orders-0 t, b refunds-0 u",
    ] {
        assert!(!seems_shared(one), "{one}");
    }
    for two in [
        "a consumer-billing-1 t, a consumer-billing-1 u",
        "a zeus t, b hera u",
    ] {
        assert!(seems_shared(two), "{two}");
    }
}

#[test]
fn share_lag_that_is_not_told_is_unseen_and_no_failure() {
    let group = GroupLag {
        is_share_group: true,
        ..group_of(Vec::new())
    };
    let group = group.measured(&[Commit::new(orders(0), Ok(Some(5)), None)], |_| Some(0..9));
    let mut overview = overview_with_partitions(1);
    assert_eq!(overview.backlogs.progress(&group), Progress::Unknown);
    overview.add_groups(Ok(vec![group]), Default::default());
    assert!(overview.unread.is_empty());
    let mut findings = diagnosis_of(&overview).into_iter();
    assert!(findings.any(|it| it.level == Level::Unseen && it.title.contains("group billing")));
}

#[test]
fn member_that_holds_a_hidden_topic_has_no_known_lag() {
    let group = group_of(vec![member("a", "orders")]);
    assert!(group.holds_more_than(&Overview::default().metadata));
    assert!(!group.holds_more_than(&overview_with_partitions(1).metadata));
}

#[test]
fn applications_are_told_from_the_instances_and_versions_of_one() {
    let is_named = |members: [(&str, &str); 2], calm_seconds: i64, assignor: &str| {
        let mut group = group_of(members.map(|(id, topics)| member(id, topics)).into());
        group.rebalanced_ms = Some(NOW_MS - calm_seconds * 1000);
        group.description.as_mut().unwrap().assignor = assignor.to_owned();
        let mut overview = overview_with_partitions(1);
        overview.groups = Some(vec![group]);
        kinds_of(&overview) == [Kind::GroupIdShared]
    };
    for (one, other, after_seconds) in [
        (("billing-1", "orders"), ("billing-2", "payments"), 60),
        (("billing-1", "orders"), ("billing-2", "orders payments"), 300),
    ] {
        let answers = [-1, 0].map(|more| is_named([one, other], after_seconds + more, "range"));
        assert_eq!(answers, [false, true], "{one:?} {other:?}");
        assert!(!is_named([one, other], 3600, "stream"));
    }
}

#[test]
fn member_without_a_commit_is_named_a_minute_after_a_record_has_arrived() {
    for (id, age_ms, expected) in [
        ("billing", 60_000, &[Kind::GroupWithoutCommits][..]),
        ("billing", 59_000, &[]),
        ("console-consumer-7", 60_000, &[]),
    ] {
        let mut overview = overview_with_partitions(1);
        overview
            .groups
            .insert(vec![group_of(vec![member("a", "orders")])])[0]
            .group_id = id.to_owned();
        overview
            .backlogs
            .arrivals_by_group
            .insert(id.to_owned(), vec![(orders(0), age_ms)]);
        assert_eq!(kinds_of(&overview), expected);
    }
}

#[test]
fn what_is_not_known_is_not_keeping_up() {
    let overview = overview_with_partitions(2);
    let progress = |second_log: Option<std::ops::Range<i64>>| {
        let group = GroupLag::default();
        let commits = group.with_missing(&[Commit::new(orders(0), Ok(Some(5)), None)], &overview.metadata);
        let log_of = |it: &TopicPartition| {
            if it.partition == 0 {
                Some(0..5)
            } else {
                second_log.clone()
            }
        };
        overview.backlogs.progress(&group.measured(&commits, log_of))
    };
    assert_eq!(
        [Some(3..3), Some(0..9), None].map(progress),
        [Progress::CaughtUp, Progress::Uncommitted, Progress::Unknown]
    );
}

#[test]
fn age_decides_where_it_is_known_and_else_the_offsets_of_a_minute_ago() {
    for (behind_seconds, age_ms, expected) in [
        (3600, Some(0), Progress::CaughtUp),
        (3600, None, Progress::Behind),
        (59, None, Progress::KeepsUp),
    ] {
        let mut overview = reading(&[&[flow(1, 0, behind_seconds, 3)]]);
        overview.backlogs.by_group.get_mut("billing").unwrap()[0].age_ms = age_ms;
        assert_eq!(overview.backlogs.progress(&overview.groups.unwrap()[0]), expected);
    }
}
