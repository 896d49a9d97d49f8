//! `kafka-server-stop.sh` sends a signal to nodes on this machine, and does not wait for them.
//!
//! The signal must never reach a tool, or a node of another user or container. `running_nodes::find` leaves
//! those processes out.

use std::collections::BTreeMap;

use rustix::process::{Signal, kill_process};

use crate::running_nodes;
use kavka_config::value::split_list;
use kavka_shell::flags::value;
use kavka_shell::{Call, Manner, Syntax, Tool, ToolError, ToolResult, fail, say};

pub(super) const TOOL: Tool = Tool {
    name: "server-stop",
    classes: &[],
    summary: "stops your nodes on this machine with SIGTERM, or with the signal in $SIGNAL",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: false,
    flags: |command| {
        command.args([
            value("node-id", "ID", "Stops only this node."),
            value(
                "process-role",
                "ROLES",
                "Stops only nodes with exactly these process.roles.",
            ),
        ])
    },
    main: |call| Box::pin(async { run(call) }),
};

const SIGNALS: [(&str, Signal); 9] = [
    ("TERM", Signal::TERM),
    ("KILL", Signal::KILL),
    ("INT", Signal::INT),
    ("HUP", Signal::HUP),
    ("QUIT", Signal::QUIT),
    ("STOP", Signal::STOP),
    ("CONT", Signal::CONT),
    ("USR1", Signal::USR1),
    ("USR2", Signal::USR2),
];

fn run(call: &Call) -> ToolResult {
    let signal = signal()?;
    let (node_id, roles) = (call.flags.text("node-id")?, call.flags.text("process-role")?);
    if node_id.is_some() && roles.is_some() {
        say!(
            call,
            "When both node-id and process-role are provided, the value for node-id will take precedence"
        );
    }
    let nodes = running_nodes::find()?;
    let mut chosen = Vec::new();
    for node in &nodes {
        if node_id.is_none() && roles.is_none() {
            chosen.push(node.pid);
            continue;
        }
        match &node.properties {
            Ok(properties) if is_chosen(properties, node_id, roles) => chosen.push(node.pid),
            Ok(_) => {}
            Err(error) => fail!("Cannot tell which node process {} is: {}", node.pid, error.0),
        }
    }
    // Kafka's script is silent if nodes run but none is chosen. So only `kavka server-stop` reports that.
    if nodes.is_empty() || (chosen.is_empty() && call.manner == Manner::Kavka) {
        say!(call, "No kafka server to stop");
        return Err(ToolError::Exit(1));
    }
    for pid in chosen {
        match kill_process(pid, signal) {
            // With SRCH, the process has ended meanwhile.
            Ok(()) | Err(rustix::io::Errno::SRCH) => {}
            Err(error) => fail!("Cannot stop process {pid}: {error}"),
        }
    }
    Ok(())
}

/// $SIGNAL may be a name, with or without `SIG`, or a number.
fn signal() -> ToolResult<Signal> {
    let text = std::env::var("SIGNAL").unwrap_or_default().to_uppercase();
    let wanted = match text.trim_start_matches("SIG") {
        "" => "TERM",
        name => name,
    };
    let is_wanted =
        |(name, signal): &(&str, Signal)| *name == wanted || wanted.parse() == Ok(signal.as_raw());
    match SIGNALS.into_iter().find(is_wanted) {
        Some((_, signal)) => Ok(signal),
        None => fail!(
            "SIGNAL={text} is none of {}.",
            SIGNALS.map(|(name, _)| name).join(", ")
        ),
    }
}

fn is_chosen(properties: &BTreeMap<String, String>, node_id: Option<&str>, roles: Option<&str>) -> bool {
    let property = |key: &str| properties.get(key).map(|text| text.trim());
    let sorted = |roles: &str| {
        let mut roles = split_list(roles);
        roles.sort();
        roles
    };
    match node_id {
        Some(_) => property("node.id").or(property("broker.id")) == node_id,
        None => property("process.roles").map(sorted) == roles.map(sorted),
    }
}
