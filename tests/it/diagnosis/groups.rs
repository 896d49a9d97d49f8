//! Groups whose offsets lie outside the log, or that keep rebalancing.

use kavka_protocol::messages::leave_group_request::MemberIdentity;
use kavka_protocol::messages::{ConsumerGroupHeartbeatRequest, LeaveGroupRequest, TopicName};
use kavka_record::BatchBuilder;

use super::Operator;
use crate::coordinators::groups::{find_coordinator, group, join_alone};
use crate::coordinators::offsets::commit;
use crate::support::client::Client;
use crate::support::node::{Node, wait_until};
use crate::support::topic;

#[test]
fn offsets_outside_the_log_are_advice_and_lag_counts_from_the_start() {
    let node = Node::start(&[]);
    let (mut client, operator) = (Client::connect(node.address()), Operator::at(&node));
    topic::create(&mut client, "orders", 2, &[]);
    for partition in [0, 1] {
        topic::produce(
            &mut client,
            "orders",
            partition,
            topic::batch(None, &vec!["x".to_owned(); 100]),
        )
        .unwrap();
    }
    let hostile = "-it's $(false)\nlow";
    for (id, offset) in [(hostile, 10), ("high", 5000)] {
        find_coordinator(&mut client, id);
        commit(&mut client, id, "orders", &[(0, offset), (1, 99)]);
    }
    let cut = r#"<(echo '{"partitions": [{"topic": "orders", "partition": 0, "offset": 90}]}')"#;
    operator.run("delete-records", &format!("--offset-json-file {cut}"));
    let lags = || {
        operator.waits_for("lags", |_, document| {
            Some([0, 1].map(|index| document["groups"][index]["lag"].clone()))
        })
    };
    assert_eq!(lags(), [11, 1]);

    for words in [
        "missed up to 80 records",
        "high has a committed offset beyond the end of orders-0",
    ] {
        let finding = operator.sees("offset_outside_log", words);
        assert_eq!(finding.exit_code, 0);
        operator.follows(&finding, "Stop its consumers");
    }
    operator.sees_it_go("offset_outside_log");
    assert_eq!(lags(), [11, 11], "the other partition has kept its offset");
}

#[test]
fn group_whose_member_keeps_crashing_is_named_until_it_is_stopped() {
    let node = Node::start(&[]);
    let (mut client, operator) = (Client::connect(node.address()), Operator::at(&node));
    find_coordinator(&mut client, "restless");
    let leave = |client: &mut Client, member_id| {
        let request = LeaveGroupRequest::default()
            .with_group_id(group("restless"))
            .with_members(vec![MemberIdentity::default().with_member_id(member_id)]);
        assert_eq!(client.call(5, &request).members[0].error_code, 0);
    };
    for _ in 0..8 {
        let member = join_alone(&mut client, "restless");
        leave(&mut client, member.member_id);
    }
    let member = join_alone(&mut client, "restless");
    assert_eq!(operator.sees("group_rebalances", "restless").exit_code, 0);
    leave(&mut client, member.member_id);
    operator.sees("group_rebalances", "restless");
    operator.sees_it_go("group_rebalances");
}

#[test]
fn group_whose_subscription_matches_nothing_is_named() {
    let node = Node::start(&[]);
    let (mut client, operator) = (Client::connect(node.address()), Operator::at(&node));
    find_coordinator(&mut client, "readers");
    let join = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group("readers"))
        .with_member_id("only".into())
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![TopicName("oders".into())]))
        .with_topic_partitions(Some(Vec::new()));
    wait_until("it has joined", || client.call(1, &join).error_code == 0);
    assert_eq!(operator.sees("group_without_partitions", "readers").exit_code, 0);
    topic::create(&mut client, "oders", 1, &[]);
    wait_until("it has the partition", || {
        client
            .call(1, &join)
            .assignment
            .is_some_and(|it| !it.topic_partitions.is_empty())
    });
    operator.sees_it_go("group_without_partitions");
}

