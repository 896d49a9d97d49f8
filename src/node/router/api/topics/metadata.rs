//! Metadata (key 3), versions 0-13: lists brokers, topics and partitions for the clients of this listener.
//!
//! - In version 0 an empty list means all topics, and an unavailable replica is an error of its partition.
//! - Version 4 lets the client forbid auto-creation, 5 adds offline replicas, and 7 adds leader epochs.
//! - Version 6 adds LISTENER_NOT_FOUND, for a leader that lacks this listener.
//! - Version 8 adds authorized operations (KIP-430), 10 adds topic ids, and 12 finds topics by id (KIP-516).
//!
//! A topic that is being auto-created gets UNKNOWN_TOPIC_OR_PARTITION until this broker knows it.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::auto_topic_creation;
use super::cluster_view::{BrokerNode, ClusterView, broker_ids};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::topic_name;
use kavka_metadata::TopicImage;
use kavka_metadata::partition::PartitionRegistration;
use kavka_protocol::internal_topics::is_internal;
use kavka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kavka_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse, TopicName};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

const NO_ID: i32 = -1;

pub async fn handle(
    context: &RequestContext,
    request: MetadataRequest,
) -> Result<Reply<MetadataResponse>, ApiError> {
    let image = context.broker.metadata.for_clients();
    let view = ClusterView {
        image: &image,
        listener: context.listener_name(),
    };
    let wanted = Wanted::of(context.api_version, &request)?;
    let creates_topics = context.broker.config.auto_create_topics_enable
        && (request.allow_auto_topic_creation || context.api_version < 4);
    let (mut missing, mut denied) = (Vec::new(), Vec::new());
    let mut topics = match wanted {
        Wanted::All => all_topics(context.api_version, view, |name| {
            context.is_authorized_quietly(AclOperation::Describe, ResourceType::Topic, name)
        }),
        Wanted::Ids(mut ids) => {
            denied = take_denied(&mut ids, |id| denial_by_id(context, view, *id));
            topics_by_id(context.api_version, view, ids)
        }
        Wanted::Names(mut names) => {
            denied = take_denied(&mut names, |name| {
                denial_by_name(context, view, name, creates_topics)
            });
            topics_by_name(context.api_version, view, names, &mut missing)
        }
    };
    if creates_topics {
        create_or_refuse(context, missing, &mut topics);
    }
    if context.api_version >= 8 && request.include_topic_authorized_operations {
        for topic in &mut topics {
            // A topic whose id is unknown has no name and gets no operations.
            if let Some(name) = &topic.name {
                topic.topic_authorized_operations = context.authorized_operations(ResourceType::Topic, name);
            }
        }
    }
    topics.append(&mut denied);
    let mut response = MetadataResponse::default();
    // A broker that knows of its fencing only by hearsay still serves the partitions that nobody took over.
    let own_id = context.broker.node_id;
    let fenced_leader =
        (view.node(own_id)).filter(|own| own.broker.fenced && image.topics.has_leaderships(own_id));
    response.brokers = view.alive_nodes().chain(fenced_leader).map(broker).collect();
    response.cluster_id = Some(StrBytes::from_string(context.broker.cluster_id.clone()));
    // Any live broker can pass for the controller, because each one forwards requests to it (KIP-590).
    response.controller_id = BrokerId(view.random_alive_broker_id().unwrap_or(NO_ID));
    response.topics = topics;
    if (8..=10).contains(&context.api_version) && request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = context.authorized_cluster_operations();
    }
    Ok(Reply::Value(response))
}

/// Starts to create the `missing` topics. One that a rule has just refused gets that error instead.
fn create_or_refuse(
    context: &RequestContext,
    mut missing: Vec<String>,
    topics: &mut [MetadataResponseTopic],
) {
    let mut refused = BTreeSet::new();
    for topic in topics {
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code()
            && let Some(name) = &topic.name
            && let Some(error) = auto_topic_creation::refusal_by_rule(&context.broker, name)
        {
            topic.error_code = error.code();
            refused.insert(name.to_string());
        }
    }
    missing.retain(|name| !refused.contains(name));
    auto_topic_creation::create(context, missing);
}

