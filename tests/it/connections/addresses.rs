//! A node notices when an address leads to another broker than the one that it wants.

use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use crate::support::cluster::Cluster;
use crate::support::node::wait_until;

/// Stands for a name: each new connection goes to the present target, and an open one stays where it is.
struct Forwarder {
    address: SocketAddr,
    route: Arc<Mutex<SocketAddr>>,
}

impl Forwarder {
    fn to(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, route) = (listener.local_addr().unwrap(), Arc::new(Mutex::new(target)));
        let shared = route.clone();
        std::thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let target = *shared.lock().unwrap();
                if let Ok(far) = TcpStream::connect(target) {
                    copy(near.try_clone().unwrap(), far.try_clone().unwrap());
                    copy(far, near);
                }
            }
        });
        Self { address, route }
    }
}

fn copy(mut from: TcpStream, mut to: TcpStream) {
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}

#[test]
fn follower_that_reaches_another_broker_says_so_and_finds_its_leader_later() {
    let mut cluster = Cluster::formatted(&[(1, "broker,controller"), (2, "broker"), (3, "broker")], &[]);
    let name = Forwarder::to(cluster.node(1).address());
    let advertised = format!("PLAINTEXT://{}", name.address);
    cluster
        .node(2)
        .configure(&[("advertised.listeners", &advertised)]);
    let mut cluster = cluster.started();
    cluster.create_topic("orders", &[&[2, 3]], &[]);
    wait_until("the follower notices", || {
        cluster
            .node(3)
            .output()
            .contains("another node than broker 2 answers")
    });
    *name.route.lock().unwrap() = cluster.node(2).address();
    cluster.produce("orders", 0, "on both replicas");
    cluster.wait_for_isr("orders", 0, &[2, 3]);
}
