//! Puts names that others have chosen into sentences and into commands, where they must stay text. Pure.

use std::fmt::{Display, Write};
use std::time::Duration;

use crate::tools::shell::units::{counted, duration};

const NAMES_LISTED_MAX: usize = 5;
const DAY_MS: i64 = 86_400_000;

fn is_plain(text: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-/:,@+=%".contains(letter);
    !text.is_empty() && text.chars().all(is_plain)
}

/// True for what a screen does not show as itself, such as a line end or a change of direction.
fn is_hidden(letter: char) -> bool {
    !"\"'\\".contains(letter) && letter.escape_debug().len() > 1
}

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

/// Text that a shell reads as one word, and does not expand.
pub(super) fn shell_word(text: &str) -> String {
    if is_plain(text) {
        return text.to_owned();
    }
    if !text.contains(is_hidden) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    // Each byte is spelled out, as bash and zsh read it.
    let mut word = "$'".to_owned();
    for byte in text.bytes() {
        let _ = write!(word, "\\x{byte:02x}");
    }
    word + "'"
}

/// A flag with its value, for a shell.
pub(crate) fn flag(name: &str, value: &str) -> String {
    // A word of its own would be taken for the next flag if it is empty or begins with a dash.
    let separator = if value.is_empty() || value.starts_with('-') {
        '='
    } else {
        ' '
    };
    format!("--{name}{separator}{}", shell_word(value))
}

/// Writes "a", "a and b", or "a, b, c, d, e and 7 more".
pub(super) fn listed(items: impl IntoIterator<Item = impl Display>) -> String {
    list_of(items.into_iter().map(|item| item.to_string()).collect())
}

fn list_of(mut items: Vec<String>) -> String {
    let last = match items.len() {
        ..=1 => return items.concat(),
        count if count > NAMES_LISTED_MAX + 1 => format!("{} more", items.drain(NAMES_LISTED_MAX..).len()),
        _ => items.pop().unwrap_or_default(),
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

pub(super) fn span(milliseconds: i64) -> String {
    match milliseconds / DAY_MS {
        days @ 2.. => format!("{days} days"),
        _ => duration(Duration::from_millis(milliseconds.max(0).cast_unsigned())),
    }
}
