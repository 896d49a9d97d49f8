//! Tests of the advice to a container that names ZooKeeper. `docker/tests/zookeeper` runs what it yields.

use super::super::settings;
use super::*;
use kavka_config::KafkaConfig;

type Pairs<'a> = &'a [(&'a str, &'a str)];

const ZOOKEEPER: (&str, &str) = ("KAFKA_ZOOKEEPER_CONNECT", "zookeeper:2181");
const AUTHORIZER: (&str, &str) = (
    "KAFKA_AUTHORIZER_CLASS_NAME",
    "kafka.security.authorizer.AclAuthorizer",
);
const VOLUMES: (&str, &str) = (
    "/proc/self/mountinfo",
    "2 1 8:1 /a /kafka rw - ext4 /dev/a rw\n3 1 8:1 /b /my\\040disk rw - ext4 /dev/a rw",
);

/// What the container is told, which is nothing if it gets the message for any configuration.
fn message(variables: Pairs, files: Pairs) -> String {
    let container = Container {
        variables: &settings(&[&[ZOOKEEPER], variables].concat()),
        files: &settings(files),
    };
    let refusal = check(&container, &container.describe(None).unwrap(), false).err();
    refusal.map(|refusal| refusal.0).unwrap_or_default()
}

/// The properties of the container after it has followed the advice.
fn followed(variables: Pairs, files: Pairs) -> Settings {
    let container = Container {
        variables: &settings(&[&[ZOOKEEPER], variables].concat()),
        files: &settings(files),
    };
    let changed = Container {
        variables: &Advice::of(&container).unwrap().applied_to(container.variables),
        files: container.files,
    };
    let properties = changed.describe(None).unwrap().properties;
    KafkaConfig::from_properties(properties.clone()).unwrap();
    properties
}

#[test]
fn controller_gets_a_name_and_a_port_that_nothing_else_has() {
    let variables = [
        ("KAFKA_LISTENERS", "controller://:9093,B://b:9094"),
        ("KAFKA_ADVERTISED_LISTENERS", "B://b:9095"),
        (
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
            "CONTROLLER:PLAINTEXT,B:PLAINTEXT",
        ),
        ("KAFKA_OPTS", "-javaagent:prometheus.jar=9096:rules.yml"),
        ("KAFKA_BROKER_ID", "-1"),
    ];
    let node = followed(&variables, &[]);
    assert_eq!(
        node["listeners"],
        "controller://:9093,B://b:9094,CONTROLLER2://127.0.0.1:9097"
    );
    assert_eq!(node["controller.quorum.voters"], "1@127.0.0.1:9097");
    assert_eq!(node["inter.broker.listener.name"], "B");
}

#[test]
fn hosts_and_ports_of_old_releases_become_listeners() {
    let variables = [("KAFKA_ADVERTISED_HOST_NAME", "laptop"), ("KAFKA_PORT", "9093")];
    let node = followed(&variables, &[VOLUMES]);
    assert_eq!(node["listeners"], "PLAINTEXT://:9093,CONTROLLER://127.0.0.1:9094");
    assert_eq!(node["advertised.listeners"], "PLAINTEXT://laptop:9093");
    assert_eq!(node["log.dirs"], "/kafka/kafka-logs");
    let node = followed(&[("KAFKA_PORT", "tcp://10.0.0.1:9092")], &[]);
    assert!(node["listeners"].starts_with("PLAINTEXT://:9092,"));
}

#[test]
fn folder_that_cannot_be_written_is_given_up_only_if_it_is_on_no_volume() {
    let (named, closed) = ([("KAFKA_LOG_DIRS", "/kafka/logs")], ("/kafka", "read-only"));
    assert!(!followed(&named, &[closed]).contains_key("log.dirs"));
    assert_eq!(followed(&named, &[closed, VOLUMES])["log.dirs"], "/kafka/logs");
    assert!(message(&named, &[closed, VOLUMES]).contains("chown"));
}

