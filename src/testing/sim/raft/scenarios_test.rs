//! Single situations with Kafka's default timeouts. The time limits are in simulated time.

use std::io::ErrorKind;

use super::invariants::progress::heal_and_check;
use super::quorum::{QuorumEvent, QuorumShape, SimQuorum};
use super::replica::{SimReplica, directory_id, endpoint};
use crate::clock::DriftingClock;
use kavka_io::sim_disk::SimOperation;
use kavka_metrics::Page;
use kavka_protocol::ErrorCode;
use kavka_raft::files::storage::BootstrapCheckpoint;
use kavka_raft::{RaftClient, RaftEndpoint};

const THREE: QuorumShape = QuorumShape {
    voters: 3,
    spare_controllers: 0,
    is_static: false,
};

/// True if all running nodes know the same running leader and have applied its whole log.
fn is_settled(quorum: &SimQuorum) -> bool {
    quorum
        .leader()
        .map(|id| client(quorum, id))
        .is_some_and(|leader| {
            quorum.processes().all(|process| {
                process.client.leader_and_epoch() == leader.leader_and_epoch()
                    && process.applied.end.offset == leader.log_end_offset()
            })
        })
}

fn client(quorum: &SimQuorum, id: i32) -> &RaftClient {
    &quorum.process(id).unwrap().client
}

fn voter_ids(quorum: &SimQuorum, id: i32) -> Vec<i32> {
    client(quorum, id).voters().ids().collect()
}

/// Returns the quorum and its leader.
fn settled(seed: u64, shape: QuorumShape) -> (SimQuorum, i32) {
    let mut quorum = SimQuorum::start(seed, shape, |_| {});
    assert!(quorum.reaches(250, is_settled), "seed {seed}");
    quorum.run_for(1000);
    let leader = quorum.leader().unwrap();
    (quorum, leader)
}

#[test]
fn killed_leader_is_replaced_long_before_the_fetch_timeout() {
    for seed in 0..40 {
        let (mut quorum, leader) = settled(
            seed,
            QuorumShape {
                voters: [3, 5][seed as usize % 2],
                ..THREE
            },
        );
        // The voter that stands first may have the shorter log.
        quorum.append(leader);
        quorum.run_for(seed as i64 % 5);
        quorum.append(leader);
        quorum.run_for(3);
        quorum.kill(leader);
        assert!(quorum.reaches(300, is_settled), "seed {seed}");
    }
}

#[test]
fn leader_that_shuts_down_hands_over_at_once() {
    let (mut quorum, leader) = settled(0, THREE);
    client(&quorum, leader).shutdown();
    quorum.wake(leader);
    assert!(quorum.reaches(20, |quorum| quorum.leader().is_some_and(|id| id != leader)));
    assert!(quorum.process(leader).is_none());
}

#[test]
fn commit_reaches_all_nodes_without_waiting_for_a_fetch_to_expire() {
    let (mut quorum, leader) = settled(0, THREE);
    quorum.append(leader);
    assert!(quorum.reaches(20, is_settled));
}

#[test]
fn voter_that_restarts_or_cannot_reach_the_leader_does_not_unseat_it() {
    let (mut quorum, leader) = settled(0, THREE);
    let before = client(&quorum, leader).leader_and_epoch();
    let follower = leader % 3 + 1;
    quorum.network.isolate(follower, [leader]);
    quorum.run_for(20_000);
    quorum.kill(follower);
    heal_and_check(&mut quorum);
    assert_eq!(client(&quorum, follower).leader_and_epoch(), before);
}

#[test]
fn isolated_leader_resigns_and_takes_back_its_uncommitted_voter_change() {
    let (mut quorum, leader) = settled(0, THREE);
    quorum.isolate(leader);
    let mut first = quorum.toggle_voter(leader, leader % 3 + 1);
    let mut second = quorum.toggle_voter(leader, leader);
    quorum.run_for(10);
    assert_eq!(second.try_recv().unwrap().error(), ErrorCode::RequestTimedOut);
    assert_eq!(voter_ids(&quorum, leader).len(), 2);
    quorum.run_for(3600);
    assert_eq!(first.try_recv().unwrap().error(), ErrorCode::RequestTimedOut);
    assert_eq!(client(&quorum, leader).leader_and_epoch().leader_id, None);
    heal_and_check(&mut quorum);
    assert_eq!(voter_ids(&quorum, leader), [1, 2, 3]);
}

