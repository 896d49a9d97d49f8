//! OffsetFetch (key 9), versions 1-10: returns the offsets that groups have committed.
//!
//! - Version 2 can ask for all topics, and has an error for the whole group.
//! - Version 5 adds the leader epoch, and 7 can ask for stable offsets only (KIP-447).
//! - Version 8 takes many groups (KIP-709), 9 adds the member epoch (KIP-848), and 10 names topics by id.

use std::collections::HashSet;

use crate::pipeline::repeats::{ENTRY_BYTES, Repeats};
use crate::topics::cut_off;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kavka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kavka_protocol::messages::{OffsetFetchRequest, OffsetFetchResponse, TopicName};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

/// A group's response with less offset metadata than this is not huge, whatever it repeats. So it is spared
/// the search for repeated partitions.
const SMALL_BYTES: usize = 16 * 1024 * 1024;

pub async fn handle(
    context: &RequestContext,
    request: OffsetFetchRequest,
) -> Result<Reply<OffsetFetchResponse>, ApiError> {
    let (version, require_stable) = (context.api_version, request.require_stable);
    let mut groups = Vec::new();
    let mut repeats = Repeats::new();
    let mut seen = HashSet::new();
    for group in groups_of(version, request) {
        let is_first = seen.insert(group.group_id.clone());
        let fetched = fetch_group(context, group, require_stable).await;
        repeats.add(repeated_entries(&fetched, is_first))?;
        groups.push(fetched);
    }
    Ok(Reply::Value(in_version(version, groups)))
}

/// Measures the part of a group's response that repeats a group or a partition, in entries of `ENTRY_BYTES`.
/// `is_first` is false if the request has named this group before. Repeats are limited, because they let a
/// small request cause a huge response: `Repeats::add` fails the request when there are too many.
fn repeated_entries(group: &OffsetFetchResponseGroup, is_first: bool) -> usize {
    if is_first {
        return entries_of_repeated_partitions(group);
    }
    // The whole group is a repeat. Each partition counts as one entry, and its metadata as further ones.
    let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
    partitions
        .map(|partition| 1 + metadata_bytes(partition) / ENTRY_BYTES)
        .sum()
}

/// Only the metadata of a repeated partition counts, because the rest of the response grows no faster than
/// the request that repeats the partition.
fn entries_of_repeated_partitions(group: &OffsetFetchResponseGroup) -> usize {
    let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
    let total_bytes: usize = partitions.map(metadata_bytes).sum();
    if total_bytes < SMALL_BYTES {
        return 0;
    }
    let mut seen = HashSet::new();
    let mut entries = 0;
    for topic in &group.topics {
        for partition in &topic.partitions {
            let is_repeat = !seen.insert((&topic.name, partition.partition_index));
            if is_repeat {
                entries += metadata_bytes(partition) / ENTRY_BYTES;
            }
        }
    }
    entries
}

fn metadata_bytes(partition: &OffsetFetchResponsePartitions) -> usize {
    partition.metadata.as_ref().map_or(0, |text| text.len())
}

/// Before version 8 the request is about one group.
fn groups_of(version: i16, request: OffsetFetchRequest) -> Vec<OffsetFetchRequestGroup> {
    if version >= 8 {
        return request.groups;
    }
    let topics = request.topics.map(|topics| {
        let topic = |topic: OffsetFetchRequestTopic| {
            OffsetFetchRequestTopics::default()
                .with_name(topic.name)
                .with_partition_indexes(topic.partition_indexes)
        };
        topics.into_iter().map(topic).collect()
    });
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(request.group_id)
        .with_topics(topics);
    vec![group]
}

