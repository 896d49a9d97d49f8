//! Runs in which each broker has the real healer, which is paused and killed with it.
//!
//! ```text
//! events      brokers and disks that go or come, and the administrator's switches
//! rest        what must hold when the cluster has come to rest
//! sized_disk  the sizes of log directories
//! ```
//!
//! The cluster must come to rest twice: when the faults end, while some brokers and disks are still gone, and
//! again when all have returned. `invariants/healer.rs` judges each move.

pub mod events;
mod rest;
pub mod sized_disk;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::invariants::healer::is_listed;
use super::machine::NEVER;
use super::setup::{BROKER_PORT, Healing, Setup, pick};
use super::workloads::admin::{Topic, UNSET};
use super::workloads::changing_topic::{CHANGING, ChangingTopic};
use super::workloads::producers::new_value;
use super::workloads::{self, Activities, Workload};
use super::world::World;
use super::{begin, conclude, recover, suffer_faults, timings};
use crate::isolation::{Isolated, note, now_ms};
use crate::kinds::{Kind, is_required, require_share, run_seeds_with_kinds, struck_in};
use events::{Event, sized_disk};
use kavka_api::Broker;
use kavka_client::{Address, Connector};
use kavka_cluster_client::admin::configs::LEADER_RATE;
use kavka_concepts::activity::changes::Change;
use kavka_concepts::maintenance::MAINTENANCE_BROKERS;
use kavka_concepts::self_healing::{HEALER_CLIENT_ID, SELF_HEALING};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_io::clock::Clock;
use kavka_io::disk::Disk;
use kavka_io::sim_network::{HostId, SimHost};
use rest::{await_rest, is_lost, is_out, open_brokers, unfinished_work};

/// The brokers have the ids from 1 to this, of which the last ones join late.
const BROKERS_MAX: usize = 7;
const FIRST_SEEDS: u64 = 2;
const RETENTION: [&str; 3] = ["log.retention.ms", "log.retention.bytes", "log.cleanup.policy"];
/// With the few partitions of the other workloads, no broker would count as empty.
const BALLAST: Topic = Topic {
    name: "ballast",
    partitions: 6,
    is_compacted: false,
};

pub async fn run_healer(host: HostId, broker: Arc<Broker>, clock: Arc<dyn Clock>) -> ! {
    let address = Address::new(SimHost::ip_of(host).to_string(), BROKER_PORT);
    let connector = Connector::new(HEALER_CLIENT_ID, Duration::from_secs(1));
    let audit =
        Box::new(move |change: Change| note(format_args!("node {host} audits {:?}", change.deed.values)));
    kavka_balance::healing::run(broker.healing_link.clone(), address, connector, clock, audit).await
}

/// Records that are written once, so that moves have something to copy and disks something to give away.
struct Ballast;

impl Workload for Ballast {
    fn topics(&self) -> Vec<Topic> {
        vec![BALLAST]
    }

    fn prepare(&self, world: &mut World) {
        let writers = Vec::from_iter((0..BALLAST.partitions).map(|index| {
            world.spawn(async move |mut client| {
                let (name, mut producer) = (BALLAST.partition(index), client.new_producer().await);
                for _ in 0..fastrand::u8(2..14) {
                    // A batch must fit into the smallest segment.
                    let records = [(); 30].map(|()| (None, Some(new_value())));
                    client
                        .produce_until_acknowledged(&name, &mut producer, &records)
                        .await;
                }
            })
        }));
        world.run_until("the ballast is written", |_| {
            writers.iter().all(|it| it.borrow().is_some())
        });
    }

    fn start(&self, _: &World, _: &mut Activities) {}
}

fn choose(setup: &Setup) -> Vec<Box<dyn Workload>> {
    let mut chosen = workloads::choose(setup);
    let mut topics = chosen.iter().flat_map(|workload| workload.topics());
    if setup.tiers.is_none() && !topics.any(|it| it.name == CHANGING.name) && fastrand::bool() {
        chosen.push(Box::new(ChangingTopic));
    }
    chosen.push(Box::new(Ballast));
    chosen
}

