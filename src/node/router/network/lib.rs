//! Accepts connections, reads their frames and writes the answers in order. It does not decode requests.
//!
//! ```text
//! socket_server       binds listeners and runs an accept loop for each
//!   accept_limits     limits new connections, and those of one listener (changed by `connection_limits`)
//!   connection_quota  limits connections and request memory (with `descriptors`, `memory`, `host_overrides`)
//!   connection        one task for each connection: frame -> handler -> answer
//!     tls_handshake   comes first on a listener with TLS
//!     login           authenticates the client by SASL
//!     frame           reads a request (with `buffer_pool`)
//!     peer_watch      ends a request that waits when its peer closes the connection
//!     pending         keeps the answers in order, and limits the requests that wait for replicas
//!     sendfile        writes a response (with `cold_read`)
//! ```
//!
//! An invalid frame, or an error of its handler, closes that connection and no other.
//!
//! The inter-broker listener and its connections are *protected* if the broker has other listeners too.

mod accept_limits;
mod buffer_pool;
mod cold_read;
pub mod connection;
mod connection_limits;
mod connection_metrics;
pub mod connection_quota;
pub mod descriptors;
pub mod frame;
pub mod host_name;
mod host_overrides;
pub mod login;
pub(crate) mod memory;
mod peer_watch;
mod pending;
pub mod request_metrics;
pub mod sendfile;
#[cfg(any(test, feature = "testing"))]
mod simulated;
mod socket_server;
mod tls_handshake;
#[cfg(test)]
mod tls_session_test;

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use kavka_api::table::Handling;
use kavka_api::{ConnectionContext, LastContext, Router};
use kavka_telemetry::log_limiter;

pub use connection_limits::ConnectionLimits;
pub use pending::InFlightLimits;
pub use socket_server::{BoundListener, NetworkConfig, ServedListeners, SocketServer};

#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    #[error("cannot listen on {listener}: {source}")]
    Bind {
        /// The listener as it is configured, such as `PLAINTEXT://localhost:9092`.
        listener: String,
        source: io::Error,
    },
    #[error("max.connections.per.ip.overrides: {entry}: {reason}")]
    PerIpOverride { entry: String, reason: String },
}

/// The router implements this, and so do the handlers of tests.
pub trait RequestHandler: Send + Sync + 'static {
    /// `frame` is a request without its size prefix. An error closes the connection.
    fn handle<'a>(&'a self, connection: &'a Arc<ConnectionContext>, frame: Bytes) -> Handling<'a>;

    /// The router, if this handler is one. A connection then calls it in place of `handle`, and also for what
    /// `handle` cannot do: to answer before the SASL login, to track deliveries, and to report its closing.
    fn router(&self) -> Option<&Router> {
        None
    }
}

impl RequestHandler for Router {
    fn handle<'a>(&'a self, connection: &'a Arc<ConnectionContext>, frame: Bytes) -> Handling<'a> {
        Box::pin(
            async move { Router::handle(self, connection, &mut LastContext::default(), frame, None).await },
        )
    }

    fn router(&self) -> Option<&Router> {
        Some(self)
    }
}

/// Waits until the flag is set or its sender is dropped.
async fn wait_for_signal(signal: &mut tokio::sync::watch::Receiver<bool>) {
    let _ = signal.wait_for(|is_true| *is_true).await;
}
