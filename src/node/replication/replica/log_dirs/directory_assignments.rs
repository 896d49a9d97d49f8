//! Tells the controller which log directory holds each replica (KIP-858, Kafka's `AssignmentsManager`).
//!
//! The controller needs this to elect new leaders for the right partitions when one directory fails. One
//! request is in flight at a time. An assignment is sent until it is accepted, a newer one replaces it, or
//! the replica leaves this broker.
//!
//! Below `metadata.version` 3.7-IV2 the assignments only wait. They are sent when the level has been raised
//! and this broker has registered its directories, because the controller judges them by that list.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use crate::isr::replica_state::UNKNOWN_BROKER_EPOCH;
use kavka_client::ControllerChannel;
use kavka_io::backoff::Backoff;
use kavka_io::switches::{Rule, is_off};
use kavka_log::UnifiedLog;
use kavka_metadata::{MetadataCache, MetadataImage};
use kavka_protocol::messages::assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
use kavka_protocol::messages::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, BrokerId};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_telemetry::{debug, warn};

/// This is Kafka's limit, `AssignReplicasToDirsRequest.MAX_ASSIGNMENTS_PER_REQUEST`.
const ASSIGNMENTS_PER_REQUEST_MAX: usize = 2250;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the metadata is looked at while this broker's registration lists no directories.
const REGISTRATION_LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// This is called once, when the controller has accepted the assignment.
pub type OnAccepted = Box<dyn FnOnce() + Send>;

/// Topic id and partition.
type Replica = (Uuid, i32);

struct Assignment {
    directory: Uuid,
    on_accepted: Option<OnAccepted>,
}

pub trait DirectoryAssigner: Send + Sync + 'static {
    fn assign(
        &self,
        request: AssignReplicasToDirsRequest,
    ) -> Pin<Box<dyn Future<Output = Result<AssignReplicasToDirsResponse, ApiError>> + Send>>;
}

impl DirectoryAssigner for ControllerChannel {
    fn assign(
        &self,
        request: AssignReplicasToDirsRequest,
    ) -> Pin<Box<dyn Future<Output = Result<AssignReplicasToDirsResponse, ApiError>> + Send>> {
        let channel = self.clone();
        Box::pin(async move { Ok(channel.send(REQUEST_TIMEOUT, |_| request).await?) })
    }
}

/// Holds the ids of the log directories and the assignments that are still to be sent.
pub struct DirectoryAssignments {
    node_id: i32,
    ids: BTreeMap<PathBuf, Uuid>,
    waiting: Mutex<BTreeMap<Replica, Assignment>>,
    changed: Notify,
}

impl DirectoryAssignments {
    pub fn new(node_id: i32, ids: BTreeMap<PathBuf, Uuid>) -> Arc<Self> {
        Arc::new(Self {
            node_id,
            ids,
            waiting: Mutex::default(),
            changed: Notify::new(),
        })
    }

    pub fn id_of(&self, log_dir: &Path) -> Option<Uuid> {
        self.ids.get(log_dir).copied()
    }

    pub(crate) fn dir_of(&self, id: Uuid) -> Option<&PathBuf> {
        self.ids
            .iter()
            .find(|(_, known)| **known == id)
            .map(|(dir, _)| dir)
    }

    /// True if the metadata assigns the replica to the directory in which this log lies.
    pub(crate) fn is_assigned(&self, image: &MetadataImage, log: &UnifiedLog) -> bool {
        let partition = log.topic_partition().partition;
        let registration = log
            .topic_id()
            .and_then(|id| image.topics.partition(id, partition));
        let directory = registration.and_then(|registration| registration.directory_of(self.node_id));
        directory.is_some() && directory == self.id_of(&log.parent_dir())
    }

    /// Queues an assignment. It replaces one that waits for the same partition.
    pub fn assign(&self, topic_id: Uuid, partition: i32, directory: Uuid, on_accepted: Option<OnAccepted>) {
        let assignment = Assignment {
            directory,
            on_accepted,
        };
        self.waiting.lock().insert((topic_id, partition), assignment);
        self.changed.notify_one();
    }

    /// Returns the number of assignments that wait to be sent.
    pub fn pending(&self) -> usize {
        self.waiting.lock().len()
    }

    #[cfg(test)]
    pub(crate) fn pending_directory(&self, topic_id: Uuid, partition: i32) -> Option<Uuid> {
        self.waiting
            .lock()
            .get(&(topic_id, partition))
            .map(|assignment| assignment.directory)
    }

