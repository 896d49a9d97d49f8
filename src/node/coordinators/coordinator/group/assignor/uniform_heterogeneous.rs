//! The `uniform` assignor for a group whose members subscribe to different topics. Pure.
//!
//! 1. Members keep their partitions of the topics that they still subscribe to.
//! 2. Each partition without an owner goes to the subscriber with the fewest partitions.
//! 3. Partitions move from the most loaded subscribers to the least loaded, topic by topic.
//!
//! Topics with the most partitions per subscriber come first, so that the others can fill the gaps. The
//! result is balanced if the subscribers of each topic have equal subscriptions, and nearly balanced
//! otherwise. Members and topics are referred to by their index, for speed.
//!
//! A `Balancer` works on one topic at a time, from its `begin` on. Each `next_` call names the least or the
//! most loaded subscriber, and assumes that this member then takes, or gives up, one partition.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use uuid::Uuid;

use super::balancer::Balancer;
use super::{GroupAssignment, GroupSpec, MemberSpec, TopicPartitions, compare_topic_ids};
use kavka_protocol::StrBytes;

/// Limits the passes over all topics. Two are enough unless subscriptions overlap in unusual ways.
const PASSES_MAX: usize = 16;

const UNASSIGNED: usize = usize::MAX;

struct TopicOwners {
    id: Uuid,
    /// Member indexes in ascending order.
    subscribers: Vec<usize>,
    /// The member that has each partition, or `UNASSIGNED`.
    owners: Vec<usize>,
}

struct AssignmentBuilder<'a> {
    members: Vec<(&'a StrBytes, &'a MemberSpec)>,
    topics: Vec<TopicOwners>,
    /// How many partitions each member has.
    sizes: Vec<usize>,
    /// True for each member whose partitions differ from its previous target.
    changed: Vec<bool>,
}

pub fn assign(group: &GroupSpec) -> GroupAssignment {
    let mut builder = AssignmentBuilder::new(group);
    builder.keep_previous_partitions();
    let mut balancer = Balancer::default();
    builder.assign_unassigned(&mut balancer);
    builder.balance(&mut balancer);
    builder.into_assignment()
}

impl<'a> AssignmentBuilder<'a> {
    fn new(group: &'a GroupSpec) -> Self {
        let members: Vec<_> = group.members.iter().collect();
        let mut topics: BTreeMap<Uuid, TopicOwners> = BTreeMap::new();
        for (member_index, (_, member)) in members.iter().enumerate() {
            for topic_id in member.subscribed_topic_ids.iter() {
                if let Some(topic) = topics.get_mut(topic_id) {
                    topic.subscribers.push(member_index);
                    continue;
                }
                let count = group.partition_count(topic_id);
                let topic = TopicOwners {
                    id: *topic_id,
                    subscribers: vec![member_index],
                    owners: vec![UNASSIGNED; usize::try_from(count).unwrap_or_default()],
                };
                topics.insert(*topic_id, topic);
            }
        }
        let mut topics: Vec<TopicOwners> = topics.into_values().collect();
        topics.sort_by(compare_topics);
        Self {
            sizes: vec![0; members.len()],
            changed: vec![false; members.len()],
            members,
            topics,
        }
    }

    fn keep_previous_partitions(&mut self) {
        let mut topic_indexes: HashMap<Uuid, usize> = HashMap::with_capacity(self.topics.len());
        for (index, topic) in self.topics.iter().enumerate() {
            topic_indexes.insert(topic.id, index);
        }
        for (member_index, (_, member)) in self.members.iter().enumerate() {
            for (topic_id, partitions) in member.assignment.iter() {
                let topic = match topic_indexes.get(topic_id) {
                    Some(index) if member.subscribed_topic_ids.contains(topic_id) => &mut self.topics[*index],
                    // The member no longer subscribes to the topic.
                    _ => {
                        self.changed[member_index] = true;
                        continue;
                    }
                };
                for partition in partitions {
                    let index = usize::try_from(*partition).ok();
                    match index.and_then(|index| topic.owners.get_mut(index)) {
                        Some(owner) if *owner == UNASSIGNED => {
                            *owner = member_index;
                            self.sizes[member_index] += 1;
                        }
                        // The partition does not exist or already has an owner.
                        _ => self.changed[member_index] = true,
                    }
                }
            }
        }
    }

