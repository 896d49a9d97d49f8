//! Certificates that end soon, or have ended. The tool comes by a listener without TLS.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use super::Operator;
use super::reports::Gauges;
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::Node;
use crate::support::ports::Port;
use crate::support::topic::now_ms;

const HOUR_MS: i64 = 3_600_000;

fn key_store_of(node: &Node) -> PathBuf {
    node.data().with_file_name("node.pem")
}

/// The certificate ends in so many hours and a half.
fn issue(node: &Node, hours: i64) {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let end_ms = now_ms() + hours * HOUR_MS + HOUR_MS / 2;
    params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_millis(end_ms.unsigned_abs());
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    fs::write(key_store_of(node), key.serialize_pem() + &certificate.pem()).unwrap();
}

/// Gives the node the listener SECURE beside `listeners`.
fn add_secure_listener(node: &mut Node, listeners: &str, port: &Port) {
    let listeners = format!("{listeners},SECURE://127.0.0.1:{}", port.number());
    let key_store = key_store_of(node);
    node.configure(&[
        ("listeners", &listeners),
        ("advertised.listeners", &listeners),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SSL",
        ),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", key_store.to_str().unwrap()),
    ]);
}

#[test]
fn certificate_of_a_broker_that_has_ended_or_ends_soon_is_replaced() {
    let (mut node, port) = (Node::new(Vec::new(), &[]), Port::free());
    let listeners = format!(
        "PLAINTEXT://{},CONTROLLER://{}",
        node.address(),
        node.controller_address()
    );
    add_secure_listener(&mut node, &listeners, &port);
    issue(&node, -2);
    let (gauges, operator) = (Gauges::start(&mut node), Operator::at(&node));
    let replace = format!("Replace the key store {}", key_store_of(&node).display());
    let finding = operator.sees("certificate_expired", "Replace the key store");
    // A path with a blank stands in quotes.
    let unquoted = |text: &str| text.replace(['\\', '"', '\''], "");
    assert!(
        unquoted(&finding.json.to_string()).contains(&unquoted(&replace)),
        "{finding:?}"
    );
    assert_eq!(finding.exit_code, 2);
    assert!(gauges.value("kavka_node_certificate_secondsleft").unwrap() < 0.0);

    issue(&node, 10 * 24);
    let finding = operator.sees("certificate_expires", "SECURE of node 1 expires in 10 days");
    assert_eq!(finding.exit_code, 0);
    gauges.count("certificate_expires", 1);

    issue(&node, 31 * 24);
    operator.sees_it_go("certificate_expires");
    gauges.count("certificate_expires", 0);
}

#[test]
fn chain_ends_with_the_certificate_of_its_issuer() {
    let (mut node, port) = (Node::new(Vec::new(), &[]), Port::free());
    let listeners = format!(
        "PLAINTEXT://{},CONTROLLER://{}",
        node.address(),
        node.controller_address()
    );
    add_secure_listener(&mut node, &listeners, &port);
    let (key, issuers_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let mut of_issuer = CertificateParams::new([]).unwrap();
    of_issuer
        .distinguished_name
        .push(rcgen::DnType::CommonName, "issuing");
    of_issuer.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    of_issuer.not_after = date_time_ymd(2020, 1, 1);
    let issuing = of_issuer.self_signed(&issuers_key).unwrap();
    let own = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let own = own
        .signed_by(&key, &rcgen::Issuer::new(of_issuer, issuers_key))
        .unwrap();
    fs::write(
        key_store_of(&node),
        key.serialize_pem() + &own.pem() + &issuing.pem(),
    )
    .unwrap();
    node.start_again();
    assert_eq!(
        Operator::at(&node)
            .sees("certificate_expired", "CN=issuing")
            .exit_code,
        2
    );
}

#[test]
fn active_controller_reports_its_certificate_through_a_broker() {
    let mut cluster = Cluster::formatted(&[(1, "broker"), (CONTROLLER_ID, "controller")], &[]);
    let (controller, port) = (cluster.node(CONTROLLER_ID), Port::free());
    let listeners = format!("CONTROLLER://{}", controller.controller_address());
    add_secure_listener(controller, &listeners, &port);
    controller.configure(&[("controller.listener.names", "CONTROLLER,SECURE")]);
    issue(controller, 3 * 24);
    let gauges = Gauges::start(controller);
    cluster.node(1).start_again();
    let operator = Operator::at(cluster.node(1));
    operator.sees("certificate_expires", "SECURE of node 100");
    gauges.count("certificate_expires", 1);
    issue(cluster.node(CONTROLLER_ID), 365 * 24);
    operator.sees_it_go("certificate_expires");
}

#[test]
fn refused_certificate_is_explained_by_its_host_or_its_issuer() {
    const BAD_CERTIFICATE_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 42];
    for (host, words) in [
        ("localhost", "not for its advertised host localhost"),
        ("127.0.0.1", "trust the issuer CN=rcgen"),
    ] {
        let (mut node, port) = (Node::new(Vec::new(), &[]), Port::free());
        let listeners = format!(
            "PLAINTEXT://{},CONTROLLER://{}",
            node.address(),
            node.controller_address()
        );
        add_secure_listener(&mut node, &listeners, &port);
        node.configure(&[(
            "advertised.listeners",
            &format!("{listeners},SECURE://{host}:{port}"),
        )]);
        issue(&node, 365 * 24);
        node.start_again();
        let _clients = [(); 3].map(|()| {
            let mut stream = TcpStream::connect(("127.0.0.1", port.number())).unwrap();
            stream.write_all(&client_hello()).unwrap();
            stream.write_all(&BAD_CERTIFICATE_ALERT).unwrap();
            stream
        });
        Operator::at(&node).sees("failed_connections", words);
    }
}

fn client_hello() -> Vec<u8> {
    let config =
        rustls::ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_protocol_versions(&[&rustls::version::TLS12])
            .unwrap()
            .with_root_certificates(rustls::RootCertStore::empty())
            .with_no_client_auth();
    let mut client = rustls::ClientConnection::new(config.into(), "localhost".try_into().unwrap()).unwrap();
    let mut hello = Vec::new();
    client.write_tls(&mut hello).unwrap();
    hello
}
