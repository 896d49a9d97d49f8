//! ListGroups (key 16), versions 0-5: lists the groups that this broker coordinates.
//!
//! Version 4 adds group states (KIP-518) and version 5 group types (KIP-848), each with a filter.

use std::collections::BTreeSet;

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use kavka_protocol::private_tags::GROUPS_OF_TOPICS_TAG;
use kavka_protocol::{ApiError, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: ListGroupsRequest,
) -> Result<Reply<ListGroupsResponse>, ApiError> {
    let topics = request
        .unknown_tagged_fields
        .get(&GROUPS_OF_TOPICS_TAG)
        .map(|field| {
            let (names, image) = (String::from_utf8_lossy(field), context.broker.metadata.image());
            let known =
                BTreeSet::from_iter(names.split(',').filter(|name| image.topics.id_of(name).is_some()));
            let may_describe = |name: &&str| {
                context.is_authorized_quietly(AclOperation::Describe, ResourceType::Topic, name)
            };
            let allowed = known.into_iter().filter(may_describe);
            allowed
                .map(|name| StrBytes::from_string(name.to_owned()))
                .collect()
        });
    let mut groups = context
        .broker
        .group_coordinator
        .list_groups(request.states_filter, request.types_filter, topics)
        .await?;
    if !context.has_cluster_permission(AclOperation::Describe) {
        groups.retain(|group| {
            context.is_authorized_quietly(AclOperation::Describe, ResourceType::Group, &group.group_id)
        });
    }
    Ok(Reply::Value(ListGroupsResponse::default().with_groups(groups)))
}

impl ErrorResponse<ListGroupsRequest> for ListGroupsResponse {
    fn error_response(_context: &RequestContext, _request: &ListGroupsRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
