//! The placement that the planner improves, its sums, and the rules for what may move where. Pure.

use std::ops::Range;

use super::{Bounds, Change, Goal, Load, Move, Place, Scope, Wishes};
use crate::layout::{BRIM_PERCENT, Disk, FILL_PERCENT, Layout, PartitionLayout, Replica};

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
    /// The goal for which it first left home. It means nothing while the replica is at home.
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
    /// The `Bounds` rule it out.
    OutOfBounds,
    /// The target has a replica of the partition already.
    Present,
    Racks,
    KeepsLess,
    /// The topic would behave differently on the target.
    Differs,
    NoRoom,
}

#[derive(Debug)]
pub(super) struct BrokerSums {
    /// The broker's rack, named by the position of the rack's first live broker. `None` if this broker is
    /// down. All brokers without a rack count as one rack.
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
    pub(super) bounds: &'a Bounds,
    /// The long searches end when this is false.
    pub(super) has_time: &'a dyn Fn() -> bool,
    pub(super) brokers: Vec<BrokerSums>,
    /// The brokers that may receive replicas.
    pub(super) open: Vec<usize>,
    /// The replicas of each partition, the preferred leader first.
    pub(super) slots: Vec<Vec<Slot>>,
    /// The hold of each partition, if it has one.
    pub(super) holds: Vec<Option<Obstacle>>,
    /// The partitions of each topic.
    pub(super) topics: Vec<Range<usize>>,
    /// The topic of each partition, as a position in `topics`.
    pub(super) topic_of: Vec<usize>,
    /// For each topic, its replicas on each broker. The list of a small topic is empty.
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
    pub(super) fn new(layout: &'a Layout, wishes: &'a Wishes, bounds: &'a Bounds) -> Self {
        let brokers = broker_sums(layout, wishes);
        let takes_part = |it: &usize| {
            let id = &layout.brokers[*it].id;
            // A broker in maintenance may still empty one of its disks onto its others.
            let is_spared = layout.in_maintenance.contains(id) && !wishes.drain.brokers.contains(id);
            brokers[*it].is_open && !is_spared && !bounds.idle_brokers.contains(id)
        };
        let mut state = Self {
            layout,
            wishes,
            bounds,
            has_time: &|| true,
            open: (0..brokers.len()).filter(takes_part).collect(),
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
            state.topic_counts.push(match is_small {
                true => Vec::new(),
                false => vec![0; layout.brokers.len()],
            });
            for partition in topic {
                state.add(partition);
            }
            state.topics.push(first..state.slots.len());
        }
        state
    }

