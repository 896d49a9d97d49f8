//! Applies a record of `__consumer_offsets` to the group or the offset that it is about. Pure.
//!
//! A tombstone is ignored unless the group is of the tombstone's kind. When a group changes its protocol, the
//! tombstones of the old kind can come after the records of the new one.

use super::GroupShard;
use super::groups::{GroupUndo, GroupVariant};
use crate::group::classic::group::ClassicGroup;
use crate::group::kind::ReplayedKind;
use crate::group::offsets::OffsetAndMetadata;
use crate::group::owned;
use crate::group::records::GroupRecord;
use kavka_protocol::records::group::{GroupRecordKey, GroupRecordValue};

impl GroupShard {
    pub(super) fn replay_record(&mut self, offset: i64, producer_id: i64, record: GroupRecord) {
        // The records of consumer, share and streams groups go to `replay_in` for their kind.
        let is_replayed = self.replay_by_kind(offset, &record);
        if is_replayed {
            return;
        }
        let value = record.value.as_ref().map(|(value, _)| value);
        // For an offset, `None` is a tombstone.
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
                self.set_group(offset, &group_id, Some(group.into()));
            }
            (GroupRecordKey::GroupMetadata(key), None)
                if self.group::<ClassicGroup>(&key.group).is_some() =>
            {
                self.set_group(offset, &key.group, None);
            }
            (GroupRecordKey::SubscriptionNote(key), Some(GroupRecordValue::SubscriptionNote(note))) => {
                self.replay_note(offset, key, Some(note));
            }
            (GroupRecordKey::SubscriptionNote(key), None) => self.replay_note(offset, key, None),
            _ => {}
        }
    }

    /// Replays a record of a group of kind `K`, which the record may also create or remove. Returns false if
    /// the record is of another kind.
    pub(super) fn replay_in<K: ReplayedKind + GroupVariant>(
        &mut self,
        offset: i64,
        record: &GroupRecord,
    ) -> bool {
        let Some(group_id) = K::group_id_of(&record.key).map(owned) else {
            return false;
        };
        let value = record.value.as_ref().map(|(value, _)| value);
        let exists = self.group::<K>(&group_id).is_some();
        let is_tombstone = value.is_none();
        // The record under the group key holds the group epoch, and its tombstone removes the group.
        let is_group_key = K::is_group_key(&record.key);
        if exists && is_tombstone && is_group_key {
            self.set_group(offset, &group_id, None);
        } else if !exists && !is_tombstone {
            self.set_group(offset, &group_id, Some(K::new(group_id.clone()).into()));
        }
        if let Some(group) = self.groups.get_mut(&group_id).and_then(K::of_mut)
            && let Some(change) = group.change_of(&record.key, value)
        {
            let was_empty = group.member_count() == 0;
            // `apply` returns the change that undoes it, which is kept until the record is committed.
            let inverse = group.apply(change);
            // A first member whose pattern matches nothing yet brings no new group epoch.
            let has_begun = was_empty && group.member_count() > 0;
            // A new group epoch is a rebalance. Its record follows those of the members that have caused it,
            // so the count of members is up to date.
            if is_group_key {
                self.rebalances.note(&group_id, group.member_count());
                self.rebalances
                    .note_topics(&group_id, &self.offsets, |it| group.is_subscribed_to(it));
                group.on_epoch_written(self.record_time_ms);
            }
            // During a load, the records below the high watermark are committed already, and need no undo.
            if !self.undo.is_committed(offset) {
                let undo = GroupUndo::Change(Box::new(move |group| {
                    if let Some(group) = K::of_mut(group) {
                        group.apply(inverse);
                    }
                }));
                self.undo.push(offset, (group_id.clone(), undo));
            }
            if is_group_key || has_begun {
                self.on_membership_changed(&group_id);
            }
        }
        true
    }
}
