//! A leader uploads closed segments to the remote store, one after the other, for as long as one is due.
//!
//! A failed copy is marked in `__remote_log_metadata` and deleted, and then tried again under a new id.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::metrics::{Lags, TierMeter};
use super::rounds::{on_disk, outline_of};
use super::{Job, TierError, Tiering, new_segment_id, warn_of_failure};
use crate::{Partition, ReplicaManager};
use kavka_buckets::{StoreError, StoreResult};
use kavka_concepts::node_report::StoreRequest;
use kavka_io::backoff::Backoff;
use kavka_log::{SegmentCopy, SegmentIndexes};
use kavka_remote::events::Event;
use kavka_remote::planner::Situation;
use kavka_remote::store::SegmentSource;
use kavka_remote::{RemoteSegment, SegmentState};
use kavka_telemetry::debug;

const QUOTA_PAUSE: Duration = Duration::from_millis(20);
/// The pause after a failed copy doubles, up to this many times `remote.log.manager.task.interval.ms`.
const PAUSE_INTERVALS_MAX: i64 = 16;

enum CopyOutcome {
    Copied,
    NothingDue,
    Failed(Arc<RemoteSegment>),
}

struct Copier {
    tiering: Arc<Tiering>,
    manager: Arc<ReplicaManager>,
    partition: Arc<Partition>,
    leader_epoch: i32,
    /// The open files of the segment that is being copied. A blocking thread takes them for each read.
    copy: Option<SegmentCopy>,
}

pub(super) async fn run(
    job: Job,
    manager: Arc<ReplicaManager>,
    partition: Arc<Partition>,
    leader_epoch: i32,
) {
    let tiering = job.tiering.clone();
    let mut copier = Copier {
        tiering,
        manager,
        partition,
        leader_epoch,
        copy: None,
    };
    let Some(leftover) = copier.copy_while_due(&job).await else {
        return;
    };
    // The job is dropped before the objects are deleted, because the next copies need not wait for that.
    let (tiering, key, segments) = (copier.tiering, job.key, [leftover]);
    drop(job);
    tiering
        .retry_until_done("delete a failed copy", || tiering.delete_marked(key, &segments))
        .await;
}

impl Copier {
    /// Copies until nothing is due or an error occurs. If `discard` cannot take care of a failed copy, this
    /// ends early and returns that copy, whose objects the caller must delete.
    async fn copy_while_due(&mut self, job: &Job) -> Option<Arc<RemoteSegment>> {
        let interval_ms = self.tiering.interval().as_millis() as i64;
        let mut backoff = Backoff::new(interval_ms, interval_ms.saturating_mul(PAUSE_INTERVALS_MAX));
        loop {
            match self.copy_next(job).await {
                Ok(CopyOutcome::Copied) => backoff.reset(),
                Ok(CopyOutcome::NothingDue) => return None,
                Ok(CopyOutcome::Failed(failed)) => {
                    let is_taken_care_of = self.discard(&failed).await;
                    if !is_taken_care_of {
                        return Some(failed);
                    }
                    // Each attempt leaves a segment in the catalog, which a store that is down must not fill.
                    self.pause_after(&failed, backoff.next_delay()).await;
                }
                Err(error) => {
                    if self.leads() {
                        warn_of_failure(&format!("copy {}", self.partition.topic_partition()), &error);
                    }
                    return None;
                }
            }
        }
    }

    fn leads(&self) -> bool {
        let partition = &self.partition;
        partition.leader_epoch() == self.leader_epoch && partition.is_leader() && !partition.is_deleted()
    }

    fn is_wanted(&self) -> bool {
        let policy = self.partition.log().tier_policy();
        self.leads() && policy.is_some_and(|policy| !policy.is_copy_disabled)
    }

