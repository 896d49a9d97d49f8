//! Fetch below the local log start, and the offsets and times of remote records.
//!
//! A fetch never waits here. It takes what the cache has, and is woken when a download has ended. So its
//! local partitions are answered without the remote ones.

use std::ops::Range;
use std::sync::Arc;
use std::task::{Poll, Waker, ready};
use std::time::Duration;

use indexmap::IndexMap;

use super::metrics::TierMeter;
use super::{NO_CATALOG, TierError, Tiering, warn_of_failure};
use crate::partition::ReadLimits;
use crate::{OffsetResult, OffsetSpec, PartitionKey};
use kavka_buckets::StoreError;
use kavka_concepts::node_report::StoreRequest;
use kavka_io::disk::FileSlice;
use kavka_log::leader_epoch_cache::EpochEntry;
use kavka_log::{AbortedTransaction, AbortedTxn, FetchIsolation, TimestampAndOffset, UnifiedLog};
use kavka_remote::catalog::{Piece, RemoteLog};
use kavka_remote::store::{ReadRequest, RemoteRead};

/// For this long after the start, a missing catalog is no reason for a warning.
const START_PATIENCE_MS: i64 = 30_000;
/// With more waiting searches than this, the oldest one loses its progress.
const ABORT_SEARCHES_MAX: usize = 1024;

pub(crate) enum RemoteFetch {
    Records(FileSlice, Option<Vec<AbortedTransaction>>),
    /// The response has no room, the quota is used up, or the records are not visible yet.
    Nothing,
    Downloading,
    /// The client has to try again. The cause has been logged.
    Failed,
    /// Like `Failed`, but the store says that it does not have the records.
    Lost,
}

/// The searches for aborted transactions that wait for a download: the key is the partition, its last epoch
/// and the fetched offsets, and the value is what the search has found and the offset at which it goes on.
/// A search that began anew at each poll might never end, because the cache may be too small for all the
/// indexes that it needs.
pub(super) type AbortSearches =
    IndexMap<(PartitionKey, Option<i32>, Range<i64>), (Vec<AbortedTransaction>, i64)>;

/// One partition's remote part, as its log knows it.
struct RemotePart<'a> {
    tiering: &'a Tiering,
    key: PartitionKey,
    log: &'a UnifiedLog,
    remote: Arc<RemoteLog>,
    epochs: Vec<EpochEntry>,
}

impl Tiering {
    fn part_of<'a>(&'a self, key: PartitionKey, log: &'a UnifiedLog) -> Result<RemotePart<'a>, TierError> {
        let remote = self.catalogs.log(key).ok_or(NO_CATALOG)?;
        Ok(RemotePart {
            tiering: self,
            key,
            log,
            remote,
            epochs: log.epoch_entries(),
        })
    }

    /// How long a fetch that has nothing else waits for a download, even if its own wait is shorter.
    pub(crate) fn download_wait(&self) -> Duration {
        let wait_ms: i32 = self
            .parts
            .config
            .load()
            .get("remote.fetch.max.wait.ms")
            .unwrap_or(0);
        Duration::from_millis(wait_ms.unsigned_abs().into())
    }

    pub(crate) fn fetch(
        &self,
        (key, log): (PartitionKey, &UnifiedLog),
        offset: i64,
        isolation: FetchIsolation,
        limits: ReadLimits,
        waker: &Waker,
    ) -> RemoteFetch {
        let (name, now_ms) = (log.topic_partition(), self.parts.clock.monotonic_ms());
        let has_no_room = limits.max_bytes == 0 && !limits.min_one_batch;
        if has_no_room || self.fetch_quota.lock().is_exceeded(now_ms) {
            return RemoteFetch::Nothing;
        }
        // Each start is without the catalog for a moment, which is no reason for a warning.
        if now_ms < self.began_ms + START_PATIENCE_MS && self.catalogs.log(key).is_none() {
            return RemoteFetch::Failed;
        }
        let polled = match self.part_of(key, log) {
            Ok(part) => part.fetch(offset, isolation, limits, waker),
            Err(error) => Poll::Ready(Err(error)),
        };
        match polled {
            Poll::Pending => RemoteFetch::Downloading,
            Poll::Ready(Ok(fetched)) => {
                if let RemoteFetch::Records(slice, _) = &fetched {
                    self.fetch_quota.lock().record(now_ms, slice.length);
                    self.meters.add(&name.topic, TierMeter::FetchRequests, 1);
                    self.meters
                        .add(&name.topic, TierMeter::FetchBytes, slice.length as u64);
                }
                fetched
            }
            Poll::Ready(Err(error)) => {
                self.meters.add(&name.topic, TierMeter::FetchErrors, 1);
                warn_of_failure(&format!("read offset {offset} of {name}"), &error);
                match error.is_lost_object() {
                    true => RemoteFetch::Lost,
                    false => RemoteFetch::Failed,
                }
            }
        }
    }