/// Removes the topics that have a denial from `wanted`, and returns the denials for the response.
fn take_denied<T: Ord>(
    wanted: &mut BTreeSet<T>,
    denial_of: impl Fn(&T) -> Option<MetadataResponseTopic>,
) -> Vec<MetadataResponseTopic> {
    let mut denied = Vec::new();
    wanted.retain(|topic| {
        let Some(denial) = denial_of(topic) else {
            return true;
        };
        denied.push(denial);
        false
    });
    denied
}

/// Returns `None` for a topic that is allowed or unknown. A denial does not reveal the name of the topic.
fn denial_by_id(context: &RequestContext, view: ClusterView<'_>, id: Uuid) -> Option<MetadataResponseTopic> {
    let topic = view.image.topics.by_id(id)?;
    let error = context
        .authorize(AclOperation::Describe, ResourceType::Topic, &topic.name)
        .err()?;
    Some(
        MetadataResponseTopic::default()
            .with_error_code(error.code.code())
            .with_name(None)
            .with_topic_id(id),
    )
}

/// A topic is denied if the client may not describe it, or if the client would create it and may not.
fn denial_by_name(
    context: &RequestContext,
    view: ClusterView<'_>,
    name: &StrBytes,
    creates_topics: bool,
) -> Option<MetadataResponseTopic> {
    let may_describe = context.is_authorized(AclOperation::Describe, ResourceType::Topic, name);
    let may_create = || {
        context.has_cluster_permission(AclOperation::Create)
            || context.is_authorized(AclOperation::Create, ResourceType::Topic, name)
    };
    let would_create = creates_topics && view.image.topics.by_name(name).is_none();
    let is_denied = !may_describe || (would_create && !may_create());
    is_denied.then(|| {
        MetadataResponseTopic::default()
            .with_error_code(ErrorCode::TopicAuthorizationFailed.code())
            .with_name(Some(TopicName(name.clone())))
            .with_is_internal(may_describe && is_internal(name))
    })
}

enum Wanted {
    All,
    /// If any topic has an id, all names are ignored.
    Ids(BTreeSet<Uuid>),
    Names(BTreeSet<StrBytes>),
}

impl Wanted {
    fn of(api_version: i16, request: &MetadataRequest) -> Result<Self, ApiError> {
        let Some(topics) = &request.topics else {
            return Ok(Self::All);
        };
        if topics.is_empty() && api_version == 0 {
            return Ok(Self::All);
        }
        if api_version < 12 {
            let invalid = |message: &str| {
                ApiError::new(
                    ErrorCode::InvalidRequest,
                    format!("{message} for version {api_version}"),
                )
            };
            if topics.iter().any(|topic| topic.name.is_none()) {
                return Err(invalid("Topic name can not be null"));
            }
            if topics.iter().any(|topic| !topic.topic_id.is_nil()) {
                return Err(invalid("Topic IDs are not supported in requests"));
            }
        }
        let ids: BTreeSet<Uuid> = topics
            .iter()
            .map(|topic| topic.topic_id)
            .filter(|id| !id.is_nil())
            .collect();
        if !ids.is_empty() {
            return Ok(Self::Ids(ids));
        }
        topics
            .iter()
            .map(|topic| topic.name.as_ref().map(|name| name.0.clone()))
            .collect::<Option<BTreeSet<_>>>()
            .map(Self::Names)
            // Kafka fails with this error if a topic has neither a name nor an id.
            .ok_or_else(|| ErrorCode::UnknownServerError.into())
    }
}

fn all_topics(
    api_version: i16,
    view: ClusterView<'_>,
    is_visible: impl Fn(&str) -> bool,
) -> Vec<MetadataResponseTopic> {
    let topics = view.image.topics.sorted_by_name();
    topics
        .into_iter()
        .filter(|topic| is_visible(&topic.name))
        .map(|topic| existing(api_version, view, topic))
        .collect()
}

fn topics_by_id(api_version: i16, view: ClusterView<'_>, ids: BTreeSet<Uuid>) -> Vec<MetadataResponseTopic> {
    let unknown = |id| {
        let mut topic = MetadataResponseTopic::default();
        topic.error_code = ErrorCode::UnknownTopicId.code();
        topic.name = None;
        topic.topic_id = id;
        topic
    };
    let topic = |id| match view.image.topics.by_id(id) {
        Some(topic) => existing(api_version, view, topic),
        None => unknown(id),
    };
    ids.into_iter().map(topic).collect()
}

