//! Measures how long producers had to wait. Pure.

use std::collections::HashMap;
use std::ops::Range;

use serde::Serialize;

use crate::history::{Body, History, Key, Send, Time};

const NANOSECONDS_PER_MS: u64 = 1_000_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Period {
    /// The event with which the period began.
    pub name: String,
    pub duration_ms: u64,
    /// The number of acknowledged records.
    pub records: usize,
    /// The longest time in which no partition acknowledged anything. A silence begins shortly before the event
    /// that causes it, so it counts in full for the period that holds its middle.
    pub longest_silence_ms: u64,
    /// The longest time from a send outside of transactions to the next acknowledgement by its partition.
    pub longest_partition_wait_ms: u64,
}

/// Returns one period from each event of the history to the next.
pub fn periods(history: &History) -> Vec<Period> {
    let mut events = Vec::new();
    let (mut plain_sends, mut transactional_sends): (Vec<&Send>, Vec<&Send>) = Default::default();
    for operation in &history.operations {
        match &operation.body {
            Body::Event(name) => events.push((operation.invoked, name)),
            Body::Send(send) => plain_sends.push(send),
            Body::Transaction(transaction) => transactional_sends.extend(transaction.sends()),
            _ => {}
        }
    }
    let mut by_partition: HashMap<Key, Vec<Time>> = HashMap::new();
    for send in plain_sends.iter().chain(&transactional_sends) {
        by_partition
            .entry(send.key)
            .or_default()
            .extend(send.acknowledged);
    }
    by_partition.values_mut().for_each(|times| times.sort_unstable());
    let mut all: Vec<Time> = by_partition.values().flatten().copied().collect();
    all.sort_unstable();

    let begin = events.first().map_or(0, |(time, _)| *time);
    let end = events.last().map_or(0, |(time, _)| *time);
    let wait_ms = |acknowledgements: &[Time], from: Time| {
        let next = acknowledgements.get(acknowledgements.partition_point(|time| *time <= from));
        (next.unwrap_or(&end) - from) / NANOSECONDS_PER_MS
    };
    let period = |name: &str, range: Range<Time>| {
        let index = |bound: Time| all.partition_point(|time| *time < bound);
        let acknowledged = &all[index(range.start)..index(range.end)];
        let silences = all[index(range.start).saturating_sub(1)..index(range.end)]
            .iter()
            .chain([&begin])
            .map(|time| (time, wait_ms(&all, *time)))
            .filter(|(time, ms)| range.contains(&(*time + ms * NANOSECONDS_PER_MS / 2)))
            .map(|(_, ms)| ms);
        let sent = plain_sends.iter().filter(|send| range.contains(&send.invoked));
        let waits = sent.map(|send| wait_ms(&by_partition[&send.key], send.invoked));
        Period {
            name: name.to_owned(),
            duration_ms: (range.end - range.start) / NANOSECONDS_PER_MS,
            records: acknowledged.len(),
            longest_silence_ms: silences.max().unwrap_or(0),
            longest_partition_wait_ms: waits.max().unwrap_or(0),
        }
    };
    events
        .windows(2)
        .map(|pair| period(pair[0].1, pair[0].0..pair[1].0))
        .collect()
}

pub fn total(periods: &[Period]) -> Period {
    let longest = |wait: fn(&Period) -> u64| periods.iter().map(wait).max().unwrap_or(0);
    Period {
        name: "total".to_owned(),
        duration_ms: periods.iter().map(|period| period.duration_ms).sum(),
        records: periods.iter().map(|period| period.records).sum(),
        longest_silence_ms: longest(|period| period.longest_silence_ms),
        longest_partition_wait_ms: longest(|period| period.longest_partition_wait_ms),
    }
}

#[cfg(test)]
#[path = "availability_test.rs"]
mod availability_test;
