//! Streams groups on a real node: their internal topics, permissions, metrics and a restart.
//!
//! `compat-tests/raw-requests/groups-and-transactions/streams_groups_test.py` compares the answers with
//! Apache Kafka's.

use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_protocol::messages::streams_group_heartbeat_request::{Subtopology, TaskIds, TopicInfo, Topology};
use kavka_protocol::messages::{
    FindCoordinatorRequest, GroupId, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
};
use kavka_protocol::{ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};

use crate::monitoring::metrics;
use crate::security::acls::allow;
use crate::support::client::Client;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;
use crate::support::topic;

const NO_DELAY: (&str, &str) = ("group.streams.initial.rebalance.delay.ms", "0");

/// The first heartbeat of a member, which reads `in` and has the changelog `state`. It can be repeated.
fn joining(replication_factor: i16) -> StreamsGroupHeartbeatRequest {
    let changelog = TopicInfo::default()
        .with_name(topic::name("state"))
        .with_replication_factor(replication_factor);
    let subtopology = Subtopology::default()
        .with_subtopology_id("0".into())
        .with_source_topics(vec![topic::name("in")])
        .with_state_changelog_topics(vec![changelog]);
    StreamsGroupHeartbeatRequest::default()
        .with_group_id(GroupId("app".into()))
        .with_member_id("member".into())
        .with_rebalance_timeout_ms(30_000)
        .with_active_tasks(Some(Vec::new()))
        .with_standby_tasks(Some(Vec::new()))
        .with_warmup_tasks(Some(Vec::new()))
        .with_topology(Some(Topology::default().with_subtopologies(vec![subtopology])))
}

fn prepared(node: &Node) -> Client {
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "in", 2, &[]);
    let find = FindCoordinatorRequest::default().with_key("app".into());
    wait_until("the coordinator is found", || {
        client.call(3, &find).error_code == 0
    });
    client
}

fn beat_until(
    client: &mut Client,
    request: &StreamsGroupHeartbeatRequest,
    holds: impl Fn(&StreamsGroupHeartbeatResponse) -> bool,
) -> StreamsGroupHeartbeatResponse {
    let mut response = StreamsGroupHeartbeatResponse::default();
    wait_until("the heartbeat gets its answer", || {
        response = client.call(1, request);
        holds(&response)
    });
    response
}

fn says(words: &str) -> impl Fn(&StreamsGroupHeartbeatResponse) -> bool {
    move |response| {
        response
            .status
            .iter()
            .flatten()
            .any(|status| status.status_detail.contains(words))
    }
}

fn fails_with(code: ErrorCode) -> impl Fn(&StreamsGroupHeartbeatResponse) -> bool {
    move |response| response.error_code == code.code()
}

fn has_tasks(response: &StreamsGroupHeartbeatResponse) -> bool {
    response
        .active_tasks
        .iter()
        .flatten()
        .any(|tasks| tasks.partitions == [0, 1])
}

#[test]
fn group_gets_its_changelog_shows_in_the_metrics_and_outlives_a_restart() {
    let port = Port::free();
    let listener = format!("127.0.0.1:{}", port.number());
    let mut node = Node::start(&[NO_DELAY, ("kavka.metrics.listener", &listener)]);
    let epoch = beat_until(&mut prepared(&node), &joining(0), has_tasks).member_epoch;
    let page = metrics::page(port.number());
    for line in [
        "group_count{protocol=\"streams\"} 1",
        "streams_group_count{state=\"Stable\"} 1",
        "streams_group_count{state=\"NotReady\"} 0",
        &format!("streams_group_rebalance_count {}", epoch - 1),
    ] {
        assert!(
            page.contains(&format!("kafka_server_group_coordinator_metrics_{line}\n")),
            "{line}: {page}"
        );
    }
    node.kill();
    node.start_again();
    let without_tasks = joining(0).with_member_epoch(epoch).with_topology(None);
    let tasks = TaskIds::default()
        .with_subtopology_id("0".into())
        .with_partitions(vec![0, 1]);
    let request = without_tasks.clone().with_active_tasks(Some(vec![tasks]));
    let mut client = Client::connect(node.address());
    let response = beat_until(&mut client, &request, fails_with(ErrorCode::None));
    assert_eq!((response.member_epoch, response.active_tasks), (epoch, None));
    // Unlike Kafka, kavka repeats the tasks to a member that has not heard of them.
    assert!(has_tasks(&beat_until(
        &mut client,
        &without_tasks,
        fails_with(ErrorCode::None)
    )));
}

