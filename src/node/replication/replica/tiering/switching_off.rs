//! A leader takes its partition out of tiered storage, and loses no record that any replica has on its disk.
//!
//! 1. It asks each replica where its disk begins, and raises the log start offset to the lowest answer.
//! 2. It writes a barrier to the catalog, which retires all segments before it.
//! 3. Each replica whose disk begins later gets the records in between from the store (`restoring`).
//! 4. It asks all replicas again. When each has the whole log on its disk, it deletes the retired segments.
//!
//! The topic may be tiered again at any time, and a deletion of step 4 may land after that. This is safe
//! because each replica has said after the barrier that it counts on no copy to delete a local segment.
//! Before it counts on any again, it reads the catalog to its end, and finds the barrier. Apache Kafka knows
//! no barrier, so the deletion also stops as soon as this broker sees the topic tiered again.

use std::ops::Range;
use std::sync::Arc;

use super::asking::OtherReplica;
use super::rounds::on_disk;
use super::{Job, TierError, Tiering, deleting, new_segment_id, restoring, warn_of_failure};
use crate::{ClusterLinks, Partition, ReplicaManager};
use kavka_io::switches::{Rule, is_off};
use kavka_log::UnifiedLog;
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::{EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST};
use kavka_remote::catalog::RemoteLog;
use kavka_remote::events::Event;
use kavka_remote::{RemoteSegment, SegmentState};
use kavka_telemetry::info;

/// A replica that answers with one of these is asked again in a later round.
const IN_TRANSITION: [ErrorCode; 4] = [
    ErrorCode::OffsetNotAvailable,
    ErrorCode::FencedLeaderEpoch,
    ErrorCode::UnknownLeaderEpoch,
    ErrorCode::NotLeaderOrFollower,
];

/// The records that one replica has on its disk.
struct Disk {
    offsets: Range<i64>,
    /// True if the replica still has to get records back from the store. That is the case if its disk begins
    /// after both the leader's log start and its own, which its retention may have raised further.
    wants_earlier: bool,
}

/// The leader comes first.
type Disks = Vec<Disk>;

/// The lowest offset at which a disk begins. A replica whose log ends before the leader's disk begins does
/// not count, because it has to begin anew in any case.
fn lowest_start(disks: &[Disk]) -> i64 {
    let leader_start = disks[0].offsets.start;
    let useful = disks.iter().filter(|disk| disk.offsets.end >= leader_start);
    useful.map(|disk| disk.offsets.start).min().unwrap_or(0)
}

struct Leader<'a> {
    tiering: &'a Tiering,
    manager: &'a ReplicaManager,
    links: &'a ClusterLinks,
    partition: &'a Arc<Partition>,
    leader_epoch: i32,
}

/// Takes the steps that are possible now. A later round calls this again for the rest. The segments may be
/// deleted, because the controller lets a topic leave tiered storage only with
/// `remote.log.delete.on.disable`.
pub(super) async fn run(
    job: Job,
    (manager, links): (Arc<ReplicaManager>, Arc<ClusterLinks>),
    partition: Arc<Partition>,
    leader_epoch: i32,
) {
    let (tiering, key) = (job.tiering.clone(), job.key);
    let leader = Leader {
        tiering: &tiering,
        manager: &manager,
        links: &links,
        partition: &partition,
        leader_epoch,
    };
    let advance = async {
        let remote = match tiering.has_catalog() {
            true => tiering.read_to_end(key).await?,
            false => Arc::default(),
        };
        // Only a few jobs of this kind work at a time.
        let _slot = job.take_slot().await;
        leader.advance(remote).await
    };
    match advance.await {
        Ok(needless) if needless.is_empty() => {}
        Ok(needless) => {
            deleting::of_garbage(job, needless, || leader.may_go_on()).await;
            if tiering.catalogs.log(key).is_some_and(|remote| remote.is_empty()) {
                info!(
                    "{} has left tiered storage, and its objects are deleted",
                    partition.topic_partition()
                );
            }
        }
        Err(error) if leader.may_go_on() => {
            warn_of_failure(
                &format!("delete the remote segments of {}", partition.topic_partition()),
                &error,
            );
        }
        Err(_) => {}
    }
}

