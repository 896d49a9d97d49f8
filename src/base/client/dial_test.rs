use std::sync::mpsc::{Sender, channel};

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket};

use super::*;

const PATIENCE: Duration = Duration::from_secs(10);

/// Each look-up waits for the next answer: the last bytes of loopback addresses, or none for a failure.
fn name_with_server() -> (Arc<HostName>, Sender<&'static [u8]>) {
    let (server, answers) = channel::<&'static [u8]>();
    let answers = Mutex::new(answers);
    let look_up = move |_: &str| match answers.lock().recv() {
        Ok([]) | Err(_) => Err(io::Error::other("no such name")),
        Ok(hosts) => Ok(hosts.iter().map(|host| address(*host, 0)).collect()),
    };
    (HostName::new("broker", Arc::new(look_up)), server)
}

fn address(host: u8, port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, host], port))
}

/// Listens on 127.0.0.2 and 127.0.0.3. The first of them holds only one connection that nobody has accepted.
async fn two_hosts() -> ([TcpListener; 2], u16) {
    loop {
        let first = TcpSocket::new_v4().unwrap();
        first.bind(address(2, 0)).unwrap();
        let port = first.local_addr().unwrap().port();
        if let Ok(second) = TcpListener::bind(address(3, port)).await {
            return ([first.listen(0).unwrap(), second], port);
        }
    }
}

/// Makes a listener of [`two_hosts`] drop all further attempts, as a machine that is switched off does.
async fn silence(listener: &TcpListener) -> TcpStream {
    TcpStream::connect(listener.local_addr().unwrap()).await.unwrap()
}

async fn reach(name: &Arc<HostName>, port: u16) -> DialedName {
    let dialed = tokio::time::timeout(PATIENCE, dial_name(name.clone(), port, None)).await;
    dialed.unwrap().unwrap().1
}

#[tokio::test]
async fn last_answer_serves_while_the_name_server_fails_or_is_silent() {
    let ((name, server), (_hosts, port)) = (name_with_server(), two_hosts().await);
    server.send(&[]).unwrap();
    let error = dial_name(name.clone(), port, None).await.unwrap_err();
    assert_eq!(error.to_string(), "no such name");
    server.send(&[3]).unwrap();
    server.send(&[]).unwrap();
    for _ in 0..4 {
        assert_eq!(reach(&name, port).await.address, address(3, 0));
    }
}

#[tokio::test]
async fn answer_that_comes_too_late_for_one_attempt_serves_the_next() {
    let ((name, server), (_hosts, port)) = (name_with_server(), two_hosts().await);
    let first = tokio::time::timeout(Duration::from_millis(1), dial_name(name.clone(), port, None));
    assert!(first.await.is_err());
    server.send(&[3]).unwrap();
    reach(&name, port).await;
}

#[tokio::test]
async fn address_that_is_silent_or_refuses_is_passed_over() {
    let ((name, server), (hosts, port)) = (name_with_server(), two_hosts().await);
    let _waiting = silence(&hosts[0]).await;
    server.send(&[2, 3]).unwrap();
    assert_eq!(reach(&name, port).await.address, address(3, 0));
    let [first, _second] = hosts;
    drop(first);
    assert_eq!(reach(&name, port).await.address, address(3, 0));
}

#[tokio::test]
async fn addresses_take_turns_until_the_right_node_has_answered() {
    let ((name, server), (hosts, port)) = (name_with_server(), two_hosts().await);
    for expected in [2, 3, 2] {
        server.send(&[2, 3]).unwrap();
        assert_eq!(reach(&name, port).await.address, address(expected, 0));
        hosts[usize::from(expected) - 2].accept().await.unwrap();
    }
    reach(&name, port).await.confirm();
    let dialed = reach(&name, port).await;
    assert_eq!(dialed.address, address(3, 0));
    dialed.confirm();
    dialed.distrust();
    assert_eq!(reach(&name, port).await.address, address(2, 0));
}

#[tokio::test]
async fn new_address_is_found_while_the_old_one_is_silent_and_ends_its_connections() {
    let ((name, server), (_hosts, port)) = (name_with_server(), two_hosts().await);
    server.send(&[2]).unwrap();
    // This connection is never accepted, so it silences its listener.
    let (_stream, old) = dial_name(name.clone(), port, None).await.unwrap();
    assert!(!old.has_moved());
    server.send(&[2]).unwrap();
    server.send(&[3]).unwrap();
    let new = reach(&name, port).await;
    assert_eq!(new.address, address(3, 0));
    assert!(old.has_moved() && !new.has_moved());
}

#[tokio::test]
async fn address_of_a_name_that_is_gone_is_not_current() {
    let ((name, server), (_hosts, port)) = (name_with_server(), two_hosts().await);
    server.send(&[3]).unwrap();
    reach(&name, port).await.check_is_current().unwrap();
    drop(server);
    let has_failed = async { while reach(&name, port).await.check_is_current().is_ok() {} };
    tokio::time::timeout(PATIENCE, has_failed).await.unwrap();
}

#[tokio::test]
async fn receive_buffer_has_the_size_that_was_asked_for() {
    let listener = TcpListener::bind(address(1, 0)).await.unwrap();
    let address = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
    let (stream, _) = dial(&address, Some(20_000)).await.unwrap();
    // Linux doubles the size for its own bookkeeping.
    let size = socket2::SockRef::from(&stream).recv_buffer_size().unwrap();
    assert!([20_000, 40_000].contains(&size), "{size}");
}