    /// Gives each partition without an owner to the least loaded subscriber of its topic.
    fn assign_unassigned(&mut self, balancer: &mut Balancer) {
        for topic in 0..self.topics.len() {
            if !self.topics[topic].owners.contains(&UNASSIGNED) {
                continue;
            }
            balancer.begin(&self.topics[topic].subscribers, &self.sizes);
            for partition in 0..self.topics[topic].owners.len() {
                if self.topics[topic].owners[partition] == UNASSIGNED {
                    let member = balancer.next_least_loaded(&self.sizes);
                    self.give(topic, partition, member);
                }
            }
        }
    }

    fn balance(&mut self, balancer: &mut Balancer) {
        let shared: Vec<usize> = (0..self.topics.len())
            .filter(|topic| self.topics[*topic].subscribers.len() >= 2)
            .collect();
        // The work is done when the loop comes back to the topic of the last move, because no topic has
        // changed since. If nothing moves at all, it is done when the loop comes back to the first topic.
        let mut stop_at = None;
        for _ in 0..PASSES_MAX {
            for topic in &shared {
                if stop_at == Some(*topic) {
                    return;
                }
                let moved = self.balance_topic(*topic, balancer);
                if moved || stop_at.is_none() {
                    stop_at = Some(*topic);
                }
            }
        }
    }

    /// Returns true if a partition has moved.
    fn balance_topic(&mut self, topic: usize, balancer: &mut Balancer) -> bool {
        let imbalance = balancer.begin(&self.topics[topic].subscribers, &self.sizes);
        if imbalance <= 1 {
            return false;
        }
        // Each member gives up its highest partitions first.
        let mut owned: HashMap<usize, Vec<usize>> = HashMap::new();
        for (partition, owner) in self.topics[topic].owners.iter().enumerate() {
            owned.entry(*owner).or_default().push(partition);
        }
        let mut moved = false;
        while !balancer.is_balanced() {
            let Some(giver) = balancer.next_most_loaded(&self.sizes) else {
                break;
            };
            let Some(partition) = owned.get_mut(&giver).and_then(Vec::pop) else {
                // The giver has no partition of this topic left.
                balancer.exclude_most_loaded();
                continue;
            };
            let taker = balancer.next_least_loaded(&self.sizes);
            // Only now does the balancer know the loads of this giver and this taker. If they differ by at
            // most one, the move would gain nothing.
            if balancer.is_balanced() {
                break;
            }
            self.give(topic, partition, taker);
            moved = true;
        }
        moved
    }

    fn give(&mut self, topic: usize, partition: usize, member: usize) {
        let owner = std::mem::replace(&mut self.topics[topic].owners[partition], member);
        if owner != UNASSIGNED {
            self.sizes[owner] -= 1;
            self.changed[owner] = true;
        }
        self.sizes[member] += 1;
        self.changed[member] = true;
    }

    fn into_assignment(self) -> GroupAssignment {
        let mut rebuilt: Vec<TopicPartitions> = vec![TopicPartitions::new(); self.members.len()];
        for topic in &self.topics {
            for (partition, owner) in (0..).zip(&topic.owners) {
                if *owner != UNASSIGNED && self.changed[*owner] {
                    rebuilt[*owner].entry(topic.id).or_default().insert(partition);
                }
            }
        }
        let mut assignment = GroupAssignment::new();
        for (member_index, partitions) in rebuilt.into_iter().enumerate() {
            let (member_id, member) = self.members[member_index];
            let target = if self.changed[member_index] {
                Arc::new(partitions)
            } else {
                member.assignment.clone()
            };
            assignment.insert(member_id.clone(), target);
        }
        assignment
    }
}

/// Orders by partitions per subscriber (most first), then by subscribers (fewest first), then by id.
fn compare_topics(left: &TopicOwners, right: &TopicOwners) -> Ordering {
    let weight = |topic: &TopicOwners| topic.owners.len() as f64 / topic.subscribers.len() as f64;
    weight(right)
        .total_cmp(&weight(left))
        .then_with(|| left.subscribers.len().cmp(&right.subscribers.len()))
        .then_with(|| compare_topic_ids(&left.id, &right.id))
}
