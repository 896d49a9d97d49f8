//! The tool `streams-groups`, and how it describes streams groups.
//!
//! Each row of a table is a JSON object, which also serves `--output json`.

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
use super::{deletion, lag_seconds, listing, offset_deletion, reset, syntax, topology};
use kavka_cluster_client::admin::groups::CommittedOffset;
use kavka_cluster_client::admin::streams_groups::StreamsGroup;
use kavka_cluster_client::{ByGroup, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_protocol::messages::streams_group_describe_response::{Assignment, TaskIds};
use kavka_shell::flags::{switch, value};
use kavka_shell::java_style::{distinct, joined, sort_by_partition_hash};
use kavka_shell::{Call, Syntax, Tool, ToolResult, say};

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
    // `--delete-internal-topic` is ignored beside the flag for all internal topics, and is then unchecked.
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
        // This is the exit code.
        Ok(0)
    })
    .await
}

/// Returns the exit code, which is 1 if `--topology` finds no description for a group.
async fn describe(session: &Session<'_>) -> Outcome<u8> {
    let names = session.chosen_groups().await?;
    let groups = session
        .cluster
        .describe_streams_groups_with(&names, session.has("topology"))
        .await;
    let has_view = ["topology", "members", "state"]
        .into_iter()
        .any(|view| session.has(view));
    // The offsets are the view that is shown if no flag names another.
    let mut offsets: Option<Offsets> = None;
    if !has_view && groups.values().any(Result::is_ok) {
        offsets = Some(
            Offsets::read(session, &groups)
                .await
                .map_err(failed_at(Stage::ReadLag))?,
        );
    }
    let (mut summaries, mut code) = (Vec::new(), 0);
    for (name, group) in names.iter().filter_map(|name| groups.get_key_value(name)) {
        let group = group
            .as_ref()
            .map_err(|error| Failure::Cluster(Stage::Describe, error.clone()))?;
        let mut summary = summary(name, group);
        if let Some(offsets) = &offsets {
            let mut rows = offsets.rows(name, group)?;
            lag_seconds::add(session, &mut rows, "current_offset")
                .await
                .map_err(failed_at(Stage::ReadLag))?;
            // The rows are those of the members' tasks, so a group without members gets no table.
            if !group.described.members.is_empty() {
                print_offsets(session, &rows);
            }
            summary["offsets"] = rows.into();
        } else if session.has("topology") {
            summary["topology"] = print_topology(session, name, group);
            if summary["topology"].is_null() {
                code = 1;
            }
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
        let committed: &[(TopicPartition, CommittedOffset)] = match self.committed.get(name) {
            Some(Ok(offsets)) => offsets,
            Some(Err(error)) => return Err(Failure::Cluster(Stage::ReadOffsets, error.clone())),
            None => &[],
        };
        let committed: BTreeMap<&TopicPartition, &CommittedOffset> = committed
            .iter()
            .map(|(partition, commit)| (partition, commit))
            .collect();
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

/// The source topics of each subtopology, by its id. Those that Streams has repartitioned come last.
fn topics_by_subtopology(group: &StreamsGroup) -> HashMap<&str, Vec<&str>> {
    let mut topics = HashMap::new();
    for subtopology in group.subtopologies() {
        let repartitioned = subtopology.repartition_source_topics.iter();
        let mut repartitioned: Vec<&str> = repartitioned.map(|topic| topic.name.as_str()).collect();
        sort_as_java_hash_map(&mut repartitioned, |name| name);
        let sources = subtopology.source_topics.iter().map(|name| name.as_str());
        topics.insert(
            subtopology.subtopology_id.as_str(),
            sources.chain(repartitioned).collect(),
        );
    }
    topics
}

/// The partitions that the active tasks read. A task reads the partition with its own index in each source
/// topic of its subtopology.
///
/// Java's order decides which failure among them is reported, so they are sorted as in a `HashMap`.
fn active_partitions(group: &StreamsGroup) -> Vec<TopicPartition> {
    let topics = topics_by_subtopology(group);
    let mut partitions = Vec::new();
    let members = &group.described.members;
    for tasks in members.iter().flat_map(|member| &member.assignment.active_tasks) {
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

/// The arguments of `fixed` and `growing` are a column's title, the key of its value in a row, and its width.
/// A longer value widens a `growing` column. In a `fixed` one it pushes the rest of its line to the right, so
/// the width 0 means no padding.
fn print_offsets(session: &Session<'_>, rows: &[Value]) {
    let mut columns = vec![GROUP, TOPIC, PARTITION];
    columns.extend(lag_seconds::column(session));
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
    if let Some(description) = &described.topology_description {
        if !session.call.out.is_json() {
            session.call.out.line(&topology::text(description));
        }
        return topology::json(description);
    }
    let problem = match described.topology_description_status {
        DESCRIPTION_NOT_STORED => {
            format!("No topology description is stored for streams group '{name}'.")
        }
        DESCRIPTION_ERROR => format!(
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

/// As in `ACTIVE: 0:[0,1]; 1:[2]; STANDBY: 0:[3]; `, with `prefix` before each role.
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

/// Prints the table of members, and returns its rows for the JSON output.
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
            let mut tasks = tasks_text("", &it.assignment);
            if is_verbose {
                tasks += &tasks_text("TARGET-", &it.target_assignment);
            }
            row["tasks"] = tasks.into();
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
        // Kafka's tool calls this an error. The command has not failed, so `session.error` is not used.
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
