//! Reads a closed segment for its copy to remote storage.
//!
//! That copy will be the only one, so nothing is taken on trust. Each batch must pass its checksum, the two
//! indexes are made anew from the batches, and a producer snapshot that is missing or torn is rebuilt.
//! Retention and the cleaner secure the snapshots that they rely on in the same way.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{BufMut, Bytes};

use crate::checkpoint::format_epochs;
use crate::dirs::partition_files::FileKind;
use crate::leader_epoch_cache::{EpochEntry, LeaderEpochCache};
use crate::producer_state::ProducerState;
use crate::producer_state::snapshot::{decode_snapshot, encode_snapshot};
use crate::segment::damage::has_odd_epoch;
use crate::segment::{LogSegment, floor_segment};
use crate::{LogError, UnifiedLog};
use kavka_io::disk::DiskFile;
use kavka_record::{BatchHeader, Batches, LOG_OVERHEAD, NO_TIMESTAMP, crc_is_valid};

/// The segment is read and handed out in pieces of whole batches, of about this size.
const PIECE_BYTES: usize = 1 << 20;

/// The files that go with a segment, in Kafka's formats. Offsets in them count from the segment's first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SegmentIndexes {
    pub offsets: Vec<u8>,
    pub times: Vec<u8>,
    /// The producers at the segment's end.
    pub producer_snapshot: Vec<u8>,
    /// A `leader-epoch-checkpoint` with all epochs up to the segment's end.
    pub leader_epochs: Vec<u8>,
    /// It is empty if no transaction was aborted in the segment.
    pub transactions: Vec<u8>,
}

/// The reader of a closed segment that is being uploaded. It may begin at any batch of the segment.
pub struct SegmentCopy {
    pub offsets: Range<i64>,
    /// The epochs within `offsets`.
    pub epochs: Vec<EpochEntry>,
    pub largest_timestamp_ms: i64,
    /// Its offset index and time index are complete only when the last piece has been read.
    pub indexes: SegmentIndexes,
    log: Arc<UnifiedLog>,
    segment: Arc<LogSegment>,
    file: Arc<dyn DiskFile>,
    /// The log's count of truncations at the start. The copy fails if it changes.
    truncations: u64,
    /// The part of the file that is copied.
    bytes: Range<u64>,
    /// Where the next piece begins, in the file and in the log.
    position: u64,
    next_offset: i64,
    /// The position of the last entry of the offset index.
    indexed_position: u64,
    /// The largest timestamp so far, and the last offset of its batch.
    max_timestamp_ms: i64,
    offset_of_max_timestamp: i64,
    /// The timestamp of the last entry of the time index.
    indexed_timestamp_ms: i64,
    is_examined: bool,
}

impl UnifiedLog {
    /// Begins with the batch that holds `offset`. Returns `None` unless that lies in a closed segment which
    /// ends at or below the last stable offset.
    pub fn open_copy(self: &Arc<Self>, offset: i64) -> Result<Option<SegmentCopy>, LogError> {
        self.log_dir().check_online()?;
        // This lock keeps segments from leaving the log.
        let _removal = self.removal.lock();
        let segments = self.segments();
        let Some(index) = floor_segment(&segments, offset) else {
            return Ok(None);
        };
        let (segment, end) = match segments.get(index + 1) {
            Some(next) if next.base_offset() <= self.last_stable_offset() => {
                (&segments[index], next.base_offset())
            }
            _ => return Ok(None),
        };
        let damage = self.damaged_ranges();
        if damage
            .iter()
            .any(|range| range.offsets.start < end && range.offsets.end > offset)
        {
            return Err(self.damaged_copy(offset));
        }
        let failed = |error: std::io::Error| self.read_error(segment, error.into());
        let first = self.after_read(segment, segment.translate_offset(offset))?;
        // `offset` may lie within its batch, or in a gap before it.
        let start = first
            .as_ref()
            .map_or(offset, |batch| batch.header.base_offset.min(offset));
        let (all_epochs, own_epochs) = self.epochs_for_copy(start..end, offset)?;
        // The background thread rebuilds broken indexes. Until then there is no copy.
        if segment.has_unusable_indexes() || !segment.txn_index.check().map_err(failed)? {
            segment.mark_indexes_unusable();
            self.log_dir().deferred.maintain_soon(&self.weak);
            return Ok(None);
        }
        let aborted = segment.txn_index.all().map_err(failed)?;
        let aborted = aborted.iter().filter(|txn| txn.last_offset >= start);
        let position = first.map_or(segment.size(), |batch| batch.position);
        // The planner notices a misdated largest timestamp, but not misdated records after a right one.
        let retention_ms = self.setting(|config| config.retention_ms);
        let largest_timestamp_ms = match segment.largest_timestamp().map_err(failed)? {
            largest if crate::is_misdated(largest, retention_ms) => largest,
            _ => segment.newest_record_ms(retention_ms).map_err(failed)?,
        };
        Ok(Some(SegmentCopy {
            offsets: start..end,
            epochs: own_epochs.entries().to_vec(),
            largest_timestamp_ms,
            indexes: SegmentIndexes {
                producer_snapshot: self.producer_snapshot_at(&segments[..=index], end)?,
                leader_epochs: format_epochs(all_epochs.entries()).into_bytes(),
                transactions: aborted.flat_map(|txn| txn.encode()).collect(),
                ..SegmentIndexes::default()
            },
            log: self.clone(),
            segment: segment.clone(),
            file: segment.file().map_err(failed)?,
            truncations: self.truncations(),
            bytes: position..segment.size(),
            position,
            next_offset: start,
            indexed_position: position,
            max_timestamp_ms: NO_TIMESTAMP,
            offset_of_max_timestamp: start,
            is_examined: false,
            indexed_timestamp_ms: NO_TIMESTAMP,
        }))
    }

