//! The streaming reader and writer, compared with the code that holds a batch in memory.

use std::io::Write;

use super::*;
use crate::compression::compress;
use crate::effort::{Allowance, Effort};
use crate::writer::{BatchWriter, Written};
use crate::{BatchBuilder, BatchOptions, crc_is_valid, records_of};

const LARGE: usize = GATHERED_SIZE_MAX + 1000;

fn options(compression: Compression) -> BatchOptions {
    BatchOptions {
        compression,
        ..BatchOptions::default()
    }
}

/// Small records, one that is gathered, and ones with a large key, value or header.
fn mixed(compression: Compression) -> Bytes {
    let text = |size: usize| b"abcdefg".repeat(size / 7);
    let (medium, large) = (text(100_000), text(LARGE));
    let mut builder = BatchBuilder::new(options(compression));
    builder.append(5, None, Some(b""), &[]);
    builder.append(7, Some(&large), None, &[(b"a", None), (b"", Some(b"b"))]);
    builder.append(3, Some(b"key"), Some(&medium), &[]);
    builder.append(9, Some(b""), Some(&large.repeat(3)), &[]);
    builder.append(9, None, None, &[(&large, Some(&large))]);
    builder.append(1, Some(b"last"), Some(b"value"), &[(b"c", Some(b""))]);
    builder.build().unwrap()
}

fn with_payload(batch: &[u8], compression: Compression, payload: &[u8]) -> Bytes {
    let header = BatchHeader {
        batch_length: 49 + payload.len() as i32,
        attributes: compression.id().into(),
        ..BatchHeader::parse(batch).unwrap()
    };
    [&header.encode()[..], payload].concat().into()
}

fn streamed(batch: &[u8]) -> Result<Vec<Record>, RecordError> {
    let (mut reader, mut records) = (RecordReader::new(batch)?, Vec::new());
    while let Some(record) = reader.next_record()? {
        records.push(record.keep_whole(usize::MAX)?);
    }
    Ok(records)
}

fn in_memory(batch: &Bytes) -> Result<Vec<Record>, RecordError> {
    records_of(batch)?.collect()
}

fn copied(batch: &[u8], options: BatchOptions, size_max: usize) -> Written {
    let mut writer = BatchWriter::new(options, size_max);
    let mut reader = RecordReader::new(batch).unwrap();
    while let Some(record) = reader.next_record().unwrap() {
        writer.copy(record.offset, record).unwrap();
    }
    writer.finish().unwrap()
}

#[test]
fn records_of_any_size_are_read_and_copied_between_codecs() {
    let plain = mixed(Compression::None);
    let expected = in_memory(&plain).unwrap();
    for (index, source) in Compression::ALL.into_iter().enumerate() {
        let batch = mixed(source);
        assert!(streamed(&batch).unwrap() == expected, "{source}");
        let uncompressed = copied(&batch, options(Compression::None), usize::MAX);
        assert!(uncompressed == Written::Batch(plain.clone()), "{source}");
        let target = Compression::ALL[(index + 1) % 5];
        let Written::Batch(copy) = copied(&batch, options(target), usize::MAX) else {
            panic!("{source} to {target}");
        };
        assert!(
            crc_is_valid(&copy) && in_memory(&copy).unwrap() == expected,
            "{target}"
        );
    }
}

#[test]
fn highest_level_of_zstd_writes_a_stream_with_a_small_window() {
    let options = BatchOptions {
        compression_level: Some(22),
        ..options(Compression::Zstd)
    };
    let plain = mixed(Compression::None);
    let Written::Batch(copy) = copied(&plain, options, usize::MAX) else {
        panic!("too large");
    };
    let mut decoder = zstd::stream::read::Decoder::new(&copy[RECORD_BATCH_OVERHEAD..]).unwrap();
    decoder.window_log_max(22).unwrap();
    let inflated = std::io::copy(&mut decoder, &mut std::io::sink()).unwrap();
    assert_eq!(inflated as usize, plain.len() - RECORD_BATCH_OVERHEAD);
}