/// The ids 8 and 9 are controllers that are no brokers.
fn random_setup() -> Setup {
    let mut setup = Setup {
        brokers: Vec::from_iter(1..=BROKERS_MAX as i32),
        voters: pick(&[&[1, 2, 3][..], &[1, 8, 9], &[8], &[8], &[1]]).to_vec(),
        log_dir_count: pick(&[1, 1, 2, 3]),
        healing: Some(Healing {
            delay_ms: pick(&[1000, 1000, 1500, 2500]),
            racks: pick(&[0, 0, 2, 3]),
            has_client_listener: fastrand::bool(),
            unfit: None,
        }),
        ..match fastrand::u8(..5) {
            0 => Setup::random_with_tiers(),
            _ => Setup::random(),
        }
    };
    if is_required(Event::Destruction) {
        setup.voters = vec![8];
        (setup.replicas, setup.min_isr) = (3, 2);
    }
    if is_required(Event::AbsentRack) {
        setup.healing.as_mut().unwrap().racks = 3;
    }
    if is_required(Event::FailedDisk) {
        setup.log_dir_count = 2;
    }
    setup.timings = timings::draw(&setup);
    for own in setup.timings.values_mut() {
        own.insert("log.segment.delete.delay.ms", pick(&[10, 100, 500]));
        // With a reserve, a small log directory refuses all appends although it has room.
        own.insert("kavka.metadata.log.reserve.bytes", pick(&[0, 0, 8192]));
    }
    setup.brokers.truncate(pick(&[3, 4, 4, 5, 5]));
    setup
}

/// The values of the setting, with `on` so many times.
fn settings(on: usize) -> Vec<&'static str> {
    [vec!["on"; on], vec!["dry-run", "off"]].concat()
}

fn note_cause(world: &World) {
    world
        .invariants
        .borrow_mut()
        .healer
        .as_mut()
        .unwrap()
        .last_cause_ms = now_ms();
}

