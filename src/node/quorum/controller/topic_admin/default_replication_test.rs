use super::*;
use crate::settings::configs::AlterOperation;
use crate::test_support::*;
use kavka_protocol::messages::create_topics_request::CreatableTopic;
use kavka_protocol::private_tags::FILE_SUMMARY_TAG;

/// A new cluster with ELR, which stores its controller's minimum.
pub(in crate::topic_admin) fn cluster(brokers: i32, file: &[(&str, &str)]) -> Fixture {
    let mut fixture = Fixture::new(file);
    fixture.write(&Vec::from_iter(fixture.state.store_own_minimum()));
    for id in 1..=brokers {
        fixture.start_kavka_broker(id);
    }
    fixture
}

fn minimum(fixture: &Fixture, name: &str) -> Option<usize> {
    let overrides = fixture.state.image().configs.topic_overrides(name);
    overrides.get(MIN_INSYNC_REPLICAS).map(|it| it.parse().unwrap())
}

/// The replication factor and the stored minimum that the topic gets.
fn create(fixture: &mut Fixture, topic: CreatableTopic) -> (i16, Option<usize>) {
    let has_own = !topic.configs.is_empty();
    let (_, response) = fixture.create(&create_request(vec![topic])).unwrap();
    let result = &response.topics[0];
    assert_eq!(result.error_message, None);
    let stored = minimum(fixture, &result.name);
    let mut configs = result.configs.iter().flatten();
    let described = configs.find(|it| &*it.name == MIN_INSYNC_REPLICAS).unwrap();
    assert_eq!(described.config_source == 1, has_own);
    assert!(stored.is_none_or(|it| described.value == Some(text(&it.to_string()))));
    (result.replication_factor, stored)
}

fn create_plain(fixture: &mut Fixture) -> (i16, Option<usize>) {
    let name = format!("t{}", fixture.next_offset());
    create(fixture, topic(&name, 4, -1))
}

fn set_minimum(fixture: &mut Fixture, resource: ConfigResource, value: &str) {
    let change = (MIN_INSYNC_REPLICAS, AlterOperation::Set, value);
    fixture.alter(alteration(resource, &[change])).unwrap();
}

pub(in crate::topic_admin) fn send_summary(fixture: &mut Fixture, id: i32, summary: &'static str) -> usize {
    let mut request = fixture.heartbeat_request(id);
    request
        .unknown_tagged_fields
        .insert(FILE_SUMMARY_TAG, summary.into());
    fixture.heartbeat(request).unwrap().0.len()
}

#[test]
fn topic_gets_up_to_three_replicas_and_with_three_a_minimum() {
    for (brokers, expected) in [
        (1, (1, None)),
        (2, (2, None)),
        (3, (3, Some(2))),
        (5, (3, Some(2))),
    ] {
        assert_eq!(create_plain(&mut cluster(brokers, &[])), expected);
    }
    let fixture = &mut cluster(4, &[]);
    assert_eq!(create(fixture, topic("two", 1, 2)), (2, None));
    assert_eq!(create(fixture, topic("four", 1, 4)), (4, Some(2)));
    assert_eq!(
        create(fixture, assigned_topic("placed", &[1, 2, 3])),
        (3, Some(2))
    );
    let own = with_config(topic("own", 1, -1), MIN_INSYNC_REPLICAS, Some("1"));
    assert_eq!(create(fixture, own), (3, Some(1)));
}

#[test]
fn choice_of_a_file_or_a_request_is_kept() {
    let as_kafka = [(REPLICATION_FACTOR, "1"), (MIN_INSYNC_REPLICAS, "1")];
    let fixture = &mut cluster(3, &as_kafka);
    assert_eq!(create_plain(fixture), (1, None));
    assert_eq!(create(fixture, topic("three", 1, 3)), (3, None));

    // The next controller has no such file, and goes by the note.
    let next = &mut cluster(3, &[]);
    next.write(&Vec::from_iter(Fixture::new(&as_kafka).state.store_own_minimum()));
    assert_eq!(create_plain(next), (3, None));

    for value in ["1", "3"] {
        let fixture = &mut cluster(3, &[]);
        set_minimum(fixture, ConfigResource::broker_default(), value);
        assert_eq!(create_plain(fixture), (3, None));
    }
}

