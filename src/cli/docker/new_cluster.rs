//! Works out the keys that turn a broker of a cluster with ZooKeeper into a new cluster of one node.
//!
//! The broker's listeners keep their addresses and protocols, and none of their clients gains a right. The
//! controller gets a listener of its own on loopback.

use super::description::Container;
use super::{Settings, data_folder};
use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_config::listeners::{Endpoint, SecurityProtocol, parse_endpoints, parse_security_protocol_map};
use kavka_config::value::{split_list, split_text};
use kavka_config::{development_properties, support};

const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const DEFAULT_PROTOCOL_MAP: &str =
    "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL";
const LOOPBACK: &str = "127.0.0.1";
/// The principal of a client that has not logged in, and so that of the broker at its controller.
const ANONYMOUS: &str = "User:ANONYMOUS";
/// The image wurstmeister/kafka keeps its data below this folder.
const WURSTMEISTER_VOLUME: &str = "/kafka";

/// Apache Kafka 4 lacks these keys, or other keys take their place.
const OUTDATED_KEYS: [&str; 10] = [
    "advertised.host.name",
    "advertised.port",
    "broker.id",
    "broker.id.generation.enable",
    "control.plane.listener.name",
    "host.name",
    "inter.broker.protocol.version",
    "log.message.format.version",
    "port",
    "reserved.broker.max.id",
];
const ZOOKEEPER_AUTHORIZERS: [&str; 2] = [
    "kafka.security.auth.SimpleAclAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
];
/// Only the scripts of wurstmeister/kafka act on these variables.
const WURSTMEISTER_VARIABLES: [&str; 4] = [
    "HOSTNAME_COMMAND",
    "KAFKA_CREATE_TOPICS",
    "PORT_COMMAND",
    "RACK_COMMAND",
];

pub(super) struct NewCluster<'a> {
    old: &'a Settings,
    /// The keys whose values differ from the old ones.
    pub(super) keys: Settings,
    pub(super) dropped_keys: Vec<&'static str>,
    /// What the user must know or do besides.
    pub(super) notes: Vec<String>,
}

impl<'a> NewCluster<'a> {
    /// Returns `None` if the old listeners or the old authorizer cannot be kept.
    pub(super) fn in_place_of(container: &Container, old: &'a Settings) -> Option<Self> {
        let mut cluster = Self {
            old,
            keys: Settings::new(),
            dropped_keys: OUTDATED_KEYS.to_vec(),
            notes: Vec::new(),
        };
        // Such a broker is being migrated, so its cluster has data on other nodes.
        if cluster.given("controller.listener.names").is_some() {
            return None;
        }
        let listeners = cluster.add_controller(container)?;
        cluster.choose_inter_broker_listener(&listeners);
        let can_keep_authorizer = cluster.replace_authorizer(&listeners);
        if !can_keep_authorizer {
            return None;
        }
        cluster.keep_one_replica();
        cluster.choose_data_folder(container);
        cluster.leave_out_what_cannot_run(container);
        Some(cluster)
    }

