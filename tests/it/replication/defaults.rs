//! What a new topic gets in a cluster whose files do not mention replicas, and brokers whose files differ.

use kavka_protocol::messages::MetadataRequest;
use kavka_protocol::messages::metadata_request::MetadataRequestTopic;

use crate::backup::commands::Folder;
use crate::diagnosis::Operator;
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::mirror::MirrorFile;
use crate::support::node::wait_until;
use crate::support::topic;

const ROLES: &[(i32, &str)] = &[
    (1, "broker"),
    (2, "broker"),
    (3, "broker"),
    (CONTROLLER_ID, "controller"),
];

const DEFAULT: &str = "2 sensitive=false synonyms={DEFAULT_CONFIG:min.insync.replicas=2}";

/// The topic's minimum with its synonyms.
fn minimum(cluster: &mut Cluster, name: &str) -> String {
    cluster.wait_for_partition(name, 0, "the topic is known", |_| true);
    let described = Operator::at(cluster.node(1)).run("configs", &format!("--describe --all --topic {name}"));
    let mut lines = described.lines().map(str::trim);
    lines
        .find_map(|it| it.strip_prefix("min.insync.replicas="))
        .unwrap()
        .to_owned()
}

/// The topic's replication factor, and whether it has the default minimum of 2.
fn replication(cluster: &mut Cluster, name: &str) -> (usize, bool) {
    let partition = cluster.wait_for_partition(name, 0, "the topic is known", |_| true);
    (partition.replica_nodes.len(), minimum(cluster, name) == DEFAULT)
}

fn create(cluster: &mut Cluster, name: &str, flags: &str) -> (usize, bool) {
    Operator::at(cluster.node(1)).run("topics", &format!("--create --topic {name} {flags}"));
    replication(cluster, name)
}

#[test]
fn new_topic_survives_a_disk_and_takes_writes_until_somebody_chooses_otherwise() {
    let mut cluster = Cluster::formatted(ROLES, &[]).started();
    assert_eq!(create(&mut cluster, "created", ""), (3, true));
    let asked = MetadataRequestTopic::default().with_name(Some(topic::name("used")));
    cluster
        .client(2)
        .call(12, &MetadataRequest::default().with_topics(Some(vec![asked])));
    assert_eq!(replication(&mut cluster, "used"), (3, true));

    for id in [2, 3] {
        cluster.node(id).terminate();
    }
    assert_eq!(create(&mut cluster, "early", ""), (3, false));
    cluster.produce("early", 0, "value");
    cluster.node(CONTROLLER_ID).terminate();
    cluster.start_together(&[CONTROLLER_ID, 2]);
    wait_until("the minimum is set", || replication(&mut cluster, "early").1);

    let operator = Operator::at(cluster.node(1));
    operator.run(
        "configs",
        "--alter --broker-defaults --add-config min.insync.replicas=1",
    );
    assert_eq!(create(&mut cluster, "chosen", ""), (3, false));
    wait_until("the choice holds for all topics", || {
        minimum(&mut cluster, "created").starts_with("1 sensitive=false synonyms={DYNAMIC_DEFAULT")
    });
    assert!(
        !operator
            .run("configs", "--describe --broker-defaults")
            .contains("kavka")
    );
}

#[test]
fn tools_take_the_minimum_for_a_default() {
    let mut cluster = Cluster::formatted(ROLES, &[]).started();
    let (operator, file) = (
        Operator::at(cluster.node(1)),
        tempfile::NamedTempFile::new().unwrap(),
    );
    for configs in ["", "min.insync.replicas: 3", "", "min.insync.replicas: 2", ""] {
        let text = format!("topics: {{orders: {{partitions: 1, configs: {{{configs}}}}}}}");
        std::fs::write(&file, text).unwrap();
        for flag in ["--execute", "--check"] {
            operator.run("apply", &format!("{} {flag}", file.path().display()));
        }
        assert_eq!(minimum(&mut cluster, "orders") == DEFAULT, configs.is_empty());
    }
    assert!(!operator.run("export", "").contains("min.insync.replicas: 2"));

    cluster.produce("orders", 0, "value");
    let (mut other, backup) = (Cluster::formatted(ROLES, &[]).started(), Folder::new());
    backup.expect(&*cluster.node(1), "backup run --once", 0, &[]);
    backup.expect(&*other.node(1), "restore --rename orders=restored", 0, &[]);
    let mut mirror = MirrorFile::new(cluster.node(1), other.node(1), "");
    mirror.expect("check", 0, &[]);
    mirror.start("run");
    mirror.wait_for("begins to copy orders");
    for name in ["restored", "orders"] {
        assert_eq!(replication(&mut other, name), (3, true));
    }
}

#[test]
fn topic_that_was_created_before_the_third_broker_ran_is_named() {
    let mut cluster = Cluster::formatted(ROLES, &[]);
    cluster.start_together(&[CONTROLLER_ID, 1, 2]);
    assert_eq!(
        create(&mut cluster, "asked", "--replication-factor 2"),
        (2, false)
    );
    assert_eq!(create(&mut cluster, "early", ""), (2, false));
    cluster.start_together(&[3]);
    let operator = Operator::at(cluster.node(1));
    let finding = operator.sees("two_replicas", "of the topic early,");
    operator.follows(&finding, "Add replicas");
    operator.follows(&finding, "require two copies");
    operator.sees_it_go("two_replicas");
    cluster.wait_for_isr("early", 0, &[1, 2, 3]);
    operator.run(
        "configs",
        "--alter --topic early --delete-config min.insync.replicas",
    );
    wait_until("the default follows", || {
        replication(&mut cluster, "early") == (3, true)
    });
}

#[test]
fn keys_in_the_files_of_the_brokers_alone_give_the_behaviour_of_kafka() {
    let mut cluster = Cluster::formatted(ROLES, &[]);
    for id in 1..=3 {
        cluster
            .node(id)
            .configure(&[("default.replication.factor", "1"), ("min.insync.replicas", "1")]);
    }
    let mut cluster = cluster.started();
    assert_eq!(create(&mut cluster, "plain", ""), (1, false));
    assert_eq!(
        create(&mut cluster, "three", "--replication-factor 3"),
        (3, false)
    );
}
