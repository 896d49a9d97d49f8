//! Voters whose disks are damaged or emptied.

use super::damage::{Damage, batch_positions, empty_disk, files_of, run};
use super::faults::FIRST_SEEDS;
use super::invariants::progress::heal_and_check;
use super::quorum::{QuorumEvent, QuorumShape, SimQuorum};
use crate::kinds::{Kind, run_seeds_with_kinds};
use kavka_raft::PlantedBug;
use kavka_test_support::seeds::failure_of;

#[test]
fn invariants_hold_while_disks_lie() {
    run_seeds_with_kinds(100, FIRST_SEEDS, &Damage::names(), |seed| run(seed, None));
}

#[test]
fn runs_notice_a_start_that_trusts_its_files_or_its_vote() {
    for bug in [PlantedBug::FilesAreNotInspected, PlantedBug::NoProbation] {
        let seed = (0..500).find(|seed| failure_of(|| _ = run(*seed, Some(bug))).is_some());
        let struck = run(seed.expect("no seed finds the planted bug"), None);
        assert!(Damage::names().iter().any(|name| struck.contains(name)));
    }
}

/// Returns a static quorum, its leader, and the next two ids.
fn founded(voters: i32, bug: Option<PlantedBug>) -> (SimQuorum, [i32; 3]) {
    let shape = QuorumShape {
        voters,
        spare_controllers: 0,
        is_static: true,
    };
    let mut quorum = SimQuorum::start(0, shape, |config| config.planted_bug = bug);
    quorum.run_for(1000);
    let leader = quorum.leader().unwrap();
    quorum.append(leader);
    quorum.run_for(100);
    (quorum, [0, 1, 2].map(|step| (leader - 1 + step) % voters + 1))
}

fn start(quorum: &mut SimQuorum, ids: &[i32]) {
    for id in ids {
        quorum.scheduler.after(0, QuorumEvent::Start(*id));
    }
}

fn flip_in_last_batch(quorum: &mut SimQuorum, id: i32, bit: u64) {
    quorum.invariants.forget_log(id);
    let replica = quorum.replica(id);
    replica.was_damaged = true;
    let path = files_of(replica, ".log").pop().unwrap();
    let batch = batch_positions(replica, &path).pop().unwrap() as u64;
    replica.disk.flip_bit(&path, 8 * batch + bit).unwrap();
    replica.disk.write_back();
}

fn passes_but_not_with(bug: PlantedBug, scenario: impl Fn(Option<PlantedBug>)) {
    scenario(None);
    assert!(failure_of(|| scenario(Some(bug))).is_some());
}

#[test]
fn voter_that_has_lost_a_record_waits_for_the_only_other_one_that_has_it() {
    for is_emptied in [true, false] {
        passes_but_not_with(PlantedBug::NoProbation, |bug| {
            let (mut quorum, [leader, victim, stale]) = founded(3, bug);
            quorum.kill(stale);
            quorum.append(leader);
            quorum.run_for(100);
            quorum.kill(leader);
            quorum.kill(victim);
            match is_emptied {
                true => empty_disk(&mut quorum, victim),
                false => flip_in_last_batch(&mut quorum, victim, 8 * 65),
            }
            // The probation outlasts a restart.
            for _ in 0..2 {
                quorum.cut_power(victim);
                start(&mut quorum, &[victim, stale]);
                assert!(!quorum.reaches(20_000, |quorum| quorum.leader().is_some()));
            }
            heal_and_check(&mut quorum);
        });
    }
}

#[test]
fn stale_voter_whose_last_epoch_has_risen_ends_no_other() {
    passes_but_not_with(PlantedBug::FilesAreNotInspected, |bug| {
        let (mut quorum, [leader, victim, _]) = founded(3, bug);
        quorum.kill(victim);
        quorum.append(leader);
        quorum.run_for(100);
        flip_in_last_batch(&mut quorum, victim, 8 * 14);
        start(&mut quorum, &[victim]);
        quorum.run_for(5000);
        heal_and_check(&mut quorum);
        assert_eq!(quorum.leader(), Some(leader));
    });
}

#[test]
fn emptied_voter_does_not_help_a_deposed_leader_to_commit() {
    passes_but_not_with(PlantedBug::NoProbation, |bug| {
        let (mut quorum, [deposed, victim, other]) = founded(3, bug);
        // The others elect after the fetch timeout, and the leader resigns only after one and a half.
        quorum.isolate(deposed);
        quorum.run_for(2700);
        let leader = quorum.leader().filter(|leader| *leader != deposed).unwrap();
        quorum.append(leader);
        quorum.run_for(20);
        empty_disk(&mut quorum, victim);
        quorum.network.mend_cuts();
        quorum.isolate(other);
        quorum.append(deposed).unwrap();
        start(&mut quorum, &[victim]);
        quorum.run_for(5000);
        heal_and_check(&mut quorum);
    });
}

#[test]
fn emptied_voters_elect_the_longest_log_once_all_voters_run() {
    for voters in [2, 3] {
        let (mut quorum, [survivor, ..]) = founded(voters, None);
        quorum.kill(survivor);
        for id in (1..=voters).filter(|id| *id != survivor) {
            empty_disk(&mut quorum, id);
        }
        start(&mut quorum, &[survivor, survivor % voters + 1]);
        quorum.run_for(5000);
        heal_and_check(&mut quorum);
        assert_eq!(quorum.leader(), Some(survivor));
    }
}

#[test]
fn emptied_voter_of_five_votes_again_although_another_stays_down() {
    let (mut quorum, [leader, victim, down]) = founded(5, None);
    quorum.kill(down);
    empty_disk(&mut quorum, victim);
    start(&mut quorum, &[victim]);
    quorum.run_for(1000);
    quorum.kill(leader);
    assert!(quorum.reaches(5000, |quorum| quorum.leader().is_some()));
    assert!(quorum.reaches(1000, |quorum| !quorum.replicas[&victim].is_on_probation()));
}

#[test]
fn bare_majority_founds_a_quorum_and_elects_again() {
    let shape = QuorumShape {
        voters: 3,
        spare_controllers: 0,
        is_static: true,
    };
    let mut quorum = SimQuorum::start(0, shape, |_| {});
    quorum.isolate(3);
    for _ in 0..2 {
        assert!(quorum.reaches(5000, |quorum| quorum.leader().is_some()));
        [1, 2].into_iter().for_each(|id| quorum.kill(id));
        start(&mut quorum, &[1, 2]);
    }
    heal_and_check(&mut quorum);
}
