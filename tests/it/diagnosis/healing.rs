//! What `kavka status` and `kavka changes` say of self-healing and of maintenance.

use serde_json::Value;

use super::{Operator, kinds};
use crate::support::cluster::Cluster;

const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";

#[test]
fn rebuilding_is_announced_shown_and_recorded_and_nobody_is_told_to_interfere() {
    let settings = [
        ("kavka.self.healing", "dry-run"),
        ("replica.fetch.max.bytes", "1000"),
    ];
    let mut cluster = Cluster::with_own_controller(3, &settings);
    cluster.create_topic("orders", &[&[1, 3]], &[]);
    for _ in 0..20 {
        cluster.produce("orders", 0, &"x".repeat(10_000));
    }
    let operator = Operator::at(cluster.node(1)).with_flags("--patience 1");
    let set = |setting: &str| {
        operator.run(
            "configs",
            &format!("--alter --broker-defaults --add-config {setting}"),
        )
    };
    // A broker's own rate overrides that of self-healing, so the move lasts until the test ends it.
    operator.run(
        "configs",
        &format!("--alter --broker 2 --add-config {FOLLOWER_RATE}=1"),
    );
    cluster.node(3).terminate();
    let announced = operator.sees("self_healing", "would rebuild the replicas of broker 3 in");
    operator.sees("broker_down", "kavka retire");
    operator.follows(&announced, "end the dry run");
    assert_eq!(
        operator
            .sees("broker_down", "will rebuild the replicas of broker 3 in")
            .exit_code,
        2
    );
    assert!(
        operator
            .status("")
            .1
            .contains("\nSelf-healing: on, done by broker ")
    );

    set("kavka.self.healing.delay.ms=3000");
    operator.sees("stuck_move", "orders-0");
    let document = operator.waits_for("the task to run", |_, document| {
        let healing = &document["self_healing"];
        (healing["tasks"][0]["stage"] == "running" && healing["moving"][0] == "orders-0")
            .then(|| document.clone())
    });
    for wrong in [
        "kavka drain",
        "kavka retire",
        "--cancel",
        "--broker-defaults --delete-config",
    ] {
        assert!(!document.to_string().contains(wrong), "{wrong}: {document:#}");
    }
    operator.run(
        "configs",
        &format!("--alter --broker 2 --delete-config {FOLLOWER_RATE}"),
    );
    operator.follows(
        &operator.sees("broker_down", "which unregisters it"),
        "gone for good",
    );
    operator.sees_it_go("broker_down");

    let changes: Value = serde_json::from_str(&operator.run("changes", "--output json")).unwrap();
    let changes = changes["changes"].as_array().unwrap();
    assert!(changes.iter().any(|it| it["action"] == "self-healing"));
    let values = changes.iter().flat_map(|it| it["values"].as_array().unwrap());
    let mut journals = values
        .filter(|it| it["key"] == "kavka.self.healing.journal")
        .peekable();
    assert!(journals.peek().is_some() && journals.all(|it| it["value"] == "(left out)"));
}

#[test]
fn broker_in_maintenance_is_a_reminder_and_makes_no_leaders_uneven() {
    let mut cluster = Cluster::with_own_controller(2, &[]);
    cluster.create_topic("orders", &[&[1, 2][..], &[2, 1]].repeat(4), &[]);
    let operator = Operator::at(cluster.node(1));
    operator.run("maintenance", "--node 2");
    let document = operator.waits_for("broker 2 to lead nothing", |_, document| {
        let broker = &document["brokers"][1];
        (broker["in_maintenance"] == true && broker["leaders"] == 0).then(|| document.clone())
    });
    assert!(!kinds(&document).contains(&"lopsided_leaders"), "{document:#}");
    assert!(operator.status("").1.contains("running, in maintenance"));
    operator.follows(&operator.sees("maintenance", "Broker 2"), "end the maintenance");
    operator.sees_it_go("maintenance");
}
