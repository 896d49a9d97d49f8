//! Converts a consumer group whose remaining members all use the classic protocol into a classic group. Pure.
//!
//! The group epoch becomes the generation, and each member's target becomes its assignment.

use std::collections::HashSet;
use std::sync::Arc;

use super::embedded_protocol as embedded;
use crate::group::classic::ClassicOperation;
use crate::group::classic::group::{ClassicGroup, ClassicGroupMember};
use crate::group::config::GroupConfig;
use crate::group::consumer::group::ConsumerGroup;
use crate::group::consumer::member::ConsumerMember;
use crate::group::consumer::records;
use crate::group::membership::deadlines::cancel_deadlines;
use crate::group::records::GroupRecord;
use crate::group::shard::groups::Group;
use crate::group::shard::{GroupOutcome, GroupShard};
use crate::runtime::OperationContext;
use kavka_metadata::MetadataImage;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_telemetry::info;

/// True if the group should be downgraded when the members in `leaving` are removed.
pub(crate) fn may_downgrade_without(
    group: &ConsumerGroup,
    leaving: &[Arc<ConsumerMember>],
    config: &GroupConfig,
) -> bool {
    let staying = group.len() - leaving.len();
    group.all_use_classic_protocol_except(leaving) && staying > 0 && may_downgrade(group, staying, config)
}

/// True if the group should be downgraded when the static member `replaced` returns with the classic
/// protocol. That requires `replaced` to be the last member of the consumer protocol.
pub(crate) fn may_downgrade_with_replaced(
    group: &ConsumerGroup,
    replaced: &Arc<ConsumerMember>,
    config: &GroupConfig,
) -> bool {
    !replaced.uses_classic_protocol()
        && group.all_use_classic_protocol_except(std::slice::from_ref(replaced))
        && may_downgrade(group, group.len(), config)
}

/// True if the settings allow a downgrade to a classic group with this many members. Logs why if they do not.
fn may_downgrade(group: &ConsumerGroup, members: usize, config: &GroupConfig) -> bool {
    let why_not = if !config.consumer_group_migration_policy.downgrade {
        "the online downgrade is disabled"
    } else if members > config.group_max_size {
        "its group size is greater than classic group max size"
    } else {
        return true;
    };
    info!(group = %group.group_id(), why_not, "a consumer group cannot become a classic group");
    false
}

impl GroupShard {
    /// Replaces the group by a classic one without the members in `leaving`. A static member in `joining`
    /// takes the place of its instance. With a `rebalance_reason`, the new group starts a rebalance.
    ///
    /// This puts the classic group into the shard directly. So the outcome's records are only written to the
    /// log, and not replayed into the shard, as for every classic group.
    pub fn downgrade(
        &mut self,
        context: &OperationContext,
        group_id: &StrBytes,
        leaving: &[Arc<ConsumerMember>],
        joining: Option<&ConsumerMember>,
        rebalance_reason: Option<&str>,
    ) -> Result<GroupOutcome<()>, ApiError> {
        let group = self.known_consumer_group(group_id)?;
        let replaced = joining.and_then(|joining| group.static_member(joining.instance_id.as_ref()?));
        let gone: HashSet<_> = leaving
            .iter()
            .chain(replaced)
            .map(|gone| &gone.member_id)
            .collect();
        let all = group.members().values().map(|member| &**member);
        let mut members = Vec::from_iter(all.filter(|member| !gone.contains(&member.member_id)));
        members.extend(joining);
        let mut classic = Box::new(ClassicGroup::new(group_id.clone(), context.now_ms));
        classic.adopt_consumers(group.group_epoch(), members.iter().copied().map(classic_member));
        assign_targets(&mut classic, group, &members, &self.image)?;

        // The consumer group's records and timers go, and those of the classic group take their place. Say
        // that a static member with the id A is `joining` with the id B. `group` still shows A, but the
        // caller puts records that replace A by B before these. So the tombstones must name B.
        let renamed = match (replaced, joining) {
            (Some(old), Some(new)) => Some((&old.member_id, &new.member_id)),
            _ => None,
        };
        let mut written = records::group_tombstones(group, renamed);
        written.push(GroupRecord::group_metadata(&classic, &classic.assignments()));
        let member_ids = group.members().keys();
        let mut outcome = GroupOutcome::with_records(written, ())
            .with_effects(member_ids.flat_map(|member_id| cancel_deadlines(group_id, member_id)));
        let started = ClassicOperation::new(&mut classic, &self.config, context).activate(rebalance_reason);
        outcome.effects.extend(started);
        outcome.replay = false;
        self.set_group(context.next_offset, group_id, Some(Group::Classic(classic)));
        info!(group = %group_id, "converted a consumer group to a classic group");
        Ok(outcome)
    }
}

/// Gives each of the `members` its target in `group` as its assignment in `classic`. The assignment is
/// encoded in the version of the embedded protocol that the member's subscription has.
fn assign_targets(
    classic: &mut ClassicGroup,
    group: &ConsumerGroup,
    members: &[&ConsumerMember],
    image: &MetadataImage,
) -> Result<(), ApiError> {
    let protocol = classic.protocol_name().cloned().unwrap_or_default();
    for &member in members {
        if let Some(converted) = classic.member_mut(&member.member_id) {
            let target = group.target_of(member);
            let subscription = converted.metadata(&protocol).unwrap_or_default();
            converted.assignment = kavka_concepts::embedded_protocol::version(&subscription)
                .and_then(|version| embedded::serialize_assignment(&target, version, image))
                .map_err(|_| cannot_downgrade(group.group_id()))?;
        }
    }
    Ok(())
}

fn cannot_downgrade(group_id: &StrBytes) -> ApiError {
    let why_not = "the embedded consumer protocol is malformed";
    info!(group = %group_id, why_not, "a consumer group cannot become a classic group");
    let text = format!("Cannot downgrade the classic group {group_id}: the consumer protocol is malformed.");
    ApiError::new(ErrorCode::GroupIdNotFound, text)
}

fn classic_member(member: &ConsumerMember) -> ClassicGroupMember {
    let classic = member.classic.as_deref();
    ClassicGroupMember {
        member_id: member.member_id.clone(),
        group_instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        session_timeout_ms: classic.map_or(0, |classic| classic.session_timeout_ms),
        protocols: classic.map_or(Vec::new(), |classic| classic.protocols.clone()),
        // The member consumes these partitions until it rejoins. If the group is upgraded again before that,
        // they must not go to another member.
        held: Some(member.held_partitions()),
        ..Default::default()
    }
}
