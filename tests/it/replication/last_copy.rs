//! An acknowledged record survives as long as one replica still has it.
//!
//! In each test the topic `t` has one partition, which broker 1 leads and which holds the record "x".

use std::fs;

use kavka_protocol::messages::ElectLeadersRequest;

use crate::monitoring::metrics;
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::{Node, wait_until};
use crate::support::ports::Port;

pub const SHORT_SESSIONS: [(&str, &str); 2] = [
    ("broker.session.timeout.ms", "3000"),
    ("broker.heartbeat.interval.ms", "200"),
];

fn with_record(cluster: Cluster) -> Cluster {
    // With a higher minimum, the eligible leader replicas would decide, and no logs would be compared.
    cluster.create_topic(
        "t",
        &[&cluster.running_brokers()],
        &[("min.insync.replicas", "1")],
    );
    cluster.produce("t", 0, "x");
    cluster
}

fn cluster(brokers: i32) -> Cluster {
    with_record(Cluster::with_own_controller(brokers, &SHORT_SESSIONS))
}

/// Leaves the directory of a killed node as a power loss would.
pub fn lose_page_cache(node: &Node) {
    fs::write(node.data().join("t-0/00000000000000000000.log"), "").unwrap();
    let _ = fs::remove_file(node.data().join(".kavka_boot"));
}

/// Kills the followers and then the leader, each once the one before has left the ISR.
pub fn kill_all(cluster: &mut Cluster) {
    let mut isr = cluster.running_brokers();
    while let Some(last) = isr.pop() {
        cluster.node(last).kill();
        if !isr.is_empty() {
            cluster.wait_for_isr("t", 0, &isr);
        }
    }
}

fn assert_record_is_kept(cluster: &Cluster) {
    cluster.wait_for_isr("t", 0, &cluster.running_brokers());
    cluster.produce("t", 0, "y");
    assert_eq!(cluster.values("t", 0), ["x", "y"]);
}

fn wait_for_warning(cluster: &mut Cluster, missing: &str) {
    let controller = cluster.node(CONTROLLER_ID);
    wait_until("the controller names the missing brokers", || {
        controller
            .output()
            .contains(&format!("wait for the logs of the brokers {missing}"))
    });
}

#[test]
fn leader_that_crashes_after_its_follower_fell_silent_leads_again_without_it() {
    let mut cluster = cluster(2);
    cluster.node(2).pause();
    cluster.node(1).kill();
    cluster.node(1).start_again();
    assert_record_is_kept(&cluster);
}

#[test]
fn last_leader_that_returns_with_a_new_disk_does_not_lead() {
    let mut cluster = cluster(3);
    kill_all(&mut cluster);
    cluster.exchange_disk(1);
    cluster.start_together(&[1, 2, 3]);
    assert_record_is_kept(&cluster);
}

#[test]
fn last_leader_whose_folder_was_removed_after_a_clean_shutdown_does_not_lead() {
    let mut cluster = cluster(2);
    cluster.node(2).terminate();
    cluster.node(1).terminate();
    fs::remove_dir_all(cluster.node(1).data().join("t-0")).unwrap();
    cluster.node(1).start_again();
    wait_until("the broker is unfenced", || {
        cluster.node(1).output().matches("kavka started").count() == 2
    });
    cluster.node(2).start_again();
    assert_record_is_kept(&cluster);
}

#[test]
fn last_leader_that_has_lost_power_waits_for_the_other_replica_even_after_another_restart() {
    for features in [&[][..], &["--feature", "eligible.leader.replicas.version=0"]] {
        let roles = [(1, "broker"), (2, "broker"), (CONTROLLER_ID, "controller")];
        let mut cluster = with_record(Cluster::formatted_with(&roles, &SHORT_SESSIONS, features).started());
        kill_all(&mut cluster);
        lose_page_cache(cluster.node(1));
        for _ in 0..2 {
            cluster.node(1).start_again();
            cluster.wait_for_partition("t", 0, "nobody leads", |partition| partition.leader_id.0 == -1);
            cluster.node(1).kill();
        }
        cluster.start_together(&[1, 2]);
        assert_record_is_kept(&cluster);
    }
}

#[test]
fn wait_shows_in_a_metric_and_a_warning_and_an_unclean_election_takes_the_best_log() {
    let roles = [1, 2, 3].map(|id| (id, "broker"));
    let mut cluster = Cluster::formatted(
        &[&roles[..], &[(CONTROLLER_ID, "controller")]].concat(),
        &SHORT_SESSIONS,
    );
    let port = Port::free();
    let listener = format!("127.0.0.1:{}", port.number());
    cluster
        .node(CONTROLLER_ID)
        .configure(&[("kavka.metrics.listener", &listener)]);
    let mut cluster = with_record(cluster.started());
    let waiting = || {
        metrics::value(
            &metrics::page(port.number()),
            "kavka_controller_partitions_awaitinglogs",
        )
    };
    kill_all(&mut cluster);
    lose_page_cache(cluster.node(1));
    cluster.start_together(&[1, 2]);
    wait_for_warning(&mut cluster, "[3]");
    assert_eq!(waiting(), Some(1.0));

    let unclean = ElectLeadersRequest::default()
        .with_election_type(1)
        .with_topic_partitions(None);
    cluster.client(1).call(2, &unclean);
    assert_record_is_kept(&cluster);
    assert_eq!(waiting(), Some(0.0));
}
