//! The `uniform` assignor for a group whose members all subscribe to the same topics. Pure.
//!
//! Each member's quota is the number of partitions divided by the number of members. The remainder raises
//! some quotas by one, preferably those of members that already have that many partitions. A member keeps its
//! partitions up to its quota. The rest, and those without an owner, go to the members below their quota.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::{GroupAssignment, GroupSpec, TopicPartitions};
use kavka_protocol::StrBytes;

pub fn assign(group: &GroupSpec) -> GroupAssignment {
    let Some(first) = group.members.values().next() else {
        return GroupAssignment::new();
    };
    let subscribed = &first.subscribed_topic_ids;

    let (mut unassigned, partition_count) = unassigned_partitions(group, subscribed);
    let smaller_quota = partition_count / group.members.len();
    // So many members still have to get the larger quota, which is one partition more.
    let mut larger_quotas_left = partition_count % group.members.len();
    let mut assignment = GroupAssignment::new();
    let mut below_quota: Vec<(StrBytes, usize)> = Vec::new();
    for (index, (member_id, member)) in group.members.iter().enumerate() {
        let is_offered_larger_quota = larger_quotas_left > 0;
        let quota = smaller_quota + usize::from(is_offered_larger_quota);
        let KeptPartitions { kept, mut room } =
            release_surplus(&member.assignment, subscribed, quota, &mut unassigned);
        if is_offered_larger_quota {
            // A member that does not fill the larger quota passes it on, if enough members follow to take all
            // the larger quotas that are left.
            let following = group.members.len() - index - 1;
            if room > 0 && following >= larger_quotas_left {
                room -= 1;
            } else {
                larger_quotas_left -= 1;
            }
        }
        if room > 0 {
            below_quota.push((member_id.clone(), room));
        }
        assignment.insert(member_id.clone(), kept);
    }
    hand_out(unassigned, below_quota, &mut assignment);
    assignment
}

/// `below_quota` has members with the number of partitions that each still has room for.
fn hand_out(
    unassigned: Vec<(Uuid, i32)>,
    below_quota: Vec<(StrBytes, usize)>,
    assignment: &mut GroupAssignment,
) {
    let mut rest = unassigned.into_iter();
    for (member_id, room) in below_quota {
        if rest.as_slice().is_empty() {
            break;
        }
        let partitions = Arc::make_mut(assignment.entry(member_id).or_default());
        for (topic_id, partition) in rest.by_ref().take(room) {
            partitions.entry(topic_id).or_default().insert(partition);
        }
    }
}

/// Returns the partitions without an owner, and the number of all partitions.
fn unassigned_partitions(group: &GroupSpec, subscribed: &BTreeSet<Uuid>) -> (Vec<(Uuid, i32)>, usize) {
    // For each topic, whether each of its partitions has an owner.
    let mut has_owner_by_topic: BTreeMap<Uuid, Vec<bool>> = BTreeMap::new();
    let mut total = 0;
    for topic_id in subscribed {
        let count = usize::try_from(group.partition_count(topic_id)).unwrap_or_default();
        has_owner_by_topic.insert(*topic_id, vec![false; count]);
        total += count;
    }
    for member in group.members.values() {
        for (topic_id, partitions) in member.assignment.iter() {
            let Some(has_owner) = has_owner_by_topic.get_mut(topic_id) else {
                continue;
            };
            for partition in partitions {
                if let Ok(index) = usize::try_from(*partition)
                    && index < has_owner.len()
                {
                    has_owner[index] = true;
                }
            }
        }
    }
    let mut unassigned = Vec::new();
    for (topic_id, has_owner) in has_owner_by_topic {
        for (partition, is_owned) in (0..).zip(has_owner) {
            if !is_owned {
                unassigned.push((topic_id, partition));
            }
        }
    }
    (unassigned, total)
}

struct KeptPartitions {
    kept: Arc<TopicPartitions>,
    /// How many partitions the member lacks to fill its quota.
    room: usize,
}

/// Moves a member's partitions beyond its `quota` to `unassigned`, and returns what the member keeps. Topics
/// that are not `subscribed` are dropped.
fn release_surplus(
    present: &Arc<TopicPartitions>,
    subscribed: &BTreeSet<Uuid>,
    quota: usize,
    unassigned: &mut Vec<(Uuid, i32)>,
) -> KeptPartitions {
    let mut kept = present.clone();
    let mut room = quota;
    for (topic_id, partitions) in present.iter() {
        if !subscribed.contains(topic_id) {
            Arc::make_mut(&mut kept).remove(topic_id);
            continue;
        }
        if partitions.len() <= room {
            room -= partitions.len();
            continue;
        }
        let surplus = partitions
            .iter()
            .skip(room)
            .map(|partition| (*topic_id, *partition));
        unassigned.extend(surplus);
        let kept = Arc::make_mut(&mut kept);
        if room == 0 {
            kept.remove(topic_id);
        } else if let Some(first_surplus) = partitions.iter().nth(room)
            && let Some(kept_partitions) = kept.get_mut(topic_id)
        {
            // This cuts off the surplus, which is in `unassigned` already.
            kept_partitions.split_off(first_surplus);
        }
        room = 0;
    }
    KeptPartitions { kept, room }
}
