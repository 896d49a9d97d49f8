//! What this broker has read of each partition of `__remote_log_metadata`.
//!
//! To know that a catalog is up to date, this broker asks the leader of its partition for the end, and reads
//! that far. Below, "the topic" is `__remote_log_metadata`. A `key` names a tiered partition, and its
//! `RemoteLog` lists its remote segments.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use crate::PartitionKey;
use kavka_record::{Batches, crc_is_valid, records_of_bounded};
use kavka_remote::SegmentState;
use kavka_remote::catalog::{Catalog, RemoteLog};
use kavka_remote::events::{self, Event};
use kavka_telemetry::debug;

const INFLATED_BATCH_BYTES_MAX: usize = 16 << 20;

/// A counter that stands for time. Say that a caller needs a fresh catalog, and `refresh` gives it moment 7.
/// The partition's end is then asked for, and is offset 120, so `Position::end` becomes `(7, 120)`. Once the
/// reading reaches 120, `complete_at` becomes 7, and `log_as_of` answers for that moment.
pub(super) type Moment = u64;
const FIRST_MOMENT: Moment = 1;

/// How far one partition of the topic has been read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) offset: i64,
    pub(super) last_epoch: Option<i32>,
    /// The last moment at which the partition's end was asked for, and the answer.
    pub(super) end: (Moment, i64),
    /// All that was committed before this moment has been read.
    complete_at: Moment,
}

impl Position {
    fn is_loaded(&self) -> bool {
        self.complete_at >= FIRST_MOMENT
    }
}

#[derive(Debug, Default)]
struct State {
    topic_id: Uuid,
    partitions: Vec<(Position, Catalog)>,
    now: Moment,
    /// For each partition, the newest moment that somebody waits for.
    wanted: Vec<Moment>,
}

impl State {
    fn index_of(&self, (topic_id, partition): PartitionKey) -> usize {
        events::partition_of(topic_id, partition, self.partitions.len()) as usize
    }

