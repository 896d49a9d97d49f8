//! Controllers that found their quorum by themselves, as in the Helm chart, and then lose their disks.

use std::fs::{self, File};
use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::node::{kavka_command, wait_until};
use crate::support::ports::Port;

const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";

struct Pods {
    folder: tempfile::TempDir,
    /// Each node's ports, as a broker and as a controller.
    ports: [(Port, Port); 3],
    processes: [Option<Child>; 3],
}

impl Pods {
    fn new() -> Self {
        Self {
            folder: tempfile::tempdir().unwrap(),
            ports: [(); 3].map(|()| (Port::free(), Port::free())),
            processes: [None, None, None],
        }
    }

    fn start_with(&mut self, id: usize, variables: &[String]) {
        let (broker, controller) = &self.ports[id];
        let all = self.ports.each_ref().map(|(_, port)| format!("127.0.0.1:{port}"));
        let text = format!(
            "CLUSTER_ID={CLUSTER_ID} KAFKA_NODE_ID={id} KAFKA_PROCESS_ROLES=broker,controller \
             KAFKA_LISTENERS=PLAINTEXT://127.0.0.1:{broker},C://127.0.0.1:{controller} \
             KAFKA_CONTROLLER_LISTENER_NAMES=C KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS={} \
             KAFKA_CONTROLLER_QUORUM_AUTO_JOIN_ENABLE=true KAFKA_KAVKA_QUORUM_AUTO_FOUND_ENABLE=true",
            all.join(",")
        );
        let log = File::create(self.folder.path().join(format!("{id}.log"))).unwrap();
        let mut command = kavka_command(&[]);
        command.arg("docker-run").args(text.split(' ')).args(variables);
        command.env("KAFKA_LOG_DIRS", self.folder.path().join(id.to_string()));
        self.processes[id] = Some(
            command
                .stdout(log.try_clone().unwrap())
                .stderr(log)
                .spawn()
                .unwrap(),
        );
    }

    fn start(&mut self, id: usize) {
        self.start_with(id, &[]);
    }

    fn kill(&mut self, id: usize) {
        if let Some(mut process) = self.processes[id].take() {
            let _ = process.kill();
            process.wait().unwrap();
        }
    }

    fn wipe(&mut self, id: usize) {
        self.kill(id);
        fs::remove_dir_all(self.folder.path().join(id.to_string())).unwrap();
    }

    fn is_formatted(&self, id: usize) -> bool {
        self.folder.path().join(format!("{id}/meta.properties")).exists()
    }

    fn wait_for_line(&self, id: usize, words: &str) {
        let path = self.folder.path().join(format!("{id}.log"));
        wait_until(words, || fs::read_to_string(&path).unwrap().contains(words));
    }

    fn run(&self, id: usize, arguments: &str) -> Option<String> {
        let mut command = kavka_command(&[]);
        command.args(arguments.split(' '));
        command.arg(format!("--bootstrap-server=127.0.0.1:{}", self.ports[id].0));
        let output = command.output().unwrap();
        output
            .status
            .success()
            .then(|| String::from_utf8(output.stdout).unwrap())
    }

    fn wait_until_ready(&self) {
        wait_until("all are ready", || {
            (0..3).all(|id| self.run(id, "health --ready").is_some())
        });
    }

    fn assert_all_list(&self, topic: &str) {
        self.wait_until_ready();
        for id in 0..3 {
            assert_eq!(self.run(id, "topics --list").unwrap().trim(), topic);
        }
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        for id in 0..3 {
            self.kill(id);
            if std::thread::panicking() {
                let log = fs::read_to_string(self.folder.path().join(format!("{id}.log")));
                println!("node {id}:\n{}", log.unwrap_or_default());
            }
        }
    }
}

