//! A follower whose next records are only in remote storage begins where a remote segment ends, with the
//! leader epochs and the producers that this segment has kept.
//!
//! `leader.end_of(e)` asks for the leader's largest epoch up to `e`, and the offset at which that ends.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::asking::OtherReplica;
use super::metrics::TierMeter;
use super::{Job, NO_CATALOG, TierError, Tiering, warn_of_failure};
use crate::{ClusterLinks, Partition, ReplicaError, ReplicaManager};
use kavka_log::producer_state::snapshot::encode_snapshot;
use kavka_log::{LocalBeginning, UnifiedLog};
use kavka_protocol::special_timestamps::{EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD};
use kavka_remote::RemoteSegment;
use kavka_remote::catalog::RemoteLog;
use kavka_telemetry::warn;

/// A follower that may do without the store counts such a wait as an attempt. Otherwise a store that hangs
/// would keep it out of the ISR until all other partitions have had their attempts.
const SLOT_TIMEOUT: Duration = Duration::from_secs(30);

impl Tiering {
    /// True if a follower with this log is to copy only what remote storage lacks.
    pub(crate) fn skips_tiered(&self, log: &UnifiedLog) -> bool {
        let is_enabled = self
            .parts
            .config
            .load()
            .get("follower.fetch.last.tiered.offset.enable");
        log.size_in_bytes() == 0 && is_enabled.unwrap_or(false)
    }
}

pub(super) async fn run(
    job: Job,
    manager: Arc<ReplicaManager>,
    links: Arc<ClusterLinks>,
    partition: Arc<Partition>,
) {
    let (tiering, name) = (&job.tiering, partition.topic_partition());
    let Some(mut leader) = OtherReplica::leader(tiering, &links, &partition) else {
        return;
    };
    let join = async {
        // An older catalog may not show that a segment is retired.
        tiering.read_to_end(partition.id().key()).await?;
        let _slot = match tiering.skips_tiered(&partition.log()) {
            true => (tokio::time::timeout(SLOT_TIMEOUT, job.take_slot()).await)
                .map_err(|_| TierError::NotYet("other followers still wait for the store"))?,
            false => job.take_slot().await,
        };
        let skips_tiered = tiering.skips_tiered(&partition.log());
        let mut found = beginning(tiering, &partition, &mut leader, skips_tiered).await;
        // If the store has lost the segment before the first offset that is not uploaded, the follower begins
        // at the leader's local start instead.
        if skips_tiered && found.as_ref().is_err_and(TierError::is_lost_object) {
            let skips_tiered = false;
            found = beginning(tiering, &partition, &mut leader, skips_tiered).await;
        }
        let Some(beginning) = found? else {
            return Ok(());
        };
        let (follower, leader_epoch) = (partition.clone(), leader.leader_epoch);
        let begin = move || follower.begin_after_remote_storage(leader_epoch, &beginning);
        let log_dir = partition.log().parent_dir();
        let begun = manager.gate.run_blocking(&log_dir, begin).await;
        Ok::<_, TierError>(begun.unwrap_or(Err(ReplicaError::RequestTimedOut))?)
    };
    tiering.meters.add(&name.topic, TierMeter::JoinRequests, 1);
    let end_offset = partition.log().log_end_offset();
    let joined = join.await;
    if partition.log().log_end_offset() == end_offset {
        partition.fruitless_joins.fetch_add(1, Ordering::Relaxed);
    } else {
        partition.fruitless_joins.store(0, Ordering::Relaxed);
    }
    match joined {
        Ok(()) => manager.fetchers().restart(partition.id().key()),
        Err(error) => {
            tiering.meters.add(&name.topic, TierMeter::JoinErrors, 1);
            warn_of_failure(&format!("give the follower of {name} its beginning"), &error);
        }
    }
}

