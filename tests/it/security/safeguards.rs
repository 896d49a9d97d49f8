//! A node that was asked for a safeguard applies it, or does not start.

use std::os::unix::fs::PermissionsExt;

use kavka_config::authorizer_config::STANDARD_AUTHORIZER;
use kavka_protocol::ErrorCode;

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
    assert!(printed.stderr.contains(words), "{}", printed.stderr);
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
