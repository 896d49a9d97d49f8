//! Downloads what a sequential reader will want next, also in the next segment.
//!
//! The number of bytes that are read ahead begins at nothing and grows with what the reader has taken, so
//! that a look at one record costs one block. The partitions that are being read share half of the memory for
//! blocks.
//!
//! A segment's manifest is loaded before its blocks. What a download has loaded is kept for `PATIENCE`.

use std::ops::Range;
use std::sync::Arc;

use super::cursors::Cursor;
use super::jobs::Need;
use super::polls::PATIENCE;
use super::walk::Place;
use super::{Reader, SegmentKey};
use crate::RemoteSegment;
use crate::store::ReadRequest;

/// If the store takes 50 ms to answer, reading so far ahead lets a reader get about a GB each second.
const WINDOW_BYTES_MAX: u64 = 64 << 20;
/// The read-ahead window grows by this many bytes for each byte that is read.
const GROWTH: u64 = 8;

impl Reader {
    pub(super) fn grown_window(&self, window: u64, read_bytes: u64) -> u64 {
        let share = self.blocks.limit / 2 / self.cursors.lock().partitions_being_read();
        (window + GROWTH * read_bytes)
            .min(WINDOW_BYTES_MAX)
            .min(share as u64)
    }

    /// `cursor` says where the read for `request` has ended, and how large its window is.
    pub(super) fn read_ahead(self: &Arc<Self>, request: &ReadRequest<'_>, cursor: Cursor) {
        let (segment, position) = (request.segment, cursor.place.position);
        let left = segment.size_bytes.saturating_sub(position);
        if left > 0 && cursor.window > 0 {
            self.begin_ahead(segment, position..position + cursor.window);
        }
        // The next segment's manifest is loaded a whole window before its bytes are needed, hence the factor
        // 2. Otherwise the downloads would stall at the end of this segment.
        if let Some(next) = request.next
            && next.size_bytes > 0
            && left < 2 * cursor.window
        {
            self.read_ahead_in_next(segment, next, left, cursor.window);
        }
    }

    /// `left` is the number of bytes of `segment` that the reader has yet to take.
    fn read_ahead_in_next(
        self: &Arc<Self>,
        segment: &RemoteSegment,
        next: &Arc<RemoteSegment>,
        left: u64,
        window: u64,
    ) {
        // The next segment may repeat the last offsets of this one.
        let (key, is_disjoint) = (SegmentKey::of(next), next.offsets.start >= segment.offsets.end);
        // The rest of the window goes to the next segment. Where the two overlap, only the index knows where
        // the reader will go on, so an empty range loads just the manifest.
        let ahead_bytes = if is_disjoint {
            window.saturating_sub(left)
        } else {
            0
        };
        self.begin_ahead(next, 0..ahead_bytes);
        // The reader will need the next indexes to find its place in an overlap, or for aborted transactions.
        let needs_indexes = !is_disjoint || next.may_have_aborts;
        if left < window && needs_indexes && self.cached_indexes(key).is_none() {
            self.job(next, Need::Indexes, PATIENCE);
        }
        // The reader takes its window along into the next segment.
        if left == 0 && is_disjoint {
            let start = Cursor {
                place: Place::start_of(next),
                window,
                loads: 0,
            };
            self.cursors.lock().put((key, next.offsets.start), start);
        }
    }

    /// Starts to download these bytes, after the manifest if that is not cached. Nothing waits for them,
    /// and the job runs on when its handle is dropped.
    fn begin_ahead(self: &Arc<Self>, segment: &Arc<RemoteSegment>, bytes: Range<u64>) {
        match self.cached_layout(SegmentKey::of(segment)) {
            Some(layout) => self.load_ahead(segment, &layout, bytes),
            None => drop(self.job(segment, Need::Ahead(bytes.start, bytes.end), PATIENCE)),
        }
    }
}
