//! Encrypts and decrypts the records of TLS 1.3 (RFC 8446) and 1.2 (RFC 5288, RFC 7905) in place. Pure.
//!
//! ```text
//! TLS 1.3              header(5)            content  type(1)  padding  tag(16)
//! TLS 1.2, AES-GCM     header(5)  nonce(8)  content                    tag(16)
//! TLS 1.2, ChaCha20    header(5)            content                    tag(16)
//! ```

use aws_lc_rs::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use rustls::AlertDescription;

pub const HEADER_BYTES: usize = 5;
pub(crate) const CONTENT_BYTES_MAX: usize = 16 * 1024;
/// TLS 1.3 lets encryption add at most 256 bytes to the content.
pub const RECORD_BYTES_MAX: usize = HEADER_BYTES + CONTENT_BYTES_MAX + 256;
const TAG_BYTES: usize = 16;
const EXPLICIT_NONCE_BYTES: usize = 8;

// The content types of records.
pub(crate) const ALERT: u8 = 21;
pub(crate) const HANDSHAKE: u8 = 22;
pub(crate) const APPLICATION_DATA: u8 = 23;

// The types of handshake messages.
const NEW_SESSION_TICKET: u8 = 4;
pub(crate) const KEY_UPDATE: u8 = 24;

// The descriptions of alerts.
const CLOSE_NOTIFY: u8 = 0;
const USER_CANCELED: u8 = 90;

/// This limit keeps a peer from occupying a worker with records that carry no data.
const RECORDS_WITHOUT_DATA_MAX: u32 = 64;
const HANDSHAKE_MESSAGE_BYTES_MAX: usize = 128 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("a TLS record is too large")]
    TooLarge,
    #[error("a TLS record cannot be decrypted")]
    BadMac,
    #[error("the peer sent an unexpected TLS message, or asked for a renegotiation")]
    Unexpected,
    #[error("the peer sent the TLS alert {0:?}")]
    Alert(AlertDescription),
    #[error("the key of the TLS connection is used up and cannot be replaced")]
    NoKey,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cipher {
    Aes128Gcm,
    Aes256Gcm,
    ChaCha20Poly1305,
}

/// The key of one direction, with the number of its next record.
pub struct RecordKey {
    pub(super) cipher: Cipher,
    pub(super) is_tls13: bool,
    /// The bytes of `key`. Linux needs them if it takes over the encryption (kTLS).
    pub(super) secret: Vec<u8>,
    pub(super) iv: [u8; 12],
    pub(super) sequence: u64,
    key: LessSafeKey,
}

impl RecordKey {
    pub fn new(cipher: Cipher, is_tls13: bool, secret: &[u8], iv: &[u8], sequence: u64) -> Option<Self> {
        let algorithm = match cipher {
            Cipher::Aes128Gcm => &aead::AES_128_GCM,
            Cipher::Aes256Gcm => &aead::AES_256_GCM,
            Cipher::ChaCha20Poly1305 => &aead::CHACHA20_POLY1305,
        };
        Some(Self {
            cipher,
            is_tls13,
            secret: secret.to_vec(),
            iv: iv.try_into().ok()?,
            sequence,
            key: LessSafeKey::new(UnboundKey::new(algorithm, secret).ok()?),
        })
    }

    pub(super) fn has_explicit_nonce(&self) -> bool {
        !self.is_tls13 && self.cipher != Cipher::ChaCha20Poly1305
    }

    /// The number of bytes before a record's content.
    pub(super) fn prefix_bytes(&self) -> usize {
        HEADER_BYTES + EXPLICIT_NONCE_BYTES * usize::from(self.has_explicit_nonce())
    }

    /// The number of bytes before and after a record's content.
    pub(super) fn overhead_bytes(&self) -> usize {
        self.prefix_bytes() + usize::from(self.is_tls13) + TAG_BYTES
    }

    /// The first 4 bytes of the IV are fixed, and the sequence number goes into the other 8. For an explicit
    /// nonce it is added instead of XORed, as Linux does, so that no nonce is repeated when kTLS takes over.
    pub(super) fn nonce(&self) -> [u8; 12] {
        let [_, _, _, _, counter @ ..] = self.iv;
        let counter = match self.has_explicit_nonce() {
            true => u64::from_be_bytes(counter).wrapping_add(self.sequence),
            false => u64::from_be_bytes(counter) ^ self.sequence,
        };
        let mut nonce = self.iv;
        nonce[4..].copy_from_slice(&counter.to_be_bytes());
        nonce
    }

