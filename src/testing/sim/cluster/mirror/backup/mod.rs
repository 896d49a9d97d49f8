//! The real `kavka backup` of site 0, and `kavka restore` into that or into site 1.
//!
//! ```text
//! recorders   keeps a recorder running, and strikes it and the store
//! operator    lists, verifies, damages and restores
//! store       misbehaves, and judges each write and deletion
//! times       reads a checkpoint without the backup's code
//! judge       compares each of those with the source
//! verdicts    compares restored topics with their checkpoint
//! churn       runs of their own, in which the source creates and deletes topics
//! sequences   all short sequences of restores, and the offsets of a group after each
//! ```
//!
//! So every time is judged, although a run restores only one or two.

mod churn;
mod judge;
mod operator;
mod recorders;
mod sequences;
mod store;
mod times;
mod verdicts;

use std::rc::Rc;

pub use recorders::Recorders;

use super::applications::TRIMMED;
use super::faults::{Fault, choose_kinds, names_of_faults, require_faults};
use super::judge::{AHEAD_OF_OUTPUT, LAST_VALUE, LIVES_ON, TWO_BRANCHES};
use super::sites::{Link, Sites};
use super::{fall_silent, stay_away};
use crate::cluster::bucket::StoreFault;
use crate::cluster::setup::pick;
use crate::cluster::workloads::producers::COMPACTED;
use crate::cluster::workloads::transactions::INPUT;
use crate::isolation::{Isolated, note, now_ms};
use crate::kinds::{Kind, next_required, require_share};
use kavka_io::switches::{Rule, switch_off};
use operator::{Damage, Wish};
use recorders::RecorderFault;

/// The recorders run on the machines of this link's copiers, where the mirror's faults find them.
const HOME: Link = Link { from: 0, to: 0 };
/// The first has a second cluster, and the other a rollback.
const FIRST_SEEDS: u64 = 2;

fn begin(site_count: usize, faults: Vec<Fault>, recorders: Recorders) -> Sites {
    begin_on(Sites::start(site_count, faults), recorders)
}

fn begin_on(mut sites: Sites, mut recorders: Recorders) -> Sites {
    sites.start_applications(0);
    sites.run_for(pick(&[0, 200, 1500]));
    recorders.began_ms = now_ms();
    (sites.links, sites.recorders) = (vec![HOME], Some(Rc::new(recorders)));
    sites.run_for(pick(&[0, 500, 500]));
    sites
}

/// Of three seeds in a row, one has a second cluster. Of six, one has a rollback.
fn simulate(seed: u64) {
    require_faults(seed, FIRST_SEEDS);
    require_share::<StoreFault>(seed, FIRST_SEEDS, &[]);
    require_share::<RecorderFault>(seed, FIRST_SEEDS, &[]);
    require_share::<Damage>(seed, FIRST_SEEDS, &[]);
    let site_count = if seed.is_multiple_of(3) { 2 } else { 1 };
    let mut sites = begin(site_count, choose_kinds(), Recorders::random());
    let end_ms = now_ms() + fastrand::i64(500..4000);
    if seed % 6 == 1 {
        sites.roll_back(HOME);
    }
    sites.inject_required_backup_faults();
    sites.inject_required_faults();
    sites.faults.end_ms = end_ms;
    while now_ms() + 500 < sites.faults.end_ms {
        sites.run_for(fastrand::i64(1..1000));
        sites.inspect_backup(fastrand::u8(..3) == 0);
    }
    let early = fastrand::choice(sites.kept_times()).filter(|_| fastrand::bool());
    let early = early.map(|time| {
        Wish::new(time, fastrand::usize(..site_count), "early-", |_| {
            fastrand::bool()
        })
    });
    let early = early.filter(|wish| !wish.names.is_empty() && sites.restore(wish));
    settle(&mut sites, early);
    let mut wish = last_wish(&mut sites);
    if fastrand::u8(..4) == 0 || next_required::<Damage>().is_some() {
        sites.damage_object(&mut wish);
    }
    sites.faults.end_ms = now_ms() + pick(&[0, 300, 600]);
    if sites.restore(&wish) {
        sites.heal();
        sites.check_restored(&wish);
    }
}

