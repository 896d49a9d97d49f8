//! The non-blocking connection of a producer or consumer, with or without TLS.

use std::io::{self, BufReader, ErrorKind, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use anyhow::Result;
use rustix::net::RecvFlags;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore};

use crate::Arguments;

/// rustls by itself would read 4 KiB at a time.
const TLS_BUFFER: usize = 512 * 1024;

/// With `--tls-port P --tls-authority FILE`, the load goes to this port. Other requests go to `--address`.
pub struct TlsListener {
    port: u16,
    config: Arc<ClientConfig>,
}

impl TlsListener {
    pub fn from_arguments(arguments: &mut Arguments) -> Result<Option<Self>> {
        let port = arguments.get("tls-port", 0)?;
        if port == 0 {
            return Ok(None);
        }
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(
            arguments.require::<String>("tls-authority")?,
        )?)?;
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Some(Self {
            port,
            config: Arc::new(config),
        }))
    }
}

pub struct Link {
    tcp: BufReader<TcpStream>,
    tls: Option<Box<ClientConnection>>,
}

impl Link {
    pub fn open(mut address: SocketAddr, listener: Option<&TlsListener>) -> Result<Self> {
        address.set_port(listener.map_or(address.port(), |listener| listener.port));
        let (mut tcp, mut tls) = (super::open(address)?, None);
        if let Some(listener) = listener {
            let mut client = ClientConnection::new(listener.config.clone(), address.ip().into())?;
            client.set_buffer_limit(Some(TLS_BUFFER));
            client.complete_io(&mut tcp)?;
            tls = Some(Box::new(client));
        }
        tcp.set_nonblocking(true)?;
        let tcp = BufReader::with_capacity(if tls.is_some() { TLS_BUFFER } else { 0 }, tcp);
        Ok(Self { tcp, tls })
    }

    /// Like `read`, but plaintext is dropped without a copy.
    pub fn skip(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.tls {
            Some(_) => self.read(buffer),
            None => Ok(rustix::net::recv(self.as_fd(), buffer, RecvFlags::TRUNC)?.1),
        }
    }

    /// Sends the records that are waiting. Returns true if the socket is too full for them.
    pub fn has_unsent(&mut self) -> io::Result<bool> {
        match self.flush() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(true),
            flushed => flushed.map(|()| false),
        }
    }
}

impl AsFd for Link {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.tcp.get_ref().as_fd()
    }
}

impl Read for Link {
    /// Unless `buffer` gets full, no data stays behind where epoll would not see it.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.tcp.get_mut().read(buffer);
        };
        let mut filled = 0;
        while filled < buffer.len() {
            match tls.reader().read(&mut buffer[filled..]) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if filled > 0 && self.tcp.buffer().is_empty() => break,
                Err(_) => {
                    tls.read_tls(&mut self.tcp)?;
                    tls.process_new_packets().map_err(io::Error::other)?;
                }
            }
        }
        Ok(filled)
    }
}

impl Write for Link {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            Some(tls) => tls.writer().write_vectored(slices),
            None => self.tcp.get_mut().write_vectored(slices),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(self.tcp.get_mut())?;
        }
        Ok(())
    }
}
