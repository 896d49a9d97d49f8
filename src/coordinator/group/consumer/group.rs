//! The data of one consumer group (KIP-848): members, subscriptions, epochs and the target assignment. Pure.
//!
//! - The group epoch rises whenever the members, their subscriptions or the subscribed topics change.
//! - The assignment epoch is the group epoch for which the target assignment was computed.
//! - A member epoch is the assignment epoch that the member has reached.
//!
//! Apart from `refresh`, the group changes only through [`ConsumerGroup::apply`]. That method keeps the
//! counts and indexes (the fields from `static_members` to `partition_epochs`) in step with the members.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem::swap;
use std::sync::Arc;

use uuid::Uuid;

use super::member::{ConsumerMember, MemberState, PartitionEpochs};
use crate::coordinator::group::assignor::TopicPartitions;
use crate::coordinator::group::classic::group::{CONSUMER_PROTOCOL_TYPE, MemberProtocol};
use crate::coordinator::group::{NameCounts, count_names, most_voted, owned};
use crate::protocol::{ApiError, ErrorCode, StrBytes};

/// As in Kafka this is nearly forever: a change of the topics causes a refresh, not the clock.
const METADATA_REFRESH_INTERVAL_MS: i64 = i32::MAX as i64;

/// How many members subscribe to a topic by its name, and how many patterns match it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SubscriptionCount {
    pub by_name: usize,
    pub by_regex: usize,
}

pub type SubscribedTopics = BTreeMap<StrBytes, SubscriptionCount>;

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
    Member(StrBytes, Option<Arc<ConsumerMember>>),
    Target(StrBytes, Option<Arc<TopicPartitions>>),
    Regex(StrBytes, Option<Arc<ResolvedRegex>>),
    /// The group epoch and the metadata hash.
    Epoch(i32, i64),
    /// The assignment epoch and its timestamp.
    TargetMetadata(i32, i64),
    SubscriptionMetadata(bool),
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct ConsumerGroup {
    group_id: StrBytes,
    group_epoch: i32,
    metadata_hash: i64,
    assignment_epoch: i32,
    /// When the target was computed. 0 allows the next one at once.
    assignment_timestamp_ms: i64,
    members: BTreeMap<StrBytes, Arc<ConsumerMember>>,
    target: BTreeMap<StrBytes, Arc<TopicPartitions>>,
    regexes: BTreeMap<StrBytes, Arc<ResolvedRegex>>,
    /// True if the log still has a record that only Kafka before 4.1 writes. It is deleted at the next
    /// refresh.
    has_subscription_metadata_record: bool,
    static_members: HashMap<StrBytes, StrBytes>,
    server_assignors: NameCounts,
    subscribed_topics: SubscribedTopics,
    subscribed_regexes: NameCounts,
    classic_member_count: usize,
    classic_protocols: NameCounts,
    partition_epochs: HashMap<(Uuid, i32), i32>,
    /// When to hash the subscribed topics again, and the group epoch of the last hash. It is not in the log.
    refresh: Cell<(i64, i32)>,
}

impl ConsumerGroup {
    pub fn new(group_id: StrBytes) -> Self {
        Self {
            group_id,
            group_epoch: 1,
            assignment_epoch: 1,
            ..Self::default()
        }
    }

    pub fn group_id(&self) -> &StrBytes {
        &self.group_id
    }

    pub fn group_epoch(&self) -> i32 {
        self.group_epoch
    }

    pub fn metadata_hash(&self) -> i64 {
        self.metadata_hash
    }

    pub fn assignment_epoch(&self) -> i32 {
        self.assignment_epoch
    }

    pub fn assignment_timestamp_ms(&self) -> i64 {
        self.assignment_timestamp_ms
    }

    pub fn members(&self) -> &BTreeMap<StrBytes, Arc<ConsumerMember>> {
        &self.members
    }

