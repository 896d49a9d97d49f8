//! Tests the copies of batches, with the logs that Apache Kafka has written among others.

use super::*;
use kavka_record::compression::Compression;
use kavka_record::{Record, crc_is_valid, finish_batch, records_of};
use kavka_test_support::seeds::run_seeds;

fn headers(bytes: &[u8]) -> Vec<BatchHeader> {
    let batches = Batches::new(bytes).map(Result::unwrap);
    batches
        .inspect(|(_, batch)| assert!(crc_is_valid(batch)))
        .map(|(header, _)| header)
        .collect()
}

fn records(bytes: &Bytes) -> Vec<Record> {
    Batches::of_bytes(bytes)
        .flat_map(|batch| records_of(&batch.unwrap().1).unwrap())
        .map(Result::unwrap)
        .collect()
}

/// A compacted batch of a transaction, which spans the offsets 10 to 15.
fn thinned() -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions {
        base_offset: 10,
        partition_leader_epoch: 4,
        compression: Compression::Zstd,
        producer_id: 7,
        producer_epoch: 2,
        base_sequence: 100,
        is_transactional: true,
        delete_horizon_ms: Some(9000),
        ..BatchOptions::default()
    });
    for offset in [10, 11, 13] {
        builder.append_with_offset(
            offset,
            offset * 10,
            Some(b"key"),
            None,
            &[(b"a", None), (b"a", Some(b"b"))],
        );
    }
    builder.override_last_offset(15);
    builder.build().unwrap()
}

#[test]
fn old_formats_keep_their_records_from_any_offset_on() {
    let mut count = 0;
    for folder in std::fs::read_dir(kavka_record::test_support::root().join("old-formats/data")).unwrap() {
        let Ok(log) = std::fs::read(folder.unwrap().path().join("00000000000000000000.log")) else {
            continue;
        };
        let log = Bytes::from(log);
        let all = records(&log);
        for (index, first) in all.iter().enumerate().take(12) {
            let copied = Copies::of(&log, first.offset).unwrap().bytes.freeze();
            assert!(headers(&copied).iter().all(|header| header.magic == 2));
            assert_eq!(records(&copied), all[index..]);
        }
        count += 1;
    }
    assert_eq!(count, 10);
}

#[test]
fn copy_has_another_producer_and_no_horizon_but_the_same_records() {
    let torn = [&thinned()[..], &thinned()[..70]].concat();
    let copies = Copies::of(&torn.into(), 3).unwrap();
    assert_eq!(
        (copies.offsets, copies.epochs, copies.first_gap),
        (3..16, vec![(4, 3)], Some(3))
    );
    let [filler, copy] = headers(&copies.bytes)[..] else {
        panic!()
    };
    assert_eq!((filler.base_offset, filler.records_count), (3, 0));
    assert_eq!(
        (copy.producer_id, copy.delete_horizon_ms()),
        (PRODUCER_ID_SHIFT + 7, None)
    );
    assert_eq!(records(&copies.bytes.freeze()), records(&thinned()));
    assert_eq!(shifted(i64::MAX), 2 * PRODUCER_ID_SHIFT - 1);
}

#[test]
fn cut_batch_stays_in_its_transaction_and_keeps_its_last_offset() {
    let copies = Copies::of(&thinned(), 11).unwrap();
    let [cut] = headers(&copies.bytes)[..] else {
        panic!()
    };
    assert_eq!(
        (
            cut.base_offset,
            cut.last_offset(),
            cut.base_sequence,
            cut.is_transactional()
        ),
        (11, 15, 101, true)
    );
    assert_eq!(records(&copies.bytes.freeze()), records(&thinned())[1..]);
    let nothing_left = Copies::of(&thinned(), 14).unwrap();
    assert_eq!(
        (nothing_left.offsets, records(&nothing_left.bytes.freeze())),
        (14..16, vec![])
    );
}

#[test]
fn control_batch_of_a_vendor_becomes_a_filler() {
    let foreign = control_batch(BatchOptions::default(), ControlRecordType::Unknown(99), b"", 1).unwrap();
    let copies = Copies::of(&foreign, 0).unwrap();
    assert_eq!(
        (copies.first_gap, copies.bytes.freeze()),
        (None, filler(0).unwrap())
    );
}

#[test]
fn damage_gets_no_new_checksum() {
    let mut damaged = [filler(9).unwrap(), thinned()].concat();
    *damaged.last_mut().unwrap() ^= 1;
    let damaged = Bytes::from(damaged);
    assert_eq!(Copies::of(&damaged, 9).unwrap().offsets, 9..10);
    assert!(matches!(
        Copies::of(&damaged, 10),
        Err(RecordError::InvalidCrc { .. })
    ));
}

#[test]
fn mutated_batches_give_an_error_or_ascending_offsets() {
    run_seeds(2000, |seed| {
        let (mut random, mut bytes) = (fastrand::Rng::with_seed(seed), BytesMut::from(thinned()));
        for _ in 0..random.usize(1..4) {
            let (at, any) = (random.usize(..bytes.len()), random.u8(..));
            bytes[at] = random.choice([0, 0x7f, 0xff, any]).unwrap();
        }
        let bytes = match BatchHeader::parse(&bytes) {
            Ok(header) => finish_batch(header, bytes).unwrap(),
            Err(_) => bytes.freeze(),
        };
        if let Ok(copies) = Copies::of(&bytes, random.i64(8..17)) {
            let end = headers(&copies.bytes)
                .iter()
                .fold(copies.offsets.start, |end, header| {
                    assert!(header.base_offset >= end && header.last_offset_delta >= 0);
                    header.next_offset()
                });
            assert_eq!(end, copies.offsets.end);
        }
    });
}

#[test]
fn copy_gets_the_largest_timestamp_that_its_source_lacks() {
    let mut batch = thinned().to_vec();
    let header = BatchHeader {
        max_timestamp: NO_TIMESTAMP,
        ..BatchHeader::parse(&batch).unwrap()
    };
    batch[..RECORD_BATCH_OVERHEAD].copy_from_slice(&header.encode());
    let crc = batch_crc(&batch);
    batch[CRC_OFFSET..CRC_OFFSET + 4].copy_from_slice(&crc.to_be_bytes());
    let copied = Copies::of(&batch.into(), 10).unwrap().bytes.freeze();
    assert_eq!(
        (headers(&copied)[0].max_timestamp, records(&copied)),
        (130, records(&thinned()))
    );
}
