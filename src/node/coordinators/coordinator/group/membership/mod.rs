//! What consumer, share and streams groups have in common: the coordinator computes their assignment, and
//! each member moves towards it through its own heartbeats. Pure.
//!
//! - The group epoch rises whenever the members, their subscriptions or the subscribed topics change.
//! - The assignment epoch is the group epoch for which the target assignment was computed.
//! - A member epoch is the assignment epoch that the member has reached.
//!
//! | module | job |
//! | --- | --- |
//! | this file | the epochs, members and targets of one group |
//! | `senders` | finds the member that a request comes from |
//! | `metadata_hash` | notices that the group's topics have changed |
//! | `assignor_slot` | runs an assignor, or has a large input assigned on another thread |
//! | `deadlines` | removes members that miss a deadline |

pub(crate) mod assignor_slot;
pub(crate) mod deadlines;
pub mod metadata_hash;
mod senders;

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::mem::swap;
use std::sync::Arc;

use super::owned;
use kavka_protocol::StrBytes;

pub(crate) const JOIN_GROUP_MEMBER_EPOCH: i32 = 0;
pub(crate) const LEAVE_GROUP_MEMBER_EPOCH: i32 = -1;
/// A static member sends this epoch when it leaves but intends to return.
pub(crate) const LEAVE_GROUP_STATIC_MEMBER_EPOCH: i32 = -2;

/// As in Kafka this is nearly forever: a change of the topics causes a refresh, not the clock.
const METADATA_REFRESH_INTERVAL_MS: i64 = i32::MAX as i64;

/// A stored member is never modified. A change makes a copy, which shares the large fields.
pub trait GroupMember: Clone {
    /// What the assignor gives to one member.
    type Target: Default + Clone + PartialEq + std::fmt::Debug;

    /// The member before its first record.
    fn new(member_id: StrBytes) -> Self;

    fn member_id(&self) -> &StrBytes;

    fn member_epoch(&self) -> i32;

    /// Set for a static member.
    fn instance_id(&self) -> Option<&StrBytes> {
        None
    }

    /// True if the member has all that the target of this epoch gives it, and nothing else.
    fn is_reconciled_to(&self, target_epoch: i32) -> bool;

    /// The time that the member has for giving something up, if it has to.
    fn revocation_timeout_ms(&self) -> Option<i32> {
        None
    }
}

/// What one record sets in a [`Membership`]. The string is a member id, and `None` removes its entry.
#[derive(Debug, Clone, PartialEq)]
pub enum MembershipChange<M: GroupMember> {
    Member(StrBytes, Option<Arc<M>>),
    Target(StrBytes, Option<Arc<M::Target>>),
    /// The group epoch and the metadata hash.
    Epoch(i32, i64),
    /// The assignment epoch and its timestamp.
    TargetMetadata(i32, i64),
}

/// When the subscribed topics must be hashed again. The default asks for that at once.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
struct MetadataRefresh {
    deadline_ms: i64,
    /// The group epoch for which the topics were last hashed.
    group_epoch: i32,
}

/// The epochs, members and targets of a group. Apart from its two cells, it changes only through
/// [`Membership::swap`].
#[derive(Debug, Clone, PartialEq)]
pub struct Membership<M: GroupMember> {
    group_id: StrBytes,
    group_epoch: i32,
    metadata_hash: i64,
    assignment_epoch: i32,
    /// When the target was computed. 0 allows the next one at once.
    assignment_timestamp_ms: i64,
    members: BTreeMap<StrBytes, Arc<M>>,
    targets: BTreeMap<StrBytes, Arc<M::Target>>,
    /// Member ids by instance id.
    static_members: HashMap<StrBytes, StrBytes>,
    /// This is not in the log. It is a `Cell` so that operations, which only read the group, can set it.
    refresh: Cell<MetadataRefresh>,
    /// When the record of the group epoch was last written. A failed write does not set this back, which can
    /// only make offsets stay longer.
    epoch_time_ms: Cell<i64>,
}

