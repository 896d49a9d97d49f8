//! Another node as its callers see it: they send a request, and a connection is made when there is none.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::connection::Connection;
use super::{Address, ClientError, Pipeline, Traffic, codec, sasl};
use kavka_io::alarm;
use kavka_protocol::messages::ApiVersionsResponse;
use kavka_protocol::{Request, StrBytes};
use kavka_security::sasl::SaslClient;
use kavka_security::tls::TlsClient;

/// The settings with which this node connects to others.
#[derive(Debug, Clone)]
pub struct Connector {
    pub(super) client_id: StrBytes,
    /// `socket.connection.setup.timeout.ms`
    connect_timeout: Duration,
    /// `socket.connection.setup.timeout.max.ms`
    connect_timeout_max: Duration,
    pub(super) tls: Option<Arc<TlsClient>>,
    pub(super) sasl: Option<Arc<ArcSwap<SaslClient>>>,
    /// If this and `broker_id` are set, a connection to any other broker fails.
    pub(super) cluster_id: Option<StrBytes>,
    pub(super) broker_id: Option<i32>,
    /// Without a size, the system grows the buffer with the traffic.
    pub(super) receive_buffer_bytes: Option<u32>,
    pub(super) traffic: Option<Arc<Traffic>>,
}

impl Connector {
    pub fn new(client_id: impl Into<String>, connect_timeout: Duration) -> Self {
        Self {
            client_id: StrBytes::from_string(client_id.into()),
            connect_timeout,
            connect_timeout_max: connect_timeout,
            sasl: None,
            tls: None,
            cluster_id: None,
            broker_id: None,
            receive_buffer_bytes: None,
            traffic: None,
        }
    }

    pub fn with_client_id(&self, client_id: impl Into<String>) -> Self {
        Self {
            client_id: StrBytes::from_string(client_id.into()),
            ..self.clone()
        }
    }

    /// Lets the time to connect double up to this limit while attempts run out of time (KIP-601).
    pub fn with_connect_timeout_max(self, connect_timeout_max: Duration) -> Self {
        Self {
            connect_timeout_max,
            ..self
        }
    }

    pub fn in_cluster(&self, cluster_id: &str) -> Self {
        Self {
            cluster_id: Some(StrBytes::from_string(cluster_id.to_owned())),
            ..self.clone()
        }
    }

    pub fn to_broker(&self, broker_id: i32) -> Self {
        Self {
            broker_id: Some(broker_id),
            ..self.clone()
        }
    }

    pub fn with_receive_buffer(self, receive_buffer_bytes: Option<u32>) -> Self {
        Self {
            receive_buffer_bytes,
            ..self
        }
    }

    pub fn counting(&self, traffic: Arc<Traffic>) -> Self {
        Self {
            traffic: Some(traffic),
            ..self.clone()
        }
    }

    pub fn with_tls(mut self, tls: Arc<TlsClient>) -> Self {
        self.tls = Some(tls);
        self
    }

    pub fn with_sasl(self, client: Option<SaslClient>) -> Self {
        Self {
            sasl: client.map(|client| Arc::new(ArcSwap::from_pointee(client))),
            ..self
        }
    }

    /// Changes the credentials for the new connections of this connector and of all its clones.
    pub fn replace_sasl(&self, client: SaslClient) {
        if let Some(sasl) = &self.sasl {
            sasl.store(Arc::new(client));
        }
    }

    pub fn peer(&self, address: Address) -> Peer {
        Peer {
            connector: self.clone(),
            address,
            connection: None,
            connect_timeout: self.connect_timeout,
        }
    }
}

/// Each call may be cancelled. A call that is cancelled or fails closes the connection, so that a late
/// response can never be taken for the response to a later request.
#[derive(Debug)]
pub struct Peer {
    connector: Connector,
    address: Address,
    /// Each call moves it out and back, which the box makes cheap.
    connection: Option<Box<Connection>>,
    /// The time that the next attempt to connect may take.
    connect_timeout: Duration,
}

/// A call that has its connection. Its steps return boxed futures, because a plain future would be compiled
/// anew into each of the hundreds of places that send a request.
struct OpenCall {
    connection: Box<Connection>,
    /// The connection that `connection` replaces, because its SASL session is about to end or its host name
    /// has moved.
    ///
    /// The old connection stays open until the new one has carried a request, because a controller suspects a
    /// broker whose last heartbeat came on a connection that has closed.
    _expiring: Option<Box<Connection>>,
    began: Instant,
    timeout: Duration,
}

impl OpenCall {
    fn round_trip(&mut self, request: Bytes) -> BoxFuture<'_, Result<Bytes, ClientError>> {
        Box::pin(async move {
            let time_left = self.timeout.saturating_sub(self.began.elapsed());
            let response = tokio::time::timeout(time_left, self.connection.round_trip(request)).await;
            response.unwrap_or(Err(ClientError::TimedOut))
        })
    }
}

impl Peer {
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Sends the request that `build` makes for the highest version that both nodes know. The timeout
    /// includes the time to connect. `build` must leave the fields that this version lacks at their defaults.
    pub async fn send<R: Request>(
        &mut self,
        timeout: Duration,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        self.send_up_to(i16::MAX, timeout, build).await
    }

