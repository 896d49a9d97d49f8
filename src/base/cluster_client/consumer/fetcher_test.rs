use bytes::Bytes;

use super::*;
use crate::consumer::group::Membership;
use crate::consumer::records::records_test::batch;
use crate::consumer::{Plan, Subscription, Verdict};
use crate::{Metadata, Partition, Properties, Topic};
use kavka_protocol::messages::BrokerId;
use kavka_protocol::messages::fetch_response::{EpochEndOffset, FetchableTopicResponse};

fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn metadata(topic_id: u128, leader: i32, leader_epoch: i32) -> Metadata {
    let partition = Partition {
        index: 0,
        leader: Some(leader),
        leader_epoch,
        replicas: Vec::new(),
        isr: Vec::new(),
        offline_replicas: Vec::new(),
    };
    let topic = Topic {
        id: Uuid::from_u128(topic_id),
        is_internal: false,
        partitions: vec![partition],
    };
    let mut metadata = Metadata::default();
    metadata.topics.insert("t".to_owned(), Ok(topic));
    metadata
}

/// A consumer that has fetched the offsets 0 to 2 from broker 1.
fn progress(reset: &str) -> Progress {
    let mut properties = Properties::default();
    properties.set("auto.offset.reset", reset);
    let plan = Plan::new(Subscription::Topic("t".to_owned()));
    let mut progress = Progress::new(
        plan,
        ConsumerSettings::new(&properties).unwrap(),
        Membership::new(),
    );
    progress.learn(metadata(1, 1, 3)).unwrap();
    progress.seek(&partition(), Position::at(0)).unwrap();
    answer(
        &mut progress,
        PartitionData::default().with_records(Some(batch(&[0, 1, 2], |_| {}))),
    )
    .unwrap();
    progress
}

fn next_fetch(progress: &Progress) -> Option<(i32, i64, i32)> {
    let (broker, wanted) = plan(progress, &BTreeSet::new())?.pop_first()?;
    Some((broker, wanted[0].position.offset, wanted[0].position.leader_epoch))
}

fn answer(progress: &mut Progress, data: PartitionData) -> ClusterResult<()> {
    let (_, wanted) = plan(progress, &BTreeSet::new()).unwrap().pop_first().unwrap();
    respond(progress, wanted, vec![data])
}

fn respond(progress: &mut Progress, wanted: Vec<Wanted>, data: Vec<PartitionData>) -> ClusterResult<()> {
    let topic = FetchableTopicResponse::default()
        .with_topic_id(wanted[0].topic_id)
        .with_partitions(data);
    receive(
        progress,
        wanted,
        Ok(FetchResponse::default().with_responses(vec![topic])),
    )
}

fn failure(code: ErrorCode) -> PartitionData {
    PartitionData::default().with_error_code(code.code())
}

#[test]
fn next_fetch_does_not_wait_for_the_reader_but_the_commit_does() {
    let mut progress = progress("latest");
    assert_eq!(next_fetch(&progress), Some((1, 3, 3)));
    let consumed = |progress: &Progress| progress.partitions[&partition()].consumed.unwrap().offset;
    progress.read(|record| {
        if record.offset < 2 {
            Verdict::Take
        } else {
            Verdict::Leave
        }
    });
    assert_eq!(consumed(&progress), 0);
    progress.confirm();
    assert_eq!(consumed(&progress), 2);
    progress.queued_bytes = QUEUED_BYTES_MAX;
    assert_eq!(next_fetch(&progress), None);
}

#[test]
fn leader_is_followed_but_never_back_to_an_older_epoch() {
    let mut progress = progress("latest");
    answer(&mut progress, failure(ErrorCode::NotLeaderOrFollower)).unwrap();
    assert!(progress.needs_metadata && next_fetch(&progress).is_none());
    progress.learn(metadata(1, 3, 2)).unwrap();
    assert!(progress.needs_metadata && next_fetch(&progress).is_none());
    progress.learn(metadata(1, 2, 4)).unwrap();
    assert_eq!(next_fetch(&progress), Some((2, 3, 3)));
}

#[test]
fn truncation_moves_the_position_back_unless_there_is_no_reset_policy() {
    assert!(answer(&mut progress("none"), diverged(2, 1)).is_err());
    let mut progress = progress("latest");
    answer(&mut progress, diverged(2, 1)).unwrap();
    assert_eq!(next_fetch(&progress), Some((1, 1, 2)));
}