    /// The old value of a key, unless it is blank.
    fn given(&self, key: &str) -> Option<&'a str> {
        self.old
            .get(key)
            .map(|text| text.trim())
            .filter(|text| !text.is_empty())
    }

    fn set(&mut self, key: &str, value: &str) {
        if self.given(key) != Some(value) {
            self.keys.insert(key.to_owned(), value.to_owned());
        }
    }

    /// Keeps the broker's listeners, adds one for the controller, and makes this node the only voter. Returns
    /// the broker's listeners, or `None` if they cannot be parsed or no port is free.
    fn add_controller(&mut self, container: &Container) -> Option<Vec<Endpoint>> {
        let default_listener = self.translate_host_and_port(container);
        let map_entries = split_text(self.given(PROTOCOL_MAP).unwrap_or(DEFAULT_PROTOCOL_MAP));
        let mut protocols = parse_security_protocol_map(&map_entries).ok()?;
        let entries = split_list(self.given("listeners").unwrap_or(&default_listener));
        let listeners = parse_endpoints("listeners", &entries, &protocols).ok()?;
        let is_listener = |name: &String| listeners.iter().any(|listener| listener.listener_name == *name);
        if self.given(PROTOCOL_MAP).is_none() {
            protocols.retain(|name, _| is_listener(name));
        }

        // The controller's listener gets the first free name of CONTROLLER, CONTROLLER2 and so on.
        let numbered = (2..).map(|number: usize| format!("CONTROLLER{number}"));
        let mut names = std::iter::once("CONTROLLER".to_owned()).chain(numbered);
        let name = names.find(|name| !is_listener(name))?;
        let address = format!("{LOOPBACK}:{}", self.unused_port(container, &listeners)?);
        self.set("listeners", &format!("{},{name}://{address}", entries.join(",")));
        self.set("controller.listener.names", &name);
        protocols.insert(name, SecurityProtocol::Plaintext);
        let map_entries = protocols
            .iter()
            .map(|(name, protocol)| format!("{name}:{}", protocol.name()));
        self.set(PROTOCOL_MAP, &Vec::from_iter(map_entries).join(","));
        self.become_sole_voter(&address);
        Some(listeners)
    }

    /// Before Apache Kafka 3, a host and a port could stand in for each list of listeners. This turns
    /// `advertised.host.name` and `advertised.port` into `advertised.listeners`. It returns the listener that
    /// `host.name` and `port` stand for.
    fn translate_host_and_port(&mut self, container: &Container) -> String {
        let host = self.given("host.name").unwrap_or_default();
        // Kubernetes sets KAFKA_PORT too, but not to a number.
        let port = self.given("port").or(container.variable("KAFKA_PORT"));
        let port = port.filter(|port| port.parse::<u16>().is_ok()).unwrap_or("9092");
        let advertised_host = self.given("advertised.host.name");
        let advertised_port = self.given("advertised.port");
        let has_old_form = advertised_host.is_some() || advertised_port.is_some();
        if has_old_form && self.given("advertised.listeners").is_none() {
            let (host, port) = (advertised_host.unwrap_or(host), advertised_port.unwrap_or(port));
            self.set("advertised.listeners", &format!("PLAINTEXT://{host}:{port}"));
        }
        format!("PLAINTEXT://{host}:{port}")
    }

    fn become_sole_voter(&mut self, controller_address: &str) {
        // The broker keeps its id. If it has none, or has -1 so that ZooKeeper chose one, it becomes node 1.
        let id = self.given("node.id").or(self.given("broker.id"));
        let id = id
            .filter(|id| id.parse::<i32>().is_ok_and(|id| id >= 0))
            .unwrap_or("1");
        self.set("node.id", id);
        self.set("process.roles", "broker,controller");
        self.set("controller.quorum.voters", &format!("{id}@{controller_address}"));
    }

    /// The first port from 9093 on that no listener has and no setting mentions. A setting may name a port
    /// that is advertised, or that of the metrics, the console or a Java agent.
    fn unused_port(&self, container: &Container, listeners: &[Endpoint]) -> Option<u16> {
        let mut texts = Vec::from_iter(self.keys.values());
        for (name, text) in self.old.iter().chain(container.variables) {
            let ends = ["listeners", "listener", "_OPTS", "EXTRA_ARGS"];
            if ends.iter().any(|end| name.ends_with(end)) {
                texts.push(text);
            }
        }
        (9093..=u16::MAX).find(|port| {
            listeners.iter().all(|listener| listener.port != *port)
                && !texts.iter().any(|text| text.contains(&port.to_string()))
        })
    }

    /// Names a listener unless the old keys do. The best is one that is advertised. Among those, it prefers
    /// PLAINTEXT (Kafka's default), then INTERNAL (which Bitnami's scripts used to choose), and then one
    /// without security.
    fn choose_inter_broker_listener(&mut self, listeners: &[Endpoint]) {
        let keys = ["inter.broker.listener.name", "security.inter.broker.protocol"];
        if keys.iter().any(|key| self.given(key).is_some()) {
            return;
        }
        let advertised = split_list(
            &self
                .given("advertised.listeners")
                .unwrap_or_default()
                .to_uppercase(),
        );
        let best = listeners.iter().min_by_key(|listener| {
            let name = listener.listener_name.as_str();
            let is_advertised = advertised
                .iter()
                .any(|entry| entry.split(':').next() == Some(name));
            let is_secured = listener.security_protocol != SecurityProtocol::Plaintext;
            // `false` sorts first.
            (
                !is_advertised,
                name != "PLAINTEXT",
                name != "INTERNAL",
                is_secured,
            )
        });
        if let Some(best) = best
            && best.listener_name != "PLAINTEXT"
        {
            self.set("inter.broker.listener.name", &best.listener_name);
        }
    }

    /// Puts the standard authorizer in place of ZooKeeper's. Returns false if the old one is another class,
    /// or if the broker could get no rights at its controller, where it is anonymous.
    ///
    /// If every listener demands a login, no client is anonymous, so that user becomes a super user.
    /// Otherwise the broker depends on `allow.everyone.if.no.acl.found`.
    fn replace_authorizer(&mut self, listeners: &[Endpoint]) -> bool {
        let Some(class) = self.given("authorizer.class.name") else {
            return true;
        };
        if class != STANDARD_AUTHORIZER && !ZOOKEEPER_AUTHORIZERS.contains(&class) {
            return false;
        }
        self.set("authorizer.class.name", STANDARD_AUTHORIZER);
        let users = self.given("super.users").unwrap_or_default();
        let mut users = Vec::from_iter(users.split(';').map(str::trim).filter(|user| !user.is_empty()));
        if users.contains(&ANONYMOUS) {
            return true;
        }
        if listeners.iter().all(|listener| self.demands_login(listener)) {
            users.push(ANONYMOUS);
            self.set("super.users", &users.join(";"));
            self.notes.push(format!(
                "The broker is {ANONYMOUS} at its controller on {LOOPBACK}. So is every program that shares the\n  \
                 container's network, and every client of a listener without a login, so add no such listener."
            ));
            return true;
        }
        self.notes.push(format!(
            "The broker is {ANONYMOUS} at its controller. Once the cluster resource has an ACL, that user\n  \
             needs one for ClusterAction. Limit it with --allow-host {LOOPBACK}, because that permission\n  \
             also lets a client without a login read every topic."
        ));
        let allows_everyone = self.given("allow.everyone.if.no.acl.found");
        allows_everyone.is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    fn demands_login(&self, listener: &Endpoint) -> bool {
        let own_key = format!(
            "listener.name.{}.ssl.client.auth",
            listener.listener_name.to_lowercase()
        );
        let client_auth = self.old.get(&own_key).or(self.old.get("ssl.client.auth"));
        let protocol = listener.security_protocol;
        protocol.uses_sasl()
            || (protocol.uses_tls() && client_auth.is_some_and(|text| text.trim() == "required"))
    }

    fn keep_one_replica(&mut self) {
        // The keys for the internal topics are those that a node for development sets too.
        for key in development_properties().keys() {
            if key.ends_with("replication.factor") || key.ends_with("min.isr") {
                self.set(key, "1");
            }
        }
        for key in ["default.replication.factor", "min.insync.replicas"] {
            if self.given(key).is_some() {
                self.set(key, "1");
            }
        }
    }

    /// Uses an empty volume of wurstmeister/kafka if no folder is named. That image runs as root and kavka's
    /// does not, so the folders may not be writable. If one is on a volume, the user is told to change its
    /// owner. Otherwise `log.dirs` is dropped in favor of the default.
    fn choose_data_folder(&mut self, container: &Container) {
        let files = container.files;
        let mut folders = split_list(self.given("log.dirs").unwrap_or_default());
        if folders.is_empty() && data_folder::is_empty_volume(files, WURSTMEISTER_VOLUME) {
            let folder = format!("{WURSTMEISTER_VOLUME}/kafka-logs");
            self.set("log.dirs", &folder);
            folders.push(folder);
        }
        if folders
            .iter()
            .all(|folder| data_folder::can_create_in(files, folder))
        {
            return;
        }
        if folders
            .iter()
            .any(|folder| data_folder::is_on_volume(files, folder))
        {
            let note = "The container's user may not write to the volume of log.dirs. Give it to that user with chown;\n  \
                        the image's own is 1000, or 1001 in the target bitnami.";
            self.notes.push(note.to_owned());
        } else {
            self.dropped_keys.push("log.dirs");
        }
    }

    fn leave_out_what_cannot_run(&mut self, container: &Container) {
        for key in ["metric.reporters", "kafka.metrics.reporters"] {
            let alone = Settings::from([(key.to_owned(), self.given(key).unwrap_or_default().to_owned())]);
            if support::refuse_unsupported_in(&alone, self.old).is_err() {
                self.dropped_keys.push(key);
                self.notes.push(format!(
                    "The Java classes of {key} cannot run, so their readers get no metrics."
                ));
            }
        }
        for name in WURSTMEISTER_VARIABLES {
            let instead = match name {
                "KAFKA_CREATE_TOPICS" => "Create the topics with kafka-topics --create",
                _ => "Write its result into the variable that needs it",
            };
            if container.variable(name).is_some() {
                self.notes.push(format!("{name} has no effect. {instead}."));
            }
        }
    }
}
