//! A whole cluster from one seed: raft, controllers, metadata loaders, brokers and their logs.
//!
//! The real cores run on simulated disks, as tasks of one thread whose clock jumps to the next timer. Produce
//! and fetch requests wait in the real purgatory. Sockets, fetch sessions and coordinators are not part of
//! it.
//!
//! A run injects faults for a while, then heals everything and demands that the cluster recovers.
//! A failure prints the faults and partition changes that led to it.

mod broker;
mod clients;
mod control_plane;
mod faults;
mod invariants;
mod network;
mod process;
mod world;

use std::rc::Rc;

use super::seeds::run_seeds;
use world::{ClusterBug, World};

/// Returns the history of the run, and the first violation if there was one.
fn simulate(seed: u64, bug: Option<ClusterBug>) -> (Vec<String>, Option<String>) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let world = Rc::new(World::new(seed, bug));
        world.spawn(scenario(world.clone()));
        world.ended.notified().await;
        // Processes and the world refer to each other.
        world.processes.take();
        (world.history.take(), world.violation.take())
    })
}

async fn scenario(world: Rc<World>) {
    for id in world.machines.keys() {
        process::Process::start(&world, *id);
    }
    clients::create_topic(&world).await;
    let producers = [(); 2].map(|()| world.spawn(clients::produce(world.clone())));
    faults::inject(&world).await;
    invariants::progress::await_acknowledgements(&world).await;
    producers.iter().for_each(tokio::task::JoinHandle::abort);
    invariants::progress::await_equal_replicas(&world).await;
    world.ended.notify_one();
}

#[test]
fn cluster_keeps_its_invariants_and_recovers() {
    run_seeds("KAVKA_CLUSTER_SEEDS", 20, |seed| {
        if let (history, Some(violation)) = simulate(seed, None) {
            panic!("{}\n{violation}", history.join("\n"));
        }
    });
}

#[test]
fn same_seed_gives_the_same_run() {
    assert_eq!(simulate(1, None), simulate(1, None));
}

#[test]
fn planted_bugs_are_caught() {
    for bug in [
        ClusterBug::LostResponseCountsAsRefusal,
        ClusterBug::CrashCountsAsCleanShutdown,
    ] {
        let violation = (0..200).find_map(|seed| simulate(seed, Some(bug)).1);
        assert!(
            violation.as_ref().is_some_and(|text| text.contains("committed")),
            "{bug:?}: {violation:?}"
        );
    }
}