    /// Appends a partition of the topic that is next in `topics`.
    fn add(&mut self, partition: &PartitionLayout) {
        let slot = |replica: &Replica| {
            let broker = self.layout.brokers.partition_point(|it| it.id < replica.broker);
            // A replica that is being copied to another disk counts as being there already.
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
        let hold = self.hold_of_partition(partition, &slots);
        let position = self.slots.len();
        self.topic_of.push(self.topics.len());
        self.holds.push(hold);
        for slot in &slots {
            self.add_to_sums(position, slot.at, 1);
        }
        self.slots.push(slots);
    }

    fn hold_of_partition(&self, partition: &PartitionLayout, slots: &[Slot]) -> Option<Obstacle> {
        // On a disk that has run full, kavka declares a replica offline but still lists it. A relief must
        // move just those.
        let is_relief = matches!(self.bounds.scope, Scope::FullDisks(_));
        let is_missing = |it: &Replica| it.is_offline && !(is_relief && it.disk.is_some());
        if partition.leader.is_none() {
            Some(Obstacle::NoLeader)
        } else if partition.is_moving() {
            Some(Obstacle::Moving)
        } else if self.bounds.held.contains(&partition.name) {
            Some(Obstacle::OutOfBounds)
        } else if self.wishes.drain.is_active() {
            // A drain also has to move replicas that are offline or on cordoned brokers.
            None
        } else if partition.replicas.iter().any(is_missing) {
            Some(Obstacle::Offline)
        } else if slots.iter().any(|slot| !self.brokers[slot.at.broker].is_open) {
            Some(Obstacle::Cordoned)
        } else {
            None
        }
    }

    /// Adds a replica to the sums with a `sign` of 1, and takes it out with -1.
    fn add_to_sums(&mut self, partition: usize, spot: Spot, sign: isize) {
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

    /// How far a drain fills a disk if it finds no other room.
    pub(super) fn drain_percent(&self) -> u64 {
        match self.bounds.scope {
            Scope::Rebuild => FILL_PERCENT,
            _ => BRIM_PERCENT,
        }
    }

    pub(super) fn is_in_scope(&self, broker: usize) -> bool {
        match &self.bounds.scope {
            Scope::FullDisks(ids) | Scope::Around(ids) => ids.contains(&self.layout.brokers[broker].id),
            _ => true,
        }
    }

    pub(super) fn would_keep_less(&self, partition: usize, broker: usize) -> bool {
        let (id, found) = (self.layout.brokers[broker].id, &self.layout.partitions[partition]);
        self.layout.would_keep_less(id, found) && !self.was_on(partition, broker)
    }

    /// True if the partition would behave differently on the broker.
    pub(super) fn differs(&self, partition: usize, broker: usize) -> bool {
        let topic = &self.layout.partitions[partition].name.topic;
        self.layout
            .differences
            .of(self.layout.brokers[broker].id, topic)
            .is_some()
    }

    /// True for a person's balance, which may be meant to fill just those brokers that differ.
    pub(super) fn ignores_differences(&self) -> bool {
        self.bounds.scope == Scope::Everything && !self.wishes.drain.is_active()
    }

    /// A full disk cannot wait, so it may give a replica to a broker that differs, if another one can lead.
    fn minds_difference(&self, partition: usize, from: usize, to: usize) -> bool {
        let can_lead = |it: &Slot| it.at.broker != from && !self.differs(partition, it.at.broker);
        let is_relief = matches!(self.bounds.scope, Scope::FullDisks(_));
        let is_borne =
            || self.was_on(partition, to) || (is_relief && self.slots[partition].iter().any(can_lead));
        !self.ignores_differences() && self.differs(partition, to) && !is_borne()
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
        if let Some(count) = self.topic_counts[topic].get(broker) {
            return *count;
        }
        // The topic is small, and has no stored counts.
        let slots = self.slots[self.topics[topic].clone()].iter().flatten();
        slots.filter(|slot| slot.at.broker == broker).count()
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

    /// The bytes that fit on a disk until it is filled to `percent`. `None` if it is fuller, or not open.
    pub(super) fn room(&self, broker: usize, disk: usize, percent: u64) -> Option<u64> {
        let sums = &self.brokers[broker].disks[disk];
        if !sums.is_open {
            return None;
        }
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
        // A broker whose own replica is offline cannot take the partition again.
        if own.is_some_and(|replica| replica.is_offline) || self.would_keep_less(partition, broker) {
            return None;
        }
        let rank = |disk: usize| {
            let room = self
                .room(broker, disk, percent)
                .filter(|room| *room >= self.size(partition))?;
            let came_from_here = own.is_some_and(|replica| replica.disk == Some(disk));
            Some((came_from_here, room, disk))
        };
        let (.., disk) = (0..self.brokers[broker].disks.len()).filter_map(rank).max()?;
        Some(Spot {
            broker,
            disk: Some(disk),
        })
    }

    /// Where the partition's replica on `from` would land on `to`, unless it is held, or the move would cost
    /// the partition a rack or fill a disk beyond `FILL_PERCENT`. If the plan no longer has a replica on
    /// `from`, the obstacle is `Moving`.
    pub(super) fn way(&self, partition: usize, from: usize, to: usize) -> Result<Spot, Obstacle> {
        let slot = self.slot(partition, from).ok_or(Obstacle::Moving)?;
        if let Some(hold) = self.hold(partition, slot) {
            Err(hold)
        } else if !self.is_in_scope(from) && !self.is_in_scope(to) {
            Err(Obstacle::OutOfBounds)
        } else if self.rack_gain(partition, from, to) < 0 {
            Err(Obstacle::Racks)
        } else if self.slot(partition, to).is_some() {
            Err(Obstacle::Present)
        } else if self.would_keep_less(partition, to) {
            Err(Obstacle::KeepsLess)
        } else if self.minds_difference(partition, from, to) {
            Err(Obstacle::Differs)
        } else {
            self.spot_on(partition, to, FILL_PERCENT).ok_or(Obstacle::NoRoom)
        }
    }

    /// Moves the partition's replica on the broker `from` to the spot `to`.
    pub(super) fn relocate(&mut self, partition: usize, from: usize, to: Spot, reason: Goal) {
        let slots = &mut self.slots[partition];
        let Some(moved) = slots.iter().position(|slot| slot.at.broker == from) else {
            return;
        };
        let old = slots[moved].at;
        if old == slots[moved].home {
            slots[moved].reason = if slots[moved].is_drained {
                Goal::Drain
            } else {
                reason
            };
        }
        // A broker that gets a partition back keeps its own replica. If the plan has moved A to B and now
        // moves C to A, then A's replica returns home and C's goes to B, which takes one copy and not two.
        match slots.iter().position(|slot| slot.home.broker == to.broker) {
            Some(returning) => {
                slots[moved].at = slots[returning].at;
                slots[returning].at = to;
            }
            None => slots[moved].at = to,
        }
        self.add_to_sums(partition, old, -1);
        self.add_to_sums(partition, to, 1);
    }

    /// Takes back all moves of a partition.
    pub(super) fn send_home(&mut self, partition: usize) {
        for index in 0..self.slots[partition].len() {
            let Slot { at, home, .. } = self.slots[partition][index];
            self.slots[partition][index].at = home;
            self.add_to_sums(partition, at, -1);
            self.add_to_sums(partition, home, 1);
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

    /// The difference between the layout and this placement.
    pub(super) fn changes(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        for (partition, slots) in self.layout.partitions.iter().zip(&self.slots) {
            let broker_id = |slot: &Slot| self.layout.brokers[slot.at.broker].id;
            let change = Change {
                partition: partition.name.clone(),
                bytes: partition.bytes,
                before: partition.brokers(),
                after: slots.iter().map(broker_id).collect(),
                moves: slots.iter().filter_map(|slot| self.move_of(slot)).collect(),
            };
            if change.before != change.after || !change.moves.is_empty() {
                changes.push(change);
            }
        }
        changes
    }

    fn move_of(&self, slot: &Slot) -> Option<Move> {
        // A change of the disk alone is a move only if the old disk is known.
        let leaves_known_disk = slot.at != slot.home && slot.home.disk.is_some();
        (slot.has_left() || leaves_known_disk).then(|| Move {
            from: self.place(slot.home),
            to: self.place(slot.at),
            reason: slot.reason,
        })
    }

    /// Names a spot by the broker's id, and by the disk's path if the broker has several.
    fn place(&self, spot: Spot) -> Place {
        let broker = &self.layout.brokers[spot.broker];
        let log_dir = match spot.disk {
            Some(disk) if broker.disks.len() > 1 => broker.disks.get(disk).map(|disk| disk.path.clone()),
            _ => None,
        };
        Place {
            broker: broker.id,
            log_dir,
        }
    }
}

fn broker_sums(layout: &Layout, wishes: &Wishes) -> Vec<BrokerSums> {
    let sums = layout.brokers.iter().map(|broker| {
        let disk_sums = |disk: &Disk| DiskSums {
            is_open: broker.is_live && disk.is_open() && !wishes.drain.covers_disk(broker.id, disk),
            bytes: 0,
        };
        let disks: Vec<DiskSums> = broker.disks.iter().map(disk_sums).collect();
        let first_in_rack = layout
            .brokers
            .iter()
            .position(|it| it.is_live && it.rack == broker.rack);
        BrokerSums {
            rack: if broker.is_live { first_in_rack } else { None },
            is_open: disks.iter().any(|disk| disk.is_open),
            replicas: 0,
            bytes: 0,
            disks,
        }
    });
    sums.collect()
}