#[test]
fn status_names_a_group_that_has_lost_its_tasks_until_its_topics_fit() {
    let node = Node::start(&[NO_DELAY]);
    let operator = crate::diagnosis::Operator::at(&node).with_flags("--patience 1");
    let mut client = prepared(&node);
    beat_until(&mut client, &joining(0), has_tasks);
    operator.run("topics", "--alter --topic in --partitions 4");
    beat_until(&mut client, &joining(0), says("state"));
    let finding = operator.sees("streams_group_unready", "The streams group app has no tasks.");
    assert!(finding.exit_code == 0 && finding.json["effect"].to_string().contains("state"));
    operator.run("topics", "--alter --topic state --partitions 4");
    beat_until(&mut client, &joining(0), |response| !says("state")(response));
    operator.sees_it_go("streams_group_unready");
}

#[test]
fn member_hears_why_its_changelog_cannot_be_created() {
    let node = Node::start(&[NO_DELAY]);
    let response = beat_until(
        &mut prepared(&node),
        &joining(3),
        says("; Creation failed: state (Unable to replicate"),
    );
    assert_eq!(response.heartbeat_interval_ms, 5000);
}

#[test]
fn member_needs_permissions_for_its_group_and_its_topics() {
    let open = ("allow.everyone.if.no.acl.found", "true");
    let node = Node::start(&[NO_DELAY, ("authorizer.class.name", STANDARD_AUTHORIZER), open]);
    let (mut client, mut admin) = (prepared(&node), Client::connect(node.address()));
    // The first ACL of a resource ends the default by which all is allowed.
    let mut grant = |operation, resource_type, name| {
        assert_eq!(allow(&mut admin, operation, resource_type, name), ErrorCode::None)
    };
    for operation in [AclOperation::Alter, AclOperation::ClusterAction] {
        grant(operation, ResourceType::Cluster, CLUSTER_NAME);
    }
    grant(AclOperation::Describe, ResourceType::Topic, "state");
    grant(AclOperation::Create, ResourceType::Topic, "in");
    grant(AclOperation::Describe, ResourceType::Group, "app");
    let request = joining(0);
    let probe = request.clone().with_member_id(StrBytes::new());
    beat_until(
        &mut client,
        &probe,
        fails_with(ErrorCode::GroupAuthorizationFailed),
    );
    grant(AclOperation::Read, ResourceType::Group, "app");
    beat_until(
        &mut client,
        &request,
        fails_with(ErrorCode::TopicAuthorizationFailed),
    );
    grant(AclOperation::Describe, ResourceType::Topic, "in");
    beat_until(
        &mut client,
        &request,
        says("; Unauthorized to CREATE on topics state."),
    );
    grant(AclOperation::Create, ResourceType::Topic, "state");
    beat_until(&mut client, &request, has_tasks);

    let mut other = request.with_group_id(GroupId("other".into()));
    other.topology.as_mut().unwrap().subtopologies[0]
        .source_topics
        .push(topic::name("secret"));
    beat_until(&mut client, &other, says("Source topics secret are missing."));
    grant(AclOperation::Create, ResourceType::Topic, "secret");
    let describe = StreamsGroupDescribeRequest::default().with_group_ids(vec![other.group_id]);
    wait_until("the description is refused", || {
        client.call(1, &describe).groups[0].error_code == ErrorCode::TopicAuthorizationFailed.code()
    });
}

#[test]
fn heartbeat_that_misses_the_coordinator_gets_no_message() {
    let node = Node::start(&[]);
    let response = Client::connect(node.address()).call(0, &joining(1));
    assert_eq!(response.error_code, ErrorCode::NotCoordinator.code());
    assert_eq!(response.error_message, None);
}