impl<M: GroupMember> Membership<M> {
    pub fn new(group_id: StrBytes) -> Self {
        Self {
            group_id,
            group_epoch: 1,
            metadata_hash: 0,
            assignment_epoch: 1,
            assignment_timestamp_ms: 0,
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            static_members: HashMap::new(),
            refresh: Cell::default(),
            epoch_time_ms: Cell::default(),
        }
    }

    pub fn group_id(&self) -> &StrBytes {
        &self.group_id
    }

    pub(crate) fn group_epoch(&self) -> i32 {
        self.group_epoch
    }

    pub(crate) fn metadata_hash(&self) -> i64 {
        self.metadata_hash
    }

    pub(crate) fn assignment_epoch(&self) -> i32 {
        self.assignment_epoch
    }

    pub(crate) fn assignment_timestamp_ms(&self) -> i64 {
        self.assignment_timestamp_ms
    }

    pub fn members(&self) -> &BTreeMap<StrBytes, Arc<M>> {
        &self.members
    }

    pub fn member(&self, member_id: &StrBytes) -> Option<&Arc<M>> {
        self.members.get(member_id)
    }

    pub(crate) fn static_member(&self, instance_id: &StrBytes) -> Option<&Arc<M>> {
        self.members.get(self.static_members.get(instance_id)?)
    }

    /// A copy of the member, or a new member if the id is unknown.
    pub(crate) fn member_or_new(&self, member_id: &StrBytes) -> M {
        match self.members.get(member_id) {
            Some(member) => (**member).clone(),
            None => M::new(owned(member_id)),
        }
    }

    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn set_epoch_time(&self, time_ms: i64) {
        self.epoch_time_ms.set(time_ms);
    }

    /// The later of a commit and, if the group is empty, the time at which it became so. No record has a
    /// field for that time. But the last member's removal raises the group epoch, and compaction keeps that
    /// record with its timestamp, so every coordinator finds the time again.
    pub(crate) fn idle_since_ms(&self, commit_timestamp_ms: i64) -> i64 {
        match self.is_empty() {
            true => commit_timestamp_ms.max(self.epoch_time_ms.get()),
            false => commit_timestamp_ms,
        }
    }

    /// True if the sender fits into a group of at most `max` members. A sender that is a member already, or
    /// that replaces a static member, always fits.
    pub fn has_room_for(&self, member_id: &StrBytes, instance_id: Option<&StrBytes>, max: usize) -> bool {
        let is_replacement = instance_id.is_some_and(|instance| self.static_member(instance).is_some());
        is_replacement || self.len() < max || self.member(member_id).is_some()
    }

    pub fn state(&self) -> &'static str {
        let is_reconciled = |member: &Arc<M>| member.is_reconciled_to(self.assignment_epoch);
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

    pub(crate) fn targets(&self) -> &BTreeMap<StrBytes, Arc<M::Target>> {
        &self.targets
    }

    pub fn target(&self, member_id: &StrBytes) -> Arc<M::Target> {
        self.targets.get(member_id).cloned().unwrap_or_default()
    }

    /// A static member inherits the target of the previous member of its instance.
    pub(crate) fn target_of(&self, member: &M) -> Arc<M::Target> {
        match member.instance_id() {
            None => self.target(member.member_id()),
            Some(instance_id) => match self.static_members.get(instance_id) {
                Some(member_id) => self.target(member_id),
                None => Arc::default(),
            },
        }
    }

