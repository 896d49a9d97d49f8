//! A whole cluster of real nodes from one seed, on simulated disks, clocks and network.
//!
//! ```text
//! world        the machines and the passing of time; `setup` and `timings` shape the cluster
//!   machine    a disk, a clock, and `server::Node` in a `process`
//!   bucket     the store of tiered storage
//! faults       strikes at random; `scenarios_test` strikes by plan
//! levels       raises the feature levels in the runs that begin at old ones
//! workloads/   the clients, each with its own topics and verdict, and an operator
//! invariants/  judges every partition after every step of a node
//! one_fault/   runs of their own, in which one disk or clock of one node is wrong, and no loss is excused
//! self_healing/  runs of their own, with a healer in each broker, and brokers and disks that come and go
//! registry/    runs of their own, with instances of the schema registry as the clients
//! mirror/      runs of their own, with several clusters and `kavka mirror` or a backup between them
//! ```
//!
//! A run injects faults for a while, then heals everything and demands that the cluster recovers. A failure
//! prints the faults and the changes of partitions that led to it.
//!
//! Of a node, only the sockets are replaced (`network/simulated.rs`). A turn of a thread is atomic here, so
//! the simulation finds no races between threads. On a slow disk, the time of a turn's syncs passes after it.
//! A sync in work that partitions share fails the run (`threads::allowing_syncs`).

mod backfill_test;
mod bucket;
mod clocks_test;
mod default_replication_test;
mod durable_acks_test;
mod faults;
mod full_disks_test;
mod holes;
mod invariants;
mod levels;
mod levels_test;
mod log_files;
mod machine;
mod metadata_moves_test;
mod mirror;
mod one_fault;
mod process;
mod registry;
mod replaced_brokers_test;
mod restored_disks_test;
mod rolls_test;
mod scenarios_test;
mod self_healing;
mod setup;
mod slow_disks_test;
mod status_test;
mod tiering_test;
mod timings;
mod topic_rules_test;
mod workloads;
mod world;

use std::time::Duration;

use super::isolation::Isolated;
use crate::kinds::{Kind, is_required, require, require_share};
use bucket::{Mood, StoreFault};
use faults::Fault;
use invariants::{progress, tiers};
use kavka_io::switches::{Rule, switch_off};
use kavka_protocol::internal_topics::is_internal;
use kavka_test_support::seeds::run_seeds;
use setup::{Hazard, Setup, pick, shuffled};
use workloads::admin::Topic;
use workloads::{Activities, Workload, WorkloadKind};
use world::World;

const FIRST_SEEDS: u64 = 3;
const FIRST_SEEDS_WITH_TIERS: u64 = 2;
/// The runs with tiered storage, with an operator and with healers require each form of these.
const FAULTS_OF_OTHER_RUNS: [Fault; 3] = [Fault::BadStore, Fault::Hazard, Fault::Event];

/// `Isolated` has already seeded `fastrand`, from which the run draws its choices.
fn simulate(seed: u64) {
    let setup = match seed < FIRST_SEEDS {
        true => require_faults_and_workloads(seed),
        false => Setup::random_at_any_level(),
    };
    run(setup, workloads::choose);
}

/// Returns a setup in which all faults of the seed's share can strike.
fn require_faults_and_workloads(seed: u64) -> Setup {
    require_share(seed, FIRST_SEEDS, &FAULTS_OF_OTHER_RUNS);
    require_share::<WorkloadKind>(seed, FIRST_SEEDS, &[]);
    if is_required(Fault::DeletedRecords) || is_required(Fault::FlippedBit) {
        require(WorkloadKind::Plain);
    }
    if is_required(Fault::PowerLossAfterRoll) {
        require(WorkloadKind::Compacted);
    }
    Setup {
        brokers: vec![1, 2, 3, 4],
        replicas: 3,
        min_isr: 2,
        has_unclean_elections: false,
        segment_bytes: 1000,
        // A log that syncs each append has no roll at which a power loss could aim.
        syncs_appends: false,
        log_dir_count: 2,
        ..match is_required(Fault::Raise) {
            true => Setup::random_at_level(21),
            false => Setup::random(),
        }
    }
}

