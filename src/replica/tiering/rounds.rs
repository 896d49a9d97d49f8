//! Looks at each tiered partition once in an interval, and at once when its role or its policy has changed.
//!
//! A round never waits for the store. So retention goes on while copies hang.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use uuid::Uuid;

use super::metrics::Lags;
use super::{ClusterLinks, JobKind, TierError, Tiering, copying, deleting, joining, warn};
use crate::config::tiering::TierPolicy;
use crate::log::{LogError, LogOutline, UnifiedLog};
use crate::remote::SegmentState;
use crate::remote::catalog::RemoteLog;
use crate::remote::planner::{Deleter, Retention, Situation};
use crate::replica::{Partition, PartitionKey, ReplicaError, ReplicaManager};

/// News come in bursts, and each look visits all partitions of the broker.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// A stalled disk must not keep the partitions of other disks waiting.
const DISK_PATIENCE: Duration = Duration::from_secs(5);
/// Another broker's copy counts as given up after this many intervals, which are ten minutes by default.
const INTERVALS_OF_PATIENCE: u32 = 20;

/// What calls for a look before the interval is over: the leader epoch, the policy, and a loaded catalog.
type Standing = (i32, Option<TierPolicy>, bool);

struct Rounds<'a> {
    tiering: &'a Arc<Tiering>,
    manager: &'a Arc<ReplicaManager>,
    jobs: JoinSet<()>,
    seen: BTreeMap<PartitionKey, Standing>,
    /// When each unfinished copy was first seen. The clock of the broker that began it may be far off.
    unfinished: BTreeMap<PartitionKey, BTreeMap<Uuid, Instant>>,
}

pub(super) async fn run(tiering: &Arc<Tiering>, manager: &Arc<ReplicaManager>, links: &Arc<ClusterLinks>) {
    let mut rounds = Rounds {
        tiering,
        manager,
        jobs: JoinSet::new(),
        seen: BTreeMap::new(),
        unfinished: BTreeMap::new(),
    };
    let mut due = Instant::now();
    loop {
        while let Some(ended) = rounds.jobs.try_join_next() {
            if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                std::panic::resume_unwind(panic);
            }
        }
        let behind = std::mem::take(&mut *tiering.behind.lock());
        for partition in behind.into_iter().filter_map(|key| manager.partition_by_key(key)) {
            if let Some(job) = tiering.begin_job(partition.id().key(), JobKind::Join) {
                rounds
                    .jobs
                    .spawn(joining::run(job, manager.clone(), links.clone(), partition));
            }
        }
        if Instant::now() >= due {
            due = Instant::now() + tiering.interval();
            rounds.seen.clear();
        }
        tiering.update_quotas();
        rounds.visit_partitions().await;
        rounds.visit_deleted_topics();
        tokio::time::sleep_until(due.min(Instant::now() + PAUSE_MIN)).await;
        let _ = timeout_at(due, tiering.has_news.notified()).await;
    }
}

/// The caller holds on to `log`, because the partition may get another meanwhile.
pub(super) async fn outline_of(
    manager: &ReplicaManager,
    partition: &Partition,
    log: &Arc<UnifiedLog>,
) -> Result<LogOutline, TierError> {
    let log = log.clone();
    on_disk(manager, partition, move || log.outline()).await
}

pub(super) async fn on_disk<T: Send + 'static>(
    manager: &ReplicaManager,
    partition: &Partition,
    work: impl FnOnce() -> Result<T, LogError> + Send + 'static,
) -> Result<T, TierError> {
    let done = manager.gate.run(&partition.log().parent_dir(), true, work).await;
    Ok(done.ok_or(ReplicaError::RequestTimedOut)??)
}

