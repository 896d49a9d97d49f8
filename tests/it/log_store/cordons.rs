//! `cordoned.log.dirs` (KIP-1066). The answers are those of Apache Kafka 4.4.

use kavka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kavka_protocol::messages::{AlterReplicaLogDirsRequest, CreateTopicsRequest, DescribeLogDirsRequest};
use kavka_protocol::{ErrorCode, StrBytes};

use crate::monitoring::metrics;
use crate::setup::configs::{BROKER, DELETE, SET, alter, altered};
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;
use crate::support::topic;

const KEY: &str = "cordoned.log.dirs";

fn two_dirs(directory: &tempfile::TempDir) -> [String; 2] {
    ["one", "two"].map(|name| directory.path().join(name).display().to_string())
}

/// Says of each directory whether it is cordoned, and how many logs it has.
pub fn described(client: &mut Client) -> Vec<(bool, usize)> {
    let response = client.call(5, &DescribeLogDirsRequest::default().with_topics(None));
    let dirs = response.results.iter().map(|dir| {
        let logs = dir.topics.iter().map(|topic| topic.partitions.len());
        (dir.is_cordoned, logs.sum())
    });
    dirs.collect()
}

pub fn move_to(client: &mut Client, name: &str, dir: &str) -> ErrorCode {
    let moved = AlterReplicaLogDirTopic::default()
        .with_name(topic::name(name))
        .with_partitions(vec![0]);
    let dir = AlterReplicaLogDir::default()
        .with_path(StrBytes::from_string(dir.to_owned()))
        .with_topics(vec![moved]);
    let response = client.call(2, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]));
    ErrorCode::from_code(response.results[0].partitions[0].error_code)
}

fn try_placement(client: &mut Client) -> ErrorCode {
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic::creatable("new", 1, &[])])
        .with_timeout_ms(30_000)
        .with_validate_only(true);
    ErrorCode::from_code(client.call(7, &request).topics[0].error_code)
}

#[test]
fn cordoned_directory_gets_no_new_log_and_can_be_emptied() {
    let (directory, port) = (tempfile::tempdir().unwrap(), Port::free());
    let dirs = two_dirs(&directory);
    let mut node = Node::start(&[
        ("log.dirs", &dirs.join(",")),
        (KEY, &dirs[1]),
        ("kavka.metrics.listener", &format!("127.0.0.1:{port}")),
    ]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "old", 2, &[]);
    assert_eq!(described(&mut client), [(false, 2), (true, 0)]);
    assert_eq!(
        alter(&mut client, BROKER, "1", &[(KEY, SET, &dirs[0])]),
        altered()
    );
    node.terminate();
    node.start_again();
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "young", 4, &[]);
    assert_eq!(described(&mut client), [(true, 2), (false, 4)]);
    let page = metrics::page(port.number());
    for name in ["cordonedlogdirectorycount", "logdirectorycordoned"] {
        assert_eq!(
            metrics::value(&page, &format!("kafka_log_logmanager_{name}")),
            Some(1.0)
        );
    }
    for name in ["old", "young", "missing"] {
        assert_eq!(
            move_to(&mut client, name, &dirs[0]),
            ErrorCode::InvalidReplicaAssignment
        );
    }
    assert_eq!(move_to(&mut client, "old", &dirs[1]), ErrorCode::None);
    wait_until("the log has moved", || {
        described(&mut client) == [(true, 1), (false, 5)]
    });
}

#[test]
fn broker_with_only_cordoned_directories_gets_no_replica_until_a_controller_lifts_a_cordon() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = two_dirs(&directory);
    let mut node = Node::start(&[("log.dirs", &dirs.join(","))]);
    let set = |address, value: &str| alter(&mut Client::connect(address), BROKER, "1", &[(KEY, SET, value)]);
    let (code, message) = set(node.controller_address(), &dirs[0]);
    assert_eq!(code, ErrorCode::InvalidConfig);
    assert!(message.unwrap().contains("must be a subset of the current"));
    assert_eq!(set(node.address(), &dirs.join(",")), altered());
    let mut client = Client::connect(node.address());
    wait_until("the controller knows", || {
        try_placement(&mut client) == ErrorCode::InvalidReplicationFactor
    });
    node.terminate();
    node.start_again();
    let mut client = Client::connect(node.address());
    assert_eq!(try_placement(&mut client), ErrorCode::InvalidReplicationFactor);
    assert_eq!(set(node.controller_address(), "*").0, ErrorCode::InvalidConfig);
    assert_eq!(set(node.controller_address(), &dirs[1]), altered());
    wait_until("the first directory is open", || {
        try_placement(&mut client) == ErrorCode::None
    });
    let mut controller = Client::connect(node.controller_address());
    assert_eq!(
        alter(&mut controller, BROKER, "1", &[(KEY, DELETE, "")]),
        altered()
    );
    assert_eq!(described(&mut client), [(false, 0), (false, 0)]);
}

#[test]
fn cluster_knows_no_cordon_before_metadata_version_4_3() {
    let roles = [(1, "broker,controller")];
    let cluster = Cluster::formatted_with(&roles, &[(KEY, "*")], &["--release-version", "4.2"]).started();
    let mut client = cluster.client(1);
    let (code, message) = alter(&mut client, BROKER, "1", &[(KEY, SET, "*")]);
    assert_eq!(code, ErrorCode::InvalidConfig);
    assert!(message.unwrap().ends_with("requires metadata.version >= 4.3-IV0"));
    topic::create(&mut client, "t", 1, &[]);
    assert_eq!(described(&mut client), [(false, 1)]);
}
