//! Resolves the name of an `ip` entity as Java's `InetAddress.getByName` does.

use std::net::{IpAddr, Ipv6Addr, ToSocketAddrs};

/// A host name is looked up, which blocks. Only one of its addresses is returned, and IPv4 is preferred.
pub fn resolve(name: &str) -> Option<IpAddr> {
    if name.contains([':', '[']) {
        let bare = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        return Some(bare.unwrap_or(name).parse::<Ipv6Addr>().ok()?.to_canonical());
    }
    let any_port = 0;
    let found = (name, any_port).to_socket_addrs().ok()?;
    found.map(|address| address.ip()).min_by_key(IpAddr::is_ipv6)
}
