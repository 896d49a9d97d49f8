//! The tools for partitions and their replicas.
//!
//! ```text
//! get_offsets, partition_filter    the tool, and which partitions it asks about
//! delete_records, leader_election, log_dirs
//! add_replicas                     kavka's own tool that raises a topic's replication factor
//! reassign/                        the tool reassign-partitions
//! json_file                        reads the JSON files of these tools, and says where one is wrong
//! ```

mod add_replicas;
mod delete_records;
mod get_offsets;
mod json_file;
mod leader_election;
mod log_dirs;
mod partition_filter;
mod reassign;

use kavka_cluster_client::Cluster;
use kavka_config::java::java_order::{DEFAULT_CAPACITY, sort_by_hash};
use kavka_shell::java_style::distinct;
use kavka_shell::{Call, Tool, ToolError, ToolResult};

pub use delete_records::WHY_RECORDS_STAY;

pub const TOOLS: &[Tool] = &[
    get_offsets::TOOL,
    delete_records::TOOL,
    leader_election::TOOL,
    log_dirs::TOOL,
    reassign::TOOL,
    add_replicas::TOOL,
];

/// Kafka's tools have client ids of their own, and quotas may name them.
fn cluster_as(call: &Call, client_id: &str) -> ToolResult<Cluster> {
    let mut properties = call.client_properties()?;
    properties.set_if_absent("client.id", client_id);
    call.cluster_with(&properties)
}

/// Reads the value of `--broker-list`.
fn broker_list(list: &str) -> ToolResult<Vec<i32>> {
    let invalid = |id| ToolError::Failed(format!("--broker-list takes ids, as in 1,2,3, but has \"{id}\"."));
    let ids = list.split(',').filter(|id| !id.is_empty());
    ids.map(|id| id.parse().map_err(|_| invalid(id))).collect()
}

/// Each id once, in the order of a `HashSet`.
fn as_java_set(ids: Vec<i32>) -> Vec<i32> {
    let mut ids = distinct(ids);
    sort_by_hash(&mut ids, DEFAULT_CAPACITY, |id| id.cast_unsigned());
    ids
}
