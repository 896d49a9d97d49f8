//! ShareGroupDescribe (key 77), version 1: returns the state and members of share groups (KIP-932).

use super::check_share_version;
use crate::groups::describing::{Description, common_description_methods, describe};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::share_group_describe_response::DescribedGroup;
use kavka_protocol::messages::{GroupId, ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

pub async fn handle(
    context: &RequestContext,
    request: ShareGroupDescribeRequest,
) -> Result<Reply<ShareGroupDescribeResponse>, ApiError> {
    check_share_version(context)?;
    let coordinator = &context.broker.group_coordinator;
    let ask = |group_ids| coordinator.describe_share_groups(group_ids);
    let groups = describe(
        context,
        request.group_ids,
        request.include_authorized_operations,
        ask,
    )
    .await?;
    Ok(Reply::Value(
        ShareGroupDescribeResponse::default().with_groups(groups),
    ))
}

impl Description for DescribedGroup {
    common_description_methods!();

    fn assigned_topics(&self) -> impl Iterator<Item = &str> {
        self.members
            .iter()
            .flat_map(|member| &member.assignment.topic_partitions)
            .map(|topic| topic.topic_name.as_str())
    }
}

impl ErrorResponse<ShareGroupDescribeRequest> for ShareGroupDescribeResponse {
    fn error_response(
        _context: &RequestContext,
        request: &ShareGroupDescribeRequest,
        error: &ApiError,
    ) -> Self {
        let groups = request
            .group_ids
            .iter()
            .map(|group_id| DescribedGroup::failed(group_id, error.code, None));
        Self::default().with_groups(groups.collect())
    }
}
