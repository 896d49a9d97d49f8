//! Runs in which one fault strikes one of three nodes, and must harm nobody.
//!
//! ```text
//! lies        damages a file
//! audit       the clients that keep asking for old data
//! full_disks  runs in which all disks are full, and an administrator makes room
//! one_copy    runs with a single node, which gives the right answer or an error
//! ```
//!
//! The *victim* is the node that the fault strikes. It is then made to lead every partition. No loss is
//! excused, and the clients must get on while the fault lasts. The victim heals by itself, or it ends with a
//! message and an operator replaces the directory. No other node may end.

mod audit;
mod full_disks;
mod lies;
mod one_copy;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::invariants::{progress, registration};
use super::log_files;
use super::setup::{DATA_DIR, Formatting, METADATA_DIR, Setup, pick, shuffled};
use super::workloads::client::pause;
use super::workloads::{Activities, Workload, group_members, offsets, producers, transactions};
use super::world::{CLIENTS, World};
use crate::isolation::{Isolated, note};
use crate::kinds::{Kind, is_required, kinds, note_struck, pick_kind, require, require_share};
use kavka_concepts::meta_properties::META_PROPERTIES_NAME;
use kavka_controller::test_support::reassignment;
use kavka_io::disk::Disk;
use kavka_io::sim_network::{HostId, SimNetwork};
use kavka_log::FolderKind;
use lies::{Lie, LieKind};

const HOUR_MS: i64 = 3_600_000;
const DISK_BYTES: u64 = 64 << 20;
const STEP_MS: i64 = 100;

/// Whatever expires is looked for often, and the preferred leader is soon elected.
const SETTINGS: [(&str, &str); 5] = [
    ("log.retention.check.interval.ms", "700"),
    ("offsets.retention.check.interval.ms", "700"),
    ("producer.id.expiration.check.interval.ms", "700"),
    (
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        "700",
    ),
    ("leader.imbalance.check.interval.seconds", "1"),
];
/// With this, it is a client that meets the damage.
const RARE_SCRUB: (&str, &str) = ("kavka.log.scrub.interval.ms", "604800000");

kinds! {
    enum Fault {
        Lie,
        ClockAhead,
        ClockBehind,
        FullDisk,
        /// Another program also takes what the node has kept in reserve.
        FullDiskWithoutReserve,
    }
}

/// There is one seed for each kind of lie, and then one for each other fault.
const FIRST_SEEDS: u64 = (LieKind::ALL.len() + Fault::ALL.len() - 1) as u64;

kinds! {
    /// What the victim does when the fault strikes.
    enum Condition {
        Running,
        Killed,
        Stopped,
        StoppedWithAll,
    }
}

fn setup_of(nodes: &[HostId]) -> Setup {
    let mut setup = Setup {
        brokers: nodes.to_vec(),
        voters: nodes.to_vec(),
        replicas: nodes.len(),
        min_isr: nodes.len().min(2),
        has_unclean_elections: false,
        segment_bytes: pick(&[500, 1000, 2500]),
        log_dir_count: 1,
        ..Setup::random()
    };
    setup.has_elr |= is_required(Condition::StoppedWithAll);
    setup
}

/// A cluster with its clients.
struct Run {
    world: World,
    workloads: Vec<Box<dyn Workload>>,
    activities: Activities,
}

impl Run {
    /// Returns when the clients have worked for a while, and all replicas are in sync.
    fn start(setup: Setup, settings: &[(&str, &str)], capacity: Option<u64>) -> Self {
        let mut world = World::formatted(setup, SimNetwork::default(), CLIENTS);
        world.invariants.borrow_mut().has_one_fault = true;
        for id in world.setup.nodes() {
            configure(&mut world, id, settings);
            world.machine(id).disk.set_capacity(capacity);
        }
        world.run_until("all brokers are unfenced", World::are_all_unfenced);
        let mut workloads: Vec<Box<dyn Workload>> = vec![
            Box::new(transactions::Transactions::default()),
            Box::new(audit::Audit),
        ];
        workloads.push(match fastrand::u8(..4) {
            0 => Box::new(producers::Compacted),
            2 => Box::new(producers::Plain),
            1 => Box::new(offsets::OffsetCommits),
            _ => Box::new(group_members::GroupMembers),
        });
        for topic in workloads.iter().flat_map(|workload| workload.topics()) {
            let brokers = world.setup.brokers.clone();
            world.complete("a topic is created", async move |mut admin| {
                admin.create_topic(topic, || shuffled(&brokers)).await;
            });
        }
        let mut activities = Activities::default();
        for workload in &workloads {
            workload.prepare(&mut world);
            workload.start(&world, &mut activities);
        }
        world.run_for(fastrand::i64(1500..3500));
        progress::await_recovery(&mut world);
        Self {
            world,
            workloads,
            activities,
        }
    }

