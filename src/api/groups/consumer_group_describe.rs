//! ConsumerGroupDescribe (key 69), versions 0-1: returns the state and members of consumer groups (KIP-848).
//!
//! Version 1 adds the protocol of each member (KIP-1099). The request needs `group.version` 1.

use crate::api::pipeline::repeats::{as_named, each_once};
use crate::api::{ApiError, ErrorResponse, Reply, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::consumer_group_describe_response::DescribedGroup;
use crate::protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId};
use crate::security::acl::{AclOperation, ResourceType};

pub(in crate::api) const HIDDEN_TOPICS_MESSAGE: &str =
    "The group has described topic(s) that the client is not authorized to describe.";

pub async fn handle(
    context: &RequestContext,
    mut request: ConsumerGroupDescribeRequest,
) -> Result<Reply<ConsumerGroupDescribeResponse>, ApiError> {
    let coordinator = &context.broker.group_coordinator;
    if !coordinator.serves_consumer_protocol() {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    let denied = context.take_unauthorized(
        AclOperation::Describe,
        ResourceType::Group,
        &mut request.group_ids,
        |id| id.as_str(),
    );
    let mut groups = coordinator
        .describe_consumer_groups(each_once(&request.group_ids))
        .await;
    if groups.len() < request.group_ids.len() {
        let (named, nameless): (Vec<GroupId>, Vec<GroupId>) = request
            .group_ids
            .into_iter()
            .partition(|group_id| !group_id.is_empty());
        let nameless = nameless.into_iter().map(|group_id| group_id.0);
        let all = nameless.chain(coordinator.in_response_order(named));
        groups = as_named(groups, all, |group| &group.group_id, |group| group.members.len())?;
    }
    for group in groups
        .iter_mut()
        .filter(|group| names_hidden_topic(context, group))
    {
        *group = failed(&group.group_id, ErrorCode::TopicAuthorizationFailed)
            .with_error_message(Some(HIDDEN_TOPICS_MESSAGE.into()));
    }
    groups.splice(
        ..0,
        denied
            .iter()
            .map(|id| failed(id, ErrorCode::GroupAuthorizationFailed)),
    );
    if request.include_authorized_operations {
        for group in groups.iter_mut().filter(|group| group.error_code == 0) {
            group.authorized_operations = context.authorized_operations(ResourceType::Group, &group.group_id);
        }
    }
    let response = ConsumerGroupDescribeResponse::default().with_groups(groups);
    Ok(Reply::Value(response))
}

fn names_hidden_topic(context: &RequestContext, group: &DescribedGroup) -> bool {
    let assignments = group
        .members
        .iter()
        .flat_map(|member| [&member.assignment, &member.target_assignment]);
    assignments
        .flat_map(|assignment| &assignment.topic_partitions)
        .any(|topic| !context.is_authorized(AclOperation::Describe, ResourceType::Topic, &topic.topic_name))
}

fn failed(group_id: &GroupId, error: ErrorCode) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_id(group_id.clone())
        .with_error_code(error.code())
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
            .map(|group_id| failed(group_id, error.code));
        Self::default().with_groups(groups.collect())
    }
}
