//! Looks at each tiered partition once in an interval, and at once when its role or its policy has changed.
//!
//! A round never waits for the store, so retention goes on while copies hang. A changed retention waits for
//! the end of the interval.
//!
//! A `Situation` pairs the catalog with a log's outline, and decides what to copy and to delete. Work with
//! the store runs in the background. `begin_job` returns `None` while the partition has work of that kind.
//! `Join` makes a log go on behind the store's records.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use uuid::Uuid;

use super::metrics::Lags;
use super::{
    ClusterLinks, JobKind, TierError, Tiering, copying, damage, deleting, joining, leading, restoring,
    switching_off, warn_of_failure,
};
use crate::{Partition, PartitionKey, ReplicaError, ReplicaManager};
use kavka_config::tiering::TierPolicy;
use kavka_log::{LogError, LogOutline, UnifiedLog};
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use kavka_remote::SegmentState;
use kavka_remote::catalog::RemoteLog;
use kavka_remote::planner::{Deleter, Situation};
use kavka_telemetry::warn;

/// News come in bursts, and each look visits all partitions of the broker.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// A stalled disk must not keep the partitions of other disks waiting.
const DISK_PATIENCE: Duration = Duration::from_secs(5);
/// Another broker's copy counts as given up after this many intervals, which are ten minutes by default.
const INTERVALS_OF_PATIENCE: u32 = 20;
/// A copy of a deleted topic ends sooner, because it reads no further piece of its segment.
const INTERVALS_OF_PATIENCE_IF_DELETED: u32 = 10;

/// A change of any of these calls for a visit before the interval is over.
#[derive(Clone, Copy, PartialEq)]
struct VisitedState {
    leader_epoch: i32,
    policy: Option<TierPolicy>,
    is_catalog_read: bool,
}

struct Rounds<'a> {
    tiering: &'a Arc<Tiering>,
    manager: &'a Arc<ReplicaManager>,
    links: &'a Arc<ClusterLinks>,
    jobs: JoinSet<()>,
    /// Each partition's state at its last visit in this interval. It is skipped while that is the same.
    seen: BTreeMap<PartitionKey, VisitedState>,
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
        rounds.collect_ended_jobs();
        rounds.start_joins();
        let is_regular = Instant::now() >= due;
        if is_regular {
            due = Instant::now() + tiering.interval();
            rounds.seen.clear();
            rounds.protect_metadata();
        }
        tiering.update_limits();
        rounds.visit_partitions(is_regular).await;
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

/// Runs `work` on a thread that may wait for the disk of the partition's log.
pub(super) async fn on_disk<T: Send + 'static>(
    manager: &ReplicaManager,
    partition: &Partition,
    work: impl FnOnce() -> Result<T, LogError> + Send + 'static,
) -> Result<T, TierError> {
    let log_dir = partition.log().parent_dir();
    let done = manager.gate.run_blocking(&log_dir, work).await;
    Ok(done.ok_or(ReplicaError::RequestTimedOut)??)
}

/// A log stays of interest after tiering was switched off, until no trace of it is left. The tier mark is a
/// file which says that the log may begin below its first local segment.
fn has_trace_of_tiering(log: &UnifiedLog, remote: Option<&RemoteLog>) -> bool {
    let has_local_trace = log.tiered_since().is_some() || log.has_tier_mark() || log.has_remote_part();
    has_local_trace || remote.is_some_and(|remote| !remote.is_empty())
}