impl Rounds<'_> {
    async fn visit_partitions(&mut self) {
        let mut partitions = self.manager.online_partitions();
        partitions.sort_by_key(|partition| partition.id().key());
        let (before, mut stalled_dirs) = (std::mem::take(&mut self.seen), Vec::new());
        for partition in partitions {
            let (key, log) = (partition.id().key(), partition.log());
            let (policy, remote) = (log.tier_policy(), self.tiering.catalogs.log(key));
            let was_tiered = log.log_start_offset() < log.local_log_start_offset()
                || remote.as_ref().is_some_and(|it| !it.is_empty());
            if policy.is_none() && !was_tiered || stalled_dirs.contains(&log.parent_dir()) {
                continue;
            }
            let standing = (partition.leader_epoch(), policy, remote.is_some());
            self.seen.insert(key, standing);
            if before.get(&key) == Some(&standing) {
                continue;
            }
            match timeout(DISK_PATIENCE, self.visit(&partition, policy, remote)).await {
                Ok(Ok(())) => {}
                Ok(Err(TierError::Replica(ReplicaError::Log(LogError::Closed { .. })))) => {}
                Ok(Err(error)) => warn(&format!("look after {}", partition.topic_partition()), &error),
                Err(_) => stalled_dirs.push(log.parent_dir()),
            }
        }
        self.unfinished.retain(|key, _| self.seen.contains_key(key));
        let image = self.tiering.parts.metadata.image();
        self.tiering.meters.keep(
            |key| self.seen.contains_key(key),
            |topic| image.topics.by_name(topic).is_some(),
        );
    }

    async fn visit(
        &mut self,
        partition: &Arc<Partition>,
        policy: Option<TierPolicy>,
        remote: Option<Arc<RemoteLog>>,
    ) -> Result<(), TierError> {
        let (tiering, key, log) = (self.tiering, partition.id().key(), partition.log());
        let epoch = Some(partition.leader_epoch()).filter(|_| partition.is_leader());
        let outline = Arc::new(outline_of(self.manager, partition, &log).await?);
        let situation = remote.as_ref().map(|remote| Situation {
            log: &outline,
            remote,
            now_ms: tiering.parts.clock.now_ms(),
        });
        let tiered_end = situation
            .filter(|_| policy.is_some())
            .map_or(0, |it| it.tiered_end());
        let (shared, marked) = (outline.clone(), log.clone());
        on_disk(self.manager, partition, move || {
            marked.set_tiered_end(tiered_end, &shared)
        })
        .await?;
        let Some((situation, leader_epoch)) = situation.zip(epoch) else {
            tiering.meters.set_lags(partition.id(), None);
            return Ok(());
        };
        let Some(policy) = policy else {
            if let Some(job) = tiering.begin_job(key, JobKind::Delete) {
                self.jobs.spawn(deleting::of_untiered_topic(
                    job,
                    self.manager.clone(),
                    partition.clone(),
                ));
            }
            return Ok(());
        };
        let lost = situation.lost_epochs();
        if !lost.is_empty() {
            tracing::warn!(
                "{}: leader epochs are restored from remote storage",
                partition.topic_partition()
            );
            self.seen.remove(&key);
            tiering.has_news.notify_one();
            let shared = outline.clone();
            return on_disk(self.manager, partition, move || {
                log.prepend_epochs(&lost, &shared)
            })
            .await;
        }
        let config = log.config();
        let retention = match config.is_deleting() {
            true => Retention {
                ms: config.retention_ms,
                bytes: config.retention_bytes,
            },
            false => Retention { ms: -1, bytes: -1 },
        };
        let start = situation.log_start_offset(retention);
        if start > outline.log_start_offset {
            let leader = partition.clone();
            on_disk(self.manager, partition, move || {
                leader.raise_log_start(leader_epoch, start)
            })
            .await?;
        }
        let outline = LogOutline {
            log_start_offset: log.log_start_offset().min(start),
            ..LogOutline::clone(&outline)
        };
        let situation = Situation {
            log: &outline,
            ..situation
        };
        let deleter = Deleter {
            broker_id: tiering.parts.node_id,
            leader_epoch,
            overdue: &self.overdue_copies(key, situation.remote),
        };
        self.start_jobs(partition, situation, &policy, deleter);
        if situation.needs_roll(deleter, &policy) {
            on_disk(self.manager, partition, move || log.roll()).await?;
        }
        Ok(())
    }

    fn overdue_copies(&mut self, key: PartitionKey, remote: &RemoteLog) -> Vec<Uuid> {
        let (before, now) = (self.unfinished.remove(&key).unwrap_or_default(), Instant::now());
        let copies = remote
            .segments()
            .filter(|it| it.state == SegmentState::CopyStarted);
        let copies = copies.map(|it| (it.id, before.get(&it.id).copied().unwrap_or(now)));
        let patience = self.tiering.interval() * INTERVALS_OF_PATIENCE;
        let copies = self.unfinished.entry(key).or_insert(copies.collect()).iter();
        let overdue = copies.filter(|(_, seen)| now - **seen >= patience);
        overdue.map(|(id, _)| *id).collect()
    }

    fn start_jobs(
        &mut self,
        partition: &Arc<Partition>,
        situation: Situation<'_>,
        policy: &TierPolicy,
        deleter: Deleter<'_>,
    ) {
        let (tiering, key) = (self.tiering, partition.id().key());
        let mut garbage = situation.garbage(deleter);
        // The copy that runs cleans up after itself.
        if tiering.jobs.lock().contains(&(key, JobKind::Copy)) {
            garbage
                .retain(|it| it.state != SegmentState::CopyStarted || it.broker_id != tiering.parts.node_id);
        }
        tiering
            .meters
            .set_lags(partition.id(), Some(Lags::of(&situation, &garbage)));
        if situation.next_copy(policy).is_some()
            && let Some(job) = tiering.begin_job(key, JobKind::Copy)
        {
            self.jobs.spawn(copying::run(
                job,
                self.manager.clone(),
                partition.clone(),
                deleter.leader_epoch,
            ));
        }
        if !garbage.is_empty()
            && let Some(job) = tiering.begin_job(key, JobKind::Delete)
        {
            self.jobs.spawn(deleting::of_garbage(job, garbage));
        }
    }

    /// The segments of a deleted topic are left to the leader of their partition of the metadata topic.
    fn visit_deleted_topics(&mut self) {
        let (tiering, image) = (self.tiering, self.tiering.parts.metadata.image());
        let mut jobs = Vec::new();
        for (index, key) in tiering
            .catalogs
            .orphans(|topic_id| image.topics.name_of(topic_id).is_none())
        {
            let owner = tiering
                .catalogs
                .cursor_of(key)
                .and_then(|it| image.topics.partition(it.topic_id, index));
            if owner.is_some_and(|it| it.leader == tiering.parts.node_id) {
                jobs.extend(tiering.begin_job(key, JobKind::Delete));
            }
        }
        if !jobs.is_empty() {
            self.jobs
                .spawn(deleting::of_deleted_topics(tiering.clone(), jobs));
        }
    }
}

impl Tiering {
    fn update_quotas(&self) {
        for (name, quota) in [("copy", &self.copy_quota), ("fetch", &self.fetch_quota)] {
            let rate = self.setting(&format!("remote.log.manager.{name}.max.bytes.per.second"));
            quota
                .lock()
                .set_rate((rate < i64::MAX).then_some(rate.unsigned_abs()));
        }
    }
}