    /// Ends the clients, and judges what they saw and what the replicas hold.
    fn finish(mut self) -> World {
        let world = &mut self.world;
        self.activities.finish(world);
        self.workloads.iter().for_each(|workload| workload.judge(world));
        progress::await_equal_replicas(world);
        for (name, partition) in &world.invariants.borrow().partitions {
            assert!(!partition.committed.has_lost, "{name} has lost records");
        }
        self.world
    }

    /// Makes the victim lead, and demands that the clients get on.
    fn expose(&mut self, victim: HostId) {
        let world = &mut self.world;
        world.complete("the victim is the preferred leader", async move |mut admin| {
            let names = Vec::from_iter(admin.invariants.borrow().partitions.keys().cloned());
            let mut order = shuffled(&admin.setup.brokers);
            order.sort_by_key(|id| *id != victim);
            for name in names {
                while registration(&admin.invariants.borrow().metadata, &name)
                    .unwrap()
                    .replicas[0]
                    != victim
                {
                    let request = reassignment(&name.topic, name.partition, Some(&order));
                    let _ = admin.send_to(pick(&order), 0, request).await;
                    pause(5..20).await;
                }
            }
        });
        world.run_for(1500);
        self.activities.await_successes(world);
    }
}

/// The settings apply from the node's next start on.
fn configure(world: &mut World, id: HostId, settings: &[(&str, &str)]) {
    let config = world.setup.config_with(id, id, &[&SETTINGS, settings].concat());
    world.machine(id).config = Arc::new(config);
}

/// A broker's shutdown waits for a controller, which may have stopped first. So it may need a kill.
fn stop(world: &mut World, ids: &[HostId]) {
    ids.iter().for_each(|id| world.stop(*id));
    for _ in 0..30 {
        if ids.iter().any(|id| world.machines[id].node.is_some()) {
            world.run_for(STEP_MS);
        }
    }
    for id in ids {
        if world.node(*id).is_some() {
            world.kill(*id);
        }
    }
}

fn restart(world: &mut World, ids: &[HostId]) {
    stop(world, ids);
    ids.iter().for_each(|id| world.restart_after(*id, 0));
}

/// Brings the victim into this condition, calls `strike`, and starts whatever has stopped.
fn while_in<T>(
    condition: Condition,
    world: &mut World,
    victim: HostId,
    strike: impl FnOnce(&mut World) -> T,
) -> T {
    let nodes = world.setup.nodes();
    match condition {
        Condition::Running => {}
        Condition::Killed => world.kill(victim),
        Condition::Stopped => stop(world, &[victim]),
        Condition::StoppedWithAll => stop(world, &nodes),
    }
    let result = strike(world);
    note_struck(condition);
    for id in nodes {
        world.restart_after(id, fastrand::i64(0..300));
    }
    result
}

/// A stop of all nodes leaves one in each ISR. Without the ELR, a fault on that one strikes the only replica
/// that is known to be in sync.
fn random_condition(setup: &Setup) -> Condition {
    use Condition::{Killed, Running, Stopped, StoppedWithAll};
    let widest = if setup.has_elr { StoppedWithAll } else { Stopped };
    pick_kind(&[Running, Running, Killed, Stopped, Stopped, widest])
}

fn active_controller(world: &World) -> Option<HostId> {
    let is_active = |id: &HostId| {
        let services = world.machines[id].node.as_ref().and_then(|node| node.services());
        services.is_some_and(|it| {
            it.controller
                .as_ref()
                .is_some_and(|controller| controller.is_active())
        })
    };
    world.setup.nodes().into_iter().find(is_active)
}