impl Rounds<'_> {
    /// A job's panic goes on here.
    fn collect_ended_jobs(&mut self) {
        while let Some(ended) = self.jobs.try_join_next() {
            if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                std::panic::resume_unwind(panic);
            }
        }
    }

    /// Starts a job for each follower whose leader has said that its next records are only in remote storage.
    fn start_joins(&mut self) {
        let (tiering, manager, links) = (self.tiering, self.manager, self.links);
        let behind = std::mem::take(&mut *tiering.behind.lock());
        for partition in behind.into_iter().filter_map(|key| manager.partition_by_key(key)) {
            if let Some(job) = tiering.begin_job(partition.id().key(), JobKind::Join) {
                self.jobs
                    .spawn(joining::run(job, manager.clone(), links.clone(), partition));
            }
        }
    }

    /// Goes through the online partitions, and takes these steps for each:
    ///
    /// 1. It starts the job of a new leader that waits for the store.
    /// 2. It makes a log that has a policy count as tiered, unless the log does already.
    /// 3. It visits the partition if that has a trace of tiering, and was not visited in the same state in
    ///    this interval.
    ///
    /// Once a visit has timed out, the other visits in that directory wait for the next call.
    async fn visit_partitions(&mut self, is_regular: bool) {
        let mut partitions = self.manager.online_partitions();
        partitions.sort_by_key(|partition| partition.id().key());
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
                // `refresh` asks for the catalog to be read up to now. It returns a number for this moment,
                // which becomes the log's `tiered_since`.
                log.begin_tiering(|| catalogs.refresh(key));
            }
            // `None` means that the catalog has not been read far enough. For a tiered log, the catalog must
            // have been read to its end after the log became tiered.
            let remote = if policy.is_some()
                && let Some(since) = log.tiered_since()
            {
                catalogs.log_as_of(key, since)
            } else if has_catalog {
                catalogs.log(key)
            } else {
                // Without `__remote_log_metadata` there are no segments.
                Some(no_segments.clone())
            };
            if !has_trace_of_tiering(&log, remote.as_deref()) || stalled_dirs.contains(&log.parent_dir()) {
                continue;
            }
            if is_regular {
                log.confirm_retention();
            }
            let state = VisitedState {
                leader_epoch: partition.leader_epoch(),
                policy,
                is_catalog_read: remote.is_some(),
            };
            self.seen.insert(key, state);
            if before.get(&key) == Some(&state) {
                continue;
            }
            match timeout(DISK_PATIENCE, self.visit(&partition, &log, policy, remote)).await {
                Ok(Ok(())) => {}
                // The log was closed or deleted during the visit.
                Ok(Err(TierError::Replica(ReplicaError::Log(LogError::Closed { .. })))) => {}
                Ok(Err(error)) => {
                    warn_of_failure(&format!("look after {}", partition.topic_partition()), &error)
                }
                Err(_) => stalled_dirs.push(log.parent_dir()),
            }
        }
        self.forget_unseen();
    }

    /// Drops the notes and metrics of partitions and topics that are no longer of interest.
    fn forget_unseen(&mut self) {
        let catalogs = &self.tiering.catalogs;
        self.unfinished
            .retain(|key, _| catalogs.log(*key).is_some_and(|remote| !remote.is_empty()));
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
    /// lacks, and then does the leader's work. `remote` is `None` until the catalog has been read far enough.
    async fn visit(
        &mut self,
        partition: &Arc<Partition>,
        log: &Arc<UnifiedLog>,
        policy: Option<TierPolicy>,
        remote: Option<Arc<RemoteLog>>,
    ) -> Result<(), TierError> {
        let (tiering, key) = (self.tiering, partition.id().key());
        let (leader_epoch, is_leader) = (partition.leader_epoch(), partition.is_leader());
        let is_tiered = policy.is_some();
        let outline = Arc::new(outline_of(self.manager, partition, log).await?);
        let situation = remote.as_ref().map(|remote| Situation {
            log: &outline,
            remote,
            now_ms: tiering.parts.clock.now_ms(),
        });
        let (own_outline, own_log) = (outline.clone(), log.clone());
        if is_tiered {
            // Until the catalog has been read, no record counts as copied.
            let tiered_end = situation.map_or(0, |situation| situation.tiered_end());
            let update = move || own_log.set_tiered_end(tiered_end, &own_outline);
            on_disk(self.manager, partition, update).await?;
        } else {
            on_disk(self.manager, partition, move || own_log.end_tiering()).await?;
        }
        let reports_lags = is_leader && is_tiered && situation.is_some();
        if !reports_lags {
            tiering.meters.set_lags(partition.id(), None);
            tiering.forget_backlog(key);
        }
        let has_remote_part = log.has_remote_part();
        let has_remote_records = has_remote_part || remote.as_ref().is_some_and(|remote| !remote.is_empty());
        let must_switch_off = is_leader && !is_tiered && has_remote_records;
        if must_switch_off && let Some(job) = tiering.begin_job(key, JobKind::Delete) {
            let cluster = (self.manager.clone(), self.links.clone());
            self.jobs
                .spawn(switching_off::run(job, cluster, partition.clone(), leader_epoch));
        }
        let Some(situation) = situation else {
            return Ok(());
        };
        let lost = situation.lost_epochs();
        // The epochs tell which remote segments belong to this log. A leader needs them to move the log
        // start, and any replica of a log that is no longer tiered needs them to copy the records back to its
        // disk. A follower of a tiered log does neither.
        if !lost.is_empty() && (is_leader || !is_tiered) {
            // The steps below go by the outline's epochs, which are incomplete. So this visit only restores
            // the epochs, and asks for another visit at once.
            warn!(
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
        self.look_for_missing_records((partition, log), &outline, situation, is_tiered);
        self.probe_damage(key, log);
        if is_leader && (is_tiered || has_remote_part) {
            self.lead((partition, log.clone()), situation, policy, leader_epoch)
                .await?;
        }
        Ok(())
    }

    fn probe_damage(&mut self, key: PartitionKey, log: &Arc<UnifiedLog>) {
        if log.first_damaged_offset().is_some()
            && let Some(job) = self.tiering.begin_job(key, JobKind::Restore)
        {
            self.jobs.spawn(damage::probe(job, log.clone()));
        }
    }

    /// Starts a job for the records that are not on this replica's disk, if one of these steps is due:
    ///
    /// 1. The job asks the leader where the leader's disk begins. That is due if the store has a hole below
    ///    the local log start, or if only retired segments hold the next records.
    /// 2. The job copies the remote records back to the disk. That is due if the log is no longer tiered, and
    ///    the store has all of them.
    ///
    /// If there is no hole, this method also clears the log's flag `lacks_records`. That flag makes the
    /// replica count as damaged while another replica has records of a hole on its disk.
    fn look_for_missing_records(
        &mut self,
        (partition, log): (&Arc<Partition>, &Arc<UnifiedLog>),
        outline: &Arc<LogOutline>,
        situation: Situation<'_>,
        is_tiered: bool,
    ) {
        let remote = situation.remote;
        let off_disk = outline.log_start_offset..outline.local_log_start_offset();
        let hole_end = restoring::end_of_last_hole(remote, log);
        if hole_end.is_none() {
            partition.set_lacks_records(log, false);
        }
        // A retired segment is safe from deletion only below the leader's first local offset. So if local
        // retention is held back because the store has the next records only in retired segments, the job
        // asks the leader for that offset.
        let asks_leader = hole_end.is_some() || (is_tiered && situation.is_held_back_by_retired());
        // The barrier must be written, and the log start must have reached `given_up_until`. The barrier
        // gives up the records below that offset, because no replica had them on its disk.
        let is_past_barrier = || remote.is_all_retired() && off_disk.start >= remote.given_up_until;
        // Unlike `hole_end`, this goes by the catalog alone, and ignores a segment that could not be read.
        let is_all_stored = || remote.end_of_last_hole(off_disk.clone()).is_none();
        let needs_remote_records = !is_tiered && !off_disk.is_empty();
        let restores = needs_remote_records && is_past_barrier() && is_all_stored();
        if (asks_leader || restores)
            && let Some(job) = self.tiering.begin_job(partition.id().key(), JobKind::Restore)
        {
            let (manager, links) = (self.manager.clone(), self.links.clone());
            let (partition, log, outline) = (partition.clone(), log.clone(), outline.clone());
            let pieces = remote.pieces(off_disk, &outline.epochs);
            let remote_bytes = pieces.map(|piece| piece.size_bytes()).sum();
            self.jobs.spawn(async move {
                let replica = (&partition, &log);
                let _slot = job.take_slot().await;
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
        let (tiering, key, outline) = (self.tiering, partition.id().key(), situation.log);
        let retention = log.retention();
        // The log start follows the retention, and normally also passes the records that the store has
        // deleted. It must not pass them while another replica may have them on its disk, because that
        // replica would drop them too. That is possible if tiering was switched off, so that there is no
        // policy. It is also possible if `lacks_records` is set, which says that another replica has records
        // that this one and the store both lack.
        let passes_deleted = policy.is_some() && !log.lacks_records();
        let at_expiry = Situation {
            now_ms: tiering.parts.clock.expiry_ms(),
            ..situation
        };
        let start = match passes_deleted {
            true => at_expiry.log_start_offset(retention),
            false => at_expiry.retained_from(outline.log_start_offset, retention),
        };
        if start > outline.log_start_offset {
            let leader = partition.clone();
            on_disk(self.manager, partition, move || {
                leader.raise_log_start(leader_epoch, start, |log| {
                    log.retention() == retention && log.tier_policy() == policy
                })
            })
            .await?;
        }
        let Some(policy) = policy else {
            return Ok(());
        };
        // The jobs go by the log start that has really been reached.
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
            overdue: &self.track_overdue_copies(key, situation.remote, INTERVALS_OF_PATIENCE),
        };
        self.start_jobs(partition, situation, &policy, deleter);
        if situation.needs_roll(deleter, &policy) {
            on_disk(self.manager, partition, move || log.roll()).await?;
        }
        Ok(())
    }

    /// Notes the unfinished copies, and returns those that have been so for this many intervals.
    fn track_overdue_copies(&mut self, key: PartitionKey, remote: &RemoteLog, intervals: u32) -> Vec<Uuid> {
        let (before, now) = (self.unfinished.remove(&key).unwrap_or_default(), Instant::now());
        let mut first_seen = BTreeMap::<Uuid, Instant>::new();
        for segment in remote
            .segments()
            .filter(|segment| segment.state == SegmentState::CopyStarted)
        {
            first_seen.insert(segment.id, before.get(&segment.id).copied().unwrap_or(now));
        }
        let patience = self.tiering.interval() * intervals;
        let overdue = first_seen.iter().filter(|(_, seen)| now - **seen >= patience);
        let overdue = overdue.map(|(id, _)| *id).collect();
        self.unfinished.insert(key, first_seen);
        overdue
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
        tiering.spare_running_copy(key, &mut garbage);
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
        let is_gone = |topic_id| image.topics.name_of(topic_id).is_none();
        for (index, key) in tiering.catalogs.prune_and_list_orphans(is_gone) {
            // Only the `topic_id` is needed here, which is that of `__remote_log_metadata`, not of the
            // deleted topic.
            let cursor = tiering.catalogs.cursor_of(key);
            let catalog_partition = cursor.and_then(|cursor| image.topics.partition(cursor.topic_id, index));
            if catalog_partition.is_some_and(|partition| partition.leader == tiering.parts.node_id)
                && let Some(remote) = tiering.catalogs.log(key)
            {
                // An object that arrived after its segment's deletion would stay for ever if its broker died.
                let overdue = self.track_overdue_copies(key, &remote, INTERVALS_OF_PATIENCE_IF_DELETED);
                let at_rest = (remote.segments())
                    .filter(|it| it.state != SegmentState::CopyStarted || overdue.contains(&it.id));
                let garbage = Vec::from_iter(at_rest.cloned());
                if !garbage.is_empty()
                    && let Some(job) = tiering.begin_job(key, JobKind::Delete)
                {
                    jobs.push((job, garbage));
                }
            }
        }
        if !jobs.is_empty() {
            self.jobs
                .spawn(deleting::of_deleted_topics(tiering.clone(), jobs));
        }
    }
}

impl Tiering {
    fn update_limits(&self) {
        let config = self.parts.config.load();
        // Joins and restores each get as many slots as Kafka's pool for followers has threads.
        for (slots, name) in self
            .slots
            .iter()
            .zip(["copier", "expiration", "follower", "follower"])
        {
            let size = config.get::<i32>(&format!("remote.log.manager.{name}.thread.pool.size"));
            slots.resize(size.unwrap_or(1).max(1) as usize);
        }
        for (name, quota) in [("copy", &self.copy_quota), ("fetch", &self.fetch_quota)] {
            let rate = self.setting(&format!("remote.log.manager.{name}.max.bytes.per.second"));
            quota
                .lock()
                .set_rate((rate < i64::MAX).then_some(rate.unsigned_abs()));
        }
    }
}
