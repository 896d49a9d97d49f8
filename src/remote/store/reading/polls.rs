//! Answers reads from the cache. This runs on the threads for requests, so it never waits for anything.
//!
//! A read *walks* over the cached blocks of a segment, and checks their batches. What is missing is loaded by
//! a *job*, whose end (a `Flight`) wakes the reader to poll again. A `Cursor` remembers for an offset the
//! `Place` in the segment that its walk has reached, how many bytes are read ahead (`window`), and how often
//! bytes were loaded for it but evicted before it came back (`loads`).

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
use crate::remote::RemoteSegment;
use crate::remote::store::format::indexes::Indexes;
use crate::remote::store::{ReadRequest, RemoteRead, StoreError, StoreResult, damaged};

/// What was loaded stays in the cache this long for its reader. The time doubles whenever the reader has come
/// too late.
pub(super) const PATIENCE: Duration = Duration::from_millis(500);
const DOUBLINGS_MAX: u32 = 6;

/// Returns the job's error, or else `Pending`. If the job has succeeded already, the reader is woken at once.
fn wait_for<T>(job: &Flight<()>, waker: &Waker) -> Poll<StoreResult<T>> {
    ready!(job.poll(waker))?;
    waker.wake_by_ref();
    Poll::Pending
}

impl Reader {
    fn cached_indexes(&self, segment: SegmentKey) -> Option<Arc<Held<Indexes>>> {
        // The pool has one entry for each segment, at position 0.
        self.indexes.get((segment, 0), |_| true)
    }

    pub(crate) fn poll_indexes(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        waker: &Waker,
    ) -> Poll<StoreResult<Arc<Held<Indexes>>>> {
        match self.cached_indexes(SegmentKey::of(segment)) {
            Some(indexes) => Poll::Ready(Ok(indexes)),
            None => wait_for(&self.job(segment, Need::Indexes, 4 * PATIENCE).0, waker),
        }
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
        // `first` is the place of the first batch that the walk has found. Whatever has stopped it later is
        // left to the next read. One cursor serves a retry of this read, and one the read that follows.
        if let Some(first) = first {
            let window = self.grown_window(cursor.window, place.position - first.position);
            let after = Cursor {
                place,
                window,
                loads: 0,
            };
            {
                let mut cursors = self.cursors.lock();
                cursors.put(
                    (key, offset),
                    Cursor {
                        place: first,
                        loads: 0,
                        ..cursor
                    },
                );
                cursors.put((key, next_offset), after);
            }
            self.read_ahead(request, after);
            let slice = span.into_slice(first.position..place.position);
            return Poll::Ready(Ok(RemoteRead::Records {
                slice,
                next_offset,
                has_transactions,
            }));
        }
        // It has found none. The cursor keeps its progress for the next poll.
        if place != cursor.place {
            (cursor.place, cursor.loads) = (place, 0);
        }
        let answer = match stop {
            Stop::Damage(what) => return Poll::Ready(Err(self.discard(request, place, &span, what))),
            Stop::End => Poll::Ready(Ok(RemoteRead::Gap)),
            Stop::Full => Poll::Ready(Ok(RemoteRead::TooLarge)),
            // Waiting for a job that has ended already lets other tasks run, and then polls again.
            Stop::Pause => wait_for(&Flight::new(Some(Ok(()))), waker),
            Stop::NeedsIndexes => wait_for(&self.job(segment, Need::Indexes, 4 * PATIENCE).0, waker),
            Stop::NeedsBytes(bytes) => self.wait_for_bytes(request, bytes, &mut cursor, waker),
        };
        self.cursors.lock().put((key, offset), cursor);
        answer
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
        cursor.loads = cursor.loads.saturating_add(is_new.into());
        let answer = wait_for(&job, waker);
        match answer.is_pending() {
            true => self.read_ahead(request, *cursor),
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
        self.indexes.discard((key, 0), None);
        self.layouts.discard((key, 0), None);
        self.cursors.lock().remove((key, request.offsets.start));
        self.log_failure(request.segment, &error);
        error
    }
}
