//! Nodes of one role, and the way of a request from a broker to the active controller.

use bytes::Bytes;
use kavka_protocol::messages::{
    AlterConfigsRequest, CreateTopicsRequest, EnvelopeRequest, FindCoordinatorRequest, MetadataRequest,
    alter_configs_request, metadata_request,
};
use kavka_protocol::{ErrorCode, Request};

use crate::support::client::{Client, encode_request};
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::{Node, kavka_command, wait_until};
use crate::support::topic::{self, Producer};

fn create_request(name: &str) -> CreateTopicsRequest {
    CreateTopicsRequest::default()
        .with_timeout_ms(30_000)
        .with_topics(vec![topic::creatable(name, 1, &[])])
}

fn envelope(version: i16, request: &impl Request) -> EnvelopeRequest {
    EnvelopeRequest::default()
        .with_request_data(encode_request(version, 7, request).slice(4..))
        .with_request_principal(Some(Bytes::from_static(b"\0\0\x05User\x04bob\0\0")))
        .with_client_host_address(Bytes::from_static(&[127, 0, 0, 1]))
}

#[test]
fn broker_gets_topics_configs_and_producer_ids_from_a_controller_elsewhere() {
    let cluster = Cluster::with_own_controller(2, &[]);
    let mut client = cluster.client(2);
    let unknown = metadata_request::MetadataRequestTopic::default().with_name(Some(topic::name("auto")));
    client.call(12, &MetadataRequest::default().with_topics(Some(vec![unknown])));
    assert_eq!(cluster.produce("auto", 0, "first"), 0);
    let resource = |resource_type, name: &'static str| {
        let config = alter_configs_request::AlterableConfig::default()
            .with_name("max.message.bytes".into())
            .with_value(Some("100".into()));
        alter_configs_request::AlterConfigsResource::default()
            .with_resource_type(resource_type)
            .with_resource_name(name.into())
            .with_configs(vec![config])
    };
    // The broker refuses the second resource itself and forwards the others.
    let resources = vec![resource(2, "absent"), resource(4, "1"), resource(2, "auto")];
    let response = client.call(2, &AlterConfigsRequest::default().with_resources(resources));
    let codes: Vec<_> = response
        .responses
        .iter()
        .map(|resource| ErrorCode::from_code(resource.error_code))
        .collect();
    assert_eq!(
        codes,
        [
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::InvalidRequest,
            ErrorCode::None
        ]
    );
    let mut leader = cluster.client(cluster.leader("auto", 0));
    wait_until("the leader acts on the config", || {
        topic::produce(&mut leader, "auto", 0, topic::large_batch(200))
            == Err(ErrorCode::MessageTooLarge.code())
    });
    assert_ne!(
        Producer::initialize(&mut client).id,
        Producer::initialize(&mut cluster.client(1)).id
    );
}

#[test]
fn forwarded_request_waits_for_the_controller_to_return() {
    let mut cluster = Cluster::with_own_controller(1, &[]);
    cluster.create_topic("before", &[&[1]], &[]);
    cluster.node(CONTROLLER_ID).kill();
    let mut client = cluster.client(1);
    client.send(7, &create_request("during"));
    assert_eq!(cluster.produce("before", 0, "needs no controller"), 0);
    cluster.node(CONTROLLER_ID).start_again();
    assert_eq!(client.receive::<CreateTopicsRequest>(7).topics[0].error_code, 0);
}

#[test]
fn cluster_goes_on_when_the_active_controller_is_killed_or_paused() {
    let mut cluster = Cluster::of_combined_nodes(3, &[]);
    let first = cluster.active_controller();
    cluster.create_topic("t", &[&[first, first % 3 + 1]], &[]);
    cluster.produce("t", 0, "before");
    cluster.node(first).kill();
    cluster.produce("t", 0, "after");
    assert_eq!(cluster.values("t", 0), ["before", "after"]);
    cluster.node(first).start_again();
    cluster.wait_for_isr("t", 0, &[first, first % 3 + 1]);
    let second = cluster.active_controller();
    cluster.node(second).pause();
    assert_ne!(cluster.active_controller(), second);
    cluster.node(second).resume();
    cluster.create_topic("later", &[&[second, second % 3 + 1]], &[]);
}

