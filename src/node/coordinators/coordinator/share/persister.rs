//! The client by which a partition's leader or a group's coordinator reaches the share coordinator.
//!
//! A coordinator on this node is called directly. Operations for another broker are batched. An operation is
//! repeated while its coordinator moves or loads, so one that fails may still have been applied.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::broker_requests::StateEntry;
use super::{
    ShareCoordinatorService, SharePartitionKey, StateAnswer, StateOperation, StateUpdate, StoredState,
};
use crate::broker_channel::{BrokerChannel, BrokerDirectory};
use kavka_io::backoff::Backoff;
use kavka_metadata::partition::NO_LEADER;
use kavka_protocol::internal_topics::SHARE_GROUP_STATE_TOPIC;
use kavka_protocol::{ApiError, ErrorCode};
use kavka_telemetry::debug;

/// The time for a partition leader's read or write. It outlasts the fail-over of a broker, and ends before a
/// client gives up its request.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// A caller may give several operations the same deadline. One that begins late still gets this much time.
const ATTEMPT_TIME_MIN: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Backoff = Backoff::new(5, 200);

#[derive(Clone)]
pub struct SharePersister(Arc<PersisterRoutes>);

struct PersisterRoutes {
    local: Arc<ShareCoordinatorService>,
    brokers: BrokerDirectory,
    remote: BrokerChannel<StateEntry>,
    create_topic: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl SharePersister {
    pub fn new(local: Arc<ShareCoordinatorService>, brokers: BrokerDirectory) -> Self {
        Self(Arc::new(PersisterRoutes {
            local,
            remote: BrokerChannel::new(brokers.clone()),
            brokers,
            create_topic: OnceLock::new(),
        }))
    }

    /// `start_creation` is called again and again while `__share_group_state` is needed and missing.
    pub fn create_topic_with(&self, start_creation: impl Fn() + Send + Sync + 'static) {
        self.0.create_topic.get_or_init(|| Box::new(start_creation));
    }

    /// Reads the state and fences the leaders of lower epochs.
    pub async fn read_state(
        &self,
        key: &SharePartitionKey,
        leader_epoch: i32,
    ) -> Result<StoredState, ApiError> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let answer = self
            .execute(key, StateOperation::Read { leader_epoch }, deadline)
            .await?;
        Ok(StoredState {
            state_epoch: answer.state_epoch,
            start_offset: answer.start_offset,
            batches: answer.batches,
        })
    }

    /// Returns when the update is committed.
    pub async fn write_state(&self, key: &SharePartitionKey, update: StateUpdate) -> Result<(), ApiError> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        self.execute(key, StateOperation::Write(update), deadline)
            .await
            .map(drop)
    }

    /// Fails with COORDINATOR_NOT_AVAILABLE if no coordinator answers before the deadline.
    pub fn execute<'a>(
        &'a self,
        key: &'a SharePartitionKey,
        operation: StateOperation,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<StateAnswer, ApiError>> {
        Box::pin(async move {
            let deadline = deadline.max(Instant::now() + ATTEMPT_TIME_MIN);
            let mut backoff = RETRY_BACKOFF;
            while Instant::now() < deadline {
                let attempt = tokio::time::timeout_at(deadline, self.attempt(key, operation.clone()));
                match attempt.await {
                    Ok(Err(error)) if self.is_transient(key, error.code) => {
                        debug!(%key, %error, "the share coordinator is asked again");
                        tokio::time::sleep(backoff.next_delay()).await;
                    }
                    Ok(result) => return result,
                    Err(_) => break,
                }
            }
            Err(ErrorCode::CoordinatorNotAvailable.into())
        })
    }

    fn is_transient(&self, key: &SharePartitionKey, error: ErrorCode) -> bool {
        match error {
            ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator => true,
            // The coordinator may not have heard of a new partition yet.
            ErrorCode::UnknownTopicOrPartition => {
                let image = self.0.brokers.metadata.load();
                image.topics.partition(key.topic_id, key.partition).is_some()
            }
            _ => false,
        }
    }

    async fn attempt(
        &self,
        key: &SharePartitionKey,
        operation: StateOperation,
    ) -> Result<StateAnswer, ApiError> {
        let routes = &*self.0;
        // Without the topic no state exists, so there is nothing to delete or to summarize. These operations
        // do not wait for its creation, because too few brokers may be running for that.
        if matches!(operation, StateOperation::Delete | StateOperation::ReadSummary) && !self.has_topic() {
            return Ok(StateAnswer::default());
        }
        let partition = routes.local.partition_for(&key.to_string());
        let leader = self
            .leader_or_create_topic(partition)
            .ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let key = key.clone();
        if leader == routes.brokers.node_id {
            return routes.local.execute_in(partition, key, operation).await;
        }
        let entry = StateEntry {
            key,
            state_partition: partition,
            operation,
        };
        let answer = routes.remote.send(leader, entry).await;
        answer.ok_or(ErrorCode::CoordinatorNotAvailable)?
    }

    fn has_topic(&self) -> bool {
        let image = self.0.brokers.metadata.load();
        image.topics.by_name(SHARE_GROUP_STATE_TOPIC).is_some()
    }

    /// Returns `None` if the partition has no leader. If the topic is missing, this also starts its creation.
    fn leader_or_create_topic(&self, partition: i32) -> Option<i32> {
        let image = self.0.brokers.metadata.load();
        let Some(topic) = image.topics.by_name(SHARE_GROUP_STATE_TOPIC) else {
            if let Some(start_creation) = self.0.create_topic.get() {
                start_creation();
            }
            return None;
        };
        let leader = topic.partitions.get(&partition)?.leader;
        (leader != NO_LEADER).then_some(leader)
    }
}
