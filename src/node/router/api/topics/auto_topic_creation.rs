//! Creates topics on first use (Kafka's `AutoTopicCreationManager`): unknown topics that a Metadata request
//! names, the topics of the coordinators, and the internal topics of streams groups.
//!
//! The client does not wait for the creation. It gets a retriable error and asks again.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use crate::pipeline::auditing::Deeds;
use crate::pipeline::forwarding;
pub use crate::topics_in_creation::AutoTopicCreation;
use crate::{Broker, RequestContext};
use kavka_client::MISSING_PERMISSION_ADVICE;
use kavka_concepts::failed_creation::FailedCreation;
use kavka_config::KafkaConfig;
use kavka_config::topic_guards::topic_rules::{NAME_PATTERN, rule_named_in};
use kavka_protocol::internal_topics::{
    GROUP_METADATA_TOPIC, REMOTE_LOG_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
    is_internal,
};
use kavka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kavka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, TopicName};
use kavka_protocol::{ApiError, ApiKey, ErrorCode, StrBytes};
use kavka_telemetry::{complaints, warn};

/// Every KRaft controller serves this version.
const CREATE_TOPICS_VERSION: i16 = 7;
/// Names pile up while no controller is active. Those beyond this number wait for the client to ask again.
const TOPICS_IN_FLIGHT_MAX: usize = 10_000;
/// Clients ask several times a second, so a failure is logged at most once in this time.
const WARNING_INTERVAL_MS: i64 = 10_000;
/// For this long, clients are told of a rule's refusal, and the controller is not asked again.
const REFUSAL_MEMORY_MS: i64 = 5000;

#[derive(Clone, Copy)]
enum CreatedFor {
    /// A topic that could not be created is tried again as soon as a client asks for it, unless a rule has
    /// refused it.
    AnyClient,
    /// A topic that could not be created is tried again only after this pause.
    StreamsGroup { failure_pause_ms: i64 },
}

/// Creates topics with the permissions and the quota of the client.
pub fn create(context: &RequestContext, names: Vec<String>) {
    // `__remote_log_metadata` is left to tiered storage. With the defaults of other topics, it would lose its
    // records after a week.
    let has_tiering = context.broker.replica_manager.has_tiering();
    let topics = names
        .iter()
        .filter(|name| !(has_tiering && *name == REMOTE_LOG_METADATA_TOPIC))
        .map(|name| creatable_topic(&context.broker.config, name));
    start(&context.broker, topics, CreatedFor::AnyClient, |request| {
        let (response, broker) = (forward_and_audit(context, request), context.broker.clone());
        async move {
            let response = response.await?;
            broker
                .auto_topic_creation
                .note_created(&response, broker.clock.now_ms());
            Ok(response)
        }
    });
}

/// The error for a Metadata response, if a rule for topics has just refused this one.
///
/// Clients give up at once only on an invalid name. That is right for a name which no topic can have, but
/// after any other refusal a consumer must go on waiting, because somebody may create the topic properly.
pub(super) fn refusal_by_rule(broker: &Broker, name: &str) -> Option<ErrorCode> {
    let failures = broker.auto_topic_creation.failures.lock();
    let (reason, _) = failures
        .get(name)
        .filter(|(_, until_ms)| broker.clock.monotonic_ms() < *until_ms)?;
    Some(match rule_named_in(reason)? {
        NAME_PATTERN => ErrorCode::InvalidTopicException,
        _ => ErrorCode::PolicyViolation,
    })
}

/// Like [`create`], for the internal topics of a streams group, which come with their own settings. A topic
/// that has failed is not tried again for `failure_pause_ms`. Returns the topics in such a pause, each with
/// the reason.
pub(crate) fn create_whole(
    context: &RequestContext,
    topics: Vec<CreatableTopic>,
    failure_pause_ms: i64,
) -> Vec<(String, String)> {
    let broker = &context.broker;
    let now_ms = broker.clock.monotonic_ms();
    let (mut paused, mut to_create) = (Vec::new(), Vec::new());
    for topic in topics {
        let failures = broker.auto_topic_creation.failures.lock();
        match failures.get(topic.name.as_str()) {
            Some((reason, until_ms)) if now_ms < *until_ms => {
                paused.push((topic.name.to_string(), reason.clone()));
            }
            _ => to_create.push(topic),
        }
    }
    let created_for = CreatedFor::StreamsGroup { failure_pause_ms };
    start(broker, to_create, created_for, |request| {
        forward_and_audit(context, request)
    });
    paused
}

/// The client's own request is no change, so the router table does not record this one.
fn forward_and_audit(
    context: &RequestContext,
    request: CreateTopicsRequest,
) -> impl Future<Output = Result<CreateTopicsResponse, ApiError>> + use<> {
    let mut deeds = Deeds::new(context, ApiKey::CreateTopics);
    let was_resent = Arc::new(AtomicBool::new(false));
    let forwarded =
        forwarding::forward_detached(context, &request, CREATE_TOPICS_VERSION, was_resent.clone());
    async move {
        let response = forwarded.await;
        deeds.record(&request, response.as_ref().ok(), &was_resent);
        response
    }
}

