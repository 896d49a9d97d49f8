//! A node that was asked for a safeguard applies it, or does not start.

use std::os::unix::fs::PermissionsExt;

use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_protocol::ErrorCode;
use kavka_security::acl::{AclOperation, ResourceType};

use super::acls::allow;
use crate::setup::check::assert_check;
use crate::setup::configs::{BROKER, DELETE, SET, alter};
use crate::support::client::Client;
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::{Node, wait_until};
use crate::support::{tool, topic};

const CLASS_NAME: &str = "authorizer.class.name";
const AUTHORIZER: [(&str, &str); 2] = [
    (CLASS_NAME, STANDARD_AUTHORIZER),
    ("super.users", "User:ANONYMOUS"),
];
const UNENFORCED_ALLOWED: &str = "kavka.unenforced.acls.allowed";

fn restart_with(node: &mut Node, settings: &[(&str, &str)]) {
    node.terminate();
    node.configure(settings);
    node.start_again();
}

fn assert_restart_check_names(node: &Node, id: i32, words: &str) {
    let printed = tool::run(
        node.address(),
        &format!("restart-check --node {id} --accept-no-spare"),
    );
    assert!(printed.code == 2 && printed.stderr.contains(words), "{printed:?}");
}

#[test]
fn slips_are_named_before_a_restart_and_stop_the_start() {
    let mut node = Node::start(&[]);
    let slips = [
        ("authorizer.class", STANDARD_AUTHORIZER),
        ("kavka.protected.topic", "orders"),
    ];
    node.configure(&slips);
    let words = [
        "authorizer.class would be ignored",
        "resembles kavka.protected.topics",
        "2 obstacle(s)",
    ];
    assert_check(&node, "", 1, &words);
    assert_restart_check_names(&node, 1, words[0]);
    node.kill();
    node.launch();
    node.wait_for_failure(words[1]);
}

#[test]
fn broker_without_the_controllers_authorizer_starts_only_after_the_controller_has_lost_it() {
    let mut cluster = Cluster::with_own_controller(1, &AUTHORIZER);
    let broker = cluster.node(1);
    broker.configure(&[(CLASS_NAME, "")]);
    assert_restart_check_names(broker, 1, UNENFORCED_ALLOWED);
    broker.terminate();
    broker.launch();
    broker.wait_for_failure(UNENFORCED_ALLOWED);
    restart_with(cluster.node(CONTROLLER_ID), &[(CLASS_NAME, "")]);
    cluster.node(1).start_again();
}

#[test]
fn controller_without_the_active_ones_authorizer_ends() {
    let roles = [(1, "controller"), (2, "controller"), (3, "controller")];
    let mut cluster = Cluster::formatted(&roles, &AUTHORIZER);
    cluster.start_together(&[1, 2]);
    wait_until("one is active", || cluster.node(1).health(&[]).is_ok());
    let controller = cluster.node(3);
    controller.configure(&[(CLASS_NAME, "")]);
    controller.launch();
    controller.wait_for_failure(UNENFORCED_ALLOWED);
}

#[test]
fn combined_nodes_switch_authorization_on_and_off_by_a_roll() {
    let mut cluster = Cluster::of_combined_nodes(3, &[]);
    for settings in [AUTHORIZER, [(CLASS_NAME, ""), (UNENFORCED_ALLOWED, "true")]] {
        for id in 1..=3 {
            restart_with(cluster.node(id), &settings);
        }
    }
    restart_with(cluster.node(1), &[(UNENFORCED_ALLOWED, "false")]);
    cluster.create_topic("orders", &[&[1, 2, 3]], &[]);
}

fn add_acl(node: &Node) {
    let mut client = Client::connect(node.address());
    assert_eq!(
        allow(&mut client, AclOperation::Read, ResourceType::Topic, "cards"),
        ErrorCode::None
    );
}

#[test]
fn sole_node_ignores_stored_acls_only_if_it_is_told_to() {
    let mut node = Node::start(&AUTHORIZER);
    add_acl(&node);
    node.configure(&[(CLASS_NAME, "")]);
    assert_restart_check_names(&node, 1, "The cluster has ACLs");
    node.terminate();
    node.launch();
    node.wait_for_failure("The cluster has ACLs");
    node.configure(&[(UNENFORCED_ALLOWED, "true")]);
    node.start_again();
    // No request shows these ACLs now, and a takeover must know of them all the same.
    let flags = format!("--bootstrap-server {}", node.address());
    assert_check(&node, &flags, 0, &["No broker enforces ACLs"]);
    node.configure(&[(UNENFORCED_ALLOWED, "false")]);
    assert_check(&node, &flags, 1, &["The cluster has ACLs"]);
}

