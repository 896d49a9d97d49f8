//! `kavka status` sees what fails without any error, and claims no more than it knows.

use kavka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kavka_protocol::messages::{ApiVersionsRequest, ConsumerGroupHeartbeatRequest, OffsetCommitRequest};
use kavka_record::BatchBuilder;

use crate::coordinators::groups::{find_coordinator, group};
use crate::coordinators::offsets::commit;
use crate::diagnosis::{Operator, kinds, own_kinds};
use crate::log_store::backfill::age_segments;
use crate::mirror::copy_append::MARKED;
use crate::monitoring::metrics;
use crate::schemas::registry::{Http, node_with_registry};
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;
use crate::support::topic;

const HOUR_MS: i64 = 3_600_000;

fn produce_at(client: &mut Client, name: &str, time_ms: i64, records: usize) {
    let mut batch = BatchBuilder::new(Default::default());
    for _ in 0..records {
        batch.append(time_ms, None, Some(&[0; 100]), &[]);
    }
    topic::produce(client, name, 0, batch.build().unwrap()).unwrap();
}

/// Joins the group `billing`, and returns a function by which the member commits an offset of `orders`.
fn member(node: &Node) -> impl Fn(i64) {
    let (address, mut epoch) = (node.address(), 0);
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group("billing"))
        .with_member_id("only".into())
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![topic::name("orders")]))
        .with_topic_partitions(Some(Vec::new()));
    wait_until("it has the partition", || {
        let response = Client::connect(address).call(1, &join);
        epoch = response.member_epoch;
        response
            .assignment
            .is_some_and(|it| !it.topic_partitions.is_empty())
    });
    move |offset| {
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic::name("orders"))
            .with_partitions(vec![
                OffsetCommitRequestPartition::default().with_committed_offset(offset),
            ]);
        let request = OffsetCommitRequest::default()
            .with_group_id(group("billing"))
            .with_member_id("only".into())
            .with_generation_id_or_member_epoch(epoch)
            .with_topics(vec![topic]);
        assert_eq!(
            Client::connect(address).call(9, &request).topics[0].partitions[0].error_code,
            0
        );
    }
}

#[test]
fn group_that_commits_one_offset_again_and_again_stands_still_until_it_moves() {
    let page = Port::free();
    let node = Node::start(&[("kavka.metrics.listener", &format!("127.0.0.1:{page}"))]);
    let (mut client, operator) = (
        Client::connect(node.address()),
        Operator::at(&node).with_flags("--patience 3"),
    );
    // Neither a topic that the group no longer reads counts, nor a group without members.
    for name in ["former", "orders"] {
        topic::create(&mut client, name, 1, &[]);
        produce_at(&mut client, name, topic::now_ms() - HOUR_MS, 100);
        for id in ["billing", "stopped"] {
            find_coordinator(&mut client, id);
            commit(&mut client, id, name, &[(0, 3)]);
        }
    }
    let seconds = || metrics::value(&metrics::page(page.number()), "kavka_group_lag_seconds").unwrap();
    assert_eq!(seconds(), 0.0);
    let commit_as_member = member(&node);
    let document = operator.waits_for("the standstill", |code, document| {
        commit_as_member(3);
        (code == 0 && own_kinds(document) == ["group_stands_still"]).then(|| document.clone())
    });
    assert_eq!(document["headline"], "a group stands still");
    assert!((3600..3900).contains(&document["groups"][0]["lag_seconds"].as_i64().unwrap()));
    operator.sees(
        "group_stands_still",
        "billing has members, but stands still in orders-0.",
    );
    operator.sees("group_stands_still", "at 127.0.0.1");
    assert!(seconds() >= 2.0);

    let offset = std::cell::Cell::new(4);
    operator.waits_for("a group that catches up is no finding", |_, document| {
        commit_as_member(offset.replace(offset.get() + 1).min(99));
        own_kinds(document).is_empty().then_some(())
    });
}

