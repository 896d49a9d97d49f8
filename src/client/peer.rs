//! Another node as its callers see it: they send a request, and a connection is made when there is none.

use std::time::Duration;

use super::connection::Connection;
use super::{Address, ClientError};
use crate::protocol::messages::ApiVersionsResponse;
use crate::protocol::{Request, StrBytes};

/// The settings with which this node connects to others.
#[derive(Debug, Clone)]
pub struct Connector {
    client_id: StrBytes,
    /// `socket.connection.setup.timeout.ms`
    connect_timeout: Duration,
}

impl Connector {
    pub fn new(client_id: impl Into<String>, connect_timeout: Duration) -> Self {
        Self {
            client_id: StrBytes::from_string(client_id.into()),
            connect_timeout,
        }
    }

    pub fn with_client_id(&self, client_id: impl Into<String>) -> Self {
        Self::new(client_id, self.connect_timeout)
    }

    pub fn peer(&self, address: Address) -> Peer {
        Peer {
            connector: self.clone(),
            address,
            connection: None,
        }
    }
}

/// Each call may be cancelled. A call that is cancelled or fails closes the connection, so that a late
/// response can never be taken for the response to a later request.
#[derive(Debug)]
pub struct Peer {
    connector: Connector,
    address: Address,
    connection: Option<Connection>,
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
        let attempt = async {
            let mut connection = self.take_connection().await?;
            let response = connection.send(max_version, build).await?;
            self.connection = Some(connection);
            Ok(response)
        };
        tokio::time::timeout(timeout, attempt)
            .await
            .unwrap_or(Err(ClientError::TimedOut))
    }

    /// Returns what the node said that it serves when the present connection was made.
    pub fn api_versions(&self) -> Option<&ApiVersionsResponse> {
        self.connection
            .as_ref()
            .map(|connection| &connection.api_versions)
    }

    /// Waits until the other node closes the idle connection. Without a connection it waits for ever.
    pub async fn closed(&mut self) {
        match &self.connection {
            Some(connection) => connection.closed().await,
            None => std::future::pending().await,
        }
        self.connection = None;
    }

    async fn take_connection(&mut self) -> Result<Connection, ClientError> {
        if let Some(connection) = self.connection.take().filter(Connection::is_usable) {
            return Ok(connection);
        }
        let Connector {
            client_id,
            connect_timeout,
        } = &self.connector;
        Box::pin(Connection::open(
            &self.address,
            client_id.clone(),
            *connect_timeout,
        ))
        .await
    }
}

#[cfg(test)]
#[path = "peer_test.rs"]
mod peer_test;
