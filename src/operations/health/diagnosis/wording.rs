//! Puts names that others have chosen into sentences, where they must stay text. Pure.

use std::fmt::Display;

pub(super) use kavka_shell::quoting::flag;
use kavka_shell::quoting::is_plain;
use kavka_shell::units::counted;

const NAMES_LISTED_MAX: usize = 5;

/// A name within a sentence. An odd one is quoted, so that it is clear where it ends.
pub(super) fn name(name: &str) -> String {
    match is_plain(name) {
        true => name.to_owned(),
        false => format!("{name:?}"),
    }
}

pub(super) fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Writes "a", "a and b", or "a, b, c, d, e and 7 more".
pub(super) fn listed(items: impl IntoIterator<Item = impl Display>) -> String {
    list_of(items.into_iter().map(|item| item.to_string()).collect())
}

fn list_of(mut items: Vec<String>) -> String {
    if items.len() <= 1 {
        return items.concat();
    }
    // One item beyond the limit is still named, because "1 more" would take its place anyway.
    let last = if items.len() > NAMES_LISTED_MAX + 1 {
        let left_out = items.len() - NAMES_LISTED_MAX;
        items.truncate(NAMES_LISTED_MAX);
        format!("{left_out} more")
    } else {
        items.pop().unwrap_or_default()
    };
    format!("{} and {last}", items.join(", "))
}

/// Writes "broker 3" or "brokers 3 and 4".
pub(super) fn named(noun: &str, items: impl IntoIterator<Item = impl Display>) -> String {
    let items = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    format!(
        "{noun}{} {}",
        if items.len() == 1 { "" } else { "s" },
        list_of(items)
    )
}

/// Writes "1 partition is" or "2 partitions are".
pub(super) fn partitions_are(count: usize) -> String {
    format!(
        "{} {}",
        counted(count, "partition"),
        if count == 1 { "is" } else { "are" }
    )
}
