//! Both stages of a produce: what is refused before the append, what waits after it, and what ends the wait.

use std::sync::Mutex;

use uuid::Uuid;

use super::*;
use crate::PartitionListener;
use crate::fetcher::{LogChange, LogUpdate};
use crate::hosting::replica_manager::ReplicaManager;
use crate::test_support::*;
use kavka_concepts::TopicPartition;
use kavka_io::sim_disk::SimOperation;
use kavka_io::stalling_disk::StallingCall;
use kavka_record::BatchOptions;

fn alone() -> Fixture {
    let fixture = Fixture::new();
    fixture.publish(&topic("t", id(0), &[NODE], &[NODE]));
    fixture
}

/// `t` with a follower in sync, at `min.insync.replicas`.
fn replicated(min_insync_replicas: &str) -> Fixture {
    let fixture = Fixture::new();
    fixture.publish(&[broker(NODE, 1), broker(2, 1)]);
    let mut records = topic("t", id(0), &[NODE, 2], &[NODE, 2]);
    records.push(topic_config("t", "min.insync.replicas", min_insync_replicas));
    fixture.publish(&records);
    fixture
}

fn only(results: Vec<(TopicIdPartition, AppendResult)>) -> AppendResult {
    let mut results = results;
    assert_eq!(results.len(), 1);
    results.remove(0).1
}

async fn follower_has(fixture: &Fixture, offset: i64) {
    fixture
        .manager
        .fetch_messages(&follower(2, 0), &[fetch_from("t", offset)])
        .await;
}

#[tokio::test(start_paused = true)]
async fn records_for_a_topic_do_not_get_into_another_of_its_name() {
    let fixture = alone();
    let append = async |topic_id| {
        let entries = vec![(TopicIdPartition::new(topic_id, "t", 0), batch(b"value"))];
        let guards = VerificationGuards::new();
        let appended = fixture
            .manager
            .append_records(0, 1, false, entries.into(), &guards, || false)
            .await;
        only(appended.into_results())
    };
    assert!(append(id(0)).await.error.is_none());
    // What is asked for is known, what is here is of the one before still.
    let error = append(id(1)).await.error;
    assert!(matches!(error, Some(ReplicaError::UnknownTopicId)), "{error:?}");
    let mut anew = vec![removed(id(0))];
    anew.extend(topic("t", id(1), &[NODE], &[NODE]));
    fixture.publish(&anew);
    // Sorted out before the topic was deleted, appended after.
    let error = append(id(0)).await.error;
    assert!(matches!(error, Some(ReplicaError::UnknownTopicId)), "{error:?}");
    let result = append(id(1)).await;
    assert!(result.error.is_none());
    assert_eq!(result.base_offset, 0);
}

#[tokio::test(start_paused = true)]
async fn any_acks_are_complete_at_once_with_one_replica() {
    let fixture = alone();
    for (acks, offset) in [(-1, 0), (0, 1), (1, 2)] {
        let appended = fixture.append("t", acks, batch(b"value"));
        assert!(appended.is_complete(), "acks {acks}");
        let result = only(appended.into_results());
        assert!(result.error.is_none());
        assert_eq!(
            (result.base_offset, result.last_offset, result.log_start_offset),
            (offset, offset, 0)
        );
        assert_eq!(result.log_append_time_ms, -1);
    }
}

#[tokio::test(start_paused = true)]
async fn results_keep_the_order_of_the_entries_and_fail_one_by_one() {
    let fixture = alone();
    let entry = |topic: &str| (TopicIdPartition::new(Uuid::nil(), topic, 0), batch(b"value"));
    let entries = vec![
        entry("missing"),
        entry("t"),
        entry("__consumer_offsets"),
        entry("t"),
    ];
    let results = fixture
        .manager
        .append_records(1_000, -1, false, entries.into(), &Default::default(), || false)
        .await
        .into_results();
    assert!(matches!(
        results[0].1.error,
        Some(ReplicaError::UnknownTopicOrPartition { .. })
    ));
    assert_eq!((results[1].1.base_offset, results[3].1.base_offset), (0, 1));
    assert!(matches!(
        results[2].1.error,
        Some(ReplicaError::InvalidTopic { .. })
    ));
    assert_eq!(
        (results[2].1.base_offset, results[2].1.log_start_offset),
        (-1, -1)
    );
}

