//! The schema registry over HTTP, in nodes and alone. `compat-tests` has the real clients.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, kavka_command, wait_until};
use crate::support::ports::Port;
use crate::support::process::is_alone_with_files;
use crate::support::{tool, topic};

const LISTENER: &str = "kavka.schema.registry.listener";

/// One connection, which is kept alive.
pub struct Http {
    stream: BufReader<TcpStream>,
    headers: String,
}

impl Http {
    pub fn to(port: &Port) -> Self {
        Self::at(port.number())
    }

    pub fn at(port: u16) -> Self {
        let mut stream = None;
        wait_until("the registry listens", || {
            stream = TcpStream::connect(("127.0.0.1", port)).ok();
            stream.is_some()
        });
        Self {
            stream: BufReader::new(stream.unwrap()),
            headers: String::new(),
        }
    }

    pub fn with_login(mut self, login: &str) -> Self {
        self.headers = format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(login));
        self
    }

    fn send(&mut self, line: &str, body: &Value) {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let request = format!(
            "{line} HTTP/1.1\r\nHost: a\r\n{}Content-Length: {}\r\n\r\n{body}",
            self.headers,
            body.len()
        );
        self.stream.get_mut().write_all(request.as_bytes()).unwrap();
    }

    fn receive(&mut self) -> Value {
        let head = self
            .stream
            .by_ref()
            .lines()
            .map(Result::unwrap)
            .take_while(|line| !line.is_empty());
        let length = head
            .filter_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok())
            .last();
        let mut body = vec![0; length.unwrap()];
        self.stream.read_exact(&mut body).unwrap();
        serde_json::from_slice(&body).unwrap()
    }

    /// `line` is the method and the target.
    pub fn ask(&mut self, line: &str, body: &Value) -> Value {
        self.send(line, body);
        self.receive()
    }

    pub fn get(&mut self, target: &str) -> Value {
        self.ask(&format!("GET {target}"), &Value::Null)
    }

    /// Registers an Avro record of this name. Returns the id, or else the whole answer.
    pub fn register(&mut self, subject: &str, name: &str) -> Value {
        let answer = self.ask(&format!("POST /subjects/{subject}/versions"), &record(name));
        answer.get("id").unwrap_or(&answer).clone()
    }
}

fn record(name: &str) -> Value {
    json!({ "schema": json!({ "type": "record", "name": name, "fields": [] }).to_string() })
}

pub struct LoneRegistry(Child, pub Port);

impl LoneRegistry {
    pub fn start(node: &Node, variables: &[(&str, &str)]) -> Self {
        let (mut command, port) = (kavka_command(&[]), Port::free());
        command
            .arg("schema-registry")
            .envs(variables.iter().copied())
            .stdout(Stdio::null());
        command.env("SCHEMA_REGISTRY_LISTENERS", format!("http://127.0.0.1:{port}"));
        command.env(
            "SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS",
            format!("PLAINTEXT://{}", node.address()),
        );
        Self(command.spawn().unwrap(), port)
    }

    fn signal(&self, signal: rustix::process::Signal) {
        rustix::process::kill_process(rustix::process::Pid::from_child(&self.0), signal).unwrap();
    }
}

