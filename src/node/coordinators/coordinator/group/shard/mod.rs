//! The state of one partition of `__consumer_offsets`: its groups and their offsets. Pure.
//!
//! This file connects the shard to the runtime. The operations are in the folder of their protocol.
//!
//! Groups and offsets change only when a record is replayed. Classic groups are the exception, as in
//! Kafka: an operation changes the group directly, and its records are replayed only by the next load.

mod admin;
pub mod groups;
mod rebalances;
mod replay;
mod restarts;
pub mod timers;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;

use self::groups::{Group, GroupUndo};
use self::rebalances::RecentRebalances;
use self::timers::GroupTimer;
use super::config::GroupConfig;
use super::membership::assignor_slot::AssignorSlot;
use super::membership::metadata_hash::TopicHashes;
use super::offsets::starts::{Notes, Reviews};
use super::offsets::{ExpiryRound, OffsetStore};
use super::records::{GroupRecord, had_early_access};
use crate::runtime::{CoordinatorShard, Effect, OperationContext, Outcome, TimerEvent, TopicChanges};
use kavka_collections::timeline::UndoLog;
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::{JoinGroupResponse, SyncGroupResponse};
use kavka_protocol::records::group::{GroupRecordKey, GroupRecordValue};
use kavka_protocol::{ErrorCode, StrBytes, WireError};

pub type GroupOutcome<T> = Outcome<GroupShard, T>;
pub type GroupEffect = Effect<GroupTimer, GroupReply>;

/// The rest of an operation. It runs when the operation's records are committed or have failed.
pub type GroupPending =
    Box<dyn FnOnce(&mut GroupShard, &OperationContext, Result<(), ErrorCode>) -> GroupOutcome<()> + Send>;

/// The response to a parked JoinGroup or SyncGroup.
#[derive(Debug, Clone, PartialEq)]
pub enum GroupReply {
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
}

pub struct GroupShard {
    pub(super) config: Arc<GroupConfig>,
    pub(super) groups: BTreeMap<StrBytes, Group>,
    /// How to undo each change of a group whose record is not committed yet, with the group's id.
    undo: UndoLog<(StrBytes, GroupUndo)>,
    pub(super) offsets: OffsetStore,
    /// How far the present pass over the offsets, which expires them in slices, has come.
    pub(super) expiry: ExpiryRound,
    /// Which partitions are new to each group.
    pub(super) notes: Notes,
    pub(super) reviews: Reviews,
    pub(super) image: Arc<MetadataImage>,
    pub(super) topic_hashes: TopicHashes,
    /// Through this the present operation runs an assignor, or asks for it to be run on another thread.
    pub(super) assignor_slot: AssignorSlot,
    pub(super) rebalances: RecentRebalances,
    /// When the records that are being replayed were written: the time of the operation, or of their batch.
    pub(super) record_time_ms: i64,
    /// The metadata offset of the latest topic creation or change of ACLs, or of the load. If a regular
    /// expression of a subscription was resolved at a lower offset, the topics found for it are stale.
    pub(super) new_topics_version: i64,
    /// Topic names in use, so that a million offsets of one topic share one name.
    topics: HashSet<StrBytes>,
}

impl GroupShard {
    pub fn new(config: Arc<GroupConfig>) -> Self {
        Self {
            config,
            groups: BTreeMap::new(),
            undo: UndoLog::default(),
            offsets: OffsetStore::default(),
            expiry: ExpiryRound::default(),
            notes: Notes::default(),
            reviews: Reviews::default(),
            image: Arc::new(MetadataImage::empty()),
            topic_hashes: TopicHashes::default(),
            assignor_slot: AssignorSlot::default(),
            rebalances: RecentRebalances::default(),
            record_time_ms: 0,
            new_topics_version: -1,
            topics: HashSet::new(),
        }
    }

    /// Returns the shared copy of a topic name.
    pub(crate) fn intern(&mut self, topic: &str) -> StrBytes {
        if let Some(known) = self.topics.get(topic.as_bytes()) {
            return known.clone();
        }
        let topic = StrBytes::from_string(topic.to_owned());
        self.topics.insert(topic.clone());
        topic
    }

    pub(super) fn forget_unused_topic_names(&mut self) {
        self.topics.retain(|topic| self.offsets.has_topic(topic));
        self.topics.shrink_to_fit();
    }
}

impl CoordinatorShard for GroupShard {
    type Record = GroupRecord;
    type Timer = GroupTimer;
    type Reply = GroupReply;
    type Pending = GroupPending;

