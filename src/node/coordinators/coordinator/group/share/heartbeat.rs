//! ShareGroupHeartbeat on one shard: a member joins, stays or leaves. Pure.
//!
//! A heartbeat updates the member, raises the group epoch if anything has changed, computes a new target if
//! one is due, and gives the member its target at once.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use uuid::Uuid;

use super::assignor::ShareGroupSpec;
use super::group::{ShareGroup, ShareMember};
use super::records;
use crate::group::assignor::{MemberSpec, TopicPartitions};
use crate::group::config::GroupSettings;
use crate::group::kind::ReplayedKind;
use crate::group::membership::assignor_slot::AssignorSlot;
use crate::group::membership::metadata_hash::TopicHashes;
use crate::group::membership::{JOIN_GROUP_MEMBER_EPOCH, LEAVE_GROUP_MEMBER_EPOCH};
use crate::group::records::GroupRecord;
use crate::group::shard::groups::{GroupVariant, wrong_kind};
use crate::group::shard::{GroupOutcome, GroupShard};
use crate::group::{NameCounts, count_names, owned};
use crate::runtime::OperationContext;
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::share_group_heartbeat_response::{
    Assignment, TopicPartitions as AssignedTopic,
};
use kavka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// A member that waits for partitions is told to come back early, but not earlier than this.
const SHORT_INTERVAL_MS: i64 = 100;

/// The last argument of `count_names`, which keeps the number of subscribers of each topic.
const COUNT_IN: bool = true;
const COUNT_OUT: bool = false;

#[derive(Debug, Clone)]
pub struct Heartbeat {
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub request: ShareGroupHeartbeatRequest,
}

#[derive(Debug)]
pub struct HeartbeatResult {
    pub response: ShareGroupHeartbeatResponse,
    /// True if the state of a subscribed partition has to be initialized.
    pub(crate) lacks_state: bool,
    pub(crate) has_new_epoch: bool,
}

fn check_member_epoch(member: &ShareMember, epoch: i32) -> Result<(), ApiError> {
    let (known, previous) = (member.member_epoch, member.previous_member_epoch);
    let fault = if epoch > known {
        format!("greater member epoch ({epoch}) than the one known by the group coordinator ({known})")
    } else if epoch < known && epoch != previous {
        // The previous epoch is accepted, because the response with the present one may have been lost.
        format!(
            "smaller member epoch ({epoch}) than the one known by the group coordinator ({known}), and it does \
             not match the previous member epoch ({previous})"
        )
    } else {
        return Ok(());
    };
    let message = format!(
        "The share group member has a {fault}. The member must abandon all its partitions and rejoin."
    );
    Err(ApiError::new(ErrorCode::FencedMemberEpoch, message))
}

fn response_for(member_id: &StrBytes, member_epoch: i32) -> ShareGroupHeartbeatResponse {
    ShareGroupHeartbeatResponse::default()
        .with_error_message(None)
        .with_member_id(Some(member_id.clone()))
        .with_member_epoch(member_epoch)
}

fn assignment_of(partitions: &TopicPartitions) -> Assignment {
    let topics = partitions.iter().map(|(topic_id, partitions)| {
        AssignedTopic::default()
            .with_topic_id(*topic_id)
            .with_partitions(partitions.iter().copied().collect())
    });
    Assignment::default().with_topic_partitions(topics.collect())
}

impl GroupShard {
    pub(super) fn share_group_heartbeat(
        &mut self,
        context: &OperationContext,
        heartbeat: &Heartbeat,
    ) -> Result<GroupOutcome<HeartbeatResult>, ApiError> {
        let request = &heartbeat.request;
        let (group_id, member_id) = (&request.group_id.0, &request.member_id);
        if request.member_epoch == LEAVE_GROUP_MEMBER_EPOCH {
            let removal = self.remove_share_member(group_id, member_id)?;
            return Ok(removal.map(|()| HeartbeatResult {
                response: response_for(member_id, LEAVE_GROUP_MEMBER_EPOCH),
                lacks_state: false,
                has_new_epoch: false,
            }));
        }
        let is_joining = request.member_epoch == JOIN_GROUP_MEMBER_EPOCH;
        let group = match self.groups.get(group_id) {
            Some(group) => ShareGroup::of(group).ok_or_else(|| wrong_kind::<ShareGroup>(group_id))?,
            // This group serves only the present heartbeat. The shard gets its own from the records.
            None if is_joining => &ShareGroup::new(owned(group_id)),
            None => {
                let message = format!("Share group {group_id} not found.");
                return Err(ApiError::new(ErrorCode::GroupIdNotFound, message));
            }
        };
        let max_size = self.config.share.max_size;
        // A share group has no static members, so there is no instance id.
        if !group.has_room_for(member_id, None, max_size) {
            let message = format!("The share group has reached its maximum capacity of {max_size} members.");
            return Err(ApiError::new(ErrorCode::GroupMaxSizeReached, message));
        }
        if !is_joining {
            check_member_epoch(group.known_member(member_id)?, request.member_epoch)?;
        }
        let operation = HeartbeatOperation {
            group,
            image: &self.image,
            settings: self.config.share.of_group(group_id, &self.image),
            now_ms: context.now_ms,
            topic_hashes: &mut self.topic_hashes,
            assignor_slot: &mut self.assignor_slot,
            records: Vec::new(),
        };
        operation.run(heartbeat)
    }

