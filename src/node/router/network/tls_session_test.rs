//! The peer in these tests is rustls with its own record layer. With KAVKA_EXPECT_KTLS they insist on kTLS.

use std::io::{self, Read, Write};
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rustls::crypto::aws_lc_rs::ALL_CIPHER_SUITES;
use rustls::{ClientConnection, StreamOwned};
use tokio::task::{JoinHandle, spawn_blocking};

use crate::sendfile::write_frame;
use kavka_api::{ResponseFrame, ResponsePart};
use kavka_client::{Address, Connector};
use kavka_config::KafkaConfig;
use kavka_io::disk::{Disk, FileSlice, OpenMode, SystemDisk};
use kavka_protocol::messages::MetadataRequest;
use kavka_security::Socket;
use kavka_security::tls::ListenerTls;
use kavka_security::tls::session::{IN_PLACE_FROM, TLS13_KEY_BYTES_MAX};
use kavka_security::tls::test_certificates::issue;

const PATIENCE: Duration = Duration::from_secs(60);
const FILE_BYTES: usize = 1_200_000;

type RustlsPeer = StreamOwned<ClientConnection, std::net::TcpStream>;

fn listener_with(suite: &str) -> ListenerTls {
    let identity = issue("localhost", None, |_| {});
    let config = KafkaConfig::development_with(&[
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.key", &identity.key.serialize_pem()),
        ("ssl.keystore.certificate.chain", &identity.certificate.pem()),
        ("ssl.truststore.type", "PEM"),
        ("ssl.truststore.certificates", &identity.certificate.pem()),
        ("ssl.client.auth", "required"),
        ("ssl.cipher.suites", suite),
    ]);
    let listener = ListenerTls::new(&config.unwrap(), "SSL").unwrap();
    listener.check_started().unwrap();
    listener
}

fn suites() -> impl Iterator<Item = String> {
    let names = ALL_CIPHER_SUITES
        .iter()
        .map(|suite| suite.suite().as_str().unwrap().replace("TLS13", "TLS"));
    names.filter(|name| !name.contains("RSA"))
}

async fn connected(suite: &str, peer: impl FnOnce(RustlsPeer) + Send + 'static) -> (Socket, JoinHandle<()>) {
    let tls = listener_with(suite);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let tcp = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    tcp.set_read_timeout(Some(PATIENCE)).unwrap();
    let client = ClientConnection::new(tls.client().config(), "localhost".try_into().unwrap()).unwrap();
    let peer = spawn_blocking(move || peer(StreamOwned::new(client, tcp)));
    let mut socket = Socket::from(listener.accept().await.unwrap().0);
    // A small buffer makes writes stop in the middle of records.
    socket2::SockRef::from(socket.tcp())
        .set_send_buffer_size(100_000)
        .unwrap();
    assert_eq!(
        tls.accept(&mut socket).await.unwrap().to_string(),
        "User:CN=localhost"
    );
    (socket, peer)
}

fn content() -> Vec<u8> {
    let mut bytes = vec![0; FILE_BYTES];
    fastrand::Rng::with_seed(1).fill(&mut bytes);
    bytes
}

fn expect(peer: &mut RustlsPeer, expected: &[u8]) {
    let mut received = vec![0; expected.len()];
    peer.read_exact(&mut received).unwrap();
    assert!(received == expected);
}

/// Sends all of `content`, the most of it from a file.
async fn send_fetch_response(socket: &Socket) {
    let (directory, content) = (tempfile::tempdir().unwrap(), Bytes::from(content()));
    let file = SystemDisk::new()
        .open(&directory.path().join("f"), OpenMode::Create)
        .unwrap();
    file.write_all_at(&content, 0).unwrap();
    let mut frame = ResponseFrame::default();
    frame.parts.extend([
        ResponsePart::Bytes(content.slice(..70)),
        ResponsePart::File(FileSlice {
            file,
            position: 70,
            length: FILE_BYTES - 73,
            guard: Default::default(),
        }),
        ResponsePart::Bytes(content.slice(FILE_BYTES - 3..)),
        ResponsePart::Bytes(Bytes::new()),
    ]);
    write_frame(socket, frame, &AtomicU64::new(0)).await.unwrap();
    let expects_kernel = std::env::var_os("KAVKA_EXPECT_KTLS").is_some();
    assert!(!expects_kernel || socket.session().unwrap().is_encrypted_by_kernel());
}

async fn read_byte(socket: &mut Socket) {
    assert_eq!(socket.read_buf(&mut BytesMut::with_capacity(1)).await.unwrap(), 1);
}