#[test]
fn member_that_reads_too_slowly_is_named_with_its_hot_partition_until_it_has_caught_up() {
    let node = Node::start(&[("group.consumer.session.timeout.ms", "60000")]);
    let mut client = Client::connect(node.address());
    find_coordinator(&mut client, "billing");
    topic::create(&mut client, "orders", 3, &[]);
    let (commit_as_member, operator) = (member(&node), Operator::at(&node).with_flags("--patience 1"));
    let turns = std::cell::Cell::new(0);
    let read_one_of_many = || {
        produce_at(
            &mut Client::connect(node.address()),
            "orders",
            topic::now_ms(),
            1000,
        );
        commit_as_member(turns.replace(turns.get() + 1));
    };
    operator.waits_for("both findings", |code, document| {
        read_one_of_many();
        let is_named = |kind| kinds(document).contains(&kind);
        (code == 0 && is_named("group_too_slow") && is_named("hot_partition")).then_some(())
    });
    commit_as_member(turns.get() * 1000);
    operator.sees_it_go("group_too_slow");
    operator.sees_it_go("hot_partition");
}

#[test]
fn member_that_never_commits_is_named_once_records_arrive() {
    let node = Node::start(&[("group.consumer.session.timeout.ms", "60000")]);
    let mut client = Client::connect(node.address());
    find_coordinator(&mut client, "billing");
    topic::create(&mut client, "orders", 1, &[]);
    produce_at(&mut client, "orders", topic::now_ms() - HOUR_MS, 5);
    let (commit_as_member, operator) = (member(&node), Operator::at(&node).with_flags("--patience 1"));
    // It may have begun at the end, so the old records are no finding.
    let (_, text, _) = operator.status("");
    assert!(
        text.contains("1 whose lag is not known") && !text.contains("committed nothing"),
        "{text}"
    );
    produce_at(&mut client, "orders", topic::now_ms() + 5000, 1);
    operator.sees("group_without_commits", "billing holds orders-0");
    commit_as_member(6);
    operator.sees_it_go("group_without_commits");
}

#[test]
fn lone_consumer_that_keeps_restarting_is_named_between_its_runs() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    find_coordinator(&mut client, "billing");
    for name in ["former", "orders"] {
        topic::create(&mut client, name, 1, &[]);
        produce_at(&mut client, name, topic::now_ms() - HOUR_MS, 5);
        commit(&mut client, "billing", name, &[(0, 3)]);
    }
    let leave = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group("billing"))
        .with_member_id("only".into())
        .with_member_epoch(-1);
    for _ in 0..4 {
        member(&node)(3);
        assert_eq!(client.call(1, &leave).error_code, 0);
    }
    let operator = Operator::at(&node).with_flags("--patience 1");
    operator.sees(
        "group_stands_still",
        "billing keeps restarting, and stands still in orders-0.",
    );
}

#[test]
fn group_before_a_record_without_a_usable_timestamp_is_not_called_well() {
    let node = Node::start(&[]);
    let mut client = Client::connect(node.address());
    find_coordinator(&mut client, "billing");
    topic::create(&mut client, "orders", 1, &[]);
    let (commit_as_member, operator) = (member(&node), Operator::at(&node).with_flags("--patience 1"));
    for (offset, time_ms) in [(0, -1), (1, topic::now_ms() + HOUR_MS / 2)] {
        produce_at(&mut client, "orders", time_ms, 1);
        commit_as_member(offset);
        assert_eq!(
            operator
                .sees("unseen", "no timestamp, or one in the future")
                .exit_code,
            0
        );
    }
}

#[test]
fn group_is_warned_before_retention_reaches_its_records_by_time_or_by_size() {
    let node = Node::start(&[]);
    let (mut client, operator) = (Client::connect(node.address()), Operator::at(&node));
    for (name, config, age_ms) in [
        ("timed", ("retention.ms", "4000000"), HOUR_MS),
        ("sized", ("retention.bytes", "12000"), HOUR_MS),
        ("fresh", ("retention.bytes", "12000"), 0),
    ] {
        topic::create(&mut client, name, 1, &[config]);
        produce_at(&mut client, name, topic::now_ms() - age_ms, 100);
        find_coordinator(&mut client, name);
        commit(&mut client, name, name, &[(0, 1)]);
    }
    for name in ["timed", "sized"] {
        let finding = operator.sees("group_near_retention", &format!("unread records of {name}-0"));
        assert_eq!(finding.exit_code, 0);
        operator.follows(&finding, "keep the records");
    }
    operator.sees_it_go("group_near_retention");
    let heading = "Groups: 3 of 3 lagging, 1 of them by less than a minute";
    wait_until(heading, || operator.status("").1.contains(heading));
}

