//! The remote segments of each partition, and which of them belong to a log's history. Pure.
//!
//! After an unclean election, a segment may belong to a dead history, wholly or from some offset on. Segments
//! overlap, because replicas roll at different offsets and a former leader may finish a copy late.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use uuid::Uuid;

use super::events::{Event, SegmentUpdate};
use super::{RemoteSegment, SegmentState};
use kavka_log::leader_epoch_cache::EpochEntry;

/// What one partition of `__remote_log_metadata` says, by topic id and partition.
#[derive(Debug, Default)]
pub struct Catalog(BTreeMap<(Uuid, i32), Arc<RemoteLog>>);

impl Catalog {
    /// `at` is the event's offset in the topic. As in Kafka, a step that is not allowed is skipped.
    pub fn apply(&mut self, at: i64, event: Event) {
        match event {
            Event::Announced(segment) if segment.state == SegmentState::CopyStarted => {
                let log = self
                    .0
                    .entry((segment.topic_id, segment.partition.partition))
                    .or_default();
                Arc::make_mut(log).add(at, segment);
            }
            Event::Announced(_) => {}
            Event::Updated(update) => {
                if let Some(log) = self.0.get_mut(&(update.topic_id, update.partition.partition)) {
                    Arc::make_mut(log).update(update);
                }
            }
        }
    }

    /// The offset in the topic of the oldest announcement whose segment is still in the store.
    pub fn oldest_announcement(&self) -> Option<i64> {
        let places = self.0.values().flat_map(|log| log.places.values());
        places.map(|place| place.announced_at).min()
    }

    pub fn log(&self, key: (Uuid, i32)) -> Arc<RemoteLog> {
        self.0.get(&key).cloned().unwrap_or_default()
    }

    pub fn logs(&self) -> impl Iterator<Item = (&(Uuid, i32), &Arc<RemoteLog>)> {
        self.0.iter()
    }

    /// Forgets the partitions that have no segments left and whose topic `is_gone`.
    pub fn forget(&mut self, is_gone: impl Fn(Uuid) -> bool) {
        self.0
            .retain(|(topic_id, _), log| !log.is_empty() || !is_gone(*topic_id));
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    pub segment: Arc<RemoteSegment>,
    pub offsets: Range<i64>,
}

impl Piece {
    /// A part of a segment counts by its share of the offsets.
    pub fn size_bytes(&self) -> u64 {
        let count = |offsets: &Range<i64>| u128::from(offsets.end.abs_diff(offsets.start));
        (u128::from(self.segment.size_bytes) * count(&self.offsets) / count(&self.segment.offsets)) as u64
    }
}

/// Finds a segment by its id: its first offset in the log, and the offset of its announcement in the topic.
#[derive(Debug, Clone, Copy)]
struct Place {
    first_offset: i64,
    announced_at: i64,
}

/// The segments of one partition whose deletion has not finished.
#[derive(Debug, Clone, Default)]
pub struct RemoteLog {
    /// By their first offsets.
    segments: BTreeMap<(i64, Uuid), Arc<RemoteSegment>>,
    places: BTreeMap<Uuid, Place>,
    /// The most offsets that one segment has had. It bounds how far back `holding` has to search.
    offsets_max: i64,
    /// The highest end of a finished segment that a leader has begun to delete.
    pub(crate) deleted_until: i64,
    /// The offset of the last barrier in the topic.
    barrier_at: i64,
    /// No replica had the records below this offset on its disk at the last barrier, so they are given up.
    pub given_up_until: i64,
}

impl RemoteLog {
    fn add(&mut self, at: i64, mut segment: RemoteSegment) {
        if segment.is_barrier() {
            (self.barrier_at, self.given_up_until) = (at, segment.offsets.start);
            return;
        }
        if self.places.contains_key(&segment.id) {
            return;
        }
        // The segments of a partition share one copy of the topic's name.
        if let Some(sibling) = self
            .segments()
            .next()
            .filter(|sibling| sibling.partition == segment.partition)
        {
            segment.partition = sibling.partition.clone();
        }
        self.offsets_max = self.offsets_max.max(segment.offsets.end - segment.offsets.start);
        let place = Place {
            first_offset: segment.offsets.start,
            announced_at: at,
        };
        self.places.insert(segment.id, place);
        self.segments
            .insert((segment.offsets.start, segment.id), Arc::new(segment));
        assert_eq!(
            self.segments.len(),
            self.places.len(),
            "each segment has one place"
        );
    }

    fn update(&mut self, update: SegmentUpdate) {
        use SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
        let Some(key) = self
            .places
            .get(&update.id)
            .map(|place| (place.first_offset, update.id))
        else {
            return;
        };
        let Some(segment) = self.segments.get_mut(&key) else {
            return;
        };
        match (segment.state, update.state) {
            (CopyFinished, DeleteStarted) => self.deleted_until = self.deleted_until.max(segment.offsets.end),
            // These steps are allowed too, and change only the segment itself, below.
            (CopyStarted | CopyFinished, CopyFinished) | (CopyStarted | DeleteStarted, DeleteStarted) => {}
            (DeleteStarted, DeleteFinished) => {
                self.segments.remove(&key);
                self.places.remove(&update.id);
                return;
            }
            // Any other step is not allowed, and is skipped.
            _ => return,
        }
        let segment = Arc::make_mut(segment);
        (segment.state, segment.custom_metadata) = (update.state, update.custom_metadata);
    }

    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// In all states, and of all histories.
    pub fn segments(&self) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        self.segments.values()
    }