    fn cursor(&self, index: usize) -> Option<Cursor> {
        let (position, _) = self.partitions.get(index)?;
        // The end is asked for again only once the last answer is reached. A busy partition would never be
        // complete if each answer replaced the one before.
        let (asked_at, _) = position.end;
        let has_reached_end = position.complete_at == asked_at;
        Some(Cursor {
            topic_id: self.topic_id,
            partition: index as i32,
            position: *position,
            moment: self.now,
            needs_end: has_reached_end && asked_at < *self.wanted.get(index)?,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Catalogs {
    state: Mutex<State>,
    pub(super) has_advanced: Notify,
}

/// One partition of the topic, at the position from which a request was made.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cursor {
    pub(super) topic_id: Uuid,
    pub(super) partition: i32,
    pub(super) position: Position,
    pub(super) moment: Moment,
    /// Somebody waits for a later moment, so the partition's end has to be asked for again.
    pub(super) needs_end: bool,
}

impl Catalogs {
    /// Begins anew if the topic is another, or has another number of partitions.
    pub(super) fn follow(&self, topic_id: Uuid, partitions: usize) {
        let mut state = self.state.lock();
        if (state.topic_id, state.partitions.len()) != (topic_id, partitions) {
            let now = state.now + 1;
            *state = State {
                topic_id,
                partitions: Vec::from_iter(std::iter::repeat_with(Default::default).take(partitions)),
                now,
                wanted: vec![now; partitions],
            };
        }
    }

    pub(super) fn cursors(&self) -> Vec<Cursor> {
        let state = self.state.lock();
        (0..).map_while(|index| state.cursor(index)).collect()
    }

    /// The partition of the topic that has the events of `key`.
    pub(super) fn cursor_of(&self, key: PartitionKey) -> Option<Cursor> {
        let state = self.state.lock();
        state.cursor(state.index_of(key))
    }

    /// Begins a new moment and returns it. It only notes that the catalog of `key` is wanted up to that
    /// moment, and does not wait for the reading.
    pub(super) fn refresh(&self, key: PartitionKey) -> Moment {
        let state = &mut *self.state.lock();
        state.now += 1;
        let index = state.index_of(key);
        if let Some(wanted) = state.wanted.get_mut(index) {
            *wanted = state.now;
        }
        state.now
    }

    /// Returns `None` until the catalog of `key` has been read to its end once. That is not an empty log.
    pub(super) fn log(&self, key: PartitionKey) -> Option<Arc<RemoteLog>> {
        self.log_as_of(key, FIRST_MOMENT)
    }

    /// Returns `None` until all has been read that was committed before a moment that `refresh` has returned.
    pub(super) fn log_as_of(&self, key: PartitionKey, moment: Moment) -> Option<Arc<RemoteLog>> {
        let state = self.state.lock();
        let (position, catalog) = state.partitions.get(state.index_of(key))?;
        (position.complete_at >= moment).then(|| catalog.log(key))
    }

    /// The offset from which a partition of the topic must keep its records, because they may describe
    /// segments that are still in the store. It is 0 for a partition that this broker does not follow.
    pub(super) fn needed_from(&self, topic_id: Uuid, partition: i32) -> i64 {
        let state = self.state.lock();
        if state.topic_id != topic_id {
            return 0;
        }
        match state.partitions.get(partition as usize) {
            Some((position, catalog)) => catalog.oldest_announcement().unwrap_or(position.offset),
            None => 0,
        }
    }

    pub(super) fn has_finished_segment(&self) -> bool {
        let state = self.state.lock();
        let logs = state.partitions.iter().flat_map(|(_, catalog)| catalog.logs());
        let mut segments = logs.flat_map(|(_, log)| log.segments());
        segments.any(|segment| segment.state == SegmentState::CopyFinished)
    }

    /// Forgets the empty logs of deleted topics, as `is_gone` tells. Returns the other logs of such topics in
    /// the loaded catalogs, each as the index of its catalog and its key.
    pub(super) fn prune_and_list_orphans(&self, is_gone: impl Fn(Uuid) -> bool) -> Vec<(i32, PartitionKey)> {
        let mut orphans = Vec::new();
        for (index, (position, catalog)) in (0..).zip(&mut self.state.lock().partitions) {
            catalog.forget(&is_gone);
            for (key, _) in catalog.logs() {
                let (topic_id, _) = *key;
                if position.is_loaded() && is_gone(topic_id) {
                    orphans.push((index, *key));
                }
            }
        }
        orphans
    }

    /// Applies what a response has brought for `cursor`. Two leaders may be asked at a time, so the position
    /// may have changed since the cursor was made. The response is then ignored. Returns true if the
    /// partition is now complete up to a later moment.
    pub(super) fn change(&self, cursor: &Cursor, change: impl FnOnce(&mut Position, &mut Catalog)) -> bool {
        let mut state = self.state.lock();
        let is_same_topic = state.topic_id == cursor.topic_id;
        let partition = state.partitions.get_mut(cursor.partition as usize);
        let Some((position, catalog)) = partition else {
            return false;
        };
        if !is_same_topic || *position != cursor.position {
            return false;
        }
        change(position, catalog);
        let (asked_at, end_offset) = position.end;
        if position.offset >= end_offset {
            position.complete_at = asked_at;
        }
        let is_news = position.complete_at > cursor.position.complete_at;
        drop(state);
        self.has_advanced.notify_waiters();
        is_news
    }
}

/// The events in the records that were fetched from `position`, with their offsets, and the position after
/// them. It ends before a damaged batch, whose events must not be passed over.
pub(super) fn events_in(records: &Bytes, mut position: Position) -> (Vec<(i64, Event)>, Position) {
    let mut events = Vec::new();
    for (header, batch) in Batches::of_bytes(records).map_while(Result::ok) {
        if !crc_is_valid(&batch) {
            break;
        }
        // No broker writes a batch that has a right checksum but cannot be read. Such a batch is skipped, so
        // that it does not stop the catalog for good.
        let records = records_of_bounded(&batch, INFLATED_BATCH_BYTES_MAX)
            .into_iter()
            .flatten();
        for record in records.flatten() {
            if header.is_control() || record.offset < position.offset {
                continue;
            }
            match record.value.as_ref().and_then(Event::decode) {
                Some(event) => events.push((record.offset, event)),
                None => debug!(
                    offset = record.offset,
                    "a record of __remote_log_metadata is skipped"
                ),
            }
        }
        position.offset = position.offset.max(header.next_offset());
        position.last_epoch = Some(header.partition_leader_epoch).filter(|epoch| *epoch >= 0);
    }
    (events, position)
}
