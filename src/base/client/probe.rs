//! Finds out whether a process listens at an address, without sending it anything.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use rustix::io::Errno;
use tokio::net::lookup_host;
use tokio::time::timeout;

use super::dial::connect;
use super::{Address, Connector};

/// The kernel accepts connections even for a busy or paused process, so this need only cover the network. It
/// does not include the look-up of a name.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Probe {
    /// The host of this address is numeric, so that later probes need no name server.
    Accepted(Address),
    /// The machine is up, and nobody listens on the port.
    Refused,
    /// Nothing answered, as when a container was killed or the network is cut.
    Silent,
    /// The name has no address, or this process lacks the resources to find out.
    Unknown,
}

impl Connector {
    /// A name with several addresses refuses only if all of them do.
    pub async fn probe(&self, address: &Address) -> Probe {
        #[cfg(any(test, feature = "testing"))]
        if let Some(host) = kavka_io::sim_network::SimHost::current() {
            return match timeout(CONNECT_TIMEOUT, host.connect(&address.host, address.port)).await {
                Ok(Ok(_)) => Probe::Accepted(address.clone()),
                Ok(Err(_)) => Probe::Refused,
                Err(_) => Probe::Silent,
            };
        }
        let Ok(found) = lookup_host((address.host.as_str(), address.port)).await else {
            return Probe::Unknown;
        };
        let mut outcome = None;
        for socket_address in found {
            match probe_socket(socket_address).await {
                accepted @ Probe::Accepted(_) => return accepted,
                // A refusal never replaces another outcome.
                Probe::Refused if outcome.is_some() => {}
                probe => outcome = Some(probe),
            }
        }
        outcome.unwrap_or(Probe::Unknown)
    }
}

async fn probe_socket(address: SocketAddr) -> Probe {
    let receive_buffer_bytes = None;
    let connecting = connect(address, address.port(), receive_buffer_bytes);
    let Ok(connected) = timeout(CONNECT_TIMEOUT, connecting).await else {
        return Probe::Silent;
    };
    match connected {
        Ok(_) => Probe::Accepted(Address::new(address.ip().to_string(), address.port())),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Probe::Refused,
        Err(error) => match Errno::from_io_error(&error) {
            Some(Errno::HOSTUNREACH | Errno::TIMEDOUT) => Probe::Silent,
            _ => Probe::Unknown,
        },
    }
}
