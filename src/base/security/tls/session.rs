//! An established TLS connection: its keys, and the bytes that were read but not yet asked for.
//!
//! A large read goes straight into the caller's buffer and is decrypted there. An idle session holds no
//! buffer. Only one task uses a session, so its lock is never contended.

use std::cell::Cell;
use std::{fmt, io};

use bytes::{BufMut, BytesMut};
use parking_lot::Mutex;
use rustls::client::ClientConnectionData;
use rustls::kernel::KernelConnection;
use rustls::server::ServerConnectionData;
use rustls::{
    AlertDescription, ConnectionTrafficSecrets, ExtractedSecrets, ProtocolVersion, SupportedCipherSuite,
};
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::record::{
    self, CONTENT_BYTES_MAX, Cipher, RECORD_BYTES_MAX, RecordError, RecordKey, RecordReader,
};
use super::{kernel, writer};
use crate::socket::read_and_note_if_drained;
use kavka_io::platform;

/// A read goes straight into a caller's buffer with this much room. A smaller one would need a system call
/// for each record, so it gets copies from a read-ahead buffer.
pub const IN_PLACE_FROM: usize = 2 * RECORD_BYTES_MAX;
const READ_AHEAD_BYTES: usize = 4 * RECORD_BYTES_MAX;
/// Java too replaces a key of TLS 1.3 after this many bytes. RFC 8446 allows 2^38.5 for AES-GCM.
pub const TLS13_KEY_BYTES_MAX: u64 = 1 << 37;
/// Each message uses the cipher for up to two blocks more than its length.
const MESSAGE_OVERHEAD_BYTES: u64 = 32;
/// The levels of an alert.
const WARNING: u8 = 1;
const FATAL: u8 = 2;

thread_local! {
    /// A session borrows this buffer, and gives it back as soon as all its data is taken.
    static SPARE_READ_AHEAD: Cell<BytesMut> = Cell::default();
}

/// What remains of rustls after the handshake. It derives the next keys.
pub(super) enum KeySchedule {
    Client(KernelConnection<ClientConnectionData>),
    Server(KernelConnection<ServerConnectionData>),
}

impl KeySchedule {
    fn key(&self, (sequence, secrets): (u64, ConnectionTrafficSecrets)) -> Option<RecordKey> {
        let version = match self {
            Self::Client(client) => client.protocol_version(),
            Self::Server(server) => server.protocol_version(),
        };
        let (cipher, key, iv) = match secrets {
            ConnectionTrafficSecrets::Aes128Gcm { key, iv } => (Cipher::Aes128Gcm, key, iv),
            ConnectionTrafficSecrets::Aes256Gcm { key, iv } => (Cipher::Aes256Gcm, key, iv),
            ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => (Cipher::ChaCha20Poly1305, key, iv),
            _ => return None,
        };
        RecordKey::new(
            cipher,
            version == ProtocolVersion::TLSv1_3,
            key.as_ref(),
            iv.as_ref(),
            sequence,
        )
    }

    /// How much one key may encrypt. rustls leaves the suite's limit, in full records, to its caller.
    /// TLS 1.2 cannot replace a key, so its connection ends there.
    fn key_bytes_max(&self) -> u64 {
        let suite = match self {
            Self::Client(client) => client.negotiated_cipher_suite(),
            Self::Server(server) => server.negotiated_cipher_suite(),
        };
        let bytes = |records: u64| records.saturating_mul(CONTENT_BYTES_MAX as u64);
        match suite {
            SupportedCipherSuite::Tls12(suite) => bytes(suite.common.confidentiality_limit),
            SupportedCipherSuite::Tls13(suite) => {
                bytes(suite.common.confidentiality_limit).min(TLS13_KEY_BYTES_MAX)
            }
        }
    }

    fn next_read_key(&mut self) -> Option<RecordKey> {
        let secrets = match self {
            Self::Client(client) => client.update_rx_secret(),
            Self::Server(server) => server.update_rx_secret(),
        };
        self.key(secrets.ok()?)
    }

    fn next_write_key(&mut self) -> Option<RecordKey> {
        let secrets = match self {
            Self::Client(client) => client.update_tx_secret(),
            Self::Server(server) => server.update_tx_secret(),
        };
        self.key(secrets.ok()?)
    }
}

/// Whether the kernel encrypts what is sent (kTLS), which lets sendfile work with TLS.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KernelUse {
    NotAsked,
    Refused,
    Encrypts,
}

struct SessionState {
    schedule: KeySchedule,
    reader: RecordReader,
    incomplete_record: Vec<u8>,
    /// Decrypted data, of which the caller has taken `read_ahead_taken` bytes.
    read_ahead: BytesMut,
    read_ahead_taken: usize,
    write_key: RecordKey,
    /// How much `write_key` has encrypted.
    written_bytes: u64,
    kernel: KernelUse,
    /// True from `begin_message` to `end_message`. If a write fails or is cancelled, it stays true and
    /// forbids further writes, because only a part of a record may have been sent.
    is_writing: bool,
}

