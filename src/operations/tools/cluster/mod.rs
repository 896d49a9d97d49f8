//! The tools for the cluster as a whole: its nodes, its quorum, its features and its transactions.

mod api_versions;
pub mod feature_levels;
pub mod features;
mod hanging;
mod maintenance;
mod nodes;
mod quorum;
mod quorum_description;
mod table;
mod transactions;

use kavka_io::clock::{Clock, SystemClock};
use kavka_shell::{Call, Tool, ToolError, ToolResult};

pub const TOOLS: &[Tool] = &[
    api_versions::TOOL,
    nodes::TOOL,
    features::TOOL,
    maintenance::TOOL,
    quorum::TOOL,
    transactions::TOOL,
];

fn now_ms() -> i64 {
    SystemClock::new().now_ms()
}

fn required_number<T: std::str::FromStr>(call: &Call, name: &str) -> ToolResult<T> {
    let missing = || ToolError::Usage(format!("argument --{name} is required"));
    call.flags.number(name)?.ok_or_else(missing)
}

/// The protocol has -1 for what is missing, where JSON has null.
fn present(value: impl Into<i64>) -> Option<i64> {
    Some(value.into()).filter(|value| *value >= 0)
}
