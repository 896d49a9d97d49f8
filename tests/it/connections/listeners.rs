//! A change of `listeners` on a running broker.

use std::net::{Shutdown, SocketAddr, TcpListener};
use std::sync::Arc;

use kavka_protocol::messages::{MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest};
use kavka_security::tls::crypto_provider;
use rustls::{ClientConfig, RootCertStore};

use crate::monitoring::metrics;
use crate::setup::check::assert_check;
use crate::setup::configs::{BROKER, DELETE, SET, alter, altered};
use crate::support::client::Client;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;

const MAP: &str = "listener.security.protocol.map";

fn address(port: &Port) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port.number()))
}

/// The listeners that every test node has, and one more.
fn listeners_with(node: &Node, name: &str, port: &Port) -> String {
    let (broker, controller) = (node.address(), node.controller_address());
    format!("PLAINTEXT://{broker},CONTROLLER://{controller},{name}://127.0.0.1:{port}")
}

fn map_with(entries: &str) -> String {
    format!("PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,{entries}")
}

#[track_caller]
fn store(at: SocketAddr, settings: &[(&str, &str)]) {
    let changes: Vec<_> = settings.iter().map(|(key, text)| (*key, SET, *text)).collect();
    assert_eq!(alter(&mut Client::connect(at), BROKER, "1", &changes), altered());
}

fn is_served(client: &mut Client) -> bool {
    client.try_call(12, &MetadataRequest::default()).is_some()
}

fn is_closed(port: &Port) -> bool {
    Client::try_connect(address(port)).is_err()
}

/// Waits for the line that follows the opening of all listeners.
fn restart(node: &mut Node) {
    let starts = |node: &Node| node.output().matches("kavka started").count();
    node.terminate();
    let before = starts(node);
    node.start_again();
    wait_until("the node has started", || starts(node) > before);
}

#[test]
fn added_listener_opens_and_removed_one_closes_also_after_a_restart() {
    let (old, new) = (Port::free(), Port::free());
    let mut node = Node::new(Vec::new(), &[(MAP, &map_with("OLD:PLAINTEXT,NEW:PLAINTEXT"))]);
    node.configure(&[("listeners", &listeners_with(&node, "OLD", &old))]);
    node.start_again();
    let mut held = Client::connect(address(&old));
    assert!(is_served(&mut held));
    store(
        node.address(),
        &[("listeners", &listeners_with(&node, "NEW", &new))],
    );
    wait_until("the old connection is closed", || !is_served(&mut held));
    assert!(is_closed(&old) && is_served(&mut Client::connect(address(&new))));
    restart(&mut node);
    assert!(is_closed(&old) && is_served(&mut Client::connect(address(&new))));
    assert!(
        node.output()
            .contains("a stored `listeners` overrides the file's")
    );
    assert_check(&node, &format!("--bootstrap-server {}", node.address()), 0, &[]);
    // One change can hand a port to another listener.
    store(
        node.address(),
        &[("listeners", &listeners_with(&node, "OLD", &new))],
    );
    assert!(is_served(&mut Client::connect(address(&new))));
    store(
        node.address(),
        &[("listeners", &listeners_with(&node, "NEW", &new))],
    );
    let mut client = Client::connect(node.address());
    assert_eq!(
        alter(&mut client, BROKER, "1", &[("listeners", DELETE, "")]),
        altered()
    );
    assert!(is_closed(&new) && is_served(&mut Client::connect(address(&old))));
}

#[test]
fn added_listener_has_its_stored_certificate_and_users_and_is_counted() {
    let (port, metrics_port) = (Port::free(), Port::free());
    let mut node = Node::start(&[("kavka.metrics.listener", &format!("127.0.0.1:{metrics_port}"))]);
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let users = "org.apache.kafka.common.security.plain.PlainLoginModule required user_app=right;";
    store(
        node.address(),
        &[
            ("listeners", &listeners_with(&node, "NEW", &port)),
            (MAP, &map_with("NEW:SASL_SSL")),
            ("listener.name.new.ssl.keystore.type", "PEM"),
            (
                "listener.name.new.ssl.keystore.key",
                &identity.signing_key.serialize_pem(),
            ),
            (
                "listener.name.new.ssl.keystore.certificate.chain",
                &identity.cert.pem(),
            ),
            ("listener.name.new.sasl.enabled.mechanisms", "PLAIN"),
            ("listener.name.new.plain.sasl.jaas.config", users),
        ],
    );
    let mut roots = RootCertStore::empty();
    roots.add(identity.cert.der().clone()).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let tls = Arc::new(builder.with_root_certificates(roots).with_no_client_auth());
    let is_let_in = |password: &str| {
        let mut client = Client::connect(address(&port)).with_tls(tls.clone());
        client.call(1, &SaslHandshakeRequest::default().with_mechanism("PLAIN".into()));
        let login = SaslAuthenticateRequest::default().with_auth_bytes(format!("\0app\0{password}").into());
        client.call(2, &login).error_code == 0 && is_served(&mut client)
    };
    assert!(is_let_in("right") && !is_let_in("wrong"));
    restart(&mut node);
    assert!(is_let_in("right") && !is_let_in("wrong"));
    let page = metrics::page(metrics_port.number());
    let name = "kafka_server_socket_server_metrics_successful_authentication_total";
    assert_eq!(metrics::value(&page, name), Some(1.0));
}

