//! A producer with several batches in flight meets a partition that refuses them for a while.

use std::collections::VecDeque;

use fastrand::Rng;

use super::*;
use crate::error_map::replica_error;
use crate::fetcher::{LogChange, LogUpdate};
use crate::partition::Partition;
use crate::test_support::*;
use kavka_protocol::ErrorCode;
use kavka_record::BatchOptions;
use kavka_test_support::seeds::run_seeds;

const GAP: ErrorCode = ErrorCode::OutOfOrderSequenceNumber;
const PRODUCER: i64 = 7;

#[derive(Debug, Clone, Copy)]
enum Cause {
    NotLeader,
    TooFewReplicas,
    FullDisk,
}

const CAUSES: [(Cause, ErrorCode); 3] = [
    (Cause::NotLeader, ErrorCode::NotLeaderOrFollower),
    (Cause::TooFewReplicas, ErrorCode::NotEnoughReplicas),
    (Cause::FullDisk, ErrorCode::KafkaStorageError),
];

fn host(fixture: &Fixture) {
    fixture.publish(&[broker(NODE, 1), broker(2, 1)]);
    let mut records = topic("t", id(0), &[NODE, 2], &[NODE, 2]);
    records.push(topic_config("t", "min.insync.replicas", "2"));
    fixture.publish(&records);
}

fn hosted() -> Fixture {
    let fixture = Fixture::new();
    host(&fixture);
    fixture
}

fn partition(fixture: &Fixture) -> Arc<Partition> {
    fixture.manager.get_partition(&topic_partition("t")).unwrap()
}

fn begin(fixture: &Fixture, cause: Cause) {
    match cause {
        Cause::NotLeader => fixture.publish(&[change(id(0), Some(2), Some(&[NODE, 2]))]),
        Cause::TooFewReplicas => fixture.publish(&[change(id(0), Some(NODE), Some(&[NODE]))]),
        Cause::FullDisk => fixture.disk.set_capacity(Some(fixture.disk.used())),
    }
}

fn heal(fixture: &Fixture) {
    fixture.disk.set_capacity(None);
    partition(fixture).log().log_dir().probe_space();
    fixture.publish(&[change(id(0), Some(NODE), Some(&[NODE, 2]))]);
}

/// Another broker leads for a moment, and this one truncates its log to `leader_end`.
fn lose_records(fixture: &Fixture, leader_end: i64) {
    begin(fixture, Cause::NotLeader);
    let partition = partition(fixture);
    let log = partition.log();
    let update = LogUpdate {
        partition: partition.id().clone(),
        leader_epoch: partition.leader_epoch(),
        fetch_offset: Some(log.log_end_offset()),
        last_fetched_epoch: Some(0),
        change: LogChange::OutOfRange {
            leader_start: 0,
            leader_end,
        },
    };
    partition.apply_update(&update).unwrap();
    assert_eq!(log.log_end_offset(), leader_end);
}

/// Returns the offset of the batch.
fn send(fixture: &Fixture, producer_id: i64, base_sequence: i32) -> Result<i64, ErrorCode> {
    let options = BatchOptions {
        producer_id,
        producer_epoch: 0,
        base_sequence,
        ..BatchOptions::default()
    };
    let appended = fixture.append("t", -1, batch_of(options, b"value"));
    let (_, result) = appended.into_results().remove(0);
    result
        .error
        .as_ref()
        .map(replica_error)
        .map_or(Ok(result.base_offset), Err)
}

