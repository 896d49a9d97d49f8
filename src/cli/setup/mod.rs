//! The commands that fit kavka into a machine: links with the names of Kafka's scripts, and completion.

mod completion;
mod links;
mod topic_names;

use kavka_shell::Tool;

pub(super) const TOOLS: &[Tool] = &[links::TOOL, completion::TOOL];
