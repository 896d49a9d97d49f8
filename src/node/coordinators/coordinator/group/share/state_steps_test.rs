use super::*;
use crate::group::consumer_fixture_test::topic_id;
use crate::group::fixture_test::{Fixture, text};
use crate::group::share::fixture_test::{request, subscribing};

/// Each start offset comes with its topic number and partition.
fn initialization(state_epoch: i32, start_offsets: &[(u128, i32, i64)]) -> Initialization {
    let start_offsets = start_offsets
        .iter()
        .map(|(number, partition, offset)| ((topic_id(*number), *partition), *offset));
    Initialization {
        state_epoch,
        start_offsets: start_offsets.collect(),
    }
}

fn delete_group(fixture: &mut Fixture) -> ErrorCode {
    let outcome = fixture.shard.delete_groups(&[text("group")]);
    ErrorCode::from_code(fixture.apply(outcome)[0].error_code)
}

#[test]
fn new_partition_of_a_known_topic_starts_at_0_and_a_new_topic_where_its_leader_says() {
    let mut fixture = Fixture::with_share_group();
    fixture.topic("t", 1, 3);
    fixture.topic("u", 2, 1);
    fixture.share_beat(subscribing("a", 3, &["t", "u"]));
    assert_eq!(
        fixture.initialize_state(),
        initialization(4, &[(1, 2, 0), (2, 0, -1)])
    );
    assert_eq!(
        fixture.share_beat(request("a", 3)).2,
        Some(vec![(1, 0), (1, 1), (1, 2), (2, 0)])
    );
    let before = fixture.log.len();
    assert_eq!(fixture.initialize_state().start_offsets.len(), 0);
    assert_eq!(fixture.log.len(), before);
}

#[test]
fn repeated_initialization_fences_the_earlier_one_and_keeps_its_start_offset() {
    let mut fixture = Fixture::new();
    fixture.topic("t", 1, 1);
    fixture.share_beat(subscribing("a", 0, &["t"]));
    assert_eq!(
        fixture.share_step(GroupShard::begin_initialization),
        Ok(initialization(2, &[(1, 0, -1)]))
    );
    let mut fixture = fixture.reloaded();
    assert!(fixture.try_share_beat(request("a", 2)).unwrap().lacks_state);
    assert_eq!(
        fixture.share_step(GroupShard::begin_initialization),
        Ok(initialization(3, &[(1, 0, -1)]))
    );

    // An earlier group of this name has left state of epoch 40 behind.
    fixture
        .share_step(|shard, id| shard.end_initialization(id, &[], Some(40)))
        .unwrap();
    assert_eq!(fixture.initialize_state(), initialization(41, &[(1, 0, -1)]));
    assert_eq!(
        fixture.share_beat(request("a", 2)),
        (41, 5000, Some(vec![(1, 0)]))
    );
}

#[test]
fn repeated_altering_fences_the_earlier_one() {
    let topics = [(text("t"), vec![(1, 7)])];
    let alter = |fixture: &mut Fixture| fixture.share_step(|shard, id| shard.begin_altering(id, &topics));
    let mut fixture = Fixture::new();
    fixture.topic("t", 1, 2);
    assert_eq!(alter(&mut fixture), Ok(initialization(1, &[(1, 1, 7)])));
    let mut fixture = fixture.reloaded();
    let repeated = alter(&mut fixture).unwrap();
    assert_eq!(repeated, initialization(2, &[(1, 1, 7)]));
    fixture.end_initializing(&repeated);
    assert_eq!(alter(&mut fixture), Ok(repeated));
}

