//! JoinGroup, in the order of its steps: find or create the group, admit the sender, add or update its
//! member, and start a rebalance. The request then stays parked until `rebalance` completes the join phase.
//! Pure.
//!
//! A `ClassicOperation` changes one group, and collects the records, timers and replies that follow.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::group::ClassicGroupState::{CompletingRebalance, Empty, PreparingRebalance, Stable};
use super::group::{CONSUMER_PROTOCOL_TYPE, ClassicGroup, ClassicGroupMember, MemberProtocol};
use super::{ClassicOperation, join_error, sync_error};
use crate::group::owned;
use crate::group::records::GroupRecord;
use crate::group::shard::groups::Group;
use crate::group::shard::timers::ClassicTimer;
use crate::group::shard::{GroupOutcome, GroupReply, GroupShard};
use crate::runtime::{Effect, OperationContext, Token};
use kavka_concepts::embedded_protocol::subscribed_topics;
use kavka_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::Requester;
use kavka_telemetry::info;

/// A new member cannot send heartbeats before its first JoinGroup is answered, so its first session is long.
pub(crate) const NEW_MEMBER_JOIN_TIMEOUT_MS: i32 = 5 * 60 * 1000;
/// Records and the older versions of requests cannot hold a longer string.
const MEMBER_ID_BYTES_MAX: usize = i16::MAX as usize;

/// The sender of a JoinGroup, and what its version of the request supports.
#[derive(Debug, Clone)]
pub struct JoiningClient {
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    /// From version 4, a new dynamic member is given an id and must join again with it (KIP-394).
    pub requires_known_member_id: bool,
    /// From version 9, the leader of an unchanged group can be told to skip the assignment (KIP-814).
    pub supports_skipping_assignment: bool,
    /// Becomes part of the member id if the sender has none yet.
    pub random: Uuid,
    /// The sender, for checks of its permissions. `None` means that it may describe every topic.
    pub requester: Option<Arc<Requester>>,
}

/// A JoinGroup whose reply is parked under `token`.
#[derive(Clone, Copy)]
pub struct ParkedJoin<'a> {
    pub client: &'a JoiningClient,
    pub request: &'a JoinGroupRequest,
    pub token: Token,
}

impl ParkedJoin<'_> {
    /// The member as the request describes it.
    pub fn member(self) -> ClassicGroupMember {
        let protocols = self.request.protocols.iter();
        let protocols = protocols.map(|protocol| MemberProtocol::new(&protocol.name, &protocol.metadata));
        ClassicGroupMember {
            member_id: owned(&self.request.member_id),
            group_instance_id: self.request.group_instance_id.as_ref().map(owned),
            client_id: self.client.client_id.clone(),
            client_host: self.client.client_host.clone(),
            rebalance_timeout_ms: self.request.rebalance_timeout_ms,
            session_timeout_ms: self.request.session_timeout_ms,
            protocols: protocols.collect(),
            is_new: true,
            awaiting_join: Some(self.token),
            ..Default::default()
        }
    }

    pub fn refused(self, member_id: &StrBytes, error: ErrorCode) -> GroupOutcome<()> {
        GroupOutcome::of(()).with_effects([Effect::Reply(self.token, join_error(member_id, error))])
    }

    fn rebalance_reason(self, member_id: &StrBytes) -> String {
        let reason = self.request.reason.as_deref().filter(|reason| !reason.is_empty());
        let reason = reason.unwrap_or("not provided");
        format!("member {member_id} joins; client reason: {reason}")
    }
}

impl GroupShard {
    pub fn join_group(
        &mut self,
        context: &OperationContext,
        join: ParkedJoin,
    ) -> Result<GroupOutcome<()>, ApiError> {
        let (group_id, member_id) = (owned(&join.request.group_id), &join.request.member_id);
        let mut creation_records = Vec::new();
        match self.groups.get(&group_id) {
            Some(Group::Classic(_)) => {}
            // A consumer group (KIP-848) also admits members of the classic protocol.
            Some(Group::Consumer(group)) if !group.is_empty() => {
                return self.join_consumer_group(context, join);
            }
            Some(group) if !group.is_unused() => {
                return Ok(join.refused(&StrBytes::new(), ErrorCode::InconsistentGroupProtocol));
            }
            // The group is missing, or it has another protocol and nobody uses it. A new classic group
            // replaces such a group, and keeps its offsets.
            replaced => {
                if !member_id.is_empty() {
                    return Ok(join.refused(member_id, ErrorCode::UnknownMemberId));
                }
                if let Some(replaced) = replaced {
                    creation_records = replaced.tombstones();
                }
                creation_records.push(GroupRecord::empty_group_metadata(&group_id, context.now_ms));
                self.create_classic_group(context.next_offset, context.now_ms, &group_id);
            }
        }
        let topics = |metadata| subscribed_topics(metadata).ok().map(BTreeSet::from_iter);
        let member = self
            .group::<ClassicGroup>(&group_id)
            .and_then(|it| it.member(member_id));
        let before = member.and_then(|it| it.protocols.first().cloned());
        let outcome = self.with_classic(context, &group_id, |classic| classic.join(join));
        let mut outcome = outcome.ok_or(ErrorCode::UnknownServerError)?;
        // This is the result of `ClassicOperation::join`, for which an ordinary refusal is no error.
        outcome.response?;
        if *join.request.protocol_type == *CONSUMER_PROTOCOL_TYPE
            && let Some(now) = join.request.protocols.first().and_then(|it| topics(&it.metadata))
        {
            self.on_classic_join(
                &group_id,
                before.as_ref().and_then(|it| topics(&it.metadata)),
                &now,
            );
        }
        outcome.records.splice(0..0, creation_records);
        Ok(outcome.map(|_| ()))
    }
}

