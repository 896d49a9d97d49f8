//! Reads a partition's log for a share group: the headers of batches, and single batches in full.
//!
//! All of this is file work, so the callers run it through the `DiskGate`, which keeps a stalled disk from
//! blocking the workers. After each read, the slice's `guard` tells whether the log was truncated meanwhile,
//! in which case the bytes may be those of other records.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Wake, Waker};

use bytes::Bytes;

use super::share_partition::SharePartition;
use super::window::BatchSpan;
use kavka_io::disk::FileSlice;
use kavka_log::{AbortedTransaction, BatchScanner, FetchIsolation, HEADER_READ_BYTES, LogError, ScanError};
use kavka_protocol::ErrorCode;
use kavka_record::{BatchHeader, RecordError, crc_is_valid};
use kavka_replica::{FetchParams, FetchPartition, PartitionRead, ReadLimits, ReplicaError};

/// One read covers this much, or one larger batch. It bounds the search for aborted transactions.
pub(super) const READ_BYTES: usize = 1024 * 1024;

pub(super) fn error_code(error: &ReplicaError) -> ErrorCode {
    match error {
        ReplicaError::Log(LogError::CorruptRecord { .. }) => ErrorCode::CorruptMessage,
        error => kavka_coordinator::runtime::error_code(error),
    }
}

/// `read_log` passes the partition as a waker, which is woken when a download from remote storage has ended.
impl Wake for SharePartition {
    fn wake(self: Arc<Self>) {
        self.state.lock().wake_longest_waiter();
    }
}

impl SharePartition {
    pub(super) fn read_log(
        self: &Arc<Self>,
        offset: i64,
        max_bytes: usize,
        isolation: FetchIsolation,
    ) -> Result<PartitionRead, ErrorCode> {
        let params = FetchParams {
            replica_id: FetchParams::ORDINARY_CONSUMER_ID,
            replica_epoch: -1,
            max_wait_ms: 0,
            min_bytes: 0,
            max_bytes,
            isolation,
            allow_follower: false,
            may_be_withheld: false,
            hides_fillers: false,
            rack: None,
        };
        let request = FetchPartition {
            fetch_offset: offset,
            log_start_offset: -1,
            max_bytes: i32::MAX,
            current_leader_epoch: Some(self.leader_epoch),
            last_fetched_epoch: None,
        };
        let limits = ReadLimits {
            max_bytes,
            min_one_batch: true,
        };
        // Only the fetch of a follower uses this flag, so either value would do.
        let is_first_read = true;
        let waker = Waker::from(self.clone());
        let read = self
            .partition
            .fetch_records(&params, &request, limits, is_first_read, Some(&waker));
        read.map_err(|error| error_code(&error))
    }

    /// Returns `None` if the log has nothing to show from `offset` on, and REPLICA_NOT_AVAILABLE while remote
    /// storage has not delivered.
    pub(super) fn batches_from(
        self: &Arc<Self>,
        offset: i64,
        isolation: FetchIsolation,
    ) -> Result<Option<Batches>, ErrorCode> {
        let PartitionRead {
            mut data, is_at_end, ..
        } = self.read_log(offset, READ_BYTES, isolation)?;
        let Some(slice) = data.records.pop() else {
            // A read from remote storage is empty until its download has ended.
            return if is_at_end {
                Ok(None)
            } else {
                Err(ErrorCode::ReplicaNotAvailable)
            };
        };
        let mut aborted = data.aborted_transactions.unwrap_or_default();
        aborted.sort_unstable_by_key(|aborted| std::cmp::Reverse(aborted.first_offset));
        let bytes = slice.position..slice.position + slice.length as u64;
        Ok(Some(Batches {
            scanner: BatchScanner::new(slice.file.clone(), bytes, HEADER_READ_BYTES),
            slice,
            // The watermark is read after the records, so it is above all of them.
            offsets: offset..self.partition.log().high_watermark(),
            is_first: true,
            aborted,
            aborting: BTreeSet::new(),
        }))
    }
}

