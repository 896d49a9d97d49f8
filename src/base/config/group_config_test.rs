//! Messages are those that Apache Kafka 4.4 answered.

use super::*;

fn validate(entries: &[(&str, &str)]) -> Result<(), String> {
    let config = KafkaConfig::development_defaults().unwrap();
    let settings = entries
        .iter()
        .map(|(key, text)| ((*key).to_owned(), (*text).to_owned()))
        .collect();
    validate_group_config(&config, &settings).map_err(|error| error.to_string())
}

#[test]
fn every_bound_is_a_key_of_the_node_and_of_groups() {
    for name in BOUNDED_KEYS {
        assert!(ConfigDefinition::group().get(name).is_some(), "{name}");
        let expected = match *name {
            "streams.num.standby.replicas" | "streams.num.warmup.replicas" => [false, true],
            "streams.task.offset.interval.ms" => [true, false],
            _ => [true, true],
        };
        let exist = bound_keys(name).map(|key| ConfigDefinition::broker().get(&key).is_some());
        assert_eq!(exist, expected, "{name}");
    }
}

#[test]
fn values_beyond_the_nodes_bounds_are_refused() {
    for (key, text, message) in [
        (
            "consumer.session.timeout.ms",
            "1",
            "consumer.session.timeout.ms must be in the range 45000 to 60000 inclusive.",
        ),
        (
            "consumer.heartbeat.interval.ms",
            "100000",
            "consumer.heartbeat.interval.ms must be in the range 5000 to 15000 inclusive.",
        ),
        (
            "consumer.session.timeout.ms",
            "x",
            "Invalid value x for configuration consumer.session.timeout.ms: Not a number of type INT",
        ),
        (
            "share.delivery.count.limit",
            "1",
            "Invalid value 1 for configuration share.delivery.count.limit: Value must be at least 2",
        ),
        (
            "share.partition.max.record.locks",
            "2147483647",
            "share.partition.max.record.locks must be in the range 100 to 4000 inclusive.",
        ),
        (
            "streams.num.standby.replicas",
            "3",
            "streams.num.standby.replicas must be less than or equal to 2",
        ),
        (
            "streams.task.offset.interval.ms",
            "1",
            "streams.task.offset.interval.ms must be greater than or equal to 15000",
        ),
        (
            "streams.assignor.name",
            "nope",
            "streams.assignor.name 'nope' is not a registered task assignor. Registered assignors are: [sticky].",
        ),
        (
            "streams.rack.aware.assignment.tags",
            "a,a",
            "streams.rack.aware.assignment.tags must not contain duplicate tag keys.",
        ),
        (
            "share.isolation.level",
            "x",
            "Invalid value x for configuration share.isolation.level: String must be one of: read_committed, read_uncommitted",
        ),
        ("nope", "1", "Unknown group config name: nope"),
        (
            "errors.deadletterqueue.topic.name",
            "__x",
            "errors.deadletterqueue.topic.name: DLQ topic name must not start with '__'",
        ),
    ] {
        assert_eq!(validate(&[(key, text)]), Err(message.to_owned()), "{key}={text}");
    }
}

#[test]
fn resets_are_earliest_latest_or_a_duration_back() {
    for good in [
        "earliest",
        "latest",
        "by_duration:PT1H",
        "by_duration:p1dt2h3m4.5s",
        "by_duration:PT0S",
        "by_duration:P2D",
    ] {
        assert_eq!(validate(&[("share.auto.offset.reset", good)]), Ok(()), "{good}");
    }
    for bad in [
        "nope",
        "by_duration:",
        "by_duration:PXX",
        "by_duration:-PT1H",
        "by_duration:P",
        "by_duration:PT",
        "by_duration:PT1H1D",
        "by_duration:PT1.5H",
    ] {
        let message = format!(
            "Invalid value {bad} for configuration share.auto.offset.reset: Invalid value `{bad}` for configuration \
             share.auto.offset.reset. The value must be either 'earliest', 'latest' or of the format \
             'by_duration:<PnDTnHnMn.nS>'."
        );
        assert_eq!(validate(&[("share.auto.offset.reset", bad)]), Err(message));
    }
}

#[test]
fn values_within_the_bounds_are_taken() {
    for entries in [
        &[
            ("consumer.session.timeout.ms", "45000"),
            ("consumer.heartbeat.interval.ms", "15000"),
        ][..],
        &[("consumer.assignment.interval.ms", "0")],
        &[
            ("share.auto.offset.reset", "by_duration:PT1H"),
            ("share.isolation.level", "read_committed"),
        ],
        &[
            ("streams.num.warmup.replicas", "20"),
            ("streams.rack.aware.assignment.tags", "a,b"),
        ],
        &[],
    ] {
        assert_eq!(validate(entries), Ok(()), "{entries:?}");
    }
}

#[test]
fn session_has_to_outlast_a_heartbeat() {
    let config = KafkaConfig::development_with(&[
        ("group.consumer.min.session.timeout.ms", "1000"),
        ("group.consumer.session.timeout.ms", "45000"),
    ])
    .unwrap();
    let settings: BTreeMap<String, String> =
        [("consumer.session.timeout.ms".to_owned(), "5000".to_owned())].into();
    let refused = validate_group_config(&config, &settings).map_err(|error| error.to_string());
    assert_eq!(
        refused,
        Err("consumer.session.timeout.ms must be greater than consumer.heartbeat.interval.ms".to_owned())
    );
}

#[test]
fn assignment_interval_beyond_its_bounds_is_refused_when_new_and_capped_when_stored() {
    let file = KafkaConfig::development_defaults().unwrap();
    for kind in ["consumer", "share", "streams"] {
        let key = format!("group.{kind}.assignment.interval.ms");
        let stored = BTreeMap::from([(key.clone(), "3600000".to_owned())]);
        let refusal = crate::dynamic_config::validate_change(&file, &stored, false).err();
        let expected = format!("{key} must be less than or equal to group.{kind}.max.assignment.interval.ms");
        assert_eq!(refusal.map(|error| error.to_string()), Some(expected));
        let effective = crate::dynamic_config::effective(&file, &stored, &BTreeMap::new());
        assert_eq!(effective.config.get::<i32>(&key).unwrap(), 15_000);
        assert_eq!(effective.left_out.len(), 1);
    }
}

const STICKY_CLASS: (&str, &str) = (
    "group.streams.assignors",
    "org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor",
);

#[test]
fn group_chooses_an_assignor_by_its_name_even_if_the_node_names_its_class() {
    let config = KafkaConfig::development_with(&[STICKY_CLASS]).unwrap();
    for (name, is_valid) in [("sticky", true), (STICKY_CLASS.1, false)] {
        let own = BTreeMap::from([("streams.assignor.name".to_owned(), name.to_owned())]);
        assert_eq!(validate_group_config(&config, &own).is_ok(), is_valid);
    }
}

#[test]
fn group_is_described_with_parsed_values_and_the_internal_keys_that_the_node_sets() {
    let config =
        KafkaConfig::development_with(&[STICKY_CLASS, ("group.streams.acceptable.recovery.lag", "07")]);
    let own = BTreeMap::from([("share.renew.acknowledge.enable".to_owned(), "TRUE".to_owned())]);
    let described = crate::describe::group_configs(&config.unwrap(), &own);
    let keys = [
        "share.renew.acknowledge.enable",
        "streams.assignor.name",
        "streams.acceptable.recovery.lag",
    ];
    let values = keys.map(|key| described.iter().find(|it| it.name == key)?.value.as_deref());
    assert_eq!(values, ["true", "sticky", "7"].map(Some));
}
