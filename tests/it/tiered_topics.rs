//! A broker without tiered storage never holds a replica of a tiered topic.

use bytes::BytesMut;
use kavka::protocol::records::metadata::{ConfigRecord, MetadataRecord};
use kavka::record::{BatchBuilder, BatchOptions, Batches};

use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::Node;
use crate::support::topic;

/// Appends to the metadata log of a stopped controller what Apache Kafka would.
fn make_tiered(controller: &Node, name: &'static str) {
    let path = controller
        .data()
        .join("__cluster_metadata-0/00000000000000000000.log");
    let log = bytes::Bytes::from(std::fs::read(&path).unwrap());
    let (last, _) = Batches::of_bytes(&log).last().unwrap().unwrap();
    let mut config = ConfigRecord::default();
    (config.resource_type, config.resource_name) = (2, name.into());
    (config.name, config.value) = ("remote.storage.enable".into(), Some("true".into()));
    let mut value = BytesMut::new();
    MetadataRecord::Config(config)
        .encode_framed(0, &mut value)
        .unwrap();
    let mut batch = BatchBuilder::new(BatchOptions {
        base_offset: last.next_offset(),
        partition_leader_epoch: last.partition_leader_epoch,
        ..BatchOptions::default()
    });
    batch.append(topic::now_ms(), None, Some(&value), &[]);
    std::fs::write(path, [log, batch.build().unwrap()].concat()).unwrap();
}

#[test]
fn broker_ends_when_it_gets_a_tiered_replica_and_does_not_start_with_one() {
    let mut cluster = Cluster::with_own_controller(2, &[]);
    cluster.create_topic("archive", &[&[1]], &[]);
    cluster.create_topic("plain", &[&[2]], &[]);
    cluster.node(CONTROLLER_ID).terminate();
    make_tiered(cluster.node(CONTROLLER_ID), "archive");
    cluster.node(CONTROLLER_ID).start_again();
    let reason = "1 topic(s) with remote.storage.enable=true, such as archive.";
    cluster.node(1).wait_for_failure(reason);

    let refusal = crate::refused_starts::line_of(&[&cluster.node(1).properties_path()]);
    assert!(refusal.contains(reason), "{refusal}");

    cluster.produce("plain", 0, "a broker without such a replica serves");
    cluster.reassign("archive", 0, &[1, 2]);
    cluster.node(2).wait_for_failure(reason);
}

#[test]
fn broker_does_not_start_while_a_replica_may_need_records_from_the_store() {
    let mut cluster = Cluster::with_own_controller(1, &[]);
    // After `--delete-config remote.storage.enable`, only the file says that the topic was tiered.
    cluster.create_topic("archive", &[&[1]], &[]);
    cluster.produce("archive", 0, "its folder exists");
    cluster.node(1).terminate();
    std::fs::write(cluster.node(1).data().join("archive-0/.kavka_tiered"), "").unwrap();
    let refusal = crate::refused_starts::line_of(&[&cluster.node(1).properties_path()]);
    assert!(
        refusal.contains("may still need records from remote storage"),
        "{refusal}"
    );
}
