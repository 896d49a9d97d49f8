//! What all commands share: the command line, the client's settings, output and exit codes.
//!
//! ```text
//! tool          describes a tool, runs it, and turns its result into an exit code
//! syntax        reads a command line as the parser of Kafka's tool would
//! flags         declares flags, and gives their values
//! connection    the flags and files that lead to a cluster
//! registry      the properties that lead to a schema registry
//! profiles      stored addresses with their properties
//! permissions   whether the user may describe all topics
//! client_keys   finds mistyped and foreign properties of the client
//! property_keys warns of mistyped properties of a reader or formatter
//! output        stdout and stderr, as text or JSON
//! files         reads the files that flags name
//! encoding      decodes those files and stdin
//! time          reads and writes a point in time
//! duration      reads a duration
//! quoting       values in the commands that tools suggest
//! java_style    orders and formats values as Java does
//! acl_names     the names of an ACL's parts
//! table, units  columns of text; amounts of bytes, durations and counts
//! ```

/// Prints a line to a tool's stdout. The values in it cannot add lines: see [`Output::say`].
#[macro_export]
macro_rules! say {
    ($call:expr) => {
        $call.out.line("")
    };
    ($call:expr, $template:literal $($values:tt)*) => {
        $call.out.say($template, &format!($template $($values)*))
    };
}

/// Ends the tool with a line on stderr and the exit code 1.
#[macro_export]
macro_rules! fail {
    ($($message:tt)*) => {
        return Err($crate::ToolError::Failed(format!($($message)*)))
    };
}

/// Like `fail!`, for a wrong command line.
#[macro_export]
macro_rules! misuse {
    ($($message:tt)*) => {
        return Err($crate::ToolError::Usage(format!($($message)*)))
    };
}

pub mod acl_names;
pub mod client_keys;
pub mod connection;
pub mod duration;
pub mod encoding;
pub mod files;
pub mod flags;
pub mod java_style;
mod output;
pub mod permissions;
pub mod profiles;
pub mod property_keys;
pub mod quoting;
pub mod registry;
mod syntax;
pub mod table;
pub mod time;
mod tool;
pub mod units;

pub use flags::Flags;
pub use output::Output;
pub use syntax::Syntax;
pub use tool::{Call, KAFKA_VERSION, Manner, Tool, ToolError, ToolResult};