    pub fn member(&self, member_id: &StrBytes) -> Option<&Arc<ConsumerMember>> {
        self.members.get(member_id)
    }

    pub fn known_member(&self, member_id: &StrBytes) -> Result<&Arc<ConsumerMember>, ApiError> {
        self.members.get(member_id).ok_or_else(|| {
            let message = format!("Member {member_id} is not a member of group {}.", self.group_id);
            ApiError::new(ErrorCode::UnknownMemberId, message)
        })
    }

    pub fn static_member(&self, instance_id: &StrBytes) -> Option<&Arc<ConsumerMember>> {
        self.members.get(self.static_members.get(instance_id)?)
    }

    /// A copy of the member, or a new member if the id is unknown.
    pub fn member_or_new(&self, member_id: &StrBytes) -> ConsumerMember {
        match self.members.get(member_id) {
            Some(member) => (**member).clone(),
            None => ConsumerMember::new(owned(member_id)),
        }
    }

    /// Finds the sender of a request. A static member must have the id that its instance has now.
    pub fn sender(
        &self,
        member_id: &StrBytes,
        instance_id: Option<&StrBytes>,
    ) -> Result<&Arc<ConsumerMember>, ApiError> {
        let Some(instance_id) = instance_id else {
            return self.known_member(member_id);
        };
        let Some(existing) = self.static_member(instance_id) else {
            let message = format!("Instance id {instance_id} is unknown.");
            return Err(ApiError::new(ErrorCode::UnknownMemberId, message));
        };
        if existing.member_id != *member_id {
            let message = format!(
                "Static member {member_id} with instance id {instance_id} was fenced by member {}.",
                existing.member_id
            );
            return Err(ApiError::new(ErrorCode::FencedInstanceId, message));
        }
        Ok(existing)
    }

    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn state(&self) -> &'static str {
        let is_reconciled = |member: &Arc<ConsumerMember>| member.is_reconciled_to(self.assignment_epoch);
        if self.members.is_empty() {
            "Empty"
        } else if self.group_epoch > self.assignment_epoch {
            "Assigning"
        } else if self.members.values().all(is_reconciled) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub fn is_reconciled_except(&self, member: &ConsumerMember) -> bool {
        let mut others = self
            .members
            .values()
            .filter(|other| other.member_id != member.member_id);
        others.all(|other| other.is_reconciled_to(self.assignment_epoch))
    }

    pub fn targets(&self) -> &BTreeMap<StrBytes, Arc<TopicPartitions>> {
        &self.target
    }

    pub fn target(&self, member_id: &StrBytes) -> Arc<TopicPartitions> {
        self.target.get(member_id).cloned().unwrap_or_default()
    }

    /// A static member inherits the target of the previous member of its instance.
    pub fn target_of(&self, member: &ConsumerMember) -> Arc<TopicPartitions> {
        match &member.instance_id {
            None => self.target(&member.member_id),
            Some(instance_id) => match self.static_members.get(instance_id) {
                Some(member_id) => self.target(member_id),
                None => Arc::default(),
            },
        }
    }

    pub fn has_subscription_metadata_record(&self) -> bool {
        self.has_subscription_metadata_record
    }

    pub fn subscribed_topics(&self) -> &SubscribedTopics {
        &self.subscribed_topics
    }

    pub fn is_homogeneous(&self) -> bool {
        is_homogeneous(
            &self.subscribed_regexes,
            &self.subscribed_topics,
            self.members.len(),
        )
    }

    pub fn regexes(&self) -> &BTreeMap<StrBytes, Arc<ResolvedRegex>> {
        &self.regexes
    }

    pub fn subscribed_regexes(&self) -> &NameCounts {
        &self.subscribed_regexes
    }

    pub fn subscribers_of_regex(&self, regex: &StrBytes) -> usize {
        self.subscribed_regexes.get(regex).copied().unwrap_or(0)
    }

