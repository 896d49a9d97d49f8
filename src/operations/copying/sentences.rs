//! Puts lists of names into sentences of a bounded length. Pure.

use std::collections::BTreeSet;

/// Lists the first names, and counts the others.
pub fn some_of(names: impl IntoIterator<Item = String>) -> String {
    let mut names = names.into_iter();
    let first = Vec::from_iter(names.by_ref().take(20)).join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// Returns a sentence that ends with the names, unless there are none.
pub fn naming(text: &str, names: BTreeSet<String>) -> Option<String> {
    (!names.is_empty()).then(|| format!("{text}: {}.", some_of(names)))
}
