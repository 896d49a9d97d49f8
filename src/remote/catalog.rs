//! The remote segments of each partition, and which of them belong to a log's history. Pure.
//!
//! Segments overlap, because replicas roll at different offsets and a former leader may finish a copy late.
//! So a log's remote part is a row of *pieces*, in which each offset occurs once.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use uuid::Uuid;

use super::events::{Event, SegmentUpdate};
use super::{RemoteSegment, SegmentState};
use crate::log::leader_epoch_cache::EpochEntry;

/// What one partition of `__remote_log_metadata` says, by topic id and partition.
#[derive(Debug, Default)]
pub(crate) struct Catalog(BTreeMap<(Uuid, i32), Arc<RemoteLog>>);

impl Catalog {
    /// As in Kafka, a step that is not allowed is skipped.
    pub(crate) fn apply(&mut self, event: Event) {
        match event {
            Event::Announced(segment) if segment.state == SegmentState::CopyStarted => {
                let log = self
                    .0
                    .entry((segment.topic_id, segment.partition.partition))
                    .or_default();
                Arc::make_mut(log).add(segment);
            }
            Event::Announced(_) => {}
            Event::Updated(update) => {
                if let Some(log) = self.0.get_mut(&(update.topic_id, update.partition.partition)) {
                    Arc::make_mut(log).update(update);
                }
            }
        }
    }

    pub(crate) fn log(&self, key: (Uuid, i32)) -> Arc<RemoteLog> {
        self.0.get(&key).cloned().unwrap_or_default()
    }

    pub(crate) fn logs(&self) -> impl Iterator<Item = (&(Uuid, i32), &Arc<RemoteLog>)> {
        self.0.iter()
    }

    /// Forgets the partitions that have no segments and that `is_gone` names.
    pub(crate) fn forget(&mut self, is_gone: impl Fn(Uuid) -> bool) {
        self.0
            .retain(|(topic_id, _), log| !log.is_empty() || !is_gone(*topic_id));
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) segment: Arc<RemoteSegment>,
    pub(crate) offsets: Range<i64>,
}

impl Piece {
    /// A part of a segment counts by its share of the offsets.
    pub(crate) fn size_bytes(&self) -> u64 {
        let count = |offsets: &Range<i64>| u128::from(offsets.end.abs_diff(offsets.start));
        (u128::from(self.segment.size_bytes) * count(&self.offsets) / count(&self.segment.offsets)) as u64
    }
}

/// The segments of one partition whose deletion has not finished.
#[derive(Debug, Clone, Default)]
pub(crate) struct RemoteLog {
    /// By their first offsets.
    segments: BTreeMap<(i64, Uuid), Arc<RemoteSegment>>,
    first_offsets: BTreeMap<Uuid, i64>,
    /// No segment has more offsets, which bounds the search for those that hold one.
    offsets_max: i64,
    /// A leader has begun to delete a finished segment that ends here.
    pub(crate) deleted_until: i64,
}

impl RemoteLog {
    fn add(&mut self, mut segment: RemoteSegment) {
        if self.first_offsets.contains_key(&segment.id) {
            return;
        }
        if let Some(sibling) = self
            .segments()
            .next()
            .filter(|it| it.partition == segment.partition)
        {
            segment.partition = sibling.partition.clone();
        }
        self.offsets_max = self.offsets_max.max(segment.offsets.end - segment.offsets.start);
        self.first_offsets.insert(segment.id, segment.offsets.start);
        self.segments
            .insert((segment.offsets.start, segment.id), Arc::new(segment));
    }

    fn update(&mut self, update: SegmentUpdate) {
        use SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
        let Some(key) = self
            .first_offsets
            .get(&update.id)
            .map(|offset| (*offset, update.id))
        else {
            return;
        };
        let Some(segment) = self.segments.get_mut(&key) else {
            return;
        };
        match (segment.state, update.state) {
            (CopyFinished, DeleteStarted) => self.deleted_until = self.deleted_until.max(segment.offsets.end),
            (CopyStarted | CopyFinished, CopyFinished) | (CopyStarted | DeleteStarted, DeleteStarted) => {}
            (DeleteStarted, DeleteFinished) => {
                self.segments.remove(&key);
                self.first_offsets.remove(&update.id);
                return;
            }
            _ => return,
        }
        let segment = Arc::make_mut(segment);
        (segment.state, segment.custom_metadata) = (update.state, update.custom_metadata);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// In all states, and of all histories.
    pub(crate) fn segments(&self) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        self.segments.values()
    }

    pub(crate) fn segment(&self, id: Uuid) -> Option<&Arc<RemoteSegment>> {
        self.segments.get(&(*self.first_offsets.get(&id)?, id))
    }

    /// The finished segments of all histories that hold this offset.
    pub(crate) fn holding(&self, offset: i64) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        let near = (offset.saturating_sub(self.offsets_max), Uuid::nil())..=(offset, Uuid::max());
        let segments = self.segments.range(near).map(|(_, segment)| segment);
        segments.filter(move |it| it.state == SegmentState::CopyFinished && it.offsets.contains(&offset))
    }

    /// The piece that begins at `offset` and reaches farthest, for a log with these epochs.
    pub(crate) fn piece_at(&self, offset: i64, epochs: &[EpochEntry]) -> Option<Piece> {
        let reaches = self
            .holding(offset)
            .map(|segment| (segment.agrees_until(offset, epochs), segment));
        let (end, segment) = reaches
            .max_by_key(|(end, _)| *end)
            .filter(|(end, _)| *end > offset)?;
        Some(Piece {
            segment: segment.clone(),
            offsets: offset..end,
        })
    }

    /// The pieces within `offsets`, in order. There are holes between them where no segment has the offsets.
    pub(crate) fn pieces<'a>(
        &'a self,
        offsets: Range<i64>,
        epochs: &'a [EpochEntry],
    ) -> impl Iterator<Item = Piece> + 'a {
        let mut offset = offsets
            .start
            .max(epochs.first().map_or(i64::MAX, |first| first.start_offset));
        std::iter::from_fn(move || {
            while offset < offsets.end {
                if let Some(mut piece) = self.piece_at(offset, epochs) {
                    piece.offsets.end = piece.offsets.end.min(offsets.end);
                    offset = piece.offsets.end;
                    return Some(piece);
                }
                // A segment that was copied after DeleteRecords has its first epoch above its first offset.
                let late = self
                    .holding(offset)
                    .filter_map(|it| Some(it.epochs.first()?.start_offset));
                let next = self
                    .segments
                    .range((offset + 1, Uuid::nil())..)
                    .next()
                    .map(|((start, _), _)| *start);
                offset = late.filter(|start| *start > offset).chain(next).min()?;
            }
            None
        })
    }

    /// The offset up to which, from `offset` on, segments that wholly belong to this log leave no hole.
    ///
    /// A new follower could not go on from the end of a segment whose tail belongs to a dead history.
    pub(crate) fn covered_until(&self, mut offset: i64, epochs: &[EpochEntry]) -> i64 {
        loop {
            let whole = self
                .holding(offset)
                .filter(|it| it.agrees_until(offset, epochs) == it.offsets.end);
            match whole.map(|segment| segment.offsets.end).max() {
                Some(end) => offset = end,
                None => return offset,
            }
        }
    }
}
