//! Hands the sending half of a TLS connection to Linux (kTLS), so that sendfile works on it.

use std::io;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::net::TcpStream;

use super::record::{Cipher, RecordKey};
use kavka_io::platform;
use kavka_telemetry::info;

/// Remembers that the kernel has no kTLS, because each attempt would make it search for its module again.
static IS_MISSING: AtomicBool = AtomicBool::new(false);
static FIRST_USE: Once = Once::new();

/// Returns false if the kernel lacks kTLS or this cipher. The socket then works as before.
pub(super) fn take_over(tcp: &TcpStream, key: &RecordKey) -> bool {
    if IS_MISSING.load(Ordering::Relaxed) {
        return false;
    }
    if let Err(error) = platform::start_kernel_tls(tcp) {
        let is_missing = error.kind() == io::ErrorKind::Unsupported;
        if is_missing && !IS_MISSING.swap(true, Ordering::Relaxed) {
            info!("the kernel has no tls module, so kavka encrypts fetched records itself");
        }
        return false;
    }
    let is_taken = set_key(tcp, key).is_ok();
    if is_taken {
        FIRST_USE.call_once(|| info!("the kernel encrypts fetched records (kTLS)"));
    }
    is_taken
}

/// Passes one of the `tls12_crypto_info_*` structures of linux/tls.h, which have no padding. The numbers of
/// the versions and ciphers are from there too.
pub(super) fn set_key(tcp: &TcpStream, key: &RecordKey) -> io::Result<()> {
    let version: u16 = if key.is_tls13 { 0x0304 } else { 0x0303 };
    // The kernel calls the fixed start of the nonce its salt, and the rest its IV.
    let (cipher, salt_bytes): (u16, usize) = match key.cipher {
        Cipher::Aes128Gcm => (51, 4),
        Cipher::Aes256Gcm => (52, 4),
        Cipher::ChaCha20Poly1305 => (54, 0),
    };
    // AES-GCM in TLS 1.2 sends an explicit nonce with each record. The kernel counts up from the one that it
    // is given, so it gets that of the next record. Otherwise it derives each nonce from the fixed IV.
    let nonce = if key.has_explicit_nonce() {
        key.nonce()
    } else {
        key.iv
    };
    let (salt, iv) = nonce.split_at(salt_bytes);
    let fields: [&[u8]; 6] = [
        &version.to_ne_bytes(),
        &cipher.to_ne_bytes(),
        iv,
        &key.secret,
        salt,
        &key.sequence.to_be_bytes(),
    ];
    platform::set_kernel_tls_key(tcp, &fields.concat())
}
