//! Nodes inside the test's process, as the tests of other programs use them.

use std::net::{SocketAddr, TcpStream};

use kavka::embedded::{Cluster, Error};
use kavka_protocol::messages::MetadataRequest;

use crate::support::client::Client;
use crate::support::node::{kavka_command, wait_until};
use crate::support::{process, topic};

fn write(address: SocketAddr, value: &str) -> Result<i64, i16> {
    let records = topic::batch(None, &[value.to_owned()]);
    topic::produce(&mut Client::connect(address), "orders", 0, records)
}

fn create_and_write(address: SocketAddr, value: &str) {
    topic::create(&mut Client::connect(address), "orders", 1, &[]);
    wait_until("the record is written", || write(address, value).is_ok());
}

fn values(address: SocketAddr) -> Vec<String> {
    let records = topic::read_all(address, "orders", 0);
    records.iter().map(topic::value_of).collect()
}

/// Runs one of kavka's tools against the cluster, and returns what it has printed.
fn tool(cluster: &Cluster, arguments: &str, input: &str) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, input).unwrap();
    let mut command = kavka_command(&[]);
    command.args(arguments.split(' ')).stdin(file.reopen().unwrap());
    let output = command
        .args(["--bootstrap-server", &cluster.bootstrap_servers()])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn clusters_side_by_side_keep_their_own_records() {
    if !process::is_alone_with_files(1024) {
        return;
    }
    std::thread::scope(|scope| {
        for name in ["a", "b", "c", "d"] {
            scope.spawn(move || {
                let cluster = Cluster::start().unwrap();
                let address: SocketAddr = cluster.bootstrap_servers().parse().unwrap();
                create_and_write(address, name);
                assert_eq!(values(address), [name]);
            });
        }
    });
}

#[tokio::test]
async fn node_starts_restarts_and_stops_inside_an_async_test() {
    // A process that another test is starting would keep the port open for a moment.
    if !process::is_test_alone() {
        return;
    }
    let mut cluster = Cluster::start().unwrap();
    let address = cluster.address(1).unwrap();
    create_and_write(address, "kept");
    cluster.stop_node(1).unwrap();
    assert!(TcpStream::connect(address).is_err());
    cluster.start_node(1).unwrap();
    assert_eq!(values(address), ["kept"]);
}

#[test]
fn three_nodes_serve_without_one_and_return_from_a_stop_of_all() {
    if !process::is_alone_with_files(1024) {
        return;
    }
    let mut cluster = Cluster::builder()
        .nodes(3)
        .set("num.partitions", 3)
        .start()
        .unwrap();
    for id in 1..=3 {
        let metadata = Client::connect(cluster.address(id).unwrap()).call(2, &MetadataRequest::default());
        assert_eq!(metadata.brokers.len(), 3);
        assert_eq!(metadata.cluster_id.as_deref(), Some(cluster.cluster_id()));
    }
    tool(&cluster, "console-producer --topic orders", "before\n");
    cluster.stop_node(2).unwrap();
    tool(&cluster, "console-producer --topic orders", "without\n");
    cluster.stop_node(1).unwrap();
    cluster.stop_node(3).unwrap();
    (1..=3).for_each(|id| cluster.start_node(id).unwrap());
    let read = tool(
        &cluster,
        "console-consumer --topic orders --from-beginning --max-messages 2",
        "",
    );
    assert!(read.contains("before\n") && read.contains("without\n"), "{read}");
}

#[test]
fn only_the_clients_listener_need_be_secured() {
    let login = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let cluster = Cluster::builder()
        .set("listener.security.protocol.map", "CLIENT:SASL_PLAINTEXT")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set(
            "listener.name.client.plain.sasl.jaas.config",
            format!("{login} user_app=secret;"),
        )
        .start()
        .unwrap();
    let mut stranger = Client::connect(cluster.address(1).unwrap());
    assert!(stranger.try_call(2, &MetadataRequest::default()).is_none());
    let settings = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login} username=app password=secret;"
    );
    let created = tool(
        &cluster,
        "topics --create --topic orders --command-config /dev/stdin",
        &settings,
    );
    assert_eq!(created, "Created topic orders.\n");
}

#[test]
fn mistakes_are_errors_that_name_the_cause() {
    let start = |key: &str, value: &str| Cluster::builder().set(key, value).start().unwrap_err();
    assert!(matches!(start("log.dirs", "/data"), Error::ReservedKey(_)));
    assert!(
        start("num.partitions", "many")
            .to_string()
            .contains("num.partitions")
    );
    let without_login = start("listener.security.protocol.map", "CLIENT:SASL_PLAINTEXT");
    assert!(
        matches!(without_login, Error::Node { id: 1, .. }),
        "{without_login}"
    );
    assert!(matches!(
        Cluster::builder().nodes(0).start(),
        Err(Error::NodeCount(0))
    ));
    assert!(matches!(
        Cluster::start().unwrap().stop_node(0),
        Err(Error::NoSuchNode(0))
    ));
}

/// Threads and descriptors can be counted only in a process where no other test runs.
#[test]
fn dropped_cluster_leaves_no_thread_descriptor_or_folder() {
    if !process::is_test_alone() {
        return;
    }
    // Tokio's first runtime opens a pair of sockets for signals, which the process keeps.
    drop(tokio::runtime::Builder::new_current_thread().enable_all().build());
    let used = || {
        (
            process::threads(std::process::id()),
            process::descriptors(std::process::id()),
        )
    };
    let before = used();
    for nodes in [1, 3] {
        let cluster = Cluster::builder().nodes(nodes).start().unwrap();
        tool(&cluster, "console-producer --topic orders", "one\n");
        tool(
            &cluster,
            "console-consumer --topic orders --group g --from-beginning --max-messages 1",
            "",
        );
    }
    let outcome = std::panic::catch_unwind(|| wait_until("all is given back", || used() == before));
    assert!(
        outcome.is_ok(),
        "{before:?} before, {:?} after: {:?}",
        used(),
        open_files()
    );
}

fn open_files() -> Vec<std::path::PathBuf> {
    let descriptors = std::fs::read_dir("/proc/self/fd").unwrap();
    descriptors
        .filter_map(|entry| entry.ok()?.path().read_link().ok())
        .collect()
}
