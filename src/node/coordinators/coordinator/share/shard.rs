//! The share partitions whose state is in one partition of `__share_group_state`. Pure.
//!
//! A state begins with a snapshot. Updates follow, and after a number of them another snapshot. The topic is
//! never compacted, since that would drop updates. Instead its start is raised to the oldest snapshot that is
//! still needed. An idle share partition would hold that start back, so the upkeep timer writes its unchanged
//! state again, as what Kafka calls a cold snapshot.
//!
//! Two epochs fence writers. The group coordinator sets the state epoch when it initializes the state. A
//! partition's leader raises the leader epoch when it reads the state.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::records::ShareRecord;
use super::{
    NO_OFFSET, ShareCoordinatorConfig, SharePartitionKey, StateAnswer, StateBatch, StateOperation,
    StateUpdate, merge_batches,
};
use crate::runtime::shard::EXPIRY_SLICE;
use crate::runtime::{CoordinatorShard, Effect, OperationContext, Outcome, TimerEvent, TopicChanges};
use kavka_collections::timeline::TimelineMap;
use kavka_metadata::MetadataImage;
use kavka_protocol::records::share::{ShareRecordValue, ShareSnapshotValue, ShareUpdateValue};
use kavka_protocol::{ApiError, ErrorCode, StrBytes, WireError};

/// The pause between two slices of a round of upkeep, in which requests are served.
const SLICE_PAUSE_MS: i64 = 10;
const UNKNOWN_COUNT: i32 = -1;
const NO_LEADER_EPOCH: i32 = -1;

#[derive(Debug, Clone, PartialEq, Default)]
struct SharePartitionState {
    snapshot_epoch: i32,
    state_epoch: i32,
    /// The leader epoch of the last record.
    leader_epoch: i32,
    /// The highest leader epoch of any record; lower epochs are fenced. It differs from `leader_epoch` after
    /// a new initialization, whose record has leader epoch 0.
    fencing_leader_epoch: i32,
    start_offset: i64,
    delivery_complete_count: i32,
    batches: Vec<StateBatch>,
    create_timestamp_ms: i64,
    write_timestamp_ms: i64,
    /// The offset of the last snapshot. This state needs the log from there on.
    snapshot_offset: i64,
    updates_since_snapshot: u32,
}

impl SharePartitionState {
    fn next_snapshot(&self, now_ms: i64) -> ShareSnapshotValue {
        ShareSnapshotValue {
            snapshot_epoch: self.snapshot_epoch.wrapping_add(1),
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            delivery_complete_count: self.delivery_complete_count,
            create_timestamp: self.create_timestamp_ms,
            write_timestamp: now_ms,
            state_batches: self.batches.iter().map(Into::into).collect(),
            ..Default::default()
        }
    }

    fn after_snapshot(&self, offset: i64, snapshot: &ShareSnapshotValue) -> Self {
        Self {
            snapshot_epoch: snapshot.snapshot_epoch,
            state_epoch: snapshot.state_epoch,
            leader_epoch: snapshot.leader_epoch,
            fencing_leader_epoch: self.fencing_leader_epoch.max(snapshot.leader_epoch),
            start_offset: snapshot.start_offset,
            delivery_complete_count: snapshot.delivery_complete_count,
            batches: snapshot.state_batches.iter().map(Into::into).collect(),
            create_timestamp_ms: snapshot.create_timestamp,
            write_timestamp_ms: snapshot.write_timestamp,
            snapshot_offset: offset,
            updates_since_snapshot: 0,
        }
    }

    /// Kafka before 4.4 wrote -1 for a start offset or a leader epoch that stays as it is.
    fn after_update(&self, update: &ShareUpdateValue) -> Self {
        let start_offset = match update.start_offset {
            NO_OFFSET => self.start_offset,
            offset => offset,
        };
        let new: Vec<StateBatch> = update.state_batches.iter().map(Into::into).collect();
        Self {
            leader_epoch: match update.leader_epoch {
                NO_LEADER_EPOCH => self.leader_epoch,
                epoch => epoch,
            },
            fencing_leader_epoch: self.fencing_leader_epoch.max(update.leader_epoch),
            start_offset,
            delivery_complete_count: update.delivery_complete_count,
            batches: merge_batches(&self.batches, &new, start_offset),
            updates_since_snapshot: self.updates_since_snapshot.saturating_add(1),
            ..*self
        }
    }

