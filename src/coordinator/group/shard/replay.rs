//! Applies a record of `__consumer_offsets` to the group or the offset that it is about. Pure.
//!
//! A tombstone is ignored unless the group is of the tombstone's kind. When a group changes its protocol, the
//! tombstones of the old kind can come after the records of the new one.

use super::GroupShard;
use super::groups::{Group, GroupUndo};
use crate::coordinator::group::classic::group::ClassicGroup;
use crate::coordinator::group::consumer::group::ConsumerGroup;
use crate::coordinator::group::consumer::records as consumer_records;
use crate::coordinator::group::offsets::OffsetAndMetadata;
use crate::coordinator::group::owned;
use crate::coordinator::group::records::{GroupRecord, consumer_group_of};
use crate::coordinator::group::unserved_group::{UnservedGroup, UnservedKind, unserved_group_of};
use crate::protocol::StrBytes;
use crate::protocol::records::group::{GroupRecordKey, GroupRecordValue};

impl GroupShard {
    pub(super) fn replay_record(&mut self, offset: i64, producer_id: i64, record: GroupRecord) {
        let value = record.value.as_ref().map(|(value, _)| value);
        if let Some(group_id) = consumer_group_of(&record.key) {
            return self.replay_consumer_group(offset, &owned(group_id), &record.key, value);
        }
        if let Some((kind, group_id)) = unserved_group_of(&record.key) {
            return self.replay_unserved_group(offset, kind, &owned(group_id), record);
        }
        let commit = value.and_then(|value| OffsetAndMetadata::from_record(offset, value));
        match (&record.key, value) {
            (GroupRecordKey::OffsetCommit(key), _) => {
                let key = (&*key.group, &*key.topic, key.partition);
                self.replay_offset(offset, producer_id, key, commit);
            }
            (GroupRecordKey::LegacyOffsetCommit(key), _) => {
                let key = (&*key.group, &*key.topic, key.partition);
                self.replay_offset(offset, producer_id, key, commit);
            }
            (GroupRecordKey::GroupMetadata(key), Some(GroupRecordValue::GroupMetadata(value))) => {
                let group_id = owned(&key.group);
                let group = ClassicGroup::from_record(group_id.clone(), value);
                self.set_group(offset, &group_id, Some(Group::Classic(Box::new(group))));
            }
            (GroupRecordKey::GroupMetadata(key), None) => {
                if let Some(Group::Classic(_)) = self.groups.get(&key.group) {
                    self.set_group(offset, &key.group, None);
                }
            }
            _ => {}
        }
    }

    fn replay_consumer_group(
        &mut self,
        offset: i64,
        group_id: &StrBytes,
        key: &GroupRecordKey,
        value: Option<&GroupRecordValue>,
    ) {
        let exists = matches!(self.groups.get(group_id), Some(Group::Consumer(_)));
        if exists && value.is_none() && matches!(key, GroupRecordKey::ConsumerGroupMetadata(_)) {
            self.set_group(offset, group_id, None);
        } else if !exists && value.is_some() {
            let group = ConsumerGroup::new(group_id.clone());
            self.set_group(offset, group_id, Some(Group::Consumer(Box::new(group))));
        }
        if let Some(Group::Consumer(group)) = self.groups.get_mut(group_id)
            && let Some(change) = consumer_records::change_of(group, key, value)
        {
            let undo = GroupUndo::Change(group.apply(change));
            self.undo.push(offset, (group_id.clone(), undo));
        }
    }

    fn replay_unserved_group(
        &mut self,
        offset: i64,
        kind: UnservedKind,
        group_id: &StrBytes,
        record: GroupRecord,
    ) {
        let mut group = Box::new(UnservedGroup::new(kind));
        match self.groups.get_mut(group_id) {
            // A load replays thousands of records, so the group is copied only if the record may be undone.
            Some(Group::Unserved(old)) if old.kind() == kind => match self.undo.is_committed(offset) {
                true => std::mem::swap(&mut group, old),
                false => group.clone_from(old),
            },
            _ if record.value.is_none() => return,
            _ => {}
        }
        group.replay(record);
        let group = (!group.is_gone()).then_some(Group::Unserved(group));
        self.set_group(offset, group_id, group);
    }
}
