//! Remembers what the rounds have seen, and for how long. Pure.
//!
//! Only time that the healer has watched counts. While it was frozen or could not survey, a broker may have
//! come and gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Survey;
use crate::executor::journal::Journal;
use crate::layout::{BRIM_PERCENT, Disk, FULL_PERCENT, Layout, PartitionLayout};
use kavka_activity::healing_link::HealingOrders;
use kavka_concepts::TopicPartition;
use kavka_shell::units::{counted, listed};

/// The longest time for which a broker is not filled, in delays. By default that is a day.
const REST_MAX_IN_DELAYS: u32 = 48;

/// All of these follow from the one setting. The comments have the values for its default of 30 minutes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Times {
    pub(super) delay: Duration,
    /// How long anything but a death must last before the healer acts on it: 2 minutes.
    pub(super) settling: Duration,
    /// Between two rounds while nothing moves: 30 seconds.
    pub(super) interval: Duration,
    pub(super) request_timeout: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    /// No person moves replicas, and not too many brokers are down.
    Calm,
    Up(i32),
    /// The broker is down, has replicas and is not in maintenance, and not too many others are down.
    Dead(i32),
    DiskFailed(i32),
    /// A disk of the broker is nearly full, and little has left it meanwhile.
    DiskFull(i32),
    /// This move of ours cannot end.
    Stuck(TopicPartition),
}

/// Keeps a broker from being filled again soon, so that data does not go back and forth.
#[derive(Debug, Clone, Copy, Default)]
struct Rest {
    /// How many tasks for the broker have ended.
    turns: u32,
    until: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Watch {
    /// How long it has watched.
    pub(super) now: Duration,
    /// Why nothing may start now.
    pub(super) obstacle: Option<String>,
    /// How long each condition that holds has lasted.
    ages: BTreeMap<Condition, Duration>,
    previous: Layout,
    rests: BTreeMap<i32, Rest>,
    /// The bytes that have left the full disks of each broker. They take their space until they are deleted.
    shed_bytes: BTreeMap<i32, u64>,
}

impl Times {
    pub(super) fn of(orders: &HealingOrders) -> Self {
        let delay = orders.delay;
        Self {
            delay,
            settling: delay / 15,
            interval: (delay / 60).clamp(Duration::from_millis(50), Duration::from_secs(30)),
            request_timeout: (delay / 2).clamp(Duration::from_secs(2), Duration::from_secs(15)),
        }
    }

    fn rest_after(&self, turns: u32) -> Duration {
        match turns.checked_sub(1) {
            None => self.settling,
            Some(doublings) => self
                .delay
                .saturating_mul(2_u32.saturating_pow(doublings).min(REST_MAX_IN_DELAYS)),
        }
    }
}

impl Watch {
    /// `ours` has the partitions that the healer may have changed since the last round.
    pub(super) fn observe(
        &mut self,
        survey: &Survey,
        passed: Duration,
        journal: &Journal,
        ours: &BTreeSet<TopicPartition>,
    ) {
        let (layout, times) = (&survey.layout, Times::of(&survey.orders));
        // A longer gap means that this process stood still.
        let passed = passed.min(times.settling.saturating_add(times.request_timeout * 4));
        self.now = self.now.saturating_add(passed);
        let has_person_moved = self.compare(layout, ours, times);
        let outage = outage(survey);
        let mut holding = Vec::new();
        if outage.is_none() {
            let down = down_brokers(survey);
            holding.extend(
                down.difference(&survey.orders.in_maintenance)
                    .copied()
                    .map(Condition::Dead),
            );
        }
        self.obstacle = outage.or_else(|| moves_of_others(layout, journal));
        if self.obstacle.is_none() && !has_person_moved {
            holding.push(Condition::Calm);
        }
        holding.extend(layout.live_brokers().into_iter().map(Condition::Up));
        holding.extend(with_failed_disks(layout).into_iter().map(Condition::DiskFailed));
        let mut shed_bytes = std::mem::take(&mut self.shed_bytes);
        for broker in &layout.brokers {
            let shed = shed_bytes.remove(&broker.id).unwrap_or(0);
            let mut full = broker.disks.iter().filter(|it| is_full(it));
            if full.any(|it| Some(shed.saturating_mul(100)) < it.total_bytes) {
                holding.push(Condition::DiskFull(broker.id));
                self.shed_bytes.insert(broker.id, shed);
            }
        }
        let stuck = journal
            .running(layout)
            .into_iter()
            .filter(|it| cannot_end(layout, it));
        holding.extend(stuck.map(|it| Condition::Stuck(it.name.clone())));
        let aged = |condition: Condition| {
            let age = self.ages.get(&condition).map(|age| age.saturating_add(passed));
            (condition, age.unwrap_or_default())
        };
        self.ages = holding.into_iter().map(aged).collect();
        self.rests
            .retain(|id, _| layout.broker(*id).is_some() || survey.registered.contains_key(id));
        self.previous = layout.clone();
    }

