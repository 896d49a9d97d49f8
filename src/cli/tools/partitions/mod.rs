//! The stock tools for partitions and their replicas.

mod get_offsets;
mod partition_filter;

use super::shell::{Call, Tool, ToolResult};
use crate::cluster_client::Cluster;

pub(super) const TOOLS: &[Tool] = &[get_offsets::TOOL];

/// Kafka's tools have client ids of their own, and quotas may name them.
fn cluster_as(call: &Call, client_id: &str) -> ToolResult<Cluster> {
    let mut properties = call.client_properties()?;
    properties.set_if_absent("client.id", client_id);
    call.cluster_with(&properties)
}
