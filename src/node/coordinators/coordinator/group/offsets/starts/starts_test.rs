use super::*;
use crate::group::consumer_fixture_test::{joining, names, request, topic_id};
use crate::group::fixture_test::*;
use crate::group::streams::fixture_test as streams;
use crate::runtime::CoordinatorShard;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kavka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kavka_protocol::messages::{GroupId, OffsetDeleteRequest};

const DAY_MS: i64 = 86_400_000;

impl Fixture {
    /// Does what the service does when a review is due.
    pub(crate) fn review(
        &mut self,
        is_empty: impl Fn(&TopicPartition) -> bool,
        created_at: impl Fn(Uuid) -> Option<i64>,
    ) {
        if let Some(review) = self.shard.begin_review(&text("group"), created_at) {
            let empty = review.asked.iter().filter(|it| is_empty(it)).cloned().collect();
            let outcome = self
                .shard
                .end_review(&text("group"), &review, &empty, self.now_ms);
            self.apply(outcome);
        }
    }

    /// The offsets of the first `count` partitions, or of all that a list has of the topic.
    pub(crate) fn offsets_with_starts(
        &self,
        name: &str,
        count: Option<i32>,
        log_starts: &LogStarts,
    ) -> Vec<i64> {
        let topic = OffsetFetchRequestTopics::default().with_name(TopicName(text(name)));
        let request = OffsetFetchRequestGroup::default()
            .with_group_id(GroupId(text("group")))
            .with_topics(count.map(|count| vec![topic.with_partition_indexes((0..count).collect())]));
        let image = &self.shard.image;
        let mut response = self.shard.fetch_offsets(&request, None, image).unwrap();
        self.shard
            .show_starts(&mut response, count.is_none(), log_starts, image);
        let topics = response.topics.iter().filter(|it| **it.name == *name);
        topics
            .flat_map(|it| &it.partitions)
            .map(|it| it.committed_offset)
            .collect()
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Protocol {
    Classic,
    Consumer,
    Streams,
}

/// A group with at most one member. The topic `t` has two partitions, of which only the first has records.
struct Scene {
    fixture: Fixture,
    protocol: Protocol,
    /// The member's id, and its epoch or generation.
    member: Option<(StrBytes, i32)>,
    created_at: BTreeMap<Uuid, i64>,
}

fn with_each_protocol(play: impl Fn(Scene)) {
    for protocol in [Protocol::Classic, Protocol::Consumer, Protocol::Streams] {
        println!("{protocol:?}");
        play(Scene::new(protocol));
    }
}

impl Scene {
    fn new(protocol: Protocol) -> Self {
        let mut scene = Self {
            fixture: Fixture::new().reloaded(),
            protocol,
            member: None,
            created_at: BTreeMap::new(),
        };
        scene.create("t", 1);
        scene
    }

    /// The topic gets two partitions, and records in the first.
    fn create(&mut self, name: &str, number: u128) {
        self.fixture.topic(name, number, 2);
        self.created_at
            .insert(topic_id(number), self.fixture.shard.image.offset());
    }

    fn delete_topic(&mut self, name: &str, number: u128) {
        self.fixture.delete_topic(number);
        self.fixture.shard.set_time(self.fixture.now_ms);
        let (id, name) = (topic_id(number), text(name));
        let outcome = self.fixture.shard.on_topics_deleted(&[DeletedTopic { id, name }]);
        self.fixture.apply(outcome);
    }

    fn review(&mut self) {
        let created_at = |id| self.created_at.get(&id).copied();
        self.fixture.review(|it| it.partition == 1, created_at);
    }

    /// Joins, or changes the subscription of the member.
    fn subscribe(&mut self, topics: &[&str]) {
        let (fixture, (id, epoch)) = (&mut self.fixture, self.member.take().unwrap_or_default());
        self.member = Some(match self.protocol {
            Protocol::Classic => {
                let mut metadata = vec![0, 0, 0, 0, 0, topics.len() as u8];
                for topic in topics {
                    metadata.extend([0, topic.len() as u8].into_iter().chain(topic.bytes()));
                }
                metadata.extend([0xff; 4]);
                let protocols = vec![protocol("range", b"").with_metadata(metadata.into())];
                let token = fixture.join(join("group").with_member_id(id).with_protocols(protocols));
                fixture.sleep(3000);
                let joined = fixture.joined(token).unwrap();
                fixture.sync_now(&joined, &[]);
                (joined.member_id, joined.generation_id)
            }
            Protocol::Consumer => {
                let request = joining("a", topics).with_member_epoch(epoch);
                (text("a"), fixture.beat(&request).member_epoch)
            }
            Protocol::Streams => {
                let mut request = streams::joining("a");
                request.topology.as_mut().unwrap().subtopologies =
                    vec![streams::subtopology("0", topics, &[], &[])];
                (text("a"), fixture.streams_beat(&request).member_epoch)
            }
        });
        self.review();
    }

    fn subscribe_by_pattern(&mut self) {
        let request = joining("a", &[]).with_subscribed_topic_regex(Some(text("t.*")));
        self.member = Some((text("a"), self.fixture.beat(&request).member_epoch));
        self.review();
        self.fixture.sleep(1);
        self.member = Some((text("a"), self.fixture.beat(&request).member_epoch));
        self.review();
    }

    /// The member's session ends.
    fn stop(&mut self) {
        self.member = None;
        self.fixture.sleep(60_000);
        self.review();
    }

    fn commit(&mut self, topic: &str, partition: i32, offset: i64) {
        let (id, epoch) = self.member.clone().unwrap_or((StrBytes::new(), -1));
        let request = commit("group", topic, partition, offset).with_member_id(id);
        let request = request.with_generation_id_or_member_epoch(epoch);
        self.fixture.commit_offsets(&request, true).unwrap();
    }

    fn delete_offsets(&mut self, topic: &str, partitions: &[i32]) {
        let partitions = partitions
            .iter()
            .map(|it| OffsetDeleteRequestPartition::default().with_partition_index(*it));
        let topic = OffsetDeleteRequestTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partitions(partitions.collect());
        let request = OffsetDeleteRequest::default().with_group_id(GroupId(text("group")));
        let outcome = self
            .fixture
            .shard
            .delete_offsets(&request.with_topics(vec![topic]));
        self.fixture.apply(outcome.unwrap());
    }

    /// The next coordinator must say the same.
    #[track_caller]
    fn expect(&self, topic: &str, expected: &[i64]) {
        for fixture in [&self.fixture, &self.fixture.reloaded()] {
            let count = Some(expected.len() as i32);
            assert_eq!(
                fixture.offsets_with_starts(topic, count, &LogStarts::new()),
                expected
            );
        }
    }

    fn listed(&self, topic: &str) -> Vec<i64> {
        self.fixture.offsets_with_starts(topic, None, &LogStarts::new())
    }
}

#[test]
fn group_that_has_committed_starts_empty_absent_and_added_partitions_while_it_runs_or_pauses() {
    with_each_protocol(|mut scene| {
        scene.subscribe(&["t", "u"]);
        scene.expect("t", &[-1, 0]);
        scene.commit("t", 0, 5);
        scene.stop();
        let written = scene.fixture.log.len();
        scene.fixture.topic("t", 1, 3);
        scene.create("u", 2);
        scene.fixture.sleep(DAY_MS);
        assert_eq!(scene.fixture.log.len(), written);
        assert_eq!(
            [scene.listed("t"), scene.listed("u")],
            [vec![5, 0, 0], vec![0, 0]]
        );
        scene.expect("t", &[5, 0, 0, -1]);
        scene.subscribe(&["t", "u"]);
        scene.expect("t", &[5, 0, 0]);
        scene.expect("u", &[0, 0]);
        let log_starts = [(TopicPartition::new("u", 1), 7)].into();
        assert_eq!(
            scene.fixture.offsets_with_starts("u", Some(2), &log_starts),
            [0, 7]
        );
    });
}

#[test]
fn starts_of_a_group_that_never_commits_last_only_while_it_keeps_members() {
    with_each_protocol(|mut scene| {
        scene.subscribe(&["t"]);
        scene.fixture.topic("t", 1, 3);
        scene.expect("t", &[-1, 0, 0]);
        assert_eq!(scene.listed("t"), [0_i64; 0]);
        // The tombstones cannot be written before the next member comes.
        scene.member = None;
        scene.fixture.sleep(60_000);
        scene.expect("t", &[-1, -1, -1]);
        scene.subscribe(&["t"]);
        scene.expect("t", &[-1, 0, -1]);
        scene.stop();
        assert!(scene.fixture.shard.notes.is_empty());
    });
}

#[test]
fn topic_that_a_member_adds_is_new_only_if_it_was_created_lately_while_the_group_ran() {
    for protocol in [Protocol::Classic, Protocol::Consumer] {
        let mut scene = Scene::new(protocol);
        scene.create("before", 2);
        scene.subscribe(&["t"]);
        scene.commit("t", 0, 5);
        scene.create("long-ago", 3);
        scene.created_at.remove(&topic_id(3));
        scene.create("lately", 4);
        scene.subscribe(&["t", "before", "long-ago", "lately"]);
        scene.create("unseen", 5);
        scene.stop();
        scene.subscribe(&["t", "unseen"]);
        for name in ["before", "long-ago", "unseen"] {
            scene.expect(name, &[-1, 0]);
        }
        scene.expect("lately", &[0, 0]);
    }
}

#[test]
fn pattern_at_the_coordinator_covers_the_topics_that_come_during_a_pause() {
    let mut scene = Scene::new(Protocol::Consumer);
    scene.subscribe_by_pattern();
    scene.expect("t", &[-1, 0]);
    scene.commit("t", 0, 5);
    scene.stop();
    scene.create("t2", 2);
    scene.create("other", 3);
    scene.fixture = scene.fixture.reloaded();
    scene.subscribe_by_pattern();
    scene.expect("t2", &[0, 0]);
    let epoch = scene.member.as_ref().unwrap().1;
    scene
        .fixture
        .beat(&request("a", epoch).with_subscribed_topic_names(Some(names(&["other"]))));
    scene.review();
    scene.expect("other", &[-1, 0]);
    scene.stop();
    scene.delete_offsets("t2", &[0, 1]);
    scene.subscribe_by_pattern();
    scene.expect("t2", &[-1, 0]);
}

#[test]
fn pattern_that_matches_nothing_yet_covers_the_first_topic() {
    let mut scene = Scene::new(Protocol::Consumer);
    scene.delete_topic("t", 1);
    scene.subscribe_by_pattern();
    scene.create("t2", 2);
    for _ in 0..3 {
        scene.fixture.sleep(11_000);
        let (id, epoch) = scene.member.clone().unwrap();
        scene.member = Some((id, scene.fixture.beat(&request("a", epoch)).member_epoch));
        scene.review();
    }
    scene.expect("t2", &[0, 0]);
}

#[test]
fn recreated_topic_is_new_to_a_group_that_waits_for_it_no_longer_than_the_retention() {
    with_each_protocol(|mut scene| {
        scene.subscribe(&["t"]);
        scene.commit("t", 0, 5);
        scene.stop();
        scene.delete_topic("t", 1);
        scene.fixture.sleep(DAY_MS);
        scene.create("t", 2);
        scene.subscribe(&["t"]);
        scene.expect("t", &[0, 0]);
        scene.stop();
        scene.fixture.sleep(8 * DAY_MS);
        assert!(scene.fixture.shard.notes.is_empty() && scene.fixture.shard.groups.is_empty());
    });
}

#[test]
fn deleted_and_reset_offsets_win() {
    with_each_protocol(|mut scene| {
        scene.create("u", 2);
        scene.subscribe(&["t", "u"]);
        scene.commit("t", 0, 5);
        scene.stop();
        scene.fixture.topic("t", 1, 5);
        scene.commit("t", 2, 9);
        scene.commit("t", 3, -1);
        scene.expect("t", &[5, 0, 9, -1, 0]);
        scene.delete_offsets("t", &[1, 2]);
        scene.delete_offsets("u", &[0, 1]);
        scene.fixture.topic("t", 1, 6);
        scene.fixture.topic("u", 2, 3);
        scene.expect("t", &[5, -1, -1, -1, 0, 0]);
        scene.expect("u", &[-1, -1, -1]);
        let outcome = scene.fixture.shard.delete_groups(&[text("group")]);
        scene.fixture.apply(outcome);
        assert!(scene.fixture.shard.notes.is_empty());
    });
}

#[test]
fn consumers_that_assign_partitions_get_starts_if_they_have_committed_on_all() {
    for (committed, expected) in [(2, [5, 5, 0, 0, -1]), (1, [5, -1, -1, -1, -1])] {
        let mut scene = Scene::new(Protocol::Classic);
        (0..committed).for_each(|partition| scene.commit("t", partition, 4));
        scene.fixture.topic("t", 1, 4);
        (0..committed).for_each(|partition| scene.commit("t", partition, 5));
        scene.expect("t", &expected);
        scene.fixture.set_config(2, "t", MARK_KEY, &MARK.to_string());
        assert!(!scene.listed("t").contains(&0), "a mirror brings the offsets");
    }
}

#[test]
fn review_stays_due_until_its_notes_are_written() {
    let mut scene = Scene::new(Protocol::Consumer);
    scene.fixture.beat(&joining("a", &["t"]));
    for fail in [Some(ErrorCode::NotEnoughReplicas), None] {
        assert!(scene.fixture.shard.awaits_review(&text("group"), &text("t")));
        scene.fixture.fail = fail;
        scene.review();
    }
    assert!(
        scene
            .fixture
            .shard
            .begin_review(&text("group"), |_| None)
            .is_none()
    );
    scene.expect("t", &[-1, 0]);
}

#[test]
fn provisional_offset_of_an_earlier_release_is_no_commit() {
    let mut scene = Scene::new(Protocol::Consumer);
    let mut value = OffsetCommitValue {
        commit_timestamp: scene.fixture.now_ms,
        ..Default::default()
    };
    (value.unknown_tagged_fields).insert(kavka_protocol::private_tags::PROVISIONAL_TAG, Bytes::new());
    let record = GroupRecord::offset_commit(&OffsetKey::new(&text("group"), &text("t"), 0), value);
    scene
        .fixture
        .apply(crate::runtime::Outcome::with_records(vec![record], ()));
    scene.expect("t", &[0, -1]);
    scene.fixture.sleep(DAY_MS);
    scene.expect("t", &[-1, -1]);
}

#[test]
fn topic_that_is_added_again_does_not_undo_the_deletion_of_its_offsets() {
    let mut scene = Scene::new(Protocol::Consumer);
    scene.subscribe(&["t"]);
    scene.create("u", 2);
    scene.subscribe(&["t", "u"]);
    scene.commit("u", 0, 5);
    scene.subscribe(&["t"]);
    scene.delete_offsets("u", &[0, 1]);
    scene.subscribe(&["t", "u"]);
    scene.expect("u", &[-1, 0]);
}

#[test]
fn review_that_finds_no_member_leaves_the_topics_of_a_join_to_the_next() {
    let (mut fixture, group) = (Scene::new(Protocol::Classic).fixture, text("group"));
    let topics = BTreeSet::from([text("t")]);
    fixture.shard.on_classic_join(&group, None, &topics);
    let review = fixture.shard.begin_review(&group, |_| None).unwrap();
    let outcome = fixture.shard.end_review(&group, &review, &BTreeSet::new(), 0);
    fixture.shard.on_classic_join(&group, None, &topics);
    fixture.apply(outcome);
    let review = fixture.shard.begin_review(&group, |_| None).unwrap();
    assert!(format!("{review:?}").contains(r#"named: {"t"}"#), "{review:?}");
}
