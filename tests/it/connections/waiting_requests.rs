//! What a connection does while one of its requests waits: for replicas, or for a peer that has gone.

use std::io::Read;
use std::net::Shutdown;

use kafka_protocol::protocol::{Request, StrBytes};
use kavka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kavka_protocol::messages::{FindCoordinatorRequest, GroupId, JoinGroupRequest, ProduceRequest};

use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, wait_until};
use crate::support::process::anonymous_kib;
use crate::support::topic::{self, FETCH, PRODUCE};

const REQUEST_TIMED_OUT: i16 = 7;

fn produce(acks: i16) -> ProduceRequest {
    topic::produce_request("t", 0, acks, topic::batch(None, &["x".to_owned()]))
}

/// A leader whose follower is paused, so that every produce with acks=all waits.
fn stalled_cluster(overrides: &[(&str, &str)]) -> Cluster {
    let settings = [&[("broker.session.timeout.ms", "3600000")], overrides].concat();
    let mut cluster = Cluster::with_own_controller(2, &settings);
    cluster.create_topic("t", &[&[1, 2]], &[]);
    cluster.produce("t", 0, "first");
    cluster.node(2).pause();
    cluster
}

/// Sends produces, lets another one time out, and returns how many of the former were appended meanwhile.
fn appended_of(cluster: &Cluster, producer: &mut Client, count: usize) -> i64 {
    let mut other = cluster.client(1);
    let mut append = |request: ProduceRequest| {
        let mut response = other.call(PRODUCE, &request);
        response.responses.remove(0).partition_responses.remove(0)
    };
    let before = append(produce(1)).base_offset;
    (0..count).for_each(|_| producer.send(PRODUCE, &produce(-1)));
    assert_eq!(
        append(produce(-1).with_timeout_ms(500)).error_code,
        REQUEST_TIMED_OUT
    );
    append(produce(1)).base_offset - before - 2
}

#[test]
fn at_most_five_produces_wait_and_none_is_begun_behind_a_late_one() {
    let cluster = stalled_cluster(&[]);
    let appended = appended_of(&cluster, &mut cluster.client(1), 20);
    assert!((1..=5).contains(&appended), "{appended}");
    let mut producer = cluster.client(1);
    assert_eq!(appended_of(&cluster, &mut producer, 1), 1);
    assert_eq!(appended_of(&cluster, &mut producer, 1), 0);
}

/// The first request of each producer is in the log, and the second in the socket.
#[test]
fn produces_that_wait_take_no_memory() {
    const PRODUCERS: usize = 100;
    let mut cluster = stalled_cluster(&[]);
    let (leader, mut other) = (cluster.node(1).process_id(), cluster.client(1));
    let large = topic::produce_request("t", 0, -1, topic::large_batch(400_000));
    let mut producers = Vec::from_iter((0..PRODUCERS).map(|_| cluster.client(1)));
    let before = anonymous_kib(leader);
    for _ in 0..2 {
        for producer in &mut producers {
            // This version names the topic, and its response repeats the name.
            producer.send(9, &large);
            other.call(PRODUCE, &produce(1));
        }
        // Meanwhile all that waits becomes late.
        other.call(PRODUCE, &produce(-1).with_timeout_ms(200));
    }
    let grown = anonymous_kib(leader).saturating_sub(before);
    assert!(grown < 25 * 1024, "{grown} KiB more are resident");
}

#[test]
fn more_than_five_produces_wait_only_if_they_are_small() {
    const PARTITIONS: i32 = 8;
    let mut cluster = Cluster::with_own_controller(2, &[("broker.session.timeout.ms", "3600000")]);
    cluster.create_topic("t", &[&[1, 2][..]; PARTITIONS as usize], &[]);
    for partition in 0..PARTITIONS {
        cluster.produce("t", partition, "first");
    }
    cluster.node(2).pause();
    // Sends a batch to each partition, and tells whether the last one was appended.
    let are_all_appended = |batch_bytes| {
        let request =
            |partition, acks| topic::produce_request("t", partition, acks, topic::large_batch(batch_bytes));
        let (mut client, mut other) = (cluster.client(1), cluster.client(1));
        let mut append = |request: ProduceRequest| {
            other.call(PRODUCE, &request).responses[0].partition_responses[0].base_offset
        };
        let before = append(request(PARTITIONS - 1, 1));
        for partition in 0..PARTITIONS {
            client.send(PRODUCE, &request(partition, -1).with_timeout_ms(600_000));
        }
        append(produce(-1).with_timeout_ms(200));
        append(request(PARTITIONS - 1, 1)) > before + 1
    };
    assert!(!are_all_appended(33 * 1024));
    // On a busy machine, the first request may be late before the last one is read.
    wait_until("all small batches wait together", || are_all_appended(1));
}

#[test]
fn strict_order_begins_no_request_before_the_last_is_answered() {
    let mut cluster = stalled_cluster(&[("kavka.max.in.flight.requests.per.connection", "1")]);
    let mut producer = cluster.client(1);
    assert_eq!(appended_of(&cluster, &mut producer, 20), 1);
    cluster.node(2).resume();
    for _ in 0..20 {
        let response = producer.receive::<ProduceRequest>(PRODUCE);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
}

/// Sends the request and a produce behind it, and closes. The node must close too, without an answer.
fn abandon(node: &Node, version: i16, request: &impl Request) {
    let mut client = Client::connect(node.address());
    client.send(version, request);
    client.send(PRODUCE, &produce(0));
    client.stream().shutdown(Shutdown::Write).unwrap();
    assert_eq!(client.stream().read(&mut [0]).unwrap(), 0);
}

#[test]
fn fetch_and_join_end_with_their_connection_but_the_requests_behind_them_take_effect() {
    let node = Node::start(&[
        ("group.initial.rebalance.delay.ms", "600000"),
        ("offsets.topic.num.partitions", "1"),
    ]);
    let mut admin = Client::connect(node.address());
    topic::create(&mut admin, "t", 1, &[]);
    abandon(&node, FETCH, &topic::fetch_request("t", 0, 0, 600_000));

    let text = StrBytes::from_static_str;
    let join = JoinGroupRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_session_timeout_ms(600_000)
        .with_rebalance_timeout_ms(600_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("range"))]);
    // Version 4 is answered at once with a member id, and version 3 waits for further members.
    wait_until("the coordinator is loaded", || {
        admin.call(3, &FindCoordinatorRequest::default().with_key(text("g")));
        !admin.call(4, &join).member_id.is_empty()
    });
    abandon(&node, 3, &join);
    assert_eq!(topic::read_all(node.address(), "t", 0).len(), 2);
}
