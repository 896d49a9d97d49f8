use super::*;
use crate::settings::configs::AlterOperation::{self, Append, Delete, Set, Subtract};
use crate::settings::configs::{RequestRoute, ResourceChanges};
use crate::test_support::*;
use kavka_config::topic_guards::topic_rules::{MAX_PARTITIONS, MIN_REPLICAS, NAME_PATTERN, rule_named_in};
use kavka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kavka_protocol::messages::create_topics_request::CreatableTopic;
use kavka_protocol::messages::{CreatePartitionsRequest, TopicName};

/// The key of the rule that has refused a request.
type Refused = Option<&'static str>;

/// The topic `old` breaks each rule. The default retention of seven days keeps that of 30.
fn fixture() -> Fixture {
    let mut fixture = Fixture::with_brokers(5);
    let old = with_config(topic("old", 6, 2), "retention.ms", Some("9000000000"));
    fixture.create(&create_request(vec![old])).unwrap();
    for (key, value) in [
        (MIN_REPLICAS, "3"),
        (MAX_PARTITIONS, "4"),
        (MAX_RETENTION, "2592000000"),
        (NAME_PATTERN, "a-.*"),
    ] {
        assert_eq!(alter(&mut fixture, &[of_cluster(key, value)]), [None]);
    }
    fixture
}

fn rule_of(code: i16, message: Option<&str>) -> Refused {
    (code != 0).then(|| {
        assert_eq!(code, ErrorCode::PolicyViolation.code(), "{message:?}");
        rule_named_in(message.unwrap()).unwrap()
    })
}

fn create(fixture: &mut Fixture, topic: CreatableTopic) -> Refused {
    let mut request = create_request(vec![topic]).with_validate_only(true);
    let tried = fixture.create(&request).unwrap().1.topics.remove(0);
    request.validate_only = false;
    let (records, response) = fixture.create(&request).unwrap();
    assert_eq!(response.topics[0].error_message, tried.error_message);
    assert_eq!(records.is_empty(), tried.error_code != 0);
    rule_of(tried.error_code, tried.error_message.as_deref())
}

fn of_cluster(key: &str, value: &str) -> ResourceAlteration {
    alteration(ConfigResource::broker_default(), &[(key, Set, value)])
}

fn of_topic(name: &str, changes: &[(&str, AlterOperation, &str)]) -> ResourceAlteration {
    alteration(ConfigResource::topic(name), changes)
}

fn alter(fixture: &mut Fixture, alterations: &[ResourceAlteration]) -> Vec<Refused> {
    let outcome = fixture.run(|state, _, _| state.alter_configs(RequestRoute::Forwarded, alterations, false));
    let errors = outcome.unwrap().1.into_iter().map(Result::err);
    Vec::from_iter(errors.map(|it| it.and_then(|it| rule_of(it.code.code(), it.message.as_deref()))))
}

fn broken(fixture: &Fixture) -> Vec<String> {
    let check = RuleCheck::new(fixture.state.static_config(), fixture.state.image());
    Vec::from_iter(check.broken().iter().map(|(key, topic)| format!("{topic} {key}")))
}

#[test]
fn new_topic_keeps_each_rule_unless_it_belongs_to_the_nodes() {
    let mut fixture = fixture();
    let with = |name, key, value| with_config(topic(name, -1, -1), key, Some(value));
    for (topic, rule) in [
        (topic("a-defaults", -1, -1), None),
        (topic("a-limits", 4, 3), None),
        (topic("a-wide", 5, 3), Some(MAX_PARTITIONS)),
        (topic("a-thin", 1, 2), Some(MIN_REPLICAS)),
        (assigned_topic("a-assigned", &[1, 2]), Some(MIN_REPLICAS)),
        (topic("__mine", 1, 3), Some(NAME_PATTERN)),
        (with("a-long", "retention.ms", "-1"), Some(MAX_RETENTION)),
        (with("a-kept", "cleanup.policy", ""), Some(MAX_RETENTION)),
        (with("a-x-repartition", "retention.ms", "-1"), None),
        (topic("__consumer_offsets", 50, 1), None),
        (topic("__remote_log_metadata", 50, 1), None),
        (topic("_kavka_mirrors", 1, 1), None),
        (topic("_schemas", 1, 1), None),
    ] {
        assert_eq!(create(&mut fixture, topic.clone()), rule, "{topic:?}");
    }
    let keys = [NAME_PATTERN, MIN_REPLICAS, MAX_PARTITIONS, MAX_RETENTION];
    assert_eq!(broken(&fixture), keys.map(|key| format!("old {key}")));
}

#[test]
fn files_of_the_brokers_tell_the_default_retention_and_the_topic_of_the_registry() {
    let mut fixture = fixture();
    let file = [
        ("log.retention.hours", "1000"),
        ("kavka.schema.registry.topic", "contracts"),
    ];
    let summary = notes::summarize(&KafkaConfig::development_with(&file).unwrap());
    let note = notes::change_of_summary(fixture.state.image(), 5, Some(summary.as_bytes()));
    fixture.write(&[note.unwrap()]);
    assert_eq!(create(&mut fixture, topic("contracts", 1, 1)), None);
    assert_eq!(create(&mut fixture, topic("a-1", 1, 3)), Some(MAX_RETENTION));
    let short = with_config(topic("a-1", 1, 3), "retention.ms", Some("5"));
    assert_eq!(create(&mut fixture, short), None);
    let mut all_deleted = of_topic("a-1", &[]);
    all_deleted.changes = ResourceChanges::Complete(BTreeMap::new());
    for change in [of_topic("a-1", &[("retention.ms", Delete, "")]), all_deleted] {
        assert_eq!(alter(&mut fixture, &[change]), [Some(MAX_RETENTION)]);
    }
}

