//! Tests of the rules of apache/kafka and cp-kafka.

use super::super::{described, settings};
use super::*;
use kavka_config::KafkaConfig;

const MOUNTED: &str = "/mnt/shared/config/server.properties";

fn properties(variables: &[(&str, &str)]) -> Settings {
    described(variables, &[]).unwrap().properties
}

#[test]
fn variables_mapped_to_keys_by_the_images_rules() {
    for (name, key) in [
        ("KAFKA_NODE_ID", Some("node.id")),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS", Some("controller.quorum.voters")),
        ("KAFKA_X__Y", Some("x_y")),
        ("KAFKA_X___Y", Some("x-y")),
        (
            "KAFKA_LISTENER_NAME_MY___NET_SSL_KEY_PASSWORD",
            Some("listener.name.my-net.ssl.key.password"),
        ),
        ("KAFKA_A____B", Some("a-.b")),
        ("KAFKA_HEAP_OPTS", None),
        ("KAFKA_JVM_PERFORMANCE_OPTS", None),
        ("KAFKA_GC_LOG_OPTS", None),
        ("KAFKA_JMX_OPTS", None),
        ("KAFKA_LOG4J_OPTS", None),
        ("KAFKA_OPTS", None),
        ("KAFKA_DEBUG", None),
        ("KAFKA_", None),
        ("KAFKA_PORT", None),
        ("KAFKA_PORT_9092_TCP", None),
        ("KAFKA_SERVICE_HOST", None),
        ("PATH", None),
        ("CLUSTER_ID", None),
    ] {
        assert_eq!(key_of_variable(name).as_deref(), key, "{name}");
    }
}

#[test]
fn stores_and_passwords_come_from_the_folder_of_secrets() {
    let given = [
        ("KAFKA_SSL_KEYSTORE_FILENAME", "node.jks"),
        ("KAFKA_SSL_KEY_CREDENTIALS", "key"),
    ];
    assert!(described(&given, &[]).is_err());
    let node = described(&given, &[("/etc/kafka/secrets/key", "changeit\r\n")]).unwrap();
    let expected = [
        ("ssl.key.password", "changeit"),
        ("ssl.keystore.location", "/etc/kafka/secrets/node.jks"),
    ];
    assert_eq!(node.properties, settings(&expected));
    assert!(node.warnings.is_empty());
}

#[test]
fn single_node_runs_unless_a_key_of_kafka_is_set() {
    for (name, value) in [
        ("PATH", "/bin"),
        ("KAFKA_KAVKA_METRICS_LISTENER", ":9404"),
        ("KAFKA_ADVERTISED_LISTENERS", ""),
    ] {
        let node = properties(&[(name, value)]);
        assert_eq!(
            node.contains_key("kavka.metrics.listener"),
            name.contains("KAVKA")
        );
        let config = KafkaConfig::from_properties(node).unwrap();
        assert!(config.is_broker() && config.is_controller());
        assert_eq!(config.listeners[0].host, "");
        assert_eq!(config.advertised_broker_listeners[0].host, "localhost");
    }
    assert_eq!(
        properties(&[("KAFKA_NODE_ID", "7")]),
        settings(&[("node.id", "7")])
    );
}

#[test]
fn variables_go_over_a_mounted_file_and_replace_the_default_file() {
    let (file, id) = ("node.id=3\nlog.dirs=/data", [("KAFKA_NODE_ID", "7")]);
    let with = |variables: &[(&str, &str)], path| described(variables, &[(path, file)]).unwrap().properties;
    assert_eq!(
        with(&id, MOUNTED),
        settings(&[("node.id", "7"), ("log.dirs", "/data")])
    );
    assert_eq!(with(&id, DEFAULT_PROPERTIES), settings(&[("node.id", "7")]));
    assert_eq!(
        with(&[], DEFAULT_PROPERTIES),
        settings(&[("node.id", "3"), ("log.dirs", "/data")])
    );
}