#[test]
fn only_the_leader_can_call_a_position_out_of_range() {
    let mut progress = progress("latest");
    answer(
        &mut progress,
        PartitionData::default().with_preferred_read_replica(BrokerId(2)),
    )
    .unwrap();
    assert_eq!(next_fetch(&progress), Some((2, 3, 3)));
    answer(&mut progress, failure(ErrorCode::OffsetOutOfRange)).unwrap();
    progress.learn(metadata(1, 1, 3)).unwrap();
    assert_eq!(next_fetch(&progress), Some((1, 3, 3)));
    answer(&mut progress, failure(ErrorCode::OffsetOutOfRange)).unwrap();
    assert_eq!(
        progress.partitions[&partition()].next,
        Next::Reset(OffsetReset::Latest)
    );
}

#[test]
fn topic_that_is_created_again_is_read_from_its_beginning() {
    let mut progress = progress("latest");
    progress.learn(Metadata::default()).unwrap();
    assert_eq!(next_fetch(&progress), None);
    progress.learn(metadata(2, 1, 0)).unwrap();
    let followed = &progress.partitions[&partition()];
    assert_eq!(
        (followed.next, followed.leader),
        (Next::Reset(OffsetReset::Earliest), Some(1))
    );
}

fn records(batches: &[Bytes]) -> PartitionData {
    PartitionData::default().with_records(Some(batches.concat().into()))
}

fn diverged(epoch: i32, end_offset: i64) -> PartitionData {
    let end = EpochEndOffset::default()
        .with_epoch(epoch)
        .with_end_offset(end_offset);
    PartitionData::default().with_diverging_epoch(end)
}

/// Reads and confirms all that waits. Returns the offsets of the records, and the offset to commit.
fn consume(progress: &mut Progress) -> (Vec<i64>, Option<i64>) {
    let mut offsets = Vec::new();
    progress.read(|record| {
        offsets.push(record.offset);
        Verdict::Take
    });
    progress.confirm();
    (
        offsets,
        progress.partitions[&partition()].consumed.map(|it| it.offset),
    )
}

/// A consumer that will end at offset `end`, and has no metadata yet.
fn ending_at(end: i64, group: Option<&str>) -> Progress {
    let mut properties = Properties::default();
    if let Some(group) = group {
        properties.set("group.id", group);
    }
    let mut plan = Plan::new(Subscription::Topic("t".to_owned()));
    plan.ends = Some([(partition(), end)].into());
    Progress::new(
        plan,
        ConsumerSettings::new(&properties).unwrap(),
        Membership::new(),
    )
}

/// A member whose group has committed `offset` with `leader_epoch`. The leader has the epoch 5.
fn resumed(offset: i64, leader_epoch: i32, end: i64) -> Progress {
    let mut progress = ending_at(end, Some("g"));
    progress.learn(metadata(1, 1, 5)).unwrap();
    progress.assign([partition()]);
    progress.is_assigned = true;
    progress
        .seek(&partition(), Position { offset, leader_epoch })
        .unwrap();
    progress.needs_positions = false;
    progress
}

#[test]
fn nothing_behind_a_damaged_batch_is_read_or_committed() {
    let mut progress = progress("latest");
    let mut damaged = batch(&[3], |_| {}).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    answer(&mut progress, records(&[damaged.into()])).unwrap();
    let (_, in_flight) = plan(&progress, &BTreeSet::new()).unwrap().pop_first().unwrap();
    assert_eq!(consume(&mut progress), (vec![0, 1, 2], Some(3)));
    respond(&mut progress, in_flight, vec![records(&[batch(&[4], |_| {})])]).unwrap();
    progress.seek(&partition(), Position::at(9)).unwrap();
    assert_eq!(consume(&mut progress), (vec![], Some(3)));
}

#[test]
fn offset_of_a_deleted_topic_is_not_committed_for_its_successor() {
    let mut progress = progress("latest");
    progress.read(|_| Verdict::Take);
    answer(&mut progress, records(&[batch(&[3], |_| {})])).unwrap();
    progress.learn(metadata(2, 1, 0)).unwrap();
    assert_eq!(consume(&mut progress), (vec![], None));
    assert_eq!(progress.queued_bytes, 0);
}