#[test]
fn retention_leaves_the_topics_of_the_cluster_alone() {
    let node = Node::start(&[
        ("log.retention.check.interval.ms", "50"),
        ("log.initial.task.delay.ms", "0"),
        ("offsets.topic.num.partitions", "1"),
    ]);
    let (mut client, operator) = (Client::connect(node.address()), Operator::at(&node));
    for name in ["_schemas", "orders"] {
        topic::create(&mut client, name, 1, &[]);
        topic::produce(&mut client, name, 0, topic::large_batch(100)).unwrap();
    }
    find_coordinator(&mut client, "readers");
    crate::coordinators::offsets::commit(&mut client, "readers", "orders", &[(0, 1)]);
    let earliest = |name| operator.run("get-offsets", &format!("--topic {name} --time earliest"));
    for name in ["_schemas", "__consumer_offsets", "orders"] {
        let change = "--add-config cleanup.policy=delete,retention.ms=1,retention.bytes=0";
        operator.run("configs", &format!("--alter --topic {name} {change}"));
    }
    wait_until("retention has run", || earliest("orders") == "orders:0:1\n");
    for name in ["_schemas", "__consumer_offsets"] {
        assert_eq!(earliest(name), format!("{name}:0:0\n"));
    }
}

#[test]
fn partition_in_which_a_group_stands_still_is_named_if_a_member_has_it() {
    let node = Node::start(&[]);
    let (mut client, operator) = (Client::connect(node.address()), Operator::at(&node));
    find_coordinator(&mut client, "readers");
    for name in ["orders", "former"] {
        topic::create(&mut client, name, 5, &[]);
        // The records of partition 2 all have old timestamps, which says nothing about its reader.
        for (partition, hours_ago) in [(1, [1, 0, 0]), (2, [1, 1, 1])] {
            let mut batch = BatchBuilder::new(Default::default());
            for hours in hours_ago {
                batch.append(topic::now_ms() - hours * 3_600_000, None, None, &[]);
            }
            topic::produce(&mut client, name, partition, batch.build().unwrap()).unwrap();
        }
        commit(
            &mut client,
            "readers",
            name,
            &[0, 1, 2, 3, 4].map(|index| (index, 0)),
        );
    }
    let consume =
        "console-consumer --topic orders --group readers --command-property enable.auto.commit=false";
    let mut consumer = operator.command(&format!(
        "exec timeout 120 kavka {consume} {}",
        operator.connection
    ));
    let mut consumer = consumer.stdout(std::process::Stdio::null()).spawn().unwrap();
    let finding = operator.sees("stuck_partition", "The group readers is stuck in orders-1");
    assert_eq!(
        (
            finding.exit_code,
            operator.status("").1.matches("is stuck").count()
        ),
        (0, 1)
    );
    operator.shell(&format!("kill {}", consumer.id()));
    consumer.wait().unwrap();
    operator.sees_it_go("stuck_partition");
}

#[test]
fn two_applications_with_one_group_id_are_named_until_one_has_left() {
    let node = Node::start(&[("group.initial.rebalance.delay.ms", "0")]);
    let operator = Operator::at(&node).with_flags("--patience 1");
    let mut consumers = [("billing-1", "orders"), ("shipping-1", "parcels")].map(|(id, name)| {
        topic::create(&mut Client::connect(node.address()), name, 2, &[]);
        let flags = format!("--topic {name} --group shop --command-property client.id={id}");
        let consume = format!(
            "exec timeout 120 kavka console-consumer {flags} {}",
            operator.connection
        );
        operator.command(&consume).spawn().unwrap()
    });
    let finding = operator.sees("group_id_shared", "makes the other rebalance");
    assert_eq!(finding.exit_code, 0);
    for consumer in &mut consumers {
        operator.shell(&format!("kill {}", consumer.id()));
        consumer.wait().unwrap();
        operator.sees_it_go("group_id_shared");
    }
}

#[test]
fn share_group_is_counted_and_is_reset_by_its_own_tool() {
    let node = Node::start(&[
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
    ]);
    let (mut client, operator) = (Client::connect(node.address()), Operator::at(&node));
    topic::create(&mut client, "orders", 1, &[]);
    topic::produce(
        &mut client,
        "orders",
        0,
        topic::batch(None, &vec!["x".to_owned(); 100]),
    )
    .unwrap();
    operator.run(
        "share-groups",
        "--reset-offsets --group jobs --topic orders --to-earliest --execute",
    );
    let cut = r#"<(echo '{"partitions": [{"topic": "orders", "partition": 0, "offset": 90}]}')"#;
    operator.run("delete-records", &format!("--offset-json-file {cut}"));
    operator.waits_for("its lag", |_, document| {
        (document["groups"][0]["lag"] == 10).then_some(())
    });
    let finding = operator.sees("offset_outside_log", "missed up to 90 records");
    operator.follows(&finding, "Stop its consumers");
    operator.sees_it_go("offset_outside_log");
}
