//! Chooses the throttle's rate, so that moves go as fast as they can without hurting clients. Pure.
//!
//! The rate is decided in steps of a few seconds, and is the same for all brokers.
//!
//! | what a step has seen | the rate |
//! | --- | --- |
//! | producers wait much longer than at rest, or a replica has left an ISR | is halved |
//! | nobody suffers, and the throttle limits the moves | is doubled, but nears one that hurt slowly |
//! | moving partitions are written to nearly as fast, or a move stalls | rises whoever suffers |
//!
//! If producers still suffer after a minute at the lowest rate, then the moves are not the cause, and such
//! waits are tolerated for a while. Only kavka tells the waits, so on Apache Kafka the ISRs alone lower the
//! rate.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Reports;
use super::journal::{Configs, Key, Owner};
use crate::layout::{Layout, PartitionLayout};
use kavka_cluster_client::admin::configs::{FOLLOWER_RATE, LEADER_RATE};
use kavka_concepts::TopicPartition;

const MIB: u64 = 1 << 20;
const FIRST_RATE: u64 = 16 * MIB;
const RATE_MIN: u64 = 4 * MIB;
const RATE_MAX: u64 = 8192 * MIB;
/// Brokers tell the waits of the last three seconds, so a step sees only those under the present rate.
const STEP: Duration = Duration::from_secs(4);
/// The step while nothing is written to the cluster. Such a step raises the rate fourfold.
const IDLE_STEP: Duration = Duration::from_secs(1);
/// The time between two rises if no broker tells waits. An ISR takes long to show that a replica lags.
const BLIND_STEP: Duration = Duration::from_secs(16);
/// For this long the rate stays below one that has hurt.
const CAUTION: Duration = Duration::from_secs(120);
/// A move that gains nothing for this long needs a higher rate. A throttle can pause it for 11 s.
const STALL: Duration = Duration::from_secs(20);
/// After this long without moves the load may be another, so the next ones begin at the first rate.
const BREAK: Duration = Duration::from_secs(60);
const BLAMELESS_AFTER: Duration = Duration::from_secs(60);
const TOLERANCE_LASTS: Duration = Duration::from_secs(600);
/// Producers suffer if they wait half as long again as at rest, and at least this much longer.
const NOTICEABLE_MICROS: u64 = 1_000;
/// The rate rises only while the waits are below this share of those that hurt. In between it rests.
const CALM_STRAIN: f64 = 0.85;
/// A step that hurts adds two strikes, and any other takes one away. So one spike does not lower the rate.
const STRIKES_MAX: u32 = 3;

/// One of the three throttles of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Throttle {
    Leader(i32),
    Follower(i32),
    LogDirs(i32),
}

/// The bytes that have concerned one throttle in this step.
#[derive(Debug, Default)]
struct Traffic {
    /// What has to pass only to keep up with the producers.
    written: u64,
    passed: u64,
}

/// A new replica, or a copy on another disk, at the last look.
#[derive(Debug, Clone, Copy)]
struct Copying {
    leader: i32,
    leader_bytes: u64,
    bytes: u64,
    /// It is negative if the leader has compacted what was copied.
    least_left_bytes: i128,
    /// The rate that it has shown to need, by gaining nothing at half of that.
    rate_min: u64,
}

