//! The console: web pages about a cluster, served by a node or by `kavka console`.
//!
//! It is a Kafka client that logs in as its user, so the brokers decide what that user may see and do. The
//! schema registry of its own node decides by the same ACLs.
//!
//! ```text
//! command, in_node   the two ways to start it: flags, or the settings of a node
//! server, dispatch   its thread, and the way of a request (with `responses`)
//! gate/              who gets in: host names, origins, logins, sessions, ACLs that name hosts
//! pages/             one folder for each subject, with its routes
//! visit, reply       what a page is given, and what it returns (with `fields` and `link`)
//! history            the recent past of the node's counters, and of what pages have sampled
//! view/, assets/     what all pages are made of; the style sheet and the script
//! ```
//!
//! A GET changes nothing. Templates escape all text, and nothing here may switch that off.

mod command;
mod dispatch;
mod fields;
mod gate;
mod history;
mod in_node;
mod link;
mod pages;
mod reply;
mod responses;
mod server;
mod view;
mod visit;

use kavka_shell::Tool;

pub use in_node::NodeConsole;

pub const TOOLS: &[Tool] = &[command::TOOL];

/// Applications take 8080 and its neighbours, and Kafka's listeners those from 9090 on.
const DEFAULT_ADDRESS: &str = "localhost:9280";
/// Quotas and the log of requests know the console by this name.
const CLIENT_ID: &str = kavka_concepts::node_report::CONSOLE_CLIENT_ID;

fn machine_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
