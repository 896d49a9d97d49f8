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
use super::cluster_view::ClusterView;
use super::metadata_response::{ListedTopic, MetadataBody, NO_ID, NO_OPERATIONS};
use crate::{ErrorResponse, Reply, RequestContext, ResponseHead};
use kavka_concepts::topic_name;
use kavka_metadata::TopicsImage;
use kavka_protocol::internal_topics::is_internal;
use kavka_protocol::messages::metadata_response::MetadataResponseTopic;
use kavka_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: MetadataRequest,
) -> Result<Reply<MetadataResponse>, ApiError> {
    let (image, version) = (context.broker.metadata.for_clients(), context.api_version);
    let view = ClusterView {
        image: &image,
        listener: context.listener_name(),
    };
    let creates_topics =
        context.broker.config.auto_create_topics_enable && (request.allow_auto_topic_creation || version < 4);
    let (mut topics, mut denied) = (Vec::new(), Vec::new());
    match Wanted::of(version, &request)? {
        Wanted::All => {
            let all = image.topics.sorted_by_name().into_iter();
            let visible = all.filter(|topic| {
                context.is_authorized_quietly(AclOperation::Describe, ResourceType::Topic, &topic.name)
            });
            topics.extend(visible.map(|topic| ListedTopic::existing(topic)));
        }
        Wanted::Ids(ids) => {
            for id in ids {
                match denial_by_id(context, &image.topics, id) {
                    Some(denial) => denied.push(denial),
                    None => topics.push(topic_by_id(&image.topics, id)),
                }
            }
        }
        Wanted::Names(names) => {
            for name in names {
                match denial_by_name(context, &image.topics, name, creates_topics) {
                    Some(denial) => denied.push(denial),
                    None => topics.push(topic_by_name(&image.topics, name)),
                }
            }
        }
    }
    if creates_topics {
        create_or_refuse(context, &mut topics);
    }
    if version >= 8 && request.include_topic_authorized_operations {
        for topic in &mut topics {
            // A topic whose id is unknown has no name and gets no operations.
            if let Some(name) = topic.name {
                topic.operations = context.authorized_operations(ResourceType::Topic, name);
            }
        }
    }
    topics.append(&mut denied);
    // A broker that knows of its fencing only by hearsay still serves the partitions that nobody took over.
    let own_id = context.broker.node_id;
    let fenced_leader =
        (view.node(own_id)).filter(|own| own.broker.fenced && image.topics.has_leaderships(own_id));
    let body = MetadataBody {
        view,
        brokers: view.alive_nodes().chain(fenced_leader).collect(),
        cluster_id: &context.broker.cluster_id,
        // Any live broker can pass for the controller, because each one forwards requests to it (KIP-590).
        controller_id: view.random_alive_broker_id().unwrap_or(NO_ID),
        topics,
        cluster_operations: match (8..=10).contains(&version) && request.include_cluster_authorized_operations
        {
            true => context.authorized_cluster_operations(),
            false => NO_OPERATIONS,
        },
    };
    Ok(Reply::Frame(body.encode(&ResponseHead::of(context))))
}

/// Starts to create the unknown topics. One that a rule has just refused gets that error instead.
fn create_or_refuse(context: &RequestContext, topics: &mut [ListedTopic<'_>]) {
    let mut missing = Vec::new();
    for topic in topics {
        if topic.error == ErrorCode::UnknownTopicOrPartition
            && let Some(name) = topic.name
        {
            match auto_topic_creation::refusal_by_rule(&context.broker, name) {
                Some(error) => topic.error = error,
                None => missing.push(name.to_owned()),
            }
        }
    }
    auto_topic_creation::create(context, missing);
}

/// Returns `None` for a topic that is allowed or unknown. A denial does not reveal the name of the topic.
fn denial_by_id(context: &RequestContext, topics: &TopicsImage, id: Uuid) -> Option<ListedTopic<'static>> {
    let name = &topics.by_id(id)?.name;
    let denial = context.authorize(AclOperation::Describe, ResourceType::Topic, name);
    Some(ListedTopic::by_id(id, denial.err()?.code))
}

/// A topic is denied if the client may not describe it, or if the client would create it and may not.
fn denial_by_name<'a>(
    context: &RequestContext,
    topics: &TopicsImage,
    name: &'a str,
    creates_topics: bool,
) -> Option<ListedTopic<'a>> {
    let may_describe = context.is_authorized(AclOperation::Describe, ResourceType::Topic, name);
    let may_create = || {
        context.has_cluster_permission(AclOperation::Create)
            || context.is_authorized(AclOperation::Create, ResourceType::Topic, name)
    };
    let would_create = creates_topics && topics.by_name(name).is_none();
    let is_denied = !may_describe || (would_create && !may_create());
    is_denied.then(|| ListedTopic {
        is_internal: may_describe && is_internal(name),
        ..ListedTopic::by_name(name, ErrorCode::TopicAuthorizationFailed)
    })
}

fn topic_by_id(topics: &TopicsImage, id: Uuid) -> ListedTopic<'_> {
    match topics.by_id(id) {
        Some(topic) => ListedTopic::existing(topic),
        None => ListedTopic::by_id(id, ErrorCode::UnknownTopicId),
    }
}

fn topic_by_name<'a>(topics: &'a TopicsImage, name: &'a str) -> ListedTopic<'a> {
    match topics.by_name(name) {
        Some(topic) => ListedTopic::existing(topic),
        None if topic_name::validate(name).is_ok() => {
            ListedTopic::by_name(name, ErrorCode::UnknownTopicOrPartition)
        }
        None => ListedTopic::by_name(name, ErrorCode::InvalidTopicException),
    }
}

enum Wanted<'a> {
    All,
    /// If any topic has an id, all names are ignored.
    Ids(BTreeSet<Uuid>),
    Names(BTreeSet<&'a str>),
}

impl<'a> Wanted<'a> {
    fn of(api_version: i16, request: &'a MetadataRequest) -> Result<Self, ApiError> {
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
            .map(|topic| topic.name.as_ref().map(|name| name.as_str()))
            .collect::<Option<BTreeSet<_>>>()
            .map(Self::Names)
            // Kafka fails with this error if a topic has neither a name nor an id.
            .ok_or_else(|| ErrorCode::UnknownServerError.into())
    }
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
