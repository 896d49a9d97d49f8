//! `kavka check` on files and on running nodes. `compat-tests/takeover` runs it on Apache Kafka.

use std::fs;
use std::path::Path;

use crate::support::cluster::Cluster;
use crate::support::node::{Node, kavka_command};

#[track_caller]
fn assert_check(node: &Node, flags: &str, exit_code: i32, expected: &[&str]) {
    let mut command = kavka_command(&[Path::new("check"), &node.properties_path()]);
    let output = command.args(flags.split_whitespace()).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(exit_code), "{text}");
    for part in expected {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

fn bootstrap(node: &Node) -> String {
    format!("--bootstrap-server {}", node.address())
}

#[test]
fn running_node_passes_and_the_output_says_what_was_not_seen() {
    let node = Node::start(&[]);
    fs::create_dir(node.data().join("gone-0.0123-stray")).unwrap();
    assert_check(&node, "", 0, &["not seen  cluster", "stray logs of gone-0"]);
    let expected = ["any restart of this node: the controller quorum", "can take over"];
    assert_check(&node, &bootstrap(&node), 0, &expected);
}

#[test]
fn one_run_lists_all_obstacles_in_the_files_and_creates_nothing() {
    let node = Node::start(&[]);
    let absent = node.data().join("unmounted");
    let flags = format!(
        "--override authorizer.class.name=a.B --override remote.log.storage.system.enable=true \
         --override replica.selector.class=a.C --override log.dirs={},{}",
        node.data().display(),
        absent.display()
    );
    let expected = [
        "only for StandardAuthorizer",
        "remote storage",
        "Java class",
        "is mounted",
        "4 obstacle(s)",
    ];
    assert_check(&node, &flags, 1, &expected);
    assert!(!absent.exists());
    assert_check(
        &node,
        "--override kavka.log.min.free.bytes=1000000000000000000",
        1,
        &["Make room"],
    );
    assert_check(&node, "--override num.partitions=many", 1, &["would not start"]);
    assert_check(&node, "--accept security", 1, &["expected one of groups"]);
}

#[test]
fn another_cluster_or_a_silent_one_is_an_obstacle() {
    let (node, mut other) = (Node::start(&[]), Node::start(&[]));
    assert_check(&node, &bootstrap(&other), 1, &["belongs to cluster"]);
    other.kill();
    assert_check(&node, &bootstrap(&other), 1, &["incomplete"]);
}

#[test]
fn request_metrics_reveal_old_clients() {
    let node = Node::start(&[]);
    let file = node.properties_path().with_file_name("metrics.txt");
    let flags = format!("--request-metrics {}", file.display());
    for (line, exit_code, expected) in [
        (
            "kafka.network:name=RequestsPerSec,request=Produce,version=2:Count=7",
            1,
            "refuses: Produce 2",
        ),
        (
            "requests_total{request=\"FetchConsumer\",version=\"3\"} 7",
            1,
            "refuses: Fetch 3",
        ),
        (
            "requests_total{request=\"Produce\",version=\"3\"} 7",
            0,
            "No request version",
        ),
        (
            "requests_total{request=\"ShareFetch\",version=\"1\"} 7",
            0,
            "lacks: ShareFetch",
        ),
        ("Connection refused", 1, "has no metric"),
    ] {
        fs::write(&file, line).unwrap();
        assert_check(&node, &flags, exit_code, &[expected]);
        assert_check(&node, &format!("{flags} --accept requests"), 0, &[expected]);
    }
}

#[test]
fn node_may_stop_only_when_the_previous_one_is_in_sync_again() {
    let mut cluster = Cluster::of_combined_nodes(3, &[]);
    cluster.create_topic("orders", &[&[1, 2, 3]], &[("min.insync.replicas", "2")]);
    let flags = bootstrap(cluster.node(1));
    cluster.node(3).terminate();
    cluster.wait_for_isr("orders", 0, &[1, 2]);
    assert_check(
        cluster.node(1),
        &flags,
        1,
        &["in sync for orders-0, the controller quorum"],
    );
    assert_check(
        cluster.node(3),
        &format!("{flags} --wait-in-sync 0"),
        1,
        &["Node 3 is not in sync"],
    );

    cluster.node(3).start_again();
    assert_check(
        cluster.node(3),
        &format!("{flags} --wait-in-sync 60"),
        0,
        &["Node 3 is in sync"],
    );
    cluster.wait_for_isr("orders", 0, &[1, 2, 3]);
    assert_check(cluster.node(1), &flags, 0, &[]);
}
