use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{ControllerChannel, ControllerNode};
use kavka_protocol::messages::api_versions_response::ApiVersion;
use kavka_protocol::messages::{ListGroupsRequest, ListGroupsResponse, MetadataRequest};
use kavka_protocol::{ApiKey, Encodable, ErrorCode};

const PATIENCE: Duration = Duration::from_secs(30);

async fn listen() -> (TcpListener, Peer) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = Address::new("127.0.0.1", listener.local_addr().unwrap().port());
    (listener, Connector::new("test", PATIENCE).peer(address))
}

fn encoded(message: &impl Encodable, version: i16) -> Bytes {
    let mut body = BytesMut::new();
    message.encode(&mut body, version).unwrap();
    body.freeze()
}

/// Returns the version and the correlation id of the next request.
async fn read_request(stream: &mut TcpStream) -> (i16, i32) {
    let mut frame = vec![0; stream.read_u32().await.unwrap() as usize];
    stream.read_exact(&mut frame).await.unwrap();
    let mut header = &frame[2..];
    (header.get_i16(), header.get_i32())
}

/// Answers the next request with `body` and returns the version of the request.
async fn respond(stream: &mut TcpStream, body: &[u8]) -> i16 {
    let (version, correlation_id) = read_request(stream).await;
    let mut frame = Vec::new();
    frame.put_u32(body.len() as u32 + 4);
    frame.put_i32(correlation_id);
    frame.put_slice(body);
    stream.write_all(&frame).await.unwrap();
    version
}

/// Accepts a connection as an old node that serves ApiVersions up to 3 and ListGroups up to 2.
async fn accept(listener: &TcpListener) -> TcpStream {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut response = ApiVersionsResponse::default();
    response.error_code = ErrorCode::UnsupportedVersion.code();
    respond(&mut stream, &encoded(&response, 0)).await;
    let mut api = ApiVersion::default();
    (api.api_key, api.max_version) = (ApiKey::ListGroups.code(), 2);
    (response.error_code, response.api_keys) = (0, vec![api]);
    assert_eq!(respond(&mut stream, &encoded(&response, 3)).await, 3);
    stream
}

async fn list_groups(peer: &mut Peer) -> Result<ListGroupsResponse, ClientError> {
    peer.send(PATIENCE, |_| ListGroupsRequest::default()).await
}

/// Runs one request over a new connection and returns the other end of the connection.
async fn succeed(listener: &TcpListener, peer: &mut Peer) -> TcpStream {
    let server = async {
        let mut stream = accept(listener).await;
        assert_eq!(
            respond(&mut stream, &encoded(&ListGroupsResponse::default(), 2)).await,
            2
        );
        stream
    };
    let (response, stream) = tokio::join!(list_groups(peer), server);
    response.unwrap();
    stream
}

#[tokio::test]
async fn api_that_the_other_node_lacks_is_not_sent() {
    let (listener, mut peer) = listen().await;
    let _stream = succeed(&listener, &mut peer).await;
    let error = peer
        .send(PATIENCE, |_| MetadataRequest::default())
        .await
        .unwrap_err();
    assert!(matches!(
        error,
        ClientError::UnsupportedVersion { api: "Metadata" }
    ));
}

#[tokio::test]
async fn cancelled_request_closes_its_connection() {
    let (listener, mut peer) = listen().await;
    let mut stream = succeed(&listener, &mut peer).await;
    tokio::select! {
        response = list_groups(&mut peer) => panic!("nobody answered, but got {response:?}"),
        _ = read_request(&mut stream) => {}
    }
    assert!(stream.read_u8().await.is_err());
    succeed(&listener, &mut peer).await;
}

#[tokio::test]
async fn node_that_died_is_reported_as_gone() {
    let (listener, mut peer) = listen().await;
    drop(succeed(&listener, &mut peer).await);
    peer.closed().await;
    let (response, ()) = tokio::join!(list_groups(&mut peer), async { drop(accept(&listener).await) });
    assert!(response.unwrap_err().is_peer_gone());
}

#[tokio::test]
async fn array_length_beyond_the_response_is_refused() {
    let (listener, mut peer) = listen().await;
    let mut stream = succeed(&listener, &mut peer).await;
    let two_billion_groups = [0, 0, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff];
    let (response, _) = tokio::join!(list_groups(&mut peer), respond(&mut stream, &two_billion_groups));
    assert!(matches!(response, Err(ClientError::InvalidResponse { .. })));
}

#[tokio::test]
async fn silence_of_the_controller_counts_from_its_last_response_on_any_channel() {
    let (listener, peer) = listen().await;
    let address = Some(peer.address().clone());
    let active = tokio::sync::watch::Sender::new(Some(ControllerNode { id: 2, address }));
    let channel = ControllerChannel::new(1, Connector::new("test", PATIENCE), active.subscribe());
    let other = channel.with_own_connection();
    let send = || other.send(PATIENCE, |_| ListGroupsRequest::default());
    let body = encoded(&ListGroupsResponse::default(), 2);
    let (response, _) = tokio::join!(send(), async {
        respond(&mut accept(&listener).await, &body).await
    });
    response.unwrap();
    assert!(channel.silence() < PATIENCE);

    tokio::time::pause();
    active.send_replace(None);
    assert!(send().await.is_err());
    assert!(channel.silence() >= PATIENCE);
}

#[tokio::test]
async fn time_to_connect_doubles_while_the_host_is_silent() {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let local = socket.local_addr().unwrap();
    // The listener holds one connection that nobody has accepted, and drops all further attempts.
    let listener = socket.listen(0).unwrap();
    let _waiting = TcpStream::connect(local).await.unwrap();
    let ms = Duration::from_millis;
    let connector = Connector::new("test", ms(10)).with_connect_timeout_max(ms(50));
    let mut peer = connector.peer(Address::new("127.0.0.1", local.port()));
    for expected_ms in [10, 20, 40, 50, 50] {
        assert_eq!(peer.connect_timeout, ms(expected_ms));
        let began = std::time::Instant::now();
        assert!(list_groups(&mut peer).await.is_err());
        assert!(began.elapsed() >= ms(expected_ms));
    }
    drop(listener);
    peer.connect_timeout = PATIENCE;
    assert!(list_groups(&mut peer).await.is_err());
    assert_eq!(peer.connect_timeout, ms(10));
}
