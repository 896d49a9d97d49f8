//! The cluster-wide settings by which an operator guards topics against their clients.
//!
//! An *entry* of a list of topics is a topic's name, or a prefix with `*` after it.

pub mod protected_topics;
pub mod schema_checks;
pub mod topic_rules;

use crate::ConfigError;
use crate::value::split_list;

/// True if `entry` names the topic `name`. If `name` is an entry too, true if `entry` makes it needless.
pub fn covers(entry: &str, name: &str) -> bool {
    match entry.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => entry == name,
    }
}

fn entries_of(list: &str) -> Vec<String> {
    let mut entries = split_list(list);
    entries.retain(|entry| !entry.is_empty());
    entries
}

/// Refuses an entry that no topic could match, because its writer would feel safe.
pub fn check_entries(key: &str, list: &str) -> Result<(), ConfigError> {
    let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    for entry in entries_of(list) {
        if !entry.strip_suffix('*').unwrap_or(&entry).chars().all(is_legal) {
            let expected = "Each entry must be the name of a topic, or a prefix with * after it";
            return Err(ConfigError::invalid(key, entry, expected));
        }
    }
    Ok(())
}

/// A join on a foreign key has two repartition topics with other names, in capitals unless the join is named.
fn is_purged_by_streams(topic: &str) -> bool {
    let has = |part: &str| topic.to_ascii_lowercase().contains(part);
    topic.ends_with("-repartition")
        || (topic.ends_with("-topic")
            && (has("-subscription-registration-") || has("-subscription-response-")))
}
