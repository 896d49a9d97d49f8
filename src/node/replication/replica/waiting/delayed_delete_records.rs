//! DeleteRecords in two stages. The leader raises its log start offset, and then the request waits until the
//! replicas on all live brokers have followed.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::waiting::purgatory::{Watermark, wait_for_all};
use crate::{Partition, ReplicaError, ReplicaManager};
use kavka_concepts::TopicPartition;
use kavka_protocol::internal_topics;
use kavka_telemetry::debug;

/// One partition's part of a DeleteRecords response. After any error but a timeout the low watermark is -1.
#[derive(Debug, Clone)]
pub struct DeleteRecordsResult {
    pub error: Option<ReplicaError>,
    pub low_watermark: i64,
}

impl DeleteRecordsResult {
    fn failed(error: ReplicaError) -> Self {
        Self {
            error: Some(error),
            low_watermark: -1,
        }
    }
}

struct PendingDeletion {
    /// The position of its result in `DeletedRecords::results`.
    index: usize,
    partition: Arc<Partition>,
    required_offset: i64,
}

impl PendingDeletion {
    fn is_waiting(&self) -> bool {
        let low_watermark = self.partition.low_watermark();
        low_watermark.is_ok_and(|offset| offset < self.required_offset)
    }
}

/// One partition whose leader has raised its log start offset.
struct LeaderDeletion {
    partition: Arc<Partition>,
    /// The log start offset that the followers have to reach.
    required_offset: i64,
    low_watermark: i64,
}

/// A deletion that is done on the leader, but not necessarily on the followers.
pub struct DeletedRecords {
    results: Vec<(TopicPartition, DeleteRecordsResult)>,
    pending: Vec<PendingDeletion>,
}

impl DeletedRecords {
    /// Waits for the followers or the timeout, and returns the results in the order of the entries.
    pub async fn completed(mut self, timeout_ms: u64) -> Vec<(TopicPartition, DeleteRecordsResult)> {
        let deadline = Instant::now() + Duration::from_millis(timeout_ms);
        while !self.pending.is_empty() {
            let is_before_deadline = wait_for_all(
                &self.pending,
                |pending| {
                    let awaited = Watermark::Low(pending.required_offset);
                    (&pending.partition.waiters, awaited)
                },
                PendingDeletion::is_waiting,
                deadline,
            )
            .await;
            self.remove_finished();
            if !is_before_deadline {
                break;
            }
        }
        for pending in &self.pending {
            let (_, result) = &mut self.results[pending.index];
            result.error = Some(ReplicaError::RequestTimedOut);
        }
        self.results
    }

    /// Records the result of each pending partition whose followers have caught up or that has failed.
    fn remove_finished(&mut self) {
        let results = &mut self.results;
        self.pending.retain(|pending| {
            let (_, result) = &mut results[pending.index];
            match pending.partition.low_watermark() {
                Ok(low_watermark) if low_watermark < pending.required_offset => return true,
                Ok(low_watermark) => result.low_watermark = low_watermark,
                Err(error) => *result = DeleteRecordsResult::failed(error),
            }
            false
        });
    }
}

impl ReplicaManager {
    /// Raises the log start offsets; -1 stands for the high watermark. This writes files and can block.
    pub fn delete_records(&self, entries: Vec<(TopicPartition, i64)>) -> DeletedRecords {
        let mut results = Vec::with_capacity(entries.len());
        let mut pending = Vec::new();
        for (topic_partition, offset) in entries {
            let result = match self.delete_records_of(&topic_partition, offset) {
                Ok(LeaderDeletion {
                    partition,
                    required_offset,
                    low_watermark,
                }) => {
                    if low_watermark < required_offset {
                        let index = results.len();
                        pending.push(PendingDeletion {
                            index,
                            partition,
                            required_offset,
                        });
                    }
                    DeleteRecordsResult {
                        error: None,
                        low_watermark,
                    }
                }
                Err(error) => {
                    debug!(partition = %topic_partition, %error, "records not deleted");
                    DeleteRecordsResult::failed(error)
                }
            };
            results.push((topic_partition, result));
        }
        DeletedRecords { results, pending }
    }

    fn delete_records_of(
        &self,
        topic_partition: &TopicPartition,
        offset: i64,
    ) -> Result<LeaderDeletion, ReplicaError> {
        let topic: &str = &topic_partition.topic;
        if internal_topics::is_internal(topic) {
            return Err(ReplicaError::InvalidTopic {
                topic: topic.to_owned(),
            });
        }
        let partition = self.get_partition(topic_partition)?;
        let (required_offset, low_watermark) = partition.delete_records_on_leader(offset)?;
        Ok(LeaderDeletion {
            partition,
            required_offset,
            low_watermark,
        })
    }
}

#[cfg(test)]
#[path = "delayed_delete_records_test.rs"]
mod delayed_delete_records_test;
