//! Instances of the real schema registry, as clients of a small simulated cluster.
//!
//! ```text
//! instances   a registry in a process of its own, and the requests that reach it over the network
//! users       register, delete, configure and read at random instances
//! faults      strikes instances and brokers, but never loses a committed record
//! judge       replays every record that was ever committed, and compares the answers with that
//! checked     runs of their own, in which the brokers check the records of `writers` against their schemas
//! ```
//!
//! Of an instance, only HTTP is replaced. A run has few nodes and few seconds, so that a seed is cheap.

mod checked;
mod faults;
mod instances;
mod judge;
mod users;
mod writers;

use std::cell::RefCell;
use std::rc::Rc;

use super::setup::{Setup, pick, shuffled};
use super::workloads::Activities;
use super::workloads::admin::Topic;
use super::world::World;
use crate::isolation::{Isolated, now_ms};
use crate::kinds::{Kind, require_share};
use faults::{BrokerFault, Fault, InstanceFault};
use instances::Instances;
pub use instances::serve_schemas;
use judge::{EXPIRED_TOMBSTONE, Judge, TWO_SCHEMAS};
use kavka_concepts::ConfigResource;
use kavka_io::sim_network::HostId;
use kavka_io::switches::{Rule, switch_off};
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;
use users::User;

const SCHEMAS: Topic = Topic {
    name: "_schemas",
    partitions: 1,
    is_compacted: true,
};
/// This topic is not compacted here, because the simulation gives a compacted topic small segments, into
/// which the record of the registry's group would not fit.
const GROUPS: Topic = Topic {
    name: GROUP_METADATA_TOPIC,
    partitions: 1,
    is_compacted: false,
};
/// `delete.retention.ms` must be more than twice an instance's request timeout. Otherwise compaction could
/// remove a tombstone that the instance has not read, without the instance noticing.
const SCHEMAS_CONFIGS: [(&str, &str); 2] = [
    ("delete.retention.ms", "1200"),
    ("internal.segment.bytes", "2000"),
];
/// The machine of the instance that starts only at the end, and so knows nothing but what compaction has
/// left. The two or three other instances get the numbers after it.
const FRESH: HostId = 10;
const USERS: usize = 3;
const FIRST_SEEDS: u64 = 2;
const AGREEMENT_MS_MAX: i64 = 10_000;
const SHARING_ROUNDS_MAX: u32 = 20;

/// Starts one node, or two brokers with a controller that no fault strikes.
fn start_cluster(is_one_node: bool, looks_up_schemas: bool) -> World {
    let (brokers, voters) = match is_one_node {
        true => (vec![1], vec![1]),
        false => (vec![1, 2], vec![5]),
    };
    let mut world = World::start(Setup {
        replicas: brokers.len(),
        brokers,
        voters,
        min_isr: 1,
        has_unclean_elections: false,
        session_ms: 1500,
        replica_lag_ms: 800,
        segment_bytes: 100_000,
        log_dir_count: 1,
        looks_up_schemas,
        ..Setup::random()
    });
    let brokers = world.setup.brokers.clone();
    world.complete("the topics are created", async move |mut admin| {
        for topic in [GROUPS, SCHEMAS] {
            admin.create_topic(topic, || shuffled(&brokers)).await;
        }
        let topic = ConfigResource::topic(SCHEMAS.name);
        admin.alter_configs_until_set(&topic, &SCHEMAS_CONFIGS).await;
    });
    world
}

/// Even seeds have one node.
fn simulate(seed: u64) {
    require_share::<Fault>(seed, FIRST_SEEDS, &[]);
    require_share::<InstanceFault>(seed, FIRST_SEEDS, &[]);
    require_share::<BrokerFault>(seed, FIRST_SEEDS, &[]);
    let looks_up_schemas = false;
    let mut world = start_cluster(seed.is_multiple_of(2), looks_up_schemas);
    let judge = Rc::new(RefCell::new(Judge::new(world.invariants.clone())));
    let (instances, mut activities) = (Instances::random(), Activities::default());
    let hosts = Vec::from_iter(FRESH + 1..=FRESH + pick(&[2, 2, 3]));
    for host in &hosts {
        instances.start(&mut world, *host);
    }
    for _ in 0..USERS {
        let (judge, hosts) = (judge.clone(), hosts.clone());
        activities.spawn(&world, "a user of the registry", async move |_, activity| {
            users::keep_asking(&judge, &hosts, activity).await;
        });
    }
    world.run_for(500);
    faults::inject(&mut world, &instances, &hosts);
    activities.finish(&mut world);
    judge.borrow_mut().note_compaction(&world);
    instances.start(&mut world, FRESH);
    let all = Vec::from_iter([FRESH].into_iter().chain(hosts));
    for host in &all {
        let user = User::new(&judge, *host);
        world.complete(&format!("instance {host} writes"), async move |_| {
            user.make_it_write().await;
        });
    }
    // A broker or an instance may still be on its way back, so one round may go unanswered, but not all.
    let is_served = (0..SHARING_ROUNDS_MAX).any(|round| {
        world.run_for(100);
        share_schema_behind_a_pause(&mut world, &judge, round).is_some()
    });
    assert!(
        is_served,
        "a schema that is shared behind a pause is never served"
    );
    for host in all {
        await_agreement(&mut world, &judge, host);
    }
}

