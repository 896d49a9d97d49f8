//! A topic whose settings an administrator keeps changing while keys are written to it: its own configs,
//! those of single brokers, and the cluster's defaults. The topic also grows, and its replicas move.
//!
//! The other topics have their own cleanup policy and retention, but share the remaining defaults.
//! `invariants/configs.rs` judges which records go.

use std::collections::BTreeMap;

use super::super::invariants::configs::{broker_key, overdue_records};
use super::super::invariants::{progress, registration};
use super::super::process::WALL_CLOCK_START_MS;
use super::super::setup::pick;
use super::super::world::World;
use super::admin::{Topic, UNSET};
use super::client::{Client, pause};
use super::producers::{keep_producing, keyed_record};
use super::{Activities, Activity, Workload};
use crate::isolation::now_ms;
use kavka_concepts::ConfigResource;

pub const CHANGING: Topic = Topic {
    name: "changing",
    partitions: 1,
    is_compacted: false,
};
const PARTITIONS_MAX: i32 = 3;

/// Keys with the values that they may get.
type Choices = &'static [(&'static str, &'static [&'static str])];

const RETENTION: Choices = &[
    ("retention.bytes", &["-1", "2000", "4000"]),
    ("retention.ms", &["-1", "2500", "6000"]),
    ("segment.ms", &["700", "604800000"]),
];
const COMPACTION: Choices = &[
    ("cleanup.policy", &["delete", "compact", "compact,delete"]),
    ("min.compaction.lag.ms", &["0", "500", "1500"]),
    ("max.compaction.lag.ms", &["1500", "4000"]),
    ("min.cleanable.dirty.ratio", &["0.01", "0.5"]),
];
const ONLY_OF_TOPICS: Choices = &[
    ("internal.segment.bytes", &["500", "1000", "2500"]),
    ("leader.replication.throttled.replicas", &["*"]),
    ("follower.replication.throttled.replicas", &["*"]),
];
/// The cleaner's own throttle is missing, because it would wait in real time.
const ONLY_OF_BROKERS: Choices = &[
    ("log.cleaner.threads", &["1", "2"]),
    ("log.cleaner.backoff.ms", &["200", "3000"]),
    ("num.replica.fetchers", &["1", "2"]),
    ("leader.replication.throttled.rate", &["3000", "20000"]),
    ("follower.replication.throttled.rate", &["3000", "20000"]),
    (
        "replica.alter.log.dirs.io.max.bytes.per.second",
        &["5000", "20000"],
    ),
];

/// Each of these makes records go for one reason alone.
const LAST_SETTINGS: [&[(&str, &str)]; 3] = [
    &[
        ("cleanup.policy", "delete"),
        ("retention.ms", "1000"),
        ("segment.ms", "700"),
    ],
    &[("cleanup.policy", "delete"), ("retention.bytes", "500")],
    &[
        ("cleanup.policy", "compact"),
        ("max.compaction.lag.ms", "1500"),
        ("min.cleanable.dirty.ratio", "1"),
        ("segment.ms", "604800000"),
    ],
];

pub struct ChangingTopic;

impl Workload for ChangingTopic {
    fn topics(&self) -> Vec<Topic> {
        vec![CHANGING]
    }

    fn start(&self, world: &World, activities: &mut Activities) {
        activities.spawn(
            world,
            "a producer of a changing topic",
            async |client, activity| {
                keep_producing(client, activity, CHANGING.partition(0), keyed_record).await;
            },
        );
        activities.spawn(world, "a producer of a growing topic", keep_producing_to_all);
        activities.spawn(world, "an administrator", keep_changing);
    }

    fn conclude(&self, world: &mut World) {
        world.complete("the last settings are made", make_last_settings);
        // As in Kafka, only an append rolls a segment that has become too old.
        let mut activities = Activities::default();
        activities.spawn(world, "the last producer", keep_producing_to_all);
        world.run_for(500);
        let (before_ms, step_ms) = (WALL_CLOCK_START_MS + now_ms(), 300);
        let overdue = |world: &World| overdue_records(world, CHANGING.name, before_ms);
        // A cleaner that has found its disk full pauses for a minute.
        let was_full_ms = world.machines.values().filter_map(|it| it.was_full_ms).max();
        while was_full_ms.is_some_and(|ms| now_ms() < ms + 60_000) && overdue(world).is_some() {
            world.run_for(step_ms);
        }
        world.run_until_none("all has gone that must go", step_ms, overdue);
        activities.finish(world);
        progress::await_equal_replicas(world);
    }
}

async fn keep_producing_to_all(mut client: Client, activity: &Activity) {
    let (producer, mut sequences) = (client.new_producer().await, BTreeMap::new());
    while activity.goes_on() {
        let index = fastrand::i32(0..client.partition_count(CHANGING));
        let sequence = sequences.entry(index).or_insert(producer);
        let records = [keyed_record(), keyed_record()];
        client
            .produce_until_acknowledged(&CHANGING.partition(index), sequence, &records)
            .await;
        activity.count_success();
        pause(20..250).await;
    }
}

