//! What the adaptive throttle needs of brokers: their reports, and rates that are set for all of them.

use kavka_concepts::node_report::NodeReport;
use kavka_protocol::messages::DescribeClusterRequest;

use crate::setup::configs::{BROKER, SET, alter, altered};
use crate::support::cluster::Cluster;
use crate::support::node::wait_until;
use crate::support::topic;

fn report(cluster: &Cluster, id: i32) -> NodeReport {
    let mut request = DescribeClusterRequest::default();
    request.unknown_tagged_fields = NodeReport::question();
    let response = cluster.client(id).call(1, &request);
    NodeReport::in_response(&response.unknown_tagged_fields)
        .unwrap()
        .unwrap()
}

#[test]
fn brokers_tell_how_long_producers_wait_with_any_acks() {
    let cluster = Cluster::with_own_controller(2, &[]);
    cluster.create_topic("t", &[&[1, 2], &[2, 1]], &[]);
    assert_eq!(report(&cluster, 1).produce_waits, Default::default());
    wait_until("both brokers know the waits", || {
        for (id, acks) in [(1, -1), (2, 1)] {
            let mut client = cluster.client(id);
            let request = topic::produce_request("t", id - 1, acks, topic::large_batch(10));
            (0..30).for_each(|_| drop(client.call(topic::PRODUCE, &request)));
        }
        let waits = [1, 2].map(|id| report(&cluster, id).produce_waits);
        waits
            .iter()
            .all(|it| it.recent_micros > Some(0) && it.at_rest_micros > Some(0))
    });
}

#[test]
fn default_rates_hold_a_move_back_until_they_rise() {
    let cluster = Cluster::with_own_controller(2, &[]);
    let (from, to) = (1, 2);
    for (side, limited) in [("leader", from), ("follower", to)] {
        let list = format!("{side}.replication.throttled.replicas");
        cluster.create_topic(side, &[&[from]], &[(&list, "*")]);
        let value = "x".repeat(900_000);
        (0..6).for_each(|_| _ = cluster.produce(side, 0, &value));
        let set_rate = |rate: &str| {
            let key = format!("{side}.replication.throttled.rate");
            let change = [(key.as_str(), SET, rate)];
            assert_eq!(alter(&mut cluster.client(1), BROKER, "", &change), altered());
        };
        set_rate("1000");
        assert_eq!(report(&cluster, limited).is_throttle_reached, Some(false));
        cluster.reassign(side, 0, &[to]);
        wait_until("the rate is reached", || {
            report(&cluster, limited).is_throttle_reached == Some(true)
        });
        assert_eq!(cluster.leader(side, 0), from);
        set_rate("100000000");
        cluster.wait_for_isr(side, 0, &[to]);
        cluster.produce(side, 0, "after the move");
        assert_eq!(cluster.values(side, 0).len(), 7);
    }
}