    /// Like [`Self::send`], for requests whose version `metadata.version` limits.
    pub async fn send_up_to<R: Request>(
        &mut self,
        max_version: i16,
        timeout: Duration,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, ClientError> {
        let mut call = self.begin_call(timeout).await?;
        let request = call.connection.encode(max_version, build)?;
        let frame = call.round_trip(request.frame).await?;
        let response = codec::decode_response::<R>(frame, request.version, request.correlation_id)?;
        self.connection = Some(call.connection);
        Ok(response)
    }

    /// Like [`Self::send_up_to`], for a caller that sends much the same request again and again. On an open
    /// connection this allocates nothing, because the caller keeps the request and the `buffer` for its
    /// bytes.
    ///
    /// `prepare` gets the version and lends the request. `decode` gets the response's frame, the version, and
    /// the correlation id that the response must have.
    pub async fn send_again<'a, R: Request + 'a, T>(
        &mut self,
        (max_version, timeout): (i16, Duration),
        buffer: &mut BytesMut,
        prepare: impl FnOnce(i16) -> &'a R,
        decode: impl FnOnce(Bytes, i16, i32) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let deadline = Instant::now() + timeout;
        // `begin_call` allocates, so it runs only if a new connection is needed. A connection that needs
        // renewal stays in `self`, from where `begin_call` moves it into `_expiring`.
        let current = self.connection.take_if(|connection| !connection.needs_renewal());
        let (mut connection, _expiring) = match current.filter(|connection| connection.is_usable()) {
            Some(connection) => (connection, None),
            None => {
                let call = self.begin_call(timeout).await?;
                (call.connection, call._expiring)
            }
        };
        let request = connection.encode_in(buffer, max_version, prepare)?;
        let frame = alarm::until(deadline, pin!(connection.round_trip(request.frame))).await;
        let frame = frame.ok_or(ClientError::TimedOut)??;
        let response = decode(frame, request.version, request.correlation_id)?;
        self.connection = Some(connection);
        Ok(response)
    }

    fn begin_call(&mut self, timeout: Duration) -> BoxFuture<'_, Result<OpenCall, ClientError>> {
        Box::pin(async move {
            let began = Instant::now();
            let expiring = self.connection.take_if(|connection| connection.needs_renewal());
            Ok(OpenCall {
                connection: self.take_connection_within(timeout).await?,
                _expiring: expiring,
                began,
                timeout,
            })
        })
    }

    /// Connects and logs in now, unless there is a connection that can carry a request. It makes only one
    /// attempt, even if the node limits the rate of logins.
    pub async fn open(&mut self, timeout: Duration) -> Result<(), ClientError> {
        let connection = tokio::time::timeout(timeout, self.take_connection()).await;
        self.connection = Some(connection.unwrap_or(Err(ClientError::TimedOut))?);
        Ok(())
    }

    /// Makes a new connection on which several requests may be in flight.
    pub async fn into_pipeline(mut self, timeout: Duration) -> Result<Pipeline, ClientError> {
        self.connection = None;
        Ok(Pipeline::new(*self.take_connection_within(timeout).await?))
    }

    /// Returns what the node said that it serves when the present connection was made.
    pub fn api_versions(&self) -> Option<&ApiVersionsResponse> {
        self.connection
            .as_ref()
            .map(|connection| &connection.api_versions)
    }

    /// Makes the next connection try another address of the host first, if it has several.
    pub fn distrust_address(&self) {
        if let Some(connection) = &self.connection {
            connection.distrust_address();
        }
    }

    /// Waits until the other node closes the idle connection. Without a connection it waits for ever.
    pub async fn closed(&mut self) {
        match &self.connection {
            Some(connection) => connection.closed().await,
            None => std::future::pending().await,
        }
        self.connection = None;
    }

    /// Like `take_connection`, but it waits and logs in again while the node limits the rate of logins.
    async fn take_connection_within(&mut self, timeout: Duration) -> Result<Box<Connection>, ClientError> {
        let (began, mut time_left) = (Instant::now(), timeout);
        loop {
            let taken = tokio::time::timeout(time_left, self.take_connection()).await;
            let taken = taken.unwrap_or(Err(ClientError::TimedOut));
            match taken.as_ref().err().and_then(ClientError::login_pause) {
                Some(pause) if began.elapsed() + pause < timeout => tokio::time::sleep(pause).await,
                _ => return taken,
            }
            time_left = timeout.saturating_sub(began.elapsed());
        }
    }

    /// Moves the present connection out if it is usable, and otherwise makes a new one.
    async fn take_connection(&mut self) -> Result<Box<Connection>, ClientError> {
        if let Some(connection) = self.connection.take().filter(|connection| connection.is_usable()) {
            return Ok(connection);
        }
        self.connect().await.map(Box::new)
    }

    fn connect(&mut self) -> BoxFuture<'_, Result<Connection, ClientError>> {
        Box::pin(async move {
            let opened = Connection::open(&self.address, &self.connector, self.connect_timeout).await;
            self.connect_timeout = self.connect_timeout_after(&opened);
            let mut connection = opened?;
            if let Some(client) = &self.connector.sasl {
                connection.renewal =
                    sasl::log_in(&mut connection, &self.address, &client.load_full()).await?;
            }
            // This fails if a broker other than the expected one has answered.
            connection.confirm(&self.connector).await?;
            Ok(connection)
        })
    }

    /// The time to connect doubles after an attempt that has used it up. Any other outcome resets it.
    fn connect_timeout_after(&self, attempt: &Result<Connection, ClientError>) -> Duration {
        let (initial, max) = (self.connector.connect_timeout, self.connector.connect_timeout_max);
        match attempt {
            Err(ClientError::Connect { source, .. }) if source.kind() == std::io::ErrorKind::TimedOut => {
                self.connect_timeout.saturating_mul(2).min(max).max(initial)
            }
            _ => initial,
        }
    }
}

#[cfg(test)]
#[path = "peer_test.rs"]
mod peer_test;