/// Finds the offset from which the follower copies, and a segment that knows the state there. With
/// `skips_tiered` that is the leader's first offset that is not uploaded, and otherwise its local start.
/// Returns `None` if the leader has nothing in remote storage alone any more.
async fn beginning(
    tiering: &Tiering,
    partition: &Partition,
    leader: &mut OtherReplica<'_>,
    skips_tiered: bool,
) -> Result<Option<LocalBeginning>, TierError> {
    // The leader names each offset together with its leader epoch. An older leader, or one that does not know
    // its uploads yet, cannot name the first offset that is not uploaded. Its local start then counts.
    let pending = match skips_tiered {
        true => leader.offset(EARLIEST_PENDING_UPLOAD).await.ok(),
        false => None,
    };
    let local_start = leader.offset(EARLIEST_LOCAL).await?;
    let (offset, epoch) = match pending {
        Some(pending) => pending.max(local_start),
        None => local_start,
    };
    let (log_start_offset, _) = leader.offset(EARLIEST).await?;
    if offset <= log_start_offset {
        return Ok(None);
    }
    // The candidates are the segments that hold the last record which the follower skips.
    let (last_offset, last_epoch) = (offset - 1, epoch_before(leader, offset, epoch).await?);
    let remote = tiering.catalogs.log(partition.id().key()).ok_or(NO_CATALOG)?;
    let holding = remote.holding(last_offset);
    let candidates = best_first(
        &remote,
        holding.filter(|segment| segment.epoch_at(last_offset) == Some(last_epoch)),
    );
    if let Some(found) = after_matching(tiering, leader, &remote, &candidates, log_start_offset).await? {
        return Ok(Some(found));
    }
    // No segment ends with a record of the leader, so only the epochs can be taken over.
    let segment = candidates
        .first()
        .ok_or(TierError::NotYet("its catalog lacks the last remote segment"))?;
    warn!(
        "{}: the remote segment with offset {} ends with records that the leader has lost, so this follower \
         begins without knowing the producers",
        partition.topic_partition(),
        last_offset
    );
    let (epochs, _) = tiering.parts.store.state_at_end(segment).await?;
    Ok(Some(LocalBeginning {
        log_start_offset,
        offset,
        epochs,
        producer_snapshot: encode_snapshot(std::iter::empty()),
    }))
}

/// The leader epoch of the record before `offset`. `epoch` is that of the record at `offset`.
async fn epoch_before(leader: &mut OtherReplica<'_>, offset: i64, epoch: i32) -> Result<i32, TierError> {
    // There is no earlier epoch to ask the leader about.
    if epoch <= 0 {
        return Ok(epoch);
    }
    let (previous_epoch, previous_end) = leader.end_of(epoch - 1).await?;
    // The two records differ in their epochs only if the previous epoch ends exactly between them.
    Ok(if previous_end == offset {
        previous_epoch
    } else {
        epoch
    })
}

/// The beginning after the first of `candidates` whose last record the leader has too, if there is one.
async fn after_matching(
    tiering: &Tiering,
    leader: &mut OtherReplica<'_>,
    remote: &RemoteLog,
    candidates: &[Arc<RemoteSegment>],
    log_start_offset: i64,
) -> Result<Option<LocalBeginning>, TierError> {
    let (store, mut matching) = (&tiering.parts.store, first_matching(leader, candidates).await?);
    while let Some(segment) = matching {
        let offset = segment.offsets.end;
        match store.state_at_end(&segment).await {
            Ok((epochs, producer_snapshot)) => {
                return Ok(Some(LocalBeginning {
                    log_start_offset,
                    offset,
                    epochs,
                    producer_snapshot,
                }));
            }
            // The store has lost this segment's objects. A later segment knows the epochs and the producers
            // too.
            Err(error) if error.is_loss() => {
                let later = remote.holding(offset).filter(|later| !remote.is_retired(later));
                let later = best_first(remote, later);
                matching = Some(first_matching(leader, &later).await?.ok_or(error)?);
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}

/// The follower should skip few records, and none that only a retired segment has if it can be helped.
fn best_first<'a>(
    remote: &RemoteLog,
    segments: impl Iterator<Item = &'a Arc<RemoteSegment>>,
) -> Vec<Arc<RemoteSegment>> {
    let mut segments = Vec::from_iter(segments.cloned());
    segments.sort_by_key(|segment| (remote.is_retired(segment), segment.offsets.end));
    segments
}

/// The first segment whose last record the leader has too, which shows in the end of that record's epoch.
async fn first_matching(
    leader: &mut OtherReplica<'_>,
    segments: &[Arc<RemoteSegment>],
) -> Result<Option<Arc<RemoteSegment>>, TierError> {
    for segment in segments {
        let (known, end) = leader.end_of(segment.last_epoch()).await?;
        if known == segment.last_epoch() && end >= segment.offsets.end {
            return Ok(Some(segment.clone()));
        }
    }
    Ok(None)
}
