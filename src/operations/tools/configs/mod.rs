//! The tools `configs` and `client-metrics`.
//!
//! ```text
//! command           the flags of `configs`, and which of them go together
//! entity            what the flags point at: a topic, a broker, a user with a client, ...
//! changes           reads what is to be added and deleted
//! resources         the configs of topics, brokers, loggers, groups and subscriptions to metrics
//! mark              warns of a change that removes the mark of a mirror
//! clients           quotas and SCRAM credentials
//! client_metrics    the tool `client-metrics`
//! ```

mod changes;
mod client_metrics;
mod clients;
mod command;
mod entity;
pub mod mark;
mod resources;

use kavka_shell::Tool;

pub const TOOLS: &[Tool] = &[command::TOOL, client_metrics::TOOL];
