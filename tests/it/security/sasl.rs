//! SASL between real processes. `compat-tests/security/access-control/logins.py` compares single answers with
//! Kafka's.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use kavka_config::{KafkaConfig, ListenerSettings};
use kavka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kavka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kavka_protocol::messages::{
    AlterConfigsRequest, AlterUserScramCredentialsRequest, CreateDelegationTokenRequest,
    DescribeDelegationTokenRequest, ExpireDelegationTokenRequest, MetadataRequest, ProduceRequest,
    SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kavka_security::sasl::SaslClient;
use kavka_security::sasl::scram::ScramMechanism;

use crate::monitoring::metrics;
use crate::setup::refused_starts::Refused;
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;
use crate::support::{tool, topic};

pub const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const SCRAM: &str = "SCRAM-SHA-512";
pub const PLAIN_JAAS_KEY: &str = "listener.name.plaintext.plain.sasl.jaas.config";
const STORED_SETTINGS: &str = "kavka.stored.sasl.settings.enable";
/// The broker listener keeps the name that all test nodes give it.
pub const PLAIN_LISTENER: [(&str, &str); 4] = [
    (
        "listener.security.protocol.map",
        "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    ),
    ("inter.broker.listener.name", "PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN"),
    ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
];

fn login_line(password: &str) -> String {
    format!("{SCRAM_MODULE} required username=admin password={password};")
}

fn users_line(password: &str) -> String {
    format!("{PLAIN_MODULE} required user_admin={password};")
}

/// Returns `None` if the node refuses this password for the user admin.
fn log_in(address: SocketAddr, mechanism: &'static str, password: &str) -> Option<Client> {
    authenticate(Client::connect(address), mechanism, &login_line(password))
}

pub fn authenticate(mut client: Client, mechanism: &'static str, login_line: &str) -> Option<Client> {
    let config = KafkaConfig::development_with(&[("sasl.jaas.config", login_line)]).unwrap();
    let sasl = SaslClient::new(&ListenerSettings::new(&config, ""), mechanism).unwrap();
    let mut exchange = sasl.mechanism.start("localhost");
    client.call(
        1,
        &SaslHandshakeRequest::default().with_mechanism(mechanism.into()),
    );
    let mut challenge = bytes::Bytes::new();
    while let Some(token) = exchange.step(&challenge, 0).unwrap() {
        let response = client.call(
            2,
            &SaslAuthenticateRequest::default().with_auth_bytes(token.into()),
        );
        challenge = (response.error_code == 0).then_some(response.auth_bytes)?;
    }
    Some(client)
}

fn scram_password_change(password: &str) -> AlterUserScramCredentialsRequest {
    let upsertion = ScramCredentialUpsertion::default()
        .with_name("admin".into())
        .with_mechanism(2)
        .with_iterations(4096)
        .with_salt("salt".into())
        .with_salted_password(
            ScramMechanism::Sha512
                .salted_password(password, b"salt", 4096)
                .into(),
        );
    AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion])
}

fn plain_node(overrides: &[(&str, &str)]) -> Node {
    let line = users_line("first-secret");
    Node::start(&[&PLAIN_LISTENER[..], &[(PLAIN_JAAS_KEY, line.as_str())], overrides].concat())
}

/// Makes this the only stored setting of broker 1. Returns whether the broker has accepted it.
fn store(client: &mut Client, key: &'static str, value: &str) -> bool {
    store_all(client, &[(key, value)])
}