#[test]
fn first_acl_stops_no_running_broker_but_the_start_of_a_controller_without_an_authorizer() {
    let mut cluster = Cluster::with_own_controller(1, &[]);
    restart_with(cluster.node(CONTROLLER_ID), &AUTHORIZER);
    let broker = cluster.node(1);
    add_acl(broker);
    wait_until("status names the broker", || {
        tool::run(broker.address(), "status --timeout 5")
            .stdout
            .contains("The cluster has ACLs")
    });
    topic::create(&mut Client::connect(broker.address()), "orders", 1, &[]);
    let controller = cluster.node(CONTROLLER_ID);
    controller.terminate();
    controller.configure(&[(CLASS_NAME, "")]);
    controller.launch();
    controller.wait_for_failure("The cluster has ACLs");
}

#[test]
fn ban_on_deletions_in_the_file_of_any_broker_holds_until_it_is_lifted() {
    const KEY: &str = "delete.topic.enable";
    for brokers in [1, 2] {
        let mut cluster = Cluster::with_own_controller(brokers, &[]);
        restart_with(cluster.node(1), &[(KEY, "false")]);
        cluster.create_topic("orders", &[&[1]], &[]);
        let address = cluster.node(brokers).address();
        let refused = tool::run(address, "topics --delete --topic orders");
        let names_broker = refused.stdout.contains("broker 1 has delete.topic.enable=false");
        assert!(refused.code == 1 && names_broker, "{refused:?}");
        restart_with(cluster.node(1), &[(KEY, "true")]);
        assert_eq!(tool::run(address, "topics --delete --topic orders").code, 0);
    }
}

#[test]
fn topic_of_the_registry_outlasts_its_retention_under_any_name_and_on_every_broker() {
    let mut cluster = Cluster::with_own_controller(
        2,
        &[
            ("log.retention.check.interval.ms", "100"),
            ("log.initial.task.delay.ms", "0"),
        ],
    );
    cluster.create_topic("contracts", &[&[2]], &[("retention.ms", "1")]);
    restart_with(cluster.node(1), &[("kavka.schema.registry.topic", "contracts")]);
    cluster.create_topic("orders", &[&[2]], &[("retention.ms", "1")]);
    let address = cluster.node(2).address();
    let start_of = |name| tool::run(address, &format!("get-offsets --time earliest --topic {name}")).stdout;
    // The second round of retention shows that the first has visited all logs.
    for round in 1..=2 {
        for name in ["contracts", "orders"] {
            let batch = || topic::batch(None, &["record".to_owned()]);
            wait_until("it is written", || {
                topic::produce(&mut Client::connect(address), name, 0, batch()).is_ok()
            });
        }
        wait_until("the other topic is emptied", || {
            start_of("orders") == format!("orders:0:{round}\n")
        });
    }
    assert_eq!(start_of("contracts"), "contracts:0:0\n");
}

#[test]
fn stored_java_class_stops_the_start_until_the_file_leaves_it_out() {
    const KEY: &str = "principal.builder.class";
    let mut node = Node::start(&[]);
    // No broker checks what goes straight to a controller.
    let mut controller = Client::connect(node.controller_address());
    assert_eq!(
        alter(&mut controller, BROKER, "1", &[(KEY, SET, "a.B")]).0,
        ErrorCode::None
    );
    node.terminate();
    node.launch();
    node.wait_for_failure(&format!("put kavka.stored.configs.ignored={KEY} into the file"));
    node.configure(&[("kavka.stored.configs.ignored", KEY)]);
    node.start_again();
    let mut broker = Client::connect(node.address());
    assert_eq!(
        alter(&mut broker, BROKER, "1", &[(KEY, DELETE, "")]).0,
        ErrorCode::None
    );
    restart_with(&mut node, &[("kavka.stored.configs.ignored", "")]);
}

#[test]
fn new_directories_are_closed_to_other_users() {
    let mut node = Node::new(Vec::new(), &[]);
    let data = node.data().with_file_name("new");
    node.configure(&[("log.dirs", data.to_str().unwrap())]);
    node.start_again();
    topic::create(&mut Client::connect(node.address()), "orders", 1, &[]);
    assert!(topic::read_all(node.address(), "orders", 0).is_empty());
    for name in ["", "__cluster_metadata-0", "orders-0"] {
        let mode = data.join(name).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o707, 0o700, "{name}");
    }
}
