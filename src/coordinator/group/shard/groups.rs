//! The kinds of group, and how a shard adds and removes groups so that it can be undone. Pure.

use std::collections::BTreeMap;

use super::{GroupEffect, GroupShard};
use crate::coordinator::group::classic::fail_parked_requests;
use crate::coordinator::group::classic::group::ClassicGroupState::Empty;
use crate::coordinator::group::classic::group::{CONSUMER_PROTOCOL_TYPE, ClassicGroup};
use crate::coordinator::group::classic::rebalance::{cancel_rebalance_timers, restart_timers};
use crate::coordinator::group::consumer::group::{ConsumerGroup, GroupChange};
use crate::coordinator::group::consumer::records as consumer_records;
use crate::coordinator::group::records::GroupRecord;
use crate::coordinator::group::unserved_group::{UnservedGroup, UnservedKind};
use crate::protocol::{ErrorCode, StrBytes};

#[derive(Debug, Clone, PartialEq)]
pub enum Group {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ConsumerGroup>),
    Unserved(Box<UnservedGroup>),
}

impl Group {
    pub fn state(&self) -> &'static str {
        match self {
            Group::Classic(group) => group.state().name(),
            Group::Consumer(group) => group.state(),
            Group::Unserved(group) => group.state(),
        }
    }

    pub fn type_name(&self) -> &'static str {
        match self {
            Group::Classic(_) => "classic",
            Group::Consumer(_) => CONSUMER_PROTOCOL_TYPE,
            Group::Unserved(group) => group.kind().name(),
        }
    }

    /// True if the group may expire or give its name to a new group.
    pub fn is_unused(&self) -> bool {
        match self {
            Group::Classic(group) => group.is_in(Empty),
            Group::Consumer(group) => group.is_empty(),
            // An empty share group still has state in `__share_group_state`.
            Group::Unserved(group) => group.kind() != UnservedKind::Share && !group.has_members(),
        }
    }

    pub fn is_subscribed_to(&self, topic: &StrBytes) -> bool {
        match self {
            Group::Classic(group) => group.is_subscribed_to(topic),
            Group::Consumer(group) => group.subscribed_topics().contains_key(topic),
            // The subscriptions are unknown, so any topic may be in use.
            Group::Unserved(group) => group.has_members(),
        }
    }

    /// The records that delete the group, but not its offsets.
    pub fn tombstones(&self) -> Vec<GroupRecord> {
        match self {
            Group::Classic(group) => vec![GroupRecord::group_tombstone(group.group_id())],
            Group::Consumer(group) => consumer_records::group_tombstones(group, None),
            Group::Unserved(group) => group.tombstones(),
        }
    }
}

/// The member that a request claims to come from.
#[derive(Clone, Copy)]
pub struct MemberClaim<'a> {
    pub member_id: &'a StrBytes,
    pub instance_id: Option<&'a StrBytes>,
    /// The generation id or the member epoch.
    pub epoch: i32,
}

impl<'a> MemberClaim<'a> {
    pub fn new(member_id: &'a StrBytes, instance_id: Option<&'a StrBytes>, epoch: i32) -> Self {
        Self {
            member_id,
            instance_id,
            epoch,
        }
    }

    pub fn is_anonymous(self) -> bool {
        self.member_id.is_empty() && self.instance_id.is_none()
    }
}

pub enum GroupUndo {
    /// Puts back the group that had this id before, if there was one.
    Replace(Option<Group>),
    /// Undoes one record of a consumer group. A copy of the group for each record would make joins quadratic.
    Change(GroupChange),
}

impl GroupShard {
    /// Adds, replaces or (with `None`) removes a group on behalf of the record at `offset`.
    pub fn set_group(&mut self, offset: i64, group_id: &StrBytes, group: Option<Group>) {
        let undo = GroupUndo::Replace(replace_group(&mut self.groups, group_id.clone(), group));
        self.undo.push(offset, (group_id.clone(), undo));
    }

    pub fn create_classic_group(&mut self, offset: i64, now_ms: i64, group_id: &StrBytes) {
        let group = ClassicGroup::new(group_id.clone(), now_ms);
        self.set_group(offset, group_id, Some(Group::Classic(Box::new(group))));
    }

    pub(super) fn revert_groups(&mut self, offset: i64) -> Vec<GroupEffect> {
        let mut effects = Vec::new();
        for (group_id, undo) in self.undo.revert(offset) {
            match undo {
                GroupUndo::Change(change) => {
                    if let Some(Group::Consumer(group)) = self.groups.get_mut(&group_id) {
                        group.apply(change);
                    }
                }
                GroupUndo::Replace(previous) => {
                    let mut removed = replace_group(&mut self.groups, group_id.clone(), previous);
                    if let Some(Group::Classic(group)) = &mut removed {
                        effects.extend(cancel_rebalance_timers(group));
                        effects.extend(fail_parked_requests(group, ErrorCode::CoordinatorNotAvailable));
                    }
                    if let Some(Group::Classic(restored)) = self.groups.get(&group_id) {
                        effects.extend(restart_timers(restored));
                    }
                }
            }
        }
        effects
    }
}

fn replace_group(
    groups: &mut BTreeMap<StrBytes, Group>,
    id: StrBytes,
    group: Option<Group>,
) -> Option<Group> {
    match group {
        Some(group) => groups.insert(id, group),
        None => groups.remove(&id),
    }
}
