//! The ConsumerGroupHeartbeat of a member that joins or stays. Pure.
//!
//! 1. `find_member` identifies the sender and checks its epoch.
//! 2. `change_member` writes the member if it changed, and a new group epoch if the subscriptions did.
//! 3. `target_for` computes a new target assignment if the group epoch is ahead of it.
//! 4. `reconcile` moves the member one step towards its target.
//!
//! No request waits for another member: each one advances through its own heartbeats.
//!
//! These steps only read the group, and collect records and timers (`effects`). The group changes afterwards,
//! when the records are replayed.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::current_assignment::Reconciliation;
use super::group::is_homogeneous;
use super::member::{ConsumerMember, PartitionEpochs};
use super::target_assignment::subscribed_topic_ids;
use super::{ConsumerOperation, records};
use crate::group::assignor::{Assignor, TopicPartitions};
use crate::group::membership::{GroupMember, JOIN_GROUP_MEMBER_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH};
use crate::group::owned;
use crate::group::shard::groups::MemberClaim;
use kavka_protocol::messages::consumer_group_heartbeat_response::{
    Assignment, TopicPartitions as ResponseTopic,
};
use kavka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::Requester;
use kavka_telemetry::info;

/// The rebalance timeout of a request that leaves the field out.
const TIMEOUT_LEFT_OUT: i32 = -1;

/// The sender of a heartbeat.
#[derive(Debug, Clone)]
pub struct HeartbeatClient {
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    /// Becomes the member id if the request has none, which version 0 allows.
    pub new_member_id: StrBytes,
    /// The sender, for checks of its permissions. `None` means that it may describe every topic.
    pub requester: Option<Arc<Requester>>,
}

/// The group's subscriptions after a member's request.
pub(crate) struct SubscriptionChange {
    pub is_subscription_changed: bool,
    pub group_epoch: i32,
    /// Whether all members subscribe to the same topics. `None` means that this has not changed.
    pub is_homogeneous: Option<bool>,
}

/// As in Kafka, the response has no message if that is only the code's default text, or if the error is
/// UNKNOWN_SERVER_ERROR.
pub(crate) fn heartbeat_error(error: &ApiError) -> ConsumerGroupHeartbeatResponse {
    let message = error
        .telling_message()
        .map(|text| StrBytes::from_string(text.to_owned()));
    ConsumerGroupHeartbeatResponse::default()
        .with_error_code(error.code.code())
        .with_error_message(message)
        .with_member_id(None)
}