#[test]
fn committed_epoch_that_no_leader_reaches_is_reported() {
    let mut progress = resumed(4, 9, 20);
    let mut errors = (0..100).map(|_| {
        progress.learn(metadata(1, 1, 5)).unwrap();
        answer(&mut progress, failure(ErrorCode::UnknownLeaderEpoch)).err()
    });
    assert_eq!(errors.next(), Some(None));
    assert!(
        errors
            .flatten()
            .next()
            .unwrap()
            .to_string()
            .contains("leader epoch 9")
    );
}

#[test]
fn records_that_were_written_after_an_old_truncation_are_read() {
    // The committed offset may lie before the end, at it, or behind it.
    for committed in [6, 7, 10] {
        let mut progress = resumed(committed, 3, 7);
        assert!(!progress.is_at_end());
        answer(&mut progress, diverged(3, 5)).unwrap();
        assert_eq!(consume(&mut progress), (vec![], Some(5)));
        assert!(!progress.is_at_end() && progress.needs_positions);
        answer(&mut progress, records(&[batch(&[5, 6, 7], |_| {})])).unwrap();
        assert_eq!(consume(&mut progress), (vec![5, 6], Some(7)));
        assert!(progress.is_at_end());
    }
}

#[test]
fn only_the_leader_can_report_a_truncation() {
    let mut progress = progress("latest");
    answer(
        &mut progress,
        PartitionData::default().with_preferred_read_replica(BrokerId(2)),
    )
    .unwrap();
    answer(&mut progress, diverged(2, 1)).unwrap();
    progress.learn(metadata(1, 1, 3)).unwrap();
    assert_eq!(next_fetch(&progress), Some((1, 3, 3)));
}

#[test]
fn end_is_not_reached_without_partitions() {
    let mut alone = ending_at(5, None);
    alone.learn(Metadata::default()).unwrap();
    assert!(!alone.is_at_end());
    assert!((0..100).any(|_| alone.learn(Metadata::default()).is_err()));
    let mut member = ending_at(5, Some("g"));
    member.learn(metadata(1, 1, 0)).unwrap();
    member.is_assigned = true;
    assert!(!member.is_at_end());
}

#[test]
fn log_that_is_shorter_than_the_end_has_its_end_looked_up_again() {
    let mut progress = resumed(4, 3, 9);
    answer(&mut progress, PartitionData::default().with_high_watermark(9)).unwrap();
    assert!(!progress.needs_positions);
    answer(&mut progress, PartitionData::default().with_high_watermark(4)).unwrap();
    assert!(progress.needs_positions);
}

#[test]
fn bytes_without_progress_are_an_error_only_where_a_whole_batch_is_due() {
    let next = batch(&[3], |_| {});
    for bytes in [next.slice(..next.len() - 1), batch(&[1], |_| {})] {
        let useless = records(&[bytes]);
        let mut behind = progress("latest");
        let (_, mut wanted) = plan(&behind, &BTreeSet::new()).unwrap().pop_first().unwrap();
        wanted.insert(0, wanted[0].clone());
        wanted[0].partition.partition = 1;
        let first = records(std::slice::from_ref(&next)).with_partition_index(1);
        respond(&mut behind, wanted, vec![first, useless.clone()]).unwrap();
        let error = answer(&mut behind, useless).unwrap_err();
        assert!(error.to_string().contains("t-0 at offset 3"), "{error}");
    }
}

#[test]
fn only_a_topic_that_was_missing_is_newer_than_the_consumer() {
    for (code, reset) in [
        (ErrorCode::UnknownTopicOrPartition, OffsetReset::Earliest),
        (ErrorCode::LeaderNotAvailable, OffsetReset::Latest),
    ] {
        let settings = ConsumerSettings::new(&Properties::default()).unwrap();
        let plan = Plan::new(Subscription::Topic("t".to_owned()));
        let mut progress = Progress::new(plan, settings, Membership::new());
        let mut first = Metadata::default();
        first.topics.insert("t".to_owned(), Err(code.into()));
        progress.learn(first).unwrap();
        progress.learn(metadata(1, 1, 0)).unwrap();
        assert_eq!(progress.partitions[&partition()].next, Next::Reset(reset));
    }
}
