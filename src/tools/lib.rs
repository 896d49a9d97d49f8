//! The tools that talk to a cluster: Apache Kafka's stock tools, and kavka's own for what Kafka lacks.
//!
//! `shell/` is what all of them share: the command line, the client's settings, output and exit codes. Each
//! other folder holds the tools for one subject, and lists them in its `TOOLS`.
//!
//! A stock tool prints to stdout what Apache Kafka 4.4's prints, and exits with its code, because scripts
//! read both. `compat-tests/stock-tools` compares them.
//!
//! A tool computes a value and then prints it, unless it reports progress. The order of Java's hash tables
//! and the names of its exceptions belong where the value is printed. Where that order decides more, such as
//! which of several errors is reported, a comment that begins with "Java's order decides" says what.

/// Prints a line to a tool's stdout.
#[macro_export]
macro_rules! say {
    ($call:expr) => {
        $call.out.line("")
    };
    ($call:expr, $($text:tt)*) => {
        $call.out.line(&format!($($text)*))
    };
}

/// Ends the tool with a line on stderr and the exit code 1.
#[macro_export]
macro_rules! fail {
    ($($message:tt)*) => {
        return Err($crate::shell::ToolError::Failed(format!($($message)*)))
    };
}

/// Like `fail!`, for a wrong command line.
#[macro_export]
macro_rules! misuse {
    ($($message:tt)*) => {
        return Err($crate::shell::ToolError::Usage(format!($($message)*)))
    };
}

pub mod cluster;
pub mod configs;
pub mod consume;
pub mod groups;
pub mod health;
pub mod internal_retention;
pub mod mirror_state;
pub mod partitions;
pub mod produce;
pub mod record_json;
pub mod records;
pub mod schemas;
pub mod security;
pub mod shell;
pub mod topics;
