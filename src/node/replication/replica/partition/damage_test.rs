//! A replica that is damaged or has dropped out sends its readers to a sound one.

use std::sync::Arc;

use crate::error_map::replica_error;
use crate::fetcher::{LogChange, LogUpdate};
use crate::partition::ReadLimits;
use crate::test_brokers::Brokers;
use crate::test_support::*;
use crate::{DivergingEpoch, FetchParams, OffsetSpec, Partition, ReplicaError};
use kavka_io::disk::Disk;
use kavka_protocol::ErrorCode;
use kavka_record::effort::Allowance;

const FILE: &str = "/data/t-0/00000000000000000000.log";

fn with_three_records(isr: &[i32]) -> Brokers {
    let brokers = Brokers::that_can_withdraw(isr, "1");
    for _ in 0..3 {
        brokers.node(1).fill("t", b"value");
    }
    isr[1..].iter().for_each(|id| brokers.catch_up(*id));
    isr[1..].iter().for_each(|id| brokers.catch_up(*id));
    brokers
}

fn consume(partition: &Partition, offset: i64) -> Result<usize, ReplicaError> {
    let params = FetchParams {
        allow_follower: true,
        ..consumer(0, 1)
    };
    let limits = ReadLimits {
        max_bytes: 1 << 20,
        min_one_batch: true,
    };
    let read = partition.fetch_records(&params, &fetch_from("t", offset).1, limits, true, None)?;
    Ok(read.data.records_size())
}

#[test]
fn whoever_meets_damage_is_told_to_retry_and_makes_the_leader_hand_over() {
    let readers: [fn(&Arc<Partition>) -> ReplicaError; 3] = [
        |partition| consume(partition, 0).unwrap_err(),
        |partition| partition.read_for_coordinator(0, 1 << 20).unwrap_err(),
        |partition| {
            partition
                .list_offset(
                    OffsetSpec::Timestamp(0),
                    None,
                    None,
                    true,
                    &Allowance::unlimited(),
                )
                .unwrap_err()
        },
    ];
    for read in readers {
        for (isr, code) in [
            (&[1, 2][..], ErrorCode::KafkaStorageError),
            (&[1], ErrorCode::CorruptMessage),
        ] {
            let brokers = with_three_records(isr);
            let flip = |bytes: &mut Vec<u8>| bytes[batch(b"value").len() - 3] ^= 1;
            brokers.node(1).disk.corrupt(FILE.as_ref(), flip).unwrap();
            assert_eq!(replica_error(&read(&brokers.partition(1))), code);
            assert_eq!(brokers.wants_to_withdraw(1), isr.len() > 1);
            assert!(consume(&brokers.partition(1), 1).unwrap() > 0);
        }
    }
}

#[test]
fn follower_that_has_withdrawn_sends_its_consumers_away() {
    let brokers = with_three_records(&[1, 2]);
    let follower = brokers.partition(2);
    assert!(consume(&follower, 0).unwrap() > 0);
    let events = follower.waiters.events();
    brokers.decide(1, &[1], &[], &[2]);
    assert!(
        follower.waiters.events() > events,
        "idle sessions must read again"
    );
    let error = consume(&follower, 0).unwrap_err();
    assert_eq!(replica_error(&error), ErrorCode::NotLeaderOrFollower);
}

fn update_of(partition: &Partition, change: LogChange) -> LogUpdate {
    let log = partition.log();
    LogUpdate {
        partition: partition.id().clone(),
        leader_epoch: partition.leader_epoch(),
        fetch_offset: Some(log.log_end_offset()),
        last_fetched_epoch: log.epoch_for_offset(log.log_end_offset() - 1),
        change,
    }
}

/// A leader that does not check its batches, such as Apache Kafka, sends them like this.
#[test]
fn raised_base_offset_in_a_response_does_not_make_an_empty_follower_start_behind_it() {
    let brokers = with_three_records(&[1]);
    let mut records = brokers.bytes(1).to_vec();
    records[batch(b"value").len() + 5] ^= 1;
    let change = LogChange::Append {
        records: records.into(),
        high_watermark: 3,
        log_start_offset: 0,
    };
    let follower = brokers.partition(2);
    follower.apply_update(&update_of(&follower, change)).unwrap_err();
    assert_eq!(
        (follower.log().log_start_offset(), follower.log().log_end_offset()),
        (0, 0)
    );
}

#[test]
fn leader_that_keeps_denying_its_own_records_fills_no_disk() {
    let brokers = with_three_records(&[1, 2]);
    let follower = brokers.partition(2);
    let denial = DivergingEpoch {
        epoch: follower.leader_epoch(),
        end_offset: 1,
    };
    for round in 0..5 {
        let applied = follower.apply_update(&update_of(&follower, LogChange::Diverged(denial)));
        assert_eq!(
            (applied.is_ok(), follower.log().log_end_offset()),
            (round == 0, 1)
        );
        brokers.node(1).fill("t", b"value");
        let change = LogChange::Append {
            records: brokers.bytes(1).slice(batch(b"value").len()..),
            high_watermark: 4 + round,
            log_start_offset: 0,
        };
        follower.apply_update(&update_of(&follower, change)).unwrap();
    }
    let folders = brokers.node(2).disk.list("/data".as_ref()).unwrap();
    let strays = folders
        .iter()
        .filter(|(name, _)| name.to_str().unwrap().ends_with("-stray"));
    assert_eq!(strays.count(), 1);
}
