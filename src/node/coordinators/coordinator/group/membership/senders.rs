//! Finds the member that a heartbeat, an offset commit or an offset fetch comes from. Pure.

use std::sync::Arc;

use super::{GroupMember, Membership};
use crate::group::kind::Committer;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// The epoch in a commit whose sender is no member.
const NO_MEMBER_EPOCH: i32 = -1;

impl<M: GroupMember> Membership<M> {
    pub(crate) fn known_member(&self, member_id: &StrBytes) -> Result<&Arc<M>, ApiError> {
        self.members.get(member_id).ok_or_else(|| {
            let message = format!("Member {member_id} is not a member of group {}.", self.group_id);
            ApiError::new(ErrorCode::UnknownMemberId, message)
        })
    }

    /// A static member must have the id that its instance has now.
    pub fn sender(&self, member_id: &StrBytes, instance_id: Option<&StrBytes>) -> Result<&Arc<M>, ApiError> {
        let Some(instance_id) = instance_id else {
            return self.known_member(member_id);
        };
        let Some(existing) = self.static_member(instance_id) else {
            let message = format!("Instance id {instance_id} is unknown.");
            return Err(ApiError::new(ErrorCode::UnknownMemberId, message));
        };
        if existing.member_id() != member_id {
            let message = format!(
                "Static member {member_id} with instance id {instance_id} was fenced by member {}.",
                existing.member_id()
            );
            return Err(ApiError::new(ErrorCode::FencedInstanceId, message));
        }
        Ok(existing)
    }

    /// Returns `None` for a sender that may commit without being a member.
    pub(crate) fn committing_member(&self, committer: Committer) -> Result<Option<&Arc<M>>, ErrorCode> {
        let sender = committer.sender;
        // A negative epoch comes from an admin client, or from a consumer that assigns its partitions itself.
        // These may commit while the group has no members.
        if sender.epoch < 0 && self.is_empty() {
            return Ok(None);
        }
        // A producer that names no member is fenced by its producer epoch alone (KIP-447).
        let names_no_member = sender.epoch == NO_MEMBER_EPOCH && sender.is_anonymous();
        if committer.is_transactional && names_no_member {
            return Ok(None);
        }
        let member = self.member(sender.member_id).ok_or(ErrorCode::UnknownMemberId)?;
        Ok(Some(member))
    }

    /// Returns `None` for an admin client.
    pub(crate) fn fetching_member(
        &self,
        member_id: Option<&StrBytes>,
        epoch: i32,
    ) -> Result<Option<&Arc<M>>, ApiError> {
        match member_id {
            Some(member_id) => self.known_member(member_id).map(Some),
            None if epoch < 0 => Ok(None),
            // An epoch without a member id makes Kafka throw an exception, which gives this error.
            None => Err(ErrorCode::UnknownServerError.into()),
        }
    }
}
