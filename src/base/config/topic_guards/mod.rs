//! The cluster-wide settings by which an operator guards topics against their clients.
//!
//! An *entry* of a list of topics is a topic's name, or a prefix with `*` after it.

pub mod protected_topics;
pub mod schema_checks;
pub mod spelling;
pub mod topic_rules;

use std::collections::BTreeSet;

use self::spelling::{Names, check_entry, check_expression};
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

/// Refuses what is misspelled in `text`, if `key` is a guard that takes the names of topics. What `stored`
/// has too passes, so that an old mistake does not keep anybody from adding to its list.
pub fn check_spelling(key: &str, text: &str, stored: &str) -> Result<(), ConfigError> {
    if key == topic_rules::NAME_PATTERN && text != stored {
        return check_expression(text.trim(), Names::Topics)
            .map_err(|it| ConfigError::invalid(key, text, it));
    }
    if key == protected_topics::PROTECTED_TOPICS || schema_checks::CHECK_LISTS.contains(&key) {
        let stored = BTreeSet::from_iter(entries_of(stored));
        for entry in entries_of(text).iter().filter(|it| !stored.contains(*it)) {
            check_entry(entry, Names::Topics).map_err(|it| ConfigError::invalid(key, entry, it))?;
        }
    }
    Ok(())
}

/// A join on a foreign key has two repartition topics with other names, in capitals unless the join is named.
pub fn is_purged_by_streams(topic: &str) -> bool {
    let has = |part: &str| topic.to_ascii_lowercase().contains(part);
    topic.ends_with("-repartition")
        || (topic.ends_with("-topic")
            && (has("-subscription-registration-") || has("-subscription-response-")))
}

#[cfg(test)]
mod topic_guards_test {
    use std::collections::BTreeMap;

    use super::protected_topics::PROTECTED_TOPICS;
    use super::topic_rules::{Measure, NAME_PATTERN, TopicRules};
    use super::*;
    use crate::{KafkaConfig, dynamic_config, warnings};

    const CHECKED: &str = "kavka.schema.check.values.full";
    const MISSPELLED: [(&str, &str, &str); 3] = [
        (PROTECTED_TOPICS, "orders,shop-.*", "Write 'shop-*'"),
        (CHECKED, "orders,shop-.+", "Write 'shop-*'"),
        (NAME_PATTERN, "orders|shop-*", "Write 'orders|shop-.*'"),
    ];

    #[test]
    fn guard_in_the_other_language_stops_a_start_only_in_the_file() {
        let (file, none) = (KafkaConfig::development_defaults().unwrap(), BTreeMap::new());
        let stored = BTreeMap::from(MISSPELLED.map(|(key, text, _)| (key.to_owned(), text.to_owned())));
        let now = dynamic_config::effective(&file, &stored, &none).config;
        assert!(now.schema_checks.for_topic("orders").is_some());
        assert!(
            TopicRules::of(&file, &stored)
                .broken_by("other", Measure::Name)
                .is_some()
        );
        dynamic_config::validate_change(&now, &stored, false).unwrap();
        let warnings = warnings::stored::of_node(&file, &now);
        for (key, text, advice) in MISSPELLED {
            let error = KafkaConfig::development_with(&[(key, text)]).unwrap_err();
            assert!(error.to_string().contains(advice), "{error}");
            assert!(
                warnings
                    .iter()
                    .any(|it| it.starts_with(key) && it.contains(advice)),
                "{warnings:?}"
            );
        }
    }

    #[test]
    fn stored_mistake_does_not_stop_an_addition() {
        assert!(check_spelling(PROTECTED_TOPICS, "shop-.*,com.example.*", "shop-.*").is_ok());
        assert!(check_spelling(PROTECTED_TOPICS, "shop-.*,pii-.*", "shop-.*").is_err());
    }
}