#[test]
fn listener_of_the_file_that_was_added_again_does_not_fall_back_to_the_files_tls() {
    let port = Port::free();
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key_store = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &key_store,
        identity.signing_key.serialize_pem() + &identity.cert.pem(),
    )
    .unwrap();
    let map = map_with("OLD:SSL");
    let settings = [
        (MAP, &*map),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", key_store.path().to_str().unwrap()),
    ];
    let mut node = Node::new(Vec::new(), &settings);
    let listeners = listeners_with(&node, "OLD", &port);
    node.configure(&[("listeners", &listeners)]);
    node.start_again();
    store(node.controller_address(), &[("listeners", &listeners)]);
    restart(&mut node);
    assert!(!is_closed(&port) && !node.output().contains("overrides the file's"));
    for (key, unusable, usable) in [
        ("listener.name.old.ssl.enabled.protocols", "TLSv1.1", "TLSv1.3"),
        (
            "listener.name.old.ssl.principal.mapping.rules",
            "no rule",
            "DEFAULT",
        ),
    ] {
        store(node.controller_address(), &[(key, unusable)]);
        restart(&mut node);
        assert!(is_closed(&port), "{key}");
        store(node.controller_address(), &[(key, usable)]);
        wait_until("the listener is open", || !is_closed(&port));
    }
}

#[test]
fn added_listener_has_its_limit_of_connections() {
    let (node, port) = (Node::start(&[(MAP, &map_with("NEW:PLAINTEXT"))]), Port::free());
    let listeners = listeners_with(&node, "NEW", &port);
    store(
        node.address(),
        &[
            ("listeners", &listeners),
            ("listener.name.new.max.connections", "1"),
        ],
    );
    let mut first = Client::connect(address(&port));
    assert!(is_served(&mut first));
    let mut second = Client::connect(address(&port));
    second.send(12, &MetadataRequest::default());
    for _ in 0..20 {
        assert!(is_served(&mut first));
    }
    second.stream().set_nonblocking(true).unwrap();
    assert!(
        second.stream().peek(&mut [0]).is_err(),
        "the second connection is served"
    );
    second.stream().set_nonblocking(false).unwrap();
    drop(first);
    second.receive::<MetadataRequest>(12);
}

#[test]
fn listener_that_cannot_be_opened_as_asked_stays_closed_and_stops_no_start() {
    let (mut node, port) = (Node::start(&[(MAP, &map_with("NEW:PLAINTEXT"))]), Port::free());
    let listeners = listeners_with(&node, "NEW", &port);
    // No broker checks what goes straight to a controller. Without this map, the file's would count.
    let broken_map = map_with("NEW:SSL,OTHER:TLS");
    store(
        node.controller_address(),
        &[("listeners", &listeners), (MAP, &broken_map)],
    );
    restart(&mut node);
    assert!(is_closed(&port));
    let no_store = ("listener.name.new.ssl.keystore.location", "/no/such/store");
    store(
        node.controller_address(),
        &[(MAP, &map_with("NEW:SSL")), no_store],
    );
    restart(&mut node);
    assert!(is_closed(&port));
    let occupant = TcpListener::bind(address(&port)).unwrap();
    store(node.controller_address(), &[(MAP, &map_with("NEW:PLAINTEXT"))]);
    for reason in [
        "protocol.map is not in force",
        "new.ssl.keystore.location",
        "cannot listen on NEW",
    ] {
        let is_named = |line: &str| line.contains("stays closed") && line.contains(reason);
        wait_until(reason, || node.output().lines().any(is_named));
    }
    // A process that another test is starting may have a copy of the socket, which would go on listening.
    socket2::SockRef::from(&occupant)
        .shutdown(Shutdown::Both)
        .unwrap();
    drop(occupant);
    store(node.address(), &[("listeners", &listeners)]);
    assert!(is_served(&mut Client::connect(address(&port))));
}
