//! `kavka balance` and `kavka drain` on the disks of a broker. `compat-tests/operations/balance` has whole
//! clusters.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_protocol::ErrorCode;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::diagnosis::Operator;
use crate::log_store::cordons::{described, move_to};
use crate::mirror::status::Running;
use crate::setup::configs::{BROKER, SET, alter, altered};
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, kavka_command, wait_until};
use crate::support::topic;

const CORDONS: &str = "cordoned.log.dirs";

fn three_dirs(directory: &tempfile::TempDir) -> [String; 3] {
    ["a", "b", "c"].map(|name| directory.path().join(name).display().to_string())
}

/// Runs a tool, whose words are parted by blanks, and returns its stdout.
fn tool(node: &Node, words: &str) -> String {
    let output = kavka_command(&[])
        .args(crate::support::tool::words(words))
        .arg(format!("--bootstrap-server={}", node.address()))
        .env("XDG_STATE_HOME", node.data())
        .output()
        .unwrap();
    assert!(output.status.success(), "{words}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn balance_evens_the_open_disks_of_a_broker() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = three_dirs(&directory);
    let node = Node::start(&[("log.dirs", &dirs.join(",")), (CORDONS, &dirs[1..].join(","))]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "t", 4, &[]);
    for partition in 0..4 {
        topic::produce(&mut client, "t", partition, topic::large_batch(100_000)).unwrap();
    }
    assert_eq!(
        alter(&mut client, BROKER, "1", &[(CORDONS, SET, &dirs[2])]),
        altered()
    );
    wait_until("the second disk is open", || {
        described(&mut client) == [(false, 4), (false, 0), (true, 0)]
    });
    assert!(tool(&node, "balance").contains("No replica has to move."));
    let text = tool(&node, "balance --min-difference 0");
    assert!(
        text.contains("LOG DIR") && text.contains("evens out the broker's disks"),
        "{text}"
    );

    let run = tool(&node, "balance --min-difference 0 --execute --output json");
    let run: Value = serde_json::from_str(&run).unwrap();
    assert_eq!(run["changes"][0]["moves"][0]["reason"], "broker_disks");
    let log_dirs = &run["brokers"][0]["log_dirs"];
    assert_eq!(log_dirs[0]["after"]["bytes"], log_dirs[1]["after"]["bytes"]);
    assert_eq!(log_dirs[2]["state"], "cordoned");
    assert_eq!(described(&mut client), [(false, 2), (false, 2), (true, 0)]);
    // Without the flag, the run has set the adaptive throttle's first rate, and removed it.
    let metadata = fs::read(format!(
        "{}/__cluster_metadata-0/00000000000000000000.log",
        dirs[0]
    ))
    .unwrap();
    assert!(String::from_utf8_lossy(&metadata).contains("16777216"));
    wait_until("the throttle is gone", || {
        !tool(&node, "configs --describe --broker 1").contains("bytes.per.second")
    });
    for partition in 0..4 {
        assert_eq!(topic::read_all(node.address(), "t", partition).len(), 1);
    }
    assert!(tool(&node, "balance --min-difference 0").contains("No replica has to move."));
}

#[test]
fn user_who_cannot_compare_the_retention_gets_no_plan_but_can_cancel() {
    let settings = [
        ("authorizer.class.name", STANDARD_AUTHORIZER),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    let mut cluster = Cluster::with_own_controller(2, &settings);
    cluster.create_topic("orders", &[&[1], &[1]], &[]);
    let (operator, address) = (Operator::at(cluster.node(1)), cluster.node(1).address());
    for acl in [
        "--allow-principal User:ANONYMOUS --operation All",
        "--deny-principal User:ANONYMOUS --operation DescribeConfigs",
    ] {
        operator.run("acls", &format!("--add --cluster {acl}"));
    }
    let run = |line: &str| operator.shell(&format!("kavka {line} --bootstrap-server {address}"));
    wait_until("both brokers hide their configs", || {
        (1..=2).all(|id| run(&format!("configs --describe --broker {id}")).0 != 0)
    });
    for line in [
        "balance",
        "balance --execute",
        "drain --broker 1",
        "retire --node 1",
    ] {
        let (code, stdout, stderr) = run(line);
        assert!(
            code == 1 && stderr.contains("DescribeConfigs on the cluster"),
            "{line}: {stdout}{stderr}"
        );
    }
    operator.run("balance", "--cancel");
}

#[test]
fn advice_for_a_drained_disk_leaves_a_broker_whose_configs_can_change() {
    let directory = tempfile::tempdir().unwrap();
    let dirs = three_dirs(&directory);
    let mut node = Node::start(&[("log.dirs", &dirs.join(","))]);
    topic::create(&mut Client::connect(node.address()), "t", 3, &[]);
    tool(
        &node,
        &format!("drain --broker 1 --log-dir {} --execute", dirs[1]),
    );
    // The cordon of the second disk must outlast the removal of the third.
    for (last, left) in [(2, &[(false, 3), (true, 0)][..]), (1, &[(false, 3)][..])] {
        let said = tool(
            &node,
            &format!("drain --broker 1 --log-dir {} --execute", dirs[last]),
        );
        let advice = said.lines().last().unwrap().split('`').nth(1).unwrap();
        node.terminate();
        node.configure(&[("log.dirs", &dirs[..last].join(","))]);
        node.start_again();
        assert_eq!(
            crate::diagnosis::Operator::at(&node).shell(advice).0,
            0,
            "{advice}"
        );
        let mut client = Client::connect(node.address());
        let change = [("log.cleaner.threads", SET, "2")];
        assert_eq!(alter(&mut client, BROKER, "1", &change), altered());
        assert_eq!(described(&mut client), left);
    }
}

#[test]
fn directory_for_a_replica_that_is_yet_to_come_is_no_cause_for_a_warning() {
    let mut cluster = Cluster::with_own_controller(2, &[]);
    cluster.create_topic("coming", &[&[1]], &[]);
    let node = cluster.node(2);
    let mut client = Client::connect(node.address());
    let data = node.data().display().to_string();
    assert_eq!(
        move_to(&mut client, "coming", &data),
        ErrorCode::ReplicaNotAvailable
    );
    assert_eq!(move_to(&mut client, "astray", "/none"), ErrorCode::LogDirNotFound);
    wait_until("the fault is logged", || node.output().contains("astray-0"));
    assert_eq!(node.output().matches("unable to alter log dirs").count(), 1);
}

/// A run of `kavka balance` whose throttle makes its move take hours.
struct SlowRun {
    balance: Running,
    node: Node,
    directory: tempfile::TempDir,
}

impl SlowRun {
    fn start_through(launcher: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let dirs = three_dirs(&directory);
        let node = Node::start(&[("log.dirs", &dirs.join(",")), (CORDONS, &dirs[1..].join(","))]);
        let mut client = Client::connect(node.address());
        topic::create(&mut client, "t", 2, &[]);
        for partition in 0..2 {
            topic::produce(&mut client, "t", partition, topic::large_batch(700_000)).unwrap();
        }
        assert_eq!(
            alter(&mut client, BROKER, "1", &[(CORDONS, SET, &dirs[2])]),
            altered()
        );
        wait_until("the second disk is open", || {
            described(&mut client) == [(false, 2), (false, 0), (true, 0)]
        });
        let output = File::create(directory.path().join("output")).unwrap();
        // The tests themselves may run under nohup.
        let balance = Command::new("env")
            .arg("--default-signal")
            .args(launcher)
            .arg(kavka_command(&[]).get_program())
            .args(["balance", "--min-difference=0", "--execute", "--throttle=100"])
            .arg(format!("--bootstrap-server={}", node.address()))
            .env("XDG_STATE_HOME", directory.path())
            .stdout(output.try_clone().unwrap())
            .stderr(output)
            .spawn();
        let run = Self {
            balance: Running(balance.unwrap()),
            node,
            directory,
        };
        wait_until("the throttle is set", || run.is_throttled());
        run
    }

    fn is_throttled(&self) -> bool {
        let configs = tool(
            &self.node,
            "configs --describe --entity-type brokers --entity-name 1",
        );
        configs.contains("replica.alter.log.dirs.io.max.bytes.per.second")
    }

    fn send(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.balance.0), signal).unwrap();
    }

    fn output(&self) -> String {
        fs::read_to_string(self.directory.path().join("output")).unwrap()
    }

    fn assert_clean_end(mut self) {
        wait_until("the run ends", || self.balance.0.try_wait().unwrap().is_some());
        let (status, output) = (self.balance.0.wait().unwrap(), self.output());
        assert_eq!(status.code(), Some(1), "{status}: {output}");
        assert!(output.contains("Interrupted. Run the same"), "{output}");
        wait_until("the throttle is gone", || !self.is_throttled());
    }
}

#[test]
fn balance_removes_its_throttle_on_sighup() {
    let run = SlowRun::start_through(&[]);
    run.send(Signal::HUP);
    run.assert_clean_end();
}

#[test]
fn balance_removes_its_throttle_although_sigterm_comes_twice() {
    let mut run = SlowRun::start_through(&[]);
    // The run cannot end while the node is silent.
    run.node.pause();
    run.send(Signal::TERM);
    // Without a gap, the two would arrive as one.
    std::thread::sleep(Duration::from_millis(100));
    run.send(Signal::TERM);
    run.node.resume();
    run.assert_clean_end();
}

#[test]
fn balance_under_nohup_outlives_its_terminal() {
    let run = SlowRun::start_through(&["nohup"]);
    run.send(Signal::HUP);
    run.send(Signal::INT);
    wait_until("Ctrl-C counts as the first signal", || {
        run.output().contains("No more moves start")
    });
    assert!(run.is_throttled());
    run.send(Signal::INT);
    run.assert_clean_end();
}
