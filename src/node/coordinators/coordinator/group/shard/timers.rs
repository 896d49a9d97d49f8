//! The timers of a group shard. Pure.
//!
//! A timer can outlive its group or member, so each handler first checks that it still applies.

use std::sync::Arc;

use crate::group::classic::group::ClassicGroup;
use crate::runtime::TimerEvent;
use kavka_protocol::StrBytes;
use kavka_security::acl::Requester;

/// Every variant that concerns a group begins with the group id.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum GroupTimer {
    Classic(StrBytes, ClassicTimer),
    /// A deadline of the member with this id, in a group that is not classic. Missing it removes the member.
    Member(StrBytes, StrBytes, MemberDeadline),
    /// Matches these patterns of a consumer group against the topics that the requester may describe.
    ResolveRegexes(StrBytes, Vec<StrBytes>, Option<Arc<Requester>>),
    /// Removes expired offsets and groups.
    Expiration,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ClassicTimer {
    /// The session of the member with this id ends.
    Session(StrBytes),
    /// A group that was empty has waited `delay_ms` for more members, and may wait `remaining_ms` more.
    InitialRebalance { delay_ms: i32, remaining_ms: i32 },
    /// The time for the members to rejoin ends.
    CompleteJoin,
    /// The time for the members of this generation to send SyncGroup ends.
    PendingSync(i32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum MemberDeadline {
    Session,
    /// The member must have revoked its partitions and left this member epoch.
    Revocation(i32),
    /// A member of the classic protocol must have sent JoinGroup.
    Join,
    /// A member of the classic protocol must have sent SyncGroup.
    Sync,
}

impl ClassicTimer {
    pub fn of(self, group: &ClassicGroup) -> GroupTimer {
        GroupTimer::Classic(group.group_id().clone(), self)
    }
}

impl MemberDeadline {
    pub fn of(self, group_id: &StrBytes, member_id: &StrBytes) -> GroupTimer {
        GroupTimer::Member(group_id.clone(), member_id.clone(), self)
    }
}

impl TimerEvent for GroupTimer {
    type Key = Self;

    /// A shard has at most one timer for each key. The key keeps the kind of the timer and the ids of its
    /// group and member, and blanks all else. `InitialRebalance` shares the key of `CompleteJoin`.
    fn key(&self) -> Self {
        let mut key = self.clone();
        match &mut key {
            Self::Classic(_, timer @ ClassicTimer::InitialRebalance { .. }) => {
                *timer = ClassicTimer::CompleteJoin
            }
            Self::Classic(_, ClassicTimer::PendingSync(generation_id)) => *generation_id = 0,
            Self::Member(_, _, MemberDeadline::Revocation(member_epoch)) => *member_epoch = 0,
            Self::ResolveRegexes(_, regexes, requester) => (*regexes, *requester) = (Vec::new(), None),
            Self::Classic(..) | Self::Member(..) | Self::Expiration => {}
        }
        key
    }
}
