//! Random lives of a share group, with failed appends and fail-overs between any two steps.

use std::collections::BTreeSet;

use super::fixture_test::{request, subscribing};
use super::group::ShareGroup;
use crate::group::fixture_test::{Fixture, text};
use crate::group::shard::GroupShard;
use kavka_protocol::ErrorCode;

const TOPICS: [&str; 3] = ["t0", "t1", "t2"];

fn stored(fixture: &Fixture) -> Option<ShareGroup> {
    fixture
        .share_group()
        .cloned()
        .inspect(|group| group.request_metadata_refresh())
}

/// Loads only the last record of each key, as after a compaction.
fn compacted(fixture: &Fixture) -> Fixture {
    let (mut compacted, mut seen) = (Fixture::new(), BTreeSet::new());
    let latest = fixture
        .log
        .iter()
        .rev()
        .filter(|record| seen.insert(record.key.encode().unwrap()));
    compacted.log = latest.cloned().collect();
    compacted.log.reverse();
    compacted.reloaded()
}

fn random_step(fixture: &mut Fixture, random: &mut fastrand::Rng) {
    let member_id = ["a", "b", "c", "d"][random.usize(..4)];
    let member = fixture
        .share_group()
        .and_then(|group| group.member(&text(member_id)));
    let epoch = member.map_or(0, |member| member.member_epoch);
    let topics: Vec<&str> = TOPICS.into_iter().filter(|_| random.bool()).collect();
    match random.u8(..16) {
        0..3 => drop(fixture.try_share_beat(subscribing(member_id, epoch, &topics))),
        3..6 => drop(fixture.try_share_beat(request(member_id, epoch))),
        6..8 => drop(fixture.try_share_beat(request(member_id, -1))),
        8 | 9 => {
            let begun = fixture.share_step(GroupShard::begin_initialization);
            if let Ok(begun) = begun
                && random.bool()
            {
                fixture.end_initializing(&begun);
            }
        }
        10 => drop(fixture.share_step(|shard, id| shard.begin_altering(id, &[(text("t0"), vec![(0, 5)])]))),
        11 => {
            if let Ok(deletion) = fixture.share_step(|shard, id| shard.begin_deletion(id, None))
                && random.bool()
            {
                let deleted: Vec<_> = deletion.topics.into_keys().collect();
                fixture
                    .share_step(|shard, id| shard.end_deletion(id, &deleted))
                    .unwrap();
                fixture.apply(fixture.shard.delete_groups(&[text("group")]));
            }
        }
        12 => {
            let number = random.usize(..TOPICS.len());
            fixture.topic(TOPICS[number], number as u128, random.i32(1..5));
        }
        13 => *fixture = fixture.reloaded(),
        _ => fixture.sleep([400, 30_000][random.usize(..2)]),
    }
}

/// Once nothing fails, every subscribed partition gets a member, and the group stops writing.
fn assert_settles(fixture: &mut Fixture, seed: u64) {
    fixture.share_beat(subscribing("last", 0, &TOPICS));
    fixture.initialize_state();
    for round in 0..3 {
        fixture.now_ms += 1000;
        let before = fixture.log.len();
        for (member_id, member) in fixture.share_group().unwrap().members().clone() {
            fixture.share_beat(request(&member_id, member.member_epoch));
        }
        assert!(round < 2 || fixture.log.len() == before, "seed {seed}");
    }
    let members = fixture.share_group().unwrap().members();
    for topic in TOPICS
        .iter()
        .filter_map(|name| fixture.shard.image.topics.by_name(name))
    {
        let assigned = members
            .values()
            .filter_map(|member| member.assigned.get(&topic.id));
        let assigned: BTreeSet<_> = assigned.flatten().collect();
        assert_eq!(assigned, topic.partitions.keys().collect(), "seed {seed}");
    }
}

#[test]
fn replay_equals_the_live_group_and_the_group_settles() {
    kavka_test_support::seeds::run_seeds(60, |seed| {
        let (mut fixture, mut random) = (Fixture::new(), fastrand::Rng::with_seed(seed));
        for step in 0..100 {
            fixture.fail = (random.u8(..8) == 0).then_some(ErrorCode::KafkaStorageError);
            random_step(&mut fixture, &mut random);
            if step % 5 == 0 {
                assert_eq!(
                    stored(&fixture.reloaded()),
                    stored(&fixture),
                    "seed {seed}, step {step}"
                );
                assert_eq!(
                    stored(&compacted(&fixture)),
                    stored(&fixture),
                    "seed {seed}, step {step}"
                );
            }
        }
        fixture.fail = None;
        assert_settles(&mut fixture, seed);
    });
}
