//! Finds the groups that keep rebalancing. Pure.
//!
//! A rebalance is a new generation or group epoch. The rebalances of a group that only grows or only shrinks
//! do not count, so that starting or stopping 30 consumers is not reported. What counts depends on the size
//! of the group after the rebalance:
//!
//! - It is larger, and its last change of size made it smaller (3, 2, 3). A member has gone and come back, so
//!   both this rebalance and the one before count.
//! - It is larger otherwise (2, 3, 4), or smaller. Nothing counts.
//! - It is as large as before. This counts, unless the rebalance before changed the size (2, 3, 3): with a
//!   cooperative assignor, one change of size takes two rebalances.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};

use super::GroupShard;
use super::restarts::{ROUND_MS_MAX, Restarts};
use crate::group::offsets::OffsetStore;
use kavka_concepts::node_report::TroubleKind;
use kavka_protocol::StrBytes;

/// A group is reported if it has had `REBALANCES_MIN` that count within `WINDOW_MS`, until it has had no
/// rebalance for `CALM_MS`.
const REBALANCES_MIN: usize = 10;
const WINDOW_MS: i64 = 300_000;
const CALM_MS: i64 = 60_000;
/// A group whose only member crashes at its first record is nearly always empty. It counts for this long.
const RESTART_MS: i64 = 15_000;
/// A group with members keeps its history for this long. One that is stuck rebalances after each
/// `max.poll.interval.ms`, and must not look newly started each time.
const OCCUPIED_MS: i64 = 1_800_000;
/// A shard keeps the histories of at most this many groups.
const GROUPS_MAX: usize = 1000;
/// A history keeps the times of at most this many rebalances.
const TIMES_MAX: usize = 256;

#[derive(Debug)]
struct History {
    /// The first rebalance that is known, or the one that ended a time of `CALM_MS` without members.
    started_ms: i64,
    /// The time of the last rebalance, and the number of members after it.
    last_ms: i64,
    members: usize,
    /// The last rebalance changed the size.
    was_resized: bool,
    /// The last change of the size made the group smaller.
    has_shrunk: bool,
    /// The times of the rebalances that count, the oldest first.
    counted: VecDeque<i64>,
    restarts: Restarts,
}

impl History {
    fn note(&mut self, members: usize, now_ms: i64) {
        if self.members == 0 && !is_within(CALM_MS, self.last_ms, now_ms) {
            self.started_ms = now_ms;
        }
        if self.members == 0 && members > 0 {
            self.restarts.note_start(now_ms);
        }
        let change = members.cmp(&self.members);
        match change {
            Ordering::Greater if self.has_shrunk => self.counted.extend([self.last_ms, now_ms]),
            Ordering::Equal if !self.was_resized => self.counted.push_back(now_ms),
            _ => {}
        }
        let excess = self.counted.len().saturating_sub(TIMES_MAX);
        self.counted.drain(..excess);
        self.was_resized = change != Ordering::Equal;
        if self.was_resized {
            self.has_shrunk = change == Ordering::Less;
        }
        self.last_ms = now_ms;
        self.members = members;
    }

    /// If the group must be reported, returns the time of the first rebalance in the window and their number.
    fn trouble(&self, now_ms: i64) -> Option<(i64, usize)> {
        let recent = self
            .counted
            .iter()
            .filter(|time_ms| is_within(WINDOW_MS, **time_ms, now_ms));
        let first_ms = *recent.clone().next()?;
        let count = recent.count();
        let is_ongoing = is_within(CALM_MS, self.last_ms, now_ms);
        (count >= REBALANCES_MIN && is_ongoing).then_some((first_ms, count))
    }
}

/// The wall clock may have been set back, so a time far ahead is not recent either.
fn is_within(span_ms: i64, time_ms: i64, now_ms: i64) -> bool {
    (now_ms - time_ms).abs() < span_ms
}

#[derive(Debug, Default)]
pub(crate) struct RecentRebalances {
    /// The time of the present operation. It is `None` during the load, whose rebalances are long past.
    now_ms: Option<i64>,
    /// The time of the first operation after the load.
    loaded_ms: Option<i64>,
    /// When the histories without a rebalance in the window were last removed.
    swept_ms: i64,
    groups: BTreeMap<StrBytes, History>,
}

impl RecentRebalances {
    pub(super) fn set_time(&mut self, now_ms: i64) {
        self.now_ms = Some(now_ms);
        self.loaded_ms.get_or_insert(now_ms);
    }

    /// The group has rebalanced, and now has this many members.
    pub fn note(&mut self, group_id: &StrBytes, members: usize) {
        let Some(now_ms) = self.now_ms else { return };
        self.sweep_if_due(now_ms);
        if let Some(history) = self.groups.get_mut(group_id) {
            history.note(members, now_ms);
        } else if self.groups.len() < GROUPS_MAX {
            let history = History {
                started_ms: now_ms,
                last_ms: now_ms,
                members,
                // The size before is unknown, so this rebalance is taken to have changed it.
                was_resized: true,
                has_shrunk: false,
                counted: VecDeque::new(),
                restarts: Restarts::default(),
            };
            self.groups.insert(group_id.clone(), history);
        }
    }