fn one_record(compression: Compression, value_size: usize) -> Bytes {
    let mut builder = BatchBuilder::new(options(compression));
    builder.append(0, Some(b"key"), Some(&vec![0; value_size]), &[(b"header", None)]);
    builder.build().unwrap()
}

#[test]
fn writer_stops_within_a_record_once_the_batch_is_too_large() {
    let batch = one_record(Compression::Zstd, 20 << 20);
    let written = copied(&batch, options(Compression::None), 1 << 20);
    assert!(matches!(written, Written::TooLarge(size) if size < 3 << 20));
}

#[test]
fn large_records_are_skipped_or_cut_off_without_being_held() {
    let batch = mixed(Compression::Zstd);
    let mut reader = RecordReader::new(&batch).unwrap();
    let mut timestamps = Vec::new();
    while let Some(record) = reader.next_record().unwrap() {
        timestamps.push(record.timestamp);
    }
    assert_eq!(timestamps, [5, 7, 3, 9, 9, 1]);
    assert!(matches!(&reader.0, Format::Current(records) if records.gathered.capacity() < LARGE));

    let batch = one_record(Compression::Zstd, LARGE);
    let mut reader = RecordReader::new(&batch).unwrap();
    let kept = reader.next_record().unwrap().unwrap().keep(100).unwrap();
    assert_eq!((kept.is_cut, kept.shape.value_size), (true, LARGE as i32));
    assert_eq!(
        (kept.record.value.unwrap().len(), kept.record.headers.len()),
        (100, 1)
    );
}

#[test]
fn one_snappy_block_for_a_whole_batch_is_read() {
    let plain = one_record(Compression::None, 5 << 20);
    let block = snap::raw::Encoder::new().compress_vec(&plain[RECORD_BATCH_OVERHEAD..]);
    let batch = with_payload(&plain, Compression::Snappy, &block.unwrap());
    assert!(streamed(&batch) == in_memory(&plain));
}

#[test]
fn effort_follows_the_inflated_bytes_and_the_filled_window() {
    let least_effort = |value_size, window_log| {
        let plain = one_record(Compression::None, value_size);
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(window_log).unwrap();
        encoder.write_all(&plain[RECORD_BATCH_OVERHEAD..]).unwrap();
        let batch = with_payload(&plain, Compression::Zstd, &encoder.finish().unwrap());
        assert!(batch.len() < 2000);
        let read = |allowance: &Allowance| -> Result<(), RecordError> {
            let meter = EffortMeter::for_reading(allowance, Compression::Zstd);
            let mut reader = RecordReader::limited(&batch, Some(meter), i32::MAX)?;
            while reader.next_record()?.is_some() {}
            Ok(())
        };
        let efforts = [Effort::Brief, Effort::Long, Effort::Unlimited];
        efforts
            .into_iter()
            .find(|effort| effort.attempt(read) == Some(Ok(())))
    };
    assert_eq!(least_effort(1 << 20, 27), Some(Effort::Brief));
    assert_eq!(least_effort(16 << 20, 23), Some(Effort::Long));
    assert_eq!(least_effort(16 << 20, 27), Some(Effort::Unlimited));
}

/// The seeded twin of a fuzz target. It damages the numbers around a large record's value.
#[test]
fn damaged_large_records_are_judged_as_in_memory() {
    let plain = one_record(Compression::None, LARGE);
    let mut random = fastrand::Rng::with_seed(4);
    for _ in 0..500 {
        let mut payload = plain[RECORD_BATCH_OVERHEAD..].to_vec();
        let at = [random.usize(..16), payload.len() - random.usize(1..12)][random.usize(..2)];
        match random.u8(..5) {
            0 => payload.truncate(at),
            1 => payload.insert(at, random.u8(..)),
            2 => payload[at] ^= 1 << random.u8(..8),
            _ => payload[at] = random.u8(..),
        }
        let compressed = compress(Compression::Zstd, Some(1), &payload).unwrap();
        let batch = with_payload(&plain, Compression::Zstd, &compressed);
        assert!(streamed(&batch).ok() == in_memory(&batch).ok(), "at {at}");
    }
}