/// Names a partition that the victim does not lead yet, with all replicas in sync.
fn unled_partition(world: &World, victim: HostId) -> Option<String> {
    let invariants = world.invariants.borrow();
    invariants.partitions.iter().find_map(|(name, partition)| {
        let now = registration(&invariants.metadata, name).unwrap();
        let leads = partition.epoch_led_by(victim) == Some(now.leader_epoch);
        (!leads || now.isr.len() < now.replicas.len()).then(|| format!("{name} has the ISR {:?}", now.isr))
    })
}

/// A node that has ended is started again by itself. If that does not help, the operator gives it an empty
/// directory.
fn await_victim(world: &mut World, victim: HostId, lie: &Lie) {
    let keeps_failing = |world: &World| world.machines[&victim].failures.len() > 1;
    let what = "the victim leads";
    world.run_until_none(what, STEP_MS, |world| {
        unled_partition(world, victim).filter(|_| !keeps_failing(world))
    });
    check_failures(world, victim, lie);
    if keeps_failing(world) {
        world.kill(victim);
        note(format_args!("the operator empties {}", lie.dir().display()));
        let machine = world.machine(victim);
        let disk = machine.disk.clone();
        (machine.may_fail, machine.failures) = (false, Vec::new());
        disk.remove_dir_all(lie.dir()).unwrap();
        world.setup.format(victim, &disk, Formatting::Replacement);
        world.restart_after(victim, 0);
        world.run_until_none(what, STEP_MS, |world| unled_partition(world, victim));
    }
}

/// What can be rebuilt stops no node, and a node that stops says where the damage is.
fn check_failures(world: &World, victim: HostId, lie: &Lie) {
    let is_in_metadata = lie.dir() == Path::new(METADATA_DIR);
    for message in &world.machines[&victim].failures {
        assert!(
            lie.is_in_segment() || is_in_metadata || lie.path.ends_with(META_PROPERTIES_NAME),
            "the victim ends for a file that it could rebuild: {message}"
        );
        assert!(
            message.contains(lie.dir().to_str().unwrap()),
            "the victim ends without naming the place: {message}"
        );
    }
}

fn lie(seed: u64) {
    let has_scrub = seed.is_multiple_of(2);
    let settings = if has_scrub { &[][..] } else { &[RARE_SCRUB] };
    let mut run = Run::start(setup_of(&[1, 2, 3]), settings, None);
    let (victim, condition) = (pick(&run.world.setup.brokers), random_condition(&run.world.setup));
    if fastrand::u8(..3) == 0 {
        run.expose(victim);
    }
    let lie = while_in(condition, &mut run.world, victim, |world| {
        world.machine(victim).may_fail = true;
        world
            .invariants
            .borrow_mut()
            .distrust_disk(victim, &world.machines);
        Lie::tell(&world.machines[&victim].disk)
    });
    note(format_args!("the fault is {lie} on node {victim}, {condition:?}"));
    run.expose(victim);
    // Only an election gives the victim's metadata a say.
    if lie.dir() == Path::new(METADATA_DIR)
        && let Some(id) = active_controller(&run.world).filter(|id| *id != victim)
        && run.world.machines[&victim].failures.is_empty()
    {
        restart(&mut run.world, &[id]);
    }
    await_victim(&mut run.world, victim, &lie);
    // Some files are read only by a start, and some only by the scrub.
    if condition == Condition::Running || !has_scrub {
        configure(&mut run.world, victim, &[]);
        restart(&mut run.world, &[victim]);
        await_victim(&mut run.world, victim, &lie);
    }
    run.world
        .run_until_none("the victim has healed", STEP_MS, |world| {
            progress::unsound_segment(world, victim).or_else(|| unled_partition(world, victim))
        });
    check_sound_nodes(&run.finish(), victim);
}