    /// Notes what has left each disk since the last round, and returns true if a person has moved any of it.
    /// A broker from which a person has taken replicas may be meant to stay empty, and so gets a long rest.
    fn compare(&mut self, layout: &Layout, ours: &BTreeSet<TopicPartition>, times: Times) -> bool {
        let mut has_person_moved = false;
        for now in &layout.partitions {
            let topic = &now.name.topic;
            let before = self.previous.partition(&now.name);
            let before = before.filter(|_| self.previous.topic_ids.get(topic) == layout.topic_ids.get(topic));
            let Some(before) = before else { continue };
            for old in before.all_replicas() {
                let new = now.all_replicas().find(|it| it.broker == old.broker);
                // The broker may have removed its replica, although the survey's metadata still names it.
                let has_left = new.is_none_or(|new| new.disk != old.disk);
                if has_left && self.previous.disk_of(old).is_some_and(is_full) {
                    let shed = self.shed_bytes.entry(old.broker).or_default();
                    *shed = shed.saturating_add(old.bytes);
                }
                if new.is_some_and(|new| old.disk.zip(new.disk).is_none_or(|(old, new)| old == new)) {
                    continue;
                }
                if !ours.contains(&now.name) && !before.adding.contains(&old.broker) {
                    has_person_moved = true;
                    let rest = self.rests.entry(old.broker).or_default();
                    rest.until = self.now.saturating_add(times.rest_after(u32::MAX));
                }
            }
        }
        has_person_moved
    }

    /// The broker on which the partition was being copied to another disk in the last round.
    pub(super) fn broker_of_copy(&self, name: &TopicPartition) -> Option<i32> {
        let mut replicas = self.previous.partition(name)?.replicas.iter();
        Some(replicas.find(|it| it.future.is_some())?.broker)
    }

    /// How much longer the condition must hold until it has lasted for `time`.
    pub(super) fn time_left(&self, condition: &Condition, time: Duration) -> Duration {
        time.saturating_sub(self.ages.get(condition).copied().unwrap_or_default())
    }

    pub(super) fn holds(&self, condition: &Condition) -> bool {
        self.ages.contains_key(condition)
    }

    /// Another healer has waited for this condition already.
    pub(super) fn count_as_old(&mut self, condition: Condition) {
        self.ages.insert(condition, Duration::MAX);
    }

    /// Begins the broker's rest, because a task for it has ended.
    pub(super) fn end_turn(&mut self, id: i32, times: Times) {
        let rest = self.rests.entry(id).or_default();
        rest.turns = rest.turns.saturating_add(1);
        rest.until = rest
            .until
            .max(self.now.saturating_add(times.rest_after(rest.turns)));
    }

