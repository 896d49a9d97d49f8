//! Collects what the nodes and clients see, and hands it to the invariants. Each file holds one of them.

mod committed_records;
mod eligible_replicas;
mod exactly_once;
mod latest_offset;
mod log_matching;
mod metadata_agreement;
pub mod progress;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::process::Process;
use super::world::{CrashModel, PARTITIONS, World};
use crate::log::{FetchIsolation, UnifiedLog};
use crate::metadata::MetadataImage;
use crate::record::Batches;

/// Every batch holds one record, and this identifies it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordId {
    pub producer_id: i64,
    pub sequence: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StoredRecord {
    offset: i64,
    leader_epoch: i32,
    id: RecordId,
}

#[derive(Default)]
pub struct Invariants {
    metadata: metadata_agreement::MetadataAgreement,
    partitions: [PartitionInvariants; PARTITIONS.end as usize],
}

#[derive(Default)]
struct PartitionInvariants {
    committed: committed_records::CommittedRecords,
    matching: log_matching::RecordsByEpoch,
    latest_offset: latest_offset::LatestOffset,
    acknowledgements: usize,
    deleted_below: i64,
    /// The high watermark at the last check, by broker epoch. A restarted broker's log is read anew.
    checked_below: BTreeMap<i64, i64>,
}

impl World {
    fn promises_durability(&self) -> bool {
        self.crash_model != CrashModel::Unclean
    }

    /// `image` must be committed.
    pub fn observe_metadata(&self, image: &Arc<MetadataImage>) {
        self.invariants.borrow_mut().metadata.check(image);
        if image.offset() <= self.metadata.borrow().offset() {
            return;
        }
        let previous = self.metadata.replace(image.clone());
        for (id, broker) in image.cluster.brokers.iter() {
            if previous.cluster.broker(*id) != Some(broker) {
                self.note(format!(
                    "  broker {id}: epoch {}, active {}",
                    broker.epoch,
                    broker.is_active()
                ));
            }
        }
        for (topic, index, now) in image.topics.partitions() {
            if previous
                .topics
                .partition(topic.id, index)
                .is_none_or(|before| **before != *now)
            {
                self.note(format!(
                    "  partition {index}: leader {}, epochs {}/{}, replicas {:?}, ISR {:?}, ELR {:?}, log ends {:?}",
                    now.leader, now.leader_epoch, now.partition_epoch, now.replicas, now.isr, now.elr,
                    Vec::from_iter(now.replicas.iter().map(|id| self.log(*id, index).map_or(-1, |log| log.log_end_offset())))
                ));
            }
        }
    }

    pub fn observe_acknowledgement(&self, index: i32, offset: i64, id: RecordId) {
        let partition = &mut self.invariants.borrow_mut().partitions[index as usize];
        partition.acknowledgements += 1;
        if self.promises_durability() {
            partition.committed.check(index, offset, id);
            eligible_replicas::check(self, index, partition.committed.end_offset());
        }
    }

    pub fn observe_deletion(&self, index: i32, offset: i64) {
        let partition = &mut self.invariants.borrow_mut().partitions[index as usize];
        partition.deleted_below = partition.deleted_below.max(offset);
    }

    /// Checks everything that a consumer could newly read from this broker.
    pub fn check_replicas(&self, process: &Process) {
        for (index, partition) in PARTITIONS.zip(&mut self.invariants.borrow_mut().partitions) {
            let (Some(broker), Some(replica)) = (&process.broker, process.replica(index)) else {
                continue;
            };
            let log = replica.log();
            let from = partition
                .checked_below
                .insert(broker.epoch(), log.high_watermark());
            for record in read_committed(&log, from.unwrap_or(0)) {
                partition.matching.check(index, record);
                if self.promises_durability() {
                    partition.committed.check(index, record.offset, record.id);
                }
            }
            if self.promises_durability() {
                partition.latest_offset.check(&replica);
                eligible_replicas::check(self, index, partition.committed.end_offset());
            }
        }
    }

    fn log(&self, id: i32, index: i32) -> Option<Arc<UnifiedLog>> {
        Some(self.process(id)?.replica(index)?.log())
    }
}

/// The records between `from` and the high watermark. There must be no gap.
fn read_committed(log: &UnifiedLog, from: i64) -> Vec<StoredRecord> {
    let (mut offset, mut records) = (from.max(log.log_start_offset()), Vec::new());
    while offset < log.high_watermark() {
        let bytes = log
            .read_bytes(offset, 4096, FetchIsolation::LogEnd, true)
            .unwrap();
        assert!(
            !bytes.is_empty(),
            "{} lacks offset {offset}",
            log.topic_partition()
        );
        for (header, _) in Batches::of_bytes(&bytes)
            .map_while(Result::ok)
            .take((log.high_watermark() - offset) as usize)
        {
            assert_eq!(header.base_offset, offset, "{} has a gap", log.topic_partition());
            let id = RecordId {
                producer_id: header.producer_id,
                sequence: header.base_sequence,
            };
            records.push(StoredRecord {
                offset,
                leader_epoch: header.partition_leader_epoch,
                id,
            });
            offset += 1;
        }
    }
    records
}
