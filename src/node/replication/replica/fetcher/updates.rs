//! Applies a fetcher's updates to the logs, so that no partition waits for another one's disk.
//!
//! Most updates need only the page cache, and run at once. Those that may wait for the disk are detached.
//! The fetcher does wait for the syncs of `flush.messages`, because its next fetch has to report them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};

use super::{FetcherHandle, FollowerPosition, LogChange, LogUpdate};
use crate::log_dirs::disk_gate::DiskGate;
use crate::{Partition, ReplicaError, ReplicaManager};
use kavka_io::threads;
use kavka_log::UnifiedLog;
use kavka_telemetry::warn;

/// How many partitions of a response are synced at once for `flush.messages`, in each log directory.
const SYNCS_AT_ONCE_MAX: usize = 64;
/// How many detached updates of a fetcher run or wait for a thread in one log directory. So other work never
/// queues behind hundreds of them.
const DETACHED_AT_ONCE_MAX: usize = 8;
/// How many bytes of records they hold there. Further records are dropped, and fetched again after a pause.
const DETACHED_BYTES_MAX: usize = 32 << 20;
/// A fast disk finishes a detached update within this time, and its partition then stays in the session.
const DETACHED_GRACE: Duration = Duration::from_millis(1);

/// Where to fetch next, or `Ok(None)` if the fetcher has to pause for this partition.
type AppliedUpdate = Result<Option<FollowerPosition>, ReplicaError>;

pub(super) struct LogUpdater {
    manager: Arc<ReplicaManager>,
    handle: Arc<FetcherHandle>,
    /// The state machine gives out no further update of a partition that has one here.
    detached: JoinSet<(LogUpdate, AppliedUpdate)>,
    /// Each log directory has its own, so that a stalled one holds up no other.
    limits: BTreeMap<Arc<Path>, Limits>,
}

#[derive(Clone)]
struct Limits {
    turns: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            turns: Arc::new(Semaphore::new(DETACHED_AT_ONCE_MAX)),
            bytes: Arc::new(Semaphore::new(DETACHED_BYTES_MAX)),
        }
    }
}

impl LogUpdater {
    pub fn new(manager: Arc<ReplicaManager>, handle: Arc<FetcherHandle>) -> Self {
        Self {
            manager,
            handle,
            detached: JoinSet::new(),
            limits: BTreeMap::new(),
        }
    }

    /// Returns when each update is applied or detached.
    pub async fn apply(&mut self, updates: &[LogUpdate]) {
        let mut syncing = BTreeMap::<Arc<Path>, Vec<_>>::new();
        let mut detached = Vec::new();
        let (manager, gate) = (&self.manager, &self.manager.gate);
        for update in updates {
            tokio::task::coop::consume_budget().await;
            let partition = match manager.partition_of_topic(&update.partition, ReplicaError::UnknownTopicId)
            {
                Ok(partition) => partition,
                Err(error) => {
                    self.report(update, Err(error));
                    continue;
                }
            };
            let log = partition.log();
            let slot = gate.inline_slot(log.parent_path()).await;
            if slot.is_none() || partition.update_may_wait(&update.change) {
                detached.push((partition, update, slot.is_some()));
            } else if records_size(update) == 0 || !log.syncs_appends() {
                self.report(update, partition.apply_update(update));
            } else {
                syncing
                    .entry(log.parent_dir())
                    .or_default()
                    .push((partition, update.clone()));
            }
        }
        let mut jobs = Vec::new();
        for (log_dir, updates) in syncing {
            let (turn, updates) = (gate.pool_turn(&log_dir).await, Arc::new(updates));
            jobs.push((updates.clone(), turn.start(move || apply_together(&updates))));
        }
        if !detached.is_empty() {
            Box::pin(self.detach(detached)).await;
        }
        for (updates, job) in jobs {
            let mut results = job.await.into_iter().flatten();
            for (_, update) in &*updates {
                self.report(update, pause_on_shutdown(results.next()));
            }
        }
    }

