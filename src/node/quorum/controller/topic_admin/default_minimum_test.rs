use std::collections::BTreeMap;

use super::*;
use crate::settings::configs::{AlterOperation, ResourceAlteration, ResourceChanges};
use crate::test_support::*;
use crate::topic_admin::default_replication::default_replication_test::{cluster, send_summary};
use crate::topic_admin::topic_notes::left_with_two_replicas;
use kavka_config::describe::topic_configs;
use kavka_protocol::records::metadata::RemoveTopicRecord;

const AUTOMATIC: &str = "2 DefaultConfig";
const OF_CLUSTER: &str = "1 DynamicDefaultBrokerConfig, 1 DefaultConfig";

/// Five brokers, and the topic `t` on these.
fn with_topic(replicas: &[i32], own: Option<&str>) -> Fixture {
    let (mut fixture, mut topic) = (cluster(5, &[]), assigned_topic("t", replicas));
    if own.is_some() {
        topic = with_config(topic, MIN_INSYNC_REPLICAS, own);
    }
    fixture.create(&create_request(vec![topic])).unwrap();
    fixture
}

/// The synonyms of the topic's minimum.
fn shown(fixture: &Fixture) -> String {
    let (image, config) = (fixture.state.image(), fixture.state.effective_config());
    let mut configs = topic_configs(config, &image.configs.topic_overrides("t")).unwrap();
    describe(image, config, "t", &mut configs);
    let DescribedConfig {
        value,
        source,
        synonyms,
        ..
    } = configs
        .into_iter()
        .find(|it| it.name == MIN_INSYNC_REPLICAS)
        .unwrap();
    assert_eq!((&value, source), (&synonyms[0].value, synonyms[0].source));
    let texts = synonyms
        .into_iter()
        .map(|it| format!("{} {:?}", it.value.unwrap(), it.source));
    Vec::from_iter(texts).join(", ")
}

fn shown_after_round(fixture: &mut Fixture) -> String {
    for _ in 0..2 {
        let records = fixture.state.due_minimums();
        if !records.is_empty() {
            fixture.write(&records);
        }
    }
    assert_eq!(fixture.state.due_minimums(), []);
    shown(fixture)
}

fn change(fixture: &mut Fixture, resource: ConfigResource, value: Option<&str>) -> Vec<VersionedRecord> {
    let operation = value.map_or(AlterOperation::Delete, |_| AlterOperation::Set);
    let change = (MIN_INSYNC_REPLICAS, operation, value.unwrap_or_default());
    fixture.alter(alteration(resource, &[change])).unwrap()
}

fn set_own(fixture: &mut Fixture, value: Option<&str>) -> String {
    change(fixture, ConfigResource::topic("t"), value);
    shown(fixture)
}

fn replace_all(fixture: &mut Fixture, resource: ConfigResource, minimum: Option<&str>) {
    let configs = minimum.map(|it| (MIN_INSYNC_REPLICAS.to_owned(), Some(it.to_owned())));
    let changes = ResourceChanges::Complete(BTreeMap::from_iter(configs));
    fixture.alter(ResourceAlteration { resource, changes }).unwrap();
}

/// Acts as a controller that knows nothing of the notes.
fn store(fixture: &mut Fixture, value: Option<&str>) {
    fixture.write(&[notes::config_record(
        &ConfigResource::topic("t"),
        MIN_INSYNC_REPLICAS,
        value,
    )]);
}

fn topic_id(fixture: &Fixture) -> uuid::Uuid {
    fixture.state.image().topics.id_of("t").unwrap()
}

fn without_note(own: Option<&str>) -> Fixture {
    let mut fixture = with_topic(&[1, 2, 3], None);
    fixture.write(&[topic_notes::change(fixture.state.image(), topic_id(&fixture), None).unwrap()]);
    store(&mut fixture, own);
    fixture
}

fn reassign(fixture: &mut Fixture, target: Option<&[i32]>) -> String {
    let request = reassignment("t", 0, target);
    let (_, response) = fixture
        .run(|state, _, _| Ok(state.alter_partition_reassignments(&request)))
        .unwrap();
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
    shown_after_round(fixture)
}

fn set_isr(fixture: &mut Fixture, isr: &[i32]) -> String {
    fixture.set_isr(isr);
    shown_after_round(fixture)
}

#[test]
fn default_is_in_force_again_when_the_own_value_is_deleted() {
    let fixture = &mut with_topic(&[1, 2, 3], None);
    assert_eq!(shown(fixture), AUTOMATIC);
    assert_eq!(change(fixture, ConfigResource::topic("t"), None), []);
    for own in ["1", "2", "3"] {
        for fixture in [&mut *fixture, &mut with_topic(&[1, 2, 3], Some(own))] {
            assert_eq!(
                set_own(fixture, Some(own)),
                format!("{own} TopicConfig, {AUTOMATIC}")
            );
            assert_eq!(
                shown_after_round(fixture),
                format!("{own} TopicConfig, {AUTOMATIC}")
            );
            assert_eq!(set_own(fixture, None), AUTOMATIC);
            for minimum in [None, Some(own), None] {
                replace_all(fixture, ConfigResource::topic("t"), minimum);
                assert_eq!(shown(fixture) == AUTOMATIC, minimum.is_none());
            }
        }
    }
}

#[test]
fn deletion_that_changes_no_value_keeps_the_eligible_leader_replicas() {
    let fixture = &mut with_topic(&[1, 2, 3], Some("2"));
    assert_eq!(fixture.set_isr(&[1]), 0);
    assert_eq!(set_own(fixture, None), AUTOMATIC);
    assert_eq!(fixture.partition("t", 0).elr, [2, 3]);
}

