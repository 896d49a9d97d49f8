//! The tool `streams-groups`, and how it describes streams groups.

use std::collections::{BTreeMap, HashMap};

use clap::Command;
use serde_json::{Value, json};

use super::failure::{Failure, Outcome, Stage, failed_at};
use super::logs::{Logs, Wanted};
use super::session::{Kind, Session, run_session};
use super::table::{
    CLIENT_ID, COORDINATOR, Column, GROUP, MEMBER_COUNT, PARTITION, TOPIC, coordinator_json,
    coordinator_text, fixed, growing, or_blank, table,
};
use super::{deletion, listing, offset_deletion, reset, syntax, topology};
use crate::cluster_client::admin::groups::CommittedOffset;
use crate::cluster_client::admin::streams_groups::StreamsGroup;
use crate::cluster_client::{ByGroup, ClusterResult};
use crate::common::TopicPartition;
use crate::protocol::messages::streams_group_describe_response::{Assignment, TaskIds};
use crate::stable_sort::CollectByInsert;
use crate::tools::shell::flags::{switch, value};
use crate::tools::shell::java_style::{distinct, joined, sort_as_java_hash_map, sort_by_partition_hash};
use crate::tools::shell::{Call, Syntax, Tool, ToolResult};

pub(super) const TOOL: Tool = Tool {
    name: "streams-groups",
    classes: &["org.apache.kafka.tools.streams.StreamsGroupCommand"],
    summary: "lists, describes and deletes streams groups, and resets their offsets",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

// The values of `topology_description_status` that say why a description is missing.
const DESCRIPTION_NOT_STORED: i8 = 1;
const DESCRIPTION_ERROR: i8 = 2;

fn flags(command: Command) -> Command {
    syntax::common_flags(command, Kind::Streams).args([
        switch(
            "topology",
            "Describes the topology, if the broker stores its description.",
        ),
        value(
            "delete-internal-topic",
            "TOPIC",
            "Deletes this topic after a reset. It may be repeated.",
        ),
        switch(
            "delete-all-internal-topics",
            "Deletes the group's internal topics with it, or after a reset.",
        ),
    ])
}

async fn run(call: &Call) -> ToolResult {
    let (flags, action) = (&call.flags, call.flags.exactly_one(&syntax::ACTIONS)?);
    syntax::check(flags, Kind::Streams)?;
    syntax::require(flags, "dry-run", &["reset-offsets"])?;
    syntax::require(flags, "execute", &["reset-offsets"])?;
    match flags.has("delete-all-internal-topics") {
        true => syntax::require(flags, "delete-all-internal-topics", &["delete", "execute"])?,
        false => syntax::require(flags, "delete-internal-topic", &["execute"])?,
    }
    run_session(call, Kind::Streams, async |session| {
        match action {
            "list" => listing::list(session).await?,
            "describe" => return describe(session).await,
            "delete" => deletion::delete(session).await?,
            "reset-offsets" => reset::reset(session).await?,
            _ => offset_deletion::delete_committed(session).await?,
        }
        Ok(0)
    })
    .await
}

/// Returns the exit code.
async fn describe(session: &Session<'_>) -> Outcome<u8> {
    let names = session.chosen_groups().await?;
    let groups = session
        .cluster
        .describe_streams_groups(&names, session.has("topology"))
        .await;
    let has_view = ["topology", "members", "state"]
        .into_iter()
        .any(|view| session.has(view));
    // The offsets are the view that is shown if no flag names another.
    let offsets = match has_view || groups.values().all(Result::is_err) {
        true => None,
        false => Some(
            Offsets::read(session, &groups)
                .await
                .map_err(failed_at(Stage::ReadLag))?,
        ),
    };
    let (mut summaries, mut code) = (Vec::new(), 0);
    for (name, group) in names.iter().filter_map(|name| groups.get_key_value(name)) {
        let group = group
            .as_ref()
            .map_err(|error| Failure::Cluster(Stage::Describe, error.clone()))?;
        let mut summary = summary(name, group);
        if let Some(offsets) = &offsets {
            let rows = offsets.rows(name, group)?;
            if !group.described.members.is_empty() {
                print_offsets(session, &rows);
            }
            summary["offsets"] = rows.into();
        } else if session.has("topology") {
            summary["topology"] = print_topology(session, name, group);
            // A missing description makes the exit code 1.
            code |= u8::from(summary["topology"].is_null());
        } else if session.has("members") {
            summary["members"] = print_members(session, name, group).into();
        } else {
            print_state(session, name, &summary);
        }
        summaries.push(summary);
    }
    session.print_json("groups", summaries);
    Ok(code)
}

fn summary(name: &str, group: &StreamsGroup) -> Value {
    let described = &group.described;
    json!({
        "group": name,
        "coordinator": coordinator_json(&group.coordinator),
        "assignor": described.assignor_name.as_deref(),
        "state": Kind::Streams.state(&described.group_state),
        "group_epoch": described.group_epoch,
        "assignment_epoch": described.assignment_epoch,
        "member_count": described.members.len(),
    })
}

/// This tool puts no empty line before a table.
fn print_table(session: &Session<'_>, columns: &[Column], rows: &[Value]) {
    if !session.call.out.is_json() {
        session.call.out.print(&table(columns, rows));
    }
}

struct Offsets {
    committed: ByGroup<Vec<(TopicPartition, CommittedOffset)>>,
    logs: Logs,
}

impl Offsets {
    async fn read(session: &Session<'_>, groups: &ByGroup<StreamsGroup>) -> ClusterResult<Self> {
        let names: Vec<String> = groups.keys().cloned().collect();
        let partitions: Vec<TopicPartition> = groups.values().flatten().flat_map(active_partitions).collect();
        let mut committed = ByGroup::new();
        for (name, found) in session.cluster.offsets_of_groups(&names).await {
            let readable = found.map(|offsets| session.readable(&name, offsets));
            committed.insert(name, readable);
        }
        Ok(Self {
            committed,
            logs: Logs::read(&session.cluster, &partitions, Wanted::RANGES).await?,
        })
    }

    fn rows(&self, name: &str, group: &StreamsGroup) -> Outcome<Vec<Value>> {
        let committed = self
            .committed
            .get(name)
            .map(Result::as_ref)
            .transpose()
            .map_err(|error| Failure::Cluster(Stage::ReadOffsets, error.clone()))?;
        let committed: BTreeMap<_, _> = committed
            .into_iter()
            .flatten()
            .map(|(it, commit)| (it, commit))
            .collect_by_insert();
        let rows = active_partitions(group).into_iter().map(|partition| {
            let log = self.logs.range(&partition).map_err(failed_at(Stage::ReadLag))?;
            let commit = committed.get(&partition);
            Ok(json!({
                "group": name,
                "topic": &*partition.topic,
                "partition": partition.partition,
                "current_offset": commit.map(|it| it.offset),
                "leader_epoch": commit.map(|it| it.leader_epoch).filter(|epoch| *epoch >= 0),
                "log_end_offset": log.end,
                "lag": log.end.saturating_sub(commit.map_or(log.start, |it| it.offset)),
            }))
        });
        rows.collect()
    }
}

/// The partitions that the active tasks read.
///
/// Java's order decides which failure among them is reported, and not only how they are printed.
fn active_partitions(group: &StreamsGroup) -> Vec<TopicPartition> {
    let topics = group.subtopologies().map(|it| {
        let mut repartitioned: Vec<&str> = it
            .repartition_source_topics
            .iter()
            .map(|it| it.name.as_str())
            .collect();
        sort_as_java_hash_map(&mut repartitioned, |name| name);
        let sources = it.source_topics.iter().map(|name| name.as_str());
        (it.subtopology_id.as_str(), sources.chain(repartitioned).collect())
    });
    let topics: HashMap<&str, Vec<&str>> = topics.collect();
    let mut partitions = Vec::new();
    for tasks in group
        .described
        .members
        .iter()
        .flat_map(|it| &it.assignment.active_tasks)
    {
        for topic in topics.get(tasks.subtopology_id.as_str()).into_iter().flatten() {
            partitions.extend(
                tasks
                    .partitions
                    .iter()
                    .map(|index| TopicPartition::new(*topic, *index)),
            );
        }
    }
    let mut partitions = distinct(partitions);
    sort_by_partition_hash(&mut partitions, |partition| partition);
    partitions
}

/// A column has a title, the key of its value in a row, and a width. A longer value widens only a `growing`
/// one.
fn print_offsets(session: &Session<'_>, rows: &[Value]) {
    let mut columns = vec![GROUP, TOPIC, PARTITION];
    match session.has("verbose") {
        true => columns.extend([
            fixed("CURRENT-OFFSET", "current_offset", 15),
            fixed("LEADER-EPOCH", "leader_epoch", 15),
            fixed("LOG-END-OFFSET", "log_end_offset", 15),
            fixed("OFFSET-LAG", "lag", 15),
        ]),
        false => columns.push(fixed("OFFSET-LAG", "lag", 0)),
    }
    print_table(session, &columns, rows);
}

/// Returns the description as JSON, or null if there is none.
fn print_topology(session: &Session<'_>, name: &str, group: &StreamsGroup) -> Value {
    let described = &group.described;
    let problem = match (
        &described.topology_description,
        described.topology_description_status,
    ) {
        (Some(description), _) => {
            if !session.call.out.is_json() {
                session.call.out.line(&topology::text(description));
            }
            return topology::json(description);
        }
        (None, DESCRIPTION_NOT_STORED) => {
            format!("No topology description is stored for streams group '{name}'.")
        }
        (None, DESCRIPTION_ERROR) => format!(
            "The broker failed to fetch the topology description for streams group '{name}'. See the broker \
             logs for details."
        ),
        _ => format!(
            "No topology description is available for streams group '{name}' (status: NOT_REQUESTED)."
        ),
    };
    session.error(&problem);
    Value::Null
}

fn roles(assignment: &Assignment) -> [(&'static str, &Vec<TaskIds>); 3] {
    [
        ("active", &assignment.active_tasks),
        ("standby", &assignment.standby_tasks),
        ("warmup", &assignment.warmup_tasks),
    ]
}

fn tasks_json(assignment: &Assignment) -> Value {
    let by_subtopology = |tasks: &[TaskIds]| {
        Value::from_iter(
            tasks
                .iter()
                .map(|it| (it.subtopology_id.as_str(), it.partitions.clone())),
        )
    };
    Value::from_iter(roles(assignment).map(|(role, tasks)| (role, by_subtopology(tasks))))
}

fn tasks_text(prefix: &str, assignment: &Assignment) -> String {
    let roles = roles(assignment)
        .into_iter()
        .filter(|(_, tasks)| !tasks.is_empty());
    let texts = roles.map(|(role, tasks)| {
        let tasks = tasks.iter().map(|it| {
            format!(
                "{}:[{}]; ",
                it.subtopology_id.as_str(),
                joined(&it.partitions, ",")
            )
        });
        format!("{prefix}{}: {}", role.to_ascii_uppercase(), joined(tasks, ""))
    });
    joined(texts, "")
}

/// Returns the rows.
fn print_members(session: &Session<'_>, name: &str, group: &StreamsGroup) -> Vec<Value> {
    let (described, is_verbose) = (&group.described, session.has("verbose"));
    let rows = described.members.iter().map(|it| {
        let mut row = json!({
            "group": name,
            "target_epoch": described.assignment_epoch,
            "topology_epoch": described.topology.as_ref().map(|topology| topology.epoch),
            "member_id": it.member_id.as_str(),
            "protocol": if it.is_classic { "classic" } else { "streams" },
            "epoch": it.member_epoch,
            "process_id": it.process_id.as_str(),
            "client_id": it.client_id.as_str(),
            "assignment": tasks_json(&it.assignment),
            "target_assignment": tasks_json(&it.target_assignment),
        });
        if !session.call.out.is_json() {
            let target = is_verbose.then(|| tasks_text("TARGET-", &it.target_assignment));
            row["tasks"] = (tasks_text("", &it.assignment) + &target.unwrap_or_default()).into();
        }
        row
    });
    let rows: Vec<Value> = rows.collect();
    let (mut columns, member) = (vec![GROUP], growing("MEMBER", "member_id", 15));
    match is_verbose {
        true => columns.extend([
            fixed("TARGET-ASSIGNMENT-EPOCH", "target_epoch", 25),
            fixed("TOPOLOGY-EPOCH", "topology_epoch", 14),
            member,
            fixed("MEMBER-PROTOCOL", "protocol", 15),
            fixed("MEMBER-EPOCH", "epoch", 15),
        ]),
        false => columns.push(member),
    }
    columns.extend([
        growing("PROCESS", "process_id", 15),
        CLIENT_ID,
        fixed("ASSIGNMENTS", "tasks", 0),
    ]);
    if !rows.is_empty() {
        print_table(session, &columns, &rows);
    }
    rows
}

fn print_state(session: &Session<'_>, name: &str, summary: &Value) {
    match summary["state"].as_str() {
        Some("Dead") => session.error(&format!("Streams group '{name}' does not exist.")),
        // It is called an error, but the command has not failed.
        Some("Empty") if !session.call.out.is_json() => {
            say!(
                session.call,
                "\nError: Streams group '{name}' has no active members."
            );
        }
        _ => {}
    }
    let mut columns = vec![
        GROUP,
        COORDINATOR.shown_as(|node| coordinator_text(node, " ")),
        growing("ASSIGNOR", "assignor", 15).shown_as(or_blank),
        fixed("STATE", "state", 25),
    ];
    if session.has("verbose") {
        columns.push(fixed("GROUP-EPOCH", "group_epoch", 15));
        columns.push(fixed("TARGET-ASSIGNMENT-EPOCH", "assignment_epoch", 25));
    }
    columns.push(MEMBER_COUNT);
    print_table(session, &columns, std::slice::from_ref(summary));
}
