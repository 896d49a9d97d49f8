//! Deletes remote segments: expired and abandoned ones, and all of a topic that is gone.
//!
//! The catalog, which is what this broker has read of `__remote_log_metadata`, alone says what there is to
//! delete. The bucket is never listed.

use std::sync::Arc;
use std::time::Duration;

use super::metrics::TierMeter;
use super::{Job, JobKind, TierError, Tiering, warn_of_failure};
use crate::PartitionKey;
use kavka_concepts::node_report::StoreRequest;
use kavka_remote::events::Event;
use kavka_remote::{RemoteSegment, SegmentState};

/// The events of so many segments fit well into one batch.
const SEGMENTS_PER_STEP: usize = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Deletes these segments of the job's partition, step by step. It stops as soon as `is_still_wanted` returns
/// false.
pub(super) async fn of_garbage(
    job: Job,
    mut garbage: Vec<Arc<RemoteSegment>>,
    is_still_wanted: impl Fn() -> bool,
) {
    let (tiering, key) = (&job.tiering, job.key);
    tiering.spare_running_copy(key, &mut garbage);
    for segments in garbage.chunks(SEGMENTS_PER_STEP) {
        // Only a few jobs of each kind work at a time.
        let _slot = job.take_slot().await;
        if !is_still_wanted() {
            return;
        }
        let deleted = async {
            tiering.check_store(StoreRequest::Delete).await?;
            tiering.mark(key, segments, SegmentState::DeleteStarted).await?;
            tiering.delete_marked(key, segments).await
        };
        if let Err(error) = deleted.await {
            return warn_of_failure("delete segments", &error);
        }
    }
}

pub(super) async fn of_deleted_topics(tiering: Arc<Tiering>, jobs: Vec<(Job, Vec<Arc<RemoteSegment>>)>) {
    // A topic that this broker's metadata lacks may be new instead of deleted, so the metadata must be up to
    // date first.
    if let Err(error) = tiering.catch_up_with_controller().await {
        return warn_of_failure("delete the segments of a deleted topic", &error);
    }
    for (job, garbage) in jobs {
        let ((topic_id, _), image) = (job.key, tiering.parts.metadata.image());
        if image.topics.name_of(topic_id).is_none() {
            of_garbage(job, garbage, || true).await;
        }
    }
}

impl Tiering {
    /// A running copy job cleans up after itself, so this broker's unfinished copies are left to it. An
    /// object that arrived after its segment's deletion would stay for ever if the broker then died.
    pub(super) fn spare_running_copy(&self, key: PartitionKey, garbage: &mut Vec<Arc<RemoteSegment>>) {
        if self.jobs.lock().contains(&(key, JobKind::Copy)) {
            garbage.retain(|it| it.state != SegmentState::CopyStarted || it.broker_id != self.parts.node_id);
        }
    }

    /// Fails if the store should have objects, but looks as if something else stood in its place. Copies to a
    /// wrong store would be out of reach later, and deletions there would leak the real objects. A failure
    /// counts as one of the `request` that was to follow.
    pub(super) async fn check_store(&self, request: StoreRequest) -> Result<(), TierError> {
        if !self.catalogs.has_finished_segment() {
            return Ok(());
        }
        let checked = self.parts.store.check_not_replaced().await;
        if let Err(error) = &checked {
            self.parts.store.failures().note(request, Some(error));
        }
        Ok(checked?)
    }

    /// Writes the new state of the segments to `__remote_log_metadata`.
    pub(super) async fn mark(
        &self,
        key: PartitionKey,
        segments: &[Arc<RemoteSegment>],
        state: SegmentState,
    ) -> Result<(), TierError> {
        let (broker_id, now_ms) = (self.parts.node_id, self.parts.clock.now_ms());
        let changed = segments.iter().filter(|segment| segment.state != state);
        let events =
            Vec::from_iter(changed.map(|segment| Event::update_of(segment, state, broker_id, now_ms)));
        self.write(key, events.into_iter()).await
    }

    /// Deletes the objects of segments that are marked `DeleteStarted`, and marks them `DeleteFinished`.
    /// After a failure, the segments before the failed one still get that mark.
    pub(super) async fn delete_marked(
        &self,
        key: PartitionKey,
        segments: &[Arc<RemoteSegment>],
    ) -> Result<(), TierError> {
        for (index, segment) in segments.iter().enumerate() {
            self.meters
                .add(&segment.partition.topic, TierMeter::DeleteRequests, 1);
            if let Err(error) = self.parts.store.delete(segment).await {
                self.meters
                    .add(&segment.partition.topic, TierMeter::DeleteErrors, 1);
                self.mark(key, &segments[..index], SegmentState::DeleteFinished)
                    .await?;
                return Err(error.into());
            }
        }
        self.mark(key, segments, SegmentState::DeleteFinished).await
    }

    /// Returns when this broker's metadata has all that was committed before the call.
    ///
    /// A deposed controller could answer a question with old metadata, but it cannot commit a write. So this
    /// allocates a block of producer ids, only to wait until the metadata shows it.
    async fn catch_up_with_controller(&self) -> Result<(), TierError> {
        let block = self
            .parts
            .producer_ids
            .allocate()
            .await
            .ok_or(TierError::NotYet("no controller answers"))?;
        let is_applied = async {
            while self.parts.metadata.load().producer_ids.next_producer_id <= block.first {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let late = |_| TierError::NotYet("this broker's metadata is behind");
        tokio::time::timeout(self.request_timeout(), is_applied)
            .await
            .map_err(late)
    }
}
