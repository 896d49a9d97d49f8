//! Describes classic, consumer and share groups with their members, and removes members.
//!
//! A call has one closure that builds the request, and one that reads the response. `call_coordinators` gives
//! the first the version and the groups of one coordinator, and the second that coordinator's node.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::{ByGroup, Cluster, ClusterError, ClusterResult, Node, check, text};
use kavka_concepts::{TopicPartition, embedded_protocol};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::leave_group_request::MemberIdentity;
use kavka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, GroupId, LeaveGroupRequest, LeaveGroupResponse, ShareGroupDescribeRequest,
    ShareGroupDescribeResponse, consumer_group_describe_response, describe_groups_response,
    share_group_describe_response,
};

const ANY_VERSION: i16 = i16::MAX;
const TOPIC_NAME_BYTES_MAX: usize = 249;
/// The type of a member that speaks the consumer protocol. A classic member has 0, and -1 means unknown.
const CONSUMER_MEMBER_TYPE: i8 = 1;

#[derive(Debug, Clone)]
pub struct GroupDescription {
    pub state: String,
    pub coordinator: Node,
    pub protocol_type: String,
    pub assignor: String,
    /// A classic group has no epochs.
    pub group_epoch: Option<i32>,
    pub assignment_epoch: Option<i32>,
    pub members: Vec<GroupMember>,
}

#[derive(Debug, Clone, Default)]
pub struct GroupMember {
    pub member_id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    pub epoch: Option<i32>,
    /// The names of the topics, and the pattern if there is one. It is empty if that is not known.
    pub subscription: BTreeSet<String>,
    pub assignment: BTreeSet<TopicPartition>,
    pub target_assignment: Option<BTreeSet<TopicPartition>>,
    /// In a consumer group, false for a member that still speaks the classic protocol.
    pub is_upgraded: Option<bool>,
    /// What the member of a stable classic group has joined with.
    pub metadata: Bytes,
}

/// False for the classic groups of other programs, such as Kafka Connect's workers.
pub fn is_consumer_protocol(protocol_type: &str) -> bool {
    matches!(protocol_type, "" | "consumer")
}

impl Cluster {
    /// Describes consumer and classic groups. Kafka 3.9 calls a group that does not exist `Dead`.
    pub fn describe_consumer_groups<'a>(
        &'a self,
        groups: &'a [String],
    ) -> BoxFuture<'a, ByGroup<GroupDescription>> {
        Box::pin(async move {
            let mut described = self.describe_as_consumer_groups(groups).await;
            // A group that ConsumerGroupDescribe does not find, or cannot be asked about, may be a classic
            // one.
            let mut maybe_classic = Vec::new();
            for (group, result) in &described {
                if is_not_found(result) || has_failed_with(result, ErrorCode::UnsupportedVersion) {
                    maybe_classic.push(group.clone());
                }
            }
            for (group, result) in self.describe_as_classic_groups(&maybe_classic).await {
                // If neither request finds the group, the first error stays. For a group of a third type, its
                // message says better why.
                let is_found_by_neither =
                    is_not_found(&result) && described.get(&group).is_some_and(is_not_found);
                if !is_found_by_neither {
                    described.insert(group, result);
                }
            }
            described
        })
    }

    async fn describe_as_consumer_groups(&self, groups: &[String]) -> ByGroup<GroupDescription> {
        let request = |_, groups| ConsumerGroupDescribeRequest::default().with_group_ids(groups);
        let read = |response: ConsumerGroupDescribeResponse, node: &Node| {
            let groups = response.groups.iter();
            groups
                .map(|group| (group.group_id.to_string(), consumer_group(group, node)))
                .collect()
        };
        self.call_coordinators(ANY_VERSION, groups, request, read).await
    }

    async fn describe_as_classic_groups(&self, groups: &[String]) -> ByGroup<GroupDescription> {
        let request = |_, groups| DescribeGroupsRequest::default().with_groups(groups);
        let read = |response: DescribeGroupsResponse, node: &Node| {
            let groups = response.groups.iter();
            groups
                .map(|group| (group.group_id.to_string(), classic_group(group, node)))
                .collect()
        };
        self.call_coordinators(ANY_VERSION, groups, request, read).await
    }

    pub fn describe_share_groups<'a>(
        &'a self,
        groups: &'a [String],
    ) -> BoxFuture<'a, ByGroup<GroupDescription>> {
        Box::pin(async move {
            let request = |_, groups| ShareGroupDescribeRequest::default().with_group_ids(groups);
            let read = |response: ShareGroupDescribeResponse, node: &Node| {
                let groups = response.groups.iter();
                groups
                    .map(|group| (group.group_id.to_string(), share_group(group, node)))
                    .collect()
            };
            self.call_coordinators(ANY_VERSION, groups, request, read).await
        })
    }

    /// Removes members from a classic or consumer group. A member that has already left is no failure.
    pub async fn remove_members(&self, group: &str, members: &[GroupMember]) -> ClusterResult<()> {
        let identity = |member: &GroupMember| match &member.instance_id {
            Some(id) => MemberIdentity::default().with_group_instance_id(Some(text(id))),
            None => MemberIdentity::default().with_member_id(text(&member.member_id)),
        };
        let request = |_| {
            LeaveGroupRequest::default()
                .with_group_id(GroupId(text(group)))
                .with_members(members.iter().map(identity).collect())
        };
        let read = |response: LeaveGroupResponse| {
            check(response.error_code, None)?;
            if response.members.len() < members.len() {
                return Err(ClusterError::left_out("some of the members"));
            }
            let codes = response.members.iter().map(|member| member.error_code);
            let mut codes = codes.filter(|code| *code != ErrorCode::UnknownMemberId.code());
            codes.try_for_each(|code| check(code, None))
        };
        self.call_coordinator(ANY_VERSION, group, request, read).await
    }
}

