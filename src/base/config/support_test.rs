use super::*;
use crate::listeners::LISTENER_LIMITS;

fn load(overrides: &[(&str, &str)]) -> Result<KafkaConfig, String> {
    KafkaConfig::development_with(overrides).map_err(|error| error.to_string())
}

#[test]
fn every_named_key_is_in_the_table_and_in_one_list() {
    for key in ACTED_ON {
        assert!(ConfigDefinition::broker().get(key).is_some(), "{key}");
        assert!(!REFUSED.iter().any(|refused| refused.key == *key), "{key}");
    }
    for refused in REFUSED {
        assert!(
            ConfigDefinition::broker().get(refused.key).is_some(),
            "{}",
            refused.key
        );
    }
}

#[test]
fn key_that_weakens_when_neglected_refuses_to_start() {
    for (key, text) in [
        ("authorizer.class.name", "com.example.Authorizer"),
        ("principal.builder.class", "a.B"),
        ("client.quota.callback.class", "a.B"),
        ("listener.name.a.ssl.provider", "SunPKCS11-NSS-FIPS"),
        ("metric.reporters", "a.B"),
        (
            "metric.reporters",
            "org.apache.kafka.common.metrics.JmxReporter,a.B",
        ),
    ] {
        let message = load(&[(key, text)]).unwrap_err();
        assert!(
            message.contains(&format!("Invalid value {text} for configuration {key}: ")),
            "{message}"
        );
    }
}

#[test]
fn limit_of_a_listener_must_be_a_count() {
    for key in LISTENER_LIMITS {
        let name = format!("listener.name.plaintext.{key}");
        assert!(load(&[(&name, "10")]).is_ok());
        assert!(load(&[(&name, "many")]).unwrap_err().contains(key));
    }
}

#[test]
fn harmless_values_of_refused_keys_start() {
    for (key, text) in [
        ("authorizer.class.name", ""),
        ("ssl.provider", "SunJSSE"),
        ("metric.reporters", ""),
        ("metric.reporters", "org.apache.kafka.common.metrics.JmxReporter"),
    ] {
        assert!(load(&[(key, text)]).is_ok(), "{key}={text}");
    }
}

#[test]
fn keys_without_effect_warned_of_once_and_unknown_keys_by_name() {
    let config = load(&[
        ("num.io.threads", "4"),
        ("background.threads", "5"),
        ("num.network.threads", "3"),
        ("zookeeper.connect", "localhost"),
        ("listener.name.plaintext.num.network.threads", "5"),
    ])
    .unwrap();
    assert_eq!(
        config.warnings(),
        [
            "Unknown configuration zookeeper.connect is ignored: Apache Kafka 4.4 has no such key.",
            "Configurations that kavka accepts but does not act on: background.threads, \
             listener.name.plaintext.num.network.threads, num.io.threads.",
        ]
    );
    assert!(KafkaConfig::development_defaults().unwrap().warnings().is_empty());
}

#[test]
fn chosen_retention_that_a_finer_unit_overrules_is_named() {
    let stock = ("log.retention.hours", "168");
    let config = load(&[stock, ("log.retention.minutes", "600"), ("log.retention.ms", "5")]).unwrap();
    assert_eq!(
        config.warnings(),
        ["Configuration log.retention.minutes is ignored: log.retention.ms overrules it."]
    );
}

/// The code of kavka but this module and the tests.
fn other_code() -> String {
    fn read(dir: &std::path::Path, text: &mut String) {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_str().unwrap().to_owned();
            if path.is_dir() && name != "config" {
                read(&path, text);
            } else if name.ends_with(".rs") && !name.ends_with("_test.rs") {
                text.push_str(&std::fs::read_to_string(&path).unwrap());
            }
        }
    }
    let mut text = String::new();
    read(&kavka_test_support::repository().join("src"), &mut text);
    text
}

fn reads(code: &str, field: &str) -> bool {
    let field = format!(".{field}");
    code.match_indices(&field).any(|(index, _)| {
        let next = code[index + field.len()..].chars().next();
        next.is_none_or(|next| !next.is_ascii_alphanumeric() && next != '_' && next != '(')
    })
}

