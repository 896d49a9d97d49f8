//! Queues of partitions whose metadata has changed. They keep a stalled disk from holding up the metadata.
//!
//! A change of role waits for the appends in progress, and so for the disk. Each log directory therefore has
//! its own queue, and the creation and deletion of logs has one more. A queue has a thread only while it has
//! work. It holds each partition once, because the worker always applies the newest metadata.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use indexmap::IndexSet;
use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

use kavka_concepts::TopicPartition;
use kavka_io::threads;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QueueId {
    Roles { log_dir: Arc<Path> },
    CreationAndDeletion,
}

struct ReconcileQueue {
    partitions: IndexSet<TopicPartition>,
    last_progress: Instant,
}

#[derive(Default)]
pub(crate) struct ReconcileQueues {
    /// A queue exists exactly as long as it has a worker.
    queues: Mutex<BTreeMap<QueueId, ReconcileQueue>>,
    worker_ended: Condvar,
    /// The same event as `worker_ended`, for tasks.
    queue_removed: Notify,
    uses_threads: AtomicBool,
    is_closed: AtomicBool,
}

impl ReconcileQueues {
    /// Until this is called, the thread that fills a queue is also its worker.
    pub fn use_threads(&self) {
        self.uses_threads.store(true, Ordering::Release);
    }

    pub fn uses_threads(&self) -> bool {
        self.uses_threads.load(Ordering::Acquire)
    }

    /// Returns the queues for which the caller has to start a worker.
    pub fn push(&self, work: Vec<(QueueId, TopicPartition)>) -> Vec<QueueId> {
        let (mut queues, mut created) = (self.queues.lock(), Vec::new());
        if self.is_closed.load(Ordering::Acquire) {
            return created;
        }
        for (id, partition) in work {
            let queue = queues.entry(id).or_insert_with_key(|id| {
                created.push(id.clone());
                ReconcileQueue {
                    partitions: IndexSet::new(),
                    last_progress: Instant::now(),
                }
            });
            queue.partitions.insert(partition);
        }
        created
    }

    /// Takes all partitions out of the queue. If there are none, it removes the queue and returns `None`, and
    /// the worker must end.
    pub fn take(&self, id: &QueueId) -> Option<IndexSet<TopicPartition>> {
        let mut queues = self.queues.lock();
        let partitions = std::mem::take(&mut queues.get_mut(id)?.partitions);
        if partitions.is_empty() {
            queues.remove(id);
            self.worker_ended.notify_all();
            self.queue_removed.notify_waiters();
            return None;
        }
        Some(partitions)
    }

    pub fn report_progress(&self, id: &QueueId) {
        if let Some(queue) = self.queues.lock().get_mut(id) {
            queue.last_progress = Instant::now();
        }
    }

    /// Waits until each queue is done or has made no progress for `patience`.
    pub fn wait(&self, patience: Duration) {
        self.wait_for(patience, |_| true);
    }

    pub fn wait_for_roles(&self, patience: Duration) {
        self.wait_for(patience, |id| *id != QueueId::CreationAndDeletion);
    }

    pub async fn creations_and_deletions_ended(&self) {
        loop {
            let removed = self.queue_removed.notified();
            if !self.queues.lock().contains_key(&QueueId::CreationAndDeletion) {
                return;
            }
            removed.await;
        }
    }

    fn wait_for(&self, patience: Duration, is_awaited: impl Fn(&QueueId) -> bool) {
        let mut queues = self.queues.lock();
        loop {
            let awaited = queues.iter().filter(|(id, _)| is_awaited(id));
            let Some(deadline) = awaited.map(|(_, queue)| queue.last_progress + patience).max() else {
                return;
            };
            if Instant::now() >= deadline {
                return;
            }
            threads::wait_until(&self.worker_ended, &mut queues, deadline);
        }
    }

    /// From now on `push` drops its work. What is queued already is still done.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }
}