    /// Returns the additional data of the next record, and counts that record.
    fn take_aad<'a>(&mut self, record: &[u8], aad: &'a mut [u8; 13]) -> Result<Aad<&'a [u8]>, RecordError> {
        // In TLS 1.3 this data is the header. TLS 1.2 puts the sequence number (8 bytes) before it, and
        // replaces the length in its last 2 bytes by that of the content.
        aad[..8].copy_from_slice(&self.sequence.to_be_bytes());
        aad[8..].copy_from_slice(&record[..HEADER_BYTES]);
        self.sequence = self.sequence.checked_add(1).ok_or(RecordError::NoKey)?;
        if self.is_tls13 {
            return Ok(Aad::from(&aad[8..]));
        }
        let content_bytes = (record.len() - self.overhead_bytes()) as u16;
        aad[11..].copy_from_slice(&content_bytes.to_be_bytes());
        Ok(Aad::from(&aad[..]))
    }

    /// `record` holds the content at its final place, with room for the overhead around it.
    pub(super) fn seal(&mut self, content_type: u8, record: &mut [u8]) -> Result<(), RecordError> {
        let (start, end) = (self.prefix_bytes(), record.len() - TAG_BYTES);
        let [high, low] = ((record.len() - HEADER_BYTES) as u16).to_be_bytes();
        let nonce = self.nonce();
        // Both protocols write the version of TLS 1.2, which is (3, 3).
        record[..HEADER_BYTES].copy_from_slice(&[content_type, 3, 3, high, low]);
        if self.is_tls13 {
            // TLS 1.3 hides the true type: it follows the content, and is encrypted with it.
            record[0] = APPLICATION_DATA;
            record[end - 1] = content_type;
        } else if self.has_explicit_nonce() {
            record[HEADER_BYTES..start].copy_from_slice(&nonce[4..]);
        }
        let mut aad = [0; 13];
        let aad = self.take_aad(record, &mut aad)?;
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self
            .key
            .seal_in_place_separate_tag(nonce, aad, &mut record[start..end]);
        record[end..].copy_from_slice(tag.map_err(|_| RecordError::TooLarge)?.as_ref());
        Ok(())
    }

    pub fn seal_to_vec(&mut self, content_type: u8, content: &[u8]) -> Result<Vec<u8>, RecordError> {
        let mut record = vec![0; content.len() + self.overhead_bytes()];
        record[self.prefix_bytes()..][..content.len()].copy_from_slice(content);
        self.seal(content_type, &mut record)?;
        Ok(record)
    }

    /// Decrypts the record `buffer[start..]` to the front of `buffer`. Returns its content's type and length.
    fn open(&mut self, buffer: &mut [u8], start: usize) -> Result<(u8, usize), RecordError> {
        let record = &buffer[start..];
        if record.len() < self.overhead_bytes() {
            return Err(RecordError::BadMac);
        }
        if record.len() - self.overhead_bytes() > CONTENT_BYTES_MAX {
            return Err(RecordError::TooLarge);
        }
        let outer_type = record[0];
        let mut nonce = self.nonce();
        if self.has_explicit_nonce() {
            nonce[4..].copy_from_slice(&record[HEADER_BYTES..self.prefix_bytes()]);
        }
        let mut aad = [0; 13];
        let aad = self.take_aad(record, &mut aad)?;
        let nonce = Nonce::assume_unique_for_key(nonce);
        let content = self
            .key
            .open_within(nonce, aad, buffer, start + self.prefix_bytes()..);
        let content = content.map_err(|_| RecordError::BadMac)?;
        if !self.is_tls13 {
            return Ok((outer_type, content.len()));
        }
        // In TLS 1.3, the last byte before the padding of zeros is the true type.
        match content.iter().rposition(|byte| *byte != 0) {
            Some(length) if outer_type == APPLICATION_DATA => Ok((content[length], length)),
            _ => Err(RecordError::Unexpected),
        }
    }
}

/// Returns the length of the record that `bytes` begin with, once its header is complete.
pub(super) fn record_length(bytes: &[u8]) -> Option<usize> {
    let [_, _, _, high, low] = *bytes.first_chunk::<HEADER_BYTES>()?;
    Some(HEADER_BYTES + usize::from(u16::from_be_bytes([high, low])))
}

/// Turns the records of a peer into its data, and acts on the other messages among them.
pub struct RecordReader {
    key: RecordKey,
    is_client: bool,
    /// The beginning of a handshake message that spans records.
    message: Vec<u8>,
    records_without_data: u32,
    /// The peer has asked this side to replace its key, too.
    pub(crate) owes_key_update: bool,
    /// Why no more records are read: `Ok` for the peer's close_notify, or `Err` for a fault.
    pub end: Option<Result<(), RecordError>>,
}

