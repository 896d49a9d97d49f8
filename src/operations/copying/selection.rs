//! Chooses topics and groups by names and patterns. Pure.

use std::collections::BTreeSet;

use regex::Regex;

use crate::schemas::finding::SCHEMAS_TOPIC;
use kavka_cluster_client::Properties;
use kavka_concepts::OwnTopic;
use kavka_config::ConfigError;
use kavka_config::topic_guards::spelling::{Misspelling, Names, check_expression};

/// The topics that brokers and their vendors keep for themselves begin like this.
const INTERNAL_PREFIXES: [&str; 4] = ["__", "_confluent-", "_confluent_", "_redpanda."];

/// Names and regular expressions, with commas between them. An expression must match a whole name.
#[derive(Debug, Clone, Default)]
pub struct Patterns {
    names: BTreeSet<String>,
    expressions: Vec<(String, Regex)>,
}

/// The topics and groups that are copied.
#[derive(Clone)]
pub struct Selection {
    topics: Choice,
    groups: Choice,
}

#[derive(Clone)]
struct Choice {
    included: Patterns,
    excluded: Patterns,
}

impl Patterns {
    /// `key` is the setting or the flag. The patterns are for topics, unless it speaks of groups.
    pub fn new(key: &str, list: &str) -> Result<Self, ConfigError> {
        // The comma of a count, as in `a{1,3}`, parts nothing.
        let mut is_in_count = false;
        let parts = list.split(|letter| {
            is_in_count = letter == '{' || (is_in_count && letter != '}');
            letter == ',' && !is_in_count
        });
        let texts = parts
            .map(|part| part.trim().trim_matches(['"', '\'']))
            .filter(|text| !text.is_empty());
        let names = if key.contains("groups") {
            Names::Free
        } else {
            Names::Topics
        };
        let texts = texts.map(|text| match check_expression(text, names) {
            Ok(()) => Ok(text),
            Err(Misspelling::Several) => Err(ConfigError::invalid(key, text, "Put commas between patterns")),
            Err(mistake) => Err(ConfigError::invalid(key, text, mistake)),
        });
        let texts = texts.collect::<Result<Vec<_>, _>>()?.into_iter();
        let compile = |text: &str| {
            // The names of topics are ASCII, and the program has no tables for these classes beyond that.
            let expression = text.replace(r"\d", "[0-9]").replace(r"\w", "[0-9A-Za-z_]");
            match Regex::new(&format!("^(?s:{expression})$")) {
                Ok(regex) => Ok((text.to_owned(), regex)),
                Err(_) => {
                    let expected = "expected a name or a regular expression, such as orders.*";
                    Err(ConfigError::invalid(key, text, expected))
                }
            }
        };
        let (names, expressions): (Vec<_>, Vec<_>) = texts.partition(|text| text.chars().all(is_name_letter));
        Ok(Self {
            names: names.into_iter().map(str::to_owned).collect(),
            expressions: expressions.into_iter().map(compile).collect::<Result<_, _>>()?,
        })
    }

    pub fn matches(&self, name: &str) -> bool {
        self.names(name) || self.expressions.iter().any(|(_, regex)| regex.is_match(name))
    }

    /// True if the list has this very name.
    pub fn names(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    pub fn exact_names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str)
    }

    /// The entries that match none of `names`, which are sorted.
    pub fn all_unmatched(&self, names: &[&str]) -> Vec<&str> {
        let exact = self
            .exact_names()
            .filter(|name| names.binary_search(name).is_err());
        let expressions = self
            .expressions
            .iter()
            .filter(|(_, regex)| !names.iter().any(|name| regex.is_match(name)));
        exact.chain(expressions.map(|(text, _)| text.as_str())).collect()
    }

    pub fn unmatched(&self, names: &[&str]) -> Option<&str> {
        self.all_unmatched(names).first().copied()
    }
}

impl Choice {
    fn new(properties: &Properties, key: &str) -> Result<Self, ConfigError> {
        let patterns = |key: &str, default| Patterns::new(key, properties.text(key).unwrap_or(default));
        Ok(Self {
            included: patterns(key, ".*")?,
            excluded: patterns(&format!("{key}.exclude"), "")?,
        })
    }

    fn has(&self, name: &str) -> bool {
        self.included.matches(name) && !self.excluded.matches(name)
    }
}

/// Such a topic is never copied or restored. A registry's topic of another name is copied like any other,
/// since that may be the only copy of its schemas.
pub fn is_reserved(name: &str) -> bool {
    OwnTopic::of(name, []).is_some()
}

impl Selection {
    /// Reads the keys `topics`, `groups`, `topics.exclude` and `groups.exclude`.
    pub fn new(properties: &Properties) -> Result<Self, ConfigError> {
        Ok(Self {
            topics: Choice::new(properties, "topics")?,
            groups: Choice::new(properties, "groups")?,
        })
    }

    /// True if topics are only left out, and not chosen by name.
    pub fn begins_with_all(&self) -> bool {
        self.topics.included.matches("")
    }

    /// Unlike `has_topic`, this goes by the patterns alone.
    pub fn matches_topic(&self, name: &str) -> bool {
        self.topics.has(name)
    }

    /// A vendor's topic is copied only if `topics` has its very name.
    pub fn has_topic(&self, name: &str) -> bool {
        let is_vendors = INTERNAL_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            && !name.starts_with("_confluent-ksql-");
        !is_reserved(name) && self.topics.has(name) && (!is_vendors || self.topics.included.names(name))
    }

    /// Only the very name counts, since a pattern such as `_.*` is not meant for the schemas.
    pub fn excludes_schemas(&self) -> bool {
        self.topics.excluded.names(SCHEMAS_TOPIC)
    }

    /// All chosen groups, unless a pattern chooses some.
    pub fn named_groups(&self) -> Option<Vec<String>> {
        let Choice { included, excluded } = &self.groups;
        let names = included.exact_names().filter(|name| self.has_group(name));
        let excludes_all = excluded.expressions.iter().any(|(text, _)| text == ".*");
        (included.expressions.is_empty() || excludes_all).then(|| names.map(str::to_owned).collect())
    }

    pub fn group_patterns(&self) -> &Patterns {
        &self.groups.included
    }

    pub fn topic_patterns(&self) -> &Patterns {
        &self.topics.included
    }

    pub fn has_group(&self, name: &str) -> bool {
        self.groups.has(name)
    }
}

fn is_name_letter(letter: char) -> bool {
    letter.is_alphanumeric() || "._-".contains(letter)
}
