//! `kavka health` judges the node that it asks, and not the cluster around it.

use std::path::Path;

use kavka_protocol::messages::{BrokerId, MetadataRequest, UnregisterBrokerRequest};

use crate::support::client::Client;
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::node::{Node, kavka_command, wait_until};
use crate::support::ports::Port;

fn wait_for_complaint(node: &Node, flags: &[&str], complaint: &str) {
    wait_until(complaint, || {
        node.health(flags).is_err_and(|reason| reason.contains(complaint))
    });
}

#[test]
fn broker_that_was_unregistered_is_not_healthy() {
    let mut cluster = Cluster::with_own_controller(2, &[]);
    cluster.node(2).health(&[]).unwrap();
    let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(2));
    assert_eq!(cluster.client(1).call(0, &request).error_code, 0);
    wait_for_complaint(cluster.node(2), &[], "broker 2 is not registered");
    cluster.node(1).health(&[]).unwrap();
}

#[test]
fn follower_that_has_lost_the_quorum_is_not_healthy() {
    let roles = [1, 2, 3].map(|id| (id, "controller"));
    let mut cluster = Cluster::formatted(&roles, &[]).started();
    wait_until("all are healthy", || {
        (1..=3).all(|id| cluster.node(id).health(&[]).is_ok())
    });
    let survivor = cluster.node(1).quorum_state("leaderId") % 3 + 1;
    let others = (1..=3).filter(|id| *id != survivor);
    // They are paused first, so that neither lives to elect the survivor.
    others.clone().for_each(|id| cluster.node(id).pause());
    others.for_each(|id| cluster.node(id).kill());
    wait_for_complaint(cluster.node(survivor), &[], "no active controller");
}

#[test]
fn broker_is_ready_only_in_sync_and_in_contact_with_the_quorum() {
    let mut cluster = Cluster::with_own_controller(3, &[("broker.session.timeout.ms", "3600000")]);
    cluster.create_topic("orders", &[&[1, 2]], &[]);
    cluster.create_topic("offline", &[&[3]], &[]);
    cluster.node(3).terminate();
    cluster.reassign("offline", 0, &[3, 2]);
    cluster.node(2).terminate();
    cluster.wait_for_isr("orders", 0, &[1]);
    cluster.node(1).pause();
    cluster.node(2).start_again();
    wait_for_complaint(cluster.node(2), &["--ready"], "not in sync for 1 partition(s)");
    cluster.node(2).health(&[]).unwrap();

    cluster.node(1).resume();
    for id in [2, CONTROLLER_ID] {
        wait_until("the node is ready", || {
            cluster.node(id).health(&["--ready"]).is_ok()
        });
    }
    cluster.node(CONTROLLER_ID).kill();
    wait_for_complaint(cluster.node(2), &["--ready"], "no active controller");
    cluster.node(2).health(&[]).unwrap();
}

#[test]
fn restarted_node_is_not_ready_by_the_registration_of_its_previous_process() {
    let settings = [
        ("broker.session.timeout.ms", "3600000"),
        ("kavka.fast.failover.enable", "false"),
    ];
    let mut cluster = Cluster::of_combined_nodes(3, &settings);
    let standby = cluster.active_controller() % 3 + 1;
    let node = cluster.node(standby);
    node.kill();
    node.launch();
    wait_until("its registration is refused", || {
        node.output().contains("DUPLICATE_BROKER_REGISTRATION")
    });
    let mut health = kavka_command(&["health", "--ready", "--bootstrap-controller"].map(Path::new));
    health.arg(node.controller_address().to_string());
    wait_until("it says that its broker is starting", || {
        let output = health.output().unwrap();
        assert!(!output.status.success());
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains("still starting")
    });
}

#[test]
fn controller_without_a_vote_is_healthy_but_not_ready() {
    let voter = Node::start(&[]);
    let cluster_id = Client::connect(voter.address())
        .call(12, &MetadataRequest::default())
        .cluster_id;
    let mut observer = Node::new(Vec::new(), &[]);
    let listener = format!("CONTROLLER://{}", observer.controller_address());
    observer.configure(&[
        ("node.id", "2"),
        ("process.roles", "controller"),
        ("listeners", &listener),
        ("advertised.listeners", &listener),
        (
            "controller.quorum.bootstrap.servers",
            &voter.controller_address().to_string(),
        ),
    ]);
    let mut format = kavka_command(&["format", "--no-initial-controllers", "-c"].map(Path::new));
    format
        .arg(observer.properties_path())
        .arg(format!("--cluster-id={}", &*cluster_id.unwrap()));
    assert!(format.output().unwrap().status.success());
    observer.start_again();
    wait_for_complaint(&observer, &["--ready"], "has no vote");
    observer.health(&[]).unwrap();
}

#[test]
fn profile_is_read_only_if_the_flag_names_it() {
    let (node, home, closed) = (Node::start(&[]), tempfile::tempdir().unwrap(), Port::free());
    let (up, down) = (node.address(), format!("127.0.0.1:{}", closed.number()));
    std::fs::create_dir(home.path().join("kavka")).unwrap();
    for (name, rest) in [
        ("both", &*format!(",{down}")),
        ("default", "\nsecurity.protocol=WRONG"),
    ] {
        let path = home.path().join(format!("kavka/{name}.properties"));
        std::fs::write(path, format!("bootstrap.servers={up}{rest}")).unwrap();
    }
    let complaint = |flags: &str| {
        let mut command = kavka_command(&[Path::new("health")]);
        command
            .env("XDG_CONFIG_HOME", home.path())
            .env("KAVKA_PROFILE", "default");
        let output = command.args(flags.split(' ')).output().unwrap();
        (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap())
    };
    wait_until("the chosen node is ready", || {
        complaint(&format!("--profile both --ready --bootstrap-server {up}")).is_none()
    });
    assert_eq!(complaint("--profile both"), None);
    assert_eq!(complaint(&format!("--bootstrap-server {up}")), None);
    let foreign = format!("--profile both --bootstrap-server {}", node.controller_address());
    for (flags, words) in [
        ("--profile both --ready", &*down),
        (&format!("--ready --bootstrap-server {up},{down}"), &down),
        ("--profile default", "security.protocol"),
        ("--profile missing", "There is no profile"),
        (&foreign, "is not an address of the profile"),
    ] {
        assert!(complaint(flags).unwrap().contains(words), "{flags}");
    }
}