#[test]
fn file_of_a_broker_is_a_choice_while_it_has_the_keys_and_is_not_overruled() {
    let fixture = &mut cluster(3, &[]);
    let as_kafka = "default.replication.factor=1;min.insync.replicas=1";
    assert_eq!([(); 2].map(|()| send_summary(fixture, 2, as_kafka)), [1, 0]);
    assert_eq!(create_plain(fixture), (1, None));
    assert_eq!(create(fixture, topic("three", 1, 3)), (3, None));
    // The stored 1 overrules this minimum, and five replicas would fail where Kafka succeeds.
    send_summary(fixture, 2, "default.replication.factor=5;min.insync.replicas=2");
    assert_eq!(create_plain(fixture), (3, Some(2)));

    // Without ELR nothing is stored, so a 2 of the topic would lower the brokers' 3.
    let fixture = &mut Fixture::with_features(&[], vec![feature_level("metadata.version", 33)]);
    (1..=3).for_each(|id| fixture.start_kavka_broker(id));
    send_summary(fixture, 3, "min.insync.replicas=3");
    assert_eq!(create_plain(fixture), (3, None));
}

#[test]
fn restarting_broker_counts_but_not_a_cordoned_or_long_dead_one() {
    let fixture = &mut cluster(3, &[]);
    fixture.now_ms += LONG_DEAD_MS;
    create_plain(fixture);
    fixture.want_shut_down(3);
    assert_eq!(create_plain(fixture), (3, Some(2)));
    fixture.fence(3);
    fixture.now_ms += LONG_DEAD_MS - 1;
    assert_eq!(create_plain(fixture), (3, Some(2)));
    fixture.now_ms += 1;
    assert_eq!(create_plain(fixture), (2, None));

    let mut request = fixture.heartbeat_request(2);
    request.cordoned_log_dirs = Some(vec![directory_of(2)]);
    fixture.heartbeat(request).unwrap();
    assert_eq!(create_plain(fixture), (1, None));
}

#[test]
fn minimum_waits_until_the_topic_can_meet_it() {
    let fixture = &mut cluster(3, &[]);
    fixture.fence(2);
    fixture.fence(3);
    for name in ["t", "chosen"] {
        assert_eq!(create(fixture, topic(name, 1, -1)), (3, None));
    }
    assert!(fixture.state.due_minimums().is_empty());
    set_minimum(fixture, ConfigResource::topic("chosen"), "1");
    fixture.unfence(2);
    assert_eq!(fixture.set_isr(&[1, 2]), 0);
    fixture.write(&fixture.state.due_minimums());
    assert_eq!(
        ["t", "chosen"].map(|name| minimum(fixture, name)),
        [Some(2), Some(1)]
    );
    assert!(fixture.state.due_minimums().is_empty());
}

#[test]
fn absent_brokers_get_no_replicas_that_would_keep_a_chosen_minimum_from_being_met() {
    let fixture = &mut cluster(3, &[(MIN_INSYNC_REPLICAS, "2")]);
    fixture.fence(3);
    assert_eq!(create_plain(fixture), (3, None));
    let strict = with_config(topic("strict", 1, -1), MIN_INSYNC_REPLICAS, Some("3"));
    assert_eq!(create(fixture, strict), (2, Some(3)));
    fixture.fence(2);
    assert_eq!(create_plain(fixture), (1, None));
}

#[test]
fn racks_that_are_down_leave_each_partition_two_replicas_in_sync() {
    let mut fixture = Fixture::new(&[]);
    for (id, rack) in [(1, "a"), (2, "a"), (3, "b"), (4, "c")] {
        let mut request = kavka_registration(id, id.unsigned_abs().into());
        request.rack = Some(text(rack));
        fixture.register(&request).unwrap();
    }
    fixture.unfence(1);
    fixture.unfence(2);
    assert_eq!(create_plain(&mut fixture), (3, Some(2)));
}

#[test]
fn minimums_do_not_count_against_the_size_of_a_request() {
    let fixture = &mut cluster(3, &[]);
    assert_eq!(create(fixture, topic("large", 9_999, -1)), (3, Some(2)));
}
