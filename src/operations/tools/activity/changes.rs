//! `kavka changes` lists the recent changes that all nodes have recorded.

use std::fmt::Write;

use clap::Command;
use serde_json::{Value, json};

use super::common::{client, finish, print_table, timeout_flag};
use super::filter::{parse_since, principal};
use kavka_cluster_client::activity::RecentChanges;
use kavka_concepts::activity::changes::{Change, ChangeOutcome, ChangesQuestion};
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::value;
use kavka_shell::time::iso;
use kavka_shell::units::counted;
use kavka_shell::{Call, Syntax, Tool, ToolResult};

pub(super) const TOOL: Tool = Tool {
    name: "changes",
    classes: &[],
    summary: "shows who has recently changed topics, groups, configs, ACLs and more",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

fn flags(command: Command) -> Command {
    command
        .args([
            value(
                "topic",
                "TOPIC",
                "Only the changes of this topic, which may have been deleted.",
            ),
            value("group", "GROUP", "Only the changes of this group."),
            value("user", "USER", "Only the changes that this user has asked for."),
            value(
                "since",
                "TIME",
                "Only the changes since this time, or within a duration such as 12h.",
            ),
            timeout_flag(),
        ])
        .args(broker_flags())
        .after_help("The newest change comes last. The exit code is 1 if a node has not answered.")
}

async fn run(call: &Call) -> ToolResult {
    let (flags, now_ms) = (&call.flags, jiff::Timestamp::now().as_millisecond());
    let question = ChangesQuestion {
        since_ms: flags
            .text("since")?
            .map(|text| parse_since(text, now_ms))
            .transpose()?,
        user: flags.text("user")?.map(principal),
        topic: flags.text("topic")?.map(str::to_owned),
        group: flags.text("group")?.map(str::to_owned),
    };
    let RecentChanges {
        changes,
        coverage,
        lost_events,
    } = client(call)?.recent_changes(question).await?;
    if lost_events > 0 {
        let lost = counted(lost_events as usize, "event");
        call.out.warn(&format!(
            "The nodes' logs or audit files lack {lost}, which could not be written."
        ));
    }
    if call.out.is_json() {
        let changes = Vec::from_iter(changes.iter().map(document));
        call.out.json(&json!({"changes": changes, "coverage": coverage}));
        return finish(call, &coverage);
    }
    let rows = changes.iter().map(|it| {
        [
            iso(it.last_ms),
            it.actor.user.clone(),
            it.actor.host.clone(),
            it.actor.client_id.clone(),
            it.deed.action.clone(),
            format!("{} {}", it.deed.kind.name(), it.deed.name),
            outcome_of(it),
            values_of(it).join(", "),
        ]
    });
    print_table(
        call,
        [
            "TIME",
            "USER",
            "HOST",
            "CLIENT-ID",
            "CHANGE",
            "RESOURCE",
            "OUTCOME",
            "VALUES",
        ],
        rows,
    );
    let verdict = match changes.is_empty() {
        true => "No such change was seen",
        false => "This list is complete",
    };
    call.out.note(&format!(
        "{verdict} {}. Earlier changes are in the nodes' logs.",
        coverage.extent()
    ));
    finish(call, &coverage)
}

/// As in "done" or "denied 3 times".
pub fn outcome_of(change: &Change) -> String {
    let mut text = change.outcome.name().to_owned();
    if change.times > 1 {
        let _ = write!(text, " {} times", change.times);
    }
    text
}

/// Each reads `key=value`. The error is among them if it says more than the outcome.
pub fn values_of(change: &Change) -> Vec<String> {
    let error = change
        .error
        .iter()
        .filter(|_| change.outcome != ChangeOutcome::Denied);
    let pairs = error
        .map(|error| ("error", error))
        .chain(change.deed.topic.iter().map(|topic| ("topic", topic)))
        .chain(
            change
                .deed
                .values
                .iter()
                .map(|(key, value)| (key.as_str(), value)),
        );
    pairs.map(|(key, value)| format!("{key}={value}")).collect()
}

fn document(change: &Change) -> Value {
    let Change { actor, deed, .. } = change;
    let values = Vec::from_iter(
        deed.values
            .iter()
            .map(|(key, value)| json!({"key": key, "value": value})),
    );
    json!({
        "first_ms": change.first_ms, "last_ms": change.last_ms, "times": change.times, "node": change.node_id,
        "user": actor.user, "host": actor.host, "client_id": actor.client_id, "listener": actor.listener,
        "request": deed.request, "action": deed.action, "kind": deed.kind, "name": deed.name, "topic": deed.topic,
        "values": values, "outcome": change.outcome, "error": change.error,
    })
}
