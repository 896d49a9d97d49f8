//! `kavka retire` on nodes of each role, running and dead.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::mirror::status::Running;
use crate::support::cluster::{Cluster, format};
use crate::support::node::{Node, kavka_command, wait_until, wait_up_to};
use crate::support::tool::{self, Printed};

const AUTO_JOIN: (&str, &str) = ("controller.quorum.auto.join.enable", "true");
const TOPICS: [&str; 2] = ["t", "sole"];
const LONG_PATIENCE: Duration = Duration::from_secs(120);

/// A run of `kavka retire`. All test clusters have one id, so each run has a state file of its own.
struct Retire {
    process: Running,
    folder: tempfile::TempDir,
}

impl Retire {
    fn start(address: SocketAddr, flags: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let file = |name| File::create(folder.path().join(name)).unwrap();
        let mut command = kavka_command(&[]);
        command.args(["retire", &format!("--bootstrap-server={address}")]);
        command
            .args(flags.split(' '))
            .env("XDG_STATE_HOME", folder.path());
        let process = Running(command.stdout(file("out")).stderr(file("err")).spawn().unwrap());
        Self { process, folder }
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(name)).unwrap()
    }

    fn wait_for_its_word(&mut self, node: i32) {
        let words = format!("Stop node {node} now");
        wait_up_to(LONG_PATIENCE, &words, || {
            assert_eq!(self.process.0.try_wait().unwrap(), None, "{}", self.read("err"));
            self.read("err").contains(&words)
        });
    }

    fn ends_with(mut self, code: i32) -> Printed {
        let mut status = None;
        wait_up_to(LONG_PATIENCE, "retire ends", || {
            status = self.process.0.try_wait().unwrap();
            status.is_some()
        });
        let (stdout, stderr) = (self.read("out"), self.read("err"));
        let printed = Printed { code, stdout, stderr };
        assert_eq!(status.unwrap().code(), Some(code), "{printed:?}");
        printed
    }
}

fn refusal(address: SocketAddr, flags: &str) -> String {
    Retire::start(address, flags).ends_with(1).stderr
}

fn make_quorum_dynamic(address: SocketAddr) {
    wait_until("the quorum is dynamic", || {
        tool::run(address, "features upgrade --feature kraft.version=1").code == 0
    });
}

fn voters(address: SocketAddr) -> Vec<i32> {
    let table = tool::run(address, "metadata-quorum describe --replication").stdout;
    let rows = table.lines().skip(1).filter(|row| !row.contains("Observer"));
    let mut ids = Vec::from_iter(rows.map(|row| row.split_whitespace().next().unwrap().parse().unwrap()));
    ids.sort_unstable();
    ids
}

fn is_cordoned(address: SocketAddr, broker: i32) -> bool {
    let configs = tool::run(address, &format!("configs --broker {broker} --describe"));
    assert_eq!(configs.code, 0, "{configs:?}");
    configs.stdout.contains("cordoned.log.dirs")
}

fn registered(address: SocketAddr) -> usize {
    let table = tool::run(address, "cluster list-endpoints --include-fenced-brokers").stdout;
    table.lines().count() - 1
}

