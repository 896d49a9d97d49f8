//! The placement that the planner improves, its sums, and the rules for what may move where. Pure.
//!
//! Partitions, brokers and disks are named by their positions in the `Layout`, which is the cluster as it was
//! read. `Wishes` is what the user has asked for. A disk is *open* if it may receive replicas: it is online,
//! and neither cordoned nor being drained. A broker is open if one of its disks is.

use std::ops::Range;

use super::{Change, Goal, Load, Move, Place, Wishes};
use crate::balance::layout::{Disk, FILL_PERCENT, Layout, PartitionLayout, Replica};

/// A topic with at most this many partitions has no `topic_counts`. Its replicas are counted when needed.
const SMALL_TOPIC_PARTITIONS: usize = 8;
/// Sizes are cut to this, so that no sum of them overflows, whatever a broker reports.
const PARTITION_BYTES_MAX: u64 = 1 << 50;

/// Where a replica can be. The disk is unknown for one that is offline or being created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Spot {
    pub(super) broker: usize,
    pub(super) disk: Option<usize>,
}

/// One replica.
#[derive(Debug, Clone, Copy)]
pub(super) struct Slot {
    /// Where the plan has it so far.
    pub(super) at: Spot,
    /// Where it was before the plan.
    pub(super) home: Spot,
    /// True if it may not stay at home.
    pub(super) is_drained: bool,
    /// The goal for which it first left home.
    reason: Goal,
}

/// Why a replica may not move, or not to a certain broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    NoLeader,
    Moving,
    Offline,
    /// The controller refuses any assignment that names a cordoned broker.
    Cordoned,
    /// A drain moves only what it drains.
    NotDrained,
    /// The target has a replica of the partition already.
    Present,
    Racks,
    NoRoom,
}

#[derive(Debug)]
pub(super) struct BrokerSums {
    /// A rack is named by the position of its first live broker. That of a broker that is down is unknown.
    /// Brokers without a rack share one.
    pub(super) rack: Option<usize>,
    pub(super) is_open: bool,
    pub(super) replicas: usize,
    pub(super) bytes: u64,
    pub(super) disks: Vec<DiskSums>,
}

#[derive(Debug)]
pub(super) struct DiskSums {
    pub(super) is_open: bool,
    pub(super) bytes: u64,
}

pub(super) struct State<'a> {
    pub(super) layout: &'a Layout,
    pub(super) wishes: &'a Wishes,
    /// The long searches end when this is false.
    pub(super) has_time: &'a dyn Fn() -> bool,
    pub(super) brokers: Vec<BrokerSums>,
    /// The brokers that may receive replicas.
    pub(super) open: Vec<usize>,
    /// The replicas of each partition, the preferred leader first.
    pub(super) slots: Vec<Vec<Slot>>,
    /// Why a partition stays as it is.
    pub(super) holds: Vec<Option<Obstacle>>,
    /// The partitions of each topic.
    pub(super) topics: Vec<Range<usize>>,
    pub(super) topic_of: Vec<usize>,
    /// For each topic that is not small, its replicas on each broker.
    topic_counts: Vec<Vec<usize>>,
}

impl Slot {
    pub(super) fn has_left(&self) -> bool {
        self.at.broker != self.home.broker
    }

    pub(super) fn must_leave(&self) -> bool {
        self.is_drained && self.at == self.home
    }
}

impl<'a> State<'a> {
    pub(super) fn new(layout: &'a Layout, wishes: &'a Wishes) -> Self {
        let brokers = broker_sums(layout, wishes);
        let mut state = Self {
            layout,
            wishes,
            has_time: &|| true,
            open: (0..brokers.len()).filter(|it| brokers[*it].is_open).collect(),
            brokers,
            slots: Vec::new(),
            holds: Vec::new(),
            topics: Vec::new(),
            topic_of: Vec::new(),
            topic_counts: Vec::new(),
        };
        for topic in layout.partitions.chunk_by(|a, b| a.name.topic == b.name.topic) {
            let first = state.slots.len();
            let is_small = topic.len() <= SMALL_TOPIC_PARTITIONS;
            state
                .topic_counts
                .push(vec![0; if is_small { 0 } else { layout.brokers.len() }]);
            topic.iter().for_each(|partition| state.add(partition));
            state.topics.push(first..state.slots.len());
        }
        state
    }

    fn add(&mut self, partition: &PartitionLayout) {
        let slot = |replica: &Replica| {
            let broker = self.layout.brokers.partition_point(|it| it.id < replica.broker);
            let future = replica.future.map(|(disk, _)| disk);
            let home = Spot {
                broker,
                disk: future.or(replica.disk),
            };
            let is_drained = self.wishes.drain.covers(self.layout, replica);
            Slot {
                at: home,
                home,
                is_drained,
                reason: Goal::Drain,
            }
        };
        let slots: Vec<Slot> = partition.replicas.iter().map(slot).collect();
        let hold = match partition.leader {
            None => Some(Obstacle::NoLeader),
            _ if partition.is_moving() => Some(Obstacle::Moving),
            _ if self.wishes.drain.is_active() => None,
            _ if partition.replicas.iter().any(|it| it.is_offline) => Some(Obstacle::Offline),
            _ if slots.iter().any(|it| !self.brokers[it.at.broker].is_open) => Some(Obstacle::Cordoned),
            _ => None,
        };
        self.topic_of.push(self.topics.len());
        self.holds.push(hold);
        slots
            .iter()
            .for_each(|slot| self.count(self.slots.len(), slot.at, 1));
        self.slots.push(slots);
    }

