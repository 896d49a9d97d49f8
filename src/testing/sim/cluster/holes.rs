//! Tests of holes in logs: a power loss takes the end of a segment that was just rolled, and leaves the next
//! segment whole. In a compacted log, a start must not take such a hole for a gap that the cleaner made.

use super::log_files;
use super::scenarios_test::{A, B, Scene, VARIANTS, passes};
use super::workloads::producers::COMPACTED;
use super::world::World;
use crate::isolation::Isolated;
use kavka_io::disk::{Disk, OpenMode};
use kavka_io::switches::{Rule, switch_off};

const VIOLATION: &str = "goes on behind a hole";

/// True if a power loss could leave a hole in a compacted log of this broker.
pub fn has_unflushed_roll(world: &World, id: i32) -> bool {
    let invariants = world.invariants.borrow();
    let mut logs = invariants
        .partitions
        .values()
        .filter_map(|partition| partition.log(id));
    logs.any(|log| log.config().is_compacted() && log.recovery_point() < log.active_segment().base_offset())
}

/// The broker B gets the first 10 keys, and the broker A gets all 20. A then loses the end of its first
/// segment, and returns before B. The log of A looks longer, but the log of B must win. `variant` chooses one
/// of the setups of the cluster.
fn longer_log_has_a_hole(variant: u64) {
    let mut scene = Scene::without_durable_acks(variant, &[A, B]);
    let name = COMPACTED.partition(0);
    let mut producer = scene.world.complete("a topic is created", async |mut client| {
        client.create_topic(COMPACTED, || vec![A, B]).await;
        client.new_producer().await
    });
    // A checkpoint makes the new folder durable.
    scene.world.run_for(2000);
    // A must neither flush nor compact its log.
    for thread in ["log-background", "log-cleaner-0"] {
        scene.world.stall_thread(A, thread, 60_000);
    }
    for key in 0..20 {
        if key == 10 {
            scene.kill_until_fenced(B);
        }
        producer = scene.world.complete("a key is written", async move |mut client| {
            let record = [(Some(key), Some(key.into()))];
            client
                .produce_until_acknowledged(&COMPACTED.partition(0), &mut producer, &record)
                .await;
            producer
        });
    }
    let segments = log_files::segments(&scene.world.machines[&A].disk, &name);
    assert!(has_unflushed_roll(&scene.world, A));
    // The first segment keeps five of its batches, and the second all of them.
    scene.world.cut_power_and(A, |disk| {
        for (segment, kept) in segments.iter().zip([5, usize::MAX]) {
            let batches = segment.batches.iter().take(kept);
            let bytes = Vec::from_iter(batches.flat_map(|batch| batch.bytes.to_vec()));
            let file = disk.open(&segment.path, OpenMode::CreateTruncate).unwrap();
            file.write_all_at(&bytes, 0).unwrap();
        }
    });
    // A starts twice while B is down: after the power loss, and then after a clean stop. Neither start may
    // hide the loss. `recover` then starts both brokers.
    for _ in 0..2 {
        scene.restart_until_unfenced(A);
        scene.stop_until_ended(A);
    }
    scene.recover();
    let mut invariants = scene.world.invariants.borrow_mut();
    assert_eq!(invariants.partition(&name).committed.end_offset, 10);
}

#[test]
fn shorter_log_beats_a_compacted_one_with_a_hole() {
    passes(longer_log_has_a_hole);
}

#[test]
fn hole_stays_if_it_counts_as_compaction() {
    let simulation = Isolated::new(|variant| {
        switch_off(Some(Rule::TellHolesFromGaps));
        longer_log_has_a_hole(variant);
    });
    let last_variant = VARIANTS - 1;
    simulation.expect_violation(last_variant, VIOLATION);
}

#[test]
#[ignore = "it searches for a seed, which takes minutes"]
fn random_faults_find_a_hole_that_counts_as_compaction() {
    let simulation = Isolated::new(|seed| {
        switch_off(Some(Rule::TellHolesFromGaps));
        super::simulate(seed);
    });
    simulation.search_for_violation(0..300, VIOLATION);
}