async fn fetch_group(
    context: &RequestContext,
    mut group: OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    if !context.is_authorized(AclOperation::Describe, ResourceType::Group, &group.group_id) {
        return group_error(context.api_version, &group, ErrorCode::GroupAuthorizationFailed);
    }
    let by_id = context.api_version >= 10;
    let image = context.broker.metadata.image();
    let mut refused = match by_id {
        true => take_unknown_topics(&image, &mut group),
        false => Vec::new(),
    };
    // This copy keeps the denied topics, because in version 1 a group's error goes to each partition named.
    let asked = group.clone();
    refused.extend(take_denied_topics(context, &mut group));
    let fetched = context
        .broker
        .group_coordinator
        .fetch_offsets(group, require_stable)
        .await;
    match fetched {
        // A broker that is cut off from the cluster may have stale offsets.
        Ok(_) if cut_off::may_have_lost_group(context, &asked.group_id).await => {
            group_error(context.api_version, &asked, ErrorCode::CoordinatorNotAvailable)
        }
        Ok(mut response) => {
            // A request for all topics has named none, so the topics found are authorized only now.
            if asked.topics.is_none() {
                response.topics.retain(|topic| {
                    context.is_authorized_quietly(AclOperation::Describe, ResourceType::Topic, &topic.name)
                });
                if by_id {
                    fill_in_topic_ids(&image, &mut response.topics);
                }
            }
            response.topics.extend(refused);
            response
        }
        Err(error) => group_error(context.api_version, &asked, error),
    }
}

/// Removes the topics that the client may not describe from the request, and returns their errors.
fn take_denied_topics(
    context: &RequestContext,
    group: &mut OffsetFetchRequestGroup,
) -> Vec<OffsetFetchResponseTopics> {
    let Some(topics) = &mut group.topics else {
        return Vec::new();
    };
    let denied = context.take_unauthorized(AclOperation::Describe, ResourceType::Topic, topics, |topic| {
        topic.name.as_str()
    });
    denied
        .iter()
        .map(|topic| failed_topic(topic, ErrorCode::TopicAuthorizationFailed))
        .collect()
}

/// A deleted topic has no id, so its offsets are left out.
fn fill_in_topic_ids(image: &MetadataImage, topics: &mut Vec<OffsetFetchResponseTopics>) {
    for topic in topics.iter_mut() {
        topic.topic_id = image.topics.id_of(&topic.name).unwrap_or_default();
    }
    topics.retain(|topic| !topic.topic_id.is_nil());
}

/// Fills in the name of each topic id. Removes the unknown ids from the request and returns their errors.
fn take_unknown_topics(
    image: &MetadataImage,
    group: &mut OffsetFetchRequestGroup,
) -> Vec<OffsetFetchResponseTopics> {
    let mut unknown = Vec::new();
    for topic in group.topics.iter_mut().flatten() {
        match image.topics.name_of(topic.topic_id) {
            Some(name) => topic.name = TopicName(StrBytes::from_string(name.to_string())),
            None => unknown.push(failed_topic(topic, ErrorCode::UnknownTopicId)),
        }
    }
    if let Some(topics) = &mut group.topics {
        // The request came without names, so exactly the unknown topics still have none.
        topics.retain(|topic| !topic.name.is_empty());
    }
    unknown
}

fn failed_topic(topic: &OffsetFetchRequestTopics, error: ErrorCode) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.iter().map(|partition| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(*partition)
            .with_committed_offset(-1)
            .with_committed_leader_epoch(-1)
            .with_metadata(Some(StrBytes::new()))
            .with_error_code(error.code())
    });
    OffsetFetchResponseTopics::default()
        .with_name(topic.name.clone())
        .with_topic_id(topic.topic_id)
        .with_partitions(partitions.collect())
}

/// Version 1 has no error field for the group, so every partition carries the error.
fn group_error(version: i16, group: &OffsetFetchRequestGroup, error: ErrorCode) -> OffsetFetchResponseGroup {
    let failed = OffsetFetchResponseGroup::default().with_group_id(group.group_id.clone());
    if version >= 2 {
        return failed.with_error_code(error.code());
    }
    let topics = group
        .topics
        .iter()
        .flatten()
        .map(|topic| failed_topic(topic, error));
    failed.with_topics(topics.collect())
}

