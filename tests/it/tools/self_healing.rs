//! The healer in real brokers: what it rebuilds, when it waits, and what it leaves behind. The test of
//! `docs/guides/node-events.md` has the usual events.

use std::fs;

use serde_json::Value;

use crate::diagnosis::Operator;
use crate::diagnosis::reports::report;
use crate::setup::configs::{BROKER, SET, alter, altered};
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::wait_until;
use crate::support::ports::Port;
use crate::support::topic;

const SETTINGS: [(&str, &str); 3] = [
    ("kavka.self.healing.delay.ms", "2000"),
    // Each fetch has one batch, so that a throttle can hold a move.
    ("replica.fetch.max.bytes", "1000"),
    // A failed disk is noticed at the next checkpoint.
    ("replica.high.watermark.checkpoint.interval.ms", "100"),
];
/// Three replicas of four partitions, evenly on four brokers.
const EVEN: [&[i32]; 4] = [&[1, 2, 3], &[2, 3, 4], &[3, 4, 1], &[4, 1, 2]];
const ON_THREE: [&[i32]; 4] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2], &[1, 3, 2]];
const RECORDS: usize = 10;
const HOLDING_RATE: &str = "1";
const AMPLE_RATE: &str = "123456789";

/// The cluster is not started, and self-healing is off.
fn formatted(brokers: i32) -> Cluster {
    let roles = (1..=brokers).map(|id| (id, "broker"));
    let roles = Vec::from_iter(roles.chain([(CONTROLLER_ID, "controller")]));
    Cluster::formatted(&roles, &SETTINGS)
}

fn create_with_records(cluster: &Cluster, name: &str, replicas: &[&[i32]], configs: &[(&str, &str)]) {
    cluster.create_topic(name, replicas, configs);
    for (index, replicas) in (0..).zip(replicas) {
        cluster.produce(name, index, "first");
        let mut leader = cluster.client(replicas[0]);
        for _ in 1..RECORDS {
            let batch = topic::batch(None, &["x".repeat(10_000)]);
            topic::produce(&mut leader, name, index, batch).unwrap();
        }
    }
}

fn with_orders(brokers: i32, replicas: &[&[i32]]) -> Cluster {
    let cluster = formatted(brokers).started();
    create_with_records(&cluster, "orders", replicas, &[]);
    cluster
}

/// An empty `broker` stands for the whole cluster.
fn set(cluster: &Cluster, broker: &str, key: &str, value: &str) {
    let asked = broker.parse().unwrap_or(cluster.running_brokers()[0]);
    let answer = alter(&mut cluster.client(asked), BROKER, broker, &[(key, SET, value)]);
    assert_eq!(answer, altered());
}

fn switch(cluster: &Cluster, mode: &str) {
    set(cluster, "", "kavka.self.healing", mode);
}

/// A broker's own rate comes before the healer's, which is cluster-wide.
fn limit_each_broker(cluster: &Cluster, rate: &str) {
    for id in cluster.running_brokers() {
        set(
            cluster,
            &id.to_string(),
            "follower.replication.throttled.rate",
            rate,
        );
    }
}

/// Waits until `pick` takes something from the id and the report of the broker that heals.
fn from_healer<T>(cluster: &Cluster, what: &str, pick: impl Fn(i32, &Value) -> Option<T>) -> T {
    let mut picked = None;
    wait_until(what, || {
        picked = cluster.running_brokers().into_iter().find_map(|id| {
            let healing = &report(&mut cluster.client(id))?["self_healing"];
            (healing["is_elected"] == true).then(|| pick(id, healing))?
        });
        picked.is_some()
    });
    picked.unwrap()
}

/// Waits until the rebuilding of `broker` is at this stage, which has these words. Returns the healer's id.
fn wait_for_stage(cluster: &Cluster, broker: i32, stage: &str, words: &str) -> i32 {
    from_healer(cluster, &format!("{stage} with {words}"), |id, healing| {
        let mut tasks = healing["tasks"].as_array()?.iter();
        let task = tasks.find(|it| it["purpose"] == "rebuild_broker" && it["broker"] == broker)?;
        task["stage"]
            .get(stage)?
            .to_string()
            .contains(words)
            .then_some(id)
    })
}

fn wait_for_replicas(cluster: &Cluster, index: i32, what: &str, holds: impl Fn(&[i32]) -> bool) {
    cluster.wait_for_partition("orders", index, what, |partition| {
        holds(&Vec::from_iter(partition.replica_nodes.iter().map(|id| id.0)))
    });
}

