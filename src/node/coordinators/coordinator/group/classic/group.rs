//! The data of one classic group: its members, their protocols, its generation and its state. Pure.
//!
//! | from | to | when |
//! | --- | --- | --- |
//! | Empty | PreparingRebalance | a member joins |
//! | Stable | PreparingRebalance | a member joins, leaves or changes its protocols, or the leader rejoins |
//! | CompletingRebalance | PreparingRebalance | the members change, or one does not sync in time |
//! | PreparingRebalance | CompletingRebalance | all members have joined, or the time is up |
//! | PreparingRebalance | Empty | no member is left |
//! | CompletingRebalance | Stable | the leader's assignment is committed |
//!
//! Only Empty and Stable are written to the log. A rebalance in progress is lost with its coordinator, and
//! the members start it again. Kafka's state Dead is not needed: once a coordinator has given up a partition
//! of `__consumer_offsets`, no request reaches the groups of that partition.
//!
//! `awaiting_join_count`, `static_members` and `supported_protocols` always agree with `members`.

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use indexmap::IndexMap;

use self::ClassicGroupState::{CompletingRebalance, Empty, PreparingRebalance, Stable};
use crate::group::assignor::TopicPartitions;
use crate::group::shard::groups::MemberClaim;
use crate::group::{NameCounts, count_names, most_voted, owned, owned_bytes};
use crate::runtime::Token;
use kavka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kavka_protocol::records::group::GroupMetadataValue;
use kavka_protocol::{ErrorCode, StrBytes};

pub(crate) const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// The last argument of `count_names`: whether the names get one member more, or one less.
const COUNT_IN: bool = true;
const COUNT_OUT: bool = false;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClassicGroupState {
    #[default]
    Empty,
    PreparingRebalance,
    CompletingRebalance,
    Stable,
}

impl ClassicGroupState {
    pub fn name(self) -> &'static str {
        match self {
            Empty => "Empty",
            PreparingRebalance => "PreparingRebalance",
            CompletingRebalance => "CompletingRebalance",
            Stable => "Stable",
        }
    }

    pub(crate) fn may_become(self, next: ClassicGroupState) -> bool {
        match next {
            Empty | CompletingRebalance => self == PreparingRebalance,
            PreparingRebalance => matches!(self, Stable | CompletingRebalance | Empty),
            Stable => self == CompletingRebalance,
        }
    }
}

/// A protocol that a member supports. For a consumer this is an assignor's name and the subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberProtocol {
    pub name: StrBytes,
    pub metadata: Bytes,
}

impl MemberProtocol {
    pub fn new(name: &StrBytes, metadata: &Bytes) -> Self {
        let (name, metadata) = (owned(name), owned_bytes(metadata));
        Self { name, metadata }
    }
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct ClassicGroupMember {
    pub member_id: StrBytes,
    pub(crate) group_instance_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// In the member's order of preference.
    pub protocols: Vec<MemberProtocol>,
    pub assignment: Bytes,
    /// Set from a downgrade until the member joins again: the partitions that the member still consumes. An
    /// upgrade during that time must not give these partitions to another member, although Kafka does.
    pub held: Option<TopicPartitions>,
    /// True until the member's first JoinGroup is answered.
    pub is_new: bool,
    /// Set while the member's JoinGroup is parked. Its response is sent under this token.
    pub(crate) awaiting_join: Option<Token>,
    /// Set while the member's SyncGroup is parked.
    pub(crate) awaiting_sync: Option<Token>,
}

impl ClassicGroupMember {
    pub fn metadata(&self, protocol: &StrBytes) -> Option<Bytes> {
        let found = self.protocols.iter().find(|known| known.name == *protocol);
        found.map(|known| known.metadata.clone())
    }

    /// A member with a parked request need not send heartbeats, except a new one, whose client may be gone.
    pub(crate) fn has_satisfied_heartbeat(&self) -> bool {
        !self.is_new && (self.awaiting_join.is_some() || self.awaiting_sync.is_some())
    }

