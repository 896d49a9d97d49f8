//! Kafka's scripts that work on this machine's files and processes, and need no cluster.
//!
//! `server-start` and `run-class` are in `cli/invocation.rs`, because they choose what runs.

mod dump_log;
mod server_stop;
mod storage;

use std::ffi::OsString;

use clap::Arg;

use crate::tools::shell::{Flags, Tool};

pub(super) const TOOLS: &[Tool] = &[server_stop::TOOL, storage::TOOL, dump_log::TOOL];

/// Writes the flags that are used as the basic commands of `cli` read them.
fn words_of<'a>(flags: &Flags, declared: impl IntoIterator<Item = &'a Arg>) -> Vec<OsString> {
    let mut words = Vec::new();
    for name in declared.into_iter().filter_map(Arg::get_long) {
        match flags.texts(name) {
            [] if flags.has(name) => words.push(format!("--{name}").into()),
            values => words.extend(values.iter().map(|value| format!("--{name}={value}").into())),
        }
    }
    words
}