#[test]
fn static_quorum_is_upgraded_and_then_replaces_its_leader_by_a_new_voter() {
    let (mut quorum, leader) = settled(
        0,
        QuorumShape {
            is_static: true,
            spare_controllers: 1,
            ..THREE
        },
    );
    let toggle = |quorum: &mut SimQuorum, id| {
        let mut answer = quorum.toggle_voter(leader, id);
        quorum.run_for(300);
        answer.try_recv().unwrap().error()
    };
    assert_eq!(toggle(&mut quorum, 4), ErrorCode::UnsupportedVersion);
    let epoch = client(&quorum, leader).leader_and_epoch().epoch;
    for (validate_only, version) in [(true, 0), (false, 1)] {
        client(&quorum, leader)
            .upgrade_kraft_version(epoch, 1, validate_only)
            .unwrap();
        quorum.run_for(1000);
        assert_eq!(client(&quorum, 5).kraft_version(), version);
    }
    assert_eq!(toggle(&mut quorum, 4), ErrorCode::None);
    assert_eq!(toggle(&mut quorum, leader), ErrorCode::None);
    assert!(is_settled(&quorum));
    assert_ne!(quorum.leader(), Some(leader));
    assert_eq!(
        voter_ids(&quorum, 5),
        Vec::from_iter((1..=4).filter(|id| *id != leader))
    );
}

#[test]
fn upgrade_is_refused_while_a_voter_has_not_reported_to_this_leader() {
    let (mut quorum, leader) = settled(
        0,
        QuorumShape {
            is_static: true,
            ..THREE
        },
    );
    quorum.kill(leader);
    quorum.run_for(2000);
    let leader = client(&quorum, quorum.leader().unwrap());
    let result = leader.upgrade_kraft_version(leader.leader_and_epoch().epoch, 1, false);
    assert_eq!(result.unwrap_err().code, ErrorCode::InvalidUpdateVersion);
}

#[test]
fn one_of_two_voters_that_dies_while_it_removes_itself_finishes_the_removal() {
    let (mut quorum, leader) = settled(0, QuorumShape { voters: 2, ..THREE });
    quorum.isolate(leader);
    drop(quorum.toggle_voter(leader, leader));
    quorum.run_for(10);
    quorum.kill(leader);
    heal_and_check(&mut quorum);
    assert_eq!(voter_ids(&quorum, 3), [3 - leader]);
}

#[test]
fn voter_with_a_new_disk_downloads_a_snapshot_and_joins_again() {
    let (mut quorum, leader) = settled(0, THREE);
    let id = leader % 3 + 1;
    quorum.replica(leader).take_snapshot();
    quorum.kill(id);
    let mut config = quorum.replica(id).config.clone();
    config.directory_id = directory_id(99);
    config.auto_join = true;
    config.fetch_snapshot_max_bytes = 50;
    *quorum.replica(id) =
        SimReplica::formatted(config, &BootstrapCheckpoint::default(), DriftingClock::new(100));
    quorum.scheduler.after(1000, QuorumEvent::Start(id));
    let key = quorum.replica(id).key();
    let has_first_bytes = |quorum: &SimQuorum| {
        let download = quorum
            .process(id)
            .and_then(|process| process.client.snapshot_download());
        download.is_some_and(|(_, bytes)| bytes > 0)
    };
    assert!(quorum.reaches(3000, has_first_bytes));
    assert!(quorum.reaches(2000, |quorum| client(quorum, 4).voters().is_voter(&key)));
    assert!(quorum.process(id).unwrap().log.log_start_offset() > 0);
    assert_eq!(client(&quorum, id).snapshot_download(), None);
}

#[test]
fn leader_whose_advertised_port_is_wrong_resigns() {
    let shape = QuorumShape { voters: 2, ..THREE };
    let mut quorum = SimQuorum::start(0, shape, |config| config.listeners = vec![endpoint(3)]);
    assert!(quorum.reaches(5000, |quorum| quorum.leader().is_some()));
    let first = client(&quorum, quorum.leader().unwrap()).leader_and_epoch();
    assert!(
        quorum.reaches(10_000, |quorum| client(quorum, 1).leader_and_epoch().epoch
            > first.epoch)
    );
}

#[test]
fn voter_with_a_new_listener_updates_its_entry() {
    let (mut quorum, leader) = settled(0, THREE);
    let id = leader % 3 + 1;
    quorum.kill(id);
    quorum
        .replica(id)
        .config
        .listeners
        .push(RaftEndpoint::new("SECOND", "simulated", 99));
    heal_and_check(&mut quorum);
    assert!(quorum.reaches(1000, |quorum| client(quorum, 4).voters().endpoints(id).len() == 2));
}

#[test]
fn follower_with_a_full_disk_catches_up_when_there_is_room() {
    let (mut quorum, leader) = settled(0, THREE);
    let disk = quorum.replica(leader % 3 + 1).disk.clone();
    disk.fail_from(SimOperation::Write, 0, ErrorKind::StorageFull);
    let end_offset = quorum.append(leader);
    assert!(!quorum.reaches(5000, is_settled));
    assert_eq!(client(&quorum, leader).high_watermark(), end_offset);
    let active_controller = client(&quorum, leader % 3 + 1).active_controller();
    assert!(active_controller.borrow().is_none());
    disk.heal();
    assert!(quorum.reaches(1000, is_settled));
    assert!(active_controller.borrow().is_some());
}

