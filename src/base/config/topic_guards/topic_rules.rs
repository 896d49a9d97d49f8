//! Reads the rules for topics, and says which of them a topic or a change breaks. Pure.
//!
//! The cluster's default config replaces the value in a node's file. Whoever calls this knows which topics
//! are exempt.

use std::collections::BTreeMap;

use regex::bytes::{Regex, RegexBuilder};

use super::is_purged_by_streams;
use crate::value::{self, split_list};
use crate::{ConfigDefinition, ConfigError, KafkaConfig};

/// The key of each rule begins like this.
pub const RULE_PREFIX: &str = "kavka.topic.";
pub const MIN_REPLICAS: &str = "kavka.topic.min.replicas";
pub const MAX_PARTITIONS: &str = "kavka.topic.max.partitions";
pub const MAX_RETENTION: &str = "kavka.topic.max.retention.ms";
pub const NAME_PATTERN: &str = "kavka.topic.name.pattern";
const KEYS: [&str; 4] = [MIN_REPLICAS, MAX_PARTITIONS, MAX_RETENTION, NAME_PATTERN];
/// The time for a match grows only with this and with the length of the name.
const PATTERN_BYTES_MAX: usize = 256 << 10;
const FOR_EVER: i64 = i64::MAX;

/// What one rule asks about. Of two measures for the same rule, the greater has the greater number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Measure {
    Name,
    Replicas(usize),
    Partitions(usize),
    RetentionMs(i64),
}

impl Measure {
    /// Kafka Streams and Connect must keep their state, so the retention of a compacted topic counts as 0. So
    /// does that of a topic which Streams purges by itself.
    pub fn retention(topic: &str, cleanup_policy: &str, retention_ms: i64) -> Self {
        let policies = split_list(cleanup_policy);
        let has = |policy: &str| policies.iter().any(|it| it == policy);
        Self::RetentionMs(match retention_ms {
            _ if has("compact") || is_purged_by_streams(topic) => 0,
            0.. if has("delete") => retention_ms,
            _ => FOR_EVER,
        })
    }

    fn is_worse_than(self, other: Self) -> bool {
        match self {
            Self::Replicas(_) => self < other,
            _ => self > other,
        }
    }
}

#[derive(Debug)]
pub struct TopicRules {
    settings: BTreeMap<String, String>,
    pattern: Option<Regex>,
}

impl TopicRules {
    /// `cluster_default` holds the stored default configs of all brokers. Apache Kafka stores any value, so
    /// an invalid one is passed over.
    pub fn of(file: &KafkaConfig, cluster_default: &BTreeMap<String, String>) -> Self {
        let mut settings = BTreeMap::new();
        for key in KEYS {
            let levels = [cluster_default, file.file_properties()];
            let mut values = levels.into_iter().filter_map(|level| level.get(key));
            if let Some(text) = values.find(|text| check_rule(key, text).is_ok())
                && !text.trim().is_empty()
            {
                settings.insert(key.to_owned(), text.trim().to_owned());
            }
        }
        let pattern = settings.get(NAME_PATTERN).and_then(|text| compile(text).ok());
        Self { settings, pattern }
    }

    /// The key and the value of each rule that is in force.
    pub fn settings(&self) -> &BTreeMap<String, String> {
        &self.settings
    }

    /// Returns the key of the rule, if the topic breaks it.
    pub fn broken_by(&self, topic: &str, measure: Measure) -> Option<&'static str> {
        let limit = |key: &str| self.settings.get(key)?.parse::<i64>().ok();
        let (key, is_broken) = match measure {
            Measure::Name => (NAME_PATTERN, !self.pattern.as_ref()?.is_match(topic.as_bytes())),
            Measure::Replicas(count) => (MIN_REPLICAS, (count as i64) < limit(MIN_REPLICAS)?),
            Measure::Partitions(count) => (MAX_PARTITIONS, count as i64 > limit(MAX_PARTITIONS)?),
            Measure::RetentionMs(ms) => (MAX_RETENTION, ms > limit(MAX_RETENTION)?),
        };
        is_broken.then_some(key)
    }

    /// The message for a client, if the topic would break a rule, and be further from it than `before`. A new
    /// topic has no `before`.
    pub fn refusal(&self, topic: &str, before: Option<Measure>, after: Measure) -> Option<String> {
        let key = self.broken_by(topic, after)?;
        if before.is_some_and(|before| !after.is_worse_than(before)) {
            return None;
        }
        let harm = match after {
            Measure::Name => "its name does not match that regular expression".to_owned(),
            Measure::Replicas(count) => format!("it would have {count} replica(s)"),
            Measure::Partitions(count) => format!("it would have {count} partitions"),
            Measure::RetentionMs(FOR_EVER) => "it would keep its records for ever".to_owned(),
            Measure::RetentionMs(ms) => format!("it would have retention.ms={ms}"),
        };
        let value = self.settings.get(key)?;
        Some(format!(
            "The topic {topic} is refused by the rule {key}={value}, because {harm}."
        ))
    }
}