    /// Returns all epochs up to the end of `offsets`, and those within `offsets`. Fails if `first_wanted`,
    /// the offset that the copy was asked for, has no epoch.
    fn epochs_for_copy(
        &self,
        offsets: Range<i64>,
        first_wanted: i64,
    ) -> Result<(LeaderEpochCache, LeaderEpochCache), LogError> {
        let mut all_epochs = self.epochs.read().clone();
        all_epochs.truncate_from_end(offsets.end);
        let mut own_epochs = all_epochs.clone();
        own_epochs.truncate_from_start(offsets.start);
        if own_epochs.epoch_for_offset(first_wanted).is_none() {
            // Records in the old message formats have no leader epoch. Nor has the gap before the first batch
            // of a replica that was copied from a compacted log.
            let until = self
                .epoch_entries()
                .first()
                .map_or(offsets.end, |first| first.start_offset);
            let reason = format!("the offsets below {until} have no leader epoch; delete the records there");
            return Err(LogError::CorruptRecord { reason });
        }
        Ok((all_epochs, own_epochs))
    }

    /// The producers at `offset`, where `segments` end. The caller holds `removal`.
    pub(super) fn producer_snapshot_at(
        &self,
        segments: &[Arc<LogSegment>],
        offset: i64,
    ) -> Result<Vec<u8>, LogError> {
        let stored = self
            .files
            .disk()
            .read(&self.files.path_of(offset, FileKind::ProducerSnapshot));
        if let Some(stored) = stored.ok().filter(|bytes| decode_snapshot(bytes).is_ok()) {
            return Ok(stored);
        }
        // The state is rebuilt from an earlier snapshot and the batches after it.
        let earlier = self
            .writer
            .lock()
            .producer_state
            .snapshots()
            .range(..offset)
            .copied()
            .collect();
        let context = &self.files.context;
        let expiration_ms = context.producer_id_expiration_ms.load(Ordering::Relaxed);
        let partition = self.topic_partition.clone();
        let mut state = ProducerState::new(partition, expiration_ms, earlier);
        self.files.replay_producers(&mut state, segments, offset)?;
        Ok(encode_snapshot(state.entries()))
    }

    /// Makes the producer snapshot at `offset`, where `segments` end, whole and durable. Once these are
    /// deleted or cleaned, only that snapshot knows the open transactions. The caller holds `removal`.
    pub(super) fn secure_producers(&self, segments: &[Arc<LogSegment>], offset: i64) -> Result<(), LogError> {
        // No reader can see a transaction that is open below the log start.
        if offset <= self.log_start_offset() {
            return Ok(());
        }
        let (files, snapshot) = (&self.files, self.producer_snapshot_at(segments, offset)?);
        let path = files.path_of(offset, FileKind::ProducerSnapshot);
        if !files.disk().read(&path).is_ok_and(|stored| stored == snapshot) {
            files.replace(&path, &snapshot)?;
            self.writer
                .lock()
                .producer_state
                .on_earlier_snapshot_written(offset);
        }
        files.sync_file(&path)?;
        files.sync_folder()
    }

    fn damaged_copy(&self, offset: i64) -> LogError {
        let reason = format!(
            "{} is damaged on disk at or after offset {offset}",
            self.topic_partition
        );
        LogError::CorruptRecord { reason }
    }
}