    /// Each update comes with true if it is known to be slow. The others have only found no inline slot.
    async fn detach(&mut self, updates: Vec<(Arc<Partition>, &LogUpdate, bool)>) {
        // A truncation must lower its log's recovery point in a checkpoint file. If all are announced, the
        // first one writes that file for all of them.
        let truncations =
            (updates.iter()).filter_map(|(partition, update, _)| truncation_of(partition, update));
        let expected = Arc::new(self.manager.log_manager().expect_truncations(truncations));
        for (partition, update, is_slow) in updates {
            let log_dir = partition.log().parent_dir();
            let Limits { turns, bytes } = self.limits.entry(log_dir.clone()).or_default().clone();
            let size = records_size(update).min(DETACHED_BYTES_MAX);
            let Ok(memory) = bytes.try_acquire_many_owned(size as u32) else {
                self.report(update, Ok(None));
                continue;
            };
            let mut update = update.clone();
            if let LogChange::Append { records, .. } = &mut update.change {
                // Without the copy, a few bytes would keep the whole response in memory.
                *records = Bytes::copy_from_slice(records);
            }
            self.handle.fetcher.lock().on_update_detached(&update);
            let (manager, expected) = (self.manager.clone(), expected.clone());
            self.detached.spawn(async move {
                let _held = (memory, expected);
                let result = apply_on_pool(&manager.gate, &turns, partition, &update, is_slow).await;
                (update, result)
            });
        }
        let all_ended = async {
            while self.has_detached() {
                self.await_detached().await;
            }
        };
        let _ = tokio::time::timeout(DETACHED_GRACE, all_ended).await;
    }

    pub fn has_detached(&self) -> bool {
        !self.detached.is_empty()
    }

    /// Waits until a detached update has ended, and reports it. If there is none, it waits for ever.
    pub async fn await_detached(&mut self) {
        match self.detached.join_next().await {
            Some(ended) => self.on_detached_ended(ended),
            None => std::future::pending().await,
        }
    }

    /// Reports the detached updates that have ended. No fetch may be in flight.
    pub fn collect_detached(&mut self) {
        while self.has_detached()
            && let Some(ended) = self.detached.try_join_next()
        {
            self.on_detached_ended(ended);
        }
    }

    fn on_detached_ended(&self, ended: Result<(LogUpdate, AppliedUpdate), JoinError>) {
        match ended.map_err(JoinError::try_into_panic) {
            Ok((update, result)) => self.report(&update, result),
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime shuts down.
            Err(Err(_)) => {}
        }
    }

    fn report(&self, update: &LogUpdate, result: AppliedUpdate) {
        let (position, now_ms) = (
            result.as_ref().ok().copied().flatten(),
            self.manager.context.now_ms(),
        );
        let keeps_failing = self
            .handle
            .fetcher
            .lock()
            .on_log_updated(now_ms, update, position);
        if keeps_failing && let Err(error) = result {
            let partition = &update.partition.topic_partition;
            warn!(%partition, %error, "this replica cannot follow its leader and keeps trying");
        }
    }
}

/// The disk merges syncs that overlap. The threads are this job's own, so that producers keep the pool's.
fn apply_together(updates: &[(Arc<Partition>, LogUpdate)]) -> impl Iterator<Item = AppliedUpdate> + use<> {
    threads::map_in_parallel(updates, SYNCS_AT_ONCE_MAX, |(partition, update)| {
        partition.apply_update(update)
    })
}

async fn apply_on_pool(
    gate: &DiskGate,
    turns: &Semaphore,
    partition: Arc<Partition>,
    update: &LogUpdate,
    is_slow: bool,
) -> AppliedUpdate {
    let log_dir = partition.log().parent_dir();
    // On a busy machine the slots can seem stuck. A quick update must not queue behind the slow ones then.
    if !is_slow {
        let (partition, update) = (partition.clone(), update.clone());
        let work =
            move || (!partition.update_may_wait(&update.change)).then(|| partition.apply_update(&update));
        if let Some(Some(result)) = gate.run_blocking(&log_dir, work).await {
            return result;
        }
    }
    let (_turn, update) = (turns.acquire().await, update.clone());
    let job = gate
        .slow_turn(&log_dir)
        .await
        .start(move || partition.apply_update(&update));
    pause_on_shutdown(job.await)
}

fn records_size(update: &LogUpdate) -> usize {
    match &update.change {
        LogChange::Append { records, .. } => records.len(),
        _ => 0,
    }
}

/// The log that the update will probably truncate, and the offset.
fn truncation_of(partition: &Partition, update: &LogUpdate) -> Option<(Arc<UnifiedLog>, i64)> {
    let LogChange::Diverged(diverging) = update.change else {
        return None;
    };
    let log = partition.log();
    let offset = diverging.truncation_offset(log.end_offset_for_epoch(diverging.epoch));
    Some((log, offset))
}

/// Work that passes the gate has no result if the runtime shuts down.
fn pause_on_shutdown(result: Option<AppliedUpdate>) -> AppliedUpdate {
    result.unwrap_or(Ok(None))
}

#[cfg(test)]
#[path = "updates_test.rs"]
mod updates_test;