/// Returns the key of the rule, if `message` is from [`TopicRules::refusal`]. Other refusals have the same
/// error code.
pub fn rule_named_in(message: &str) -> Option<&'static str> {
    KEYS.into_iter()
        .find(|key| message.contains(&format!(" the rule {key}=")))
}

/// Checks a key that begins with [`RULE_PREFIX`]. A misspelled one is refused, because its writer would feel
/// safe.
pub fn check_rule(key: &str, text: &str) -> Result<(), ConfigError> {
    let Some(definition) = ConfigDefinition::broker().get(key) else {
        let message = format!("{key} is unknown. The rules for topics are {}.", KEYS.join(", "));
        return Err(ConfigError::rule(message));
    };
    value::parse(definition, text)?;
    if key == NAME_PATTERN
        && let Err(error) = compile(text.trim())
    {
        // The lines before the last one only repeat the pattern.
        let error = error.to_string();
        let cause = error.lines().last().unwrap_or_default();
        let expected = format!("It must be a regular expression in RE2's syntax ({cause})");
        return Err(ConfigError::invalid(key, text, expected));
    }
    Ok(())
}

/// The expression matches only a whole name, and names have only ASCII.
fn compile(pattern: &str) -> Result<Regex, regex::Error> {
    let build = |text: &str| {
        RegexBuilder::new(text)
            .unicode(false)
            .size_limit(PATTERN_BYTES_MAX)
            .build()
    };
    // `a)|(b` would be valid within the parentheses.
    build(pattern).and_then(|_| build(&format!(r"\A(?:{pattern})\z")))
}

#[cfg(test)]
mod topic_rules_test {
    use super::Measure::*;
    use super::*;

    fn rules(file: &[(&str, &str)], cluster: &[(&str, &str)]) -> TopicRules {
        let cluster = cluster
            .iter()
            .map(|(key, text)| (key.to_string(), text.to_string()));
        TopicRules::of(&KafkaConfig::development_with(file).unwrap(), &cluster.collect())
    }

    #[test]
    fn change_is_refused_only_if_it_ends_beyond_a_rule_and_further_from_it() {
        let rules = rules(&[(MIN_REPLICAS, "3"), (MAX_PARTITIONS, "10")], &[]);
        for (before, after, rule) in [
            (None, Replicas(3), None),
            (None, Replicas(2), Some(MIN_REPLICAS)),
            (Some(Replicas(4)), Replicas(3), None),
            (Some(Replicas(1)), Replicas(2), None),
            (Some(Replicas(2)), Replicas(2), None),
            (Some(Replicas(2)), Replicas(1), Some(MIN_REPLICAS)),
            (None, Partitions(10), None),
            (Some(Partitions(11)), Partitions(12), Some(MAX_PARTITIONS)),
            (None, RetentionMs(FOR_EVER), None),
            (None, Name, None),
        ] {
            let refusal = rules.refusal("t", before, after);
            assert_eq!(refusal.map(|it| rule_named_in(&it).unwrap()), rule, "{after:?}");
        }
    }

    #[test]
    fn retention_counts_unless_the_topic_is_compacted_or_purged() {
        for (topic, policy, ms, counted) in [
            ("t", "delete", 5, 5),
            ("t", "delete", -1, FOR_EVER),
            ("t", "", 5, FOR_EVER),
            ("t", "compact", -1, 0),
            ("t", "delete, compact", 5, 0),
            ("app-x-repartition", "delete", -1, 0),
        ] {
            assert_eq!(Measure::retention(topic, policy, ms), RetentionMs(counted));
        }
    }

    #[test]
    fn pattern_matches_whole_names_and_a_valid_one_of_the_cluster_wins() {
        let file = [(NAME_PATTERN, r"a|b\.\w+")];
        let allows = |cluster: &[(&str, &str)], name| rules(&file, cluster).broken_by(name, Name).is_none();
        assert!(allows(&[], "a") && allows(&[], "b.X_1") && !allows(&[], "ax") && !allows(&[], "xb.c"));
        assert!(allows(&[(NAME_PATTERN, "c")], "c") && allows(&[(NAME_PATTERN, "")], "c"));
        assert!(!allows(&[(NAME_PATTERN, "(")], "c"));
    }

    #[test]
    fn bad_rule_is_refused() {
        for (key, text) in [
            (NAME_PATTERN, "*.orders"),
            (NAME_PATTERN, "a)|(b"),
            (NAME_PATTERN, "(?!tmp).*"),
            (NAME_PATTERN, "((a{99}){99}){99}"),
            (MIN_REPLICAS, "0"),
            (MAX_RETENTION, "7d"),
        ] {
            assert!(check_rule(key, text).is_err(), "{text}");
            assert!(KafkaConfig::development_with(&[(key, text)]).is_err(), "{text}");
        }
        assert!(check_rule("kavka.topic.max.partition", "1").is_err());
    }
}