#[test]
fn topic_whose_records_are_stamped_in_seconds_keeps_them_and_is_named() {
    let node = Node::start(&[
        ("log.retention.check.interval.ms", "100"),
        ("log.initial.task.delay.ms", "0"),
    ]);
    let (mut client, operator) = (Client::connect(node.address()), Operator::at(&node));
    for (name, time_ms) in [
        ("old", topic::now_ms() - 1000 * HOUR_MS),
        ("sensors", topic::now_ms() / 1000),
    ] {
        topic::create(&mut client, name, 1, &[]);
        produce_at(&mut client, name, time_ms, 1);
        age_segments(&node, name, 25);
    }
    operator.follows(
        &operator.sees("misdated_records", "sensors"),
        "let the brokers set the timestamps",
    );
    operator.sees_it_go("misdated_records");
    let earliest = |name| operator.run("get-offsets", &format!("--topic {name} --time earliest"));
    wait_until("records that are really old go", || {
        earliest("old") == "old:0:1\n"
    });
    assert_eq!(earliest("sensors"), "sensors:0:0\n");
}

#[test]
fn two_quorums_with_one_cluster_id_are_trouble() {
    let [mut one, mut other] =
        [1, 2].map(|id| Cluster::formatted(&[(id, "broker,controller")], &[]).started());
    let servers = format!(
        "--bootstrap-server {},{}",
        one.node(1).address(),
        other.node(2).address()
    );
    let finding =
        Operator::with_connection(&servers).sees("other_cluster", "separate clusters with the same id");
    assert_eq!(finding.exit_code, 2);
}

#[test]
fn partitions_of_a_broker_that_only_turns_the_tool_away_are_not_offline() {
    let mut cluster = Cluster::formatted(&[(1, "broker,controller"), (2, "broker")], &[]);
    cluster.node(2).configure(&[("max.connections.per.ip", "10")]);
    let mut cluster = cluster.started();
    cluster.create_topic("orders", &[&[2]], &[]);
    cluster.produce("orders", 0, "first");
    // The broker may still count a connection that has just ended, so only an answer proves a place taken.
    let mut leaked = Vec::new();
    wait_until("ten connections are served", || {
        let mut client = cluster.client(2);
        if client.try_call(0, &ApiVersionsRequest::default()).is_some() {
            leaked.push(client);
        }
        leaked.len() == 10
    });
    let operator = Operator::at(cluster.node(1)).with_flags("--timeout 1");
    operator.waits_for("a silent broker alone", |_, document| {
        assert!(!document.to_string().contains("Nobody can"), "{document:#}");
        let kinds = kinds(document);
        (kinds.contains(&"broker_silent") && !kinds.contains(&"offline")).then_some(())
    });
    produce_at(&mut leaked[0], "orders", topic::now_ms(), 1);
    drop(leaked);
    operator.sees("failed_connections", "Close unused connections of that host");
}

#[test]
fn deleted_state_of_the_cluster_is_told_also_after_its_topic_is_back() {
    let (mut node, port) = node_with_registry(&[]);
    let (mut client, operator, mut registry) = (
        Client::connect(node.address()),
        Operator::at(&node),
        Http::to(&port),
    );
    assert_eq!(registry.register("orders-value", "Order"), 1);
    for name in ["_kavka_mirrors", "copy"] {
        topic::create(&mut client, name, 1, &[MARKED]);
    }
    let names = ["_schemas", "_kavka_mirrors"].map(topic::name).to_vec();
    let deletion = kavka_protocol::messages::DeleteTopicsRequest::default().with_topic_names(names);
    client.call(5, &deletion.with_timeout_ms(30_000));
    operator.sees("internal_topic_deleted", "no mirror can continue");
    operator.sees("mark_without_owner", "The topic copy ");
    operator.sees("internal_topic_deleted", "Do not create the topic");
    assert!(
        registry.get("/schemas/ids/1").to_string().contains("Order"),
        "the advice relies on this"
    );
    topic::create(&mut client, "_schemas", 1, &[("cleanup.policy", "compact")]);
    operator.sees("internal_topic_deleted", "It was created again");
    node.terminate();
    node.start_again();
    operator.sees("internal_topic_deleted", "It was created again");
}