/// Half of the keys are left out, and a third of the others are unset.
fn draw(choices: Choices) -> Vec<(&'static str, &'static str)> {
    let chosen = choices.iter().filter(|_| fastrand::bool());
    Vec::from_iter(chosen.map(|(key, values)| (*key, pick(&[pick(values), pick(values), UNSET]))))
}

/// Gives the keys of a topic's configs the names that they have in `resource`.
fn named_for<'a>(resource: &ConfigResource, configs: &[(&str, &'a str)]) -> Vec<(String, &'a str)> {
    let name = |key: &str| match *resource == ConfigResource::topic(CHANGING.name) {
        true => key.to_owned(),
        false => broker_key(key),
    };
    Vec::from_iter(configs.iter().map(|(key, value)| (name(key), *value)))
}

async fn keep_changing(mut admin: Client, activity: &Activity) {
    let (topic, cluster) = (
        ConfigResource::topic(CHANGING.name),
        ConfigResource::broker_default(),
    );
    // Some runs never compact, so that the checks can expect every record. Some never set a retention, so
    // that they can expect every key.
    let subjects = pick(&[&[RETENTION, COMPACTION][..], &[RETENTION], &[COMPACTION]]);
    let inherited = ["cleanup.policy", "retention.ms", "retention.bytes"].map(|key| (key, UNSET));
    admin.alter_configs_until_set(&topic, &inherited).await;
    while activity.goes_on() {
        if fastrand::u8(..3) == 0 {
            rearrange(&mut admin).await;
        }
        let broker = ConfigResource::broker(pick(&admin.setup.brokers));
        let resource = pick(&[&topic, &topic, &cluster, &cluster, &broker]);
        let result = match fastrand::u8(..8) {
            0 => {
                let typo = match pick(subjects) == RETENTION {
                    true => ("retention.ms", "1"),
                    false => ("cleanup.policy", "compact"),
                };
                let _ = admin.alter_configs(resource, &named_for(resource, &[typo])).await;
                pause(0..300).await;
                admin
                    .alter_configs(resource, &named_for(resource, &[(typo.0, UNSET)]))
                    .await
            }
            1 => {
                let minimum = fastrand::usize(1..=admin.setup.min_isr).to_string();
                let (resource, value) = pick(&[(&topic, UNSET), (&topic, &*minimum), (&cluster, &*minimum)]);
                admin
                    .alter_configs(resource, &[("min.insync.replicas", value)])
                    .await
            }
            _ => {
                let mut configs = named_for(resource, &draw(pick(subjects)));
                let others = draw(if *resource == topic {
                    ONLY_OF_TOPICS
                } else {
                    ONLY_OF_BROKERS
                });
                configs.extend(others.into_iter().map(|(key, value)| (key.to_owned(), value)));
                admin.alter_configs(resource, &configs).await
            }
        };
        if result.is_ok() {
            activity.count_success();
        }
        pause(50..1500).await;
    }
    // The comparison of the replicas needs records to look at.
    admin
        .alter_configs_until_set(&topic, &[("retention.ms", "-1")])
        .await;
}

/// Begins something that makes a new log, which must not miss the change of settings that follows.
async fn rearrange(admin: &mut Client) {
    let count = admin.partition_count(CHANGING);
    let name = CHANGING.partition(fastrand::i32(0..count));
    match fastrand::u8(..5) {
        0 if count < PARTITIONS_MAX => admin.add_partition(CHANGING).await,
        1 => _ = admin.reassign(name).await,
        _ => {
            let id = pick(
                &registration(&admin.invariants.borrow().metadata, &name)
                    .unwrap()
                    .replicas,
            );
            let dir = pick(admin.setup.log_dirs());
            admin
                .move_to_dir(id, CHANGING.name, vec![name.partition], dir)
                .await;
        }
    }
}

/// Sets them for the topic, or as the cluster's defaults with nothing that overrules them.
async fn make_last_settings(mut admin: Client) {
    let (topic, settings) = (ConfigResource::topic(CHANGING.name), pick(&LAST_SETTINGS));
    admin
        .alter_configs_until_set(&topic, &[("internal.segment.bytes", "100000")])
        .await;
    if fastrand::bool() {
        return admin.alter_configs_until_set(&topic, settings).await;
    }
    let unset = Vec::from_iter(settings.iter().map(|(key, _)| (*key, UNSET)));
    let brokers = admin
        .setup
        .brokers
        .clone()
        .into_iter()
        .map(ConfigResource::broker);
    for resource in brokers.chain([topic]) {
        admin
            .alter_configs_until_set(&resource, &named_for(&resource, &unset))
            .await;
    }
    let cluster = ConfigResource::broker_default();
    admin
        .alter_configs_until_set(&cluster, &named_for(&cluster, settings))
        .await;
}