/// Before version 8 the response has the fields of its one group at the top level.
fn in_version(version: i16, groups: Vec<OffsetFetchResponseGroup>) -> OffsetFetchResponse {
    let response = OffsetFetchResponse::default();
    if version >= 8 {
        return response.with_groups(groups);
    }
    let Some(group) = groups.into_iter().next() else {
        return response;
    };
    let topics = group.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_committed_offset(partition.committed_offset)
                .with_committed_leader_epoch(partition.committed_leader_epoch)
                .with_metadata(partition.metadata)
                .with_error_code(partition.error_code)
        });
        OffsetFetchResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions.collect())
    });
    response
        .with_error_code(group.error_code)
        .with_topics(topics.collect())
}

impl ErrorResponse<OffsetFetchRequest> for OffsetFetchResponse {
    fn error_response(context: &RequestContext, request: &OffsetFetchRequest, error: &ApiError) -> Self {
        let version = context.api_version;
        let groups = groups_of(version, request.clone());
        let failed = groups.iter().map(|group| group_error(version, group, error.code));
        in_version(version, failed.collect())
    }
}

#[cfg(test)]
mod offset_fetch_test {
    use super::*;
    use kavka_protocol::messages::GroupId;

    fn request() -> OffsetFetchRequestGroup {
        let topic = OffsetFetchRequestTopics::default()
            .with_name(TopicName(StrBytes::from_static_str("topic")))
            .with_partition_indexes(vec![3]);
        OffsetFetchRequestGroup::default()
            .with_group_id(GroupId(StrBytes::from_static_str("group")))
            .with_topics(Some(vec![topic]))
    }

    #[test]
    fn error_of_the_group_is_told_where_the_version_has_a_place_for_it() {
        let code = ErrorCode::NotCoordinator.code();
        let error = |version| {
            in_version(
                version,
                vec![group_error(version, &request(), ErrorCode::NotCoordinator)],
            )
        };
        assert_eq!(error(1).topics[0].partitions[0].error_code, code);
        assert_eq!(error(1).error_code, 0);
        assert_eq!((error(2).error_code, error(2).topics.len()), (code, 0));
        assert_eq!(error(8).groups[0].error_code, code);
        assert!(error(8).topics.is_empty());
    }

    #[test]
    fn what_is_named_again_counts_with_what_was_committed_with_it() {
        let entry = |partition| {
            OffsetFetchResponsePartitions::default()
                .with_partition_index(partition)
                .with_metadata(Some(StrBytes::from_string("m".repeat(20 * ENTRY_BYTES))))
        };
        let group = |partitions: Vec<i32>| {
            let topic = OffsetFetchResponseTopics::default()
                .with_name(TopicName(StrBytes::from_static_str("topic")))
                .with_partitions(partitions.into_iter().map(entry).collect());
            OffsetFetchResponseGroup::default().with_topics(vec![topic])
        };
        assert_eq!(repeated_entries(&group(vec![0, 1]), true), 0);
        assert_eq!(repeated_entries(&group(vec![0, 1]), false), 2 * 21);
        let many = SMALL_BYTES as i32 / (20 * ENTRY_BYTES as i32) + 1;
        assert_eq!(repeated_entries(&group((0..many).collect()), true), 0);
        assert_eq!(
            repeated_entries(&group(vec![0; many as usize]), true),
            20 * (many as usize - 1)
        );
    }

    #[test]
    fn topics_of_an_old_request_are_those_of_its_group() {
        let old = OffsetFetchRequest::default()
            .with_group_id(GroupId(StrBytes::from_static_str("group")))
            .with_topics(None);
        assert_eq!(groups_of(7, old)[0].topics, None);
        let new = OffsetFetchRequest::default().with_groups(vec![request(), request()]);
        assert_eq!(groups_of(8, new).len(), 2);
    }
}
