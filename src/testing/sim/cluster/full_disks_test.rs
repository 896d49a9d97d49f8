//! All disks are full and stay so, while the metadata log grows and the nodes restart. The administrator can
//! still free them.

use std::sync::Arc;

use super::invariants::{progress, registration};
use super::replaced_brokers_test::write_at;
use super::scenarios_test::{A, B, C, Scene, TOPIC, passes};
use super::setup::Setup;
use super::world::World;
use kavka_concepts::ConfigResource;
use kavka_concepts::node_report::TroubleKind;
use kavka_protocol::ErrorCode;

const RESERVE_BYTES: i64 = 65_536;
/// An idle record takes more than this.
const IDLE_RECORD_BYTES: i64 = 70;
/// The metadata log keeps its history, as by default, and its days pass in seconds.
const SETTINGS: [(&str, &str); 6] = [
    ("kavka.metadata.log.reserve.bytes", "65536"),
    ("metadata.log.max.record.bytes.between.snapshots", "20971520"),
    ("metadata.log.segment.ms", "604800000"),
    ("metadata.max.retention.bytes", "104857600"),
    ("internal.metadata.delete.delay.millis", "60000"),
    ("metadata.max.idle.interval.ms", "5"),
];

fn fill(world: &mut World, id: i32) {
    let disk = &world.machine(id).disk;
    disk.set_capacity(Some(disk.used()));
    // A node measures its disks each second.
    world.run_for(1100);
}

fn restart_all(world: &mut World, end: fn(&mut World, i32)) {
    let (nodes, offset) = (world.setup.nodes(), world.metadata().offset());
    nodes.iter().for_each(|id| end(world, *id));
    world.run_until("all have ended", |world| {
        world.machines.values().all(|it| it.node.is_none())
    });
    nodes.iter().for_each(|id| world.restart_after(*id, 0));
    world.run_until("all have registered again", |world| {
        let cluster = &world.metadata().cluster;
        world.are_all_unfenced() && cluster.brokers.values().all(|broker| broker.epoch > offset)
    });
}

fn limit_disks(world: &mut World) {
    for id in world.setup.nodes() {
        world.machine(id).config = Arc::new(world.setup.config_with(id, id, &SETTINGS));
        world.machine(id).disk.set_capacity(Some(10_000_000));
    }
    restart_all(world, World::stop);
}

/// The topic has one large segment. A, B and C fill up in the reverse order, so that each has records that
/// the next lacks, and that are not committed.
fn full_cluster(variant: u64, shape: fn(&mut Setup)) -> World {
    let Scene { mut world, .. } = Scene::with(variant, &[A, B, C], shape);
    limit_disks(&mut world);
    let is_led_by_a = |world: &World| world.metadata().topics.leader_of(TOPIC.name, 0) == Some(A);
    world.run_until("A leads", |world| {
        is_led_by_a(world) && progress::is_fully_replicated(world)
    });
    world.complete("the records are written", async |mut client| {
        let (name, mut producer) = (TOPIC.partition(0), client.new_producer().await);
        for _ in 0..25 {
            let records = [(None, Some(u64::MAX)); 500];
            client
                .produce_until_acknowledged(&name, &mut producer, &records)
                .await;
        }
    });
    for id in [C, B] {
        fill(&mut world, id);
        assert_eq!(write_at(&mut world, A), ErrorCode::None);
        world.run_until("the follower has left the ISR", |world| {
            !registration(&world.metadata(), &TOPIC.partition(0))
                .unwrap()
                .isr
                .contains(&id)
        });
    }
    fill(&mut world, A);
    assert_eq!(write_at(&mut world, A), ErrorCode::KafkaStorageError);
    let goal = world.metadata().offset() + 2 * RESERVE_BYTES / IDLE_RECORD_BYTES;
    world.run_until("the idle records are twice the reserve", |world| {
        let has_read = |id: &i32| world.invariants.borrow().metadata_offset_of(*id) > goal;
        world.setup.brokers.iter().all(has_read)
    });
    world
}

fn await_room(world: &mut World) {
    let is_full = |kind: &TroubleKind| matches!(kind, TroubleKind::DiskFull { .. });
    world.run_until_none("each disk has room", 100, |world| {
        progress::reported_trouble(world, is_full)
    });
}

#[test]
fn topic_is_deleted_after_days_and_restarts_of_full_voters() {
    passes(|variant| {
        let mut world = full_cluster(variant, |setup| {
            (setup.voters, setup.min_isr, setup.segment_bytes) = (vec![A, B, C], 2, 10_000_000);
        });
        restart_all(&mut world, World::kill);
        restart_all(&mut world, World::stop);
        world.invariants.borrow_mut().forget_topic(TOPIC.name);
        world.complete("the topic is deleted", async |mut admin| {
            admin.delete_topics(vec![TOPIC]).await
        });
        await_room(&mut world);
    });
}

/// The controller has room, so it has no reason to write less.
#[test]
fn lower_retention_frees_full_brokers_whose_last_records_are_not_committed() {
    passes(|variant| {
        let mut world = full_cluster(variant, |setup| {
            (setup.min_isr, setup.segment_bytes) = (3, 10_000_000)
        });
        world.complete("the retention is lowered", async |mut admin| {
            let topic = ConfigResource::topic(TOPIC.name);
            admin
                .alter_configs_until_set(&topic, &[("retention.ms", "1000")])
                .await;
        });
        await_room(&mut world);
        world.run_until("all replicas are in sync", progress::is_fully_replicated);
    });
}

/// The broker gets more records at once than its reserve holds.
#[test]
fn full_broker_gets_past_a_burst_of_metadata() {
    passes(|variant| {
        let Scene { mut world, .. } = Scene::with(variant, &[A], |_| {});
        limit_disks(&mut world);
        // The node writes its reserve meanwhile.
        world.run_for(2000);
        fill(&mut world, A);
        assert_eq!(write_at(&mut world, A), ErrorCode::KafkaStorageError);
        let burst = 2 * RESERVE_BYTES / IDLE_RECORD_BYTES;
        let goal = world.metadata().offset() + burst;
        world.pause(A, 5 * burst);
        world.run_until("the broker has the burst", |world| {
            world.invariants.borrow().metadata_offset_of(A) > goal
        });
    });
}
