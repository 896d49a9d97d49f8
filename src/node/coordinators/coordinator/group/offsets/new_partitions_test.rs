use super::*;
use crate::group::consumer_fixture_test::{joining, request, topic_id};
use crate::group::fixture_test::*;
use crate::group::migration::embedded_protocol::serialize_assignment;
use crate::runtime::CoordinatorShard;
use kavka_protocol::ErrorCode;

const HOUR_MS: i64 = 3_600_000;

/// The topic `t` has two partitions, and the group `group` has no members.
fn with_offsets_on(partitions: &[i32]) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.topic("t", 1, 2);
    partitions.iter().for_each(|it| commit_on(&mut fixture, *it));
    fixture
}

fn commit_on(fixture: &mut Fixture, partition: i32) {
    fixture
        .commit_offsets(&commit("group", "t", partition, 5), true)
        .unwrap();
}

fn offsets(fixture: &Fixture) -> [i64; 4] {
    [0, 1, 2, 3].map(|partition| fixture.fetch("group", "t", partition))
}

/// What the log has, once the timers have run. OffsetFetch must have said the same before.
#[track_caller]
fn stored(fixture: &mut Fixture) -> [i64; 4] {
    let shown = offsets(fixture);
    fixture.sleep(RETRY_MS);
    assert_eq!(fixture.shard.owed_starts, OwedStarts::new());
    assert_eq!(offsets(fixture), shown);
    shown
}

/// The next coordinator, to which the topic has always had four partitions.
fn after_unseen_growth(mut fixture: Fixture) -> Fixture {
    fixture.topic("t", 1, 4);
    fixture.reloaded()
}

/// The member subscribes to `t`, and its leader has assigned it this many partitions.
fn join_classic(fixture: &mut Fixture, count: i32) {
    let subscription = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff";
    let token = fixture.join(join("group").with_protocols(vec![protocol("range", subscription)]));
    fixture.sleep(3000);
    let joined = fixture.joined(token).unwrap();
    let mut request = sync("group", &joined, &[(&joined.member_id, "")]);
    let partitions = [(topic_id(1), (0..count).collect())].into();
    request.assignments[0].assignment = serialize_assignment(&partitions, 0, &fixture.shard.image).unwrap();
    fixture.sync_with(request);
}

#[test]
fn only_a_group_that_reads_the_whole_topic_gets_starts_with_or_without_a_failover() {
    type Reader = fn(&mut Fixture);
    let (classic, consumer): (Reader, Reader) = (
        |it| join_classic(it, 2),
        |it| drop(it.beat(&joining("a", &["t"]))),
    );
    let stopped: Reader = |it| {
        it.beat(&joining("a", &["t"]));
        it.beat(&request("a", -1));
    };
    let cases: [(&[i32], Reader, [i64; 4]); 7] = [
        (&[0, 1], |_| {}, [5, 5, 0, 0]),
        (&[0], |_| {}, [5, -1, -1, -1]),
        (&[0], stopped, [5, -1, 0, 0]),
        (&[], stopped, [-1; 4]),
        (&[], classic, [-1, -1, 0, 0]),
        (&[], consumer, [-1, -1, 0, 0]),
        (&[], |it| _ = it.join(join("group")), [-1; 4]),
    ];
    for (index, (committed, reader, expected)) in cases.into_iter().enumerate() {
        let mut fixture = with_offsets_on(committed);
        reader(&mut fixture);
        fixture.topic("t", 1, 4);
        let mut next = fixture.reloaded();
        assert_eq!(
            [stored(&mut fixture), stored(&mut next)],
            [expected; 2],
            "case {index}"
        );
    }
}

#[test]
fn group_that_begins_after_the_growth_gets_no_start() {
    let mut fixture = with_offsets_on(&[]);
    fixture.topic("t", 1, 4);
    (0..2).for_each(|partition| commit_on(&mut fixture, partition));
    join_classic(&mut fixture, 4);
    assert_eq!(stored(&mut fixture.reloaded()), [5, 5, -1, -1]);
}

#[test]
fn commit_stays_and_does_not_hide_the_other_starts_from_the_next_coordinator() {
    let mut fixture = with_offsets_on(&[0, 1]);
    fixture.topic("t", 1, 4);
    (0..3).for_each(|partition| commit_on(&mut fixture, partition));
    assert_eq!(stored(&mut fixture.reloaded()), [5, 5, 5, 0]);
    assert_eq!(stored(&mut fixture), [5, 5, 5, 0]);
}

#[test]
fn starts_that_cannot_be_written_are_shown_and_tried_again() {
    let mut fixture = after_unseen_growth(with_offsets_on(&[0, 1]));
    fixture.fail = Some(ErrorCode::NotEnoughReplicas);
    fixture.sleep(3 * RETRY_MS);
    fixture.fail = None;
    assert_eq!(fixture.log.len(), 2);
    assert_eq!(stored(&mut fixture), [5, 5, 0, 0]);
}

#[test]
fn start_waits_for_a_transaction_on_its_partition() {
    for (is_committed, expected) in [(true, 7), (false, 0)] {
        let mut fixture = after_unseen_growth(with_offsets_on(&[0, 1]));
        let key = OffsetKey::new(&text("group"), &text("t"), 2);
        let record = GroupRecord::offset_commit(
            &key,
            OffsetCommitValue {
                offset: 7,
                ..Default::default()
            },
        );
        let producer_id = 9;
        fixture.shard.replay(2, producer_id, record.clone());
        fixture.log.push(record.clone());
        fixture.sleep(3 * RETRY_MS);
        let marker_offset = fixture.log.len() as i64;
        fixture
            .shard
            .replay_end_transaction_marker(marker_offset, producer_id, is_committed);
        fixture.log.push(record);
        fixture.commit();
        assert_eq!(stored(&mut fixture), [5, 5, expected, 0]);
    }
}

#[test]
fn topic_of_a_mirror_is_left_alone() {
    let mut fixture = with_offsets_on(&[0, 1]);
    fixture.set_config(2, "t", MARK_KEY, &MARK.to_string());
    fixture.topic("t", 1, 4);
    assert_eq!(stored(&mut fixture), [5, 5, -1, -1]);
    assert_eq!(stored(&mut fixture.reloaded()), [5, 5, -1, -1]);
}

#[test]
fn partition_that_a_member_knows_before_the_coordinator_has_its_start() {
    let mut fixture = with_offsets_on(&[0, 1]);
    join_classic(&mut fixture, 3);
    assert_eq!(offsets(&fixture), [5, 5, 0, -1]);
}

#[test]
fn starts_of_a_group_that_never_commits_lapse() {
    for (commits, expected) in [(false, [-1; 4]), (true, [5, -1, 0, 0])] {
        let mut fixture = with_offsets_on(&[]);
        fixture.beat(&joining("a", &["t"]));
        let mut fixture = after_unseen_growth(fixture);
        fixture.sleep(HOUR_MS - 1);
        assert_eq!(offsets(&fixture), [-1, -1, 0, 0]);
        if commits {
            commit_on(&mut fixture, 0);
        }
        fixture.sleep(HOUR_MS);
        assert_eq!(offsets(&fixture), expected);
    }
}
