//! Counts what a connection or an application has done. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use kavka_concepts::activity::clients::{TopicUse, Traffic, UnfitRecords};

const PERIOD_MS: i64 = 30_000;
/// What an entry takes besides its name, with the spare room of its collection.
const TOPIC_BYTES: usize = 224;
const GROUP_BYTES: usize = 64;
pub(super) const REASON_BYTES_MAX: usize = 512;
/// A producer that is made for one message is done within these, even with a login and retries.
const BRIEF_MS: i64 = 5000;
const BRIEF_REQUESTS: u64 = 30;

/// A total and its rate. All meters share their periods, so they can be added up, and need no timer.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Meter {
    total: u64,
    in_period: u64,
    in_period_before: u64,
    /// It is 0 until something is counted.
    pub last_ms: i64,
}

impl Meter {
    pub fn count(&mut self, amount: u64, now_ms: i64) {
        self.advance(now_ms);
        self.total += amount;
        self.in_period += amount;
    }

    fn advance(&mut self, now_ms: i64) {
        match now_ms / PERIOD_MS - self.last_ms / PERIOD_MS {
            // A clock that is set back a little must not erase the rate.
            -1 => return,
            0 => {}
            1 => (self.in_period_before, self.in_period) = (self.in_period, 0),
            _ => (self.in_period_before, self.in_period) = (0, 0),
        }
        self.last_ms = now_ms;
    }

    fn add(&mut self, mut other: Self) {
        let last_ms = self.last_ms.max(other.last_ms);
        self.advance(last_ms);
        other.advance(last_ms);
        self.total += other.total;
        self.in_period += other.in_period;
        self.in_period_before += other.in_period_before;
    }

    /// The time before `first_ms` does not lower the rate.
    pub fn traffic(mut self, first_ms: i64, now_ms: i64) -> Option<Traffic> {
        let last_ms = self.last_ms;
        self.advance(now_ms);
        let span_ms = (now_ms - first_ms).min(PERIOD_MS + now_ms % PERIOD_MS).max(1000);
        (last_ms != 0).then(|| Traffic {
            total: self.total,
            per_second: (self.in_period + self.in_period_before) as f64 * 1000.0 / span_ms as f64,
            last_ms,
        })
    }
}

#[derive(Debug, Clone, Copy)]
pub enum Access {
    Write,
    Read,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Counts {
    /// It is `None` until a request has come.
    pub first_ms: Option<i64>,
    pub requests: Meter,
    pub has_acted_as_node: bool,
    /// Each has a meter for each `Access`.
    pub topics: HashMap<Arc<str>, [Meter; 2], foldhash::fast::RandomState>,
    pub groups: BTreeSet<String>,
    pub unfit: BTreeMap<Arc<str>, UnfitRecords>,
    /// The memory of `topics`, `groups` and `unfit`.
    pub bytes: usize,
}

impl Counts {
    pub fn meters_of(&mut self, topic: &Arc<str>) -> &mut [Meter; 2] {
        self.topics.entry(topic.clone()).or_insert_with(|| {
            self.bytes += TOPIC_BYTES + topic.len();
            Default::default()
        })
    }

    /// True if it has written just after it began, and has hardly done anything else.
    pub fn has_written_briefly(&self) -> bool {
        let writes = self.topics.values().map(|it| it[Access::Write as usize].last_ms);
        let last_ms = writes.max().filter(|last_ms| *last_ms != 0);
        let span_ms = last_ms
            .zip(self.first_ms)
            .map(|(last_ms, first_ms)| last_ms - first_ms);
        self.requests.total <= BRIEF_REQUESTS && span_ms.is_some_and(|span_ms| span_ms <= BRIEF_MS)
    }

    pub fn add_group(&mut self, group: &str) {
        if self.groups.insert(group.to_owned()) {
            self.bytes += GROUP_BYTES + group.len();
        }
    }

    pub fn add_unfit(&mut self, topic: &Arc<str>, unfit: &UnfitRecords) {
        let sum = self.unfit.entry(topic.clone()).or_insert_with(|| {
            self.bytes += TOPIC_BYTES + REASON_BYTES_MAX;
            UnfitRecords::default()
        });
        sum.add(unfit);
    }

    pub fn add_topics(&mut self, other: &Self) {
        for (topic, meters) in &other.topics {
            for (sum, meter) in self.meters_of(topic).iter_mut().zip(meters) {
                sum.add(*meter);
            }
        }
    }

    pub fn add(&mut self, other: &Self) {
        self.first_ms = self.first_ms.into_iter().chain(other.first_ms).min();
        self.requests.add(other.requests);
        self.has_acted_as_node |= other.has_acted_as_node;
        self.add_topics(other);
        other
            .unfit
            .iter()
            .for_each(|(topic, unfit)| self.add_unfit(topic, unfit));
        other.groups.iter().for_each(|group| self.add_group(group));
    }

    pub fn topic_uses(&self, is_wanted: impl Fn(&str) -> bool, first_ms: i64, now_ms: i64) -> Vec<TopicUse> {
        let wanted = self.topics.iter().filter(|(topic, _)| is_wanted(topic));
        let mut uses = Vec::from_iter(wanted.map(|(topic, [written, read])| TopicUse {
            topic: topic.to_string(),
            written: written.traffic(first_ms, now_ms),
            read: read.traffic(first_ms, now_ms),
            unfit: self.unfit.get(topic).cloned(),
        }));
        uses.sort_unstable_by(|one, other| one.topic.cmp(&other.topic));
        uses
    }
}

#[cfg(test)]
mod counts_test {
    use super::*;

    #[test]
    fn rate_is_that_of_the_last_minute_and_the_total_stays() {
        let (mut steady, mut ended) = (Meter::default(), Meter::default());
        assert_eq!(steady.traffic(0, 1000), None);
        ended.count(7000, 1000);
        for second in 0..100 {
            steady.count(10, second * 1000 + 500);
            assert_eq!(steady.traffic(0, (second + 1) * 1000).unwrap().per_second, 10.0);
        }
        ended.add(steady);
        let at = |now_ms| {
            ended
                .traffic(0, now_ms)
                .map(|it| (it.total, it.per_second, it.last_ms))
        };
        assert_eq!(at(100_000), Some((8000, 10.0, 99_500)));
        assert_eq!(at(160_000), Some((8000, 0.0, 99_500)));
    }
}
