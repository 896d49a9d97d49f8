//! Settings with unusual values, and settings that differ between nodes.

use kavka_protocol::messages::metadata_request::MetadataRequestTopic;
use kavka_protocol::messages::{ApiVersionsRequest, MetadataRequest};

use crate::setup::check::assert_check;
use crate::setup::configs::{BROKER, SET, alter, altered};
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;
use crate::support::topic::{self, FETCH};

const ROLES: &[(i32, &str)] = &[(1, "broker"), (2, "broker"), (3, "controller")];

fn is_served(node: &Node) -> bool {
    let mut client = Client::connect(node.address());
    client.try_call(0, &ApiVersionsRequest::default()).is_some()
}

#[test]
fn topic_that_is_created_on_first_use_gets_each_default_that_its_broker_lacks_from_the_controller() {
    let mut cluster = Cluster::formatted(ROLES, &[]);
    cluster
        .node(3)
        .configure(&[("num.partitions", "6"), ("default.replication.factor", "2")]);
    cluster.node(2).configure(&[("num.partitions", "1")]);
    let cluster = cluster.started();
    for (broker, name, expected) in [(1, "orders", (6, 2)), (2, "notes", (1, 2))] {
        let asked = MetadataRequestTopic::default().with_name(Some(topic::name(name)));
        let request = MetadataRequest::default().with_topics(Some(vec![asked]));
        let partitions = || {
            cluster
                .client(broker)
                .call(12, &request)
                .topics
                .remove(0)
                .partitions
        };
        wait_until("the topic exists", || !partitions().is_empty());
        assert_eq!(
            (partitions().len(), partitions()[0].replica_nodes.len()),
            expected
        );
    }
}

#[test]
fn limit_of_no_connections_that_is_stored_through_a_controller_shuts_nobody_out() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.controller_address());
    assert_eq!(
        alter(&mut client, BROKER, "", &[("max.connections", SET, "0")]),
        altered()
    );
    wait_until("the node leaves it out", || {
        node.output().contains("no tool could connect")
    });
    assert!(is_served(&node) && is_served(&node));
}

#[test]
fn unusable_override_for_one_host_leaves_the_limits_of_the_others_in_force() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.controller_address());
    let overrides = [("max.connections.per.ip.overrides", SET, "\0x\0y:5,127.0.0.1:0")];
    assert_eq!(alter(&mut client, BROKER, "1", &overrides), altered());
    wait_until("this host is shut out", || !is_served(&node));
}

#[test]
fn unusable_override_keeps_no_removed_host_admitted() {
    let overrides = "max.connections.per.ip.overrides";
    let node = Node::start(&[("max.connections.per.ip", "0"), (overrides, "127.0.0.1:100")]);
    let mut client = Client::connect(node.controller_address());
    assert_eq!(
        alter(&mut client, BROKER, "1", &[(overrides, SET, "\0x\0y:5")]),
        altered()
    );
    wait_until("this host is shut out", || !is_served(&node));
}

#[test]
fn stored_key_with_which_apache_kafka_admits_other_clients_is_an_obstacle() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    assert_eq!(
        alter(
            &mut client,
            BROKER,
            "1",
            &[("sasl.enabled.mechanisms", SET, "PLAIN")]
        ),
        altered()
    );
    let flags = format!("--bootstrap-server {}", node.address());
    assert_check(&node, &flags, 1, &["may admit different clients"]);
}

#[test]
fn consumer_is_not_sent_to_a_follower_that_lacks_its_listener() {
    let (mut cluster, port) = (Cluster::formatted(ROLES, &[]), Port::free());
    let address = format!("127.0.0.1:{}", port.number());
    let listeners = format!("PLAINTEXT://{},NEW://{address}", cluster.node(1).address());
    cluster.node(1).configure(&[
        (
            "replica.selector.class",
            "org.apache.kafka.common.replica.RackAwareReplicaSelector",
        ),
        ("listeners", &listeners),
        ("advertised.listeners", &listeners),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,NEW:PLAINTEXT",
        ),
    ]);
    cluster.node(2).configure(&[("broker.rack", "b")]);
    let cluster = cluster.started();
    cluster.create_topic("t", &[&[1, 2]], &[]);
    cluster.produce("t", 0, "one");
    let request = topic::fetch_request("t", 0, 0, 0).with_rack_id("b".into());
    let preferred = [cluster.client(1), Client::connect(address.parse().unwrap())].map(|mut client| {
        client.call(FETCH, &request).responses[0].partitions[0]
            .preferred_read_replica
            .0
    });
    assert_eq!(preferred, [2, -1]);
}

#[test]
fn fetch_of_a_follower_may_take_longer_than_its_socket_timeout() {
    let timeouts = [
        ("replica.fetch.wait.max.ms", "0"),
        ("replica.socket.timeout.ms", "0"),
    ];
    let cluster = Cluster::formatted(ROLES, &timeouts).started();
    cluster.create_topic("t", &[&[1]], &[]);
    for _ in 0..5 {
        topic::produce(&mut cluster.client(1), "t", 0, topic::large_batch(1_000_000)).unwrap();
    }
    cluster.reassign("t", 0, &[1, 2]);
    cluster.wait_for_isr("t", 0, &[1, 2]);
}
