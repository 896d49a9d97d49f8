//! Runs in which a source broker is cut off from its cluster for good, while the mirror still reaches it.

use super::super::invariants::registration;
use super::super::setup::Setup;
use super::super::workloads::admin::Topic;
use super::super::workloads::producers::COMPACTED;
use super::super::workloads::transactions::INPUT;
use super::FORTH;
use super::applications::{OUTPUT, TRIMMED, create};
use super::churn::begin_on;
use super::faults::Fault;
use super::operator::all_topics;
use super::output::Output;
use super::rights::{admits_leaver, revoke_leaver};
use super::sites::{Sites, seconds_in_ms, two_brokers};
use crate::isolation::Isolated;
use kavka_concepts::ConfigResource;
use kavka_copying::outcomes::Outcome;
use kavka_io::sim_network::HostId;
use kavka_test_support::seeds::run_seeds;

pub const NEW_CONFIG: (&str, &str) = ("min.compaction.lag.ms", "4711");

fn begin() -> Sites {
    begin_on(Sites::start_with(2, Vec::new(), two_brokers), 0).0
}

/// Retention can overtake a copier that waits at a deposed leader. If it ends just at a transaction that is
/// open in the copy, the topic stops, and holds back the safe positions for good.
fn begin_without_retention() -> Sites {
    let mut sites = begin();
    sites.complete(0, "the retention is off", async |mut admin| {
        let topic = ConfigResource::topic(TRIMMED.name);
        admin
            .alter_configs_until_set(&topic, &[("retention.bytes", "-1")])
            .await
    });
    sites
}

fn cut_off(sites: &mut Sites, index: usize) {
    let setup = &sites.worlds[0].setup;
    let links = [setup.voters[0], setup.brokers[1 - index]].map(|it| (setup.brokers[index], it));
    sites.disturb(seconds_in_ms(1000));
    sites.network.cut(&links);
}

/// A program stays with the first bootstrap server while that answers. Returns when the broker is deposed.
fn cut_off_first_broker(sites: &mut Sites) {
    cut_off(sites, 0);
    sites.run_for(2000);
}

pub fn change_config_behind_first_broker(sites: &mut Sites) {
    cut_off_first_broker(sites);
    sites.complete(0, "the config is changed", async |mut admin| {
        let topic = ConfigResource::topic(INPUT.name);
        admin.alter_configs_until_set(&topic, &[NEW_CONFIG]).await
    });
    sites.run_for(seconds_in_ms(5));
}

fn promote_and_end_copiers(sites: &mut Sites) {
    let is_forced = false;
    sites.promote(FORTH, is_forced);
    sites.heal();
    sites.links.clear();
    for host in FORTH.copier_hosts() {
        sites.end_program(host);
    }
    sites.accepts_loss = false;
}

fn verify(sites: &mut Sites) -> Output {
    sites.command(FORTH, "verify", async |mirror| mirror.verify(&all_topics()).await)
}

#[test]
fn copier_leaves_a_broker_that_is_cut_off() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin_without_retention();
        cut_off_first_broker(&mut sites);
        sites.await_safe_positions(100);
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

/// While no group commits, the copier reads no barrier.
#[test]
fn idle_copier_finds_the_topic_that_a_cut_off_broker_lacks() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin();
        sites.stop_applications();
        sites.await_whole_copy(FORTH);
        sites.run_for(seconds_in_ms(15));
        cut_off_first_broker(&mut sites);
        let topic = sites.create_passing();
        sites.run_until("the topic is copied", |sites| sites.is_copying(1, topic.name));
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