#[test]
fn only_variables_for_kavkas_keys_go_over_the_file_of_the_command_line() {
    let container = Container {
        variables: &settings(&[
            ("KAFKA_NODE_ID", "7"),
            ("KAFKA_KAVKA_AUTO_FORMAT_ENABLE", "false"),
        ]),
        files: &settings(&[("/given", "node.id=3\nkavka.auto.format.enable=true")]),
    };
    assert_eq!(
        container.describe(Some(Path::new("/given"))).unwrap().properties,
        settings(&[("node.id", "3"), ("kavka.auto.format.enable", "false")])
    );
}

#[test]
fn changed_value_is_named_but_not_shown_and_the_switch_keeps_it() {
    let password = ("KAFKA_SSL_KEY_PASSWORD", r"top\\secret");
    let node = described(&[password, ("KAFKA_NODE_ID", "1")], &[]).unwrap();
    assert_eq!(node.properties["ssl.key.password"], r"top\secret");
    let [warning] = node.warnings.as_slice() else {
        panic!("{:?}", node.warnings)
    };
    assert!(
        warning.contains(password.0) && !warning.contains("secret"),
        "{warning}"
    );
    let node = described(&[password, ("KAVKA_LITERAL_VARIABLES", "true")], &[]).unwrap();
    assert_eq!(node.properties["ssl.key.password"], password.1);
    assert!(node.warnings.is_empty());
    let refusal = described(&[(password.0, r"secret\up")], &[]).err().unwrap().0;
    assert!(
        refusal.contains(password.0) && !refusal.contains("secret"),
        "{refusal}"
    );
}

#[test]
fn variables_for_other_images_change_nothing() {
    let given = [
        ("KAFKA_PROCESS_ROLES", "broker"),
        ("KAFKA_CFG_PROCESS_ROLES", "controller"),
        ("KAFKA_CLUSTER_ID", "other"),
        ("KAFKA_CONFLUENT_BALANCER_ENABLE", "false"),
    ];
    let node = described(&given, &[]).unwrap();
    assert_eq!(node.properties["process.roles"], "broker");
    assert_eq!(node.cluster_id.as_deref(), Some(DEFAULT_CLUSTER_ID));
    assert!(!node.properties.contains_key("confluent.balancer.enable"));
    assert!(node.warnings[0].contains("confluent.balancer.enable"));
}

#[test]
fn broker_without_listeners_binds_what_it_advertises() {
    let node = properties(&[("KAFKA_ADVERTISED_LISTENERS", "A://h:1,B://[::1]:2")]);
    assert_eq!(node["listeners"], "A://0.0.0.0:1,B://0.0.0.0:2");
    let both = [
        ("KAFKA_ADVERTISED_LISTENERS", "A://h:1"),
        ("KAFKA_LISTENERS", "A://:7"),
    ];
    assert_eq!(properties(&both)["listeners"], "A://:7");
}

#[test]
fn cluster_of_the_images_documentation_starts() {
    let node = properties(&[
        ("KAFKA_NODE_ID", "1"),
        (
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
            "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
        ),
        (
            "KAFKA_ADVERTISED_LISTENERS",
            "PLAINTEXT_HOST://localhost:9092,PLAINTEXT://broker:19092",
        ),
        ("KAFKA_PROCESS_ROLES", "broker,controller"),
        ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "1"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@broker:29093"),
        (
            "KAFKA_LISTENERS",
            "CONTROLLER://:29093,PLAINTEXT_HOST://:9092,PLAINTEXT://:19092",
        ),
        ("KAFKA_INTER_BROKER_LISTENER_NAME", "PLAINTEXT"),
        ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
        ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0"),
        ("KAFKA_LOG_DIRS", "/tmp/kraft-combined-logs"),
    ]);
    let config = KafkaConfig::from_properties(node).unwrap();
    assert_eq!(config.group_initial_rebalance_delay_ms, 0);
    assert_eq!(config.advertised_broker_listeners.len(), 2);
}