#[test]
fn active_controller_with_auto_join_is_retired_through_itself() {
    let mut cluster = Cluster::of_combined_nodes(4, &[AUTO_JOIN]);
    let node = cluster.active_controller();
    let others = Vec::from_iter((1..=4).filter(|id| *id != node));
    let (own, other) = (cluster.node(node).address(), cluster.node(others[0]).address());
    cluster.create_topic("t", &[&[node, others[0], others[1]]], &[]);
    cluster.create_topic("sole", &[&[node]], &[]);
    assert_eq!(TOPICS.map(|topic| cluster.produce(topic, 0, "kept")), [0, 0]);
    let execute = format!("--node {node} --execute --throttle 50MB --moves-per-broker 1");
    assert!(refusal(own, &execute).contains("static quorum"));
    make_quorum_dynamic(own);
    let plan = Retire::start(own, &format!("--node {node} --output json")).ends_with(0);
    let plan: Value = serde_json::from_str(&plan.stdout).unwrap();
    let steps = ["drain", "leave_quorum", "await_stop", "unregister"];
    assert_eq!(
        (&plan["steps"], &plan["is_retired"]),
        (&json!(steps), &json!(false))
    );
    assert_eq!(plan["drain"]["changes"].as_array().unwrap().len(), 2);

    let mut run = Retire::start(own, &execute);
    run.wait_for_its_word(node);
    kill_process(Pid::from_child(&run.process.0), Signal::INT).unwrap();
    assert!(run.ends_with(1).stderr.contains("Interrupted"));
    let mut run = Retire::start(own, &execute);
    run.wait_for_its_word(node);
    assert!(is_cordoned(own, node));
    cluster.node(node).terminate();
    let said = run.ends_with(0).stdout;
    assert!(
        said.lines()
            .last()
            .unwrap()
            .contains(&format!("kavka init --remove {node}"))
    );
    assert_eq!((voters(other), registered(other)), (others.clone(), 3));
    let controller = cluster.node(others[0]).controller_address();
    let list = [
        "cluster",
        "list-endpoints",
        &format!("--bootstrap-controller={controller}"),
    ];
    let controllers = kavka_command(&[]).args(list).output().unwrap().stdout;
    assert_eq!(String::from_utf8(controllers).unwrap().lines().count(), 1 + 3);
    assert_eq!(TOPICS.map(|topic| cluster.values(topic, 0)), [["kept"]; 2]);

    let repeat = Retire::start(other, &execute).ends_with(0).stdout;
    assert!(repeat.contains("is retired"));
    let said = refusal(other, &format!("--node {} --execute", others[0]));
    assert!(said.contains("--accept-weaker-quorum") && said.contains("only 2 brokers would remain"));
    assert_eq!(voters(other), others);

    cluster.node(node).launch();
    cluster
        .node(node)
        .wait_for_failure(&format!("kavka admit --node {node}"));
    assert_eq!((voters(other), registered(other)), (others, 3));
    assert_eq!(tool::run(other, "admit --node 33").code, 1);
    assert_eq!(tool::run(other, &format!("admit --node {node}")).code, 0);
    cluster.node(node).start_again();
    wait_until("it is back", || {
        (voters(other).len(), registered(other)) == (4, 4)
    });
}

#[test]
fn controller_leaves_before_its_stop_and_gets_no_vote_again() {
    let roles = [
        (1, "broker"),
        (10, "controller"),
        (11, "controller"),
        (12, "controller"),
    ];
    let mut cluster = Cluster::formatted(&roles, &[]);
    cluster.node(11).configure(&[AUTO_JOIN]);
    let mut cluster = cluster.started();
    let address = cluster.node(1).address();
    make_quorum_dynamic(address);
    assert!(refusal(address, "--node 1 --execute").contains("last broker"));
    assert!(refusal(address, "--node 12 --execute").contains("--accept-weaker-quorum"));
    let mut run = Retire::start(address, "--node 12 --execute --accept-weaker-quorum");
    run.wait_for_its_word(12);
    assert_eq!(voters(address), [10, 11]);
    cluster.node(12).terminate();
    run.ends_with(0);

    // The stop of one of two voters would end the quorum, so auto-join must not give the vote back.
    let mut run = Retire::start(address, "--node 11 --execute");
    run.wait_for_its_word(11);
    assert_eq!(voters(address), [10]);
    let file = cluster.node(11).data().with_file_name("server.properties");
    let add = format!(
        "metadata-quorum --command-config {} add-controller",
        file.display()
    );
    assert!(tool::run(address, &add).stderr.contains("kavka admit --node 11"));
    cluster.node(11).terminate();
    run.ends_with(0);

    cluster.node(11).launch();
    cluster.node(11).wait_for_failure("kavka admit --node 11");
    assert_eq!(voters(address), [10]);
    cluster.exchange_disk(11);
    cluster.node(11).start_again();
    wait_until("the new disk gets a vote", || voters(address) == [10, 11]);
}