fn are_same(replicas: &[i32], brokers: &[i32]) -> bool {
    replicas.len() == brokers.len() && brokers.iter().all(|id| replicas.contains(id))
}

fn wait_for_assignment(cluster: &Cluster, expected: &[&[i32]]) {
    for (index, expected) in (0..).zip(expected) {
        wait_for_replicas(cluster, index, "the replicas are the old ones", |it| {
            it == *expected
        });
    }
}

fn wait_for_a_move(cluster: &Cluster, dead: i32) {
    let index = EVEN.iter().position(|it| it.contains(&dead)).unwrap();
    wait_for_replicas(cluster, index as i32, "a move runs", |it| it.len() == 4);
}

/// Waits until these brokers, and no others, have all records of each partition.
fn wait_until_on(cluster: &Cluster, partitions: i32, brokers: &[i32]) {
    for index in 0..partitions {
        wait_for_replicas(cluster, index, &format!("the replicas are {brokers:?}"), |it| {
            are_same(it, brokers)
        });
        cluster.wait_for_isr("orders", index, brokers);
        assert_eq!(cluster.values("orders", index).len(), RECORDS);
    }
}

fn stored_configs(cluster: &mut Cluster, entity: &str) -> String {
    let broker = cluster.running_brokers()[0];
    Operator::at(cluster.node(broker)).run("configs", &format!("--describe {entity}"))
}

fn has_throttle(cluster: &mut Cluster) -> bool {
    let entities = ["--broker-defaults", "--topic orders"];
    entities.iter().any(|entity| {
        let configs = stored_configs(cluster, entity);
        configs.contains("throttled") || configs.contains("bytes.per.second")
    })
}

#[test]
fn dead_broker_is_rebuilt_although_the_healer_is_killed_midway() {
    let mut cluster = with_orders(4, &EVEN);
    limit_each_broker(&cluster, HOLDING_RATE);
    switch(&cluster, "on");
    let healer = from_healer(&cluster, "a broker heals", |id, _| Some(id));
    let dead = healer % 4 + 1;
    cluster.node(dead).kill();
    wait_for_a_move(&cluster, dead);

    cluster.node(healer).kill();
    cluster.node(healer).start_again();
    assert_ne!(wait_for_stage(&cluster, dead, "running", ""), healer);
    limit_each_broker(&cluster, AMPLE_RATE);
    wait_until_on(&cluster, 4, &cluster.running_brokers());
    wait_until("the throttle is gone", || !has_throttle(&mut cluster));
}

#[test]
fn three_replicas_on_three_brokers_have_nowhere_to_move() {
    let mut cluster = with_orders(3, &EVEN[..1]);
    switch(&cluster, "on");
    cluster.node(3).kill();
    wait_for_stage(&cluster, 3, "waiting", "nowhere to move");
    wait_for_assignment(&cluster, &EVEN[..1]);
    assert!(!has_throttle(&mut cluster));
}

#[test]
fn dry_run_changes_nothing() {
    let mut cluster = with_orders(4, &EVEN);
    switch(&cluster, "dry-run");
    cluster.node(4).kill();
    wait_for_stage(&cluster, 4, "proposed", "\"partitions\":3");
    // Only a later round can count this topic, so the first has ended by then.
    cluster.create_topic("later", &[&[1, 2, 4]], &[]);
    wait_for_stage(&cluster, 4, "proposed", "\"partitions\":4");
    wait_for_assignment(&cluster, &EVEN);
    assert!(!has_throttle(&mut cluster));
    assert!(!stored_configs(&mut cluster, "--broker-defaults").contains("journal"));
}

#[test]
fn off_cancels_the_moves_and_leaves_no_throttle() {
    let mut cluster = with_orders(4, &EVEN);
    limit_each_broker(&cluster, HOLDING_RATE);
    switch(&cluster, "on");
    cluster.node(4).kill();
    wait_for_a_move(&cluster, 4);
    assert!(has_throttle(&mut cluster));

    switch(&cluster, "off");
    // As in Apache Kafka, a cancellation restores the replicas, but not their order.
    for (index, old) in (0..).zip(EVEN) {
        wait_for_replicas(&cluster, index, "the move is cancelled", |it| are_same(it, old));
    }
    wait_until("the throttle is gone", || !has_throttle(&mut cluster));
}

