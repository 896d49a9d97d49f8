use std::path::PathBuf;

use super::*;
use kavka_record::Batches;
use kavka_record::records_of;

fn golden(folder: &str) -> PathBuf {
    kavka_test_support::repository().join("tests/golden").join(folder)
}

/// Segments and checkpoints of every golden metadata log, and the file that Kafka before 4.1 formatted with.
fn files() -> Vec<PathBuf> {
    let mut files = vec![golden("old-3.9/data/bootstrap.checkpoint")];
    for folder in [
        "single",
        "cluster3/node-1",
        "cluster3/node-2",
        "cluster3/node-3",
        "crash",
        "old-3.9",
    ] {
        let dir = golden(folder).join("data/__cluster_metadata-0");
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            let name = path.to_str().unwrap();
            // `leader-epoch-checkpoint` is another thing.
            if name.ends_with(".log") || name.ends_with(".checkpoint") {
                files.push(path);
            }
        }
    }
    files
}

fn versioned(batch: &Bytes) -> Vec<VersionedRecord> {
    records_of(batch)
        .unwrap()
        .map(|record| MetadataRecord::decode_framed(record.unwrap().value.unwrap()).unwrap())
        .collect()
}

#[test]
fn batches_of_kafka_are_decoded_and_written_again_with_the_same_bytes() {
    let (mut data, mut control) = (0, 0);
    for path in files() {
        let bytes = Bytes::from(std::fs::read(&path).unwrap());
        for batch in Batches::of_bytes(&bytes) {
            let (header, batch) = batch.unwrap();
            let decoded = decode_batch(header, &batch).unwrap();
            let again = if header.is_control() {
                assert_eq!(decoded.records, []);
                control += decoded.control_records.len();
                encode_control_batch(
                    header.base_offset,
                    header.partition_leader_epoch,
                    header.max_timestamp,
                    &decoded.control_records,
                )
            } else {
                let records = versioned(&batch);
                data += records.len();
                let plain: Vec<MetadataRecord> = records.iter().map(|(record, _)| record.clone()).collect();
                assert_eq!(decoded.records, plain);
                encode_data_batch(
                    header.base_offset,
                    header.partition_leader_epoch,
                    header.max_timestamp,
                    &records,
                )
            };
            assert_eq!(
                again.unwrap(),
                batch,
                "{} at offset {}",
                path.display(),
                header.base_offset
            );
        }
    }
    assert!(data > 500 && control > 50, "{data} {control}");
}

#[test]
fn batch_with_a_flipped_bit_is_refused() {
    let batch = encode_control_batch(5, 1, 1000, &[ControlRecord::KRaftVersion(1)]).unwrap();
    let header = BatchHeader::parse(&batch).unwrap();
    assert!(decode_batch(header, &batch).is_ok());
    let mut damaged = batch.to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    assert!(decode_batch(header, &Bytes::from(damaged)).is_err());
}

#[test]
fn data_batch_that_raft_would_not_write_is_refused() {
    type Part = Option<&'static [u8]>;
    let cases: [(Part, Part); 3] = [
        (Some(b"key"), Some(b"\x01\x14\x00\x00")),
        (None, None),
        (None, Some(b"\x00\x14\x00\x00")),
    ];
    for (key, value) in cases {
        let mut batch = BatchBuilder::new(BatchOptions {
            partition_leader_epoch: 1,
            ..BatchOptions::default()
        });
        batch.append(1, key, value, &[]);
        let batch = batch.build().unwrap();
        let header = BatchHeader::parse(&batch).unwrap();
        assert!(decode_batch(header, &batch).is_err(), "{key:?} {value:?}");
    }
}

#[test]
fn fetched_batches_are_taken_only_while_they_continue_the_log() {
    let records = [(MetadataRecord::NoOp(Default::default()), 0)];
    let batch = |offset, epoch| encode_data_batch(offset, epoch, 0, &records).unwrap();
    let first = batch(5, 2);
    let taken = |second: &[u8]| {
        let fetched = Bytes::from([&first[..], second].concat());
        appendable_prefix(&fetched, OffsetAndEpoch::new(5, 1), 3)
            .ok()
            .map(|prefix| prefix.len() / first.len())
    };
    assert_eq!(taken(&batch(6, 3)), Some(2));
    assert_eq!(taken(&batch(6, 3)[..65]), Some(1), "cut off");
    assert_eq!(taken(&batch(6, 4)), Some(1), "of a later leader");
    assert_eq!(taken(&batch(7, 3)), None, "after a gap");
    assert_eq!(taken(&batch(6, 1)), None, "of an older epoch");
    let mut damaged = batch(6, 3).to_vec();
    damaged[64] ^= 1;
    assert_eq!(taken(&damaged), None);
}
