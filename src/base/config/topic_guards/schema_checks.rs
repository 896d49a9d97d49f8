//! Reads the lists of the topics whose records are checked against their schemas. Pure.

use std::collections::BTreeMap;

use super::{covers, entries_of, is_purged_by_streams};
use crate::{ConfigError, KafkaConfig};

/// Each key about the checks begins like this.
pub const CHECK_PREFIX: &str = "kavka.schema.check.";
pub const CHECK_LISTS: [&str; 8] = [
    "kavka.schema.check.keys.count",
    "kavka.schema.check.keys.id",
    "kavka.schema.check.keys.full",
    "kavka.schema.check.values.count",
    "kavka.schema.check.values.id",
    "kavka.schema.check.values.full",
    "kavka.schema.check.exempt",
    "kavka.schema.check.record.names",
];

/// What is checked of a topic's keys, or of its values. The default is nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CheckMode {
    pub reads_payloads: bool,
    pub refuses_ids: bool,
    pub refuses_payloads: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicChecks {
    /// The mode of the keys, and that of the values.
    pub modes: [CheckMode; 2],
    /// True if the topic also takes the schemas of subjects that are named after a record.
    pub has_record_names: bool,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct CheckLists {
    /// The entries of each list, in the order of `CHECK_LISTS`.
    entries: [Vec<String>; CHECK_LISTS.len()],
    /// This is never checked, because no schema could be registered then.
    registry_topic: String,
}

impl CheckLists {
    pub(crate) fn of(config: &KafkaConfig) -> Result<Self, ConfigError> {
        let mut lists = Self {
            registry_topic: config.get("kavka.schema.registry.topic")?,
            ..Self::default()
        };
        for (key, entries) in CHECK_LISTS.into_iter().zip(&mut lists.entries) {
            *entries = entries_of(config.original(key).unwrap_or_default());
        }
        Ok(lists)
    }

    /// The key and the entries of each list that has any.
    pub fn by_key(&self) -> BTreeMap<String, Vec<String>> {
        let lists = CHECK_LISTS
            .into_iter()
            .zip(&self.entries)
            .filter(|(_, it)| !it.is_empty());
        BTreeMap::from_iter(lists.map(|(key, entries)| (key.to_owned(), entries.clone())))
    }

    /// The entries of the lists that ask for a check.
    pub fn checking_entries(&self) -> impl Iterator<Item = &String> {
        let [modes @ .., _exempt, _record_names] = &self.entries;
        modes.iter().flatten()
    }

    /// Returns `None` if nothing of the topic is checked. A prefix passes over the topics that the cluster,
    /// a registry or Kafka Streams keeps for itself, because their records have formats of their own.
    pub fn for_topic(&self, topic: &str) -> Option<TopicChecks> {
        let [modes @ .., exempt, record_names] = &self.entries;
        let has = |list: &[String]| list.iter().any(|entry| covers(entry, topic));
        if !modes.iter().any(|list| has(list)) || has(exempt) || topic == self.registry_topic {
            return None;
        }
        let needs_name =
            topic.starts_with('_') || topic.ends_with("-changelog") || is_purged_by_streams(topic);
        let [key_count, key_id, key_full, count, id, full] = modes.each_ref().map(|list| match needs_name {
            true => list.iter().any(|entry| entry == topic),
            false => has(list),
        });
        let mode = |count: bool, id: bool, full: bool| CheckMode {
            reads_payloads: count || full,
            refuses_ids: id || full,
            refuses_payloads: full,
        };
        let modes = [mode(key_count, key_id, key_full), mode(count, id, full)];
        (modes != <[CheckMode; 2]>::default()).then(|| TopicChecks {
            modes,
            has_record_names: has(record_names),
        })
    }
}

/// Checks a stored key that begins with [`CHECK_PREFIX`]. A misspelled one is refused, because its writer
/// would feel safe.
pub fn check_list_key(key: &str) -> Result<(), ConfigError> {
    if !CHECK_LISTS.contains(&key) {
        let lists = CHECK_LISTS.join(", ");
        let message = format!("{key} is not one of the lists of checked topics, which are {lists}.");
        return Err(ConfigError::rule(message));
    }
    Ok(())
}

#[cfg(test)]
mod schema_checks_test {
    use super::*;

    #[test]
    fn lists_add_up_and_a_prefix_passes_over_topics_with_formats_of_their_own() {
        let config = KafkaConfig::development_with(&[
            ("kavka.schema.check.values.id", "*"),
            ("kavka.schema.check.values.count", "shop.*"),
            (
                "kavka.schema.check.values.full",
                "shop.orders, app-x-changelog, schemas",
            ),
            ("kavka.schema.check.keys.count", "shop.orders"),
            ("kavka.schema.check.exempt", "shop.raw*"),
            ("kavka.schema.registry.topic", "schemas"),
        ]);
        let lists = config.unwrap().schema_checks;
        let spell = |mode: CheckMode| match (mode.reads_payloads, mode.refuses_ids, mode.refuses_payloads) {
            (false, false, false) => "-",
            (true, false, false) => "count",
            (false, true, false) => "id",
            (true, true, false) => "id and count",
            _ => "full",
        };
        for (topic, expected) in [
            ("other", Some(["-", "id"])),
            ("shop.carts", Some(["-", "id and count"])),
            ("shop.orders", Some(["count", "full"])),
            ("app-x-changelog", Some(["-", "full"])),
            ("shop.raw.1", None),
            ("shop.app-x-changelog", None),
            ("shop.app-x-repartition", None),
            ("__consumer_offsets", None),
            ("schemas", None),
        ] {
            let modes = lists.for_topic(topic).map(|it| it.modes.map(spell));
            assert_eq!(modes, expected, "{topic}");
        }
    }

    #[test]
    fn list_that_would_check_nothing_is_refused() {
        assert!(KafkaConfig::development_with(&[("kavka.schema.check.values.full", "*.orders")]).is_err());
        assert!(check_list_key("kavka.schema.check.value.full").is_err());
        assert!(check_list_key("kavka.schema.check.values.full").is_ok());
    }
}
