use super::Proposal;
use crate::test_support::*;
use kavka_metadata::partition::LeaderRecoveryState;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::ElectLeadersRequest;

#[test]
fn leader_shrinks_and_expands_the_isr_within_its_epoch() {
    let mut fixture = Fixture::with_replicated_topic();
    assert_eq!(fixture.set_isr(&[1]), 0);
    assert_eq!(fixture.partition("t", 0).elr, [2, 3]);
    assert_eq!(fixture.set_isr(&[1, 3]), 0);
    let partition = fixture.partition("t", 0);
    assert_eq!((partition.isr, partition.elr), (vec![1, 3], vec![]));
    assert_eq!((partition.leader_epoch, partition.partition_epoch), (0, 2));
}

#[test]
fn wrong_proposals_get_kafkas_codes_and_change_nothing() {
    let mut fixture = Fixture::with_replicated_topic();
    fixture.fence(3);
    let before = fixture.partition("t", 0);
    let mut check = |isr: &[i32], edit: fn(&mut Proposal), expected: ErrorCode| {
        let mut request = fixture.isr_request("t", 0, isr);
        edit(&mut request.topics[0].partitions[0]);
        assert_eq!(fixture.alter_partition(&request), expected.code(), "{request:?}");
    };
    check(
        &[1],
        |p| p.partition_index = 1,
        ErrorCode::UnknownTopicOrPartition,
    );
    check(&[1], |p| p.leader_epoch += 1, ErrorCode::NotController);
    check(&[1], |p| p.partition_epoch += 1, ErrorCode::NotController);
    check(&[1], |p| p.leader_epoch -= 1, ErrorCode::FencedLeaderEpoch);
    check(&[1], |p| p.partition_epoch -= 1, ErrorCode::InvalidUpdateVersion);
    check(&[1], |p| p.leader_recovery_state = 1, ErrorCode::InvalidRequest);
    for isr in [&[][..], &[2], &[1, 1], &[1, 4]] {
        check(isr, |_| {}, ErrorCode::InvalidRequest);
    }
    check(&[1, 3], |_| {}, ErrorCode::IneligibleReplica);
    assert_eq!(fixture.partition("t", 0), before);
}

#[test]
fn second_proposal_for_a_partition_in_one_request_is_stale() {
    let mut fixture = Fixture::with_replicated_topic();
    let mut request = fixture.isr_request("t", 0, &[1, 2]);
    request.topics[0]
        .partitions
        .append(&mut fixture.isr_request("t", 0, &[1, 3]).topics[0].partitions);
    assert_eq!(
        fixture.alter_partition(&request),
        ErrorCode::InvalidUpdateVersion.code()
    );
    assert_eq!(fixture.partition("t", 0).isr, [1, 2]);
}

#[test]
fn follower_that_caught_up_before_its_restart_is_not_added() {
    let mut fixture = Fixture::with_replicated_topic();
    fixture.fence(3);
    let late = fixture.isr_request("t", 0, &[1, 2, 3]);
    fixture.register(&registration(3, 33)).unwrap();
    fixture.unfence(3);
    assert_eq!(
        fixture.alter_partition(&late),
        ErrorCode::IneligibleReplica.code()
    );
    assert_eq!(fixture.set_isr(&[1, 2, 3]), 0);
}

#[test]
fn uncleanly_elected_leader_is_alone_until_it_has_recovered() {
    let mut fixture = Fixture::with_replicated_topic();
    fixture.set_isr(&[1, 2]);
    fixture.fence(2);
    fixture.fence(1);
    assert!(!fixture.partition("t", 0).has_leader());
    let election = ElectLeadersRequest::default()
        .with_election_type(1)
        .with_topic_partitions(None);
    fixture.run(|state, _, _| state.elect_leaders(&election)).unwrap();
    let partition = fixture.partition("t", 0);
    assert_eq!(
        (partition.leader, partition.isr, partition.elr),
        (3, vec![3], vec![])
    );
    assert_eq!(partition.leader_recovery_state, LeaderRecoveryState::Recovering);
    fixture.unfence(2);
    let mut recovering = fixture.isr_request("t", 0, &[3, 2]);
    recovering.topics[0].partitions[0].leader_recovery_state = 1;
    assert_eq!(
        fixture.alter_partition(&recovering),
        ErrorCode::InvalidRequest.code()
    );
    assert_eq!(fixture.set_isr(&[3, 2]), 0);
    assert_eq!(
        fixture.partition("t", 0).leader_recovery_state,
        LeaderRecoveryState::Recovered
    );
}
