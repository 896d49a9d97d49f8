//! The machine's full name, which a listener without a host advertises (Java's `getCanonicalHostName`).
//!
//! The standard library has no reverse lookup, so this module calls the C library. Invariant of that call:
//! each pointer is passed with the length of a buffer that outlives the call.
#![allow(unsafe_code)]

use std::ffi::CStr;
use std::net::{SocketAddr, ToSocketAddrs};

use libc::{NI_MAXHOST, NI_NAMEREQD, getnameinfo};

/// May wait for DNS. Falls back to the short name where Java would fail or say `localhost`.
pub fn canonical_host_name() -> String {
    let short = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let full = canonical_name(&short).filter(|name| !name.starts_with("localhost"));
    full.unwrap_or(short)
}

/// The name of the host's first address, IPv4 before IPv6, if that name leads back to the address.
fn canonical_name(host: &str) -> Option<String> {
    let address = (host, 0)
        .to_socket_addrs()
        .ok()?
        .min_by_key(SocketAddr::is_ipv6)?;
    let name = reverse_lookup(address)?;
    let mut addresses = (name.as_str(), 0).to_socket_addrs().ok()?;
    addresses.any(|found| found == address).then_some(name)
}

/// An address without a name gives `None`, and not its digits.
fn reverse_lookup(address: SocketAddr) -> Option<String> {
    let address = socket2::SockAddr::from(address);
    let mut name = [0u8; NI_MAXHOST as usize];
    // SAFETY: both buffers are locals of the given lengths, and a null service of length 0 is allowed.
    let status = unsafe {
        getnameinfo(
            address.as_ptr().cast(),
            address.len(),
            name.as_mut_ptr().cast(),
            NI_MAXHOST,
            std::ptr::null_mut(),
            0,
            NI_NAMEREQD,
        )
    };
    let name = CStr::from_bytes_until_nul(&name).ok()?.to_str().ok()?;
    (status == 0).then(|| name.to_owned())
}

#[cfg(test)]
mod host_name_test {
    #[test]
    fn loopback_address_has_a_name() {
        let name = super::canonical_name("127.0.0.1").unwrap();
        assert!(name.parse::<std::net::IpAddr>().is_err(), "{name}");
    }
}