#[tokio::test(start_paused = true)]
async fn batches_behind_a_refused_one_get_its_error_a_few_times() {
    for (cause, error) in CAUSES {
        // The log knows the producer only in the second case.
        for first in [0, 1] {
            let fixture = hosted();
            let send = |distance| send(&fixture, PRODUCER, first + distance);
            if first == 1 {
                send(-1).unwrap();
            }
            begin(&fixture, cause);
            assert_eq!(send(0), Err(error));
            heal(&fixture);
            assert_eq!([1, 2, 3, 4, 1, 2, 3, 4].map(send), [Err(error); 8]);
            assert_eq!(send(1), Err(GAP));
            assert_eq!(
                [0, 1].map(send),
                [first, first + 1].map(|offset| Ok(offset.into()))
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn gap_is_reported_at_once_when_the_refused_batch_has_been_appended() {
    let fixture = hosted();
    begin(&fixture, Cause::TooFewReplicas);
    assert!(send(&fixture, PRODUCER, 0).is_err());
    heal(&fixture);
    assert_eq!(
        [0, 2].map(|sequence| send(&fixture, PRODUCER, sequence)),
        [Ok(0), Err(GAP)]
    );
}

#[tokio::test(start_paused = true)]
async fn batch_that_a_former_leader_has_truncated_is_not_overtaken() {
    // With the end 0 the log forgets the producer, and would accept any of its batches.
    for leader_end in [0, 1] {
        let fixture = hosted();
        let send = |sequence| send(&fixture, PRODUCER, sequence);
        assert_eq!([0, 1].map(send), [Ok(0), Ok(1)]);
        lose_records(&fixture, leader_end);
        heal(&fixture);
        assert_eq!(send(2), Err(ErrorCode::NotLeaderOrFollower));
        assert_eq!([0, 1, 2].map(send), [0, 1, 2].map(Ok));
    }
}

#[tokio::test(start_paused = true)]
async fn producer_continues_in_order_if_its_refused_batch_was_accepted_elsewhere_and_deleted() {
    for in_flight in 1..=5 {
        let fixture = hosted();
        let send = |sequence| send(&fixture, PRODUCER, sequence);
        begin(&fixture, Cause::NotLeader);
        assert!(send(16).is_err());
        partition(&fixture)
            .log()
            .truncate_fully_and_start_at(35, None)
            .unwrap();
        heal(&fixture);
        let send_all = || Vec::from_iter((18..).take(in_flight).map(send));
        for _ in 0..usize::from(REPEATS_MAX).div_ceil(in_flight) {
            assert_eq!(send_all(), vec![Err(ErrorCode::NotLeaderOrFollower); in_flight]);
        }
        assert_eq!(send_all(), Vec::from_iter((35..).take(in_flight).map(Ok)));
    }
}

#[tokio::test(start_paused = true)]
async fn refusal_holds_back_only_its_producer_and_only_for_a_time() {
    let fixture = hosted();
    begin(&fixture, Cause::NotLeader);
    assert!(send(&fixture, PRODUCER, 0).is_err());
    heal(&fixture);
    assert_eq!(send(&fixture, 8, 5), Ok(0), "its state may have expired");
    fixture.clock.jump(REMEMBER_MS);
    assert_eq!(send(&fixture, PRODUCER, 1), Err(ErrorCode::NotLeaderOrFollower));
    fixture.clock.jump(-2 * REMEMBER_MS);
    fixture.clock.advance(REMEMBER_MS);
    assert_eq!(send(&fixture, PRODUCER, 1), Ok(1));
}

#[tokio::test(start_paused = true)]
async fn refusals_of_known_producers_do_not_displace_that_of_a_first_batch() {
    let fixture = hosted();
    let known = 100..100 + PRODUCERS_MAX as i64 + 1;
    assert!(known.clone().all(|producer| send(&fixture, producer, 0).is_ok()));
    begin(&fixture, Cause::TooFewReplicas);
    assert!(send(&fixture, PRODUCER, 0).is_err());
    assert!(known.clone().all(|producer| send(&fixture, producer, 1).is_err()));
    heal(&fixture);
    assert_eq!(send(&fixture, PRODUCER, 1), Err(ErrorCode::NotEnoughReplicas));
}

fn start(producer_epoch: i16, sequence: i32) -> BatchStart {
    BatchStart {
        producer_id: PRODUCER,
        producer_epoch,
        sequence,
    }
}

fn refused(batches: &[BatchStart]) -> RefusedBatches {
    let mut refused = RefusedBatches::default();
    for batch in batches {
        refused.remember(*batch, true, ReplicaError::RequestTimedOut, MonotonicMs::at(0));
    }
    refused
}

#[test]
fn refusal_of_the_newer_epoch_counts_in_either_order() {
    for epochs in [[0, 1], [1, 0]] {
        let mut refused = refused(&epochs.map(|epoch| start(epoch, 0)));
        refused.on_appended(start(0, 1));
        assert_eq!(refused.overtaken_by(start(1, 1), MonotonicMs::at(0)), Some(0));
    }
}

#[test]
fn refusal_holds_where_sequence_numbers_wrap_around() {
    let mut refused = refused(&[start(0, i32::MAX), start(0, 0)]);
    refused.on_appended(start(0, i32::MAX - 1));
    assert_eq!(
        refused.overtaken_by(start(0, 1), MonotonicMs::at(0)),
        Some(i32::MAX)
    );
    refused.on_appended(start(0, 0));
    assert_eq!(refused.overtaken_by(start(0, 1), MonotonicMs::at(0)), None);
}

/// Like librdkafka, the producer waits for all answers after an error, and then repeats what is unconfirmed.
/// Requests, answers and the changes of the partition come in any order.
fn produce_amid_refusals(seed: u64) {
    let (fixture, mut random) = (Fixture::new(), Rng::with_seed(seed));
    let (mut requests, mut answers) = (VecDeque::new(), VecDeque::new());
    let (mut confirmed, mut next, mut is_draining, mut is_hosted) = (0, 0, false, false);
    for _ in 0..1_000 {
        let in_flight = requests.len() + answers.len();
        match random.u8(..24) {
            0..8 if is_draining && in_flight == 0 => (next, is_draining) = (confirmed, false),
            0..8 if !is_draining && in_flight < 5 => {
                requests.push_back(next);
                next += 1;
            }
            8..14 => {
                let handle = |sequence| (sequence, send(&fixture, PRODUCER, sequence));
                answers.extend(requests.pop_front().map(handle));
            }
            14..20 => match answers.pop_front() {
                Some((sequence, Ok(offset))) => {
                    assert_eq!((sequence, offset), (confirmed, confirmed.into()));
                    confirmed += 1;
                }
                Some((sequence, Err(error))) => {
                    assert_ne!(error, GAP, "sequence {sequence}");
                    is_draining = true;
                }
                None => {}
            },
            20 if is_hosted => begin(&fixture, CAUSES[random.usize(..CAUSES.len())].0),
            21.. if is_hosted => heal(&fixture),
            21 => {
                host(&fixture);
                is_hosted = true;
            }
            _ => {}
        }
    }
    assert!(confirmed > 10, "only {confirmed} batches were confirmed");
}

#[test]
fn producer_that_repeats_what_was_refused_never_hears_of_a_gap_and_keeps_its_order() {
    run_seeds(100, |seed| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        runtime.unwrap().block_on(async { produce_amid_refusals(seed) });
    });
}
