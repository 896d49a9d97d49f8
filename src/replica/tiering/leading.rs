//! A replica that is to lead alone, with a log that may have lost records, first looks at remote storage.
//!
//! If the store goes on where the log ends, the log begins anew after the store's records. Otherwise new
//! records would take their offsets, and hide them.

use std::sync::Arc;
use std::time::Duration;

use super::rounds::{on_disk, outline_of};
use super::{Job, TierError, Tiering, warn};
use crate::log::LocalBeginning;
use crate::log::producer_state::snapshot::encode_snapshot;
use crate::remote::planner::Situation;
use crate::replica::{Partition, ReplicaManager};

const PAUSE: Duration = Duration::from_millis(500);
/// An object counts as lost when it could not be read this often.
const ATTEMPTS: u32 = 10;

pub(super) async fn run(job: Job, manager: Arc<ReplicaManager>, partition: Arc<Partition>) {
    let (tiering, mut losses) = (job.tiering.clone(), 0);
    while partition.waits_for_store() {
        let lead = async {
            let beginning = beginning(&tiering, &manager, &partition, losses >= ATTEMPTS).await?;
            let leader = partition.clone();
            on_disk(&manager, &partition, move || {
                leader.lead_after_remote_storage(beginning.as_ref())
            })
            .await
        };
        if let Err(error) = lead.await {
            losses += u32::from(error.is_lost_object());
            let name = partition.topic_partition();
            warn(
                &format!("tell where {name} ends, which takes no requests until then"),
                &error,
            );
            tokio::time::sleep(PAUSE).await;
        }
    }
    // The partition has a new role, or waits for another one.
    drop(job);
    tiering.has_news.notify_one();
}

/// Returns where the log has to begin anew, or `None` if it goes on at its own end.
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
        // Such a log has rarely lost a copied record, so its producers must not wait for long.
        Err(error) if log.log_start_offset() < log.log_end_offset() => {
            tracing::warn!("{name} is served without a comparison with remote storage, because {error}");
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    let situation = Situation {
        log: &outline_of(manager, partition, &log).await?,
        remote: &remote,
        now_ms: tiering.parts.clock.now_ms(),
    };
    let Some(segment) = situation.continuation() else {
        return Ok(None);
    };
    let (epochs, producer_snapshot) = match tiering.parts.store.state_at_end(segment).await {
        Ok(state) => state,
        Err(error) if error.is_loss() && is_object_lost && log.size_in_bytes() > 0 => {
            tracing::warn!("{name} keeps its records and goes on at its own end, because {error}");
            return Ok(None);
        }
        // The next round takes the earlier epochs from the catalog.
        Err(error) if error.is_loss() && is_object_lost => {
            tracing::warn!("{name} begins without knowing the producers, because {error}");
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
