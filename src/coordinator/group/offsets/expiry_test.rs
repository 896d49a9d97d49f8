use super::*;
use crate::group::fixture_test::*;

fn commit_many(fixture: &mut Fixture, group: &str, partitions: std::ops::Range<i32>) {
    for partition in partitions {
        fixture
            .commit_offsets(&commit(group, "t", partition, 5), true)
            .unwrap();
    }
}

/// One group that spans slices, and more small groups than fit into one. Their retention has passed.
fn with_expired_offsets() -> Fixture {
    let mut fixture = Fixture::new();
    commit_many(&mut fixture, "large", 0..2500);
    (0..700).for_each(|number| commit_many(&mut fixture, &format!("small-{number}"), 0..1));
    fixture.now_ms += fixture.shard.config.offsets_retention_ms;
    fixture.timers.schedule(fixture.now_ms, GroupTimer::Expiration);
    fixture
}

#[test]
fn expiry_writes_one_slice_at_a_time_and_leaves_nothing() {
    let mut fixture = with_expired_offsets();
    fixture.hold = true;
    for _ in 0..4 {
        fixture.sleep(1);
        assert!((1..=EXPIRY_SLICE).contains(&(fixture.log.len() - fixture.committed)));
        fixture.commit();
    }
    assert!(fixture.shard.groups.is_empty() && fixture.shard.offsets.is_empty());
    assert!(!fixture.shard.offsets.has_topic(&text("t")));
}

#[test]
fn group_stays_for_an_offset_that_is_committed_behind_the_round() {
    let mut fixture = with_expired_offsets();
    fixture.hold = true;
    fixture.sleep(1);
    fixture.hold = false;
    commit_many(&mut fixture, "large", 3..4);
    fixture.sleep(1);
    assert!(fixture.shard.groups.keys().eq([&text("large")]));
    assert_eq!(
        [3, 4, 2499].map(|partition| fixture.fetch("large", "t", partition)),
        [5, -1, -1]
    );
}

#[test]
fn slice_that_is_not_written_keeps_its_group_until_the_next_round() {
    let mut fixture = with_expired_offsets();
    let interval_ms = fixture.shard.config.offsets_retention_check_interval_ms;
    fixture.fail = Some(kavka_protocol::ErrorCode::NotEnoughReplicas);
    fixture.sleep(1);
    fixture.fail = None;
    fixture.sleep(interval_ms);
    assert!(fixture.shard.groups.keys().eq([&text("large")]));
    fixture.sleep(interval_ms);
    assert!(fixture.shard.groups.is_empty());
}