    fn summary(&self) -> StateAnswer {
        StateAnswer {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.start_offset,
            delivery_complete_count: self.delivery_complete_count,
            batches: Vec::new(),
        }
    }
}

/// The shard's one timer. A round of upkeep writes cold snapshots and deletes the state of deleted topics. It
/// goes over the keys in slices of `EXPIRY_SLICE`.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Upkeep {
    Begin,
    Continue {
        after: SharePartitionKey,
        /// Whether this round writes cold snapshots, which is decided when it begins.
        takes_snapshots: bool,
    },
}

impl TimerEvent for Upkeep {
    type Key = ();

    fn key(&self) {}
}

/// The record of an operation, if it has one, and its answer.
type Decision = Result<(Option<ShareRecord>, StateAnswer), ApiError>;

pub(super) struct ShareShard {
    config: ShareCoordinatorConfig,
    states: TimelineMap<SharePartitionKey, SharePartitionState>,
    image: Arc<MetadataImage>,
}

fn check_not_negative(what: &str, value: i32) -> Result<(), ApiError> {
    match value {
        0.. => Ok(()),
        _ => Err(ApiError::new(
            ErrorCode::InvalidRequest,
            format!("The {what} cannot be a negative number."),
        )),
    }
}

impl ShareShard {
    pub fn new(config: ShareCoordinatorConfig) -> Self {
        Self {
            config,
            states: TimelineMap::default(),
            image: Arc::new(MetadataImage::empty()),
        }
    }

    /// Changes nothing: the state changes when the returned record is replayed. The checks are in Kafka's
    /// order, with the topic's existence last, so that a request with several faults gets the same error.
    pub fn decide(&self, now_ms: i64, key: &SharePartitionKey, operation: &StateOperation) -> Decision {
        check_not_negative("partition id", key.partition)?;
        let state = self.states.get(key);
        let decided = match *operation {
            StateOperation::Initialize {
                state_epoch,
                start_offset,
            } => self.initialize(now_ms, key, state_epoch, start_offset)?,
            StateOperation::Read { leader_epoch } => self.read(now_ms, key, leader_epoch)?,
            StateOperation::Write(ref update) => self.write(now_ms, key, update)?,
            StateOperation::Delete => (state.map(|_| ShareRecord::tombstone(key)), StateAnswer::default()),
            StateOperation::ReadSummary => {
                (None, state.map(SharePartitionState::summary).unwrap_or_default())
            }
        };
        match self.image.topics.partition(key.topic_id, key.partition) {
            Some(_) => Ok(decided),
            None => Err(ErrorCode::UnknownTopicOrPartition.into()),
        }
    }

    fn initialize(
        &self,
        now_ms: i64,
        key: &SharePartitionKey,
        state_epoch: i32,
        start_offset: i64,
    ) -> Decision {
        check_not_negative("state epoch", state_epoch)?;
        let state = self.states.get(key);
        if state.is_some_and(|state| state.state_epoch > state_epoch) {
            return Err(ErrorCode::FencedStateEpoch.into());
        }
        let snapshot = ShareSnapshotValue {
            snapshot_epoch: state.map_or(0, |state| state.snapshot_epoch.wrapping_add(1)),
            state_epoch,
            start_offset,
            delivery_complete_count: if start_offset == NO_OFFSET {
                UNKNOWN_COUNT
            } else {
                0
            },
            create_timestamp: now_ms,
            write_timestamp: now_ms,
            ..Default::default()
        };
        // The key is stored, and must not keep the whole request alive.
        let key = SharePartitionKey {
            group_id: StrBytes::from_string(key.group_id.to_string()),
            ..*key
        };
        Ok((
            Some(ShareRecord::snapshot(&key, snapshot)),
            StateAnswer::default(),
        ))
    }

    /// Returns the state if the leader of this epoch may use it. `verb` begins the message of an error.
    fn state_for_leader(
        &self,
        key: &SharePartitionKey,
        leader_epoch: i32,
        verb: &str,
    ) -> Result<&SharePartitionState, ApiError> {
        let state = self.states.get(key).ok_or_else(|| {
            let message = format!("{verb} operation on uninitialized share partition not allowed.");
            ApiError::new(ErrorCode::InvalidRequest, message)
        })?;
        match state.fencing_leader_epoch > leader_epoch {
            true => Err(ErrorCode::FencedLeaderEpoch.into()),
            false => Ok(state),
        }
    }

