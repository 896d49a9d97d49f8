//! A dead node is noticed without its session timeout, and a live one keeps its id.

use kavka_protocol::messages::DescribeClusterRequest;

use crate::support::client::Client;
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::{Node, copy_dir, wait_until};

#[test]
fn killed_leader_is_replaced_and_returns_long_before_its_session_ends() {
    let settings = [
        ("broker.session.timeout.ms", "3600000"),
        ("leader.imbalance.check.interval.seconds", "1"),
    ];
    let mut cluster = Cluster::of_combined_nodes(3, &settings);
    wait_for_registered_controllers(&mut cluster);
    for (topic, is_controller) in [("on-standby", false), ("on-controller", true)] {
        let active = cluster.active_controller();
        let victim = if is_controller { active } else { active % 3 + 1 };
        cluster.create_topic(topic, &[&[victim, victim % 3 + 1]], &[]);
        cluster.produce(topic, 0, "before");
        cluster.node(victim).kill();
        cluster.produce(topic, 0, "after");
        cluster.node(victim).start_again();
        cluster.wait_for_partition(topic, 0, "the preferred replica leads again", |partition| {
            partition.leader_id.0 == victim
        });
        cluster.produce(topic, 0, "back");
        assert_eq!(cluster.values(topic, 0), ["before", "after", "back"]);
    }
}

#[test]
fn standby_controllers_register_with_the_active_one() {
    wait_for_registered_controllers(&mut Cluster::of_combined_nodes(3, &[]));
}

/// Until then, a controller cannot tell whether the other voters know the rules of early fencing.
fn wait_for_registered_controllers(cluster: &mut Cluster) {
    let mut client = Client::connect(cluster.node(1).controller_address());
    let controllers = DescribeClusterRequest::default().with_endpoint_type(2);
    wait_until("all controllers are listed", || {
        client.call(1, &controllers).brokers.len() == 3
    });
}

#[test]
fn cluster_that_is_killed_as_a_whole_returns_long_before_its_sessions_end() {
    let mut cluster = Cluster::of_combined_nodes(3, &[("broker.session.timeout.ms", "3600000")]);
    cluster.create_topic("t", &[&[1, 2, 3]], &[("min.insync.replicas", "2")]);
    cluster.produce("t", 0, "before");
    wait_for_registered_controllers(&mut cluster);
    (1..=3).for_each(|id| cluster.node(id).pause());
    (1..=3).for_each(|id| cluster.node(id).kill());
    cluster.start_together(&[1, 2, 3]);
    cluster.produce("t", 0, "after");
    assert_eq!(cluster.values("t", 0), ["before", "after"]);
}

/// Returns a node that is not started, with a copy of broker 1's directory and ports of its own.
fn copy_of_broker(cluster: &mut Cluster) -> Node {
    let mut copy = Node::new(Vec::new(), &[]);
    let listeners = format!("PLAINTEXT://{}", copy.address());
    let voters = format!(
        "{CONTROLLER_ID}@{}",
        cluster.node(CONTROLLER_ID).controller_address()
    );
    copy.configure(&[
        ("process.roles", "broker"),
        ("listeners", &listeners),
        ("advertised.listeners", &listeners),
        ("controller.quorum.bootstrap.servers", ""),
        ("controller.quorum.voters", &voters),
        ("broker.heartbeat.interval.ms", "100"),
    ]);
    copy_dir(&cluster.node(1).data(), &copy.data());
    copy
}

#[test]
fn copy_of_a_paused_broker_does_not_get_its_id_from_a_new_controller() {
    let mut cluster = Cluster::with_own_controller(1, &[("broker.session.timeout.ms", "3600000")]);
    cluster.create_topic("t", &[&[1]], &[]);
    cluster.node(1).pause();
    let mut copy = copy_of_broker(&mut cluster);
    cluster.node(CONTROLLER_ID).terminate();
    cluster.node(CONTROLLER_ID).start_again();
    copy.launch();
    wait_until("the copy is refused again and again", || {
        copy.output().matches("DUPLICATE_BROKER_REGISTRATION").count() >= 8
    });
    cluster.node(1).resume();
    cluster.produce("t", 0, "kept");
}

#[test]
fn broker_ends_when_another_process_has_taken_its_id() {
    let settings = [
        ("broker.session.timeout.ms", "2000"),
        ("broker.heartbeat.interval.ms", "200"),
    ];
    let mut cluster = Cluster::with_own_controller(1, &settings);
    cluster.node(1).pause();
    let mut copy = copy_of_broker(&mut cluster);
    copy.launch();
    wait_until("the copy serves", || copy.output().contains("kavka started"));
    let replaced = cluster.node(1);
    replaced.resume();
    wait_until("the broker ends", || replaced.exit_status().is_some());
    wait_until("it says why", || {
        replaced.output().contains("another process has registered")
    });
}
