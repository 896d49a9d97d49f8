//! A dead node is noticed without its session timeout. The timeout here is longer than any test waits.

use kavka::protocol::messages::DescribeClusterRequest;

use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::node::wait_until;

#[test]
fn killed_leader_is_replaced_and_returns_long_before_its_session_ends() {
    let settings = [
        ("broker.session.timeout.ms", "3600000"),
        ("leader.imbalance.check.interval.seconds", "1"),
    ];
    let mut cluster = Cluster::of_combined_nodes(3, &settings);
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
    let mut cluster = Cluster::of_combined_nodes(3, &[]);
    let mut client = Client::connect(cluster.node(1).controller_address());
    let controllers = DescribeClusterRequest::default().with_endpoint_type(2);
    wait_until("all controllers are listed", || {
        client.call(1, &controllers).brokers.len() == 3
    });
}
