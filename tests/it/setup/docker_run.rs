//! `kavka docker-run` and `kavka health` as the image calls them, with nothing but environment variables.

use std::process::{Child, Stdio};

use kavka_protocol::messages::MetadataRequest;

use crate::diagnosis::Operator;
use crate::support::client::Client;
use crate::support::node::{kavka_command, wait_until};
use crate::support::ports::Port;

const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";

struct ImageNode {
    process: Child,
    variables: Vec<(String, String)>,
    broker_port: Port,
    data: tempfile::TempDir,
}

impl ImageNode {
    /// `quorum` has the variable that names the controllers and any others, as lines of `NAME=VALUE`.
    fn start(id: usize, roles: &str, controller_port: &Port, quorum: &str, flags: &[&str]) -> Self {
        let (broker_port, data) = (Port::free(), tempfile::tempdir().unwrap());
        let listeners = roles
            .replace("broker", &format!("PLAINTEXT://127.0.0.1:{broker_port}"))
            .replace("controller", &format!("C://127.0.0.1:{controller_port}"));
        let text = format!(
            "CLUSTER_ID={CLUSTER_ID}\nKAFKA_NODE_ID={id}\nKAFKA_PROCESS_ROLES={roles}\n{quorum}\n\
             KAFKA_LISTENERS={listeners}\nKAFKA_CONTROLLER_LISTENER_NAMES=C\nKAFKA_LOG_DIRS={}",
            data.path().display()
        );
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        let variables: Vec<(String, String)> =
            pairs.map(|(name, value)| (name.into(), value.into())).collect();
        let process = kavka_command(&[])
            .arg("docker-run")
            .args(flags)
            .envs(variables.clone())
            .stdout(Stdio::null())
            .stderr(Stdio::inherit())
            .spawn()
            .unwrap();
        Self {
            process,
            variables,
            broker_port,
            data,
        }
    }

    fn is_healthy(&self) -> bool {
        let health = kavka_command(&[])
            .arg("health")
            .envs(self.variables.clone())
            .output();
        health.unwrap().status.success()
    }
}

impl Drop for ImageNode {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Starts a controller, a node of both roles and a broker. `PORT0` and `PORT1` are the controllers' ports.
fn forms_one_cluster(quorum: &str, flags: &str) -> Vec<ImageNode> {
    let ports = [(); 3].map(|()| Port::free());
    let [quorum, flags] = [quorum, flags].map(|text| {
        text.replace("PORT0", &ports[0].to_string())
            .replace("PORT1", &ports[1].to_string())
    });
    let flags: Vec<&str> = flags.split_whitespace().collect();
    let roles = ["controller", "broker,controller", "broker"]
        .into_iter()
        .enumerate();
    let nodes: Vec<_> = roles
        .map(|(id, roles)| ImageNode::start(id, roles, &ports[id], &quorum, &flags))
        .collect();
    wait_until("all nodes are healthy", || {
        nodes.iter().all(ImageNode::is_healthy)
    });
    for node in &nodes[1..] {
        assert!(node.data.path().join("meta.properties").exists());
        let mut client = Client::connect(([127, 0, 0, 1], node.broker_port.number()).into());
        wait_until("each broker knows both", || {
            let metadata = client.call(2, &MetadataRequest::default());
            assert_eq!(metadata.cluster_id.as_deref(), Some(CLUSTER_ID));
            metadata.brokers.len() == 2
        });
    }
    nodes
}

const STATIC_VOTERS: &str = "KAFKA_CONTROLLER_QUORUM_VOTERS=0@127.0.0.1:PORT0,1@127.0.0.1:PORT1";

#[test]
fn static_voters_form_a_cluster_and_a_controller_without_a_majority_is_unhealthy() {
    let mut nodes = forms_one_cluster(STATIC_VOTERS, "");
    nodes.truncate(1);
    wait_until("the controller is unhealthy", || !nodes[0].is_healthy());
}

#[test]
fn cluster_of_a_release_without_controller_registrations_is_healthy() {
    forms_one_cluster(STATIC_VOTERS, "--release-version 3.6");
}

#[test]
fn only_the_bootstrap_server_founds_a_dynamic_quorum() {
    forms_one_cluster("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=127.0.0.1:PORT0", "");
}

#[test]
fn initial_controllers_form_a_dynamic_quorum() {
    forms_one_cluster(
        "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=127.0.0.1:PORT0,127.0.0.1:PORT1",
        "-I 0@127.0.0.1:PORT0:JEXY6aqzQY-32P5TStzaFg,1@127.0.0.1:PORT1:MvDxzVmcRsaTz33bUuRU6A",
    );
}

#[test]
fn health_and_check_reach_a_node_whose_listeners_are_all_secured() {
    let (secrets, port) = (tempfile::tempdir().unwrap(), Port::free());
    let write = |name: &str, text: &str| {
        std::fs::write(secrets.path().join(name), text).unwrap();
        secrets.path().join(name).display().to_string()
    };
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let trusted = write("trusted.pem", &identity.cert.pem());
    let own = write(
        "own.pem",
        &(identity.signing_key.serialize_pem() + &identity.cert.pem()),
    );
    let login =
        "org.apache.kafka.common.security.plain.PlainLoginModule required username=admin password=right";
    let variables = format!(
        "KAFKA_CONTROLLER_QUORUM_VOTERS=0@127.0.0.1:{port}\nKAFKA_INTER_BROKER_LISTENER_NAME=PLAINTEXT\n\
         KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:SASL_SSL,C:SSL\n\
         KAFKA_SSL_KEYSTORE_TYPE=PEM\nKAFKA_SSL_KEYSTORE_LOCATION={own}\n\
         KAFKA_SSL_TRUSTSTORE_TYPE=PEM\nKAFKA_SSL_TRUSTSTORE_LOCATION={trusted}\n\
         KAFKA_SASL_ENABLED_MECHANISMS=PLAIN\nKAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN\n\
         KAFKA_LISTENER_NAME_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG={login} user_admin=right;"
    );
    let node = ImageNode::start(0, "broker,controller", &port, &variables, &[]);
    wait_until("the node is healthy", || node.is_healthy());

    let assert_prints = |arguments: &[&str], client: &str, expected: &str| {
        let mut command = kavka_command(&[]);
        command
            .args(arguments)
            .arg(format!("--bootstrap-server=127.0.0.1:{}", node.broker_port));
        let output = command
            .args(["--command-config", &write("client", client)])
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains(expected), "{text}");
    };
    let client = format!(
        "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={trusted}\n\
         sasl.mechanism=PLAIN\nsasl.jaas.config={login};"
    );
    assert_prints(&["health"], "", "needs --command-config");
    assert_prints(
        &["health"],
        &client.replace("=right", "=wrong"),
        "Invalid username or password",
    );
    let lines = node.variables.iter().filter_map(|(name, value)| {
        let key = name.strip_prefix("KAFKA_")?.to_lowercase().replace('_', ".");
        Some(format!("{key}={value}\n"))
    });
    let file = write("server.properties", &lines.collect::<String>());
    assert_prints(&["check", &file], &client, "Nothing is in the way");
    assert_prints(
        &["check", &file, "--override=ssl.keystore.location=/absent"],
        &client,
        "OBSTACLE  security",
    );
}

