//! Kafka's scripts that work on this machine's files and processes, and need no cluster.
//!
//! `server-start` and `run-class` are in `cli/invocation.rs`, because they choose what runs.

mod dump_log;
mod server_stop;
mod storage;

use kavka_shell::Tool;

pub(super) const TOOLS: &[Tool] = &[server_stop::TOOL, storage::TOOL, dump_log::TOOL];
