//! What a new topic gets in a cluster whose files do not mention replicas, and brokers whose files differ.

use kavka_protocol::messages::MetadataRequest;
use kavka_protocol::messages::metadata_request::MetadataRequestTopic;

use crate::diagnosis::Operator;
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::wait_until;
use crate::support::topic;

const ROLES: &[(i32, &str)] = &[
    (1, "broker"),
    (2, "broker"),
    (3, "broker"),
    (CONTROLLER_ID, "controller"),
];

/// The topic's replication factor, and whether it has a minimum of 2.
fn replication(cluster: &mut Cluster, name: &str) -> (usize, bool) {
    let partition = cluster.wait_for_partition(name, 0, "the topic is known", |_| true);
    let described = Operator::at(cluster.node(1)).run("topics", &format!("--describe --topic {name}"));
    (
        partition.replica_nodes.len(),
        described.contains("min.insync.replicas=2"),
    )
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
    assert_eq!(replication(&mut cluster, "created"), (3, true));
    assert!(
        !operator
            .run("configs", "--describe --broker-defaults")
            .contains("kavka")
    );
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
