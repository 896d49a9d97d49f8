//! Looks at each tiered partition once in an interval, and at once when its role or its policy has changed.
//!
//! A round never waits for the store. So retention goes on while copies hang.
//!
//! The *catalog* lists the segments in the remote store, and is read from `__remote_log_metadata`. An
//! *outline* is a copy of a local log's offsets, segments and epochs. A `Situation` pairs the two, and
//! decides. Work with the store runs as a *job*. `begin_job` returns `None` while the partition has one of
//! that kind.
//!
//! A log has a *policy* while its topic is tiered. When tiering is switched off, the leader writes a
//! *barrier* into the catalog, which *retires* the segments before it: their deletion may be under way.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use uuid::Uuid;

use super::metrics::Lags;
use super::{
    ClusterLinks, JobKind, TierError, Tiering, copying, deleting, joining, leading, restoring, switching_off,
    warn,
};
use crate::config::tiering::TierPolicy;
use crate::log::{LogError, LogOutline, UnifiedLog};
use crate::protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use crate::remote::SegmentState;
use crate::remote::catalog::RemoteLog;
use crate::remote::planner::{Deleter, Retention, Situation};
use crate::replica::{Partition, PartitionKey, ReplicaError, ReplicaManager};
use crate::stable_sort::StableSort;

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
    links: &'a Arc<ClusterLinks>,
    jobs: JoinSet<()>,
    /// The standing of each partition at its last look in this interval. It is skipped while that is the
    /// same.
    seen: BTreeMap<PartitionKey, Standing>,
    /// When each unfinished copy was first seen. The clock of the broker that began it may be far off.
    unfinished: BTreeMap<PartitionKey, BTreeMap<Uuid, Instant>>,
}

