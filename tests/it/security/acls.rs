//! Authorization across restarts and between nodes. Clients and nodes are all User:ANONYMOUS here.
//!
//! `compat-tests/security/access-control/permissions.py` compares the answer to each request with Apache
//! Kafka's.

use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::create_acls_request::AclCreation;
use kavka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kavka_protocol::messages::{
    ApiVersionsRequest, CreateAclsRequest, CreateTopicsRequest, DeleteAclsRequest, DescribeQuorumRequest,
};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType, codes};

use crate::setup::configs;
use crate::support::client::Client;
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::{Node, wait_until};
use crate::support::topic;

const AUTHORIZER: (&str, &str) = ("authorizer.class.name", STANDARD_AUTHORIZER);
const OPEN: (&str, &str) = ("allow.everyone.if.no.acl.found", "true");

pub fn allow(
    client: &mut Client,
    operation: AclOperation,
    resource_type: ResourceType,
    name: &'static str,
) -> ErrorCode {
    let creation = AclCreation::default()
        .with_resource_type(resource_type as i8)
        .with_resource_name(name.into())
        .with_principal("User:*".into())
        .with_host("127.0.0.0/8".into())
        .with_operation(operation as i8)
        .with_permission_type(codes::ALLOW);
    let response = client.call(3, &CreateAclsRequest::default().with_creations(vec![creation]));
    ErrorCode::from_code(response.results[0].error_code)
}

fn produce(node: &Node, name: &str) -> Result<i64, ErrorCode> {
    let batch = topic::batch(None, &["value".to_owned()]);
    topic::produce(&mut Client::connect(node.address()), name, 0, batch).map_err(ErrorCode::from_code)
}

#[test]
fn acls_outlive_a_restart_and_need_an_authorizer() {
    let mut node = Node::start(&[AUTHORIZER, OPEN, ("early.start.listeners", "PLAINTEXT")]);
    let only_read = |node: &Node| {
        allow(
            &mut Client::connect(node.address()),
            AclOperation::Read,
            ResourceType::Topic,
            "orders",
        )
    };
    topic::create(&mut Client::connect(node.address()), "orders", 1, &[]);
    assert_eq!(produce(&node, "orders"), Ok(0));
    assert_eq!(only_read(&node), ErrorCode::None);
    node.kill();
    node.start_again();
    assert_eq!(produce(&node, "orders"), Err(ErrorCode::TopicAuthorizationFailed));
    assert_eq!(topic::read_all(node.address(), "orders", 0).len(), 1);
    let versions = Client::connect(node.controller_address()).call(0, &ApiVersionsRequest::default());
    assert_eq!(versions.error_code, 0);

    node.kill();
    node.configure(&[
        ("authorizer.class.name", ""),
        ("kavka.unenforced.acls.allowed", "true"),
    ]);
    node.start_again();
    assert_eq!(produce(&node, "orders"), Ok(1));
    assert_eq!(only_read(&node), ErrorCode::SecurityDisabled);
}

#[test]
fn new_acl_takes_effect_on_the_idle_partitions_of_a_fetch_session() {
    let node = Node::start(&[AUTHORIZER, OPEN]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "orders", 1, &[]);
    assert_eq!(produce(&node, "orders"), Ok(0));
    let full = topic::fetch_request("orders", 0, 1, 0).with_session_epoch(0);
    let session_id = client.call(12, &full).session_id;
    let mut request = full.with_session_id(session_id).with_topics(Vec::new());
    let mut errors = || {
        request.session_epoch += 1;
        let response = client.call(12, &request);
        assert_eq!((response.error_code, response.session_id), (0, session_id));
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        Vec::from_iter(partitions.map(|partition| ErrorCode::from_code(partition.error_code)))
    };
    assert!(errors().is_empty() && errors().is_empty());
    let mut admin = Client::connect(node.address());
    let mut allow_only = |operation| allow(&mut admin, operation, ResourceType::Topic, "orders");
    // The first ACL of the topic ends the default by which it could be read.
    assert_eq!(allow_only(AclOperation::Write), ErrorCode::None);
    wait_until("the fetch is denied", || {
        errors() == [ErrorCode::TopicAuthorizationFailed]
    });
    assert_eq!(allow_only(AclOperation::Read), ErrorCode::None);
    wait_until("the fetch is allowed", || errors() == [ErrorCode::None]);
}