#[test]
fn leader_with_a_full_disk_hands_over() {
    let (mut quorum, leader) = settled(0, THREE);
    let disk = quorum.replica(leader).disk.clone();
    disk.fail_from(SimOperation::Write, 0, ErrorKind::StorageFull);
    quorum.append(leader);
    assert!(quorum.reaches(100, |quorum| quorum.leader().is_some_and(|id| id != leader)));
    // It cannot even store the new epoch, and waits.
    quorum.run_for(20_000);
    assert_eq!(client(&quorum, leader).leader_and_epoch().leader_id, None);
    disk.heal();
    assert!(quorum.reaches(500, is_settled));
}

#[test]
fn metrics_show_the_roles_and_the_recent_commits() {
    let (mut quorum, leader) = settled(0, THREE);
    let metric = |quorum: &SimQuorum, id, name: &str| -> f64 {
        let mut page = Page::default();
        client(quorum, id).write_metrics(&mut page);
        let (text, prefix) = (page.into_text(), format!("kafka_server_raft_metrics_{name} "));
        text.lines()
            .find_map(|line| line.strip_prefix(&prefix))
            .expect(name)
            .parse()
            .unwrap()
    };
    let end_offset = quorum.append(leader).unwrap() as f64;
    quorum.run_for(100);
    assert_eq!(metric(&quorum, 4, "current_state{state=\"observer\"}"), 1.0);
    assert_eq!(metric(&quorum, 4, "current_leader"), f64::from(leader));
    assert_eq!(metric(&quorum, 4, "high_watermark"), end_offset);
    assert_eq!(metric(&quorum, 4, "fetch_records_rate"), end_offset / 30.0);
    assert_eq!(metric(&quorum, leader, "number_of_observers"), 1.0);
    for name in ["commit_latency_avg", "election_latency_max"] {
        assert!((1.0..20.0).contains(&metric(&quorum, leader, name)), "{name}");
    }
    quorum.run_for(80_000);
    assert!(metric(&quorum, leader, "commit_latency_max").is_nan());
    assert_eq!(metric(&quorum, 4, "fetch_records_rate"), 0.0);
}

#[test]
fn append_that_fails_on_a_full_disk_leaves_no_epoch_behind() {
    let (mut quorum, leader) = settled(0, THREE);
    let (disk, log) = (
        quorum.replica(4).disk.clone(),
        quorum.process(4).unwrap().log.clone(),
    );
    let epoch = log.latest_epoch();
    quorum.kill(leader);
    assert!(quorum.reaches(300, |quorum| {
        client(quorum, 4)
            .leader_and_epoch()
            .leader_id
            .is_some_and(|id| id != leader)
    }));
    disk.fail_from(SimOperation::Write, 0, ErrorKind::StorageFull);
    quorum.run_for(100);
    assert_eq!(log.latest_epoch(), epoch);
    disk.heal();
    assert!(quorum.reaches(1000, is_settled));
}

#[test]
fn crash_at_any_write_of_a_download_leaves_the_log_with_the_snapshots_epoch() {
    let mut installed = 0;
    for changes in 0..40 {
        let mut quorum = SimQuorum::start(0, THREE, |config| {
            config.metadata_max_retention_bytes = 0;
            config.retention_check_interval_ms = 1000;
        });
        quorum.run_for(1000);
        let first = quorum.leader().unwrap();
        quorum.isolate(first);
        quorum.run_for(8000);
        let leader = quorum.leader().unwrap();
        quorum.replica(leader).take_snapshot();
        let id = client(&quorum, leader).latest_snapshot_id().unwrap();
        // The leader's retention deletes the records that the isolated node lacks.
        assert!(quorum.reaches(
            2000,
            |quorum| quorum.process(leader).unwrap().log.log_start_offset() == id.offset
        ));
        quorum.replica(first).is_disk_doomed = true;
        quorum
            .replica(first)
            .disk
            .fail_from(SimOperation::AnyChange, changes, ErrorKind::Other);
        quorum.network.mend_cuts();
        quorum.reaches(3000, |quorum| quorum.process(first).is_none());
        quorum.kill(first);
        quorum.replica(first).start(0);
        let log = &quorum.process(first).unwrap().log;
        if log.log_start_offset() == id.offset && log.log_end_offset() == id.offset {
            assert_eq!(
                log.latest_epoch().unwrap_or(id.epoch),
                id.epoch,
                "{changes} changes"
            );
            installed += 1;
        }
    }
    assert!(installed > 0);
}