#[test]
fn last_node_of_a_quorum_shuts_down_cleanly() {
    let mut cluster = Cluster::of_combined_nodes(3, &[]);
    cluster.create_topic("t", &[&[1, 2, 3]], &[]);
    cluster.produce("t", 0, "before");
    for id in 1..=3 {
        cluster.node(id).terminate();
        assert!(cluster.node(id).data().join(".kafka_cleanshutdown").exists());
    }
    let cluster = cluster.started();
    cluster.produce("t", 0, "after");
    assert_eq!(cluster.values("t", 0), ["before", "after"]);
}

#[test]
fn bad_envelopes_get_kafkas_errors() {
    let cluster = &mut Cluster::of_combined_nodes(2, &[]);
    let active = cluster.active_controller();
    let mut error_from = |id, request: &EnvelopeRequest| {
        ErrorCode::from_code(
            Client::connect(cluster.node(id).controller_address())
                .call(0, request)
                .error_code,
        )
    };
    let good = envelope(7, &create_request("t"));
    assert_eq!(error_from(3 - active, &good), ErrorCode::NotController);
    for (request, code) in [
        (envelope(0, &good), ErrorCode::InvalidRequest),
        (
            good.clone().with_client_host_address(Bytes::new()),
            ErrorCode::InvalidRequest,
        ),
        (
            good.clone().with_request_principal(Some(Bytes::new())),
            ErrorCode::PrincipalDeserializationFailure,
        ),
        (
            good.clone().with_request_data(good.request_data.slice(..25)),
            ErrorCode::UnsupportedVersion,
        ),
        (good, ErrorCode::None),
    ] {
        assert_eq!(error_from(active, &request), code);
    }
}

#[test]
fn broker_that_finds_no_controller_gives_up_and_names_the_address() {
    let timeout = [("initial.broker.registration.timeout.ms", "200")];
    let mut cluster = Cluster::formatted(&[(1, "broker"), (2, "controller")], &timeout);
    let output = kavka_command(&[&cluster.node(1).properties_path()])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        message.contains(&cluster.node(2).controller_address().to_string()),
        "{message}"
    );
}

#[test]
fn replication_factor_above_the_number_of_brokers_is_reported() {
    let node = Node::start(&[
        ("offsets.topic.replication.factor", "3"),
        ("default.replication.factor", "2"),
    ]);
    Client::connect(node.address()).call(3, &FindCoordinatorRequest::default().with_key("group".into()));
    for warning in [
        "offsets.topic.replication.factor is 3",
        "default.replication.factor is 2",
        "lower offsets.topic.replication.factor",
    ] {
        wait_until(warning, || node.output().contains(warning));
    }
}

#[test]
fn usual_mistakes_in_a_cluster_are_named_in_the_log() {
    let first = Node::start(&[]);
    for (address, cause) in [
        (first.address(), "the port of a broker"),
        (
            first.controller_address(),
            "another cluster.id. This node was formatted with \"a2F2",
        ),
    ] {
        let voters = format!("1@{address}");
        let mut other = Cluster::formatted(&[(2, "broker")], &[("controller.quorum.voters", &voters)]);
        other.node(2).launch();
        wait_until(cause, || other.node(2).output().contains(cause));
    }
    let mut cluster = Cluster::of_combined_nodes(1, &[]);
    let bootstrap = cluster.node(1).controller_address().to_string();
    let mut twin = Cluster::formatted(
        &[(1, "broker")],
        &[("controller.quorum.bootstrap.servers", &bootstrap)],
    );
    twin.node(1).launch();
    wait_until("the id is named", || {
        twin.node(1).output().contains("the same node.id")
    });
}

#[test]
fn only_voter_with_several_bootstrap_servers_warns() {
    let mut node = Node::start(&[]);
    wait_until("the node has started", || node.output().contains("kavka started"));
    node.terminate();
    let servers = format!("{},{}", node.controller_address(), node.address());
    node.configure(&[("controller.quorum.bootstrap.servers", &servers)]);
    node.start_again();
    wait_until("the warning comes", || {
        node.output().contains("is the only voter")
    });
}