#[test]
fn retired_controller_that_keeps_running_leaves_its_successor_alone() {
    let mut cluster = Cluster::formatted(&[(1, "broker"), (10, "controller"), (11, "controller")], &[]);
    cluster.node(11).configure(&[AUTO_JOIN]);
    let mut cluster = cluster.started();
    let address = cluster.node(1).address();
    make_quorum_dynamic(address);
    Retire::start(address, "--node 11 --execute").wait_for_its_word(11);

    let mut successor = Node::new(Vec::new(), &[AUTO_JOIN]);
    let listeners = format!("CONTROLLER://{}", successor.controller_address());
    let leader = cluster.node(10).controller_address().to_string();
    successor.configure(&[
        ("node.id", "11"),
        ("process.roles", "controller"),
        ("listeners", &listeners),
        ("advertised.listeners", &listeners),
        ("controller.quorum.bootstrap.servers", &leader),
    ]);
    format(&successor, &["--no-initial-controllers"]);
    successor.start_again();
    wait_until("the successor gets a vote", || voters(address) == [10, 11]);
    let high_watermark = || {
        let status = tool::run(address, "metadata-quorum describe --status").stdout;
        let mut words = status.split_whitespace().skip_while(|it| *it != "HighWatermark:");
        words.nth(1).unwrap().parse::<i64>().unwrap()
    };
    // An idle controller writes a record as often as a node with auto-join asks.
    let first = high_watermark();
    wait_until("the metadata log has grown", || high_watermark() > first + 10);
    let log = cluster.node(10).output();
    let count = |deed| log.matches(&format!("audit: {deed} node=\"11\"")).count();
    assert_eq!(count("remove voter"), 1, "{log}");
}

#[test]
fn only_broker_of_a_rack_leaves_only_on_request() {
    let mut cluster = Cluster::formatted(&[(1, "broker,controller"), (2, "broker"), (3, "broker")], &[]);
    for (id, rack) in [(1, "a"), (2, "a"), (3, "b")] {
        cluster.node(id).configure(&[("broker.rack", rack)]);
    }
    let mut cluster = cluster.started();
    let address = cluster.node(1).address();
    cluster.create_topic("t", &[&[2, 3]], &[]);
    assert!(refusal(address, "--node 3").contains("--accept-fewer-racks"));
    Retire::start(address, "--node 3 --accept-fewer-racks").ends_with(0);
    Retire::start(address, "--node 2").ends_with(0);
}

#[test]
fn last_copy_of_a_dead_broker_is_given_up_only_on_request() {
    let mut cluster = Cluster::with_own_controller(3, &[]);
    let address = cluster.node(1).address();
    cluster.create_topic("t", &[&[3, 1]], &[]);
    cluster.create_topic("sole", &[&[3]], &[]);
    assert_eq!(TOPICS.map(|topic| cluster.produce(topic, 0, "old")), [0, 0]);
    tool::run(
        address,
        "configs --broker 3 --alter --add-config cordoned.log.dirs=*",
    );
    assert!(is_cordoned(address, 3));
    cluster.node(3).terminate();
    let printed = Retire::start(address, "--node 3 --execute").ends_with(1);
    assert!(printed.stdout.contains("sole-0 has no leader") && printed.stderr.contains("--accept-loss"));
    assert_eq!(registered(address), 3);

    let run = Retire::start(address, "--node 3 --execute --accept-loss --output json");
    let document: Value = serde_json::from_str(&run.ends_with(0).stdout).unwrap();
    assert_eq!(document["steps"], json!(["drain", "unregister", "give_up"]));
    assert_eq!((&document["is_retired"], registered(address)), (&json!(true), 2));
    cluster.wait_for_isr("t", 0, &[1, 2]);
    assert_eq!(cluster.values("t", 0), ["old"]);
    assert_eq!(cluster.produce("sole", 0, "new"), 0);
    cluster.exchange_disk(3);
    cluster.node(3).start_again();
    wait_until("broker 3 runs again", || {
        tool::run(address, "configs --broker 3 --describe").code == 0
    });
    assert!(!is_cordoned(address, 3));

    let mistyped = Retire::start(address, "--node 33 --execute --output json").ends_with(1);
    let document: Value = serde_json::from_str(&mistyped.stdout).unwrap();
    assert_eq!(
        (&document["is_known"], &document["is_retired"]),
        (&json!(false), &json!(false))
    );
}

#[test]
fn move_to_a_dead_broker_is_cancelled() {
    let mut cluster = Cluster::with_own_controller(2, &[]);
    let address = cluster.node(1).address();
    cluster.create_topic("t", &[&[1]], &[]);
    assert_eq!(cluster.produce("t", 0, "kept"), 0);
    cluster.node(2).terminate();
    cluster.reassign("t", 0, &[2]);
    let said = Retire::start(address, "--node 2 --execute").ends_with(0).stdout;
    assert!(said.contains("1. Cancel 1 move to it") && said.contains("is retired"));
    assert_eq!(registered(address), 1);
    assert_eq!(cluster.values("t", 0), ["kept"]);
}
