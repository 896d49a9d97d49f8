//! `kavka status`: says what is wrong with a cluster, and shows its parts.

use clap::Command;

use super::diagnosis::{self, Circumstances, Level, PATIENCE_MS};
use super::overview::Overview;
use super::survey::{self, Depth};
use super::{impatient_client, json, screen, timeout_flag};
use kavka_io::clock::{Clock, SystemClock};
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{switch, value};
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult};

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
        "How long a transaction, a reassignment, an upload to tiered storage or a stuck consumer may take \
         before it is reported. A transaction that stops writing is reported after a fifth of this time. \
         The default is 300.",
    );
    command
        .args([
            switch("all", "Prints long lists in full."),
            timeout_flag(),
            patience,
        ])
        .args(broker_flags())
        .after_help(
            "The exit code is 2 if a finding has the level TROUBLE. Otherwise it is 1 if the cluster or a \
             part of it could not be read, and 0 if not. ADVICE, such as a stuck consumer, leaves it at 0. \
             The same codes apply with --output json.",
        )
}

async fn run(call: &Call) -> ToolResult {
    let patience = call.flags.seconds("patience")?;
    let circumstances = Circumstances {
        connection: call.connection_flags(),
        patience_ms: patience.map_or(PATIENCE_MS, |patience| {
            patience.as_millis().try_into().unwrap_or(i64::MAX)
        }),
    };
    // This client has short timeouts, because the tool is run when nodes are gone.
    let cluster = impatient_client(call)?;
    let depth = Depth {
        mirrors: true,
        lags: true,
        transactions: true,
    };
    let tool_clock_ms = SystemClock::new().now_ms();
    let mut overview = Overview::of(survey::ask(&cluster, depth).await?);
    overview.tool_clock_ms = Some(tool_clock_ms);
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
