//! Moves the metadata log of one node after the other to another volume, under load, while kills and power
//! losses interrupt the moves.

use std::path::PathBuf;
use std::sync::Arc;

use super::invariants::progress;
use super::setup::{METADATA_DIR, Setup, pick, shuffled};
use super::workloads::{self, Activities};
use super::world::World;
use crate::isolation::Isolated;
use kavka_io::disk::Disk;
use kavka_io::sim_disk::{SimDisk, SimOperation};
use kavka_log::meta_properties::CLUSTER_METADATA_DIR_NAME;
use kavka_log::metadata_move::MetadataMove;
use kavka_raft::QUORUM_STATE_FILE_NAME;
use kavka_test_support::seeds::run_seeds;

/// Does to the disk of a node that has ended what its next starts do, until one is not interrupted.
fn move_metadata(world: &mut World, id: i32) {
    let volumes = world.setup.log_dirs().iter().chain(&[METADATA_DIR]);
    let dirs = Vec::from_iter(volumes.map(PathBuf::from));
    let (disk, mut config) = (
        world.machine(id).disk.clone(),
        (*world.machine(id).config).clone(),
    );
    let vote_in = |disk: &SimDisk, dir: &PathBuf| {
        disk.read(&dir.join(CLUSTER_METADATA_DIR_NAME).join(QUORUM_STATE_FILE_NAME))
            .unwrap()
    };
    let vote = vote_in(&disk, &config.metadata_log_dir);
    loop {
        config.metadata_log_dir = fastrand::choice(&dirs).unwrap().clone();
        disk.fail_from(
            SimOperation::AnyChange,
            fastrand::u64(..80),
            std::io::ErrorKind::Other,
        );
        let outcome = MetadataMove::new(&disk, &dirs, &config.metadata_log_dir).run();
        disk.heal();
        if fastrand::u8(..3) == 0 {
            world.cut_power(id);
        }
        if outcome.is_ok() {
            break;
        }
    }
    assert_eq!(vote_in(&disk, &config.metadata_log_dir), vote);
    world.machine(id).config = Arc::new(config);
}

fn move_under_load(_seed: u64) {
    let mut world = World::start(Setup {
        has_static_voters: true,
        has_unclean_elections: false,
        log_dir_count: pick(&[1, 2, 3]),
        ..Setup::random()
    });
    let (workloads, mut activities) = (workloads::choose(&world.setup), Activities::default());
    for topic in workloads.iter().flat_map(|workload| workload.topics()) {
        let brokers = world.setup.brokers.clone();
        world.complete("a topic is created", async move |mut admin| {
            admin.create_topic(topic, || shuffled(&brokers)).await;
        });
    }
    workloads
        .iter()
        .for_each(|workload| workload.start(&world, &mut activities));
    for id in shuffled(&world.setup.nodes()) {
        world.run_for(fastrand::i64(100..800));
        match fastrand::bool() {
            true => world.stop(id),
            false => world.kill(id),
        }
        world.run_until("it has ended", |world| world.machines[&id].node.is_none());
        move_metadata(&mut world, id);
        world.restart_after(id, fastrand::i64(0..300));
        progress::await_recovery(&mut world);
    }
    activities.finish(&mut world);
    workloads.iter().for_each(|workload| workload.judge(&mut world));
    progress::await_equal_replicas(&mut world);
}

#[test]
fn moved_metadata_log_costs_no_record_and_no_vote() {
    let simulation = Isolated::new(move_under_load);
    run_seeds(4, |seed| simulation.expect_success(seed));
}