impl Drop for LoneRegistry {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub fn node_with_registry(overrides: &[(&str, &str)]) -> (Node, Port) {
    let port = Port::free();
    (
        Node::start(&[&[(LISTENER, &*format!("127.0.0.1:{port}"))], overrides].concat()),
        port,
    )
}

#[test]
fn schemas_survive_a_kill_and_a_deleted_id_is_not_given_again() {
    let (mut node, port) = node_with_registry(&[]);
    let mut http = Http::to(&port);
    assert_eq!([http.register("a", "A"), http.register("b", "B")], [1, 2]);
    for target in ["DELETE /subjects/b", "DELETE /subjects/b?permanent=true"] {
        assert_eq!(http.ask(target, &Value::Null), json!([1]));
    }
    let records = topic::read_all(node.address(), "_schemas", 0);
    let key = br#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#;
    assert!(records.iter().any(|record| record.key.as_deref() == Some(key)));
    node.kill();
    node.start_again();
    let mut http = Http::to(&port);
    assert_eq!(http.get("/subjects"), json!(["a"]));
    assert_eq!(http.register("c", "C"), 3);
}

#[test]
fn instances_share_their_schemas_and_outlive_their_writer() {
    let ports = [(); 3].map(|()| Port::free());
    let roles = [1, 2, 3].map(|id| (id, "broker,controller"));
    let mut cluster = Cluster::formatted(&roles, &[("offsets.topic.replication.factor", "3")]);
    for (id, port) in (1..).zip(&ports) {
        cluster
            .node(id)
            .configure(&[(LISTENER, &format!("127.0.0.1:{port}"))]);
    }
    let mut cluster = cluster.started();
    let mut clients = ports.each_ref().map(Http::to);
    for round in 0..9 {
        assert_eq!(
            clients[round % 3].register(&format!("s{round}"), &format!("R{round}")),
            round + 1
        );
        assert!(clients[(round + 1) % 3].get(&format!("/schemas/ids/{}", round + 1))["schema"].is_string());
    }
    let writer = (0..3).min_by_key(|index| ports[*index].to_string()).unwrap();
    cluster.node(writer as i32 + 1).kill();
    wait_until("another instance writes", || {
        clients[(writer + 1) % 3].register("late", "Late") == 10
    });
}

/// The two are in different groups, so both take themselves for the writer.
#[test]
fn writers_that_know_nothing_of_each_other_never_give_one_id_twice() {
    let node = Node::start(&[]);
    let registries = ["a", "b"]
        .map(|group| LoneRegistry::start(&node, &[("SCHEMA_REGISTRY_SCHEMA_REGISTRY_GROUP_ID", group)]));
    let mut clients = registries.each_ref().map(|registry| Http::to(&registry.1));
    for round in 0..20 {
        let names = ["A", "B"].map(|letter| format!("{letter}{round}"));
        for (client, name) in clients.iter_mut().zip(&names) {
            client.send(&format!("POST /subjects/{name}/versions"), &record(name));
        }
        let ids = clients
            .each_mut()
            .map(|client| client.receive()["id"].as_u64().unwrap());
        assert!(ids[0] != ids[1] && ids[0] + ids[1] == 4 * round + 3, "{ids:?}");
    }
    registries[0].signal(rustix::process::Signal::TERM);
    let [mut stopped, _] = registries;
    assert!(stopped.0.wait().unwrap().success());
}

#[test]
fn topic_that_would_lose_schemas_is_refused_with_the_reason() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    topic::create(
        &mut client,
        "deleting",
        1,
        &[("cleanup.policy", "compact,delete")],
    );
    topic::create(&mut client, "wide", 2, &[("cleanup.policy", "compact")]);
    let registries = ["deleting", "wide"]
        .map(|name| LoneRegistry::start(&node, &[("SCHEMA_REGISTRY_KAFKASTORE_TOPIC", name)]));
    let mut clients = registries.each_ref().map(|registry| Http::to(&registry.1));
    clients
        .iter_mut()
        .for_each(|client| client.send("GET /subjects", &Value::Null));
    for (client, reason) in clients
        .iter_mut()
        .zip(["cleanup.policy must be compact", "exactly one partition"])
    {
        let answer = client.receive();
        assert!(
            answer["error_code"] == 50001 && answer.to_string().contains(reason),
            "{answer}"
        );
    }
    let mut guarded = LoneRegistry::start(&node, &[("SCHEMA_REGISTRY_AUTHENTICATION_METHOD", "BASIC")]);
    assert_eq!(guarded.0.wait().unwrap().code(), Some(1));
}

#[test]
fn registry_names_its_cluster_and_can_be_strict_in_a_node_and_alone() {
    let (node, port) = node_with_registry(&[("kavka.schema.registry.compatibility.strict", "true")]);
    let alone = LoneRegistry::start(&node, &[("SCHEMA_REGISTRY_SCHEMA_COMPATIBILITY_STRICT", "true")]);
    let loose = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int","default":null}]}"#;
    for mut http in [&port, &alone.1].map(Http::to) {
        let answer = http.ask("POST /subjects/s/versions", &json!({ "schema": loose }));
        assert_eq!(answer["error_code"], 42201);
        let clusters = &http.get("/v1/metadata/id")["scope"]["clusters"];
        assert_eq!(clusters["kafka-cluster"].as_str().map(str::len), Some(22));
        assert_eq!(clusters["schema-registry-cluster"], "schema-registry");
        assert_eq!(
            http.get("/v1/metadata/version")["version"],
            env!("CARGO_PKG_VERSION")
        );
    }
}

