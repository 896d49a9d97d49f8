//! Finds out which life of a group a member belongs to.
//!
//! As in Kafka, a member that joins an empty group of the other protocol (classic or consumer) replaces that
//! group. That begins a new life, in which the epochs begin again. Epochs can therefore be compared only
//! within one life.

use super::super::invariants::Invariants;
use super::group_protocols::{GROUP, Protocol};
use super::offsets::OFFSETS;
use kavka_protocol::records::group::{GroupRecordKey, GroupRecordValue};
use kavka_record::records_of;

/// The number of lives that had ended before the last committed record with this member's assignment.
pub fn life_of(member_id: &str, invariants: &Invariants) -> usize {
    let (mut ended_lives, mut life_of_member) = (0, 0);
    let mut last_seen: Option<(Protocol, i32)> = None;
    for (key, value) in committed_records(invariants) {
        if let Some((protocol, epoch)) = protocol_and_epoch(&key, &value) {
            // An upgrade or a downgrade keeps the epoch, so only a lower one ends a life.
            if let Some((last_protocol, last_epoch)) = last_seen
                && protocol != last_protocol
                && epoch < last_epoch
            {
                ended_lives += 1;
            }
            last_seen = Some((protocol, epoch));
        }
        if has_assignment_of(member_id, &key, &value) {
            life_of_member = ended_lives;
        }
    }
    life_of_member
}

/// The records of `__consumer_offsets`, without markers and tombstones.
fn committed_records(invariants: &Invariants) -> impl Iterator<Item = (GroupRecordKey, GroupRecordValue)> {
    let batches = &invariants.partitions[&OFFSETS.partition(0)].committed.batches;
    let batches = batches.values().map(|committed| &committed.batch);
    let records = batches
        .filter(|batch| !batch.header.is_control() && batch.header.records_count > 0)
        .flat_map(|batch| records_of(&batch.bytes).unwrap().map(Result::unwrap));
    records.filter_map(|record| {
        let (key, value) = (record.key?, record.value?);
        let key = GroupRecordKey::decode(key).unwrap();
        let (value, _) = GroupRecordValue::decode(key.record_type(), value).unwrap();
        Some((key, value))
    })
}

fn protocol_and_epoch(key: &GroupRecordKey, value: &GroupRecordValue) -> Option<(Protocol, i32)> {
    match (key, value) {
        (_, GroupRecordValue::ConsumerGroupMetadata(group)) => Some((Protocol::Consumer, group.epoch)),
        (GroupRecordKey::GroupMetadata(key), GroupRecordValue::GroupMetadata(group))
            if *key.group == *GROUP =>
        {
            Some((Protocol::Classic, group.generation))
        }
        _ => None,
    }
}

fn has_assignment_of(member_id: &str, key: &GroupRecordKey, value: &GroupRecordValue) -> bool {
    match (key, value) {
        (GroupRecordKey::ConsumerGroupCurrentMemberAssignment(key), _) => *key.member_id == *member_id,
        (GroupRecordKey::GroupMetadata(key), GroupRecordValue::GroupMetadata(group)) => {
            *key.group == *GROUP && group.members.iter().any(|member| *member.member_id == *member_id)
        }
        _ => false,
    }
}