impl From<RecordError> for io::Error {
    fn from(error: RecordError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

impl SessionState {
    /// Reads once, and appends the decrypted data to `buffer`. `room` must exceed the size of a record.
    fn read_in_place(&mut self, tcp: &TcpStream, buffer: &mut BytesMut, room: usize) -> io::Result<usize> {
        if let Some(end) = self.reader.end {
            // Nothing more is read after the peer's close_notify (`Ok`) or after a fault (`Err`).
            return match end {
                Ok(()) => Ok(0),
                Err(fault) => Err(fault.into()),
            };
        }
        let start = buffer.len();
        buffer.extend_from_slice(&self.incomplete_record);
        let room = room - self.incomplete_record.len();
        let read = read_and_note_if_drained(tcp, room, || {
            tcp.try_read_buf(&mut BufMut::limit(&mut *buffer, room))
        });
        if !matches!(read, Ok(1..)) {
            // Nothing has arrived. An end of the stream without close_notify passes as a normal end, because
            // each frame of Kafka carries its size and so cannot be cut short unnoticed.
            buffer.truncate(start);
            return read;
        }
        let records = &mut buffer[start..];
        // This decrypts in place. It leaves `data_bytes` of plain data at the front, and an incomplete record
        // from the position `rest` on.
        let (data_bytes, rest) = self
            .reader
            .open_all(records, &mut || self.schedule.next_read_key());
        self.incomplete_record = records[rest..].to_vec();
        buffer.truncate(start + data_bytes);
        match (data_bytes, self.reader.end) {
            // The connection goes on, but no complete record had data.
            (0, None) => Err(io::ErrorKind::WouldBlock.into()),
            (0, Some(Err(error))) => Err(error.into()),
            // If data came before a fault, the next read reports the fault. A result of 0 is close_notify.
            _ => Ok(data_bytes),
        }
    }

    fn read_by_copy(&mut self, tcp: &TcpStream, mut target: impl BufMut) -> io::Result<usize> {
        if self.read_ahead.is_empty() {
            let mut buffer = SPARE_READ_AHEAD.take();
            buffer.clear();
            buffer.reserve(READ_AHEAD_BYTES);
            let read = self.read_in_place(tcp, &mut buffer, READ_AHEAD_BYTES);
            if buffer.is_empty() {
                SPARE_READ_AHEAD.set(buffer);
                return read;
            }
            (self.read_ahead, self.read_ahead_taken) = (buffer, 0);
        }
        let unread = &self.read_ahead[self.read_ahead_taken..];
        let count = unread.len().min(target.remaining_mut());
        target.put_slice(&unread[..count]);
        self.read_ahead_taken += count;
        if self.read_ahead_taken == self.read_ahead.len() {
            SPARE_READ_AHEAD.set(std::mem::take(&mut self.read_ahead));
        }
        Ok(count)
    }
}

pub struct TlsSession {
    state: Mutex<SessionState>,
}

impl fmt::Debug for TlsSession {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TlsSession").finish_non_exhaustive()
    }
}

impl TlsSession {
    pub(super) fn new(secrets: ExtractedSecrets, schedule: KeySchedule) -> Option<Self> {
        let is_client = matches!(schedule, KeySchedule::Client(_));
        let state = Mutex::new(SessionState {
            reader: RecordReader::new(schedule.key(secrets.rx)?, is_client),
            write_key: schedule.key(secrets.tx)?,
            schedule,
            incomplete_record: Vec::new(),
            read_ahead: BytesMut::new(),
            read_ahead_taken: 0,
            written_bytes: 0,
            kernel: KernelUse::NotAsked,
            is_writing: false,
        });
        Some(Self { state })
    }

    pub(super) fn is_tls13(&self) -> bool {
        self.state.lock().write_key.is_tls13
    }

    /// True if a read has a result even though nothing more arrives.
    pub(crate) fn has_unread(&self) -> bool {
        let state = self.state.lock();
        !state.read_ahead.is_empty() || state.reader.end.is_some()
    }

    pub(crate) fn try_read(&self, tcp: &TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
        self.state.lock().read_by_copy(tcp, buffer)
    }

    pub(crate) fn try_read_buf(
        &self,
        tcp: &TcpStream,
        buffer: &mut BytesMut,
        limit: usize,
    ) -> io::Result<usize> {
        let room = limit.min(buffer.capacity() - buffer.len());
        let mut state = self.state.lock();
        match room >= IN_PLACE_FROM && state.read_ahead.is_empty() {
            true => state.read_in_place(tcp, buffer, room),
            false => state.read_by_copy(tcp, buffer.limit(room)),
        }
    }

