//! The tools that talk to a cluster: Apache Kafka's stock tools, and kavka's own for what Kafka lacks.
//!
//! Each folder holds the tools for one subject, and lists them in its `TOOLS`. What they share with other
//! commands is in `src/operations/shell/`.
//!
//! A stock tool prints to stdout what Apache Kafka 4.4's prints. Under the name of Kafka's script it also
//! exits with that tool's code, because scripts read both. `compat-tests/tools/kavka-tools-match-apache`
//! compares them. As a command of `kavka` it exits with 1 after any failure. It never deletes more than was
//! named.
//!
//! A tool computes a value and then prints it, unless it reports progress. The order of Java's hash tables
//! and the names of its exceptions belong where the value is printed. Where that order decides more, such as
//! which of several errors is reported, a comment that begins with "Java's order decides" says what.

pub mod activity;
pub mod cluster;
pub mod configs;
pub mod consume;
pub mod groups;
pub mod partitions;
pub mod produce;
pub mod record_json;
pub mod records;
pub mod schemas;
pub mod security;
pub mod topics;
