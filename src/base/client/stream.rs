//! The bytes under a connection. In the simulation they travel on its network instead of a socket.

use std::io;

use bytes::{Buf, BytesMut};

use super::{Address, ClientError};
#[cfg(any(test, feature = "testing"))]
use kavka_io::sim_network::{SimHost, SimStream};
use kavka_security::Socket;

/// The methods behave as those of [`Socket`].
#[derive(Debug)]
pub(super) enum Stream {
    Socket(Socket),
    #[cfg(any(test, feature = "testing"))]
    Simulated(SimStream),
}

impl Stream {
    /// `connect` makes the socket to `address`.
    #[cfg_attr(not(any(test, feature = "testing")), expect(unused_variables))]
    pub(super) async fn open(
        address: &Address,
        connect: impl Future<Output = Result<Socket, ClientError>>,
    ) -> Result<Self, ClientError> {
        #[cfg(any(test, feature = "testing"))]
        if let Some(host) = SimHost::current() {
            return host
                .connect(&address.host, address.port)
                .await
                .map(Self::Simulated)
                .map_err(|source| ClientError::connect(address, source));
        }
        connect.await.map(Self::Socket)
    }

    pub(super) fn is_tls(&self) -> bool {
        matches!(self, Self::Socket(socket) if socket.is_tls())
    }

    /// `frame` is one whole request.
    pub(super) async fn write_all_buf(&mut self, frame: &mut impl Buf) -> io::Result<()> {
        match self {
            Self::Socket(socket) => socket.write_all_buf(frame).await,
            #[cfg(any(test, feature = "testing"))]
            Self::Simulated(stream) => {
                stream.send(frame.copy_to_bytes(frame.remaining()));
                Ok(())
            }
        }
    }

    pub(super) async fn read_buf(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        match self {
            Self::Socket(socket) => socket.read_buf(buffer).await,
            #[cfg(any(test, feature = "testing"))]
            Self::Simulated(stream) => {
                let frame = stream.receive().await.unwrap_or_default();
                buffer.extend_from_slice(&frame);
                Ok(frame.len())
            }
        }
    }

    pub(super) fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Socket(socket) => socket.try_read(buffer),
            // Only the end of the connection can arrive unasked.
            #[cfg(any(test, feature = "testing"))]
            Self::Simulated(stream) => match stream.is_readable() {
                true => Ok(0),
                false => Err(io::ErrorKind::WouldBlock.into()),
            },
        }
    }

    pub(super) async fn readable(&self) -> io::Result<()> {
        match self {
            Self::Socket(socket) => socket.readable().await,
            #[cfg(any(test, feature = "testing"))]
            Self::Simulated(stream) => {
                stream.readable().await;
                Ok(())
            }
        }
    }
}