#[test]
fn healer_waits_for_the_move_of_a_person_and_keeps_its_throttle() {
    const RATE: &str = "follower.replication.throttled.rate";
    const LIST: &str = "follower.replication.throttled.replicas";
    let mut cluster = with_orders(4, &EVEN);
    create_with_records(&cluster, "by-hand", &[&[1]], &[(LIST, "0:2")]);
    set(&cluster, "", RATE, HOLDING_RATE);
    wait_until("broker 2 has the rate", || {
        stored_configs(&mut cluster, "--broker 2 --all").contains(&format!("{RATE}={HOLDING_RATE}"))
    });
    cluster.reassign("by-hand", 0, &[2]);
    switch(&cluster, "on");
    cluster.node(4).kill();
    wait_for_stage(&cluster, 4, "waiting", "Somebody else is moving");
    wait_for_assignment(&cluster, &EVEN);
    let defaults = stored_configs(&mut cluster, "--broker-defaults");
    assert!(
        defaults.contains(&format!("{RATE}={HOLDING_RATE} ")),
        "{defaults}"
    );

    set(&cluster, "", RATE, AMPLE_RATE);
    wait_until_on(&cluster, 4, &[1, 2, 3]);
    cluster.wait_for_isr("by-hand", 0, &[2]);
    wait_until("only the person's rate is left", || {
        let defaults = stored_configs(&mut cluster, "--broker-defaults");
        defaults.contains(&format!("{RATE}={AMPLE_RATE} ")) && !defaults.contains("leader.replication")
    });
    assert!(stored_configs(&mut cluster, "--topic by-hand").contains(&format!("{LIST}=0:2 ")));
}

#[test]
fn broker_with_a_shorter_retention_gets_nothing_from_drain_or_the_healer() {
    let mut cluster = formatted(4);
    cluster.node(3).configure(&[("log.retention.hours", "1")]);
    let mut cluster = cluster.started();
    create_with_records(&cluster, "orders", &[&[1, 2], &[2, 1], &[1, 2], &[2, 1]], &[]);
    let operator = Operator::at(cluster.node(1));
    operator.run("drain", "--broker 2 --execute");
    wait_until_on(&cluster, 4, &[1, 4]);

    operator.run("drain", "--broker 2 --cancel");
    cluster.node(4).kill();
    switch(&cluster, "on");
    wait_until_on(&cluster, 4, &[1, 2]);
    // A replica that came and went would still have its folder.
    for entry in fs::read_dir(cluster.node(3).data()).unwrap() {
        let name = entry.unwrap().file_name();
        assert!(!name.to_string_lossy().starts_with("orders"), "{name:?}");
    }
}

#[test]
fn retention_of_a_broker_is_no_difference_for_a_compacted_topic() {
    let mut cluster = formatted(2);
    cluster.node(2).configure(&[("log.retention.hours", "1")]);
    let mut cluster = cluster.started();
    cluster.create_topic("state", &[&[1], &[1]], &[("cleanup.policy", "compact")]);
    let plan = Operator::at(cluster.node(1)).run("balance", "");
    assert!(plan.contains("state-") && !plan.contains("would have"), "{plan}");
}

#[test]
fn failed_disk_is_rebuilt() {
    let mut cluster = formatted(3);
    let second = cluster.node(1).data().with_file_name("second");
    let first = cluster.node(1).data().display().to_string();
    let both = format!("{first},{}", second.display());
    let disks = [("log.dirs", both.as_str()), ("cordoned.log.dirs", &first)];
    cluster.node(1).configure(&disks);
    cluster.exchange_disk(1);
    let mut cluster = cluster.started();
    create_with_records(&cluster, "orders", &[&[1, 2]], &[]);
    switch(&cluster, "on");

    fs::rename(&second, second.with_file_name("away")).unwrap();
    wait_until_on(&cluster, 1, &[2, 3]);
    wait_until("the throttle is gone", || !has_throttle(&mut cluster));
}

/// The brokers 1 to 3 have the topic, and `prepare` makes the empty broker 4 differ from them.
fn with_unfit_broker(prepare: impl FnOnce(&mut Cluster)) -> Cluster {
    let mut cluster = formatted(4);
    prepare(&mut cluster);
    let cluster = cluster.started();
    create_with_records(&cluster, "orders", &ON_THREE, &[]);
    switch(&cluster, "on");
    cluster
}

