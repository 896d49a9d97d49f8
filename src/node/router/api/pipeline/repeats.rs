//! Limits how much a response repeats. A small request may name one group thousands of times, and each
//! description may have hundreds of kilobytes. Apache Kafka answers such requests until its heap is full.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use kavka_protocol::messages::GroupId;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// Repeats are measured in entries, such as a member or a config. This is the rough size of one.
pub(crate) const ENTRY_BYTES: usize = 200;
/// One response may repeat this many entries.
const REPEATED_ENTRIES_MAX: usize = 100_000;

/// How many more entries a response may repeat.
#[derive(Debug)]
pub(crate) struct Repeats {
    left: usize,
}

impl Repeats {
    pub fn new() -> Self {
        Self {
            left: REPEATED_ENTRIES_MAX,
        }
    }

    /// Counts repeated entries. The error fails the whole request.
    pub fn add(&mut self, entries: usize) -> Result<(), ApiError> {
        match self.left.checked_sub(entries) {
            Some(left) => {
                self.left = left;
                Ok(())
            }
            None => Err(ApiError::new(
                ErrorCode::InvalidRequest,
                "The request names the same things so often that the answer would be too large.",
            )),
        }
    }
}

/// Returns the names, such as those of topics, that a request has more than once.
pub(crate) fn duplicates<T: Hash + Eq>(names: impl Iterator<Item = T>) -> HashSet<T> {
    let (mut seen, mut duplicates) = (HashSet::new(), HashSet::new());
    for name in names {
        if let Some(earlier) = seen.replace(name) {
            duplicates.insert(earlier);
        }
    }
    duplicates
}

/// Returns the group ids without duplicates.
pub(crate) fn each_once(group_ids: &[GroupId]) -> Vec<GroupId> {
    let mut seen = HashSet::with_capacity(group_ids.len());
    let mut distinct = Vec::new();
    for group_id in group_ids {
        let is_first = seen.insert(group_id);
        if is_first {
            distinct.push(group_id.clone());
        }
    }
    distinct
}

/// Takes one description of each group, and returns one for each id in `named`: the ids `a, b, a` give the
/// descriptions of `a, b, a`. Fails if the repeats are too large. `entries` gives the size of a description.
pub(crate) fn as_named<T: Clone>(
    described: Vec<T>,
    named: impl Iterator<Item = StrBytes>,
    group_id: impl Fn(&T) -> &GroupId,
    entries: impl Fn(&T) -> usize,
) -> Result<Vec<T>, ApiError> {
    let mut by_id: HashMap<&StrBytes, &T> = HashMap::with_capacity(described.len());
    for description in &described {
        by_id.insert(&group_id(description).0, description);
    }
    let mut repeats = Repeats::new();
    let mut seen = HashSet::with_capacity(by_id.len());
    let mut all = Vec::new();
    for name in named {
        let Some(&description) = by_id.get(&name) else {
            continue;
        };
        let is_repeat = !seen.insert(name);
        if is_repeat {
            repeats.add(entries(description))?;
        }
        all.push(description.clone());
    }
    Ok(all)
}

#[cfg(test)]
#[path = "repeats_test.rs"]
mod repeats_test;
