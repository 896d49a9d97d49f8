//! Quotas and limits of listeners on a running node. `compat-tests/security/access-control/quotas.py` has the
//! exact answers.

use std::time::{Duration, Instant};

use kavka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kavka_protocol::messages::{AlterClientQuotasRequest, ApiVersionsRequest, CreateTopicsRequest};
use kavka_protocol::{ErrorCode, StrBytes};

use crate::monitoring::metrics::{page, value};
use crate::setup::configs::{BROKER, SET, alter, altered};
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, PATIENCE, wait_until};
use crate::support::ports::Port;
use crate::support::topic::{self, fetch_request, large_batch, produce, produce_request};

fn set_for_default_user(client: &mut Client, key: &'static str, limit: f64) {
    let entity = EntityData::default()
        .with_entity_type(StrBytes::from_static_str("user"))
        .with_entity_name(None);
    let change = OpData::default()
        .with_key(StrBytes::from_static_str(key))
        .with_value(limit);
    let entry = EntryData::default()
        .with_entity(vec![entity])
        .with_ops(vec![change]);
    let response = client.call(1, &AlterClientQuotasRequest::default().with_entries(vec![entry]));
    assert_eq!(response.entries[0].error_code, 0);
}

/// Sends a request and returns true if its response does not come soon.
fn is_kept_waiting(client: &mut Client) -> bool {
    client.send(0, &ApiVersionsRequest::default());
    let stream = client.stream();
    stream.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    let is_waiting = stream.peek(&mut [0]).is_err();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    is_waiting
}

#[test]
fn quota_holds_after_a_restart_and_a_muted_connection_does_not_delay_the_shutdown() {
    let mut node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "t", 1, &[]);
    set_for_default_user(&mut client, "producer_byte_rate", 1.0);
    for _ in 0..2 {
        let response = client.call(9, &produce_request("t", 0, -1, large_batch(10_000)));
        assert_eq!(response.throttle_time_ms, 55_000);
        assert!(is_kept_waiting(&mut client));
        node.terminate();
        assert!(!node.output().contains("still busy"));
        node.start_again();
        client = Client::connect(node.address());
    }
}

#[test]
fn corrected_quota_of_any_kind_ends_a_long_pause() {
    let node = Node::start(&[]);
    let mut admin = Client::connect(node.address());
    topic::create(&mut admin, "t", 1, &[]);
    let create = CreateTopicsRequest::default()
        .with_timeout_ms(30_000)
        .with_topics(vec![topic::creatable("wide", 20, &[])]);
    type Use<'a> = &'a dyn Fn(&mut Client) -> i32;
    let uses: [(_, _, Use<'_>); 3] = [
        ("producer_byte_rate", 1.0, &|it| {
            it.call(9, &produce_request("t", 0, -1, large_batch(10_000)))
                .throttle_time_ms
        }),
        ("consumer_byte_rate", 1.0, &|it| {
            it.call(12, &fetch_request("t", 0, 0, 0)).throttle_time_ms
        }),
        ("controller_mutation_rate", 0.001, &|it| {
            it.call(5, &create).throttle_time_ms
        }),
    ];
    for (key, limit, throttle_time_ms) in uses {
        let mut client = Client::connect(node.address());
        set_for_default_user(&mut admin, key, limit);
        assert_eq!(throttle_time_ms(&mut client), 55_000, "{key}");
        assert!(is_kept_waiting(&mut client), "{key}");
        set_for_default_user(&mut admin, key, 1e9);
        client.receive_frame();
    }
}

#[test]
fn quota_holds_beyond_the_announced_pause_and_a_client_that_obeys_is_always_answered() {
    let node = Node::start(&[
        ("kavka.quota.throttle.time.max.ms", "1000"),
        ("quota.window.num", "2"),
    ]);
    let [mut java, mut other] = [(); 2].map(|()| Client::connect(node.address()));
    topic::create(&mut java, "t", 1, &[]);
    let introduction = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("apache-kafka-java"))
        .with_client_software_version(StrBytes::from_static_str("4.4.0"));
    java.call(3, &introduction);
    set_for_default_user(&mut java, "producer_byte_rate", 1000.0);
    // This is worth five seconds, of which the window forgives one.
    let (request, began) = (produce_request("t", 0, -1, large_batch(5000)), Instant::now());
    let mut errors = Vec::new();
    while errors.iter().filter(|error| **error == ErrorCode::None).count() < 2 {
        let response = java.call(9, &request);
        errors.push(ErrorCode::from_code(
            response.responses[0].partition_responses[0].error_code,
        ));
        assert!((1..=1000).contains(&response.throttle_time_ms), "{response:?}");
        std::thread::sleep(Duration::from_millis(response.throttle_time_ms as u64));
    }
    assert!(began.elapsed() >= Duration::from_millis(4500));
    errors.dedup();
    assert_eq!(
        errors,
        [
            ErrorCode::None,
            ErrorCode::ThrottlingQuotaExceeded,
            ErrorCode::None
        ]
    );
    assert_eq!(topic::read_all(node.address(), "t", 0).len(), 2);
    // Another client might give its records up after that error, so it stays muted instead.
    let began = Instant::now();
    for _ in 0..2 {
        assert_eq!(produce(&mut other, "t", 0, large_batch(3000)).map(drop), Ok(()));
    }
    assert!(began.elapsed() >= Duration::from_secs(2));
}

