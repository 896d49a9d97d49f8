//! Limits how much a response repeats. A small request may name one group thousands of times, and each
//! description may have hundreds of kilobytes. Apache Kafka answers such requests until its heap is full.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use crate::api::ApiError;
use crate::protocol::messages::GroupId;
use crate::protocol::{ErrorCode, StrBytes};

pub(in crate::api) const ENTRY_BYTES: usize = 200;
/// One response may repeat this many entries, of about [`ENTRY_BYTES`] each.
const REPEATED_ENTRIES_MAX: usize = 100_000;

#[derive(Debug)]
pub(in crate::api) struct Repeats {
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

/// Returns the topics that a request names more than once. The controller refuses these whatever the client
/// may do, and Kafka reports that rather than a missing permission.
pub(in crate::api) fn duplicates<T: Hash + Eq>(topics: impl Iterator<Item = T>) -> HashSet<T> {
    let mut seen = HashSet::new();
    topics.filter_map(|topic| seen.replace(topic)).collect()
}

/// Returns the group ids without duplicates.
pub(in crate::api) fn each_once(group_ids: &[GroupId]) -> Vec<GroupId> {
    let mut seen = HashSet::with_capacity(group_ids.len());
    let first = |group_id: &&GroupId| seen.insert((*group_id).clone());
    group_ids.iter().filter(first).cloned().collect()
}

/// Takes one description of each group, and returns one for each time that the request has `named` it, in
/// that order. `entries` measures a description in units of `ENTRY_BYTES`.
pub(in crate::api) fn as_named<T: Clone>(
    described: Vec<T>,
    named: impl Iterator<Item = StrBytes>,
    group_id: impl Fn(&T) -> &GroupId,
    entries: impl Fn(&T) -> usize,
) -> Result<Vec<T>, ApiError> {
    let by_id: HashMap<&StrBytes, &T> = described.iter().map(|one| (&group_id(one).0, one)).collect();
    let mut repeats = Repeats::new();
    let mut seen = HashSet::with_capacity(by_id.len());
    let mut all = Vec::new();
    for name in named {
        let Some(one) = by_id.get(&name) else { continue };
        if !seen.insert(name) {
            repeats.add(entries(one))?;
        }
        all.push((*one).clone());
    }
    Ok(all)
}

#[cfg(test)]
#[path = "repeats_test.rs"]
mod repeats_test;
