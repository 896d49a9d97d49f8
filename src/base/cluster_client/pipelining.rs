//! Sends many small requests without a round trip for each: over one connection, or over several.
//!
//! Brokers before Kafka 3.0 take only one group in each FindCoordinator and OffsetFetch.

use std::collections::VecDeque;

use futures_util::stream::{self, Stream, StreamExt};
use tokio::time::timeout;

use super::{Cluster, ClusterResult, Route};
use kavka_client::{Address, ClientError};
use kavka_protocol::Request;

/// So many requests fit into a socket's buffer, so no write waits for a node that waits for us to read.
const IN_FLIGHT_MAX: usize = 100;
/// Each call that runs beside others takes a connection of its own.
pub const CALLS_AT_ONCE: usize = 16;

/// Runs a few of the calls at a time, and yields their results in order. The caller must go on polling, or
/// the calls that have begun time out.
pub fn overlapped<F: Future>(calls: impl IntoIterator<Item = F>) -> impl Stream<Item = F::Output> {
    stream::iter(calls).buffered(CALLS_AT_ONCE)
}

impl Cluster {
    /// Makes one attempt to send `count` requests to one node, and returns the responses in their order.
    /// `build` gets the version and the index of a request.
    pub(crate) async fn send_each<R: Request>(
        &self,
        max_version: i16,
        route: Route<'_>,
        count: usize,
        build: impl Fn(i16, usize) -> R,
    ) -> ClusterResult<Vec<R::Response>> {
        let peer = self.connect(route).await?;
        let address = peer.address().clone();
        self.nodes.lock().keep_idle(peer);
        let responses = Box::pin(self.exchange_each(max_version, &address, count, build)).await;
        responses.map_err(|error| self.note_failure(&address, error))
    }

    async fn exchange_each<R: Request>(
        &self,
        max_version: i16,
        address: &Address,
        count: usize,
        build: impl Fn(i16, usize) -> R,
    ) -> Result<Vec<R::Response>, ClientError> {
        let limit = self.settings().request_timeout;
        let idle = self.nodes.lock().pipelines.remove(address);
        let mut pipeline = match idle {
            Some(pipeline) if pipeline.is_usable() && !pipeline.needs_renewal() => pipeline,
            _ => {
                let peer = self.settings().connector.peer(address.clone());
                peer.into_pipeline(limit).await?
            }
        };
        let (mut in_flight, mut responses) = (VecDeque::new(), Vec::new());
        loop {
            let index: usize = responses.len() + in_flight.len();
            if index < count && in_flight.len() < IN_FLIGHT_MAX {
                let write = pipeline.write::<R>(max_version, |version| build(version, index));
                let written = timeout(limit, write).await;
                in_flight.push_back(written.unwrap_or(Err(ClientError::TimedOut))?);
            } else if let Some(oldest) = in_flight.pop_front() {
                let response = timeout(limit, pipeline.read::<R>(&oldest)).await;
                responses.push(response.unwrap_or(Err(ClientError::TimedOut))?);
            } else {
                self.nodes.lock().pipelines.insert(address.clone(), pipeline);
                return Ok(responses);
            }
        }
    }
}
