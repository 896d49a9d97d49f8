//! Tests of the rules of bitnami/kafka, with its logins and certificates.

use super::super::{described, settings};
use super::*;
use kavka_config::KafkaConfig;

type Pairs<'a> = &'a [(&'a str, &'a str)];

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const USERS: Pairs = &[
    ("KAFKA_CLIENT_USERS", "app, report"),
    ("KAFKA_CLIENT_PASSWORDS_FILE", "/run/passwords"),
    ("KAFKA_INTER_BROKER_USER", "broker"),
    ("KAFKA_INTER_BROKER_PASSWORD", "b"),
    ("KAFKA_CONTROLLER_PASSWORD", "c"),
    ("KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL", "SCRAM-SHA-512"),
    ("KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL", "PLAIN"),
];
const PASSWORDS: (&str, &str) = ("/run/passwords", "a\"1;r\r\n");

/// A node whose three listeners speak `protocol`.
fn node(protocol: &str, more: Pairs, files: Pairs) -> Result<Description, CliError> {
    let map = format!("CLIENT:{protocol},INTERNAL:{protocol},CONTROLLER:{protocol}");
    let variables = [
        ("KAFKA_CFG_NODE_ID", "0"),
        ("KAFKA_CFG_PROCESS_ROLES", "controller,broker"),
        (
            "KAFKA_CFG_LISTENERS",
            "CLIENT://:9092,INTERNAL://:9094,CONTROLLER://:9093",
        ),
        ("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", &map),
        ("KAFKA_CFG_CONTROLLER_QUORUM_VOTERS", "0@kafka:9093"),
        ("KAFKA_CFG_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
        ("KAFKA_CFG_INTER_BROKER_LISTENER_NAME", "INTERNAL"),
        ("KAFKA_KRAFT_CLUSTER_ID", "id"),
    ];
    described(&[&variables[..], more].concat(), files)
}

fn refusal(protocol: &str, more: Pairs, files: Pairs) -> String {
    node(protocol, more, files).err().unwrap().0
}

#[test]
fn variables_go_on_top_of_the_stock_file() {
    let more = [
        ("KAFKA_CFG_NUM_PARTITIONS", "2"),
        ("KAFKA_NUM_PARTITIONS", "3"),
        ("KAFKA_MIN_INSYNC_REPLICAS", "2"),
        ("KAFKA_KAVKA_METRICS_LISTENER", ":9404"),
        ("KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_PROTOCOL", "TLSv1.3"),
    ];
    let node = node("PLAINTEXT", &more, &[]).unwrap();
    for (key, value) in [
        ("num.partitions", "3"),
        ("offsets.topic.replication.factor", "1"),
        ("kavka.metrics.listener", ":9404"),
        ("listener.name.sasl_ssl.ssl.protocol", "TLSv1.3"),
    ] {
        assert_eq!(node.properties[key], value);
    }
    assert!(!node.properties.contains_key("min.insync.replicas"));
    assert!(node.warnings[0].contains("KAFKA_MIN_INSYNC_REPLICAS"));
    assert_eq!(node.cluster_id.as_deref(), Some("id"));
    assert!(node.scram_users.is_empty());
    KafkaConfig::from_properties(node.properties).unwrap();
}

#[test]
fn missing_roles_are_named_by_their_variable() {
    let node = described(&[("KAFKA_CFG_NUM_PARTITIONS", "2")], &[]).unwrap();
    assert!(
        check_complete(&node.properties)
            .unwrap_err()
            .0
            .contains("KAFKA_CFG_PROCESS_ROLES")
    );
}

#[test]
fn each_listener_admits_only_its_own_users() {
    let node = node("SASL_PLAINTEXT", USERS, &[PASSWORDS]).unwrap();
    let entry =
        |listener: &str| &node.properties[&format!("listener.name.{listener}.plain.sasl.jaas.config")];
    assert_eq!(
        *entry("client"),
        format!(r#"{PLAIN} user_app="a\"1" user_report="r";"#)
    );
    assert_eq!(
        *entry("internal"),
        format!(r#"{PLAIN} password="b" user_app="a\"1" user_broker="b" user_report="r" username="broker";"#)
    );
    assert_eq!(
        *entry("controller"),
        format!(r#"{PLAIN} password="c" user_controller_user="c" username="controller_user";"#)
    );
    assert_eq!(
        node.properties["listener.name.controller.sasl.enabled.mechanisms"],
        "PLAIN"
    );
    let users = node
        .scram_users
        .iter()
        .map(|user| format!("{} {}", user.mechanism.name(), user.name));
    assert_eq!(
        users.collect::<Vec<_>>().join(","),
        "SCRAM-SHA-256 app,SCRAM-SHA-256 report,SCRAM-SHA-512 app,SCRAM-SHA-512 report,SCRAM-SHA-512 broker"
    );
    let client = node.client_properties.as_ref().unwrap();
    assert_eq!(client["sasl.mechanism"], "SCRAM-SHA-512");
    assert!(client["sasl.jaas.config"].contains("username=\"app\""));
    assert!(node.warnings.is_empty(), "{:?}", node.warnings);
}

#[test]
fn own_entries_win() {
    let own = [
        ("KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL", "PLAIN"),
        ("KAFKA_CLIENT_PASSWORDS", "a"),
        ("KAFKA_CFG_LISTENER_NAME_CLIENT_PLAIN_SASL_JAAS_CONFIG", "mine"),
        ("KAFKA_INTER_BROKER_PASSWORD", "b"),
        ("KAFKA_CONTROLLER_PASSWORD", "c"),
    ];
    let with_entry = node("SASL_PLAINTEXT", &own, &[]).unwrap();
    assert_eq!(
        with_entry.properties["listener.name.client.plain.sasl.jaas.config"],
        "mine"
    );

    let jaas = [("/bitnami/kafka/config/kafka_jaas.conf", "")];
    let with_file = node("SASL_PLAINTEXT", &own[..2], &jaas).unwrap();
    assert!(!with_file.properties.keys().any(|key| key.contains("jaas")));
    let options = &with_file.exports["EXTRA_ARGS"];
    assert!(options.ends_with(jaas[0].0));
    let restarted = node(
        "SASL_PLAINTEXT",
        &[own[0], own[1], ("EXTRA_ARGS", options)],
        &jaas,
    )
    .unwrap();
    assert!(restarted.exports.is_empty());
}

#[test]
fn default_password_is_refused_once_another_is_set() {
    let mechanism = ("KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL", "PLAIN");
    let passwords = [
        ("KAFKA_CLIENT_PASSWORDS", "a"),
        ("KAFKA_INTER_BROKER_PASSWORD", "b"),
        ("KAFKA_CONTROLLER_PASSWORD", "c"),
    ];
    for (missing, _) in passwords {
        let mut given = vec![mechanism];
        given.extend(passwords.into_iter().filter(|(name, _)| *name != missing));
        assert!(refusal("SASL_PLAINTEXT", &given, &[]).contains(missing));
        given.push((missing, "bitnami"));
        assert!(node("SASL_PLAINTEXT", &given, &[]).unwrap().warnings[0].contains("default password"));
    }
    let without_any = node("SASL_PLAINTEXT", &[mechanism], &[]).unwrap();
    assert!(without_any.warnings[0].contains("default password"));

    // The default user of SCRAM would get in beside the users of the file.
    let jaas = [("/bitnami/kafka/config/kafka_jaas.conf", "")];
    assert!(refusal("SASL_PLAINTEXT", &[mechanism], &jaas).contains(passwords[0].0));

    let map = "CLIENT:SASL_PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT";
    let only_clients = [("KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP", map), passwords[0]];
    assert!(node("PLAINTEXT", &only_clients, &[]).unwrap().warnings.is_empty());
}

#[test]
fn controller_without_sasl_makes_the_users_if_it_is_asked_to() {
    let node = node("PLAINTEXT", &[("KAFKA_KRAFT_BOOTSTRAP_SCRAM_USERS", "true")], &[]).unwrap();
    assert_eq!(node.scram_users.len(), 2);
    assert!(node.warnings[0].contains("default password"));
}

#[test]
fn node_without_keys_of_the_quorum_looks_for_it_on_its_own_host() {
    let node = described(&[("KAFKA_CFG_NODE_ID", "0")], &[]).unwrap();
    assert_eq!(
        node.properties["controller.quorum.bootstrap.servers"],
        "localhost:9093"
    );
    let member = described(&[("KAFKA_CFG_NODE_ID", "0"), ("KAFKA_CLUSTER_ID", "id")], &[]).unwrap();
    assert!(
        !member
            .properties
            .contains_key("controller.quorum.bootstrap.servers")
    );
}

#[test]
fn missing_passwords_stop_the_start() {
    assert!(refusal("SASL_PLAINTEXT", USERS, &[]).contains(PASSWORDS.0));
    assert!(
        refusal("SASL_PLAINTEXT", USERS, &[(PASSWORDS.0, "one")]).contains("KAFKA_CLIENT_PASSWORDS has 1")
    );
}

#[test]
fn mounted_file_has_all_of_kafkas_keys_and_makes_no_users() {
    let text = "listeners=SASL_PLAINTEXT://:9092\nsasl.enabled.mechanisms=SCRAM-SHA-256";
    for folder in [MOUNTED_DIR, CONFIG_DIR] {
        let path = format!("{folder}/server.properties");
        let mounted = node("PLAINTEXT", &[], &[(&path, text)]).unwrap();
        assert_eq!(mounted.properties.len(), 2);
        assert!(mounted.scram_users.is_empty());
        let written = node("PLAINTEXT", &[], &[(&path, &format!("{WRITTEN_MARK}\n{text}"))]).unwrap();
        assert_eq!(written.scram_users.len(), usize::from(folder == CONFIG_DIR));
    }
}

#[test]
fn variables_for_kavkas_keys_go_over_a_mounted_file() {
    let more = [
        ("KAFKA_KAVKA_AUTO_FORMAT_ENABLE", "false"),
        ("KAFKA_CFG_KAVKA_PROTECTED_TOPICS", "orders"),
    ];
    let expected = settings(&[
        ("node.id", "3"),
        ("kavka.auto.format.enable", "false"),
        ("kavka.protected.topics", "orders"),
    ]);
    for folder in [MOUNTED_DIR, CONFIG_DIR] {
        let path = format!("{folder}/server.properties");
        let files = [(path.as_str(), "node.id=3\nkavka.auto.format.enable=true")];
        assert_eq!(node("PLAINTEXT", &more, &files).unwrap().properties, expected);
    }
}

#[test]
fn tls_needs_both_stores_and_asks_for_certificates() {
    let stores = [
        ("/opt/bitnami/kafka/config/certs/kafka.keystore.jks", ""),
        ("/bitnami/kafka/config/certs/kafka.truststore.jks", ""),
    ];
    assert!(refusal("SSL", &[], &stores[..1]).contains("kafka.truststore.jks"));
    let more = [
        ("KAFKA_CERTIFICATE_PASSWORD", "p"),
        ("KAFKA_TLS_CLIENT_CLIENT_AUTH", "none"),
    ];
    let node = node("SSL", &more, &stores).unwrap();
    let expected = settings(&[
        ("ssl.client.auth", "required"),
        ("listener.name.client.ssl.client.auth", "none"),
        ("ssl.keystore.location", stores[0].0),
        ("ssl.truststore.location", stores[1].0),
        ("ssl.truststore.password", "p"),
    ]);
    assert!(expected.iter().all(|(key, value)| node.properties[key] == *value));
}

#[test]
fn pem_files_become_values() {
    let files = [
        ("/bitnami/kafka/config/certs/kafka.keystore.key", "key\n"),
        ("/bitnami/kafka/config/certs/kafka.keystore.pem", "chain\n"),
        ("/run/authority", "authority\n"),
    ];
    let more = [
        ("KAFKA_TLS_TYPE", "PEM"),
        ("KAFKA_TLS_TRUSTSTORE_FILE", "/run/authority"),
    ];
    let node = node("SSL", &more, &files).unwrap().properties;
    let keys = [
        "ssl.keystore.key",
        "ssl.keystore.certificate.chain",
        "ssl.truststore.certificates",
    ];
    assert_eq!(keys.map(|key| node[key].as_str()), files.map(|(_, text)| text));
}