fn store_all(client: &mut Client, settings: &[(&'static str, &str)]) -> bool {
    let settings = settings.iter().map(|&(key, value)| {
        AlterableConfig::default()
            .with_name(key.into())
            .with_value(Some(value.to_owned().into()))
    });
    let broker = AlterConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name("1".into())
        .with_configs(settings.collect());
    let request = AlterConfigsRequest::default().with_resources(vec![broker]);
    client.call(2, &request).responses[0].error_code == 0
}

fn count(metrics_port: &Port, name: &str) -> f64 {
    metrics::value(
        &metrics::page(metrics_port.number()),
        &format!("kafka_server_socket_server_metrics_{name}"),
    )
    .unwrap()
}

/// Three nodes that use SCRAM between them. Only the listener of the test's own client has no SASL.
pub fn scram_cluster(overrides: &[(&str, &str)]) -> (Cluster, [Port; 3]) {
    let roles = [1, 2, 3].map(|id| (id, "broker,controller"));
    let user = format!("{SCRAM}=[name=admin,password=first-secret]");
    let mut cluster = Cluster::formatted_with(&roles, overrides, &["--add-scram", &user]);
    let ports = [1, 2, 3].map(|id| {
        let (node, port) = (cluster.node(id), Port::free());
        let listeners = format!(
            "PLAINTEXT://{},CONTROLLER://{},BROKERS://127.0.0.1:{port}",
            node.address(),
            node.controller_address()
        );
        node.configure(&[
            ("listeners", &listeners),
            ("advertised.listeners", &listeners),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,BROKERS:SASL_PLAINTEXT",
            ),
            ("inter.broker.listener.name", "BROKERS"),
            ("sasl.enabled.mechanisms", SCRAM),
            ("sasl.mechanism.inter.broker.protocol", SCRAM),
            ("sasl.mechanism.controller.protocol", SCRAM),
        ]);
        set_password(node, "first-secret");
        port
    });
    (cluster, ports)
}

pub fn set_password(node: &mut Node, password: &str) {
    node.configure(&[
        (
            "listener.name.controller.scram-sha-512.sasl.jaas.config",
            &login_line(password),
        ),
        (
            "listener.name.brokers.scram-sha-512.sasl.jaas.config",
            &login_line(password),
        ),
    ]);
}

#[test]
fn cluster_on_scram_starts_cold_from_bootstrap_records_log_and_snapshot() {
    for snapshot_bytes in ["20000000", "1"] {
        let (cluster, _ports) =
            scram_cluster(&[("metadata.log.max.record.bytes.between.snapshots", snapshot_bytes)]);
        let mut cluster = cluster.started();
        cluster.create_topic("events", &[&[1, 2, 3]], &[("min.insync.replicas", "3")]);
        cluster.produce("events", 0, "before");
        let line = "configs --alter --user admin --delete-config SCRAM-SHA-512";
        let refused = tool::run(cluster.node(1).address(), line);
        assert!(
            refused.code == 1 && refused.stderr.contains("another user first"),
            "{refused:?}"
        );
        let request = scram_password_change("second-secret");
        assert_eq!(cluster.client(1).call(0, &request).results[0].error_code, 0);
        let addresses = [1, 2, 3].map(|id| cluster.node(id).controller_address());
        wait_until("all know the new password", || {
            addresses
                .iter()
                .all(|address| log_in(*address, SCRAM, "second-secret").is_some())
        });
        for id in 1..=3 {
            cluster.node(id).kill();
            set_password(cluster.node(id), "second-secret");
        }

        // Without a quorum, the password of the bootstrap records must not become valid again.
        cluster.node(1).launch();
        wait_until("the controller listens", || {
            Client::try_connect(addresses[0]).is_ok()
        });
        assert!(log_in(addresses[0], SCRAM, "second-secret").is_some());
        assert!(log_in(addresses[0], SCRAM, "first-secret").is_none());
        cluster.node(1).kill();

        let cluster = cluster.started();
        cluster.wait_for_isr("events", 0, &[1, 2, 3]);
        cluster.produce("events", 0, "after");
        assert_eq!(cluster.values("events", 0), ["before", "after"]);
    }
}

#[test]
fn nodes_renew_their_sessions_and_report_a_wrong_password() {
    let (mut cluster, _ports) = scram_cluster(&[("connections.max.reauth.ms", "4000")]);
    let metrics_ports = [1, 2, 3].map(|id| {
        let port = Port::free();
        cluster
            .node(id)
            .configure(&[("kavka.metrics.listener", &format!("127.0.0.1:{port}"))]);
        port
    });
    let mut cluster = cluster.started();
    cluster.create_topic("events", &[&[1, 2, 3]], &[("min.insync.replicas", "3")]);
    let total = |name| metrics_ports.iter().map(|port| count(port, name)).sum::<f64>();
    let logins = total("successful_authentication_total");
    wait_until(
        "the connections for heartbeats and metadata have been renewed",
        || {
            cluster.produce("events", 0, "value");
            total("successful_authentication_total") > logins + 4.0
        },
    );
    assert_eq!(total("expired_connections_killed_count"), 0.0);
    assert!((1..=3).all(|id| !cluster.node(id).output().contains("fencing a broker")));

    let node = cluster.node(3);
    node.kill();
    set_password(node, "wrong-secret");
    node.launch();
    wait_until("the failure is logged", || {
        node.output()
            .contains("failed: it answered \"Authentication failed")
    });
    assert!((1..=3).all(|id| !cluster.node(id).output().contains("-secret")));
}

#[test]
fn failed_login_is_delayed_counted_and_logged_without_the_password() {
    let port = Port::free();
    let node = plain_node(&[
        ("connection.failed.authentication.delay.ms", "400"),
        ("kavka.metrics.listener", &format!("127.0.0.1:{port}")),
    ]);
    assert!(log_in(node.address(), "PLAIN", "first-secret").is_some());
    let began = Instant::now();
    assert!(log_in(node.address(), "PLAIN", "wrong-secret").is_none());
    assert!(began.elapsed() >= Duration::from_millis(400));
    assert_eq!(count(&port, "failed_authentication_total"), 1.0);
    wait_until("the failure is logged", || {
        node.output().contains("Invalid username or password")
    });
    assert!(!node.output().contains("-secret") && !node.output().contains("does not act on"));
}

#[test]
fn failed_logins_are_advice_that_names_no_unknown_user_and_no_password() {
    let (cluster, ports) = scram_cluster(&[]);
    let mut cluster = cluster.started();
    let address = SocketAddr::from(([127, 0, 0, 1], ports[0].number()));
    let stranger = format!("{SCRAM_MODULE} required username=typed-secret password=x;");
    for _ in 0..3 {
        assert!(log_in(address, SCRAM, "wrong-secret").is_none());
        assert!(authenticate(Client::connect(address), SCRAM, &stranger).is_none());
        let misplaced = SaslHandshakeRequest::default().with_mechanism("misplaced-secret".into());
        Client::connect(address).call(1, &misplaced);
    }
    let operator = crate::diagnosis::Operator::at(cluster.node(1));
    for words in [
        "the password of User:admin is wrong",
        "the user has no credential",
        "Unsupported SASL mechanism.",
    ] {
        assert_eq!(operator.sees("failed_connections", words).exit_code, 0);
    }
    operator.sees("failed_connections", "It does not happen on brokers 2 and 3.");
    assert!(!operator.status("--output json").1.contains("-secret"));
}

#[test]
fn reauthentication_between_pipelined_requests_keeps_the_order() {
    let node = plain_node(&[("connections.max.reauth.ms", "600000")]);
    let mut client = log_in(node.address(), "PLAIN", "first-secret").unwrap();
    topic::create(&mut client, "events", 1, &[]);
    let produce = topic::produce_request("events", 0, -1, topic::batch(None, &["value".to_owned()]));
    client.send(9, &produce);
    client.send(1, &SaslHandshakeRequest::default().with_mechanism("PLAIN".into()));
    client.send(
        2,
        &SaslAuthenticateRequest::default().with_auth_bytes("\0admin\0first-secret".into()),
    );
    client.send(9, &produce);
    let offset = |client: &mut Client| {
        client.receive::<ProduceRequest>(9).responses[0].partition_responses[0].base_offset
    };
    assert_eq!(offset(&mut client), 0);
    assert_eq!(client.receive::<SaslHandshakeRequest>(1).error_code, 0);
    assert_eq!(
        client.receive::<SaslAuthenticateRequest>(2).session_lifetime_ms,
        600_000
    );
    assert_eq!(offset(&mut client), 1);
}

/// A connection makes the context of a request from that of the last one, which has the old principal.
#[test]
fn reauthentication_with_a_token_takes_away_the_right_to_create_tokens() {
    let scram_line = format!("{SCRAM_MODULE} required;");
    let node = plain_node(&[
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512"),
        (
            "listener.name.plaintext.scram-sha-512.sasl.jaas.config",
            &scram_line,
        ),
        ("connections.max.reauth.ms", "600000"),
        ("delegation.token.secret.key", "key"),
    ]);
    let mut admin = log_in(node.address(), "PLAIN", "first-secret").unwrap();
    assert_eq!(
        admin.call(0, &scram_password_change("scram")).results[0].error_code,
        0
    );
    let create = CreateDelegationTokenRequest::default().with_max_lifetime_ms(-1);
    let token = admin.call(3, &create);
    let (id, secret) = (token.token_id.as_str(), BASE64_STANDARD.encode(&token.hmac));
    let token_line =
        format!("{SCRAM_MODULE} required username=\"{id}\" password=\"{secret}\" tokenauth=true;");
    wait_until("the broker knows the token", || {
        authenticate(Client::connect(node.address()), SCRAM, &token_line).is_some()
    });

    let mut client = log_in(node.address(), SCRAM, "scram").unwrap();
    assert_eq!(client.call(3, &create).error_code, 0);
    let mut client = authenticate(client, SCRAM, &token_line).unwrap();
    let not_allowed = kavka_protocol::ErrorCode::DelegationTokenRequestNotAllowed;
    assert_eq!(client.call(3, &create).error_code, not_allowed.code());
}

#[test]
fn deletion_ends_the_connections_of_its_credential_and_the_last_one_takes_the_tokens() {
    const OTHER: &str = "SCRAM-SHA-256";
    let scram_line = format!("{SCRAM_MODULE} required;");
    let node = plain_node(&[
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"),
        (
            "listener.name.plaintext.scram-sha-256.sasl.jaas.config",
            &scram_line,
        ),
        (
            "listener.name.plaintext.scram-sha-512.sasl.jaas.config",
            &scram_line,
        ),
        ("delegation.token.secret.key", "key"),
    ]);
    let connect = |mechanism, line: &str| authenticate(Client::connect(node.address()), mechanism, line);
    let (file, login) = (
        node.properties_path().with_file_name("admin"),
        login_line("first-secret"),
    );
    let properties =
        format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login}");
    std::fs::write(&file, properties).unwrap();
    let alter = |change: &str| {
        let line = format!(
            "configs --alter --user admin {change} --command-config {}",
            file.display()
        );
        assert_eq!(tool::run(node.address(), &line).code, 0);
    };
    let is_served = |client: &mut Client| client.try_call(12, &MetadataRequest::default()).is_some();
    alter("--add-config SCRAM-SHA-256=[password=old]");
    alter("--add-config SCRAM-SHA-512=[password=old]");
    let mut by_plain = connect("PLAIN", &login).unwrap();
    let [mut first, mut silent, mut second] =
        [OTHER, OTHER, SCRAM].map(|it| connect(it, &login_line("old")).unwrap());
    let create = CreateDelegationTokenRequest::default().with_max_lifetime_ms(-1);
    let tokens = [(); 2].map(|()| first.call(3, &create));
    let token_lines = tokens.each_ref().map(|token| {
        let (id, secret) = (token.token_id.as_str(), BASE64_STANDARD.encode(&token.hmac));
        format!("{SCRAM_MODULE} required username=\"{id}\" password=\"{secret}\" tokenauth=true;")
    });
    let [mut by_token, mut by_expiring] = token_lines.each_ref().map(|line| connect(OTHER, line).unwrap());

    alter("--add-config SCRAM-SHA-256=[password=new]");
    assert!(is_served(&mut first));
    let expire = ExpireDelegationTokenRequest::default().with_hmac(tokens[1].hmac.clone());
    assert_eq!(first.call(2, &expire.with_expiry_time_period_ms(0)).error_code, 0);
    assert!(!is_served(&mut by_expiring));

    alter("--delete-config SCRAM-SHA-256");
    assert!(!is_served(&mut first) && is_served(&mut second) && is_served(&mut by_token));
    // Who deletes the own password still learns that it has worked.
    let deletion = ScramCredentialDeletion::default()
        .with_name("admin".into())
        .with_mechanism(2);
    let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
    assert_eq!(second.call(0, &request).results[0].error_code, 0);
    assert!(!is_served(&mut second) && !is_served(&mut by_token) && is_served(&mut by_plain));
    assert!(connect(OTHER, &token_lines[0]).is_none());
    assert_eq!(silent.stream().read(&mut [0]).unwrap(), 0);
}