    /// The members as they will be once `updated` is written, each with its present target. A static member
    /// takes the place and the target of the previous member of its instance.
    pub(crate) fn members_with<'a>(
        &'a self,
        updated: &'a M,
    ) -> impl Iterator<Item = (&'a M, Option<&'a Arc<M::Target>>)> {
        let updated_id = updated.member_id();
        let replaced_id = updated.instance_id().and_then(|id| self.static_members.get(id));
        let previous_id = replaced_id.unwrap_or(updated_id);
        let others = self
            .members
            .iter()
            .filter(move |(id, _)| *id != updated_id && *id != previous_id)
            .map(|(id, member)| (&**member, self.targets.get(id)));
        others.chain([(updated, self.targets.get(previous_id))])
    }

    /// True if the target is older than `group_epoch`, and the assignment interval has passed (KIP-1263).
    pub(crate) fn is_assignment_due(&self, group_epoch: i32, interval_ms: i64, now_ms: i64) -> bool {
        let last_ms = self.assignment_timestamp_ms;
        // If the clock was set back, `now_ms` lies before this range, so the assignment is not delayed.
        let interval = last_ms..last_ms.saturating_add(interval_ms);
        let must_wait = last_ms != 0 && interval.contains(&now_ms);
        self.assignment_epoch < group_epoch && !must_wait
    }

    /// True if the subscribed topics must be hashed again: a refresh is due, or the last hash was for a group
    /// epoch that was never written.
    pub(crate) fn has_metadata_expired(&self, now_ms: i64) -> bool {
        let refresh = self.refresh.get();
        now_ms >= refresh.deadline_ms || self.group_epoch < refresh.group_epoch
    }

    /// Notes that the topics were hashed for `group_epoch`. The note lapses if that epoch is never written.
    pub(crate) fn set_refreshed(&self, now_ms: i64, group_epoch: i32) {
        let deadline_ms = now_ms + METADATA_REFRESH_INTERVAL_MS;
        self.refresh.set(MetadataRefresh {
            deadline_ms,
            group_epoch,
        });
    }

    /// Makes the next heartbeat check whether the subscribed topics have changed.
    pub(crate) fn request_metadata_refresh(&self) {
        self.refresh.set(MetadataRefresh::default());
    }

    /// Requests a refresh if one of the group's `topics` is among the `changed` ones.
    pub(crate) fn refresh_if_subscribed<V>(&self, topics: &BTreeMap<StrBytes, V>, changed: &HashSet<&str>) {
        // Both arms ask the same. Each walks the smaller collection.
        let is_concerned = match changed.len() < topics.len() {
            true => changed.iter().any(|name| topics.contains_key(name.as_bytes())),
            false => topics.keys().any(|topic| changed.contains(&**topic)),
        };
        if is_concerned {
            self.request_metadata_refresh();
        }
    }

    /// Applies a change, and turns it into the change that undoes it.
    pub fn swap(&mut self, change: &mut MembershipChange<M>) {
        match change {
            MembershipChange::Member(member_id, member) => {
                self.update_static_members(member_id, member.as_deref());
                swap_entry(&mut self.members, member_id, member);
            }
            MembershipChange::Target(member_id, target) => swap_entry(&mut self.targets, member_id, target),
            MembershipChange::Epoch(epoch, metadata_hash) => {
                swap(&mut self.group_epoch, epoch);
                swap(&mut self.metadata_hash, metadata_hash);
            }
            MembershipChange::TargetMetadata(epoch, timestamp_ms) => {
                swap(&mut self.assignment_epoch, epoch);
                swap(&mut self.assignment_timestamp_ms, timestamp_ms);
            }
        }
    }

    /// Prepares `static_members` for `new` to replace the member with this id. `None` removes the member.
    fn update_static_members(&mut self, member_id: &StrBytes, new: Option<&M>) {
        // If another member has taken the old instance over, the entry is that member's, and stays.
        if let Some(old) = self.members.get(member_id)
            && let Some(instance_id) = old.instance_id()
            && self.static_members.get(instance_id) == Some(member_id)
        {
            self.static_members.remove(instance_id);
        }
        if let Some(instance_id) = new.and_then(|member| member.instance_id()) {
            self.static_members.insert(instance_id.clone(), member_id.clone());
        }
    }
}

/// Exchanges `value` with the entry of `key`. `None` stands for no entry.
pub(crate) fn swap_entry<V>(map: &mut BTreeMap<StrBytes, V>, key: &StrBytes, value: &mut Option<V>) {
    *value = match value.take() {
        Some(value) => map.insert(key.clone(), value),
        None => map.remove(key),
    };
}
