//! The tools for groups.
//!
//! ```text
//! consumer_groups, share_groups, streams_groups    a tool each, with what only it describes
//! application_reset                                streams-application-reset
//! listing                                          --list, and the tool `groups`
//! deletion, offset_deletion, reset                 the actions that the three tools share
//! lag_seconds                                      --lag-seconds, which Kafka's tools lack
//! reset_report                                     what a reset prints
//! syntax, session                                  their flags; their client, and how they end
//! plan, plan_file, target                          the planner of resets, its CSV files, and its flags
//! logs, internal_topics, topology                  offsets of logs; what belongs to a Streams application
//! failure, table, names                            exceptions, tables and names as Kafka's tools print them
//! ```

mod application_reset;
mod consumer_groups;
mod deletion;
mod failure;
mod internal_topics;
mod lag_seconds;
mod listing;
pub mod logs;
mod names;
mod offset_deletion;
pub mod plan;
mod plan_file;
mod reset;
mod reset_report;
mod session;
mod share_groups;
mod streams_groups;
mod syntax;
mod table;
mod target;
mod topology;

use kavka_shell::Tool;

pub use names::is_inactive;
pub use session::Kind;

pub const TOOLS: &[Tool] = &[
    consumer_groups::TOOL,
    listing::TOOL,
    share_groups::TOOL,
    streams_groups::TOOL,
    application_reset::TOOL,
];