/// A schema gets more subjects while one instance is paused. When that instance goes on, its open fetch
/// brings only the first of them, but it must serve a user who may read only the last.
/// Returns `None` if a request gets no answer.
fn share_schema_behind_a_pause(world: &mut World, judge: &Rc<RefCell<Judge>>, round: u32) -> Option<()> {
    let schema = format!("shared{round}");
    let subject = |place: &str| format!("kept-{place}-{round}");
    let register = |world: &mut World, subject: String| {
        let (writer, schema) = (User::new(judge, FRESH + 1), schema.clone());
        world.complete("a schema gets a subject", async move |_| {
            writer.register_here(&subject, &schema).await
        })
    };
    register(world, subject("first"))?;
    world.run_for(100);
    // However long the writes take, the instance stays paused until the read is under way.
    let resumes_ms = now_ms() + 300;
    world.guests.get_mut(&FRESH).unwrap().paused_until_ms = resumes_ms + AGREEMENT_MS_MAX;
    let id = register(world, subject("second")).and_then(|_| register(world, subject("last")));
    world.guests.get_mut(&FRESH).unwrap().paused_until_ms = resumes_ms.max(now_ms() + 20);
    let (reader, last, id) = (User::new(judge, FRESH), subject("last"), id?);
    let served = world.complete("the schema is read", async move |_| {
        reader.read_as_user_of(&last, id).await
    })?;
    assert_eq!(served, schema);
    Some(())
}

/// Waits until the instance serves what the judge expects from the committed records.
/// A request that was given up may still change the topic, so a difference counts only if it lasts.
fn await_agreement(world: &mut World, judge: &Rc<RefCell<Judge>>, host: HostId) {
    let deadline_ms = now_ms() + AGREEMENT_MS_MAX;
    loop {
        let user = User::new(judge, host);
        let found = world.complete("an instance is surveyed", async move |_| user.survey().await);
        let expected = judge.borrow_mut().facts();
        if found.as_ref() == Some(&expected) {
            return;
        }
        if now_ms() >= deadline_ms {
            let found = found.unwrap_or_else(|| panic!("instance {host} gives no answer"));
            panic!(
                "instance {host} lacks {:?}, and wrongly has {:?}",
                Vec::from_iter(expected.difference(&found)),
                Vec::from_iter(found.difference(&expected))
            );
        }
        world.run_for(100);
    }
}

#[test]
fn registry_keeps_its_ids_and_its_schemas() {
    let simulation = Isolated::new(simulate);
    let kinds = [Fault::names(), InstanceFault::names(), BrokerFault::names()].concat();
    simulation.expect_every_kind(6, FIRST_SEEDS, &kinds);
}

#[test]
fn compaction_goes_as_far_as_to_remove_tombstones() {
    let simulation = Isolated::new(simulate);
    assert!((0..20).any(|seed| simulation.run(seed).history.contains(EXPIRED_TOMBSTONE)));
}

#[test]
fn id_names_two_schemas_if_brokers_take_late_batches() {
    let simulation = Isolated::new(|seed| {
        // The instances then send no sequence numbers, so a broker takes a batch that rests on an old state.
        // The judge must notice the harm.
        switch_off(Some(Rule::RefuseLateSchemas));
        simulate(seed);
    });
    simulation.search_for_violation(0..20, TWO_SCHEMAS);
}

#[test]
fn same_seed_gives_the_same_run() {
    let simulation = Isolated::new(simulate);
    assert_eq!(simulation.run(1), simulation.run(1));
}