/// Creates the topic of a coordinator, for which a client needs no permission.
pub fn create_as_broker(broker: &Arc<Broker>, name: &str) {
    let channel = broker.controller_channel.clone();
    start(
        broker,
        [creatable_topic(&broker.config, name)],
        CreatedFor::AnyClient,
        |request| async move {
            let timeout = Duration::from_millis(request.timeout_ms.unsigned_abs().into());
            channel.send(timeout, |_| request).await.map_err(ApiError::from)
        },
    );
}

/// Starts to create those of `topics` that are not being created yet. Their names must be valid.
fn start<Response>(
    broker: &Arc<Broker>,
    topics: impl IntoIterator<Item = CreatableTopic>,
    created_for: CreatedFor,
    send: impl FnOnce(CreateTopicsRequest) -> Response,
) where
    Response: Future<Output = Result<CreateTopicsResponse, ApiError>> + Send + 'static,
{
    let request = CreateTopicsRequest::default()
        .with_timeout_ms(broker.config.request_timeout_ms)
        .with_topics(mark_in_flight(&broker.auto_topic_creation, topics));
    let names: Vec<String> = request
        .topics
        .iter()
        .map(|topic| topic.name.to_string())
        .collect();
    if names.is_empty() {
        return;
    }
    let response = send(request);
    let broker = broker.clone();
    tokio::spawn(async move {
        let failures = failures_in(response.await, &names);
        finish(&broker, &names, &failures, created_for);
    });
}

/// Returns the topics that it has marked: those that were not in flight yet, as far as there is room.
fn mark_in_flight(
    creation: &AutoTopicCreation,
    topics: impl IntoIterator<Item = CreatableTopic>,
) -> Vec<CreatableTopic> {
    let mut marked = Vec::new();
    for topic in topics {
        let mut in_flight = creation.in_flight.lock();
        if in_flight.len() >= TOPICS_IN_FLIGHT_MAX {
            continue;
        }
        let is_new = in_flight.insert(topic.name.to_string());
        if is_new {
            marked.push(topic);
        }
    }
    marked
}

/// Records how the creation of the topics `names` has ended. They are then no longer in flight.
fn finish(broker: &Broker, names: &[String], failures: &[(String, ApiError)], created_for: CreatedFor) {
    let (creation, now_ms) = (&broker.auto_topic_creation, broker.clock.monotonic_ms());
    if let CreatedFor::StreamsGroup { failure_pause_ms } = created_for {
        creation.remember(failures, now_ms, failure_pause_ms);
    } else {
        let mut refused = failures.to_vec();
        refused.retain(|(_, error)| rule_named_in(error.message_or_default()).is_some());
        creation.remember(&refused, now_ms, REFUSAL_MEMORY_MS);
    }
    for name in names {
        if is_internal(name) {
            let failure = failures.iter().find(|(topic, _)| topic == name);
            note_internal_creation(broker, name, failure.map(|(_, error)| error));
        }
        creation.in_flight.lock().remove(name);
    }
    let mut next_warning_ms = creation.next_warning_ms.lock();
    if let Some((topic, error)) = failures.first()
        && now_ms >= *next_warning_ms
    {
        *next_warning_ms = now_ms + WARNING_INTERVAL_MS;
        let is_of_streams_group = matches!(created_for, CreatedFor::StreamsGroup { .. });
        let log = || warn_of_failure(topic, error, is_of_streams_group);
        // These two kinds of topics have troubles of their own.
        match is_of_streams_group || is_internal(topic) {
            true => complaints::ignoring(log),
            false => log(),
        }
    }
}

fn warn_of_failure(topic: &str, error: &ApiError, is_of_streams_group: bool) {
    if error.code == ErrorCode::PolicyViolation {
        warn!("Topic {topic} cannot be created on first use. {error}");
        return;
    }
    let advice = match error.code {
        // The topics of a streams group bring their own settings, so the advice is not for them.
        ErrorCode::InvalidReplicationFactor if !is_of_streams_group => {
            format!(" Start more brokers or lower {}.", replication_factor_key(topic))
        }
        ErrorCode::TopicAuthorizationFailed if is_internal(topic) => format!(" {MISSING_PERMISSION_ADVICE}"),
        _ => String::new(),
    };
    warn!("Topic {topic} cannot be created, so its clients wait. {error}{advice}");
}

/// Keeps the failure of an internal topic for the broker's report of its troubles. A success removes the
/// earlier failure.
fn note_internal_creation(broker: &Broker, topic: &str, error: Option<&ApiError>) {
    let mut known = broker.auto_topic_creation.internal_failures.lock();
    let earlier = known.remove(topic);
    let Some(error) = error else { return };
    let settings = replication_settings(&broker.config, topic);
    let broker_count = broker.metadata.load().cluster.brokers.len();
    let now_ms = broker.clock.monotonic_ms();
    let failure = FailedCreation::new(settings, broker_count, error.message_or_default(), now_ms);
    known.insert(topic.to_owned(), failure.after(earlier.as_ref()));
}

