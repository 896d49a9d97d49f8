//! The `range` assignor. Pure.
//!
//! Each topic is cut into one contiguous range for each subscriber; the first ranges are one partition longer
//! if needed. Topics with the same size and subscribers are cut alike, so a member that joins their records
//! finds the same partition numbers of each.
//!
//! Members are sorted by instance id, so a static member gets the same partitions after a restart. Dynamic
//! members follow, sorted by member id. The previous assignment is ignored.

use std::cmp::Ordering;
use std::collections::HashMap;

use std::sync::Arc;

use uuid::Uuid;

use super::{GroupAssignment, GroupSpec, MemberSpec, TopicPartitions};
use kavka_protocol::StrBytes;

/// Hands out the partitions of one topic.
#[derive(Default)]
struct TopicRanges {
    partition_count: i32,
    subscribers: i32,
    /// The number of subscribers that have their range.
    served: i32,
    next: i32,
}

impl TopicRanges {
    /// The range is empty if no partition is left.
    fn next_range(&mut self) -> std::ops::Range<i32> {
        let is_longer = self.served < self.partition_count % self.subscribers;
        let length = self.partition_count / self.subscribers + i32::from(is_longer);
        let start = self.next;
        self.next = self.partition_count.min(start + length);
        self.served += 1;
        start..self.next
    }
}

pub fn assign(group: &GroupSpec) -> GroupAssignment {
    let mut ranges: HashMap<Uuid, TopicRanges> = HashMap::new();
    for member in group.members.values() {
        for topic_id in member.subscribed_topic_ids.iter() {
            let topic = ranges.entry(*topic_id).or_default();
            topic.partition_count = group.partition_count(topic_id);
            topic.subscribers += 1;
        }
    }

    let mut assignment = GroupAssignment::new();
    for (member_id, member) in sorted_members(group) {
        let mut partitions = TopicPartitions::new();
        for topic_id in member.subscribed_topic_ids.iter() {
            let Some(topic) = ranges.get_mut(topic_id) else {
                continue;
            };
            let range = topic.next_range();
            if !range.is_empty() {
                partitions.insert(*topic_id, range.collect());
            }
        }
        assignment.insert(member_id.clone(), Arc::new(partitions));
    }
    assignment
}

fn sorted_members(group: &GroupSpec) -> Vec<(&StrBytes, &MemberSpec)> {
    let mut members: Vec<_> = group.members.iter().collect();
    members.sort_by(
        |(left_id, left), (right_id, right)| match (&left.instance_id, &right.instance_id) {
            (Some(left), Some(right)) => compare_as_java(left, right),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => compare_as_java(left_id, right_id),
        },
    );
    members
}

/// Java orders strings by UTF-16 units, which is not the order of code points beyond the first plane.
fn compare_as_java(left: &str, right: &str) -> Ordering {
    left.encode_utf16().cmp(right.encode_utf16())
}
