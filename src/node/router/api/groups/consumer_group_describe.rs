//! ConsumerGroupDescribe (key 69), versions 0-1: returns the state and members of consumer groups (KIP-848).
//!
//! Version 1 adds the protocol of each member (KIP-1099). The request needs `group.version` 1.

use crate::groups::describing::{Description, common_description_methods, describe};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::consumer_group_describe_response::DescribedGroup;
use kavka_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

pub async fn handle(
    context: &RequestContext,
    request: ConsumerGroupDescribeRequest,
) -> Result<Reply<ConsumerGroupDescribeResponse>, ApiError> {
    let coordinator = &context.broker.group_coordinator;
    if !coordinator.serves_consumer_protocol() {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    let ask = |group_ids| coordinator.describe_consumer_groups(group_ids);
    let groups = describe(
        context,
        request.group_ids,
        request.include_authorized_operations,
        ask,
    )
    .await?;
    Ok(Reply::Value(
        ConsumerGroupDescribeResponse::default().with_groups(groups),
    ))
}

impl Description for DescribedGroup {
    common_description_methods!();

    fn assigned_topics(&self) -> impl Iterator<Item = &str> {
        let assignments = self
            .members
            .iter()
            .flat_map(|member| [&member.assignment, &member.target_assignment]);
        assignments
            .flat_map(|assignment| &assignment.topic_partitions)
            .map(|topic| topic.topic_name.as_str())
    }
}

impl ErrorResponse<ConsumerGroupDescribeRequest> for ConsumerGroupDescribeResponse {
    fn error_response(
        _context: &RequestContext,
        request: &ConsumerGroupDescribeRequest,
        error: &ApiError,
    ) -> Self {
        let groups = request
            .group_ids
            .iter()
            .map(|group_id| DescribedGroup::failed(group_id, error.code, None));
        Self::default().with_groups(groups.collect())
    }
}
