use super::faults::{CrashAfter, FIRST_SEEDS, Fault, run};
use crate::kinds::{Kind, run_seeds_with_kinds};
use kavka_raft::PlantedBug;
use kavka_test_support::seeds::failure_of;

#[test]
fn invariants_hold_under_random_faults() {
    let kinds = [Fault::names(), CrashAfter::names()].concat();
    run_seeds_with_kinds(200, FIRST_SEEDS, &kinds, |seed| run(seed, None).struck);
}

#[test]
fn same_seed_gives_the_same_run() {
    let outcome = |seed| {
        let mut quorum = run(seed, None);
        (
            quorum.process(1).unwrap().applied,
            quorum.scheduler.now_ms(),
            quorum.random.u64(..),
        )
    };
    for seed in 0..10 {
        assert_eq!(outcome(seed), outcome(seed), "seed {seed}");
    }
}

fn assert_caught(bug: PlantedBug, expected: &str) {
    let failure = (0..5000).find_map(|seed| Some((seed, failure_of(|| drop(run(seed, Some(bug))))?)));
    let (seed, message) = failure.expect("no seed finds the planted bug");
    println!("seed {seed} finds {bug:?}");
    assert!(message.contains(expected), "{message}");
    // Without the bug the same seed passes.
    run(seed, None);
}

#[test]
fn planted_bug_that_commits_an_old_epoch_by_counting_is_caught() {
    assert_caught(
        PlantedBug::OldEpochIsCommittedByCounting,
        "could be elected without the committed",
    );
}

#[test]
fn planted_bug_that_forgets_a_vote_is_caught() {
    assert_caught(PlantedBug::VoteIsNotPersisted, "has voted twice");
}