#[test]
fn retention_may_change_only_towards_the_rule() {
    let mut fixture = fixture();
    let refused = Some(MAX_RETENTION);
    for (change, rule) in [
        (("segment.ms", Set, "60000"), None),
        (("retention.ms", Set, "8000000000"), None),
        (("retention.ms", Set, "8000000001"), refused),
        (("retention.ms", Set, "-1"), refused),
        (("cleanup.policy", Subtract, "delete"), refused),
        (("cleanup.policy", Append, "compact"), None),
        (("cleanup.policy", Subtract, "compact"), refused),
        (("retention.ms", Delete, ""), None),
        (("cleanup.policy", Delete, ""), None),
    ] {
        assert_eq!(
            alter(&mut fixture, &[of_topic("old", &[change])]),
            [rule],
            "{change:?}"
        );
    }
    assert_eq!(alter(&mut fixture, &[of_cluster(RETENTION_MS, "-1")]), [refused]);
    let of_broker = alteration(ConfigResource::broker(2), &[(RETENTION_MS, Set, "-1")]);
    assert_eq!(alter(&mut fixture, &[of_broker]), [refused]);
    let both = [
        (RETENTION_MS, Set, "3000000000"),
        (MAX_RETENTION, Set, "3000000000"),
    ];
    assert_eq!(
        alter(
            &mut fixture,
            &[alteration(ConfigResource::broker_default(), &both)]
        ),
        [None]
    );

    alter(&mut fixture, &[of_topic("old", &[("retention.ms", Set, "5")])]);
    let together = [
        of_cluster(RETENTION_MS, "-1"),
        of_topic("old", &[("retention.ms", Delete, "")]),
    ];
    assert_eq!(alter(&mut fixture, &together), [None, refused]);
}

#[test]
fn copy_keeps_its_records_and_can_always_be_opened() {
    let mut fixture = fixture();
    let copy = with_config(topic("a-copy", 1, 3), "retention.ms", Some("-1"));
    assert_eq!(
        create(&mut fixture, with_config(copy, "max.message.bytes", Some("27"))),
        None
    );
    let breach = format!("a-copy {MAX_RETENTION}");
    assert!(!broken(&fixture).contains(&breach));
    let opening = of_topic("a-copy", &[("max.message.bytes", Delete, "")]);
    assert_eq!(alter(&mut fixture, &[opening]), [None]);
    assert!(broken(&fixture).contains(&breach));
}

#[test]
fn topic_grows_only_up_to_the_rule() {
    let mut fixture = fixture();
    fixture.create_topic("a-1", 1, 3);
    for (name, count, rule) in [
        ("a-1", 4, None),
        ("a-1", 5, Some(MAX_PARTITIONS)),
        ("old", 7, Some(MAX_PARTITIONS)),
    ] {
        let topic = CreatePartitionsTopic::default().with_name(TopicName(text(name)));
        let topics = vec![topic.with_count(count).with_assignments(None)];
        let request = CreatePartitionsRequest::default().with_topics(topics);
        let outcome =
            fixture.run(|state, inputs, context| state.create_partitions(inputs, context, &request));
        let result = outcome.unwrap().1.results.remove(0);
        assert_eq!(rule_of(result.error_code, result.error_message.as_deref()), rule);
    }
}

#[test]
fn partition_with_too_few_replicas_can_move_and_return_but_loses_none() {
    let mut fixture = fixture();
    let old = fixture.partition("old", 0).replicas;
    let new = Vec::from_iter((1..=5).filter(|id| !old.contains(id)));
    for (target, rule) in [
        (Some(&old[..1]), Some(MIN_REPLICAS)),
        (Some(&new[..2]), None),
        (Some(&new[..1]), Some(MIN_REPLICAS)),
        (None, None),
        (Some(&new[..]), None),
        (Some(&old[..]), None),
    ] {
        let request = reassignment("old", 0, target);
        let outcome = fixture.run(|state, _, _| Ok(state.alter_partition_reassignments(&request)));
        let result = outcome.unwrap().1.responses.remove(0).partitions.remove(0);
        assert_eq!(
            rule_of(result.error_code, result.error_message.as_deref()),
            rule,
            "{target:?}"
        );
    }
}

#[test]
fn rule_is_set_only_for_the_cluster_and_only_if_it_is_valid() {
    let fixture = fixture();
    for change in [
        of_cluster(NAME_PATTERN, "("),
        of_cluster(MIN_REPLICAS, "many"),
        of_cluster("kavka.topic.min.replica", "3"),
        of_topic("old", &[(MAX_RETENTION, Set, "1")]),
        alteration(ConfigResource::broker(1), &[(MIN_REPLICAS, Set, "1")]),
    ] {
        let outcome = fixture
            .state
            .alter_configs(RequestRoute::Direct, &[change], false);
        assert_eq!(
            outcome.unwrap().response.remove(0).unwrap_err().code,
            ErrorCode::InvalidConfig
        );
    }
}
