//! Walks over the records of a range of offsets, with one fetch and one inflated batch in memory.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use super::Place;
use super::session::fetch_alone;
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult};
use kavka_concepts::copy_append::PRODUCER_ID_SHIFT;
use kavka_protocol::ErrorCode;
use kavka_record::reader::DECODED_SIZE_MAX;
use kavka_record::record_batch::check_crc;
use kavka_record::{Batches, Record, RecordError, Records, records_of_bounded};

const FETCH_BYTES: i32 = 1 << 20;
const EMPTY_FETCHES_MAX: u32 = 5;

/// All that a record or a marker has in common with its copy.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Content {
    pub record: Record,
    pub is_marker: bool,
    is_transactional: bool,
    /// The id without its shifts, and the epoch.
    producer: (i64, i16),
}

pub(crate) struct RecordWalk<'a> {
    cluster: &'a Cluster,
    place: &'a Place,
    wanted: Range<i64>,
    is_compacted: bool,
    next_batch_offset: i64,
    fetched: Bytes,
    records: Option<Records>,
}

impl<'a> RecordWalk<'a> {
    pub fn new(cluster: &'a Cluster, place: &'a Place, wanted: Range<i64>, is_compacted: bool) -> Self {
        Self {
            cluster,
            place,
            next_batch_offset: wanted.start,
            wanted,
            is_compacted,
            fetched: Bytes::new(),
            records: None,
        }
    }

    pub async fn next(&mut self) -> ClusterResult<Option<Content>> {
        let (mut empty_fetches, name) = (0, &self.place.name);
        loop {
            let before = self.next_batch_offset;
            let found = self.next_fetched();
            let offset = self.next_batch_offset;
            let found = found.map_err(|error| {
                ClusterError::api(
                    ErrorCode::InvalidRecord,
                    format!("{name} cannot be read near offset {offset}: {error}"),
                )
            })?;
            if found.is_some() || offset >= self.wanted.end {
                return Ok(found);
            }
            empty_fetches = if offset > before { 0 } else { empty_fetches + 1 };
            let bytes_max = if self.wanted.end - offset > 1 {
                FETCH_BYTES
            } else {
                1
            };
            let wait = (self.cluster.settings().request_timeout / 30).min(Duration::from_secs(1));
            let fetched = Box::pin(fetch_alone(self.cluster, self.place, offset, bytes_max, wait)).await?;
            if empty_fetches > EMPTY_FETCHES_MAX {
                // An old broker's compaction can leave a gap at the end of a log.
                let is_gap = self.is_compacted
                    && fetched.batches.is_empty()
                    && fetched.high_watermark >= self.wanted.end;
                return is_gap.then_some(None).ok_or_else(|| {
                    ClusterError::Unanswered(format!("{name} does not serve offset {offset} yet."))
                });
            }
            self.fetched = fetched.batches;
        }
    }

    fn next_fetched(&mut self) -> Result<Option<Content>, RecordError> {
        loop {
            while let Some(records) = &mut self.records
                && let Some(record) = records.next().transpose()?
            {
                let header = records.header();
                if self.wanted.contains(&record.offset) {
                    return Ok(Some(Content {
                        record,
                        is_marker: header.is_control(),
                        is_transactional: header.is_transactional(),
                        producer: (header.producer_id % PRODUCER_ID_SHIFT, header.producer_epoch),
                    }));
                }
            }
            self.records = None;
            let header = match Batches::new(&self.fetched).next() {
                None | Some(Err(RecordError::Torn { .. })) => return Ok(None),
                Some(batch) => batch?.0,
            };
            let batch = self.fetched.split_to(header.size_in_bytes());
            check_crc(&batch)?;
            if self.next_batch_offset < self.wanted.end
                && !crate::batches::is_foreign_control(&header, &batch)
            {
                self.records = Some(records_of_bounded(&batch, DECODED_SIZE_MAX)?);
            }
            self.next_batch_offset = self.next_batch_offset.max(header.next_offset());
        }
    }
}
