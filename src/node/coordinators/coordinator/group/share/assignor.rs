//! The assignor `simple`, which spreads partitions evenly and moves as few as it can. Pure.
//!
//! Topics with the same subscribers form a pool. If a pool has more members than partitions, each partition
//! gets the same number of members: the smallest that leaves no member without a partition. With 5 members
//! and 2 partitions, that is 3. The numbers of partitions that the members get from one pool differ by one at
//! most.
//!
//! Members are named by their index in the group, and a pool's partitions by their position in the pool.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use uuid::Uuid;

use crate::group::assignor::{GroupAssignment, MemberSpec, TopicPartitions};
use crate::group::membership::assignor_slot::AssignorInput;
use kavka_protocol::StrBytes;

pub(crate) const ASSIGNOR_NAME: &str = "simple";

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ShareGroupSpec {
    pub members: BTreeMap<StrBytes, MemberSpec>,
    /// The partitions of subscribed topics whose state the share coordinator has initialized.
    pub assignable: TopicPartitions,
}

impl AssignorInput for ShareGroupSpec {
    type Output = GroupAssignment;

    fn size(&self) -> usize {
        let subscriptions: usize = self
            .members
            .values()
            .map(|member| member.subscribed_topic_ids.len())
            .sum();
        let partitions: usize = self.assignable.values().map(BTreeSet::len).sum();
        self.members.len() + subscriptions + partitions
    }

    fn assign(&self) -> GroupAssignment {
        let members: Vec<&MemberSpec> = self.members.values().collect();
        let mut targets = vec![TopicPartitions::new(); members.len()];
        // The number of partitions that each member has got so far.
        let mut loads = vec![0; members.len()];
        for (mut subscribers, pool) in self.pools() {
            // `spread` prefers the first members for the partitions that are left over. Those should be the
            // members that have few from other pools.
            subscribers.sort_by_key(|index| loads[*index]);
            let (order, ranks) = mixed_order(&pool);
            let previous = subscribers.iter().map(|index| {
                let positions = positions_in(&pool, &members[*index].assignment);
                let mut own_ranks = Vec::from_iter(positions.into_iter().map(|position| ranks[position]));
                own_ranks.sort_unstable();
                own_ranks
            });
            let assigned = spread(pool.len(), previous.collect());
            for (index, own_ranks) in subscribers.into_iter().zip(assigned) {
                loads[index] += own_ranks.len();
                for rank in own_ranks {
                    let (topic_id, partition) = pool[order[rank]];
                    targets[index].entry(topic_id).or_default().insert(partition);
                }
            }
        }
        let member_ids = self.members.keys().cloned();
        member_ids.zip(targets.into_iter().map(Arc::new)).collect()
    }
}

impl ShareGroupSpec {
    /// Each pool has the indexes of its members as its key, and its sorted partitions as its value.
    fn pools(&self) -> BTreeMap<Vec<usize>, Vec<(Uuid, i32)>> {
        let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
        for (index, member) in self.members.values().enumerate() {
            for topic_id in member.subscribed_topic_ids.iter() {
                subscribers.entry(*topic_id).or_default().push(index);
            }
        }
        let mut pools: BTreeMap<Vec<usize>, Vec<(Uuid, i32)>> = BTreeMap::new();
        for (topic_id, subscribers) in subscribers {
            if let Some(partitions) = self.assignable.get(&topic_id)
                && !partitions.is_empty()
            {
                let pool = pools.entry(subscribers).or_default();
                pool.extend(partitions.iter().map(|partition| (topic_id, *partition)));
            }
        }
        pools
    }
}

