use super::*;
use crate::settings::configs::AlterOperation::{Append, Set, Subtract};
use crate::test_support::*;
use kavka_protocol::messages::ElectLeadersRequest;

/// Writes one round, and returns how many partitions it has changed.
fn round(fixture: &mut Fixture, rounds: &mut MaintenanceRounds) -> usize {
    let records = rounds.next(&fixture.state, fixture.now_ms, 10);
    fixture.write(&records);
    rounds.remember(&fixture.state, &records);
    partition_changes(&records).len()
}

/// The leader of `t` after a round of a controller that remembers nothing.
fn leader_after_round(fixture: &mut Fixture) -> i32 {
    round(fixture, &mut MaintenanceRounds::default());
    fixture.partition("t", 0).leader
}

fn in_maintenance(list: &str) -> Fixture {
    let mut fixture = Fixture::with_replicated_topic();
    fixture.change_maintenance(Append, list).unwrap();
    fixture
}

fn stored(fixture: &Fixture) -> Option<String> {
    let configs = fixture
        .state
        .image()
        .configs
        .get(&ConfigResource::broker_default())?;
    configs.get(MAINTENANCE_BROKERS).cloned()
}

#[test]
fn leadership_leaves_stays_away_across_a_restart_and_returns_once_the_broker_is_in_sync() {
    let mut fixture = in_maintenance("1");
    assert_eq!(leader_after_round(&mut fixture), 2);
    assert_eq!(fixture.partition("t", 0).isr, [1, 2, 3]);
    fixture.fence(1);
    fixture.start_kavka_broker(1);
    fixture.set_isr(&[1, 2, 3]);
    assert_eq!(fixture.state.preferred_elections().count(), 0);
    let request = ElectLeadersRequest::default().with_topic_partitions(None);
    let (_, response) = fixture.run(|state, _, _| state.elect_leaders(&request)).unwrap();
    let result = &response.replica_election_results[0].partition_result[0];
    assert_eq!(result.error_code, ErrorCode::PreferredLeaderNotAvailable.code());
    assert!(result.error_message.as_ref().unwrap().contains("in maintenance"));
    fixture.fence(1);
    fixture.change_maintenance(Subtract, "1").unwrap();
    fixture.unfence(1);
    assert_eq!(leader_after_round(&mut fixture), 2);
    fixture.set_isr(&[1, 2, 3]);
    assert_eq!(leader_after_round(&mut fixture), 1);
    assert_eq!(leader_after_round(&mut fixture), 1);
    assert!(fixture.state.awaiting_leaderships().is_empty());
    assert_eq!(stored(&fixture), None);
}

#[test]
fn broker_in_maintenance_leads_only_while_no_other_can() {
    let mut fixture = in_maintenance("2");
    fixture.fence(1);
    assert_eq!(fixture.partition("t", 0).leader, 3);
    fixture.fence(3);
    assert_eq!(leader_after_round(&mut fixture), 2);
    fixture.fence(2);
    fixture.unfence(2);
    assert_eq!(
        leader_after_round(&mut fixture),
        2,
        "it is an eligible leader replica"
    );
    fixture.unfence(3);
    assert_eq!(fixture.set_isr(&[2, 3]), 0);
    assert_eq!(leader_after_round(&mut fixture), 3);
    assert_eq!(leader_after_round(&mut in_maintenance("1,2,3")), 1);
}

#[test]
fn leadership_does_not_go_to_a_broker_that_has_lost_its_connection() {
    let mut fixture = in_maintenance("1");
    let (broker, now_ms) = (fixture.key_of(2), fixture.now_ms);
    let heartbeats = fixture.state.heartbeats.as_mut().unwrap();
    heartbeats.note_closed_connection(broker, now_ms);
    assert_eq!(leader_after_round(&mut fixture), 1);
    fixture.fence(2);
    assert_eq!(leader_after_round(&mut fixture), 3);
}

#[test]
fn replica_that_has_given_the_leadership_back_gets_it_again_only_after_a_pause() {
    let (mut fixture, mut rounds) = (in_maintenance("1,3"), MaintenanceRounds::default());
    assert_eq!(round(&mut fixture, &mut rounds), 1);
    fixture.fence(2);
    fixture.unfence(2);
    fixture.set_isr(&[1, 2, 3]);
    assert_eq!(round(&mut fixture, &mut rounds), 0);
    fixture.now_ms += 300_000;
    assert_eq!(round(&mut fixture, &mut rounds), 1);
    fixture.fence(2);
    fixture.start_kavka_broker(2);
    fixture.set_isr(&[1, 2, 3]);
    assert_eq!(round(&mut fixture, &mut rounds), 1, "a new process need not wait");
}

#[test]
fn new_partitions_get_replicas_on_the_broker_but_other_leaders() {
    let mut fixture = Fixture::with_brokers(3);
    fixture.change_maintenance(Append, "1").unwrap();
    for (name, factor) in [("single", 1), ("triple", 3)] {
        fixture.create_topic(name, 6, factor);
        let partitions = Vec::from_iter((0..6).map(|index| fixture.partition(name, index)));
        assert!(partitions.iter().all(|it| it.leader != 1), "{partitions:?}");
        assert_eq!(partitions.iter().any(|it| it.replicas[0] == 1), factor == 3);
    }
    fixture.fence(2);
    fixture.fence(3);
    fixture.create_topic("last", 1, 1);
    assert_eq!(fixture.partition("last", 0).leader, 1);
}

#[test]
fn move_ends_with_another_leader_unless_only_the_broker_in_maintenance_stays() {
    for (target, leader) in [(&[2, 3][..], 3), (&[2], 2)] {
        let mut fixture = in_maintenance("2");
        let request = reassignment("t", 0, Some(target));
        fixture
            .run(|state, _, _| Ok(state.alter_partition_reassignments(&request)))
            .unwrap();
        let partition = fixture.partition("t", 0);
        assert_eq!((&partition.replicas[..], partition.leader), (target, leader));
    }
}

#[test]
fn list_holds_only_registered_brokers_in_one_spelling() {
    let mut fixture = in_maintenance("3, 01");
    fixture.change_maintenance(Append, "3").unwrap();
    for bad in ["9", "-1", "one", "1;2"] {
        let error = fixture.change_maintenance(Set, bad).unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidConfig, "{bad}");
    }
    assert_eq!(stored(&fixture).unwrap(), "1,3");
    leader_after_round(&mut fixture);
    fixture.run(|state, _, _| state.unregister_broker(1)).unwrap();
    assert_eq!(stored(&fixture).unwrap(), "3");
    assert_eq!(fixture.state.awaiting_leaderships(), [3].into());
    let resource = ConfigResource::broker_default();
    fixture.write(&[notes::config_record(
        &resource,
        MAINTENANCE_BROKERS,
        Some("x, 4,1"),
    )]);
    leader_after_round(&mut fixture);
    assert_eq!(stored(&fixture).unwrap(), "4");
}
