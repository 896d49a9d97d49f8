//! Logs that have come back shorter, topics that are not compacted, a min ISR that protects nothing, and
//! topics with one replica.

use super::Operator;
use super::reports::Gauges;
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::{Node, wait_until};
use crate::support::topic;

#[test]
fn missing_logs_are_trouble_if_the_loss_is_sure_and_advice_if_it_is_possible() {
    let mut cluster = Cluster::formatted(&[(1, "broker,controller"), (2, "broker")], &[]).started();
    let topics = [("copied", &[1, 2][..]), ("invoices", &[2]), ("orders", &[2])];
    for (name, replicas) in topics {
        cluster.create_topic(name, &[replicas], &[]);
        cluster.produce(name, 0, "value");
    }
    let operator = Operator::at(cluster.node(1));
    let node = cluster.node(2);
    node.terminate();
    for name in ["invoices", "orders"] {
        std::fs::remove_dir_all(node.data().join(format!("{name}-0"))).unwrap();
    }
    std::fs::write(node.data().join("copied-0/00000000000000000000.log"), "").unwrap();
    let gauges = Gauges::start(node);
    assert_eq!(
        operator.sees("log_shortened", ": invoices-0 and orders-0.").json["level"],
        "trouble"
    );
    let copied = operator.sees("log_shortened", ": copied-0.").json;
    assert!(copied["level"] == "advice" && copied.to_string().contains("if another replica was in sync"));
    gauges.count("log_shortened", 3);
}

#[test]
fn log_that_a_killed_broker_never_made_is_not_missing() {
    // With a long session, the paused broker can still be given a new topic.
    let settings = [
        ("broker.session.timeout.ms", "20000"),
        ("replica.high.watermark.checkpoint.interval.ms", "50"),
    ];
    let mut cluster = Cluster::formatted(&[(1, "broker,controller"), (2, "broker")], &settings).started();
    cluster.create_topic("orders", &[&[2]], &[]);
    cluster.produce("orders", 0, "value");
    let data = cluster.node(2).data();
    wait_until("a checkpoint names the log", || {
        let checkpoint = std::fs::read_to_string(data.join("replication-offset-checkpoint"));
        checkpoint.is_ok_and(|text| text.contains("orders")) && data.join(".kavka_boot").exists()
    });
    cluster.node(2).pause();
    cluster.create_topic("new", &[&[2]], &[]);
    cluster.node(2).kill();
    std::fs::remove_dir_all(data.join("orders-0")).unwrap();
    cluster.node(2).start_again();
    // The list of names would begin with new-0.
    Operator::at(cluster.node(1)).sees("log_shortened", "than they were: orders-0.");
}

#[test]
fn settings_that_do_nothing_for_a_topic_are_named() {
    let mut node = Node::start(&[("log.cleaner.enable", "false")]);
    let (mut client, operator) = (Client::connect(node.address()), Operator::at(&node));
    topic::create(&mut client, "prices", 2, &[("cleanup.policy", "compact")]);
    topic::create(&mut client, "orders", 2, &[("min.insync.replicas", "3")]);
    operator.sees("not_compacted", "does not compact the topic prices.");
    let finding = operator.sees(
        "min_isr_above_replicas",
        "orders has min.insync.replicas=3, but only 1 replica",
    );
    assert!(node.output().contains("log.cleaner.enable is false"));
    assert!(!finding.json.to_string().contains("add-replicas"));
    operator.follows(&finding, "Lower the setting");
    operator.sees_it_go("min_isr_above_replicas");
    node.terminate();
    node.configure(&[("log.cleaner.enable", "true")]);
    node.start_again();
    operator.sees_it_go("not_compacted");
}

#[test]
fn topic_with_one_replica_is_named_only_in_a_larger_cluster() {
    let mut cluster = Cluster::with_own_controller(2, &[]);
    cluster.create_topic("single", &[&[1]], &[]);
    cluster.create_topic("double", &[&[1, 2]], &[]);
    let operator = Operator::at(cluster.node(1));
    let finding = operator.sees("one_replica", "of the topic single.");
    assert_eq!(finding.json["level"], "advice");
    operator.follows(&finding, "Add replicas");
    operator.sees_it_go("one_replica");

    cluster.create_topic("alone", &[&[1]], &[]);
    operator.sees("one_replica", "of the topic alone.");
    operator.run("configs", "--alter --broker 2 --add-config 'cordoned.log.dirs=*'");
    operator.sees_it_go("one_replica");
}
