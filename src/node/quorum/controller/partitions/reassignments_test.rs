use crate::test_support::*;
use kavka_protocol::ErrorCode;

fn reassign(fixture: &mut Fixture, target: Option<&[i32]>) -> i16 {
    let request = reassignment("t", 0, target);
    let (_, response) = fixture
        .run(|state, _, _| Ok(state.alter_partition_reassignments(&request)))
        .unwrap();
    response.responses[0].partitions[0].error_code
}

#[test]
fn move_is_listed_until_the_new_replicas_are_in_sync() {
    let mut fixture = Fixture::with_replicated_topic();
    let listed = |fixture: &Fixture| {
        fixture
            .state
            .list_partition_reassignments(&Default::default())
            .response
            .topics
    };
    assert_eq!(reassign(&mut fixture, Some(&[5, 4, 2])), 0);
    assert_eq!(fixture.set_isr(&[1, 2, 3, 4]), 0);
    let ongoing = &listed(&fixture)[0].partitions[0];
    assert_eq!(ongoing.replicas, broker_ids(&[5, 4, 2, 1, 3]));
    assert_eq!(ongoing.adding_replicas, broker_ids(&[4, 5]));
    assert_eq!(ongoing.removing_replicas, broker_ids(&[1, 3]));
    assert_eq!(
        fixture.set_isr(&[1, 2, 3, 4, 5]),
        ErrorCode::NewLeaderElected.code()
    );
    let partition = fixture.partition("t", 0);
    assert_eq!(
        (partition.leader, partition.replicas, partition.isr),
        (5, vec![5, 4, 2], vec![2, 4, 5])
    );
    assert!(listed(&fixture).is_empty());
}

#[test]
fn move_is_cancelled_only_while_an_old_replica_is_in_sync() {
    let mut fixture = Fixture::with_replicated_topic();
    assert_eq!(
        reassign(&mut fixture, None),
        ErrorCode::NoReassignmentInProgress.code()
    );
    reassign(&mut fixture, Some(&[4, 5]));
    fixture.set_isr(&[1, 4]);
    fixture.fence(1);
    assert_eq!(
        reassign(&mut fixture, None),
        ErrorCode::InvalidReplicaAssignment.code()
    );
    fixture.set_isr(&[4, 2]);
    assert_eq!(reassign(&mut fixture, None), 0);
    let partition = fixture.partition("t", 0);
    assert_eq!((partition.leader, partition.replicas), (2, vec![1, 2, 3]));
    assert!(partition.elr.is_empty(), "broker 4 deletes its log");
}

#[test]
fn move_back_to_the_old_replicas_ends_the_move_in_progress() {
    let mut fixture = Fixture::with_replicated_topic();
    reassign(&mut fixture, Some(&[2, 3, 4]));
    reassign(&mut fixture, Some(&[1, 2, 3]));
    assert_eq!(fixture.partition("t", 0).replicas, [1, 2, 3]);
    assert!(!fixture.partition("t", 0).is_reassigning());
}

#[test]
fn preferred_replica_leads_again_once_it_is_in_sync() {
    let mut fixture = Fixture::with_replicated_topic();
    fixture.fence(1);
    fixture.unfence(1);
    assert_eq!(fixture.state.preferred_elections().count(), 0);
    fixture.set_isr(&[2, 3, 1]);
    let records: Vec<_> = fixture.state.preferred_elections().collect();
    fixture.write(&records);
    assert_eq!(fixture.partition("t", 0).leader, 1);
}

#[test]
fn move_is_refused_if_its_partition_or_the_healers_journal_has_changed() {
    use kavka_concepts::move_condition::{replicas_are, revision_is};
    let mut fixture = Fixture::with_replicated_topic();
    let mut reassign_if = |revision, replicas: &[i32], target: Option<&[i32]>| {
        let mut request = reassignment("t", 0, target);
        request.unknown_tagged_fields = revision_is(revision);
        request.topics[0].partitions[0].unknown_tagged_fields = replicas_are(replicas);
        let answer = fixture.run(|state, _, _| Ok(state.alter_partition_reassignments(&request)));
        answer.unwrap().1.responses[0].partitions[0].error_code
    };
    let outdated = ErrorCode::InvalidUpdateVersion.code();
    assert_eq!(reassign_if(1, &[1, 2, 3], Some(&[1, 2, 4])), outdated);
    assert_eq!(reassign_if(0, &[1, 2, 3], Some(&[1, 2, 4])), 0);
    assert_eq!(reassign_if(0, &[1, 2, 3], Some(&[1, 2, 5])), outdated);
    assert_eq!(reassign_if(0, &[1, 2, 5], None), outdated);
    assert_eq!(reassign_if(0, &[1, 2, 4], None), 0);
}
