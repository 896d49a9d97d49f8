//! A tool that keeps retrying says why. The tools of a test wait side by side, since each takes five seconds.

use std::net::TcpListener;

use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::{Node, wait_until};
use crate::support::tool::{self, RunningTool};

#[test]
fn tools_name_a_lost_quorum_and_a_leader_that_is_down() {
    let mut cluster = Cluster::with_own_controller(2, &[]);
    cluster.create_topic("orders", &[&[2]], &[]);
    cluster.node(CONTROLLER_ID).kill();
    cluster.node(2).kill();
    let address = cluster.node(1).address();
    let unreachable = "Still trying: orders-0: cannot connect";
    let tools = [
        (
            "metadata-quorum describe --status",
            &b""[..],
            "The quorum may have no leader",
        ),
        ("get-offsets --topic orders", b"", unreachable),
        (
            "console-consumer --topic orders --partition 0 --offset 0",
            b"",
            unreachable,
        ),
        (
            "console-producer --topic orders --request-required-acks 1",
            b"a\n",
            unreachable,
        ),
    ]
    .map(|(line, stdin, cause)| (RunningTool::start(address, line, stdin), cause));
    let hasty = "metadata-quorum describe --status --command-property default.api.timeout.ms=2500";
    let ended = tool::run(address, hasty);
    assert!(
        ended.code == 1 && ended.stderr.contains("may have no leader"),
        "{ended:?}"
    );
    for (tool, cause) in &tools {
        tool.wait_for_stderr(cause);
    }
}

#[test]
fn tools_name_a_bootstrap_server_that_hangs() {
    // The system accepts the connections, and nobody reads from them.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    // The first attempt outlasts the test, so the line cannot come from its failure.
    let patient = "--command-property request.timeout.ms=600000";
    let lines = [
        "kafka-topics.sh --list",
        "kafka-console-consumer.sh --topic orders",
        "topics --list --command-property default.api.timeout.ms=600000",
    ];
    for tool in lines.map(|line| RunningTool::start(address, &format!("{line} {patient}"), b"")) {
        tool.wait_for_stderr(&format!("Still trying: no answer came from {address}"));
    }
}

#[test]
fn tools_name_a_missing_topic_and_a_share_group_without_its_state() {
    let node = Node::start(&[
        ("auto.create.topics.enable", "false"),
        ("share.coordinator.state.topic.replication.factor", "3"),
    ]);
    tool::run(node.address(), "topics --create --topic jobs");
    let tools = [
        (
            "console-consumer --topic typo",
            &b""[..],
            "The topic typo does not exist.",
        ),
        ("console-producer --topic typo", b"a\n", "Still trying: typo: "),
        (
            "console-share-consumer --topic jobs --group workers",
            b"",
            "__share_group_state",
        ),
    ]
    .map(|(line, stdin, cause)| (RunningTool::start(node.address(), line, stdin), cause));
    for (tool, cause) in &tools {
        tool.wait_for_stderr(cause);
    }
}

#[test]
fn tools_name_the_partition_whose_remote_segment_is_gone() {
    let store = tempfile::tempdir().unwrap();
    let mut node = Node::start(&[
        ("kavka.remote.storage.url", store.path().to_str().unwrap()),
        ("log.initial.task.delay.ms", "100"),
        ("log.retention.check.interval.ms", "100"),
        ("remote.log.manager.task.interval.ms", "100"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
        ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
    ]);
    let address = node.address();
    let tiered =
        "--config remote.storage.enable=true --config local.retention.ms=100 --config retention.ms=-1";
    tool::run(address, &format!("topics --create --topic ledger {tiered}"));
    tool::run_with_stdin(address, "console-producer --topic ledger", b"old\n");
    wait_until("the record has left the disk", || {
        tool::run(address, "get-offsets --topic ledger --time earliest-local").stdout == "ledger:0:1\n"
    });
    node.terminate();
    std::fs::remove_dir_all(store.path()).unwrap();
    std::fs::create_dir(store.path()).unwrap();
    node.start_again();
    let lines = [
        "console-consumer --topic ledger --from-beginning",
        "get-offsets --topic ledger --time 0",
    ];
    for tool in lines.map(|line| RunningTool::start(address, line, b"")) {
        tool.wait_for_stderr("Still trying: ledger-0: ");
        tool.wait_for_stderr("cannot read a remote segment");
    }
}