    /// True if a member is assigned the partition or has yet to revoke it.
    pub fn is_held(&self, topic_id: Uuid, partition: i32) -> bool {
        // The epoch is -1 while a member's records are being deleted.
        let epoch = self.partition_epochs.get(&(topic_id, partition));
        epoch.is_some_and(|epoch| *epoch != -1)
    }

    #[cfg(test)]
    pub fn held_partitions(&self) -> impl Iterator<Item = &(Uuid, i32)> {
        self.partition_epochs.keys()
    }

    pub fn has_metadata_expired(&self, now_ms: i64) -> bool {
        let (deadline_ms, epoch) = self.refresh.get();
        now_ms >= deadline_ms || self.group_epoch < epoch
    }

    /// Notes that the topics were hashed for `group_epoch`. The note lapses if that epoch is never written.
    pub fn set_refreshed(&self, now_ms: i64, group_epoch: i32) {
        let deadline_ms = now_ms + METADATA_REFRESH_INTERVAL_MS;
        self.refresh.set((deadline_ms, group_epoch));
    }

    /// Makes the next heartbeat check whether the subscribed topics have changed.
    pub fn request_metadata_refresh(&mut self) {
        self.refresh.set((0, 0));
    }

    /// The assignor that most members ask for once `coming` has replaced `leaving`. A tie always has the same
    /// winner. In Kafka the winner depends on who asks, so such a group gets a new epoch with every
    /// heartbeat.
    pub fn preferred_server_assignor(
        &self,
        leaving: Option<&ConsumerMember>,
        coming: Option<&ConsumerMember>,
    ) -> Option<StrBytes> {
        let mut counts = self.server_assignors.clone();
        for (member, add) in [(leaving, false), (coming, true)] {
            let name = member.and_then(|member| member.server_assignor.as_ref());
            count_names(&mut counts, name, add);
        }
        most_voted(counts.into_iter())
    }

    /// The subscribed patterns once `member` has become `updated`.
    pub fn regexes_with(&self, member: &ConsumerMember, updated: &ConsumerMember) -> NameCounts {
        let mut counts = self.subscribed_regexes.clone();
        if member.regex() != updated.regex() {
            count_names(&mut counts, member.regex(), false);
            count_names(&mut counts, updated.regex(), true);
        }
        counts
    }

    /// The subscribed topics once `member` has become `updated`.
    pub fn topics_with(&self, member: &ConsumerMember, updated: &ConsumerMember) -> SubscribedTopics {
        let mut topics = self.subscribed_topics.clone();
        subscribe_by_name(&mut topics, member, false);
        subscribe_by_name(&mut topics, updated, true);
        if let Some(regex) = member.regex()
            && updated.regex() != Some(regex)
            && self.subscribers_of_regex(regex) == 1
            && let Some(resolved) = self.regexes.get(regex)
        {
            subscribe_by_regex(&mut topics, resolved, false);
        }
        topics
    }

    /// The subscribed topics once these members and patterns are removed.
    pub fn topics_without(
        &self,
        members: &[Arc<ConsumerMember>],
        regexes: &BTreeSet<StrBytes>,
    ) -> SubscribedTopics {
        let mut topics = self.subscribed_topics.clone();
        for member in members {
            subscribe_by_name(&mut topics, member, false);
        }
        for resolved in regexes.iter().filter_map(|regex| self.regexes.get(regex)) {
            subscribe_by_regex(&mut topics, resolved, false);
        }
        topics
    }
}