#[derive(Debug, Default)]
struct Step {
    began: Duration,
    traffic: BTreeMap<Throttle, Traffic>,
    has_writes: bool,
    has_isr_shrunk: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Pacer {
    /// It is 0 before the first look.
    rate: u64,
    changed_at: Duration,
    moved_at: Duration,
    step: Step,
    /// By partition and the throttle of the target.
    copies: BTreeMap<(TopicPartition, Throttle), Copying>,
    /// When a copy behind each throttle last got closer to its end. They may take turns.
    gained_at: BTreeMap<Throttle, Duration>,
    /// What others have stored for single brokers. It comes before a rate that we set for the whole cluster.
    pub(super) rates_of_brokers: Configs,
    /// Those of these rates under which a running move would hardly end, or never.
    pub(super) too_low: BTreeSet<Key>,
    stored_bytes: u64,
    lagging: BTreeSet<(TopicPartition, i32)>,
    /// The longest wait at any broker just before the moves began.
    first_wait_micros: Option<u64>,
    strikes: u32,
    /// The last rate that has hurt, and when it did.
    hurtful: Option<(u64, Duration)>,
    hurt_at_floor_since: Option<Duration>,
    /// A strain that the moves have not caused, and until when it is tolerated.
    tolerated: Option<(f64, Duration)>,
}

impl Pacer {
    /// Takes in one look at the cluster, and returns the bytes a second that each broker may use.
    pub(crate) fn rate(
        &mut self,
        now: Duration,
        layout: &Layout,
        running: &[&PartitionLayout],
        reports: &Reports,
    ) -> u64 {
        if running.is_empty() && self.moved_at + BREAK <= now {
            *self = Self::default();
        }
        if running.is_empty() && self.moved_at + STEP <= now {
            self.first_wait_micros = None;
        }
        if self.rate == 0 || !running.is_empty() {
            self.moved_at = now;
        }
        self.watch_cluster(layout);
        self.watch_copies(now, running, reports);
        let strain = self.strain(reports);
        let is_idle = strain.is_none() && !self.step.has_writes;
        let rate = match self.rate {
            0 => FIRST_RATE,
            _ if now < self.step.began + if is_idle { IDLE_STEP } else { STEP } => return self.rate,
            _ => self.next_rate(now, strain, reports).min(RATE_MAX) / MIB * MIB,
        };
        if rate != self.rate {
            (self.rate, self.changed_at) = (rate, now);
        }
        self.step = Step {
            began: now,
            ..Step::default()
        };
        rate
    }

    /// Returns true if one more rate has turned out to be too low. A move is left without any throttle if
    /// both its brokers have such a rate. So that of its target is given up only if it cannot end otherwise.
    fn find_too_low(&mut self, seconds: f64) -> bool {
        let (earlier, mut has_found) = (std::mem::take(&mut self.too_low), false);
        for ((_, target), copy) in &self.copies {
            let Throttle::Follower(id) = *target else { continue };
            let mut stalled_need = copy.rate_min;
            for (throttle, broker, name, margin) in [
                (Throttle::Leader(copy.leader), copy.leader, LEADER_RATE, 2.0),
                (*target, id, FOLLOWER_RATE, 1.25),
            ] {
                let key = (Owner::Broker(broker), name.to_owned());
                let written = self.step.traffic.get(&throttle).map_or(0, |it| it.written);
                let need = stalled_need.max((margin * written as f64 / seconds) as u64);
                let rate = self
                    .rates_of_brokers
                    .get(&key)
                    .and_then(|it| it.as_ref()?.parse().ok());
                let is_new = !earlier.contains(&key) && rate.is_some_and(|rate: u64| rate < need);
                if is_new {
                    (has_found, stalled_need) = (true, 0);
                }
                if is_new || earlier.contains(&key) {
                    self.too_low.insert(key);
                }
            }
        }
        has_found
    }

    fn watch_cluster(&mut self, layout: &Layout) {
        let sizes = layout.partitions.iter().map(|partition| partition.bytes);
        let stored_bytes = sizes.fold(0, u64::wrapping_add);
        self.step.has_writes |= stored_bytes != self.stored_bytes;
        self.stored_bytes = stored_bytes;
        let lagging = layout.partitions.iter().flat_map(|partition| {
            let is_excused = |id| partition.isr.contains(id) || partition.adding.contains(id);
            // A replica that is being removed leaves the ISR when its move ends.
            let online = partition.replicas.iter().filter(|replica| !replica.is_offline);
            let ids = online
                .map(|replica| &replica.broker)
                .filter(move |id| !is_excused(*id));
            ids.map(|id| (partition.name.clone(), *id))
        });
        let lagging: BTreeSet<_> = lagging.collect();
        self.step.has_isr_shrunk |= !lagging.is_subset(&self.lagging);
        self.lagging = lagging;
    }