impl Leader<'_> {
    /// True while this broker leads in the same epoch, and neither the topic nor the log counts as tiered.
    fn may_go_on(&self) -> bool {
        let (partition, log) = (self.partition, self.partition.log());
        let leads = partition.leader_epoch() == self.leader_epoch && partition.is_leader();
        let is_tiered = || log.tier_policy().is_some() || log.tiered_since().is_some();
        leads && !partition.is_deleted() && !is_tiered()
    }

    /// Takes the steps that are possible now, and returns the segments that may be deleted.
    async fn advance(&self, mut remote: Arc<RemoteLog>) -> Result<Vec<Arc<RemoteSegment>>, TierError> {
        let (log, key) = (self.partition.log(), self.partition.id().key());
        if remote.is_all_retired() {
            // An earlier barrier has given up the records below its offset, so the log start is raised to
            // that offset. But it is not raised beyond this disk's first record, because a log that has come
            // back shorter has other records at these offsets.
            let given_up_until = remote.given_up_until.min(log.local_log_start_offset());
            self.raise_start(given_up_until).await?;
        }
        // Steps 1 and 2. After the barrier they matter only for a hole: remote records that the store lacks.
        let hole_end = restoring::end_of_last_hole(&remote, &log);
        if hole_end.is_some() || !remote.is_all_retired() {
            let Some(disks) = self.ask_all().await? else {
                return Ok(Vec::new());
            };
            let lowest = lowest_start(&disks);
            // If another replica has records of the hole on its disk, this leader counts as damaged. It then
            // gives up the leadership, and fetches its log anew.
            self.partition
                .set_lacks_records(&log, hole_end.is_some_and(|end| end > lowest));
            if remote.is_all_retired() {
                // The log gives up its records up to the end of the hole, but none that a disk has.
                self.raise_start(lowest.min(hole_end.unwrap_or(0))).await?;
            } else {
                self.raise_start(lowest).await?;
                // The barrier gives up records, and the topic may be tiered again by now.
                if !self.may_go_on() {
                    return Ok(Vec::new());
                }
                self.write_barrier(lowest).await?;
                remote = self.tiering.catalogs.log(key).unwrap_or_default();
            }
        }
        self.deletable(&remote, &log).await
    }

    /// Step 4: returns the retired segments if each replica has the whole log on its disk, and else none.
    async fn deletable(
        &self,
        remote: &RemoteLog,
        log: &UnifiedLog,
    ) -> Result<Vec<Arc<RemoteSegment>>, TierError> {
        let retired = Vec::from_iter(
            remote
                .segments()
                .filter(|segment| remote.is_retired(segment))
                .cloned(),
        );
        if retired.is_empty() {
            return Ok(retired);
        }
        // Each disk must reach `end`. A follower that is further behind may be about to begin anew after a
        // remote segment, and would then need the store.
        let high_watermark = log.high_watermark();
        let stored_end = retired.iter().map(|segment| segment.offsets.end).max();
        let end = high_watermark.min(stored_end.unwrap_or(0));
        let are_whole = |disks: Disks| {
            disks
                .iter()
                .all(|disk| !disk.wants_earlier && disk.offsets.end >= end)
        };
        Ok(match self.ask_all().await?.is_some_and(are_whole) {
            true => retired,
            false => Vec::new(),
        })
    }

    async fn raise_start(&self, offset: i64) -> Result<(), TierError> {
        let (leader, leader_epoch) = (self.partition.clone(), self.leader_epoch);
        on_disk(self.manager, self.partition, move || {
            leader.raise_log_start(leader_epoch, offset, |log| log.tier_policy().is_none())
        })
        .await
    }

    /// Apache Kafka must be able to read the catalog, so the barrier is written as an empty segment that is
    /// announced and deleted in one batch. The records below `offset` are given up.
    async fn write_barrier(&self, offset: i64) -> Result<(), TierError> {
        let (id, now_ms) = (self.partition.id(), self.tiering.parts.clock.now_ms());
        let barrier = RemoteSegment::barrier(
            id.topic_id,
            id.topic_partition.clone(),
            offset,
            new_segment_id(),
            now_ms,
        );
        let deletion = [SegmentState::DeleteStarted, SegmentState::DeleteFinished]
            .map(|state| Event::update_of(&barrier, state, self.tiering.parts.node_id, now_ms));
        let events = [Event::Announced(barrier)].into_iter().chain(deletion);
        self.tiering.write(id.key(), events).await
    }

    /// Returns `None` if a replica may still count on copies, or the replicas have changed meanwhile.
    async fn ask_all(&self) -> Result<Option<Disks>, TierError> {
        let (log, node_id) = (self.partition.log(), self.tiering.parts.node_id);
        let replicas = || self.partition.state().registration().replicas.clone();
        let (asked, could_go_on) = (replicas(), self.may_go_on());
        let mut disks = Disks::new();
        disks.push(Disk {
            offsets: log.local_log_start_offset()..log.log_end_offset(),
            wants_earlier: log.has_remote_part(),
        });
        for id in asked
            .iter()
            // `is_off` is false except in tests, which may switch the asking of other replicas off.
            .filter(|id| **id != node_id && !is_off(Rule::AskAllReplicas))
        {
            match self.ask(*id).await {
                Ok(Some(disk)) => disks.push(disk),
                Ok(None) => return Ok(None),
                // Its metadata differs from this broker's, or it is about to stop counting on copies.
                Err(TierError::Answer(_, error)) if IN_TRANSITION.contains(&error.code) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        let is_unchanged = could_go_on && self.may_go_on() && replicas() == asked;
        Ok(is_unchanged.then_some(disks))
    }

    /// Returns `None` if the replica may count on copies, now or because it could miss the barrier.
    async fn ask(&self, id: i32) -> Result<Option<Disk>, TierError> {
        let (tiering, image) = (self.tiering, self.tiering.parts.metadata.image());
        let replica = OtherReplica::follower(tiering, self.links, self.partition, id, self.leader_epoch);
        let mut replica = match replica {
            Some(replica) if image.cluster.is_active(id) => replica,
            _ => return Err(TierError::Absent(id)),
        };
        // With older metadata, the replica could read the catalog from a deposed leader, and miss the
        // barrier.
        if let Some(cursor) = tiering.catalogs.cursor_of(self.partition.id().key())
            && let Some(catalog) = image.topics.partition(cursor.topic_id, cursor.partition)
            && replica.epoch_of_catalog(cursor.partition).await? < catalog.leader_epoch
        {
            return Ok(None);
        }
        if is_tiered(&mut replica).await? {
            return Ok(None);
        }
        let log_start = self.partition.log().log_start_offset();
        let (local_start, _) = replica.offset(EARLIEST_LOCAL).await?;
        let (end, _) = replica.offset(LATEST).await?;
        let mut wants_earlier = false;
        if local_start > log_start {
            let (own_log_start, _) = replica.offset(EARLIEST).await?;
            wants_earlier = local_start > own_log_start;
        }
        let disk = Disk {
            offsets: local_start..end,
            wants_earlier,
        };
        // The offsets are worthless if the replica has become tiered while it was asked for them.
        Ok((!is_tiered(&mut replica).await?).then_some(disk))
    }
}

/// True if the replica may count on copies. Any other replica answers a ListOffsets for
/// `EARLIEST_PENDING_UPLOAD` without an offset.
async fn is_tiered(replica: &mut OtherReplica<'_>) -> Result<bool, TierError> {
    match replica.offset_if_any(EARLIEST_PENDING_UPLOAD).await {
        // An older Apache Kafka cannot say.
        Err(TierError::Answer(_, error)) if error.code == ErrorCode::UnsupportedVersion => Ok(false),
        answer => Ok(answer?.is_some()),
    }
}