    fn protocol_names(&self) -> impl Iterator<Item = &StrBytes> {
        self.protocols.iter().map(|protocol| &protocol.name)
    }
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct ClassicGroup {
    group_id: StrBytes,
    state: ClassicGroupState,
    previous_state: ClassicGroupState,
    /// When the group entered its state. Records before version 2 do not say.
    current_state_timestamp_ms: Option<i64>,
    protocol_type: Option<StrBytes>,
    protocol_name: Option<StrBytes>,
    generation_id: i32,
    leader_id: Option<StrBytes>,
    members: IndexMap<StrBytes, ClassicGroupMember>,
    /// Member ids by instance id (KIP-345).
    static_members: HashMap<StrBytes, StrBytes>,
    /// Ids that were given out and have not joined yet (KIP-394).
    pending_join_members: HashSet<StrBytes>,
    /// Members that have not sent SyncGroup in this generation.
    pub(crate) pending_sync_members: BTreeSet<StrBytes>,
    awaiting_join_count: usize,
    /// How many members support each protocol.
    supported_protocols: NameCounts,
    /// `None` if the members are not consumers or a subscription cannot be read.
    pub(super) subscribed_topics: Option<HashSet<StrBytes>>,
    /// True if a member has joined during the current delay of the initial rebalance.
    pub(crate) new_member_added: bool,
    /// True from an assignment that could not be stored until the next rebalance has paused.
    pub(crate) owes_pause: bool,
}

impl ClassicGroup {
    pub fn new(group_id: StrBytes, now_ms: i64) -> Self {
        Self {
            group_id,
            current_state_timestamp_ms: Some(now_ms),
            ..Self::default()
        }
    }

    pub(crate) fn from_record(group_id: StrBytes, value: &GroupMetadataValue) -> Self {
        let protocol_type = owned(&value.protocol_type);
        let mut group = Self {
            group_id,
            state: if value.members.is_empty() { Empty } else { Stable },
            generation_id: value.generation,
            protocol_type: (!protocol_type.is_empty()).then(|| protocol_type.clone()),
            protocol_name: value.protocol.as_ref().map(owned),
            leader_id: value.leader.as_ref().map(owned),
            // A record without the timestamp has -1.
            current_state_timestamp_ms: Some(value.current_state_timestamp).filter(|ms| *ms != -1),
            ..Self::default()
        };
        // The record keeps only the protocol that the group has selected, so each member gets just that one.
        let protocol = group.protocol_name.clone().unwrap_or_default();
        for member in &value.members {
            let loaded = ClassicGroupMember {
                member_id: owned(&member.member_id),
                group_instance_id: member.group_instance_id.as_ref().map(owned),
                client_id: owned(&member.client_id),
                client_host: owned(&member.client_host),
                rebalance_timeout_ms: match member.rebalance_timeout {
                    // Records of version 0 have one timeout for both.
                    -1 => member.session_timeout,
                    timeout => timeout,
                },
                session_timeout_ms: member.session_timeout,
                protocols: vec![MemberProtocol::new(&protocol, &member.subscription)],
                assignment: owned_bytes(&member.assignment),
                ..Default::default()
            };
            group.add(loaded, &protocol_type);
        }
        group.subscribed_topics = group.compute_subscribed_topics();
        group
    }

    /// Turns a new group into a stable one with these consumers, without a rebalance. A downgrade uses this.
    pub(crate) fn adopt_consumers(
        &mut self,
        generation_id: i32,
        members: impl Iterator<Item = ClassicGroupMember>,
    ) {
        for member in members {
            self.add(member, &StrBytes::from_static_str(CONSUMER_PROTOCOL_TYPE));
        }
        (self.state, self.generation_id) = (Stable, generation_id);
        self.protocol_name = self.select_protocol();
        self.subscribed_topics = self.compute_subscribed_topics();
    }

    pub fn group_id(&self) -> &StrBytes {
        &self.group_id
    }

    pub fn state(&self) -> ClassicGroupState {
        self.state
    }

    pub(crate) fn previous_state(&self) -> ClassicGroupState {
        self.previous_state
    }

    pub fn is_in(&self, state: ClassicGroupState) -> bool {
        self.state == state
    }

    pub(crate) fn current_state_timestamp_ms(&self) -> Option<i64> {
        self.current_state_timestamp_ms
    }

    pub fn protocol_type(&self) -> Option<&StrBytes> {
        self.protocol_type.as_ref()
    }

