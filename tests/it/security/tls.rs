//! Listeners with TLS, new certificates for a running node, and a cluster whose nodes speak only TLS.

use std::fs;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

use kavka_protocol::ErrorCode;
use kavka_protocol::messages::MetadataRequest;
use kavka_security::tls::crypto_provider;
use rcgen::{BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::{AlertDescription, ClientConfig, RootCertStore};

use crate::monitoring::metrics;
use crate::setup::check::assert_check;
use crate::setup::configs::{BROKER, SET, alter};
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, kavka_command, wait_until};
use crate::support::ports::Port;
use crate::support::topic;

/// The listener of a test node is named PLAINTEXT, whatever its protocol is.
const KEY_STORE_OF_LISTENER: &str = "listener.name.plaintext.ssl.keystore.location";

pub struct Authority {
    pub issuer: CertifiedIssuer<'static, KeyPair>,
    directory: tempfile::TempDir,
}

pub struct Identity {
    pub key: KeyPair,
    pub certificate: Certificate,
    path: String,
}

fn params_of(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

impl Authority {
    pub fn new(name: &str) -> Self {
        let mut params = params_of(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self {
            issuer: CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap(),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    fn new_path(&self) -> PathBuf {
        self.directory.path().join(fastrand::u64(..).to_string())
    }

    pub fn issue(&self, name: &str) -> Identity {
        let key = KeyPair::generate().unwrap();
        let certificate = params_of(name).signed_by(&key, &self.issuer).unwrap();
        let path = self.new_path().display().to_string();
        fs::write(&path, key.serialize_pem() + &certificate.pem()).unwrap();
        Identity {
            key,
            certificate,
            path,
        }
    }

    fn secure(&self, node: &mut Node, identity: &Identity) {
        node.configure(&[
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &identity.path),
            ("ssl.truststore.type", "PEM"),
            (
                "ssl.truststore.certificates",
                &self.issuer.pem().trim().replace('\n', " \\\n"),
            ),
            ("ssl.client.auth", "required"),
        ]);
    }

    fn node(&self, identity: &Identity, overrides: &[(&str, &str)]) -> Node {
        let map = (
            "listener.security.protocol.map",
            "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT",
        );
        let mut node = Node::new(Vec::new(), &[map, ("inter.broker.listener.name", "PLAINTEXT")]);
        self.secure(&mut node, identity);
        node.configure(overrides);
        node
    }

    fn client(&self, node: &Node, identity: Option<&Identity>) -> Client {
        Client::connect(node.address()).with_tls(self.client_config(identity))
    }

    pub fn client_config(&self, identity: Option<&Identity>) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.issuer.der().clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
        let builder = builder
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let config = match identity {
            Some(Identity { key, certificate, .. }) => {
                let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
                builder
                    .with_client_auth_cert(vec![certificate.der().clone()], key)
                    .unwrap()
            }
            None => builder.with_no_client_auth(),
        };
        Arc::new(config)
    }

    fn is_presented(&self, node: &Node, identity: &Identity) -> bool {
        let mut client = self.client(node, Some(identity));
        client.call(12, &MetadataRequest::default());
        client.tls().peer_certificates().unwrap()[0] == *identity.certificate.der()
    }
}

fn wait_for_line(node: &Node, text: &str) {
    wait_until(text, || node.output().contains(text));
}

#[test]
fn records_come_back_as_they_were_produced() {
    let authority = Authority::new("root");
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let overrides = [
            ("ssl.enabled.protocols", protocol),
            ("listener.name.plaintext.ssl.client.auth", "requested"),
        ];
        let mut node = authority.node(&authority.issue("node"), &overrides);
        node.start_again();
        let mut client = authority.client(&node, None);
        topic::create(&mut client, "t", 1, &[]);
        assert_eq!(
            client
                .tls()
                .protocol_version()
                .unwrap()
                .as_str()
                .unwrap()
                .replace('_', "."),
            protocol
        );
        for size in [1, 5_000, 16_384, 70_000, 900_000, 900_001, 10] {
            let batch = topic::large_batch(size);
            let offset = topic::produce(&mut client, "t", 0, batch.clone()).unwrap();
            let fetched = client.call(12, &topic::fetch_request("t", 0, offset, 10_000));
            let records = fetched.responses[0].partitions[0].records.as_ref().unwrap();
            // The broker sets the base offset and the leader epoch.
            assert!(records[16..] == batch[16..], "{size}");
        }
        assert!(!node.output().contains("does not act on") && !node.output().contains("handshake"));
        if protocol == "TLSv1.2" {
            wait_for_line(&node, "so it is User:ANONYMOUS");
        }
    }
}

#[test]
fn refused_client_gets_an_alert_and_the_log_says_why() {
    let authority = Authority::new("root");
    let port = Port::free();
    let mut node = authority.node(
        &authority.issue("node"),
        &[("kavka.metrics.listener", &format!("127.0.0.1:{port}"))],
    );
    node.start_again();
    let stranger = Authority::new("foreign").issue("reader");
    for (identity, alert, line) in [
        (
            None,
            AlertDescription::CertificateRequired,
            "ssl.client.auth is required",
        ),
        (
            Some(&stranger),
            AlertDescription::CertificateUnknown,
            r#""CN=reader" was issued by "CN=foreign""#,
        ),
    ] {
        let mut client = authority.client(&node, identity);
        assert!(client.try_call(12, &MetadataRequest::default()).is_none());
        assert_eq!(
            client.tls().process_new_packets().unwrap_err(),
            rustls::Error::AlertReceived(alert)
        );
        drop(client);
        wait_for_line(&node, line);
    }
    let (mut client, mut answer) = (Client::connect(node.address()), Vec::new());
    client.send(12, &MetadataRequest::default());
    client.stream().read_to_end(&mut answer).unwrap();
    assert_eq!(answer, [21, 3, 3, 0, 2, 2, 80]);
    wait_for_line(&node, "does not speak TLS");
    // This is one ClientHello that never ends, in records of one byte.
    let hello = [1, 0, 0xff, 0].into_iter().chain([0; 20_000]);
    let records: Vec<u8> = hello.flat_map(|byte| [22, 3, 3, 0, 1, byte]).collect();
    let mut client = Client::connect(node.address());
    let _ = client.stream().write_all(&records);
    wait_for_line(&node, "handshake is too large");
    authority
        .client(&node, Some(&authority.issue("reader")))
        .call(12, &MetadataRequest::default());
    let page = metrics::page(port.number());
    let total = |outcome| {
        metrics::value(
            &page,
            &format!("kafka_server_socket_server_metrics_{outcome}_authentication_total"),
        )
    };
    assert_eq!([total("successful"), total("failed")], [Some(1.0), Some(4.0)]);
}

#[test]
fn node_that_is_to_check_revocations_does_not_start() {
    let authority = Authority::new("root");
    let node = authority.node(&authority.issue("node"), &[]);
    let mut command = kavka_command(&[&node.properties_path()]);
    let output = command
        .env("KAFKA_OPTS", "-Dcom.sun.net.ssl.checkRevocation=true")
        .output()
        .unwrap();
    assert!(
        !output.status.success() && format!("{output:?}").contains("revoked"),
        "{output:?}"
    );
}

#[test]
fn forbidden_algorithm_that_leaves_no_connection_between_brokers_stops_the_start() {
    let authority = Authority::new("root");
    let node = authority.node(&authority.issue("node"), &[]);
    for (property, entry) in [
        (
            "jdk.certpath.disabledAlgorithms",
            "EC keySize <= 384 & usage TLSClient",
        ),
        ("jdk.tls.disabledAlgorithms", "TLS_*"),
    ] {
        let folder = tempfile::tempdir_in(kavka_test_support::temp_dir_without_blanks()).unwrap();
        let path = folder.path().join("java.security");
        fs::write(&path, format!("{property}=MD5, {entry}\n")).unwrap();
        let mut command = kavka_command(&[&node.properties_path()]);
        command.env(
            "EXTRA_ARGS",
            format!("-Djava.security.properties={}", path.display()),
        );
        let output = command.output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr) + String::from_utf8_lossy(&output.stdout);
        assert!(
            !output.status.success() && text.contains(&format!("{entry:?} of {property}")),
            "{text}"
        );
    }
}