#[test]
fn unfinished_logins_are_evicted_and_take_no_memory_from_requests() {
    let node = plain_node(&[
        ("socket.request.max.bytes", "1000000"),
        ("queued.max.request.bytes", "1000000"),
    ]);
    let mut stalled: Vec<_> = (0..50).map(|_| Client::connect(node.address())).collect();
    for client in &mut stalled {
        client.stream().write_all(&500_000_u32.to_be_bytes()).unwrap();
    }
    wait_until("a login is evicted", || node.output().contains("evicted"));
    let mut client = log_in(node.address(), "PLAIN", "first-secret").unwrap();
    assert_eq!(client.call(12, &MetadataRequest::default()).brokers.len(), 1);
}

#[test]
fn expired_tokens_are_swept_and_others_survive_a_restart() {
    let mut node = plain_node(&[
        ("delegation.token.secret.key", "key"),
        ("delegation.token.expiry.check.interval.ms", "20"),
    ]);
    let mut client = log_in(node.address(), "PLAIN", "first-secret").unwrap();
    let [brief, lasting] = [1, -1].map(|ms| {
        client.call(
            3,
            &CreateDelegationTokenRequest::default().with_max_lifetime_ms(ms),
        )
    });
    assert_eq!((brief.error_code, lasting.error_code), (0, 0));
    node.kill();
    node.start_again();
    let mut client = log_in(node.address(), "PLAIN", "first-secret").unwrap();
    wait_until("only the lasting token is left", || {
        let response = client.call(3, &DescribeDelegationTokenRequest::default().with_owners(None));
        response
            .tokens
            .iter()
            .map(|token| &token.hmac)
            .eq([&lasting.hmac])
    });
}

