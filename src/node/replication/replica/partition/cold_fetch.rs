//! Reads a partition for a Fetch on a thread that must not wait for the disk.
//!
//! A consumer that needs cold records waits for them on the blocking pool. A follower must not, because its
//! fetch also serves other partitions, whose producers would wait with it. So its fetch skips the partition,
//! and is woken when the records have been read ahead into the page cache.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::read::ReadMode;
use super::{Partition, PartitionRead, ReadLimits};
use crate::log_dirs::disk_gate::DiskGate;
use crate::{FetchParams, FetchPartition, ReplicaError};
use kavka_log::FetchIsolation;

/// These stand in place of the offset from which records were last read ahead.
pub(super) const NOT_READ_AHEAD: i64 = -1;
const READING_AHEAD: i64 = -2;

impl Partition {
    /// Like `fetch_records`. With `None`, nothing has happened, and the fetch has to run where it may wait.
    pub(crate) fn fetch_at_once(
        self: &Arc<Self>,
        gate: &DiskGate,
        params: &FetchParams,
        request: &FetchPartition,
        limits: ReadLimits,
        is_first_read: bool,
    ) -> Option<Result<PartitionRead, ReplicaError>> {
        let fetch = |mode| {
            self.fetch_in_mode(params, request, limits, is_first_read, mode)
                .transpose()
        };
        if !params.is_from_follower() {
            return fetch(ReadMode::Cached);
        }
        let (log, offset) = (self.log.load(), request.fetch_offset);
        let max_bytes = usize::try_from(request.max_bytes)
            .unwrap_or(0)
            .min(params.max_bytes);
        // Only a follower that is catching up is worth the question whether its records are cached too.
        let is_cold = offset < log.high_watermark() && log.is_cold(offset, max_bytes, FetchIsolation::LogEnd);
        if !is_cold && let Some(read) = fetch(ReadMode::Cached) {
            return Some(read);
        }
        let has_records = (log.local_log_start_offset()..log.log_end_offset()).contains(&offset);
        // If records are cold again after they were read ahead, the follower waits, so that it gets on.
        if !has_records || self.read_ahead_from.load(Relaxed) == offset {
            return None;
        }
        if self.read_ahead_from.swap(READING_AHEAD, Relaxed) != READING_AHEAD {
            let (partition, turn) = (self.clone(), gate.turn_to_read_ahead(log.parent_path()));
            let work = move || {
                // A read checks cold records, which loads them. The fetch meets its errors too.
                let _ = partition
                    .log()
                    .read(offset, max_bytes, FetchIsolation::LogEnd, true);
                partition.read_ahead_from.store(offset, Relaxed);
                partition.waiters.wake_followers();
            };
            tokio::spawn(async move { turn.await.start(work).await });
        }
        fetch(ReadMode::Skipping)
    }
}