#[test]
fn each_disk_is_lost_in_turn_and_the_quorum_stays_the_same() {
    let mut pods = Pods::new();
    (0..3).for_each(|id| pods.start(id));
    pods.wait_until_ready();
    pods.run(0, "topics --create --topic kept --replication-factor 3")
        .unwrap();
    for id in 0..3 {
        pods.wipe(id);
        pods.start(id);
        pods.assert_all_list("kept");
    }
    (0..3).for_each(|id| pods.kill(id));
    pods.wipe(0);
    pods.start(0);
    pods.wait_for_line(0, "asks the others");
    (1..3).for_each(|id| pods.start(id));
    pods.assert_all_list("kept");
}

#[test]
fn first_controller_waits_for_the_only_one_that_has_kept_its_disk() {
    let mut pods = Pods::new();
    (0..3).for_each(|id| pods.start(id));
    pods.wait_until_ready();
    pods.kill(2);
    (0..2).for_each(|id| pods.wipe(id));
    (0..2).for_each(|id| pods.start(id));
    pods.wait_for_line(0, "until every controller has answered");
    assert!(pods.is_formatted(1) && !pods.is_formatted(0));
    pods.start(2);
    pods.wait_for_line(0, "joins that quorum");
}

#[test]
fn others_outwait_their_timeout_and_a_waiting_first_controller_can_be_stopped() {
    let mut pods = Pods::new();
    pods.start(0);
    pods.wait_for_line(0, "asks the others");
    let first = pods.processes[0].as_mut().unwrap();
    kill_process(Pid::from_child(first), Signal::TERM).unwrap();
    pods.wait_for_line(0, "was stopped while it waited");
    pods.kill(0);
    for id in 1..3 {
        pods.start_with(
            id,
            &["KAFKA_INITIAL_BROKER_REGISTRATION_TIMEOUT_MS=2000".to_owned()],
        );
    }
    (1..3).for_each(|id| pods.wait_for_line(id, "keeps waiting"));
    pods.start(0);
    pods.wait_until_ready();
}

#[test]
fn another_cluster_id_or_a_wrong_list_founds_nothing() {
    let mut pods = Pods::new();
    pods.start(1);
    pods.start_with(0, &["CLUSTER_ID=5L6g3nShT-eMCtK--X86sw".to_owned()]);
    pods.wait_for_line(0, &format!("has the cluster id \"{CLUSTER_ID}\""));
    pods.kill(0);
    let (own, other) = (&pods.ports[0].1, &pods.ports[1].1);
    let servers = format!("127.0.0.1:{own},127.0.0.1:{other},localhost:{other}");
    pods.start_with(
        0,
        &[format!("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS={servers}")],
    );
    pods.wait_for_line(0, "leads to node 1 again");
    pods.kill(0);
    let misspelled = format!(
        "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS={}",
        servers.replacen("127.0.0.1", "localhost", 1)
    );
    pods.start_with(0, &[misspelled]);
    pods.wait_for_line(0, "but it lacks 127.0.0.1:");
    assert!(!pods.is_formatted(0));
}

#[test]
fn controllers_that_log_in_with_scram_make_their_own_user() {
    let login =
        "org.apache.kafka.common.security.scram.ScramLoginModule required username=node password=\"a,b]\";";
    let variables = [
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,C:SASL_PLAINTEXT".to_owned(),
        "KAFKA_SASL_ENABLED_MECHANISMS=SCRAM-SHA-256".to_owned(),
        "KAFKA_SASL_MECHANISM_CONTROLLER_PROTOCOL=SCRAM-SHA-256".to_owned(),
        format!("KAFKA_LISTENER_NAME_C_SCRAM___SHA___256_SASL_JAAS_CONFIG={login}"),
    ];
    let mut pods = Pods::new();
    (0..3).for_each(|id| pods.start_with(id, &variables));
    pods.wait_until_ready();
    pods.wipe(0);
    pods.start_with(0, &variables);
    pods.wait_for_line(0, "joins that quorum");
    pods.wait_until_ready();
}