/// Members that use the classic protocol.
impl ConsumerGroup {
    /// True if a member of this type shares at least one protocol with all classic members.
    pub fn supports_classic_protocols(&self, protocol_type: &StrBytes, protocols: &[MemberProtocol]) -> bool {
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

    pub fn all_use_classic_protocol_except(&self, members: &[Arc<ConsumerMember>]) -> bool {
        let classic = members.iter().filter(|member| member.uses_classic_protocol());
        self.classic_member_count - classic.count() == self.members.len() - members.len()
    }

    /// True if another member still holds a partition of this member's target.
    pub fn waits_for_unreleased_partition(&self, member: &ConsumerMember) -> bool {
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
    /// Applies a change and returns the change that undoes it.
    pub fn apply(&mut self, mut change: GroupChange) -> GroupChange {
        match &mut change {
            GroupChange::Member(member_id, member) => {
                if let Some(previous) = self.members.get(member_id).cloned() {
                    self.count_member(&previous, false);
                }
                if let Some(member) = member {
                    self.count_member(member, true);
                }
                swap_entry(&mut self.members, member_id, member);
            }
            GroupChange::Target(member_id, target) => swap_entry(&mut self.target, member_id, target),
            GroupChange::Regex(regex, resolved) => {
                if let Some(previous) = self.regexes.get(regex) {
                    subscribe_by_regex(&mut self.subscribed_topics, previous, false);
                }
                if let Some(resolved) = resolved {
                    subscribe_by_regex(&mut self.subscribed_topics, resolved, true);
                }
                swap_entry(&mut self.regexes, regex, resolved);
            }
            GroupChange::Epoch(epoch, metadata_hash) => {
                swap(&mut self.group_epoch, epoch);
                swap(&mut self.metadata_hash, metadata_hash);
            }
            GroupChange::TargetMetadata(epoch, timestamp_ms) => {
                swap(&mut self.assignment_epoch, epoch);
                swap(&mut self.assignment_timestamp_ms, timestamp_ms);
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
        if let Some(instance_id) = &member.instance_id {
            match add {
                true => {
                    let (instance_id, member_id) = (instance_id.clone(), member.member_id.clone());
                    self.static_members.insert(instance_id, member_id);
                }
                // Another member may have taken the instance over.
                false if self.static_members.get(instance_id) == Some(&member.member_id) => {
                    self.static_members.remove(instance_id);
                }
                false => {}
            }
        }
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
                let key = (*topic_id, *partition);
                let current = self.partition_epochs.get(&key).copied();
                match (add, current) {
                    (true, Some(current)) if current >= epoch => tracing::error!(
                        group = %self.group_id, %topic_id, partition, epoch, current,
                        "a partition is given to a member while another has it"
                    ),
                    (true, _) => {
                        self.partition_epochs.insert(key, epoch);
                    }
                    (false, Some(current)) if current == epoch => {
                        self.partition_epochs.remove(&key);
                    }
                    (false, _) => {}
                }
            }
        }
    }
}

fn swap_entry<V>(map: &mut BTreeMap<StrBytes, V>, key: &StrBytes, value: &mut Option<V>) {
    *value = match value.take() {
        Some(value) => map.insert(key.clone(), value),
        None => map.remove(key),
    };
}

fn subscribe(topics: &mut SubscribedTopics, topic: &StrBytes, change: impl Fn(&mut SubscriptionCount)) {
    let count = topics.entry(topic.clone()).or_default();
    change(count);
    if *count == SubscriptionCount::default() {
        topics.remove(topic);
    }
}

fn subscribe_by_name(topics: &mut SubscribedTopics, member: &ConsumerMember, add: bool) {
    for topic in &*member.subscribed_topic_names {
        subscribe(topics, topic, |count| match add {
            true => count.by_name += 1,
            false => count.by_name = count.by_name.saturating_sub(1),
        });
    }
}

pub fn subscribe_by_regex(topics: &mut SubscribedTopics, resolved: &ResolvedRegex, add: bool) {
    for topic in &resolved.topics {
        subscribe(topics, topic, |count| match add {
            true => count.by_regex += 1,
            false => count.by_regex = count.by_regex.saturating_sub(1),
        });
    }
}

/// True if all members subscribe to the same topics, by the test of Kafka's `ConsumerGroup.subscriptionType`.
pub fn is_homogeneous(regexes: &NameCounts, topics: &SubscribedTopics, members: usize) -> bool {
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
