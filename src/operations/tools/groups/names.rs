//! Parses the group states, group types and partitions that the flags of the group tools name. Pure.

use super::failure::{Failure, Outcome};
use kavka_concepts::TopicPartition;
use kavka_shell::java_style::distinct;

pub(super) const UNKNOWN: &str = "Unknown";
pub(super) const TYPES: [&str; 4] = ["Classic", "Consumer", "Share", "Streams"];

/// Returns the entry of `names` that equals `text` when upper and lower case are ignored, so `share` becomes
/// `Share`. Without such an entry it returns `UNKNOWN`.
pub(super) fn spelled_as(names: &[&'static str], text: &str) -> &'static str {
    let found = names.iter().find(|name| name.eq_ignore_ascii_case(text));
    found.copied().unwrap_or(UNKNOWN)
}

/// True for the states in which a group has no members.
pub fn is_inactive(state: &str) -> bool {
    matches!(state, "Empty" | "Dead")
}

/// Reads a list of states or of types, as `what` says. An empty list stands for all.
pub(super) fn filter_of(what: &str, list: &str, valid: &[&'static str]) -> Outcome<Vec<&'static str>> {
    let names: Vec<_> = parts(list, ',')
        .map(|name| spelled_as(valid, name.trim()))
        .collect();
    match names.contains(&UNKNOWN) {
        true => Err(Failure::Usage(format!(
            "Invalid {what} list '{list}'. Valid are: {}",
            valid.join(", ")
        ))),
        false => Ok(names),
    }
}

/// Splits as Java does, which drops the empty parts at the end.
fn parts(text: &str, separator: char) -> impl Iterator<Item = &str> {
    text.trim_end_matches(separator).split_terminator(separator)
}

/// What the values of a flag such as `--topic` name: `TOPIC:0,1` or a whole topic.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Selection {
    pub(super) partitions: Vec<TopicPartition>,
    pub(super) topics: Vec<String>,
}

impl Selection {
    pub(super) fn of(values: &[String]) -> Outcome<Self> {
        let mut selection = Self::default();
        for value in values {
            if !value.contains(':') {
                selection.topics.push(value.clone());
                continue;
            }
            let [topic, indexes] = parts(value, ':').collect::<Vec<_>>()[..] else {
                let message = format!("Invalid topic arg '{value}', expected topic name and partitions");
                return Err(Failure::Usage(message));
            };
            for index in parts(indexes, ',') {
                let invalid = |_| {
                    Failure::Usage(format!(
                        "Invalid partition '{index}' specified in topic arg '{value}'"
                    ))
                };
                selection
                    .partitions
                    .push(TopicPartition::new(topic, index.parse().map_err(invalid)?));
            }
        }
        selection.topics = distinct(selection.topics);
        Ok(selection)
    }
}

#[cfg(test)]
mod names_test {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn topics_are_named_whole_or_with_partitions() {
        let selection = Selection::of(&["a:2,0,", "b", "b"].map(String::from)).unwrap();
        assert_eq!(
            selection.partitions,
            [2, 0].map(|index| TopicPartition::new("a", index))
        );
        assert_eq!(selection.topics, ["b"]);
        for wrong in ["a:", "a:1:2", "a:x", "a:1,,2", "a:2147483648"] {
            assert!(Selection::of(&[wrong.to_owned()]).is_err(), "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "[a:,0-9ä -]{0,12}") {
            if let Ok(selection) = Selection::of(std::slice::from_ref(&text)) {
                prop_assert_eq!(selection.topics.is_empty(), text.contains(':'));
            }
            prop_assert_eq!(filter_of("types", &text, &TYPES).is_ok(), text.trim_matches(',').is_empty());
        }
    }
}