#[tokio::test]
async fn writes_of_any_size_arrive_by_reads_of_any_size() {
    for suite in suites() {
        let (socket, peer) = connected(&suite, |mut peer| {
            let (content, mut random) = (content(), fastrand::Rng::with_seed(2));
            let mut rest = &content[..];
            while !rest.is_empty() {
                let largest = [50, 20_000, 200_000][random.usize(..3)];
                let length = random.usize(1..largest).min(rest.len());
                peer.write_all(rest.split_off(..length).unwrap()).unwrap();
                // TLS 1.2 has no key updates.
                let _ = peer.conn.refresh_traffic_keys();
            }
            peer.flush().unwrap();
        })
        .await;
        let (mut received, mut random) = (
            BytesMut::with_capacity(2 * FILE_BYTES),
            fastrand::Rng::with_seed(3),
        );
        loop {
            socket.readable().await.unwrap();
            let limit = [1, 4096, IN_PLACE_FROM, 300_000][random.usize(..4)];
            match socket.try_read_buf(&mut received, limit) {
                Ok(0) => break,
                Ok(count) => assert!(count <= limit),
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
            }
        }
        peer.await.unwrap();
        assert!(received == content(), "{suite}");
        assert_eq!(socket.session().unwrap().buffer_capacity(), 0);
    }
}

#[tokio::test]
async fn file_arrives_between_other_messages_and_before_close_notify() {
    for suite in suites() {
        let (mut socket, peer) = connected(&suite, |mut peer| {
            expect(&mut peer, b"before");
            expect(&mut peer, &content());
            peer.write_all(b"?").unwrap();
            expect(&mut peer, b"after");
            // Without close_notify, this would be an error.
            assert_eq!(peer.read(&mut [0]).unwrap(), 0);
        })
        .await;
        socket.write_all_buf(&mut &b"before"[..]).await.unwrap();
        send_fetch_response(&socket).await;
        read_byte(&mut socket).await;
        socket.write_all_buf(&mut &b"after"[..]).await.unwrap();
        drop(socket);
        peer.await.unwrap();
    }
}

#[tokio::test]
async fn key_is_replaced_when_it_is_used_up_and_when_the_peer_asks() {
    let (sender, last_bytes) = std::sync::mpsc::channel();
    let (mut socket, peer) = connected("", move |mut peer| {
        expect(&mut peer, &content());
        peer.conn.refresh_traffic_keys().unwrap();
        peer.write_all(b"?").unwrap();
        let mut rest = Vec::new();
        let end = peer.read_to_end(&mut rest).map_err(|error| error.kind());
        sender.send((rest, end)).unwrap();
    })
    .await;
    let key_of = |socket: &Socket| socket.session().unwrap().write_secret();
    let first = key_of(&socket);
    socket.session().unwrap().set_written_bytes(TLS13_KEY_BYTES_MAX);
    send_fetch_response(&socket).await;
    let second = key_of(&socket);
    assert_ne!(first, second);
    read_byte(&mut socket).await;
    let expected = if socket.write_all_buf(&mut &b"after"[..]).await.is_ok() {
        assert_ne!(key_of(&socket), second);
        (b"after".to_vec(), Ok(5))
    } else {
        // An older kernel cannot replace its key, and must send nothing more with the old one.
        assert!(socket.session().unwrap().is_encrypted_by_kernel());
        (Vec::new(), Err(io::ErrorKind::UnexpectedEof))
    };
    drop(socket);
    peer.await.unwrap();
    assert_eq!(last_bytes.recv().unwrap(), expected);
}

#[tokio::test]
async fn connection_of_tls12_ends_at_the_limit_of_its_suite() {
    for (cipher, ends) in [("AES_128_GCM", true), ("CHACHA20_POLY1305", false)] {
        let suite = format!("TLS_ECDHE_ECDSA_WITH_{cipher}_SHA256");
        let (mut socket, peer) = connected(&suite, |mut peer| {
            expect(&mut peer, b"last");
            let _ = peer.read_to_end(&mut Vec::new());
        })
        .await;
        socket.session().unwrap().set_written_bytes((1 << 38) - 40);
        socket.write_all_buf(&mut &b"last"[..]).await.unwrap();
        assert_eq!(socket.write_all_buf(&mut &b"more"[..]).await.is_err(), ends);
        drop(socket);
        peer.await.unwrap();
    }
}

#[tokio::test]
async fn node_that_breaks_a_handshake_off_is_not_taken_for_gone() {
    let tls = listener_with("");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Address::new("localhost", listener.local_addr().unwrap().port());
    let mut peer = Connector::new("test", PATIENCE)
        .with_tls(tls.client())
        .peer(address);
    for closes_at_once in [true, false] {
        let serve = async {
            let mut socket = Socket::from(listener.accept().await.unwrap().0);
            assert!(closes_at_once || tls.accept(&mut socket).await.is_ok());
        };
        let (sent, ()) = tokio::join!(peer.send(PATIENCE, |_| MetadataRequest::default()), serve);
        let error = sent.unwrap_err();
        assert!(!error.is_peer_gone() && error.is_retriable(), "{error}");
    }
}

#[tokio::test]
async fn socket_that_stays_readable_lets_other_tasks_run() {
    let (mut socket, peer) = connected("", |mut peer| peer.write_all(b"ab").unwrap()).await;
    read_byte(&mut socket).await;
    let other = tokio::spawn(async {});
    for _ in 0..10_000 {
        socket.readable().await.unwrap();
    }
    assert!(other.is_finished());
    peer.await.unwrap();
}