    fn read(&self, now_ms: i64, key: &SharePartitionKey, leader_epoch: i32) -> Decision {
        check_not_negative("leader epoch", leader_epoch)?;
        let state = self.state_for_leader(key, leader_epoch, "Read")?;
        // A new leader's epoch is written, which fences the former leaders.
        let record = if leader_epoch > state.fencing_leader_epoch {
            let change = ShareUpdateValue {
                leader_epoch,
                start_offset: state.start_offset,
                delivery_complete_count: state.delivery_complete_count,
                ..Default::default()
            };
            Some(self.record_of_change(now_ms, key, state, change))
        } else {
            None
        };
        let answer = StateAnswer {
            batches: state.batches.clone(),
            ..state.summary()
        };
        Ok((record, answer))
    }

    fn write(&self, now_ms: i64, key: &SharePartitionKey, update: &StateUpdate) -> Decision {
        check_not_negative("leader epoch", update.leader_epoch)?;
        check_not_negative("state epoch", update.state_epoch)?;
        let state = self.state_for_leader(key, update.leader_epoch, "Write")?;
        if state.state_epoch > update.state_epoch {
            return Err(ErrorCode::FencedStateEpoch.into());
        }
        // Apache Kafka could not load a log with such a batch: its merge overflows.
        if update.batches.iter().any(|batch| batch.last_offset == i64::MAX) {
            return Err(ApiError::new(
                ErrorCode::InvalidRequest,
                "The last offset of a batch is too large.",
            ));
        }
        let start_offset = update.start_offset.max(state.start_offset);
        // Writes may arrive out of order, and a count is valid only for its own start offset. So the count of
        // the higher start offset wins, and at equal start offsets the higher count.
        let delivery_complete_count = match update.start_offset.cmp(&state.start_offset) {
            Ordering::Greater => update.delivery_complete_count,
            Ordering::Less => state.delivery_complete_count,
            Ordering::Equal => update.delivery_complete_count.max(state.delivery_complete_count),
        };
        // The update is merged only with itself here. Its replay merges it with the stored batches.
        let batches = merge_batches(&[], &update.batches, start_offset);
        let change = ShareUpdateValue {
            // The writer's leader epoch is only checked. It is `read` that raises the stored one.
            leader_epoch: state.leader_epoch,
            start_offset,
            delivery_complete_count,
            state_batches: batches.iter().map(Into::into).collect(),
            ..Default::default()
        };
        Ok((
            Some(self.record_of_change(now_ms, key, state, change)),
            StateAnswer::default(),
        ))
    }

    /// Returns the change as an update, or a snapshot with it if one is due.
    fn record_of_change(
        &self,
        now_ms: i64,
        key: &SharePartitionKey,
        state: &SharePartitionState,
        mut change: ShareUpdateValue,
    ) -> ShareRecord {
        if state.updates_since_snapshot < self.config.updates_per_snapshot {
            change.snapshot_epoch = state.snapshot_epoch;
            return ShareRecord::update(key, change);
        }
        let mut snapshot = state.after_update(&change).next_snapshot(now_ms);
        // Kafka recognises a cold snapshot by a create timestamp that differs from its write timestamp. This
        // snapshot is not cold, so the two must be equal.
        snapshot.create_timestamp = now_ms;
        ShareRecord::snapshot(key, snapshot)
    }

    pub fn delete_topics(&self, topic_ids: &BTreeSet<Uuid>) -> Outcome<Self, ()> {
        let keys = self.states.iter().map(|(key, _)| key);
        let deleted = keys.filter(|key| topic_ids.contains(&key.topic_id));
        Outcome::splittable(deleted.map(ShareRecord::tombstone).collect())
    }

    /// No record below this offset is needed, once all records that are applied now are committed.
    pub fn first_needed_offset(&self, context: &OperationContext) -> i64 {
        let offsets = self.states.iter().map(|(_, state)| state.snapshot_offset);
        offsets.min().unwrap_or(context.next_offset)
    }

    /// False if the needed part of the log has nothing but one snapshot for each key.
    fn would_snapshots_free_records(&self, context: &OperationContext) -> bool {
        let needed_records = context.next_offset - self.first_needed_offset(context);
        needed_records > self.states.len() as i64
    }

