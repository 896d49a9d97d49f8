use super::*;
use kavka_record::compression::Compression;
use kavka_record::control_record::control_batch;
use kavka_record::empty_batch;

pub(in crate::consumer) fn batch(offsets: &[i64], change: impl FnOnce(&mut BatchOptions)) -> Bytes {
    let mut options = BatchOptions {
        base_offset: offsets[0],
        partition_leader_epoch: 3,
        ..BatchOptions::default()
    };
    change(&mut options);
    let mut builder = BatchBuilder::new(options);
    for offset in offsets {
        builder.append_with_offset(
            *offset,
            1000 + offset,
            None,
            Some(offset.to_string().as_bytes()),
            &[],
        );
    }
    builder.build().unwrap()
}

pub(in crate::consumer) fn fetched(batches: &[Bytes], wanted: Range<i64>) -> Fetched {
    Fetched::new(TopicPartition::new("t", 0), wanted, batches.concat().into(), true).unwrap()
}

fn transactional(producer_id: i64) -> impl FnOnce(&mut BatchOptions) {
    move |options| {
        (options.producer_id, options.producer_epoch, options.base_sequence) = (producer_id, 0, 0);
        options.is_transactional = true;
    }
}

fn marker(offset: i64, producer_id: i64, kind: ControlRecordType) -> Bytes {
    let mut options = BatchOptions {
        base_offset: offset,
        ..BatchOptions::default()
    };
    transactional(producer_id)(&mut options);
    control_batch(options, kind, &[0; 6], 0).unwrap()
}

/// Reads one record at a time, so that each is left once before it is taken.
fn offsets(fetched: &mut Fetched) -> Result<Vec<i64>, ClusterError> {
    let mut offsets = Vec::new();
    loop {
        let limit = offsets.len() + 1;
        let mut visit = |record: &ConsumerRecord<'_>| {
            if offsets.len() == limit {
                return Verdict::Leave;
            }
            assert_eq!(record.fields.value, Some(record.offset.to_string().as_bytes()));
            assert_eq!(record.timestamp, 1000 + record.offset);
            offsets.push(record.offset);
            Verdict::Take
        };
        if fetched.read(&mut visit)? {
            return Ok(offsets);
        }
        assert!(fetched.position.offset > offsets[limit - 1]);
    }
}

#[test]
fn only_the_wanted_offsets_are_read_with_each_codec() {
    for codec in Compression::ALL {
        let batches = [[0, 1, 4], [7, 8, 9]].map(|it| batch(&it, |options| options.compression = codec));
        let mut fetched = fetched(&batches, 1..9);
        assert_eq!(offsets(&mut fetched).unwrap(), [1, 4, 7, 8]);
        assert_eq!((fetched.position.offset, fetched.next_fetch.offset), (9, 10));
    }
}

#[test]
fn batch_that_is_cut_off_anywhere_is_left_for_the_next_fetch() {
    let (whole, cut) = (batch(&[0, 1], |_| {}), batch(&[2], |_| {}));
    for size in 0..cut.len() {
        let mut fetched = fetched(&[whole.clone(), cut.slice(..size)], 0..i64::MAX);
        assert_eq!(offsets(&mut fetched).unwrap(), [0, 1]);
        assert_eq!(fetched.next_fetch, fetched.position);
        assert_eq!((fetched.position.offset, fetched.position.leader_epoch), (2, 3));
    }
}

#[test]
fn position_passes_a_batch_that_compaction_has_emptied() {
    let options = BatchOptions {
        base_offset: 1,
        ..BatchOptions::default()
    };
    let emptied = empty_batch(options, 5, 0).unwrap();
    let mut fetched = fetched(&[batch(&[0], |_| {}), emptied], 0..i64::MAX);
    assert_eq!(offsets(&mut fetched).unwrap(), [0]);
    assert_eq!(fetched.position.offset, 6);
}

#[test]
fn markers_are_always_hidden_and_aborted_records_on_request() {
    let batches = [
        batch(&[0], transactional(7)),
        batch(&[1], transactional(8)),
        marker(2, 7, ControlRecordType::Abort),
        batch(&[3], transactional(7)),
        marker(4, 7, ControlRecordType::Commit),
        batch(&[5], transactional(7)),
        marker(6, 8, ControlRecordType::Commit),
        marker(7, 7, ControlRecordType::Abort),
    ];
    assert_eq!(
        offsets(&mut fetched(&batches, 0..i64::MAX)).unwrap(),
        [0, 1, 3, 5]
    );
    let mut committed = fetched(&batches, 0..i64::MAX);
    committed.hide_aborted([(0, 7), (5, 7)].into_iter());
    assert_eq!(offsets(&mut committed).unwrap(), [1, 3]);
    assert_eq!(committed.position.offset, 8);
}

#[test]
fn wrong_checksum_stops_the_reading_at_its_batch() {
    let mut damaged = batch(&[1], |_| {}).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let mut fetched = fetched(&[batch(&[0], |_| {}), damaged.into()], 0..i64::MAX);
    assert!(
        offsets(&mut fetched)
            .unwrap_err()
            .to_string()
            .contains("t-0 at offset 1")
    );
    assert_eq!(fetched.position.offset, 1);
}

#[test]
fn message_of_magic_1_is_read() {
    let body = [
        &[1, 0][..],
        &1005i64.to_be_bytes(),
        &[0xff; 4],
        &1i32.to_be_bytes(),
        b"5",
    ]
    .concat();
    let mut crc = flate2::Crc::new();
    crc.update(&body);
    let size = body.len() as i32 + 4;
    let message = [
        &5i64.to_be_bytes()[..],
        &size.to_be_bytes(),
        &crc.sum().to_be_bytes(),
        &body,
    ]
    .concat();
    let mut fetched = fetched(&[message.into()], 0..i64::MAX);
    assert_eq!(offsets(&mut fetched).unwrap(), [5]);
    assert_eq!(fetched.position.offset, 6);
}

#[test]
fn batch_that_inflates_too_far_is_refused_with_the_limit() {
    let error = RecordError::InflatedTooLarge {
        limit: INFLATED_SIZE_MAX,
    };
    let message = damaged(&TopicPartition::new("t", 0), 7, &error).to_string();
    assert!(
        message.contains("t-0 at offset 7 inflates to more than 256 MiB"),
        "{message}"
    );
}