#[test]
fn withheld_fetch_shows_as_throttled_and_not_as_sent() {
    let port = Port::free();
    let node = Node::start(&[("kavka.metrics.listener", &format!("127.0.0.1:{}", port.number()))]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "t", 2, &[]);
    let small = large_batch(200);
    produce(&mut client, "t", 0, small.clone()).unwrap();
    produce(&mut client, "t", 1, large_batch(100_000)).unwrap();
    set_for_default_user(&mut client, "consumer_byte_rate", 100.0);
    assert_eq!(client.call(12, &fetch_request("t", 0, 0, 0)).throttle_time_ms, 0);
    let withheld = client.call(12, &fetch_request("t", 1, 0, 0));
    assert!(withheld.responses.is_empty());
    let page = page(port.number());
    let throttle_time = r#"kafka_server_quota_throttle_time{clientId="",resource="Fetch",user="ANONYMOUS"}"#;
    assert_eq!(
        value(&page, throttle_time),
        Some(withheld.throttle_time_ms.into())
    );
    assert_eq!(value(&page, "kafka_server_fetch_queue_size"), Some(1.0));
    assert_eq!(
        value(&page, "kafka_server_brokertopicmetrics_bytesout_total"),
        Some(small.len() as f64)
    );
}

#[test]
fn waiting_for_records_is_no_request_time() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "t", 1, &[]);
    // The window allows one second, and the fetch waits for two.
    set_for_default_user(&mut client, "request_percentage", 10.0);
    client.call(12, &fetch_request("t", 0, 0, 2000));
    assert_eq!(client.call(1, &ApiVersionsRequest::default()).throttle_time_ms, 0);
}

#[test]
fn connection_above_the_limit_of_its_listener_waits_for_a_place() {
    let key = "listener.name.plaintext.max.connections";
    let node = Node::start(&[(key, "1")]);
    let [mut first, mut second, mut third] = [(); 3].map(|()| Client::connect(node.address()));
    assert!(is_kept_waiting(&mut second));
    assert_eq!(alter(&mut first, BROKER, "1", &[(key, SET, "2")]), altered());
    second.receive_frame();
    assert!(is_kept_waiting(&mut third));
    drop(first);
    third.receive_frame();
    assert!(!node.output().contains("does not act on"));
}

#[test]
fn new_connections_are_slowed_to_a_rate_that_is_set_while_the_node_runs() {
    for key in [
        "max.connection.creation.rate",
        "listener.name.plaintext.max.connection.creation.rate",
    ] {
        let node = Node::start(&[("quota.window.num", "2")]);
        let connect = || Client::connect(node.address());
        assert_eq!(alter(&mut connect(), BROKER, "", &[(key, SET, "2")]), altered());
        let began = Instant::now();
        for _ in 0..5 {
            connect().call(0, &ApiVersionsRequest::default());
        }
        assert!(began.elapsed() >= Duration::from_secs(1), "{key}");
    }
}

#[test]
fn cluster_throttles_its_clients_but_neither_replication_nor_forwarding() {
    let cluster = Cluster::with_own_controller(2, &[]);
    set_for_default_user(&mut cluster.client(1), "producer_byte_rate", 1.0);
    set_for_default_user(&mut cluster.client(1), "consumer_byte_rate", 1.0);
    set_for_default_user(&mut cluster.client(1), "controller_mutation_rate", 0.001);
    cluster.create_topic("t", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    let produce = produce_request("t", 0, -1, large_batch(10_000));
    wait_until("a replicated produce is throttled", || {
        let response = cluster.client(1).call(9, &produce);
        response.responses[0].partition_responses[0].error_code == 0 && response.throttle_time_ms > 0
    });
    let create = CreateTopicsRequest::default()
        .with_topics(vec![topic::creatable("u", 500, &[])])
        .with_validate_only(true);
    // The controller may have created the first topic before it had put the quota into force.
    wait_until("the bucket is in debt", || {
        cluster.client(1).call(7, &create).throttle_time_ms > 0
    });
    // This request would get no response if the connection from the broker to the controller were muted.
    let mut client = cluster.client(1);
    assert_eq!(
        client.call(7, &create).topics[0].error_code,
        ErrorCode::ThrottlingQuotaExceeded.code()
    );
    assert!(is_kept_waiting(&mut client));
}
