//! One socket to another node, with the API versions that the other node serves.
//!
//! After an error or a cancelled call the stream may stand in the middle of a frame, so the owner must drop
//! the connection. The exception is a cancelled `read_frame`, which can be repeated.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::time::Instant;

use super::dial::{DialedName, dial};
use super::error::OtherProtocol;
use super::stream::Stream;
use super::{Address, ClientError, Connector, Traffic, codec};
use kavka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use kavka_protocol::{ApiKey, ErrorCode, Request, StrBytes};
use kavka_security::Socket;
use kavka_security::tls::HandshakeError;

const SIZE_PREFIX_BYTES: usize = 4;
/// Most responses arrive with one read of this size.
const READ_BYTES_MIN: usize = 4096;
/// A size prefix makes the buffer grow by at most this much before the bytes have really arrived.
const READ_BYTES_MAX: usize = 16 << 20;
/// Version 4 (Kafka 3.9) is the first that lists features whose lowest level is 0. Older nodes get version 3,
/// and those before Kafka 2.4 version 2.
const API_VERSIONS_VERSIONS: [i16; 3] = [4, 3, 2];
/// From this version on, the request can name the cluster and the broker that the client expects (KIP-1242).
const FIRST_API_VERSIONS_VERSION_WITH_IDS: i16 = 5;

#[derive(Debug)]
pub(super) struct Connection {
    address: Address,
    client_id: StrBytes,
    stream: Stream,
    /// The host name by which the node was reached, which is watched in case it moves to another address. It
    /// is `None` for a numeric address, and once the node has confirmed its cluster id and broker id.
    dialed: Option<DialedName>,
    /// The bytes that have arrived and are not yet returned as a frame. Responses are slices of this buffer,
    /// so its memory is used again once the caller has dropped the previous one.
    received: BytesMut,
    correlation_id: i32,
    traffic: Option<Arc<Traffic>>,
    pub(super) api_versions: ApiVersionsResponse,
    /// From this time on, the SASL session is too near its end for a new request.
    pub(super) renewal: Option<Instant>,
}

/// The response must be decoded with the same version and correlation id.
pub(super) struct EncodedRequest {
    pub(super) frame: Bytes,
    pub(super) version: i16,
    pub(super) correlation_id: i32,
}

impl Connection {
    pub(super) async fn open(
        address: &Address,
        connector: &Connector,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        // `Stream::open` takes a future that yields only the socket, so `connect` leaves the name here.
        let mut dialed = None;
        let opening = Stream::open(address, connect(address, connector, &mut dialed));
        let stream = tokio::time::timeout(timeout, opening)
            .await
            .map_err(|elapsed| ClientError::connect(address, elapsed.into()))??;
        let mut connection = Self {
            address: address.clone(),
            client_id: connector.client_id.clone(),
            stream,
            dialed,
            received: BytesMut::new(),
            correlation_id: 0,
            traffic: connector.traffic.clone(),
            api_versions: ApiVersionsResponse::default(),
            renewal: None,
        };
        connection.api_versions = match connection.ask_for_api_versions().await {
            // With TLS 1.3, a client learns only now that its certificate was refused.
            Err(ClientError::Disconnected { address, source }) if connection.stream.is_tls() => {
                let is_refusal = source.kind() == io::ErrorKind::InvalidData;
                return Err(handshake_failed(&address, source, is_refusal));
            }
            Err(ClientError::OtherProtocol { address, protocol }) if connection.stream.is_tls() => {
                return Err(handshake_failed(&address, protocol, false));
            }
            result => result?,
        };
        Ok(connection)
    }

    async fn ask_for_api_versions(&mut self) -> Result<ApiVersionsResponse, ClientError> {
        let request = codec::api_versions_request();
        let correlation_id = 0;
        for version in API_VERSIONS_VERSIONS {
            let frame =
                codec::encode_request(&request, version, correlation_id, Some(self.client_id.clone()))?;
            self.write_frame(frame).await?;
            // If the port speaks another protocol, its first bytes must not be taken for a frame's size.
            self.receive(SIZE_PREFIX_BYTES).await?;
            if let Some(protocol) = OtherProtocol::of_first_answer(&self.received) {
                let address = self.address.clone();
                return Err(ClientError::OtherProtocol { address, protocol });
            }
            let response = self.read_frame().await?;
            if !refuses_version(&response) {
                return codec::decode_response::<ApiVersionsRequest>(response, version, correlation_id);
            }
        }
        Err(ClientError::UnsupportedVersion { api: "ApiVersions" })
    }