    fn watch_copies(&mut self, now: Duration, running: &[&PartitionLayout], reports: &Reports) {
        let earlier = std::mem::take(&mut self.copies);
        let mut gained_at = BTreeMap::new();
        for partition in running {
            // The leader's throttle also counts what it sends to the followers that are in sync.
            let mut in_sync_followers = partition.isr.len().saturating_sub(1) as u64;
            for (throttle, mut copy) in copies_of(partition) {
                let key = (partition.name.clone(), throttle);
                let before = earlier.get(&key).filter(|it| it.leader == copy.leader);
                let gained = gained_at.entry(throttle);
                let gained = gained.or_insert(self.gained_at.get(&throttle).copied().unwrap_or(now));
                if let Some(before) = before {
                    // Retention hides some writes here, or all. The move then stalls, which raises the rate.
                    let written = copy.leader_bytes.saturating_sub(before.leader_bytes);
                    let passed = copy.bytes.saturating_sub(before.bytes);
                    self.step.count(throttle, written, passed);
                    if matches!(throttle, Throttle::Follower(_)) {
                        let in_sync = written.saturating_mul(std::mem::take(&mut in_sync_followers));
                        self.step.count(Throttle::Leader(copy.leader), written, passed);
                        self.step.count(Throttle::Leader(copy.leader), in_sync, in_sync);
                    }
                    if copy.least_left_bytes < before.least_left_bytes {
                        *gained = now;
                    }
                    copy.least_left_bytes = copy.least_left_bytes.min(before.least_left_bytes);
                    copy.rate_min = before.rate_min;
                }
                self.copies.insert(key, copy);
            }
        }
        for ((_, throttle), copy) in &mut self.copies {
            let is_stalled = gained_at.get(throttle).is_some_and(|at| *at + STALL <= now);
            if is_stalled && may_be_held_back(*throttle, copy.leader, reports) {
                // Its next look counts as a gain, so that the new rate gets as much time as the old one.
                (copy.rate_min, copy.least_left_bytes) = (2 * self.rate, i128::MAX);
            }
        }
        self.gained_at = gained_at;
    }

    /// The wait of the producers that suffer most, as a share of one that hurts. `None` if no broker tells.
    fn strain(&mut self, reports: &Reports) -> Option<f64> {
        let waits = || reports.values().map(|report| report.produce_waits);
        let longest = waits().filter_map(|it| it.recent_micros).max()?;
        let first = *self.first_wait_micros.get_or_insert(longest);
        let mut at_rest = Vec::from_iter(waits().filter_map(|it| it.at_rest_micros));
        at_rest.sort_unstable();
        // A broker that is being filled has had few producers or none, so it may be as slow as the others.
        let usual = at_rest.get(at_rest.len() / 2).copied().unwrap_or(first);
        let strains = waits().filter_map(|it| {
            // A bulk load or a fail-over in the last minutes must not excuse what the moves cause.
            let at_rest = it.at_rest_micros.unwrap_or(0).max(usual).min(first);
            let hurtful = at_rest.saturating_add((at_rest / 2).max(NOTICEABLE_MICROS));
            Some(it.recent_micros? as f64 / hurtful as f64)
        });
        strains.reduce(f64::max)
    }

    fn next_rate(&mut self, now: Duration, strain: Option<f64>, reports: &Reports) -> u64 {
        let seconds = (now - self.step.began).as_secs_f64();
        if self.find_too_low(seconds) {
            // Our rate has had no effect so far, and so may have risen far.
            self.copies.values_mut().for_each(|copy| copy.rate_min = 0);
            return FIRST_RATE;
        }
        let busiest = |bytes: fn(&Traffic) -> u64| {
            let most = self.step.traffic.values().map(bytes).max();
            (most.unwrap_or(0) as f64 / seconds).min(RATE_MAX as f64) as u64
        };
        let (written, passed) = (busiest(|it| it.written), busiest(|it| it.passed));
        let needs = self.copies.values().map(|copy| copy.rate_min);
        let floor = needs.fold(RATE_MIN + written * 3 / 2, u64::max);
        self.tolerated.take_if(|(_, until)| *until <= now);
        let excess = strain.unwrap_or(0.0) / self.tolerated.map_or(1.0, |(strain, _)| strain);
        self.strikes = match excess {
            _ if self.step.has_isr_shrunk => STRIKES_MAX,
            1.5.. => STRIKES_MAX,
            1.0.. => self.strikes + 2,
            _ => self.strikes.saturating_sub(1),
        };
        // The floor has room to spare, so its small changes are not worth a write.
        if self.rate < floor / 8 * 7 {
            return floor;
        }
        if self.strikes >= STRIKES_MAX {
            self.strikes = 0;
            return self.lowered(now, floor, strain.filter(|_| excess >= 1.0));
        }
        let is_limiting =
            passed >= self.rate / 2 || reports.values().any(|it| it.is_throttle_reached == Some(true));
        match self.strikes == 0 && excess <= CALM_STRAIN && is_limiting {
            true => self.raised(now, strain.is_some()),
            false => self.rate,
        }
    }

