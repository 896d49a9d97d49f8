//! The dialogue with a fixture: one line of JSON when the cluster is ready, and one for each line of stdin.

use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::path::Path;

use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::WATCH_INTERVAL;
use super::nodes::Nodes;
use crate::CliError;
use kavka_io::{platform, threads};

/// Only this much of a line is looked at. No order is nearly as long.
const LINE_BYTES_MAX: u64 = 100;

/// Returns only if nobody can learn the addresses. The end of stdin means nothing, because a job in the
/// background of a script has an empty one.
pub(super) async fn serve(nodes: &mut Nodes, registry_url: &str, profile: &Path) -> Result<!, CliError> {
    let mut lines = lines_of_stdin()?;
    let printed = print_line(addresses(nodes, registry_url, profile)).await;
    printed.map_err(|error| CliError(format!("cannot print the addresses: {error}")))?;
    loop {
        let line = tokio::select! {
            Some(line) = lines.recv() => line,
            never = nodes.watch() => never,
        };
        if line.trim().is_empty() {
            continue;
        }
        let answer = carry_out(&line, nodes).await;
        // A fixture may close stdout once it has the addresses.
        let _ = print_line(answer.unwrap_or_else(|CliError(message)| json!({ "error": message }))).await;
    }
}

fn addresses(nodes: &Nodes, registry_url: &str, profile: &Path) -> Value {
    let layout = nodes.layout();
    let each_node = layout.nodes.iter().map(|node| {
        json!({
            "id": node.config.node_id,
            "address": node.ports.client.to_string(),
            "log": nodes.log_of(node).to_string_lossy(),
        })
    });
    json!({
        "bootstrap_servers": layout.bootstrap_servers(),
        "schema_registry_url": registry_url,
        "cluster_id": layout.cluster_id,
        "profile": profile.to_string_lossy(),
        "nodes": Vec::from_iter(each_node),
    })
}

async fn carry_out(line: &str, nodes: &mut Nodes) -> Result<Value, CliError> {
    let (verb, id) = line.trim().split_once(' ').unwrap_or_default();
    let (id, state) = match (verb, id.trim().parse()) {
        ("kill", Ok(id)) => nodes.kill(id).map(|()| (id, "killed"))?,
        ("stop", Ok(id)) => nodes.stop(id).await.map(|()| (id, "stopped"))?,
        ("start", Ok(id)) => nodes.start(id).await.map(|()| (id, "started"))?,
        _ => refuse!(
            "expected `kill ID`, `stop ID` or `start ID`, not `{}`",
            line.trim()
        ),
    };
    Ok(json!({ "node": id, "state": state }))
}

/// Another thread writes, so that a reader who has stopped holds up neither the registry nor a signal.
async fn print_line(value: Value) -> io::Result<()> {
    threads::spawn_blocking(move || writeln!(io::stdout(), "{value}")).await?
}

fn lines_of_stdin() -> io::Result<mpsc::Receiver<String>> {
    // Otherwise `kavka dev &` in a terminal would be stopped, and its registry with it.
    platform::refuse_reads_in_background();
    let (sender, lines) = mpsc::channel(1);
    threads::spawn("kavka-stdin", move || {
        while !sender.is_closed() {
            match next_line(&mut io::stdin().lock()) {
                Ok(Some(line)) => drop(sender.blocking_send(line)),
                // The job is in the background, and `fg` may bring it back.
                Err(_) if io::stdin().is_terminal() => std::thread::sleep(WATCH_INTERVAL),
                Ok(None) | Err(_) => break,
            }
        }
    })?;
    Ok(lines)
}

fn next_line(input: &mut impl BufRead) -> io::Result<Option<String>> {
    let mut line = Vec::new();
    input.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    if line.len() as u64 == LINE_BYTES_MAX && !line.ends_with(b"\n") {
        input.skip_until(b'\n')?;
        // The mark keeps the beginning of the line from passing for an order.
        line.extend(b"...");
    }
    Ok((!line.is_empty()).then(|| String::from_utf8_lossy(&line).into_owned()))
}
