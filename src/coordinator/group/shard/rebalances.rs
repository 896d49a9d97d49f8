//! Finds the groups that keep rebalancing. Pure.
//!
//! A rebalance is a new generation or group epoch. Those of a group that only grows or only shrinks do not
//! count, so that starting or stopping 30 consumers is no trouble:
//!
//! | the group is | the rebalance counts |
//! | --- | --- |
//! | larger, after it had shrunk | together with the one that shrank it: a member has gone and come back |
//! | larger otherwise, or smaller | not |
//! | as large as before | unless the one before changed the size, because a cooperative change takes two |

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};

use super::GroupShard;
use crate::common::node_report::TroubleKind;
use crate::protocol::StrBytes;

/// A group is in trouble with `REBALANCES_MIN` within `WINDOW_MS`, until it has had none for `CALM_MS`.
const REBALANCES_MIN: usize = 10;
const WINDOW_MS: i64 = 300_000;
const CALM_MS: i64 = 60_000;
const GROUPS_MAX: usize = 1000;
const TIMES_MAX: usize = 256;

#[derive(Debug)]
struct History {
    /// The time of the last rebalance, and the number of members after it.
    last_ms: i64,
    members: usize,
    /// The last rebalance changed the size.
    was_resized: bool,
    /// The last change of the size made the group smaller.
    has_shrunk: bool,
    /// The times of the rebalances that count, the oldest first.
    counted: VecDeque<i64>,
}

impl History {
    fn note(&mut self, members: usize, now_ms: i64) {
        let change = members.cmp(&self.members);
        match change {
            Ordering::Greater if self.has_shrunk => self.counted.extend([self.last_ms, now_ms]),
            Ordering::Equal if !self.was_resized => self.counted.push_back(now_ms),
            _ => {}
        }
        self.counted.drain(..self.counted.len().saturating_sub(TIMES_MAX));
        self.has_shrunk = change.is_lt() || change.is_eq() && self.has_shrunk;
        (self.last_ms, self.members, self.was_resized) = (now_ms, members, change.is_ne());
    }

    /// Returns the time of the first rebalance in the window and their number, if they are a trouble.
    fn trouble(&self, now_ms: i64) -> Option<(i64, usize)> {
        let recent = self
            .counted
            .iter()
            .filter(|time_ms| is_within(WINDOW_MS, **time_ms, now_ms));
        let (first_ms, count) = (*recent.clone().next()?, recent.count());
        (count >= REBALANCES_MIN && is_within(CALM_MS, self.last_ms, now_ms)).then_some((first_ms, count))
    }
}

/// The wall clock may have been set back, so a time far ahead is not recent either.
fn is_within(span_ms: i64, time_ms: i64, now_ms: i64) -> bool {
    (now_ms - time_ms).abs() < span_ms
}

#[derive(Debug, Default)]
pub struct RecentRebalances {
    /// The time of the present operation. It is `None` during the load, whose rebalances are long past.
    pub(super) now_ms: Option<i64>,
    swept_ms: i64,
    groups: BTreeMap<StrBytes, History>,
}

impl RecentRebalances {
    /// The group has rebalanced, and now has this many members.
    pub fn note(&mut self, group_id: &StrBytes, members: usize) {
        let Some(now_ms) = self.now_ms else { return };
        if !is_within(CALM_MS, self.swept_ms, now_ms) {
            self.groups
                .retain(|_, history| is_within(WINDOW_MS, history.last_ms, now_ms));
            self.swept_ms = now_ms;
        }
        if let Some(history) = self.groups.get_mut(group_id) {
            history.note(members, now_ms);
        } else if self.groups.len() < GROUPS_MAX {
            let history = History {
                last_ms: now_ms,
                members,
                was_resized: true,
                has_shrunk: false,
                counted: VecDeque::new(),
            };
            self.groups.insert(group_id.clone(), history);
        }
    }

    pub(super) fn forget(&mut self, group_id: &StrBytes) {
        self.groups.remove(group_id);
    }
}

impl GroupShard {
    /// Returns the groups with members that keep rebalancing, each with the time since when.
    pub(in crate::coordinator::group) fn restless_groups(&self, now_ms: i64) -> Vec<(i64, TroubleKind)> {
        let restless = self.rebalances.groups.iter().filter_map(|(group_id, history)| {
            let (since_ms, count) = history.trouble(now_ms)?;
            let kind = TroubleKind::GroupRebalances {
                group: group_id.to_string(),
                rebalances: count as u32,
            };
            (self.groups.get(group_id)?.member_count() > 0).then_some((since_ms, kind))
        });
        restless.collect()
    }
}

#[cfg(test)]
mod rebalances_test {
    use super::*;

    /// The group has these sizes, one second apart. Returns the count of its trouble after the pause.
    fn count_after(sizes: impl IntoIterator<Item = usize>, pause_ms: i64) -> Option<usize> {
        let (mut recent, group_id) = (RecentRebalances::default(), StrBytes::from_static_str("g"));
        let mut now_ms = 0;
        for members in sizes {
            now_ms += 1000;
            recent.now_ms = Some(now_ms);
            recent.note(&group_id, members);
        }
        let trouble = recent.groups[&group_id].trouble(now_ms + pause_ms);
        trouble.map(|(_, count)| count)
    }

    #[test]
    fn starting_and_stopping_many_consumers_is_no_trouble() {
        let cooperative = |sizes: Vec<usize>| sizes.into_iter().flat_map(|size| [size, size]);
        let sizes = Vec::from_iter((1..=30).chain((0..30).rev()).chain(1..=30));
        assert_eq!(count_after(sizes.clone(), 0), None);
        assert_eq!(count_after(cooperative(sizes), 0), None);
    }

    #[test]
    fn member_that_comes_and_goes_is_a_trouble_until_the_group_is_calm() {
        let sizes = |returns| [3].into_iter().chain([2, 3].repeat(returns));
        assert_eq!(count_after(sizes(4), 0), None);
        assert_eq!(count_after(sizes(5), CALM_MS - 1), Some(10));
        assert_eq!(count_after(sizes(5), CALM_MS), None);
        assert_eq!(count_after([3; 12], 0), Some(10));
        assert_eq!(count_after([3; 1000], 0), Some(TIMES_MAX));
    }
}
