use super::*;
use kavka_record::{Batches, records_of};

/// The values that Apache Kafka wrote, each with its partition.
fn golden_values() -> Vec<(i32, Bytes)> {
    let mut values = Vec::new();
    for partition in 0..5 {
        let folder = format!(
            "{}/tests/golden/tiered/data/__remote_log_metadata-{partition}",
            kavka_test_support::repository().display()
        );
        let log = Bytes::from(std::fs::read(format!("{folder}/00000000000000000000.log")).unwrap());
        for (_, batch) in Batches::of_bytes(&log).map(Result::unwrap) {
            values.extend(
                records_of(&batch)
                    .unwrap()
                    .map(|record| (partition, record.unwrap().value.unwrap())),
            );
        }
    }
    values
}

#[test]
fn records_of_apache_kafka_are_written_again_alike_and_to_the_same_partition() {
    let values = golden_values();
    assert_eq!(values.len(), 93);
    for (partition, value) in values {
        let event = Event::decode(&value).unwrap();
        assert_eq!(event.encode().unwrap(), value);
        let (Event::Announced(RemoteSegment {
            topic_id,
            partition: owner,
            ..
        })
        | Event::Updated(SegmentUpdate {
            topic_id,
            partition: owner,
            ..
        })) = event;
        assert_eq!(partition_of(topic_id, owner.partition, 5), partition);
    }
}

proptest::proptest! {
    #[test]
    fn damaged_record_is_refused_or_sound(which in 0..93_usize, position in 0..200_usize, byte: u8) {
        static VALUES: std::sync::LazyLock<Vec<(i32, Bytes)>> = std::sync::LazyLock::new(golden_values);
        let mut value = VALUES[which].1.to_vec();
        let position = position % value.len();
        value[position] = byte;
        if let Some(Event::Announced(segment)) = Event::decode(&value.into()) {
            let end = segment.agrees_until(segment.offsets.start, &segment.epochs);
            assert!((segment.offsets.start..=segment.offsets.end).contains(&end));
        }
    }
}