fn simulate_with_tiers(seed: u64) {
    require_share::<StoreFault>(seed, FIRST_SEEDS_WITH_TIERS, &[]);
    let mut setup = Setup::random_with_tiers();
    setup.tiers.as_mut().unwrap().has_retention |= is_required(StoreFault::RefusedDeletion);
    run(setup, workloads::choose);
}

fn simulate_fetch_sessions(_seed: u64) {
    let setup = match fastrand::u8(..4) {
        0 => Setup::random_with_tiers(),
        _ => Setup::random(),
    };
    run(setup, workloads::choose_fetch_sessions);
}

fn simulate_with_administrator(_seed: u64) {
    let setup = Setup {
        log_dir_count: pick(&[1, 2, 2, 3]),
        ..Setup::random()
    };
    run(setup, workloads::choose_with_administrator);
}

/// Of four seeds in a row, two have a hazard.
fn simulate_with_operator(seed: u64) {
    require_share::<Hazard>(seed, Hazard::ALL.len() as u64, &[]);
    let setup = match seed % 4 {
        0 => Setup::random_with_hazard(Hazard::LostMarker),
        1 => Setup::random_with_hazard(Hazard::DamagedOnlyCopy),
        2 => Setup::random_at_any_level(),
        _ => Setup::random_with_tiers(),
    };
    run(setup, workloads::choose_with_operator);
}

fn run(mut setup: Setup, choose: fn(&Setup) -> Vec<Box<dyn Workload>>) {
    setup.timings = timings::draw(&setup);
    let (mut world, workloads, activities) = begin(setup, choose);
    suffer_faults(&mut world);
    recover(&mut world, &workloads, activities);
    conclude(&mut world, &workloads);
}

/// Starts the nodes and the clients.
fn begin(
    mut setup: Setup,
    choose: fn(&Setup) -> Vec<Box<dyn Workload>>,
) -> (World, Vec<Box<dyn Workload>>, Activities) {
    setup.has_durable_acks &= fastrand::u8(..8) > 0;
    let mut world = World::start(setup);
    for machine in world.machines.values_mut() {
        machine.slowness = (Duration::from_millis(pick(&[0, 2, 2, 10])), pick(&[0, 5, 30]));
    }
    let (workloads, mut activities) = (choose(&world.setup), Activities::default());
    for topic in workloads.iter().flat_map(|workload| workload.topics()) {
        let brokers = world.setup.brokers.clone();
        world.complete("a topic is created", async move |mut admin| {
            admin.create_topic(topic, || shuffled(&brokers)).await;
        });
    }
    workloads.iter().for_each(|workload| workload.prepare(&mut world));
    // In some runs, this throttles the moves between log directories, or fills one with idle logs.
    workloads::log_dirs::prepare(&mut world);
    levels::prepare(&mut world, &workloads);
    for workload in &workloads {
        workload.start(&world, &mut activities);
    }
    (world, workloads, activities)
}

fn suffer_faults(world: &mut World) {
    world.run_for(fastrand::i64(0..1500));
    faults::inject(world);
    // The ISR's disks set the pace of the clients, which can fill twenty of these tiny segments in a second.
    // A replica that needs 10 ms to sync each append and each roll could never catch up with that.
    if world.setup.syncs_appends {
        for machine in world.machines.values_mut() {
            machine.slowness.0 = machine.slowness.0.min(Duration::from_millis(2));
        }
    }
}

/// Ends and judges the clients, once the cluster has recovered.
fn recover(world: &mut World, workloads: &[Box<dyn Workload>], activities: Activities) {
    progress::await_recovery(world);
    activities.finish(world);
    workloads.iter().for_each(|workload| workload.judge(world));
}

fn conclude(world: &mut World, workloads: &[Box<dyn Workload>]) {
    let has_tiers = world.setup.tiers.is_some();
    if has_tiers {
        tiers::await_tidy_bucket(world);
    }
    progress::await_equal_replicas(world);
    workloads.iter().for_each(|workload| workload.conclude(world));
    let step_ms = 100;
    world.run_until_none(
        "no node reports a past trouble",
        step_ms,
        progress::outdated_trouble,
    );
    if has_tiers {
        delete_topics_and_their_objects(
            world,
            Vec::from_iter(workloads.iter().flat_map(|workload| workload.topics())),
        );
    }
}

