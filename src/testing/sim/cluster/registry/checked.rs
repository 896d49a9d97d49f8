//! Brokers check records against their schemas, which each reads from the topic by itself, amid the faults of
//! the registry's runs. `writers` has the demands.

use std::cell::RefCell;
use std::rc::Rc;

use super::super::invariants::registration;
use super::super::setup::shuffled;
use super::super::workloads::Activities;
use super::super::workloads::client::{Client, pause};
use super::super::world::World;
use super::instances::Instances;
use super::judge::Judge;
use super::users::{keep_asking, register_new};
use super::writers::{FORBIDDEN_RECORD, Mode, Writer};
use super::{FRESH, SCHEMAS, faults, start_cluster};
use crate::isolation::{Isolated, note};
use kavka_concepts::ConfigResource;
use kavka_io::sim_network::HostId;
use kavka_test_support::seeds::run_seeds;

const HOSTS: [HostId; 2] = [FRESH + 1, FRESH + 2];
const WRITERS_PER_TOPIC: usize = 2;

struct Stage {
    world: World,
    judge: Rc<RefCell<Judge>>,
    instances: Instances,
    foreign_id: i32,
}

impl Stage {
    /// Only the topics of the `listed` modes are checked.
    fn new(is_one_node: bool, listed: &'static [Mode]) -> Self {
        let looks_up_schemas = true;
        let mut world = start_cluster(is_one_node, looks_up_schemas);
        let judge = Rc::new(RefCell::new(Judge::new(world.invariants.clone())));
        let instances = Instances::random();
        for host in HOSTS {
            instances.start(&mut world, host);
        }
        let shared = judge.clone();
        let foreign_id = world.complete("the checked topics are created", async move |mut admin| {
            // The lists are older than the topics, so no broker that lags can know only the topics.
            let names = listed.iter().map(|mode| mode.topic().name);
            let lists = Vec::from_iter(names.map(|name| (format!("kavka.schema.check.values.{name}"), name)));
            admin
                .alter_configs_until_set(&ConfigResource::broker_default(), &lists)
                .await;
            let brokers = admin.setup.brokers.clone();
            for mode in Mode::ALL {
                admin.create_topic(mode.topic(), || shuffled(&brokers)).await;
            }
            register_new(&shared, &HOSTS, "other-value").await
        });
        Self {
            world,
            judge,
            instances,
            foreign_id,
        }
    }

    fn spawn_writer(&self, activities: &mut Activities, mode: Mode) {
        let (judge, foreign_id) = (self.judge.clone(), self.foreign_id);
        activities.spawn(
            &self.world,
            "a writer of checked records",
            async move |client, activity| {
                let mut writer = Writer::new(client, mode, foreign_id).await;
                let mut former_id = None;
                while activity.goes_on() {
                    let id = register_new(&judge, &HOSTS, &mode.subject()).await;
                    // Batches with a known id must not overtake those that wait for the new one.
                    writer.write(&[id, id, former_id.unwrap_or(id)]).await;
                    former_id = Some(id);
                    activity.count_success();
                    pause(1..400).await;
                }
                writer.judge_log();
            },
        );
    }

    /// The instances go on registering, while the broker that does not lead the schemas cannot read them.
    /// The other faults seldom bring that about.
    fn cut_brokers_apart(&mut self) {
        let (brokers, duration_ms) = (&self.world.setup.brokers, fastrand::i64(1000..3000));
        let links = faults::both_ways(brokers[0], brokers);
        note(format_args!("the links {links:?} are cut for {duration_ms} ms"));
        self.world.network.cut(&links);
        self.world.run_for(duration_ms);
        self.world.network.mend(&links);
    }

    fn expect_new_schema_to_work(&mut self, mode: Mode) {
        let (judge, foreign_id) = (self.judge.clone(), self.foreign_id);
        self.world.complete("a new schema works", async move |client| {
            let mut writer = Writer::new(client, mode, foreign_id).await;
            let id = register_new(&judge, &HOSTS, &mode.subject()).await;
            while !writer.has_written() {
                writer.write(&[id]).await;
            }
            writer.judge_log();
        });
    }
}

fn simulate(listed: &'static [Mode]) {
    let (mut stage, mut activities) = (Stage::new(fastrand::u8(..4) == 0, listed), Activities::default());
    for mode in Mode::ALL.repeat(WRITERS_PER_TOPIC) {
        stage.spawn_writer(&mut activities, mode);
    }
    let judge = stage.judge.clone();
    activities.spawn(
        &stage.world,
        "a user of the registry",
        async move |_, activity| {
            keep_asking(&judge, &HOSTS, activity).await;
        },
    );
    stage.world.run_for(fastrand::i64(0..500));
    if stage.world.setup.brokers.len() > 1 && fastrand::bool() {
        stage.cut_brokers_apart();
    }
    faults::inject(&mut stage.world, &stage.instances, &HOSTS);
    activities.finish(&mut stage.world);
    for mode in Mode::ALL {
        stage.expect_new_schema_to_work(mode);
    }
}

#[test]
fn brokers_refuse_the_bad_records_and_no_others() {
    let simulation = Isolated::new(|_seed| simulate(&Mode::ALL));
    run_seeds(4, |seed| simulation.expect_success(seed));
}

#[test]
fn bad_record_is_noticed_if_no_list_is_set() {
    Isolated::new(|_seed| simulate(&[])).expect_violation(0, FORBIDDEN_RECORD);
}

/// A client stays with a broker until a request fails, so it may bring a new id to one that is cut off.
#[test]
fn deposed_leader_of_the_schemas_refuses_no_new_id() {
    let simulation = Isolated::new(|_seed| {
        let is_one_node = false;
        let Stage {
            mut world,
            judge,
            foreign_id,
            ..
        } = Stage::new(is_one_node, &Mode::ALL);
        let leader = |world: &World| {
            registration(&world.metadata(), &SCHEMAS.partition(0))
                .unwrap()
                .leader
        };
        let (deposed, name) = (leader(&world), Mode::Full.topic().partition(0));
        let brokers = world.setup.brokers.clone();
        let mut writer = world.complete("one broker leads both topics", async move |mut client| {
            for target in [&[deposed][..], &brokers] {
                let is_done = |client: &Client| {
                    let invariants = client.invariants.borrow();
                    let partition = registration(&invariants.metadata, &name).unwrap();
                    partition.leader == deposed && partition.replicas.len() == target.len()
                };
                while !is_done(&client) {
                    client.reassign_to(&name, Some(target)).await;
                    pause(100..200).await;
                }
            }
            Writer::new(client, Mode::Full, foreign_id).await
        });
        world.run_for(500);
        let others = [&world.setup.nodes()[..], &HOSTS].concat();
        world.network.cut(&faults::both_ways(deposed, &others));
        world.run_until("another broker leads", |world| leader(world) != deposed);
        world.complete("the deposed leader is tried", async move |_| {
            let id = register_new(&judge, &HOSTS, &Mode::Full.subject()).await;
            writer.try_once_at(deposed, id).await;
        });
    });
    run_seeds(2, |seed| simulation.expect_success(seed));
}
