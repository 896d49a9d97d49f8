use super::*;
use crate::cluster_client::consumer::group::Membership;
use crate::cluster_client::consumer::records::records_test::batch;
use crate::cluster_client::consumer::{Plan, Subscription, Verdict};
use crate::cluster_client::{Metadata, Partition, Properties, Topic};
use crate::protocol::messages::BrokerId;
use crate::protocol::messages::fetch_response::{EpochEndOffset, FetchableTopicResponse};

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
    let topic = FetchableTopicResponse::default()
        .with_topic_id(wanted[0].topic_id)
        .with_partitions(vec![data]);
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
    let diverged = PartitionData::default()
        .with_diverging_epoch(EpochEndOffset::default().with_epoch(2).with_end_offset(1));
    assert!(answer(&mut progress("none"), diverged.clone()).is_err());
    let mut progress = progress("latest");
    answer(&mut progress, diverged).unwrap();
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