#[test]
fn two_without_a_note_is_chosen_until_it_is_deleted() {
    let fixture = &mut without_note(Some("2"));
    assert_eq!(shown_after_round(fixture), format!("2 TopicConfig, {AUTOMATIC}"));
    assert_eq!(set_own(fixture, None), AUTOMATIC);
    let fixture = &mut without_note(Some("2"));
    set_own(fixture, Some("1"));
    assert_eq!(set_own(fixture, None), AUTOMATIC);
}

#[test]
fn default_never_reaches_a_topic_that_never_had_it() {
    let mut grown = with_topic(&[1, 2], None);
    reassign(&mut grown, Some(&[1, 2, 3]));
    set_isr(&mut grown, &[1, 2, 3]);
    for mut fixture in [without_note(None), without_note(Some("1")), grown] {
        for own in [None, Some("1"), None] {
            set_own(&mut fixture, own);
        }
        assert_eq!(shown_after_round(&mut fixture), OF_CLUSTER);
    }
}

#[test]
fn default_holds_only_with_three_replicas_and_a_move_counts_at_its_end() {
    let fixture = &mut with_topic(&[1, 2, 3], None);
    assert_eq!(reassign(fixture, Some(&[1, 4])), AUTOMATIC);
    assert_eq!(reassign(fixture, None), AUTOMATIC);
    assert_eq!(reassign(fixture, Some(&[1, 4])), AUTOMATIC);
    assert_eq!(set_isr(fixture, &[1, 2, 3, 4]), OF_CLUSTER);
    set_own(fixture, Some("2"));
    assert_eq!(set_own(fixture, None), OF_CLUSTER);
    // These moves list three replicas and more, of which only two stay.
    assert_eq!(reassign(fixture, Some(&[1, 2])), OF_CLUSTER);
    assert_eq!(reassign(fixture, Some(&[1, 3])), OF_CLUSTER);
    assert_eq!(set_isr(fixture, &[1, 3, 4]), OF_CLUSTER);
    assert_eq!(reassign(fixture, Some(&[1, 3, 5])), OF_CLUSTER);
    assert_eq!(set_isr(fixture, &[1, 3, 5]), AUTOMATIC);
}

#[test]
fn note_that_another_controller_has_left_behind_hides_no_choice() {
    let fixture = &mut with_topic(&[1, 2, 3], None);
    store(fixture, Some("3"));
    assert!(shown(fixture).starts_with("3 TopicConfig"));
    assert!(shown_after_round(fixture).starts_with("3 TopicConfig"));
    store(fixture, Some("2"));
    assert!(shown_after_round(fixture).starts_with("2 TopicConfig"));
    store(fixture, None);
    assert_eq!(shown(fixture), OF_CLUSTER);
    assert_eq!(shown_after_round(fixture), AUTOMATIC);

    let removal = RemoveTopicRecord {
        topic_id: topic_id(fixture),
        ..RemoveTopicRecord::default()
    };
    fixture.write(&[(removal.into(), 0)]);
    shown_after_round(fixture);
    assert_eq!(topic_notes::all(fixture.state.image()).count(), 0);
}

#[test]
fn topic_that_awaited_its_minimum_under_an_earlier_release_gets_it() {
    let fixture = &mut without_note(None);
    let key = format!("{AWAITS_MINIMUM}{}", topic_id(fixture));
    fixture.write(&[notes::change(fixture.state.image(), &key, Some("true")).unwrap()]);
    assert_eq!(shown_after_round(fixture), AUTOMATIC);
    assert!(notes::all(fixture.state.image()).is_empty());
}

#[test]
fn later_choice_for_the_cluster_replaces_the_default() {
    for value in ["1", "2", "3"] {
        let fixture = &mut with_topic(&[1, 2, 3], None);
        let records = change(fixture, ConfigResource::broker_default(), Some(value));
        assert!(may_be_ended_by(fixture.state.image(), &records));
        assert_eq!(fixture.set_isr(&[1]), 0);
        let expected = format!("{value} DynamicDefaultBrokerConfig, 1 DefaultConfig");
        assert_eq!(shown_after_round(fixture), expected);
        assert!(fixture.partition("t", 0).elr.is_empty());
        set_own(fixture, Some("2"));
        assert_eq!(set_own(fixture, None), expected);
    }
}

#[test]
fn one_that_a_file_has_or_a_client_only_repeats_ends_no_default() {
    let fixture = &mut with_topic(&[1, 2, 3], None);
    send_summary(fixture, 5, "min.insync.replicas=1");
    replace_all(fixture, ConfigResource::broker_default(), Some("1"));
    assert_eq!(shown_after_round(fixture), AUTOMATIC);
}

#[test]
fn leaderless_partition_keeps_the_default_and_its_eligible_leader_replicas() {
    let fixture = &mut with_topic(&[1, 2, 3], None);
    change(fixture, ConfigResource::broker_default(), Some("1"));
    for id in 1..=3 {
        fixture.fence(id);
    }
    assert_eq!(shown_after_round(fixture), AUTOMATIC);
    assert_eq!(fixture.partition("t", 0).elr, [2, 3]);
}

#[test]
fn only_two_replicas_that_nobody_has_asked_for_are_noted_until_there_are_more() {
    let fixture = &mut cluster(2, &[]);
    fixture.create_topic("t", 1, -1);
    fixture.create_topic("asked", 1, 2);
    fixture.start_kavka_broker(3);
    shown_after_round(fixture);
    let noted = left_with_two_replicas(fixture.state.image()).map(|it| &*it.name);
    assert_eq!(Vec::from_iter(noted), ["t"]);
    reassign(fixture, Some(&[1, 2, 3]));
    assert_eq!(set_isr(fixture, &[1, 2, 3]), OF_CLUSTER);
    assert_eq!(topic_notes::all(fixture.state.image()).count(), 0);
}
