//! Decides which requests are too much work for the threads that serve all clients, and runs them on the
//! bulk runtime, which has threads of its own. The records of a produce do not count here: `disk_gate.rs`
//! moves long work on them to other threads.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use super::throttling;
use crate::request_error::RequestError;
use crate::row::ApiRow;
use crate::{Answer, RequestContext, request};
use kavka_metadata::{TopicImage, TopicsImage};
use kavka_protocol::messages::MetadataRequest;
use kavka_protocol::{ApiKey, layout};

/// A request of this size without records has so many elements that it may take a second to handle.
const BULKY_BYTES: usize = 256 * 1024;
/// It takes about a millisecond to handle or to list so many topics and partitions.
const BULKY_ELEMENTS: usize = 2_000;
/// Requests with more elements take tens of MiB or more, so only one of them is decoded at a time.
const HUGE_ELEMENTS: usize = 100_000;

/// True if the request, or the answer that it asks for, is large.
pub(crate) fn is_bulky(context: &RequestContext, body: &Bytes) -> bool {
    let (api_key, version) = (context.api_key, context.api_version);
    if body.len() >= BULKY_BYTES {
        // A produce is usually large because of its records, so it is bulky only if it has many elements too.
        return api_key != ApiKey::Produce || elements(api_key, version, body) > BULKY_ELEMENTS;
    }
    match api_key {
        ApiKey::Metadata => lists_many_partitions(&context.broker.metadata.load().topics, version, body),
        ApiKey::DescribeCluster => request::activity_request(api_key, version, body).is_some(),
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
    let asked = match request.topics {
        Some(asked) if version > 0 || !asked.is_empty() => asked,
        // A null list asks for all topics, and so does an empty one in version 0.
        _ => return are_bulky_to_list(topics.iter()),
    };
    let known = asked.iter().filter_map(|topic| {
        let by_name = || topics.by_name(topic.name.as_ref()?);
        topics.by_id(topic.topic_id).or_else(by_name)
    });
    are_bulky_to_list(known)
}

fn are_bulky_to_list<'a>(topics: impl Iterator<Item = &'a Arc<TopicImage>>) -> bool {
    let mut listed = 0;
    for topic in topics {
        // The topic is an element of the response, and so is each partition.
        listed += 1 + topic.partitions.len();
        if listed > BULKY_ELEMENTS {
            return true;
        }
    }
    false
}

pub(crate) struct BulkRuntime {
    runtime: Handle,
    /// Its one permit lets a request with more than `HUGE_ELEMENTS` run.
    huge_requests: Arc<Semaphore>,
}

impl BulkRuntime {
    pub(crate) fn new(runtime: Handle) -> Self {
        Self {
            runtime,
            huge_requests: Arc::new(Semaphore::new(1)),
        }
    }

    /// Runs the handler of `row`, the API's entry in the router table, on the bulk runtime. `request_bytes`
    /// includes the header.
    pub(crate) async fn handle(
        &self,
        row: &'static ApiRow,
        context: RequestContext,
        body: Bytes,
        request_bytes: usize,
    ) -> Result<Answer, RequestError> {
        let (api_key, huge_requests) = (context.api_key, self.huge_requests.clone());
        let mut task = AbortOnDrop(self.runtime.spawn(async move {
            let is_huge = elements(api_key, context.api_version, &body) > HUGE_ELEMENTS;
            let mut permit = match is_huge {
                true => huge_requests.acquire().await.ok(),
                false => None,
            };
            let mut handling = pin!(throttling::handle(row, &context, body, request_bytes));
            // The permit is held only during the first poll, which decodes the request. It must not be held
            // while the request waits, because a fetch may wait for minutes.
            poll_fn(|waker_context| {
                let _released_after_this_poll = permit.take();
                handling.as_mut().poll(waker_context)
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
