//! Places the replicas of new partitions, as Kafka's `StripedReplicaPlacer` does.
//!
//! Pure. Racks take turns, and so do the brokers of each rack. A fenced broker never leads a new partition,
//! and gets a replica only if its rack has no other broker left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::ControllerRandom;

/// A broker that may carry new replicas: registered, not shutting down, not all directories cordoned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsableBroker {
    pub id: i32,
    pub rack: Option<Arc<str>>,
    pub fenced: bool,
}

/// True if several replicas share a rack while one of the `open_racks` has none. It is false if a replica's
/// rack is unknown.
pub fn could_be_in_more_racks<R: Ord>(
    racks_of_replicas: impl ExactSizeIterator<Item = Option<R>>,
    open_racks: &BTreeSet<R>,
) -> bool {
    let replicas = racks_of_replicas.len();
    let racks = racks_of_replicas.collect::<Option<BTreeSet<_>>>();
    racks.is_some_and(|racks| racks.len() < replicas && !open_racks.is_subset(&racks))
}

/// Returns the replicas of each partition, or Kafka's message for INVALID_REPLICATION_FACTOR.
pub fn place(
    brokers: &[UsableBroker],
    partitions: usize,
    replication_factor: i16,
    random: &mut dyn ControllerRandom,
) -> Result<Vec<Vec<i32>>, String> {
    let mut racks = RackList::new(brokers, random);
    let unfenced = brokers.iter().filter(|broker| !broker.fenced).count();
    if replication_factor <= 0 {
        return Err(format!(
            "Invalid replication factor {replication_factor}: the replication factor must be positive."
        ));
    }
    if unfenced == 0 {
        return Err(
            "All brokers are currently fenced, or have all their log directories cordoned.".to_owned(),
        );
    }
    let replicas = usize::from(replication_factor.unsigned_abs());
    if replicas > brokers.len() {
        return Err(format!(
            "The target replication factor of {replicas} cannot be reached because only {} broker(s) are registered or some brokers have all their log directories cordoned.",
            brokers.len()
        ));
    }
    Ok((0..partitions)
        .map(|_| racks.place(replicas, unfenced, random))
        .collect())
}

/// A ring of brokers. As in Kafka's placer, `epoch` numbers the placing of one partition, in which each
/// broker is given at most once. Each epoch that uses the ring starts one position after the previous one.
#[derive(Default)]
struct BrokerList {
    brokers: Vec<i32>,
    /// How many were taken in this epoch.
    taken: usize,
    /// The position at which this epoch has started.
    offset: usize,
    /// The latest epoch that has used the ring.
    epoch: usize,
}

impl BrokerList {
    fn initialize(&mut self, random: &mut dyn ControllerRandom) {
        if !self.brokers.is_empty() {
            self.brokers.sort_unstable();
            self.offset = random.next_below(self.brokers.len());
        }
    }

    fn next(&mut self, epoch: usize) -> Option<i32> {
        let count = self.brokers.len();
        if count == 0 {
            return None;
        }
        if self.epoch != epoch {
            self.epoch = epoch;
            self.taken = 0;
            self.offset = (self.offset + 1) % count;
        }
        if self.taken >= count {
            return None;
        }
        let broker = self.brokers[(self.taken + self.offset) % count];
        self.taken += 1;
        Some(broker)
    }
}

#[derive(Default)]
struct Rack {
    fenced: BrokerList,
    unfenced: BrokerList,
}

impl Rack {
    fn next(&mut self, epoch: usize) -> Option<i32> {
        self.unfenced.next(epoch).or_else(|| self.fenced.next(epoch))
    }
}

struct RackList {
    racks: Vec<Rack>,
    /// How many partitions were placed since the last shuffle.
    epoch: usize,
    /// The rack that the next partition starts in.
    offset: usize,
}

impl RackList {
    fn new(brokers: &[UsableBroker], random: &mut dyn ControllerRandom) -> Self {
        let mut by_name: BTreeMap<Option<&str>, Rack> = BTreeMap::new();
        for broker in brokers {
            let rack = by_name.entry(broker.rack.as_deref()).or_default();
            let list = if broker.fenced {
                &mut rack.fenced
            } else {
                &mut rack.unfenced
            };
            list.brokers.push(broker.id);
        }
        let mut racks: Vec<Rack> = by_name.into_values().collect();
        for rack in &mut racks {
            rack.fenced.initialize(random);
            rack.unfenced.initialize(random);
        }
        let offset = if racks.is_empty() {
            0
        } else {
            random.next_below(racks.len())
        };
        Self {
            racks,
            epoch: 0,
            offset,
        }
    }

    /// Places one partition. The caller ensures an unfenced broker and at least `replicas` brokers.
    fn place(&mut self, replicas: usize, unfenced: usize, random: &mut dyn ControllerRandom) -> Vec<i32> {
        // After as many partitions as there are unfenced brokers, the assignments would repeat, so the
        // brokers are shuffled. With one unfenced broker there is nothing to vary. Its ring would also see
        // epoch 0 twice in a row, and would not give the broker again.
        if self.epoch == unfenced && unfenced > 1 {
            self.shuffle(random);
            self.epoch = 0;
        }
        if self.offset == self.racks.len() {
            self.offset = 0;
        }
        let mut placed = Vec::with_capacity(replicas);
        let leader_rack = self.place_leader(&mut placed);
        self.place_followers(replicas, leader_rack, &mut placed);
        self.epoch += 1;
        self.offset += 1;
        placed
    }

    /// Returns the rack of the leader.
    fn place_leader(&mut self, placed: &mut Vec<i32>) -> usize {
        let mut rack = self.offset;
        loop {
            if let Some(broker) = self.racks[rack].unfenced.next(self.epoch) {
                placed.push(broker);
                return rack;
            }
            rack = (rack + 1) % self.racks.len();
        }
    }

    fn place_followers(&mut self, replicas: usize, leader_rack: usize, placed: &mut Vec<i32>) {
        // The leader's rack has had its turn in the first round.
        let mut skip = Some(leader_rack);
        let mut rack = self.offset;
        while placed.len() < replicas {
            if skip == Some(rack) {
                skip = None;
            } else if let Some(broker) = self.racks[rack].next(self.epoch) {
                placed.push(broker);
            }
            rack = (rack + 1) % self.racks.len();
        }
    }

    fn shuffle(&mut self, random: &mut dyn ControllerRandom) {
        shuffle(&mut self.racks, random);
        for rack in &mut self.racks {
            shuffle(&mut rack.fenced.brokers, random);
            shuffle(&mut rack.unfenced.brokers, random);
        }
    }
}

fn shuffle<T>(items: &mut [T], random: &mut dyn ControllerRandom) {
    for last in (1..items.len()).rev() {
        let other = random.next_below(last + 1);
        items.swap(last, other);
    }
}

#[cfg(test)]
#[path = "placement_test.rs"]
mod placement_test;
