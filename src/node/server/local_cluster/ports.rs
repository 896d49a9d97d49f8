//! Finds free ports for a node, and keeps them while it is stopped.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use socket2::{Domain, Socket, Type};

/// The node's addresses, which no other program gets while this lives.
#[derive(Debug)]
pub struct NodePorts {
    pub client: SocketAddr,
    pub internal: SocketAddr,
    pub(super) controller: SocketAddr,
    /// A socket is bound to each port, so that Linux does not give it to a program that asks for a free one.
    /// These sockets do not listen. So the node can bind the ports too, and connections are refused while it
    /// is stopped.
    _reservations: Vec<Socket>,
}

impl NodePorts {
    pub(super) fn reserve() -> io::Result<Self> {
        let mut reservations = Vec::new();
        let mut reserve = || {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
            socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
            // This lets the node bind the port too. It must follow the bind, which could otherwise pick a
            // port that another cluster has reserved.
            socket.set_reuse_address(true)?;
            let address = socket.local_addr()?.as_socket();
            reservations.push(socket);
            address.ok_or_else(|| io::Error::from(io::ErrorKind::AddrNotAvailable))
        };
        Ok(Self {
            client: reserve()?,
            internal: reserve()?,
            controller: reserve()?,
            _reservations: reservations,
        })
    }
}
