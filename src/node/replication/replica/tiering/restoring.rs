//! Brings records that a replica no longer has on its disk back there. There are two cases.
//!
//! - Tiering was switched off. The records then come from the store, while the replica stays in sync.
//! - The store lacks records that the leader still has. The replica then counts as damaged, and the repair
//!   fetches them from the leader.

use std::sync::Arc;
use std::task::Poll;

use super::asking::OtherReplica;
use super::rounds::on_disk;
use super::{Job, RETRY_PAUSE_MIN, RemoteFetch, TierError, warn_of_failure};
use crate::partition::{ReadLimits, Refill};
use crate::{ClusterLinks, Partition, ReplicaManager};
use kavka_io::disk::FileSlice;
use kavka_log::{FetchIsolation, LogOutline, UnifiedLog};
use kavka_protocol::special_timestamps::EARLIEST_LOCAL;
use kavka_remote::catalog::RemoteLog;
use kavka_telemetry::info;

const LIMITS: ReadLimits = ReadLimits {
    max_bytes: 1 << 20,
    min_one_batch: true,
};
/// After this many retries of a read, other partitions get their turn. The pause grows by 100 ms with each
/// failure, so they take about twelve seconds.
const FAILURES_MAX: u32 = 14;
/// Each pass copies what was appended during the one before, so that little is left for the swap.
const LOCAL_PASSES: usize = 3;

/// Returns the end of the last hole that the store has below the log's local start: offsets that were never
/// copied, or that a read has found lost.
pub(super) fn end_of_last_hole(remote: &RemoteLog, log: &UnifiedLog) -> Option<i64> {
    let offsets = log.log_start_offset()..log.local_log_start_offset();
    let unreadable = log.unreadable_offset().filter(|offset| offsets.contains(offset));
    let piece_end = |offset| {
        remote
            .piece_at(offset, &log.epoch_entries())
            .map(|piece| piece.offsets.end)
    };
    // A lost offset stands for the rest of its remote segment, or for all that follows if none holds it.
    let unreadable_end = unreadable.map(|offset| piece_end(offset).unwrap_or(i64::MAX).min(offsets.end));
    remote.end_of_last_hole(offsets).max(unreadable_end)
}

/// Asks the leader for its local log start offset, and notes it in the log. It also decides whether this
/// replica counts as damaged. `outline` is the log as it was before the question, so that the answer is
/// dropped if tiering has been switched since. `hole_end` is from `end_of_last_hole`.
pub(super) async fn compare_with_leader(
    job: &Job,
    (manager, links): (&ReplicaManager, &ClusterLinks),
    (partition, log): (&Arc<Partition>, &Arc<UnifiedLog>),
    outline: Arc<LogOutline>,
    hole_end: Option<i64>,
) {
    let Some(mut leader) = OtherReplica::leader(&job.tiering, links, partition) else {
        return;
    };
    // The fetcher reports a leader that does not answer, and the next round asks again.
    let Ok((local_start, _)) = leader.offset(EARLIEST_LOCAL).await else {
        return;
    };
    // A hole that reaches into the leader's disk can be filled from there, so this replica then counts as
    // damaged.
    partition.set_lacks_records(log, hole_end.is_some_and(|end| end > local_start));
    let log = log.clone();
    let note = move || log.set_leader_local_start(local_start, &outline);
    // `set_leader_local_start` takes a lock that disk work holds, so it runs on the blocking pool.
    let log_dir = partition.log().parent_dir();
    manager.gate.run_blocking(&log_dir, note).await;
}

/// Fills a new log, the `Refill`, with the remote records and then the local ones, and swaps it in.
pub(super) async fn from_store(
    job: &Job,
    manager: &ReplicaManager,
    (partition, log): (&Arc<Partition>, &Arc<UnifiedLog>),
    remote_bytes: u64,
) {
    let (name, is_wanted) = (partition.topic_partition(), || Refill::is_wanted(partition, log));
    // This returns whether the logs were swapped.
    let restore = async {
        if !is_wanted() {
            return Ok(false);
        }
        let (owner, old) = (partition.clone(), log.clone());
        let mut refill = on_disk(manager, partition, move || {
            Refill::begin(owner, old, remote_bytes)
        })
        .await?;
        // Each step moves the refill to a thread that may wait for the disk, and gets it back.
        while is_wanted() && refill.next_offset() < log.local_log_start_offset() {
            let offset = refill.next_offset();
            if let Some(slice) = read(job, log, offset, &is_wanted).await? {
                let append = move || refill.append(offset, &slice).map(|()| refill);
                refill = on_disk(manager, partition, append).await?;
            }
        }
        // The local records follow. A pass ends where the log ended at its start, or when nothing is copied.
        for _ in 0..LOCAL_PASSES {
            let (end_offset, mut has_copied) = (log.log_end_offset(), true);
            while is_wanted() && has_copied && refill.next_offset() < end_offset {
                let copy = move || Ok((refill.copy_local_chunk()?, refill));
                (has_copied, refill) = on_disk(manager, partition, copy).await?;
            }
        }
        on_disk(manager, partition, move || refill.finish()).await
    };
    match restore.await {
        Ok(true) => info!("{name}: the records that only remote storage had are on the disk again"),
        Err(error) if is_wanted() => {
            warn_of_failure(&format!("restore the remote records of {name}"), &error)
        }
        Ok(false) | Err(_) => {}
    }
}

/// Reads the remote records from `offset` on, with retries. If the store keeps saying that it lacks them,
/// this notes the offset in the log as unreadable. Returns `None` if the restore is not wanted any more, or
/// if retention has deleted the offset.
async fn read(
    job: &Job,
    log: &UnifiedLog,
    offset: i64,
    is_wanted: &(impl Fn() -> bool + Sync),
) -> Result<Option<FileSlice>, TierError> {
    let (mut failures, part) = (0, (job.key, log));
    while is_wanted() && offset >= log.log_start_offset() {
        let fetched = std::future::poll_fn(|context| {
            let (isolation, waker) = (FetchIsolation::HighWatermark, context.waker());
            match job.tiering.fetch(part, offset, isolation, LIMITS, waker) {
                RemoteFetch::Downloading => Poll::Pending,
                fetched => Poll::Ready(fetched),
            }
        });
        match fetched.await {
            RemoteFetch::Records(slice, _) => return Ok(Some(slice)),
            RemoteFetch::Failed | RemoteFetch::Lost if failures < FAILURES_MAX => failures += 1,
            RemoteFetch::Failed => return Err(TierError::NotYet("the store fails")),
            RemoteFetch::Lost => {
                log.set_unreadable_offset(offset);
                return Err(TierError::NotYet("the store has lost them"));
            }
            RemoteFetch::Nothing | RemoteFetch::Downloading => {}
        }
        tokio::time::sleep(RETRY_PAUSE_MIN * (failures + 1)).await;
    }
    Ok(None)
}