    pub(super) fn with_write_key<T>(&self, action: impl FnOnce(&mut RecordKey) -> T) -> T {
        let mut state = self.state.lock();
        assert!(
            state.kernel != KernelUse::Encrypts,
            "the kernel owns the key and its nonces"
        );
        action(&mut state.write_key)
    }

    /// If this is true, plaintext is written to the TCP socket. Otherwise it goes to a `RecordWriter`.
    pub fn is_encrypted_by_kernel(&self) -> bool {
        self.state.lock().kernel == KernelUse::Encrypts
    }

    /// Asks the kernel, once, to encrypt all that is sent from now on.
    pub fn offer_to_kernel(&self, tcp: &TcpStream) {
        let mut state = self.state.lock();
        if state.kernel == KernelUse::NotAsked {
            state.kernel = match kernel::take_over(tcp, &state.write_key) {
                true => KernelUse::Encrypts,
                false => KernelUse::Refused,
            };
        }
    }

    /// Must precede each request or response. It replaces the key if that is used up or the peer has asked.
    pub async fn begin_message(&self, tcp: &TcpStream, length: usize) -> io::Result<()> {
        let usage = length as u64 + MESSAGE_OVERHEAD_BYTES;
        {
            let mut state = self.state.lock();
            if state.is_writing {
                return Err(io::Error::other("an earlier write did not finish"));
            }
            state.is_writing = true;
            state.written_bytes += usage;
            let is_used_up = state.written_bytes > state.schedule.key_bytes_max();
            let needs_new_key = is_used_up || state.reader.owes_key_update;
            if !needs_new_key {
                return Ok(());
            }
            state.reader.owes_key_update = false;
            // This message is the first under the new key.
            state.written_bytes = usage;
        }
        Box::pin(self.replace_write_key(tcp)).await
    }

    pub fn end_message(&self) {
        self.state.lock().is_writing = false;
    }

    async fn replace_write_key(&self, tcp: &TcpStream) -> io::Result<()> {
        let next = self
            .state
            .lock()
            .schedule
            .next_write_key()
            .ok_or(RecordError::NoKey)?;
        // The type, a length of 1 in three bytes, and 0 for "the peer need not replace its own key".
        let mut key_update = &[record::KEY_UPDATE, 0, 0, 1, 0][..];
        if self.is_encrypted_by_kernel() {
            while !key_update.is_empty() {
                let send = || platform::send_kernel_tls_record(tcp, record::HANDSHAKE, key_update);
                let sent = tcp.async_io(Interest::WRITABLE, send).await?;
                key_update = &key_update[sent..];
            }
            // Linux before 6.14 refuses a second key. The connection then ends, and the peer fetches again.
            kernel::set_key(tcp, &next).map_err(|_| RecordError::NoKey)?;
        } else {
            let sealed = self.with_write_key(|key| key.seal_to_vec(record::HANDSHAKE, key_update))?;
            writer::send_now(tcp, &sealed).await?;
        }
        self.state.lock().write_key = next;
        Ok(())
    }

    /// Sends close_notify, or the alert for a bad record, if the socket takes it without waiting.
    pub(crate) fn send_last_alert(&self, tcp: &TcpStream) {
        let mut state = self.state.lock();
        if state.is_writing {
            return;
        }
        let fatal = |description: AlertDescription| [FATAL, u8::from(description)];
        let alert = match state.reader.end {
            None | Some(Ok(())) => [WARNING, u8::from(AlertDescription::CloseNotify)],
            Some(Err(RecordError::Alert(_))) => return,
            Some(Err(RecordError::BadMac)) => fatal(AlertDescription::BadRecordMac),
            Some(Err(RecordError::TooLarge)) => fatal(AlertDescription::RecordOverflow),
            Some(Err(RecordError::Unexpected)) => fatal(AlertDescription::UnexpectedMessage),
            Some(Err(RecordError::NoKey)) => fatal(AlertDescription::InternalError),
        };
        if state.kernel == KernelUse::Encrypts {
            let _ = platform::send_kernel_tls_record(tcp, record::ALERT, &alert);
        } else if let Ok(sealed) = state.write_key.seal_to_vec(record::ALERT, &alert) {
            let has_more = false;
            let _ = platform::send(tcp, &sealed, has_more);
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl TlsSession {
    pub fn write_secret(&self) -> impl PartialEq + std::fmt::Debug + use<> {
        self.state.lock().write_key.secret.clone()
    }

    pub fn set_written_bytes(&self, count: u64) {
        self.state.lock().written_bytes = count;
    }

    pub fn buffer_capacity(&self) -> usize {
        let state = self.state.lock();
        state.read_ahead.capacity() + state.incomplete_record.capacity()
    }
}
