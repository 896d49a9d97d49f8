//! Writes and removes producer snapshots, and rebuilds the producer state from a snapshot and the batches
//! that follow it.
//!
//! Snapshots are written without a sync. One that a crash has torn fails its checksum, and an older one is
//! used instead.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::snapshot::{decode_snapshot, encode_snapshot};
use super::{CompletedTxn, MarkerRecord, ProducerState};
use crate::dirs::partition_files::{FileKind, PartitionFiles};
use crate::error::{is_unreadable, unless_disk_full};
use crate::segment::batch_scanner::PlacedBatch;
use crate::segment::transaction_index::AbortedTxn;
use crate::segment::{LogSegment, floor_segment};
use crate::{AppendOrigin, LogError};
use kavka_io::disk::is_inaccessible;
use kavka_telemetry::warn;

impl PartitionFiles {
    /// Writes the state if it is newer than the last snapshot.
    pub fn take_snapshot(&self, state: &mut ProducerState) -> Result<(), LogError> {
        if let Some(offset) = state.snapshot_due() {
            let path = self.path_of(offset, FileKind::ProducerSnapshot);
            self.replace(&path, &encode_snapshot(state.entries()))?;
            state.on_snapshot_taken(offset);
        }
        Ok(())
    }

    pub(crate) fn remove_snapshot(&self, state: &mut ProducerState, offset: i64) -> Result<(), LogError> {
        if state.remove_snapshot(offset) {
            self.remove(&self.path_of(offset, FileKind::ProducerSnapshot))?;
        }
        Ok(())
    }

    /// Loads the newest intact snapshot. If there is none, the state is empty at `first_offset`.
    fn load_latest_snapshot(&self, state: &mut ProducerState, first_offset: i64) -> Result<(), LogError> {
        while let Some(offset) = state.snapshots().last().copied() {
            let path = self.path_of(offset, FileKind::ProducerSnapshot);
            let reason = match self.disk().read(&path).map(|bytes| decode_snapshot(&bytes)) {
                Ok(Ok(entries)) => {
                    state.set_producer_id_expiration_ms(
                        self.context.producer_id_expiration_ms.load(Ordering::Relaxed),
                    );
                    state.load_snapshot(offset, entries, self.context.clock.expiry_ms());
                    return Ok(());
                }
                Ok(Err(corrupt)) => corrupt.to_string(),
                Err(error) if is_inaccessible(&error) || is_unreadable(&error) => error.to_string(),
                Err(error) => return Err(self.log_dir.fail(&path, "reading", error)),
            };
            warn!("removing the producer snapshot {}: {reason}", path.display());
            self.remove_snapshot(state, offset)?;
        }
        state.start_empty(first_offset);
        Ok(())
    }

    /// Rebuilds the state of a log that holds `offsets` (Kafka's rebuildProducerState). It leaves snapshots
    /// at the end and at the base offsets of the last two segments, where a later truncation is likely to
    /// need one.
    pub(crate) fn rebuild_producers(
        &self,
        state: &mut ProducerState,
        segments: &[Arc<LogSegment>],
        offsets: Range<i64>,
    ) -> Result<(), LogError> {
        self.rewind_to_snapshot(state, segments, &offsets)?;
        // Kafka skips the replay if the state was empty, but that can miss a transaction. Say that a producer
        // committed and then expired. If a truncation cuts its marker, its transaction is open again.
        self.replay_with_snapshots(state, segments, offsets.end)?;
        self.snapshot_at(state, offsets.end)
    }

    /// Like `rebuild_producers`, at a start. Kafka's clean shutdown leaves a snapshot if the log has any
    /// producers, so with `has_all_snapshots` a log without one is not read.
    pub(crate) fn load_producers(
        &self,
        state: &mut ProducerState,
        segments: &[Arc<LogSegment>],
        offsets: Range<i64>,
        has_all_snapshots: bool,
    ) -> Result<(), LogError> {
        if !has_all_snapshots || !state.snapshots().is_empty() {
            return self.rebuild_producers(state, segments, offsets);
        }
        for segment in &segments[segments.len().saturating_sub(2)..] {
            self.snapshot_at(state, segment.base_offset())?;
        }
        self.snapshot_at(state, offsets.end)
    }

    /// Advances the state to `offset` and writes a snapshot there. The snapshot only saves later reading, so
    /// a full disk is no error.
    fn snapshot_at(&self, state: &mut ProducerState, offset: i64) -> Result<(), LogError> {
        state.update_map_end_offset(offset);
        unless_disk_full(self.take_snapshot(state))?;
        Ok(())
    }

    /// Removes the snapshots that lie outside of the segments. The state then goes back to the newest one
    /// that is left, or to the log's start if that is later, unless it already stands at the log's end.
    fn rewind_to_snapshot(
        &self,
        state: &mut ProducerState,
        segments: &[Arc<LogSegment>],
        offsets: &Range<i64>,
    ) -> Result<(), LogError> {
        let first_offset = (segments.first()).map_or(offsets.start, |it| it.base_offset().min(offsets.start));
        for offset in state.snapshots().clone() {
            if offset > offsets.end || offset < first_offset {
                self.remove_snapshot(state, offset)?;
            }
        }
        if offsets.end != state.map_end_offset() {
            self.load_latest_snapshot(state, first_offset)?;
            if state.map_end_offset() <= offsets.start {
                replay_deleted(state, segments, offsets.start.min(offsets.end));
            }
        }
        // The state may still refer to a removed snapshot or to deleted markers.
        state.on_log_start_offset_incremented(offsets.start);
        Ok(())
    }

