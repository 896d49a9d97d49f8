//! A kavka process with its own directory and ports; killed when dropped.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Read};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::ports::Port;

/// How long a test waits for a condition before it fails.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// Only tests of crashes and disks have this default of a node, so that the others do not wait for syncs.
pub const DURABLE_ACKS: (&str, &str) = ("kavka.durable.acks.enable", "true");

/// A running node.
pub struct Node {
    child: Option<Child>,
    pub port: u16,
    pub controller_port: u16,
    _ports: [Port; 2],
    directory: Arc<TempDir>,
    overrides: Vec<(String, String)>,
    /// What the process is started through: a command that runs its arguments.
    pub launcher: Vec<String>,
    is_read: bool,
    is_paused: bool,
    output: Arc<Mutex<String>>,
    readers: Vec<JoinHandle<()>>,
}

/// Waits until `condition` holds; fails the test with `what` when it does not in time.
pub fn wait_until(what: &str, condition: impl FnMut() -> bool) {
    wait_up_to(PATIENCE, what, condition);
}

pub fn wait_up_to(patience: Duration, what: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < patience, "gave up waiting until {what}");
        // A long wait asks less often, which leaves the processors to the nodes.
        let pause = began.elapsed() / 20;
        std::thread::sleep(pause.clamp(Duration::from_millis(2), Duration::from_millis(100)));
    }
}

impl Node {
    /// Starts a node on an empty directory; `overrides` are added to the properties of a combined node.
    pub fn start(overrides: &[(&str, &str)]) -> Node {
        Node::start_through(Vec::new(), overrides)
    }

    /// The same with a soft limit of open files, as a shell would set it.
    pub fn start_with_soft_limit(descriptors: u32, overrides: &[(&str, &str)]) -> Node {
        let script = format!("ulimit -S -n {descriptors} && exec \"$0\" \"$@\"");
        Node::start_through(vec!["sh".to_owned(), "-c".to_owned(), script], overrides)
    }

    /// The same through another command, which becomes the node (exec).
    pub fn start_through(launcher: Vec<String>, overrides: &[(&str, &str)]) -> Node {
        let mut node = Node::new(launcher, overrides);
        node.start_again();
        node
    }

    /// The same with an output that nobody reads: writing to it fails.
    pub fn start_unread(overrides: &[(&str, &str)]) -> Node {
        let mut node = Node::new(Vec::new(), overrides);
        node.is_read = false;
        node.start_again();
        node
    }

    /// Starts node 1 on a copy of a data directory; with `static_quorum` its controller stands in
    /// controller.quorum.voters.
    pub fn start_on(data: &Path, static_quorum: bool) -> Node {
        // Some of these directories hold ACLs.
        let mut node = Node::new(Vec::new(), &[("kavka.unenforced.acls.allowed", "true")]);
        if static_quorum {
            let voters = format!("1@127.0.0.1:{}", node.controller_port);
            node.overrides
                .push(("controller.quorum.voters".to_owned(), voters));
        }
        copy_dir(data, &node.data());
        node.start_again();
        node
    }

