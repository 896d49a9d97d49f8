//! The partitions that this node coordinates. Starts and stops a task for each as its leadership comes and
//! goes, and hands operations to those tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinHandle;

use super::driver::{AppendConfig, Completion, ShardEvent};
use super::log::{PartitionLog, coordinator_error};
use super::shard::{CoordinatorShard, OperationContext, Outcome, Token, TopicChanges, TransactionEnd};
use super::task::{LoadSummary, PartitionTask, TaskControl, TaskEnvironment};
use kavka_concepts::TopicPartition;
use kavka_io::clock::Clock;
use kavka_metadata::{LocalReplicaChanges, MetadataCache, MetadataImage};
use kavka_protocol::{ApiError, ErrorCode};

#[derive(Debug, Clone)]
pub(crate) struct RuntimeConfig {
    /// The internal topic.
    pub topic: Arc<str>,
    pub append: AppendConfig,
    pub load_buffer_bytes: usize,
    pub loads_at_once: usize,
}

/// When this many operations are queued for a partition, further callers wait.
const QUEUE_LENGTH: usize = 1024;

/// Dropping the handle stops the partition's task.
struct PartitionHandle<S: CoordinatorShard> {
    control: Arc<TaskControl>,
    events: mpsc::Sender<ShardEvent<S>>,
}

impl<S: CoordinatorShard> Drop for PartitionHandle<S> {
    fn drop(&mut self) {
        self.control.stop();
    }
}

pub struct QueuedWrite<T>(oneshot::Receiver<Result<T, ApiError>>);

impl<T> QueuedWrite<T> {
    pub(crate) async fn response(self) -> Result<T, ApiError> {
        self.0.await.map_err(|_| ErrorCode::NotCoordinator)?
    }

    /// Waits until its records are committed. An error is one for a client.
    pub async fn committed(self) -> Result<T, ErrorCode> {
        self.response()
            .await
            .map_err(|error| coordinator_error(error.code))
    }
}

pub(crate) struct CoordinatorRuntime<S: CoordinatorShard> {
    environment: Arc<TaskEnvironment<S>>,
    executor: Handle,
    partitions: Mutex<BTreeMap<i32, PartitionHandle<S>>>,
    next_token: AtomicU64,
}

impl<S: CoordinatorShard> CoordinatorRuntime<S> {
    /// Tasks run on `executor`; `new_shard` is called for every load, with the partition and its leader
    /// epoch.
    pub fn new(
        config: RuntimeConfig,
        log: Arc<dyn PartitionLog>,
        clock: Arc<dyn Clock>,
        metadata: MetadataCache,
        executor: Handle,
        new_shard: impl Fn(i32, i32) -> S + Send + Sync + 'static,
    ) -> Self {
        let loads = Semaphore::new(config.loads_at_once.max(1));
        Self {
            environment: Arc::new(TaskEnvironment {
                config,
                log,
                clock,
                metadata,
                new_shard: Box::new(new_shard),
                loads,
            }),
            executor,
            partitions: Mutex::new(BTreeMap::new()),
            next_token: AtomicU64::new(0),
        }
    }

    /// Starts and stops tasks as this node gains and loses the leadership of the topic's partitions.
    pub fn on_local_changes(&self, changes: &LocalReplicaChanges) {
        let topic = &self.environment.config.topic;
        // Deletions come first, because the same delta may create the topic again.
        for (_, _, partition) in changes.deletes.iter().filter(|(name, ..)| name == topic) {
            self.resign(*partition, None);
        }
        let elected = changes.elected_leaders.iter().filter(|info| info.topic == *topic);
        self.elect(elected.map(|info| (info.partition, info.registration.leader_epoch)));
        for follower in changes.followers.iter().filter(|info| info.topic == *topic) {
            self.resign(follower.partition, Some(follower.registration.leader_epoch));
        }
    }

    /// Starts to coordinate partitions, each given with its leader epoch.
    pub fn elect(&self, elected: impl IntoIterator<Item = (i32, i32)>) {
        let topic = &self.environment.config.topic;
        let summary = Arc::new(LoadSummary::new(topic.clone(), self.environment.clock.clone()));
        let mut partitions = self.partitions.lock();
        for (partition, leader_epoch) in elected {
            // A running task is kept if no epoch was skipped, as from 5 to 6. From 5 to 7, another broker may
            // have led in epoch 6. A new task then replaces the old one, and loads the log again.
            if let Some(handle) = partitions.get(&partition)
                && leader_epoch <= handle.control.leader_epoch().saturating_add(1)
            {
                handle.control.raise_leader_epoch(leader_epoch);
                continue;
            }
            let control = Arc::new(TaskControl::new(leader_epoch));
            let (events, receiver) = mpsc::channel(QUEUE_LENGTH);
            let task = PartitionTask {
                environment: self.environment.clone(),
                partition: TopicPartition::new(topic.clone(), partition),
                control: control.clone(),
                events: receiver,
                summary: Some(summary.clone()),
            };
            partitions.insert(partition, PartitionHandle { control, events });
            self.executor.spawn(task.run());
        }
    }

