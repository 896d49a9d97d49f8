//! `kavka dev`, as fixtures and people use it. `compat-tests` runs the fixtures of the manual.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdout, Command, Output, Stdio};

use kavka_protocol::messages::MetadataRequest;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::schemas::registry::Http;
use crate::support::client::Client;
use crate::support::node::{kavka_command, program, wait_until};
use crate::support::{tool, turns};

/// A running `kavka dev`, with a temporary folder of its own, so that a test sees all that it leaves.
struct Dev {
    process: Child,
    stdout: BufReader<ChildStdout>,
    temporary: TempDir,
}

fn dev_command(temporary: &TempDir, words: &[&str]) -> Command {
    turns::wait_for_turn();
    let mut command = kavka_command(&[]);
    command.arg("dev").args(words).env("TMPDIR", temporary.path());
    command
}

fn is_empty(folder: &TempDir) -> bool {
    std::fs::read_dir(folder).unwrap().next().is_none()
}

fn is_named_by_a_process(folder: &TempDir) -> bool {
    std::fs::read_dir("/proc").unwrap().flatten().any(|process| {
        let words = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&words).contains(folder.path().to_str().unwrap())
    })
}

/// Runs it to its end, after which nothing may be left.
fn run(words: &[&str]) -> Output {
    let temporary = TempDir::new().unwrap();
    let output = dev_command(&temporary, words).output().unwrap();
    assert!(is_empty(&temporary), "{words:?}");
    output
}

