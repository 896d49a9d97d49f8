//! Moves that do not end, what moves leave behind, and replicas that are too few or spread unevenly. All of
//! these are advice, and do not change the exit code.

use super::Operator;
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::Node;
use crate::support::topic;

fn follows_advice(operator: &Operator, kind: &str, step: &str) {
    let finding = operator.sees(kind, step);
    assert_eq!(finding.exit_code, 0, "{finding:?}");
    operator.follows(&finding, step);
    operator.sees_it_go(kind);
}

#[test]
fn move_to_a_dead_broker_is_taken_back() {
    let mut cluster = Cluster::with_own_controller(2, &[]);
    cluster.create_topic("orders", &[&[1]], &[]);
    cluster.node(2).terminate();
    cluster.reassign("orders", 0, &[2]);
    let operator = Operator::at(cluster.node(1));
    operator.follows(
        &operator.sees("stuck_move", "waits for broker 2"),
        "Or cancel the reassignment",
    );
    cluster.reassign("orders", 0, &[2]);
    operator.run(
        "configs",
        "--alter --broker 1 --add-config leader.replication.throttled.rate=1",
    );
    operator.sees("throttle", "no move is copying");
    operator.follows(
        &operator.sees("broker_down", "cancel the reassignments"),
        "gone for good",
    );
    operator.follows(&operator.sees("broker_down", "unregister"), "gone for good");
    operator.sees_it_go("stuck_move");
}

#[test]
fn throttle_is_named_if_it_holds_up_a_move_and_if_it_is_forgotten() {
    let mut cluster = Cluster::with_own_controller(2, &[("replica.fetch.max.bytes", "1000")]);
    let throttled = [
        ("leader.replication.throttled.replicas", "*"),
        ("follower.replication.throttled.replicas", "*"),
    ];
    cluster.create_topic("orders", &[&[1]], &throttled);
    for _ in 0..20 {
        cluster.produce("orders", 0, &"x".repeat(10_000));
    }
    let operator = Operator::at(cluster.node(1)).with_flags("--patience 1");
    let throttle = "--add-config leader.replication.throttled.rate=1,follower.replication.throttled.rate=1";
    operator.run("configs", &format!("--alter --broker-defaults {throttle}"));
    follows_advice(&operator, "throttle", "remove it");

    for id in [1, 2] {
        operator.run("configs", &format!("--alter --broker {id} {throttle}"));
    }
    cluster.reassign("orders", 0, &[2]);
    follows_advice(&operator, "stuck_move", "the throttle is too low");
    assert_eq!(cluster.leader("orders", 0), 2);
}

fn node_with_two_disks() -> (Node, [String; 2]) {
    let mut node = Node::new(Vec::new(), &[]);
    let disks = ["first", "second"].map(|name| node.data().join(name).display().to_string());
    node.configure(&[("log.dirs", &disks.join(","))]);
    node.start_again();
    (node, disks)
}

#[test]
fn forgotten_cordon_is_named_also_after_its_disk_has_gone() {
    let (mut node, [first, second]) = node_with_two_disks();
    let operator = Operator::at(&node);
    let cordon = format!("--alter --broker 1 --add-config 'cordoned.log.dirs={second}'");
    operator.run("configs", &cordon);
    follows_advice(&operator, "cordon", "lift the cordon");

    operator.run("configs", &cordon);
    node.terminate();
    node.configure(&[("log.dirs", &first)]);
    node.start_again();
    follows_advice(&operator, "stale_cordon", "Lift the cordon");
    operator.run("configs", "--alter --broker 1 --add-config log.cleaner.threads=2");
}

#[test]
fn cordon_of_a_disk_that_has_gone_leaves_the_other_cordons_in_force() {
    let (mut node, [first, second]) = node_with_two_disks();
    let operator = Operator::at(&node);
    let cordon = format!("--alter --broker 1 --add-config 'cordoned.log.dirs=[{first},{second}]'");
    operator.run("configs", &cordon);
    node.terminate();
    node.configure(&[("log.dirs", &first)]);
    node.start_again();
    operator.sees("cordon", &first);
    follows_advice(&operator, "stale_cordon", "keep those of the other disks");
    operator.sees("cordon", &first);
}

#[test]
fn lopsided_disks_are_balanced() {
    let (node, [_, second]) = node_with_two_disks();
    let (mut client, operator) = (Client::connect(node.address()), Operator::at(&node));
    operator.run(
        "configs",
        &format!("--alter --broker 1 --add-config 'cordoned.log.dirs={second}'"),
    );
    operator.sees("cordon", "");
    topic::create(&mut client, "large", 4, &[]);
    let batch = topic::large_batch(1_000_000);
    for count in 0..72 {
        topic::produce(&mut client, "large", count % 4, batch.clone()).unwrap();
    }
    operator.run("configs", "--alter --broker 1 --delete-config cordoned.log.dirs");
    follows_advice(&operator, "lopsided_disks", "Even them out");
}

#[test]
fn lopsided_replicas_and_leaders_are_balanced() {
    let mut cluster = Cluster::with_own_controller(2, &[("auto.leader.rebalance.enable", "false")]);
    let operator = Operator::at(cluster.node(1));
    cluster.create_topic("single", &[&[1][..]; 6], &[]);
    follows_advice(&operator, "lopsided_replicas", "Even them out");
    operator.run("topics", "--delete --topic single");

    cluster.create_topic("double", &[&[1, 2][..]; 10], &[]);
    follows_advice(&operator, "lopsided_leaders", "Even them out");
    cluster.node(2).terminate();
    cluster.node(2).start_again();
    follows_advice(&operator, "lopsided_leaders", "To do it now");
}

#[test]
fn internal_topic_of_a_cluster_that_has_grown_gets_more_replicas() {
    let mut cluster = Cluster::with_own_controller(3, &[]);
    cluster.create_topic(
        "__consumer_offsets",
        &[&[1], &[2]],
        &[("cleanup.policy", "compact")],
    );
    let operator = Operator::at(cluster.node(1));
    let add = |factor| {
        operator.shell(&format!(
            "kavka add-replicas {} --topic __consumer_offsets --replication-factor {factor}",
            operator.connection
        ))
    };
    assert!(
        add(2)
            .1
            .starts_with("__consumer_offsets-0: 1,3\n__consumer_offsets-1: 2,1\nNothing was changed.")
    );
    assert!(add(4).2.contains("need more brokers than the 3"));
    follows_advice(&operator, "internal_topic_underprotected", "more replicas");
    cluster.wait_for_isr("__consumer_offsets", 1, &[1, 2, 3]);
}

#[test]
fn move_is_not_taken_back_if_only_its_new_replica_has_the_records() {
    let mut cluster = Cluster::with_own_controller(3, &[]);
    cluster.create_topic("orders", &[&[1]], &[]);
    cluster.node(3).terminate();
    cluster.reassign("orders", 0, &[2, 3]);
    cluster.wait_for_isr("orders", 0, &[1, 2]);
    cluster.node(1).terminate();
    cluster.wait_for_isr("orders", 0, &[2]);
    let finding = Operator::at(cluster.node(2)).sees("stuck_move", "waits for broker 3");
    assert!(!finding.json.to_string().contains("--cancel"), "{finding:?}");
}