#[test]
fn mapped_subject_is_the_principal() {
    let authority = Authority::new("root");
    let overrides = [
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("super.users", "User:ANONYMOUS;User:admin"),
        ("ssl.principal.mapping.rules", "RULE:^CN=(Admin|Reader)$/$1/L"),
    ];
    let mut node = authority.node(&authority.issue("node"), &overrides);
    node.start_again();
    let client = |name| authority.client(&node, Some(&authority.issue(name)));
    let altered = |name| alter(&mut client(name), BROKER, "1", &[("max.connections", SET, "99")]).0;
    assert_eq!(altered("Admin"), ErrorCode::None);
    assert_eq!(altered("Reader"), ErrorCode::ClusterAuthorizationFailed);
    assert!(
        client("Writer")
            .try_call(12, &MetadataRequest::default())
            .is_none()
    );
}

#[test]
fn node_with_unusable_settings_does_not_start() {
    let (authority, foreign) = (Authority::new("root"), Authority::new("foreign"));
    for (key, value, cause) in [
        (
            KEY_STORE_OF_LISTENER,
            &*foreign.issue("node").path,
            "Brokers could not connect to each other",
        ),
        (KEY_STORE_OF_LISTENER, "/missing.pem", KEY_STORE_OF_LISTENER),
        (
            "ssl.keystore.password",
            "hidden-word",
            "ssl.keystore.password cannot be set",
        ),
        (
            "ssl.enabled.protocols",
            "TLSv1.1",
            "kavka speaks TLSv1.2 and TLSv1.3",
        ),
        (
            "ssl.cipher.suites",
            "TLS_RSA_WITH_AES_128_CBC_SHA",
            "TLS_AES_256_GCM_SHA384",
        ),
    ] {
        let node = authority.node(&authority.issue("node"), &[(key, value)]);
        let output = kavka_command(&[&node.properties_path()]).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            !output.status.success() && text.contains(cause) && !text.contains("hidden-word"),
            "{text}"
        );
    }
}

