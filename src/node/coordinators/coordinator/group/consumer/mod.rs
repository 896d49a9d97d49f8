//! The consumer group protocol (KIP-848), in which the coordinator computes the assignment. Pure.
//!
//! A ConsumerGroupHeartbeat passes `service`, which validates it, and this file, which finds or creates its
//! group. The request then goes to `leave` or to `heartbeat`. `heartbeat` uses `regexes`,
//! `target_assignment` and `current_assignment`. `group`, `member` and `records` hold a group's data, and
//! `kind` shows that data to the shard.

mod current_assignment;
mod describe;
pub mod group;
pub mod heartbeat;
mod kind;
mod leave;
pub mod member;
pub mod records;
mod regexes;
mod service;
mod target_assignment;

use self::group::ConsumerGroup;
use self::heartbeat::{HeartbeatClient, heartbeat_error};
use super::classic::fail_parked_requests;
use super::config::{GroupConfig, GroupSettings};
use super::kind::ReplayedKind;
use super::membership::assignor_slot::AssignorSlot;
use super::membership::metadata_hash::TopicHashes;
use super::membership::{JOIN_GROUP_MEMBER_EPOCH, LEAVE_GROUP_MEMBER_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH};
use super::migration::upgrade::{upgrade, validate_upgrade};
use super::offsets::starts::Reviews;
use super::owned;
use super::records::GroupRecord;
use super::shard::groups::{Group, wrong_kind};
use super::shard::{GroupEffect, GroupOutcome, GroupShard};
use crate::runtime::OperationContext;
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// One request or timer at work on a consumer group. It only reads the group and collects records and timers.
/// The group changes afterwards, when the runtime replays those records.
pub(crate) struct ConsumerOperation<'a> {
    pub group: &'a ConsumerGroup,
    pub config: &'a GroupConfig,
    pub image: &'a MetadataImage,
    settings: GroupSettings,
    hashes: &'a mut TopicHashes,
    assignor_slot: &'a mut AssignorSlot,
    reviews: &'a mut Reviews,
    /// The metadata offset of the latest topic creation. Patterns that were resolved before it are stale.
    new_topics_version: i64,
    now_ms: i64,
    records: Vec<GroupRecord>,
    effects: Vec<GroupEffect>,
}

impl ConsumerOperation<'_> {
    pub fn finish<T>(self, response: T) -> GroupOutcome<T> {
        GroupOutcome::with_records(self.records, response).with_effects(self.effects)
    }
}

impl GroupShard {
    pub fn consumer_group_heartbeat(
        &mut self,
        context: &OperationContext,
        client: &HeartbeatClient,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<GroupOutcome<ConsumerGroupHeartbeatResponse>, ApiError> {
        let group_id = owned(&request.group_id);
        if let LEAVE_GROUP_MEMBER_EPOCH | LEAVE_GROUP_STATIC_MEMBER_EPOCH = request.member_epoch {
            return self.consumer_group_leave(context, &group_id, request);
        }
        let is_joining = request.member_epoch == JOIN_GROUP_MEMBER_EPOCH;
        let mut replies = Vec::new();
        // If the heartbeat creates the group, or upgrades a classic group, then `creation` has the records
        // for that, and the new group as its response.
        let creation = match self.groups.get_mut(&group_id) {
            Some(Group::Consumer(_)) => None,
            None if is_joining => Some(GroupOutcome::of(ConsumerGroup::new(group_id.clone()))),
            Some(Group::Classic(classic)) if is_joining => {
                validate_upgrade(classic, &self.config)?;
                // The JoinGroup and SyncGroup requests that wait in the classic group are told to join again.
                // As in Kafka, that holds even if the upgrade then fails.
                replies = fail_parked_requests(classic, ErrorCode::RebalanceInProgress);
                // A large assignment is normally computed elsewhere, and this heartbeat is run again later.
                // But if members were just answered, the timers of the classic group would remove them during
                // that wait. So the assignor must then run at once.
                if !replies.is_empty() {
                    self.assignor_slot = AssignorSlot::Inline;
                }
                match upgrade(classic, &self.image, &mut self.topic_hashes) {
                    Ok(upgraded) => Some(upgraded),
                    Err(error) => return fail_with_replies(error, replies),
                }
            }
            Some(_) => return Err(wrong_kind::<ConsumerGroup>(&group_id)),
            None => {
                let message = format!("Consumer group {group_id} not found.");
                return Err(ApiError::new(ErrorCode::GroupIdNotFound, message));
            }
        };
        match self.run_consumer_heartbeat(context, client, request, &group_id, creation) {
            Ok(outcome) => Ok(outcome.with_effects(replies)),
            Err(error) => fail_with_replies(error, replies),
        }
    }

    fn run_consumer_heartbeat(
        &mut self,
        context: &OperationContext,
        client: &HeartbeatClient,
        request: &ConsumerGroupHeartbeatRequest,
        group_id: &StrBytes,
        creation: Option<GroupOutcome<ConsumerGroup>>,
    ) -> Result<GroupOutcome<ConsumerGroupHeartbeatResponse>, ApiError> {
        let (created, records, effects) = match creation {
            Some(creation) => (Some(creation.response), creation.records, creation.effects),
            None => (None, Vec::new(), Vec::new()),
        };
        let mut consumer = self.consumer_operation_on(created.as_ref(), group_id, context.now_ms)?;
        (consumer.records, consumer.effects) = (records, effects);
        let response = consumer.heartbeat(client, request)?;
        Ok(consumer.finish(response))
    }

    /// Begins an operation on an existing group. It gathers records and effects until `finish`.
    pub(crate) fn consumer_operation(
        &mut self,
        group_id: &StrBytes,
        now_ms: i64,
    ) -> Result<ConsumerOperation<'_>, ApiError> {
        self.consumer_operation_on(None, group_id, now_ms)
    }

    /// Begins an operation on the group with this id, or on `created`, whose records are not replayed yet.
    fn consumer_operation_on<'a>(
        &'a mut self,
        created: Option<&'a ConsumerGroup>,
        group_id: &StrBytes,
        now_ms: i64,
    ) -> Result<ConsumerOperation<'a>, ApiError> {
        let group = match (created, self.groups.get(group_id)) {
            (Some(group), _) => group,
            (None, Some(Group::Consumer(group))) => group,
            (None, _) => return Err(wrong_kind::<ConsumerGroup>(group_id)),
        };
        Ok(ConsumerOperation {
            group,
            config: &self.config,
            image: &self.image,
            settings: self.config.of_group(group_id, &self.image),
            hashes: &mut self.topic_hashes,
            assignor_slot: &mut self.assignor_slot,
            reviews: &mut self.reviews,
            new_topics_version: self.new_topics_version,
            now_ms,
            records: Vec::new(),
            effects: Vec::new(),
        })
    }

    pub(crate) fn known_consumer_group(&self, group_id: &StrBytes) -> Result<&ConsumerGroup, ApiError> {
        self.known_group(group_id)
    }
}

/// An `Err` cannot carry replies to other requests. So if there are any, the error travels as a response.
fn fail_with_replies(
    error: ApiError,
    replies: Vec<GroupEffect>,
) -> Result<GroupOutcome<ConsumerGroupHeartbeatResponse>, ApiError> {
    if replies.is_empty() {
        return Err(error);
    }
    Ok(GroupOutcome::of(heartbeat_error(&error)).with_effects(replies))
}
