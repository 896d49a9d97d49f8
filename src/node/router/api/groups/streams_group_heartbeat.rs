//! StreamsGroupHeartbeat (key 88), versions 0-1: a member joins, stays in or leaves a streams group
//! (KIP-1071).
//!
//! Version 1 can ask the member for a description of its topology (KIP-1331), and tells it of missing client
//! tags. The request needs `streams.version` 1. Missing internal topics are created with the permissions of
//! the client, which does not wait for them.

use indexmap::IndexSet;

use crate::topics::auto_topic_creation;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::topic_name;
use kavka_coordinator::group::{HeartbeatResult, StreamsClient};
use kavka_protocol::internal_topics::is_internal;
use kavka_protocol::messages::streams_group_heartbeat_request::Topology;
use kavka_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

const FAILURES_SHOWN: usize = 3;

pub async fn handle(
    context: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> Result<Reply<StreamsGroupHeartbeatResponse>, ApiError> {
    let coordinator = &context.broker.group_coordinator;
    if !coordinator.serves_streams_protocol() {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    context.authorize_use_of_group(&request.group_id)?;
    if let Some(topology) = &request.topology {
        check_topics(context, topology)?;
    }
    let client = StreamsClient {
        client_id: StrBytes::from_string(context.client_id_or_empty().to_owned()),
        client_host: StrBytes::from_string(context.client_host()),
        api_version: context.api_version,
    };
    let mut result = coordinator.streams_group_heartbeat(client, request).await;
    if !result.missing_topics.is_empty() {
        create_missing_topics(context, &mut result);
    }
    Ok(Reply::Value(result.response))
}

fn topics_of(topology: &Topology) -> IndexSet<&str> {
    let mut topics: IndexSet<&str> = IndexSet::new();
    for subtopology in &topology.subtopologies {
        let internal = subtopology
            .repartition_source_topics
            .iter()
            .chain(&subtopology.state_changelog_topics);
        let plain = subtopology
            .source_topics
            .iter()
            .chain(&subtopology.repartition_sink_topics);
        topics.extend(
            plain
                .chain(internal.map(|topic| &topic.name))
                .map(|name| name.as_str()),
        );
    }
    topics
}

fn check_topics(context: &RequestContext, topology: &Topology) -> Result<(), ApiError> {
    let topics = topics_of(topology);
    let names_where = |test: fn(&str) -> bool| {
        let found: Vec<&str> = topics.iter().copied().filter(|topic| test(topic)).collect();
        (!found.is_empty()).then(|| found.join(","))
    };
    let invalid = |message: String| Err(ApiError::new(ErrorCode::StreamsInvalidTopology, message));
    if let Some(names) = names_where(is_internal) {
        return invalid(format!(
            "Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited."
        ));
    }
    if let Some(names) = names_where(|topic| topic_name::validate(topic).is_err()) {
        return invalid(format!("Topic names {names} are not valid topic names."));
    }
    for topic in topics {
        context.authorize(AclOperation::Describe, ResourceType::Topic, topic)?;
    }
    Ok(())
}

fn create_missing_topics(context: &RequestContext, result: &mut HeartbeatResult) {
    let mut topics = std::mem::take(&mut result.missing_topics);
    if !context.has_cluster_permission(AclOperation::Create) {
        let denied =
            context.take_unauthorized(AclOperation::Create, ResourceType::Topic, &mut topics, |topic| {
                topic.name.as_str()
            });
        if !denied.is_empty() {
            let names: Vec<&str> = denied.iter().map(|topic| topic.name.as_str()).collect();
            result.explain_missing_topics(&format!("Unauthorized to CREATE on topics {}", names.join(", ")));
            return;
        }
    }
    // As in Kafka, a failure is remembered for two heartbeat intervals, so that each member hears of it.
    let failure_pause_ms = 2 * i64::from(result.usual_interval_ms);
    // This starts the creation, and returns the topics whose earlier attempt has failed.
    let failures = auto_topic_creation::create_whole(context, topics, failure_pause_ms);
    if !failures.is_empty() {
        let shown = failures.iter().take(FAILURES_SHOWN);
        let shown: Vec<String> = shown
            .map(|(topic, reason)| format!("{topic} ({reason})"))
            .collect();
        let others = match failures.len() - shown.len() {
            0 => String::new(),
            others => format!(" and {others} more"),
        };
        result.explain_missing_topics(&format!("Creation failed: {}{others}", shown.join(", ")));
    }
}

impl ErrorResponse<StreamsGroupHeartbeatRequest> for StreamsGroupHeartbeatResponse {
    fn error_response(
        _context: &RequestContext,
        _request: &StreamsGroupHeartbeatRequest,
        error: &ApiError,
    ) -> Self {
        let message = match error.code {
            ErrorCode::StreamsInvalidTopology => error.message.clone(),
            _ => None,
        };
        Self::default()
            .with_error_code(error.code.code())
            .with_error_message(message.map(StrBytes::from_string))
    }
}
