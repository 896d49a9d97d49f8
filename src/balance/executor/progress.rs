//! Measures how far the moves are, how fast they go, and which of them have stalled. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::Duration;

use crate::balance::layout::{Layout, PartitionLayout};
use crate::balance::planner::Change;
use crate::common::TopicPartition;
use crate::tools::shell::units::{bytes, duration, listed};

/// A throttle lets bytes through in bursts, up to 11 seconds apart.
const RATE_WINDOW: Duration = Duration::from_secs(30);
const STALL: Duration = Duration::from_secs(45);

#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(super) copied_bytes: u64,
    pub(super) left_bytes: u64,
    pub(super) left_partitions: usize,
    pub(super) bytes_per_second: u64,
    /// A line for each move that was found stalled since the last measurement.
    pub(crate) stalls: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    /// The bytes that one broker may receive in a second.
    throttle: Option<u64>,
    /// The most that was ever left to copy.
    total_bytes: u64,
    /// When how many bytes were left, within the window.
    samples: VecDeque<(Duration, u64)>,
    watches: BTreeMap<TopicPartition, Watch>,
}

/// Follows one running move, which has stalled if what is left of it does not shrink for `STALL`.
#[derive(Debug, Clone, Copy)]
struct Watch {
    least_left_bytes: u64,
    since: Duration,
    is_reported: bool,
}

impl Meter {
    pub(super) fn new(throttle: Option<u64>) -> Self {
        Self {
            throttle,
            ..Self::default()
        }
    }

    /// The rate is that at which the bytes left to copy shrink, so the time left allows for what producers
    /// write meanwhile.
    pub(super) fn measure<'a>(
        &mut self,
        now: Duration,
        layout: &Layout,
        running: &[&PartitionLayout],
        waiting: impl Iterator<Item = &'a Change>,
    ) -> Progress {
        let mut progress = Progress::default();
        for left in waiting
            .map(Change::bytes_to_copy)
            .chain(running.iter().map(|it| left_bytes(it)))
        {
            progress.left_bytes = progress.left_bytes.saturating_add(left);
            progress.left_partitions += 1;
        }
        self.total_bytes = self.total_bytes.max(progress.left_bytes);
        progress.copied_bytes = self.total_bytes - progress.left_bytes;
        // The rate is taken from the oldest sample within the window.
        while self
            .samples
            .front()
            .is_some_and(|(then, _)| *then + RATE_WINDOW < now)
            && self.samples.len() > 1
        {
            self.samples.pop_front();
        }
        if let Some((then, left)) = self.samples.front().filter(|(then, _)| *then < now) {
            let shrunk = left.saturating_sub(progress.left_bytes) as f64;
            progress.bytes_per_second = (shrunk / (now - *then).as_secs_f64()) as u64;
        }
        if let Some(throttle) = self.throttle {
            // The first fetches pass before a throttle bites, and say nothing about the rest.
            let rate_max = throttle.saturating_mul(receiver_count(running).max(1) as u64);
            progress.bytes_per_second = progress.bytes_per_second.min(rate_max);
        }
        self.samples.push_back((now, progress.left_bytes));
        // A move keeps its watch until it gets closer than ever before, so each stall is reported once.
        let earlier = std::mem::take(&mut self.watches);
        for partition in running {
            let fresh = Watch {
                least_left_bytes: left_bytes(partition),
                since: now,
                is_reported: false,
            };
            let stuck = earlier
                .get(&partition.name)
                .filter(|it| it.least_left_bytes <= fresh.least_left_bytes);
            let mut watch = stuck.copied().unwrap_or(fresh);
            if watch.since + STALL <= now && !std::mem::replace(&mut watch.is_reported, true) {
                let (name, cause) = (&partition.name, stall_cause(layout, partition));
                progress.stalls.push(format!(
                    "{name} has come no closer for {}: {cause}.",
                    duration(STALL)
                ));
            }
            self.watches.insert(partition.name.clone(), watch);
        }
        progress
    }
}

/// The number of throttles that the running moves pass. A broker has one for copies from other brokers, and
/// one for copies between its own disks, which is the flag of the pairs.
fn receiver_count(running: &[&PartitionLayout]) -> usize {
    let mut receivers = BTreeSet::new();
    for partition in running {
        let between_disks = partition.replicas.iter().filter(|it| it.future.is_some());
        receivers.extend(between_disks.map(|it| (it.broker, true)));
        receivers.extend(partition.adding.iter().map(|id| (*id, false)));
    }
    receivers.len()
}

/// What the future replicas, and the new replicas outside the ISR, still lack.
fn left_bytes(partition: &PartitionLayout) -> u64 {
    let copies = partition.replicas.iter().filter_map(|replica| {
        let lags = partition.adding.contains(&replica.broker) && !partition.isr.contains(&replica.broker);
        replica
            .future
            .map(|(_, bytes)| bytes)
            .or(lags.then_some(replica.bytes))
    });
    copies
        .map(|bytes| partition.bytes.saturating_sub(bytes))
        .fold(0, u64::saturating_add)
}

fn stall_cause(layout: &Layout, partition: &PartitionLayout) -> String {
    let down = listed(partition.adding.iter().filter(|id| !layout.is_live(**id)));
    match partition.leader {
        None => "it has no leader".to_owned(),
        _ if !down.is_empty() => format!("broker {down} is down. Start it, or use Ctrl-C twice and --cancel"),
        _ => "it may be written to faster than it is copied. Use Ctrl-C twice, and run again with a higher --throttle".to_owned(),
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (copied, total) = (
            bytes(self.copied_bytes),
            bytes(self.copied_bytes + self.left_bytes),
        );
        write!(
            formatter,
            "{copied} of {total}, {} to go, {}/s",
            self.left_partitions,
            bytes(self.bytes_per_second)
        )?;
        match self.left_bytes.checked_div(self.bytes_per_second) {
            Some(seconds) => write!(formatter, ", {} left", duration(Duration::from_secs(seconds))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod progress_test {
    use super::*;
    use crate::balance::layout::Replica;

    fn rate_at(meter: &mut Meter, second: u64, copied_bytes: u64) -> u64 {
        let replica = |broker| Replica {
            broker,
            bytes: copied_bytes,
            ..Replica::default()
        };
        let partition = PartitionLayout {
            name: TopicPartition::new("orders", 0),
            bytes: 10_000_000,
            leader: Some(1),
            isr: vec![1],
            replicas: vec![replica(2), replica(3)],
            adding: vec![2, 3],
            removing: Vec::new(),
        };
        let now = Duration::from_secs(second);
        meter
            .measure(now, &Layout::default(), &[&partition], std::iter::empty())
            .bytes_per_second
    }

    #[test]
    fn early_burst_is_capped_by_the_throttle_and_then_forgotten() {
        for (throttle, in_burst) in [(None, 2_000_000), (Some(50), 100)] {
            let mut meter = Meter::new(throttle);
            rate_at(&mut meter, 0, 0);
            assert_eq!(rate_at(&mut meter, 1, 1_000_000), in_burst);
            assert_eq!(rate_at(&mut meter, 31, 1_000_300), 20);
        }
    }
}
