//! Sends one message as TLS records. Its bytes are copied once, from memory or from the page cache to their
//! places in the records, and are encrypted there.

use std::cell::RefCell;
use std::io::{self, IoSliceMut};
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::Interest;
use tokio::net::TcpStream;

use super::record::{APPLICATION_DATA, CONTENT_BYTES_MAX, RECORD_BYTES_MAX};
use crate::tls::session::TlsSession;
use kavka_io::platform;

/// This many records leave by one call. They fit the processor's cache, and a slow reader holds no more.
const RECORDS_TOGETHER: usize = 8;
const CAPACITY: usize = RECORDS_TOGETHER * CONTENT_BYTES_MAX;
const SPARE_BUFFERS_MAX: usize = 4;

thread_local! {
    static SPARE_BUFFERS: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

pub struct RecordWriter<'a> {
    tcp: &'a TcpStream,
    session: &'a TlsSession,
    bytes_moved: Option<&'a AtomicU64>,
    buffer: Vec<u8>,
    /// How much content waits in `buffer`, over all its records.
    content_bytes: usize,
    /// The bytes of a record before its content, and those before and after it together.
    prefix_bytes: usize,
    overhead_bytes: usize,
}

impl<'a> RecordWriter<'a> {
    /// The bytes that the socket takes are added to `bytes_moved`.
    pub fn new(tcp: &'a TcpStream, session: &'a TlsSession, bytes_moved: Option<&'a AtomicU64>) -> Self {
        let (prefix_bytes, overhead_bytes) =
            session.with_write_key(|key| (key.prefix_bytes(), key.overhead_bytes()));
        let spare = SPARE_BUFFERS.with_borrow_mut(Vec::pop);
        Self {
            tcp,
            session,
            bytes_moved,
            buffer: spare.unwrap_or_else(|| vec![0; RECORDS_TOGETHER * RECORD_BYTES_MAX]),
            content_bytes: 0,
            prefix_bytes,
            overhead_bytes,
        }
    }

    pub async fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            self.fill(bytes.len(), |places| io::Read::read_vectored(&mut bytes, places))
                .await?;
        }
        Ok(())
    }

    /// Lets `read` put up to `limit` bytes into the records, and returns their number.
    pub async fn fill(
        &mut self,
        mut limit: usize,
        read: impl FnOnce(&mut [IoSliceMut<'_>]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        if self.content_bytes == CAPACITY {
            let has_more = true;
            self.flush(has_more).await?;
        }
        // `buffer` holds full-sized records one after another. `read` gets the free part of the content of
        // each record that has room. Only the first of those may be partly `used`.
        let full_records = self.content_bytes / CONTENT_BYTES_MAX;
        let mut used = self.content_bytes % CONTENT_BYTES_MAX;
        let records = self
            .buffer
            .chunks_exact_mut(CONTENT_BYTES_MAX + self.overhead_bytes);
        let with_room = records.take(RECORDS_TOGETHER).skip(full_records);
        let mut places: [_; RECORDS_TOGETHER] = std::array::from_fn(|_| IoSliceMut::new(&mut []));
        for (place, record) in places.iter_mut().zip(with_room) {
            let length = limit.min(CONTENT_BYTES_MAX - used);
            *place = IoSliceMut::new(&mut record[self.prefix_bytes + used..][..length]);
            limit -= length;
            used = 0;
        }
        let count = read(&mut places)?;
        self.content_bytes += count;
        Ok(count)
    }

    async fn flush(&mut self, has_more: bool) -> io::Result<()> {
        let content_bytes = std::mem::take(&mut self.content_bytes);
        let record_count = content_bytes.div_ceil(CONTENT_BYTES_MAX);
        let length = content_bytes + record_count * self.overhead_bytes;
        let mut records = self.buffer[..length].chunks_mut(CONTENT_BYTES_MAX + self.overhead_bytes);
        self.session
            .with_write_key(|key| records.try_for_each(|record| key.seal(APPLICATION_DATA, record)))?;
        send_all(self.tcp, &self.buffer[..length], has_more, self.bytes_moved).await
    }

    pub async fn finish(mut self) -> io::Result<()> {
        let has_more = false;
        self.flush(has_more).await?;
        SPARE_BUFFERS.with_borrow_mut(|spare| {
            if spare.len() < SPARE_BUFFERS_MAX {
                spare.push(self.buffer);
            }
        });
        Ok(())
    }
}

pub(super) async fn send_now(tcp: &TcpStream, bytes: &[u8]) -> io::Result<()> {
    send_all(tcp, bytes, false, None).await
}

/// With `has_more`, the bytes may wait to share a packet with the next ones (`MSG_MORE`).
async fn send_all(
    tcp: &TcpStream,
    mut bytes: &[u8],
    has_more: bool,
    bytes_moved: Option<&AtomicU64>,
) -> io::Result<()> {
    while !bytes.is_empty() {
        let send = || platform::send(tcp, bytes, has_more);
        let sent = tcp.async_io(Interest::WRITABLE, send).await?;
        if let Some(bytes_moved) = bytes_moved {
            bytes_moved.fetch_add(sent as u64, Ordering::Relaxed);
        }
        bytes = &bytes[sent..];
    }
    Ok(())
}