    /// The offset after the last record in remote storage. Returns `Some(None)` if there is no remote record,
    /// and `None` until the catalog is known.
    pub(crate) fn remote_end(&self, key: PartitionKey, log: &UnifiedLog) -> Option<Option<i64>> {
        let part = self.part_of(key, log).ok()?;
        let last = part
            .remote
            .pieces(log.log_start_offset()..log.log_end_offset(), &part.epochs)
            .last();
        Some(last.map(|piece| piece.offsets.end))
    }

    /// Looks for a remote record that comes before `local`, which a search of the disk has just found.
    /// Returns `Some(None)` if there is no such record, and `None` if the search fails.
    pub(crate) async fn search(
        &self,
        (key, log): (PartitionKey, &UnifiedLog),
        spec: OffsetSpec,
        local: Option<OffsetResult>,
    ) -> Option<Option<TimestampAndOffset>> {
        // The local log start is read after the search of the disk, so `offsets` includes the segments that
        // were deleted from the disk during that search.
        let mut offsets = log.log_start_offset()..log.local_log_start_offset();
        // The search of the disk has passed over damage. That matters unless it has found its time earlier.
        let local_match = local.filter(|_| matches!(spec, OffsetSpec::Timestamp(_)));
        let searched_end = local_match.map_or(i64::MAX, |found| found.offset);
        offsets.end = self.end_of_search((key, log), offsets.end..searched_end)?;
        let local = local.map(|found| found.timestamp);
        if offsets.is_empty() {
            return Some(None);
        }
        let search = async { self.part_of(key, log)?.search(offsets, spec, local).await };
        let patience = self.duration_setting("remote.list.offsets.request.timeout.ms");
        let found = tokio::time::timeout(patience, search).await;
        let found = found.unwrap_or(Err(TierError::NotYet("the store is too slow")));
        if let Err(error) = &found {
            warn_of_failure(&format!("search {}", log.topic_partition()), error);
        }
        found.ok()
    }
}

