//! The assignor `simple`, which spreads partitions evenly and moves as few as it can. Pure.
//!
//! Topics with the same subscribers form a pool. If a pool has more members than partitions, each partition
//! gets the same number of members: the smallest that leaves no member without a partition. With 5 members
//! and 2 partitions, that is 3. The numbers of partitions that the members get from one pool differ by one at
//! most.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use uuid::Uuid;

use crate::coordinator::group::assignor::{GroupAssignment, MemberSpec, TopicPartitions};
use crate::coordinator::group::membership::assignor_slot::AssignorInput;
use crate::protocol::StrBytes;
use crate::stable_sort::StableSort;

pub const ASSIGNOR_NAME: &str = "simple";

#[derive(Debug, Clone, Default, PartialEq)]
pub struct ShareGroupSpec {
    pub members: BTreeMap<StrBytes, MemberSpec>,
    /// The partitions of subscribed topics whose state the share coordinator has initialized.
    pub assignable: TopicPartitions,
}

impl AssignorInput for ShareGroupSpec {
    type Output = GroupAssignment;

    fn size(&self) -> usize {
        let subscriptions = self
            .members
            .values()
            .map(|member| 1 + member.subscribed_topic_ids.len());
        subscriptions
            .chain(self.assignable.values().map(BTreeSet::len))
            .sum()
    }

    fn assign(&self) -> GroupAssignment {
        let members: Vec<&MemberSpec> = self.members.values().collect();
        let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
        for (index, member) in members.iter().enumerate() {
            for topic_id in member.subscribed_topic_ids.iter() {
                subscribers.entry(*topic_id).or_default().push(index);
            }
        }
        // Each pool has the indexes of its members as its key, and its partitions as its value.
        let mut pools: BTreeMap<Vec<usize>, Vec<(Uuid, i32)>> = BTreeMap::new();
        for (topic_id, subscribers) in subscribers {
            if let Some(partitions) = self
                .assignable
                .get(&topic_id)
                .filter(|partitions| !partitions.is_empty())
            {
                let pool = pools.entry(subscribers).or_default();
                pool.extend(partitions.iter().map(|partition| (topic_id, *partition)));
            }
        }
        let mut targets = vec![TopicPartitions::new(); members.len()];
        let mut loads = vec![0; members.len()];
        for (mut subscribers, partitions) in pools {
            // A partition that is left over goes to a member that has few from other pools.
            subscribers.stable_sort_by_key(|index| loads[*index]);
            let previous = subscribers
                .iter()
                .map(|index| positions_in(&partitions, &members[*index].assignment));
            for (index, positions) in subscribers
                .iter()
                .zip(spread(partitions.len(), previous.collect()))
            {
                loads[*index] += positions.len();
                for (topic_id, partition) in positions.into_iter().map(|position| partitions[position]) {
                    targets[*index].entry(topic_id).or_default().insert(partition);
                }
            }
        }
        self.members
            .keys()
            .cloned()
            .zip(targets.into_iter().map(Arc::new))
            .collect()
    }
}

/// Returns the positions in a pool, which is sorted, of the partitions that a target has.
fn positions_in(pool: &[(Uuid, i32)], target: &TopicPartitions) -> Vec<usize> {
    let (mut positions, mut first) = (Vec::new(), 0);
    while let Some(&(topic_id, _)) = pool.get(first) {
        let partitions = target.get(&topic_id).into_iter().flatten();
        positions.extend(partitions.filter_map(|partition| pool.binary_search(&(topic_id, *partition)).ok()));
        first = pool.partition_point(|(other, _)| *other <= topic_id);
    }
    positions
}

/// Spreads the partitions `0..count` over members, of which `previous` has the former partitions.
fn spread(count: usize, previous: Vec<Vec<usize>>) -> Vec<Vec<usize>> {
    let members_per_partition = previous.len().div_ceil(count);
    let places = count * members_per_partition;
    // Each member gets `share` partitions, and `extras` of them get one more.
    let (share, mut extras) = (places / previous.len(), places % previous.len());
    // A partition has one place for each member that it gets.
    let mut free = vec![members_per_partition; count];
    let mut assigned = vec![Vec::new(); previous.len()];
    let mut previous: Vec<_> = previous.into_iter().map(Vec::into_iter).collect();
    // First each member keeps its former partitions up to its share, and then some keep one more.
    for (own, previous) in assigned.iter_mut().zip(&mut previous) {
        own.extend(
            previous
                .filter(|partition| take_place(&mut free, *partition))
                .take(share),
        );
    }
    for (own, previous) in assigned.iter_mut().zip(&mut previous) {
        if extras > 0
            && let Some(partition) = previous.find(|partition| take_place(&mut free, *partition))
        {
            own.push(partition);
            extras -= 1;
        }
    }
    // The free places fill each member up to its share, and those that are left over go out as extras.
    // A shared partition has several free places, but then `share` is 1 and no member takes two of them here.
    let mut free_places = free
        .into_iter()
        .enumerate()
        .flat_map(|(partition, places)| std::iter::repeat_n(partition, places));
    for own in &mut assigned {
        own.extend(free_places.by_ref().take(share.saturating_sub(own.len())));
    }
    let mut with_room: VecDeque<_> = assigned.iter_mut().filter(|own| own.len() == share).collect();
    for partition in free_places {
        // There is always one: fewer members have this partition than have room.
        let taker = with_room.iter().position(|own| !own.contains(&partition));
        if let Some(own) = taker.and_then(|position| with_room.remove(position)) {
            own.push(partition);
        }
    }
    assigned
}

fn take_place(free: &mut [usize], partition: usize) -> bool {
    let is_free = free[partition] > 0;
    free[partition] -= usize::from(is_free);
    is_free
}

#[cfg(test)]
#[path = "assignor_test.rs"]
mod assignor_test;
