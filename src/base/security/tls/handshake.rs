//! Drives a handshake of rustls over a socket.
//!
//! It reads record by record, so that the first request stays in the socket for the session. After the
//! handshake, `dangerous_into_kernel_connection` makes rustls hand over the keys. Despite that name, they go
//! to our own `TlsSession`, whether or not the kernel encrypts.

use std::io;
use std::sync::Arc;

use bytes::BufMut;
use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};
use rustls::{CertificateError, ClientConfig, CommonState, ServerConfig};
use tokio::net::TcpStream;

use super::record::{self, HEADER_BYTES, RECORD_BYTES_MAX, RecordError};
use super::session::{KeySchedule, TlsSession};
use super::writer::send_now;

/// A peer may send this much in one handshake. Java allows 32 KiB for each message.
const RECEIVED_BYTES_MAX: usize = 96 * 1024;
/// Java answers plaintext with the alert internal_error, and clients recognize a TLS port by it. The bytes
/// are the record's type, version (3, 3) and length (0, 2), the level fatal (2), and that alert (80).
const ANSWER_TO_PLAINTEXT: [u8; 7] = [record::ALERT, 3, 3, 0, 2, 2, 80];

#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// Health checks and controllers connect and close at once, so this is no misbehaviour.
    #[error("the connection ended ({0})")]
    Io(#[from] io::Error),
    #[error("the peer does not speak TLS; check its security.protocol")]
    NotTls,
    #[error("the peer's handshake is too large")]
    TooLarge,
    #[error("the peer did not finish it in time")]
    TimedOut,
    #[error("{}", explain(.0))]
    Refused(#[from] rustls::Error),
    #[error("no rule of ssl.principal.mapping.rules applies to {0:?}")]
    NoPrincipal(String),
}

pub(crate) fn explain(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::Other(reason)) => reason.to_string(),
        rustls::Error::NoCertificatesPresented => {
            "ssl.client.auth is required, but the peer has no certificate from an issuer in the trust store, or \
             none with a permitted key"
                .to_owned()
        }
        rustls::Error::AlertReceived(alert) => format!("the peer refused it with the alert {alert:?}"),
        rustls::Error::PeerIncompatible(reason) => {
            format!(
                "the peer fits none of ssl.enabled.protocols and ssl.cipher.suites, or none of the permitted keys and key exchanges ({reason:?})"
            )
        }
        error => error.to_string(),
    }
}

/// rustls has the same methods for both sides, but no trait for them.
trait HandshakeSide {
    type Data;
    fn process<'c, 'i>(&'c mut self, received: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data>;
    fn common(&self) -> &CommonState;
}

impl HandshakeSide for UnbufferedServerConnection {
    type Data = ServerConnectionData;

    fn process<'c, 'i>(&'c mut self, received: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(received)
    }

    fn common(&self) -> &CommonState {
        self
    }
}

impl HandshakeSide for UnbufferedClientConnection {
    type Data = ClientConnectionData;

    fn process<'c, 'i>(&'c mut self, received: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(received)
    }

    fn common(&self) -> &CommonState {
        self
    }
}

/// Returns the session and the client's verified certificate, if it has sent one.
pub(super) async fn accept(
    tcp: &TcpStream,
    config: Arc<ServerConfig>,
) -> Result<(TlsSession, Option<CertificateDer<'static>>), HandshakeError> {
    let mut server = UnbufferedServerConnection::new(config)?;
    complete(tcp, &mut server).await?;
    let certificate = server
        .peer_certificates()
        .and_then(|chain| chain.first().cloned());
    let (secrets, schedule) = server.dangerous_into_kernel_connection()?;
    let session = TlsSession::new(secrets, KeySchedule::Server(schedule));
    Ok((session.ok_or_else(no_key)?, certificate))
}

pub(super) async fn connect(
    tcp: &TcpStream,
    config: Arc<ClientConfig>,
    host: &str,
) -> Result<TlsSession, HandshakeError> {
    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| rustls::Error::General(format!("{host:?} is no valid host name")))?;
    let mut client = UnbufferedClientConnection::new(config, name)?;
    complete(tcp, &mut client).await?;
    let (secrets, schedule) = client.dangerous_into_kernel_connection()?;
    TlsSession::new(secrets, KeySchedule::Client(schedule)).ok_or_else(no_key)
}

