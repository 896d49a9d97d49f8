//! The data of one consumer group (KIP-848): its members, and what they subscribe to and hold. Pure.
//!
//! The group changes only through [`ConsumerGroup::swap`]. That method keeps the counts and indexes (the
//! fields from `server_assignors` to `partition_epochs`) in step with the members.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem::swap;
use std::ops::Deref;
use std::sync::Arc;

use uuid::Uuid;

use super::member::{ConsumerMember, MemberState, PartitionEpochs};
use crate::group::classic::group::{CONSUMER_PROTOCOL_TYPE, MemberProtocol};
use crate::group::membership::{
    GroupMember, LEAVE_GROUP_MEMBER_EPOCH, Membership, MembershipChange, swap_entry,
};
use crate::group::{NameCounts, count_names, most_voted};
use kavka_protocol::StrBytes;
use kavka_telemetry::error;

/// The values of `add`, the last argument of the functions that count: one more, or one less.
const COUNT_IN: bool = true;
const COUNT_OUT: bool = false;

/// How many members subscribe to a topic by its name, and how many patterns match it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct SubscriptionCount {
    pub by_name: usize,
    pub by_regex: usize,
}

pub(crate) type SubscribedTopics = BTreeMap<StrBytes, SubscriptionCount>;

/// The topics that a pattern matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedRegex {
    pub topics: BTreeSet<StrBytes>,
    /// The metadata offset at which the pattern was resolved.
    pub version: i64,
    pub timestamp_ms: i64,
}

/// What one record sets in a consumer group. `None` removes the entry.
#[derive(Debug, Clone, PartialEq)]
pub enum GroupChange {
    Membership(MembershipChange<ConsumerMember>),
    Regex(StrBytes, Option<Arc<ResolvedRegex>>),
    /// Sets `has_subscription_metadata_record`.
    SubscriptionMetadata(bool),
}