#[tokio::test(start_paused = true)]
async fn acks_that_are_none_append_nothing() {
    let fixture = alone();
    for acks in [2, -2, i16::MAX] {
        let result = only(fixture.append("t", acks, batch(b"value")).into_results());
        assert!(matches!(
            result.error,
            Some(ReplicaError::InvalidRequiredAcks { .. })
        ));
    }
    assert_eq!(
        only(fixture.append("t", 1, batch(b"value")).into_results()).base_offset,
        0
    );
}

#[tokio::test(start_paused = true)]
async fn acks_all_wait_for_the_follower_and_acks_one_do_not() {
    let fixture = replicated("1");
    assert!(fixture.append("t", 1, batch(b"one")).is_complete());
    let appended = fixture.append("t", -1, batch(b"two"));
    assert!(!appended.is_complete());
    let waiting = tokio::spawn(appended.completed());
    follower_has(&fixture, 1).await;
    tokio::task::yield_now().await;
    assert!(!waiting.is_finished());
    follower_has(&fixture, 2).await;
    let result = only(waiting.await.unwrap());
    assert!(result.error.is_none());
    assert_eq!(result.base_offset, 1);
}

#[tokio::test(start_paused = true)]
async fn follower_that_came_between_append_and_wait_is_not_missed() {
    let fixture = replicated("1");
    let appended = fixture.append("t", -1, batch(b"one"));
    follower_has(&fixture, 1).await;
    let started = Instant::now();
    assert!(only(appended.completed().await).error.is_none());
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn follower_that_does_not_come_is_a_timeout_with_the_offsets() {
    let fixture = replicated("1");
    let started = Instant::now();
    let result = only(fixture.append("t", -1, batch(b"one")).completed().await);
    assert!(matches!(result.error, Some(ReplicaError::RequestTimedOut)));
    assert_eq!(
        (result.base_offset, started.elapsed()),
        (0, Duration::from_millis(1_000))
    );
    let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
    assert!(partition.waiters.is_empty());
}

#[tokio::test(start_paused = true)]
async fn isr_below_the_minimum_refuses_acks_all_before_the_append_and_takes_acks_one() {
    let fixture = replicated("2");
    fixture.publish(&[change(id(0), None, Some(&[NODE]))]);
    let result = only(fixture.append("t", -1, batch(b"one")).into_results());
    assert!(matches!(
        result.error,
        Some(ReplicaError::NotEnoughReplicas {
            in_sync: 1,
            required: 2,
            ..
        })
    ));
    assert_eq!((result.base_offset, result.log_start_offset), (-1, 0));
    let result = only(fixture.append("t", 1, batch(b"one")).into_results());
    assert_eq!(result.base_offset, 0);
}

#[tokio::test(start_paused = true)]
async fn isr_that_shrinks_to_the_leader_completes_the_wait() {
    let fixture = replicated("1");
    let waiting = tokio::spawn(fixture.append("t", -1, batch(b"one")).completed());
    tokio::task::yield_now().await;
    // The follower must not count as about to join: it has been away for longer than it may lag.
    fixture.clock.advance(60_000);
    fixture.publish(&[change(id(0), None, Some(&[NODE]))]);
    assert!(only(waiting.await.unwrap()).error.is_none());
}

#[tokio::test(start_paused = true)]
async fn isr_that_shrinks_below_the_minimum_stalls_the_high_watermark() {
    let fixture = replicated("2");
    let waiting = tokio::spawn(fixture.append("t", -1, batch(b"one")).completed());
    tokio::task::yield_now().await;
    fixture.clock.advance(60_000);
    fixture.publish(&[change(id(0), None, Some(&[NODE]))]);
    assert!(matches!(
        only(waiting.await.unwrap()).error,
        Some(ReplicaError::RequestTimedOut)
    ));
}

#[tokio::test(start_paused = true)]
async fn leadership_that_is_lost_ends_the_wait() {
    let fixture = replicated("1");
    let waiting = tokio::spawn(fixture.append("t", -1, batch(b"one")).completed());
    tokio::task::yield_now().await;
    let started = Instant::now();
    fixture.publish(&[change(id(0), Some(2), None)]);
    let result = only(waiting.await.unwrap());
    assert!(matches!(
        result.error,
        Some(ReplicaError::NotLeaderOrFollower { .. })
    ));
    assert_eq!(started.elapsed(), Duration::ZERO);
    let refused = only(fixture.append("t", 1, batch(b"two")).into_results());
    assert!(matches!(
        refused.error,
        Some(ReplicaError::NotLeaderOrFollower { .. })
    ));
    assert_eq!(refused.log_start_offset, -1);
}

#[tokio::test(start_paused = true)]
async fn leader_epoch_that_changes_does_not_end_the_wait() {
    for follower_comes in [true, false] {
        let fixture = replicated("1");
        let waiting = tokio::spawn(fixture.append("t", -1, batch(b"one")).completed());
        tokio::task::yield_now().await;
        let started = Instant::now();
        for _ in 0..3 {
            fixture.publish(&[change(id(0), Some(NODE), None)]);
            tokio::task::yield_now().await;
            assert!(!waiting.is_finished());
        }
        if follower_comes {
            follower_has(&fixture, 1).await;
            assert!(only(waiting.await.unwrap()).error.is_none());
            assert_eq!(started.elapsed(), Duration::ZERO);
        } else {
            let result = only(waiting.await.unwrap());
            assert!(matches!(result.error, Some(ReplicaError::RequestTimedOut)));
            assert_eq!(started.elapsed(), Duration::from_millis(1_000));
        }
        let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
        assert!(partition.waiters.is_empty());
    }
}

/// What a request would get that came after the deletion, as `DelayedProduce` asks anew.
#[tokio::test(start_paused = true)]
async fn topic_that_is_deleted_under_the_wait_is_unknown() {
    let fixture = replicated("1");
    let waiting = tokio::spawn(fixture.append("t", -1, batch(b"one")).completed());
    tokio::task::yield_now().await;
    fixture.publish(&[removed(id(0))]);
    let result = only(waiting.await.unwrap());
    assert!(
        matches!(result.error, Some(ReplicaError::UnknownTopicOrPartition { .. })),
        "{result:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn batch_sent_twice_is_answered_with_its_first_offset_and_a_gap_is_refused() {
    let fixture = alone();
    let idempotent = |base_sequence| {
        let options = BatchOptions {
            producer_id: 7,
            producer_epoch: 0,
            base_sequence,
            ..Default::default()
        };
        batch_of(options, b"value")
    };
    let produce = |base_sequence| only(fixture.append("t", -1, idempotent(base_sequence)).into_results());
    assert_eq!(produce(0).base_offset, 0);
    assert_eq!(produce(1).base_offset, 1);
    assert_eq!(produce(0).base_offset, 0);
    let gap = produce(5);
    assert!(
        matches!(
            gap.error,
            Some(ReplicaError::Log(LogError::OutOfOrderSequence { .. }))
        ),
        "{gap:?}"
    );
    assert_eq!((gap.base_offset, gap.log_start_offset), (-1, 0));
}

#[derive(Default)]
struct Heard(Mutex<Vec<String>>);

impl PartitionListener for Heard {
    fn on_high_watermark_updated(&self, _: &TopicPartition, high_watermark: i64) {
        self.0
            .lock()
            .unwrap()
            .push(format!("high watermark {high_watermark}"));
    }
    fn on_failed(&self, _: &TopicPartition) {
        self.0.lock().unwrap().push(String::from("failed"));
    }
    fn on_deleted(&self, _: &TopicPartition) {
        self.0.lock().unwrap().push(String::from("deleted"));
    }
    fn on_become_follower(&self, _: &TopicPartition) {
        self.0.lock().unwrap().push(String::from("follower"));
    }
}

fn append_coordinator_batch(manager: &ReplicaManager, leader_epoch: i32) -> Result<i64, ReplicaError> {
    manager.append_coordinator_batch(
        &topic_partition("t"),
        leader_epoch,
        batch(b"state"),
        Default::default(),
    )
}

#[tokio::test(start_paused = true)]
async fn coordinator_appends_in_its_epoch_only_and_reads_back_what_it_wrote() {
    let fixture = alone();
    assert_eq!(append_coordinator_batch(&fixture.manager, 0).unwrap(), 1);
    let newer = append_coordinator_batch(&fixture.manager, 1);
    assert!(matches!(newer, Err(ReplicaError::UnknownLeaderEpoch { .. })));
    fixture.publish(&[change(id(0), Some(NODE), None)]);
    let older = append_coordinator_batch(&fixture.manager, 0);
    assert!(matches!(older, Err(ReplicaError::FencedLeaderEpoch { .. })));

    let partition = topic_partition("t");
    let read = fixture
        .manager
        .read_coordinator_batches(&partition, 0, 10)
        .unwrap();
    assert_eq!(read.len(), batch(b"state").len());
    assert!(
        fixture
            .manager
            .read_coordinator_batches(&partition, 1, 10)
            .unwrap()
            .is_empty()
    );
}

#[tokio::test(start_paused = true)]
async fn listener_hears_of_the_high_watermark_and_of_the_end() {
    let fixture = replicated("1");
    let heard = Arc::new(Heard::default());
    assert!(
        fixture
            .manager
            .add_partition_listener(&topic_partition("t"), heard.clone())
    );
    assert!(
        !fixture
            .manager
            .add_partition_listener(&topic_partition("missing"), heard.clone())
    );
    append_coordinator_batch(&fixture.manager, 0).unwrap();
    follower_has(&fixture, 1).await;
    append_coordinator_batch(&fixture.manager, 0).unwrap();
    fixture.publish(&[change(id(0), Some(2), None)]);
    // The listener must not hear of a high watermark that this broker reaches as a follower.
    let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
    let change = LogChange::Append {
        records: Bytes::new(),
        high_watermark: 2,
        log_start_offset: 0,
    };
    partition
        .apply_update(&LogUpdate {
            partition: partition.id().clone(),
            leader_epoch: 1,
            fetch_offset: Some(2),
            last_fetched_epoch: Some(0),
            change,
        })
        .unwrap();
    assert_eq!(partition.log().high_watermark(), 2);
    fixture.publish(&[removed(id(0))]);
    assert_eq!(
        *heard.0.lock().unwrap(),
        ["high watermark 1", "follower", "deleted"]
    );
}

/// The offset of the first record is replicated in the end, but it holds another record by then.
#[tokio::test(start_paused = true)]
async fn record_that_was_truncated_between_two_leaderships_is_not_acknowledged() {
    let fixture = replicated("1");
    fixture.publish(&topic("u", id(1), &[NODE, 2], &[NODE, 2]));
    let entry = |topic: &str| (TopicIdPartition::new(Uuid::nil(), topic, 0), batch(b"first"));
    let (entries, guards) = (vec![entry("t"), entry("u")], VerificationGuards::new());
    let appended = fixture
        .manager
        .append_records(1_000, -1, false, entries.into(), &guards, || false)
        .await;
    let waiting = tokio::spawn(appended.completed());
    tokio::task::yield_now().await;

    fixture.publish(&[change(id(0), Some(2), None)]);
    let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
    partition.log().truncate_to(0).unwrap();
    fixture.publish(&[change(id(0), Some(NODE), None)]);
    fixture.fill("t", b"second");
    follower_has(&fixture, 1).await;
    fixture
        .manager
        .fetch_messages(&follower(2, 0), &[fetch_from("u", 1)])
        .await;

    let results = waiting.await.unwrap();
    let error = &results[0].1.error;
    assert!(
        matches!(error, Some(ReplicaError::NotLeaderOrFollower { .. })),
        "{error:?}"
    );
    assert!(results[1].1.error.is_none());
}

#[tokio::test(start_paused = true)]
async fn record_that_was_replicated_before_the_leadership_ended_is_acknowledged() {
    let fixture = replicated("1");
    let appended = fixture.append("t", -1, batch(b"one"));
    follower_has(&fixture, 1).await;
    fixture.publish(&[change(id(0), Some(2), None)]);
    assert!(only(appended.completed().await).error.is_none());
}

#[test]
fn first_batch_that_came_before_its_partition_is_not_overtaken() {
    let fixture = Fixture::new();
    let send = |base_sequence| {
        let options = BatchOptions {
            producer_id: 7,
            producer_epoch: 0,
            base_sequence,
            ..BatchOptions::default()
        };
        only(fixture.append("t", 1, batch_of(options, b"value")).into_results()).error
    };
    assert!(send(0).is_some());
    fixture.publish(&topic("t", id(0), &[NODE], &[NODE]));
    fixture.fill("t", b"of another producer");
    assert!(matches!(send(1), Some(ReplicaError::NotLeaderOrFollower { .. })));
    assert!(send(0).is_none() && send(1).is_none());
}

#[tokio::test]
async fn long_work_on_a_small_batch_leaves_the_worker_and_brief_work_does_not() {
    let fixture = alone();
    let zstd = BatchOptions {
        compression: kavka_record::compression::Compression::Zstd,
        ..BatchOptions::default()
    };
    let (brief, inflating) = (
        batch_of(zstd, &vec![0; 1 << 20]),
        batch_of(zstd, &vec![0; 8 << 20]),
    );
    assert!(inflating.len() < 1000);
    let (partition, guards) = (
        fixture.manager.get_partition(&topic_partition("t")).unwrap(),
        HashMap::new(),
    );
    // While all turns for long work are taken, only an append on the worker can get ahead.
    let turns = fixture
        .manager
        .gate
        .take_long_turns(&partition.log().parent_dir());
    let entries = vec![(TopicIdPartition::new(id(0), "t", 0), inflating)];
    let mut long = Box::pin(
        fixture
            .manager
            .append_records(0, 1, false, entries.into(), &guards, || false),
    );
    tokio::select! {
        biased;
        _ = &mut long => panic!("the batch was inflated on the worker"),
        () = std::future::ready(()) => {}
    }
    assert_eq!(only(fixture.append("t", 1, brief).into_results()).base_offset, 0);
    drop(turns);
    assert_eq!(only(long.await.into_results()).base_offset, 1);
}

/// Appends to a topic with `flush.messages=1`, while the leader's syncs of its segment hang.
async fn append_while_syncs_hang(fixture: &Fixture, acks: i16) -> Appended {
    // New metadata would wait for a sync that hangs.
    if fixture.stalls.hanging() == 0 {
        fixture.publish(&[topic_config("t", "flush.messages", "1")]);
    }
    let segment = std::path::Path::new("/data/t-0/00000000000000000000.log");
    fixture.stalls.stall(segment, StallingCall::Sync);
    let entries = vec![(TopicIdPartition::new(Uuid::nil(), "t", 0), batch(b"value"))];
    let guards = Default::default();
    let appended = fixture
        .manager
        .append_records(60_000, acks, false, entries.into(), &guards, || false)
        .await;
    while fixture.stalls.hanging() == 0 {
        tokio::task::yield_now().await;
    }
    appended
}

fn high_watermark(fixture: &Fixture) -> i64 {
    let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
    partition.log().high_watermark()
}

#[tokio::test]
async fn followers_copy_during_the_sync_of_the_leader_but_clients_wait_for_it() {
    for (fixture, acks) in [
        (replicated("1"), -1),
        (replicated("1"), 1),
        (alone(), -1),
        (alone(), 1),
    ] {
        let first = append_while_syncs_hang(&fixture, acks).await;
        let second = append_while_syncs_hang(&fixture, acks).await;
        follower_has(&fixture, 2).await;
        let mut both = [first, second];
        both.iter_mut().for_each(Appended::settle);
        let seen = (both.iter().any(Appended::is_complete), high_watermark(&fixture));
        fixture.stalls.release();
        assert_eq!(seen, (false, 0));
        for (offset, appended) in (0..).zip(both) {
            let result = only(appended.completed().await);
            assert_eq!((result.error.is_none(), result.base_offset), (true, offset));
        }
        assert_eq!(high_watermark(&fixture), 2);
    }
}

#[tokio::test]
async fn sync_that_fails_is_not_acknowledged_although_the_follower_has_the_record() {
    for acks in [-1, 1] {
        let fixture = replicated("1");
        let appended = append_while_syncs_hang(&fixture, acks).await;
        follower_has(&fixture, 1).await;
        fixture
            .disk
            .fail_from(SimOperation::Sync, 0, std::io::ErrorKind::Other);
        fixture.stalls.release();
        let result = only(appended.completed().await);
        assert!(
            matches!(result.error, Some(ReplicaError::Log(LogError::Storage { .. }))),
            "{result:?}"
        );
        let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
        partition.update_high_watermark();
        assert_eq!(high_watermark(&fixture), 0);
    }
}

#[tokio::test]
async fn high_watermark_rises_after_the_sync_even_if_the_producer_has_gone() {
    let fixture = alone();
    drop(append_while_syncs_hang(&fixture, -1).await);
    fixture.stalls.release();
    let params = consumer(60_000, 1);
    let fetched = fixture
        .manager
        .fetch_messages(&params, &[fetch_from("t", 0)])
        .await;
    assert_eq!(fetched[0].1.high_watermark, 1);
}

#[tokio::test]
async fn write_that_gets_no_slot_is_still_answered_only_after_its_sync() {
    let fixture = alone();
    let stuck = fixture.manager.gate.inline_slot("/data".as_ref()).await;
    fixture.clock.advance(1_000);
    assert!(stuck.is_some() && fixture.manager.gate.inline_slot("/data".as_ref()).await.is_none());
    let mut appended = append_while_syncs_hang(&fixture, -1).await;
    appended.settle();
    let seen = (appended.is_complete(), high_watermark(&fixture));
    fixture.stalls.release();
    assert_eq!(seen, (false, 0));
    assert!(only(appended.completed().await).error.is_none());
    assert_eq!(high_watermark(&fixture), 1);
}

#[tokio::test]
async fn append_that_leaves_too_few_records_for_a_sync_is_complete_at_once() {
    let fixture = alone();
    fixture.publish(&[topic_config("t", "flush.messages", "3")]);
    for _ in 0..2 {
        fixture.fill("t", b"value");
    }
    assert_eq!(high_watermark(&fixture), 2);
}

/// Makes another broker the leader while the flush of a replicated record hangs, and then lets that go on.
async fn resign_during_flush(fixture: &Fixture, meanwhile: impl FnOnce() + Send) -> AppendResult {
    let appended = append_while_syncs_hang(fixture, 1).await;
    follower_has(fixture, 1).await;
    let partition = fixture.manager.get_partition(&topic_partition("t")).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !partition.is_at_work() && partition.is_leader() {
                std::thread::yield_now();
            }
            let seen = (
                partition.is_leader(),
                partition.log().recovery_point(),
                partition.log().high_watermark(),
            );
            meanwhile();
            fixture.stalls.release();
            assert_eq!(seen, (true, 0, 0));
        });
        fixture.publish(&[change(id(0), Some(2), None)]);
    });
    only(appended.completed().await)
}

