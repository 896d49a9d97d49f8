//! `kavka maintenance`, and the return of leaderships to a broker that has been restarted.

use serde_json::{Value, json};

use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::Node;
use crate::support::tool::{Printed, run};

fn tool(cluster: &mut Cluster, line: &str) -> Printed {
    let id = cluster.running_brokers()[0];
    run(cluster.node(id).address(), line)
}

fn succeeds(cluster: &mut Cluster, line: &str) -> String {
    let printed = tool(cluster, line);
    assert_eq!(printed.code, 0, "{line}: {printed:?}");
    printed.stdout
}

fn await_leader(cluster: &Cluster, id: i32) {
    cluster.wait_for_partition("t", 0, &format!("broker {id} leads"), |it| it.leader_id.0 == id);
}

#[test]
fn leaderships_stay_away_across_restarts_and_return_without_automatic_rebalancing() {
    let mut cluster = Cluster::with_own_controller(2, &[("auto.leader.rebalance.enable", "false")]);
    cluster.create_topic("t", &[&[1, 2]], &[]);
    cluster.create_topic("sole", &[&[1]], &[]);
    cluster.produce("t", 0, "before");
    let said = succeeds(&mut cluster, "maintenance --node 1");
    assert!(
        said.contains("still leads 1 partition.\n  There is no other replica: sole-0"),
        "{said}"
    );
    await_leader(&cluster, 2);
    cluster.create_topic("new", &[&[1, 2]], &[]);
    assert_eq!(cluster.leader("new", 0), 2);

    for id in [1, CONTROLLER_ID] {
        cluster.node(id).terminate();
        cluster.node(id).start_again();
    }
    cluster.wait_for_isr("t", 0, &[1, 2]);
    let election = tool(
        &mut cluster,
        "leader-election --election-type preferred --topic t --partition 0",
    );
    assert!(
        election.stdout.contains("broker 1, is in maintenance"),
        "{election:?}"
    );
    cluster.produce("t", 0, "during");

    // It leads while no other can, and a broker that is down can enter and leave maintenance.
    cluster.node(2).terminate();
    await_leader(&cluster, 1);
    let listed: Value = serde_json::from_str(&succeeds(&mut cluster, "maintenance --output json")).unwrap();
    let kept = json!({ "topic": "t", "partition": 0, "reason": "no_other_in_sync" });
    assert!(
        listed["brokers"][0]["unmoved"]
            .as_array()
            .unwrap()
            .contains(&kept),
        "{listed}"
    );
    assert!(succeeds(&mut cluster, "maintenance --node 2").contains("It is not running."));
    succeeds(&mut cluster, "maintenance --node 2 --end");
    cluster.node(2).start_again();
    await_leader(&cluster, 2);

    cluster.node(1).terminate();
    let said = succeeds(&mut cluster, "maintenance --node 1 --end");
    assert!(
        said.contains("Until its replica is in sync: new-0, sole-0, t-0"),
        "{said}"
    );
    cluster.node(1).start_again();
    await_leader(&cluster, 1);
    assert_eq!(cluster.values("t", 0), ["before", "during"]);

    for (line, refusal) in [
        ("maintenance --node 7".to_owned(), "No broker with the id 7"),
        (format!("maintenance --node {CONTROLLER_ID}"), "only a controller"),
        (
            format!("{SET} --entity-default --add-config kavka.maintenance.brokers=7"),
            "registered brokers",
        ),
        (
            format!("{SET} --entity-name 1 --add-config kavka.maintenance.brokers=1"),
            "whole cluster",
        ),
    ] {
        let printed = tool(&mut cluster, &line);
        assert!(
            printed.code == 1 && printed.stderr.contains(refusal),
            "{line}: {printed:?}"
        );
    }
    cluster.node(2).terminate();
    succeeds(&mut cluster, "maintenance --node 2");
    succeeds(&mut cluster, "cluster unregister --id 2");
    assert!(succeeds(&mut cluster, "maintenance --timeout 5").contains("No broker is in maintenance."));
}

const SET: &str = "configs --alter --entity-type brokers";

#[test]
fn node_does_not_start_with_the_list_in_its_file() {
    let mut node = Node::new(Vec::new(), &[("kavka.maintenance.brokers", "1")]);
    node.launch();
    node.wait_for_failure("cannot be set in a node's file");
}

#[test]
fn restarted_broker_gets_its_leaderships_back_by_the_next_check_of_the_imbalance() {
    let mut cluster = Cluster::with_own_controller(2, &[("leader.imbalance.check.interval.seconds", "1")]);
    cluster.create_topic("t", &[&[1, 2]], &[]);
    cluster.node(1).terminate();
    await_leader(&cluster, 2);
    cluster.node(1).start_again();
    await_leader(&cluster, 1);
}