    /// Replays the batches from the state's map end offset up to `end_offset`. It writes a snapshot before
    /// it replays each of the last two segments.
    fn replay_with_snapshots(
        &self,
        state: &mut ProducerState,
        segments: &[Arc<LogSegment>],
        end_offset: i64,
    ) -> Result<(), LogError> {
        let first = floor_segment(segments, state.map_end_offset()).unwrap_or(0);
        let second_last = segments.len().saturating_sub(2);
        for (index, segment) in segments.iter().enumerate().skip(first) {
            let start = segment.base_offset().max(state.map_end_offset());
            if start >= end_offset {
                break;
            }
            if index >= second_last {
                self.snapshot_at(state, start)?;
            }
            self.replay_segment(state, segment, start..end_offset)?;
        }
        Ok(())
    }

    /// Fills a new `state` with the producers at `end_offset`, where `segments` end, and writes no snapshot.
    /// Tiered storage needs that state when it uploads a segment.
    pub(crate) fn replay_producers(
        &self,
        state: &mut ProducerState,
        segments: &[Arc<LogSegment>],
        end_offset: i64,
    ) -> Result<(), LogError> {
        let start_offset = segments.first().map_or(end_offset, |first| first.base_offset());
        self.load_latest_snapshot(state, start_offset)?;
        let seen_to = state.map_end_offset();
        let first_unseen = floor_segment(segments, seen_to).unwrap_or(0);
        for segment in segments.iter().skip(first_unseen) {
            self.replay_segment(state, segment, seen_to.max(segment.base_offset())..end_offset)?;
        }
        Ok(())
    }

    /// Applies the segment's batches within `offsets` to the state, and skips damaged ones.
    fn replay_segment(
        &self,
        state: &mut ProducerState,
        segment: &LogSegment,
        offsets: Range<i64>,
    ) -> Result<(), LogError> {
        let failed = self.failed("reading", segment);
        let position = match segment.scan_towards(offsets.start) {
            Err(error) if is_inaccessible(&error) => {
                warn!(
                    "the producers in {} stay unknown: {error}",
                    segment.path().display()
                );
                return Ok(());
            }
            scanner => scanner.map_err(&failed)?.position(),
        };
        // The scanner would take a batch beyond its end offset for damage, so the loop filters the offsets.
        let no_end_offset = i64::MAX;
        let mut scanner = segment.check_from(position, no_end_offset).map_err(&failed)?;
        while let Some((batch, bytes)) = scanner.next_sound().map_err(&failed)? {
            if !offsets.contains(&batch.header.last_offset()) {
                continue;
            }
            if let Some(completed) = replay_batch(state, segment, &batch, &bytes) {
                state.complete_txn(&completed);
            }
        }
        Ok(())
    }
}

/// Replays the deleted batches up to `end_offset`. Kafka skips them, and then stores their retries again.
/// Nothing repairs damage there, so their transactions do not count: a lost marker would leave one open.
fn replay_deleted(state: &mut ProducerState, segments: &[Arc<LogSegment>], end_offset: i64) {
    let offsets = state.map_end_offset()..end_offset;
    let first = floor_segment(segments, offsets.start).unwrap_or(0);
    let mut deleted =
        (segments[first..].iter()).take_while(|it| it.base_offset().max(offsets.start) < end_offset);
    let replayed = deleted.try_for_each(|segment| {
        let mut scanner = segment.check_from(0, i64::MAX).ok()?;
        while let Some((batch, bytes)) = scanner.next_sound().ok()?
            && batch.header.last_offset() < end_offset
        {
            if batch.header.last_offset() >= offsets.start {
                replay_batch(state, segment, &batch, &bytes);
            }
        }
        segment.damaged_ranges().is_empty().then_some(())
    });
    match replayed {
        Some(()) => state.forget_transactions(),
        // With an outdated sequence, a producer's next batch would be refused.
        None => state.start_empty(end_offset),
    }
}

/// Applies a batch that is already in the log to the state. Returns the transaction that the batch ends.
pub(crate) fn replay_batch(
    state: &mut ProducerState,
    segment: &LogSegment,
    batch: &PlacedBatch,
    bytes: &Bytes,
) -> Option<CompletedTxn> {
    let header = &batch.header;
    if !header.has_producer_id() {
        return None;
    }
    let first_offset = segment.offset_at(header.base_offset, batch.position);
    let mut update = state.prepare_update(header.producer_id, AppendOrigin::Replication);
    // The log does not hold the transaction version with which a marker was written, so it counts as 0.
    let transaction_version = 0;
    let appended = MarkerRecord::of(header, bytes, transaction_version)
        .and_then(|marker| update.append(header, marker.as_ref(), first_offset));
    match appended {
        Ok(completed) => {
            state.update(&update);
            completed
        }
        // The batch may depend on an earlier one that is damaged.
        Err(error) => {
            warn!(
                "the producer state ignores a batch in {}: {error}",
                segment.path().display()
            );
            None
        }
    }
}

/// The entry for the transaction index, if the transaction is aborted. It must still be open in `state`.
pub(crate) fn aborted_txn(state: &ProducerState, completed: &CompletedTxn) -> Option<AbortedTxn> {
    completed.is_aborted.then(|| AbortedTxn {
        producer_id: completed.producer_id,
        first_offset: completed.first_offset,
        last_offset: completed.last_offset,
        last_stable_offset: state.last_stable_offset(completed),
    })
}

/// Ends a transaction in the producer state, and adds an aborted one to the segment's transaction index.
pub(crate) fn complete_transaction(
    state: &mut ProducerState,
    completed: &CompletedTxn,
    segment: &LogSegment,
) -> io::Result<()> {
    if let Some(txn) = aborted_txn(state, completed) {
        segment.mark_indexes_unsynced();
        segment.txn_index.append(&txn)?;
    }
    state.complete_txn(completed);
    Ok(())
}