pub(super) struct LogBatch {
    pub header: BatchHeader,
    pub span: BatchSpan,
    pub slice: FileSlice,
}

impl LogBatch {
    pub(super) fn read(&self) -> Result<Bytes, ErrorCode> {
        let mut bytes = vec![0; self.slice.length];
        let read = self.slice.file.read_at(&mut bytes, self.slice.position);
        self.slice
            .guard
            .check()
            .map_err(|_| ErrorCode::NotLeaderOrFollower)?;
        match read {
            Ok(length) if length == bytes.len() => Ok(bytes.into()),
            _ => Err(ErrorCode::KafkaStorageError),
        }
    }
}

/// Walks over the headers of consecutive batches.
pub(super) struct Batches {
    slice: FileSlice,
    scanner: BatchScanner,
    /// The next batch must end within these.
    offsets: Range<i64>,
    is_first: bool,
    /// The aborted transactions that begin later, the nearest last.
    aborted: Vec<AbortedTransaction>,
    /// The producers whose open transaction will be aborted.
    aborting: BTreeSet<i64>,
}

impl Batches {
    /// Trouble after the first batch only ends the walk. The next read begins there, and reports it.
    pub(super) fn next(&mut self) -> Result<Option<LogBatch>, ErrorCode> {
        let is_first = std::mem::take(&mut self.is_first);
        let (position, found) = (self.scanner.position(), self.scanner.next_header());
        self.slice
            .guard
            .check()
            .map_err(|_| ErrorCode::NotLeaderOrFollower)?;
        let trouble = |code: ErrorCode| if is_first { Err(code) } else { Ok(None) };
        let header = match found {
            Ok(Some(batch)) => batch.header,
            Ok(None) | Err(ScanError::Record(RecordError::Torn { .. })) => return Ok(None),
            Err(ScanError::Io(_)) => return trouble(ErrorCode::KafkaStorageError),
            Err(_) => return trouble(ErrorCode::CorruptMessage),
        };
        // No checksum covers the base offset. If damage has raised it, the records before it would seem
        // compacted away, and be skipped. So a batch that ends outside `offsets` counts as damage.
        if !self.offsets.contains(&header.last_offset()) {
            return trouble(ErrorCode::CorruptMessage);
        }
        let first = self.first_offset_of(&header, is_first);
        self.offsets.start = header.next_offset();
        self.follow_transactions(&header);
        let is_aborted = header.is_transactional() && self.aborting.contains(&header.producer_id);
        let has_no_data = header.is_control() || header.records_count == 0;
        let span = BatchSpan {
            offsets: first..header.next_offset(),
            is_deliverable: !is_aborted && !has_no_data,
        };
        let slice = FileSlice {
            position,
            length: header.size_in_bytes(),
            ..self.slice.clone()
        };
        let batch = LogBatch { header, span, slice };
        // A control batch or an empty one is never delivered, so no client checks its checksum. That is done
        // here, or a batch that damage has made look like one would be skipped unnoticed.
        if has_no_data && !crc_is_valid(&batch.read()?) {
            return trouble(ErrorCode::CorruptMessage);
        }
        Ok(Some(batch))
    }

    /// Only the first batch may begin below `offsets`, because the read may have begun in its middle.
    fn first_offset_of(&self, header: &BatchHeader, is_first: bool) -> i64 {
        if header.magic < 2 && header.is_compressed() {
            // Such a message names only its last offset, so it counts from where the walk stands.
            self.offsets.start
        } else if is_first {
            header.base_offset.min(header.last_offset())
        } else {
            header.base_offset.clamp(self.offsets.start, header.last_offset())
        }
    }

    /// Keeps a producer in `aborting` from the start of its aborted transaction to its marker. This must be
    /// called for every batch, in order.
    fn follow_transactions(&mut self, header: &BatchHeader) {
        while let Some(begun) = self
            .aborted
            .pop_if(|next| next.first_offset <= header.last_offset())
        {
            self.aborting.insert(begun.producer_id);
        }
        if header.is_control() {
            self.aborting.remove(&header.producer_id);
        }
    }
}
