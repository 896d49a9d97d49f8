//! Moves a member one step from its current assignment towards its target. Pure.
//!
//! The member first revokes the partitions that it loses, and stays in its epoch until a heartbeat no longer
//! lists them. It then enters the target's epoch and gets the partitions that are free. The others follow
//! once their owners have revoked them. No partition therefore ever has two owners.
//!
//! | state | takes the next step when |
//! | --- | --- |
//! | Stable | the target has a newer epoch |
//! | UnrevokedPartitions | a heartbeat no longer lists any of the partitions to revoke |
//! | UnreleasedPartitions | any heartbeat arrives |
//! | Unknown | it rejoins without partitions; otherwise it is fenced |
//!
//! Unknown stands for any state that a later version of Kafka has written to the log.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::member::{ConsumerMember, MemberState, PartitionEpochs};
use crate::group::assignor::TopicPartitions;
use kavka_protocol::{ApiError, ErrorCode};

/// The inputs of one step.
pub(crate) struct Reconciliation<'a> {
    pub target_epoch: i32,
    pub target: &'a TopicPartitions,
    pub subscribed_topic_ids: &'a BTreeSet<Uuid>,
    pub has_subscription_changed: bool,
    /// The partitions that the member reports. `None` means that they are unchanged.
    pub owned: Option<&'a TopicPartitions>,
    /// Tells whether any member, including this one, is assigned a partition or has yet to revoke it.
    pub is_held: &'a dyn Fn(Uuid, i32) -> bool,
}

/// What becomes of the partitions that a member has, and of those in its target. `PartitionEpochs` holds each
/// partition with the epoch in which the member got it.
#[derive(Default)]
struct PartitionsByFate {
    kept: PartitionEpochs,
    revoked: PartitionEpochs,
    /// The new partitions of the target that are free.
    added: Vec<(Uuid, i32)>,
    /// True if another member still holds a partition of the target.
    has_unreleased: bool,
}

impl Reconciliation<'_> {
    /// Returns the member after the step, which may be unchanged.
    pub fn next(&self, member: &ConsumerMember) -> Result<ConsumerMember, ApiError> {
        match member.state {
            MemberState::Stable if member.member_epoch != self.target_epoch => {
                Ok(self.step(member, member.member_epoch))
            }
            MemberState::UnrevokedPartitions if !self.owns_any_of(&member.pending_revocation) => {
                Ok(self.step(member, member.member_epoch))
            }
            MemberState::Stable | MemberState::UnrevokedPartitions if self.has_subscription_changed => {
                Ok(self.drop_unsubscribed(member))
            }
            MemberState::Stable | MemberState::UnrevokedPartitions => Ok(member.clone()),
            MemberState::UnreleasedPartitions => Ok(self.step(member, member.member_epoch)),
            MemberState::Unknown if self.owned.is_some_and(|owned| owned.is_empty()) => {
                Ok(self.step(member, self.target_epoch))
            }
            MemberState::Unknown => Err(ApiError::new(
                ErrorCode::FencedMemberEpoch,
                "The consumer group member is in a unknown state. The member must abandon all its partitions and rejoin.",
            )),
        }
    }

    /// A member that reports nothing is assumed to own the partitions still.
    fn owns_any_of(&self, revoked: &PartitionEpochs) -> bool {
        let Some(owned) = self.owned else { return true };
        owned.iter().any(|(topic_id, partitions)| {
            let revoked = revoked.get(topic_id);
            revoked.is_some_and(|revoked| partitions.iter().any(|partition| revoked.contains_key(partition)))
        })
    }

    /// Revokes the topics that the member no longer subscribes to, without waiting for the next target.
    fn drop_unsubscribed(&self, member: &ConsumerMember) -> ConsumerMember {
        let mut assigned = (*member.assigned).clone();
        let mut revoked = (*member.pending_revocation).clone();
        // As in Kafka, a member that subscribes to nothing and has nothing to revoke yet counts as changed,
        // even if it has no topic to drop.
        let counts_as_changed = self.subscribed_topic_ids.is_empty() && revoked.is_empty();
        for (topic_id, partitions) in &*member.assigned {
            if !self.subscribed_topic_ids.contains(topic_id) {
                assigned.remove(topic_id);
                revoked.entry(*topic_id).or_default().extend(partitions);
            }
        }
        let has_dropped_topic = assigned.len() < member.assigned.len();
        if !has_dropped_topic && !counts_as_changed {
            return member.clone();
        }
        let mut next = member.clone();
        // The epoch stays, and becomes the previous epoch too.
        next.advance_to(member.member_epoch);
        next.assigned = Arc::new(assigned);
        if !revoked.is_empty() && self.owns_any_of(&revoked) {
            next.state = MemberState::UnrevokedPartitions;
            next.pending_revocation = Arc::new(revoked);
        }
        next
    }

    fn classify(&self, member: &ConsumerMember) -> PartitionsByFate {
        let no_partitions = BTreeSet::new();
        let mut fates = PartitionsByFate::default();
        let topic_ids: BTreeSet<&Uuid> = self.target.keys().chain(member.assigned.keys()).collect();
        for topic_id in topic_ids {
            let target = match self.target.get(topic_id) {
                Some(target) if self.subscribed_topic_ids.contains(topic_id) => target,
                _ => &no_partitions,
            };
            let assigned = member.assigned.get(topic_id);
            if let Some(assigned) = assigned {
                for (partition, epoch) in assigned {
                    let side = match target.contains(partition) {
                        true => &mut fates.kept,
                        false => &mut fates.revoked,
                    };
                    side.entry(*topic_id).or_default().insert(*partition, *epoch);
                }
            }
            let revoking = member.pending_revocation.get(topic_id);
            for partition in target {
                if assigned.is_some_and(|assigned| assigned.contains_key(partition)) {
                    continue;
                }
                // A partition that this member itself was revoking counts as held, but it may have that back.
                let was_its_own = revoking.is_some_and(|partitions| partitions.contains_key(partition));
                if (self.is_held)(*topic_id, *partition) && !was_its_own {
                    fates.has_unreleased = true;
                } else {
                    fates.added.push((*topic_id, *partition));
                }
            }
        }
        fates
    }

    /// The member enters the target's epoch, unless it must revoke partitions first. Its epoch is then
    /// `epoch_while_revoking`.
    fn step(&self, member: &ConsumerMember, epoch_while_revoking: i32) -> ConsumerMember {
        let PartitionsByFate {
            mut kept,
            revoked,
            added,
            has_unreleased,
        } = self.classify(member);
        let mut next = member.clone();
        // The member gets nothing new while it still runs a partition that it loses.
        if !revoked.is_empty() && self.owns_any_of(&revoked) {
            next.advance_to(epoch_while_revoking);
            next.state = MemberState::UnrevokedPartitions;
            next.assigned = Arc::new(kept);
            next.pending_revocation = Arc::new(revoked);
            return next;
        }
        for (topic_id, partition) in added {
            let partitions = kept.entry(topic_id).or_default();
            partitions.insert(partition, self.target_epoch);
        }
        next.advance_to(self.target_epoch);
        next.state = match has_unreleased {
            true => MemberState::UnreleasedPartitions,
            false => MemberState::Stable,
        };
        next.assigned = Arc::new(kept);
        next.pending_revocation = Arc::default();
        next
    }
}

#[cfg(test)]
#[path = "current_assignment_test.rs"]
mod current_assignment_test;