impl ClassicOperation<'_> {
    /// Admits or refuses the sender. A refusal is a reply, and gives `Ok`. `Err` fails the whole operation.
    fn join(&mut self, join: ParkedJoin) -> Result<(), ErrorCode> {
        let member = join.member();
        let (member_id, instance_id) = (&member.member_id, member.group_instance_id.as_ref());
        let protocol_type = &join.request.protocol_type;
        if !self.has_room_for(member_id) {
            // The sender may be a member or have a pending id. It loses either, so the group shrinks.
            self.group.remove(member_id);
            self.refuse(join, &StrBytes::new(), ErrorCode::GroupMaxSizeReached);
        } else if !self.group.supports_protocols(protocol_type, &member.protocols) {
            self.refuse(join, member_id, ErrorCode::InconsistentGroupProtocol);
        } else if member_id.is_empty() {
            self.join_without_id(join, member);
        } else if self.group.is_pending_member(member_id) {
            if instance_id.is_some() {
                // Only a dynamic member can be pending. Kafka throws an exception here.
                return Err(ErrorCode::UnknownServerError);
            }
            self.add_member(join, member);
        } else if let Err(error) = self.group.validate_member(member_id, instance_id) {
            self.refuse(join, member_id, error);
        } else {
            self.rejoin(join, member);
        }
        Ok(())
    }

    fn refuse(&mut self, join: ParkedJoin, member_id: &StrBytes, error: ErrorCode) {
        self.reply(join.token, join_error(member_id, error));
    }

    /// During a rebalance only members that have joined count, so a group that is too large loses those that
    /// join last.
    fn has_room_for(&self, member_id: &StrBytes) -> bool {
        let (max, member) = (self.config.group_max_size, self.group.member(member_id));
        match self.group.state() {
            Empty => true,
            PreparingRebalance => {
                member.is_some_and(|member| member.awaiting_join.is_some())
                    || self.group.awaiting_join_count() < max
            }
            CompletingRebalance | Stable => member.is_some() || self.group.len() < max,
        }
    }

    /// Gives the sender a member id. A dynamic member may have to join again with it, and is pending until
    /// then. A static member whose instance is known takes the place of the old member.
    fn join_without_id(&mut self, join: ParkedJoin, mut member: ClassicGroupMember) {
        let instance_id = member.group_instance_id.as_ref();
        let prefix = instance_id.unwrap_or(&join.client.client_id);
        member.member_id = StrBytes::from_string(format!("{prefix}-{}", join.client.random));
        if member.member_id.len() > MEMBER_ID_BYTES_MAX {
            // Kafka admits such a member and fails later, when it writes the group.
            return self.refuse(join, &StrBytes::new(), ErrorCode::UnknownServerError);
        }
        match instance_id {
            None if join.client.requires_known_member_id => {
                self.group.add_pending_member(member.member_id.clone());
                self.refuse(join, &member.member_id, ErrorCode::MemberIdRequired);
                self.schedule(ClassicTimer::Session(member.member_id), member.session_timeout_ms);
            }
            None => self.add_member(join, member),
            Some(instance_id) => {
                let old = self.group.rename_static_member(instance_id, &member.member_id);
                match old {
                    Some(old) => self.replace_static_member(join, old, member),
                    None => self.add_member(join, member),
                }
            }
        }
    }

    fn add_member(&mut self, join: ParkedJoin, member: ClassicGroupMember) {
        let member_id = member.member_id.clone();
        let reason = join.rebalance_reason(&member_id);
        if self.is_initial_rebalance() {
            // This makes the first rebalance of a group wait once more for further members.
            self.group.new_member_added = true;
        }
        self.group.add(member, &owned(&join.request.protocol_type));
        self.schedule(ClassicTimer::Session(member_id), NEW_MEMBER_JOIN_TIMEOUT_MS);
        // This starts a rebalance, or completes the running one if no member is missing any more.
        self.on_members_changed(&reason);
    }

    fn rejoin(&mut self, join: ParkedJoin, member: ClassicGroupMember) {
        let member_id = member.member_id.clone();
        let known = self.group.member(&member_id);
        let is_unchanged = known.is_some_and(|known| known.protocols == member.protocols);
        let is_leader = self.group.is_leader(&member_id);
        let may_keep_generation = match self.group.state() {
            CompletingRebalance => true,
            // The leader of a stable group rejoins to assign again, for example because a topic has grown.
            Stable => !is_leader,
            Empty | PreparingRebalance => false,
        };
        if is_unchanged && may_keep_generation {
            // The member has probably missed its response, so it gets that again.
            return self.reply(join.token, GroupReply::Join(self.join_response(&member_id)));
        }
        // An older JoinGroup of this member may still be parked. It is answered, because its connection would
        // otherwise stay blocked, as it does in Kafka.
        if let Some(older) = self.group.take_awaiting_join(&member_id) {
            self.reply(older, join_error(&member_id, ErrorCode::RebalanceInProgress));
        }
        self.group.update_member(member);
        self.on_members_changed(&join.rebalance_reason(&member_id));
    }

    /// A static member has restarted (KIP-345). Its old id is fenced, and a stable group does not rebalance
    /// unless its protocol would change, or the member wants other topics.
    fn replace_static_member(&mut self, join: ParkedJoin, old: ClassicGroupMember, new: ClassicGroupMember) {
        let (group, new_id) = (self.group.group_id(), new.member_id.clone());
        info!(%group, old = %old.member_id, new = %new_id, "a static member has a new member id");
        if let Some(token) = old.awaiting_join {
            self.reply(token, join_error(&old.member_id, ErrorCode::FencedInstanceId));
        }
        if let Some(token) = old.awaiting_sync {
            self.reply(token, sync_error(ErrorCode::FencedInstanceId));
        }
        // The session starts before the update, so as in Kafka it still has the old member's timeout.
        self.renew_session(&new_id);
        let has_same_topics = self.group.topics_of(&old) == self.group.topics_of(&new);
        self.group.update_member(new);
        let can_keep_generation = has_same_topics
            && self.group.is_in(Stable)
            && self.group.protocol_name() == self.group.select_protocol().as_ref();
        if can_keep_generation {
            self.store_static_member(join, old, new_id);
        } else {
            self.on_members_changed(&join.rebalance_reason(&new_id));
        }
    }

    /// Writes the group with the member's new id, and answers when that is committed or has failed.
    fn store_static_member(&mut self, join: ParkedJoin, old: ClassicGroupMember, new_id: StrBytes) {
        // The leader's id before the replacement. If this member leads, the group already names `new_id`.
        let old_leader = match self.group.leader_id() {
            Some(leader) if *leader != new_id => leader.clone(),
            _ => old.member_id.clone(),
        };
        let (token, can_skip) = (join.token, join.client.supports_skipping_assignment);
        let record = GroupRecord::group_metadata(self.group, &self.group.assignments());
        self.write_then(record, move |classic, result| match result {
            Ok(()) => classic.answer_static_member(&new_id, old_leader, can_skip),
            Err(error) => {
                classic.restore_static_member(old, &new_id);
                let response = classic.join_response(&StrBytes::new()).with_leader(old_leader);
                classic.reply(token, GroupReply::Join(response.with_error_code(error.code())));
            }
        });
    }

    fn answer_static_member(
        &mut self,
        member_id: &StrBytes,
        old_leader: StrBytes,
        can_skip_assignment: bool,
    ) {
        if self.group.is_in(PreparingRebalance) {
            // A rebalance has begun meanwhile, and the end of its join phase will answer.
            return;
        }
        let Some(token) = self.group.take_awaiting_join(member_id) else {
            return;
        };
        let response = self.join_response(member_id);
        let response = if can_skip_assignment {
            response.with_skip_assignment(self.group.is_leader(member_id))
        } else {
            // An older client would compute an assignment if it learned that it is the leader. It is told the
            // leader's old id, which never equals its own new id.
            response.with_leader(old_leader).with_members(Vec::new())
        };
        self.reply(token, GroupReply::Join(response));
    }

    /// Gives the instance its old id back, unless it has been replaced once more in the meantime.
    fn restore_static_member(&mut self, mut old: ClassicGroupMember, new_id: &StrBytes) {
        if let Some(instance_id) = &old.group_instance_id
            && self.group.static_member_id(instance_id) == Some(new_id)
        {
            let old_id = old.member_id.clone();
            self.group.rename_static_member(instance_id, &old_id);
            old.awaiting_join = None;
            self.group.update_member(old);
            self.renew_session(&old_id);
        }
    }

    /// The response for the current generation. Only the leader is sent the list of members.
    pub(super) fn join_response(&self, member_id: &StrBytes) -> JoinGroupResponse {
        let group = &*self.group;
        let members = group.is_leader(member_id).then(|| group.current_members());
        JoinGroupResponse::default()
            .with_members(members.unwrap_or_default())
            .with_member_id(member_id.clone())
            .with_generation_id(group.generation_id())
            .with_protocol_name(group.protocol_name().cloned())
            .with_protocol_type(group.protocol_type().cloned())
            .with_leader(group.leader_id().cloned().unwrap_or_default())
    }
}
