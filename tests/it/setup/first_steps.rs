//! What a new user or an operator meets first: help, health, signals, the log, and clients that are set up
//! for another kind of listener.

use std::io::Write;
use std::path::Path;

use kavka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kavka_protocol::messages::{
    DescribeConfigsRequest, MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use rustix::fs::{CWD, FileType, Mode, OFlags};
use rustix::process::{Pid, Signal, kill_process};

use crate::support::client::Client;
use crate::support::node::{Node, can_launch, kavka_command, wait_until};
use crate::support::topic;

/// Runs a command; the error is what it printed to stderr.
fn kavka(command: &str) -> Result<String, String> {
    let output = kavka_command(&[]).args(command.split(' ')).output().unwrap();
    match output.status.success() {
        true => Ok(String::from_utf8(output.stdout).unwrap()),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

fn start_through(launcher: &[&str], overrides: &[(&str, &str)]) -> Node {
    Node::start_through(launcher.iter().map(ToString::to_string).collect(), overrides)
}

fn create_topic(node: &Node, name: &str) {
    topic::create(&mut Client::connect(node.address()), name, 1, &[]);
}

fn send(node: &Node, signal: Signal) {
    kill_process(Pid::from_raw(node.process_id() as i32).unwrap(), signal).unwrap();
}

#[test]
fn each_command_has_its_own_help() {
    let overview = kavka("--help").unwrap();
    assert_eq!(kavka("server.properties --help").unwrap(), overview);
    let commands = "format info random-uuid version-mapping feature-dependencies dump-log health docker-run";
    for command in commands.split(' ') {
        assert!(overview.contains(command));
        for line in ["? --help", "? -h", "help ?"] {
            let help = kavka(&line.replace('?', command)).unwrap();
            assert!(help.starts_with(&format!("kavka {command}")), "{help}");
        }
    }
}

#[test]
fn health_checks_each_role_and_names_a_port_of_the_other() {
    let node = Node::start(&[]);
    let health = |role: &str, port: u16| kavka(&format!("health --bootstrap-{role} 127.0.0.1:{port}"));
    wait_until("both roles are healthy", || {
        health("server", node.port).is_ok() && health("controller", node.controller_port).is_ok()
    });
    assert!(
        health("server", node.controller_port)
            .unwrap_err()
            .contains("this is a controller's port")
    );
    assert!(
        health("controller", node.port)
            .unwrap_err()
            .contains("this is a broker's port")
    );
    kavka(&format!(
        "health --bootstrap-server 127.0.0.1:{},{}",
        node.controller_port,
        node.address()
    ))
    .unwrap();
}

#[test]
fn sighup_stops_the_node_in_order_and_other_signals_do_no_harm() {
    let node = start_through(&["env", "--default-signal"], &[]);
    for signal in [Signal::QUIT, Signal::USR1, Signal::USR2] {
        send(&node, signal);
    }
    create_topic(&node, "t");
    send(&node, Signal::HUP);
    wait_until("the shutdown is clean", || {
        node.data().join(".kafka_cleanshutdown").exists()
    });
}

#[test]
fn node_under_nohup_outlives_its_terminal() {
    let node = start_through(&["nohup"], &[]);
    send(&node, Signal::HUP);
    for name in ["a", "b", "c"] {
        create_topic(&node, name);
    }
    assert!(!node.output().contains("shutting down"));
}

#[test]
fn log_has_the_version_and_names_an_unknown_level() {
    let node = start_through(&["env", "KAVKA_LOG=verbose"], &[]);
    let version = kavka("--version").unwrap();
    wait_until("the version is logged", || node.output().contains(version.trim()));
    assert!(node.output().contains("Unknown log level `verbose`"));
}

#[test]
fn full_log_pipe_holds_up_neither_clients_nor_the_shutdown() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("pipe");
    rustix::fs::mknodat(CWD, &path, FileType::Fifo, Mode::RWXU, 0).unwrap();
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut pipe = std::fs::File::from(rustix::fs::open(&path, flags, Mode::empty()).unwrap());
    while pipe.write(&[b'\n'; 512]).is_ok() {}
    let mut node = start_through(
        &["sh", "-c", "exec \"$@\" >\"$0\" 2>&1", path.to_str().unwrap()],
        &[],
    );
    create_topic(&node, "t");
    node.terminate();
}

#[test]
fn client_that_wants_sasl_is_told_illegal_sasl_state() {
    let node = Node::start(&[]);
    for port in [node.port, node.controller_port] {
        let mut client = Client::connect(([127, 0, 0, 1], port).into());
        for version in 0..=2 {
            let handshake = SaslHandshakeRequest::default().with_mechanism("PLAIN".into());
            assert_eq!(client.call(version.min(1), &handshake).error_code, 34);
            assert_eq!(
                client
                    .call(version, &SaslAuthenticateRequest::default())
                    .error_code,
                34
            );
        }
    }
}

#[test]
fn listener_without_a_host_advertises_the_full_host_name() {
    let hosts = tempfile::NamedTempFile::new().unwrap();
    let script = "mount --bind \"$0\" /etc/hosts && hostname short && exec \"$@\"";
    let hosts_path = hosts.path().to_str().unwrap();
    // Root needs no user namespace, and within one it could not enter the folders of other users.
    let launchers = ["-um", "-rum"].map(|namespaces| ["unshare", namespaces, "sh", "-c", script, hosts_path]);
    let Some(launcher) = launchers.into_iter().find(|it| can_launch(it.as_slice())) else {
        return kavka_test_support::skip("unshare, mount and hostname, and root or user namespaces");
    };
    for (names, expected) in [
        ("short.example.test short", "short.example.test"),
        ("short short.example.test", "short"),
        ("localhost short", "short"),
    ] {
        std::fs::write(&hosts, format!("127.0.1.1 {names}\n")).unwrap();
        let node = start_through(&launcher, &[("advertised.listeners", "PLAINTEXT://:0")]);
        let metadata = Client::connect(node.address()).call(1, &MetadataRequest::default());
        assert_eq!(&*metadata.brokers[0].host, expected);
    }
}

#[test]
fn configs_come_with_documentation_on_request() {
    let node = Node::start(&[]);
    let broker = DescribeConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name("1".into());
    let mut request = DescribeConfigsRequest::default().with_resources(vec![broker]);
    for wanted in [false, true] {
        request.include_documentation = wanted;
        let response = Client::connect(node.address()).call(4, &request);
        let configs = &response.results[0].configs;
        assert!(configs.len() > 300);
        assert!(
            configs
                .iter()
                .all(|config| config.documentation.is_some() == wanted)
        );
    }
}

/// `cargo install --git URL` searches all folders but hidden ones, and needs a package's name if it finds a
/// second one with binaries.
#[test]
fn only_the_main_package_has_binaries() {
    fn search(dir: &Path) {
        for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
            let (name, path) = (entry.file_name(), entry.path());
            if !entry.file_type().unwrap().is_dir()
                || name == "target"
                || name.to_string_lossy().starts_with('.')
            {
                continue;
            }
            if let Ok(manifest) = std::fs::read_to_string(path.join("Cargo.toml")) {
                // Cargo finds binaries by itself only in a package's `src/`.
                let finds_none = manifest.contains("autobins = false") || !path.join("src").exists();
                assert!(finds_none && !manifest.contains("\n[[bin]]"), "{path:?}");
            }
            search(&path);
        }
    }
    search(Path::new(env!("CARGO_MANIFEST_DIR")));
}
