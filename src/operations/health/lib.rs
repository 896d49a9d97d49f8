//! Finds out how a cluster is doing, for `kavka status`, `kavka restart-check` and the console.
//!
//! ```text
//! status              the tool
//! survey              asks all parts of the cluster side by side
//! open_transactions   asks the coordinators about the transactions that are open in partitions
//! large_topics        asks how the topics that fill a disk can be shortened
//! mirrors             asks for the state of mirrors, backups and restores, and for the marks of topics
//! routes              tries each bootstrap address, and the addresses of other listeners
//! groups/             asks what groups have left to read, and judges whether they keep up
//! healing             what the brokers report of self-healing
//! overview            makes one value of the answers
//! diagnosis/          says what is wrong, and what helps
//! screen, json        show both
//! restart_check       asks whether a node can stop, also until it can
//! verdict             judges the answers, and names what is in the way
//! ```
//!
//! A node's report is kavka's own addition to a response, in which the node lists its troubles. Apache Kafka
//! sends none.

pub mod diagnosis;
pub mod groups;
pub mod healing;
mod json;
mod large_topics;
pub mod mirrors;
pub mod open_transactions;
pub mod overview;
pub mod restart_check;
mod routes;
mod screen;
mod status;
pub mod survey;
pub mod verdict;

use std::time::Duration;

use clap::Arg;
use serde_json::{Value, json};

use kavka_cluster_client::Cluster;
use kavka_cluster_client::admin::replica_sets::ReplicaSet;
use kavka_concepts::node_report::STATUS_CLIENT_ID;
use kavka_shell::flags::value;
use kavka_shell::{Call, Tool, ToolResult};

pub const TOOLS: &[Tool] = &[status::TOOL, restart_check::TOOL];

/// A longer list is cut.
const ROWS_MAX: usize = 10;

fn timeout_flag() -> Arg {
    value(
        "timeout",
        "SECONDS",
        "How long a node may take to answer. The default is 4.",
    )
}

/// These tools are run when nodes are gone, so they must not wait for them as long as other tools do.
fn impatient_client(call: &Call) -> ToolResult<Cluster> {
    let mut properties = call.client_properties()?;
    properties.set_if_absent("client.id", STATUS_CLIENT_ID);
    let cluster = call.cluster_with(&properties)?;
    let timeout = call.flags.timeout("timeout")?.unwrap_or(Duration::from_secs(4));
    Ok(cluster.with_timeouts(timeout, timeout).without_delay_reports())
}

/// The JSON of a replica set. For the voters of the quorum, the topic and the partition are null.
fn set_json(set: &ReplicaSet) -> Value {
    json!({
        "topic": set.partition.as_ref().map(|it| &*it.topic),
        "partition": set.partition.as_ref().map(|it| it.partition),
        "leader": set.leader, "replicas": set.members, "in_sync": set.in_sync, "required": set.required,
    })
}
