//! Brokers and controllers that are gone or cut off, and the partitions that suffer from it.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{Operator, kinds};
use crate::replication::last_copy::{SHORT_SESSIONS, kill_all, lose_page_cache};
use crate::support::cluster::{CONTROLLER_ID, Cluster};
use crate::support::front::serve_proxy;
use crate::support::node::Node;
use crate::support::ports::Port;

fn console_overview(port: &Port) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port.number())).unwrap();
    let request = format!(
        "GET / HTTP/1.1\r\nHost: localhost:{}\r\nConnection: close\r\n\r\n",
        port.number()
    );
    stream.write_all(request.as_bytes()).unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    page
}

#[test]
fn lost_quorum_is_trouble_and_names_the_controllers() {
    let mut cluster = Cluster::with_own_controller(1, &[]);
    let operator = Operator::at(cluster.node(1)).with_flags("--timeout 2");
    cluster.node(CONTROLLER_ID).kill();
    let address = cluster.node(CONTROLLER_ID).controller_address();
    assert_eq!(
        operator.sees("no_quorum", &format!("100 at {address}")).exit_code,
        2
    );
    cluster.node(1).health(&[]).unwrap();
    cluster.node(CONTROLLER_ID).start_again();
    operator.sees_it_go("no_quorum");
}

#[test]
fn text_json_and_console_show_a_dead_broker_before_its_partitions() {
    let (mut cluster, console) = (
        Cluster::formatted(&[(1, "broker,controller"), (2, "broker")], &[]),
        Port::free(),
    );
    cluster.node(1).configure(&[(
        "kavka.console.listener",
        &format!("127.0.0.1:{}", console.number()),
    )]);
    let mut cluster = cluster.started();
    cluster.create_topic("single", &[&[2]], &[]);
    cluster.create_topic("strict", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    cluster.create_topic("plain", &[&[1, 2]], &[]);
    cluster.node(2).terminate();
    let operator = Operator::at(cluster.node(1));
    operator.sees("broker_down", "start another broker in its place first");
    let document = operator.waits_for("four findings", |_, document| {
        kinds(document)
            .starts_with(&["broker_down", "offline", "under_min_isr", "under_replicated"])
            .then(|| document.clone())
    });
    for shown in [operator.status("").1, console_overview(&console)] {
        let mut rest = shown.as_str();
        for finding in &document["findings"].as_array().unwrap()[..4] {
            let commands = finding["advice"]
                .as_array()
                .unwrap()
                .iter()
                .flat_map(|step| step["commands"].as_array().unwrap());
            for part in [&finding["title"]].into_iter().chain(commands) {
                rest = rest
                    .split_once(part.as_str().unwrap())
                    .unwrap_or_else(|| panic!("{part} in {shown}"))
                    .1;
            }
        }
    }

    operator.follows(
        &operator.sees("under_min_isr", "Bring back broker 2"),
        "accept fewer copies",
    );
    operator.waits_for("producers to go on", |_, document| {
        (!kinds(document).contains(&"under_min_isr")).then_some(())
    });
    cluster.node(2).start_again();
    operator.sees_it_go("broker_down");
}

#[test]
fn broker_that_is_gone_for_good_is_retired() {
    let mut cluster = Cluster::with_own_controller(3, &[]);
    cluster.create_topic("orders", &[&[1, 3]], &[]);
    cluster.node(3).terminate();
    let operator = Operator::at(cluster.node(1));
    operator.follows(&operator.sees("broker_down", "kavka retire"), "gone for good");
    operator.sees_it_go("broker_down");
}

#[test]
fn broker_that_advertises_a_wrong_address_is_told_from_a_dead_one() {
    let (mut cluster, closed) = (Cluster::with_own_controller(2, &[]), Port::free());
    let operator = Operator::at(cluster.node(1));
    let restart_with_port = |node: &mut Node, port: u16| {
        node.terminate();
        node.configure(&[("advertised.listeners", &format!("PLAINTEXT://127.0.0.1:{port}"))]);
        node.start_again();
    };
    restart_with_port(cluster.node(2), closed.number());
    operator.sees("broker_silent", "Correct the broker's advertised.listeners");
    let port = cluster.node(2).port;
    restart_with_port(cluster.node(2), port);
    operator.sees_it_go("broker_silent");
}

/// Passes connections on to `target`, but breaks them while `is_cut` is set.
fn relay(port: &Port, target: SocketAddr, is_cut: &'static AtomicBool) {
    let listener = TcpListener::bind(("127.0.0.1", port.number())).unwrap();
    let pass = move |mut from: TcpStream, mut to: TcpStream| {
        let mut buffer = [0; 4096];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            if is_cut.load(Ordering::SeqCst) || to.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    };
    std::thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(target) else {
                continue;
            };
            for (from, to) in [(&near, &far), (&far, &near)] {
                let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                std::thread::spawn(move || pass(from, to));
            }
        }
    });
}

