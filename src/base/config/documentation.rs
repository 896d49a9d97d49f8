//! The texts with which DescribeConfigs explains keys (KIP-569). They are in `documentation.tsv`. Pure.

use std::sync::LazyLock;

use super::definition::topic_synonyms;
use super::{ConfigDefinition, support};

/// Each pattern with its text. A pattern is a key, in which `*` stands for any text. A line of the file has
/// patterns separated by spaces, a tab, and their text.
static TEXTS: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    let lines = include_str!("documentation.tsv").lines();
    let rows = lines.filter_map(|line| line.split_once('\t'));
    let mut texts: Vec<_> = rows
        .flat_map(|(keys, text)| keys.split(' ').map(move |key| (key, text)))
        .collect();
    // A node's key that gives a topic's key its default shares that key's text.
    for key in ConfigDefinition::topic().keys() {
        if let Some(text) = find(&texts, key.name) {
            texts.extend(topic_synonyms(key.name).iter().map(|synonym| (*synonym, text)));
        }
    }
    // The first match counts, so exact names go before the patterns with a star.
    texts.sort_by_key(|(pattern, _)| pattern.contains('*'));
    texts
});

/// Explains a key of a node, a topic, a group or a subscription to client metrics.
pub fn of(name: &str) -> Option<&'static str> {
    find(&TEXTS, support::without_listener_prefix(name).unwrap_or(name))
}

fn find(texts: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    let found = texts.iter().find(|(pattern, _)| match pattern.split_once('*') {
        Some((start, end)) => name.starts_with(start) && name.ends_with(end),
        None => *pattern == name,
    });
    found.map(|(_, text)| *text)
}

#[cfg(test)]
mod documentation_test {
    use super::*;

    #[test]
    fn every_public_key_is_explained() {
        let scopes = [
            ConfigDefinition::broker(),
            ConfigDefinition::broker_dynamic_only(),
            ConfigDefinition::topic(),
            ConfigDefinition::group(),
        ];
        let keys = scopes.into_iter().flat_map(ConfigDefinition::keys);
        let missing: Vec<_> = keys
            .filter(|key| !key.is_internal && of(key.name).is_none())
            .collect();
        assert!(missing.is_empty(), "{missing:?}");
        assert_eq!(of("log.segment.bytes"), of("segment.bytes"));
        assert_eq!(of("listener.name.a.max.connections"), of("max.connections"));
        assert_eq!(of("unknown"), None);
    }
}
