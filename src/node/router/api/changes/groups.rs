//! The changes of groups and of their offsets. What members do in their own group is no change.

use bytes::Bytes;

use super::{codes_by, codes_by_topic, on, partition_codes};
use crate::pipeline::auditing::{Audited, DeedTarget, Deeds};
use kavka_activity::trail::SET_OFFSETS;
use kavka_concepts::activity::changes::ResourceKind::Group;
use kavka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DeleteShareGroupOffsetsRequest, OffsetCommitRequest,
    OffsetDeleteRequest,
};
use kavka_protocol::{Request, layout};

const DELETE_OFFSETS: &str = "delete offsets";

impl Audited for OffsetCommitRequest {
    /// The coordinator takes a generation of 0 or more only from a member. A negative one is that of a reset,
    /// but also that of a consumer that assigns its partitions itself.
    fn may_change(version: i16, body: &Bytes) -> bool {
        let sign = || {
            body.get(layout::request(Self::KEY)?.position_of("GenerationIdOrMemberEpoch", version, body)?)
        };
        sign().is_none_or(|byte| byte.cast_signed() < 0)
    }

    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let names = Vec::from_iter(
            response
                .topics
                .iter()
                .map(|it| deeds.topic_name(&it.name, it.topic_id)),
        );
        let codes = codes_by_topic(response.topics.iter().zip(&names).map(|(topic, name)| {
            let partitions = topic.partitions.iter();
            (&**name, partitions.map(|it| (it.partition_index, it.error_code)))
        }));
        for topic in &self.topics {
            let name = deeds.topic_name(&topic.name, topic.topic_id);
            let offsets = topic
                .partitions
                .iter()
                .map(|it| (it.partition_index, it.committed_offset));
            deeds.add_partitions(
                SET_OFFSETS,
                DeedTarget(Group, &self.group_id, Some(&name)),
                offsets,
                &codes,
            );
        }
    }
}

impl Audited for OffsetDeleteRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        deeds.overall_code = response.error_code;
        let codes = partition_codes!(response.topics, name);
        for topic in &self.topics {
            let target = DeedTarget(Group, &self.group_id, Some(&topic.name));
            let partitions = topic
                .partitions
                .iter()
                .map(|it| (it.partition_index, super::DELETED));
            deeds.add_partitions(DELETE_OFFSETS, target, partitions, &codes);
        }
    }
}

impl Audited for DeleteGroupsRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        let codes = codes_by(response.results.iter().map(|it| (&it.group_id, it.error_code)));
        for group in &self.groups_names {
            deeds.add("delete group", on(Group, group), [], codes.get(group));
        }
    }
}

impl Audited for AlterShareGroupOffsetsRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        deeds.overall_code = response.error_code;
        let codes = partition_codes!(response.responses, topic_name);
        for topic in &self.topics {
            let target = DeedTarget(Group, &self.group_id, Some(&topic.topic_name));
            let offsets = topic
                .partitions
                .iter()
                .map(|it| (it.partition_index, it.start_offset));
            deeds.add_partitions(SET_OFFSETS, target, offsets, &codes);
        }
    }
}

impl Audited for DeleteShareGroupOffsetsRequest {
    fn report(&self, response: &Self::Response, deeds: &mut Deeds) {
        deeds.overall_code = response.error_code;
        let codes = codes_by(
            response
                .responses
                .iter()
                .map(|it| (&it.topic_name, it.error_code)),
        );
        for topic in &self.topics {
            let target = DeedTarget(Group, &self.group_id, Some(&topic.topic_name));
            deeds.add(DELETE_OFFSETS, target, [], codes.get(&topic.topic_name));
        }
    }
}