fn no_key() -> HandshakeError {
    HandshakeError::Io(RecordError::NoKey.into())
}

/// Makes a handshake without a socket, to check that two configurations accept each other.
pub(super) fn rehearse(client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> Result<(), HandshakeError> {
    const ROUND_TRIPS_MAX: usize = 4;
    let name = ServerName::from(std::net::IpAddr::from([127, 0, 0, 1]));
    let mut client = UnbufferedClientConnection::new(client, name)?;
    let mut server = UnbufferedServerConnection::new(server)?;
    let (mut to_client, mut to_server) = (Vec::new(), Vec::new());
    for _ in 0..ROUND_TRIPS_MAX {
        advance(&mut client, &mut to_client, &mut to_server)?;
        advance(&mut server, &mut to_server, &mut to_client)?;
    }
    match client.is_handshaking() || server.is_handshaking() {
        true => Err(HandshakeError::TimedOut),
        false => Ok(()),
    }
}

async fn complete(tcp: &TcpStream, side: &mut impl HandshakeSide) -> Result<(), HandshakeError> {
    let (mut received, mut received_bytes) = (Vec::new(), 0);
    loop {
        let mut outgoing = Vec::new();
        let advanced = advance(side, &mut received, &mut outgoing);
        // The bytes are sent before a failure is reported, because they may end with its alert.
        let sent = send_now(tcp, &outgoing).await;
        advanced?;
        sent?;
        if !side.common().is_handshaking() {
            // The session reads only from the socket, so bytes that rustls has left here would be lost.
            return match received.is_empty() {
                true => Ok(()),
                false => Err(HandshakeError::Io(RecordError::Unexpected.into())),
            };
        }
        received_bytes += read_record(tcp, &mut received, received_bytes).await?;
    }
}

/// Appends one record to `received`, and returns its length. The peer has sent `earlier_bytes` before it.
async fn read_record(
    tcp: &TcpStream,
    received: &mut Vec<u8>,
    earlier_bytes: usize,
) -> Result<usize, HandshakeError> {
    let start = received.len();
    read_until(tcp, received, start + HEADER_BYTES).await?;
    // The first record of any TLS peer has one of these types, and the major version 3.
    if earlier_bytes == 0 && !matches!(received[..], [record::ALERT | record::HANDSHAKE, 3, ..]) {
        let _ = send_now(tcp, &ANSWER_TO_PLAINTEXT).await;
        return Err(HandshakeError::NotTls);
    }
    let length = record::record_length(&received[start..]).unwrap_or(HEADER_BYTES);
    if length > RECORD_BYTES_MAX || earlier_bytes + length > RECEIVED_BYTES_MAX {
        return Err(HandshakeError::TooLarge);
    }
    read_until(tcp, received, start + length).await?;
    Ok(length)
}

/// Lets rustls process what has been received. After a failure, `outgoing` ends with the alert.
fn advance(
    side: &mut impl HandshakeSide,
    received: &mut Vec<u8>,
    outgoing: &mut Vec<u8>,
) -> Result<(), HandshakeError> {
    let mut result = Ok(());
    let mut needs_input = false;
    // After a failure, the loop goes on only to collect the alert that rustls has queued.
    while !needs_input && (result.is_ok() || side.common().wants_write()) {
        let UnbufferedStatus { discard, state } = side.process(received);
        match state {
            Ok(ConnectionState::EncodeTlsData(mut data)) => {
                let start = outgoing.len();
                // The first attempt has no room, and tells how much is needed.
                while let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut outgoing[start..]) {
                    outgoing.resize(start + size.required_size, 0);
                }
            }
            // After a failure, any other state means that the alert has been collected.
            _ if result.is_err() => break,
            Ok(ConnectionState::TransmitTlsData(data)) => data.done(),
            Ok(ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_)) => needs_input = true,
            Ok(_) => return Err(HandshakeError::Io(io::ErrorKind::UnexpectedEof.into())),
            Err(error) => result = Err(error.into()),
        }
        received.drain(..discard);
    }
    result
}

async fn read_until(tcp: &TcpStream, buffer: &mut Vec<u8>, length: usize) -> io::Result<()> {
    while buffer.len() < length {
        tcp.readable().await?;
        let missing = length - buffer.len();
        buffer.reserve(missing);
        match tcp.try_read_buf(&mut BufMut::limit(&mut *buffer, missing)) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
