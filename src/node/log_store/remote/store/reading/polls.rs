//! Answers reads from the cache. This runs on the threads for requests, so it never waits for anything.
//!
//! A read walks over the cached blocks of a segment, and checks their batches. What is missing is downloaded,
//! and the download's flight wakes the reader to poll again.
//!
//! Between polls, a `Cursor` keeps the state of the read at one offset: the `Place` in the segment that the
//! walk has reached, how many bytes are read ahead (`window`), and how many jobs have loaded bytes for that
//! place (`loads`). A further job means that the bytes were evicted before the reader came back. A read gives
//! `Gap` if the segment has no batch within its offsets.

use std::ops::Range;
use std::sync::Arc;
use std::task::{Poll, Waker, ready};
use std::time::Duration;

use super::cursors::Cursor;
use super::flight::Flight;
use super::jobs::Need;
use super::pool::Held;
use super::span::Span;
use super::walk::{Place, Stop, Walk};
use super::{Reader, SegmentKey};
use crate::RemoteSegment;
use crate::store::format::indexes::Indexes;
use crate::store::{ReadRequest, RemoteRead, damaged};
use kavka_buckets::{StoreError, StoreResult};

/// What was loaded stays in the cache this long for its reader. The time doubles whenever the reader has come
/// too late.
pub(super) const PATIENCE: Duration = Duration::from_millis(500);
const DOUBLINGS_MAX: u32 = 6;
/// Loaded indexes stay in the cache this long for their reader. This time never doubles.
const INDEXES_PATIENCE: Duration = PATIENCE.saturating_mul(4);

/// Returns the job's error, or else `Pending`. If the job has succeeded already, the reader is woken at once.
fn wait_for<T>(job: &Flight<()>, waker: &Waker) -> Poll<StoreResult<T>> {
    ready!(job.poll(waker))?;
    waker.wake_by_ref();
    Poll::Pending
}

impl Reader {
    pub(crate) fn poll_indexes(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        waker: &Waker,
    ) -> Poll<StoreResult<Arc<Held<Indexes>>>> {
        match self.cached_indexes(SegmentKey::of(segment)) {
            Some(indexes) => Poll::Ready(Ok(indexes)),
            None => self.wait_for_indexes(segment, waker),
        }
    }

    fn wait_for_indexes<T>(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        waker: &Waker,
    ) -> Poll<StoreResult<T>> {
        let (job, _) = self.job(segment, Need::Indexes, INDEXES_PATIENCE);
        wait_for(&job, waker)
    }

    fn poll_cursor(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        offset: i64,
        waker: &Waker,
    ) -> Poll<StoreResult<Cursor>> {
        if let Some(cursor) = self.cursors.lock().get((SegmentKey::of(segment), offset)) {
            return Poll::Ready(Ok(cursor));
        }
        let place = match offset <= segment.offsets.start {
            true => Place::start_of(segment),
            false => Place::before(offset, segment, &*ready!(self.poll_indexes(segment, waker))?),
        };
        Poll::Ready(Ok(Cursor {
            place,
            window: 0,
            loads: 0,
        }))
    }

    pub(crate) fn poll_read(
        self: &Arc<Self>,
        request: &ReadRequest<'_>,
        waker: &Waker,
    ) -> Poll<StoreResult<RemoteRead>> {
        let (segment, offset) = (request.segment, request.offsets.start);
        if offset >= request.offsets.end.min(segment.offsets.end) || segment.size_bytes == 0 {
            return Poll::Ready(Ok(RemoteRead::Gap));
        }
        let key = SegmentKey::of(segment);
        let mut cursor = ready!(self.poll_cursor(segment, offset, waker))?;
        let indexes = self.cached_indexes(key);
        let mut walk = Walk {
            segment,
            indexes: indexes.as_deref().map(|held| &**held),
            block_at: |position| self.blocks.get((key, position), |block| block.end() > position),
            place: cursor.place,
            span: Span::default(),
            first: None,
            has_transactions: false,
        };
        let stop = walk.run(request);
        let next_offset = walk.next_offset();
        let Walk {
            place,
            span,
            first,
            has_transactions,
            ..
        } = walk;
        // `first` is the place of the first batch that the walk has found. Whatever has stopped the walk
        // after that is left to the next read.
        if let Some(first) = first {
            let after = self.store_cursors(request, cursor.window, first..place, next_offset);
            self.read_ahead(request, after);
            let slice = span.into_slice(first.position..place.position);
            return Poll::Ready(Ok(RemoteRead::Records {
                slice,
                next_offset,
                has_transactions,
            }));
        }
        // The walk has found no batch. The cursor keeps its progress for the next poll.
        if place != cursor.place {
            (cursor.place, cursor.loads) = (place, 0);
        }
        let answer = match stop {
            Stop::Damage(what) => return Poll::Ready(Err(self.discard(request, place, &span, what))),
            Stop::End => Poll::Ready(Ok(RemoteRead::Gap)),
            Stop::Full => Poll::Ready(Ok(RemoteRead::TooLarge)),
            // This lets other tasks run before the walk goes on.
            Stop::Pause => {
                waker.wake_by_ref();
                Poll::Pending
            }
            Stop::NeedsIndexes => self.wait_for_indexes(segment, waker),
            Stop::NeedsBytes(bytes) => self.wait_for_bytes(request, bytes, &mut cursor, waker),
        };
        self.cursors.lock().put((key, offset), cursor);
        answer
    }

    /// Stores one cursor for a retry of the read that has `found` these batches, and one for the read that
    /// follows. Returns the second.
    fn store_cursors(
        &self,
        request: &ReadRequest<'_>,
        window: u64,
        found: Range<Place>,
        next_offset: i64,
    ) -> Cursor {
        let retry = Cursor {
            place: found.start,
            window,
            loads: 0,
        };
        let after = Cursor {
            place: found.end,
            window: self.grown_window(window, found.end.position - found.start.position),
            loads: 0,
        };
        let key = SegmentKey::of(request.segment);
        let mut cursors = self.cursors.lock();
        cursors.put((key, request.offsets.start), retry);
        cursors.put((key, next_offset), after);
        after
    }

    fn wait_for_bytes(
        self: &Arc<Self>,
        request: &ReadRequest<'_>,
        bytes: Range<u64>,
        cursor: &mut Cursor,
        waker: &Waker,
    ) -> Poll<StoreResult<RemoteRead>> {
        let patience = PATIENCE * (1 << cursor.loads.min(DOUBLINGS_MAX));
        let (job, is_new) = self.job(request.segment, Need::Bytes(bytes.start, bytes.end), patience);
        if is_new {
            cursor.loads = cursor.loads.saturating_add(1);
        }
        let answer = wait_for(&job, waker);
        match answer.is_pending() {
            true => self.read_ahead(request, *cursor),
            // The job has failed, so nothing was evicted too early.
            false => cursor.loads = 0,
        }
        answer
    }

    /// Drops what is cached of a damaged read, and returns its error. The fault may lie in the records, the
    /// indexes or the manifest (`layouts`), so the next read gets them all anew.
    fn discard(&self, request: &ReadRequest<'_>, place: Place, span: &Span, what: &str) -> StoreError {
        let key = SegmentKey::of(request.segment);
        let error = damaged(format!("{what} at position {}", place.position));
        for block in &span.blocks {
            self.blocks.discard((key, block.start), Some(&error));
        }
        // These two pools have one entry for each segment, at position 0.
        self.indexes.discard((key, 0), None);
        self.layouts.discard((key, 0), None);
        self.cursors.lock().remove((key, request.offsets.start));
        self.log_failure(request.segment, &error);
        error
    }
}
