//! Opens a TCP connection to a host that may have several addresses, of which any may be silent or wrong.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

use super::Address;
use super::names::HostName;

/// An attempt that takes longer goes on, and the next address is tried beside it.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);
/// The kernel repeats an unanswered attempt ever more rarely, so after this time a new one begins beside it.
const NEW_ATTEMPT_DELAY: Duration = Duration::from_secs(10);
/// How often the name is looked up again while its addresses stay silent.
const REFRESH_WHILE_CONNECTING: Duration = Duration::from_millis(500);
/// How often the name of a connection in use is looked up again.
const REFRESH_WHILE_CONNECTED: Duration = Duration::from_secs(5);

/// The address of a name that a connection has reached.
#[derive(Debug)]
pub(super) struct DialedName {
    name: Arc<HostName>,
    address: SocketAddr,
}

impl DialedName {
    /// The right node has answered here. Without this call, the next connection begins at another address.
    pub(super) fn confirm(&self) {
        self.name.try_first(self.address);
    }

    /// What has answered here was of no use, so the next connection begins at another address.
    pub(super) fn distrust(&self) {
        self.name.try_last(self.address);
    }

    /// Must pass before a secret is sent without TLS. The address of a name that is gone may be a stranger's.
    pub(super) fn check_is_current(&self) -> io::Result<()> {
        self.name.check_last_look_up()
    }

    /// True if the name no longer leads to this address. It never waits for the name server.
    pub(super) fn has_moved(&self) -> bool {
        self.name.refresh_if_older_than(REFRESH_WHILE_CONNECTED);
        self.name.has_left(self.address)
    }
}

/// Returns the result of the first attempt that ends. A host that is an IP address gives no `DialedName`.
/// Attempts go on for as long as the host is silent, so the caller needs a timeout.
pub(super) async fn dial(
    address: &Address,
    receive_buffer_bytes: Option<u32>,
) -> io::Result<(TcpStream, Option<DialedName>)> {
    let mut attempts = JoinSet::new();
    loop {
        attempts.spawn(dial_once(address.clone(), receive_buffer_bytes));
        if let Ok(Some(finished)) = tokio::time::timeout(NEW_ATTEMPT_DELAY, attempts.join_next()).await {
            return finished?;
        }
    }
}

async fn dial_once(
    address: Address,
    receive_buffer_bytes: Option<u32>,
) -> io::Result<(TcpStream, Option<DialedName>)> {
    if let Ok(ip) = address.host.parse() {
        let stream = connect(
            SocketAddr::new(ip, address.port),
            address.port,
            receive_buffer_bytes,
        )
        .await?;
        return Ok((stream, None));
    }
    let (stream, dialed) = dial_name(HostName::of(&address.host), address.port, receive_buffer_bytes).await?;
    Ok((stream, Some(dialed)))
}

/// Tries the addresses of a name in their order, and returns the first connection that is made.
async fn dial_name(
    name: Arc<HostName>,
    port: u16,
    receive_buffer_bytes: Option<u32>,
) -> io::Result<(TcpStream, DialedName)> {
    name.resolve().await?;
    let (mut tried, mut attempts) = (Vec::new(), JoinSet::new());
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        if let Some(address) = name.first_except(&tried) {
            tried.push(address);
            attempts.spawn(async move { (address, connect(address, port, receive_buffer_bytes).await) });
        }
        let Ok(finished) = tokio::time::timeout(NEXT_ADDRESS_DELAY, attempts.join_next()).await else {
            name.refresh_if_older_than(REFRESH_WHILE_CONNECTING);
            continue;
        };
        match finished.transpose()? {
            // Every address has been tried, and has failed.
            None => return Err(failure),
            Some((address, Ok(stream))) => {
                // The address goes to the back until `confirm` says that the right node has answered there.
                name.try_last(address);
                return Ok((stream, DialedName { name, address }));
            }
            // Of several failures, a refusal is the one to report: it says that the process is gone, while an
            // address without a route says nothing.
            Some((_, Err(error))) => {
                if failure.kind() != io::ErrorKind::ConnectionRefused {
                    failure = error;
                }
            }
        }
    }
}

/// `port` replaces the one in `address`, because the addresses of a name are kept without a port.
pub(super) async fn connect(
    mut address: SocketAddr,
    port: u16,
    receive_buffer_bytes: Option<u32>,
) -> io::Result<TcpStream> {
    address.set_port(port);
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if let Some(bytes) = receive_buffer_bytes {
        // This must precede the handshake, which fixes the scale of the window.
        socket.set_recv_buffer_size(bytes)?;
    }
    let stream = socket.connect(address).await?;
    // While nobody listens on a local port of the ephemeral range, Linux may connect a socket to itself.
    if stream.local_addr()? == stream.peer_addr()? {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    stream.set_nodelay(true)?;
    socket2::SockRef::from(&stream).set_keepalive(true)?;
    Ok(stream)
}

#[cfg(test)]
#[path = "dial_test.rs"]
mod dial_test;