impl From<MembershipChange<ConsumerMember>> for GroupChange {
    fn from(change: MembershipChange<ConsumerMember>) -> Self {
        Self::Membership(change)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub struct ConsumerGroup {
    /// The members, their targets and the group's epochs. `Deref` makes its methods those of the group.
    membership: Membership<ConsumerMember>,
    regexes: BTreeMap<StrBytes, Arc<ResolvedRegex>>,
    /// True if the log still has a ConsumerGroupPartitionMetadata record, which only Kafka before 4.1 writes.
    /// It is deleted when the group next refreshes its view of the topics.
    has_subscription_metadata_record: bool,
    server_assignors: NameCounts,
    subscribed_topics: SubscribedTopics,
    subscribed_regexes: NameCounts,
    classic_member_count: usize,
    classic_protocols: NameCounts,
    /// For each partition that is held, the member epoch of its holder.
    partition_epochs: HashMap<(Uuid, i32), i32>,
}

impl Deref for ConsumerGroup {
    type Target = Membership<ConsumerMember>;

    fn deref(&self) -> &Self::Target {
        &self.membership
    }
}

impl ConsumerGroup {
    /// `membership` has no members yet.
    pub(super) fn of(membership: Membership<ConsumerMember>) -> Self {
        Self {
            membership,
            regexes: BTreeMap::new(),
            has_subscription_metadata_record: false,
            server_assignors: NameCounts::new(),
            subscribed_topics: SubscribedTopics::new(),
            subscribed_regexes: NameCounts::new(),
            classic_member_count: 0,
            classic_protocols: NameCounts::new(),
            partition_epochs: HashMap::new(),
        }
    }

    pub(crate) fn is_reconciled_except(&self, member: &ConsumerMember) -> bool {
        let mut others = self
            .members()
            .values()
            .filter(|other| other.member_id != member.member_id);
        others.all(|other| other.is_reconciled_to(self.assignment_epoch()))
    }

    pub(crate) fn has_subscription_metadata_record(&self) -> bool {
        self.has_subscription_metadata_record
    }

    pub(crate) fn subscribed_topics(&self) -> &SubscribedTopics {
        &self.subscribed_topics
    }

    pub(crate) fn is_homogeneous(&self) -> bool {
        is_homogeneous(&self.subscribed_regexes, &self.subscribed_topics, self.len())
    }

    pub(crate) fn regexes(&self) -> &BTreeMap<StrBytes, Arc<ResolvedRegex>> {
        &self.regexes
    }

    pub(crate) fn subscribed_regexes(&self) -> &NameCounts {
        &self.subscribed_regexes
    }

    pub(crate) fn subscribers_of_regex(&self, regex: &StrBytes) -> usize {
        self.subscribed_regexes.get(regex).copied().unwrap_or(0)
    }

    /// True if a member is assigned the partition or has yet to revoke it.
    pub(crate) fn is_held(&self, topic_id: Uuid, partition: i32) -> bool {
        // A member has the leave epoch while its records are being deleted, and then holds nothing.
        let epoch = self.partition_epochs.get(&(topic_id, partition));
        epoch.is_some_and(|epoch| *epoch != LEAVE_GROUP_MEMBER_EPOCH)
    }

    #[cfg(test)]
    pub(crate) fn held_partitions(&self) -> impl Iterator<Item = &(Uuid, i32)> {
        self.partition_epochs.keys()
    }

    /// The assignor that most members ask for. A tie always has the same winner. In Kafka the winner depends
    /// on who asks, so such a group gets a new epoch with every heartbeat.
    pub(crate) fn preferred_server_assignor(&self) -> Option<StrBytes> {
        most_voted(self.server_assignors.clone().into_iter())
    }

    /// The preferred assignor once `member` has become `updated`.
    pub(crate) fn server_assignor_with(
        &self,
        member: &ConsumerMember,
        updated: &ConsumerMember,
    ) -> Option<StrBytes> {
        let mut counts = self.server_assignors.clone();
        count_names(&mut counts, &member.server_assignor, COUNT_OUT);
        count_names(&mut counts, &updated.server_assignor, COUNT_IN);
        most_voted(counts.into_iter())
    }

    /// The subscribed patterns once `member` has become `updated`.
    pub(crate) fn regexes_with(&self, member: &ConsumerMember, updated: &ConsumerMember) -> NameCounts {
        let mut counts = self.subscribed_regexes.clone();
        if member.regex() != updated.regex() {
            count_names(&mut counts, member.regex(), COUNT_OUT);
            count_names(&mut counts, updated.regex(), COUNT_IN);
        }
        counts
    }

    /// The subscribed topics once `member` has become `updated`.
    pub(crate) fn topics_with(&self, member: &ConsumerMember, updated: &ConsumerMember) -> SubscribedTopics {
        let mut topics = self.subscribed_topics.clone();
        subscribe_by_name(&mut topics, member, COUNT_OUT);
        subscribe_by_name(&mut topics, updated, COUNT_IN);
        // A pattern's topics go when its last subscriber drops it.
        if let Some(regex) = member.regex()
            && updated.regex() != Some(regex)
            && self.subscribers_of_regex(regex) == 1
            && let Some(resolved) = self.regexes.get(regex)
        {
            subscribe_by_regex(&mut topics, resolved, COUNT_OUT);
        }
        topics
    }

    /// The subscribed topics once these members and patterns are removed.
    pub(crate) fn topics_without(
        &self,
        members: &[Arc<ConsumerMember>],
        regexes: &BTreeSet<StrBytes>,
    ) -> SubscribedTopics {
        let mut topics = self.subscribed_topics.clone();
        for member in members {
            subscribe_by_name(&mut topics, member, COUNT_OUT);
        }
        for resolved in regexes.iter().filter_map(|regex| self.regexes.get(regex)) {
            subscribe_by_regex(&mut topics, resolved, COUNT_OUT);
        }
        topics
    }
}

/// Members that use the classic protocol.
impl ConsumerGroup {
    /// True if a member of this type shares at least one protocol with all classic members.
    pub(crate) fn supports_classic_protocols(
        &self,
        protocol_type: &StrBytes,
        protocols: &[MemberProtocol],
    ) -> bool {
        if **protocol_type != *CONSUMER_PROTOCOL_TYPE {
            return false;
        }
        if self.is_empty() {
            return !protocols.is_empty();
        }
        protocols.iter().any(|protocol| {
            let count = self.classic_protocols.get(&protocol.name);
            count.copied().unwrap_or(0) == self.classic_member_count
        })
    }

    /// `members` must be distinct members of this group.
    pub(crate) fn all_use_classic_protocol_except(&self, members: &[Arc<ConsumerMember>]) -> bool {
        let classic = members.iter().filter(|member| member.uses_classic_protocol());
        let other_classic_members = self.classic_member_count - classic.count();
        let other_members = self.len() - members.len();
        other_classic_members == other_members
    }

    /// True if another member still holds a partition of this member's target.
    pub(crate) fn waits_for_unreleased_partition(&self, member: &ConsumerMember) -> bool {
        if member.state != MemberState::UnreleasedPartitions {
            return false;
        }
        let target = self.target(&member.member_id);
        target.iter().any(|(topic_id, partitions)| {
            let assigned = member.assigned.get(topic_id);
            let has = |partition: &i32| assigned.is_some_and(|assigned| assigned.contains_key(partition));
            partitions
                .iter()
                .any(|partition| !has(partition) && self.is_held(*topic_id, *partition))
        })
    }
}

impl ConsumerGroup {
    /// Applies a change and returns the change that undoes it. The new value in `change` and the old one in
    /// the group change places, so `change` becomes its own undoing.
    pub(super) fn swap(&mut self, mut change: GroupChange) -> GroupChange {
        match &mut change {
            GroupChange::Membership(change) => {
                if let MembershipChange::Member(member_id, member) = change {
                    if let Some(previous) = self.member(member_id).cloned() {
                        self.count_member(&previous, COUNT_OUT);
                    }
                    if let Some(member) = member {
                        self.count_member(member, COUNT_IN);
                    }
                }
                self.membership.swap(change);
            }
            GroupChange::Regex(regex, resolved) => {
                if let Some(previous) = self.regexes.get(regex) {
                    subscribe_by_regex(&mut self.subscribed_topics, previous, COUNT_OUT);
                }
                if let Some(resolved) = resolved {
                    subscribe_by_regex(&mut self.subscribed_topics, resolved, COUNT_IN);
                }
                swap_entry(&mut self.regexes, regex, resolved);
            }
            GroupChange::SubscriptionMetadata(has) => swap(&mut self.has_subscription_metadata_record, has),
        }
        change
    }

    /// Adds a member to the counts and indexes, or removes it from them.
    fn count_member(&mut self, member: &Arc<ConsumerMember>, add: bool) {
        subscribe_by_name(&mut self.subscribed_topics, member, add);
        count_names(&mut self.subscribed_regexes, member.regex(), add);
        count_names(&mut self.server_assignors, &member.server_assignor, add);
        if let Some(classic) = &member.classic {
            match add {
                true => self.classic_member_count += 1,
                false => self.classic_member_count -= 1,
            }
            let names = classic.protocols.iter().map(|protocol| &protocol.name);
            count_names(&mut self.classic_protocols, names, add);
        }
        self.count_partitions(&member.assigned, member.member_epoch, add);
        self.count_partitions(&member.pending_revocation, member.member_epoch, add);
    }

    fn count_partitions(&mut self, partitions: &PartitionEpochs, epoch: i32, add: bool) {
        for (topic_id, partitions) in partitions {
            for partition in partitions.keys() {
                match add {
                    true => self.hold_partition(*topic_id, *partition, epoch),
                    false => self.release_partition(*topic_id, *partition, epoch),
                }
            }
        }
    }

    /// Notes that a member with this epoch holds the partition. It replaces only a holder with a lower epoch.
    fn hold_partition(&mut self, topic_id: Uuid, partition: i32, epoch: i32) {
        let key = (topic_id, partition);
        if let Some(current) = self.partition_epochs.get(&key).copied()
            && current >= epoch
        {
            error!(
                group = %self.group_id(), %topic_id, partition, epoch, current,
                "a partition is given to a member while another has it"
            );
        } else {
            self.partition_epochs.insert(key, epoch);
        }
    }

    fn release_partition(&mut self, topic_id: Uuid, partition: i32, epoch: i32) {
        let key = (topic_id, partition);
        // With another epoch, the entry belongs to a member that has taken the partition over.
        if self.partition_epochs.get(&key) == Some(&epoch) {
            self.partition_epochs.remove(&key);
        }
    }
}

/// Changes the counts of a topic, and removes the topic if both become zero.
fn change_count(topics: &mut SubscribedTopics, topic: &StrBytes, change: impl Fn(&mut SubscriptionCount)) {
    let count = topics.entry(topic.clone()).or_default();
    change(count);
    if *count == SubscriptionCount::default() {
        topics.remove(topic);
    }
}

fn subscribe_by_name(topics: &mut SubscribedTopics, member: &ConsumerMember, add: bool) {
    for topic in &*member.subscribed_topic_names {
        change_count(topics, topic, |count| match add {
            true => count.by_name += 1,
            false => count.by_name = count.by_name.saturating_sub(1),
        });
    }
}

pub(crate) fn subscribe_by_regex(topics: &mut SubscribedTopics, resolved: &ResolvedRegex, add: bool) {
    for topic in &resolved.topics {
        change_count(topics, topic, |count| match add {
            true => count.by_regex += 1,
            false => count.by_regex = count.by_regex.saturating_sub(1),
        });
    }
}

/// True if all members subscribe to the same topics, by the test of Kafka's `ConsumerGroup.subscriptionType`:
/// without patterns, all members name every topic. Otherwise all use one pattern, and none names a topic.
pub(crate) fn is_homogeneous(regexes: &NameCounts, topics: &SubscribedTopics, members: usize) -> bool {
    match regexes.values().next() {
        None => topics.values().all(|count| count.by_name == members),
        Some(subscribers) => {
            *subscribers == members
                && topics
                    .values()
                    .all(|count| count.by_regex == 1 && count.by_name == 0)
        }
    }
}
