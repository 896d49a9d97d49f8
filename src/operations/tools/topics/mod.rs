//! The tool `topics`.
//!
//! ```text
//! command      its flags, and which of them go together
//! arguments    reads patterns, ids, assignments and configs
//! change       creates, grows and deletes topics
//! show         lists and describes them
//! ```

mod arguments;
mod change;
mod command;
mod show;

use kavka_shell::Tool;

pub const TOOLS: &[Tool] = &[command::TOOL];