/// Returns the positions of a pool in an order in which any run has its share of each topic, and the rank of
/// each position in that order. `spread` hands out runs, and a busy topic must not go to a few members only.
fn mixed_order(pool: &[(Uuid, i32)]) -> (Vec<usize>, Vec<usize>) {
    // How far into its topic each partition lies, scaled up so that whole numbers keep the fraction.
    let mut fractions = Vec::with_capacity(pool.len());
    for topic in pool.chunk_by(|one, other| one.0 == other.0) {
        let count = topic.len() as u64;
        fractions.extend((0..count).map(|index| (index << 32) / count));
    }
    let mut order = Vec::from_iter(0..pool.len());
    order.sort_by_key(|position| fractions[*position]);
    let mut ranks = vec![0; pool.len()];
    for (rank, position) in order.iter().enumerate() {
        ranks[*position] = rank;
    }
    (order, ranks)
}

/// Returns the positions in a pool, which is sorted, of the partitions that a target has.
fn positions_in(pool: &[(Uuid, i32)], target: &TopicPartitions) -> Vec<usize> {
    let (mut positions, mut topic_start) = (Vec::new(), 0);
    // This visits each topic of the pool once, and jumps over its partitions to the next topic.
    while let Some(&(topic_id, _)) = pool.get(topic_start) {
        if let Some(partitions) = target.get(&topic_id) {
            let position_of = |partition: &i32| pool.binary_search(&(topic_id, *partition)).ok();
            positions.extend(partitions.iter().filter_map(position_of));
        }
        topic_start = pool.partition_point(|(other, _)| *other <= topic_id);
    }
    positions
}

/// Spreads the partitions `0..count` over members. `previous` has the former partitions of each member, and
/// the result its new ones. A partition has one place for each member that it gets.
fn spread(count: usize, previous: Vec<Vec<usize>>) -> Vec<Vec<usize>> {
    let members = previous.len();
    let places_per_partition = members.div_ceil(count);
    let places = count * places_per_partition;
    // Each member gets `quota` partitions, and `extras` of them get one more.
    let (quota, mut extras) = (places / members, places % members);
    // The number of free places of each partition.
    let mut free = vec![places_per_partition; count];
    let mut assigned: Vec<Vec<usize>> = vec![Vec::new(); members];
    let mut previous: Vec<_> = previous.into_iter().map(Vec::into_iter).collect();
    // First each member keeps its former partitions up to its quota, and then some keep one more.
    for (own, former) in assigned.iter_mut().zip(&mut previous) {
        while own.len() < quota {
            let Some(partition) = take_next_free(former, &mut free) else {
                break;
            };
            own.push(partition);
        }
    }
    for (own, former) in assigned.iter_mut().zip(&mut previous) {
        if extras == 0 {
            break;
        }
        if let Some(partition) = take_next_free(former, &mut free) {
            own.push(partition);
            extras -= 1;
        }
    }
    hand_out_free_places(&mut assigned, free, quota);
    assigned
}

/// Advances `partitions` to the next one that has a free place, and takes that place.
fn take_next_free(partitions: &mut impl Iterator<Item = usize>, free: &mut [usize]) -> Option<usize> {
    let partition = partitions.find(|partition| free[*partition] > 0)?;
    free[partition] -= 1;
    Some(partition)
}

/// Fills each member up to its quota, and gives each place that is left over to a member without an extra.
fn hand_out_free_places(assigned: &mut [Vec<usize>], free: Vec<usize>, quota: usize) {
    let mut free_places = free
        .into_iter()
        .enumerate()
        .flat_map(|(partition, places)| std::iter::repeat_n(partition, places));
    // No member gets a partition twice here: if partitions have several places, the quota is 1.
    for own in assigned.iter_mut() {
        let missing = quota.saturating_sub(own.len());
        own.extend(free_places.by_ref().take(missing));
    }
    let mut without_extra: VecDeque<_> = assigned.iter_mut().filter(|own| own.len() == quota).collect();
    for partition in free_places {
        // There is always a taker, because fewer members have this partition than have no extra.
        if let Some(taker) = without_extra.iter().position(|own| !own.contains(&partition))
            && let Some(own) = without_extra.remove(taker)
        {
            own.push(partition);
        }
    }
}

#[cfg(test)]
#[path = "assignor_test.rs"]
mod assignor_test;