    /// Announces the next segment in `__remote_log_metadata`, uploads it, and writes that it is finished.
    async fn copy_next(&mut self, job: &Job) -> Result<CopyOutcome, TierError> {
        let (tiering, slot) = (self.tiering.clone(), job.take_slot().await);
        let Some(mut segment) = self.open_next().await? else {
            return Ok(CopyOutcome::NothingDue);
        };
        let (key, name) = (self.partition.id().key(), segment.partition.clone());
        tiering.meters.add(&name.topic, TierMeter::CopyRequests, 1);
        if let Err(error) = tiering.check_store(StoreRequest::Copy).await {
            tiering.meters.add(&name.topic, TierMeter::CopyErrors, 1);
            return Err(error);
        }
        // This write is not repeated: an announcement that arrived twice would make Apache Kafka forget that
        // the copy has finished. A second attempt gets another id instead.
        tiering
            .write(key, [Event::Announced(segment.clone())].into_iter())
            .await?;
        let uploaded = tiering.parts.store.upload(&segment, self).await;
        // Other partitions go on while this one waits for the store or `__remote_log_metadata` to come back.
        drop((slot, self.copy.take()));
        match uploaded {
            Ok(custom_metadata) => segment.custom_metadata = custom_metadata,
            Err(error) => {
                if self.is_wanted() {
                    tiering.meters.add(&name.topic, TierMeter::CopyErrors, 1);
                    warn_of_failure(&format!("copy {name}"), &error.into());
                }
                return Ok(CopyOutcome::Failed(Arc::new(segment)));
            }
        }
        self.finish(segment).await
    }

    /// Writes that the uploaded segment is finished, and checks that the catalog agrees.
    async fn finish(&self, segment: RemoteSegment) -> Result<CopyOutcome, TierError> {
        let (tiering, key, name) = (&self.tiering, self.partition.id().key(), &segment.partition);
        // A write that seems to fail may have arrived, and a replica may then delete its local segment. So
        // this write is repeated until it succeeds, and the copy is not discarded.
        let finished = Event::update_of(
            &segment,
            SegmentState::CopyFinished,
            tiering.parts.node_id,
            tiering.parts.clock.now_ms(),
        );
        tiering
            .retry_until_done("finish a copy", || {
                tiering.write(key, [finished.clone()].into_iter())
            })
            .await;
        let remote = tiering
            .catalogs
            .log(key)
            .ok_or(TierError::NotYet("its catalog is being read again"))?;
        if remote
            .segment(segment.id)
            .is_none_or(|known| known.state != SegmentState::CopyFinished)
        {
            // Another broker has deleted the segment, perhaps before all of its objects were there.
            return Ok(CopyOutcome::Failed(Arc::new(segment)));
        }
        tiering
            .meters
            .add(&name.topic, TierMeter::CopyBytes, segment.size_bytes);
        debug!(
            "{name}: the offsets {:?} were copied to remote storage",
            segment.offsets
        );
        Ok(CopyOutcome::Copied)
    }

    /// Opens the segment that is due into `copy`, and describes it. It also tells the log how far it is
    /// copied, which lets local retention delete up to there. The `outline` is the state of the log at one
    /// moment.
    async fn open_next(&mut self) -> Result<Option<RemoteSegment>, TierError> {
        let (tiering, id, log) = (&self.tiering, self.partition.id(), self.partition.log());
        let outline = outline_of(&self.manager, &self.partition, &log).await?;
        let Some(policy) = log.tier_policy() else {
            return Ok(None);
        };
        if !self.leads() {
            return Ok(None);
        }
        // Only a catalog that was read to its end after the log became tiered counts.
        let remote = outline
            .tiered_since
            .and_then(|since| tiering.catalogs.log_as_of(id.key(), since));
        let Some(remote) = remote else {
            return Ok(None);
        };
        let situation = Situation {
            log: &outline,
            remote: &remote,
            now_ms: tiering.parts.clock.now_ms(),
        };
        tiering
            .meters
            .update_copy_lag(id.key(), &Lags::of(&situation, &[]));
        tiering.note_backlog(id.key(), &situation, &policy);
        let (tiered_end, next) = (situation.tiered_end(), situation.next_copy(&policy));
        let open = move || {
            log.set_tiered_end(tiered_end, &outline)?;
            match next {
                Some(offset) => log.open_copy(offset),
                None => Ok(None),
            }
        };
        let opened = on_disk(&self.manager, &self.partition, open).await?;
        // This broker may have become a follower meanwhile, and only a leader copies.
        self.copy = if self.leads() { opened } else { None };
        Ok(self.copy.as_ref().map(|copy| RemoteSegment {
            id: new_segment_id(),
            topic_id: id.topic_id,
            partition: id.topic_partition.clone(),
            offsets: copy.offsets.clone(),
            epochs: copy.epochs.clone(),
            max_timestamp_ms: copy.largest_timestamp_ms,
            size_bytes: copy.size_bytes(),
            may_have_aborts: !copy.indexes.transactions.is_empty(),
            custom_metadata: None,
            broker_id: tiering.parts.node_id,
            // Retention spares the segment from then on, so a clock that is ahead must not set this.
            began_ms: tiering.parts.clock.agreed_ms(),
            state: SegmentState::CopyStarted,
        }))
    }

