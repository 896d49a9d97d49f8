//! The async entry of ConsumerGroupHeartbeat and ConsumerGroupDescribe, with the checks that need no group.

use std::sync::Arc;

use super::heartbeat::{HeartbeatClient, heartbeat_error};
use crate::group::assignor::Assignor;
use crate::group::config::GroupConfig;
use crate::group::membership::{
    JOIN_GROUP_MEMBER_EPOCH, LEAVE_GROUP_MEMBER_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH,
};
use crate::group::service::{GroupCoordinatorService, random_uuid};
use crate::group::shard::GroupShard;
use crate::runtime::coordinator_error;
use kavka_concepts::ids::uuid_text;
use kavka_protocol::messages::consumer_group_describe_response::DescribedGroup;
use kavka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupId};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::Requester;

/// The rebalance timeout of a request that leaves the field out.
const TIMEOUT_LEFT_OUT: i32 = -1;

fn check_assignor(name: &str, assignors: &[Assignor]) -> Result<(), ApiError> {
    if assignors.iter().any(|assignor| assignor.name() == name) {
        return Ok(());
    }
    // Kafka's message lists them in this order, whatever the order in the configuration.
    let supported = Assignor::ALL
        .iter()
        .filter(|assignor| assignors.contains(assignor));
    let supported: Vec<&str> = supported.map(|assignor| assignor.name()).collect();
    let message = format!(
        "ServerAssignor {name} is not supported. Supported assignors: {}.",
        supported.join(", ")
    );
    Err(ApiError::new(ErrorCode::UnsupportedAssignor, message))
}

/// The checks are in Kafka's order, so that a request with several faults gets the same message.
pub(crate) fn validate_heartbeat(
    request: &ConsumerGroupHeartbeatRequest,
    needs_member_id: bool,
    config: &GroupConfig,
) -> Result<(), ApiError> {
    let invalid = |message: &str| Err(ApiError::new(ErrorCode::InvalidRequest, message));
    let is_blank = |text: &StrBytes| text.trim().is_empty();
    let epoch = request.member_epoch;
    let must_name_member = needs_member_id || epoch > 0 || epoch == LEAVE_GROUP_MEMBER_EPOCH;
    if must_name_member && is_blank(&request.member_id) {
        return invalid("MemberId can't be empty.");
    }
    if is_blank(&request.group_id.0) {
        return invalid("GroupId can't be empty.");
    }
    if request.instance_id.as_ref().is_some_and(is_blank) {
        return invalid("InstanceId can't be empty.");
    }
    if request.rack_id.as_ref().is_some_and(is_blank) {
        return invalid("RackId can't be empty.");
    }
    if epoch == JOIN_GROUP_MEMBER_EPOCH {
        if request.rebalance_timeout_ms == TIMEOUT_LEFT_OUT {
            return invalid("RebalanceTimeoutMs must be provided in first request.");
        }
        let has_empty_list = request.topic_partitions.as_ref().is_some_and(Vec::is_empty);
        if !has_empty_list {
            return invalid("TopicPartitions must be empty when (re-)joining.");
        }
        if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
            return invalid(
                "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
            );
        }
    } else if epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH {
        if request.instance_id.is_none() {
            return invalid("InstanceId can't be null.");
        }
    } else if epoch < LEAVE_GROUP_STATIC_MEMBER_EPOCH {
        return invalid("MemberEpoch is invalid.");
    }
    match &request.server_assignor {
        Some(name) => check_assignor(name, &config.consumer_group_assignors),
        None => Ok(()),
    }
}

impl GroupCoordinatorService {
    pub fn serves_consumer_protocol(&self) -> bool {
        let features = &self.metadata.image().features;
        features.level("group.version") >= 1 && self.config.serves_consumer_protocol
    }

    /// `needs_member_id` is true from version 1, in which the client generates its own id. `requester` limits
    /// the topics that a regular expression matches, and is `None` if the client may describe all.
    pub async fn consumer_group_heartbeat(
        &self,
        client_id: StrBytes,
        client_host: StrBytes,
        requester: Option<Arc<Requester>>,
        needs_member_id: bool,
        request: ConsumerGroupHeartbeatRequest,
    ) -> ConsumerGroupHeartbeatResponse {
        if let Err(error) = validate_heartbeat(&request, needs_member_id, &self.config) {
            return heartbeat_error(&error);
        }
        let group_id = request.group_id.0.clone();
        let client = HeartbeatClient {
            client_id,
            client_host,
            // This is used if the request has no id.
            new_member_id: StrBytes::from_string(uuid_text(random_uuid())),
            requester,
        };
        // The closure may run several times, because a large assignment is computed outside the shard.
        let result = self.write_assigning(&group_id, move |shard, operation| {
            shard.consumer_group_heartbeat(operation, &client, &request)
        });
        result.await.unwrap_or_else(|error| {
            let code = coordinator_error(error.code);
            if code == error.code {
                heartbeat_error(&error)
            } else {
                // An append has failed, and its error was translated into one of a coordinator. The message
                // of the append is dropped, because it would mislead the client.
                heartbeat_error(&code.into())
            }
        })
    }

    pub async fn describe_consumer_groups(&self, group_ids: Vec<GroupId>) -> Vec<DescribedGroup> {
        let failed = |id, code| DescribedGroup::default().with_group_id(id).with_error_code(code);
        let (named, nameless): (Vec<GroupId>, Vec<GroupId>) =
            group_ids.into_iter().partition(|group_id| !group_id.is_empty());
        let mut described: Vec<DescribedGroup> = nameless
            .into_iter()
            .map(|group_id| failed(group_id, ErrorCode::InvalidGroupId.code()))
            .collect();
        let describe = GroupShard::describe_consumer_group;
        described.extend(self.describe_each(named, describe, failed).await);
        described
    }
}

#[cfg(test)]
#[path = "service_test.rs"]
mod service_test;
