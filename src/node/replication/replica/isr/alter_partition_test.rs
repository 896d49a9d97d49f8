//! A leader changes its ISR through a controller that the test plays.

use super::*;
use crate::FetchParams;
use crate::test_brokers::{BROKER_EPOCH, Brokers};
use crate::test_support::*;
use kavka_protocol::messages::alter_partition_response as response;

fn next_proposal(brokers: &Brokers) -> Option<PartitionData> {
    brokers.clock.advance(RETRY_BACKOFF_MS);
    let mut request = brokers
        .node(1)
        .manager
        .next_alter_partition_request(BROKER_EPOCH)?;
    Some(request.topics.remove(0).partitions.remove(0))
}

fn members(proposal: &PartitionData) -> Vec<i32> {
    proposal
        .new_isr_with_epochs
        .iter()
        .map(|member| member.broker_id.0)
        .collect()
}

/// `None` loses the response.
fn respond(brokers: &Brokers, proposal: &PartitionData, error: Option<ErrorCode>) {
    let response = error.map(|error| {
        let partition = response::PartitionData::default()
            .with_error_code(error.code())
            .with_leader_epoch(proposal.leader_epoch)
            .with_partition_epoch(proposal.partition_epoch + 1)
            .with_isr(members(proposal).into_iter().map(BrokerId).collect());
        AlterPartitionResponse::default().with_topics(vec![
            response::TopicData::default()
                .with_topic_id(id(0))
                .with_partitions(vec![partition]),
        ])
    });
    for partition in brokers
        .node(1)
        .manager
        .on_alter_partition_response(response.as_ref())
    {
        partition.update_high_watermark();
    }
}

#[test]
fn lagging_follower_is_waited_for_until_the_controller_has_removed_it() {
    let brokers = Brokers::with_isr(&[1, 2, 3]);
    brokers.node(1).fill("t", b"one");
    brokers.catch_up(2);
    brokers.clock.advance(30_000);
    brokers.node(1).manager.check_partitions();
    assert!(next_proposal(&brokers).is_none());
    brokers.node(1).manager.check_partitions();
    let shrink = next_proposal(&brokers).unwrap();
    brokers.catch_up(2);
    assert_eq!(
        (members(&shrink), brokers.log(1).high_watermark()),
        (vec![1, 2], 0)
    );
    respond(&brokers, &shrink, Some(ErrorCode::None));
    assert_eq!(brokers.log(1).high_watermark(), 1);

    brokers.catch_up(3);
    let expansion = next_proposal(&brokers).unwrap();
    assert_eq!(
        (members(&expansion), expansion.partition_epoch),
        (vec![1, 2, 3], 1)
    );
    assert!(
        expansion
            .new_isr_with_epochs
            .iter()
            .all(|member| member.broker_epoch == BROKER_EPOCH)
    );
}

#[test]
fn only_a_sure_refusal_stops_the_wait_for_a_proposed_member() {
    for (error, high_watermark, is_sent_again) in [
        (ErrorCode::IneligibleReplica, 1, false),
        (ErrorCode::OperationNotAttempted, 1, false),
        (ErrorCode::UnknownTopicId, 0, false),
        (ErrorCode::UnknownTopicOrPartition, 0, false),
        (ErrorCode::FencedLeaderEpoch, 0, false),
        (ErrorCode::InvalidUpdateVersion, 0, false),
        (ErrorCode::InvalidRequest, 0, false),
        (ErrorCode::NewLeaderElected, 0, false),
        (ErrorCode::NotController, 0, true),
        (ErrorCode::UnknownServerError, 0, true),
    ] {
        let brokers = Brokers::with_isr(&[1]);
        brokers.catch_up(2);
        respond(&brokers, &next_proposal(&brokers).unwrap(), Some(error));
        brokers.clock.advance(60_000);
        brokers.node(1).fill("t", b"one");
        assert_eq!(
            (brokers.log(1).high_watermark(), next_proposal(&brokers).is_some()),
            (high_watermark, is_sent_again),
            "{error:?}"
        );
    }
}