/// Deleting the topics must empty the bucket, although a broker dies meanwhile and some requests fail.
fn delete_topics_and_their_objects(world: &mut World, mut topics: Vec<Topic>) {
    world.bucket.set_mood(Mood {
        latency_ms_max: 20,
        failure_percent: 5,
        ..Mood::default()
    });
    topics.retain(|topic| !is_internal(topic.name));
    for topic in &topics {
        world.invariants.borrow_mut().forget_topic(topic.name);
    }
    world.spawn(async |mut admin| admin.delete_topics(topics).await);
    world.run_for(fastrand::i64(0..800));
    let victim = pick(&world.setup.brokers);
    world.kill(victim);
    world.restart_after(victim, fastrand::i64(0..1000));
    world.run_for(1000);
    world.bucket.set_mood(Mood::default());
    world.run_until("the bucket is empty", |world| world.bucket.keys().is_empty());
}

#[test]
fn cluster_keeps_its_invariants_and_recovers() {
    let simulation = Isolated::new(simulate);
    let kinds = [Fault::names_but(&FAULTS_OF_OTHER_RUNS), WorkloadKind::names()].concat();
    simulation.expect_every_kind(18, FIRST_SEEDS, &kinds);
}

#[test]
fn administered_cluster_follows_its_settings() {
    let simulation = Isolated::new(simulate_with_administrator);
    run_seeds(6, |seed| simulation.expect_success(seed));
}

#[test]
fn tiered_cluster_keeps_each_record_in_some_tier() {
    let simulation = Isolated::new(simulate_with_tiers);
    simulation.expect_every_kind(10, FIRST_SEEDS_WITH_TIERS, &StoreFault::names());
}

#[test]
fn fetch_sessions_deliver_each_committed_record() {
    let simulation = Isolated::new(simulate_fetch_sessions);
    run_seeds(6, |seed| simulation.expect_success(seed));
}

#[test]
fn advice_costs_no_record() {
    let simulation = Isolated::new(simulate_with_operator);
    simulation.expect_every_kind(8, Hazard::ALL.len() as u64, &Hazard::names());
}

/// Tries the seeds of one hazard, which begin at `first_seed`, until one shows the harm.
fn expect_harm_of_advice(rule: Rule, first_seed: u64, harm: &str) {
    let simulation = Isolated::new(move |seed| {
        switch_off(Some(rule));
        simulate_with_operator(seed);
    });
    // For some rules, only one seed in fifty does.
    let seeds = (first_seed..).step_by(4).take(400);
    simulation.search_for_violation(seeds, harm);
}

#[test]
fn advice_tears_a_transaction_if_no_commit_is_proven() {
    expect_harm_of_advice(Rule::CommitWithProof, 0, "half visible");
}

#[test]
fn advice_deletes_stored_records_if_the_store_serves_no_damage() {
    expect_harm_of_advice(
        Rule::ServeDamageFromStore,
        1,
        "a disk or the store has each record",
    );
}

#[test]
fn roll_in_a_task_fails_the_run() {
    let simulation = Isolated::new(|_seed| {
        let mut world = World::start(Setup::random());
        let brokers = world.setup.brokers.clone();
        let (id, name) = (brokers[0], workloads::producers::PLAIN.partition(0));
        world.complete("a record is written", async move |mut client| {
            client
                .create_topic(workloads::producers::PLAIN, || brokers.clone())
                .await;
            let (name, mut producer) = (
                workloads::producers::PLAIN.partition(0),
                client.new_producer().await,
            );
            client
                .produce_until_acknowledged(&name, &mut producer, &[(None, Some(0))])
                .await;
        });
        let node = world.node(id).unwrap();
        let log = node
            .services()
            .unwrap()
            .replica_manager
            .log_manager()
            .get(&name)
            .unwrap();
        node.process.spawn(async move { log.roll() });
        world.run_for(100);
    });
    simulation.expect_violation(0, "work that partitions share syncs");
}

#[test]
fn same_seed_gives_the_same_run() {
    let simulation = Isolated::new(simulate);
    for seed in FIRST_SEEDS - 1..=FIRST_SEEDS {
        assert_eq!(simulation.run(seed), simulation.run(seed));
    }
    let simulation = Isolated::new(simulate_with_tiers);
    assert_eq!(simulation.run(1), simulation.run(1));
}