/// The warning at start tells the truth: what the code reads is never said to be without effect.
#[test]
fn keys_that_the_code_reads_are_listed_as_acted_on() {
    let code = other_code();
    let mut read = 0;
    for field in super::super::kafka_config::FIELD_NAMES
        .iter()
        .filter(|field| reads(&code, field))
    {
        let key = super::super::kafka_config::key_of_field(field);
        assert!(
            ACTED_ON.contains(&key.as_str()),
            "{key} is read, but not in ACTED_ON"
        );
        read += 1;
    }
    assert!(read > 20, "only {read} fields are read at all");
}

#[test]
fn common_mistakes_are_named() {
    for (key, value, part) in [
        (
            "node.id",
            "\"1\"",
            "node.id: Not a number of type INT (the quotes are part of",
        ),
        (
            "listeners",
            "'PLAINTEXT://:1'",
            "the quotes are part of the value of listeners",
        ),
        ("num.partitions", "3 # three", "the comment is part of the value"),
        (
            "log.cleaner.threads",
            "0",
            "log.cleaner.threads must be at least 1",
        ),
        ("log.dirs", "/d,/d/", "the directory /d/ twice"),
    ] {
        let message = load(&[(key, value)]).unwrap_err();
        assert!(message.contains(part), "{message}");
    }
    let warnings = load(&[("log.dirs", "\"/d\""), ("retention.ms", "1")])
        .unwrap()
        .warnings();
    assert!(warnings[0].contains("the quotes are part of the value of log.dirs"));
    assert!(warnings[1].contains("the node's is log.retention.ms"));
}

#[test]
fn only_the_built_in_plug_in_for_topology_descriptions_is_accepted() {
    let built_in = "org.apache.kafka.server.streams.InMemoryTopologyDescriptionPlugin";
    let config = load(&[(DESCRIPTION_PLUGIN, built_in)]).unwrap();
    assert!(config.warnings().is_empty() && neglected(config.file_properties()).is_empty());
    assert!(
        load(&[(DESCRIPTION_PLUGIN, "a.B")])
            .unwrap_err()
            .contains("would not run")
    );
}

#[test]
fn heartbeat_interval_must_be_below_the_session_timeout() {
    for kind in ["consumer", "share", "streams"] {
        let [min, session] = ["min.", ""].map(|min| format!("group.{kind}.{min}session.timeout.ms"));
        assert!(load(&[(&min, "1"), (&session, "5001")]).is_ok());
        assert_eq!(
            load(&[(&min, "1"), (&session, "5000")]).unwrap_err(),
            format!("group.{kind}.heartbeat.interval.ms must be less than {session}")
        );
    }
}

#[test]
fn password_that_has_slipped_out_of_its_line_is_not_shown() {
    let joined = load(&[("num.partitions", "1 ssl.key.password=confidential")]).unwrap_err();
    assert!(joined.contains("1 ssl.key.password=[hidden] for"), "{joined}");
    let warnings = load(&[("ssl.key.password", ""), ("confidential", "")])
        .unwrap()
        .warnings();
    assert!(warnings.len() == 1 && !warnings[0].contains("confidential"));
}

#[test]
fn refusal_of_a_java_reporter_names_the_key_that_accepts_the_loss() {
    let waiver = (REPORTERS_ALLOWED, "true");
    for key in REPORTER_KEYS {
        let message = load(&[(key, "a.B")]).unwrap_err();
        assert!(
            message.contains(&format!("{REPORTERS_ALLOWED}=true")),
            "{message}"
        );
        let warnings = load(&[(key, "a.B"), waiver]).unwrap().warnings();
        assert!(matches!(&warnings[..], [only] if only.contains("do not run") && only.contains(key)));
    }
    assert!(load(&[("create.topic.policy.class.name", "a.B"), waiver]).is_err());
}

#[test]
fn assignor_that_is_left_out_is_warned_of() {
    let assignors = "org.apache.kafka.coordinator.group.assignor.UniformAssignor,a.B,range";
    let warnings = load(&[("group.consumer.assignors", assignors)])
        .unwrap()
        .warnings();
    assert!(matches!(&warnings[..], [only] if only.starts_with("The assignor a.B ")));
}