impl ConsumerOperation<'_> {
    pub fn heartbeat(
        &mut self,
        client: &HeartbeatClient,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, ApiError> {
        let instance_id = request.instance_id.as_ref().map(owned);
        self.check_capacity(&request.member_id, instance_id.as_ref())?;
        let member_id = match request.member_id.is_empty() {
            true => client.new_member_id.clone(),
            false => owned(&request.member_id),
        };
        let owned_partitions = reported_partitions(request);
        let owned_partitions = owned_partitions.as_ref();
        let sender = MemberClaim::new(&member_id, instance_id.as_ref(), request.member_epoch);
        let member = self.find_member(sender, owned_partitions)?;
        let updated = updated_member(&member, client, request);
        let change = self.change_member(&member, &updated, client.requester.as_ref())?;
        let target = self.target_for(&change, &member, &updated)?;
        let updated = self.reconcile(updated, target, &change, owned_partitions)?;
        self.effects
            .push(self.group.session_deadline(&updated.member_id, self.settings));

        let sends_assignment = request.member_epoch == JOIN_GROUP_MEMBER_EPOCH
            || is_full_request(request)
            || member.assigned != updated.assigned;
        Ok(ConsumerGroupHeartbeatResponse::default()
            .with_error_message(None)
            .with_member_id(Some(updated.member_id.clone()))
            .with_member_epoch(updated.member_epoch)
            .with_heartbeat_interval_ms(self.settings.heartbeat_interval_ms as i32)
            .with_assignment(sends_assignment.then(|| assignment(&updated.assigned))))
    }

    pub fn check_capacity(
        &self,
        member_id: &StrBytes,
        instance_id: Option<&StrBytes>,
    ) -> Result<(), ApiError> {
        let max = self.config.consumer_group_max_size;
        if self.group.has_room_for(member_id, instance_id, max) {
            return Ok(());
        }
        let message = format!("The consumer group has reached its maximum capacity of {max} members.");
        Err(ApiError::new(ErrorCode::GroupMaxSizeReached, message))
    }

    /// Returns the member that sent the heartbeat. A joining member is new, or takes over a static member's
    /// place.
    fn find_member(
        &mut self,
        sender: MemberClaim,
        owned_partitions: Option<&TopicPartitions>,
    ) -> Result<ConsumerMember, ApiError> {
        let (group, member_id) = (self.group, sender.member_id);
        if sender.epoch != JOIN_GROUP_MEMBER_EPOCH {
            let member = group.sender(member_id, sender.instance_id)?;
            check_member_epoch(member, sender.epoch, owned_partitions)?;
            return Ok((**member).clone());
        }
        let Some(instance_id) = sender.instance_id else {
            return Ok(group.member_or_new(member_id));
        };
        let Some(existing) = group.static_member(instance_id) else {
            return Ok(group.member_or_new(member_id));
        };
        // The instance id is free if its member has left with the intention to return. A member of the
        // classic protocol can be replaced at any time.
        let is_replaceable =
            existing.uses_classic_protocol() || existing.member_epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH;
        if !is_replaceable {
            // The member itself joins again, because its last join has timed out or it was fenced.
            if existing.member_id == *member_id {
                return Ok((**existing).clone());
            }
            let message = format!(
                "Static member {member_id} with instance id {instance_id} cannot join the group because the \
                 instance id is owned by {} member.",
                existing.member_id
            );
            return Err(ApiError::new(ErrorCode::UnreleasedInstanceId, message));
        }
        Ok(self.replace_member(existing, member_id))
    }

    /// Moves the assignment of a restarted static member to its new id, in epoch 0.
    pub fn replace_member(&mut self, existing: &ConsumerMember, member_id: &StrBytes) -> ConsumerMember {
        let mut member = existing.clone();
        member.member_id = member_id.clone();
        member.member_epoch = 0;
        member.previous_member_epoch = 0;
        let group_id = self.group.group_id().clone();
        self.remove_member(&existing.member_id);
        self.records.push(records::member_metadata(&group_id, &member));
        let target = self.group.target(&existing.member_id);
        self.records.push(records::target(&group_id, member_id, &target));
        self.records.push(records::current_assignment(&group_id, &member));
        member
    }
}

/// The partitions that the sender says it owns. `None` means that they are unchanged.
fn reported_partitions(request: &ConsumerGroupHeartbeatRequest) -> Option<TopicPartitions> {
    let mut reported = TopicPartitions::new();
    for topic in request.topic_partitions.as_ref()? {
        let partitions = reported.entry(topic.topic_id).or_default();
        partitions.extend(&topic.partitions);
    }
    Some(reported)
}

/// A client sends all fields again after an error or a lost response, and then needs its assignment too.
fn is_full_request(request: &ConsumerGroupHeartbeatRequest) -> bool {
    let has_subscription =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let has_timeout = request.rebalance_timeout_ms != TIMEOUT_LEFT_OUT;
    has_subscription && has_timeout && request.topic_partitions.is_some()
}

/// Also accepts the previous epoch, because the response that raised it may have been lost.
fn check_member_epoch(
    member: &ConsumerMember,
    member_epoch: i32,
    owned_partitions: Option<&TopicPartitions>,
) -> Result<(), ApiError> {
    let current = member.member_epoch;
    if member_epoch == current {
        return Ok(());
    }
    let missed_response =
        member_epoch == member.previous_member_epoch && is_subset(owned_partitions, &member.assigned);
    if member_epoch < current && missed_response {
        return Ok(());
    }
    let comparison = if member_epoch > current {
        "greater"
    } else {
        "smaller"
    };
    let message = format!(
        "The consumer group member has a {comparison} member epoch ({member_epoch}) than the one known by the group \
         coordinator ({current}). The member must abandon all its partitions and rejoin."
    );
    Err(ApiError::new(ErrorCode::FencedMemberEpoch, message))
}