/// Ends the faults and the applications. The backup must then become complete, and delete what has expired.
fn settle(sites: &mut Sites, restored: Option<Wish>) {
    sites.applications.stop();
    sites.heal();
    sites.stop_applications();
    restored.iter().for_each(|wish| sites.check_restored(wish));
    let (rest_ms, store) = (now_ms(), sites.recorders().store.clone());
    sites.wait(|sites| sites.check_backup_caught_up(rest_ms));
    sites.run_until("no request is late", |_| !store.0.lock().has_late_changes());
    // A single backup deletes nothing unless it is complete.
    let hangs = sites.has_open_transaction(0);
    if hangs {
        note("a transaction hangs at the source");
        sites.recorders().single_percent.set(0);
    }
    // A new recorder deletes at once, which saves most runs the wait.
    if hangs || fastrand::u8(..8) > 0 {
        sites.stop_recorders();
        sites.recorders().are_wanted.set(true);
    }
    sites.wait(|_| store.0.lock().check_tidy(rest_ms));
}

/// Stops the recorders. The wish is for all topics, or for one that is deleted first.
fn last_wish(sites: &mut Sites) -> Wish {
    let site = sites.worlds.len() - 1;
    sites.stop_recorders();
    sites.inspect_backup(true);
    let (mut times, topic) = (sites.kept_times(), pick(&[INPUT, COMPACTED, TRIMMED]));
    times.retain(|it| it.topics.contains_key(topic.name));
    // The later times are alike, because the applications had ended.
    let time = times[fastrand::usize(..times.len().div_ceil(pick(&[1, 2])))].clone();
    if fastrand::u8(..4) == 0 {
        sites.restore_over_existing(&Wish::new(time.clone(), 0, "", |_| true));
    }
    if site > 0 || fastrand::bool() {
        return Wish::new(time, site, if site > 0 { "" } else { "late-" }, |_| true);
    }
    sites.complete(0, "a topic is deleted", async move |mut admin| {
        admin.delete_topics(vec![topic]).await
    });
    Wish::new(time, 0, "", |name| name == topic.name)
}

#[test]
fn listed_times_can_be_restored() {
    let simulation = Isolated::new(simulate);
    let kinds = [
        names_of_faults(),
        StoreFault::names(),
        RecorderFault::names(),
        Damage::names(),
    ]
    .concat();
    simulation.expect_every_kind(6, FIRST_SEEDS, &kinds);
}

/// `accident` is staged so that one of the first seeds shows the harm.
fn expect_harm(rule: Rule, harm: &str, accident: fn(&mut Sites)) {
    let simulation = Isolated::new(move |_| {
        switch_off(Some(rule));
        let mut recorders = Recorders::random();
        recorders.has_own_faults = false;
        let mut sites = begin(1, Vec::new(), recorders);
        sites.run_for(700);
        sites.judge.has_rate_limit = rule == Rule::AwaitCheckpoint;
        accident(&mut sites);
        sites.run_for(2200);
    });
    simulation.search_for_violation(0..100, harm);
}

#[test]
fn listed_time_is_replaced_if_no_recorder_is_fenced() {
    expect_harm(Rule::FenceBackup, store::REPLACED, |sites| {
        stay_away(sites, &[Fault::SecondCopier])
    });
}

#[test]
fn backup_mixes_two_branches_if_its_end_is_not_matched() {
    expect_harm(Rule::MatchCopiedEnd, TWO_BRANCHES, |sites| {
        stay_away(sites, &[Fault::PowerLoss])
    });
}

#[test]
fn backup_mixes_two_branches_if_an_equal_epoch_is_believed() {
    expect_harm(Rule::CompareDespiteEqualEpoch, TWO_BRANCHES, |sites| {
        sites.roll_back(HOME)
    });
}

#[test]
fn deleted_key_lives_on_if_a_late_gap_is_passed() {
    expect_harm(Rule::StopAtLateGap, LIVES_ON, |sites| stay_away(sites, &[]));
}

#[test]
fn value_is_lost_if_silence_counts_as_a_gap() {
    expect_harm(Rule::AwaitProofOfGap, LAST_VALUE, fall_silent);
}

#[test]
fn position_runs_ahead_if_no_end_is_awaited() {
    expect_harm(Rule::AwaitCheckpoint, AHEAD_OF_OUTPUT, |sites| {
        stay_away(sites, &[])
    });
}

#[test]
fn same_seed_gives_the_same_run() {
    let simulation = Isolated::new(simulate);
    assert_eq!(simulation.run(1), simulation.run(1));
}
