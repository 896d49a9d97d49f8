//! What all tools share.
//!
//! ```text
//! tool          describes a tool, runs it, and turns its result into an exit code
//! syntax        reads a command line as the parser of Kafka's tool would
//! flags         declares flags, and gives their values
//! connection    the flags and files that lead to a cluster
//! profiles      stored addresses with their properties
//! property_keys warns of mistyped properties of a reader or formatter
//! output        stdout and stderr, as text or JSON
//! files         reads the files that flags name
//! java_style    orders and formats values as Java does
//! table, units  columns of text; amounts of bytes, durations and counts
//! ```

pub(super) mod connection;
pub(super) mod files;
pub(super) mod flags;
pub(super) mod java_style;
mod output;
mod profiles;
pub(super) mod property_keys;
mod syntax;
pub(super) mod table;
mod tool;
pub(super) mod units;

pub(super) use flags::Flags;
pub(super) use output::Output;
pub(super) use syntax::Syntax;
pub(super) use tool::{Call, ToolError, ToolResult};
pub(in crate::cli) use tool::{KAFKA_VERSION, Manner, Tool};
