//! Prints what `--reset-offsets` has planned and done, in the order and the words of Kafka's tools.

use serde_json::{Value, json};

use super::failure::{Failure, Outcome};
use super::plan::Offsets;
use super::plan_file;
use super::session::{Kind, Session};
use super::table::{PARTITION, TOPIC, fixed, widest};
use crate::cluster_client::{ByPartition, ClusterError};
use crate::common::TopicPartition;
use crate::tools::shell::java_style::{distinct, list, sort_as_java_hash_map, sort_by_partition_hash};

/// What the planning has found out about a group, apart from its new offsets.
pub(super) enum Remark {
    /// The group has members, and is in this state.
    Active(&'static str),
    /// The streams group does not read all the named partitions.
    OtherTopics,
    NotInFile,
    Unreadable(TopicPartition, ClusterError),
    NoStartOffset(TopicPartition),
    /// The reset fails at this partition, which the error of Kafka's tool does not name.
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
                    // On stdout it would become a line of the CSV file.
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
    plans.retain(|(_, offsets)| session.kind != Kind::Share || !offsets.is_empty());
    sort_as_java_hash_map(&mut plans, |(name, _)| name);
    let new_offsets = plans
        .iter()
        .flat_map(|(name, offsets)| offsets.iter().map(move |(it, at)| (*name, it, *at)));
    if session.has("export") && !call.out.is_json() {
        // The lines of an export name their group, unless exactly one `--group` was given.
        let names_groups = call.flags.texts("group").len() != 1;
        let names = new_offsets.clone().flat_map(|(group, partition, _)| {
            [names_groups.then_some(group.as_str()), Some(&*partition.topic)]
        });
        for name in distinct(
            names
                .flatten()
                .filter(|name| plan_file::is_changed_by_spreadsheets(name))
                .collect(),
        ) {
            call.out.warn(&format!(
                "A spreadsheet takes the name {name:?} for a formula or a number, and Kafka's format cannot \
                 mark it as text. Import its column as text."
            ));
        }
        let lines = new_offsets.map(|(name, it, at)| plan_file::line(names_groups.then_some(name), it, at));
        return call.out.line(&lines.collect::<String>());
    }
    let rows = new_offsets.map(|(name, it, at)| {
        json!({"group": name, "topic": &*it.topic, "partition": it.partition, "new_offset": at})
    });
    let rows: Vec<Value> = rows.collect();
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
