//! Hands out producer ids from blocks that the controller assigns (Kafka's `RPCProducerIdManager`).
//!
//! The controller commits a block before it answers, so no id is given out twice, even after a restart. The
//! next block is requested when 90 % of the current one is used, with one request at a time.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::isr::replica_state::UNKNOWN_BROKER_EPOCH;
use kavka_client::{ControllerChannel, warn_if_denied};
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_metadata::MetadataCache;
use kavka_protocol::messages::AllocateProducerIdsRequest;
use kavka_protocol::{ApiError, ApiKey};
use kavka_telemetry::{error, info};

const PREFETCH_PERCENT: i64 = 90;
const RETRY_BACKOFF_MS: i64 = 50;
/// How long `generate` waits for a block. Kafka refuses at once, and the client retries after this long.
const FIRST_BLOCK_WAIT: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Ids `first..first + length`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdBlock {
    pub first: i64,
    pub length: i32,
}

impl ProducerIdBlock {
    fn end(&self) -> i64 {
        self.first + i64::from(self.length)
    }
}

/// Requests a block and returns `None` if the request failed.
pub trait ProducerIdAllocator: Send + Sync + 'static {
    fn allocate(&self) -> Pin<Box<dyn Future<Output = Option<ProducerIdBlock>> + Send>>;

    /// Producers of another cluster may be using the ids below this one.
    fn lowest_new_id(&self) -> i64 {
        0
    }
}

#[derive(Default)]
struct Blocks {
    /// The block in use and its next id.
    current: Option<(ProducerIdBlock, i64)>,
    next: Option<ProducerIdBlock>,
    is_in_flight: bool,
    /// No request is sent before this monotonic time.
    backoff_until_ms: MonotonicMs,
    dropped_below: i64,
}

impl Blocks {
    /// Drops the blocks below `lowest`, but only once, because Apache Kafka's controller gives out low
    /// ones again.
    fn drop_below(&mut self, lowest: i64) {
        if lowest > self.dropped_below {
            self.current.take_if(|(block, _)| block.first < lowest);
            self.next.take_if(|block| block.first < lowest);
            // A block that is on its way may still be a low one.
            if !self.is_in_flight {
                self.dropped_below = lowest;
            }
        }
    }

    fn take(&mut self) -> Option<i64> {
        if self.current.is_none_or(|(block, next_id)| next_id >= block.end()) {
            let block = self.next.take()?;
            self.current = Some((block, block.first));
        }
        let (_, next_id) = self.current.as_mut()?;
        let id = *next_id;
        *next_id += 1;
        Some(id)
    }

    fn needs_block(&self) -> bool {
        self.next.is_none()
            && self.current.is_none_or(|(block, next_id)| {
                (next_id - block.first) * 100 >= i64::from(block.length) * PREFETCH_PERCENT
            })
    }

    /// Makes `block` the next one, and returns true. Returns false for a block that is invalid or does not
    /// lie above the current one, because its ids may be in use.
    fn add(&mut self, block: ProducerIdBlock) -> bool {
        let is_usable = block.first >= 0
            && block.length > 0
            && self
                .current
                .is_none_or(|(current, _)| block.first >= current.end());
        if is_usable {
            self.next = Some(block);
        } else {
            error!(
                ?block,
                "the block of producer ids does not follow the current one"
            );
        }
        is_usable
    }
}

pub struct ProducerIdManager {
    allocator: Arc<dyn ProducerIdAllocator>,
    clock: Arc<dyn Clock>,
    state: Mutex<Blocks>,
    answered: Notify,
}

impl ProducerIdManager {
    pub fn new(allocator: Arc<dyn ProducerIdAllocator>, clock: Arc<dyn Clock>) -> Arc<Self> {
        let state = Mutex::new(Blocks {
            // The first request need not wait, whatever the clock shows.
            backoff_until_ms: MonotonicMs::MIN,
            ..Blocks::default()
        });
        Arc::new(Self {
            allocator,
            clock,
            state,
            answered: Notify::new(),
        })
    }

    /// Returns the next id, or `None` if no block came in time. The client then has to retry.
    pub async fn generate(self: &Arc<Self>) -> Option<i64> {
        let deadline = tokio::time::Instant::now() + FIRST_BLOCK_WAIT;
        loop {
            // The waiter is registered first, so that it cannot miss a response.
            let answered = self.answered.notified();
            let (id, is_in_flight) = self.take_or_request();
            // Without a request in flight, as during the backoff, there is no block to wait for.
            if id.is_some() || !is_in_flight {
                return id;
            }
            if tokio::time::timeout_at(deadline, answered).await.is_err() {
                return self.state.lock().take();
            }
        }
    }

    /// Takes an id if there is one, and requests the next block if that is due. Returns the id, and whether a
    /// request for a block is in flight.
    fn take_or_request(self: &Arc<Self>) -> (Option<i64>, bool) {
        let mut state = self.state.lock();
        state.drop_below(self.allocator.lowest_new_id());
        let id = state.take();
        if state.needs_block() && !state.is_in_flight && self.clock.monotonic_ms() >= state.backoff_until_ms {
            state.is_in_flight = true;
            tokio::spawn(self.clone().request_block());
        }
        (id, state.is_in_flight)
    }

    async fn request_block(self: Arc<Self>) {
        // An allocator that panics must not leave the manager waiting for ever.
        let _answered = RequestGuard(&self);
        let block = self.allocator.allocate().await;
        let mut state = self.state.lock();
        let is_added = match block {
            Some(block) => state.add(block),
            None => false,
        };
        if !is_added {
            state.backoff_until_ms = self.clock.monotonic_ms() + RETRY_BACKOFF_MS;
        }
    }
}

/// Marks the request as finished when it is dropped.
struct RequestGuard<'a>(&'a ProducerIdManager);

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        self.0.state.lock().is_in_flight = false;
        self.0.answered.notify_waiters();
    }
}

/// Asks the active controller.
pub struct ControllerProducerIdAllocator {
    pub controller: ControllerChannel,
    pub metadata: MetadataCache,
    pub node_id: i32,
}

impl ProducerIdAllocator for ControllerProducerIdAllocator {
    fn lowest_new_id(&self) -> i64 {
        self.metadata.load().lowest_new_producer_id()
    }

    fn allocate(&self) -> Pin<Box<dyn Future<Output = Option<ProducerIdBlock>> + Send>> {
        let controller = self.controller.clone();
        let broker_epoch = self
            .metadata
            .load()
            .cluster
            .broker_epoch(self.node_id)
            .unwrap_or(UNKNOWN_BROKER_EPOCH);
        let request = AllocateProducerIdsRequest::default()
            .with_broker_id(self.node_id.into())
            .with_broker_epoch(broker_epoch);
        Box::pin(async move {
            let allocated = async move {
                let response = controller.send(REQUEST_TIMEOUT, |_| request).await?;
                warn_if_denied(ApiKey::AllocateProducerIds, response.error_code);
                ApiError::check(response.error_code)?;
                Ok::<_, ApiError>(ProducerIdBlock {
                    first: response.producer_id_start.0,
                    length: response.producer_id_len,
                })
            };
            match allocated.await {
                Ok(block) => Some(block),
                Err(error) => {
                    info!(%error, "the controller gave no producer ids");
                    None
                }
            }
        })
    }
}

#[cfg(test)]
#[path = "producer_ids_test.rs"]
mod producer_ids_test;