impl RemotePart<'_> {
    fn fetch(
        &self,
        mut offset: i64,
        isolation: FetchIsolation,
        limits: ReadLimits,
        waker: &Waker,
    ) -> Poll<Result<RemoteFetch, TierError>> {
        let is_read_committed = isolation == FetchIsolation::TxnCommitted;
        let visible_end = self.log.visible_end(isolation);
        while offset < visible_end {
            let Some(piece) = self.remote.piece_at(offset, &self.epochs) else {
                return Poll::Ready(self.after_gap(offset, isolation, limits));
            };
            // The store reads ahead into the segment that follows, unless the disk has those records.
            let next = self.remote.piece_at(piece.offsets.end, &self.epochs);
            let next = next.filter(|next| next.offsets.start < self.log.local_log_start_offset());
            let request = ReadRequest {
                segment: &piece.segment,
                offsets: offset..piece.offsets.end.min(visible_end),
                max_bytes: limits.max_bytes,
                min_one_batch: limits.min_one_batch,
                next: next.as_ref().map(|next| &next.segment),
            };
            let read = ready!(self.tiering.parts.store.poll_read(&request, waker));
            match read.map_err(|error| self.note_failure(&piece, error))? {
                RemoteRead::Records {
                    slice,
                    next_offset,
                    has_transactions,
                } => {
                    let aborted = match is_read_committed && has_transactions {
                        true => ready!(self.aborted(offset..next_offset, waker))?,
                        false => Vec::new(),
                    };
                    self.tiering.note_read(self.key, offset..next_offset);
                    return Poll::Ready(Ok(RemoteFetch::Records(
                        slice,
                        is_read_committed.then_some(aborted),
                    )));
                }
                // The first batch does not fit into the response.
                RemoteRead::TooLarge => break,
                // Compaction has left no record in the rest of this piece.
                RemoteRead::Gap => offset = request.offsets.end,
            }
        }
        Poll::Ready(Ok(RemoteFetch::Nothing))
    }

    /// Notes for the broker's report why the beginning of `piece` could not be read.
    fn note_failure(&self, piece: &Piece, error: StoreError) -> TierError {
        let tiering = self.tiering;
        if error.is_loss() {
            let offsets = piece.segment.offsets.start..piece.offsets.end;
            // `note_read` forgets the loss when a read gets one of the `failed` offsets. Say that a segment
            // begins at 100, and a read at 150 fails. If its object is missing, any read from 100 on shows
            // that it is back. If the object is damaged, a read must get 150.
            let failed = match error {
                StoreError::Missing(_) => offsets.clone(),
                _ => piece.offsets.start..piece.offsets.start + 1,
            };
            tiering.note_loss(self.key, offsets, failed, error.to_string());
        } else {
            // A read can fail although its downloads succeed, as it does without the key of the objects.
            tiering
                .parts
                .store
                .failures()
                .note(StoreRequest::Read, Some(&error));
        }
        error.into()
    }

    /// Answers for an offset that no piece holds. Below the local log start that is a loss. Otherwise a gap
    /// that compaction has left has led the fetch into the local segments, and those are read.
    fn after_gap(
        &self,
        offset: i64,
        isolation: FetchIsolation,
        limits: ReadLimits,
    ) -> Result<RemoteFetch, TierError> {
        let local_start = self.log.local_log_start_offset();
        if offset < local_start {
            let next = self.remote.pieces(offset..local_start, &self.epochs).next();
            let end = next.map_or(local_start, |piece| piece.offsets.start);
            self.tiering.note_loss(
                self.key,
                offset..end,
                offset..end,
                TierError::NoSegment.to_string(),
            );
            return Err(TierError::NoSegment);
        }
        let mut found = self
            .log
            .read(offset, limits.max_bytes, isolation, limits.min_one_batch)?;
        match found.slices.pop() {
            Some(slice) if !found.first_entry_incomplete => {
                Ok(RemoteFetch::Records(slice, found.aborted_transactions))
            }
            _ => Ok(RemoteFetch::Nothing),
        }
    }

    /// Returns the aborted transactions that overlap `offsets`. An abort is recorded in the segment of its
    /// marker, which may be many segments later, or local. So this walks on, piece by piece, from the first
    /// offset.
    fn aborted(
        &self,
        offsets: Range<i64>,
        waker: &Waker,
    ) -> Poll<Result<Vec<AbortedTransaction>, TierError>> {
        let searches = &self.tiering.abort_searches;
        let key = (
            self.key,
            self.epochs.last().map(|entry| entry.epoch),
            offsets.clone(),
        );
        let begun = searches.lock().shift_remove(&key);
        let (mut found, mut position) = begun.unwrap_or((Vec::new(), offsets.start));
        loop {
            let piece = self.remote.piece_at(position, &self.epochs);
            // The disk may have lost the markers of damaged records, and has lost those of a gap.
            let may_lack_markers = position < offsets.end || self.log.damage_from(position).is_some();
            let prefers_store = may_lack_markers && piece.is_some();
            if position >= self.log.local_log_start_offset() && !prefers_store {
                let (first_local, local) = self.log.locally_aborted(offsets.clone(), position)?;
                // The disk has the markers from `first_local` on. That lies above `position` if retention has
                // just deleted a local segment, and then the store is asked.
                if first_local <= position {
                    add_aborted(&mut found, &local, position..i64::MAX, offsets.end);
                    break;
                }
            }
            let piece = piece.ok_or(TierError::NoSegment)?;
            let polled = self.tiering.parts.store.poll_aborted(&piece.segment, waker);
            let Poll::Ready(all) = polled.map_err(|error| self.note_failure(&piece, error))? else {
                // The index is being downloaded, so the search is put aside until the next poll.
                let mut searches = searches.lock();
                if searches.len() >= ABORT_SEARCHES_MAX {
                    searches.shift_remove_index(0);
                }
                searches.insert(key, (found, position));
                return Poll::Pending;
            };
            position = piece.offsets.end;
            let is_complete = add_aborted(&mut found, &all, piece.offsets, offsets.end);
            if is_complete {
                break;
            }
        }
        Poll::Ready(Ok(found))
    }

    /// `local` is the timestamp that was found on disk.
    async fn search(
        &self,
        offsets: Range<i64>,
        spec: OffsetSpec,
        local: Option<i64>,
    ) -> Result<Option<TimestampAndOffset>, TierError> {
        let mut pieces = Vec::from_iter(self.remote.pieces(offsets.clone(), &self.epochs));
        let count: i64 = pieces
            .iter()
            .map(|piece| piece.offsets.end - piece.offsets.start)
            .sum();
        // The pieces must cover all offsets, or the search could miss the record.
        if count < offsets.end - offsets.start {
            return Err(TierError::NoSegment);
        }
        // Without a wanted time the search is for the largest timestamp, and begins in the segment with it.
        let wanted = match spec {
            OffsetSpec::Timestamp(timestamp) => Some(timestamp),
            _ => None,
        };
        // A piece counts only if it reaches the wanted time, or else the largest timestamp on disk.
        if let Some(least) = wanted.or(local) {
            pieces.retain(|piece| piece.segment.max_timestamp_ms >= least);
        }
        if wanted.is_none() {
            pieces.sort_by_key(|piece| std::cmp::Reverse(piece.segment.max_timestamp_ms));
        }
        for piece in pieces {
            let timestamp = wanted.unwrap_or(piece.segment.max_timestamp_ms);
            let store = &self.tiering.parts.store;
            let searched = store
                .search(&piece.segment, piece.offsets.clone(), timestamp)
                .await;
            if let Some(found) = searched.map_err(|error| self.note_failure(&piece, error))? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}

/// Adds to `found` the transactions that began below `end_offset` and whose markers lie in `markers`. Returns
/// true if no later marker can end such a transaction.
fn add_aborted(
    found: &mut Vec<AbortedTransaction>,
    all: &[AbortedTxn],
    markers: Range<i64>,
    end_offset: i64,
) -> bool {
    for txn in all.iter().filter(|txn| markers.contains(&txn.last_offset)) {
        if txn.first_offset < end_offset {
            found.push(txn.as_aborted_transaction());
        }
        if txn.last_stable_offset >= end_offset {
            return true;
        }
    }
    false
}