    fn upkeep_record(
        &self,
        now_ms: i64,
        key: &SharePartitionKey,
        state: &SharePartitionState,
        takes_snapshots: bool,
    ) -> Option<ShareRecord> {
        // The topic was deleted while no coordinator was loaded, or its tombstones could not be written.
        if self.image.topics.by_id(key.topic_id).is_none() {
            return Some(ShareRecord::tombstone(key));
        }
        let age_ms = now_ms.abs_diff(state.write_timestamp_ms);
        let is_due = takes_snapshots && age_ms >= u64::from(self.config.cold_snapshot_interval_ms);
        is_due.then(|| ShareRecord::snapshot(key, state.next_snapshot(now_ms)))
    }

    fn next_round(&self) -> Effect<Upkeep, !> {
        Upkeep::Begin.after(self.config.cold_snapshot_interval_ms)
    }
}

impl CoordinatorShard for ShareShard {
    type Record = ShareRecord;
    type Timer = Upkeep;
    type Reply = !;
    type Pending = !;

    fn fails_fast_while_stalled() -> bool {
        true
    }

    fn encode(record: &ShareRecord) -> Result<(Bytes, Option<Bytes>), WireError> {
        record.encode()
    }

    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<ShareRecord>, WireError> {
        ShareRecord::decode(key, value)
    }

    fn replay(&mut self, offset: i64, _producer_id: i64, record: ShareRecord) {
        // A log whose start was raised can begin with updates whose snapshot is gone. They are applied to
        // this placeholder, until a later snapshot or tombstone of their key replaces it.
        let unknown = SharePartitionState {
            start_offset: NO_OFFSET,
            snapshot_offset: offset,
            ..Default::default()
        };
        let before = self.states.get(&record.key).unwrap_or(&unknown);
        let after = match &record.value {
            Some(ShareRecordValue::ShareSnapshot(snapshot)) => before.after_snapshot(offset, snapshot),
            Some(ShareRecordValue::ShareUpdate(update)) => before.after_update(update),
            Some(_) => return,
            None => return self.states.remove(offset, &record.key),
        };
        self.states.insert(offset, record.key, after);
    }

    /// Nothing is written to this topic in a transaction.
    fn replay_end_transaction_marker(&mut self, _offset: i64, _producer_id: i64, _committed: bool) {}

    fn commit(&mut self, offset: i64) {
        self.states.commit(offset);
    }

    fn revert(&mut self, offset: i64) -> Vec<Effect<Upkeep, !>> {
        self.states.revert(offset);
        Vec::new()
    }

    fn on_loaded(&mut self, _context: &OperationContext, image: &Arc<MetadataImage>) -> Outcome<Self, ()> {
        self.image = image.clone();
        Outcome::of(()).with_effects([self.next_round()])
    }

    fn on_metadata_update(
        &mut self,
        image: &Arc<MetadataImage>,
        _changes: &TopicChanges,
    ) -> Vec<Effect<Self::Timer, Self::Reply>> {
        self.image = image.clone();
        Vec::new()
    }

    fn on_timer(&mut self, context: &OperationContext, upkeep: Upkeep) -> Outcome<Self, ()> {
        let (from, takes_snapshots) = match upkeep {
            Upkeep::Begin => (Bound::Unbounded, self.would_snapshots_free_records(context)),
            Upkeep::Continue {
                after,
                takes_snapshots,
            } => (Bound::Excluded(after), takes_snapshots),
        };
        let rest = self
            .states
            .range::<SharePartitionKey, _>((from, Bound::Unbounded));
        let slice: Vec<_> = rest.take(EXPIRY_SLICE).collect();
        let records = slice
            .iter()
            .filter_map(|(key, state)| self.upkeep_record(context.now_ms, key, state, takes_snapshots));
        // A full slice is continued after its last key. A shorter one ends the round.
        let next = match slice.last() {
            Some((key, _)) if slice.len() == EXPIRY_SLICE => Upkeep::Continue {
                after: (*key).clone(),
                takes_snapshots,
            }
            .after(SLICE_PAUSE_MS),
            _ => self.next_round(),
        };
        Outcome::splittable(records.collect()).with_effects([next])
    }

    fn on_appended(
        &mut self,
        _context: &OperationContext,
        pending: !,
        _result: Result<(), ErrorCode>,
    ) -> Outcome<Self, ()> {
        match pending {}
    }
}

#[cfg(test)]
#[path = "shard_test.rs"]
pub(super) mod shard_test;
