//! The socket under listeners and under connections to other nodes. It carries plaintext or TLS.

use std::io;

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncWriteExt, Interest, ReadBuf};
use tokio::net::TcpStream;

use super::tls::RecordWriter;
use crate::tls::session::TlsSession;
use kavka_io::platform;

#[derive(Debug)]
pub struct Socket {
    tcp: TcpStream,
    session: Option<Box<TlsSession>>,
}

impl From<TcpStream> for Socket {
    fn from(tcp: TcpStream) -> Self {
        Self { tcp, session: None }
    }
}

impl Socket {
    /// Bytes that are written here bypass TLS, unless the kernel encrypts them.
    pub fn tcp(&self) -> &TcpStream {
        &self.tcp
    }

    pub fn is_tls(&self) -> bool {
        self.session.is_some()
    }

    pub fn session(&self) -> Option<&TlsSession> {
        self.session.as_deref()
    }

    pub(super) fn start_session(&mut self, session: TlsSession) {
        self.session = Some(Box::new(session));
    }

    /// The read that follows may still find nothing. Cancel-safe.
    pub async fn readable(&self) -> io::Result<()> {
        // A peer can send records faster than they are decrypted, and a readable socket never yields. Using
        // up tokio's budget makes this task yield to others anyway.
        if self.is_tls() {
            tokio::task::coop::consume_budget().await;
        }
        match &self.session {
            Some(session) if session.has_unread() => Ok(()),
            _ => self.tcp.readable().await,
        }
    }

    /// Like [`Self::readable`], and cheaper. But only the task that called this last is woken.
    pub async fn readable_for_one_task(&self) -> io::Result<()> {
        // Both branches use up tokio's budget, so a peer that keeps sending cannot hold the worker.
        match self.session().is_some_and(TlsSession::has_unread) {
            true => self.readable().await,
            false => std::future::poll_fn(|context| self.tcp.poll_read_ready(context)).await,
        }
    }

    /// Waits until the peer has closed its side, even if some of its bytes are unread. Cancel-safe.
    pub async fn closed(&self) {
        platform::peer_closed(&self.tcp).await;
    }

    /// Asks the kernel, which knows of the end before [`Self::closed`] does.
    pub fn is_closed(&self) -> bool {
        platform::has_peer_closed(&self.tcp)
    }

    pub fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match &self.session {
            None => read_and_note_if_drained(&self.tcp, buffer.len(), || self.tcp.try_read(buffer)),
            Some(session) => session.try_read(&self.tcp, buffer),
        }
    }

    /// Like [`Self::try_read`]. Without TLS, only the part of the buffer that is filled is touched.
    pub fn try_read_uncleared(&self, buffer: &mut ReadBuf<'_>) -> io::Result<usize> {
        let Some(session) = &self.session else {
            return read_and_note_if_drained(&self.tcp, buffer.remaining(), || self.tcp.try_read_buf(buffer));
        };
        let count = session.try_read(&self.tcp, buffer.initialize_unfilled())?;
        buffer.advance(count);
        Ok(count)
    }

    /// Appends at most `limit` bytes to `buffer`, which must have spare room.
    pub fn try_read_buf(&self, buffer: &mut BytesMut, limit: usize) -> io::Result<usize> {
        match &self.session {
            None => {
                let room = limit.min(buffer.capacity() - buffer.len());
                read_and_note_if_drained(&self.tcp, room, || {
                    self.tcp.try_read_buf(&mut buffer.limit(limit))
                })
            }
            Some(session) => session.try_read_buf(&self.tcp, buffer, limit),
        }
    }

    /// Waits for bytes and appends them to `buffer`, which must have spare room. Cancel-safe.
    pub async fn read_buf(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        if !self.is_tls() {
            return tokio::io::AsyncReadExt::read_buf(&mut self.tcp, buffer).await;
        }
        loop {
            self.readable_for_one_task().await?;
            match self.try_read_buf(buffer, usize::MAX) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
    }

    pub async fn write_all_buf(&mut self, bytes: &mut impl Buf) -> io::Result<()> {
        let Some(session) = &self.session else {
            return self.tcp.write_all_buf(bytes).await;
        };
        // This replaces the key first, if it is used up or the peer has asked for that.
        session.begin_message(&self.tcp, bytes.remaining()).await?;
        if session.is_encrypted_by_kernel() {
            self.tcp.write_all_buf(bytes).await?;
        } else {
            let mut writer = RecordWriter::new(&self.tcp, session, None);
            while bytes.has_remaining() {
                let chunk = bytes.chunk();
                let length = chunk.len();
                writer.write(chunk).await?;
                bytes.advance(length);
            }
            writer.finish().await?;
        }
        session.end_message();
        Ok(())
    }
}

/// A read that leaves room has emptied the socket. Telling tokio so saves a call that finds nothing.
/// The read runs inside `try_io`, so tokio keeps the socket readable if bytes are reported meanwhile.
pub(crate) fn read_and_note_if_drained(
    tcp: &TcpStream,
    room: usize,
    read: impl FnOnce() -> io::Result<usize>,
) -> io::Result<usize> {
    let mut outcome = Err(io::ErrorKind::WouldBlock.into());
    let _ = tcp.try_io(Interest::READABLE, || {
        outcome = read();
        match outcome {
            // This error is only for tokio, which then clears the readiness. The caller gets `outcome`.
            Ok(count) if (1..room).contains(&count) => Err(io::ErrorKind::WouldBlock.into()),
            _ => Ok(()),
        }
    });
    outcome
}

impl Drop for Socket {
    fn drop(&mut self) {
        if let Some(session) = &self.session {
            session.send_last_alert(&self.tcp);
        }
    }
}
