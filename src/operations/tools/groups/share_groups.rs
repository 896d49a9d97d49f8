//! The tool `share-groups`, and how it describes share groups.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::failure::{Outcome, Stage, failed_at};
use super::session::{Kind, Session, run_session};
use super::table::{
    CLIENT_ID, CONSUMER_ID, COORDINATOR, GROUP, HOST, MEMBER_COUNT, PARTITION, TOPIC, assignment_json,
    assignment_text, fixed,
};
use super::{deletion, lag_seconds, listing, offset_deletion, reset, syntax, target};
use kavka_cluster_client::admin::group_members::GroupDescription;
use kavka_cluster_client::admin::share_offsets::ShareOffset;
use kavka_concepts::TopicPartition;
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_shell::{Call, Syntax, Tool, ToolResult, say};

pub(super) const TOOL: Tool = Tool {
    name: "share-groups",
    classes: &["org.apache.kafka.tools.consumer.group.ShareGroupCommand"],
    summary: "lists, describes and deletes share groups, and resets their offsets",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: true,
    flags: |command| syntax::common_flags(command, Kind::Share),
    main: |call| Box::pin(run(call)),
};

async fn run(call: &Call) -> ToolResult {
    let action = call.flags.exactly_one(&syntax::ACTIONS)?;
    syntax::check(&call.flags, Kind::Share)?;
    if action == "reset-offsets" {
        syntax::require(&call.flags, action, &["group"])?;
        call.flags.exactly_one(&["topic", "all-topics", "from-file"])?;
        call.flags.exactly_one(target::ABSOLUTE_FLAGS)?;
    }
    run_session(call, Kind::Share, async |session| {
        match action {
            "list" => listing::list(session).await?,
            "describe" => describe(session).await?,
            "delete" => deletion::delete(session).await?,
            "reset-offsets" => reset::reset(session).await?,
            _ => offset_deletion::delete_start_offsets(session).await?,
        }
        // This is the exit code.
        Ok(0)
    })
    .await
}

async fn describe(session: &Session<'_>) -> Outcome {
    let names = session.chosen_groups().await?;
    let mut described = Vec::from_iter(session.cluster.describe_share_groups(&names).await);
    // Java's order decides which of several failures is reported: the first in the `HashMap` of Kafka's tool.
    sort_as_java_hash_map(&mut described, |(name, _)| name);
    let mut groups = BTreeMap::new();
    for (name, group) in described {
        groups.insert(name, group.map_err(failed_at(Stage::Describe))?);
    }
    // There are three views: the members, the state, and by default the offsets. `offsets` is filled only for
    // the last, so an entry in it selects that view below.
    let mut offsets = BTreeMap::new();
    if !session.has("members") && !session.has("state") {
        for (name, found) in session.cluster.share_offsets(&names).await {
            offsets.insert(name, found.map_err(failed_at(Stage::ReadOffsets))?);
        }
    }
    let mut summaries = Vec::new();
    for (name, group) in &groups {
        let mut summary = session.summary(name, group);
        if let Some(offsets) = offsets.remove(name) {
            let readable = session.readable(name, offsets);
            summary["offsets"] = print_offsets(session, name, readable).await?.into();
        } else {
            report_if_dead_or_empty(session, name, group);
            match session.has("members") {
                true => summary["members"] = print_members(session, name, group).into(),
                false => print_state(session, &summary),
            }
        }
        summaries.push(summary);
    }
    session.print_json("groups", summaries);
    Ok(())
}

fn report_if_dead_or_empty(session: &Session<'_>, name: &str, group: &GroupDescription) {
    match session.kind.state(&group.state) {
        "Dead" => session.error(&format!("Share group '{name}' does not exist.")),
        "Empty" => session
            .call
            .out
            .note(&format!("\nShare group '{name}' has no active members.")),
        _ => {}
    }
}

/// Prints the table of offsets, and returns its rows for the JSON output.
async fn print_offsets(
    session: &Session<'_>,
    name: &str,
    mut offsets: Vec<(TopicPartition, ShareOffset)>,
) -> Outcome<Vec<Value>> {
    offsets.sort_by(|(one, _), (other, _)| one.cmp(other));
    let rows = offsets.iter().map(|(partition, it)| {
        json!({
            "group": name,
            "topic": &*partition.topic,
            "partition": partition.partition,
            "leader_epoch": it.leader_epoch,
            "start_offset": it.start_offset,
            "lag": it.lag,
        })
    });
    let mut rows: Vec<Value> = rows.collect();
    lag_seconds::add(session, &mut rows, "start_offset")
        .await
        .map_err(failed_at(Stage::ReadOffsets))?;
    // `fixed` takes a column's title, the key of its value in a row, and its width.
    let mut columns = vec![GROUP, TOPIC, PARTITION];
    if session.has("verbose") {
        columns.push(fixed("LEADER-EPOCH", "leader_epoch", 13));
    }
    columns.push(fixed("START-OFFSET", "start_offset", 13));
    columns.extend(lag_seconds::column(session));
    columns.push(fixed("LAG", "lag", 0));
    match rows.is_empty() {
        true => say!(session.call, "\nShare group '{name}' has no offset information."),
        false => session.print_table(&columns, &rows),
    }
    Ok(rows)
}

/// Prints the table of members, and returns its rows for the JSON output.
fn print_members(session: &Session<'_>, name: &str, group: &GroupDescription) -> Vec<Value> {
    let mut members = Vec::from_iter(&group.members);
    members.sort_by_key(|member| &member.member_id);
    let rows = members.into_iter().map(|it| {
        json!({
            "group": name,
            "member_id": it.member_id,
            "host": it.host,
            "client_id": it.client_id,
            "partition_count": it.assignment.len(),
            "epoch": it.epoch,
            "assignment": assignment_json(&it.assignment),
        })
    });
    let rows: Vec<Value> = rows.collect();
    let mut columns = vec![
        GROUP,
        CONSUMER_ID,
        HOST,
        CLIENT_ID,
        fixed("#PARTITIONS", "partition_count", 12),
    ];
    if session.has("verbose") {
        columns.push(fixed("MEMBER-EPOCH", "epoch", 13));
    }
    columns.push(fixed("ASSIGNMENT", "assignment", 0).shown_as(assignment_text));
    if !rows.is_empty() {
        session.print_table(&columns, &rows);
    }
    rows
}

fn print_state(session: &Session<'_>, summary: &Value) {
    let mut columns = vec![GROUP, COORDINATOR, fixed("STATE", "state", 15)];
    if session.has("verbose") {
        columns.push(fixed("GROUP-EPOCH", "group_epoch", 12));
        columns.push(fixed("ASSIGNMENT-EPOCH", "assignment_epoch", 17));
    }
    columns.push(MEMBER_COUNT);
    session.print_table(&columns, std::slice::from_ref(summary));
}