    /// The member's session timer stays, since it must still fire if these records cannot be written.
    pub(super) fn remove_share_member(
        &mut self,
        group_id: &StrBytes,
        member_id: &StrBytes,
    ) -> Result<GroupOutcome<()>, ApiError> {
        let group = self.known_group::<ShareGroup>(group_id)?;
        let member = group.known_member(member_id)?;
        let mut topics = group.subscribed_topics().clone();
        count_names(&mut topics, member.subscribed_topic_names.iter(), COUNT_OUT);
        let (group_epoch, is_last) = (group.group_epoch().saturating_add(1), group.len() == 1);
        let mut records = Vec::from(records::member_tombstones(group_id, member_id));
        let metadata_hash = self.topic_hashes.group_hash(&topics, &self.image);
        records.push(records::group_epoch(group_id, group_epoch, metadata_hash));
        // An empty group needs no assignor. The timestamp 0 lets its next assignment follow at once.
        if is_last {
            records.push(records::target_metadata(group_id, group_epoch, 0));
        }
        Ok(GroupOutcome::with_records(records, ()))
    }
}

/// The heartbeat of a member that may join or stay.
struct HeartbeatOperation<'a> {
    group: &'a ShareGroup,
    image: &'a MetadataImage,
    settings: GroupSettings,
    now_ms: i64,
    topic_hashes: &'a mut TopicHashes,
    assignor_slot: &'a mut AssignorSlot,
    records: Vec<GroupRecord>,
}