/// True if the member has reported its partitions, and all of them are assigned to it.
fn is_subset(owned_partitions: Option<&TopicPartitions>, assigned: &PartitionEpochs) -> bool {
    let Some(owned_partitions) = owned_partitions else {
        return false;
    };
    owned_partitions
        .iter()
        .all(|(topic_id, partitions)| match assigned.get(topic_id) {
            Some(assigned) => partitions
                .iter()
                .all(|partition| assigned.contains_key(partition)),
            None => false,
        })
}

/// Steps 2 to 4, which the JoinGroup of a classic member also takes.
impl ConsumerOperation<'_> {
    /// Writes `updated` if it differs from `member`, and raises the group epoch if a new assignment is
    /// needed.
    pub fn change_member(
        &mut self,
        member: &ConsumerMember,
        updated: &ConsumerMember,
        requester: Option<&Arc<Requester>>,
    ) -> Result<SubscriptionChange, ApiError> {
        let group_id = self.group.group_id().clone();
        if updated != member {
            self.records.push(records::member_metadata(&group_id, updated));
        }
        let is_names_changed = updated.subscribed_topic_names != member.subscribed_topic_names;
        let is_regex_changed = member.subscribed_topic_regex != updated.subscribed_topic_regex;
        if is_names_changed && member.member_epoch > JOIN_GROUP_MEMBER_EPOCH {
            let added = updated
                .subscribed_topic_names
                .difference(&member.subscribed_topic_names);
            self.reviews.note_added(&group_id, added);
        }
        if is_regex_changed {
            self.reviews.make_due(&group_id);
        }
        // This is true if the pattern has changed and the topics that it matches are known already. Otherwise
        // a new pattern raises the group epoch later, when its topics have been looked up.
        let has_new_regex_topics = self.update_regexes(member, updated, requester)?;
        let must_raise_epoch = if updated.uses_classic_protocol() {
            // A classic member can only drop a pattern, so there is nothing to look up.
            is_names_changed || is_regex_changed
        } else {
            is_names_changed || has_new_regex_topics || self.is_assignor_changed(member, updated)
        };
        let change = SubscriptionChange {
            is_subscription_changed: is_names_changed || is_regex_changed,
            group_epoch: self.group.group_epoch(),
            is_homogeneous: None,
        };
        if must_raise_epoch || self.group.has_metadata_expired(self.now_ms) {
            return Ok(self.update_subscription_metadata(must_raise_epoch, member, updated, change));
        }
        Ok(change)
    }

    fn is_assignor_changed(&self, member: &ConsumerMember, updated: &ConsumerMember) -> bool {
        let default = || StrBytes::from_static_str(self.config.default_assignor().name());
        let current = self.group.preferred_server_assignor();
        let next = self.group.server_assignor_with(member, updated);
        current.unwrap_or_else(default) != next.unwrap_or_else(default)
    }

    /// Hashes the metadata of the subscribed topics again, and raises the group epoch if the hash has changed
    /// or `must_raise_epoch` is set. Returns `change` with the new `group_epoch` and `is_homogeneous`.
    fn update_subscription_metadata(
        &mut self,
        must_raise_epoch: bool,
        member: &ConsumerMember,
        updated: &ConsumerMember,
        mut change: SubscriptionChange,
    ) -> SubscriptionChange {
        let regexes = self.group.regexes_with(member, updated);
        let topics = self.group.topics_with(member, updated);
        let hash = self.hashes.group_hash(&topics, self.image);
        // The group does not have the sender yet if it is new, so it is counted in here.
        let is_replacement = updated
            .instance_id
            .as_ref()
            .is_some_and(|instance| self.group.static_member(instance).is_some());
        let is_new = self.group.member(&updated.member_id).is_none() && !is_replacement;
        let members = self.group.len() + usize::from(is_new);
        change.is_homogeneous = Some(is_homogeneous(&regexes, &topics, members));
        if must_raise_epoch || hash != self.group.metadata_hash() {
            change.group_epoch += 1;
            let record = records::group_epoch(self.group.group_id(), change.group_epoch, hash);
            self.records.push(record);
            info!(
                group = %self.group.group_id(), epoch = change.group_epoch, hash, "the group is in a new epoch"
            );
        }
        self.group.set_refreshed(self.now_ms, change.group_epoch);
        // Kafka before 4.1 kept the subscribed topics in a record of their own. Such a record is deleted.
        if self.group.has_subscription_metadata_record() {
            let record = records::subscription_metadata_tombstone(self.group.group_id());
            self.records.push(record);
        }
        change
    }

    /// Returns the assignment epoch and the member's target. A new target is computed only if the group epoch
    /// is ahead of the assignment epoch, and the assignment interval has passed.
    pub fn target_for(
        &mut self,
        change: &SubscriptionChange,
        member: &ConsumerMember,
        updated: &ConsumerMember,
    ) -> Result<(i32, Arc<TopicPartitions>), ApiError> {
        let (group, interval_ms) = (self.group, self.settings.assignment_interval_ms);
        if !group.is_assignment_due(change.group_epoch, interval_ms, self.now_ms) {
            return Ok((group.assignment_epoch(), group.target_of(updated)));
        }
        let preferred = self.group.server_assignor_with(member, updated);
        let assignor = preferred.and_then(|name| Assignor::from_name(&name));
        let assignor = assignor.unwrap_or_else(|| self.config.default_assignor());
        Ok((change.group_epoch, self.next_target(assignor, change, updated)?))
    }

    /// Returns the member after its next step towards the target.
    pub fn reconcile(
        &mut self,
        member: ConsumerMember,
        (target_epoch, target): (i32, Arc<TopicPartitions>),
        change: &SubscriptionChange,
        owned_partitions: Option<&TopicPartitions>,
    ) -> Result<ConsumerMember, ApiError> {
        if !change.is_subscription_changed && member.is_reconciled_to(target_epoch) {
            return Ok(member);
        }
        let subscribed = subscribed_topic_ids(&member, self.group.regexes(), self.image);
        let reconciliation = Reconciliation {
            target_epoch,
            target: &target,
            subscribed_topic_ids: &subscribed,
            has_subscription_changed: change.is_subscription_changed,
            owned: owned_partitions,
            is_held: &|topic_id, partition| self.group.is_held(topic_id, partition),
        };
        let next = reconciliation.next(&member)?;
        if next == member {
            return Ok(member);
        }
        let record = records::current_assignment(self.group.group_id(), &next);
        self.records.push(record);
        if !next.uses_classic_protocol() {
            // This starts the timer, or cancels it if the member has nothing to revoke.
            self.effects.push(self.group.revocation_deadline(&next));
        }
        Ok(next)
    }
}