/// No election shows that such a broker is behind.
#[test]
fn copier_leaves_a_cut_off_broker_that_has_led_nothing() {
    let simulation = Isolated::new(|_| {
        let (mut sites, topics) = begin_on(Sites::start_with(2, Vec::new(), two_brokers), 1);
        let first = sites.worlds[0].setup.brokers[0];
        sites.disturb(seconds_in_ms(1000));
        sites.worlds[0].stop(first);
        sites.worlds[0].restart_after(first, 1000);
        sites.run_for(1500);
        sites.await_recovery();
        cut_off_first_broker(&mut sites);
        sites.end_program(FORTH.copier_hosts()[0]);
        sites.delete_at_source(topics[0]);
        sites.run_until("the topic is stopped", |sites| {
            !sites.is_copying(1, topics[0].name)
        });
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn recopy_keeps_the_last_copy_of_a_topic_that_only_a_cut_off_broker_shows() {
    let simulation = Isolated::new(|_| {
        let (mut sites, topics) = begin_on(Sites::start_with(2, Vec::new(), two_brokers), 1);
        let (topic, executes) = (topics[0], true);
        cut_off_first_broker(&mut sites);
        sites.delete_at_source(topic);
        sites.run_until("the topic is stopped", |sites| !sites.is_copying(1, topic.name));
        let output = sites.command(FORTH, "recopy", async move |mirror| {
            mirror.recopy(&all_topics(), executes).await
        });
        assert!(
            output.ends_with(|it| matches!(it, Outcome::OnlyCopy { .. })),
            "{output:?}"
        );
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn verify_and_promote_find_the_topic_that_a_cut_off_broker_lacks() {
    let simulation = Isolated::new(|_| {
        let (mut sites, is_forced) = (begin(), false);
        promote_and_end_copiers(&mut sites);
        cut_off_first_broker(&mut sites);
        let topic = sites.create_passing();
        for output in [
            sites.attempt_promotion(FORTH, ".*", is_forced),
            verify(&mut sites),
        ] {
            assert!(!output.is_success() && output.names(topic.name), "{output:?}");
        }
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

/// Such a broker lists only itself, just as if it knew that the other one is fenced.
#[test]
fn verify_distrusts_a_broker_that_was_cut_off_before_the_other_one_returned() {
    let simulation = Isolated::new(|_| {
        let with_late_fencing = |site| Setup {
            session_ms: 9000,
            ..two_brokers(site)
        };
        let mut sites = begin_on(Sites::start_with(2, Vec::new(), with_late_fencing), 0).0;
        promote_and_end_copiers(&mut sites);
        let first = sites.worlds[0].setup.brokers[0];
        sites.disturb(seconds_in_ms(1000));
        sites.worlds[0].stop(first);
        sites.run_for(1500);
        cut_off(&mut sites, 1);
        sites.worlds[0].restart_after(first, 0);
        sites.run_until("the broker has returned", |sites| {
            sites.worlds[0].are_all_unfenced()
        });
        sites.complete(0, "a topic is created", async |mut admin| {
            create(
                &mut admin,
                Topic {
                    name: "newcomer",
                    ..INPUT
                },
            )
            .await
        });
        let output = verify(&mut sites);
        assert!(!output.is_success() && output.names("newcomer"), "{output:?}");
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

/// Restarts the copier, or parts it from the healthy broker for a while, or does both.
fn expect_no_relapse(sites: &mut Sites, seed: u64, is_current: impl Fn(&Sites) -> bool) {
    sites.run_until("the change is copied", |sites| is_current(sites));
    let copier = FORTH.copier_hosts()[0];
    let link = [(copier, sites.worlds[0].setup.brokers[1])];
    let (restarts, has_outage) = [(true, false), (false, true), (true, true)][seed as usize % 3];
    if restarts {
        sites.end_program(copier);
    }
    if has_outage {
        sites.network.cut(&link);
    }
    for second in 0..160 {
        if second == 120 {
            sites.network.mend(&link);
        }
        sites.run_for(seconds_in_ms(1));
        assert!(is_current(sites), "the change is undone");
    }
}

#[test]
fn copier_takes_no_old_config_from_a_cut_off_broker_after_a_restart_or_in_an_outage() {
    let simulation = Isolated::new(|seed| {
        let mut sites = begin();
        sites.stop_applications();
        change_config_behind_first_broker(&mut sites);
        expect_no_relapse(&mut sites, seed, |sites| {
            let configs = sites.worlds[1].metadata().configs.topic_overrides(INPUT.name);
            configs.get(NEW_CONFIG.0).is_some_and(|it| it == NEW_CONFIG.1)
        });
    });
    run_seeds(3, |seed| simulation.expect_success(seed));
}

#[test]
fn copier_takes_no_revoked_acl_from_a_cut_off_broker_after_a_restart_or_in_an_outage() {
    let simulation = Isolated::new(|seed| {
        let mut sites = Sites::start_with(2, vec![Fault::Denial], two_brokers);
        sites.copies_acls = true;
        sites.admit_leaver(0);
        let mut sites = begin_on(sites, 0).0;
        sites.stop_applications();
        assert!(admits_leaver(&sites.worlds[1].metadata()));
        cut_off_first_broker(&mut sites);
        sites.complete(0, "the ACL is deleted", revoke_leaver);
        expect_no_relapse(&mut sites, seed, |sites| {
            !admits_leaver(&sites.worlds[1].metadata())
        });
    });
    run_seeds(3, |seed| simulation.expect_success(seed));
}

#[test]
fn copier_that_cannot_reach_a_broker_after_a_restart_copies_the_records_of_the_other() {
    let simulation = Isolated::new(|_| {
        let (mut sites, copier) = (begin(), FORTH.copier_hosts()[0]);
        sites.disturb(seconds_in_ms(1000));
        sites.end_program(copier);
        sites.network.cut(&[(copier, sites.worlds[0].setup.brokers[1])]);
        // Each broker leads some of so many.
        let names = Vec::from_iter((0..16).map(|_| sites.create_passing().partition(0)));
        sites.run_until("a record is copied", |sites| {
            names
                .iter()
                .any(|name| sites.outline(1, name).is_ok_and(|it| it.end > 0))
        });
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

/// Only the deposed leader can be reached, and it lacks the last records that were copied.
#[test]
fn copier_that_restarts_at_a_deposed_leader_stops_no_topic() {
    let simulation = Isolated::new(|_| {
        let (mut sites, copier) = (begin_without_retention(), FORTH.copier_hosts()[0]);
        cut_off_first_broker(&mut sites);
        let newer = sites.create_passing();
        sites.await_safe_positions(100);
        sites.end_program(copier);
        sites.network.cut(&[(copier, sites.worlds[0].setup.brokers[1])]);
        sites.run_for(seconds_in_ms(80));
        for topic in [INPUT, OUTPUT, COMPACTED, newer] {
            assert!(sites.is_copying(1, topic.name), "{} is stopped", topic.name);
        }
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}

/// The program at `host` reaches only a deposed leader, for longer than the source keeps tombstones. A copy
/// of that broker's logs seems up to date all the time. Returns the link that is still cut.
pub fn strand_with_deposed_leader(sites: &mut Sites, host: HostId) -> (HostId, HostId) {
    sites.complete(0, "the config is changed", async |mut admin| {
        let topic = ConfigResource::topic(COMPACTED.name);
        admin
            .alter_configs_until_set(&topic, &[("delete.retention.ms", "8000")])
            .await
    });
    // A program that starts anew learns of that at once.
    sites.end_program(host);
    sites.run_for(2000);
    let leader = registration(&sites.worlds[0].metadata(), &COMPACTED.partition(0))
        .unwrap()
        .leader;
    let brokers = &sites.worlds[0].setup.brokers;
    let index = brokers.iter().position(|it| *it == leader).unwrap();
    let link = (host, brokers[1 - index]);
    sites.network.cut(&[link]);
    cut_off(sites, index);
    sites.run_for(10_000);
    link
}

#[test]
fn copier_that_has_long_followed_a_deposed_leader_misses_no_tombstone() {
    let simulation = Isolated::new(|_| {
        let mut sites = begin();
        let link = strand_with_deposed_leader(&mut sites, FORTH.copier_hosts()[0]);
        sites.network.mend(&[link]);
        sites.run_until("the topic is stopped", |sites| {
            !sites.is_copying(1, COMPACTED.name)
        });
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}
