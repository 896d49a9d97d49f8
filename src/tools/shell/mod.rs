//! What all tools share.
//!
//! ```text
//! tool          describes a tool, runs it, and turns its result into an exit code
//! syntax        reads a command line as the parser of Kafka's tool would
//! flags         declares flags, and gives their values
//! connection    the flags and files that lead to a cluster
//! profiles      stored addresses with their properties
//! client_keys   finds mistyped and foreign properties of the client
//! property_keys warns of mistyped properties of a reader or formatter
//! output        stdout and stderr, as text or JSON
//! escapes       spells out the characters that a screen would not show as they are
//! files         reads the files that flags name
//! encoding      decodes those files and stdin
//! time          reads and writes a point in time
//! quoting       values in the commands that tools suggest
//! java_style    orders and formats values as Java does
//! table, units  columns of text; amounts of bytes, durations and counts
//! ```

pub mod client_keys;
pub mod connection;
pub(crate) mod encoding;
pub mod escapes;
pub mod files;
pub mod flags;
pub(crate) mod java_style;
mod output;
pub(crate) mod profiles;
pub(crate) mod property_keys;
pub mod quoting;
mod syntax;
pub mod table;
pub mod time;
mod tool;
pub mod units;

pub use flags::Flags;
pub(crate) use output::Output;
pub use syntax::Syntax;
pub use tool::{Call, KAFKA_VERSION, Manner, Tool, ToolError, ToolResult};
