//! The store stands in for a damaged local segment, and a broker without tiered storage never holds a replica
//! of a tiered topic. Changed settings reach the work with the store.

use bytes::BytesMut;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kavka_protocol::records::metadata::{ConfigRecord, MetadataRecord};
use kavka_protocol::special_timestamps::{EARLIEST, LATEST, LATEST_TIERED};
use kavka_record::{BatchBuilder, BatchOptions, Batches};

use crate::setup::configs::{BROKER, SET, TOPIC, alter, altered};
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::{Node, wait_until};
use crate::support::topic;

const INTERVAL: &str = "remote.log.manager.task.interval.ms";
const COPY_DISABLE: &str = "remote.log.copy.disable";
/// With this quota, a copy begins but does not end.
const STUCK_COPIES: [(&str, &str); 3] = [
    (INTERVAL, "100"),
    ("remote.log.manager.copy.max.bytes.per.second", "1"),
    ("remote.log.manager.copy.quota.window.num", "3600"),
];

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

    let refusal = crate::setup::refused_starts::line_of(&[&cluster.node(1).properties_path()]);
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
    let refusal = crate::setup::refused_starts::line_of(&[&cluster.node(1).properties_path()]);
    assert!(
        refusal.contains("may still need records from remote storage"),
        "{refusal}"
    );
}

/// What broker 1 answers to ListOffsets for the first partition of "archive".
fn listed_offset(cluster: &Cluster, timestamp: i64) -> i64 {
    offset_of(cluster, "archive", timestamp)
}

fn offset_of(cluster: &Cluster, name: &str, timestamp: i64) -> i64 {
    let asked = ListOffsetsTopic::default()
        .with_name(topic::name(name))
        .with_partitions(vec![ListOffsetsPartition::default().with_timestamp(timestamp)]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![asked]);
    cluster.client(1).call(9, &request).topics[0].partitions[0].offset
}

#[test]
fn damaged_segment_is_served_from_the_store_to_consumers_searches_and_followers() {
    const SEGMENT: &str = "archive-0/00000000000000000000.log";
    let store = tempfile::tempdir().unwrap();
    let settings = [
        ("kavka.remote.storage.url", store.path().to_str().unwrap()),
        ("remote.log.manager.task.interval.ms", "200"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ("log.initial.task.delay.ms", "100"),
        ("kavka.log.scrub.interval.ms", "200"),
    ];
    let mut cluster = Cluster::with_own_controller(2, &settings);
    let configs = [("remote.storage.enable", "true"), ("segment.bytes", "1048576")];
    cluster.create_topic("archive", &[&[1]], &configs);
    // Each record gets a segment of its own.
    let values = ["a", "b"].map(|letter| letter.repeat(600_000));
    for value in &values {
        cluster.produce("archive", 0, value);
    }
    wait_until("the first segment is copied", || {
        listed_offset(&cluster, LATEST_TIERED) == 0
    });

    let path = cluster.node(1).data().join(SEGMENT);
    let whole = std::fs::read(&path).unwrap();
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, b"x", 1000).unwrap();
    wait_until("the scrub has found the damage", || {
        cluster.node(1).output().contains("are damaged on disk")
    });

    assert!(
        cluster.values("archive", 0) == values,
        "a consumer gets all records"
    );
    assert_eq!(
        listed_offset(&cluster, 0),
        0,
        "a search by time finds the first record"
    );
    cluster.reassign("archive", 0, &[1, 2]);
    let copy = cluster.node(2).data().join(SEGMENT);
    wait_until("a new replica has the whole segment", || {
        std::fs::read(&copy).is_ok_and(|bytes| bytes == whole)
    });
}

/// Brokers with a store, whose "archive" has three segments in each partition, all on broker 1.
fn with_archive(
    brokers: i32,
    partitions: usize,
    settings: &[(&str, &str)],
    configs: &[(&str, &str)],
) -> (tempfile::TempDir, Cluster) {
    let store = tempfile::tempdir().unwrap();
    let common = [
        ("kavka.remote.storage.url", store.path().to_str().unwrap()),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ("log.initial.task.delay.ms", "3600000"),
    ];
    let cluster = Cluster::with_own_controller(brokers, &[&common, settings].concat());
    let tiered = [("remote.storage.enable", "true"), ("segment.bytes", "1048576")];
    cluster.create_topic(
        "archive",
        &vec![&[1][..]; partitions],
        &[&tiered, configs].concat(),
    );
    for index in 0..3 * partitions {
        cluster.produce("archive", (index / 3) as i32, &"a".repeat(600_000));
    }
    (store, cluster)
}

fn set(cluster: &Cluster, kind: i8, name: &str, key: &str, value: &str) {
    assert_eq!(
        alter(&mut cluster.client(1), kind, name, &[(key, SET, value)]),
        altered()
    );
}

/// The number of records in `__remote_log_metadata`, of which the beginning of each copy writes one.
fn events(cluster: &Cluster) -> i64 {
    offset_of(cluster, "__remote_log_metadata", LATEST)
}

#[test]
fn changed_retention_of_a_tiered_topic_waits_for_the_regular_check() {
    let (_store, cluster) = with_archive(1, 1, &[(INTERVAL, "3600000")], &[(COPY_DISABLE, "true")]);
    set(&cluster, TOPIC, "archive", "retention.ms", "1");
    set(&cluster, TOPIC, "archive", COPY_DISABLE, "false");
    wait_until("the leader has acted on the changes", || {
        listed_offset(&cluster, LATEST_TIERED) == 1 || listed_offset(&cluster, EARLIEST) > 0
    });
    assert_eq!(listed_offset(&cluster, EARLIEST), 0);
}

#[test]
fn stored_number_of_copiers_applies() {
    let key = "remote.log.manager.copier.thread.pool.size";
    let (_store, cluster) = with_archive(1, 2, &[&STUCK_COPIES[..], &[(key, "1")]].concat(), &[]);
    wait_until("one copy runs", || events(&cluster) == 1);
    set(&cluster, BROKER, "", key, "2");
    wait_until("two copies run", || events(&cluster) == 2);
}

#[test]
fn throttled_upload_ends_when_copying_is_switched_off() {
    let (_store, cluster) = with_archive(1, 1, &STUCK_COPIES, &[]);
    wait_until("the copy runs", || events(&cluster) == 1);
    set(&cluster, TOPIC, "archive", COPY_DISABLE, "true");
    wait_until("its deletion has begun and ended", || events(&cluster) >= 3);
}

#[test]
fn new_replica_below_the_log_start_copies_only_what_the_store_lacks() {
    let settings = [
        (INTERVAL, "100"),
        ("follower.fetch.last.tiered.offset.enable", "true"),
    ];
    for (is_copy_disabled, last_tiered, first_copied) in [("false", 1, 2), ("true", -1, 1)] {
        let configs = [("retention.bytes", "1000000"), (COPY_DISABLE, is_copy_disabled)];
        let (_store, mut cluster) = with_archive(2, 1, &settings, &configs);
        wait_until("the first record has expired", || {
            [EARLIEST, LATEST_TIERED].map(|which| listed_offset(&cluster, which)) == [1, last_tiered]
        });
        cluster.reassign("archive", 0, &[1, 2]);
        cluster.wait_for_isr("archive", 0, &[1, 2]);
        let folder = cluster.node(2).data().join("archive-0");
        let first = (0..3).find(|offset| folder.join(format!("{offset:020}.log")).exists());
        assert_eq!(first, Some(first_copied));
    }
}