    /// Completes a new connection. It fails if a broker other than the expected one has got the address
    /// (KIP-1242). This must follow the login, because a broker checks no ids before it.
    pub(super) async fn confirm(&mut self, connector: &Connector) -> Result<(), ClientError> {
        let has_right_ids = self.ask_whether_ids_are_right(connector).await?;
        // A host name may have several addresses, and the next connection tries this one first.
        if let Some(dialed) = &self.dialed {
            dialed.confirm();
        }
        // The expected broker answers here, so the name needs no more watching.
        if has_right_ids {
            self.dialed = None;
        }
        Ok(())
    }

    /// Returns true if the other node confirms the connector's cluster id and broker id, and fails if it
    /// denies them. Returns false if that stays open, as when the connector lacks an id or the node is older.
    async fn ask_whether_ids_are_right(&mut self, connector: &Connector) -> Result<bool, ClientError> {
        let (Some(cluster_id), Some(node_id)) = (&connector.cluster_id, connector.broker_id) else {
            return Ok(false);
        };
        let checks_ids = self.api_versions.api_keys.iter().any(|api| {
            api.api_key == ApiKey::ApiVersions.code()
                && api.max_version >= FIRST_API_VERSIONS_VERSION_WITH_IDS
        });
        if !checks_ids {
            return Ok(false);
        }
        let mut request = codec::api_versions_request();
        request.cluster_id = Some(cluster_id.clone());
        request.node_id = node_id;
        let code = ErrorCode::from_code(self.send(i16::MAX, |_| request).await?.error_code);
        if code == ErrorCode::RebootstrapRequired {
            let source = io::Error::other(format!("another node than broker {node_id} answers there"));
            return Err(ClientError::connect(&self.address, source));
        }
        Ok(!code.is_error())
    }

    /// Makes the next connection to this host name try the present address last.
    pub(super) fn distrust_address(&self) {
        if let Some(dialed) = &self.dialed {
            dialed.distrust();
        }
    }

    /// `build` gets the highest version up to `max_version` that both sides know.
    pub(super) async fn send<R: Request>(
        &mut self,
        max_version: i16,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let request = self.encode(max_version, build)?;
        codec::decode_response::<R>(
            self.round_trip(request.frame).await?,
            request.version,
            request.correlation_id,
        )
    }

    /// Makes the next request of this connection.
    pub(super) fn encode<R: Request>(
        &mut self,
        max_version: i16,
        build: impl FnOnce(i16) -> R,
    ) -> Result<EncodedRequest, ClientError> {
        let version = self.begin_request(R::KEY, max_version)?;
        let client_id = Some(self.client_id.clone());
        Ok(EncodedRequest {
            frame: codec::encode_request(&build(version), version, self.correlation_id, client_id)?,
            version,
            correlation_id: self.correlation_id,
        })
    }

    /// Like `encode`, but writes into `buffer`, whose memory is used again if its last frame was dropped.
    pub(super) fn encode_in<'a, R: Request + 'a>(
        &mut self,
        buffer: &mut BytesMut,
        max_version: i16,
        prepare: impl FnOnce(i16) -> &'a R,
    ) -> Result<EncodedRequest, ClientError> {
        let version = self.begin_request(R::KEY, max_version)?;
        buffer.clear();
        buffer.reserve(codec::FRAME_START_BYTES);
        let client_id = Some(self.client_id.clone());
        codec::encode_into(buffer, prepare(version), version, self.correlation_id, client_id)?;
        Ok(EncodedRequest {
            frame: buffer.split().freeze(),
            version,
            correlation_id: self.correlation_id,
        })
    }

    /// Takes the next correlation id, and returns the version.
    fn begin_request(&mut self, key: i16, max_version: i16) -> Result<i16, ClientError> {
        self.correlation_id = self.correlation_id.checked_add(1).unwrap_or(0);
        codec::choose_version(key, max_version, &self.api_versions.api_keys)
    }

    pub(super) async fn round_trip(&mut self, request: Bytes) -> Result<Bytes, ClientError> {
        self.write_frame(request).await?;
        self.read_frame().await
    }

    pub(super) async fn write_frame(&mut self, request: Bytes) -> Result<(), ClientError> {
        let size = i32::try_from(request.len())
            .map_err(ClientError::invalid_request)?
            .to_be_bytes();
        if let Some(traffic) = &self.traffic {
            traffic.outgoing.add(SIZE_PREFIX_BYTES + request.len());
        }
        let written = self
            .stream
            .write_all_buf(&mut Buf::chain(&size[..], request))
            .await;
        written.map_err(|source| self.disconnected(source))
    }