#[test]
fn listeners_entry_wins_over_kafka_server_and_over_a_stored_line_unless_the_file_asks_for_that() {
    let file = tempfile::NamedTempFile::new_in(kavka_test_support::temp_dir_without_blanks()).unwrap();
    let entries = format!(
        "KafkaServer {{ {} }};\nplaintext.KafkaServer {{ {} }};",
        users_line("general"),
        users_line("listener")
    );
    std::fs::write(&file, entries).unwrap();
    let options = format!(
        "KAFKA_OPTS=-Djava.security.auth.login.config={}",
        file.path().display()
    );
    let mut node = Node::start_through(vec!["env".to_owned(), options], &PLAIN_LISTENER);
    assert!(log_in(node.address(), "PLAIN", "general").is_none());
    let mut client = log_in(node.address(), "PLAIN", "listener").unwrap();
    // The broker refuses a line that it would ignore, but no broker checks what goes to a controller.
    assert!(!store(&mut client, PLAIN_JAAS_KEY, &users_line("stored")));
    let mut controller = Client::connect(node.controller_address());
    assert!(store(&mut controller, PLAIN_JAAS_KEY, &users_line("stored")));
    node.kill();
    node.start_again();
    assert!(log_in(node.address(), "PLAIN", "listener").is_some());
    assert!(log_in(node.address(), "PLAIN", "stored").is_none());
    let warning =
        format!("ignores these stored SASL settings, as Apache Kafka does: {PLAIN_JAAS_KEY}. Delete");
    wait_until("the start warns", || node.output().contains(&warning));

    node.kill();
    node.configure(&[(STORED_SETTINGS, "true")]);
    node.start_again();
    assert!(log_in(node.address(), "PLAIN", "listener").is_none());
    let mut client = log_in(node.address(), "PLAIN", "stored").unwrap();
    let mut is_stored = |password| store(&mut client, PLAIN_JAAS_KEY, &users_line(password));
    assert!(is_stored("other") && !is_stored("lacks quotes"));
}