impl SegmentCopy {
    pub fn size_bytes(&self) -> u64 {
        self.bytes.end - self.bytes.start
    }

    /// Returns the next whole batches, or `None` at the end.
    pub fn next_piece(&mut self) -> Result<Option<Bytes>, LogError> {
        if self.position == self.bytes.end {
            self.index_max_timestamp();
            return Ok(None);
        }
        let piece = self.read_piece()?;
        self.check_epochs(&piece)?;
        let began = self.position;
        self.advance_over_sound_batches(&piece);
        if self.position == began {
            // This makes the damage known, so that another replica takes over and this one is repaired.
            self.examine()?;
            return Err(self.log.damaged_copy(self.next_offset));
        }
        Ok(Some(piece.slice(..(self.position - began) as usize)))
    }

    /// Only an examination can tell whether a batch with an odd epoch is damaged, and one is enough.
    fn check_epochs(&mut self, piece: &Bytes) -> Result<(), LogError> {
        let epochs = LeaderEpochCache::from_entries(self.epochs.iter().copied());
        let mut batches = Batches::of_bytes(piece).map_while(Result::ok);
        if !self.is_examined && batches.any(|(header, _)| has_odd_epoch(&header, &epochs)) {
            self.examine()?;
        }
        match self.log.damage_from(self.next_offset) {
            Some(damage) if damage.start < self.offsets.end => Err(self.log.damaged_copy(damage.start)),
            _ => Ok(()),
        }
    }

    fn examine(&mut self) -> Result<(), LogError> {
        self.is_examined = true;
        let examined = self.log.examine(&self.segment);
        self.log.after_read(&self.segment, examined.map_err(Into::into))
    }

    /// Reads `PIECE_BYTES`, or the first batch in full if that is larger.
    fn read_piece(&self) -> Result<Bytes, LogError> {
        let piece = self.read(PIECE_BYTES)?;
        // A batch's length is in the last 4 bytes of its `LOG_OVERHEAD`, and counts the bytes after that.
        let Some(&[a, b, c, d]) = piece.get(LOG_OVERHEAD - 4..LOG_OVERHEAD) else {
            return Ok(piece);
        };
        let first_size = LOG_OVERHEAD + u32::from_be_bytes([a, b, c, d]) as usize;
        if first_size > piece.len() && first_size as u64 <= self.bytes.end - self.position {
            return self.read(first_size);
        }
        Ok(piece)
    }

    /// Indexes the leading batches that are whole, in order and pass their checksum, and moves past them.
    fn advance_over_sound_batches(&mut self, piece: &Bytes) {
        let interval = self.log.config().index_interval_bytes.max(0) as u64;
        for (header, bytes) in Batches::of_bytes(piece).map_while(Result::ok) {
            let is_in_order = header.base_offset >= self.next_offset
                && (header.base_offset..self.offsets.end).contains(&header.last_offset());
            if !is_in_order || !crc_is_valid(&bytes) {
                break;
            }
            self.index(&header, interval);
            self.position += bytes.len() as u64;
            self.next_offset = header.next_offset();
        }
    }

    fn read(&self, bytes_max: usize) -> Result<Bytes, LogError> {
        let mut bytes = vec![0; bytes_max.min((self.bytes.end - self.position) as usize)];
        let read = self.file.read_at(&mut bytes, self.position);
        if self.log.truncations() != self.truncations || self.log.is_closed() {
            return Err(self.log.closed());
        }
        bytes.truncate(read.map_err(|error| self.log.read_error(&self.segment, error.into()))?);
        Ok(bytes.into())
    }

    fn index(&mut self, header: &BatchHeader, interval_bytes: u64) {
        if header.max_timestamp > self.max_timestamp_ms {
            self.max_timestamp_ms = header.max_timestamp;
            self.offset_of_max_timestamp = header.last_offset();
        }
        if self.position - self.indexed_position > interval_bytes {
            self.indexed_position = self.position;
            self.indexes
                .offsets
                .put_u32((header.last_offset() - self.offsets.start) as u32);
            self.indexes
                .offsets
                .put_u32((self.position - self.bytes.start) as u32);
            self.index_max_timestamp();
        }
    }

    fn index_max_timestamp(&mut self) {
        let (timestamp_ms, offset) = (self.max_timestamp_ms, self.offset_of_max_timestamp);
        if timestamp_ms > self.indexed_timestamp_ms {
            self.indexed_timestamp_ms = timestamp_ms;
            self.indexes.times.put_i64(timestamp_ms);
            self.indexes.times.put_u32((offset - self.offsets.start) as u32);
        }
    }
}
