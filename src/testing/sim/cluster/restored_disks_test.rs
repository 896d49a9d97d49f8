//! All nodes are restored from copies of their disks, which were made at different instants.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::invariants::progress;
use super::scenarios_test::TOPIC;
use super::setup::{DEFAULT, Setup, pick, shuffled};
use super::workloads::admin::Topic;
use super::world::{CLIENTS, World};
use crate::isolation::Isolated;
use kavka_io::sim_disk::SimDisk;
use kavka_io::sim_network::SimNetwork;
use kavka_test_support::seeds::run_seeds;

const BROKERS: [i32; 3] = [1, 2, 3];
/// An election changes no metadata only if the leader that it replaces is no broker.
const SEPARATE_VOTERS: [i32; 3] = [5, 6, 7];
const SETTINGS: &[(&str, &str)] = &[
    ("metadata.max.idle.interval.ms", "100"),
    ("metadata.max.retention.bytes", DEFAULT),
    ("metadata.log.max.record.bytes.between.snapshots", "1000"),
];

type Copies = BTreeMap<i32, SimDisk>;

fn start(voters: &[i32]) -> World {
    let setup = Setup {
        brokers: BROKERS.to_vec(),
        voters: voters.to_vec(),
        replicas: 3,
        min_isr: 2,
        has_unclean_elections: false,
        session_ms: 6000,
        replica_lag_ms: 30_000,
        ..Setup::random()
    };
    let mut world = World::formatted(setup, SimNetwork::default(), CLIENTS);
    for id in world.setup.nodes() {
        world.machine(id).config = Arc::new(world.setup.config_with(id, id, SETTINGS));
    }
    world.run_until("all brokers are unfenced", World::are_all_unfenced);
    create(&mut world, TOPIC);
    write(&mut world);
    world.run_for(1500);
    world
}

fn create(world: &mut World, topic: Topic) {
    world.complete("the topic is created", async move |mut admin| {
        admin.create_topic(topic, || BROKERS.to_vec()).await;
    });
}

fn write(world: &mut World) {
    world.complete("a record is acknowledged", async |mut client| {
        let (mut producer, record) = (client.new_producer().await, [(None, Some(fastrand::u64(..)))]);
        client
            .produce_until_acknowledged(&TOPIC.partition(0), &mut producer, &record)
            .await;
    });
}

fn copy(world: &mut World, ids: &[i32]) -> Copies {
    let copy_next = |id: &i32| {
        world.run_for(fastrand::i64(200..800));
        let disk = &world.machine(*id).disk;
        disk.write_back();
        (*id, disk.synced_copy())
    };
    ids.iter().map(copy_next).collect()
}

fn elect_anew(world: &mut World) {
    let leader = |world: &World| {
        let services = world.machines[&BROKERS[0]].node.as_ref()?.services()?;
        services.raft.leader_and_epoch().leader_id
    };
    let old = leader(world).unwrap();
    world.pause(old, 2000);
    world.run_until("another voter leads", |world| {
        leader(world).is_some_and(|id| id != old)
    });
    world.run_for(2000);
}

/// The nodes start in the order of their copies, or all at once. Those that start late find a longer log
/// than their own.
fn restore(world: &mut World, early: Copies, late: Copies) {
    world.setup.nodes().into_iter().for_each(|id| world.kill(id));
    world.invariants.borrow_mut().forget_metadata();
    for (copies, delay_ms) in [(early, 0), (late, pick(&[0, 1500, 12_000]))] {
        for (id, disk) in copies {
            world.machine(id).disk = disk;
            world.restart_after(id, delay_ms + fastrand::i64(0..100));
        }
    }
}

fn expect_recovery(world: &mut World) {
    world.run_until("all nodes have caught up", |world| {
        let mut nodes = world.machines.values().map(|it| it.node.as_ref()?.services());
        nodes.all(|services| services.is_some_and(|it| it.raft.high_watermark().is_some()))
    });
    world.run_until("all brokers have registered anew", |world| {
        let mut nodes = BROKERS
            .iter()
            .filter_map(|id| world.machines[id].node.as_ref()?.services());
        nodes.all(|it| it.replica_manager.get_partition(&TOPIC.partition(0)).is_ok())
    });
    progress::await_recovery(world);
    write(world);
    progress::await_equal_replicas(world);
    assert!(!world.invariants.borrow().has_lost(TOPIC.name));
}

#[test]
fn cluster_returns_from_copies_of_different_instants() {
    let simulation = Isolated::new(|seed| {
        let voters = [&[5][..], &BROKERS, &SEPARATE_VOTERS, &[1], &[3, 5, 6]][seed as usize % 5];
        let world = &mut start(voters);
        let mut order = shuffled(&world.setup.nodes());
        if fastrand::u8(..4) > 0 {
            order.sort_by_key(|id| !voters.contains(id));
        }
        let (early, late) = order.split_at(voters.len() / 2 + 1);
        let (early, late) = (copy(world, early), copy(world, late));
        restore(world, early, late);
        expect_recovery(world);
    });
    run_seeds(10, |seed| simulation.expect_success(seed));
}

#[test]
fn brokers_follow_a_quorum_that_has_forgotten_elections() {
    let simulation = Isolated::new(|seed| {
        let world = &mut start(&SEPARATE_VOTERS);
        let voters = copy(world, &SEPARATE_VOTERS);
        (0..=seed % 3).for_each(|_| elect_anew(world));
        let brokers = copy(world, &BROKERS);
        restore(world, voters, brokers);
        expect_recovery(world);
    });
    run_seeds(6, |seed| simulation.expect_success(seed));
}

#[test]
fn brokers_keep_a_change_that_the_restored_quorum_lacks() {
    let simulation = Isolated::new(|seed| {
        let world = &mut start(&SEPARATE_VOTERS);
        let voters = copy(world, &SEPARATE_VOTERS);
        (0..seed % 2).for_each(|_| elect_anew(world));
        create(
            world,
            Topic {
                name: "later",
                ..TOPIC
            },
        );
        let brokers = copy(world, &BROKERS);
        restore(world, voters, brokers);
        world.invariants.borrow_mut().forget_all_topics();
        BROKERS
            .into_iter()
            .for_each(|id| world.machine(id).may_fail = true);
        world.run_until("each broker has refused twice", |world| {
            BROKERS.iter().all(|id| world.machines[id].failures.len() >= 2)
        });
        for failure in BROKERS.iter().flat_map(|id| &world.machines[id].failures) {
            assert!(failure.contains("may be the last copy"), "{failure}");
        }
    });
    run_seeds(6, |seed| simulation.expect_success(seed));
}