#[test]
fn dynamic_key_store_is_validated_and_outlives_a_restart() {
    let (authority, foreign) = (Authority::new("root"), Authority::new("foreign"));
    let (first, second) = (authority.issue("node"), authority.issue("node"));
    let mut node = authority.node(&first, &[]);
    node.start_again();
    let mut admin = authority.client(&node, Some(&first));
    let mut set = |path: &str| alter(&mut admin, BROKER, "1", &[(KEY_STORE_OF_LISTENER, SET, path)]);
    for (path, cause) in [
        (
            &*authority.issue("other").path,
            "DistinguishedName does not match",
        ),
        (&*foreign.issue("node").path, "SSLHandshakeException"),
        ("/missing.pem", "Failed to load PEM SSL keystore"),
    ] {
        let (code, message) = set(path);
        assert!(
            code == ErrorCode::InvalidRequest && message.as_ref().unwrap().contains(cause),
            "{message:?}"
        );
    }
    assert!(authority.is_presented(&node, &first));
    assert_eq!(set(&second.path).0, ErrorCode::None);
    let client_auth = ("listener.name.plaintext.ssl.client.auth", SET, "required");
    let (_, message) = alter(&mut admin, BROKER, "1", &[client_auth]);
    assert!(message.unwrap().contains("would not apply"));
    wait_until("the new certificate is in force", || {
        authority.is_presented(&node, &second)
    });
    admin.call(12, &MetadataRequest::default());
    node.terminate();
    let aside = authority.new_path();
    fs::rename(&first.path, &aside).unwrap();
    node.start_again();
    assert!(authority.is_presented(&node, &second));
    node.terminate();
    fs::remove_file(&second.path).unwrap();
    fs::rename(aside, &first.path).unwrap();
    node.launch();
    node.wait_for_failure(&format!("kavka.stored.configs.ignored={KEY_STORE_OF_LISTENER}"));
    node.configure(&[("kavka.stored.configs.ignored", KEY_STORE_OF_LISTENER)]);
    node.start_again();
    assert!(authority.is_presented(&node, &first));
}

#[test]
fn stored_option_that_cannot_be_used_does_not_bring_the_stores_of_the_file_back() {
    let authority = Authority::new("root");
    let (first, second) = (authority.issue("node"), authority.issue("node"));
    let mut node = authority.node(&first, &[]);
    node.start_again();
    let changes = [
        (KEY_STORE_OF_LISTENER, SET, &*second.path),
        ("listener.name.plaintext.ssl.enabled.protocols", SET, "TLSv1"),
    ];
    let mut controller = Client::connect(node.controller_address());
    assert_eq!(alter(&mut controller, BROKER, "1", &changes).0, ErrorCode::None);
    node.terminate();
    node.start_again();
    assert!(authority.is_presented(&node, &second));
}

#[test]
fn changed_file_is_read_once_it_is_whole() {
    let authority = Authority::new("root");
    let (first, second) = (authority.issue("node"), authority.issue("renamed"));
    let mut node = authority.node(&first, &[("ssl.allow.dn.changes", "true")]);
    node.start_again();
    let whole = fs::read(&second.path).unwrap();
    fs::write(&second.path, &whole[..whole.len() - 100]).unwrap();
    let link = authority.new_path();
    std::os::unix::fs::symlink(&second.path, &link).unwrap();
    fs::rename(&link, &first.path).unwrap();
    wait_for_line(&node, "incomplete or damaged");
    assert!(authority.is_presented(&node, &first));
    fs::write(&second.path, whole).unwrap();
    wait_until("the new certificate is in force", || {
        authority.is_presented(&node, &second)
    });
}

