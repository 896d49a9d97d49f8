//! OffsetCommit and TxnOffsetCommit. Pure.
//!
//! Both write the same records. Those of TxnOffsetCommit go into a transactional batch of the producer, and
//! count only once its commit marker arrives. The handlers have checked that all partitions exist, and have
//! filled in both the name and the id of each topic.

use super::OffsetKey;
use super::starts::note_partition_count;
use crate::group::kind::{Committer, PartitionCheck};
use crate::group::owned;
use crate::group::records::GroupRecord;
use crate::group::shard::groups::MemberClaim;
use crate::group::shard::{GroupOutcome, GroupShard};
use crate::runtime::{OperationContext, ProducerIdAndEpoch, TransactionalAppend};
use kavka_log::VerificationGuard;
use kavka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kavka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kavka_protocol::messages::{
    OffsetCommitRequest, OffsetCommitResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use kavka_protocol::records::group::OffsetCommitValue;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// As a retention time or as an expire timestamp, this says that the broker's own retention applies.
const BROKER_RETENTION: i64 = -1;

/// Turns the partitions of one request into records.
struct CommitWriter {
    group_id: StrBytes,
    metadata_length_max: usize,
    /// If the sender's epoch is outdated, this decides for each partition whether it may still commit
    /// (KIP-1251).
    check: Option<PartitionCheck>,
    /// What the next record is to note of its topic.
    partition_count: Option<i32>,
    records: Vec<GroupRecord>,
}

impl CommitWriter {
    /// Returns the partition's error code. An `Err` fails the whole request.
    fn write(
        &mut self,
        topic: &StrBytes,
        partition: i32,
        mut value: OffsetCommitValue,
    ) -> Result<i16, ErrorCode> {
        // Kafka measures the length of the Java string.
        if value.metadata.encode_utf16().count() > self.metadata_length_max {
            return Ok(ErrorCode::OffsetMetadataTooLarge.code());
        }
        if let Some(check) = &self.check {
            check(topic, value.topic_id, partition)?;
        }
        // A record with an expire timestamp has an old version, without tagged fields.
        if let Some(count) = self.partition_count.take()
            && value.expire_timestamp == BROKER_RETENTION
        {
            note_partition_count(&mut value, count);
        }
        let key = OffsetKey::new(&self.group_id, topic, partition);
        self.records.push(GroupRecord::offset_commit(&key, value));
        Ok(ErrorCode::None.code())
    }
}

impl GroupShard {
    /// Handles OffsetCommit. `knows_member_epochs` is true from version 9 of the request.
    pub fn commit_offsets(
        &mut self,
        context: &OperationContext,
        request: &OffsetCommitRequest,
        knows_member_epochs: bool,
    ) -> Result<GroupOutcome<OffsetCommitResponse>, ApiError> {
        let (group_id, epoch) = (&request.group_id, request.generation_id_or_member_epoch);
        let sender = MemberClaim::new(&request.member_id, request.group_instance_id.as_ref(), epoch);
        let committer = Committer {
            sender,
            is_transactional: false,
            knows_member_epochs,
        };
        let mut writer = self.begin_commit(context, group_id, committer)?;
        let expire_timestamp = match request.retention_time_ms {
            BROKER_RETENTION => BROKER_RETENTION,
            retention_ms => context.now_ms.saturating_add(retention_ms),
        };
        let mut response = OffsetCommitResponse::default();
        for topic in &request.topics {
            let mut results = OffsetCommitResponseTopic::default();
            (results.name, results.topic_id) = (topic.name.clone(), topic.topic_id);
            writer.partition_count = self.count_to_note(group_id, &topic.name, topic.topic_id);
            for partition in &topic.partitions {
                let value = OffsetCommitValue {
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.committed_metadata.clone().unwrap_or_default(),
                    commit_timestamp: context.now_ms,
                    expire_timestamp,
                    topic_id: topic.topic_id,
                    ..Default::default()
                };
                let error_code = writer.write(&topic.name, partition.partition_index, value)?;
                let result = OffsetCommitResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(error_code);
                results.partitions.push(result);
            }
            response.topics.push(results);
        }
        // In a classic group a commit also counts as a heartbeat. For other groups this returns `None`.
        let renewal = self.with_classic(context, group_id, |group| group.renew_session(sender.member_id));
        let effects = renewal.unwrap_or_default().effects;
        Ok(GroupOutcome::with_records(writer.records, response).with_effects(effects))
    }

    /// Handles TxnOffsetCommit. `guard` proves to the log that the transaction was verified.
    /// `knows_member_epochs` is true from version 6 of the request. An older client gets ILLEGAL_GENERATION
    /// in place of STALE_MEMBER_EPOCH and GROUP_ID_NOT_FOUND.
    pub fn commit_transactional_offsets(
        &mut self,
        context: &OperationContext,
        request: &TxnOffsetCommitRequest,
        guard: Option<VerificationGuard>,
        knows_member_epochs: bool,
    ) -> Result<GroupOutcome<TxnOffsetCommitResponse>, ApiError> {
        let for_version = |error| match error {
            ErrorCode::StaleMemberEpoch if !knows_member_epochs => ErrorCode::IllegalGeneration,
            error => error,
        };
        let (group_id, epoch) = (&request.group_id, request.generation_id_or_member_epoch);
        let sender = MemberClaim::new(&request.member_id, request.group_instance_id.as_ref(), epoch);
        let committer = Committer {
            sender,
            is_transactional: true,
            knows_member_epochs,
        };
        let mut writer = self
            .begin_commit(context, group_id, committer)
            .map_err(for_version)?;
        let mut response = TxnOffsetCommitResponse::default();
        for topic in &request.topics {
            let mut results = TxnOffsetCommitResponseTopic::default();
            (results.name, results.topic_id) = (topic.name.clone(), topic.topic_id);
            writer.partition_count = self.count_to_note(group_id, &topic.name, topic.topic_id);
            for partition in &topic.partitions {
                let value = OffsetCommitValue {
                    offset: partition.committed_offset,
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition.committed_metadata.clone().unwrap_or_default(),
                    commit_timestamp: context.now_ms,
                    expire_timestamp: BROKER_RETENTION,
                    topic_id: topic.topic_id,
                    ..Default::default()
                };
                let written = writer.write(&topic.name, partition.partition_index, value);
                results.partitions.push(
                    TxnOffsetCommitResponsePartition::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(written.map_err(for_version)?),
                );
            }
            response.topics.push(results);
        }
        let mut outcome = GroupOutcome::with_records(writer.records, response);
        let producer = ProducerIdAndEpoch::new(request.producer_id.0, request.producer_epoch);
        outcome.transaction = Some(TransactionalAppend { producer, guard });
        Ok(outcome)
    }

    /// Checks that the sender may commit for the group. A negative epoch comes from an admin client or from a
    /// consumer that assigns its partitions itself; they may commit while the group has no members. Their
    /// first commit creates the group.
    fn begin_commit(
        &mut self,
        context: &OperationContext,
        group_id: &StrBytes,
        committer: Committer,
    ) -> Result<CommitWriter, ErrorCode> {
        let check = match self.groups.get(group_id) {
            None if committer.sender.epoch < 0 => {
                self.create_classic_group(context.next_offset, context.now_ms, &owned(group_id));
                None
            }
            None if committer.knows_member_epochs => return Err(ErrorCode::GroupIdNotFound),
            None => return Err(ErrorCode::IllegalGeneration),
            Some(group) => group.validate_commit(committer)?,
        };
        Ok(CommitWriter {
            group_id: group_id.clone(),
            metadata_length_max: self.config.offset_metadata_max_bytes,
            check,
            partition_count: None,
            records: Vec::new(),
        })
    }
}

#[cfg(test)]
#[path = "commit_test.rs"]
mod commit_test;
