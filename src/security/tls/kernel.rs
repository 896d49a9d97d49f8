//! Hands the sending half of a TLS connection to Linux (kTLS), so that sendfile works on it.
//!
//! Invariant of the unsafe code: each pointer refers to a slice or local value that outlives the call, and is
//! passed with its true length. `scripts/test-ktls` runs `session_test.rs` on a kernel that has kTLS.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::AsRawFd;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::net::TcpStream;

use super::record::{Cipher, RecordKey};

/// Remembers that the kernel has no kTLS, because each attempt would make it search for its module again.
static IS_MISSING: AtomicBool = AtomicBool::new(false);
static FIRST_USE: Once = Once::new();

/// Returns false if the kernel lacks kTLS or this cipher. The socket then works as before.
pub(super) fn take_over(tcp: &TcpStream, key: &RecordKey) -> bool {
    if IS_MISSING.load(Ordering::Relaxed) {
        return false;
    }
    // A sandbox may accept options that it does not know, and would then send plaintext. So a key of one byte
    // is offered first, which a real kTLS refuses.
    let result = set_option(tcp, libc::SOL_TCP, libc::TCP_ULP, b"tls").and_then(|()| {
        match set_option(tcp, libc::SOL_TLS, libc::TLS_TX, &[0]) {
            Ok(()) => Err(io::Error::from_raw_os_error(libc::ENOPROTOOPT)),
            Err(_) => Ok(()),
        }
    });
    if let Err(error) = result {
        let is_missing = matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENOPROTOOPT));
        if is_missing && !IS_MISSING.swap(true, Ordering::Relaxed) {
            tracing::info!("the kernel has no tls module, so kavka encrypts fetched records itself");
        }
        return false;
    }
    let is_taken = set_key(tcp, key).is_ok();
    if is_taken {
        FIRST_USE.call_once(|| tracing::info!("the kernel encrypts fetched records (kTLS)"));
    }
    is_taken
}

/// Passes one of the `tls12_crypto_info_*` structures of linux/tls.h, which have no padding.
pub(super) fn set_key(tcp: &TcpStream, key: &RecordKey) -> io::Result<()> {
    let version = if key.is_tls13 {
        libc::TLS_1_3_VERSION
    } else {
        libc::TLS_1_2_VERSION
    };
    // The kernel calls the fixed start of the nonce its salt, and the rest its IV.
    let (cipher, salt_bytes) = match key.cipher {
        Cipher::Aes128Gcm => (libc::TLS_CIPHER_AES_GCM_128, 4),
        Cipher::Aes256Gcm => (libc::TLS_CIPHER_AES_GCM_256, 4),
        Cipher::ChaCha20Poly1305 => (libc::TLS_CIPHER_CHACHA20_POLY1305, 0),
    };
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
    set_option(tcp, libc::SOL_TLS, libc::TLS_TX, &fields.concat())
}

fn set_option(tcp: &TcpStream, level: libc::c_int, name: libc::c_int, value: &[u8]) -> io::Result<()> {
    let length = value.len() as libc::socklen_t;
    // SAFETY: the kernel reads at most `length` bytes of `value`.
    match unsafe { libc::setsockopt(tcp.as_raw_fd(), level, name, value.as_ptr().cast(), length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Sends a record that is not application data.
pub(super) fn send_record(tcp: &TcpStream, content_type: u8, content: &[u8]) -> io::Result<usize> {
    let mut control = [0_u64; 4];
    let mut piece = libc::iovec {
        iov_base: content.as_ptr().cast_mut().cast(),
        iov_len: content.len(),
    };
    // SAFETY: a zeroed msghdr is valid. `control` is aligned for a cmsghdr and larger than CMSG_SPACE(1), so
    // the first header and its one byte lie within it. sendmsg does not write to `content`.
    let sent = unsafe {
        let mut message: libc::msghdr = std::mem::zeroed();
        message.msg_iov = &raw mut piece;
        message.msg_iovlen = 1;
        message.msg_control = control.as_mut_ptr().cast();
        message.msg_controllen = libc::CMSG_SPACE(1) as _;
        let header = libc::CMSG_FIRSTHDR(&message);
        (*header).cmsg_level = libc::SOL_TLS;
        (*header).cmsg_type = libc::TLS_SET_RECORD_TYPE;
        (*header).cmsg_len = libc::CMSG_LEN(1) as _;
        *libc::CMSG_DATA(header) = content_type;
        libc::sendmsg(tcp.as_raw_fd(), &message, libc::MSG_NOSIGNAL)
    };
    usize::try_from(sent).map_err(|_| io::Error::last_os_error())
}
