//! The real `kavka mirror` between two or three small simulated clusters.
//!
//! ```text
//! sites          the clusters, the processes of the mirror, and the passing of time
//! applications   the topics, and the clients that write and change them
//! operator       verifies, copies anew and promotes
//! faults         strikes copiers, commands, brokers and topics
//! rehearsals     holds a drill, or moves a group early
//! rights         denies the mirror a topic or a group
//! silence        lets a source answer without records
//! rollback       puts a source's disks back, so that its leader epochs repeat
//! output         what a program has told
//! ledger         every record that a partition has ever had
//! judge          judges each record, position and stop when it is written
//! verdicts       judges a copy when the faults are over
//! successes      judges whether a success of `verify` or `promote` was true
//! churn          runs of their own, in which the source creates and deletes topics
//! cut_off        runs of their own, in which a source broker is cut off from its cluster
//! sequences      all short sequences of promotions, and the offsets of a group after each
//! backup/        runs of their own, with `kavka backup` and `kavka restore` in the place of the mirror
//! ```
//!
//! A *site* is one cluster, and a *link* is a mirror from one site to another. Site 0 is mirrored to site 1,
//! which is then promoted. Some runs also mirror site 1 to site 2 all along, and some go back to site 0.
//! A *lack* is something that the source has and the copy has not, and that is not merely lag.

mod applications;
mod backup;
mod churn;
mod cut_off;
mod faults;
mod judge;
mod ledger;
mod operator;
mod output;
mod rehearsals;
mod rights;
mod rollback;
mod sequences;
mod silence;
mod sites;
mod successes;
mod verdicts;

use super::setup::pick;
use super::workloads::producers::COMPACTED;
use crate::isolation::{Isolated, now_ms};
use crate::kinds::{Kind, kinds, note_struck, require};
use applications::CHANGING;
use faults::Fault;
use kavka_io::switches::{Rule, switch_off};
use silence::Ends;
use sites::{Link, Sites};

const FORTH: Link = Link { from: 0, to: 1 };
const ONWARD: Link = Link { from: 1, to: 2 };
const BACK: Link = Link { from: 1, to: 0 };

kinds! {
    /// Seeds in a row have these in turn.
    enum Variant {
        Plain,
        Rollback,
        Drill,
        /// A group moves before the promotion.
        EarlyMove,
        MirrorOfMirror,
        WayBack,
    }
}

const FIRST_SEEDS: u64 = Variant::ALL.len() as u64;

