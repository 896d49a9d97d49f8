//! Orders and formats values as Java does, where that shows in the output of Kafka's tools. Pure.

use std::collections::HashSet;
use std::fmt::Display;
use std::hash::Hash;

use regex::bytes::Regex;

use super::{ToolError, ToolResult};
use kavka_concepts::TopicPartition;
use kavka_config::java::java_order::{DEFAULT_CAPACITY, java_hash, sort_by_hash};
use kavka_config::java::java_pattern;

/// `TopicPartition.hashCode`.
pub fn partition_hash(partition: &TopicPartition) -> u32 {
    let hash = partition.partition.cast_unsigned().wrapping_add(31);
    hash.wrapping_mul(31).wrapping_add(java_hash(&partition.topic))
}

/// Puts entries into the order of a `HashMap` whose keys are partitions.
pub fn sort_by_partition_hash<T>(entries: &mut [T], partition: impl Fn(&T) -> &TopicPartition) {
    sort_by_hash(entries, DEFAULT_CAPACITY, |entry| {
        partition_hash(partition(entry))
    });
}

/// Keeps the first of equal values, as a set does.
pub fn distinct<T: Clone + Eq + Hash>(mut values: Vec<T>) -> Vec<T> {
    let mut seen = HashSet::new();
    values.retain(|value| seen.insert(value.clone()));
    values
}

/// The regular expression that Kafka's tools make of a pattern for topics. A comma separates alternatives.
pub fn as_regex(typed: &str) -> String {
    let pattern = typed.trim().replace(',', "|").replace(' ', "");
    pattern.trim_matches(['"', '\'']).to_owned()
}

/// Reads a pattern for whole names of topics as Kafka's tools do.
pub fn topic_pattern(typed: &str) -> ToolResult<Regex> {
    let pattern = &as_regex(typed);
    // A possessive repetition would run as a greedy one. That matches more names, and the caller may be
    // about to delete those topics.
    if java_pattern::has_possessive_repetition(pattern) {
        fail!("{pattern} has a possessive repetition, such as *+ or ++, which kavka does not support.");
    }
    java_pattern::compile_whole(pattern)
        .ok_or_else(|| ToolError::Failed(format!("{pattern} is an invalid regex.")))
}

pub fn joined(values: impl IntoIterator<Item = impl Display>, separator: &str) -> String {
    let texts: Vec<String> = values.into_iter().map(|value| value.to_string()).collect();
    texts.join(separator)
}

/// A collection's `toString`: `[a, b]`.
pub fn list(values: impl IntoIterator<Item = impl Display>) -> String {
    format!("[{}]", joined(values, ", "))
}
