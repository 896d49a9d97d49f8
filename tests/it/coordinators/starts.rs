//! Where a group begins a partition on which it has not committed, and what dead groups cost the others.

use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;
use kavka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kavka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kavka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kavka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kavka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, CreatePartitionsRequest, DeleteRecordsRequest, ListGroupsRequest,
    OffsetCommitRequest, OffsetFetchRequest,
};
use kavka_protocol::private_tags::GROUPS_OF_TOPICS_TAG;

use crate::coordinators::groups::{find_coordinator, group, is_coming};
use crate::coordinators::offsets::commit;
use crate::monitoring::metrics;
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;
use crate::support::topic;

/// Sends a heartbeat of the group's only member, and returns its next epoch.
fn subscribe(client: &mut Client, id: &str, mut epoch: i32, topics: &[&str]) -> i32 {
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group(id))
        .with_member_id("only".into())
        .with_member_epoch(epoch)
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(topics.iter().map(|it| topic::name(it)).collect()))
        .with_topic_partitions(Some(Vec::new()));
    wait_until("the heartbeat is taken", || {
        let response = client.call(1, &request);
        assert!(
            response.error_code == 0 || is_coming(response.error_code),
            "{response:?}"
        );
        epoch = response.member_epoch;
        response.error_code == 0
    });
    epoch
}

fn leave(client: &mut Client, id: &str) {
    subscribe(client, id, -1, &[]);
}

/// The offsets of the first `count` partitions, or of all that a list of the group's offsets has.
fn offsets(client: &mut Client, id: &str, name: &str, count: Option<i32>) -> Vec<i64> {
    let asked = OffsetFetchRequestTopic::default().with_name(topic::name(name));
    let request = OffsetFetchRequest::default()
        .with_group_id(group(id))
        .with_require_stable(count.is_some())
        .with_topics(count.map(|count| vec![asked.with_partition_indexes((0..count).collect())]));
    let mut found = Vec::new();
    wait_until("the coordinator answers", || {
        let response = client.call(7, &request);
        let topics = response.topics.iter().filter(|it| **it.name == *name);
        found = topics
            .flat_map(|it| &it.partitions)
            .map(|it| it.committed_offset)
            .collect();
        response.error_code == 0
    });
    found
}

fn delete_records(cluster: &Cluster, name: &str, index: i32, offset: i64) {
    let partition = DeleteRecordsPartition::default()
        .with_partition_index(index)
        .with_offset(offset);
    let topic = DeleteRecordsTopic::default()
        .with_name(topic::name(name))
        .with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(10_000);
    let response = cluster.client(cluster.leader(name, index)).call(2, &request);
    assert_eq!(response.topics[0].partitions[0].low_watermark, offset);
}

#[test]
fn next_coordinator_starts_a_paused_group_at_the_first_remaining_records() {
    let mut cluster = Cluster::with_own_controller(3, &[]);
    cluster.create_topic(GROUP_METADATA_TOPIC, &[&[2, 3]], &[("cleanup.policy", "compact")]);
    // The partitions are read, unread, never written, and emptied.
    cluster.create_topic("orders", &[&[1], &[1], &[1], &[1]], &[]);
    for index in [0, 1, 3] {
        cluster.produce("orders", index, "old");
    }
    delete_records(&cluster, "orders", 3, 1);
    let mut client = cluster.client(2);
    subscribe(&mut client, "billing", 0, &["orders", "refunds"]);
    assert_eq!(offsets(&mut client, "billing", "orders", Some(4)), [-1, -1, 0, 1]);
    leave(&mut client, "billing");
    assert_eq!(offsets(&mut client, "billing", "orders", Some(4)), [-1; 4]);

    let epoch = subscribe(&mut client, "billing", 0, &["orders", "refunds"]);
    assert_eq!(offsets(&mut client, "billing", "orders", Some(4)), [-1, -1, 0, 1]);
    let request = commit_on("billing", &["orders".to_owned()], 1).with_member_id("only".into());
    let committed = client.call(9, &request.with_generation_id_or_member_epoch(epoch));
    assert_eq!(committed.topics[0].partitions[0].error_code, 0);
    leave(&mut client, "billing");
    cluster.create_topic("refunds", &[&[1]], &[]);
    for (name, index) in [("orders", 2), ("orders", 3), ("refunds", 0)].repeat(3) {
        cluster.produce(name, index, "new");
    }
    delete_records(&cluster, "orders", 2, 2);
    cluster.node(2).kill();

    let mut client = cluster.client(3);
    assert_eq!(offsets(&mut client, "billing", "orders", None), [1, 2, 1]);
    subscribe(&mut client, "billing", 0, &["orders", "refunds"]);
    assert_eq!(offsets(&mut client, "billing", "orders", Some(4)), [1, -1, 2, 1]);
    assert_eq!(offsets(&mut client, "billing", "refunds", Some(1)), [0]);
}

