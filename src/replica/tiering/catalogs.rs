//! What this broker has read of each partition of `__remote_log_metadata`.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use crate::record::{Batches, crc_is_valid, records_of_bounded};
use crate::remote::SegmentState;
use crate::remote::catalog::{Catalog, RemoteLog};
use crate::remote::events::{self, Event};
use crate::replica::PartitionKey;

const INFLATED_BATCH_BYTES_MAX: usize = 16 << 20;

/// How far one partition of the topic has been read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) offset: i64,
    pub(super) last_epoch: Option<i32>,
    /// Where the partition ended when the reading began.
    pub(super) first_end: Option<i64>,
}

impl Position {
    fn is_loaded(&self) -> bool {
        self.first_end.is_some_and(|end| self.offset >= end)
    }
}

#[derive(Debug, Default)]
struct State {
    topic_id: Uuid,
    partitions: Vec<(Position, Catalog)>,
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
}

impl Catalogs {
    /// Begins anew if the topic is another, or has another number of partitions.
    pub(super) fn follow(&self, topic_id: Uuid, partitions: usize) {
        let mut state = self.state.lock();
        if (state.topic_id, state.partitions.len()) != (topic_id, partitions) {
            let partitions = std::iter::repeat_with(Default::default)
                .take(partitions)
                .collect();
            *state = State { topic_id, partitions };
        }
    }

    pub(super) fn cursors(&self) -> Vec<Cursor> {
        let state = self.state.lock();
        let cursor = |(partition, (position, _)): (i32, &(Position, Catalog))| Cursor {
            topic_id: state.topic_id,
            partition,
            position: *position,
        };
        (0..).zip(&state.partitions).map(cursor).collect()
    }

    /// The partition of the topic that has the events of `key`.
    pub(super) fn cursor_of(&self, key: PartitionKey) -> Option<Cursor> {
        let state = self.state.lock();
        let partition = events::partition_of(key.0, key.1, state.partitions.len());
        let (position, _) = state.partitions.get(partition as usize)?;
        Some(Cursor {
            topic_id: state.topic_id,
            partition,
            position: *position,
        })
    }

    /// Returns `None` until its partition of the topic has been read to the end. That is not an empty log.
    pub(super) fn log(&self, key: PartitionKey) -> Option<Arc<RemoteLog>> {
        let state = self.state.lock();
        let partition = events::partition_of(key.0, key.1, state.partitions.len());
        let (position, catalog) = state.partitions.get(partition as usize)?;
        position.is_loaded().then(|| catalog.log(key))
    }

    pub(super) fn has_finished_segment(&self) -> bool {
        let state = self.state.lock();
        let logs = state.partitions.iter().flat_map(|(_, catalog)| catalog.logs());
        let mut segments = logs.flat_map(|(_, log)| log.segments());
        segments.any(|segment| segment.state == SegmentState::CopyFinished)
    }

    /// The logs of topics that `is_gone` names, each with its partition of the topic.
    pub(super) fn orphans(&self, is_gone: impl Fn(Uuid) -> bool) -> Vec<(i32, PartitionKey)> {
        let mut orphans = Vec::new();
        for (index, (position, catalog)) in (0..).zip(&mut self.state.lock().partitions) {
            catalog.forget(&is_gone);
            let gone = catalog
                .logs()
                .filter(|(key, _)| position.is_loaded() && is_gone(key.0));
            orphans.extend(gone.map(|(key, _)| (index, *key)));
        }
        orphans
    }

    /// Does nothing if the partition has moved on since `cursor`, for two leaders may be asked at a time.
    /// Returns true if this has completed its loading.
    pub(super) fn change(&self, cursor: &Cursor, change: impl FnOnce(&mut Position, &mut Catalog)) -> bool {
        let mut state = self.state.lock();
        let is_same_topic = state.topic_id == cursor.topic_id;
        let partition = state.partitions.get_mut(cursor.partition as usize);
        let Some((position, catalog)) = partition.filter(|it| is_same_topic && it.0 == cursor.position)
        else {
            return false;
        };
        change(position, catalog);
        let is_loaded = position.is_loaded();
        drop(state);
        self.has_advanced.notify_waiters();
        is_loaded && !cursor.position.is_loaded()
    }
}

/// The events in the records that were fetched from `position`, and the position after them. It ends before a
/// damaged batch, whose events must not be passed over.
pub(super) fn events_in(records: &Bytes, mut position: Position) -> (Vec<Event>, Position) {
    let mut events = Vec::new();
    for (header, batch) in Batches::of_bytes(records).map_while(Result::ok) {
        if !crc_is_valid(&batch) {
            break;
        }
        // An intact batch that cannot be read is not a broker's, and must not stop the catalog for good.
        let records = records_of_bounded(&batch, INFLATED_BATCH_BYTES_MAX)
            .into_iter()
            .flatten();
        for record in records
            .flatten()
            .filter(|record| !header.is_control() && record.offset >= position.offset)
        {
            match record.value.as_ref().and_then(Event::decode) {
                Some(event) => events.push(event),
                None => tracing::debug!(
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