#[test]
fn stored_setting_that_cannot_be_used_switches_its_mechanism_off() {
    let mut node = plain_node(&[
        (STORED_SETTINGS, "true"),
        ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER"),
        (
            "listener.name.plaintext.oauthbearer.sasl.jaas.config",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
             unsecuredLoginStringClaim_sub=admin;",
        ),
    ]);
    let mut client = log_in(node.address(), "PLAIN", "first-secret").unwrap();
    assert!(!store(
        &mut client,
        "listener.name.plaintext.plain.connections.max.reauth.ms",
        "an hour"
    ));
    let key = "listener.name.plaintext.oauthbearer.sasl.oauthbearer.jwks.endpoint.url";
    let line = users_line("second-secret");
    assert!(store_all(
        &mut client,
        &[(key, "file:/no/such/file"), (PLAIN_JAAS_KEY, &line)]
    ));
    node.kill();
    node.start_again();
    assert!(log_in(node.address(), "PLAIN", "first-secret").is_none());
    assert!(log_in(node.address(), "PLAIN", "second-secret").is_some());
    let handshake = SaslHandshakeRequest::default().with_mechanism("OAUTHBEARER".into());
    assert_eq!(Client::connect(node.address()).call(1, &handshake).error_code, 33);
    wait_until("the start names the mechanism and the key", || {
        let output = node.output();
        output.contains("has switched off OAUTHBEARER") && output.contains(key)
    });

    node.kill();
    node.configure(&[("sasl.mechanism.inter.broker.protocol", "OAUTHBEARER")]);
    node.launch();
    node.wait_for_failure(&format!("Set {STORED_SETTINGS}=false"));
}

