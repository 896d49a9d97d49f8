//! Compares a log that may have lost records with remote storage, before its replica leads as the whole ISR.
//!
//! If the store has records beyond the end of the log, the log begins anew after them. Otherwise new records
//! would take the offsets of the stored records, and hide them.

use std::sync::Arc;
use std::time::Duration;

use super::rounds::{on_disk, outline_of};
use super::{Job, TierError, Tiering, warn_of_failure};
use crate::{Partition, ReplicaManager};
use kavka_log::LocalBeginning;
use kavka_log::producer_state::snapshot::encode_snapshot;
use kavka_remote::planner::Situation;
use kavka_telemetry::warn;

const PAUSE: Duration = Duration::from_millis(500);
/// An object of the store counts as lost when this many attempts have found it missing or damaged.
const ATTEMPTS: u32 = 10;

/// Tries until the partition has stopped waiting. While `job` exists, no second task starts for it.
pub(super) async fn run(job: Job, manager: Arc<ReplicaManager>, partition: Arc<Partition>) {
    let (tiering, mut losses) = (job.tiering.clone(), 0);
    while partition.waits_for_store() {
        let lead = async {
            let is_object_lost = losses >= ATTEMPTS;
            let beginning = beginning(&tiering, &manager, &partition, is_object_lost).await?;
            let leader = partition.clone();
            on_disk(&manager, &partition, move || {
                leader.lead_after_remote_storage(beginning.as_ref())
            })
            .await
        };
        if let Err(error) = lead.await {
            losses += u32::from(error.is_lost_object());
            let name = partition.topic_partition();
            // `warn` puts "tiered storage cannot" before these words.
            warn_of_failure(
                &format!("tell where {name} ends, which takes no requests until then"),
                &error,
            );
            tokio::time::sleep(PAUSE).await;
        }
    }
    // The periodic round over the tiered partitions is woken, because this partition has a new role. `job` is
    // dropped first, so that the round can start a new task if the partition waits for the store again.
    drop(job);
    tiering.has_news.notify_one();
}

/// Returns where the log has to begin anew, or `None` if it goes on at its own end. A missing or damaged
/// object is an error until the caller sets `is_object_lost`. The log then does without that object.
async fn beginning(
    tiering: &Tiering,
    manager: &ReplicaManager,
    partition: &Partition,
    is_object_lost: bool,
) -> Result<Option<LocalBeginning>, TierError> {
    let (log, name) = (partition.log(), partition.topic_partition());
    // Tiering has been switched off meanwhile.
    if log.tier_policy().is_none() {
        return Ok(None);
    }
    let remote = match tiering.read_to_end(partition.id().key()).await {
        Ok(remote) => remote,
        // This log has lost nothing in the reboot, and is compared only in case it comes from a backup. An
        // empty one may have taken the place of a lost folder. Other logs wait without a limit. That cannot
        // hold up the catalog, whose topic is never tiered.
        Err(error) if log.was_closed_whole() && log.log_start_offset() < log.log_end_offset() => {
            warn!("{name} is served without a comparison with remote storage, because {error}");
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    let situation = Situation {
        log: &outline_of(manager, partition, &log).await?,
        remote: &remote,
        now_ms: tiering.parts.clock.now_ms(),
    };
    // This is the newest remote segment, if it reaches beyond the log and the store has all that is on disk.
    let Some(segment) = situation.continuation() else {
        return Ok(None);
    };
    let (epochs, producer_snapshot) = match tiering.parts.store.state_at_end(segment).await {
        Ok(state) => state,
        Err(error) if error.is_loss() && is_object_lost && log.size_in_bytes() > 0 => {
            warn!("{name} keeps its records and continues at its own end, because {error}");
            return Ok(None);
        }
        // The log is empty. It begins with this segment's epochs, and gets the earlier ones from the catalog
        // in the next round.
        Err(error) if error.is_loss() && is_object_lost => {
            warn!("{name} begins without knowing the producers, because {error}");
            (segment.epochs.clone(), encode_snapshot(std::iter::empty()))
        }
        Err(error) => return Err(error.into()),
    };
    let first_stored = remote.finished().next().map_or(0, |first| first.offsets.start);
    Ok(Some(LocalBeginning {
        log_start_offset: log.log_start_offset().max(first_stored),
        offset: segment.offsets.end,
        epochs,
        producer_snapshot,
    }))
}
