//! Recognizes a retried batch that the producer state has forgotten.
//!
//! A producer snapshot that Apache Kafka or Kavka 0.4.0 wrote holds only the last batch of each producer,
//! and so does one of very many producers. A start from it forgets the four batches before that. A producer
//! retries all its batches in flight, and after OUT_OF_ORDER_SEQUENCE_NUMBER for the first one it would fail,
//! or write that batch again.

use crate::UnifiedLog;
use crate::producer_state::{BatchMetadata, ProducerStateEntry};
use crate::segment::floor_segment;
use kavka_record::BatchHeader;

/// This bounds the time for which one request holds the writer lock.
const HEADERS_MAX: usize = 20_000;
const FIRST_WINDOW_OFFSETS: i64 = 16;

impl UnifiedLog {
    /// Returns the earlier append of `batch`. It looks in the producer's `entry`, and then in the log if the
    /// sequence is below the oldest one that the entry remembers.
    pub(super) fn find_duplicate(
        &self,
        entry: &ProducerStateEntry,
        batch: &BatchHeader,
    ) -> Option<BatchMetadata> {
        if let Some(remembered) = entry.find_duplicate(batch) {
            return Some(remembered);
        }
        let end_offset = entry.forgotten_below(batch)?;
        self.search_backwards(batch, end_offset)
    }

    /// If `batch` may be a retry of a forgotten one, this returns the offset below which that would lie.
    pub(super) fn forgotten_below(&self, batch: &BatchHeader) -> Option<i64> {
        let writer = self.writer.lock();
        writer
            .producer_state
            .entry(batch.producer_id)?
            .forgotten_below(batch)
    }

    fn is_retry_of(batch: &BatchHeader, original: &BatchHeader) -> bool {
        let identity = |it: &BatchHeader| {
            (
                it.producer_id,
                it.producer_epoch,
                it.base_sequence,
                it.last_sequence(),
            )
        };
        identity(batch) == identity(original)
    }

    /// Batches can only be walked forwards, so this walks windows of doubling size, from `end_offset` back.
    /// It gives up at the first segment's start, after `HEADERS_MAX` headers, and where a read fails.
    pub(super) fn search_backwards(&self, batch: &BatchHeader, mut end_offset: i64) -> Option<BatchMetadata> {
        let segments = self.segments();
        let (mut window, mut headers_left) = (FIRST_WINDOW_OFFSETS, HEADERS_MAX);
        loop {
            let segment = &segments[floor_segment(&segments, end_offset - 1)?];
            let start_offset = segment.base_offset().max(end_offset - window);
            let mut scanner = segment.scan_towards(start_offset).ok()?;
            while let Some(placed) = scanner.next_header().ok()? {
                let header = placed.header;
                if header.base_offset >= end_offset {
                    break;
                }
                if Self::is_retry_of(batch, &header) {
                    return Some(BatchMetadata {
                        last_sequence: header.last_sequence(),
                        last_offset: header.last_offset(),
                        offset_delta: header.last_offset_delta,
                        timestamp: header.max_timestamp,
                    });
                }
                headers_left = headers_left.checked_sub(1)?;
            }
            (end_offset, window) = (start_offset, window.saturating_mul(2));
        }
    }
}