pub(super) async fn run(tiering: &Arc<Tiering>, manager: &Arc<ReplicaManager>, links: &Arc<ClusterLinks>) {
    let mut rounds = Rounds {
        tiering,
        manager,
        links,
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
        // These followers were told by their leaders that their next records are only in remote storage.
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
            rounds.protect_metadata();
        }
        tiering.update_quotas();
        rounds.visit_partitions().await;
        rounds.visit_deleted_topics();
        tiering.forget_past_troubles(manager);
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

/// Runs `work` through the gate of the log's directory. With `true` the gate knows that it waits for the
/// disk.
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
        partitions.stable_sort_by_key(|partition| partition.id().key());
        let (before, mut stalled_dirs) = (std::mem::take(&mut self.seen), Vec::new());
        let (has_catalog, no_segments) = (self.tiering.has_catalog(), Arc::<RemoteLog>::default());
        for partition in partitions {
            let (key, log) = (partition.id().key(), partition.log());
            // A new leader whose log may end below the store's records has to begin after them.
            if partition.waits_for_store()
                && let Some(job) = self.tiering.begin_job(key, JobKind::Join)
            {
                self.jobs
                    .spawn(leading::run(job, self.manager.clone(), partition.clone()));
            }
            let (policy, catalogs) = (log.tier_policy(), &self.tiering.catalogs);
            if policy.is_some() {
                log.begin_tiering(|| catalogs.refresh(key));
            }
            // A tiered log needs a catalog that was read to its end after the log became tiered. `None` means
            // that this has not happened yet. Without `__remote_log_metadata` there are no segments.
            let remote = match log.tiered_since().filter(|_| policy.is_some()) {
                Some(since) => catalogs.log_as_of(key, since),
                None if has_catalog => catalogs.log(key),
                None => Some(no_segments.clone()),
            };
            // A log stays of interest after tiering was switched off, until no trace of it is left. The tier
            // mark is a file which says that the log may begin below its first local segment.
            let was_tiered = log.tiered_since().is_some()
                || log.has_tier_mark()
                || log.has_remote_part()
                || remote.as_ref().is_some_and(|it| !it.is_empty());
            if !was_tiered || stalled_dirs.contains(&log.parent_dir()) {
                continue;
            }
            let standing = (partition.leader_epoch(), policy, remote.is_some());
            self.seen.insert(key, standing);
            if before.get(&key) == Some(&standing) {
                continue;
            }
            match timeout(DISK_PATIENCE, self.visit(&partition, &log, policy, remote)).await {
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

    /// Tells the logs of `__remote_log_metadata` from which offset on retention and DeleteRecords must keep
    /// their records.
    fn protect_metadata(&self) {
        let image = self.tiering.parts.metadata.image();
        let Some(topic) = image.topics.by_name(REMOTE_LOG_METADATA_TOPIC) else {
            return;
        };
        for index in topic.partitions.keys() {
            if let Some(partition) = self.manager.partition_by_key((topic.id, *index)) {
                partition
                    .log()
                    .set_needed_from(self.tiering.catalogs.needed_from(topic.id, *index));
            }
        }
    }

    /// Tells the log how far it is copied, starts to switch tiering off if that is due, restores what the log
    /// lacks, and then does the leader's work. If the log has lost leader epochs that remote segments know,
    /// it only restores them, and asks for another look at once.
    async fn visit(
        &mut self,
        partition: &Arc<Partition>,
        log: &Arc<UnifiedLog>,
        policy: Option<TierPolicy>,
        remote: Option<Arc<RemoteLog>>,
    ) -> Result<(), TierError> {
        let (tiering, key) = (self.tiering, partition.id().key());
        let led_epoch = Some(partition.leader_epoch()).filter(|_| partition.is_leader());
        let outline = Arc::new(outline_of(self.manager, partition, log).await?);
        let situation = remote.as_ref().map(|remote| Situation {
            log: &outline,
            remote,
            now_ms: tiering.parts.clock.now_ms(),
        });
        let tiered_end = policy.map(|_| situation.map_or(0, |it| it.tiered_end()));
        let (own_outline, own_log) = (outline.clone(), log.clone());
        on_disk(self.manager, partition, move || match tiered_end {
            Some(offset) => own_log.set_tiered_end(offset, &own_outline),
            None => own_log.end_tiering(),
        })
        .await?;
        // Only the leader of a tiered log with a catalog reports lags.
        if situation.and(policy).and(led_epoch).is_none() {
            tiering.meters.set_lags(partition.id(), None);
            tiering.forget_backlog(key);
        }
        let has_remote_part = log.has_remote_part();
        if let Some(leader_epoch) = led_epoch
            && policy.is_none()
            && (has_remote_part || remote.as_ref().is_some_and(|remote| !remote.is_empty()))
            && let Some(job) = tiering.begin_job(key, JobKind::Delete)
        {
            let cluster = (self.manager.clone(), self.links.clone());
            self.jobs
                .spawn(switching_off::run(job, cluster, partition.clone(), leader_epoch));
        }
        let Some(situation) = situation else {
            return Ok(());
        };
        let lost = situation.lost_epochs();
        if !lost.is_empty() && (led_epoch.is_some() || policy.is_none()) {
            tracing::warn!(
                "{}: leader epochs are restored from remote storage",
                partition.topic_partition()
            );
            self.seen.remove(&key);
            tiering.has_news.notify_one();
            let (own_outline, log) = (outline.clone(), log.clone());
            return on_disk(self.manager, partition, move || {
                log.prepend_epochs(&lost, &own_outline)
            })
            .await;
        }
        self.look_for_missing_records((partition, log), &outline, situation, policy.is_some());
        match led_epoch.filter(|_| policy.is_some() || has_remote_part) {
            Some(leader_epoch) => {
                self.lead((partition, log.clone()), situation, policy, leader_epoch)
                    .await
            }
            None => Ok(()),
        }
    }

    /// Starts a job with one or both of two steps. A *hole* is a stretch below the local log start that the
    /// store lacks.
    ///
    /// The job asks the leader where its disk begins if there is a hole, or if only retired segments hold the
    /// next records. It copies the remote records back if the log is no longer tiered and the store has all
    /// of them.
    fn look_for_missing_records(
        &mut self,
        (partition, log): (&Arc<Partition>, &Arc<UnifiedLog>),
        outline: &Arc<LogOutline>,
        situation: Situation<'_>,
        is_tiered: bool,
    ) {
        let (remote, offsets) = (
            situation.remote,
            outline.log_start_offset..outline.local_log_start_offset(),
        );
        let hole_end = restoring::end_of_last_hole(remote, log);
        if hole_end.is_none() {
            partition.set_lacks_records(log, false);
        }
        let asks_leader = hole_end.is_some() || is_tiered && situation.is_held_back_by_retired();
        // The barrier must be written, because it says which records are given up, and the log must have
        // dropped those. `hole_end` cannot stand in for the last term: it also counts a segment that could
        // not be read.
        let restores = !is_tiered
            && !offsets.is_empty()
            && remote.is_all_retired()
            && offsets.start >= remote.given_up_until
            && remote.end_of_last_hole(offsets.clone()).is_none();
        if (asks_leader || restores)
            && let Some(job) = self.tiering.begin_job(partition.id().key(), JobKind::Restore)
        {
            let (manager, links) = (self.manager.clone(), self.links.clone());
            let (partition, log, outline) = (partition.clone(), log.clone(), outline.clone());
            let pieces = remote.pieces(offsets, &outline.epochs);
            let remote_bytes = pieces.map(|piece| piece.size_bytes()).sum();
            self.jobs.spawn(async move {
                let (replica, _slot) = ((&partition, &log), job.take_slot().await);
                if asks_leader {
                    restoring::compare_with_leader(&job, (&manager, &links), replica, outline, hole_end)
                        .await;
                }
                if restores {
                    restoring::from_store(&job, &manager, replica, remote_bytes).await;
                }
            });
        }
    }

    /// Applies the retention of both tiers, and starts the copies and deletions that are due.
    async fn lead(
        &mut self,
        (partition, log): (&Arc<Partition>, Arc<UnifiedLog>),
        situation: Situation<'_>,
        policy: Option<TierPolicy>,
        leader_epoch: i32,
    ) -> Result<(), TierError> {
        let (tiering, key, outline, config) =
            (self.tiering, partition.id().key(), situation.log, log.config());
        let retention = match config.is_deleting() {
            true => Retention {
                ms: config.retention_ms,
                bytes: config.retention_bytes,
            },
            // -1 means no limit.
            false => Retention { ms: -1, bytes: -1 },
        };
        // The first arm also passes the records that the store has deleted. That is wrong if another replica
        // still has them on its disk, as it may after tiering was switched off. Then only the retention
        // counts.
        let start = match policy {
            Some(_) if !log.lacks_records() => situation.log_start_offset(retention),
            _ => situation.retained_from(outline.log_start_offset, retention),
        };
        if start > outline.log_start_offset {
            let leader = partition.clone();
            on_disk(self.manager, partition, move || {
                leader.raise_log_start(leader_epoch, start)
            })
            .await?;
        }
        let Some(policy) = policy else {
            return Ok(());
        };
        let outline = LogOutline {
            log_start_offset: log.log_start_offset().min(start),
            ..outline.clone()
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

    /// Notes the unfinished copies, and returns those that have been so for `INTERVALS_OF_PATIENCE`.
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
        // These are the remote segments that nobody needs.
        let mut garbage = situation.garbage(deleter);
        // The copy that runs cleans up after itself.
        if tiering.jobs.lock().contains(&(key, JobKind::Copy)) {
            garbage
                .retain(|it| it.state != SegmentState::CopyStarted || it.broker_id != tiering.parts.node_id);
        }
        tiering
            .meters
            .set_lags(partition.id(), Some(Lags::of(&situation, &garbage)));
        tiering.note_backlog(key, &situation, policy);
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
            // The closure says that the deletion is still due, which garbage always is.
            self.jobs.spawn(deleting::of_garbage(job, garbage, || true));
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
