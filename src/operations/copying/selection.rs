//! Chooses topics and groups by names and patterns, and warns of patterns that look like mistakes. Pure.

use std::collections::BTreeSet;

use regex::Regex;

use crate::schemas::finding::SCHEMAS_TOPIC;
use kavka_cluster_client::Properties;
use kavka_cluster_client::mirror_state::STATE_TOPIC;
use kavka_config::ConfigError;
use kavka_protocol::internal_topics::{REMOTE_LOG_METADATA_TOPIC, is_internal};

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
    /// `key` names the setting or the flag in an error.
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
        let compile = |text: &str| {
            // The names of topics are ASCII, and the program has no tables for these classes beyond that.
            let expression = text.replace(r"\d", "[0-9]").replace(r"\w", "[0-9A-Za-z_]");
            match Regex::new(&format!("^(?s:{expression})$")) {
                Ok(regex) => Ok((text.to_owned(), regex)),
                Err(_) => {
                    let meant = respelled(text).unwrap_or_else(|| ".*".to_owned());
                    let expected =
                        format!("expected a name or a regular expression, such as orders.* or {meant}");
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

    /// Names the entries that are probably not meant as they are read. `key` is the setting or the flag.
    pub fn warnings(&self, key: &str) -> Vec<String> {
        self.expressions
            .iter()
            .filter_map(|(text, _)| of_pattern(key, text))
            .collect()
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

/// Such a topic is never copied or restored.
pub fn is_reserved(name: &str) -> bool {
    is_internal(name) || [STATE_TOPIC, SCHEMAS_TOPIC, REMOTE_LOG_METADATA_TOPIC].contains(&name)
}

impl Selection {
    /// Reads the keys `topics`, `groups`, `topics.exclude` and `groups.exclude`.
    pub fn new(properties: &Properties) -> Result<Self, ConfigError> {
        Ok(Self {
            topics: Choice::new(properties, "topics")?,
            groups: Choice::new(properties, "groups")?,
        })
    }

    /// Names the patterns that are probably not meant as they are read.
    pub fn warnings(&self) -> Vec<String> {
        [
            self.topics.included.warnings("topics"),
            self.topics.excluded.warnings("topics.exclude"),
            self.groups.included.warnings("groups"),
            self.groups.excluded.warnings("groups.exclude"),
        ]
        .concat()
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

/// The regular expression for a pattern that looks like a shell's, such as `orders.*` for `orders*`.
fn respelled(pattern: &str) -> Option<String> {
    let (mut meant, mut last) = (String::new(), None);
    for letter in pattern.chars() {
        // Behind a dot, a class or a group, these signs are meant as in a regular expression.
        let follows_name = last.is_none_or(|it| it == '?' || (it != '.' && is_name_letter(it)));
        match letter {
            '*' if follows_name => meant.push_str(".*"),
            '?' if follows_name => meant.push('.'),
            '\\' => return None,
            letter => meant.push(letter),
        }
        last = Some(letter);
    }
    (meant != pattern).then_some(meant)
}

/// The warning about one entry of a list of patterns. `key` names the setting or the flag.
fn of_pattern(key: &str, pattern: &str) -> Option<String> {
    // The name of a group may hold any character.
    let is_of_topics = !key.contains("groups");
    let advice =
        if pattern.contains(" #") || pattern.contains("\t#") || (is_of_topics && pattern.contains('#')) {
            "includes the comment. Put that on a line of its own".to_owned()
        } else if pattern.contains([' ', '\t', ';']) && (is_of_topics || pattern.contains('*')) {
            "is one pattern. Put commas between several".to_owned()
        } else if pattern.starts_with('!') {
            "leaves nothing out, because ! has no special meaning here".to_owned()
        } else {
            format!(
                "is a regular expression, in which * and ? apply only to the character before them. \
             For what it would match in a shell, write '{}'",
                respelled(pattern)?
            )
        };
    Some(format!("In {key}, '{pattern}' {advice}."))
}

#[cfg(test)]
mod selection_test {
    use super::*;

    #[test]
    fn pattern_of_a_shell_gets_its_right_spelling() {
        for (pattern, expected) in [
            ("orders*", "write 'orders.*'"),
            ("a.*-eu-??", "write 'a.*-eu-..'"),
            ("a*|b*", "write 'a.*|b.*'"),
            ("pii.* # stays", "comment"),
            ("a b", "commas"),
            ("!a", "leaves nothing out"),
        ] {
            assert!(
                of_pattern("topics", pattern).unwrap().contains(expected),
                "{pattern}"
            );
        }
        for pattern in [
            "a", ".*", "a.*?", "a[0-9]*", r"a\d*", "a(-eu)?", "(?i)a", "my group",
        ] {
            assert_eq!(of_pattern("groups", pattern), None);
        }
    }
}
