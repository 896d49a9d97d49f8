//! Recognizes a retried batch whose first copy is only in remote storage.
//!
//! A producer snapshot holds only the last batch of each producer, so the log looks for the four before it in
//! its segments. Local retention may have deleted those, and a new follower never had them.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::{Partition, ReadLimits};
use crate::ReplicaError;
use crate::tiering::{RemoteFetch, Tiering};
use kavka_log::{FetchIsolation, LogAppendInfo, UnifiedLog};
use kavka_record::{BatchHeader, Batches};

/// The connection's next request waits for the search.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);
const SEARCH_BYTES_MAX: usize = 64 << 20;
const FIRST_WINDOW_OFFSETS: i64 = 16;
const LIMITS: ReadLimits = ReadLimits {
    max_bytes: 256 << 10,
    min_one_batch: true,
};

impl Partition {
    /// Takes a batch that the log has refused as out of order, and returns `None` if that refusal stands.
    /// While the store does not answer, the producer is told to try again. All searches of a request share
    /// one `deadline`.
    pub(crate) async fn find_tiered_duplicate(
        &self,
        records: &[u8],
        deadline: &mut Option<Instant>,
    ) -> Option<Result<LogAppendInfo, ReplicaError>> {
        let (tiering, log) = (self.context.tiering.get()?, self.log());
        let batch = BatchHeader::parse(records)
            .ok()
            .filter(|_| log.has_remote_part())?;
        let leader_epoch = self.leader_epoch();
        let deadline = *deadline.get_or_insert_with(|| Instant::now() + SEARCH_TIME_MAX);
        let search = timeout_at(deadline, self.search_store(tiering, &log, &batch));
        let found = search.await.unwrap_or(Err(ReplicaError::RequestTimedOut));
        Some(found.transpose()?.map(|original| {
            self.refused_batches.lock().on_appended((&batch).into());
            log.duplicate_of(&original, leader_epoch)
        }))
    }

    /// Batches can only be walked forwards, so this walks windows of doubling size, from the local log back.
    async fn search_store(
        &self,
        tiering: &Tiering,
        log: &UnifiedLog,
        batch: &BatchHeader,
    ) -> Result<Option<BatchHeader>, ReplicaError> {
        let forgotten_below = log.forgotten_below(batch).unwrap_or(0);
        let mut end = forgotten_below.min(log.local_log_start_offset());
        let (mut window, mut bytes_read) = (FIRST_WINDOW_OFFSETS, 0);
        while end > log.log_start_offset() && bytes_read < SEARCH_BYTES_MAX {
            let start = log.log_start_offset().max(end - window);
            let mut offset = start;
            while offset < end && bytes_read < SEARCH_BYTES_MAX {
                let (bytes, asked) = (self.read_store(tiering, log, offset).await?, offset);
                for (header, _) in Batches::new(&bytes).map_while(Result::ok) {
                    if UnifiedLog::is_retry_of(batch, &header) {
                        return Ok(Some(header));
                    }
                    offset = offset.max(header.next_offset());
                }
                if offset == asked {
                    return Ok(None);
                }
                bytes_read += bytes.len();
            }
            (end, window) = (start, window.saturating_mul(2));
        }
        Ok(None)
    }

    /// Returns no bytes if the store has lost them.
    async fn read_store(
        &self,
        tiering: &Tiering,
        log: &UnifiedLog,
        offset: i64,
    ) -> Result<Vec<u8>, ReplicaError> {
        let fetched = poll_fn(|context| {
            let isolation = FetchIsolation::HighWatermark;
            match tiering.fetch((self.id.key(), log), offset, isolation, LIMITS, context.waker()) {
                RemoteFetch::Downloading => Poll::Pending,
                fetched => Poll::Ready(fetched),
            }
        });
        match fetched.await {
            RemoteFetch::Records(slice, _) => {
                let mut bytes = vec![0; slice.length];
                let length = slice.file.read_at(&mut bytes, slice.position);
                bytes.truncate(length.map_err(|_| ReplicaError::RequestTimedOut)?);
                Ok(bytes)
            }
            RemoteFetch::Lost => Ok(Vec::new()),
            _ => Err(ReplicaError::RequestTimedOut),
        }
    }
}
