//! Decides which requests are too much work for the threads that serve all clients, and runs them on the
//! bulk runtime. A produce with long work on its records goes to `disk_gate.rs` instead.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use super::throttling;
use crate::api::request_error::RequestError;
use crate::api::row::ApiRow;
use crate::api::{Answer, RequestContext, request};
use crate::metadata::{TopicImage, TopicsImage};
use crate::protocol::messages::MetadataRequest;
use crate::protocol::{ApiKey, layout};

/// A request of this size without records has so many elements that it may take a second to handle.
const BULKY_BYTES: usize = 256 * 1024;
/// It takes about a millisecond to handle or to list so many topics and partitions.
const BULKY_ELEMENTS: usize = 2_000;
/// Requests with more elements take tens of MiB or more, so only one of them is decoded at a time.
const HUGE_ELEMENTS: usize = 100_000;

/// True if the request, or the answer that it asks for, is large.
pub(in crate::api) fn is_bulky(context: &RequestContext, body: &Bytes) -> bool {
    let (api_key, version) = (context.api_key, context.api_version);
    match api_key {
        // A produce is usually large because of its records.
        ApiKey::Produce => body.len() >= BULKY_BYTES && elements(api_key, version, body) > BULKY_ELEMENTS,
        _ if body.len() >= BULKY_BYTES => true,
        ApiKey::Metadata => lists_many_partitions(&context.broker.metadata.load().topics, version, body),
        // A small push may inflate to `telemetry.max.bytes`.
        ApiKey::PushTelemetry => true,
        // These are rare, and their answers grow with the cluster.
        ApiKey::ConsumerGroupDescribe
        | ApiKey::DescribeAcls
        | ApiKey::DescribeClientQuotas
        | ApiKey::DescribeConfigs
        | ApiKey::DescribeGroups
        | ApiKey::DescribeLogDirs
        | ApiKey::DescribeProducers
        | ApiKey::DescribeShareGroupOffsets
        | ApiKey::DescribeTopicPartitions
        | ApiKey::DescribeUserScramCredentials
        | ApiKey::ListConfigResources
        | ApiKey::ListGroups
        | ApiKey::ListTransactions
        | ApiKey::ShareGroupDescribe
        | ApiKey::StreamsGroupDescribe => true,
        _ => false,
    }
}

/// The number of elements in all arrays of the request. A body that does not decode has none, and is refused
/// later.
fn elements(api_key: ApiKey, version: i16, body: &[u8]) -> usize {
    layout::check_request(api_key.code(), version, body).map_or(0, |checked| checked.elements)
}

fn lists_many_partitions(topics: &TopicsImage, version: i16, body: &Bytes) -> bool {
    if elements(ApiKey::Metadata, version, body) > BULKY_ELEMENTS {
        return true;
    }
    let Ok(request) = request::decode::<MetadataRequest>(ApiKey::Metadata, version, body.clone()) else {
        return false;
    };
    let mut listed = 0;
    let is_too_many = |topic: &Arc<TopicImage>| {
        listed += 1 + topic.partitions.len();
        listed > BULKY_ELEMENTS
    };
    // In version 0 an empty list means all topics.
    match request.topics.filter(|asked| version > 0 || !asked.is_empty()) {
        None => topics.iter().any(is_too_many),
        Some(asked) => asked
            .iter()
            .filter_map(|topic| {
                let by_name = || topics.by_name(topic.name.as_ref()?);
                topics.by_id(topic.topic_id).or_else(by_name)
            })
            .any(is_too_many),
    }
}

pub(in crate::api) struct BulkRuntime {
    runtime: Handle,
    /// Its one permit lets a request with more than `HUGE_ELEMENTS` run.
    huge_turn: Arc<Semaphore>,
}

impl BulkRuntime {
    pub(in crate::api) fn new(runtime: Handle) -> Self {
        Self {
            runtime,
            huge_turn: Arc::new(Semaphore::new(1)),
        }
    }

    /// `request_bytes` includes the header.
    pub(in crate::api) async fn handle(
        &self,
        row: &'static ApiRow,
        context: RequestContext,
        body: Bytes,
        request_bytes: usize,
    ) -> Result<Answer, RequestError> {
        let (api_key, huge_turn) = (context.api_key, self.huge_turn.clone());
        let mut task = AbortOnDrop(self.runtime.spawn(async move {
            let mut turn = match elements(api_key, context.api_version, &body) > HUGE_ELEMENTS {
                true => huge_turn.acquire().await.ok(),
                false => None,
            };
            let mut handling = pin!(throttling::handle(row, &context, body, request_bytes));
            // The turn ends when the request first waits, because a fetch may wait for minutes.
            poll_fn(|task| {
                let _turn = turn.take();
                handling.as_mut().poll(task)
            })
            .await
        }));
        match (&mut task.0).await {
            Ok(answer) => answer,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The node shuts down.
            Err(_) => Err(RequestError::Unanswered(api_key.name())),
        }
    }
}

/// Cancels a bulky request when its connection ends.
struct AbortOnDrop(JoinHandle<Result<Answer, RequestError>>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
#[path = "bulk_test.rs"]
mod bulk_test;
