//! What Kubernetes and Strimzi's operator give a node: files, volumes, variables, and Secrets behind an API
//! server.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use kavka_security::tls::crypto_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConnection, ServerConfig, ServerConnection, StreamOwned};

use crate::security::tls::{Authority, Identity};
use crate::support::client::Client;
use crate::support::node::{kavka_command, wait_until};
use crate::support::ports::Port;

pub struct Pod {
    pub cluster_ca: Authority,
    /// The agent trusts it too, as while the CA is replaced.
    pub former_ca: Authority,
    pub own: Identity,
    /// `server.config`
    pub config: BTreeMap<String, String>,
    pub folder: tempfile::TempDir,
    pub broker: Port,
    pub controller: Port,
    agent: Port,
    probe: Port,
    api_server: u16,
    process: Option<Child>,
}

impl Pod {
    pub fn new(roles: &str) -> Self {
        let (cluster_ca, former_ca) = (Authority::new("cluster"), Authority::new("former"));
        let own = cluster_ca.issue("node");
        let secrets = [
            (
                "pod-0",
                vec![
                    ("pod-0.crt", own.certificate.pem()),
                    ("pod-0.key", own.key.serialize_pem()),
                ],
            ),
            ("c-trustbundle", vec![("cluster-ca.crt", cluster_ca.issuer.pem())]),
            ("users", vec![("name", "hush-hush".to_owned())]),
            (
                "c-cluster-ca-cert",
                vec![
                    ("ca.crt", cluster_ca.issuer.pem()),
                    ("ca-2027.crt", former_ca.issuer.pem()),
                    ("ca.password", "none".to_owned()),
                ],
            ),
        ];
        let (folder, kubernetes_ca) = (tempfile::tempdir().unwrap(), Authority::new("kubernetes"));
        let mut pod = Self {
            api_server: serve_secrets(&kubernetes_ca.issue("api"), &secrets),
            cluster_ca,
            former_ca,
            own,
            config: BTreeMap::new(),
            folder,
            broker: Port::free(),
            controller: Port::free(),
            agent: Port::free(),
            probe: Port::free(),
            process: None,
        };
        pod.write("ca.crt", &kubernetes_ca.issuer.pem());
        pod.write("token", "token");
        pod.write("cluster.id", "-L6g3nShT-eMCtK--X86sw");
        pod.write("metadata.version", "4.3-IV0");
        pod.write("log4j2.properties", "rootLogger.level=INFO");
        pod.set(&pod.operators_config(roles));
        pod
    }

    fn operators_config(&self, roles: &str) -> String {
        let (broker, controller, volume) = (&self.broker, &self.controller, self.volume(0));
        let listeners = roles
            .replace(
                "controller",
                &format!("CONTROLPLANE-9090://127.0.0.1:{controller}"),
            )
            .replace("broker", &format!("REPLICATION-9091://127.0.0.1:{broker}"));
        let mut text = format!(
            "node.id=0\nprocess.roles={roles}\ncontroller.listener.names=CONTROLPLANE-9090\n\
             controller.quorum.voters=0@127.0.0.1:{controller}\nlog.dirs={0}\nmetadata.log.dir={0}\n\
             listeners={listeners}\nadvertised.listeners={listeners}\ninter.broker.listener.name=REPLICATION-9091\n\
             listener.security.protocol.map=CONTROLPLANE-9090:SSL,REPLICATION-9091:SSL\n\
             sasl.enabled.mechanisms=\nssl.endpoint.identification.algorithm=HTTPS\nmin.insync.replicas=1\n\
             metric.reporters=org.apache.kafka.common.metrics.JmxReporter\nconfig.providers=strimzisecrets\n\
             config.providers.strimzisecrets.class=io.strimzi.kafka.KubernetesSecretConfigProvider\n",
            volume.display()
        );
        for listener in ["controlplane-9090", "replication-9091"] {
            for line in [
                "client.auth=required",
                "keystore.type=PEM",
                "keystore.key=${strimzisecrets:kafka/pod-0:pod-0.key}",
                "keystore.certificate.chain=${strimzisecrets:kafka/pod-0:pod-0.crt}",
                "truststore.type=PEM",
                "truststore.certificates=${strimzisecrets:kafka/c-trustbundle:cluster-ca.crt}",
            ] {
                text += &format!("listener.name.{listener}.ssl.{line}\n");
            }
        }
        text
    }

