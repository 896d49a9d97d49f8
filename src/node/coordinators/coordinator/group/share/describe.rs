//! ShareGroupDescribe on one shard. Pure.

use super::assignor::ASSIGNOR_NAME;
use super::group::{ShareGroup, ShareMember};
use crate::group::kind::GroupKind;
use crate::group::shard::GroupShard;
use kavka_metadata::MetadataImage;
use kavka_protocol::StrBytes;
use kavka_protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use kavka_protocol::messages::{GroupId, TopicName};

impl GroupShard {
    pub(super) fn describe_share_group(&self, group_id: &StrBytes) -> DescribedGroup {
        let described = DescribedGroup::default().with_group_id(GroupId(group_id.clone()));
        let group = match self.known_group::<ShareGroup>(group_id) {
            Ok(group) => group,
            Err(error) => {
                return described
                    .with_error_code(error.code.code())
                    .with_error_message(error.message.map(StrBytes::from_string));
            }
        };
        let members = group
            .members()
            .values()
            .map(|member| describe_member(member, &self.image));
        described
            .with_group_state(StrBytes::from_static_str(group.state_name()))
            .with_group_epoch(group.group_epoch())
            .with_assignment_epoch(group.assignment_epoch())
            .with_assignor_name(StrBytes::from_static_str(ASSIGNOR_NAME))
            .with_members(members.collect())
    }
}

/// Deleted topics are left out of the assignment.
fn describe_member(member: &ShareMember, image: &MetadataImage) -> Member {
    let topics = member.assigned.iter().filter_map(|(topic_id, partitions)| {
        let name = StrBytes::from_string(image.topics.by_id(*topic_id)?.name.to_string());
        let topic = TopicPartitions::default()
            .with_topic_id(*topic_id)
            .with_topic_name(TopicName(name));
        Some(topic.with_partitions(partitions.iter().copied().collect()))
    });
    Member::default()
        .with_member_id(member.member_id.clone())
        .with_rack_id(member.rack_id.clone())
        .with_member_epoch(member.member_epoch)
        .with_client_id(member.client_id.clone())
        .with_client_host(member.client_host.clone())
        .with_subscribed_topic_names(
            member
                .subscribed_topic_names
                .iter()
                .cloned()
                .map(TopicName)
                .collect(),
        )
        .with_assignment(Assignment::default().with_topic_partitions(topics.collect()))
}
