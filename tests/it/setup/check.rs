//! `kavka check` on files and on running nodes. `compat-tests/with-apache-kafka/takeover` runs it on Apache
//! Kafka.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, captured, kavka_command, wait_until};
use crate::support::ports::Port;
use crate::support::{tool, topic};

#[track_caller]
pub fn assert_check(node: &Node, flags: &str, exit_code: i32, expected: &[&str]) {
    let mut command = kavka_command(&[Path::new("check"), &node.properties_path()]);
    let flags = tool::words(flags).into_iter().filter(|word| !word.is_empty());
    let output = command.args(flags).output().unwrap();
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
            "No request version",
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

#[test]
fn owner_of_the_files_passes_although_snapshots_are_read_only() {
    let mut node = Node::start(&[]);
    node.terminate();
    let metadata = fs::read_dir(node.data().join("__cluster_metadata-0")).unwrap();
    assert!(
        metadata
            .flatten()
            .any(|file| file.metadata().unwrap().permissions().readonly())
    );
    let mut command = kavka_command(&[]);
    // Root may write to any file. Another user may be unable to reach the binary where it was built.
    if rustix::process::geteuid().is_root() {
        let binary = node.data().with_file_name("kavka");
        let mut copy = Command::new("cp");
        assert!(
            copy.arg(command.get_program())
                .arg(&binary)
                .status()
                .unwrap()
                .success()
        );
        let mut chown = Command::new("chown");
        assert!(
            chown
                .args(["-R", "65534"])
                .arg(binary.parent().unwrap())
                .status()
                .unwrap()
                .success()
        );
        command = captured(Command::new(binary));
        command.uid(65534);
        let probe = Command::new(command.get_program())
            .arg("--version")
            .uid(65534)
            .output();
        if probe.is_err() {
            return kavka_test_support::skip("a temporary folder in which other users can run a program");
        }
    }
    let output = command.arg("check").arg(node.properties_path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn setting_that_only_the_running_broker_has_is_an_obstacle() {
    let node = Node::start(&[("log.retention.ms", "-1"), ("replica.selector.class", "a.C")]);
    let file = fs::read_to_string(node.properties_path()).unwrap();
    // The check itself asks for the removal of this class.
    let file = file.replace("replica.selector.class=a.C", "");
    fs::write(node.properties_path(), file.replace("log.retention.ms=-1", "")).unwrap();
    let flags = bootstrap(&node);
    assert_check(&node, &flags, 1, &["OBSTACLE  overrides", "log.retention.ms=-1"]);
    assert_check(&node, &format!("{flags} --override log.retention.ms=-1"), 0, &[]);
    assert_check(&node, &format!("{flags} --accept overrides"), 0, &[]);
}

#[test]
fn directory_that_a_start_takes_offline_is_named_before_and_after() {
    let mut node = Node::new(Vec::new(), &[]);
    let second = node.data().with_file_name("second");
    node.configure(&[(
        "log.dirs",
        &format!("{},{}", node.data().display(), second.display()),
    )]);
    node.start_again();
    topic::create(&mut Client::connect(node.address()), "orders", 4, &[]);
    let segment = node.data().join("__cluster_metadata-0/00000000000000000000.log");
    wait_until("the controller knows the directories", || {
        let mut dump = kavka_command(&["dump-log", "--cluster-metadata-decoder", "--files"].map(Path::new));
        let printed = String::from_utf8(dump.arg(&segment).output().unwrap().stdout).unwrap();
        printed.matches("PARTITION_CHANGE_RECORD").count() >= 4
    });
    symlink("unmounted", second.join("moved-0")).unwrap();
    assert_check(&node, "", 1, &["the link moved-0"]);

    node.terminate();
    node.start_again();
    let flags = format!("{} --wait-in-sync", bootstrap(&node));
    assert_check(&node, &format!("{flags} 60 --accept offline"), 0, &[]);
    assert_check(&node, &format!("{flags} 0"), 1, &["are offline: orders-"]);
}

#[test]
fn controllers_that_this_file_does_not_reach_are_an_obstacle() {
    let (node, port) = (Node::start(&[]), Port::free());
    let flags = format!(
        "{} --override controller.quorum.bootstrap.servers=127.0.0.1:{port}",
        bootstrap(&node)
    );
    assert_check(&node, &flags, 1, &["OBSTACLE  peers"]);
}

#[test]
fn controller_without_a_vote_is_in_sync_only_while_it_runs() {
    let voter = Node::start(&[]);
    let mut node = Node::new(Vec::new(), &[("process.roles", "controller"), ("node.id", "7")]);
    let listener = format!("CONTROLLER://{}", node.controller_address());
    node.configure(&[
        ("listeners", &listener),
        ("advertised.listeners", &listener),
        (
            "controller.quorum.bootstrap.servers",
            &voter.controller_address().to_string(),
        ),
    ]);
    let identity = fs::read_to_string(voter.data().join("meta.properties")).unwrap();
    let cluster_id = identity
        .lines()
        .find_map(|line| line.strip_prefix("cluster.id="))
        .unwrap();
    let mut format =
        kavka_command(&["format", "--no-initial-controllers", "-t", cluster_id, "-c"].map(Path::new));
    assert!(
        format
            .arg(node.properties_path())
            .output()
            .unwrap()
            .status
            .success()
    );
    let flags = format!("{} --wait-in-sync", bootstrap(&voter));
    assert_check(&node, &format!("{flags} 0"), 1, &["the controller quorum"]);
    node.start_again();
    assert_check(&node, &format!("{flags} 60"), 0, &[]);
}