#[test]
fn cluster_replicates_and_fails_over_with_tls_between_its_nodes() {
    let authority = Authority::new("root");
    let mut cluster = Cluster::formatted(&[1, 2, 3].map(|id| (id, "broker,controller")), &[]);
    let ports = [Port::free(), Port::free(), Port::free()];
    for (id, port) in (1..).zip(&ports) {
        let node = cluster.node(id);
        let (clients, controller) = (node.address(), node.controller_address());
        let listeners = format!("PLAINTEXT://{clients},SSL://127.0.0.1:{port},CONTROLLER://{controller}");
        node.configure(&[
            ("listeners", &listeners),
            ("advertised.listeners", &listeners),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:SSL",
            ),
            ("security.inter.broker.protocol", "SSL"),
        ]);
        authority.secure(node, &authority.issue(&format!("node-{id}")));
    }
    let mut cluster = cluster.started();
    let first = cluster.active_controller();
    let replicas = [first, first % 3 + 1, (first + 1) % 3 + 1];
    cluster.create_topic("t", &[&replicas], &[("min.insync.replicas", "2")]);
    let values = ["x".repeat(800_000), "y".repeat(300_000)];
    cluster.produce("t", 0, &values[0]);
    cluster.node(first).kill();
    cluster.wait_for_isr("t", 0, &replicas[1..]);
    cluster.produce("t", 0, &values[1]);
    cluster.node(first).start_again();
    cluster.wait_for_isr("t", 0, &replicas);
    assert!(cluster.values("t", 0) == values);
    // The controllers' probes of the SSL port are no failed handshakes.
    assert!(
        !cluster
            .node(replicas[1])
            .output()
            .contains("closed the connection from")
    );
}

#[test]
fn controller_listener_refuses_a_new_certificate_that_other_nodes_would_not_trust() {
    let authority = Authority::new("root");
    let own = authority.issue("node");
    let map = (
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
    );
    let mut node = authority.node(&own, &[map]);
    node.start_again();
    let foreign = Authority::new("foreign");
    fs::copy(foreign.issue("node").path, &own.path).unwrap();
    wait_for_line(&node, "CN=foreign");
    assert!(!node.output().contains("use the new key store"));
}

#[test]
fn check_examines_the_stores_in_force_and_connects_as_the_node_would() {
    let authority = Authority::new("root");
    let (first, second) = (authority.issue("node"), authority.issue("node"));
    let mut node = authority.node(&first, &[]);
    node.start_again();
    let change = [(KEY_STORE_OF_LISTENER, SET, &*second.path)];
    alter(&mut authority.client(&node, Some(&first)), BROKER, "1", &change);
    wait_until("the new certificate is in force", || {
        authority.is_presented(&node, &second)
    });
    let client = authority.new_path();
    let settings = format!(
        "security.protocol=SSL\nssl.keystore.type=PEM\nssl.keystore.location={}\n\
         ssl.truststore.type=PEM\nssl.truststore.certificates={}",
        authority.issue("admin").path,
        authority.issuer.pem().replace('\n', " ")
    );
    fs::write(&client, settings).unwrap();
    let flags = format!(
        "--bootstrap-server {} --command-config {}",
        node.address(),
        client.display()
    );
    let aside = authority.new_path();
    fs::rename(&first.path, &aside).unwrap();
    assert_check(
        &node,
        &flags,
        0,
        &["need it on the way back", "hides ssl.truststore.certificates"],
    );

    let suites = "ssl.cipher.suites=TLS_AES_256_GCM_SHA384,TLS_RSA_WITH_AES_128_CBC_SHA";
    assert_check(
        &node,
        &format!("{flags} --override {suites}"),
        1,
        &["OBSTACLE  tls", "128_CBC"],
    );
    // The certificate is made out to 127.0.0.1 only.
    let renamed = format!(
        "advertised.listeners=PLAINTEXT://localhost:{}",
        node.address().port()
    );
    assert_check(
        &node,
        &format!("{flags} --override {renamed}"),
        1,
        &["OBSTACLE  peers"],
    );

    fs::rename(aside, &first.path).unwrap();
    fs::remove_file(&second.path).unwrap();
    assert_check(&node, &flags, 1, &["would not start", KEY_STORE_OF_LISTENER]);
}
