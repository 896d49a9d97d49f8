//! A leader's copies: one segment after the other, for as long as one is due.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use uuid::Uuid;

use super::metrics::{Lags, Meter};
use super::rounds::{on_disk, outline_of};
use super::{Job, TierError, Tiering, warn};
use crate::log::{SegmentCopy, SegmentIndexes};
use crate::remote::events::Event;
use crate::remote::planner::Situation;
use crate::remote::store::{SegmentSource, StoreError, StoreResult};
use crate::remote::{RemoteSegment, SegmentState};
use crate::replica::{Partition, ReplicaManager};

const QUOTA_PAUSE: Duration = Duration::from_millis(20);

struct Copier {
    tiering: Arc<Tiering>,
    manager: Arc<ReplicaManager>,
    partition: Arc<Partition>,
    leader_epoch: i32,
    /// It is away while a thread reads it.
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
    loop {
        match copier.copy_next(&job).await {
            Ok(true) => {}
            Ok(false) => return,
            Err(_) if !copier.leads() => return,
            Err(error) => return warn(&format!("copy {}", copier.partition.topic_partition()), &error),
        }
    }
}

impl Copier {
    fn leads(&self) -> bool {
        let partition = &self.partition;
        partition.leader_epoch() == self.leader_epoch && partition.is_leader() && !partition.is_deleted()
    }

    /// Returns false if no segment is due.
    async fn copy_next(&mut self, job: &Job) -> Result<bool, TierError> {
        let (tiering, turn) = (self.tiering.clone(), job.turn().await);
        let Some(mut segment) = self.open_next().await? else {
            return Ok(false);
        };
        let (key, name) = (self.partition.id().key(), segment.partition.clone());
        tiering.meters.add(&name.topic, Meter::CopyRequests, 1);
        let count_error = |_: &TierError| tiering.meters.add(&name.topic, Meter::CopyErrors, 1);
        tiering.check_store().await.inspect_err(count_error)?;
        // A second attempt gets another id. An announcement that arrived twice would make Apache Kafka forget
        // that the copy has finished.
        tiering
            .write(key, [Event::Announced(segment.clone())].into_iter())
            .await?;
        let uploaded = tiering.parts.store.upload(&segment, self).await;
        // Other partitions go on while this one waits for the store or the topic to come back.
        drop((turn, self.copy.take()));
        match uploaded {
            Ok(custom_metadata) => segment.custom_metadata = custom_metadata,
            Err(error) => {
                if self.leads() {
                    tiering.meters.add(&name.topic, Meter::CopyErrors, 1);
                    warn(&format!("copy {name}"), &error.into());
                }
                // No further copy begins meanwhile, so a store that is down does not fill the topic.
                self.give_up(segment).await;
                return Ok(false);
            }
        }
        // From the first attempt on, a replica may count on the copy. So it is never given up here.
        let finished = Event::update_of(
            &segment,
            SegmentState::CopyFinished,
            tiering.parts.node_id,
            tiering.parts.clock.now_ms(),
        );
        tiering
            .insist("finish a copy", || {
                tiering.write(key, [finished.clone()].into_iter())
            })
            .await;
        let remote = tiering
            .catalogs
            .log(key)
            .ok_or(TierError::NotYet("its catalog is being read again"))?;
        if remote
            .segment(segment.id)
            .is_none_or(|it| it.state != SegmentState::CopyFinished)
        {
            // Another broker has deleted the segment, perhaps before all of its objects were there.
            self.give_up(segment).await;
            return Ok(false);
        }
        tiering
            .meters
            .add(&name.topic, Meter::CopyBytes, segment.size_bytes);
        tracing::debug!(
            "{name}: the offsets {:?} were copied to remote storage",
            segment.offsets
        );
        Ok(true)
    }

    async fn open_next(&mut self) -> Result<Option<RemoteSegment>, TierError> {
        let (tiering, id, log) = (&self.tiering, self.partition.id(), self.partition.log());
        let outline = outline_of(&self.manager, &self.partition, &log).await?;
        let policy = log.tier_policy().filter(|_| self.leads());
        let Some((policy, remote)) = policy.zip(tiering.catalogs.log(id.key())) else {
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
        let (tiered_end, next) = (situation.tiered_end(), situation.next_copy(&policy));
        let open = move || {
            log.set_tiered_end(tiered_end, &outline)?;
            next.map_or(Ok(None), |offset| log.open_copy(offset))
        };
        // A follower's records below its high watermark are committed too, but they are not its to copy.
        self.copy = on_disk(&self.manager, &self.partition, open)
            .await?
            .filter(|_| self.leads());
        Ok(self.copy.as_ref().map(|copy| RemoteSegment {
            // Kafka's tools take an id whose text begins with a dash for a flag.
            id: Uuid::from_u128(fastrand::u128(1 << 64..1 << 127)),
            topic_id: id.topic_id,
            partition: id.topic_partition.clone(),
            offsets: copy.offsets.clone(),
            epochs: copy.epochs.clone(),
            max_timestamp_ms: copy.largest_timestamp_ms,
            size_bytes: copy.size_bytes(),
            may_have_aborts: !copy.indexes.transactions.is_empty(),
            custom_metadata: None,
            broker_id: tiering.parts.node_id,
            began_ms: tiering.parts.clock.now_ms(),
            state: SegmentState::CopyStarted,
        }))
    }

    async fn give_up(&self, segment: RemoteSegment) {
        let (tiering, segments) = (&self.tiering, [Arc::new(segment)]);
        let key = self.partition.id().key();
        tiering
            .insist("mark a failed copy", || {
                tiering.mark(key, &segments, SegmentState::DeleteStarted)
            })
            .await;
        tiering
            .insist("delete a failed copy", || tiering.delete_marked(key, &segments))
            .await;
    }
}

impl SegmentSource for Copier {
    fn next_piece(&mut self) -> BoxFuture<'_, StoreResult<Option<Bytes>>> {
        Box::pin(async move {
            let (quota, clock) = (&self.tiering.copy_quota, &self.tiering.parts.clock);
            while quota.lock().is_exceeded(clock.monotonic_ms()) && self.leads() {
                tokio::time::sleep(QUOTA_PAUSE).await;
            }
            let leads = self.leads();
            let deposed = || StoreError::Source("this broker no longer leads the partition".to_owned());
            let mut copy = self.copy.take().filter(|_| leads).ok_or_else(deposed)?;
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