    /// How long until the broker may be filled. One that has had tasks must also have run for as long as its
    /// rest, so one that keeps dying is filled ever more rarely.
    pub(super) fn rest_left(&self, id: i32, times: Times) -> Duration {
        let rest = self.rests.get(&id).copied().unwrap_or_default();
        let to_run = self.time_left(&Condition::Up(id), times.rest_after(rest.turns));
        to_run.max(rest.until.saturating_sub(self.now))
    }
}

/// The brokers that have replicas and are fenced or not registered. One that only does not answer the healer
/// is not among them, because the fault may be the healer's.
pub(super) fn down_brokers(survey: &Survey) -> BTreeSet<i32> {
    let down = survey.layout.brokers.iter().filter(|it| !it.is_live);
    down.map(|it| it.id)
        .filter(|id| !survey.orders.running.contains(id))
        .collect()
}

/// Such an outage probably ends by itself, and rebuilding all of it would overload the brokers that are left.
fn outage(survey: &Survey) -> Option<String> {
    let (layout, down) = (&survey.layout, down_brokers(survey));
    let all = layout.brokers.len();
    if down.len() > 1 && down.len() * 3 > all {
        let (count, ids) = (down.len(), listed(&down));
        return Some(format!(
            "{count} of {all} brokers are down ({ids}), which looks like an outage."
        ));
    }
    let rack_of = |id: &i32| survey.registered.get(id)?.as_ref();
    let racks_left = BTreeSet::from_iter(survey.orders.running.iter().filter_map(rack_of));
    let replicas_max = layout.partitions.iter().map(|it| it.replicas.len()).max();
    let lost = down.iter().filter_map(rack_of).find(|rack| {
        // Where each broker has a rack of its own and there are racks to spare, this is only a dead broker.
        let size = survey
            .registered
            .values()
            .filter(|it| it.as_ref() == Some(rack))
            .count();
        !racks_left.contains(rack) && (size > 1 || Some(racks_left.len()) < replicas_max)
    })?;
    Some(format!("The whole rack {lost} is down."))
}

fn moves_of_others(layout: &Layout, journal: &Journal) -> Option<String> {
    let is_of_other = |it: &&PartitionLayout| {
        // For a moment, the controller shows a cancellation as a move that removes what it adds.
        let is_cancelled = !it.adding.is_empty() && it.adding.iter().all(|id| !it.brokers().contains(id));
        // Somebody's move to a broker that has died must not stop all healing for ever.
        it.is_moving() && layout.can_end(it) && !is_cancelled && !journal.started.contains_key(&it.name)
    };
    let mut others = layout.partitions.iter().filter(is_of_other);
    let first = &others.next()?.name;
    let count = counted(1 + others.count(), "partition");
    Some(format!("Somebody else is moving {count}, such as {first}."))
}

/// The running brokers that have replicas on a failed disk.
pub(super) fn with_failed_disks(layout: &Layout) -> BTreeSet<i32> {
    let replicas = layout.partitions.iter().flat_map(PartitionLayout::all_replicas);
    let mut ids = BTreeSet::from_iter(replicas.filter(|it| it.is_offline).map(|it| it.broker));
    ids.retain(|id| {
        layout
            .broker(*id)
            .is_some_and(|it| it.disks.iter().any(|disk| disk.is_offline))
    });
    ids
}

pub(super) fn is_full(disk: &Disk) -> bool {
    disk.replica_bytes > disk.limit(FULL_PERCENT)
}

/// True if a replica that the move is to create is offline, or its disk is out of room.
fn cannot_end(layout: &Layout, partition: &PartitionLayout) -> bool {
    partition.replicas.iter().any(|replica| {
        let is_new = partition.adding.contains(&replica.broker) && !partition.isr.contains(&replica.broker);
        let position = replica
            .future
            .map(|(disk, _)| disk)
            .or(replica.disk.filter(|_| is_new));
        let disks = layout.broker(replica.broker).map_or(&[][..], |it| &it.disks);
        let is_at_brim = |it: &Disk| it.replica_bytes >= it.limit(BRIM_PERCENT);
        let lacks_room = match position {
            Some(position) => disks.get(position).is_some_and(is_at_brim),
            // A full disk may not even take the new replica's folder.
            None => is_new && disks.iter().all(is_at_brim),
        };
        (is_new && replica.is_offline) || lacks_room
    })
}
