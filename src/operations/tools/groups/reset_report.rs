//! Prints what `--reset-offsets` has planned and done, in the order and the words of Kafka's tools.
//!
//! Consumer, share and streams groups each have a tool of their own, so the output depends on `session.kind`.
//! A column is `fixed(title, key in the JSON row, least width)`.

use serde_json::{Value, json};

use super::failure::{Failure, Outcome};
use super::plan::Offsets;
use super::plan_file;
use super::session::{Kind, Session};
use super::table::{PARTITION, TOPIC, fixed, widest};
use kavka_cluster_client::{ByPartition, ClusterError};
use kavka_concepts::TopicPartition;
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_shell::java_style::{distinct, list, sort_by_partition_hash};
use kavka_shell::say;

/// What the planning has found out about a group, apart from its new offsets.
pub(super) enum Remark {
    /// The group has members, and is in this state.
    Active(&'static str),
    /// The streams group does not read all the named partitions.
    OtherTopics,
    NotInFile,
    Unreadable(TopicPartition, ClusterError),
    NoStartOffset(TopicPartition),
    /// The log of this partition cannot be read, so the reset fails. Kafka's error names no partition.
    NoLog(TopicPartition),
    OutsideLog {
        partition: TopicPartition,
        asked: i64,
        nearest: i64,
    },
    /// These partitions have no record that is as new as the wanted time.
    WithoutRecord(Vec<TopicPartition>),
}

pub(super) fn print_remarks(session: &Session<'_>, group: &str, remarks: Vec<Remark>) {
    let call = session.call;
    for remark in remarks {
        match remark {
            Remark::Active(state) => session.error(&format!(
                "Assignments can only be reset if the group '{group}' is inactive, but the current state is \
                 {state}."
            )),
            Remark::OtherTopics => session.error(&format!(
                "One or more topics are not part of the group '{group}'."
            )),
            Remark::NotInFile => session.error(&format!("No reset plan for group {group} found.")),
            Remark::Unreadable(partition, error) => session.report_unreadable(group, &partition, &error),
            Remark::NoStartOffset(partition) => call.out.note(&format!(
                "Warning: {partition} has no start offset yet, and is left out."
            )),
            Remark::NoLog(partition) => call.out.note(&format!("The log of {partition} cannot be read.")),
            Remark::OutsideLog {
                partition,
                asked,
                nearest,
            } => call.out.note(&format!(
                "Warning: {partition} has no offset {asked}. The nearest is {nearest}."
            )),
            Remark::WithoutRecord(mut partitions) => {
                sort_by_partition_hash(&mut partitions, |partition| partition);
                for TopicPartition { topic, partition } in partitions {
                    let warning = format!(
                        "Warn: Partition {partition} from topic {topic} is empty. Falling back to latest \
                         known offset."
                    );
                    // With `--export`, stdout is the CSV file, so the warning must stay out of stdout.
                    match session.has("export") {
                        true => call.out.note(&warning),
                        false => say!(call, "\n{warning}"),
                    }
                }
            }
        }
    }
}

/// Fails if the coordinator has refused the new offset of any partition.
pub(super) fn report_refusals(session: &Session<'_>, group: &str, results: &ByPartition<()>) -> Outcome {
    let mut results = Vec::from_iter(results);
    sort_by_partition_hash(&mut results, |(partition, _)| partition);
    results.retain(|(_, result)| result.is_err());
    let Some((_, Err(error))) = results.first() else {
        return Ok(());
    };
    let partitions = list(results.iter().map(|(partition, _)| partition));
    let mut message = format!("Failed altering group offsets for the following partitions: {partitions}");
    match session.kind {
        Kind::Share => message = format!("{error} {message}"),
        _ => session
            .call
            .out
            .note(&format!("The coordinator of {group} has answered: {error}")),
    }
    Err(Failure::Thrown(message))
}

pub(super) fn print_plans(session: &Session<'_>, mut plans: Vec<(&String, Offsets)>) {
    let call = session.call;
    if session.kind == Kind::Share {
        plans.retain(|(_, offsets)| !offsets.is_empty());
    }
    sort_as_java_hash_map(&mut plans, |(name, _)| name);
    if session.has("export") && !call.out.is_json() {
        return print_csv(session, &plans);
    }
    let mut rows: Vec<Value> = Vec::new();
    for (group, offsets) in &plans {
        for (TopicPartition { topic, partition }, offset) in offsets {
            let topic: &str = topic;
            rows.push(json!({"group": group, "topic": topic, "partition": partition, "new_offset": offset}));
        }
    }
    if call.out.is_json() {
        call.out
            .json(&json!({"executed": session.has("execute"), "offsets": rows}));
    } else if plans.is_empty() {
        say!(call);
    } else if session.kind == Kind::Streams {
        let (group, topic) = (fixed("GROUP", "group", 30), fixed("TOPIC", "topic", 30));
        session.print_table(
            &[group, topic, PARTITION, fixed("NEW-OFFSET", "new_offset", 15)],
            &rows,
        );
    } else {
        let group = fixed("GROUP", "group", widest(plans.iter().map(|(name, _)| *name), 15));
        session.print_table(
            &[group, TOPIC, PARTITION, fixed("NEW-OFFSET", "new_offset", 0)],
            &rows,
        );
    }
}

/// Prints the file of `--export`, after a warning for each name that a spreadsheet would change.
fn print_csv(session: &Session<'_>, plans: &[(&String, Offsets)]) {
    let call = session.call;
    // The lines name their group, unless exactly one `--group` was given.
    let has_group_column = call.flags.texts("group").len() != 1;
    let mut csv = String::new();
    let mut names: Vec<&str> = Vec::new();
    for (group, offsets) in plans {
        let group_cell = has_group_column.then_some(group.as_str());
        for (partition, offset) in offsets {
            csv += &plan_file::line(group_cell, partition, *offset);
            names.extend(group_cell);
            names.push(&partition.topic);
        }
    }
    names.retain(|name| plan_file::is_changed_by_spreadsheets(name));
    for name in distinct(names) {
        call.out.warn(&format!(
            "A spreadsheet takes the name {name:?} for a formula or a number, and Kafka's format cannot \
             mark it as text. Import its column as text."
        ));
    }
    call.out.line(&csv);
}
