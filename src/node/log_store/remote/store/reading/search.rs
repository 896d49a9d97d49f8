//! Finds a record of a remote segment by its time.

use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;

use super::Reader;
use crate::RemoteSegment;
use crate::store::{ReadRequest, RemoteRead, blocking, damaged};
use kavka_buckets::StoreResult;
use kavka_io::disk::FileSlice;
use kavka_log::{TimestampAndOffset, search_batch};
use kavka_record::effort::Allowance;
use kavka_record::{BatchHeader, RECORD_BATCH_OVERHEAD, RecordError};

/// The first read is small, because the record is usually near. Each further one is twice as large.
const FIRST_READ_BYTES: usize = 16 << 10;
const READ_BYTES_MAX: usize = 1 << 20;

impl Reader {
    /// Returns the first record within `offsets` that is at least as new as `timestamp_ms`. The time index
    /// says where to begin.
    pub(crate) async fn search(
        self: &Arc<Self>,
        segment: &Arc<RemoteSegment>,
        offsets: Range<i64>,
        timestamp_ms: i64,
    ) -> StoreResult<Option<TimestampAndOffset>> {
        let indexed = poll_fn(|context| self.poll_indexes(segment, context.waker()))
            .await?
            .before_time(timestamp_ms);
        let mut request = ReadRequest {
            segment,
            offsets: offsets.start.max(indexed.unwrap_or(segment.offsets.start))..offsets.end,
            max_bytes: FIRST_READ_BYTES,
            min_one_batch: true,
            next: None,
        };
        loop {
            let read = poll_fn(|context| self.poll_read(&request, context.waker())).await?;
            let RemoteRead::Records {
                slice, next_offset, ..
            } = read
            else {
                return Ok(None);
            };
            let search = move || {
                search_slice(&slice, timestamp_ms, offsets.start).map_err(|error| damaged(error.to_string()))
            };
            if let Some(found) = blocking(search).await? {
                return Ok((found.offset < offsets.end).then_some(found));
            }
            request.offsets.start = next_offset;
            request.max_bytes = (2 * request.max_bytes).min(READ_BYTES_MAX);
        }
    }
}

fn search_slice(
    slice: &FileSlice,
    timestamp_ms: i64,
    min_offset: i64,
) -> Result<Option<TimestampAndOffset>, RecordError> {
    let read = |position, length| {
        let mut bytes = vec![0; length];
        let count = slice.file.read_at(&mut bytes, position).unwrap_or(0);
        bytes.truncate(count);
        bytes
    };
    let mut position = slice.position;
    while position < slice.position + slice.length as u64 {
        let header = BatchHeader::parse(&read(position, RECORD_BATCH_OVERHEAD))?;
        if header.max_timestamp >= timestamp_ms {
            let batch = read(position, header.size_in_bytes());
            let found = search_batch(&header, &batch, timestamp_ms, min_offset, &Allowance::unlimited())?;
            if found.is_some() {
                return Ok(found);
            }
        }
        position += header.size_in_bytes() as u64;
    }
    Ok(None)
}
