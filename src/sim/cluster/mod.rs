//! A whole cluster of real nodes from one seed, on simulated disks, clocks and network.
//!
//! ```text
//! world        the machines and the passing of time; `setup` shapes the cluster
//!   machine    a disk, a clock, and `server::Node` in a `process`
//! faults       strikes at random; `scenarios_test` strikes by plan
//! workloads/   the clients, each with its own topics and verdict
//! invariants/  judges every partition after every step of a node
//! ```
//!
//! A run injects faults for a while, then heals everything and demands that the cluster recovers. A failure
//! prints the faults and the changes of partitions that led to it.
//!
//! Of a node, only the sockets are replaced (`network/simulated.rs`). A turn of a thread is atomic here, so
//! the simulation finds no races between threads.

mod faults;
mod invariants;
mod log_files;
mod machine;
mod process;
mod scenarios_test;
mod setup;
mod workloads;
mod world;

use super::isolation::Isolated;
use super::seeds::run_seeds;
use invariants::progress;
use setup::{Setup, shuffled};
use workloads::Activities;
use world::World;

fn simulate(_seed: u64) {
    let mut world = World::start(Setup::random());
    let (workloads, mut activities) = (workloads::choose(), Activities::default());
    for topic in workloads.iter().flat_map(|workload| workload.topics()) {
        let brokers = world.setup.brokers.clone();
        world.complete("a topic is created", async move |mut admin| {
            admin.create_topic(topic, || shuffled(&brokers)).await;
        });
    }
    for workload in &workloads {
        workload.start(&world, &mut activities);
    }
    world.run_for(fastrand::i64(0..1500));
    faults::inject(&mut world);
    progress::await_recovery(&mut world);
    activities.finish(&mut world);
    workloads.iter().for_each(|workload| workload.judge(&mut world));
    progress::await_equal_replicas(&mut world);
}

#[test]
fn cluster_keeps_its_invariants_and_recovers() {
    let simulation = Isolated::new(simulate);
    run_seeds(25, |seed| simulation.expect_success(seed));
}

#[test]
fn same_seed_gives_the_same_run() {
    let simulation = Isolated::new(simulate);
    for seed in 1..3 {
        assert_eq!(simulation.run(seed), simulation.run(seed));
    }
}