fn address(ready: &Value, id: usize) -> SocketAddr {
    ready["nodes"][id - 1]["address"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap()
}

fn registry(ready: &Value) -> Http {
    let url = ready["schema_registry_url"].as_str().unwrap();
    Http::at(url.strip_prefix("http://127.0.0.1:").unwrap().parse().unwrap())
}

fn succeed(address: SocketAddr, line: &str, stdin: &str) -> String {
    let printed = tool::run_with_stdin(address, line, stdin.as_bytes());
    assert_eq!(printed.code, 0, "{line}: {printed:?}");
    printed.stdout
}

impl Dev {
    fn start(words: &[&str]) -> Self {
        let temporary = TempDir::new().unwrap();
        Self::spawn(dev_command(&temporary, words), temporary)
    }

    /// Runs a line of bash in a terminal, whose keyboard is the process's stdin. The program is `$KAVKA`.
    fn in_terminal(line: &str) -> Self {
        turns::wait_for_turn();
        let temporary = TempDir::new().unwrap();
        let mut command = Command::new("script");
        command.args(["--quiet", "--return", "--command", line, "/dev/null"]);
        command.env("SHELL", "/bin/bash").env("KAVKA", program());
        command.env("TMPDIR", temporary.path()).stdout(Stdio::piped());
        Self::spawn(command, temporary)
    }

    fn press(&self, keys: &str) {
        write!(self.process.stdin.as_ref().unwrap(), "{keys}").unwrap();
    }

    fn spawn(mut command: Command, temporary: TempDir) -> Self {
        command
            .stdin(Stdio::piped())
            .stderr(Stdio::inherit())
            .process_group(0);
        let mut process = command.spawn().unwrap();
        Self {
            stdout: BufReader::new(process.stdout.take().unwrap()),
            process,
            temporary,
        }
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.stdout.read_line(&mut line).unwrap();
        line
    }

    fn json(&mut self) -> Value {
        serde_json::from_str(&self.line()).unwrap()
    }

    fn order(&mut self, line: &str) -> Value {
        writeln!(self.process.stdin.as_ref().unwrap(), "{line}").unwrap();
        self.json()
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    fn exit_code(&mut self) -> Option<i32> {
        wait_until("it ends", || self.process.try_wait().unwrap().is_some());
        self.process.wait().unwrap().code()
    }

    fn wait_until_nothing_is_left(&self) {
        wait_until("the folder is removed", || is_empty(&self.temporary));
        wait_until("no process names the folder", || {
            !is_named_by_a_process(&self.temporary)
        });
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn one_node_serves_a_group_and_a_schema_and_leaves_nothing() {
    let mut dev = Dev::start(&["--override", "num.partitions=4"]);
    let ready = dev.json();
    // The end of stdin does not end it.
    drop(dev.process.stdin.take());
    let node = address(&ready, 1);
    assert_eq!(ready["bootstrap_servers"], node.to_string());
    let metadata = Client::connect(node).call(2, &MetadataRequest::default());
    assert_eq!(metadata.cluster_id.as_deref(), ready["cluster_id"].as_str());
    assert_eq!(registry(&ready).register("orders-value", "Order"), 1);

    succeed(node, "console-producer --topic orders", "first\n");
    let read = "console-consumer --topic orders --group g --from-beginning --max-messages 1";
    assert_eq!(succeed(node, read, ""), "first\n");
    assert!(succeed(node, "topics --describe --topic orders", "").contains("PartitionCount: 4"));
    let configs = succeed(node, "configs --describe --broker 1 --all", "");
    assert!(
        configs.contains(" group.initial.rebalance.delay.ms=0 "),
        "{configs}"
    );
    let log = std::fs::read_to_string(ready["nodes"][0]["log"].as_str().unwrap()).unwrap();
    assert!(log.contains("kavka started"), "{log}");

    dev.signal(Signal::TERM);
    assert_eq!(dev.exit_code(), Some(0));
    assert!(is_empty(&dev.temporary) && !is_named_by_a_process(&dev.temporary));
    assert_eq!(dev.line(), "", "stdout has only the one line");
}

#[test]
fn records_and_schemas_survive_each_order_for_three_nodes() {
    let mut dev = Dev::start(&["--nodes", "3"]);
    let ready = dev.json();
    for id in 1..=3 {
        let metadata = Client::connect(address(&ready, id)).call(2, &MetadataRequest::default());
        assert_eq!(metadata.brokers.len(), 3);
    }
    let mut written = String::new();
    for (id, verb, state) in [
        (1, "kill", "killed"),
        (2, "stop", "stopped"),
        (3, "kill", "killed"),
    ] {
        assert_eq!(
            dev.order(&format!("{verb} {id}")),
            json!({ "node": id, "state": state })
        );
        assert!(TcpStream::connect(address(&ready, id)).is_err());
        let record = format!("without {id}\n");
        succeed(
            address(&ready, id % 3 + 1),
            "console-producer --topic orders",
            &record,
        );
        written += &record;
        assert_eq!(registry(&ready).register("any", "Same"), 1);
        assert_eq!(
            registry(&ready).register(&format!("s{id}"), &format!("R{id}")),
            id + 1
        );
        assert_eq!(
            dev.order(&format!("start {id}")),
            json!({ "node": id, "state": "started" })
        );
        Client::connect(address(&ready, id)).call(2, &MetadataRequest::default());
    }
    let log_of =
        |id: usize| std::fs::read_to_string(ready["nodes"][id - 1]["log"].as_str().unwrap()).unwrap();
    assert!(!log_of(1).contains("shut down") && log_of(2).contains("shut down"));

    for line in [
        "stop 1", "stop 2", "stop 3", "stop 3", "start 1", "start 2", "start 3", "start 3",
    ] {
        assert_eq!(dev.order(line)["error"], Value::Null, "{line}");
    }
    let read = "console-consumer --topic orders --group g --from-beginning --max-messages 3";
    assert_eq!(succeed(address(&ready, 1), read, ""), written);
}

#[test]
fn each_wrong_line_gets_one_error_and_changes_nothing() {
    let mut dev = Dev::start(&[]);
    let ready = dev.json();
    let padded = format!("kill 1{}0", " ".repeat(100_000));
    for line in [
        "kill 2",
        "kill",
        "kill one",
        "kill 1 2",
        "freeze 1",
        "\u{0}\u{1b}",
        &padded,
    ] {
        let answer = dev.order(line);
        assert!(
            answer["error"].as_str().is_some_and(|text| text.len() < 200),
            "{answer}"
        );
    }
    Client::connect(address(&ready, 1)).call(2, &MetadataRequest::default());
    assert_eq!(dev.order("\n kill  1\r")["state"], "killed");
}

#[test]
fn signal_ends_it_although_nobody_reads_its_answers() {
    let mut dev = Dev::start(&[]);
    dev.json();
    // The answers to these lines are far more than a pipe holds.
    let stdin = dev.process.stdin.as_mut().unwrap();
    stdin.write_all(&b"x\n".repeat(5000)).unwrap();
    let waiting_bytes = || rustix::io::ioctl_fionread(dev.stdout.get_ref()).unwrap();
    wait_until("the pipe is nearly full", || waiting_bytes() > 60_000);
    dev.signal(Signal::TERM);
    assert_eq!(dev.exit_code(), Some(0));
}

#[test]
fn temporary_folder_that_no_node_can_be_given_is_refused() {
    for name in [&b"a,b"[..], b"\xff"] {
        let outer = TempDir::new().unwrap();
        let odd = outer.path().join(OsStr::from_bytes(name));
        std::fs::create_dir(&odd).unwrap();
        let mut command = dev_command(&outer, &["--", "true"]);
        let output = command.env("TMPDIR", &odd).current_dir(&outer).output().unwrap();
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("TMPDIR"),
            "{output:?}"
        );
        std::fs::remove_dir(&odd).unwrap();
        assert!(is_empty(&outer));
    }
}

#[test]
fn nothing_is_left_if_it_is_killed_with_its_group() {
    for orders in [&[][..], &["kill 1"]] {
        let temporary = TempDir::new().unwrap();
        let mut command = dev_command(&temporary, &[]);
        command.env("PATH", "/nowhere");
        let mut dev = Dev::spawn(command, temporary);
        dev.json();
        for line in orders {
            dev.order(line);
        }
        assert!(!is_empty(&dev.temporary) && is_named_by_a_process(&dev.temporary));
        kill_process_group(Pid::from_child(&dev.process), Signal::KILL).unwrap();
        dev.wait_until_nothing_is_left();
    }
}

#[test]
fn it_ends_with_its_parent_and_so_does_its_command() {
    for words in ["", "-- sh -c 'echo ready; exec sleep 600'"] {
        turns::wait_for_turn();
        let temporary = TempDir::new().unwrap();
        let mut parent = Command::new("sh");
        parent
            .args(["-c", &format!("\"$0\" dev {words} & wait")])
            .arg(program());
        parent.env("TMPDIR", temporary.path()).stdout(Stdio::piped());
        let mut dev = Dev::spawn(parent, temporary);
        assert_ne!(dev.line(), "");
        dev.signal(Signal::KILL);
        dev.wait_until_nothing_is_left();
        assert_eq!(dev.line(), "", "no process holds stdout");
    }
}

#[test]
fn it_does_not_start_if_its_parent_has_ended_already() {
    let temporary = TempDir::new().unwrap();
    // The subshell waits until the shell is gone. A session of its own tells the shell from the adopter.
    let script = r#"(while kill -0 $$ 2>/dev/null; do sleep 0.01; done; exec "$0" dev 2>&1) &"#;
    let mut parent = Command::new("setsid");
    parent.args(["sh", "-c", script]).arg(program());
    parent.env("TMPDIR", temporary.path()).stdout(Stdio::piped());
    let mut shell = parent.spawn().unwrap();
    let mut stdout = BufReader::new(shell.stdout.take().unwrap());
    shell.wait().unwrap();
    let mut line = String::new();
    stdout.read_line(&mut line).unwrap();
    assert!(line.contains("has ended already"), "{line}");
}

#[test]
fn command_gets_the_addresses_and_its_words_and_gives_the_exit_code() {
    let script = r#"
        set -e
        # A shell's rc file may set this. The tools must not follow it.
        export KAVKA_PROFILE=production
        echo hello | "$0" console-producer --topic orders
        "$0" console-consumer --topic orders --bootstrap-server "$KAFKA_BOOTSTRAP_SERVERS" --from-beginning --exit-at-end
        "$0" schemas list --url "$SCHEMA_REGISTRY_URL" >&2
        printf %s, "$@"
        exit 7"#;
    let temporary = TempDir::new().unwrap();
    let mut command = dev_command(&temporary, &["--", "sh", "-c", script]);
    command
        .arg(program())
        .args(["--help", "--"])
        .arg(OsStr::from_bytes(b"\xff"));
    // A node must not stand in for the application's agent, whose file is missing here.
    command.env(
        "JAVA_TOOL_OPTIONS",
        "-javaagent:jmx_prometheus_javaagent.jar=127.0.0.1:0:/missing.yml",
    );
    let output = command.output().unwrap();
    assert_eq!(output.stdout, b"hello\n--help,--,\xff,", "{output:?}");
    assert_eq!(output.status.code(), Some(7));
    assert!(is_empty(&temporary));

    for (words, code) in [
        (&["--", "true"][..], 0),
        (&["--", "sh", "-c", "kill -KILL $$"], 137),
        (&["--", "/no/such/program"], 127),
        (&["--", "/dev/null"], 126),
    ] {
        assert_eq!(run(words).status.code(), Some(code), "{words:?}");
    }
}

#[test]
fn command_gets_each_signal_and_can_still_use_the_cluster() {
    let script = r#"
        trap '"$0" topics --create --topic late; exit 3' INT TERM HUP
        echo ready
        while true; do sleep 0.05; done"#;
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        turns::wait_for_turn();
        let temporary = TempDir::new().unwrap();
        // The tests themselves may run under nohup, and SIGHUP would then never arrive.
        let mut command = Command::new("env");
        command.arg("--default-signal").arg(program());
        command.args(["dev", "--", "sh", "-c", script]).arg(program());
        command.env("TMPDIR", temporary.path()).stdout(Stdio::piped());
        let mut dev = Dev::spawn(command, temporary);
        assert_eq!(dev.line(), "ready\n");
        dev.signal(signal);
        assert_eq!(dev.line(), "Created topic late.\n");
        assert_eq!(dev.exit_code(), Some(3));
        assert!(is_empty(&dev.temporary));
    }
}

#[test]
fn ctrl_c_of_the_terminal_is_not_passed_on_a_second_time() {
    // In a session of its own, the command gets only the signals that are passed on.
    let script =
        r#"trap "echo INT" INT; trap "echo TERM; exit" TERM; echo $PPID; while :; do sleep 0.05; done"#;
    let mut dev = Dev::in_terminal(&format!(r#"exec "$KAVKA" dev -- setsid sh -c '{script}'"#));
    let process = Pid::from_raw(dev.line().trim().parse().unwrap()).unwrap();
    dev.press("\x03\n");
    assert_eq!(dev.line(), "^C\r\n");
    kill_process(process, Signal::TERM).unwrap();
    assert_eq!(dev.line(), "TERM\r\n");
    dev.wait_until_nothing_is_left();
}

#[test]
fn job_in_the_background_serves_and_takes_orders_after_fg() {
    let mut dev = Dev::in_terminal(r#"set -m; stty -echo; "$KAVKA" dev & read; fg >/dev/null"#);
    let ready = dev.json();
    assert_eq!(registry(&ready).register("orders-value", "Order"), 1);
    dev.press("\n");
    assert_eq!(dev.order("kill 1")["state"], "killed");
    dev.press("\x03");
    dev.wait_until_nothing_is_left();
}

#[test]
fn command_that_ignores_sigterm_is_killed() {
    let mut dev = Dev::start(&["--", "sh", "-c", "trap '' TERM; echo ready; exec sleep 600"]);
    assert_eq!(dev.line(), "ready\n");
    dev.signal(Signal::TERM);
    assert_eq!(dev.exit_code(), Some(137));
}

#[test]
fn listener_of_the_clients_can_ask_for_a_login() {
    let page = include_str!("../../../docs/reference/setup/dev.md");
    let mut blocks = page
        .split("```sh\n")
        .filter_map(|rest| Some(rest.split_once("```")?.0));
    let block = blocks.find(|block| block.contains("SASL_PLAINTEXT")).unwrap();
    let temporary = TempDir::new().unwrap();
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &block.replace("kavka dev", "exec \"$0\" dev")])
        .arg(program());
    shell.env("TMPDIR", temporary.path()).stdout(Stdio::piped());
    let mut dev = Dev::spawn(shell, temporary);
    let ready = dev.json();
    assert!(
        Client::connect(address(&ready, 1))
            .try_call(2, &MetadataRequest::default())
            .is_none()
    );
    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=\
        org.apache.kafka.common.security.plain.PlainLoginModule required username=app password=secret;";
    let listed = succeed(
        address(&ready, 1),
        "topics --list --command-config /dev/stdin",
        login,
    );
    assert!(listed.contains("_schemas"), "{listed}");
}

#[test]
fn mistakes_end_it_with_their_cause_before_the_command_runs() {
    for (words, cause) in [
        ("--nodes 0", "1 to 9 nodes"),
        ("--nodes many", "many"),
        ("--override log.dirs=/data", "log.dirs cannot be set"),
        ("--override num.partitions=many", "num.partitions"),
        ("--override kavka.schema.registry.topic=a", "REST API"),
        (
            "--override listener.security.protocol.map=CLIENT:SASL_PLAINTEXT",
            "has ended by itself",
        ),
        ("pytest", "a command follows `--`"),
    ] {
        let output = run(&Vec::from_iter(words.split(' ').chain(["--", "echo", "ran"])));
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(cause),
            "{output:?}"
        );
        assert_eq!(
            (output.status.code(), &output.stdout[..]),
            (Some(1), &[][..]),
            "{words}"
        );
    }
}
