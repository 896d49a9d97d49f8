//! What a node refuses and what it complains of, for causes that have no finding of their own.

use std::io::Write;
use std::net::TcpStream;

use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_protocol::messages::metadata_request::MetadataRequestTopic;
use kavka_protocol::messages::{JoinGroupRequest, MetadataRequest, TopicName};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};

use super::reports::Gauges;
use super::{Operator, kinds};
use crate::coordinators::groups::{find_coordinator, group};
use crate::security::acls::allow;
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;
use crate::support::topic;

fn send_too_much(node: &Node, name: &str, acks: i16) {
    for _ in 0..3 {
        let request = topic::produce_request(name, 0, acks, topic::large_batch(5000));
        Client::connect(node.address()).try_call(9, &request);
    }
}

#[test]
fn refused_requests_are_advice_that_names_their_subject_and_the_setting() {
    let mut node = Node::new(Vec::new(), &[]);
    let (gauges, operator) = (Gauges::start(&mut node), Operator::at(&node));
    let mut client = Client::connect(node.address());
    for (name, acks) in [("invoices", -1), ("clicks", 0)] {
        topic::create(&mut client, name, 1, &[("max.message.bytes", "100")]);
        send_too_much(&node, name, acks);
        let finding = operator.sees(
            "refused_requests",
            &format!("{name} keep failing with MESSAGE_TOO_LARGE"),
        );
        assert!(finding.exit_code == 0 && finding.json.to_string().contains("max.message.bytes"));
        operator.follows(&finding, "present settings");
    }
    find_coordinator(&mut client, "hasty");
    let join = JoinGroupRequest::default()
        .with_group_id(group("hasty"))
        .with_session_timeout_ms(1);
    wait_until("the coordinator has loaded", || {
        client.call(5, &join).error_code == 26
    });
    for _ in 0..3 {
        client.call(5, &join);
        client.call(12, &topic::fetch_request("invoices", 0, 99, 0));
    }
    operator.sees("refused_requests", "JoinGroup requests for the group hasty");
    operator.sees(
        "refused_requests",
        "topic invoices keep failing with OFFSET_OUT_OF_RANGE",
    );
    gauges.count("refused_requests", 4);
    assert!(operator.status("").1.contains(": clients keep failing.\n"));
}

#[test]
fn quota_that_bites_is_named_with_its_client() {
    let mut node = Node::new(Vec::new(), &[]);
    let (gauges, operator) = (Gauges::start(&mut node), Operator::at(&node));
    topic::create(&mut Client::connect(node.address()), "orders", 1, &[]);
    operator.run(
        "configs",
        "--alter --client-defaults --add-config producer_byte_rate=1024",
    );
    let batch = topic::large_batch(100_000);
    topic::produce(&mut Client::connect(node.address()), "orders", 0, batch).unwrap();
    let finding = operator.sees(
        "throttled_client",
        "The quota producer_byte_rate throttles the client",
    );
    assert_eq!(finding.exit_code, 0);
    operator.follows(&finding, "raise or delete the quota");
    gauges.count("throttled_client", 1);
}

