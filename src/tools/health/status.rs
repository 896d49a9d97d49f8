//! `kavka status`: says what is wrong with a cluster, and shows its parts.

use clap::Command;

use super::diagnosis::{self, Circumstances, Level, PATIENCE_MS, flag};
use super::overview::Overview;
use super::survey::{self, Depth};
use super::{impatient, json, screen, timeout_flag};
use crate::tools::shell::connection::broker_flags;
use crate::tools::shell::flags::{switch, value};
use crate::tools::shell::{Call, Syntax, Tool, ToolError, ToolResult};

/// The properties of a client whose values are no secrets.
const PLAIN_PROPERTIES: [&str; 8] = [
    "bootstrap.servers",
    "client.id",
    "sasl.mechanism",
    "security.protocol",
    "ssl.keystore.location",
    "ssl.keystore.type",
    "ssl.truststore.location",
    "ssl.truststore.type",
];

pub(super) const TOOL: Tool = Tool {
    name: "status",
    classes: &[],
    summary: "says what is wrong with a cluster, and what helps",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

fn flags(command: Command) -> Command {
    let patience = value(
        "patience",
        "SECONDS",
        "How long a transaction, a move or a copy to the store may take before it is named. The default is 300.",
    );
    command
        .args([
            switch("all", "Does not cut long lists."),
            timeout_flag(),
            patience,
        ])
        .args(broker_flags())
        .after_help("The exit code is 2 if there is trouble, else 1 if a part could not be read, else 0.")
}

async fn run(call: &Call) -> ToolResult {
    let patience = call.flags.number::<u32>("patience")?;
    let circumstances = Circumstances {
        connection: connection_flags(call),
        patience_ms: patience.map_or(PATIENCE_MS, |seconds| i64::from(seconds) * 1000),
    };
    // This client has short timeouts, because the tool is run when nodes are gone.
    let cluster = impatient(call, &call.cluster()?)?;
    let depth = Depth {
        lags: true,
        transactions: true,
    };
    let overview = Overview::of(survey::ask(&cluster, depth).await?);
    let findings = diagnosis::of(&overview, &circumstances);
    match call.out.is_json() {
        true => call.out.json(&json::document(&overview, &findings)),
        false => call
            .out
            .print(&screen::text(&overview, &findings, call.flags.has("all"))),
    }
    match diagnosis::worst_level(&findings) {
        Some(Level::Trouble) => Err(ToolError::Exit(2)),
        Some(Level::Unread) => Err(ToolError::Exit(1)),
        _ => Ok(()),
    }
}

/// The flags with which this call has reached the cluster, for the commands of the advice.
fn connection_flags(call: &Call) -> Vec<String> {
    let mut flags = Vec::new();
    for name in ["bootstrap-server", "profile", "command-config"] {
        flags.extend(call.flags.texts(name).iter().map(|value| flag(name, value)));
    }
    for (key, value) in call.flags.key_values("command-property") {
        // People paste this output into chats and tickets, so only values that are known to be harmless show.
        let value = if PLAIN_PROPERTIES.contains(&key) {
            value
        } else {
            "..."
        };
        flags.push(flag("command-property", &format!("{key}={value}")));
    }
    flags
}