fn assignment(partitions: &PartitionEpochs) -> Assignment {
    let topics = partitions.iter().map(|(topic_id, partitions)| {
        ResponseTopic::default()
            .with_topic_id(*topic_id)
            .with_partitions(partitions.keys().copied().collect())
    });
    Assignment::default().with_topic_partitions(topics.collect())
}

/// Fields that the request leaves out keep their values, except the subscription of a joining member.
fn updated_member(
    member: &ConsumerMember,
    client: &HeartbeatClient,
    request: &ConsumerGroupHeartbeatRequest,
) -> ConsumerMember {
    let mut updated = member.clone();
    if request.member_epoch == JOIN_GROUP_MEMBER_EPOCH {
        // A join has the whole subscription. A static member may have changed between names and a pattern.
        updated.subscribed_topic_names = Arc::default();
        updated.subscribed_topic_regex = Some(StrBytes::new());
    }
    let set = |field: &mut Option<StrBytes>, value: &Option<StrBytes>| {
        if let Some(value) = value {
            *field = Some(owned(value));
        }
    };
    set(&mut updated.instance_id, &request.instance_id);
    set(&mut updated.rack_id, &request.rack_id);
    set(&mut updated.server_assignor, &request.server_assignor);
    set(
        &mut updated.subscribed_topic_regex,
        &request.subscribed_topic_regex,
    );
    if request.rebalance_timeout_ms != TIMEOUT_LEFT_OUT {
        updated.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if let Some(names) = &request.subscribed_topic_names {
        let names: BTreeSet<StrBytes> = names.iter().map(|name| owned(&name.0)).collect();
        if names != *updated.subscribed_topic_names {
            updated.subscribed_topic_names = Arc::new(names);
        }
    }
    updated.client_id = client.client_id.clone();
    updated.client_host = client.client_host.clone();
    updated.classic = None;
    updated
}

#[cfg(test)]
#[path = "heartbeat_test.rs"]
mod heartbeat_test;
