//! `kavka export` and `kavka apply`, which keep a cluster's topics, ACLs, quotas, users and defaults in YAML.
//!
//! ```text
//! command       the flags and the course of both commands
//! description   what both the files and a cluster give (pure)
//! files/        reads descriptions from YAML, and writes them (pure)
//! survey        reads the description of a cluster
//! plan/         the steps from one description to another (pure)
//! stakes        asks whether the topics that a plan deletes or grows have records or clients
//! executor      sends the steps in batches
//! ```
//!
//! A file *owns* the names that its key `owns` lists, but only in the sections that the file has. To *prune*
//! is to delete what the files own and do not describe. The *acting user* is the one who runs the command.

mod command;
mod description;
mod executor;
mod files;
mod plan;
mod stakes;
mod survey;

pub const TOOLS: &[kavka_shell::Tool] = &[command::EXPORT, command::APPLY];