#[test]
fn altering_needs_an_empty_group_and_creates_a_missing_one() {
    let topics = [
        (text("t"), vec![(1, 7), (2, 7), (-1, 7)]),
        (text("unknown"), vec![(0, 7)]),
    ];
    let alter = |fixture: &mut Fixture| fixture.share_step(|shard, id| shard.begin_altering(id, &topics));
    let mut fixture = Fixture::with_share_group();
    assert_eq!(alter(&mut fixture), Err(ErrorCode::NonEmptyGroup));
    fixture.share_beat(request("a", -1));
    assert_eq!(alter(&mut fixture), Ok(initialization(4, &[(1, 1, 7)])));
    // The coordinator fails here. The next member must not reset what may have been altered.
    let mut fixture = fixture.reloaded();
    assert!(
        !fixture
            .try_share_beat(subscribing("a", 0, &["t"]))
            .unwrap()
            .lacks_state
    );

    let mut fixture = Fixture::new();
    fixture.topic("t", 1, 2);
    let altered = alter(&mut fixture).unwrap();
    assert_eq!(altered, initialization(1, &[(1, 1, 7)]));
    fixture.end_initializing(&altered);
    fixture.share_beat(subscribing("a", 0, &["t"]));
    assert_eq!(fixture.initialize_state(), initialization(2, &[(1, 0, 0)]));
}

#[test]
fn group_is_deleted_only_after_all_state_that_it_may_have() {
    let begin = |fixture: &mut Fixture| fixture.share_step(|shard, id| shard.begin_deletion(id, None));
    let mut fixture = Fixture::with_share_group();
    fixture.topic("u", 2, 1);
    fixture.share_beat(subscribing("a", 3, &["u"]));
    fixture.share_step(GroupShard::begin_initialization).unwrap();
    assert_eq!(
        (begin(&mut fixture), delete_group(&mut fixture)),
        (Err(ErrorCode::NonEmptyGroup), ErrorCode::NonEmptyGroup)
    );
    fixture.share_beat(request("a", -1));
    assert_eq!(delete_group(&mut fixture), ErrorCode::GroupDeletionFailed);
    let topics = BTreeMap::from([(topic_id(1), (text("t"), 2)), (topic_id(2), (text("u"), 1))]);
    assert_eq!(begin(&mut fixture).unwrap().topics, topics);
    fixture
        .share_step(|shard, id| shard.end_deletion(id, &[topic_id(1)]))
        .unwrap();

    let mut fixture = fixture.reloaded();
    assert_eq!(delete_group(&mut fixture), ErrorCode::GroupDeletionFailed);
    assert_eq!(
        Vec::from_iter(begin(&mut fixture).unwrap().topics.into_keys()),
        [topic_id(2)]
    );
    fixture
        .share_step(|shard, id| shard.end_deletion(id, &[topic_id(2)]))
        .unwrap();
    let before = fixture.log.len();
    assert_eq!(delete_group(&mut fixture), ErrorCode::None);
    assert_eq!(
        fixture.share_records_since(before),
        "-TargetAssignmentMetadata -StatePartitionMetadata -Metadata"
    );
    assert_eq!(fixture.reloaded().share_group(), None);
}

#[test]
fn topic_whose_deletion_of_state_was_cut_short_is_initialized_again() {
    let mut fixture = Fixture::with_share_group();
    fixture.topic("u", 2, 1);
    fixture.share_beat(request("a", -1));
    let names = ["t", "u", "unknown"].map(text);
    let deletion = fixture
        .share_step(|shard, id| shard.begin_deletion(id, Some(&names)))
        .unwrap();
    assert_eq!((deletion.topics.len(), deletion.refused.len()), (1, 2));
    assert_eq!(fixture.share_beat(subscribing("a", 0, &["t"])).2, Some(vec![]));
    assert_eq!(
        fixture.initialize_state(),
        initialization(5, &[(1, 0, -1), (1, 1, -1)])
    );
    assert!(
        fixture
            .share_group()
            .unwrap()
            .state_partitions()
            .deleting
            .is_empty()
    );
}

#[test]
fn deleted_topic_leaves_the_lists_and_the_assignment() {
    let mut fixture = Fixture::with_share_group();
    fixture.delete_topic(1);
    let deleted = [DeletedTopic {
        id: topic_id(1),
        name: text("t"),
    }];
    fixture.apply(GroupOutcome::splittable(
        fixture.shard.share_groups_without(&deleted),
    ));
    assert!(fixture.share_group().unwrap().state_partitions().is_empty());
    assert_eq!(fixture.shard.share_groups_without(&deleted), []);
    assert_eq!(fixture.share_beat(request("a", 3)).2, Some(vec![]));
}
