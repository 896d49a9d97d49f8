//! Counts a node's refusals, and tells which of them come again and again. Pure.
//!
//! Each is counted twice: for its subject, such as a topic, and for any subject. The second count shows a
//! client that fails with a new name each time, and outlives a flood of names.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use kavka_io::clock::MonotonicMs;
use serde::{Deserialize, Serialize};

/// Counts cover the present period and the one before.
const PERIOD_MS: i64 = 90_000;
/// Clients try again within a second, and send a heartbeat every three or five.
const TRANSIENT_PAUSE_MAX_MS: i64 = 6000;
/// A failure that comes back after such a pause has returned, as that of a job that runs every few minutes.
const RETURN_PAUSES_MS: RangeInclusive<i64> = 30_000..=1_000_000;
const COUNTS_MAX: usize = 2000;
const NAME_CHARS_MAX: usize = 300;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Refusal {
    pub kind: RefusalKind,
    /// The principal, such as `User:alice`. A failed connection has none.
    pub user: Option<String>,
    pub subject: Option<Subject>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RefusalKind {
    /// A request got an error. A transient one is a normal part of a client's life, unless it lasts.
    Error {
        request: String,
        code: i16,
        is_transient: bool,
    },
    /// A client was throttled by the quota with this key, such as `producer_byte_rate`.
    Throttle { quota: String },
    /// A connection or its login has failed.
    Connection { listener: String },
}

impl RefusalKind {
    fn is_transient(&self) -> bool {
        matches!(self, Self::Error { is_transient, .. } if *is_transient)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    Topic(String),
    Group(String),
    TransactionalId(String),
    ClientId(String),
    /// Why connections have failed.
    Reason(String),
}

/// One case of a refusal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Example {
    pub client_id: String,
    pub address: String,
    /// What the client was told beside the error code, or why its connection has failed.
    pub message: Option<String>,
}

/// Cuts a text that a client has chosen.
pub fn bounded(text: &str) -> String {
    text.chars().take(NAME_CHARS_MAX).collect()
}

/// The failures that have come without a pause longer than `RETURN_PAUSES_MS`.
#[derive(Debug, Default)]
struct Recurrence {
    first_ms: MonotonicMs,
    last_ms: MonotonicMs,
    times: u32,
    /// The pauses before the last three returns, the latest first. One that has not been yet is 0.
    pauses_ms: [i64; 3],
}

impl Recurrence {
    fn add(&mut self, now_ms: MonotonicMs) {
        let pause_ms = now_ms - self.last_ms;
        if !self.may_return(now_ms) {
            *self = Self {
                first_ms: now_ms,
                ..Self::default()
            };
        } else if RETURN_PAUSES_MS.contains(&pause_ms) {
            self.pauses_ms = [pause_ms, self.pauses_ms[0], self.pauses_ms[1]];
        }
        (self.times, self.last_ms) = (self.times.saturating_add(1), now_ms);
    }

    fn may_return(&self, now_ms: MonotonicMs) -> bool {
        self.times > 0 && now_ms - self.last_ms <= *RETURN_PAUSES_MS.end()
    }

    /// Unlike a person, a job makes similar pauses, or two that alternate if it tries once more in each run.
    /// It is shown between its times too, until it has clearly missed one.
    fn is_shown(&self, now_ms: MonotonicMs) -> bool {
        let [latest, previous, oldest] = self.pauses_ms;
        let is_similar = |other: i64| other > 0 && latest.max(other) <= latest.min(other) * 2;
        (is_similar(previous) || is_similar(oldest)) && now_ms - self.last_ms < latest.max(previous) * 3 / 2
    }
}

#[derive(Debug, Default)]
struct Count {
    first_ms: MonotonicMs,
    last_ms: MonotonicMs,
    /// Both have the period of `last_ms` first, and then the one before.
    times: [u32; 2],
    weights: [u32; 2],
    shown_until_ms: MonotonicMs,
    recurrence: Recurrence,
    latest: Example,
}

impl Count {
    /// An error or a failed connection is shown from its third time on, and for two minutes. For the count of
    /// any subject, those of one second are one time, because one request may name many. A transient error
    /// must come in ten seconds without a long pause, and throttles must add up to three seconds.
    fn add(&mut self, kind: &RefusalKind, is_of_any: bool, throttle_ms: u32, now_ms: MonotonicMs) {
        let is_new_second =
            self.times == [0, 0] || now_ms.since_start() / 1000 != self.last_ms.since_start() / 1000;
        if kind.is_transient() && now_ms - self.last_ms > TRANSIENT_PAUSE_MAX_MS {
            (self.times, self.weights) = Default::default();
        }
        let (weight, weight_min, shown_ms) = match kind {
            RefusalKind::Throttle { .. } => (throttle_ms, 3000, 60_000 + i64::from(throttle_ms)),
            _ if kind.is_transient() => (is_new_second.into(), 10, 20_000),
            _ => ((is_new_second || !is_of_any).into(), 3, 120_000),
        };
        let periods = now_ms.since_start() / PERIOD_MS - self.last_ms.since_start() / PERIOD_MS;
        for counts in [&mut self.times, &mut self.weights] {
            if periods > 0 {
                *counts = [0, if periods == 1 { counts[0] } else { 0 }];
            }
        }
        if self.times == [0, 0] {
            self.first_ms = now_ms;
        }
        self.times[0] = self.times[0].saturating_add(1);
        self.weights[0] = self.weights[0].saturating_add(weight);
        self.last_ms = now_ms;
        let is_repeated = self.weights[0].saturating_add(self.weights[1]) >= weight_min;
        if is_repeated {
            self.shown_until_ms = self.shown_until_ms.max(now_ms + shown_ms);
        }
        // Over many minutes, a healthy cluster has passing errors, and mistakes with unrelated subjects.
        if throttle_ms == 0 && !is_of_any && (is_repeated || !kind.is_transient()) {
            self.recurrence.add(now_ms);
        }
    }

    fn is_shown(&self, now_ms: MonotonicMs) -> bool {
        now_ms < self.shown_until_ms || self.recurrence.is_shown(now_ms)
    }

    /// Since when it has come, and how often.
    fn extent(&self) -> (MonotonicMs, u32) {
        match self.recurrence.pauses_ms[0] {
            0 => (self.first_ms, self.times[0].saturating_add(self.times[1])),
            _ => (self.recurrence.first_ms, self.recurrence.times),
        }
    }

    /// A full table keeps the counts of which this is highest.
    fn worth(&self, refusal: &Refusal, now_ms: MonotonicMs) -> (bool, bool, u32) {
        let is_recent = self.is_shown(now_ms)
            || now_ms - self.last_ms < 2 * PERIOD_MS
            || self.recurrence.may_return(now_ms);
        (is_recent, refusal.subject.is_none(), self.extent().1)
    }
}

/// All times are those of the monotonic clock.
#[derive(Debug, Default)]
pub struct RefusalCounts(BTreeMap<Refusal, Count>);

impl RefusalCounts {
    /// `throttle_ms` is 0 unless the refusal is a throttle.
    pub fn add(&mut self, refusal: Refusal, example: Example, throttle_ms: u32, now_ms: MonotonicMs) {
        if self.0.len() + 2 > COUNTS_MAX {
            self.halve(now_ms);
        }
        // Passing errors of ever new topics are how a healthy cluster looks, and so are short throttles.
        let kind = refusal.kind.clone();
        let adds_up = throttle_ms == 0 && !kind.is_transient() && refusal.subject.is_some();
        let of_any = adds_up.then(|| Refusal {
            subject: None,
            ..refusal.clone()
        });
        for (refusal, is_of_any) in [(of_any, true), (Some(refusal), false)] {
            let Some(refusal) = refusal else { continue };
            let count = self.0.entry(refusal).or_default();
            count.add(&kind, is_of_any, throttle_ms, now_ms);
            count.latest = example.clone();
        }
    }

    fn halve(&mut self, now_ms: MonotonicMs) {
        let mut all = Vec::from_iter(std::mem::take(&mut self.0));
        let dropped = all.len() / 2;
        all.select_nth_unstable_by_key(dropped, |(refusal, count)| count.worth(refusal, now_ms));
        self.0.extend(all.drain(dropped..));
    }

    /// Each refusal that comes again and again, with the time since when, how often it came in the last
    /// minutes, and its latest case. One of any subject is left out if a subject of its kind is shown.
    pub fn repeated(
        &self,
        now_ms: MonotonicMs,
    ) -> impl Iterator<Item = (&Refusal, MonotonicMs, u32, &Example)> {
        let shown = self.0.iter().filter(move |(_, count)| count.is_shown(now_ms));
        let mut with_subject = BTreeSet::new();
        for (refusal, _) in shown.clone().filter(|(refusal, _)| refusal.subject.is_some()) {
            with_subject.insert((&refusal.kind, &refusal.user));
        }
        shown
            .filter(move |(it, _)| it.subject.is_some() || !with_subject.contains(&(&it.kind, &it.user)))
            .map(|(refusal, count)| {
                let (since_ms, times) = count.extent();
                (refusal, since_ms, times, &count.latest)
            })
    }
}

#[cfg(test)]
#[path = "refusals_test.rs"]
mod refusals_test;
