use super::*;
use crate::dynamic_config::validate_change;
use crate::topic_config::validate_topic_config;

fn settings(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    pairs
        .map(|(key, text)| (key.to_owned(), text.to_owned()))
        .collect()
}

fn node() -> KafkaConfig {
    KafkaConfig::development_with(&[(tiering::STORAGE_URL, "/bucket")]).unwrap()
}

#[test]
fn tiered_topic_is_checked_with_kafkas_messages() {
    let validate = |text: &str| {
        let overrides = settings(&format!("remote.storage.enable=true {text}"));
        validate_topic_config(&node(), &BTreeMap::new(), &overrides).map_err(|error| error.to_string())
    };
    for text in [
        "",
        "cleanup.policy=",
        "retention.ms=-1 local.retention.ms=-1 remote.copy.lag.ms=5",
        "local.retention.bytes=5",
    ] {
        assert_eq!(validate(text), Ok(()), "{text}");
    }
    for (text, start) in [
        (
            "cleanup.policy=delete,compact",
            "Remote log storage only supports topics with cleanup.policy=delete or",
        ),
        (
            "local.retention.ms=-1",
            "Invalid value -1 for configuration local.retention.ms: Value must not be -1 as retention.ms value is set as 604800000.",
        ),
        (
            "retention.bytes=4 local.retention.bytes=5",
            "Invalid value 5 for configuration local.retention.bytes: Value must not be more than retention.bytes property value: 4",
        ),
        (
            "retention.ms=4 remote.copy.lag.ms=5",
            "Invalid value 5 for configuration remote.copy.lag.ms: Value must not exceed local.retention.ms (effective value: 4)",
        ),
        (
            "remote.log.copy.disable=true local.retention.ms=5",
            "When `remote.log.copy.disable` is set to true, the `local.retention.ms` and `retention.ms` must be set",
        ),
    ] {
        let message = validate(text).unwrap_err();
        assert!(message.starts_with(start), "{message}");
    }
}

#[test]
fn tiering_is_switched_off_only_together_with_the_deletion() {
    let switch =
        |text| validate_topic_config(&node(), &settings("remote.storage.enable=true"), &settings(text));
    assert!(switch("remote.storage.enable=false").is_err() && switch("").is_err());
    assert_eq!(switch("remote.log.delete.on.disable=true"), Ok(()));
}

#[test]
fn dynamic_limits_must_fit_each_other() {
    let change = |text| {
        validate_change(&node(), &settings(text), false)
            .map(drop)
            .map_err(|it| it.to_string())
    };
    assert_eq!(
        change("log.local.retention.ms=5 log.remote.copy.lag.ms=5"),
        Ok(())
    );
    for (text, part) in [
        (
            "log.retention.ms=4 log.local.retention.ms=5",
            "more than log.retention.ms property value: 4",
        ),
        (
            "log.local.retention.bytes=4 log.remote.copy.lag.bytes=5",
            "exceed log.local.retention.bytes (effective value: 4)",
        ),
        (
            "remote.log.manager.copier.thread.pool.size=21",
            "greater than double the current value 10",
        ),
    ] {
        assert!(change(text).unwrap_err().contains(part), "{text}");
    }
}

#[test]
fn other_managers_are_refused_without_the_advice_to_remove_the_key() {
    for (key, built_in) in [STORAGE_MANAGER, METADATA_MANAGER] {
        let load = |class| KafkaConfig::development_with(&[(tiering::SYSTEM_ENABLE, "true"), (key, class)]);
        assert!(load(built_in).unwrap().warnings().is_empty());
        let message = load("a.B").unwrap_err().to_string();
        assert!(
            message.contains("with Apache Kafka") && !message.contains("remove"),
            "{message}"
        );
    }
}
