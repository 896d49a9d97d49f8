//! Walks over the records of a range of offsets, with one fetch and one inflated batch in memory.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use super::session::fetch_alone;
use super::{Place, silence};
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::PRODUCER_ID_SHIFT;
use kavka_protocol::ErrorCode;
use kavka_record::reader::DECODED_SIZE_MAX;
use kavka_record::{BatchHeader, Batches, Record, RecordError, Records, check_crc, records_of_bounded};

const FETCH_BYTES: i32 = 1 << 20;
/// Each waits twice as long as the one before, because a read from an object store may need that.
const EMPTY_FETCHES_MAX: u32 = 3;

/// All that a record or a marker has in common with its copy.
#[derive(Debug, PartialEq, Eq)]
pub struct Content {
    pub record: Record,
    pub is_marker: bool,
    pub is_transactional: bool,
    /// The id without its shifts, and the epoch.
    pub producer: (i64, i16),
}

pub struct RecordWalk<'a> {
    cluster: &'a Cluster,
    place: &'a Place,
    accepts_gap: bool,
    /// True if the walk has ended at an accepted gap, which no later batch has proven.
    pub has_met_silence: bool,
    decoder: Decoder,
}

/// Finds the wanted records in what was fetched.
struct Decoder {
    wanted: Range<i64>,
    next_batch_offset: i64,
    fetched: Bytes,
    records: Option<Records>,
}

impl Content {
    pub fn at(name: &TopicPartition, batches: Bytes, offset: i64) -> ClusterResult<Option<Self>> {
        Decoder::new(offset..offset + 1, batches).next(name)
    }
}

impl<'a> RecordWalk<'a> {
    /// Unless it `accepts_gap`, the walk fails if the log's last offsets are not served.
    pub fn new(cluster: &'a Cluster, place: &'a Place, wanted: Range<i64>, accepts_gap: bool) -> Self {
        Self {
            cluster,
            place,
            accepts_gap,
            has_met_silence: false,
            decoder: Decoder::new(wanted, Bytes::new()),
        }
    }

    /// `fetched` is the answer to a fetch at the first wanted offset, which the walk then need not make.
    pub fn beginning_with(mut self, fetched: Bytes) -> Self {
        self.decoder.fetched = fetched;
        self
    }

    /// The batch of the record that was just returned.
    pub fn batch(&self) -> Option<&BatchHeader> {
        Some(self.decoder.records.as_ref()?.header())
    }

    pub async fn next(&mut self) -> ClusterResult<Option<Content>> {
        let (name, end) = (&self.place.name, self.decoder.wanted.end);
        let (mut fetches, mut may_be_gap) = (0, false);
        loop {
            let before = self.decoder.next_batch_offset;
            let found = self.decoder.next(name)?;
            let offset = self.decoder.next_batch_offset;
            if found.is_some() || offset >= end || self.has_met_silence {
                return Ok(found);
            }
            if offset > before {
                fetches = 0;
            } else if fetches == EMPTY_FETCHES_MAX {
                self.has_met_silence = may_be_gap && self.accepts_gap;
                return self
                    .has_met_silence
                    .then_some(None)
                    .ok_or_else(|| silence(name, offset));
            }
            let bytes_max = if end - offset > 1 { FETCH_BYTES } else { 1 };
            let wait =
                (self.cluster.settings().request_timeout / 30).min(Duration::from_secs(1)) * (1 << fetches);
            let fetched = Box::pin(fetch_alone(self.cluster, self.place, offset, bytes_max, wait)).await?;
            may_be_gap = fetched.batches.is_empty() && fetched.high_watermark >= end;
            (self.decoder.fetched, fetches) = (fetched.batches, fetches + 1);
        }
    }
}

impl Decoder {
    fn new(wanted: Range<i64>, fetched: Bytes) -> Self {
        Self {
            next_batch_offset: wanted.start,
            wanted,
            fetched,
            records: None,
        }
    }

    fn next(&mut self, name: &TopicPartition) -> ClusterResult<Option<Content>> {
        self.next_fetched().map_err(|error| {
            let text = format!(
                "{name} cannot be read near offset {}: {error}",
                self.next_batch_offset
            );
            ClusterError::api(ErrorCode::InvalidRecord, text)
        })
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