    fn encode(record: &GroupRecord) -> Result<(Bytes, Option<Bytes>), WireError> {
        let value = match &record.value {
            Some((value, version)) => Some(value.encode(*version)?),
            None => None,
        };
        Ok((record.key.encode()?, value))
    }

    /// Returns `None` for a record that is to be skipped.
    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<GroupRecord>, WireError> {
        let key = GroupRecordKey::decode(key)?;
        if matches!(key, GroupRecordKey::Unknown(_)) {
            return Ok(None);
        }
        let value = value.map(|value| GroupRecordValue::decode(key.record_type(), value));
        match value.transpose() {
            Ok(value) => Ok(Some(GroupRecord { key, value })),
            // Early access releases of share and streams groups wrote other fields under the same version.
            Err(_) if had_early_access(&key) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The fast path for offset commits. If it returns false, the record goes to `decode` and `replay`.
    fn replay_raw(&mut self, offset: i64, producer_id: i64, key: &[u8], value: Option<&[u8]>) -> bool {
        self.replay_raw_offset(offset, producer_id, key, value)
    }

    fn replay(&mut self, offset: i64, producer_id: i64, record: GroupRecord) {
        self.replay_record(offset, producer_id, record);
    }

    fn replay_end_transaction_marker(&mut self, offset: i64, producer_id: i64, committed: bool) {
        self.offsets.end_transaction(offset, producer_id, committed);
    }

    fn commit(&mut self, offset: i64) {
        self.offsets.commit(offset);
        self.notes.commit(offset);
        // The records below `offset` can no longer be undone, so their entries are discarded.
        self.undo.commit(offset).for_each(drop);
        self.undo.shrink();
    }

    fn revert(&mut self, offset: i64) -> Vec<GroupEffect> {
        self.offsets.revert(offset);
        self.notes.revert(offset);
        self.revert_groups(offset)
    }

    fn set_batch_time(&mut self, time_ms: i64) {
        self.record_time_ms = time_ms;
    }

    fn set_time(&mut self, now_ms: i64) {
        self.record_time_ms = now_ms;
        self.rebalances.set_time(now_ms);
    }

    fn on_loaded(&mut self, context: &OperationContext, image: &Arc<MetadataImage>) -> GroupOutcome<()> {
        self.image = image.clone();
        self.new_topics_version = image.offset();
        let mut effects = vec![GroupTimer::Expiration.after(self.config.offsets_retention_check_interval_ms)];
        for group in self.groups.values_mut() {
            effects.extend(group.on_loaded(context, &self.config, image));
        }
        self.review_loaded_groups();
        GroupOutcome::of(()).with_effects(effects)
    }

    /// A group that subscribes to a changed topic checks it at its next heartbeat.
    fn on_metadata_update(&mut self, image: &Arc<MetadataImage>, changes: &TopicChanges) -> Vec<GroupEffect> {
        // A change of ACLs can let members describe a topic that was hidden from them. For their regular
        // expressions, that has the same effect as a new topic.
        if changes.has_new_topics || self.image.acls != image.acls {
            self.new_topics_version = image.offset();
        }
        self.image = image.clone();
        for topic in changes.topics.keys() {
            self.topic_hashes.forget(*topic);
        }
        let names: HashSet<&str> = changes.topics.values().map(|name| &**name).collect();
        for group in self.groups.values_mut() {
            group.on_topics_changed(&names);
        }
        Vec::new()
    }

    fn on_unloaded(&mut self) -> Vec<GroupEffect> {
        let mut effects = Vec::new();
        for group in self.groups.values_mut() {
            effects.extend(group.on_unloaded());
        }
        effects
    }

    fn on_timer(&mut self, context: &OperationContext, timer: GroupTimer) -> GroupOutcome<()> {
        match timer {
            GroupTimer::Classic(group_id, timer) => {
                let outcome = self.with_classic(context, &group_id, |classic| classic.on_timer(timer));
                outcome.unwrap_or_default()
            }
            GroupTimer::Member(group_id, member_id, deadline) => {
                self.on_member_deadline(context, &group_id, &member_id, deadline)
            }
            GroupTimer::ResolveRegexes(group_id, regexes, requester) => {
                self.resolve_regexes(context, &group_id, &regexes, requester.as_deref())
            }
            GroupTimer::Expiration => self.expire_next_slice(context.expiry_ms),
        }
    }

    fn on_appended(
        &mut self,
        context: &OperationContext,
        pending: GroupPending,
        result: Result<(), ErrorCode>,
    ) -> GroupOutcome<()> {
        pending(self, context, result)
    }
}

#[cfg(test)]
mod shard_test;
