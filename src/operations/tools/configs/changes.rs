//! Reads the configs that `configs --alter` is to add and to delete. Pure.
//!
//! No message repeats a value, since it may be a password.

use std::collections::BTreeMap;

use kavka_shell::{ToolResult, fail};

const BRACKETS: [char; 2] = ['[', ']'];

pub(super) struct Changes {
    pub(super) added: BTreeMap<String, String>,
    pub(super) deleted: Vec<String>,
}

impl Changes {
    pub(super) fn new(added: BTreeMap<String, String>, lists_to_delete: &[String]) -> ToolResult<Self> {
        let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "$._-".contains(letter);
        if let Some(key) = added.keys().find(|key| !key.chars().all(is_legal)) {
            fail!("Invalid character found for config key: {key}");
        }
        let deleted = entries(lists_to_delete)
            .map(|key| trimmed(key).to_owned())
            .collect();
        Ok(Self { added, deleted })
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.deleted.iter().chain(self.added.keys()).map(String::as_str)
    }
}

/// The entries of a flag that takes lists with commas, and may be repeated.
pub(super) fn entries(lists: &[String]) -> impl Iterator<Item = &str> {
    let entries = lists.iter().flat_map(|list| list.split(','));
    entries.filter(|entry| !entry.is_empty())
}

/// Reads `a=1,b=[2,3]`. A value with further brackets is refused, because Kafka's tool would drop them.
pub(super) fn parse_added(text: &str, mut warn: impl FnMut(&str)) -> ToolResult<BTreeMap<String, String>> {
    let mut added = BTreeMap::new();
    for pair in split_outside_brackets(text.trim_end_matches(','), ',') {
        let [key, value] = split_outside_brackets(pair, '=')[..] else {
            fail!(
                "Invalid entity config: all configs to be added must be in the format \"key=val\", or \
                 \"key=[val1,val2]\" for a value with a comma or an equals sign."
            );
        };
        let (key, value) = (trimmed(key), trimmed(value));
        let inner = value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if inner.unwrap_or(value).contains(BRACKETS) {
            fail!(
                "The value of {key} has brackets within it, which --add-config cannot carry. Use --add-config-file."
            );
        }
        let value = trimmed(&value.replace(BRACKETS, "")).to_owned();
        if added.insert(key.to_owned(), value).is_some() {
            warn(&format!("Warning: only the last value of {key} is used."));
        }
    }
    Ok(added)
}

/// A separator is inside brackets if the next bracket after it is a closing one.
fn split_outside_brackets(text: &str, separator: char) -> Vec<&str> {
    // The text is scanned from its end, so `]` begins the inside and `[` ends it.
    let mut is_inside = false;
    let (mut parts, mut part_end) = (Vec::new(), text.len());
    for (index, letter) in text.char_indices().rev() {
        if BRACKETS.contains(&letter) {
            is_inside = letter == ']';
        }
        if letter == separator && !is_inside {
            parts.push(&text[index + separator.len_utf8()..part_end]);
            part_end = index;
        }
    }
    parts.push(&text[..part_end]);
    parts.reverse();
    parts
}

/// Java trims only ASCII, and a password may end with other white space.
fn trimmed(text: &str) -> &str {
    text.trim_matches(|letter| letter <= ' ')
}

#[cfg(test)]
mod changes_test {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn brackets_hold_commas_and_equals_signs() {
        let added = parse_added(" a = 1,b=[x=2, 3] ,c=,", |warning| panic!("{warning}")).unwrap();
        let expected = [("a", "1"), ("b", "x=2, 3"), ("c", "")];
        assert_eq!(
            added,
            expected
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into()
        );
        for text in ["", "a", "a=1,2", "a=b=c", "a=1,,b=2"] {
            assert!(parse_added(text, |_| {}).is_err(), "{text}");
        }
    }

    #[test]
    fn brackets_within_a_value_are_refused() {
        let refusal = parse_added("a=x[0-9]", |_| {}).unwrap_err().to_string();
        assert!(
            refusal.contains("--add-config-file") && !refusal.contains("0-9"),
            "{refusal}"
        );
    }

    proptest! {
        #[test]
        fn values_in_brackets_are_read_as_written(
            configs in prop::collection::btree_map("[a-z.]{1,5}", "[aä,=]{0,8}", 1..5),
        ) {
            let pairs = Vec::from_iter(configs.iter().map(|(key, value)| format!("{key}=[{value}]")));
            prop_assert_eq!(parse_added(&pairs.join(","), |_| {}).unwrap(), configs);
        }

        #[test]
        fn no_text_causes_a_panic(text in r"[aä,= \[\]]{0,20}|.{0,20}") {
            let _ = parse_added(&text, |_| {}).and_then(|added| Changes::new(added, &[text]));
        }
    }
}