    pub fn segment(&self, id: Uuid) -> Option<&Arc<RemoteSegment>> {
        self.segments.get(&(self.places.get(&id)?.first_offset, id))
    }

    pub fn finished(&self) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        self.segments()
            .filter(|segment| segment.state == SegmentState::CopyFinished)
    }

    pub fn is_retired(&self, segment: &RemoteSegment) -> bool {
        let place = self.places.get(&segment.id);
        place.is_some_and(|place| place.announced_at < self.barrier_at)
    }

    pub fn is_all_retired(&self) -> bool {
        self.segments().all(|segment| self.is_retired(segment))
    }

    /// A hole is a stretch of `offsets` that no finished segment of any history holds.
    pub fn end_of_last_hole(&self, offsets: Range<i64>) -> Option<i64> {
        let (mut covered, mut hole_end) = (offsets.start, None);
        let within = |segment: &&Arc<RemoteSegment>| segment.offsets.start < offsets.end;
        for segment in self.finished().take_while(within) {
            if segment.offsets.start > covered {
                hole_end = Some(segment.offsets.start);
            }
            covered = covered.max(segment.offsets.end);
        }
        if covered < offsets.end {
            hole_end = Some(offsets.end);
        }
        hole_end
    }

    /// The finished segments of all histories that hold this offset.
    pub fn holding(&self, offset: i64) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        let near = (offset.saturating_sub(self.offsets_max), Uuid::nil())..=(offset, Uuid::max());
        let segments = self.segments.range(near).map(|(_, segment)| segment);
        segments
            .filter(move |each| each.state == SegmentState::CopyFinished && each.offsets.contains(&offset))
    }

    /// The piece that begins at `offset` and reaches farthest, for a log with these epochs. It ends where the
    /// epochs of its segment no longer agree with those of the log.
    pub fn piece_at(&self, offset: i64, epochs: &[EpochEntry]) -> Option<Piece> {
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
    pub fn pieces<'a>(
        &'a self,
        offsets: Range<i64>,
        epochs: &'a [EpochEntry],
    ) -> impl Iterator<Item = Piece> + 'a {
        // No piece lies below the first epoch, so a log without epochs has none.
        let mut offset = offsets
            .start
            .max(epochs.first().map_or(i64::MAX, |first| first.start_offset));
        std::iter::from_fn(move || {
            while offset < offsets.end {
                if let Some(mut piece) = self.piece_at(offset, epochs) {
                    assert!(
                        piece.offsets.end <= piece.segment.offsets.end,
                        "a piece lies within its segment"
                    );
                    piece.offsets.end = piece.offsets.end.min(offsets.end);
                    offset = piece.offsets.end;
                    return Some(piece);
                }
                offset = self.next_possible_start(offset)?;
            }
            None
        })
    }

    /// The next offset at which a piece may begin, if none begins at `offset`. That is where the next segment
    /// begins, or where the epochs begin in a segment that holds `offset`: in a segment that was copied
    /// after DeleteRecords, the first epoch starts above the first offset.
    fn next_possible_start(&self, offset: i64) -> Option<i64> {
        let first_epochs = self.holding(offset).filter_map(|segment| segment.epochs.first());
        let epoch_starts = first_epochs.map(|entry| entry.start_offset);
        let next_epoch = epoch_starts.filter(|start| *start > offset).min();
        let mut later = self.segments.range((offset + 1, Uuid::nil())..);
        let next_segment = later.next().map(|((start, _), _)| *start);
        [next_epoch, next_segment].into_iter().flatten().min()
    }

    /// How far the segments reach from `offset` on without a hole. A retired segment does not count. Nor does
    /// one whose tail belongs to a dead history, because a new follower could not go on from its end.
    pub(crate) fn covered_until(&self, offset: i64, epochs: &[EpochEntry]) -> i64 {
        self.reach(offset, epochs, |segment| !self.is_retired(segment))
    }

    /// Like `covered_until`, but retired segments count too.
    pub(crate) fn readable_until(&self, offset: i64, epochs: &[EpochEntry]) -> i64 {
        self.reach(offset, epochs, |_| true)
    }

    fn reach(&self, mut offset: i64, epochs: &[EpochEntry], counts: impl Fn(&RemoteSegment) -> bool) -> i64 {
        loop {
            let whole = self
                .holding(offset)
                .filter(|each| counts(each) && each.agrees_until(offset, epochs) == each.offsets.end);
            match whole.map(|segment| segment.offsets.end).max() {
                Some(end) => offset = end,
                None => return offset,
            }
        }
    }
}
