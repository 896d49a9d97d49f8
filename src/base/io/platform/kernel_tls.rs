//! The calls by which Linux encrypts what a socket sends (kTLS).
//!
//! Invariant of the unsafe code: each pointer refers to a slice or local value that outlives the call, and is
//! passed with its true length. `scripts/test-ktls` runs the tests of TLS sessions on a kernel that has kTLS.
#![allow(unsafe_code)]

use std::io;
use std::os::fd::AsRawFd;

use tokio::net::TcpStream;

/// Makes TLS the socket's upper layer protocol (ULP). Fails with `Unsupported` if the kernel has no kTLS.
pub(super) fn start_kernel_tls(tcp: &TcpStream) -> io::Result<()> {
    if let Err(error) = set_option(tcp, libc::SOL_TCP, libc::TCP_ULP, b"tls") {
        return Err(match error.raw_os_error() {
            Some(libc::ENOENT | libc::ENOPROTOOPT) => io::ErrorKind::Unsupported.into(),
            _ => error,
        });
    }
    // A sandbox may accept options that it does not know, and would then send plaintext. So a key of one byte
    // is offered first, which a real kTLS refuses.
    match set_kernel_tls_key(tcp, &[0]) {
        Ok(()) => Err(io::ErrorKind::Unsupported.into()),
        Err(_) => Ok(()),
    }
}

/// `key` is one of the `tls12_crypto_info_*` structures of linux/tls.h.
pub(super) fn set_kernel_tls_key(tcp: &TcpStream, key: &[u8]) -> io::Result<()> {
    set_option(tcp, libc::SOL_TLS, libc::TLS_TX, key)
}

fn set_option(tcp: &TcpStream, level: libc::c_int, name: libc::c_int, value: &[u8]) -> io::Result<()> {
    let length = value.len() as libc::socklen_t;
    // SAFETY: the kernel reads at most `length` bytes of `value`.
    match unsafe { libc::setsockopt(tcp.as_raw_fd(), level, name, value.as_ptr().cast(), length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Sends a TLS record that is not application data. Its type goes to the kernel in a control message.
pub(super) fn send_kernel_tls_record(tcp: &TcpStream, content_type: u8, content: &[u8]) -> io::Result<usize> {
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
