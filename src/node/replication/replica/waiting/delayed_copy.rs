//! Copy appends in the two stages of a produce: the writes, and then the wait for the replicas.

use std::sync::Arc;

use futures_util::future::{Either, ready};
use tokio::time::Instant;

pub use crate::partition::copies::CopyRefusal;
use crate::waiting::purgatory::{Watermark, wait_for_all};
use crate::{Partition, ReplicaError, ReplicaManager};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::{CopyAnswer, CopyAppend};
use kavka_log::PlannedAppend;
use kavka_record::effort::BRIEF_WORK_MAX;

/// What a byte costs, for its checksum and its write.
const WORK_PER_BYTE: u64 = 2;

/// A copy append that the leader has written and synced.
pub struct WrittenCopy {
    partition: Arc<Partition>,
    answer: CopyAnswer,
}

impl WrittenCopy {
    fn write(partition: Arc<Partition>, append: &CopyAppend) -> Result<Self, CopyRefusal> {
        let answer = partition.append_copy(append)?;
        Ok(Self { partition, answer })
    }

    fn is_replicated(&self) -> Result<bool, ReplicaError> {
        self.partition
            .is_replicated(self.answer.leader_epoch, self.answer.log_end)
    }

    pub async fn replicated(self, deadline: Instant) -> Result<CopyAnswer, CopyRefusal> {
        while !self.is_replicated()? {
            let has_changed = wait_for_all(
                std::slice::from_ref(&self),
                |copy| (&copy.partition.waiters, Watermark::High(copy.answer.log_end)),
                |copy| matches!(copy.is_replicated(), Ok(false)),
                deadline,
            );
            if !has_changed.await {
                return Err(ReplicaError::RequestTimedOut.into());
            }
        }
        Ok(self.answer)
    }
}

impl ReplicaManager {
    /// Returns a result for each entry, in their order. An entry that is refused already stays so.
    pub async fn append_copies(
        &self,
        entries: Vec<Result<(TopicPartition, CopyAppend), CopyRefusal>>,
    ) -> Vec<Result<WrittenCopy, CopyRefusal>> {
        let (mut jobs, mut work) = (Vec::with_capacity(entries.len()), 0);
        for entry in entries {
            let found = entry.and_then(|(name, append)| Ok((self.copy_target(&name, &append)?, append)));
            let (partition, append) = match found {
                Ok(found) => found,
                Err(refusal) => {
                    jobs.push(Either::Left(ready(Some(Err(refusal)))));
                    continue;
                }
            };
            let (log, cost) = (partition.log(), append.batches.len() as u64 * WORK_PER_BYTE);
            if cost <= BRIEF_WORK_MAX {
                // Many brief appends add up to long work.
                work += cost;
                if work > BRIEF_WORK_MAX {
                    tokio::task::yield_now().await;
                    work = cost;
                }
                if let Some(_slot) = self.gate.inline_slot(log.parent_path()).await
                    && !partition.copy_may_wait(&append)
                {
                    jobs.push(Either::Left(ready(Some(WrittenCopy::write(partition, &append)))));
                    continue;
                }
            }
            // These jobs run side by side.
            let write = move || {
                partition.prepare_append(&PlannedAppend::of(&append.batches));
                WrittenCopy::write(partition, &append)
            };
            jobs.push(Either::Right(
                self.gate.slow_turn(log.parent_path()).await.start(write),
            ));
        }
        let mut results = Vec::with_capacity(jobs.len());
        for job in jobs {
            // The gate returns `None` if the runtime has shut down.
            results.push(
                job.await
                    .unwrap_or_else(|| Err(ReplicaError::RequestTimedOut.into())),
            );
        }
        results
    }

    fn copy_target(
        &self,
        name: &TopicPartition,
        append: &CopyAppend,
    ) -> Result<Arc<Partition>, ReplicaError> {
        let partition = self.get_partition(name)?;
        match partition.id().topic_id == append.topic_id {
            true => Ok(partition),
            false => Err(ReplicaError::InconsistentTopicId),
        }
    }
}