    pub fn protocol_name(&self) -> Option<&StrBytes> {
        self.protocol_name.as_ref()
    }

    pub fn generation_id(&self) -> i32 {
        self.generation_id
    }

    pub fn leader_id(&self) -> Option<&StrBytes> {
        self.leader_id.as_ref()
    }

    pub fn is_leader(&self, member_id: &StrBytes) -> bool {
        self.leader_id.as_ref() == Some(member_id)
    }

    pub fn members(&self) -> impl Iterator<Item = &ClassicGroupMember> {
        self.members.values()
    }

    pub(crate) fn member_ids(&self) -> Vec<StrBytes> {
        self.members.keys().cloned().collect()
    }

    pub fn member(&self, member_id: &StrBytes) -> Option<&ClassicGroupMember> {
        self.members.get(member_id)
    }

    pub(crate) fn member_mut(&mut self, member_id: &StrBytes) -> Option<&mut ClassicGroupMember> {
        self.members.get_mut(member_id)
    }

    pub(crate) fn has_member(&self, member_id: &StrBytes) -> bool {
        self.members.contains_key(member_id)
    }

    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn is_pending_member(&self, member_id: &StrBytes) -> bool {
        self.pending_join_members.contains(member_id)
    }

    pub(crate) fn add_pending_member(&mut self, member_id: StrBytes) {
        debug_assert!(!self.has_member(&member_id));
        self.pending_join_members.insert(member_id);
    }

    pub(crate) fn static_member_id(&self, group_instance_id: &StrBytes) -> Option<&StrBytes> {
        self.static_members.get(group_instance_id)
    }

    pub(crate) fn awaiting_join_count(&self) -> usize {
        self.awaiting_join_count
    }

    /// True for a group that only stores offsets and never had a member.
    #[cfg(test)]
    pub(crate) fn is_simple(&self) -> bool {
        self.protocol_type.is_none() && self.is_in(Empty) && self.pending_join_members.is_empty()
    }

    pub(crate) fn uses_consumer_group_protocol(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE)
    }