/// Returns an entry for each name. The valid names of unknown topics also go into `missing`, so that the
/// caller can have those topics created.
fn topics_by_name(
    api_version: i16,
    view: ClusterView<'_>,
    names: BTreeSet<StrBytes>,
    missing: &mut Vec<String>,
) -> Vec<MetadataResponseTopic> {
    let mut topics = Vec::with_capacity(names.len());
    for name in names {
        if let Some(topic) = view.image.topics.by_name(&name) {
            topics.push(existing(api_version, view, topic));
            continue;
        }
        let error = match topic_name::validate(&name) {
            Ok(()) => {
                missing.push(name.to_string());
                ErrorCode::UnknownTopicOrPartition
            }
            Err(_) => ErrorCode::InvalidTopicException,
        };
        let mut topic = MetadataResponseTopic::default();
        topic.error_code = error.code();
        topic.is_internal = is_internal(&name);
        topic.name = Some(TopicName(name));
        topics.push(topic);
    }
    topics
}

fn existing(api_version: i16, view: ClusterView<'_>, image: &TopicImage) -> MetadataResponseTopic {
    let mut topic = MetadataResponseTopic::default();
    topic.name = Some(TopicName(StrBytes::from_string(image.name.to_string())));
    topic.topic_id = image.id;
    topic.is_internal = is_internal(&image.name);
    topic.partitions = image
        .partitions
        .iter()
        .map(|(index, registration)| partition(api_version, view, *index, registration))
        .collect();
    topic
}

fn partition(
    api_version: i16,
    view: ClusterView<'_>,
    index: i32,
    registration: &PartitionRegistration,
) -> MetadataResponsePartition {
    // Version 0 lists only live replicas.
    let visible = |ids: &[i32]| match api_version {
        0 => ids
            .iter()
            .copied()
            .filter(|id| view.alive_node(*id).is_some())
            .map(BrokerId)
            .collect(),
        _ => broker_ids(ids),
    };
    let mut partition = MetadataResponsePartition::default();
    partition.partition_index = index;
    partition.leader_epoch = registration.leader_epoch;
    partition.replica_nodes = visible(&registration.replicas);
    partition.isr_nodes = visible(&registration.isr);
    partition.offline_replicas = view.offline_replicas(registration);
    // Only version 0 hides replicas.
    let hides_replicas = partition.replica_nodes.len() < registration.replicas.len()
        || partition.isr_nodes.len() < registration.isr.len();
    // This is `None` if there is no leader, or if the leader lacks this listener.
    let leader = view.node(registration.leader);
    let error = match leader {
        Some(_) if hides_replicas => ErrorCode::ReplicaNotAvailable,
        Some(_) => ErrorCode::None,
        None if view.image.cluster.broker(registration.leader).is_some() && api_version >= 6 => {
            ErrorCode::ListenerNotFound
        }
        None => ErrorCode::LeaderNotAvailable,
    };
    partition.error_code = error.code();
    partition.leader_id = BrokerId(leader.map_or(NO_ID, |node| node.broker.id));
    partition
}

fn broker(node: BrokerNode<'_>) -> MetadataResponseBroker {
    let mut broker = MetadataResponseBroker::default();
    broker.node_id = node.id();
    broker.host = node.host();
    broker.port = node.port();
    broker.rack = node.rack();
    broker
}

impl ErrorResponse<MetadataRequest> for MetadataResponse {
    fn error_response(context: &RequestContext, request: &MetadataRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.controller_id = BrokerId(NO_ID);
        response.topics = request
            .topics
            .iter()
            .flatten()
            .map(|asked| {
                let mut topic = MetadataResponseTopic::default();
                topic.error_code = error.code.code();
                // Kafka turns null into the empty string here.
                topic.name = Some(asked.name.clone().unwrap_or_default());
                topic.topic_id = asked.topic_id;
                topic
            })
            .collect();
        if context.api_version >= 13 {
            response.error_code = error.code.code();
        }
        response
    }
}

#[cfg(test)]
#[path = "metadata_test.rs"]
mod metadata_test;