#[test]
fn start_warns_once_of_a_pattern_that_may_not_mean_what_its_author_meant() {
    let node = plain_node(&[
        (
            "ssl.principal.mapping.rules",
            "RULE:([[:alpha:]])_ro/$1/,RULE:([[:alpha:]])_ro/$1/L",
        ),
        (
            "sasl.kerberos.principal.to.local.rules",
            "RULE:[1:$1](b*)s/[[:upper:]]//",
        ),
    ]);
    wait_until("the start warns", || {
        let output = node.output();
        ["([[:alpha:]])_ro", "[[:upper:]]"]
            .map(|pattern| output.matches(&format!("The pattern {pattern} ")).count())
            == [1; 2]
    });
}

#[test]
fn possessive_pattern_that_may_match_a_stranger_stops_the_start() {
    for (key, rule, pattern) in [
        ("ssl.principal.mapping.rules", "RULE:(a++)_ro/$1/", "(a++)_ro"),
        (
            "sasl.kerberos.principal.to.local.rules",
            "RULE:[1:$1](b*+)s/a//",
            "b*+",
        ),
    ] {
        let line = Refused::new(&[(key, rule)]).line();
        assert!(line.contains(&format!("{pattern} has a possessive")), "{line}");
    }
}

#[test]
fn settings_that_cannot_work_stop_the_start_and_show_no_password() {
    let (valid, unquoted) = (users_line("first-secret"), users_line("two word-secret"));
    for (key, value, expected) in [
        (PLAIN_JAAS_KEY, unquoted.as_str(), "may lack its quotes"),
        (
            PLAIN_JAAS_KEY,
            "com.example.Ldap required key=a-secret;",
            "module com.example.Ldap",
        ),
        (
            "listener.name.plaintext.plain.sasl.server.callback.handler.class",
            "com.example.Users",
            "com.example.Users",
        ),
        ("sasl.login.class", "com.example.Login", "com.example.Login"),
        (
            "sasl.enabled.mechanisms",
            "PLAIN,SCRAM-SHA-256",
            "scram-sha-256.sasl.jaas.config is not set",
        ),
        (
            "sasl.enabled.mechanisms",
            "PLAIN,DIGEST-MD5",
            "the mechanisms are",
        ),
        ("sasl.mechanism.inter.broker.protocol", SCRAM, "must be included"),
    ] {
        let line = Refused::new(
            &[
                &PLAIN_LISTENER[..],
                &[(PLAIN_JAAS_KEY, valid.as_str()), (key, value)],
            ]
            .concat(),
        )
        .line();
        assert!(
            line.contains(key) && line.contains(expected) && !line.contains("-secret"),
            "{line}"
        );
    }
}

#[test]
fn jaas_file_is_found_through_any_of_the_jvms_variables_and_may_use_javas_properties() {
    let directory = tempfile::tempdir_in(kavka_test_support::temp_dir_without_blanks()).unwrap();
    let [jaas, arguments] = ["the users", "arguments"].map(|name| directory.path().join(name));
    let line = users_line("\"${word}-${os.name}\" home=\"${user.home}\"");
    std::fs::write(&jaas, format!("KafkaServer {{ {line} }};")).unwrap();
    let option = format!("\"-Djava.security.auth.login.config={}\"", jaas.display());
    std::fs::write(&arguments, option).unwrap();
    let launcher = [
        "env",
        "JAVA_TOOL_OPTIONS=-Djava.security.auth.login.config=/no/such/file",
        "KAFKA_OPTS=-Dword=loses",
        &format!("EXTRA_ARGS=-name kafkaServer @{}", arguments.display()),
        "_JAVA_OPTIONS=-Dword='wins'",
    ];
    let mut node = Node::start_through(launcher.map(str::to_owned).to_vec(), &PLAIN_LISTENER);
    assert!(log_in(node.address(), "PLAIN", "wins-Linux").is_some());
    node.kill();
    std::fs::remove_file(&arguments).unwrap();
    node.launch();
    node.wait_for_failure("Cannot read the JVM's options in EXTRA_ARGS");
}