/// `direction` is 1 or -1.
fn jump_clock(direction: i64) {
    let mut run = Run::start(setup_of(&[1, 2, 3]), &[], None);
    let (victim, condition) = (pick(&run.world.setup.brokers), random_condition(&run.world.setup));
    let jump_ms = direction * pick(&[2, 30 * 24, 3650 * 24]) * HOUR_MS;
    let is_lasting = fastrand::bool();
    let offset_ms = run.world.machine(victim).wall_offset_ms.clone();
    if !is_lasting {
        run.expose(victim);
    }
    while_in(condition, &mut run.world, victim, |_| {
        offset_ms.store(jump_ms, Ordering::Relaxed);
    });
    note(format_args!(
        "the fault is a jump by {} hours on node {victim}, {condition:?}, lasting: {is_lasting}",
        jump_ms / HOUR_MS
    ));
    if is_lasting {
        run.expose(victim);
    }
    run.world.run_for(fastrand::i64(100..3000));
    note("the clock is right again");
    offset_ms.store(0, Ordering::Relaxed);
    run.world.run_until_none("the victim leads", STEP_MS, |world| {
        unled_partition(world, victim)
    });
    check_sound_nodes(&run.finish(), victim);
}

fn fill_disk(loses_reserve: bool) {
    let mut run = Run::start(setup_of(&[1, 2, 3]), &[], Some(DISK_BYTES));
    let (victim, condition) = (pick(&run.world.setup.brokers), random_condition(&run.world.setup));
    let disk = run.world.machine(victim).disk.clone();
    while_in(condition, &mut run.world, victim, |world| {
        world.machine(victim).may_fail = true;
        disk.set_capacity(Some(if loses_reserve { 1 } else { disk.used() }));
    });
    note(format_args!(
        "the fault is a full disk on node {victim}, {condition:?}, without a reserve: {loses_reserve}"
    ));
    run.expose(victim);
    note("the disk has room again");
    disk.set_capacity(Some(DISK_BYTES));
    run.world.run_until_none("the victim leads", STEP_MS, |world| {
        unled_partition(world, victim)
    });
    check_sound_nodes(&run.finish(), victim);
}

/// A replica sets aside what it cuts from its log. That may be uncommitted records, but no others.
fn check_sound_nodes(world: &World, victim: HostId) {
    let invariants = world.invariants.borrow();
    for (id, machine) in world.machines.iter().filter(|(id, _)| **id != victim) {
        let folders = log_files::folders_in(&machine.disk, DATA_DIR);
        for folder in folders.iter().filter(|folder| folder.kind == FolderKind::Stray) {
            let segments = log_files::segments_in(&machine.disk, &Path::new(DATA_DIR).join(&folder.name));
            let committed = &invariants.partitions[&folder.topic_partition].committed;
            assert!(
                !log_files::batches_of(segments)
                    .iter()
                    .any(|batch| committed.contains(batch)),
                "node {id} has cut committed records from {}",
                folder.topic_partition
            );
        }
    }
}

fn simulate(seed: u64) {
    use Fault::{ClockAhead, ClockBehind, FullDisk, FullDiskWithoutReserve};
    let lie_count = LieKind::ALL.len() as u64;
    require_share::<LieKind>(seed, lie_count, &[]);
    require_share::<Condition>(seed, FIRST_SEEDS, &[]);
    match seed.checked_sub(lie_count) {
        None => require(Fault::Lie),
        Some(index) => require_share(index, FIRST_SEEDS - lie_count, &[Fault::Lie]),
    }
    let others = [
        ClockAhead,
        ClockAhead,
        ClockBehind,
        FullDisk,
        FullDiskWithoutReserve,
    ];
    let fault = pick_kind(&[&[Fault::Lie; 12][..], &others].concat());
    match fault {
        Fault::Lie => lie(seed),
        ClockAhead => jump_clock(1),
        ClockBehind => jump_clock(-1),
        FullDisk | FullDiskWithoutReserve => fill_disk(fault == FullDiskWithoutReserve),
    }
    note_struck(fault);
}

#[test]
fn one_fault_harms_nobody() {
    let simulation = Isolated::new(simulate);
    let kinds = [Fault::names(), LieKind::names(), Condition::names()].concat();
    simulation.expect_every_kind(FIRST_SEEDS, FIRST_SEEDS, &kinds);
}
