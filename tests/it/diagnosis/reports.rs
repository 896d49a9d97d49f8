//! The report of a node itself: who gets it, and how its troubles show in the metrics.

use bytes::Bytes;
use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_protocol::messages::{DescribeClusterRequest, FindCoordinatorRequest};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};
use serde_json::Value;

use super::Operator;
use crate::monitoring::metrics::{page, value};
use crate::security::acls::allow;
use crate::support::client::Client;
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;

const REPORT_TAG: i32 = 27_482;

/// A node's page of metrics.
pub struct Gauges(Port);

impl Gauges {
    /// Gives the node a page, and starts it.
    pub fn start(node: &mut Node) -> Self {
        let port = Port::free();
        node.configure(&[("kavka.metrics.listener", &format!("127.0.0.1:{}", port.number()))]);
        node.start_again();
        Self(port)
    }

    pub fn value(&self, name: &str) -> Option<f64> {
        value(&page(self.0.number()), name)
    }

    /// Waits until the node counts so many troubles of this kind.
    pub fn count(&self, kind: &str, count: u32) {
        let series = format!("kavka_node_troubles_present{{kind=\"{kind}\"}}");
        wait_until(&format!("{series} is {count}"), || {
            self.value(&series) == Some(count.into())
        });
    }
}

pub fn report(client: &mut Client) -> Option<Value> {
    let mut request = DescribeClusterRequest::default();
    request.unknown_tagged_fields.insert(REPORT_TAG, Bytes::new());
    let response = client.call(2, &request);
    assert_eq!(response.error_code, 0);
    let report = response.unknown_tagged_fields.get(&REPORT_TAG)?;
    Some(serde_json::from_slice(report).unwrap())
}

#[test]
fn only_a_user_who_asks_and_may_describe_the_cluster_gets_a_report() {
    let node = Node::start(&[
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("allow.everyone.if.no.acl.found", "true"),
    ]);
    let client = &mut Client::connect(node.address());
    let unasked = client.call(2, &DescribeClusterRequest::default());
    assert!(unasked.unknown_tagged_fields.is_empty());
    assert_eq!(report(client).unwrap()["troubles"], serde_json::json!([]));

    let wait_for_transactions = |client: &mut Client, may_describe: bool| {
        wait_until("the ACL applies", || {
            report(client).unwrap()["may_describe_transactions"] == may_describe
        });
    };
    wait_for_transactions(client, true);
    allow(
        client,
        AclOperation::Describe,
        ResourceType::TransactionalId,
        "one",
    );
    wait_for_transactions(client, false);
    allow(client, AclOperation::Write, ResourceType::TransactionalId, "*");
    wait_for_transactions(client, true);

    // With an ACL of its own, the cluster is no longer open to everyone.
    allow(
        client,
        AclOperation::ClusterAction,
        ResourceType::Cluster,
        CLUSTER_NAME,
    );
    wait_until("the report is withheld", || report(client).is_none());
    assert_eq!(client.call(2, &DescribeClusterRequest::default()).error_code, 0);
    assert!(!node.output().contains("DescribeCluster"), "{}", node.output());
}

#[test]
fn internal_topic_that_needs_more_brokers_is_named_once_a_client_needs_it() {
    let mut node = Node::new(Vec::new(), &[("transaction.state.log.replication.factor", "3")]);
    node.configure(&[("transaction.state.log.min.isr", "2")]);
    let (gauges, operator) = (Gauges::start(&mut node), Operator::at(&node));
    operator.sees_it_go("internal_topic_missing");
    let find = FindCoordinatorRequest::default()
        .with_key("id".into())
        .with_key_type(1);
    assert_ne!(Client::connect(node.address()).call(3, &find).error_code, 0);
    let settings = "transaction.state.log.min.isr=1 and transaction.state.log.replication.factor=1";
    assert_eq!(operator.sees("internal_topic_missing", settings).exit_code, 2);
    gauges.count("internal_topic_missing", 1);

    node.terminate();
    let settings = settings
        .split(" and ")
        .filter_map(|setting| setting.split_once('='));
    node.configure(&Vec::from_iter(settings));
    node.start_again();
    let mut client = Client::connect(node.address());
    wait_until("there is a coordinator", || client.call(3, &find).error_code == 0);
    operator.sees_it_go("internal_topic_missing");
}

#[test]
fn missing_internal_topic_and_lost_quorum_go_without_a_further_request() {
    let roles = [(1, "broker"), (2, "broker"), (CONTROLLER_ID, "controller")];
    let mut cluster = Cluster::formatted(&roles, &[("offsets.topic.replication.factor", "2")]);
    cluster.node(CONTROLLER_ID).start_again();
    let (gauges, operator) = (Gauges::start(cluster.node(1)), Operator::at(cluster.node(1)));
    let find = FindCoordinatorRequest::default().with_key("group".into());
    assert_ne!(cluster.client(1).call(3, &find).error_code, 0);
    operator.sees("internal_topic_missing", "Start more brokers");
    cluster.node(2).start_again();
    operator.sees_it_go("internal_topic_missing");

    gauges.count("no_quorum", 0);
    cluster.node(CONTROLLER_ID).kill();
    gauges.count("no_quorum", 1);
    cluster.node(CONTROLLER_ID).start_again();
    gauges.count("no_quorum", 0);
}