fn set(world: &mut World, resource: ConfigResource, configs: Vec<(String, &'static str)>) {
    world.complete("the configs are set", async move |mut admin| {
        admin.alter_configs_until_set(&resource, &configs).await;
    });
}

fn set_for_cluster(world: &mut World, key: &str, value: &'static str) {
    set(
        world,
        ConfigResource::broker_default(),
        vec![(key.to_owned(), value)],
    );
}

/// A broker whose retention is shorter than another's gets no replicas, and one that compacts at other times
/// gets only those that are lost.
fn even_out_cleanup(world: &mut World) {
    let lags = ["min", "max"].map(|bound| format!("log.cleaner.{bound}.compaction.lag.ms"));
    let keys = RETENTION.map(str::to_owned).into_iter().chain(lags);
    let unset = Vec::from_iter(keys.map(|key| (key, UNSET)));
    for id in world.setup.brokers.clone() {
        if !is_out(&world.machines[&id]) {
            set(world, ConfigResource::broker(id), unset.clone());
        }
    }
}

/// At the administrator's lowest rate, two followers can never catch up with the producers.
fn raise_low_rates(world: &mut World) {
    let judge = |world: &World| {
        world
            .invariants
            .borrow()
            .healer
            .as_ref()
            .unwrap()
            .own_throttles
            .clone()
    };
    for ((resource, key), _) in judge(world).into_iter().filter(|(_, rate)| rate == "3000") {
        let owner = resource.name.parse().ok().map(|id: HostId| &world.machines[&id]);
        if owner.is_none_or(|machine| !is_out(machine)) {
            set(world, resource, vec![(key, "20000")]);
        }
    }
}

/// Of three seeds in a row, one ends with a broker that joins, and one with a disk that is nearly full. Every
/// other seed has a retired broker.
fn simulate(seed: u64) {
    require_share::<Event>(seed, FIRST_SEEDS, &[]);
    let (mut world, workloads, activities) = begin(random_setup(), choose);
    let world = &mut world;
    if seed % 2 == 1 {
        events::retire_newcomer(world);
    }
    set_for_cluster(world, SELF_HEALING, pick(&settings(10)));
    suffer_faults(world);
    activities.dismiss(&[
        "an administrator",
        "a recreator of a topic",
        "a switch of the tiering",
    ]);
    give_room(world);
    set_for_cluster(world, SELF_HEALING, pick(&settings(8)));
    even_out_cleanup(world);
    raise_low_rates(world);
    let cancelled_ms = Cell::new(0);
    await_rest(world, 1, |world| {
        if now_ms() > cancelled_ms.get() + 1000 {
            cancelled_ms.set(now_ms());
            cancel_hopeless_moves(world);
        }
        None
    });
    bring_all_back(world);
    recover(world, &workloads, activities);
    even_out_cleanup(world);
    match seed % 3 {
        0 if world.setup.brokers.len() < BROKERS_MAX => events::join(world),
        1 => relieve_at_rest(world),
        _ => {}
    }
    note_cause(world);
    await_rest(world, 2, |_| None);
    conclude(world, &workloads);
}

/// The administrator gives up its own moves that wait for what is gone, because the healer must not.
fn cancel_hopeless_moves(world: &World) {
    let (image, invariants) = (world.metadata(), world.invariants.borrow());
    for (topic, index, it) in image.topics.partitions() {
        let name = TopicPartition::new(topic.name.clone(), index);
        if it.is_reassigning()
            && !is_listed(&image, &name, it)
            && it.replicas.iter().any(|id| is_lost(world, it, *id))
            && invariants
                .healer
                .as_ref()
                .unwrap()
                .may_be_administrators(&name, it)
        {
            world.spawn(async move |mut admin| admin.reassign_to(&name, None).await);
        }
    }
}

/// A destroyed broker returns empty, a failed disk with what it had, and an unfit broker with a mended file.
fn bring_all_back(world: &mut World) {
    note("all brokers and disks return");
    let unfit = world.setup.healing.unwrap().unfit;
    events::set_unfit(world, None);
    for id in world.setup.brokers.clone() {
        world.machine(id).away_until_ms = 0;
        if unfit == Some(id) {
            world.machine(id).config = Arc::new(world.setup.config(id, id));
        }
        if !std::mem::take(&mut world.machine(id).broken_dirs).is_empty() || unfit == Some(id) {
            world.kill(id);
        }
        world.restart_after(id, fastrand::i64(0..500));
    }
    if let Some(retired) = world.machines.values().find(|it| it.is_retired) {
        events::admit(world, retired.host);
    }
    set_for_cluster(world, MAINTENANCE_BROKERS, UNSET);
    for id in world.setup.brokers.clone() {
        set(
            world,
            ConfigResource::broker(id),
            vec![(events::CORDONED.to_owned(), UNSET)],
        );
    }
}

fn relieve_at_rest(world: &mut World) {
    set_for_cluster(world, SELF_HEALING, "on");
    // The leftovers of earlier moves must not count when the size is chosen.
    await_rest(world, 1, |_| None);
    let setup = world.setup.clone();
    let (id, dir) = (pick(&setup.brokers), pick(setup.log_dirs()));
    let size = events::shrink(world, id, dir);
    note_cause(world);
    // Racks can forbid each move.
    let has_target = setup.healing.unwrap().racks == 0 && open_brokers(world).len() > setup.replicas;
    let is_still_full = |world: &World| {
        let free = sized_disk(world, id).space(dir.as_ref()).unwrap().usable_bytes;
        // Stray logs may be all that fills it.
        let broker = world.machines[&id].node.as_ref()?.services()?;
        let described = broker.replica_manager.log_manager().describe_log_dirs(None);
        let content = described
            .into_iter()
            .find(|it| it.path == Path::new(dir))?
            .content?;
        let has_records = content.replicas.iter().any(|it| it.size_in_bytes > 0);
        (has_records && free < size * 14 / 100).then(|| format!("{dir} of broker {id} is not relieved"))
    };
    match has_target {
        true => await_rest(world, 1, is_still_full),
        // The directory may refuse appends, and then its replicas cannot be in sync until it has room again.
        false => world.run_for(3 * setup.healing.unwrap().delay_ms),
    }
    give_room(world);
}

fn give_room(world: &mut World) {
    for id in world.setup.brokers.clone() {
        events::give_room(world, id);
    }
}

/// Prints how often the healers have done what, and in how many runs.
#[test]
fn healing_loses_nothing_and_comes_to_rest() {
    let simulation = Isolated::new(simulate);
    let counts = Mutex::new(BTreeMap::<String, (usize, usize)>::new());
    run_seeds_with_kinds(2, FIRST_SEEDS, &Event::names(), |seed| {
        let history = simulation.history_of_success(seed);
        let deeds = history
            .lines()
            .filter_map(|line| line.split_once("ms  the healer ")?.1.split_once(':'));
        let mut deeds = Vec::from_iter(deeds.map(|(deed, _)| deed));
        deeds.sort_unstable();
        for same in deeds.chunk_by(|a, b| a == b) {
            let mut counts = counts.lock();
            let (times, runs) = counts.entry(same[0].to_owned()).or_default();
            (*times, *runs) = (*times + same.len(), *runs + 1);
        }
        struck_in(&history)
    });
    for (deed, (times, runs)) in counts.into_inner() {
        println!("the healer {deed}: {times} times in {runs} runs");
    }
}

/// Four brokers without faults, of which the last is gone. Their files have these settings, which the judges
/// do not know.
fn lose_broker(in_files: &[(&str, &str)]) -> World {
    let setup = Setup {
        brokers: vec![1, 2, 3, 4],
        voters: vec![8],
        replicas: 3,
        healing: Some(Healing {
            delay_ms: 1000,
            racks: 0,
            has_client_listener: false,
            unfit: None,
        }),
        ..Setup::random()
    };
    let mut world = World::formatted(setup, Default::default(), super::world::CLIENTS);
    for id in 1..=4 {
        world.machine(id).config = Arc::new(world.setup.config_with(id, id, in_files));
    }
    world.complete("a topic is created", async |mut admin| {
        admin.create_topic(BALLAST, || vec![4, 3, 2]).await;
    });
    world.kill(4);
    world.machine(4).away_until_ms = NEVER;
    world
}

#[test]
fn move_while_switched_off_fails_the_run() {
    let simulation = Isolated::new(|_| lose_broker(&[(SELF_HEALING, "on")]).run_for(10_000));
    simulation.expect_violation(0, "despite NotSwitchedOn");
}

/// A run would wait for long before it fails with this.
fn expect_no_rest(world: &mut World, words: &str) {
    world.run_until("broker 4 is fenced", |world| {
        !world.metadata().cluster.is_active(4)
    });
    world.run_for(1500);
    let obstacle = unfinished_work(world).unwrap();
    assert!(obstacle.contains(words), "{obstacle}");
}

#[test]
fn replica_that_is_not_rebuilt_is_no_rest() {
    let simulation = Isolated::new(|_| {
        let world = &mut lose_broker(&[]);
        set_for_cluster(world, "kavka.self.healing.delay.ms", "1800000");
        set_for_cluster(world, SELF_HEALING, "on");
        expect_no_rest(world, "is not rebuilt");
    });
    simulation.expect_success(0);
}

#[test]
fn throttle_that_is_left_is_no_rest() {
    let simulation = Isolated::new(|_| {
        let world = &mut lose_broker(&[]);
        let judge = world.invariants.borrow_mut().healer.take();
        set_for_cluster(world, LEADER_RATE, "1000000");
        world.invariants.borrow_mut().healer = judge;
        expect_no_rest(world, "the throttle");
    });
    simulation.expect_success(0);
}