#[test]
fn broker_that_is_cut_off_from_the_quorum_is_told_from_a_dead_one() {
    static IS_CUT: AtomicBool = AtomicBool::new(false);
    let roles = [(1, "broker,controller"), (2, "broker")];
    let (mut cluster, port) = (Cluster::formatted(&roles, &SHORT_SESSIONS), Port::free());
    relay(&port, cluster.node(1).controller_address(), &IS_CUT);
    let address = format!("127.0.0.1:{}", port.number());
    cluster
        .node(2)
        .configure(&[("controller.quorum.voters", &format!("1@{address}"))]);
    // The leader names its advertised address in its responses.
    let advertised = format!("PLAINTEXT://{},CONTROLLER://{address}", cluster.node(1).address());
    cluster
        .node(1)
        .configure(&[("advertised.listeners", &advertised)]);
    let mut cluster = cluster.started();
    let operator = Operator::at(cluster.node(1));
    IS_CUT.store(true, Ordering::SeqCst);
    operator.sees("broker_fenced", &format!("knows as: 1 at {address}"));
    IS_CUT.store(false, Ordering::SeqCst);
    operator.sees_it_go("broker_fenced");
}

#[test]
fn link_that_swallows_the_answers_to_a_follower_is_named() {
    static IS_CUT: AtomicBool = AtomicBool::new(false);
    let mut cluster = Cluster::formatted(&[(1, "broker,controller"), (2, "broker")], &[]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let advertised = format!("PLAINTEXT://{}", listener.local_addr().unwrap());
    cluster
        .node(1)
        .configure(&[("advertised.listeners", &advertised)]);
    serve_proxy(listener, cluster.node(1), |request, response| {
        while IS_CUT.load(Ordering::SeqCst) && String::from_utf8_lossy(&request).contains("broker-2-fetcher")
        {
            std::thread::sleep(Duration::from_millis(20));
        }
        response
    });
    let mut cluster = cluster.started();
    cluster.create_topic("orders", &[&[1, 2]], &[]);
    let operator = Operator::at(cluster.node(2));
    operator.sees("quorum_fragile", "only one voter");
    IS_CUT.store(true, Ordering::SeqCst);
    operator.sees("link_cut", "Broker 2 gets no answer to its fetches from broker 1");
    IS_CUT.store(false, Ordering::SeqCst);
    operator.sees_it_go("link_cut");
}

#[test]
fn durable_acks_that_are_off_are_noted() {
    let node = Node::start(&[]);
    let operator = Operator::at(&node);
    let finding = operator.sees("durable_acks_off", "broker 1");
    assert_eq!(finding.exit_code, 0);
    operator.follows(&finding, "switch them on");
    operator.sees_it_go("durable_acks_off");
}

#[test]
fn voter_that_is_gone_for_good_is_removed() {
    let roles = [
        (1, "broker"),
        (11, "controller"),
        (12, "controller"),
        (13, "controller"),
    ];
    let mut cluster = Cluster::formatted(&roles, &[]).started();
    let operator = Operator::at(cluster.node(1));
    operator.sees_it_go("voter_silent");
    operator.waits_for("a dynamic quorum", |_, _| {
        let upgrade = format!(
            "kavka features {} upgrade --feature kraft.version=1",
            operator.connection
        );
        (operator.shell(&upgrade).0 == 0).then_some(())
    });
    let follower = if cluster.active_controller() == 11 { 12 } else { 11 };
    cluster.node(follower).kill();
    let finding = operator.sees("voter_silent", "kavka retire");
    assert!(
        finding.exit_code == 2 && finding.json["since_ms_ago"].is_i64(),
        "{finding:?}"
    );
    operator.follows(&finding, "gone for good");
    operator.sees_it_go("voter_silent");
    operator.sees("quorum_fragile", "only two voters");
}

#[test]
fn partition_that_waits_names_the_broker_and_the_price_of_not_waiting() {
    let mut cluster = Cluster::with_own_controller(2, &SHORT_SESSIONS);
    cluster.create_topic("t", &[&[1, 2]], &[]);
    cluster.produce("t", 0, "x");
    kill_all(&mut cluster);
    lose_page_cache(cluster.node(1));
    cluster.node(1).start_again();
    let operator = Operator::at(cluster.node(1));
    operator.follows(&operator.sees("awaits_replicas", "waiting for broker 2"), "LOSES");
    operator.waits_for("a leader", |_, document| {
        kinds(document)
            .starts_with(&["broker_down", "under_replicated"])
            .then_some(())
    });
}

#[test]
fn advice_repeats_no_secret() {
    let node = Node::start(&[]);
    let operator = Operator::at(&node)
        .with_flags("--command-property client.id=me --command-property ssl.key.password=hush");
    operator.run(
        "configs",
        "--alter --broker 1 --add-config leader.replication.throttled.rate=1",
    );
    let finding = operator.sees("throttle", "client.id=me");
    assert!(!finding.json.to_string().contains("hush"), "{finding:?}");
}