    /// `strain` is `None` if only an ISR has suffered.
    fn lowered(&mut self, now: Duration, floor: u64, strain: Option<f64>) -> u64 {
        self.hurtful = Some((self.rate, now));
        if floor <= self.rate / 5 * 4 {
            return floor.max(self.rate / 2);
        }
        if let Some(strain) = strain
            && *self.hurt_at_floor_since.get_or_insert(now) + BLAMELESS_AFTER <= now
        {
            self.tolerated = Some((strain * 1.25, now + TOLERANCE_LASTS));
            (self.hurtful, self.hurt_at_floor_since) = (None, None);
        }
        self.rate
    }

    fn raised(&mut self, now: Duration, knows_waits: bool) -> u64 {
        let (is_idle, a_little) = (!knows_waits && !self.step.has_writes, self.rate / 4 * 5);
        let rate = match self.hurtful {
            _ if !knows_waits && !is_idle && now < self.changed_at + BLIND_STEP => return self.rate,
            Some((hurtful, at)) if now < at + CAUTION && a_little > hurtful / 5 * 4 => return self.rate,
            Some((hurtful, _)) if self.rate < hurtful * 2 => a_little,
            _ if is_idle => self.rate * 4,
            _ => self.rate * 2,
        };
        // If the next step hurts, the rise is the likely cause, so it is taken back at once.
        (self.strikes, self.hurt_at_floor_since) = (1, None);
        rate
    }
}

impl Step {
    fn count(&mut self, throttle: Throttle, written: u64, passed: u64) {
        let traffic = self.traffic.entry(throttle).or_default();
        traffic.written = traffic.written.saturating_add(written);
        traffic.passed = traffic.passed.saturating_add(passed);
    }
}

/// The copies that can go on, each with the throttle of its target.
fn copies_of(partition: &PartitionLayout) -> impl Iterator<Item = (Throttle, Copying)> {
    let leader = (partition.all_replicas()).find(|replica| Some(replica.broker) == partition.leader);
    let online = partition.replicas.iter().filter(|replica| !replica.is_offline);
    online.filter_map(move |replica| {
        let (leader, id) = (leader?, replica.broker);
        let is_new = partition.adding.contains(&id) && !partition.isr.contains(&id);
        let (throttle, source, bytes) = match replica.future {
            _ if is_new => (Throttle::Follower(id), leader, replica.bytes),
            Some((_disk, bytes)) => (Throttle::LogDirs(id), replica, bytes),
            None => return None,
        };
        let copy = Copying {
            leader: leader.broker,
            leader_bytes: leader.bytes,
            bytes,
            least_left_bytes: i128::from(source.bytes) - i128::from(bytes),
            rate_min: 0,
        };
        Some((throttle, copy))
    })
}

/// False if both brokers say that they are below their rates, so that a higher one would not help.
fn may_be_held_back(target: Throttle, leader: i32, reports: &Reports) -> bool {
    let may_be_reached = |id| reports.get(&id).and_then(|it| it.is_throttle_reached) != Some(false);
    match target {
        Throttle::Follower(id) => may_be_reached(id) || may_be_reached(leader),
        Throttle::Leader(_) | Throttle::LogDirs(_) => true,
    }
}

#[cfg(test)]
#[path = "pacer_test.rs"]
mod pacer_test;
