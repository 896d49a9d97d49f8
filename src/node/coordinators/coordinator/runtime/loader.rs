//! Replays a partition's log into its shard, which is the coordinator's state machine for that partition.

use bytes::Bytes;

use super::log::{PartitionLog, error_code};
use super::shard::CoordinatorShard;
use kavka_concepts::TopicPartition;
use kavka_protocol::{ErrorCode, WireError};
use kavka_record::control_record::{ControlRecordType, end_transaction_marker_of};
use kavka_record::reader::{DECODED_SIZE_MAX, RecordReader};
use kavka_record::{BatchHeader, Batches, InvalidRecord, RECORD_BATCH_OVERHEAD, RecordError, parse_record};
use kavka_telemetry::warn;

/// The producer id that a shard is given for a record outside transactions.
const NO_TRANSACTION: i64 = -1;

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("reading the log: {0}")]
    Log(ErrorCode),
    #[error("a batch does not decode: {0}")]
    Batch(#[from] RecordError),
    #[error("the record at offset {offset} does not decode: {error}")]
    Record { offset: i64, error: WireError },
    #[error("the record at offset {0} has no key")]
    NoKey(i64),
    #[error("stopped")]
    Stopped,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoadResult {
    /// Offset after the last record of the log.
    pub end_offset: i64,
    pub high_watermark: i64,
    pub records: u64,
}

/// Replays the log to its end, including uncommitted records. It blocks on the disk.
pub fn load<S: CoordinatorShard>(
    shard: &mut S,
    log: &dyn PartitionLog,
    topic_partition: &TopicPartition,
    buffer_bytes: usize,
    is_stopped: &dyn Fn() -> bool,
) -> Result<LoadResult, LoadError> {
    let offsets = || {
        log.leader_offsets(topic_partition)
            .map_err(|error| LoadError::Log(error_code(&error)))
    };
    let mut loaded = LoadResult {
        end_offset: offsets()?.log_start_offset,
        high_watermark: 0,
        records: 0,
    };
    loop {
        if is_stopped() {
            return Err(LoadError::Stopped);
        }
        let bytes = log
            .read(topic_partition, loaded.end_offset, buffer_bytes)
            .map_err(|error| LoadError::Log(error_code(&error)))?;
        if bytes.is_empty() {
            break;
        }
        // The shard remembers how to undo each record above the committed offset. It is told the high
        // watermark before the replay, so that it does not do that for the whole log.
        shard.commit(offsets()?.high_watermark);
        for batch in Batches::of_bytes(&bytes) {
            let (header, batch) = match batch {
                Ok(batch) => batch,
                // The buffer ends within a batch that the next read will begin with.
                Err(RecordError::Torn { position, .. }) if position > 0 => break,
                Err(error) => return Err(error.into()),
            };
            if header.is_control() {
                replay_control_batch(shard, &header, &batch)?;
            } else {
                shard.set_batch_time(header.max_timestamp);
                loaded.records += replay_data_batch(shard, &header, &batch)?;
            }
            loaded.end_offset = header.next_offset();
        }
    }
    loaded.high_watermark = offsets()?.high_watermark.min(loaded.end_offset);
    shard.commit(loaded.high_watermark);
    Ok(loaded)
}

fn replay_control_batch<S: CoordinatorShard>(
    shard: &mut S,
    header: &BatchHeader,
    batch: &Bytes,
) -> Result<(), LoadError> {
    if let Some(marker) = end_transaction_marker_of(batch)? {
        let committed = marker.control_type == ControlRecordType::Commit;
        shard.replay_end_transaction_marker(header.base_offset, header.producer_id, committed);
    }
    Ok(())
}

/// Returns the number of records.
fn replay_data_batch<S: CoordinatorShard>(
    shard: &mut S,
    header: &BatchHeader,
    batch: &Bytes,
) -> Result<u64, LoadError> {
    let producer_id = if header.is_transactional() {
        header.producer_id
    } else {
        NO_TRANSACTION
    };
    let can_parse_in_place = header.magic >= 2 && !header.is_compressed() && header.records_count >= 0;
    if !can_parse_in_place {
        return replay_with_reader(shard, batch, producer_id);
    }
    // There can be millions of records, so they are parsed in place.
    let mut rest = &batch[RECORD_BATCH_OVERHEAD..];
    for _ in 0..header.records_count {
        let (record, size) = parse_record(rest).map_err(RecordError::from)?;
        rest = &rest[size..];
        let offset = header.base_offset.wrapping_add(i64::from(record.offset_delta));
        let key = record.key.ok_or(LoadError::NoKey(offset))?;
        // `replay_raw` is the shard's fast path, which returns false for a record that must be decoded.
        if !shard.replay_raw(offset, producer_id, key, record.value) {
            let value = record.value.map(|value| batch.slice_ref(value));
            decode_and_replay(shard, offset, producer_id, batch.slice_ref(key), value)?;
        }
    }
    if header.records_count > 0 && !rest.is_empty() {
        return Err(RecordError::from(InvalidRecord::RecordsRemaining).into());
    }
    Ok(u64::from(header.records_count.unsigned_abs()))
}

/// The slower path for batches that are compressed, of an old format, or have a negative record count.
fn replay_with_reader<S: CoordinatorShard>(
    shard: &mut S,
    batch: &Bytes,
    producer_id: i64,
) -> Result<u64, LoadError> {
    let mut count = 0;
    let mut reader = RecordReader::new(batch)?;
    while let Some(record) = reader.next_record()? {
        let record = record.keep_whole(DECODED_SIZE_MAX)?;
        let offset = record.offset;
        let key = record.key.ok_or(LoadError::NoKey(offset))?;
        if !shard.replay_raw(offset, producer_id, &key, record.value.as_deref()) {
            decode_and_replay(shard, offset, producer_id, key, record.value)?;
        }
        count += 1;
    }
    Ok(count)
}

fn decode_and_replay<S: CoordinatorShard>(
    shard: &mut S,
    offset: i64,
    producer_id: i64,
    key: Bytes,
    value: Option<Bytes>,
) -> Result<(), LoadError> {
    match S::decode(key, value) {
        Ok(Some(record)) => shard.replay(offset, producer_id, record),
        // A newer version wrote the record. Kafka skips it too.
        Ok(None) => warn!(offset, "ignoring a record of an unknown type"),
        Err(error) => return Err(LoadError::Record { offset, error }),
    }
    Ok(())
}
