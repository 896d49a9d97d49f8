//! FindCoordinator (key 10), versions 0-6: names the broker that coordinates a group or a transactional id.
//!
//! - Version 1 adds the key type, and 4 takes many keys (KIP-699).
//! - Version 6 adds keys of share groups (KIP-932). As in Kafka, they work whatever `share.version` is.
//!
//! The coordinator is the leader of the key's partition. If the internal topic does not exist, its creation
//! is started and the client is told to retry.

use base64::Engine;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use crate::topics::auto_topic_creation;
use crate::topics::cluster_view::{BrokerNode, ClusterView};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::internal_topics::{
    GROUP_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
};
use kavka_protocol::messages::find_coordinator_response::Coordinator;
use kavka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};

const NO_NODE: i32 = -1;
const FIRST_VERSION_WITH_MANY_KEYS: i16 = 4;
const FIRST_VERSION_WITH_SHARE_GROUPS: i16 = 6;
/// The key of a share partition holds a topic id in base64. Kafka refuses a longer text.
const UUID_TEXT_MAX: usize = 24;
/// Decodes as Java does: padding is optional, and surplus bits are ignored.
const LENIENT_URL_SAFE: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CoordinatorType {
    Group,
    Transaction,
    Share,
}

impl CoordinatorType {
    fn from_id(id: i8) -> Option<Self> {
        match id {
            0 => Some(Self::Group),
            1 => Some(Self::Transaction),
            2 => Some(Self::Share),
            _ => None,
        }
    }
}

pub async fn handle(
    context: &RequestContext,
    request: FindCoordinatorRequest,
) -> Result<Reply<FindCoordinatorResponse>, ApiError> {
    let image = context.broker.metadata.for_clients();
    let view = ClusterView {
        image: &image,
        listener: context.listener_name(),
    };
    let coordinator_type = CoordinatorType::from_id(request.key_type).ok_or(ErrorCode::InvalidRequest)?;
    // In older versions, `find` refuses each share key as invalid, whatever the client's rights.
    if coordinator_type == CoordinatorType::Share && context.api_version >= FIRST_VERSION_WITH_SHARE_GROUPS {
        context.authorize(AclOperation::ClusterAction, ResourceType::Cluster, CLUSTER_NAME)?;
    }
    let mut response = FindCoordinatorResponse::default();
    if context.api_version >= FIRST_VERSION_WITH_MANY_KEYS {
        for key in request.coordinator_keys {
            let found = find(context, view, coordinator_type, &key);
            response.coordinators.push(coordinator(key, found));
        }
        return Ok(Reply::Value(response));
    }
    let node = find(context, view, coordinator_type, &request.key)?;
    // Kafka sends the message "NONE" on success.
    response.error_message = Some(StrBytes::from_static_str(ErrorCode::None.name()));
    response.node_id = node.id();
    response.host = node.host();
    response.port = node.port();
    Ok(Reply::Value(response))
}

/// Returns the coordinator of `key`. Starts the creation of its internal topic if that does not exist.
fn find<'a>(
    context: &RequestContext,
    view: ClusterView<'a>,
    coordinator_type: CoordinatorType,
    key: &str,
) -> Result<BrokerNode<'a>, ErrorCode> {
    let authorize = |resource_type| {
        context
            .authorize(AclOperation::Describe, resource_type, key)
            .map_err(|error| error.code)
    };
    let topic_name = match coordinator_type {
        CoordinatorType::Group => {
            authorize(ResourceType::Group)?;
            GROUP_METADATA_TOPIC
        }
        CoordinatorType::Transaction => {
            authorize(ResourceType::TransactionalId)?;
            TRANSACTION_STATE_TOPIC
        }
        CoordinatorType::Share => {
            // `handle` has authorized the whole request.
            let is_supported = context.api_version >= FIRST_VERSION_WITH_SHARE_GROUPS;
            if !is_supported || !is_share_partition_key(key) {
                return Err(ErrorCode::InvalidRequest);
            }
            SHARE_GROUP_STATE_TOPIC
        }
    };
    let partition = || match coordinator_type {
        CoordinatorType::Group => context.broker.group_coordinator.partition_for(key),
        CoordinatorType::Transaction => context.broker.transaction_coordinator.partition_for(key),
        CoordinatorType::Share => context.broker.share_coordinator.partition_for(key),
    };
    let Some(leader_or_error) = leader_of(view, topic_name, partition) else {
        auto_topic_creation::create_as_broker(&context.broker, topic_name);
        return Err(ErrorCode::CoordinatorNotAvailable);
    };
    leader_or_error
}

/// The form is `group:topic id:partition`, where the group may contain colons.
fn is_share_partition_key(key: &str) -> bool {
    let mut parts = key.rsplitn(3, ':');
    let (Some(partition), Some(topic_id), Some(group)) = (parts.next(), parts.next(), parts.next()) else {
        return false;
    };
    let is_id = |text: &str| {
        text.len() <= UUID_TEXT_MAX && LENIENT_URL_SAFE.decode(text).is_ok_and(|bytes| bytes.len() == 16)
    };
    !group.trim().is_empty() && is_id(topic_id) && partition.parse::<i32>().is_ok()
}

/// Returns `None` if the topic does not exist, and an error if the partition has no live leader. `partition`
/// gives the index of the key's partition, and is called only if the topic exists.
fn leader_of<'a>(
    view: ClusterView<'a>,
    topic_name: &str,
    partition: impl FnOnce() -> i32,
) -> Option<Result<BrokerNode<'a>, ErrorCode>> {
    let topic = view.image.topics.by_name(topic_name)?;
    let leader = topic
        .partitions
        .get(&partition())
        .and_then(|partition| view.alive_node(partition.leader));
    Some(leader.ok_or(ErrorCode::CoordinatorNotAvailable))
}

fn coordinator(key: StrBytes, found: Result<BrokerNode<'_>, ErrorCode>) -> Coordinator {
    let mut coordinator = Coordinator::default();
    coordinator.key = key;
    coordinator.error_message = Some(StrBytes::new());
    match found {
        Ok(node) => {
            coordinator.node_id = node.id();
            coordinator.host = node.host();
            coordinator.port = node.port();
        }
        Err(error) => {
            coordinator.error_code = error.code();
            coordinator.node_id = BrokerId(NO_NODE);
            coordinator.port = NO_NODE;
        }
    }
    coordinator
}

impl ErrorResponse<FindCoordinatorRequest> for FindCoordinatorResponse {
    fn error_response(context: &RequestContext, request: &FindCoordinatorRequest, error: &ApiError) -> Self {
        let message = StrBytes::from_string(error.message_or_default().to_owned());
        let mut response = Self::default();
        if context.api_version >= FIRST_VERSION_WITH_MANY_KEYS {
            for key in &request.coordinator_keys {
                let mut failed = coordinator(key.clone(), Err(error.code));
                failed.error_message = Some(message.clone());
                response.coordinators.push(failed);
            }
            return response;
        }
        response.error_code = error.code.code();
        response.error_message = Some(message);
        response.node_id = BrokerId(NO_NODE);
        response.port = NO_NODE;
        response
    }
}

#[cfg(test)]
#[path = "find_coordinator_test.rs"]
mod find_coordinator_test;
