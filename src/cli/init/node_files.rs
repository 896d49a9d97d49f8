//! The texts of a node's folder. Its paths are relative to the folder, so that it can be copied anywhere.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::layout::PlannedNode;
use super::roster::Roster;
use kavka_client::is_loopback;
use kavka_concepts::OwnTopic;
use kavka_security::sasl::scram::{MIN_ITERATIONS, ScramMechanism};

pub(super) const PERMIT_FILE: &str = "founding-permit";

pub(super) const PERMIT: &str = "\
This file lets node 1 found the quorum of a new cluster, and ./format uses it up.
Delete all copies of it once the cluster runs.
";

pub(super) const START: &str = r#"#!/bin/sh
# Runs the node in the foreground. It never formats a disk.
set -e
umask 077
cd "$(dirname "$0")"
exec kavka server.properties "$@"
"#;

pub(super) fn format_script(roster: &Roster, node: &PlannedNode, is_founder: bool) -> String {
    let mut flags = format!("--config server.properties --cluster-id {}", roster.cluster_id);
    if node.is_controller {
        flags += " \\\n  --no-initial-controllers";
    }
    // Any of the first controllers may be the first leader, which writes its own first records into the log.
    if node.is_controller && roster.is_new() {
        flags += " --add-scram-file admin.scram";
    }
    if is_founder {
        flags += &format!(" --founding-permit {PERMIT_FILE}");
    }
    format!(
        r#"#!/bin/sh
# Formats a new disk. Run it by hand, never at each start: a disk that is not mounted looks like a new one.
set -e
umask 077
cd "$(dirname "$0")"
exec kavka format {flags} "$@"
"#
    )
}

/// The argument of `--add-scram` for the administrator. It lacks the password, but is enough to log in.
pub(super) fn admin_scram(roster: &Roster) -> String {
    let salt = roster.cluster_id.as_bytes();
    let salted = ScramMechanism::Sha512.salted_password(&roster.admin_password, salt, MIN_ITERATIONS);
    let (salt, salted) = (STANDARD.encode(salt), STANDARD.encode(salted));
    format!(
        "SCRAM-SHA-512=[name=admin,iterations={MIN_ITERATIONS},salt=\"{salt}\",saltedpassword=\"{salted}\"]\n"
    )
}

pub(super) fn server_properties(roster: &Roster, node: &PlannedNode) -> String {
    let mut parts = vec![
        identity(node),
        listeners(node),
        quorum(roster, node),
        between_nodes(roster, node),
    ];
    if node.is_broker {
        parts.push(for_clients(node));
    }
    if roster.looks_after_itself {
        parts.push(self_care(node));
    }
    parts.push(topics(roster.replicas));
    parts.join("\n")
}

/// True for a line that the files of a cluster have only until it has grown.
pub(super) fn is_of_small_cluster(key: &str, value: &str) -> bool {
    (1..3).any(|replicas| topics(replicas).contains(&format!("\n{key}={value}\n")))
}

fn self_care(node: &PlannedNode) -> String {
    let mut text =
        "# The cluster rebuilds a dead broker's replicas, fills new brokers and relieves full disks.
kavka.self.healing=on
"
        .to_owned();
    if node.is_controller {
        text += "# A restarted broker soon gets its leaderships back.
leader.imbalance.check.interval.seconds=30
";
    }
    text
}

fn identity(node: &PlannedNode) -> String {
    let (id, roles) = (node.id, node.roles());
    let data = match &node.data_dir {
        Some(folder) => format!("{}/node-{id}", folder.trim_end_matches('/')),
        None => "data".to_owned(),
    };
    let rack = String::from_iter(node.rack.iter().map(|rack| format!("broker.rack={rack}\n")));
    format!(
        "# This file holds the nodes' password. Its paths are relative to its directory.
# Apache Kafka can run it too, and ignores the keys that begin with \"kavka.\".
node.id={id}
process.roles={roles}
{rack}log.dirs={data}
kavka.auto.format.enable=false
"
    )
}