/// Starts the applications and the mirrors. In some runs the first copy finds logs that are already cleaned.
fn begin(links: &[Link], faults: Vec<Fault>) -> Sites {
    let mut sites = Sites::start(links.len() + 1, faults);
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

/// Also requires the seed's share of the faults, if it is one of the first.
fn choose_faults(seed: u64, variant: Variant) -> Vec<Fault> {
    if seed == 0 {
        // This comes first, because other faults can stop the copy.
        require(Fault::TrimmedCopy);
    }
    // The early move, whose seed is odd, needs a copy that no fault has stopped.
    if seed.is_multiple_of(2) {
        faults::require_faults(seed / 2, FIRST_SEEDS.div_ceil(2));
    }
    let mut kinds = faults::choose_kinds();
    if variant == Variant::EarlyMove && (seed / FIRST_SEEDS).is_multiple_of(2) {
        // These stop topics so often that few groups would move, and then meet a planned promotion.
        kinds.retain(|it| {
            !matches!(
                it,
                Fault::PowerLoss | Fault::Relay | Fault::NewTopic | Fault::TrimmedCopy | Fault::Denial
            )
        });
    }
    kinds
}

fn simulate(seed: u64) {
    let variant = Variant::ALL[(seed % FIRST_SEEDS) as usize];
    let (goes_on, goes_back) = (variant == Variant::MirrorOfMirror, variant == Variant::WayBack);
    let links: &[Link] = if goes_on { &[FORTH, ONWARD] } else { &[FORTH] };
    let mut sites = begin(links, choose_faults(seed, variant));
    let (end_ms, mut moved) = (
        now_ms() + fastrand::i64(0..if goes_back { 1500 } else { 4000 }),
        None,
    );
    match variant {
        Variant::Rollback => sites.roll_back(FORTH),
        // Amid faults `verify` may fail, and then no group moves.
        Variant::EarlyMove if seed < FIRST_SEEDS => {
            sites.run_for(700);
            moved = sites.move_group_early(FORTH);
        }
        _ => {}
    }
    sites.inject_required_faults();
    sites.faults.end_ms = end_ms;
    sites.run_for(fastrand::i64(0..=(end_ms - now_ms()).max(0)));
    match variant {
        Variant::Drill => sites.hold_drill(FORTH),
        Variant::EarlyMove if moved.is_none() => moved = sites.move_group_early(FORTH),
        _ if fastrand::bool() => drop(sites.verify(FORTH)),
        _ => {}
    }
    if variant != Variant::EarlyMove || moved.is_some() {
        note_struck(variant);
    }
    sites.run_for(end_ms - now_ms());
    let settles = fastrand::u8(..3) == 0;
    if settles {
        sites.settle(FORTH);
    }
    sites.promote(
        FORTH,
        fastrand::u8(
            ..if settles || goes_back || moved.is_some() {
                4
            } else {
                2
            },
        ) == 0,
    );
    if let Some(group) = moved {
        sites.check_moved_group(FORTH, &group);
    } else if goes_on {
        sites.start_applications(1);
        strike_for(&mut sites, 500);
        sites.settle(ONWARD);
    } else if goes_back {
        go_back(&mut sites);
    }
}

fn go_back(sites: &mut Sites) {
    // A topic that was made anew is somebody else's to the mirror, which tells the operator to delete it.
    if sites.judge.source_id(1, CHANGING.name) != sites.topic_id(0, CHANGING.name) {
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
    let kinds = [
        Variant::names(),
        faults::names_of_faults(),
        vec![Fault::TrimmedCopy.name()],
    ]
    .concat();
    simulation.expect_every_kind(FIRST_SEEDS, FIRST_SEEDS, &kinds);
}

/// `accident` is staged so that one of the first seeds shows the harm.
fn expect_harm(rule: Rule, harm: &str, accident: fn(&mut Sites)) {
    let simulation = Isolated::new(move |_| {
        switch_off(Some(rule));
        let mut sites = begin(&[FORTH], Vec::new());
        sites.run_for(700);
        accident(&mut sites);
        if !sites.is_promoted(FORTH.to, CHANGING.name) {
            sites.settle(FORTH);
        }
    });
    simulation.search_for_violation(0..40, harm);
}

/// The copier or the recorder is away for long, and `faults` strike meanwhile.
fn stay_away(sites: &mut Sites, faults: &[Fault]) {
    sites.end_program(sites.links[0].copier_hosts()[0]);
    sites.faults.no_start_until_ms = sites.disturb(2200);
    sites.faults.kinds = faults.to_vec();
    strike_for(sites, 1000);
}

fn fall_silent(sites: &mut Sites) {
    sites.silence(sites.links[0], COMPACTED, Ends::True, 2000);
    sites.run_for(2000);
}

#[test]
fn copy_mixes_two_branches_if_its_end_is_not_matched() {
    expect_harm(Rule::MatchCopiedEnd, judge::TWO_BRANCHES, |sites| {
        stay_away(sites, &[Fault::PowerLoss])
    });
}

#[test]
fn copy_mixes_two_branches_if_an_equal_epoch_is_believed() {
    expect_harm(Rule::CompareDespiteEqualEpoch, judge::TWO_BRANCHES, |sites| {
        sites.roll_back(FORTH)
    });
}

#[test]
fn deleted_key_lives_on_if_a_late_gap_is_passed() {
    expect_harm(Rule::StopAtLateGap, judge::LIVES_ON, |sites| {
        stay_away(sites, &[])
    });
}

#[test]
fn value_is_lost_if_silence_counts_as_a_gap() {
    expect_harm(Rule::AwaitProofOfGap, judge::LAST_VALUE, fall_silent);
}

#[test]
fn position_runs_ahead_if_no_checkpoint_is_awaited() {
    expect_harm(Rule::AwaitCheckpoint, judge::AHEAD_OF_OUTPUT, |sites| {
        stay_away(sites, &[])
    });
}

#[test]
fn transaction_hangs_if_its_deleted_marker_is_not_replaced() {
    expect_harm(Rule::AbortSkippedTransactions, verdicts::HANGS, |sites| {
        stay_away(sites, &[Fault::DeletedRecords])
    });
}

#[test]
fn trimmed_copy_is_verified_if_no_log_start_is_judged() {
    expect_harm(Rule::JudgeLogStarts, successes::FALSE_SUCCESS, |sites| {
        sites.faults.kinds = vec![Fault::TrimmedCopy];
        strike_for(sites, 1000);
        sites.verify(FORTH);
    });
}

#[test]
fn moved_group_loses_its_place_if_each_partition_is_judged_alone() {
    expect_harm(Rule::KeepMovedGroup, rehearsals::LOSES_ITS_PLACE, |sites| {
        let (group, is_forced) = (sites.move_group_early(FORTH).unwrap(), false);
        sites.promote(FORTH, is_forced);
        sites.check_moved_group(FORTH, &group);
    });
}

#[test]
fn drill_leaves_no_copy_if_its_topic_is_not_copied_again() {
    expect_harm(Rule::CopyAgainAfterDrill, verdicts::HAS_NO_COPY, |sites| {
        sites.hold_drill(FORTH)
    });
}

#[test]
fn same_seed_gives_the_same_run() {
    let simulation = Isolated::new(simulate);
    assert_eq!(simulation.run(1), simulation.run(1));
}