#[test]
fn variables_keep_the_spelling_of_the_old_image() {
    let bitnami = [
        ("KAFKA_CFG_LISTENERS", "PLAINTEXT://:1"),
        ("KAFKA_LISTENERS", "PLAINTEXT://:2"),
    ];
    assert!(message(&bitnami, &[]).contains("- KAFKA_CFG_PROCESS_ROLES=broker,controller\n"));
    assert!(followed(&bitnami, &[])["listeners"].starts_with("PLAINTEXT://:2,"));
    let stray = [
        ("KAFKA_CFG_NUM_PARTITIONS", "2"),
        ("KAFKA_COMPRESSION_TYPE", "lz4"),
    ];
    assert!(message(&stray, &[]).contains(" KAFKA_PROCESS_ROLES: broker,controller\n"));
    assert_eq!(followed(&stray, &[])["compression.type"], "lz4");
}

#[test]
fn no_client_becomes_a_super_user() {
    let with = |listeners: &'static str, more: Pairs<'static>| {
        let users = ("KAFKA_SUPER_USERS", "User:admin");
        [&[AUTHORIZER, users, ("KAFKA_LISTENERS", listeners)], more].concat()
    };
    let required = ("KAFKA_SSL_CLIENT_AUTH", "required");
    let node = followed(
        &with("SASL_SSL://:1,SSL://:2", &[("KAFKA_SSL_CLIENT_AUTH", "required")]),
        &[],
    );
    assert_eq!(node["super.users"], "User:admin;User:ANONYMOUS");
    let node = followed(
        &with(
            "PLAINTEXT://:1",
            &[("KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "true")],
        ),
        &[],
    );
    assert_eq!(node["super.users"], "User:admin");
    assert_eq!(message(&with("SASL_SSL://:1,PLAINTEXT://:2", &[]), &[]), "");
    let mut optional = with(
        "SSL://:1",
        &[("KAFKA_LISTENER_NAME_SSL_SSL_CLIENT_AUTH", "requested")],
    );
    optional.push(required);
    assert_eq!(message(&optional, &[]), "");
}

#[test]
fn variables_that_would_not_work_or_would_drop_a_guard_are_not_advised() {
    for variables in [
        &[("KAFKA_AUTHORIZER_CLASS_NAME", "com.example.Authorizer")][..],
        &[AUTHORIZER, ("KAFKA_CFG_LISTENERS", "PLAINTEXT://:1")],
        &[("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER")],
        &[("KAFKA_LISTENERS", "PLAINTEXT://:1 ssl.key.password=hunter2")],
        &[("KAFKA_ADVERTISED_HOST_NAME", "a ssl.key.password=hunter2")],
    ] {
        assert_eq!(message(variables, &[]), "", "{variables:?}");
    }
    let file = ("/bitnami/kafka/config/server.properties", "zookeeper.connect=a:1");
    assert_eq!(message(&[("KAVKA_STANDS_IN_FOR", "bitnami")], &[file]), "");
}

#[test]
fn folder_that_may_hold_data_prevents_the_advice() {
    let named = [
        ("KAFKA_LOG_DIRS", "/first,/second"),
        ("KAFKA_CFG_LOG_DIR", "/third"),
    ];
    for file in [
        ("/second/orders-0/00000000000000000000.log", ""),
        ("/third/meta.properties", ""),
        ("/var/lib/kafka/data/1/meta.properties", ""),
        ("/bitnami/kafka/data/meta.properties", ""),
        ("/tmp/kafka-logs", "locked"),
        ("/kafka/kafka-logs-0123abcd/meta.properties", ""),
        ("/my disk/a/b/c/meta.properties", ""),
        ("/my disk", "locked"),
    ] {
        let message = message(&named, &[VOLUMES, file]);
        assert!(message.contains("may hold this broker's data"), "{file:?}");
        assert!(!message.contains("PROCESS_ROLES"), "{message}");
    }
    let no_data = [
        VOLUMES,
        ("/first/.gitkeep", ""),
        ("/second/lost+found", "locked"),
        ("/my disk/scripts/start.sh", ""),
    ];
    assert!(message(&named, &no_data).contains("NEW, EMPTY cluster of ONE node"));
}

#[test]
fn volume_that_the_image_partly_hides_prevents_the_advice() {
    let mounts = "1 0 8:1 /kafka /var/lib/kafka rw - ext4 /dev/a rw\n\
                  2 1 8:1 /volumes/new/_data /var/lib/kafka/data rw - ext4 /dev/a rw";
    assert!(message(&[], &[(VOLUMES.0, mounts)]).contains("may hold this broker's data"));
}
