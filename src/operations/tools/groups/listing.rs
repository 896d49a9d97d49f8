//! Lists groups: the tool `groups` for all types, and `--list` of the tools for one kind. A column is
//! `fixed(title, key in the JSON row, least width)`.

use clap::Command;
use serde_json::{Value, json};

use super::failure::{Failure, Outcome, Stage, failed_at};
use super::names::{TYPES, UNKNOWN, filter_of, spelled_as};
use super::session::{Kind, Session};
use super::table::{GROUP, TRAILING_SPACE, fixed, table, widest};
use kavka_cluster_client::admin::group_members::is_consumer_protocol;
use kavka_cluster_client::admin::groups::ListedGroup;
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{switch, value};
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "groups",
    classes: &["org.apache.kafka.tools.GroupsCommand"],
    summary: "lists the groups of all types",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

fn flags(command: Command) -> Command {
    let flags = [
        switch("list", "Lists the groups."),
        value(
            "group-type",
            "TYPE",
            "Only groups of this type: classic, consumer, share or streams.",
        ),
        value(
            "protocol",
            "PROTOCOL",
            "Only groups with this protocol type, such as connect.",
        ),
        switch(
            "consumer",
            "Only the groups of consumers, whether classic or not.",
        ),
        switch("share", "Only share groups."),
        switch("streams", "Only streams groups."),
    ];
    command.args(flags).args(broker_flags())
}

async fn run(call: &Call) -> ToolResult {
    let flags = &call.flags;
    flags.exactly_one(&["list"])?;
    // Each of these three switches excludes all other filters.
    for name in ["consumer", "share", "streams"] {
        flags.exclude(name, &["consumer", "share", "streams", "group-type", "protocol"])?;
    }
    let type_switch = ["share", "streams"].into_iter().find(|name| flags.has(name));
    let group_type = flags.text("group-type")?.or(type_switch);
    let group_type = group_type.map(|name| spelled_as(&TYPES, name));
    let protocol = flags.text("protocol")?;
    if group_type == Some(UNKNOWN) {
        misuse!("--group-type must be a valid group type.");
    }
    let mut groups = match call.cluster()?.list_groups().await {
        Ok(groups) => groups,
        Err(error) => {
            call.out
                .problem(&format!("Error while executing groups command : {error}"));
            return Err(ToolError::Exit(1));
        }
    };
    sort_as_java_hash_map(&mut groups, |group| &group.group_id);
    groups.retain(|group| {
        group_type.is_none_or(|wanted| wanted == type_of(group))
            && protocol.is_none_or(|wanted| wanted == group.protocol_type)
            && (!flags.has("consumer") || is_consumer_protocol(&group.protocol_type))
    });
    let rows: Vec<Value> = groups.iter().map(row).collect();
    if call.out.is_json() {
        call.out.json(&json!({"groups": rows}));
        return Ok(());
    }
    // All three columns have one width, which is at least 20.
    let width = widest(groups.iter().flat_map(|it| [&it.group_id, &it.protocol_type]), 20);
    let columns = [
        fixed("GROUP", "group", width),
        fixed("TYPE", "type", width),
        fixed("PROTOCOL", "protocol", width),
        TRAILING_SPACE,
    ];
    // Kafka's tool ends each row with a space, but not the line of titles, so the first such space is cut.
    call.out.print(&table(&columns, &rows).replacen(" \n", "\n", 1));
    Ok(())
}

/// The type as Kafka's tool spells it, such as `Share`, or `UNKNOWN`.
fn type_of(group: &ListedGroup) -> &'static str {
    spelled_as(&TYPES, &group.group_type)
}

fn row(group: &ListedGroup) -> Value {
    json!({
        "group": group.group_id,
        "type": type_of(group),
        "protocol": group.protocol_type,
        "state": group.state,
    })
}

/// `--list` of the tools for consumer, share and streams groups. `session.kind` says which tool is running.
///
/// `--type` and `--state` each filter the groups and add a column. Without them only the names are printed.
/// A flag that the running tool does not declare counts as not given.
pub(super) async fn list(session: &Session<'_>) -> Outcome {
    let (call, kind) = (session.call, session.kind);
    let filter = |name, valid| {
        let list = call.flags.text_if_declared(name).map_err(Failure::of_flag)?;
        filter_of(name, list.unwrap_or_default(), valid)
    };
    let (types, states) = (
        filter("type", &["Classic", "Consumer"][..])?,
        filter("state", kind.states())?,
    );
    let is_wanted = |group: &ListedGroup| {
        (types.is_empty() || types.contains(&type_of(group)))
            && (states.is_empty() || states.contains(&kind.state(&group.state)))
    };
    let has_columns = call.flags.has_if_declared("type") || session.has("state");
    let groups = match has_columns {
        true => session
            .listed(is_wanted)
            .await
            .map_err(failed_at(Stage::ListFiltered))?,
        false => session.all_groups().await?,
    };
    print_list(session, groups, has_columns);
    Ok(())
}

fn print_list(session: &Session<'_>, mut groups: Vec<ListedGroup>, has_columns: bool) {
    let (call, kind) = (session.call, session.kind);
    sort_as_java_hash_map(&mut groups, |group| &group.group_id);
    let rows: Vec<Value> = groups.iter().map(row).collect();
    let names = groups.iter().map(|group| &group.group_id);
    if call.out.is_json() {
        session.print_json("groups", rows);
    } else if !has_columns {
        names.for_each(|name| say!(call, "{name}"));
    } else if kind == Kind::Consumer {
        let (least_width, padding) = (15, 10);
        let mut columns = vec![fixed("GROUP", "group", widest(names, least_width) + padding)];
        if call.flags.has_if_declared("type") {
            columns.push(fixed("TYPE", "type", 20));
        }
        if session.has("state") {
            columns.push(fixed("STATE", "state", 20));
        }
        call.out.print(&table(&columns, &rows));
    } else {
        call.out
            .print(&table(&[GROUP, fixed("STATE", "state", 0)], &rows));
    }
}
