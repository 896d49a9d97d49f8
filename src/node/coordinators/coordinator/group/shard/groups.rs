//! The kinds of group, and how a shard adds and removes groups so that it can be undone. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};

use super::timers::MemberDeadline;
use super::{GroupEffect, GroupOutcome, GroupShard};
use crate::group::classic::group::ClassicGroup;
use crate::group::consumer::group::ConsumerGroup;
use crate::group::kind::GroupKind;
use crate::group::records::GroupRecord;
use crate::group::share::ShareGroup;
use crate::group::streams::group::StreamsGroup;
use crate::runtime::OperationContext;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// The type in one variant of [`Group`].
pub trait GroupVariant: Into<Group> {
    /// The name of the kind in messages.
    const NAME: &str;

    fn of(group: &Group) -> Option<&Self>;

    fn of_mut(group: &mut Group) -> Option<&mut Self>;
}

/// Declares the enum [`Group`] with a variant for each kind. It derefs to the [`GroupKind`] inside, and each
/// kind's type gets [`GroupVariant`] and a conversion into it.
macro_rules! group_kinds {
    ($($variant:ident($kind:ty) $name:literal,)*) => {
        #[derive(Debug, Clone, PartialEq)]
        pub enum Group {
            $($variant(Box<$kind>),)*
        }

        impl Deref for Group {
            type Target = dyn GroupKind;

            fn deref(&self) -> &Self::Target {
                match self {
                    $(Self::$variant(group) => &**group,)*
                }
            }
        }

        impl DerefMut for Group {
            fn deref_mut(&mut self) -> &mut Self::Target {
                match self {
                    $(Self::$variant(group) => &mut **group,)*
                }
            }
        }

        $(impl From<$kind> for Group {
            fn from(group: $kind) -> Self {
                Self::$variant(Box::new(group))
            }
        }

        impl GroupVariant for $kind {
            const NAME: &str = $name;

            fn of(group: &Group) -> Option<&Self> {
                let Group::$variant(group) = group else { return None };
                Some(group)
            }

            fn of_mut(group: &mut Group) -> Option<&mut Self> {
                let Group::$variant(group) = group else { return None };
                Some(group)
            }
        })*
    };
}

group_kinds! {
    Classic(ClassicGroup) "classic",
    Consumer(ConsumerGroup) "consumer",
    Share(ShareGroup) "share",
    Streams(StreamsGroup) "streams",
}

/// These two methods dispatch to the kinds whose groups change only when a record is replayed
/// (`ReplayedKind`), which are all but the classic one.
impl GroupShard {
    /// Replays the record as the first kind that knows its key. Returns false, and does nothing, if the
    /// record is of a classic group or an offset.
    pub(super) fn replay_by_kind(&mut self, offset: i64, record: &GroupRecord) -> bool {
        self.replay_in::<ConsumerGroup>(offset, record)
            || self.replay_in::<ShareGroup>(offset, record)
            || self.replay_in::<StreamsGroup>(offset, record)
    }

    pub(super) fn on_member_deadline(
        &mut self,
        context: &OperationContext,
        group_id: &StrBytes,
        member_id: &StrBytes,
        deadline: MemberDeadline,
    ) -> GroupOutcome<()> {
        let outcome = match self.groups.get(group_id) {
            Some(Group::Consumer(_)) => {
                self.on_deadline_in::<ConsumerGroup>(context, group_id, member_id, deadline)
            }
            Some(Group::Share(_)) => {
                self.on_deadline_in::<ShareGroup>(context, group_id, member_id, deadline)
            }
            Some(Group::Streams(_)) => {
                self.on_deadline_in::<StreamsGroup>(context, group_id, member_id, deadline)
            }
            Some(Group::Classic(_)) | None => None,
        };
        outcome.unwrap_or_default()
    }
}

/// The error for a request that names a group of another kind than `K`.
pub(crate) fn wrong_kind<K: GroupVariant>(group_id: &StrBytes) -> ApiError {
    let message = format!("Group {group_id} is not a {} group.", K::NAME);
    ApiError::new(ErrorCode::GroupIdNotFound, message)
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

    pub(crate) fn is_anonymous(self) -> bool {
        self.member_id.is_empty() && self.instance_id.is_none()
    }
}

/// Undoes what a record did to a group, in case the record cannot be written.
pub(crate) enum GroupUndo {
    /// Puts back the group that had this id before, if there was one.
    Replace(Option<Group>),
    /// Undoes one record within the group.
    Change(Box<dyn FnOnce(&mut Group) + Send>),
}

impl GroupShard {
    /// Returns `None` if there is no such group, or if it is of another kind.
    pub fn group<K: GroupVariant>(&self, group_id: &StrBytes) -> Option<&K> {
        self.groups.get(group_id).and_then(K::of)
    }

    pub(crate) fn known_group<K: GroupVariant>(&self, group_id: &StrBytes) -> Result<&K, ApiError> {
        let Some(group) = self.groups.get(group_id) else {
            let message = format!("Group {group_id} not found.");
            return Err(ApiError::new(ErrorCode::GroupIdNotFound, message));
        };
        K::of(group).ok_or_else(|| wrong_kind::<K>(group_id))
    }

    /// Adds, replaces or (with `None`) removes a group on behalf of the record at `offset`.
    pub(crate) fn set_group(&mut self, offset: i64, group_id: &StrBytes, group: Option<Group>) {
        if group.is_none() {
            self.rebalances.forget(group_id);
        }
        let previous = replace_group(&mut self.groups, group_id.clone(), group);
        self.undo
            .push(offset, (group_id.clone(), GroupUndo::Replace(previous)));
    }

    pub(crate) fn create_classic_group(&mut self, offset: i64, now_ms: i64, group_id: &StrBytes) {
        let group = ClassicGroup::new(group_id.clone(), now_ms);
        self.set_group(offset, group_id, Some(group.into()));
    }

    /// Undoes the changes of groups by the records from `offset` on, which could not be written.
    pub(super) fn revert_groups(&mut self, offset: i64) -> Vec<GroupEffect> {
        let (mut effects, mut changed) = (Vec::new(), BTreeSet::new());
        for (group_id, undo) in self.undo.revert(offset) {
            changed.insert(group_id.clone());
            // Its members will try again and again, and are not to blame for that.
            self.rebalances.forget(&group_id);
            match undo {
                GroupUndo::Change(undo) => {
                    if let Some(group) = self.groups.get_mut(&group_id) {
                        undo(group);
                    }
                }
                GroupUndo::Replace(previous) => {
                    let removed = replace_group(&mut self.groups, group_id.clone(), previous);
                    if let Some(mut removed) = removed {
                        effects.extend(removed.on_creation_undone());
                    }
                    if let Some(restored) = self.groups.get(&group_id) {
                        effects.extend(restored.on_removal_undone());
                    }
                }
            }
        }
        for group_id in &changed {
            self.on_membership_changed(group_id);
        }
        effects
    }
}

/// Sets or (with `None`) removes the group with this id, and returns the group that had the id.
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
