use super::*;
use crate::group::consumer_fixture_test::{joining, request};
use crate::group::fixture_test::*;
use crate::runtime::CoordinatorShard;
use crate::runtime::driver::driver_test::MemoryLog;
use crate::runtime::loader::load;
use kavka_concepts::TopicPartition;
use kavka_io::clock::MonotonicMs;
use kavka_record::{BatchBuilder, BatchOptions};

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
    fixture
        .timers
        .schedule(MonotonicMs::at(fixture.now_ms), GroupTimer::Expiration);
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

/// A consumer group whose only member stays for a whole retention after its commit, and has just left. The
/// second value has the time of each record in the log.
fn with_quiet_group_that_has_left() -> (Fixture, Vec<i64>) {
    let mut fixture = Fixture::new();
    fixture.topic("t", 1, 1);
    commit_many(&mut fixture, "group", 0..1);
    fixture.shard.set_time(fixture.now_ms);
    fixture.beat(&joining("a", &["t"]));
    let mut times_ms = vec![fixture.now_ms; fixture.log.len()];
    fixture.now_ms += fixture.shard.config.offsets_retention_ms;
    fixture.shard.set_time(fixture.now_ms);
    fixture.beat(&request("a", -1));
    times_ms.resize(fixture.log.len(), fixture.now_ms);
    (fixture, times_ms)
}

#[track_caller]
fn assert_retention_starts(shard: &GroupShard, start_ms: i64) {
    let end_ms = start_ms + shard.config.offsets_retention_ms;
    assert_eq!(shard.expire(end_ms - 1), []);
    assert_eq!(shard.expire(end_ms)[0].key.name(), "OffsetCommitKey");
}

#[test]
fn retention_of_a_consumer_group_starts_at_the_later_of_its_end_and_the_commit() {
    let (mut fixture, _) = with_quiet_group_that_has_left();
    assert_retention_starts(&fixture.shard, fixture.now_ms);
    fixture.now_ms += 5000;
    commit_many(&mut fixture, "group", 0..1);
    assert_retention_starts(&fixture.shard, fixture.now_ms);
}

#[test]
fn load_of_a_compacted_log_finds_when_a_consumer_group_became_empty() {
    let (fixture, times_ms) = with_quiet_group_that_has_left();
    let log = MemoryLog::new(true);
    for (index, record) in fixture.log.iter().enumerate() {
        let is_replaced = fixture.log[index + 1..]
            .iter()
            .any(|later| later.key == record.key);
        if is_replaced || record.value.is_none() {
            continue;
        }
        let (key, value) = GroupShard::encode(record).unwrap();
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(times_ms[index], Some(&key[..]), value.as_deref(), &[]);
        log.push(builder.build().unwrap());
    }
    let mut shard = GroupShard::new(fixture.shard.config.clone());
    let partition = TopicPartition::new("offsets", 0);
    load(&mut shard, &*log, &partition, 1 << 20, &|| false).unwrap();
    shard.set_time(fixture.now_ms + 60_000);
    assert_retention_starts(&shard, fixture.now_ms);
}

#[test]
fn offsets_stay_while_a_classic_member_is_about_to_take_an_empty_group_over() {
    let (mut fixture, _) = with_quiet_group_that_has_left();
    fixture.requires_known_member_id = true;
    fixture.join(join("group"));
    assert!(fixture.shard.classic_group("group").is_some());
    assert_retention_starts(&fixture.shard, fixture.now_ms);
    assert_retention_starts(&fixture.reloaded().shard, fixture.now_ms);
}

#[test]
fn offsets_stay_while_the_topics_of_a_pattern_are_unknown() {
    let (mut fixture, _) = with_quiet_group_that_has_left();
    fixture.beat(&joining("b", &[]).with_subscribed_topic_regex(Some(text("t.*"))));
    assert!(fixture.group().regexes().is_empty());
    assert_eq!(fixture.shard.expire(fixture.now_ms), []);
}

#[test]
fn unless_the_retention_is_set_an_offset_stays_for_a_year_or_until_its_partition_has_passed_it() {
    const DAY_MS: i64 = 86_400_000;
    let unset = kavka_config::KafkaConfig::development_defaults().unwrap();
    let mut fixture = Fixture::with(crate::group::GroupConfig::new(&unset));
    fixture.topic("t", 1, 3);
    commit_many(&mut fixture, "group", 0..3);
    fixture
        .commit_offsets(&commit("group", "gone", 0, 5), true)
        .unwrap();
    let expire_after = |fixture: &mut Fixture, days: i64| {
        fixture.now_ms += days * DAY_MS;
        let outcome = fixture.shard.expire_next_slice(fixture.now_ms);
        fixture.apply(outcome);
        [("t", 0), ("t", 1), ("t", 2), ("gone", 0)].map(|(topic, index)| fixture.fetch("group", topic, index))
    };
    assert_eq!(expire_after(&mut fixture, 6), [5; 4]);
    assert_eq!(fixture.shard.take_wanted_log_starts(), []);
    assert_eq!(expire_after(&mut fixture, 2), [5, 5, 5, -1]);
    // The leader of the last partition does not answer.
    let wanted = fixture
        .shard
        .take_wanted_log_starts()
        .into_iter()
        .map(|(id, _)| id);
    fixture.shard.expiry.log_starts.extend(wanted.zip([6, 5]));
    assert_eq!(expire_after(&mut fixture, 356), [-1, 5, 5, -1]);
    assert_eq!(expire_after(&mut fixture, 1), [-1; 4]);
    assert!(fixture.shard.groups.is_empty());
}