/// Returns the key and value of the topic's replication factor, and then of its minimum ISR if it has one.
fn replication_settings(config: &KafkaConfig, topic: &str) -> Vec<(String, i32)> {
    let factor = creatable_topic(config, topic).replication_factor;
    let mut settings = vec![(replication_factor_key(topic).to_owned(), i32::from(factor))];
    let min_isr = match topic {
        TRANSACTION_STATE_TOPIC => Some((
            "transaction.state.log.min.isr",
            config.transaction_state_log_min_isr,
        )),
        SHARE_GROUP_STATE_TOPIC => Some((
            "share.coordinator.state.topic.min.isr",
            config.share_coordinator_state_topic_min_isr.into(),
        )),
        _ => None,
    };
    if let Some((key, value)) = min_isr {
        settings.push((key.to_owned(), value));
    }
    settings
}

fn failures_in(
    response: Result<CreateTopicsResponse, ApiError>,
    names: &[String],
) -> Vec<(String, ApiError)> {
    let topics = match response {
        Ok(response) => response.topics.into_iter(),
        Err(error) => return names.iter().map(|name| (name.clone(), error.clone())).collect(),
    };
    let failures = topics.filter_map(|topic| {
        let code = ErrorCode::from_code(topic.error_code);
        let message = topic.error_message.map(|message| message.to_string());
        (code.is_error() && code != ErrorCode::TopicAlreadyExists)
            .then(|| (topic.name.to_string(), ApiError { code, message }))
    });
    failures.collect()
}

fn replication_factor_key(topic: &str) -> &'static str {
    match topic {
        GROUP_METADATA_TOPIC => "offsets.topic.replication.factor",
        TRANSACTION_STATE_TOPIC => "transaction.state.log.replication.factor",
        SHARE_GROUP_STATE_TOPIC => "share.coordinator.state.topic.replication.factor",
        _ => "default.replication.factor",
    }
}

fn creatable_topic(config: &KafkaConfig, name: &str) -> CreatableTopic {
    let (partitions, replication_factor, configs) = match name {
        GROUP_METADATA_TOPIC => (
            config.offsets_topic_num_partitions,
            config.offsets_topic_replication_factor,
            group_metadata_configs(config),
        ),
        TRANSACTION_STATE_TOPIC => (
            config.transaction_state_log_num_partitions,
            config.transaction_state_log_replication_factor,
            transaction_state_configs(config),
        ),
        SHARE_GROUP_STATE_TOPIC => (
            config.share_coordinator_state_topic_num_partitions,
            config.share_coordinator_state_topic_replication_factor,
            share_group_state_configs(config),
        ),
        _ => {
            // With -1, the controller takes its own default.
            let if_set = |key: &str, value: i32| config.original(key).map_or(-1, |_| value);
            let factor = if_set("default.replication.factor", config.default_replication_factor);
            (
                if_set("num.partitions", config.num_partitions),
                i16::try_from(factor).unwrap_or(i16::MAX),
                Vec::new(),
            )
        }
    };
    let mut topic = CreatableTopic::default();
    topic.name = TopicName(StrBytes::from_string(name.to_owned()));
    topic.num_partitions = partitions;
    topic.replication_factor = replication_factor;
    topic.configs = configs
        .into_iter()
        .map(|(name, value)| {
            let mut config = CreatableTopicConfig::default();
            config.name = StrBytes::from_static_str(name);
            config.value = Some(StrBytes::from_string(value));
            config
        })
        .collect();
    topic
}

type TopicConfigs = Vec<(&'static str, String)>;

fn group_metadata_configs(config: &KafkaConfig) -> TopicConfigs {
    vec![
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "producer".to_owned()),
        ("segment.bytes", config.offsets_topic_segment_bytes.to_string()),
    ]
}

fn transaction_state_configs(config: &KafkaConfig) -> TopicConfigs {
    vec![
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "uncompressed".to_owned()),
        (
            "min.insync.replicas",
            config.transaction_state_log_min_isr.to_string(),
        ),
        (
            "segment.bytes",
            config.transaction_state_log_segment_bytes.to_string(),
        ),
        ("unclean.leader.election.enable", "false".to_owned()),
    ]
}

fn share_group_state_configs(config: &KafkaConfig) -> TopicConfigs {
    vec![
        ("cleanup.policy", "delete".to_owned()),
        ("compression.type", "producer".to_owned()),
        (
            "min.insync.replicas",
            config.share_coordinator_state_topic_min_isr.to_string(),
        ),
        ("retention.ms", "-1".to_owned()),
        (
            "segment.bytes",
            config.share_coordinator_state_topic_segment_bytes.to_string(),
        ),
    ]
}