    pub fn volume(&self, number: u8) -> PathBuf {
        self.folder.path().join(format!("data-{number}/kafka-log0"))
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.folder.path().join(name), text).unwrap();
    }

    /// Changes `server.config` by lines of `key=value`.
    pub fn set(&mut self, lines: &str) {
        let pairs = lines.lines().filter_map(|line| line.split_once('='));
        self.config
            .extend(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let lines = Vec::from_iter(self.config.iter().map(|(key, value)| format!("{key}={value}")));
        self.write("server.config", &lines.join("\n"));
    }

    /// The program, as it runs inside the pod.
    pub fn command(&self) -> Command {
        let mut command = kavka_command(&[]);
        command.current_dir(self.folder.path()).envs([
            ("HOSTNAME", "pod-0"),
            ("KAFKA_CLUSTER_NAME", "c"),
            ("KAFKA_HEAP_OPTS", "-Xms128M"),
            ("KAFKA_NUM_PARTITIONS", "7"),
            ("STRIMZI_JMX_ENABLED", "true"),
            ("KUBERNETES_SERVICE_HOST", "127.0.0.1"),
            ("KUBERNETES_SERVICE_PORT", &self.api_server.to_string()),
            ("KUBERNETES_CERTS_CA_FILE", "ca.crt"),
            ("KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN", "token"),
            ("KUBERNETES_NAMESPACE", "kafka"),
        ]);
        command
    }

    pub fn launch(&mut self) {
        let (mut command, log) = (
            self.command(),
            fs::File::create(self.folder.path().join("log")).unwrap(),
        );
        command.args(["strimzi-run", "--folder=."]);
        command.arg(format!("--agent-address=127.0.0.1:{}", self.agent));
        command.arg(format!("--probe-address=127.0.0.1:{}", self.probe));
        self.process = Some(
            command
                .stdout(log.try_clone().unwrap())
                .stderr(log)
                .spawn()
                .unwrap(),
        );
    }

    pub fn start(&mut self) {
        self.launch();
        wait_until("the pod is ready", || {
            self.readiness().starts_with("HTTP/1.1 204")
        });
    }

    /// Starts the node, which must fail, and returns its last line.
    pub fn refusal(&mut self) -> String {
        self.launch();
        let process = self.process.as_mut().unwrap();
        wait_until("the node ends", || process.try_wait().unwrap().is_some());
        assert_eq!(process.wait().unwrap().code(), Some(1));
        self.log().lines().last().unwrap().to_owned()
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            process.wait().unwrap();
        }
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    pub fn client(&self, port: &Port) -> Client {
        let client = Client::connect(([127, 0, 0, 1], port.number()).into());
        client.with_tls(self.cluster_ca.client_config(Some(&self.own)))
    }

    pub fn readiness(&self) -> String {
        let stream = TcpStream::connect(("127.0.0.1", self.probe.number()));
        stream.map(|stream| get(stream, "/v1/ready/")).unwrap_or_default()
    }

    /// The agent's whole answer, which is empty if it refuses the client.
    pub fn broker_state(&self, identity: Option<&Identity>) -> String {
        let tls = ClientConnection::new(
            self.cluster_ca.client_config(identity),
            "127.0.0.1".try_into().unwrap(),
        );
        let stream = TcpStream::connect(("127.0.0.1", self.agent.number()));
        let ask = |stream| get(StreamOwned::new(tls.unwrap(), stream), "/v1/broker-state/");
        stream.map(ask).unwrap_or_default()
    }
}

impl Drop for Pod {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("the pod's log:\n{}", self.log());
        }
    }
}

fn get(mut stream: impl Read + Write, path: &str) -> String {
    let mut answer = String::new();
    let _ = write!(stream, "GET {path} HTTP/1.1\r\nHost: pod\r\n\r\n");
    let _ = stream.read_to_string(&mut answer);
    answer
}

/// Returns the port of an API server that has these Secrets in the namespace `kafka`.
fn serve_secrets(identity: &Identity, secrets: &[(&str, Vec<(&str, String)>)]) -> u16 {
    let mut bodies = BTreeMap::new();
    for (name, values) in secrets {
        let data = BTreeMap::from_iter(
            values
                .iter()
                .map(|(key, text)| (key, BASE64_STANDARD.encode(text))),
        );
        let request = format!("GET /api/v1/namespaces/kafka/secrets/{name} HTTP/1.1");
        bodies.insert(request, serde_json::json!({ "data": data }).to_string());
    }
    let key = PrivateKeyDer::Pkcs8(identity.key.serialize_der().into());
    let builder = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
    let builder = builder
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let config = Arc::new(
        builder
            .with_single_cert(vec![identity.certificate.der().clone()], key)
            .unwrap(),
    );
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream =
                StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream.unwrap());
            let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let body = head.first().and_then(|request| bodies.get(request));
            let (status, body) = body.map_or((404, ""), |body| (200, body));
            let _ = write!(
                stream,
                "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
        }
    });
    port
}
