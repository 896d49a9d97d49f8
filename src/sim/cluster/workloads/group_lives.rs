//! Finds out which life of a group a member belongs to.
//!
//! As in Kafka, a member that joins an empty group of the other protocol replaces that group, and the epochs
//! begin again. Epochs can therefore be compared only within one life.

use super::super::invariants::Invariants;
use super::group_protocols::{GROUP, Protocol};
use super::offsets::OFFSETS;
use crate::protocol::records::group::{GroupRecordKey, GroupRecordValue};
use crate::record::records_of;

/// The number of lives that had ended before the last committed record with this member's assignment.
pub fn life_of(member_id: &str, invariants: &Invariants) -> usize {
    let batches = &invariants.partitions[&OFFSETS.partition(0)].committed.batches;
    let batches = batches.values().map(|committed| &committed.batch);
    let records = batches
        .filter(|batch| !batch.header.is_control() && batch.header.records_count > 0)
        .flat_map(|batch| records_of(&batch.bytes).unwrap().map(Result::unwrap));
    let (mut ended_lives, mut life, mut last) = (0, 0, None);
    for (key, value) in records.filter_map(|record| record.key.zip(record.value)) {
        let key = GroupRecordKey::decode(key).unwrap();
        let (value, _) = GroupRecordValue::decode(key.record_type(), value).unwrap();
        // A record may tell the group's protocol and epoch (`now`), and may give the member an assignment.
        let (now, is_named) = match (key, value) {
            (GroupRecordKey::ConsumerGroupCurrentMemberAssignment(key), _) => {
                (None, *key.member_id == *member_id)
            }
            (_, GroupRecordValue::ConsumerGroupMetadata(group)) => {
                (Some((Protocol::Consumer, group.epoch)), false)
            }
            (GroupRecordKey::GroupMetadata(key), GroupRecordValue::GroupMetadata(group))
                if *key.group == *GROUP =>
            {
                let is_named = group.members.iter().any(|member| *member.member_id == *member_id);
                (Some((Protocol::Classic, group.generation)), is_named)
            }
            _ => continue,
        };
        // An upgrade or a downgrade keeps the epoch. Only a lower one under the other protocol ends a life.
        if let Some(((old_protocol, old_epoch), (protocol, epoch))) = last.zip(now) {
            ended_lives += usize::from(protocol != old_protocol && epoch < old_epoch);
        }
        last = now.or(last);
        if is_named {
            life = ended_lives;
        }
    }
    life
}