    pub fn new(launcher: Vec<String>, overrides: &[(&str, &str)]) -> Node {
        let ports = [Port::free(), Port::free()];
        let overrides = overrides
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()))
            .collect::<Vec<_>>();
        Node {
            child: None,
            port: ports[0].number(),
            controller_port: ports[1].number(),
            _ports: ports,
            directory: Arc::new(tempfile::tempdir().unwrap()),
            overrides,
            launcher,
            is_read: true,
            is_paused: false,
            output: Arc::default(),
            readers: Vec::new(),
        }
    }

    /// The node's log directory.
    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    pub fn properties_path(&self) -> PathBuf {
        self.directory.path().join("server.properties")
    }

    fn write_properties(&self) {
        let mut text = format!(
            "process.roles=broker,controller\nnode.id=1\n\
             listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
             advertised.listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
             controller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers=127.0.0.1:{controller}\n\
             log.dirs={data}\nkavka.auto.format.enable=true\n\
             offsets.topic.num.partitions=5\noffsets.topic.replication.factor=1\n\
             transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
             group.initial.rebalance.delay.ms=0\nkavka.durable.acks.enable=false\n",
            port = self.port,
            controller = self.controller_port,
            data = self.data().display(),
        );
        for (key, value) in &self.overrides {
            text.push_str(&format!("{key}={value}\n"));
        }
        std::fs::write(self.properties_path(), text).unwrap();
    }

    /// Starts the process (again) on the same directory and ports, and waits until it listens. A broker does
    /// that only once it is registered.
    pub fn start_again(&mut self) {
        self.launch();
        self.wait_until_it_listens();
    }

    /// Starts the process without waiting, for a broker that needs other nodes first.
    pub fn launch(&mut self) {
        assert!(self.child.is_none(), "the node is running");
        self.write_properties();
        let mut command = kavka_command(&[self.properties_path().as_path()]);
        if let [program, arguments @ ..] = self.launcher.as_slice() {
            let mut launched = Command::new(program);
            launched
                .args(arguments)
                .arg(command.get_program())
                .args(command.get_args());
            command = captured(launched);
        }
        let mut child = command.spawn().unwrap();
        for pipe in [
            child
                .stdout
                .take()
                .map(|pipe| Box::new(pipe) as Box<dyn Read + Send>),
            child
                .stderr
                .take()
                .map(|pipe| Box::new(pipe) as Box<dyn Read + Send>),
        ]
        .into_iter()
        .flatten()
        .filter(|_| self.is_read)
        {
            let output = Arc::clone(&self.output);
            let reader = std::thread::spawn(move || {
                for line in BufReader::new(pipe).lines().map_while(Result::ok) {
                    let mut output = output.lock().unwrap();
                    output.push_str(&line);
                    output.push('\n');
                }
            });
            self.readers.push(reader);
        }
        self.child = Some(child);
        self.is_paused = false;
    }

    pub fn wait_until_it_listens(&mut self) {
        let deadline = Instant::now() + PATIENCE;
        let address = if self.is_broker() {
            self.address()
        } else {
            self.controller_address()
        };
        while TcpStream::connect(address).is_err() {
            if let Some(status) = self.exit_status() {
                panic!("kavka ended with {status}:\n{}", self.output());
            }
            assert!(
                Instant::now() < deadline,
                "kavka does not listen:\n{}",
                self.output()
            );
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Returns `None` while the process runs.
    pub fn exit_status(&mut self) -> Option<std::process::ExitStatus> {
        self.child.as_mut().unwrap().try_wait().unwrap()
    }

    pub fn address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port))
    }

    pub fn controller_address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.controller_port))
    }

    /// Changes properties for the next start.
    pub fn configure(&mut self, overrides: &[(&str, &str)]) {
        self.overrides.extend(
            overrides
                .iter()
                .map(|(key, value)| (key.to_string(), value.to_string())),
        );
        self.write_properties();
    }

    pub fn is_broker(&self) -> bool {
        !self
            .overrides
            .iter()
            .any(|(key, value)| key == "process.roles" && value == "controller")
    }

    pub fn is_running(&self) -> bool {
        self.child.is_some() && !self.is_paused
    }

    pub fn pause(&mut self) {
        self.set_paused(true, rustix::process::Signal::STOP);
    }

    pub fn resume(&mut self) {
        self.set_paused(false, rustix::process::Signal::CONT);
    }

    fn set_paused(&mut self, is_paused: bool, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_child(self.child.as_ref().unwrap());
        rustix::process::kill_process(pid, signal).unwrap();
        if is_paused {
            // The other threads keep answering until the one that gets the signal is scheduled.
            rustix::process::waitpid(Some(pid), rustix::process::WaitOptions::UNTRACED).unwrap();
        }
        self.is_paused = is_paused;
    }

    /// All that the node has printed.
    pub fn output(&self) -> String {
        self.output.lock().unwrap().clone()
    }

    /// Waits until the node has ended by itself, with exit code 1 and these words.
    pub fn wait_for_failure(&mut self, words: &str) {
        let child = self.child.as_mut().unwrap();
        wait_until("the node has ended", || child.try_wait().unwrap().is_some());
        assert_eq!(self.child.take().unwrap().wait().unwrap().code(), Some(1));
        wait_until(words, || self.output().contains(words));
    }

    /// Runs `kavka health` on the node's first role, and returns the complaint if that fails.
    pub fn health(&self, flags: &[&str]) -> Result<(), String> {
        let address = match self.is_broker() {
            true => format!("--bootstrap-server={}", self.address()),
            false => format!("--bootstrap-controller={}", self.controller_address()),
        };
        let output = kavka_command(&[])
            .args(["health", &address])
            .args(flags)
            .output()
            .unwrap();
        match output.status.success() {
            true => Ok(()),
            false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
    }

    /// A number in the node's file `quorum-state`.
    pub fn quorum_state(&self, field: &str) -> i32 {
        let text = std::fs::read(self.data().join("__cluster_metadata-0/quorum-state")).unwrap();
        let state: serde_json::Value = serde_json::from_slice(&text).unwrap();
        state[field].as_i64().unwrap() as i32
    }

    pub fn process_id(&self) -> u32 {
        self.child.as_ref().unwrap().id()
    }

    /// kill -9.
    pub fn kill(&mut self) {
        let mut child = self.child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// SIGTERM; returns how long the node took to end, which must be with exit code 0.
    pub fn terminate(&mut self) -> Duration {
        let mut child = self.child.take().unwrap();
        let started = Instant::now();
        let pid = rustix::process::Pid::from_child(&child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
        let deadline = started + PATIENCE;
        loop {
            if let Some(status) = child.try_wait().unwrap() {
                assert!(
                    status.success(),
                    "kavka ended with {status} on SIGTERM:\n{}",
                    self.output()
                );
                let took = started.elapsed();
                // The caller may count on the last lines of the output.
                for reader in self.readers.drain(..) {
                    reader.join().unwrap();
                }
                return took;
            }
            assert!(
                Instant::now() < deadline,
                "kavka does not end on SIGTERM:\n{}",
                self.output()
            );
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            if let Ok(Some(status)) = child.try_wait() {
                eprintln!("the node had ended with {status}");
            }
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            eprintln!("the node printed:\n{}", self.output());
        }
    }
}

/// Whether this machine can start a program through the launcher.
pub fn can_launch(launcher: &[impl AsRef<OsStr>]) -> bool {
    let probe = Command::new(&launcher[0])
        .args(&launcher[1..])
        .arg("true")
        .output();
    probe.is_ok_and(|output| output.status.success())
}

pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            // Read and written, not copied: the originals may be read-only.
            std::fs::write(&target, std::fs::read(entry.path()).unwrap()).unwrap();
        }
    }
}

/// The binary under test. `KAVKA_TEST_BIN` names another than this build's, such as one for an emulator.
pub fn program() -> PathBuf {
    std::env::var_os("KAVKA_TEST_BIN").map_or(env!("CARGO_BIN_EXE_kavka").into(), PathBuf::from)
}

/// The binary under test with `arguments`, its output captured.
pub fn kavka_command(arguments: &[&Path]) -> Command {
    let mut command = Command::new(program());
    command.args(arguments);
    captured(command)
}

/// The program gets only these variables, because many others are settings to it.
const INHERITED: [&str; 8] = [
    "HOME",
    "KAVKA_TEST_PORTABLE",
    "LD_LIBRARY_PATH",
    "LLVM_PROFILE_FILE",
    "PATH",
    "QEMU_LD_PREFIX",
    "RUST_BACKTRACE",
    "TMPDIR",
];

pub fn captured(mut command: Command) -> Command {
    let inherited = std::env::vars_os().filter(|(name, _)| INHERITED.iter().any(|it| name == it));
    command.env_clear().envs(inherited);
    // The tools must not find the user's profiles.
    command.env("XDG_CONFIG_HOME", "/dev/null");
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}