    /// Marks the failed copy for deletion, and tries once to delete it. Returns true if the copy is gone, or
    /// can be left to the leader's deletion job. That job is not enough if another broker may have begun the
    /// deletion, perhaps before all objects were there: objects could then be left that no job knows of.
    async fn discard(&self, segment: &Arc<RemoteSegment>) -> bool {
        let (tiering, key, segments) = (&self.tiering, self.partition.id().key(), [segment.clone()]);
        let remote = tiering.read_to_end(key).await;
        let known = remote.as_ref().ok().and_then(|remote| remote.segment(segment.id));
        let is_untouched = known.is_some_and(|known| known.state == SegmentState::CopyStarted);
        tiering
            .retry_until_done("mark a failed copy", || {
                tiering.mark(key, &segments, SegmentState::DeleteStarted)
            })
            .await;
        match tiering.delete_marked(key, &segments).await {
            Ok(()) => true,
            Err(error) => {
                warn_of_failure("delete a failed copy", &error);
                is_untouched
            }
        }
    }

    /// Waits before the next attempt. The pause ends early when the deletion job has removed what `failed`
    /// left, which shows that the store is back.
    async fn pause_after(&self, failed: &RemoteSegment, pause: Duration) {
        let (catalogs, key) = (&self.tiering.catalogs, self.partition.id().key());
        let is_in_catalog = || {
            catalogs
                .log(key)
                .is_some_and(|remote| remote.segment(failed.id).is_some())
        };
        let (was_in_catalog, end) = (is_in_catalog(), Instant::now() + pause);
        // If `discard` has removed the copy already, nothing changes, and the pause has its full length.
        while Instant::now() < end && self.is_wanted() && was_in_catalog == is_in_catalog() {
            tokio::time::sleep(self.tiering.interval().min(Duration::from_secs(1))).await;
        }
    }
}

impl SegmentSource for Copier {
    fn next_piece(&mut self) -> BoxFuture<'_, StoreResult<Option<Bytes>>> {
        Box::pin(async move {
            let (quota, clock) = (&self.tiering.copy_quota, &self.tiering.parts.clock);
            while quota.lock().is_exceeded(clock.monotonic_ms()) && self.is_wanted() {
                tokio::time::sleep(QUOTA_PAUSE).await;
            }
            let is_wanted = self.is_wanted();
            let mut copy = match self.copy.take() {
                Some(copy) if is_wanted => copy,
                _ => {
                    return Err(StoreError::Source(
                        "this broker no longer copies the partition".to_owned(),
                    ));
                }
            };
            let read = on_disk(&self.manager, &self.partition, move || {
                Ok((copy.next_piece()?, copy))
            });
            let (piece, copy) = read
                .await
                .map_err(|error| StoreError::Source(error.to_string()))?;
            self.copy = Some(copy);
            quota
                .lock()
                .record(clock.monotonic_ms(), piece.as_ref().map_or(0, Bytes::len));
            Ok(piece)
        })
    }

    fn take_indexes(&mut self) -> SegmentIndexes {
        self.copy.take().map(|copy| copy.indexes).unwrap_or_default()
    }
}