impl HeartbeatOperation<'_> {
    fn run(mut self, heartbeat: &Heartbeat) -> Result<GroupOutcome<HeartbeatResult>, ApiError> {
        let (group, request) = (self.group, &heartbeat.request);
        let before = group.member_or_new(&request.member_id);
        let mut member = self.update_member(&before, heartbeat);
        let mut topics = Cow::Borrowed(group.subscribed_topics());
        let has_new_subscription = member.subscribed_topic_names != before.subscribed_topic_names;
        if has_new_subscription {
            count_names(topics.to_mut(), before.subscribed_topic_names.iter(), COUNT_OUT);
            count_names(topics.to_mut(), member.subscribed_topic_names.iter(), COUNT_IN);
        }
        let has_unassigned = group.has_unassigned_partitions(&topics, self.image);
        // Only a new group epoch leads to a new target. A partition that has just got its state changes no
        // subscription and no metadata, so it has to raise the epoch itself, unless a target is pending.
        let is_target_pending = group.assignment_epoch() < group.group_epoch();
        let must_raise_epoch = has_new_subscription || (has_unassigned && !is_target_pending);
        let group_epoch = self.update_group_epoch(&topics, must_raise_epoch);

        // Partitions that nobody reads do not wait for the assignment interval.
        let interval_ms = if has_unassigned {
            0
        } else {
            self.settings.assignment_interval_ms
        };
        let (target_epoch, target) = match group.is_assignment_due(group_epoch, interval_ms, self.now_ms) {
            true => (group_epoch, self.next_target(group_epoch, &member)?),
            false => (group.assignment_epoch(), group.target(&member.member_id)),
        };
        let has_new_epoch = group_epoch != group.group_epoch();
        // A new group epoch counts even if the target is postponed, because the member may have unsubscribed
        // from topics of its present target.
        if has_new_epoch || member.member_epoch != target_epoch {
            self.reconcile(&mut member, target_epoch, &target);
        }

        let lacks_state = group.lacks_state(&topics, self.image);
        let mut response = response_for(&member.member_id, member.member_epoch);
        let is_target_postponed = target_epoch < group_epoch;
        response.heartbeat_interval_ms = self.heartbeat_interval_ms(lacks_state, is_target_postponed);
        // A member sends its subscription again whenever it is unsure of the last response, so it then gets
        // its assignment even if that is unchanged.
        if request.subscribed_topic_names.is_some() || member.assigned != before.assigned {
            response.assignment = Some(assignment_of(&member.assigned));
        }
        let session = group.session_deadline(&member.member_id, self.settings);
        let result = HeartbeatResult {
            response,
            lacks_state,
            has_new_epoch,
        };
        Ok(GroupOutcome::with_records(self.records, result).with_effects([session]))
    }

    /// Returns the member with the fields of the heartbeat, and writes its record if that changes it.
    fn update_member(&mut self, before: &ShareMember, heartbeat: &Heartbeat) -> ShareMember {
        let mut member = before.clone();
        member.client_id = heartbeat.client_id.clone();
        member.client_host = heartbeat.client_host.clone();
        if let Some(rack_id) = &heartbeat.request.rack_id {
            member.rack_id = Some(rack_id.clone());
        }
        if let Some(names) = &heartbeat.request.subscribed_topic_names {
            member.subscribed_topic_names = Arc::new(names.iter().map(|name| name.0.clone()).collect());
        }
        if member != *before {
            self.records
                .push(records::member_metadata(self.group.group_id(), &member));
        }
        member
    }

    /// Returns the group epoch, which rises if `must_raise` or if the hash of the topics' metadata has
    /// changed. Without `must_raise`, that hash is computed again only when it has expired.
    fn update_group_epoch(&mut self, topics: &NameCounts, must_raise: bool) -> i32 {
        let (group, mut group_epoch) = (self.group, self.group.group_epoch());
        if must_raise || group.has_metadata_expired(self.now_ms) {
            let metadata_hash = self.topic_hashes.group_hash(topics, self.image);
            if must_raise || metadata_hash != group.metadata_hash() {
                group_epoch = group_epoch.saturating_add(1);
                self.records
                    .push(records::group_epoch(group.group_id(), group_epoch, metadata_hash));
            }
            group.set_refreshed(self.now_ms, group_epoch);
        }
        group_epoch
    }

    fn topic_ids_of(&self, member: &ShareMember) -> BTreeSet<Uuid> {
        let names = member.subscribed_topic_names.iter();
        names.filter_map(|name| self.image.topics.id_of(name)).collect()
    }

    /// The assignor's input, as if `updated` were in the group already.
    fn group_spec(&self, updated: &ShareMember) -> ShareGroupSpec {
        // Most members have the same subscription, so its topic ids are looked up only once.
        let mut known: HashMap<&BTreeSet<StrBytes>, Arc<BTreeSet<Uuid>>> = HashMap::new();
        let mut spec = ShareGroupSpec::default();
        for (member, target) in self.group.members_with(updated) {
            let topic_ids = known
                .entry(&member.subscribed_topic_names)
                .or_insert_with(|| Arc::new(self.topic_ids_of(member)));
            let member_spec = MemberSpec {
                instance_id: None,
                subscribed_topic_ids: topic_ids.clone(),
                assignment: target.cloned().unwrap_or_default(),
            };
            spec.members.insert(member.member_id.clone(), member_spec);
        }
        for topic_id in known.values().flat_map(|topic_ids| topic_ids.iter()) {
            if let Some(topic) = self.group.state_partitions().initialized.get(topic_id) {
                spec.assignable
                    .entry(*topic_id)
                    .or_insert_with(|| topic.partitions.clone());
            }
        }
        spec
    }

    /// Runs the assignor, writes the targets that have changed, and returns the target of `updated`.
    fn next_target(
        &mut self,
        group_epoch: i32,
        updated: &ShareMember,
    ) -> Result<Arc<TopicPartitions>, ApiError> {
        let (group, group_id) = (self.group, self.group.group_id());
        let spec = self.group_spec(updated);
        // For a large group this can fail, to have the assignor run on another thread. The heartbeat is then
        // repeated with the result.
        let assignment = self.assignor_slot.assign(spec)?;
        for (member_id, target) in &assignment {
            if group.targets().get(member_id) != Some(target) {
                self.records.push(records::target(group_id, member_id, target));
            }
        }
        self.records
            .push(records::target_metadata(group_id, group_epoch, self.now_ms));
        Ok(assignment.get(&updated.member_id).cloned().unwrap_or_default())
    }

    /// Gives the member its target. A target that waits for the assignment interval may have topics that the
    /// member has given up, and those are left out.
    fn reconcile(&mut self, member: &mut ShareMember, target_epoch: i32, target: &TopicPartitions) {
        let (subscribed, mut assigned) = (self.topic_ids_of(member), target.clone());
        assigned.retain(|topic_id, _| subscribed.contains(topic_id));
        if member.member_epoch == target_epoch && *member.assigned == assigned {
            return;
        }
        if member.member_epoch != target_epoch {
            member.previous_member_epoch = std::mem::replace(&mut member.member_epoch, target_epoch);
        }
        member.assigned = Arc::new(assigned);
        self.records
            .push(records::current_assignment(self.group.group_id(), member));
    }

    /// The usual interval, or less if the member can expect new partitions sooner.
    fn heartbeat_interval_ms(&self, lacks_state: bool, is_target_postponed: bool) -> i32 {
        let usual_ms = self.settings.heartbeat_interval_ms;
        let wanted_ms = if lacks_state {
            SHORT_INTERVAL_MS
        } else if is_target_postponed {
            let last_ms = self.group.assignment_timestamp_ms();
            let due_ms = last_ms.saturating_add(self.settings.assignment_interval_ms);
            due_ms.saturating_sub(self.now_ms).max(SHORT_INTERVAL_MS)
        } else {
            usual_ms
        };
        i32::try_from(wanted_ms.min(usual_ms)).unwrap_or(i32::MAX)
    }
}

#[cfg(test)]
#[path = "heartbeat_test.rs"]
mod heartbeat_test;
