//! Resolves the name of an `ip` entity as Java's `InetAddress.getByName` does.

use std::net::{IpAddr, Ipv6Addr, ToSocketAddrs};

/// This blocks for a host name, which stands for one address. IPv4 is preferred.
pub fn resolve(name: &str) -> Option<IpAddr> {
    if name.contains([':', '[']) {
        let bare = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        return Some(bare.unwrap_or(name).parse::<Ipv6Addr>().ok()?.to_canonical());
    }
    let found = (name, 0).to_socket_addrs().ok()?;
    found.map(|address| address.ip()).min_by_key(IpAddr::is_ipv6)
}