#[test]
fn member_that_finds_a_topic_by_its_own_pattern_starts_at_the_first_record() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    let create_with_record = |client: &mut Client, name| {
        topic::create(client, name, 1, &[]);
        topic::produce(client, name, 0, topic::batch(None, &["first".to_owned()])).unwrap();
    };
    create_with_record(&mut client, "earlier");
    find_coordinator(&mut client, "audit");
    let epoch = subscribe(&mut client, "audit", 0, &["other"]);
    create_with_record(&mut client, "later");
    subscribe(&mut client, "audit", epoch, &["other", "earlier", "later"]);
    assert_eq!(offsets(&mut client, "audit", "earlier", Some(1)), [-1]);
    assert_eq!(offsets(&mut client, "audit", "later", Some(1)), [0]);
}

/// A commit on the first partition of each topic.
fn commit_on(id: &str, topics: &[String], offset: i64) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topics = topics.iter().map(|name| {
        let topic = OffsetCommitRequestTopic::default().with_name(topic::name(name));
        topic.with_partitions(vec![partition.clone()])
    });
    OffsetCommitRequest::default()
        .with_group_id(group(id))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(topics.collect())
}

#[test]
fn nothing_is_stored_for_a_dead_group_when_its_topic_grows() {
    let node = Node::start(&[("offsets.topic.num.partitions", "1")]);
    let mut client = Client::connect(node.address());
    topic::create(&mut client, "events", 1, &[]);
    find_coordinator(&mut client, "job");
    commit(&mut client, "job", "events", &[(0, 5)]);
    let grown = CreatePartitionsTopic::default()
        .with_name(topic::name("events"))
        .with_count(3);
    let request = CreatePartitionsRequest::default().with_timeout_ms(10_000);
    client.call(3, &request.with_topics(vec![grown.with_assignments(None)]));
    wait_until("the group has its starts", || {
        offsets(&mut client, "job", "events", None) == [5, 0, 0]
    });
    commit(&mut client, "job", "events", &[(0, 6)]);
    assert_eq!(offsets(&mut client, "job", "events", Some(3)), [6, 0, 0]);
    assert_eq!(topic::read_all(node.address(), GROUP_METADATA_TOPIC, 0).len(), 2);
}

#[test]
fn dead_groups_neither_hide_the_lag_of_live_ones_nor_are_listed_for_other_topics() {
    let page = Port::free();
    let listener = format!("127.0.0.1:{page}");
    let node = Node::start(&[
        ("kavka.metrics.listener", &listener),
        ("offsets.topic.num.partitions", "1"),
        // The member sends no heartbeats, and must outlast the test on a slow machine.
        ("group.consumer.session.timeout.ms", "600000"),
        ("group.consumer.max.session.timeout.ms", "600000"),
    ]);
    let mut client = Client::connect(node.address());
    for name in ["orders", "unread"] {
        topic::create(&mut client, name, 1, &[]);
    }
    find_coordinator(&mut client, "with-members");
    commit(&mut client, "with-members", "orders", &[(0, 0)]);
    subscribe(&mut client, "with-members", 0, &["orders"]);
    // These make more series than a page has room for.
    let topics = Vec::from_iter((0..20).map(|number| format!("events-{number}")));
    topics
        .iter()
        .for_each(|name| topic::create(&mut client, name, 1, &[]));
    for number in 0..520 {
        client.call(8, &commit_on(&format!("job-{number}"), &topics, 0));
    }
    commit(&mut client, "without-members", "orders", &[(0, 0)]);
    wait_until("the page has the lags of the live groups", || {
        let page = metrics::page(page.number());
        let has_lag = |id: &&str| page.contains(&format!("kavka_group_lag_records{{group=\"{id}\""));
        ["with-members", "without-members"].iter().all(has_lag)
    });

    for (topics, expected) in [
        ("unread", &["with-members"][..]),
        ("unread,orders", &["with-members", "without-members"]),
    ] {
        let mut request = ListGroupsRequest::default();
        request
            .unknown_tagged_fields
            .insert(GROUPS_OF_TOPICS_TAG, topics.into());
        let listed = client.call(5, &request).groups;
        assert_eq!(
            Vec::from_iter(listed.iter().map(|it| it.group_id.as_str())),
            expected
        );
    }
}