#[test]
fn broker_with_a_lower_limit_is_not_filled_but_follows_if_replicas_are_lost() {
    const DIFFERENCE: &str = "On broker 4, orders would have message.max.bytes=20000 instead of 1048588.";
    let mut cluster = with_unfit_broker(|it| it.node(4).configure(&[("message.max.bytes", "20000")]));
    let operator = Operator::at(cluster.node(2));
    operator.sees("self_healing", DIFFERENCE);
    assert!(operator.run("balance", "").contains(DIFFERENCE));
    assert!(operator.run("drain", "--broker 1").contains(DIFFERENCE));
    wait_for_assignment(&cluster, &ON_THREE);

    cluster.node(1).kill();
    wait_until_on(&cluster, 4, &[2, 3, 4]);
    (0..4).for_each(|index| wait_for_replicas(&cluster, index, "broker 4 is last", |it| it[2] == 4));
}

#[test]
fn broker_is_filled_only_once_its_listener_for_clients_answers() {
    let (ports, closed) = ([(); 4].map(|()| Port::free()), Port::free());
    let listen = |cluster: &mut Cluster, id: i32, advertised: &Port| {
        let node = cluster.node(id);
        let with = |port: &Port| {
            format!(
                "PLAINTEXT://{},CLIENT://127.0.0.1:{}",
                node.address(),
                port.number()
            )
        };
        let (own, advertised) = (with(&ports[id as usize - 1]), with(advertised));
        node.configure(&[
            ("listeners", &own),
            ("advertised.listeners", &advertised),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            ),
        ]);
    };
    let mut cluster = with_unfit_broker(|cluster| {
        (1..=3).for_each(|id| listen(cluster, id, &ports[id as usize - 1]));
        listen(cluster, 4, &closed);
    });
    Operator::at(cluster.node(1)).sees("self_healing", "The listener CLIENT of broker 4 does not answer");
    wait_for_assignment(&cluster, &ON_THREE);

    cluster.node(4).terminate();
    listen(&mut cluster, 4, &ports[3]);
    cluster.node(4).start_again();
    Operator::at(cluster.node(1)).waits_for("broker 4 to be filled", |_, document| {
        (document["brokers"][3]["replicas"] == 3).then_some(())
    });
}

#[test]
fn broker_without_tiered_storage_gets_no_tiered_replica() {
    let (mut cluster, store) = (formatted(3), tempfile::tempdir().unwrap());
    let url = format!("file://{}", store.path().display());
    for id in [1, 2, CONTROLLER_ID] {
        cluster.node(id).configure(&[("kavka.remote.storage.url", &url)]);
    }
    let mut cluster = cluster.started();
    let assignment: [&[i32]; 4] = [&[1, 2]; 4];
    create_with_records(
        &cluster,
        "orders",
        &assignment,
        &[("remote.storage.enable", "true")],
    );
    switch(&cluster, "on");
    cluster.node(2).kill();
    wait_for_stage(
        &cluster,
        2,
        "waiting",
        "Broker 3 lacks the tiered storage that orders needs.",
    );
    assert!(cluster.node(3).exit_status().is_none());
}

#[test]
fn partitions_in_too_few_racks_are_named_and_then_spread() {
    let mut cluster = formatted(4);
    for (id, rack) in (1..).zip(["east", "east", "west", "west"]) {
        // Until each broker has sent some heartbeats, another one may take over the healing.
        cluster
            .node(id)
            .configure(&[("broker.rack", rack), ("broker.heartbeat.interval.ms", "100")]);
    }
    let mut cluster = cluster.started();
    create_with_records(&cluster, "orders", &[&[1, 2], &[3, 4], &[1, 3], &[2, 4]], &[]);
    let operator = Operator::at(cluster.node(1));
    operator.sees("too_few_racks", "2 partitions are in fewer racks");
    switch(&cluster, "on");
    for index in 0..4 {
        wait_for_replicas(&cluster, index, "it is in both racks", |it| {
            it.len() == 2 && (it[0] > 2) != (it[1] > 2)
        });
        assert_eq!(cluster.values("orders", index).len(), RECORDS);
    }
    wait_until("status tells of the end", || {
        operator
            .status("")
            .1
            .contains("its moves to spread partitions over more racks ended")
    });
}

#[test]
fn forecast_names_what_cannot_be_rebuilt_and_keeps_the_advice() {
    let mut cluster = with_orders(3, &ON_THREE);
    cluster.create_topic("clicks", &[&[1, 3]], &[]);
    set(&cluster, "", "kavka.self.healing.delay.ms", "1800000");
    switch(&cluster, "on");
    cluster.node(3).terminate();
    let operator = Operator::at(cluster.node(1));
    operator.sees("broker_down", "4 partitions cannot move");
    operator.sees("broker_down", "start another broker in its place");
}