    /// Adds a replica to the sums with a `sign` of 1, and takes it out with -1.
    fn count(&mut self, partition: usize, spot: Spot, sign: isize) {
        let bytes = self.size(partition) as i64 * sign as i64;
        let broker = &mut self.brokers[spot.broker];
        broker.replicas = broker.replicas.saturating_add_signed(sign);
        broker.bytes = broker.bytes.saturating_add_signed(bytes);
        if let Some(disk) = spot.disk.and_then(|disk| broker.disks.get_mut(disk)) {
            disk.bytes = disk.bytes.saturating_add_signed(bytes);
        }
        if let Some(count) = self.topic_counts[self.topic_of[partition]].get_mut(spot.broker) {
            *count = count.saturating_add_signed(sign);
        }
    }

    pub(super) fn size(&self, partition: usize) -> u64 {
        self.layout.partitions[partition].bytes.min(PARTITION_BYTES_MAX)
    }

    pub(super) fn slot(&self, partition: usize, broker: usize) -> Option<&Slot> {
        self.slots[partition].iter().find(|slot| slot.at.broker == broker)
    }

    pub(super) fn was_on(&self, partition: usize, broker: usize) -> bool {
        self.slots[partition]
            .iter()
            .any(|slot| slot.home.broker == broker)
    }

    /// How many replicas of this partition's topic the broker has.
    pub(super) fn siblings(&self, partition: usize, broker: usize) -> usize {
        let topic = self.topic_of[partition];
        self.topic_counts[topic].get(broker).copied().unwrap_or_else(|| {
            let slots = self.slots[self.topics[topic].clone()].iter().flatten();
            slots.filter(|slot| slot.at.broker == broker).count()
        })
    }

    /// True if the move leaves the partition's topic at least as even as it is.
    pub(super) fn keeps_topic_even(&self, partition: usize, from: usize, to: usize) -> bool {
        self.siblings(partition, from) > self.siblings(partition, to)
    }

    /// For each broker, those of these partitions whose replica there may move.
    pub(super) fn movable(&self, partitions: Range<usize>) -> Vec<Vec<usize>> {
        let mut lists = vec![Vec::new(); self.brokers.len()];
        for partition in partitions {
            for slot in self.slots[partition]
                .iter()
                .filter(|it| self.hold(partition, it).is_none())
            {
                lists[slot.at.broker].push(partition);
            }
        }
        lists
    }

    /// Why this replica may not move at all. During a drain, only one that has already left its broker may.
    pub(super) fn hold(&self, partition: usize, slot: &Slot) -> Option<Obstacle> {
        let stays = self.wishes.drain.is_active() && !slot.has_left();
        self.holds[partition].or(stays.then_some(Obstacle::NotDrained))
    }

    /// How many more racks the partition would be in: 1, 0 or -1.
    pub(super) fn rack_gain(&self, partition: usize, from: usize, to: usize) -> i32 {
        // True if the rack is known, and no replica but the moving one is in it.
        let is_alone = |rack: Option<usize>| {
            let mut others = self.slots[partition].iter().filter(|slot| slot.at.broker != from);
            rack.is_some() && others.all(|slot| self.brokers[slot.at.broker].rack != rack)
        };
        let (old, new) = (self.brokers[from].rack, self.brokers[to].rack);
        if old == new {
            0
        } else {
            i32::from(is_alone(new)) - i32::from(is_alone(old))
        }
    }

    /// The bytes that fit on a disk until it is filled to `percent`.
    pub(super) fn room(&self, broker: usize, disk: usize, percent: u64) -> Option<u64> {
        let sums = Some(&self.brokers[broker].disks[disk]).filter(|sums| sums.is_open)?;
        self.layout.brokers[broker].disks[disk]
            .limit(percent)
            .checked_sub(sums.bytes)
    }

    /// A disk of the broker on which the partition fits: the one that it came from, or else the roomiest.
    pub(super) fn spot_on(&self, partition: usize, broker: usize, percent: u64) -> Option<Spot> {
        let id = self.layout.brokers[broker].id;
        let own = self.layout.partitions[partition]
            .replicas
            .iter()
            .find(|it| it.broker == id);
        if own.is_some_and(|replica| replica.is_offline) {
            return None;
        }
        let rank = |disk: usize| {
            let room = self
                .room(broker, disk, percent)
                .filter(|room| *room >= self.size(partition))?;
            Some((own.is_some_and(|it| it.disk == Some(disk)), room, disk))
        };
        let (.., disk) = (0..self.brokers[broker].disks.len()).filter_map(rank).max()?;
        Some(Spot {
            broker,
            disk: Some(disk),
        })
    }

