//! The async entry of ShareGroupHeartbeat and ShareGroupDescribe.
//!
//! A heartbeat that finds a partition's state missing starts its creation, waits a little, and runs again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::claims::StateClaims;
use super::heartbeat::{Heartbeat, HeartbeatResult};
use crate::group::membership::{JOIN_GROUP_MEMBER_EPOCH, LEAVE_GROUP_MEMBER_EPOCH};
use crate::group::service::GroupCoordinatorService;
use crate::group::shard::GroupShard;
use crate::runtime::coordinator_error;
use crate::share::SharePersister;
use kavka_protocol::messages::share_group_describe_response::DescribedGroup;
use kavka_protocol::messages::{GroupId, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// A heartbeat waits this long for the state of new partitions, so that its response can assign them.
const STATE_WAIT: Duration = Duration::from_millis(500);

/// What the service keeps for share groups, outside of the shards.
#[derive(Default)]
pub(crate) struct ShareGroupWork {
    /// Only one change of a group's state runs at a time, and it holds the group's claim until it ends.
    pub(super) claims: StateClaims,
    pub(in crate::group) rebalances: AtomicU64,
}

/// The checks are in Kafka's order, so that a request with several faults gets the same message.
pub(super) fn validate_heartbeat(request: &ShareGroupHeartbeatRequest) -> Result<(), ApiError> {
    let is_blank = |text: &StrBytes| text.trim().is_empty();
    let has_no_topics = request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty);
    let message = if is_blank(&request.member_id) {
        "MemberId can't be empty."
    } else if is_blank(&request.group_id.0) {
        "GroupId can't be empty."
    } else if request.rack_id.as_ref().is_some_and(is_blank) {
        "RackId can't be empty."
    } else if request.member_epoch == JOIN_GROUP_MEMBER_EPOCH && has_no_topics {
        "SubscribedTopicNames must be set in first request."
    } else if request.member_epoch < LEAVE_GROUP_MEMBER_EPOCH {
        "MemberEpoch is invalid."
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::InvalidRequest, message))
}

/// Maps the error to one on which a client retries or looks for the coordinator. If that changes the code,
/// the message is dropped, because it would mislead the client.
pub(super) fn for_client(error: ApiError) -> ApiError {
    match coordinator_error(error.code) {
        code if code == error.code => error,
        code => code.into(),
    }
}

impl GroupCoordinatorService {
    /// `group.share.assignment.interval.ms`, for groups that have none of their own.
    pub fn set_share_assignment_interval_ms(&self, interval_ms: i32) {
        self.config.share.assignment_interval.set(interval_ms);
    }

    pub async fn share_group_heartbeat(
        self: &Arc<Self>,
        persister: &SharePersister,
        client_id: StrBytes,
        client_host: StrBytes,
        request: ShareGroupHeartbeatRequest,
    ) -> Result<ShareGroupHeartbeatResponse, ApiError> {
        validate_heartbeat(&request)?;
        let group_id = request.group_id.0.clone();
        let mut heartbeat = Heartbeat {
            client_id,
            client_host,
            request,
        };
        let first = self.write_share_heartbeat(heartbeat.clone()).await?;
        if !first.lacks_state {
            return Ok(first.response);
        }
        self.start_initialization(persister, &group_id);
        // If the first run has raised the epoch of a known member, say from 5 to 6, there is no second run,
        // which could raise it to 7. After a lost response the member would retry with 5, but the group
        // accepts only the present epoch and the one before.
        let sent_epoch = heartbeat.request.member_epoch;
        let is_known_member = sent_epoch != JOIN_GROUP_MEMBER_EPOCH;
        if is_known_member && sent_epoch != first.response.member_epoch {
            return Ok(first.response);
        }
        // The initialization releases the group's claim when it ends.
        let initialization = tokio::time::timeout(STATE_WAIT, self.share.claims.released(&group_id)).await;
        if initialization.is_err() {
            return Ok(first.response);
        }
        // This is the heartbeat that the member would send next.
        heartbeat.request.member_epoch = first.response.member_epoch;
        let mut response = self.write_share_heartbeat(heartbeat).await?.response;
        // The member never sees the first response, so an assignment that only it has is passed on.
        response.assignment = response.assignment.or(first.response.assignment);
        Ok(response)
    }

    async fn write_share_heartbeat(&self, heartbeat: Heartbeat) -> Result<HeartbeatResult, ApiError> {
        let group_id = heartbeat.request.group_id.0.clone();
        let written = self.write_assigning(&group_id, move |shard, context| {
            shard.share_group_heartbeat(context, &heartbeat)
        });
        let result = written.await.map_err(for_client)?;
        if result.has_new_epoch {
            self.share.rebalances.fetch_add(1, Ordering::Relaxed);
        }
        Ok(result)
    }

    pub async fn describe_share_groups(&self, group_ids: Vec<GroupId>) -> Vec<DescribedGroup> {
        let failed = |id, code| DescribedGroup::default().with_group_id(id).with_error_code(code);
        let (named, nameless): (Vec<_>, Vec<_>) = group_ids.into_iter().partition(|id| !id.is_empty());
        let invalid = |id| failed(id, ErrorCode::InvalidGroupId.code());
        let mut described: Vec<_> = nameless.into_iter().map(invalid).collect();
        described.extend(
            self.describe_each(named, GroupShard::describe_share_group, failed)
                .await,
        );
        described
    }
}