/// Derives the peer's next key.
type NextKey<'a> = &'a mut dyn FnMut() -> Option<RecordKey>;

impl RecordReader {
    pub fn new(key: RecordKey, is_client: bool) -> Self {
        Self {
            key,
            is_client,
            message: Vec::new(),
            records_without_data: 0,
            owes_key_update: false,
            end: None,
        }
    }

    /// Decrypts the complete records in `buffer`, so that their data lies at its front without gaps. Returns
    /// the length of that data, and the position of the incomplete record that is left. Once `self.end` is
    /// set, nothing is left, and that position is the end of `buffer`.
    pub fn open_all(&mut self, buffer: &mut [u8], next_key: NextKey<'_>) -> (usize, usize) {
        let (mut data_end, mut position) = (0, 0);
        while self.end.is_none()
            && let Some(length) = record_length(&buffer[position..])
        {
            if length > RECORD_BYTES_MAX {
                self.end = Some(Err(RecordError::TooLarge));
                break;
            }
            // The window reaches from where the record's data must go to the record's end.
            let Some(window) = buffer.get_mut(data_end..position + length) else {
                break;
            };
            match self.open_one(window, position - data_end, next_key) {
                Ok(data_bytes) => (data_end, position) = (data_end + data_bytes, position + length),
                Err(error) => self.end = Some(Err(error)),
            }
        }
        if self.end.is_some() {
            position = buffer.len();
        }
        (data_end, position)
    }

    /// Decrypts the record `window[start..]` to the front of `window`. Returns the length of its data, which
    /// is 0 for any other message.
    fn open_one(
        &mut self,
        window: &mut [u8],
        start: usize,
        next_key: NextKey<'_>,
    ) -> Result<usize, RecordError> {
        let (content_type, length) = self.key.open(window, start)?;
        match (content_type, &window[..length]) {
            (HANDSHAKE, content @ [_, ..]) if self.key.is_tls13 => self.on_handshake(content, next_key)?,
            // No other record may come between the parts of a handshake message.
            _ if !self.message.is_empty() => return Err(RecordError::Unexpected),
            // Java sends user_canceled before its close_notify.
            (APPLICATION_DATA, []) | (ALERT, [_, USER_CANCELED]) => {}
            (APPLICATION_DATA, _) => {
                // Each byte of data makes up for one record without data. If data reset the count instead, a
                // peer could send 64 key updates with each byte of its login.
                self.records_without_data = self.records_without_data.saturating_sub(length as u32);
                return Ok(length);
            }
            (ALERT, [_, CLOSE_NOTIFY]) => self.end = Some(Ok(())),
            (ALERT, [_, description]) => return Err(RecordError::Alert((*description).into())),
            _ => return Err(RecordError::Unexpected),
        }
        self.records_without_data += 1;
        match self.records_without_data > RECORDS_WITHOUT_DATA_MAX {
            true => Err(RecordError::Unexpected),
            false => Ok(0),
        }
    }

    fn on_handshake(&mut self, content: &[u8], next_key: NextKey<'_>) -> Result<(), RecordError> {
        self.message.extend_from_slice(content);
        let mut rest = &self.message[..];
        // A message begins with its type and three bytes of length. One that is incomplete waits for more.
        while let Some((&[message_type, a, b, c], behind)) = rest.split_first_chunk::<4>() {
            let length = u32::from_be_bytes([0, a, b, c]) as usize;
            match (message_type, length, behind) {
                // The one byte of its body is still to come.
                (KEY_UPDATE, 1, []) => break,
                // That byte says whether this side must replace its key, too. It must be the last byte,
                // because nothing may follow a KeyUpdate under the old key.
                (KEY_UPDATE, 1, [is_requested @ (0 | 1)]) => {
                    self.owes_key_update |= *is_requested == 1;
                    self.key = next_key().ok_or(RecordError::NoKey)?;
                }
                // Sessions are never resumed, so a ticket is skipped.
                (NEW_SESSION_TICKET, 0..=HANDSHAKE_MESSAGE_BYTES_MAX, _) if self.is_client => {}
                _ => return Err(RecordError::Unexpected),
            }
            let Some(next) = behind.get(length..) else { break };
            rest = next;
        }
        self.message = rest.to_vec();
        Ok(())
    }
}

#[cfg(test)]
#[path = "record_test.rs"]
mod record_test;
