//! Sends copy appends, and finds out which brokers and topics take them. This is an extension of kavka.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::{ByPartition, Cluster, ClusterError, ClusterResult, Route, by_topic, check, completed, text};
use kavka_concepts::copy_append::{CopyAnswer, CopyAppend, MARK, MARK_KEY};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_config::describe::ConfigSource;
use kavka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kavka_protocol::messages::produce_response::PartitionProduceResponse;
use kavka_protocol::messages::{ApiVersionsRequest, ProduceRequest};
use kavka_protocol::private_tags::COPY_TAG;
use kavka_protocol::{ApiKey, ErrorCode};

const LAST_PRODUCE_WITH_NAMES: i16 = 12;
const FIRST_API_VERSIONS_WITH_TAGS: i16 = 3;
const ACKS_ALL: i16 = -1;

impl Cluster {
    /// Whether each topic is marked. One whose configs this user may not read is left out.
    pub fn marks<'a>(
        &'a self,
        topics: &'a [&'a str],
    ) -> BoxFuture<'a, ClusterResult<BTreeMap<String, bool>>> {
        Box::pin(async move {
            if topics.is_empty() {
                return Ok(BTreeMap::new());
            }
            let resources = Vec::from_iter(topics.iter().copied().map(ConfigResource::topic));
            let described = self.describe_configs(&resources, Some(&[MARK_KEY])).await?;
            let marks = described.into_iter().filter_map(|(topic, configs)| {
                let entry = configs
                    .ok()?
                    .into_iter()
                    .find(|it| it.name.as_str() == MARK_KEY)?;
                let is_own = entry.config_source == ConfigSource::TopicConfig as i8;
                Some((
                    topic.name.to_string(),
                    is_own && entry.value?.trim().parse() == Ok(MARK),
                ))
            });
            Ok(marks.collect())
        })
    }

    /// Makes one attempt, and also returns for how long the leader throttles this client. The leader waits
    /// for its followers up to `wait`, which must be shorter than the timeout of a request.
    pub fn copy_append<'a>(
        &'a self,
        leader: i32,
        appends: &'a [(TopicPartition, CopyAppend)],
        wait: Duration,
    ) -> BoxFuture<'a, ClusterResult<(ByPartition<CopyAnswer>, Duration)>> {
        Box::pin(async move {
            let build = |version| produce_request(version, appends, wait);
            let response = self
                .send_once(LAST_PRODUCE_WITH_NAMES, Route::Node(leader), build)
                .await?;
            let mut answers = ByPartition::new();
            for topic in &response.responses {
                for answer in &topic.partition_responses {
                    let partition = TopicPartition::new(topic.name.as_str(), answer.index);
                    answers.insert(partition, answer_of(leader, answer));
                }
            }
            let asked = appends.iter().map(|(partition, _)| partition.clone());
            let throttle = Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0));
            Ok((completed(answers, asked), throttle))
        })
    }

    /// Asks in ApiVersions, which needs no rights.
    pub fn takes_copies(&self, broker: i32) -> BoxFuture<'_, ClusterResult<bool>> {
        Box::pin(async move {
            let build = |version| {
                if version < FIRST_API_VERSIONS_WITH_TAGS {
                    return ApiVersionsRequest::default();
                }
                let mut request = ApiVersionsRequest::default()
                    .with_client_software_name(text("kavka"))
                    .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
                request.unknown_tagged_fields.insert(COPY_TAG, Bytes::new());
                request
            };
            let route = Route::Node(broker);
            let response = self
                .call_up_to(FIRST_API_VERSIONS_WITH_TAGS, route, build, Ok)
                .await?;
            check(response.error_code, None)?;
            Ok(response.unknown_tagged_fields.contains_key(&COPY_TAG))
        })
    }
}

fn produce_request(version: i16, appends: &[(TopicPartition, CopyAppend)], wait: Duration) -> ProduceRequest {
    let entries = appends.iter().map(|(partition, append)| {
        let mut data = PartitionProduceData::default()
            .with_index(partition.partition)
            .with_records(Some(Bytes::new()));
        if ApiKey::Produce.is_flexible(version) {
            data.unknown_tagged_fields = append.to_tags();
        }
        (partition, data)
    });
    let topics = by_topic(entries).map(|(name, entries)| {
        TopicProduceData::default()
            .with_name(name)
            .with_partition_data(entries)
    });
    ProduceRequest::default()
        .with_acks(ACKS_ALL)
        .with_timeout_ms(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX))
        .with_topic_data(topics.collect())
}

fn answer_of(leader: i32, response: &PartitionProduceResponse) -> ClusterResult<CopyAnswer> {
    match CopyAnswer::in_tags(&response.unknown_tagged_fields) {
        Ok(Some(answer)) => check(response.error_code, response.error_message.as_ref()).map(|()| answer),
        Ok(None) => Err(ClusterError::api(
            ErrorCode::UnsupportedVersion,
            format!("The leader, broker {leader}, takes no copies: it runs Apache Kafka."),
        )),
        Err(error) => Err(ClusterError::Invalid(error.to_string())),
    }
}
