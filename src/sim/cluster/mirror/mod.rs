//! The real `kavka mirror` between two or three small simulated clusters.
//!
//! ```text
//! sites          the clusters, the processes of the mirror, and the passing of time
//! applications   the topics, and the clients that write and change them
//! operator       verifies, copies anew and promotes
//! faults         strikes copiers, commands, brokers and topics
//! ledger         every record that a partition has ever had
//! judge          judges each record, position and stop when it is written
//! verdicts       judges a copy when the faults are over
//! backup/        runs of their own, with `kavka backup` and `kavka restore` in the place of the mirror
//! ```
//!
//! A *site* is one cluster, and a *link* is a mirror from one site to another. Site 0 is mirrored to site 1,
//! which is then promoted. Some runs also mirror site 1 to site 2 all along, and some go back to site 0.

mod applications;
mod backup;
mod faults;
mod judge;
mod ledger;
mod operator;
mod sites;
mod verdicts;

use super::setup::pick;
use crate::isolation::{Isolated, now_ms};
use applications::CHANGING;
use faults::Fault;
use kavka_io::switches::{Rule, switch_off};
use kavka_test_support::seeds::run_seeds;
use sites::{Link, Sites};

const FORTH: Link = Link { from: 0, to: 1 };
const ONWARD: Link = Link { from: 1, to: 2 };
const BACK: Link = Link { from: 1, to: 0 };

/// Starts the applications and the mirrors. In some runs the first copy finds logs that are already cleaned.
fn begin(links: &[Link], faults: Vec<Fault>) -> Sites {
    let mut sites = Sites::start(links.len() + 1);
    sites.faults.kinds = faults;
    sites.start_applications(0);
    sites.run_for(pick(&[0, 200, 1500]));
    sites.links.extend(links);
    sites.run_for(pick(&[0, 500, 500]));
    sites
}

fn strike_for(sites: &mut Sites, duration_ms: i64) {
    sites.faults.end_ms = now_ms() + duration_ms;
    sites.run_for(duration_ms);
}

/// Of six seeds in a row, one has a mirror of a mirror, and one goes back.
fn simulate(seed: u64) {
    let (goes_on, goes_back) = (seed % 6 == 4, seed % 6 == 5);
    let links: &[Link] = if goes_on { &[FORTH, ONWARD] } else { &[FORTH] };
    let mut sites = begin(links, faults::choose_kinds());
    strike_for(&mut sites, fastrand::i64(0..if goes_back { 1500 } else { 4000 }));
    let settles = fastrand::u8(..3) == 0;
    if settles {
        sites.settle(FORTH);
    }
    sites.promote(
        FORTH,
        fastrand::u8(..if settles || goes_back { 4 } else { 2 }) == 0,
    );
    if goes_on {
        sites.start_applications(1);
        strike_for(&mut sites, 500);
        sites.settle(ONWARD);
    } else if goes_back {
        go_back(&mut sites);
    }
}

fn go_back(sites: &mut Sites) {
    // A topic that was made anew is somebody else's to the mirror, which tells the operator to delete it.
    let id = sites.worlds[0]
        .metadata()
        .topics
        .by_name(CHANGING.name)
        .map(|it| it.id);
    if sites.judge.source_id(1, CHANGING.name) != id {
        sites.complete(0, "a topic is deleted", async |mut admin| {
            admin.delete_topics(vec![CHANGING]).await
        });
    }
    sites.faults.kinds.retain(|it| !matches!(it, Fault::NewTopic));
    // The first mirror may well be left running.
    if fastrand::bool() {
        sites.links.clear();
        FORTH
            .copier_hosts()
            .into_iter()
            .for_each(|host| drop(sites.end_program(host)));
    }
    sites.start_applications(1);
    // The way back is behind by the time that has passed since the promotion.
    sites.disturb(0);
    sites.links.push(BACK);
    strike_for(sites, fastrand::i64(200..1500));
    sites.settle(BACK);
    sites.promote(BACK, false);
}

#[test]
fn mirror_keeps_a_prefix_of_its_source() {
    let simulation = Isolated::new(simulate);
    run_seeds(6, |seed| simulation.expect_success(seed));
}

/// The copier is away for long, and `faults` strike meanwhile, so that one of the first seeds shows the harm.
fn expect_harm(rule: Rule, faults: &'static [Fault], harm: &str) {
    let simulation = Isolated::new(move |_| {
        switch_off(Some(rule));
        let mut sites = begin(&[FORTH], faults.to_vec());
        sites.run_for(700);
        sites.end_program(FORTH.copier_hosts()[0]);
        sites.faults.no_start_until_ms = sites.disturb(2200);
        strike_for(&mut sites, 1000);
        sites.settle(FORTH);
    });
    simulation.search_for_violation(0..40, harm);
}

#[test]
fn copy_mixes_two_branches_if_its_end_is_not_matched() {
    expect_harm(Rule::MatchCopiedEnd, &[Fault::PowerLoss], judge::TWO_BRANCHES);
}

#[test]
fn deleted_key_lives_on_if_a_late_gap_is_passed() {
    expect_harm(Rule::StopAtLateGap, &[], judge::LIVES_ON);
}

#[test]
fn position_runs_ahead_if_no_checkpoint_is_awaited() {
    expect_harm(Rule::AwaitCheckpoint, &[], judge::AHEAD_OF_OUTPUT);
}

#[test]
fn transaction_hangs_if_its_deleted_marker_is_not_replaced() {
    expect_harm(
        Rule::AbortSkippedTransactions,
        &[Fault::DeletedRecords],
        verdicts::HANGS,
    );
}

#[test]
fn same_seed_gives_the_same_run() {
    let simulation = Isolated::new(simulate);
    assert_eq!(simulation.run(1), simulation.run(1));
}
