//! Raises all feature levels of a healthy cluster. That must take no partition's leader.

use super::levels;
use super::setup::{Setup, shuffled};
use super::workloads::producers::PLAIN;
use super::world::World;
use crate::isolation::Isolated;
use kavka_io::switches::{Rule, switch_off};
use kavka_metadata::partition::directory_id;
use kavka_test_support::seeds::run_seeds;

/// Even seeds begin at the level of Apache Kafka 3.6, and odd ones at that of 3.3.
fn raise(seed: u64) {
    let mut world = World::start(Setup {
        voters: vec![5],
        session_ms: 3000,
        replica_lag_ms: 30_000,
        ..Setup::random_at_level(if seed & 1 == 0 { 14 } else { 7 })
    });
    let brokers = world.setup.brokers.clone();
    world.complete("a topic is created", async move |mut admin| {
        admin.create_topic(PLAIN, || shuffled(&brokers)).await;
    });
    world.run_for(200);
    // The brokers hear of the new level late, so for a while their registrations list no directories.
    for id in world.setup.brokers.clone() {
        world.stall_thread(id, "metadata-loader", 1000);
    }
    levels::raise_all(&mut world);
    world.run_until("each replica's directory is assigned", |world| {
        let image = world.metadata();
        let mut partitions = image.topics.partitions();
        partitions.all(|(_, _, partition)| !partition.directories.contains(&directory_id::MIGRATING))
    });
    world.run_for(1500);
    let image = world.metadata();
    for (_, _, partition) in image.topics.partitions() {
        assert!(
            partition.leader_epoch == 0 && partition.isr.len() == partition.replicas.len(),
            "the raise has changed a leader or an ISR: {partition:?}"
        );
    }
}

#[test]
fn raise_of_the_levels_takes_no_leader_and_assigns_the_directories() {
    let simulation = Isolated::new(raise);
    run_seeds(2, |seed| simulation.expect_success(seed));
}

#[test]
fn raise_takes_leaders_if_directories_are_assigned_before_they_are_known() {
    let simulation = Isolated::new(|seed| {
        switch_off(Some(Rule::AssignDirectoriesWhenKnown));
        raise(seed);
    });
    simulation.expect_violation(0, "the raise has changed a leader");
}