fn has_failed_with(result: &ClusterResult<GroupDescription>, code: ErrorCode) -> bool {
    result.as_ref().is_err_and(|error| error.code() == code)
}

fn is_not_found(result: &ClusterResult<GroupDescription>) -> bool {
    has_failed_with(result, ErrorCode::GroupIdNotFound)
}

fn partitions_of<'a>(topics: impl Iterator<Item = (&'a str, &'a Vec<i32>)>) -> BTreeSet<TopicPartition> {
    let partitions = topics.flat_map(|(name, indexes)| {
        let name = Arc::<str>::from(name);
        indexes
            .iter()
            .map(move |index| TopicPartition::new(name.clone(), *index))
    });
    partitions.collect()
}

fn consumer_group(
    group: &consumer_group_describe_response::DescribedGroup,
    coordinator: &Node,
) -> ClusterResult<GroupDescription> {
    check(group.error_code, group.error_message.as_ref())?;
    let partitions = |assignment: &consumer_group_describe_response::Assignment| {
        let topics = assignment.topic_partitions.iter();
        partitions_of(topics.map(|topic| (topic.topic_name.as_str(), &topic.partitions)))
    };
    let members = group.members.iter().map(|member| GroupMember {
        member_id: member.member_id.to_string(),
        instance_id: member.instance_id.as_ref().map(ToString::to_string),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        epoch: Some(member.member_epoch),
        subscription: (member.subscribed_topic_names.iter().map(|name| name.as_str()))
            .chain(member.subscribed_topic_regex.as_deref())
            .filter(|name| !name.is_empty())
            .map(str::to_owned)
            .collect(),
        assignment: partitions(&member.assignment),
        target_assignment: Some(partitions(&member.target_assignment)),
        is_upgraded: (member.member_type >= 0).then_some(member.member_type == CONSUMER_MEMBER_TYPE),
        metadata: Bytes::new(),
    });
    Ok(GroupDescription {
        state: group.group_state.to_string(),
        coordinator: coordinator.clone(),
        protocol_type: "consumer".to_owned(),
        assignor: group.assignor_name.to_string(),
        group_epoch: Some(group.group_epoch),
        assignment_epoch: Some(group.assignment_epoch),
        members: members.collect(),
    })
}

fn classic_group(
    group: &describe_groups_response::DescribedGroup,
    coordinator: &Node,
) -> ClusterResult<GroupDescription> {
    check(group.error_code, group.error_message.as_ref())?;
    let members = group.members.iter().map(|described| {
        let mut member = GroupMember {
            member_id: described.member_id.to_string(),
            instance_id: described.group_instance_id.as_ref().map(ToString::to_string),
            client_id: described.client_id.to_string(),
            host: described.client_host.to_string(),
            metadata: described.member_metadata.clone(),
            ..GroupMember::default()
        };
        if is_consumer_protocol(&group.protocol_type) && !described.member_assignment.is_empty() {
            member.assignment = classic_assignment(&member.member_id, &described.member_assignment)?;
            let topics = embedded_protocol::subscribed_topics(&member.metadata).unwrap_or_default();
            let names = topics.iter().filter(|name| name.len() <= TOPIC_NAME_BYTES_MAX);
            member.subscription = names.map(ToString::to_string).collect();
        }
        Ok(member)
    });
    Ok(GroupDescription {
        state: group.group_state.to_string(),
        coordinator: coordinator.clone(),
        protocol_type: group.protocol_type.to_string(),
        assignor: group.protocol_data.to_string(),
        group_epoch: None,
        assignment_epoch: None,
        members: members.collect::<ClusterResult<_>>()?,
    })
}

fn classic_assignment(member_id: &str, bytes: &Bytes) -> ClusterResult<BTreeSet<TopicPartition>> {
    let malformed = || ClusterError::Invalid(format!("The assignment of {member_id} is malformed."));
    let assignment = embedded_protocol::assignment(bytes).map_err(|_| malformed())?;
    let topics = assignment.assigned_partitions.iter();
    // No broker has checked these bytes. An overlong name is refused, because it would be printed once for
    // each of its partitions.
    if topics
        .clone()
        .any(|entry| entry.topic.len() > TOPIC_NAME_BYTES_MAX)
    {
        return Err(malformed());
    }
    Ok(partitions_of(
        topics.map(|entry| (entry.topic.as_str(), &entry.partitions)),
    ))
}

fn share_group(
    group: &share_group_describe_response::DescribedGroup,
    coordinator: &Node,
) -> ClusterResult<GroupDescription> {
    check(group.error_code, group.error_message.as_ref())?;
    let members = group.members.iter().map(|member| {
        let topics = member.assignment.topic_partitions.iter();
        GroupMember {
            member_id: member.member_id.to_string(),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            epoch: Some(member.member_epoch),
            subscription: (member.subscribed_topic_names.iter().map(|name| name.to_string())).collect(),
            assignment: partitions_of(topics.map(|topic| (topic.topic_name.as_str(), &topic.partitions))),
            ..GroupMember::default()
        }
    });
    Ok(GroupDescription {
        state: group.group_state.to_string(),
        coordinator: coordinator.clone(),
        protocol_type: "share".to_owned(),
        assignor: group.assignor_name.to_string(),
        group_epoch: Some(group.group_epoch),
        assignment_epoch: Some(group.assignment_epoch),
        members: members.collect(),
    })
}