    /// If the subscriptions of consumers are unknown, every topic counts as subscribed.
    pub(crate) fn is_subscribed_to(&self, topic: &StrBytes) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.contains(topic),
            None => self.uses_consumer_group_protocol(),
        }
    }

    pub(crate) fn knows_subscribed_topics(&self) -> bool {
        self.subscribed_topics.is_some()
    }

    pub(crate) fn transition_to(&mut self, state: ClassicGroupState, now_ms: i64) {
        assert!(
            self.state.may_become(state),
            "group {} cannot go from {} to {}",
            self.group_id,
            self.state.name(),
            state.name()
        );
        self.previous_state = self.state;
        self.state = state;
        self.current_state_timestamp_ms = Some(now_ms);
    }

    pub fn rebalance_timeout_ms(&self) -> i32 {
        let timeouts = self.members.values().map(|member| member.rebalance_timeout_ms);
        timeouts.max().unwrap_or(0).max(0)
    }

    pub(crate) fn has_all_members_joined(&self) -> bool {
        self.members.len() == self.awaiting_join_count && self.pending_join_members.is_empty()
    }

    pub fn add(&mut self, member: ClassicGroupMember, protocol_type: &StrBytes) {
        if let Some(instance) = &member.group_instance_id {
            self.static_members
                .insert(instance.clone(), member.member_id.clone());
        }
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.clone());
        }
        if self.leader_id.is_none() {
            self.leader_id = Some(member.member_id.clone());
        }
        count_names(&mut self.supported_protocols, member.protocol_names(), COUNT_IN);
        self.awaiting_join_count += usize::from(member.awaiting_join.is_some());
        self.pending_join_members.remove(&member.member_id);
        self.members.insert(member.member_id.clone(), member);
    }

    /// Removes a member or a pending member id.
    pub fn remove(&mut self, member_id: &StrBytes) -> Option<ClassicGroupMember> {
        let removed = self.members.swap_remove(member_id);
        if let Some(member) = &removed {
            count_names(&mut self.supported_protocols, member.protocol_names(), COUNT_OUT);
            self.awaiting_join_count -= usize::from(member.awaiting_join.is_some());
            if let Some(instance) = &member.group_instance_id {
                self.static_members.remove(instance);
            }
        }
        if self.is_leader(member_id) {
            self.leader_id = self.members.keys().next().cloned();
        }
        self.pending_join_members.remove(member_id);
        self.pending_sync_members.remove(member_id);
        removed
    }

    /// Gives the member of an instance a new id. Returns the member as it was, with its parked requests.
    pub(crate) fn rename_static_member(
        &mut self,
        instance_id: &StrBytes,
        new_member_id: &StrBytes,
    ) -> Option<ClassicGroupMember> {
        let id_of_instance = self.static_members.get_mut(instance_id)?;
        let old_member_id = std::mem::replace(id_of_instance, new_member_id.clone());
        let (index, _, removed) = self.members.swap_remove_full(&old_member_id)?;
        self.awaiting_join_count -= usize::from(removed.awaiting_join.is_some());
        let replacement = ClassicGroupMember {
            member_id: new_member_id.clone(),
            awaiting_join: None,
            awaiting_sync: None,
            is_new: false,
            ..removed.clone()
        };
        let (last, _) = self.members.insert_full(new_member_id.clone(), replacement);
        // The next leader is taken from the front of `members`. So the replacement, which was inserted last,
        // moves to the old member's place.
        self.members.swap_indices(index, last);
        if self.is_leader(&old_member_id) {
            self.leader_id = Some(new_member_id.clone());
        }

        Some(removed)
    }

    /// Copies the protocols, the timeouts and the parked JoinGroup of `update` to the member with its id.
    pub(crate) fn update_member(&mut self, update: ClassicGroupMember) {
        let Some(member) = self.members.get_mut(&update.member_id) else {
            return;
        };
        count_names(&mut self.supported_protocols, member.protocol_names(), COUNT_OUT);
        count_names(&mut self.supported_protocols, update.protocol_names(), COUNT_IN);
        self.awaiting_join_count += usize::from(update.awaiting_join.is_some());
        self.awaiting_join_count -= usize::from(member.awaiting_join.is_some());
        member.protocols = update.protocols;
        member.rebalance_timeout_ms = update.rebalance_timeout_ms;
        member.session_timeout_ms = update.session_timeout_ms;
        member.awaiting_join = update.awaiting_join;
        member.held = None;
    }

    pub(crate) fn take_awaiting_join(&mut self, member_id: &StrBytes) -> Option<Token> {
        let token = self.members.get_mut(member_id)?.awaiting_join.take()?;
        self.awaiting_join_count -= 1;
        Some(token)
    }

    pub(crate) fn take_awaiting_sync(&mut self, member_id: &StrBytes) -> Option<Token> {
        self.members.get_mut(member_id)?.awaiting_sync.take()
    }

    pub(crate) fn not_yet_rejoined_dynamic_members(&self) -> Vec<StrBytes> {
        let late = |member: &&ClassicGroupMember| {
            member.awaiting_join.is_none() && member.group_instance_id.is_none()
        };
        self.members()
            .filter(late)
            .map(|member| member.member_id.clone())
            .collect()
    }

    /// Replaces a leader that has not rejoined. Returns false if no member has rejoined.
    pub(crate) fn maybe_elect_new_joined_leader(&mut self) -> bool {
        let Some(leader) = self.leader_id.as_ref().and_then(|id| self.members.get(id)) else {
            return false;
        };
        if leader.awaiting_join.is_some() {
            return true;
        }
        let Some(joined) = self.members().find(|member| member.awaiting_join.is_some()) else {
            return false;
        };
        self.leader_id = Some(joined.member_id.clone());
        true
    }

    /// True if a member of this type shares at least one protocol with all present members.
    pub(crate) fn supports_protocols(&self, protocol_type: &StrBytes, protocols: &[MemberProtocol]) -> bool {
        if self.is_in(Empty) {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let by_all = |protocol: &MemberProtocol| self.all_support(&protocol.name);
        self.protocol_type.as_ref() == Some(protocol_type) && protocols.iter().any(by_all)
    }

    /// Each member votes for the first of its protocols that all members support.
    pub(crate) fn select_protocol(&self) -> Option<StrBytes> {
        let mut votes: IndexMap<StrBytes, usize> = IndexMap::new();
        for member in self.members() {
            if let Some(name) = member.protocol_names().find(|name| self.all_support(name)) {
                *votes.entry(name.clone()).or_default() += 1;
            }
        }
        most_voted(votes.into_iter())
    }

    fn all_support(&self, protocol: &StrBytes) -> bool {
        self.supported_protocols.get(protocol).copied().unwrap_or(0) == self.members.len()
    }

    /// Starts the next generation with the present members, all of which then owe a SyncGroup.
    pub(crate) fn init_next_generation(&mut self, now_ms: i64) {
        // Java's int wraps too.
        self.generation_id = self.generation_id.wrapping_add(1);
        self.protocol_name = self.select_protocol();
        self.subscribed_topics = self.compute_subscribed_topics();
        let state = if self.is_empty() {
            Empty
        } else {
            CompletingRebalance
        };
        self.transition_to(state, now_ms);
        self.pending_sync_members = self.members.keys().cloned().collect();
        for member in self.members.values_mut() {
            member.is_new = false;
        }
    }

    fn compute_subscribed_topics(&self) -> Option<HashSet<StrBytes>> {
        if !self.uses_consumer_group_protocol() {
            return None;
        }
        let mut topics = HashSet::new();
        for member in self.members.values() {
            topics.extend(self.topics_of(member)?);
        }
        Some(topics)
    }

    /// Returns `None` if the member is no consumer, or if its subscription cannot be read.
    pub(super) fn topics_of(&self, member: &ClassicGroupMember) -> Option<HashSet<StrBytes>> {
        let protocol = self
            .protocol_name()
            .filter(|_| self.uses_consumer_group_protocol())?;
        let topics =
            kavka_concepts::embedded_protocol::subscribed_topics(&member.metadata(protocol)?).ok()?;
        Some(HashSet::from_iter(topics))
    }

    /// The members and their subscriptions, from which the leader computes the assignment.
    pub(crate) fn current_members(&self) -> Vec<JoinGroupResponseMember> {
        let protocol = self.protocol_name.clone().unwrap_or_default();
        self.members
            .values()
            .map(|member| {
                JoinGroupResponseMember::default()
                    .with_member_id(member.member_id.clone())
                    .with_group_instance_id(member.group_instance_id.clone())
                    .with_metadata(member.metadata(&protocol).unwrap_or_default())
            })
            .collect()
    }

    pub fn assignments(&self) -> HashMap<StrBytes, Bytes> {
        self.members()
            .map(|member| (member.member_id.clone(), member.assignment.clone()))
            .collect()
    }

    /// Checks that the member exists and, if it is static, that its instance has no newer member.
    pub(crate) fn validate_member(
        &self,
        member_id: &StrBytes,
        group_instance_id: Option<&StrBytes>,
    ) -> Result<(), ErrorCode> {
        if let Some(instance) = group_instance_id {
            match self.static_members.get(instance) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(current) if current != member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        match self.has_member(member_id) {
            true => Ok(()),
            false => Err(ErrorCode::UnknownMemberId),
        }
    }

    /// Like [`Self::validate_member`], for a request that also names a generation, in `sender.epoch`.
    pub(crate) fn validate_generation(&self, sender: MemberClaim) -> Result<(), ErrorCode> {
        self.validate_member(sender.member_id, sender.instance_id)?;
        match sender.epoch == self.generation_id {
            true => Ok(()),
            false => Err(ErrorCode::IllegalGeneration),
        }
    }

    pub(crate) fn validate_offset_commit(
        &self,
        sender: MemberClaim,
        transactional: bool,
    ) -> Result<(), ErrorCode> {
        let names_generation = sender.epoch >= 0;
        if !names_generation && self.is_in(Empty) {
            // The sender is an admin client, or a consumer that assigns its partitions itself.
            return Ok(());
        }
        let names_member = !sender.is_anonymous();
        if names_generation || names_member {
            self.validate_generation(sender)?;
        } else if !transactional {
            // Only a transactional producer may name neither a generation nor a member. It is then fenced by
            // its producer epoch alone (KIP-447).
            return Err(ErrorCode::UnknownMemberId);
        }
        if !transactional && self.is_in(CompletingRebalance) {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "group_test.rs"]
mod group_test;