#[test]
fn only_extensions_that_keep_nobody_out_are_passed_over() {
    const KEY: &str = "SCHEMA_REGISTRY_RESOURCE_EXTENSION_CLASS";
    let harmless = "io.confluent.dekregistry.DekRegistryResourceExtension, \
                    io.confluent.kafka.schemaregistry.rulehandler.RuleSetResourceExtension";
    let node = Node::start(&[]);
    let stock = LoneRegistry::start(&node, &[(KEY, harmless)]);
    assert_eq!(Http::to(&stock.1).get("/subjects"), json!([]));
    let mut guarded = LoneRegistry::start(&node, &[(KEY, &format!("{harmless},com.example.Guard"))]);
    assert_eq!(guarded.0.wait().unwrap().code(), Some(1));
}

#[test]
fn clients_that_start_together_are_served_and_bad_requests_refused() {
    if !is_alone_with_files(1024) {
        return;
    }
    let (_node, port) = node_with_registry(&[]);
    let mut clients = Vec::from_iter((0..200).map(|_| Http::to(&port)));
    clients
        .iter_mut()
        .for_each(|client| client.send("POST /subjects/s/versions", &record("R")));
    assert!(clients.iter_mut().all(|client| client.receive()["id"] == 1));
    let deep = r#"{"type":"array","items":"#.repeat(20_000);
    for schema in [
        " ".repeat(4_000_000),
        format!("\"{}\"", "a".repeat(1_100_000)),
        deep,
    ] {
        let answer = Http::to(&port).ask("POST /subjects/t/versions", &json!({ "schema": schema }));
        assert_eq!(answer["error_code"], 42209, "{answer}");
    }
    // The metadata alone is within the parser's limit, but its record would not be.
    let metadata = (0..126).fold(json!({ "a": 1 }), |inner, _| json!([inner]));
    let body = json!({ "schema": "\"int\"", "metadata": metadata });
    assert_eq!(
        clients[0].ask("POST /subjects/t/versions", &body)["error_code"],
        42209
    );
    clients[0].headers = "Origin: https://example.com\r\n".to_owned();
    assert_eq!(clients[0].register("t", "T")["error_code"], 40301);
}

#[test]
fn secured_node_asks_for_a_login_and_obeys_its_acls() {
    let users = "org.apache.kafka.common.security.plain.PlainLoginModule required username=admin password=a \
                 user_admin=a user_app=b;";
    let (mut node, port) = node_with_registry(&[
        (
            "listener.security.protocol.map",
            "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("listener.name.plaintext.plain.sasl.jaas.config", users),
        (
            "listener.name.plaintext.scram-sha-512.sasl.jaas.config",
            "org.apache.kafka.common.security.scram.ScramLoginModule required;",
        ),
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("super.users", "User:admin;User:ANONYMOUS"),
    ]);
    assert_eq!(Http::to(&port).get("/subjects")["error_code"], 40101);
    for login in ["app:a", "ANONYMOUS:", "admin\0admin:a", "admin"] {
        assert_eq!(
            Http::to(&port).with_login(login).get("/subjects")["error_code"],
            40101,
            "{login}"
        );
    }
    let [mut admin, mut app] = ["admin:a", "app:b"].map(|login| Http::to(&port).with_login(login));
    assert_eq!(admin.register("secret-value", "Secret"), 1);
    assert_eq!(app.register("orders-value", "Order")["error_code"], 40301);
    let file = node.data().with_file_name("client.properties");
    std::fs::write(
        &file,
        format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={users}"),
    )
    .unwrap();
    for (name, host) in [("orders", "127.0.0.1"), ("secret", "192.0.2.1")] {
        let line = format!(
            "acls --command-config {} --add --allow-principal User:app --allow-host {host} --operation Write --topic {name}",
            file.display()
        );
        assert_eq!(tool::run(node.address(), &line).code, 0);
    }
    wait_until("the ACL applies", || app.register("orders-value", "Order") == 2);
    assert_eq!(app.get("/subjects"), json!(["orders-value"]));
    assert_eq!(app.get("/schemas/ids/1")["error_code"], 40301);

    node.kill();
    node.configure(&[(LISTENER, &format!(":{port}"))]);
    node.launch();
    node.wait_for_failure("would cross the network without TLS");
    node.configure(&[(
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    )]);
    node.launch();
    node.wait_for_failure("its schema registry has no login");
}
