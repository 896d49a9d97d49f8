//! Reads and writes Kafka's reassignment JSON.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Value, json};

use crate::partitions::json_file::{JsonFile, Place, duplicates};
use kavka_concepts::TopicPartition;
use kavka_shell::java_style::joined;
use kavka_shell::{Output, ToolResult, fail};

/// In `log_dirs`, this leaves the choice to the broker.
const ANY_LOG_DIR: &str = "any";

/// The brokers of each partition.
pub(super) type Assignment = BTreeMap<TopicPartition, Vec<i32>>;
pub(super) type LogDirs = BTreeMap<Replica, String>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Replica {
    pub(super) broker: i32,
    pub(super) partition: TopicPartition,
}

impl Replica {
    pub(super) fn new(partition: &TopicPartition, broker: i32) -> Self {
        Self {
            broker,
            partition: partition.clone(),
        }
    }
}

impl fmt::Display for Replica {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.partition, self.broker)
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// In the order of the file. Only `--execute` minds a partition that is listed twice.
    pub(super) entries: Vec<(TopicPartition, Vec<i32>)>,
    pub(super) log_dirs: LogDirs,
}

impl Plan {
    pub(super) fn read(path: &str, out: &Output) -> ToolResult<Self> {
        let (plan, warning) = Self::of(&JsonFile::read(path, out)?)?;
        if let Some(warning) = warning {
            out.note(&format!("Warning: {warning}"));
        }
        Ok(plan)
    }

    /// Returns the plan, and a warning about the first field whose name seems mistyped.
    /// Kafka's tool takes a missing field for an empty one, so a mistyped name only gets a warning.
    fn of(file: &JsonFile) -> ToolResult<(Self, Option<String>)> {
        let root = file.root_of_version_1()?;
        let (mut plan, mut warning) = (Self::default(), None::<String>);
        let list = match root.field("partitions") {
            Ok(list) => list,
            Err(missing) => return Ok((plan, Some(missing.to_string()))),
        };
        list.each(|entry| {
            if warning.is_none()
                && let Some(key) = entry.similar_key("log_dirs")
            {
                let ignored = entry.error(&format!("has \"{key}\", which is ignored. Write \"log_dirs\""));
                warning = Some(ignored.to_string());
            }
            plan.add(entry)
        })?;
        Ok((plan, warning))
    }

    fn add(&mut self, entry: &Place<'_>) -> ToolResult {
        let partition = entry.partition()?;
        let brokers: Vec<i32> = entry.field("replicas")?.each(Place::number)?;
        if let Some(list) = entry.optional("log_dirs")? {
            let paths = list.each(Place::text)?;
            if paths.len() != brokers.len() {
                let (found, needed) = (paths.len(), brokers.len());
                return Err(list.error(&format!(
                    "must have one entry for each of the {needed} replicas of {partition}, but has {found}"
                )));
            }
            for (broker, path) in brokers.iter().zip(paths).filter(|(_, path)| *path != ANY_LOG_DIR) {
                self.log_dirs
                    .insert(Replica::new(&partition, *broker), path.to_owned());
            }
        }
        self.entries.push((partition, brokers));
        Ok(())
    }

    pub(super) fn assignment(&self) -> Assignment {
        self.entries.iter().cloned().collect()
    }

    /// The brokers that the plan names, with repetitions.
    pub(super) fn brokers(&self) -> impl Iterator<Item = i32> {
        self.entries.iter().flat_map(|(_, brokers)| brokers).copied()
    }

    pub(super) fn check_for_execution(&self) -> ToolResult {
        if self.entries.is_empty() {
            fail!("Partition reassignment list cannot be empty");
        }
        if let Some((partition, _)) = self.entries.iter().find(|(_, brokers)| brokers.is_empty()) {
            fail!("Partition replica list cannot be empty, but that of {partition} is");
        }
        let repeated = duplicates(self.entries.iter().map(|(partition, _)| partition));
        if !repeated.is_empty() {
            fail!(
                "Partition reassignment contains duplicate topic partitions: {}",
                joined(repeated, ",")
            );
        }
        let faults = self.entries.iter().filter_map(|(partition, brokers)| {
            let repeated = duplicates(brokers);
            if repeated.is_empty() {
                return None;
            }
            Some(format!(
                "{partition} contains multiple entries for {}",
                joined(repeated, ",")
            ))
        });
        let faults = joined(faults, ". ");
        if !faults.is_empty() {
            fail!("Partition replica lists may not contain duplicate entries: {faults}");
        }
        Ok(())
    }
}

/// The JSON is written by hand, so that its keys are in the order of Kafka's tool.
pub(super) fn to_text(assignment: &Assignment, log_dirs: &LogDirs) -> String {
    let entries = assignment.iter().map(|(partition, brokers)| {
        format!(
            r#"{{"topic":{},"partition":{},"replicas":{},"log_dirs":{}}}"#,
            json!(&*partition.topic),
            partition.partition,
            json!(brokers),
            paths(partition, brokers, log_dirs)
        )
    });
    format!(r#"{{"version":1,"partitions":[{}]}}"#, joined(entries, ","))
}

pub(super) fn to_json(assignment: &Assignment, log_dirs: &LogDirs) -> Value {
    let entries = assignment.iter().map(|(partition, brokers)| {
        let (index, paths) = (partition.partition, paths(partition, brokers, log_dirs));
        json!({"topic": &*partition.topic, "partition": index, "replicas": brokers, "log_dirs": paths})
    });
    json!({"version": 1, "partitions": entries.collect::<Vec<_>>()})
}

fn paths(partition: &TopicPartition, brokers: &[i32], log_dirs: &LogDirs) -> Value {
    let path = |broker: &i32| log_dirs.get(&Replica::new(partition, *broker));
    brokers
        .iter()
        .map(|broker| path(broker).map_or(ANY_LOG_DIR, String::as_str))
        .collect()
}

#[cfg(test)]
mod plan_test {
    use super::*;

    fn parsed(text: &str) -> ToolResult<(Plan, Option<String>)> {
        Plan::of(&JsonFile::parse("f", text)?.0)
    }

    #[test]
    fn both_printed_forms_are_read_back() {
        let partition = TopicPartition::new("a", 3);
        let plan = Plan {
            entries: vec![(partition.clone(), vec![2, 1])],
            log_dirs: [(Replica::new(&partition, 1), "/a \"b\"".to_owned())].into(),
        };
        let assignment = plan.assignment();
        for text in [
            to_text(&assignment, &plan.log_dirs),
            to_json(&assignment, &plan.log_dirs).to_string(),
        ] {
            assert_eq!(parsed(&text).unwrap().0, plan);
        }
    }

    #[test]
    fn mistyped_optional_fields_get_a_warning() {
        let text = r#"{"partitions": [{"topic": "a", "partition": 0, "replicas": [1], "logDirs": ["/a"]}]}"#;
        let expected = r#"In f, partitions[0] has "logDirs", which is ignored. Write "log_dirs"."#;
        assert_eq!(parsed(text).unwrap().1.unwrap(), expected);
        let warning = parsed(r#"{"topics": []}"#).unwrap().1.unwrap();
        assert_eq!(warning, r#"f lacks the field "partitions"."#);
    }
}
