//! Computes a group's next target assignment: builds the assignor's input and writes its result. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use uuid::Uuid;

use super::group::{ConsumerGroup, ResolvedRegex};
use super::heartbeat::SubscriptionChange;
use super::member::ConsumerMember;
use super::{ConsumerOperation, records};
use crate::coordinator::group::assignor::{Assignor, GroupSpec, MemberSpec, TopicPartitions, TopicSpec};
use crate::metadata::MetadataImage;
use crate::protocol::StrBytes;

/// Ids of the topics that a member subscribes to and that exist.
pub fn subscribed_topic_ids(
    member: &ConsumerMember,
    regexes: &BTreeMap<StrBytes, Arc<ResolvedRegex>>,
    image: &MetadataImage,
) -> BTreeSet<Uuid> {
    let resolved = member.regex().and_then(|regex| regexes.get(regex));
    let by_regex = resolved.into_iter().flat_map(|resolved| &resolved.topics);
    let names = member.subscribed_topic_names.iter().chain(by_regex);
    names.filter_map(|name| image.topics.id_of(name)).collect()
}

impl ConsumerOperation<'_> {
    /// Runs the assignor as if `updated` were in the group already, and writes the targets that changed.
    /// Returns the target of `updated`.
    pub(super) fn next_target(
        &mut self,
        assignor: Assignor,
        change: &SubscriptionChange,
        updated: &ConsumerMember,
    ) -> Arc<TopicPartitions> {
        let (group, group_id) = (self.group, self.group.group_id());
        let is_homogeneous = change.is_homogeneous.unwrap_or_else(|| group.is_homogeneous());
        let assignment = assignor.assign(&group_spec(group, updated, is_homogeneous, self.image));
        for (member_id, target) in &assignment {
            if current_target(group, updated, member_id).as_ref() != Some(target) {
                self.records.push(records::target(group_id, member_id, target));
            }
        }
        self.records.push(records::target_metadata(
            group_id,
            change.group_epoch,
            self.now_ms,
        ));
        assignment.get(&updated.member_id).cloned().unwrap_or_default()
    }
}

/// The static member whose place `updated` takes.
fn replaced_member<'a>(group: &'a ConsumerGroup, updated: &ConsumerMember) -> Option<&'a StrBytes> {
    let existing = group.static_member(updated.instance_id.as_ref()?)?;
    Some(&existing.member_id).filter(|member_id| **member_id != updated.member_id)
}

fn current_target(
    group: &ConsumerGroup,
    updated: &ConsumerMember,
    member_id: &StrBytes,
) -> Option<Arc<TopicPartitions>> {
    match replaced_member(group, updated) {
        Some(replaced) if *member_id == updated.member_id => group.targets().get(replaced).cloned(),
        _ => group.targets().get(member_id).cloned(),
    }
}

/// A member's topic names and its pattern.
type Subscription<'a> = (&'a BTreeSet<StrBytes>, Option<&'a StrBytes>);

fn group_spec(
    group: &ConsumerGroup,
    updated: &ConsumerMember,
    is_homogeneous: bool,
    image: &MetadataImage,
) -> GroupSpec {
    let replaced = replaced_member(group, updated);
    let others = group
        .members()
        .values()
        .map(|member| &**member)
        .filter(|member| member.member_id != updated.member_id && Some(&member.member_id) != replaced);
    // Most members have the same subscription, so its topic ids are looked up only once.
    let mut known: HashMap<Subscription, Arc<BTreeSet<Uuid>>> = HashMap::new();
    let mut spec = GroupSpec {
        is_homogeneous,
        ..Default::default()
    };
    for member in others.chain([updated]) {
        let subscription = (&*member.subscribed_topic_names, member.regex());
        let topic_ids = known
            .entry(subscription)
            .or_insert_with(|| Arc::new(subscribed_topic_ids(member, group.regexes(), image)));
        let member_spec = MemberSpec {
            instance_id: member.instance_id.clone(),
            subscribed_topic_ids: topic_ids.clone(),
            assignment: current_target(group, updated, &member.member_id).unwrap_or_default(),
        };
        spec.members.insert(member.member_id.clone(), member_spec);
    }
    let topic_ids = known.values().flat_map(|topic_ids| topic_ids.iter());
    for topic in topic_ids.filter_map(|topic_id| image.topics.by_id(*topic_id)) {
        let partition_count = topic.partitions.len() as i32;
        spec.topics.insert(topic.id, TopicSpec { partition_count });
    }
    spec
}