/// A node listens on all interfaces, because its machine may know its name as a loopback address, or stand
/// behind NAT. A cluster on loopback stays there.
fn bound_address(node: &PlannedNode, port: u16) -> String {
    match is_loopback(&node.host) {
        true => node.address(port),
        false => format!(":{port}"),
    }
}

fn listeners(node: &PlannedNode) -> String {
    let mut own = Vec::new();
    if node.is_broker {
        own.extend([
            ("EXTERNAL", node.ports.external),
            ("INTERNAL", node.ports.internal),
        ]);
    }
    if node.is_controller {
        own.push(("CONTROLLER", node.ports.controller));
    }
    let list = |address: fn(&PlannedNode, u16) -> String| {
        Vec::from_iter(
            own.iter()
                .map(|(name, port)| format!("{name}://{}", address(node, *port))),
        )
        .join(",")
    };
    format!(
        "# EXTERNAL is for applications and tools. INTERNAL and CONTROLLER are for this cluster's nodes.
listeners={}
advertised.listeners={}
listener.security.protocol.map=EXTERNAL:SASL_SSL,INTERNAL:SASL_SSL,CONTROLLER:SASL_SSL
inter.broker.listener.name=INTERNAL
controller.listener.names=CONTROLLER
",
        list(bound_address),
        list(PlannedNode::address)
    )
}

fn quorum(roster: &Roster, node: &PlannedNode) -> String {
    let mut text = format!(
        "# A new cluster begins once all of these run. Later, a majority of them is enough.
controller.quorum.bootstrap.servers={}
",
        roster.controller_addresses()
    );
    if node.is_controller {
        text += "controller.quorum.auto.join.enable=true\nkavka.quorum.auto.found.enable=true\n";
    }
    text
}

fn between_nodes(roster: &Roster, node: &PlannedNode) -> String {
    let mut text = "# A node needs both a certificate from the cluster's own CA and the nodes' password.
ssl.keystore.type=PEM
ssl.keystore.location=internal.pem
ssl.truststore.type=PEM
ssl.truststore.location=internal-ca.crt
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.mechanism.controller.protocol=PLAIN
"
    .to_owned();
    // Apache Kafka's controllers know no SCRAM user before they have a quorum, so the nodes use PLAIN.
    let password = &roster.node_password;
    for name in ["controller"]
        .into_iter()
        .chain(node.is_broker.then_some("internal"))
    {
        text += &format!(
            r#"listener.name.{name}.ssl.client.auth=required
listener.name.{name}.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
  username="kavka-node" password="{password}" user_kavka-node="{password}";
"#
        );
    }
    text
}

fn for_clients(node: &PlannedNode) -> String {
    format!(
        "# Applications, tools and the users of the console log in with a password.
listener.name.external.sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.external.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.name.external.ssl.keystore.location=external.pem
listener.name.external.ssl.truststore.location=external-ca.crt
listener.name.console.ssl.keystore.location=external.pem
kavka.console.listener=https://{}
kavka.console.broker.listener.name=EXTERNAL
",
        bound_address(node, node.ports.console)
    )
}

fn topics(replicas: usize) -> String {
    // A prefix such as `__*` would also lock the topics of Debezium and Cruise Control.
    let protected = OwnTopic::ALL.map(OwnTopic::usual_name).join(",");
    let mut text = format!(
        "# What no ACL allows is denied. Not even a super user can delete or shorten the internal topics.
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;User:kavka-node
kavka.protected.topics={protected}
"
    );
    if replicas >= 3 {
        return text
            + "
# Once the cluster has run, only `kavka configs` changes the minimum.
default.replication.factor=3
min.insync.replicas=2
";
    }
    // The keys above are left out, so that new topics get more replicas when the cluster grows.
    text += &format!(
        "\n# By default, the internal topics would need three brokers.\noffsets.topic.replication.factor={replicas}\n"
    );
    for topic in ["transaction.state.log", "share.coordinator.state.topic"] {
        text += &format!("{topic}.replication.factor={replicas}\n{topic}.min.isr=1\n");
    }
    text
}
