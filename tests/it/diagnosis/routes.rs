//! The way that a client takes: bootstrap addresses, advertised addresses and listeners.

use kavka_protocol::messages::MetadataRequest;

use super::reports::Gauges;
use super::{Operator, kinds};
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::Node;
use crate::support::ports::Port;
use crate::support::topic;

fn two_brokers() -> Cluster {
    Cluster::formatted(&[(1, "broker,controller"), (2, "broker")], &[])
}

#[test]
fn address_at_which_another_broker_answers_is_trouble() {
    let (mut cluster, stranger) = (two_brokers(), Node::start(&[]));
    let (gauges, operator) = (Gauges::start(cluster.node(1)), Operator::at(cluster.node(1)));
    let first = cluster.node(1).address();
    for (address, words, shared) in [
        (first.to_string(), "brokers 1 and 2 advertise the same address", 1),
        (
            format!("localhost:{}", first.port()),
            "but broker 1 answers there",
            0,
        ),
        (stranger.address().to_string(), "but broker 1 of the cluster", 0),
    ] {
        let node = cluster.node(2);
        node.configure(&[("advertised.listeners", &format!("PLAINTEXT://{address}"))]);
        node.start_again();
        assert_eq!(operator.sees("wrong_address", words).exit_code, 2);
        gauges.count("shared_address", shared);
        node.terminate();
    }
}

#[test]
fn broker_that_lacks_a_listener_is_neither_well_nor_down() {
    let (mut cluster, port) = (two_brokers(), Port::free());
    let node = cluster.node(1);
    let (inside, outside) = (node.address(), format!("127.0.0.1:{port}"));
    let listeners = format!(
        "PLAINTEXT://{inside},CONTROLLER://{},OUT://{outside}",
        node.controller_address()
    );
    node.configure(&[
        ("listeners", &listeners),
        ("advertised.listeners", &listeners),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OUT:PLAINTEXT",
        ),
    ]);
    let mut cluster = cluster.started();
    cluster.create_topic("orders", &[&[1, 2], &[2, 1]], &[]);
    let words = "The listener OUT is missing on broker 2.";
    assert_eq!(
        Operator::at(cluster.node(1))
            .sees("listener_missing", words)
            .exit_code,
        0
    );
    let operator = Operator::with_connection(&format!("--bootstrap-server {outside}"));
    operator.waits_for("only that trouble", |code, document| {
        let kinds = kinds(document);
        let is_alone = !kinds.contains(&"broker_down") && !kinds.contains(&"offline");
        (code == 2 && kinds.contains(&"listener_missing") && is_alone).then_some(())
    });
    Operator::with_connection(&format!("--bootstrap-server {inside},{outside}"))
        .sees("bootstrap_differs", "lead to different listeners");
}

#[test]
fn address_of_another_listener_is_named_only_while_no_client_comes_back() {
    let (mut node, [bound, advertised]) = (Node::new(Vec::new(), &[]), [Port::free(), Port::free()]);
    let listeners = format!(
        "PLAINTEXT://{},CONTROLLER://{}",
        node.address(),
        node.controller_address()
    );
    node.configure(&[
        ("listeners", &format!("{listeners},OUT://127.0.0.1:{bound}")),
        (
            "advertised.listeners",
            &format!("{listeners},OUT://127.0.0.1:{advertised}"),
        ),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OUT:PLAINTEXT",
        ),
    ]);
    node.start_again();
    let operator = Operator::at(&node);
    operator.sees_it_go("wrong_address");
    let mut client = Client::connect(([127, 0, 0, 1], bound.number()).into());
    for _ in 0..3 {
        client.call(12, &MetadataRequest::default());
    }
    let finding = operator.sees("wrong_address", &format!(":{advertised} for the listener OUT"));
    assert_eq!(finding.exit_code, 0);
    // A client that works there shows that only this machine lacks the way.
    client.call(12, &topic::fetch_request("orders", 0, 0, 0));
    operator.sees_it_go("wrong_address");
}

#[test]
fn each_bootstrap_address_is_asked() {
    let (node, other, closed) = (Node::start(&[]), Node::start(&[]), Port::free());
    let with = |second: String| {
        Operator::with_connection(&format!("--bootstrap-server {},{second}", node.address()))
    };
    let finding =
        with(format!("127.0.0.1:{closed}")).sees("bootstrap_differs", &format!("{closed} does not answer"));
    assert_eq!(finding.exit_code, 0);
    assert_eq!(
        with(other.address().to_string())
            .sees("other_cluster", "different clusters")
            .exit_code,
        2
    );
}