#[test]
fn refusals_and_complaints_reach_only_a_user_who_may_describe_configs() {
    let node = Node::start(&[
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("allow.everyone.if.no.acl.found", "true"),
        ("default.replication.factor", "3"),
    ]);
    let (mut client, operator) = (Client::connect(node.address()), Operator::at(&node));
    let wanted = MetadataRequestTopic::default().with_name(Some(TopicName("wanted".into())));
    let create = MetadataRequest::default().with_topics(Some(vec![wanted]));
    operator.waits_for(
        "the complaint of a topic that cannot be created",
        |_, document| {
            Client::connect(node.address()).call(12, &create);
            kinds(document).contains(&"complaint").then_some(())
        },
    );
    operator.sees("complaint", "lower default.replication.factor");
    for _ in 0..3 {
        let mut stream = TcpStream::connect(node.address()).unwrap();
        stream.write_all(&[0x16, 3, 1, 0]).unwrap();
        let mut stream = TcpStream::connect(node.address()).unwrap();
        stream.write_all(&[0, 0, 9, 0, 0]).unwrap();
    }
    operator.sees("failed_connections", "in the middle of a request");
    assert_eq!(
        operator
            .sees("failed_connections", "the client speaks TLS")
            .exit_code,
        0
    );
    allow(
        &mut client,
        AclOperation::Alter,
        ResourceType::Cluster,
        CLUSTER_NAME,
    );
    operator.sees("unseen", "DescribeConfigs");
    let (_, text, _) = operator.status("--output json");
    assert!(!text.contains("TLS") && !text.contains("wanted"), "{text}");
    let (_, text, _) = operator.shell(&format!(
        "kavka restart-check {} --node 1 --output json",
        operator.connection
    ));
    assert!(!text.contains("\"start_obstacles\": ["), "{text}");
    allow(
        &mut client,
        AclOperation::DescribeConfigs,
        ResourceType::Cluster,
        CLUSTER_NAME,
    );
    operator.sees("failed_connections", "the client speaks TLS");
}

#[test]
fn warning_whose_cause_stands_is_shown_until_that_ends_whatever_the_log_level() {
    let launcher = ["env", "KAVKA_LOG=off"].map(String::from).into();
    let (mut node, port) = (Node::new(launcher, &[]), Port::free());
    let extra = std::net::SocketAddr::from(([127, 0, 0, 1], port.number()));
    let listeners = format!(
        "PLAINTEXT://{},CONTROLLER://{},FEW://{extra}",
        node.address(),
        node.controller_address()
    );
    node.configure(&[
        ("listeners", &listeners),
        ("advertised.listeners", &listeners),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,FEW:PLAINTEXT",
        ),
        ("listener.name.few.max.connections", "1"),
    ]);
    let (gauges, operator) = (Gauges::start(&mut node), Operator::at(&node));
    let mut only = Client::connect(extra);
    only.call(12, &MetadataRequest::default());
    assert_eq!(
        operator.sees("complaint", "most come from 127.0.0.1").exit_code,
        0
    );
    gauges.count("complaint", 1);
    drop(only);
    operator.sees_it_go("complaint");
    assert!(!node.output().contains("max.connections"));
}

#[test]
fn cluster_under_load_is_well_after_a_clean_roll() {
    let mut cluster = Cluster::of_combined_nodes(3, &[("leader.imbalance.check.interval.seconds", "1")]);
    cluster.create_topic(
        "orders",
        &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]],
        &[("min.insync.replicas", "2")],
    );
    let addresses = [1, 2, 3].map(|id| cluster.node(id).address().to_string());
    let operator = Operator::with_connection(&format!("--bootstrap-server {}", addresses.join(",")));
    let load = "exec 2>&1; for tool in 'producer-perf-test --num-records 1000000 --record-size 100 --throughput 200' \
                'console-consumer --group readers'; do timeout 120 kavka $tool --topic orders $0 & done; read; \
                kill $(jobs -p); wait";
    let mut load = operator.command(&load.replace("$0", &operator.connection));
    let mut load = load
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::null())
        .spawn()
        .unwrap();
    let has_commits = |document: &serde_json::Value| document["groups"][0]["partitions"] == 3;
    operator.waits_for("commits", |_, document| has_commits(document).then_some(()));
    for id in 1..=3 {
        operator.run("restart-check", &format!("--node {id} --wait 60"));
        cluster.node(id).terminate();
        cluster.node(id).start_again();
    }
    operator.waits_for("all to be well", |code, document| {
        let is_well = operator.is_all_well(document);
        (code == 0 && has_commits(document) && is_well).then_some(())
    });
    drop(load.stdin.take());
    load.wait().unwrap();
}