#[test]
fn client_does_not_share_the_rights_that_a_node_has_on_its_own_controller() {
    let node = Node::start(&[AUTHORIZER]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic::creatable("two\nlines", 1, &[])]);
    for address in [node.address(), node.controller_address()] {
        let response = Client::connect(address).call(7, &request);
        assert_eq!(
            response.topics[0].error_code,
            ErrorCode::TopicAuthorizationFailed.code()
        );
    }
    let line = "Principal = User:ANONYMOUS is Denied operation = CREATE from host = 127.0.0.1 on resource = \
                Topic:LITERAL:two\\nlines for request = CreateTopics based on rule DefaultDeny";
    wait_until("the denial is logged", || node.output().contains(line));
}

#[test]
fn only_super_users_are_served_before_the_acls_are_loaded() {
    let mut cluster = Cluster::formatted(&[(1, "controller"), (2, "controller")], &[AUTHORIZER, OPEN]);
    let node = cluster.node(1);
    for (super_user, error) in [
        ("User:admin", ErrorCode::UnknownServerError),
        ("User:ANONYMOUS", ErrorCode::None),
    ] {
        node.configure(&[("super.users", super_user)]);
        node.start_again();
        let mut client = Client::connect(node.controller_address());
        assert_eq!(client.call(0, &ApiVersionsRequest::default()).error_code, 0);
        assert_eq!(
            client.call(2, &DescribeQuorumRequest::default()).error_code,
            error.code()
        );
        node.kill();
    }
}

#[test]
fn brokers_that_lose_their_permission_say_so_and_go_on_when_it_is_back() {
    let mut cluster = Cluster::with_own_controller(2, &[AUTHORIZER, OPEN]);
    cluster.create_topic("orders", &[&[1, 2]], &[]);
    cluster.produce("orders", 0, "before");
    let mut controller = Client::connect(cluster.node(CONTROLLER_ID).controller_address());
    // The first ACL of the cluster ends the default by which the nodes were allowed.
    assert_eq!(
        allow(
            &mut controller,
            AclOperation::Alter,
            ResourceType::Cluster,
            CLUSTER_NAME
        ),
        ErrorCode::None
    );
    wait_until("the broker names the cause", || {
        cluster
            .node(2)
            .output()
            .contains("with CLUSTER_AUTHORIZATION_FAILED. Add the principal of this node")
    });
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(codes::ANY)
        .with_resource_name_filter(None)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(codes::ANY)
        .with_permission_type(codes::ANY);
    controller.call(3, &DeleteAclsRequest::default().with_filters(vec![filter]));
    cluster.produce("orders", 0, "after");
    cluster.wait_for_isr("orders", 0, &[1, 2]);
    let mut values = cluster.values("orders", 0);
    values.dedup();
    assert_eq!(values, ["before", "after"]);
}

#[test]
fn kafkas_loggers_show_allowed_operations_and_requests_without_secrets() {
    let node = Node::start(&[AUTHORIZER, OPEN]);
    let mut client = Client::connect(node.address());
    let set = |client: &mut Client, logger: &str, level: &str| {
        let (code, message) = configs::alter(client, 8, "1", &[(logger, configs::SET, level)]);
        assert_eq!(code, ErrorCode::None, "{message:?}");
    };
    set(&mut client, "root", "DEBUG");
    topic::create(&mut client, "orders", 1, &[]);
    assert_eq!(produce(&node, "orders"), Ok(0));
    set(&mut client, "kafka.authorizer.logger", "DEBUG");
    set(&mut client, "kafka.request.logger", "DEBUG");
    let secret = [("listener.name.other.ssl.key.password", configs::SET, "a-secret")];
    configs::alter(&mut client, configs::BROKER, "1", &secret);
    assert_eq!(produce(&node, "orders"), Ok(1));
    for line in [
        "Principal = User:ANONYMOUS is Allowed operation = WRITE from host = 127.0.0.1 on resource = \
         Topic:LITERAL:orders for request = Produce based on rule DefaultAllow",
        r#""topicData":[{"name":"orders","partitionData":[{"index":0,"records":"["#,
        "a new leader epoch has begun",
    ] {
        wait_until(line, || node.output().contains(line));
        assert_eq!(node.output().matches(line).count(), 1, "{line}");
    }
    assert!(node.output().contains("ssl.key.password") && !node.output().contains("a-secret"));
}