    /// Nothing leaves the buffer before the whole frame has arrived, so a cancelled call can be repeated.
    pub(super) async fn read_frame(&mut self) -> Result<Bytes, ClientError> {
        self.receive(SIZE_PREFIX_BYTES).await?;
        let size = usize::try_from((&self.received[..]).get_i32())
            .map_err(|_| ClientError::invalid_response("its size is negative"))?;
        self.receive(SIZE_PREFIX_BYTES + size).await?;
        if let Some(traffic) = &self.traffic {
            traffic.incoming.add(SIZE_PREFIX_BYTES + size);
        }
        self.received.advance(SIZE_PREFIX_BYTES);
        Ok(self.received.split_to(size).freeze())
    }

    /// Reads until the buffer holds at least `size` bytes.
    async fn receive(&mut self, size: usize) -> Result<(), ClientError> {
        while self.received.len() < size {
            // An empty buffer is rewound, so that a large response does not have to be moved later.
            if self.received.is_empty() {
                // `BytesMut` returns to the start of its memory only if it is asked for more room than is
                // left behind its position.
                let more_than_is_left = self.received.capacity() + 1;
                let _ = self.received.try_reclaim(more_than_is_left);
                self.received.reserve(READ_BYTES_MIN);
            }
            self.received
                .reserve((size - self.received.len()).min(READ_BYTES_MAX));
            match self.stream.read_buf(&mut self.received).await {
                Ok(0) => return Err(self.disconnected(io::ErrorKind::UnexpectedEof.into())),
                Ok(_) => {}
                Err(source) => return Err(self.disconnected(source)),
            }
        }
        Ok(())
    }

    /// False if the other node has closed this idle connection or has sent bytes that nobody asked for.
    pub(super) fn is_usable(&self) -> bool {
        self.stream
            .try_read(&mut [0])
            .is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// Waits until this idle connection is no longer usable.
    pub(super) async fn closed(&self) {
        while self.stream.readable().await.is_ok() && self.is_usable() {}
    }

    /// True if the SASL session is about to end, or if the host name now leads to another address.
    /// Controllers and older brokers do not check ids, so with them a moved name is the only sign that this
    /// connection may have reached the wrong node.
    pub(super) fn needs_renewal(&self) -> bool {
        self.is_session_ending() || self.dialed.as_ref().is_some_and(DialedName::has_moved)
    }

    fn is_session_ending(&self) -> bool {
        self.renewal.is_some_and(|renewal| renewal <= Instant::now())
    }

    fn disconnected(&self, mut source: io::Error) -> ClientError {
        // A node that reads a request only after the session has ended closes the connection, but is alive.
        // So the error loses its kind, from which callers would conclude that the node is gone.
        if self.is_session_ending() {
            source = io::Error::other(format!("{source}; the SASL session may have expired"));
        }
        ClientError::Disconnected {
            address: self.address.clone(),
            source,
        }
    }
}

/// True if a response to ApiVersions has the error UNSUPPORTED_VERSION. Such a response is encoded in version
/// 0 (KIP-511), so it is not decoded. In each version, the error code follows the four bytes of the
/// correlation id.
fn refuses_version(response: &[u8]) -> bool {
    response.get(4..6) == Some(&ErrorCode::UnsupportedVersion.code().to_be_bytes())
}

fn handshake_failed(address: &Address, error: impl ToString, is_refusal: bool) -> ClientError {
    ClientError::HandshakeFailed {
        address: address.clone(),
        reason: error.to_string(),
        is_refusal,
    }
}

async fn connect(
    address: &Address,
    connector: &Connector,
    dialed: &mut Option<DialedName>,
) -> Result<Socket, ClientError> {
    let failed = |source| ClientError::connect(address, source);
    let dialing = dial(address, connector.receive_buffer_bytes);
    let (stream, name) = dialing.await.map_err(failed)?;
    *dialed = name;
    // With SASL and without TLS, the credentials go to whoever has this address now. So the address must
    // still be that of the host name.
    let sends_credentials_openly = connector.sasl.is_some() && connector.tls.is_none();
    if sends_credentials_openly && let Some(name) = dialed.as_ref() {
        name.check_is_current().map_err(failed)?;
    }
    let mut socket = Socket::from(stream);
    if let Some(tls) = &connector.tls {
        Box::pin(tls.connect(&mut socket, &address.host))
            .await
            .map_err(|error| {
                let is_refusal = !matches!(error, HandshakeError::Io(_) | HandshakeError::TimedOut);
                handshake_failed(address, error, is_refusal)
            })?;
    }
    Ok(socket)
}
