//! Computes a group's next target assignment: builds the assignor's input and writes its result. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use uuid::Uuid;

use super::group::{ConsumerGroup, ResolvedRegex};
use super::heartbeat::SubscriptionChange;
use super::member::ConsumerMember;
use super::{ConsumerOperation, records};
use crate::group::assignor::{Assignor, GroupAssignment, GroupSpec, MemberSpec, TopicPartitions, TopicSpec};
use crate::group::membership::assignor_slot::AssignorInput;
use kavka_metadata::MetadataImage;
use kavka_protocol::{ApiError, StrBytes};

/// Ids of the topics that a member subscribes to and that exist.
pub(crate) fn subscribed_topic_ids(
    member: &ConsumerMember,
    regexes: &BTreeMap<StrBytes, Arc<ResolvedRegex>>,
    image: &MetadataImage,
) -> BTreeSet<Uuid> {
    let resolved = member.regex().and_then(|regex| regexes.get(regex));
    let by_regex = resolved.into_iter().flat_map(|resolved| &resolved.topics);
    let names = member.subscribed_topic_names.iter().chain(by_regex);
    names.filter_map(|name| image.topics.id_of(name)).collect()
}

impl AssignorInput for (Assignor, GroupSpec) {
    type Output = GroupAssignment;

    /// Estimates the work, which decides whether the assignor runs on another thread.
    fn size(&self) -> usize {
        let (_, spec) = self;
        let subscriptions: usize = spec
            .members
            .values()
            .map(|member| member.subscribed_topic_ids.len())
            .sum();
        let partitions: usize = spec
            .topics
            .values()
            .map(|topic| topic.partition_count as usize)
            .sum();
        spec.members.len() + subscriptions + partitions
    }

    fn assign(&self) -> GroupAssignment {
        let (assignor, spec) = self;
        assignor.assign(spec)
    }
}

impl ConsumerOperation<'_> {
    /// True if a member that joined again unchanged would now cause a new target.
    pub(in crate::group) fn needs_new_target(&mut self) -> bool {
        let (group, mut group_epoch) = (self.group, self.group.group_epoch());
        if group.has_metadata_expired(self.now_ms) {
            if self.hashes.group_hash(group.subscribed_topics(), self.image) == group.metadata_hash() {
                group.set_refreshed(self.now_ms, group_epoch);
            } else {
                group_epoch = group_epoch.saturating_add(1);
            }
        }
        group.is_assignment_due(group_epoch, self.settings.assignment_interval_ms, self.now_ms)
    }

    /// Runs the assignor as if `updated` were in the group already, and writes the targets that changed.
    /// Returns the target of `updated`.
    pub(super) fn next_target(
        &mut self,
        assignor: Assignor,
        change: &SubscriptionChange,
        updated: &ConsumerMember,
    ) -> Result<Arc<TopicPartitions>, ApiError> {
        let (group, group_id) = (self.group, self.group.group_id());
        // A group is homogeneous if all its members subscribe to the same topics.
        let is_homogeneous = change.is_homogeneous.unwrap_or_else(|| group.is_homogeneous());
        let spec = group_spec(group, updated, is_homogeneous, self.image);
        // For a large group this can fail, to have the assignor run on another thread. The operation is then
        // repeated with the result.
        let assignment = self.assignor_slot.assign((assignor, spec))?;
        let previous_targets: HashMap<_, _> = group
            .members_with(updated)
            .map(|(member, target)| (&member.member_id, target))
            .collect();
        for (member_id, target) in &assignment {
            let previous = previous_targets.get(member_id).copied().flatten();
            if previous != Some(target) {
                self.records.push(records::target(group_id, member_id, target));
            }
        }
        self.records.push(records::target_metadata(
            group_id,
            change.group_epoch,
            self.now_ms,
        ));
        Ok(assignment.get(&updated.member_id).cloned().unwrap_or_default())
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
    // Most members have the same subscription, so its topic ids are looked up only once.
    let mut known: HashMap<Subscription, Arc<BTreeSet<Uuid>>> = HashMap::new();
    let mut spec = GroupSpec {
        is_homogeneous,
        ..Default::default()
    };
    for (member, target) in group.members_with(updated) {
        let subscription = (&*member.subscribed_topic_names, member.regex());
        let topic_ids = known
            .entry(subscription)
            .or_insert_with(|| Arc::new(subscribed_topic_ids(member, group.regexes(), image)));
        let member_spec = MemberSpec {
            instance_id: member.instance_id.clone(),
            subscribed_topic_ids: topic_ids.clone(),
            assignment: target.cloned().unwrap_or_default(),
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
