//! How a member leaves a streams group: by its own request, or by missing a deadline. Pure.

use std::sync::Arc;

use super::group::StreamsGroup;
use super::records;
use crate::group::membership::LEAVE_GROUP_STATIC_MEMBER_EPOCH;
use crate::group::membership::deadlines::cancel_deadlines;
use crate::group::owned;
use crate::group::shard::GroupOutcome;
use kavka_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use kavka_protocol::{ApiError, StrBytes};
use kavka_telemetry::info;

pub fn leave(
    group: &StreamsGroup,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<GroupOutcome<StreamsGroupHeartbeatResponse>, ApiError> {
    // The wish to shut the application down is noted before the sender is looked up. So, as in Kafka, it also
    // counts if the member is no longer in the group.
    if request.shutdown_application && group.present_members().next().is_some() {
        let mut memory = group.memory.borrow_mut();
        memory
            .shutdown_requester
            .get_or_insert_with(|| owned(&request.member_id));
    }
    let member = group.sender(&request.member_id, request.instance_id.as_ref())?;
    let response = StreamsGroupHeartbeatResponse::default()
        .with_member_id(member.member_id.clone())
        .with_member_epoch(request.member_epoch);
    if request.member_epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH {
        // The member intends to return, so it keeps its tasks until its session expires.
        let mut absent = (**member).clone();
        absent.member_epoch = LEAVE_GROUP_STATIC_MEMBER_EPOCH;
        absent.pending_revocation = Arc::default();
        // It returns in epoch 0, so its tasks count as held since that epoch.
        absent.assigned = Arc::new(member.assigned.keys().map(|task| (task.clone(), 0)).collect());
        let record = records::current_assignment(group.group_id(), &absent);
        return Ok(GroupOutcome::with_records(vec![record], response));
    }
    info!(group = %group.group_id(), member = %member.member_id, "a member has left");
    Ok(remove_member(group, &member.member_id).map(|()| response))
}

/// Removes a member and raises the group epoch.
pub(crate) fn remove_member(group: &StreamsGroup, member_id: &StrBytes) -> GroupOutcome<()> {
    let (group_id, epoch) = (group.group_id(), group.group_epoch() + 1);
    let mut written = Vec::from(records::member_tombstones(group_id, member_id));
    written.push(records::group_epoch(
        group_id,
        epoch,
        group.metadata_hash(),
        group.details(),
    ));
    // If this is the last member, the empty target is written here without an assignor. The timestamp 0 lets
    // the next assignment follow at once.
    if group.len() == 1 {
        written.push(records::target_metadata(group_id, epoch, 0));
    }
    GroupOutcome::with_records(written, ()).with_effects(cancel_deadlines(group_id, member_id))
}