#[tokio::test]
async fn leader_syncs_what_it_has_written_before_it_follows() {
    let fixture = replicated("1");
    assert!(resign_during_flush(&fixture, || {}).await.error.is_none());
    let log = fixture
        .manager
        .get_partition(&topic_partition("t"))
        .unwrap()
        .log();
    assert_eq!((log.recovery_point(), log.high_watermark()), (1, 1));
}

#[tokio::test]
async fn sync_that_fails_at_a_change_of_the_role_fails_its_append() {
    let fixture = replicated("1");
    let log = fixture
        .manager
        .get_partition(&topic_partition("t"))
        .unwrap()
        .log();
    let fail = || (fixture.disk).fail_from(SimOperation::Sync, 0, std::io::ErrorKind::Other);
    assert!(resign_during_flush(&fixture, fail).await.error.is_some());
    assert_eq!(log.high_watermark(), 0);
}

/// The runtime has one thread, so a sync that hung on it would end the test.
#[tokio::test]
async fn partitions_of_a_request_sync_their_rolls_side_by_side_while_others_go_on() {
    let (fixture, names) = (Fixture::new(), ["a", "b", "c", "d", "other"]);
    for (number, name) in (0..).zip(names) {
        fixture.publish(&topic(name, id(number), &[NODE], &[NODE]));
        fixture.fill(name, b"value");
    }
    fixture.clock.advance(30 * 86_400_000);
    let mut builder = kavka_record::BatchBuilder::new(Default::default());
    builder.append(fixture.manager.clock.now_ms(), None, Some(b"value"), &[]);
    let rolling = builder.build().unwrap();
    // The first partition shows that the request has to wait. It has its gap mark, so it does not hang.
    let first = fixture.manager.get_partition(&topic_partition("a")).unwrap();
    first.prepare_append(&PlannedAppend::of(&rolling));
    fixture
        .stalls
        .stall("/data".as_ref(), kavka_io::stalling_disk::StallingCall::Sync);
    let entry = |name| (TopicIdPartition::new(uuid::Uuid::nil(), name, 0), rolling.clone());
    let (entries, guards) = (
        Vec::from_iter(names[..4].iter().copied().map(entry)),
        Default::default(),
    );
    let meanwhile = async {
        while fixture.stalls.hanging() < 3 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        fixture.fill("other", b"value");
        assert!(
            fixture
                .manager
                .get_partition(&topic_partition("b"))
                .unwrap()
                .log()
                .write_in_progress()
                .is_some()
        );
        fixture.stalls.release();
    };
    let (appended, ()) = tokio::join!(
        fixture
            .manager
            .append_records(1000, 1, false, entries.into(), &guards, || false),
        meanwhile
    );
    assert!(
        appended
            .results()
            .iter()
            .all(|(_, result)| result.base_offset == 1)
    );
}