    /// Follows `note`, and keeps the topics of a group that keeps restarting.
    pub(in crate::group) fn note_topics(
        &mut self,
        group_id: &StrBytes,
        offsets: &OffsetStore,
        is_subscribed_to: impl Fn(&StrBytes) -> bool,
    ) {
        if let Some(history) = self.groups.get_mut(group_id)
            && history.members > 0
            && history.restarts.retried_since_ms(history.last_ms).is_some()
        {
            let topics = offsets.of_group(group_id).map(|(key, _)| &key.topic);
            history.restarts.topics = topics.filter(|it| is_subscribed_to(it)).cloned().collect();
        }
    }

    /// Returns `None` unless the group keeps restarting.
    pub(in crate::group) fn restarts(&self, group_id: &StrBytes, now_ms: i64) -> Option<&Restarts> {
        let restarts = &self.groups.get(group_id)?.restarts;
        restarts.retried_since_ms(now_ms).map(|_| restarts)
    }

    /// Since when the group has had members at least. It is `None` if it has not rebalanced for long.
    pub(in crate::group) fn started_ms(&self, group_id: &StrBytes) -> Option<i64> {
        self.groups.get(group_id).map(|history| history.started_ms)
    }

    /// When the group has last rebalanced. One without a history may have done so just before the load.
    pub(in crate::group) fn last_ms(&self, group_id: &StrBytes) -> Option<i64> {
        let history = self.groups.get(group_id);
        history.map(|it| it.last_ms).or(self.loaded_ms)
    }

    /// Removes old histories, at most once in `CALM_MS`.
    fn sweep_if_due(&mut self, now_ms: i64) {
        if !is_within(CALM_MS, self.swept_ms, now_ms) {
            self.groups.retain(|_, history| {
                let kept_ms = if history.members > 0 {
                    OCCUPIED_MS
                } else {
                    ROUND_MS_MAX
                };
                is_within(kept_ms, history.last_ms, now_ms)
            });
            self.swept_ms = now_ms;
        }
    }

    pub(in crate::group) fn forget(&mut self, group_id: &StrBytes) {
        self.groups.remove(group_id);
    }
}

impl GroupShard {
    /// Returns the groups that keep rebalancing, each with the time since when.
    pub(in crate::group) fn restless_groups(&self, now_ms: i64) -> Vec<(i64, TroubleKind)> {
        let restless = self.rebalances.groups.iter().filter_map(|(group_id, history)| {
            let (since_ms, count) = history.trouble(now_ms)?;
            let kind = TroubleKind::GroupRebalances {
                group: group_id.to_string(),
                rebalances: count as u32,
            };
            let has_members = self
                .groups
                .get(group_id)
                .is_some_and(|group| group.member_count() > 0);
            (has_members || is_within(RESTART_MS, history.last_ms, now_ms)).then_some((since_ms, kind))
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
    fn new_coordinator_calls_no_group_calm_for_longer_than_it_knows() {
        let (mut recent, group_id) = (RecentRebalances::default(), StrBytes::from_static_str("g"));
        recent.set_time(5000);
        recent.set_time(9000);
        assert_eq!(recent.last_ms(&group_id), Some(5000));
        recent.note(&group_id, 1);
        assert_eq!(recent.last_ms(&group_id), Some(9000));
    }

    #[test]
    fn group_starts_anew_only_after_it_was_empty_for_a_while() {
        let (mut recent, group_id) = (RecentRebalances::default(), StrBytes::from_static_str("g"));
        for (second, members, started) in [(0, 1, 0), (310, 0, 0), (320, 1, 0), (400, 0, 0), (500, 1, 500)] {
            recent.now_ms = Some(second * 1000);
            recent.note(&group_id, members);
            assert_eq!(recent.started_ms(&group_id), Some(started * 1000));
        }
    }

    #[test]
    fn consumer_that_crashes_after_each_back_off_keeps_restarting_until_it_stays_away() {
        let (mut recent, group_id) = (RecentRebalances::default(), StrBytes::from_static_str("g"));
        for (second, first) in [
            (0, None),
            (320, None),
            (640, None),
            (960, Some(320_000)),
            (1280, Some(320_000)),
            (2000, None),
        ] {
            for (after, members) in [(0, 1), (5, 0)] {
                recent.now_ms = Some((second + after) * 1000);
                recent.note(&group_id, members);
            }
            let first_ms = |after: i64| Some(recent.restarts(&group_id, (second + after) * 1000)?.first_ms);
            assert_eq!([first_ms(310), first_ms(600)], [first, None], "{second}");
        }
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
