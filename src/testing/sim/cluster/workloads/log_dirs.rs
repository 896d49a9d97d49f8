//! Prepares the log directories of some runs: it crowds them with idle logs, or throttles the moves of
//! replicas from one directory to another.

use super::super::setup::{DATA_DIR, shuffled};
use super::super::world::World;
use super::admin::Topic;
use crate::isolation::note;
use kavka_concepts::ConfigResource;

/// A directory with more than 64 logs puts off some writes of its checkpoints. This topic exercises that.
const IDLE: Topic = Topic {
    name: "idle",
    partitions: 65,
    // A compacted topic stays out of tiered storage.
    is_compacted: true,
};

/// Call this after the other topics are created, because new logs avoid a crowded directory.
pub fn prepare(world: &mut World) {
    if world.setup.log_dir_count > 1 && fastrand::bool() {
        world.complete("moves are throttled", async |mut admin| {
            // At this low rate a move lasts long enough to meet faults.
            let rate = [("replica.alter.log.dirs.io.max.bytes.per.second", "5000")];
            admin
                .alter_configs_until_set(&ConfigResource::broker_default(), &rate)
                .await;
        });
    }
    if fastrand::u8(..12) == 0 {
        crowd(world);
    }
}

fn crowd(world: &mut World) {
    let brokers = shuffled(&world.setup.brokers);
    note(format_args!(
        "the brokers {:?} get many logs",
        &brokers[..world.setup.replicas]
    ));
    // The topic stays empty, so the invariants need not judge it.
    world.invariants.borrow_mut().forget_topic(IDLE.name);
    world.complete("the idle logs are created", async move |mut admin| {
        // A move of replicas that do not exist yet tells the broker in which directory to create them.
        for id in &brokers {
            admin
                .move_to_dir(*id, IDLE.name, (0..IDLE.partitions).collect(), DATA_DIR)
                .await;
        }
        // Each partition gets this same order, and `create_topic` puts its replicas on the first brokers.
        admin.create_topic(IDLE, || brokers.clone()).await;
    });
}
