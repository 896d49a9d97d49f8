//! Connects ureq to a server through `security::tls`, which trusts what Java trusts. ureq's own TLS would
//! refuse, for one, the usual self-signed certificate even if it is in the trust store.

use std::fmt;
use std::io::{Read, Write};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::config::Config;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, LazyBuffers, NextTimeout, TcpConnector,
    Transport, TransportAdapter,
};
use ureq::{Agent, Error};

use super::tls::TlsClient;
use kavka_config::{ConfigError, KafkaConfig, ListenerSettings};

/// `ssl_keys` are a client's `ssl.` properties. Without them the agent speaks only http.
pub fn agent(config: Config, ssl_keys: Option<&[(&str, &str)]>) -> Result<Agent, ConfigError> {
    // In ureq, `()` is the empty chain of connectors.
    let tcp = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
    let Some(ssl_keys) = ssl_keys else {
        return Ok(Agent::with_parts(config, tcp, DefaultResolver::default()));
    };
    // `TlsClient` reads a listener's settings, so the keys are put into a made-up configuration of a node.
    let node = KafkaConfig::development_with(ssl_keys)?;
    let tls = TlsClient::for_https(&ListenerSettings::new(&node, "HTTPS"))?.config();
    Ok(Agent::with_parts(
        config,
        tcp.chain(HttpsConnector(tls)),
        DefaultResolver::default(),
    ))
}

#[derive(Debug)]
struct HttpsConnector(Arc<ClientConfig>);

impl<Tcp: Transport> Connector<Tcp> for HttpsConnector {
    type Out = Box<dyn Transport>;

    fn connect(&self, details: &ConnectionDetails, tcp: Option<Tcp>) -> Result<Option<Self::Out>, Error> {
        let tcp = tcp.ok_or(Error::ConnectionFailed)?.boxed();
        // The connection to a proxy comes through here, too.
        if !details.needs_tls() {
            return Ok(Some(tcp));
        }
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name =
            ServerName::try_from(host.to_owned()).map_err(|_| Error::Tls("the host name is invalid"))?;
        // The first write makes the handshake.
        let stream = StreamOwned::new(
            ClientConnection::new(self.0.clone(), name)?,
            TransportAdapter::new(tcp, details.current_time.clone()),
        );
        let buffers = LazyBuffers::new(
            details.config.input_buffer_size(),
            details.config.output_buffer_size(),
        );
        Ok(Some(Box::new(HttpsTransport { stream, buffers })))
    }
}

struct HttpsTransport {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl Transport for HttpsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, length: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        self.stream
            .write_all(&self.buffers.output()[..length])
            .map_err(explain_tls_error)?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let length = match self.stream.read(self.buffers.input_append_buf()) {
            // Many servers close without TLS's closing alert. That is safe to accept, because JSON that was
            // cut short does not parse.
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => 0,
            result => result?,
        };
        self.buffers.input_appended(length);
        Ok(length != 0)
    }

    /// Requests are rare, so no connection is used twice.
    fn is_open(&mut self) -> bool {
        false
    }

    fn is_tls(&self) -> bool {
        true
    }
}

/// Replaces an error of rustls by a text for the operator, and keeps any other error.
fn explain_tls_error(error: std::io::Error) -> std::io::Error {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(cause) => std::io::Error::other(crate::tls::explain(cause)),
        None => error,
    }
}

impl fmt::Debug for HttpsTransport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("HttpsTransport").finish_non_exhaustive()
    }
}
