//! The TLS handshake with which a served connection begins.

use std::io;
use std::net::Shutdown;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::connection::{ConnectionEnd, ServedConnection};
use kavka_security::Principal;
use kavka_security::tls::{HandshakeError, ListenerTls};

/// Kafka's clients do not wait longer than this either (`socket.connection.setup.timeout.max.ms`).
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// A refused client has this long to read its alert.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
const LINGER_READS_MAX: usize = 32;

impl ServedConnection {
    pub(super) async fn handshake(&mut self, tls: &ListenerTls) -> Result<(), ConnectionEnd> {
        let accepted = tokio::select! {
            () = super::wait_for_signal(&mut self.shutdown) => return Err(ConnectionEnd::Shutdown),
            accepted = timeout(HANDSHAKE_TIMEOUT, tls.accept(&mut self.stream)) => accepted,
        };
        let error = match accepted {
            Ok(Ok(principal)) => {
                if self.sasl.is_none() && principal != Principal::anonymous() {
                    self.audit_login("TLS", Ok(principal.to_string()));
                }
                // No request has been handled yet, so nothing else holds the context.
                Arc::get_mut(&mut self.context)
                    .ok_or(ConnectionEnd::Panicked)?
                    .principal = principal;
                return Ok(());
            }
            Err(_) => HandshakeError::TimedOut,
            Ok(Err(error @ (HandshakeError::Io(_) | HandshakeError::NoPrincipal(_)))) => error,
            // TLS has refused the client, which gets time to read why.
            Ok(Err(error)) => {
                sleep(tls.failure_delay).await;
                let _ = timeout(LINGER_TIMEOUT, linger(self.stream.tcp())).await;
                error
            }
        };
        Err(ConnectionEnd::Handshake(Box::new(error)))
    }
}

/// Ends the sending, and discards what the client still sends. Closing a socket with unread bytes would reset
/// the connection, and the client would report the reset instead of the TLS alert.
async fn linger(tcp: &TcpStream) -> io::Result<()> {
    socket2::SockRef::from(tcp).shutdown(Shutdown::Write)?;
    for _ in 0..LINGER_READS_MAX {
        tcp.readable().await?;
        if matches!(tcp.try_read(&mut [0; 4096]), Ok(0)) {
            break;
        }
    }
    Ok(())
}