    /// Stops coordinating a partition. `leader_epoch` is the next leader's, or `None` if the replica is gone.
    /// An epoch that is not above the task's own is outdated, and is ignored.
    pub fn resign(&self, partition: i32, leader_epoch: Option<i32>) {
        let mut partitions = self.partitions.lock();
        if let Some(handle) = partitions.get(&partition)
            && leader_epoch.is_none_or(|epoch| handle.control.leader_epoch() < epoch)
        {
            partitions.remove(&partition);
        }
    }

    /// The partitions that this node coordinates, including those that are still loading.
    pub fn partition_ids(&self) -> Vec<i32> {
        self.partitions.lock().keys().copied().collect()
    }

    /// Starts a job for each partition at every interval, until `job` returns `None` or the runtime is
    /// dropped. A partition whose last job still runs is skipped, so one that hangs delays no other.
    pub(crate) fn repeat_in_each_partition<F: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        interval: Duration,
        job: impl Fn(i32) -> Option<F> + Send + 'static,
    ) {
        let weak = Arc::downgrade(self);
        self.executor.spawn(async move {
            let mut started: BTreeMap<i32, JoinHandle<()>> = BTreeMap::new();
            loop {
                tokio::time::sleep(interval).await;
                let Some(runtime) = weak.upgrade() else { return };
                for partition in runtime.partition_ids() {
                    if started.get(&partition).is_none_or(JoinHandle::is_finished) {
                        let Some(work) = job(partition) else { return };
                        started.insert(partition, tokio::spawn(work));
                    }
                }
            }
        });
    }

    /// The partitions that have loaded, and serve requests.
    pub(crate) fn active_partition_ids(&self) -> Vec<i32> {
        let partitions = self.partitions.lock();
        let active = partitions
            .iter()
            .filter(|(_, handle)| handle.control.check_active().is_ok());
        active.map(|(index, _)| *index).collect()
    }

    pub(crate) fn partition_states(&self) -> BTreeMap<i32, &'static str> {
        let partitions = self.partitions.lock();
        partitions
            .iter()
            .map(|(index, handle)| (*index, handle.control.state_name()))
            .collect()
    }

    /// Every shard sees the new metadata before its next operation.
    pub fn on_metadata_update(&self, image: &Arc<MetadataImage>, changes: &TopicChanges) {
        for handle in self.partitions.lock().values() {
            handle.control.post_metadata(image, changes);
        }
    }

    pub fn shutdown(&self) {
        self.partitions.lock().clear();
    }

    async fn send(&self, partition: i32, event: ShardEvent<S>) -> Result<(), ApiError> {
        let events = {
            let partitions = self.partitions.lock();
            let handle = partitions.get(&partition).ok_or(ErrorCode::NotCoordinator)?;
            handle.control.check_active()?;
            handle.events.clone()
        };
        let sent = events.send(event).await;
        sent.map_err(|_| ErrorCode::NotCoordinator.into())
    }

    /// Runs an operation; its response comes once its records are committed.
    pub async fn write<T: Send + 'static>(
        &self,
        partition: i32,
        operation: impl FnOnce(&mut S, &OperationContext) -> Result<Outcome<S, T>, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        self.begin_write(partition, operation).await?.response().await
    }

    /// Returns when the operation is queued, so that each later one of the partition runs after it.
    pub async fn begin_write<T: Send + 'static>(
        &self,
        partition: i32,
        operation: impl FnOnce(&mut S, &OperationContext) -> Result<Outcome<S, T>, ApiError> + Send + 'static,
    ) -> Result<QueuedWrite<T>, ApiError> {
        let (sender, receiver) = oneshot::channel();
        let event = ShardEvent::Write {
            parked: None,
            operation: Box::new(move |shard, context| respond_on_commit(operation(shard, context), sender)),
        };
        self.send(partition, event).await?;
        Ok(QueuedWrite(receiver))
    }

    /// Runs an operation whose request may be parked, as a JoinGroup is. The shard sends the reply with
    /// `Effect::Reply`. If the operation fails before that, its error is returned.
    pub async fn write_parked(
        &self,
        partition: i32,
        operation: impl FnOnce(&mut S, &OperationContext, Token) -> Result<Outcome<S, ()>, ApiError>
        + Send
        + 'static,
    ) -> Result<S::Reply, ApiError> {
        let token = self.next_token.fetch_add(1, Ordering::Relaxed);
        let (reply_sender, reply) = oneshot::channel();
        let (write_sender, write_result) = oneshot::channel();
        let event = ShardEvent::Write {
            parked: Some((token, reply_sender)),
            operation: Box::new(move |shard, context| {
                respond_on_commit(operation(shard, context, token), write_sender)
            }),
        };
        self.send(partition, event).await?;
        if let Ok(reply) = reply.await {
            return Ok(reply);
        }
        // The task has dropped the parked reply, because the operation failed or the shard was unloaded.
        match write_result.await {
            Ok(Err(error)) => Err(error),
            Ok(Ok(())) | Err(_) => Err(ErrorCode::NotCoordinator.into()),
        }
    }

    /// Writes a transaction marker and applies it to the shard. Returns once the marker is committed.
    pub async fn end_transaction(&self, partition: i32, end: TransactionEnd) -> Result<(), ApiError> {
        let (sender, receiver) = oneshot::channel();
        let answer: Completion = Box::new(move |result| {
            let _ = sender.send(result.map_err(ApiError::from));
        });
        self.send(partition, ShardEvent::EndTransaction { end, answer })
            .await?;
        receiver.await.map_err(|_| ErrorCode::NotCoordinator)?
    }

    /// Fails if another coordinator may have taken over. An answer that was found without a write needs this,
    /// because a coordinator that is cut off or fenced does not learn of its successor.
    ///
    /// It waits until all in-sync followers have fetched again, or until those that have not are fewer than
    /// `min.insync.replicas`. No other leader can then have committed anything. Eligible leader replicas
    /// outside the ISR are not waited for.
    pub(crate) async fn confirm_leadership(&self, partition: i32) -> Result<(), ErrorCode> {
        let name = TopicPartition::new(self.environment.config.topic.clone(), partition);
        let confirmed = self.environment.log.confirm_leadership(&name).await;
        confirmed.map_err(|_| ErrorCode::NotCoordinator)
    }

    /// Reads every partition that this node coordinates. Fails if one of them is still loading.
    pub async fn read_all<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&S, i64) -> Vec<T> + Clone + Send + 'static,
    ) -> Result<Vec<T>, ErrorCode> {
        let mut all = Vec::new();
        for partition in self.partition_ids() {
            match self.read(partition, operation.clone()).await {
                Ok(found) => all.extend(found),
                // The partition has moved away meanwhile or has failed to load, so it is left out.
                Err(error) if error.code == ErrorCode::NotCoordinator => {}
                Err(error) => return Err(coordinator_error(error.code)),
            }
        }
        Ok(all)
    }

    /// Runs a read, which waits for no commit. The operation is given the committed offset, so that it can
    /// read the shard as it was at that offset.
    pub async fn read<T: Send + 'static>(
        &self,
        partition: i32,
        operation: impl FnOnce(&S, i64) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let (sender, receiver) = oneshot::channel();
        let event = ShardEvent::Read(Box::new(move |shard, committed| {
            let _ = sender.send(operation(shard, committed));
        }));
        self.send(partition, event).await?;
        receiver.await.map_err(|_| ErrorCode::NotCoordinator.into())
    }
}

/// Sends an operation's error at once, or its response when its records are committed. For the latter, the
/// response is wrapped in a `Completion`, which the task calls with the result of the write.
fn respond_on_commit<S: CoordinatorShard, T: Send + 'static>(
    result: Result<Outcome<S, T>, ApiError>,
    sender: oneshot::Sender<Result<T, ApiError>>,
) -> Outcome<S, Option<Completion>> {
    match result {
        Ok(outcome) => outcome.map(|response| {
            let answer: Completion = Box::new(move |result| {
                let _ = sender.send(result.map(|()| response).map_err(ApiError::from));
            });
            Some(answer)
        }),
        Err(error) => {
            let _ = sender.send(Err(error));
            Outcome::of(None)
        }
    }
}

#[cfg(test)]
#[path = "runtime_test.rs"]
mod runtime_test;
