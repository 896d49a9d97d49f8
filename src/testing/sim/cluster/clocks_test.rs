//! One wrong clock among three brokers. A leads the record x and a group's offset, which are kept for a week.

use std::sync::atomic::Ordering;

use super::invariants::registration;
use super::scenarios_test::{A, B, C, Scene, TOPIC, VARIANTS};
use super::setup::Setup;
use super::workloads::offsets::{GROUP, OFFSETS};
use crate::isolation::Isolated;
use kavka_concepts::ConfigResource;
use kavka_io::clock::Clock;
use kavka_io::switches::{Rule, switch_off};

const MONTH_MS: i64 = 30 * 86_400_000;
const OFFSET: i64 = 1;
const CHECK_MS: i64 = 300;
const DEFAULTS: u64 = VARIANTS - 1;

/// If A is the only voter, it is also the active controller.
fn scene(change: fn(&mut Setup)) -> Scene {
    let mut scene = Scene::with(DEFAULTS, &[A, B, C], change);
    scene.world.complete("all is set up", async |mut client| {
        client.create_topic(OFFSETS, || vec![A, B, C]).await;
        let (topic, week) = (ConfigResource::topic(TOPIC.name), [("retention.ms", "604800000")]);
        client.alter_configs_until_set(&topic, &week).await;
    });
    scene
}

fn check_often(setup: &mut Setup) {
    let timings = [
        ("log.retention.check.interval.ms", CHECK_MS),
        ("offsets.retention.check.interval.ms", CHECK_MS),
        ("offsets.retention.minutes", 7 * 24 * 60),
    ];
    setup.timings = [A, B, C].map(|id| (id, timings.into())).into();
}

fn commit(scene: &mut Scene) {
    scene
        .world
        .complete("the offset is committed", async |mut client| {
            while client.commit_offset(&TOPIC.partition(0), OFFSET).await.is_err() {}
        });
}

fn set_clock(scene: &mut Scene, ahead_ms: i64) {
    let machine = scene.world.machine(A);
    machine.wall_offset_ms.store(ahead_ms, Ordering::Relaxed);
}

fn restart_with_clock(scene: &mut Scene, ahead_ms: i64) {
    scene.stop_until_ended(A);
    set_clock(scene, ahead_ms);
    scene.restart_until_unfenced(A);
    scene.world.run_until("A leads again", |world| {
        let leads = |name| registration(&world.metadata(), &name).unwrap().leader == A;
        leads(TOPIC.partition(0)) && leads(OFFSETS.partition(0))
    });
}

/// It also expects that the expiry of no broker pauses.
fn expect_nothing_lost(scene: &mut Scene) {
    scene.world.run_for(5 * CHECK_MS);
    let found = scene.world.complete("the offset is read", async |mut client| {
        loop {
            if let Ok(found) = client.fetch_stable_offset(GROUP, &TOPIC.partition(0)).await {
                return found;
            }
        }
    });
    assert_eq!(found, OFFSET, "the offset has expired");
    for id in [A, B, C] {
        let Some(node) = scene.world.node(id) else {
            continue;
        };
        let services = node.services().unwrap();
        let logs = services.replica_manager.log_manager().all_logs();
        let log = logs
            .iter()
            .find(|log| *log.topic_partition() == TOPIC.partition(0));
        assert_eq!(log.unwrap().log_start_offset(), 0, "the record has expired");
        assert_ne!(node.process.inspect(|| services.node_clock.expiry_ms()), 0);
    }
}

fn needs_doubt(scenario: fn()) {
    let (doubting, credulous) = (0, 1);
    let simulation = Isolated::new(move |seed| {
        switch_off((seed == credulous).then_some(Rule::DoubtClock));
        scenario();
    });
    simulation.expect_success(doubting);
    simulation.expect_violation(credulous, "has expired");
}

#[test]
fn broker_whose_clock_is_ahead_deletes_nothing() {
    needs_doubt(|| {
        let mut scene = scene(check_often);
        commit(&mut scene);
        set_clock(&mut scene, MONTH_MS);
        expect_nothing_lost(&mut scene);
        restart_with_clock(&mut scene, MONTH_MS);
        expect_nothing_lost(&mut scene);
    });
}

#[test]
fn active_controller_whose_clock_is_ahead_is_outvoted() {
    needs_doubt(|| {
        let mut scene = scene(|setup| {
            check_often(setup);
            setup.voters = vec![A];
        });
        commit(&mut scene);
        restart_with_clock(&mut scene, MONTH_MS);
        expect_nothing_lost(&mut scene);
    });
}

#[test]
fn broker_whose_clock_is_behind_stamps_nothing_that_others_expire_early() {
    needs_doubt(|| {
        let mut scene = scene(check_often);
        restart_with_clock(&mut scene, -MONTH_MS);
        commit(&mut scene);
        scene.kill_until_fenced(A);
        expect_nothing_lost(&mut scene);
    });
}

#[test]
fn retention_goes_on_where_the_leader_is_outvoted() {
    const RETENTION_MS: i64 = 3_600_000;
    const ERROR_MS: i64 = 20 * 60_000;
    let simulation = Isolated::new(|seed| {
        let mut scene = scene(check_often);
        for id in scene.world.setup.nodes().into_iter().rev() {
            scene.world.kill(id);
            let offset_ms = &scene.world.machine(id).wall_offset_ms;
            offset_ms.store(3 * RETENTION_MS, Ordering::Relaxed);
        }
        set_clock(
            &mut scene,
            3 * RETENTION_MS + [ERROR_MS, -ERROR_MS][seed as usize],
        );
        scene.recover();
        scene.await_leader(A);
        scene.world.complete("the retention is set", async |mut client| {
            let (topic, retention) = (ConfigResource::topic(TOPIC.name), RETENTION_MS.to_string());
            let configs = [("retention.ms", retention.as_str())];
            client.alter_configs_until_set(&topic, &configs).await;
        });
        scene.world.run_until("the record has expired", |world| {
            let log = world.invariants.borrow().partitions[&TOPIC.partition(0)].log(B);
            log.is_some_and(|log| log.log_start_offset() == 1)
        });
        assert_eq!(scene.partition().leader, A);
    });
    (0..2).for_each(|seed| simulation.expect_success(seed));
}
