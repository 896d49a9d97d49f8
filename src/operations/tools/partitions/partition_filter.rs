//! Selects the partitions that `get-offsets` asks about. Pure.

use std::ops::Range;

use regex::bytes::Regex;

use kavka_config::value::split_at_commas;
use kavka_shell::java_style::topic_pattern;
use kavka_shell::{ToolResult, misuse};

#[derive(Debug)]
pub(super) struct PartitionFilter(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    topics: Regex,
    indexes: Indexes,
}

#[derive(Debug)]
enum Indexes {
    Listed(Vec<i32>),
    Between(Range<i32>),
}

const ALL_INDEXES: Indexes = Indexes::Between(0..i32::MAX);

impl PartitionFilter {
    /// Reads `--topic-partitions`, such as `a:1,b:0-3,c,:5-`.
    pub(super) fn of_rules(rules: &str) -> ToolResult<Self> {
        let rules = split_at_commas(rules).map(Rule::parse);
        Ok(Self(rules.collect::<Result<_, _>>()?))
    }

    /// Reads `--topic` and `--partitions`.
    pub(super) fn of_topics(pattern: Option<&str>, partitions: Option<&str>) -> ToolResult<Self> {
        let list = partitions.unwrap_or_default();
        let indexes = if list.trim_matches(',').is_empty() {
            ALL_INDEXES
        } else if let Ok(indexes) = split_at_commas(list)
            .map(str::parse)
            .collect::<Result<Vec<i32>, _>>()
        {
            Indexes::Listed(indexes)
        } else {
            misuse!(
                "--partitions expects a comma separated list of numeric partition ids, but received: {list}"
            )
        };
        let topics = topic_pattern(pattern.unwrap_or(".*"))?;
        Ok(Self(vec![Rule { topics, indexes }]))
    }

    /// Returns a test for the indexes of this topic's partitions.
    pub(super) fn for_topic(&self, topic: &str) -> impl Fn(i32) -> bool {
        let rules: Vec<&Rule> = self
            .0
            .iter()
            .filter(|rule| rule.topics.is_match(topic.as_bytes()))
            .collect();
        move |index| {
            rules.iter().any(|rule| match &rule.indexes {
                Indexes::Listed(indexes) => indexes.contains(&index),
                Indexes::Between(range) => range.contains(&index),
            })
        }
    }
}

impl Rule {
    fn parse(rule: &str) -> ToolResult<Self> {
        let (topics, indexes) = rule.split_once(':').unwrap_or((rule, ""));
        let Some(indexes) = Indexes::parse(indexes) else {
            misuse!("Invalid rule specification: {rule}. Write TOPIC, TOPIC:INDEX or TOPIC:FIRST-END.");
        };
        let topics = topic_pattern(if topics.is_empty() { ".*" } else { topics })?;
        Ok(Self { topics, indexes })
    }
}

impl Indexes {
    /// Reads `INDEX` or `FIRST-END`, where each bound may be left out. An empty text stands for all indexes.
    fn parse(text: &str) -> Option<Self> {
        // `parse` alone would accept a sign.
        let number = |digits: &str| match digits.bytes().all(|byte| byte.is_ascii_digit()) {
            true => digits.parse::<i32>().ok(),
            false => None,
        };
        match text.split_once('-') {
            Some((first, end)) => {
                let first = if first.is_empty() { 0 } else { number(first)? };
                let end = if end.is_empty() { i32::MAX } else { number(end)? };
                Some(Self::Between(first..end))
            }
            None if text.is_empty() => Some(ALL_INDEXES),
            None => Some(Self::Listed(vec![number(text)?])),
        }
    }
}

#[cfg(test)]
mod partition_filter_test {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ranges_exclude_their_end() {
        let filter = PartitionFilter::of_rules("a:1,b:1-3,c.*:3-,:-1,d,").unwrap();
        for (topic, expected) in [
            ("a", &[0, 1][..]),
            ("ab", &[0]),
            ("b", &[0, 1, 2]),
            ("cc", &[0, 3, 4]),
            ("d", &[0, 1, 2, 3, 4]),
        ] {
            let is_selected = filter.for_topic(topic);
            let selected: Vec<i32> = (0..5).filter(|index| is_selected(*index)).collect();
            assert_eq!(selected, expected, "{topic}");
        }
    }

    #[test]
    fn wrong_rules_are_refused() {
        for rule in ["a:b", "a:1:2", "a:1-2-3", "a:+1", "a:99999999999", "(:1"] {
            assert!(PartitionFilter::of_rules(rule).is_err(), "{rule}");
        }
    }

    proptest! {
        #[test]
        fn no_text_causes_a_panic(text in "[a:,0-9(*\\\\ä\"-]{0,12}") {
            let _ = PartitionFilter::of_rules(&text);
            let _ = PartitionFilter::of_topics(Some(&text), Some(&text));
        }
    }
}
