//! The tool `consumer-groups`, and how it describes classic and consumer groups.
//!
//! Each row of a table is a JSON object, which also serves `--output json`. A column, whether of `fixed` or
//! of `growing` width, is given by its title, its key in that object and its least width.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use clap::Command;
use serde_json::{Value, json};

use super::failure::{Failure, Outcome, Stage, failed_at};
use super::logs::{Logs, Wanted};
use super::session::{Kind, Session, run_session};
use super::table::{
    CLIENT_ID, CONSUMER_ID, COORDINATOR, Column, GROUP, HOST, MEMBER_COUNT, PARTITION, TOPIC, TRAILING_SPACE,
    assignment_json, assignment_text, fixed, growing, or_blank,
};
use super::{deletion, lag_seconds, listing, offset_deletion, reset, syntax};
use kavka_cluster_client::admin::group_members::{GroupDescription, GroupMember, is_consumer_protocol};
use kavka_cluster_client::admin::groups::CommittedOffset;
use kavka_cluster_client::{ClusterResult, take_group};
use kavka_concepts::TopicPartition;
use kavka_concepts::subscription_regex::SubscriptionRegex;
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_shell::flags::{optional_value, value};
use kavka_shell::{Call, Syntax, Tool, ToolResult, say};

pub(super) const TOOL: Tool = Tool {
    name: "consumer-groups",
    classes: &[
        "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
        "kafka.admin.ConsumerGroupCommand",
    ],
    summary: "lists, describes and deletes consumer groups, and resets their offsets",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

type Groups = BTreeMap<String, GroupDescription>;
type Committed = BTreeMap<TopicPartition, CommittedOffset>;

fn flags(command: Command) -> Command {
    syntax::common_flags(command, Kind::Consumer).args([
        optional_value(
            "type",
            "TYPE,...",
            "With --list, shows the type and filters by it: classic or consumer.",
        ),
        value(
            "validate-regex",
            "REGEX",
            "Says whether a consumer could subscribe to this regular expression.",
        ),
    ])
}

async fn run(call: &Call) -> ToolResult {
    let action = call
        .flags
        .exactly_one(&[&syntax::ACTIONS[..], &["validate-regex"]].concat())?;
    syntax::check(&call.flags, Kind::Consumer)?;
    syntax::require(&call.flags, "type", &["list"])?;
    if let Some(regex) = call.flags.text("validate-regex")? {
        validate(call, regex);
        return Ok(());
    }
    if action == "reset-offsets" && !call.flags.has("dry-run") && !call.flags.has("execute") {
        call.out
            .note("WARN: No action will be performed as the --execute option is missing.");
    }
    run_session(call, Kind::Consumer, async |session| {
        match action {
            "list" => listing::list(session).await?,
            "describe" => describe(session).await?,
            "delete" => deletion::delete(session).await?,
            "reset-offsets" => reset::reset(session).await?,
            _ => offset_deletion::delete_committed(session).await?,
        }
        let exit_code = 0;
        Ok(exit_code)
    })
    .await
}

fn validate(call: &Call, regex: &str) {
    let error = SubscriptionRegex::new(regex).err().map(|error| error.to_string());
    match &error {
        None => say!(call, "The regular expression `{regex}` is valid."),
        Some(error) => call
            .out
            .problem(&format!("The regular expression `{regex}` is invalid: {error}.")),
    }
    if call.out.is_json() {
        call.out.json(&json!({"regex": regex, "error": error}));
    }
}

/// Fails for a classic group of something other than consumers, such as Connect's workers.
pub(super) fn check_protocol(stage: Stage, name: &str, group: &GroupDescription) -> Outcome {
    match is_consumer_protocol(&group.protocol_type) {
        true => Ok(()),
        false => Err(Failure::OtherProtocol {
            stage,
            group: name.to_owned(),
            protocol: group.protocol_type.clone(),
        }),
    }
}

async fn read_groups(session: &Session<'_>) -> Outcome<Groups> {
    let names = session.chosen_groups().await?;
    let mut described = Vec::from_iter(session.cluster.describe_consumer_groups(&names).await);
    // Java's order decides which of several failures is reported: the first in the `HashMap` of Kafka's tool.
    sort_as_java_hash_map(&mut described, |(name, _)| name);
    let mut groups = Groups::new();
    for (name, group) in described {
        let group = group.map_err(failed_at(Stage::Describe))?;
        check_protocol(Stage::Describe, &name, &group)?;
        groups.insert(name, group);
    }
    Ok(groups)
}

async fn describe(session: &Session<'_>) -> Outcome {
    let groups = read_groups(session).await?;
    // There are three views: the members, the state, and by default the offsets.
    let shows_offsets = !session.has("members") && !session.has("state");
    // In the view of the offsets, each group has an entry here. In the other views, none has.
    let mut offsets = match shows_offsets {
        true => offset_rows(session, &groups)
            .await
            .map_err(failed_at(Stage::ReadOffsets))?,
        false => BTreeMap::new(),
    };
    lag_seconds::add(session, offsets.values_mut().flatten(), "current_offset")
        .await
        .map_err(failed_at(Stage::ReadOffsets))?;
    let mut summaries = Vec::new();
    for (name, group) in &groups {
        remark_on_state(session, name, group);
        let exists = session.kind.state(&group.state) != "Dead";
        let mut summary = session.summary(name, group);
        if let Some(rows) = offsets.remove(name) {
            if exists && !rows.is_empty() {
                print_offsets(session, &rows);
            }
            summary["offsets"] = rows.into();
        } else if session.has("members") {
            summary["members"] = print_members(session, name, group).into();
        } else if exists {
            print_state(session, &summary);
        }
        if exists {
            summaries.push(summary);
        }
    }
    session.print_json("groups", summaries);
    Ok(())
}

/// Prints a remark unless the group is stable. With JSON output, only a missing group gets one.
fn remark_on_state(session: &Session<'_>, name: &str, group: &GroupDescription) {
    let (out, state) = (&session.call.out, session.kind.state(&group.state));
    let is_text = !out.is_json();
    match state {
        "Dead" => session.error(&format!("Consumer group '{name}' does not exist.")),
        "Stable" => {}
        "Empty" if is_text => out.note(&format!("\nConsumer group '{name}' has no active members.")),
        _ if is_text => out.note(&format!("\nWarning: Consumer group '{name}' is rebalancing.")),
        _ => {}
    }
}

async fn offset_rows(session: &Session<'_>, groups: &Groups) -> ClusterResult<BTreeMap<String, Vec<Value>>> {
    let names: Vec<String> = groups.keys().cloned().collect();
    let mut found = session.cluster.offsets_of_groups(&names).await;
    let mut committed: Vec<Committed> = Vec::new();
    for name in &names {
        let offsets = take_group(&mut found, name)?;
        // `readable` reports the partitions that have an error, and leaves them out.
        committed.push(Committed::from_iter(session.readable(name, offsets)));
    }
    let assigned = groups
        .values()
        .flat_map(|group| &group.members)
        .flat_map(|it| &it.assignment);
    let partitions = assigned.chain(committed.iter().flat_map(Committed::keys));
    let logs = Logs::read(&session.cluster, partitions, Wanted::ENDS).await?;
    let rows = groups.iter().zip(&committed);
    rows.map(|((name, group), committed)| Ok((name.clone(), rows_of(name, group, committed, &logs)?)))
        .collect()
}

/// The member with the most partitions comes first, and the partitions without a member come last.
fn rows_of(
    name: &str,
    group: &GroupDescription,
    committed: &Committed,
    logs: &Logs,
) -> ClusterResult<Vec<Value>> {
    let mut members: Vec<&GroupMember> = group.members.iter().collect();
    members.sort_by_key(|member| Reverse(member.assignment.len()));
    let assigned: HashSet<&TopicPartition> = members.iter().flat_map(|it| &it.assignment).collect();
    let owned = members
        .iter()
        .flat_map(|member| member.assignment.iter().map(|it| (it, Some(*member))));
    let unowned = committed
        .keys()
        .filter(|it| !assigned.contains(it))
        .map(|it| (it, None));
    let rows = owned.chain(unowned).map(|(partition, member)| {
        let (commit, end) = (committed.get(partition), logs.end(partition)?);
        Ok(json!({
            "group": name,
            "topic": &*partition.topic,
            "partition": partition.partition,
            "leader_epoch": commit.map(|it| it.leader_epoch).filter(|epoch| *epoch >= 0),
            "current_offset": commit.map(|it| it.offset),
            "log_end_offset": end,
            "lag": end.zip(commit).map(|(end, it)| end.saturating_sub(it.offset)),
            "member_id": member.map(|it| &it.member_id),
            "host": member.map(|it| &it.host),
            "client_id": member.map(|it| &it.client_id),
        }))
    });
    rows.collect()
}

fn print_offsets(session: &Session<'_>, rows: &[Value]) {
    let mut columns = vec![GROUP, TOPIC, PARTITION];
    if session.has("verbose") {
        columns.push(fixed("LEADER-EPOCH", "leader_epoch", 15));
    }
    columns.extend([
        fixed("CURRENT-OFFSET", "current_offset", 15),
        fixed("LOG-END-OFFSET", "log_end_offset", 15),
        fixed("LAG", "lag", 15),
    ]);
    columns.extend(lag_seconds::column(session));
    columns.extend([CONSUMER_ID, HOST, fixed("CLIENT-ID", "client_id", 0)]);
    session.print_table(&columns, rows);
}

/// Prints the table of members, and returns its rows for the JSON output.
fn print_members(session: &Session<'_>, name: &str, group: &GroupDescription) -> Vec<Value> {
    let rows = group.members.iter().map(|it| {
        json!({
            "group": name,
            "member_id": it.member_id,
            "instance_id": it.instance_id,
            "host": it.host,
            "client_id": it.client_id,
            "partition_count": it.assignment.len(),
            "epoch": it.epoch,
            "assignment": assignment_json(&it.assignment),
            "target_epoch": group.assignment_epoch,
            "target_assignment": it.target_assignment.as_ref().map(assignment_json),
            "upgraded": it.is_upgraded,
        })
    });
    let rows: Vec<Value> = rows.collect();
    session.print_table(&member_columns(session, group), &rows);
    rows
}

fn member_columns(session: &Session<'_>, group: &GroupDescription) -> Vec<Column> {
    let has_instance = group
        .members
        .iter()
        .any(|it| it.instance_id.as_ref().is_some_and(|id| !id.is_empty()));
    let mut columns = vec![GROUP, CONSUMER_ID];
    if has_instance {
        columns.push(growing("GROUP-INSTANCE-ID", "instance_id", 17).shown_as(or_blank));
    }
    columns.extend([HOST, CLIENT_ID, fixed("#PARTITIONS", "partition_count", 15)]);
    if session.has("verbose") {
        let show = |assignment: &Value| {
            let text = assignment_text(assignment);
            if text.is_empty() { "-".to_owned() } else { text }
        };
        columns.extend([
            fixed("CURRENT-EPOCH", "epoch", 15),
            growing("CURRENT-ASSIGNMENT", "assignment", 20).shown_as(show),
            fixed("TARGET-EPOCH", "target_epoch", 15),
            growing("TARGET-ASSIGNMENT", "target_assignment", 20).shown_as(show),
        ]);
        // Only a group that is half way between the two protocols gets this column.
        let has_member = |is_upgraded| group.members.iter().any(|it| it.is_upgraded == Some(is_upgraded));
        if has_member(true) && has_member(false) {
            columns.push(fixed("UPGRADED", "upgraded", 0));
        }
    } else {
        columns.push(TRAILING_SPACE);
    }
    columns
}

fn print_state(session: &Session<'_>, summary: &Value) {
    let mut columns = vec![
        GROUP,
        COORDINATOR,
        fixed("ASSIGNMENT-STRATEGY", "assignor", 20),
        fixed("STATE", "state", 20),
    ];
    if session.has("verbose") {
        columns.push(fixed("GROUP-EPOCH", "group_epoch", 15));
        columns.push(fixed("TARGET-ASSIGNMENT-EPOCH", "assignment_epoch", 25));
    }
    columns.push(MEMBER_COUNT);
    session.print_table(&columns, std::slice::from_ref(summary));
}