#[test]
fn high_watermark_never_passes_a_committed_member_when_every_second_response_is_lost() {
    let mut changes = 0;
    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let brokers = Brokers::with_isr(&[1]);
        // The ISR of each partition epoch, and how far the brokers have heard of them.
        let (mut committed, mut published, mut is_lost) = (vec![vec![1]], 0, false);
        for _ in 0..150 {
            match random.u8(0..5) {
                0 => drop(brokers.node(1).append("t", 1, batch(b"value"))),
                1 => brokers.catch_up(random.i32(2..=3)),
                2 if published + 1 < committed.len() => {
                    published += 1;
                    brokers.publish(&[change(id(0), None, Some(&committed[published]))]);
                }
                2 | 3 => {
                    brokers.clock.advance(31_000);
                    brokers.node(1).manager.check_partitions();
                }
                _ => {
                    let Some(proposal) = next_proposal(&brokers) else {
                        continue;
                    };
                    let mut error = ErrorCode::InvalidUpdateVersion;
                    if proposal.partition_epoch as usize == committed.len() - 1 {
                        committed.push(members(&proposal));
                        error = ErrorCode::None;
                    }
                    is_lost = !is_lost;
                    respond(&brokers, &proposal, (!is_lost).then_some(error));
                }
            }
            for member in committed.last().unwrap() {
                assert!(
                    brokers.log(1).high_watermark() <= brokers.log(*member).log_end_offset(),
                    "seed {seed}"
                );
            }
        }
        changes += published;
    }
    assert!(changes > 100, "{changes}");
}

#[test]
fn late_fetch_of_an_earlier_incarnation_does_not_bring_a_follower_into_the_isr() {
    for leader_knows_the_new_epoch in [true, false] {
        let brokers = Brokers::with_isr(&[1]);
        let fetch = |replica_epoch, offset| {
            let params = FetchParams {
                replica_epoch,
                ..follower(2, 0)
            };
            at_once(
                brokers
                    .node(1)
                    .manager
                    .fetch_messages(&params, &[fetch_from("t", offset)]),
            );
        };
        brokers.node(1).fill("t", b"lost by the follower");
        let registration = [broker(2, BROKER_EPOCH + 1)];
        if leader_knows_the_new_epoch {
            brokers.publish(&registration)
        } else {
            fetch(BROKER_EPOCH + 1, 0)
        }
        fetch(BROKER_EPOCH, 1);
        brokers.publish(&registration);
        fetch(BROKER_EPOCH + 1, 0);
        assert!(next_proposal(&brokers).is_none());
        fetch(BROKER_EPOCH + 1, 1);
        assert_eq!(
            next_proposal(&brokers).unwrap().new_isr_with_epochs[1].broker_epoch,
            BROKER_EPOCH + 1
        );
    }
}

#[test]
fn proposals_made_during_a_request_share_the_next_one_and_replace_retries() {
    let proposal = |partition_epoch| IsrProposal {
        leader_epoch: 0,
        partition_epoch,
        members: vec![(1, -1)],
    };
    let mut queue = AlterPartitionQueue::default();
    queue.submit((id(0), 0), proposal(1));
    assert!(queue.next_request(MonotonicMs::at(0), 1, 7).is_some());
    queue.submit((id(0), 0), proposal(2));
    queue.submit((id(0), 1), proposal(3));
    assert!(queue.next_request(MonotonicMs::at(0), 1, 7).is_none());
    queue.on_response(MonotonicMs::at(0), None);
    let request = for_version(
        queue
            .next_request(MonotonicMs::at(RETRY_BACKOFF_MS), 1, 7)
            .unwrap(),
        2,
    );
    let sent: Vec<_> = request.topics[0]
        .partitions
        .iter()
        .map(|sent| (sent.partition_epoch, sent.new_isr[0].0))
        .collect();
    assert_eq!(sent, [(2, 1), (3, 1)]);
}
