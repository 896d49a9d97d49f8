//! ListGroups, DescribeGroups and DeleteGroups on one shard. Pure.
//!
//! Listing and describing show the latest state, which can include changes that are not committed yet.

use std::collections::HashSet;

use super::groups::Group;
use super::{GroupOutcome, GroupShard};
use crate::group::classic::group::ClassicGroup;
use crate::group::classic::group::ClassicGroupState::Stable;
use kavka_protocol::messages::GroupId;
use kavka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kavka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kavka_protocol::messages::list_groups_response::ListedGroup;
use kavka_protocol::{ErrorCode, StrBytes};

impl GroupShard {
    /// An empty filter matches every group. Filters ignore case. With `topics`, a group without members is
    /// left out if it keeps its offsets here and has none on these.
    pub fn list_groups(
        &self,
        states: &[StrBytes],
        types: &[StrBytes],
        topics: Option<&[StrBytes]>,
    ) -> Vec<ListedGroup> {
        let states: HashSet<String> = states
            .iter()
            .map(|name| name.to_lowercase().trim().into())
            .collect();
        let types: HashSet<String> = types.iter().map(|name| name.to_lowercase()).collect();
        let has_state =
            |group: &Group| states.is_empty() || states.contains(&group.state_name().to_lowercase());
        let has_type = |group: &Group| types.is_empty() || types.contains(group.type_name());
        let named = topics.into_iter().flatten();
        let committers: HashSet<_> = named.flat_map(|topic| self.offsets.groups_of(topic)).collect();
        let may_need_topics = |group_id, group: &Group| {
            topics.is_none()
                || group.member_count() > 0
                || !group.has_offsets()
                || committers.contains(group_id)
        };
        let listed = self.groups.iter().filter(|&(group_id, group)| {
            has_state(group) && has_type(group) && may_need_topics(group_id, group)
        });
        listed
            .map(|(group_id, group)| {
                ListedGroup::default()
                    .with_group_id(GroupId(group_id.clone()))
                    .with_protocol_type(group.protocol_type())
                    .with_group_state(StrBytes::from_static_str(group.state_name()))
                    .with_group_type(StrBytes::from_static_str(group.type_name()))
            })
            .collect()
    }

    /// `knows_group_id_not_found` is true from version 6. Before that, an unknown group is only called Dead.
    pub(crate) fn describe_group(
        &self,
        group_id: &StrBytes,
        knows_group_id_not_found: bool,
    ) -> DescribedGroup {
        let described = DescribedGroup::default().with_group_id(GroupId(group_id.clone()));
        let error = match self.known_group::<ClassicGroup>(group_id) {
            Ok(group) => return describe_classic(group, described),
            Err(error) => error,
        };
        let dead = described.with_group_state(StrBytes::from_static_str("Dead"));
        match knows_group_id_not_found {
            true => dead
                .with_error_code(error.code.code())
                .with_error_message(error.message.map(StrBytes::from_string)),
            false => dead,
        }
    }

    /// The tombstones of a large group take several batches. Those of its offsets go first, so that a
    /// failure in between leaves a group that can be deleted again. Apache Kafka cannot delete a group whose
    /// tombstones do not fit into one batch.
    pub fn delete_groups(&self, group_ids: &[StrBytes]) -> GroupOutcome<Vec<DeletableGroupResult>> {
        let (mut records, mut results) = (Vec::new(), Vec::new());
        let mut deleted = HashSet::new();
        for group_id in group_ids {
            let error = match self.deletable_group(group_id) {
                Ok(group) => {
                    // A request may name a group twice, but its tombstones are written only once.
                    let is_first_mention = deleted.insert(group_id);
                    if is_first_mention {
                        records.extend(self.note_tombstones(group_id));
                        records.extend(self.offsets.tombstones_of_group(group_id));
                        records.extend(group.tombstones());
                    }
                    ErrorCode::None
                }
                Err(error) => error,
            };
            let result = DeletableGroupResult::default().with_group_id(GroupId(group_id.clone()));
            results.push(result.with_error_code(error.code()));
        }
        GroupOutcome::splittable(records).map(|()| results)
    }

    fn deletable_group(&self, group_id: &StrBytes) -> Result<&Group, ErrorCode> {
        let group = self.groups.get(group_id).ok_or(ErrorCode::GroupIdNotFound)?;
        group.validate_deletion()?;
        Ok(group)
    }
}

fn describe_classic(group: &ClassicGroup, described: DescribedGroup) -> DescribedGroup {
    // Only a stable group shows its protocol, and its members' metadata for that protocol.
    let protocol = if group.is_in(Stable) {
        group.protocol_name()
    } else {
        None
    };
    let members = group.members().map(|member| {
        let metadata = protocol.and_then(|protocol| member.metadata(protocol));
        DescribedGroupMember::default()
            .with_member_id(member.member_id.clone())
            .with_group_instance_id(member.group_instance_id.clone())
            .with_client_id(member.client_id.clone())
            .with_client_host(member.client_host.clone())
            .with_member_metadata(metadata.unwrap_or_default())
            .with_member_assignment(member.assignment.clone())
    });
    described
        .with_group_state(StrBytes::from_static_str(group.state().name()))
        .with_protocol_type(group.protocol_type().cloned().unwrap_or_default())
        .with_protocol_data(protocol.cloned().unwrap_or_default())
        .with_members(members.collect())
}
