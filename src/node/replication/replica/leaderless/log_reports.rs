//! What the controller needs to know of this broker's logs to elect the best one: their epochs and ends while
//! a partition has no leader, and whether a start has found a log missing.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::context::ReplicationContext;
use crate::{PartitionKey, ReplicaManager};
use kavka_concepts::TopicPartition;
use kavka_log::UnifiedLog;
use kavka_metadata::MetadataImage;
use kavka_metadata::lifecycle::log_report::{LogReport, START_OF_A_DAMAGED_LOG};
use kavka_metadata::lifecycle::log_report_board::LogReportBoard;
use kavka_metadata::partition::PartitionRegistration;

impl ReplicationContext {
    /// Replaces the partition's report, which heartbeats carry. Only a partition without a leader and with
    /// other replicas needs one. The caller holds the lock of the partition's role exclusively and has
    /// applied `registration`, so the log cannot change before the partition has a leader again.
    pub fn update_log_report(
        &self,
        (topic_id, partition): PartitionKey,
        log: &UnifiedLog,
        registration: &PartitionRegistration,
    ) {
        self.log_reports.remove(topic_id, partition);
        if registration.has_leader() || registration.replicas.len() == 1 {
            return;
        }
        let report = LogReport {
            topic_id,
            partition,
            leader_epoch: registration.leader_epoch,
            broker_id: self.node_id,
            // The epoch of the heartbeat that carries the report counts instead.
            broker_epoch: -1,
            // Intact means that nothing was lost, not even unflushed records.
            is_intact: log.is_directory_intact(),
            log_start_offset: match log.first_damaged_offset() {
                // With this mark, the log loses the election against one that is otherwise as good.
                Some(_) => START_OF_A_DAMAGED_LOG,
                None => log.log_start_offset(),
            },
            high_watermark: log.high_watermark(),
            log_end_offset: log.log_end_offset(),
            epochs: Vec::new(),
            commit_epoch: log.commit_epoch(),
        };
        self.log_reports.put(report.with_epochs(log.reached_epochs()));
    }
}

impl ReplicaManager {
    pub fn log_reports(&self) -> Arc<LogReportBoard> {
        self.context.log_reports.clone()
    }

    /// Notes a loss if a log is gone that the controller relies on, so that the broker claims no clean
    /// shutdown. It goes by the metadata, because the checkpoints may have been removed with the logs.
    ///
    /// A broker that is killed may not yet have made the log of a new partition. So after a kill,
    /// `kavka status` names only the logs that were there `before_kill`. The claims go in any case.
    ///
    /// Must run after the logs are loaded and before empty ones take the place of those that are gone.
    pub(crate) fn note_missing_logs(
        &self,
        image: &MetadataImage,
        before_kill: Option<&BTreeSet<TopicPartition>>,
    ) {
        let (node_id, mut is_first) = (self.config.node_id, true);
        for (topic, index, partition) in image.topics.partitions() {
            let is_relied_on = partition.isr.contains(&node_id)
                || partition.elr.contains(&node_id)
                || partition.last_leader() == Some(node_id);
            if !is_relied_on {
                continue;
            }
            let name = TopicPartition::new(topic.name.clone(), index);
            if self.log_manager().get(&name).is_some() {
                continue;
            }
            // Taking the claims back touches each disk, and once is enough.
            if std::mem::take(&mut is_first) {
                self.log_manager().take_back_claims(&name, "the log is not there");
            }
            if before_kill.is_none_or(|names| names.contains(&name)) {
                self.log_manager().note_shortened(&name);
            }
        }
    }
}
