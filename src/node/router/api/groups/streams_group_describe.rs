//! StreamsGroupDescribe (key 89), versions 0-1: returns the topology and the members of streams groups
//! (KIP-1071).
//!
//! Version 1 adds the assignor's name and the description of the topology (KIP-1331). The request needs
//! `streams.version` 1.

use crate::pipeline::repeats::{as_named, each_once};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::streams_group_describe_response::DescribedGroup;
use kavka_protocol::messages::{GroupId, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
use kavka_protocol::{ApiError, Encodable, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

const HIDDEN_TOPICS_MESSAGE: &str =
    "The described group uses topics that the client is not authorized to describe.";
/// `as_named` limits how many entries a response may repeat. Other requests count members for that. But a
/// topology can be large in a group without members, so here this many bytes count as one entry.
const BYTES_PER_ENTRY: usize = 100;

pub async fn handle(
    context: &RequestContext,
    mut request: StreamsGroupDescribeRequest,
) -> Result<Reply<StreamsGroupDescribeResponse>, ApiError> {
    let coordinator = &context.broker.group_coordinator;
    if !coordinator.serves_streams_protocol() {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    let denied = context.take_unauthorized(
        AclOperation::Describe,
        ResourceType::Group,
        &mut request.group_ids,
        |id| id.as_str(),
    );
    let described = coordinator.describe_streams_groups(
        each_once(&request.group_ids),
        request.include_topology_description,
    );
    let mut groups = described.await;
    for group in groups.iter_mut().filter(|group| group.error_code == 0) {
        if names_hidden_topic(context, group) {
            *group = failed(&group.group_id, ErrorCode::TopicAuthorizationFailed)
                .with_error_message(Some(HIDDEN_TOPICS_MESSAGE.into()));
        } else if request.include_authorized_operations {
            group.authorized_operations = context.authorized_operations(ResourceType::Group, &group.group_id);
        }
    }
    // A group that the request repeats was described once, and is now repeated in the response.
    if groups.len() < request.group_ids.len() {
        let ordered_ids = in_coordinator_order(context, request.group_ids);
        let entries = |group: &DescribedGroup| encoded_size(group, context.api_version) / BYTES_PER_ENTRY;
        groups = as_named(groups, ordered_ids, |group| &group.group_id, entries)?;
    }
    // The denied groups come first.
    groups.splice(
        ..0,
        denied
            .iter()
            .map(|id| failed(id, ErrorCode::GroupAuthorizationFailed)),
    );
    Ok(Reply::Value(
        StreamsGroupDescribeResponse::default().with_groups(groups),
    ))
}

/// The coordinator answers empty ids first, and then the others by their partition of the offsets topic.
fn in_coordinator_order(context: &RequestContext, group_ids: Vec<GroupId>) -> impl Iterator<Item = StrBytes> {
    let (empty, others): (Vec<GroupId>, Vec<GroupId>) = group_ids.into_iter().partition(|id| id.is_empty());
    let others = context.broker.group_coordinator.in_response_order(others);
    empty.into_iter().map(|id| id.0).chain(others)
}

/// The size of a response that holds only this group.
fn encoded_size(group: &DescribedGroup, version: i16) -> usize {
    let alone = StreamsGroupDescribeResponse::default().with_groups(vec![group.clone()]);
    alone.compute_size(version).unwrap_or(0)
}

/// True if the group's topology has a topic that the client may not describe.
fn names_hidden_topic(context: &RequestContext, group: &DescribedGroup) -> bool {
    let Some(topology) = &group.topology else {
        return false;
    };
    let subtopologies = topology.subtopologies.iter().flatten();
    let mut topics = subtopologies.flat_map(|subtopology| {
        let internal = subtopology
            .repartition_source_topics
            .iter()
            .chain(&subtopology.state_changelog_topics);
        let plain = subtopology
            .source_topics
            .iter()
            .chain(&subtopology.repartition_sink_topics);
        plain.chain(internal.map(|topic| &topic.name))
    });
    topics.any(|topic| !context.is_authorized(AclOperation::Describe, ResourceType::Topic, topic))
}

fn failed(group_id: &GroupId, error: ErrorCode) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_id(group_id.clone())
        .with_error_code(error.code())
}

impl ErrorResponse<StreamsGroupDescribeRequest> for StreamsGroupDescribeResponse {
    fn error_response(
        _context: &RequestContext,
        request: &StreamsGroupDescribeRequest,
        error: &ApiError,
    ) -> Self {
        let groups = request
            .group_ids
            .iter()
            .map(|group_id| failed(group_id, error.code));
        Self::default().with_groups(groups.collect())
    }
}