/// Testcontainers for .NET writes the list in this way.
#[test]
fn advertised_listeners_may_end_with_a_comma() {
    let port = Port::free();
    let variables = format!(
        "KAFKA_CONTROLLER_QUORUM_VOTERS=0@127.0.0.1:{port}\nKAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:0,"
    );
    let node = ImageNode::start(0, "broker,controller", &port, &variables, &[]);
    wait_until("the node is healthy", || node.is_healthy());
}

#[test]
fn arguments_count_for_variables_that_are_no_keys() {
    let output = kavka_command(&[])
        .args([
            "docker-run",
            "KAVKA_LOG=first",
            "KAFKA_NODE_ID=x",
            "KAVKA_LOG=loud",
        ])
        .env("KAVKA_LOG", "info")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stdout).contains("Unknown log level `loud`"));
}

#[test]
fn settings_that_need_java_get_a_message_that_says_what_to_do() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("server.properties");
    let strimzi =
        "config.providers=s\nconfig.providers.s.class=io.strimzi.kafka.KubernetesConfigMapConfigProvider";
    for (text, advice) in [
        (
            "broker.id=-1\nzookeeper.connect=localhost:2181",
            "to KRaft with Apache Kafka 3.9",
        ),
        (strimzi, "write ${s:FOLDER:KEY}"),
    ] {
        std::fs::write(&file, text).unwrap();
        for command in [&[][..], &["docker-run", "--config"]] {
            let output = kavka_command(&[]).args(command).arg(&file).output().unwrap();
            let message = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && message.contains(advice), "{message}");
        }
    }
}

#[test]
fn restart_check_reads_a_mounted_file_anew() {
    let (port, file) = (Port::free(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, "count=3").unwrap();
    let variables = format!(
        "KAFKA_CONTROLLER_QUORUM_VOTERS=0@127.0.0.1:{port}\nKAFKA_CONFIG_PROVIDERS=f\n\
         KAFKA_CONFIG_PROVIDERS_F_CLASS=org.apache.kafka.common.config.provider.FileConfigProvider\n\
         KAFKA_NUM_PARTITIONS=${{f:{}:count}}",
        file.path().display()
    );
    let node = ImageNode::start(0, "broker,controller", &port, &variables, &[]);
    wait_until("the node is healthy", || node.is_healthy());
    let operator = Operator::with_connection(&format!("--bootstrap-server 127.0.0.1:{}", node.broker_port));
    let flags = "--node 0 --wait 30 --accept-no-spare --output json";
    let check = || operator.shell(&format!("kavka restart-check {} {flags}", operator.connection));
    assert!(matches!(check(), (0, stdout, _) if stdout.contains(r#""start_obstacles":[]"#)));
    std::fs::write(&file, "count=many").unwrap();
    assert!(matches!(check(), (2, stdout, _) if stdout.contains("num.partitions")));
}