    pub async fn run(self: Arc<Self>, assigner: Arc<dyn DirectoryAssigner>, metadata: MetadataCache) {
        let mut backoff = Backoff::new(100, 10_000);
        loop {
            if self.lacks_registered_directories(&metadata.load()) {
                // A cluster may stay at its level for years, so the assignments must not pile up.
                self.waiting
                    .lock()
                    .retain(|replica, _| self.is_hosted(&metadata.load(), *replica));
                tokio::time::sleep(REGISTRATION_LOOK_INTERVAL).await;
                continue;
            }
            let sent = self.take_batch(&metadata.load());
            if sent.is_empty() {
                self.changed.notified().await;
                continue;
            }
            let broker_epoch = metadata
                .load()
                .cluster
                .broker_epoch(self.node_id)
                .unwrap_or(UNKNOWN_BROKER_EPOCH);
            let request = self.request(&sent, broker_epoch);
            let answer = assigner.assign(request).await;
            let are_all_accepted = self.take_answer(sent, answer);
            if are_all_accepted {
                backoff.reset();
            } else {
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
    }

    fn lacks_registered_directories(&self, image: &MetadataImage) -> bool {
        let own = image.cluster.broker(self.node_id);
        own.is_some_and(|own| own.directories.is_empty()) && !is_off(Rule::AssignDirectoriesWhenKnown)
    }

    fn is_hosted(&self, image: &MetadataImage, (topic_id, partition): Replica) -> bool {
        let registration = image.topics.partition(topic_id, partition);
        registration.is_some_and(|registration| registration.replicas.contains(&self.node_id))
    }

    /// Takes the assignments for one request, and drops those of replicas that have left this broker.
    fn take_batch(&self, image: &MetadataImage) -> BTreeMap<Replica, Assignment> {
        let mut waiting = self.waiting.lock();
        let mut batch = BTreeMap::new();
        while batch.len() < ASSIGNMENTS_PER_REQUEST_MAX
            && let Some((replica, assignment)) = waiting.pop_first()
        {
            if self.is_hosted(image, replica) {
                batch.insert(replica, assignment);
            }
        }
        batch
    }

    fn request(
        &self,
        sent: &BTreeMap<Replica, Assignment>,
        broker_epoch: i64,
    ) -> AssignReplicasToDirsRequest {
        let mut by_directory: BTreeMap<Uuid, BTreeMap<Uuid, Vec<PartitionData>>> = BTreeMap::new();
        for ((topic_id, partition), assignment) in sent {
            let topics = by_directory.entry(assignment.directory).or_default();
            let partition = PartitionData::default().with_partition_index(*partition);
            topics.entry(*topic_id).or_default().push(partition);
        }
        let topic_of = |(id, partitions)| TopicData::default().with_topic_id(id).with_partitions(partitions);
        let directories = by_directory.into_iter().map(|(id, topics)| {
            let topics = topics.into_iter().map(topic_of).collect();
            DirectoryData::default().with_id(id).with_topics(topics)
        });
        AssignReplicasToDirsRequest::default()
            .with_broker_id(BrokerId(self.node_id))
            .with_broker_epoch(broker_epoch)
            .with_directories(directories.collect())
    }

    /// Queues again what the controller did not accept. Returns true if it accepted everything.
    fn take_answer(
        &self,
        mut sent: BTreeMap<Replica, Assignment>,
        answer: Result<AssignReplicasToDirsResponse, ApiError>,
    ) -> bool {
        match answer {
            Ok(response) if response.error_code == 0 => complete_accepted(&mut sent, &response),
            Ok(response) => warn!(
                error = %ErrorCode::from_code(response.error_code),
                "the controller did not take the replicas' directories; they are sent again"
            ),
            Err(error) => {
                debug!(%error, "the controller could not be told of the replicas' directories")
            }
        }
        let is_done = sent.is_empty();
        let mut waiting = self.waiting.lock();
        for (replica, assignment) in sent {
            // An assignment that was queued meanwhile is newer, and stays.
            waiting.entry(replica).or_insert(assignment);
        }
        is_done
    }
}

/// Removes from `sent` the assignments that the controller has accepted, and calls their `on_accepted`.
fn complete_accepted(sent: &mut BTreeMap<Replica, Assignment>, response: &AssignReplicasToDirsResponse) {
    for topic in response.directories.iter().flat_map(|dir| &dir.topics) {
        for partition in topic
            .partitions
            .iter()
            .filter(|partition| partition.error_code == 0)
        {
            let accepted = sent.remove(&(topic.topic_id, partition.partition_index));
            if let Some(on_accepted) = accepted.and_then(|accepted| accepted.on_accepted) {
                on_accepted();
            }
        }
    }
}

#[cfg(test)]
#[path = "directory_assignments_test.rs"]
mod directory_assignments_test;
