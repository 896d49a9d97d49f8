//! Nodes that would not start or rejoin with what is now in their files.

use serde_json::Value;

use super::Operator;
use crate::security::sasl::{scram_cluster, set_password};
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::{Node, wait_until};

/// The obstacles to a start that `kavka restart-check` names. It must fail if and only if there is one.
fn obstacles(operator: &Operator, id: i32) -> String {
    let flags = format!("--node {id} --wait 60 --accept-no-spare --output json");
    let (code, stdout, stderr) =
        operator.shell(&format!("kavka restart-check {} {flags}", operator.connection));
    let document: Value = serde_json::from_str(&stdout).unwrap();
    let obstacles = document["start_obstacles"].as_array().unwrap();
    assert_eq!(code, if obstacles.is_empty() { 0 } else { 2 }, "{stdout}{stderr}");
    assert_eq!(document["can_stop"], obstacles.is_empty());
    assert!(obstacles.iter().all(|it| stderr.contains(it.as_str().unwrap())));
    Value::from(obstacles.clone()).to_string()
}

fn with_line<T>(node: &Node, line: &str, look: impl FnOnce() -> T) -> T {
    let before = std::fs::read_to_string(node.properties_path()).unwrap();
    std::fs::write(node.properties_path(), format!("{before}\n{line}\n")).unwrap();
    let seen = look();
    std::fs::write(node.properties_path(), before).unwrap();
    seen
}

#[test]
fn restart_check_fails_for_a_file_with_which_a_broker_or_a_controller_would_not_start() {
    let mut cluster = Cluster::with_own_controller(1, &[]);
    let operator = Operator::at(cluster.node(1));
    let tls =
        "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT\nssl.keystore.location=/gone.p12";
    let no_voters = "controller.quorum.voters=\ncontroller.quorum.bootstrap.servers=127.0.0.1:1";
    for (id, line, words) in [
        (1, "num.partitions=many", "num.partitions"),
        (1, "node.id=7", "node.id=7"),
        (1, "log.dirs=/nowhere", "/nowhere has no meta.properties"),
        (1, tls, "It would not start"),
        (1, no_voters, "could not connect to the controllers"),
        (CONTROLLER_ID, no_voters, "needs controller.quorum.voters"),
    ] {
        assert_eq!(obstacles(&operator, id), "[]");
        let seen = with_line(cluster.node(id), line, || obstacles(&operator, id));
        assert!(seen.contains(words), "{line}: {seen}");
    }
}

#[test]
fn restart_check_fails_for_a_password_that_the_cluster_no_longer_takes() {
    let (cluster, _ports) = scram_cluster(&[]);
    let mut cluster = cluster.started();
    let operator = Operator::at(cluster.node(1));
    assert_eq!(obstacles(&operator, 2), "[]");
    operator.run(
        "configs",
        "--alter --user admin --add-config 'SCRAM-SHA-512=[password=second-secret]'",
    );
    wait_until("the old password is refused", || {
        obstacles(&operator, 2).contains("login at")
    });
    set_password(cluster.node(2), "second-secret");
    wait_until("the new one is taken", || obstacles(&operator, 2) == "[]");
}

#[test]
fn restart_check_lets_a_directory_go_only_if_it_is_empty() {
    let mut node = Node::new(Vec::new(), &[]);
    let [first, second] =
        ["first", "second"].map(|name| node.data().with_file_name(name).display().to_string());
    node.configure(&[("log.dirs", &format!("{first},{second}"))]);
    node.start_again();
    let operator = Operator::at(&node);
    let without_second = || with_line(&node, &format!("log.dirs={first}"), || obstacles(&operator, 1));
    assert_eq!(without_second(), "[]");
    operator.run("topics", "--create --topic orders --partitions 4");
    wait_until("it has logs", || without_second().contains("no longer names"));
}

#[test]
fn controller_that_knows_no_voters_says_so() {
    let mut cluster = Cluster::of_combined_nodes(1, &[]);
    let node = cluster.node(1);
    node.terminate();
    let address = node.controller_address().to_string();
    node.configure(&[
        ("controller.quorum.voters", ""),
        ("controller.quorum.bootstrap.servers", &address),
    ]);
    node.launch();
    wait_until("it warns", || {
        node.output().contains("needs controller.quorum.voters")
    });
}
