//! Measures how far the moves are, how fast they go, and which of them have stalled. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::Duration;

use crate::layout::{Layout, PartitionLayout};
use crate::planner::Change;
use kavka_concepts::TopicPartition;
use kavka_shell::units::{bytes, duration, listed};

/// The rate is averaged over this time, because a throttle lets bytes through in bursts. They can be a
/// broker's whole quota window apart, which is 11 s by default.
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
    /// The time and the bytes left of each measurement within `RATE_WINDOW`, oldest first.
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
        let left_of_running = running.iter().map(|partition| left_bytes(partition));
        for left in waiting.map(Change::bytes_to_copy).chain(left_of_running) {
            progress.left_bytes = progress.left_bytes.saturating_add(left);
            progress.left_partitions += 1;
        }
        self.total_bytes = self.total_bytes.max(progress.left_bytes);
        progress.copied_bytes = self.total_bytes - progress.left_bytes;
        progress.bytes_per_second = self.sample_rate(now, progress.left_bytes);
        if let Some(throttle) = self.throttle {
            // The first fetches pass before a throttle takes effect, so a higher rate will not last.
            let rate_max = throttle.saturating_mul(throttle_count(running).max(1) as u64);
            progress.bytes_per_second = progress.bytes_per_second.min(rate_max);
        }
        progress.stalls = self.watch_for_stalls(now, layout, running);
        progress
    }

    /// Adds a sample, and returns the bytes per second since the oldest sample within the window.
    fn sample_rate(&mut self, now: Duration, left_now: u64) -> u64 {
        let is_too_old = |(then, _): &(Duration, u64)| *then + RATE_WINDOW < now;
        // The newest sample stays however old it is, so that there is one to compare with.
        while self.samples.len() > 1 && self.samples.front().is_some_and(is_too_old) {
            self.samples.pop_front();
        }
        let rate = match self.samples.front() {
            Some(&(then, left_then)) if then < now => {
                let shrunk = left_then.saturating_sub(left_now) as f64;
                (shrunk / (now - then).as_secs_f64()) as u64
            }
            _ => 0,
        };
        self.samples.push_back((now, left_now));
        rate
    }

    /// Updates the watches, and returns a line for each move that has newly stalled. A move keeps its watch
    /// until it has fewer bytes left than ever before, so each stall is reported once.
    fn watch_for_stalls(
        &mut self,
        now: Duration,
        layout: &Layout,
        running: &[&PartitionLayout],
    ) -> Vec<String> {
        let earlier = std::mem::take(&mut self.watches);
        let mut stalls = Vec::new();
        for partition in running {
            let left = left_bytes(partition);
            let mut watch = match earlier.get(&partition.name) {
                Some(watch) if watch.least_left_bytes <= left => *watch,
                _ => Watch {
                    least_left_bytes: left,
                    since: now,
                    is_reported: false,
                },
            };
            if watch.since + STALL <= now && !watch.is_reported {
                watch.is_reported = true;
                let (name, cause) = (
                    &partition.name,
                    stall_cause(layout, partition, self.throttle.is_some()),
                );
                stalls.push(format!(
                    "{name} has made no progress for {}: {cause}.",
                    duration(STALL.as_millis() as i64)
                ));
            }
            self.watches.insert(partition.name.clone(), watch);
        }
        stalls
    }
}

/// The number of throttles that the running moves pass. A broker has one for copies from other brokers, and
/// one for copies between its own disks.
fn throttle_count(running: &[&PartitionLayout]) -> usize {
    let (mut receiving, mut copying_between_disks) = (BTreeSet::<i32>::new(), BTreeSet::<i32>::new());
    for partition in running {
        receiving.extend(partition.adding.iter().copied());
        let with_future = partition
            .replicas
            .iter()
            .filter(|replica| replica.future.is_some());
        copying_between_disks.extend(with_future.map(|replica| replica.broker));
    }
    receiving.len() + copying_between_disks.len()
}

/// What the future replicas, and the new replicas outside the ISR, still lack.
pub(crate) fn left_bytes(partition: &PartitionLayout) -> u64 {
    let mut left = 0_u64;
    for replica in &partition.replicas {
        let lags = partition.adding.contains(&replica.broker) && !partition.isr.contains(&replica.broker);
        let copied_bytes = match replica.future {
            Some((_disk, bytes)) => bytes,
            None if lags => replica.bytes,
            None => continue,
        };
        left = left.saturating_add(partition.bytes.saturating_sub(copied_bytes));
    }
    left
}

fn stall_cause(layout: &Layout, partition: &PartitionLayout, has_fixed_rate: bool) -> String {
    let down = listed(partition.adding.iter().filter(|id| !layout.is_live(**id)));
    if partition.leader.is_none() {
        "it has no leader".to_owned()
    } else if !down.is_empty() {
        format!("broker {down} is down. Start it, or use Ctrl-C twice and --cancel")
    } else if has_fixed_rate {
        "it may be written to faster than it is copied. Use Ctrl-C twice, and run again without --throttle, or with \
         a higher one".to_owned()
    } else {
        "it may be written to faster than it is copied. If the throttle is the cause, its rate rises by itself. \
         `kavka status` shows other causes".to_owned()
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
            Some(seconds) => write!(
                formatter,
                ", {} left",
                duration(seconds.cast_signed().saturating_mul(1000))
            ),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod progress_test {
    use super::*;
    use crate::layout::Replica;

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
