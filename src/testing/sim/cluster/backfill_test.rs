//! Records that arrive older than their retention stay for that retention, whoever leads and in any tier.

use super::process::WALL_CLOCK_START_MS;
use super::scenarios_test::{A, B, C, Scene, TOPIC, passes};
use super::setup::{Setup, Tiers};
use super::workloads::producers::{new_value, request_with_batch};
use super::world::World;
use crate::isolation::now_ms;
use kavka_concepts::ConfigResource;
use kavka_log::UnifiedLog;
use kavka_record::BatchBuilder;

const RETENTION_MS: i64 = 20_000;
/// These offsets follow the record x of the scene.
const BACKFILL: std::ops::Range<i64> = 1..31;

fn holds_on(world: &World, id: i32, condition: impl Fn(&UnifiedLog) -> bool) -> bool {
    let log = world.invariants.borrow().partitions[&TOPIC.partition(0)].log(id);
    log.is_some_and(|log| condition(&log))
}

/// Returns when the backfill began.
fn write_backfill(scene: &mut Scene) -> i64 {
    let start = |world: &World| holds_on(world, A, |log| log.log_start_offset() == BACKFILL.start);
    scene.world.complete("the retention is set", async |mut admin| {
        let (topic, retention) = (ConfigResource::topic(TOPIC.name), RETENTION_MS.to_string());
        let configs = [("retention.ms", retention.as_str())];
        admin.alter_configs_until_set(&topic, &configs).await;
    });
    scene.world.run_for(RETENTION_MS);
    scene.world.run_until("x has expired", start);
    let began_ms = now_ms();
    scene
        .world
        .complete("the backfill is written", async |mut client| {
            for offset in BACKFILL {
                let mut batch = BatchBuilder::new(Default::default());
                let value = new_value().to_string();
                batch.append(
                    WALL_CLOCK_START_MS - 30 * 86_400_000,
                    None,
                    Some(value.as_bytes()),
                    &[],
                );
                let request = request_with_batch(&TOPIC.partition(0), batch);
                let response = client.send_to(A, 11, request).await.unwrap();
                assert_eq!(response.responses[0].partition_responses[0].base_offset, offset);
            }
        });
    began_ms
}

fn expect_expiry_in_time(scene: &mut Scene, began_ms: i64) {
    scene.kill_until_fenced(A);
    scene.restart_until_unfenced(A);
    scene.world.run_for(began_ms + RETENTION_MS - now_ms());
    for id in [A, B, C] {
        let is_whole = holds_on(&scene.world, id, |log| log.log_start_offset() == BACKFILL.start);
        assert!(is_whole, "broker {id} has deleted the backfill");
    }
    scene.world.run_until("the backfill has expired", |world| {
        let is_empty = |log: &UnifiedLog| log.log_start_offset() == BACKFILL.end && log.size_in_bytes() == 0;
        [A, B, C].into_iter().all(|id| holds_on(world, id, is_empty))
    });
    assert!(now_ms() < began_ms + 2 * RETENTION_MS);
}

#[test]
fn backfill_outlasts_its_leader() {
    passes(|variant| {
        let mut scene = Scene::with(variant, &[A, B, C], |setup| setup.segment_bytes = 500);
        let began_ms = write_backfill(&mut scene);
        expect_expiry_in_time(&mut scene, began_ms);
    });
}

#[test]
fn backfill_stays_in_the_store_when_it_has_left_the_disks() {
    passes(|variant| {
        let mut scene = Scene::with(variant, &[A, B, C], |setup: &mut Setup| {
            setup.segment_bytes = 500;
            setup.tiers = Some(Tiers {
                local_retention_bytes: 1,
                has_retention: false,
                followers_skip_tiered: false,
            });
        });
        let began_ms = write_backfill(&mut scene);
        let has_left = |world: &World| holds_on(world, B, UnifiedLog::has_remote_part);
        scene.world.run_until("records have left the disk", has_left);
        expect_expiry_in_time(&mut scene, began_ms);
    });
}