    /// Where the replica would land on another broker, unless it is held, or the move would cost the
    /// partition a rack or fill a disk beyond `FILL_PERCENT`.
    pub(super) fn way(&self, partition: usize, from: usize, to: usize) -> Result<Spot, Obstacle> {
        let slot = self.slot(partition, from).ok_or(Obstacle::Moving)?;
        match self.hold(partition, slot) {
            Some(hold) => Err(hold),
            None if self.rack_gain(partition, from, to) < 0 => Err(Obstacle::Racks),
            None if self.slot(partition, to).is_some() => Err(Obstacle::Present),
            None => self.spot_on(partition, to, FILL_PERCENT).ok_or(Obstacle::NoRoom),
        }
    }

    pub(super) fn relocate(&mut self, partition: usize, from: usize, to: Spot, reason: Goal) {
        let slots = &mut self.slots[partition];
        let Some(moved) = slots.iter().position(|slot| slot.at.broker == from) else {
            return;
        };
        let old = slots[moved].at;
        // A broker that gets a partition back keeps its own replica, and the other one travels in its place.
        let owner = slots
            .iter()
            .position(|slot| slot.home.broker == to.broker)
            .unwrap_or(moved);
        if old == slots[moved].home {
            slots[moved].reason = if slots[moved].is_drained {
                Goal::Drain
            } else {
                reason
            };
        }
        slots[moved].at = slots[owner].at;
        slots[owner].at = to;
        self.count(partition, old, -1);
        self.count(partition, to, 1);
    }

    /// Takes back all moves of a partition.
    pub(super) fn send_home(&mut self, partition: usize) {
        for index in 0..self.slots[partition].len() {
            let Slot { at, home, .. } = self.slots[partition][index];
            self.slots[partition][index].at = home;
            self.count(partition, at, -1);
            self.count(partition, home, 1);
        }
    }

    pub(super) fn loads(&self) -> Vec<Load> {
        let mut leaders = vec![0; self.brokers.len()];
        for first in self.slots.iter().filter_map(|slots| slots.first()) {
            leaders[first.at.broker] += 1;
        }
        let load = |(broker, sums): (usize, &BrokerSums)| {
            let disks = self.layout.brokers[broker].disks.iter().zip(&sums.disks);
            Load {
                replicas: sums.replicas,
                leaders: leaders[broker],
                bytes: sums.bytes,
                fullest_disk_percent: disks
                    .filter_map(|(disk, sums)| disk.percent_with(sums.bytes))
                    .max(),
            }
        };
        self.brokers.iter().enumerate().map(load).collect()
    }

    /// The bytes of replicas, by broker and disk.
    pub(super) fn disk_bytes(&self) -> Vec<Vec<u64>> {
        let of_broker = |broker: &BrokerSums| broker.disks.iter().map(|disk| disk.bytes).collect();
        self.brokers.iter().map(of_broker).collect()
    }

    pub(super) fn changes(&self) -> Vec<Change> {
        let place = |spot: Spot| {
            let broker = &self.layout.brokers[spot.broker];
            let disk = spot.disk.filter(|_| broker.disks.len() > 1);
            let log_dir = disk
                .and_then(|disk| broker.disks.get(disk))
                .map(|it| it.path.clone());
            Place {
                broker: broker.id,
                log_dir,
            }
        };
        let change = |(partition, slots): (&PartitionLayout, &Vec<Slot>)| {
            // A change of the disk alone is a move only if the old disk is known.
            let moved = slots
                .iter()
                .filter(|it| it.has_left() || (it.at != it.home && it.home.disk.is_some()));
            let moves = moved.map(|it| Move {
                from: place(it.home),
                to: place(it.at),
                reason: it.reason,
            });
            let change = Change {
                partition: partition.name.clone(),
                bytes: partition.bytes,
                before: partition.brokers(),
                after: slots
                    .iter()
                    .map(|slot| self.layout.brokers[slot.at.broker].id)
                    .collect(),
                moves: moves.collect(),
            };
            (change.before != change.after || !change.moves.is_empty()).then_some(change)
        };
        self.layout
            .partitions
            .iter()
            .zip(&self.slots)
            .filter_map(change)
            .collect()
    }
}

fn broker_sums(layout: &Layout, wishes: &Wishes) -> Vec<BrokerSums> {
    let sums = layout.brokers.iter().map(|broker| {
        let sums = |disk: &Disk| DiskSums {
            is_open: broker.is_live && disk.is_open() && !wishes.drain.covers_disk(broker.id, disk),
            bytes: 0,
        };
        let disks: Vec<DiskSums> = broker.disks.iter().map(sums).collect();
        let rack = layout
            .brokers
            .iter()
            .position(|it| it.is_live && it.rack == broker.rack);
        BrokerSums {
            rack: rack.filter(|_| broker.is_live),
            is_open: disks.iter().any(|disk| disk.is_open),
            replicas: 0,
            bytes: 0,
            disks,
        }
    });
    sums.collect()
}
